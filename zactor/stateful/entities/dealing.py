"""Checks the shards in a save, and redistributes (*deals*) their rows if a node has other shards or processes now.

The rows of such a node are read from the save and sorted into the new shards. The node's first process founds all
groups with these rows, and the copies spread from there. An unchanged node gets its saved files back as they are,
unless purges have to be repeated in its rows, or its schedules go to a topology with another name. This module provides
the seam `sharded_saves`.
"""

from __future__ import annotations

import itertools
import re
import secrets
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property, partial
from pathlib import Path

import msgspec
from msgspec.structs import replace

from zactor.errors import Corrupt, UserError
from zactor.kernel.addresses import Sharding, shard_of
from zactor.launchers.backup.archive import STATE, SavedFile, SaveHead, content_of, moment_of
from zactor.launchers.backup.forms import SHARDED_SAVES, GivenFiles, PurgeLists, ShardedSaves, check_sharding_fits
from zactor.launchers.state.files import StateSurvey, note_for, states_in
from zactor.live.home.folders import Home, make_folder
from zactor.live.home.scratch import scratch_folder
from zactor.live.state.cow_snapshot import PIECE_SIZE
from zactor.message import encode
from zactor.stateful.durable import homefiles
from zactor.stateful.entities.rows import (
    OWN,
    PURGES,
    SCHEDULE,
    Row,
    UnknownRowKind,
    deal,
    is_head,
    key_in,
    own_entries,
    schedule_in,
)
from zactor.stateful.entities.shard_files import shard_files, sharded_folders, write_imported
from zactor.stateful.entities.store import ENTITY
from zactor.stateful.erasing.purge_list import ListedPurge, PurgedKeys
from zactor.stateful.erasing.repeating import RepeatedPurges
from zactor.stateful.erasing.saved_purges import (
    notes_on_purges,
    purges_in_save,
    purges_in_state,
    receivers_in_save,
)
from zactor.storage.atomic import make_folders
from zactor.storage.statefolder import DURABLE, STATE_NOTE
from zactor.topology.model import NodeSpec, Topology
from zactor.topology.statekinds import KEYED, state_kind, stored_shards
from zactor.values.wire.codec import decode_any

_HOLDS_ROWS = re.compile(r"/@shards/@\d+/(journal\.\d+|first\.rows)$")


