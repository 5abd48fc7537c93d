"""Finds the critical path of a request: walks back from its end, and asks again and again what woke a turn.

Following the causes of messages would fail at each batch: of 30 puts to Raft, only one is the cause of their common
`AppendEntries`. So where a handler was woken by something that is not its own, the walk follows that input through
other requests. It does so only back to the handler's last own turn, since the handler was not yet waiting before.

Where the walk has waited behind the request's own work, that work has decided when it went on. So the walk continues
with that work, and not with the message that had to wait: see `_past_obstacles`.

`delays.py` explains `now_ns` and `floor_ns`. Begin with `served`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import takewhile
from statistics import mode

from zactor.debug.display.commands import NO_MACHINE
from zactor.debug.display.envelopes import form_of
from zactor.debug.display.formatting import short_name, wire_of
from zactor.debug.request.awaited import awaited_at, last_step, results_that_woke
from zactor.debug.request.delays import DOUBT_NS, PathParts
from zactor.debug.request.model import PartSort
from zactor.debug.request.processes import Located, RequestProcesses
from zactor.debug.request.turns import UNNAMED, ProcessTurns, SeenMessage, SeenWait, TimedTurn
from zactor.debug.runs.process_ends import ProcessEnd
from zactor.kernel.formats.timeline import CALL, CAPACITY, FILE, ITEMS, READER, SLEEP, SYNC, THREAD
from zactor.kernel.formats.wire import CHAIN_LENGTH_MAX

DEPTH_MAX = 2 * CHAIN_LENGTH_MAX
"""The most asks and obstacles that are followed within each other, since Python's stack is limited."""

_SORTS: dict[int, PartSort] = {SLEEP: "sleep", THREAD: "thread", CALL: "io", FILE: "io", SYNC: "sync"}

THREADS_MIN = 5
"""The least size of a pool of threads by default. So many calls that never end may fill it."""

UNCONNECTED = "until the connection was ready"


