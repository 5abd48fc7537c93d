"""Reads `--since`, `--until` and `-n` for a recorded run, so that they mean the same in each command.

| written               | in a real run                    | in a simulated run          |
| --------------------- | -------------------------------- | --------------------------- |
| `5m`                  | so long ago                      | so long after its start     |
| `10:15:00`            | that time on the run's last day  | that time of its true clock |
| `2026-11-23T10:15:00` | that moment                      | that moment                 |
"""

from __future__ import annotations

import calendar
import contextlib
import fnmatch
import re
import sys
import time
from datetime import UTC, datetime, timedelta
from datetime import time as time_of_day
from pathlib import Path
from typing import NamedTuple

import msgspec

from zactor.cli.common import say
from zactor.clocks.hlc import COUNTER_MASK
from zactor.debug.runs import sim_info
from zactor.debug.runs.sim_info import TrialNote
from zactor.errors import UserError
from zactor.live.home.folders import Home
from zactor.logs.reading.runlog import Event, RunLog, time_ns
from zactor.topology.model import is_like
from zactor.units import parse_duration
from zactor.values.texts.event_names import TRUE_NS
from zactor.values.texts.text import did_you_mean

SECOND_NS = 1_000_000_000

_EPOCH = datetime.fromtimestamp(0, UTC)
_DAY = timedelta(days=1)
_FRACTION = re.compile(r":\d\d[.,](\d{1,6})")
_SHOWN_SECONDS = re.compile(r"\d+\.(\d{6})(?: ?s)?")


class TimeSpan(NamedTuple):
    """The first and the last moment that are selected, in nanoseconds since 1970."""

    first_ns: int = 0
    last_ns: int = sys.maxsize

    def has(self, at_ns: int) -> bool:
        """Return whether a moment is selected."""
        return self.first_ns <= at_ns <= self.last_ns


class RunTimes:
    """Parses `--since` and `--until` for the run in a folder, and gives the run's events their true time."""

    def __init__(self, where: Path) -> None:
        self._where = where
        note = note_of(where)
        self.origin_ns = None if note.seed is None else note.wall_ns
        """The start of a simulated run; None for a real run."""

    def span(self, since: str | None, until: str | None, *, follows: bool = False) -> TimeSpan:
        """Return the span of `--since` and `--until`. With `follows`, `until` may lie ahead. Raises `UserError`."""
        first_ns = 0 if since is None else self._moment_ns(since)
        last_ns = sys.maxsize if until is None else self._moment_ns(until, may_come=follows) + _rest_ns(until)
        if first_ns > last_ns:
            counts = (
                ""
                if self.origin_ns is None
                else ". In a simulation, a duration means time after the start, not time ago"
            )
            raise UserError(f"--since {since} is later than --until {until}{counts}")
        span = TimeSpan(*(min(max(each, 0), sys.maxsize) for each in (first_ns, last_ns)))
        if span.last_ns < (began_ns := self._began_ns()):
            began = _local(began_ns).strftime("%Y-%m-%dT%H:%M:%S")
            say(f"--until {until} is before {self._where.name} began, at {began}")
        return span

    def at_ns(self, event: Event) -> int:
        """Return the time of an event. In a simulation that is the true time: a fault may have set a node's clock."""
        if self.origin_ns is not None and type(true_ns := event.get(TRUE_NS)) is int:
            return self.origin_ns + true_ns
        return time_ns(event)

    def simulated_clock(self, at_ns: int) -> str:
        """Return a time as the seconds since a simulation began, as its verdict and traces do; "" in a real run."""
        return "" if self.origin_ns is None else f"{(at_ns - self.origin_ns) / SECOND_NS:10.6f} s"

    def restamped(self, event: Event) -> Event:
        """Return a log event whose timestamp `hlc` shows the true time of a simulation, and not the node's clock."""
        return event if self.origin_ns is None else event | {"hlc": self.at_ns(event) + COUNTER_MASK}

    def _moment_ns(self, written: str, *, may_come: bool = False) -> int:
        if self.origin_ns is not None and _SHOWN_SECONDS.fullmatch(written):
            return self.origin_ns + int(written.rstrip(" s").replace(".", "")) * 1000 - 500  # it was rounded
        with contextlib.suppress(UserError):
            duration_ns = parse_duration(written.removesuffix(" ago") if self.origin_ns is None else written)
            return time.time_ns() - duration_ns if self.origin_ns is None else self.origin_ns + duration_ns
        try:
            if "-" in written.partition(":")[0]:
                found = datetime.fromisoformat(written).astimezone()
            elif not written.isdigit() or len(written) in (4, 6):  # 10 may mean seconds, and 20261123 a day
                found = self._on_its_day(time_of_day.fromisoformat(written), may_come=may_come)
            else:
                raise ValueError(written)
        except (ValueError, OverflowError):
            duration = "5m for five minutes ago" if self.origin_ns is None else "5s after the start of the simulation"
            forms = f"a time such as 10:15:00 or 2026-11-23T10:15:00, or {duration}"
            raise UserError(f"expected {forms}, found {written!r}") from None
        return (found - _EPOCH) // timedelta(microseconds=1) * 1_000

    def _on_its_day(self, clock: time_of_day, *, may_come: bool) -> datetime:
        """Return the moment that a time of day means in this run."""
        began = _local(self._began_ns())
        if self.origin_ns is not None:
            found = datetime.combine(began, clock).astimezone()
            return found if found > began - _DAY / 2 else datetime.combine(began + _DAY, clock).astimezone()
        ended = _local(self._ended_ns())
        found = datetime.combine(ended, clock).astimezone()
        before = datetime.combine(ended - _DAY, clock).astimezone()
        now = _local(time.time_ns())
        if found > now:  # a time that lies ahead means yesterday, unless today's is nearer to the run
            return found if may_come or found - now < began - before else before
        return before if found > ended and began.date() < ended.date() else found

    def _began_ns(self) -> int:
        """Return the start of the run, or 0 if its folder was renamed."""
        try:
            return began_ns(self._where.name) if self.origin_ns is None else self.origin_ns
        except ValueError:
            return 0

    def _ended_ns(self) -> int:
        """Return the time of a real run's last write, or the present time while the run goes on."""
        home = self._where.absolute().parent.parent
        with contextlib.suppress(OSError, ValueError):
            lock = Home(home, home.name).running()
            if lock is None or lock.run != self._where.name:
                return max(path.stat().st_mtime_ns for path in self._where.iterdir())
        return time.time_ns()


