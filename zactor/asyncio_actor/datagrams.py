"""A socket of UDP, as a transport of asyncio. It has no buffer, since a datagram leaves at once."""

from __future__ import annotations

import asyncio
import errno
import socket
from contextvars import copy_context
from typing import Any

from zactor.asyncio_actor.addresses import ANY, Endpoint, SocketFacts, endpoint_of, text_of
from zactor.asyncio_actor.network import Network, os_error
from zactor.asyncio_actor.packets import Datagram

DATAGRAM_BYTES_MAX = 65_507
"""The most that UDP carries over IPv4."""


class DatagramSocket(asyncio.DatagramTransport):
    """A bound socket. With a `peer` it is connected, and so takes only that peer's datagrams."""

    def __init__(self, loop: Any, network: Network, own: Endpoint, peer: Endpoint | None, protocol: Any) -> None:
        super().__init__(SocketFacts(socket.SOCK_DGRAM, own, peer).extra())
        self._loop = loop
        self._network = network
        self._own = own
        self._peer = peer
        self._protocol = protocol
        self._is_closing = False
        self.context = copy_context()  # the network calls the protocol in it
        network.datagram_sockets[own[1]] = self

    def __hash__(self) -> int:
        return self._own[1]  # a set of transports has the same order in each run

    # --- for the network
    def accepts(self, address: str) -> bool:
        """Return whether the socket listens at an address of its actor."""
        return self._own[0] in (ANY, address)

    def take(self, datagram: Datagram) -> None:
        """Give a datagram to the protocol."""
        source = endpoint_of(datagram.source)
        if self._peer in (None, source):
            self._protocol.datagram_received(datagram.data, source)

    def take_refusal(self) -> None:
        """Tell the protocol that its peer's port is closed."""
        self._protocol.error_received(os_error(errno.ECONNREFUSED))

    # --- for the program
    def sendto(self, data: Any, addr: Any = None) -> None:
        """Send a datagram. As in asyncio, an error of the system goes to the protocol's `error_received`."""
        content = bytes(memoryview(data))
        if self._peer is not None and addr not in (None, self._peer):
            raise ValueError(f"Invalid address: must be None or {self._peer}")
        host, port, *_ = addr or self._peer or (None, None)
        if port is None:
            raise TypeError("a socket that is not connected needs an address for each datagram")
        if self._is_closing:
            return
        try:
            if len(content) > DATAGRAM_BYTES_MAX:
                raise os_error(errno.EMSGSIZE)
            source, to = self._network.route(self._network.resolve(host)[0])
            actor = self._network.owner_of(to)
        except OSError as error:
            self._protocol.error_received(error)
            return
        datagram = Datagram(
            name=self._network.outside.name_of(content),
            source=text_of((source, self._own[1])),
            to=text_of((to, port)),
            data=content,
            wants_refusal=self._peer is not None,
        )
        self._network.send_datagram(actor, datagram)

    def close(self) -> None:
        """Free the port, and tell the protocol soon."""
        if not self._is_closing:
            self._is_closing = True
            del self._network.datagram_sockets[self._own[1]]
            self._loop.call_soon(self._protocol.connection_lost, None)

    abort = close

    def is_closing(self) -> bool:
        """Return whether `close` was called."""
        return self._is_closing

    def get_write_buffer_size(self) -> int:
        """Return 0."""
        return 0

    def get_protocol(self) -> Any:
        """Return the protocol."""
        return self._protocol

    def set_protocol(self, protocol: Any) -> None:
        """Give all further events to another protocol."""
        self._protocol = protocol
