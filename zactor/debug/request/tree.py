"""Selects the messages of one root from the recordings, and links them to a tree.

A recording can be huge. So the files are searched for the bytes of the root's id, newest segment first, and only the
records around those places are scanned. Of a very large tree, only the part around one message is joined.
"""

from __future__ import annotations

import functools
from array import array
from bisect import bisect_left, bisect_right
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, compress, islice, starmap
from operator import itemgetter
from typing import Any

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.display.formatting import short_name
from zactor.debug.runs.join import MessageJoin, link_effects
from zactor.debug.runs.run_clock import RunClock
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.run_search import BackwardSearch
from zactor.debug.runs.sightings import ProcessScan, Sighting
from zactor.debug.runs.trace import Traces, rows_at
from zactor.message import encode
from zactor.recording.scan import ATTEMPT, FAR, LEFT, OPEN, TIMER, UNSURE, compiled
from zactor.recording.search import EntrySearch, Place

MESSAGES_MAX = 10_000
"""The most messages in a tree. Nobody reads more."""

CAUSES_MAX = 20
"""The most causes that are shown above a message in a tree that is too large.

A timer that sets itself again makes such a tree, since all its ticks and their effects share a root.
"""

MARGINS = (256, 8192, 200_000, 1 << 62)
"""So many further records are scanned on each attempt, until no message is open. Only the compiled scan reads all."""

FRAMES_MAX = 2000
"""So many messages of each scan compare the clocks of hosts, whatever their roots."""

EARLIER_NS = 10**9
"""The search goes back to so long before a request's first message. Stamps lag, and clocks differ."""

ATTEMPTS_NS = 60 * 10**9
"""A client's message to an entity is known only from its attempts. The search looks so far for an earlier attempt."""

Label = tuple[str, str, bool]
"""What alike messages share: the wire name, the target, and whether they are timers."""


class RootRows:
    """The rows of a root in each recording, with the cause of each message. No row is joined yet."""

    def __init__(self, traces: Traces, root: int) -> None:
        self._traces = traces
        self.root = root
        self.rows: dict[ProcessScan, Sequence[int]] = {}
        search = traces.begin_search()
        segments = _since_first_message(search, root)
        self._scan(segments, {file for file, _ in segments})
        older = search.back_to(lambda: 0, self._missed()) if any(search.since_ns.values()) else ()
        more = [(file, number) for file, number in older if next(file.places_with(encode(root), number), None)]
        self._scan(segments + more, {file for file, _ in more})
        self.causes: dict[int, int] = dict(self.fields("id", "cause"))

    def fields(self, *fields: str) -> Iterator[tuple[Any, ...]]:
        """Return some fields of each row. Names are given as texts."""

        def values(scan: ProcessScan, field: str) -> Iterator[Any]:
            found = map(scan.table.column(field).__getitem__, self.rows[scan])
            return map(scan.names.__getitem__, found) if field in ("kind", "target") else found

        return chain.from_iterable(zip(*(values(scan, each) for each in fields), strict=True) for scan in self.rows)

    def sightings(self, wanted: set[int]) -> list[Sighting]:
        """Return the sightings of the messages with some ids."""
        found: list[Sighting] = []
        for scan, indices in self.rows.items():
            ids = map(scan.table.column("id").__getitem__, indices)
            found += map(scan.sighting, compress(indices, map(wanted.__contains__, ids)))
        return found

    def _missed(self) -> set[str]:
        """Return the processes that lack a message. With a wrong clock, its segment may only seem to be too old."""
        sent, got = Counter[str](), Counter[str]()
        for (target, flags), count in Counter(self.fields("target", "flags")).items():
            (sent if flags & LEFT else got)[target] += count if flags & FAR else 0
        return set(map(self._traces.process_of, sent - got))

    def _scan(self, segments: list[tuple[EntrySearch, int]], files: set[EntrySearch]) -> None:
        needle = encode(self.root)
        self.rows = {scan: indices for scan, indices in self.rows.items() if scan.file not in files}
        for file in filter(files.__contains__, self._traces.recordings.files.values()):
            numbers = sorted(number for each, number in segments if each is file)
            first = next(file.places_with(needle, numbers[0]), (numbers[0], 0))
            last = next(file.places_back(needle, numbers), first)
            back = MARGINS[0]
            for ahead in MARGINS if compiled() else MARGINS[:-1]:
                start, end = file.before(first, back), file.behind(last, ahead)
                scan = ProcessScan(self._traces, file, file.scan_between(start, end), start)
                scan.is_to_end = end == file.end()
                indices = array("I", scan.table.where("root", {self.root}))
                flags = set(map(scan.table.column("flags").__getitem__, indices))
                is_unsure = any(each & UNSURE for each in flags)
                if not is_unsure and (scan.is_to_end or not any(each & OPEN for each in flags)):
                    break
                back *= 32 if is_unsure else 1
            self.rows[scan] = indices


