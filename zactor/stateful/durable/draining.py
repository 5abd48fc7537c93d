"""Lets the running steps of a node end before a stop, and the steps of a shard before a handover.

A stop that acted like a crash would repeat each running call, and a few deploys would make a long step a suspect (see
`lost_steps.py`). So a runner first *drains*: the runner begins no attempt, and waits for the attempts that run. After
the last attempt, or after the node's `stop_timeout`, the owners note each step that is left as excused.

Invariant: a result counts as kept only when its record is committed. With copies a commit takes a majority. So a
process that stops must stay while other processes of the node still drain. Read `NodeSteps.advance`.

A drain has three phases: the runner waits for its attempts, then *leaves* the remaining steps to their owners, and then
waits for the commit of that record. No event ends a phase. The stop or the handover calls in again and again, and each
call moves the drain on as far as the time allows.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from zactor.kernel.cell import NOTHING, Cell, Wait
from zactor.kernel.interface import RuntimeKernel
from zactor.message import BUILT_IN, Message, Ref
from zactor.units import format_duration
from zactor.values.texts.phrases import first_few

COMMIT_NS = 300_000_000
"""The time after the `stop_timeout` for the record that notes the steps which are left."""

LEASE_NS = 3_000_000_000
"""A shard begins attempts again when nobody has asked for the handover for so long. One transfer takes 1.2 s."""

TOGETHER_NS = 300_000_000
"""Processes that stop together have all heard of the stop within this time."""

ANSWER_NS = 500_000_000
"""The timeout of `GetStepsState`."""

PAUSE_NS = 50_000_000
"""The pause before a process that still drains is asked again."""

NAMED_NS = 120_000_000_000
"""The time for which a stop still names the steps that a handover has cut. A restart begins with a handover."""

NAMES_MAX = 3
"""Steps that the reason of a stop names. The log has all."""

IDLE, RUNNING, DRAINING = range(3)


class GetStepsState(Message[int], wire=f"{BUILT_IN}GetStepsState"):
    """Asks another process of a node for the state of the steps there: `IDLE`, `RUNNING`, or `DRAINING` for a stop."""


class Drainable(Protocol):
    """The part of a `StepRunner` that a stop uses."""

    @property
    def is_busy(self) -> bool:
        """Whether an attempt runs, or the end of an attempt is not committed."""

    def drain(self) -> None:
        """Begin no more attempts, and tell the functions that run."""

    def resume(self) -> None:
        """Undo `drain`."""

    def leave(self) -> list[str]:
        """Give each step without a result back to the owner. Return the names of the steps that are cut off."""

    def longest_wait_ns(self) -> int:
        """Return how long the oldest attempt has waited to begin; 0 if none waits."""


class _Drain:
    """The progress of one runner that drains."""

    def __init__(self, runner: Drainable, until_ns: int) -> None:
        self.runner = runner
        self.until_ns = until_ns  # the end of the wait for attempts
        self.left_ns: int | None = None  # when the runner has left its steps
        self.lease_end_ns: int | None = None  # of a handover; a stop has no lease

    def is_time_to_leave(self, now_ns: int) -> bool:
        """Return whether the wait for attempts is over, and the runner still has its steps."""
        if self.left_ns is not None:
            return False
        return not self.runner.is_busy or now_ns >= self.until_ns

    def is_done(self, now_ns: int) -> bool:
        """Return whether the runner has left its steps, and that record is committed or has had its time."""
        if self.left_ns is None:
            return False
        commit_end_ns = max(self.until_ns, self.left_ns) + COMMIT_NS
        return not self.runner.is_busy or now_ns >= commit_end_ns


class NodeSteps:
    """The runners of one node in this process. `others` returns the processes whose commits need this process."""

    def __init__(self, cell: Cell) -> None:
        self._cell = cell
        self._kernel: RuntimeKernel = cell.kernel
        self.others: Callable[[], list[str]] = list
        self._runners: dict[Drainable, _Drain | None] = {}  # None: the runner does not drain
        self._cut: list[str] = []  # the names of the steps that were cut off lately
        self._cut_ns = 0  # when the last of them was cut off
        self._stop_ns = 0  # when the stop began; 0 before
        self._awaited: set[str] | None = None  # the other processes that may still drain; None until they are asked

    def __contains__(self, runner: Drainable) -> bool:
        return runner in self._runners

    def add(self, runner: Drainable) -> None:
        """Take a new runner."""
        self._runners[runner] = None
        if self._stop_ns:
            self._begin_drain(runner, self._stop_ns)

    def remove(self, runner: Drainable) -> None:
        """Forget a runner that is closed."""
        self._runners.pop(runner, None)

    def longest_wait_ns(self) -> int:
        """Return how long the node's oldest attempt in this process has waited to begin; 0 if none waits."""
        return max((runner.longest_wait_ns() for runner in self._runners), default=0)

    def has_drained(self, runner: Drainable, now_ns: int) -> bool:
        """Return whether a runner is through all phases of a drain."""
        drain = self._runners[runner]
        return drain is not None and drain.is_done(now_ns)

    @property
    def _timeout_ns(self) -> int:
        return self._kernel.stopping.timeout_ns(self._cell.name)

    def _drains(self) -> list[_Drain]:
        return [drain for drain in self._runners.values() if drain is not None]

    def _begin_drain(self, runner: Drainable, now_ns: int) -> _Drain:
        """Let a runner drain, unless it does so already. Return its drain."""
        drain = self._runners[runner]
        if drain is None:
            drain = _Drain(runner, now_ns + self._timeout_ns)
            self._runners[runner] = drain
            runner.drain()
        return drain

    def _leave_if_time(self, drain: _Drain, now_ns: int) -> None:
        """End the wait for attempts if it is over, and remember the steps that this cuts off."""
        if not drain.is_time_to_leave(now_ns):
            return
        drain.left_ns = now_ns
        cut = drain.runner.leave()
        if not cut:
            return
        if now_ns - self._cut_ns >= NAMED_NS:  # the earlier ones have nothing to do with this stop
            self._cut = []
        self._cut += cut
        self._cut_ns = now_ns

    # --- a stop: see `zactor.kernel.actors.stopping.StoppingSteps`
    def begin_stop(self, now_ns: int) -> None:
        """Begin no more attempts."""
        self._stop_ns = now_ns
        for runner in self._runners:
            self._begin_drain(runner, now_ns)

    def advance(self, now_ns: int) -> None:
        """Move each drain on. When all are done for the first time, begin to ask the other processes."""
        for runner in self._runners:
            drain = self._begin_drain(runner, now_ns)
            self._leave_if_time(drain, now_ns)
        if self._awaited is None and self._have_all_drained(now_ns):
            self._awaited = set(self.others())
            for name in sorted(self._awaited):
                self._ask(name)

    def works(self, now_ns: int) -> bool:
        """Return whether the stop has to wait for the steps of this process, or then of the other processes."""
        if self._awaited is None or not self._have_all_drained(now_ns):
            return True
        others_end_ns = self._stop_ns + self._timeout_ns + COMMIT_NS
        return bool(self._awaited) and now_ns < others_end_ns

    def _have_all_drained(self, now_ns: int) -> bool:
        return all(self.has_drained(runner, now_ns) for runner in self._runners)

    def unfinished(self) -> str:
        """Return which steps were cut off, or ""."""
        if not self._cut or self._kernel.world.now_ns() - self._cut_ns > NAMED_NS:
            return ""
        names = first_few(self._cut, NAMES_MAX)
        subject = f"the step {names} was" if len(self._cut) == 1 else f"the steps {names} were"
        return f"{subject} cut off after {format_duration(self._timeout_ns)}, to be made again; raise its stop_timeout"

    # --- the other processes of a stop
    def state(self) -> int:
        """Answer `GetStepsState`."""
        is_busy = any(runner.is_busy for runner in self._runners)
        has_yet_to_leave = any(drain.left_ns is None for drain in self._drains())  # leaving may write a record
        if not (is_busy or has_yet_to_leave):
            return IDLE
        return DRAINING if self._stop_ns else RUNNING

    def _ask(self, name: str) -> None:
        assert self._awaited is not None, "`advance` has begun to ask"
        if self._cell.state != "ready":  # the node can make no ask, so its stop does not wait
            self._awaited.discard(name)
            return
        kernel = self._kernel
        target: Ref[GetStepsState] = Ref(name)
        asked = kernel.run_for(NOTHING, kernel.ask, self._cell, target, GetStepsState(), ANSWER_NS)
        asked.notify = lambda done: self._heard(name, done)

    def _heard(self, name: str, asked: Wait) -> None:
        """Go on asking a process that drains. A process that is gone fails the ask."""
        assert self._awaited is not None, "`advance` has begun to ask"
        state = IDLE if asked.error is not None else asked.value
        may_stop_soon = state == RUNNING and self._kernel.world.now_ns() < self._stop_ns + TOGETHER_NS
        if state == DRAINING or may_stop_soon:
            pause = self._kernel.waits.sleep(self._cell, PAUSE_NS)
            pause.notify = lambda _pause: self._ask(name)
            return
        self._awaited.discard(name)
        if not self._awaited:
            for drain in self._drains():  # turns have given further steps meanwhile, so each runner leaves again
                drain.left_ns = None

    # --- a handover
    def drain_for_handover(self, runner: Drainable, now_ns: int) -> None:
        """Begin or move on the drain of a shard's runner. Call this until the shard has gone, or the runner resumes."""
        drain = self._begin_drain(runner, now_ns)
        has_lease = drain.lease_end_ns is not None
        drain.lease_end_ns = now_ns + LEASE_NS
        if not has_lease:
            self._watch_lease(drain, drain.lease_end_ns)
        self._leave_if_time(drain, now_ns)

    def _watch_lease(self, drain: _Drain, end_ns: int) -> None:
        self._kernel.waits.at(end_ns, lambda: self._resume_unless_renewed(drain))

    def _resume_unless_renewed(self, drain: _Drain) -> None:
        is_current = self._runners.get(drain.runner) is drain  # else the shard has gone
        if not is_current or self._stop_ns:
            return
        assert drain.lease_end_ns is not None, "only a handover watches a lease"
        if self._kernel.world.now_ns() < drain.lease_end_ns:
            self._watch_lease(drain, drain.lease_end_ns)
        else:
            self._runners[drain.runner] = None
            drain.runner.resume()


def steps_of(cell: Cell) -> NodeSteps:
    """Return the steps of a node, and have the node's stop wait for the steps from now on."""
    steps = cell.kernel.stopping.steps_of(cell, NodeSteps)
    assert isinstance(steps, NodeSteps)
    return steps
