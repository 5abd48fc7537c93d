"""Does the commands of a run's turns, by beginning steps and sending messages.

A step that began before the commit could have an effect in the world, and then be forgotten in a crash. So nothing
here acts at once: each command becomes an effect of the transaction, and the runner or the outbox waits for the commit.
A crash after the commit loses the attempt instead. `repeat_lost` makes up for that, when the run's watchdog is due.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, cast

import msgspec

from zactor.message import Message, Ref
from zactor.stateful.durable.durable_asks import DurableAsk, WrappedValue
from zactor.stateful.durable.entries import FEED
from zactor.stateful.durable.lost_steps import EXCUSED, HELD, KILLS, killer_text
from zactor.stateful.durable.step_jobs import StepJob
from zactor.stateful.durable.step_runner import StepRunner
from zactor.stateful.feeds.writing import before_attempt
from zactor.stateful.limits.messages import StepDueByPermit
from zactor.stateful.workflows.awaiting import CommandPromise
from zactor.stateful.workflows.execution import Execution
from zactor.stateful.workflows.failing_steps import forced_attempts
from zactor.stateful.workflows.history import ASK, FORCED, LOSSES, QUEUED, REPEATED, STEP, TELL
from zactor.stateful.workflows.queued_steps import queue_step, unqueue_step
from zactor.stateful.workflows.run_state import RunState
from zactor.topics import Topic


class RunEffects(msgspec.Struct):
    """The effects of one run in one transaction. Only this class counts the `LOSSES` of attempts.

    `end_pause`, `repeat_lost`, `attempt_permitted` and `check_streams` may park the run. `run.execution` is None then,
    and the caller must not use the execution any more.
    """

    run: RunState
    _given: set[CommandPromise] = set()  # the steps that the runner has got from the present execution
    permitted: StepDueByPermit | None = None  # the queued step whose permit has caused this transaction

    def take_permit(self, step: StepDueByPermit) -> None:
        """Take a queued step out of its line. `attempt_permitted` begins the step."""
        unqueue_step(self.run.context, self.run.attributes, step.key)
        self.permitted = step

    def forget_given(self) -> None:
        """Let `repeat_lost` give the runner each step again, since the run is replayed."""
        self._given.clear()

    def excuse(self, keys: Iterable[str]) -> None:
        """Keep the next loss of some steps from counting against them."""
        self.run.attributes.setdefault(LOSSES, {}).update(dict.fromkeys(keys, EXCUSED))

    def send(self, outputs: list[CommandPromise], encoded: dict[int, WrappedValue]) -> None:
        """Do the commands of the turn that was just stored, in the order of the calls."""
        context = self.run.context
        for promise in outputs:
            if promise.message is None:
                self.attempt(promise)
            elif promise.command.sort == ASK:
                self.ask(promise, encoded[promise.number])
            elif promise.command.sort == TELL:
                context.tell(cast("Ref[Any]", promise.receiver), promise.message)
            else:
                context.publish(cast("Topic[Any]", promise.receiver), promise.message)

    def attempt(self, step: CommandPromise, since_ns: int = 0) -> None:
        """Give the runner the next attempt of a step. `since_ns` is the step's place in a limit's line."""
        run = self.run
        if step.is_cancelled or (QUEUED in run.attributes and step.key in run.attributes[QUEUED]):
            return
        context = run.context
        call = step.step_call
        assert call is not None, "only a step has attempts"
        function, values, named = call.for_attempt(run.entity)
        retries = call.options.retries
        if FORCED in run.attributes:
            retries += forced_attempts(run.attributes, step.key).count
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
            call.options.timeout_ns,
            limit=call.limit,
            since_ns=since_ns,
            tried_ns=max(step.tried_ns, run.attributes.get(REPEATED, 0)) if 0 < step.tried_ns < run.now_ns else 0,
            is_last=step.attempt > retries,
        )
        if FEED in context.entries.values:
            context.effect(before_attempt, context, step.key)
        context.effect(context.shell.step_runner().add, job)

    def _attempt_again(self, execution: Execution, step: CommandPromise) -> None:
        """Repeat an attempt that a crash has lost. A step that keeps killing the process is held, and then parked."""
        run = self.run
        context = run.context
        if step.is_cancelled:
            return
        if self.permitted is not None and self.permitted.key == step.key:
            self.attempt(step, self.permitted.since_ns)
            return
        if queue_step(context, run.attributes, step):
            return
        name = step.command.name
        before = run.attributes.get(LOSSES, {}).get(step.key, 0)
        losses = context.step_runner().losses_after(context.name, name, step.key, before)
        self._given.add(step)
        if losses == KILLS:
            run.park(None, killer_text(name), step.command.place)
            return
        if losses != before:
            run.attributes.setdefault(LOSSES, {})[step.key] = losses
        if losses != HELD:
            self.attempt(step, execution.now_ns)

    def forget_losses(self, execution: Execution) -> None:
        """Count the losses from zero, since the run has got further.

        An attempt that a stop has left stays excused: a turn may come before the watchdog repeats the attempt.
        """
        excused = {
            key: losses
            for key, losses in self.run.attributes.pop(LOSSES).items()
            if losses == EXCUSED and execution.keyed.get(key) in execution.in_flight
        }
        if excused:
            self.run.attributes[LOSSES] = excused

    def end_pause(self, execution: Execution, step: CommandPromise) -> None:
        """Begin the attempt that follows on a pause."""
        execution.end_pause(step)
        losses = self.run.attributes.setdefault(LOSSES, {})
        if step.key in losses:  # the pause was over before the replay
            self._attempt_again(execution, step)
        else:
            losses[step.key] = 0
            self.attempt(step)

    def repeat_lost(self, execution: Execution) -> None:
        """Give the runner all steps and asks in flight again. The runner ignores attempts that still run."""
        for promise in list(execution.in_flight):
            if promise.command.sort != STEP:
                self._add_ask(promise, None)
            elif promise not in self._given:
                self._attempt_again(execution, promise)
            if self.run.execution is None:  # that step has parked the run
                return

    def attempt_permitted(self, execution: Execution) -> None:
        """Give the runner the queued step that has got a permit, if it still waits for an attempt."""
        assert self.permitted is not None, "a permit has caused this transaction"
        step = execution.keyed.get(self.permitted.key)
        if step in execution.in_flight and step not in self._given:
            self._attempt_again(execution, step)

    def needs_watchdog(self, execution: Execution) -> bool:
        """Return whether anything is in flight and not queued. A queued step has a timer of its own."""
        queued = self.run.attributes.get(QUEUED)
        return queued is None or any(each.key not in queued for each in execution.in_flight)

    def withdraw(self, steps: list[CommandPromise], *, at_once: bool) -> None:
        """Cancel the abandoned steps. Unless `at_once`, a new step still begins if the runner has a free place."""
        context = self.run.context
        runner = context.step_runner()
        for step in dict.fromkeys(steps):
            if (step.is_abandoned or step.is_cancelled) and not step.is_done:
                unqueue_step(self.run.context, self.run.attributes, step.key)
                if at_once or step.is_cancelled:
                    context.effect(runner.withdraw, step.key)
                else:
                    context.effect(context.hold, _withdraw_if_abandoned, runner, step)

    def first_without_attempt(self, steps: list[CommandPromise]) -> CommandPromise | None:
        """Return the first of some cancelled steps whose function does not run, and whose end is not on its way."""
        context = self.run.context
        runner = context.step_runner()
        index = next((index for index, step in enumerate(steps) if not runner.has_begun(step.key, step.attempt)), -1)
        if (tap := context.cell.kernel.tap) is not None:  # a replay has no attempts
            index = tap.reading(context.cell, index)
        return None if index < 0 else steps[index]

    def check_streams(self, step: CommandPromise, error: str) -> None:
        """Park the run before the next attempt of a step, if the last one has used up an argument."""
        run = self.run
        call = step.step_call
        if call is None or not call.streams:
            return
        kernel = run.context.cell.kernel
        used = call.used_up(may_run_on=error.startswith(TimeoutError.__name__))
        index = -1 if used is None else call.streams.index(used)
        if kernel.tap is not None:  # a replay has no attempts
            index = kernel.tap.reading(run.context.cell, index)
        if index >= 0:
            what = f"its argument {call.describe(call.streams[index])} is used up for the next attempt"
            hint = "give the step a list or a path; a retry makes the argument again if `run` has made it"
            run.park(None, f"the step {step.command.name} has failed, and {what}: {hint}. {error}", step.command.place)

    def ask(self, promise: CommandPromise, message: WrappedValue) -> None:
        """Send an ask through the outbox, so that the run's asks and tells stay in order."""
        context = self.run.context
        target = promise.command.target
        if ":" not in target:  # it may be plain
            self._add_ask(promise, promise.message)
        context.tell(Ref(target), DurableAsk(message=message, asker=context.name, key=promise.key))

    def _add_ask(self, promise: CommandPromise, message: Message[object] | None) -> None:
        context = self.run.context
        command = promise.command
        job = StepJob(context.name, context.post, command.name, promise.key, 1, message, target=command.target)
        job.timeout_ns = max(0, command.span_ns)
        context.effect(context.step_runner().add, job)


def _withdraw_if_abandoned(runner: StepRunner, step: CommandPromise) -> None:
    if step.is_abandoned:  # a later turn of the same commit may have awaited it again
        runner.withdraw(step.key)
