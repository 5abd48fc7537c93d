"""Finds the instances and the processes that `start` and `restart` concern."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from zactor.deploys.checks.new_code import SILENT, CodeSurvey, changed_processes, how_to_load
from zactor.deploys.rollout.changes import listing
from zactor.errors import Refused, UserError
from zactor.launchers.control import chosen
from zactor.live.home.folders import Home, LockFile, command_name
from zactor.topology.model import Process, Topology
from zactor.topology.placement import is_inline


def renewals_of(running: Topology, wanted: Topology, meant: list[str]) -> tuple[Process, ...]:
    """Return the processes whose environment, secrets or dropped fields change, with their `meant` instances."""
    pairs = zip(running.processes, wanted.processes, strict=True)
    return wanted.with_processes(new for old, new in pairs if replace(new, code=old.code) != old).cut_to(meant)


def meant_instances(
    home: Home, lock: LockFile, nodes: list[str], *, is_strict: bool
) -> tuple[Topology | None, list[str]]:
    """Return the running topology, and the instances that the words in `nodes` select.

    For a wrong word this returns no topology, and the launcher reports the error. With `is_strict` it raises
    `UserError`.
    """
    try:
        running = home.read_run(lock.run)
        return running, chosen(nodes, running.homes())
    except (FileNotFoundError, UserError):  # the launcher has just started, or a word selects no node
        if is_strict:
            raise
    return None, []


def with_renewed(running: Topology, changed: tuple[Process, ...]) -> Iterator[Process]:
    """Yield the processes of the running topology, with the environments and the instances that `changed` has."""
    renewals = {process.name: process for process in changed}
    for process in running.processes:
        new = renewals.get(process.name, process)
        instances = {each.name: each for each in (*process.instances, *new.instances)}
        yield replace(process, environment=new.environment, taken=new.taken, instances=tuple(instances.values()))


def reloaded_among(topology: Topology, names: Collection[str], survey: CodeSurvey) -> list[str]:
    """Return the instances that get a new process, and so new code.

    Raises `Refused` if another one of the instances would start with outdated code.
    """
    if topology.has_pods:
        return []
    reloaded = []
    staying = []
    for process in topology.processes:
        chosen = [name for name in process.instance_names if name in names]
        goes_on = is_inline(topology) or set(survey.running_in(process, topology)).difference(names)
        if chosen and goes_on and survey.unknown.get(process.name) in SILENT:
            raise Refused(
                f"nothing was changed: the process {process.name} does not answer, so zactor cannot tell which code "
                f"it runs. Try again, or restart all its nodes: {command_name()} restart "
                + " ".join(process.instance_names)
            )
        if process.name in survey.reports and goes_on:
            if chosen:
                staying.append(process)
        else:
            reloaded += chosen
    try:
        outdated = list(changed_processes(survey, topology.with_processes(staying)))
    except UserError:  # a file cannot be imported, so it differs from the running code
        outdated = [process.name for process in staying]
    if outdated:
        raise Refused(
            f"nothing was changed: the code of the process {listing(outdated)} has changed, but the process would go "
            f"on with its old code; load the new code with {how_to_load(topology)}"
        )
    return [] if is_inline(topology) else reloaded
