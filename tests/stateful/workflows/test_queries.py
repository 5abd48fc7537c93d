"""A plain handler of a workflow reads its run, in each state of that run, and leaves no trace."""

from __future__ import annotations

import asyncio
import dataclasses
import functools
import operator
import weakref
from datetime import date
from types import MappingProxyType, MethodType, SimpleNamespace
from typing import Any, NamedTuple

import msgspec
import pydantic
import pytest

from tests.stateful.workflows import kinds
from tests.stateful.workflows.kinds import Approve, Declined, Go, Release, calls, charge, failures, fee
from zactor import (
    ActorFailed,
    CancelRun,
    GetStatus,
    Message,
    NoSuchEntity,
    Ref,
    RunNotReplayable,
    RunParked,
    Table,
    on,
)
from zactor.stateful.entities.shard import Shard

pytestmark = pytest.mark.costly

queries = []
replays = []


class Peek(Message[Any]):
    pass


class Asked(kinds.Scripted):
    @on
    def peek(self, message: Peek) -> Any:
        return queries[-1](self)


@pytest.fixture
def runs(virtual, shards):
    virtual.add("stock", kinds.Stock, shards=1)
    virtual.add("runs", Asked, stock="stock", other="other", shards=1, active=2)
    replays.clear()
    return shards


@pytest.fixture
def ask(virtual):
    def ask(query=lambda self: self.receipts):
        queries[:] = [query]
        return virtual.ask("runs:1", Peek())

    return ask


class Tally:
    def __init__(self):
        self.items = [1]


async def paying(self, go, cents=1):
    replays.append(self.key)
    self.receipts = []
    self.tally = Tally()
    self.queue = asyncio.Queue()
    self.queue.put_nowait("item")
    self.numbers = (each for each in range(3))
    self.task = asyncio.create_task(self.receive(Approve))
    self.receipts.append(await self.step(charge, cents))
    await self.task
    self.receipts.append(await self.step(charge, 2))
    return [self.receipts, self.tally.items, self.queue.qsize(), list(self.numbers)]


@pytest.mark.parametrize(
    ("message", "failure", "status", "count"),
    [
        (GetStatus(), None, "running", 1),
        (Approve(), None, "done", 2),
        (Approve(), OSError(), "parked", 1),
        (Approve(), Declined(), "refused", 1),
        (CancelRun(), None, "cancelled", 1),
    ],
)
def test_a_run_answers_in_each_status_by_one_replay_and_writes_nothing(
    runs, ask, monkeypatch, message, failure, status, count
):
    runs.stage.allow_failures(OSError, "runs")
    runs.begin(paying)
    failures.extend([failure] if failure else [])
    runs.tell(message)
    runs.crash()
    assert runs.status().status == status
    replays.clear()
    calls.clear()
    written = []
    monkeypatch.setattr(Shard, "put", lambda self, *row: written.append(row))

    assert ask() == ask() == ["receipt-1", "receipt-2"][:count]
    assert ask(lambda self: [self.key, self.queue.qsize(), self.task.done()]) == ["1", 1, status != "running"]
    assert (replays, calls, written) == (["1"], [], [])


def test_a_parked_run_shows_nothing_of_the_turn_that_has_failed(runs, ask):
    async def run(self, go):
        self.receipts = ["committed"]
        await self.sleep(0)
        self.receipts.append("dropped")
        raise OSError

    runs.stage.allow_failures(OSError, "runs")
    runs.begin(run)
    assert ask() == ["committed"]


@pytest.mark.parametrize(
    ("query", "error"),
    [
        (lambda self: self.receipts.clear(), ""),
        (lambda self: vars(self)["receipts"].clear(), ""),
        (lambda self: setattr(self, "receipts", None), ""),
        (lambda self: self.tally.items.pop(), ""),
        (lambda self: self.queue.get_nowait(), ""),
        (lambda self: next(self.numbers), ""),
        (lambda self: self.receipts.pop() / 0, "TypeError"),
        (lambda self: self.task.cancel(), "is read-only"),
        (lambda self: self.step(fee, 1), "is read-only"),
        (lambda self: self.tell(self.stock["tea"], Release()), "is read-only"),
        (lambda self: self.rng.random(), "is read-only"),
        (lambda self: self.continue_as_new(Go()), "only reads"),
    ],
)
def test_a_query_that_fails_or_changes_something_leaves_no_trace(virtual, runs, ask, query, error):
    async def run(self, go):
        for _ in range(40):  # so the run stays in memory
            await self.sleep(0)
        return await paying(self, go)

    runs.begin(run)
    if error:
        with pytest.raises(ActorFailed, match=error):
            ask(query)
    else:
        ask(query)
    runs.tell(Approve())
    assert runs.result() == [["receipt-1", "receipt-2"], [1], 1, [0, 1, 2]]
    assert (len(calls), runs.left(), runs.parked()) == (2, 10, ())


