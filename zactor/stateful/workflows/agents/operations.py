"""Makes a step of each operation of pydantic-ai: a request to a model, a call of a tool, and the like.

An operation brings along the whole conversation, and objects that the run goes on using. Three things could go wrong:

- Storing the conversation with each request would let the history grow with its square. So only results are stored.
- A replay calls no tool, and would miss what a tool does to the run's objects. So an attempt gets copies of `deps` and
  of the usage, and the result carries the usage back. The attempt has none of the run's context variables: so
  pydantic-ai puts a tool's events into the result, as for an engine with remote workers.
- New code could get the old answer for another question. So the prompt and `deps` are the arguments of a request.
  Instructions and the list of tools are not: they change with most deploys, and what was answered stays answered.

Read `_OperationCall`. `steps.py` runs its attempts.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import dataclasses
from collections.abc import Callable, Sequence
from typing import Any, NotRequired, TypedDict, TypeVar

import structlog
from pydantic_ai import ModelResponse, RunContext, RunUsage
from pydantic_ai.durable_exec import (
    JSON_CODEC,
    DurableOperation,
    DurableOperationBackend,
    JournalOperationNamer,
    ModelRequestId,
    ToolsetCallToolId,
)
from pydantic_ai.exceptions import UserError

from zactor.stateful.workflows.agents.options import current_attempt, options_for
from zactor.stateful.workflows.agents.replay_checks import ChangeWatch, is_equal, variables_of, without_objects
from zactor.stateful.workflows.agents.running import (
    is_in_run,
    part_of_run,
    running_execution,
    running_workflow,
)
from zactor.stateful.workflows.agents.shown import AgentFeed, TextMark, collect_text, mark_of
from zactor.stateful.workflows.agents.steps import copier_of, make_step
from zactor.stateful.workflows.awaiting import StepHandle
from zactor.values.wire.copying import copied

T = TypeVar("T")

PATHS_MAX = 5
"""The most changed arguments that an error names."""

_AWAITS_TOOLS = "$awaits tools"
"""Begins the mark of a turn in which a cancelled agent waits for a tool that has begun.

Each turn has its own mark. With one for the history, a stored stop without a mark would decide all later ones.
"""


class StepOutcome(TypedDict):
    """The result of an operation's step, as histories store it. Every later version has to read it."""

    result: object  # the operation's result, as its codec has dumped it
    shown: NotRequired[list[int]]  # the `TextMark` of the text that a request to a model has emitted
    usage: NotRequired[object]  # the `RunUsage`, as JSON, of the agents that a tool has run


class ChangedCalls:
    """The approved calls of one run whose tools would get other arguments now. Their steps fail."""

    def __init__(self) -> None:
        self._paths: dict[tuple[str | None, int, str | None], list[str]] = {}

    def add(self, context: RunContext[object], call_id: str, paths: list[str]) -> None:
        """Note the changed arguments of a call in the agent's present step."""
        self._paths[context.run_id, context.run_step, call_id] = paths

    def paths_of(self, context: RunContext[object]) -> list[str]:
        """Return the changed arguments of the call that is being made."""
        return self._paths.get((context.run_id, context.run_step, context.tool_call_id), [])


class StepBackend(DurableOperationBackend[dict[str, object]]):
    """The backend of one agent."""

    def __init__(self, agent: str) -> None:
        self._agent = agent

    def bind(self, operation: DurableOperation[Any, Any, Any]) -> _BoundOperation:
        """Return the caller of an operation."""
        return _BoundOperation(self._agent, operation)

    def config_for_tool(self, *_values: object, **_named: object) -> dict[str, object]:
        """Return no options: `tool_steps` has them."""
        return {}

    def registrations(self) -> Sequence[Callable[..., object]]:
        """Return nothing: a step runs in the process of its run."""
        return ()

    def execution_attempt(self) -> int:
        """Return the number of the attempt that is calling."""
        return current_attempt().number


class _BoundOperation:
    """The caller of one operation."""

    def __init__(self, agent: str, operation: DurableOperation[Any, Any, Any]) -> None:
        self.operation = operation
        self._is_made_in_run = is_in_run()
        self._agent = agent

    async def __call__(self, params: object, **_config: object) -> object:
        return await _OperationCall(self._agent, self.operation, params, is_made_in_run=self._is_made_in_run).run()


