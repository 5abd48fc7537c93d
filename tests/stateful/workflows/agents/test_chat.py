"""`configs/chat`: crashed at every await, and in two tabs of Chromium."""

import importlib
import json
import shutil
from pathlib import Path

import pytest

from nodes.entities.limit.actor import StepLimiter
from tests.live.running import eventually
from tests.nodes.gateway.serving import served
from tests.stateful.workflows.agents.model_server import model_server, story
from tests.stateful.workflows.agents.talks import scripted_model, text_of, with_resets_applied
from tests.support.ports import free_port
from zactor.workflows.agents import Approval, ApprovalNeeded, ZactorDurability

pytestmark = pytest.mark.extra

CHAT = Path(__file__).parents[4] / "configs" / "chat"


@pytest.fixture
def chat(ai, monkeypatch):
    monkeypatch.setenv("MODEL_URL", f"http://127.0.0.1:{free_port()}/v1")
    monkeypatch.setenv("MODEL_NAME", "local")
    monkeypatch.syspath_prepend(CHAT)
    return importlib.import_module("assistant")


def test_a_question_that_the_model_refuses_leaves_the_conversation_unless_a_tool_was_called(ai, chat, virtual):
    virtual.allow_failures(ai.ModelHTTPError, "chats")
    from pydantic_ai.models.function import DeltaToolCall, FunctionModel

    requests = []

    async def stream(messages, _info):
        requests.append([part.content for each in messages if each.kind == "request" for part in each.parts])
        if requests[-1][-1] == "Refund 17":
            yield {0: DeltaToolCall("refund", '{"order": 17}')}
        else:
            raise ai.ModelHTTPError(400, "local")

    ZactorDurability.from_agent(chat.agent).register_model("refusing", FunctionModel(stream_function=stream))
    virtual.add("llm", StepLimiter, at_once=4)
    virtual.add("chats", chat.Chat, llm="llm", shards=1)
    signals = [chat.Say(text="Too long"), chat.Say(text="Hello"), chat.Leave()]

    with chat.agent.override(model="refusing"):
        virtual.start("chats:1", chat.Open())
        virtual.ask("chats:1", chat.Say(text="Refund 17"))
        for _, item in virtual.follow("chats:1"):
            if isinstance(item, ApprovalNeeded):
                virtual.ask("chats:1", Approval(token=item.token, is_approved=False))
            elif isinstance(item, chat.Answered):
                virtual.ask("chats:1", signals.pop(0))

    assert requests[-1] == ["Refund 17", "The tool call was denied.", "Hello"]


def test_a_chat_that_is_crashed_at_every_await_says_all_once_and_pays_with_one_key(chat, simulated, monkeypatch):
    keys = []
    requests = []
    monkeypatch.setattr(chat, "pay_back", lambda order, idempotency_key: keys.append(idempotency_key) or "paid")
    model = scripted_model([{"refund": {"order": 17}}, "It is {}.", "You are welcome."], requests)
    ZactorDurability.from_agent(chat.agent).register_model("scripted", model)
    simulated.add("llm", StepLimiter, at_once=4)
    simulated.add("chats", chat.Chat, llm="llm", shards=1)
    signals = [chat.Say(text="Thanks"), chat.Leave()]
    pairs = []

    with chat.agent.override(model="scripted"):
        simulated.crash_at_every_await("chats")
        simulated.start("chats:1", chat.Open(), timeout_s=60)
        simulated.ask("chats:1", chat.Say(text="Refund 17"), 60)
        for offset, item in simulated.follow("chats:1"):
            pairs.append((offset, item))
            if isinstance(item, ApprovalNeeded):
                assert not keys
                simulated.ask("chats:1", Approval(token=item.token, is_approved=True), 60)
            elif isinstance(item, chat.Answered):
                simulated.ask("chats:1", signals.pop(0), 60)

    items = with_resets_applied(pairs)
    others = " ".join(type(each).__name__ for each in items if not text_of([each]))
    assert text_of(items) == "It is paid.You are welcome."
    assert others == "Say ApprovalNeeded ToolEnded Answered Say Answered"
    assert len(keys) > len(set(keys)) == 1
    assert len(requests[-1]) == 5


def say(tab, text):
    tab.fill("input", text)
    tab.click("text=Send")


def wait_for_text(tabs, text):
    for tab in tabs:
        tab.wait_for_function("text => document.body.innerText.includes(text)", arg=text, polling=100)


@pytest.mark.live
def test_two_tabs_show_the_same_whole_text_through_kills_and_stop_ends_the_request():
    from playwright.sync_api import sync_playwright

    port = free_port()
    with model_server() as model, served(None) as topology, sync_playwright() as playwright:
        shutil.copytree(CHAT, topology.place.folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns(".zactor"))
        settings = f"--set model_url={model.url} --set page_port={port} --set api_port={port + 1}"
        topology.zactor(f"up -d chat.yaml {settings} --timeout 180s", in_shell=True)
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_context()
        browser.set_default_timeout(120_000)
        tabs = [browser.new_page(), browser.new_page()]
        one, other = tabs
        one.goto(f"http://127.0.0.1:{port}/")
        other.goto(one.url)

        model.pieces_max = 20
        say(one, "Tell a story")
        wait_for_text(tabs, ".18")
        cut = len(model.calls)
        leader = json.loads(topology.zactor("ps chats:any --json -t chat.yaml", in_shell=True))["leader"]
        topology.zactor(f"kill {leader} api -t chat.yaml", in_shell=True)
        eventually(lambda: len(model.calls) > cut)
        model.pieces_max = 100
        wait_for_text(tabs, "The end.")
        whole = "Tell a story" + "".join(story(len(model.calls)))
        assert [tab.text_content("#chat") for tab in tabs] == [whole, whole]
        other.reload()
        wait_for_text([other], "The end.")
        assert other.text_content("#chat") == whole

        say(one, "Please refund order 17")
        other.click("text=Approve")
        wait_for_text(tabs, "Result: order 17 is paid back")
        say(one, "status 400")
        wait_for_text(tabs, "The model has failed")

        model.pieces_max = 20
        number = len(model.calls) + 1
        say(other, "Tell another story")
        wait_for_text(tabs, f"tea{number}.18")
        one.click("#stop")
        wait_for_text(tabs, "Stopped.")
        eventually(lambda: model.calls[-1].state == "cut")

        one.click("#leave")
        wait_for_text(tabs, "This chat has ended.")
        assert one.text_content("#chat") == other.text_content("#chat")
        assert len(model.calls) == number
