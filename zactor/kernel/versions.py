"""Finds handlers and decoders for messages and answers that another version of their class has written.

Comparing layouts (`formats/layouts.py`) for each message would be slow. So the *kind* of a letter is the wire name with
the mark of the layout, and `Cell.wires` has a handler for each kind. Only the first message of a new kind comes to
`find_handler`, which adds a handler with the fitting decoder.
"""

from __future__ import annotations

import contextlib
import functools
import sys
from collections.abc import Callable
from typing import Any

import msgspec

from zactor.actor import Actor, Handler, describe
from zactor.kernel.cell import Cell
from zactor.kernel.formats.layouts import (
    MARK,
    Layout,
    LayoutMismatch,
    Reading,
    answer_layout,
    layout_of,
    mapping_decoder,
    reading,
    signed,
)
from zactor.kernel.formats.wire import Several
from zactor.message import Message, Opaque, answer_decoder, bulk_fields, decoder, item_type
from zactor.values.types.classes import is_shipped
from zactor.values.wire.bulk import put_together, unsplit
from zactor.values.wire.codec import read

KINDS_MAX = 10_000
"""The most kinds that an actor's class remembers, since another process could name any number of kinds."""

ANSWER_SUFFIX = " answer"
"""Follows the wire name of a message, to name the layout of its answers."""


def find_handler(cell: Cell, kind: str, layout: Layout | None) -> Handler | None:
    """Return an actor's handler for a kind. For an unreadable version, the handler's decoder raises."""
    wire, _, mark = kind.partition(MARK)
    found = cell.wires.get(wire)
    if found is None:
        return None
    if mark and kind != signed(found.message, wire):
        found = _handler_for_layout(found, layout)
    if len(cell.wires) < KINDS_MAX and (layout is not None or not mark or found.places is None):
        cell.wires[kind] = found
    return found


def layouts_of(kind: type[Actor], *, has_answers: bool = False) -> dict[str, Layout]:
    """Return the layouts of all messages that an actor's class handles, sends by links or publishes, by wire name."""
    about = describe(kind)
    messages = {*about.messages.values(), *(message for link in about.links.values() for message in link.messages)}
    messages.update(*about.topics.values())
    messages.discard(Opaque)
    found = {message.wire: layout_of(message) for message in messages}
    for message in messages if has_answers else ():
        with contextlib.suppress(TypeError, NameError):  # the type has no hash, or is not defined
            if not is_shipped(message):
                found[message.wire + ANSWER_SUFFIX] = layout_of(
                    item_type(message) if message._is_stream else message.answer
                )
    return found


def twin_of(actor: type[Actor], sent: type[Message[Any]]) -> type[Message[Any]] | None:
    """Return the class that an actor handles in place of `sent`, since it imports the same file under another name."""
    handler = actor._wires.get(getattr(sent, "wire", ""))  # a user may have sent an object that is no `Message`
    if handler is None or handler.message.__module__ == sent.__module__ or sent._is_stream:
        return None
    own, other = (getattr(sys.modules.get(each.__module__), "__file__", None) for each in (handler.message, sent))
    return handler.message if own is not None and own == other else None


def read_message(cell: Cell, message: Opaque) -> Message[object]:
    """Decode an `Opaque` for an actor's handler. Raises `LayoutMismatch`, `msgspec.MsgspecError`, ValueError."""
    layout = message.layout
    kind = message.name if layout is None else message.name + layout.mark
    handler = cell.wires.get(kind) or find_handler(cell, kind, layout)
    assert handler is not None
    if message.is_stream != handler.message._is_stream:
        raise LayoutMismatch(other_sort(handler.message))
    return read_for(handler, message.body, message.blobs)  # type: ignore[no-any-return]


def read_for(handler: Handler, body: bytes | msgspec.Raw, blobs: tuple[bytes, ...], *, owns_blobs: bool = False) -> Any:
    """Decode a message for its handler, with its pieces of bulk, as `put_together` does. Raises as `read_message`."""
    if not (blobs or handler.is_bulk):
        return read(handler.decode, handler.message, body)
    decode = functools.partial(read, handler.decode, handler.message)
    return put_together(decode, body, blobs, handler.places, owns_blobs=owns_blobs)


def other_sort(kind: type[Message[object]]) -> str:
    """Return the error text for a sender that expects a stream from a plain message, or the reverse."""
    if kind._is_stream:
        return f"{kind.wire} is a Stream here, and its sender wants one answer: read it with stream(...)"
    return f"{kind.wire} has one answer here, and its sender wants a stream: use ask(...)"


def read_body(kind: type[Message[object]], message: Opaque) -> Any:
    """Decode an `Opaque` without bulk, which any version of a class has written. Raises as `read_message` does."""
    if message.layout is None or message.layout.mark == layout_of(kind).mark:
        return read(decoder(kind), kind, message.body)
    return mapping_decoder(kind, reading(kind, message.layout.text))(message.body)


def _handler_for_layout(own: Handler, layout: Layout | None) -> Handler:
    """Return the handler `own` with a decoder for another layout."""
    try:
        if layout is None:
            raise LayoutMismatch(
                f"the sender uses a different version of {layout_of(own.message)}, and has not described its fields"
            )
        how = reading(own.message, layout.text)
        decode = mapping_decoder(own.message, how)
    except LayoutMismatch as problem:
        how = Reading(None, ())
        decode = functools.partial(_refuse, str(problem))
    return msgspec.structs.replace(own, decode=decode, places=how.blobs)


def _refuse(because: str, _body: object) -> object:
    raise LayoutMismatch(because)


@functools.lru_cache(maxsize=4096)
def decoder_of_several(kind: type[Message[object]]) -> Callable[[msgspec.Raw], list[Any]]:
    """Return a decoder of several messages of one kind."""
    return decoder(Several[kind])  # type: ignore[valid-type]


def read_answer(
    kind: type[Message[object]],
    body: msgspec.Raw,
    blobs: tuple[bytes, ...],
    mark: str,
    layout: Layout | None,
    *,
    owns_blobs: bool = False,
) -> Any:
    """Decode the answer to a message of that kind. Raises `LayoutMismatch`, `msgspec.MsgspecError`, ValueError."""
    own = answer_layout(kind) if mark else None
    if mark and (own is None or mark != own.mark):
        if layout is None:
            raise LayoutMismatch(f"the sender uses a different version of {own}, and has not described its fields")
        how = reading(kind.answer, layout.text)
        return put_together(mapping_decoder(kind.answer, how), body, blobs, how.blobs, owns_blobs=owns_blobs)
    decode = answer_decoder(kind)
    if blobs:
        return put_together(functools.partial(read, decode, kind.answer), body, blobs, owns_blobs=owns_blobs)
    try:
        value = decode(body)
    except msgspec.ValidationError:
        value = read(decode, kind.answer, body)
    return unsplit(value, ()) if bulk_fields(value.__class__) else value
