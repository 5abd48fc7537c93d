"""The runner makes the attempts of steps, for one durable actor or one term of a shard. It stores nothing.

The owner of a step keeps it in its state, and a durable timer as a watchdog. In each turn of that timer it gives the
step to `add` again: the runner knows it, unless a crash has lost the attempt. The end of an attempt comes to the owner
as the message `StepEnded`. Invariant: an attempt begins only when the turn that gave it is committed, and not after
its owner has taken a result or has withdrawn it. `draining.py` uses the runner for a stop or a handover.
"""

from __future__ import annotations

import functools
import inspect
from collections import deque
from collections.abc import Callable
from typing import Any

import msgspec

from zactor.backoff import Backoff
from zactor.durability.attempts import KEY_PARAMETER, Attempt, traits_of, with_attempt
from zactor.durability.draining import steps_of
from zactor.durability.library_errors import read_body
from zactor.durability.lost_steps import HELD, SuspectSteps
from zactor.durability.outcomes import stored_value
from zactor.durability.stored_errors import LostClass, error_text, stored_error
from zactor.errors import Cancelled, Failure, OutcomeUnknown, Refused, Unhandled, ZactorError
from zactor.kernel.cell import NOTHING, Cell, Mail, Wait, without_ask
from zactor.kernel.events import step_owner
from zactor.kernel.formats.wire import IsDurable
from zactor.message import BUILT_IN, Message, Ref
from zactor.units import TimeSpan, to_ns
from zactor.values.secret import hidden
from zactor.values.stored import loads
from zactor.world import Call, InThread, Threads

RUNNING_MAX = 256
"""Attempts of one actor or shard that run at once. Further ones wait, and their time has not begun."""

WATCHDOG_NS_MIN, WATCHDOG_NS_MAX = 1_000_000_000, 10_000_000_000
"""The times between two turns of a watchdog. It grows with the age of an attempt, since each turn writes a record."""

PAUSE_NS_MAX = 60_000_000_000
"""Pauses between attempts double up to this, unless the first one is longer."""

SPAN_NS_MAX = 1 << 61

PLAIN_ASK_NS = 86_400_000_000_000
"""The timeout of a workflow's ask of a plain actor, if it has none of its own."""


class StepEnded(Message[None], wire=f"{BUILT_IN}StepEnded"):
    """An attempt has ended. `body` is its result, or with `has_failed` its exception. `step` is a name, for traces."""

    step: str
    key: str
    attempt: int
    body: bytes
    has_failed: bool = False
    is_final: bool = False

    def __repr__(self) -> str:
        """Show the result or the error as a value: the log of a failed handler has this text."""
        try:
            if self.has_failed:
                outcome = f"error={error_text(self.body)!r}"
            else:
                outcome = f"result={loads(self.body, lambda plain: plain, for_people=True)!r}"
        except (ValueError, TypeError):  # a stranger has sent it
            outcome = "..."
        return f"StepEnded(step={self.step!r}, {hidden(outcome)}, key={self.key!r}, attempt={self.attempt})"


class StepsInterrupted(Message[None], wire=f"{BUILT_IN}StepsInterrupted"):
    """A stop has left these attempts without an end, or they have given up. `attempts` has their numbers by key."""

    attempts: dict[str, int]


class StepsLeft(ZactorError):
    """Ends the waits of the attempts that a stop leaves, so that a recording has that as an input."""


