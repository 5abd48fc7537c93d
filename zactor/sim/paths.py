"""Narrow and long paths: the bottleneck behind which frames queue, and the steady paths of a trial.

One queue for all frames would let a heartbeat wait behind megabytes of bulk. On a real link each TCP connection gets
its share, and the bytes that do not fit wait at their senders. So each lane of each connection has its own queue, and
the queues take turns. A small frame therefore overtakes a large frame of another lane, as it does in a real network.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import TYPE_CHECKING

import msgspec

from zactor.errors import UserError
from zactor.sim.heap import SECOND_NS
from zactor.topology.trials import SteadyPath

if TYPE_CHECKING:
    from zactor.sim.network import Direction, NetworkPath
    from zactor.sim.world import Simulation

TURNS_PER_S = 200
"""A queue's turn takes at most 5 ms, unless one packet takes longer. Shorter turns would only cost more events."""

PACKET_BYTES = 1500

HEADER_BYTES = 66
"""What Ethernet, IP and TCP add to a frame. The headers of a large frame's further packets are not counted."""


class QueuedFrame(msgspec.Struct):
    """A frame before a bottleneck, of which `left_bytes` have not passed yet."""

    direction: Direction
    lane: int
    frame: bytes
    blobs: Sequence[bytes]
    left_bytes: int = 0


class Bottleneck:
    """One direction of a link with a limited bandwidth. All paths that have it in their `bottlenecks` share it.

    `passed_bytes` counts all that it has carried. Each frame counts as an effect of `fault`, if one is named.
    """

    def __init__(self, sim: Simulation, bits_per_s: int, fault: str = "") -> None:
        if bits_per_s <= 0:
            raise UserError(f"fault `narrow`: expected a bandwidth such as bits_per_s=2_000_000, found {bits_per_s}")
        self._sim = sim
        self._bits_per_s = bits_per_s
        self.fault = fault
        self._turn_bytes = max(PACKET_BYTES, bits_per_s // 8 // TURNS_PER_S)
        self._queues: dict[tuple[Direction, int], deque[QueuedFrame]] = {}  # in the order of their next turns
        self._is_sending = False
        self.passed_bytes = 0

    def put(self, queued: QueuedFrame) -> None:
        """Queue a frame behind the others of its lane."""
        queued.left_bytes = HEADER_BYTES + len(queued.frame) + sum(map(len, queued.blobs))
        self._queues.setdefault((queued.direction, queued.lane), deque()).append(queued)
        if self.fault:
            self._sim.acted[self.fault] += 1
        if not self._is_sending:
            self._begin_turn()

    def waiting(self) -> list[QueuedFrame]:
        """Return the frames that have not passed yet."""
        return [queued for queue in self._queues.values() for queued in queue]

    def drop(self, direction: Direction) -> None:
        """Lose the waiting frames of a connection that has ended."""
        for key in [key for key in self._queues if key[0] is direction]:
            del self._queues[key]

    def let_through(self, way: NetworkPath) -> None:
        """Pass all waiting frames of a path at once, since the path is about to leave this bottleneck."""
        for key in [key for key in self._queues if key[0].way is way]:
            for queued in self._queues.pop(key, ()):
                self._sim.network.go_on(queued, self)

    def _begin_turn(self) -> None:
        self._is_sending = bool(self._queues)
        if self._is_sending:
            queued = next(iter(self._queues.values()))[0]
            size = min(queued.left_bytes, self._turn_bytes)
            span_ns = size * 8 * SECOND_NS // self._bits_per_s
            self._sim.push(self._sim.now_ns + span_ns, self._end_turn, queued, size)

    def _end_turn(self, queued: QueuedFrame, size: int) -> None:
        self.passed_bytes += size
        key = queued.direction, queued.lane
        queue = self._queues.get(key)
        if queue and queue[0] is queued:  # else the frame was dropped or let through meanwhile
            queued.left_bytes -= size
            del self._queues[key]
            if not queued.left_bytes:
                queue.popleft()
            if queue:
                self._queues[key] = queue
            if not queued.left_bytes:
                self._sim.network.go_on(queued, self)
            self._sim.network.note_passed(queued, size)
        self._begin_turn()


class SteadyPaths:
    """Gives each new path the delays and bottlenecks of `sim.paths`. `processes` finds the processes of a side."""

    def __init__(
        self, sim: Simulation, paths: Iterable[SteadyPath], processes: Callable[[Sequence[str]], Collection[str]]
    ) -> None:
        self._sim = sim
        self._paths = tuple(paths)
        self._processes = processes
        self._sides: dict[tuple[str, ...], frozenset[str]] = {}
        self._known: set[str] = set()  # the processes that existed when `_sides` was begun
        self._bottlenecks: dict[tuple[SteadyPath, bool], Bottleneck] = {}  # by path and direction

    def shape(self, source: str, target: str, way: NetworkPath) -> None:
        """Apply all steady paths that lie between two processes."""
        if source not in self._known or target not in self._known:  # clients and new replicas come later
            self._known = {source, target, *self._sim.processes}
            self._sides.clear()
        for path in self._paths:
            is_forth = self._leads(path, source, target)
            if not is_forth and not self._leads(path, target, source):
                continue
            way.distance_ns += path.delay_ns
            if path.bits_per_s:
                if (path, is_forth) not in self._bottlenecks:
                    self._bottlenecks[path, is_forth] = Bottleneck(self._sim, path.bits_per_s)
                way.bottlenecks += (self._bottlenecks[path, is_forth],)
        way.judge()

    def _leads(self, path: SteadyPath, source: str, target: str) -> bool:
        """Return whether `source` is on the first side, and `target` on the second. `*` is all but the other side."""
        first = self._side(path.nodes)
        second = self._side(path.others)
        if "*" in path.nodes:
            return source not in second and target in second
        return source in first and target not in first and ("*" in path.others or target in second)

    def _side(self, names: tuple[str, ...]) -> frozenset[str]:
        if names not in self._sides:
            self._sides[names] = frozenset(self._processes(names))
        return self._sides[names]
