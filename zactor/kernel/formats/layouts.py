"""Layouts: which fields a message had where it was written, so that another version of it can be read.

An encoded message is an array: nothing in it says which field is which. Beside its wire name stands a fingerprint of
its layout (the names and types of its fields), and the layout itself travels once on each lane. A reader with the
same layout decodes as always. One with another layout maps the fields by their names:

- a new field has its default, and one that is gone is left out;
- where each side has a field that the other lacks, one may be the other under a new name. Nobody can know, so the
  message is refused until its author says so: `amount: int = field(was="cents")`, or `was=""` for a field that is new.
"""

from __future__ import annotations

import functools
import types
import typing
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, TypeAlias

import crc32c
import msgspec
from msgspec.msgpack import Ext

from zactor.message import UNSIGNED, Message
from zactor.values.classes import defaults_of
from zactor.values.codec import Pack, encode, packer
from zactor.values.shapes import Bulk, Ref, fields_of, is_struct, names_of

LAYOUT_BYTES_MAX = 16 << 10
"""A longer layout is not sent: its message is understood by those who have the same version."""

MARK = "#"
"""The sign between a wire name and the fingerprint of its layout."""

_UNREADABLE = "unreadable"

Node: TypeAlias = Any
"""A type as plain values: a name, or a list that begins with `many`, `tuple`, `dict`, `union`, `array` or `object`."""

Mapper: TypeAlias = Callable[[Any], Any]


class LayoutMismatch(Exception):
    """A message of another version cannot be read. The text has the fields that each side knows."""


class Reading(NamedTuple):
    """How bodies of another version are read: a function for the decoded value, and where its pieces of bulk belong."""

    map: Mapper | None
    blobs: tuple[int | None, ...]


class Layout(NamedTuple):
    """A layout to be sent: `mark` is `#` and eight letters, which stand beside a name; `text` is all of it, encoded."""

    mark: str
    text: bytes

    def __str__(self) -> str:
        """As people write a message: `Count(minute, total)`."""
        try:
            return _shown(msgspec.msgpack.decode(self.text))
        except Exception:
            return "an unknown version"


# --- what a type is
@functools.lru_cache(maxsize=4096)
def layout_of(kind: Any) -> Layout:
    """The layout of a message, or of another type."""
    node = _node(kind, ())
    return Layout(f"{MARK}{crc32c.crc32c(encode(_bare(node))):08x}", encode(node))


@functools.lru_cache(maxsize=4096)
def answer_layout(kind: type[Message[Any]]) -> Layout | None:
    """The layout of the answers to a message, if there is anything in them that has fields."""
    return layout_of(kind.answer) if _has_fields(_node(kind.answer, ())) else None


def unreadable_layout(because: str) -> Layout:
    """Return a layout that each reader refuses with this reason, for a kept value that its writer cannot read."""
    text = encode([_UNREADABLE, because])
    return Layout(f"{MARK}{crc32c.crc32c(text):08x}", text)


def signed(kind: type[Message[Any]], wire: str = "") -> str:
    """A message's wire name with the mark of its layout; it is kept as `kind.signed`. `wire`: another name for it."""
    # `kind.signed` opens the fast path of a message, on which nothing is packed.
    if kind.signed is UNSIGNED and packer(kind) is None:
        kind.signed = kind.wire + layout_of(kind).mark
    return (wire or kind.wire) + layout_of(kind).mark


@functools.lru_cache(maxsize=4096)
def signed_and_packer(kind: Any) -> tuple[str, Pack | None]:
    """Return the wire name of a message with its mark, and the function that prepares it for the encoder."""
    return signed(kind), packer(kind)


def _bare(node: Node) -> Node:
    """A type without what makes no difference to its encoded form: names of classes, and former names of fields."""
    if isinstance(node, list) and node[0] in ("array", "object"):
        return [node[0], [[field[0], _bare(field[1])] for field in node[2]]]
    return [_bare(each) for each in node] if isinstance(node, list) else node


def _has_fields(node: Node) -> bool:
    return isinstance(node, list) and (node[0] in ("array", "object") or any(map(_has_fields, _parts(node))))


def _parts(node: Node) -> list[Node]:
    """The types within a type that is no struct."""
    return list(node[1] if node[0] in ("tuple", "union") else node[1:])


