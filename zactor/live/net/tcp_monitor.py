"""Watches the connections that a TCP inbox has accepted, and closes the connections of unauthenticated peers.

A socket monitor reports the start and the end of a connection by its descriptor; the first message of the connection
has the same descriptor. So the end of a process is noticed within a millisecond. A connection is closed if it is not
introduced in time, or sends too many refused messages. ZeroMQ itself would keep such a connection open for ever.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import struct
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import zmq
from zmq.backend import Socket as _Bare

from zactor.errors import UserError
from zactor.live.net import addresses, transport
from zactor.live.net.handshakes import FAILED, explain
from zactor.live.net.transport import LOOK_S, REFUSED_MAX, UNKNOWN_BYTES_MAX, Rejection
from zactor.system.sockets import drop_input, tcp_counters

BEHIND_S = 30.0
"""Replaces `INTRODUCED_S` while the inbox has unread messages, which may include the introduction."""

LEFT_BEHIND_S = 0.1
"""For these seconds after a connection is accepted, a message with its descriptor may come from an earlier connection.
"""

DISCARDED_BYTES = 1 << 20
DISCARDS_MAX = 16
"""Data from a closed connection is discarded in blocks of this size, at most this often."""

WATCHED = zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED | FAILED

Bare: Any = _Bare  # without pyzmq's Python layer, which would slow down the hot path
EVENTS = int(zmq.EVENTS)
POLLIN = int(zmq.POLLIN)

_event = struct.Struct("=hi")

NO_PROPERTIES = (
    "this pyzmq uses its cffi backend, which does not tell who has sent a message; use CPython, unset "
    "PYZMQ_BACKEND, and run: pip install --force-reinstall --only-binary pyzmq pyzmq"
)


def has_properties() -> bool:
    """Return whether pyzmq tells the connection and the key of a message."""
    return hasattr(zmq.backend.Frame, "get")


def require_properties() -> None:
    """Raise `UserError` unless `has_properties`, for a socket that could not read any message without them."""
    if not has_properties():
        raise UserError(NO_PROPERTIES)


class Monitor:
    """Calls `on_event` for each monitor event of a ZeroMQ socket, with the event's number, value and address."""

    def __init__(self, watched: zmq.Socket[bytes], events: int, on_event: Callable[[int, int, bytes], None]) -> None:
        self._watched = watched
        self._on_event = on_event
        self._loop = asyncio.get_running_loop()
        address = f"inproc://events-{int(watched.get(zmq.FD))}"
        watched.monitor(address, events)
        # If this queue were full, libzmq's I/O thread would wait, with a lock that `close` needs. So it has no
        # limit. An event is about 100 bytes, and the queue only holds the connections of one turn.
        self._socket: zmq.Socket[bytes] = watched.context.socket(zmq.PAIR)
        self._socket.set(zmq.RCVHWM, 0)
        self._socket.connect(address)
        self._loop.add_reader(int(self._socket.get(zmq.FD)), self.drain)
        self._loop.call_soon(self.drain)  # the first edge comes only after a first check

    def drain(self) -> None:
        """Handle all waiting events."""
        while not self._socket.closed and Bare.get(self._socket, EVENTS) & POLLIN:
            event, address = self._socket.recv_multipart(zmq.NOBLOCK)
            number, value = _event.unpack(event)
            self._on_event(number, value, address)

    def close(self) -> None:
        """Stop watching. Call this before the watched socket is closed."""
        self._loop.remove_reader(int(self._socket.get(zmq.FD)))
        self._watched.monitor(None, 0)
        self._socket.close(0)


def _end(connection: socket.socket) -> None:
    """End both directions of a connection: the system resets a sender that goes on."""
    connection.shutdown(socket.SHUT_RDWR)


def _end_input(connection: socket.socket) -> None:
    """End a connection whose queue may be full, so that the peer notices only when libzmq has closed the connection.

    Else the peer connects again before the queue is read. ROUTER_HANDOVER then ends the queue, and libzmq 4.3.5 waits
    for room in it for ever, with the descriptor open.
    """
    if not drop_input(connection):
        _end(connection)
        return
    # Close with a reset: the system would drop the ACK of a FIN.
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.shutdown(socket.SHUT_RD)


class _Stranger(NamedTuple):
    """A connection from which the kernel has accepted no message yet: its time of arrival, and the peer's address."""

    since_s: float
    name: str


_UNKNOWN = _Stranger(0.0, "an unknown connection")


