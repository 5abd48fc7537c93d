"""Runs: their starts, results, signals, times, cancellation, parking and ends."""

from __future__ import annotations

import decimal
import logging

import pytest
import structlog

from tests.stateful.workflows import kinds
from tests.stateful.workflows.kinds import (
    Approve,
    Declined,
    Go,
    Note,
    Place,
    Reject,
    Release,
    Reserve,
    calls,
    charge,
    fee,
)
from zactor import (
    Actor,
    ActorFailed,
    AskCycle,
    AskTimeout,
    Cancelled,
    CancelRun,
    Failure,
    GetResult,
    GetStatus,
    IdempotencyKeyReused,
    Message,
    OutcomeUnknown,
    Ref,
    Refused,
    RunCancelled,
    RunEnded,
    RunParked,
    Unhandled,
    on,
    start_of,
)
from zactor.stateful.durable.messages import GiveBack
from zactor.stateful.entities.messages import CountShard, EraseEntity, NoSuchEntity
from zactor.stateful.workflows import execution

pytestmark = pytest.mark.costly

DAY = 86_400


@pytest.fixture
def shop(virtual, runs):
    virtual.add("checkouts", kinds.Checkout, stock="stock", shards=1, active=2)
    return runs


@pytest.mark.invariants_of("Execution", "StepRunner")
def test_a_checkout_goes_on_after_a_crash_at_each_await(virtual, shop):
    assert virtual.ask("checkouts:17", start_of(Place())).status == "running"
    shop.crash("checkouts")
    virtual.run(1)
    status = virtual.ask("checkouts:17", GetStatus())
    assert (status.waits_for, status.place.partition(":")[0]) == ("receive Approve", "kinds.py")
    shop.crash("checkouts")
    virtual.tell("checkouts:17", Approve())

    assert virtual.ask("checkouts:17", GetResult()) == "receipt-500"
    shop.crash("checkouts")
    assert virtual.ask("checkouts:17", GetResult()) == "receipt-500"
    assert (len(calls), shop.left()) == (1, 9)


def test_a_second_start_gives_the_same_run_and_an_ask_of_the_first_message_waits(virtual, shop):
    answers = [virtual.start_ask("checkouts:17", Place(cents=1), 500) for _ in range(2)]
    virtual.run(100)
    shop.crash("checkouts")
    virtual.tell("checkouts:17", Approve())

    assert [each.result() for each in answers] == ["receipt-1"] * 2
    assert virtual.ask("checkouts:17", start_of(Place(cents=1))).status == "done"
    assert (len(calls), shop.left()) == (1, 9)


@pytest.mark.parametrize("stage_of_run", ["waiting", "ended", "continued", "parked at once"])
def test_a_start_with_another_message_is_refused_or_parked(virtual, runs, stage_of_run):
    async def script(self, go):
        if stage_of_run == "parked at once":
            raise KeyError
        if stage_of_run == "continued" and go.number == 1:
            await self.sleep(0.1)
            self.continue_as_new(Go(number=2))
        if stage_of_run != "ended":
            await self.sleep(100)

    virtual.allow_failures(KeyError)
    virtual.allow_failures("began with another message")
    runs.begin(script, number=1)
    runs.crash()

    assert not virtual.start("runs:1", Go(number=1)).is_new
    for other in (Go(number=2), start_of(Go(number=2))):
        with pytest.raises(IdempotencyKeyReused, match="runs:1 began with another message"):
            virtual.ask("runs:1", other)
    runs.tell(Go(number=2))
    (parked,) = [each for each in runs.parked() if each.message == "Go"]
    with pytest.raises(Failure, match="began with another message"):
        virtual.ask(parked.id, GiveBack(number=int(parked.id.partition("#")[2])))


def test_a_caller_that_leaves_cancels_nothing_and_callers_that_wait_hold_up_nobody(virtual, shop):
    waiting = [virtual.start_ask("checkouts:17", Place(), 2) for _ in range(600)]
    assert virtual.ask("checkouts:17", GetStatus(), 1).status == "running"
    with pytest.raises(AskTimeout, match="checkouts:17 has not ended in time, and keeps running"):
        waiting[-1].result()
    virtual.tell("checkouts:17", Approve())
    assert virtual.ask("checkouts:17", GetResult()) == "receipt-500"


