"""Reads a save as pages for SQL queries. Without code to explain the state, the newest stored classes are used."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from zactor.errors import Corrupt
from zactor.launchers.backup.archive import STATE, content_of, read_save
from zactor.launchers.state.files import states_in
from zactor.stateful.durable import homefiles
from zactor.stateful.durable.entries import ATTRIBUTES, CLASS, RUN_SHAPES, SHAPES
from zactor.stateful.entities import rows
from zactor.stateful.entities.shard_files import ShardedFolders, shard_files
from zactor.stateful.entities.store import ENTITY
from zactor.stateful.sql.run_columns import WorkflowColumns, is_run
from zactor.stateful.sql.scanning import read_page
from zactor.stateful.sql.scans.messages import ClassOutline, PresentClass, ScanPage, ScanState
from zactor.stateful.sql.scans.pages import PageWriter, page_of_actor
from zactor.stateful.sql.shard_pages import PAGE_ROWS, PAGE_SIZE, add_entities
from zactor.storage.statefolder import DURABLE
from zactor.topology.statekinds import stored_shards
from zactor.values.storing.changes import Shape, decode_shapes
from zactor.values.wire.codec import decode_any


class SavedState:
    """The `StateSource` of a save. Raises `UserError` if the save is damaged or was not finished."""

    def __init__(self, folder: Path) -> None:
        head, self._files = read_save(folder)
        self._folder = folder
        self._state = folder / STATE
        for file in self._files:  # without these files, a node would seem to be missing
            if file.path.endswith(("/nodes", ".json")):
                list(content_of(folder, file))
        saved = states_in(self._state)
        self._sharded = {name: each.kind for name, each in saved.plain.items() if stored_shards(each.kind)}
        self._durable = sorted(name for name in saved.durable if name in head.nodes)

    def nodes(self) -> list[str]:
        """Return the durable nodes."""
        return sorted({_node_of(name) for name in (*self._sharded, *self._durable)})

    async def count(self, _node: str, /) -> int:
        """Return 0, since a count would read the node twice."""
        return 0

    async def pages(self, node: str, request: ScanState) -> AsyncIterator[ScanPage]:
        """Yield all pages of a node. Raises `Corrupt` with the name of a shard that cannot be read."""
        folders = [name for name in self._sharded if _node_of(name) == node]
        for file in self._files:
            if _node_of(file.path) == (node if folders else DURABLE):
                for _ in content_of(self._folder, file):  # raises if the file is damaged
                    await asyncio.sleep(0)
        try:
            pages = self._of_shards(node, folders, request) if folders else self._of_actors(node, request)
            for page in pages:
                yield page
                await asyncio.sleep(0)  # lets Ctrl-C in
        except Corrupt as problem:
            raise Corrupt(f"{node} cannot be read in {self._folder}: {problem}") from None

    def _of_actors(self, node: str, request: ScanState) -> Iterator[ScanPage]:
        homes = homefiles.listed(self._state)
        own = {name: homes[name] for name in self._durable if _node_of(name) == node}
        for name, entries in homefiles.read_states(self._state, own).items():
            if ATTRIBUTES in entries:
                page = _finished(page_of_actor(request, None, entries), _newest_classes([entries]), 0)
                page.entities[0].key = name.partition("/")[2]
                yield page

    def _of_shards(self, node: str, names: list[str], request: ScanState) -> Iterator[ScanPage]:
        folders = ShardedFolders(node, self._sharded[names[0]], [self._state / name for name in names])
        shared: dict[str, dict[str, Any]] = {}
        version = 0
        for row in folders.own_rows():  # one by one: each shard has an entry `CLASS`, and the highest version counts
            [(name, entry)] = rows.own_entries([row]).items()
            if name.startswith(rows.SHARED):
                shared[name] = decode_any(entry)
            elif name == CLASS:
                _, of_the_shard = entry
                version = max(version, of_the_shard)
        read_rows = partial(shard_files().read_rows, folders.paths, folders.shards, is_keyed=folders.is_keyed)
        used = set()  # a shard also keeps the shapes that no entity has any more
        if len(shared) > 1:
            for batch in _batches(read_rows(own_first=True)):
                used |= {rows.shared_name_in(value) for row, value in batch if rows.is_head(row)}
                yield ScanPage(None)  # lets the query look at its time
        classes = _newest_classes(shared[name] for name in sorted(used or shared))
        for batch in _batches(read_rows(own_first=True)):
            _, first = batch[0]
            runs = WorkflowColumns() if is_run(rows.read_head(first).attributes) else None
            writer = PageWriter(request, None, lambda shared_id: shared[rows.shared_name(shared_id)])
            add_entities(writer, batch, runs)
            yield _finished(writer, classes, 0 if runs else version)


def _node_of(name: str) -> str:
    return name.partition("/")[0]


def _batches(found: Iterable[rows.Row]) -> Iterator[list[rows.Row]]:
    """Group sorted rows into batches of about one page. No entity is split between two batches."""
    batch: list[rows.Row] = []
    size = 0
    for row, value in found:
        if row.startswith(ENTITY):
            if (len(batch) >= PAGE_ROWS or size > PAGE_SIZE) and rows.is_head(row):
                yield batch
                batch = []
                size = 0
            batch.append((row, value))
            size += len(value)
    if batch:
        yield batch


def _finished(writer: PageWriter, classes: dict[str, PresentClass], version: int) -> ScanPage:
    page = read_page(writer.content())
    page.outline = ClassOutline(version=version, has_upgrade=True, is_of_save=True)
    for form in page.forms:
        form.present.update(classes)
    return page


def _newest_classes(shared: Iterable[Mapping[str, Any]]) -> dict[str, PresentClass]:
    """Return the newest stored shape of each class: the shape that can have evolved from all others, if any."""
    shapes: dict[str, list[Shape]] = {}
    for entries, entry in itertools.product(shared, (SHAPES, RUN_SHAPES)):
        if entry in entries:
            for name, shape in decode_shapes(entries[entry]).items():
                shapes.setdefault(name, []).append(shape)
    newest = {}
    for name, known in shapes.items():
        former = {was for shape in known for was in _former_names(shape)}
        fields = {field for shape in known for field in shape.fields} - former
        members = {member for shape in known for member in shape.members.items()}
        complete = [each for each in known if each.fields.keys() >= fields and each.members.items() >= members]
        if complete:  # of several, the newest has the most renames
            newest[name] = PresentClass(max(complete, key=lambda shape: len(_former_names(shape))))
    return newest


def _former_names(shape: Shape) -> set[str | None]:
    return {was for _, was in shape.fields.values()}
