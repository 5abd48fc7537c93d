"""Layouts: the fields that a message had at the sender, so that another version of the class can read the message.

During an upgrade, two versions of a class talk to each other. An encoded message is an array without names, so a new
field in the middle would silently shift all values. Names in each message would prevent that, but cost bytes and time.

So each wire name carries a *mark*, a fingerprint of the names and types of the fields. The whole *layout* travels once
on each lane. A reader with the same mark decodes as usual. Any other reader matches by name (`matching.py`).

The *basic layout* (`Node`) is stored, too, so its form never changes. It has only a name for an enum, a model or a
class behind a wrapper. For a type with such a part, the whole type table (`type_tables.py`) follows, and the mark ends
with the table's checksum. A stored layout may lack the table: then only the basic layouts are compared.

The layout also says whether the class has `repeated=True`, for a kernel that has to drop the message undecoded.
"""

from __future__ import annotations

import contextlib
import functools
import types
import typing
import zlib
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, TypeAlias

import msgspec

from zactor.kernel.formats.matching import LayoutMismatch as LayoutMismatch
from zactor.kernel.formats.matching import Mapper, VersionMatch, field_sources
from zactor.kernel.formats.type_tables import FieldEntry, TypeEntry, TypeTable
from zactor.message import UNSIGNED, Message, is_repeated
from zactor.system.checksum import crc32c
from zactor.values.storing.sent_changes import omitted_defaults
from zactor.values.types.classes import is_shipped
from zactor.values.types.shapes import (
    Bulk,
    Ref,
    bare,
    byte_fields,
    fields_of,
    hints_of,
    is_array_like,
    is_array_type,
    is_struct,
)
from zactor.values.types.type_descriptions import TypeDescription, describe_type
from zactor.values.wire.codec import Pack, decoder, encode, encoded, extension, packer, read
from zactor.values.wire.reading import is_beyond_c

LAYOUT_BYTES_MAX = 16 << 10
"""A longer layout is not sent. Only readers with the same version understand such a message."""

MARK = "#"
"""The sign between a wire name and the fingerprint of its layout."""

TABLE_BYTES_MAX = 1 << 20
"""The most bytes of a type table before it is compressed, since another process could send any bytes."""

_TABLE_SIGN = "+"  # in a mark, before the checksum of the type table
_UNREADABLE = "unreadable"
_REPEATED = "repeated"

Node: TypeAlias = Any
"""A type as plain values, in the form that travels: a name such as "int", or a list that begins with the sort.

    ["many", element]        ["tuple", [element, ...]]    ["array", class name, [field, ...]]
    ["dict", key, value]     ["union", [arm, ...]]        ["object", class name, [field, ...]]

The last column has structs, by their encoding. Each field is a `_Field` as a list. For a message whose class has
`repeated=True`, the outermost list ends with "repeated", which does not change the mark.

A type table follows as compressed bytes in the outermost list, before "repeated". Only a struct or a union has room for
it, so any other type becomes a union of one arm.
"""

_STRUCTS = ("array", "object")
_REPEATED_AT_END = encode(_REPEATED)
_decode_entries = msgspec.msgpack.Decoder(list[TypeEntry], ext_hook=extension).decode


class _Field(NamedTuple):
    name: str
    type: Node
    was: str | None = None  # the former name; "" if the field is declared to be new
    is_needed: bool = False  # the field has no default


class Reading(NamedTuple):
    """How to read another version: a function for the decoded value, and the order of the pieces of bulk."""

    map: Mapper | None
    blobs: tuple[int | None, ...]
    problem: str = ""
    """The likely cause, if the decoder refuses a value."""
    left_out: frozenset[str] = frozenset()
    """The fields that only the writer has."""


class Layout(NamedTuple):
    """The layout of a type. `mark` is `#` with one or two checksums, and `text` is the encoded `Node`."""

    mark: str
    text: bytes

    @property
    def is_repeated(self) -> bool:
        """Whether the sender's class of the message has `repeated=True`."""
        return self.text.endswith(_REPEATED_AT_END)

    @property
    def has_table(self) -> bool:
        """Whether the layout has a type table beside the basic layout."""
        return _TABLE_SIGN in self.mark

    def extends(self, other: Layout) -> bool:
        """Return whether the other layout is this one, with or without the type table."""
        return self.mark.startswith(other.mark)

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
    mark = f"{MARK}{crc32c(encode(_bare(node))):08x}"
    ending = [_REPEATED] if is_repeated(kind) else []
    if not is_shipped(kind) and any(map(_needs_table, _users_types(kind))):
        table = encoded(TypeTable.of(kind).entries)
        holder = node if _sort(node) in (*_STRUCTS, "union") else ["union", [node]]
        text = encode([*holder, zlib.compress(table), *ending])
        if len(text) <= LAYOUT_BYTES_MAX and len(table) <= TABLE_BYTES_MAX:
            return Layout(f"{mark}{_TABLE_SIGN}{crc32c(table):08x}", text)
    return Layout(mark, encode([*node, *ending] if ending else node))


