"""Lets the running steps of a node end before a stop, and the steps of a shard before a handover.

A stop that acted like a crash would repeat each running call, and a few deploys would make a long step a suspect (see
`lost_steps.py`). So a runner first *drains*: the runner begins no attempt, and waits for the attempts that run. After
the last attempt, or after the node's `stop_timeout`, the owners note each step that is left as excused.

Invariant: a result counts as kept only when its record is committed. With copies a commit takes a majority. So a
process that stops must stay while other processes of the node still drain. Read `NodeSteps.works`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from zactor.kernel.cell import NOTHING, Cell, Wait
from zactor.kernel.interface import RuntimeKernel
from zactor.message import BUILT_IN, Message, Ref
from zactor.units import format_duration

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
    """One runner waits for attempts until `until_ns`, and from `left_ns` on for the record of the steps left."""

    def __init__(self, until_ns: int) -> None:
        self.until_ns = until_ns
        self.left_ns = 0
        self.asked_ns = 0


class NodeSteps:
    """The runners of one node in this process. `others` returns the processes whose commits need this process."""

    def __init__(self, cell: Cell) -> None:
        self._cell = cell
        self._kernel: RuntimeKernel = cell.kernel
        self.others: Callable[[], list[str]] = list
        self._runners: dict[Drainable, _Drain | None] = {}
        self._cut: list[str] = []
        self._cut_ns = 0
        self._stop_ns = 0  # when the stop began
        self._awaited: set[str] | None = None  # the other processes that may still drain

    def add(self, runner: Drainable) -> None:
        """Take a new runner."""
        self._runners[runner] = None
        if self._stop_ns:
            self._drain_of(runner, self._stop_ns)

    def remove(self, runner: Drainable) -> None:
        """Forget a runner that is closed."""
        self._runners.pop(runner, None)

    def longest_wait_ns(self) -> int:
        """Return how long the node's oldest attempt in this process has waited to begin; 0 if none waits."""
        return max((runner.longest_wait_ns() for runner in self._runners), default=0)

    @property
    def _timeout_ns(self) -> int:
        return self._kernel.stopping.timeout_ns(self._cell.name)

    def _drain_of(self, runner: Drainable, now_ns: int) -> _Drain:
        drain = self._runners[runner]
        if drain is None:
            drain = _Drain(now_ns + self._timeout_ns)
            self._runners[runner] = drain
            runner.drain()
        return drain

    def _has_drained(self, runner: Drainable, now_ns: int) -> bool:
        drain = self._drain_of(runner, now_ns)
        if not drain.left_ns:
            if runner.is_busy and now_ns < drain.until_ns:
                return False
            drain.left_ns = now_ns
            if cut := runner.leave():
                if now_ns - self._cut_ns >= NAMED_NS:
                    self._cut = []
                self._cut += cut
                self._cut_ns = now_ns
        return not runner.is_busy or now_ns >= max(drain.until_ns, drain.left_ns) + COMMIT_NS

    # --- a stop: see `zactor.kernel.actors.stopping.StoppingSteps`
    def begin_stop(self, now_ns: int) -> None:
        """Begin no more attempts."""
        self._stop_ns = now_ns
        for runner in self._runners:
            self._drain_of(runner, now_ns)

    def works(self, now_ns: int) -> bool:
        """Return whether the stop has to wait for the steps of this process, or then of the other processes."""
        drained = [self._has_drained(runner, now_ns) for runner in self._runners]  # each call moves a runner on
        if not all(drained):
            return True
        if self._awaited is None:
            self._awaited = set(self.others())
            for name in sorted(self._awaited):
                self._ask(name)
        return bool(self._awaited) and now_ns < self._stop_ns + self._timeout_ns + COMMIT_NS

    def unfinished(self) -> str:
        """Return which steps were cut off, or ""."""
        if not self._cut or self._kernel.world.now_ns() - self._cut_ns > NAMED_NS:
            return ""
        more = len(self._cut) - NAMES_MAX
        names = ", ".join(self._cut[:NAMES_MAX]) + (f" and {more:,} more" if more > 0 else "")
        subject = f"the step {names} was" if len(self._cut) == 1 else f"the steps {names} were"
        return f"{subject} cut off after {format_duration(self._timeout_ns)}, to be made again; raise its stop_timeout"

    def state(self) -> int:
        """Answer `GetStepsState`."""
        if not any(runner.is_busy or (drain and not drain.left_ns) for runner, drain in self._runners.items()):
            return IDLE
        return DRAINING if self._stop_ns else RUNNING

    def _ask(self, name: str) -> None:
        kernel = self._kernel
        if self._cell.state == "ready":
            target: Ref[GetStepsState] = Ref(name)
            asked = kernel.run_for(NOTHING, kernel.ask, self._cell, target, GetStepsState(), ANSWER_NS)
            asked.notify = lambda done: self._heard(name, done)
        elif self._awaited is not None:
            self._awaited.discard(name)

    def _heard(self, name: str, asked: Wait) -> None:
        """Go on asking a process that drains. A process that is gone or older fails the ask."""
        now_ns = self._kernel.world.now_ns()
        state = IDLE if asked.error is not None else asked.value
        if state == DRAINING or (state == RUNNING and now_ns < self._stop_ns + TOGETHER_NS):
            self._kernel.waits.sleep(self._cell, PAUSE_NS).notify = lambda _pause: self._ask(name)
            return
        assert self._awaited is not None, "`works` has asked"
        self._awaited.discard(name)
        if not self._awaited:  # turns have given further steps meanwhile
            for drain in filter(None, self._runners.values()):
                drain.left_ns = 0

    # --- a handover
    def may_hand_over(self, runner: Drainable) -> bool:
        """Drain the runner of a shard, and return whether that is done. Ask again until the shard has gone."""
        now_ns = self._kernel.world.now_ns()
        drain = self._drain_of(runner, now_ns)
        if not drain.asked_ns:
            self._kernel.waits.at(now_ns + LEASE_NS, lambda: self._look_at_lease(runner, drain))
        drain.asked_ns = now_ns
        return self._has_drained(runner, now_ns)

    def _look_at_lease(self, runner: Drainable, drain: _Drain) -> None:
        if self._runners.get(runner) is not drain or self._stop_ns:
            return
        if self._kernel.world.now_ns() < drain.asked_ns + LEASE_NS:
            self._kernel.waits.at(drain.asked_ns + LEASE_NS, lambda: self._look_at_lease(runner, drain))
        else:
            self._runners[runner] = None
            runner.resume()


def steps_of(cell: Cell) -> NodeSteps:
    """Return the steps of a node, and have the node's stop wait for the steps from now on."""
    steps = cell.kernel.stopping.steps_of(cell, NodeSteps)
    assert isinstance(steps, NodeSteps)
    return steps
