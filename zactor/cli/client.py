"""A client of the running topology, for the commands of the command line."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, NoReturn

import typer

from zactor.actor import describe
from zactor.cli.common import find_running
from zactor.clients.aio import AsyncClient
from zactor.home.folders import Home
from zactor.message import Message
from zactor.plugins import registry
from zactor.plugins.apart import ForeignCode, only_shipped
from zactor.topology.model import Instance, Topology


class TopologyClient(AsyncClient):
    """A client that knows the topology it talks to."""

    def __init__(self, home: Home) -> None:
        super().__init__(home)
        self._of = home

    @property
    def topology(self) -> Topology:
        """Return the topology as its launcher has it."""
        return self._of.read_run(self.book.run)

    def nodes(self, *kinds: str) -> list[str]:
        """Return the instances of these kinds, in the order of the topology."""
        return [
            instance.name
            for process in self.topology.processes
            for instance in process.instances
            if instance.kind in kinds
        ]

    def handling(self, message: type[Message[Any]]) -> list[str]:
        """Return the instances that handle a message, in the order of the topology. No file of a user is imported."""
        topology = self.topology

        def handles(instance: Instance) -> bool:
            with suppress(ForeignCode), only_shipped():  # the topology has no node for the clocks of processes
                return message in describe(registry.find(instance.kind, Path(instance.folder))).messages.values()
            return instance.node in topology.nodes and message.wire in topology.nodes[instance.node].handles

        return [each.name for process in topology.processes for each in process.instances if handles(each)]


@asynccontextmanager
async def connect(topology: str | None, folder: Path | None) -> AsyncIterator[TopologyClient]:
    """Join the running topology of that name. Raises `NotRunning`, or `UserError` when there are several."""
    home, _ = find_running(topology, folder)
    async with TopologyClient(home) as client:
        yield client


def run(
    work: Callable[[TopologyClient], Coroutine[Any, Any, int | None]], topology: str | None, folder: Path | None
) -> NoReturn:
    """Join the running topology that is meant, call `work` with a client of it, and exit with the code it returns."""

    async def joined() -> int | None:
        async with connect(topology, folder) as client:
            return await work(client)

    raise typer.Exit(asyncio.run(joined()) or 0)
