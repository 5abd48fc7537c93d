"""`Cron` is a schedule by the calendar of a time zone, for `Actor.every`. Pure.

cronsim parses the line and finds the next reading of a clock. This module turns readings into moments, since a zone
skips some readings and has others twice. cronsim's own way misses times in zones that move by half an hour.
"""

from __future__ import annotations

import difflib
import functools
import re
import sys
import typing
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Any, ClassVar

import msgspec

from zactor.clocks.hlc import WALL_MASK
from zactor.message import Message

SECOND_NS = 1_000_000_000

LOOK_NS = 3_600 * SECOND_NS
"""A schedule looks at the wall clock at least so often. A clock may be set, and a computer may sleep."""

CORRECTION_NS = 3 * 3_600 * SECOND_NS
"""A clock that goes back further was wrong before, as in Vixie's cron. After a smaller step no time fires again."""

STAMP_NS = WALL_MASK & -WALL_MASK
"""`self.wall_ns()` is rounded down to this unit. A schedule waits for that reading, or midnight would be yesterday."""

DUE = "due"
"""The field of a message that gets the time which was due."""

_EXAMPLE = 'as in Cron("0 6 * * *", "Europe/Berlin")'
_NAMED_LINES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_ANY_READING = datetime.fromisoformat("2024-01-01")
_HOURS = 24
_FIELD_SIZES = {"day of the week": 7, "month": 12, "day of the month": 31, "hour": _HOURS, "minute": 60, "second": 60}
"""The number of values of each field, from the last field to the first."""

_FIELD_VALUES = (range(7), range(1, 13), range(1, 32), range(_HOURS), range(60), range(60))
_FIELD_NAMES = ("sun mon tue wed thu fri sat", "jan feb mar apr may jun jul aug sep oct nov dec", "", "", "", "")
"""The values of each field and their names, in the same order."""


