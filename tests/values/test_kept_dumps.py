"""A stored message with a model's dump is read after the model has changed."""

from dataclasses import dataclass
from typing import Annotated

import pydantic

from zactor.values.storing.changes import Migration, shapes_of
from zactor.values.storing.sent_changes import read_changed
from zactor.values.wire.codec import encoded, packed


@dataclass
class Address:
    town: str
    cached: Annotated[int, pydantic.Field(exclude=True)] = 0


class Customer(pydantic.BaseModel):
    address: Address | None


def test_an_optional_dataclass_may_exclude_a_field(monkeypatch):
    shapes = shapes_of([Customer, Address])
    body = encoded(packed(Customer(address=Address("Ulm")), Customer))
    newer = pydantic.create_model("Customer", __module__=__name__, address=Address | None, visits=(int, 0))
    monkeypatch.setitem(globals(), "Customer", newer)
    assert read_changed(newer, body, shapes, Migration(shapes, "", is_upgrade=False)) == newer(address=Address("Ulm"))
