"""An execution is one run in memory: its coroutines, and what they wait for. Pure.

It has no effects of its own. A live turn leaves its commands in its row, and their messages in `outputs`, for the
driver. A replayed turn compares its commands with those of the row. Invariant: the rows alone decide what the code
sees, so each value is decoded from its row, also in the live turn. Read `turn`, then `command`.
"""

from __future__ import annotations

import contextlib
import heapq
import random
import threading
from collections import deque
from collections.abc import Iterable
from itertools import zip_longest
from typing import Any

from zactor.durability.stored_errors import error_from
from zactor.errors import Cancelled, Refused
from zactor.kernel import events
from zactor.values.stored import dumps, loads
from zactor.workflows.awaiting import EXITS_MAX, Branch, CommandPromise, Join, Promise
from zactor.workflows.calls import Call, RunCalls, advice_on_renames
from zactor.workflows.history import (
    ALL_STEPS,
    ASK,
    CANCELLED,
    ENTRIES_MAX,
    NO_TIME,
    PATCH,
    RECEIVE,
    RETRYING,
    RETURNED,
    SIZE_MAX,
    SLEEP,
    STARTED,
    STEP,
    RunCommand,
    RunTurn,
    read_turn,
    shorten_functions,
)
from zactor.workflows.limits import RESERVE_ENTRIES, RESERVE_SIZE, RESULTS_SIZE_MAX, history_full
from zactor.workflows.user_code import is_cleaning_up, place_of

CLEANUPS_MAX = 100
"""Awaits in `finally` blocks that a look ahead skips. A block with more counts as one that catches its error."""

_LONG = "$long "
"""The beginning of the mark that says from which command on `should_continue_as_new` is true."""


class RunDiffers(Exception):
    """The code goes another way than its history. `did` and `does` are what each has at that point.

    `advice` is a fix for this difference alone, and `needs_patch` says that `self.patched` is one.
    """

    advice = ""
    needs_patch = True

    def __init__(self, did: str, old_place: str, does: str, new_place: str, targets: str = "") -> None:
        super().__init__(did, old_place, does, new_place)
        self.place = new_place or old_place
        self.targets = targets
        self.sort = did, does.partition(":")[0], new_place  # the same for all runs that differ in this way

    def __str__(self) -> str:
        did, old_place, does, new_place = self.args
        now = f" ({new_place})" if new_place else ""
        before = f"; the old line was {old_place}" if old_place else ""
        return f"{did} here; the new code {does}{now}{before}{self.targets}"


class ContinueAsNew(BaseException):
    """Ends a history. Its argument is the encoded first message of the next one."""


class _Interrupted(BaseException):
    """Ends the code of a turn that parks its run whatever the code does."""