def test_a_day_passes_then_the_result_is_kept_for_a_week_and_erased(virtual, shop):
    virtual.tell("checkouts:17", Place())
    virtual.run(DAY - 1)
    assert shop.left() == 9
    virtual.run(7 * DAY)
    with pytest.raises(Refused, match="not paid"):
        virtual.ask("checkouts:17", GetResult())
    with pytest.raises(RunEnded):
        virtual.ask("checkouts:17", Approve())
    virtual.run(2)

    for message in (GetStatus(), GetResult(), CancelRun()):
        with pytest.raises(NoSuchEntity):
            virtual.ask("checkouts:17", message)
    assert shop.left() == 10
    assert not [row for row in shop.placement.rows["checkouts", 0] if row[:1] in b"et"]


def test_a_signal_before_the_start_waits_and_one_without_a_start_is_erased(virtual, shop):
    for key in "12":
        virtual.ask(f"checkouts:{key}", Approve())
    assert virtual.ask("checkouts:1", Place()) == "receipt-500"
    virtual.run(7 * DAY + 1)
    assert virtual.ask("checkouts#0", CountShard()).stored == 0
    assert [each["key"] for each in virtual.logged("signals_not_received")] == ["2"]


def test_a_run_that_waits_for_long_is_not_in_memory(virtual, shop):
    virtual.tell("checkouts:1", Place())
    virtual.run(1)
    assert virtual.ask("checkouts#0", CountShard()).active == 0


def test_a_step_is_repeated_with_one_key_and_pauses_that_outlive_crashes(virtual, shop):
    virtual.allow_failures(ConnectionError, "checkouts")
    kinds.failures[:] = [ConnectionError("down")] * 3
    virtual.tell("checkouts:1", Approve())
    virtual.tell("checkouts:1", Place())
    counts = []
    for _ in range(8):
        virtual.run(0.95)
        counts.append(len(calls))
        shop.crash("checkouts")

    assert counts == [1, 2, 2, 3, 3, 3, 3, 4]
    assert virtual.ask("checkouts:1", GetResult()) == "receipt-500"
    assert len({key for *_, key in calls}) == 1


def test_a_refusal_of_a_step_is_final_and_keeps_its_class(virtual, shop):
    kinds.failures[:] = [Declined("no funds")]
    virtual.tell("checkouts:1", Approve())
    with pytest.raises(Refused, match="not paid"):
        virtual.ask("checkouts:1", Place())
    assert (len(calls), shop.left()) == (1, 10)


def test_a_cancellation_is_raised_at_the_await_once_and_compensation_may_wait(virtual, shop):
    virtual.tell("checkouts:1", Place())
    virtual.run(1)
    for _ in range(2):
        virtual.ask("checkouts:1", CancelRun())
        shop.crash("checkouts")
    with pytest.raises(RunCancelled):
        virtual.ask("checkouts:1", GetResult())
    assert (virtual.ask("checkouts:1", GetStatus()).status, shop.left()) == ("cancelled", 10)


def test_a_cancelled_step_begins_no_attempt_unless_it_is_awaited_again(virtual, runs):
    async def run(self, go):
        charging = self.step(charge, 1, retries=9)
        try:
            await charging
        except Cancelled:
            await self.receive(Approve)
            return await charging

    virtual.allow_failures(OSError, "runs")
    runs.begin(run, failures=[OSError()])
    virtual.ask("runs:1", CancelRun())
    runs.crash()
    virtual.run(100)
    assert len(calls) == 1
    runs.tell(Approve())
    assert runs.result() == "receipt-1"


def test_keys_differ_between_steps_runs_and_runs_of_one_key(virtual, runs):
    async def run(self, go):
        await self.gather(self.step(charge, 1), self.step(charge, 1))
        if not go.number:
            self.continue_as_new(Go(number=1))

    runs.begin(run)
    runs.begin(run, "2", then_s=8 * DAY)
    runs.begin(run)
    assert len({key for *_, key in calls}) == len(calls) == 12


def test_first_takes_no_signal_for_a_loser_and_waits_for_the_compensation_of_one(runs):
    async def slow(self):
        try:
            await self.sleep(DAY)
        finally:
            await self.step(fee, 100)

    async def run(self, go):
        won = await self.first(self.receive(Approve), slow(self), self.receive(Reject))
        return won, len(calls), await self.receive(Approve)

    runs.begin(run)
    runs.tell(Reject())
    runs.tell(Approve(by="ada"))
    assert runs.result() == ((2, Reject()), 1, Approve(by="ada"))


def test_gather_raises_the_first_error_or_returns_all(runs):
    async def run(self, go):
        found = await self.gather(self.step(charge, 1), self.step(charge, 2), return_exceptions=True)
        try:
            await self.gather(self.sleep(DAY), self.receive(Note, timeout_s=1))
        except TimeoutError as error:
            return [repr(each) for each in found], str(error), await self.gather()

    runs.stage.allow_failures(KeyError, "runs")
    runs.begin(run, failures=[KeyError("a")])
    assert runs.result() == (["KeyError('a')", "'receipt-2'"], "no Note has come in 1 s", [])


