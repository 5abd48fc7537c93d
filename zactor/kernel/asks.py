"""Asks and their answers within one process: functions of the kernel, which `Kernel` has as methods.

An ask is a `Wait` in `Kernel.pending` until it is settled, once: by its answer, its deadline, or the end of its target.
An answer never queues behind a mailbox; it reaches the asker in its next turn.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from msgspec import Raw

from zactor.actor import Actor
from zactor.context import Later
from zactor.errors import ActorFailed, Failure, NeverAnswered, Overloaded, TooLarge, Unhandled
from zactor.kernel.cell import Cell, Mail, RemoteAsk, Wait, chain_of
from zactor.kernel.layouts import answer_layout
from zactor.kernel.versions import read_answer
from zactor.kernel.wire import CHAIN_LENGTH_MAX, Asking, split_answer
from zactor.message import Message, Opaque, Ref, answer_copier, format_id, is_idempotent
from zactor.values.codec import SCALARS, encoded
from zactor.values.copying import copied

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel


def asking(wait: Wait, now_ns: int) -> Asking:
    """The fields that only the letter of an ask has: the time left for it, the asks that wait for it, and more."""
    left_ns, parent, message = wait.deadline_ns - now_ns, wait.parent, wait.message
    chain = () if parent is None else chain_of(parent)
    wants_load = message.__class__ is Opaque
    if wants_load or message.idempotent:  # type: ignore[union-attr]
        return left_ns, chain, is_idempotent(message), wants_load
    return left_ns, chain


def ask(
    kernel: Kernel, cell: Cell, target: Ref[Any], message: Message[Any], timeout_ns: int, promised: Wait | None = None
) -> Wait:
    """`Actor.ask`. `promised` is the `Wait` that `ask_soon` has returned for it."""
    current = kernel.current
    parent = current.ask
    now_ns = kernel.world.now_ns()
    deadline_ns = now_ns + timeout_ns
    depth = 1
    if parent is not None:
        depth = parent.depth + 1
        if parent.deadline_ns < deadline_ns:
            deadline_ns = parent.deadline_ns
    kernel.sequence = number = kernel.sequence + 1
    if promised is None:
        wait = Wait(cell, number, deadline_ns, target, parent, depth, message)
    else:
        wait = promised
        wait.id, wait.deadline_ns, wait.target, wait.parent, wait.depth = number, deadline_ns, target, parent, depth
        wait.message = message
    kernel.pending[number] = wait
    cell.outstanding += 1
    if deadline_ns < kernel.waits.first_deadline_ns or not kernel.waits.first_deadline_ns:
        kernel.waits.watch_deadline(deadline_ns)
    root = current.root or number
    peer = target.peer
    if peer is not None and target.cell is None and depth <= CHAIN_LENGTH_MAX:
        asked = asking(wait, now_ns)
        letters = peer.tell(message, target.name, cell.name, number, current.id, root, kernel.hlc, asked)
        if letters == 1:
            kernel.peers.touch(peer)
        if letters:
            return wait
    mail = Mail(message, number, current.id, root, kernel.hlc, cell, wait)
    to = target.cell
    if (
        to is not None
        and len(to.mailbox) < to.limit
        and not (to.held or message._may_change or depth > CHAIN_LENGTH_MAX)
    ):
        to.mailbox.append(mail)  # as in `Actor.tell`: an actor that takes mail does not wait for this ask
        if not to.queued:
            to.queued = True
            kernel.queue.append(to)
            if not kernel.armed:
                kernel.arm()
        return wait
    problem = kernel.mailroom.deliver(target, mail, wait)
    if problem is not None:
        kernel.dead_letter("full", mail, target.name, Overloaded(problem))
    return wait


def ask_for(
    kernel: Kernel, cell: Cell, later: Later[Any], target: Ref[Any], message: Message[Any], timeout_ns: int
) -> Wait:
    """`Actor.ask` on behalf of the message that a `Later` answers."""
    before, kernel.current = kernel.current, later.mail
    try:
        wait = kernel.ask(cell, target, message, timeout_ns)
    finally:
        kernel.current = before
    wait.mail = later.mail
    return wait


def ask_soon(
    kernel: Kernel, cell: Cell, make: Callable[[], tuple[Ref[Any], Message[Any]] | None], timeout_ns: int
) -> Wait:
    """`Actor.ask_soon`."""
    wait = Wait(cell, 0)
    if cell.soon is None:
        cell.soon = deque()
    cell.soon.append((wait, make, timeout_ns, kernel.current))
    kernel.schedule(cell)
    return wait


def then(kernel: Kernel, wait: Wait, function: Callable[[Any, Any], None]) -> None:
    """`Actor.then`."""
    assert not wait.done, "a result that is there already needs no `then`"
    wait.mail = wait.mail or kernel.current
    wait.notify = lambda done: function(done.value, done.error)


def answer(kernel: Kernel, cell: Cell, ask: Wait | RemoteAsk | None, value: Any, error: BaseException | None) -> None:
    """Answer an ask, if there is one; never queues behind a mailbox."""
    if ask is None:
        return
    if cell.laters is not None:
        cell.laters.pop(ask.id, None)
    if error is not None:
        # Its frames would keep this actor, its messages and its Laters in memory as long as the asker keeps the error.
        error.__traceback__ = error.__context__ = error.__cause__ = None
    if ask.__class__ is Wait:
        if error is None and (value.__class__ not in SCALARS or ask.message.__class__ is Opaque):
            is_opaque = value.__class__ is Opaque or ask.message.__class__ is Opaque
            value, error = _converted(ask, value) if is_opaque else _copied(cell, ask, value)
        kernel.settle(ask, value, error)
    else:
        assert isinstance(ask, RemoteAsk)
        kernel.mailroom.answer(cell, ask, value, error)


def _copied(cell: Cell, ask: Wait, value: Any) -> tuple[Any, BaseException | None]:
    """Copy an answer within this process, if it can change. Returns it, or an error."""
    message: Any = ask.message
    try:
        copy = answer_copier(message.__class__) or (copied if value.__class__.__hash__ is None else None)
        return value if copy is None else copy(value), None
    except Exception as problem:
        return None, unsendable_answer(cell.name, problem)


def unsendable_answer(sender: str, problem: Exception) -> Failure:
    """Return the error for an asker whose answer is too large, or has a value that cannot be sent."""
    return (TooLarge if isinstance(problem, TooLarge) else ActorFailed)(
        f"{sender}: its answer cannot be sent: {problem}"
    )


def _converted(ask: Wait, value: Any) -> tuple[Any, BaseException | None]:
    """Convert an answer within this process to or from `Opaque`. Returns it, or an error."""
    message: Any = ask.message
    try:
        if value.__class__ is not Opaque:
            cell = None if ask.target is None else ask.target.cell
            handler = None if cell is None else cell.wires.get(message.name)
            body, blobs = split_answer(value, None if handler is None else handler.message)
            layout = None if handler is None else answer_layout(handler.message)
            load = None if cell is None else cell.load()
            value = Opaque(name="", body=Raw(encoded(body)), blobs=blobs, load=load, layout=layout)
        elif message.__class__ is not Opaque:
            mark = "" if value.layout is None else value.layout.mark
            value = read_answer(message.__class__, value.body, value.blobs, mark, value.layout)
    except Exception as problem:
        return None, Unhandled(f"the answer of {ask.target and ask.target.name}: {problem}")
    return value, None


def later(kernel: Kernel, cell: Cell) -> Later[Any]:
    """`Actor.later`."""
    ask = kernel.current.ask
    if ask is not None:
        if cell.laters is None:
            cell.laters = {}
        cell.laters[ask.id] = ask
    return Later(cell, kernel.current)


def answer_later(
    kernel: Kernel, cell: Cell, ask: Wait | RemoteAsk | None, value: Any, error: BaseException | None
) -> None:
    """Answer by a `Later`. One that outlived its actor does nothing: its asker was told when the actor ended."""
    if ask is not None and cell.laters is not None and cell.laters.pop(ask.id, None) is not None:
        if error is not None and not isinstance(error, Failure):  # the same type, wherever the asker lives
            error = ActorFailed(f"{cell.name}: {type(error).__name__}: {error}")
        kernel.answer(cell, ask, value, error)


def dropped(kernel: Kernel, cell: Cell, ask: Wait | RemoteAsk | None) -> None:
    """Fail the ask of a `Later` that was dropped unanswered."""
    if ask is not None and cell.laters is not None and ask.id in cell.laters:
        kernel.answer_later(cell, ask, None, NeverAnswered(f"{cell.name} dropped its Later of {format_id(ask.id)}"))


def settle(kernel: Kernel, wait: Wait, value: Any, error: BaseException | None) -> None:
    """Hand a result or an error to the actor that waits for it, in its next turn."""
    if kernel.pending.pop(wait.id, None) is None:
        return
    cell = wait.cell
    cell.outstanding -= 1
    inputs = cell.inputs
    if inputs is None:
        inputs = cell.inputs = deque()
    inputs.append((wait, value, error))
    if not cell.queued:
        cell.queued = True
        kernel.queue.append(cell)
        if not kernel.armed:
            kernel.arm()


def cancel_ask(kernel: Kernel, wait: Wait) -> None:
    """Cancel the work on an ask whose asker is gone."""
    if wait.target is not None and not kernel.given_up(wait.target.name, wait.id, ""):
        kernel.mailroom.cancel_ask(wait)


def given_up(kernel: Kernel, name: str, number: int, process: str) -> bool:
    """Tell the actor that works on an ask that its asker in `process` ("" is this process) no longer waits.

    Returns False if there is no such actor, or none that wants to know.
    """
    task = kernel.serving.get(number)
    cell = kernel.cells.get(name) if task is None else task.cell
    ask = None
    if task is not None:
        ask = task.mail.ask
    elif cell is not None and cell.laters and cell.kind.on_given_up is not Actor.on_given_up:
        ask = cell.laters.get(number)
    if cell is None or ask is None or ask.process != process:
        return False
    kernel.direct(cell, "cancel", number)
    return True
