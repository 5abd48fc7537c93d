"""Checks that an export loses no state, by comparing the topology with its last export and with its memory.

In Kubernetes the volume of a pod belongs to the pod's process, and no command moves a state between volumes. So the
export refuses a change that would need a move. A unit of systemd calls `up` in the same folder, and `up` moves the
state or refuses.
"""

from __future__ import annotations

import re
from collections.abc import Collection

from zactor.deploys.rollout.changes import chosen, listing
from zactor.errors import UserError
from zactor.launchers.state.custodian import StateCustodian
from zactor.launchers.state.memory import NO_CONSENT, Record, StateMemory, StatePlace, read_memory, write_memory
from zactor.live.home.folders import Home, command_name, make_folder
from zactor.topology.model import NodeSpec, Topology, node_name
from zactor.topology.resizes import circles_of, placed, predecessors, resizes
from zactor.topology.statekinds import COPIES, misfit, state_kind, stored_shards

SYSTEMD = "systemd"

UNKNOWN = "?"
"""The recorded kind of a user's node that may or may not have state. Such a node gets a warning, and no refusal."""


def check_export(
    home: Home, topology: Topology, target: str, discard: Collection[str] = (), asked_about: Collection[str] = ()
) -> list[str]:
    """Return notes about the state of a topology that is exported. Raises `UserError` where state would be lost.

    `target` is `systemd`, or names a namespace. `discard` are the nodes whose state the operator gives up.
    `asked_about` are removed replicas of sharded nodes, whose drain the caller checks in the cluster.
    """
    nothing = f"{topology.name} has no record of its state in {home.folder}, so there is nothing to compare with"
    if target == SYSTEMD:
        if read_memory(home) is None:
            return [nothing]
        if discard:
            raise UserError(
                f"cannot discard state during an export for systemd; first run `{command_name()} up --discard-state` "
                "in this folder, and then export without that option"
            )
        return StateCustodian(home).plan_launch(topology, NO_CONSENT, {}).state.notes
    last = read_memory(home, _file(target))
    if last is not None:
        return _compare(last, topology, discard, asked_about)
    chosen(discard, placed(topology))
    memory = read_memory(home)
    if memory is None or not memory.records:
        return [nothing]
    return [
        f"{topology.name} was not exported for {target} from {home.folder}, so there is no export to compare with",
        (
            f"{listing(memory.records)}: the state of the last `up` stays where it is, and the pods start without it; "
            f"`{command_name()} save` and `restore` copy that state to the pods"
        ),
    ]


def remember_export(home: Home, topology: Topology, target: str) -> None:
    """Record an export for the next `check_export`. Raises `UserError` and `OSError`."""
    if target == SYSTEMD:
        return
    last = (read_memory(home, _file(target)) or StateMemory()).records
    of_runs = (read_memory(home) or StateMemory()).records
    known = {name for name, record in (*last.items(), *of_runs.items()) if record.kind != UNKNOWN}
    # A removed node keeps its record, since its volume stays.
    records = {name: Record(each.place, each.folder, each.kind, is_active=False) for name, each in last.items()}
    for name, (process, instance) in placed(topology).items():
        node = topology.nodes.get(instance.node)
        if node is not None and (name in known or _keeps_state(node)):
            records[name] = Record(StatePlace(), process.name, state_kind(instance))  # `folder` names the volume
        elif node is not None and ":" in node.kind:  # a user's class
            records[name] = Record(StatePlace(), process.name, UNKNOWN)
    make_folder(home.folder)
    write_memory(home, StateMemory(records=records, last=circles_of(topology)), _file(target))


def _keeps_state(node: NodeSpec) -> bool:
    """Return whether the file shows that a node has state. For other nodes, only a run here can show that."""
    return bool(node.durable) or node.repairs or node.inherits or bool(node.resources.disk_bytes)


def _file(target: str) -> str:
    return f"export.{re.sub(r'[^a-z0-9-]', '-', target.lower())}.json"


def _compare(
    last: StateMemory, topology: Topology, discard: Collection[str], asked_about: Collection[str]
) -> list[str]:
    there = placed(topology)
    circles = placed(last.last or topology)
    given_up = set(chosen(discard, {*last.records, *there, *circles})).union(asked_about)
    records = {name: record for name, record in last.records.items() if name not in given_up}
    problems: dict[str, str] = {}
    for name, record in records.items():
        if name in there and (process := there[name].process.name) != record.folder:
            problems[name] = (
                f"{name} would leave its volume behind, because it moves from process {record.folder} to "
                f"process {process}"
            )
    for former, name in predecessors(topology):
        if former in records and former not in there and records[former].is_active:
            problems[former] = f"{name} would start without the state of {former}, which stays in its volume"
    for name, record in records.items():
        node = topology.nodes.get(node_name(name))
        if node is not None and record.is_active and record.kind != UNKNOWN:
            is_import = state_kind(node) == COPIES and not stored_shards(record.kind)
            moved = (
                f"{name} would start without its state; `{command_name()} save` and `restore` convert the "
                "state for a node with `copies`"
            )
            because = moved if is_import else misfit(node.name, record.kind, node)
            if because:
                problems[name] = because
    doubts = [
        f"{text} (this matters only if the node stores files)"
        for name, text in problems.items()
        if records[name].kind == UNKNOWN
    ]
    problems = {name: text for name, text in problems.items() if records[name].kind != UNKNOWN}
    for asked, resize in resizes(last.last or topology, topology).items():
        for name in () if topology.nodes[asked].only_drains else set(resize.going) - given_up:
            how = "first remove or drain that replica with the commands of its kind"
            if topology.nodes[asked].sharding:
                how = (
                    f"call `{command_name()} state drain {name}` in the cluster, then export on a computer where "
                    "kubectl can reach the cluster"
                )
            problems[name] = f"{name} would be removed without the agreement of {asked}; {how}"
    if problems:
        flags = "".join(f" --discard-state {name}" for name in sorted(problems))
        hint = f"undo that change; or, if the state is saved or not needed, export with:{flags}"
        raise UserError("\n  ".join(["nothing was exported:", *sorted(set(problems.values())), hint]))
    certain = (name for name, record in records.items() if record.is_active and record.kind != UNKNOWN)
    if kept := [name for name in certain if name not in there]:
        doubts.append(f"{listing(kept)}: not in the file, and the state is kept in the volume")
    return doubts
