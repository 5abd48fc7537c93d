"""The arithmetic of schedules, at both sides of each boundary."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from zactor.cron import SECOND_NS, Cron, corrected_ns, last_time_ns, next_time_ns

HOUR_NS = 3600 * SECOND_NS
MIDNIGHT_NS = int(datetime(2026, 1, 5, tzinfo=UTC).timestamp()) * SECOND_NS


@pytest.mark.parametrize(("shift_ns", "hours"), [(-1, 0), (0, 1), (1, 1)])
def test_the_next_time_is_after_the_moment_and_the_last_one_may_be_the_moment(shift_ns: int, hours: int) -> None:
    cron, now_ns = Cron("@hourly"), MIDNIGHT_NS + shift_ns

    assert next_time_ns(cron, now_ns) == MIDNIGHT_NS + hours * HOUR_NS
    for missed in range(1, 9):
        assert last_time_ns(cron, MIDNIGHT_NS - missed * HOUR_NS, now_ns) == MIDNIGHT_NS + (hours - 1) * HOUR_NS


@pytest.mark.parametrize(
    ("line", "due_hours", "corrected_hours"),
    [("@hourly", -5, -5), ("@hourly", 4, 4), ("@hourly", 5, 1), ("@daily", 24, 24), ("@daily", 48, 24)],
)
def test_a_due_time_is_corrected_only_if_the_clock_went_back_more_than_three_hours(
    line: str, due_hours: int, corrected_hours: int
) -> None:
    corrected = corrected_ns(Cron(line), MIDNIGHT_NS + due_hours * HOUR_NS, MIDNIGHT_NS)

    assert corrected == MIDNIGHT_NS + corrected_hours * HOUR_NS


@pytest.mark.parametrize(
    ("zone", "day"),
    [
        ("Europe/Berlin", "2026-03-28T22:00Z"),
        ("Europe/Berlin", "2026-10-24T22:00Z"),
        ("Australia/Lord_Howe", "2026-04-04T12:00Z"),
        ("Australia/Lord_Howe", "2026-10-03T12:00Z"),
    ],
)
def test_a_line_for_all_hours_keeps_its_pace_through_each_change_of_the_zone(zone: str, day: str) -> None:
    cron, start = Cron("*/15 * * * *", zone), datetime.fromisoformat(day)

    for step in range(24):
        moment = start + timedelta(minutes=15 * step)
        for after in (moment, moment + timedelta(minutes=14)):
            assert cron.next_after(after).astimezone(UTC) == moment + timedelta(minutes=15)


def test_one_line_has_its_own_times_in_each_zone() -> None:
    times = [next_time_ns(Cron("0 6 * * *", zone), MIDNIGHT_NS) for zone in ("UTC", "Europe/Berlin", "America/Lima")]

    assert times == [MIDNIGHT_NS + hours * HOUR_NS for hours in (6, 5, 11)]


@pytest.mark.parametrize(("line", "size"), [("*/{} * * * *", 60), ("0 */{} * * *", 24), ("*/{} * * * * *", 60)])
def test_a_stride_may_be_as_long_as_its_field_and_no_longer(line: str, size: int) -> None:
    Cron(line.format(size))

    with pytest.raises(ValueError, match="begins again"):
        Cron(line.format(size + 1))
