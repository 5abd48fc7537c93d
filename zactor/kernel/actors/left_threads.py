"""Threads that outlive their requests. A handler can be cancelled, but a function in a thread cannot.

If cancellation freed the handler's place, a call that hangs would gather ever more threads. So a *left thread* keeps
the place until the function returns. An actor is *stuck* when left threads hold all places of a handler, or all threads
that the actor can use.

A stuck worker looks alive, since the kernel still sends heartbeats. So the kernel tells the worker's balancers, which
may have the process restarted. None of this is an input or an output of the worker.

A shielded handler outlives its request, too. If it holds its actor for long after that, it is reported, and the
balancers send the actor nothing more. But no process is restarted for it, since it must not end halfway.
"""

from __future__ import annotations

from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from zactor.actor import Handler
from zactor.kernel.cell import Cell, Mail, Task, Wait, mails_of
from zactor.kernel.formats.work import THREADS_LEFT
from zactor.kernel.hooks import report_raised
from zactor.message import BUILT_IN, Message, decoder, format_id
from zactor.system.stacks import suspended_calls
from zactor.values.texts.phrases import counted
from zactor.world import InThread, Iterate

if TYPE_CHECKING:
    from zactor.kernel.connections.link import PeerLink
    from zactor.kernel.formats.wire import Letter
    from zactor.kernel.scheduler import Kernel

LEFT_THREADS = "$left_threads"

OUTLIVING_NS = 5_000_000_000
"""A handler that still holds its actor this long after the end of its request is reported."""

OUTLIVES_REQUEST = "handler_outlives_request"
"""The name of the log event and of the warning about such a handler."""


class LeftRequest(msgspec.Struct, frozen=True):
    """A request that has ended while a thread goes on. `message` is the wire name."""

    message: str
    id: int


class ThreadsLeft(Message[None], wire=f"{BUILT_IN}ThreadsLeft"):
    """Tells a balancer of all left threads of a worker. `stuck` has the messages for which no place is left.

    `is_held` says that a handler has long outlived its request, and keeps the worker from all messages.
    """

    worker: str
    requests: tuple[LeftRequest, ...]
    stuck: tuple[str, ...]
    is_held: bool = False


class _LeftThread(NamedTuple):
    cell: Cell
    handler: Handler
    requests: tuple[LeftRequest, ...]  # several for a batch
    function: str
    is_generator: bool
    is_pooled: bool  # whether the thread belongs to a pool: a generator may have one of its own


_notice = decoder(ThreadsLeft)