def test_time_and_random_numbers_are_the_same_in_a_replay(virtual, runs):
    seen = []

    async def run(self, go):
        seen.append((self.wall_ns(), self.rng.random()))
        await self.sleep(DAY)
        return self.wall_ns() - seen[0][0]

    runs.begin(run, then_s=DAY / 2)
    runs.crash()
    assert round(runs.result(within=DAY) / 1e9) == DAY
    assert len(seen) > 1
    assert len(set(seen)) == 1


def test_a_replay_and_unloading_have_no_effects_and_log_nothing(virtual, runs):
    async def run(self, go):
        self.log.bind(a=1).info("began")
        logging.getLogger("shop").warning("by_logging")
        structlog.get_logger().info("by_structlog")
        try:
            for _ in range(3):
                await self.receive(Note)
        finally:
            self.log.info("left")
            logging.getLogger("shop").warning("left")
            self.tell(self.stock["tea"], Release())
            await self.step(fee, 100)

    runs.begin(run)
    for _ in range(2):
        runs.tell(Note(text=""), after_crash=True)
    assert (calls, runs.left(), virtual.logged("left")) == ([], 10, [])
    runs.tell(Note(text=""))
    assert (len(calls), runs.left(), len(virtual.logged("left"))) == (1, 11, 2)
    assert [len(virtual.logged(event)) for event in ("began", "by_logging", "by_structlog")] == [1, 1, 1]


def test_an_exception_parks_a_run_without_effects_and_corrected_code_goes_on(runs):
    async def run(self, go, divisor=0):
        await self.receive(Approve)
        self.tell(self.stock["tea"], Release())
        return 1 / divisor, (await self.receive(Note)).text

    runs.begin(run)
    runs.tell(Approve())
    runs.tell(Note(text="meanwhile"))
    runs.expect_error(RunParked, match="ZeroDivisionError")
    with pytest.raises(ActorFailed, match="ZeroDivisionError"):
        runs.retry()
    (parked,) = runs.parked()
    assert (parked.target, parked.because.partition(":")[0], runs.left()) == ("runs:1", "test_runs.py", 10)

    runs.retry(lambda self, go: run(self, go, 2))
    assert (runs.result(), runs.left(), runs.parked()) == ((0.5, "meanwhile"), 11, ())


def test_a_run_that_differs_is_parked_with_both_lines_and_has_no_effect(runs):
    async def old(self, go):
        await self.step(charge, 100)
        return (await self.receive(Approve)).by

    async def new(self, go):
        self.tell(self.stock["tea"], Release())
        await self.step(fee, 100)

    runs.stage.allow_failures("the new code", "runs")
    runs.begin(old)
    runs.script(new)
    runs.tell(Approve(by="ada"))

    lines = [f"test_runs.py:{each.__code__.co_firstlineno + 1}" for each in (new, old)]
    text = "the run did `charge` here; the new code does `tell Release` ({}); the old line was {}"
    assert runs.status().error == text.format(*lines)
    assert (len(calls), runs.left()) == (1, 10)
    assert runs.parked()[0].because == runs.status().error
    runs.retry(old)
    assert runs.result() == "ada"


def test_patched_lets_old_and_new_runs_take_their_branches_and_can_be_removed(runs):
    async def run(self, go, has_fee):
        total = await self.step(fee, 100) if has_fee(self) else 0
        await self.step(charge, 100)
        await self.receive(Approve)
        return total, has_fee(self)

    runs.begin(lambda self, go: run(self, go, lambda self: False), "old")
    for key in ("new", "newer"):
        runs.begin(lambda self, go: run(self, go, lambda self: self.patched("fee")), key)
    for key in ("old", "new"):
        runs.tell(Approve(), key)
    runs.script(lambda self, go: run(self, go, lambda self: True))
    runs.tell(Approve(), "newer")
    assert [runs.result(key) for key in ("old", "new", "newer")] == [(0, False), (1, True), (1, True)]


def test_a_full_history_names_continue_as_new_and_corrected_code_goes_on(runs, monkeypatch):
    async def run(self, go, most=1000):
        for number in range(go.number, 70):
            if self.history_length >= most:
                self.continue_as_new(Go(number=number))
            await self.sleep(0)
        return (await self.receive(Note)).text

    runs.stage.allow_failures("HistoryFull", "runs")
    monkeypatch.setattr(execution, "ENTRIES_MAX", 20)
    runs.tell(Note(text="kept"))
    runs.begin(run)
    assert "has 20 entries, which is the most: begin a new one with self.continue_as_new" in runs.status().error
    runs.retry(lambda self, go: run(self, go, 20))
    assert runs.result() == "kept"


