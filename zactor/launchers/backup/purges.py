"""Finds the lists of purges for `restore`: in the state that is replaced, and in a later save."""

from __future__ import annotations

from collections import deque
from pathlib import Path

from zactor.deploys.rollout.changes import listing
from zactor.errors import Corrupt, UserError
from zactor.launchers.backup import places
from zactor.launchers.backup.archive import STATE, SaveHead, content_of, read_save
from zactor.launchers.backup.forms import PurgeLists, has_shards, sharded_saves
from zactor.launchers.backup.losses import are_unrelated
from zactor.launchers.state.files import StateSurvey, states_in
from zactor.live.home.folders import Home
from zactor.topology.model import Topology, node_name
from zactor.topology.statekinds import KEYED
from zactor.values.texts.text import Say

_FROM_A_SAVE = "name the newest backup with --purges SAVE"
_BEGAN_ANEW = "has started from an empty state, and does not continue the restored backup"


def purges_in_later_save(source: str, head: SaveHead, scratch: Path | None, say: Say) -> PurgeLists:
    """Return the lists in the save that `--purges` names. `head` is that of the restored save. Raises `UserError`."""
    with places.as_folder(source, scratch, say) as folder:
        later, files = read_save(folder)
        if later.time < head.time:
            raise UserError(
                f"--purges names a backup from {later.time}, which is older than the restored backup from {head.time}; "
                "give --purges the newest backup. zactor reads from that backup which data was purged (permanently "
                "erased), so that the restore does not bring this data back"
            )
        if later.topology != head.topology and later.cluster != head.cluster:
            raise UserError(
                f"--purges names a backup of {later.topology}, but you are restoring a backup of {head.topology}"
            )
        for fault in later.faults or ():
            say(f"the backup in --purges has failed, so its list may lack purges: {fault}")
        if are_unrelated(later.cluster, head.cluster):
            say(f"the backup in --purges {_BEGAN_ANEW}, so its list may lack purges")
        for file in files:
            deque(content_of(folder, file), 0)
        saved = states_in(folder / STATE)
        try:
            lists = sharded_saves().purges_in_save(folder / STATE, saved) if has_shards(saved) else {}
        except Corrupt as problem:
            raise UserError(f"the list of purges in {folder} cannot be read: {problem}") from None
    return lists


def purges_of_real_state(wanted: Topology, real: Home) -> PurgeLists | None:
    """Return the lists that the topology of a rehearsal has on this computer, or None. Raises `UserError`."""
    found = states_in(real.state)
    if not has_shards(found) or not any(node.keyed for node in wanted.nodes.values()):
        return None
    try:
        return sharded_saves().purges_in_save(real.state, found)
    except (Corrupt, OSError) as problem:  # it may be running
        cause = f"the list of purges in {real.state} cannot be read: {problem}"
        raise UserError(f"nothing was restored: {cause}; try again, or {_FROM_A_SAVE}") from None


def all_purges(
    wanted: Topology, home: Home, head: SaveHead, saved: StateSurvey, of_later_save: PurgeLists | None, say: Say
) -> PurgeLists:
    """Return the lists of a later save, joined with those of the present state. Say if purges may come back.

    `head` and `saved` describe the restored save.
    Raises `UserError` if the state has lists that cannot be read, and no later save stands in for them.
    """
    if not any(node.keyed for node in wanted.nodes.values()):
        return of_later_save or {}
    try:
        lists = sharded_saves().purges_in_state(home, wanted)
    except UserError as problem:
        if of_later_save is None:
            raise UserError(
                f"nothing was restored: {problem}. zactor needs this list so that it does not restore data that was "
                f"purged (permanently erased). Backups contain the list too, so {_FROM_A_SAVE}, even if that is the "
                "backup you are restoring"
            ) from None
        say(f"data that was purged later than the --purges backup may come back: {problem}")
        lists = {}
    if not lists and of_later_save is None:
        say(
            "the present state has no list of purges, so data that was purged after the backup comes back; "
            f"{_FROM_A_SAVE}"
        )
    elif of_later_save is None and are_unrelated(home.known_cluster(), head.cluster):
        say(f"the present state {_BEGAN_ANEW}, so data that was purged after the backup comes back; {_FROM_A_SAVE}")
    for node, listed in (of_later_save or {}).items():
        lists.setdefault(node, {}).update(listed)
    restored = {node_name(name) for name, found in saved.plain.items() if found.kind.startswith(KEYED)}
    if lists and (unlisted := sorted(restored - lists.keys())):
        say(
            f"no list of purges was found for {listing(unlisted)}, so data that was purged there comes back; "
            f"{_FROM_A_SAVE}"
        )
    if dropped := sorted(node for node, listed in lists.items() if listed and node not in restored):
        say(
            f"this restore deletes the list of purges of {listing(dropped)}, since the backup has no such node. To "
            f"keep purged data from coming back at a later restore, {_FROM_A_SAVE}"
        )
    return lists
