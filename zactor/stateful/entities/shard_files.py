"""The seam by which commands read and write the rows in the folders of shards, while the node does not run.

The files are those of Raft's copies, so the provider is `nodes/entities/offline.py`, which zactor does not import.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from zactor.seams import Seam
from zactor.stateful.durable.entries import ATTRIBUTES
from zactor.stateful.entities.rows import OWN, Row, rows_of_durable
from zactor.topology.statekinds import KEYED, stored_shards

if TYPE_CHECKING:
    from zactor.launchers.state.files import StateSurvey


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
    ) -> Iterator[Row]:
        """Yield the rows of all shards. Raises `Corrupt`, unless a list `damage` takes the damaged blocks."""

    def read_own_rows(
        self, folders: Sequence[Path], shards: int, *, is_keyed: bool, sort: bytes = OWN
    ) -> Iterator[Row]:
        """Yield only the rows of each shard itself, or of another `sort`, but no entities. Raises `Corrupt`."""

    def damage_in(self, folders: Sequence[Path], shards: int, *, is_keyed: bool) -> Iterator[str]:
        """Yield a text for each shard that has only damaged copies."""

    def verified_snapshot(self, name: str, pieces: Iterable[bytes]) -> Generator[bytes, None, str]:
        """Yield the pieces of a snapshot, and return a text if a block is damaged. Raises `Corrupt` for worse."""

    def write_first_rows(
        self, folder: Path, rows: Iterable[Row], shards: int, deal: Callable[[Row], Iterable[int]]
    ) -> None:
        """Write sorted rows into the folder of a first process. `deal` returns the shards that get a row."""


SHARD_FILES: Seam[ShardFiles] = Seam("shard_files")


def shard_files() -> ShardFiles:
    """Return the provider of the seam. Raises `UserError` if `nodes/entities` is missing."""
    return SHARD_FILES.get("the stored state of a node with keys or copies")


class ShardedFolders(NamedTuple):
    """The state folders of a node's processes at one moment. `kind` is that of their state, such as `@keyed:8`."""

    node: str
    kind: str
    paths: list[Path]

    @property
    def shards(self) -> int:
        """The number of shards with which the node was stored."""
        return stored_shards(self.kind)

    @property
    def is_keyed(self) -> bool:
        """Whether the node has keys, and not only copies."""
        return self.kind.startswith(KEYED)

    def own_rows(self, sort: bytes = OWN) -> Iterator[Row]:
        """Yield the rows of the shards themselves, or of another `sort`, but no entities. Raises `Corrupt`."""
        return shard_files().read_own_rows(self.paths, self.shards, is_keyed=self.is_keyed, sort=sort)


def sharded_folders(state: Path, saved: StateSurvey) -> list[ShardedFolders]:
    """Return the folders of each node with shards, in the folder `state` of a save."""
    paths: dict[tuple[str, str], list[Path]] = {}
    for name, found in sorted(saved.plain.items()):
        node, _, _ = name.partition("/")
        if stored_shards(found.kind):
            paths.setdefault((node, found.kind), []).append(state / name)
    return [ShardedFolders(node, kind, own) for (node, kind), own in paths.items()]


def write_imported(folder: Path, entries: Mapping[str, Any]) -> None:
    """Write the entries of a durable actor into the folder of its first copy, without a sync.

    Raises OSError, and `UnknownRowKind` before anything is written.
    """
    if ATTRIBUTES in entries:  # else the actor has never finished its first start
        shard_files().write_first_rows(folder, sorted(rows_of_durable(entries).items()), 1, lambda _row: (0,))
