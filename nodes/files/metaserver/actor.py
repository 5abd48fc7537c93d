"""The metadata server: runs the namespace, alone or as one of several replicas, and keeps the file servers as it says.

It is a Raft peer whose state machine is the namespace (`nodes.raft`); with one replica it is a group of one. All
decisions are the namespace's, which changes by its log alone, and the repair planner's, which sees only what is
committed. Only the leader has a repair planner: a new one, once its first change, a `Lead`, is applied. Here is what
ties it to the world: file servers are watched and asked what they hold, and what the repair planner wants done is done,
each thing by itself, so that a slow server holds up nobody.

A leader that was replaced, and does not know it yet, must not have anything dropped that others have put there since.
Therefore each has a *fence*, the index of its `Lead`, and these hold:

1. A file server takes no fence lower than the one that it has, and keeps it durably before it reports what it holds.
2. A file server drops and quarantines nothing for a leader whose fence is lower than its own.
3. A chunk is placed on, or copied to, no server that has not told what it holds to the leader of that moment.

So if a chunk is somewhere where the state of an older leader has it not, its server has the fence of a newer one.

A leader whose log is an older copy must not have anything dropped either. Each survey has the leader's index, and a
file server refuses a new leader whose fence is not above that.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, ClassVar, cast

from nodes.raft.actor import RaftPeer
from zactor.actor import Down, LinkChanged, Need, NodeConfig, Up, link, on
from zactor.context import Later
from zactor.errors import Failure, UserError
from zactor.message import UNDECODABLE, Message, Ref, Refs, encode
from zactor.replication.messages import Query, Unavailable
from zactor.replication.resizing import LetGo, MayGo, ResizeVerdict, Welcome
from zactor.units import ByteSize, Duration, format_duration, format_size

from ..messages import BLOCK_SIZE, CHUNK_SIZE_MAX, COPIES_MAX, CopyChunk, DropChunks, ListBucket, SetAside, Survey
from ..operations import Change, Configure, Format, GetProblems, Lead, decode_question
from .actions import RepairSettings
from .health import ASK_HEALTH
from .leadership import Act, MetadataLeadership, Work
from .migrate import bring_over
from .namespace import Namespace

SECOND_NS = 10**9
BALANCE_RATE = 32 << 20

LEASE_LEAST_NS = 2 * SECOND_NS
"""The interval at which clients renew their leases: `RENEW_S` of `clients.metadata`."""

SURVEY_LEAST_NS = 10**7
"""A survey of a few servers takes about a millisecond, so shorter intervals leave little time for other work."""


class SurveyAll(Message[None]):
    """A timer message: ask the file servers for their inventories."""


class Metadata(RaftPeer):
    """The names of a file system, and the servers of each chunk. A file has `copies` copies, in chunks of `chunk_size`.

    `lease`: how long a client may be silent before its puts are given up. `survey_every`: how often servers are asked
    for their inventories. `repair_after`: how long a server may be away before its chunks are copied to others,
    `repairs` at a time. `balance_rate`: bytes a second that move from full servers to emptier ones; 0B: none. The other
    settings are those of a Raft peer.
    """

    servers: Refs[Survey | ListBucket | DropChunks | SetAside | CopyChunk] = link(overflow="drop", follow=True)
    machine: ClassVar[str] = "files.namespace"  # type: ignore[misc]  # here it is no setting
    takes_in_all: ClassVar[bool] = True
    chunk_size: ByteSize = CHUNK_SIZE_MAX
    copies: int = 2
    lease: Duration = 8 * SECOND_NS
    survey_every: Duration = 2 * SECOND_NS
    repair_after: Duration = 30 * SECOND_NS
    repairs: int = 4
    balance_rate: ByteSize = BALANCE_RATE
    snapshot_bytes: ByteSize = 16 << 20

    _stores: dict[str, Ref[Any]]
    _ended: set[str]
    _leadership: MetadataLeadership | None
    _is_claiming: bool

    @classmethod
    def needs(cls, placed: NodeConfig) -> Iterator[Need]:
        """Require a majority of the replicas, and a file server: copies are on different hosts if there are several."""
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
        """Yield a line for each setting that is allowed, but cannot do what it is meant to."""
        settings, servers = placed.settings, len(placed.links["servers"])
        if servers < settings["copies"]:
            yield (
                f"`copies: {settings['copies']}` needs as many file servers, and `servers` has {servers}, so nothing "
                "can be put; add file servers, or lower `copies`"
            )
        elif servers == settings["copies"] and settings["balance_rate"] not in (0, BALANCE_RATE):
            yield "`balance_rate` has no effect, since each file server has a copy of every file"
        if settings["lease"] < LEASE_LEAST_NS:
            yield (
                f"`lease` is shorter than the {format_duration(LEASE_LEAST_NS)} after which clients renew it, so open "
                "files and slow puts will fail; the default is 8s"
            )
        if settings["survey_every"] < SURVEY_LEAST_NS:
            yield f"`survey_every` below {format_duration(SURVEY_LEAST_NS)} keeps the servers busy; the default is 2s"

    async def on_start(self) -> None:
        """Recover the namespace, and find the other replicas. Raises `Corrupt`, `UserError`."""
        self._check()
        self._stores = {server.name: server for server in self.servers}
        self._leadership, self._is_claiming, self._ended = None, False, set()
        await bring_over(self.disk, self.machine, self.ref.name, self.rng, self.log)
        await super().on_start()
        for server in self.servers:
            self.watch(server)
        self.after(self.survey_every / 1e9, SurveyAll())

    def _check(self) -> None:
        for name, expected in _wrong_settings({name: getattr(self, name) for name in _CHECKED}):
            raise UserError(f"{name}: {expected}")
        if len(self.servers) < self.copies:
            self.log.warning(
                "too_few_servers",
                servers=len(self.servers),
                copies=self.copies,
                because="nothing can be put on fewer servers than there are copies: link more, or set `copies` lower",
            )

    def status(self) -> str:
        """Show the number of files and of puts, and the servers that are up."""
        names, leadership = self.namespace, self._leadership
        line = f"files: {names.file_count}, puts in progress: {len(names.writes.puts)}"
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
        """Warn as a Raft peer does; the leader also of file servers that are lost, and of missing copies."""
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
        """Whether it leads, and a file server knows a later state of the log."""
        return self._leadership is not None and bool(self._leadership.knowing_more)

    @property
    def ended(self) -> set[str]:
        """The file servers that were stopped, or were given up after failures."""
        return self._ended

    @property
    def namespace(self) -> Namespace:
        """The committed state of the namespace, as far as it is known here."""
        return cast("Namespace", self.hosted)

    # --- who leads
    @property
    def is_serving(self) -> bool:
        """Whether it leads, and knows what is committed and which file servers are there."""
        has_surveyed = self._leadership.has_surveyed if self._leadership is not None else not self._is_claiming
        return has_surveyed and super().is_serving

    def serve(self) -> None:
        """Begin to serve: all is applied that was committed before this replica led."""
        super().serve()
        self._claim()

    def _claim(self) -> None:
        """Tell the namespace that another replica leads."""
        self._is_claiming = True
        changes: list[Change] = [Lead()]
        if (self.namespace.copies, self.namespace.chunk_size) != (self.copies, self.chunk_size):
            changes.insert(0, Configure(self.copies, self.chunk_size))
        if not self.namespace.volume:
            changes.insert(0, Format(self.rng.getrandbits(63) or 1))
        self.propose(encode(tuple(changes)), self._led)

    def propose(self, body: bytes, tell: Callable[[bytes | Failure], None]) -> None:
        """Make a change of its own. `tell` gets its answer when it is committed, or why there is none."""
        self._member_parts.log_service.replica.propose(body, tell)

    def _led(self, answer: bytes | Failure) -> None:
        """Begin to manage the file servers, after the first change of this leader."""
        self._is_claiming = False
        if isinstance(answer, Failure):  # it leads no more, or the disk is full; then the next survey tries it again
            return
        names = self.namespace
        self.log.info("namespace_opened", files=names.file_count, index=self.applied, fence=names.fence)
        settings = RepairSettings(self.repair_after, self.repairs, self.survey_every, self.balance_rate)
        self._leadership = MetadataLeadership(self, self._stores, settings)
        self._leadership.begin()

    def has_stopped_serving(self) -> bool:
        """Whether it leads no more as it did; then it leaves the file servers alone."""
        if not super().has_stopped_serving():
            return False
        if self._leadership is not None:
            self._leadership.end()
            self._leadership = None
        return True

    def on_events(self, events: list[Any]) -> None:
        """Handle events of the namespace."""
        if self._leadership is not None:
            self._leadership.on_events(events)

    # --- file servers
    @on
    def query(self, message: Query) -> Later[bytes]:
        """Answer a query. One about problems or health waits for the first survey: no server is up until then."""
        is_early = self._leadership is None or not self._leadership.knows_servers
        is_health = message.body == ASK_HEALTH
        if is_early and (is_health or (message.level == "linearizable" and _is_about_problems(message.body))):
            self.leading()
            raise Unavailable(f"{self.ref.name} has just begun to lead, and is asking the file servers")
        if is_health and self._leadership is not None:
            later: Later[bytes] = self.later()
            later.reply(encode(self._leadership.health()))
            return later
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
        """Ask a server that came back for its inventory."""
        self._ended.discard(message.ref.name)
        if self._leadership is not None and message.ref.name in self._stores:
            self._leadership.survey(message.ref.name)

    @on
    def link_changed(self, change: LinkChanged) -> None:
        """Take the file servers, or the replicas, of a changed topology."""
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
        """Decide whether the file system can do without some file servers and replicas."""
        going, own = [name for name in message.going if name in self._stores], self.ref.name.partition("/")[0]
        peers = {own, *(peer.name.partition("/")[0] for peer in self.peers)}
        coming = [name for name in message.coming if name.partition("/")[0] not in peers]
        return self._verdict(super().may_go(message), going, lambda leadership: leadership.may_go(going, coming))

    @on
    def let_go(self, message: LetGo) -> ResizeVerdict:
        """Drain file servers, and remove replicas."""
        going = [name for name in message.going if name in self._stores]
        return self._verdict(super().let_go(message), going, lambda leadership: leadership.let_go(going))

    @on
    def welcome(self, message: Welcome) -> ResizeVerdict:
        """Take file servers into service, and add replicas."""
        coming = [name for name in message.coming if name in self._stores]
        return self._verdict(super().welcome(message), coming, lambda leadership: leadership.welcome(coming))

    def _verdict(
        self, of_peers: ResizeVerdict, servers: list[str], about: Callable[[MetadataLeadership], ResizeVerdict]
    ) -> ResizeVerdict:
        """Combine the verdict on the replicas with that on these file servers."""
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
        """Ask all file servers for their inventories."""
        self.after(self.survey_every / 1e9, message)
        if self._leadership is not None:
            self._leadership.survey_all()
        elif super().is_serving and not self._is_claiming:
            self._claim()

    @on
    def work(self, message: Work) -> None:  # noqa: ARG002
        """Let the repair planner check more names."""
        if self._leadership is not None:
            self._leadership.work()

    @on(interleave=True)
    async def act(self, message: Act) -> None:
        """Do one action at a file server."""
        if self._leadership is not None and self._leadership.fence == message.fence:
            await self._leadership.act(message.number)


_CHECKED = ("chunk_size", "copies", "lease", "survey_every", "repairs")


def _wrong_settings(settings: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the name of each setting that is beyond its limits, and what is expected."""
    chunk_size, copies = settings["chunk_size"], settings["copies"]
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


def _is_about_problems(body: bytes) -> bool:
    try:
        return isinstance(decode_question(body), GetProblems)
    except UNDECODABLE:  # the namespace refuses it
        return False
