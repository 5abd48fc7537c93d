"""The activation of a stored entity: it writes only what new code adds, and leaves nothing for the collector."""

from __future__ import annotations

import dataclasses
import weakref
from typing import ClassVar

import pytest

from tests.stateful.entities.test_reports import Ring
from tests.stateful.entities.test_shards import Add, Items, world  # noqa: F401 - a fixture
from tests.support.invariants import _without_collector
from zactor import Actor, ActorFailed, GetStatus, Message, Table, Workflow, on, start_of
from zactor.stateful.entities.entity import Entity, EntityEntries


class Snooze(Message[list[int]]):
    pass


@dataclasses.dataclass
class Line:
    item: str


class Device(Actor, durable=True, keyed=True):
    limit: int = 3
    is_new_code = False

    def on_start(self) -> None:
        self.rows: Table[int, Line] = Table()
        self.name = "first"
        timer = self.after(1000, Ring())
        if Device.is_new_code:
            self.timer, self.limit = timer, 4

    @on
    def add(self, message: Add) -> int:
        self.rows[len(self.rows)] = Line(message.item)
        if message.item.startswith("name"):
            self.name = message.item
        if message.item.endswith("bad"):
            raise ValueError("bad item")
        return len(self.rows)

    @on
    def items_of(self, message: Items) -> list[str]:
        return [self.name, str(self.limit), *(line.item for line in self.rows.values())]

    @on
    def snooze(self, message: Snooze) -> list[int]:
        return [self.timer, self.after(5, Ring())]

    @on
    def ring(self, message: Ring) -> None:
        pass


@pytest.fixture
def devices(virtual, world):  # noqa: F811
    virtual.add("carts", Device)
    for key in range(6):
        virtual.ask(f"carts:{key}", Add(item="tea"))
    return world


def _entities(devices):
    return {row: value for each in devices.kind.rows.values() for row, value in each.items() if row[:1] != b"s"}


def test_reading_a_passivated_entity_writes_nothing(virtual, devices):
    before = _entities(devices)

    assert [virtual.ask(f"carts:{key}", Items()) for key in range(6)] == [["first", "3", "tea"]] * 6
    virtual.run(1)
    assert _entities(devices) == before


def test_what_new_code_adds_in_on_start_is_stored(virtual, devices, monkeypatch):
    monkeypatch.setattr(Device, "is_new_code", True)
    with pytest.raises(ActorFailed):
        virtual.ask("carts:0", Add(item="bad"))
    monkeypatch.setattr(Device, "is_new_code", False)
    devices.new_terms()

    assert virtual.ask("carts:0", Items()) == ["first", "4", "tea"]
    assert virtual.ask("carts:0", Snooze())[0] < virtual.ask("carts:0", Snooze())[1] - 1


@pytest.mark.parametrize("items", [("a", "name a", "b"), ("name bad", "a", "bad", "name a", "name bad", "b")])
def test_changes_of_rows_and_of_attributes_count_after_an_activation(virtual, devices, items):
    for item in items:
        try:
            virtual.ask("carts:0", Add(item=item))
        except ActorFailed:
            assert item.endswith("bad")
    devices.new_terms()

    assert virtual.ask("carts:0", Items()) == ["name a", "3", "tea", "a", "name a", "b"]


def test_an_activation_leaves_no_cycle(virtual, devices, monkeypatch):
    made, init = weakref.WeakSet(), Entity.__init__
    monkeypatch.setattr(Entity, "__init__", lambda entity, *values: init(entity, *values) or made.add(entity.entries))
    monkeypatch.setattr("zactor.stateful.entities.entity.EntityEntries", type("Entries", (EntityEntries,), {}))
    with _without_collector():
        for key in [*range(6)] * 2:
            virtual.ask(f"carts:{key}", Add(item="tea"))
        assert len(made) == 2


class Job(Workflow):
    made: ClassVar = weakref.WeakSet()

    async def run(self, message: Add) -> int:
        Job.made.add(self)
        await self.step(len, message.item)
        await self.sleep(1000 if message.item else 0)
        return 1


@pytest.mark.parametrize("item", ["waits", ""])
def test_a_run_that_leaves_the_memory_leaves_no_cycle(virtual, world, item):  # noqa: F811
    virtual.add("carts", Job)
    with _without_collector():
        virtual.ask("carts:ada", start_of(Add(item=item)))
        virtual.run(1)
        assert virtual.ask("carts:ada", GetStatus()).status == ("running" if item else "done")
        assert not Job.made
