"""The pauses between attempts, and what the status of a run says about a step that keeps failing."""

from __future__ import annotations

import math
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pytest

from zactor import Actor, Attempt, Message, RetryAfter, RunStatus, Secret, Workflow, on
from zactor.stateful.durable import retries
from zactor.stateful.durable.retries import WAIT_S_MAX, hold_ns_of
from zactor.stateful.workflows import failing, gateway
from zactor.stateful.workflows.messages import FAILING_TEXT, GetStatus

errors: list[Exception] = []
began: dict[str, list[float]] = {}
clock = []


class Go(Message[None]):
    name: str = "job"
    token: Secret | None = None


class Stop(Message[None]):
    pass


class Done(Message[None]):
    error: str = ""


def flaky(name: str, attempt: Attempt) -> None:
    began.setdefault(name, []).append(clock[0].now_ns / 1e9)
    if attempt.number <= len(errors):
        raise errors[attempt.number - 1]


def fail(text: object, failures: int, attempt: Attempt) -> None:
    if attempt.number <= failures:
        raise ConnectionError(text.reveal() if isinstance(text, Secret) else text)


class Retrying(Workflow):
    async def run(self, go: Go) -> float:
        await self.step(flaky, go.name, retries=9)
        return self.rng.random()


class RetryingActor(Actor, durable=True, keyed=True):
    @on
    def go(self, go: Go) -> None:
        self.step(flaky, go.name, retries=9, then=Done)

    @on
    def done(self, _message: Done) -> None: ...


class Racing(Workflow):
    async def run(self, go: Go) -> None:
        slow = self.step(fail, go.token or "slow", 99, retries=99, pause_s=100)
        await self.step(fail, "quick", 3, retries=3)
        await self.sleep(10)
        await self.first(slow, self.receive(Stop))
        await self.sleep(1000)


each_owner = pytest.mark.parametrize("kind", [Retrying, RetryingActor])


def begin(stage, kind, *failures):
    errors[:] = failures
    began.clear()
    clock[:] = [stage]
    stage.add("runs", kind, shards=1)


@each_owner
def test_steps_that_fail_together_come_back_apart(simulated, kind):
    begin(simulated, kind, OSError())
    for index in range(12):
        simulated.tell(f"runs:{index}", Go(name=str(index)))
    simulated.run(4)

    pauses_s = [second - first for first, second in began.values()]
    assert 1 <= min(pauses_s) < max(pauses_s) - 0.1 < 1.3


@each_owner
@pytest.mark.parametrize(
    ("when", "pause_s", "is_changed"),
    [("120", 120, False), (None, 1, False), ("soon", 1, True), (-5, 0, True), (10**30, WAIT_S_MAX, True)],
)
def test_a_retry_after_sets_the_pause_within_bounds_and_virtual_has_no_jitter(virtual, kind, when, pause_s, is_changed):
    begin(virtual, kind, RetryAfter(when))
    virtual.tell("runs:1", Go())
    virtual.run(pause_s + 2)

    first, second = began["job"]
    assert second - first == pytest.approx(pause_s, abs=0.01)
    assert bool(virtual.logged("retry_after_changed")) == is_changed


@pytest.mark.parametrize(
    ("when", "hold_s"),
    [
        ("Thu, 01 Jan 1970 00:02:00 GMT", 60),
        (datetime.fromtimestamp(90, UTC), 30),
        (datetime.fromtimestamp(90, UTC).replace(tzinfo=None), 30),
        (datetime.max.replace(tzinfo=UTC), WAIT_S_MAX),
        (timedelta(minutes=2), 120),
        (" 1.5 ", 1.5),
        (b"120", 120),
        (Decimal(120), 120),
        (math.inf, WAIT_S_MAX),
        ("nan", 1),
        ("", 1),
        (object(), 1),
    ],
)
def test_each_form_of_a_time_is_read(when, hold_s):
    assert hold_ns_of(RetryAfter(when, hold_key=True), 60 * 10**9) == hold_s * 10**9
    assert hold_ns_of(RetryAfter(when), 60 * 10**9) == 0


def test_status_and_sql_show_the_attempt_its_last_error_and_its_time(virtual):
    busy = RetryAfter(30)
    busy.__cause__ = OSError("429")
    begin(virtual, Retrying, OSError("down"), busy)
    started_ns = virtual.start("runs:1", Go()).started_ns
    virtual.run(5)

    status = virtual.status("runs:1")
    text = "RetryAfter: OSError: 429 (retry after: 30)"
    assert (status.status, status.error, status.attempt, status.last_error) == ("running", "", 3, text)
    assert (status.next_attempt_ns - started_ns) / 1e9 == pytest.approx(31, abs=0.1)
    ((attempt, last_error, due),) = virtual.query("select attempt, last_error, next_attempt from runs")
    assert (attempt, last_error, due.timestamp()) == (3, text, pytest.approx(status.next_attempt_ns / 1e9, abs=0.01))
    virtual.result("runs:1")
    assert list(virtual.query("select attempt, last_error, next_attempt from runs")) == [(None, None, None)]


def test_the_step_with_most_attempts_is_shown_without_secrets_while_the_run_wants_it(virtual):
    virtual.add("runs", Racing, shards=1)
    virtual.start("runs:1", Go(token=Secret("hunter2-hunter2")))
    seen = []
    for seconds in (5, 5, 10):
        virtual.run(seconds)
        status = virtual.status("runs:1")
        seen.append((status.attempt, status.last_error))
    virtual.ask("runs:1", Stop())

    assert [attempt for attempt, _ in seen] == [4, 2, 2]
    assert seen[0][1] == "ConnectionError: quick"
    assert seen[1][1].startswith("ConnectionError: ")
    assert "hunter2" not in seen[1][1]
    assert virtual.status("runs:1").attempt == 0


@pytest.mark.parametrize(("retries", "before"), [(1, 270), (0, 0), (0, 970)])
def test_a_secret_is_masked_before_its_error_is_cut(virtual, retries, before):
    def leak(token: Secret) -> None:
        raise ConnectionError("x" * before + token.reveal())

    class Leaking(Workflow):
        async def run(self, go: Go) -> None:
            await self.step(leak, go.token, retries=retries, pause_s=100)

    virtual.add("runs", Leaking, shards=1)
    virtual.start("runs:1", Go(token=Secret("hunter2" * 6)))
    virtual.run(1)

    status = virtual.status("runs:1")
    assert (status.last_error if retries else status.error).endswith("***")


def test_the_text_of_a_retry_after_has_its_whole_time_or_none_of_it():
    assert str(RetryAfter("x" * 61, "busy")) == "busy (retry after: a long str)"
    assert str(RetryAfter(10**5000, "busy")) == "busy (retry after: a long int)"


def test_the_replay_of_a_recording_of_0_3_has_the_old_pauses_and_the_old_state(simulated, monkeypatch):
    for module in (retries, failing):
        monkeypatch.setattr(module, "replays_rules_of_0_3", lambda _disk: True)
    begin(simulated, Retrying, RetryAfter(100))
    simulated.start("runs:1", Go())
    simulated.run(0.5)
    assert simulated.status("runs:1").attempt == 0

    simulated.run(1)
    assert len(began["job"]) == 2


def test_a_gateway_keeps_the_last_error_from_its_callers():
    answer = {"status": "running", "last_error": "OSError: 10.0.0.7"}
    gateway.REQUESTS.hide_errors(GetStatus.wire, answer)

    assert answer["last_error"] == FAILING_TEXT
    assert RunStatus("running").last_error == ""
