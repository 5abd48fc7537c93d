"""The kind of a node's state, as recorded in the note of its folder and in the launcher's memory. Pure.

For most nodes this is the kind of the node. The files of a node with keys or copies do not depend on its class, which
each entity checks at its activation. They depend on whether the node is keyed, and on the number of its shards.
"""

from __future__ import annotations

from zactor.storage.statefolder import DURABLE
from zactor.topology.model import STORED_KINDS, Instance, NodeSpec

COPIES = "@copies"
KEYED = "@keyed:"


def stored_name(kind: str) -> str:
    """Return the name under which a kind's state is stored."""
    return STORED_KINDS.get(kind, kind)


def state_kind(spec: NodeSpec | Instance) -> str:
    """Return the kind that is recorded with a node's state: its stored name, or a mark for shards or copies."""
    if not spec.sharding:
        return stored_name(spec.kind)
    return f"{KEYED}{spec.sharding.shards}" if spec.keyed else COPIES


def stored_shards(kind: str) -> int:
    """Return the number of shards in a state of this kind; 0 for a state without keys or copies."""
    if kind.startswith(KEYED):
        return int(kind.removeprefix(KEYED))
    return 1 if kind == COPIES else 0


def is_import(stored: str, spec: NodeSpec | Instance) -> bool:
    """Return whether the state of a plain durable actor must be imported into copies, since the node now has them."""
    return stored == DURABLE and state_kind(spec) == COPIES


def misfit(node: str, stored: str, spec: NodeSpec | Instance) -> str:
    """Return why a stored state does not fit a node's keys, shards or copies, with the fix; or ""."""
    wanted = state_kind(spec)
    if stored in ("", wanted) or not (stored_shards(stored) or stored_shards(wanted)):
        return ""
    if stored.startswith(KEYED) and wanted.startswith(KEYED):
        shards = stored_shards(stored)
        wanted_shards = stored_shards(wanted)
        return (
            f"the state of the node {node} was stored with `shards: {shards}`, but the topology now has "
            f"`shards: {wanted_shards}`. Set `shards` back to {shards}, or redistribute the keys over the new shards. "
            "To redistribute them, run `zactor down`, `zactor save DIR` and `zactor restore DIR`, each with `-t FILE`"
        )
    if stored.startswith(KEYED):
        return (
            f"the node {node} has stored a state for each key, but its class is not keyed any more. "
            "Put `keyed=True` back on the class, or rename the node"
        )
    if wanted.startswith(KEYED):
        return (
            f"the node {node} has a state without keys, and its class is keyed now. "
            "A keyed class cannot use that state, so give the node another name"
        )
    if stored == COPIES:
        fix = (
            "To run the node in one process, set `copies: 1`"
            if spec.durable
            else "Give the node its durable class again"
        )
        return f"the state of the node {node} was stored with `copies`, but the topology no longer sets `copies`. {fix}"
    if stored == DURABLE:
        return (
            f"the state of the node {node} was stored without `copies`, but the topology now sets `copies`. "
            "To convert the state, run `zactor up`, or run `zactor save` and then `zactor restore`"
        )
    return (
        f"the state of the node {node} was written by the kind {stored}, and cannot become the state of a durable "
        "actor. Give the node another name"
    )
