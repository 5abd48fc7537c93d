"""`state upgrade` on shards in memory, and the judgement of stored shapes that chooses the entities to try."""

from __future__ import annotations

import asyncio
import dataclasses
import enum
import sys

import pytest

from tests.stateful.entities.test_shards import world  # noqa: F401 - a fixture
from zactor import Actor, Message, Table, Workflow, field, on
from zactor.message import encode
from zactor.stateful.checks import cli
from zactor.stateful.checks.entity_shapes import is_in_doubt
from zactor.stateful.durable.entries import CLASS, SHAPES
from zactor.stateful.entities import rows
from zactor.stateful.entities.messages import CountShard, RewriteEntities
from zactor.stateful.entities.store import DamagedRows
from zactor.values.storing.changes import shapes_of

COUNT = 250
HERE = sys.modules[__name__]


def line_with(*fields):
    kind = dataclasses.make_dataclass("Line", fields)
    kind.__module__ = __name__
    return kind


Line = line_with(("qty", int))
RENAMED = line_with(("quantity", int, field(was="qty")))
WITHOUT_OLD_NAME = line_with(("quantity", int))


class Put(Message[None]):
    count: int


class Read(Message[list[int]]):
    pass


class Box(Actor, durable=True, keyed=True):
    def on_start(self) -> None:
        self.line = Line(0)
        self.rows: Table[int, object] = Table()

    @on
    def put(self, message: Put) -> None:
        self.line = Line(message.count)
        self.rows.update({row: Line(message.count) for row in range(message.count % 9)})

    @on
    def read(self, message: Read) -> list[int]:
        return [line.quantity for line in (self.line, *self.rows.values())]


def load_new_code(virtual, shards):
    """Let the node forget its entities and what it knows of its classes, as a new process would."""
    virtual.kernel("carts").cells["carts"].durable._is_current.clear()
    shards.new_terms()


@pytest.fixture
def deploy(virtual, world, monkeypatch):  # noqa: F811
    """Fill the boxes, and give a function that gives them new leaders with another class `Line`."""
    virtual.add("carts", Box)
    for key in range(1, COUNT + 1):
        virtual.ask(f"carts:{key}", Put(count=key))

    def deploy(kind):
        monkeypatch.setattr(HERE, "Line", kind)
        load_new_code(virtual, world)

    return deploy


def upgraded(virtual, between_pages=lambda progress: None):
    async def ask(address, message):
        return virtual.ask(address, message)

    async def work():
        async for progress in cli.upgrade_node(ask, "carts"):
            between_pages(progress)
        return progress

    return asyncio.run(work())


def assert_all_are_whole(virtual):
    for key in range(1, COUNT + 1):
        assert virtual.ask(f"carts:{key}", Read()) == [key] * (1 + key % 9)


@pytest.mark.extra
def test_after_an_upgrade_with_calls_and_new_leaders_no_entity_needs_its_old_name(virtual, world, deploy):  # noqa: F811
    deploy(RENAMED)

    def disturb(progress):
        virtual.ask("carts:3", Put(count=3))
        assert sum(virtual.ask(f"carts#{slot}", CountShard()).active for slot in (0, 22, 43)) <= 2
        world.new_terms()

    progress = upgraded(virtual, disturb)

    assert (progress.seen, progress.rewritten, progress.failed, progress.is_done) == (COUNT, COUNT - 1, 0, True)
    assert upgraded(virtual).rewritten == 0
    deploy(WITHOUT_OLD_NAME)
    assert_all_are_whole(virtual)


@pytest.mark.extra
def test_an_upgrade_that_was_cut_by_a_crash_does_the_rest(virtual, deploy):
    deploy(RENAMED)
    done = []

    def crash(progress):
        if progress.seen > COUNT // 2:
            done.append(progress.rewritten)
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        upgraded(virtual, crash)
    deploy(RENAMED)

    assert upgraded(virtual).rewritten == COUNT - done[0]
    deploy(WITHOUT_OLD_NAME)
    assert_all_are_whole(virtual)


