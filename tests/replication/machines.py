"""A user's state machine that adds numbers, and groups that host it or its faulty variants."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.paxos import messages as paxos_messages
from nodes.paxos.admin import PaxosAdmin
from nodes.raft import messages as raft_messages
from nodes.raft.admin import RaftAdmin
from tests.nodes.paxos.peers import Peers as PaxosPeers
from tests.nodes.raft.peers import Peers
from zactor import Actor, Message, Refs, on
from zactor.kernel.queries.inspection import degrading_warnings, early_warnings
from zactor.replication.guards.witness import CodeIsChecked
from zactor.replication.messages import Query
from zactor.testing.faults import Simulated
from zactor.topology.plugins.machines import code_of

both = pytest.mark.parametrize("kind", [Peers, PaxosPeers], ids=["raft", "paxos"])


class Tally:
    def __init__(self):
        self.sum = 0

    def apply(self, entries):
        return [self.add(entry.body) for entry in entries]

    def add(self, body):
        self.sum += int(body)
        return b"%d" % self.sum

    def query(self, body):
        return b"%d" % (self.sum // int(body or 1))

    def snapshot(self):
        return iter([b"%d" % self.sum])

    def restore(self, parts):
        self.sum = int(b"".join(parts))

    def digest(self):
        return self.sum

    def end_session(self, session):
        pass

    def events(self):
        return []


class Repair(Message[str]):
    node: str


class Repairer(Actor):
    peers: Refs[Any]
    is_raft: bool

    @on(interleave=True)
    async def repair(self, message: Repair) -> str:
        admin = (RaftAdmin if self.is_raft else PaxosAdmin)(self, self.peers)
        return await admin.repair(message.node)


class Group:
    """Peers that host `machine`. A peer that starts takes the class that this attribute has then."""

    def __init__(self, stage: Simulated, patch: pytest.MonkeyPatch, kind: type[Peers], machine: type, **settings):
        self.stage = stage
        self.machine = machine
        self._module = "raft" if kind is Peers else "paxos"
        patch.setattr(f"nodes.{self._module}.actor.machine", lambda _name: self.machine)
        self.peers = kind(stage, **{"heartbeat": "100ms", "election_timeout": "400ms"} | settings)
        self.names = self.peers.names
        self.do = self.peers.do
        stage.add("repairer", Repairer, peers=self.names, is_raft=kind is Peers)

    def followers(self) -> list[str]:
        return [name for name in self.names if name != self.peers.leader()]

    def hosted(self, name: str) -> Any:
        return self.peers.peer(name).hosted

    def sums(self) -> list[int]:
        self.stage.run(1.5)
        return [self.hosted(name).sum for name in self.names]

    def query(self, body: bytes) -> bytes:
        return self.stage.ask(self.peers.leader(), Query(body=body))

    def status(self, name: str) -> Any:
        return self.stage.ask(name, (RaftAdmin if self._module == "raft" else PaxosAdmin).status_query)

    def snapshot(self, name: str) -> int:
        messages = raft_messages if self._module == "raft" else paxos_messages
        return self.stage.ask(name, messages.TakeSnapshotNow())

    def repair(self, name: str) -> str:
        return self.stage.ask("repairer", Repair(node=name), 60.0)

    def restart(self, *names: str) -> None:
        for name in names or self.names:
            self.stage.kill(name)
        self.stage.run(3.0)

    def stop(self, *names: str) -> None:
        """Stop peers in order, as `zactor down` does."""
        for name in names or self.names:
            cell = self.peers.peer(name)._cell
            cell.kernel.life.stop_now(cell, "the test wants that")
        self.stage.run(0.5)
        for name in names or self.names:
            self.stage.kill(name, stay=True)

    def start(self, *names: str) -> None:
        for name in names or self.names:
            self.stage.start(name)
        self.stage.run(3.0)

    def deploy(self, machine: type, *names: str) -> None:
        """Give peers code that has passed the check of a deploy."""
        self.announce(machine)
        self.stop(*names)
        self.machine = machine
        self.start(*names)

    def announce(self, machine: type, *names: str) -> None:
        for name in names or self.names:
            self.stage.ask(name, CodeIsChecked(source=code_of(machine).source))

    def warnings(self, name: str) -> dict[str, str]:
        return early_warnings(self.peers.peer(name)._cell)

    def degraded(self) -> list[str]:
        return [name for name in self.names if degrading_warnings(self.peers.peer(name)._cell)]
