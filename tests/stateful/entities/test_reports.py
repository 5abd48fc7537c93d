"""What users of Orleans and Dapr have reported about grains, actors and reminders. Each test names its report."""

from __future__ import annotations

import math
from dataclasses import dataclass
from datetime import timedelta

import pytest

from tests.stateful.entities.memory import memory_placement
from tests.stateful.entities.test_shortcuts import fail
from zactor import Actor, ActorFailed, Message, Refused, Table, on
from zactor.stateful.entities import runtime

DAY_S = 86_400
script: dict = {}


class Do(Message[object]):
    what: str


class Ring(Message[None]):
    what: str = "ring"


class Missing(Refused):
    pass


class Grain(Actor, durable=True, keyed=True):
    """Calls the functions that a test has put into `script`."""

    def on_start(self) -> None:
        self.rings, self.timer = 0, 0
        self.rows: Table[str, list[int]] = Table()
        script.get("start", bool)(self)

    @on
    def do(self, message: Do) -> object:
        return script[message.what](self)

    @on
    def ring(self, message: Ring) -> None:
        self.rings += 1
        script.get(message.what, bool)(self)


@pytest.fixture
def do(virtual, monkeypatch):
    """Call a function in the entity, after its shard has lost its memory."""
    placement = memory_placement()
    monkeypatch.setattr(runtime, "placement_kind", lambda: placement)
    script.clear()
    virtual.add("grains", Grain, shards=1)
    virtual.run(0.2)

    def call(function):
        placement.stores["grains", 0]._actor.lead(0)
        script["now"] = function
        return virtual.ask("grains:1", Do(what="now"))

    return call


def rings(self):
    return self.rings


def test_orleans_10249_471_and_1298_a_reminder_may_be_due_in_months_or_never(virtual, do):
    for span in (60 * DAY_S, timedelta(days=183), timedelta.max, math.inf):
        do(lambda self, span=span: self.after(span, Ring()))
    found = []
    for days in (59, 2, 123):
        virtual.run(days * DAY_S)
        found.append(do(rings))
    assert found == [0, 1, 2]


def test_dapr_dotnet_762_orleans_692_and_dapr_4229_an_exception_undoes_state_and_reminders(virtual, do):
    def begin(self):
        self.timer, self.rows["a"] = self.after(5, Ring()), [1]

    def rename(self):
        self.cancel(self.timer)
        self.timer = self.after(1, Ring())
        self.rows["a"].append(2)
        raise OSError

    do(begin)
    with pytest.raises(ActorFailed):
        do(rename)
    virtual.run(2)
    assert do(lambda self: (self.rings, self.rows["a"])) == (0, [1])
    virtual.run(4)
    assert do(rings) == 1


def test_dapr_10532_dotnet_784_and_757_a_reminder_sees_and_keeps_changes_and_ends_itself(virtual, do):
    def poll(self):
        self.rows["seen"] = [*self.rows.get("seen", []), len(self.rows.get("sent", []))]
        if "sent" in self.rows:
            self.cancel(self.timer)

    script["ring"] = poll
    do(lambda self: setattr(self, "timer", self.every(10, Ring())))
    virtual.run(25)
    do(lambda self: self.rows.update(sent=[1]))
    virtual.run(60)
    assert do(lambda self: self.rows["seen"]) == [0, 0, 1]


def test_dapr_dotnet_1616_a_reminder_that_is_set_again_at_each_event_rings_once(virtual, do):
    def event(self):
        self.cancel(self.timer)
        self.timer = self.after(5, Ring())

    for _ in range(4):
        do(event)
        virtual.run(4)
    virtual.run(20)
    assert do(rings) == 1


def test_dapr_dotnet_797_a_reminder_erases_its_entity_and_the_other_reminders(virtual, do):
    script["clean"] = lambda self: self.erase()
    script["start"] = lambda self: self.every(3600, Ring())
    do(lambda self: self.after(2 * DAY_S, Ring(what="clean")))
    virtual.run(3 * DAY_S)
    assert list(virtual.keys("grains")) == []
    assert virtual.logged("actor_failed") == []


def test_orleans_4748_a_refusal_at_the_activation_reaches_the_caller(virtual, do):
    script["start"] = lambda self: fail(Missing(f"no lottery {self.key}"))
    with pytest.raises(ActorFailed, match="Missing: no lottery 1"):
        do(rings)
    assert list(virtual.keys("grains")) == []


class TooFew(Refused):
    def __init__(self, left: int) -> None:
        super().__init__(f"only {left} are left")


class NoSuchTicket(Refused):
    def __init__(self, lottery: str, ticket: int) -> None:
        super().__init__(f"{lottery} has no ticket {ticket}")


@dataclass
class Drawn(Refused):
    day: str

    def __str__(self) -> str:
        return f"it was drawn on {self.day}"


@pytest.mark.parametrize("refusal", [TooFew(3), NoSuchTicket("a", 3), Drawn(day="Monday")], ids=str)
def test_orleans_4748_a_refusal_with_arguments_of_its_own_reaches_the_caller_with_its_class_and_text(do, refusal):
    with pytest.raises(type(refusal)) as caught:
        do(lambda _self: fail(refusal))
    assert (str(caught.value), caught.value.detail) == (str(refusal), "")