@pytest.mark.costly
def test_entities_that_cannot_be_opened_are_named_and_stay_as_they_are(virtual, deploy, monkeypatch):
    virtual.allow_failures("UserError", "carts")
    monkeypatch.setattr(cli, "FAILURES_MAX", 20)
    deploy(WITHOUT_OLD_NAME)

    progress = upgraded(virtual)

    assert (progress.rewritten, progress.is_done, len(progress.examples)) == (0, False, cli.FAILURES_SHOWN)
    assert all("Line.qty is stored" in because for because in progress.examples.values())
    deploy(RENAMED)
    assert_all_are_whole(virtual)


@pytest.mark.costly
def test_a_damaged_block_is_reported_and_the_entities_around_it_are_rewritten(virtual, world, deploy, monkeypatch):  # noqa: F811
    deploy(RENAMED)
    store = world.store("100")
    first, last = rows.head_of("100"), rows.head_of("100") + b"s"
    scan = store.scan

    def damaged_scan(start, end, limit):
        found = scan(start, end, limit)
        if start <= last and first < end and (len(found) < limit or first <= found[-1][0]):
            raise DamagedRows("a block is damaged", first, last)
        return found

    monkeypatch.setattr(store, "scan", damaged_scan)
    progress = upgraded(virtual)

    assert (progress.rewritten, progress.examples) == (COUNT - 1, {"100": "a block is damaged"})


class Begin(Message[int]):
    count: int


class Go(Message[None]):
    pass


def make_line(count: int) -> object:
    return Line(count)


class Order(Workflow):
    async def run(self, begin: Begin) -> int:
        line = await self.step(make_line, begin.count)
        await self.receive(Go)
        return line.quantity


def test_after_an_upgrade_a_run_that_waits_does_not_need_its_old_name(virtual, world, monkeypatch):  # noqa: F811
    virtual.add("carts", Order)
    for key in range(1, 4):
        virtual.start(f"carts:{key}", Begin(count=key))
    virtual.run(0.1)
    monkeypatch.setattr(HERE, "Line", RENAMED)
    load_new_code(virtual, world)

    progress = upgraded(virtual)

    assert (progress.seen, progress.rewritten, progress.failed) == (3, 3, 0)
    monkeypatch.setattr(HERE, "Line", WITHOUT_OLD_NAME)
    load_new_code(virtual, world)
    for key in range(1, 4):
        virtual.tell(f"carts:{key}", Go())
        assert virtual.result(f"carts:{key}") == key


def colours(**members):
    return enum.Enum("Line", members, module=__name__)


@pytest.mark.parametrize(
    ("old", "new", "is_doubted"),
    [
        (Line, Line, False),
        (Line, RENAMED, False),
        (RENAMED, WITHOUT_OLD_NAME, False),
        (Line, line_with(("qty", int), ("note", str, "")), False),
        (colours(RED=1), colours(RED=1, BLUE=2), False),
        (Line, WITHOUT_OLD_NAME, True),
        (Line, line_with(("qty", int), ("note", str)), True),
        (Line, line_with(("qty", str)), True),
        (Line, line_with(("quantity", int, field(was="qty")), ("qty", int, 0)), True),
        (Line, line_with(), True),
        (Line, None, True),
        (Line, colours(RED=1), True),
        (colours(RED=1, BLUE=2), colours(RED=1), True),
        (colours(RED=1), colours(RED=2), True),
    ],
)
def test_only_a_change_that_takes_every_value_is_beyond_doubt(old, new, is_doubted, monkeypatch):
    shared = encode({CLASS: ("Box", 1), SHAPES: encode(shapes_of([old]))})
    monkeypatch.setattr(HERE, "Line", new)

    assert is_in_doubt(shared, "Box", 1) == is_doubted
    assert is_in_doubt(shared, "Box", 2)
    assert is_in_doubt(shared, "Crate", 1)


def test_a_shard_rewrites_64_entities_in_one_turn(virtual, deploy, monkeypatch):
    deploy(RENAMED)
    store = virtual.kernel("carts").cells["carts"].durable.shards[0].store
    monkeypatch.setattr(store._rng, "random", lambda: 1)  # no read misses, which would end the turn sooner

    assert virtual.ask("carts#0", CountShard()).stored > 64
    assert virtual.ask("carts#0", RewriteEntities(start=b"")).rewritten == 64
