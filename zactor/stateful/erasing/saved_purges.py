"""Reads the lists of purges from state folders, and chooses the purges that a restore has to repeat.

A purge is repeated if the restored save does not list it. Times alone would be wrong near the moment of the save, and
would erase a key that was purged before the save and used again. But a list may come from another history of the same
topology, such as a rehearsal. So a purge from before the save is only named, and not repeated.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from zactor.errors import Corrupt, UserError
from zactor.home.folders import Home
from zactor.home.scratch import scratch_folder
from zactor.launchers.backup.forms import PurgeLists
from zactor.launchers.state.files import StateSurvey
from zactor.stateful.checks.run_folders import stored_folders
from zactor.stateful.durable import homefiles
from zactor.stateful.durable.entries import OUTGOING
from zactor.stateful.entities import rows
from zactor.stateful.entities.shard_files import shard_files
from zactor.stateful.erasing.repeating import RepeatedPurges
from zactor.topology.model import Topology
from zactor.topology.statekinds import KEYED, stored_shards
from zactor.values.codec import decode_any
from zactor.values.text import one_line


def purges_in_save(state: Path, saved: StateSurvey) -> PurgeLists:
    """Return the list of each keyed node in the folder `state` of a save. Raises `Corrupt` and OSError."""
    return {
        node: dict(_rows(folders, kind, rows.PURGES))
        for (node, kind), folders in sharded_folders(state, saved).items()
        if kind.startswith(KEYED)
    }


def purges_in_state(home: Home, topology: Topology) -> PurgeLists:
    """Return the list of each keyed node that has a state now, also on hosts. Raises `UserError`."""
    lists: PurgeLists = {}
    for name in (node.name for node in topology.nodes.values() if node.keyed):
        troubles: list[str] = []
        with scratch_folder(None) as copies:
            found = list(stored_folders(home, topology, name, copies, troubles))
            try:
                if troubles and not found:
                    raise Corrupt(troubles[0])
                for kind in {kind for kind, _ in found if kind.startswith(KEYED)}:
                    folders = [folder for its_kind, folder in found if its_kind == kind]
                    lists.setdefault(name, {}).update(_rows(folders, kind, rows.PURGES))
            except (Corrupt, OSError) as problem:
                raise UserError(f"the list of purges of {name} cannot be read: {problem}") from None
    return lists


def receivers_in_save(state: Path, saved: StateSurvey) -> Iterator[str]:
    """Yield the receiver of each message that waits in an outbox of a save. A damaged state is left out."""
    for (_, kind), folders in sharded_folders(state, saved).items():
        try:
            yield from (decode_any(value)[2] for _, value in _rows(folders, kind, rows.OUTBOX))
        except Corrupt:  # its node says so at its start
            continue
    homes = homefiles.listed(state)
    for folder in {homes[name].folder for name in saved.durable}:
        try:
            states = homefiles.read_states(
                state, {name: homes[name] for name in saved.durable if homes[name].folder == folder}
            )
        except Corrupt:
            continue
        for entries in states.values():
            yield from (value[2] for name, value in entries.items() if name[0] == OUTGOING and len(value) > 2)


def notes_on_purges(
    node: str, repeated: RepeatedPurges, earlier: Collection[str], receivers: Iterable[str]
) -> list[str]:
    """Return what the operator has to know when the purges of a node were repeated.

    `earlier` has the keys with a purge from before the save. `receivers` are those of all waiting messages.
    """
    count = len(repeated.erased.found)
    notes = [f"{node}: {count:,} {'entity was' if count == 1 else 'entities were'} purged again"]
    keys = (key for name, _, key in (address.partition(":") for address in receivers) if name == node)
    unfinished = repeated.leftovers | {key for key in keys if key in repeated.erased}
    for found, what in (
        (unfinished, "messages from or to these purged entities still wait; purge again when they are delivered"),
        (repeated.changed.found - repeated.erased.found, "the former values of these are back; change and purge them"),
        (earlier, "these were purged before the save, but in another history, so they stay"),
    ):
        if found:
            notes.append(f"{what}: {' '.join(one_line(f'{node}:{key}') for key in sorted(found))}")
    return notes


def sharded_folders(state: Path, saved: StateSurvey) -> Mapping[tuple[str, str], list[Path]]:
    """Return the folders of processes with shards, by their node and the kind of their state."""
    folders: dict[tuple[str, str], list[Path]] = {}
    for name, found in sorted(saved.plain.items()):
        if stored_shards(found.kind):
            folders.setdefault((name.partition("/")[0], found.kind), []).append(state / name)
    return folders


def _rows(folders: Sequence[Path], kind: str, sort: bytes) -> Iterator[tuple[bytes, bytes]]:
    return shard_files().read_own_rows(folders, stored_shards(kind), is_keyed=kind.startswith(KEYED), sort=sort)
