"""Makes the steps of an agent: each awaits a function of the adapter, under a name that the history keeps.

A step of a user is known by its function, and gets copies of its arguments. Here one function serves all steps, and
the work cannot be copied. So `make_step` gives that function the step's name, and hides the work from the fingerprint.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Awaitable, Callable
from types import FunctionType
from typing import TypeVar, cast

from opentelemetry import context as tracing
from pydantic_ai import Agent
from pydantic_ai.durable_exec import (
    durable_unit_scope,
    is_non_retryable,
)
from pydantic_ai.exceptions import ModelRequestRejectedError

from zactor.sansio.loop.driven import DrivenLoop
from zactor.stateful.durable.attempts import Attempt
from zactor.stateful.durable.step_jobs import mark_as_final, step_options
from zactor.stateful.workflows.agents.options import AgentStepOptions, running_attempt
from zactor.stateful.workflows.agents.running import (
    in_foreground,
    running_workflow,
)
from zactor.stateful.workflows.arguments import StepCall
from zactor.stateful.workflows.awaiting import StepHandle
from zactor.stateful.workflows.calls import AGENT_MODULE, new_arguments
from zactor.stateful.workflows.run_loop import InlineExecutor

STOPPING_POLL_S = 0.1
"""Seconds between two looks for a cancellation while the node stops. An `Attempt` wakes its function only once."""

T = TypeVar("T")


def make_step(
    name: str,
    work: Callable[[], Awaitable[T]],
    arguments: tuple[object, ...],
    options: AgentStepOptions,
    *,
    is_thread: bool = False,
) -> StepHandle[T]:
    """Make a step of the calling run that awaits `work`. The `arguments` are only for the fingerprint.

    The history stores the result, which must be plain data. A replay returns it as the version of that time made it.

    `is_thread`: the work waits for a thread. A cancellation would not end that thread, and only lose its result.
    """
    named: dict[str, object] = dict(options)
    function = _function_named(name)
    if named.pop("new_arguments", False):
        function = new_arguments(function)
    step = running_workflow().step(function, _Work(work, is_thread=is_thread), *arguments, **named)
    in_foreground(step)
    return cast("StepHandle[T]", step)


def copier_of(value: object) -> Callable[[], object]:
    """Copy a value now, as `self.step` copies an argument. Return a function that gives each attempt its own copy."""
    workflow = running_workflow()
    call = StepCall(workflow, _attempt, (value,), {}, step_options(0, 1, 1))  # it is never made

    def for_attempt() -> object:
        _, (own,), _ = call.for_attempt(workflow)
        return own

    return for_attempt


class _Work:
    """Carries a function into a step, which neither copies the function's variables nor makes their fingerprint."""

    def __init__(self, function: Callable[[], Awaitable[object]], *, is_thread: bool) -> None:
        self._cell = None  # a fingerprint passes over whatever has this attribute, as over an actor
        self.function = function
        self.is_thread = is_thread
        self.trace = tracing.get_current()


@functools.lru_cache(maxsize=1024)
def _function_named(name: str) -> Callable[..., Awaitable[object]]:
    """Return `_attempt` under another name, since histories, logs and statuses know a step by its function."""
    plain_name = name.replace("<", "").replace(">", "").replace(".", ":").replace("+", " ")  # paths use these signs
    function = FunctionType(_attempt.__code__, globals(), plain_name)
    function.__qualname__ = plain_name
    function.__module__ = AGENT_MODULE
    function.__annotations__ = _attempt.__annotations__
    return function


async def _attempt(work: _Work, *_arguments: object, attempt: Attempt) -> object:
    """Do the work until it ends or the step is cancelled. Cancelling the task closes its connection to the model."""
    task = asyncio.current_task()
    assert task is not None, "a step is a task"
    with contextlib.ExitStack() as stack:
        if not work.is_thread:
            stack.callback(asyncio.create_task(_pass_on_cancellation(attempt, task)).cancel)
        stack.callback(running_attempt.reset, running_attempt.set(attempt))
        stack.callback(tracing.detach, tracing.attach(work.trace))
        stack.enter_context(durable_unit_scope())
        if isinstance(asyncio.get_running_loop(), DrivenLoop):  # a simulation has no threads
            stack.enter_context(Agent.using_thread_executor(InlineExecutor()))
        try:
            return await work.function()
        except asyncio.CancelledError:
            attempt.check()
            raise
        except Exception as error:
            if is_non_retryable(error) or isinstance(error, ModelRequestRejectedError):
                mark_as_final(error)
            raise


async def _pass_on_cancellation(attempt: Attempt, task: asyncio.Task[object]) -> None:
    await attempt.interrupted()
    while not attempt.is_cancelled:  # noqa: ASYNC110 - a stop lets the answer end, which is half paid for
        await asyncio.sleep(STOPPING_POLL_S)
    if not task.cancelling():  # a timeout has done so
        task.cancel()
