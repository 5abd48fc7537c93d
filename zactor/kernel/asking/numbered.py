"""The kernel's part in messages to durable actors: asks with a session and a number, and the answer to `IsDurable`.

A durable actor must recognise an ask that comes again, but each attempt has a new id. So an ask carries numbers that
stay the same. A wrapper around the message would hide the message from recordings and traces, and a field in each
envelope would slow down all other asks.

Instead the numbers are the first two links of the ask's chain: (session, number) and (`FIRST`, `AGAIN` or `TOLD`, the
lowest number in progress).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from zactor.errors import ActorStopped, Failure, Unhandled
from zactor.kernel.addresses import ROUTED
from zactor.kernel.cell import Cell, Mail, RemoteAsk, Wait, chain_of
from zactor.kernel.formats.wire import AGAIN, FIRST, TOLD, Chain
from zactor.message import Message, Ref

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

NEVER_NS = 1 << 63

_DIRECT_SORTS = frozenset((FIRST, AGAIN, TOLD))
_ROUTED_SORTS = frozenset((*ROUTED, TOLD))


class Numbering(msgspec.Struct, gc=False):
    """The numbers of an ask, decoded from the chain for the receiver.

    `source` is a session, or the epoch of a durable sender. The sender waits for no number below `lowest`. Only a
    router sets the fields from `place` on: see `addresses.ROUTED`. `idempotency` is the session of an idempotency key.
    """

    sort: str
    source: str
    number: int
    lowest: int
    sender: str
    place: str | None = None
    previous: int = 0
    idempotency: str = ""


def direct_numbering(ask: Wait | RemoteAsk) -> Numbering | None:
    """Return the numbers of an ask that has come without a router, or None for an ordinary ask."""
    chain = ask.chain or chain_of(ask)
    if len(chain) != 3:
        return None
    (source, number), (sort, lowest), (sender, _) = chain
    return Numbering(sort, source, number, lowest, sender) if sort in _DIRECT_SORTS else None


def routed_numbering(ask: Wait | RemoteAsk) -> Numbering | None:
    """Return the numbers of an ask that a router has sent, or None for any other ask."""
    chain = ask.chain or chain_of(ask)
    if len(chain) < 4:
        return None
    (source, number), (sort, lowest), (place, previous), *optional_links, (sender, _) = chain
    if sort not in _ROUTED_SORTS:
        return None
    idempotency = ""
    if optional_links:
        idempotency, _ = optional_links[0]
    return Numbering(sort, source, number, lowest, sender, place, previous, idempotency)


def ask_numbered(cell: Cell, target: Ref[Any], message: Message[object], numbers: Chain, timeout_ns: int) -> Wait:
    """Make one attempt of a numbered ask."""
    kernel: Kernel = cell.kernel
    mail = kernel.current
    # A new ask inherits the chain of the ask being handled. So pretend to handle one whose chain is `numbers`.
    kernel.current = Mail(
        None, mail.id, mail.cause, mail.root, 0, None, RemoteAsk("", 0, NEVER_NS, numbers), 0, mail.trace
    )
    try:
        return kernel.ask(cell, target, message, timeout_ns)
    finally:
        kernel.current = mail


def ask_as(cell: Cell, mail: Mail, target: Ref[Any], numbers: Chain, deadline_ns: int) -> Wait | None:
    """Ask `mail.message` in the name of `mail.sender`; the answer comes to `cell`. None: the target is full."""
    kernel: Kernel = cell.kernel
    number = kernel.sequence + 1
    kernel.sequence = number
    wait = Wait(cell, number, deadline_ns, target, RemoteAsk("", 0, NEVER_NS, numbers), 2)
    kernel.pending[number] = wait
    wait.message = mail.message
    wait.chain = (*numbers, (mail.sender.name, number))
    cell.outstanding += 1
    kernel.waits.watch_deadline(deadline_ns)
    attempt = Mail(mail.message, number, mail.id, mail.root or number, kernel.hlc, mail.sender, wait, 0, mail.trace)
    if kernel.surroundings.deliver(target, attempt, wait) is None:
        return wait
    kernel.waits.forget(wait)
    kernel.unsent += 1
    return None


def unless_durable(kernel: Kernel, name: str) -> Failure | None:
    """Return the error that answers `IsDurable`: `Unhandled` for an actor that is known to be plain."""
    cell = kernel.cells.get(name)
    if cell is None and (name in kernel.peers.nodes or not kernel.peers.process_of(name)):
        return ActorStopped(f"{name} does not run")
    return None if cell is not None and cell.kind._durability else Unhandled(f"{name} is not durable")


def answered_here(kernel: Kernel, target: Ref[Any], wait: Wait) -> bool:
    """Answer `IsDurable` if there is no other process to ask. Return whether that was so."""
    link = kernel.peers.link_to(target.name)
    if link is not None and not link.is_over:
        return False
    if target.name not in kernel.cells and link is None and kernel.routing.owns(target.name):
        return False
    kernel.unsent += 1
    kernel.settle(wait, None, unless_durable(kernel, target.name))
    return True