class LeftThreads:
    """The left threads of one kernel."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._hooks = kernel.hooks
        self._starved: dict[str, set[str]] = {}  # by actor: the messages that abandoned threads may keep from a thread
        self.threads: dict[int, _LeftThread] = {}  # by the token of their operations
        self._balancers: dict[str, dict[str, None]] = {}  # by worker
        self.dropped_ns: dict[str, int] = {}  # by actor: when its last call was dropped before it had got a thread
        self._holders: dict[Cell, Task] = {}  # the handlers that were reported for outliving their requests

    def watch_holder(self, task: Task) -> None:
        """Report a busy handler whose request has ended now, unless the handler ends soon."""
        self._kernel.waits.at(self._kernel.now_ns + OUTLIVING_NS, partial(self._report_holder, task))

    def _report_holder(self, task: Task) -> None:
        cell = task.cell
        if task not in (cell.tasks or ()):
            return
        self._holders[cell] = task
        task.on_end = partial(self._forget_holder, cell)  # a busy handler holds no place, so it has no other `on_end`
        fields = {"because": _holding_text(task), "message_id": format_id(task.mail.id)}
        self._kernel.world.log("warning", cell.name, OUTLIVES_REQUEST, fields)
        self._tell_all(cell)

    def _forget_holder(self, cell: Cell) -> None:
        if self._holders.pop(cell, None) is not None:
            self._tell_all(cell)

    def add(self, task: Task, wait: Wait) -> None:
        """Note a left thread, if a cancelled handler was waiting for a thread."""
        operation = wait.operation
        handler = task.cell.handlers.get(task.mail.message.__class__)
        if not isinstance(operation, InThread | Iterate) or handler is None or wait.id not in self._kernel.pending:
            return
        requests = tuple(LeftRequest(mail.message.wire, mail.id) for mail in mails_of(task.mail))
        is_generator = isinstance(operation, Iterate)
        is_pooled = not is_generator or task.cell in self._kernel.waits.threads
        function = name_of(operation.function)
        self.threads[wait.id] = _LeftThread(task.cell, handler, requests, function, is_generator, is_pooled)
        self._tell_all()

    def note_dropped(self, task: Task) -> None:
        """Note that a cancelled handler's call has found no free thread. Abandoned threads may hold them all."""
        self.dropped_ns[task.cell.name] = self._kernel.now_ns
        if self._hooks.abandoned():
            wires = (mail.message.wire for mail in mails_of(task.mail))
            self._starved.setdefault(task.cell.name, set()).update(wires)
            self._tell_all(task.cell)

    def ended(self, token: int, error: BaseException | None = None) -> None:
        """Note that an operation has ended. The error of a left thread is logged, since no handler waits."""
        thread = self.threads.pop(token, None)
        if thread is None:
            return
        if error is not None and not thread.is_generator:  # the kernel itself ends a generator with an error
            fields = {"function": thread.function, "error": type(error).__name__}
            fields["message_id"] = format_id(thread.requests[0].id)
            self._kernel.world.log("warning", thread.cell.name, "left_thread_failed", fields)
            report_raised(self._hooks.witness, thread.cell.name, "in_thread", error)
        self._tell_all(thread.cell)

    def forget(self, cell: Cell) -> None:
        """Forget the threads of an actor that restarts or stops: their ends will not be reported."""
        self._forget_holder(cell)
        self.dropped_ns.pop(cell.name, None)
        for token in [token for token, thread in self.threads.items() if thread.cell is cell]:
            thread = self.threads[token]
            if thread.is_pooled and self._hooks.abandoned():
                self._starved.setdefault(cell.name, set()).update(each.message for each in thread.requests)
            self.ended(token)

    def on_thread_freed(self) -> None:
        """Note that an abandoned thread has returned."""
        cells = self._kernel.cells
        self._tell_all(*(cells[name] for name in self._starved if name in cells))
        if not self._hooks.abandoned():
            self._starved.clear()

    def stuck(self, cell: Cell) -> tuple[str, ...]:
        """Return the wire names of the messages for which left threads hold all places of an actor."""
        own = [thread for thread in self.threads.values() if thread.cell is cell]
        counts = Counter(thread.handler.function for thread in own)
        starved = self._starved.get(cell.name, set())
        has_no_thread = bool(own or starved) and self._has_no_thread(cell)
        names: set[str] = set()
        for thread in own:
            has_no_place = 0 < thread.handler.concurrency <= counts[thread.handler.function]
            if has_no_place or (has_no_thread and thread.is_pooled):
                names.update(request.message for request in thread.requests)
        return tuple(sorted(names | starved if has_no_thread else names))

    def _has_no_thread(self, cell: Cell) -> bool:
        """Return whether left threads fill the pool that an actor uses: a private pool, or the shared pool."""
        pools = self._kernel.waits.threads
        pooled = [thread.cell for thread in self.threads.values() if thread.is_pooled]
        if cell in pools:
            return pooled.count(cell) >= pools[cell].count
        in_shared_pool = [each for each in pooled if each not in pools]
        return 0 < self._hooks.shared_threads <= len(in_shared_pool) + len(self._hooks.abandoned())

    def warnings(self, cell: Cell) -> dict[str, str]:
        """Return the early warnings about the work of an actor that outlives its requests."""
        holder = self._holders.get(cell)
        held = {} if holder is None else {OUTLIVES_REQUEST: _holding_text(holder)}
        running = [thread.function for thread in self.threads.values() if thread.cell is cell]
        if cell not in self._kernel.waits.threads and (running or cell.name in self._starved):
            running += map(name_of, self._hooks.abandoned())
        if not running:
            return held
        functions = ", ".join(sorted(set(running)))
        what = counted(len(running), "thread outlives its request", "threads outlive their requests")
        places = "no further request can begin" if self.stuck(cell) else "fewer requests can run at once"
        return held | {THREADS_LEFT: f"{what} in {functions}, and {places}; give that call a timeout of its own"}

    def end_if_stuck(self, name: str) -> None:
        """End this process if a worker is still stuck. Nothing else ends a thread."""
        cell = self._kernel.cells.get(name)
        if cell is not None and self.stuck(cell):
            self._kernel.life.end(cell, f"{name} is stuck: {self.warnings(cell)[THREADS_LEFT]}")

    # --- balancers
    def add_balancer(self, worker: Cell, balancer: str) -> None:
        """Tell a balancer of the left threads of a worker from now on."""
        self._balancers.setdefault(worker.name, {})[balancer] = None
        if self.warnings(worker):
            self._tell(worker, balancer)

    def _tell_all(self, *also: Cell) -> None:
        """Tell the balancers of all local workers with left threads. Workers that share a pool get stuck together."""
        for cell in dict.fromkeys((*also, *(thread.cell for thread in self.threads.values()))):
            for balancer in self._balancers.get(cell.name, ()):
                self._tell(cell, balancer)

    def _tell(self, worker: Cell, balancer: str) -> None:
        requests = [request for thread in self.threads.values() if thread.cell is worker for request in thread.requests]
        is_held = worker in self._holders
        notice = ThreadsLeft(worker=worker.name, requests=tuple(requests), stuck=self.stuck(worker), is_held=is_held)
        if balancer in self._kernel.cells:
            self._deliver(balancer, notice)
        else:
            self._kernel.mailroom.control(balancer, LEFT_THREADS, worker.name, notice)

    def on_notice(self, _link: PeerLink, balancer: str, _worker: str, letter: Letter) -> None:
        """Handle the notice of a worker's kernel."""
        self._deliver(balancer, _notice(letter.body))

    def _deliver(self, balancer: str, notice: ThreadsLeft) -> None:
        cell = self._kernel.cells.get(balancer)
        if cell is not None and cell.actor is not None and ThreadsLeft in cell.handlers:
            self._kernel.push_due(cell, Mail(notice, 0, 0, 0, 0, notice.worker))


def _holding_text(task: Task) -> str:
    place = "".join(f" at {call}" for call in suspended_calls(task.coroutine)[:1])
    return (
        f"the handler of {type(task.mail.message).__name__} still waits{place} after its request has ended, and holds "
        "up all other messages; give that call a timeout, or let callers cancel the handler with shield=False"
    )


def name_of(function: object) -> str:
    """Return the name of a function that runs in a thread, for people."""
    return str(getattr(function, "__qualname__", type(function).__name__))
