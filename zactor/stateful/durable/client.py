"""Reads a copy of the state of a running durable node, or of an entity."""

from __future__ import annotations

from zactor.clients.addresses import node_of
from zactor.clients.topology_client import TopologyClient
from zactor.errors import UserError
from zactor.stateful.durable.messages import GetCopy
from zactor.values.texts.text import one_line


async def copy_of(client: TopologyClient, node: str, timeout_s: float) -> bytes:
    """Return a copy of a node's state. Raises `UserError`, and the errors of an ask."""
    check_durable(client, node)
    content = bytearray()
    while True:
        piece, size = await client.ask(node, GetCopy(offset=len(content)), timeout_s)
        content += piece
        if len(content) >= size:
            return bytes(content)


def instances_of(client: TopologyClient, node: str) -> list[str]:
    """Return the replicas of a durable node without shards, or else the name itself."""
    return [name for name in client.book.durable if name.partition("/")[0] == node] or [node]


def check_durable(client: TopologyClient, node: str) -> None:
    """Raise `UserError` unless this is a durable node that is meant to run."""
    client.ref(node)
    book = client.book
    if book.sharded.get(node):
        raise UserError(
            f"{node} needs a key to select one of its entities: write {node}:KEY, and list the keys with: "
            f"zactor state list {node}"
        )
    if (whole := node_of(node)) in book.sharded and not node.startswith(f"{whole}#"):
        if all(name in book.stopped for name in client.names(whole)):
            raise UserError(f"{whole} is stopped; start it first: zactor start {whole}")
        return
    if (whole := node_of(node).partition("/")[0]) in book.sharded:
        address = f"{whole}:KEY" if book.sharded[whole] else whole
        raise UserError(f"{one_line(node)} is only a part of {whole}: write {address} instead")
    if node not in book.durable:
        others = ", ".join([*book.sharded, *book.durable][:10]) or "none"
        raise UserError(f"{node} is not durable (see `zactor help durable`); the durable nodes are: {others}")
    if node in book.stopped:
        raise UserError(f"{node} is stopped; start it first: zactor start {node}")
