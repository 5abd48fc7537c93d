"""Says what one process was doing while a message waited there: the parts of a path that need no other process.

A path is built backwards. `now_ns` is the time down to which all is explained, and each method explains the time from
there down to `floor_ns` at most. So the parts have no gap and no overlap, whatever a recording or a clock says.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from msgspec.structs import replace

from zactor.debug.request.arrival import DOUBT_NS as DOUBT_NS
from zactor.debug.request.arrival import LOOKS_MAX
from zactor.debug.request.model import PartSort, PathPart
from zactor.debug.request.processes import Located, RequestProcesses
from zactor.debug.request.turns import BusySpan, ProcessTurns, SeenMessage, SeenWait, TimedTurn
from zactor.kernel.formats.timeline import CALL, IN_COMMIT, IN_SEVERAL, IN_TURN_END, THREAD
from zactor.kernel.scheduler import STRIDE
from zactor.message import BUILT_IN

SILENCE_NS = 10 * DOUBT_NS
"""After so long a silence, two inputs hardly come at the same time by chance."""

FILLING_NS = 1_000_000
"""A message of a batch that waits longer at an idle actor has waited for further messages."""


class Obstacle(NamedTuple):
    """A handler behind which the path has waited for long. `turn` is its last one of that wait, if it was read."""

    got: Located
    turn: TimedTurn | None
    start_ns: int
    end_ns: int
    """The time from which the path has gone on."""
    part_count: int
    """How many parts lie after `end_ns`."""


class PathParts:
    """Collects the parts of a path that ends at `end_ns`, the latest first. New parts belong to the message `row`."""

    def __init__(self, processes: RequestProcesses, end_ns: int, row: int) -> None:
        self._processes = processes
        self.now_ns = end_ns
        self.row = row
        self.parts: list[PathPart] = []
        self.blockers: dict[tuple[int, str], Located] = {}
        """The suspended handlers behind which the path has waited, by id and node."""
        self.obstacles: list[Obstacle] = []
        """The latest comes first."""

    def add(
        self,
        since_ns: int,
        sort: PartSort,
        node: str,
        message: SeenMessage | None = None,
        detail: str = "",
        line: str = "",
    ) -> None:
        """Explain the time since `since_ns`. While the process of `node` was paused, no work gets the blame."""
        if since_ns >= self.now_ns:
            return
        named = self._processes.named(message) if message is not None and message.kind else None
        is_unread = named is None and message is not None and not (message.is_suspended and not message.id)
        part = PathPart(sort, 0, 0, self.row, node, named, detail, line, is_unread)
        may_hide_pause = self.now_ns - since_ns > DOUBT_NS and sort not in ("sleep", "stalled", "unknown")
        for pause in sorted(self._processes.pauses_at(node), reverse=True) if may_hide_pause else ():
            if pause.end_ns > since_ns:
                self._append(part, pause.end_ns)
                self._append(_paused(part, is_in_turn=pause.is_in_turn), max(since_ns, pause.start_ns))
        self._append(part, since_ns)

    def _append(self, part: PathPart, since_ns: int) -> None:
        if since_ns < self.now_ns:
            self.parts.append(replace(part, start_ns=since_ns, end_ns=self.now_ns))
            self.now_ns = since_ns

    @contextmanager
    def looking_back_from(self, later_ns: int) -> Iterator[None]:
        """Walk from a later time, and keep only what lies before now. A late answer shows why an ask has expired."""
        now_ns = self.now_ns
        count = len(self.parts)
        self.now_ns = later_ns
        yield
        self.parts[count:] = [part for part in self.parts[count:] if part.start_ns < now_ns]
        for part in self.parts[count:]:
            part.end_ns = min(part.end_ns, now_ns)
        self.now_ns = min(self.now_ns, now_ns)

    def gap(self, since_ns: int, node: str, why: str = "") -> None:
        """Explain a time of which nothing is recorded."""
        if self.now_ns - since_ns > DOUBT_NS:
            self.add(since_ns, "unknown", node, detail=why)
        self.add(since_ns, "way", node)

    def work(self, turns: ProcessTurns, floor_ns: int, node: str, own: SeenMessage | None = None) -> None:
        """Explain a time in which `node` was ready to go on, by the work of its process. Work for `own` is no wait."""
        for span in self._spans(turns, floor_ns):
            self._idle(turns, span.end_ns, node)
            self._span(turns, span, max(floor_ns, span.start_ns), node, own)
        self._idle(turns, floor_ns, node)

    def unheard(self, turns: ProcessTurns, floor_ns: int, node: str, *, with_stalls: bool = True) -> None:
        """Explain why a process has read a frame or a result only now, as far as that was the process's fault."""
        count = bisect_left(turns.pass_ends, self.now_ns)
        since_ns = max(floor_ns, turns.pass_ends[count - LOOKS_MAX]) if count >= LOOKS_MAX else floor_ns
        for span in self._spans(turns, since_ns):
            if with_stalls:
                self._stall(turns, span.end_ns, node)
            if self.now_ns - span.end_ns > DOUBT_NS:
                return
            if span.work is not None:
                self.add(span.end_ns, "way", node)
                self._span(turns, span, max(floor_ns, span.start_ns), node, None)
        if with_stalls:
            self._stall(turns, since_ns, node)

    def queue(self, turns: ProcessTurns, floor_ns: int, node: str) -> None:
        """Explain a time in a balancer's queue, with a request of the kind that has kept its workers busiest."""
        spent: dict[SeenMessage, int] = {}
        kinds: Counter[str] = Counter()
        for wait in turns.waits.values() if self.now_ns - floor_ns > DOUBT_NS else ():
            if wait.ask and wait.began and wait.ask.sender == node and not wait.ask.kind.startswith(BUILT_IN):
                end_ns = min(self.now_ns, wait.settled.at_ns if wait.settled else self.now_ns)
                spent[wait.ask] = max(0, end_ns - max(floor_ns, wait.began.at_ns))
                kinds[wait.ask.kind] += spent[wait.ask]
        longest = max(spent, key=lambda ask: (kinds[ask.kind], spent[ask]), default=None)
        is_sure = longest is not None and 2 * kinds[longest.kind] > self.now_ns - floor_ns
        self.add(floor_ns, "queue", node, longest if is_sure else None)

    def mailbox(self, got: Located, floor_ns: int) -> None:
        """Explain the time for which a message has waited at its actor."""
        turns, message = got
        node = message.target
        for holder in self._holders(got):
            ended = None if message.is_queued and holder.keeps_place else holder.ended
            if self.now_ns <= floor_ns or (ended and ended.end_ns <= floor_ns):
                break
            if holder.began is not None and holder.began.at_ns < self.now_ns:
                if ended is not None:
                    self._unheld(got, ended.end_ns)
                self.blockers[holder.id, node] = Located(turns, holder)
                detail = "" if holder.kind else "behind unknown messages"
                detail = detail if holder.id else "until it had started"
                self._note_obstacle(Located(turns, holder), ended, holder.began.at_ns, floor_ns)
                self.add(max(floor_ns, holder.began.at_ns), "mailbox", node, holder, detail)
        self._unheld(got, floor_ns)

    def _note_obstacle(self, got: Located, turn: TimedTurn | None, start_ns: int, floor_ns: int) -> None:
        if self.now_ns - max(start_ns, floor_ns) > DOUBT_NS:
            self.obstacles.append(Obstacle(got, turn, start_ns, self.now_ns, len(self.parts)))

    def _holders(self, got: Located) -> Iterator[SeenMessage]:
        """Yield the handlers that may have kept a message waiting, beginning with the one that ended last."""
        turns, message = got
        found = turns.holders[message.target]
        if message.is_queued or message.batch is not None:  # the handler's places may have been taken
            alike = [each for each in turns.suspended[message.target] if each.kind == message.kind]
            if message.began is not None:
                alike = [each for each in alike if each.ended and each.ended.index <= message.began.index]
            if message.is_queued or any(each.ended is message.began for each in alike):
                found = sorted(
                    [*found, *alike],
                    key=lambda each: each.ended.index if each.ended and not each.keeps_place else len(turns.turns),
                )
        return (each for each in reversed(found) if each is not (message.batch or message))

    def _unheld(self, got: Located, floor_ns: int) -> None:
        turns, message = got
        node = message.target
        for boot in reversed(turns.boots):  # the loop may read on, and so add later ones
            if boot.actor == node and floor_ns < boot.at_ns <= self.now_ns:
                self.work(turns, boot.at_ns, node)
                failed = turns.turn_before(node, boot)
                self.add(max(floor_ns, failed.end_ns if failed else 0), "mailbox", node, None, "until it had restarted")
        is_shipped = not self._processes.traces.contents.has_users_handler(node, message.kind)
        count = len(self.parts)
        self.work(turns, floor_ns, node)
        for part in self.parts[count:] if message.batch is not None else ():
            if part.sort in ("way", "unknown") and part.end_ns - part.start_ns > FILLING_NS and not is_shipped:
                part.sort = "mailbox"
                part.detail = "for its batch to fill"

    def _spans(self, turns: ProcessTurns, floor_ns: int) -> Iterator[BusySpan]:
        for index in reversed(range(bisect_left(turns.spans, self.now_ns, key=lambda span: span.start_ns))):
            if turns.spans[index].end_ns <= floor_ns:
                return
            yield turns.spans[index]

    def _stall(self, turns: ProcessTurns, since_ns: int, node: str) -> None:
        """Explain a silence that ends now, if the process also took an overdue timer or a library's result only now."""
        if self.now_ns - since_ns <= DOUBT_NS:
            return
        count = bisect_left(turns.pass_ends, self.now_ns - DOUBT_NS)
        since_ns = max(since_ns, turns.pass_ends[count - 1] if count else 0)
        until_ns = self.now_ns + DOUBT_NS
        turns.read_while(lambda: turns.now_ns < until_ns)
        first = bisect_left(turns.turns, self.now_ns - DOUBT_NS, key=lambda turn: turn.at_ns)
        last = bisect_left(turns.turns, until_ns, key=lambda turn: turn.at_ns)
        results = [each for turn in turns.turns[first:last] for each in turn.inputs if isinstance(each, SeenWait)]
        calls = [
            each for each in results if each.sort in (CALL, THREAD) and each.began and each.began.at_ns <= since_ns
        ]
        is_overdue = any(start < self.now_ns - DOUBT_NS < end for start, end in turns.stalls)
        if len(calls) == 1 and (is_overdue or self.now_ns - since_ns > SILENCE_NS):
            self.add(since_ns, "stalled", node, None, f"{calls[0].detail}()", calls[0].line)
        elif is_overdue:
            self.add(since_ns, "stalled", node)

    def _idle(self, turns: ProcessTurns, since_ns: int, node: str) -> None:
        self._stall(turns, since_ns, node)
        self.gap(since_ns, node)

    def _span(self, turns: ProcessTurns, span: BusySpan, since_ns: int, node: str, own: SeenMessage | None) -> None:
        suspects = [turns.got.get((number, span.actor)) for number in dict.fromkeys(span.messages)]
        if span.work == IN_SEVERAL and span.turn is not None:
            suspects = [*_taken_by(span.turn)[1:][-STRIDE:]]
        message = suspects[-1] if suspects else None
        is_own = own is not None and span.actor == own.target and (own.batch or own) in suspects
        sort: PartSort = "mailbox" if span.actor == node else "busy"
        if span.work == IN_COMMIT and span.actor == node:
            self.add(since_ns, "sync", node, own, "to store its state")
        elif call := self._processes.machine_call(turns, span):
            is_here = span.actor == node
            self.add(since_ns, "code" if is_here else sort, node, None, call if is_here else f"behind {call}")
        elif span.work == IN_TURN_END and own is not None and span.actor == node:
            self.add(since_ns, "code", node, None, "on_turn_end")
        elif span.work in (IN_COMMIT, IN_TURN_END):
            what = "the commit" if span.work == IN_COMMIT else "on_turn_end"
            self.add(since_ns, sort, node, None, f"behind {what} of {span.actor}")
        elif len(suspects) > 1 and span.end_ns - span.start_ns > DOUBT_NS:
            named = [self._processes.named(each) for each in suspects if each and each.kind]
            names = dict.fromkeys(f"{each.name} ({each.place})" if each.place else each.name for each in named)
            words = f"one of {len(suspects)} messages of {span.actor}: {', '.join(names)}"
            self.add(since_ns, "unknown" if is_own else sort, node, None, f"{'in' if is_own else 'behind'} {words}")
        elif is_own:
            self.add(since_ns, "code", node, own)
        else:
            message = message or SeenMessage(0)
            self._note_obstacle(Located(turns, message), span.turn, span.start_ns, since_ns)
            self.add(since_ns, sort, node, message, "" if message.kind else f"behind work of {span.actor}")


def _paused(part: PathPart, *, is_in_turn: bool) -> PathPart:
    """Return the part that stands in the place of another while its process was not seen to run."""
    if not is_in_turn:
        return PathPart("stalled", 0, 0, part.row, part.node)
    handler = "a handler"
    if part.message is not None and part.sort in ("code", "mailbox", "busy"):
        handler = f"{part.message.name} ({part.message.place})" if part.message.place else part.message.name
    return PathPart("unknown", 0, 0, part.row, part.node, None, f"its process was paused, or {handler} held the GIL")


def _taken_by(turn: TimedTurn) -> list[SeenMessage]:
    return [each for each in turn.inputs if isinstance(each, SeenMessage)]
