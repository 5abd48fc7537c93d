"""The placement of one process: starts the copies, and creates and removes copies as the shards' leaders want.

Copies must move when processes come and go. A coordinator that plans the moves would need copies and elections of its
own, and could act on an outdated view. So there is none. The processes exchange `reports`, each computes the same
`layout`, and each leader steers its own group.

All work follows a change: once the layout is reached, only `heartbeats` has a timer here. Read `_review` first.
"""

from __future__ import annotations

from functools import partial
from typing import ClassVar

from zactor.actor import Actor, Down, Up, on
from zactor.errors import Refused
from zactor.message import Envelope, Message, Ref
from zactor.replication.consensus.laggards import OUTRUN
from zactor.replication.consensus.routine_log import RoutineLog
from zactor.replication.members.resizing import LetGo, MayGo, ResizeVerdict, StepAside, Welcome
from zactor.stateful.entities.copies import Beginning, DescribeShards, DrainProcesses, RecoverShards, ShardStatus
from zactor.stateful.entities.store import ShardRuntime, runtime_of, wake
from zactor.stateful.erasing.messages import CheckPurge, OpenReserve, PurgeProgress, PurgeRecordings

from .census import Census, number_in
from .copy import ContinueAlone, ReviewCopy, ShardCopy
from .exchange import ReportExchange
from .founder import NodeFounder
from .founding import (
    is_all_lost,
    obstacle,
)
from .heartbeats import SendHeartbeats, SharedHeartbeat, SharedHeartbeats, StayAwake
from .intake import SnapshotIntake
from .notes import new_token
from .orders import LocalCopies
from .pacing import CommitPacer
from .placement_file import PlacementFile, WriteMemory
from .purges import CatchUpOnPurge, ProcessPurges
from .reclaiming import Reclaimer, ResizeReserve
from .recovery import plan_recovery
from .reports import ExchangeReports, ForgetLoss, GoOnAlone, ProcessReport
from .reserve import DiskReserve
from .resizing import NodeResizing
from .reviews import ReviewPlacement, ReviewSchedule
from .roster import CopyAddresses
from .statuses import describe, status_of
from .troubles import ShardTroubles, why_closed


