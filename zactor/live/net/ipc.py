"""The transport between processes of one computer: Unix sockets that speak ZMTP, read by the event loop itself.

To the other side the inbox is a ROUTER and each lane a DEALER, as by TCP. No thread is in between, so an ask costs each
side three system calls instead of 30. All connections are in one poller, which the loop watches. So the kernel runs
once for all frames that came together, and one sync of a journal serves many clients.

A frame may have the descriptor of a block of shared memory. The system refuses a descriptor while too many of this
user are in flight. The frame has its number by then, so it cannot be taken back. Then a *copy* of the block goes before
the frame: a message whose first part is empty, and whose other parts have the block's content.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from zactor.backoff import Backoff
from zactor.kernel.formats.wire import BULK, CONTROL, SOCKET_SIZE_MAX, ConnectionRoute
from zactor.live.net import addresses, transport, zmtp
from zactor.live.net.openfiles import AT_ONCE, CLOSED_S, PLENTY, is_full, raise_limit
from zactor.live.net.transport import HIGH_WATER_FRAMES, LINGER_MS, PARTS_MAX, Owner
from zactor.system.polling import HUP, IN, OUT, Poller
from zactor.system.sockets import QUIET, peer_pid, reachable, receive_with_descriptors, with_descriptor

SCHEME = "ipc://"

READ_BYTES = 64 << 10
"""Bytes that are read from one connection before the kernel's next pass. The rest of a large part is read on top."""

JOINED_BYTES = 16 << 10
"""The size below which a frame is copied behind its header, which costs less than sending two pieces."""

BUFFER_BYTES = 1 << 20
"""The send buffer that each connection asks for. The system grants at most `net.core.wmem_max`."""

PIECES_MAX = 1024
"""Pieces that the system takes in one call (IOV_MAX)."""

COPY_PART_BYTES = 4 << 20
"""The size of a part in the copy of a block. The largest block then has a quarter of `PARTS_MAX`."""

ACCEPTS_MAX = 64
"""Most connections that are accepted before the existing connections are read again."""


class _WithFile(list[bytes | memoryview]):
    """The pieces of a message, and the `file` whose descriptor leaves with the first of them."""

    file: Any = None


def _send_with_file(connected: socket.socket, pieces: _WithFile) -> int:
    """Send the first bytes of a message with its descriptor, and return their number. Raises OSError.

    If the system refuses the descriptor, send nothing, and put a copy of the block before the message.
    """
    try:
        sent = connected.sendmsg(pieces[:PIECES_MAX], with_descriptor(pieces.file.fileno()), QUIET)
    except OSError as problem:
        if problem.errno != errno.ETOOMANYREFS:
            raise
        view = pieces.file.view
        parts = [view[start : start + COPY_PART_BYTES] for start in range(0, len(view), COPY_PART_BYTES)]
        pieces[:0] = zmtp.message([b"", *parts])
        sent = 0
    pieces.file = None  # the descriptor must not leave with the rest
    return sent