class DealtSave:
    """A save, adapted to the shards and processes of a topology.

    `head` and `saved` describe the files that `files` yields. `notes` are for the operator.
    """

    def __init__(
        self, folder: Path, head: SaveHead, files: list[SavedFile], wanted: Topology, purges: PurgeLists
    ) -> None:
        """Raise `UserError` if the keys or copies of a node do not fit its saved state."""
        self._folder = folder
        self._files = files
        self.head = head
        self.saved = states_in(folder / STATE)
        self._dealt = {node.name: node for node in wanted.nodes.values() if self._is_dealt(node)}
        self._part: Path | None = None
        self.notes: list[str] = []
        self.has_purged_values = False
        check_sharding_fits(head, self.saved, wanted, self._dealt)
        self._purges = self._new_purges(purges)
        self._resalted = [] if head.topology == wanted.name else list(_nodes_with_schedules(folder / STATE, self.saved))
        self._dealt = {name: self._as_saved(name, wanted) for name in (*self._purges, *self._resalted)} | self._dealt

    def _new_purges(self, lists: PurgeLists) -> dict[str, list[ListedPurge]]:
        """Return the listed purges that the save does not list, by node."""
        found = {}
        for folders in sharded_folders(self._folder / STATE, self.saved):
            name = folders.node
            listed = dict(lists.get(name, {}))
            if not listed or not folders.is_keyed:
                continue
            self._check_files(name)
            try:
                for row, _ in folders.own_rows(PURGES):
                    listed.pop(row, None)
            except Corrupt as problem:
                cause = f"the purged entities of {name} cannot be removed from the backup's state"
                raise UserError(f"nothing was restored, because {cause}. Cause: {problem}") from None
            if listed:
                found[name] = list(itertools.starmap(ListedPurge, listed.items()))
        return found

    def _as_saved(self, name: str, wanted: Topology) -> NodeSpec:
        """Return the node that gets the rows of a saved one. If the file lacks that name, it is as it was saved."""
        if name in wanted.nodes:
            return wanted.nodes[name]
        folders = [each for each in self.saved.plain if _node_in(each) == name]
        instances = [each for each in self.head.nodes if _node_in(each) == name] or folders
        sharding = Sharding(shards=stored_shards(self.saved.plain[folders[0]].kind))
        replicas = None if instances == [name] else len(instances)
        kind = self.head.nodes.get(instances[0], "")
        return NodeSpec(name, kind, replicas, {}, {}, None, sharding=sharding, keyed=True)

    def _check_files(self, node: str) -> None:
        """Check the saved files of a node, before any is parsed. Raises `UserError`."""
        for file in self._files:
            if _node_in(file.path) == node:
                deque(content_of(self._folder, file), 0)

    def _sources(self, node: NodeSpec) -> list[str]:
        """Return the saved folders of a node. A folder that the saved topology lacks counts if it still holds rows."""
        names = [name for name in self.saved.plain if _node_in(name) == node.name]
        holds = {file.path.partition("/@")[0] for file in self._files if _HOLDS_ROWS.search(file.path)}
        return [name for name in names if name in self.head.nodes or name in holds]

    def _is_dealt(self, node: NodeSpec) -> bool:
        """Return whether the shards or processes of a node differ from the save, in a way that dealing can bridge."""
        if not node.sharding:
            return False
        kinds = {self.saved.plain[name].kind for name in self._sources(node)}
        if not kinds:
            return node.name in self.saved.durable and not node.keyed
        kind, *other_kinds = kinds
        if other_kinds or not stored_shards(kind) or kind.startswith(KEYED) != bool(node.keyed):
            return False
        processes = {*self._sources(node), *(name for name in self.head.nodes if _node_in(name) == node.name)}
        return kind != state_kind(node) or processes != {*node.instances()}

    @contextmanager
    def dealt(self, home: Home) -> Iterator[None]:
        """Deal the rows into a temporary folder, which is removed when the context ends.

        Raises `UserError`, OSError.
        """
        if not self._dealt:
            yield
            return
        make_folder(home.folder)
        with scratch_folder(home.folder) as part:
            self._part = part
            for node in self._dealt.values():
                self._deal(node, part)
            self._describe(states_in(part))
            yield

    def _deal(self, node: NodeSpec, part: Path) -> None:
        assert node.sharding, "only nodes with shards are dealt"
        state = self._folder / STATE
        first = node.instances()[0]
        sources = self._sources(node)
        shards = node.sharding.shards
        make_folders(part / first)
        (part / first / STATE_NOTE).write_bytes(
            msgspec.json.encode(note_for(first, state_kind(node), self.head.cluster))
        )
        self._check_files(node.name)
        try:
            if sources:
                before = stored_shards(self.saved.plain[sources[0]].kind)
                folders = [state / name for name in sources]
                rows = shard_files().read_rows(folders, before, is_keyed=bool(node.keyed))
                if node.name in self._purges:
                    rows = self._without_purged(node, rows, shard_files().read_own_rows(folders, before, is_keyed=True))
                if node.name in self._resalted:
                    rows = itertools.starmap(_with_new_salt, rows)
                shard_files().write_first_rows(part / first, rows, shards, partial(_shards_of, shards))
                if node.name not in (*self._purges, *self._resalted) or before != shards:
                    self.notes.append(f"{node.name}: its keys were moved from {before} shards to {shards}")
            else:
                home = homefiles.listed(state)[node.name]
                write_imported(part / first, homefiles.read_states(state, {node.name: home})[node.name])
                homefiles.write_home(part, {}, (node.name,), above=home.generation)
                self.notes.append(f"{node.name}: its state goes into its copies")
        except (Corrupt, UnknownRowKind) as problem:
            hint = "restore it with the shards and replicas that it was saved with"
            text = f"nothing was restored: the keys of {node.name} cannot be moved to other shards"
            raise UserError(f"{text}: {problem}; {hint}") from None

    def _without_purged(self, node: NodeSpec, rows: Iterable[Row], own_rows: Iterable[Row]) -> Iterator[Row]:
        """Yield the rows of a node after its new purges. Then add the notes on these purges."""
        saved_ns = int(moment_of(self.head).timestamp()) * 10**9
        later = [each for each in self._purges[node.name] if each.wall_ns >= saved_ns]
        earlier = PurgedKeys(each for each in self._purges[node.name] if each.wall_ns < saved_ns and each.is_erased)
        repeated = RepeatedPurges(node.name, own_rows, later, has_runs=node.is_workflow)
        purged_earlier = set()
        for row, value in repeated.filtered(rows):
            if row.startswith(ENTITY) and is_head(row) and key_in(row) in earlier:
                purged_earlier.add(key_in(row))
            yield row, value
        self.has_purged_values |= bool(repeated.reverted)
        self.notes += notes_on_purges(node.name, repeated, purged_earlier, self._receivers)

    @cached_property
    def _receivers(self) -> set[str]:
        return set(receivers_in_save(self._folder / STATE, self.saved))

    def _describe(self, dealt: StateSurvey) -> None:
        """Update `saved` and `head`, so that both describe the dealt files instead of the saved files."""
        plain = {name: found for name, found in self.saved.plain.items() if _node_in(name) not in self._dealt}
        durable = {name: found for name, found in self.saved.durable.items() if name not in self._dealt}
        self.saved = replace(self.saved, plain=plain | dealt.plain, durable=durable)
        nodes = {name: kind for name, kind in self.head.nodes.items() if _node_in(name) not in self._dealt}
        nodes |= {name: node.kind for node in self._dealt.values() for name in node.instances()}
        self.head = replace(self.head, nodes=nodes)

    def files(self) -> GivenFiles:
        """Yield the path of each state file, with a function that reads the file and may raise `UserError`."""
        for file in self._files:
            if file.path.startswith(DURABLE) or _node_in(file.path) not in self._dealt:
                yield file.path, partial(content_of, self._folder, file)
        if self._part is None:
            return
        for path in sorted(self._part.rglob("*")):
            if path.is_file():
                yield str(path.relative_to(self._part)), partial(_pieces, path)


