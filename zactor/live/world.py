"""The live world of one process: `zactor.world.World` with an asyncio loop, sockets and files."""

from __future__ import annotations

import asyncio
import functools
import os
import random
import sys
import threading
import time
import zlib
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING, Any

from zactor.clocks import hlc
from zactor.kernel.actors.timing import time_handlers
from zactor.kernel.connections.link import large_unsent_bytes
from zactor.kernel.connections.slow_links import has_session, introduction
from zactor.kernel.delivery.deferring import ReadersBehind
from zactor.kernel.delivery.peers import ProcessEntry
from zactor.kernel.formats.wire import CONTROL, MAIL
from zactor.kernel.hooks import OwnerHooks
from zactor.kernel.scheduler import Kernel
from zactor.live.book import PEER_TIMEOUT_NS, BookServer
from zactor.live.book import Book as Book
from zactor.live.book import BookEntry as BookEntry
from zactor.live.calls import SHARED_THREADS, LibraryCalls
from zactor.live.net.shared_memory import SWITCH, LiveSharedMemory
from zactor.live.net.sockets import Sockets
from zactor.live.output import stdout
from zactor.live.output.logs import USER_MARK, Lines
from zactor.system.machine import clocks, raw_ns, steady_clock_id
from zactor.system.support import IS_LINUX
from zactor.topology.plugins import shipped
from zactor.values.texts.event_names import BY_USER
from zactor.world import Call, InThread, Operation, PortOperation, Read, Recordings, Write
from zactor.world import CallCancelled as CallCancelled

if TYPE_CHECKING:  # a client needs none of these. For a process, `process.py` imports them before the fork.
    from zactor.live.faults import ProcessFault, ProcessFaults
    from zactor.live.ports.ports import Ports
    from zactor.live.state.disk import LiveDisk

LEAVE_S = 0.5

BOUNDS = ("messages_held", "jobs_held")
"""The log events that say how many messages or jobs would be lost if this process were killed."""

LATE_NS = 1_000_000
"""A log event that comes this long after the start of its turn gets its own time. Logs show milliseconds."""

ALARM_SLACK_S = 0.0002
"""Seconds added to an alarm, since a loop's timer may come a little early, and an alarm must not."""


def own_generators() -> None:
    """Keep asyncio from closing the async generators of actors when the loop ends, since the kernel drives them.

    Only for a thread that runs nothing but actors.
    """
    sys.set_asyncgen_hooks(firstiter=None, finalizer=None)


LARGE_PATIENCE_S = 10.0
"""Seconds for which an ending process or client waits for a receiver that takes nothing of a large message."""

LARGE_LOOK_S = 0.01


def _boot() -> int:
    """Return a number that identifies the steady clock: it differs after a boot, and in another time namespace."""
    try:
        return zlib.crc32(steady_clock_id())
    except OSError:
        return random.SystemRandom().getrandbits(32)


