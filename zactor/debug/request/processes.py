"""Reads the turns of all processes around one request, and finds both ends of a message in them."""

from __future__ import annotations

import functools
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import NamedTuple

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.display.commands import NO_MACHINE
from zactor.debug.request.arrival import DOUBT_NS, PAUSE_MS_MIN, ROUNDING_NS
from zactor.debug.request.turns import BusySpan, ProcessTurns, SeenMessage, named_message
from zactor.debug.runs.process_ends import ProcessEnd, end_of, ends_of
from zactor.debug.runs.run_clock import RunClock
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.trace import Traces, rows_at
from zactor.kernel.formats.timeline import IN_HANDLER
from zactor.kernel.queries.inspection import SLOW_EVERY_NS, SLOW_NS
from zactor.logs.reading.runlog import Event, events_with, time_ns
from zactor.message import encode
from zactor.recording.file import HEAD_PROCESS
from zactor.recording.scan import FAR
from zactor.recording.search import EntrySearch, Place

PLACES_MAX = 32
"""So many of the first records with the id of another request's message are read."""

UNWITNESSED_NS = 3 * 10**9
"""After so long a turn, a thread of the process has logged `process_blocked`, unless it cannot run."""


class Located(NamedTuple):
    """A message in the process that has seen it."""

    turns: ProcessTurns
    message: SeenMessage


class ProcessPause(NamedTuple):
    """A time in which a process was not seen to run. `is_in_turn` means that a handler may have held the GIL."""

    start_ns: int
    end_ns: int
    is_in_turn: bool


