"""`RunState` holds the header, tables, timer and execution of a run during one transaction.

An execution cannot be undone: a turn that has failed has moved the coroutines already. So the stored rows are the only
truth, and the execution is a cache. Whoever doubts the execution calls `unload`, and the next `load` replays the rows.
"""

from __future__ import annotations

import hashlib
import traceback
from typing import TYPE_CHECKING, Any

from zactor.actor import Actor, describe
from zactor.clocks.hlc import WALL_MASK
from zactor.kernel import events
from zactor.kernel.caller import report_unasked_failure
from zactor.stateful.durable.context import NoRoom
from zactor.stateful.durable.entries import FEED, RUN_TRACE
from zactor.stateful.durable.stored_errors import CUT, TEXT_LENGTH_MAX, error_text
from zactor.stateful.entities.messages import NoSuchEntity
from zactor.stateful.feeds.writing import begin_anew
from zactor.stateful.former_rules import replays_rules_of_0_4
from zactor.stateful.limits.queued_in_runs import awaited_limit, unqueue_all
from zactor.stateful.workflows.capacity import SentAmounts
from zactor.stateful.workflows.execution import Execution, RunDiffers
from zactor.stateful.workflows.history import (
    ARRIVALS,
    ASKERS,
    FAILING,
    HEADER,
    HISTORY,
    LOSSES,
    PARKED,
    REFUSED,
    RUNNING,
    SIGNALS,
    UNSTARTED,
    FailingStep,
    RunHeader,
    RunTurn,
    last_turn,
    read_failing,
    read_header,
    set_result_type,
)
from zactor.stateful.workflows.messages import ResumeRun, RunAlarm, RunStatus
from zactor.stateful.workflows.run_traces import RunTrace, enter_trace, read_trace, report_parking
from zactor.stateful.workflows.run_values import RunValues
from zactor.storage.disk import Disk
from zactor.table import Table
from zactor.values.copying import copied
from zactor.values.secret import Secret
from zactor.values.text import readable

if TYPE_CHECKING:
    from zactor.kernel.events import Level

DIFFERS = "the run "
"""The beginning of the error of a run that is parked for a difference between code and history."""

ERROR_LENGTH_MAX = 1000
"""Characters of an error in the log, and among the parked messages."""

WHOLE_LENGTH_MAX = TEXT_LENGTH_MAX + ERROR_LENGTH_MAX
"""Characters of an error in a header: the stored text of an exception, with its class and advice."""

_NOT_FAILING = FailingStep()


