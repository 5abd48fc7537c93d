"""Agents of pydantic-ai in runs, used as the manual of that library does. Each result comes from a replay."""

import asyncio
import itertools
from dataclasses import dataclass, field
from datetime import timedelta

import pytest

from tests.stateful.workflows.agents.talks import WORD_S, Begin, Talk, scripted_model, text_of
from tests.stateful.workflows.kinds import calls
from zactor import Reset, RunCancelled
from zactor.stateful.workflows.messages import RunMessages
from zactor.workflows import agents
from zactor.workflows.agents import (
    Approval,
    ExternalEvent,
    TextRejected,
    ToolEnded,
    current_attempt,
    model_steps,
    tool_steps,
)

pytestmark = pytest.mark.costly

LONG = " ".join(["word"] * 20)


@dataclass
class Customer:
    name: str
    seen: list[str] = field(default_factory=list)


def refund(order: int) -> str:
    return f"refunded {order}"


# --- steps and the feed
def test_requests_and_tools_are_steps_and_the_text_is_in_the_feed(talks):
    agent = talks.agent({"slow": {}, "quick": {}}, "It is {}")
    keys = []

    @agent.tool_plain
    async def slow() -> str:
        keys.append(current_attempt().key)
        await asyncio.sleep(3)
        return "late"

    @agent.tool_plain
    def quick() -> str:
        keys.append(current_attempt().key)
        return "early"

    talks.begin(agent)
    talks.stage.run(1)
    status = talks.stage.status("runs:1")

    assert status.waits_for == "clerk:tool:slow"
    assert status.place.startswith("talks.py:")
    assert talks.replayed_result() == text_of(talks.items()) == "It is late, early"
    assert ToolEnded(call="call_0", tool="slow", outcome="success") in talks.items()
    assert len(keys) == len(set(keys)) == 2


def test_a_crash_in_an_answer_doubles_no_text(talks):
    talks.begin(talks.agent(LONG))
    talks.stage.run(10 * WORD_S)
    talks.shards.crash()

    assert talks.replayed_result() == text_of(talks.items()) == LONG
    assert [item.step for _, item in talks.stage.follow("runs:1") if isinstance(item, Reset)] == ["clerk:model"]


def test_the_feed_names_the_text_that_a_validator_rejects(ai, talks):
    agent = talks.agent("rude words", "kind words")

    @agent.output_validator
    def check(text: str) -> str:
        if "rude" in text:
            raise ai.ModelRetry("be kind")
        return text

    assert talks.finish(agent) == "kind words"
    [rejected] = [each.response for each in talks.items() if isinstance(each, TextRejected)]
    assert text_of(each for each in talks.items() if each.response != rejected) == "kind words"


def test_cancelling_the_run_ends_the_request(ai, talks):
    seen = []

    async def handler(_ctx, events):
        async for event in events:
            seen.append(event)

    talks.begin(talks.agent(LONG, durability=agents.ZactorDurability(event_stream_handler=handler)))
    talks.stage.run(5 * WORD_S)
    talks.stage.cancel("runs:1")
    talks.stage.run(10)

    assert 2 < len(seen) < 10
    assert not talks.stage.logged("step_failed")
    with pytest.raises(RunCancelled):
        talks.stage.result("runs:1")


def test_requests_wait_for_their_limit(talks):
    agent = talks.agent(LONG)

    async def ask(workflow):
        with model_steps(limit=workflow.llm):
            await agent.run("Hello")

    talks.begin(ask)
    talks.stage.start("runs:2", Begin())
    talks.stage.run(15 * WORD_S)
    assert len(talks.requests) == 1
    talks.stage.run(10)
    assert len(talks.requests) == 2


@pytest.mark.parametrize("count", [6, pytest.param(60, marks=pytest.mark.extra)])
def test_each_question_adds_as_much_to_the_history_as_the_first(talks, count):
    agent = talks.agent("x" * 1000)

    async def converse(_workflow):
        messages = []
        for _ in range(count):
            messages = (await agent.run("Go on", message_history=messages)).all_messages()
        return len(messages)

    talks.answer(converse)
    _, *sizes = map(len, talks.stored_run().history)

    assert len(sizes) == count
    assert max(sizes) < 1.1 * sizes[0] < 2500
    assert talks.replayed_result() == 2 * count