class CriticalPath(PathParts):
    """The walk for one request. `rows` gives the row for the id of each of its messages and attempts."""

    def __init__(
        self, processes: RequestProcesses, start_ns: int, end_ns: int, row: int, rows: Mapping[int, int]
    ) -> None:
        super().__init__(processes, end_ns, row)
        self._rows = rows
        self._start_ns = start_ns  # how far back an obstacle is followed
        self._depth = 0
        self.shared: dict[SeenMessage, int] = {}
        """The asks of other requests whose answers a handler of this one has awaited, with the row of that handler."""
        self._waiters: list[SeenMessage] = []  # the handlers whose waits are being explained

    @contextmanager
    def _in_row(self, number: int) -> Iterator[None]:
        before = self.row
        self.row = self._rows.get(number, before)
        yield
        self.row = before

    @contextmanager
    def _deeper(self, start_ns: int = 0) -> Iterator[None]:
        """Count a level of the stack. Within it, no obstacle is followed to a time before `start_ns`."""
        before_ns = self._start_ns
        self._start_ns = max(before_ns, start_ns)
        self._depth += 1
        yield
        self._depth -= 1
        self._start_ns = before_ns

    @contextmanager
    def _past_obstacles(self) -> Iterator[None]:
        """Explain a wait for a process or a mailbox, and then go on with the request's own work that was in the way.

        That walk may reach the request's start, so that nothing is left for the callers to explain.
        """
        self.obstacles = []
        yield
        if not self.obstacles or self._depth > DEPTH_MAX:
            return
        own = next((each for each in self.obstacles if each.got.message in self._waiters), None)
        first = self.obstacles[-1]
        if own is not None and own.turn is not None:  # a handler does not wait behind itself
            del self.parts[own.part_count :]
            self.now_ns = own.end_ns
            self._back_from(own.got, own.turn)
        elif first.got.message.id in self._rows and first.start_ns <= self.now_ns + DOUBT_NS:
            with self.looking_back_from(max(self.now_ns, first.turn.end_ns if first.turn else 0)):
                self._back_from(first.got, first.turn)

    def _back_from(self, got: Located, turn: TimedTurn | None) -> None:
        """Explain the time of a handler up to a turn, and then that of its causes within the request."""
        waiters = self._waiters
        self._waiters = []
        with self._deeper():
            while self.now_ns > self._start_ns and got.message.id in self._rows:
                self.served(got, self._start_ns, turn)
                turns, message = got
                if message.timer is not None:
                    turn = message.timer.began
                    self._timer(got, max(self._start_ns, turn.end_ns if turn else self.now_ns))
                elif (origin := self._processes.origin(got)) is not None:
                    turns = origin.turns
                    turn = turns.sender_of(message.id)
                else:
                    break
                if turn is None or (cause := turns.got.get((message.cause, turn.actor))) is None:
                    break
                got = Located(turns, cause)
        self._waiters = waiters

    # --- a message, from its sender's turn to its end
    def served(self, got: Located, floor_ns: int, last: TimedTurn | None) -> None:
        """Explain a message since it left its sender. `last` is the turn that has ended it by now, if any."""
        with self._in_row(got.message.id):
            self.handled(got, floor_ns, last)
            self._arrival(got, floor_ns)

    def _arrival(self, got: Located, floor_ns: int) -> None:
        turns, message = got
        origin = self._processes.origin(got)
        source = origin.turns.sender_of(message.id) if origin else None
        if message.timer is not None:
            return
        if message.frame_ns is None:
            wait = turns.waits.get(message.id)
            with self._past_obstacles():
                self.mailbox(got, max(floor_ns, (wait and wait.since_ns) or (source.end_ns if source else 0)))
            return
        with self._past_obstacles():
            self.mailbox(got, max(floor_ns, message.frame_ns))
        if origin is None or origin.message.frame_ns is None:
            self.unheard(turns, floor_ns, message.target)
            self.gap(floor_ns, message.target, "before it arrived; the sender is not recorded, and has its own clock")
            return
        self._flight(origin.turns, turns, max(floor_ns, origin.message.frame_ns), message.target)
        if source is not None and not message.is_attempt:
            self._outbox(origin.turns, source, floor_ns, message.target, turns)

    def _flight(self, sender: ProcessTurns, receiver: ProcessTurns, left_ns: int, node: str) -> None:
        with self._past_obstacles():
            self.unheard(receiver, left_ns, node)
        if not self._processes.clock.is_shared(sender.process, receiver.process):
            self.gap(left_ns, node, "the way, or the clocks of the hosts differ")
        self.add(left_ns, "way", node)

    def _outbox(self, turns: ProcessTurns, source: TimedTurn, floor_ns: int, node: str, peer: ProcessTurns) -> None:
        """Explain the time from a turn to its frame, which leaves when the pass ends, if the connection is ready."""
        count = bisect_left(turns.pass_ends, source.end_ns)
        if count < len(turns.pass_ends):
            ready_ns = max(floor_ns, turns.pass_ends[count])
            for process, actor in ((turns, source.actor), (peer, node)):  # either may have delayed the greeting
                with self._past_obstacles():
                    self.unheard(process, ready_ns, actor, with_stalls=process is peer)
            self._down(node, ready_ns)
            self.add(ready_ns, "way", node, detail=UNCONNECTED)
        self._ready(turns, max(floor_ns, source.end_ns), source.actor)

    def _ready(self, turns: ProcessTurns, floor_ns: int, node: str) -> None:
        """Explain a time in which `node` was ready to go on."""
        with self._past_obstacles():
            self.work(turns, floor_ns, node)

    def asked(self, turns: ProcessTurns, ask: SeenMessage, floor_ns: int) -> None:
        """Explain the time since a process has sent a message, whether it was answered, is open, or never arrived."""
        if self.now_ns <= floor_ns or self._depth > DEPTH_MAX:
            return
        wait = turns.waits.get(ask.id)
        has_expired = wait is not None and wait.has_expired
        if has_expired and ask.deadline_ns is not None:
            self._ready(turns, max(floor_ns, ask.deadline_ns), ask.sender)
        with self._in_row(ask.id), self._deeper(floor_ns if has_expired else 0):
            if ask.is_routed:
                self._routed(turns, ask, floor_ns)
                return
            got = self._processes.received(ask.id, ask.target, ask.peer)
            if got is None:
                self._unarrived(ask, floor_ns)
                return
            answer = got.turns.answer_to(got.message)
            last = answer.turn if answer and answer.turn and answer.turn.at_ns <= self.now_ns else None
            heard_ns = wait.answer.frame_ns if wait and wait.answer else None
            if answer and answer.frame_ns is not None and answer.frame_ns <= self.now_ns:
                if heard_ns is None:
                    self.gap(max(floor_ns, answer.frame_ns), ask.sender, f"the answer of {ask.target} did not arrive")
                self._ready(turns, max(floor_ns, heard_ns or self.now_ns), ask.sender)
                self._flight(got.turns, turns, max(floor_ns, answer.frame_ns), ask.sender)
                if last is not None:
                    self._outbox(got.turns, last, floor_ns, ask.sender, turns)
            elif last is not None:
                self._ready(got.turns, max(floor_ns, last.end_ns), ask.target if ask.peer else ask.sender)
            elif answer is None and got.turns.now_ns < self.now_ns:
                self.after_end(got.turns, floor_ns, ask.target)
            elif answer and answer.turn and not (got.message.is_suspended or got.message.is_cancelled):
                with self.looking_back_from(answer.turn.end_ns):
                    self.served(got, floor_ns, answer.turn)
            self.served(got, floor_ns, last)

    def _routed(self, turns: ProcessTurns, ask: SeenMessage, floor_ns: int) -> None:
        for wait in reversed(turns.waits_of[ask.id]):
            if wait.ask is not None:
                if wait.answer and wait.answer.error and wait.answer.frame_ns:
                    self.add(
                        max(floor_ns, wait.answer.frame_ns), "way", ask.target, None, "until its shard had a leader"
                    )
                self.asked(turns, wait.ask, max(floor_ns, wait.ask.frame_ns or 0))
        self.gap(floor_ns, ask.target, "before it was sent to its shard")

    def after_end(self, turns: ProcessTurns, floor_ns: int, node: str) -> None:
        """Explain the time after the end of a process, or of its recording."""
        end = self._processes.end_of(turns)
        if end is None:
            self.add(max(floor_ns, turns.now_ns), "unknown", node, detail="its recording lacks this time")
        elif end.crash and (end.at_ns > turns.now_ns or turns.running is None):  # else a clock has hidden when it died
            self.add(max(floor_ns, end.at_ns), "way", node, None, _down_text(end))
        elif not end.is_running:
            self.add(max(floor_ns, end.at_ns), "unknown", node)

    def _down(self, node: str, floor_ns: int) -> None:
        """Explain the time in which a message could not leave, because its target's process was not running."""
        found = self._processes.downtime(node, self.now_ns) if self.now_ns - floor_ns > DOUBT_NS else None
        if found is not None:
            end, back_ns = found
            if back_ns > floor_ns:
                self.add(back_ns, "way", node, None, UNCONNECTED)
                self.add(max(floor_ns, end.at_ns), "way", node, None, _down_text(end))

    def _unarrived(self, ask: SeenMessage, floor_ns: int) -> None:
        self._down(ask.target, floor_ns)
        turns = self._processes.last_turns_at(ask.target, self.now_ns)
        if turns is not None:
            self.after_end(turns, floor_ns, ask.target)
            if turns.running is not None:
                self.work(turns, max(floor_ns, turns.now_ns), ask.target)
        why = "no recording shows what happened there" if ask.peer else "the connection was not open"
        self.add(floor_ns, "unknown", ask.target, detail=why)

    # --- a handler, from its first turn to its end
    def handled(self, got: Located, floor_ns: int, turn: TimedTurn | None) -> None:
        """Explain the time since a handler began. `turn` is its turn at this time, or None if the handler waits."""
        turns, message = got
        first = message.began
        if first is None:
            return
        floor_ns = max(floor_ns, first.at_ns)
        if message.is_attempt:
            self._entity(got, floor_ns)
            return
        number = message.owner
        waits = [each for each in turns.waits_of[number] if each.began and each.began.actor == message.target]
        own_turns = sorted({first, *filter(None, (each.settled for each in waits))}, key=lambda each: each.index)
        is_balancer = self._processes.traces.contents.is_balancer(message.target)
        self._waiters.append(message)
        while self.now_ns > floor_ns:
            suspects = [] if turn is None else results_that_woke(got, turn, is_balancer=is_balancer)
            wait = suspects[-1] if suspects else None
            if turn is not None:
                self.work(turns, max(floor_ns, wait.settled_ns if wait else turn.at_ns), message.target, message)
                if self.now_ns <= floor_ns:
                    break
            while len(own_turns) > 1 and (
                own_turns[-1].index >= turn.index if turn else own_turns[-1].at_ns >= self.now_ns
            ):
                own_turns.pop()
            before = (None if is_balancer else last_step(got, turn, self.now_ns)) or own_turns[-1]
            since_ns = max(floor_ns, before.end_ns)
            if wait is None and (_is_cut_short(got, turn) or is_balancer) and (turn or before.end_ns < self.now_ns):
                suspects = awaited_at(got, waits, self.now_ns, is_balancer=is_balancer)
            if len(suspects) == 1 and suspects[0].owner == number:
                turn = self._own_wait(got, suspects[0], floor_ns, turn)
                continue
            if len(suspects) == 1:  # another handler has begun that wait
                self._wait(turns, suspects[0], since_ns, message, is_over=False)
            elif suspects:
                self.gap(since_ns, message.target, _doubt_text(suspects))
            elif is_balancer:
                self.queue(turns, since_ns, message.target)
            elif turn is not None:
                self._chase(turns, turn, since_ns, message)
            if self._processes.traces.contents.machine_of([message.target]) is not NO_MACHINE:
                self._syncs(got, since_ns)
            self.gap(since_ns, message.target, "it had the message, and had not answered")
            turn = before
        self._waiters.pop()

    def _own_wait(self, got: Located, wait: SeenWait, floor_ns: int, turn: TimedTurn | None) -> TimedTurn | None:
        """Explain a wait that a handler has begun. Return the turn of the handler that comes before that time."""
        turns, message = got
        stream = turns.waits.get(wait.detail) if wait.sort == ITEMS else None
        is_writer_behind = self.now_ns - wait.since_ns > DOUBT_NS
        if stream is not None and stream.began and stream.owner == wait.owner and is_writer_behind:
            wait = stream  # the reader's work between the items has not mattered
        self._wait(turns, wait, floor_ns, message, is_over=turn is not None and wait.settled is turn)
        return wait.began

    def _syncs(self, got: Located, floor_ns: int) -> None:
        """Explain the time of a command that a peer of Raft or Paxos never answered, as far as that peer synced."""
        turns, message = got
        while self.now_ns - floor_ns > DOUBT_NS and (since_ns := turns.syncing_since(message.target, self.now_ns)):
            self.add(max(floor_ns, since_ns), "sync", message.target, message)

    def _wait(
        self, turns: ProcessTurns, wait: SeenWait, floor_ns: int, owner: SeenMessage | None, *, is_over: bool
    ) -> None:
        """Explain a wait, back to the end of the turn that began it."""
        turn = wait.began or wait.settled
        assert turn is not None
        node = turn.actor
        floor_ns = max(floor_ns, wait.since_ns or turns.turns[0].at_ns)
        stream = turns.waits.get(wait.detail) if wait.sort == ITEMS else None
        if (ask := (stream or wait).ask) is not None:
            waiter = self._waiters[-1] if self._waiters else None
            is_foreign = ask.id not in self._rows and ask.cause not in self._rows
            if waiter and waiter.id in self._rows and is_foreign and ask.sender == waiter.target:
                self.shared[ask] = self._rows[waiter.id]
            self.asked(turns, ask, floor_ns)
        elif wait.sort == CAPACITY:
            self.add(floor_ns, "mailbox", wait.detail, None, "for room in its full mailbox or connection")
        elif wait.sort == READER:
            self.unheard(turns, floor_ns, node)
            self.add(floor_ns, "mailbox", node, None, "for the reader of its stream")
        elif wait.sort in _SORTS:
            if wait.sort == SLEEP:
                self._ready(turns, max(floor_ns, (wait.since_ns or turn.end_ns) + wait.detail), node)
            elif is_over or turns.running is not None:
                with self._past_obstacles():
                    self.unheard(turns, floor_ns, node, with_stalls=False)
            words = _words_for(wait, turn)
            if wait.sort == THREAD and self.now_ns - floor_ns > DOUBT_NS:
                words += _rivals_text(turns, wait, floor_ns, self.now_ns)
            self.add(floor_ns, _SORTS[wait.sort], node, owner, words, wait.line)
        self.gap(floor_ns, node)

    def _chase(self, turns: ProcessTurns, turn: TimedTurn, floor_ns: int, waiter: SeenMessage) -> None:
        """Follow the inputs that led to a turn, through any request, while `waiter` has waited for that turn."""
        cause = waiter.id
        visited = set()
        while self.now_ns > floor_ns and turn.inputs and turn not in visited:
            visited.add(turn)
            woke = _waker(turn, cause, waiter)
            source: TimedTurn | None
            if isinstance(woke, SeenWait):
                if woke.sort == UNNAMED:
                    return
                cause = woke.owner
                self._wait(turns, woke, floor_ns, turns.got.get((cause, turn.actor)), is_over=True)
                source = woke.began
            elif woke.timer is not None:
                cause = woke.cause
                source = woke.timer.began
                self._timer(Located(turns, woke), max(floor_ns, source.end_ns if source else 0))
            elif woke.kind:
                cause = woke.cause
                origin = self._processes.origin(Located(turns, woke))
                if origin is None:
                    self.mailbox(Located(turns, woke), max(floor_ns, woke.frame_ns or 0))
                    sort: PartSort = "mailbox" if woke.sender.startswith("@") else "unknown"
                    self.add(
                        floor_ns, sort, waiter.target, None, f"until {short_name(woke.kind)} came to {woke.target}"
                    )
                    return
                source = origin.turns.sender_of(woke.id)
                if source is not None:
                    with self._in_row(woke.id):
                        self._arrival(Located(turns, woke), floor_ns)
                turns = origin.turns
            else:
                return
            if source is None:
                return
            turn = source
            self.work(turns, max(floor_ns, turn.at_ns), turn.actor, turns.got.get((cause, turn.actor)))

    def _timer(self, got: Located, floor_ns: int) -> None:
        turns, timer = got
        holder = next((each for each in reversed(turns.holders[timer.target]) if each.ended is timer.began), None)
        if holder is not None and holder.began is not None:
            self.mailbox(got, max(floor_ns, holder.began.at_ns))
        self.unheard(turns, floor_ns, timer.target)
        self.add(floor_ns, "sleep", timer.entity or timer.target, None, f"until the timer {short_name(timer.kind)}")

    def _entity(self, got: Located, floor_ns: int) -> None:
        """Explain the time of a message at a shard. The copies of a shard are not recorded, but its entities are."""
        turns, message = got
        node = message.entity or message.target
        visits = [(turn, each) for turn, each in turns.visits[message.entity] if floor_ns <= turn.at_ns < self.now_ns]
        is_run = not self._processes.traces.contents.has_users_handler(message.target, message.kind)
        woke = _next_visitor(got, self.now_ns, visits) if is_run else None
        causes = {each.id for _, each in visits}
        for turn, visitor in reversed(visits):
            is_step = woke is not None and woke.timer is not None and bool(form_of(wire_of(woke.kind)).origin)
            if visitor is not message and not is_run:
                continue
            if woke and is_step and woke.cause in causes and woke.cause != visitor.id:
                continue  # it came while the step ran
            self.unheard(turns, turn.end_ns, message.target, with_stalls=not is_step)
            if woke is None or woke is message:
                if is_run and turns.answer_to(message) is None:
                    self.gap(turn.end_ns, node, "the run has not ended")
                self.add(turn.end_ns, "sync", node, message, "to store its state")
            elif woke.timer is None:
                self.add(turn.end_ns, "mailbox", node, None, f"until {self._processes.named(woke).name} came")
            elif is_step:
                self.add(turn.end_ns, "io", node, None, f"until {self._processes.named(woke).text}")
            else:
                self.add(turn.end_ns, "sleep", node, None, f"until the timer {short_name(woke.kind)}")
            self.work(turns, turn.at_ns, message.target, visitor)
            woke = visitor
        if self.now_ns - floor_ns > DOUBT_NS:
            self.unheard(turns, floor_ns, message.target)
        self.gap(floor_ns, node, "its shard had not begun it")


