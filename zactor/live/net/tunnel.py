"""A tunnel carries streams of bytes between a launcher and an agent that calls it, over one encrypted connection.

A tunnel replaces ssh where the addresses of agents change all the time. The `TunnelCaller` repeats its *card*, which
identifies the agent, and the `TunnelExchange` repeats its answer. Only the exchange opens streams. All streams end with
their connection, so no stream has a gap: the exchange gives each connection a new name, and the caller notices the
change.

A message has three frames: its kind, the name of a stream or connection, and its content.

On a slow link one piece takes longer than `SILENT_S`, and the beats wait behind it. So each end takes the bytes that
its system has received for signs of life, and the exchange also sends signs while it has no beat to answer.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import socket
import time
from collections.abc import Callable
from typing import Any

import zmq

from zactor.kernel.connections.progress import PATIENCE_NS, reading_time_ns
from zactor.live.net.addresses import is_ipv6
from zactor.live.net.curve import Admission, KeyPair, secure
from zactor.live.net.tcp_monitor import require_properties
from zactor.system.sockets import tcp_counters

BEAT = b"beat"
OPEN = b"open"
BYTES = b"bytes"
TAKEN = b"taken"
RESET = b"reset"
BYE = b"bye"

BEAT_S = 0.25
SILENT_S = 3.0
"""Seconds without a byte after which a connection is given up."""

PIECE_BYTES = 256 << 10
PIECES_MAX = 8
"""Most pieces of a stream in flight. So a slow reader holds up only its own stream."""

FIRST_BYTES = 1 << 20
FIRST_PIECE_BYTES = 32 << 10
"""The first bytes of a stream travel in small pieces, so that on a slow link a long greeting is seen to arrive."""

TRICKLE_S = (PATIENCE_NS + reading_time_ns(PIECE_BYTES)) / 1e9
"""Seconds without a whole message after which a connection is given up, although bytes arrive."""

Send = Callable[[bytes, bytes, bytes], None]


class _SignsOfLife:
    """Decides whether the other end of one connection is gone. `message_s` is the time of the last whole message."""

    def __init__(self, descriptor: int) -> None:
        self.message_s = time.monotonic()
        self._descriptor = descriptor
        self._inode = _inode_of(descriptor)  # libzmq closes the descriptor, and another connection may get its number
        self._looked_s = self.message_s
        self._bytes_s = self.message_s  # the last look before bytes came
        self._received_bytes = 0

    def is_gone(self) -> bool:
        """Look at the connection, and return whether it has to be given up. Call this every `BEAT_S`."""
        now_s = time.monotonic()
        if self._inode is not None and _inode_of(self._descriptor) == self._inode:
            received_bytes = tcp_counters(self._descriptor).received_bytes
            if received_bytes > self._received_bytes:
                self._received_bytes = received_bytes
                self._bytes_s = self._looked_s
        self._looked_s = now_s
        return now_s - max(self.message_s, self._bytes_s) > SILENT_S or now_s - self.message_s > TRICKLE_S


def _inode_of(descriptor: int) -> int | None:
    try:
        return os.fstat(descriptor).st_ino
    except OSError:
        return None


class _Stream:
    """Copies between a local socket and the other end of a tunnel. An empty piece ends one direction."""

    def __init__(self, local: socket.socket, send: Callable[[bytes, bytes], None]) -> None:
        local.setblocking(False)
        self.capacity = asyncio.Semaphore(PIECES_MAX)
        self.pieces: asyncio.Queue[bytes] = asyncio.Queue()
        self._local = local
        self._send = send
        self.task = asyncio.create_task(self._copy())
        self.task.add_done_callback(lambda _task: local.close())

    async def _copy(self) -> None:
        try:
            async with asyncio.TaskGroup() as both:
                both.create_task(self._outwards())
                both.create_task(self._inwards())
        except* OSError:
            self._send(RESET, b"")

    async def _outwards(self) -> None:
        loop = asyncio.get_running_loop()
        sent_bytes = 0
        while piece := await loop.sock_recv(
            self._local, FIRST_PIECE_BYTES if sent_bytes < FIRST_BYTES else PIECE_BYTES
        ):
            sent_bytes += len(piece)
            await self.capacity.acquire()
            self._send(BYTES, piece)
        self._send(BYTES, b"")

    async def _inwards(self) -> None:
        while piece := await self.pieces.get():
            await asyncio.get_running_loop().sock_sendall(self._local, piece)
            self._send(TAKEN, b"")
        self._local.shutdown(socket.SHUT_WR)


class Tunnel:
    """One end of a tunnel: multiplexes streams of bytes over the TCP connection with this `descriptor`."""

    def __init__(self, name: bytes, send: Send, descriptor: int = -1) -> None:
        self.name = name
        self.signs = _SignsOfLife(descriptor)
        self._send = send
        self._streams: dict[bytes, _Stream] = {}

    def open(self, purpose: bytes, local: socket.socket) -> None:
        """Open a stream from a local socket to the agent. `purpose` names the service that the agent connects it to."""
        name = secrets.token_bytes(8)
        self._send(OPEN, name, purpose)
        self.attach(name, local)

    def attach(self, name: bytes, local: socket.socket) -> None:
        """Make a local socket this end of a stream. The tunnel closes the socket when the stream ends."""
        stream = self._streams[name] = _Stream(local, lambda kind, content: self._send(kind, name, content))
        stream.task.add_done_callback(lambda _task: self._streams.pop(name))

    def hear(self, kind: bytes, name: bytes, content: bytes) -> None:
        """Apply a message from the other end to its stream: a piece, a credit for a further piece, or a reset."""
        self.signs.message_s = time.monotonic()
        stream = self._streams.get(name)
        if stream is None:
            return
        if kind == TAKEN:
            stream.capacity.release()
        elif kind == BYTES and stream.pieces.qsize() <= PIECES_MAX:
            stream.pieces.put_nowait(content)
        else:
            stream.task.cancel()

    def close(self) -> None:
        """End all streams."""
        for stream in self._streams.values():
            stream.task.cancel()


class _Socket:
    """An encrypted ZeroMQ socket that the running loop reads. `hear` gets each message and its descriptor."""

    def __init__(self, raw: zmq.Socket[Any], keys: KeyPair, hear: Callable[[list[bytes], int], None]) -> None:
        secure(raw, keys, is_bound=raw.type == zmq.ROUTER)
        raw.sndhwm = 0
        raw.maxmsgsize = 2 * PIECE_BYTES  # `PIECES_MAX` bounds what waits
        self.raw = raw
        self._receive = hear
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(raw.fileno(), self._drain)
        self._loop.call_soon(self._drain)

    def send(self, *frames: bytes) -> None:
        if not self.raw.closed:
            if int(self.raw.get(zmq.EVENTS)) & zmq.POLLOUT:  # else there is no connection
                self.raw.send_multipart(frames, zmq.DONTWAIT)
            self._loop.call_soon(self._drain)  # a send may use up the signal of a message that came

    def _drain(self) -> None:
        while not self.raw.closed and int(self.raw.get(zmq.EVENTS)) & zmq.POLLIN:
            frames = self.raw.recv_multipart(copy=False)
            self._receive([frame.bytes for frame in frames], int(frames[-1].get(zmq.SRCFD)))

    def close(self, linger_ms: int = 0) -> None:
        self._loop.remove_reader(self.raw.fileno())
        self.raw.close(linger_ms)


class TunnelExchange:
    """The launcher's end of all tunnels: it listens for agents, and admits those with the same secret key.

    `greet` answers an agent's self-description. `part` gets each tunnel that has ended. `refused` gets the address of a
    peer with another key.
    """

    def __init__(
        self,
        address: str,
        secret: str,
        greet: Callable[[Tunnel, bytes], bytes],
        part: Callable[[Tunnel], None],
        refused: Callable[[str], None],
    ) -> None:
        require_properties()
        keys = KeyPair.of(secret)
        self._greet = greet
        self._part = part
        self._tunnels: dict[bytes, Tunnel] = {}
        self._answered: set[bytes] = set()  # the callers whose beats were answered since the last look
        self._context: zmq.Context[Any] = zmq.Context()
        self._admission = Admission(self._context, keys, lambda address, _key: refused(address))
        self._socket = _Socket(self._context.socket(zmq.ROUTER), keys, self._receive)
        self._socket.raw.ipv6 = is_ipv6(address)
        self._socket.raw.tcp_keepalive = 1  # frees the connections of computers that were switched off
        self._socket.raw.bind(address)
        self.address: str = self._socket.raw.get_string(zmq.LAST_ENDPOINT)
        self._look()

    def _receive(self, frames: list[bytes], descriptor: int) -> None:
        if len(frames) != 4:
            return
        caller, kind, name, content = frames
        tunnel = self._tunnels.get(caller)
        if tunnel is None:
            tunnel = Tunnel(secrets.token_bytes(8), lambda *message: self._socket.send(caller, *message), descriptor)
            self._tunnels[caller] = tunnel
        tunnel.hear(kind, name, content)
        if kind == BEAT:
            self._socket.send(caller, BEAT, tunnel.name, self._greet(tunnel, content))
            self._answered.add(caller)
        elif kind == BYE:
            self._end(caller)

    def _look(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(BEAT_S, self._look)
        for caller, tunnel in list(self._tunnels.items()):
            if tunnel.signs.is_gone():
                self._end(caller)
            elif caller not in self._answered:
                self._socket.send(caller, TAKEN, b"", b"")  # a credit for no stream: each version takes it for a sign
        self._answered.clear()

    def _end(self, caller: bytes) -> None:
        tunnel = self._tunnels.pop(caller)
        tunnel.close()
        self._part(tunnel)

    def close(self) -> None:
        """End all tunnels, and stop listening."""
        self._timer.cancel()
        for caller in list(self._tunnels):
            self._end(caller)
        self._socket.close()
        self._admission.close()
        self._context.term()


class TunnelCaller:
    """The agent's end of a tunnel: it connects to the launcher until that answers, and again after a silence.

    When the launcher opens a stream, `provide` gets the name of the wanted service, and returns a local socket to it.
    `answer` is the launcher's last answer to `card()`, the agent's description of itself; or None.
    """

    def __init__(
        self,
        address: str,
        secret: str,
        card: Callable[[], bytes],
        provide: Callable[[bytes], socket.socket],
        *,
        ipv6: bool = False,
    ) -> None:
        require_properties()
        self.answer: bytes | None = None
        self._address = address
        self._keys = KeyPair.of(secret)
        self._ipv6 = ipv6
        self._card = card
        self._provide = provide
        self._context: zmq.Context[Any] = zmq.Context()
        self._call()
        self._beat()

    def _call(self) -> None:
        self._socket = _Socket(self._context.socket(zmq.DEALER), self._keys, self._receive)
        self._socket.raw.ipv6 = self._ipv6
        self._socket.raw.connect_timeout = 500  # a Service without a launcher may swallow the first packet
        self._socket.raw.connect(self._address)
        self._tunnel = Tunnel(b"", self._socket.send)
        self.answer = None

    def _beat(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(BEAT_S, self._beat)
        if self._tunnel.signs.is_gone():
            self._tunnel.close()
            self._socket.close()
            self._call()
        self._socket.send(BEAT, b"", self._card())

    def _receive(self, frames: list[bytes], descriptor: int) -> None:
        if len(frames) != 3:
            return
        kind, name, content = frames
        self._tunnel.hear(kind, name, content)
        if kind == BEAT:
            self.answer = content
            if name != self._tunnel.name:
                self._tunnel.close()
                self._tunnel = Tunnel(name, self._socket.send, descriptor)
        elif kind == OPEN:
            self._tunnel.attach(name, self._provide(content))

    def close(self) -> None:
        """End all streams, say goodbye to the launcher, and close the socket."""
        self._timer.cancel()
        self._tunnel.close()
        self._socket.send(BYE, b"", b"")
        self._socket.close(100)
        self._context.term()
