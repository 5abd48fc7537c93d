"""The seams by which a stage runs durable classes, entities and workflows.

The plugin for pytest loads in every project. So a stage asks these seams only for a durable class or a sharded node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import msgspec

from zactor.actor import Actor
from zactor.kernel.cell import Cell
from zactor.kernel.scheduler import Kernel
from zactor.message import Message
from zactor.seams import Seam
from zactor.sim.launcher import SimLauncher
from zactor.sim.world import Simulation
from zactor.topology.model import Instance
from zactor.topology.trials import Fault


class StagedEntities(msgspec.Struct, frozen=True):
    """Places the nodes with keys or copies on a stage, and finds their entities."""

    node_keys: Callable[[type[Actor]], set[str]]
    """Returns the keys of a topology's node that `Stage.add` takes for a durable class, such as `copies`."""
    instances_for: Callable[[Instance, type[Actor], dict[str, Any]], list[Instance]]
    """Returns the instances that a topology would make of a node with such keys. Raises ValueError."""
    is_served: Callable[[Iterable[Kernel], list[Instance]], bool]
    """Returns whether each shard of a node has a leader, or the node cannot start."""
    leader_of: Callable[[Iterable[Kernel], list[Instance], str], Cell | None]
    """Returns the instance that serves an address."""
    activate: Message[None]
    """The message that brings a stored entity into memory."""
    entity: Callable[[Cell, str], Any]
    """Returns the object of the active entity with a key, from the instance that serves it."""
    stored_keys: Callable[[Callable[[str, Message[Any]], Any], str, str, str], list[str]]
    """Takes a function that asks, a node, a prefix, and the key after which to begin. Returns the sorted keys."""
    routine: tuple[type[Message[Any]], ...]
    """The messages that the instances of a node exchange all the time. A story leaves them out."""


STAGED_ENTITIES: Seam[StagedEntities] = Seam("staged_entities")

RUN_CRASHES: Seam[Callable[[Simulation, SimLauncher, set[str], Callable[[Fault], None]], None]] = Seam("run_crashes")
"""Does `crash_at_every_await` for the instances with these names, and reports each crash to the last argument."""


def staged_entities() -> StagedEntities:
    """Return the platform's functions for entities in tests, and import it first. Raises `UserError` without it."""
    return STAGED_ENTITIES.get("a durable node on a stage")
