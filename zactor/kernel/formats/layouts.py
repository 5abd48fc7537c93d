"""Layouts: the fields that a message had at the sender, so that another version of the class can read the message.

During an upgrade, two versions of a class talk to each other. An encoded message is an array without names, so a new
field in the middle would silently shift all values. Names in each message would prevent that, but cost bytes and time.

So each wire name carries a *mark*, a fingerprint of the names and types of the fields. The whole *layout* travels once
on each lane. A reader with the same mark decodes as usual. Any other reader matches the fields by name (`_matched`):

- A new field gets the default, and a field that is gone is left out.
- If each side has a field that the other side lacks, the field may have been renamed. Nobody can know, so the message
  is refused until the author says: `amount: int = field(was="cents")`, or `was=""` for a new field.

The layout also says whether the class has `repeated=True`, for a kernel that has to drop the message undecoded.
"""

from __future__ import annotations

import functools
import types
import typing
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, TypeAlias

import msgspec
from msgspec.msgpack import Ext

from zactor.message import UNSIGNED, Message, is_repeated
from zactor.system.checksum import crc32c
from zactor.values.classes import defaults_of
from zactor.values.codec import Pack, encode, packed, packer
from zactor.values.plain import Unkeepable
from zactor.values.shapes import Bulk, Ref, fields_of, is_struct, names_of

LAYOUT_BYTES_MAX = 16 << 10
"""A longer layout is not sent. Only readers with the same version understand such a message."""

MARK = "#"
"""The sign between a wire name and the fingerprint of its layout."""

_UNREADABLE = "unreadable"
_REPEATED = "repeated"

Node: TypeAlias = Any
"""A type as plain values, in the form that travels: a name such as "int", or a list that begins with the sort.

    ["many", element]        ["tuple", [element, ...]]    ["array", class name, [field, ...]]
    ["dict", key, value]     ["union", [arm, ...]]        ["object", class name, [field, ...]]

The last column has structs, by their encoding. Each field is a `_Field` as a list. For a message whose class has
`repeated=True`, the outermost list ends with "repeated", which does not change the mark.
"""

Mapper: TypeAlias = Callable[[Any], Any]

_Enclosing: TypeAlias = dict[tuple[str, object], Mapper]
"""The mappers of the structs around a value, by the writer's name of the class and the reader's class."""

_STRUCTS = ("array", "object")
_REPEATED_AT_END = encode(_REPEATED)  # each other layout of a message ends with a truth value or an empty list


class _Field(NamedTuple):
    name: str
    type: Node
    was: str | None = None  # the former name; "" if the field is declared to be new
    is_needed: bool = False  # the field has no default


class LayoutMismatch(Exception):
    """A message of another version cannot be read. The text has the fields that each side knows."""


class Reading(NamedTuple):
    """How to read another version: a function for the decoded value, and the order of the pieces of bulk."""

    map: Mapper | None
    blobs: tuple[int | None, ...]


class Layout(NamedTuple):
    """The layout of a type. `mark` is `#` and eight hex digits, and `text` is the encoded `Node`."""

    mark: str
    text: bytes

    @property
    def is_repeated(self) -> bool:
        """Whether the sender's class of the message has `repeated=True`."""
        return self.text.endswith(_REPEATED_AT_END)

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
    if is_repeated(kind):
        node = [*node, _REPEATED]
    return Layout(f"{MARK}{crc32c(encode(_bare(node))):08x}", encode(node))


@functools.lru_cache(maxsize=4096)
def answer_layout(kind: type[Message[object]]) -> Layout | None:
    """Return the layout of the answers to a message, or None if the answer contains no struct."""
    return layout_of(kind.answer) if _has_fields(_node(kind.answer, ())) else None


def unreadable_layout(because: str) -> Layout:
    """Return a layout that each reader refuses with this reason, for a stored value that cannot be read."""
    text = encode([_UNREADABLE, because])
    return Layout(f"{MARK}{crc32c(text):08x}", text)


