"""Stored fields and timers that earlier code does not know, in virtual time."""

from __future__ import annotations

import asyncio
import dataclasses
import sys
from types import SimpleNamespace

import pytest

from zactor import Actor, Message, on
from zactor.stateful.checks import kept_messages
from zactor.stateful.checks.stored_state import objection
from zactor.stateful.durable.kept_values import KeptValue
from zactor.stateful.durable.messages import GetCopy, KeptPage, RemoveTimers
from zactor.topology.model import Instance
from zactor.topology.plugins import registry
from zactor.values.storing import droppable_fields
from zactor.values.storing.changes import Migration, shapes_of
from zactor.values.storing.stored import dumps

HERE = sys.modules[__name__]


def line_with(*fields):
    kind = dataclasses.make_dataclass("Line", fields)
    kind.__module__ = __name__
    return kind


Line = line_with(("count", int), ("unit", str))
EARLIER = line_with(("count", int))


class Arm(Message[None]):
    pass


class Ring(Message[None]):
    pass


class Tick(Message[None]):
    pass


class Rings(Message[list[int]]):
    pass


class Bell(Actor, durable=True):
    def on_start(self) -> None:
        self.rings = [0, 0]

    @on
    def arm(self, _: Arm) -> None:
        self.after(10, Ring())
        self.after(10, Tick())

    @on
    def ring(self, _: Ring) -> None:
        self.rings[0] += 1

    @on
    def tick(self, _: Tick) -> None:
        self.rings[1] += 1

    @on
    def show(self, _: Rings) -> list[int]:
        return self.rings


class KeyedBell(Bell, keyed=True):
    pass


def test_a_field_is_dropped_only_by_consent_and_counted_by_the_check(monkeypatch: pytest.MonkeyPatch) -> None:
    content, shapes = dumps(Line(1, "kg")), shapes_of([Line])
    monkeypatch.setattr(HERE, "Line", EARLIER)
    monkeypatch.setattr(droppable_fields, "accepted", {"Line.other", "Other.unit"})
    migration = Migration(shapes, "", is_upgrade=False)

    with droppable_fields.counting() as counts:
        for key in "aab":
            migration.read(content)
            droppable_fields.count("boxes", key)
        droppable_fields.count("boxes", "c")
    assert counts == {("Line.unit", "boxes"): {"a", "b"}}
    with pytest.raises(ValueError, match=r"Line\.unit is stored"):
        migration.read(content)

    droppable_fields.accepted.add("Line.unit")
    assert (migration.read(content), migration.is_changed) == (EARLIER(1), True)
    assert [droppable_fields.exists(each) for each in ("Line.count", "Line.unit")] == [True, False]


@pytest.mark.parametrize(("kind", "address"), [(Bell, "carts"), (KeyedBell, "carts:1")])
def test_removed_timers_never_fire_and_the_others_do(virtual, kind, address) -> None:
    virtual.add("carts", kind)
    virtual.ask(address, Arm())

    assert [virtual.ask(address, RemoveTimers(message="Ring")) for _ in range(2)] == [1, 0]
    virtual.run(20)
    assert virtual.ask(address, Rings()) == [0, 1]


def test_a_return_is_refused_for_a_timer_without_a_handler(virtual) -> None:
    virtual.add("bell", Bell)
    virtual.ask("bell", Arm())
    copy, _ = virtual.ask("bell", GetCopy(offset=0))
    members = {"on_start": Bell.on_start, "__module__": __name__, "__qualname__": "Earlier"}
    earlier = type(Actor)("Bell", (Actor,), members, durable=True)
    instance = Instance("bell", "bell", registry.lend(earlier), "/", {}, {}, None, durable=1)

    with droppable_fields.counting():
        assert "state timers bell --remove Ring" in objection(instance, {"": copy})


@pytest.mark.parametrize(("counts", "waiting"), [([3, 1, 0], []), ([3, 2], ["audit"])])
def test_a_handler_stays_until_its_messages_have_left_the_outboxes(counts, waiting, monkeypatch) -> None:
    clock = iter(range(1000))
    monkeypatch.setattr(kept_messages, "time", SimpleNamespace(monotonic=lambda: next(clock)))
    monkeypatch.setattr(kept_messages, "PAUSE_S", 0)

    async def ask(_address, message):
        count = (counts.pop(0) if counts[1:] else counts[0]) if message.marks else 0
        values = [KeptValue("audit#3", "~1", "shop.Noted#1~1", b"")] * count
        return KeptPage({"~1": b""}, [*values, KeptValue("audit", "~1", "shop.Sum#1~1", b"")], None)

    assert list(asyncio.run(kept_messages.wait_for(ask, {"orders": False}, {"audit": {"shop.Noted"}}, 100))) == waiting
