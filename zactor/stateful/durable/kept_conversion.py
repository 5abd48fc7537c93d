"""Converts stored messages and answers after their classes have changed. Pure.

A *kept* value is a message or an answer that is stored as it is sent: in a timer, an outbox, or for a repeated ask.

A message may wait in an outbox while new code renames a field. To rewrite all messages at the start, as `opening.py`
does with rows, is not possible: an outbox may be larger than the memory. So each value names the shapes of the classes
that wrote the value, and is fitted at each read.

Timers, outboxes, parked messages and kept answers have a *kind*: a wire name with the mark of a layout. If the value
has classes of the user, the kind ends with a *shapes id*. That id names an entry with the shapes, which never
changes.
"""

from __future__ import annotations

import contextlib
import functools
from typing import Any, Literal, NamedTuple

import msgspec

from zactor.kernel.formats.layouts import MARK, Layout, answer_layout, array_classes, basic_mark, layout_of
from zactor.message import Message
from zactor.stateful.durable.stored_errors import migrated_error, migrated_wire
from zactor.stored_names import stored_name_of, stored_path_of
from zactor.system.checksum import crc32c
from zactor.values.storing.changes import Migration, Shapes, are_current, classes_named_in, shape_of, shapes_of
from zactor.values.storing.sent_changes import OmittedDefaults, classes_in_type, omitted_defaults, read_changed
from zactor.values.storing.stored import StoredObject, Unkeepable, class_for, dumps, has_objects
from zactor.values.storing.typed_dicts import DeclaredKeys, key_misfit, keys_in
from zactor.values.types.classes import class_named, is_found_by_name, is_shipped, with_subclasses
from zactor.values.types.type_descriptions import describe_type, types_in
from zactor.values.wire.codec import check_readable, encode, encoded, packed

SHAPES_SIGN = "~"
"""The sign before the checksum of the shapes, at the end of a kind."""

Form = Literal["message", "answer", "value", "failure"]
"""The sort of a kept value: a message, an answer, bytes of `zactor.values.storing.stored`, or the failure of an ask."""


class ShapesEntry(msgspec.Struct, array_like=True, frozen=True):
    """The entry of some shapes. `module` and `name` locate the message's class.

    `layout_mark` is needed beside the shapes: a struct that becomes a dataclass has the same shape, but another wire
    form. A message of zactor, such as the ask of a workflow, has the user's value in the field at `position`.
    `omitted` has the defaults that the classes have left out of the value.
    """

    form: Form
    module: str
    name: str
    shapes: Shapes
    layout_mark: str
    position: int | None = None
    omitted: OmittedDefaults = {}
    answer_keys: DeclaredKeys = {}  # of a `TypedDict` outside of all classes, which no shape describes


class KeptType(NamedTuple):
    """The classes of a kept value, with the `shapes_id` for the kind and the `content` of the entry of that name."""

    form: Form
    message: type | None
    classes: frozenset[type]
    shapes_id: str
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
    has_run_factory: bool = False


def shapes_id_in(kind: str) -> str:
    """Return the id of the shapes at the end of a kind, or "" if the kept value has no classes of the user."""
    _, _, marks = kind.partition(MARK)
    _, sign, checksum = marks.partition(SHAPES_SIGN)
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
    if not classes or not all(map(is_found_by_name, named)):
        return None
    module, name = ("", "") if message is None else stored_name_of(message)
    defaults = {stored_path_of(each): omitted_defaults(describe_type(each)) for each in classes}
    omitted = {owner: found for owner, found in sorted(defaults.items()) if found}
    keys = keys_in(message.answer) if form == "answer" else {}
    entry = ShapesEntry(form, module, name, shapes_of(classes), _layout_mark(form, message), position, omitted, keys)
    content = encode(
        entry if omitted or keys else msgspec.structs.astuple(entry)[:-2]
    )  # empty last fields are left out
    return KeptType(form, message, classes, f"{SHAPES_SIGN}{crc32c(content):08x}", content)


def _layout_mark(form: Form, message: Any) -> str:
    return "" if message is None else basic_mark(_layout(form, message).mark)


def _layout(form: Form, message: Any) -> Layout:
    return layout_of(message if form == "message" else message.answer)


_decode_entry = functools.lru_cache(maxsize=1024)(msgspec.msgpack.Decoder(ShapesEntry).decode)