class StepOptions(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The options of `self.step`."""

    retries: int
    pause_ns: int
    timeout_ns: int

    def pause_after(self, attempt: int) -> int:
        """Return the nanoseconds between a failed attempt and the next one."""
        return Backoff(self.pause_ns, max(self.pause_ns, PAUSE_NS_MAX)).at(attempt - 1)


@functools.lru_cache(256, typed=True)
def step_options(retries: int, pause_s: TimeSpan, timeout_s: TimeSpan) -> StepOptions:
    """Check the options of `self.step`. Raises TypeError and ValueError."""
    if retries.__class__ is not int or not 0 <= retries < 1 << 62:
        raise ValueError(f"self.step has retries={retries!r}; expected a whole number from 0 on")
    timeout_ns = span_ns("timeout_s", timeout_s)
    if not timeout_ns:
        raise ValueError(f"self.step has timeout_s={timeout_s!r}; expected seconds above 0")
    return StepOptions(retries, span_ns("pause_s", pause_s), timeout_ns)


def span_ns(name: str, span: Any) -> int:
    """Return a time between 0 and 73 years. Raises TypeError and ValueError."""
    if isinstance(span, str | bytes) or span != span:
        raise TypeError(f"{name} is {span!r}; expected seconds as a number, a timedelta or a Duration setting")
    return SPAN_NS_MAX if span == float("inf") else max(0, min(to_ns(span), SPAN_NS_MAX))


def step_name(function: Any) -> str:
    """Return the name of a step's function. Raises TypeError for what is no function."""
    if not callable(function):
        if inspect.iscoroutine(function):
            function.close()
        hint = "write self.step(function, arguments), and do not call the function yourself"
        raise TypeError(f"self.step takes a function, and got a {type(function).__name__}: {hint}")
    while isinstance(function, functools.partial):
        function = function.func
    return getattr(function, "__name__", None) or type(function).__name__


class StepJob(msgspec.Struct, eq=False):
    """An attempt of a step of `owner`. With `target` it is a workflow's ask, and `function` is the message.

    An ask without a message was begun before a crash. `deadline_ns` is 0 until the function is called.
    """

    owner: str
    post: Callable[[Message[Any]], None]
    name: str
    key: str
    attempt: int
    function: Any
    values: tuple[Any, ...] = ()
    named: dict[str, Any] = {}
    timeout_ns: int = 0
    target: str = ""
    is_alone: bool = False  # it outlives the entity `owner`, so it does not count among the steps of that
    mail: Mail | None = None
    wait: Wait | None = None
    deadline_ns: int = 0
    signals: Attempt | None = None
    ended: Message[None] | None = None


class StepRunner:
    """The attempts that have not been taken by their owners, by their keys. `hold` waits for the commit."""

    def __init__(self, cell: Cell, hold: Callable[..., None]) -> None:
        self._cell = cell
        self._kernel = cell.kernel
        self._hold = hold
        self._jobs: dict[str, StepJob] = {}
        self._running: dict[StepJob, None] = {}
        self._waiting: deque[StepJob] = deque()
        self._threads = Threads(f"steps of {cell.name}", RUNNING_MAX, shares_loop=True, on_error=read_body)
        self._look_ns = 0
        self._began_ns = cell.kernel.now_ns
        self._suspects: SuspectSteps = vars(cell.kernel).setdefault("suspect_steps", SuspectSteps())  # of all runners
        self._uncommitted: set[str] = set()  # the keys of ends that their owners have not kept yet
        self._is_draining = False
        self._of_node = steps_of(cell)
        self._of_node.add(self)

    def add(self, job: StepJob) -> None:
        """Make an attempt when this turn is committed, unless it is known."""
        known = self._jobs.setdefault(job.key, job)
        if known is job:
            self._hold(self._admit, job)
        elif known.ended is not None:  # its owner has not taken the result: an outbox was full, for instance
            self._hold(known.post, known.ended)

    def losses_after(self, owner: str, step: str, key: str, losses: int) -> int:
        """Return the new count of an attempt that was given to `add` before, or that is held. See `lost_steps.py`."""
        return self._losses_after(owner, step, key, losses, self._kernel.tap)

    def count_loss(self, owner: str, step: str, key: str, losses: int) -> int:
        """Do `losses_after` outside of a handler, where no recording has a place for the count."""
        return self._losses_after(owner, step, key, losses, None)

    def _losses_after(self, owner: str, step: str, key: str, losses: int, tap: Any) -> int:
        kernel = self._kernel
        before = losses
        turn = self._kernel.current

        def runs() -> bool:  # its job comes at the end of this handler
            return kernel.current is turn or (key in self._jobs and self._jobs[key].ended is None)

        if key not in self._jobs and not self._is_draining:
            losses = self._suspects.after_loss(key, losses, kernel.now_ns - self._began_ns, runs)
        if tap is not None:  # a replay has no attempts
            losses = tap.reading(self._cell, losses)
        if losses == HELD != before:
            fields = {"key": owner.partition(":")[2]} if ":" in owner else {}
            kernel.log("warning", self._cell, "step_held", fields | {"step": step, "idempotency_key": key})
        return losses

    def forget(self, key: str, attempt: int) -> None:
        """Note that the owner has taken the end of an attempt."""
        job = self._jobs.get(key)
        if job is not None and job.attempt == attempt:
            del self._jobs[key]
            if self._is_draining:
                self._hold(self._uncommitted.discard, key)
            else:
                self._uncommitted.discard(key)

    def withdraw(self, key: str) -> None:
        """Cancel a step. Its attempt never begins, or else hears of that through its `Attempt`, and goes on."""
        job = self._jobs.get(key)
        if job is None or job.target or job.ended is not None:
            return
        if job.deadline_ns:
            _interrupt(job, is_cancelled=True)
        else:
            self._drop(job)

    def keys_of(self, owner: str) -> list[str]:
        """Return the keys of the attempts of an owner that run or wait."""
        jobs = (job for job in self._jobs.values() if job.owner == owner)
        return [job.key for job in jobs if not (job.is_alone or job.target or job.ended)]

    def withdraw_waiting(self, owner: str) -> None:
        """Cancel those steps of an owner that have not begun."""
        for key in self.keys_of(owner):
            if not self._jobs[key].deadline_ns:
                self.withdraw(key)

    def _drop(self, job: StepJob) -> None:
        del self._jobs[job.key]
        if job in self._running:  # the runner drains
            del self._running[job]
            self._stop(job, None)
            self._admit_waiting()

    def close(self) -> None:
        """Give up all attempts. Functions that threads have begun run on."""
        self._of_node.remove(self)
        self._jobs.clear()
        self._waiting.clear()
        running = self._running
        self._running = {}
        for job in running:
            _interrupt(job, is_stopping=True)
            self._stop(job, None)

    # --- a stop or a handover
    @property
    def is_busy(self) -> bool:
        """Whether an attempt runs, or its end is not committed."""
        return bool(self._uncommitted) or any(job.deadline_ns or _has_ended(job) for job in self._running)

    def drain(self) -> None:
        """Begin no more attempts, and tell those that run."""
        self._is_draining = True
        for job in self._running:
            _interrupt(job, is_stopping=True)

    def resume(self) -> None:
        """Undo `drain`."""
        self._is_draining = False
        for job in [each for each in self._running if not each.deadline_ns and not _has_ended(each)]:
            self._start(job)

    def leave(self) -> list[str]:
        """Give each step without a result back to its owner. Return those whose attempts are cut off."""
        cut = [job for job in self._running if job.deadline_ns and not _has_ended(job)]
        for job in cut:
            self._log("warning", "step_cut_off", job, {"fix": "raise the stop_timeout of the node"}, is_turn=False)
        for job in self._running:
            self._stop(job, StepsLeft())
        return [f"{job.name} of {job.owner}" for job in cut]

    # --- steps
    def _admit(self, job: StepJob) -> None:
        job.mail = without_ask(self._kernel.current)
        if job.target:
            if job.function is None:
                self._find_out(job)
        elif len(self._running) < RUNNING_MAX:
            self._begin(job)
        else:
            self._waiting.append(job)

    def _begin(self, job: StepJob) -> None:
        """Make the operation of an attempt. While the runner drains, the world does not get it.

        So a drain changes nothing that the recording of a durable actor has, and its replay needs to know of none.
        """
        if self._jobs.get(job.key) is not job:
            return
        kernel = self._kernel
        values = job.values
        named = job.named
        traits = traits_of(job.function)
        if traits.attempt_position is not None:
            job.signals = Attempt(job.attempt, job.key)
            values, named = with_attempt(traits, values, named, job.signals)
        if traits.key_position is not None and KEY_PARAMETER not in named and len(values) <= traits.key_position:
            named = named | {KEY_PARAMETER: job.key}
        job.wait = wait = kernel.waits.wait(self._cell)
        wait.operation = (
            Call(job.function, values, named)
            if traits.is_async
            else InThread(job.function, values, named, self._threads)
        )
        wait.mail = job.mail
        wait.notify = functools.partial(self._returned, job)
        if kernel.tap is not None:
            kernel.tap.operation(self._cell, wait.id, wait.operation)
        self._running[job] = None
        if not self._is_draining:
            self._start(job)

    def _start(self, job: StepJob) -> None:
        kernel = self._kernel
        wait = job.wait
        assert wait is not None, "it has begun"
        assert wait.operation is not None, "it has begun"
        if kernel.log_debug:
            self._log("debug", "step_began", job, {})
        job.deadline_ns = kernel.now_ns + job.timeout_ns
        before = step_owner.set(job.owner)  # what the function logs and prints has the key of its entity
        kernel.world.begin(wait.id, wait.operation)
        step_owner.reset(before)
        if not 0 < self._look_ns <= job.deadline_ns:
            self._look_at(job.deadline_ns)

    def _returned(self, job: StepJob, wait: Wait) -> None:
        if job not in self._running:
            return
        if isinstance(wait.error, StepsLeft):
            left = [*self._running, *self._waiting]
            self._running.clear()
            self._waiting.clear()
            self._give_back(left)
            return
        del self._running[job]
        if job.signals is not None and wait.error is not None and self._has_given_up(job.signals, wait.error):
            self._give_back([job])
        else:
            self._end(job, wait.value, wait.error)
        self._admit_waiting()

    def _has_given_up(self, signals: Attempt, error: BaseException) -> bool:
        """Return whether a function has raised `Cancelled` since its `Attempt` told it to."""
        has_given_up = int(isinstance(error.__cause__, Cancelled) and (signals.is_cancelled or signals.is_stopping))
        tap = self._kernel.tap if self._cell.sharding is None else None  # the replay of an entity has no attempts
        return bool(has_given_up if tap is None else tap.reading(self._cell, has_given_up))

    def _give_back(self, jobs: list[StepJob]) -> None:
        """Tell each owner that these attempts have neither ended nor been lost."""
        by_owner: dict[str | StepJob, list[StepJob]] = {}
        for job in jobs:
            if self._jobs.get(job.key) is job:
                by_owner.setdefault(job if job.is_alone else job.owner, []).append(job)
        for own in by_owner.values():
            message = StepsInterrupted(attempts={job.key: job.attempt for job in own})
            for job in own:
                self._note_end(job, message)
            own[0].post(message)

    def _note_end(self, job: StepJob, message: Message[None]) -> None:
        job.ended = message
        job.wait = job.function = job.signals = None
        job.values = ()
        job.named = {}
        self._uncommitted.add(job.key)

    def _admit_waiting(self) -> None:
        while self._waiting and len(self._running) < RUNNING_MAX:
            self._begin(self._waiting.popleft())

    def _stop(self, job: StepJob, error: Exception | None) -> None:
        if job.wait is not None and job.wait.id in self._kernel.pending:
            self._kernel.world.cancel(job.wait.id)
            self._kernel.settle(job.wait, None, error)

    def _look_at(self, deadline_ns: int) -> None:
        self._look_ns = deadline_ns
        self._kernel.waits.at(deadline_ns, functools.partial(self._look, deadline_ns))

    def _look(self, look_ns: int) -> None:
        """End the attempts whose time is over. This is outside of any turn, so a recording has it as their result."""
        if look_ns != self._look_ns:
            return
        self._look_ns = 0
        now_ns = self._kernel.now_ns
        for job in self._running:
            if 0 < job.deadline_ns <= now_ns:
                _interrupt(job, is_cancelled=True)
                self._stop(job, TimeoutError(f"the step {job.name} has not ended in {job.timeout_ns / 1e9:g} s"))
        if later := [each.deadline_ns for each in self._running if each.deadline_ns > now_ns]:
            self._look_at(min(later))

    def _end(self, job: StepJob, value: Any, error: BaseException | None) -> None:
        if self._jobs.get(job.key) is not job:
            return
        self._suspects.has_ended(job.key)
        is_final = isinstance(error, Refused) or bool(job.target)
        if error is None:
            try:
                body = stored_value(value, f"the {'answer to' if job.target else 'result of the step'} {job.name}")
            except Failure as problem:
                error = problem
                is_final = True
        if error is not None:
            lost: list[LostClass] = []
            body = stored_error(error, lost)
            for each in lost:
                fields = {"error": each.name, "base": each.base, "fix": "define the class at the top of a file"}
                self._log("warning", "error_class_not_found", job, fields, is_turn=False)
            if not (job.target or isinstance(error, Refused)):
                self._log("warning", "step_failed", job, {"exc_info": error})
        ended = StepEnded(
            step=job.name, key=job.key, attempt=job.attempt, body=body, has_failed=error is not None, is_final=is_final
        )
        self._note_end(job, ended)
        job.post(ended)

    def _log(self, level: Any, event: str, job: StepJob, fields: dict[str, Any], *, is_turn: bool = True) -> None:
        key = {"key": job.owner.partition(":")[2]} if ":" in job.owner else {}
        own = {"step": job.name, "idempotency_key": job.key, "attempt": job.attempt}
        if is_turn:
            self._kernel.log(level, self._cell, event, key | own | fields)
        else:  # a recording does not have it
            self._kernel.world.log(level, self._cell.name, event, key | own | fields)

    # --- asks of plain actors
    def ask_once(self, key: str) -> None:
        """Make an ask whose turn in its outbox has come, since its target is plain. After a crash it is dropped."""
        job = self._jobs.get(key)
        kernel = self._kernel
        if job is None or job.function is None or job.wait is not None:
            return
        cause = without_ask(kernel.current)
        timeout_ns = job.timeout_ns or PLAIN_ASK_NS
        job.wait = wait = kernel.run_for(cause, kernel.ask, self._cell, Ref(job.target), job.function, timeout_ns)
        wait.mail = cause
        wait.notify = lambda asked: self._end(job, asked.value, asked.error)

    def _find_out(self, job: StepJob) -> None:
        """End an ask from before a crash if its target is plain. A durable one will answer it."""

        def found(asked: Wait) -> None:
            if isinstance(asked.error, Unhandled):
                text = f"{job.target} may have handled {job.name} or not: the process of {job.owner} ended meanwhile"
                self._end(job, None, OutcomeUnknown(text))
            elif asked.error is not None and self._jobs.get(job.key) is job:
                del self._jobs[job.key]  # the watchdog brings it again

        if self._jobs.get(job.key) is job:
            kernel = self._kernel
            target: Ref[Any] = Ref(job.target)
            wait = kernel.run_for(job.mail or NOTHING, kernel.ask, self._cell, target, IsDurable(), WATCHDOG_NS_MAX)
            wait.mail = job.mail
            wait.notify = found


def _has_ended(job: StepJob) -> bool:
    """Return whether the end of a running attempt waits for the next turn of its actor."""
    return job.wait is not None and job.wait.id not in job.wait.cell.kernel.pending


def _interrupt(job: StepJob, *, is_cancelled: bool = False, is_stopping: bool = False) -> None:
    if job.signals is not None and job.deadline_ns:
        job.signals._interrupt(is_cancelled=is_cancelled, is_stopping=is_stopping)