def _next_visitor(got: Located, at_ns: int, visits: list[tuple[TimedTurn, SeenMessage]]) -> SeenMessage | None:
    """Return the input for which a run has waited at a time: the first later one that one of `visits` has caused."""
    turns, message = got
    later = [each for turn, each in turns.visits[message.entity] if turn.at_ns >= at_ns]
    causes = {each.id for _, each in visits}
    steps = (each for each in later if each.cause in causes and each.timer and form_of(wire_of(each.kind)).origin)
    return next(steps, later[0] if later else None)


def _down_text(end: ProcessEnd) -> str:
    return f"whose process was down: {end.crash or 'it was stopped'}"


def _words_for(wait: SeenWait, began: TimedTurn) -> str:
    """Return the function that a wait runs. zactor's sleep right after a failed ask is the pause of a retry."""
    if wait.sort in (THREAD, CALL):
        return f"{wait.detail}()"
    if wait.sort != SLEEP or wait.line:
        return ""
    for each in began.inputs:
        if isinstance(each, SeenWait) and each.ask and each.answer and each.answer.error:
            return f"between attempts to ask {each.ask.target.partition('/')[0]}"
    return "within a call to zactor"


def _rivals_text(turns: ProcessTurns, wait: SeenWait, start_ns: int, end_ns: int) -> str:
    """Name the earlier calls in threads that may have held the pool, or a lock, for most of a wait; or return "".

    A recording has only the time at which a call was handed to the pool, and not the time at which it began.
    """
    earlier = takewhile(lambda each: each is not wait, turns.waits.values())
    middle_ns = (start_ns + end_ns) // 2
    rivals = [each for each in earlier if each.sort == THREAD and (not each.settled or each.settled.at_ns > middle_ns)]
    ended = [each for each in rivals if each.settled and each.settled.at_ns <= end_ns]
    if not ended and len(rivals) < THREADS_MIN:
        return ""
    name, line = mode((each.detail, each.line) for each in ended or rivals)
    return f" or waiting behind earlier calls of {name}(){line and f' ({line})'}"


