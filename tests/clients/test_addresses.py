"""A client checks an address against its book before it sends anything."""

from __future__ import annotations

import pytest

from zactor import AsyncClient, Client
from zactor.clients.addresses import check_keyed, is_routed, node_of
from zactor.errors import UserError
from zactor.live.book import Book

NODES = dict.fromkeys(["plain", "carts/0", "carts/1", "ledger/0"], "p")
BOOK = Book(1, "run", NODES, {}, sharded={"carts": True, "ledger": False})


@pytest.mark.parametrize(
    ("address", "node", "routed"),
    [
        ("carts:ada", "carts", True),
        ("carts:a/b#c", "carts", True),
        ("carts#17", "carts", True),
        ("ledger", "ledger", True),
        ("carts", "carts", False),
        ("carts/0", "carts/0", False),
        ("plain", "plain", False),
        ("plain#1", "plain", False),
        ("plain/child:1", "plain/child:1", False),
        ("nobody:ada", "nobody", False),
    ],
)
def test_only_entities_shards_and_nodes_with_copies_are_routed(address: str, node: str, routed: bool) -> None:
    assert (node_of(address), is_routed(BOOK, address)) == (node, routed)


@pytest.mark.parametrize("address", ["carts:", "ledger:ada", "plain:ada"])
def test_a_missing_key_and_a_key_for_a_node_without_keys_are_refused(address: str) -> None:
    with pytest.raises(UserError):
        is_routed(BOOK, address)


@pytest.mark.parametrize("node", ["ledger", "plain"])
def test_only_a_keyed_node_has_keys(node: str) -> None:
    check_keyed(BOOK, "carts")
    with pytest.raises(UserError, match="the keyed nodes are: carts"):
        check_keyed(BOOK, node)


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_a_client_has_no_tell_and_names_send(kind: type) -> None:
    client = object.__new__(kind)

    assert not hasattr(client, "tell")
    with pytest.raises(AttributeError, match=r"use client\.send\(node, message\)"):
        client.tell("greeter", None)
