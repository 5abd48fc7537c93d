"""Lays out all messages of a run as numpy columns, ordered by the time of sending, for the viewer and the export.

A run may have millions of messages, and `join.py` takes microseconds for each. So only the unusual ones are joined:
those with an error, without an end, near their deadline, or in the log. Any other message was handled or answered.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.display.envelopes import form_of
from zactor.debug.display.formatting import Fields, unwrap, wire_of
from zactor.debug.request.arrival import ROUNDING_NS
from zactor.debug.request.listing import VIEWER
from zactor.debug.request.sentences import note_of
from zactor.debug.runs.clocks import Column, RecordedClock
from zactor.debug.runs.coverage import FOREVER_NS, UNDER_WAY_NS
from zactor.debug.runs.join import MessageJoin
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.sightings import ProcessScan
from zactor.debug.runs.trace import Traces
from zactor.debug.runs.verdicts import Fate
from zactor.recording import scan as bits
from zactor.recording.scan import ASK, ATTEMPT, FAR, FOR_ENTITY, LEFT, OPEN, MessageRow

BLOCK = 2048

_TYPES = {"id": "u8", "cause": "u8"} | dict.fromkeys(("sender", "target", "kind", "flags"), "u4")
_TIMES = ("sent", "framed", "handled", "answered", "settled")

_TROUBLES = bits.ERROR | bits.DEAD | bits.WITHDRAWN | bits.CANCELLED


class Ending(NamedTuple):
    """A stored fate, with the words that a trace has for it."""

    outcome: Fate
    text: str = ""


class Messages:
    """The table of all messages of a run. Times are nanoseconds since 1970, or 0 if unknown.

    `sender`, `target` and `kind` are indices into `names`, and `ending` is one into `endings`. `answered` is when the
    answer left, and `settled` is when the asker took its result. A message to an entity has a row for each attempt.
    """

    def __init__(self, traces: Traces, scans: list[ProcessScan], clocks: list[RecordedClock]) -> None:
        self.contents = traces.contents
        self._traces = traces
        self._join = MessageJoin(traces)
        self._scans = scans
        self._clocks = clocks
        self._starts = np.cumsum([0, *(len(scan.table) for scan in scans)])  # all rows of all scans are numbered
        self.names = list(dict.fromkeys(name for scan in scans for name in scan.names))
        self._numbers = {name: index for index, name in enumerate(self.names)}
        self.homes: dict[int, str] = {}
        """For the name of an entity: the instance that has served it. Each such instance gives it a name of its own."""
        ids, flags, targets, causes = _each(self._fields(), ("id", "flags", "target", "cause"))
        is_attempt = flags & ATTEMPT != 0
        self._keys = np.where(is_attempt, causes, ids) if is_attempt.any() else ids  # the id of each row's message
        main, left = self._paired(ids, flags, targets)
        self._sorted_ids = ids[main]
        sent, came = self._sending(main, left, flags[main])
        order = np.argsort(sent, kind="stable")
        self._by_id = np.empty(len(order), "i4")  # the row of each entry of `_sorted_ids`
        self._by_id[order] = np.arange(len(order), dtype="i4")
        for column in (main, left, sent, came):
            column[:] = column[order]
        self._main, self._left, self.sent, self.came = main, left, sent, came
        self.id, self.flags, self.target, self.cause = (each[main] for each in (ids, flags, targets, causes))
        self.sender, self.kind, self.handled, self.answered = _each(
            self._fields(main), ("sender", "kind", "handled", "answered")
        )
        asks = np.flatnonzero(self.flags & ASK)
        self.settled = np.zeros(len(order), "i8")
        self.settled[asks] = self._fields(self._left[asks])("settled")
        np.copyto(self.answered, self.settled, where=self.answered == 0)
        self.endings = [Ending("handled"), Ending("answered")]
        self.ending = (self.flags & (ASK | bits.KEPT) == ASK).astype("u4")
        is_unusual = self._is_unusual(flags)
        self._attempts: dict[int, list[int]] = {}
        self._place_entities(ids, flags, causes, is_unusual)
        self._store_fates(np.flatnonzero(is_unusual))
        self._open_envelopes()

    def __len__(self) -> int:
        return len(self.id)

    def find(self, number: int, target: str | None = None) -> list[int]:
        """Return the rows of the message with the id `number`: for all receivers, or only for `target`."""
        key = np.uint64(number % 2**64)
        rows = self._by_id[self._sorted_ids.searchsorted(key) : self._sorted_ids.searchsorted(key, "right")].tolist()
        ends = ((row, self.target.item(row)) for row in rows or self._attempts.get(number, [])[::-1])
        return [row for row, end in ends if target in (None, self.names[end], self.homes.get(end))]

    def sent_between(self, since_ns: int, until_ns: int) -> range:
        """Return the rows of the messages that were sent between two times, both included."""
        return range(self.sent.searchsorted(since_ns), self.sent.searchsorted(until_ns, "right"))

    def causes(self) -> Column:
        """Return the row of each message's cause, or -1."""
        found = _match(self._sorted_ids, self.target[self._by_id], self.cause, self.sender)
        return np.where(found < 0, -1, self._by_id[found]).astype("i4")

    def fields(self, row: int) -> Fields:
        """Return the fields of the message in a row, as texts."""
        return self.contents.fields(*self._content(row))

    def text(self, row: int) -> str:
        """Return the message in a row as one line, such as `Deposit(cents=2500)`."""
        return self.contents.text(*self._content(row))

    def answer(self, row: int) -> str | None:
        """Return the asker's result for the message in a row as text, or None if none was recorded."""
        kind, _, ends = self._content(row)
        for scan, own in map(self._row, (self._left.item(row), self._main.item(row))):
            if own.answer:
                return self.contents.answer(
                    kind, scan.table.body(own.answer), ends, is_error=own.flags & bits.ERROR != 0
                )
        return None

    def ending_of(self, row: int) -> Ending:
        """Return the stored fate of the message in a row."""
        return self.endings[int(self.ending[row])]

    def joined(self, rows: Iterable[int]) -> dict[int, RunMessage]:
        """Return the messages in some rows. The last attempt for an entity stands for its message."""
        mains = self._main[list(rows := list(rows))]
        numbers = np.flatnonzero(_is_among(self._keys, self._keys[mains]))
        files = self._starts.searchsorted(numbers, "right") - 1
        places = zip(files.tolist(), (numbers - self._starts[files]).tolist(), strict=True)
        found: dict[tuple[int, str], RunMessage] = {}
        for message in self._join.messages(self._scans[file].sighting(index) for file, index in places):
            last = (message, *message.tries)[-1]
            found |= {(each.id, each.target): each for each in message.tries} | {(last.id, last.target): message}
        return {
            row: found[own.id, scan.names[own.target]]
            for row, (scan, own) in zip(rows, map(self._row, mains.tolist()), strict=True)
        }

    # --- the rows of the scans
    def _row(self, number: int) -> tuple[ProcessScan, MessageRow]:
        file = int(self._starts.searchsorted(number, "right")) - 1
        return self._scans[file], self._scans[file].table.row(number - self._starts.item(file))

    def _content(self, row: int) -> tuple[str, bytes, tuple[str, str]]:
        scan, own = self._row(self._main.item(row))
        return scan.names[own.kind], scan.table.body(own.body), (scan.names[own.target], scan.names[own.sender])

    def _fields(self, numbers: Column | None = None) -> Callable[[str], Column]:
        """Return a function that gives one field of some or all rows of the scans, with the run's names and times."""
        picks: list[tuple[Any, Any]] = [(slice(*each), slice(None)) for each in pairwise(self._starts)]
        if numbers is not None:
            files = (self._starts.searchsorted(numbers, "right") - 1).astype("u2")
            parts = np.split(np.argsort(files, kind="stable"), np.cumsum(np.bincount(files, minlength=len(picks))))
            picks = [(part, numbers[part] - start) for part, start in zip(parts, self._starts, strict=True)]

        def field(name: str) -> Column:
            found = np.empty(self._starts[-1] if numbers is None else len(numbers), _TYPES.get(name, "i8"))
            for scan, clock, (places, rows) in zip(self._scans, self._clocks, picks, strict=False):
                part = np.asarray(scan.table.column(name)).view(found.dtype)[rows]
                if name in ("sender", "target", "kind"):
                    part = np.array([self._numbers[each] for each in scan.names], "u4")[part]
                found[places] = clock.true(part) if name in _TIMES else part
            return found

        return field

    def _paired(self, ids: Column, flags: Column, targets: Column) -> tuple[Column, Column]:
        """Return, by id, each message's row at its receiver or else at its sender, and the other way round."""
        is_viewer = np.array([name.startswith(VIEWER) for name in self.names], bool)
        is_shown = ~(is_viewer[self._fields()("sender")] | is_viewer[targets]) if is_viewer.any() else True
        got = np.flatnonzero((flags & LEFT == 0) & is_shown)
        got = got[np.argsort(ids[got], kind="stable")]
        sent = np.flatnonzero((flags & LEFT != 0) & is_shown)
        if (is_routed := flags[sent] & FOR_ENTITY != 0).any():  # the attempts stand for such a message, if it has any
            sent = sent[~(is_routed & _is_among(ids[sent], self._keys[flags & ATTEMPT != 0]))]
        places = _match(ids[got], targets[got], ids[sent], targets[sent])
        left = got.copy()
        left[places[places >= 0]] = sent[places >= 0]
        alone = sent[places < 0]
        alone = alone[np.lexsort((targets[alone], ids[alone]))]
        is_last = np.ones(len(alone), bool)
        is_last[:-1] = (np.diff(ids[alone]) != 0) | (np.diff(targets[alone]) != 0)
        alone = alone[is_last]  # a frame may have been sent several times
        places = ids[got].searchsorted(ids[alone])
        return np.insert(got, places, alone), np.insert(left, places, alone)

    def _sending(self, main: Column, left: Column, flags: Column) -> tuple[Column, Column]:
        """Return when each message was sent, and when it came. Of a sender that is not recorded, the stamp counts."""
        sent = self._fields(left)("sent")
        came = np.where(flags & LEFT, 0, self._fields(main)("framed"))
        if len(unknown := np.flatnonzero(sent == 0)):
            stamps, handled = map(self._fields(main[unknown]), ("stamp", "handled"))
            first_ns = min((each.times.item(0) for each in self._clocks if len(each.times)), default=0)
            sent[unknown] = np.where(flags[unknown] & FAR, stamps & WALL_MASK, np.where(handled, handled, first_ns))
        np.copyto(sent, came, where=(came != 0) & (came < sent))  # the clocks of two computers differ
        np.copyto(came, sent, where=flags & (FAR | LEFT) == 0)
        return sent, came

    # --- fates
    def _is_unusual(self, all_flags: Column) -> Column:
        flags = self.flags
        found: Column = (flags | all_flags[self._left]) & _TROUBLES != 0
        found |= (flags & (OPEN | LEFT) != 0) & (self.settled == 0)
        found |= _is_among(self.id, np.fromiter(self._join.logged, "u8"))
        unheard = np.flatnonzero((flags & (FAR | ASK) == FAR | ASK) & (self.settled == 0))
        stamps, times_left = map(self._fields(self._main[unheard]), ("stamp", "time_left"))
        found[unheard] |= self.answered[unheard] - np.minimum(self.sent[unheard], stamps) >= times_left - ROUNDING_NS
        for file, scan in enumerate(self._scans):  # a tell needs the end of its turn, and the log
            if since_ns := self._traces.times.logged_since_ns(scan.process) if scan.has_times else FOREVER_NS:
                is_own = (self._starts[file] <= self._main) & (self._main < self._starts[file + 1])
                found |= is_own & (self.handled < since_ns) & (flags & ASK == 0)
        return found

    def _store_fates(self, rows: Column) -> None:
        """Join the messages in some rows. Of tells with equal facts, one stands for all, unless its handler runs."""
        times = self._traces.times
        borders = [each for gap in times.all_gaps() for each in (gap.since_ns - UNDER_WAY_NS, gap.until_ns)]
        borders += {times.restarted_ns(scan.process) for scan in self._scans}
        periods = np.sort(np.array(borders, "i8")).searchsorted(self._fields(self._main[rows])("framed"), "right")
        files = self._starts.searchsorted(self._main[rows], "right")
        kinds = ((files * len(self.names) + self.target[rows]) * (len(borders) + 1) + periods) * FOR_ENTITY * 2
        is_running = (self.flags[rows] & OPEN != 0) & (self.handled[rows] != 0)
        is_alike = (self.flags[rows] & (ASK | FOR_ENTITY) == 0) & ~is_running & (self._traces.trial is None)
        is_alike &= ~_is_among(self.id[rows], np.fromiter(self._join.logged, "u8"))
        _, firsts, groups = np.unique(np.where(is_alike, kinds + self.flags[rows], -1 - rows), True, True)
        indices = {each: index for index, each in enumerate(self.endings)}
        found = self.joined(rows[firsts].tolist()).values()
        endings = [indices.setdefault(Ending(each.fate, note_of(each)), len(indices)) for each in found]
        self.ending[rows] = np.array(endings, "u4")[groups]
        self.endings = list(indices)

    # --- entities and envelopes
    def _place_entities(self, ids: Column, flags: Column, causes: Column, is_unusual: Column) -> None:
        """Let attempts go to their entities, with the causes and the troubles of their messages."""
        hosts = [
            {each.node: each.name for each in scan.file.about.instances if each.sharding is not None}
            for scan in self._scans
        ]
        entities: dict[tuple[str, str], int] = {}

        def number_of(address: str, host: str) -> int:
            if (address, host) not in entities:
                entities[address, host] = len(self.names)
                self.homes[len(self.names)] = host
                self.names.append(address)
            return entities[address, host]

        is_entity = np.array(
            [any(name.partition(":")[0] in each for each in hosts) and ":" in name for name in self.names], bool
        )
        for column in (self.sender, self.target):
            for row in np.flatnonzero(is_entity[column] & (self.flags & FOR_ENTITY == 0)).tolist():
                address = self.names[column.item(row)]
                file = self._starts.searchsorted(self._left[row], "right")
                if host := hosts[file - 1].get(address.partition(":")[0]):
                    column[row] = number_of(address, host)
        routed = {ids.item(each): each for each in np.flatnonzero(flags & FOR_ENTITY).tolist()}
        attempts = self._by_id[self.flags[self._by_id] & ATTEMPT != 0]
        for row in attempts.tolist():
            scan, own = self._row(self._main.item(row))
            self._attempts.setdefault(own.cause, []).append(row)
            if own.ended and (place := scan.names[own.place]).startswith(":"):
                host = scan.names[own.target]
                self.target[row] = number_of(host.partition("/")[0] + place, host)
            if (number := routed.get(own.cause)) is None:
                self.cause[row] = 0 if own.cause == own.root else own.root
            else:
                self.cause[row] = causes[number]
                is_unusual[row] |= flags.item(number) & (ASK | bits.KEPT | OPEN | _TROUBLES) != ASK

    def _open_envelopes(self) -> None:
        """Give each row that wraps a user's message that message's `kind`."""
        numbers = self._numbers
        envelopes = [number for name, number in numbers.items() if form_of(wire_of(name)).message]
        for row in np.flatnonzero(np.isin(self.kind, envelopes)).tolist():
            if (inner := unwrap(*self._content(row)[:2])) is not None:
                kind = inner.wire + inner.mark
                if kind not in numbers:
                    numbers[kind] = len(self.names)
                    self.names.append(kind)
                self.kind[row] = numbers[kind]


