"""The seam by which commands read and write the rows in the folders of shards, while the node does not run.

The files are those of Raft's copies, so the provider is `nodes/entities/offline.py`, which zactor does not import.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol, TypeAlias

from zactor.seams.seam import Seam
from zactor.stateful.durable.entries import ATTRIBUTES
from zactor.stateful.entities.rows import OWN, rows_of_durable

_Row: TypeAlias = tuple[bytes, bytes]


class ShardFiles(Protocol):
    """The files of a node's shards. `folders` are the state folders of the node's processes at one moment."""

    def read_rows(
        self,
        folders: Sequence[Path],
        shards: int,
        *,
        is_keyed: bool,
        own_first: bool = False,
        damage: list[str] | None = None,
    ) -> Iterator[_Row]:
        """Yield the rows of all shards. Raises `Corrupt`, unless a list `damage` takes the damaged blocks."""

    def read_own_rows(
        self, folders: Sequence[Path], shards: int, *, is_keyed: bool, sort: bytes = OWN
    ) -> Iterator[_Row]:
        """Yield only the rows of each shard itself, or of another `sort`, but no entities. Raises `Corrupt`."""

    def damage_in(self, folders: Sequence[Path], shards: int, *, is_keyed: bool) -> Iterator[str]:
        """Yield a text for each shard that has only damaged copies."""

    def write_first_rows(
        self, folder: Path, rows: Iterable[_Row], shards: int, deal: Callable[[_Row], Iterable[int]]
    ) -> None:
        """Write sorted rows into the folder of a first process. `deal` returns the shards that get a row."""


SHARD_FILES: Seam[ShardFiles] = Seam("shard_files")


def shard_files() -> ShardFiles:
    """Return the provider of the seam. Raises `UserError` if `nodes/entities` is missing."""
    return SHARD_FILES.get("the stored state of a node with keys or copies")


def write_imported(folder: Path, entries: Mapping[str, Any]) -> None:
    """Write the entries of a durable actor into the folder of its first copy, without a sync. Raises OSError."""
    if ATTRIBUTES in entries:  # else the actor has never finished its first start
        shard_files().write_first_rows(folder, sorted(rows_of_durable(entries).items()), 1, lambda _row: (0,))
