"""One end of a connection of TCP, as a transport of asyncio. Programs see the same as with a real one.

A writer may be `WINDOW_BYTES` ahead of what the other program has read. That stands for the buffers of both systems.
Further bytes wait in the transport's own buffer, whose high-water mark makes `drain` wait.

As on Linux, a program learns of a reset only when it reads or writes, and first gets the bytes that came before.
"""

from __future__ import annotations

import asyncio
import errno
import gc
import socket
from collections import deque
from collections.abc import Callable
from contextvars import copy_context
from typing import Any

from zactor.asyncio_actor.addresses import Endpoint, SocketFacts
from zactor.asyncio_actor.network import Network, os_error
from zactor.asyncio_actor.packets import Accept, Finish, Reset, Segment, StreamPacket, Window

WINDOW_BYTES = 256 << 10
SEGMENT_BYTES_MAX = 64 << 10
HIGH_WATER_BYTES = 64 << 10
"""The default of asyncio."""

CUT_PERCENT = 25
"""So many segments are cut at a drawn place, since TCP keeps no borders between writes."""

collecting: list[object] = []
"""Has an element while the garbage collector runs, which it does at other moments in each replay."""


def _note_collection(phase: str, _facts: object) -> None:
    collecting[:] = [phase] if phase == "start" else []


gc.callbacks.append(_note_collection)