class RequestProcesses:
    """The turns between the `places` of each recording, and so many records before as `back` gives for each process."""

    def __init__(
        self,
        traces: Traces,
        clock: RunClock,
        places: Mapping[EntrySearch, tuple[Place, Place]],
        back: Mapping[str, int],
    ) -> None:
        self.traces = traces
        self.clock = clock
        self.read: dict[EntrySearch, ProcessTurns] = {}
        self.end_of = functools.cache(self._end_of)
        self.named = functools.cache(functools.partial(named_message, traces.contents))
        self._back = back
        self._search = functools.cache(self._searched)
        for file, (first, last) in places.items():
            self._open(file, first).read_to(last)

    def _open(self, file: EntrySearch, place: Place) -> ProcessTurns:
        if file not in self.read:
            start = file.after_damage(file.before(place, self._back[file.head[HEAD_PROCESS]]), place)
            self.read[file] = ProcessTurns(file, start, self.clock.of(file, place))
        return self.read[file]

    # --- the two ends of a message
    def received(self, number: int, target: str, process: str = "") -> Located | None:
        """Return a message at its receiver, read up to its end. Give the `process` for another request's message."""
        if self.traces.is_switched_off(target):
            return None
        if process and not any((number, target) in turns.got for turns in self.read.values()):
            self._search(process, number)
        for turns in self.read.values():
            if (message := turns.got.get((number, target))) is not None and message.kind:
                if not message.peer and self.traces.is_switched_off(message.sender):
                    message.is_ask = False  # no recording has its answer, so it ends with its handler, as a tell does
                turns.read_while(functools.partial(_is_open, turns, message))
                return Located(turns, message)
        return None

    def receiver_of(self, message: RunMessage) -> Located | None:
        """Return a message at its receiver. For an entity, return the last attempt that arrived."""
        found = (self.received(each.id, each.target) for each in reversed(message.tries or [message]))
        return next(filter(None, found), None)

    def sent(self, number: int) -> Located | None:
        """Return a message for another process or for an entity, in the process of its sender."""
        found = next((Located(each, each.sent[number]) for each in self.read.values() if number in each.sent), None)
        return None if found is None or self.traces.is_switched_off(found.message.sender) else found

    def origin(self, got: Located) -> Located | None:
        """Return a received message in the process of its sender, if that is recorded."""
        message = got.message
        if not message.peer:
            return None if self.traces.is_switched_off(message.sender) else got
        for needle in (message.id, message.root):  # a letter with several messages has only the first id
            if self.sent(message.id) is None:
                self._search(message.peer, needle)
        return self.sent(message.id)

    def _searched(self, process: str, number: int) -> None:
        """Read the first records of a process that contain an id. The search ends at the message with that id."""
        needle = encode(number)
        for file in self.traces.recordings.of(process):
            places: list[tuple[int, int]] = []
            has_message = False
            for segment in reversed(range(len(file.segments))):
                own = list(islice(file.places_with(needle, segment), PLACES_MAX))
                places = [*own, *places][:PLACES_MAX]
                # A checkpoint only repeats a message. Its first record has a frame or a turn.
                rows = (row for _, row in rows_at(file, own[:1]) if row.flags & FAR or row.handled)
                if has_message := any(row.id == number for row in rows):
                    break
            if places:
                self._open(file, places[0]).read_to(places[-1])
            if has_message:
                return

    def last_turns_at(self, actor: str, at_ns: int) -> ProcessTurns | None:
        """Return the end of the recording of an actor's process, if the process has done nothing since that time."""
        for file in self.traces.recordings.of(self.traces.process_of(actor)):
            turns = self.read.get(file)
            if turns is None or not turns.is_at_end:
                start = file.before(file.end(), self._back[file.head[HEAD_PROCESS]])
                turns = ProcessTurns(file, start, self.clock.of(file, start))
                turns.read_to(file.end())
            if turns.turns and turns.now_ns <= at_ns:
                return turns if self.end_of(turns) else None
            if self.traces.times.first_ns(file) <= at_ns:
                break
        return None

    # --- the pauses and ends of processes
    def pauses_at(self, actor: str) -> Iterator[ProcessPause]:
        """Yield the pauses of an actor's process. A recording cannot tell them from work, so the log does."""
        process = self.traces.process_of(actor)
        for turns in self.read.values():
            if turns.process != process or not turns.turns or self.traces.trial is not None:
                continue
            last = turns.turns[-1]
            ahead_ns = (last.when.stamp & WALL_MASK) - last.at_ns
            for event in self.traces.logged("process_stood_still", process):
                if event.get("has_run") is False and event["still_ms"] >= PAUSE_MS_MIN:
                    end_ns = time_ns(event) - ahead_ns
                    yield ProcessPause(end_ns - event["still_ms"] * 10**6, end_ns, event["own_handler"] is None)
            if turns.running is not None and last.end_ns - turns.now_ns > UNWITNESSED_NS:
                witnessed = (time_ns(event) - ahead_ns for event in self.traces.logged("process_blocked", process))
                if max(witnessed, default=0) < last.at_ns - ROUNDING_NS:
                    yield ProcessPause(turns.now_ns, last.end_ns, True)

    def machine_call(self, turns: ProcessTurns, span: BusySpan) -> str:
        """Return the call of a user's state machine that has made some work slow, as `slow_handler` names it, or ""."""
        if span.end_ns - span.start_ns <= SLOW_NS or self.traces.contents.machine_of([span.actor]) is NO_MACHINE:
            return ""
        last = turns.turns[-1]
        end_ns = span.end_ns + (last.when.stamp & WALL_MASK) - last.at_ns
        logged = (each for each in self._slow_turns if each.get("process") == turns.process)
        recent = [each for each in logged if -DOUBT_NS < end_ns - time_ns(each) < SLOW_EVERY_NS]
        is_own = bool(recent) and end_ns - time_ns(recent[-1]) < DOUBT_NS
        # A slow turn is not logged only if the same method was logged lately.
        if not recent or "at" not in recent[-1] or not (is_own or len({each.get("at") for each in recent}) == 1):
            return ""
        call = str(recent[-1].get("message"))
        return f"{call if is_own else call.partition('(')[0]} ({recent[-1]['at']})"

    @functools.cached_property
    def _slow_turns(self) -> list[Event]:
        """The events `slow_handler` of the whole logs, since one may be a minute older than the request."""
        events = (each for log in self.traces.recordings.logs() for each in events_with(log, b'"event":"slow_handler"'))
        return sorted((each for each in events if "busy_ms" in each), key=time_ns)

    def downtime(self, actor: str, at_ns: int) -> tuple[ProcessEnd, int] | None:
        """Return the last end of an actor's process before a time, and when it was back, or else that time."""
        traces = self.traces
        process = traces.process_of(actor)
        end = max((each for each in ends_of(traces, process) if each.at_ns < at_ns), default=None)
        if end is None or traces.trial is not None or traces.times.whole_since_ns(process) > end.at_ns:
            return None
        starts = map(traces.times.first_ns, traces.recordings.of(process))
        return end, min([at_ns, *(each for each in starts if each > end.at_ns)])

    def _end_of(self, turns: ProcessTurns) -> ProcessEnd | None:
        """Return how a process has gone on after its last record, and let a turn without an end last until then."""
        turns.read_to(turns.file.end())
        end = end_of(self.traces, turns.file, turns.clock) if turns.is_at_end and turns.turns else None
        if end is not None and turns.running is not None and end.at_ns > turns.now_ns:
            last = turns.turns[-1]
            turns.spans.append(BusySpan(turns.now_ns, end.at_ns, last.actor, turns.running, IN_HANDLER, last))
            last.end_ns = end.at_ns
        return end


def _is_open(turns: ProcessTurns, message: SeenMessage) -> bool:
    if message.dropped_ns is not None:
        return False
    if message.is_ask and not (message.is_attempt and not message.peer):  # a router's own results are not recorded
        return turns.answer_to(message) is None
    return message.last_turn is None
