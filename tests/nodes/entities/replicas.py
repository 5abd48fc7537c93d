"""Copies of one shard as nodes of a stage, each with a runtime that only keeps and reads rows."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from nodes.entities.assembly import CopyParts
from nodes.entities.copy import ShardCopy
from nodes.entities.pacing import CommitPacer
from nodes.raft.actor import RaftPeer
from nodes.raft.membership import Joining
from nodes.raft.messages import RaftRpc, SnapshotChunk
from zactor.actor import link, on
from zactor.context import Later
from zactor.errors import Corrupt, Failure, Refused
from zactor.kernel.addresses import Sharding
from zactor.message import Envelope, Message, Refs
from zactor.replication.consensus.coretimer import CoreTimer
from zactor.replication.members.roster import Roster
from zactor.stateful.entities.store import NotCached
from zactor.testing.stage import Stage

Rows = list[tuple[bytes, bytes]]
ALL = b"\xff" * 8


class Keep(Message[None]):
    changes: dict[bytes, bytes | None]


class KeepMany(Message[None]):
    """Several records in one turn. Each sets `count` rows to `size` times its byte."""

    marks: bytes
    count: int
    size: int


class Scan(Message[Rows]):
    start: bytes = b""
    end: bytes = ALL
    limit: int = 1 << 30


class RowRuntime:
    is_keyed = False

    def __init__(self, snapshot_bytes, copies, shards):
        self.snapshot_bytes, self.sharding = snapshot_bytes, Sharding(shards=shards, copies=copies)
        self.store = None
        self.laters = set()
        self.misses = self.hits = 0
        self.ends = []

    def begin(self, store):
        assert self.store is None
        self.store = store

    def end(self, store, because):
        assert self.store is store
        self.store = None
        self.ends.append(because)
        laters, self.laters = self.laters, set()
        for later in laters:
            later.fail(Refused(because))


class LinkedRoster(Roster):
    def connect(self, *_parts):
        pass


class SoundOnlyTimer(CoreTimer):
    def connect(self, *_parts):
        pass

    def _may_tick(self, core):
        return super()._may_tick(core) and not self._member.condition.flaw  # a placement would replace the copy


class LinkedParts(CopyParts):
    roster_class = LinkedRoster
    timer_class = SoundOnlyTimer


class HostedReplica(ShardCopy, RaftPeer):
    """A copy without a placement: it finds its group by its links, as a plain Raft peer does."""

    peers: Refs[Any] = link(overflow="drop", own=True, follow=True)
    merge_bytes: int = 1 << 10
    shards: int = 1

    _member_parts_class = LinkedParts
    supervision = RaftPeer.supervision
    send_to = RaftPeer.send_to
    look_around = RaftPeer.look_around
    look_at_the_group = RaftPeer.look_at_the_group
    let_another_lead = RaftPeer.let_another_lead
    serve = ShardCopy.run_shard

    async def on_start(self):
        self.runtime = RowRuntime(self.merge_bytes, len(self.peers) + 1, self.shards)
        reviews = SimpleNamespace(note_change=lambda: None)
        pacer = CommitPacer(self._cell.kernel)
        self.placement = SimpleNamespace(
            runtime=self.runtime,
            census=None,
            troubles=None,
            heartbeats=None,
            addresses=None,
            reviews=reviews,
            pacer=pacer,
        )
        self.folder = None
        await self.open_files(self._new_joining)

    def wants_other_leader(self, because):
        self.replica.step_down(because)

    def _new_joining(self):
        self._assembly.repair.begin = lambda: False  # no census tells of other copies
        joining = Joining(self, self.storage, self.parts)
        if not self.peers:
            joining._write = lambda members, _term: self.storage.found(members)
        self._joining = joining
        return joining

    def set_up(self, _others, *rest):
        super().set_up(self.peers, *rest)

    def begin(self, me, found):
        self._members = None
        self._assembly.actions.begin(me, found)

    @on
    def rpc(self, message: RaftRpc, envelope: Envelope) -> None:
        RaftPeer.rpc(self, message, envelope)

    @on(interleave=True)
    async def snapshot_chunk(self, message: SnapshotChunk, envelope: Envelope) -> int:
        return await RaftPeer.snapshot_chunk(self, message, envelope)

    def _later(self):
        if self.runtime.store is None:
            raise Refused("it does not lead")
        later = self.later()
        self.runtime.laters.add(later)
        return later

    def _reply(self, later, value):
        self.runtime.laters.remove(later)
        (later.fail if isinstance(value, Failure) else later.reply)(value)

    @on
    def keep_rows(self, message: Keep) -> Later[None]:
        later = self._later()
        self.runtime.store.keep(message.changes, lambda: self._reply(later, None))
        return later

    @on
    def keep_many(self, message: KeepMany) -> Later[None]:
        later = self._later()
        for mark in message.marks:
            changes = {b"e%c%d" % (mark, row): bytes([mark]) * message.size for row in range(message.count)}
            self.runtime.store.keep(changes, lambda: None)
        self.runtime.store.keep({}, lambda: self._reply(later, None))
        return later

    @on
    def scan_rows(self, message: Scan) -> Later[Rows]:
        later, store = self._later(), self.runtime.store

        def attempt():
            try:
                rows = store.scan(message.start, message.end, message.limit)
            except NotCached as miss:
                self.runtime.misses += 1
                store.fetch(miss, attempt)
                return
            except Corrupt as error:
                rows = error
            self.runtime.hits += 1
            store.release()
            self._reply(later, rows)

        store.confirm(attempt)
        return later


class Replicas:
    def __init__(self, stage: Stage, count: int = 1, **settings) -> None:
        self.stage = stage
        self.names = [f"rows/{number}" for number in range(count)]
        for name in self.names:
            stage.add(name, HostedReplica, peers=[other for other in self.names if other != name], **settings)

    def leaders(self) -> list[str]:
        found = []
        for name in self.names:
            try:
                store = self.stage.actor(name).runtime.store
            except (ValueError, AttributeError):
                continue
            if store is not None:
                found.append((store.term, name))
        return [name for _, name in sorted(found)]

    def leader(self) -> str:
        self.stage.until(lambda: bool(self.leaders()), what="nobody leads")
        return self.leaders()[-1]

    def ask(self, message):
        """Ask until it is done. All messages here may be repeated."""
        for _ in range(100):
            try:
                return self.stage.ask(self.leader(), message, 10.0)
            except Corrupt:
                raise
            except Failure:
                self.stage.run(0.2)
        raise AssertionError("no copy answers")

    def keep(self, changes) -> None:
        self.ask(Keep(changes=changes))

    def rows(self, *bounds) -> dict[bytes, bytes]:
        return dict(self.ask(Scan(**dict(zip(("start", "end", "limit"), bounds, strict=False)))))

    def file(self, name: str) -> bytearray:
        return self.stage.sim.machines[name].files.get((name, self.stage.actor(name).table.file), bytearray())

    def rows_at(self, name: str) -> dict[bytes, bytes]:
        file = self.file(name)
        return dict(self.stage.actor(name).table.rows(lambda offset, size: bytes(file[offset : offset + size])))
