"""Selects the messages of the last minutes from the scans, and sorts them into the streams of a `MessageWindow`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice

from zactor.debug.diagnosis.facts import group_of
from zactor.debug.display.formatting import Contents
from zactor.debug.profile.model import SECOND_NS, MessageStream, MessageWindow, ProfileSpan
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.sightings import ProcessScan, Sighting
from zactor.recording.scan import ERROR, LEFT

ROWS_MAX = 50_000
"""The most rows that are taken from all recordings. A flood shortens the window, and does not raise the cost."""


def newest_in(scans: list[ProcessScan], span: ProfileSpan) -> Iterator[tuple[ProcessScan, list[Sighting], int]]:
    """Yield for each scan the messages that came within a span, and its failed asks, since those may never arrive.

    Also yield the time since which none is left out, or 0. A quiet process leaves its share of rows to the others.
    """
    rows = {scan: list(islice(scan.outer(_back_to(scan, span.start_ns)), ROWS_MAX + 1)) for scan in scans}
    left = ROWS_MAX
    for index, scan in enumerate(sorted(scans, key=lambda each: len(rows[each]))):
        found = list(map(scan.sighting, rows[scan][: max(1, left // (len(scans) - index))]))
        left -= len(found)
        yield scan, found, scan.clock(found[-1].start) if len(found) < len(rows[scan]) else 0


def _back_to(scan: ProcessScan, start_ns: int) -> Iterator[int]:
    framed, flags = map(scan.table.column, ("framed", "flags"))
    start = start_ns - scan.clock(0)
    for index in reversed(range(len(flags))):
        if 0 < framed[index] < start:
            return
        if flags[index] & (LEFT | ERROR) != LEFT:
            yield index


def window_of(
    messages: Iterable[RunMessage], span: ProfileSpan, since_ns: Mapping[str, int], contents: Contents
) -> MessageWindow:
    """Sort messages into streams, and compute their rates for the times that were read."""
    within = (each for each in messages if span.start_ns <= (each.start_ns or 0) <= span.end_ns)
    ordered = sorted(within, key=_start_ns)
    nodes = {target: group_of(target) for target in {each.target for each in ordered}}
    groups: dict[tuple[str, str], list[RunMessage]] = {}
    for message in ordered:
        groups.setdefault((nodes[message.target], message.name), []).append(message)
    streams = []
    for (node, name), group in groups.items():
        start_ns = max(span.start_ns, since_ns.get(node, 0))
        middle_ns = max(span.middle_ns, start_ns)
        now = [each for each in group if _start_ns(each) >= middle_ns]
        before = [each for each in group if start_ns <= _start_ns(each) < middle_ns]
        rate = len(now) * SECOND_NS / max(SECOND_NS // 100, span.end_ns - middle_ns)
        rate_before = len(before) * SECOND_NS / (middle_ns - start_ns) if middle_ns - start_ns >= SECOND_NS else None
        streams.append(MessageStream(node, name, now, before, rate, rate_before))
    streams.sort(key=lambda each: -each.rate)
    return MessageWindow(streams, {each.id: each for each in ordered}, contents)


def _start_ns(message: RunMessage) -> int:
    return message.start_ns or 0
