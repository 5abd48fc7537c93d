"""The failure detector: a process that is silent for `peer_timeout` counts as lost.

The connections of a killed process end at once. But a process that is paused, in an endless loop or behind a broken
cable keeps its connections. So each kernel sends heartbeats, and measures the silence of the others.

Silence alone would blame the wrong side: after a pause of this process, all others seem silent, although their frames
wait in the socket. So a kernel whose own heartbeat is late starts the measurement again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.kernel.actors.left_threads import name_of
from zactor.kernel.cell import GATEWAY
from zactor.kernel.connections.link import (
    PeerLink,
)
from zactor.kernel.formats.wire import (
    Letter,
)
from zactor.message import decoder
from zactor.world import InThread

if TYPE_CHECKING:
    from zactor.kernel.delivery.peers import Peers
    from zactor.kernel.scheduler import Kernel

BEATS = 5
"""The number of heartbeats in the time after which silence counts as loss."""

GIL_ADVICE = (
    "the process stood still while this function ran in a thread; unless the process was paused, a call has kept the "
    "GIL: run it in a subprocess, or raise peer_timeout"
)

_late_ns = decoder(int)


class FailureDetector:
    """Sends the heartbeats of one kernel, and ends the sessions with silent processes."""

    def __init__(self, kernel: Kernel, peers: Peers, timeout_ns: int) -> None:
        self._kernel = kernel
        self._peers = peers
        self._timeout_ns = timeout_ns
        self._interval_ns = timeout_ns // BEATS
        self._beat_ns = 0  # the time of the next heartbeat
        self._late_ns = 0  # how late the last heartbeat was
        self._busy_ns = 0  # `Kernel.busy_ns` at the last heartbeat

    def begin(self) -> None:
        """Start the heartbeats once, unless the timeout is 0."""
        if self._timeout_ns and not self._beat_ns:
            self._next_beat(self._kernel.world.now_ns())

    def _next_beat(self, now_ns: int) -> None:
        self._beat_ns = now_ns + self._interval_ns
        self._kernel.waits.at(self._beat_ns, self._beat)

    def _beat(self) -> None:
        """Send a heartbeat on each link, and give up the processes that have been silent for too long."""
        kernel = self._kernel
        now_ns = kernel.world.now_ns()
        self._late_ns = max(0, now_ns - self._beat_ns)
        if self._late_ns > self._timeout_ns // 2:
            self._blame_threads()
        self._busy_ns = kernel.busy_ns
        for link in list(self._peers.links.values()):
            if self._late_ns > self._interval_ns:
                link.heard_ns = now_ns  # this process was late itself: frames from the others are still to be read
            hello = link.beat(self._late_ns, kernel.hlc)
            if hello is not None:
                self._peers.send_greeting(link.process, hello)
            elif link.is_open:
                self._peers.touch(link)
            silent_ns = link.silent_ns(now_ns)
            # A route of an app may block the loop of its gateway. The end of the connection shows a gateway's death.
            is_gateway = link.is_welcome and link.process.startswith(GATEWAY)
            if silent_ns > self._timeout_ns and not is_gateway:
                because = f"{link.process} was silent for {silent_ns / 1e9:.1f} s"
                if link.is_welcome:
                    self._peers.lose(link, because)
                else:  # there is no session to end, so messages and asks wait on; only the watchers are told
                    kernel.watching.lost(link.process, because, final=False)
        self._next_beat(now_ns)

    def _blame_threads(self) -> None:
        """Log the thread that may have kept the GIL while the loop stood still."""
        kernel = self._kernel
        if kernel.busy_ns - self._busy_ns > self._late_ns // 2:  # a handler was the cause: see `SlowHandlers`
            return
        waits = [*kernel.pending.values(), *(wait for cell in kernel.queue for wait, _, _ in cell.inputs or ())]
        for wait in waits:
            if wait is not None and isinstance(wait.operation, InThread):
                fields = {"function": name_of(wait.operation.function), "late_ms": round(self._late_ns / 1e6)}
                kernel.world.log("warning", wait.cell.name, "interpreter_blocked", fields | {"because": GIL_ADVICE})
                return

    def share_logged_stamp(self) -> None:
        """Add a heartbeat with `OwnerHooks.logged_hlc` to each frame that is about to leave.

        The letters have the stamps of their turns. A receiver whose clock is behind would else log an effect before
        the event that led to it.
        """
        kernel = self._kernel
        kernel.hlc = max(kernel.hlc, kernel.hooks.logged_hlc)
        kernel.hooks.logged_hlc = 0
        for link in self._peers.due:
            if link.is_open and not (link.is_client or link.is_leaving or self._peers.leaving):
                for lane in link.lanes:
                    if lane.batch.count:
                        lane.post("$beat", "", "", (0, 0, 0, kernel.hlc), self._late_ns)

    def late_ns(self) -> int:
        """Return how late this loop was for its last heartbeat, or is for the next."""
        return max(self._late_ns, self._kernel.world.now_ns() - self._beat_ns if self._beat_ns else 0)

    def on_beat(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        """Note how late the other process's loop is, for `ps`. Any frame counts as a sign of life."""
        link.late_ns = _late_ns(letter.body)
