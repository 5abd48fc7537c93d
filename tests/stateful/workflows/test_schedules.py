"""A `Schedule` starts the runs of a workflow."""

from __future__ import annotations

import copy
from datetime import datetime
from typing import ClassVar

import msgspec
import pytest

from tests.stateful.checks.places import Deployment
from tests.stateful.limits.restarts import restart_within_process
from zactor import Actor, Attempt, Cron, Message, Schedule, Workflow
from zactor.sim.virtual import VirtualWorld
from zactor.stateful.durable.delivery import Delivery
from zactor.stateful.durable.messages import ListAside
from zactor.stateful.entities import rows
from zactor.stateful.workflows.messages import RunMessages
from zactor.stateful.workflows.schedules import NAME_SIZE_MAX
from zactor.testing import Simulated

HOUR_S = 3600
KEY_OF_0_9_0 = "ecf098ab5d7dd2e37293275ae27f0000"
"""The key that 0.9.0 gives the first step of the run that is missed at the start of virtual time."""
DAILY = Cron("@daily")
charges: list[tuple[str, str]] = []


class Due(Message[None]):
    due: datetime | None = None
    round: int = 0


class Other(Message[None]):
    pass


class WrongDue(Message[None]):
    due: str = ""


def charge(run: str, attempt: Attempt) -> None:
    attempt.emit(run)
    charges.append((run, attempt.key))


class Billing(Workflow):
    at: Cron | None = Cron("0 * * * *", "Europe/Berlin")
    hourly = Schedule(at, Due())

    async def run(self, message: Due) -> float:
        assert message.due is None or self.wall_ns() >= message.due.timestamp() * 1e9
        await self.step(charge, self.key)
        if not message.round:
            self.continue_as_new(Due(round=1))
        return self.rng.random()


@pytest.fixture(autouse=True)
def _no_charges():
    charges.clear()


def next_times(stage):
    return [each["next"] for each in stage.kernel("bills").cells["bills"].durable.about().get("schedules", ())]


def test_each_time_starts_one_run_under_the_key_that_was_shown(virtual):
    virtual.add("bills", Billing, shards=3)
    shown = []
    for _ in range(3):
        virtual.run(1)
        shown += next_times(virtual)
        virtual.run(HOUR_S)

    assert virtual.keys("bills") == [f"hourly-{time}" for time in shown]
    assert len(charges) == len({key for _, key in charges}) == 6
    assert {len(key) for _, key in charges} == {32}


def test_missed_times_count_as_the_last_one(virtual):
    virtual.add("bills", Billing, shards=1)
    virtual.run(1)
    (first,) = next_times(virtual)
    restart_within_process(virtual, "bills", down_s=3 * HOUR_S)
    virtual.run(1)
    restart_within_process(virtual, "bills")
    virtual.run(1)

    (key,) = virtual.keys("bills")
    assert (datetime.fromisoformat(key.removeprefix("hourly-")) - datetime.fromisoformat(first)).seconds == 2 * HOUR_S
    assert len(virtual.logged("run_scheduled")) == 1


@pytest.mark.parametrize(("line", "count"), [("0 * * * *", 1), ("0 0 29 2 *", 0)])
def test_a_missed_time_stays_due_if_the_new_line_has_it_too(virtual, line, count):
    virtual.add("bills", Billing, shards=1)
    virtual.run(1)
    (missed,) = map(datetime.fromisoformat, next_times(virtual))

    restart_within_process(virtual, "bills", down_s=HOUR_S, at=Cron(line, "UTC"))
    virtual.run(1)

    assert [datetime.fromisoformat(key.removeprefix("hourly-")) for key in virtual.keys("bills")] == [missed] * count


def test_a_schedule_follows_its_setting_and_makes_up_for_no_time_while_it_was_off(virtual):
    virtual.add("bills", Billing, shards=1)
    virtual.run(1)
    restart_within_process(virtual, "bills", at=Cron("7 * * * *"))
    virtual.run(1)
    assert next_times(virtual)[0].endswith(":07:00+00:00")

    restart_within_process(virtual, "bills", at=None)
    virtual.run(2 * HOUR_S)
    assert next_times(virtual) == []
    restart_within_process(virtual, "bills", at=Cron("7 * * * *"))
    virtual.run(1)
    assert virtual.keys("bills") == []