def _each(field: Callable[[str], Column], names: Iterable[str]) -> list[Column]:
    """Return some columns, which two threads make."""
    with ThreadPoolExecutor(2) as pool:
        return list(pool.map(field, names))


def _is_among(ids: Column, wanted: Column) -> Column:
    """Return `np.isin(ids, wanted)`, without sorting the many `ids`."""
    if not len(wanted):
        return np.zeros(len(ids), bool)
    wanted = np.sort(wanted)
    found: Column = wanted.take(wanted.searchsorted(ids), mode="clip") == ids
    return found


def _search(ids: Column, wanted: Column) -> Column:
    """Return `ids.searchsorted(wanted)`, faster: neighbours have close ids, so a block needs only a slice of `ids`."""
    found = np.empty(len(wanted), "i8")
    for start in range(0, len(wanted), BLOCK):
        block = wanted[start : start + BLOCK]
        low, high = ids.searchsorted([block.min(), block.max()])
        found[start : start + BLOCK] = low + ids[low:high].searchsorted(block)
    return found


def _match(ids: Column, actors: Column, wanted: Column, wanted_actors: Column) -> Column:
    """Return the index of each wanted pair (id, actor) among the given pairs, or -1. `ids` must be sorted."""
    if not len(ids):
        return np.full(len(wanted), -1)
    at = np.minimum(_search(ids, wanted), len(ids) - 1)
    has_id = ids[at] == wanted
    found: Column = np.where(has_id & (actors[at] == wanted_actors), at, -1)
    others = np.flatnonzero(has_id & (found < 0))
    if len(others):  # copies of a published message share an id: the id's first index and the actor form the key
        keys = ids.searchsorted(ids) << 32 | actors
        order = np.argsort(keys, kind="stable")
        wanted_keys = at[others] << 32 | wanted_actors[others]
        at = order[np.minimum(keys.searchsorted(wanted_keys, sorter=order), len(ids) - 1)]
        found[others] = np.where(keys[at] == wanted_keys, at, -1)
    return found