def has_changed(content: bytes) -> bool:
    """Return whether the code has other classes than the entry of some shapes says."""
    entry = _decode_entry(content)
    if not are_current(entry.shapes):
        return True
    with contextlib.suppress(Exception):  # a module does not import
        message = class_named(entry.module, entry.name) if entry.name else None
        return message is not None and _layout_mark(entry.form, message) != entry.layout_mark
    return True


def present_layout(content: bytes) -> Layout | None:
    """Return the layout of a kept value whose classes have not changed; None for a value within zactor's message."""
    entry = _decode_entry(content)
    message = class_named(entry.module, entry.name) if entry.position is None else None
    return None if message is None else _layout(entry.form, message)


def present_wire(wire: str, content: bytes) -> str:
    """Return the wire name that the class of a kept message has now."""
    entry = _decode_entry(content)
    return _message_class(entry, wire).wire if entry.form == "message" and entry.position is None else wire


class MessageIsGone(ValueError):
    """The class of a kept message is gone here. The receiver may still have the class."""


def converted(
    wire: str, body: bytes, content: bytes, how: str = "", *, is_upgrade: bool = False, layout: bytes = b""
) -> ConvertedValue:
    """Return a kept value with the present classes. Raises ValueError if a part would be lost or change in meaning.

    `how` and `is_upgrade` are passed to the `Migration`. `layout` is the text of the value's stored layout.
    """
    entry = _decode_entry(content)
    if entry.position is None:
        return _converted(entry, wire, body, layout, how, is_upgrade=is_upgrade)
    fields = msgspec.msgpack.decode(body)
    inner = fields[entry.position]
    migration = Migration(entry.shapes, how, is_upgrade=is_upgrade)
    if entry.form == "failure":  # its wire name, text and detail; and in the next field the whole error, if any
        inner[0] = migrated_wire(inner[0], migration)
        if error := fields[entry.position + 1]:
            fields[entry.position + 1] = migrated_error(error, migration)
    elif entry.form == "value":
        fields[entry.position] = dumps(migration.read(inner))
    else:  # a `WrappedValue`
        inner_wire, inner_body, _, inner_layout, *_ = inner
        new = _converted(entry, inner_wire, inner_body, inner_layout, how, is_upgrade=is_upgrade)
        fields[entry.position] = new.wire, new.body, *(new.layout or ("", b""))
    return ConvertedValue(wire, encode(fields), None, None, is_inner=True)


def _converted(
    entry: ShapesEntry, wire: str, body: bytes, layout: bytes, how: str, *, is_upgrade: bool
) -> ConvertedValue:
    message = _message_class(entry, wire)
    shapes = dict(entry.shapes)
    if (
        entry.form == "message" and class_named(entry.module, entry.name) is None
    ):  # it has moved, and kept its wire name
        old_shape = shapes.pop(f"{entry.module}:{entry.name}", shape_of(message))
        shapes[stored_path_of(message)] = old_shape
    annotation = message if entry.form == "message" else message.answer
    migration = Migration(shapes, how, is_upgrade=is_upgrade)
    value = read_changed(annotation, body, shapes, migration, entry.omitted, array_classes(layout))
    if entry.answer_keys and (misfit := key_misfit(annotation, value, entry.answer_keys, may_have_more=True)):
        raise ValueError(f"the answer to {message.__name__} {misfit}")
    try:
        new_body = encoded(packed(value, annotation))
        check_readable(annotation, new_body, message.__name__)
    except Unkeepable as problem:
        raise ValueError(str(problem)) from None
    migration.check_dropped()  # no upgrade can read the message of a timer
    if entry.form == "message":
        return ConvertedValue(message.wire, new_body, layout_of(message), value)
    return ConvertedValue("", new_body, answer_layout(message), value, has_run_factory=migration.has_run_factory)


def _message_class(entry: ShapesEntry, wire: str) -> Any:
    """Find the class of a message by module and name, or else by wire name. Raises `MessageIsGone`."""
    try:
        return class_for(StoredObject(entry.module, entry.name, {}, None))
    except Exception as problem:
        for each in with_subclasses(Message) if wire else ():
            if vars(each).get("wire") == wire and is_found_by_name(each):
                return each
        raise MessageIsGone(str(problem)) from None
