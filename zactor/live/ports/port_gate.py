"""Applies a `Gate` to the connections of a ZeroMQ socket, which libzmq accepts in a thread of its own.

libzmq completes no handshake before the ZAP handler of its context has answered (RFC 27), and it ends a connection that
sends a message earlier. But a ZAP request does not name its connection. So the gate shuts each refused connection down,
and answers a request only when all connections that were refused before it are gone.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Callable
from typing import Any

import zmq

from zactor.live.net.curve import HANDLER
from zactor.live.net.tcp_monitor import EVENTS, POLLIN, Bare
from zactor.system.own_users import Gate


class PortGate:
    """The ZAP handler of a context with one listening socket. `drain` passes its waiting events to `on_event`."""

    def __init__(self, guarded: zmq.Socket[bytes], gate: Gate, drain: Callable[[], None]) -> None:
        self._gate = gate
        self._drain = drain
        self._refused: set[int] = set()  # the descriptors that libzmq has not closed yet
        self._waiting: list[tuple[list[bytes], set[int]]] = []  # each answer, with the descriptors that it waits for
        self._loop = asyncio.get_running_loop()
        self._socket: zmq.Socket[Any] = guarded.context.socket(zmq.ROUTER)
        self._socket.set(zmq.SNDHWM, 0)
        self._socket.bind(HANDLER)
        guarded.set(zmq.ZAP_DOMAIN, b"own users")  # without a domain, libzmq asks nobody
        self._loop.add_reader(int(self._socket.get(zmq.FD)), self._answer)
        self._loop.call_soon(self._answer)  # the first edge comes only after a first check

    def on_event(self, event: int, descriptor: int, address: bytes) -> None:
        """Judge a connection that the listener at `address` has accepted, or note the end of a connection."""
        if event == zmq.EVENT_ACCEPTED:
            self._refused.add(descriptor)
            with contextlib.suppress(OSError), socket.socket(fileno=os.dup(descriptor)) as connection:
                if not _is_at(connection, address):  # libzmq has closed it, and another file has its descriptor
                    return
                if self._gate(connection):
                    connection.shutdown(socket.SHUT_RDWR)
                else:
                    self._refused.remove(descriptor)
        elif descriptor in self._refused:
            self._refused.remove(descriptor)
            for _, awaited in self._waiting:
                awaited.discard(descriptor)
            self._loop.call_soon(self._answer)

    def _answer(self) -> None:
        while not self._socket.closed:
            for answer, awaited in self._waiting:
                if not awaited:
                    self._socket.send_multipart(answer)
            self._waiting = [(answer, awaited) for answer, awaited in self._waiting if awaited]
            if not Bare.get(self._socket, EVENTS) & POLLIN:
                return
            asker, _, version, request, *_ = self._socket.recv_multipart()
            self._drain()  # the event of this request's connection is there already
            self._waiting.append(([asker, b"", version, request, b"200", b"", b"", b""], set(self._refused)))

    def close(self) -> None:
        """Stop answering."""
        self._loop.remove_reader(int(self._socket.get(zmq.FD)))
        self._socket.close(0)


def _is_at(connection: socket.socket, address: bytes) -> bool:
    """Return whether a socket is our end of a connection to an address such as `tcp://HOST:PORT` or `ipc://@NAME`."""
    own = connection.getsockname()
    if connection.family == socket.AF_UNIX:
        return isinstance(own, bytes) and address.endswith(b"@" + own[1:])
    return address.endswith(b":%d" % own[1])
