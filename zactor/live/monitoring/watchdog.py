"""The watchdog of a process with shards: a thread that notices a busy loop, and tells the log and the other copies.

The thread shares no socket with the loop. While the loop is busy, the thread sends a `BusySign` on its own connections
(`zactor.kernel.delivery.busy`). It only reads the kernel. Like any thread it needs the interpreter, so a C library that
holds the interpreter for a second silences the watchdog, too.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import threading
from operator import call
from types import FrameType
from typing import TYPE_CHECKING, NamedTuple

from zactor.errors import is_own_module
from zactor.kernel.cell import Cell
from zactor.kernel.delivery.busy import SIGN_EVERY_NS
from zactor.kernel.formats.wire import CONTROL
from zactor.live.interpreter.collector import uncollected
from zactor.live.net.sockets import Sockets
from zactor.live.output.speakers import Speaker
from zactor.system.direct_selector import DirectSelector
from zactor.system.stacks import StackCall, users_calls
from zactor.system.threads import start_thread

if TYPE_CHECKING:
    from zactor.live.world import LiveWorld

WAITING_MODULES = ("selectors", DirectSelector.__module__)
"""The modules in which an idle loop waits."""

CALLERS_OF_CALLBACKS = (asyncio.Handle._run.__code__, DirectSelector.select.__code__)
"""The functions from which the loop calls a callback. The frames above them are no cause of a blocked loop."""

WARNED_LOOKS = 7
"""A busy loop is logged after this many checks in a row, which is one second."""

WARNED_EVERY_NS = 60 * 10**9
"""The time between two log events about the same cause."""

CONNECTED_NS = 10 * 10**9
"""The time for which connections stay open after the last sign."""

DISK_MODULES = (
    "zactor.live.state.disk",
    "zactor.live.output.logs",
    "zactor.live.state.stamps",
    "zactor.recording.",
    "zactor.storage.atomic",
)
"""The modules whose system calls wait for the disk."""

DISK = "its disk has stalled"


class StackEntry(NamedTuple):
    """One call on the stack of a thread. Do not follow `frame.f_back`: that makes a frame object, too."""

    module: str
    frame: FrameType
    line: int
    instruction: int


def stack_of(thread_id: int, depth: int) -> list[StackEntry]:
    """Return the innermost `depth` calls of a thread, the innermost first; none if the thread has ended.

    Python makes the object of a frame only on request. In Python 3.11 this allocation can start the garbage collector,
    whose finalizers let other threads run. The frame may then return before its object is finished, and the process
    crashes or hangs (CPython's issue 106883). So the collector pauses while frames are read.
    """
    entries: list[StackEntry] = []
    with uncollected():
        frame = sys._current_frames().get(thread_id)
        while frame is not None and len(entries) < depth:
            module = frame.f_globals.get("__name__", "")
            entries.append(StackEntry(module, frame, frame.f_lineno, frame.f_lasti))
            frame = frame.f_back
    return entries


def calls_of_thread(thread_id: int) -> list[str]:
    """Describe the user's calls on the stack of a thread, the innermost first."""
    calls = []
    for entry in stack_of(thread_id, sys.getrecursionlimit()):
        code = entry.frame.f_code
        if code in CALLERS_OF_CALLBACKS:
            break
        calls.append(StackCall(code.co_filename, entry.line, code.co_qualname))
    return users_calls(calls)


class _QueuedActor(NamedTuple):
    """An actor in the kernel's queue, and its total time in turns when the watchdog saw it there."""

    cell: Cell
    busy_ns: int

    def still_waits(self) -> bool:
        return self.cell.queued and self.cell.busy_ns == self.busy_ns


class LoopWatchdog:
    """Watches from a thread whether a process's loop is blocked. If so, tells the other copies, and logs a warning.

    `curve` is the secret key of the run, or "".
    """

    def __init__(self, world: LiveWorld, curve: str) -> None:
        self._world = world
        self._kernel = world.kernel
        self._curve = curve
        self._has_thread = False
        self._closing = threading.Event()
        self._is_asked = False  # the loop has not run the last callback yet
        self._waiting: _QueuedActor | None = None
        self._stack: list[StackEntry] = []  # of the loop's thread, at the last look
        self._has_moved = True  # since the look before
        self._looks = self._since_ns = 0
        self._warned_ns: dict[str, int] = {}

    def start(self) -> None:
        """Start the thread, unless it runs."""
        if not self._has_thread:
            self._has_thread = True
            start_thread(self._watch, "watchdog")

    def close(self) -> None:
        """Stop watching. The thread ends by itself."""
        self._closing.set()

    def _watch(self) -> None:
        while not self._closing.wait(SIGN_EVERY_NS / 1e9):
            if self._sample():
                asyncio.run(self._send_signs())

    # --- looking
    def _sample(self) -> bool:
        """Sample the loop's stack, and return whether the loop or a queued actor was held up since the last sample."""
        waiting = self._waiting
        self._waiting = None
        is_busy = self._is_asked or (waiting is not None and waiting.still_waits())
        stack = stack_of(self._world.thread, sys.getrecursionlimit() if is_busy else 1)
        if stack and stack[0].module not in WAITING_MODULES and not self._is_asked:
            self._is_asked = True  # a loop that is free clears this before the next sample
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._world.loop.call_soon_threadsafe(setattr, self, "_is_asked", False)
        with contextlib.suppress(IndexError):  # the queue is empty, and the loop's thread may empty it at any time
            cell = waiting.cell if is_busy and waiting is not None else self._kernel.queue[-1]
            self._waiting = _QueuedActor(cell, cell.busy_ns)
        self._has_moved = stack[:1] != self._stack[:1]
        self._stack = stack
        self._looks = self._looks + 1 if is_busy else 0
        if self._looks == 1:
            self._since_ns = self._world.now_ns() - SIGN_EVERY_NS
        return is_busy

    def _cause(self) -> str:
        """Describe why the loop is busy: the disk, the outermost function outside of zactor and Python, or the node."""
        if not self._stack:
            return "its loop is busy"
        if not self._has_moved and self._stack[0].module.startswith(DISK_MODULES):
            return DISK
        cause = ""
        cell = self._kernel.turning
        for entry in self._stack:
            code = entry.frame.f_code
            if code in CALLERS_OF_CALLBACKS:
                break
            package = entry.module.partition(".")[0]
            if not is_own_module(entry.module) and package not in sys.stdlib_module_names:
                # No `break`: the stack runs outwards, so the outermost function wins.
                cause = f"{code.co_qualname} ({os.path.basename(code.co_filename)}:{entry.line})"
        if cause:
            return f"its loop is blocked by {cause}"
        return "its loop is busy" if cell is None else f"its loop is busy with the state or the messages of {cell.name}"

    # --- telling
    async def _send_signs(self) -> None:
        """Tell the other copies at each check that the loop is busy. Return when it was free for `CONNECTED_NS`."""
        world = self._world
        kernel = self._kernel
        sockets = Sockets(kernel.process, kernel.incarnation, _takes, _ignore, _ignore, _ignore, call, 0, self._curve)
        is_busy = True
        sent_ns = world.now_ns()
        try:
            while world.now_ns() - sent_ns < CONNECTED_NS and not self._closing.is_set():
                if is_busy:
                    sent_ns = world.now_ns()
                    self._tell(sockets, sent_ns)
                await asyncio.sleep(SIGN_EVERY_NS / 1e9)
                is_busy = self._sample()
        finally:
            for process in list(kernel.peers.busy.readers):
                sockets.disconnect(process, linger_ms=0)
            sockets.close()

    def _tell(self, sockets: Sockets, now_ns: int) -> None:
        world = self._world
        cause = self._cause()
        busy_ns = now_ns - self._since_ns
        for process, frame in self._kernel.peers.busy.frames(cause, busy_ns, is_disk=cause == DISK).items():
            book = world.book
            if book is None or process not in book.processes or world.is_cut_off_from(process):
                continue
            entry = book.processes[process]
            if (endpoint := book.endpoint_of(entry)) is not None:
                sockets.connect(process, entry.incarnation, endpoint)
                sockets.send(process, CONTROL, frame, [])
        if self._looks >= WARNED_LOOKS and now_ns >= self._warned_ns.get(cause, 0):
            self._warned_ns = {each: due_ns for each, due_ns in self._warned_ns.items() if due_ns > now_ns}
            self._warned_ns[cause] = now_ns + WARNED_EVERY_NS
            cell = self._kernel.turning
            node = next((each.name for each in list(self._kernel.cells.values()) if each.sharding), "")
            fields = {"because": cause, "busy_ms": busy_ns // 1_000_000}
            Speaker(world, node if cell is None else cell.name).write("warning", "loop_blocked", fields)


def _takes(*_frame: object) -> bool:
    return True


def _ignore(*_event: object) -> None:
    """Do nothing: these connections only send."""
