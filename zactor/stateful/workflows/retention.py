"""When the `retention` of a run is over, and which runs a lower `retention` erases. Pure.

The time is always computed from the setting as it stands now. A run's timer only wakes the run.
"""

from __future__ import annotations

from zactor.clocks.hlc import WALL_MASK
from zactor.stateful.sql.scans.pages import split_attributes
from zactor.stateful.workflows.history import ENDED, HEADER, HISTORY, SIGNALS, UNSTARTED, RunHeader, read_header
from zactor.units import format_duration
from zactor.values.texts.phrases import counted
from zactor.values.wire.codec import decode_any

RETAINED = (UNSTARTED, *ENDED)
"""The states in which only the `retention` keeps a run: it has ended, or has only signals."""


def expiry_ns(header: RunHeader, retention_ns: int) -> int:
    """Return when a run in a state of `RETAINED` is erased."""
    since_ns = header.ended_ns if header.status in ENDED else header.signals & WALL_MASK
    return since_ns + retention_ns if since_ns else header.alarm_ns  # a stored signal may have no time


def has_late_alarm(attributes: bytes, retention_ns: int) -> bool:
    """Return whether the timer in these encoded attributes would keep a run beyond a retention."""
    named = split_attributes(attributes)
    if HEADER not in named or not (HISTORY in named or SIGNALS in named):  # a keyed actor has stored this entity
        return False
    header = read_header(decode_any(named[HEADER]))
    return header.status in RETAINED and header.alarm_ns > expiry_ns(header, retention_ns)


class RetentionLoss:
    """Counts the runs of a node that `retention_ns` erases at once, and that their earlier retention would keep."""

    def __init__(self, node: str, retention_ns: int, now_ns: int) -> None:
        self._node = node
        self._retention_ns = retention_ns
        self._now_ns = now_ns
        self._ended_count = 0
        self._unstarted_count = 0
        self._later_count = 0

    def add(self, header: RunHeader, before_ns: int) -> None:
        """Count a run. `before_ns` is the retention that its shard has stored, or 0: the timer may predate a raise."""
        if header.status not in RETAINED:
            return
        old_ns = max(header.alarm_ns, expiry_ns(header, before_ns))
        new_ns = expiry_ns(header, self._retention_ns)
        if old_ns <= max(new_ns, self._now_ns):
            return
        if new_ns > self._now_ns:
            self._later_count += 1
        elif header.status in ENDED:
            self._ended_count += 1
        else:
            self._unstarted_count += 1

    def loss(self) -> str:
        """Return a sentence about the runs that are erased at once, or ""."""
        parts = []
        if self._ended_count:
            parts.append(counted(self._ended_count, "ended run"))
        if self._unstarted_count:
            parts.append(f"the signals for {counted(self._unstarted_count, 'unstarted run')}")
        if not parts:
            return ""
        return (
            f"{self._subject()} erases {' and '.join(parts)} at once. "
            "If a client repeats the start of an erased run, the workflow runs again"
        )

    def warning(self) -> str:
        """Return a sentence about the runs that stay for now, and for less time than before; or ""."""
        runs = counted(self._later_count, "run")
        return f"{self._subject()} erases {runs} earlier than before" if self._later_count else ""

    def _subject(self) -> str:
        return f"the lower retention of {self._node}, {format_duration(self._retention_ns)},"
