"""The copies that keep the rows of entities, and their placement on the processes of a node. See DESIGN.md."""

from __future__ import annotations

from zactor.actor import Actor

from .limit.actor import StepLimiter
from .placement import ShardPlacement

KINDS: dict[str, type[Actor]] = {"entities.limit": StepLimiter, "entities.placement": ShardPlacement}
INVARIANTS = {
    "entities.is_safe": "nodes.entities.invariants:CopiesAreSafe",
    "entities.fails_over": "nodes.entities.invariants:SleepersNoticeLosses",
    "entities.at_rest": "nodes.entities.invariants:CopiesAreAtRest",
    "entities.are_erased": "nodes.entities.invariants:EntitiesAreErased",
    "entities.leave_no_bytes": "nodes.entities.invariants:ErasedBytesAreGone",
}
