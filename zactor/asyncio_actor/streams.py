"""One end of a connection of TCP, as the system keeps it.

A writer may be `WINDOW_BYTES` ahead of what the other program has read. That stands for the buffers of both systems.
As on Linux, a program learns of a reset only when it reads or writes, and first gets the bytes that came before.

zactor may lose messages, but keeps their order. So an end that lacks a `Receipt` asks for one, and repeats what had
not arrived before its question. The end of a stream counts as one byte.
"""

from __future__ import annotations

import errno
from collections import deque
from typing import TYPE_CHECKING

from zactor.asyncio_actor.addresses import Endpoint, os_error, text_of
from zactor.asyncio_actor.packets import Accept, Connect, Finish, Receipt, Reset, Segment, StreamPacket, Window

if TYPE_CHECKING:
    from zactor.asyncio_actor.network import Network, PeerState

WINDOW_BYTES = 256 << 10
SEGMENT_BYTES_MAX = 64 << 10

CUT_PERCENT = 25
"""So many segments are cut at a drawn place, since TCP keeps no borders between writes."""

ASK_S = 0.5
"""An end waits so long before it asks for a receipt, and twice as long after each question without an answer."""

ASK_S_MAX = 4.0

REFUSAL_S = 0.001
"""How long it takes to learn that a process has ended. Without any time, a loop of attempts would spin."""


