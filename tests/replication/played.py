"""One real Raft peer, `kv/0`, among peers that the test plays."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from nodes.raft import messages as raft
from nodes.raft.actor import RaftPeer
from nodes.raft.members import Members
from tests.replication.machines import Tally
from zactor import Actor, Message, Ref, Refused, on
from zactor.replication.guards import proofs
from zactor.replication.guards.comparing import DigestReport
from zactor.replication.log.saving import Full
from zactor.replication.members.identity import PeerIdentity
from zactor.replication.members.lineage import HasJumped, Superseded
from zactor.replication.messages import NotLeader, OpenSession, Submit
from zactor.sim.disk import Files
from zactor.sim.world import Knobs
from zactor.storage.setbacks import Setback, marking
from zactor.testing.faults import Simulated

ME = "kv/0"
TIMEOUT_S = 0.6


class Speak(Message[None]):
    """Makes a played peer send its `outbox`."""


class PlayedPeer(Actor):
    """Answers `Hello` with `identity`, unless that is None. If it `follows`, it votes and answers heartbeats."""

    def on_start(self) -> None:
        self.identity: PeerIdentity | None = None
        self.follows = False
        self.saves = True
        self.takes_in = False
        self.reports: tuple[DigestReport, ...] = ()
        self.got: list[Any] = []
        self.outbox: list[Message[None]] = []

    @on
    def hello(self, message: raft.Hello) -> PeerIdentity:
        self.got.append(message)
        if self.identity is None:
            raise Refused("it is away")
        return self.identity

    @on
    def join(self, message: raft.Join) -> raft.Joined:
        self.got.append(message)
        if not self.takes_in:
            raise NotLeader("it does not lead", "")
        return raft.Joined(1, Members(()))

    @on
    def read_index(self, message: raft.ReadIndex) -> int:
        raise NotLeader("it does not lead", "")

    @on
    def testify(self, message: proofs.Testify) -> proofs.Testimony:
        return proofs.Testimony("proven", vouches=True)

    @on
    def has_jumped(self, message: HasJumped) -> bool:
        return False

    @on
    def hear(self, message: raft.RaftRpc | Superseded | Full) -> None:
        self.got.append(message)
        match message if self.follows else None:
            case raft.RequestVote():
                self.tell(Ref(ME), raft.Vote(term=message.term, is_granted=True, is_pre=message.is_pre))
            case raft.AppendEntries() if self.saves:
                self.tell(
                    Ref(ME), raft.Appended(term=message.term, index=message.previous_index + len(message.entries))
                )
            case raft.Heartbeat():
                self.tell(Ref(ME), raft.HeartbeatReply(term=message.term, round=message.round, digests=self.reports))

    @on
    def speak(self, message: Speak) -> None:
        while self.outbox:
            self.tell(Ref(ME), self.outbox.pop(0))

    def all(self, kind: type[Any]) -> list[Any]:
        return [each for each in self.got if isinstance(each, kind)]


class PlayedGroup(Simulated):
    """The stage of that group. The real peer hosts `machine`, and starts with an empty folder and silent peers."""

    def __init__(self, patch: pytest.MonkeyPatch, machine: type = Tally, count: int = 3, **settings: Any) -> None:
        super().__init__(1, knobs=Knobs(boot_ns=1_000_000))
        self.machine = machine
        patch.setattr("nodes.raft.actor.machine", lambda _name: self.machine)
        names = [f"kv/{number}" for number in range(1, count)]
        settings = {"heartbeat": "200ms", "election_timeout": "600ms", **settings}
        self.add(ME, RaftPeer, peers=names, machine="tally", **settings)
        for name in names:
            self.add(name, PlayedPeer)
        self.begin()
        self.played: list[PlayedPeer] = [self.actor(name) for name in names]
        self._session = 0
        self._sequence = 0

    @property
    def me(self) -> RaftPeer:
        return self.actor(ME)

    def here(self) -> PeerIdentity:
        return self.ask(ME, raft.Hello())

    def warnings(self, *down: str) -> dict[str, str]:
        return self.me.early_warnings(frozenset(down))

    def show(self, *identities: PeerIdentity | None) -> None:
        """Let the played peers answer `Hello` like this."""
        for peer, identity in zip(self.played, identities, strict=True):
            peer.identity = identity

    def form(self) -> PeerIdentity:
        """Form the group, and return the identity of the real peer."""
        self.show(*[PeerIdentity(number, {}) for number, _ in enumerate(self.played, 1)])
        self.until(lambda: self.me.has_group)
        return self.here()

    def lead(self) -> None:
        """Form the group if there is none, and let the real peer lead it."""
        self.form()
        for peer in self.played:
            peer.follows = True
        self.until(lambda: self.me.is_serving)

    def change(self, *bodies: bytes, wait_s: float = 0.0) -> None:
        """Submit changes as one entry, and let time pass."""
        self._session = self._session or self.ask(ME, OpenSession())
        self._sequence += 1
        self.start_ask(ME, Submit(session=self._session, sequence=self._sequence, acknowledged_below=0, bodies=bodies))
        self.run(0.01 + wait_s)

    def say(self, number: int, message: Message[None]) -> None:
        """Let the played peer with that number send a message to the real peer."""
        self.played[number - 1].outbox.append(message)
        self.tell(f"kv/{number}", Speak())
        self.run(0.01)

    def files(self) -> Files:
        return self.sim.machines[ME].copy(ME)

    def start_again(self, setback: Setback | None = None, files: Files | None = None) -> None:
        """Stop and start the real peer, perhaps with a note of the launcher, or with other files."""
        self.launcher.stop(ME)
        self.run(0.05)
        if files is not None:
            self.sim.machines[ME].put_back(files, ME)
        for operation in marking(ME, setback) if setback else ():
            self.sim.machines[ME].do(operation)
        self.start(ME)
        self.until(lambda: ME in self.launcher.members[ME].ready)
        self.run(0.11)  # the others read the book ten times a second


def played_groups(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., PlayedGroup]]:
    """For a fixture: yield a function that makes the one `PlayedGroup` of a test."""
    with ExitStack() as stack:
        yield lambda *values, **settings: stack.enter_context(PlayedGroup(monkeypatch, *values, **settings))
