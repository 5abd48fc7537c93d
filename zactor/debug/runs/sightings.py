"""Takes chosen rows out of a scan. A `Sighting` is a message as one process has seen it, and outlasts the scan."""

from __future__ import annotations

import contextlib
import functools
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import compress, count

import msgspec

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.display.envelopes import form_of
from zactor.debug.display.formatting import error_in, wire_of
from zactor.debug.display.plain import decoded
from zactor.debug.request.arrival import DOUBT_NS, PAUSE_MS_MIN, UNNOTICED_NS, sending_ns
from zactor.debug.request.running import running_ids
from zactor.debug.runs.process_ends import ProcessEnd, end_of
from zactor.debug.runs.trace import Traces
from zactor.errors import UserError
from zactor.logs.reading.runlog import time_ns
from zactor.recording.file import HEAD_FORMAT, HEAD_PROCESS, OLDEST_FORMAT
from zactor.recording.scan import ASK, ERROR, FAR, LEFT, OPEN, RENEWED, SILENCE, MessageRow, RecordingScan
from zactor.recording.search import EntrySearch, Place

SILENCES_MAX = 256
"""So many pieces of work before an arrival are looked at, to explain why the frame was read late."""


class Sighting(msgspec.Struct, gc=False):
    """A row of a scan, with the facts that only the whole scan has. Times are readings of the process's clock."""

    scan: ProcessScan
    row: MessageRow
    body: bytes | None = None
    answer: bytes | None = None
    error: tuple[str, str] | None = None
    """The wire name and the text, if the answer is an error."""
    start: int = 0
    """When the message left its sender, as far as this process can tell."""
    doubt_ns: int = 0
    """How much earlier an ask has left if its sender's clock is right, although nothing here explains that."""
    restart: int = 0
    """For an open message: the end of its target's last turn before the next restart, or 0."""
    has_lost_asker: bool = False
    """Whether the asker of an open ask within the process has restarted since."""


