"""The runner makes the attempts of steps, for one durable actor or one term of a shard. The runner stores nothing.

A crash loses the attempts in flight. A scan for lost steps at each start would have to read every entity. So the
*owner* of a step (an actor, an entity or a run) stores the step with a timer, the *watchdog*. At each turn of the
watchdog the owner gives the step to `add` again, which begins only an attempt that the runner does not know. The end
of an attempt comes to the owner as the message `StepEnded`.

Invariant: a function is called only when the turn that gave the attempt is committed, and never after the owner has
taken a result or has withdrawn the step. An attempt goes through `add`, `_admit`, `_begin`, `_start`, `_call`,
`_returned` and `_end`. With a limit or a `thread_pool_size`, the attempt waits before `_call`: see `limits/gate.py`.

| a job in `_jobs` | shows by |
| --- | --- |
| waits for the commit, or for a place | it is not in `_running` |
| waits at the gate, or for the end of a drain | it is in `_running`, and has no `deadline_ns` |
| has its function called | it has a `deadline_ns` |
| has returned, and the actor has had no turn since | `_has_returned` |
| has ended, and the owner has not taken the end | it has the message `ended` |
"""

from __future__ import annotations

import functools
import weakref
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from zactor.clocks.hlc import WALL_MASK
from zactor.errors import Cancelled, Failure, OutcomeUnknown, Refused, Unhandled, ZactorError
from zactor.kernel.asking.numbered import ask_numbered
from zactor.kernel.cell import Cell, Mail, Wait, without_ask
from zactor.kernel.events import StepOwner, step_owner
from zactor.kernel.formats.wire import IsDurable
from zactor.kernel.interface import RuntimeKernel
from zactor.kernel.tap import Tap, as_recorded
from zactor.message import Message, Ref
from zactor.stateful.durable.attempt_hooks import HookedFunction, hooks_of
from zactor.stateful.durable.attempts import KEY_PARAMETER, Attempt, StepAsk, traits_of, with_attempt
from zactor.stateful.durable.draining import steps_of
from zactor.stateful.durable.idempotency import LIFETIME_NS
from zactor.stateful.durable.library_errors import read_body
from zactor.stateful.durable.lost_steps import HELD, SuspectSteps
from zactor.stateful.durable.outcomes import stored_value
from zactor.stateful.durable.retries import RetryAfter, fix_wait, hold_ns_of, shown_time
from zactor.stateful.durable.session import NumberedAsk, calls_with_key
from zactor.stateful.durable.step_jobs import StepEnded, StepJob, StepsInterrupted, is_final_error
from zactor.stateful.durable.step_traces import StepTraces
from zactor.stateful.durable.stored_errors import LostClass, stored_error
from zactor.stateful.feeds.emitter import Emitter, RecordedBatches
from zactor.stateful.limits.background import background_of
from zactor.stateful.limits.gate import StepGate
from zactor.stateful.limits.lines import Release
from zactor.stateful.limits.link import StepLimit
from zactor.stateful.limits.messages import StepDueByPermit
from zactor.stateful.limits.process import pool_size_of
from zactor.system.thread_names import step_pool_name
from zactor.telemetry.current import caller_trace
from zactor.world import Call, InThread, StepItems, Threads

RUNNING_MAX = 256
"""Attempts without a limit that one actor or shard runs at once. Further attempts wait before their timeout begins."""

WATCHDOG_NS_MIN = 1_000_000_000
WATCHDOG_NS_MAX = 10_000_000_000
"""The time between two turns of a watchdog grows with the age of an attempt, since each turn writes a record."""

PLAIN_ASK_NS = 86_400_000_000_000
"""The timeout of a workflow's ask of a plain actor, unless the ask has a timeout."""


class StepsLeft(ZactorError):
    """Ends the waits of the attempts that a stop leaves, so that a recording has that as an input."""


