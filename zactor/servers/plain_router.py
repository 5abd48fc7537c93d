"""A ROUTER without encryption that speaks ZMTP itself, with the interface and the limits of `router.RouterServer`.

For a small request, libzmq's thread and its calls for each frame cost more than all other work. Here the event loop
reads the sockets, and one system call sends a client all replies of a pass. CURVE needs libzmq, and so `RouterServer`.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable, Mapping

from zactor.kernel.connections.rights import Rights
from zactor.live.net import zmtp
from zactor.live.net.openfiles import raise_limit
from zactor.servers.replies import WaitingReplies
from zactor.servers.router import (
    BACKLOG_BYTES_MAX,
    CONNECTIONS_MAX,
    FRAME_BYTES_MAX,
    FRAMES_MAX,
    HANDSHAKE_MS,
    HELD_BYTES_MAX,
    KEEPALIVE,
    MESSAGE_BYTES,
    TOGETHER_BYTES,
    UNREAD_BYTES_MAX,
    RouterClient,
)
from zactor.system.own_users import Gate, no_gate
from zactor.system.sockets import QUIET, keep_alive

READ_BYTES = 16 << 10
"""Bytes that are read from one connection before the other connections have their turn."""

LARGE_READ_BYTES = 1 << 20
"""The same limit within a large frame."""

ACCEPTS_MAX = 64
ACCEPT_PAUSE_S = 0.1
"""Seconds in which no connection is accepted, after the system has run out of files or memory."""


class _PlainClient(RouterClient):
    """One connection. Each item of `backlog` holds bytes that the operating system has not taken yet."""

    __slots__ = ("decoder", "handshake", "host", "is_paused", "pieces", "socket", "unread_bytes", "written")

    def __init__(self, connection: socket.socket, host: str, handshake: Callable[..., asyncio.TimerHandle]) -> None:
        super().__init__(b"", connection.fileno(), "", is_req=False)
        self.socket = connection
        self.host = host
        self.handshake = handshake(self)  # the timer that ends a handshake that takes too long
        self.decoder = zmtp.Decoder(zmtp.ROUTER, FRAME_BYTES_MAX, FRAMES_MAX + 1)
        self.pieces: list[bytes] = []  # of the messages of this pass
        self.unread_bytes = 0  # received since the last whole message
        self.is_paused = False  # no requests are read while the client has many replies to read
        self.written = 0  # the bytes of the backlog's first item that were sent


class PlainRouterServer:
    """Serves a listening TCP socket until `close`. `RouterServer` describes the functions that it calls."""

    pauses_clients = True

    on_message: Callable[[RouterClient, list[bytes]], None]
    on_room: Callable[[RouterClient], None]
    on_end: Callable[[RouterClient], None]
    on_slow: Callable[[str, str], None]
    on_full: Callable[[bool], None]

    def __init__(self, listener: socket.socket, on_refused: Callable[[str, str], None], gate: Gate = no_gate) -> None:
        self._gate = gate
        self._loop = asyncio.get_running_loop()
        self._listener = listener
        self._on_refused = on_refused
        self._connections_max = min(CONNECTIONS_MAX, raise_limit() // 2)
        self._clients: dict[_PlainClient, None] = {}  # the client that was idle for longest comes first
        self._silent: dict[_PlainClient, None] = {}  # the clients that never sent a message
        self._due: list[_PlainClient] = []  # the clients with `pieces` to send
        self._unread_bytes = 0
        self._replies = WaitingReplies(self._on_slow, lambda is_full: self.on_full(is_full))
        self._pause: asyncio.TimerHandle | None = None
        listener.setblocking(False)
        self._loop.add_reader(listener, self._accept)

    def admit(self, keys: Mapping[str, Rights]) -> None:
        """Do nothing: this server knows no keys."""

    @property
    def clients(self) -> list[RouterClient]:
        """The clients that are connected."""
        return list(self._clients)

    def close(self) -> None:
        """Stop serving. Waiting messages are sent only as far as the operating system takes them at once."""
        if self._pause is not None:
            self._pause.cancel()
        self._loop.remove_reader(self._listener)
        self._flush_all()
        for client in list(self._clients):
            self._end(client)
        self._replies.close()

    # --- connections
    def _accept(self) -> None:
        for _ in range(ACCEPTS_MAX):
            try:
                connection, address = self._listener.accept()
            except BlockingIOError:
                return
            except OSError:
                self._loop.remove_reader(self._listener)
                self._pause = self._loop.call_later(ACCEPT_PAUSE_S, self._loop.add_reader, self._listener, self._accept)
                return
            if self._gate(connection):
                connection.close()
            else:
                self._begin(connection, address[0])

    def _begin(self, connection: socket.socket, host: str) -> None:
        connection.setblocking(False)
        with contextlib.suppress(OSError):  # the next read notices a broken connection
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.send(zmtp.opening(zmtp.ROUTER), QUIET)
            keep_alive(connection, *KEEPALIVE)
        client = _PlainClient(connection, host, lambda own: self._loop.call_later(HANDSHAKE_MS / 1000, self._end, own))
        self._clients[client] = self._silent[client] = None
        self._loop.add_reader(client.descriptor, self._read, client)
        if len(self._clients) > self._connections_max:
            oldest = next(iter(self._silent))
            idle = (each for each in self._clients if not each.work)
            self._shut(next(idle) if oldest is client else oldest, "too many connections")

    def _shut(self, client: _PlainClient, reason: str) -> None:
        self._end(client)
        self._on_refused(reason, client.host)

    def _on_slow(self, client: _PlainClient, because: str) -> None:
        self._end(client)
        self.on_slow(client.host, because)

    def _end(self, client: _PlainClient) -> None:
        if not client.is_open:
            return
        client.is_open = False
        client.handshake.cancel()
        del self._clients[client], client.decoder
        self._silent.pop(client, None)
        self._unread_bytes -= client.unread_bytes
        self._replies.count(client, -client.backlog_bytes)
        client.backlog.clear()
        self._loop.remove_reader(client.descriptor)
        self._loop.remove_writer(client.descriptor)
        client.socket.close()
        self.on_end(client)

    # --- receiving
    def _read(self, client: _PlainClient) -> None:
        decoder = client.decoder
        is_new = decoder.identity is None
        try:
            received = client.socket.recv(min(max(decoder.missing, READ_BYTES), LARGE_READ_BYTES))
            messages = decoder.feed(received)
        except BlockingIOError:
            return
        except OSError:
            received = b""
        except zmtp.Broken as broken:
            self._shut(client, broken.args[0])
            return
        if not received:
            self._end(client)
            return
        if is_new and decoder.identity is not None:
            client.handshake.cancel()
            client.is_req = decoder.partner == b"REQ"
        if decoder.pong:
            self._post(client, [decoder.pong], len(decoder.pong))
            decoder.pong = b""
        if messages and client.is_open:
            self._take(client, messages)
        if client.is_open and decoder.has_lost_parts:
            self._shut(client, "too many frames")
        if client.is_open and (client.unread_bytes or decoder.held_bytes):
            self._count_unread(client)

    def _take(self, client: _PlainClient, messages: list[list[bytes]]) -> None:
        self._silent.pop(client, None)
        self._clients[client] = self._clients.pop(client)
        for frames in messages:
            if len(frames) > FRAMES_MAX:
                self._shut(client, "too many frames")
            if not client.is_open:
                return
            self.on_message(client, frames)

    def _count_unread(self, client: _PlainClient) -> None:
        """Count the bytes of a message that is not whole yet, and end the connections that hold too many."""
        before = client.unread_bytes
        client.unread_bytes = client.decoder.held_bytes
        self._unread_bytes += client.unread_bytes - before
        if client.unread_bytes > UNREAD_BYTES_MAX:
            self._shut(client, "incomplete message")
        while self._unread_bytes > HELD_BYTES_MAX:
            self._shut(max(self._clients, key=lambda each: each.unread_bytes), "incomplete message")

    # --- sending
    def send(self, client: RouterClient, frames: list[bytes]) -> None:
        """Send a message soon, or add it to the client's `backlog`."""
        assert isinstance(client, _PlainClient)
        if client.is_open:
            self._post(client, zmtp.message(frames), sum(map(len, frames)) + 2)

    def _post(self, client: _PlainClient, pieces: list[bytes], size: int) -> None:
        if not client.pieces:
            if not self._due:
                self._loop.call_soon(self._flush_all)
            self._due.append(client)
        client.pieces += pieces
        client.unsent += size
        if client.unsent >= TOGETHER_BYTES:
            self._flush(client)

    def _flush_all(self) -> None:
        due = self._due
        self._due = []
        for client in due:
            if client.pieces and client.is_open:
                self._flush(client)

    def _flush(self, client: _PlainClient) -> None:
        content = b"".join(client.pieces)
        client.pieces = []
        client.unsent = 0
        client.backlog.append([content])
        self._replies.count(client, len(content) + MESSAGE_BYTES)
        if len(client.backlog) == 1 and not self._write(client) and client.is_open:
            self._loop.add_writer(client.descriptor, self._on_writable, client)
        is_behind = client.backlog_bytes > BACKLOG_BYTES_MAX or self._replies.size > HELD_BYTES_MAX
        if is_behind and client.backlog and not client.is_paused:
            client.is_paused = True
            self._loop.remove_reader(client.descriptor)

    def _on_writable(self, client: _PlainClient) -> None:
        if self._write(client):
            self._loop.remove_writer(client.descriptor)
            if client.is_paused:
                client.is_paused = False
                self._loop.add_reader(client.descriptor, self._read, client)
            self.on_room(client)

    def _write(self, client: _PlainClient) -> bool:
        """Write as much of a backlog as the operating system takes. Return whether the backlog is empty now."""
        while client.backlog:
            [content] = client.backlog[0]
            try:
                sent_bytes = client.socket.send(memoryview(content)[client.written :], QUIET)
            except BlockingIOError:
                return False
            except OSError:
                self._end(client)
                return False
            client.written += sent_bytes
            client.handed_bytes += sent_bytes
            if client.written < len(content):
                return False
            client.backlog.popleft()
            client.written = 0
            self._replies.count(client, -len(content) - MESSAGE_BYTES)
        return True
