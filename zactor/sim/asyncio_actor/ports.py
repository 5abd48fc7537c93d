"""A socket of TCP or UDP as the system keeps it: its address, its options, and what has come for it."""

from __future__ import annotations

import errno
import socket
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from zactor.sim.asyncio_actor.addresses import ANY, Endpoint, endpoint_of, os_error, text_of
from zactor.sim.asyncio_actor.packets import BUFFER_BYTES, Connect, Datagram
from zactor.sim.asyncio_actor.streams import Keepalive, Stream

if TYPE_CHECKING:
    from zactor.sim.asyncio_actor.network import Network

DATAGRAM_BYTES_MAX = 65_507
"""The most that UDP carries over IPv4."""

DATAGRAM_ROOM_BYTES = 512
"""An unread datagram takes so much of a socket's buffer, besides its data. A full buffer drops further ones."""

BUFFER_BYTES_MAX = 212_992
"""Linux takes no larger wish for a buffer, with its usual `rmem_max` and `wmem_max`. It doubles each wish."""


def _within(highest: int) -> Callable[[int], int]:
    def check(number: int) -> int:
        if not 1 <= number <= highest:
            raise os_error(errno.EINVAL)
        return number

    return check


def _doubled(lowest: int) -> Callable[[int], int]:
    return lambda number: max(lowest, 2 * min(number % (1 << 32), BUFFER_BYTES_MAX))


class Option(NamedTuple):
    """An option of sockets whose value is a number. `kept` returns what Linux keeps of a wish, or raises OSError."""

    level: int
    default: int = 0
    kept: Callable[[int], int] = bool


OPTIONS = {
    "SO_REUSEADDR": Option(socket.SOL_SOCKET),
    "SO_REUSEPORT": Option(socket.SOL_SOCKET),
    "SO_BROADCAST": Option(socket.SOL_SOCKET),
    "SO_KEEPALIVE": Option(socket.SOL_SOCKET),
    "SO_LINGER": Option(socket.SOL_SOCKET),
    "SO_SNDBUF": Option(socket.SOL_SOCKET, BUFFER_BYTES, _doubled(4608)),
    "SO_RCVBUF": Option(socket.SOL_SOCKET, BUFFER_BYTES, _doubled(2304)),
    "TCP_KEEPIDLE": Option(socket.IPPROTO_TCP, 7200, _within(32767)),
    "TCP_KEEPINTVL": Option(socket.IPPROTO_TCP, 75, _within(32767)),
    "TCP_KEEPCNT": Option(socket.IPPROTO_TCP, 9, _within(127)),
    # These change only how soon a packet comes, which each seed draws anyway.
    "TCP_NODELAY": Option(socket.IPPROTO_TCP),
    "TCP_QUICKACK": Option(socket.IPPROTO_TCP, 1),
    "IP_TOS": Option(socket.IPPROTO_IP, 0, lambda number: number & 0xFF),
}
"""The options that a program may set."""


