"""A stop and a handover let running steps end, name those that they cut, and never count towards parking."""

from __future__ import annotations

import asyncio
import functools
import threading
import time

import pytest

from tests.stateful.workflows import kinds
from tests.stateful.workflows.kinds import Go, calls
from zactor import Actor, Attempt, Cancelled, Message, Workflow, on
from zactor.replication.members.resizing import StepAside
from zactor.stateful.durable.attempts import traits_of, with_attempt
from zactor.stateful.durable.messages import ListAside
from zactor.testing import Simulated

pytestmark = pytest.mark.costly


def work(seconds: float, attempt: Attempt) -> float:
    calls.append(("work", seconds, attempt))
    time.sleep(seconds)
    return seconds


class Worked(Message[None]):
    result: float


class Count(Message[int]):
    pass


class Job(Workflow):
    async def run(self, go: Go) -> int:
        return len([await self.step(work, go.number) for _ in range(2)])


class JobWithAlarm(Workflow):
    async def run(self, go: Go) -> float:
        working = self.step(work, go.number)
        await self.sleep(12)  # it ends while the node is stopped
        return await working


class Worker(Actor, durable=True):
    """Does what `Job` does."""

    def on_start(self):
        self.done = 0

    @on
    def go(self, message: Go) -> None:
        self.step(work, message.number, then=Worked)

    @on
    def worked(self, message: Worked) -> None:
        self.done += 1
        if self.done < 2:
            self.step(work, message.result, then=Worked)

    @on
    def how_many(self, message: Count) -> int:
        return self.done


SHAPES = {
    "run": (Job, {"shards": 1}),
    "actor": (Worker, {}),
    "run with copies": (Job, {"shards": 3, "copies": 3}),
    "actor with copies": (Worker, {"copies": 3}),
}


class Node:
    def __init__(self, stage, shape):
        self.stage = stage
        self.kind, keys = SHAPES[shape]
        self.names = [f"job/{number}" for number in range(3)] if "copies" in keys else ["job"]
        self.address = "job:1" if self.kind is Job else "job"
        stage.add("job", self.kind, **keys)
        stage.run(3)

    def stop(self, down_s=0):
        """Stop all processes in order, start them again, and return the reasons of their stops."""
        reasons = {}
        for name in self.names:
            kernel = self.stage.kernel(name)
            kernel.hooks.on_state = lambda node, state, because: state == "stopped" and reasons.update({node: because})
            kernel.stopping.stop_node(name, "stopped")
        self.stage.until(lambda: set(self.names) <= reasons.keys(), 11)
        for name in self.names:
            self.stage.kill(name, stay=True)
        if down_s:
            self.stage.run(down_s)
        for name in self.names:
            self.stage.start(name)
        return {reasons[name] for name in self.names}

    def done(self):
        return self.stage.result(self.address, 5) if self.kind is Job else self.stage.ask(self.address, Count())


@pytest.fixture(params=SHAPES)
def node(request):
    with Simulated(1) as stage:
        yield Node(stage, request.param)


def test_a_stop_waits_for_a_step_keeps_its_result_and_begins_no_other(node):
    node.stage.tell(node.address, Go(number=6))
    node.stage.until(lambda: calls)
    assert not calls[0][2].is_stopping
    assert node.stop() == {"stopped"}
    assert (len(calls), calls[0][2].is_stopping, calls[0][2].is_cancelled) == (1, True, False)
    node.stage.run(12)
    assert (node.done(), len(calls)) == (2, 2)


@pytest.mark.extra
@pytest.mark.parametrize(
    "node", [pytest.param(shape, marks=[pytest.mark.extra] * ("copies" in shape)) for shape in SHAPES], indirect=True
)
def test_a_stop_names_the_step_that_it_cuts_and_never_counts_towards_parking(node):
    node.stage.tell(node.address, Go(number=15))
    for count in range(1, 6):
        node.stage.until(lambda count=count: len(calls) == count, 15)
        cut = f"the step work of {node.address} was cut off after 10s, to be made again; raise its stop_timeout"
        assert node.stop() - {"stopped"} == {f"postponed: {cut}"}
    node.stage.run(45)
    assert (node.done(), node.stage.logged("step_held"), len(node.stage.logged("step_cut_off"))) == (2, [], 5)
    assert {(attempt.number, attempt.key) for *_, attempt in calls[:6]} == {(1, calls[0][2].key)}


def test_a_turn_between_a_stop_and_the_next_attempt_does_not_make_the_stop_count(monkeypatch):
    monkeypatch.setitem(SHAPES, "run", (JobWithAlarm, {"shards": 1}))
    with Simulated(1) as stage:
        node = Node(stage, "run")
        stage.tell("job:1", Go(number=15))
        stage.until(lambda: calls)
        node.stop(down_s=5)
        for count in (2, 3):  # two losses make no suspect, and three do
            stage.until(lambda count=count: len(calls) == count, 15)
            stage.kill("job")

        assert (stage.result("job:1", 90), stage.logged("step_held")) == (15, [])