def test_two_topologies_have_other_keys_for_one_time():
    seen = []
    for seed in (1, 2):
        charges.clear()
        with Simulated(seed) as stage:
            stage.add("bills", Billing, shards=1, at=Cron("*/10 * * * * *"))
            stage.until(lambda: len(charges) == 2, 30)
        seen.append(charges[:2])
    first, second = seen

    assert [run for run, _ in first] == [run for run, _ in second]
    assert len({key for _, key in first + second}) == 4


@pytest.mark.parametrize("is_of_0_9_0", [False, True])
def test_a_restored_state_repeats_a_time_with_its_old_keys_and_a_run_by_hand_has_new_keys(monkeypatch, is_of_0_9_0):
    deployment = Deployment(monkeypatch)
    stored = deployment.placement.rows
    with deployment.started({"bills": Billing}) as stage:
        stage.run(1)
    if is_of_0_9_0:  # its entry has no salt, and its time has passed
        (row,) = [each for each in stored["bills", 0] if each.startswith(rows.OWN + rows.SCHEDULE.encode())]
        line, zone, due_ns, _salt = msgspec.msgpack.decode(stored["bills", 0][row])
        stored["bills", 0][row] = msgspec.msgpack.encode((line, zone, due_ns - HOUR_S * 10**9))
    backup = copy.deepcopy(stored)
    seen = []
    for pause_s in (0, 7):
        stored.update(copy.deepcopy(backup))
        charges.clear()
        with deployment.started({"bills": Billing}) as stage:
            stage.run(pause_s + (1 if is_of_0_9_0 else HOUR_S))
            stage.start(f"bills:{charges[0][0]}", Due(), again=True)
            stage.run(1)
        seen.append((charges[:2], charges[2:]))
    (scheduled, by_hand), (scheduled_again, by_hand_again) = seen

    assert scheduled == scheduled_again
    assert not set(by_hand) & {*by_hand_again, *scheduled}
    assert not is_of_0_9_0 or scheduled[0][1] == KEY_OF_0_9_0


@pytest.mark.extra
def test_each_time_starts_one_run_through_failovers(simulated):
    simulated.add("bills", Billing, shards=2, copies=3, at=Cron("*/10 * * * * *"))
    for _ in range(4):
        simulated.run(9.9 - simulated.now_ns / 1e9 % 10)
        leader = simulated.leader("bills:hourly")
        simulated.kill(leader)
        simulated.run(5)
    simulated.run(5)

    times = [datetime.fromisoformat(key.removeprefix("hourly-")).timestamp() for key in simulated.keys("bills")]
    assert times == [times[0] + 10 * index for index in range(len(times))]
    assert len(times) >= 4


def test_the_entry_of_a_schedule_follows_its_slot_to_new_shards():
    assert rows.deal(rows.OWN + f"{rows.SCHEDULE}17hourly".encode(), b"") == 17


@pytest.mark.parametrize(
    ("members", "text"),
    [
        ({"nightly": Schedule(Cron("@daily"), Other())}, "its message is a Other, and `run` takes Due or WrongDue"),
        ({"nightly": Schedule(Cron("@daily"), Due(round="one"))}, "round"),
        ({"nightly": Schedule(Cron("@daily"), WrongDue())}, "due has the wrong type"),
        ({"nightly": [Schedule(Cron("@daily"), Due())]}, "put each in an attribute of its own"),
        ({"nightly": Schedule(Cron("@daily"), Due()), "__annotations__": {"nightly": Schedule}}, "schedule a setting"),
        (
            {"a": DAILY, "b": DAILY, "nightly": Schedule(DAILY, Due()), "__annotations__": {"a": Cron, "b": Cron}},
            "the settings a and b share its Cron",
        ),
    ],
)
def test_a_schedule_that_cannot_start_a_run_is_refused_with_its_class(members, text):
    async def run(self, message: Due | WrongDue) -> None: ...

    with pytest.raises(TypeError, match=text):
        type("Report", (Workflow,), {"run": run, **members})


def test_a_schedule_needs_a_cron_a_message_and_a_workflow():
    with pytest.raises(TypeError, match="takes a Cron and a message"):
        Schedule(Cron("@daily"), Due)
    with pytest.raises((TypeError, RuntimeError), match="Schedule"):  # Python 3.11 wraps the error
        type("Plain", (Actor,), {"nightly": Schedule(Cron("@daily"), Due())})