@functools.lru_cache(maxsize=4096)
def answer_layout(kind: type[Message[object]]) -> Layout | None:
    """Return the layout of the answers to a message, or None if the answer has no fields and no members."""
    if _has_fields(_node(kind.answer, ())):
        return layout_of(kind.answer)
    if any(each.fields or each.sort in ("enum", "flag") for each in _users_types(kind.answer)):
        with contextlib.suppress(TypeError):  # a type without a hash has no layout
            return layout_of(kind.answer)
    return None


def basic_mark(mark: str) -> str:
    """Return a mark without the checksum of the type table."""
    return mark.partition(_TABLE_SIGN)[0]


def unreadable_layout(because: str) -> Layout:
    """Return a layout that each reader refuses with this reason, for a stored value that cannot be read."""
    text = encode([_UNREADABLE, because])
    return Layout(f"{MARK}{crc32c(text):08x}", text)


def signed(kind: type[Message[object]], wire: str = "") -> str:
    """Return a message's wire name, or the other name `wire`, with the mark. Also set `kind.signed`."""
    if not hasattr(kind, "signed"):
        raise TypeError(f"a {kind.__name__} is no message; make one by a call, as in Reset() or Counter.reset()")
    if hasattr(kind, "__zactor_level__"):
        raise TypeError(f"{kind.__qualname__} is a method of a machine, which no actor handles; ask a MachineClient")
    # `kind.signed` opens the fast path of a message, on which nothing is packed.
    if kind.signed is UNSIGNED and packer(kind) is None:
        kind.signed = kind.wire + layout_of(kind).mark
    return (wire or kind.wire) + layout_of(kind).mark


@functools.lru_cache(maxsize=4096)
def signed_and_packer(kind: Any) -> tuple[str, Pack | None]:
    """Return the marked wire name of a message, and the function that prepares such a message for the encoder."""
    return signed(kind), packer(kind)


def _users_types(kind: Any) -> list[TypeDescription]:
    """Return the types within a type, without zactor's own classes: those only grow at their ends."""
    found = describe_type(kind).walk(lambda each: not is_shipped(each.kind))
    return [each for each in found if not is_shipped(each.kind)]


def _needs_table(described: TypeDescription) -> bool:
    """Return whether the basic layout leaves out something about a type. The type's parts do not count."""
    if described.sort == "any" or described.annotation is None or is_array_type(described.kind):
        return False
    if bare(described.annotation) is not described.kind:  # it is behind a wrapper
        return True
    if described.sort not in ("struct", "dataclass"):
        return described.sort not in ("single", "union", "many", "tuple", "dict")
    is_generic = any(field.type.annotation != hints_of(described.own)[field.attribute] for field in described.fields)
    return is_generic or described.tag is not None or bool(omitted_defaults(described))


# --- the basic layout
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
    needed = {
        each.name for each in describe_type(kind).fields if each.default is msgspec.NODEFAULT and not each.factory
    }
    # In the order of `_Field`. Other releases read these lists, and durable actors store them: only add at the end.
    fields = [[name, _node(type_, (*within, kind)), was, name in needed] for name, type_, was in fields_of(kind)]
    return ["array" if is_array_like(kind) else "object", kind.__name__, fields]


def _shown(node: Node) -> str:
    if _sort(node) in _STRUCTS:
        return f"{_class_name(node)}({', '.join(field.name for field in _fields(node))})"
    return str(_without_table(node))


def _without_table(node: Node) -> Node:
    if _sort(node) != "union":
        return node
    arms = _parts(node)
    return arms[0] if len(arms) == 1 else ["union", arms]


def _add_node(table: TypeTable, node: Node, enclosing: dict[str, int]) -> int:
    """Add the entries for a basic layout to a table, and return the index of the first."""
    sort = _sort(node)
    if sort is None and node in enclosing:
        return enclosing[node]
    index = len(table.entries)
    if sort is None:
        table.entries.append(TypeEntry("any" if node == "Any" else "single", str(node)))
    elif sort in _STRUCTS:
        entry = TypeEntry("struct", _class_name(node), is_positional=sort == "array")
        table.entries.append(entry)
        table.basic_classes.add(entry.name)
        for name, part, was, is_needed in _fields(node):
            entry.fields.append(
                FieldEntry(name, _add_node(table, part, enclosing | {entry.name: index}), was, is_needed)
            )
    else:
        entry = TypeEntry(str(sort), "")
        table.entries.append(entry)
        parts = [*_parts(node), "Any", "Any"][:2] if sort == "dict" else _parts(node)  # a `Counter` has only keys
        entry.parts = [_add_node(table, part, enclosing) for part in parts]
        names = [table.entries[part].name for part in entry.parts]
        container = "list" if sort == "many" else sort
        entry.name = " | ".join(names) if sort == "union" else f"{container}[{', '.join(names)}]"
    return index