class TcpMonitor:
    """Tracks the connections of one inbox, and closes misbehaving connections. `ended(identity)` reports each end."""

    def __init__(
        self,
        inbox: zmq.Socket[bytes],
        endpoints: Sequence[str],
        ended: Callable[[bytes], None],
        note_rejection: Callable[[str, str, str], None],
        is_behind: Callable[[], bool],
        *,
        has_keys: bool,
    ) -> None:
        self._inbox = inbox
        self._ended = ended
        self._is_behind = is_behind
        self._note_rejection = note_rejection
        self._loop = asyncio.get_running_loop()
        self._addresses = endpoints
        self._family = socket.AF_INET6 if addresses.is_ipv6(endpoints[0]) else socket.AF_INET
        # The system counts bytes received by tcp. With keys, libzmq collects nothing from unauthenticated peers.
        self._is_counted = not has_keys
        self._waiting: dict[int, _Stranger] = {}  # by descriptor, the oldest first
        self._has_keys = has_keys
        # Failed handshakes by local address, each of which has a thread: the end of that connection comes next.
        self._failed: dict[bytes, tuple[int, int]] = {}
        self._identities: dict[int, bytes] = {}
        self._descriptors: dict[bytes, int] = {}
        self._refused: dict[bytes, int] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._monitor = Monitor(inbox, WATCHED, self._on_event)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        inverse = {identity: descriptor for descriptor, identity in self._identities.items()}
        assert inverse == self._descriptors, "each identity has one descriptor, and each descriptor one identity"
        assert self._refused.keys() <= self._descriptors.keys(), "the count of refusals ends with its connection"
        assert self._timer is not None or not self._waiting, "a check is planned while a peer is unauthenticated"

    def _on_event(self, event: int, value: int, address: bytes) -> None:
        if event == zmq.EVENT_DISCONNECTED:
            name = self._waiting.pop(value, _UNKNOWN).name
            failed = self._failed.pop(address, None)
            if failed is not None:
                self._note_rejection(name, *explain(*failed, has_keys=self._has_keys))
            identity = self._identities.pop(value, None)
            if identity is not None:
                self._forget(identity)
        elif event == zmq.EVENT_ACCEPTED:
            self._await_introduction(value)
        elif event != zmq.EVENT_HANDSHAKE_FAILED_AUTH:  # the code that refused an unknown key has reported it
            self._failed[address] = event, value

    def _forget(self, identity: bytes) -> None:
        del self._descriptors[identity]
        self._refused.pop(identity, None)
        self._ended(identity)

    def _await_introduction(self, descriptor: int) -> None:
        self._waiting[descriptor] = _Stranger(self._loop.time(), self._name(descriptor))
        if self._timer is None:
            self._timer = self._loop.call_later(LOOK_S, self._look)

    def _look(self) -> None:
        """Close unauthenticated connections that are too many, too old, or have sent too many bytes."""
        self._monitor.drain()
        now_s = self._loop.time()
        is_behind = self._is_behind()
        patience_s = BEHIND_S if is_behind else transport.INTRODUCED_S
        surplus = 0 if is_behind else len(self._waiting) - transport.UNAUTHENTICATED_MAX
        for index, (descriptor, stranger) in enumerate(list(self._waiting.items())):
            if index < surplus:  # a new member says HELLO in time; the oldest unauthenticated peers did not
                rejection = transport.too_many_strangers()
            elif now_s - stranger.since_s >= patience_s:
                rejection = transport.not_introduced(patience_s)
            elif self._is_counted and self._received_bytes(descriptor) > UNKNOWN_BYTES_MAX:
                rejection = transport.too_many_bytes()
            else:
                continue
            del self._waiting[descriptor]
            self._shut(descriptor, rejection)
        self._timer = self._loop.call_later(LOOK_S, self._look) if self._waiting else None

    def _received_bytes(self, descriptor: int) -> int:
        """Return the bytes that a connection has received; 0 if it has ended."""
        with contextlib.suppress(OSError):
            # This runs for hundreds of connections, ten times a second. `_ours` costs four times as much, and is called
            # only for those that send too much.
            count = tcp_counters(descriptor).received_bytes
            if count > UNKNOWN_BYTES_MAX:
                self._ours(descriptor).close()
            return count
        return 0

    def met(self, identity: bytes, descriptor: int) -> bool:
        """Assign a ZeroMQ identity to the connection of its first message. Return False if the connection has ended.

        The messages of an ended connection are still read. Its descriptor may belong to a new connection, which must
        not be closed for these messages.
        """
        self._monitor.drain()
        before = self._identities.get(descriptor)
        if descriptor not in self._waiting:
            if before is None or not self.is_connected(identity) or self.is_connected(before):
                return False
            self._await_introduction(descriptor)  # it was introduced by a message of the connection before it
        if before is not None:  # one of the two came too late; which one is unknown, so neither counts as introduced
            self._forget(before)
        self._identities[descriptor] = identity
        self._descriptors[identity] = descriptor
        return True

    def is_connected(self, identity: bytes) -> bool:
        """Return whether an identity has a connection. libzmq tells that only to a sender, so this sends an empty
        frame.

        A member would count the frame as undecodable: ask only when a descriptor is in doubt.
        """
        Bare.get(self._inbox, EVENTS)  # the socket learns of the latest ends
        try:
            self._inbox.send_multipart((identity, b""), zmq.NOBLOCK)
        except zmq.ZMQError as problem:
            return problem.errno != zmq.EHOSTUNREACH
        return True

    def is_new(self, descriptor: int) -> bool:
        """Return whether a connection is so new that a message with its descriptor may be older than it."""
        self._monitor.drain()
        return self._loop.time() - self._waiting.get(descriptor, _UNKNOWN).since_s < LEFT_BEHIND_S

    def accepted(self, identity: bytes) -> None:
        """Stop treating a connection as unauthenticated, since the kernel has accepted a message from it."""
        self._waiting.pop(self._descriptors.get(identity, -1), None)

    def refused(self, identity: bytes, source: str) -> int | None:
        """Count a refused message. From `REFUSED_MAX` on, close the connection and return its descriptor."""
        descriptor = self._descriptors.get(identity)
        if descriptor is None:  # it has ended
            return None
        count = self._refused[identity] = self._refused.get(identity, 0) + 1
        if count < REFUSED_MAX:
            return None
        self._monitor.drain()
        if identity not in self._descriptors:  # it has just ended: the descriptor may belong to another one
            return None
        if self.is_connected(identity):  # else the messages were left by an earlier connection with that descriptor
            self._shut(descriptor, ("shut out", f"{count} frames of {source[:100]} were refused"), _end_input)
        return descriptor

    def shut(self, identity: bytes, rejection: Rejection | None) -> None:
        """Shut down the connection of an identity, if it still exists. Count the `rejection`, if there is one."""
        self._monitor.drain()
        descriptor = self._descriptors.get(identity)
        if descriptor is not None:
            self._waiting.pop(descriptor, None)
            self._shut(descriptor, rejection)

    def _name(self, descriptor: int) -> str:
        """Return the peer's address for the log."""
        with contextlib.suppress(OSError), self._ours(descriptor) as connection:
            return _address(connection.getpeername())
        return "a connection that is gone"

    def _ours(self, descriptor: int) -> socket.socket:
        """Return a duplicate of an inbox connection, for the caller to close. Raises OSError for any other file."""
        # With family, type and protocol given, Python need not ask the system for them.
        connection = socket.socket(self._family, socket.SOCK_STREAM, 0, os.dup(descriptor))
        if _address(connection.getsockname()) not in self._addresses:
            connection.close()
            raise OSError(f"file descriptor {descriptor} is not a connection to {self._addresses[0]}")
        return connection

    def _shut(self, descriptor: int, rejection: Rejection | None, end: Callable[[socket.socket], None] = _end) -> None:
        """Shut a connection down, and count the rejection. libzmq owns the connection, and then notices its end."""
        name = self._name(descriptor)
        with contextlib.suppress(OSError), self._ours(descriptor) as connection:
            end(connection)
            for _ in range(DISCARDS_MAX):  # libzmq would read the data that has arrived already
                if not connection.recv(DISCARDED_BYTES, socket.MSG_DONTWAIT):
                    break
        if rejection is not None:
            self._note_rejection(name, *rejection)

    def close(self) -> None:
        """Stop watching. Call this before the inbox is closed."""
        if self._timer is not None:
            self._timer.cancel()
        self._monitor.close()


def shut_outgoing(descriptor: int, address: str) -> None:
    """End libzmq's connection to an address, so that libzmq connects again. Leave any other file alone."""
    with contextlib.suppress(OSError), socket.socket(fileno=os.dup(descriptor)) as connection:
        if connection.family != socket.AF_UNIX and str(connection.getpeername()[1]) == addresses.split(address)[1]:
            _end(connection)


def _address(name: object) -> str:
    return addresses.join(name[0], name[1]) if isinstance(name, tuple) else ""