def test_a_run_that_never_waits_for_long_lets_others_work(runs):
    async def run(self, go):
        for _ in range(600):
            await self.sleep(0)
        return self.history_length

    assert runs.finish(run) == 600


class Crash(Message[int]):
    pass


class Ledger(Actor, durable=True):
    def on_start(self):
        self.count = 0

    @on
    def reserve(self, message: Reserve) -> int:
        self.count += 1
        return self.count

    @on
    def crash(self, message: Crash) -> int:
        self.count += 100
        return 1 // len(calls)


def test_asks_of_a_durable_actor_take_effect_once_and_its_failures_come_back(virtual, runs):
    async def run(self, go):
        found = await self.gather(
            *(self.ask(self.other, each) for each in (Reserve(), Crash(), Release(), Reserve())), return_exceptions=True
        )
        return [type(each).__name__ if isinstance(each, Exception) else each for each in found]

    virtual.allow_failures(ZeroDivisionError, "other")
    virtual.allow_failures("Release", "other")
    virtual.add("other", Ledger)
    runs.script(run)
    virtual.ask("runs:1", Go())
    runs.crash()
    assert runs.result() == [1, ActorFailed.__name__, Unhandled.__name__, 2]


def test_an_ask_whose_handler_has_failed_is_made_again_by_a_retry(virtual, runs):
    virtual.allow_failures(ActorFailed, "runs")
    virtual.allow_failures(ZeroDivisionError, "other")
    virtual.add("other", Ledger)
    runs.begin(lambda self, go: self.ask(self.other, Crash()))
    assert runs.status().status == "parked"
    calls.append(("mended", 0, ""))
    runs.retry()
    assert (runs.result(), virtual.actor("other").count) == (1, 100)


class UnsteadyStock(Actor, durable=True):
    """Fails at the first two asks, refuses the third, and answers all others."""

    @on
    def reserve(self, message: Reserve) -> int:
        calls.append(("asked", 0, ""))
        if len(calls) == 3:
            raise Refused("sold out")
        return 1 // (len(calls) // 3)


def test_a_retry_repeats_the_asks_that_have_failed_and_not_the_one_that_was_refused(virtual, runs):
    virtual.allow_failures(ActorFailed, "runs")
    virtual.allow_failures(ZeroDivisionError, "other")
    virtual.add("other", UnsteadyStock)
    runs.begin(lambda self, go: self.gather(*(self.ask(self.other, Reserve()) for _ in range(3))))
    assert (runs.status().status, len(calls)) == ("parked", 3)

    runs.retry()
    virtual.run(1)

    assert (runs.status().status, len(calls)) == ("refused", 5)


def test_a_retry_does_not_repeat_an_ask_that_may_have_had_its_effect(virtual, runs):
    other = virtual.probe("other")
    runs.begin(lambda self, go: self.ask(self.other, Reserve()))
    other.expect(Reserve)
    runs.crash()
    virtual.run(15)
    assert "OutcomeUnknown" in runs.status().error

    with pytest.raises(ActorFailed, match="OutcomeUnknown"):
        runs.retry()
    virtual.run(1)

    other.expect_nothing()
    assert runs.status().status == "parked"


def test_an_ask_of_a_plain_actor_follows_a_tell_and_is_unknown_after_a_crash(virtual, runs):
    async def run(self, go):
        self.tell(self.other, Release())
        left = await self.ask(self.other, Reserve())
        try:
            await self.ask(self.other, Reserve())
        except OutcomeUnknown:
            return left

    other = virtual.probe("other")
    runs.begin(run)
    other.expect(Release)
    other.expect(Reserve)
    virtual.run(5)
    other.reply(7)
    other.expect(Reserve)
    runs.crash()
    assert runs.result(within=15) == 7
    other.expect_nothing(within=20)


def test_the_timeout_of_an_ask_leaves_its_late_answer_to_nobody(virtual, runs):
    async def run(self, go):
        try:
            await self.ask(self.other, Reserve(), timeout_s=1)
        except AskTimeout:
            return await self.ask(self.other, Reserve())

    virtual.add("other", Ledger)
    runs.script(run)
    virtual.begin()
    virtual._backend.heap.pause("other")
    runs.tell(Go())
    virtual.run(1.5)
    virtual._backend.heap.resume("other")
    assert runs.result() == 2


