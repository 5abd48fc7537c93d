"""Replays a history, and compares the arguments of its calls.

A replay gives a step the recorded result. With other arguments that would be the result of another call, so the
fingerprints of the arguments are compared. One comparison would refuse every step that takes a time. So a run whose
arguments differ is replayed twice, and only a difference that repeats counts.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Sequence
from threading import get_ident
from typing import TYPE_CHECKING

from zactor.stateful.workflows.calls import AGENT_MODULE, ChangedArguments, ExecutionPlan
from zactor.stateful.workflows.differences import RunDiffers
from zactor.stateful.workflows.execution import Execution
from zactor.stateful.workflows.history import STEP
from zactor.stateful.workflows.instances import new_execution
from zactor.stateful.workflows.python_marks import THIS_VERSION

if TYPE_CHECKING:
    from zactor.stateful.workflows.workflow import Workflow

LATER_NS = (400 * 86_400 + 3_723) * 10**9 + 456_789_000
"""The second replay of a run sees `time.time` so much later that each part of a date differs."""


def replayed(
    entity: Workflow,
    address: str,
    nonce: str,
    rows: Sequence[bytes],
    last_rows: Sequence[bytes] = (),
    *,
    is_for_queries: bool = False,
) -> Execution:
    """Return an execution that has gone through a history. An ended run has `last_rows`. Raises `RunDiffers`."""

    def replay(changed_before: dict[int, ChangedArguments]) -> Execution:
        execution = new_execution(entity, address, nonce, ExecutionPlan("check", changed_before, is_for_queries))
        try:
            execution.replay(rows)
            execution.replay(last_rows, is_end=True)
        except BaseException:
            execution.close()
            raise
        return execution

    first = replay({})
    changed = first.calls.changed_arguments
    if not changed:
        return first
    try:
        with _later(), contextlib.closing(replay(changed)) as second:
            again = second.calls.changed_arguments
    except RunDiffers:  # the code reads the clock to choose its way
        again = changed
    if (differs := _other_arguments(changed, again)) is not None:
        first.close()
        differs.name_pythons(first.calls.pythons.others)
        raise differs
    return first


def _other_arguments(changed: dict[int, ChangedArguments], again: dict[int, ChangedArguments]) -> RunDiffers | None:
    """Return the first argument that has the same new value in two replays, as a difference."""
    for number, first in changed.items():
        digests = again[number].digests if number in again else {}
        if positions := [position for position, _ in first.digests.items() & digests.items()]:
            return _difference(first, min(positions))
    return None


def _difference(changed: ChangedArguments, position: int) -> RunDiffers:
    old = changed.old
    new = changed.new
    if new.sort == STEP:
        what = "other arguments" if changed.digests[position] is None else f"another value as argument {position + 1}"
        marked = (
            f"self.step(new_arguments({new.name}), ...)" if new.name.isidentifier() else "new_arguments(lambda: ...)"
        )
        if new.function == f"{AGENT_MODULE}.":
            what = "another prompt or other deps" if new.name.endswith(":model") else what
            role = "model" if new.name.endswith(":model") else "tool"
            marked = f"`with {role}_steps(new_arguments=True):` around agent.run"
        advice = f"to let these runs keep the result that they got with the old arguments, write {marked}"
    else:
        what = "other fields"
        advice = f"to accept the message that these runs have already sent, write new_arguments({new.name}(...))"
    advice += "; if a setting has changed, keep its old value for these runs"
    if changed.is_unmarked:
        way_on = f"call `zactor state upgrade` under the former Python, and then come back to {THIS_VERSION}"
        advice += f"\nan older zactor stored these runs: if only the version of Python has changed, {way_on}"
    return RunDiffers(f"did `{old}`", old.place, f"gives it {what}", new.place, advice=advice)


@contextlib.contextmanager
def _later() -> Iterator[None]:
    """Move the clock of the module `time`, so that a time in seconds or days differs. Steps in threads keep theirs."""
    wall_ns = time.time_ns
    wall_s = time.time
    shifts_ns = {get_ident(): LATER_NS}
    time.time_ns = lambda: wall_ns() + shifts_ns.get(get_ident(), 0)
    time.time = lambda: wall_s() + shifts_ns.get(get_ident(), 0) / 1e9
    try:
        yield
    finally:
        shifts_ns.clear()  # a module that was imported meanwhile may have kept these functions
        time.time_ns = wall_ns
        time.time = wall_s
