"""The metadata server: a Raft peer whose state machine is the namespace, and whose leader manages the file servers.

The namespace (`namespace.py`) decides about names and places, and the repair planner (`repair.py`) about copies. This
actor connects both to the world: it watches the file servers, sets the timers, and answers `zactor up`. Only the leader
has a planner, which is made anew when the leader's first change, a `Lead`, is applied (`leadership.py`). The planner
sees only committed state. A metadata server without replicas is a Raft group of one.

A deposed leader may not know yet that it was replaced. Its state is old, so it would take the chunks of newer files for
garbage. Therefore each leader has a *fence*, the index of its `Lead`, and three rules hold:

1. A file server accepts no fence below its own, and makes a higher fence durable before answering a survey.
2. A file server drops and quarantines nothing for a leader whose fence is below its own.
3. A chunk is placed on, or copied to, only a server that has answered a survey of the present leader.

So if a server has a chunk that an older leader does not know there, the server has a newer fence and refuses that
leader. `chunkserver/binding.py` applies rules 1 and 2, and `Namespace._lead` rule 3.

A leader whose log is an older copy, as after a folder was put back, must not drop chunks either. So each survey carries
the leader's index, and a file server refuses a new leader whose fence is not above the highest index seen.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, ClassVar, cast

from nodes.raft.actor import RaftPeer
from nodes.raft.messages import TakeSnapshotNow
from zactor.actor import Down, LinkChanged, Need, NodeConfig, Up, link, on
from zactor.context import Later
from zactor.errors import Failure, Refused, UserError
from zactor.message import UNDECODABLE, Message, Ref, Refs, encode
from zactor.replication.members.resizing import LetGo, MayGo, ResizeVerdict, Welcome
from zactor.replication.messages import Query, Unavailable
from zactor.units import ByteSize, Duration, format_duration, format_size

from ..messages import (
    BLOCK_SIZE,
    CHUNK_SIZE_MAX,
    COPIES_MAX,
    CopyChunk,
    DropChunks,
    ListBucket,
    SetAside,
    Survey,
)
from ..operations import Change, Configure, Format, GetProblems, Lead, SetClock, decode_question
from .actions import RepairSettings
from .formats import FORMAT_WITHOUT_SHARING
from .health import ASK_HEALTH
from .leadership import Act, MetadataLeadership, Work
from .migrate import bring_over
from .namespace import Namespace
from .reclaiming import ASK_ROOM
from .snapshots import format_of
from .superblock import Sharing
from .upgrading import ASK_FORMAT, ASK_IDS, ASK_SHARING

SECOND_NS = 10**9
BALANCE_RATE = 32 << 20

LEASE_LEAST_NS = 2 * SECOND_NS
"""The shortest useful `lease`: the interval at which clients renew their sessions (`RENEW_S` in `clients/`)."""

SURVEY_LEAST_NS = 10**7
"""The shortest useful `survey_every`. A survey of a few servers takes about a millisecond of each interval."""

MARK_AGAIN_S = 5.0

SNAPSHOT_LOOK_S = 0.05
SNAPSHOT_LOOKS_MAX = 6_000
"""An operator's snapshot waits 300 s for an earlier one, which is half the time for which the operator waits."""


class SurveyAll(Message[None]):
    """The metadata server's timer message: ask all file servers for their inventories."""


class MarkFolder(Message[None]):
    """The metadata server's message to itself: write a snapshot, since the state needs a later format now."""


