"""Finds the processes whose files have changed since they were imported, and tries the import of the new code."""

from __future__ import annotations

import asyncio
import contextlib
import importlib.util
import os
import warnings
from collections.abc import Collection, Iterator
from pathlib import Path

import msgspec

from zactor.actor import Actor, describe
from zactor.clients.node_states import SILENT as SILENT
from zactor.clients.node_states import report_of, states
from zactor.clients.topology_client import TopologyClient
from zactor.deploys.checks.reported_files import changed_files_of, files_here
from zactor.deploys.code import kept_code
from zactor.deploys.code.loaded_code import changed_files, checksum_of
from zactor.deploys.rollout.changes import NodeChange, listing
from zactor.errors import Failure, UserError
from zactor.kernel.formats.machine_calls import machine_of
from zactor.kernel.formats.reports import CodeReport
from zactor.live.home.folders import Home, command_name
from zactor.telemetry.variables import SETUP
from zactor.topology.instances import change_of, kinds_in, workflows_in
from zactor.topology.model import GET_RESULT, Instance, Process, Topology
from zactor.topology.placement import is_inline
from zactor.topology.plugins import registry
from zactor.topology.plugins.apart import apart, import_as_launched, within
from zactor.topology.plugins.settings import convert_settings

PATIENCE_S = 2.0
"""Extra seconds for a busy process to answer. A process that hangs must not delay the command that repairs it."""


class CodeSurvey(msgspec.Struct):
    """What the processes of a running topology report about their code, by process name."""

    reports: dict[str, CodeReport]
    """The reports of the processes that answer."""
    unknown: dict[str, str]
    """The states of the other processes, such as `hung` or `gone`."""
    stopped: set[str]
    """The nodes that a command has stopped."""
    ready: set[str] = set()
    """The nodes that have started."""

    def running_in(self, process: Process, topology: Topology) -> list[str]:
        """Return the instances of a process that are meant to run, without the process's clock."""
        own = (each.name for each in process.instances if each.node in topology.nodes)
        return [name for name in own if name not in self.stopped]


def survey_code(home: Home, patience_s: float = PATIENCE_S) -> CodeSurvey:
    """Ask all processes which code they have loaded. A busy process is asked again, with `patience_s` to answer.

    Raises `UserError` if a process is too old, since a node that is started now could not work beside it.
    """

    async def work() -> CodeSurvey:
        async with TopologyClient(home) as client:
            rows, in_order = await states(client)  # the book may change until this returns
            answers = dict(zip(client.book.processes, in_order, strict=True))

            async def ask_again(process: str) -> None:
                with contextlib.suppress(Failure):  # the process keeps its silent state
                    answers[process] = await report_of(client, process, patience_s)

            await asyncio.gather(*(ask_again(name) for name in answers if answers[name].get("state") in SILENT))
            client.check_releases()
            reports: dict[str, CodeReport] = {name: each for name, each in answers.items() if "state" not in each}
            unknown = {name: each["state"] for name, each in answers.items() if "state" in each}
            ready = {row["node"] for row in rows if row["state"] == "ready"}
            return CodeSurvey(reports, unknown, set(client.book.stopped), ready)

    return asyncio.run(work())


def changed_processes(survey: CodeSurvey, topology: Topology) -> dict[str, list[str]]:
    """Return the processes with changed files, each with the files' names. Raises `UserError` for a bad import."""
    changed = changed_files_of(topology.processes, survey.reports)
    by_modules: dict[str, dict[str, int]] = {}
    for process in topology.processes:
        report = survey.reports.get(process.name, {})
        # A host has its installed packages in another place.
        if report.get("code") and process.host:
            by_modules[process.name] = report["code"]
    if by_modules:
        for name, files in apart(_changed_modules, topology, by_modules).items():
            changed[name].update(files)
    return {name: sorted(files) for name, files in changed.items() if files}


def changed_paths(survey: CodeSurvey, topology: Topology, names: Collection[str]) -> list[str]:
    """Return the files that have changed since the processes of these instances imported them."""
    imported: set[tuple[str, int | None]] = set()
    for process in topology.processes_with(names):
        imported.update(files_here(process, survey.reports.get(process.name, {})).items())
    return sorted({path for path, theirs in imported if checksum_of(path) not in (theirs, None)})


def remove_bytecode(paths: Collection[str]) -> None:
    """Remove the cached bytecode of these files: Python would miss a change of the same size in the same second."""
    for path in (each for each in paths if each.endswith(".py") and not kept_code.is_kept(each)):
        with contextlib.suppress(OSError):
            os.unlink(importlib.util.cache_from_source(path))


