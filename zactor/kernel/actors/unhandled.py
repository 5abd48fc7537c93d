"""Messages that a turn cannot simply give to a handler: their class has no handler, or their deadline has passed.

The scheduler does not test whether a handler exists, since each message would pay for the test. The look-up raises
KeyError instead, and `handler_raised` tells that error from a KeyError in the user's code.

A turn counts each message that it takes as handled. So the functions that make a dead letter take that count back.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Raw

from zactor.errors import AskTimeout, Unhandled
from zactor.kernel.actors.tasks import call
from zactor.kernel.cell import FAILURES, Cell, Mail
from zactor.kernel.formats.layouts import layout_of
from zactor.kernel.formats.wire import opaque_parts
from zactor.kernel.versions import read_message
from zactor.message import BUILT_IN, Opaque, format_id
from zactor.values.bulk import copied_pieces, take_apart
from zactor.values.codec import encoded

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel


def handler_raised(kernel: Kernel, cell: Cell, mail: Mail, error: BaseException) -> None:
    """Handle an exception from the look-up of a handler, or from the handler itself."""
    if not isinstance(error, KeyError) or type(mail.message) in cell.handlers:
        kernel.life.failed(cell, mail, error, "handler")
    elif not convert(cell, mail):
        unhandled(kernel, cell, mail)
    else:
        try:
            call(kernel, cell, cell.handlers[type(mail.message)], mail)
        except FAILURES as problem:
            kernel.life.failed(cell, mail, problem, "handler")


def convert(cell: Cell, mail: Mail) -> bool:
    """Encode a message for an actor that forwards it, or decode a forwarded message. Return whether that worked."""
    message = mail.message
    try:
        if Opaque in cell.handlers:
            body, pieces = take_apart(message, stays_here=True)
            body, blobs = opaque_parts(cell.kind, Raw(encoded(body)), copied_pieces(pieces))
            mail.message = Opaque(
                name=message.wire,
                body=body,
                blobs=blobs,
                is_idempotent=message.idempotent,
                layout=layout_of(message.__class__),
                is_stream=message._is_stream,
            )
        elif message.__class__ is Opaque and message.name in cell.wires:
            mail.message = read_message(cell, message)
        else:
            return False
    except Exception:
        return False
    return True


def unhandled(kernel: Kernel, cell: Cell, mail: Mail) -> None:
    """Make a dead letter of a message for which an actor has no handler."""
    handlers = cell.handlers if cell.sharding is None else cell.kind._handlers  # without the handlers for launchers
    own = (each.message.__name__ for each in handlers.values() if BUILT_IN not in each.message.wire)
    known = ", ".join(sorted(own)) or "nothing"
    sent = type(mail.message)
    name = sent.__name__
    namesake = next((each for each in handlers if each.__name__ == name), None)
    if namesake is not None:
        name += f" of {sent.__module__}: that of {namesake.__module__} is another class; import its file under one name"
    kernel.handled -= 1
    kernel.dead_letter("unhandled", mail, cell.name, Unhandled(f"{cell.name} handles {known}, not {name}"))


def expired(kernel: Kernel, cell: Cell, mail: Mail) -> None:
    """Make a dead letter of an ask whose deadline passed in the mailbox. Nobody would read the answer."""
    kernel.handled -= 1
    kernel.dead_letter("expired", mail, cell.name, AskTimeout(f"{format_id(mail.id)} expired in {cell.name}'s mailbox"))
