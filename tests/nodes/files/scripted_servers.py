"""Metadata servers as actors, beside file servers whose delays and refusals the test writes."""

from __future__ import annotations

from typing import Any, ClassVar

import pytest

from nodes.files import operations as op
from nodes.files.messages import (
    CopyChunk,
    DropChunks,
    HeldPage,
    Inventory,
    JoinChunks,
    ListBucket,
    SetAside,
    Survey,
    chunk_id,
)
from nodes.files.metaserver.actor import Metadata
from nodes.files.metaserver.health import ASK_HEALTH, decode_health
from tests.nodes.files.test_repair_planner import Store
from zactor.actor import Actor, on
from zactor.errors import DiskFull, Failure
from zactor.message import Message, encode
from zactor.replication.messages import OpenSession, Query, Submit
from zactor.sim.virtual import Virtual

A, B, C = SERVERS = ("store/0", "store/1", "store/2")
SECOND = 10**9
CRC = 5
FULL = DiskFull("the log has no room")


class ScriptedServer(Actor):
    """A file server whose chunks are a `Store` of the group."""

    group: ClassVar[Group]

    async def _store(self, message: Message[Any]) -> Store:
        """Note a request, and delay or refuse it as the test has written."""
        key = (self.ref.name, type(message))
        self.group.asked.append((self.ref.name, message))
        if key in self.group.delays:
            await self.sleep(self.group.delays[key])
        if key in self.group.refusals:
            raise self.group.refusals[key]
        return self.group.stores[self.ref.name]

    @on(interleave=True)
    async def survey(self, message: Survey) -> Inventory:
        return (await self._store(message)).inventory()

    @on(interleave=True)
    async def list_bucket(self, message: ListBucket) -> HeldPage:
        return (await self._store(message)).page(message.bucket, message.after)

    @on(interleave=True)
    async def remove(self, message: DropChunks | SetAside) -> None:
        store = await self._store(message)
        for chunk in message.chunks:
            store.held.pop(chunk, None)

    @on(interleave=True)
    async def copy(self, message: CopyChunk) -> None:
        (await self._store(message)).held[message.chunk] = (message.size, message.crc)

    @on(interleave=True)
    async def join(self, message: JoinChunks) -> int:
        (await self._store(message)).held[message.chunk] = (sum(each.size for each in message.sources), CRC)
        return CRC


