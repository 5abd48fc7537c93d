"""Random workflows give the same results, effects and exceptions with a crash at every await as without any."""

from __future__ import annotations

import random

import pytest

from tests.stateful.workflows import kinds
from tests.stateful.workflows.kinds import Approve, Declined, Go, Left, Note, Place, Release, Reserve, calls
from zactor import Actor, Cancelled, Message, Refused, on
from zactor.kernel import events
from zactor.stateful.durable.outcomes import stored_value
from zactor.stateful.durable.stored_errors import stored_error
from zactor.stateful.workflows.differences import RunDiffers
from zactor.stateful.workflows.execution import Execution
from zactor.stateful.workflows.history import CANCELLED, RAISED, RETRYING, RETURNED, STARTED, STEP, RunTurn, stored
from zactor.testing import Simulated

pytestmark = pytest.mark.costly

HOUR = 3600


def work(label, idempotency_key):
    calls.append(("work", label, idempotency_key))
    if label % 5 == 0:
        raise (Declined if label % 2 else LookupError)(label)
    return {"label": label}


class Notes(Message[list[str]]):
    pass


class Journal(Actor, durable=True):
    def on_start(self):
        self.notes = []

    @on
    def note(self, message: Note) -> None:
        self.notes.append(message.text)

    @on
    def show(self, message: Notes) -> list[str]:
        return self.notes


def program(rng, depth=3):
    """Return a tree: a sort, a label, and parts."""
    leaves = ["step", "step", "ask", "tell", "sleep", "receive", "patched", "draw"]
    sort = rng.choice(leaves if not depth else ["sequence", "sequence", "gather", "all", "first", "finally", "catch"])
    parts = [program(rng, rng.randrange(depth) if depth < 3 else 2) for _ in range(rng.randint(2, 3))] if depth else []
    return sort, rng.randrange(1, 10_000), depth, parts


async def interpret(self, tree, trail):
    sort, label, depth, parts = tree
    others = [lambda part=part: interpret(self, part, trail) for part in parts]
    trail.append((label, self.wall_ns(), self.rng.random()))
    match sort:
        case "step":
            return await self.step(work, label, retries=label % 3)
        case "ask":
            return await self.ask(self.stock[str(label)], Reserve())
        case "tell":
            return self.tell(self.other, Note(text=str(label)))
        case "sleep":
            return await self.sleep(label % 60)
        case "receive":
            return bool(await self.receive(Approve, timeout_s=60))
        case "patched":
            return self.patched(str(label))
        case "draw":  # a replay that draws another number asks another entity, and so differs
            await self.ask(self.stock[f"drawn {self.rng.random()} {self.wall_ns()}"], Release())
            return None
        case "sequence":
            return [await each() for each in others]
        case "gather":  # its parts do not fail, since the time of a failure would decide how far the others get
            return await self.gather(*(caught(each) for each in others))
        case "all":
            return list(map(repr, await self.gather(*(each() for each in others), return_exceptions=True)))
        case "first":
            return await self.first(
                *(late(self, each, (n + label) % len(parts), depth) for n, each in enumerate(others))
            )
        case "finally":
            try:
                return await others[0]()
            finally:
                await others[1]()
    return await caught(others[0])


async def caught(begin):
    try:
        return await begin()
    except Exception as error:
        return repr(error)


async def late(self, begin, rank, depth):
    """Begin so late that the delays of crashes do not change the winner."""
    try:
        await self.sleep(rank * HOUR * 2**depth)
    except Cancelled:
        self.tell(self.other, Note(text=f"lost at {depth}"))
        raise
    return await begin()


# --- the core alone, with results in any order
class _Links:
    def __getitem__(self, key):
        return kinds.Ref(f"stock:{key}")


def execution_of(tree, trail):
    workflow = kinds.Scripted.__new__(kinds.Scripted)
    vars(workflow).update(stock=_Links(), other=kinds.Ref("other"))
    workflow.run = lambda go: racing(workflow, tree, trail)
    return Execution(workflow, "runs:1", "nonce")


async def racing(self, tree, trail):
    """Two programs at once, of which a failure cancels the other."""
    return await self.gather(*(interpret(self, each, trail) for each in tree))