class LiveWorld:
    """Gives the kernel of a process or client real sockets, files and clocks. `bind` and `use_book` connect it."""

    def __init__(
        self,
        process: str,
        *,
        number: int,
        incarnation: int,
        run: str,
        state: Path | None = None,
        log: Path | None = None,
        prepare: Callable[[str, Path], None] = lambda _folder, path: path.mkdir(parents=True, exist_ok=True),
        image_lost: Callable[[str], None] = lambda _because: None,
        first_sequence: int = 0,
        key: str = "",
        peer_timeout_ns: int = PEER_TIMEOUT_NS,
        curve: str = "",
        server: str = "",
    ) -> None:
        self.loop = asyncio.get_running_loop()
        self.book: Book | None = None
        self.is_rehearsal = False
        self.listeners = ""  # this, `folder` and `book_readers` are for `zactor.servers.sidecar`
        self.folder = Path()
        self.recordings: Recordings | None = None
        self.book_readers: set[asyncio.Event] = set()  # each is set by a new book
        self._timer: asyncio.TimerHandle | None = None
        self._calls = LibraryCalls(self._call_done)
        self.report = self._calls.items.report
        self.has_threads = True
        self._operations: set[int] = set()  # tokens of disk operations; a cancelled one still ends, and is ignored
        self._lines = None if log is None else Lines(log)
        self.thread = threading.get_ident()
        self.has_crash = False  # the log has a failure of which the launcher was not told
        self._closed = False
        self._left: asyncio.Future[None] | None = None
        self.now_ns = time.monotonic_ns
        self.wall_ns = time.time_ns
        self.raw_ns = raw_ns
        self.ahead_ns = 0  # the error of this machine's wall clock, by a fault
        self.hooks = OwnerHooks(shared_threads=SHARED_THREADS, abandoned=self._calls.abandoned)
        self.hooks.running_calls = self._calls.running
        self.hooks.drop_queued = self._calls.drop_queued
        self.kernel: Kernel = Kernel(
            self,
            process=process,
            number=number,
            incarnation=incarnation,
            run=run,
            first_sequence=first_sequence,
            key=key,
            peer_timeout_ns=peer_timeout_ns,
            hooks=self.hooks,
        )
        self.kernel.peers.us.may_reach_successor = True  # libzmq reconnects, and then sends what it has queued
        self._calls.on_thread_freed = self.kernel.waits.on_thread_freed
        self.boot = 0
        self.disk: LiveDisk | None = None
        if state is not None:
            from zactor.live.state.disk import LiveDisk

            self.boot = _boot()
            self.disk = LiveDisk(state, self._disk_done, prepare, image_lost)
        self.sockets: Sockets = Sockets(
            process,
            incarnation,
            self.kernel.receive,
            self.kernel.disconnected,
            self.kernel.peers.note_rejection,
            self.kernel.writable,
            self._take_in,
            peer_timeout_ns // 1_000_000,
            curve,
            server,
        )
        self._shared_memory: LiveSharedMemory | None = None
        if IS_LINUX and os.environ.get(SWITCH) != "no":
            self._shared_memory = LiveSharedMemory(
                self.sockets.carries_descriptors, lambda: self.kernel.armed, self._ring
            )
            self.sockets.take_descriptor = self._shared_memory.borrowed.add
            self.sockets.take_copy = self._shared_memory.borrowed.add_copy
        self.hooks.shared_memory = self._shared_memory
        self.hooks.owns_blobs = True
        # A fault replaces `send`, so it is looked up for each frame.
        self._book_server = BookServer(self.sockets.rights_of, lambda to, frame: self.send(to, CONTROL, frame, []))
        self.hooks.rights_of = self.sockets.rights_of
        self.hooks.tell_book = self._book_server.answer
        self.hooks.arrived_bytes = self.sockets.arrived_bytes
        self.sockets.has_session = functools.partial(has_session, self.kernel.peers.links)
        self.sockets.introduction = functools.partial(introduction, self.kernel.peers.links)
        self.hooks.crowded = self.sockets.crowded
        self.sockets.refused = self.kernel.peers.mend
        self._ports: Ports | None = None
        self.send: Callable[[str, int, bytes, list[bytes]], bool] = self.sockets.send
        self._faults: ProcessFaults | None = None
        if log is not None:
            self.hooks.log_of_kind = self.log
            stdout.listen(self)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        assert self.disk is not None or not self._operations, "a client has no disk operations"
        if self._faults is None:
            assert self.ahead_ns == 0, "only a fault shifts the clock"
        if self.book is not None:
            assert self.kernel.peers.nodes == self.book.nodes, "the kernel has the newest address book"
        if self._timer is not None and not self._closed:
            assert not self._timer.cancelled(), "an alarm is cancelled only by the next one"

    @property
    def lines(self) -> Lines | None:
        """The log of this process; None without a log, and after `close`."""
        return None if self._closed else self._lines

    def bind(self, endpoint: str) -> str:
        """Bind the inbox. Return the endpoint to which others connect."""
        return self.sockets.bind(endpoint)

    def use_book(self, book: Book) -> None:
        """Adopt an address book if it is newer: update the sockets, the kernel's peers and the admitted keys.

        Clients that have asked for the book get it, and the `book_readers` are woken.
        """
        if self.book is not None and book.version <= self.book.version:
            return
        self.book = book
        if book.has_metrics:
            time_handlers(self.kernel)
        for process, entry in book.processes.items():
            if process == self.kernel.process:
                continue
            if (endpoint := book.endpoint_of(entry)) is None:
                self.sockets.forget(process)
            else:
                self.sockets.connect(process, entry.incarnation, endpoint)
        entries = {
            process: ProcessEntry(entry.incarnation, entry.endpoint is not None, entry.gone)
            for process, entry in book.processes.items()
        }
        self.kernel.following.use_stamp(book.stamp, book.links)
        self.kernel.peers.on_book(book.nodes, entries, book.links)
        self.sockets.admit(book.programs)
        self._give_keys_to_ports()
        self._book_server.use(book)
        for reader in self.book_readers:
            reader.set()

    def _give_keys_to_ports(self) -> None:
        if self._ports is not None and self.book is not None:
            self._ports.use_keys(self.book.curve or self.book.gateway_curve, self.book.programs)

    def _open_ports(self) -> Ports:
        """Return the ports of this process's actors, which are made when the first one is needed."""
        if self._ports is None:
            from zactor.live.ports.ports import Ports

            self._ports = Ports(self._port_done, self._waits_for_readers)
            self._ports.is_rehearsal = self.is_rehearsal
            self._give_keys_to_ports()
        return self._ports

    def use_faults(self, faults: tuple[ProcessFault, ...], because: str) -> None:
        """Replace the faults that `zactor fault` has put on this process."""
        if self._faults is None:
            from zactor.live.faults import ProcessFaults

            self._faults = ProcessFaults(self)
        self._ring()  # so that the log has the present time, and not that of the last turn
        self._faults.use(faults, because)

    def is_cut_off_from(self, process: str) -> bool:
        """Return whether a fault keeps all frames from going to a process."""
        return self._faults is not None and self._faults.cuts(process)

    async def finish_large(self, timeout_s: float) -> None:
        """Wait until the large messages have left, which takes longer than a goodbye may.

        The wait ends after `timeout_s`, or when no byte has left for `LARGE_PATIENCE_S`.
        """
        links = self.kernel.peers.links.values()
        await self._wait_while_moving(lambda: large_unsent_bytes(links), self.loop.time() + timeout_s)

    async def leave(self, deadline_s: float = LEAVE_S, slow_s: float = 0.0) -> None:
        """Say goodbye to all processes, and wait at most `deadline_s` for the frames in flight, in both directions.

        While a slow link still carries our frames, wait up to `slow_s` longer.
        """
        until_s = self.loop.time() + slow_s
        left = self._left = self.loop.create_future()
        self.kernel.peers.leave()
        self.wake()
        await asyncio.wait([left], timeout=deadline_s)
        while not left.done() and self._undelivered_kib():
            if not await self._wait_while_moving(self._undelivered_kib, until_s):
                break
            await asyncio.wait([left], timeout=deadline_s)
        self.kernel.peers.give_up()

    async def _wait_while_moving(self, unsent: Callable[[], int], until_s: float) -> bool:
        """Wait until `unsent` returns 0, and return True. Return False at `until_s`, or when nothing moves any more."""
        moved_s = 0.0
        before = (0, 0)
        while count := unsent():
            now_s = self.loop.time()
            counts = (count, self._undelivered_kib())
            if counts != before:
                before = counts
                moved_s = now_s
            if now_s > min(until_s, moved_s + LARGE_PATIENCE_S):
                return False
            await asyncio.sleep(LARGE_LOOK_S)
        return True

    def _undelivered_kib(self) -> int:
        """Return the whole KiB that wait in TCP for the links with frames in flight. Pings do not show in that unit."""
        links = self.kernel.peers.links.values()
        busy = {link.process for link in links if any(lane.unacknowledged for lane in link.counted_lanes()[MAIL:])}
        return self.sockets.undelivered_bytes(busy) >> 10

    async def close(self) -> None:
        """Let the last frames be sent, and free everything."""
        self.kernel.peers.flush()
        self._closed = True
        stdout.leave(self)
        if self._faults is not None:
            self._faults.close()
        if self._timer is not None:
            self._timer.cancel()
        self._calls.close()
        if self._ports is not None:
            self._ports.close()
        self.sockets.close()
        if self._shared_memory is not None:
            self._shared_memory.close()
        if self.disk is not None:
            self.disk.close()
        await asyncio.sleep(0)  # let cancelled tasks end
        if self._lines is not None:
            self._lines.close()

    # --- the loop
    def wake(self) -> None:
        self.loop.call_soon(self._step)

    def _step(self) -> None:
        if self._closed:
            return
        has_more = self.kernel.run()
        if not has_more and self.disk is not None and self.disk.ended:
            # An acknowledgement may wait for a sync that has just ended. It leaves two iterations of the loop sooner.
            self.kernel.armed = True  # no `wake` for these completions: the next lines run the kernel
            self.disk.complete_ended()
            has_more = self.kernel.run()
        if has_more:
            self.loop.call_soon(self._step)
        if self._left is not None and not self._left.done() and self.kernel.peers.left():
            self._left.set_result(None)
        if self._lines is not None:
            self._lines.flush()

    def clocks(self) -> tuple[int, int, int]:
        now_ns, wall_ns, awake_ns = clocks()
        return now_ns, wall_ns + self.ahead_ns, awake_ns

    def _take_in(self, deed: Callable[..., None], *values: Any) -> None:
        """Call a function that gives work to the kernel, then run the kernel at once, which saves a `wake`."""
        kernel = self.kernel
        was_armed = kernel.armed
        kernel.armed = True
        try:
            deed(*values)
        finally:
            if not was_armed:  # else a pass runs now, or is scheduled
                self._step()

    def alarm(self, at_ns: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self.loop.call_at(at_ns / 1e9 + ALARM_SLACK_S, self._ring)

    def _ring(self) -> None:
        if not self.kernel.armed:
            self._step()

    # --- the interface of the kernel
    def random(self, purpose: str) -> random.Random:
        return random.Random(f"{time.time_ns()}/{self.kernel.process}/{purpose}")  # noqa: S311

    def disconnect(self, process: str) -> None:
        if self._faults is not None:
            self._faults.forget(process)
        self.sockets.disconnect(process)

    def begin(self, token: int, operation: Operation) -> None:
        if isinstance(operation, Call | InThread):
            self._calls.begin(token, operation, stdout.context_of(self))
        elif isinstance(operation, PortOperation):
            self._open_ports().begin(token, operation)
        else:
            assert self.disk is not None, "a client has no disk"
            self._operations.add(token)
            self.disk.begin(token, operation)

    def write_synced(self, write: Write) -> bool:
        return self.disk is not None and self.disk.write_synced(write)

    def overwrite(self, folder: str, file: str, data: bytes) -> None:
        if self.disk is not None:
            self.disk.overwrite(folder, file, data)

    def read_cached(self, read: Read) -> bytes | None:
        return None if self.disk is None else self.disk.read_cached(read)

    def _call_done(self, token: int, value: Any, error: BaseException | None) -> None:
        if not self._closed:
            self.kernel.complete(token, value, error)

    def _waits_for_readers(self, token: int) -> bool:
        """Return whether the actor of a `Listen` handles `ReadersBehind`, and so wants a port that drops no message."""
        return ReadersBehind in self.kernel.waits.cell_of(token).handlers

    def _port_done(self, token: int, value: Any, error: BaseException | None) -> None:
        self._take_in(self.kernel.complete, token, value, error)

    def _disk_done(self, token: int, value: Any, error: BaseException | None) -> None:
        if token in self._operations and not self._closed:
            self._operations.discard(token)
            self.kernel.complete(token, value, error)

    def interrupt(self, token: int) -> None:
        """Cancel the coroutine of a call, which still completes: see `InterruptibleCalls`."""
        self._calls.interrupt(token)

    def cancel(self, token: int) -> None:
        self._operations.discard(token)
        if self._ports is not None:
            self._ports.cancel(token)
        self._calls.cancel(token)

    def log(self, level: str, node: str, event: str, fields: dict[str, Any], kind: type | None = None) -> None:
        """Write an event. `kind` is given for `self.log`: the class of the actor."""
        kernel = self.kernel
        if self._lines is None or (level == "debug" and not kernel.log_debug):
            return
        if kernel.turning is None:  # the stamp is that of the last pass, which may be long ago
            kernel.hlc = max(kernel.hlc, hlc.from_wall(self.wall_ns()))
        elif (wall_ns := self.wall_ns()) > kernel.hlc + LATE_NS:  # a handler has worked since the turn was stamped
            self.hooks.logged_hlc = self._lines.read_at = wall_ns & hlc.WALL_MASK
        head = {"level": level, "hlc": kernel.hlc, "node": node, "process": kernel.process, "event": event}
        author = SHIPPED if kind is None else author_of(kind)
        is_users = author is USER or (author is BOTH and is_called_by_user())
        self._lines.add(head | fields, USER_MARK if is_users else b"")
        if event == "handler_failed" and BY_USER not in fields:
            self.has_crash = True
        elif event in BOUNDS and BY_USER not in fields:
            self._lines.standing[event] = head | fields
            self._lines.flush()  # before the acknowledgements of this pass tell senders that their messages are here
        if not kernel.armed:  # no pass is coming whose `_step` would write the event
            self._lines.flush()


# --- whether a user's code or a shipped system has written an event of `self.log`
USER = "user"
SHIPPED = "shipped"
BOTH = "both"

_ZACTOR = os.path.dirname(os.path.dirname(__file__)) + os.sep
_SYSTEMS = (shipped.FOLDER + os.sep, os.path.join(_ZACTOR, "replication", ""))


@functools.lru_cache(4096)
def author_of(kind: type) -> str:
    """Return who has written the class of an actor. `BOTH` means a user's subclass of a shipped system."""
    files = [getattr(sys.modules.get(each.__module__), "__file__", None) or "" for each in kind.__mro__]
    if files[0].startswith((_ZACTOR, *_SYSTEMS)):
        return SHIPPED
    return BOTH if any(file.startswith(_SYSTEMS) for file in files) else USER


def is_called_by_user() -> bool:
    """Return whether the nearest caller outside of zactor's own machinery is a user's code, and no shipped system."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and not frame.f_code.co_filename.startswith(_SYSTEMS):
        if not frame.f_code.co_filename.startswith(_ZACTOR):
            return True
        frame = frame.f_back
    return False
