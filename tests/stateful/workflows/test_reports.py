"""What users of Temporal, DBOS, Restate and Dapr have reported, done here. Each test names its report."""

from __future__ import annotations

import functools
import uuid
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import httpx
import pytest
import sqlalchemy
from fastapi import HTTPException
from pydantic import BaseModel, ValidationError

from tests.stateful.workflows.kinds import Approve, Go, Note, Reject, calls, charge, failures
from zactor import ActorFailed, Cancelled, CancelRun, Message, Refused, RunCancelled, UserError, Workflow
from zactor.stateful.workflows import driver


class Signup(BaseModel):
    at: datetime
    tries: int = 0


@dataclass
class Plan:
    name: str


class Join(Message[Signup]):
    signup: Signup


class OverLimit(Refused):
    def __init__(self, card: str, *, cents: int) -> None:
        super().__init__(f"{card} does not have {cents}")
        self.cents = cents


def after_a_crash(runs, function):
    """Return what a coroutine gives in a replay. It has to be what it gave at first."""
    seen = []

    async def run(self, go):
        seen.append(await function(self))
        await self.receive(Approve)

    runs.begin(run, then_s=10)
    runs.tell(Approve(), after_crash=True)
    assert runs.status().status == "done", runs.status().error
    assert len(seen) > 1
    assert all(each == seen[0] for each in seen)
    return seen[0]


def test_temporal_python_126_207_and_578_models_and_dataclasses_keep_their_classes_without_annotations(virtual, shards):
    class Joining(Workflow):
        async def run(self, join: Join) -> Signup:
            plan, signup = await self.step(lambda given: (Plan("gold"), given), join.signup)
            await self.receive(Approve)
            assert plan == Plan("gold")
            return signup

    virtual.add("runs", Joining, shards=1)
    signup = Signup(at=datetime(2026, 3, 2, 1, 15, tzinfo=UTC))
    virtual.start("runs:1", Join(signup=signup))
    virtual.run(1)
    shards.tell(Approve(), after_crash=True)
    assert shards.result() == signup


def test_pydantic_ai_6893_and_6896_a_step_takes_any_argument_and_a_timedelta_as_its_time(runs):
    async def get(self):
        minute = timedelta(minutes=1)
        return await self.step(lambda limit: limit.read, httpx.Timeout(3), timeout_s=minute, pause_s=minute)

    assert after_a_crash(runs, get) == 3


def test_dbos_371_an_exception_with_arguments_of_its_own_comes_back(runs):
    async def fail(self):
        failures.append(HTTPException(status_code=500, detail="DIE"))
        try:
            await self.step(charge, 1)
        except HTTPException as error:
            return error.status_code, error.detail

    runs.stage.allow_failures(HTTPException, "runs")
    assert after_a_crash(runs, fail) == (500, "DIE")


def test_dbos_371_a_refusal_with_arguments_of_its_own_ends_a_run(runs):
    async def run(self, go):
        raise OverLimit("visa", cents=5)

    runs.begin(run)
    runs.expect_error(OverLimit, match=r"^visa does not have 5$")


def test_httpx_1990_the_error_of_a_status_has_its_response(runs):
    def pay():
        transport = httpx.MockTransport(lambda _: httpx.Response(402, json={"é": 1}, headers={"Retry-After": "3"}))
        httpx.Client(transport=transport).get("http://pay.example/").raise_for_status()

    async def fail(self):
        try:
            await self.step(pay)
        except httpx.HTTPStatusError as error:
            response = error.response
            return response.status_code, response.json(), response.headers["retry-after"], response.is_client_error

    runs.stage.allow_failures("HTTPStatusError", "runs")
    assert after_a_crash(runs, fail) == (402, {"é": 1}, "3", True)


def test_dbos_371_errors_of_sqlalchemy_and_pydantic_can_be_caught(runs):
    def book():
        with sqlalchemy.create_engine("sqlite://", poolclass=sqlalchemy.NullPool).begin() as connection:
            connection.exec_driver_sql("create table invoices (number primary key)")
            connection.exec_driver_sql("insert into invoices values (1), (1)")

    async def fail(self):
        found = []
        try:
            await self.step(book)
        except sqlalchemy.exc.IntegrityError as error:
            found.append(str(error.orig))
        try:
            await self.step(Signup.model_validate, {"at": "never"})
        except ValidationError as error:
            found.append([each["loc"] for each in error.errors()])
        return found

    runs.stage.allow_failures(ValidationError, "runs")
    runs.stage.allow_failures("IntegrityError", "runs")
    assert after_a_crash(runs, fail) == ["UNIQUE constraint failed: invoices.number", [("at",)]]


def test_restate_python_222_and_dbos_433_a_lambda_may_return_a_coroutine(virtual, runs):
    async def double(number):
        return 2 * number

    async def get(self):
        return await self.step(lambda: double(2))

    virtual.stand_ins[double] = lambda number: 2 * number
    assert after_a_crash(runs, get) == 4


def test_dbos_705_run_and_steps_may_have_decorators(virtual, shards):
    def logged(function):
        @functools.wraps(function)
        async def wrapper(self, *values):
            try:
                return await function(self, *values)
            except Refused:
                await self.step(charge, 0)
                raise

        return wrapper

    def timed(function):
        return functools.wraps(function)(lambda *values, **named: function(*values, **named))

    class Wrapped(Workflow):
        @logged
        async def run(self, go: Go):
            await self.receive(Approve)
            raise Refused(await self.step(timed(charge), 5))

    virtual.add("runs", Wrapped, shards=1)
    virtual.start("runs:1", Go())
    shards.tell(Approve())
    shards.expect_error(Refused, match="receipt-5")
    assert [(cents, len(key)) for _, cents, key in calls] == [(5, 32), (0, 32)]


