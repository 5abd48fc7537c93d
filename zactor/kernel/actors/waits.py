"""Timers, deadlines, and operations of a world: all that a handler can await besides an answer.

Deadlines of asks are checked together, at the earliest of them, so that an ask that is answered in time needs no timer.
"""

from __future__ import annotations

import heapq
import inspect
from collections import deque
from typing import TYPE_CHECKING, Any

from zactor.errors import AskTimeout, DiskFailed
from zactor.kernel.cell import NOTHING, Cell, DiskState, Mail, Wait
from zactor.kernel.formats.wire import ENDLESS_NS
from zactor.message import Message, Opaque, Ref, detached, format_id
from zactor.world import Call, Given, InThread, Operation, Remove, Rename, Say, Sync, SyncFolder, Threads

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel


class Waits:
    """The timers and operations of one kernel's actors."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.token = 0  # the last one, for timers, sleeps and operations
        self.heap: list[tuple[int, int, Any]] = []  # (when, order, token of a timer or a function)
        self.order = 0
        self.timers: dict[int, tuple[Cell, Mail | None]] = {}
        self._periods: dict[int, tuple[int, Message[Any]]] = {}  # of the timers of `every`
        self.first_deadline_ns = 0
        self._looks: set[int] = set()  # times at which the heap calls `_expire`
        self.alarm_ns = 0  # 0: there is none; -1: `set_alarm` is due
        self.threads: dict[Cell, Threads] = {}  # of the actors that have their own
        self.commits: list[Cell] = []
        self.syncs: dict[int, tuple[Cell, int, int | None, list[Wait]]] = {}

    def wait(self, cell: Cell) -> Wait:
        """Return a new `Wait` for a handler, with a new token."""
        self.token = token = self.token + 1
        wait = self._kernel.pending[token] = Wait(cell, token)
        cell.outstanding += 1
        return wait

    def forget(self, wait: Wait) -> None:
        """Remove a `Wait` that will get no result."""
        del self._kernel.pending[wait.id]
        wait.cell.outstanding -= 1

    def at(self, when_ns: int, what: Any) -> None:
        """Call a function, or fire the timer of a token, at that time or a little later."""
        self.order += 1
        heapq.heappush(self.heap, (when_ns, self.order, what))
        if when_ns < self.alarm_ns or not self.alarm_ns:
            self.alarm_ns = when_ns
            self._kernel.world.alarm(when_ns)

    def sleep(self, cell: Cell, span_ns: int) -> Wait:
        """Do an `Actor.sleep`."""
        wait = self.wait(cell)
        self._keep(cell, wait.id, None)
        self.at(self._kernel.world.now_ns() + span_ns, wait.id)
        return wait

    def after(self, cell: Cell, span_ns: int, message: Message[Any]) -> int:
        """Do an `Actor.after`."""
        if type(message) not in cell.handlers:
            raise TypeError(f"{cell.kind.__name__} has no handler for {type(message).__name__}")
        self.token = token = self.token + 1
        current = self._kernel.current
        if self._kernel.tap is not None:
            self._kernel.output(cell, "after", (token, span_ns, message))
        self._keep(cell, token, Mail(detached(message), 0, current.id, current.root, 0, cell))
        self.at(self._kernel.world.now_ns() + span_ns, token)
        return token

    def every(self, cell: Cell, span_ns: int, message: Message[Any]) -> int:
        """Do an `Actor.every`. Each of its messages begins a trace of its own."""
        token = self.after(cell, span_ns, message)
        self.timers[token] = cell, NOTHING
        self._periods[token] = span_ns, detached(message)
        return token

    def _repeat(self, token: int, due_ns: int, cell: Cell, last: Mail) -> None:
        """Deliver the message of `every`, unless the last one still waits. Times that were missed are left out."""
        (span_ns, message), now_ns = self._periods[token], self._kernel.now_ns
        self.order += 1
        heapq.heappush(self.heap, (now_ns + span_ns - (now_ns - due_ns) % span_ns, self.order, token))
        is_queued = cell.dispatcher is not None and cell.dispatcher.queued(last.id) is not None
        if last is NOTHING or (last.id and not is_queued):  # it gets its id when it is handled
            mail = Mail(detached(message), 0, 0, 0, 0, cell)
            self.timers[token] = cell, mail
            self._kernel.push_due(cell, mail)

    def cancel_timer(self, cell: Cell, token: int) -> bool:
        """Do an `Actor.cancel`."""
        timer = self.timers.get(token)
        in_time = timer is not None and timer[0] is cell and timer[1] is not None
        if self._kernel.tap is not None:
            self._kernel.tap.input(cell, "timer_cancelled", in_time)
        if in_time:
            assert cell.timers is not None
            cell.timers.discard(token)
            mail = self.timers.pop(token)[1]
            if self._periods.pop(token, None) and cell.due:
                place = next((place for place, each in enumerate(cell.due) if each is mail), None)
                if place is not None:
                    del cell.due[place]
            self._sweep()
        return in_time

    def _keep(self, cell: Cell, token: int, mail: Mail | None) -> None:
        self.timers[token] = (cell, mail)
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
            self.heap[:] = [entry for entry in self.heap if callable(entry[2]) or entry[2] in self.timers]
            heapq.heapify(self.heap)

    def watch_deadline(self, deadline_ns: int) -> None:
        """Check for expired asks at that time, unless an earlier check is planned."""
        if deadline_ns < (self.first_deadline_ns or ENDLESS_NS):
            self.first_deadline_ns = deadline_ns
            if deadline_ns not in self._looks:
                self._looks.add(deadline_ns)
                self.at(deadline_ns, self._expire)

    def _expire(self) -> None:
        """Fail the asks whose time is over, and cancel the handlers whose askers' time is."""
        now_ns = self._kernel.world.now_ns()
        self._looks = {at_ns for at_ns in self._looks if at_ns > now_ns}
        if now_ns < self.first_deadline_ns:
            return
        self.first_deadline_ns = 0
        earliest = 0
        for wait in [wait for wait in self._kernel.pending.values() if wait.deadline_ns]:
            if wait.deadline_ns > now_ns:
                earliest = min(earliest or wait.deadline_ns, wait.deadline_ns)
            elif wait.target is None:
                self._kernel.mailroom.give_up(wait)
            elif wait.target.cell is self._kernel.routing.cell:
                self._kernel.routing.expire(wait)
            else:
                self._kernel.settle(wait, None, _timeout_of(wait, wait.target))
        for number, task in list(self._kernel.serving.items()):
            ask = task.mail.ask
            assert ask is not None
            if ask.deadline_ns > now_ns:
                earliest = min(earliest or ask.deadline_ns, ask.deadline_ns)
            elif task.wait.error is None:
                self._kernel.direct(task.cell, "cancel", number)
        if earliest:
            # Each check goes through all waits, so it is done at most once in this time, however short the deadlines
            # are.
            self.watch_deadline(max(earliest, now_ns + 1_000_000))

    def fire(self) -> None:
        """Fire the timers that are due. The next alarm is set at the end of the pass, which may add an earlier one."""
        heap = self.heap
        now_ns = self._kernel.now_ns
        while heap and heap[0][0] <= now_ns:
            due_ns, _, what = heapq.heappop(heap)
            if callable(what):
                what()
                continue
            if what in self._periods:
                self._repeat(what, due_ns, *self.timers[what])  # type: ignore[arg-type]
                continue
            timer = self.timers.pop(what, None)
            if timer is None:
                continue
            cell, mail = timer
            assert cell.timers is not None
            cell.timers.discard(what)
            if mail is None:
                wait = self._kernel.pending.get(what)
                if wait is not None:
                    self._kernel.settle(wait, None, None)
            else:
                self._kernel.push_due(cell, mail)
        self.alarm_ns = -1

    def set_alarm(self) -> None:
        """Set the next alarm."""
        self.alarm_ns = 0
        if self.heap:
            self.alarm_ns = self.heap[0][0]
            self._kernel.world.alarm(self.alarm_ns)

    def operate(self, cell: Cell, operation: Operation, dirty: str | None) -> Wait:
        """Start an operation of the disk, of an asyncio library, or in a thread."""
        wait = self.wait(cell)
        wait.operation = operation
        if self._kernel.tap is not None:
            self._kernel.tap.operation(cell, wait.id, operation)
        if dirty is not None:
            self._disk(cell).dirty[dirty] = True
        elif isinstance(operation, Rename):
            files = self._disk(cell).dirty
            files[operation.to] = files.pop(operation.file, False)
        elif cell.disk is not None and isinstance(operation, Remove):
            cell.disk.dirty.pop(operation.file, None)
        elif cell.disk is not None and isinstance(operation, SyncFolder):
            files = cell.disk.dirty
            for file in [each for each in files if not files[each] and each.rpartition("/")[0] == operation.file]:
                del files[file]
        self._kernel.world.begin(wait.id, operation)
        return wait

    def call(self, cell: Cell, function: Any, values: tuple[Any, ...], named: dict[str, Any]) -> Wait:
        """Do an `Actor.call`."""
        if function.__class__ is Wait:  # such as `self.call(self.ask(...))`
            wait: Wait = function
            return wait
        return self.operate(cell, Call(_callable("call", function, values, named), values, named), None)

    def in_thread(self, cell: Cell, function: Any, values: tuple[Any, ...], named: dict[str, Any]) -> Wait:
        """Do an `Actor.in_thread`."""
        function = _callable("in_thread", function, values, named)
        return self.operate(cell, InThread(function, values, named, self.threads_of(cell)), None)

    def threads_of(self, cell: Cell) -> Threads | None:
        """Return the threads of an actor with the setting `thread_pool_size`. They outlive its restarts."""
        count = getattr(cell.actor, "thread_pool_size", None)
        if cell not in self.threads and isinstance(count, int) and count > 0:
            self.threads[cell] = Threads(cell.name, count)
        return self.threads.get(cell)

    def say(self, cell: Cell, operation: Say) -> None:
        """Do a `Port.say`, for whose end nobody waits."""
        if self._kernel.tap is not None:
            self._kernel.tap.operation(cell, 0, operation)
        self._kernel.world.begin(0, operation)

    def _disk(self, cell: Cell) -> DiskState:
        if cell.disk is None:
            cell.disk = DiskState({}, [])
        return cell.disk

    def replacing(self, cell: Cell) -> set[int]:
        """Return the numbers of the calls of `Disk.replace` that are in flight."""
        return self._disk(cell).replacing

    def commit(self, cell: Cell, write_id: int, wait: Wait | None) -> None:
        """Do a `Disk.commit`. The sync begins when this pass has sent its messages."""
        if self._kernel.tap is not None:
            self._kernel.output(cell, "commit", write_id if wait is None else wait.id)
        disk = self._disk(cell)
        disk.wanted.append(write_id if wait is None else wait)
        disk.cause = self._kernel.current
        if not disk.in_flight and cell not in self.commits:
            self.commits.append(cell)
            if not self._kernel.armed:
                self._kernel.arm()

    def synced(self, cell: Cell) -> Wait:
        """Do a `Disk.synced`."""
        wait = self.wait(cell)
        self.commit(cell, 0, wait)
        return wait

    def sync(self, cell: Cell) -> None:
        """Begin the sync that an actor requested."""
        disk = self._disk(cell)
        if disk.in_flight or cell.actor is None:
            return
        wanted = disk.wanted
        disk.wanted = []
        numbers = [each for each in wanted if isinstance(each, int)]
        waits = [each for each in wanted if isinstance(each, Wait)]
        files = tuple(disk.dirty)
        disk.dirty = {}
        disk.in_flight = True
        disk.synced_cause = disk.cause
        disk.cause = NOTHING
        self.token = token = self.token + 1
        self.syncs[token] = (cell, cell.generation, numbers[-1] if numbers else None, waits)
        self._kernel.world.begin(token, Sync(cell.folder, files))

    def complete(self, token: int, value: Any, error: BaseException | None) -> None:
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
            self._kernel.life.end(cell, f"{cell.name}: the disk failed: {error}")

    def _synced(self, sync: tuple[Cell, int, int | None, list[Wait]], error: BaseException | None) -> None:
        cell, generation, write_id, waits = sync
        disk = self._disk(cell)
        disk.in_flight = False
        if cell.generation == generation and cell.actor is not None:
            for wait in waits:
                self._kernel.settle(wait, None, error)
            if write_id is not None or (error is not None and not waits):
                if cell.inputs is None:
                    cell.inputs = deque()
                cell.inputs.append((None, write_id, error))
                self._kernel.schedule(cell)
        if error is not None:
            self._kernel.life.end(cell, f"{cell.name}: a sync failed: {error}")
        elif disk.wanted:
            self.commits.append(cell)
            if not self._kernel.armed:
                self._kernel.arm()


def _timeout_of(wait: Wait, target: Ref[Any]) -> AskTimeout:
    """Return the error of an ask whose time is over. It says so if the ask has found no process to go to."""
    asked = wait.message
    name = "" if asked is None else asked.name if isinstance(asked, Opaque) else asked.wire
    text = f"{name} {format_id(wait.id)} to {target.name}: no answer in time"
    if target.cell is None and target.peer is not None and not target.peer.is_open:
        text += f"; process {target.peer.process} does not run, or cannot be reached"
    return AskTimeout(text)


def _callable(method: str, function: Any, values: tuple[Any, ...], named: dict[str, Any]) -> Any:
    """Return the function that `call` or `in_thread` is to run. Raises TypeError."""
    if function is None and "function" in named:
        function = named.pop("function")
    if inspect.isawaitable(function):
        given = Given(function)
        if values or named:
            raise TypeError(f"self.{method} got a coroutine and arguments: write self.{method}(function(arguments))")
        return given
    if not callable(function):
        hint = f"write self.{method}(function, arguments), and do not call the function yourself"
        raise TypeError(f"self.{method} takes a function or a coroutine, and got a {type(function).__name__}: {hint}")
    return function
