"""The check of new code misses no entity, step or kept message, wherever its pages and batches end."""

from __future__ import annotations

import dataclasses
import enum
import sys
from types import SimpleNamespace
from typing import Any

import pytest

from tests.stateful.checks import office
from tests.stateful.checks.places import finished
from tests.stateful.entities.test_shards import world  # noqa: F401 - a fixture
from zactor import Actor, Message, Ref, Refused, Table, on
from zactor.kernel.addresses import Sharding
from zactor.stateful.checks import stored_entities, stored_state
from zactor.stateful.durable.entries import IDEMPOTENT
from zactor.stateful.durable.export import read_copy
from zactor.stateful.durable.kept_values import FAILURE, KeptCheck, kept_in, kept_value
from zactor.stateful.durable.messages import GetCopy, ReadKept
from zactor.stateful.durable.steps import has_unfinished_steps
from zactor.topology.model import Instance

pytestmark = pytest.mark.costly

HERE = sys.modules[__name__]
KEYS = "abcdefghijkl"
KEPT = "durable.operating.KEPT_PAGE_SIZE"


class Shade(enum.Enum):
    RED = 1
    BLUE = 2


@dataclasses.dataclass
class Line:
    number: int


class Paint(Message[None]):
    is_blue: bool


class Carry(Message[None]):
    line: Line


class Send(Message[None]):
    count: int


class Idle(Actor, durable=True):
    @on
    def send(self, message: Send) -> None:
        for number in range(message.count):
            self.tell(Ref("absent"), Carry(line=Line(number)))


class Deaf(Idle, version=2):
    pass


class Box(Idle, keyed=True):
    rows: Table[int, Any]

    @on
    def paint(self, message: Paint) -> None:
        self.rows.update({0: Shade.RED, 1: Shade.BLUE if message.is_blue else Shade.RED})


def instance(name: str, kind: type, **more: Any) -> Instance:
    return Instance(name, name, f"{kind.__module__}:{kind.__name__}", ".", {}, {}, None, durable=1, **more)


@pytest.mark.parametrize("blue", ["", "l", KEYS])
def test_each_entity_that_new_code_cannot_open_is_counted(virtual, monkeypatch, blue):
    async def ask(address, message, timeout_s):
        return virtual.ask(address, message, timeout_s)

    virtual.add("carts", Box, shards=2)
    for key in KEYS:
        virtual.ask(f"carts:{key}", Paint(is_blue=key in blue))
    monkeypatch.setattr("zactor.stateful.entities.operating.PAGE_ROWS", 5)
    monkeypatch.setattr(stored_entities, "BATCH_COUNT", 5)
    monkeypatch.setattr(HERE, "Shade", enum.Enum("Shade", {"RED": 1}, module=__name__))
    carts = instance("carts", Box, sharding=Sharding(shards=2), keyed=True)

    objection = finished(stored_entities.objection_of_running(SimpleNamespace(ask=ask), carts, 5))

    assert f"({len(blue)} of its {len(KEYS)} entities fail)" in objection if blue else objection == ""


def test_new_code_needs_the_function_and_the_handler_of_an_unfinished_step(virtual, monkeypatch):
    virtual.allow_failures(ConnectionError, "till")
    virtual.add("till", office.Clerk)
    idle, _ = virtual.ask("till", GetCopy(offset=0))
    virtual.ask("till", office.Begin())
    virtual.run(0.1)
    waiting, _ = virtual.ask("till", GetCopy(offset=0))

    def objections(kind):
        return [stored_state.objection(instance("till", kind), {"": each}) for each in (idle, waiting)]

    assert [has_unfinished_steps(read_copy(each)) for each in (idle, waiting)] == [False, True]
    assert objections(office.Clerk) == ["", ""]
    assert ["Posted, which no longer has a handler" in each for each in objections(Deaf)] == [False, True]
    monkeypatch.delattr(office, "post")
    assert ["there is no function" in each for each in objections(office.Clerk)] == [False, True]


@pytest.mark.parametrize(("bound", "size"), [(KEPT, 1), (KEPT, 250), ("entities.outboxes.PAGE_SIZE", 1), (None, 0)])
def test_the_pages_of_kept_messages_have_each_message_once(virtual, world, monkeypatch, bound, size):  # noqa: F811
    is_keyed = bound != KEPT
    address = "carts:ada" if is_keyed else "carts"
    virtual.add("carts", Box if is_keyed else Idle)
    virtual.ask(address, Send(count=5))
    monkeypatch.setattr("zactor.stateful.entities.outboxes.PAGE", 2)
    if bound:
        monkeypatch.setattr(f"zactor.stateful.{bound}", size)
    marks = (*virtual.ask(address, ReadKept()).shapes, FAILURE)
    pages = [virtual.ask(address, ReadKept(marks=marks))]

    while pages[-1].start is not None and len(pages) < 20:
        pages.append(virtual.ask(address, ReadKept(marks=marks, start=pages[-1].start)))

    bodies = [each.body for page in pages for each in page.values]
    assert len(bodies) == len(set(bodies)) == 5
    assert len(pages) > 2
    assert size <= 1 or [len(page.values) for page in pages] == [2, 2, 1, 0]
    assert virtual.ask(address, ReadKept(marks=(FAILURE,))).start is None


def test_a_kept_answer_holds_up_new_code_until_it_expires():
    values = {IDEMPOTENT + "key": (10, "hash", "", ("shop.Declined", "no", ""))}

    assert [len(list(kept_in(values, (FAILURE,), now_ns))) for now_ns in (9, 10)] == [1, 0]
    values = [kept_value("", (wire, "no", "")) for wire in ("checks.Gone", "other.Gone", Refused.wire)]
    check = KeptCheck("till")
    check.add(values, {})
    assert (check.unreadable(values, {}), "1 answer for idempotency keys" in check.objection()) == (values[:1], True)