class ProcessScan:
    """The scan of a recording from the place `start` on, and what is known of the process that wrote it.

    `clock` converts the process's readings to the time axis. It must be set before the sightings are joined.
    """

    clock: Callable[[int], int]

    def __init__(self, traces: Traces, file: EntrySearch, table: RecordingScan, start: Place | None = None) -> None:
        self._traces = traces
        self.file = file
        self.table = table
        self.start = start or (0, 0)
        self.process: str = file.head[HEAD_PROCESS]
        self.has_times = file.head[HEAD_FORMAT] != OLDEST_FORMAT
        self.is_to_end = True
        """Whether the scan reaches the end of its recording."""
        self.names = table.names
        self.envelopes = self.names_that(lambda name: form_of(wire_of(name)).message)
        self._recorded = self.names_that(lambda name: name[:1] != "@" and traces.process_of(name))
        self._damaged = table.damaged
        self._stamps = table.column("turn.stamp")
        self._times = table.column("turn.now")

    # --- choosing rows
    def names_that(self, test: Callable[[str], object]) -> set[int]:
        """Return the indices of the names that pass a test."""
        return {index for index, name in enumerate(self.names) if test(name)}

    def flagged(self, flags: int) -> Iterator[int]:
        """Yield the indices of the rows that have any of these flags."""
        return compress(count(), map(flags.__and__, self.table.column("flags")))

    def outer(self, indices: Iterable[int]) -> Iterator[int]:
        """Yield the given rows, without those of messages that stay within zactor's own systems."""
        senders, targets, kinds = map(self.table.column, ("sender", "target", "kind"))
        is_inner = self._traces.contents.is_inner
        names = self.names
        return (
            each for each in indices if not is_inner(names[senders[each]], names[targets[each]], names[kinds[each]])
        )

    def sighting(self, index: int, *, has_bodies: bool = True) -> Sighting:
        """Return the row with an index. Without `has_bodies`, it has no answer, and only an envelope has its body."""
        table = self.table
        row = table.row(index)
        flags = row.flags
        seen = Sighting(self, row, start=row.sent or row.handled)
        if has_bodies or row.kind in self.envelopes:
            seen.body = table.body(row.body)
        if flags & ERROR:
            seen.error = error_in(decoded(table.body(row.answer))) or ("", "it failed")
        elif has_bodies and row.answer:
            seen.answer = table.body(row.answer)
        if flags & (FAR | LEFT) == FAR:
            self._time_arrival(seen)
        if flags & OPEN and not flags & LEFT:
            seen.restart = self._restart_after(row.target, row.handled)
            seen.has_lost_asker = bool(not flags & FAR and self._restart_after(row.sender, row.sent))
        return seen

    def close(self) -> None:
        """Free the tables. The sightings stay valid."""
        self._silences  # noqa: B018 - this needs the turns
        del self.table, self._stamps, self._times

    # --- times
    def ahead_ns(self, reading: int) -> int:
        """Return how far the process's wall clock was ahead of its monotonic clock at a reading of the latter."""
        turn = min(bisect_left(self._times, reading), len(self._times) - 1)
        return self._stamps[turn] - self._times[turn] if turn >= 0 else 0

    def silences_before(self, reading: int) -> Iterator[tuple[int, int]]:
        """Yield the starts and ends of the times in which the process read no frame, the latest first."""
        before = bisect_right(self._silences, reading + DOUBT_NS, key=lambda each: each[1])
        yield from (each for each in self._silences[max(0, before - SILENCES_MAX) : before][::-1] if each[0] < reading)

    def _time_arrival(self, seen: Sighting) -> None:
        row = seen.row
        seen.start = row.framed
        if self._traces.trial is not None or (row.sender in self._recorded and not row.flags & ASK):
            return  # a simulated clock is wrong on purpose, and a recorded sender knows better
        stamped = (row.stamp & WALL_MASK) - self.ahead_ns(row.framed)
        seen.start = sending_ns(stamped, row.framed, self.silences_before(row.framed))
        if seen.start > stamped and row.flags & (ASK | RENEWED) == ASK:
            lag = row.framed - row.stamp
            least, next_least = self._least_lags[row.sender]
            seen.doubt_ns = min(seen.start - stamped, lag - (next_least if lag == least else least))

    @functools.cached_property
    def _least_lags(self) -> dict[int, list[int]]:
        """By sender, the two least times from a stamp to its arrival. A wrong clock adds the same to all of them."""
        lags: dict[int, list[int]] = {}
        for sender, framed, stamp in zip(*map(self.table.column, ("sender", "framed", "stamp")), strict=True):
            if framed:
                lags.setdefault(sender, []).append(framed - stamp)
        return {sender: [*sorted(own), -(1 << 63)][:2] for sender, own in lags.items()}

    @functools.cached_property
    def _silences(self) -> list[tuple[int, int]]:
        found = [(end - span_ns, end) for end, span_ns in SILENCE.iter_unpack(self.table.silences)]
        for event in self._traces.logged("process_stood_still", self.process) if len(self._times) else ():
            if event.get("has_run") is False and event["still_ms"] >= PAUSE_MS_MIN:
                turn = max(0, bisect_right(self._stamps, time_ns(event)) - 1)
                end = time_ns(event) - self._stamps[turn] + self._times[turn]
                found.append((end - event["still_ms"] * 10**6 - UNNOTICED_NS, end))
        return sorted(found, key=lambda each: each[1])

    def _restart_after(self, actor: int, reading: int) -> int:
        """Return the end of an actor's last turn before its first restart after a reading, or 0."""
        ends = self._restarts.get(actor, ())
        after = bisect_left(ends, reading)
        return ends[after] if reading and after < len(ends) else 0

    @functools.cached_property
    def _restarts(self) -> dict[int, list[int]]:
        last_ends: dict[int, int] = {}
        found: dict[int, list[int]] = {}
        for actor, end, is_boot in zip(
            *map(self.table.column, ("turn.actor", "turn.end", "turn.is_boot")), strict=True
        ):
            if is_boot and actor in last_ends:
                found.setdefault(actor, []).append(last_ends[actor])
            last_ends[actor] = end
        return found

    # --- the end of the recording
    @functools.cached_property
    def end(self) -> ProcessEnd | None:
        """How the process has gone on after the last record. None if the scan or the recording ends before that."""
        return end_of(self._traces, self.file, self.clock) if self.is_to_end and not self.is_damaged else None

    @functools.cached_property
    def is_damaged(self) -> bool:
        """Whether records are damaged, so that any fact may be missing."""
        return bool(self._damaged) or self.file.has_hole(self.start[0])

    @functools.cached_property
    def running(self) -> Sequence[int]:
        """The ids of the messages in whose turn the recording ends."""
        return running_ids(self.file)


def whole_scans(traces: Traces) -> Iterator[ProcessScan]:
    """Yield the scan of each recording. All together may exceed the memory, so each is closed before the next."""
    for file in traces.recordings.of():
        with contextlib.suppress(UserError):  # the file was removed meanwhile
            scan = ProcessScan(traces, file, file.scan())
            yield scan
            scan.close()
