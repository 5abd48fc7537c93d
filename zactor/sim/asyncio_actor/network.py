"""The network as one actor sees it: its ports, and the way of its packets to other actors.

Packets are messages, so the faults of a simulation reach them as they reach any message. A stream repeats what is lost.
But zactor never doubles or reorders a message. So the sender does that to its datagrams, while its path has such a
fault.
"""

from __future__ import annotations

import errno
import random
import socket
import zlib
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from zactor.sim.asyncio_actor.addresses import (
    ANY,
    LOOPBACK,
    Endpoint,
    address_of,
    endpoint_of,
    is_local,
    literal,
    named_by,
    os_error,
    text_of,
)
from zactor.sim.asyncio_actor.packets import Accept, Connect, Datagram, Packet, Receipt, Reset, Segment, Unreachable
from zactor.sim.asyncio_actor.streams import REFUSAL_S, Remains, Stream

if TYPE_CHECKING:
    from zactor.sim.asyncio_actor.ports import Port

FREE_PORTS = range(32768, 61000)
"""The ports that Linux chooses from."""

LATE_S = 0.2
"""The mean delay of a datagram that is reordered, and of the copy of a doubled one."""

RETRY_S = 0.02
"""Packets of streams for which there was no room are tried again after this time."""


CHECK_S = 0.25
"""While an actor with open connections is silent, the network looks so often whether it has ended."""


class PeerState(NamedTuple):
    """What another actor's system would tell of it. `life` differs after each restart, and is 0 while it is down.

    `blackouts` counts the power failures of its computer, and `cuts` the faults `cut` between both actors. While its
    process is paused or busy, `halted_ports` has the ports at which its system still opens connections.
    """

    life: int
    is_heard: bool = True
    hears: bool = True
    blackouts: int = 0
    cuts: int = 0
    halted_ports: Sequence[int] | None = None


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

    def state_of(self, actor: str) -> PeerState:
        """Return whether an actor runs, and can be reached."""

    def remains_of(self, actor: str, life: int, number: int, offset: int) -> Remains:
        """Return what an end of a connection has left from an offset on, when its actor ended."""

    def actors(self) -> list[str]:
        """Return the names of the topology's actors."""

    def faults_to(self, actor: str) -> PathFaults:
        """Return the faults of the path to an actor."""

    def note_fault(self, fault: str, actor: str, datagram: Datagram) -> None:
        """Note that a datagram for an actor meets the fault `lose`, `double` or `reorder`."""

    def name_of(self, data: bytes) -> str:
        """Return the user's name for some bytes that the program sends."""


