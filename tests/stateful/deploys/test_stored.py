"""What a deploy and a return learn from outboxes, from running nodes and from the folders of stopped ones."""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.launchers.keeping import operating
from tests.launchers.virtual_runs import built, node, now_s, virtual
from tests.support.user_modules import forgotten_afterwards
from zactor.deploys.checks.state_checks import ReturnVerdict
from zactor.errors import ConnectionLost
from zactor.launchers.state.files import states_in
from zactor.live.home.folders import Home
from zactor.stateful.checks import kept_messages
from zactor.stateful.checks import trial as checks
from zactor.stateful.checks.entity_folders import try_save
from zactor.stateful.checks.trial import try_return
from zactor.stateful.durable.kept_values import FAILURE, KeptValue
from zactor.stateful.durable.messages import KeptPage, ReadKept
from zactor.topology.read import load
from zactor.values.storing import droppable_fields

LOST = {"audit": {"shop.Noted"}}


def noted(receiver: str) -> KeptValue:
    return KeptValue(receiver, "~1", "shop.Noted#1~1", b"")


@virtual
async def test_the_outboxes_of_each_shard_and_page_count_and_a_silent_sender_holds_up_nothing(monkeypatch) -> None:
    monkeypatch.setattr(kept_messages, "time", SimpleNamespace(monotonic=now_s))

    async def ask(address: str, message: Any) -> Any:
        if address == "silent":
            raise ConnectionLost("no answer")
        if not isinstance(message, ReadKept):
            return SimpleNamespace(shards=2)
        receivers = ("audit/1", "audit:key") if message.start else ("audit", "auditor", "")
        return KeptPage({"~1": b""}, list(map(noted, receivers)), None if message.start else b"more")

    waiting = await kept_messages.wait_for(ask, {"silent": False, "orders": True}, LOST, 0)

    assert list(waiting) == ["audit"]
    assert "orders still keeps 6 messages" in waiting["audit"]


@pytest.mark.parametrize(
    ("pace_s", "timeout_s", "waited_s", "is_left"), [(3, 100, 9, False), (3, 7, 7, True), (50, 100, 5, True)]
)
@virtual
async def test_outboxes_are_awaited_while_they_shrink_and_within_the_timeout(
    monkeypatch: pytest.MonkeyPatch, pace_s: int, timeout_s: int, waited_s: int, is_left: bool
) -> None:
    monkeypatch.setattr(kept_messages, "time", SimpleNamespace(monotonic=now_s))

    async def ask(_address: str, _message: Any) -> KeptPage:
        return KeptPage({"~1": b""}, [noted("audit")] * (3 - int(now_s() / pace_s)), None)

    waiting = await kept_messages.wait_for(ask, {"orders": False}, LOST, timeout_s)

    assert (round(now_s()), bool(waiting)) == (waited_s, is_left)


