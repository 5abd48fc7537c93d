"""An execution is one run in memory: the run's tasks and open commands. Pure.

Python cannot store a coroutine. So a run comes back by a replay: the code runs again, and gets the stored events. That
goes wrong if the live code has seen anything that the rows lack. So each value is decoded from a row, also in the
live turn, and each turn runs the loop until all tasks wait.

An execution has no effects. A live turn leaves the commands in the row, and the messages in `outputs`.
A replayed turn compares the new commands with the stored commands. Read `turn`, `command`, and then `replay`.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Collection, Iterable
from itertools import zip_longest
from threading import get_ident
from typing import TYPE_CHECKING, Any, TypeVar, cast

from zactor.kernel import events
from zactor.message import Message, Ref
from zactor.sansio.loop.driven import EXITS_MAX
from zactor.sansio.loop.tasks import LoopCallback, LoopTask
from zactor.stateful.durable.stored_errors import error_from
from zactor.stateful.feeds.messages import stored_item
from zactor.stateful.introspection.user_code import is_cleaning_up, place_of
from zactor.stateful.workflows.arguments import StepCall
from zactor.stateful.workflows.awaiting import Branch, CommandPromise, Promise, Race
from zactor.stateful.workflows.calls import TO_RUN, Call, ExecutionPlan, RunCalls, origin_of
from zactor.stateful.workflows.capacity import RESERVE_ENTRIES, RESERVE_SIZE, RESULTS_SIZE_MAX, history_full
from zactor.stateful.workflows.differences import RunDiffers, UnreadableRun
from zactor.stateful.workflows.ending import ContinueAsNew, RunEnding, leaves_of, run_to_end
from zactor.stateful.workflows.former_runs import replay_limit
from zactor.stateful.workflows.history import (
    ALL_STEPS,
    ASK,
    CANCELLED,
    ENTRIES_MAX,
    NO_TIME,
    PATCH,
    PYTHON_MARK,
    RECEIVE,
    RETRYING,
    RETURNED,
    SIZE_MAX,
    SLEEP,
    STARTED,
    STEP,
    TIMEOUT,
    WRITER_MARK,
    RunCommand,
    RunTurn,
    read_turn,
    shorten_functions,
)
from zactor.stateful.workflows.python_marks import THIS_VERSION
from zactor.stateful.workflows.rename_advice import advice_on_renames
from zactor.stateful.workflows.result_types import misfit_of
from zactor.stateful.workflows.run_loop import RunLoop, TurnInterrupted
from zactor.telemetry.current import entered
from zactor.telemetry.replayed import ReplayedCode, replayed_code
from zactor.topics import Topic
from zactor.values.storing.stored import dumps, loads
from zactor.values.wire.notes import own_size

if TYPE_CHECKING:
    from zactor.stateful.workflows.workflow import Workflow

T = TypeVar("T")

CLEANUPS_MAX = 100
"""Awaits in `finally` blocks that a look ahead skips for each task. With more, the error counts as caught."""

STUCK = "nothing but a cancellation"
"""The beginning of the `waits_for` of a run whose tasks only wait for each other."""

_THIS_PYTHON = f"{PYTHON_MARK}{THIS_VERSION}"

_LONG = "$long "
"""The beginning of the mark that says from which command on `should_continue_as_new` is true."""


class Execution:
    """One run of `workflow`, which is an object for this execution alone. Others only read the fields."""

    # Beyond 30 attributes in its `__dict__`, Python would give each waiting run its own keys: 1.6 KB.
    __slots__ = (
        "__weakref__",
        "_cleaning_tasks",
        "_commands",
        "_emitted",
        "_exits",
        "_given",
        "_is_long",
        "_is_unloaded",
        "_marks",
        "_parts",
        "_patches",
        "_python",
        "_recorded",
        "_rng",
        "_streams",
        "abandoned",
        "address",
        "awaited",
        "calls",
        "cancelled",
        "cleanups",
        "ending",
        "failed",
        "in_flight",
        "is_cancelled",
        "is_closed",
        "is_for_queries",
        "is_live",
        "keyed",
        "kind",
        "length",
        "loop",
        "main",
        "new_errors",
        "nonce",
        "now_ns",
        "numbers",
        "open",
        "outputs",
        "race",
        "receiving",
        "resumed_turn",
        "size",
        "spans",
        "times",
        "turns",
        "unseen_errors",
        "woken",
        "workflow",
    )  # fmt: skip

    def __init__(self, workflow: Workflow, address: str, nonce: str, plan: ExecutionPlan = TO_RUN) -> None:
        self.loop = RunLoop(self, workflow.__module__)
        self.workflow: Workflow | None = workflow  # until `close`
        self.kind = type(workflow)
        self.address = address
        self.nonce = nonce
        workflow._execution = self
        self.calls = RunCalls(workflow, address, nonce, plan)
        self.is_live = False
        self.is_closed = False
        self._is_unloaded = False  # `close` was called; Python's own cleanup sets only `is_closed`
        self.is_for_queries = plan.is_for_queries
        self.is_cancelled = False  # its code has got `Cancelled`
        self.ending = RunEnding()
        self.now_ns = 0
        self.turns = 0
        self.resumed_turn = 0  # the last turn that has awaited a failing step again, after abandoning it
        self.numbers = 0  # the number of the next command
        self.length = 0  # entries of the history: commands and failed attempts
        self.size = 0
        self._exits = 0  # exceptions that were raised to end the code, up to `EXITS_MAX`
        self.main: Branch | None = None
        self.spans: ReplayedCode | None = None  # for the spans that the user's code opens, if the run has a trace
        self.woken: CommandPromise | None = None  # the last one that has got its result
        self.race: Race | None = None  # decided in this turn, and still among the waiters of its losers
        self.open: dict[int, CommandPromise] = {}  # by number: all without a result
        self.keyed: dict[str, CommandPromise] = {}  # the steps and asks among them
        self.awaited: dict[CommandPromise, None] = {}  # without the timeouts of asyncio
        self.receiving: dict[CommandPromise, None] = {}
        self.in_flight: dict[CommandPromise, None] = {}  # steps and asks that a crash could lose
        self.outputs: list[CommandPromise] = []  # the steps and messages of this turn
        self._emitted: list[bytes] | None = None  # the items of this turn, if it is live
        self.abandoned: list[CommandPromise] = []  # steps, in this turn
        self.cancelled: list[CommandPromise] = []  # steps whose `cancel` was called; some may have ended
        # Steps and asks that have failed, each with the index of the turn that has its error:
        self.failed: dict[CommandPromise, int] = {}
        self.unseen_errors: dict[CommandPromise, int] = {}  # the code has not got it
        self.new_errors: dict[CommandPromise, int] = {}  # the code has got it in this turn, and not before
        self.cleanups: list[CommandPromise] = []  # commands of this turn by `finally` blocks that such an error passes
        self._cleaning_tasks: list[int] = []  # the numbers of the tasks that such blocks have made
        self._parts: dict[type, Any] = {}  # see `part`
        self._streams: dict[int, StepCall] = {}  # the steps that have got streams, by the streams' ids
        self._python = ""  # the last `PYTHON_MARK`
        self._is_long = False
        self.times: list[tuple[int, int]] = []  # a heap of due times with numbers; some are outdated
        self._commands: list[RunCommand] = []  # of this turn
        self._recorded: list[RunCommand] = []  # of the row that is replayed
        self._marks: list[str] = []  # of the same
        self._given = 0  # commands of this turn, without marks: the index into `_recorded`
        self._patches: dict[str, bool] = {}
        self._rng: random.Random | None = None

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        assert not self.is_live, "an execution is live only during a turn"
        if self.is_closed or self.is_for_queries:
            return
        if self.loop.failure is not None:  # a step has touched the run's tasks, so the next turn parks the run
            return
        assert self.main is None or not self.main.is_done, "an execution is dropped at the end of its run"
        assert not self.outputs, "the commands of a stored turn are carried out"
        assert not self._emitted, "the items of a stored turn go to the feed"
        assert self.numbers <= self.length, "each command is an entry of the history"
        assert self.ending.has_returned or not self.ending.has_ended, "a run ends only after its `run` has returned"
        promises = set(self.open.values())
        assert self.receiving.keys() <= self.awaited.keys() <= promises, "only open commands are awaited"
        calls = {each.key: each for each in promises if each.command.sort <= ASK}
        assert self.keyed == calls, "a result finds each open step or ask, and no other"
        assert self.in_flight.keys() <= set(calls.values()), "only open steps and asks are in flight"
        assert self.unseen_errors.keys() <= self.failed.keys(), "only a failed call has an unseen error"
        assert all(each.key for each in self.failed), "only steps and asks count as failed calls"
        assert self.race is None, "a decided race leaves its losers at the end of its turn"
        assert not self.loop.warnings, "the warnings of a stored turn are logged"
        times = set(self.times)
        for promise in promises:
            self._assert_goes_on(promise, has_time=(promise.due_ns, promise.number) in times)

    def _assert_goes_on(self, promise: CommandPromise, *, has_time: bool) -> None:
        assert not promise.is_done, "a command with a result is not open"
        assert promise.waiters or promise not in self.awaited, "an awaited command has a waiter"
        if promise.command.sort == RECEIVE:
            assert (promise in self.receiving) == bool(promise.waiters), "a signal goes only to an awaited `receive`"
        if promise.waiters and promise.command.name != TIMEOUT:
            assert promise in self.awaited, "a command is awaited until its last waiter has left"
        if promise.is_abandoned:
            assert promise.command.sort == STEP, "only a step is abandoned"
            assert not promise.waiters, "an awaited step is not abandoned"
            assert not promise.is_cancelled, "a cancelled step is not abandoned, since its end must come"
            assert promise not in self.in_flight, "the watchdog does not repeat an abandoned step"
        elif promise.command.sort == STEP:
            assert (promise in self.in_flight) != has_time, "a wanted step is either in flight or in a pause"
        elif promise.waiters and promise.due_ns != NO_TIME:
            assert has_time, "each awaited time will come"

    def outside_wait(self) -> tuple[str | None, str]:
        """Return the arguments of `Witness.run_waits`: the signals that alone can wake the run, and where it waits."""
        awaited = [each for each in self.open.values() if each.waiters]
        if any(each.command.sort != RECEIVE or each.due_ns != NO_TIME for each in awaited):
            return None, ""
        signals = sorted({wire.rpartition(".")[2] for each in awaited for wire in each.wires})
        places = () if signals else self.loop.places_of(list(self.loop.tasks.values()))
        return " or ".join(signals), ", ".join(places)

    # --- turns
    def replay(self, rows: Iterable[bytes], *, is_end: bool = False) -> None:
        """Go through a history, or with `is_end` through the last row of an ended run. Raises `RunDiffers`."""
        with events.muted():  # the live turns have logged all
            for row in rows:
                self._replay_row(row, is_end=is_end)

    def _replay_row(self, row: bytes, *, is_end: bool) -> None:
        turn = read_turn(row)
        self._recorded = [each for each in turn.commands if each.sort != PATCH]
        if turn.commands and turn.commands[-1].name.startswith(WRITER_MARK):
            writer = turn.commands.pop()
            if self.calls.purpose != "rewrite":
                self.calls.pythons.read(writer)
        self._marks = [each.name for each in turn.commands if each.sort == PATCH]
        for mark in self._marks:
            if mark.startswith(PYTHON_MARK):
                self._python = mark
            elif not self._patches.setdefault(mark, True):  # the mark also answers a call that comes later now
                advice = (
                    "leave the original call of `patched` where it was, and use another name in the call that now "
                    "comes before it"
                )
                did = f'got True from `patched("{mark}")`'
                raise RunDiffers(did, "", "asks earlier, and gets False", "", advice=advice)
        try:
            self._take(turn)
            self._compare(turn, is_end=is_end)
        except ValueError as problem:
            raise RunDiffers("stored a value", "", f"cannot read it: {problem}", "") from None
        except RunDiffers as differs:
            if self._python in ("", _THIS_PYTHON):
                differs.name_pythons(self.calls.pythons.others)
            else:
                differs.name_pythons((self._python.removeprefix(PYTHON_MARK),), "may order tasks otherwise")
            raise
        if self.calls.purpose == "rewrite":
            self.calls.pythons.add_mark(turn.commands)
        self.size += own_size(row)
        self.outputs.clear()

    def turn(self, turn: RunTurn) -> None:
        """Do a live turn, and fill in the row. Raises the failures that no code can catch, such as a limit."""
        loop = self.loop
        self.is_live = True
        try:
            self._take(turn)
        finally:
            self.is_live = False
        if loop.failure is not None:
            raise loop.failure
        if loop.uses_asyncio and self._python != _THIS_PYTHON:
            self._python = _THIS_PYTHON
            self._commands.append(RunCommand(PATCH, _THIS_PYTHON, "", ""))
        turn.commands = self._commands
        if self._rng is not None:
            turn.drawn = self._drawn()
        if len(turn.commands) > 1:
            shorten_functions(turn.commands)
        self.calls.pythons.add_mark(turn.commands)
        for promise in self.awaited:  # the oldest one
            command = promise.command
            if len(self.awaited) > 1 and not promise.is_foreground:
                newest = next(reversed(self.awaited))
                command = newest.command if newest.is_foreground else command
            turn.waits_for = command.name if command.sort == STEP else str(command)
            turn.place = command.place
            return
        assert self.main is not None
        if not self.main.is_done:
            _describe_wait(self, turn)

    def _take(self, turn: RunTurn) -> None:
        loop = self.loop
        self.now_ns = turn.at_ns
        self._commands = []
        self._given = 0
        self._rng = None
        self.turns += 1
        if self.new_errors or self.abandoned:
            self.new_errors = {}
            self.cleanups = []
            self._cleaning_tasks = []
            self.abandoned = []
        self.calls.begin_turn(turn, is_live=self.is_live)
        if turn.event == STARTED:
            self._begin(turn)
        elif turn.event == CANCELLED:
            loop.ready.append(LoopCallback(self._cancel, (turn.number == ALL_STEPS,), None))
        elif turn.event == RETRYING:
            self._pause(self.open[turn.number], turn.pause_ns)
        else:
            self._settle(self.open[turn.number], turn)
        loop.run_ready()
        if self.race is not None:
            self.leave_race()
        if loop.new_errors:
            loop.keep_unread()

    def _begin(self, turn: RunTurn) -> None:
        # Libraries keep the tasks of all runs in one table, so each run numbers its tasks from another base.
        origin = origin_of(self.address) if turn.origin is None else turn.origin
        self.loop.first_number = origin << 24
        self.loop.last_task = self.loop.first_number
        self.main = Branch(self, run_to_end(self, loads(turn.body)))
        if entered.get() is not None:
            self.spans = ReplayedCode(self, self.nonce)
            self.main.task.context.run(replayed_code.set, self.spans)

    def _settle(self, promise: CommandPromise, turn: RunTurn) -> None:
        value = loads(turn.body) if turn.event == RETURNED else None
        error = None if turn.event == RETURNED else error_from(turn.body)
        if self.calls.changed_results and error is None:
            self.check_result(turn.number, value)
        self.woken = self.open.pop(turn.number)
        self.keyed.pop(promise.key, None)
        self.awaited.pop(promise, None)
        if self.receiving:
            self.receiving.pop(promise, None)
        self.in_flight.pop(promise, None)
        if promise.step_call is not None and promise.step_call.streams:
            promise.step_call.end_generators()
        if error is not None and promise.key:
            self.failed[promise] = self.turns - 1
            is_seen = promise.waiters and not self.ending.has_ended
            errors = self.new_errors if is_seen else self.unseen_errors
            errors[promise] = self.turns - 1
        promise.settle(value, error)

    def check_result(self, number: int, value: object) -> None:
        """Raise `UnreadableRun` for a result whose declared type has changed, and which lacks the new type."""
        changed = self.calls.changed_results.get(number)
        if changed is None or self.ending.has_ended:  # no code can read it
            return
        if because := misfit_of(str(changed.command), changed.declared.annotation, value):
            raise UnreadableRun(because)

    def end_sleep(self, sleep: CommandPromise) -> None:
        """End a sleep in the turn of another one with the same due time. A replay finds the same ones without a row."""
        del self.open[sleep.number]
        self.awaited.pop(sleep, None)
        sleep.settle(None, None)

    def _cancel(self, all_steps: bool) -> None:
        assert self.main is not None
        if self.ending.has_returned and not self.ending.has_ended:  # the outcome stands, but a task holds up the end
            for task in list(self.loop.tasks.values()):
                task.cancel()
            return
        self.loop.is_cancelled = True
        self.is_cancelled = True
        if all_steps:
            for step in (*self.keyed.values(), *self.unseen_errors):
                if step.command.sort == STEP and not step.waiters:
                    self._abandon(step)
        self.main.task.cancel()

    def _entries_max(self) -> int:
        return ENTRIES_MAX + RESERVE_ENTRIES if self.is_cancelled else ENTRIES_MAX

    def _pause(self, step: CommandPromise, pause_ns: int) -> None:
        if pause_ns != NO_TIME:
            if self.is_live and self.length >= self._entries_max():
                raise history_full(self.address, f"{ENTRIES_MAX:,} entries")
            self.length += 1
            step.attempt += 1
        step.tried_ns = step.tried_ns or self.now_ns
        step.due_ns = self.now_ns + pause_ns
        self.in_flight.pop(step, None)
        heapq.heappush(self.times, (step.due_ns, step.number))

    def skip(self, commands: list[CommandPromise]) -> None:
        """Give some commands and all following `cleanups` the result None. The execution is useless afterwards."""
        self.cleanups = commands
        self.is_live = True
        for _ in range(CLEANUPS_MAX * max(1, len(self.loop.tasks))):
            if not self.cleanups:
                return
            if not (promise := self.cleanups.pop(0)).is_done:
                self._settle(promise, RunTurn(self.now_ns, RETURNED, promise.number, dumps(None)))
                self.loop.run_ready()
                self.leave_race()

    def _compare(self, turn: RunTurn, *, is_end: bool) -> None:
        assert self.main is not None
        if (failure := self.loop.failure) is not None:
            if isinstance(failure, RunDiffers):
                raise failure
            raise RunDiffers("went on", turn.place, f"fails: {failure}", self.loop.failure_place)
        for old, new in zip_longest(self._recorded, self._commands):
            if old is None or new is None or not old.is_same_as(new):
                raise _difference(self, turn, old, new)
        if self.main.is_done != is_end:
            raise _difference(self, turn, None, None)
        if turn.drawn and self._drawn() not in (0, turn.drawn):  # an id that a step was given would be another one
            raise RunDiffers("drew from `self.rng`", "", "draws more or less before it waits", turn.place)

    def _drawn(self) -> int:
        """Return a mark of how far this turn has drawn the random stream; 0 without a draw."""
        if self._rng is None:
            return 0
        _version, words, _gauss = self._rng.getstate()  # the words of the Mersenne Twister, and then its position
        return int(words[0] & 0xFFFF) << 10 | int(words[-1])

    def close(self) -> None:
        """Unload the run. The code's `finally` blocks run, but calls of `self` are dropped.

        No cycle is left, so a run without asyncio is freed at once, and not by the garbage collector.
        """
        self.is_closed = True
        self._is_unloaded = True
        if self.workflow is None:
            return
        self.loop.drop(vars(self.workflow))
        self.workflow = None
        self.main = None
        self.woken = None
        for each in (self.open, self.keyed, self.awaited, self.receiving, self.in_flight, self.failed):
            each.clear()
        for few in (self.unseen_errors, self.new_errors, self.cleanups, self.abandoned, self._parts, self._streams):
            few.clear()
        self.cancelled.clear()

    def __del__(self) -> None:
        """Unload a run that nobody has closed. Python would end the tasks on any loop, even on another run's."""
        if self.workflow is not None:
            self.close()

    def note_collected(self) -> None:
        """Drop all further calls of the code, since Python frees the tasks of a run that nobody has closed."""
        self.is_closed = True

    def end_task(self) -> None:
        """End the calling task of a closed run. Code that keeps swallowing the exception stays at its await."""
        if self._exits < EXITS_MAX:
            self._exits += 1
            raise GeneratorExit

    # --- the context of the code
    def part(self, kind: type[T]) -> T:
        """Return this execution's one object of a class, in which another module keeps its own state until `close`."""
        if kind not in self._parts:
            self._parts[kind] = kind()
        return cast("T", self._parts[kind])

    def command(
        self,
        command: RunCommand,
        call: Call | None = None,
        step_call: StepCall | None = None,
        *,
        message: Message[Any] | None = None,
        receiver: Ref[Any] | Topic[Any] | None = None,
        wires: Collection[str] = (),
    ) -> CommandPromise:
        """Add a command to this turn. If the history is full, the turn ends here."""
        promise = CommandPromise(self, command, self.numbers)
        promise.step_call = step_call
        if step_call is not None and step_call.limit is None:
            promise.tried_ns = self.now_ns
        promise.message = message
        promise.receiver = receiver
        promise.wires = wires
        if self.is_closed and self.is_silent:
            return promise
        if self.loop.thread != get_ident():
            raise RuntimeError("a workflow uses self only in its `run`, and not in the function of a step")
        recorded = self._recorded[self._given] if not self.is_live and self._given < len(self._recorded) else None
        if recorded is None and (self.length >= ENTRIES_MAX or self.size > SIZE_MAX):
            self._check_room(command)
        if self.is_live and step_call is not None and step_call.streams:
            self._check_streams(command, step_call)
        if self.loop.failure is not None:
            return self._interrupt(promise)
        if recorded is not None and recorded.span_ns != command.span_ns:
            self._keep_span(command, recorded)
        if call is not None:
            promise.key = self.calls.identify(command, call, promise.number, recorded)
        self._given += 1
        self.numbers += 1
        self.length += 1
        self._commands.append(command)
        sort = command.sort
        if sort <= RECEIVE:  # a step, an ask, a sleep or a `receive`, by the order in `history.py`
            self.open[promise.number] = promise
            if command.span_ns != NO_TIME:
                promise.due_ns = self.now_ns + command.span_ns
            if self.new_errors and command.name != TIMEOUT and self._is_cleaning_up():
                self.cleanups.append(promise)
        if sort <= ASK:  # a step or an ask
            self.keyed[promise.key] = promise
            if ":" not in command.target:  # an entity answers whatever happens
                self.in_flight[promise] = None
        if sort not in (SLEEP, RECEIVE):
            self.outputs.append(promise)
        return promise

    def emit(self, item: object) -> None:
        """Add an item to a live turn. A replay only encodes the item, since the code may have caught that error."""
        if self.is_closed and self.is_silent:
            return
        if self.loop.thread != get_ident():
            raise RuntimeError("a workflow uses self.emit only in its `run`; in a step, write attempt.emit(item)")
        body = stored_item(item)
        if self.is_live:
            self._emitted = self._emitted or []
            self._emitted.append(body)

    def _keep_span(self, command: RunCommand, recorded: RunCommand) -> None:
        """Keep the recorded length of a time. Under another Python, a new length may mean that two tasks swapped."""
        if self._python not in ("", _THIS_PYTHON) and recorded.sort == command.sort:
            differs = RunDiffers(f"did `{recorded}`", recorded.place, "gives it another time", command.place)
            self.loop.fail(differs, command.place)
        command.span_ns = recorded.span_ns

    def _is_cleaning_up(self) -> bool:
        task = self.loop.task
        return self.is_live and (is_cleaning_up() or (task is not None and task.number in self._cleaning_tasks))

    def note_task(self, task: LoopTask) -> None:
        """Count the commands of a new task among the `cleanups`, if such a block has made the task."""
        if self._is_cleaning_up():
            self._cleaning_tasks.append(task.number)

    def _check_room(self, command: RunCommand) -> None:
        """Look at a history that is full unless the run is cancelled."""
        is_counted_out = self.length >= self._entries_max()
        if self.is_cancelled and not is_counted_out and self.size <= RESULTS_SIZE_MAX + RESERVE_SIZE and self.is_live:
            return
        error = history_full(self.address, f"{ENTRIES_MAX:,} entries" if is_counted_out else f"{SIZE_MAX >> 20} MiB")
        if not self.is_live:
            replay_limit(error)
        self.loop.fail(error, command.place)

    def _check_streams(self, command: RunCommand, call: StepCall) -> None:
        for each in call.streams:
            if each.is_of_run and self._streams.setdefault(id(each.stream), call) is not call:
                hint = "make it in the step, or give the step a list"
                self.loop.fail(
                    TypeError(f"the argument {call.describe(each)} is used up by an earlier step: {hint}"),
                    command.place,
                )

    def _interrupt(self, promise: CommandPromise) -> CommandPromise:
        """Stop the code of a failed turn. Code that keeps swallowing the exception stays at the next await."""
        self._exits += 1
        is_timeout = promise.command.name == TIMEOUT  # `wait_for` would drop its coroutine, with a warning
        if self._exits < EXITS_MAX and not is_timeout:
            raise TurnInterrupted
        return promise

    @property
    def should_continue_as_new(self) -> bool:
        """Whether the history is half full. A mark says so in a replay, which may have other sizes or new code."""
        if not self._is_long:
            mark = f"{_LONG}{self.numbers}"
            if not self.is_live:
                self._is_long = mark in self._marks
            elif 2 * self.length >= ENTRIES_MAX or 2 * self.size >= SIZE_MAX:
                self._is_long = True
                self._commands.append(RunCommand(PATCH, mark, "", ""))
        return self._is_long

    def patched(self, name: str, place: str) -> bool:
        """Return whether the run takes a new branch: in a replay only if a turn so far has the mark of that name."""
        if name not in self._patches:
            self._patches[name] = self.is_live
            if self.is_live:
                self._commands.append(RunCommand(PATCH, name, "", place))
        return self._patches[name]

    @property
    def is_silent(self) -> bool:
        """Whether the caller is a replay, or a `finally` of a run that is being dropped, and no step."""
        return events.is_muted.get() or (self.is_closed and not self._is_unloaded)

    @property
    def rng(self) -> random.Random:
        """The random stream of this turn. So new code that draws more changes no later turn."""
        if self._rng is None:
            self._rng = random.Random(f"{self.nonce}/{self.turns}")  # noqa: S311
        return self._rng

    def awaits(self, promise: CommandPromise) -> None:
        """Let signals, times and new attempts come for a command that has got a first waiter."""
        if promise.command.sort != SLEEP or promise.command.name != TIMEOUT:
            self.awaited[promise] = None
        promise.was_awaited = True
        if promise.command.sort == RECEIVE:
            self.receiving[promise] = None
        if promise.due_ns != NO_TIME:
            heapq.heappush(self.times, (promise.due_ns, promise.number))
        elif promise.is_abandoned:
            self.in_flight[promise] = None
            self.outputs.append(promise)
        if promise.is_abandoned and promise.attempt > 1:
            self.resumed_turn = self.turns
        promise.is_abandoned = False

    def gives_up(self, promise: CommandPromise) -> None:
        """Stop signals, times and new attempts for a command that has no waiter any more."""
        self.awaited.pop(promise, None)
        self.receiving.pop(promise, None)
        if promise.command.sort == STEP:
            self._abandon(promise)

    def cancel_step(self, step: CommandPromise) -> None:
        """Begin no further attempt of a step. The step stays in flight, so the watchdog ends it after a crash."""
        step.is_cancelled = True
        step.is_abandoned = False
        step.due_ns = NO_TIME
        self.in_flight[step] = None
        self.abandoned.append(step)
        self.cancelled.append(step)

    def open_cancelled_steps(self) -> list[CommandPromise]:
        """Return the cancelled steps that have not ended."""
        self.cancelled = [step for step in self.cancelled if not step.is_done]
        return self.cancelled

    def _abandon(self, step: CommandPromise) -> None:
        if step.is_cancelled:
            return
        step.is_abandoned = True
        self.in_flight.pop(step, None)
        self.abandoned.append(step)

    def sees_error(self, promise: Promise) -> None:
        """Note that the code gets the error of an awaitable."""
        if isinstance(promise, CommandPromise) and promise in self.unseen_errors:
            self.new_errors[promise] = self.unseen_errors.pop(promise)

    def keep_race(self, race: Race) -> None:
        """Let a decided race wait for its losers until the end of the turn, in the place of an earlier one."""
        self.leave_race()
        self.race = race

    def take_race(self) -> Race | None:
        """Hand over the race that is kept. The caller goes on with it, or leaves it."""
        race = self.race
        self.race = None
        return race

    def leave_race(self) -> None:
        """Take the race that is kept from its losers."""
        if (race := self.take_race()) is not None:
            race.leave()

    # --- for the driver
    def finish_turn(self, size: int) -> tuple[list[CommandPromise], list[bytes] | None]:
        """Count the row of a turn that is stored. Hand over the turn's `outputs` and its items for the feed."""
        self.size += size
        handed = self.outputs, self._emitted
        self.outputs = []
        self._emitted = None
        return handed

    def count_as_new(self, errors: dict[CommandPromise, int]) -> None:
        """Let old errors count as those of this turn, which has failed, so that a retry repeats their steps."""
        self.new_errors.update(errors)

    def shorten_pause(self, step: CommandPromise, due_ns: int) -> None:
        """Let the pause of a step end earlier. The caller changes the pause in its row, too."""
        step.due_ns = due_ns
        heapq.heappush(self.times, (due_ns, step.number))

    def place_of(self, error: BaseException) -> str:
        """Return the last line of users' code that led to an error."""
        return place_of(leaves_of(error)[0], self.loop.module) or place_of(error, self.loop.module)

    @property
    def needs_timer(self) -> bool:
        """Whether the run awaits a time, or has a call that a crash could lose."""
        awaits_time = any(each.due_ns != NO_TIME for each in self.awaited)
        return not self.is_for_queries and (awaits_time or bool(self.in_flight))

    def next_due(self) -> CommandPromise | None:
        """Return the sleep, the timeout or the pause of a step that ends first."""
        while self.times:
            due_ns, number = self.times[0]
            promise = self.open.get(number)
            if promise is not None and promise.due_ns == due_ns:
                is_wanted = promise.waiters or promise.command.sort == STEP
                if is_wanted and not promise.is_abandoned:
                    return promise
            heapq.heappop(self.times)
        return None

    def end_pause(self, step: CommandPromise) -> None:
        """Have the next attempt of a step begin. No row says so: after a replay the pause is found to be over again."""
        step.due_ns = NO_TIME
        self.in_flight[step] = None