def _is_cut_short(got: Located, turn: TimedTurn | None) -> bool:
    """Return whether a handler still waits, or whether a timeout or a cancel has ended its wait in a turn."""
    turns, message = got
    if turn is None or message.is_cancelled or message.is_abandoned:
        return True
    answer = turns.answer_to(message)
    has_failed = answer is None or bool(answer.error)
    return has_failed and all(isinstance(each, SeenMessage) and each.timer for each in turn.inputs)


def _doubt_text(waits: list[SeenWait]) -> str:
    names = dict.fromkeys(
        f"{short_name(each.ask.kind)} at {each.ask.target}" if each.ask else each.line or "a call" for each in waits
    )
    return f"the recording does not say which of {len(waits)} waits it needed: {', '.join(names)}"


def _waker(turn: TimedTurn, cause: int, waiter: SeenMessage) -> SeenMessage | SeenWait:
    """Return the input of a turn that led to the message `cause`, or else the likeliest. All came before the turn."""

    def rank(each: SeenMessage | SeenWait) -> tuple[bool, bool, bool]:
        if isinstance(each, SeenWait):
            return each.owner == cause, False, each.sort != UNNAMED
        return each.id == cause, each.root == waiter.root, each.timer is None and not each.is_ask

    return max(reversed(turn.inputs), key=rank)
