"""Tries the code of stopped nodes on the state in their folders. `run_folders.py` replays their runs."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from zactor.errors import Corrupt, Refused
from zactor.home.folders import Home, command_name
from zactor.launchers.changes import is_named
from zactor.launchers.state.memory import Consent
from zactor.plugins.apart import apart, within
from zactor.stateful.checks.run_folders import environment_of
from zactor.stateful.durable import homefiles
from zactor.stateful.durable.entries import Entries
from zactor.stateful.durable.export import write_copy
from zactor.stateful.durable.journals import journals_in
from zactor.stateful.durable.steps import StepDue, has_unfinished_steps
from zactor.topology.instances import kinds_in
from zactor.topology.model import Instance, Topology
from zactor.values import dropped_fields


def check_stored_state(home: Home, topology: Topology, consent: Consent, say: Callable[[str], None]) -> None:
    """Raise `Refused` if the code of a stopped topology does not fit its stored state. `say` gets the warnings."""
    named = (*consent.adopt, *consent.discard)
    every = [each for process in topology.processes for each in process.instances]
    sharded = {each.node: each for each in every if each.sharding and not is_named(topology, each.node, named)}
    plain = {each.name: each for each in every if each.durable and not is_named(topology, each.node, named)}
    copies = copies_with_steps(home, topology, list(plain))
    instances = [each for node, each in sharded.items() if folders_of(home, topology, node)]
    instances += [plain[name] for name in copies]
    if not instances:
        return
    notes, objections = apart(_try_instances, home, topology, instances, copies)
    for note in notes:
        say(note)
    for instance, objection in zip(instances, objections, strict=True):
        if not objection:
            continue
        if "NOTIFY_SOCKET" in os.environ:  # nobody is there to decide, and the other entities and nodes are needed
            say(f"calls to these entities will fail: {objection}" if instance.keyed else objection)
        else:
            choice = "let the calls to these entities fail" if instance.keyed else "start it all the same"
            hint = f"or {choice}: {command_name()} up --adopt-state {instance.node}"
            raise Refused(f"nothing was started: {objection}\n{hint}")


def _try_instances(
    home: Home, topology: Topology, instances: list[Instance], copies: dict[str, bytes]
) -> tuple[list[str], list[str]]:
    """Return the warnings, and for each instance an objection or ""."""
    kinds_in(topology.processes, [each.name for each in instances])
    notes: list[str] = []
    objections = []
    for each in instances:
        if each.name in copies:
            objections.append(objection_to_copy(topology, each, copies[each.name], notes))
        else:
            objections.append(objection_in_folders(home, topology, each, notes))
    return notes, objections


def objection_to_copy(topology: Topology, instance: Instance, copy: bytes, notes: list[str]) -> str:
    """Return why the imported code of a durable actor cannot take a copy of its state, or "". `notes` gets warnings."""
    from zactor.stateful.checks.stored_state import objection, warnings_of  # it brings the simulator along

    with within(environment_of(topology, instance)):
        notes += warnings_of(instance, {"": copy})
        return objection(instance, {"": copy})


def folders_of(home: Home, topology: Topology, node: str) -> list[Path]:
    """Return the state folders of a node's processes, or an empty list if any process runs on another host.

    The check needs all folders of the node, and does not copy folders from other hosts.
    """
    if any(process.host and any(each.node == node for each in process.instances) for process in topology.processes):
        return []
    own = home.state / node
    if not own.is_dir():
        return []
    return [own, *(each for each in own.iterdir() if each.name.isdecimal())]  # with replicas or without, as it last ran


def objection_in_folders(home: Home, topology: Topology, instance: Instance, notes: list[str]) -> str:
    """Return why the imported code of a node with keys or copies does not fit the state in its folders, or "".

    Warnings are added to `notes`.
    """
    from zactor.stateful.checks.stored_entities import objection_of_folders  # it brings the simulator along

    folders = folders_of(home, topology, instance.node)
    if not folders:
        return ""
    try:
        with within(environment_of(topology, instance)):
            return objection_of_folders(instance, folders, notes, opens_keyless=dropped_fields.is_counting())
    except (Corrupt, OSError):  # the launcher checks the folders next, and names the choices
        return ""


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