class Execution:
    """One run of `workflow`, which is an object for this execution alone."""

    def __init__(self, workflow: Any, address: str, nonce: str) -> None:
        self.workflow = workflow
        self.address = address
        self.nonce = nonce
        workflow._execution = self
        self.calls = RunCalls(workflow, address, nonce)
        self.is_live = self.is_closed = self._is_unloaded = False
        self.is_cancelled = False  # its code has got `Cancelled`
        self.has_ended = False  # its code has, and the run waits for the steps that nobody has awaited
        self._thread = 0  # the one that runs its code now
        self.now_ns = self.turns = self.numbers = self.length = self.size = self.exits = 0
        self.main: Branch | None = None
        self.woken: CommandPromise | None = None  # the last one that has got its result
        self.branches: dict[Branch, None] = {}
        self.ready: deque[Branch] = deque()
        self.open: dict[int, CommandPromise] = {}  # by number: all without a result
        self.keyed: dict[str, CommandPromise] = {}  # the steps and asks among them
        self.awaited: dict[CommandPromise, None] = {}
        self.receiving: dict[CommandPromise, None] = {}
        self.in_flight: dict[CommandPromise, None] = {}  # steps and asks that a crash could lose
        self.outputs: list[CommandPromise] = []
        self.abandoned: list[CommandPromise] = []  # steps, in this turn
        # Steps and asks that have failed, each with the index of the turn that has its error:
        self.unseen_errors: dict[CommandPromise, int] = {}  # the code has not got it
        self.new_errors: dict[CommandPromise, int] = {}  # the code has got it in this turn, and not before
        self.cleanups: list[CommandPromise] = []  # commands of this turn by `finally` blocks that such an error passes
        self.caught: set[Any] = set()  # for the driver: the sorts of such turns whose error the code catches later
        self._failed: list[CommandPromise] = []
        self._streams: dict[int, Any] = {}  # those that steps have got, by their ids
        self._fatal: Exception | None = None
        self.fatal_place = ""
        self._is_long = False
        self._times: list[tuple[int, int]] = []  # a heap of due times with numbers; some are outdated
        self._commands: list[RunCommand] = []  # of this turn
        self._recorded: list[RunCommand] = []  # of the row that is replayed
        self._marks: list[str] = []  # of the same
        self._given = 0
        self._patches: dict[str, bool] = {}
        self._rng: random.Random | None = None

    # --- turns
    def replay(self, rows: Iterable[bytes]) -> None:
        """Go through a history. Raises `RunDiffers`."""
        for row in rows:
            turn = read_turn(row)
            self._recorded = [each for each in turn.commands if each.sort != PATCH]
            self._marks = [each.name for each in turn.commands if each.sort == PATCH]
            try:
                self._take(turn)
            except ValueError as problem:
                raise RunDiffers("stored a value", "", f"cannot read it: {problem}", "") from None
            self._compare(turn)
            self.size += len(row)
            self.outputs.clear()

    def turn(self, turn: RunTurn) -> None:
        """Do a live turn, and fill in its row. Raises what parks the run whatever its code does, such as a limit."""
        self.is_live = True
        try:
            self._take(turn)
        finally:
            self.is_live = False
        if self._fatal is not None:
            raise self._fatal
        turn.commands, turn.drawn = self._commands, self._drawn()
        if len(turn.commands) > 1:
            shorten_functions(turn.commands)
        if self.awaited:
            command = next(iter(self.awaited)).command
            turn.waits_for = str(command)
            turn.place = command.place

    def _take(self, turn: RunTurn) -> None:
        self.now_ns = turn.at_ns
        self._commands = []
        self._given = 0
        self._rng = None
        self.turns += 1
        if self.new_errors or self.abandoned:
            self.new_errors = {}
            self.cleanups = []
            self.abandoned = []
        self.calls.begin_turn(turn, is_live=self.is_live)
        if turn.event == STARTED:
            self.main = Branch(self, self._run(loads(turn.body)))
        elif turn.event == CANCELLED:
            self._cancel(all_steps=turn.number == ALL_STEPS)
        elif turn.event == RETRYING:
            self._pause(self.open[turn.number], turn.pause_ns)
        else:
            self._settle(self.open[turn.number], turn)
        self._advance()

    def _advance(self) -> None:
        self._thread = threading.get_ident()
        try:
            while self.ready and self._fatal is None:
                self.ready.popleft().advance()
        finally:
            self._thread = 0  # between turns

    def _settle(self, promise: CommandPromise, turn: RunTurn) -> None:
        value, error = (loads(turn.body), None) if turn.event == RETURNED else (None, error_from(turn.body))
        self.woken = self.open.pop(turn.number)
        self.keyed.pop(promise.key, None)
        self.awaited.pop(promise, None)
        self.receiving.pop(promise, None)
        self.in_flight.pop(promise, None)
        if promise.command.sort == STEP and promise.details.streams:
            promise.details.end_generators()
        if error is not None and promise.key:
            self._failed.append(promise)
            is_seen = promise.waiters and not self.has_ended
            (self.new_errors if is_seen else self.unseen_errors)[promise] = self.turns - 1
        promise.settle(value, error)

    def _cancel(self, *, all_steps: bool) -> None:
        assert self.main is not None
        self.is_cancelled = True
        for step in (*self.keyed.values(), *self.unseen_errors) if all_steps else ():
            if step.command.sort == STEP and not step.waiters:
                self._abandon(step)
        self.main.cancel()

    async def _run(self, message: Any) -> Any:
        """Run the user's code. Its end waits for the steps that nobody has awaited."""
        try:
            value = await self.workflow.run(message)
        except (ContinueAsNew, Refused, Cancelled) as end:
            await self._finish_steps(with_cancelled=isinstance(end, ContinueAsNew))
            raise
        await self._finish_steps(with_cancelled=True)
        return value

    async def _finish_steps(self, *, with_cancelled: bool) -> None:
        """Wait for all steps that nobody has awaited, and raise the error of the first that was given and has failed.

        So the end does not depend on when a step fails. A run that has outlived its cancellation goes on with the steps
        that this has reached.
        """
        self.has_ended = True
        if not (self.keyed or self.unseen_errors):
            return
        steps = [
            step
            for step in (*self.keyed.values(), *self.unseen_errors)
            if step.command.sort == STEP and (not step.is_abandoned or (with_cancelled and not step.was_awaited))
        ]
        if running := [step for step in steps if not step.is_done]:
            await Join(self, running, len(running), ends_at_error=False)
        for step in sorted(steps, key=lambda step: step.number):
            await step

    def _pause(self, step: CommandPromise, pause_ns: int) -> None:
        if pause_ns != NO_TIME:
            if self.is_live and self.length >= ENTRIES_MAX + RESERVE_ENTRIES * self.is_cancelled:
                raise history_full(self.address, f"{ENTRIES_MAX:,} entries")
            self.length += 1
            step.attempt += 1
        step.due_ns = self.now_ns + pause_ns
        self.in_flight.pop(step, None)
        heapq.heappush(self._times, (step.due_ns, step.number))

    def skip_cleanups(self) -> None:
        """Give each of the `cleanups` the result None, and those that follow. The execution is useless afterwards."""
        self.is_live = True
        for _ in range(CLEANUPS_MAX):
            if not self.cleanups:
                return
            if not (promise := self.cleanups.pop(0)).is_done:
                self._settle(promise, RunTurn(self.now_ns, RETURNED, promise.number, dumps(None)))
                self._advance()

    def _compare(self, turn: RunTurn) -> None:
        assert self.main is not None
        for old, new in zip_longest(self._recorded, self._commands):
            if old is None or new is None or not old.is_same_as(new):
                raise self._difference(turn, old, new)
        if self.main.is_done:
            raise self._difference(turn, None, None)
        if turn.drawn and self._drawn() not in (0, turn.drawn):  # an id that a step was given would be another one
            raise RunDiffers("drew from `self.rng`", "", "draws more or less before it waits", turn.place)

    def _drawn(self) -> int:
        """Return a mark of how far this turn has drawn its random stream; 0 if it has none."""
        if self._rng is None:
            return 0
        words = self._rng.getstate()[1]  # those of the Mersenne Twister, and then its position
        return int(words[0] & 0xFFFF) << 10 | int(words[-1])

    def _difference(self, turn: RunTurn, old: RunCommand | None, new: RunCommand | None) -> RunDiffers:
        assert self.main is not None
        did = (f"waited for `{turn.waits_for}`", turn.place) if old is None else (f"did `{old}`", old.place)
        if new is not None:
            if old is not None and (old.sort, old.name, old.function) == (new.sort, new.name, new.function):
                return RunDiffers(*did, "sends it elsewhere", new.place, f": to {new.target}, not to {old.target}")
            if old is not None and str(old) == str(new):
                differs = RunDiffers(f"did `{old.path}`", old.place, f"does `{new.path}`", new.place)
            else:
                differs = RunDiffers(*did, f"does `{new}`", new.place)
            differs.advice = "" if old is None else advice_on_renames(old, new)
            return differs
        if (error := self.main.error) is not None and not isinstance(error, ContinueAsNew):
            return RunDiffers(*did, f"raises {type(error).__name__}: {error!s:.200}", self.place_of(error))
        if self.main.is_done or not self.awaited:
            return RunDiffers(*did, "ends", "")
        command = next(iter(self.awaited)).command
        return RunDiffers(*did, f"waits for `{command}`", command.place)

    def close(self) -> None:
        """Unload the run. Its `finally` blocks run, and all that they do through `self` is dropped.

        It leaves no cycle, so the run is freed at once, and not by the garbage collector.
        """
        self.is_closed = self._is_unloaded = True
        for branch in reversed(list(self.branches)):
            with events.muted(), contextlib.suppress(Exception, Cancelled, ContinueAsNew, _Interrupted):
                branch.close()
            branch.awaited = None
        self.workflow = self.main = None
        self.woken = self._fatal = None
        for each in (self.branches, self.open, self.keyed, self.awaited, self.receiving, self.in_flight):
            each.clear()
        for few in (self.unseen_errors, self.new_errors, self.cleanups, self.abandoned, self._failed, self._streams):
            few.clear()

    # --- the context of the code
    def command(self, command: RunCommand, details: Any, call: Call | None = None) -> CommandPromise:
        """Add a command to this turn. If the history is full, the turn ends here."""
        promise = CommandPromise(self, command, self.numbers, details)
        if self.is_closed and self.is_silent:
            return promise
        if self._thread != threading.get_ident():
            raise RuntimeError("a workflow uses self only in its `run`, and not in the function of a step")
        recorded = self._recorded[self._given] if not self.is_live and self._given < len(self._recorded) else None
        if recorded is None and (self.length >= ENTRIES_MAX or self.size > SIZE_MAX):
            self._check_room(command)
        if self.is_live and command.sort == STEP and details.streams:
            self._check_streams(command, details)
        if self._fatal is not None:
            return self._interrupt(promise)
        if recorded is not None:  # a time that has begun keeps its length
            command.span_ns = recorded.span_ns
        if call is not None:
            promise.key = self.calls.identify(command, call, promise.number, recorded)
        self._given += 1
        self.numbers += 1
        self.length += 1
        self._commands.append(command)
        sort = command.sort
        if sort <= RECEIVE:
            self.open[promise.number] = promise
            if command.span_ns != NO_TIME:
                promise.due_ns = self.now_ns + command.span_ns
            if self.new_errors and self.is_live and is_cleaning_up():
                self.cleanups.append(promise)
        if sort <= ASK:
            self.keyed[promise.key] = promise
            if ":" not in command.target:  # an entity answers whatever happens
                self.in_flight[promise] = None
        if sort not in (SLEEP, RECEIVE):
            self.outputs.append(promise)
        return promise

    def _check_room(self, command: RunCommand) -> None:
        """Look at a history that is full unless the run is cancelled."""
        is_counted_out = self.length >= ENTRIES_MAX + RESERVE_ENTRIES * self.is_cancelled
        if self.is_cancelled and not is_counted_out and self.size <= RESULTS_SIZE_MAX + RESERVE_SIZE and self.is_live:
            return
        error = history_full(self.address, f"{ENTRIES_MAX:,} entries" if is_counted_out else f"{SIZE_MAX >> 20} MiB")
        if not self.is_live:  # older versions let the code catch this, and have stored such turns
            raise error
        self._fail(error, command.place)

    def _check_streams(self, command: RunCommand, call: Any) -> None:
        for each in call.streams:
            if each.is_of_run and self._streams.setdefault(id(each.stream), call) is not call:
                hint = "make it in the step, or give the step a list"
                self._fail(
                    TypeError(f"the argument {call.describe(each)} is used up by an earlier step: {hint}"),
                    command.place,
                )

    def _fail(self, error: Exception, place: str) -> None:
        """Have this turn park the run. The code gets no exception that it could take for that of a step."""
        if self._fatal is None:
            self._fatal = error
            self.fatal_place = place

    def _interrupt(self, promise: CommandPromise) -> CommandPromise:
        """End the code of a turn that parks the run. Code that swallows even that stays at its next await."""
        self.exits += 1
        if self.exits < EXITS_MAX:
            raise _Interrupted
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
        """Do a `Workflow.patched`."""
        if name not in self._patches:
            self._patches[name] = self.is_live or name in self._marks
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
        """Note that a command has got its first waiter."""
        self.awaited[promise] = None
        promise.was_awaited = True
        if promise.command.sort == RECEIVE:
            self.receiving[promise] = None
        if promise.due_ns != NO_TIME:
            heapq.heappush(self._times, (promise.due_ns, promise.number))
        elif promise.is_abandoned:
            self.in_flight[promise] = None
            self.outputs.append(promise)
        promise.is_abandoned = False

    def gives_up(self, promise: CommandPromise) -> None:
        """Note that a command has lost its last waiter."""
        del self.awaited[promise]
        self.receiving.pop(promise, None)
        if promise.command.sort == STEP:
            self._abandon(promise)

    def _abandon(self, step: CommandPromise) -> None:
        step.is_abandoned = True
        self.in_flight.pop(step, None)
        self.abandoned.append(step)

    def sees_error(self, promise: Promise) -> None:
        """Note that the code gets the error of an awaitable."""
        if isinstance(promise, CommandPromise) and promise in self.unseen_errors:
            self.new_errors[promise] = self.unseen_errors.pop(promise)

    # --- for the driver
    def call_of_error(self, error: BaseException | None, *, may_be_old: bool = False) -> CommandPromise | None:
        """Return the step or the ask that has raised an error, unless an earlier turn has shown the code that error."""
        calls = self._failed if may_be_old else self.new_errors
        return next((each for each in calls if each.error is error), None)

    def place_of(self, error: BaseException) -> str:
        """Return the last line of users' code that led to an error."""
        return place_of(error, type(self.workflow).__module__)

    def next_due(self) -> CommandPromise | None:
        """Return the sleep, the timeout or the pause of a step that ends first."""
        while self._times:
            due_ns, number = self._times[0]
            promise = self.open.get(number)
            is_wanted = promise is not None and (promise.waiters or promise.command.sort == STEP)
            if promise is not None and is_wanted and promise.due_ns == due_ns and not promise.is_abandoned:
                return promise
            heapq.heappop(self._times)
        return None

    def end_pause(self, step: CommandPromise) -> None:
        """Have the next attempt of a step begin. No row says so: after a replay the pause is found to be over again."""
        step.due_ns = NO_TIME
        self.in_flight[step] = None
