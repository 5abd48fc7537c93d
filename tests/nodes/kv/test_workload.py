"""The workload of the trials gives each judge something to judge, and records a correct store as correct."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.kv import JUDGES, KvClient, Lock, workload
from nodes.kv.fenced import Fenced, Guard
from nodes.kv.models import ItemsModel
from tests.nodes.kv.cluster import Town
from zactor.errors import Refused
from zactor.judges.history import History, Operation
from zactor.judges.judge import judge_named
from zactor.testing.faults import Simulated
from zactor.testing.stage import Stage

pytestmark = pytest.mark.costly

HISTORIES: list[History] = []


class Recorded(workload.KvWorkload):
    """A workload that writes its operations into the last of `HISTORIES`."""

    takes_locks = True

    def invoke(self, function: str, *arguments: Any, key: str = "") -> int:
        if function == "acquire" and not self.takes_locks:
            raise Refused("the test ends")
        return HISTORIES[-1].invoke(self.ref.name, function, *arguments, key=key)

    def answered(self, operation: int, result: Any = None) -> None:
        HISTORIES[-1].complete(operation, result)

    def failed(self, operation: int, because: object) -> None:
        HISTORIES[-1].fail(operation)

    def unknown(self, operation: int, because: object) -> None:
        HISTORIES[-1].unknown(operation)


def begin(stage: Stage, count: int, **settings: Any) -> tuple[Town, History]:
    HISTORIES[:] = [History(lambda: stage.now_ns)]
    town = Town(stage, count=1)
    stage.add("fenced", Fenced)
    for number in range(count):
        stage.add(f"client/{number}", Recorded, store=town.names, number=number, groups=1, **settings)
    return town, HISTORIES[-1]


def assert_correct(operations: list[Operation], *judges: str) -> None:
    for name in judges:
        verdict = judge_named(name, 10**6)(operations, ItemsModel())
        assert verdict.word == "ok", f"{name}: {verdict.because}"


def test_the_clients_do_each_operation_with_each_of_its_outcomes(virtual: Stage) -> None:
    town, history = begin(virtual, 2, fenced="fenced", rest_ms=400, has_rival=True, ballast=10)

    virtual.run(23)
    for number in range(2):  # a holder awaits its release, which it cannot do when the stage is discarded
        virtual.actor(f"client/{number}").takes_locks = False
    virtual.run(8)

    operations = history.operations()
    assert_correct(operations, "linearizable", *JUDGES)
    calls = [each.call for each in operations if each.call.known]
    assert {call.function for call in calls} == ItemsModel.reads | ItemsModel.writes
    for function in ("delete", "cas", "txn", "get", "look"):
        assert {bool(call.result[1]) for call in calls if call.function == function} == {False, True}, function
    assert any(call.result[1] and call.arguments[1] for call in calls if call.function == "cas")
    assert {call.arguments[0] for call in calls if call.function == "put"} == {"a", "b"}
    assert {call.result for call in calls if call.function == "guard"} == {True}
    assert {call.arguments[1:] for call in calls if call.function == "get_bounded"} == {(300,)}
    assert {len(call.arguments) for call in calls if call.function in ("get", "get_session", "get_eventual")} == {1}
    for event in ("lease_gone", "lock_abandoned", "rival_kept_out"):
        assert virtual.logged(event), event
    assert virtual.logged("group_replaced") == virtual.logged("write_fenced") == []
    assert any(key.startswith(b"ballast/") for key in town.stores()[0].items.by_key)


def test_the_clients_go_on_after_an_outage_and_with_a_store_that_began_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workload, "GIVE_UP_S", 0.03)
    with Simulated(1) as stage:
        town, history = begin(stage, 2, rest_ms=100)
        stage.run(2)
        stage.launcher.stop("kv/0")
        stage.run(4)
        stage.start("kv/0")
        stage.run(2)
        before = history.operations()
        assert_correct(before, "linearizable", *JUDGES)
        assert not any(key.startswith(b"ballast/") for key in town.stores()[0].items.by_key)

        town.begin_anew()
        stage.run(2)

        assert len(stage.logged("group_replaced")) == 2
    failed = {each.call.function for each in before if each.outcome == "failed"}
    assert failed >= {"put", "cas", "txn", "get", "grant", "watch"}
    later = {each.call.function for each in history.operations()[len(before) :] if each.outcome == "ok"}
    assert later >= {"put", "watch", "watch_now"}
    assert "acquire" not in later


def outcomes(history: History, function: str) -> list[str]:
    return [each.outcome for each in history.operations() if each.call.function == function]


def one_hold(stage: Stage, history: History) -> None:
    """Let the only client ask for the lock, and let time pass until it has finished with that attempt."""
    stage.until(lambda: bool(outcomes(history, "acquire")))
    stage.actor("client/0").takes_locks = False
    stage.run(5)


def test_a_lock_that_another_holds_is_recorded_as_not_acquired(virtual: Stage) -> None:
    async def occupy(kv: KvClient) -> None:
        await Lock(workload.LOCK, await kv.hold(60)).acquire()

    town, history = begin(virtual, 0)
    town.run(occupy)
    virtual.add("client/0", Recorded, store=town.names, fenced="fenced", rest_ms=9000)

    one_hold(virtual, history)

    assert (outcomes(history, "acquire"), outcomes(history, "guard")) == (["failed"], [])


def test_a_write_with_an_outdated_token_is_recorded_as_refused(virtual: Stage) -> None:
    town, history = begin(virtual, 0)
    virtual.ask("fenced", Guard(token=1 << 60, value="later"))
    virtual.add("client/0", Recorded, store=town.names, fenced="fenced", rest_ms=9000)

    one_hold(virtual, history)

    writes = [each.call for each in history.operations() if each.call.function == "guard"]
    assert (outcomes(history, "acquire"), {call.result for call in writes}) == (["ok"], {False})
    assert [each["token"] for each in virtual.logged("write_fenced")] == [call.arguments[0] for call in writes]


def test_a_rival_that_gets_a_held_lock_is_shown_to_the_judge(virtual: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nodes.kv.locks.places", lambda name: (b"none", b"nonf"))  # no lock sees the others
    _, history = begin(virtual, 1, fenced="fenced", rest_ms=9000, has_rival=True)
    virtual.until(lambda: len(outcomes(history, "acquire")) == 2)

    one_hold(virtual, history)

    assert judge_named("kv.locks", 10**6)(history.operations(), ItemsModel()).word == "violation"


def test_a_watch_begins_behind_the_first_list_that_succeeds(simulated: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workload, "GIVE_UP_S", 0.1)
    town, history = begin(simulated, 0)
    town.leader()
    simulated.launcher.stop("kv/0")
    simulated.add("client/0", Recorded, store=town.names, rest_ms=9000)
    simulated.run(1)
    assert (outcomes(history, "list")[:2], outcomes(history, "watch")) == (["failed"] * 2, [])

    simulated.start("kv/0")
    simulated.until(lambda: bool(outcomes(history, "watch")))

    calls = {each.call.function: each.call for each in history.operations()}
    assert calls["watch"].arguments[0] == calls["list"].result[0] + 1
    assert simulated.logged("handler_failed") == []
