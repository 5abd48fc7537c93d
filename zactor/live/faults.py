"""The faults of `zactor fault`. A process causes them itself, since nothing else can cut connections on one computer.

A process that is cut off exchanges no frames with the other side, as in a network that loses all packets. No connection
ends, so both sides notice only silence. After the fault, lost frames stay lost, and connections that lost frames are
renewed, so that every loss is noticed. Slowed frames arrive late, whole and in order.

Without a fault, frames, syncs and the clock do not pass through this module.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Literal

import msgspec

from zactor.kernel.formats.wire import ConnectionRoute
from zactor.live.net.sockets import RETRY_S
from zactor.units import format_duration
from zactor.values.texts.event_names import PAUSED

if TYPE_CHECKING:
    from zactor.live.world import LiveWorld

Kind = Literal["cut", "slow", "slow_disk", "skew", "pause"]


Way = tuple[str, bool]
"""A process or client, and a direction: True for outgoing frames, False for incoming frames."""


class ProcessFault(msgspec.Struct, frozen=True, omit_defaults=True):
    """A fault of one process, which lasts until the launcher undoes it. The launcher assigns `number`.

    - `cut`: no frames go `out` to the processes `others`, or come `into` this process from them. With `all_but`, the
      fault concerns all processes and clients except `others`.
    - `slow`: these frames are `by_ns` late.
    - `slow_disk`: each sync ends `by_ns` later.
    - `skew`: the wall clock is ahead by `by_ns`.
    - `pause`: the launcher stops the process by a signal.
    """

    number: int
    do: Kind
    others: tuple[str, ...] = ()
    all_but: bool = False
    out: bool = True
    into: bool = True
    by_ns: int = 0

    def __str__(self) -> str:
        if self.do == "pause":
            return PAUSED
        sign = "-" if self.by_ns < 0 else ""
        by = sign + format_duration(abs(self.by_ns))
        if self.do == "slow_disk":
            return f"slowed by {by} a sync"
        if self.do == "skew":
            return f"skewed by {by}"
        if self.out and self.into:
            way = f"slowed by {by} to and from" if self.do == "slow" else "cut off from"
        elif self.out:
            way = f"slowed by {by} to" if self.do == "slow" else "sends nothing to"
        else:
            way = f"slowed by {by} from" if self.do == "slow" else "receives nothing from"
        return f"{way} {'all others' if self.all_but else ', '.join(self.others)}"

    def concerns(self, process: str) -> bool:
        """Return whether the fault affects the frames that are exchanged with `process`."""
        return (process in self.others) != self.all_but


class ProcessFaults:
    """Applies faults to one process, by intercepting its frames and changing its disk delay and its wall clock."""

    def __init__(self, world: LiveWorld) -> None:
        self._world = world
        self._on: tuple[ProcessFault, ...] = ()
        self._losers: dict[str, None] = {}  # processes and clients with lost frames
        self._late: dict[Way, deque[Callable[[], object]]] = {}

    def use(self, faults: tuple[ProcessFault, ...], because: str) -> None:
        """Replace all faults, log the changes, and renew the connections that lost frames and are no longer cut."""
        for fault in self._on:
            if fault not in faults:
                self._world.log("warning", "", "fault_ended", {"fault": str(fault), "because": because})
        for fault in faults:
            if fault not in self._on:
                about = {"do": fault.do, "others": list(fault.others), "all_but": fault.all_but}
                self._world.log("warning", "", "fault_begun", {"fault": str(fault), "because": because} | about)
        self._on = faults
        self._install()
        peers = self._world.kernel.peers
        for process in list(self._losers):
            if self._between("cut", process, out=True) or self._between("cut", process, out=False):
                continue
            del self._losers[process]
            peers.mend(process, f"messages were lost while {self._world.kernel.process} was cut off")

    def cuts(self, process: str) -> bool:
        """Return whether a fault drops the frames for a process."""
        return bool(self._between("cut", process, out=True))

    def _install(self) -> None:
        """Wrap the sending and receiving of frames if a fault needs that, and set the disk delay and clock skew."""
        world = self._world
        sockets = self._world.sockets
        kernel = world.kernel
        if self._late or any(fault.do in ("cut", "slow") for fault in self._on):
            world.send = self._send
            sockets.receive = self._receive
            sockets.disconnected = self._disconnected
            world.hooks.arrived_bytes = self._arrived_bytes
        else:
            world.send = sockets.send
            sockets.receive = kernel.receive
            sockets.disconnected = kernel.disconnected
            world.hooks.arrived_bytes = sockets.arrived_bytes
        if world.disk is not None:
            world.disk.late_s = self._by_ns("slow_disk") / 1e9
        world.ahead_ns = ahead_ns = self._by_ns("skew")
        world.wall_ns = (lambda: time.time_ns() + ahead_ns) if ahead_ns else time.time_ns

    def _by_ns(self, kind: Kind) -> int:
        return sum(fault.by_ns for fault in self._on if fault.do == kind)

    def _between(self, kind: Kind, process: str, *, out: bool) -> list[ProcessFault]:
        """Return the present faults of a kind between here and a process, in one direction."""
        return [
            fault
            for fault in self._on
            if fault.do == kind and (fault.out if out else fault.into) and fault.concerns(process)
        ]

    # --- replacements for methods and callbacks of the sockets
    def _send(self, to: str, lane: int, frame: bytes, blobs: list[bytes]) -> bool:
        send = partial(self._world.sockets.send, to, lane, frame, blobs)
        return True if self._held(_process_of(to), send, out=True) else send()

    def _receive(self, source: str, frame: bytes, blobs: Sequence[bytes]) -> bool:
        receive = partial(self._world.kernel.receive, source, frame, blobs)
        return self._held(_process_of(source), receive, out=False) or receive()

    def _arrived_bytes(self, source: str) -> int | None:
        """Hide the bytes of frames that a fault drops or delays, which would else be a sign of life."""
        process = _process_of(source)
        is_hit = self._between("cut", process, out=False) or self._between("slow", process, out=False)
        return None if is_hit else self._world.sockets.arrived_bytes(source)

    def _disconnected(self, source: str, because: str) -> None:
        """Report the end of a connection, with the same delay or loss as its frames."""
        disconnected = partial(self._world.kernel.disconnected, source, because)
        if not self._held(_process_of(source), disconnected, out=False):
            disconnected()

    def _held(self, process: str, deed: Callable[[], object], *, out: bool) -> bool:
        """Drop or delay the delivery `deed` if a fault requires that. Return False if the caller should do it now."""
        if self._between("cut", process, out=out):
            self._losers[process] = None
            return True
        late_ns = sum(fault.by_ns for fault in self._between("slow", process, out=out))
        way = (process, out)
        if not (late_ns or way in self._late):
            return False
        waiting = self._late.setdefault(way, deque())
        waiting.append(deed)
        self._world.loop.call_later(late_ns / 1e9, self._do, way, waiting)
        return True

    def _do(self, way: Way, waiting: deque[Callable[[], object]]) -> None:
        """Do the oldest delayed delivery of a direction. Each timer does one delivery, so the order is kept."""
        if self._late.get(way) is not waiting:
            return  # they were dropped
        _process, is_outgoing = way
        has_passed = waiting[0]()
        if has_passed is False and is_outgoing:
            self._world.loop.call_later(RETRY_S, self._do, way, waiting)  # the socket has no capacity yet
            return
        waiting.popleft()
        if not waiting:
            del self._late[way]
            self._install()

    def forget(self, process: str) -> None:
        """Drop the delayed frames for a process whose connection is being closed."""
        self._late.pop((process, True), None)

    def close(self) -> None:
        """Drop all delayed frames."""
        self._late.clear()


def _process_of(name: str) -> str:
    """Return the process in the name of a connection. The name of a process is returned as it is."""
    route = ConnectionRoute.parse(name)
    return name if route is None else route.process