def _node(annotation: Any, within: tuple[Any, ...]) -> Node:
    """A type as plain values. A struct within itself is its name."""
    if annotation == Bulk:
        return "Bulk"
    origin = typing.get_origin(annotation)
    arguments = typing.get_args(annotation)
    if origin is typing.Annotated:
        return _node(arguments[0], within)
    if isinstance(annotation, typing.TypeVar) or annotation is Any:
        return "Any"
    if origin in (typing.Union, types.UnionType):
        return ["union", sorted((_node(each, within) for each in arguments), key=repr)]
    if origin is Ref or annotation is Ref:
        return "Ref"
    if origin is tuple and arguments[-1:] != (Ellipsis,):
        return ["tuple", [_node(each, within) for each in arguments]]
    if isinstance(origin, type) and issubclass(origin, Mapping):
        return ["dict", *(_node(each, within) for each in arguments)]
    if isinstance(origin, type) and arguments and not is_struct(origin):
        return ["many", _node(arguments[0], within)]
    kind = origin or annotation
    if not is_struct(kind):
        return getattr(kind, "__name__", None) or str(kind)
    if kind in within:
        return kind.__name__
    needed = _needed(kind)
    fields = [[name, _node(type_, (*within, kind)), was, name in needed] for name, type_, was in fields_of(kind)]
    return ["array" if _is_array(kind) else "object", kind.__name__, fields]


def _is_array(kind: Any) -> bool:
    return issubclass(kind, msgspec.Struct) and bool(kind.__struct_config__.array_like)


# --- another version
def misfit(writer: Layout, reader: Layout) -> str:
    """The reason why a reader with one layout cannot read messages of another; empty if it can."""
    try:
        _check(msgspec.msgpack.decode(writer.text), msgspec.msgpack.decode(reader.text))
    except LayoutMismatch as problem:
        return str(problem)
    return ""


def _check(writer: Node, reader: Node) -> None:
    if not (_has_fields(writer) and _has_fields(reader)) or _bare(writer) == _bare(reader):
        return
    if writer[0] in ("array", "object") and reader[0] in ("array", "object"):
        for place, field in zip(_matched(writer, reader), reader[2], strict=True):
            if place is not None:
                _check(writer[2][place][1], field[1])
    elif writer[0] == reader[0]:
        for each, other in zip(_parts(writer), _parts(reader), strict=False):
            _check(each, other)


@functools.lru_cache(maxsize=4096)
def reading(kind: Any, layout: bytes) -> Reading:
    """How a value of that layout becomes one of `kind`. Raises `LayoutMismatch`."""
    try:
        writer = msgspec.msgpack.decode(layout)
        if isinstance(writer, list) and writer[0] == _UNREADABLE:
            raise LayoutMismatch(writer[1])
        return Reading(_plan(writer, kind, ()), _blobs(writer, kind))
    except LayoutMismatch:
        raise
    except Exception as problem:
        raise LayoutMismatch(f"its layout cannot be read: {problem}") from None


def _shown(node: Node) -> str:
    if isinstance(node, list) and node[0] in ("array", "object"):
        return f"{node[1]}({', '.join(field[0] for field in node[2])})"
    return str(node)


def _blobs(writer: Node, kind: Any) -> tuple[int | None, ...]:
    """For each piece of bulk of `kind`, which one of the writer's it is."""
    if not (isinstance(writer, list) and writer[0] == "array" and is_struct(kind)):
        return ()
    theirs = [field[0] for field in writer[2] if field[1] == "Bulk"]
    places = _matched(writer, _node(kind, ()))
    found = []
    for place, (_, type_, _was) in zip(places, fields_of(kind), strict=True):
        if type_ == Bulk:
            name = None if place is None else writer[2][place][0]
            found.append(theirs.index(name) if name in theirs else None)
    return tuple(found)


def _matched(writer: Node, reader: Node) -> list[int | None]:
    """Find each field of the reader among the writer's. Raises `LayoutMismatch` for a renamed or missing one."""
    theirs = {field[0]: place for place, field in enumerate(writer[2])}
    renamed = {field[2]: place for place, field in enumerate(writer[2]) if field[2]}
    places: list[int | None] = []
    unknown = []  # fields of the reader that may be one of the writer's
    missed = []
    for name, _, was, is_needed in reader[2]:
        place = theirs.get(name)
        if place is None and was:
            place = theirs.get(was)
        if place is None:
            place = renamed.get(name)
        if place is None and was is None:
            unknown.append(name)
        if place is None and is_needed:
            missed.append(name)
        places.append(place)
    left = [field[0] for place, field in enumerate(writer[2]) if place not in places and field[2] != ""]
    if unknown and left:
        hint = f'say which of them was which: {unknown[0]} = field(was="{left[0]}"), or was="" for a new one'
        raise LayoutMismatch(f"{_shown(writer)} was sent, and {_shown(reader)} is known here: {hint}")
    if missed:
        raise LayoutMismatch(f"{_shown(writer)} was sent, without {missed[0]}, which {_shown(reader)} needs here")
    return places