# --- signals
def test_a_second_click_does_not_approve_the_next_call_with_the_same_id(ai, talks):
    tools = [ai.Tool(refund, requires_approval=True)]
    talks.begin(talks.agent({"refund": {"order": 1}}, {"refund": {"order": 2}}, "{}", tools=tools))
    approvals = talks.approvals()
    first = next(approvals)
    talks.shards.crash()
    for _ in range(2):
        talks.stage.ask("runs:1", Approval(token=first.token, is_approved=True))
    second = next(approvals)
    talks.stage.ask("runs:1", Approval(token=second.token, is_approved=False, reason="too much"))

    assert talks.replayed_result() == "too much"
    assert (second.call, second.arguments) == (first.call, {"order": 2})
    assert [each.outcome for each in talks.items() if isinstance(each, ToolEnded)] == ["success", "denied"]
    assert len(talks.stage.logged("token_not_awaited")) == 1


def test_an_agent_waits_for_all_decisions_on_one_response_and_a_denial_needs_no_reason(ai, talks):
    tools = [ai.Tool(refund, name=name, requires_approval=True) for name in "ab"]
    talks.begin(talks.agent({"a": {"order": 1}, "b": {"order": 2}}, "{}", tools=tools))
    first, second = itertools.islice(talks.approvals(), 2)
    talks.approve_after_crash(first)
    talks.stage.ask("runs:1", Approval(token=second.token, is_approved=False))

    assert talks.replayed_result() == f"refunded 1, {ai.ToolDenied().message}"


def test_agents_that_wait_together_each_get_their_approval(ai, talks):
    tools = [ai.Tool(refund, requires_approval=True)]
    clerks = [talks.agent({"refund": {"order": order}}, "{}", tools=tools) for order in range(3)]

    async def ask(_workflow):
        return [(await each).output for each in asyncio.as_completed([clerk.run("Hello") for clerk in clerks])]

    talks.begin(ask)
    approvals = talks.approvals()
    for needed in reversed([next(approvals) for _ in clerks]):
        talks.stage.ask("runs:1", Approval(token=needed.token, is_approved=True))
        talks.stage.run(1)

    assert talks.replayed_result() == ["refunded 2", "refunded 1", "refunded 0"]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [({"payload": {"approvals": {"call_0": True}}}, "refunded 1"), ({"error": "away"}, "away"), (None, "within")],
)
def test_a_signal_resolves_a_resume_token(ai, talks, fields, expected):
    tokens = []
    mailing = ai.capabilities.HandleDeferredToolCalls(
        lambda ctx, requests, token: tokens.append(token), timeout=None if expected == "away" else timedelta(seconds=10)
    )
    tools = [ai.Tool(refund, requires_approval=True)]
    talks.begin(talks.agent({"refund": {"order": 1}}, "{}", tools=tools, capabilities=[mailing]))
    talks.stage.run(1)
    talks.shards.crash()
    if fields is not None:
        talks.stage.ask(tokens[0].rpartition("#")[0], ExternalEvent(token=tokens[0], **fields))

    assert expected in talks.replayed_result()
    assert len(tokens) == 1


# --- the features of the library
def test_deps_plain_instructions_and_a_structured_output(ai, talks):
    agent = talks.agent({"look": {}}, {"final_result": {"name": "Bo"}}, deps_type=Customer, output_type=Customer)
    agent.instructions(lambda ctx: f"Serve {ctx.deps.name}, who has seen {ctx.deps.seen}.")

    @agent.tool
    def look(ctx: ai.RunContext[Customer]) -> None:
        ctx.deps.seen.append("tea")

    assert talks.finish(agent, deps=Customer("Ada")) == Customer("Bo")
    assert talks.requests[-1][-1].instructions == "Serve Ada, who has seen []."
    assert [each["step"] for each in talks.stage.logged("deps_changed")] == ["clerk:tool:look"]


def test_the_usage_of_a_delegate_outlives_a_crash(ai, talks):
    agent = talks.agent({"delegate": {}}, "{}")
    other = ai.Agent("test")

    @agent.tool
    async def delegate(ctx: ai.RunContext[None]) -> str:
        return (await other.run("Help", usage=ctx.usage)).output

    async def ask(_workflow):
        return (await agent.run("Hello")).usage.requests

    assert talks.finish(ask) == 3


@pytest.mark.parametrize("way", ["run_stream", "run_stream_events", "iter"])
def test_the_other_ways_to_run_an_agent(talks, way):
    agent = talks.agent({"refund": {"order": 1}}, "It is {}", tools=[refund])

    async def ask(_workflow):
        async with getattr(agent, way)("Hello") as running:
            if way == "run_stream":
                return await running.get_output()
            *_, last = [each async for each in running]
            return (running if way == "iter" else last).result.output

    assert talks.finish(ask) == text_of(talks.items()) == "It is refunded 1"


