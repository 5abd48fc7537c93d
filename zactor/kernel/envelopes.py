"""Names and bodies for the built-in messages that wrap a user's message: the start of a run, and the ask of a workflow.

Users know only their own message, so logs name the inner message. See also `zactor.debug.display.formatting.unwrap`.
"""

from __future__ import annotations

from typing import Any

import msgspec

from zactor.kernel.cell import Cell
from zactor.kernel.formats.layouts import MARK
from zactor.kernel.versions import read_message
from zactor.message import BUILT_IN, UNDECODABLE, Message, Opaque
from zactor.values.wire.bulk import split
from zactor.values.wire.codec import encoded

ENVELOPES = (f"{BUILT_IN}DurableAsk", f"{BUILT_IN}StartRun", f"{BUILT_IN}StartRunAgain")
"""The wire names of the messages whose first field is a `WrappedValue` with the message of a user."""


class _Enclosed(msgspec.Struct, array_like=True):
    wire: str


class _Envelope(msgspec.Struct, array_like=True):
    message: _Enclosed


def enclosed(message: Message[object]) -> tuple[bytes, tuple[bytes, ...]]:
    """Return the body and the pieces of a message that travels as bytes within a built-in message."""
    body, blobs = split(message)
    return encoded(body), blobs


def shown_name(message: Any) -> str:
    """Return the name of the user's class of a message, which may be undecoded or wrapped."""
    if isinstance(message, Opaque):
        return shown_name_of_encoded(message.name, message.body)
    if getattr(message, "wire", "") in ENVELOPES:
        return _class_name(message.message.wire)
    return type(message).__name__


def shown_text(cell: Cell, message: Any) -> str:
    """Return the `repr` of the user's message, which may be wrapped."""
    if getattr(message, "wire", "") not in ENVELOPES:
        return repr(message)
    try:
        return repr(read_message(cell, message.message.opaque()))
    except Exception:  # the actor has no such handler, or the checks of the class refuse it
        return f"{shown_name(message)}(...)"


def shown_name_of_encoded(kind: str, body: Any) -> str:
    """Return `shown_name` of an encoded message. `kind` is the wire name, with or without a mark."""
    if kind.partition(MARK)[0] not in ENVELOPES:
        return _class_name(kind)
    try:
        return _class_name(msgspec.msgpack.decode(body, type=_Envelope).message.wire)
    except (*UNDECODABLE, TypeError):  # the body comes from another process, and may be anything
        return _class_name(kind)


def _class_name(kind: str) -> str:
    return kind.partition(MARK)[0].rpartition(".")[2]
