"""A caller that waits for a run does not get the result of the key's next run."""

from __future__ import annotations

import pytest

from tests.stateful.workflows.kinds import Approve
from zactor import AskTimeout, GetResult, Message, NoSuchEntity, Workflow, start_of
from zactor.stateful.workflows.messages import EraseRun

REPLACED = "a new run of runs:1 has replaced the run that this call waited for"


class Echo(Message[int]):
    number: int
    continues: bool = False


class Echoing(Workflow):
    async def run(self, echo: Echo) -> int:
        await self.receive(Approve)
        if echo.continues:
            self.continue_as_new(Echo(number=echo.number))
        return echo.number


def replace_run(stage, ending):
    for message in (ending, start_of(Echo(number=2), again=True), Approve()):
        stage.tell("runs:1", message)


@pytest.fixture
def stage(virtual, shards):
    virtual.add("runs", Echoing, shards=1, retention="20s")
    return virtual


@pytest.mark.parametrize("world", ["virtual", "simulated"])
def test_two_runs_that_start_at_the_same_time_are_told_apart(request, world):
    stage = request.getfixturevalue(world)
    stage.add("runs", Echoing, shards=1)
    stage.start("runs:0", Echo(number=0), 20)
    waiter = stage.start_ask("runs:1", Echo(number=1), 10)
    replace_run(stage, Approve())

    with pytest.raises(NoSuchEntity, match=REPLACED):
        waiter.result()
    assert stage.result("runs:1") == 2


@pytest.mark.parametrize("ending", [Approve(), EraseRun()], ids=["ended", "erased"])
def test_a_waiter_does_not_get_the_next_result(stage, ending):
    stage.start("runs:1", Echo(number=1))
    stage.run(1)
    waiter = stage.start_ask("runs:1", GetResult(), 10)
    replace_run(stage, ending)

    with pytest.raises(NoSuchEntity, match=REPLACED):
        waiter.result()


@pytest.mark.parametrize("how", ["again", "erasure", "retention"])
def test_an_ask_that_is_repeated_to_a_new_leader_stays_with_its_run(stage, shards, how):
    stage.tell("runs:1", Echo(number=1))
    stage.run(1)
    with pytest.raises(AskTimeout):
        stage.ask("runs:1", Echo(number=1), 1, idempotency_key="click")
    stage.ask("runs:1", EraseRun() if how == "erasure" else Approve())
    stage.run(25 if how == "retention" else 1)
    assert stage.start("runs:1", Echo(number=2), again=how == "again").is_new
    stage.ask("runs:1", Approve())
    shards.crash()

    with pytest.raises(NoSuchEntity, match=REPLACED):
        stage.ask("runs:1", Echo(number=1), idempotency_key="click")


def test_a_waiter_follows_its_run_through_a_new_history_and_a_failover(stage, shards):
    waiter = stage.start_ask("runs:1", Echo(number=1, continues=True), 10)
    stage.run(1)
    shards.tell(Approve())
    shards.tell(Approve(), after_crash=True)

    assert waiter.result() == 1
