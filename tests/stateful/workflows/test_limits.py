"""A limit parks the run, whatever its code catches, and the run can be brought to its end."""

from __future__ import annotations

import pytest

from tests.stateful.workflows import kinds
from tests.stateful.workflows.kinds import Approve, Go, Note, Release, calls, charge, fee
from tests.stateful.workflows.test_turns import ENTITY
from zactor import Actor, ActorFailed, Cancelled, GetResult, Message, Ref, RunCancelled, on
from zactor.stateful.durable import outbox
from zactor.stateful.workflows import arrivals, driver, execution, turns
from zactor.stateful.workflows.history import RunTurn, stored
from zactor.stateful.workflows.instances import new_execution
from zactor.stateful.workflows.messages import EraseRun

pytestmark = pytest.mark.costly

KIB = 1 << 10


@pytest.fixture(autouse=True)
def _small_limits(request, monkeypatch):
    """Make the limits about a thousand times smaller, except in tests of the real sizes."""
    if "real_size" in request.node.name:
        return
    monkeypatch.setattr(execution, "ENTRIES_MAX", 40)
    for module in (execution, driver, arrivals, turns):
        for name in ("SIZE_MAX", "RESULTS_SIZE_MAX", "RESERVE_SIZE", "SIGNALS_SIZE_MAX", "ARRIVALS_SIZE_MAX"):
            if hasattr(module, name):
                monkeypatch.setattr(module, name, getattr(module, name) >> (8 if name == "RESERVE_SIZE" else 10))


def page(size):
    calls.append(("page", size, ""))
    return b"x" * size


def is_parked(runs, text):
    status = runs.status()
    assert (status.status, text in status.error) == ("parked", True), status
    assert status.place.startswith("test_limits.py:")
    assert text in runs.parked()[0].because
    return True


@pytest.mark.parametrize("caught", [Exception, BaseException])
@pytest.mark.parametrize("size", [1, KIB], ids=["by count", "by bytes"])
def test_no_except_swallows_a_full_history(runs, caught, size):
    async def run(self, go):
        while True:
            try:
                await self.gather(self.step(page, size), self.step(page, size))
            except GeneratorExit:  # the run is unloaded
                raise
            except caught:
                continue

    runs.stage.allow_failures("HistoryFull", "runs")
    runs.begin(run, then_s=1)
    assert is_parked(runs, "which is the most: begin a new one with self.continue_as_new")


def test_a_loop_that_never_awaits_and_the_retries_of_a_step_reach_the_limit_too(virtual, runs):
    async def run(self, go):
        while go.number:
            self.tell(self.stock["tea"], Release())
        try:
            return await self.step(charge, 1, retries=99, pause_s=0)
        except OSError:
            return "it has given up"

    virtual.allow_failures(OSError, "runs")
    virtual.allow_failures("HistoryFull", "runs")
    runs.begin(run, number=1, failures=[OSError()] * 40)
    runs.begin(run, "2", then_s=1)
    assert is_parked(runs, "has 40 entries")
    assert (runs.left(), runs.status("2").status) == (10, "parked")
    runs.stage.ask("runs:1", EraseRun())
    assert [each.target for each in runs.parked()] == ["runs:2"]
    runs.retry()
    assert runs.result("2") == "receipt-1"


@pytest.mark.parametrize("size", [1, KIB], ids=["by count", "by bytes"])
def test_the_advice_brings_a_full_run_to_its_end_and_new_runs_never_fill(virtual, runs, size):
    async def run(self, go, asks=False):
        for number in range(go.number, 60):
            if asks and self.should_continue_as_new:
                self.continue_as_new(Go(number=number))
            await self.step(page, size)

    virtual.allow_failures("HistoryFull", "runs")
    runs.begin(run, then_s=1)
    assert is_parked(runs, "if self.should_continue_as_new")
    runs.retry(lambda self, go: run(self, go, True))
    runs.tell(Go(), "2")
    assert (runs.result(), runs.result("2"), len(calls)) == (None, None, 120)


def test_a_replay_gives_the_answers_that_should_continue_as_new_gave(runs):
    seen = []

    async def run(self, go):
        answers = []
        for _ in range(25):
            await self.sleep(0)
            answers.append(self.should_continue_as_new)
        seen.append(answers)
        await self.receive(Approve)

    runs.begin(run)
    runs.tell(Approve(), after_crash=True)
    assert seen == [[False] * 19 + [True] * 6] * 2


class Fetch(Message[bytes]):
    size: int


class Pages(Actor, durable=True):
    @on
    def fetch(self, message: Fetch) -> bytes:
        return b"x" * message.size

    @on
    def note(self, message: Note) -> None:
        calls.append(("note", len(message.text), ""))


