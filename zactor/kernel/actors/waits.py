"""Timers, deadlines, and operations of the world: all that a handler can await besides an answer.

An actor must not block or read a real clock, or a simulation could not run the actor. So the actor gets a `Wait` with a
*token*. For an operation, the world does the work and calls `complete` with that token. For a time, the token waits in
one heap, and the world has a single alarm for the earliest entry.

Each ask has a deadline, and nearly all asks are answered long before. An entry in the heap for each ask would be
wasted. So only the earliest deadline has an entry, at which `_expire` checks all asks.

A sync is slow, and covers all earlier writes. So an actor has at most one sync in flight, and all commits that come
meanwhile share the next sync. A failed sync ends the process: the system may have dropped the written pages, and a
second sync could report success without them.
"""

from __future__ import annotations

import heapq
import inspect
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.clocks.hlc import WALL_MASK
from zactor.cron import LOOK_NS, STAMP_NS, Cron, corrected_ns, last_time_ns, next_time_ns, with_due
from zactor.errors import AskTimeout, DiskFailed, is_own_module
from zactor.kernel.actors.tasks import resume
from zactor.kernel.cell import FINISHING, NOTHING, Cell, DiskState, Firings, Mail, Wait
from zactor.kernel.formats.timeline import SLEEP, STALL_NS, SYNC
from zactor.kernel.formats.wire import ENDLESS_NS
from zactor.message import BUILT_IN, Message, Opaque, Ref, detached, format_id, no_handler
from zactor.telemetry.current import outgoing
from zactor.world import Call, DiskOperation, Given, InThread, Operation, Remove, Rename, Say, Sync, SyncFolder, Threads

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

ALARM_STALE = -1
"""The value of `Waits.alarm_ns` after timers have fired, until the end of the pass sets the next alarm."""

EXPIRY_PAUSE_NS = 1_000_000
"""The shortest time between two checks of deadlines, since each check goes through all waits."""

FAILED_ASKS_MAX = 256

_NO_TOKEN = -1
_DURABLE_DUE = f"{BUILT_IN}Due"


class _Timer(msgspec.Struct):
    cell: Cell
    mail: Mail | None  # None for a sleep; for `every`, the mail that was delivered last
    wall_ns: int = 0  # the timer does not fire before this time of the wall clock
    cron: Cron | None = None


class _RunningSync(msgspec.Struct):
    cell: Cell
    generation: int  # after a restart, the new object is not told of the old object's sync
    write_id: int | None  # for `on_synced`
    waits: list[Wait]


