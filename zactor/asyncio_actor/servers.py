"""A listening socket of TCP. The program gets asyncio's own `Server` for it, which ends as the running Python does."""

from __future__ import annotations

import socket
import sys
from collections.abc import Callable
from contextvars import copy_context
from functools import partial
from typing import Any

from zactor.asyncio_actor.addresses import ANY, Endpoint, SocketFacts, endpoint_of
from zactor.asyncio_actor.network import Network
from zactor.asyncio_actor.packets import Accept, Connect
from zactor.asyncio_actor.streams import StreamSocket

_SERVER_KNOWS_CLIENTS = sys.version_info >= (3, 13)
"""Whether a `Server` has the transports of its connections. Before, it only counted them."""


class StreamServer(SocketFacts):
    """Has its port from its creation, and takes connections after `serve`."""

    def __init__(self, loop: Any, network: Network, own: Endpoint) -> None:
        super().__init__(socket.SOCK_STREAM, own)
        self._loop = loop
        self._network = network
        self._server: Any = None
        network.servers[own[1]] = self

    # --- for asyncio's `Server` and the loop
    def listen(self, _backlog: int) -> None:
        """Do nothing. Each connection is accepted as it comes, so none waits in a backlog."""

    def serve(self, make_protocol: Callable[[], Any], server: Any) -> None:
        """Take connections for a `Server`. Each gets a copy of the caller's context."""
        self._make_protocol = make_protocol
        self._server = server
        self._context = copy_context()

    def close(self) -> None:
        """Free the port. Open connections stay open."""
        del self._network.servers[self._own[1]]

    # --- for the network
    def accepts(self, address: str) -> bool:
        """Return whether the server takes connections at an address of its actor."""
        return self._server is not None and self._own[0] in (ANY, address)

    def take(self, sender: str, packet: Connect) -> None:
        """Accept a connection."""
        ends = endpoint_of(packet.to), endpoint_of(packet.source)
        stream = StreamSocket(self._loop, self._network, sender, packet.connection, *ends)
        stream.opened.set_result(None)
        self._network.send(sender, Accept(connection=packet.connection ^ 1))
        self._context.copy().run(self._attach, stream)

    def _attach(self, stream: StreamSocket) -> None:
        try:
            protocol = self._make_protocol()
            client = (stream,) if _SERVER_KNOWS_CLIENTS else ()
            self._server._attach(*client)  # noqa: SLF001 - as the transports of asyncio do
        except Exception:
            stream.abort()
            raise
        stream.on_lost = partial(self._server._detach, *client)  # noqa: SLF001
        stream.attach(protocol)
