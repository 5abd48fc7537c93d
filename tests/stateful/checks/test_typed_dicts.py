"""A key of a `TypedDict` in a stored class is renamed. `class_changes.py` has that change for each place."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tests.stateful.checks.class_changes import Source
from tests.stateful.checks.places import load
from zactor.stateful.durable.messages import ListAside
from zactor.values.storing.changes import Migration, Shape, decode_shapes, shapes_of
from zactor.values.storing.stored import dumps

SHOP = """
from typing_extensions import TypedDict

class Offer(TypedDict, total=False):
    cents: int

class Put(Message[None]):
    pass

class Look(Message[Any]):
    pass

class Due(Message[None]):
    offer: Offer

@dataclasses.dataclass
class Quote:
    offer: Offer

class Link(TypedDict, total=False):
    url: pydantic.AnyUrl
    cents: int

class Page(BaseModel):
    link: Link

class Shop(Actor, durable=True, keyed=True):
    @on
    def put(self, message: Put) -> None:
        self.quote, self.got = Quote({"cents": 1990}), None
        self.after(15, Due(offer={"cents": 1990}))

    @on
    def due(self, message: Due) -> None:
        self.got = message.offer

    @on
    def look(self, message: Look) -> Any:
        return [self.quote.offer, self.got]
"""

UPGRADE = """keyed=True, version=2):
    def upgrade(self, version):
        self.quote.offer["price"] = self.quote.offer.pop("cents")
"""

RENAMED = SHOP.replace("cents", "price")


def app_of(source: str) -> Any:
    return load(Source("", source))


def test_an_upgrade_converts_an_attribute_and_the_timer_is_parked_with_its_key(trips) -> None:
    with trips.deployment.started({"shop": (app := app_of(SHOP)).Shop}) as stage:
        stage.ask("shop:1", app.Put())

    with trips.deployment.started({"shop": (app := app_of(RENAMED.replace("keyed=True):\n", UPGRADE))).Shop}) as stage:
        stage.ask("shop:1", app.Look())
        stage.run(20)

        assert stage.ask("shop:1", app.Look()) == [{"price": 1990}, None]
        assert "Due.offer is stored with the key 'cents'" in repr(stage.ask("shop#0", ListAside()))


@pytest.mark.usefixtures("trips")
def test_a_field_that_only_pydantic_can_write_loses_no_key() -> None:
    app = app_of(SHOP)
    content = dumps(app.Page(link={"url": "https://example.org/", "cents": 1990}))
    shapes = shapes_of([app.Page])

    app_of(SHOP.replace("AnyUrl", "AnyUrl; note: str"))
    assert Migration(shapes, "", is_upgrade=False).read(content).link["cents"] == 1990

    app_of(RENAMED)
    with pytest.raises(ValueError, match=r"Page\.link is stored with the key 'cents'"):
        Migration(shapes, "", is_upgrade=False).read(content)


@pytest.mark.usefixtures("trips")
def test_the_shapes_of_an_older_version_refuse_no_key() -> None:
    content = dumps(app_of(SHOP).Quote({"other": 1}))
    older = decode_shapes(msgspec.msgpack.encode({"generated:Quote": ["fields", {"offer": ["Offer", None]}, {}]}))

    assert older == {"generated:Quote": Shape("fields", {"offer": ("Offer", None)})}
    assert Migration(older, "", is_upgrade=False).read(content).offer == {"other": 1}
