"""The leading metadata server's work on the file servers: sends surveys, and carries out the repair planner's actions.

A *survey* asks a file server for a summary of its chunks and its space. HDFS calls the answer a block report.

A leadership begins when the leader's first change, a `Lead`, is applied, and ends when the replica stops leading. Each
request to a file server runs in its own handler (`Metadata.act`), so a slow server holds up no other work. An answer
that arrives after the end of the leadership is ignored. Nothing here is stored or replicated: the next leader starts
with a new object, and learns the state of the servers from its own surveys.

The leader also drives the work on shared content: `upgrading.py`, `merging.py`, and the steps of snapshots of folders.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Any, TypeAlias

import msgspec

from zactor.errors import ActorStopped, ConnectionLost, Failure
from zactor.message import Message, Ref, encode
from zactor.replication.members.resizing import ResizeVerdict
from zactor.replication.messages import NotLeader

from ..clients.batches import BATCH_COUNT, in_batches
from ..clients.transfers import Transfer, TransferWatch
from ..messages import (
    READ_SIZE,
    SMALL_SIZE_MAX,
    CopyBatch,
    CopyChunk,
    DropChunks,
    Inventory,
    ListBucket,
    SetAside,
    SourceChunk,
    Superseded,
    Survey,
    WrongVolume,
)
from ..operations import ContinueSnapshots, Drain, Outcome, Report, SetClock, decode_outcomes
from . import draining
from .actions import Action, Copy, Drop, Job, ListHeld, ProposeChange, PutAside, RepairEvent, RepairSettings
from .health import Health
from .merging import PartMerger
from .open_files import FreedChunk
from .reclaiming import RoomOutlook
from .repair import RepairPlanner
from .upgrading import FormatUpgrade

if TYPE_CHECKING:
    from .actor import Metadata

FIRST_SURVEY_S = 1.0
"""The timeout of a new leader's first survey. It is short, since queries about health wait for all first surveys."""

SURVEY_TIMEOUT_S = 5.0
LIST_TIMEOUT_S = 10.0
DROP_TIMEOUT_S = 30.0
COPY_TIMEOUT_S = 120.0
"""The timeout of a copy: enough for the largest chunk at half a megabyte a second."""

GATHER_S = 0.02
"""How long the copy of a small chunk waits for others to the same server: a few steps of a sweep."""

CLOCK_JUMP_NS = 10**8
"""The leader proposes a `SetClock` when the time of day has jumped by more than this."""

UNLINKED = "it is not linked any more"
"""The reason that is logged for a lost server that the topology no longer has."""

WORK_EVERY_S = 0.004
"""The pause between two steps of the planner's sweeps. A step takes a quarter as long; clients get the rest."""


class Work(Message[None]):
    """The metadata server's message to itself: let the repair planner check the next names."""


class Act(Message[None]):
    """The metadata server's message to itself: run the job `number` of the leadership with this `fence`."""

    fence: int
    number: int


class SurveyServer(msgspec.Struct, frozen=True):
    """A request of the leadership: ask a file server for its `Inventory`."""

    server: str


_Request: TypeAlias = SurveyServer | ListHeld | Drop | PutAside | Copy