def syntax_errors(paths: Collection[str]) -> Iterator[str]:
    """Yield a line for each file that does not compile. No other check sees a module that only a handler imports."""
    for path in paths:
        try:
            with warnings.catch_warnings(action="ignore"):
                compile(kept_code.read_bytes(path), path, "exec", dont_inherit=True)
        except SyntaxError as error:
            yield f"{path}:{error.lineno or 1}: {type(error).__name__}: {error.msg}"
        except (OSError, ValueError) as error:
            yield f"{path}: {error}"


def _changed_modules(topology: Topology, theirs: dict[str, dict[str, int]]) -> dict[str, list[str]]:
    import_code(topology, [name for name, process in topology.homes().items() if process in theirs])
    return {name: changed_files(checksums) for name, checksums in theirs.items()}


def new_code(survey: CodeSurvey, topology: Topology) -> tuple[list[NodeChange], str]:
    """Return the restarts by which `up` gives workflows their new code, and a note about other nodes with old code."""
    workflows = workflows_in(topology)
    changed = changed_processes(survey, topology)
    restarts: list[NodeChange] = []
    others: dict[str, None] = {}
    silent: dict[str, None] = {}
    for process in topology.processes:
        own = [each for each in process.instances if each.node in topology.nodes]
        cause = next((each for each in own if each.node in workflows), None)
        if survey.unknown.get(process.name) in SILENT:
            silent |= dict.fromkeys(each.node for each in own)
        elif process.name in changed and cause is None:
            others |= dict.fromkeys(each.node for each in own if each.name not in survey.stopped)
        elif process.name in changed and cause is not None:
            for each in own:  # only a new process has new code
                text = f"new code in {listing(changed[process.name])}"
                if each.node not in workflows:
                    text = f"its process loads the new code of {cause.name}"
                restarts.append(NodeChange("~", each.name, text))
    notes = []
    if others:
        notes.append(
            f"{', '.join(others)}: still running the old code. To load the new code, run {how_to_load(topology)}"
        )
    if silent:
        notes.append(f"{', '.join(silent)}: no answer, so zactor cannot tell whether the old code is still running")
    return restarts, ". ".join(notes)


def how_to_load(topology: Topology) -> str:
    """Return the command that gives the nodes of a running topology their new code."""
    if is_inline(topology):
        return f"`{command_name()} down`, then `{command_name()} up`"
    return f"`{command_name()} restart --changed`"


def import_code(topology: Topology, names: Collection[str]) -> dict[str, type[Actor]]:
    """Import the classes of some instances, their `setup`, and the code that their settings name, such as an ASGI app.

    Commands call this in a throwaway process. Raises `UserError`.
    """
    for process, instance in _one_of_each_node(topology, names):
        import_as_launched(process.import_path)
        if setup := process.environment.get(SETUP):
            with within(process.environment):
                registry.load(setup, Path(instance.folder))
    kinds = kinds_in(topology.processes, names)
    for process, instance in _one_of_each_node(topology, kinds):
        load = getattr(kinds[instance.name], "_import_code", None)
        with within(process.environment):
            machine_of(kinds[instance.name], instance.settings)
            if load is not None:
                load(instance.settings)
    return kinds


def check_fit(topology: Topology, kinds: dict[str, type[Actor]]) -> None:
    """Raise `UserError` if the new class of an instance does not fit the running topology's settings or links."""
    for process, instance in _one_of_each_node(topology, kinds):
        with within(process.environment):
            problem = next(_misfits(topology, instance, kinds[instance.name]), "")
        if problem:
            hint = f"If you intend this change, run `{command_name()} up` with a topology file that fits the new code"
            raise UserError(
                f"the new code of the node {instance.node} does not fit the running topology: {problem}. {hint}"
            )


def _one_of_each_node(topology: Topology, names: Collection[str]) -> Iterator[tuple[Process, Instance]]:
    """Yield the named instances with their processes, but only one replica of a node for each process."""
    for process in topology.processes:
        for instance in {each.node: each for each in process.instances if each.name in names}.values():
            yield process, instance


def _misfits(topology: Topology, instance: Instance, kind: type[Actor]) -> Iterator[str]:
    if change := change_of(kind, instance):
        yield f"the class {kind.__name__} is {change}"
    is_workflow = GET_RESULT in kind._wires
    if instance.keyed and is_workflow != topology.nodes[instance.node].is_workflow:
        yield f"the class {kind.__name__} is {'a workflow now' if is_workflow else 'no longer a workflow'}"
    for problem in convert_settings(kind, instance.settings)[1]:
        yield f"settings.{'.'.join(map(str, problem.path))}: {problem.message.rstrip('.')}"
    links = describe(kind).links
    for role, targets in instance.links.items():
        if targets and role not in links:
            yield f"the class {kind.__name__} no longer has the link `{role}`"
    for role, link in links.items():
        if not link.optional and not link.many and not instance.links.get(role):
            yield f"the class {kind.__name__} needs the link `{role}`, which the running topology does not set"
