"""One real Raft peer in virtual time, between two puppets that say what the test wants."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from nodes.raft import RaftPeer
from nodes.raft import messages as raft
from tests.nodes.raft.ledger import Ledger
from zactor import Actor, Message, Ref, on
from zactor.errors import Failure
from zactor.replication import OpenSession, Submit
from zactor.replication.log.saving import Full
from zactor.replication.members.identity import PeerIdentity
from zactor.replication.members.lineage import Superseded
from zactor.replication.members.origin import FORMER_TOKEN_MAX
from zactor.replication.requests.batches import encode_records
from zactor.replication.requests.session_records import encode_own
from zactor.sim.world import Knobs
from zactor.testing.faults import Simulated
from zactor.testing.probe import Answer
from zactor.testing.stage import Stage

PEER = "kv/0"
NODES = (PEER, "kv/1", "kv/2")
S = 10**9


class Puppet(Actor):
    """Notes all that it hears. If it `obeys`, it votes and answers heartbeats, and acknowledges what it `stores`."""

    def __init__(self) -> None:
        self.heard: list[Any] = []
        self.identity = PeerIdentity(FORMER_TOKEN_MAX + 1, {})
        self.obeys = False
        self.stores = True
        self.chunk_delays_s: list[float] = []
        self.chunk_refusals: list[Failure] = []

    def got(self, kind: type) -> list[Any]:
        return [each for each in self.heard if isinstance(each, kind)]

    def say(self, message: Message[None]) -> None:
        self.tell(Ref(PEER), message)

    @on
    def hello(self, message: raft.Hello) -> PeerIdentity:
        self.heard.append(message)
        return self.identity

    @on
    def rpc(self, message: raft.RaftRpc | Superseded | Full) -> None:
        self.heard.append(message)
        if not self.obeys:
            return
        if isinstance(message, raft.RequestVote):
            self.say(raft.Vote(term=message.term, is_granted=True, is_pre=message.is_pre))
        elif isinstance(message, raft.Heartbeat):
            self.say(raft.HeartbeatReply(term=message.term, round=message.round))
        elif isinstance(message, raft.AppendEntries) and self.stores:
            self.say(raft.Appended(term=message.term, index=message.previous_index + len(message.entries)))

    @on(interleave=True)
    async def chunk(self, message: raft.SnapshotChunk) -> int:
        self.heard.append(message)
        if self.chunk_refusals:
            raise self.chunk_refusals.pop(0)
        if self.chunk_delays_s:
            await self.sleep(self.chunk_delays_s.pop(0))
        return message.offset + len(message.data)


class Show:
    """The `peer`, and the puppets `first` and `second`. With `is_alone`, the peer is linked to nobody."""

    def __init__(
        self,
        stage: Stage,
        patch: pytest.MonkeyPatch,
        machine: type = Ledger,
        kind: type[RaftPeer] = RaftPeer,
        *,
        is_alone: bool = False,
        **settings: Any,
    ) -> None:
        self.stage: Any = stage
        patch.setattr("nodes.raft.actor.machine", lambda _name: machine)
        settings = {"heartbeat": "100ms", "election_timeout": "300ms", "machine": "ledger"} | settings
        stage.add(PEER, kind, peers=[] if is_alone else list(NODES[1:]), **settings)
        for name in NODES[1:]:
            stage.add(name, Puppet)
        self.first: Puppet = stage.actor(NODES[1])
        self.second: Puppet = stage.actor(NODES[2])

    @property
    def peer(self) -> Any:
        return self.stage.actor(PEER)

    def formed(self) -> Show:
        self.stage.until(lambda: hasattr(self.peer, "saving") and self.peer.has_group)
        self.first.heard.clear()
        self.second.heard.clear()
        return self

    def leading(self) -> Show:
        self.first.obeys = True
        self.second.obeys = True
        self.formed().stage.until(lambda: self.peer.is_serving)
        return self

    def following(self, *bodies: bytes, step_ns: int = 1) -> Show:
        """Let the first puppet lead, and commit an entry for each body."""
        batches = [encode_records(number * step_ns, (encode_own(body),)) for number, body in enumerate(bodies, 1)]
        self.formed().hears(self.first, entries(*batches, commit_index=len(bodies)))
        return self

    def hears(self, puppet: Puppet, message: Message[None]) -> None:
        puppet.say(message)
        self.stage.run(0.01)

    def asked_by(self, puppet: Puppet, message: Message[Any]) -> Answer[Any]:
        wait: Any = puppet.ask(Ref(PEER), message)
        return Answer(self.stage, wait)

    def ask(self, message: Message[Any]) -> Any:
        return self.stage.ask(PEER, message, 10.0)

    def begin(self, message: Message[Any]) -> Answer[Any]:
        """Ask, and let the peer get the message."""
        answer = self.stage.start_ask(PEER, message, 10.0)
        self.stage.run(0.005)
        return answer

    def change(self, *bodies: bytes) -> None:
        """Commit an entry for each body, in a new session."""
        session = self.ask(OpenSession())
        for number, body in enumerate(bodies, 1):
            self.ask(Submit(session=session, sequence=number, acknowledged_below=number, bodies=(body,)))


def entries(*bodies: bytes, commit_index: int = 0) -> raft.AppendEntries:
    """Return the first entries of the term 1."""
    listed = tuple(raft.LogEntry(1, raft.EntryType.COMMAND, body) for body in bodies)
    return raft.AppendEntries(term=1, previous_index=0, previous_term=0, commit_index=commit_index, entries=listed)


def slow_down(patch: pytest.MonkeyPatch, show: Show, owner: type, method: str, seconds: float) -> None:
    """Let an operation on the files take so much longer."""
    original = getattr(owner, method)

    async def slow(*values: Any) -> Any:
        await show.peer.sleep(seconds)
        return await original(*values)

    patch.setattr(owner, method, slow)


@pytest.fixture
def show_of(virtual: Stage, monkeypatch: pytest.MonkeyPatch) -> Callable[..., Show]:
    return lambda *kinds, **settings: Show(virtual, monkeypatch, *kinds, **settings)


@pytest.fixture
def faulty_show_of(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Show]]:
    with Simulated(1, knobs=Knobs()) as stage:
        yield lambda *kinds, **settings: Show(stage, monkeypatch, *kinds, **settings)