class _OperationCall:
    """One call of an operation. `_work` runs in each attempt; all else is code of the run, and is replayed.

    `params` belongs to pydantic-ai. Each sort of operation has its own class for it, which has a `RunContext`.
    """

    def __init__(
        self, agent: str, operation: DurableOperation[Any, Any, Any], params: Any, *, is_made_in_run: bool
    ) -> None:
        self._agent = agent
        self._operation = operation
        self._params = params
        self._is_made_in_run = is_made_in_run  # the agent was, so the variables of its tools are those of the run
        self._workflow_module = type(running_workflow()).__module__
        self._context_field = "ctx" if hasattr(params, "ctx") else "run_context"
        context: RunContext[object] = getattr(params, self._context_field)
        self._context = context
        self._tool: str = params.name if isinstance(operation.operation_id, ToolsetCallToolId) else ""
        self._name = self._step_name()
        self._usage_before = copy.deepcopy(context.usage)
        self._copy_deps = copier_of(context.deps)
        self._options = options_for(operation.config_role, self._tool)
        self._unapproved: list[str] = []  # the arguments that differ from those that a person has approved
        if self._tool and context.tool_call_approved and not self._options.get("new_arguments"):
            self._unapproved = part_of_run(ChangedCalls).paths_of(context)

    async def run(self) -> object:
        """Make the step, give the run what the step has used and shown, and return the operation's result."""
        tool = getattr(self._params, "tool", None)
        is_thread = not getattr(tool, "is_async", True)  # a dynamic toolset does not tell
        step = make_step(self._name, self._work, self._arguments(), self._options, is_thread=is_thread)
        outcome = await (_to_its_end(step) if self._tool else step)
        if "usage" in outcome:
            self._context.usage.incr(JSON_CODEC.load(RunUsage, outcome["usage"]))
        if "shown" in outcome:
            part_of_run(AgentFeed).note_text(self._context, TextMark(*outcome["shown"]))
        return self._operation.result_codec.load(outcome["result"])

    async def _work(self) -> StepOutcome:
        """Do one attempt, on copies of the run's objects."""
        context = self._context
        if self._unapproved:  # checked in the attempt, since a call that has ended keeps its result under any code
            raise _not_approved(self._tool, self._unapproved)
        deps = self._copy_deps()
        messages = list(context.messages)
        own = dataclasses.replace(
            context,
            deps=deps,
            usage=copy.deepcopy(self._usage_before),
            messages=copied(messages, shares_handles=True) if self._tool else messages,
            metadata=copied(context.metadata, shares_handles=True),
        )
        watch = ChangeWatch(lambda: self._watched(own), self._workflow_module)
        pieces = collect_text()
        result = await self._operation.handler(dataclasses.replace(self._params, **{self._context_field: own}))
        changed = watch.changed()
        if not is_equal(own.messages, messages):
            changed.append("messages")
        if changed:
            fix = (
                "changes that a step makes to these values are lost, at the latest in a replay; return the data "
                "that the run needs"
            )
            structlog.get_logger().warning("deps_changed", step=self._name, found=changed, fix=fix)
        outcome = StepOutcome(result=self._operation.result_codec.dump(result))
        if pieces and not self._tool:
            outcome["shown"] = list(mark_of("".join(pieces)))
        if self._tool and own.usage != self._usage_before:  # the tool has run another agent
            outcome["usage"] = JSON_CODEC.dump(RunUsage, own.usage - self._usage_before)
        return outcome

    def _watched(self, context: RunContext[object]) -> dict[str, object]:
        """Return the values by which a step may try to tell the run something."""
        values = {"deps": context.deps, "metadata": context.metadata}
        if self._is_made_in_run:
            with contextlib.suppress(AttributeError):  # the operation calls no function of the user
                values |= variables_of(self._params.tool.call_func.__self__.function)
        return values

    def _step_name(self) -> str:
        """Return the name in the history. It leaves out the model and the toolset, so that both may change."""
        if self._tool:
            return f"{self._agent}:tool:{self._tool}"
        if isinstance(self._operation.operation_id, ModelRequestId):
            return f"{self._agent}:model"
        return f"{JournalOperationNamer(self._agent).operation_name(self._operation.operation_id)}"

    def _arguments(self) -> tuple[object, ...]:
        """Return the values whose fingerprint the history keeps. They also decide the idempotency key."""
        context = self._context
        if isinstance(self._operation.operation_id, ModelRequestId):
            return without_objects(context.prompt), without_objects(context.deps)
        if context.tool_call_id is None:
            return ()
        # The arguments as the model has sent them: after validation they would have the defaults of today's tool.
        responses = (each for each in reversed(context.messages) if isinstance(each, ModelResponse))
        calls = (call for response in responses for call in response.tool_calls)
        return (next((call.args for call in calls if call.tool_call_id == context.tool_call_id), None),)


async def _to_its_end(step: StepHandle[T]) -> T:
    """Await the step of a tool. If the agent is cancelled, cancel the step, but still return the tool's result.

    pydantic-ai puts such a result into the conversation, and raises the cancellation again afterwards.
    """
    try:
        return await step
    except asyncio.CancelledError as cancelled:
        execution = running_execution()
        # After the error of another tool, a further turn would keep `retry` from making that tool's step again.
        if execution.new_errors or not execution.patched(f"{_AWAITS_TOOLS} {execution.turns}", ""):
            raise
        step.cancel()
        try:
            return await step
        except Exception:  # a failure is in the log, and must not take the place of the cancellation
            raise cancelled from None


def _not_approved(tool: str, paths: list[str]) -> UserError:
    what = f"the tool {tool} was not called, since it would get other arguments than were approved"
    accept = f'`with tool_steps("{tool}", new_arguments=True):` around agent.run'
    fix = f"put the old parameters back, or accept the new ones by {accept}; then retry the run"
    return UserError(f"{what} ({', '.join(paths[:PATHS_MAX])}): {fix}")
