"""An agent in a run gives what it gives without zactor, also in a replay and in the feed; or the log says why not."""

import contextlib
import dataclasses
import datetime
import threading
import uuid

import pydantic
import pytest

from tests.stateful.workflows.agents.talks import Finish, text_of
from zactor.workflows.agents import TextRejected, ToolEnded

pytestmark = pytest.mark.costly


class Order(pydantic.BaseModel):
    number: int = pydantic.Field(alias="orderNumber")


@dataclasses.dataclass
class Note:
    day: datetime.date = dataclasses.field(default_factory=datetime.date.today)
    tags: list[str] = dataclasses.field(default_factory=list)


class Ticket(pydantic.BaseModel):
    notes: list[Note]
    id: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)
    given: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)


class Basket:
    def __init__(self):
        self.lock = threading.Lock()
        self.items = []

    def add(self) -> None:
        self.items.append("tea")


# --- results
def test_the_model_gets_a_result_as_without_zactor(ai, talks):
    value = {"order": Order(orderNumber=3), "text": b"hello", "binary": b"\xff"}
    picture = ai.BinaryContent(b"\xff", media_type="image/png")
    tools = [ai.Tool(lambda: value, name="bare"), ai.Tool(lambda: ai.ToolReturn([value, picture]), name="wrapped")]
    assert talks.finish(talks.agent({"wrapped": {}}, {"bare": {}}, "done", tools=tools)) == "done"
    wrapped, bare = (messages[-1].parts[0] for messages in talks.requests[1:])
    assert bare.model_response_str() == ai.ToolReturnPart("bare", value).model_response_str()
    assert wrapped.model_response_str() == ai.ToolReturnPart("wrapped", [value, picture]).model_response_str()
    assert [each.data for each in wrapped.files] == [b"\xff"]
    assert not talks.stage.logged("deps_changed")


def test_a_replay_gives_the_messages_their_old_times(ai, talks):
    agent = talks.agent({"look": {}}, "done", tools=[ai.Tool(lambda: 1, name="look")], system_prompt="Be kind.")
    transcripts = []

    async def ask(_workflow):
        transcripts.append((await agent.run("Hello")).all_messages_json())

    talks.finish(ask)

    assert len(transcripts) > len(set(transcripts)) == 1


@pytest.mark.parametrize("way", ["run", "run_stream", "failure"])
def test_a_later_question_has_stable_times_and_leaves_the_earlier_ones(ai, talks, way):
    talks.stage.allow_failures(ZeroDivisionError, "runs")
    last = {"divide": {}} if way == "failure" else {"final_result": {"response": 2}}
    tools = [ai.Tool(lambda: 1 / 0, name="divide")]
    agent = talks.agent({"final_result": {"response": 1}}, {"unknown": {}}, last, output_type=int, tools=tools)
    agent.system_prompt(dynamic=True)(lambda: "Be kind.")
    transcripts = []

    async def converse(workflow):
        earlier = (await agent.run("Hello")).all_messages()
        await workflow.sleep(5)
        with ai.capture_run_messages() as messages, contextlib.suppress(ZeroDivisionError):
            if way == "run_stream":
                async with agent.run_stream("Go on", message_history=earlier) as stream:
                    await stream.get_output()
            else:
                await agent.run("Go on", message_history=earlier)
        transcripts.append(ai.ModelMessagesTypeAdapter.dump_json(messages))
        return (messages[-1].timestamp - messages[0].timestamp).total_seconds()

    assert 5 <= talks.finish(converse) < 6
    assert len(transcripts) > len(set(transcripts)) == 1


def test_defaults_of_an_output_that_each_replay_makes_again_are_named(talks):
    talks.answer(talks.agent({"final_result": {"notes": [{}], "given": "0" * 32}}, output_type=Ticket))

    [warning] = talks.stage.logged("output_not_replayable")
    assert warning["found"] == ["Note.day", "Ticket.id"]


def test_the_id_of_a_deferred_call_is_no_such_default(ai, talks):
    browser = ai.ExternalToolset([ai.ToolDefinition(name="locate")])
    talks.begin(talks.agent({"locate": {}}, output_type=[str, ai.DeferredToolRequests], toolsets=[browser]))

    assert talks.until_answered().waits_for == "receive Finish"
    assert not talks.stage.logged("output_not_replayable")


def test_each_change_by_a_tool_that_a_replay_would_miss_is_named(ai, talks):
    async def ask(_workflow):
        notes = []

        def note(ctx: ai.RunContext[Basket]) -> None:
            notes.append("tea")
            ctx.deps.add()
            ctx.metadata["seen"].append("tea")
            ctx.messages[0].parts[0].content = "changed"

        def count() -> int:
            return len(notes)

        agent = talks.agent({"note": {}}, {"add": {}}, {"count": {}}, "done", tools=[note, Basket().add, count])
        await agent.run("Hello", deps=Basket(), metadata={"seen": []})

    talks.answer(ask)

    found = [each["found"] for each in talks.stage.logged("deps_changed")]
    assert found == [["deps", "metadata", "notes", "messages"], ["self"]]
    assert talks.requests[-1][0].parts[0].content == "Hello"


