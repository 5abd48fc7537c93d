"""`retention` acts as it stands now, also on the runs that have ended before it was changed."""

from __future__ import annotations

import pytest

from tests.stateful.checks.test_step_keys import copy_of, restore
from tests.stateful.limits.restarts import restart_within_process
from tests.stateful.workflows.kinds import Approve, Go
from zactor import Actor, Cron, Duration, Keyed, Message, Workflow, on, start_of
from zactor.stateful.checks.waiting_runs import runs_in_rows
from zactor.stateful.entities import head_walk, rows
from zactor.stateful.entities.head_walk import LoweredRetention
from zactor.stateful.entities.store import ENTITY
from zactor.stateful.workflows.retention import RetentionLoss

SECOND = 10**9
RETENTION_ROW = rows.OWN + rows.RETENTION.encode()

booked: list[str] = []


class Pay(Message[str]):
    sleeps: bool = False


def book(key: str) -> str:
    booked.append(key)
    return "booked"


class Payment(Workflow):
    delay: Duration = 500 * SECOND
    signals = (Approve,)

    async def run(self, pay: Pay) -> str:
        if pay.sleeps:
            await self.sleep(self.delay)
        return await self.step(book, self.key)


@pytest.fixture
def stage(virtual, shards):
    booked.clear()
    virtual.add("runs", Payment, shards=1, retention="100s")
    return virtual


def change(stage, seconds):
    restart_within_process(stage, "runs", retention=seconds * SECOND)


def begin(stage, sort, key="1"):
    stage.ask(f"runs:{key}", Pay() if sort == "ended" else Approve())


def stored_rows(shards):
    return shards.placement.rows["runs", 0]


@pytest.mark.parametrize("sort", ["ended", "signal"])
@pytest.mark.parametrize("changes", [(300,), (50,), (300, 50), (50, 300), (300, 200), (10**11, 200)])
@pytest.mark.parametrize("is_of_older_version", [False, True])
def test_a_run_is_kept_for_the_last_retention(stage, shards, sort, changes, is_of_older_version):
    begin(stage, sort)
    ended_ns = stage.now_ns
    if is_of_older_version:
        del stored_rows(shards)[RETENTION_ROW]
    for seconds in changes:
        stage.run(10)
        change(stage, seconds)

    stage.run(changes[-1] - (stage.now_ns - ended_ns) / SECOND - 1)
    assert stage.keys("runs") == ["1"]
    stage.run(2)
    assert stage.keys("runs") == []


@pytest.mark.parametrize("sort", ["ended", "signal"])
def test_a_restored_run_is_kept_for_the_present_retention(stage, sort):
    begin(stage, sort)
    copy = copy_of(stage, "runs:1")
    change(stage, 20)
    stage.run(5)

    restore(stage, "runs:1", copy)

    stage.run(13)
    assert stage.keys("runs") == ["1"]
    stage.run(3)
    assert stage.keys("runs") == []


def test_a_repeated_start_after_the_old_retention_books_nothing(stage):
    begin(stage, "ended")
    change(stage, 300)
    stage.run(200)

    assert stage.ask("runs:1", Pay()) == "booked"
    assert booked == ["1"]