def test_a_run_starts_others_and_waits_for_their_results(virtual, runs):
    async def run(self, go):
        if go.number:
            await self.sleep(DAY)
            return go.number * 10
        children = [Ref(f"runs:child-{number}") for number in (1, 2, 3)]
        for number, child in enumerate(children, 1):
            self.tell(child, Go(number=number))
        await self.ask(children[2], CancelRun())
        found = await self.gather(*(self.ask(child, GetResult()) for child in children), return_exceptions=True)
        return found[:2], type(found[2]).__name__

    runs.begin(run)
    runs.crash()
    virtual.run(DAY)
    assert runs.result() == ([10, 20], "RunCancelled")


@pytest.mark.parametrize("size", [1, 2, 5])
def test_a_ring_of_runs_fails_exactly_one_ask(runs, size):
    async def run(self, go):
        await self.sleep(5)
        try:
            return await self.ask(Ref(f"runs:{(int(self.key) + 1) % size}"), GetResult()) + 1
        except AskCycle:
            return 0

    for key in range(size):
        runs.begin(run, str(key))
    assert sorted(runs.result(str(key), 10) for key in range(size)) == list(range(size))


def test_a_late_result_stores_nothing_for_a_run_that_was_erased(virtual, runs):
    other = virtual.probe("other")
    for key in "12":
        runs.begin(lambda self, go: self.ask(self.other, Reserve()) if self.key == "2" else self.receive(Note), key)
    other.expect(Reserve)
    counts = virtual.kernel("runs").cells["runs"].durable.about
    assert counts()["entities"]["waiting"] == 2
    virtual.ask("runs:2", EraseEntity())
    other.reply(1)
    virtual.run(0.1)
    runs.crash()
    virtual.run(0.5)
    assert (virtual.keys("runs"), counts()["entities"]["waiting"]) == (["1"], 1)
    virtual.cancel("runs:1")
    assert counts()["entities"]["waiting"] == 0


def test_the_function_of_a_step_logs_through_self_and_signals_that_are_left_are_named(virtual, runs):
    runs.script(lambda self, go: self.step(lambda: self.log.info("in_a_step")))
    runs.tell(Note(text=""))
    runs.tell(Go())
    assert len(virtual.logged("in_a_step")) == 1
    assert virtual.logged("signals_not_received")[0]["signals"] == ["Note"]


def test_the_signal_that_ends_a_run_is_not_among_those_that_are_left(virtual, runs):
    runs.begin(lambda self, go: self.receive(Note))
    runs.tell(Note(text="last"))
    assert virtual.status("runs:1").status == "done"
    assert virtual.logged("signals_not_received") == []


def test_a_step_that_loses_a_race_keeps_its_retries_for_a_later_await(virtual, runs):
    async def run(self, go):
        charging = self.step(charge, 1, retries=1)
        await self.first(charging, self.sleep(0))
        await self.sleep(10)
        return len(calls), await charging

    virtual.allow_failures(OSError, "runs")
    assert runs.finish(run, failures=[OSError()], within=20) == (1, "receipt-1")


def test_results_wait_for_a_parked_run_in_their_order(virtual, runs):
    async def run(self, go, divisor=0):
        steps = [self.step(charge, cents) for cents in range(300)]
        await steps[0]
        return 1 // divisor * len(await self.gather(*steps))

    virtual.allow_failures(ZeroDivisionError, "runs")
    runs.begin(run)
    runs.crash()
    runs.retry(lambda self, go: run(self, go, 1))
    assert runs.result() == len(calls) == 300


def test_a_with_block_that_sets_a_context_variable_stays_within_its_run(runs):
    async def run(self, go):
        with decimal.localcontext(prec=go.number):
            await self.step(charge, 1, retries=1)
            inside = str(decimal.Decimal(1) / 3)
        return inside, decimal.getcontext().prec

    runs.stage.allow_failures(OSError, "runs")
    kinds.failures[:] = [OSError()] * 2
    for digits in (2, 4):
        runs.begin(run, str(digits), digits)
    assert decimal.getcontext().prec == 28
    assert [runs.result(key) for key in "24"] == [("0.33", 28), ("0.3333", 28)]


def test_a_compensation_that_is_not_awaited_is_made_before_a_refusal_ends_the_run(runs):
    async def run(self, go):
        self.step(charge, -5, retries=1)
        raise Declined("no")

    runs.stage.allow_failures(OSError, "runs")
    runs.begin(run, failures=[OSError()])
    runs.crash()
    runs.expect_error(Declined)
    assert len(calls) == 2
