"""A stop and a handover wait for running steps, for their commits and for the other copies, each within its bound."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from zactor.stateful.durable.draining import (
    COMMIT_NS,
    DRAINING,
    IDLE,
    LEASE_NS,
    NAMED_NS,
    RUNNING,
    TOGETHER_NS,
    NodeSteps,
)

START_NS = 10**9
TIMEOUT_NS = 10 * 10**9


class Runner:
    def __init__(self, *, is_busy: bool = False) -> None:
        self.is_busy, self.done = is_busy, []

    def drain(self) -> None:
        self.done.append("drain")

    def resume(self) -> None:
        self.done.append("resume")

    def leave(self) -> list[str]:
        self.done.append("leave")
        return ["charge"] if self.is_busy else []


class Process:
    """The kernel around the steps of one node. `asks` has the asks to other processes that are not answered."""

    def __init__(self, *runners: Runner, others: tuple[str, ...] = ()) -> None:
        self.time_ns, self.alarms, self.asks = START_NS, [], []
        self.world = self.waits = self
        self.stopping = SimpleNamespace(timeout_ns=lambda _name: TIMEOUT_NS)
        self.steps = NodeSteps(SimpleNamespace(kernel=self, name="runs/0", state="ready"))
        self.steps.others = lambda: list(others)
        for runner in runners:
            self.steps.add(runner)

    def now_ns(self) -> int:
        return self.time_ns

    def run_for(self, _cause, function, *values):
        return function(*values)

    def ask(self, *_values) -> SimpleNamespace:
        self.asks.append(SimpleNamespace())
        return self.asks[-1]

    def at(self, due_ns: int, function) -> None:
        self.alarms.append((due_ns, function))

    def sleep(self, _cell, span_ns: int) -> SimpleNamespace:
        pause = SimpleNamespace()
        self.at(self.time_ns + span_ns, lambda: pause.notify(pause))
        return pause

    def go_to(self, since_start_ns: int) -> int:
        self.time_ns = START_NS + since_start_ns
        for alarm in [each for each in self.alarms if each[0] <= self.time_ns]:
            self.alarms.remove(alarm)
            alarm[1]()
        return self.time_ns

    def works(self, since_start_ns: int = 0) -> bool:
        self.steps.advance(self.go_to(since_start_ns))
        return self.steps.works(self.time_ns)

    def answer(self, state: int | None) -> None:
        self.asks.pop(0).notify(SimpleNamespace(value=state, error=TimeoutError() if state is None else None))


def test_a_stop_waits_for_each_shard_until_its_timeout_and_then_for_the_record_of_the_steps_left():
    first, idle, last = Runner(is_busy=True), Runner(), Runner(is_busy=True)
    process = Process(first, idle, last)
    process.steps.begin_stop(START_NS)

    assert process.works(TIMEOUT_NS - 1)
    assert (first.done, idle.done) == (["drain"], ["drain", "leave"])
    assert process.works(TIMEOUT_NS + 5)
    assert first.done == last.done == ["drain", "leave"]
    assert [process.works(TIMEOUT_NS + COMMIT_NS + late_ns) for late_ns in (4, 5)] == [True, False]
    for late_ns in (5, 6):
        process.go_to(TIMEOUT_NS + NAMED_NS + late_ns)
        assert ("the steps charge, charge were cut off" in process.steps.unfinished()) == (late_ns == 5)


def test_a_shard_that_comes_during_a_stop_begins_no_step_and_does_not_prolong_the_stop():
    process, late = Process(), Runner(is_busy=True)
    process.steps.begin_stop(START_NS)
    process.go_to(TIMEOUT_NS - 1)

    process.steps.add(late)
    assert late.done == ["drain"]
    process.works(TIMEOUT_NS)
    assert late.done == ["drain", "leave"]


@pytest.mark.parametrize(
    ("state", "since_ns", "stays"),
    [
        (DRAINING, TOGETHER_NS, True),
        (RUNNING, TOGETHER_NS - 1, True),
        (RUNNING, TOGETHER_NS, False),
        (IDLE, 0, False),
        (None, 0, False),
    ],
)
def test_a_process_stays_while_another_one_may_need_it_for_the_results_of_a_stop(state, since_ns, stays):
    process = Process(others=("runs/1", "runs/2"))
    process.steps.begin_stop(START_NS)
    assert process.works(since_ns)
    process.answer(IDLE)
    assert process.works(since_ns)

    process.answer(state)

    assert process.works(TIMEOUT_NS + COMMIT_NS - 1) is stays
    assert len(process.asks) == stays
    assert not process.works(TIMEOUT_NS + COMMIT_NS)


def test_steps_that_came_while_a_process_stayed_for_others_are_left_in_order_too():
    runner = Runner()
    process = Process(runner, others=("runs/1",))
    process.steps.begin_stop(START_NS)
    process.works()

    process.answer(IDLE)

    assert (process.steps.works(START_NS), process.works()) == (True, False)
    assert runner.done == ["drain", "leave", "leave"]


def test_a_process_says_that_it_drains_until_its_steps_are_left_and_committed():
    runner = Runner()
    process = Process(Runner(), runner)
    states = [process.steps.state()]
    runner.is_busy = True
    states.append(process.steps.state())
    process.steps.begin_stop(START_NS)
    runner.is_busy = False
    states.append(process.steps.state())
    process.works()
    for runner.is_busy in (True, False):
        states.append(process.steps.state())

    assert states == [IDLE, RUNNING, DRAINING, DRAINING, IDLE]


@pytest.mark.parametrize("then", ["nothing", "a stop", "the handover"])
def test_a_shard_resumes_when_nobody_asks_for_its_handover_any_more(then):
    runner, other = Runner(is_busy=True), Runner(is_busy=True)
    process = Process(runner, other)
    for since_ns in (0, LEASE_NS - 1):
        process.steps.drain_for_handover(runner, process.go_to(since_ns))
        assert not any(process.steps.has_drained(each, process.time_ns) for each in (runner, other))
    process.go_to(2 * LEASE_NS - 2)
    assert (runner.done, other.done) == (["drain"], [])

    if then == "a stop":
        process.steps.begin_stop(process.time_ns)
    elif then == "the handover":
        process.steps.remove(runner)
    process.go_to(2 * LEASE_NS - 1)

    assert ("resume" in runner.done) is (then == "nothing")