# --- another version
def misfit(writer: Layout, reader: Layout) -> str:
    """Return why a reader with one layout can read no message of another layout, by the names of fields; or ""."""
    match = _match(writer, reader)
    return "" if match is None else match.field_refusal


def possible_misfits(writer: Layout, reader: Layout) -> list[str]:
    """Return each reason for which a reader with one layout may refuse a message of another layout."""
    match = _match(writer, reader)
    return [] if match is None else list(dict.fromkeys(match.problems))


def renamed_members(old: Layout, new: Layout) -> list[str]:
    """Describe each member of an enum that has another name in a new layout, where its old name is no alias."""
    match = _match(old, new)
    return [] if match is None else match.renamed_members


def _match(writer: Layout, reader: Layout) -> VersionMatch | None:
    """Compare two layouts. Return None if no difference can be known."""
    if writer.text == reader.text:
        return None
    nodes = [msgspec.msgpack.decode(each.text) for each in (writer, reader)]
    theirs, ours = map(_table_in, nodes)
    return None if (theirs.is_basic or ours.is_basic) and _are_alike(*nodes) else VersionMatch(theirs, ours)


@functools.lru_cache(maxsize=4096)
def reading(kind: Any, layout: bytes) -> Reading:
    """Plan how to read values that were written with `layout` as values of `kind`. Raises `LayoutMismatch`."""
    try:
        node = msgspec.msgpack.decode(layout)
        if _sort(node) == _UNREADABLE:
            _, because = node
            raise LayoutMismatch(because)
        theirs = _table_in(node)
        own_node = _node(kind, ())
        if theirs.is_basic and _are_alike(node, own_node):
            return Reading(None, ())
        ours = TypeTable.of(kind)
        ours.basic_classes = _table_in(own_node).basic_classes
        match = VersionMatch(theirs, ours)
        if match.refusal:
            raise LayoutMismatch(match.refusal)
        problem = ". ".join(list(dict.fromkeys(match.problems))[:3])
        return Reading(match.mapper, _blobs(theirs, ours), problem, frozenset(match.left_out))
    except LayoutMismatch:
        raise
    except Exception as problem:
        raise LayoutMismatch(f"the description of the message's fields is damaged: {problem}") from None


def mapping_decoder(kind: Any, how: Reading) -> Callable[[Any], Any]:
    """Return a function that decodes values of a type, and first maps those of another version as `how` says."""
    decode = decoder(kind)
    if how.map is None and not how.problem:
        return functools.partial(read, decode, kind)

    def decode_mapped(body: Any) -> Any:
        try:
            return read(decode, kind, body if how.map is None else encoded(how.map(msgspec.msgpack.decode(body))))
        except msgspec.ValidationError as problem:
            if how.problem:
                raise LayoutMismatch(f"{problem}. {how.problem}") from None
            if is_beyond_c(problem):  # else `read` would try the body without its mapping
                raise LayoutMismatch(str(problem)) from None
            raise

    return decode_mapped


@functools.lru_cache(maxsize=4096)
def array_classes(layout: bytes) -> dict[str, bool]:
    """Return whether each class with fields in a layout travels as an array, by name. Shared names are left out."""
    entries = _table_in(msgspec.msgpack.decode(layout)).entries if layout else []
    forms = {(each.name, each.is_positional) for each in entries if each.has_fields}
    return {name: is_array for name, is_array in forms if (name, not is_array) not in forms}


def _are_alike(one: Node, other: Node) -> bool:
    return bool(_bare(_without_table(one)) == _bare(_without_table(other)))


def _table_in(node: Node) -> TypeTable:
    """Return the type table in a decoded layout. Without one, make a table of the basic layout."""
    basic = TypeTable(is_basic=True)
    _add_node(basic, node, {})
    for part in node if isinstance(node, list) else ():
        if isinstance(part, bytes):
            entries = _decode_entries(zlib.decompressobj().decompress(part, TABLE_BYTES_MAX))
            return TypeTable(entries, basic_classes=basic.basic_classes)
    return basic


def _blobs(writer: TypeTable, reader: TypeTable) -> tuple[int | None, ...]:
    """Return, for each `Bulk` field of the reader, the index among the writer's pieces of bulk."""
    theirs = writer.entries[0]
    ours = reader.entries[0]
    if not (theirs.sort == ours.sort == "struct" and byte_fields(reader.descriptions[0].own)):
        return ()
    pieces = [index for index, field in enumerate(theirs.fields) if writer.entries[field.type].name == "Bulk"]
    sources = field_sources(theirs, ours, may_go_by_place=True)
    found = []
    for index, field in enumerate(ours.fields):
        is_bulk = reader.entries[field.type].name == "Bulk"
        if index in sources and is_bulk != (sources[index] in pieces):
            raise LayoutMismatch(f"{ours.name}.{field.name} is Bulk on only one side; add a field with another name")
        if is_bulk:
            found.append(pieces.index(sources[index]) if index in sources else None)
    return tuple(found)
