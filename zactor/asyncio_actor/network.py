"""The network as one actor sees it: its ports, and the way of its packets to other actors.

Packets are messages, so the faults of a simulation reach them as they reach any message. A partition stalls a stream,
and a lost message shows as a gap, which resets its connection. But zactor never doubles or reorders a message. So the
sender does that to its datagrams, while its path has such a fault.
"""

from __future__ import annotations

import errno
import os
import random
import socket
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple, Protocol

from zactor.asyncio_actor.addresses import ANY, LOOPBACK, Endpoint, address_of, endpoint_of, is_local, literal, named_by
from zactor.asyncio_actor.packets import Accept, Connect, Datagram, Packet, Reset, Segment, Unreachable

if TYPE_CHECKING:
    from zactor.asyncio_actor.datagrams import DatagramSocket
    from zactor.asyncio_actor.servers import StreamServer
    from zactor.asyncio_actor.streams import StreamSocket

FREE_PORTS = range(32768, 61000)
"""The ports that Linux chooses from."""

LATE_S = 0.2
"""The mean delay of a datagram that is reordered, and of the copy of a doubled one."""

RETRY_S = 0.02
"""Packets of streams for which there was no room are tried again after this time."""


class PathFaults(NamedTuple):
    """The percent of the datagrams that the path to an actor loses, doubles and reorders now."""

    loses: int = 0
    doubles: int = 0
    reorders: int = 0


class Outside(Protocol):
    """The functions by which a network reaches beyond its actor."""

    def send(self, actor: str, packet: Packet) -> bool:
        """Send a packet to an actor. Return False if there is no room for it now."""

    def watch(self, actor: str) -> None:
        """Have `Network.lose` called if an actor fails, or cannot be reached."""

    def actors(self) -> list[str]:
        """Return the names of the topology's actors."""

    def faults_to(self, actor: str) -> PathFaults:
        """Return the faults of the path to an actor."""

    def note_fault(self, fault: str, actor: str, datagram: Datagram) -> None:
        """Note that a datagram for an actor meets the fault `lose`, `double` or `reorder`."""

    def name_of(self, data: bytes) -> str:
        """Return the user's name for some bytes that the program sends."""


