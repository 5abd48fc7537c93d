"""An operator's command for a peer that is away gives up soon, holds up no writes, and claims no success."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from nodes.paxos.admin import PaxosAdmin
from nodes.raft.admin import RaftAdmin
from nodes.raft.messages import TimeoutNow
from tests.nodes.paxos.peers import Peers as PaxosPeers
from tests.nodes.raft.ledger import Ledger
from tests.nodes.raft.peers import Peers
from zactor import Actor, Message, on
from zactor.cli.group_commands import recover_peer
from zactor.errors import Failure, Refused
from zactor.message import Refs
from zactor.replication.clients.admin import AWAY_S
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

TIMEOUT_S = 0.75
SLOW = {"heartbeat": 250_000_000, "election_timeout": 750_000_000}


class Command(Message[str]):
    word: str
    node: str = ""


class Operator(Actor):
    """Does what the commands do, and answers with the result or the error."""

    peers: Refs[Any]

    @on
    async def command(self, message: Command) -> str:
        raft, paxos = RaftAdmin(self, self.peers), PaxosAdmin(self, self.peers)
        try:
            if message.word == "transfer":
                return await raft.hand_over(message.node)
            if message.word == "resign":
                return await paxos.hand_over(message.node.split())
            if message.word == "reconfigure":
                await paxos.find_leader()
                return " ".join(await paxos.reconfigure(message.node.split()))
            return str(await recover_peer(raft, message.node, self, yes=True))
        except Failure as error:
            return f"failed: {error}"


@pytest.fixture
def stage(monkeypatch: pytest.MonkeyPatch) -> Iterator[Simulated]:
    for module in ("raft", "paxos"):
        monkeypatch.setattr(f"nodes.{module}.actor.machine", lambda name: Ledger)
    with Simulated(1) as stage:
        yield stage


def group(stage: Simulated, kind: type[Peers] = Peers, count: int = 3) -> tuple[Peers, list[str]]:
    """Return a group that has written, and its followers."""
    peers = kind(stage, count, **SLOW)
    stage.add("operator", Operator, peers=peers.names)
    peers.do(b"a")
    peers.until_equal()
    return peers, [name for name in peers.names if name != peers.leader()]


def command(peers: Peers, word: str, node: str = "") -> tuple[str, float, float]:
    """Write while a command runs. Return its answer, its seconds, and the seconds for which writes were held up."""
    stage = peers.stage
    began_ns = stage.now_ns
    answer = stage.start_ask("operator", Command(word=word, node=node), 60.0)
    held_s = 0.0
    while not answer.done:
        asked_ns = stage.now_ns
        peers.do(b"b")
        took_s = (stage.now_ns - asked_ns) / 1e9
        held_s += took_s if took_s > 0.2 else 0.0
        stage.run(0.1)
    return answer.result(), (stage.now_ns - began_ns) / 1e9, held_s


def take_away(stage: Simulated, how: str, name: str) -> None:
    {"stopped": stage.launcher.stop, "paused": stage.pause, "cut off": stage.partition}[how](name)


@pytest.mark.parametrize("how", ["stopped", "paused", "cut off"])
@pytest.mark.parametrize("since_s", [0.05, 2.0])
def test_a_transfer_to_a_peer_that_is_away_is_refused(stage: Simulated, how: str, since_s: float) -> None:
    peers, (away, _) = group(stage)
    take_away(stage, how, away)
    stage.run(since_s)

    said, took_s, held_s = command(peers, "transfer", away)

    assert f"{away} cannot take over now" in said
    assert "does not answer" in said
    assert took_s < AWAY_S + 2.0
    assert held_s <= (TIMEOUT_S + 0.1 if since_s < TIMEOUT_S and how != "stopped" else 0.0)


def test_a_peer_that_answers_and_does_not_take_over_holds_writes_up_once(stage: Simulated) -> None:
    peers, (deaf, _) = group(stage)
    core = peers.peer(deaf).core
    receive = core.receive
    core.receive = lambda source, message, now_ns: isinstance(message, TimeoutNow) or receive(source, message, now_ns)

    said, _, held_s = command(peers, "transfer", deaf)

    assert "has not won within 750ms" in said
    assert held_s <= TIMEOUT_S + 0.1


@pytest.mark.parametrize("place", [0, 1])
def test_a_transfer_without_a_name_chooses_a_peer_that_runs(stage: Simulated, place: int) -> None:
    peers, followers = group(stage)
    stage.launcher.stop(followers.pop(place))
    stage.run(0.05)

    assert stage.ask("operator", Command(word="transfer"), 60.0) == followers[0] == peers.leader()


def test_the_only_voter_has_nobody_to_transfer_to(stage: Simulated) -> None:
    peers, _ = group(stage, count=1)

    with pytest.raises(Refused, match="there is no other voter"):
        peers.operate("transfer")


@pytest.mark.parametrize("how", ["stopped", "paused"])
def test_a_peer_that_is_away_is_not_recovered(stage: Simulated, how: str) -> None:
    peers, (away, _) = group(stage)
    take_away(stage, how, away)

    said, took_s, _ = command(peers, "recover", away)

    assert f"{away} does not answer, so nothing was done" in said
    assert took_s < AWAY_S + 0.5


def test_resign_ends_when_another_proposer_leads(stage: Simulated) -> None:
    peers, followers = group(stage, PaxosPeers)
    stage.launcher.stop(followers[0])

    said, _, _ = command(peers, "resign", " ".join(peers.names))

    assert said == followers[1] == peers.leader()


def test_resign_is_refused_without_another_proposer(stage: Simulated) -> None:
    peers, (away, _) = group(stage, PaxosPeers)
    leader = peers.leader()
    stage.launcher.stop(away)

    said, took_s, held_s = command(peers, "resign", f"{leader} {away}")

    assert said == f"failed: {leader} remains the leader, since no other proposer answers: start one of {away}"
    assert (took_s < AWAY_S + 0.5, held_s) == (True, 0.0)


@pytest.mark.parametrize("how", ["stopped", "paused"])
def test_a_node_that_is_away_becomes_no_acceptor(stage: Simulated, how: str) -> None:
    peers, (away, _) = group(stage, PaxosPeers)
    take_away(stage, how, away)

    said, took_s, held_s = command(peers, "reconfigure", f"{peers.leader()} {away}")

    assert f"failed: cannot change the acceptors, since {away} did not report its identity" in said
    assert (took_s < AWAY_S, held_s) == (True, 0.0)


@pytest.mark.parametrize("stays", ["leader", "follower"])
def test_the_former_acceptors_are_not_needed_when_reconfigure_ends(stage: Simulated, stays: str) -> None:
    peers, followers = group(stage, PaxosPeers)
    kept = peers.leader() if stays == "leader" else followers[0]

    assert stage.ask("operator", Command(word="reconfigure", node=kept), 60.0) == kept
    for name in peers.names:
        stage.kill(name, stay=True)
    stage.start(kept)
    stage.run(0.5)

    assert peers.look() == (b"a",)