def events_of(seed, *, crashes):
    """Give a run results in an order that the seed draws. Return its rows, what its code saw, and its end."""
    rng, rows, trail = random.Random(seed), [], []
    tree = program(rng), program(rng)
    execution, turn = execution_of(tree, trail), RunTurn(0, STARTED, 0, stored_value(Go(), ""))
    while True:
        execution.turn(turn)
        rows.append(stored(turn))
        if execution.main.is_done:
            return rows, trail, execution.main.value, repr(execution.main.error)
        if crashes:
            execution.close()
            execution = execution_of(tree, trail := [])
            with events.muted():
                execution.replay(rows)
        promise = rng.choice([each for each in execution.open.values() if each.waiters or each.key])
        event = rng.choices([RETURNED, RAISED, RETRYING, CANCELLED], [20, 2, 3 * (promise.command.sort == STEP), 0.3])[
            0
        ]
        body = stored_error(OSError(2, "gone")) if event == RAISED else stored_value([len(rows)], "")
        turn = RunTurn(len(rows), event, promise.number, body)


def test_a_replay_at_every_await_changes_nothing_in_any_order_of_results():
    turns = 0
    for seed in range(30):
        whole = events_of(seed, crashes=False)
        assert events_of(seed, crashes=True) == whole, seed
        turns += len(whole[0])
    assert turns > 250


@pytest.mark.parametrize("seed", [30])
def test_the_same_for_any_seed(seed):
    """`bin/fuzz workflows/crashes` gives it fresh ones."""
    assert events_of(seed, crashes=True) == events_of(seed, crashes=False)


def test_a_replay_that_sees_results_in_another_order_is_found(monkeypatch):
    replay = Execution.replay
    monkeypatch.setattr(Execution, "replay", lambda self, rows: replay(self, [rows[0], *rows[2:0:-1], *rows[3:]]))
    with pytest.raises((RunDiffers, AssertionError, KeyError)):
        test_a_replay_at_every_await_changes_nothing_in_any_order_of_results()


# --- whole processes
def outcome_of(seed, *, crashes, **keys):
    tree = program(random.Random(seed), 2 + seed % 2)

    async def run(self, go):
        try:
            return await interpret(self, tree, [])
        except (LookupError, TimeoutError) as error:
            raise Refused(repr(error)) from None

    kinds.script[:], calls[:] = [run], []
    with Simulated(seed) as stage:
        stage.allow_failures(LookupError)  # of the steps that a program lets fail
        stage.add("stock", kinds.Stock, shards=1)
        stage.add("other", Journal)
        stage.add("runs", kinds.Scripted, stock="stock", other="other", shards=1, **keys)
        if crashes:
            stage.crash_at_every_await("runs")
        for _ in range(0 if seed % 3 else 27):
            stage.tell("runs:1", Approve())
        stage.start("runs:1", Go(), 60)
        try:
            result = stage.result("runs:1")
        except Refused as refusal:
            result = repr(refusal)
        stage.run(30)
        asked = [key for key in stage.keys("stock") if not key.startswith("drawn")]
        left = {key: stage.ask(f"stock:{key}", Left()) for key in asked}
        steps = sorted(label for _, label, _ in set(calls))  # one for each key
        effects = steps, left, len(stage.keys("stock")), sorted(stage.ask("other", Notes()))
        return (result, effects), stage.faults["kill"]


@pytest.mark.parametrize("seed", [2])
def test_a_kill_at_every_await_changes_no_result_and_no_effect(seed):
    crashed, kills = outcome_of(seed, crashes=True)
    assert crashed == outcome_of(seed, crashes=False)[0]
    assert kills


@pytest.mark.extra
def test_a_checkout_with_three_copies_under_a_kill_at_every_await(simulated):
    simulated.add("stock", kinds.Stock, shards=1)
    simulated.add("checkouts", kinds.Checkout, stock="stock", shards=1, replicas=3, copies=3)
    simulated.crash_at_every_await("checkouts")
    simulated.start("checkouts:17", Place(), 30)
    simulated.tell("checkouts:17", Approve())

    assert simulated.result("checkouts:17", 120) == "receipt-500"
    assert (len(set(calls)), simulated.ask("stock:tea", Left()), simulated.faults["kill"] >= 3) == (1, 9, True)
