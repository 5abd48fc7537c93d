"""A step or an ask declares another type for its result while a run waits."""

from __future__ import annotations

import pytest

from tests.upgrades.places import load
from tests.upgrades.trips import Trips, edited, made, source_of


@pytest.mark.parametrize(
    ("old", "new", "is_refused"),
    [
        ("-> str", "-> str", False),
        ("-> str", "-> 'str'", False),
        ("-> str", "-> int", False),
        ("-> int", "-> float", False),
        ("-> int", "", False),
        ("-> int", "-> 'Unknown'", False),
        ("-> int", "-> 'Line'", True),
        ("", "-> Line", True),
    ],
)
def test_a_result_has_to_fit_only_a_type_that_has_changed(trips: Trips, old: str, new: str, is_refused: bool) -> None:
    source = source_of(made("quote"))
    trips.begin(edited(source, ("-> int", old)))

    assert bool(trips.objection(edited(source, ("-> int", new)))) == is_refused


OFFERS = """
from typing import NotRequired, TypedDict

class Offer(TypedDict):
    KEYS

def offers() -> dict[str, list[Offer | None]]:
    return {"rome": [None, {"cents": 1990}]}

class Trip("""


@pytest.mark.parametrize(
    ("old", "new", "is_refused"),
    [
        ("cents: int", "price: int", True),
        ("cents: int", "cents: int; price: int", True),
        ("cents: NotRequired[int]", "price: NotRequired[int]", True),
        ("cents: int", "cents: NotRequired[int]; price: 'NotRequired[int]'", False),
        ("cents: int", "cents: int; better: NotRequired['Offer']", False),
        ("price: int", "price: int", False),
    ],
)
def test_a_result_needs_the_keys_of_a_changed_typed_dict(trips: Trips, old: str, new: str, is_refused: bool) -> None:
    source = edited(source_of(made("offers")), ("class Trip(", OFFERS))
    trips.begin(edited(source, ("KEYS", old)))

    objection = trips.objection(edited(source, ("KEYS", new)))

    assert "is stored without the key 'price'" in objection if is_refused else not objection


PRICES = """
class Price(Message[int]):
    pass

class Prices(Workflow):
    async def run(self, message: Price):
        await self.sleep(1)
        return 1990

async def slow_quote() -> int:
    import asyncio
    await asyncio.sleep(1)
    return 1990

class Trip("""


@pytest.mark.parametrize("status", ["running", "parked"])
@pytest.mark.parametrize("call", ["self.ask(Ref('prices:1'), Price())", "self.step(slow_quote)"])
def test_the_type_of_an_answer_and_of_a_waiting_result_is_checked(trips: Trips, call: str, status: str) -> None:
    body = f"price = {call}\nawait self.sleep(0.1)\nassert {status == 'running'}\nawait price"
    source = edited(source_of(body), ("class Trip(", PRICES))
    app = load(source)
    with trips.deployment.started({"trips": app.Trip, "prices": app.Prices}) as stage:
        stage.start("trips:1", app.Plan())
        stage.run(3)
        assert stage.status("trips:1").status == status

    assert "stored as int, and is str now" in trips.objection(edited(source, ("[int]", "[str]", "-> int", "-> str")))
    assert trips.objection(edited(source, ("[int]", "[int | str]", "-> int", "-> int | str"))) == ""
