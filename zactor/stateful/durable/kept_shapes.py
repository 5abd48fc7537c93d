"""Fits kept messages and answers, which are stored in the wire format, to the present classes. Pure.

A message may wait in an outbox while new code renames a field. To rewrite all messages at the start, as `opening.py`
does with rows, is not possible: an outbox may be larger than the memory. So each value names the shapes of the classes
that wrote the value, and is fitted at each read.

Timers, outboxes, parked messages and kept answers have a *kind*: a wire name with the mark of a layout. If the value
has classes of the user, the kind ends with a second mark. That mark names an entry with the shapes, which never
changes.
"""

from __future__ import annotations

import contextlib
import functools
from typing import Any, Literal, NamedTuple

import msgspec

from zactor.kernel.formats.layouts import MARK, Layout, answer_layout, layout_of
from zactor.message import Message
from zactor.stateful.durable.stored_errors import migrated_error, migrated_wire
from zactor.system.checksum import crc32c
from zactor.values.changes import Migration, Shapes, are_current, classes_named_in, shape_of, shapes_of
from zactor.values.classes import class_named, is_shipped, with_subclasses
from zactor.values.codec import check_readable, encode, encoded, packed
from zactor.values.sent_changes import classes_in_type, read_changed
from zactor.values.shapes import types_in
from zactor.values.stored import StoredObject, Unkeepable, class_for, dumps, has_objects

SHAPES_MARK = "~"
"""The sign before the checksum of the shapes, at the end of a kind. Older versions take both for a layout's mark."""

Form = Literal["message", "answer", "value", "failure"]
"""The sort of a kept value: a message, an answer, bytes of `zactor.values.stored`, or the failure of an ask."""


class KeptShapes(msgspec.Struct, array_like=True, frozen=True):
    """The entry of some shapes. `module` and `name` locate the message's class.

    `layout_mark` is needed beside the shapes: a struct that becomes a dataclass has the same shape, but another wire
    form. A message of zactor, such as the ask of a workflow, has the user's value in the field at `position`.
    """

    form: Form
    module: str
    name: str
    shapes: Shapes
    layout_mark: str
    position: int | None = None


class KeptType(NamedTuple):
    """The classes of a kept value, with the `mark` for the kind and the `content` of the entry of that name."""

    form: Form
    message: type | None
    classes: frozenset[type]
    mark: str
    content: bytes


class ConvertedValue(NamedTuple):
    """A message or an answer in the wire form of the present code. `layout` is None for an answer without fields.

    `is_inner` marks a message of zactor around a value of the user. The outer layout stays then.
    """

    wire: str
    body: bytes
    layout: Layout | None
    value: Any
    is_inner: bool = False


def shapes_mark_in(kind: str) -> str:
    """Return the mark of the shapes at the end of a kind, or "" if the kept value has no classes of the user."""
    _, _, marks = kind.partition(MARK)
    _, sign, checksum = marks.partition(SHAPES_MARK)
    return sign + checksum


def type_of_kept(form: Form, message: Any, body: bytes) -> KeptType | None:
    """Return the type of a message of this class, or of the answer. None: no class of the user is involved."""
    declared = _declared(form, message)
    if declared is None:
        return None
    if has_objects(body):
        return kept_type(form, message, declared | classes_named_in(body))
    return kept_type(form, message, declared)


@functools.lru_cache(maxsize=4096)
def _declared(form: Form, message: Any) -> frozenset[type] | None:
    """Return the user's classes in a type. None: no value of the type can have such a class."""
    annotation = message if form == "message" else message.answer
    try:
        classes = classes_in_type(annotation)
        return classes if classes or Any in types_in(annotation) or not is_shipped(message) else None
    except (NameError, TypeError):  # a type that is not defined, or that has no hash
        return None


@functools.lru_cache(maxsize=4096)
def kept_type(form: Form, message: Any, classes: frozenset[type], position: int | None = None) -> KeptType | None:
    """Return the `KeptType` of some classes. None: there is no class, or a later process could not find one by name."""
    named = classes if message is None else classes | {message}
    if not classes or any(class_named(each.__module__, each.__qualname__) is not each for each in named):
        return None
    module, name = ("", "") if message is None else (message.__module__, message.__qualname__)
    content = encode(KeptShapes(form, module, name, shapes_of(classes), _layout_mark(form, message), position))
    return KeptType(form, message, classes, f"{SHAPES_MARK}{crc32c(content):08x}", content)


