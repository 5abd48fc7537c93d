"""One real peer on a stage, which starts from a prepared folder, among peers that do what a test tells them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, TypeVar

from nodes.raft.actor import RaftPeer
from nodes.raft.core import HardState, RaftSave
from nodes.raft.members import Members
from nodes.raft.messages import (
    Appended,
    AppendEntries,
    BulkEntries,
    EntryType,
    Heartbeat,
    HeartbeatReply,
    Hello,
    Join,
    Joined,
    LogEntry,
    RaftRpc,
    RaftStatus,
    RequestVote,
    SnapshotChunk,
    Status,
    Vote,
    from_bulk,
)
from nodes.raft.storage import RaftStorage
from tests.nodes.raft.disks import StepDisk, run
from tests.nodes.raft.ledger import Ledger
from zactor.actor import Actor, on
from zactor.context import Later
from zactor.errors import Failure, Refused
from zactor.message import Envelope, Message, Ref
from zactor.replication.log.saving import Full
from zactor.replication.members.identity import PeerIdentity, PeerMemory
from zactor.replication.members.identity_file import write_down
from zactor.replication.members.lineage import HasJumped
from zactor.replication.messages import OpenSession, Submit
from zactor.replication.requests.service import Service
from zactor.testing.stage import Stage

M = TypeVar("M")

MACHINE = "kv.store"
NODES = ("kv/0", "kv/1", "kv/2", "kv/3", "kv/4")
THREE = Members(NODES[:3])
TOKEN = 1
TIMEOUT_S = 0.2
EVERYTHING = 1 << 40


def empty(*terms: int) -> tuple[LogEntry, ...]:
    """Return entries of these terms, which change nothing."""
    return tuple(LogEntry(term, EntryType.EMPTY, b"") for term in terms)


def files_of(disk: StepDisk) -> dict[str, bytes]:
    return {name: bytes(content) for (_, name), content in disk.machine.files.items()}


def folder(memory: PeerMemory, members: Members, log: Sequence[LogEntry], state: HardState) -> dict[str, bytes]:
    """Return the files of a peer that has stopped with this log."""
    disk = StepDisk()
    storage = RaftStorage(disk, MACHINE)
    storage.ahead = 0
    run(write_down(disk, memory))
    run(storage.begin(members, HardState()))
    storage.save(state, RaftSave(1, state, 1, tuple(log), 0))
    storage.on_durable(storage.length)
    return files_of(disk)


class PreparedPeer(RaftPeer):
    """A peer with a ledger, whose folder begins with `files`."""

    files: dict[str, bytes] = {}  # noqa: RUF012 - a setting

    async def on_start(self) -> None:
        for name, content in self.files.items():
            await self.disk.write(name, 0, content)
        await super().on_start()

    def service(self) -> Service:
        return self.hosting(Ledger())


class Speak(Message[int]):
    """Send the message in `line` to the real peer, and pass the answer on if there is one."""


class ScriptedPeer(Actor):
    """A peer that grants each vote, answers each heartbeat, and acknowledges the entries up to `stores`.

    It keeps all messages in `received`. A `Join` or a chunk gets the next of `replies`, or else waits for one.
    """

    genesis: dict[str, int]
    lineage: tuple[int, ...]
    followed: tuple[str, ...] = ()
    votes: bool = True
    answers: bool = True
    answers_heartbeats: bool = True
    stores: int = EVERYTHING

    def __init__(self) -> None:
        self.received: list[Any] = []
        self.replies: list[Any] = []
        self._open: list[Later[Any]] = []
        self.line: Any = None

    @on
    def hello(self, message: Hello) -> PeerIdentity:
        if not self.answers:
            raise Refused("it is away")
        return PeerIdentity(TOKEN, self.genesis, self.lineage, self.followed, progress=(0, 0))

    @on
    def has_jumped(self, message: HasJumped) -> bool:
        return False

    @on
    def full(self, message: Full) -> None:
        pass

    @on
    def rpc(self, message: RaftRpc | BulkEntries, envelope: Envelope) -> None:
        self.received.append(message)
        self._answer_open()
        reply = self._reply_to(from_bulk(message) if isinstance(message, BulkEntries) else message)
        if reply is not None and self.answers:
            self.tell(envelope.sender, reply)

    def _reply_to(self, message: RaftRpc) -> Message[None] | None:
        if isinstance(message, RequestVote) and self.votes:
            return Vote(term=message.term, is_granted=True, is_pre=message.is_pre)
        if isinstance(message, Heartbeat) and self.answers_heartbeats:
            return HeartbeatReply(term=message.term, round=message.round)
        if isinstance(message, AppendEntries) and self.stores:
            return Appended(term=message.term, index=min(self.stores, message.previous_index + len(message.entries)))
        return None

    @on
    def join(self, message: Join) -> Later[Joined]:
        return self._next_reply(message)

    @on
    def chunk(self, message: SnapshotChunk) -> Later[int]:
        return self._next_reply(message)

    def _next_reply(self, message: Join | SnapshotChunk) -> Later[Any]:
        self.received.append(message)
        later = self.later()
        self._open.append(later)
        self._answer_open()
        return later

    def _answer_open(self) -> None:
        while self._open and self.replies:
            later, reply = self._open.pop(0), self.replies.pop(0)
            if isinstance(reply, Failure):
                later.fail(reply)
            else:
                later.reply(reply)

    @on(interleave=True)
    async def speak(self, message: Speak) -> int:
        if isinstance(self.line, SnapshotChunk):
            return await self.ask(Ref(NODES[0]), self.line)
        self.tell(Ref(NODES[0]), self.line)
        return 0


class Scene:
    """The real peer kv/0, and scripted ones up to `count` nodes. `group[1]` is kv/1.

    The group has followed the topology to `followed`, by default to all nodes. So it adds no node by itself.
    """

    def __init__(
        self,
        stage: Stage,
        members: Members = THREE,
        log: Sequence[LogEntry] = (),
        *,
        count: int = 3,
        state: HardState | None = None,
        identity: str = NODES[0],
        followed: tuple[str, ...] = (),
        lineage: tuple[int, ...] = (),
        kind: type[PreparedPeer] = PreparedPeer,
        **settings: Any,
    ) -> None:
        self.stage = stage
        nodes = NODES[:count]
        genesis = dict.fromkeys(nodes, TOKEN)
        memory = PeerMemory(TOKEN, identity, genesis, followed=followed)
        state = state or HardState(log[-1].term if log else 0)
        settings.setdefault("files", folder(memory, members, log, state))
        stage.add(nodes[0], kind, machine=MACHINE, peers=nodes[1:], **settings)
        for node in nodes[1:]:
            stage.add(node, ScriptedPeer, genesis=genesis, lineage=lineage, followed=followed)
        stage.begin()
        self.others: list[ScriptedPeer] = [stage.actor(node) for node in nodes[1:]]
        self.peer: PreparedPeer = stage.actor(nodes[0])
        stage.until(lambda: hasattr(self.peer, "saving"), what="the peer sets up its parts")

    def __getitem__(self, number: int) -> ScriptedPeer:
        return self.others[number - 1]

    def all_others(self, **changes: Any) -> None:
        for other in self.others:
            for name, value in changes.items():
                setattr(other, name, value)

    def elected(self) -> Scene:
        """Let time pass until the real peer has won, whether or not it can commit."""
        self.stage.until(lambda: self.peer.has_group and self.peer.core.leadership is not None)
        self.run()
        return self

    def following(self) -> Scene:
        """Let the real peer finish its start, and deny it all votes."""
        self.all_others(votes=False)
        self.run()
        return self

    def run(self, seconds: float = 0.01) -> None:
        self.stage.run(seconds)

    def says(self, number: int, message: Message[Any]) -> Any:
        """Let a scripted peer send a message to the real one. Return the answer to a chunk."""
        self[number].line = message
        answer = self.stage.ask(NODES[number], Speak())
        self.run()
        return answer

    def got(self, number: int, kind: type[M]) -> list[M]:
        return [message for message in self[number].received if isinstance(message, kind)]

    def ask(self, message: Message[M]) -> M:
        return self.stage.ask(NODES[0], message)

    def begin(self, message: Message[Any]) -> Any:
        """Ask without waiting for the answer, and let a moment pass."""
        answer = self.stage.start_ask(NODES[0], message)
        self.run()
        return answer

    @property
    def status(self) -> RaftStatus:
        return self.ask(Status())

    def logged(self, event: str, *fields: str) -> list[tuple[Any, ...]]:
        """Return these fields of each event of that name."""
        return [tuple(each[field] for field in fields) for each in self.stage.logged(event, NODES[0])]


def submit(stage: Stage, node: str, *bodies: bytes) -> None:
    """Open a session, and make each change in an entry of its own."""
    session = stage.ask(node, OpenSession())
    for sequence, body in enumerate(bodies, 1):
        stage.ask(node, Submit(session=session, sequence=sequence, acknowledged_below=sequence, bodies=(body,)))
