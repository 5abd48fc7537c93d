"""The first check of new code: the code can be imported, and fits the settings and links of its nodes."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from pathlib import Path

from zactor.actor import Actor, describe
from zactor.errors import UserError
from zactor.home.folders import command_name
from zactor.plugins import registry
from zactor.plugins.apart import import_as_launched, within
from zactor.topology.instances import change_of, kinds_in
from zactor.topology.model import GET_RESULT, Instance, Process, Topology
from zactor.topology.settings import convert_settings
from zactor.tracing.variables import SETUP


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
        if load is not None:
            with within(process.environment):
                load(instance.settings)
    return kinds


def check_fit(topology: Topology, kinds: dict[str, type[Actor]]) -> None:
    """Raise `UserError` if the new class of an instance does not fit the running topology's settings or links."""
    for process, instance in _one_of_each_node(topology, kinds):
        with within(process.environment):
            problem = next(_misfits(topology, instance, kinds[instance.name]), "")
        if problem:
            hint = f"if that is meant, call `{command_name()} up` with the file"
            raise UserError(f"{instance.node}: {problem}; {hint}")


def _one_of_each_node(topology: Topology, names: Collection[str]) -> Iterator[tuple[Process, Instance]]:
    """Yield the named instances with their processes, but only one replica of a node for each process."""
    for process in topology.processes:
        for instance in {each.node: each for each in process.instances if each.name in names}.values():
            yield process, instance


def _misfits(topology: Topology, instance: Instance, kind: type[Actor]) -> Iterator[str]:
    if change := change_of(kind, instance):
        yield f"{kind.__name__} is {change}"
    is_workflow = GET_RESULT in kind._wires
    if instance.keyed and is_workflow != topology.nodes[instance.node].is_workflow:
        yield f"{kind.__name__} is {'a workflow now' if is_workflow else 'no longer a workflow'}"
    for problem in convert_settings(kind, instance.settings)[1]:
        yield f"settings.{'.'.join(map(str, problem.path))}: {problem.message.rstrip('.')}"
    links = describe(kind).links
    for role, targets in instance.links.items():
        if targets and role not in links:
            yield f"{kind.__name__} has no link {role} any more"
    for role, link in links.items():
        if not link.optional and not link.many and not instance.links.get(role):
            yield f"{kind.__name__} needs the link {role}, which the running topology lacks"
