"""Makes the pages of a scan from stored entries. No value is decoded, so no code of the user runs.

The rows of a `Table` must be of one moment: a row that a handler removes and adds again has a new number, and a cursor
would meet that row twice. So a page has whole entities, and a large page waits in pieces as an export does.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeAlias

import msgspec
from msgspec import Raw

from zactor.message import encode
from zactor.stateful.durable.entries import ATTRIBUTES, CLASS, DELETED, ROW, RUN_SHAPES, SHAPES
from zactor.stateful.durable.steps import STEPS
from zactor.stateful.sql.scans.messages import (
    ClassOutline,
    EntityForm,
    PresentClass,
    ScannedEntity,
    ScanPage,
    ScanState,
)
from zactor.values.secrets.secret import blanked
from zactor.values.storing.changes import Shapes, decode_shapes, shape_of
from zactor.values.storing.stored import Unkeepable, dumps
from zactor.values.types.classes import class_named, constant_defaults_of
from zactor.values.wire.codec import decode_any

PIECE_SIZE = 2 << 20
"""The most bytes of a page that one answer carries."""

CHUNK_ROWS = 1000
"""The number of rows of a table that a client decodes at a time."""

TableRows: TypeAlias = Iterable[tuple[str, Any]]
"""The entries of the rows of tables, with their names. An entry may be encoded."""

_TABLE = dumps(object(), lambda _table: 0)[:-1]
"""The stored form of a table, without the table's number."""

_TABLE_NUMBER = re.compile(re.escape(_TABLE) + rb"([\x00-\x7f]|\xcc.|\xcd..|\xce....)", re.DOTALL)

_read_attributes = msgspec.msgpack.Decoder(dict[str, Raw] | tuple[Raw, list[str], list[Raw]]).decode


def split_attributes(content: bytes) -> dict[str, Raw]:
    """Return the encoded value of each attribute in the entry `ATTRIBUTES`."""
    found = _read_attributes(content)
    if isinstance(found, dict):
        return found
    _, names, values = found
    return dict(zip(names, values, strict=True))


def deleted_in(shared: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the names of the attributes with defaults that a handler has deleted."""
    return tuple(decode_any(shared[DELETED])) if DELETED in shared else ()


class PageWriter:
    """Collects entities in a `page`. `shared` returns the entries with class and shapes, by an id."""

    def __init__(
        self, request: ScanState, outline: ClassOutline | None, shared: Callable[[bytes], Mapping[str, Any]]
    ) -> None:
        self.page = ScanPage(outline)
        self.size = 0
        self._table = request.table
        self._wanted = None if request.columns is None else frozenset(request.columns)
        self._shared = shared
        self._numbers: dict[tuple[bytes, tuple[str, ...], tuple[str, ...]], int] = {}  # of the forms

    def wants(self, column: str) -> bool:
        """Return whether the query reads a column."""
        return not self._table and (self._wanted is None or column.lower() in self._wanted)

    def add(self, key: str, shared_id: bytes, content: bytes, rows_of: Callable[[str], TableRows]) -> None:
        """Add an entity with the encoded attributes. `rows_of` is called with the key, if rows are needed."""
        attributes = split_attributes(content)
        if _TABLE not in content:
            self.add_values(key, shared_id, attributes)
            return
        tables = tuple(name for name, value in attributes.items() if bytes(value).startswith(_TABLE))
        entity = self.add_values(key, shared_id, attributes, tables)
        if numbers := _TABLE_NUMBER.findall(bytes(entity.values)):
            entity.rows = self._chunks(map(decode_any, numbers), rows_of(key))

    def add_values(
        self, key: str, shared_id: bytes, values: Mapping[str, object], tables: tuple[str, ...] = ()
    ) -> ScannedEntity:
        """Add an entity whose values are plain, or encoded in the stored form."""
        page = self.page
        identity = shared_id, tuple(values), tables
        number = self._numbers.get(identity)
        if number is None:
            number = len(page.forms)
            page.forms.append(self._form(*identity))
            self._numbers[identity] = number
        content = encode([values[name] for name in page.forms[number].sent])
        self.size += len(content)
        entity = ScannedEntity(key, number, Raw(content))
        page.entities.append(entity)
        return entity

    def content(self) -> bytes:
        """Return the encoded page. The secrets are blanked here, so that none leaves the process."""
        return blanked(encode(self.page))

    def pieces(self) -> list[bytes]:
        """Return the encoded page in pieces that fit into answers."""
        content = self.content()
        return [content[at : at + PIECE_SIZE] for at in range(0, len(content), PIECE_SIZE)]

    def _chunks(self, numbers: Iterable[int], rows: TableRows) -> dict[int, list[bytes]]:
        tables: dict[int, dict[int, object]] = {number: {} for number in numbers}
        for name, entry in rows:
            table, _, row_number = name.removeprefix(ROW).partition(".")
            if int(table) in tables:
                tables[int(table)][int(row_number)] = entry
        chunks = {}
        for number, found in tables.items():
            ordered = [found[each] for each in sorted(found)]
            chunks[number] = [encode(ordered[at : at + CHUNK_ROWS]) for at in range(0, len(ordered), CHUNK_ROWS)]
            self.size += sum(map(len, chunks[number]))
        return chunks

    def _form(self, shared_id: bytes, names: tuple[str, ...], tables: tuple[str, ...]) -> EntityForm:
        shared = self._shared(shared_id)
        _, version = shared[CLASS]
        columns = tuple(name for name in names if name not in tables and name != STEPS)
        tables = tuple(name for name in tables if name != STEPS)
        sent = (self._table,) if self._table in tables else tuple(filter(self.wants, columns))
        content = shared.get(RUN_SHAPES) or shared.get(SHAPES)
        shapes = decode_shapes(content) if content else {}
        present = _present_classes(shapes) if sent and self.page.outline is not None else {}
        return EntityForm(version, columns, tables, sent, deleted_in(shared), shapes, present)


def page_of_actor(request: ScanState, outline: ClassOutline | None, entries: Mapping[str, Any]) -> PageWriter:
    """Return the only page of a durable actor without shards."""
    writer = PageWriter(request, outline, lambda _id: entries)
    rows = ((name, entry) for name, entry in entries.items() if name[0] == ROW)
    writer.add("", b"", entries[ATTRIBUTES], lambda _key: rows)
    return writer


def _present_classes(shapes: Shapes) -> dict[str, PresentClass]:
    present = {}
    for name in shapes:
        try:
            kind = class_named(*name.split(":"))
        except Exception:  # the module does not import any more; the client counts such values as outdated
            kind = None
        if kind is None:
            continue
        present[name] = PresentClass(shape_of(kind))
        if not shape_of(kind).fields:
            continue
        for field, default in constant_defaults_of(kind).items():
            with contextlib.suppress(Unkeepable):
                present[name].defaults[field] = dumps(default)
    return present
