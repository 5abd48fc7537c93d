"""The entries that a shard keeps for all its entities: their class, layouts and shapes, and their counts. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from zactor.durability.entries import CLASS, Entries, Kept, entries_of_kind
from zactor.entities import rows
from zactor.values.codec import decode_any


class SharedEntries:
    """Class, layouts and shapes are mostly larger than an entity. So an entity only names them, by a hash."""

    def __init__(self, entries: Entries, *, is_keyed: bool) -> None:
        self._entries = entries
        self._is_keyed = is_keyed
        self._decoded: dict[str, dict[str, Any]] = {}

    def named(self, name: str) -> dict[str, Any]:
        """Return the shared entries with this name."""
        if name not in self._decoded:
            self._decoded[name] = decode_any(self._entries.values[name])
        return self._decoded[name]

    def share(self, values: Mapping[str, Any]) -> str:
        """Keep the entries that an entity shares with others, and return their name."""
        entries = self._entries
        name, content = rows.shared_entries(values)
        if not self._is_keyed and tuple(values[CLASS]) != tuple(entries.values.get(CLASS, ())):
            entries.put(CLASS, values[CLASS])  # not before: after an upgrade that fails, the old code may go on
        if name not in entries.values:
            entries.put(name, content)
        return name

    def adopt(self, kept: Kept, source: Entries) -> Kept:
        """Take over the layout and the shapes of a message that an entity has kept."""
        kind, _ = kept
        for name in entries_of_kind(kind):
            if name in source.values:
                self._entries.put(name, source.values[name])
        return kept


class SlotCounter:
    """A count that is stored for each slot, so that it stays right when the slots are dealt to other shards."""

    def __init__(self, entries: Entries, letter: str) -> None:
        self._entries = entries
        self._letter = letter
        self.total = 0

    def load(self) -> None:
        """Add up the slots, when the shard has read its entries."""
        self.total = sum(count for _, count in self._entries.of(self._letter))

    def add(self, slot: int, more: int) -> None:
        """Change the count of a slot."""
        name = f"{self._letter}{slot:02}"
        self._entries.put(name, self._entries.values.get(name, 0) + more)
        self.total += more
