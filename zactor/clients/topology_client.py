"""`TopologyClient` is the client of commands: it can also read the topology that it talks to."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from zactor.actor import describe
from zactor.clients.aio import AsyncClient
from zactor.errors import Failure, UserError
from zactor.kernel.connections.link import GREETING
from zactor.live.home.folders import Home
from zactor.live.net.addresses import SCHEME, closed_port
from zactor.live.net.sockets import BESIDE
from zactor.message import Message
from zactor.topology.model import Instance, Topology
from zactor.topology.plugins import registry
from zactor.topology.plugins.apart import ForeignCode, only_shipped

LATE_CLOSE_S = 0.2
"""Seconds for the goodbye after an ask has timed out. A command must not wait for a silent process twice."""

CONNECT_S = 5.0
"""Seconds for a process on a host to answer the greeting. TCP, CURVE and the greeting take six round trips."""


class TopologyClient(AsyncClient):
    """An `AsyncClient` that also knows its topology, and can look up nodes by kind or by message class."""

    def __init__(self, home: Home) -> None:
        super().__init__(home)
        self._home = home
        self._slowest_s = 0.0  # the longest time that a connection has taken
        self._reached: set[str] = set()
        self._unreached: dict[str, str] = {}  # by endpoint: why no connection has come about
        self._blocked: dict[str, str] = {}  # by host: a sentence about a port that this computer cannot reach

    async def reach(self, nodes: Iterable[str]) -> None:
        """Wait until the connections to these nodes are open or have failed.

        Call this before you send requests with a short timeout, so that connecting does not use up the timeout.

        This matters on a slow network: connecting to another host takes about ten round trips, whereas a request and
        its answer take only one.
        """
        homes = self.book.nodes
        await asyncio.gather(*map(self.reach_process, {homes[node] for node in nodes if node in homes}))

    async def reach_process(self, process: str) -> str:
        """Wait until the client has connected to a process that runs on a remote host.

        Remote hosts are the computers that the topology file lists under `hosts`.

        Return "" on success, or an error message if the client could not connect.

        If the process is not running, or is not on a remote host, this method does nothing and also returns "". Any
        problem then shows up when you send a request to the process.
        """
        entry = self.book.processes.get(process)
        if entry is None or not entry.host or entry.endpoint is None or entry.host in self.book.away:
            return ""
        link = self._usable_connection().kernel.peers.links[process]
        if link.is_open and process in self._reached:
            return ""
        if not link.is_open and entry.endpoint in self._unreached:  # the link goes on trying, and nobody waits twice
            return self._unreached[entry.endpoint]
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        taken = asyncio.ensure_future(self.taken(process, 2 * CONNECT_S))  # its lane connects after the greeting
        try:
            await asyncio.wait((taken,), timeout=CONNECT_S)
            if not taken.done() and not link.is_open:
                return await self._why_unreached(process)
            with suppress(Failure):
                await taken
                self._slowest_s = max(self._slowest_s, loop.time() - began_s)
        finally:
            taken.cancel()
        self._reached.add(process)
        return ""

    def answer_s(self, near_s: float) -> float:
        """Return how many seconds to wait for the answer to a request, allowing for a slow network.

        Pass the timeout that you would use on a fast network as `near_s`. The result is `near_s` plus the longest
        connection time that `reach` has measured so far, rounded down to whole seconds. For example, if the slowest
        connection took 2.6 s, `answer_s(1.0)` returns 3.0.
        """
        return near_s + int(self._slowest_s)

    async def _why_unreached(self, process: str) -> str:
        """Find out whether a process that has not answered the greeting is silent, or its port cannot be reached."""
        entry = self.book.processes.get(process)
        if entry is None or entry.endpoint is None:
            return "it has ended"
        self._usable_connection().has_timed_out = True
        address, _, _ = (self.book.endpoint_of(entry) or "").partition(BESIDE)
        place = address.removeprefix(SCHEME)
        because = f"{place} is open, and its process does not answer"
        if closed := await asyncio.to_thread(closed_port, address):
            because = f"this computer cannot reach {place}: {closed}"
            self._blocked[entry.host] = f"this computer cannot reach host {entry.host} at {place}: {closed}"
        self._unreached[entry.endpoint] = because
        return because

    async def blocked_hosts(self, *, has_failed: bool) -> list[str]:
        """Return an error message for each host that this client has tried to connect to, but cannot reach.

        Pass `has_failed=True` if one of your requests has just failed, and you want to find the cause:

        - With False, the result covers only the hosts that are already known to be unreachable.
        - With True, the client also examines the hosts to which it is still trying to connect. It tests one port of
          each, to find out whether that host is reachable.
        """
        book = self.book
        links = self._usable_connection().kernel.peers.links if has_failed else {}
        silent = {book.processes[name].host: name for name, link in links.items() if link.ours == GREETING}
        untested = silent.keys() - {"", *book.away, *self._blocked}
        await asyncio.gather(*(self._why_unreached(silent[host]) for host in untested))
        return [self._blocked[host] for host in sorted(self._blocked)]

    def check_releases(self) -> None:
        """Raise `UserError` if a process that this client has reached runs a release that is too old."""
        for link in self._usable_connection().kernel.peers.links.values():
            if link.refusal:
                raise UserError(link.refusal)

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
        """The description of the topology that is currently running."""
        return self._home.read_run(self.book.run)

    def nodes(self, *kinds: str) -> list[str]:
        """Return the names of all actors of these kinds, such as `hello.greeter`, in the order of the topology."""
        return [
            instance.name
            for process in self.topology.processes
            for instance in process.instances
            if instance.kind in kinds
        ]

    def handling(self, message: type[Message[Any]]) -> list[str]:
        """Return the names of the actors that handle a message class, in the order of the topology.

        This method does not import the modules that define the actors.
        """
        topology = self.topology

        def handles(instance: Instance) -> bool:
            # The topology has no node for the clocks of processes. A user's file may be gone, while its kept code runs.
            with suppress(ForeignCode, UserError), only_shipped():
                return message in describe(registry.find(instance.kind, Path(instance.folder))).messages.values()
            return instance.node in topology.nodes and message.wire in topology.nodes[instance.node].handles

        return [each.name for process in topology.processes for each in process.instances if handles(each)]