class Network:
    """The sockets of the actor `name`. It uses the timers of its `loop`."""

    def __init__(self, name: str, outside: Outside, rng: random.Random, loop: Any) -> None:
        self.name = name
        self.address = address_of(name)
        self.outside = outside
        self.rng = rng
        self.call_later = loop.call_later
        self.time = loop.time
        self._loop = loop
        self._ports: dict[tuple[int, int], list[Port]] = {}  # by their kind and number
        self._connected: dict[tuple[int, int], list[Port]] = {}  # the accepted connections, likewise
        self.streams: dict[tuple[str, int], Stream] = {}  # by the other actor, and the number of this end
        self._unsent: dict[Stream, None] = {}  # the streams that have something for `flush`
        self._checked: set[str] = set()  # the actors for which a check is planned
        self.down: set[str] = set()
        self._backlogs: dict[str, list[Packet]] = {}  # by actor; the windows of the streams bound each
        self._owners = {self.address: name}
        self._last_port = rng.randrange(len(FREE_PORTS))
        self._last_connection = 2 * rng.getrandbits(20)  # so that a restart begins elsewhere
        self.life = self._last_connection + 1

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

    def bind(self, port: Port, own: Endpoint) -> None:
        """Give a socket an endpoint, with a free port for the port 0. Raises OSError."""
        address, number = own
        if not is_local(address) and address != self.address:
            raise os_error(errno.EADDRNOTAVAIL, f"{self.name} has the address {self.address}, and not {address}")
        number = number or self._free_number(port.kind)
        others = self._ports.setdefault((port.kind, number), [])
        connected = (each for each in self._connected.get((port.kind, number), ()) if each.holds_port())
        if any(each.excludes(port, address) for each in (*others, *connected)):
            raise os_error(errno.EADDRINUSE, f"the port {number} of {self.name} is taken")
        port.own = address, number
        if port not in others:
            others.append(port)

    def keep_taken(self, port: Port) -> None:
        """Let an accepted connection keep its endpoint from later sockets."""
        connected = self._connected.setdefault((port.kind, port.own[1]), [])
        connected.append(port)
        if len(connected).bit_count() == 1:  # so rarely that the cost for each connection is constant
            connected[:] = [each for each in connected if each.holds_port()]

    def _free_number(self, kind: int) -> int:
        for _ in FREE_PORTS:
            self._last_port = (self._last_port + 1) % len(FREE_PORTS)
            if (kind, FREE_PORTS[self._last_port]) not in self._ports:
                return FREE_PORTS[self._last_port]
        raise os_error(errno.EADDRINUSE, f"all ports of {self.name} are taken")

    def unbind(self, port: Port) -> None:
        """Free the endpoint of a socket."""
        key = port.kind, port.own[1]
        if others := [each for each in self._ports.pop(key, ()) if each is not port]:
            self._ports[key] = others

    def public_ports(self) -> list[int]:
        """Return the ports at which other actors can open connections."""
        ports = (each for sharing in self._ports.values() for each in sharing)
        return [each.own[1] for each in ports if each.backlog is not None and each.own[0] in (ANY, self.address)]

    def _taker(self, kind: int, to: str, source: str) -> Port | None:
        """Return the socket for a packet: the one that fits best, and among equal ones the same for each source."""
        address, number = endpoint_of(to)
        ranks = {
            each: (each.peer is not None, each.own[0] != ANY)
            for each in self._ports.get((kind, number), ())
            if each.own[0] in (ANY, address) and each.peer in (None, endpoint_of(source))
            if kind == socket.SOCK_DGRAM or each.backlog is not None
        }
        best = [each for each, rank in ranks.items() if rank == max(ranks.values())]
        if len(best) > 1 and best[-1].options["SO_REUSEPORT"]:
            return best[zlib.crc32(source.encode()) % len(best)]
        return best[-1] if best else None

    def route(self, own: str, address: str) -> tuple[str, str]:
        """Return the source and the destination of a packet from a socket at `own`. Raises OSError."""
        if own == ANY:
            own = LOOPBACK if is_local(address) else self.address
        if is_local(own) and not is_local(address) and address != self.address:
            raise os_error(errno.EINVAL, f"a socket at {own} cannot reach {address}")
        return own, LOOPBACK if address == ANY else address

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
            self.call_later(RETRY_S, self._send_backlog, actor)

    def _send_backlog(self, actor: str) -> None:
        for packet in self._backlogs.pop(actor):
            self.send(actor, packet)

    def send_datagram(self, actor: str, datagram: Datagram) -> None:
        """Send a datagram, with the faults of its path."""
        faults = PathFaults() if actor == self.name else self.outside.faults_to(actor)
        if self._happens(faults.loses):
            self.outside.note_fault("lose", actor, datagram)
            state = self.outside.state_of(actor) if datagram.wants_refusal else None
            if state and not state.life and state.hears and state.is_heard:  # its system answers for it
                self.call_later(REFUSAL_S, self.take, actor, Unreachable(source=datagram.source, to=datagram.to))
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
        self.call_later(self.rng.uniform(0, 2 * LATE_S), self.outside.send, actor, datagram)

    def _happens(self, percent: int) -> bool:
        return percent > 0 and self.rng.randrange(100) < percent

    def plan_flush(self, stream: Stream) -> None:
        """Have a stream send at the end of the loop's round. So several writes may arrive as one."""
        self._unsent[stream] = None
        self._loop.check_caller()

    def flush(self) -> None:
        """Send what the streams have got in this round."""
        streams = self._unsent
        self._unsent = {}
        for stream in streams:
            stream.flush()

    # --- receiving
    def take(self, sender: str, packet: Packet) -> None:
        """Give a packet to its socket, or refuse it."""
        self._owners[address_of(sender)] = sender  # a client of the trial is known only by its packets
        if isinstance(packet, Datagram):
            if (taker := self._taker(socket.SOCK_DGRAM, packet.to, packet.source)) is not None:
                taker.take_datagram(packet)
            elif packet.wants_refusal:
                self.outside.send(sender, Unreachable(source=packet.source, to=packet.to))
        elif isinstance(packet, Unreachable):
            for port in self._ports.get((socket.SOCK_DGRAM, endpoint_of(packet.source)[1]), ()):
                if port.peer is not None and (text_of(port.own), text_of(port.peer)) == (packet.source, packet.to):
                    port.error = errno.ECONNREFUSED
        elif (stream := self.streams.get((sender, packet.connection))) is not None:
            stream.take(packet)
        elif isinstance(packet, Connect) and (taker := self._taker(socket.SOCK_STREAM, packet.to, packet.source)):
            taker.take_connection(sender, packet)
        elif isinstance(packet, Connect | Accept | Segment) or (isinstance(packet, Receipt) and packet.is_question):
            self.send(sender, Reset(connection=packet.connection ^ 1))

    def lose(self, actor: str) -> None:
        """Note that an actor has ended, or is only silent."""
        self.down.add(actor)
        self.check_peer(actor)

    def regain(self, actor: str) -> None:
        """Note that an actor answers again, or a successor of it."""
        self.down.discard(actor)
        self.check_peer(actor)

    def check_peer(self, actor: str) -> None:
        """Let the connections with an actor see whether it has ended. No further notice comes while it is down."""
        if streams := [each for each in self.streams.values() if each.peer == actor]:
            state = self.outside.state_of(actor)
            for stream in streams:
                stream.notice(state)
            if actor in self.down and actor not in self._checked:
                self._checked.add(actor)
                self.call_later(CHECK_S, self._check_again, actor)

    def _check_again(self, actor: str) -> None:
        self._checked.remove(actor)
        self.check_peer(actor)
