"""Async handlers. The kernel drives their coroutines itself, without asyncio.

asyncio would resume a handler whenever a future is done: outside of the actor's turn, in an order that no recording has
and no seed decides. So a handler may await only a `Wait` of its own actor. The coroutine yields that `Wait` to `begin`
or `go_on`, and is kept as a `Task`. When the result has come, the actor's next turn calls `go_on` again.

While a handler waits, another handler could change the actor's state. So by default a task is *busy*: `Cell.held` is
set, and the actor takes no other message. A handler with `interleave=True` gives up that protection. A busy
handler relies on it to change the state in several steps, so by default no asker can end it halfway (`FINISHING`).

Each call of a handler runs in a copy of `Cell.variables`, as each task of asyncio has a `Context` of its own. Otherwise
a request would see the context variables that another request has set.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from contextvars import Context
from types import CoroutineType
from typing import TYPE_CHECKING, Any

from zactor.actor import ASYNC, SYNC, WITH_ENVELOPE, Handler
from zactor.classes.callables import RETURNED, UNRUN, unrun_error
from zactor.context import Later
from zactor.errors import Cancelled, NotBegun, Refused
from zactor.kernel.actors.awaiting import wrong_await
from zactor.kernel.cell import FAILURES, FINISHING, NOTHING, ON_STOP, WITHDRAWN, Cell, Mail, Task, Wait, without_ask
from zactor.kernel.formats.timeline import AWAITING, FINISHED, HANDLER, HOLDING, SUSPENDED
from zactor.kernel.tracing import enter
from zactor.message import Envelope, Ref, format_id, is_stream
from zactor.values.secrets.error_texts import shown_error
from zactor.world import Call, InThread

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

PROBE_NS = 20_000_000
"""A busy handler waits this long before `asking/cycles.py` looks for a deadlock. Nearly all answers come sooner."""

NO_ANSWERS = UNRUN | {Later}
"""The classes of the results of a plain `def` that are not sent to the asker."""

_CALLS: dict[type, str] = {InThread: "in_thread", Call: "call"}
"""The operations that run the user's code, with the methods of `Actor` that begin them."""


def call(kernel: Kernel, cell: Cell, handler: Handler, mail: Mail) -> None:
    """Call a handler of any sort. The scheduler calls the simplest sort directly: a `def` without an envelope."""
    mode = handler.mode
    variables = cell.variables.copy()
    function = handler.function
    if mail.trace is not None or cell.spans is not None:
        function = enter(cell, function, mail, variables)
    if mode & WITH_ENVELOPE:
        ask = mail.ask
        left_ns = None if ask is None else max(0, ask.deadline_ns - kernel.now_ns)
        sender = mail.sender
        if isinstance(sender, str):
            sender = Ref(sender)
        elif sender is not None:
            sender = sender.ref()
        envelope = Envelope(sender, mail.id, mail.cause, mail.root, left_ns)
        result = variables.run(function, cell.actor, mail.message, envelope)
        mode &= ~WITH_ENVELOPE
    else:
        result = variables.run(function, cell.actor, mail.message)
    if mode != SYNC:
        if mail.ask is not None and (mode == ASYNC if handler.shield is None else handler.shield):
            mail.ask.flags |= FINISHING
        begin(kernel, cell, result, mail, mode == ASYNC, variables)
    elif result.__class__ in NO_ANSWERS:
        no_answer(kernel, cell, handler, mail, result, variables)
    else:
        kernel.answer(cell, mail.ask, result, None)


def no_answer(kernel: Kernel, cell: Cell, handler: Handler, mail: Mail, result: Any, variables: Context) -> None:
    """Go on after a plain `def` has returned one of `NO_ANSWERS`. A coroutine is the rest of the handler."""
    if result.__class__ is CoroutineType:
        if mail.ask is not None and handler.shield is None and not (handler.batch or is_stream(handler.message)):
            mail.ask.flags |= FINISHING
        begin(kernel, cell, result, mail, True, variables)
    elif result.__class__ is not Later:
        raise unrun_error(result, RETURNED)


