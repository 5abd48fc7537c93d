"""`connect`: finds the store in a running topology, for programs and for the command line."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from zactor.clients.blocking import AsyncClient
from zactor.topology.model import Instance
from zactor.units import TimeSpan

from .client import KvClient

MACHINE = "kv.store"


def hosts_store(node: Instance) -> bool:
    """Return whether a node replicates the state machine `kv.store`."""
    return node.settings.get("machine") == MACHINE


STORE = ("store", f"with the setting machine: {MACHINE}", hosts_store)
"""The arguments of `AsyncClient.replicas` for a store: its noun and its description in errors, and its test."""


@asynccontextmanager
async def connect(
    topology: str | os.PathLike[str] | None = None, node: str | None = None, give_up_s: TimeSpan = 10.0
) -> AsyncIterator[KvClient]:
    """Yield a `KvClient` for the store of a running topology, and close the client's session afterwards.

    `topology` is the name or the file of the topology. You may omit it if only one topology is running. If the topology
    has several stores, name one in `node`. Raises `NotRunning` if the topology is not running, and `UserError` if it is
    not clear which store is meant.
    """
    from zactor.live.home.discovery import find_running

    home, _ = find_running(None if topology is None else os.fspath(topology), None, "its name or file")
    async with AsyncClient(home) as caller:
        client = KvClient(caller, caller.replicas(*STORE, node), give_up_s)
        try:
            yield client
        finally:
            await client.close()
