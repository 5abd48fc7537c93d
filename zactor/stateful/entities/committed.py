"""Answers the seam `entity_readers`: makes an object of each committed entity, for the invariants of a test.

The objects in a leader's memory run ahead of the commit, and most entities are in no memory at all. So the objects are
made from the rows of the leading copy. No code of the user's class runs, and the copy does not notice the reading.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from types import SimpleNamespace
from typing import Any

from zactor.actor import Actor
from zactor.errors import Corrupt
from zactor.judges.subjects import ENTITY_READERS, ReadEntities, ReadFile
from zactor.kernel.cell import Cell
from zactor.kernel.runtime import class_of
from zactor.stateful.durable.attributes import Attributes
from zactor.stateful.durable.entries import ATTRIBUTES, Entries
from zactor.stateful.entities import rows
from zactor.stateful.entities.runtime import runtime_in
from zactor.stateful.entities.shard import Shard
from zactor.values.wire.codec import decode_any


class CommittedEntities:
    """Reads the entities of one run. It remembers each shard, so that only a commit costs a reading."""

    def __init__(self, read_file: ReadFile) -> None:
        self._read_file = read_file
        self._views: dict[tuple[str, int], _ShardView] = {}  # by node and number
        self._deposed: set[Shard] = set()

    def __call__(self, cells: Iterable[Cell]) -> Mapping[str, Actor]:
        found: dict[str, Actor] = {}
        for shard in self._leaders(cells):
            found |= self._views[shard.node, shard.store.shard].objects(self._read_file)
        return found

    def _leaders(self, cells: Iterable[Cell]) -> list[Shard]:
        """Return each shard once. A leader that is cut off has old rows, and must stay hidden if its successor dies."""
        runtimes = [runtime_in(cell) for cell in cells]
        shards = [shard for each in runtimes if not each.has_runs for shard in each.shards.values()]
        for shard in sorted(shards, key=lambda shard: shard.store.term):
            view = self._views.get((shard.node, shard.store.shard))
            if view is None:
                self._views[shard.node, shard.store.shard] = _ShardView(shard)
            elif view.shard is not shard and shard not in self._deposed:
                is_stale = shard.store.term < view.shard.store.term and view.shard in shards
                self._deposed.add(shard if is_stale else view.shard)
                if not is_stale:
                    view.use(shard)
        return [shard for shard in shards if shard not in self._deposed]


class _ShardView:
    """The objects of one shard, as of the last commit that was read."""

    def __init__(self, shard: Shard) -> None:
        self.shard = shard
        self._index = -1
        self._objects: dict[str, Actor] = {}
        self._stored: dict[str, rows.StoredEntity] = {}  # the rows from which the objects were made

    def use(self, shard: Shard) -> None:
        """Go on with the next term."""
        self.shard = shard
        self._index = -1

    def objects(self, read_file: ReadFile) -> dict[str, Actor]:
        """Return the objects by address; none if the copy's file is damaged."""
        store = self.shard.store
        if self._index != store.committed_index:
            self._index = store.committed_index
            try:
                self._objects = dict(self._made_of(list(store.committed_rows(read_file))))
            except Corrupt:
                self._objects = {}
        return self._objects

    def _made_of(self, found: list[tuple[bytes, bytes]]) -> Iterator[tuple[str, Actor]]:
        before = self._stored
        self._stored = {self.shard.address_of(each.key): each for each in rows.entities_in(found)}
        own = Entries(rows.own_entries(each for each in found if each[0].startswith(rows.OWN)))
        shared = rows.SharedEntries(own, is_keyed=self.shard.runtime.is_keyed)
        for address, stored in self._stored.items():
            is_unchanged = address in self._objects and before[address] == stored
            yield address, self._objects[address] if is_unchanged else self._object_of(stored, shared)

    def _object_of(self, stored: rows.StoredEntity, shared: rows.SharedEntries) -> Actor:
        kind = self.shard.cell.kind
        actor: Any = kind.__new__(kind)
        entries = {name: decode_any(value) for name, value in stored.entries.items()}
        entries |= shared.named(rows.shared_name(stored.head.shared_id))
        entries[ATTRIBUTES] = stored.head.attributes
        attributes = Attributes(actor, self.shard.runtime.given, Entries(entries))
        attributes.reset(class_of(kind).defaults)
        attributes.load_current()
        attributes.close()
        entity = SimpleNamespace(key=stored.key)
        actor._cell = SimpleNamespace(durable=SimpleNamespace(transaction=lambda: entity))  # enough for `actor.key`
        return actor  # type: ignore[no-any-return]


def _make_reader(read_file: ReadFile) -> ReadEntities:
    return CommittedEntities(read_file)


MAKE_READER = ENTITY_READERS.provider(_make_reader)