def call_hook(cell: Cell, name: str, *values: object) -> Any:
    """Call a hook that cannot wait, with context variables of its own. Raises TypeError if its body did not run."""
    result = cell.variables.copy().run(getattr(cell.actor, name), *values)
    if result.__class__ in UNRUN:
        raise unrun_error(result, name)
    return result


def resume(kernel: Kernel, cell: Cell, wait: Wait) -> None:
    """Give a result to all handlers that wait, or else to the callback of `then`.

    An operation that fails while nobody waits must not go unnoticed, so the error goes to `on_disk_failed`. The
    refusal of an ask is logged then. Other errors of asks are in the log already, as failures or dead letters.
    """
    if wait.is_awaited:
        while task := wait.task or (wait.others and wait.others[0]):  # one handler's failure may end the others
            wait.leave(task)
            go_on(kernel, cell, task)
    elif wait.notify is not None:
        _notify(kernel, cell, wait, wait.notify)
    elif wait.flags & WITHDRAWN and isinstance(wait.error, NotBegun):
        return  # a call that was dropped with its handler
    elif wait.operation is not None and not wait.awaited and isinstance(wait.error, FAILURES):
        _disk_failed(kernel, cell, wait.error, _CALLS.get(type(wait.operation), "on_disk_failed"))
    elif wait.target is not None and not wait.awaited and isinstance(wait.error, Refused):
        fields = {"error": shown_error(str(wait.error)), "by": wait.target.name, "message_id": format_id(wait.id)}
        kernel.world.log("info", cell.name, "refused", fields)  # no output of the actor, so not through the tap


def _notify(kernel: Kernel, cell: Cell, wait: Wait, notify: Callable[[Wait], None]) -> None:
    mail = wait.mail or NOTHING
    kernel.current = mail
    try:
        notify(wait)
    except FAILURES as error:
        kernel.life.failed(cell, mail, error, "handler")
    kernel._last = mail
    kernel.current = NOTHING


def ask_now(kernel: Kernel, cell: Cell) -> None:
    """At the end of a turn, send the asks of `ask_soon`. An error is raised where the answer is awaited."""
    while cell.soon:
        wait, make, timeout_ns, kernel.current = cell.soon.popleft()  # the cause is that of `ask_soon`
        try:
            asked = None if wait.done else make()
            if asked is not None:
                kernel.ask(cell, *asked, timeout_ns, wait)
        except FAILURES as error:
            wait.done = True
            wait.error = error
            if wait.is_awaited or wait.notify is not None:
                resume(kernel, cell, wait)
            else:
                kernel.life.failed(cell, kernel.current, error, "ask_soon")
    cell.soon = None
    kernel.current = NOTHING


def synced(kernel: Kernel, cell: Cell, write_id: int | None, error: BaseException | None) -> None:
    """Call `on_synced` or `on_disk_failed` at the end of the sync that `disk.commit` has asked for."""
    if isinstance(error, Exception):
        _disk_failed(kernel, cell, error)
        return
    try:
        assert write_id is not None
        assert cell.actor is not None
        assert cell.disk is not None
        kernel.current = without_ask(cell.disk.synced_cause)
        kernel._last = kernel.current
        call_hook(cell, "on_synced", write_id)
    except FAILURES as problem:
        kernel.life.failed(cell, NOTHING, problem, "on_synced")
    kernel.current = NOTHING


def _disk_failed(kernel: Kernel, cell: Cell, error: Any, where: str = "on_disk_failed") -> None:
    """Give an error to `on_disk_failed`. `where` names the source of the error, in case the hook raises it again."""
    try:
        assert cell.actor is not None
        call_hook(cell, "on_disk_failed", error)
    except FAILURES as problem:
        kernel.life.failed(cell, NOTHING, problem, where if problem is error else "on_disk_failed")