class Cron(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A schedule for `Actor.every`: a cron expression (`line`), and the name of a time zone.

        self.every(Cron("0 6 * * *", "Europe/Berlin"), Report())

    The five fields of `line` are the minute, hour, day of the month, month and day of the week. To give seconds, put a
    sixth field in front. Names such as `@daily` work too; the library cronsim parses the line. As in any cron, `*/45`
    means the minutes 0 and 45 of each hour, and not every 45 minutes. `*/90` is an error.

    A `Cron` can be a setting of an actor, which `zactor check` then validates. In the topology file, write
    `{line: "0 6 * * *", zone: Europe/Berlin}`.

    To learn for which time a message was scheduled, give its class the field `due: datetime | None = None`. zactor
    fills in that time, in the schedule's time zone. Setting `due` yourself raises ValueError. If the actor has missed
    several scheduled times, it gets only one message, for the last of them.

    Daylight saving time neither drops nor doubles a daily message. Suppose that the line says 02:30:

    - On the day that skips 02:30, the schedule fires at 03:00.
    - On the day that has 02:30 twice, the schedule fires only the first time.

    A line that matches every hour, such as `*/5 * * * *`, keeps its usual interval on both days.

    If you know the library croniter: it fires twice on the day that has 02:30 twice. Tests in the time zones of Berlin,
    New York and Lord Howe show no other difference between croniter and `Cron`.

    If somebody changes the system clock, the schedule follows the new time within an hour:

    - If the clock was set back by up to three hours, no message is repeated.
    - If the clock was set back by more than three hours, restart your durable actors. The time that a durable actor
      sees never decreases while the actor runs. Replicated actors (those with `copies` in the topology file) need no
      restart.

    A replicated actor gets one message for each scheduled time, however many copies it has.

    A keyed class has one actor, called an entity, for each key. An entity's schedule begins when the entity's state is
    first stored. If you change `line`, the entity switches to the new schedule when it next handles a message or a
    timer.

    Raises:
        ValueError: The line or the zone is wrong, or the line never fires.
    """

    line: str
    zone: str = "UTC"

    _written_as: ClassVar[str] = 'a schedule such as {line: "0 6 * * *", zone: Europe/Berlin}'

    def __post_init__(self) -> None:
        if not isinstance(self.line, str) or not isinstance(self.zone, str):
            raise TypeError(f"Cron takes a line and the name of a zone as texts, {_EXAMPLE}")
        try:
            _is_for_all_hours(self.line)
            _zone(self.zone)
        except ValueError as problem:  # `up` shows the error of an `on_start` without its traceback
            caller = sys._getframe(1)
            if caller.f_globals.get("__name__", "").startswith("zactor."):  # a setting, which has its own place
                raise
            _, _, file = caller.f_code.co_filename.rpartition("/")
            raise ValueError(f"{file}:{caller.f_lineno}: {problem}") from None

    def next_after(self, moment: datetime) -> datetime:
        """Return the first scheduled time after `moment`. Raises ValueError if `moment` has no time zone."""
        if moment.tzinfo is None:
            raise ValueError(f"{moment} has no time zone; write datetime(..., tzinfo=UTC)")
        return local_time(self, next_time_ns(self, int(moment.timestamp()) * SECOND_NS))


def next_time_ns(cron: Cron, after_ns: int) -> int:
    """Return the first time of a schedule after a time of the wall clock."""
    return _next_second(cron, after_ns // SECOND_NS) * SECOND_NS


def last_time_ns(cron: Cron, due_ns: int, now_ns: int) -> int:
    """Return the last time of a schedule from `due_ns` until now, without going through all missed times."""
    until_ns = now_ns  # no time lies after this one, and before now
    while (later_ns := next_time_ns(cron, due_ns)) <= until_ns:
        middle_ns = (later_ns + until_ns) // 2
        due_ns = next_time_ns(cron, middle_ns)
        if due_ns > until_ns:
            due_ns = later_ns
            until_ns = middle_ns
    return due_ns


def corrected_ns(cron: Cron, due_ns: int, now_ns: int) -> int:
    """Return the next time of a schedule: `due_ns`, or a new time if the clock was far ahead when it computed that."""
    if due_ns > now_ns + CORRECTION_NS and next_time_ns(cron, now_ns + CORRECTION_NS) < due_ns:
        return next_time_ns(cron, now_ns)
    return due_ns


def local_time(cron: Cron, at_ns: int) -> datetime:
    """Return a time of the wall clock in the zone of a schedule."""
    return datetime.fromtimestamp(at_ns // SECOND_NS, _zone(cron.zone))


def check_due_field(message: Message[Any], cron: Cron) -> None:
    """Raise now, and not at the first time, if a message has a field `due` that cannot take the time."""
    kind: Any = type(message)
    if DUE in getattr(kind, "__struct_fields__", ()):
        hint = next(each.type for each in msgspec.structs.fields(kind) if each.name == DUE)
        if not any(getattr(each, "__name__", "") == "datetime" for each in (hint, *typing.get_args(hint))):
            raise TypeError(
                f"{kind.__name__}.{DUE} has the wrong type: Cron puts the scheduled time into this field, so declare "
                f"it as `{DUE}: datetime | None = None`"
            )
        if getattr(message, DUE) is not None:
            fix = f"give it {DUE}=None, and keep your own time in a field with another name"
            raise ValueError(
                f"{kind.__name__}.{DUE} already has a value, which Cron would overwrite with the scheduled time: {fix}"
            )
        with_due(message, cron, 0)


def with_due(message: Message[Any], cron: Cron, due_ns: int) -> Message[Any]:
    """Return a message with the time that was due, if the message has a field for that."""
    struct: Any = message
    if DUE in struct.__struct_fields__:
        message = msgspec.structs.replace(struct, due=local_time(cron, due_ns))
    return message


@functools.lru_cache(maxsize=1024)  # thousands of entities ask the same in one second
def _next_second(cron: Cron, after_s: int) -> int:
    zone = _zone(cron.zone)
    reading = _reading_at(after_s, zone)
    if not _is_for_all_hours(cron.line):
        moments = (_moment_of(_after_gap(each, zone), zone) for each in _readings(cron.line, reading))
        return next(each for each in moments if each > after_s)
    # "Each five minutes" goes on through an hour that comes twice, and has nothing to make up for after a gap.
    twice = timedelta(seconds=_moment_of(reading, zone, fold=1) - _moment_of(reading, zone))
    found = []
    for fold, start in ((0, reading), (1, reading - twice)):
        moments = (_moment_of(each, zone, fold) for each in _readings(cron.line, start) if _exists(each, zone))
        found.append(next(each for each in moments if each > after_s))
    return min(found)


def _reading_at(moment_s: int, zone: tzinfo) -> datetime:
    return datetime.fromtimestamp(moment_s, zone).replace(tzinfo=None, fold=0)


def _moment_of(reading: datetime, zone: tzinfo, fold: int = 0) -> int:
    return int(reading.replace(tzinfo=zone, fold=fold).timestamp())


def _exists(reading: datetime, zone: tzinfo) -> bool:
    return _reading_at(_moment_of(reading, zone), zone) == reading


def _after_gap(reading: datetime, zone: tzinfo) -> datetime:
    while not _exists(reading, zone):
        reading = reading.replace(second=0) + timedelta(minutes=1)
    return reading


def _readings(line: str, after: datetime) -> Iterator[datetime]:
    from cronsim import CronSim  # only now: most processes have no schedule

    return CronSim(_NAMED_LINES.get(line.strip().lower(), line), after)


@functools.lru_cache(maxsize=1024)
def _is_for_all_hours(line: str) -> bool:
    """Check a line, and return whether it fires in each hour of its days. Raises ValueError."""
    from cronsim import CronSim, CronSimError

    fields = "expected minute, hour, day of the month, month and day of the week"
    try:
        readings = _readings(line, _ANY_READING)
        next(readings)
    except StopIteration:
        raise ValueError(f"the cron line {line!r:.80} never fires; {fields}, {_EXAMPLE}") from None
    except (CronSimError, AssertionError, TypeError, ValueError) as problem:  # cronsim asserts for `5L/2`
        cause = str(problem).lower() if isinstance(problem, CronSimError) else "bad field"
        if fix := _fix_for_backward_range(line):
            fields = f"a range cannot go past the end of its field, so {fix}; {fields}"
        elif "day-of-month" in cause:
            cause += ", or its months have no such day, so that it never fires"
        raise ValueError(f"the cron line {line!r:.80} has a {cause}; {fields}, {_EXAMPLE}") from None
    _check_strides(line)
    assert isinstance(readings, CronSim)
    return len(readings.hours) == _HOURS


def _fix_for_backward_range(line: str) -> str:
    """Return how to write a range such as `sat-sun` or `22-2`, or "" if the line has no such range."""
    for values, names, field in zip(_FIELD_VALUES, _FIELD_NAMES, reversed(line.lower().split()), strict=False):
        words = names.split() or [str(value) for value in values]
        positions = {word: index for index, word in enumerate(words)}
        positions |= {digits: index for index, value in enumerate(values) for digits in (f"{value}", f"{value:02}")}
        for first, last, stride in re.findall(r"(\w+)-(\w+)(?:/([1-9][0-9]?)\b)?", field):
            if first in positions and last in positions and positions[first] > positions[last]:
                to_end = words[positions[first] :]
                from_start = words[: positions[last] + 1]
                if stride:
                    return f"write {','.join((to_end + from_start)[:: int(stride)])} for {first}-{last}/{stride}"
                return f"write {_range_of(to_end)},{_range_of(from_start)} for {first}-{last}"
    return ""


def _range_of(words: list[str]) -> str:
    return words[0] if len(words) == 1 else f"{words[0]}-{words[-1]}"


def _check_strides(line: str) -> None:
    """Refuse `*/90` for minutes: cron begins again in each hour, so that line would fire each 60 minutes."""
    for (name, size), field in zip(_FIELD_SIZES.items(), reversed(line.split()), strict=False):
        for stride in re.findall(r"/([0-9]+)", field):
            if int(stride) > size:
                cause = f"has /{stride:.12} for the {name}, which begins again after {size}"
                fix = f"give `every` a timedelta for such an interval, or name the times, {_EXAMPLE}"
                raise ValueError(f"the cron line {line!r:.80} {cause}; {fix}")


@functools.lru_cache(maxsize=1024)
def _zone(name: str) -> tzinfo:
    if name == "UTC":
        return UTC
    import zoneinfo

    try:
        return zoneinfo.ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        known = sorted(zoneinfo.available_timezones())
    cities = [each for each in known if name.lower().replace(" ", "_") in (each.lower(), each.lower().split("/")[-1])]
    near = cities or difflib.get_close_matches(name[:80], known)
    hint = f" Did you mean {near[0]!r}?" if near else ""
    raise ValueError(f"there is no time zone {name!r:.80}; expected a name of the tz database, {_EXAMPLE}.{hint}")