@pytest.mark.parametrize(("seconds", "attempts"), [(4, 2), (15, 3)])
def test_a_handover_waits_for_a_step_within_the_stop_timeout(seconds, attempts):
    with Simulated(1) as stage:
        stage.add("job", Job, shards=1, copies=3)
        stage.run(3)
        stage.tell("job:1", Go(number=seconds))
        stage.until(lambda: calls)
        (leader,) = [name for name in ("job/0", "job/1", "job/2") if stage.kernel(name).cells[name].durable.shards]
        while stage.ask(leader, StepAside()).word != "yes":
            stage.run(0.2)
        stage.kill(leader, stay=True)
        assert (stage.result("job:1", 60), len(calls)) == (2, attempts)
        assert len(stage.logged("step_cut_off")) == attempts - 2


@pytest.mark.parametrize("node", ["run with copies", "actor with copies"], indirect=True)
@pytest.mark.parametrize("way", ["handover", "stop"])
def test_a_result_that_waits_for_its_commit_is_kept(node, way):
    stage = node.stage
    stage.tell(node.address, Go(number=1))
    stage.until(lambda: calls)
    leader = stage.leader(node.address)
    stage.run(0.5)
    for name in node.names:
        stage.do("stall_disk", name, for_s=0.8)
    stage.start_ask(node.address, Go(number=1) if node.kind is Job else Count(), idempotency_key="a record ahead")
    stage.run(0.55)  # the owner has taken the result

    if way == "stop":
        assert node.stop() == {"stopped"}
    else:
        while stage.ask(leader, StepAside()).word != "yes":
            stage.run(0.2)
    stage.run(12)

    assert (node.done(), len(calls)) == (2, 2)


def test_a_shard_that_is_not_handed_over_after_all_begins_its_steps_again(virtual, runs):
    runs.begin(lambda self, go: self.step(kinds.charge, 1))
    runtime = virtual.kernel("runs").cells["runs"].durable
    assert runtime.may_hand_over(0)
    runs.tell(Go(), "2")
    virtual.run(2)
    assert len(calls) == 1
    assert (runs.result("2"), len(calls)) == ("receipt-1", 2)


def test_an_attempt_hears_of_its_cancellation_and_of_its_timeout():
    async def run(self, go):
        await self.step(work, 5, timeout_s=go.number, retries=1)

    kinds.script[:] = [run]
    with Simulated(1) as stage:
        stage.add("runs", kinds.Scripted, shards=1)
        for key, seconds in (("1", 60), ("2", 2)):
            stage.start(f"runs:{key}", Go(number=seconds))
        stage.run(1)
        stage.cancel("runs:1")
        assert [attempt.is_cancelled for *_, attempt in calls] == [True, False]
        stage.run(2.5)
        assert [(attempt.number, attempt.is_cancelled) for *_, attempt in calls] == [(1, True), (1, True), (2, False)]


def test_a_second_attempt_that_ends_while_its_run_is_parked_is_not_made_again():
    def second_time_lucky(attempt: Attempt) -> float:
        if attempt.number == 1:
            raise ConnectionError
        return work(5, attempt)

    async def run(self, go, divisor=0):
        working = self.step(second_time_lucky, retries=1)
        await self.sleep(3)
        return 1 / divisor * await working

    kinds.script[:] = [run]
    with Simulated(1) as stage:
        stage.allow_failures((ZeroDivisionError, ConnectionError), "runs")
        stage.add("runs", kinds.Scripted, shards=1)
        stage.start("runs:1", Go())
        stage.run(10)
        kinds.script[:] = [functools.partial(run, divisor=1)]
        stage.retry("runs:1")

        assert (stage.result("runs:1", 30), len(calls)) == (5, 1)


def test_an_attempt_that_gives_up_has_not_failed(virtual, runs):
    def polite(attempt: Attempt) -> int:
        calls.append(("polite", 0, attempt))
        if len(calls) == 1:
            virtual.kernel("runs").cells["runs"].durable.may_hand_over(0)
        attempt.check()
        return attempt.number

    runs.begin(lambda self, go: self.step(polite))
    assert (runs.result(within=15), len(calls), virtual.logged("step_failed")) == (1, 2, [])
    assert virtual.ask("runs#0", ListAside()) == ()


def test_a_thread_and_a_coroutine_wake_for_a_stop():
    attempt, woken = Attempt(), []
    thread = threading.Thread(target=lambda: woken.append(attempt.wait(600)))

    async def both():
        waiting = asyncio.create_task(attempt.interrupted())
        thread.start()
        await asyncio.sleep(0)
        assert (waiting.done(), attempt.wait(0)) == (False, False)
        attempt._interrupt(is_stopping=True)
        await waiting

    asyncio.run(both())
    thread.join()
    assert woken == [True]
    with pytest.raises(Cancelled, match="cancelled"):
        Attempt(is_cancelled=True).check()


def first(attempt: Attempt, cents, note=""):
    return attempt, cents, note


def by_name(cents, note="", *, run: Attempt | None = None):
    return run, cents, note


def after_a_default(cents, note="", attempt: Attempt = None):
    return attempt, cents, note


@pytest.mark.parametrize("function", [first, by_name, after_a_default, functools.partial(first, note="")])
def test_the_parameter_for_the_attempt_is_found_by_its_type_at_any_position(function):
    attempt = Attempt()
    values, named = with_attempt(traits_of(function), (5,), {}, attempt)
    assert function(*values, **named) == (attempt, 5, "")


def test_a_class_of_the_user_with_that_name_is_an_ordinary_argument():
    names = {"Attempt": type("Attempt", (), {})}
    exec("def grade(attempt: 'Attempt'): ...", names)
    assert traits_of(names["grade"]).attempt_position is None