def test_outside_of_a_run_the_agent_works_as_ever_and_does_not_stream(ai):
    from pydantic_ai.models.function import FunctionModel

    model = FunctionModel(lambda *_: ai.ModelResponse(parts=[ai.TextPart("plain")]))
    agent = ai.Agent(model, name="clerk", capabilities=[agents.ZactorDurability()])

    assert asyncio.run(agent.run("Hello")).output == "plain"


def test_outside_of_a_run_a_handler_gets_events_and_nobody_waits_for_an_approval(ai, talks):
    async def handler(_ctx, events):
        calls.extend([event.event_kind async for event in events])

    tools = [ai.Tool(refund, requires_approval=True)]
    durability = agents.ZactorDurability(event_stream_handler=handler)
    with tool_steps("unknown"), pytest.raises(ai.UserError, match="DeferredToolRequests"):
        asyncio.run(talks.agent({"refund": {"order": 1}}, tools=tools, durability=durability).run("Hello"))
    assert {"part_start", "part_end"} <= set(calls)


def test_an_agent_that_does_not_emit_leaves_the_feed_empty(ai, talks):
    talks.begin(ai.Agent("test", name="clerk", tools=[refund], capabilities=[agents.ZactorDurability(emits=False)]))

    assert "refunded 0" in talks.replayed_result()
    assert talks.items() == []


# --- errors
@pytest.mark.parametrize(
    ("category", "status", "requests"), [("ModelRateLimitError", 429, 4), ("ModelAuthenticationError", 401, 1)]
)
def test_an_error_keeps_its_class_and_is_retried_if_that_may_help(ai, talks, category, status, requests):
    talks.stage.allow_failures("ModelRateLimitError", "runs")
    talks.stage.allow_failures("ModelAuthenticationError", "runs")
    kind = getattr(ai.exceptions, category)
    agent = talks.agent(ai.ModelHTTPError.for_category(kind, status_code=status, model_name="local"))

    async def ask(_workflow):
        try:
            await agent.run("Hello")
        except ai.ModelHTTPError as error:
            return error.status_code, isinstance(error, kind)

    assert talks.finish(ask) == (status, True)
    assert len(talks.requests) == requests


@pytest.mark.parametrize("others", [{}, {"refund": {"order": 1}}, {"slow": {}}], ids=["alone", "after", "before"])
def test_a_failed_tool_parks_the_run_and_a_retry_calls_it_again(talks, others):
    talks.stage.allow_failures(OSError, "runs")
    agent = talks.agent({"look": {}, **others}, "{}", tools=[refund])
    outages = [OSError("no database")] * 2

    @agent.tool_plain
    def look() -> str:
        if outages:
            raise outages.pop()
        return "found"

    @agent.tool_plain
    async def slow() -> None:
        await asyncio.sleep(5)

    async def ask(_workflow):
        with tool_steps("look", "lock", retries=1):
            return (await agent.run("Hello")).output

    assert talks.answer(ask).error == "OSError: no database"
    talks.stage.retry("runs:1")

    assert talks.replayed_result().startswith("found")
    assert len(talks.requests) == 2
    assert [each["tool"] for each in talks.stage.logged("tool_not_found")] == ["lock"]


@pytest.mark.parametrize(("options", "text"), [({"retrys": 1}, "Did you mean 'retries'"), ({"limit": 5}, "type Limit")])
def test_a_wrong_option_is_named(options, text):
    with pytest.raises(TypeError, match=text), model_steps(**options):
        pass


@pytest.mark.parametrize("way", ["run", "run_stream"])
@pytest.mark.parametrize("connection", ["new", "pooled"])
def test_an_agent_without_the_capability_is_named_with_the_fix(ai, talks, way, connection):
    talks.stage.allow_failures((TypeError, RuntimeError), "runs")
    from pydantic_ai.models.function import FunctionModel

    async def connect():
        if connection == "pooled":
            raise RuntimeError("<Event> is bound to a different event loop")
        await asyncio.get_running_loop().sock_recv(None, 1)

    async def request(*_):
        await asyncio.create_task(connect())

    async def stream(*_):
        yield await request()

    agent = ai.Agent(FunctionModel(request, stream_function=stream), name="plain")

    async def ask(_workflow):
        async with agent.run_stream("Hello"):
            pass

    error = talks.answer(agent if way == "run" else ask).error

    assert "the agent `plain` has no ZactorDurability" in error
    assert "capabilities=[ZactorDurability()]" in error


