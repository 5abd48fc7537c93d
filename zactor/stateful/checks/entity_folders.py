"""Tries the code of stopped nodes on the state in their folders, or in a save. `run_folders.py` replays their runs."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
from msgspec.structs import replace

from zactor.deploys.checks.state_checks import SaveVerdict
from zactor.deploys.rollout.changes import is_named
from zactor.errors import Corrupt, Refused, UserError
from zactor.launchers.state.files import StateJob, StateSurvey
from zactor.launchers.state.memory import Consent, StateMemory, read_memory
from zactor.live.home.folders import Home, command_name
from zactor.live.home.scratch import scratch_folder
from zactor.stateful.checks.run_folders import environment_of, has_new_code, stored_folders, verdict_in_folders
from zactor.stateful.durable import homefiles
from zactor.stateful.durable.entries import ATTRIBUTES, Entries
from zactor.stateful.durable.export import read_copy, write_copy
from zactor.stateful.durable.journals import journals_in
from zactor.stateful.durable.kept_values import objection_to_entries
from zactor.stateful.durable.steps import StepDue, has_unfinished_steps
from zactor.topology.instances import kinds_in
from zactor.topology.model import Instance, Topology, node_name
from zactor.topology.plugins.apart import apart, within
from zactor.topology.statekinds import state_kind, stored_shards
from zactor.values.storing import droppable_fields


def check_stored_state(
    home: Home, topology: Topology, consent: Consent, say: Callable[[str], None], *, is_accepted: bool
) -> None:
    """Raise `Refused` if the code of a stopped topology does not fit its stored state. `say` gets the warnings."""
    named = (*consent.adopt, *consent.discard)
    every = [each for each in topology.instances if not is_named(topology, each.node, named)]
    stored = {node_name(name) for name in (read_memory(home) or StateMemory()).records}
    sharded = {each.node: each for each in every if each.sharding}
    instances = [each for node, each in sharded.items() if node in stored or folders_of(home, topology, node)]
    plain = [each for each in every if each.durable]
    copies = copies_to_try(home, topology, plain)
    instances += [each for each in plain if each.name in copies]
    if not instances:
        return
    for instance, objection in zip(instances, apart(_try_instances, home, topology, instances, copies), strict=True):
        if objection and is_accepted and not has_new_code(home, topology, instance):
            # Nothing is lost, and the other entities and nodes are needed.
            say(f"calls to these entities will fail: {objection}" if instance.keyed else objection)
        elif objection:
            hint = f"fix the node's code, or start it anyway: {command_name()} up --adopt-state {instance.node}"
            raise Refused(f"nothing was started: {objection}\n{hint}")


def _try_instances(home: Home, topology: Topology, instances: list[Instance], copies: dict[str, bytes]) -> list[str]:
    """Return an objection or "" for each instance."""
    kinds_in(topology.processes, [each.name for each in instances])  # imports the code, as the node's process would
    return [
        objection_to_stopped(home, topology, each, copies[each.name])
        if each.name in copies
        else objection_in_folders(home, topology, each)
        for each in instances
    ]


def objection_to_stopped(home: Home, topology: Topology, instance: Instance, copy: bytes) -> str:
    """Return why the imported code of a stopped durable actor must not start on one of the `copies_to_try`, or ""."""
    from zactor.stateful.checks.stored_state import objection, objection_to_unread  # it brings the simulator along

    with within(environment_of(topology, instance)):
        if has_unfinished_steps(read_copy(copy)) and (because := objection(instance, {"": copy})):
            return because
        return objection_to_unread(instance, {"": copy}) if has_new_code(home, topology, instance) else ""


def folders_of(home: Home, topology: Topology, node: str) -> list[Path]:
    """Return the state folders of a node's processes, or an empty list if any process runs on another host."""
    if any(process.host and any(each.node == node for each in process.instances) for process in topology.processes):
        return []
    own = home.state / node
    if not own.is_dir():
        return []
    return [own, *(each for each in own.iterdir() if each.name.isdecimal())]  # with replicas or without, as it last ran