def _plan(writer: Node, kind: Any, within: tuple[Any, ...]) -> Mapper | None:
    """How a decoded value of the writer's type becomes one for `kind`; None: as it is."""
    while typing.get_origin(kind) is typing.Annotated:
        kind = typing.get_args(kind)[0]
    if kind in within or _bare(writer) == _bare(_node(kind, ())):
        return None
    origin = typing.get_origin(kind)
    arguments = typing.get_args(kind)
    if origin in (typing.Union, types.UnionType) or (isinstance(writer, list) and writer[0] == "union"):
        return _plan_union(writer, arguments if origin in (typing.Union, types.UnionType) else (kind,), within)
    own = origin or kind
    if not isinstance(writer, list):
        return None
    if writer[0] in ("array", "object"):
        return _plan_struct(writer, own, (*within, kind)) if is_struct(own) else None
    if writer[0] == "tuple" and origin is tuple and len(writer[1]) == len(arguments):
        plans = [_plan(each, type_, within) for each, type_ in zip(writer[1], arguments, strict=True)]
        return _each(plans) if any(plans) else None
    if writer[0] in ("many", "dict") and arguments:
        of_dict = writer[0] == "dict"
        plan = _plan(writer[-1], arguments[1 if of_dict else 0], within)
        if plan is None:
            return None
        if of_dict:
            return lambda value: value if isinstance(value, Ext) else {key: plan(each) for key, each in value.items()}
        return lambda value: value if isinstance(value, Ext) else [plan(each) for each in value]
    return None


def _each(plans: list[Mapper | None]) -> Mapper:
    return lambda value: [each if plan is None else plan(each) for plan, each in zip(plans, value, strict=False)]


def _plan_union(writer: Node, kinds: tuple[Any, ...], within: tuple[Any, ...]) -> Mapper | None:
    """Map a value of a union. At most one of its types may have fields, unless both versions are the same."""
    theirs = [node for node in (writer[1] if writer[0] == "union" else [writer]) if _has_fields(node)]
    ours = [kind for kind in kinds if _has_fields(_node(kind, ()))]
    if not theirs or not ours:
        return None
    if len(theirs) > 1 or len(ours) > 1:
        if sorted(repr(_bare(each)) for each in theirs) == sorted(repr(_bare(_node(kind, ()))) for kind in ours):
            return None
        raise LayoutMismatch("one of several types in it has changed, and which one was sent cannot be known")
    plan = _plan(theirs[0], ours[0], within)
    if plan is None:
        return None
    return lambda value: plan(value) if isinstance(value, list | dict) else value


def _plan_struct(writer: Node, kind: Any, within: tuple[Any, ...]) -> Mapper:
    if (writer[0] == "array") != _is_array(kind):
        raise LayoutMismatch(f"{writer[1]} was written as an {writer[0]}, and is none here")
    if getattr(getattr(kind, "__struct_config__", None), "tag", None) is not None:
        raise LayoutMismatch(f"{writer[1]} has a tag, and is the same in all versions or nothing")
    places = _matched(writer, _node(kind, ()))
    fields = fields_of(kind)
    defaults = _defaults(kind)
    plans = []
    for place, (_, type_, _) in zip(places, fields, strict=True):
        plans.append(None if place is None else _plan(writer[2][place][1], type_, within))
    names = [field[0] for field in writer[2]]

    def mapped(value: Any) -> Any:
        if isinstance(value, Ext):  # it names its own fields
            return value
        found = []
        for place, plan, (name, _, _) in zip(places, plans, fields, strict=True):
            if place is None or (place >= len(value) if isinstance(value, list) else names[place] not in value):
                found.append(defaults[name]())
            else:
                each = value[place if isinstance(value, list) else names[place]]
                found.append(each if plan is None else plan(each))
        return found if writer[0] == "array" else dict(zip((name for name, _, _ in fields), found, strict=True))

    return mapped


def _needed(kind: Any) -> set[str]:
    """The fields that have no default."""
    if not issubclass(kind, msgspec.Struct):
        return {name for name, _, _ in fields_of(kind)} - _defaults(kind).keys()
    names = kind.__struct_encode_fields__
    defaults = kind.__struct_defaults__
    with_one = zip(names[len(names) - len(defaults) :], defaults, strict=True)
    return set(names) - {name for name, default in with_one if default is not msgspec.NODEFAULT}


@functools.lru_cache(maxsize=4096)
def _defaults(kind: Any) -> dict[str, Callable[[], Any]]:
    """A function that makes the default, for each field that has one, by its name on the wire."""
    defaults = defaults_of(kind)
    return {name: functools.partial(defaults[own], {}) for own, name in names_of(kind) if own in defaults}
