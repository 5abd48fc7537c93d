"""Formats messages, answers and source locations in Python's notation, for replays and for the stories of tests.

Durable actors and balancers hold messages encoded, as an `Opaque`. The loaded classes decode such messages.
"""

from __future__ import annotations

import contextlib
import inspect
import linecache
import os
import sysconfig
import traceback
from functools import cache, partial
from pathlib import Path
from types import CodeType
from typing import Any

from msgspec import msgpack

from zactor.actor import Handler
from zactor.debug.display.envelopes import PLAIN, form_of
from zactor.debug.display.formatting import Contents, unwrap
from zactor.kernel.cell import Cell
from zactor.kernel.envelopes import ENVELOPES
from zactor.kernel.formats.layouts import MARK, layout_of
from zactor.kernel.versions import read_message
from zactor.message import UNDECODABLE, Message, Opaque, decoder, encode, format_id
from zactor.recording.extract import ActorExtract, RecordedOutput, Turn
from zactor.recording.pieces import with_zeros
from zactor.recording.values import LostValue
from zactor.values.secrets.secret import blanked, hidden
from zactor.values.types.comparing import same
from zactor.values.wire.bulk import put_together
from zactor.values.wire.codec import OBJECTS, TYPED, decode_any, read
from zactor.values.wire.notes import without_notes

TEXT_LENGTH_MAX = 300
"""The most characters that a report shows of a value."""

