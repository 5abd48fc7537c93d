"""Tries the present code on the state in a save, for `restore --check`. The save is only read.

`up` leaves some checks to the nodes, which refuse a state at their start. Here no node starts, so each state is opened.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

from msgspec.structs import replace

from zactor.errors import Corrupt
from zactor.launchers.state.files import StateSurvey
from zactor.plugins.apart import apart, within
from zactor.stateful.checks.run_folders import environment_of, verdict_in_folders
from zactor.stateful.durable import homefiles
from zactor.stateful.durable.entries import ATTRIBUTES, Entries
from zactor.stateful.durable.export import write_copy
from zactor.stateful.durable.kept_values import objection_to_entries
from zactor.topology.instances import kinds_in
from zactor.topology.model import Instance, Topology
from zactor.topology.statekinds import stored_shards
from zactor.upgrades.state_checks import SaveVerdict


def try_save(state: Path, saved: StateSurvey, topology: Topology) -> SaveVerdict:
    """Open the state of each durable node in the folder `state` of a save, in a throwaway process."""
    return apart(_try_save, state, saved, topology)


def _try_save(state: Path, saved: StateSurvey, topology: Topology) -> SaveVerdict:
    instances = list(_durable_instances(topology))
    kinds_in(topology.processes, [each.name for each in instances])
    verdict = SaveVerdict()
    for instance in instances:
        name = instance.node if instance.sharding else instance.name
        former = topology.nodes[instance.node].was + name.removeprefix(instance.node)
        stored = next((each for each in (name, former) if each in saved.durable or _folders(saved, each)), None)
        if stored is None:
            continue
        try:
            if instance.sharding and _folders(saved, stored):
                objection = _objection_to_shards(state, saved, stored, topology, instance, verdict.warnings)
            else:
                objection = objection_to_journal(state, stored, topology, instance, verdict.warnings)
        except Corrupt as problem:
            objection = f"the state of {name} cannot be read: {problem}"
        verdict.tried.append(stored)
        if objection:
            verdict.objections.append(objection)
    return verdict


def _durable_instances(topology: Topology) -> Iterator[Instance]:
    """Yield each durable instance without copies, and the first instance of each node with shards."""
    for process in topology.processes:
        for instance in process.instances:
            is_first = instance.name == topology.nodes[instance.node].instances()[0]
            if instance.durable or (instance.sharding and is_first):
                yield instance


def _folders(saved: StateSurvey, node: str) -> list[str]:
    """Return the saved folders of the processes of a node with shards."""
    return [name for name, found in saved.plain.items() if name.partition("/")[0] == node and stored_shards(found.kind)]


def objection_to_journal(state: Path, name: str, topology: Topology, instance: Instance, warnings: list[str]) -> str:
    """Return why the imported code cannot take the state that the journals below `state` have for an actor, or ""."""
    from zactor.stateful.checks.stored_state import objection, warnings_of  # it brings the simulator along

    values = homefiles.read_states(state, {name: homefiles.listed(state)[name]})[name]
    if ATTRIBUTES not in values:  # the actor has never finished its first start
        return ""
    with within(environment_of(topology, instance)):
        of_kept_values = objection_to_entries(name, values, time.time_ns())
        copies = {"": write_copy(Entries(values))}
        warnings += warnings_of(instance, copies)
        return objection(instance, copies) or of_kept_values


def _objection_to_shards(
    state: Path, saved: StateSurvey, node: str, topology: Topology, instance: Instance, warnings: list[str]
) -> str:
    from zactor.stateful.checks.stored_entities import objection_of_folders  # it brings the simulator along

    assert instance.sharding, "the caller has looked"
    names = _folders(saved, node)
    folders = [state / name for name in names]
    environment = environment_of(topology, instance)
    # The file may have other shards than the save: `restore` deals the rows again.
    as_saved = replace(instance, sharding=replace(instance.sharding, shards=stored_shards(saved.plain[names[0]].kind)))
    with within(environment):
        if topology.nodes[instance.node].is_workflow:
            runs = verdict_in_folders(as_saved, folders)
            warnings += filter(None, (runs.warning, runs.loss))
            if runs.unread or runs.objection:
                return runs.note if runs.unread else runs.objection
        return objection_of_folders(as_saved, folders, warnings, opens_keyless=True)
