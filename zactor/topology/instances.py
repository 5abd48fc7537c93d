"""Creates actors from the instances of a topology, in the same way for every world."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from pathlib import Path

from zactor.actor import Actor, describe
from zactor.errors import UserError
from zactor.kernel.actors.life import Lifecycle
from zactor.topology.imports import Imports
from zactor.topology.model import Instance, Process, Topology
from zactor.topology.plugins import registry
from zactor.topology.plugins.apart import import_as_launched
from zactor.topology.plugins.settings import typed_settings
from zactor.topology.shared_modules import check_here
from zactor.values.storing import droppable_fields

DURABLE_NOW = "durable now"


def workflows_in(topology: Topology) -> dict[str, Instance]:
    """Return the first instance of each workflow, by the name of its node."""
    nodes = {name for name, node in topology.nodes.items() if node.is_workflow}
    return {each.node: each for each in reversed(topology.instances) if each.node in nodes}


def kinds_in(processes: Iterable[Process], names: Collection[str] | None = None) -> dict[str, type[Actor]]:
    """Return the class of each instance in `names`, or of all. Each class is imported with its process's environment.

    Commands call this in a throwaway process: see `zactor.topology.plugins.apart`. Raises `UserError`.
    """
    found: dict[str, type[Actor]] = {}
    processes = list(processes)
    for path in {each.import_path for each in processes}:
        import_as_launched(path)
    imports = Imports()
    for process in processes:
        chosen = [each for each in process.instances if names is None or each.name in names]
        droppable_fields.accepted.update(*(each.dropped_fields or () for each in chosen))
        known = {each.kind: Path(each.folder) for each in chosen}
        kinds = {kind: imports.find(kind, folder, process.environment) for kind, folder in known.items()}
        found |= {each.name: kinds[each.kind] for each in chosen}
    return found


def add_instance(
    life: Lifecycle, instance: Instance, kind: type[Actor] | None = None, *, is_launched: bool = False
) -> None:
    """Create the actor of an instance in a kernel. `kind` is its class, if already known. Raises `UserError`.

    `is_launched` says that a launcher keeps track of the actor's state, and so must know that the class is durable.
    """
    check_here(instance)
    if instance.dropped_fields:
        droppable_fields.accepted.update(instance.dropped_fields)
    kind = kind or registry.find(instance.kind, Path(instance.folder))
    change = change_of(kind, instance)
    if change and (is_launched or change != DURABLE_NOW):  # clients would repeat asks, or address it wrongly
        raise UserError(
            f"{kind.__name__} is {change}; if you intend that, call `zactor up` with the topology file. A restart is "
            "not enough to change whether a class is durable or keyed (one actor per key)"
        )
    roles = describe(kind).links
    life.add(
        instance.name,
        kind,
        typed_settings(kind, instance.settings),
        {role: names if roles[role].many else names[0] for role, names in instance.links.items() if names},
        None if instance.restart is None else instance.restart.supervision(),
        stop_timeout_ns=instance.stop_within_ns or None,
        mailbox_size=instance.mailbox,
        drops={target: said == "drop" for target, said in instance.overflow.items()},
        sharding=instance.sharding or None,
    )
    life.add_topics(instance.name, instance.topics.subscriptions, instance.topics.subscribers, instance.topics.keep)


def change_of(kind: type[Actor], instance: Instance) -> str:
    """Return how a class has changed in being durable or keyed since the topology's check, as "keyed now"; or ""."""
    if kind._durability is None:
        return "no longer durable" if instance.has_durable_state else ""
    if kind._durability.is_keyed == bool(instance.keyed):
        return "" if instance.has_durable_state else DURABLE_NOW
    return "no longer keyed" if instance.keyed else "keyed now"
