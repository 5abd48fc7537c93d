"""Opens the recordings and logs of a run, and finds the ids of messages in them: by type, by entity, or by trace id.

A message has an id that is unique in the run. It also carries its *cause* (the id of the message whose handler sent it)
and its *root* (the id of the request's first message). A recording can be huge, so `Traces` searches the files for
bytes, newest segment first, and scans only those records. `request/tree.py` then selects the messages of a root.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.display.envelopes import form_of
from zactor.debug.display.formatting import CARRIERS, Contents, short_name, unwrap, wire_of
from zactor.debug.request.turns import letters_of
from zactor.debug.runs.coverage import RecordedTimes, last_turn
from zactor.debug.runs.run_search import BackwardSearch, RunRecordings
from zactor.debug.runs.sim_info import TrialNote
from zactor.logs.reading.runlog import Event, events_with, own_events
from zactor.logs.reading.where import WhereCondition, check_fields, paths_in
from zactor.message import SEQUENCE_BITS, encode, format_id, parse_id
from zactor.recording.entities import HANDLED, HandledRow
from zactor.recording.fields import named
from zactor.recording.file import (
    ACTOR,
    HEAD_ABOUT,
    HEAD_FORMAT,
    HEAD_PROCESS,
    INPUT,
    INPUT_TAG,
    INPUT_VALUES,
    KIND,
    OLDEST_FORMAT,
    RECEIVED,
    SENT,
    STAMP,
    TURN,
)
from zactor.recording.scan import MessageRow, RecordingScan, compiled
from zactor.recording.search import EntrySearch, Place
from zactor.values.texts.event_names import own_name

RUN_BITS = 16
"""A run of messages is recorded with its first id alone (`recording/rows.py`), and has fewer than 2 ** 16 messages."""

MISSES_MAX = 256
"""A name may be part of a frequent longer one. After so many such records, one scan tells if their segment has it."""

LOGGED = (
    *("dead_letter", "handler_failed", "handler_cut_off", "refused"),
    *("process_crashed", "process_stood_still", "process_blocked"),
)
_MAY_HAVE_LOGGED = re.compile(f'vent":"(?:{"|".join(LOGGED)})"'.encode()).search  # a rare first letter is quick
"""The log events that add to the recordings."""


class Traces:
    """The recordings of a run, and the logs in the same folder. Only a run without recordings needs the `folder`.

    If `is_running`, the run goes on, so an unhandled message is not yet lost. `problems` has a sentence for each
    unreadable recording. With the `trial` of a simulation, messages have true times.
    """

    def __init__(
        self,
        recordings: list[Path],
        *,
        is_running: bool = False,
        trial: TrialNote | None = None,
        folder: Path | None = None,
    ) -> None:
        self.trial = trial
        self.folder = folder or recordings[0].parent
        self.recordings = RunRecordings(self.folder, recordings)
        self.times = RecordedTimes(self.recordings)
        self.is_running = is_running
        self.hosts: dict[str, str] = {}
        """The host of each process that does not run on the launcher's computer."""
        self.problems = self.recordings.problems
        self.damaged: set[str] = set()
        """The processes in whose recordings the list of requests has met damage."""
        self._heads = [file.head for file in self.recordings.files.values()]
        self._search: BackwardSearch | None = None
        self._logged: dict[str, list[Event]] = {}

    def begin_search(self) -> BackwardSearch:
        """Return a new search of the recordings. From now on, the logs are read only as far back as it has got."""
        self._search = BackwardSearch(self.recordings)
        self._logged = {}
        return self._search

    def logs(self) -> Iterator[bytes]:
        """Yield the log files in blocks of lines, at least since the oldest segment of the last search."""
        return self.recordings.logs(self._search)

    def logged(self, name: str, process: str = "") -> list[Event]:
        """Return the events of those logs that have one of the names in `LOGGED`: all, or those of one process."""
        if not self._logged:
            self._logged = {each: [] for each in LOGGED}
            for content in filter(_MAY_HAVE_LOGGED, self.logs()):
                for each, events in self._logged.items():
                    events += own_events(content, each)
        return [event for event in self._logged[name] if not process or event.get("process") == process]

    def _files(self) -> Iterable[EntrySearch]:
        return self.recordings.files.values()

    def _newest_first(self) -> Iterator[tuple[EntrySearch, int]]:
        return BackwardSearch(self.recordings).back_to(lambda: 0)

    def present_ns(self, process: str, reading_ns: int, stamp: int) -> int:
        """Return what the monotonic clock of a running process shows now, from a reading with its stamp.

        The processes of this host share that clock with the reader, however wrong their wall clocks are.
        """
        if not self.hosts.get(process) and self.recordings.opened_ns >= reading_ns:
            return self.recordings.opened_ns
        return reading_ns + max(0, self.recordings.now_ns - (stamp & WALL_MASK))

    def lacks_times(self) -> bool:
        """Return whether a recording is of the format that does not have the ends of turns."""
        return any(head[HEAD_FORMAT] == OLDEST_FORMAT for head in self._heads)

    def instances(self) -> Iterator[dict[str, Any]]:
        """Yield the description of each node instance in the heads of the recordings."""
        for head in self._heads:
            yield from head[HEAD_ABOUT]["instances"]

    def process_of(self, actor: str) -> str:
        """Return the process of an actor, or of the actor's nearest ancestor, or "" if no recording names either."""
        while actor and actor not in self._processes:
            actor = actor.rpartition("/")[0]
        return self._processes.get(actor, "")

    def is_switched_off(self, actor: str) -> bool:
        """Return whether an actor has `record: off` in a recorded process, which has its frames but not its turns."""
        return bool(self._switched_off) and f"{actor}/".startswith(self._switched_off)

    @functools.cached_property
    def _switched_off(self) -> tuple[str, ...]:
        """The beginnings of the names of those actors and of their children. A simulation records all actors."""
        names = {f"{each['name']}/" for each in self.instances() if each.get("record") == "off"}
        return tuple(names) if self.trial is None else ()

    @functools.cached_property
    def _processes(self) -> dict[str, str]:
        return {each["name"]: head[HEAD_PROCESS] for head in self._heads for each in head[HEAD_ABOUT]["instances"]}

    @functools.cached_property
    def contents(self) -> Contents:
        """The layouts and handlers of the run's messages."""
        return Contents(file.about for file in self._files())

    @functools.cached_property
    def simulated_until_ns(self) -> int:
        """The true time of a simulation's last turn in any process. Whatever is still open lasts until then."""
        assert self.trial is not None
        turns = ((file.head[HEAD_PROCESS], last_turn(file)) for file in self._files())
        times = (self.trial.true_ns(process, turn.now) for process, turn in turns if turn)
        return self.trial.wall_ns + max(times, default=0)

    def root_of(self, number: int) -> int | None:
        """Return the root of the message with the id `number`, or None if no recording or log has that message."""
        if number >> SEQUENCE_BITS == 0:
            return None  # no process has the number 0, and so short an id would match too many bytes
        needles = list(_needles_around(number))
        newest = [(file, len(file.segments) - 1) for file in self._files()]
        # A recent message in a run is looked for by its nearest ids, before its own id is looked for in older segments.
        passes = [(each, newest) for each in needles[:3]] + [(each, self._newest_first()) for each in needles]
        for needle, segments in passes:
            rows = (row for file, each in segments for _, row in rows_at(file, file.places_with(needle, each)))
            for row in rows:
                if number in (row.id, row.cause, row.root):
                    return row.root
        for content in self.recordings.logs():  # a dead letter that never left its process is only logged
            for event in events_with(content, f'"id":"{format_id(number)}"'.encode()):
                if own_name(event) == "dead_letter" and "root" in event:
                    return parse_id(event["root"])
        return None

    def last_of(self, name: str, conditions: Sequence[WhereCondition] = ()) -> int | None:
        """Return the id of the last message of a type that fits `conditions`, or None.

        `name` is a wire name, a class name, or a command of a state machine. A command counts only if no message of
        that name fits. Raises `UserError` if a condition names a field that the type lacks.
        """
        paths = self.contents.paths(name) if conditions else set()
        if paths and name not in self.contents.commands():  # a field within a dict is not in the layout
            check_fields([each for each in conditions if "." not in each.field], paths, f"{name} has no")
        found = self._last_row(name, conditions, paths, is_command=False)
        if found is None and name in self.contents.commands():
            found = self._last_row(name, conditions, paths, is_command=True)
        if found is None and paths:
            check_fields(conditions, paths, f"{name} has no")
        return None if found is None else found.id

    def text_of(self, number: int) -> str | None:
        """Return the message with the id `number` in one line, or None if no recording has its content."""
        for file, segment in self._newest_first():  # later records of a segment only name it as a cause or a root
            for scan, row in rows_at(file, islice(file.places_with(encode(number), segment), 1)):
                if row.id == number:
                    ends = scan.names[row.target], scan.names[row.sender]
                    return self.contents.text(scan.names[row.kind], scan.body(row.body), ends)
        return None

    def requests_of(self, address: str) -> list[tuple[int, int]]:
        """Return each request that reached an entity, oldest first, as (root, id of the first message there)."""
        found: list[tuple[int, int, int]] = []
        for file in self._files():
            for _, entry in file.find(encode(address)):
                if entry[KIND] == INPUT and entry[ACTOR] == address and entry[INPUT_TAG] in (HANDLED, "timer"):
                    handled = named(HandledRow, entry[INPUT_VALUES])
                    if handled.wire:  # the end of a turn has no wire name
                        found.append((entry[TURN][STAMP], handled.root, handled.id))
        first: dict[int, int] = {}
        for _, root, number in sorted(found, key=lambda each: each[0]):
            first.setdefault(root, number)
        return list(first.items())

    def roots_in_trace(self, trace_id: str) -> list[int]:
        """Return the roots of the messages of a W3C trace, oldest first. Frames and log events have the trace id."""
        wanted = bytes.fromhex(trace_id)
        found: list[tuple[int, int]] = []  # the stamp, and the root
        for file in self._files():
            for _, entry in file.find(wanted):
                if entry[KIND] in (RECEIVED, SENT):
                    letters = (letter for _, letter in letters_of(entry))
                    found += [(each.hlc, each.root) for each in letters if (each.trace or b"").startswith(wanted)]
        for content in self.recordings.logs():
            for event in events_with(content, f'"trace_id":"{trace_id}"'.encode()):
                if isinstance(event.get("root_id"), str):
                    found.append((event["hlc"], parse_id(event["root_id"])))
        return list(dict.fromkeys(root for _, root in sorted(found)))

    def shown_values(self, name: str, scan: RecordingScan, row: MessageRow) -> list[dict[str, Any]]:
        """Return the fields of a row's message if it has this name, or else those of each such command in it."""
        kind = scan.names[row.kind]
        body = scan.body(row.body)
        if (inner := unwrap(kind, body)) is not None:
            kind, body = inner.wire + inner.mark, inner.body
        if not self.contents.may_show(kind, name):
            return []
        return self.contents.named_values(name, kind, body, (scan.names[row.target], scan.names[row.sender]))

    def _last_row(
        self, name: str, conditions: Sequence[WhereCondition], paths: set[str], *, is_command: bool
    ) -> MessageRow | None:
        """Return the last message of a type that meets `conditions`. With `is_command`, it carries such a command.

        If a condition names a nested field, the nested fields of the messages that were tried are added to `paths`.
        """
        is_deep = any(each.field not in paths for each in conditions)

        @functools.cache
        def may_fit(kind: str) -> bool:
            is_carrier = wire_of(kind) in CARRIERS
            is_envelope = not is_carrier and form_of(wire_of(kind)).message is not None
            return name in (wire_of(kind), short_name(kind)) or is_envelope or (is_carrier and is_command)

        def fits(scan: RecordingScan, row: MessageRow) -> bool:
            shown = self.shown_values(name, scan, row)
            if is_deep:
                paths.update(paths_in(shown))
            return any(all(each.holds(values) for each in conditions) for values in shown)

        def last_in(file: EntrySearch, number: int, needle: str) -> list[MessageRow]:
            for misses, place in enumerate(file.places_back(needle.encode(), [number])):
                rest = (number, 0), (number, place[1] + 1)
                if misses == MISSES_MAX and compiled() and not any(map(may_fit, file.scan_between(*rest).names)):
                    break
                rows = rows_at(file, [place])
                if found := [row for scan, row in rows if may_fit(scan.names[row.kind]) and fits(scan, row)]:
                    return found
            return []

        needles = [short_name(name), *(CARRIERS if is_command else ())]
        last: dict[tuple[Path, str], list[MessageRow]] = {}  # the rows of each recording's last record that has any

        def last_ns() -> int:
            return max((row.stamp & WALL_MASK for rows in last.values() for row in rows), default=0)

        for file, number in BackwardSearch(self.recordings).back_to(last_ns):
            for needle in needles:
                last[file.path, needle] = last.get((file.path, needle)) or last_in(file, number, needle)
        # Of rows with the same time, the last one counts.
        rows = [row for file in self._files() for needle in needles for row in last.get((file.path, needle), ())]
        return max(reversed(rows), key=lambda row: row.stamp & WALL_MASK, default=None)


def rows_at(file: EntrySearch, places: Iterable[Place]) -> Iterator[tuple[RecordingScan, MessageRow]]:
    """Yield the messages of single records. Such a row has only the facts of that record."""
    for number, index in places:
        scan = file.scan_between((number, index), (number, index + 1))
        yield from ((scan, scan.row(each)) for each in range(len(scan)))


def _needles_around(number: int) -> Iterator[bytes]:
    """Yield the bytes to search for an id: the id itself, then ever shorter prefixes, to find the start of its run.

    msgpack writes an id big-endian, and never in a short form, since the upper bits have the number of the process.
    """
    yield encode(number)
    for bits in (8, RUN_BITS):
        for block in (number, number - (1 << bits)):  # the run may begin in the block before
            yield encode(block)[: -bits // 8]