class Group:
    """Replicas of the metadata server, and three scripted file servers, of which `linked` are in the topology."""

    def __init__(self, replicas: int = 1, linked: tuple[str, ...] = SERVERS, seed: int = 1, **settings: Any) -> None:
        ScriptedServer.group = self
        self.virtual = Virtual(seed)
        self.replicas = tuple(f"metadata/{number}" for number in range(replicas))
        self.linked = linked
        self.settings = {"survey_every": SECOND, "lease": 1_000 * SECOND, **settings}
        self.stores = {name: Store(number + 1, name) for number, name in enumerate(SERVERS)}
        self.asked: list[tuple[str, Any]] = []
        self.delays: dict[tuple[str, type], float] = {}
        self.refusals: dict[tuple[str, type], Failure] = {}
        self.session = self.sequence = 0
        self.virtual.add("user")
        for name in (*SERVERS, *self.replicas):
            self.virtual.add(name)
            self._add_node(name)
        self.outside = self.virtual.outside("user")
        self.virtual.start()

    def _add_node(self, name: str) -> None:
        life = self.virtual.processes[name].kernel.life
        if name in SERVERS:
            life.add(name, ScriptedServer)
        else:
            peers = tuple(each for each in self.replicas if each != name)
            life.add(name, Metadata, dict(self.settings), {"servers": self.linked, "peers": peers})

    # --- what happens
    def run(self, seconds: float) -> Group:
        self.virtual.run(seconds=seconds)
        assert self.events("handler_failed") == []
        return self

    def elect(self) -> Group:
        """Run until a leader has begun, and has had the time for its first surveys."""
        count = len(self.events("namespace_opened"))
        self.virtual.run(seconds=5, until=lambda: len(self.events("namespace_opened")) > count)
        return self.run(0.02)

    def restart(self, name: str, after_s: float = 0.0) -> None:
        self.virtual.kill(name)
        self.run(after_s)
        self.virtual.restart(name)
        self._add_node(name)
        self.virtual.start()

    def relink(self, **links: tuple[str, ...]) -> None:
        self.virtual.links = dict.fromkeys(("metadata", *self.replicas), links)
        self.virtual.publish()
        self.run(0.02)

    # --- a client
    def begin(self, message: Message[Any], name: str = "") -> Any:
        wait = self.outside.ask(self.outside.to(name or self.leader.ref.name), message, 60.0)
        wait.notify = lambda _wait: None
        return wait

    def ask(self, message: Message[Any], name: str = "") -> Any:
        return self.virtual.result(self.begin(message, name))

    def submit(self, change: op.Change) -> Submit:
        self.session = self.session or self.ask(OpenSession())
        self.sequence += 1
        bodies = (encode((change,)),)
        return Submit(session=self.session, sequence=self.sequence, acknowledged_below=self.sequence, bodies=bodies)

    def do(self, change: op.Change) -> Any:
        (outcome,) = op.decode_outcomes(self.ask(self.submit(change))[0])
        assert not isinstance(outcome, op.Denied), outcome
        return outcome

    def put(self, path: str, ending: type[op.Commit] = op.Commit, size: int = 10) -> op.Chunk:
        begun = self.do(op.Begin((size,)))
        servers = begun.places[0].servers
        for name in servers:
            self.stores[name].held[chunk_id(begun.inodes[0], 0)] = (size, CRC)
        self.do(ending(begun.inodes[0], path, size, 0, (op.SealedChunk(size, CRC, 1, servers),)))
        return self.chunks(path)[-1]

    # --- what one sees
    def replica(self, name: str) -> Any:
        return self.virtual.processes[name].kernel.cells[name].actor

    @property
    def leader(self) -> Any:
        return self.replica([node for _, node, event, _ in self.virtual.logs if event == "namespace_opened"][-1])

    @property
    def followers(self) -> list[str]:
        return [name for name in self.replicas if name != self.leader.ref.name]

    def chunks(self, path: str) -> tuple[op.Chunk, ...]:
        return self.leader.namespace.inodes.content(path).chunks

    def states(self) -> dict[str, str]:
        return {each.server: each.state for each in decode_health(self.ask(Query(body=ASK_HEALTH))).servers}

    def requests(self, name: str, kind: type = Survey) -> list[Any]:
        return [message for server, message in self.asked if server == name and isinstance(message, kind)]

    def events(self, name: str) -> list[dict[str, Any]]:
        return [fields for _, _, event, fields in self.virtual.logs if event == name]

    def losses(self) -> list[tuple[str, str]]:
        return [(fields["server"], fields["because"]) for fields in self.events("server_lost")]

    def warnings(self) -> list[str]:
        return [event for level, _, event, _ in self.virtual.logs if level in ("warning", "error")]


def hold_back(monkeypatch: pytest.MonkeyPatch, kind: type, failure: Failure | None) -> list[Any]:
    """Let the leader's proposals of a kind fail, or with None stay in flight. Return the list in which they gather."""
    held = []
    propose = Metadata.propose

    def holding(actor: Metadata, body: bytes, tell: Any) -> None:
        changes = [each for each in op.decode_operations(body) if isinstance(each, kind)]
        held.extend(changes)
        if not changes:
            propose(actor, body, tell)
        elif failure is not None:
            tell(failure)

    monkeypatch.setattr(Metadata, "propose", holding)
    return held


@pytest.fixture
def group() -> Group:
    return Group().elect()
