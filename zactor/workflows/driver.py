"""Drives one run: gives its execution each event, stores the turn, and does its commands.

Invariants:

- A turn that raises, or that differs from the history, is neither stored nor done. The run is parked with its event.
- While a run has a step that a crash could lose, or waits for a time, it has a timer that is not later than that.
- Arrivals, awaited signals and due times become turns in the order of their times: see `backlog.py`.
- A result is taken only for a command that is open, by its key and its attempt.

Read `RunDriver.take`, `_advance`, then `_turn`.
"""

from __future__ import annotations

import hashlib
from typing import Any

from zactor.actor import describe
from zactor.clocks.hlc import WALL_MASK
from zactor.durability.durable_asks import (
    DurableAsk,
    WrappedValue,
    failure_of,
    wrapped,
)
from zactor.durability.lost_steps import EXCUSED, HELD, KILLS, killer_text
from zactor.durability.outcomes import stored_value
from zactor.durability.step_runner import WATCHDOG_NS_MAX, WATCHDOG_NS_MIN, StepJob, StepRunner
from zactor.durability.stored_errors import error_text
from zactor.entities.messages import NoSuchEntity
from zactor.errors import (
    Forbidden,
    Overloaded,
    Refused,
)
from zactor.kernel import events
from zactor.kernel.addresses import NotYet
from zactor.kernel.cell import sender_name
from zactor.kernel.events import stamps
from zactor.message import Message, Ref
from zactor.table import Table
from zactor.values.copying import copied
from zactor.values.secret import Secret
from zactor.values.text import readable
from zactor.workflows.arrivals import (
    AnswerArrival,
    AskAgainArrival,
    BeginArrival,
    CancelArrival,
    RunArrival,
    StepArrival,
)
from zactor.workflows.awaiting import CommandPromise
from zactor.workflows.backlog import Arrived, Backlog
from zactor.workflows.callers import AskPath, add_asker, answer_askers, follow_asks, result_of
from zactor.workflows.execution import ContinueAsNew, Execution, RunDiffers
from zactor.workflows.history import (
    ALL_STEPS,
    ARRIVALS,
    ASK,
    ASKERS,
    CANCELLED,
    DONE,
    ENDED,
    HEADER,
    HISTORY,
    LOSSES,
    NO_TIME,
    PARKED,
    RAISED,
    REFUSED,
    RETRYING,
    RETURNED,
    RUNNING,
    SIGNALS,
    STARTED,
    STEP,
    TELL,
    UNSTARTED,
    WITHDRAWN,
    RunHeader,
    RunTurn,
    last_turn,
    read_header,
    stored,
)
from zactor.workflows.limits import (
    ARRIVALS_SIZE_MAX,
    FULL,
    SIGNALS_SIZE_MAX,
    HistoryFull,
    SentAmounts,
    TurnFull,
)
from zactor.workflows.messages import GetResult, ResumeRun, RunAlarm, RunEnded, RunParked, RunStatus
from zactor.workflows.outputs import HandlerFull, count_outputs, encoded_outputs
from zactor.workflows.retrying import failure_text, look_ahead, place_of_failure, reopen
from zactor.workflows.run_values import RunValues
from zactor.workflows.turns import answer_turn, outcome_of, row_of, step_turn, time_turn

SIGNALS_MAX = 10_000
"""Signals that wait for their `receive`, as in a mailbox."""

TURNS_MAX = 256
"""Turns of a run in one handler. The rest follows by its timer, so that other entities of its shard do not wait."""

SHORT_TURNS = 32
"""A run with at most so many turns leaves the memory while it waits for a signal or for a long time.

One that keeps getting signals stays there when more than so many wait.
"""

TURN_COMMITTED = "run_went_on"
"""The debug event after the commit of each turn."""

DIFFERS = "the run "
"""The beginning of the error of a run that is parked since it differs from its history."""

_NEVER = 1 << 63