def test_dbos_588_a_step_that_receives_is_told_where_to_do_that(runs):
    runs.stage.allow_failures(RuntimeError, "runs")
    runs.begin(lambda self, go: self.step(lambda: self.receive(Approve)))
    assert "only in its `run`" in runs.status().error


def test_dbos_759_an_empty_key_starts_nothing(virtual, runs):
    with pytest.raises(UserError, match="empty"):
        virtual.start("runs:", Go())
    assert list(virtual.keys("runs")) == []


def test_temporal_python_1109_new_code_that_draws_before_an_id_does_not_change_it_without_a_word(runs):
    def code(draws_more):
        async def run(self, go):
            pause_s = self.rng.randint(1, 5) if draws_more else 1
            number = uuid.UUID(int=self.rng.getrandbits(128), version=4)
            await self.step(charge, number, pause_s=pause_s)
            await self.receive(Approve)
            await self.step(charge, number)

        return run

    runs.stage.allow_failures("the new code", "runs")
    runs.begin(code(draws_more=False))
    runs.script(code(draws_more=True))
    runs.tell(Approve(), after_crash=True)
    assert len({number for _, number, _ in calls}) == 1
    assert "self.rng" in runs.status().error


def test_temporal_typescript_1935_and_cadence_java_451_ids_differ_by_run_and_not_by_questions(runs):
    seen = set()

    async def run(self, go):
        await self.receive(Note)
        seen.add((self.key, self.rng.getrandbits(64)))
        await self.receive(Approve)

    for key in "ab":
        runs.begin(run, key)
        runs.status(key)
        runs.tell(Note(text=""), key)
        runs.tell(Approve(), key, after_crash=True)
    assert len(seen) == len({number for _, number in seen}) == 2


def test_temporal_ui_3156_and_python_1224_a_cancelled_loop_cleans_up_and_its_sleep_is_over(virtual, runs):
    async def run(self, go):
        try:
            while True:
                try:
                    await self.sleep(30)
                    await self.step(charge, 1)
                except Exception:
                    self.log.error("swallowed")
        except Cancelled:
            await self.step(charge, 0)
            await self.sleep(60)
            raise

    runs.begin(run)
    runs.tell(CancelRun())
    virtual.run(40)
    assert runs.status().status == "running"
    runs.expect_error(RunCancelled, within=30)
    assert [cents for _, cents, _ in calls] == [0]


def test_temporal_python_700_a_cancelled_run_can_wait_for_its_step(virtual, runs):
    async def run(self, go):
        payment = self.step(charge, 1, retries=1, pause_s=5)
        try:
            return await payment
        except Cancelled:
            return f"refund {await payment}"

    virtual.allow_failures(OSError, "runs")
    runs.begin(run, failures=[OSError()])
    runs.tell(CancelRun())
    assert runs.result(within=10) == "refund receipt-1"


def test_dapr_6799_and_dotnet_1717_no_signal_is_lost_between_histories(virtual, runs):
    async def run(self, go):
        await self.step(charge, (await self.receive(Note)).text)
        self.continue_as_new(Go())

    runs.begin(run)
    for number in range(30):
        virtual.tell("runs:1", Note(text=str(number)))
    virtual.run(5)
    assert [text for _, text, _ in calls] == [str(number) for number in range(30)]


def test_dapr_dotnet_1683_and_docs_3892_a_late_signal_goes_to_the_next_receive(virtual, runs):
    async def run(self, go):
        seen = []
        while len(seen) < 3:
            index, _ = await self.first(self.receive(Approve), self.receive(Reject), self.sleep(5))
            seen.append(index)
        return seen

    runs.begin(run, then_s=6)
    runs.tell(Reject())
    runs.tell(Approve(), after_crash=True)
    assert runs.result() == [2, 1, 0]


def test_dapr_dotnet_1665_the_time_of_a_run_follows_its_sleeps(runs):
    async def sleep(self):
        times = [self.wall_ns()]
        for seconds in (1, 2, 0, -1, 3):
            await self.sleep(seconds)
            times.append(self.wall_ns())
        return [round((each - times[0]) / 1e9) for each in times]

    assert after_a_crash(runs, sleep) == [0, 1, 3, 3, 3, 6]


def test_restate_typescript_122_a_callback_may_come_before_its_step_has_ended(virtual, runs):
    async def run(self, go):
        await self.step(charge, 1, retries=1, pause_s=5)
        return (await self.receive(Note, timeout_s=0)).text

    virtual.allow_failures(OSError, "runs")
    runs.begin(run, failures=[OSError()])
    runs.tell(Note(text="early"))
    assert runs.result(within=10) == "early"


def test_dapr_6799_signals_that_pile_up_cost_no_replays_and_keep_out_none_that_is_awaited(virtual, runs, monkeypatch):
    monkeypatch.setattr(driver, "SIGNALS_MAX", 60)
    replays = []

    async def run(self, go):
        replays.append(1)
        await self.receive(Approve)
        return [int((await self.receive(Note)).text) for _ in range(60)]

    runs.begin(run)
    for number in range(60):
        virtual.ask("runs:1", Note(text=str(number)))
    assert len(replays) <= driver.SHORT_TURNS + 3
    with pytest.raises(ActorFailed, match="60 signals wait"):
        virtual.ask("runs:1", Note(text="60"))
    virtual.ask("runs:1", Approve())
    assert runs.result() == list(range(60))