class ShardPlacement(Actor):
    """Places the shards of a keyed node, or of a node with copies. zactor starts it; a topology does not name it."""

    turn_messages: ClassVar[int] = 1_024

    async def on_start(self) -> None:
        """Read the file, and start the copies. Raises `UserError` if the node was stored with other shards."""
        runtime = self.find_runtime()
        sharding = runtime.sharding
        self.runtime: ShardRuntime = runtime
        self.file = PlacementFile(self, runtime, RoutineLog(self._cell))
        await self.file.open()
        me = number_in(runtime.name)
        zones = self.file.memory.zones | {me: sharding.zone}
        census = Census(runtime.node, me, sharding.shards, sharding.repair_after_ns, zones)
        self.census = census
        self.reviews = ReviewSchedule(self, census, self.file)
        reserve = DiskReserve(self._cell, self.disk, runtime.snapshot_bytes)
        await reserve.open()
        self.reclaimer = Reclaimer(self, self._cell, runtime, reserve)
        self.purges = ProcessPurges(self, self._cell, runtime.node, self.file, self.reviews, self.reclaimer)
        await self.purges.open()
        self.addresses = CopyAddresses(census)
        self.heartbeats = SharedHeartbeats(self, census)
        self.intake = SnapshotIntake()
        self.pacer = CommitPacer(self._cell.kernel)
        self.troubles = ShardTroubles(census, runtime.troubles)
        self._copies = LocalCopies(self, census)
        self._exchange = ReportExchange(self, census, self.reviews, self.hear)
        self._founder = NodeFounder(
            census, self.file, self.reviews, self._copies, partial(new_token, self), self._report
        )
        self._resizing = NodeResizing(
            self, census, self.file, self.reviews, self._exchange, self._review, self._refresh
        )
        self._watched: set[str] = set()  # the names of the other processes
        self._start = new_token(self)
        self._serial = 0  # of the last report
        self._known: object = None  # the gist of the census at the last review
        self._follow_instances()
        self._report()
        self.reviews.begin_start()
        runtime.on_instances(lambda: wake(self, self._follow_instances) if self._cell is not None else None)
        for shard in range(sharding.shards):
            self._spawn(shard)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        if self._cell is None or self._cell.state != "ready":
            return
        census = self.census
        memory = self.file.memory
        report = census.reports[census.me]
        assert memory.genesis or not memory.is_open, "an open node has a genesis"
        assert memory.is_open or not report.is_open, "a report never says more than the file"
        assert not (report.opens and report.is_open), "a founder asks for the opening only until it is done"
        assert self.file.is_running or not report.may_found, (
            "a process offers to found groups once it has read its folders"
        )
        assert not (self._founder.undoes and memory.is_open), "the copies of an open node are never undone"
        assert self._watched == set(census.names.values()) - {self.runtime.name}, "each other process is watched"
        assert self.file.drained <= census.names.keys(), "a drain ends when its process leaves the topology"
        for copy in self._copies.living().values():
            if copy.replica.store is not None:
                assert memory.is_open, "no shard runs before the founding of its node is final"
                assert copy.pilot is not None, "the group of a running shard is steered"
        if self.file.is_running:
            assert len(self._copies.enrolled) == census.shards, (
                "a placement acts only when all copies have read their folders"
            )
            assert self.file.setback is None, "a setback is removed when all copies have noted it"
            self.reviews.assert_timer()
            assert report.wanted == census.wanted, "the report has the layout that this process follows"

    def find_runtime(self) -> ShardRuntime:
        """Return the runtime of the entities in this process."""
        return runtime_of(self)

    def _spawn(self, shard: int) -> None:
        self.watch(self.spawn(ShardCopy, str(shard), shard=shard))

    def enrol(self, copy: ShardCopy) -> None:
        """Note that a copy has read its folder. The copy calls this in its own turn."""
        self._copies.enrol(copy)
        self.reviews.note_change()

    # --- the other processes
    def _follow_instances(self) -> None:
        self.census.set_instances([*self.runtime.instances(), self.runtime.name], self.now_ns())
        others = set(self.census.names.values()) - {self.runtime.name}
        for name in sorted(self._watched - others):
            self.unwatch(Ref(name))
        for name in sorted(others - self._watched):
            self._exchange.forget(number_in(name))
            self.watch(Ref(name))
        self._watched = others
        self.reviews.review_after_turn()
        self.file.end_drains(self.file.drained - self.census.names.keys())
        self.addresses.forget()

    @on
    def down(self, message: Down) -> None:
        """Note that a process is down, or start the next actor for a shard."""
        name = message.ref.name
        if name in self._watched:
            self.census.on_down(number_in(name), self.now_ns())
            self.reviews.review_after_turn(ends_rest=True)  # the copies here may have lost their leaders
        elif name.startswith(f"{self.ref.name}/"):
            shard = int(name.removeprefix(f"{self.ref.name}/"))
            if message.final:
                self.unwatch(message.ref)
                self._spawn(shard)
        self.reviews.review_after_turn()

    @on
    def up(self, message: Up) -> None:
        """Greet a process that is back. The process counts again after its first report."""
        if message.ref.name in self._watched:
            self.census.on_up(number_in(message.ref.name))
            self._exchange.forget(number_in(message.ref.name))
            self.reviews.review_after_turn()

    @on
    def exchange_reports(self, message: ExchangeReports) -> ProcessReport:
        """Take the report of another process, and answer with ours. Raises `Refused` during the start."""
        self.hear(message.report)
        self._check_running()
        return self._report() if message.is_fresh else self.census.reports[self.census.me]

    @on
    def heartbeat(self, message: SharedHeartbeat | StayAwake | SendHeartbeats) -> None:
        """Keep the sleeping groups alive."""
        if isinstance(message, SharedHeartbeat):
            self.heartbeats.on_heartbeat(message)
        elif isinstance(message, StayAwake):
            self.heartbeats.on_stay_awake(message)
        else:
            self.heartbeats.on_timer()

    def hear(self, report: ProcessReport) -> None:
        """Take the report of another process."""
        census = self.census
        memory = self.file.memory
        name = census.name(report.number)
        before = None if self.reviews.is_changed else census.gist
        if report.shards != memory.shards:
            census.on_stranger(report.number, f"{name} has {report.shards} shards, not {memory.shards}", self.now_ns())
        elif report.is_open and memory.is_open and report.genesis != memory.genesis:
            because = f"the folders of {name} and {self.runtime.name} belong to different nodes; remove the wrong one"
            census.on_stranger(report.number, because, self.now_ns())
        else:
            census.hear(report)
            self.purges.hear(report.purged)
        if not self.reviews.is_changed and census.gist != before:
            self.reviews.review_after_turn()

    def _report(self) -> ProcessReport:
        """Make a new report of this process, and note whether the others must hear of a change."""
        runtime = self.runtime
        census = self.census
        memory = self.file.memory
        last = census.reports.get(census.me)
        held = dict(last.held) if last else {}  # a shard whose actor restarts keeps its last summary
        for shard, copy in self._copies.living().items():
            if (summary := copy.summary()) is None:
                held.pop(shard, None)
            else:
                held[shard] = summary
        self._serial += 1
        report = ProcessReport(
            number=census.me,
            start=self._start,
            serial=self._serial,
            zones=dict(census.zones),
            version=runtime.version,
            shards=memory.shards,
            copies=runtime.sharding.copies,
            genesis=memory.genesis,
            is_open=memory.is_open,
            opens=self._founder.opens and not memory.is_open,
            is_lost=memory.is_lost,
            is_leaving=census.me in census.leaving,
            is_aside=self.reviews.is_waiting("aside"),
            held=held,
            received=self.intake.received_size,
            drained=memory.drained,
            given_up=census.give_up(self.now_ns()),
            wanted=census.wanted,
            purged=self.purges.stamp,
            may_sleep=True,
            may_found=self._founder.may_found,
            founders=self._founder.plan,
            founded=self._founder.founded,
        )
        if census.hear_own(report):
            self.reviews.review_after_turn()
        return report

    # --- the review
    @on
    def review_placement(self, message: ReviewPlacement) -> None:  # noqa: ARG002
        """Review everything, since a time has passed."""
        self.reviews.on_timer()

    def on_turn_end(self) -> None:
        """Review the node once for all changes of this turn."""
        if not self.reviews.is_changed:
            return
        now_ns = self.now_ns()
        if not self.file.is_running:
            if len(self._copies.enrolled) == self.census.shards:
                self.file.end_start(self.census.zones)
        elif self.reviews.is_due(now_ns):
            self._review()

    def _review(self) -> None:
        """Report, compute the layout, and let each copy follow the census."""
        census = self.census
        now_ns = self.now_ns()
        self._expire(now_ns)
        report = self._report()
        census.lay_out(now_ns)
        if report.wanted != census.wanted:  # the layout needs our report, and our report carries the layout
            self._report()
        copies = self._copies.living()
        self._founder.take_step(copies)
        known = (census.gist, self.reviews.is_informed, _wary(copies))
        is_news = known != self._known
        self._known = known
        is_going = census.me in census.going
        for shard, copy in copies.items():
            if not copy.folder.is_busy and self.file.memory.genesis and not self._founder.undoes:
                self._copies.follow_leader(shard, copy, is_going=is_going)
            if is_news and copy.wants_review:
                self.tell(copy.ref, ReviewCopy())
        self._exchange.send(now_ns)
        self.reclaimer.review()
        if is_news:
            self.troubles.renew()
        self.reviews.end_review(now_ns, [*self._exchange.retry_ns.values(), census.next_repair_ns(now_ns)])

    def _expire(self, now_ns: int) -> None:
        for what in self.reviews.expire(now_ns):
            if what == "leaving":
                self.census.end_emptying(self.census.leaving)
            elif what == "failed":
                self._founder.on_patience_over()
        if not self.census.leaving:
            self.reviews.end_wait("leaving")

    @on(interleave=True)
    async def write_memory(self, message: WriteMemory) -> None:
        """Write the file, and report what it says now."""
        is_written = await self.file.write(message.memory)
        if is_written:
            self._report()
        self.reviews.review_after_turn(ends_rest=is_written)

    # --- what others may see
    @property
    def beginning(self) -> Beginning:
        """How far the node has come since this process started."""
        if not self.file.is_running:
            return "in progress"
        if self.file.memory.is_open:
            return "done"
        return "held up" if obstacle(self.census) else "in progress"

    def status(self) -> str:
        """Show the number of copies here, and a line for each shard led here that lags or moves."""
        if not self.file.is_running:
            return "reads its copies"
        lags = {}
        for shard, copy in self._copies.living().items():
            report = copy.summary()
            if report is not None and report.leader is not None:
                lags[shard] = report.leader.lags
        return status_of(self.census, lags)

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:  # noqa: ARG002
        """Name the shards that are stopped, that one more loss would stop, that move, or that are damaged here."""
        copies = self._copies.living()
        found = self.troubles.warnings(_wary(copies))
        behind = []
        for shard, copy in copies.items():
            if damage := copy.condition.damage(copy.block_damage.warning):
                found.setdefault("state_damaged", f"shard {shard}: {damage}")
            if copy.has_group:
                laggards = copy.parts.laggards.behind
                behind += [f"shard {shard}: {process} {lack}" for process, lack in laggards.items()]
                if copy.condition.oversize:
                    found.setdefault("shard_too_large", copy.condition.oversize)
        if behind:
            found["member_behind"] = max(behind, key=lambda text: OUTRUN in text)
        if self.reviews.is_waiting("starting") and "state_outdated" in found:
            found["starting"] = found.pop("state_outdated")
        return found

    def _check_running(self) -> None:
        if not self.file.is_running:
            raise Refused(f"{self.runtime.name} is still loading its shards from disk")

    async def _refresh(self) -> None:
        self._check_running()
        self._report()
        await self._exchange.refresh()
        self._report()

    @on(interleave=True)
    async def describe_shards(self, message: DescribeShards) -> tuple[ShardStatus, ...]:  # noqa: ARG002
        """Return the status of all shards. Raises `Refused` during the start."""
        await self._refresh()
        return tuple([describe(self.census, shard) for shard in range(self.census.shards)])

    # --- `up` and `restart`
    @on
    def may_go(self, message: MayGo, envelope: Envelope) -> ResizeVerdict:
        """Say whether processes can be emptied."""
        return self._resizing.may_go(message, envelope.sender)

    @on(interleave=True)
    async def let_go(self, message: LetGo) -> ResizeVerdict:
        """Move all copies away from these processes."""
        return await self._resizing.let_go(message)

    @on(interleave=True)
    async def drain_processes(self, message: DrainProcesses) -> ResizeVerdict:
        """Keep all copies away from these processes. The remaining processes remember the drain."""
        return await self._resizing.drain_processes(message)

    @on(interleave=True)
    async def welcome(self, message: Welcome) -> ResizeVerdict:
        """Give these processes their share of the copies."""
        return await self._resizing.welcome(message)

    @on(interleave=True)
    async def step_aside(self, message: StepAside, envelope: Envelope) -> ResizeVerdict:
        """Hand over the shards that this process leads, before a restart."""
        return await self._resizing.step_aside(message, envelope.sender)

    # --- erased entities
    @on(interleave=True)
    async def reclaim(self, message: OpenReserve | ResizeReserve | CatchUpOnPurge) -> None:
        """Change the reserve, or make up for a purge, beside all other work."""
        if isinstance(message, OpenReserve):
            await self.reclaimer.open_reserve(message)
        elif isinstance(message, ResizeReserve):
            await self.reclaimer.resize_reserve()
        else:
            await self.purges.catch_up(message)

    @on(interleave=True)
    async def purge(self, message: CheckPurge | PurgeRecordings) -> PurgeProgress:
        """Answer the caller of a purge."""
        return await self.purges.serve(message)

    # --- when a majority is gone for good
    @on(interleave=True)
    async def recover_shards(self, message: RecoverShards) -> tuple[str, ...]:
        """Let each shard without a majority go on from one copy. Raises `Refused`."""
        await self._refresh()
        census = self.census
        orders: list[tuple[int, Message[None]]]
        if self.file.memory.is_open:
            plan = plan_recovery(census, self.wall_ns(), may_be_empty=message.may_be_empty)
            lines = [each.line for each in plan] or [f"each shard of {census.node} has a majority; nothing to do"]
            orders = [(each.process, each.order) for each in plan]
        elif is_all_lost(census) and message.may_be_empty and not census.silent_ns:
            lines = [f"{census.node} begins empty"]
            orders = [(number, ForgetLoss()) for number in census.present]
        else:
            raise Refused(why_closed(census))
        if message.is_dry:
            return tuple(lines)
        for number, order in orders:
            await self.ask(self._exchange.ref(number), order)
        return tuple(lines)

    @on
    def go_on_alone(self, message: GoOnAlone) -> None:
        """Make a copy the only member of a new lineage. Raises `Refused`."""
        copy = self._copies.living().get(message.shard)
        if copy is None or copy.folder.is_busy:
            raise Refused(f"shard {message.shard} is busy in {self.runtime.name}; run the command again")
        self._copies.order(copy, ContinueAlone(lineage=message.lineage))

    @on
    def forget_loss(self, message: ForgetLoss) -> None:  # noqa: ARG002
        """Let the node be founded again."""
        self._founder.forget_loss()
        self.reviews.review_after_turn()


def _wary(copies: dict[int, ShardCopy]) -> list[int]:
    """Return the shards whose copies have not caught up since their start."""
    return [shard for shard, copy in copies.items() if copy.candidacy.is_wary]