class RunDriver:
    """One handler of the entity of a run."""

    __slots__ = (
        "_arrivals",
        "_context",
        "_entity",
        "_execution",
        "_failure",
        "_given",
        "_goes_on",
        "_is_reloaded",
        "_is_retry",
        "_now_ns",
        "_overdue",
        "_sent",
        "_state",
        "_values",
        "header",
    )

    def __init__(self, entity: Any, context: Any = None) -> None:
        self._entity = entity
        self._context = context or entity._cell.durable.stepping()
        self._state: dict[str, Any] = vars(entity)
        self.header = read_header(self._state[HEADER]) if HEADER in self._state else RunHeader()
        self._values = RunValues(self._context, self._state, self.header.status)
        self._now_ns: int = max(entity._cell.kernel.hlc, self.header.signals) & WALL_MASK  # it never goes back
        self._arrivals = Backlog()
        self._sent: SentAmounts | None = None
        self._goes_on = self._is_reloaded = self._is_retry = False
        self._overdue: tuple[int, ...] = ()  # the numbers of commands whose timeouts count last
        self._execution: Execution | None = None
        self._failure: BaseException | None = None
        self._given: set[CommandPromise] = set()  # the steps that this handler has seen to

    # --- inputs
    def start(self, message: Message[Any]) -> None:
        """Begin the run, unless this key has one."""
        if type(message) not in self._entity._first:
            expected = " or ".join(each.__name__ for each in self._entity._first) or "no message, since it has no `run`"
            raise Refused(
                f"a run of {type(self._entity).__name__} begins with {expected}, not {type(message).__name__}"
            )
        if self.header.status == UNSTARTED:
            body = stored_value(message, type(message).__name__)
            self.header.status = RUNNING
            self.header.started_ns = self._now_ns
            self._context.cell.measured().count("runs_started", 1)
            self._renew()
            self.take(BeginArrival(body))

    def signal(self, message: Message[Any]) -> None:
        """Keep a signal until a `receive` takes it. One that comes before the start waits for the `retention`."""
        header = self.header
        name = type(message).__name__
        if header.status in ENDED:
            raise RunEnded(f"{self._context.name} has ended, so it takes no {name}")
        body = stored_value(message, name)
        waiting = self._state.get(SIGNALS, {})
        may_be_large = self._context.size + len(body) > SIGNALS_SIZE_MAX  # else nobody needs to add up the signals
        is_full = may_be_large and sum(map(len, waiting.values())) + len(body) > SIGNALS_SIZE_MAX
        execution = self._load() if (len(waiting) > SHORT_TURNS or is_full) and header.status == RUNNING else None
        is_awaited = execution is not None and any(message.wire in each.details for each in execution.receiving)
        if (len(waiting) >= SIGNALS_MAX or is_full) and not is_awaited:  # else the run could never take the others
            amount = f"{SIGNALS_SIZE_MAX >> 20} MiB of" if is_full else f"{SIGNALS_MAX:,}"
            raise Overloaded(f"{amount} signals wait for {self._context.name} already")
        self._values.note_signal(body)
        header.signals = max(header.signals + 1, self._now_ns)  # its number is its time: see `backlog.py`
        self._table(SIGNALS)[header.signals, message.wire] = body
        if header.status == UNSTARTED:
            self._set_alarm(self._now_ns + self._entity.retention)
        if execution is None or is_awaited:
            self.take()
        else:  # a turn would look at all signals that wait, and drop the run from memory with them
            self._state[HEADER] = stored(header)

    def cancel(self) -> None:
        """Raise `Cancelled` in the run, unless that was done before."""
        self._check_started()
        header = self.header
        if header.status in ENDED or header.is_cancelled:
            return
        header.is_cancelled = True
        if header.status == PARKED and header.error.startswith(FULL) and self._state[HISTORY]:
            self._context.unpark(ResumeRun)  # no retry could get it further, and its cancellation has a reserve
            self._unpark()
        self.take(CancelArrival())

    def erase(self) -> bool:
        """Give the run up, without its code. Return whether anything was stored."""
        context = self._context
        if (sender_name(context.cell.kernel.current) or "")[:1] != "@":
            raise Forbidden(f"only a command may erase {context.name}")
        for asker, key in self._state.get(ASKERS, ()):
            context.tell(Ref(asker), failure_of(key, NoSuchEntity(f"{context.name} was erased before its end")))
        self._unload()
        context.erase()
        return bool(context.is_stored)

    def alarm(self) -> None:
        """Do what is due."""
        header = self.header
        if self._context.timers.cancel(header.alarm):  # this one was parked, and the run has set another one since
            header.alarm = self._context.timers.after(header.alarm_ns - self._now_ns, RunAlarm())
            self._state[HEADER] = stored(header)
            return
        self._now_ns = max(self._now_ns, header.alarm_ns)  # the wall clock may have been set back
        header.alarm = header.alarm_ns = 0
        if header.status in ENDED and ASKERS in self._state:
            self._answer_askers()
            self._state[HEADER] = stored(header)
        elif header.status in (UNSTARTED, *ENDED):
            if header.status == UNSTARTED:
                self._warn_of_signals()
            self._unload()
            self._context.erase()
        else:
            self.take(is_watchdog=True)

    def resume(self) -> None:
        """Go on with a parked run. Raises its error if it does not get one turn further."""
        if self.header.status == PARKED:
            turns = len(self._state[HISTORY])
            self._unpark()
            self._is_retry = True
            self.take(is_watchdog=True)
            if self._failure is not None and turns == len(self._state[HISTORY]):
                raise self._failure

    def _unpark(self) -> None:
        self.header.status = RUNNING
        self.header.error = self.header.place = ""

    def excuse(self, attempts: dict[str, int]) -> None:
        """Note attempts that a stop has left, or that have given up. The watchdog makes them again."""
        runner = self._context.step_runner()
        for key, attempt in attempts.items():
            runner.forget(key, attempt)  # as an effect it would store an entity that was erased
        if self.header.status == RUNNING:
            self._state.setdefault(LOSSES, {}).update(dict.fromkeys(attempts, EXCUSED))
            self._unload()  # the replay makes the arguments again that they have used up

    def take_result(self, arrival: RunArrival, key: str, attempt: int) -> None:
        """Take the end of an attempt or an answer."""
        runner = self._context.step_runner()
        if self.header.status in (RUNNING, PARKED):
            self._context.effect(runner.forget, key, attempt)
            self.take(arrival)
        else:
            runner.forget(key, attempt)  # as an effect it would store an entity that was erased

    def take(self, arrival: RunArrival | None = None, *, is_watchdog: bool = False) -> None:
        """Let the run go on as far as it can."""
        header = self.header
        arrivals = self._arrivals
        if ARRIVALS in self._state and header.status == RUNNING:
            arrivals.read(self._state.pop(ARRIVALS))
        if arrival is not None:
            arrivals.append(Arrived(self._now_ns, arrival))
        self._goes_on = True
        while self._goes_on and header.status == RUNNING and (execution := self._load()) is not None:
            self._goes_on = False
            self._advance(execution, is_watchdog or self._is_reloaded)
        if arrivals and header.status in (RUNNING, PARKED):
            self._keep_arrivals()
        if (header.status != UNSTARTED or header.signals) and (content := stored(header)) != self._state.get(HEADER):
            self._state[HEADER] = content

    def _keep_arrivals(self) -> None:
        self._values.note_arrivals(each.arrival for each in self._arrivals)
        for arrival in self._arrivals.write(self._table(ARRIVALS), self._context.size):
            because = f"{ARRIVALS_SIZE_MAX >> 20} MiB of results wait for {self._context.name} already"
            if isinstance(arrival, AnswerArrival):
                self._context.park(arrival.message, f"{because}; retry the run, and then this answer")
            elif isinstance(arrival, StepArrival):  # the watchdog makes the step again when the run goes on
                self._log("warning", "step_result_not_kept", step=arrival.message.step, because=because)

    # --- turns
    def _load(self) -> Execution | None:
        """Return the execution in memory, or replay it. None: the run differs, and is parked."""
        execution: Execution | None = self._context.memory
        if execution is None:
            self._context.note_waiting(is_waiting=True)  # also for a run that was restored from a copy
            execution = self._context.memory = new_execution(self._entity, self._context.name, self.header.nonce)
            if not self._state[HISTORY]:
                execution.calls.key_format = self._context.key_format()
            try:
                self._values.check()
                with events.muted():
                    execution.replay(self._state[HISTORY].values())
            except RunDiffers as differs:
                self._park(differs, f"{DIFFERS}{differs}", differs.place)
                return None
        self._now_ns = max(self._now_ns, execution.now_ns)
        self._execution = execution
        return execution

    def _advance(self, execution: Execution, is_watchdog: bool) -> None:
        """Take arrivals, awaited signals and due times, always the earliest."""
        arrivals = self._arrivals
        for _ in range(TURNS_MAX):
            due = execution.next_due()
            due_ns = due.due_ns if due is not None and due.due_ns <= self._now_ns else _NEVER
            if due is not None and due.number in self._overdue:
                due_ns = self._now_ns
            signal = self._awaited_signal(execution) if execution.receiving else None
            signal_ns = _NEVER if signal is None else signal[1][0] & WALL_MASK
            if arrivals and arrivals[0].at_ns <= due_ns and arrivals[0].at_ns <= signal_ns:
                arrived = arrivals.popleft()
                if (turn := self._turn_of(execution, arrived.arrival)) is not None:
                    self._turn(execution, turn, arrived=arrived)
            elif signal is not None and signal_ns <= due_ns:
                promise, row = signal
                self._turn(execution, RunTurn(self._now_ns, RETURNED, promise.number, self._state[SIGNALS][row]), row)
            elif due is not None and due_ns != _NEVER:
                self._elapse(execution, due)
            else:
                self._watch(execution, due, is_watchdog)
                return
            if self._execution is None:
                break
        if self.header.status == RUNNING and not self._goes_on:
            self._set_alarm(self._now_ns)

    def _turn_of(self, execution: Execution, arrival: RunArrival) -> RunTurn | None:
        """Return the turn for an arrival, or None if the run does not wait for it."""
        if isinstance(arrival, StepArrival):
            return step_turn(execution, arrival.message, self._now_ns)
        if isinstance(arrival, BeginArrival):
            return RunTurn(self._now_ns, STARTED, 0, arrival.body)
        if isinstance(arrival, CancelArrival):
            # Code that has ended cannot get it. The next history does, if there is one: see `_end`.
            return None if execution.has_ended else RunTurn(self._now_ns, CANCELLED, ALL_STEPS, b"")
        promise = execution.keyed.get(arrival.key if isinstance(arrival, AskAgainArrival) else arrival.message.key)
        if promise is not None and isinstance(arrival, AnswerArrival):
            return answer_turn(promise, arrival.message, self._now_ns)
        if promise is not None:
            self._ask(promise, wrapped(promise.details))
        return None

    def _awaited_signal(self, execution: Execution) -> tuple[CommandPromise, Any] | None:
        for signal in self._state.get(SIGNALS, ()):
            for promise in execution.receiving:
                if signal[1] in promise.details:
                    return promise, signal
        return None

    def _elapse(self, execution: Execution, promise: CommandPromise) -> None:
        if promise.command.sort == STEP:
            execution.end_pause(promise)
            if promise.key in self._state.get(LOSSES, ()):  # the pause was over before the replay
                self._attempt_again(promise)
            else:
                self._state.setdefault(LOSSES, {})[promise.key] = 0
                self._attempt(promise)
        else:
            self._turn(execution, time_turn(promise, self._now_ns))

    def _turn(self, execution: Execution, turn: RunTurn, signal: Any = None, arrived: Arrived | None = None) -> None:
        """Do a turn, which may take a `signal` or an arrival. One that fails does not happen, and leaves these."""
        try:
            execution.turn(turn)
            main = execution.main
            assert main is not None
            if main.is_done:
                turn.outcome = outcome_of(type(self._entity), main.value, main.error)
            elif execution.cleanups:
                execution = self._look_ahead(execution, turn)
                if execution.main is not main:
                    raise execution.main.error  # type: ignore[misc,union-attr]
            row = row_of(execution, turn)
            if encoded := encoded_outputs(execution):
                self._sent = count_outputs(execution, encoded, self._sent)
        except (Exception, SystemExit) as error:
            if arrived is not None and turn.event != RETRYING:
                self._arrivals.appendleft(arrived)
            self._fail(execution, turn, error, has_waited=arrived is not None and arrived.has_waited)
            return
        self._state[HISTORY][execution.turns - 1] = row
        self._values.note_turn(turn, has_failed=main.error is not None)
        execution.size += len(row)
        self._state.pop(LOSSES, None)
        if signal is not None:
            del self._state[SIGNALS][signal]
        if self._context.cell.kernel.log_debug:
            self._log_commit(execution, turn)
        if execution.outputs:
            self._send(execution, encoded)
        if execution.abandoned:
            self._withdraw(execution.abandoned, at_once=turn.event == CANCELLED)
        if main.is_done:
            self._end(main.error, has_got_cancel=execution.is_cancelled)
        elif turn.event == RETRYING and execution.open[turn.number].details.streams:
            self._check_streams(execution.open[turn.number], turn.body.decode())

    def _look_ahead(self, execution: Execution, turn: RunTurn) -> Execution:
        """Return the execution to go on with: another one if an error leaves `run` after the cleanups of this turn."""
        errors = [(each.command.place, type(each.error)) for each in execution.new_errors if each.error is not None]
        sort = execution.cleanups[0].command.place, *errors
        if sort in execution.caught or all(issubclass(kind, Refused) for _, kind in errors):
            return execution
        ahead = new_execution(self._entity, self._context.name, self.header.nonce)
        error = look_ahead(ahead, self._state[HISTORY].values(), turn)
        if error is None or isinstance(error, Refused):
            execution.caught.add(sort)
            ahead.close()
            return execution
        self._unload()
        self._context.memory = ahead
        return ahead

    def _check_streams(self, step: CommandPromise, error: str) -> None:
        """Park the run before the next attempt of a step, if the last one has used up an argument."""
        call = step.details
        kernel = self._context.cell.kernel
        used = call.used_up(may_run_on=error.startswith(TimeoutError.__name__))
        index = -1 if used is None else call.streams.index(used)
        if kernel.tap is not None:  # a replay has no attempts
            index = kernel.tap.reading(self._context.cell, index)
        if index >= 0:
            what = f"its argument {call.describe(call.streams[index])} is used up for the next attempt"
            hint = "give the step a list or a path; a retry makes the argument again if `run` has made it"
            self._park(
                None, f"the step {step.command.name} has failed, and {what}: {hint}. {error}", step.command.place
            )

    # --- effects
    def _send(self, execution: Execution, encoded: dict[int, WrappedValue]) -> None:
        outputs = execution.outputs
        execution.outputs = []
        for promise in outputs:
            sort = promise.command.sort
            if sort == STEP:
                self._attempt(promise)
            elif sort == ASK:
                self._ask(promise, encoded[promise.number])
            elif sort == TELL:
                self._context.tell(*promise.details)
            else:
                self._context.publish(*promise.details)

    def _attempt(self, step: CommandPromise) -> None:
        context = self._context
        function, values, named = step.details.for_attempt(self._entity)
        self._given.add(step)
        job = StepJob(
            context.name,
            context.post,
            step.command.name,
            step.key,
            step.attempt,
            function,
            values,
            named,
            step.details.options.timeout_ns,
        )
        context.effect(context.step_runner().add, job)

    def _attempt_again(self, step: CommandPromise) -> None:
        """Make sure that an attempt runs, unless it may be what ends the process again and again."""
        context = self._context
        name = step.command.name
        before = self._state.get(LOSSES, {}).get(step.key, 0)
        losses = context.step_runner().losses_after(context.name, name, step.key, before)
        self._given.add(step)
        if losses == KILLS:
            self._park(None, killer_text(name), step.command.place)
            return
        if losses != before:
            self._state.setdefault(LOSSES, {})[step.key] = losses
        if losses != HELD:
            self._attempt(step)

    def _withdraw(self, steps: list[CommandPromise], *, at_once: bool) -> None:
        """Cancel the steps that are still abandoned. Unless `at_once`, one that has a place begins with its commit."""
        context = self._context
        runner = context.step_runner()
        for step in dict.fromkeys(steps):
            if step.is_abandoned and not step.is_done:
                if at_once:
                    context.effect(runner.withdraw, step.key)
                else:
                    context.effect(context.hold, _withdraw_if_abandoned, runner, step)

    def _ask(self, promise: CommandPromise, message: WrappedValue) -> None:
        context = self._context
        target = promise.command.target
        if ":" not in target:  # it may be plain
            self._add_ask(promise, promise.details)
        context.tell(Ref(target), DurableAsk(message=message, asker=context.name, key=promise.key))

    def _add_ask(self, promise: CommandPromise, message: Message[Any] | None) -> None:
        context = self._context
        command = promise.command
        job = StepJob(context.name, context.post, command.name, promise.key, 1, message, target=command.target)
        job.timeout_ns = max(0, command.span_ns)
        context.effect(context.step_runner().add, job)

    def _watch(self, execution: Execution, due: CommandPromise | None, is_watchdog: bool) -> None:
        """Set the timer of a run that waits. As the watchdog, begin again what a crash has lost."""
        alarm_ns = 0 if due is None else due.due_ns
        if execution.in_flight:
            for promise in list(execution.in_flight) if is_watchdog else ():
                if promise.command.sort != STEP:
                    self._add_ask(promise, None)
                elif promise not in self._given:
                    self._attempt_again(promise)
                if self._execution is None:
                    return
            span_ns = max(WATCHDOG_NS_MIN, min(self._now_ns - execution.now_ns, WATCHDOG_NS_MAX))
            watchdog_ns = min(self.header.alarm_ns or 1 << 63, self._now_ns + span_ns)
            alarm_ns = min(alarm_ns or watchdog_ns, watchdog_ns)
        self._set_alarm(alarm_ns)
        is_long = not alarm_ns or alarm_ns > self._now_ns + WATCHDOG_NS_MIN
        if is_long and not execution.keyed and execution.turns <= SHORT_TURNS:
            self._context.release()

    def _set_alarm(self, due_ns: int) -> None:
        header = self.header
        timers = self._context.timers
        if due_ns != header.alarm_ns:
            if header.alarm:
                timers.cancel(header.alarm)
            header.alarm = timers.after(due_ns - self._now_ns, RunAlarm()) if due_ns else 0
            header.alarm_ns = due_ns

    # --- ends
    def _end(self, error: BaseException | None, *, has_got_cancel: bool) -> None:
        header = self.header
        self._unload()
        if isinstance(error, ContinueAsNew):
            self._renew()
            header.is_cancelled &= not has_got_cancel
            self._arrivals.clear()
            self._arrivals.append(Arrived(0, BeginArrival(error.args[0])))
            if header.is_cancelled:
                self._arrivals.append(Arrived(0, CancelArrival()))
            return
        header.status = DONE if error is None else REFUSED if isinstance(error, Refused) else WITHDRAWN
        header.ended_ns = self._now_ns
        self._context.note_waiting(is_waiting=False)
        self._warn_of_signals()
        if header.status == REFUSED and error is not None:
            self._log_refusal(error)
        self._context.cell.measured().count(f"runs_{header.status}", 1)
        self._context.effect(self._context.wake_askers)
        self._answer_askers()

    def _log_refusal(self, error: BaseException) -> None:
        """Log why the run was refused, when that is durable: often nobody waits for its result.

        The event does not pass the tap. Older recordings lack it, and their replay would differ.
        """
        context = self._context
        kernel = self._context.cell.kernel
        reason = readable(Secret.masked(f"{type(error).__name__}: {error}"))[:1000]
        fields = stamps(kernel.hlc, kernel.current) | {"key": context.key, "error": reason}
        context.effect(context.hold, kernel.world.log, "info", context.cell.name, "run_refused", fields)

    def _warn_of_signals(self) -> None:
        if signals := self._state.get(SIGNALS):
            names = sorted({wire.rpartition(".")[2] for _, wire in signals})
            self._log("warning", "signals_not_received", count=len(signals), signals=names)

    def _renew(self) -> None:
        """Begin a history. The time is a part of its nonce, since a state that was restored draws the same numbers."""
        context = self._context
        lot = f"{context.name} {self._now_ns} {self.header.nonce} {context.rng().getrandbits(64)}"
        self.header.nonce = hashlib.blake2b(lot.encode(), digest_size=10).hexdigest()
        self._table(HISTORY).clear()

    def _fail(self, execution: Execution, turn: RunTurn, error: BaseException, *, has_waited: bool) -> None:
        """Park the run for a turn that has failed, unless it can go on without that turn."""
        cause = execution.call_of_error(error)
        woken = execution.woken
        is_reopened = cause is not None and reopen(execution, cause, self._state[HISTORY], self._arrivals)
        is_full = isinstance(error, HistoryFull | TurnFull)
        is_timeout = woken is not None and woken.error is error and woken.command.span_ns != NO_TIME
        if isinstance(error, HandlerFull):
            self._unload()
        elif (is_full and turn.event not in (STARTED, CANCELLED) and self._arrivals.advance_cancellation()) or (
            is_reopened and (has_waited or self._is_retry)
        ):
            self._reload()
        elif is_timeout and self._is_retry and turn.number not in self._overdue:
            # The code cannot go on with this timeout, so a signal or an answer that came late may count.
            self._overdue += (turn.number,)
            self._reload()
        else:
            if is_full:
                self._context.effect(self._context.step_runner().withdraw_waiting, self._context.name)
            self._park(error, failure_text(execution, error), place_of_failure(execution, turn, error))

    def _reload(self) -> None:
        """Go on in this handler, with a replay."""
        self._unload()
        self._goes_on = self._is_reloaded = True
        self._given.clear()

    def _park(self, error: BaseException | None, because: str, place: str) -> None:
        header = self.header
        self._unload()
        self._failure = error
        header.status, header.error, header.place = PARKED, readable(Secret.masked(because))[:1000], place
        self._set_alarm(0)
        self._state.pop(LOSSES, None)
        is_own = not isinstance(error, RunDiffers)
        more = {"exc_info": error} if is_own and error is not None else {}
        self._log("error", "run_parked", error=header.error, place=place, **more)
        self._context.park(ResumeRun(), f"{place}: {header.error}" if place and is_own else header.error)
        self._context.effect(self._context.wake_askers)

    def _unload(self) -> None:
        if self._context.memory is not None:
            self._context.memory.close()
        self._context.memory = self._execution = None

    # --- answers
    def status(self) -> RunStatus:
        """Answer `GetStatus`."""
        self._check_started()
        return status_of(self.header, last_turn(self._state[HISTORY]))

    def result(self, asked: type[Message[Any]] = GetResult) -> Any:
        """Answer `GetResult`, or the first message. Raises `NotYet` for an asker that is to wait."""
        self._check_started()
        header = self.header
        name = self._context.name
        asker = self._context.asker
        if header.status in ENDED:
            self._values.check()
            return result_of(name, header.status, self._state[HISTORY])
        if asker is not None:
            add_asker(name, self._table(ASKERS), asker, asked)
            self.probe(((asker.asker, asker.key),))
        elif header.status == PARKED:
            at = f" at {header.place}" if header.place else ""
            raise RunParked(f"{name} is parked{at}, see `zactor lost`: {header.error}")
        raise NotYet(f"{name} has not ended")

    def probe(self, path: AskPath) -> None:
        """Follow the asks of this run, if the last ask of a path waits for it."""
        if self.header.status == RUNNING and path[-1] in self._state.get(ASKERS, ()):
            execution = self._load()
            self._state[HEADER] = stored(self.header)
            if execution is not None:
                follow_asks(self._context, execution, path)

    def _answer_askers(self) -> None:
        """Answer the workflows that wait for the end. The timer brings those that are left, and then the erasure."""
        if askers := self._state.get(ASKERS):
            answer_askers(self._context, askers, self.result, SentAmounts(self._sent))
        if not askers:
            self._state.pop(ASKERS, None)
        self._set_alarm(self._now_ns if askers else max(self._now_ns, self.header.ended_ns + self._entity.retention))

    def _check_started(self) -> None:
        if self.header.status == UNSTARTED:
            raise NoSuchEntity(f"there is no run {self._context.name}: it was not started, or its retention is over")

    def _table(self, name: str) -> Table[Any, Any]:
        if name not in self._state:
            self._state[name] = Table()
        table: Table[Any, Any] = self._state[name]
        return table

    def _log_commit(self, execution: Execution, turn: RunTurn) -> None:
        context = self._context
        has_result = turn.event in (RETURNED, RAISED)
        fields = {"key": context.key, "turn": execution.turns, "waits_for": turn.waits_for, "place": turn.place}
        if has_result and execution.woken is not None and execution.woken.command.sort == STEP:
            fields["idempotency_key"] = execution.woken.key
        context.effect(context.hold, context.cell.kernel.log, "debug", context.cell, TURN_COMMITTED, fields)

    def _log(self, level: Any, event: str, **fields: Any) -> None:
        cell = self._context.cell
        cell.kernel.log(level, cell, event, fields)


def new_execution(entity: Any, address: str, nonce: str) -> Execution:
    """Return an execution on a new object, with the settings and links of an entity and its own containers."""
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


def _withdraw_if_abandoned(runner: StepRunner, step: CommandPromise) -> None:
    if step.is_abandoned:  # a later turn of the same commit may have awaited it again
        runner.withdraw(step.key)


def status_of(header: RunHeader, last: RunTurn | None) -> RunStatus:
    """Return the status of a run by its header and the last row of its history."""
    place = header.place
    waits_for = ""
    error = header.error
    if header.status == RUNNING and last is not None:
        place = last.place
        waits_for = last.waits_for
    elif header.status == REFUSED and last is not None:
        error = error_text(last.outcome)
    return RunStatus(header.status, place, waits_for, header.started_ns, header.ended_ns, error)
