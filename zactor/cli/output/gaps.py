"""Warnings about the parts of a run that are missing from its logs and recordings."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from pathlib import Path

from zactor.cli.common import say
from zactor.debug.diagnosis.excerpt import LogExcerpt
from zactor.debug.runs.coverage import FOREVER_NS, LogStart, log_starts
from zactor.logs.reading.runlog import RAW_OUTPUT, MissedEvents, RunLog, moment
from zactor.values.texts.phrases import plural


def say_starts(starts: Iterable[LogStart], first_ns: int = 0) -> None:
    """Warn of each log whose oldest events were removed, if events from `first_ns` on may be among them."""
    for start in starts:
        if start.at_ns >= first_ns:
            say(str(start))


def say_missed(gaps: Iterable[MissedEvents]) -> None:
    """Warn of the events that were removed before a follower of the log has read them."""
    for name, number in gaps:
        what = "may have missed events" if number is None else f"has missed {number:,} {plural(number, 'event')}"
        say(f"this command has fallen behind the log of {name}, and {what}: older events are removed to save space")


def say_holes(names: Iterable[str]) -> None:
    """Warn of each log that lacks lines in its middle."""
    for name in names:
        say(f"the log of {name} is incomplete: lines are missing, or cannot be read; see: logs --level error")


class LogGaps:
    """Finds and reports the events that a run's log has lost, once the log was read to its end.

    `processes` selects log files; None takes all.
    """

    def __init__(self, where: Path, log: RunLog | LogExcerpt, processes: Collection[str] | None = None) -> None:
        stems = None if processes is None else {process.replace("/", ".") for process in processes}

        def matters(name: str) -> bool:
            if stems is None:
                return not name.endswith(RAW_OUTPUT)
            return name in stems or name.startswith("@launcher")

        self._starts = [start for start in log_starts(where) if matters(start.name)]
        self._torn = [name for name in log.with_holes() if matters(name)]
        self.since_ns = max((start.at_ns for start in self._starts), default=0)
        """The time before which events may be missing, or 0."""

    def none(self) -> str:
        """Return the word "none" for a search without results, with a reservation if the log has gaps."""
        if self._torn or self.since_ns == FOREVER_NS:
            return "none in what is left of the log"
        return f"none since {moment(self.since_ns)}" if self._starts else "none"

    def say(self) -> None:
        """Warn of each gap."""
        say_starts(self._starts)
        say_holes(self._torn)