class Metadata(RaftPeer):
    """The names of a file system, and the servers of each chunk. A file has `copies` copies, in chunks of `chunk_size`.

    `lease`: how long a client may be silent before its puts and pins end. `survey_every`: how often the file servers
    are asked for their inventories. `repair_after`: how long a file server may be away before its chunks are copied to
    other servers. `repairs`: the most copies in flight, where a batch of small chunks counts as one. `balance_rate`:
    the bytes a second that move from full to emptier servers; 0B for none. The other settings are those of a Raft peer.
    """

    # Joins and `CopyBatch` are left out, so that file servers may be upgraded last. Until then only joins fail.
    servers: Refs[Survey | ListBucket | DropChunks | SetAside | CopyChunk] = link(overflow="drop", follow=True)
    machine: ClassVar[str] = "files.namespace"  # type: ignore[misc]  # a setting of a Raft peer, but fixed here
    machine_settings: ClassVar[dict[str, Any]] = {}  # type: ignore[misc]
    takes_in_all: ClassVar[bool] = True
    chunk_size: ByteSize = CHUNK_SIZE_MAX
    copies: int = 2
    lease: Duration = 8 * SECOND_NS
    survey_every: Duration = 2 * SECOND_NS
    repair_after: Duration = 30 * SECOND_NS
    repairs: int = 4
    balance_rate: ByteSize = BALANCE_RATE
    snapshot_bytes: ByteSize = 16 << 20

    _stores: dict[str, Ref[Any]]  # the linked file servers, by name
    _ended: set[str]
    _leadership: MetadataLeadership | None
    _is_claiming: bool  # this replica's `Lead` is proposed, and not applied yet

    @classmethod
    def needs(cls, placed: NodeConfig) -> Iterator[Need]:
        """Yield what must survive the loss of a host: a majority of the replicas, and a copy of each file."""
        if len(placed.instances) > 1:
            yield Need(placed.instances, len(placed.instances) // 2 + 1, "replicas", "stops the file system")
        if placed.settings["copies"] > 1:
            yield Need(placed.links["servers"], 1, "file servers", "takes all copies of each file")

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Refuse settings beyond their limits."""
        yield from super().check_config(placed)
        yield from _wrong_settings(placed.settings)

    @classmethod
    def _idle_settings(cls, placed: NodeConfig) -> Iterator[str]:
        """Yield a warning for each setting that is allowed, but cannot have its intended effect."""
        settings = placed.settings
        servers = len(placed.links["servers"])
        if servers < settings["copies"]:
            yield (
                f"`copies: {settings['copies']}` needs as many file servers, but `servers` has {servers}, so no file "
                "can be stored; add file servers, or lower `copies`"
            )
        elif servers == settings["copies"] and settings["balance_rate"] not in (0, BALANCE_RATE):
            yield "`balance_rate` has no effect, since each file server has a copy of every file"
        if settings["lease"] < LEASE_LEAST_NS:
            yield (
                f"`lease` is shorter than {format_duration(LEASE_LEAST_NS)}, the interval at which clients renew "
                "their leases, so open files and slow uploads will fail; the default is 8s"
            )
        if settings["survey_every"] < SURVEY_LEAST_NS:
            yield f"`survey_every` below {format_duration(SURVEY_LEAST_NS)} keeps the servers busy; the default is 2s"

    async def on_start(self) -> None:
        """Recover the namespace, find the other replicas, and watch the file servers. Raises `Corrupt`, `UserError`."""
        self._check()
        self._stores = {server.name: server for server in self.servers}
        self._leadership = None
        self._is_claiming = False
        self._ended = set()
        await bring_over(self.disk, self.machine, self.ref.name, self.rng, self.log)
        await super().on_start()
        for server in self.servers:
            self.watch(server)
        self.after(self.survey_every / 1e9, SurveyAll())

    def _check(self) -> None:
        """Raise `UserError` for a setting beyond its limits, and warn if there are too few file servers."""
        for name, expected in _wrong_settings({name: getattr(self, name) for name in _CHECKED}):
            raise UserError(f"{name}: {expected}")
        if len(self.servers) < self.copies:
            self.log.warning(
                "too_few_servers",
                servers=len(self.servers),
                copies=self.copies,
                because="no file can be stored, since the setting `copies` is greater than the number of file servers; "
                "link more file servers to this node, or lower `copies`",
            )

    def status(self) -> str:
        """Return the line for `zactor ps`: files and open puts, and on the leader the servers and missing copies."""
        namespace = self.namespace
        leadership = self._leadership
        line = f"files: {namespace.lifetimes.file_count}, puts in progress: {len(namespace.writes.puts)}"
        if leadership is not None:
            up = len(leadership.planner.up())
            few = f", too few for {self.copies} copies" if up < self.copies else ""
            line += f", servers: {up} of {len(self.servers)}{few}"
            health = leadership.health() if leadership.knows_servers else None
            if health is not None and health.out_of_reach:
                line = f"{health.out_of_reach} chunks out of reach; {line}"
            elif health is not None and health.short:
                line += f", {health.short} chunks lack copies"
        return line if leadership is not None and not self.peers else f"{super().status()}; {line}"

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:
        """Return the warnings of a Raft peer. The leader adds lost servers, missing copies, and an outdated log."""
        found = super().early_warnings(down)
        if self._leadership is None:
            return found
        if self.is_outdated:
            found["state_outdated"] = (
                f"{min(self._leadership.knowing_more)} knows later changes, so this folder is an older copy: put "
                f"the right one back, or give the later files up with: zactor raft recover {self.own_name}"
            )
        return self._leadership.health().warnings() | found

    @property
    def is_outdated(self) -> bool:
        """Whether this replica leads, but is refused by a file server that knows a later state of the log."""
        return self._leadership is not None and bool(self._leadership.knowing_more)

    @property
    def ended(self) -> set[str]:
        """The names of the file servers and replicas that were stopped or given up, and have not come back."""
        return self._ended

    @property
    def namespace(self) -> Namespace:
        """This replica's namespace, with all committed changes that the replica has applied so far."""
        return cast("Namespace", self.hosted)

    # --- the beginning and the end of a leadership
    @property
    def is_serving(self) -> bool:
        """Whether this replica leads, knows the committed state, and has surveyed the file servers as the leader."""
        has_surveyed = self._leadership.has_surveyed if self._leadership is not None else not self._is_claiming
        return has_surveyed and super().is_serving

    def serve(self) -> None:
        """Begin to serve as the leader, now that all entries of earlier leaders are applied, and propose the `Lead`."""
        super().serve()
        self._claim()

    def _claim(self) -> None:
        """Propose the log entry `Lead`, which announces this leader.

        `Format` goes first for a new file system, `Configure` for new settings, and `SetClock` for the times of files.
        """
        self._is_claiming = True
        superblock = self.namespace.superblock
        changes: list[Change] = []
        if not superblock.volume:
            changes.append(Format(self.rng.getrandbits(63) or 1))
        if (superblock.copies, superblock.chunk_size) != (self.copies, self.chunk_size):
            changes.append(Configure(self.copies, self.chunk_size))
        if superblock.era:
            changes.append(SetClock(self.wall_ns()))
        self.propose(encode((*changes, Lead())), self._led)

    def propose(self, body: bytes, tell: Callable[[bytes | Failure], None]) -> None:
        """Propose encoded changes in session 0. `tell` gets the encoded outcomes after the commit, or the `Failure`."""
        self._member_parts.log_service.replica.propose(body, tell)

    def _led(self, answer: bytes | Failure) -> None:
        """Begin to manage the file servers, once the log entry `Lead` that announces this leader is applied."""
        self._is_claiming = False
        if isinstance(answer, Failure):  # the lead is lost, or the disk is full; `survey_all` tries again
            return
        files = self.namespace.lifetimes.file_count
        self.log.info("namespace_opened", files=files, index=self.applied, fence=self.namespace.superblock.fence)
        settings = RepairSettings(self.repair_after, self.repairs, self.survey_every, self.balance_rate)
        self._leadership = MetadataLeadership(self, self._stores, settings)
        self._leadership.begin()

    def has_stopped_serving(self) -> bool:
        """Return whether this replica has lost the lead since it began to serve. If so, end the leadership."""
        if not super().has_stopped_serving():
            return False
        if self._leadership is not None:
            self._leadership.end()
            self._leadership = None
        return True

    def on_events(self, events: list[Any]) -> None:
        """Have the leader delete the chunks that the namespace has freed, and handle the outcomes of its proposals."""
        if self._leadership is not None:
            self._leadership.on_events(events)
        namespace = self.namespace
        needed = format_of(namespace.superblock)
        if needed > namespace.stored_format and needed > FORMAT_WITHOUT_SHARING:
            namespace.stored_format = needed
            self.after(0.0, MarkFolder())

    @on(interleave=True)
    async def _member_parts_mark_folder(self, message: MarkFolder) -> None:  # a name that no subclass has
        """Write a snapshot, whose format makes an older version refuse this folder.

        From the journal alone, an older version would skip the changes that it does not know, and delete their chunks.
        """
        try:
            await self._member_parts.snapshotter.take_now()
        except Refused:  # an earlier snapshot is being written, or the disk is full
            self.after(MARK_AGAIN_S, message)

    @on(interleave=True)
    async def take_snapshot_now(self, message: TakeSnapshotNow) -> int:
        """Write a snapshot for an operator, after the one in progress. Raises `Refused`, `DiskFull`.

        The server takes a snapshot by itself after a change of format, and so often just after its start.
        """
        for _ in range(SNAPSHOT_LOOKS_MAX):
            if not self._member_parts.snapshotter.is_active:
                return await super().take_snapshot_now(message)
            await self.sleep(SNAPSHOT_LOOK_S)
        waited_s = SNAPSHOT_LOOKS_MAX * SNAPSHOT_LOOK_S
        raise Refused(f"another snapshot is still being written or transferred after {waited_s:g} s; try again later")

    # --- file servers
    @on
    def query(self, message: Query) -> Later[bytes]:
        """Answer a query about files, or as the leader about the health and the room of the file servers.

        A new leader refuses queries about problems or health until its first surveys have ended.
        """
        if message.body in (ASK_SHARING, ASK_IDS, ASK_FORMAT):
            return _answer_now(self, encode(_why_not_upgraded(self, message)))
        is_early = self._leadership is None or not self._leadership.knows_servers
        is_health = message.body == ASK_HEALTH
        if message.body == ASK_ROOM:
            self.leading()  # raises on a follower
            return _answer_now(self, encode("soon" if self._leadership is None else self._leadership.want_room()))
        if is_early and (is_health or (message.level == "linearizable" and _is_about_problems(message.body))):
            self.leading()  # raises on a follower
            raise Unavailable(f"{self.ref.name} has just become the leader, and is still contacting the file servers")
        if is_health and self._leadership is not None:
            return _answer_now(self, encode(self._leadership.health()))
        return super().query(message)

    @on
    def down(self, message: Down) -> None:
        """Handle the loss of a file server, or of another replica."""
        if message.final:
            self._ended.add(message.ref.name)
        if message.ref.name not in self._stores:
            super().down(message)
        elif self._leadership is not None:
            self._leadership.on_down(message.ref.name, message.reason)

    @on
    def up(self, message: Up) -> None:
        """Survey a file server at once when it comes back."""
        self._ended.discard(message.ref.name)
        if self._leadership is not None and message.ref.name in self._stores:
            self._leadership.survey(message.ref.name)
        elif self._leadership is not None:
            self._leadership.upgrade.ask()

    @on
    def link_changed(self, change: LinkChanged) -> None:
        """Take over the file servers, or the other replicas, of a changed topology."""
        if change.link != "servers":
            super().link_changed(change)
            return
        self._stores = {server.name: server for server in self.servers}
        for server in change.removed:
            self.unwatch(server)
        for server in change.added:
            self.watch(server)
        if self._leadership is not None:
            self._leadership.relink(self._stores)

    # --- `up` changes the numbers of replicas
    @on
    def may_go(self, message: MayGo) -> ResizeVerdict:
        """Decide whether the file system can do without the file servers and replicas that `zactor up` would remove."""
        going = [name for name in message.going if name in self._stores]
        # A new file server is not linked yet. So every new node counts as one, except replicas of the metadata server.
        metadata_nodes = {each.name.partition("/")[0] for each in (self.ref, *self.peers)}
        coming = [name for name in message.coming if name.partition("/")[0] not in metadata_nodes]
        return self._verdict(super().may_go(message), going, lambda leadership: leadership.may_go(going, coming))

    @on
    def let_go(self, message: LetGo) -> ResizeVerdict:
        """Drain the file servers, and remove the replicas, that `zactor up` is about to stop."""
        going = [name for name in message.going if name in self._stores]
        return self._verdict(super().let_go(message), going, lambda leadership: leadership.let_go(going))

    @on
    def welcome(self, message: Welcome) -> ResizeVerdict:
        """Take the file servers and replicas that `zactor up` has started into service."""
        coming = [name for name in message.coming if name in self._stores]
        return self._verdict(super().welcome(message), coming, lambda leadership: leadership.welcome(coming))

    def _verdict(
        self, of_peers: ResizeVerdict, servers: list[str], about: Callable[[MetadataLeadership], ResizeVerdict]
    ) -> ResizeVerdict:
        """Decide whether `zactor up` may go on with a resize: return the worse verdict, on replicas or on file servers.

        `about` gives the verdict on `servers`.
        """
        if not servers or of_peers.word in ("no", "pass"):
            return of_peers
        if self._leadership is None or not self._leadership.knows_servers:
            return ResizeVerdict("pass", "it has just begun to lead, and is asking the file servers")
        both = (of_peers, about(self._leadership))
        word = min((each.word for each in both), key=("no", "wait", "yes").index)
        return ResizeVerdict(word, "; ".join(each.text for each in both if each.word == word and each.text))

    # --- the repair planner's work
    @on
    def survey_all(self, message: SurveyAll) -> None:
        """Survey all file servers, if this replica leads. A leader whose `Lead` has failed proposes another."""
        self.after(self.survey_every / 1e9, message)
        if self._leadership is not None:
            self._leadership.survey_all()
        elif super().is_serving and not self._is_claiming:
            self._claim()

    @on
    def work(self, message: Work) -> None:  # noqa: ARG002
        """Let the repair planner check the next files for chunks to copy or move, if this replica leads."""
        if self._leadership is not None:
            self._leadership.work()

    @on(interleave=True)
    async def act(self, message: Act) -> None:
        """Send a request to a file server and await the answer, unless the request's leadership has ended."""
        if self._leadership is not None and self._leadership.fence == message.fence:
            await self._leadership.act(message.number)


_CHECKED = ("chunk_size", "copies", "lease", "survey_every", "repairs")


def _wrong_settings(settings: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the name of each setting that is beyond its limits, with a text about the expected value."""
    chunk_size = settings["chunk_size"]
    copies = settings["copies"]
    if not 0 < chunk_size <= CHUNK_SIZE_MAX or chunk_size % BLOCK_SIZE:
        expected = f"a multiple of {format_size(BLOCK_SIZE)} up to {format_size(CHUNK_SIZE_MAX)}"
        yield "chunk_size", f"expected {expected}, found {format_size(chunk_size)}"
    if not 1 <= copies <= COPIES_MAX:
        yield "copies", f"expected 1 to {COPIES_MAX}, found {copies}"
    for name, least_ns in (("lease", SECOND_NS), ("survey_every", 1)):
        if settings[name] < least_ns:
            yield name, f"expected at least {format_duration(least_ns)}, found {format_duration(settings[name])}"
    if settings["repairs"] < 1:
        yield "repairs", f"expected at least 1, found {settings['repairs']}"


def _answer_now(actor: Metadata, answer: bytes) -> Later[bytes]:
    later: Later[bytes] = actor.later()
    later.reply(answer)
    return later


def _why_not_upgraded(actor: Metadata, question: Query) -> str:
    """Return why an upgrade has not happened yet, or "". A peer asks at the level `eventual`, and gets ""."""
    superblock = actor.namespace.superblock
    is_allowed = {
        ASK_SHARING: superblock.sharing is not Sharing.UNKNOWN,
        ASK_IDS: superblock.era != 0,
        ASK_FORMAT: superblock.allowed_format != 0,
    }
    if question.level == "eventual" or is_allowed[question.body]:
        return ""
    if actor._leadership is None:
        actor.leading()  # raises on a follower
        raise Unavailable(f"{actor.ref.name} has just become the leader, and is not ready yet")
    return actor._leadership.upgrade.obstacle


def _is_about_problems(body: bytes) -> bool:
    try:
        return isinstance(decode_question(body), GetProblems)
    except UNDECODABLE:  # the namespace will refuse this query
        return False