class StepRunner:
    """The attempts whose ends no owner has taken yet, by idempotency key. `hold` waits for the commit."""

    def __init__(
        self, cell: Cell, hold: Callable[..., None], take_items: Callable[[StepJob, list[bytes]], None]
    ) -> None:
        self._cell = cell
        self._kernel: RuntimeKernel = cell.kernel
        self._hold = hold
        self._take_items = take_items
        self.void_ends: dict[str, Message[None]] = {}  # of replaced attempts; a shard may have these in its queue
        self._jobs: dict[str, StepJob] = {}
        self._running: dict[StepJob, None] = {}
        self._limited_count = 0  # among `_running`; their limits bound these attempts, and not `RUNNING_MAX`
        self._waiting: deque[StepJob] = deque()
        self._threads = Threads(step_pool_name(cell.name), RUNNING_MAX, shares_loop=True, on_error=read_body)
        self._look_ns = 0  # when the next look for timeouts is due; 0 if none is planned
        self._began_ns = cell.kernel.now_ns
        self._suspects: SuspectSteps = vars(cell.kernel).setdefault("suspect_steps", SuspectSteps())  # of all runners
        self._uncommitted: set[str] = set()  # the keys of ends that their owners have not kept yet
        self._is_draining = self._kernel.is_on_hold
        self._of_node = steps_of(cell)
        self._hooks = hooks_of(cell.kind)
        self._has_pool = pool_size_of(cell) > 0
        self._gate: StepGate | None = None
        self._traces = StepTraces(cell)
        self._of_node.add(self)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        limited_count = sum(job.limit is not None for job in self._running)
        assert limited_count == self._limited_count, "the count of limited attempts follows `_running`"
        free_places = RUNNING_MAX - (len(self._running) - limited_count)
        assert free_places >= 0, "at most `RUNNING_MAX` attempts run without a limit"
        assert not (self._waiting and free_places), "no attempt waits while a place is free"
        if self._gate is not None and self in self._of_node:  # else the runner is closed
            assert self._gate.is_paused == self._is_draining, "the gate is shut during a drain, and only then"
        assert all(job.limit is None for job in self._waiting), "only its limit holds back a limited attempt"
        for job in self._running:
            assert job.admitted_ns is not None, "an attempt begins only after the commit of its turn"
            assert job.ended is None, "an attempt that has ended gives up its place"
            assert job.wait is not None, "an attempt that has a place has a wait for its result"
            assert job.batches is None or self._cell.sharding is None, "a shard records no batches of items"
            if _has_returned(job):
                continue
            if job.deadline_ns:
                assert 0 < self._look_ns <= job.deadline_ns, "the runner looks at each attempt by its deadline"
            else:
                may_wait = self._is_draining or job.limit is not None or self._has_pool
                assert may_wait, "only a drain or the gate keeps a function from being called"
        for key, job in self._jobs.items():
            if job.ended is not None:
                assert job.target or key in self._uncommitted, "a drain waits for each end that no owner has taken"
            elif job.deadline_ns:
                assert job in self._running, "a function that was called has a place until its end"

    @property
    def gate(self) -> StepGate:
        """The gate for attempts that need a permit or a thread. Most runners never make a gate."""
        if self._gate is None:
            self._gate = StepGate(self._cell)
            if self._is_draining:
                self._gate.pause()
        return self._gate

    def add(self, job: StepJob) -> None:
        """Make an attempt when this turn is committed, unless the runner knows the attempt."""
        known = self._jobs.setdefault(job.key, job)
        if known is job:
            self._hold(self._admit, job)
            if job.limit is not None:
                self.gate.expect(job.owner, job.key, job.limit, job.since_ns, is_async=traits_of(job.function).is_async)
        elif known.ended is not None:  # its owner has not taken the result: an outbox was full, for instance
            self._hold(known.post, known.ended)

    def message_to_queue(self, owner: str, step: str, key: str, limit: StepLimit) -> StepDueByPermit | None:
        """Return the timer message for a step whose attempt has waited long for a permit, or else None."""
        waiter = self.gate.waiter_to_queue(owner, key)
        since_ns = as_recorded(self._cell, 0 if waiter is None else waiter.since_ns)  # a replay has no permits
        is_async = as_recorded(self._cell, int(waiter is not None and waiter.is_async))
        if not since_ns:
            return None
        return StepDueByPermit(
            step=step,
            key=key,
            limit=limit.node,
            limit_key=limit.key,
            priority=limit.priority,
            since_ns=since_ns,
            is_async=bool(is_async),
        )

    def drop_queued(self, key: str) -> None:
        """Forget the attempt of a step that the owner has queued. The step keeps its place at the gate."""
        job = self._jobs.pop(key, None)
        if job is not None:
            self.gate.keep_place(job.owner, key)
            if job.batches is not None:
                job.batches.close()
            if job in self._running:
                self._remove_running(job)
            if (wait := _pending_wait(job)) is not None:
                self._kernel.waits.forget(wait)

    def losses_after(self, owner: str, step: str, key: str, losses: int) -> int:
        """Return the new count of an attempt that was given to `add` before, or that is held. See `lost_steps.py`."""
        return self._losses_after(owner, step, key, losses, self._kernel.tap)

    def count_loss(self, owner: str, step: str, key: str, losses: int) -> int:
        """Do `losses_after` outside of a handler, where no recording has a place for the count."""
        return self._losses_after(owner, step, key, losses, None)

    def _losses_after(self, owner: str, step: str, key: str, losses: int, tap: Tap | None) -> int:
        kernel = self._kernel
        before = losses
        turn = self._kernel.current

        def is_running() -> bool:
            if kernel.current is turn:  # the job comes at the end of this transaction
                return True
            if key in self._jobs:
                return self._jobs[key].ended is None
            return self._gate is not None and self._gate.has_waiter(owner, key)

        if key not in self._jobs and not self._is_draining:
            losses = self._suspects.after_loss(key, losses, kernel.now_ns - self._began_ns, is_running)
        if tap is not None:  # a replay has no attempts
            losses = tap.reading(self._cell, losses)
        if losses == HELD and before != HELD:
            kernel.log("warning", self._cell, "step_held", _key_field(owner) | {"step": step, "idempotency_key": key})
        return losses

    def forget(self, key: str, attempt: int) -> None:
        """Note that the owner has taken the end of an attempt."""
        job = self._jobs.get(key)
        if job is not None and job.attempt == attempt:
            del self._jobs[key]
            self._hold(self._uncommitted.discard, key)  # a drain may begin before the commit, and has to wait for it
            if job.has_outcome:
                self._hold(self._traces.finish, job)

    def withdraw(self, key: str) -> None:
        """Cancel a step. A function that runs hears of that through its `Attempt`, and goes on with its permit."""
        job = self._jobs.get(key)
        if key in self._traces.open and (job is None or not job.has_outcome):
            self._hold(self._traces.cancel, key)
        if job is None or job.target or job.ended is not None:
            return
        if job.deadline_ns:
            _interrupt(job, is_cancelled=True)
        else:
            self._drop(job)

    def keys_of(self, owner: str) -> list[str]:
        """Return the idempotency keys of the attempts of an owner that run or wait."""
        return [job.key for job in self._open_attempts() if job.owner == owner and not job.is_alone]

    def longest_wait_ns(self) -> int:
        """Return how long the oldest attempt has waited for a permit, a thread or a place; 0 if none waits."""
        now_ns = self._kernel.world.now_ns()
        waiting = (job for job in self._open_attempts() if not job.deadline_ns)
        own_ns = max((now_ns - job.admitted_ns for job in waiting if job.admitted_ns is not None), default=0)
        return own_ns if self._gate is None else max(own_ns, self._gate.longest_wait_ns())

    def _open_attempts(self) -> list[StepJob]:
        """Return the attempts that run or wait. The asks of workflows, which have a `target`, are no attempts."""
        return [job for job in self._jobs.values() if not job.target and job.ended is None]

    def withdraw_waiting(self, owner: str) -> None:
        """Cancel the steps of an owner that have not begun."""
        for key in self.keys_of(owner):
            if not self._jobs[key].deadline_ns:
                self.withdraw(key)

    def _drop(self, job: StepJob) -> None:
        del self._jobs[job.key]
        if self._gate is not None:
            self._gate.withdraw(job.owner, job.key)
        if job in self._running:  # the attempt waits at the gate, or the runner drains
            self._remove_running(job)
            self._stop(job, None)
            self._admit_waiting()

    def _remove_running(self, job: StepJob) -> None:
        del self._running[job]
        if job.limit is not None:
            self._limited_count -= 1

    def close(self) -> None:
        """Give up all attempts. Functions that threads have begun run on."""
        self._of_node.remove(self)
        if self._gate is not None:
            self._gate.close()
        self._jobs.clear()
        self._waiting.clear()
        running = self._running
        self._running = {}
        self._limited_count = 0
        for job in running:
            _interrupt(job, is_stopping=True)
            self._stop(job, None)

    # --- items for the feed
    def job_of(self, key: str) -> StepJob | None:
        """Return the present attempt of a step."""
        return self._jobs.get(key)

    def has_begun(self, key: str, attempt: int) -> bool:
        """Return whether the function of an attempt was called, and its owner has not taken its end yet."""
        job = self._jobs.get(key)
        return job is not None and job.attempt == attempt and bool(job.deadline_ns or job.ended)

    def emitting_jobs(self, owner: str) -> list[StepJob]:
        """Return the attempts of an owner that have items in its feed."""
        return [job for job in self._jobs.values() if job.has_emitted and job.owner == owner]

    def replace(self, job: StepJob) -> None:
        """End an attempt whose items the feed cannot take. If the step is still wanted, its watchdog repeats it."""
        if self._jobs.get(job.key) is job:
            _interrupt(job, is_cancelled=True)
            if job.ended is not None:
                self.void_ends[job.key] = job.ended
            self._uncommitted.discard(job.key)
            self._drop(job)

    def _new_emitter(self, job: StepJob, loop_thread: int) -> Emitter:
        """Return the emitter of an attempt, in the thread of its first `emit`."""
        world = self._kernel.world
        assert isinstance(world, StepItems), "the world runs steps"
        return Emitter(world, functools.partial(self._emitted, job), loop_thread, self)

    def _emitted(self, job: StepJob, bodies: list[bytes]) -> None:
        """Take a batch from the world, between two turns."""
        if _pending_wait(job) is None:  # a timeout or a stop has ended the attempt
            return
        if job.batches is not None:
            job.batches.add(bodies)
        elif not job.is_alone:
            self._take_items(job, bodies)
        else:  # the feed was erased with its entity
            assert job.signals is not None, "an attempt has its signals until its end"
            assert job.signals._emitter is not None, "the batch has come from that emitter"
            job.signals._emitter.release(bodies)

    # --- a stop or a handover
    @property
    def is_busy(self) -> bool:
        """Whether an attempt runs, or the end of an attempt is not committed."""
        return bool(self._uncommitted) or any(job.deadline_ns or _has_returned(job) for job in self._running)

    def drain(self) -> None:
        """Begin no more attempts, and tell the functions that run."""
        self._is_draining = True
        if self._gate is not None:
            self._gate.pause()
        for job in self._running:
            _interrupt(job, is_stopping=True)

    def resume(self) -> None:
        """Undo `drain`, unless the topology is held."""
        if self._kernel.is_on_hold:
            return
        self._is_draining = False
        if self._gate is not None:
            self._gate.resume()
        for job in [each for each in self._running if not each.deadline_ns and not _has_returned(each)]:
            self._start(job)

    def leave(self) -> list[str]:
        """Give each step without a result back to the owner. Return the names of the steps that are cut off."""
        cut = [job for job in self._running if job.deadline_ns and not _has_returned(job)]
        for job in cut:
            self._log("warning", "step_cut_off", job, {"fix": "raise the stop_timeout of the node"}, is_turn=False)
        for job in self._running:
            self._stop(job, StepsLeft())
        return [f"{job.name} of {job.owner}" for job in cut]

    # --- steps
    def _admit(self, job: StepJob) -> None:
        job.mail = without_ask(self._kernel.current)
        job.admitted_ns = self._kernel.now_ns
        if job.target:
            if job.function is None:  # else the outbox calls `ask_once`, if the target is plain
                self._find_out(job)
        elif job.limit is not None or len(self._running) - self._limited_count < RUNNING_MAX:
            self._begin(job)
        else:
            self._waiting.append(job)

    def _begin(self, job: StepJob) -> None:
        """Make and record the operation of an attempt. The world gets the operation only in `_call`.

        So neither a drain nor the gate changes the recording of a durable actor, and a replay needs neither.
        """
        if self._jobs.get(job.key) is not job:
            return  # it was withdrawn or replaced while it waited
        kernel = self._kernel
        values = job.values
        named = job.named
        traits = traits_of(job.function)
        if traits.attempt_position is not None:
            job.signals = Attempt(job.attempt, job.key)
            job.signals._asker = functools.partial(begin_ask, self._cell, job.mail, job.tried_ns)
            job.signals._new_emitter = functools.partial(self._new_emitter, job)
            values, named = with_attempt(traits, values, named, job.signals)
        if traits.key_position is not None and KEY_PARAMETER not in named and len(values) <= traits.key_position:
            named = named | {KEY_PARAMETER: job.key}
        wait = kernel.waits.wait(self._cell)
        job.wait = wait
        if traits.is_async:
            wait.operation = Call(job.function, values, named)
        else:
            wait.operation = InThread(job.function, values, named, self._threads)
        wait.mail = job.mail
        wait.notify = functools.partial(self._returned, job)
        if job.signals is not None and self._cell.sharding is None:
            job.batches = RecordedBatches(wait, functools.partial(self._take_items, job))
        if kernel.tap is not None:
            kernel.tap.operation(self._cell, wait.id, wait.operation)
        self._running[job] = None
        if job.limit is not None:
            self._limited_count += 1
        if not self._is_draining:
            self._start(job)

    def _start(self, job: StepJob) -> None:
        """Call the function now, or when the gate lets the attempt pass."""
        assert job.wait is not None, "the attempt has begun"
        operation = job.wait.operation
        assert isinstance(operation, Call | InThread), "the attempt has begun"
        if job.limit is not None:
            self.gate.start_with_permit(job.owner, job.key, functools.partial(self._passed, job, job.wait))
        elif self._has_pool and isinstance(operation, InThread):
            self.gate.start_with_thread(job.key, functools.partial(self._passed, job, job.wait))
        else:
            if self._kernel.log_debug:
                self._log("debug", "step_began", job, {})
            self._call(job, job.wait.id, operation)

    def _passed(self, job: StepJob, wait: Wait, release: Release) -> None:
        """Call a function that has passed the gate. Its permit and its thread end with the function, and no sooner."""
        kernel = self._kernel
        node = self.gate.node
        operation = wait.operation
        if not wait.is_pending:  # the node has failed meanwhile
            release()
            return

        def function_ended(call: Wait) -> None:
            hold_ns = hold_ns_of(call.error, kernel.hlc & WALL_MASK) if isinstance(call.error, RetryAfter) else 0
            if hold_ns and job.limit is not None:
                self.gate.hold_key(job.limit, hold_ns, is_async=isinstance(operation, Call))
            release()
            node.left_calls.pop(call.id, None)
            kernel.settle(wait, call.value, call.error)

        if isinstance(operation, InThread):
            operation = InThread(operation.function, operation.values, operation.keywords, node.pool)
        if kernel.log_debug:
            self._log("debug", "step_began", job, {}, is_turn=False)
        job.gated_call = node.background.new_wait(function_ended)
        kernel.run_for(job.mail, self._call, job, job.gated_call.id, operation)

    def _call(self, job: StepJob, token: int, operation: Call | InThread) -> None:
        kernel = self._kernel
        if self._hooks is not None:
            is_async = isinstance(operation, Call)
            has_threads = getattr(kernel.world, "has_threads", False)  # the world of a replay runs no steps
            hooked = HookedFunction(self._hooks, operation.function, is_async=is_async, has_threads=has_threads)
            operation = msgspec.structs.replace(operation, function=hooked)
        job.deadline_ns = kernel.now_ns + job.timeout_ns
        # Not the variables of the handler that has made the step: an attempt after a crash would lack them.
        variables = (self._cell.variables if job.variables is None else job.variables).copy()
        variables.run(step_owner.set, StepOwner(self._cell.name, job.owner))  # for its log events and prints
        if self._cell.spans is None and job.mail.trace is None:
            variables.run(kernel.world.begin, token, operation)
        else:
            mail = self._traces.begin_attempt(job, variables)
            variables.run(kernel.run_for, mail, kernel.world.begin, token, operation)
        if not self._look_ns or job.deadline_ns < self._look_ns:
            self._look_at(job.deadline_ns)

    def _returned(self, job: StepJob, wait: Wait) -> None:
        if job.span is not None:
            job.span.end(wait.error)
            job.span = None
        if job.batches is not None:
            job.batches.close()
            job.batches = None
        if job not in self._running:
            return  # `_drop`, `close` or an earlier `StepsLeft` has removed it
        if isinstance(wait.error, StepsLeft):  # the first such end gives all attempts back
            left = [*self._running, *self._waiting]
            self._running.clear()
            self._limited_count = 0
            self._waiting.clear()
            self._give_back(left)
            return
        self._remove_running(job)
        if job.signals is not None and wait.error is not None and self._has_given_up(job.signals, wait.error):
            self._give_back([job])
        else:
            self._end(job, wait.value, wait.error)
        self._admit_waiting()

    def _has_given_up(self, signals: Attempt, error: BaseException) -> bool:
        """Return whether a function has raised `Cancelled` because of a cancellation or a stop."""
        has_given_up = int(isinstance(error.__cause__, Cancelled) and (signals.is_cancelled or signals.is_stopping))
        is_recorded = self._cell.sharding is None  # the replay of an entity has no attempts
        return bool(as_recorded(self._cell, has_given_up) if is_recorded else has_given_up)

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
                if self._gate is not None:
                    self._gate.withdraw(job.owner, job.key)
            own[0].post(message)

    def _note_end(self, job: StepJob, message: Message[None]) -> None:
        job.ended = message
        if job.signals is not None:
            job.signals._end()
        job.wait = None  # the job stays in `_jobs` until `forget`, but needs only `ended`
        job.gated_call = None
        job.function = None
        job.signals = None
        job.values = ()
        job.named = {}
        self._uncommitted.add(job.key)

    def _admit_waiting(self) -> None:
        while self._waiting and len(self._running) - self._limited_count < RUNNING_MAX:
            self._begin(self._waiting.popleft())

    def _stop(self, job: StepJob, error: Exception | None) -> None:
        if job.signals is not None:
            job.signals._end()
        if (wait := _pending_wait(job)) is not None:
            if job.gated_call is not None:
                self.gate.node.left_calls[job.gated_call.id] = job.name
                self.gate.node.background.interrupt(job.gated_call, is_async=isinstance(wait.operation, Call))
            elif job.deadline_ns:
                self._kernel.world.cancel(wait.id)
            self._kernel.settle(wait, None, error)

    def _look_at(self, deadline_ns: int) -> None:
        self._look_ns = deadline_ns
        method = weakref.WeakMethod(self._look)  # a closed runner, and so its shard, need not stay until the deadline

        def look() -> None:
            if (alive := method()) is not None:
                alive(deadline_ns)

        self._kernel.waits.at(deadline_ns, look)

    def _look(self, look_ns: int) -> None:
        """End the attempts whose time is over. A recording has the timeout as the result of the operation."""
        if look_ns != self._look_ns:
            return  # `_look_at` has planned another look since; it cancels none
        self._look_ns = 0
        now_ns = self._kernel.now_ns
        # `_stop` only queues the result, so `_running` does not change here.
        for job in self._running:
            if 0 < job.deadline_ns <= now_ns:
                _interrupt(job, is_cancelled=True)
                self._stop(job, TimeoutError(f"the step {job.name} has not ended in {job.timeout_ns / 1e9:g} s"))
        if later := [each.deadline_ns for each in self._running if each.deadline_ns > now_ns]:
            self._look_at(min(later))

    def _end(self, job: StepJob, value: Any, error: BaseException | None) -> None:
        if self._jobs.get(job.key) is not job:
            return
        self._suspects.note_end(job.key)
        is_ask = bool(job.target)
        is_final = is_ask or (error is not None and is_final_error(error))
        if error is None:
            what = "the answer to" if is_ask else "the result of the step"
            try:
                body = stored_value(value, f"{what} {job.name}")
            except Failure as problem:
                error = problem
                is_final = True  # the function has done its work, and must not be called again
        if error is not None:
            body = self._store_error(job, error)
        ends_step = error is None or is_final or job.is_last
        is_traced = error is not None or bool(self._traces.open)
        if ends_step and is_traced and not is_ask:
            self._traces.note_last_attempt(job, error)
        ended = StepEnded(
            step=job.name, key=job.key, attempt=job.attempt, body=body, has_failed=error is not None, is_final=is_final
        )
        self._note_end(job, ended)
        job.post(ended)

    def _store_error(self, job: StepJob, error: BaseException) -> bytes:
        """Return the error of an attempt in the stored form. Log the failure, and what that form changes."""
        if isinstance(error, RetryAfter) and (because := fix_wait(error, self._kernel.hlc & WALL_MASK)):
            fields = {"when": shown_time(error), "because": because}
            self._log("warning", "retry_after_changed", job, fields, is_turn=False)
        lost: list[LostClass] = []
        body = stored_error(error, lost)
        for each in lost:
            fields = {"error": each.name, "base": each.base, "fix": "define the class at the top of a file"}
            self._log("warning", "error_class_not_found", job, fields, is_turn=False)
        if not (job.target or isinstance(error, Refused)):
            self._log("warning", "step_failed", job, {"exc_info": error})
        return body

    def _log(self, level: Any, event: str, job: StepJob, fields: dict[str, Any], *, is_turn: bool = True) -> None:
        key = _key_field(job.owner)
        own = {"step": job.name, "idempotency_key": job.key, "attempt": job.attempt}
        if is_turn:
            self._kernel.log(level, self._cell, event, key | own | fields)
        else:  # a recording does not have it
            self._kernel.world.log(level, self._cell.name, event, key | own | fields)

    # --- asks of plain actors
    def ask_once(self, key: str) -> None:
        """Ask a plain actor, when the ask is at the front of its outbox. An ask from before a crash is dropped."""
        job = self._jobs.get(key)
        kernel = self._kernel
        if job is None or job.function is None or job.wait is not None:
            return
        cause = without_ask(kernel.current)
        timeout_ns = job.timeout_ns or PLAIN_ASK_NS
        wait = kernel.run_for(cause, kernel.ask, self._cell, Ref(job.target), job.function, timeout_ns)
        job.wait = wait
        wait.mail = cause
        wait.notify = lambda asked: self._end(job, asked.value, asked.error)

    def _find_out(self, job: StepJob) -> None:
        """End an ask from before a crash if the target is plain. A durable target still answers."""

        def found(asked: Wait) -> None:
            if isinstance(asked.error, Unhandled):
                text = f"{job.target} may have handled {job.name} or not: the process of {job.owner} ended meanwhile"
                self._end(job, None, OutcomeUnknown(text))
            elif asked.error is not None and self._jobs.get(job.key) is job:
                del self._jobs[job.key]  # the watchdog brings it again

        if self._jobs.get(job.key) is job:
            kernel = self._kernel
            target: Ref[Any] = Ref(job.target)
            wait = kernel.run_for(job.mail, kernel.ask, self._cell, target, IsDurable(), WATCHDOG_NS_MAX)
            wait.mail = job.mail
            wait.notify = found


