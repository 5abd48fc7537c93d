"""Serves SQL queries in a shard: makes pages of stored entities, without activating any entity.

The cursor is a row key, which the client holds. So after a move or a failover the next leader goes on at the same key,
and no key comes twice. A page may contain changes of the present turn, so the page waits for the commit like any
answer.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

import msgspec

from zactor.errors import Corrupt
from zactor.message import UNDECODABLE
from zactor.stateful.durable.entries import ROW
from zactor.stateful.entities import rows
from zactor.stateful.entities.store import ENTITY
from zactor.stateful.introspection.outlines import outline_of, outline_with
from zactor.stateful.sql.scans.messages import ClassOutline, ScanState
from zactor.stateful.sql.scans.pages import PageWriter, TableRows, deleted_in, split_attributes

if TYPE_CHECKING:
    from zactor.stateful.entities.shard import Shard

PAGE_ROWS = 512
PAGE_SIZE = 1 << 20
"""The most rows and bytes of one page. Calls to the process wait while a page is made."""


class RunColumns(Protocol):
    """Shows the runs of a workflow as rows with fixed columns, instead of showing their attributes."""

    outline: ClassOutline

    def add(
        self, writer: PageWriter, key: str, shared_id: bytes, content: bytes, rows_of: Callable[[str], TableRows], /
    ) -> None:
        """Add a run to a page, as `PageWriter.add` adds an entity."""


def add_entities(
    writer: PageWriter,
    found: list[rows.Row],
    runs: RunColumns | None,
    rest_of: Callable[[bytes], list[rows.Row]] | None = None,
) -> bytes:
    """Add the entities in sorted rows to a page, and return the row key behind the last one that was added.

    With `rest_of`, the page ends at `PAGE_SIZE`, and that function gives the rows of the last entity by their prefix.
    Raises `Corrupt` with the key of an entity that cannot be read.
    """
    add = PageWriter.add if runs is None else runs.add
    head = b""
    position = 0

    def rows_of(_key: str) -> TableRows:
        end = position + 1
        while end < len(found) and found[end][0].startswith(head):
            end += 1
        prefix = head + ROW.encode()
        own = rest_of(prefix) if rest_of is not None and end == len(found) else found[position:end]
        return [(row[len(head) :].decode(), msgspec.Raw(value)) for row, value in own if row.startswith(prefix)]

    for index, (row, value) in enumerate(found):
        if not rows.is_head(row):
            continue
        if writer.size > PAGE_SIZE and rest_of is not None:
            return row
        head = row
        position = index
        key = rows.key_in(row)
        try:
            stored = rows.read_head(value)
            add(writer, key, stored.shared_id, stored.attributes, rows_of)
        except (*UNDECODABLE, LookupError) as problem:
            raise Corrupt(f"the key {key!r} cannot be read: {problem}") from None
    last_row, _ = found[-1]
    return rows.head_of(rows.key_in(last_row)) + rows.END


class ShardScans:
    """Makes the pages of one shard."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._handled = 0  # the messages of the process up to the last page

    def pieces(self, request: ScanState) -> list[bytes]:
        """Return the encoded page for a request. Raises `NotCached` and `Corrupt`."""
        shard = self._shard
        cell = shard.cell
        if (without_key := shard.runtime.active.get("")) is not None:
            without_key.note_seen()
        runs: RunColumns | None = getattr(cell.kind, "_run_columns", None)
        outline = outline_with(cell.kind, shard.runtime.given) if runs is None else runs.outline
        writer = PageWriter(request, outline, lambda shared_id: shard.shared.named(rows.shared_name(shared_id)))
        found, start = shard.scan(max(request.start, ENTITY), rows.ENTITIES_END, PAGE_ROWS)
        if found:
            behind = add_entities(writer, found, runs, self._rows_with)
            start = behind if rows.is_head(behind) else max(behind, start)
        writer.page.start = b"" if start == rows.ENTITIES_END else start
        writer.page.shards = shard.runtime.sharding.shards
        writer.page.is_busy = bool(request.start) and cell.handled > self._handled + 1
        self._handled = cell.handled
        return writer.pieces()

    def _rows_with(self, prefix: bytes) -> list[rows.Row]:
        found, _ = self._shard.scan(prefix, prefix + rows.END, rows.NO_LIMIT)
        return found


def lacks_a_default(shard: Shard, head: bytes) -> bool:
    """Return whether a start may give an entity an attribute that is not stored yet."""
    outline = outline_of(shard.cell.kind)
    if outline.has_hidden_start:
        return True
    stored = rows.read_head(head)
    missing = set(outline.may_be_started).difference(split_attributes(stored.attributes))
    return bool(missing.difference(deleted_in(shard.shared.named(rows.shared_name(stored.shared_id)))))