class MetadataLeadership:
    """One term of office of a metadata server: owns the repair planner, and connects the planner to servers and log."""

    def __init__(self, actor: Metadata, stores: Mapping[str, Ref[Any]], settings: RepairSettings) -> None:
        superblock = actor.namespace.superblock
        self._actor = actor
        self._namespace = actor.namespace
        self._volume = superblock.volume
        self._copies = superblock.copies
        self.fence = superblock.fence
        """The index of this leadership's `Lead`, which no other leadership of the log has. It never changes."""
        self.planner = RepairPlanner(actor.namespace, list(stores), settings, actor.now_ns())
        self.upgrade = FormatUpgrade(actor, self._run_later)
        self.merger = PartMerger(actor, self._run_later, self._ref)
        self._is_over = False
        """Whether `end` was called. From then on the planner gets no answer of a file server."""

        # The file servers, by name.
        self._stores = dict(stores)
        """The servers that are linked now. The planner knows each of them, and also the servers that have left."""
        self._surveying: set[str] = set()
        """The servers with a survey that is queued or in flight. One survey at a time keeps the answers in order."""
        self._absent: set[str] = set()
        """The servers whose last survey failed because they were stopped, or because the connection was lost."""
        self.knowing_more: set[str] = set()
        """The servers that refused the last survey, because they know a later leader or a later state of the log.

        This is a subset of `_stores`, and has no server of `_absent`.
        """

        # The space that deletes have freed, and that the namespace does not know of yet.
        self._drop_count = 0
        """The number of deletes that are queued or in flight."""
        self._freed: set[str] = set()
        """The servers that have deleted chunks since their last survey was sent."""
        self._measuring: set[str] = set()
        """The servers whose survey in flight will show such space."""

        # The first round of surveys. Each server goes from `_unseen` to `_unreported` or past it, and never back.
        self._unseen = set(stores)
        """The servers whose first survey has not ended. This is a subset of `_stores`, and `relink` adds none."""
        self._unreported: set[str] = set()
        """The servers that answered their first survey, and whose `Report` is neither committed nor refused yet."""
        self.has_surveyed = not stores
        """Whether clients are served. It is true once `copies` servers were up or `_unseen` is empty, and stays true.

        The `Lead` has marked all servers as down, so a put before that time would find too few servers.
        """

        # The work in progress.
        self._jobs: dict[int, Job] = {}
        """The jobs that have not begun, by number. Exactly one timer `Act` is set for each."""
        self._number = 0
        """The number of the last job. No number is used twice."""
        self._outcomes: list[tuple[ProposeChange, Outcome]] = []
        """The planner's proposals that were just applied, with their outcomes. `on_events` follows, and empties it."""
        self._gathered: dict[tuple[str, str], list[Copy]] = {}
        """The copies of small chunks that wait for a batch, by server and reason. A job sends each list."""
        self._is_working = False
        """Whether a timer `Work` is set. A timer of an earlier leadership may clear it, which only adds steps."""
        self._is_continuing = False
        """Whether a `ContinueSnapshots` is in flight or has failed. No other one is proposed meanwhile."""
        self._has_failed_step = False
        """Whether that change has failed, which implies `_is_continuing`.

        Only `survey_all` clears both flags then, so a full disk causes one retry for each round of surveys.
        """

        # Times.
        self._since_ns = actor.now_ns()
        """The time at which this leadership began."""
        self._ticked_ns = self._since_ns
        """The time of the last `tick`. `health` uses it, since `Metadata.status` must not read the clock."""
        self._boot_wall_ns: int | None = None
        """The time of day minus the monotonic clock at the first look or the last jump. None before `AllowIds`."""

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        assert self._unseen <= self._stores.keys(), "only linked servers await their first survey"
        assert self._unseen.isdisjoint(self._unreported), "a server is reported only after its first survey"
        assert self.has_surveyed or self._unseen, "clients are served at the latest after the first surveys"
        assert self.knowing_more <= self._stores.keys(), "only a linked server can outdate the leader"
        assert self.knowing_more.isdisjoint(self._absent), "a server that has refused a survey is not absent"
        assert self._measuring <= self._surveying, "freed space is measured by a survey in flight"
        assert self._drop_count >= 0, "each delete ends only once"
        assert all(number <= self._number for number in self._jobs), "the number of a job is never used again"
        assert self._is_continuing or not self._has_failed_step, "a failed step of a snapshot holds back the next one"

    @property
    def knows_servers(self) -> bool:
        """Whether the first round of surveys and its reports have ended. It implies `has_surveyed`, and stays true."""
        return not self._unseen and not self._unreported

    def begin(self) -> None:
        """Mark the servers that are no longer linked as lost, and survey all linked servers."""
        table = self._actor.namespace.servers.table
        for name in [server.name for server in table if server.name not in self._stores]:
            self.do(self.planner.on_lost(name, UNLINKED, self._actor.now_ns()))
        self.survey_all()

    def end(self) -> None:
        """End the leadership, so that late answers are ignored. Another replica may lead by now."""
        self._is_over = True
        self.merger.end()

    def health(self) -> Health:
        """Return the state of the file servers, and the numbers of chunks that lack copies."""
        # A server with a survey in flight may be starting again, and so does not count as stopped.
        stopped = (self._absent & self._actor.ended) - self._surveying
        return self.planner.health(self._stores, stopped, self._ticked_ns)

    def want_room(self) -> RoomOutlook:
        """Free space for a client that has found none, and return what the client can hope for."""
        for name in sorted(self._freed.intersection(self._stores)):
            self.survey(name)
        is_freeing = bool(self._drop_count or self._measuring or self._freed.intersection(self._stores))
        return self.merger.want_room(is_freeing=is_freeing)

    # --- servers that come and go
    def relink(self, stores: Mapping[str, Ref[Any]]) -> None:
        """Take over the file servers of a changed topology: removed servers are lost, new servers are surveyed."""
        now_ns = self._actor.now_ns()
        before = self._stores
        self._stores = dict(stores)
        for name in before:
            if name not in stores:
                self._unseen.discard(name)
                self.knowing_more.discard(name)
                self.do(self.planner.on_lost(name, UNLINKED, now_ns))
        added = [name for name in stores if name not in before]
        for name in added:
            self.planner.add(name, now_ns)
        self.has_surveyed = self.has_surveyed or not self._unseen
        self.welcome(added)

    def may_go(self, going: Collection[str], coming: Collection[str]) -> ResizeVerdict:
        """Decide whether the file system can do without the `going` servers, if the `coming` servers are added."""
        return draining.may_go(self._actor.namespace, self.health(), going, coming)

    def let_go(self, going: Collection[str]) -> ResizeVerdict:
        """Drain the `going` servers. The verdict is `yes` when they are empty, and else shows the progress."""
        verdict, changes = draining.let_go(self._actor.namespace, self.health(), going)
        self._mark(changes)
        self.planner.hurry(going, self._actor.now_ns())
        self.tick()
        return verdict

    def welcome(self, coming: Collection[str]) -> ResizeVerdict:
        """Take the linked servers `coming` into service. The verdict is `yes` when all of them take files."""
        verdict, changes = draining.welcome(self._actor.namespace, self.health(), coming)
        self._mark(changes)
        self.planner.stay(coming)
        for name in coming:
            if name not in self.planner.up():
                self.survey(name)
        return verdict

    def _mark(self, changes: list[Drain]) -> None:
        """Propose changes that mark servers as leaving or staying, without waiting for the outcome."""
        if changes:  # after a failure, the next round of `zactor up` proposes the changes again
            self._actor.propose(encode(tuple(changes)), lambda _answer: None)

    # --- events from the actor
    def on_events(self, freed: list[FreedChunk]) -> None:
        """Tell the planner the effects of the last entries: first the freed chunks, then the outcomes of proposals."""
        now_ns = self._actor.now_ns()
        if freed:
            self.do(self.planner.on_freed(freed))
        outcomes = self._outcomes
        self._outcomes = []
        if outcomes:
            self.do(self.planner.on_outcomes(outcomes, now_ns))
        if self._namespace.lifetimes.unmerged:
            self.merger.wake()
        self._continue_snapshots()

    def _continue_snapshots(self) -> None:
        """Propose the next step of the folder snapshots, if any. Steps go one by one, so clients get their turns."""

        def tell(answer: bytes | Failure) -> None:
            self._has_failed_step = isinstance(answer, Failure)
            self._is_continuing = self._has_failed_step

        if self._namespace.folder_snapshots.is_busy and not self._is_continuing:
            self._is_continuing = True
            self._actor.propose(encode((ContinueSnapshots(),)), tell)

    def on_down(self, name: str, reason: str) -> None:
        """Tell the planner that a file server has ended, or cannot be reached."""
        self.do(self.planner.on_lost(name, reason, self._actor.now_ns(), has_ended=True))

    def survey_all(self) -> None:
        """Survey each linked server whose last survey has ended, and let the planner act on the time."""
        for name in self._stores:
            self.survey(name)
        self.tick()
        self.upgrade.ask()
        self._follow_time_of_day()
        self.merger.wake()
        self.merger.check_overdraft()
        if self._has_failed_step:
            self._has_failed_step = False
            self._is_continuing = False
        self._continue_snapshots()

    def survey(self, name: str) -> None:
        """Ask a server for its inventory, unless a survey of that server is in flight."""
        if name not in self._surveying:
            self._surveying.add(name)
            self._run_later(0.0, partial(self._send, SurveyServer(name)))

    def work(self) -> None:
        """Let the repair planner check the next files for chunks to copy or move, when the timer `Work` fires."""
        self._is_working = False
        self.tick()

    def tick(self) -> None:
        """Let the repair planner give up lost servers and go on with its scans, and begin the resulting actions."""
        self._ticked_ns = self._actor.now_ns()
        self.do(self.planner.tick(self._ticked_ns))

    # --- carrying out the planner's actions
    def do(self, actions: Iterable[Action]) -> None:
        """Begin the planner's actions in order, and set the timer `Work` if the planner has more names to check."""
        proposals = []
        for action in actions:
            if isinstance(action, RepairEvent):
                getattr(self._actor.log, action.level)(action.event, **action.fields)
            elif isinstance(action, ProposeChange):
                proposals.append(action)
            elif isinstance(action, Copy) and action.chunk.size <= SMALL_SIZE_MAX and action.sources:
                key = (action.server, action.because)
                if key not in self._gathered:
                    self._run_later(GATHER_S, partial(self._send_gathered, key))
                self._gathered.setdefault(key, []).append(action)
            else:
                if isinstance(action, Drop):
                    self._drop_count += 1
                self._run_later(0.0, partial(self._send, action))
        for start in range(0, len(proposals), BATCH_COUNT):
            self._propose(proposals[start : start + BATCH_COUNT])
        if self.planner.is_busy and not self._is_working:
            self._is_working = True
            self._actor.after(WORK_EVERY_S, Work())

    def _propose(self, actions: Sequence[ProposeChange]) -> None:
        """Propose changes in one entry of the log, and have the outcomes reported to the planner."""

        def tell(answer: bytes | Failure) -> None:
            self._unreported -= {each.change.server for each in actions if isinstance(each.change, Report)}
            if not isinstance(answer, Failure):  # the planner must first learn which chunks were freed
                self._outcomes += zip(actions, decode_outcomes(answer), strict=True)
            elif not isinstance(answer, NotLeader):  # without the lead, each further proposal would fail, too
                self.do(self.planner.on_outcomes([(each, answer) for each in actions], self._actor.now_ns()))

        self._actor.propose(encode(tuple([each.change for each in actions])), tell)

    def _follow_time_of_day(self) -> None:
        """Propose `SetClock` if the time of day has jumped, as after the computer has slept."""
        actor = self._actor
        if not actor.namespace.superblock.era:
            return
        wall_ns = actor.wall_ns()
        boot_wall_ns = wall_ns - actor.now_ns()
        if self._boot_wall_ns is None:
            self._boot_wall_ns = boot_wall_ns
        elif abs(boot_wall_ns - self._boot_wall_ns) > CLOCK_JUMP_NS:
            self._boot_wall_ns = boot_wall_ns
            # A failure is not retried: each new leader proposes a `SetClock` with its `Lead`.
            actor.propose(encode((SetClock(wall_ns),)), lambda _outcome: None)

    def _run_later(self, delay_s: float, job: Job) -> None:
        """Have a job run in a handler of its own, by the timer `Act`, unless the leadership ends first."""
        # A timer, unlike a tell, waits behind no client's mail, and inherits no caller's deadline.
        self._number += 1
        self._jobs[self._number] = job
        self._actor.after(delay_s, Act(fence=self.fence, number=self._number))

    async def act(self, number: int) -> None:
        """Run the job with this number."""
        await self._jobs.pop(number)()

    async def _send(self, request: _Request) -> None:
        """Send a request to its file server, and tell the planner the answer or the `Failure`."""
        message, timeout_s = self._message(request)
        server = self._ref(request.server)
        if isinstance(request, SurveyServer) and request.server in self._freed:
            self._freed.remove(request.server)
            self._measuring.add(request.server)
        try:
            if isinstance(request, Copy):
                transfer = Transfer((server,), request.chunk.chunk, request.chunk.size)
                answer = await TransferWatch(self._actor).ask(message, transfer, timeout_s)
            else:
                answer = await self._actor.ask(server, message, timeout_s=timeout_s)
        except Failure as error:
            answer = error
        if isinstance(request, SurveyServer):
            self._surveying.discard(request.server)
            self._measuring.discard(request.server)
        elif isinstance(request, Drop):
            self._drop_count -= 1
            self._freed.add(request.server)
        if not self._is_over:
            self.do(self._on_answer(request, answer))

    async def _send_gathered(self, key: tuple[str, str]) -> None:
        """Begin the gathered copies of small chunks to one server, in batches. A single copy goes as it is."""
        for batch in in_batches(self._gathered.pop(key), attrgetter("chunk.size"), READ_SIZE):
            self._run_later(0.0, partial(self._send_batch, batch) if len(batch) > 1 else partial(self._send, batch[0]))

    async def _send_batch(self, batch: Sequence[Copy]) -> None:
        """Let a server copy small chunks together. Each chunk that it leaves out gets a request of its own."""
        chunks = tuple([SourceChunk(each.chunk.chunk, each.chunk.size, each.chunk.crc, each.sources) for each in batch])
        transfer = Transfer((self._ref(batch[0].server),), chunks[0].chunk, sum(each.size for each in chunks))
        copied: set[int] = set()
        with suppress(Failure):
            copied = set(await TransferWatch(self._actor).ask(CopyBatch(chunks=chunks), transfer, COPY_TIMEOUT_S))
        if self._is_over:
            return
        for copy in batch:
            if copy.chunk.chunk not in copied:
                self._run_later(0.0, partial(self._send, copy))
        if done := [copy for copy in batch if copy.chunk.chunk in copied]:
            self.do(self.planner.on_copied(done, self._actor.now_ns()))

    def _ref(self, name: str) -> Ref[Any]:
        return self._stores.get(name) or Ref(name)  # the server may have left the link since the request was planned

    def _message(self, request: _Request) -> tuple[Message[Any], float]:
        """Return the message for a request, and the timeout in seconds."""
        volume = self._volume
        fence = self.fence
        match request:
            case SurveyServer():
                timeout_s = FIRST_SURVEY_S if request.server in self._unseen else SURVEY_TIMEOUT_S
                return self._survey_of(request.server), timeout_s
            case ListHeld():
                return ListBucket(volume=volume, bucket=request.bucket, after=request.after), LIST_TIMEOUT_S
            case Drop():
                return DropChunks(volume=volume, chunks=request.chunks, fence=fence), DROP_TIMEOUT_S
            case PutAside():
                return SetAside(volume=volume, chunks=request.chunks, fence=fence), DROP_TIMEOUT_S
            case Copy(chunk=chunk):
                sources = tuple(map(self._ref, request.sources))
                message = CopyChunk(chunk=chunk.chunk, size=chunk.size, crc=chunk.crc, sources=sources)
                return message, COPY_TIMEOUT_S

    def _survey_of(self, name: str) -> Survey:
        namespace = self._actor.namespace
        record = namespace.servers.record(name)
        # A file server refuses a new leader whose fence is not above every `index` that it was sent. A deposed leader
        # may have applied its successor's `Lead`, so its index would lock the successor out.
        is_deposed = namespace.superblock.fence != self.fence
        return Survey(
            volume=self._volume,
            fence=self.fence,
            store=0 if record is None else record.store,
            lacking=self.planner.lacking(name),
            index=0 if is_deposed else self._actor.applied,
            since_ns=self._since_ns,
        )

    def _on_answer(self, request: _Request, answer: Any) -> list[Action]:
        """Report an answer or a `Failure` to the planner, and return the planner's next actions."""
        planner = self.planner
        now_ns = self._actor.now_ns()
        match request:
            case SurveyServer():
                return self._on_survey(request.server, answer)
            case ListHeld():
                if isinstance(answer, Failure):  # the next survey finds out what is wrong with the server
                    return planner.on_list_failed(request)
                return planner.on_held(request, answer, now_ns)
            case Drop() | PutAside():
                if isinstance(answer, Failure):
                    event = "drop_failed" if isinstance(request, Drop) else "set_aside_failed"
                    self._actor.log.warning(
                        event, server=request.server, count=len(request.chunks), because=str(answer)
                    )
                return planner.on_dropped(request, now_ns)
            case Copy():
                if isinstance(answer, Failure):
                    return planner.on_copy_failed(request, answer, now_ns)
                return planner.on_copied([request], now_ns)

    def _on_survey(self, name: str, answer: Inventory | Failure) -> list[Action]:
        """Report the result of a survey to the planner, and note how far the first round of surveys has come."""
        planner = self.planner
        now_ns = self._actor.now_ns()
        if name not in self._stores:
            return []
        self._absent.discard(name)
        self.knowing_more.discard(name)
        if isinstance(answer, ActorStopped | ConnectionLost):
            self._absent.add(name)
        if isinstance(answer, Superseded):
            self.knowing_more.add(name)
        if isinstance(answer, WrongVolume | Superseded):
            actions = planner.on_refused(name, str(answer), now_ns)
        elif isinstance(answer, Failure):
            actions = planner.on_lost(name, str(answer), now_ns)
        else:
            actions = planner.on_inventory(name, answer, now_ns)
        changes = [each.change for each in actions if isinstance(each, ProposeChange)]
        if name in self._unseen and any(isinstance(change, Report) for change in changes):
            self._unreported.add(name)
        self._unseen.discard(name)
        self.has_surveyed = self.has_surveyed or not self._unseen or len(planner.up()) >= self._copies
        return actions
