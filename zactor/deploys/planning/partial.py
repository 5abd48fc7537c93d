"""The releases of `up`, `restart` and `start`, which give only some processes the user's present files."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec import UNSET
from msgspec.structs import replace

from zactor.deploys.checks.new_code import CodeSurvey, changed_processes
from zactor.deploys.releases.dropped import with_dropped_of, without_revived
from zactor.deploys.rollout.changes import NodeChange, listing
from zactor.errors import UserError
from zactor.topology.model import Process, Reload, Topology, with_code


def without_code(wanted: Topology) -> Topology:
    """Return a topology for a launcher that keeps no code."""
    return wanted.with_processes(replace(each, code=UNSET) for each in wanted.processes)


def for_changes(wanted: Topology, running: Topology, changes: Sequence[NodeChange], survey: CodeSurvey) -> Topology:
    """Return the topology of a plain `up`: only the processes in which a node starts have the code in view.

    A process that goes on with changed files keeps its code. If it gets a new node, it has to restart.
    """
    before = running.processes_by_name()
    leaving = {each.node for each in changes if each.sign in "-~"}
    starting = {each.node for each in changes if each.sign in "+~"}
    touched = wanted.processes_with(starting)
    going = [each for each in touched if each.name in before and _goes_on(before[each.name], leaving, survey, running)]
    changed = _changed(survey, wanted.with_processes(going))
    processes = []
    with_new_code = set()
    for process in wanted.processes:
        old = before.get(process.name, process)
        gets_a_node = not set(process.instance_names).issubset(old.instance_names)
        result = process
        if process.name in changed and gets_a_node:
            because = (
                "a node is added to its process, which therefore loads the new code in "
                f"{listing(changed[process.name])}"
            )
            result = replace(process, reload=Reload(process.code or "", because))
        elif process.name in changed or process not in touched:
            result = replace(process, code=old.code)
        processes.append(result)
        if process in touched and result.code == process.code:
            with_new_code.add(process.name)
    return without_revived(with_dropped_of(running, wanted.with_processes(processes)), with_new_code)


def for_nodes(
    running: Topology, code: str, names: Collection[str], survey: CodeSurvey, *, is_restart: bool, is_whole: bool
) -> tuple[Topology, dict[str, str]]:
    """Return the topology after a restart or a start of these instances with the code in view.

    Also return that code for each process that gets it without a restart, since it has imported no changed file: a
    process with one of the instances, and with `is_whole` every process.
    """
    touched = running.processes_with(names)
    ending = set(names) if is_restart else set()
    started = {each.name for each in touched if not _goes_on(each, ending, survey, running)}
    others = [each for each in (running.processes if is_whole else touched) if each.name not in started]
    going = [each for each in others if each.name in survey.reports and each.code != code]
    changed = _changed(survey, running.with_processes(going))
    codes = {each.name: code for each in going if each.name not in changed}
    try:
        return without_revived(with_code(running, code, started | codes.keys()), started), codes
    except UserError as problem:
        raise UserError(f"nothing was changed: {problem}") from None


def _goes_on(process: Process, ending: Collection[str], survey: CodeSurvey, running: Topology) -> bool:
    """Return whether a process lives on when the instances `ending` have stopped."""
    is_there = survey.unknown.get(process.name) != "gone"
    return is_there and any(name not in ending for name in survey.running_in(process, running))


def _changed(survey: CodeSurvey, topology: Topology) -> dict[str, list[str]]:
    """Return the processes with changed files. A process that does not say which it has imported counts as one."""
    silent = {each.name: ["its files"] for each in topology.processes if each.name not in survey.reports}
    try:
        return silent | changed_processes(survey, topology)
    except UserError:  # a file cannot be imported, so it differs from the running code
        return {each.name: ["its files"] for each in topology.processes}
