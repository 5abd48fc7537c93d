"""Logs where the loop of a process is blocked, and afterwards for how long the process stood still, and why.

A blocked process answers no question, so a thread writes the stack into the log, where `zactor why` finds it from any
host. The thread is also a witness: if it ran while the loop stood still, the process was not paused from outside.
"""

from __future__ import annotations

import signal
import time
from collections import deque
from itertools import pairwise
from typing import TYPE_CHECKING, Any, NamedTuple

from zactor.kernel.cell import Cell, Mail
from zactor.kernel.queries.work import handler_name
from zactor.live.monitoring.health import LOOK_S
from zactor.live.monitoring.watchdog import calls_of_thread
from zactor.live.output.speakers import Speaker
from zactor.message import format_id
from zactor.system.held_gil import GilCounter
from zactor.system.threads import unpatched

if TYPE_CHECKING:
    from zactor.live.world import LiveWorld

WAKE_S = 0.8
"""Seconds between two looks of the thread. One look falls into each stall of `STILL_S`."""

STILL_S = 1.0
MEMBER_STILL_S = 0.25
"""The shortest stall that is logged. A shorter one can cost a member of Raft or Paxos its leadership."""

EDGE_S = 0.1
"""A look so close to the end of a stall may have come after that stall."""

LOOKS_MAX = 1000
"""The most looks that are remembered."""


class _SlowTurn(NamedTuple):
    actor: str
    message: str
    id: int
    busy_s: float
    end_s: float


class StallWatch:
    """Watches the loop of a process that has its own interpreter. The loop calls `beat` every `LOOK_S`."""

    def __init__(self, world: LiveWorld) -> None:
        self._world = world
        self._due_s = time.monotonic() + LOOK_S
        self._cpu_s = time.process_time()  # at the last beat
        self._logged_s = time.monotonic()  # the end of the last logged stall
        self._looks_s: deque[float] = deque(maxlen=LOOKS_MAX)
        self._slow: _SlowTurn | None = None
        self._stack: list[str] | None = None  # as logged for the present stall
        self._is_closed = False
        has_member = any(hasattr(cell.kind, "_lags_of_member_parts") for cell in world.kernel.cells.values())
        self._still_s = MEMBER_STILL_S if has_member else STILL_S
        world.hooks.on_late_timer = lambda late_ns: self._note_late(late_ns / 1e9)
        world.hooks.on_slow_turn = self._note_slow
        # Users' code may wait for all threads that `threading` knows.
        unpatched("_thread", "start_new_thread")(self._watch, ())

    def beat(self) -> None:
        """Note that the loop runs."""
        now_s = time.monotonic()
        self._note_late(now_s - self._due_s)
        self._due_s = now_s + LOOK_S
        self._cpu_s = time.process_time()
        self._stack = None

    def close(self) -> None:
        """Stop watching. The thread ends by itself."""
        self._is_closed = True

    def _note_slow(self, cell: Cell, mail: Mail | None, busy_ns: int) -> None:
        message = "one of several messages" if mail is None else handler_name(mail)
        self._slow = _SlowTurn(cell.name, message, mail.id if mail else 0, busy_ns / 1e9, time.monotonic())
        self._note_late(busy_ns / 1e9)

    def _note_late(self, still_s: float) -> None:
        now_s = time.monotonic()
        still_s = min(still_s, now_s - self._logged_s)  # several timers are late for one stall
        if still_s < self._still_s:
            return
        self._logged_s = now_s
        has_computed = time.process_time() - self._cpu_s > max(LOOK_S, still_s / 2)
        has_run = has_computed or self._has_witnessed(now_s - still_s, now_s)
        slow = self._slow
        node = ""
        fields: dict[str, Any] = {"still_ms": round(still_s * 1000), "own_handler": False, "has_run": has_run}
        if slow is not None and slow.end_s > now_s - still_s and slow.busy_s > still_s / 2:
            node = slow.actor
            fields["own_handler"] = True if has_run else None
            fields["because"] = f"{node} was busy with {slow.message}"
            if not has_run:
                fields["because"] += ", or was paused within that handler"
            fields["message"] = slow.message
            if slow.id:
                fields["message_id"] = format_id(slow.id)
        elif has_run:
            fields["because"] = "no handler ran; a library, a thread or the disk held up its loop"
        else:
            fields["because"] = "no handler ran; it was paused, or got no CPU or GIL"
        if self._stack:
            fields["stack"] = self._stack
        self._stack = None
        level = "info" if node or still_s < STILL_S else "warning"  # `slow_handler` warns of a handler
        self._world.log(level, node, "process_stood_still", fields)

    def _has_witnessed(self, start_s: float, end_s: float) -> bool:
        """Return whether the thread has looked during a stall, and was not held up itself for a third of that time."""
        looks_s = [each for each in self._looks_s.copy() if start_s < each < end_s - EDGE_S]
        first_s = [start_s] if len(looks_s) < LOOKS_MAX - 1 else []
        gaps_s = (later - earlier for earlier, later in pairwise([*first_s, *looks_s, end_s]))
        return bool(looks_s) and sum(each for each in gaps_s if each > STILL_S) < (end_s - start_s) / 3

    def _watch(self) -> None:
        # Else this thread would get the signals that users' code blocks in order to wait for them.
        blocked = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        counter = GilCounter(blocked)
        missed_s = 0.0  # the beat that was overdue at the last look
        looks = 0
        while not self._is_closed:
            counter.count()
            now_s = time.monotonic()
            self._looks_s.append(now_s)
            if now_s > self._due_s:
                looks = looks + 1 if missed_s == self._due_s else 0
                missed_s = self._due_s
                if looks.bit_count() == 1:  # ever more rarely, since the stack of a computation always changes
                    self._log_stack(now_s - missed_s)
            unpatched("time", "sleep")(WAKE_S)

    def _log_stack(self, late_s: float) -> None:
        world = self._world
        cell = world.kernel.turning
        mail = world.kernel.current
        stack = calls_of_thread(world.thread)
        if stack == self._stack or mail is not world.kernel.current:
            return
        self._stack = stack
        fields: dict[str, Any] = {"blocked_ms": round(late_s * 1000), "stack": stack}
        if cell is not None:
            fields |= {"blocked_ms": (world.now_ns() - world.kernel.now_ns) // 10**6, "message": handler_name(mail)}
        Speaker(world, "" if cell is None else cell.name, mail).write("info", "process_blocked", fields, is_users=False)