class Waits:
    """The timers and operations of one kernel's actors."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.token = 0  # the last token that was given to a timer, a sleep or an operation
        self.heap: list[tuple[int, int, int | Callable[[], object]]] = []  # (time, order, token or function)
        self.order = 0  # entries with the same time fire in the order in which they were made
        self.alarm_ns = 0  # the time of the world's alarm; 0 if there is none
        self.timers: dict[int, _Timer] = {}  # by token; a token in the heap that is missing here was cancelled
        self._periods: dict[int, tuple[int, Message[object]]] = {}  # interval and message of each timer of `every`
        self.first_deadline_ns = 0
        self._expiry_times: set[int] = set()  # the times at which the heap calls `_expire`
        self.threads: dict[Cell, Threads] = {}  # for actors with a `thread_pool_size`
        self.commits: list[Cell] = []  # the actors whose syncs begin at the end of this pass
        self.syncs: dict[int, _RunningSync] = {}  # by token
        self.failed_asks: deque[tuple[int, str, str, str, type[BaseException]]] = deque(maxlen=FAILED_ASKS_MAX)
        """Time, asker, target, wire name and error of the last asks that have failed, for `zactor why`."""

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        kernel = self._kernel
        assert self.alarm_ns != ALARM_STALE, "a pass in which timers fire sets the next alarm"
        if self.heap:
            first_ns, _, _ = self.heap[0]
            assert 0 < self.alarm_ns <= first_ns, "the alarm comes no later than the first timer"
        if kernel.hooks.holds_timer is None:
            planned = {action for _, _, action in self.heap if isinstance(action, int)}
            assert self.timers.keys() <= planned, "each timer has an entry in the heap"
        assert self._periods.keys() <= self.timers.keys(), "a period ends with its timer"
        for token, timer in self.timers.items():
            assert token in (timer.cell.timers or ()), "an actor knows its timers, so that they end with it"
        if self.first_deadline_ns:
            assert self.first_deadline_ns in self._expiry_times, "a check is planned for the first deadline"
        checked_ns = self.first_deadline_ns or ENDLESS_NS
        for wait in kernel.pending.values():
            if wait.deadline_ns > kernel.now_ns:
                assert checked_ns <= wait.deadline_ns + EXPIRY_PAUSE_NS, "each deadline is checked in time"
        syncing = {sync.cell for sync in self.syncs.values()}
        assert len(syncing) == len(self.syncs), "an actor has at most one sync in flight"
        assert all(cell.disk and cell.disk.in_flight for cell in syncing), "an actor knows of its sync"

    def wait(self, cell: Cell) -> Wait:
        """Return a new `Wait` for a handler, with a new token."""
        token = self.token + 1
        self.token = token
        wait = Wait(cell, token)
        self._kernel.pending[token] = wait
        cell.outstanding += 1
        return wait

    def wait_beside(self, operation: Wait) -> Wait:
        """Return a `Wait` for a partial result of an operation. It uses no token, so other tokens stay the same."""
        wait = Wait(operation.cell, -1 - operation.id)
        wait.mail = operation.mail
        self._kernel.pending[wait.id] = wait
        wait.cell.outstanding += 1
        return wait

    def until_announced(self, cell: Cell) -> tuple[Wait, Callable[[], None]]:
        """Return a `Wait`, and the function that ends it. Call the function once, from the `notify` of another `Wait`.

        The `Wait` is not pending, and is no input of a recording: it follows from the result that `notify` gets.
        """
        wait = Wait(cell, 0)

        def announce() -> None:
            wait.done = True
            if self._kernel.disk_failure is None:
                resume(self._kernel, cell, wait)

        return wait, announce

    def note_failed(self, ask: Wait, error: BaseException) -> None:
        """Remember an ask that has ended with an error."""
        if ask.target is not None:
            wire = ask.message.name if isinstance(ask.message, Opaque) else getattr(ask.message, "wire", "")
            self.failed_asks.append((self._kernel.world.now_ns(), ask.cell.name, ask.target.name, wire, type(error)))

    def forget(self, wait: Wait) -> None:
        """Remove a `Wait` that will get no result."""
        del self._kernel.pending[wait.id]
        wait.cell.outstanding -= 1

    def wake(self, cell: Cell, notify: Callable[[Wait], None]) -> None:
        """Call `notify` in the next turn of a cell that is not recorded. This uses no token, as replays need."""
        wait = Wait(cell, _NO_TOKEN, notify=notify)
        self._kernel.pending[_NO_TOKEN] = wait  # only for `settle`, which removes the entry at once
        cell.outstanding += 1
        self._kernel.settle(wait, None, None)

    # --- timers
    def at(self, when_ns: int, action: int | Callable[[], object]) -> None:
        """Fire the timer of a token, or call a function between turns, at that time or a little later."""
        self.order += 1
        heapq.heappush(self.heap, (when_ns, self.order, action))
        if when_ns < self.alarm_ns or not self.alarm_ns:
            self.alarm_ns = when_ns
            self._kernel.world.alarm(when_ns)

    def planned_count(self, function: Callable[[], object]) -> int:
        """Return how many calls of a function are planned. Only invariants ask, since this reads the whole heap."""
        return [action for _, _, action in self.heap].count(function)

    def sleep(self, cell: Cell, span_ns: int) -> Wait:
        """Return a `Wait` that ends after `span_ns`."""
        wait = self.wait(cell)
        self._add_timer(cell, wait.id, None)
        self._kernel.observers.waiting(wait, SLEEP, min(span_ns, ENDLESS_NS))
        self.at(self._kernel.world.now_ns() + span_ns, wait.id)
        return wait

    def after(self, cell: Cell, span_ns: int, message: Message[object]) -> int:
        """Set a timer that gives an actor a message once. Return the timer's token."""
        if type(message) not in cell.handlers:
            raise no_handler(cell.kind, message)
        token = self.token + 1
        self.token = token
        current = self._kernel.current
        self._kernel.output(cell, "after", (token, span_ns, message))
        trace = current.trace and outgoing(current.trace)
        self._add_timer(cell, token, Mail(detached(message), 0, current.id, current.root, 0, cell, None, 0, trace))
        self.at(self._kernel.world.now_ns() + span_ns, token)
        return token

    def on_demand(self, cell: Cell, message: Message[object]) -> Callable[[], None]:
        """Return a function that gives an actor a message, as a timer would."""
        return partial(self._kernel.push_due, cell, Mail(message, 0, 0, self._kernel.current.root, 0, cell))

    def every(self, cell: Cell, span_ns: int, message: Message[object]) -> int:
        """Set a repeating timer. The messages have no cause, since a common trace would never end."""
        token = self.after(cell, span_ns, message)
        self.timers[token] = _Timer(cell, NOTHING)  # `NOTHING` tells `_deliver` that no message waits
        self._periods[token] = span_ns, detached(message)
        return token

    def by_cron(self, cell: Cell, cron: Cron, message: Message[object]) -> int:
        """Set a timer that repeats by the calendar."""
        token = self.every(cell, 0, message)  # due at once, so that `_postpone` plans the real time
        self.timers[token].cron = cron
        self.hold_until(token, next_time_ns(cron, self._kernel.world.wall_ns()))
        return token

    def hold_until(self, token: int, wall_ns: int) -> None:
        """Let a timer fire no earlier than at a time of the wall clock."""
        self.timers[token].wall_ns = wall_ns
        self._kernel.hooks.has_used_date = True

    def _postpone(self, token: int, timer: _Timer) -> bool:
        """Plan a timer again if its time of day has not come, and return whether it was. A `Cron` fires here first."""
        now_ns = min(self._kernel.world.wall_ns(), self._kernel.hlc & WALL_MASK)  # the handler reads the latter
        if (cron := timer.cron) is not None:
            if timer.wall_ns <= now_ns:
                _, message = self._periods[token]
                self._deliver(timer, with_due(message, cron, last_time_ns(cron, timer.wall_ns, now_ns)))
                timer.wall_ns = next_time_ns(cron, now_ns)
            timer.wall_ns = corrected_ns(cron, timer.wall_ns, now_ns)
        is_early = timer.wall_ns > now_ns
        if is_early:
            self.at(self._kernel.world.now_ns() + min(timer.wall_ns - now_ns + STAMP_NS, LOOK_NS), token)
        return is_early

    def _repeat(self, token: int, due_ns: int) -> None:
        """Fire the timer of an interval, and set its next time. Missed times are left out."""
        span_ns, message = self._periods[token]
        now_ns = self._kernel.now_ns
        late_ns = (now_ns - due_ns) % span_ns
        self.order += 1
        heapq.heappush(self.heap, (now_ns + span_ns - late_ns, self.order, token))
        self._deliver(self.timers[token], message)

    def _deliver(self, timer: _Timer, message: Message[object]) -> None:
        """Deliver the message of `every`, unless the last message still waits."""
        cell = timer.cell
        last = timer.mail
        assert last is not None
        is_queued = cell.dispatcher is not None and cell.dispatcher.queued(last.id) is not None
        if last is NOTHING or (last.id and not is_queued):  # a timer's mail gets its id when a turn takes the mail
            mail = Mail(detached(message), 0, 0, 0, 0, cell)
            timer.mail = mail
            self._ring(cell, mail)

    def _ring(self, cell: Cell, mail: Mail) -> None:
        """Give an actor the message of a timer, and note that the timer has fired."""
        now_ns = self._kernel.now_ns
        name = timer_name(mail.message)
        if cell.firings is None:
            cell.firings = {}
        if name not in cell.firings:
            kind = type(mail.message)
            cell.firings[name] = Firings(now_ns, kind.wire != _DURABLE_DUE and is_own_module(kind.__module__))
        firings = cell.firings[name]
        # A timer that a timer's handler sets has the same root, and the mail of `every` has none.
        firings.in_a_row = firings.in_a_row + 1 if firings.root in (0, mail.root) else 1
        firings.root = mail.root
        firings.count += 1
        firings.interval_ns = now_ns - firings.last_ns
        firings.last_ns = now_ns
        self._kernel.push_due(cell, mail)

    def set_timers(self, count_max: int) -> Iterator[tuple[Cell, Message[object], int]]:
        """Yield actor, message and remaining time of the timers that are set, among so many entries of the heap."""
        now_ns = self._kernel.world.now_ns()
        wall_ns = self._kernel.world.wall_ns()
        for due_ns, _, token in self.heap[:count_max]:
            if not callable(token) and (timer := self.timers.get(token)) is not None and timer.mail is not None:
                message = self._periods[token][1] if token in self._periods else timer.mail.message
                yield timer.cell, message, max(0, due_ns - now_ns, timer.wall_ns - wall_ns)

    def cancel_timer(self, cell: Cell, token: int) -> bool:
        """Cancel a timer, and return whether that was in time. The result depends on timing, and so is an input."""
        timer = self.timers.get(token)
        in_time = timer is not None and timer.cell is cell and timer.mail is not None
        self._kernel.observers.input(cell, "timer_cancelled", in_time)
        if in_time:
            assert cell.timers is not None
            cell.timers.discard(token)
            mail = self.timers.pop(token).mail
            if self._periods.pop(token, None) and cell.due:
                place = next((place for place, each in enumerate(cell.due) if each is mail), None)
                if place is not None:
                    del cell.due[place]
            self._sweep()
        return self._kernel.surroundings.was_cancelled(in_time)

    def _add_timer(self, cell: Cell, token: int, mail: Mail | None) -> None:
        self.timers[token] = _Timer(cell, mail)
        self._kernel.hooks.has_used_time = True
        if cell.timers is None:
            cell.timers = set()
        cell.timers.add(token)

    def forget_timers(self, cell: Cell) -> None:
        """Drop the timers of an actor whose object is gone."""
        for token in cell.timers or ():
            del self.timers[token]
            self._periods.pop(token, None)
        cell.timers = None
        self._sweep()

    def _sweep(self) -> None:
        """Remove cancelled timers from the heap when there are many of them. Else they would stay until their time."""
        if len(self.heap) > 64 + 4 * len(self.timers):
            self.heap[:] = [  # in place, since `fire` may be going through this list
                (when_ns, order, action)
                for when_ns, order, action in self.heap
                if callable(action) or action in self.timers
            ]
            heapq.heapify(self.heap)

    def watch_deadline(self, deadline_ns: int) -> None:
        """Check for expired asks at that time, unless an earlier check is planned."""
        if deadline_ns < (self.first_deadline_ns or ENDLESS_NS):
            self.first_deadline_ns = deadline_ns
            if deadline_ns not in self._expiry_times:
                self._expiry_times.add(deadline_ns)
                self.at(deadline_ns, self._expire)

    def _expire(self) -> None:
        """Fail the asks and sends whose deadlines have passed, and cancel the handlers that work on expired asks."""
        now_ns = self._kernel.world.now_ns()
        self._expiry_times = {at_ns for at_ns in self._expiry_times if at_ns > now_ns}
        if now_ns < self.first_deadline_ns:
            return
        self.first_deadline_ns = 0
        pending = self._kernel.pending.values()
        earliest = min([wait.deadline_ns for wait in pending if wait.deadline_ns > now_ns], default=0)
        for wait in [wait for wait in pending if 0 < wait.deadline_ns <= now_ns]:
            if wait.target is None:  # a `send`
                self._kernel.mailroom.give_up(wait)
            elif wait.target.cell is self._kernel.routing.cell:  # an ask for an entity: the router picks the error
                self._kernel.routing.router().expire(wait)
            else:
                self._kernel.peers.withdraw_large(wait, "expired")
                self._kernel.settle(wait, None, _timeout_of(wait, wait.target))
        for number, task in list(self._kernel.serving.items()):
            ask = task.mail.ask
            assert ask is not None
            if ask.deadline_ns > now_ns:
                earliest = min(earliest or ask.deadline_ns, ask.deadline_ns)
            elif task.wait.error is None:
                self._kernel.direct(task.cell, "cancel", number)
        if earliest:
            self.watch_deadline(max(earliest, now_ns + EXPIRY_PAUSE_NS))

    def fire(self) -> None:
        """Fire the timers that are due. The next alarm is set after the turns, which may add an earlier timer."""
        heap = self.heap
        now_ns = self._kernel.now_ns
        if now_ns - self.alarm_ns > STALL_NS and self.alarm_ns > 0:
            self._kernel.observers.stalled(self.alarm_ns)
            if self._kernel.hooks.on_late_timer is not None:
                self._kernel.hooks.on_late_timer(now_ns - self.alarm_ns)
        may_hold = self._kernel.hooks.holds_timer is not None
        while heap and heap[0][0] <= now_ns:
            due_ns, _, action = heapq.heappop(heap)
            if callable(action):
                action()
                continue
            timer = self.timers.get(action)
            if timer is None or (may_hold and self._is_held(action, timer, due_ns)):
                continue
            if timer.wall_ns and self._postpone(action, timer):
                continue
            if action in self._periods:
                self._repeat(action, due_ns)
                continue
            del self.timers[action]
            cell = timer.cell
            mail = timer.mail
            assert cell.timers is not None
            cell.timers.discard(action)
            if mail is None:
                wait = self._kernel.pending.get(action)
                if wait is not None:
                    self._kernel.settle(wait, None, None)
            else:
                self._ring(cell, mail)
        self.alarm_ns = ALARM_STALE  # below all times, so `at` sets no alarm for the rest of the pass

    def _is_held(self, token: int, timer: _Timer, due_ns: int) -> bool:
        """Return whether a test holds back the message of a timer that is due."""
        holds = self._kernel.hooks.holds_timer
        if holds is None or timer.mail is None or timer.wall_ns > self._kernel.world.wall_ns():
            return False

        def fire() -> bool:
            self.at(due_ns, token)
            return token in self.timers

        return holds(timer.cell, self._periods[token][1] if token in self._periods else timer.mail.message, fire)

    def set_alarm(self) -> None:
        """Ask the world for a pass at the time of the earliest timer."""
        self.alarm_ns = 0
        if self.heap:
            self.alarm_ns = self.heap[0][0]
            self._kernel.world.alarm(self.alarm_ns)

    # --- operations of the world
    def operate(self, cell: Cell, operation: Operation, dirty: str | None) -> Wait:
        """Start an operation of the disk, of a library or of a thread. `dirty` names a file for the next sync."""
        wait = self.wait(cell)
        wait.operation = operation
        self._kernel.observers.operation(cell, wait.id, operation)
        if dirty is not None:
            self.disk_of(cell).dirty[dirty] = True
        elif isinstance(operation, Rename):
            files = self.disk_of(cell).dirty
            files[operation.to] = files.pop(operation.file, False)
        elif cell.disk is not None and isinstance(operation, Remove):
            cell.disk.dirty.pop(operation.file, None)
        elif cell.disk is not None and isinstance(operation, SyncFolder):
            files = cell.disk.dirty
            for file in [each for each in files if not files[each] and each.rpartition("/")[0] == operation.file]:
                del files[file]
        # A handler that catches the failure of the disk must not write again.
        if self._kernel.disk_failure is None or not isinstance(operation, DiskOperation):
            self._kernel.world.begin(wait.id, operation)
        return wait

    def call(self, cell: Cell, function: Any, values: tuple[Any, ...], named: dict[str, Any]) -> Wait:
        """Have the world run a function or a coroutine on the event loop, outside of all turns."""
        if function.__class__ is Wait:  # such as `self.call(self.ask(...))`
            wait: Wait = function
            return wait
        return self.operate(cell, Call(_callable("call", function, values, named), values, named), None)

    def in_thread(self, cell: Cell, function: Any, values: tuple[Any, ...], named: dict[str, Any]) -> Wait:
        """Have the world run a function in a thread."""
        function = _callable("in_thread", function, values, named)
        wait = self.operate(cell, InThread(function, values, named, self.threads_of(cell)), None)
        ask = self._kernel.current.ask
        if ask is not None and not ask.flags & FINISHING:
            calls = ask.thread_calls or deque()
            while calls and calls[0] not in self._kernel.pending:
                calls.popleft()
            calls.append(wait.id)
            ask.thread_calls = calls
        return wait

    def threads_of(self, cell: Cell) -> Threads | None:
        """Return the threads of an actor with the setting `thread_pool_size`. They outlive its restarts."""
        count = getattr(cell.actor, "thread_pool_size", None)
        if cell not in self.threads and isinstance(count, int) and count > 0:
            self.threads[cell] = Threads(cell.name, count)
        return self.threads.get(cell)

    def cell_of(self, token: int) -> Cell:
        """Return the actor that waits for an operation."""
        return self._kernel.pending[token].cell

    def on_thread_freed(self) -> None:
        """Handle the end of a thread whose operation was cancelled, and so has no token any more."""
        self._kernel.left_threads.on_thread_freed()

    def say(self, cell: Cell, operation: Say) -> None:
        """Send bytes through an actor's own socket. Nobody waits for the result, so the token is 0."""
        self._kernel.observers.operation(cell, 0, operation)
        self._kernel.world.begin(0, operation)

    # --- syncs
    def disk_of(self, cell: Cell) -> DiskState:
        """Return the state of an actor's files, which the first call makes."""
        if cell.disk is None:
            cell.disk = DiskState({}, [])
        return cell.disk

    def replacing(self, cell: Cell) -> set[int]:
        """Return the numbers of the calls of `Disk.replace` that are in flight."""
        return self.disk_of(cell).replacing

    def commit(self, cell: Cell, write_id: int, wait: Wait | None) -> None:
        """Ask for a sync after the turns of this pass. The sync ends `wait`, or else calls `on_synced(write_id)`."""
        self._kernel.output(cell, "commit", write_id if wait is None else wait.id)
        disk = self.disk_of(cell)
        disk.wanted.append(write_id if wait is None else wait)
        disk.cause = self._kernel.current
        if not disk.in_flight and cell not in self.commits:
            self.commits.append(cell)
            if not self._kernel.armed:
                self._kernel.arm()

    def synced(self, cell: Cell) -> Wait:
        """Return a `Wait` that ends when all earlier writes of the actor are durable."""
        wait = self.wait(cell)
        self._kernel.observers.waiting(wait, SYNC)
        self.commit(cell, 0, wait)
        return wait

    def sync(self, cell: Cell) -> None:
        """Begin one sync for all commits that an actor has asked for."""
        disk = self.disk_of(cell)
        if disk.in_flight or cell.actor is None:
            return
        wanted = disk.wanted
        disk.wanted = []
        write_ids = [each for each in wanted if isinstance(each, int)]
        waits = [each for each in wanted if isinstance(each, Wait)]
        files = tuple(disk.dirty)
        disk.dirty = {}
        disk.in_flight = True
        disk.synced_cause = disk.cause
        disk.cause = NOTHING
        token = self.token + 1
        self.token = token
        self.syncs[token] = _RunningSync(cell, cell.generation, write_ids[-1] if write_ids else None, waits)
        self._kernel.world.begin(token, Sync(cell.folder, files))

    def complete(self, token: int, value: object, error: BaseException | None) -> None:
        """Handle the end of an operation of the world."""
        sync = self.syncs.pop(token, None)
        if sync is not None:
            self._synced(sync, error)
            return
        if self._kernel.left_threads.threads:
            self._kernel.left_threads.ended(token, error)
        wait = self._kernel.pending.get(token)
        if wait is None:
            return
        cell = wait.cell
        self._kernel.settle(wait, value, error)
        if isinstance(error, DiskFailed):
            self._kernel.life.refuse_turns(error)
            self._kernel.life.end(cell, f"{cell.name}: the disk failed: {error}", error)

    def _synced(self, sync: _RunningSync, error: BaseException | None) -> None:
        cell = sync.cell
        disk = self.disk_of(cell)
        disk.in_flight = False
        if cell.generation == sync.generation and cell.actor is not None:
            for wait in sync.waits:
                self._kernel.settle(wait, None, error)
            if sync.write_id is not None or (error is not None and not sync.waits):
                if cell.inputs is None:
                    cell.inputs = deque()
                cell.inputs.append((None, sync.write_id, error))  # without a `Wait`, the turn calls `tasks.synced`
                self._kernel.schedule(cell)
        if error is not None:
            self._kernel.life.refuse_turns(error)
            self._kernel.life.end(cell, f"{cell.name}: a sync failed: {error}", error)
        elif disk.wanted:
            self.commits.append(cell)
            if not self._kernel.armed:
                self._kernel.arm()


