"""Searches the disks of Raft and Paxos peers for deleted keys and values, as `erasing.md` lists them."""

from __future__ import annotations

import pytest

from nodes.kv import KvClient, backlog
from nodes.paxos import PaxosPeer
from nodes.paxos import messages as paxos_messages
from nodes.raft import RaftPeer
from nodes.raft import messages as raft_messages
from tests.replication.machines import Tally
from zactor import Actor, Message, Replicated, on
from zactor.replication import SessionClient

pytestmark = [pytest.mark.parametrize("kind", [RaftPeer, PaxosPeer]), pytest.mark.costly]

PEERS = ["box/0", "box/1", "box/2"]
KEY = b"lovelace"
VALUE = b"Quokkaweg"


class Lengths(Tally):
    """A machine that keeps nothing of a command but its length."""

    def add(self, body):
        return super().add(len(body))


@pytest.fixture
def lengths(monkeypatch) -> str:
    for package in ("raft", "paxos"):
        monkeypatch.setattr(f"nodes.{package}.actor.machine", lambda _name: Lengths)
    return "lengths"


class Command(Message[None]):
    body: bytes


class Put(Message[None]):
    key: bytes
    value: bytes | None  # None deletes the key


class User(Actor):
    store: Replicated

    def on_start(self) -> None:
        self.kv = KvClient(self, self.store)
        self.commands = SessionClient(self, self.store)

    @on
    async def submit(self, message: Command) -> None:
        await self.commands.submit(message.body)

    @on
    async def put(self, message: Put) -> None:
        if message.value is None:
            await self.kv.delete(message.key)
        else:
            await self.kv.put(message.key, message.value)


def add_group(stage, kind, machine: str, **settings) -> None:
    timings = {"heartbeat": "100ms", "election_timeout": "400ms"}
    for name in PEERS:
        stage.add(name, kind, peers=[each for each in PEERS if each != name], machine=machine, **timings, **settings)
    stage.add("user", User, store=PEERS)


def peers_with(stage, text: bytes) -> list[str]:
    """Return the peers that have a text in any file."""
    stage.run(0.3)
    files = (file for machine in stage.sim.machines.values() for file in machine.files.items())
    return sorted({folder for (folder, _name), content in files if text in content})


def take_snapshot(stage, kind, peer: str) -> None:
    stage.ask(peer, (raft_messages if kind is RaftPeer else paxos_messages).TakeSnapshotNow())


def test_a_former_command_leaves_each_peer_with_its_next_snapshot(simulated, kind, lengths):
    add_group(simulated, kind, lengths)
    simulated.ask("user", Command(body=VALUE), 30)
    assert peers_with(simulated, VALUE) == PEERS

    for count, peer in enumerate(PEERS, 1):
        take_snapshot(simulated, kind, peer)

        assert peers_with(simulated, VALUE) == PEERS[count:]


def test_snapshot_bytes_of_further_commands_remove_a_former_one(simulated, kind, lengths):
    add_group(simulated, kind, lengths, snapshot_bytes=4096)
    simulated.ask("user", Command(body=VALUE), 30)
    assert peers_with(simulated, VALUE) == PEERS

    simulated.ask("user", Command(body=bytes(4096)))

    assert peers_with(simulated, VALUE) == []


def test_a_deleted_key_leaves_with_the_first_snapshot_after_the_backlog(simulated, kind, monkeypatch):
    monkeypatch.setattr(backlog, "CHANGES_MAX", 4)
    monkeypatch.setattr(backlog, "STRIDE", 1)
    add_group(simulated, kind, "kv.store")
    simulated.ask("user", Put(key=KEY, value=VALUE), 30)
    simulated.ask("user", Put(key=KEY, value=None))
    assert peers_with(simulated, KEY) == PEERS
    for peer in PEERS:
        take_snapshot(simulated, kind, peer)
    assert peers_with(simulated, KEY) == peers_with(simulated, VALUE) == PEERS

    for _ in range(5):
        simulated.ask("user", Put(key=b"other", value=b""))
    simulated.run(0.3)  # until all peers have applied the last put
    for peer in PEERS:
        take_snapshot(simulated, kind, peer)

    assert peers_with(simulated, KEY) == peers_with(simulated, VALUE) == []
