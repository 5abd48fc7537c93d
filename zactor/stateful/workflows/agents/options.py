"""The options of the steps that an AI agent makes, and the attempt in which its tool runs.

An agent is a global, while a limit is a link of the workflow and has the tenant of one run. So the options are no
arguments of the agent: they hold within a `with` of the run.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Literal, NamedTuple, TypedDict, Unpack

from zactor.stateful.durable.attempts import Attempt
from zactor.stateful.limits.link import Limit, StepLimit
from zactor.stateful.workflows.agents.running import is_in_run, running_workflow
from zactor.units import TimeSpan
from zactor.values.texts.text import did_you_mean
from zactor.values.types.hints import written_annotations

MODEL_RETRIES = 3
"""The SDKs of models repeat a request that fails to begin, but none that breaks off in its answer."""


class AgentStepOptions(TypedDict, total=False):
    """The options of `self.step`, and whether the steps accept `new_arguments`."""

    retries: int
    pause_s: TimeSpan
    timeout_s: TimeSpan
    limit: Limit | StepLimit
    new_arguments: bool


class _Rule(NamedTuple):
    role: Literal["model", "tool"]
    tools: tuple[str, ...]  # the names that `tool_steps` has got; without any, the rule holds for all
    options: AgentStepOptions
    offered: set[str]  # the tools that agents have had so far


_rules: ContextVar[tuple[_Rule, ...]] = ContextVar("agent_step_rules", default=())

running_attempt: ContextVar[Attempt] = ContextVar("agent_attempt")
"""The attempt in which the calling code runs. Only `steps.py` sets it, for the time of that attempt."""


def model_steps(**options: Unpack[AgentStepOptions]) -> contextlib.AbstractContextManager[None]:
    """Set the retries, timeout and `Limit` for the requests that an AI agent sends to its model in a `with` block.

        with model_steps(limit=self.llm(question.tenant), timeout_s=120):
            result = await agent.run(question.text)

    If you nest such blocks, the inner options override the outer ones.

    Suppose that an unfinished workflow run has already called `agent.run`, and your new code changes the prompt or the
    `deps` of this call. By default, zactor refuses to deploy the new code. Pass `new_arguments=True` to allow the
    change. The unfinished run then continues with the model's stored answers.

    Args:
        options: `new_arguments`, and these options of `self.step`: `limit`, `retries`, `pause_s` and `timeout_s`.
            `retries` is 3 by default, but a request that the model's provider rejects is not retried.

    Raises:
        TypeError: An option is unknown, or `limit` is not a `Limit` link.
    """
    return _within(_Rule("model", (), options, set()))


def tool_steps(*tools: str, **options: Unpack[AgentStepOptions]) -> contextlib.AbstractContextManager[None]:
    """Set the retries, timeout and limit of the named tools, or of all tools, within a `with` block.

        with tool_steps("refund", retries=5, limit=self.bank):
            result = await agent.run(question.text)

    The options are those of `model_steps`, but `retries` is 0 by default. If no agent in the block has a tool that you
    name, zactor logs the warning `tool_not_found`.

    Suppose that a tool call was approved, and you then deploy code that changes the call's arguments. By default, the
    call fails, because nobody has approved the new arguments. Pass `new_arguments=True` to let it run.
    """
    for each in tools:
        if type(each) is not str:
            raise TypeError(f'tool_steps takes the names of tools, such as "refund", and got a {type(each).__name__}')
    return _within(_Rule("tool", tools, options, set()))


def current_attempt() -> Attempt:
    """Return the `Attempt` of the current tool call. Use it to get the idempotency key, or to `emit` progress.

    Raises:
        RuntimeError: This was called outside a tool, outside a workflow run, or for an agent without
            `ZactorDurability`.
    """
    attempt = running_attempt.get(None)
    if attempt is None:
        raise RuntimeError("current_attempt() works only in a tool of an agent with ZactorDurability, within a run")
    return attempt


def options_for(role: str, tool: str) -> AgentStepOptions:
    """Return the options for a step that the calling task makes now."""
    options = AgentStepOptions(retries=MODEL_RETRIES if role == "model" else 0)
    for rule in _rules.get():
        if rule.role == role and (not rule.tools or tool in rule.tools):
            options.update(rule.options)
    return options


def note_tools(names: list[str]) -> None:
    """Note the tools that an agent offers to its model."""
    for rule in _rules.get():
        rule.offered.update(names)


@contextlib.contextmanager
def _within(rule: _Rule) -> Iterator[None]:
    known = list(written_annotations(AgentStepOptions))
    for name in sorted(rule.options.keys() - known):
        hint = did_you_mean(name, known) or f" Expected: {', '.join(known)}"
        raise TypeError(f"{rule.role}_steps has no option {name}.{hint}")
    limit: object = rule.options.get("limit")
    if "limit" in rule.options and not isinstance(limit, Limit | StepLimit):
        raise TypeError(f"{rule.role}_steps got limit={limit!r}; expected a link of the type Limit, such as self.llm")
    before = _rules.get()
    _rules.set((*before, rule))
    try:
        yield
    finally:
        _rules.set(before)
    if rule.offered and is_in_run():  # else a typing error would leave a tool without its limit
        for name in sorted(set(rule.tools) - rule.offered):
            running_workflow().log.warning("tool_not_found", tool=name, tools=sorted(rule.offered))