def began_ns(run: str) -> int:
    """Return the start time that a run's id holds. Raises `ValueError` if the text is no id."""
    return calendar.timegm(time.strptime(run[:15], "%Y%m%d-%H%M%S")) * SECOND_NS


def note_of(where: Path) -> TrialNote:
    """Read the facts of the run in a folder: its processes, and a simulation's start time. Empty if unreadable."""
    for name in (sim_info.FILE, "run.json"):
        with contextlib.suppress(OSError, ValueError, msgspec.MsgspecError):
            return msgspec.json.decode((where / name).read_bytes(), type=TrialNote)
    return TrialNote(where.name)


def warn_of_unknown_node(pattern: str | None, where: Path) -> None:
    """Warn if `-n` matches no node of a run. The log is read only if the topology has no such node."""
    if pattern is None:
        return
    processes = note_of(where).processes
    nodes = {each.name for process in processes for each in process.instances}
    groups = {each.node for process in processes for each in process.instances}
    # Entities and children come and go, so the name of their node is enough.
    if any(fnmatch.fnmatch(name, re.split("[:#]", pattern)[0]) for name in nodes | groups):
        return
    if any(pattern.startswith(f"{name}/") for name in nodes):
        return
    names = nodes | {process.name for process in processes}
    if not any(is_like(name, pattern) for name in names):
        with RunLog(where) as log:  # the log also names removed nodes, the launcher, and clients
            names |= {str(event.get("node") or event.get("process")) for event in log.read(is_last=True)}
    if not any(is_like(name, pattern) for name in names):
        known = sorted(groups - {""} or nodes or names)
        hint = did_you_mean(pattern, known) or f" The nodes are {', '.join(known)}."
        say(f"no node of {where.name} matches {pattern!r}.{hint}")


def _rest_ns(written: str) -> int:
    """Return the nanoseconds below a time's last digit, so that `--until 10:15:00.123` includes that millisecond."""
    found = _FRACTION.search(written) or _SHOWN_SECONDS.fullmatch(written)
    return 0 if found is None else int(10 ** (9 - len(found[1]))) - 1


def _local(at_ns: int) -> datetime:
    return datetime.fromtimestamp(at_ns / SECOND_NS).astimezone()
