"""Gives the disk operations of a simulated process their order and their duration. `disk.py` has their effects.

As in the live world, the operations of a folder run one after another. A small write happens at once, and only its
completion takes time. A sync takes its place in the queue, but later operations do not wait for its end.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from zactor.sim.trace import DISK
from zactor.storage.statefolder import StateNote, carry_out, noting
from zactor.world import Append, Read, Sync, SyncFolder, Write

if TYPE_CHECKING:
    from zactor.sim.world import ProcessWorld

INLINE_BYTES = 64 << 10
"""The largest write that happens at once. A larger write waits in its folder's queue."""

QUICK_SYNC_NS = 1_000_000
"""A disk counts as fast if its usual sync takes at most this time."""


class DiskQueues:
    """The pending disk operations of one incarnation of a process, in a queue for each folder."""

    def __init__(self, world: ProcessWorld) -> None:
        self._world = world
        self._sim = world.sim
        self.machine = world.sim.machines[world.process]
        self.notes: dict[str, StateNote] = {}  # the notes of the state folders that this incarnation has not used yet
        self.strike: Callable[[], None] | None = None  # a fault that ends the process during its next sync
        self._queues: dict[str, deque[tuple[int, Any]]] = {}  # by folder: tokens and operations
        self._written_ns: dict[str, int] = {}  # by folder: when its last immediate write completes

    def begin(self, token: int, operation: Any) -> None:
        """Begin a disk operation. The world's `complete` gets the result later."""
        sim = self._sim
        folder = operation.folder
        sim.trace.value(sim.now_ns, self._world.number, DISK, operation)
        problem = self._prepare(folder)
        if problem is not None:
            sim.push(sim.now_ns + sim.knobs.disk_ns, self._world.complete, token, None, problem)
            return
        queue = self._queues.setdefault(folder, deque())
        if not queue and isinstance(operation, Sync):
            self._sync(token, operation)
        elif not queue and isinstance(operation, Append | Write) and len(operation.data) <= INLINE_BYTES:
            at_ns = max(sim.now_ns + self.machine.span_ns(sim.knobs.disk_ns), self._written_ns.get(folder, 0))
            self._written_ns[folder] = at_ns
            sim.push(at_ns, self._world.complete, token, *self.machine.attempt(operation))
        else:
            queue.append((token, operation))
            if len(queue) == 1:
                self._start_next(operation)

    def write_synced(self, write: Write) -> bool:
        """Write and sync at once in half of the calls, if the disk is fast and well. Return whether that was done."""
        machine = self.machine
        is_well = self._world.up and self.strike is None and not machine.failing_syncs and machine.slowness == 1
        if not is_well or machine.stalled is not None or self._sim.knobs.sync_ns > QUICK_SYNC_NS or machine.rng.bits(1):
            return False
        self._sim.trace.value(self._sim.now_ns, self._world.number, DISK, write)
        machine.do(write)
        machine.do(Sync(write.folder, (write.file,)))
        return True

    def overwrite(self, folder: str, file: str, data: bytes) -> None:
        """Overwrite the start of an existing file at once, without a sync. A power failure may undo the write."""
        if self._world.up and (folder, file) in self.machine.files:
            self.machine.attempt(Write(folder, file, 0, data))

    def read_cached(self, read: Read) -> bytes | None:
        """Read at once in three of four calls, if the folder is idle and the disk is not slow. Else return None."""
        machine = self.machine
        if not self._world.up or self._queues.get(read.folder) or machine.slowness > 1 or not machine.rng.bits(2):
            return None
        self._sim.trace.value(self._sim.now_ns, self._world.number, DISK, read)
        content: bytes | None = machine.attempt(read)[0]
        return content

    def _prepare(self, folder: str) -> Exception | None:
        """Write the file that describes a node's state folder before its first use, as the live world does.

        Return the error, if any.
        """
        note = self.notes.get(folder)
        if note is not None:
            try:
                carry_out(noting(folder, note), self.machine.do)
            except Exception as error:
                return error
            del self.notes[folder]
        return None

    def _sync(self, token: int, operation: Sync) -> None:
        span_ns = self.machine.span_ns(self._sim.knobs.sync_ns)
        self._plan_strike(span_ns)
        self._sim.push(self._sim.now_ns + span_ns, self._finish_sync, token, operation, self.machine.mark(operation))

    def _plan_strike(self, span_ns: int) -> None:
        """If a fault waits for a sync, plan that fault for a random moment of this sync, or soon after."""
        if self.strike is not None:
            self._sim.push(self._sim.now_ns + self.machine.rng.below(3 * span_ns // 2), self.strike)
            self.strike = None

    def _start_next(self, operation: Any) -> None:
        span_ns = self._sim.knobs.disk_ns
        marks = None
        if isinstance(operation, SyncFolder):
            span_ns = self._sim.knobs.sync_ns
            marks = self.machine.mark(operation)
            self._plan_strike(span_ns)
        at_ns = max(self._sim.now_ns + self.machine.span_ns(span_ns), self._written_ns.get(operation.folder, 0))
        self._sim.push(at_ns, self._finish_next, operation.folder, marks)

    def _finish_next(self, folder: str, marks: Any) -> None:
        """Finish the first operation in a folder's queue, and start the next. Only a `SyncFolder` has `marks`."""
        if self._world.defer_if_away(self._finish_next, folder, marks):
            return
        queue = self._queues[folder]
        token, operation = queue.popleft()
        if marks is None:
            outcome = self.machine.attempt(operation)
        while queue:
            _, following = queue[0]
            if not isinstance(following, Sync):
                self._start_next(following)
                break
            self._sync(*queue.popleft())
        if marks is None:
            self._world.complete(token, *outcome)
        else:
            self._finish_sync(token, operation, marks)

    def _finish_sync(self, token: int, operation: Sync | SyncFolder, marks: Any) -> None:
        if self.machine.stalled is not None:
            self.machine.stalled.append(partial(self._finish_sync, token, operation, marks))
        elif not self._world.defer_if_away(self._finish_sync, token, operation, marks):
            self._world.complete(token, None, self.machine.settle(operation, marks))
