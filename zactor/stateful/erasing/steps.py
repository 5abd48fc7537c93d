"""Finishes the steps that a handler has made together with `self.erase()`.

A step is normally stored in the entity, so the erasure would cancel a last step such as a farewell mail. Instead, such
a step becomes an entry of the shard, until an attempt succeeds or the step is parked. The result goes to nobody: the
key may have a new entity by then. A new term repeats the attempts that the old term has lost.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from zactor.clocks.hlc import WALL_MASK
from zactor.kernel.addresses import slot_of
from zactor.kernel.interface import RuntimeKernel
from zactor.kernel.versions import read_message
from zactor.message import Message
from zactor.stateful.durable.entries import Entries, Kept
from zactor.stateful.durable.lost_steps import EXCUSED, HELD, KILLS, killer_text
from zactor.stateful.durable.step_jobs import StepEnded, StepOptions, StepsInterrupted
from zactor.stateful.durable.step_runner import WATCHDOG_NS_MAX
from zactor.stateful.durable.steps import StepDue, StepRow, job_of, name_in
from zactor.stateful.durable.stored_errors import error_text
from zactor.stateful.entities import rows
from zactor.values.storing.stored import dumps, loads

if TYPE_CHECKING:
    from zactor.stateful.entities.shard import Shard

_STEP_KEY = slice(3, None)
"""The idempotency key of the step in the name of an entry, behind one letter and the two digits of the slot."""


class ErasedStepEntry(NamedTuple):
    """A step of the entity `key`. `due` is a `StepDue` with the step's row; `due_ns` ends a pause, or is 0."""

    key: str
    due: Kept
    attempt: int = 1
    due_ns: int = 0
    losses: int = 0


def erased_steps(entries: Entries) -> dict[str, ErasedStepEntry]:
    """Return the steps of erased entities by the names of their entries."""
    return {rows.ERASED_STEP + name: _step_in(value) for name, value in entries.of(rows.ERASED_STEP)}


def _step_in(value: Any) -> ErasedStepEntry:
    key, (kind, body), *others = value  # after a load, `due` is a list
    return ErasedStepEntry(key, (kind, body), *others)


class ErasedSteps:
    """The steps of erased entities in one term of a shard. A `name` is the name of a step's entry in the shard."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._kernel: RuntimeKernel = shard.cell.kernel

    def load(self) -> None:
        """Go on with the steps that the term before has left."""
        for name in erased_steps(self._shard.entries):
            self._look(name)

    def add(self, key: str, step_key: str, row: StepRow) -> None:
        """Take over a step that has not begun, and make the first attempt when this turn is committed."""
        name = f"{rows.ERASED_STEP}{slot_of(key):02}{step_key}"
        due = StepDue(step=name_in(row), key=step_key, row=dumps(row | {"erased": True}))
        self._put(name, ErasedStepEntry(key, self._shard.entries.message(due)))
        self._attempt(name)

    def count_of(self, keys: set[str]) -> int:
        """Count the steps of these entities that have not ended."""
        return sum(1 for step in erased_steps(self._shard.entries).values() if step.key in keys)

    def _get(self, name: str) -> ErasedStepEntry:
        return _step_in(self._shard.entries.values[name])

    def _put(self, name: str, entry: ErasedStepEntry | None) -> None:
        shard = self._shard
        if entry is None:
            shard.entries.drop(name)
        else:
            shard.entries.put(name, tuple(entry))
        shard.shell.must_write = True
        shard.wake()

    def _row(self, name: str) -> StepRow | None:
        """Return the row of a step, or park the step and return None."""
        shard = self._shard
        try:
            due: Any = read_message(shard.cell, shard.entries.opaque(self._get(name).due))
            row: StepRow = loads(due.row)
        except Exception as problem:
            self._park(name, f"the arguments of a step cannot be read any more: {problem}")
            return None
        return row

    def _look(self, name: str, *, has_paused: bool = False) -> None:
        """Make the next attempt of a step, or wait for the end of the pause. No attempt of the step is running."""
        if not self._shard.is_running or (row := self._row(name)) is None:
            return
        entry = self._get(name)
        pause_ns = StepOptions(*row["options"]).pause_after(entry.attempt)
        left_ns = min(entry.due_ns - (self._kernel.hlc & WALL_MASK), pause_ns)  # the clock may have been set back
        if left_ns > 0 and not has_paused:
            self._look_after(name, left_ns)
            return
        runner = self._shard.shell.step_runner()
        losses = 0
        if not entry.due_ns:  # no pause was begun, so an attempt was lost
            losses = runner.count_loss(self._owner(entry), name_in(row), name[_STEP_KEY], entry.losses)
        if losses == KILLS:
            self._park(name, killer_text(name_in(row)))
            return
        self._put(name, entry._replace(due_ns=0, losses=losses))
        if losses == HELD:
            self._look_after(name, WATCHDOG_NS_MAX)
        else:
            self._attempt(name)

    def _look_after(self, name: str, span_ns: int) -> None:
        self._shard.later(span_ns, partial(self._look, name, has_paused=True))

    def _owner(self, entry: ErasedStepEntry) -> str:
        return f"{self._shard.node}:{entry.key}"

    def _attempt(self, name: str) -> None:
        if (row := self._row(name)) is not None:
            entry = self._get(name)
            row["attempt"] = entry.attempt
            job = job_of(self._shard.cell, self._owner(entry), partial(self._ended, name), name[_STEP_KEY], row)
            job.is_alone = True
            self._shard.shell.step_runner().add(job)

    def _ended(self, name: str, message: Message[object]) -> None:
        entry = self._get(name)
        self._shard.shell.step_runner().forget(name[_STEP_KEY], entry.attempt)
        if isinstance(message, StepsInterrupted):
            self._put(name, entry._replace(losses=EXCUSED))
            self._look_after(name, WATCHDOG_NS_MAX)
            return
        assert isinstance(message, StepEnded), "a runner posts nothing else"
        if not message.has_failed:
            self._put(name, None)
        elif (row := self._row(name)) is not None:
            options = StepOptions(*row["options"])
            if message.is_final or entry.attempt > options.retries:
                self._park(name, f"the step {message.step} has failed after the erasure: {error_text(message.body)}")
                return
            pause_ns = options.pause_after(entry.attempt)
            due_ns = (self._kernel.hlc & WALL_MASK) + pause_ns
            self._put(name, ErasedStepEntry(entry.key, entry.due, entry.attempt + 1, due_ns))
            self._look_after(name, pause_ns)

    def _park(self, name: str, because: str) -> None:
        entry = self._get(name)
        owner = self._owner(entry)
        self._shard.shell.parked.add_in(slot_of(entry.key), entry.due, owner, owner, because)
        self._put(name, None)