def test_a_name_of_the_largest_size_and_a_class_variable_are_schedules():
    def define(name, **annotations):
        type("Report", (Billing,), {name: Schedule(Cron("@daily"), Due()), "__annotations__": annotations})

    define("n" * NAME_SIZE_MAX)
    define("nightly", nightly=ClassVar[Schedule])
    with pytest.raises(TypeError, match="choose a shorter one"):
        define("n" * (NAME_SIZE_MAX - 1) + "é")


@pytest.fixture
def clock_error_s(monkeypatch):
    """The seconds by which the wall clock is wrong, in a list."""
    true = VirtualWorld.wall_ns
    error_s = [0]
    monkeypatch.setattr(VirtualWorld, "wall_ns", lambda world: true(world) + error_s[0] * 10**9)
    return error_s


@pytest.mark.parametrize(
    ("line", "before_s", "after_s"), [("0 * * * *", 100 * HOUR_S, 0), ("0 0 1 1 *", 0, 366 * 24 * HOUR_S)]
)
def test_a_schedule_follows_a_clock_that_is_set_within_an_hour(virtual, clock_error_s, line, before_s, after_s):
    clock_error_s[0] = before_s
    virtual.add("bills", Billing, shards=1, at=Cron(line))
    virtual.run(1)
    clock_error_s[0] = after_s
    virtual.run(2 * HOUR_S)

    assert virtual.keys("bills")


def test_a_crash_neither_loses_the_next_time_nor_repeats_the_last(virtual, shards, clock_error_s):
    virtual.add("bills", Billing, shards=1)
    virtual.run(1)
    (first,) = next_times(virtual)
    clock_error_s[0] = HOUR_S
    for _ in range(2):
        shards.crash("bills")
        virtual.run(1)

    assert [each["key"] for each in virtual.logged("run_scheduled")] == virtual.keys("bills") == [f"hourly-{first}"]


@pytest.mark.parametrize("before", [Cron("0 0 29 2 *", "Asia/Kolkata"), Cron("0 * * * *", "UTC")])
def test_a_new_line_or_only_a_new_zone_begins_with_its_own_next_time(virtual, before):
    virtual.add("bills", Billing, shards=1, at=before)
    virtual.run(1)
    restart_within_process(virtual, "bills", at=Cron("0 * * * *", "Asia/Kolkata"))
    virtual.run(1)
    (shown,) = next_times(virtual)
    virtual.run(HOUR_S)

    assert shown.endswith(":00:00+05:30")
    assert virtual.keys("bills") == [f"hourly-{shown}"]


def test_a_time_waits_for_room_in_a_full_outbox(virtual, monkeypatch):
    virtual.add("bills", Billing, shards=1, at=Cron("*/10 * * * * *"))
    virtual.run(1)
    (first,) = next_times(virtual)
    with monkeypatch.context() as patch:
        patch.setattr(Delivery, "is_full", lambda *_: True)
        virtual.run(10)
        assert virtual.keys("bills") == []
    virtual.run(1)

    assert virtual.keys("bills") == [f"hourly-{first}"]


def test_a_time_does_not_repeat_a_run_that_has_its_key(virtual):
    virtual.add("bills", Billing, shards=1)
    virtual.run(1)
    virtual.allow_failures("began with another message")
    virtual.start(f"bills:hourly-{next_times(virtual)[0]}", Due(round=1))
    virtual.run(HOUR_S)

    assert (len(virtual.logged("run_scheduled")), len(charges)) == (1, 1)
    assert len(virtual.ask("bills#0", ListAside())) == 1


def test_a_start_that_the_run_no_longer_takes_is_parked(virtual, monkeypatch):
    virtual.allow_failures(TypeError, "bills")
    virtual.allow_failures = True
    virtual.add("bills", Billing, shards=1)
    virtual.run(1)
    monkeypatch.setattr(Billing, "__zactor_run_messages__", RunMessages((Other,)))
    virtual.run(HOUR_S)

    assert len(virtual.ask("bills#0", ListAside())) == 1


def test_a_subclass_ends_a_schedule_and_adds_others_whose_steps_have_keys_of_their_own(virtual):
    class Twice(Billing):
        hourly = None
        one = Schedule(Cron("0 * * * *"), Due(round=1))
        two = Schedule(Cron("0 * * * *"), Due(round=1))

    virtual.add("bills", Twice, shards=2)
    virtual.run(1)
    virtual.run(HOUR_S)

    assert [key.partition("-")[0] for key in virtual.keys("bills")] == ["one", "two"]
    assert len({key for _, key in charges}) == 2
    assert all([item for _, item in virtual.follow(f"bills:{run}")] == [run] for run, _ in charges)