def signed(kind: type[Message[object]], wire: str = "") -> str:
    """Return a message's wire name, or the other name `wire`, with the mark. Also set `kind.signed`."""
    if not hasattr(kind, "signed"):
        raise TypeError(f"a {kind.__name__} is no message; make one by a call, as in Reset() or Counter.reset()")
    # `kind.signed` opens the fast path of a message, on which nothing is packed.
    if kind.signed is UNSIGNED and packer(kind) is None:
        kind.signed = kind.wire + layout_of(kind).mark
    return (wire or kind.wire) + layout_of(kind).mark


@functools.lru_cache(maxsize=4096)
def signed_and_packer(kind: Any) -> tuple[str, Pack | None]:
    """Return the marked wire name of a message, and the function that prepares such a message for the encoder."""
    return signed(kind), packer(kind)


def _sort(node: Node) -> object:
    """Return the sort of a compound type, such as "tuple", or None for a plain name."""
    return node[0] if isinstance(node, list) else None


def _class_name(struct: Node) -> str:
    _, name, *_ = struct
    return str(name)


def _fields(struct: Node) -> list[_Field]:
    _, _, fields, *_ = struct
    return [_Field(*field[: len(_Field._fields)]) for field in fields]  # a later release may add values


def _parts(node: Node) -> list[Node]:
    """Return the types within a compound type that is no struct."""
    sort, *parts = node
    return list(parts[0] if sort in ("tuple", "union") else parts)


def _bare(node: Node) -> Node:
    """Return a type without the names of classes and the former names of fields, which do not affect the encoding."""
    if _sort(node) in _STRUCTS:
        return [_sort(node), [[field.name, _bare(field.type)] for field in _fields(node)]]
    return [_bare(each) for each in node] if isinstance(node, list) else node


def _has_fields(node: Node) -> bool:
    return isinstance(node, list) and (_sort(node) in _STRUCTS or any(map(_has_fields, _parts(node))))


def _node(annotation: Any, within: tuple[Any, ...]) -> Node:
    """Return the `Node` of an annotation. `within` has the enclosing structs: a recursive struct is only named."""
    if annotation == Bulk:
        return "Bulk"
    origin = typing.get_origin(annotation)
    arguments = typing.get_args(annotation)
    if origin is typing.Annotated:
        return _node(arguments[0], within)
    if isinstance(annotation, typing.TypeVar) or annotation is Any:
        return "Any"
    if origin in (typing.Union, types.UnionType):
        # Sorted, so that the order in which the arms are written does not change the mark.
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
    # In the order of `_Field`. Other releases read these lists, and durable actors store them: only add at the end.
    fields = [[name, _node(type_, (*within, kind)), was, name in needed] for name, type_, was in fields_of(kind)]
    return ["array" if _is_array(kind) else "object", kind.__name__, fields]


def _is_array(kind: Any) -> bool:
    return issubclass(kind, msgspec.Struct) and bool(kind.__struct_config__.array_like)


# --- another version
def misfit(writer: Layout, reader: Layout) -> str:
    """Return why a reader with one layout cannot read messages of another layout, or ""."""
    try:
        _check(msgspec.msgpack.decode(writer.text), msgspec.msgpack.decode(reader.text))
    except LayoutMismatch as problem:
        return str(problem)
    return ""


def _check(writer: Node, reader: Node) -> None:
    if not (_has_fields(writer) and _has_fields(reader)) or _bare(writer) == _bare(reader):
        return
    if _sort(writer) in _STRUCTS and _sort(reader) in _STRUCTS:
        written = _fields(writer)
        for place, field in zip(_matched(writer, reader), _fields(reader), strict=True):
            if place is not None:
                _check(written[place].type, field.type)
    elif _sort(writer) == _sort(reader):
        sides = [_parts(writer), _parts(reader)]
        if _sort(writer) == "union":  # a new arm such as None must not shift the others
            sides = [list(filter(_has_fields, arms)) for arms in sides]
        for each, other in zip(*sides, strict=False):
            _check(each, other)