def _key_field(owner: str) -> dict[str, Any]:
    """Return the field of a log event that names an entity."""
    _, _, key = owner.partition(":")
    return {"key": key} if key else {}


def _has_returned(job: StepJob) -> bool:
    """Return whether the end of a running attempt waits for the next turn of its actor."""
    return _pending_wait(job) is None


def _pending_wait(job: StepJob) -> Wait | None:
    """Return the wait of an attempt that has begun, and has no result yet."""
    return job.wait if job.wait is not None and job.wait.is_pending else None


def _interrupt(job: StepJob, *, is_cancelled: bool = False, is_stopping: bool = False) -> None:
    if job.signals is not None and job.deadline_ns:
        job.signals._interrupt(is_cancelled=is_cancelled, is_stopping=is_stopping)


# --- the asks of `Attempt.ask`, which the kernel of the step's own process makes
_EXPIRED = (
    "the step was first tried over a day ago, so the idempotency keys of its asks have expired, and a repeated ask "
    "could take effect twice. If that does no harm, use `workflow retry --repeat-asks`, or ask without a key"
)


def begin_ask(cell: Cell, cause: Mail, tried_ns: int, ask: StepAsk) -> None:
    """Hand an ask to the kernel, from any thread. `cause` keeps the ask in the trace of the step.

    A `Client` would need the topology's name and address book, a thread and connections of its own, and does not work
    in a simulation. The asks come from an unrecorded cell, since a replay runs no step.
    """
    world = cell.kernel.world
    assert isinstance(world, StepItems), "the world runs steps"
    if (trace := caller_trace()) is not None:  # the span of the attempt, or one within it
        cause = replace(cause, trace=trace)

    def deliver(_items: list[bytes]) -> None:
        if ask.idempotency_key is not None and tried_ns and cell.kernel.world.wall_ns() >= tried_ns + LIFETIME_NS:
            ask.settle(None, OutcomeUnknown(f"{type(ask.message).__name__} was not sent: {_EXPIRED}"))
            return
        background = background_of(cell, "steps")
        background.soon(partial(_find_out, background.cell, cause, ask))

    world.report(deliver, b"")


