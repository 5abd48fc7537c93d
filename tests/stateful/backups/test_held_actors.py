"""A held durable actor in virtual time: what it lists, and that no step begins."""

from __future__ import annotations

import pytest

from tests.stateful.limits.restarts import restart_within_process
from zactor import Actor, Cron, Message, on
from zactor.stateful.durable.draining import LEASE_NS
from zactor.stateful.holds.messages import ListDue

SHAPES = [{}, {"copies": 1}]

brewed: list[str] = []


class Chime(Message[None]):
    pass


class Buzz(Message[None]):
    pass


class Mute(Message[None]):
    pass


class Brew(Message[None]):
    pass


def brew() -> None:
    brewed.append("tea")


class Kitchen(Actor, durable=True):
    def on_start(self) -> None:
        self.every(Cron("* * * * *"), Chime())
        self.buzzer = self.every(30, Buzz())
        self.chimes = 0

    @on
    def chime(self, _: Chime | Buzz) -> None:
        self.chimes += 1

    @on
    def mute(self, _: Mute) -> None:
        self.cancel(self.buzzer)

    @on
    def begin_brewing(self, _: Brew) -> None:
        self.step(brew, then=Buzz)


def hold(virtual, shape):
    brewed.clear()
    virtual.add("kitchen", Kitchen, **shape)
    virtual.ask("kitchen", Mute())
    name = "kitchen/0" if shape else "kitchen"
    virtual.kernel(name).is_on_hold = True
    restart_within_process(virtual, name)
    return virtual.kernel(name).cells[name].durable


@pytest.mark.parametrize("shape", SHAPES, ids=str)
def test_a_due_cron_is_listed_as_a_schedule_and_a_cancelled_timer_is_not_listed(virtual, shape):
    runtime = hold(virtual, shape)
    virtual.run(70)

    items, start = [], b""
    while start is not None:
        page = virtual.ask("kitchen", ListDue(start=start))
        items += page.items
        start = page.start

    assert [(each.address, each.sort, each.name) for each in items] == [("kitchen", "schedule", "Chime")]
    assert "on_hold" in runtime.warnings()


def test_a_handover_that_is_given_up_begins_no_step(virtual):
    runtime = hold(virtual, {"copies": 1})
    virtual.ask("kitchen", Brew())

    runtime.may_hand_over(0)
    virtual.run(LEASE_NS / 1e9 + 1)
    virtual.ask("kitchen", Brew())
    virtual.run(1)

    assert brewed == []
