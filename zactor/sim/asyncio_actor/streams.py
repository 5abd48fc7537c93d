"""One end of a connection of TCP, as the system keeps it.

A writer may be ahead of what the other program has read by its own buffer for sending, and the other one for receiving.
As on Linux, a program learns of a reset only when it reads or writes, and first gets the bytes that came before.

zactor may lose messages, but keeps their order. So an end that lacks a `Receipt` asks for one, and repeats what had
not arrived before its question. The end of a stream counts as one byte.
"""

from __future__ import annotations

import errno
import math
from collections import deque
from typing import TYPE_CHECKING, NamedTuple

from zactor.sim.asyncio_actor.addresses import Endpoint, os_error, text_of
from zactor.sim.asyncio_actor.packets import (
    BUFFER_BYTES,
    Accept,
    Connect,
    Finish,
    Receipt,
    Reset,
    Segment,
    StreamPacket,
    Window,
)

if TYPE_CHECKING:
    from zactor.sim.asyncio_actor.network import Network, PeerState

SEGMENT_BYTES_MAX = 64 << 10

CUT_PERCENT = 25
"""So many segments are cut at a drawn place, since TCP keeps no borders between writes."""

ASK_S = 0.5
"""An end waits so long before it asks for a receipt, and twice as long after each question without an answer."""

ASK_S_MAX = 4.0

CONNECT_S_MAX = 127.0
SEND_S_MAX = 924.0
"""So long Linux repeats a request for a connection, and data, if the other system is silent. See tcp(7)."""

TIME_WAIT_S = 60.0
"""The end that closes a connection first keeps its port for so long."""

REFUSAL_S = 0.001
"""How long it takes to learn that a process has ended. Without any time, a loop of attempts would spin."""


class Keepalive(NamedTuple):
    """When a system begins to probe an idle connection, and for how long it goes on without an answer."""

    idle_s: int
    probing_s: int


class Remains(NamedTuple):
    """What the system of an ended process still sends: the `rest` of a stream, and then its end or a reset."""

    rest: bytes = b""
    resets: bool = True
    received: int = 0