def test_a_cut_erases_only_overdue_runs_and_a_new_term_finishes_it(stage, shards, monkeypatch):
    monkeypatch.setattr(head_walk, "PAUSE_NS", SECOND // 20)
    for index in range(30):
        begin(stage, "ended", f"old{index}")
    stage.tell("runs:sleeper", Pay(sleeps=True))
    stage.run(60)
    begin(stage, "ended", "young")

    change(stage, 30)
    stage.run(0.25)
    assert 2 < len(stage.keys("runs")) < 32
    shards.crash()
    stage.run(5)
    assert stage.keys("runs") == ["sleeper", "young"]

    monkeypatch.setattr(LoweredRetention, "wake_if_late", lambda *_: pytest.fail("the walk is repeated"))
    shards.crash()
    stage.run(30)
    assert stage.keys("runs") == ["sleeper"]


@pytest.mark.parametrize("delay_s", [100, 900])
def test_a_sleep_that_has_begun_keeps_its_time(stage, delay_s):
    stage.tell("runs:1", Pay(sleeps=True))
    stage.run(1)
    restart_within_process(stage, "runs", delay=delay_s * SECOND, retention=10 * SECOND)

    stage.run(495)
    assert booked == []
    stage.run(5)
    assert booked == ["1"]


@pytest.mark.extra
def test_the_shards_of_a_process_share_one_pace(virtual, shards):
    virtual.add("runs", Payment, shards=12)
    for index in range(120):
        begin(virtual, "ended", str(index))
    virtual.run(10)
    change(virtual, 1)

    virtual.run(0.03)
    assert 60 < len(virtual.keys("runs")) < 120
    virtual.run(1)
    assert virtual.keys("runs") == []


def loss_of(stage, shards, seconds, *, after_s=0):
    loss = RetentionLoss("runs", seconds * SECOND, stage.kernel("runs").world.wall_ns() + after_s * SECOND)
    for run in runs_in_rows(sorted(stored_rows(shards).items(), key=lambda row: row[0].startswith(ENTITY))):
        loss.add(run.header, run.retention_ns)
    return loss


def test_the_check_counts_the_runs_that_only_the_lower_retention_erases(stage, shards):
    for key in "123":
        begin(stage, "ended", key)
    begin(stage, "signal", "early")
    stage.tell("runs:sleeper", Pay(sleeps=True))
    stage.run(60)
    begin(stage, "ended", "young")

    lower = loss_of(stage, shards, 30)
    assert "runs, 30s, erases 3 ended runs and the signals for 1 unstarted run at once" in lower.loss()
    assert lower.warning().endswith("erases 1 run earlier than before")
    for harmless in (loss_of(stage, shards, 100), loss_of(stage, shards, 200), loss_of(stage, shards, 30, after_s=150)):
        assert (harmless.loss(), harmless.warning()) == ("", "")


def test_the_check_counts_runs_whose_timers_predate_a_raise(stage, shards):
    begin(stage, "ended")
    change(stage, 1000)
    stage.run(1)

    assert "erases 1 ended run" in loss_of(stage, shards, 200, after_s=500).loss()


class Scheduler(Actor, durable=True):
    runs: Keyed[Pay]
    how: str = ""

    def on_start(self) -> None:
        self.every(Cron("* * * * *"), Go())

    @on
    def night(self, message: Go) -> None:
        self.tell(self.runs["report"], start_of(Pay(), again=self.how == "again") if self.how else Pay())


def ignored_starts(stage):
    logs = stage._story.logs
    return [(each["key"], each["sender"], level) for _, level, _, event, each in logs if event == "start_ignored"]


@pytest.mark.parametrize("how", ["", "start_of", "again"])
def test_a_schedule_that_starts_an_ended_key_gets_a_warning(stage, how):
    stage.add("scheduler", Scheduler, runs="runs", how=how)
    stage.run(125)

    warnings = ignored_starts(stage)
    assert warnings == ([] if how == "again" else [("report", "scheduler", "warning")])
    assert len(booked) == (2 if how == "again" else 1)


def test_repeated_asks_of_an_ended_run_are_logged_once_a_minute_and_are_no_warning(stage):
    for _ in range(5):
        stage.ask("runs:1", Pay())

    assert [level for _, _, level in ignored_starts(stage)] == ["info"]


def test_a_hold_erases_no_run_and_its_release_does(stage):
    begin(stage, "ended")
    stage.run(50)
    stage.kernel("runs").is_on_hold = True
    change(stage, 10)
    stage.run(20)
    assert stage.keys("runs") == ["1"]

    stage.kernel("runs").is_on_hold = False
    change(stage, 10)
    stage.run(2)
    assert stage.keys("runs") == []