def _find_out(sender: Cell, cause: Mail, ask: StepAsk) -> None:
    """Make an ask. A plain actor would overlook an idempotency key, so first find out whether the target is durable."""
    kernel = sender.kernel

    def found(asked: Wait) -> None:
        if asked.error is None or isinstance(asked.error, Unhandled):
            _ask(sender, cause, ask, is_durable=asked.error is None)
        else:
            ask.settle(None, asked.error)

    try:
        if ask.idempotency_key is None or kernel.routing.is_routed(ask.target.name):
            _ask(sender, cause, ask, is_durable=True)
        else:
            kernel.run_for(cause, kernel.ask, sender, ask.target, IsDurable(), ask.timeout_ns).notify = found
    except Exception as error:  # the step gets it, as an actor would
        ask.settle(None, error)


def _ask(sender: Cell, cause: Mail, ask: StepAsk, *, is_durable: bool) -> None:
    kernel = sender.kernel
    key = ask.idempotency_key
    try:
        calls = None if key is None else calls_with_key(ask.target.name, key, ask.message, is_durable=is_durable)
        if calls is None:
            wait = kernel.run_for(cause, kernel.ask, sender, ask.target, ask.message, ask.timeout_ns)
        else:
            numbers = NumberedAsk(calls, 0).numbers()
            wait = kernel.run_for(cause, ask_numbered, sender, ask.target, ask.message, numbers, ask.timeout_ns)
    except Exception as error:  # the step gets it, as an actor would
        ask.settle(None, error)
        return
    wait.notify = lambda asked: ask.settle(asked.value, asked.error)