class RequestTree:
    """The messages of a root, each with its `effects`. `top` is the first one, and `asked` has the id `number`.

    Of more than `MESSAGES_MAX`, the tree has only the last causes of `asked` and its first effects, `part_max` in all.
    The internal messages of shards are left out.
    """

    def __init__(self, traces: Traces, root: int, number: int, part_max: int = 0) -> None:
        rows = RootRows(traces, root)
        self.left_out: Counter[tuple[str, str]] = Counter()
        """How many messages are left out, by name and node."""
        self.cut_causes: set[int] = set()
        """The messages of which an effect is left out that is no timer."""
        self._earlier: dict[int, int] = {}
        is_large = len(rows.causes) > MESSAGES_MAX
        wanted = self._part_of(rows, number, part_max or MESSAGES_MAX) if is_large else set(rows.causes)
        sightings = sorted(rows.sightings(wanted), key=lambda each: each.row.id != number)
        self._sightings = sightings
        others = rows.rows if any(traces.hosts.values()) else ()
        frames = (scan.sighting(each) for scan in others for each in islice(scan.flagged(FAR), FRAMES_MAX))
        self.clock = RunClock(traces, [*sightings, *frames])
        sharded = {each["name"] for each in traces.instances() if "sharding" in each}
        messages = [
            each
            for each in MessageJoin(traces).messages(sightings, {root})
            if each.id in (root, number)
            or not (_is_of_copies(each.sender, sharded) or _is_of_copies(each.target, sharded))
        ]
        self.top = _find(messages, root, root)
        self.asked = _find(messages, number, root)
        _place_stored(messages, self.top)
        self.causes = link_effects(messages)
        """The cause of each message. A message whose cause is in no recording stands below `top`."""
        for message in messages:
            message.earlier = self._earlier.get(message.id, 0)
            if message is not self.top and message not in self.causes:
                self.causes[message] = self.top
                self.top.effects.append(message)
        self.top.effects.sort(key=lambda each: (each.id, each.target))

    def places(self, messages: list[RunMessage]) -> dict[EntrySearch, tuple[Place, Place]]:
        """Return the first and the last record that each recording has of some messages."""
        ids = {each.id for message in messages for each in (message, *message.tries)}
        records: dict[ProcessScan, list[int]] = {}
        for seen in self._sightings:
            if seen.row.id in ids:
                records.setdefault(seen.scan, []).extend((seen.row.first, seen.row.last))
        return {
            scan.file: (scan.file.behind(scan.start, min(own)), scan.file.behind(scan.start, max(own)))
            for scan, own in records.items()
        }

    def _part_of(self, rows: RootRows, number: int, part_max: int) -> set[int]:
        """Choose the root, the message `number`, its last causes and its first effects, and count the others."""
        causes = rows.causes
        wanted = {rows.root, number}
        oldest = number
        while len(wanted) < CAUSES_MAX and (oldest := causes.get(oldest, 0)) and oldest not in wanted:
            wanted.add(oldest)
        by_cause = sorted(sorted(causes), key=causes.__getitem__)  # far quicker than a list of effects for each message
        waiting = deque([number])
        while waiting and len(wanted) < part_max:
            cause = waiting.popleft()
            start, end = (find(by_cause, cause, key=causes.__getitem__) for find in (bisect_left, bisect_right))
            waiting += by_cause[start:end]
            wanted.update(by_cause[start:end][: part_max - len(wanted)])
        label_of = functools.cache(lambda kind, target, flags: (kind, target, bool(flags & TIMER)))
        ids = map(itemgetter(0), rows.fields("id"))
        labels: dict[int, Any] = dict.fromkeys(causes)  # this shares the keys
        labels.update(zip(ids, starmap(label_of, rows.fields("kind", "target", "flags")), strict=True))
        self._earlier[oldest] = _ticks_before(oldest, rows, labels)
        for each in wanted:
            labels.pop(each, None)
        for (kind, target, _), count in Counter(labels.values()).items():  # replicas and entities count as their node
            self.left_out[short_name(kind), target.partition(":")[0].partition("/")[0]] += count
        cut = compress(causes, map(wanted.__contains__, causes.values()))
        self.cut_causes = {causes[each] for each in cut if each in labels and not labels[each][2]}
        return wanted


def _ticks_before(number: int, rows: RootRows, labels: dict[int, Label]) -> int:
    """Return how many earlier ticks of the same timer led to a message, without the root."""
    label = labels.get(number)
    count = 0
    while label and label[2] and (number := rows.causes[number]) != rows.root and labels.get(number) == label:
        count += 1
    return count


def _since_first_message(search: BackwardSearch, root: int) -> list[tuple[EntrySearch, int]]:
    """Return the segments that contain a root. The search goes back until it has passed the root's first message."""
    starts: list[int] = []
    segments = []
    for file, number in search.back_to(lambda: min(starts, default=0)):
        # No record of a process contains the root before the record with the first message.
        for place in islice(file.places_with(encode(root), number), 1):
            segments.append((file, number))
            for _, row in rows_at(file, [place]):
                if row.id == root and (row.flags & FAR or row.handled):
                    starts.append((row.stamp & WALL_MASK) - EARLIER_NS)
                elif row.cause == root and row.flags & ATTEMPT:
                    starts.append((row.stamp & WALL_MASK) - ATTEMPTS_NS)
    return segments


def _find(messages: list[RunMessage], number: int, root: int) -> RunMessage:
    """Return the message with an id, or with such an attempt. One that is known only as a cause of others is added."""
    found = (each for each in messages if each.id == number or any(own.id == number for own in each.tries))
    if (message := min(found, key=lambda each: each.target, default=None)) is None:
        messages.append(message := RunMessage(number, 0, root, "", "", "", note="not known: it is in no recording"))
    return message


def _place_stored(messages: Iterable[RunMessage], top: RunMessage) -> None:
    """Correct the causes of the timers and messages that an entity had stored, which keep only their root.

    The new cause is the last message of this root that the entity handled before.
    """
    last: dict[str, int] = {}
    for each in sorted(messages, key=lambda each: (each.handled_ns or each.sent_ns or 1 << 64, each.id)):
        if each.cause == top.id and each.sender in last and top.target != each.sender:
            each.cause = last[each.sender]
        if each.handled_ns is not None and (each.tries or (each.is_timer and each.target in last)):
            last[each.target] = each.id


def _is_of_copies(name: str, sharded: set[str]) -> bool:
    """Return whether an actor is an internal child that keeps the shards of one of the `sharded` instances."""
    return name.partition("/shards")[0] in sharded and name not in sharded