# --- the feed
@pytest.mark.parametrize(("way", "rejections"), [("kept", 0), ("changed", 1), ("cached", 0)])
def test_the_feed_has_the_text_that_a_hook_has_left(ai, talks, way, rejections):
    hooks = ai.capabilities.Hooks()
    parts = [ai.TextPart("card 4111" if way == "kept" else "card XXXX")]

    @hooks.on.before_model_request
    async def look_up(_ctx, request_context):
        if way == "cached":
            raise ai.SkipModelRequest(ai.ModelResponse(parts))
        return request_context

    @hooks.on.after_model_request
    async def redact(_ctx, *, request_context, response):
        return dataclasses.replace(response, parts=parts)

    assert talks.finish(talks.agent("card 4111", capabilities=[hooks])) == text_of(talks.items()) == parts[0].content
    assert sum(isinstance(each, TextRejected) for each in talks.items()) == rejections


@pytest.mark.parametrize(("details", "warnings"), [({}, 1), ({"finish_reason": "stop"}, 0)])
def test_a_stream_without_its_last_events_is_named(ai, talks, details, warnings):
    async def as_of_a_server(_ctx, *, request_context, response):
        return ai.ModelResponse(response.parts, provider_url="http://model.test", provider_details=details)

    talks.answer(talks.agent("half", capabilities=[ai.capabilities.Hooks(after_model_request=as_of_a_server)]))

    assert len(talks.stage.logged("answer_may_be_cut")) == warnings


# --- a conversation
def test_status_and_feed_follow_an_approval_that_races_against_a_signal(ai, talks):
    def refund() -> None:
        raise ai.ApprovalRequired(metadata={"because": "large"})

    agent = talks.agent({"refund": {}}, tools=[refund])

    async def ask(workflow):
        await workflow.first(agent.run("Hello"), workflow.receive(Finish))

    talks.begin(ask)
    needed = next(talks.approvals())
    status = talks.stage.status("runs:1")
    talks.shards.crash()
    talks.stage.ask("runs:1", Finish())
    talks.replayed_result()

    assert (status.waits_for, status.place.partition(":")[0]) == ("receive Approval", "test_fidelity.py")
    assert needed.metadata == {"because": "large"}
    assert talks.items() == [needed, ToolEnded(call=needed.call, tool="refund", outcome="interrupted")]


def test_an_approved_call_keeps_the_defaults_that_were_shown(ai, talks):
    def agent_with(default):
        class Line(pydantic.BaseModel):
            fee: int = pydantic.Field(default, alias="feeCents")
            note: str = "same"

        def refund(lines: list[Line | None], cents: int = default) -> str:
            return f"{cents} {[each.model_dump(exclude_unset=True) for each in lines]}"

        call = {"refund": {"lines": [{}, {"feeCents": 1}]}}
        return talks.agent(call, "{}", tools=[ai.Tool(refund, requires_approval=True)])

    talks.begin(agent_with(100))
    needed = next(talks.approvals())
    talks.deploy(agent_with(99999))
    assert not talks.objection()
    talks.approve_after_crash(needed)
    talks.until_answered()
    talks.deploy(agent_with(100))

    assert not talks.objection()
    assert talks.replayed_result() == "100 [{'fee': 100}, {'fee': 1}]"
    assert needed.arguments == {"cents": 100, "lines": [{"feeCents": fee, "note": "same"} for fee in (100, 1)]}


def test_an_approval_whose_history_lacks_its_arguments_goes_on(ai, talks, monkeypatch):
    with monkeypatch.context() as older:
        older.setattr("zactor.stateful.workflows.execution.Execution.patched", lambda *_: False)
        tool = ai.Tool(lambda cents=100: cents, name="refund", requires_approval=True)
        talks.begin(talks.agent({"refund": {}}, "{}", tools=[tool]))
        needed = next(talks.approvals())
    talks.approve_after_crash(needed)

    assert talks.replayed_result() == "100"


def test_a_conversation_takes_a_renamed_tool_at_its_next_question(ai, talks):
    old = talks.agent({"old": {}}, "{}", tools=[ai.Tool(lambda: "old", name="old", requires_approval=True)])
    new = talks.agent({"new": {}}, "{}", tools=[ai.Tool(lambda: "new", name="new")])

    async def converse(workflow):
        return [(await (new if workflow.patched(f"v2-{number}") else old).run("Hello")).output for number in range(2)]

    talks.begin(old)
    needed = next(talks.approvals())
    talks.deploy(converse)
    assert not talks.objection()
    talks.approve_after_crash(needed)

    assert talks.replayed_result() == ["old", "new"]