class RunState:
    """The state of one run during one transaction. `attributes` are the entity's stored attributes."""

    __slots__ = (
        "attributes",
        "context",
        "entity",
        "execution",
        "failure",
        "header",
        "now_ns",
        "sent",
        "trace",
        "values",
    )

    def __init__(self, entity: Any, context: Any = None) -> None:
        self.entity = entity
        self.context = context or entity._cell.durable.transaction()
        self.attributes: dict[str, Any] = entity.__dict__
        self.header = read_header(self.attributes[HEADER]) if HEADER in self.attributes else RunHeader()
        self.values = RunValues(self.context, self.attributes, self.header.status)
        self.now_ns: int = max(entity._cell.kernel.hlc, self.header.signals) & WALL_MASK  # it never goes back
        traced = self.context.entries.values.get(RUN_TRACE)
        self.trace: RunTrace | None = None if traced is None else read_trace(traced)
        self.execution: Execution | None = None
        self.failure: BaseException | None = None  # the error that has parked the run in this transaction
        self.sent: SentAmounts | None = None

    def load(self) -> Execution | None:
        """Return the execution in memory, or replay the history. None: the run differs, and is parked."""
        cell = self.context.cell
        if self.trace is not None or cell.kernel.current.trace is not None or cell.spans is not None:
            enter_trace(self)
        execution: Execution | None = self.context.memory
        if execution is None or execution.is_for_queries:
            self.unload()
            self.context.note_waiting(is_waiting=True)  # also for a run that was restored from an export
            execution = new_execution(self.entity, self.context.name, self.header.nonce)
            self.context.memory = execution
            if not self.attributes[HISTORY]:
                execution.calls.key_format = self.context.key_format()
            try:
                self.values.check()
                with events.muted():
                    execution.replay(self.attributes[HISTORY].values())
            except RunDiffers as differs:
                self.park_for(differs)
                return None
        self.now_ns = max(self.now_ns, execution.now_ns)
        self.execution = execution
        return execution

    def unload(self) -> None:
        """Drop the execution, without effects."""
        if self.context.memory is not None:
            self.context.memory.close()
        self.context.memory = None
        self.execution = None

    def renew(self, seed: str) -> None:
        """Begin a history. The time is a part of the nonce, since a state that was restored draws the same numbers."""
        context = self.context
        lot = f"{context.name} {self.now_ns} {self.header.nonce} {context.rng().getrandbits(64)}"
        self.header.nonce = _digest(lot)
        if seed:
            self.header.nonce = f"{_digest(f'{seed} {context.key}')} {self.header.nonce}"
        self.table(HISTORY).clear()

    def forget_end(self) -> None:
        """Make room for the next run of this key. Raises `NoRoom` while workflows still wait for the old result."""
        if ASKERS in self.attributes:
            raise NoRoom(f"the last run of {self.context.name} still gives its result to workflows; try again")
        if (readers := self.context.shell.readers) is not None:  # the old run may have ended in this very turn
            readers.answer_now(self.context.name)
        if FEED in self.context.entries.values:
            self.context.effect(begin_anew, self.context)
        self.unload()
        self.set_alarm(0)
        for name in (SIGNALS, ARRIVALS, LOSSES):
            self.attributes.pop(name, None)
        self.header = RunHeader(nonce=self.header.nonce, signals=self.header.signals)
        self.values.forget()

    def park(self, error: BaseException | None, because: str, place: str, step_key: str = "") -> None:
        """Stop the run until a retry. The status, the log, `zactor lost` and waiting callers all get the reason."""
        header = self.header
        self.unload()
        self.failure = error
        header.status = PARKED
        whole = readable(Secret.masked(because))
        short = whole[:ERROR_LENGTH_MAX]
        header.error = whole if len(whole) <= WHOLE_LENGTH_MAX else whole[:WHOLE_LENGTH_MAX] + CUT
        if replays_rules_of_0_4(Disk(self.context.cell)):
            header.error = short
        header.place = place
        self.set_alarm(0)
        unqueue_all(self)
        self.attributes.pop(LOSSES, None)
        is_own = not isinstance(error, RunDiffers)
        more = {"exc_info": error} if is_own and error is not None else {}
        self.log("error", "run_parked", error=short, place=place, **more)
        report_parking(self, error, step_key)
        self.context.park(ResumeRun(), f"{place}: {short}" if place and is_own else short)
        self.context.effect(self.context.wake_askers)
        self.context.cell.measured().count(f"runs_{PARKED}", 1)
        self._note_unasked(error)

    def _note_unasked(self, error: BaseException | None) -> None:
        """Tell a test of a parked run. A run has no asker of its own, so the test knows whether it has heard of it."""
        name = self.context.name
        trace = "" if error is None else Secret.masked("".join(traceback.format_exception(error)))
        kind = Exception if error is None else type(error)
        report_unasked_failure(self.context.cell, name, kind, f"{name} is parked: {self.header.error}", trace)

    def park_for(self, differs: RunDiffers) -> None:
        """Park the run for a difference between code and history."""
        self.park(differs, f"{DIFFERS}{differs}", differs.place)

    def accept_result(self, execution: Execution, number: int) -> None:
        """Give a command the present type of its result, since the present code has made that result."""
        if (changed := execution.calls.changed_results.pop(number, None)) is not None:
            set_result_type(self.attributes[HISTORY], number, changed.declared.checksum)

    def unpark(self) -> None:
        """Let a parked run take turns again."""
        self.header.status = RUNNING
        self.header.error = ""
        self.header.place = ""

    def set_alarm(self, due_ns: int) -> None:
        """Move the run's only timer. The time 0 removes the timer."""
        header = self.header
        timers = self.context.timers
        if due_ns != header.alarm_ns:
            if header.alarm:
                timers.cancel(header.alarm)
            header.alarm = timers.after(due_ns - self.now_ns, RunAlarm()) if due_ns else 0
            header.alarm_ns = due_ns

    def status(self) -> RunStatus:
        """Answer `GetStatus`."""
        self.check_started()
        last = last_turn(self.attributes[HISTORY])
        return status_of(self.header, last, awaited_limit(self), self.attributes.get(FAILING))

    def check_started(self) -> None:
        """Raise `NoSuchEntity` if the key has no run."""
        if self.header.status == UNSTARTED:
            raise NoSuchEntity(f"there is no run {self.context.name}: it was not started, or its retention is over")

    def table(self, name: str) -> Table[Any, Any]:
        """Return a table of the entity. Tables are made on first use, since most runs need only a history."""
        if name not in self.attributes:
            self.attributes[name] = Table()
        table: Table[Any, Any] = self.attributes[name]
        return table

    def log(self, level: Level, event: str, **fields: object) -> None:
        """Log an event of the run."""
        cell = self.context.cell
        cell.kernel.log(level, cell, event, fields)


def _digest(text: str) -> str:
    return hashlib.blake2b(text.encode(), digest_size=10).hexdigest()


def new_execution(entity: Actor, address: str, nonce: str) -> Execution:
    """Return an execution on a new object, with the settings and links of an entity and fresh containers."""
    kind: Any = type(entity)
    workflow = kind.__new__(kind)
    about = describe(kind)
    given = vars(entity)
    own = vars(workflow)
    own["_cell"] = entity._cell
    for name in (*about.links, *about.topics):
        if name in given:
            own[name] = given[name]
    for name, value in (kind._durability.changeable | kind._durability.defaults).items():
        own.setdefault(name, Table(value) if value.__class__ is Table else copied(value, shares_handles=True))
    for name in about.settings:
        if name in given:
            own[name] = given[name] if isinstance(given[name], int | str) else copied(given[name], shares_handles=True)
    return Execution(workflow, address, nonce)


def status_of(header: RunHeader, last: RunTurn | None, limit: str = "", failing: bytes | None = None) -> RunStatus:
    """Return the status of a run by the header, the last row, the limit that a step waits for, and its `FAILING`."""
    place = header.place
    waits_for = ""
    error = header.error
    if header.status == RUNNING and last is not None:
        place = last.place
        waits_for = f"limit {limit}: {last.waits_for}" if limit else last.waits_for
    elif header.status == REFUSED and last is not None:
        error = error_text(last.outcome)
    step = read_failing(failing) if failing and header.status == RUNNING else _NOT_FAILING
    return RunStatus(
        header.status,
        place,
        waits_for,
        header.started_ns,
        header.ended_ns,
        error,
        attempt=step.attempt,
        last_error=step.error,
        next_attempt_ns=step.next_ns,
        is_cancelled=header.is_cancelled,
    )