class Network:
    """The sockets of the actor `name`. `call_later` is that of its loop."""

    def __init__(self, name: str, outside: Outside, rng: random.Random, call_later: Callable[..., object]) -> None:
        self.name = name
        self.address = address_of(name)
        self.outside = outside
        self.rng = rng
        self.datagram_sockets: dict[int, DatagramSocket] = {}  # by port
        self.servers: dict[int, StreamServer] = {}  # by port
        self.streams: dict[tuple[str, int], StreamSocket] = {}  # by the other actor, and the number of this end
        self.unsent: dict[StreamSocket, None] = {}  # the streams that have something for `flush`
        self.down: set[str] = set()
        self._backlogs: dict[str, list[Packet]] = {}  # by actor; the windows of the streams bound each
        self._call_later = call_later
        self._owners = {self.address: name}
        self._last_port = rng.randrange(len(FREE_PORTS))
        self._last_connection = 2 * rng.getrandbits(20)  # so that a restart begins elsewhere

    # --- names and ports
    def resolve(self, host: str | None) -> list[str]:
        """Return the addresses of a name. Raises `socket.gaierror`."""
        if (address := literal(host)) is not None:
            return [address]
        if found := named_by(host or "", self.outside.actors()):
            return list(map(address_of, found))
        raise socket.gaierror(socket.EAI_NONAME, f"Name or service not known: the simulation has no node {host}")

    def owner_of(self, address: str) -> str:
        """Return the actor with an address. Raises OSError if there is none."""
        if is_local(address):
            return self.name
        if address not in self._owners:
            found = [each for each in self.outside.actors() if address_of(each) == address]
            if not found:
                raise os_error(errno.ENETUNREACH, f"no actor of the simulation has the address {address}")
            if len(found) > 1:
                raise os_error(errno.EADDRINUSE, f"{' and '.join(found)} have the same address; rename a node")
            self._owners[address] = found[0]
        return self._owners[address]

    def bound(self, host: str | None, port: int | str | None, taken: Callable[[int], bool]) -> Endpoint:
        """Return the endpoint for a new socket, with a free port for the port 0. Raises OSError."""
        own = [each for each in self.resolve(host) if is_local(each) or each == self.address]
        if not own:
            raise os_error(errno.EADDRNOTAVAIL, f"{self.name} has the address {self.address}, and not {host}")
        if number := int(port or 0):
            if taken(number):
                raise os_error(errno.EADDRINUSE, f"the port {number} of {self.name} is taken")
            return own[0], number
        for _ in FREE_PORTS:
            self._last_port = (self._last_port + 1) % len(FREE_PORTS)
            if not taken(FREE_PORTS[self._last_port]):
                return own[0], FREE_PORTS[self._last_port]
        raise os_error(errno.EADDRINUSE, f"all ports of {self.name} are taken")

    def route(self, address: str) -> tuple[str, str]:
        """Return the source and the destination that a packet for an address has."""
        if is_local(address):
            return LOOPBACK, LOOPBACK if address == ANY else address
        return self.address, address

    def new_connection(self) -> int:
        """Return the number for this actor's end of a connection that it opens."""
        self._last_connection += 2
        return self._last_connection

    # --- sending
    def send(self, actor: str, packet: Packet) -> None:
        """Send a packet of a stream. If there is no room for it, it waits, and all later ones wait behind it."""
        if actor in self._backlogs:
            self._backlogs[actor].append(packet)
        elif not self.outside.send(actor, packet):
            self._backlogs[actor] = [packet]
            self._call_later(RETRY_S, self._send_backlog, actor)

    def _send_backlog(self, actor: str) -> None:
        for packet in self._backlogs.pop(actor):
            self.send(actor, packet)

    def send_datagram(self, actor: str, datagram: Datagram) -> None:
        """Send a datagram, with the faults of its path."""
        faults = PathFaults() if actor == self.name else self.outside.faults_to(actor)
        if self._happens(faults.loses):
            self.outside.note_fault("lose", actor, datagram)
            return
        if self._happens(faults.doubles):
            self.outside.note_fault("double", actor, datagram)
            self._send_late(actor, datagram)
        if self._happens(faults.reorders):
            self.outside.note_fault("reorder", actor, datagram)
            self._send_late(actor, datagram)
        else:
            self.outside.send(actor, datagram)

    def _send_late(self, actor: str, datagram: Datagram) -> None:
        self._call_later(self.rng.uniform(0, 2 * LATE_S), self.outside.send, actor, datagram)

    def _happens(self, percent: int) -> bool:
        return percent > 0 and self.rng.randrange(100) < percent

    def flush(self) -> None:
        """Send what the streams have got since the loop last rested. So several writes may arrive as one."""
        streams = self.unsent
        self.unsent = {}
        for stream in streams:
            stream.context.run(stream.flush)

    # --- receiving
    def take(self, sender: str, packet: Packet) -> None:
        """Give a packet to its socket, or refuse it."""
        self._owners[address_of(sender)] = sender  # a client of the trial is known only by its packets
        if isinstance(packet, Datagram):
            address, port = endpoint_of(packet.to)
            if (taker := self.datagram_sockets.get(port)) is not None and taker.accepts(address):
                taker.context.run(taker.take, packet)
            elif packet.wants_refusal:
                self.outside.send(sender, Unreachable(source=packet.source))
        elif isinstance(packet, Unreachable):
            if (source := self.datagram_sockets.get(endpoint_of(packet.source)[1])) is not None:
                source.context.run(source.take_refusal)
        elif isinstance(packet, Connect):
            address, port = endpoint_of(packet.to)
            if (server := self.servers.get(port)) is not None and server.accepts(address):
                server.take(sender, packet)
            else:
                self.send(sender, Reset(connection=packet.connection ^ 1))
        elif (stream := self.streams.get((sender, packet.connection))) is not None:
            stream.context.run(stream.take, packet)
        elif isinstance(packet, Accept | Segment):
            self.send(sender, Reset(connection=packet.connection ^ 1))

    def lose(self, actor: str) -> None:
        """Reset the connections with an actor that has failed, or that cannot be reached."""
        self.down.add(actor)
        for (peer, _), stream in list(self.streams.items()):
            if peer == actor:
                stream.context.run(stream.break_off)


def os_error(number: int, detail: str = "") -> OSError:
    """Return the error that the system has for a number, such as `ConnectionResetError`."""
    return OSError(number, ": ".join(filter(None, (os.strerror(number), detail))))
