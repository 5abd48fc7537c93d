"""A socket of TCP or UDP as the system keeps it: its address, its options, and what has come for it."""

from __future__ import annotations

import errno
import socket
import struct
from collections import deque
from typing import TYPE_CHECKING

from zactor.asyncio_actor.addresses import ANY, Endpoint, endpoint_of, os_error, text_of
from zactor.asyncio_actor.packets import Connect, Datagram
from zactor.asyncio_actor.streams import REFUSAL_S, Stream

if TYPE_CHECKING:
    from zactor.asyncio_actor.network import Network

DATAGRAM_BYTES_MAX = 65_507
"""The most that UDP carries over IPv4."""

DATAGRAMS_MAX = 256
"""A socket drops the datagrams that come while so many are unread."""

_NUMBERS = {
    (socket.SOL_SOCKET, "SO_REUSEADDR SO_REUSEPORT SO_BROADCAST SO_KEEPALIVE"): 0,
    (socket.SOL_SOCKET, "SO_SNDBUF SO_RCVBUF"): 212_992,
    (socket.IPPROTO_IP, "IP_TOS"): 0,
    (socket.IPPROTO_TCP, "TCP_NODELAY TCP_QUICKACK TCP_CORK"): 0,
    (socket.IPPROTO_TCP, "TCP_KEEPIDLE"): 7200,
    (socket.IPPROTO_TCP, "TCP_KEEPINTVL"): 75,
    (socket.IPPROTO_TCP, "TCP_KEEPCNT"): 9,
}

OPTIONS = {
    name: (level, getattr(socket, name), struct.pack("i", default))
    for (level, names), default in _NUMBERS.items()
    for name in names.split()
    if hasattr(socket, name)
} | {"SO_LINGER": (socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 0, 0))}
"""The options that a program may set, with their levels, numbers and defaults."""


class Port:
    """What the descriptors of one socket share."""

    def __init__(self, network: Network, kind: int) -> None:
        self.network = network
        self.kind = kind
        self.descriptors = 0
        self.own: Endpoint = ANY, 0
        self.peer: Endpoint | None = None  # of UDP
        self.options = {name: default for name, (_, _, default) in OPTIONS.items()}
        self.stream: Stream | None = None
        self.backlog: int | None = None  # while it listens
        self.accepted: deque[Port] = deque()
        self.datagrams: deque[Datagram] = deque()
        self.error = 0  # of UDP

    def option(self, name: str) -> int:
        """Return the first number of an option."""
        return int(struct.unpack_from("i", self.options.get(name, bytes(4)))[0])

    def apply_options(self) -> None:
        """Tell the connection whether it has to find out that its peer has lost power."""
        if self.stream is not None:
            self.stream.keepalive_s = self.option("TCP_KEEPIDLE") if self.option("SO_KEEPALIVE") else None

    def excludes(self, other: Port, address: str) -> bool:
        """Return whether this socket keeps another one from having its port at an address."""
        if other is self or (address != self.own[0] and ANY not in (address, self.own[0])):
            return False
        may_reuse = self.option("SO_REUSEADDR") and other.option("SO_REUSEADDR") and self.backlog is None
        return not (may_reuse or (self.option("SO_REUSEPORT") and other.option("SO_REUSEPORT")))

    def is_readable(self) -> bool:
        """Return whether a read or an `accept` would not have to wait."""
        return self.stream.is_readable() if self.stream else bool(self.accepted or self.datagrams or self.error)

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
            port.stream = Stream(self.network, sender, packet.connection, port.own, endpoint_of(packet.source))
            port.stream.take(packet)
            port.apply_options()
            self.accepted.append(port)

    def take_datagram(self, datagram: Datagram) -> None:
        """Keep a datagram for a later read."""
        if len(self.datagrams) < DATAGRAMS_MAX:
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
        self.stream.ask()
        self.apply_options()
        if actor in network.down:
            network.call_later(REFUSAL_S, network.check_peer, actor)

    def send_datagram(self, data: bytes, to: Endpoint) -> None:
        """Send a datagram at once."""
        if error := errno.EMSGSIZE if len(data) > DATAGRAM_BYTES_MAX else self.take_error():
            raise os_error(error)
        own, to = self._way_to(to)
        name = self.network.outside.name_of(data)
        datagram = Datagram(name=name, source=text_of(own), to=text_of(to), data=data, wants_refusal=self.peer == to)
        self.network.send_datagram(self.network.owner_of(to[0]), datagram)

    def close(self, *, resets: bool = False) -> None:
        """Free the port, end the connection, and reset those that nobody has accepted."""
        self.network.unbind(self)
        while self.accepted:
            self.accepted.popleft().close(resets=True)
        if self.stream is not None:
            lingers, linger_s = struct.unpack("ii", self.options["SO_LINGER"])
            self.stream.close(resets=resets or (lingers and not linger_s))
