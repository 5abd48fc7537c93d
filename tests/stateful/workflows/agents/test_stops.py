"""A stopped answer hides no tool that has begun, and leaves its text so far."""

import asyncio
import contextlib

import pytest

from tests.stateful.workflows.agents.talks import WORD_S, Finish, text_of
from tests.stateful.workflows.kinds import calls
from zactor.workflows.agents import ToolEnded

pytestmark = pytest.mark.costly


def stopped_by_finish(ai, agent):
    async def ask(workflow):
        with ai.capture_run_messages() as messages:
            await workflow.first(agent.run("Hello"), workflow.receive(Finish))
        parts = [part for message in messages for part in message.parts]
        return [str(part.content) for part in parts if isinstance(part, ai.ToolReturnPart)]

    return ask


@pytest.mark.parametrize("sequential", [False, True])
@pytest.mark.parametrize(
    ("is_stubborn", "outcome", "returns"), [(True, "success", ["paid"]), (False, "interrupted", [])]
)
def test_a_tool_that_has_begun_is_in_the_feed_and_the_conversation(
    ai, talks, sequential, is_stubborn, outcome, returns
):
    async def refund() -> str:
        calls.append("began")
        try:
            await asyncio.sleep(5)
        except asyncio.CancelledError:
            if not is_stubborn:
                raise
            await asyncio.sleep(1)
        return "paid"

    agent = talks.agent({"refund": {}}, "Done.", tools=[ai.Tool(refund, sequential=sequential)])
    talks.begin(stopped_by_finish(ai, agent))
    talks.stage.run(1)
    talks.stage.ask("runs:1", Finish())

    assert talks.replayed_result() == returns
    assert talks.items() == [ToolEnded(call="call_0", tool="refund", outcome=outcome)]
    assert (calls, len(talks.requests)) == (["began"], 1)


def test_a_stop_that_an_older_version_has_stored_hides_no_later_tool(ai, talks, monkeypatch):
    async def refund() -> str:
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(5)
        return "paid"

    answer = stopped_by_finish(ai, talks.agent({"refund": {}}, tools=[refund]))

    async def twice(workflow):
        first = await answer(workflow)
        await workflow.receive(Finish)
        return [first, await answer(workflow)]

    with monkeypatch.context() as older:
        older.setattr("zactor.stateful.workflows.agents.operations._to_its_end", lambda step: step)
        talks.begin(twice)
        talks.stage.run(1)
        talks.stage.ask("runs:1", Finish())
        talks.stage.run(1)
    talks.shards.crash()
    for _ in range(2):
        talks.stage.ask("runs:1", Finish())
        talks.stage.run(1)

    assert talks.replayed_result() == [[], ["paid"]]


def test_the_calls_of_an_agent_that_fails_end_in_the_feed(talks):
    async def refund() -> str:
        await asyncio.sleep(5)

    async def broken() -> str:
        await asyncio.sleep(1)
        raise OSError("down")

    talks.stage.allow_failures(OSError, "runs")
    agent = talks.agent({"refund": {}, "broken": {}}, tools=[refund, broken])

    async def ask(_workflow):
        with pytest.raises(OSError, match="down"):
            await agent.run("Hello")

    talks.finish(ask)

    assert [(item.tool, item.outcome) for item in talks.items()] == [
        ("refund", "interrupted"),
        ("broken", "interrupted"),
    ]


def test_the_text_so_far_stays(ai, talks):
    talks.begin(stopped_by_finish(ai, talks.agent("one two three four five six seven eight")))
    talks.stage.run(3.5 * WORD_S)
    talks.stage.ask("runs:1", Finish())
    talks.stage.run(5)
    talks.replayed_result()

    assert text_of(talks.items()) == "one two three"
