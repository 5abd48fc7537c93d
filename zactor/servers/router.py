"""A ZeroMQ ROUTER for clients that nobody trusts, with limits on connections and on memory.

Gateways with keys use this router, and all other gateways use `plain_router.py`.

libzmq limits messages, and not bytes: it collects the frames of an endless message, and queues large answers for a
client that does not read. Both show in the counters that Linux keeps of each TCP connection. So this module reads
the counters, and closes a connection that holds too much.

On a system without these counters, the reply that fills a client's queue is a mark, as in `live/ports/port_readers.py`.
Nothing shows an endless message there.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import socket
from collections.abc import Callable, Mapping
from typing import Any

import zmq

from zactor.backoff import Backoff
from zactor.kernel.connections.rights import Rights
from zactor.live.net.curve import Admission, KeyPair, secure
from zactor.live.net.curve import new_secret as new_secret
from zactor.live.net.openfiles import raise_limit
from zactor.live.net.tcp_monitor import EVENTS, NO_PROPERTIES, POLLIN, Bare, Monitor, has_properties
from zactor.live.ports.port_frames import best_functions
from zactor.message import MESSAGE_SIZE_MAX
from zactor.servers.replies import ReplyMark, WaitingReplies
from zactor.servers.replies import RouterClient as RouterClient
from zactor.system import own_process
from zactor.system.probes import has_tcp_counters
from zactor.system.sockets import tcp_counters

CONNECTIONS_MAX = 2000
"""The most connections. A further connection replaces the oldest silent one, or else the longest idle one."""

HANDSHAKE_MS = 10_000

KEEPALIVE = (30, 10, 3)
"""Seconds of silence before TCP probes a connection, seconds between probes, and their number."""

FRAME_BYTES_MAX = 2 * MESSAGE_SIZE_MAX
"""libzmq ends a connection that announces a longer frame. Below this size, an oversized request gets an error."""

FRAMES_MAX = 16
"""The most frames of a message. A message with more frames ends its connection."""

UNREAD_BYTES_MAX = FRAME_BYTES_MAX + (8 << 20)
"""Bytes that a connection may send without completing a message: the longest frame, and the buffer of its socket."""

UNSENT_BYTES = 1 << 20
"""While libzmq's queue has so many bytes for a connection, further messages wait in the client's backlog."""

BACKLOG_BYTES_MAX = 4 * MESSAGE_SIZE_MAX
"""While a client's backlog is larger than this, its new requests wait or are refused."""

HELD_BYTES_MAX = 128 << 20
"""The limit for all incomplete messages together, and for all waiting replies together.

Above the first limit, the connections with the largest messages end. Above the second, no request is read.
"""

GROWTH_BYTES = 8 << 20
"""Growth of the process after which all connections are checked for incomplete messages."""

CHECK_S = 0.05
RETRY_S = Backoff(0.001, 0.05)
"""The first and the longest pause before waiting messages are offered to libzmq again."""

READS_MAX = 256
"""Messages that are read before the loop does something else."""

TOGETHER_BYTES = 64 << 10
"""Bytes of messages that are collected before they are given to libzmq."""

MESSAGE_BYTES = 200
"""Bytes that a waiting message costs besides its frames."""

_MORE = int(zmq.RCVMORE)
_NOBLOCK = int(zmq.NOBLOCK)
_SNDMORE = int(zmq.NOBLOCK | zmq.SNDMORE)


class _Connection:
    """A TCP connection. `clients` has a second entry only if an earlier connection had the same descriptor."""

    __slots__ = ("clients", "has_message", "mark")

    def __init__(self) -> None:
        self.clients: list[RouterClient] = []
        self.has_message = False  # since the last check
        self.mark = 0  # the bytes received until the first check after the last whole message