@functools.lru_cache(maxsize=4096)
def reading(kind: Any, layout: bytes) -> Reading:
    """Plan how to read values that were written with `layout` as values of `kind`. Raises `LayoutMismatch`."""
    try:
        writer = msgspec.msgpack.decode(layout)
        if _sort(writer) == _UNREADABLE:
            _, because = writer
            raise LayoutMismatch(because)
        return Reading(_plan(writer, kind, {}), _blobs(writer, kind))
    except LayoutMismatch:
        raise
    except Exception as problem:
        raise LayoutMismatch(f"the description of the message's fields is damaged: {problem}") from None


def _shown(node: Node) -> str:
    if _sort(node) in _STRUCTS:
        return f"{_class_name(node)}({', '.join(field.name for field in _fields(node))})"
    return str(node)


def _blobs(writer: Node, kind: Any) -> tuple[int | None, ...]:
    """Return, for each `Bulk` field of `kind`, the index among the writer's pieces of bulk."""
    if _sort(writer) != "array" or not is_struct(kind):
        return ()
    written = _fields(writer)
    theirs = [field.name for field in written if field.type == "Bulk"]
    places = _matched(writer, _node(kind, ()))
    found = []
    for place, (_, type_, _was) in zip(places, fields_of(kind), strict=True):
        if type_ == Bulk:
            name = None if place is None else written[place].name
            found.append(theirs.index(name) if name in theirs else None)
    return tuple(found)


def _matched(writer: Node, reader: Node) -> list[int | None]:
    """Return, for each field of the reader, the index among the writer's fields, or None. Raises `LayoutMismatch`."""
    written = _fields(writer)
    theirs = {field.name: place for place, field in enumerate(written)}
    renamed = {field.was: place for place, field in enumerate(written) if field.was}  # the writer may be the newer side
    places: list[int | None] = []
    unknown = []  # fields of the reader that may be one of the writer's
    missed = []
    for name, _, was, is_needed in _fields(reader):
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
    left = [field.name for place, field in enumerate(written) if place not in places and field.was != ""]
    if unknown and left:
        hint = f'say which of them was which: {unknown[0]} = field(was="{left[0]}"), or was="" for a new one'
        raise LayoutMismatch(
            f"{_shown(writer)} was sent, but the receiver's class is {_shown(reader)}. The fields differ, "
            f"and one may have been renamed, so {hint}"
        )
    if missed:
        raise LayoutMismatch(
            f"{_shown(writer)} was sent without the field {missed[0]}, but the receiver's class {_shown(reader)} "
            "requires that field; give the field a default"
        )
    return places


def _plan(writer: Node, kind: Any, within: _Enclosing) -> Mapper | None:
    """Return a function that rearranges a decoded value of the writer's type for `kind`; None if none is needed."""
    while typing.get_origin(kind) is typing.Annotated:
        kind = typing.get_args(kind)[0]
    reader = _node(kind, ())
    if _bare(writer) == _bare(reader):
        return None
    origin = typing.get_origin(kind)
    arguments = typing.get_args(kind)
    sort = _sort(writer)
    if origin in (typing.Union, types.UnionType) or sort == "union":
        return _plan_union(writer, arguments if origin in (typing.Union, types.UnionType) else (kind,), within)
    own = origin or kind
    if sort is None:  # a struct within itself is only named
        return within.get((writer, own))
    if sort in _STRUCTS:
        return _plan_struct(writer, own, within) if is_struct(own) else None
    if sort == "tuple":
        parts = _parts(writer)
        plans: list[Mapper | None] = []
        if _sort(reader) == "many":
            plans = [_plan_or_positions(each, arguments[0], within) for each in parts]
        elif origin is tuple and len(parts) == len(arguments):
            plans = [_plan(each, type_, within) for each, type_ in zip(parts, arguments, strict=True)]
        return _each(plans) if any(plans) else None
    if sort == "dict" and arguments:
        return _plan_dict(writer, arguments, within)
    if sort == "many" and arguments and (plan := _plan(writer[-1], arguments[0], within)):
        return lambda value: value if isinstance(value, Ext) else tuple(map(plan, value))
    return None