def begin(
    kernel: Kernel,
    cell: Cell,
    coroutine: Coroutine[Any, Any, Any],
    mail: Mail,
    busy: bool,
    variables: Context | None = None,
) -> None:
    """Start the coroutine of a handler, in its context `variables`. Only one that has to wait becomes a `Task`."""
    if variables is None:
        variables = cell.variables.copy()
    try:
        wait = variables.run(coroutine.send, None)
    except StopIteration as ended:
        _returned(kernel, cell, mail, ended.value)
        return
    task = Task(cell, coroutine, mail, busy, wait, variables, since_ns=kernel.now_ns)
    if cell.tasks is None:
        cell.tasks = {}
    cell.tasks[task] = None  # callers find the new task as the last key: see `Dispatcher._hold_place`
    cell.held = cell.held or busy
    if kernel.timeline is not None and cell.recorded:
        kernel.timeline.note((HANDLER, HOLDING if busy else SUSPENDED, mail.id))
        if busy and cell.mailbox:
            kernel.timeline.shut[cell] = None
    ask = mail.ask
    if ask is not None:
        kernel.serving[ask.id] = task
        kernel.waits.watch_deadline(ask.deadline_ns)
    if wait.__class__ is Wait and wait.cell is cell:
        go_on(kernel, cell, task, wait=wait)
    else:
        go_on(kernel, cell, task, wrong_await(cell, wait, coroutine))


def go_on(
    kernel: Kernel, cell: Cell, task: Task, thrown: BaseException | None = None, wait: Wait | None = None
) -> None:
    """Run a suspended handler until the handler ends or waits again.

    `thrown` is raised at the handler's `await`. With `wait`, the handler has just yielded that `Wait` to `begin`, and
    is only registered as waiting.
    """
    mail = task.mail
    kernel.current = mail
    coroutine = task.coroutine
    variables = task.variables
    try:
        if wait is None:
            wait = variables.run(coroutine.send, None) if thrown is None else variables.run(coroutine.throw, thrown)
        while wait.__class__ is not Wait or wait.cell is not cell:
            wait = variables.run(coroutine.throw, wrong_await(cell, wait, coroutine))
        task.wait = wait
        task.waits_since_ns = kernel.now_ns
        if wait.task is None:
            wait.task = task
        else:
            wait.others = [*(wait.others or ()), task]
        if kernel.timeline is not None and cell.recorded:
            task.suspensions += 1
            if task.suspensions == task.line_due:
                kernel.timeline.looping(task)
            elif cell.outstanding != 1 or cell.inputs or wait.others or wait.id not in kernel.pending:
                kernel.timeline.note((HANDLER, AWAITING, mail.id, wait.id))
        if task.busy and wait.target is not None:  # a busy handler that awaits an answer can be part of a deadlock
            cycles = kernel.cycles
            cycles.blocked[cell] = (wait, kernel.now_ns, PROBE_NS)
            if wait.target.cell is cell or not cycles.looking:
                kernel.surroundings.suspended(cell, wait)
    except BaseException as ended:  # a coroutine returns by raising StopIteration
        _ended(kernel, cell, task)  # first: a restart or a stop below closes all tasks that are still listed
        try:
            if isinstance(ended, StopIteration):
                _returned(kernel, cell, mail, ended.value)
            elif not isinstance(ended, Cancelled):
                raise
        except FAILURES as error:
            kernel.life.failed(cell, mail, error, "on_start" if mail is NOTHING else "handler")
    kernel._last = mail
    kernel.current = NOTHING


def _returned(kernel: Kernel, cell: Cell, mail: Mail, value: object) -> None:
    """Go on after a coroutine has returned: a handler, `on_start` (whose mail is `NOTHING`), or `on_stop`."""
    if value.__class__ in UNRUN:
        raise unrun_error(value, RETURNED)
    if mail.ask is not None and value.__class__ is not Later:
        kernel.answer(cell, mail.ask, value, None)
    elif mail is NOTHING:
        kernel.life.ready(cell)
    elif mail is ON_STOP:
        kernel.life.finish(cell)


def _ended(kernel: Kernel, cell: Cell, task: Task) -> None:
    """Remove a suspended handler that has ended."""
    assert cell.tasks is not None
    del cell.tasks[task]
    if kernel.timeline is not None and cell.recorded:
        kernel.timeline.note((HANDLER, FINISHED, task.mail.id))
    if task.busy:
        cell.held = cell.is_closed or cell.state != "ready"
    if task.mail.ask is not None:
        kernel.serving.pop(task.mail.ask.id, None)
    if task.on_end is not None:
        task.on_end()
