"""What users of Temporal, DBOS and Restate have reported, done here. Each test names its report."""

from __future__ import annotations

import gc
import json
import threading
import urllib.error

import pytest

from tests.stateful.workflows.kinds import Approve, Declined, Go, Note, Release, calls, charge, fee
from zactor import Cancelled, RunCancelled
from zactor.stateful.durable.stored_errors import error_from, stored_error


def test_temporal_python_1578_and_673_and_dbos_688_concurrent_work_replays_in_its_order(virtual, runs):
    async def branch(self, name, seconds, order):
        await self.sleep(seconds)
        order.append(name)
        order.append(await self.step(charge, seconds))

    async def run(self, go):
        order = []
        await self.gather(branch(self, "a", 30, order), branch(self, "b", 10, order), branch(self, "c", 20, order))
        await self.receive(Approve)
        return order

    runs.begin(run, then_s=60)
    runs.tell(Approve(), after_crash=True)
    assert runs.result() == ["b", "receipt-10", "c", "receipt-20", "a", "receipt-30"]


def test_temporal_python_429_the_first_of_several_that_are_ready_together_is_always_the_same(runs):
    winners = []

    async def run(self, go):
        winners.append((await self.first(*(self.sleep(1) for _ in range(20))))[0])
        for _ in range(3):
            await self.receive(Note)

    runs.begin(run, then_s=1)
    for _ in range(3):
        runs.tell(Note(text=""), after_crash=True)
    assert winners == [0] * 4


@pytest.mark.extra
def test_temporal_python_494_a_finally_of_an_unloaded_run_reaches_no_other_run(runs):
    async def run(self, go):
        try:
            await self.receive(Approve)
        finally:
            self.tell(self.stock[self.key], Release())

    for key in "abcd":
        runs.begin(run, key)
    gc.collect()
    runs.tell(Approve(), "b")
    assert [runs.left(key) for key in "abcd"] == [10, 11, 10, 10]


def test_temporal_python_325_and_523_code_that_swallows_everything_is_unloaded_without_effects(virtual, runs):
    async def run(self, go):
        for _ in range(5):
            try:
                return await self.receive(Note)
            except BaseException:
                self.log.error("swallowed")
                self.step(charge, 1)
        return None

    runs.begin(run)
    runs.tell(Note(text="a"))
    assert (runs.result(), calls, virtual.logged("swallowed")) == (Note(text="a"), [], [])


def test_temporal_python_528_work_that_was_begun_is_done_before_the_run_ends(runs):
    async def run(self, go):
        self.step(charge, 1, retries=1)
        self.tell(self.stock["tea"], Release())
        return "done"

    runs.stage.allow_failures(OSError, "runs")
    assert (runs.finish(run, failures=[OSError()]), len(calls), runs.left()) == ("done", 2, 11)


def test_dbos_go_174_a_run_goes_on_under_new_code_that_takes_the_same_way(runs):
    async def old(self, go):
        await self.step(charge, 100)
        await self.receive(Approve)

    async def paid(self):
        return await self.step(charge, 100, retries=3)

    async def new(self, go):
        receipt = await paid(self)
        await self.receive(Approve, timeout_s=1)
        return receipt, await self.step(fee, 100)

    runs.begin(old)
    runs.script(new)
    runs.stage.run(5)
    runs.tell(Approve())
    assert runs.result() == ("receipt-100", 1)


def test_dbos_544_and_java_226_many_starts_with_one_key_make_one_run(virtual, runs):
    runs.script(lambda self, go: self.step(charge, go.number))
    for number in range(5):
        virtual.client(f"@{number}").tell("runs:1", Go(number=7))
    assert (runs.result(), len(calls)) == ("receipt-7", 1)


def test_dbos_444_an_exception_can_say_that_it_is_not_to_be_retried(runs):
    runs.begin(lambda self, go: self.step(charge, 1, retries=9), failures=[Declined("stolen")])
    runs.expect_error(Declined, match="stolen")
    assert len(calls) == 1


def test_dbos_805_and_restate_5196_a_step_that_a_crash_has_lost_begins_without_a_further_message(virtual, runs):
    async def run(self, go):
        return [await self.step(charge, cents) for cents in (1, 2, 3)]

    runs.script(run)
    virtual.tell("runs:1", Go())
    virtual.until(lambda: len(calls) == 3)
    runs.crash()
    virtual.run(2)
    assert [cents for _, cents, _ in calls] == [1, 2, 3, 3]


def test_restate_943_a_cancellation_reaches_sleeps_and_signals_in_all_branches(virtual, runs):
    async def branch(self, awaitable):
        try:
            await awaitable
        except Cancelled:
            await self.step(fee, 100)
            raise

    runs.begin(lambda self, go: self.gather(branch(self, self.sleep(1e6)), branch(self, self.receive(Note))))
    virtual.cancel("runs:1")
    runs.expect_error(RunCancelled)
    assert len(calls) == 2


class ApiError(Exception):
    def __init__(self, *, status, response):
        super().__init__(f"status {status}")
        self.status, self.response = status, response


class Unprintable(LookupError):
    def __init__(self):
        self.lock = threading.Lock()

    def __str__(self):
        return f"locked: {self.lock.locked()}"


@pytest.mark.parametrize(
    ("error", "attributes"),
    [
        (ApiError(status=503, response=threading.Lock()), {"status": 503}),
        (FileNotFoundError(2, "gone", "a.txt"), {"errno": 2, "filename": "a.txt"}),
        (json.JSONDecodeError("bad", "{", 1), {"pos": 1}),
        (UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad"), {"start": 0}),
        (urllib.error.URLError(ConnectionRefusedError(111, "refused")), {}),
        (urllib.error.HTTPError("http://shop", 402, "pay", {}, None), {"code": 402}),
        (ExceptionGroup("two", [KeyError(1), ValueError(2)]), {}),
        (Unprintable(), {}),
        (KeyError(object), {}),
        (Declined("no", "why"), {"detail": "why"}),
    ],
    ids=lambda each: type(each).__name__,
)
def test_dbos_java_228_and_84_an_exception_of_a_library_keeps_its_class_and_text(error, attributes):
    again = error_from(stored_error(error))
    assert isinstance(again, type(error))
    assert str(error) in str(again)
    assert {name: getattr(again, name) for name in attributes} == attributes