def damaged_shards(state: Path, saved: StateSurvey) -> Iterator[str]:
    """Yield a text for each shard of which a save has only damaged copies."""
    for folders in sharded_folders(state, saved):
        for damage in shard_files().damage_in(folders.paths, folders.shards, is_keyed=folders.is_keyed):
            yield f"{folders.node}, {damage}"


def shards_without_majority(state: Path, saved: StateSurvey, absent: Sequence[str]) -> Iterator[str]:
    """Yield a text for each node with a shard that has no majority in a save, which lacks the `absent` folders."""
    for folders in sharded_folders(state, saved):
        if folders.node in map(_node_in, absent):
            try:
                deque(folders.own_rows(), 0)
            except Corrupt as problem:
                yield f"{folders.node}, {problem}"


def doubtful_schedules(state: Path, saved: StateSurvey, is_foreign: bool) -> Iterator[str]:
    """Yield each node of a save whose schedules cannot be read, lack a salt, or get a new one since it `is_foreign`."""
    for folders in sharded_folders(state, saved):
        try:
            entries = own_entries(folders.own_rows(OWN + SCHEDULE.encode()))
        except Corrupt:
            entries = None
        if entries is None or any(is_foreign or not schedule_in(each).salt for each in entries.values()):
            yield folders.node


def _nodes_with_schedules(state: Path, saved: StateSurvey) -> Iterator[str]:
    for folders in sharded_folders(state, saved):
        with suppress(Corrupt):  # the node's files stay as they are, and the restore is held
            if folders.is_keyed and any(folders.own_rows(OWN + SCHEDULE.encode())):
                yield folders.node


def _with_new_salt(row: bytes, value: bytes) -> Row:
    """Give a schedule other idempotency keys than it has in the topology of the save, which may still run."""
    if not row.startswith(OWN + SCHEDULE.encode()) or not (entry := schedule_in(decode_any(value))).salt:
        return row, value
    return row, encode(tuple(entry._replace(salt=f" {secrets.token_hex(8)}")))


SAVES = SHARDED_SAVES.provider(
    ShardedSaves(
        deal=DealtSave,
        damaged_shards=damaged_shards,
        verified_snapshot=lambda name, pieces: shard_files().verified_snapshot(name, pieces),
        shards_without_majority=shards_without_majority,
        doubtful_schedules=doubtful_schedules,
        purges_in_save=purges_in_save,
        purges_in_state=purges_in_state,
    )
)


def _shards_of(shards: int, row: Row) -> Sequence[int]:
    """Return the shards that get a row: the shard of the row's slot, all shards, or none."""
    slot = deal(*row)
    if isinstance(slot, int):
        return (shard_of(slot, shards),)
    return range(shards) if slot == "all" else ()


def _node_in(name: str) -> str:
    return name.partition("/")[0]


def _pieces(path: Path) -> Iterator[bytes]:
    with path.open("rb", buffering=0) as file:
        yield from iter(partial(file.read, PIECE_SIZE), b"")