class Stream:
    """The end `number` of a connection with the actor `peer`. The end with the even number opens it."""

    def __init__(self, network: Network, peer: str, number: int, own: Endpoint, other: Endpoint) -> None:
        self._network = network
        self.peer = peer
        self.number = number
        self.own = own
        self.other = other
        self.is_open = False
        self._is_accepted = False  # the system of a halted process opens a connection, but its actor does not answer
        self.is_reset = False
        self.error = 0  # for the next read or write
        self._keepalive: Keepalive | None = None
        self._silence: tuple[float, float] | None = None  # its limit and its beginning
        self._send_bytes = self._receive_bytes = self._peer_receive_bytes = BUFFER_BYTES
        self.resets_at_exit = False  # nobody has accepted it, or it lingers for no time
        self.time_wait_until_s = 0.0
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
        self._silence = None
        if not self._is_accepted:  # any packet stands for an `Accept` that was lost
            self.is_open = self._is_accepted = True
            self._peer_state = self._network.outside.state_of(self.peer)
            self._network.plan_flush(self)
        if isinstance(packet, Connect):
            self._send(Accept(connection=self.number ^ 1))
        elif isinstance(packet, Window):
            self._read_by_peer = packet.offset
            self._peer_receive_bytes = packet.room
        elif isinstance(packet, Receipt):
            self._take_receipt(packet)
        elif isinstance(packet, Accept) or packet.offset != self._received:  # a copy, or one after a gap
            return
        elif isinstance(packet, Finish):
            self._has_eof = True
        elif self._is_closed or (self._is_reading_shut and self._has_written_eof):
            self.break_off()
        else:
            self._incoming += packet.data
            self._received += len(packet.data)

    def _take_receipt(self, receipt: Receipt) -> None:
        self._ask_s = ASK_S
        self._read_by_peer = receipt.read
        self._peer_receive_bytes = receipt.room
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
        receipt = Receipt(
            connection=self.number ^ 1,
            sent=sent,
            received=self._received + self._has_eof,
            read=self._received - len(self._incoming),
            room=self._receive_bytes,
            is_question=is_question,
        )
        self._send(receipt)

    def open(self) -> None:
        """Begin to open the connection."""
        self.ask()
        if self.peer in self._network.down or self._peer_state.halted_ports is not None:
            self._network.call_later(REFUSAL_S, self._network.check_peer, self.peer)

    def ask(self) -> None:
        """Ask the other end to open the connection, or for a receipt."""
        if self.is_reset:
            return
        if self._is_accepted:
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
        if self.is_reset or self._has_peer_ended or (self._is_accepted and not self._unconfirmed and self._room()):
            return
        if self._ask_s == ASK_S_MAX or not self._is_accepted:
            self.notice(self._network.outside.state_of(self.peer))
        self._ask_s = min(2 * self._ask_s, ASK_S_MAX)
        self.ask()

    def _bear_silence(self) -> None:
        """End the connection if this system has waited for the other one for too long."""
        limit_s = sum(self._keepalive) if self._keepalive else math.inf
        if self._unconfirmed or self._outgoing or not self.is_open:
            limit_s = SEND_S_MAX if self.is_open else CONNECT_S_MAX
        if self._silence is None or self._silence[0] != limit_s:
            self._silence = limit_s, self._network.time()
        elif self._network.time() >= sum(self._silence):
            self.error = errno.ETIMEDOUT
            self._forget()

    def notice(self, now: PeerState) -> None:
        """Open or end the connection if the other system, or its silence, would have done so by now."""
        before = self._peer_state
        if self._has_peer_ended:
            return
        if now.is_heard and now.hears:
            self._silence = None
        else:
            self._bear_silence()
        if self.is_reset or not now.is_heard:
            return
        if not self.is_open:
            if now.hears and self.other[1] in (now.halted_ports or ()):
                self.is_open = True
                self._peer_state = now
            elif now.hears and (not now.life or now.halted_ports is not None):
                self._take_reset()
        elif now.blackouts != before.blackouts:  # its system has said nothing, and resets what comes after its start
            if not now.life:
                return
            self._peer_state = now
            if self._keepalive is not None:
                self._network.call_later(self._keepalive.idle_s, self.ask)
        elif now.life != before.life:
            self._take_remains(
                self._network.outside.remains_of(self.peer, before.life, self.number ^ 1, self._received)
            )
        elif now.cuts != before.cuts:
            self.break_off()

    def remains(self, offset: int) -> Remains:
        """Return what the system would still send from an offset on, if the process ended now."""
        sent = b"".join(each.data for each in self._unconfirmed if isinstance(each, Segment) and each.offset >= offset)
        resets = bool(self._incoming) or (self.resets_at_exit and not self._is_closed)
        return Remains(sent + bytes(self._outgoing), resets, self._received)

    def _take_remains(self, remains: Remains) -> None:
        self._incoming += remains.rest
        self._received += len(remains.rest)
        # Bytes on their way may have come before the end, and then were unread.
        is_unread = self._sent > remains.received and self._network.rng.randrange(2)
        if self._is_closed or not self._is_accepted or ((remains.resets or is_unread) and not self._has_eof):
            self._take_reset()
        else:
            self._has_peer_ended = self._has_eof = True
            self._read_by_peer = self._sent

    def break_off(self) -> None:
        """Reset both ends of the connection."""
        if not self.is_reset:
            self._send(Reset(connection=self.number ^ 1))
            self._take_reset()

    def _take_reset(self) -> None:
        self.time_wait_until_s = 0.0
        self.error = errno.EPIPE if self._has_eof else errno.ECONNRESET if self.is_open else errno.ECONNREFUSED
        self._forget()

    def _forget(self) -> None:
        self.is_reset = True
        self._network.streams.pop((self.peer, self.number), None)

    def flush(self) -> None:
        """Send the bytes that were written, and then the end of the stream if it has one."""
        if self.is_reset or not self._is_accepted:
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
            self.time_wait_until_s = 0.0 if self._has_eof else self._network.time() + TIME_WAIT_S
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
        unread = self._sent + len(self._outgoing) - self._read_by_peer
        return max(0, self._send_bytes + self._peer_receive_bytes - unread)

    def _send_window(self) -> None:
        self._reported = self._received - len(self._incoming)
        self._send(Window(connection=self.number ^ 1, offset=self._reported, room=self._receive_bytes))

    # --- for the socket
    def configure(self, send_bytes: int, receive_bytes: int, keepalive: Keepalive | None) -> None:
        """Take the options of the socket."""
        self._keepalive = keepalive
        self._send_bytes = send_bytes
        if receive_bytes != self._receive_bytes:
            self._receive_bytes = receive_bytes
            self._send_window()

    def is_connected(self) -> bool:
        """Return whether the connection is open in at least one direction."""
        return self.is_open and not self.has_ended()

    def has_ended(self) -> bool:
        """Return whether the connection was refused or reset, or is shut in both directions."""
        return self.is_reset or (self._has_eof and self._has_written_eof)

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
        """Take as many bytes as the window allows. They leave at the end of the round."""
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
        if self._received - len(self._incoming) - self._reported >= self._receive_bytes and not self.is_reset:
            self._send_window()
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
            if self._is_accepted and not self._unconfirmed:
                self._forget()