_OWN_FOLDER = str(Path(__file__).parents[2])
_LIBRARIES = tuple(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib"))
_real_path = cache(os.path.realpath)


def text_of(value: Any, answer: Any = Any) -> str:
    """Return a shortened `repr` of a value, with an `Opaque` decoded. For an answer, `answer` is the answer's type."""
    if (inside := _inside(value)) is not None:
        return inside[:TEXT_LENGTH_MAX]
    if value.__class__ is not Opaque:
        return repr(value)[:TEXT_LENGTH_MAX]
    kind = kind_of(value) if value.name else answer
    with contextlib.suppress(Exception):  # the value is of another version, or its class refuses it
        if kind is not None and kind is not Any:
            return repr(unpacked(value, kind))[:TEXT_LENGTH_MAX]
    try:
        plain = repr(hidden(decode_any(bytes(value.body))))
    except Exception:  # the body may be damaged
        plain = "..."
    return (f"{value.name}({plain.removeprefix('[').removesuffix(']')})" if value.name else plain)[:TEXT_LENGTH_MAX]


def _inside(value: Any) -> str | None:
    """Return the text of an envelope, which shows the user's value inside, or None for any other value."""
    if not isinstance(value, Message):
        return None
    wire = value.name if isinstance(value, Opaque) else value.wire
    if form_of(wire) is PLAIN:
        return None
    body = bytes(value.body) if isinstance(value, Opaque) else encode(value)
    inner = unwrap(wire, body)
    if inner is not None and kind_of(inner.opaque()) is not None:
        return text_of(inner.opaque())
    return Contents().text(wire, body)


def recorded_text(known: RecordedOutput, answer: Any = Any) -> str:
    """Return a message or an answer of a recording as a replay shows it."""
    if known.wire == "error":
        return f"{known.body[0]}: {known.body[1]}"[:TEXT_LENGTH_MAX]
    if isinstance(known.body, LostValue):
        return known.body.because
    return text_of(Opaque(name=known.wire, body=known.body, blobs=known.blobs), answer)


def unpacked(message: Opaque, kind: Any) -> Any:
    """Decode an `Opaque` as the class `kind`. Raises `msgspec.MsgspecError` if the body does not fit."""
    decode = partial(read, decoder(kind), kind)
    return put_together(decode, message.body, with_zeros(message.blobs)) if message.blobs else decode(message.body)


def kind_of(message: Opaque) -> type[Message[Any]] | None:
    """Return the loaded class that has the wire name and the layout of an `Opaque`, or None."""
    found = None
    waiting = list(Message.__subclasses__())
    for kind in waiting:
        waiting += kind.__subclasses__()
        if kind.wire == message.name and (message.layout is None or layout_of(kind).extends(message.layout)):
            found = kind
    return found


def own_message(cell: Cell, message: Any) -> Any:
    """Return the user's message of a durable actor's timer in place of the `Due`. Return other messages unchanged."""
    kept = None if cell.durable is None else cell.durable.timer_message(message)
    if kept is None:
        return message
    with contextlib.suppress(Exception):  # the message's class has changed
        return read_message(cell, kept)
    return kept


def own_handler(cell: Cell, message: Any, handler: Handler) -> Handler:
    """Return the user's handler for a message that the kernel gives to `handler`.

    A durable actor gets a timer, and the ask of a workflow, in a message of zactor.
    """
    if cell.durable is None:
        return handler
    if message.wire in ENVELOPES:
        return cell.wires.get(message.message.wire, handler)
    return cell.handlers.get(type(own_message(cell, message)), handler)


def is_users(file: str) -> bool:
    """Return whether a source file is outside of zactor itself."""
    return not file.startswith(_OWN_FOLDER)


def place_at(code: CodeType, line: int) -> str:
    """Return a line of a function as `FILE:LINE NAME`."""
    return f"{_real_path(code.co_filename)}:{line} {code.co_qualname}"


def place_of_function(function: Any) -> str:
    """Return the place of a handler's `def`, or "" for None."""
    if function is None:
        return ""
    code = code_of(function)
    line = code.co_firstlineno  # that of the first decorator
    if linecache.getline(code.co_filename, line).lstrip().startswith("@"):
        texts = enumerate(linecache.getlines(code.co_filename)[line:], line + 1)
        line = next((number for number, text in texts if text.lstrip().startswith(("def ", "async def "))), line)
    return place_at(code, line)


def code_of(function: Any) -> CodeType:
    """Return the code object of a handler, without its decorators."""
    code: CodeType = inspect.unwrap(function).__code__
    return code


def place_of(problem: BaseException) -> str:
    """Return the innermost traceback line outside of zactor, as `FILE:LINE NAME`. Prefer users' code to libraries."""
    errors = [each for each in (problem, problem.__context__) if each is not None]
    for error in errors:
        frames = [
            each for each in traceback.extract_tb(error.__traceback__) if not each.filename.startswith(_OWN_FOLDER)
        ]
        for frame in reversed([each for each in frames if not each.filename.startswith(_LIBRARIES)] or frames):
            return f"{os.path.realpath(frame.filename)}:{frame.lineno} {frame.name}"
    return ""


def output_after(story: ActorExtract, turn: Turn | None, count: int) -> str:
    """Name the first recorded message or answer from `turn` on, for a report. Without one, name output `count`."""
    since = 0 if turn is None else turn.sequence
    number = min((each for each in story.sent if each > since), default=None)
    if number is not None:
        known = story.sent[number]
        return f"{known.wire} {format_id(number)} to {known.to}"
    if turn is not None and turn.mail and turn.mail[0].ask is not None:
        return f"the answer to {format_id(turn.mail[0].id)}"
    return f"output {count}" if count else "the actor's output"


def same_value(one: bytes, other: bytes, kind: Any) -> bool:
    """Return whether two encoded bodies decode to equal values. The bytes may differ, since sets have no fixed
    order.
    """
    with contextlib.suppress(*UNDECODABLE, TypeError):
        if same(*(_without_class_notes(msgpack.decode(without_notes(each))) for each in (blanked(one), other))):
            return True
    decode = decoder(kind)
    try:
        return bool(read(decode, kind, one) == read(decode, kind, other))
    except UNDECODABLE:
        return False


def _without_class_notes(plain: Any) -> Any:
    """Return a decoded body without layouts and marks of members. They describe classes, and are no values."""
    match plain:
        case msgpack.Ext(code=code) if code in (TYPED, *OBJECTS):
            return code, _without_class_notes(msgpack.decode(plain.data))
        case [str(wire), bytes(body), str(mark), bytes(layout)] if mark.startswith(MARK) or not (mark or layout):
            return wire, _without_class_notes(msgpack.decode(without_notes(body)))  # within a message of zactor
        case [msgpack.Ext(data=b"dict"), keys, items] if all(isinstance(key, str) for key in keys):
            return dict(zip(keys, map(_without_class_notes, items), strict=True))
        case [msgpack.Ext(data=b"class" | b"object" as tag), module, name, written, *optional]:
            fields = _without_class_notes(written)
            more = _without_class_notes(optional[0]) if tag == b"object" else {}
            return module, name, fields["value"] if "member" in more else fields, more
        case list():
            return list(map(_without_class_notes, plain))
        case dict():
            return {key: _without_class_notes(item) for key, item in plain.items()}
    return plain
