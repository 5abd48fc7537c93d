"""The monitor watches the connections that a tcp inbox has accepted, and closes those of unauthenticated peers.

A socket monitor reports when a connection begins and ends, with its file descriptor; the first message of the
connection has the same descriptor. So the end of a process is noticed within a millisecond. And a connection that is
not introduced in time, or sends too many messages that are refused, is closed. ZeroMQ itself would keep it open for
ever.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import struct
from collections.abc import Callable, Sequence
from typing import Any

import zmq
from zmq.backend import Socket as _Bare

from zactor.live.net import addresses, transport
from zactor.live.net.handshakes import FAILED, explain
from zactor.live.net.transport import LOOK_S, REFUSED_MAX, UNKNOWN_BYTES_MAX
from zactor.system.sockets import drop_input, tcp_counters

BEHIND_S = 30.0
"""Replaces `INTRODUCED_S` while the inbox has unread messages: one of them may introduce the connection."""

LEFT_BEHIND_S = 0.1
"""Seconds after the end of a connection in which its last messages may arrive. They are dropped, or counted as its
own."""

DISCARDED_BYTES = 1 << 20
DISCARDS_MAX = 16
"""Data from a closed connection is discarded in blocks of this size, at most this often."""

WATCHED = zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED | FAILED

Bare: Any = _Bare  # without pyzmq's Python layer, which would slow down the hot path
EVENTS, POLLIN = int(zmq.EVENTS), int(zmq.POLLIN)

_event = struct.Struct("=hi")


class Monitor:
    """Calls a function with each event of a socket: its number, its value, and the local address or the remote one."""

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
    """End a connection whose queue may be full, so that the peer hears of it only when libzmq has closed it.

    Else the peer connects again before that queue is read. ROUTER_HANDOVER then ends the queue, and libzmq 4.3.5 waits
    for room in it for ever, with the descriptor open.
    """
    if not drop_input(connection):
        _end(connection)
        return
    # Close with a reset: the filter would drop the ACK of a FIN.
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.shutdown(socket.SHUT_RD)


class TcpMonitor:
    """The connections of one inbox. `ended(identity)` is called when a connection with an identity ends."""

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
        self._waiting: dict[int, tuple[float, str]] = {}  # by descriptor of those not introduced: start and name
        self._has_keys = has_keys
        # Failed handshakes by local address, each of which has a thread: the end of that connection comes next.
        self._failed: dict[bytes, tuple[int, int]] = {}
        self._identities: dict[int, bytes] = {}
        self._descriptors: dict[bytes, int] = {}
        self._refused: dict[bytes, int] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._monitor = Monitor(inbox, WATCHED, self._on_event)

    def _on_event(self, event: int, value: int, address: bytes) -> None:
        if event == zmq.EVENT_DISCONNECTED:
            _since_s, name = self._waiting.pop(value, (0.0, "an unknown connection"))
            failed = self._failed.pop(address, None)
            if failed is not None:
                self._note_rejection(name, *explain(*failed, has_keys=self._has_keys))
            identity = self._identities.pop(value, None)
            if identity is not None:
                del self._descriptors[identity]
                self._refused.pop(identity, None)
                self._ended(identity)
        elif event == zmq.EVENT_ACCEPTED:
            self._await_introduction(value)
        elif event != zmq.EVENT_HANDSHAKE_FAILED_AUTH:  # the code that refused an unknown key has reported it
            self._failed[address] = event, value

    def _await_introduction(self, descriptor: int) -> None:
        self._waiting[descriptor] = (self._loop.time(), self._name(descriptor))
        if self._timer is None:
            self._timer = self._loop.call_later(LOOK_S, self._look)

    def _look(self) -> None:
        """Close connections that were silent for too long, or that send data which never arrives here."""
        self._monitor.drain()
        now_s, is_behind = self._loop.time(), self._is_behind()
        patience_s = BEHIND_S if is_behind else transport.INTRODUCED_S
        surplus = 0 if is_behind else len(self._waiting) - transport.UNAUTHENTICATED_MAX
        for index, (descriptor, (since_s, _name)) in enumerate(list(self._waiting.items())):
            if index < surplus:  # a new member says HELLO in time; the oldest unauthenticated peers did not
                del self._waiting[descriptor]
                self._shut(
                    descriptor,
                    "too many strangers",
                    f"{transport.UNAUTHENTICATED_MAX} others came, and it said nothing of use",
                )
            elif now_s - since_s >= patience_s:
                del self._waiting[descriptor]
                self._shut(descriptor, "not introduced in time", f"it said nothing of use in {patience_s:g} s")
            elif self._is_counted and self._received_bytes(descriptor) > UNKNOWN_BYTES_MAX:
                del self._waiting[descriptor]
                self._shut(descriptor, "too much", f"{UNKNOWN_BYTES_MAX:,} bytes and nothing of use in them")
        self._timer = self._loop.call_later(LOOK_S, self._look) if self._waiting else None

    def _received_bytes(self, descriptor: int) -> int:
        """Return the number of bytes received by a connection; 0 if it has ended."""
        with contextlib.suppress(OSError):
            # This runs for hundreds of connections, ten times a second. `_ours` costs four times as much, and is called
            # only for those that send too much.
            count = tcp_counters(descriptor).received_bytes
            if count > UNKNOWN_BYTES_MAX:
                self._ours(descriptor).close()
            return count
        return 0

    def met(self, identity: bytes, descriptor: int) -> bool:
        """Note by which connection the first message of an identity came. Return False if the connection has ended.

        Its messages are still read then. Its descriptor may belong to another connection, which must not be punished
        for them.
        """
        self._monitor.drain()
        before = self._identities.get(descriptor)
        if descriptor not in self._waiting:
            if before is None or not self.is_connected(identity) or self.is_connected(before):
                return False
            self._await_introduction(descriptor)  # it was introduced by a message of the connection before it
        if before is not None:  # one of the two came too late; which one is unknown, so neither counts as introduced
            del self._descriptors[before]
            self._refused.pop(before, None)
            self._ended(before)
        self._identities[descriptor] = identity
        self._descriptors[identity] = descriptor
        return True

    def is_connected(self, identity: bytes) -> bool:
        """Return whether an identity has a connection. libzmq tells that only to a sender, so it gets an empty frame.

        A member would count that frame as undecodable: ask only when a descriptor is in doubt.
        """
        Bare.get(self._inbox, EVENTS)  # the socket learns of the latest ends
        try:
            self._inbox.send_multipart((identity, b""), zmq.NOBLOCK)
        except zmq.ZMQError as problem:
            return problem.errno != zmq.EHOSTUNREACH
        return True

    def is_new(self, descriptor: int) -> bool:
        """Return whether a connection is so new that a message with its descriptor may come from the one before it."""
        self._monitor.drain()
        since_s, _name = self._waiting.get(descriptor, (0.0, ""))
        return self._loop.time() - since_s < LEFT_BEHIND_S

    def accepted(self, identity: bytes) -> None:
        """Count a connection as introduced, since its message was accepted."""
        self._waiting.pop(self._descriptors.get(identity, -1), None)

    def refused(self, identity: bytes, source: str) -> int | None:
        """Count a refused message. If that was one too many, close its connection and return its descriptor."""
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
            self._shut(descriptor, "shut out", f"{count} frames of {source[:100]} were refused", _end_input)
        return descriptor

    def shut(self, identity: bytes, reason: str, detail: str) -> None:
        """Close the connection of an identity, if it still exists."""
        self._monitor.drain()
        descriptor = self._descriptors.get(identity)
        if descriptor is not None:
            self._waiting.pop(descriptor, None)
            self._shut(descriptor, reason, detail)

    def _name(self, descriptor: int) -> str:
        """Return the name of the other end of a connection, if it still exists."""
        with contextlib.suppress(OSError), self._ours(descriptor) as connection:
            return _address(connection.getpeername())
        return "a connection that is gone"

    def _ours(self, descriptor: int) -> socket.socket:
        """Return a connection of the inbox by its descriptor. Raises OSError if that is another file by now."""
        connection = socket.socket(
            self._family, socket.SOCK_STREAM, 0, os.dup(descriptor)
        )  # without these Python would ask
        if _address(connection.getsockname()) not in self._addresses:
            connection.close()
            raise OSError(f"{descriptor} is no connection of {self._addresses[0]}")
        return connection

    def _shut(self, descriptor: int, reason: str, detail: str, end: Callable[[socket.socket], None] = _end) -> None:
        """Shut a connection down. libzmq, which owns it, then notices its end."""
        name = self._name(descriptor)
        with contextlib.suppress(OSError), self._ours(descriptor) as connection:
            end(connection)
            for _ in range(DISCARDS_MAX):  # libzmq would read the data that has arrived already
                if not connection.recv(DISCARDED_BYTES, socket.MSG_DONTWAIT):
                    break
        self._note_rejection(name, reason, detail)

    def close(self) -> None:
        """Stop watching. Call this before the inbox is closed."""
        if self._timer is not None:
            self._timer.cancel()
        self._monitor.close()


def _address(name: object) -> str:
    return addresses.join(name[0], name[1]) if isinstance(name, tuple) else ""