def timer_name(message: Any) -> str:
    """Return the name of a timer's message. The `Due` of a durable actor names the user's message."""
    return str(message.message) if getattr(message, "wire", "") == _DURABLE_DUE else type(message).__name__


def _timeout_of(wait: Wait, target: Ref[Any]) -> AskTimeout:
    """Return the error for an expired ask. The text names the target's process if that cannot be reached."""
    asked = wait.message
    name = ""
    if asked is not None:
        name = asked.name if isinstance(asked, Opaque) else asked.wire
    text = f"{name} {format_id(wait.id)} to {target.name}: no answer in time"
    if target.cell is None and target.peer is not None and not target.peer.is_open:
        text += f"; process {target.peer.process} does not run, or cannot be reached"
    return AskTimeout(text)


def _callable(method: str, function: Any, values: tuple[object, ...], named: dict[str, Any]) -> Any:
    """Return the function that `call` or `in_thread` is to run. Raises TypeError."""
    if function is None and "function" in named:
        function = named.pop("function")
    if inspect.isawaitable(function):
        given = Given(function)
        if values or named:
            raise TypeError(
                f"self.{method} got a coroutine and arguments, but cannot pass arguments to a coroutine; "
                f"put them into the call instead: self.{method}(function(arguments))"
            )
        return given
    if not callable(function):
        hint = f"write self.{method}(function, arguments), and do not call the function yourself"
        raise TypeError(f"self.{method} takes a function or a coroutine, but got a {type(function).__name__}: {hint}")
    return function