async def with_a_step_more(self, go):
    await paying(self, go)
    await self.step(fee, 1)


async def with_another_end(self, go):
    await paying(self, go)
    raise OSError


@pytest.mark.parametrize(
    ("new_code", "text"),
    [
        (lambda self, go: self.step(fee, 1), "the new code does `fee`"),
        (lambda self, go: paying(self, go, cents=5), "another value as argument 1"),
        (with_a_step_more, "ended here; the new code does `fee`"),
        (with_another_end, r"was done here; the new code raises OSError \(test_queries"),
    ],
)
def test_no_query_answers_from_a_replay_that_differs(runs, ask, new_code, text):
    runs.begin(paying)
    runs.tell(Approve())
    runs.script(new_code)

    with pytest.raises(RunNotReplayable, match=text):
        ask()
    assert runs.status().status == "done"


def test_a_query_that_cannot_be_replayed_parks_no_run(runs, ask):
    runs.begin(paying)
    runs.script(lambda self, go: self.step(fee, 1))
    with pytest.raises(RunNotReplayable):
        ask()
    assert runs.status().status == "running"


@dataclasses.dataclass
class Plan:
    dry_run: bool = False


def plan():
    return Plan(True)


@pytest.mark.parametrize("fields", [["dry_run", "added"], ["renamed"]])
def test_the_values_of_an_ended_run_follow_their_classes_or_fail_its_query(simulated, monkeypatch, fields):
    async def run(self, go):
        self.plan = await self.step(plan)
        return await self.step(fee, 100)

    def ask(query):
        queries[:] = [query]
        return simulated.ask("runs:1", Peek(), 30)

    kinds.script[:] = [run]
    simulated.add("runs", Asked, shards=1)
    simulated.start("runs:1", Go())
    simulated.result("runs:1")
    changed = dataclasses.make_dataclass("Plan", [(name, bool, False) for name in fields])
    changed.__module__ = __name__
    monkeypatch.setitem(globals(), "Plan", changed)
    simulated.kill("runs")

    for _ in ("before the run is written again", "afterwards"):
        if "renamed" in fields:
            with pytest.raises(RunNotReplayable, match="dry_run"):
                ask(lambda self: self.plan.renamed)
        else:
            assert ask(lambda self: [self.plan.dry_run, self.plan.added]) == [True, False]
        assert simulated.result("runs:1") == 1


def test_a_run_without_a_turn_has_no_answer(runs, ask):
    with pytest.raises(NoSuchEntity):
        ask()
    runs.begin(lambda self, go: 1 / 0)
    with pytest.raises(RunParked, match="before its first await"):
        ask()
    runs.stage.cancel("runs:1")
    runs.script(lambda self, go: self.gather())
    with pytest.raises(RunNotReplayable, match=r"was cancelled here; the new code returns$"):
        ask()


def test_a_run_answers_between_two_histories_and_to_another_run(virtual, runs, ask):
    async def run(self, go):
        if self.key == "2":
            return await self.ask(Ref("runs:1"), Peek())
        self.receipts = go.number
        await self.receive(Approve)
        return self.continue_as_new(Go(number=go.number + 1))

    runs.begin(run)
    virtual.tell("runs:1", Approve())
    assert ask() == 1
    runs.begin(run, "2")
    assert runs.result("2") == 1


@dataclasses.dataclass(eq=False, frozen=True, slots=True)
class Node:
    parts: Any


class NodeStruct(msgspec.Struct, frozen=True):
    parts: Any


class NodeModel(pydantic.BaseModel):
    parts: Any


class NodeRow(NamedTuple):
    parts: Any


@dataclasses.dataclass
class Tallied(Exception):
    parts: Any


class Path(list):
    pass


IDLE = Tally()
NAMES = {Node(()): "gold"}
SHOWN_NAMES = functools.partial(print, NAMES)


