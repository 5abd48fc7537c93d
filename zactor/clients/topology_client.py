"""`TopologyClient` is the client of commands: it can also read the topology that it talks to."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

from zactor.actor import describe
from zactor.clients.aio import AsyncClient
from zactor.errors import UserError
from zactor.home.folders import Home
from zactor.message import Message
from zactor.plugins import registry
from zactor.plugins.apart import ForeignCode, only_shipped
from zactor.topology.model import Instance, Topology

LATE_CLOSE_S = 0.2
"""Seconds for the goodbye after an ask has timed out. A command must not wait for a silent process twice."""


class TopologyClient(AsyncClient):
    """An `AsyncClient` that can read its topology, and finds nodes by their kind or by a message that they handle."""

    def __init__(self, home: Home) -> None:
        super().__init__(home)
        self._home = home

    async def _close(self) -> None:
        if self._joined is not None and self._joined.has_timed_out:
            self._joined.close_s = LATE_CLOSE_S
        await super()._close()

    def _count_received(self) -> int:
        """Return a count of the frames from all processes. The count grows with each answer."""
        return sum(
            lane.received for link in self._usable_connection().kernel.peers.links.values() for lane in link.lanes
        )

    @property
    def home(self) -> Home:
        """The folder of the topology."""
        return self._home

    @property
    def topology(self) -> Topology:
        """The topology, as its launcher runs it."""
        return self._home.read_run(self.book.run)

    def nodes(self, *kinds: str) -> list[str]:
        """Return the names of the instances of these kinds, in the order of the topology."""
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
            # The topology has no node for the clocks of processes. A user's file may be gone, while its kept code runs.
            with suppress(ForeignCode, UserError), only_shipped():
                return message in describe(registry.find(instance.kind, Path(instance.folder))).messages.values()
            return instance.node in topology.nodes and message.wire in topology.nodes[instance.node].handles

        return [each.name for process in topology.processes for each in process.instances if handles(each)]
