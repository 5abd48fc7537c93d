"""Checks of an address against the address book: does it name an entity, a shard, or a node with copies?

`zactor/kernel/addresses.py` has the forms of addresses.
"""

from __future__ import annotations

from zactor.errors import UserError
from zactor.kernel.addresses import instances_of, parse_address
from zactor.live.book import Book
from zactor.message import check_key


def node_of(address: str) -> str:
    """Return the node in the address of an entity or a shard. Return any other name unchanged."""
    node = address.partition(":")[0].partition("#")[0]
    return address if "/" in node else node  # the name of a child may have these signs


def is_routed(book: Book, address: str) -> bool:
    """Return whether an address names an entity, a shard or a node with copies.

    Raises `UserError` for a wrong key, and for a key at a node that is not keyed.
    """
    node, colon, key = address.partition(":")
    if colon and book.sharded.get(node):
        check_key(node, key)
        return True
    node = node_of(address)
    if node == address:
        return book.sharded.get(node) is False
    if address[len(node)] == "#":
        return node in book.sharded and bool(parse_address(address))
    if instances_of(node, list(book.nodes)):
        hint = f"Write {node} without a key, or add keyed=True to its class to get one actor per key"
        raise UserError(f"the node {node} is not keyed, so there is no entity {address[:80]!r}. {hint}")
    return False


def without_key(node: str) -> UserError:
    """Return the error for a keyed node that was addressed without a key."""
    return UserError(f"{node} is keyed, so a message needs a key: write {node}:KEY")


def check_keyed(book: Book, node: str) -> None:
    """Raise `UserError` unless a node is keyed."""
    if not book.sharded.get(node):
        others = ", ".join(name for name, is_keyed in book.sharded.items() if is_keyed) or "none"
        raise UserError(f"{node[:80]!r} is not a keyed node; the keyed nodes are: {others}")