class StreamSocket(asyncio.Transport):
    """The end `number` of a connection with the actor `peer`. `opened` has the outcome of opening it."""

    def __init__(self, loop: Any, network: Network, peer: str, number: int, own: Endpoint, other: Endpoint) -> None:
        super().__init__(SocketFacts(socket.SOCK_STREAM, own, other).extra())
        self._loop = loop
        self._network = network
        self._peer = peer
        self._number = number
        self._protocol: Any = None
        self.context = copy_context()  # of the code that has last begun to read; the network calls the protocol in it
        self.opened: asyncio.Future[None] = loop.create_future()
        self.on_lost: Callable[[], None] = lambda: None
        self._is_closing = False
        self._is_lost = False
        self._reset: OSError | None = None  # the error for the next read or write

        self._outgoing = bytearray()
        self._names: deque[tuple[int, str]] = deque()  # the offset at which each write ends, and its name
        self._sent = 0
        self._granted = WINDOW_BYTES  # the offset up to which bytes may be sent
        self._has_written_eof = False
        self._has_sent_eof = False
        self._low = HIGH_WATER_BYTES // 4
        self._high = HIGH_WATER_BYTES
        self._is_writer_paused = False

        self._incoming = bytearray()
        self._received = 0
        self._reported = 0  # the offset of the last `Window`
        self._has_eof = False
        self._has_given_eof = False
        self._is_paused = False
        network.streams[peer, number] = self
        network.outside.watch(peer)

    def __hash__(self) -> int:
        return self._number  # a set of transports has the same order in each run

    # --- for the loop and the network
    def attach(self, protocol: Any) -> None:
        """Give an open connection its protocol, which then gets whatever has come."""
        self._protocol = protocol
        self.context = copy_context()
        self._loop.call_soon(protocol.connection_made, self)
        self._loop.call_soon(self._deliver, context=self.context)

    def take(self, packet: StreamPacket) -> None:
        """Handle a packet of the other end."""
        if self._reset is not None:
            return
        if isinstance(packet, Reset):
            self._take_reset()
        elif isinstance(packet, Accept):
            if not self.opened.done():
                self.opened.set_result(None)
        elif isinstance(packet, Window):
            self._granted = packet.offset + WINDOW_BYTES
            self._network.unsent[self] = None
        elif packet.offset != self._received or not self.opened.done():  # a packet before it was lost
            self.break_off()
        else:
            self._has_eof = isinstance(packet, Finish)
            if isinstance(packet, Segment):
                self._incoming += packet.data
                self._received += len(packet.data)
            self._deliver()

    def break_off(self) -> None:
        """End the connection as a reset does, at both of its ends."""
        if self._reset is None:
            self._send(Reset(connection=self._number ^ 1))
            self._take_reset()

    def _take_reset(self) -> None:
        self._reset = os_error(errno.EPIPE if self._has_eof else errno.ECONNRESET)
        self._deliver()
        if self.get_write_buffer_size() or not self.opened.done():
            self._lose(self._reset)

    def flush(self) -> None:
        """Send as much as the window allows. After the last byte, send the end of the stream if it has one."""
        if self._is_lost or self._reset is not None:
            return
        self._send_segments()
        if self._is_writer_paused and self.get_write_buffer_size() <= self._low:
            self._is_writer_paused = False
            self._loop.call_soon(self._protocol.resume_writing)
        if self._is_closing and not self._outgoing:
            self._lose(None)
        elif self._has_written_eof and not self._outgoing:
            self._send_eof()

    def _send_segments(self) -> None:
        while size := min(len(self._outgoing), self._granted - self._sent, SEGMENT_BYTES_MAX):
            if size > 1 and self._network.rng.randrange(100) < CUT_PERCENT:
                size = self._network.rng.randrange(1, size)
            self._send_segment(size)

    def _send_eof(self) -> None:
        if not self._has_sent_eof:
            self._has_sent_eof = True
            self._send(Finish(connection=self._number ^ 1, offset=self._sent))

    def _send_segment(self, size: int) -> None:
        _, name = self._names[0]
        data = bytes(self._outgoing[:size])
        self._send(Segment(name=name, connection=self._number ^ 1, offset=self._sent, data=data))
        del self._outgoing[:size]
        self._sent += size
        while self._names and self._names[0][0] <= self._sent:
            self._names.popleft()

    def _send(self, packet: StreamPacket) -> None:
        self._network.send(self._peer, packet)

    def _deliver(self) -> None:
        if self._protocol is None or self._has_given_eof or not self.is_reading():
            return
        try:
            if self._incoming:
                self._give_data()
            elif self._has_eof:
                self._has_given_eof = True
                if not self._protocol.eof_received():
                    self.close()
            elif self._reset is not None:
                self._lose(self._reset)
        except Exception as error:  # asyncio ends the connection, and reports all errors but those of the system
            if not isinstance(error, OSError):
                facts = {"exception": error, "transport": self, "protocol": self._protocol}
                self._loop.call_exception_handler({"message": "Fatal error: a call of the protocol failed.", **facts})
            self._lose(error)
            return
        if self._incoming or self._has_eof or self._reset is not None:
            self._loop.call_soon(self._deliver, context=self.context)
        read = self._received - len(self._incoming)
        if read - self._reported >= WINDOW_BYTES // 2 and not self._is_lost:
            self._reported = read
            self._send(Window(connection=self._number ^ 1, offset=read))

    def _give_data(self) -> None:
        if not isinstance(self._protocol, asyncio.BufferedProtocol):
            data = bytes(self._incoming)
            self._incoming.clear()
            self._protocol.data_received(data)
            return
        with memoryview(self._protocol.get_buffer(-1)) as room:
            size = min(len(room), len(self._incoming))
            if not size:
                raise RuntimeError("get_buffer() returned an empty buffer")
            room[:size] = self._incoming[:size]
        del self._incoming[:size]
        self._protocol.buffer_updated(size)

    def _lose(self, error: Exception | None) -> None:
        """Close the socket. The system still sends the bytes that it has taken, and resets if some were not read."""
        if self._is_lost:
            return
        if self._reset is None:
            self._send_segments()
            if self._incoming:
                self._send(Reset(connection=self._number ^ 1))
            else:
                self._send_eof()
        self._is_lost = True
        self._is_closing = True
        self._outgoing.clear()
        del self._network.streams[self._peer, self._number]
        if self._protocol is not None:
            self._loop.call_soon(self._protocol.connection_lost, error)
            self._loop.call_soon(self.on_lost)
        elif not self.opened.done():
            self.opened.set_exception(os_error(errno.ECONNREFUSED, str(self.get_extra_info("peername"))))

    # --- for the program: writing
    def write(self, data: Any) -> None:
        """Add bytes to the stream. They leave when the loop next rests."""
        content = bytes(memoryview(data))
        if self._has_written_eof:
            raise RuntimeError("Cannot call write() after write_eof()")
        if not content or self._is_lost:
            return
        if self._reset is not None:
            self._lose(self._reset)
            return
        self._outgoing += content
        self._names.append((self._sent + len(self._outgoing), self._network.outside.name_of(content)))
        self._plan_flush()
        if not self._is_writer_paused and self.get_write_buffer_size() > self._high:
            self._is_writer_paused = True
            self._protocol.pause_writing()

    def write_eof(self) -> None:
        """End this direction of the connection, after the bytes that were written."""
        if self._is_closing or self._has_written_eof:
            return
        self._has_written_eof = True
        if self._reset is not None:
            raise os_error(errno.ENOTCONN)
        self._plan_flush()

    def can_write_eof(self) -> bool:
        """Return True."""
        return True

    def _plan_flush(self) -> None:
        self._network.unsent[self] = None
        self._loop.check_caller()

    def get_write_buffer_size(self) -> int:
        """Return how many bytes do not fit into the window."""
        return max(0, self._sent + len(self._outgoing) - self._granted)

    def get_write_buffer_limits(self) -> tuple[int, int]:
        """Return the low-water mark and the high-water mark."""
        return self._low, self._high

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set the marks, with the defaults of asyncio."""
        if high is None:
            high = HIGH_WATER_BYTES if low is None else 4 * low
        if low is None:
            low = high // 4
        if not high >= low >= 0:
            raise ValueError(f"high ({high!r}) must be >= low ({low!r}) must be >= 0")
        self._low = low
        self._high = high

    # --- for the program: reading and closing
    def is_reading(self) -> bool:
        """Return whether the protocol gets data."""
        return not (self._is_paused or self._is_closing)

    def pause_reading(self) -> None:
        """Give the protocol no data for now. The other end's writer waits when the window is full."""
        self._is_paused = True

    def resume_reading(self) -> None:
        """Undo `pause_reading`."""
        if self._is_paused:
            self._is_paused = False
            self.context = copy_context()
            self._loop.call_soon(self._deliver, context=self.context)

    def close(self) -> None:
        """Send the bytes that were written, and then close."""
        if collecting:  # for a lost `StreamWriter`
            return
        self._is_closing = True
        if not self.get_write_buffer_size():
            self._lose(None)

    def abort(self) -> None:
        """Close at once, and drop the bytes that do not fit into the window."""
        self._lose(None)

    def is_closing(self) -> bool:
        """Return whether the transport is closing or closed."""
        return self._is_closing

    def get_protocol(self) -> Any:
        """Return the protocol."""
        return self._protocol

    def set_protocol(self, protocol: Any) -> None:
        """Give all further events to another protocol."""
        self._protocol = protocol