class UnixConnection(ABC):
    """One Unix socket that speaks ZMTP, with its queue of unsent messages. `source` is its name for the kernel."""

    def __init__(self, ipc: Ipc, source: str) -> None:
        self._ipc = ipc
        self.source = source
        self._socket: socket.socket | None = None
        self._unsent: deque[list[bytes | memoryview]] = deque()
        self._is_ready = False  # the handshake is over
        self._is_stuck = False  # the system's buffer is full
        self._has_sent = False  # at least one byte of a message has left
        self._is_closed = False
        self._takes_descriptors = True  # until the lane is known: a plain `recv` would discard them
        self._timer: asyncio.TimerHandle | None = None

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        assert len(self._unsent) <= HIGH_WATER_FRAMES, "the queue of unsent messages is bounded"
        assert self._socket is not None or not self._is_ready, "a handshake ends with its socket"
        assert self._is_stuck == (self._is_ready and bool(self._unsent)), "the poller watches a socket that was full"
        if self._is_closed and self._socket is not None:
            assert self._unsent, "a closed connection lingers only for its unsent messages"
            assert self._timer is not None, "a closed connection lingers for a bounded time"

    def _begin(self, connected: socket.socket, kind: bytes, identity: bytes = b"") -> None:
        self._socket = connected
        # The frame, and one blob too many, so that `Sockets.take` sees the excess and refuses the message.
        self._decoder = zmtp.Decoder(kind, SOCKET_SIZE_MAX, PARTS_MAX + 2)
        self._ipc.watch(connected, self._on_events)
        with contextlib.suppress(OSError):  # reading shows its end
            connected.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_BYTES)  # macOS fails it after the end
            connected.send(zmtp.opening(kind, identity), QUIET)

    # --- out
    def send(self, frame: bytes, blobs: list[bytes]) -> bool:
        """Send a message, or queue it until the socket has capacity. Return False if the queue is full."""
        if blobs.__class__ is not list and (file := getattr(blobs, "file", None)) is not None:
            pieces = _WithFile(zmtp.message([frame, *blobs]))
            pieces.file = file
            return self._keep(pieces)
        if self._socket is None or blobs or self._unsent or len(frame) > JOINED_BYTES or not self._is_ready:
            return self._keep([*zmtp.message([frame, *blobs])])
        data = zmtp.header(len(frame)) + frame
        try:
            sent = self._socket.send(data, QUIET)
        except OSError:
            sent = 0  # the message is queued, and `_write` deals with the error
        return sent == len(data) or self._keep([data[sent:]])

    def _keep(self, pieces: list[bytes | memoryview]) -> bool:
        if len(self._unsent) >= HIGH_WATER_FRAMES:
            return False
        self._unsent.append(pieces)
        if self._is_ready and not self._is_stuck:
            self._write()
        return True

    def _write(self) -> None:
        """Send queued messages until the system's buffer is full."""
        assert self._socket is not None
        unsent = self._unsent
        try:
            while unsent:
                pieces = unsent[0]
                whole = 0
                if isinstance(pieces, _WithFile) and pieces.file is not None:
                    sent = _send_with_file(self._socket, pieces)
                else:
                    sent = self._socket.sendmsg(pieces[:PIECES_MAX], (), QUIET)
                self._has_sent = True
                while whole < len(pieces) and len(pieces[whole]) <= sent:
                    sent -= len(pieces[whole])
                    whole += 1
                if whole == len(pieces):
                    unsent.popleft()
                else:
                    pieces[: whole + 1] = [memoryview(pieces[whole])[sent:]]
        except BlockingIOError:
            pass
        except OSError:  # what the other side has sent is still read, and then the end
            with contextlib.suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)
        if self._is_stuck != bool(unsent):
            self._is_stuck = bool(unsent)
            self._ipc.poller.modify(self._socket, IN | OUT if unsent else IN)
        if self._is_closed and not unsent:
            self.close(0)

    # --- in
    def _on_events(self, events: int) -> None:
        """Write if there is capacity. Then read one piece, the rest of a large part, or all if the peer has hung up."""
        if events & OUT and self._is_ready:
            self._write()
        decoder = self._decoder
        while self._socket is not None:
            missing = decoder.missing
            try:
                size = min(missing, BUFFER_BYTES) if missing > READ_BYTES else READ_BYTES
                if self._takes_descriptors:
                    data = receive_with_descriptors(self._socket, size, self._ipc.owner.take_descriptor)
                else:
                    data = self._socket.recv(size)
                messages = decoder.feed(data)
            except BlockingIOError:
                return
            except OSError:
                data = b""
            except zmtp.Broken as broken:
                self.shut(*broken.args)
                return
            if not data:
                self._end()
                return
            if not self._is_ready or decoder.pong:
                self._answer()
            if self._takes_descriptors and self.source:
                messages = self._without_copies(messages)
            self._take(messages, len(data))
            if not events & HUP and (missing or decoder.missing <= READ_BYTES):
                return

    def _without_copies(self, messages: list[list[bytes]]) -> list[list[bytes]]:
        """Give the owner each copy of a block, and return the other messages."""
        others = []
        for parts in messages:
            if parts[0] or len(parts) == 1:
                others.append(parts)
            else:
                self._ipc.owner.take_copy(bytearray().join(parts))
        return others

    def _answer(self) -> None:
        """React to a ZMTP command: after READY send the queued messages, and answer PING with PONG."""
        pong = self._decoder.pong
        self._decoder.pong = b""
        if self._decoder.identity is not None:
            self._is_ready = True
            self._write()
        if pong and self._is_ready:
            self._keep([pong])

    @abstractmethod
    def _take(self, messages: list[list[bytes]], size: int) -> None:
        """Pass on the messages that the last read has completed. `size` is the size of that read."""

    # --- the end
    @abstractmethod
    def _end(self) -> None:
        """React to the end of the connection."""

    def shut(self, reason: str, detail: str) -> None:
        """End the connection of a misbehaving peer, and count the rejection."""
        if self._socket is not None:
            self._ipc.owner.note_rejection(f"pid {peer_pid(self._socket)}", reason, detail)
            self._end()

    def _hang_up(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._socket is not None:
            self._ipc.release(self._socket)
        self._socket = self._timer = None
        self._is_ready = self._is_stuck = self._has_sent = False

    def close(self, linger_ms: int) -> None:
        """Close the socket when all is sent, or after `linger_ms`. No further message is passed to the kernel."""
        self._is_closed = True
        if linger_ms and self._unsent and self._socket is not None:
            self._timer = self._timer or self._ipc.loop.call_later(linger_ms / 1000, self.close, 0)
        else:
            self._hang_up()
            self._ipc.connections.discard(self)


class Dialled(UnixConnection):
    """An outgoing lane to another process. The lane connects at its first message, and retries until it succeeds."""

    def __init__(self, ipc: Ipc, path: str, identity: bytes, to: ConnectionRoute) -> None:
        super().__init__(ipc, str(to))
        self._path = path
        self._identity = identity
        self._to = to
        self._takes_descriptors = to.lane == BULK
        self._pause_ms = transport.RECONNECT_MS

    def _keep(self, pieces: list[bytes | memoryview]) -> bool:
        if self._socket is None and self._timer is None:
            self._dial()
        return super()._keep(pieces)

    def _dial(self) -> None:
        self._timer = made = None
        try:
            made = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
            made.setblocking(False)
            made.connect(reachable(self._path))
        except OSError:  # nobody listens, too many wait, or no file is left here
            if made is not None:
                made.close()
            self._dial_later()
        else:
            self._begin(made, zmtp.DEALER, self._identity)

    def _dial_later(self) -> None:
        self._timer = self._ipc.loop.call_later(self._pause_ms / 1000, self._dial)
        self._pause_ms = Backoff(transport.RECONNECT_MS, transport.RECONNECT_MS_MAX).after(self._pause_ms)

    def _take(self, messages: list[list[bytes]], size: int) -> None:
        del size
        for frame, *blobs in messages:
            if not self._is_closed:
                self._ipc.owner.receive(self.source, frame, blobs)

    def _end(self) -> None:
        has_sent = self._has_sent
        was_ready = self._is_ready
        self._hang_up()
        if self._is_closed:
            self.close(0)
            return
        if has_sent:
            self._pause_ms = transport.RECONNECT_MS
            self._unsent.clear()  # the link notices the gap
        else:  # perhaps a handler here was busy for so long that the peer gave up waiting for the introduction
            self._dial_later()
        if self._to.lane == CONTROL and (has_sent or not was_ready):
            self._ipc.endings.append(partial(self._ipc.owner.hung_up, self._to))


class InboundConnection(UnixConnection):
    """An accepted connection of the inbox. The peer is unauthenticated until the kernel accepts its first message."""

    def __init__(self, ipc: Ipc, accepted: socket.socket) -> None:
        super().__init__(ipc, "")
        accepted.setblocking(False)
        self._refused = self._received = 0
        self._begin(accepted, zmtp.ROUTER)

    def _take(self, messages: list[list[bytes]], size: int) -> None:
        ipc = self._ipc
        for frame, *blobs in messages:
            if self._is_closed:
                return
            if not (ipc.owner.take(self.source, frame, blobs) if self.source else self._take_first(frame, blobs)):
                self._refused += 1
                if self._refused >= transport.REFUSED_MAX:
                    self.shut("shut out", f"{self._refused} frames of {self.source[:100]} were refused")
        if self in ipc.unauthenticated:
            self._received += size
            if self._received > transport.UNKNOWN_BYTES_MAX:
                self.shut(*transport.too_many_bytes())

    def _take_first(self, frame: bytes, blobs: list[bytes]) -> bool:
        self._ipc.report_endings()  # it may come back under the name of a connection that has just ended
        self.source = self._ipc.owner.meet(self._decoder.identity or b"?", self)
        route = ConnectionRoute.parse(self.source)
        self._takes_descriptors = route is not None and route.lane == BULK
        is_welcome = self._ipc.owner.take_first(self.source, frame, blobs)
        if is_welcome:
            del self._ipc.unauthenticated[self]
        return is_welcome

    def _end(self) -> None:
        self._ipc.unauthenticated.pop(self, None)
        if self.source and not self._is_closed:
            self._ipc.endings.append(partial(self._ipc.owner.ended, self.source))
        self.close(0)


class Ipc:
    """The `Transport` for Unix sockets: listens, connects, and polls all such sockets of a process."""

    def __init__(self, owner: Owner) -> None:
        self.owner = owner
        self.loop = asyncio.get_running_loop()
        self.poller = Poller(partial(owner.take_in, self._drain))
        self.connections: set[UnixConnection] = set()
        # Connections that are not introduced, the oldest first, each with the value of `_looks` at its arrival.
        self.unauthenticated: dict[InboundConnection, int] = {}
        self.endings: deque[Callable[[], None]] = deque()  # reports that wait for the last frames of other lanes
        self._handlers: dict[int, Callable[[int], None]] = {}
        self._listeners: dict[socket.socket, Path] = {}
        self._looks = 0
        self._timers: dict[Callable[[], None], asyncio.TimerHandle] = {}
        self._files_max = raise_limit()
        self._pid = os.getpid()

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        assert not self.endings, "the end of a connection is reported in the callback that has noticed it"
        assert self._look in self._timers or not self.unauthenticated, "a check is planned for unauthenticated peers"

    def _drain(self, ready: list[tuple[int, int]] | None) -> None:
        for descriptor, events in self.poller.poll(0) if ready is None else ready:
            handler = self._handlers.get(descriptor)
            if handler is not None:
                handler(events)
        if self.endings:
            self.report_endings()

    def report_endings(self) -> None:
        """Tell the owner about the connections that have ended."""
        while self.endings:
            self.endings.popleft()()

    def watch(self, watched: socket.socket, handler: Callable[[int], None]) -> None:
        """Call a function with the events of a socket, until `release`."""
        self._handlers[watched.fileno()] = handler
        self.poller.register(watched, IN)

    def release(self, watched: socket.socket) -> None:
        """Stop watching a socket, and close it."""
        del self._handlers[watched.fileno()]
        if os.getpid() == self._pid:  # a fork shares the poller with its parent
            self.poller.unregister(watched)
        watched.close()

    def dial(self, address: str, identity: bytes, to: ConnectionRoute) -> Dialled:
        """Return an outgoing lane to the inbox at an address."""
        dialled = Dialled(self, address.removeprefix(SCHEME), identity, to)
        self.connections.add(dialled)
        return dialled

    def bind(self, address: str) -> tuple[str, str]:
        """Listen at an address. Return the address twice: for small messages and for bulk. Raises OSError."""
        path = Path(address.removeprefix(SCHEME))
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        listener.setblocking(False)
        try:
            path.unlink(missing_ok=True)  # left by a process that was killed
            listener.bind(reachable(path))
            listener.listen(transport.BACKLOG)
        except OSError as problem:
            listener.close()
            raise OSError(addresses.trouble(address, problem.errno or 0)) from None
        self._listeners[listener] = path
        self.watch(listener, partial(self._accept, listener))
        return address, address

    def _accept(self, listener: socket.socket, _events: int) -> None:
        """Accept waiting connections. While open files are scarce, leave them in the system's queue."""
        for _ in range(ACCEPTS_MAX):
            try:
                if self._files_max < PLENTY and (len(self.unauthenticated) > AT_ONCE * self._files_max or is_full()):
                    break
                accepted = InboundConnection(self, listener.accept()[0])
            except BlockingIOError:
                return
            except OSError:
                break
            self.connections.add(accepted)
            self.unauthenticated[accepted] = self._looks
            self._later(transport.LOOK_S, self._look)
        else:
            return
        self.poller.modify(listener, 0)  # files are scarce; a listener that stays readable would spin the loop
        self._later(CLOSED_S, self._accept_again)

    def _accept_again(self) -> None:
        del self._timers[self._accept_again]
        for listener in self._listeners:
            self.poller.modify(listener, IN)

    def _look(self) -> None:
        """Close unauthenticated connections that are too old or too many. Time in a busy handler does not count."""
        del self._timers[self._look]
        self._looks += 1
        most = transport.UNAUTHENTICATED_MAX
        patience_s = transport.INTRODUCED_S
        for accepted, since in list(self.unauthenticated.items()):
            if len(self.unauthenticated) > most and self._looks - since > 1:
                accepted.shut(*transport.too_many_strangers())
            elif (self._looks - since) * transport.LOOK_S > patience_s:
                accepted.shut(*transport.not_introduced(patience_s))
        self.report_endings()
        if self.unauthenticated:
            self._later(transport.LOOK_S, self._look)

    def _later(self, delay_s: float, deed: Callable[[], None]) -> None:
        if deed not in self._timers:
            self._timers[deed] = self.loop.call_later(delay_s, deed)

    def close(self) -> None:
        """Let the last messages be sent, for at most `LINGER_MS`, and free everything."""
        for timer in self._timers.values():
            timer.cancel()
        for listener, path in self._listeners.items():
            self.release(listener)
            path.unlink(missing_ok=True)
        for connection in list(self.connections):
            connection.close(LINGER_MS)
        until_s = time.monotonic() + LINGER_MS / 1000
        while self.connections and (left_s := until_s - time.monotonic()) > 0:
            self._drain(self.poller.poll(left_s))
        for connection in list(self.connections):
            connection.close(0)
        self.poller.close()
