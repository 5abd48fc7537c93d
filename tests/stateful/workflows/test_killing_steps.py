"""A step that kills its process is parked, and the steps that were lost with it are not."""

from __future__ import annotations

import pytest

from tests.stateful.workflows.kinds import Approve, Go, calls, charge, failures
from tests.stateful.workflows.test_steps import Pay, Seen, Till, Tills
from zactor import NoSuchEntity, Ref, RunParked
from zactor.stateful.durable.lost_steps import ALONE, HELD, IN_COMPANY, QUIET_NS, SuspectSteps
from zactor.stateful.durable.messages import GiveBack, ListAside
from zactor.stateful.workflows.messages import EraseRun, GetResult

POISON = 13


def run_with_kills(stage, crash, seconds):
    """Let time pass, and end the process whenever a step with the poison has begun. Return how often."""
    deaths, end_ns = 0, stage.now_ns + seconds * 10**9

    def poisoned():
        return sum(cents == POISON for _, cents, _ in calls)

    while stage.now_ns < end_ns:
        before = poisoned()
        stage.run((end_ns - stage.now_ns) / 1e9, until=lambda before=before: poisoned() > before)
        if poisoned() > before:
            deaths += 1
            crash()
    return deaths


@pytest.mark.parametrize("failed_before", [0, 1])
def test_a_run_is_parked_with_the_line_of_its_step_and_goes_on_after_a_retry(runs, failed_before):
    runs.stage.allow_failures(OSError, "runs")
    runs.script(lambda self, go: self.step(charge, go.number, retries=1))
    failures[:] = [OSError("down")] * failed_before
    runs.stage.tell("runs:1", Go(number=POISON))
    if failed_before:
        runs.stage.run(0.5)

    assert run_with_kills(runs.stage, runs.crash, 90) == 4
    runs.expect_error(RunParked, match="the step charge seems to kill its process")
    assert runs.status().place.startswith("test_killing_steps.py:")
    runs.retry()
    assert runs.result() == f"receipt-{POISON}"
    assert len({key for _, _, key in calls}) == 1


def test_runs_whose_steps_were_lost_with_it_end(runs):
    runs.stage.allow_failures("seems to kill its process", "runs")
    runs.script(lambda self, go: self.step(charge, go.number))
    for number in range(10, 18):
        runs.stage.tell(f"runs:{number}", Go(number=number))

    run_with_kills(runs.stage, runs.crash, 150)
    statuses = {number: runs.status(number).status for number in range(10, 18)}
    assert statuses == dict.fromkeys(range(10, 18), "done") | {POISON: "parked"}


def test_losses_count_only_while_the_run_stands_still(runs):
    async def script(self, go):
        async def tick():
            for _ in range(8):
                await self.sleep(0.9)

        return (await self.gather(self.step(charge, POISON), tick()))[0]

    runs.script(script)
    runs.stage.tell("runs:1", Go(number=0))

    assert run_with_kills(runs.stage, runs.crash, 6) > 4
    assert runs.result(within=30) == f"receipt-{POISON}"


@pytest.mark.parametrize("is_keyed", [False, pytest.param(True, marks=pytest.mark.extra)])
def test_the_step_of_a_durable_actor_is_parked_and_the_process_stays(simulated, is_keyed):
    simulated.add("till", Tills, shards=1) if is_keyed else simulated.add("till", Till)
    till, shard = ("till:1", "till#0") if is_keyed else ("till", "till")
    simulated.begin()
    simulated.tell(till, Pay(cents=POISON))

    assert run_with_kills(simulated, lambda: simulated.kill("till"), 60) == 4
    (parked,) = simulated.ask(shard, ListAside())
    assert "the step charge seems to kill its process" in parked.because
    simulated.ask(shard, GiveBack(number=int(parked.id[len("till:") :])))
    simulated.run(2)
    assert simulated.ask(till, Seen()) == [f"Charged(order=17, result='receipt-{POISON}', error='')"]


def test_only_a_suspect_that_runs_alone_can_be_parked():
    suspects = SuspectSteps()

    def admit(key, quiet_ns=QUIET_NS):
        return suspects.after_loss(key, HELD, quiet_ns, lambda: True)

    assert [admit("a", QUIET_NS - 1), admit("a"), admit("b")] == [HELD, ALONE, HELD]
    suspects.note_end("a")
    assert [admit("b"), admit("c"), admit("d")] == [IN_COMPANY, IN_COMPANY, HELD]


def test_a_workflow_that_waits_for_an_erased_run_gets_an_error(runs):
    async def script(self, go):
        if self.key == "child":
            return await self.receive(Approve)
        try:
            return await self.ask(Ref("runs:child"), GetResult())
        except NoSuchEntity as error:
            return str(error)

    runs.begin(script, "child")
    runs.begin(script, "parent")

    assert runs.stage.ask("runs:child", EraseRun()) is True
    assert runs.result("parent") == "runs:child was erased before its end"
    assert (runs.stage.ask("runs:child", EraseRun()), runs.stage.keys("runs")) == (False, ["parent"])


def test_after_a_loss_in_company_suspects_run_alone_again():
    suspects, running = SuspectSteps(), set("abcd")

    def admit(key):
        return suspects.after_loss(key, IN_COMPANY, QUIET_NS, lambda: key in running)

    assert admit("a") == ALONE
    suspects.note_end("innocent")
    assert admit("b") == HELD
    suspects.note_end("a")
    assert [admit("b"), admit("c")] == [IN_COMPANY, IN_COMPANY]

    running.remove("b")
    assert admit("b") == HELD
    running.remove("c")
    assert [admit("d"), admit("c")] == [ALONE, HELD]
