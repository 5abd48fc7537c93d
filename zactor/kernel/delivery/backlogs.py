"""Back-pressure for answers: a process that reads slowly has to wait with further requests.

A small request can have a large answer, so a slow reader could fill this process with answers. Refusing an answer is no
remedy: the handler has done the work by then. So the next requests have to wait instead.

A reader is *behind* when `BEHIND_BYTES` of answers wait in the outbox. An actor that answers such a reader *defers* the
reader's further messages (`deferring.py`). When the answers for all readers together exceed `FULL_BYTES`, such an actor
defers all other processes. Only handlers that had begun already can push the answers beyond these bounds.

Nothing is dropped, unless a client breaks the rule of progress (`connections/progress.py`) and loses the session.
Gateways judge their own callers, and processes of the topology are judged by heartbeats. Begin with `answered`.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

import msgspec

from zactor.kernel.cell import Cell
from zactor.kernel.connections.lane import OUTBOX_BYTES
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.connections.progress import ReaderProgress
from zactor.kernel.delivery.deferring import EVERYBODY, DeferredWork
from zactor.kernel.formats.wire import BULK, CONTROL, FRAME_BYTES, GATEWAY

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

BEHIND_BYTES = OUTBOX_BYTES
"""A client is behind above this many bytes of unsent answers, and has caught up at half as many."""

PROCESS_BEHIND_BYTES = 3 * BEHIND_BYTES
"""The same limit for a process of the topology. Such processes are few, and their messages should seldom wait."""

SHARE_BYTES = 2 * BEHIND_BYTES
"""One reader counts towards `FULL_BYTES` with at most this, so that two slow readers hold up nobody else."""

FULL_BYTES = 3 * SHARE_BYTES
"""This many bytes of unread answers fill a process."""

PASSING_BYTES_MAX = 128 << 20
"""Above this many unsent bytes for clients, a process takes no more large answers from other processes.

A balancer cannot stop the requests that workers have begun, so the answers have to wait at the workers.
"""

CONTROL_FRAMES_MIN = 32
"""The control lane is counted only above this many waiting frames. Fewer frames hold less than `BEHIND_BYTES`."""

UNCOUNTED_BYTES = 512 << 10
"""Within a turn, a reader's backlog is counted again after this many bytes of large answers."""

FULL_LOOK_NS = 5_000_000
"""The time between two counts in a full process. Polling is needed, since an acknowledgement starts no pass."""

JUDGE_NS = 1_000_000_000
"""The time between two checks of the progress of clients."""


class _LargeAnswer(msgspec.Struct, gc=False):
    """An answer on the bulk lane. `end` is the position of the answer's last byte, among all bytes of the lane."""

    end: int
    size: int


class _Reader:
    """The answers that wait for one process, in one session. The bulk lane also has messages, which do not count."""

    __slots__ = (
        "_large",
        "_large_bytes",
        "behind_bytes",
        "is_behind",
        "link",
        "progress",
        "share_bytes",
        "uncounted_bytes",
        "unsent_bytes",
        "was_behind",
    )

    def __init__(self, link: PeerLink) -> None:
        self.link = link
        self.behind_bytes = BEHIND_BYTES if link.is_client else PROCESS_BEHIND_BYTES
        self.is_behind = False
        self.was_behind = False
        self.uncounted_bytes = 0
        self.unsent_bytes = 0
        self.share_bytes = 0  # this reader's part of the unread answers of all readers
        self.progress: ReaderProgress | None = None  # while answers wait for a client
        self._large: deque[_LargeAnswer] = deque()
        self._large_bytes = 0

    def add_large(self, size: int) -> None:
        """Note an answer that was just posted on the bulk lane."""
        bulk = self.link.lanes[BULK]
        self._large.append(_LargeAnswer(bulk.sent_bytes + bulk.size, size))
        self._large_bytes += size
        self.uncounted_bytes += size

    def count(self) -> None:
        """Update `unsent_bytes` and `share_bytes`."""
        # While answers are being sent, the link notes the acknowledgements by itself.
        control, _, bulk = self.link.lanes if self.uncounted_bytes else self.link.counted_lanes()
        self.uncounted_bytes = 0
        while self._large and self._large[0].end <= bulk.sent_bytes - bulk.unacknowledged_bytes:
            self._large_bytes -= self._large.popleft().size
        control_bytes = control.size
        bulk_bytes = bulk.size
        self.unsent_bytes = control_bytes + min(self._large_bytes, bulk_bytes)
        # A reader acknowledges its last few bytes late, so those may have been read long ago.
        in_flight = max(0, bulk.unacknowledged_bytes - FRAME_BYTES)
        self.share_bytes = min(control_bytes + min(self._large_bytes, bulk_bytes + in_flight), SHARE_BYTES)


