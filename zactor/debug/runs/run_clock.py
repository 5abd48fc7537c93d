"""Puts the readings of all processes on one time axis, for a request or a list: nanoseconds since 1970.

The processes of a host share a monotonic clock, so they get one offset, and no jump of a wall clock moves a turn. The
wall clocks of two hosts may differ. No frame arrives before it leaves, which bounds that difference: see `arrival.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from zactor.debug.request.arrival import ROUNDING_NS, Flight, flight_of, host_moves
from zactor.debug.runs.coverage import wall_offset_ns
from zactor.debug.runs.sightings import ProcessScan, Sighting
from zactor.debug.runs.trace import Traces
from zactor.recording.file import HEAD_PROCESS
from zactor.recording.scan import FAR, LEFT
from zactor.recording.search import EntrySearch, Place

JUMP_NS = 60 * 10**9
"""Monotonic clocks that differ by more are not the same clock: the host has restarted, or the process has moved."""


class RunClock:
    """The axis of some sightings. It follows the wall clock of the first one, and sets their scans' clocks."""

    def __init__(self, traces: Traces, sightings: Sequence[Sighting]) -> None:
        self._traces = traces
        self._offsets: dict[str, int] = {}
        self._shifts: dict[str, int] = {}
        firsts = {each.scan: each.row.first for each in reversed(sightings)}
        scans = list(dict.fromkeys(each.scan for each in sightings))
        self._set_clocks(scans, firsts)
        hosts = list(dict.fromkeys(self._host(scan.process) for scan in scans))
        self._shifts, compared = host_moves(hosts, self._quickest(sightings) if hosts[1:] else {})
        self._set_clocks(scans if any(self._shifts.values()) else [], firsts)
        self.guessed = {host: shift_ns for host, shift_ns in self._shifts.items() if host not in compared}
        """The shifts of the hosts whose clocks the frames of only one direction have compared."""
        self._compared = {host for host in compared if abs(self._shifts[host]) <= ROUNDING_NS}

    def of(self, file: EntrySearch, place: Place) -> Callable[[int], int]:
        """Return the function that converts the readings of a recording near a record."""
        process = file.head[HEAD_PROCESS]
        if (trial := self._traces.trial) is not None:
            return lambda reading_ns: trial.wall_ns + trial.true_ns(process, reading_ns)
        host = self._host(process)
        own_ns = wall_offset_ns(file, place)
        offset_ns = self._offsets.get(host, 0) if own_ns is None else self._offsets.setdefault(host, own_ns)
        if host and own_ns is not None and abs(own_ns - offset_ns) > JUMP_NS:
            offset_ns = own_ns
        return (offset_ns + self._shifts.get(host, 0)).__add__

    def is_shared(self, one: str, other: str) -> bool:
        """Return whether the time from one process to another can be trusted."""
        hosts = {self._host(one), self._host(other)}
        return len(hosts) == 1 or hosts <= self._compared

    def _host(self, process: str) -> str:
        return "" if self._traces.trial else self._traces.hosts.get(process, "")

    def _set_clocks(self, scans: list[ProcessScan], firsts: dict[ProcessScan, int]) -> None:
        for scan in scans:
            scan.clock = self.of(scan.file, scan.file.behind(scan.start, firsts[scan]))

    def _quickest(self, sightings: Sequence[Sighting]) -> dict[tuple[str, str], Flight]:
        quickest: dict[tuple[str, str], Flight] = {}
        for sender, left, receiver, came in _frames(sightings):
            way = self._host(sender.process), self._host(receiver.process)
            span_ns = receiver.clock(came) - sender.clock(left)
            if way[0] != way[1] and (way not in quickest or span_ns < quickest[way].span_ns):
                quickest[way] = flight_of(came - span_ns, came, receiver.silences_before(came))
        return quickest


def _frames(sightings: Sequence[Sighting]) -> Iterator[tuple[ProcessScan, int, ProcessScan, int]]:
    """Yield where and when it left, and where and when it came, for each message and answer between two processes."""
    sent = {each.row.id: each for each in sightings if each.row.flags & (FAR | LEFT) == FAR | LEFT}
    for got in sightings:
        if got.row.flags & (FAR | LEFT) == FAR and (left := sent.get(got.row.id)) and left.row.framed:
            yield left.scan, left.row.framed, got.scan, got.row.framed
            if got.row.answered and left.row.answered:
                yield got.scan, got.row.answered, left.scan, left.row.answered
