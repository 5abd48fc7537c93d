"""Reads the lists of purges from state folders, and tells the operator what a restore has made of them.

A purge is repeated if the restored save does not list it. Times alone would be wrong near the moment of the save, and
would erase a key that was purged before the save and used again. But a list may come from another history of the same
topology, such as a rehearsal. So a purge from before the save is only named, and not repeated.

`entities/dealing.py` chooses the purges by these rules, and `repeating.py` repeats them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

from zactor.errors import Corrupt, UserError
from zactor.launchers.backup.forms import PurgeLists
from zactor.launchers.state.files import StateSurvey
from zactor.live.home.folders import Home
from zactor.live.home.scratch import scratch_folder
from zactor.stateful.checks.run_folders import stored_folders
from zactor.stateful.durable import homefiles
from zactor.stateful.durable.entries import outgoing_entries
from zactor.stateful.entities import rows
from zactor.stateful.entities.shard_files import ShardedFolders, sharded_folders
from zactor.stateful.erasing.repeating import RepeatedPurges
from zactor.topology.model import Topology
from zactor.values.texts.phrases import counted
from zactor.values.texts.text import one_line


def purges_in_save(state: Path, saved: StateSurvey) -> PurgeLists:
    """Return the list of each keyed node in the folder `state` of a save. Raises `Corrupt` and OSError."""
    keyed = [each for each in sharded_folders(state, saved) if each.is_keyed]
    return {each.node: dict(each.own_rows(rows.PURGES)) for each in keyed}


def purges_in_state(home: Home, topology: Topology) -> PurgeLists:
    """Return the list of each keyed node that has a state now, also on hosts. Raises `UserError`."""
    lists: PurgeLists = {}
    for node in topology.nodes.values():
        if not node.keyed:
            continue
        troubles: list[str] = []
        with scratch_folder(None) as copies:  # for the folders that are fetched from hosts
            found = list(stored_folders(home, topology, node.name, copies, troubles))
            if troubles and not found:
                raise _unreadable(node.name, troubles[0])
            for kind in {kind for kind, _ in found}:
                folders = ShardedFolders(node.name, kind, [folder for its_kind, folder in found if its_kind == kind])
                if not folders.is_keyed:
                    continue
                try:
                    lists.setdefault(node.name, {}).update(folders.own_rows(rows.PURGES))
                except (Corrupt, OSError) as problem:
                    raise _unreadable(node.name, problem) from None
    return lists


def _unreadable(node: str, because: object) -> UserError:
    return UserError(f"the list of purged entities of the node {node} cannot be read. Cause: {because}")


def receivers_in_save(state: Path, saved: StateSurvey) -> Iterator[str]:
    """Yield the receiver of each message that waits in an outbox of a save.

    A damaged state is left out, since its node reports the damage at its start.
    """
    for folders in sharded_folders(state, saved):
        try:
            for _, value in folders.own_rows(rows.OUTBOX):
                yield rows.read_outgoing(value).address
        except Corrupt:
            continue
    # Durable actors without shards share the journals of their *home*, so each home is read once.
    homes = homefiles.listed(state)
    for folder in {homes[name].folder for name in saved.durable}:
        residents = {name: homes[name] for name in saved.durable if homes[name].folder == folder}
        try:
            states = homefiles.read_states(state, residents)
        except Corrupt:
            continue
        for entries in states.values():
            yield from (message.address for message in outgoing_entries(entries))


def notes_on_purges(
    node: str, repeated: RepeatedPurges, earlier: Collection[str], receivers: Iterable[str]
) -> list[str]:
    """Return what the operator has to know when the purges of a node were repeated.

    `earlier` has the keys with a purge from before the save. `receivers` are those of all waiting messages.
    """
    count = len(repeated.removed | repeated.senders)
    notes = [f"{node}: {counted(count, 'entity was', 'entities were')} purged again"]
    erased_receivers = {repeated.erased_key_in(address) for address in receivers} - {""}
    if unfinished := repeated.senders | erased_receivers:
        what = "messages from or to these purged entities still wait; purge again when they are delivered"
        notes.append(f"{what}: {_addresses(node, unfinished)}")
    if repeated.reverted:
        what = "the restore brought back purged values; change these entities and purge them again"
        notes.append(f"{what}: {_addresses(node, repeated.reverted)}")
    if earlier:
        what = (
            "these entities stay: they were purged before the backup was made, but the state in the backup does not "
            "include that purge"
        )
        notes.append(f"{what}: {_addresses(node, earlier)}")
    return notes


def _addresses(node: str, keys: Iterable[str]) -> str:
    return " ".join(one_line(f"{node}:{key}") for key in sorted(keys))
