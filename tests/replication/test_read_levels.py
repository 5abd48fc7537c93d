"""A follower that hears its leader, but gets no entries, answers at no level with a state that is too old."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.paxos.messages import AcceptSlots
from nodes.raft.messages import AppendEntries
from tests.nodes.paxos.peers import Peers as PaxosPeers
from tests.nodes.raft.ledger import Ledger
from tests.nodes.raft.peers import Peers, items_of
from zactor.replication.messages import Query, Watch
from zactor.testing import Stage

BOUND_NS = 200_000_000


def lose_entries(monkeypatch: pytest.MonkeyPatch, core: Any) -> None:
    receive = type(core).receive

    def without_entries(self: Any, source: str, message: Any, *more: Any) -> None:
        if self is not core or not isinstance(message, AppendEntries | AcceptSlots):
            receive(self, source, message, *more)

    monkeypatch.setattr(type(core), "receive", without_entries)


@pytest.mark.parametrize("kind", [Peers, PaxosPeers], ids=["raft", "paxos"])
def test_a_follower_that_lacks_one_change_answers_only_the_reads_that_may_miss_it(
    virtual: Stage, monkeypatch: pytest.MonkeyPatch, kind: type[Peers]
) -> None:
    for module in ("raft", "paxos"):
        monkeypatch.setattr(f"nodes.{module}.actor.machine", lambda name: Ledger)
    peers = kind(virtual)
    peers.do(b"old")
    follower = next(name for name in peers.names if name != peers.leader())
    bounded = Query(body=b"", level="bounded", bound_ns=BOUND_NS)
    assert items_of(virtual.ask(follower, bounded)) == (b"old",)

    with monkeypatch.context() as losing:
        lose_entries(losing, peers.peer(follower).core)
        peers.do(b"new")
        applied = peers.peer(peers.leader()).applied
        virtual.run(2 * BOUND_NS / 1e9)
        waiting = {}
        for name, message in {
            "bounded, by an old index": bounded,
            "bounded, by an index that is not applied": bounded,
            "linearizable": Query(body=b""),
            "session": Query(body=b"", level="session", at_least=applied),
            "watch": Watch(body=b"0", at_least=applied),
        }.items():
            waiting[name] = virtual.start_ask(follower, message)
            virtual.run(0.02)

        assert [name for name, answer in waiting.items() if answer.done] == []
        for message in (Query(body=b"", level="eventual"), Query(body=b"", level="session", at_least=applied - 1)):
            assert items_of(virtual.ask(follower, message)) == (b"old",)

    assert {items_of(answer.result()) for answer in waiting.values()} == {(b"old", b"new")}


@pytest.mark.parametrize("kind", [Peers, PaxosPeers], ids=["raft", "paxos"])
def test_a_late_answer_of_the_leader_is_as_old_as_its_question(
    virtual: Stage, monkeypatch: pytest.MonkeyPatch, kind: type[Peers]
) -> None:
    for module in ("raft", "paxos"):
        monkeypatch.setattr(f"nodes.{module}.actor.machine", lambda name: Ledger)
    peers = kind(virtual)
    peers.do(b"old")
    peers.until_equal()
    follower = next(name for name in peers.names if name != peers.leader())
    peer = peers.peer(follower)
    ask = type(peer).ask
    held: list[int] = []

    async def late(answer: Any) -> int:
        index = await answer
        held.append(index)
        await peer.sleep(2 * BOUND_NS / 1e9)
        return index

    def ask_with_delay(self: Any, *arguments: Any, **options: Any) -> Any:
        answer = ask(self, *arguments, **options)
        return late(answer) if self is peer else answer

    bounded = Query(body=b"", level="bounded", bound_ns=BOUND_NS)
    with monkeypatch.context() as losing:
        lose_entries(losing, peer.core)
        with monkeypatch.context() as delaying:
            delaying.setattr(type(peer), "ask", ask_with_delay)
            first = virtual.start_ask(follower, bounded)
            virtual.until(lambda: bool(held))
        peers.do(b"new")
        meanwhile = virtual.start_ask(follower, Query(body=b""))
        assert items_of(first.result()) == (b"old",)
        afterwards = virtual.start_ask(follower, bounded)
        virtual.run(0.02)

    assert [items_of(answer.result()) for answer in (meanwhile, afterwards)] == [(b"old", b"new")] * 2