def _plan_or_positions(writer: Node, kind: Any, within: _Enclosing) -> Mapper | None:
    """Do as `_plan`, but leave a value as it is if its fields cannot be matched by name.

    Up to 0.6.0, the keys of a dict and a tuple that became a list went by position, so these are never refused.
    Appended fields are left to the decoder, too, because the encoded form of a default may be no valid key.
    """
    if _only_appends(writer, _node(kind, ())):
        return None
    try:
        return _plan(writer, kind, within)
    except LayoutMismatch:
        return None


def _only_appends(writer: Node, reader: Node) -> bool:
    """Return whether two types are equal, except for further fields at the ends of the reader's structs."""
    if _sort(writer) is None or _sort(writer) != _sort(reader):
        return bool(writer == reader)
    if _sort(writer) not in _STRUCTS:
        return len(_parts(writer)) == len(_parts(reader)) and all(map(_only_appends, _parts(writer), _parts(reader)))
    return len(_fields(writer)) <= len(_fields(reader)) and all(
        theirs.name == ours.name and _only_appends(theirs.type, ours.type)
        for theirs, ours in zip(_fields(writer), _fields(reader), strict=False)
    )


def _each(plans: list[Mapper | None]) -> Mapper:
    def mapped(value: Any) -> Any:
        if isinstance(value, Ext):
            return value
        return tuple(each if plan is None else plan(each) for plan, each in zip(plans, value, strict=False))

    return mapped


def _plan_dict(writer: Node, kinds: tuple[object, ...], within: _Enclosing) -> Mapper | None:
    """Plan the keys and the values of a dict. Mappers return arrays as tuples, so that these can be keys."""
    parts = _parts(writer)
    if not parts:
        return None
    names_own_fields = _sort(parts[0]) == "object"
    key_plan = None if names_own_fields else _plan_or_positions(parts[0], kinds[0], within)
    has_value_types = len(parts) == len(kinds) == 2  # a `Counter` names only the type of its keys
    value_plan = _plan(parts[1], kinds[1], within) if has_value_types else None
    if key_plan is None and value_plan is None:
        return None
    map_item = _each([key_plan, value_plan])
    return lambda value: value if isinstance(value, Ext) else dict(map(map_item, value.items()))


def _plan_union(writer: Node, kinds: tuple[object, ...], within: _Enclosing) -> Mapper | None:
    """Plan a union. A value does not name its arm, so at most one arm of a changed union may contain structs."""
    arms = _parts(writer) if _sort(writer) == "union" else [writer]
    if "Any" in arms and Any in kinds:  # a struct travels in the stored form there, so a map is a plain dict
        return None
    theirs = [arm for arm in arms if _has_fields(arm)]
    ours = [kind for kind in kinds if _has_fields(_node(kind, ()))]
    if not theirs and len(ours) > 1:
        return _plan_recursive_arms(writer, ours, within)
    if not theirs and ours:  # an arm may name an enclosing struct
        theirs = [arm for arm in arms if _plan(arm, ours[0], within)]
    if not theirs or not ours:
        return None
    if len(theirs) > 1 or len(ours) > 1:
        if sorted(repr(_bare(each)) for each in theirs) == sorted(repr(_bare(_node(kind, ()))) for kind in ours):
            return None
        raise LayoutMismatch(
            "a type in a union differs between sender and receiver, and the receiver cannot tell which of the union's "
            "types was sent"
        )
    plan = _plan(theirs[0], ours[0], within)
    if plan is None:
        return None
    # A value of another form belongs to another arm, as a list does in `Address | list[str]`.
    form = dict if _is_map(ours[0]) else (list, tuple)
    return lambda value: plan(value) if isinstance(value, form) else value


