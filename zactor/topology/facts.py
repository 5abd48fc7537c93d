"""The facts of a kind that a checked topology carries, so that launchers and exports need not import the kind."""

from __future__ import annotations

import msgspec

from zactor.actor import HOST_ZONE, Actor, describe
from zactor.topology.model import Node
from zactor.values.secret import holds_secret


def with_facts(node: Node, kind: type[Actor]) -> Node:
    """Return a node with the facts of its kind."""
    about = describe(kind)
    types = {name: setting.type for name, setting in about.settings.items()}
    return msgspec.structs.replace(
        node,
        durable=msgspec.UNSET if kind._durability is None else kind._durability.version,
        secrets=tuple(name for name, each in types.items() if holds_secret(each)),
        follows=tuple(role for role, link in about.links.items() if getattr(link, "follow", False)),
        zoned=tuple(name for name, each in types.items() if HOST_ZONE in getattr(each, "__metadata__", ())),
        asked="zactor.MayGo" in kind._wires,
        repairs=getattr(kind, "repairs_itself", False) is True and "repairs_itself" not in types,
        inherits=bool(kind.inherits),
    )