def test_an_agent_with_the_capability_is_not_blamed_for_a_thread(talks):
    async def instructions():
        return await asyncio.to_thread(str)

    talks.stage.allow_failures(TypeError, "runs")
    assert "give the function to self.step" in talks.answer(talks.agent("Hi", instructions=instructions)).error


def test_max_concurrency_is_refused(talks):
    talks.stage.allow_failures("UserError", "runs")
    assert "model_steps(limit=...)" in talks.answer(talks.agent("Hi", max_concurrency=1)).error


def test_a_workflow_without_the_signal_for_approvals_is_told_of_it(ai, talks, monkeypatch):
    talks.stage.allow_failures("UserError", "runs")
    monkeypatch.setattr(
        Talk,
        "__zactor_run_messages__",
        RunMessages(Talk.__zactor_run_messages__.first, Talk.__zactor_run_messages__.signals - {Approval}),
    )
    talks.begin(talks.agent({"refund": {"order": 1}}, tools=[ai.Tool(refund, requires_approval=True)]))

    assert "signals = (Approval,)" in talks.until_answered().error


@pytest.mark.parametrize("per_run_step", [True, False])
def test_a_toolset_whose_calls_would_be_no_steps_is_refused_with_a_fix_that_works(ai, talks, per_run_step):
    class Own(ai.AbstractToolset):
        id = "own"
        get_tools = ai.FunctionToolset([refund]).get_tools

        async def call_tool(self, name, *_):
            calls.append(name)
            return "called"

    talks.stage.allow_failures("UserError", "runs")
    assert "DynamicToolset" in talks.answer(talks.agent({"refund": {"order": 1}}, "{}", toolsets=[Own()])).error
    dynamic = ai.toolsets.DynamicToolset(lambda ctx: Own(), id="own", per_run_step=per_run_step)
    talks.deploy(talks.agent({"refund": {"order": 1}}, "{}", toolsets=[dynamic]))
    talks.stage.retry("runs:1")

    assert talks.replayed_result() == "called"
    assert calls == ["refund"]


def test_the_timeout_of_an_agent_is_durable(ai, talks):
    agent = talks.agent(LONG)

    async def ask(_workflow):
        try:
            await agent.run("Hello", timeout=1)
        except ai.exceptions.RunTimedOut:
            return "late"

    assert talks.finish(ask) == "late"


# --- the second deploy
def waiting_after_a_refund(talks):
    talks.answer(talks.agent({"refund": {"order": 1}}, "{}", tools=[refund], instructions="Be brief."), deps="eu")


def test_instructions_the_model_new_tools_and_new_defaults_are_free(talks):
    def refund(order: int, currency: str = "EUR") -> str:
        """Pay back."""
        raise AssertionError

    def weigh() -> None: ...

    waiting_after_a_refund(talks)
    durability = agents.ZactorDurability(name="clerk", models={"better": scripted_model(["other"], [])})
    agent = talks.agent("other", name="seller", tools=[weigh, refund], instructions="Be kind.", durability=durability)
    talks.deploy(agent, deps="eu", model="better")

    assert not talks.objection()
    assert talks.replayed_result() == "refunded 1"


@pytest.mark.parametrize("change", ["removed", "renamed", "approval", "parameter", "agent"])
def test_a_change_of_a_tool_that_was_called_is_refused(ai, talks, change):
    waiting_after_a_refund(talks)
    options = {
        "removed": {},
        "renamed": {"tools": [ai.Tool(refund, name="pay_back")]},
        "approval": {"tools": [ai.Tool(refund, requires_approval=True)]},
        "parameter": {"tools": [ai.Tool(lambda order, reason: "", name="refund")]},
        "agent": {"tools": [refund], "name": "seller"},
    }
    talks.deploy(talks.agent("other", **options[change]), deps="eu")

    assert ("did `clerk:model`" if change == "agent" else "did `clerk:tool:refund`") in talks.objection()


@pytest.mark.parametrize(("prompt", "deps"), [("Good day", "eu"), ("Hello", "us")])
def test_another_prompt_or_other_deps_need_new_arguments(talks, prompt, deps):
    waiting_after_a_refund(talks)
    agent = talks.agent("other", tools=[refund])

    async def ask(_workflow):
        with model_steps(new_arguments=True):
            await agent.run(prompt, deps=deps)

    talks.deploy(agent, prompt, deps=deps)
    assert "another prompt or other deps" in talks.objection()
    assert "with model_steps(new_arguments=True)" in talks.objection()
    talks.deploy(ask)
    assert not talks.objection()