def _plan_recursive_arms(writer: Node, kinds: list[object], within: _Enclosing) -> Mapper | None:
    """Plan a union such as `Tree | dict[str, Tree]` within `Tree`. The form of a value tells its arm."""
    plans: dict[bool, Mapper] = {}  # by whether the arm is a map
    for kind in kinds:
        if plan := _plan_union(writer, (kind,), within):
            if _is_map(kind) in plans:  # the values of such a union name their own fields
                return None
            plans[_is_map(kind)] = plan

    def mapped(value: Any) -> Any:
        plan = plans.get(isinstance(value, dict))
        return value if plan is None else plan(value)

    return mapped if plans else None


def _is_map(kind: object) -> bool:
    """Return whether a type is encoded as a map, and not as an array."""
    return _sort(_node(kind, ())) in ("object", "dict")


def _plan_struct(writer: Node, kind: Any, within: _Enclosing) -> Mapper:
    is_array = _sort(writer) == "array"
    if is_array != _is_array(kind):
        raise LayoutMismatch(
            f"{_class_name(writer)} was written as an {_sort(writer)} by the sender, but the receiver's class uses "
            "a different encoding; both classes must be encoded as arrays, or both as objects"
        )
    if getattr(getattr(kind, "__struct_config__", None), "tag", None) is not None:
        raise LayoutMismatch(
            f"{_class_name(writer)} has a tag (msgspec's option `tag`), so sender and receiver must define this class "
            "in the same way, but their definitions differ"
        )
    written = _fields(writer)
    places = _matched(writer, _node(kind, ()))
    fields = fields_of(kind)
    defaults = _defaults(kind)
    plans: list[Mapper | None] = []  # filled below, since the plan of a field may need `mapped` itself
    names = [field.name for field in written]

    def mapped(value: Any) -> Any:
        if isinstance(value, Ext):  # it names its own fields
            return value
        found = []
        for place, plan, (name, type_, _) in zip(places, plans, fields, strict=True):
            if place is None or (names[place] not in value if isinstance(value, dict) else place >= len(value)):
                found.append(_packed_default(defaults[name](), type_))
            else:
                each = value[names[place] if isinstance(value, dict) else place]
                found.append(each if plan is None else plan(each))
        if is_array:
            return tuple(found)
        return {name: each for (name, _, _), each in zip(fields, found, strict=True) if each is not msgspec.UNSET}

    within = within | {(_class_name(writer), kind): mapped}
    for place, (_, type_, _) in zip(places, fields, strict=True):
        plans.append(None if place is None else _plan(written[place].type, type_, within))
    return mapped


def _packed_default(default: object, kind: Any) -> object:
    """Prepare a default as a sender would, so that it keeps its class. Where a sender would refuse, leave it plain."""
    try:
        return packed(default, kind)
    except Unkeepable:
        return default


def _needed(kind: Any) -> set[str]:
    """The fields that have no default."""
    if not issubclass(kind, msgspec.Struct):
        return {name for name, _, _ in fields_of(kind)} - _defaults(kind).keys()
    names = kind.__struct_encode_fields__
    defaults = kind.__struct_defaults__
    with_one = zip(names[len(names) - len(defaults) :], defaults, strict=True)
    return set(names) - {name for name, default in with_one if default is not msgspec.NODEFAULT}


@functools.lru_cache(maxsize=4096)
def _defaults(kind: Any) -> dict[str, Callable[[], object]]:
    """Return the functions that make the defaults of a struct, by the wire names of the fields."""
    defaults = defaults_of(kind)
    return {name: functools.partial(defaults[own], {}) for own, name in names_of(kind) if own in defaults}
