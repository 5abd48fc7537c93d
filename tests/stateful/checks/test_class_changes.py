"""One rule for every stored value: it is read by name, or new code is refused with advice that works."""

from __future__ import annotations

import re
from typing import Any

import pytest

from tests.stateful.checks.class_changes import CHANGES, COUNT, HEADS, SHOWN, Source, things
from tests.stateful.checks.places import (
    APP,
    PLACES,
    Deployment,
    load,
    node_of,
    nodes_of,
    read_everywhere,
    refusals,
    store_everywhere,
)
from tests.stateful.durable.harness import Ground

pytestmark = pytest.mark.costly

CASES = [
    pytest.param(name, sort, is_nested, id=f"{name}-{sort}{'-nested' if is_nested else ''}".replace(" ", "_"))
    for name, change in CHANGES.items()
    for sort in (HEADS if change.subject == "value" else ["dataclass"])
    for is_nested in ((False, True) if change.subject == "value" else [False])
]


@pytest.mark.extra(but_every=7)
@pytest.mark.parametrize(("name", "sort", "is_nested"), CASES)
def test_each_change_in_each_place_keeps_the_value_or_is_refused_with_advice_that_works(
    name: str, sort: str, is_nested: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    change, deployment = CHANGES[name], Deployment(monkeypatch)
    source = Source(things(sort, is_nested=is_nested), APP)
    app = load(source)
    with deployment.started(nodes_of(app) | {"giver": app.Keeper, "caller": app.Caller}) as running:
        store_everywhere(running, app)

        source = change.edit(source)
        found = refusals(deployment, running, load(source))
        concerned = {place for place, about in PLACES.items() if change.advice and change.subject in about.subjects}
        if change.subject == "message" and "field" not in name:  # its receiver may still have the class
            concerned -= {"parked message"}
            del found["parked message"]
        assert {place for place, because in found.items() if because} == concerned, found
        advice = {place: re.search(change.advice, found[place]) for place in concerned}
        assert all(advice.values()), {place: found[place] for place in concerned if not advice[place]}
        if concerned:
            (text,) = {each[1] for each in advice.values() if each}
            source = change.fix(source, text)
            found = refusals(deployment, running, load(source))
            assert not any(found.values()), found

    app = load(source)
    app.is_up = True
    with deployment.started(nodes_of(app) | {"giver": app.Keeper, "caller": app.Caller, "receiver": app.Keeper}) as new:
        assert read_everywhere(new, app) == dict.fromkeys(PLACES, SHOWN)


def _start(ground: Ground, app: Any, *, with_receiver: bool = False) -> str:
    """Start a durable actor without copies with other code. Return why that fails."""
    ground.processes["p"] = {"a": app.Keeper} | ({"receiver": app.Keeper} if with_receiver else {})
    ground.restart(waits=False)
    logged: list[Any] = []
    ground.virtual.processes["p"].log = lambda *event: logged.append(event[-1])
    ground.run(0.05)
    return next((each["error"] for each in logged if "cannot read" in each.get("error", "")), "")


@pytest.mark.parametrize("place", ["outbox", "timer", "kept answer"])
@pytest.mark.parametrize("name", ["members reordered", "field renamed"])
def test_a_durable_actor_without_copies_does_not_start_with_code_that_cannot_read_what_it_keeps(
    name: str, place: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    Deployment(monkeypatch)
    change = CHANGES[name]
    app_source = (
        APP.replace(", keyed=True", "")
        .replace("receiver:1", "receiver")
        .replace("f\"{message.place.replace(' ', '-')}:1\"", '"a"')
    )
    source = Source(things("model", is_nested=True), app_source)
    app = load(source)
    ground = Ground(p={"a": app.Keeper}, asker={"caller": app.Caller})
    ground.ask(app.Store(place=place), "caller" if place == "kept answer" else "a")

    source = change.edit(source)
    if change.advice:
        advice = re.search(change.advice, _start(ground, load(source)))
        assert advice is not None
        source = change.fix(source, advice[1])
    app = load(source)
    app.is_up = True
    assert _start(ground, app, with_receiver=True) == ""
    if place == "kept answer":
        ground.processes["asker"] = {"caller": app.Caller}
        ground.restart("asker")
        ground.ask(app.Store(place=place), "caller")
    ground.run(15, lambda: app.seen)

    assert app.seen == {place: SHOWN}


@pytest.mark.parametrize("place", ["kept answer", "row"])
def test_the_factory_of_a_new_field_gives_a_stored_value_one_result(place: str, monkeypatch) -> None:
    deployment = Deployment(monkeypatch)
    old = Source(things("dataclass", is_nested=False), APP)
    new = old.replaced(COUNT, f"{COUNT}    id: UUID = dataclasses.field(default_factory=__import__('uuid').uuid4)\n")
    new = new.added("def shown(value): return str(value.id)")
    seen = []
    for source in (old, new, new):
        app = load(source)
        with deployment.started({node_of(place): app.Keeper, "caller": app.Caller}) as stage:
            if source is old:
                stage.ask("row:1" if place == "row" else "caller", app.Store(place=place))
            else:
                seen += [read_everywhere(stage, app, [place])[place] for _ in range(2)]

    assert seen == seen[:1] * 4


IN_A_UNION = """
from typing import NamedTuple
from zactor import Refused

class Money(NamedTuple):
    cents: int
    unit: str

{voucher}
class Carry(Message[None]):
    held: Money | Voucher
    tag: str = ""

class Problem(Refused):
    pass

def made():
    return {made}

def shown(value):
    return repr(value)
"""


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_removed_arm_is_refused_only_if_it_travelled_as_the_stored_value_did(is_lost: bool, monkeypatch) -> None:
    deployment = Deployment(monkeypatch)
    voucher = "@dataclasses.dataclass\nclass Voucher:\n    code: str\n"
    if is_lost:  # the same bytes as those of `Money(500, "EUR")`
        voucher = "class Voucher(msgspec.Struct, array_like=True, tag=500):\n    code: str\n"
    made = 'Voucher("EUR")' if is_lost else 'Money(500, "EUR")'
    source = Source(IN_A_UNION.format(voucher=voucher, made=made), APP)
    app = load(source)
    with deployment.started(nodes_of(app) | {"giver": app.Keeper, "caller": app.Caller}) as running:
        store_everywhere(running, app)
        source = source.replaced(voucher, "").replaced(" | Voucher", "")
        source = source.replaced("class Money(NamedTuple):", "@dataclasses.dataclass\nclass Money:")

        found = refusals(deployment, running, load(source))

    if is_lost:
        assert all("no class Voucher" in found[place] for place in ("timer", "outbox", "kept answer")), found
        return
    assert not any(found.values()), found
    app = load(source)
    app.is_up = True
    with deployment.started(nodes_of(app) | {"giver": app.Keeper, "caller": app.Caller, "receiver": app.Keeper}) as new:
        assert read_everywhere(new, app) == dict.fromkeys(PLACES, "Money(cents=500, unit='EUR')")
