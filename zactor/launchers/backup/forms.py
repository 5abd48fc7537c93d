"""The files and the memory that a topology gets from a save, and the seam for saved nodes with keys or copies.

Plain and durable nodes get their files back as they were saved. A node with keys or copies may have other shards or
processes by now, and only the platform can deal its rows again. The platform also finds damage in the files of shards.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from pathlib import Path
from typing import Protocol, TypeAlias

import msgspec

from zactor.errors import Corrupt, UserError
from zactor.launchers.backup.archive import STATE, SavedFile, SaveHead, content_of
from zactor.launchers.state.files import StateSurvey, states_in
from zactor.launchers.state.memory import Record, StateMemory, StatePlace, place_of
from zactor.launchers.state.plan import misfits
from zactor.live.home.folders import Home
from zactor.seams import Seam
from zactor.storage.durable_states import durable_states, homes_in
from zactor.storage.statefolder import is_same_kind
from zactor.topology.model import Instance, Topology, node_name
from zactor.topology.placement import with_replicas
from zactor.topology.resizes import circles_of, placed
from zactor.topology.statekinds import stored_name, stored_shards

GivenFiles: TypeAlias = Iterator[tuple[str, Callable[[], Iterator[bytes]]]]
"""The path of each file of a state, with a function that reads the file. The function may raise `UserError`."""

PurgeLists: TypeAlias = dict[str, dict[bytes, bytes]]
"""The list of purges of each keyed node, as rows that only the platform reads."""


class GivenSave(Protocol):
    """The files of a save, adapted to the topology that restores it.

    `head` and `saved` describe the files, and `notes` are for the operator. After `dealt`, `has_purged_values`
    says whether the files have former values that were purged.
    """

    head: SaveHead
    saved: StateSurvey
    notes: list[str]
    has_purged_values: bool

    def dealt(self, home: Home, /) -> AbstractContextManager[None]:
        """Prepare the files that the nodes get from the save, for a `with` block. Raises `UserError` and OSError."""

    def files(self) -> GivenFiles:
        """Yield the files of the state."""


class ShardedSaves(msgspec.Struct, frozen=True):
    """The platform's part of `save` and `restore`. The checks take the state folder in a save, and its survey."""

    deal: Callable[[Path, SaveHead, list[SavedFile], Topology, PurgeLists], GivenSave]
    """Does `given_save` for a topology with keys or copies."""
    damaged_shards: Callable[[Path, StateSurvey], Iterator[str]]
    """Yields a text for each shard that has only damaged copies."""
    verified_snapshot: Callable[[str, Iterable[bytes]], Generator[bytes, None, str]]
    """Does `ShardFiles.verified_snapshot`."""
    shards_without_majority: Callable[[Path, StateSurvey, Sequence[str]], Iterator[str]]
    """Yields a text for each node with a shard that has no majority without the named, absent folders."""
    doubtful_schedules: Callable[[Path, StateSurvey, bool], Iterator[str]]
    """Yields each node with a schedule whose missed run may have had other idempotency keys than it will get."""
    purges_in_save: Callable[[Path, StateSurvey], PurgeLists]
    """Returns the lists of purges in a save. Raises `Corrupt`."""
    purges_in_state: Callable[[Home, Topology], PurgeLists]
    """Returns the lists of purges in the state of a stopped topology. Raises `UserError`."""


SHARDED_SAVES: Seam[ShardedSaves] = Seam("sharded_saves")


def sharded_saves() -> ShardedSaves:
    """Return the functions that save and restore nodes with keys or copies. Raises `UserError` without the platform."""
    return SHARDED_SAVES.get("a backup of a node with keys or copies")


def has_shards(saved: StateSurvey) -> bool:
    """Return whether a save has the state of a node with keys or copies."""
    return any(stored_shards(found.kind) for found in saved.plain.values())


def given_save(
    folder: Path, head: SaveHead, files: list[SavedFile], wanted: Topology, purges: PurgeLists | None = None
) -> GivenSave:
    """Return the files that the topology `wanted` gets from a save. Raises `UserError` if a node cannot take them.

    Those of the `purges` that were made after the save are repeated in these files.
    """
    if purges or any(node.sharding for node in wanted.nodes.values()):
        return sharded_saves().deal(folder, head, files, wanted, purges or {})
    given = _UnchangedSave(folder, head, files)
    check_sharding_fits(head, given.saved, wanted)
    return given


