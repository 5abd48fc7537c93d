"""Jobs: they outlive their askers, each lost one is a dead letter, and the log has a bound of them."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.kernel.balance import assert_all_balanced
from tests.kernel.pools import Limited, Peek, Pool, Serial, Slow
from zactor.actor import Actor, on
from zactor.context import Later
from zactor.errors import ActorFailed, ActorStopped, AskTimeout, ConnectionLost, Overloaded, Refused, Unhandled
from zactor.kernel.formats.wire import ACCEPTANCE, JOB
from zactor.message import Message
from zactor.supervision import Supervision


def start_jobs(pool: Pool, *messages: Message[Any], flags: int = JOB) -> list[Any]:
    kernel = pool.kernel("caller")
    cell = kernel.cells[pool.caller.ref.name]
    return [kernel.ask(cell, pool.target, message, 1000 * 10**9, None, flags) for message in messages]


@pytest.mark.parametrize("place", ["far", "near"])
@pytest.mark.parametrize("kind", [Serial, Limited, Slow])
def test_running_and_waiting_jobs_go_on_when_their_asker_has_gone(kind: Any, place: str) -> None:
    pool = Pool(place)
    start_jobs(pool, *[kind(n=n) for n in range(1, 7)])
    pool.run()

    if place == "far":
        pool.virtual.kill("caller")
    else:
        pool.kernel("caller").life.stop(pool.caller.ref.name)

    pool.end()
    assert (pool.actor().begun, pool.actor().cancelled) == ([1, 2, 3, 4, 5, 6], [])


@pytest.mark.parametrize(("kind", "begun"), [(Serial, [1]), (Limited, [1, 2, 3]), (Slow, [1, 2, 3, 4])])
def test_jobs_that_their_asker_withdraws_end(kind: Any, begun: list[int]) -> None:
    pool = Pool()
    asks = start_jobs(pool, *[kind(n=n) for n in range(1, 7)])
    pool.run()

    pool.cancel(*reversed(asks))

    pool.end()
    assert pool.actor().begun == sorted(pool.actor().cancelled) == begun


class Job(Message[None]):
    pass


class End(Message[None]):
    how: str = "reply"


ERRORS = {
    "full": Overloaded("no room"),
    "peer lost": ConnectionLost("gone", "not sent"),
    "stopped": ActorStopped("stopped"),
    "expired": AskTimeout("late"),
    "unhandled": Unhandled("unknown"),
    "failed": ActorFailed("a bug"),
    "refused": Refused("no"),
}


class Holder(Actor):
    def on_start(self) -> None:
        self.laters: list[Later[None]] = []
        self.accepted: list[bool] = []

    @on
    def job(self, message: Job) -> Later[None]:
        later = self.later()
        self.accepted.append(later.accept())
        self.laters.append(later)
        return later

    @on
    def end(self, message: End) -> None:
        assert message.how != "restart"
        later = self.laters.pop(0)
        if message.how == "reply":
            later.reply(None)
        elif message.how != "drop":
            later.fail(ERRORS[message.how])

    @on
    def peek(self, message: Peek) -> int:
        return len(self.laters)


@pytest.mark.parametrize(
    ("how", "reason"),
    [("reply", ""), ("refused", ""), ("drop", "failed"), ("restart", "failed")]
    + [(each, each) for each in ERRORS if each != "refused"],
)
def test_a_job_without_an_answer_is_one_dead_letter_with_its_reason(how: str, reason: str) -> None:
    pool = Pool(kind=Holder)
    pool.caller.say("worker", Job())
    pool.caller.say("worker", End(how=how))
    pool.actor().later().fail(ERRORS["failed"])  # outside of a handler, this stands for no message
    pool.run(5)

    kernel = pool.kernel("worker")
    assert dict(kernel.dead) == ({reason: 1} if reason else {})
    assert dict(kernel.jobs.lost) == ({("worker", reason): 1} if reason else {})
    assert (kernel.jobs.held, len(pool.logged("refused"))) == (0, how == "refused")
    assert_all_balanced(pool.virtual)


@pytest.mark.parametrize(("flags", "is_accepted"), [(JOB | ACCEPTANCE, True), (JOB, False)])
@pytest.mark.parametrize("place", ["far", "unrecorded"])
def test_only_an_asker_that_waits_for_the_acceptance_is_answered_before_the_end(place, flags, is_accepted) -> None:
    pool = Pool(place, Holder)
    (ask,) = start_jobs(pool, Job(), flags=flags)
    pool.run()

    assert pool.actor().accepted == [is_accepted]
    assert ask.done == pool.kernel("worker").jobs.held == is_accepted

    pool.ask(End())
    assert pool.outcomes([ask]) == [None]


def test_the_bound_in_the_log_is_never_below_the_jobs_and_ends_at_zero() -> None:
    pool, rng, held = Pool(kind=Holder), random.Random(1), 0
    pool.kernel("worker").hooks.on_losses = lambda *_counts: None

    for wanted in (1, 8, 9, 40, 21, 20, 19, 5, 1, 0, 3, 17, 0):
        for _ in range(abs(wanted - held)):
            pool.caller.say("worker", Job() if wanted > held else End())
        held = wanted
        for seconds in (0.01, rng.uniform(4.1, 6)):
            pool.run(seconds)
            assert pool.logged("jobs_held")[-1]["at_most"] >= held
        assert pool.logged("jobs_held")[-1]["at_most"] <= (max(4 * held, 8) if held else 0)
    assert [each["at_most"] for each in pool.logged("jobs_held")] == [8, 18, 38, 78, 38, 10, 8, 0, 8, 18, 0]


def test_a_stopping_node_waits_for_its_jobs_and_accepts_no_more() -> None:
    pool = Pool(kind=Holder, policy=Supervision(directives=((Overloaded, "resume"),)))
    kernel = pool.kernel("worker")
    start_jobs(pool, Job(), flags=JOB | ACCEPTANCE)
    pool.start(Job())  # a `Later` that is no job is not waited for
    pool.run()

    kernel.stopping.stop_node("worker", "stopped")
    (late,) = start_jobs(pool, Job(), flags=JOB | ACCEPTANCE)
    pool.run(3)
    assert "accepts no more jobs" in str(late.error)
    assert "worker" in kernel.cells

    pool.caller.say("worker", End())
    pool.run()
    assert ("worker" in kernel.cells, kernel.dead.total()) == (False, 0)