def objection_in_folders(home: Home, topology: Topology, instance: Instance, unread: list[str] | None = None) -> str:
    """Return why the imported code of a node with keys or copies does not fit the state in its folders, or "".

    For new code, the folders on other hosts are copied here meanwhile. If too few of them come, `unread` gets why.
    """
    from zactor.stateful.checks.stored_entities import objection_of_folders  # it brings the simulator along

    is_new_code = has_new_code(home, topology, instance)
    troubles: list[str] = []
    with scratch_folder(None) as copies:
        folders = folders_of(home, topology, instance.node)
        if not folders and is_new_code and topology.hosts:
            found = stored_folders(home, topology, instance.node, copies, troubles)
            folders = [folder for kind, folder in found if kind == state_kind(instance)]
        if folders:
            # The launcher checks damaged folders next, and names the choices.
            with contextlib.suppress(Corrupt, OSError), within(environment_of(topology, instance)):
                is_return = droppable_fields.is_counting()
                return objection_of_folders(instance, folders, is_new_code=is_new_code, opens_keyless=is_return)
    if unread is not None:
        unread += troubles
    return ""


def copies_to_try(
    home: Home, topology: Topology, instances: list[Instance], unread: list[str] | None = None
) -> dict[str, bytes]:
    """Return a copy of the state of each stopped durable actor that has an unfinished step, or gets new code.

    `unread` gets why the state for new code cannot be reached.
    """
    from zactor.launchers.backup.transfer import files_at  # slow to import

    copies = copies_with_steps(home, topology, [each.name for each in instances])
    records = (read_memory(home) or StateMemory()).records
    names_by_place: dict[str, list[str]] = {}
    for each in instances:
        if each.name in records and records[each.name].is_durable and has_new_code(home, topology, each):
            names_by_place.setdefault(records[each.name].place.key, []).append(each.name)
    for names in names_by_place.values():
        try:
            files = files_at(records[names[0]].place, home).export(StateJob("export", tuple(names), is_durable=True))
            _generation, states = msgspec.msgpack.decode(b"".join(piece for _, pieces in files for piece in pieces))
            copies |= {name: write_copy(Entries(values)) for name, values in states.items() if ATTRIBUTES in values}
        except Corrupt:  # the launcher checks the folders next
            continue
        except (UserError, OSError) as problem:
            if unread is not None:
                unread.append(str(problem))
    return copies


def copies_with_steps(home: Home, topology: Topology, names: list[str]) -> dict[str, bytes]:
    """Return a copy of the state of each named actor that has an unfinished step. Actors on other hosts are skipped.

    A durable actor checks the rest of its state itself, when it starts. But a step that cannot go on does not prevent
    the start, and would be noticed too late.
    """
    local_processes = (process for process in topology.processes if not process.host)
    local = {each.name for process in local_processes for each in process.instances}
    try:
        listed = homefiles.listed(home.state)
        homes = {name: listed[name] for name in local.intersection(names, listed) if not listed[name].has_left}
        folders = {at.folder for at in homes.values()}
        with_steps = {folder for folder in folders if _names_a_step(home.state / folder)}
        states = homefiles.read_states(home.state, {name: at for name, at in homes.items() if at.folder in with_steps})
    except (Corrupt, OSError):  # the launcher checks the folders next, and names the choices
        return {}
    entries = {name: Entries(states[name]) for name in sorted(states)}
    return {name: write_copy(each) for name, each in entries.items() if has_unfinished_steps(each)}


def _names_a_step(folder: Path) -> bool:
    """Return whether the journals in a folder may have the timer of a step.

    This search saves decoding most journals.
    """
    files = journals_in([each.name for each in folder.iterdir()])
    return any(StepDue.wire.encode() in (folder / file).read_bytes() for file in files)


# --- the state in a save, for `restore --check`. The save is only read
def try_save(state: Path, saved: StateSurvey, topology: Topology) -> SaveVerdict:
    """Open the state of each durable node in the folder `state` of a save, in a throwaway process.

    `up` leaves some checks to the nodes, which refuse a state at their start. Here no node starts, so each state is
    opened.
    """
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
                objection = objection_to_journal(state, stored, topology, instance)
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


def objection_to_journal(state: Path, name: str, topology: Topology, instance: Instance) -> str:
    """Return why the imported code cannot take the state that the journals below `state` have for an actor, or ""."""
    from zactor.stateful.checks.stored_state import objection, objection_to_unread  # it brings the simulator along

    values = homefiles.read_states(state, {name: homefiles.listed(state)[name]})[name]
    if ATTRIBUTES not in values:  # the actor has never finished its first start
        return ""
    with within(environment_of(topology, instance)):
        of_kept_values = objection_to_entries(name, values, time.time_ns())
        copies = {"": write_copy(Entries(values))}
        return objection(instance, copies) or of_kept_values or objection_to_unread(instance, copies)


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
        return objection_of_folders(as_saved, folders, is_new_code=True, opens_keyless=True)
