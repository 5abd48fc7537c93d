"""A step or an ask declares another type for its result while a run waits."""

from __future__ import annotations

import pytest

from tests.stateful.checks.class_changes import Source
from tests.stateful.checks.places import give_back, load
from tests.stateful.checks.trips import Trips, edited, failing, made, source_of
from zactor import ActorFailed, GetResult
from zactor.stateful.workflows.differences import UnreadableRun

pytestmark = pytest.mark.costly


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
        stage.allow_failures(AssertionError, "trips")
        stage.start("trips:1", app.Plan())
        stage.run(3)
        assert stage.status("trips:1").status == status

    assert "stored as int, and is str now" in trips.objection(edited(source, ("[int]", "[str]", "-> int", "-> str")))
    assert trips.objection(edited(source, ("[int]", "[int | str]", "-> int", "-> int | str"))) == ""


FORMS = """
from typing import Generic, NamedTuple, TypeVar
from typing_extensions import NotRequired, ReadOnly, TypedDict

X = TypeVar("X")

class Offer(TypedDict):
    cents: int

{classes}

def offer() -> {annotation}:
    return {value}

class Quoter:
    def __call__(self) -> Offer:
        return offer()

class Trip("""

OFFER = "{'cents': 1990}"
DATACLASS = "@dataclasses.dataclass\nclass Holder"


def source_with(annotation: str, value: str, classes: str = "", step: str = "offer") -> Source:
    forms = FORMS.format(classes=classes, annotation=annotation, value=value)
    return edited(source_of(f"seen.append('1990' in repr(await self.step({step})))"), ("class Trip(", forms))


def held_by(head: str, annotation: str = "Offer", more: str = "") -> Source:
    holder = "Holder[Offer]" if annotation == "X" else "Holder"
    return source_with(holder, f"Holder(offer={OFFER})", f"{head}:\n    offer: {annotation}\n    {more}")


SOURCES = {
    "bare": source_with("Offer", OFFER),
    "union": source_with("Offer | dict[str, str] | None", OFFER),
    "callable object": source_with("Offer", OFFER, step="Quoter()"),
    "beside an unknown name": source_with("'tuple[Offer, Unknown]'", f"{OFFER}, 1"),
    "read only": held_by("class Holder(TypedDict)", "ReadOnly[Offer]"),
    "beside an unknown key": held_by("class Holder(TypedDict)", more="other: 'NotRequired[Unknown]'"),
    "dataclass": held_by(DATACLASS),
    "beside an unknown field": held_by(DATACLASS, more="other: 'Unknown.Thing' = None"),
    "struct": held_by("class Holder(msgspec.Struct)"),
    "model": held_by("class Holder(BaseModel)"),
    "named tuple": held_by("class Holder(NamedTuple)"),
    "generic dataclass": held_by(f"{DATACLASS}(Generic[X])", "X"),
    "generic model": held_by("class Holder(BaseModel, Generic[X])", "X"),
}


def error_after_go(trips: Trips, source: Source) -> str:
    with trips.running(source) as (stage, app):
        stage.ask("trips:1", app.Go())
        return stage.status("trips:1").error


@pytest.mark.parametrize("form", SOURCES)
def test_a_renamed_key_is_refused_and_without_a_check_parks_the_run(trips: Trips, form: str) -> None:
    trips.deployment.failures["trips"] = "is stored without the key"
    trips.begin(source := SOURCES[form])
    new = edited(source, ("cents", "price"))

    assert trips.objection(source) == ""
    assert "is stored without the key 'price'" in trips.objection(new)
    assert "is stored without the key 'price'" in error_after_go(trips, new)

    both = edited(new, ("price: int\n\n", "cents: NotRequired[int]; price: NotRequired[int]\n\n"))
    with trips.running(both) as (stage, _):
        give_back(stage, "trips")
        assert stage.ask("trips:1", GetResult()) == [True]


@pytest.mark.parametrize("form", ["bare", "dataclass"])
def test_a_key_that_has_another_type_is_named(trips: Trips, form: str) -> None:
    trips.begin(source := SOURCES[form])

    objection = trips.objection(edited(source, ("cents: int", "cents: str")))

    assert "with int for the key 'cents': let the type of that key be int | str" in objection
    assert trips.objection(edited(source, ("cents: int", "cents: int | str"))) == ""


@pytest.mark.parametrize("form", ["bare", "callable object", "dataclass"])
def test_a_result_that_never_had_its_declared_keys_is_replayed(trips: Trips, form: str) -> None:
    trips.begin(source := edited(SOURCES[form], ("cents: int", "price: int")))

    assert trips.objection(source) == ""
    assert trips.result(source) == [True]


def test_a_field_may_keep_keys_that_were_never_declared(trips: Trips) -> None:
    trips.begin(source := edited(SOURCES["dataclass"], ("1990}", "1990, 'debug': 1}")))

    assert trips.result(edited(source, ("cents: int", "cents: int; note: NotRequired[str]"))) == [True]


def test_without_a_check_a_result_of_another_type_parks_the_run(trips: Trips) -> None:
    trips.deployment.failures["trips"] = "stored as int"
    trips.begin(source := source_of(made("quote")))

    assert "stored as int, and is str now" in error_after_go(trips, edited(source, ("-> int", "-> str")))


def test_without_a_check_a_waiting_result_of_another_type_parks_the_run_and_stays(trips: Trips) -> None:
    trips.deployment.failures["trips"] = (AssertionError, UnreadableRun)
    body = "price = self.step(slow_quote)\nawait self.sleep(0.1)\nassert False\nreturn await price"
    source = edited(source_of(body), ("class Trip(", PRICES))
    with trips.running(source) as (stage, app):
        stage.start("trips:1", app.Plan())
        stage.run(3)
    mended = edited(source, ("assert False", "pass", "return 1990", "return 0"))

    retyped = edited(mended, ("-> int", "-> str"))
    with trips.running(retyped) as (stage, _), pytest.raises(ActorFailed, match="stored as int, and is str now"):
        give_back(stage, "trips")

    with trips.running(mended) as (stage, _):
        give_back(stage, "trips")
        assert stage.ask("trips:1", GetResult()) == 1990


def test_a_step_in_flight_may_return_what_its_new_type_does_not_say(trips: Trips) -> None:
    trips.deployment.failures["trips"] = ConnectionError
    failing.add("rome")
    trips.begin(source := source_of(made("things.book, 'rome', retries=99")))
    failing.clear()
    new = edited(source, ('idempotency_key=""):', 'idempotency_key="") -> int:'))
    with trips.running(new) as (stage, _):
        stage.run(30)
        assert stage.status("trips:1").waits_for == "receive Go"

    assert trips.objection(new) == ""
    assert trips.result(new) == ["things"]
