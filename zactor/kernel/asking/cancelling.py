"""Cancellation: the end of the work on an ask whose asker no longer waits.

An asker either *withdraws* its ask on purpose, or is *gone*: its actor has ended, or its process is lost.

| the ask is | withdrawn | its asker is gone |
| --- | --- | --- |
| in a mailbox | removed | removed if its handler has `concurrency` or `batch`, or if it has no deadline |
| in the queue of a handler | removed | removed |
| in a handler that waits | `Cancelled` is raised there | the same, and also at its deadline |
| in a batch that runs | `Cancelled`, once all its askers have gone | the same |
| answered by a `Later` | `on_given_up` is called | the same |

Durable actors are exempt, and so is a handler after `finish_anyway`. A job goes on when its asker is gone. Invariant: a
withdrawn ask still gets one answer, and gets it when its work has ended. So a balancer knows when the place of a
request is free. Each ask is found by its id. Begin with `given_up`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from zactor.actor import Actor
from zactor.errors import AskCancelled, Cancelled, NotBegun
from zactor.kernel.actors.tasks import begin, go_on
from zactor.kernel.asking.mailboxes import find_ask, remove_ask
from zactor.kernel.cell import (
    FAILURES,
    FINISHING,
    NOTHING,
    WITHDRAWN,
    BatchAsk,
    Cell,
    Mail,
    RemoteAsk,
    Task,
    Wait,
    without_ask,
)
from zactor.kernel.formats.wire import ENDLESS_NS, JOB, lane_of
from zactor.message import format_id
from zactor.world import Call, InThread

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

ACKNOWLEDGES_FROM = 4
"""The first version of the protocol in which a kernel answers an ask that was withdrawn."""

TAKEN_BACK = "taken back"
"""The reason of a dead letter whose asker took it back or cancelled it. It is counted, and not logged."""


# --- at the asker
def cancel_ask(kernel: Kernel, wait: Wait, withdraws: bool = True) -> None:
    """End the work on an ask, wherever it is done. Without `withdraws`, its asker is gone.

    This is no output of an actor, so it may be called at any time.
    """
    withdraws = withdraws or wait.deadline_ns >= ENDLESS_NS
    if wait.target is not None and not given_up(kernel, wait.target.name, wait.id, "", withdraws):
        kernel.mailroom.cancel_ask(wait, withdraws)


def post_cancel(kernel: Kernel, wait: Wait, withdraws: bool) -> None:
    """Tell the process that works on an ask that the asker has withdrawn it, or is gone."""
    target = wait.target
    asker = wait.cell.name
    if target is None or (link := target.peer) is None:
        return
    if not withdraws:
        kernel.mailroom.post_control(link, "$cancel", target.name, asker, None, wait.id)
        return
    # The letter follows its ask on the same lane: on control it could arrive first, and find nothing to cancel.
    lane = link.lanes[lane_of(wait.message)]
    if not (link.has_said_bye or link.is_over):
        lane.post("$cancel", target.name, asker, (wait.id, 0, 0, kernel.hlc), True)
        kernel.peers.touch(link)
    if lane.frames and wait.id <= lane.asked:  # that lane may be stuck behind the very messages that are cancelled
        kernel.mailroom.post_control(link, "$cancel", target.name, asker, True, wait.id)
    if link.protocol < ACKNOWLEDGES_FROM and wait.id in kernel.pending:
        kernel.mailroom.post_control(link, "$take_back", target.name, asker, None, wait.id)
        kernel.settle(wait, None, AskCancelled(f"{format_id(wait.id)} to {target.name} was cancelled"))


def withdraw(kernel: Kernel, cell: Cell, wait: Wait) -> bool:
    """Do an `Actor.cancel` of an ask."""
    if wait.__class__ is not Wait or wait.cell is not cell or wait.target is None:
        raise TypeError("self.cancel takes a timer, or what self.ask or self.forward has returned")
    if kernel.tap is not None:
        kernel.output(cell, "cancel_ask", wait.id)
    wait.flags |= WITHDRAWN  # an ask with `retry` makes no further attempt
    if wait.id in kernel.pending:
        cancel_ask(kernel, wait)
    return not wait.done


# --- at the actor that was asked
def given_up(kernel: Kernel, name: str, number: int, process: str, withdraws: bool = False) -> bool:
    """End the work of an actor on an ask from `process` ("" is this one). Return False if there is none to end."""
    cell = kernel.cells.get(name)
    if cell is None or cell.kind._durability is not None:
        return False
    dispatcher = cell.dispatcher
    task = kernel.serving.get(number)
    ask: Wait | RemoteAsk | None = None
    if dispatcher is not None and (batch := dispatcher.batches.get(number)) is not None:
        return _leave_batch(kernel, cell, batch, number, process, withdraws)
    if task is not None and task.cell is cell:
        ask = task.mail.ask
    elif cell.laters and cell.kind.on_given_up is not Actor.on_given_up:
        ask = cell.laters.get(number)
    if ask is None:
        if kernel.turning is cell and withdraws:  # its turn counts its messages, and may still begin this one
            kernel.waits.at(kernel.now_ns, partial(given_up, kernel, name, number, process, withdraws))
        return (withdraws or dispatcher is not None) and take_out(kernel, cell, number, process, withdraws)
    if ask.process != process or ask.__class__ is BatchAsk or (ask.flags & JOB and not withdraws):
        return False
    if withdraws:
        ask.flags |= WITHDRAWN
    kernel.direct(cell, "cancel", number)
    return True


def take_out(kernel: Kernel, cell: Cell, number: int, process: str, withdraws: bool = True) -> bool:
    """Remove an ask that no handler has begun, and fail it with `NotBegun`. Return whether it was found."""
    queued = None if cell.dispatcher is None else cell.dispatcher.queued(number)
    if queued is not None:
        if queued.ask is None or queued.ask.process != process or (queued.ask.flags & JOB and not withdraws):
            return False
        kernel.direct(cell, "cancel", number)  # the actor was fed this message, so its removal is an input
        return True
    deferred = None if cell.deferred is None else cell.deferred.find(number, process)
    if deferred is not None and cell.deferred is not None:
        if not (withdraws or _is_only_for_its_asker(cell, deferred)):
            return False
        _drop(kernel, cell, cell.deferred.remove(number, process))
        return True
    mail = None if kernel.turning is cell else find_ask(cell, number, process)
    if mail is None or not (withdraws or _is_only_for_its_asker(cell, mail)):
        return False
    if kernel.tap is not None:
        kernel.tap.withdrawn(cell, mail)
    remove_ask(cell, mail)
    _drop(kernel, cell, mail)
    return True


def process_gone(kernel: Kernel, process: str) -> None:
    """End the work for a process that is lost or has stopped."""
    for number, task in kernel.serving.items():
        if task.mail.ask.__class__ is not BatchAsk:
            given_up(kernel, task.cell.name, number, process)
    for cell in kernel.cells.values():
        if cell.paused:
            cell.paused.discard(process)
        numbers = list(cell.laters or ())
        if cell.dispatcher is not None:
            numbers += cell.dispatcher.batches
        for number in numbers:
            given_up(kernel, cell.name, number, process)
        if cell.bytes and cell.kind._durability is None:
            for mail in [mail for mail in cell.waiting_mail() if mail.ask and mail.ask.process == process]:
                if _is_only_for_its_asker(cell, mail):
                    take_out(kernel, cell, mail.id, process)


def _is_only_for_its_asker(cell: Cell, mail: Mail) -> bool:
    """Return whether an ask that waits is dropped when its asker is gone. Others are handled for their effects."""
    assert mail.ask is not None
    if mail.ask.flags & JOB:
        return False
    handler = None if cell.dispatcher is None else cell.dispatcher.handler_of(mail)
    return mail.ask.deadline_ns >= ENDLESS_NS or (handler is not None and handler.is_pooled)


def _leave_batch(kernel: Kernel, cell: Cell, batch: BatchAsk, number: int, process: str, withdraws: bool) -> bool:
    ask = batch.waiting.get(number)
    if ask is None or ask.process != process or (ask.flags & JOB and not withdraws):
        return False
    if withdraws:
        ask.flags |= WITHDRAWN
    del batch.waiting[number]
    if not (batch.waiting or batch.has_tells):
        batch.flags |= ask.flags & WITHDRAWN
        kernel.direct(cell, "cancel", batch.id)
    return True


def _drop(kernel: Kernel, cell: Cell, mail: Mail) -> None:
    if mail.size:
        kernel.free(cell, mail.size)
    text = f"{format_id(mail.id)} was taken back before {cell.name} began"
    kernel.dead_letter(TAKEN_BACK, mail, cell.name, NotBegun(text))
    if cell.waiters or cell.paused or cell.dispatcher is not None:
        kernel.schedule(cell)  # its turn lets senders in, and looks at the new head of the mailbox


# --- in the turn of that actor
def finish_anyway(kernel: Kernel) -> None:
    """Let the handler that runs now go on to its end, also if its asker stops waiting."""
    if kernel.current.ask is not None:
        kernel.current.ask.flags |= FINISHING


def cancel(kernel: Kernel, cell: Cell, number: int) -> None:
    """Carry out the command to cancel a message: in its handler, in the queue of that handler, or for its `Later`."""
    task = kernel.serving.get(number)
    if task is not None:
        if task.cell is cell:
            _cancel_handler(kernel, cell, task, number)
    elif cell.dispatcher is not None and cell.dispatcher.queued(number) is not None:
        if kernel.tap is not None:
            kernel.tap.input(cell, "cancel", number)
        _drop(kernel, cell, cell.dispatcher.unqueue(number))
    else:
        _forget_later(kernel, cell, number)


def _cancel_handler(kernel: Kernel, cell: Cell, task: Task, number: int) -> None:
    del kernel.serving[number]  # it is cancelled only once
    wait = task.wait
    ask = task.mail.ask
    assert ask is not None
    if ask.flags & FINISHING:
        return
    if kernel.tap is not None:
        kernel.tap.input(cell, "cancel", number)
    wait.leave(task)
    if wait.operation is not None:
        kernel.left_threads.add(task, wait)
    if wait.id in kernel.pending and not wait.is_awaited:
        cancel_ask(kernel, wait, bool(ask.flags & WITHDRAWN))
    if task.on_end is not None or ask.flags & WITHDRAWN:
        task.on_end = partial(_handler_ended, kernel, task.mail, wait, task.on_end)
    go_on(kernel, cell, task, Cancelled())


def _handler_ended(kernel: Kernel, mail: Mail, left: Wait, release: Callable[[], None] | None) -> None:
    """Free the place of a cancelled handler, once the call or thread that it has `left` has ended, too."""

    def finish() -> None:
        if release is not None:
            release()
        assert mail.ask is not None
        _acknowledge(kernel, left.cell, mail.ask)

    if not left.done and isinstance(left.operation, InThread):  # a thread cannot be interrupted
        current = kernel.current
        begin(kernel, left.cell, _after(left, finish), without_ask(mail), False)
        kernel.current = current
        assert left.cell.tasks, "the thread has not ended"
        next(reversed(left.cell.tasks)).is_handler = False
        return
    if not left.done and release is not None and isinstance(left.operation, Call):
        kernel.waits.at(kernel.now_ns, partial(_abort, kernel, left))  # after this turn, so that a replay leaves it out
    finish()


async def _after(wait: Wait, finish: Callable[[], None]) -> None:
    try:
        await wait
    except FAILURES:  # nobody wants the result, and `LeftThreads` has logged the error
        pass
    finally:
        finish()


def _abort(kernel: Kernel, call: Wait) -> None:
    """Cancel the coroutine of a `self.call`, unless another handler awaits it."""
    if call.id in kernel.pending and not call.is_awaited and call.notify is None:
        kernel.world.cancel(call.id)
        kernel.settle(call, None, AskCancelled("the handler that awaited this call was cancelled"))


def _acknowledge(kernel: Kernel, cell: Cell, ask: Wait | RemoteAsk) -> None:
    """Tell the askers that have withdrawn that their work has ended."""
    for each in [mail.ask for mail in ask.mails] if isinstance(ask, BatchAsk) else [ask]:
        if each is not None and each.flags & WITHDRAWN:
            kernel.fail_ask(each, AskCancelled(f"{format_id(each.id)} was cancelled after {cell.name} had begun"))


def _forget_later(kernel: Kernel, cell: Cell, number: int) -> None:
    """Forget a `Later` whose asker no longer waits, and tell its actor."""
    ask = None if cell.laters is None or cell.actor is None else cell.laters.pop(number, None)
    if ask is None or cell.actor is None:
        return
    if kernel.tap is not None:
        kernel.tap.input(cell, "cancel", number)
    cell.handled += 1  # so that `on_turn_end` follows
    _acknowledge(kernel, cell, ask)
    try:
        cell.actor.on_given_up(number)
    except FAILURES as error:
        kernel.life.failed(cell, NOTHING, error, "on_given_up")