@pytest.mark.parametrize("kind", [Node, NodeStruct, NodeModel, NodeRow, SimpleNamespace])
def test_a_query_sees_the_same_identities_as_its_run(runs, ask, kind):
    def facts(self):
        found = [
            self.state is IDLE,
            self.plan in NAMES,
            self.current is self.nodes[0],
            self.current.parts[0] in self.done,
            self.path[0] in self.done,
            self.current.parts[1] is self.current.parts,
            self.current.parts[2:] == [self, date(2027, 1, 1), Tally, operator, fee],
        ]
        self.current.parts.clear()
        return found

    async def run(self, go):
        replays.append(self.key)
        self.state = IDLE
        (self.plan,) = NAMES
        self.path = Path([Node(())])
        self.done = set(self.path)
        self.current = kind(parts=list(self.path))
        self.current.parts.extend([self.current.parts, self, date(2027, 1, 1), Tally, operator, fee])
        self.nodes = [self.current]
        await self.receive(Approve)

    runs.begin(run)
    replays.clear()
    assert ask(facts) == ask(facts) == [True] * 7
    assert replays == ["1"]


def test_a_query_changes_nothing_through_the_default_of_a_function(runs, ask):
    async def run(self, go):
        self.receipts = [1, 2]
        self.take = lambda items=self.receipts: items.pop()
        await self.receive(Approve)

    runs.begin(run)
    assert (ask(lambda self: self.take()), ask()) == (2, [1, 2])


def greater_than(bound):
    return lambda number: number > bound


IS_LARGE = greater_than(9)


@pytest.mark.parametrize(
    ("hold", "finds"),
    [
        (lambda ranks: lambda node: node in ranks, operator.call),
        (lambda ranks: lambda node, known=ranks: node in known, operator.call),
        (lambda ranks: lambda node, *, known=ranks: node in known, operator.call),
        (lambda ranks: functools.partial(operator.contains, ranks), operator.call),
        (lambda ranks: ranks.get, operator.call),
        (lambda ranks: MethodType(operator.contains, ranks), operator.call),
        (lambda ranks: weakref.ref(*ranks), lambda held, node: held() is node),
        (lambda ranks: Table({1: [*ranks]}), lambda held, node: held[1] == [node]),
        (lambda ranks: (Tally, operator, fee, *ranks), lambda held, node: held == (Tally, operator, fee, node)),
        (lambda ranks: Tallied(*ranks), lambda held, node: held.parts is node and len(held.args) == 1),
        (lambda ranks: Node.__new__(Node), lambda held, node: not hasattr(held, "parts")),
        (lambda ranks: asyncio.get_running_loop(), lambda held, node: held is None),
        (lambda ranks: SHOWN_NAMES, lambda held, node: held is SHOWN_NAMES),
        (frozenset, operator.contains),
        (dict.keys, operator.contains),
        (MappingProxyType, operator.contains),
        (weakref.WeakSet, operator.contains),
        (weakref.WeakKeyDictionary, operator.contains),
    ],
)
def test_functions_and_views_lead_a_query_to_the_same_objects_as_attributes(runs, ask, hold, finds):
    async def run(self, go):
        self.current = Tally()
        self.held = hold({self.current: True})
        self.rule = IS_LARGE
        await self.receive(Approve)

    runs.begin(run)
    assert ask(lambda self: [finds(self.held, self.current), self.rule is IS_LARGE]) == [True, True]


def test_a_query_that_uses_the_event_loop_gets_advice_for_queries(runs, ask):
    async def process():
        with pytest.raises(ActorFailed, match="a query has no event loop"):
            ask(lambda self: asyncio.get_running_loop().time())
        return asyncio.get_running_loop().is_running()

    runs.begin(paying)
    assert asyncio.run(process())


def test_an_argument_that_differs_in_each_replay_fails_no_query(runs, ask):
    runs.begin(lambda self, go: paying(self, go, cents=len(replays)))
    runs.tell(Approve())
    assert ask() == ["receipt-0", "receipt-2"]


def test_a_query_reads_the_outcome_of_each_task_that_has_one(runs, ask):
    async def run(self, go):
        self.tasks = [asyncio.create_task(self.step(int, text, retries=len(text))) for text in ("1", "", "x", "y")]
        self.tasks[-1].cancel()
        await self.receive(Approve)

    runs.begin(run)
    assert ask(lambda self: self.tasks[0].result()) == 1
    assert [each["place"].partition(":")[0] for each in runs.stage.logged("task_failed")] == ["test_queries.py"]
    for index, text in enumerate(["ValueError", "has no result", "has no result"], 1):
        with pytest.raises(ActorFailed, match=text):
            ask(lambda self, index=index: self.tasks[index].result())
