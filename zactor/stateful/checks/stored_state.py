"""Opens copies of stored state with new code, in a virtual world: a durable node's state, or a sample of entities."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Collection, Iterable, Mapping
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from zactor.actor import Actor
from zactor.clients.topology_client import TopologyClient
from zactor.errors import Refused
from zactor.kernel.addresses import Sharding
from zactor.kernel.cell import Cell
from zactor.kernel.runtime import class_of
from zactor.live.home.folders import command_name
from zactor.sim.virtual import Virtual
from zactor.stateful.durable.client import copy_of
from zactor.stateful.durable.entries import ATTRIBUTES, DELETED, RUN_SHAPES, Entries, name_of
from zactor.stateful.durable.export import read_copy
from zactor.stateful.durable.journaled import JournaledActor
from zactor.stateful.durable.refusals import unhandled_timer_text, unknown_timer_in
from zactor.stateful.durable.steps import STEPS, check_steps
from zactor.stateful.durable.timers import DECLARED, timers_in
from zactor.stateful.entities.client import shard_addresses
from zactor.stateful.entities.messages import KeyPage, ListKeys, NoSuchEntity
from zactor.stateful.entities.runtime import runtime_in
from zactor.stateful.introspection.outlines import outline_of, used_attributes
from zactor.stateful.sql.run_columns import is_run
from zactor.stateful.sql.scans.pages import split_attributes
from zactor.stateful.workflows.history import HEADER
from zactor.stateful.workflows.workflow import Workflow
from zactor.topology.instances import add_instance
from zactor.topology.model import Instance
from zactor.topology.plugins import registry
from zactor.values.storing import droppable_fields
from zactor.values.texts.text import one_line
from zactor.values.wire.codec import decode_any

SAMPLE_COUNT = 1000
SAMPLE_SIZE_MAX = 128 << 20
"""The most entities in a sample, and the bytes after which no further entity is read."""

START_S = 3600
"""Virtual seconds for the new code to start."""


async def sample_of(client: TopologyClient, node: str, timeout_s: float) -> dict[str, bytes]:
    """Return copies of some entities of a running node, by their keys. Raises `Failure`."""
    if not client.book.sharded[node]:
        with contextlib.suppress(NoSuchEntity):
            return {"": await copy_of(client, node, timeout_s)}
        return {}
    ask = partial(client.ask, timeout_s=timeout_s)
    shards = await shard_addresses(ask, node)
    pages = await asyncio.gather(*(ask(shard, ListKeys(limit=SAMPLE_COUNT)) for shard in shards))
    keys = [key for page in pages for key in page.keys]
    chosen = set(random.sample(keys, min(len(keys), SAMPLE_COUNT)))
    copies: dict[str, bytes] = {}
    size = 0

    async def read(page: KeyPage) -> None:
        nonlocal size
        for key in chosen.intersection(page.keys):  # in turn: a shard keeps one copy in flight for each client
            if size > SAMPLE_SIZE_MAX:
                return
            with contextlib.suppress(NoSuchEntity):  # it was erased meanwhile
                copies[key] = await copy_of(client, f"{node}:{key}", timeout_s)
                size += len(copies[key])

    await asyncio.gather(*map(read, pages))
    return copies


class NoStart(Exception):
    """New code does not start at all. The text says why."""


def objection(instance: Instance, copies: dict[str, bytes]) -> str:
    """Return why the code of a node cannot open a sample of copies, or "". A node without keys has the key ""."""
    name = instance.node if instance.sharding else instance.name
    try:
        refusals = refusals_of(instance, copies)
    except NoStart as problem:
        return str(problem)
    if not refusals:
        return ""
    key, because = next(iter(refusals.items()))
    if not key:
        return f"the code of {name} cannot load the node's stored state: {because}{hint_for_timers(name, because)}"
    share = f"{len(refusals):,} of the {len(copies):,} checked entities fail"
    return f"the code of {name} cannot load the stored state of {one_line(f'{name}:{key}')} ({share}): {because}"


def refusals_of(instance: Instance, copies: dict[str, bytes]) -> dict[str, str]:
    """Open each copy with the code of a node. Return the reason for each failure, by the key of the copy.

    The code runs in a virtual world, so no message leaves. Raises `NoStart`, and `UserError` for a class that cannot be
    loaded.
    """
    name = instance.name
    if instance.sharding:
        name = instance.node
        instance = replace(instance, name=name, sharding=Sharding(shards=1))
    virtual = Virtual()
    kernel = virtual.add("trial")
    add_instance(kernel.life, instance)
    cell = kernel.cells[name]
    virtual.publish()
    kernel.life.start_node(cell)
    virtual.run(START_S, until=lambda: cell.state != "starting" and (cell.state != "ready" or _is_loaded(cell)))
    if cell.state != "ready" or not _is_loaded(cell):
        raise NoStart(f"the code of {name} does not start: {cell.last_error or cell.state}")
    refusals = {}
    for key in sorted(copies):  # the world stands still from here on
        try:
            _restore(cell, key, read_copy(copies[key]))
        except Refused as problem:
            refusals[key] = str(problem)
        droppable_fields.count(droppable_fields.place_text("entities" if key else "the state", name), key)
    return refusals


def _is_loaded(cell: Cell) -> bool:
    """Return whether a node is ready to take a copy. A node with shards has to load a shard first."""
    return cell.sharding is None or any(shard.is_loaded for shard in runtime_in(cell).shards.values())


def _restore(cell: Cell, key: str, entries: Entries) -> None:
    """Give a node, or one of its entities, the state of a copy, and check its steps. Raises `Refused`."""
    if isinstance(cell.durable, JournaledActor):
        cell.durable.restore(entries)
        check_steps(cell.actor)
        _check_timers(cell, entries)
        return
    shards = runtime_in(cell).shards
    try:
        entity = shards[0].entity(key)
        entity.restore(entries)
        check_steps(entity.actor)
        _check_timers(cell, entity.entries)
    finally:
        shards[0].leave()


def _check_timers(cell: Cell, entries: Entries) -> None:
    """In a return, raise `Refused` for a timer that the earlier code has no handler for, and would park."""
    if not droppable_fields.is_counting():
        return
    for timer in timers_in(entries).values():
        wire = entries.opaque(timer.kept).name
        if timer.sort < DECLARED and wire not in cell.wires:
            raise Refused(unhandled_timer_text(name_of(timer.kept), cell.kind.__name__))


def hint_for_timers(node: str, because: str) -> str:
    """Return a line that says how to remove the timers that a refusal names, or ""."""
    message = unknown_timer_in(because)
    if not message:
        return ""
    command = f"{command_name()} state timers {node}"
    return (
        f"\nlist the stored timers with `{command}`, and remove those that send the message {message} with "
        f"`{command} --remove {message}`"
    )


# --- stored values that new code would open, and then never read
# - An attribute has a new name, and no `upgrade` names the old one. Rename `self.total` to `self.hits`: `hits` gets its
#   default, and nobody reads `total`. Each half alone is harmless, since an attribute may be added or left unused. So
#   only a state with both halves is refused. Nobody declares attributes, so the code says which are in use. A class
#   that computes the names of attributes, as for `setattr`, may use any attribute, and passes.
# - A keyed actor has become a workflow, or the other way round. Both store entities in the same way, so the node
#   starts. But a workflow reads no attribute of an actor, and an actor continues no run.
#
# Only new code is refused: earlier deploys may have left the state so, and unchanged code has to start.
_ADVICE = (
    "Put the old class back, and run the new class in a node with a different name; or delete them with "
    "`up --discard-state NODE`"
)


class FormSample:
    """Keeps one entity for each set of stored attributes, for `objection_to_unread`.

    A few entities may have an attribute that no sample shows. Its new name is in no entity, so the search goes on
    while the class has an attribute that none has stored.
    """

    def __init__(self, instance: Instance) -> None:
        kind = registry.find(instance.kind, Path(instance.folder))
        self._unseen = {*outline_of(kind).columns, *outline_of(kind).tables} if has_attributes(kind) else set()
        self._forms: dict[frozenset[str], tuple[str, bytes]] = {}
        self._count = 0

    def add(self, key: str, copy: bytes) -> None:
        names = frozenset(_attributes_in(read_copy(copy)))
        self._forms.setdefault(names, (key, copy))
        self._unseen -= names
        self._count += 1

    def has_each_attribute(self) -> bool:
        return not self._unseen

    def is_enough(self) -> bool:
        return self.has_each_attribute() and self._count >= SAMPLE_COUNT

    def copies(self) -> dict[str, bytes]:
        return dict(self._forms.values())


def objection_to_unread(instance: Instance, copies: Mapping[str, bytes]) -> str:
    """Return why the code of a node would leave values in some of these copies unread, or ""."""
    kind = registry.find(instance.kind, Path(instance.folder))
    name = instance.node if instance.sharding else instance.name
    states = {key: read_copy(copies[key]) for key in sorted(copies)}
    stored = {key: _attributes_in(entries) for key, entries in states.items()}
    anywhere = set().union(*stored.values())
    for key, entries in states.items():
        if because := _why_orphaned(kind, entries) or why_renamed(kind, stored[key], anywhere, _deleted_in(entries)):
            return f"{one_line(f'{name}:{key}') if key else name}: {because}"
    return ""


def _attributes_in(entries: Entries) -> list[str]:
    return [name for name in split_attributes(entries.values[ATTRIBUTES]) if name != STEPS]


def _deleted_in(entries: Entries) -> list[str]:
    return decode_any(entries.values[DELETED]) if DELETED in entries.values else []


def why_renamed(kind: type[Actor], stored: Collection[str], anywhere: Collection[str], deleted: Collection[str]) -> str:
    """Return why a class seems to have renamed one of the `stored` attributes of a state, or "".

    An attribute that only handlers set is new unless it is stored `anywhere`, in any state of the node.
    """
    # In a return, an unused attribute is one of newer code.
    if not has_attributes(kind) or droppable_fields.is_counting() or (used := used_attributes(kind)) is None:
        return ""
    outline = outline_of(kind)
    own = (*outline.columns, *outline.tables)
    unused = [name for name in stored if name not in {*used, *own, *outline.settings}]
    new = [name for name in outline.started if name not in stored and name not in deleted]
    new = new or [name for name in own if name not in anywhere and name not in deleted]
    if not unused or not new:
        return ""
    return (
        f"{kind.__name__} no longer uses the stored {_listed(unused)}, and {_listed(new)} begins with a default, as "
        f"after a rename; give {kind.__name__} version={outline.version + 1} and an `upgrade` that moves or deletes "
        "the old value"
    )


def has_attributes(kind: type[Actor]) -> bool:
    """Return whether a class sets an attribute that is stored. A workflow stores none."""
    return not class_of(kind).is_workflow and bool(outline_of(kind).columns or outline_of(kind).tables)


def _listed(names: list[str]) -> str:
    return ", ".join(f"self.{name}" for name in names)


def may_have_orphans(kind: type[Actor], shared: Iterable[bytes]) -> bool:
    """Return whether any shared entries belong to a workflow while `kind` is an actor, or the other way round."""
    return any((RUN_SHAPES in decode_any(each)) != issubclass(kind, Workflow) for each in shared)


def _why_orphaned(kind: type[Actor], entries: Entries) -> str:
    """Return why an entity is out of reach for a class, or ""."""
    attributes = entries.values[ATTRIBUTES]
    stored = split_attributes(attributes).keys() - {STEPS}
    is_workflow = issubclass(kind, Workflow)
    if is_workflow and stored and HEADER not in stored:
        return (
            f"a keyed actor stored this entity, but {kind.__name__} is a Workflow: such entities can no longer"
            " be reached. "
            f"{_ADVICE}"
        )
    if not is_workflow and is_run(attributes):
        return (
            f"this entity is a workflow run, but {kind.__name__} is not a Workflow: such runs can no longer be "
            f"reached. {_ADVICE}"
        )
    return ""