class RouterServer:
    """Serves a listening socket until `close`. With a `secret` key, only the clients that `admit` names get in.

    The server calls these functions of its owner:

    - `on_message(client, frames)` for each message;
    - `on_room(client)` when a client's backlog has left;
    - `on_end(client)` when a client is gone;
    - `on_refused(reason, host)` for each connection that is turned away;
    - `on_slow(host, because)` after it has ended a client that reads too slowly;
    - `on_full(is_full)` when many replies begin or cease to wait.
    """

    pauses_clients = False
    """Whether the server reads no requests of a client with a large backlog. libzmq cannot pause one connection."""

    on_message: Callable[[RouterClient, list[bytes]], None]
    on_room: Callable[[RouterClient], None]
    on_end: Callable[[RouterClient], None]
    on_slow: Callable[[str, str], None]
    on_full: Callable[[bool], None]

    def __init__(self, listener: socket.socket, secret: str, on_refused: Callable[[str, str], None]) -> None:
        if not has_properties():
            logging.getLogger("zactor.port").warning("a gateway with keys answers no program: %s", NO_PROPERTIES)
        self._has_counters = has_tcp_counters()
        self._loop = asyncio.get_running_loop()
        self._on_refused = on_refused
        self._family = listener.family
        self._port = listener.getsockname()[1]
        self._connections_max = min(CONNECTIONS_MAX, raise_limit() // 2)
        self._connections: dict[int, _Connection] = {}  # by descriptor, the longest idle first
        self._silent: dict[int, None] = {}  # the connections that never sent a message
        self._clients: dict[bytes, RouterClient] = {}
        self._blocked: dict[RouterClient, None] = {}
        self._replies = WaitingReplies(self._on_slow, lambda is_full: self.on_full(is_full))
        self._unsent_bytes = 0
        self._unsent: list[tuple[RouterClient, list[bytes]]] = []
        self._retry: asyncio.TimerHandle | None = None
        self._is_read_due = False
        self._resident_bytes = own_process.resident_bytes()
        keys = KeyPair.of(secret) if secret else None
        self._context: zmq.Context[Any] = zmq.Context(1)
        self._socket = router = self._context.socket(zmq.ROUTER)
        self._admission = None
        if keys is not None:
            self._admission = Admission(self._context, keys, lambda host, _key: on_refused("unknown key", host))
            secure(router, keys, is_bound=True)
        for option, value in (
            (zmq.ROUTER_MANDATORY, 1),
            (zmq.MAXMSGSIZE, FRAME_BYTES_MAX),
            (zmq.RCVHWM, 64),
            (zmq.HANDSHAKE_IVL, HANDSHAKE_MS),
            (zmq.TCP_KEEPALIVE, 1),
            *zip((zmq.TCP_KEEPALIVE_IDLE, zmq.TCP_KEEPALIVE_INTVL, zmq.TCP_KEEPALIVE_CNT), KEEPALIVE, strict=True),
            (zmq.LINGER, 100),
            (zmq.USE_FD, os.dup(listener.fileno())),
        ):
            router.set(option, value)
        self._monitor = Monitor(router, zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED, self._on_event)
        router.bind(f"tcp://127.0.0.1:{self._port}")  # with USE_FD, libzmq only checks the form of the address
        self._loop.add_reader(int(router.get(zmq.FD)), self._read)
        self._read_soon()
        self._check_timer = self._loop.call_later(CHECK_S, self._check)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        assert self._silent.keys() <= self._connections.keys(), "a silent connection is forgotten at its end"
        for identity, client in self._clients.items():
            assert client.is_open, "a client that is gone is not listed"
            assert client.identity == identity, "a client is listed under its identity"
            assert client in self._connections[client.descriptor].clients, "a client ends with its connection"
            assert client.descriptor not in self._silent, "the connection of a client has sent a message"
            assert bool(client.backlog) == (client in self._blocked), "each backlog is offered again"
        assert self._retry is not None or not self._blocked, "a timer runs while there is a backlog"
        assert self._replies.size == sum(each.backlog_bytes for each in self._blocked), "the backlogs are counted"
        assert self._unsent_bytes < TOGETHER_BYTES, "only few bytes wait for the end of a pass"

    def admit(self, keys: Mapping[str, Rights]) -> None:
        """Replace the public keys with which new connections get in. A key without rights is not admitted."""
        if self._admission is not None:
            self._admission.admit(keys)

    @property
    def clients(self) -> list[RouterClient]:
        """The clients that have sent a message."""
        return list(self._clients.values())

    def close(self) -> None:
        """Stop serving. Messages that libzmq has get a moment to leave."""
        self._send_all()
        for timer in (self._retry, self._check_timer):
            if timer is not None:
                timer.cancel()
        for client in self.clients:
            self._end(client)
        self._replies.close()
        self._monitor.close()
        self._loop.remove_reader(int(self._socket.get(zmq.FD)))
        self._socket.close()
        if self._admission is not None:
            self._admission.close()
        self._context.term()

    # --- connections
    def _on_event(self, event: int, descriptor: int, _address: bytes) -> None:
        self._forget(descriptor)  # also at an accept, since descriptors are reused
        if event != zmq.EVENT_ACCEPTED:
            return
        self._connections[descriptor] = _Connection()
        self._silent[descriptor] = None
        if len(self._connections) > self._connections_max:
            idle = (
                number
                for number, connection in self._connections.items()
                if not any(client.work for client in connection.clients)
            )
            oldest = next(iter(self._silent))
            self._shut(next(idle) if oldest == descriptor else oldest, "too many connections")

    def _forget(self, descriptor: int) -> None:
        self._silent.pop(descriptor, None)
        connection = self._connections.pop(descriptor, None)
        for client in () if connection is None else connection.clients:
            self._end(client)

    def _end(self, client: RouterClient) -> None:
        if client.is_open:
            client.is_open = False
            del self._clients[client.identity]
            self._blocked.pop(client, None)
            self._replies.count(client, -client.backlog_bytes)
            self._read_soon()  # `_read` may have stopped at `HELD_BYTES_MAX`
            client.backlog.clear()
            self.on_end(client)

    def _shut(self, descriptor: int, reason: str) -> str:
        """Shut a connection down behind libzmq's back, and return its host. Report a `reason` that is not empty."""
        host = ""
        with contextlib.suppress(OSError), socket.socket(self._family, fileno=os.dup(descriptor)) as connection:
            # else libzmq has closed it, and the descriptor was reused
            if connection.getsockname()[1:2] == (self._port,):
                host = connection.getpeername()[0]
                connection.shutdown(socket.SHUT_RDWR)
        self._forget(descriptor)
        if reason:
            self._on_refused(reason, host)
        return host

    def _on_slow(self, client: RouterClient, because: str) -> None:
        self.on_slow(self._shut(client.descriptor, ""), because)

    def _check(self) -> None:
        """Close the connections whose incomplete messages make the process grow."""
        self._check_timer = self._loop.call_later(CHECK_S, self._check)
        resident_bytes = own_process.resident_bytes()
        if resident_bytes < self._resident_bytes + GROWTH_BYTES:
            self._resident_bytes = min(self._resident_bytes, resident_bytes)
            return
        self._resident_bytes = resident_bytes
        self._read()  # whole messages must not count as incomplete
        held = {}
        for descriptor, connection in self._connections.items():
            received = tcp_counters(descriptor).received_bytes
            if connection.has_message:
                connection.has_message = False
                connection.mark = received
            held[descriptor] = received - connection.mark
        total = sum(held.values())
        for descriptor in sorted(held, key=held.__getitem__, reverse=True):
            if held[descriptor] <= UNREAD_BYTES_MAX and total <= HELD_BYTES_MAX:
                break
            total -= held[descriptor]
            self._shut(descriptor, "incomplete message")

    # --- receiving
    def _read_soon(self) -> None:
        """Check the socket again soon. After a send, its descriptor does not announce messages that have come."""
        if not self._is_read_due:
            self._is_read_due = True
            self._loop.call_soon(self._read)

    def _read(self) -> None:
        self._is_read_due = False
        router = self._socket
        clients = self._clients
        has_keys = self._admission is not None
        if router.closed:
            return
        if self._replies.size > HELD_BYTES_MAX:
            Bare.get(router, EVENTS)  # else its descriptor stays readable
            return
        for _ in range(READS_MAX):
            try:  # to ask for its events first would cost each message a system call
                identity = Bare.recv(router, _NOBLOCK)
            except zmq.Again:
                if Bare.get(router, EVENTS) & POLLIN:
                    continue
                return
            client = clients.get(identity)
            if client is None or has_keys or identity[0]:  # libzmq's own identities begin with 0, and are unique
                first = router.recv(copy=False)
                client = self._client_of(identity, first)
                frames = [first.bytes]
            else:
                frames = [Bare.recv(router)]
            while Bare.get(router, _MORE):
                frame = Bare.recv(router)
                if len(frames) <= FRAMES_MAX:  # one frame beyond the limit is kept, for the check below
                    frames.append(frame)
            if client is None:
                continue
            if len(frames) > FRAMES_MAX:
                self._shut(client.descriptor, "too many frames")
                continue
            # Inserting the connection again moves it to the end, so the longest idle one stays first.
            connection = self._connections[client.descriptor] = self._connections.pop(client.descriptor)
            connection.has_message = True
            self.on_message(client, frames)
        self._read_soon()

    def _client_of(self, identity: bytes, frame: Any) -> RouterClient | None:
        """Return the sender of a frame, or None if its connection has ended or is unknown."""
        try:
            descriptor = int(frame.get(zmq.SRCFD))
        except AttributeError:  # see `has_properties`
            return None
        key = "" if self._admission is None else _property(frame, "User-Id")
        client = self._clients.get(identity)
        if client is not None and (client.descriptor, client.key) == (descriptor, key):
            return client
        self._monitor.drain()  # the event of this connection's accept or end may still wait
        if client is not None:
            self._end(client)
        connection = self._connections.get(descriptor)
        if connection is None:
            return None
        self._silent.pop(descriptor, None)
        is_req = _property(frame, "Socket-Type") == "REQ"
        client = self._clients[identity] = RouterClient(identity, descriptor, key, is_req=is_req)
        connection.clients.append(client)
        return client

    # --- sending
    def send(self, client: RouterClient, frames: list[bytes]) -> None:
        """Send a message soon, or add it to the client's `backlog`."""
        if not self._unsent:
            self._loop.call_soon(self._send_all)
        self._unsent.append((client, frames))
        self._unsent_bytes += len(frames[-1]) + MESSAGE_BYTES
        if self._unsent_bytes >= TOGETHER_BYTES:
            self._send_all()

    def _send_all(self) -> None:
        """Send the messages of one pass of the loop together. Else each would wake the thread of libzmq."""
        unsent = self._unsent
        self._unsent = []
        self._unsent_bytes = 0
        for client, frames in unsent:
            if client.is_open and (client.backlog or not self._offer(client, frames)):
                self._hold(client, frames)

    def _hold(self, client: RouterClient, frames: list[bytes]) -> None:
        size = sum(map(len, frames)) + MESSAGE_BYTES
        client.backlog.append(frames)
        self._replies.count(client, size)
        self._blocked[client] = None
        if self._retry is None:
            self._retry = self._loop.call_later(RETRY_S.first, self._offer_again, RETRY_S.first)

    def _offer(self, client: RouterClient, frames: list[bytes]) -> bool:
        """Give a message to libzmq. Return False if its connection has no room.

        A message for a client that has gone is dropped, and the result is True.
        """
        if client.unsent >= UNSENT_BYTES:
            _correct_unsent(client)
            if client.unsent >= UNSENT_BYTES:
                return False
        if client.identity[0]:  # the client chose this identity, and a new client may have chosen the same
            self._monitor.drain()
            if not client.is_open:
                return True
        router = self._socket
        self._read_soon()
        try:
            Bare.send(router, client.identity, _SNDMORE)
        except zmq.Again:
            return False
        except zmq.ZMQError:  # the client has gone
            self._end(client)
            return True
        for frame in frames[:-1]:
            Bare.send(router, frame, _SNDMORE)
        client.unsent += len(frames[-1])
        if self._has_counters or client.unsent < UNSENT_BYTES:
            Bare.send(router, frames[-1], _NOBLOCK)
        else:
            self._send_mark(client, frames[-1])
        return True

    def _send_mark(self, client: RouterClient, last: bytes) -> None:
        # With keys, libzmq reports a mark once it is encrypted. So the client may still be reading the mark before.
        client.unseen_bytes = max(len(last), 0 if client.mark is None else client.mark.size_bytes)
        client.mark = ReplyMark(best_functions().send_mark(self._socket, last), len(last))

    def _offer_again(self, pause_s: float) -> None:
        """Send backlogs. A timer calls this, since libzmq does not say which connection has room."""
        before = self._replies.size
        has_emptied_a_backlog = False
        for client in list(self._blocked):
            while client.backlog and self._offer(client, client.backlog[0]) and client.is_open:
                size = sum(map(len, client.backlog.popleft())) + MESSAGE_BYTES
                self._replies.count(client, -size)
            if client.is_open and not client.backlog:
                del self._blocked[client]
                has_emptied_a_backlog = True
                self.on_room(client)
        is_stalled = self._replies.size == before and not has_emptied_a_backlog
        pause_s = RETRY_S.after(pause_s) if is_stalled else RETRY_S.first
        self._retry = self._loop.call_later(pause_s, self._offer_again, pause_s) if self._blocked else None


def _correct_unsent(client: RouterClient) -> None:
    """Subtract the bytes that have left a client's full queue: by its mark if it has one, or else by TCP's counter."""
    if client.mark is None:
        acked = tcp_counters(client.descriptor).delivered_bytes
        client.unsent = max(0, client.unsent - max(0, acked - client.acked))
        client.acked = acked
    elif client.mark.flag.done:
        client.handed_bytes += client.unsent
        client.unsent = 0


def _property(frame: Any, name: str) -> str:
    try:
        return str(frame.get(name))
    except zmq.ZMQError:  # libzmq raises for a property that is empty
        return ""