@pytest.mark.parametrize("size", [700, pytest.param(700 * KIB, id="real_size", marks=pytest.mark.extra)])
@pytest.mark.parametrize("how", ["steps", "asks"])
def test_results_that_do_not_fit_park_the_run_and_a_cancellation_ends_it(virtual, runs, how, size):
    async def run(self, go):
        try:
            if how == "steps":
                await self.gather(*(self.step(page, size) for _ in range(39)))
            else:
                await self.gather(*(self.ask(self.other, Fetch(size=size)) for _ in range(39)))
        except Cancelled:
            await self.step(fee, 100)
            await self.step(fee, 200)
            raise

    virtual.allow_failures("HistoryFull", "runs")
    virtual.add("other", Pages)
    runs.begin(run, then_s=2)
    assert is_parked(runs, "the results of runs:1 exceed 16 MiB")
    assert virtual.logged("handler_failed") == []
    assert bool(virtual.logged("step_result_not_kept")) == (len(runs.parked()) == 1) == (how == "steps")
    virtual.cancel("runs:1")
    runs.expect_error(RunCancelled)
    assert [cents for name, cents, _ in calls if name == "fee"] == [100, 200]
    assert "ResumeRun" not in [each.message for each in runs.parked()]


def test_results_that_nobody_reads_fill_no_history(runs):
    async def run(self, go):
        for _ in range(39):
            self.step(page, 700)
        return "done"

    assert (runs.finish(run), len(calls)) == ("done", 39)


def test_results_beyond_the_room_of_a_parked_run_are_made_again(virtual, runs):
    async def run(self, go, divisor=0):
        steps = [self.step(page, 700) for _ in range(16)]
        await steps[0]
        return 1 // divisor * len(await self.gather(*steps))

    virtual.allow_failures(ZeroDivisionError, "runs")
    runs.begin(run)
    not_kept = len(virtual.logged("step_result_not_kept"))
    runs.retry(lambda self, go: run(self, go, 1))
    assert (runs.result(), len(calls) - not_kept, not_kept > 0) == (16, 16, True)


@pytest.mark.parametrize(("name", "most"), [("MESSAGES_MAX", 8), ("SIZE_MAX", 8 * KIB)])
def test_a_turn_that_sends_too_much_parks_the_run_and_turns_together_do_not(virtual, runs, monkeypatch, name, most):
    async def run(self, go, part=20):
        await self.step(charge, 1)
        for number in range(1, 21):
            self.tell(self.other, Note(text="x" * KIB))
            if number % part == 0:
                await self.sleep(0)

    virtual.allow_failures("TurnFull", "runs")
    monkeypatch.setattr(outbox, name, most)
    virtual.add("other", Pages)
    runs.begin(run)
    assert is_parked(runs, "between two awaits: await self.sleep(0)")
    runs.retry(lambda self, go: run(self, go, 6))
    runs.result()
    virtual.run(1)
    assert len(calls) == 21


def test_more_workflows_wait_for_a_result_than_one_handler_answers(virtual, runs, monkeypatch):
    async def run(self, go):
        if self.key == "child":
            return (await self.receive(Note)).text
        return await self.gather(*(self.ask(Ref("runs:child"), GetResult()) for _ in range(10)))

    runs.begin(run, "child")
    runs.begin(run)
    monkeypatch.setattr(outbox, "MESSAGES_MAX", 4)
    runs.tell(Note(text="a"), "child")
    assert (runs.result(), runs.result("child")) == (["a"] * 10, "a")


@pytest.mark.parametrize("size", [800, pytest.param(800 * KIB, id="real_size", marks=pytest.mark.extra)])
def test_signals_that_do_not_fit_are_refused_and_leave_the_run_its_room(virtual, runs, size):
    async def run(self, go):
        await self.receive(Approve)
        return [len(await self.step(page, size)) for _ in range(10)]

    def flood():
        for _ in range(25):
            virtual.ask("runs:1", Note(text="x" * size))

    runs.begin(run)
    with pytest.raises(ActorFailed, match="MiB of signals wait for runs:1 already"):
        flood()
    virtual.ask("runs:1", Approve(by="x" * size))
    assert runs.result() == [size] * 10


def test_a_history_in_which_older_code_has_caught_the_limit_replays_as_it_did(monkeypatch):
    async def run(self, go):
        signal = self.receive(Note)
        try:
            for _ in range(50):
                self.sleep(1)
        except Exception as error:
            kinds.script.append(type(error).__name__)
        await signal

    kinds.script[:] = [run]
    monkeypatch.setattr(execution, "ENTRIES_MAX", 100)
    turn = RunTurn(0, 0, 0, turns.stored_value(Go(), ""))
    new_execution(ENTITY, "runs:1", "nonce").turn(turn)
    del turn.commands[40:]
    monkeypatch.setattr(execution, "ENTRIES_MAX", 40)
    new_execution(ENTITY, "runs:1", "nonce").replay([stored(turn)])
    assert kinds.script[1:] == ["HistoryFull"]