class Port:
    """What the descriptors of one socket share."""

    def __init__(self, network: Network, kind: int) -> None:
        self.network = network
        self.kind = kind
        self.descriptors = 0
        self.own: Endpoint = ANY, 0
        self.peer: Endpoint | None = None  # of UDP
        self.options = {name: option.default for name, option in OPTIONS.items()}
        self.linger_s = 0
        self.stream: Stream | None = None
        self.is_connecting = False  # until a further `connect` has told the outcome
        self.backlog: int | None = None  # while it listens
        self.accepted: deque[Port] = deque()
        self.datagrams: deque[Datagram] = deque()
        self.error = 0  # of UDP

    def apply_options(self) -> None:
        """Give the connection its buffers, and its probes for a peer that has gone without a word."""
        options = self.options
        probes = Keepalive(options["TCP_KEEPIDLE"], options["TCP_KEEPINTVL"] * options["TCP_KEEPCNT"])
        if self.stream is not None:
            self.stream.resets_at_exit = not self.descriptors or bool(options["SO_LINGER"] and not self.linger_s)
            self.stream.configure(
                options["SO_SNDBUF"], options["SO_RCVBUF"], probes if options["SO_KEEPALIVE"] else None
            )

    def excludes(self, other: Port, address: str) -> bool:
        """Return whether this socket keeps another one from having its port at an address."""
        if other is self or (address != self.own[0] and ANY not in (address, self.own[0])):
            return False
        may_reuse = self.options["SO_REUSEADDR"] and other.options["SO_REUSEADDR"] and self.backlog is None
        return not (may_reuse or (self.options["SO_REUSEPORT"] and other.options["SO_REUSEPORT"]))

    def holds_port(self) -> bool:
        """Return whether a connection is open, or in the state TIME_WAIT."""
        assert self.stream is not None
        return not self.stream.has_ended() or self.network.time() < self.stream.time_wait_until_s

    def is_readable(self) -> bool:
        """Return whether a read or an `accept` would not have to wait."""
        if self.kind == socket.SOCK_DGRAM:
            return bool(self.datagrams or self.error)
        return self.stream.is_readable() if self.stream else self.backlog is None or bool(self.accepted)

    def is_writable(self) -> bool:
        """Return whether a write would not have to wait."""
        return self.stream.is_writable() if self.stream else self.backlog is None

    def take_error(self) -> int:
        """Return the number of the pending error or 0, and forget it."""
        error = self.error
        self.error = 0
        return self.stream.take_error() if self.stream else error

    def take_connection(self, sender: str, packet: Connect) -> None:
        """Open a connection for a later `accept`. With a full backlog the other end has to ask again."""
        if len(self.accepted) <= (self.backlog or 0):
            port = Port(self.network, self.kind)
            port.own = endpoint_of(packet.to)
            port.options = dict(self.options)
            port.linger_s = self.linger_s
            port.stream = Stream(self.network, sender, packet.connection, port.own, endpoint_of(packet.source))
            port.stream.take(packet)
            port.apply_options()
            self.accepted.append(port)
            self.network.keep_taken(port)

    def take_datagram(self, datagram: Datagram) -> None:
        """Keep a datagram for a later read."""
        if sum(DATAGRAM_ROOM_BYTES + len(each.data) for each in self.datagrams) < self.options["SO_RCVBUF"]:
            self.datagrams.append(datagram)

    def _way_to(self, to: Endpoint) -> tuple[Endpoint, Endpoint]:
        """Return both ends of a packet. A socket without a port gets one."""
        source, address = self.network.route(self.own[0], to[0])
        if not self.own[1]:
            self.network.bind(self, self.own)
        return (source, self.own[1]), (address, to[1])

    def connect(self, to: Endpoint) -> None:
        """Choose the peer of UDP, or begin to open a connection of TCP."""
        network = self.network
        own, to = self._way_to(to)
        actor = network.owner_of(to[0])
        self.own = own
        if self.kind == socket.SOCK_DGRAM:
            self.peer = to
            return
        self.stream = Stream(network, actor, network.new_connection(), own, to)
        self.stream.open()
        self.apply_options()

    def send_datagram(self, data: bytes, to: Endpoint) -> None:
        """Send a datagram at once."""
        if error := errno.EMSGSIZE if len(data) > DATAGRAM_BYTES_MAX else self.take_error():
            raise os_error(error)
        if not to[1]:
            raise os_error(errno.EINVAL)
        own, to = self._way_to(to)
        name = self.network.outside.name_of(data)
        datagram = Datagram(name=name, source=text_of(own), to=text_of(to), data=data, wants_refusal=self.peer == to)
        self.network.send_datagram(self.network.owner_of(to[0]), datagram)

    def close(self) -> None:
        """Free the port, end the connection, and reset those that nobody has accepted."""
        self.network.unbind(self)
        while self.accepted:
            self.accepted.popleft().close()
        if self.stream is not None:
            self.stream.close(resets=self.stream.resets_at_exit)