@pytest.mark.parametrize(
    ("receiver", "stays_s", "is_return", "is_refused"),
    [("audit", 1, True, False), ("audit", 10, True, True), ("audit", 1, False, True), ("", 1, True, True)],
)
@virtual
async def test_only_a_return_lets_an_unreadable_message_leave_its_outbox(
    receiver: str, stays_s: int, is_return: bool, is_refused: bool
) -> None:
    async def ask(_address: str, message: ReadKept) -> KeptPage:
        value = KeptValue(receiver, FAILURE, "asyncio.NoSuchError", b"%d" % (now_s() // stays_s))
        return KeptPage({}, [value] if message.start else [], None if message.start else b"more")

    with droppable_fields.counting() if is_return else contextlib.nullcontext():
        assert bool(await kept_messages.objection(ask, "orders", has_shards=False)) == is_refused


@pytest.mark.parametrize(
    ("facts", "state", "is_answering", "objections", "warnings"),
    [
        ({"durable": 1}, "ready", True, ["refused", "untried"], ["note"]),
        ({"durable": 1}, "hung", False, ["refused"], ["untried", "note"]),
        ({"durable": 1}, "stopped", True, ["in the journal"], []),
        ({"durable": 1}, "gone", False, ["in the journal"], []),
        ({"durable": 1}, "", True, ["in the journal"], []),
        ({"durable": 1, "hosts": ("a",)}, "gone", False, ["refused"], ["untried", "note"]),
        ({"copies": 1}, "gone", False, ["refused"], ["untried", "note"]),
    ],
)
def test_a_return_asks_a_node_that_runs_and_reads_the_journal_of_one_that_does_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, facts, state, is_answering, objections, warnings
) -> None:
    rows = [{"node": "n", "state": state}] if state else []
    client = SimpleNamespace(book=SimpleNamespace(nodes=["n"] if state else []))
    trial = SimpleNamespace(
        run=lambda _names: asyncio.sleep(0, "refused"), untried=["untried"], notes=["note"], losses=["3 runs"]
    )
    monkeypatch.setattr(checks, "apart", lambda work, *given: work(*given))
    monkeypatch.setattr(checks, "kinds_in", lambda *_given: {})
    monkeypatch.setattr(checks, "TopologyClient", lambda _home: contextlib.nullcontext(client))
    monkeypatch.setattr(checks, "states", lambda _client: asyncio.sleep(0, (rows, [])))
    monkeypatch.setattr(checks, "StateTrial", lambda *_given: trial)
    monkeypatch.setattr(checks, "homefiles", SimpleNamespace(listed=lambda _state: ["n"]))
    monkeypatch.setattr(checks, "objection_to_journal", lambda *_given: "in the journal")

    verdict = try_return(Home(tmp_path, "t"), built(node("n", **facts)), ["n"], 1, ["n"] * is_answering)

    assert verdict == ReturnVerdict(warnings, objections, erased=["3 runs"] if warnings else [])


CODE = """
from zactor import Actor, Message, on

class Arm(Message[None]):
    pass

class Ring(Message[None]):
    pass

class Bell(Actor, durable=True, version=3):
    def upgrade(self, version: int) -> None:
        pass

    @on
    def arm(self, _: Arm) -> None:
        self.after(1000, Ring())

    @on
    def ring(self, _: Ring) -> None:
        pass

class Bells(Bell, keyed=True):
    pass
"""
NODES = {"bell": {"kind": "./belfry.py:Bell"}, "bells": {"kind": "./belfry.py:Bells", "shards": 1}}


@pytest.fixture(scope="module")
def stopped(tmp_path_factory: pytest.TempPathFactory) -> Home:
    folder = tmp_path_factory.mktemp("belfry")
    (folder / "belfry.py").write_text(CODE)

    async def fill() -> Home:
        async with operating(folder) as operator:
            await operator.up({name: ("", each) for name, each in NODES.items()})
            for address in ("bell", "bells:1", "bells:2"):
                await operator.ask(address, sys.modules["belfry"].Arm())
        return operator.home

    with forgotten_afterwards(), pytest.MonkeyPatch.context() as patch:
        patch.setattr("os.fsync", lambda _handle: None)
        return asyncio.run(fill())


@pytest.mark.parametrize(
    ("old", "new", "texts", "is_upgraded"),
    [
        ("@on\n    def ring", "def ring", ["timers bell --remove Ring", "timers bells --remove Ring"], False),
        ("version=3", "version=2", ["version 3", "version 3"], True),
    ],
    ids=["a timer without a handler", "a lower version"],
)
def test_a_return_names_each_actor_and_entity_that_the_earlier_code_cannot_take(
    stopped: Home, tmp_path: Path, old: str, new: str, texts: list[str], is_upgraded: bool
) -> None:
    (tmp_path / "belfry.py").write_text(CODE.replace(old, new))
    (tmp_path / "t.yaml").write_text(json.dumps({"name": "t", "nodes": NODES}))
    with forgotten_afterwards():
        topology = load(tmp_path / "t.yaml")
        names = [name for each in topology.nodes.values() for name in each.instances()]
        verdict = try_return(stopped, topology, names, 30, None)

    assert [text in each for text, each in zip(texts, verdict.objections, strict=True)] == [True, True]
    assert [address in verdict.objections[1] for address in ("bells:1", "bells:2")] == [True, True]
    assert verdict.is_upgraded == is_upgraded


def test_a_save_is_tried_with_the_code_of_the_nodes_that_inherit_it(stopped: Home, tmp_path: Path) -> None:
    nodes = {f"new_{name}": each | {"was": name} for name, each in NODES.items()} | {"added": NODES["bell"]}
    (tmp_path / "belfry.py").write_text(CODE.replace("version=3", "version=2"))
    (tmp_path / "t.yaml").write_text(json.dumps({"name": "t", "nodes": nodes}))

    with forgotten_afterwards():
        verdict = try_save(stopped.state, states_in(stopped.state), load(tmp_path / "t.yaml"))

    assert (verdict.tried, len(verdict.objections)) == (["bell", "bells"], 2)
