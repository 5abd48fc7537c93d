"""Says what a save is and what its restore would lose, before `restore` replaces anything."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from contextlib import suppress

from zactor.deploys.rollout.changes import listing
from zactor.errors import Corrupt, UserError
from zactor.launchers.backup.archive import SaveHead
from zactor.launchers.backup.minorities import needed
from zactor.launchers.backup.transfer import files_at
from zactor.launchers.state.files import StateJob, StateSurvey
from zactor.launchers.state.memory import StatePlace, read_memory
from zactor.live.home.folders import Home
from zactor.topology.model import Topology, is_like
from zactor.values.texts.text import Say


def check_losses(
    head: SaveHead, saved: StateSurvey, wanted: Topology, home: Home, discard: Sequence[str], say: Say
) -> None:
    """Name the faults of a save, and each node that would be empty.

    Raises `UserError` if the save is of another topology, and has nothing of a state that `discard` does not name.
    """
    present, cluster = _present_state(wanted, home, say)
    is_foreign = say_origin(head, home.name, cluster, say)
    for fault in head.faults or ():
        say(f"this backup has failed: {fault}")
    if doubt := doubt_of_older_save(head, saved, wanted):
        say(doubt)
    lost = uncovered(present, saved, wanted)
    kept = [name for name in lost if not any(is_like(name, each) for each in discard)]
    if is_foreign and kept:
        consent = shlex.join(word for name in kept for word in ("--discard-state", name))
        raise UserError(
            f"nothing was restored: the backup has no state for these nodes: {listing(kept)}. A restore would "
            "therefore delete their current state. Name a backup of this topology, or discard that state with: "
            f"{consent}"
        )
    if lost:
        say(f"the backup has no state of {', '.join(lost)}, whose present state is removed")
    lacking = uncovered([*head.lacks, *with_known_state(wanted)], saved, wanted)
    if empty := [each for each in lacking if each not in lost]:
        say(f"the backup has no state of {', '.join(empty)}, which will be empty")


def say_origin(head: SaveHead, name: str, cluster: str, say: Say) -> bool:
    """Say so if a save is of a rehearsal, or not of the topology with this name and id. Return whether it is not."""
    if head.is_rehearsal:
        say(f"this is a backup of a rehearsal of {head.topology}")
    if origin := foreign_origin(head, name, cluster):
        say(f"this is a backup of {origin}")
    return bool(origin)


def doubt_of_older_save(head: SaveHead, saved: StateSurvey, wanted: Topology | None) -> str:
    """Return a warning if a save whose head has no `faults` may have failed, and else ""."""
    may_store = [name for name, kind in head.nodes.items() if not kind.startswith("gateway.")]
    absent = [name for name in may_store if name not in saved.plain and name not in saved.durable]
    absent = absent if wanted is None else needed(wanted, absent)
    if head.faults is not None or not absent:
        return ""
    return (
        f"this backup may be incomplete: it has no state of {listing(absent)}. That is normal only for nodes that had "
        f"stored nothing. The backup was made by zactor {head.zactor}, which did not record whether a backup failed"
    )


def _present_state(wanted: Topology, home: Home, say: Say) -> tuple[list[str], str]:
    """Return the instances that have state now, and the topology's id. A restore also mends a state that is damaged."""
    names: list[str] = []
    cluster = ""
    released: set[str] = set()
    with suppress(UserError):
        if (memory := read_memory(home)) is not None:
            released = {name for name, record in memory.records.items() if record.is_released}
    for place in [StatePlace(*each) for each in wanted.hosts.items()] or [StatePlace()]:
        try:
            found = files_at(place, home).do(StateJob("survey")).survey
        except (UserError, Corrupt) as problem:
            say(f"the present state in {place} cannot be read, and is replaced without a check: {problem}")
            continue
        assert found is not None, "the job is a survey"
        names += [name for name, state in (found.plain | found.durable).items() if not state.is_empty]
        cluster = cluster or found.cluster
    return [name for name in names if name not in released], cluster


def are_unrelated(cluster: str, other: str) -> bool:
    """Return whether two ids of a topology are known, and differ. A start without any state makes a new id."""
    return bool(cluster and other) and cluster != other


def foreign_origin(head: SaveHead, name: str, cluster: str) -> str:
    """Describe the topology of a save; "" if that is the topology with this name and id."""
    if head.topology != name:
        return f"{head.topology} ({head.file}), and not of {name}"
    if are_unrelated(head.cluster, cluster):
        return f"another {name} ({head.file}), or of this one before its state was lost or replaced"
    return ""


def with_known_state(topology: Topology) -> list[str]:
    """Return the instances that surely store something. A plain actor of the user may do so, too."""
    nodes = [node for node in topology.nodes.values() if node.has_durable_state or node.repairs]
    return [name for node in nodes for name in node.instances()]


def uncovered(names: Iterable[str], saved: StateSurvey, wanted: Topology) -> list[str]:
    """Return those of some instances that get nothing from a save: neither their own state, nor that of their peers.

    A node with peers or shards is returned by its name alone. A node's present name and its `was` count as one.
    """
    renamed = {node.was: node.name for node in wanted.nodes.values() if node.was}

    def owner_of(instance: str) -> str:
        name, slash, number = instance.partition("/")
        name = renamed.get(name, name)
        node = wanted.nodes.get(name)
        is_shared = node is not None and bool(node.sharding or node.repairs or (node.inherits and number == "0"))
        return name if is_shared else name + slash + number

    return sorted({*map(owner_of, names)} - {*map(owner_of, (*saved.plain, *saved.durable))})