def _difference(execution: Execution, turn: RunTurn, old: RunCommand | None, new: RunCommand | None) -> RunDiffers:
    assert execution.main is not None
    waited = f"waited for `{turn.waits_for}`" if turn.waits_for else "ended"
    did = (waited, turn.place) if old is None else (f"did `{old}`", old.place)
    if new is not None:
        if old is not None and (old.sort, old.name, old.function) == (new.sort, new.name, new.function):
            return RunDiffers(*did, "sends it elsewhere", new.place, f": to {new.target}, not to {old.target}")
        advice = "" if old is None else advice_on_renames(old, new)
        if old is not None and str(old) == str(new):
            return RunDiffers(f"did `{old.path}`", old.place, f"does `{new.path}`", new.place, advice=advice)
        return RunDiffers(*did, f"does `{new}`", new.place, advice=advice)
    if (error := execution.main.error) is not None and not isinstance(error, ContinueAsNew):
        return RunDiffers(*did, f"raises {type(error).__name__}: {error!s:.200}", execution.place_of(error))
    if execution.main.is_done or not execution.awaited:
        return RunDiffers(*did, "ends" if execution.main.is_done else "waits for its tasks", "")
    command = next(iter(execution.awaited)).command
    return RunDiffers(*did, f"waits for `{command}`", command.place)


def _describe_wait(execution: Execution, turn: RunTurn) -> None:
    """Say where a run stands that awaits no command. Raises the error of a task that has left the others stuck."""
    due = execution.next_due()
    if due is not None and due.command.sort == STEP:  # the pause of a step that nobody awaits
        due = next((each for each in execution.open.values() if each.waiters), None)
    if due is not None:
        turn.waits_for = str(due.command)
        turn.place = due.command.place
        return
    for failed in execution.loop.unread_failures():
        error = failed.exception()
        raise error if isinstance(error, Exception) else RuntimeError(f"a task raised {error!r}")
    places = execution.loop.places_of(list(execution.loop.tasks.values()))
    turn.waits_for = f"{STUCK}: its tasks wait at {', '.join(places)}"
    turn.place = places[0] if places else ""
