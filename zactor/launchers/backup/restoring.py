"""Checks that a topology's kinds can take the states in a save, and builds the topology's memory after a restore."""

from __future__ import annotations

from pathlib import Path

from zactor.errors import Corrupt, UserError
from zactor.launchers.backup.archive import SaveHead
from zactor.launchers.state.files import StateSurvey
from zactor.launchers.state.memory import Record, StateMemory, StatePlace, place_of
from zactor.storage.durable_states import durable_states, homes_in
from zactor.storage.statefolder import is_same_kind
from zactor.topology.model import Instance, Topology
from zactor.topology.placement import with_replicas
from zactor.topology.resizes import circles_of, placed
from zactor.topology.statekinds import stored_name


def check_kinds(head: SaveHead, state: Path, wanted: Topology) -> None:
    """Raise `UserError` for a node whose kind cannot take its saved state. `state` is the folder in the save."""
    homes = homes_in(state)
    for name, (_, instance) in placed(wanted).items():
        was = head.nodes.get(name, instance.kind)
        is_same = is_same_kind(stored_name(was), stored_name(instance.kind))
        if is_same or (instance.sharding and _may_take(instance, was)):
            continue
        text = f"{name} is of the kind {instance.kind} in {wanted.file}, and was {was} when it was saved"
        if name in homes:
            try:
                stored = durable_states().stored_class(state, name)
            except Corrupt as problem:
                raise UserError(f"{problem}: the save is damaged") from None
            if stored is not None:
                stored_class, version = stored
                if not _can_take(instance, stored_class, version):
                    raise UserError(f"{text}; a durable class with version={version + 1} takes that state")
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
