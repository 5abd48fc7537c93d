"""Receives large messages, and bounds the memory that they take.

Many senders may each send 1 GiB at once. To reserve each whole size in advance would let a sender that stalls keep all
others out. To stop all senders at a bound would leave only half messages, of which none could ever be finished. So only
the bytes that have come count, and the oldest arrival may always go on. The others share `SHARED_BYTES`. A sender
beyond that is *held back*: its frames of bulk get no acknowledgement, so its window fills up.

Whole messages in mailboxes count apart from `Kernel.held_bytes`. Else one of them would stop all small mail.

`connections/fragments.py` has the letters. Begin with `take`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from zactor.clocks.hlc import merge
from zactor.kernel.cell import Cell
from zactor.kernel.connections.fragments import ABANDON, FRAGMENT, FRAGMENT_BYTES, LARGE, Arrival
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.connections.progress import reading_time_ns
from zactor.kernel.connections.slow_links import arrived_bytes
from zactor.kernel.formats.wire import BULK, Frame, targets_of
from zactor.message import MESSAGE_SIZE_MAX, UNDECODABLE, encode

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

SHARED_BYTES = 512 << 20
"""The most bytes of unfinished messages besides the oldest one."""

WAITING_BYTES_MAX = 1536 << 20
"""Once the large messages in all mailboxes have this size, no further one goes on. So one actor that hangs with 1 GiB
in its mailbox stops nobody. With the oldest arrival and `SHARED_BYTES`, a process holds at most 3 GiB."""

LOOK_NS = 1_000_000_000
"""The time between two looks for senders that stall. Looks are counted, so a pause of this process blames nobody."""

IDLE_LOOKS_MAX = 60
"""A sender loses its session after this many looks without a fragment. Bytes of the next fragment earn it further
looks, at the rate of `progress.py`."""

BLOCKING_LOOKS_MAX = 3
"""The same limit while another sender is held back by unfinished messages."""


class _Transfer:
    """The unfinished message of one link."""

    def __init__(self, arrival: Arrival, began_ns: int) -> None:
        self.arrival = arrival
        self.began_ns = began_ns
        self.idle_looks = 0
        self.earlier_bytes = 0  # all that had come on the bulk lane, at the first of these looks
        frame = arrival.frame
        self.is_answer = frame.names[frame.letters[0].kind].startswith("$reply")


class LargeArrivals:
    """The large messages that come to one kernel: those that are unfinished, and those that wait in mailboxes."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._transfers: dict[PeerLink, _Transfer] = {}  # the oldest first
        self.held_back: dict[PeerLink, None] = {}
        self.waiting: dict[Cell, int] = {}  # the part of `Cell.bytes` that may belong to large messages
        self._is_look_due = False

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        for cell, size in self.waiting.items():
            assert 0 < size <= cell.bytes, "the bytes of large messages are part of the bytes of their mailbox"
        for link, transfer in self._transfers.items():
            assert link.is_welcome, "an unfinished message ends with its session"
            assert not transfer.arrival.is_whole, "a whole message is delivered at once"
        assert self.waiting or self._transfers or not self.held_back, "only large messages hold a sender back"
        assert self._kernel.waits.planned_count(self._look) == self._is_look_due, "one timer looks at all senders"

    def take(self, link: PeerLink, frame: Frame, blobs: Sequence[bytes]) -> None:
        """Handle a frame of a transfer. A frame that does not fit ends the session, since a message would be lost."""
        try:
            transfer = self._continued(link, frame, blobs)
        except (*UNDECODABLE, MemoryError) as problem:
            because = str(problem) or "this process has no memory for it"
            self._kernel.peers.note_rejection(link.name, "bad large message", because)
            self._kernel.peers.lose(link, f"a large message of {link.process} was refused: {because}")
            return
        if transfer is not None and not transfer.arrival.is_whole:
            self.hold_back_if_full(link)
            self.look_soon()
            return
        self._transfers.pop(link, None)
        if transfer is not None:
            arrival = transfer.arrival
            ask = arrival.frame.letters[0].ask
            if ask is not None:  # its time has run since the transfer began
                ask.left_ns = max(0, ask.left_ns - (link.heard_ns - transfer.began_ns))
            self.deliver(link, arrival.frame, arrival.pieces, arrival.checksums)
        self._let_go_on()

    def _continued(self, link: PeerLink, frame: Frame, blobs: Sequence[bytes]) -> _Transfer | None:
        """Begin or continue the transfer of a link. Return None if the sender abandons it. Raises ValueError."""
        kind = frame.names[0]
        transfer = self._transfers.get(link)
        if len(frame.letters) != 1 or (kind == LARGE) != (transfer is None):
            raise ValueError(f"cannot receive a large message: the frame {kind} came out of order")
        if kind == ABANDON:
            return None
        if transfer is None:
            transfer = _Transfer(Arrival(frame.letters[0]), link.heard_ns)
            transfer.arrival.is_wanted = _is_allowed(link, transfer.arrival.frame)
            self._transfers[link] = transfer
        if kind == FRAGMENT:
            transfer.arrival.add(frame.letters[0], blobs)
            transfer.idle_looks = 0
        return transfer

    def deliver(self, link: PeerLink, frame: Frame, pieces: Sequence[bytes], checksums: Sequence[int]) -> None:
        """Pass on a whole message, as `Peers.receive` does with a frame."""
        kernel = self._kernel
        letter = frame.letters[0]
        content = encode(frame)
        size = len(content) + sum(map(len, pieces))
        kernel.observers.received(link.process, link.heard_ns, content, pieces, checksums)
        if letter.hlc > kernel.hlc:
            kernel.hlc = merge(kernel.hlc, letter.hlc, kernel.world.wall_ns())
        cells = [kernel.cells[name] for name in targets_of(frame.names[letter.target]) if name in kernel.cells]
        before = {cell: cell.bytes for cell in cells}
        if link.rights is None:
            kernel.incoming.take(link, frame, size, pieces)
        else:
            kernel.incoming.take_allowed(link, link.rights, frame, size, pieces)
        if size <= MESSAGE_SIZE_MAX:  # it came in shared memory, and counts like any message of its size
            return
        for cell, bytes_before in before.items():
            if (added := cell.bytes - bytes_before) > 0:
                kernel.held_bytes -= added
                self.waiting[cell] = self.waiting.get(cell, 0) + added

    def hold_back_if_full(self, link: PeerLink) -> None:
        """Acknowledge no further bulk of a link until there is room for its next large message."""
        if not self._has_room_for(link):
            self.held_back[link] = None

    def freed(self, cell: Cell) -> int:
        """Note that messages have left a mailbox. Return how many of their bytes were counted here."""
        freed_bytes = self.waiting.get(cell, 0) - cell.bytes
        if freed_bytes <= 0:
            return 0
        if cell.bytes:
            self.waiting[cell] = cell.bytes
        else:
            del self.waiting[cell]
        self._let_go_on()
        return freed_bytes

    def forget(self, link: PeerLink) -> None:
        """Free the unfinished message of a session that is over."""
        self.held_back.pop(link, None)
        if self._transfers.pop(link, None) is not None:
            self._let_go_on()

    # --- room
    def _are_mailboxes_full(self) -> bool:
        return sum(self.waiting.values()) >= WAITING_BYTES_MAX

    def _has_room_for(self, link: PeerLink) -> bool:
        transfer = self._transfers.get(link)
        is_answer = transfer is not None and transfer.is_answer  # an actor may need it to go on with its mailbox
        if self._are_mailboxes_full() and not is_answer:
            return False
        transfers = list(self._transfers.values())
        if transfer is None or transfer is transfers[0]:
            return True
        return sum(each.arrival.held_bytes for each in transfers[1:]) < SHARED_BYTES

    def _let_go_on(self) -> None:
        """Acknowledge the frames of the senders that were held back, and have room now."""
        released = [link for link in self.held_back if self._has_room_for(link)]
        for link in released:
            del self.held_back[link]
        if released:
            self._kernel.peers.relieved()

    # --- senders that stall
    def look_soon(self) -> None:
        """Plan a look for senders that stall, if a message is unfinished."""
        if self._transfers and not self._is_look_due:
            self._is_look_due = True
            self._kernel.waits.at(self._kernel.world.now_ns() + LOOK_NS, self._look)

    def _look(self) -> None:
        """End the sessions of the senders that may go on with their messages, and do not."""
        self._is_look_due = False
        for link, transfer in list(self._transfers.items()):
            if link in self.held_back or link.lanes[BULK].withheld_bytes:
                transfer.idle_looks = 0
                continue
            transfer.idle_looks += 1
            is_blocking = bool(self.held_back) and not self._are_mailboxes_full()
            looks_max = BLOCKING_LOOKS_MAX if is_blocking else IDLE_LOOKS_MAX
            if transfer.idle_looks <= looks_max + self._earned_looks(link, transfer):
                self.look_soon()
                continue
            because = f"no part of its large message came for {transfer.idle_looks - 1} s"
            self._kernel.world.log("warning", "", "sender_too_slow", {"peer": link.process, "because": because})
            self._kernel.peers.lose(link, f"{link.process} stalls: {because}")

    def _earned_looks(self, link: PeerLink, transfer: _Transfer) -> int:
        """Return the looks that the slowest allowed link needs for the part of the next fragment that has come."""
        total_bytes = arrived_bytes(link, self._kernel.hooks.arrived_bytes, [BULK]) or 0
        if transfer.idle_looks == 1:
            transfer.earlier_bytes = total_bytes
        part_bytes = max(0, total_bytes - transfer.earlier_bytes)
        return reading_time_ns(min(part_bytes, FRAGMENT_BYTES)) // LOOK_NS


def _is_allowed(link: PeerLink, frame: Frame) -> bool:
    """Return whether the rights of a link allow the letter of a frame. A forbidden message gets no memory."""
    if link.rights is None:
        return True
    letter = frame.letters[0]
    names = frame.names
    return not link.rights.objection(
        link.process, names[letter.kind], names[letter.target], names[letter.sender], letter
    )
