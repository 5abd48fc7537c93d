"""`restart`: finds the nodes with changed code, and those of the selected nodes that get new code."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

import typer
from msgspec.structs import replace

from zactor.cli.common import say
from zactor.errors import Refused, UserError
from zactor.home.folders import command_name
from zactor.launchers.changes import listing
from zactor.plugins.apart import apart
from zactor.topology.model import Topology
from zactor.topology.placement import is_inline
from zactor.upgrades.new_code import SILENT, CodeSurvey, changed_processes, how_to_load
from zactor.values.text import harmless


def has_pods(topology: Topology) -> bool:
    """Return whether a topology runs in Kubernetes, where code comes with an export and not with a restart."""
    return any(host.pod for host in topology.hosts.values())


def changed_nodes(topology: Topology, survey: CodeSurvey) -> list[str]:
    """Show and return the instances whose processes run old code. Raises `UserError` and `Refused`."""
    if has_pods(topology):
        raise UserError(f"pods get new code with their manifests: {command_name()} export kubernetes")
    if is_inline(topology):
        raise UserError(f"{topology.name} runs inline, in one process; load new code with: {how_to_load(topology)}")
    for process in topology.processes:
        state = survey.unknown.get(process.name)
        names = " ".join(survey.running_in(process, topology))
        if names and state in SILENT:
            hint = f"try again, or first: {command_name()} restart {names}"
            raise Refused(f"nothing was changed: {process.name} does not answer, so its code is unknown; {hint}")
        if names and state == "away":
            say(f"the host of {process.name} does not answer, so old code may go on there; call this again later")
        elif names and state == "gone":
            say(f"{process.name} is gone, and gets its present code by: {command_name()} start {names}")
    try:
        changed = changed_processes(survey, topology)
    except UserError as problem:
        raise Refused(f"nothing was changed: {problem}") from None
    found = []
    for process in (each for each in topology.processes if each.name in changed):
        for name in survey.running_in(process, topology):
            typer.echo(harmless(f"~ {name}: new code in {listing(changed[process.name])}"))
            found.append(name)
    return found


def warn_of_new_classes(topology: Topology) -> None:
    """Name the classes of a Python file's topology that have no node, since only `up` adds nodes."""
    file = Path(topology.folder, Path(topology.file).name)
    if file.suffix != ".py":
        return
    from zactor.topology.python_file import node_names

    try:
        missing = [name for name in apart(node_names, file) if name not in topology.nodes]
    except UserError as problem:
        say(f"the classes of {file.name} are no topology any more: {problem}")
        return
    if missing:
        hint = f"for that, call `{command_name()} up --code {file.name}` with the flags that you gave before"
        say(f"{file.name} also has {listing(missing)}, and a restart starts no new node; {hint}")


def reloaded_among(topology: Topology, names: Collection[str], survey: CodeSurvey) -> list[str]:
    """Return the instances that get a new process, and so new code. Warn of the instances that keep old code."""
    if has_pods(topology) or is_inline(topology):
        return []
    reloaded = []
    staying = []
    for process in topology.processes:
        chosen = [each.name for each in process.instances if each.name in names]
        if process.name in survey.reports and set(survey.running_in(process, topology)).difference(names):
            if chosen:
                staying.append(process)
        else:
            reloaded += chosen
    try:
        outdated = list(changed_processes(survey, replace(topology, processes=tuple(staying))))
    except UserError:  # a file cannot be imported, so it differs from the running code
        outdated = [process.name for process in staying]
    for name in outdated:
        say(f"process {name} keeps its old code, while other nodes go on in it; for new code: {how_to_load(topology)}")
    return reloaded
