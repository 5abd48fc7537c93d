"""The gate of a step runner lets an attempt begin once the attempt has a permit and a thread.

A waiting attempt keeps a watchdog and its arguments in memory, which is too much for 100,000 waiting steps. So when the
watchdog first fires, the owner *queues* the step: the owner swaps the watchdog for a timer without a time, and the
runner drops the attempt. The waiter keeps its place in the gate. The permit later fires the timer, and the owner
submits the attempt again. As a timer, a queued step is stored, erased and restored with its owner, and is found again
after a crash.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from zactor.clocks.hlc import WALL_MASK
from zactor.kernel.cell import Cell
from zactor.kernel.interface import RuntimeKernel
from zactor.stateful.limits.holder import PermitHolder
from zactor.stateful.limits.lines import PermitWaiter, Release
from zactor.stateful.limits.link import StepLimit
from zactor.stateful.limits.messages import StepDueByPermit
from zactor.stateful.limits.process import linked_limits, permits_of

QUEUE_AFTER_NS = 500_000_000
"""The shortest wait before a step is queued. The watchdog of a run may fire sooner, if set for an earlier step."""


class StepGate:
    """The attempts of one runner that wait for a permit or a thread."""

    def __init__(self, cell: Cell) -> None:
        self._kernel: RuntimeKernel = cell.kernel
        self.node = permits_of(cell)
        self._waiters: dict[str, dict[str, PermitWaiter]] = {}  # by owner, and by the idempotency key of the step
        self._thread_waiters: dict[str, Callable[[], None]] = {}
        self.is_paused = False
        self._linked = set(linked_limits(cell).values())

    # --- attempts
    def expect(self, owner: str, key: str, limit: StepLimit, since_ns: int, *, is_async: bool) -> None:
        """Ask for an attempt's permit early, while the turn is being committed. `since_ns` is 0 for a new attempt."""
        if not since_ns:  # the clock stands still within a turn, and the order of the turn's steps has to be stored
            since_ns = max(self.node.last_since_ns + 1, self._kernel.hlc & WALL_MASK)
            self.node.last_since_ns = since_ns
        waiter = self._waiter(owner, key, limit, since_ns, is_async=is_async)
        waiter.given_ns = self._kernel.now_ns
        self._enlist(waiter)

    def start_with_permit(self, owner: str, key: str, start: Callable[[Release], None]) -> None:
        """Call `start` once the attempt has its permit. `expect` must have announced the attempt."""
        waiter = self._waiters[owner][key]

        def started(release: Release) -> None:
            waiter.start = None
            self._forget(waiter)
            start(release)
            if waiter.wake is not None:  # a restored state has queued the same step
                waiter.wake()

        waiter.start = started
        if not waiter.ticket:
            self._enlist(waiter)
        elif waiter.stage == "granted":
            self._holder(waiter).go_on_soon()

    def start_with_thread(self, key: str, start: Callable[[Release], None]) -> None:
        """Call `start` when an attempt without a limit has a thread."""
        threads = self.node.threads
        assert threads is not None, "the node has a thread_pool_size"

        def started() -> None:
            del self._thread_waiters[key]
            start(threads.release)

        self._thread_waiters[key] = started
        threads.wait(started)

    def hold_key(self, limit: StepLimit, span_ns: int, *, is_async: bool) -> None:
        """Hold back the limit key of an attempt that has failed, and that still has its permit."""
        self.node.holder(limit.node, is_async=is_async).hold_key(limit.key, span_ns)

    def withdraw(self, owner: str, key: str) -> None:
        """Forget an attempt that has not begun. If its step is queued, the step keeps its place."""
        self._leave_threads(key)
        if (waiter := self._find(owner, key)) is not None:
            waiter.start = None
            waiter.given_ns = None
            self._drop_if_unwanted(waiter)

    # --- queued steps
    def waiter_to_queue(self, owner: str, key: str) -> PermitWaiter | None:
        """Return the waiter of an attempt if its step should be queued."""
        waiter = self._find(owner, key)
        if waiter is None or waiter.given_ns is None or waiter.has_had_permit:  # the next permit will be its own
            return None
        has_waited = self._kernel.now_ns >= waiter.given_ns + QUEUE_AFTER_NS
        return waiter if has_waited and not self.is_paused and waiter.limit.node in self._linked else None

    def keep_place(self, owner: str, key: str) -> None:
        """Forget the attempt of a step that is queued in this turn."""
        if (waiter := self._find(owner, key)) is not None:
            waiter.start = None
            waiter.given_ns = None

    def queue(self, owner: str, step: StepDueByPermit, wake: Callable[[], None]) -> None:
        """Call `wake` when a queued step has a permit."""
        if step.limit not in self._linked:  # the link leads to another node now, and only the owner knows which
            self.node.background.soon(wake)
            return
        limit = StepLimit(step.limit, step.limit_key, step.priority)
        waiter = self._waiter(owner, step.key, limit, step.since_ns, is_async=step.is_async)
        waiter.wake = wake
        self._enlist(waiter)

    def unqueue(self, owner: str, key: str) -> None:
        """Note that the timer of a queued step has ended.

        If a permit has fired the timer, the step keeps the permit.
        """
        waiter = self._find(owner, key)
        if waiter is not None and waiter.wake is not None:
            waiter.wake = None
            self._drop_if_unwanted(waiter)

    def unqueue_all(self, owner: str) -> None:
        """Note that the timers of all queued steps of an owner have ended."""
        for key in list(self._waiters.get(owner, ())):
            self.unqueue(owner, key)

    def has_waiter(self, owner: str, key: str) -> bool:
        """Return whether a step waits for its permit."""
        return self._find(owner, key) is not None

    def longest_wait_ns(self) -> int:
        """Return how long the oldest step has waited for its permit, also before a restart; 0 if none waits."""
        wall_ns = self._kernel.world.wall_ns()
        return wall_ns - min((waiter.since_ns for waiter in self._all()), default=wall_ns)

    def awaited_limit(self, owner: str) -> str:
        """Return the node of a limit for which a step of an owner waits, or ""."""
        return next((waiter.limit.node for waiter in self._waiters.get(owner, {}).values()), "")

    # --- a stop or a handover
    def pause(self) -> None:
        """Let no attempt pass, and leave the permits to other runners."""
        self.is_paused = True
        for key in list(self._thread_waiters):
            self._leave_threads(key)
        enlisted = [waiter for waiter in self._all() if waiter.ticket]
        for waiter in sorted(enlisted, key=lambda each: each.stage != "behind"):  # so none moves up just to leave
            self._holder(waiter).remove(waiter)

    def resume(self) -> None:
        """Undo `pause` for the waiters of permits."""
        self.is_paused = False
        for waiter in sorted(self._all(), key=lambda each: each.since_ns):
            self._enlist(waiter)

    def close(self) -> None:
        """Forget all waiters."""
        self.pause()
        self._waiters.clear()

    def _all(self) -> Iterator[PermitWaiter]:
        return (waiter for own in self._waiters.values() for waiter in own.values())

    def _find(self, owner: str, key: str) -> PermitWaiter | None:
        own = self._waiters.get(owner)
        return None if own is None else own.get(key)

    def _holder(self, waiter: PermitWaiter) -> PermitHolder:
        return self.node.holder(waiter.limit.node, is_async=waiter.is_async)

    def _waiter(self, owner: str, key: str, limit: StepLimit, since_ns: int, *, is_async: bool) -> PermitWaiter:
        own = self._waiters.setdefault(owner, {})
        waiter = own.get(key)
        if waiter is None:
            waiter = PermitWaiter(owner, key, limit, since_ns, is_async, on_void=self._drop_if_unwanted)
            own[key] = waiter
        elif waiter.given_ns is None and (waiter.limit != limit or waiter.is_async != is_async):
            self._holder(waiter).remove(waiter)  # new code has changed the step, so the permit is the wrong one
            waiter.limit = limit
            waiter.is_async = is_async
            waiter.has_had_permit = False
        return waiter

    def _enlist(self, waiter: PermitWaiter) -> None:
        if not waiter.ticket and not self.is_paused:
            self._holder(waiter).add(waiter)

    def _drop_if_unwanted(self, waiter: PermitWaiter) -> None:
        if waiter.given_ns is None and waiter.wake is None:
            self._holder(waiter).remove(waiter)
            self._forget(waiter)

    def _forget(self, waiter: PermitWaiter) -> None:
        own = self._waiters[waiter.owner]
        del own[waiter.step_key]
        if not own:
            del self._waiters[waiter.owner]

    def _leave_threads(self, key: str) -> None:
        if self.node.threads is not None and key in self._thread_waiters:
            self.node.threads.cancel(self._thread_waiters.pop(key))