class Backlogs:
    """Counts the answers that wait in one kernel, and decides whose requests are deferred."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.readers: dict[PeerLink, _Reader] = {}
        self.takes_bulk = True
        """Whether frames of bulk are acknowledged. If not, large answers wait at the processes that give them."""
        self._is_paused = False
        self._is_full = False
        self._share_bytes = 0  # of all readers
        self._passing_bytes = 0  # unsent to clients
        self._deferring: dict[str, dict[Cell, DeferredWork]] = {}  # by the process that they defer, or `EVERYBODY`
        self._is_judge_due = False

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        readers = self.readers.values()
        assert self._share_bytes == sum(each.share_bytes for each in readers), "the shares of all readers are counted"
        passing_bytes = sum(each.unsent_bytes for each in readers if each.link.is_client)
        assert self._passing_bytes == passing_bytes, "the unsent bytes for clients are counted"
        assert self._kernel.waits.planned_count(self._check_if_full) == self._is_full, "a full process counts again"
        assert self._kernel.waits.planned_count(self._judge) == self._is_judge_due, "one timer judges all clients"

    def answered(self, cell: Cell | None, link: PeerLink, large_bytes: int, asked: object) -> None:
        """Count an answer, and have the answering actor defer the reader if too many answers wait.

        `large_bytes` is 0 for a small answer on a crowded control lane. `asked` is the request, or the request's class.
        """
        reader = self.readers.get(link)
        is_new = reader is None and bool(self.readers)  # many readers with one answer each can fill a process
        if reader is None:
            reader = _Reader(link)
            self.readers[link] = reader
        if large_bytes:
            reader.add_large(large_bytes)
            if reader.uncounted_bytes < UNCOUNTED_BYTES and not (reader.is_behind or self._is_full or is_new):
                return
        self._count(reader)
        if reader.unsent_bytes > reader.behind_bytes:
            reader.is_behind = True
            if not reader.was_behind:  # once for a burst, in which it may catch up many times
                reader.was_behind = True
                fields = {"reader": link.process, "waiting_bytes": reader.unsent_bytes}
                self._kernel.world.log("info", "" if cell is None else cell.name, "reader_behind", fields)
        if not self._is_full and self._share_bytes > FULL_BYTES:
            self._check_if_full()
        if cell is None or cell.state == "stopped":
            return
        if self._is_full:
            self._defer(cell, EVERYBODY, asked)
        if reader.is_behind and (large_bytes or link.lanes[CONTROL].size > BEHIND_BYTES // 2):
            self._defer(cell, link.process, asked)

    def flushed(self, link: PeerLink) -> None:
        """Count again after frames have left. Resume the deferred work if the reader has caught up."""
        reader = self.readers.get(link)
        if reader is None:
            return
        self._count(reader)
        if reader.is_behind and reader.unsent_bytes <= reader.behind_bytes // 2:
            reader.is_behind = False
            self._resume(link.process)
        if not reader.unsent_bytes:
            reader.progress = None
            if not reader.share_bytes:
                del self.readers[link]
        elif reader.progress is None and link.is_client and not link.process.startswith(GATEWAY):
            reader.progress = ReaderProgress(self._kernel.world.now_ns(), _taken_bytes(link))
            self._judge_soon()

    def forget(self, link: PeerLink) -> None:
        """Forget the answers of a session that is over."""
        reader = self.readers.pop(link, None)
        if reader is not None:
            self._share_bytes -= reader.share_bytes
            if link.is_client:
                self._passing_bytes -= reader.unsent_bytes
                self._decide_on_bulk()
            self._resume(link.process)

    def pause(self, is_paused: bool) -> None:
        """Stop or resume taking large answers from other processes. A gateway pauses while callers are slow."""
        self._is_paused = is_paused
        self._decide_on_bulk()

    def _count(self, reader: _Reader) -> None:
        share_bytes = reader.share_bytes
        unsent_bytes = reader.unsent_bytes
        reader.count()  # call it only here, since the sums below follow by differences
        self._share_bytes += reader.share_bytes - share_bytes
        if reader.link.is_client:
            self._passing_bytes += reader.unsent_bytes - unsent_bytes
            self._decide_on_bulk()

    def _decide_on_bulk(self) -> None:
        took_bulk = self.takes_bulk
        self.takes_bulk = not self._is_paused and self._passing_bytes <= PASSING_BYTES_MAX
        if self.takes_bulk and not took_bulk:
            self._kernel.peers.relieved()

    # --- a full process
    def _check_if_full(self) -> None:
        for reader in self.readers.values():
            self._count(reader)
        self._is_full = self._share_bytes > FULL_BYTES - SHARE_BYTES // 2  # lower than in `answered`: hysteresis
        if self._is_full:
            self._kernel.waits.at(self._kernel.world.now_ns() + FULL_LOOK_NS, self._check_if_full)
        else:
            self._resume(EVERYBODY)

    # --- actors that wait
    def _defer(self, cell: Cell, process: str, asked: object) -> None:
        if cell.deferred is None:
            cell.deferred = DeferredWork(self._kernel, cell)
        cell.deferred.defer(process, asked)
        self._deferring.setdefault(process, {})[cell] = cell.deferred

    def _resume(self, process: str) -> None:
        for cell, deferred in self._deferring.pop(process, {}).items():
            if cell.deferred is deferred:  # else the actor has stopped
                deferred.resume(process)

    # --- readers that are too slow
    def _judge_soon(self) -> None:
        if not self._is_judge_due:
            self._is_judge_due = True
            self._kernel.waits.at(self._kernel.world.now_ns() + JUDGE_NS, self._judge)

    def _judge(self) -> None:
        """End the sessions of the clients that break the rule of progress."""
        kernel = self._kernel
        self._is_judge_due = False
        now_ns = kernel.world.now_ns()
        for link, reader in list(self.readers.items()):
            if reader.progress is None:
                continue
            taken_bytes = _taken_bytes(link)
            # Only whole frames are acknowledged, so the reader may be in the middle of the oldest ones.
            unseen_bytes = sum(lane.unacknowledged_bytes for lane in link.lanes)
            if not reader.progress.is_too_slow(now_ns, taken_bytes, unseen_bytes):
                self._judge_soon()
                continue
            because = reader.progress.because(reader.unsent_bytes)
            client = link.process if link.rights is None else f"key {link.rights.name}"
            kernel.world.log("warning", "", "reader_too_slow", {"client": client, "because": because})
            kernel.peers.lose(link, f"{link.process} does not read its answers: {because}")


def _taken_bytes(link: PeerLink) -> int:
    """Return the bytes of this session that the other side has acknowledged."""
    return sum(lane.sent_bytes - lane.unacknowledged_bytes for lane in link.counted_lanes())