def _layout_mark(form: Form, message: Any) -> str:
    return "" if message is None else layout_of(message if form == "message" else message.answer).mark


read_kept_shapes = functools.lru_cache(maxsize=1024)(msgspec.msgpack.Decoder(KeptShapes).decode)


def has_changed(content: bytes) -> bool:
    """Return whether the code has other classes than the entry of some shapes says."""
    kept = read_kept_shapes(content)
    if not are_current(kept.shapes):
        return True
    with contextlib.suppress(Exception):  # a module does not import
        message = class_named(kept.module, kept.name) if kept.name else None
        return message is not None and _layout_mark(kept.form, message) != kept.layout_mark
    return True


def present_wire(wire: str, content: bytes) -> str:
    """Return the wire name that the class of a kept message has now."""
    kept = read_kept_shapes(content)
    return _message_class(kept, wire).wire if kept.form == "message" and kept.position is None else wire


class MessageIsGone(ValueError):
    """The class of a kept message is gone here. The receiver may still have the class."""


def converted(wire: str, body: bytes, content: bytes, how: str = "", *, is_upgrade: bool = False) -> ConvertedValue:
    """Return a kept value with the present classes. Raises ValueError if a part would be lost or change in meaning.

    `how` and `is_upgrade` are passed to the `Migration`.
    """
    kept = read_kept_shapes(content)
    if kept.position is None:
        return _converted(kept, wire, body, how, is_upgrade=is_upgrade)
    fields = msgspec.msgpack.decode(body)
    inner = fields[kept.position]
    migration = Migration(kept.shapes, how, is_upgrade=is_upgrade)
    if kept.form == "failure":  # its wire name, text and detail; and in the next field the whole error, if any
        inner[0] = migrated_wire(inner[0], migration)
        if error := fields[kept.position + 1]:
            fields[kept.position + 1] = migrated_error(error, migration)
    elif kept.form == "value":
        fields[kept.position] = dumps(migration.read(inner))
    else:  # a `WrappedValue`
        inner_wire, inner_body, *_ = inner
        new = _converted(kept, inner_wire, inner_body, how, is_upgrade=is_upgrade)
        fields[kept.position] = new.wire, new.body, *(new.layout or ("", b""))
    return ConvertedValue(wire, encode(fields), None, None, is_inner=True)


def _converted(kept: KeptShapes, wire: str, body: bytes, how: str, *, is_upgrade: bool) -> ConvertedValue:
    message = _message_class(kept, wire)
    shapes = dict(kept.shapes)
    if kept.form == "message" and class_named(kept.module, kept.name) is None:  # it has moved, and kept its wire name
        old_shape = shapes.pop(f"{kept.module}:{kept.name}", shape_of(message))
        shapes[f"{message.__module__}:{message.__qualname__}"] = old_shape
    annotation = message if kept.form == "message" else message.answer
    value = read_changed(annotation, body, shapes, Migration(shapes, how, is_upgrade=is_upgrade))
    try:
        new_body = encoded(packed(value, annotation))
        check_readable(annotation, new_body, message.__name__)
    except Unkeepable as problem:
        raise ValueError(str(problem)) from None
    if kept.form == "message":
        return ConvertedValue(message.wire, new_body, layout_of(message), value)
    return ConvertedValue("", new_body, answer_layout(message), value)


def _message_class(kept: KeptShapes, wire: str) -> Any:
    """Find the class of a message by module and name, or else by wire name. Raises `MessageIsGone`."""
    try:
        return class_for(StoredObject(kept.module, kept.name, {}, None))
    except Exception as problem:
        for each in with_subclasses(Message) if wire else ():
            if vars(each).get("wire") == wire and class_named(each.__module__, each.__qualname__) is each:
                return each
        raise MessageIsGone(str(problem)) from None