def check_sharding_fits(head: SaveHead, saved: StateSurvey, wanted: Topology, dealt: Collection[str] = ()) -> None:
    """Raise `UserError` if keys or copies keep a node from taking its saved state. The `dealt` nodes can take any."""
    records = {
        name: Record(StatePlace(), found.folder, found.kind, is_released=name not in head.nodes)
        for name, found in (saved.durable | saved.plain).items()
        if node_name(name) not in dealt
    }
    for _, because in misfits(records, wanted):
        raise UserError(f"nothing was restored: {because}")


def check_kinds(head: SaveHead, state: Path, wanted: Topology) -> None:
    """Raise `UserError` for a node whose kind cannot take its saved state. `state` is the folder in the save."""
    homes = homes_in(state)
    for name, (_, instance) in placed(wanted).items():
        was = head.nodes.get(name, instance.kind)
        is_same = is_same_kind(stored_name(was), stored_name(instance.kind))
        if is_same or (instance.sharding and _may_take(instance, was)):
            continue
        text = f"the node {name} has `kind: {instance.kind}` in {wanted.file}, but had `kind: {was}` when it was saved"
        if name in homes:
            try:
                stored = durable_states().stored_class(state, name)
            except Corrupt as problem:
                raise UserError(f"the backup is damaged. Reading it failed with: {problem}") from None
            if stored is not None:
                stored_class, version = stored
                if not _can_take(instance, stored_class, version):
                    raise UserError(
                        f"{text}; to load the saved state into the new class, set version={version + 1} on the "
                        "durable class"
                    )
        elif (state / name).exists():
            raise UserError(text)


def _may_take(instance: Instance, was: str) -> bool:
    """Return whether a class with keys or copies may take the state of a kind. Each entity checks its own version."""
    return (instance.version or 0) > 1 or instance.kind.rpartition(":")[2] == was.rpartition(":")[2]


def _can_take(instance: Instance, name: str, version: int) -> bool:
    """Return whether a durable instance takes a stored state: by the same class and version, or a higher version."""
    own = instance.durable or 0
    return own > version or (own == version and instance.kind.rpartition(":")[2] == name)


def memory_of(head: SaveHead, saved: StateSurvey, wanted: Topology) -> StateMemory:
    """Return the record of where each node's state is after a restore. Nodes that the file lacks get the first host."""
    there = placed(wanted)
    first = StatePlace(*next(iter(wanted.hosts.items()), ("", None)))
    records = {}
    for name, found in (saved.plain | saved.durable).items():
        if name in there and not there[name].instance.durable:
            found = saved.plain.get(name, found)
        place = place_of(there[name].process, wanted) if name in there else first
        records[name] = Record(place, found.folder, found.kind, is_active=name in head.nodes)
    # The saved peers are the members of their groups, so `up` must let go of the peers that the file lacks.
    counts: dict[str, int] = {}
    for name in head.nodes:
        node, _, number = name.partition("/")
        if number.isdecimal() and node in wanted.nodes and wanted.nodes[node].replicas is not None:
            counts[node] = max(counts.get(node, 0), int(number) + 1)
    counts = {node: count for node, count in counts.items() if count != wanted.nodes[node].replicas}
    return StateMemory(records=records, last=circles_of(with_replicas(wanted, counts) if counts else wanted))


class _UnchangedSave:
    """The `GivenSave` of a topology without keys or copies."""

    def __init__(self, folder: Path, head: SaveHead, files: list[SavedFile]) -> None:
        self._folder = folder
        self._files = files
        self.head = head
        self.saved = states_in(folder / STATE)
        self.notes: list[str] = []
        self.has_purged_values = False

    def dealt(self, _home: Home, /) -> AbstractContextManager[None]:
        return nullcontext()

    def files(self) -> GivenFiles:
        return ((file.path, partial(content_of, self._folder, file)) for file in self._files)
