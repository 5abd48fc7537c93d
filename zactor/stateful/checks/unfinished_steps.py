"""Finds the stopped durable actors whose journals have unfinished steps, so that new code is tried on these steps.

A durable actor checks the rest of its state itself, when it starts. But a step that cannot go on does not prevent the
start, and would be noticed too late.
"""

from __future__ import annotations

from pathlib import Path

from zactor.errors import Corrupt
from zactor.home.folders import Home
from zactor.stateful.durable import homefiles
from zactor.stateful.durable.entries import Entries
from zactor.stateful.durable.export import write_copy
from zactor.stateful.durable.journals import journals_in
from zactor.stateful.durable.steps import StepDue, has_unfinished_steps
from zactor.topology.model import Topology


def copies_with_steps(home: Home, topology: Topology, names: list[str]) -> dict[str, bytes]:
    """Return a copy of the state of each named actor that has an unfinished step. Actors on other hosts are skipped."""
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
