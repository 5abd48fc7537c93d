"""The handlers of a workflow's entity. A message that can move the run goes to a `RunDriver`.

Each handler is one transaction, and makes its own `RunDriver` or `RunState`. `Workflow` declares `take_message` for the
user's messages, and `HANDLERS` for those of zactor.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from zactor.errors import Refused, Unhandled
from zactor.kernel.addresses import WAITING
from zactor.kernel.cell import chain_of
from zactor.message import Message
from zactor.stateful.durable.durable_asks import AskAnswered, AskProbe, unwrapped
from zactor.stateful.durable.step_jobs import StepEnded, StepsInterrupted
from zactor.stateful.durable.steps import own_context
from zactor.stateful.entities.messages import NoSuchEntity
from zactor.stateful.limits.messages import StepDueByPermit
from zactor.stateful.workflows.arrivals import AnswerArrival, StepArrival
from zactor.stateful.workflows.callers import probe, result_of
from zactor.stateful.workflows.driver import RunDriver
from zactor.stateful.workflows.history import REPEATED, UNSTARTED
from zactor.stateful.workflows.messages import (
    CancelFoundRun,
    CancelRun,
    EraseRun,
    GetResult,
    GetStatus,
    ResumeRun,
    RetryFoundRun,
    RetryRun,
    RewriteRun,
    RunAlarm,
    RunStatus,
    StartRun,
    StartRunAgain,
    StartScheduledRun,
)
from zactor.stateful.workflows.rewriting import rewrite_run
from zactor.stateful.workflows.run_events import note_ignored_start
from zactor.stateful.workflows.run_state import RunState

if TYPE_CHECKING:
    from zactor.stateful.workflows.workflow import Workflow


def take_message(entity: Workflow, message: Message[object]) -> object:
    """Handle a first message or a signal."""
    driver = RunDriver(entity)
    run = driver.run
    kind = type(message)
    if kind in run.messages.signals and (kind not in run.messages.first or run.header.status != UNSTARTED):
        driver.signal(message)
        return None
    ask = run.context.cell.kernel.current.ask
    has_waited = ask is not None and (WAITING, 0) in chain_of(ask)  # it has started a run, which may be erased by now
    if not has_waited and not driver.start(message):
        note_ignored_start(driver.run.context, driver.run.header, message)
    is_awaited = kind.answer not in (None, type(None)) and run.context.is_asked
    return result_of(run, kind) if is_awaited else None


def _start(entity: Workflow, message: StartRun | StartRunAgain) -> RunStatus:
    driver = RunDriver(entity)
    try:
        first = unwrapped(driver.run.context.cell, message.message)
    except Unhandled as problem:  # the caller's mistake, and no failure of the workflow
        raise Refused(str(problem)) from None
    is_new = driver.start(first, again=isinstance(message, StartRunAgain))
    if not is_new and not driver.run.context.is_asked:  # else the answer says so
        note_ignored_start(driver.run.context, driver.run.header, first)
    return dataclasses.replace(driver.run.status(), is_new=is_new)


def _start_scheduled(entity: Workflow, message: StartScheduledRun) -> None:
    driver = RunDriver(entity)
    first = unwrapped(driver.run.context.cell, message.message)
    if type(first) not in driver.run.messages.first:  # a refusal would only be logged, and a failure parks the start
        raise TypeError(f"a run of {type(entity).__name__} does not begin with {type(first).__name__} any more")
    if not driver.start(first, seed=message.seed):
        note_ignored_start(driver.run.context, driver.run.header, first)


def _retry(entity: Workflow, message: RetryRun | RetryFoundRun) -> RunStatus:
    driver = RunDriver(entity)
    if message.repeats_asks:
        driver.run.check_started()
        driver.run.attributes[REPEATED] = driver.run.now_ns
    driver.retry()
    return driver.run.status()


def _cancel(entity: Workflow, _message: CancelRun | CancelFoundRun) -> RunStatus:
    driver = RunDriver(entity)
    driver.cancel()
    return driver.run.status()


def _for_found_run(entity: Workflow, message: CancelFoundRun | RetryFoundRun) -> RunStatus:
    run = RunState(entity)
    if run.header.started_ns // 1000 != message.started_us:
        raise NoSuchEntity(
            f"the run {run.context.name} matched your command, "
            "but was erased or replaced by a new run before it could be cancelled or retried"
        )
    return _cancel(entity, message) if isinstance(message, CancelFoundRun) else _retry(entity, message)


def _step_ended(entity: Workflow, message: StepEnded) -> None:
    RunDriver(entity, own_context(entity)).take_result(StepArrival(message), message.key, message.attempt)


def _ask_answered(entity: Workflow, message: AskAnswered) -> None:
    RunDriver(entity).take_result(AnswerArrival(message), message.key, 1)


HANDLERS: dict[type[Message[Any]], Callable[[Workflow, Any], object]] = {
    StartRun: _start,
    StartRunAgain: _start,
    StartScheduledRun: _start_scheduled,
    RetryRun: _retry,
    CancelRun: _cancel,
    CancelFoundRun: _for_found_run,
    RetryFoundRun: _for_found_run,
    EraseRun: lambda entity, _message: RunDriver(entity).erase(),
    GetStatus: lambda entity, _message: RunState(entity).status(),
    GetResult: lambda entity, _message: result_of(RunState(entity)),
    RewriteRun: rewrite_run,
    StepEnded: _step_ended,
    StepsInterrupted: lambda entity, message: RunDriver(entity, own_context(entity)).excuse(message.attempts),
    StepDueByPermit: lambda entity, message: RunDriver(entity, own_context(entity)).take_permit(message),
    AskAnswered: _ask_answered,
    AskProbe: lambda entity, message: probe(RunState(entity), message.path),
    RunAlarm: lambda entity, _message: RunDriver(entity, own_context(entity)).alarm(),
    ResumeRun: lambda entity, _message: RunDriver(entity).resume(),
}