class Stream:
    """The end `number` of a connection with the actor `peer`. The end with the even number opens it."""

    def __init__(self, network: Network, peer: str, number: int, own: Endpoint, other: Endpoint) -> None:
        self._network = network
        self.peer = peer
        self.number = number
        self.own = own
        self.other = other
        self.is_open = False
        self.is_reset = False
        self.error = 0  # for the next read or write
        self.keepalive_s: int | None = None
        self._is_closed = False
        self._peer_state = network.outside.state_of(peer)  # when the connection was opened
        self._has_peer_ended = False
        self._is_timer_set = False
        self._ask_s = ASK_S

        self._outgoing = bytearray()
        self._names: deque[tuple[int, str]] = deque()  # the offset at which each write ends, and its name
        self._named = 0
        self._sent = 0
        self._unconfirmed: deque[Segment | Finish] = deque()
        self._read_by_peer = 0
        self._has_written_eof = False
        self._has_sent_eof = False

        self._incoming = bytearray()
        self._received = 0
        self._reported = 0  # the offset of the last `Window`
        self._has_eof = False
        self._is_reading_shut = False
        network.streams[peer, number] = self
        network.outside.watch(peer)

    # --- for the network
    def take(self, packet: Connect | StreamPacket) -> None:
        """Handle a packet of the other end."""
        if isinstance(packet, Reset):
            self._take_reset()
            return
        if not self.is_open:  # any packet stands for an `Accept` that was lost
            self.is_open = True
            self._peer_state = self._network.outside.state_of(self.peer)
        if isinstance(packet, Connect):
            self._send(Accept(connection=self.number ^ 1))
        elif isinstance(packet, Window):
            self._read_by_peer = packet.offset
        elif isinstance(packet, Receipt):
            self._take_receipt(packet)
        elif isinstance(packet, Accept) or packet.offset != self._received:  # a copy, or one after a gap
            return
        elif isinstance(packet, Finish):
            self._has_eof = True
        elif self._is_closed:
            self.break_off()
        else:
            self._incoming += packet.data
            self._received += len(packet.data)

    def _take_receipt(self, receipt: Receipt) -> None:
        self._ask_s = ASK_S
        self._read_by_peer = receipt.read
        while self._unconfirmed and self._unconfirmed[0].offset < receipt.received:
            self._unconfirmed.popleft()
        if receipt.is_question:
            self._send_receipt(receipt.sent, is_question=False)
        elif receipt.received < receipt.sent:
            for packet in self._unconfirmed:
                self._send(packet)
        elif self._is_closed and not self._unconfirmed:
            self._forget()

    def _send_receipt(self, sent: int, *, is_question: bool) -> None:
        received = self._received + self._has_eof
        read = self._received - len(self._incoming)
        self._send(
            Receipt(connection=self.number ^ 1, sent=sent, received=received, read=read, is_question=is_question)
        )

    def ask(self) -> None:
        """Ask the other end to open the connection, or for a receipt."""
        if self.is_reset:
            return
        if self.is_open:
            self._send_receipt(self._sent + self._has_sent_eof, is_question=True)
        else:
            self._send(Connect(connection=self.number ^ 1, source=text_of(self.own), to=text_of(self.other)))
        self._plan_question()

    def _plan_question(self) -> None:
        if not self._is_timer_set:
            self._is_timer_set = True
            self._network.call_later(self._ask_s, self._ask_again)

    def _ask_again(self) -> None:
        self._is_timer_set = False
        if not self._has_peer_ended and (self._unconfirmed or not self.is_open or not self._room()):
            self._ask_s = min(2 * self._ask_s, ASK_S_MAX)
            self.ask()

    def notice(self, now: PeerState) -> None:
        """End the connection if a packet of the other system would end it by now."""
        before = self._peer_state
        if not now.is_reachable or self._has_peer_ended:
            return
        if not self.is_open:
            if not now.life:
                self._take_reset()
        elif now.blackouts != before.blackouts:  # its system has said nothing, and resets what comes after its start
            if not now.life:
                return
            self._peer_state = now
            if self.keepalive_s is not None:
                self._network.call_later(self.keepalive_s, self.ask)
        elif now.life != before.life:
            # Linux resets if the process had bytes to read, and else ends the stream. Nobody here knows which it was.
            if self._is_closed or (self._sent > self._read_by_peer and self._network.rng.randrange(2)):
                self._take_reset()
            else:
                self._has_peer_ended = self._has_eof = True
                self._read_by_peer = self._sent
        elif now.cuts != before.cuts:
            self.break_off()

    def break_off(self) -> None:
        """Reset both ends of the connection."""
        if not self.is_reset:
            self._send(Reset(connection=self.number ^ 1))
            self._take_reset()

    def _take_reset(self) -> None:
        self.error = errno.EPIPE if self._has_eof else errno.ECONNRESET if self.is_open else errno.ECONNREFUSED
        self._forget()

    def _forget(self) -> None:
        self.is_reset = True
        self._network.streams.pop((self.peer, self.number), None)

    def flush(self) -> None:
        """Send the bytes that were written, and then the end of the stream if it has one."""
        if self.is_reset:
            return
        if self._has_peer_ended:
            if self._outgoing or self._is_closed:
                self._network.call_later(REFUSAL_S, self._take_reset)
            return
        while size := min(len(self._outgoing), SEGMENT_BYTES_MAX):
            if size > 1 and self._network.rng.randrange(100) < CUT_PERCENT:
                size = self._network.rng.randrange(1, size)
            self._send_segment(size)
        if self._has_written_eof and not self._has_sent_eof:
            self._has_sent_eof = True
            self._send_surely(Finish(connection=self.number ^ 1, offset=self._sent))

    def _send_segment(self, size: int) -> None:
        _, name = self._names[0]
        data = bytes(self._outgoing[:size])
        self._send_surely(Segment(name=name, connection=self.number ^ 1, offset=self._sent, data=data))
        del self._outgoing[:size]
        self._sent += size
        while self._names and self._names[0][0] <= self._sent:
            self._names.popleft()

    def _send_surely(self, packet: Segment | Finish) -> None:
        self._unconfirmed.append(packet)
        self._send(packet)
        self._plan_question()

    def _send(self, packet: Connect | StreamPacket) -> None:
        self._network.send(self.peer, packet)

    def _room(self) -> int:
        return self._read_by_peer + WINDOW_BYTES - self._sent - len(self._outgoing)

    # --- for the socket
    def is_connected(self) -> bool:
        """Return whether the connection is open in at least one direction."""
        return self.is_open and not self.is_reset and not (self._has_eof and self._has_written_eof)

    def is_readable(self) -> bool:
        """Return whether `read` would not have to wait."""
        return bool(self._incoming) or self._has_eof or self.is_reset or self._is_reading_shut

    def is_writable(self) -> bool:
        """Return whether `write` would not have to wait."""
        return self.is_reset or self._has_written_eof or (self.is_open and self._room() > 0)

    def name_write(self, data: bytes) -> None:
        """Name the bytes that follow those named so far. A transport does that before it buffers them."""
        self._named += len(data)
        self._names.append((self._named, self._network.outside.name_of(data)))

    def write(self, data: bytes) -> int:
        """Take as many bytes as the window allows. They leave when the loop next rests."""
        if self.is_reset or self._has_written_eof:
            raise os_error(self.take_error() or errno.EPIPE)
        if unnamed := data[self._named - self._sent - len(self._outgoing) :]:
            self.name_write(unnamed)
        taken = data[: self._room()]
        self._outgoing += taken
        self._network.plan_flush(self)
        return len(taken)

    def read(self, size: int, *, peeks: bool) -> bytes:
        """Return some of the bytes that have come."""
        if self.error and not (self._incoming or self._has_eof):
            raise os_error(self.take_error())
        data = bytes(self._incoming[:size])
        if not peeks:
            del self._incoming[:size]
        read = self._received - len(self._incoming)
        if read - self._reported >= WINDOW_BYTES // 2 and not self.is_reset:
            self._reported = read
            self._send(Window(connection=self.number ^ 1, offset=read))
        return data

    def take_error(self) -> int:
        """Return the number of the pending error or 0, and forget it."""
        error = self.error
        self.error = 0
        return error

    def shut(self, *, reading: bool, writing: bool) -> None:
        """End one direction, or both."""
        self._is_reading_shut |= reading
        self._has_written_eof |= writing
        self._network.plan_flush(self)

    def close(self, *, resets: bool) -> None:
        """Give the connection up. The system still sends the bytes that it has taken, and resets if some are unread."""
        self._is_closed = True
        resets = resets or bool(self._incoming) or not self.is_open
        self._has_written_eof |= not resets
        self.flush()
        if resets:
            self.break_off()
        elif not self.is_reset:
            self._plan_question()
            if not self._unconfirmed:
                self._forget()
