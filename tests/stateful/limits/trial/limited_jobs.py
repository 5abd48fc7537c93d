"""The workers, the clients and the invariants of limits-trial.yaml.

The invariant sees what the called service would see: the start and the end of each function, by the true time.
"""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Mapping
from typing import Any, NamedTuple

from nodes.entities.limit.actor import SKEW_NS, StepLimiter
from zactor import (
    Actor,
    Attempt,
    CancelRun,
    Failure,
    GetResult,
    GetStatus,
    Keyed,
    Limit,
    Message,
    NoSuchEntity,
    Ref,
    Workflow,
    Workload,
    on,
    start_of,
)
from zactor.backoff import Backoff
from zactor.stateful.durable.export import pieces_of
from zactor.stateful.durable.messages import GetCopy
from zactor.stateful.limits.holder import SAMPLES_ENOUGH, PermitHolder
from zactor.stateful.limits.ledger import LedgerHolder
from zactor.stateful.limits.messages import GetLimitPause, PauseLimit, ResumeLimit
from zactor.stateful.limits.process import permits_of
from zactor.stateful.workflows.messages import EraseRun, RetryRun

SECOND_NS = 10**9
AT_ONCE = 3
AT_ONCE_EACH = 2
INTERVAL_NS = SECOND_NS // 4
INTERVAL_EACH_NS = SECOND_NS // 2
"""The numbers of the limit in limits-trial.yaml."""

TOLERANCE_NS = INTERVAL_NS // 4
"""How late a start may be. The error in the holder's estimate of the limit's clock adds to this."""

REST_S = 0.18

TIMEOUTS_S = Backoff(0.3, 2.4)
"""The timeouts of asks that fail in a row. With tiny bounds, a shard may commit only a few records in a second."""

PAUSED_KEYS = (None, "a")
"""The limit key that each of the first clients pauses. None is the whole limit."""

RUN_KEYS = 6
MAILS_MAX = 3


class Job(Message[None]):
    """A call that takes a while. Its first `failures` attempts fail; with two, the run is parked."""

    tenant: str
    priority: int
    takes_s: float
    failures: int
    timeout_s: float


class Mailed(Message[None]):
    """The end of a step of the mailer."""

    error: str = ""


class CountMails(Message[int], idempotent=True):
    """Asks the mailer for the number of its steps that have not ended."""


begun: list[tuple[str, float]] = []
"""The tenant and the seconds of each function that has begun since the invariant last looked."""

paused: dict[str | None, str] = {}
"""The pauses that hold, by limit key: each from the return of its pause until its operator begins to resume."""


def call_crm(tenant: str, takes_s: float, failures: int, attempt: Attempt) -> None:
    """Stand for the call of a service."""
    begun.append((tenant, takes_s))
    time.sleep(takes_s)
    if attempt.number <= failures:
        raise ConnectionError("the service is away")


def _options(crm: Limit, job: Job) -> dict[str, Any]:
    return {"limit": crm(job.tenant, priority=job.priority), "retries": 1, "pause_s": 0.1, "timeout_s": job.timeout_s}


class Enrich(Workflow):
    """Makes one call. A job that fails makes a second call beside it, which may still wait when the run is parked."""

    crm: Limit

    async def run(self, job: Job) -> None:
        """Make the calls."""
        steps = [self.step(call_crm, job.tenant, job.takes_s, job.failures, **_options(self.crm, job))]
        if job.failures:
            steps.append(self.step(call_crm, "slow", 0.1, 0, limit=self.crm("slow", priority=-1)))
        await self.gather(*steps)


class Mailer(Actor, durable=True):
    """Makes the same calls as the steps of a durable actor, in two threads."""

    crm: Limit
    thread_pool_size: int = 2

    def on_start(self) -> None:
        """Begin without steps."""
        self.unfinished = 0

    @on
    def mail(self, job: Job) -> None:
        """Make a call."""
        self.unfinished += 1
        self.step(call_crm, job.tenant, job.takes_s, job.failures, then=Mailed, **_options(self.crm, job))

    @on
    def mailed(self, _message: Mailed) -> None:
        """Count the end of a call."""
        self.unfinished -= 1

    @on
    def count_mails(self, _message: CountMails) -> int:
        """Say how many calls have not ended."""
        return self.unfinished


class Site(Workload):
    """Keeps a backlog of jobs on a few shared keys, and disturbs these jobs."""

    jobs: Keyed[Job | GetStatus | GetResult]
    mailer: Ref[Job | CountMails]
    last_client = "./limited_jobs.py:LastLook"

    async def run(self) -> None:
        """Look at a run or at the mailer, and act on what is there."""
        self.exports: dict[str, bytes] = {}
        self.failures: Counter[type] = Counter()
        self.pause_stage = "resume"
        self.pause_until_ns = 0
        while True:
            with contextlib.suppress(Failure):
                await self._operate()
            with contextlib.suppress(Failure):
                if self.rng.random() < 0.4:
                    await self._visit(self.jobs[str(self.rng.randrange(RUN_KEYS))])
                elif await self._do(self.mailer, CountMails()) < MAILS_MAX:
                    await self._do(self.mailer, self._job())
            await self._rest()

    async def _rest(self) -> None:
        """Wait for the result of a run meanwhile. The other asks are so short that all faults may miss them."""
        rest = self.sleep(REST_S)
        with contextlib.suppress(Failure):
            await self._do(self.jobs[str(self.rng.randrange(RUN_KEYS))], GetResult())
        await rest

    async def _operate(self) -> None:
        """Take the next step of a pause. A workload gets no link for built-in messages, so it names the limit."""
        if self.number >= len(PAUSED_KEYS) or self.now_ns() < self.pause_until_ns:
            return
        key = PAUSED_KEYS[self.number]
        if self.pause_stage == "resume":
            paused.pop(key, None)
            await self._ask(Ref("crm"), ResumeLimit(key=key))
            self.pause_stage = "pause"
            self.pause_until_ns = self.now_ns() + self.rng.randrange((12 if key is None else 3) * SECOND_NS)
        elif self.pause_stage == "pause":
            await self._ask(Ref("crm"), PauseLimit(key=key))
            self.pause_stage = "recall"
        elif not (await self._ask(Ref("crm"), GetLimitPause(key=key))).unrecalled:
            paused[key] = self.ref.name
            self.log.info("pause_holds")
            self.pause_stage = "resume"
            self.pause_until_ns = self.now_ns() + self.rng.randrange((2 if key is None else 6) * SECOND_NS)

    async def _ask(self, target: Ref[Any], message: Message[Any]) -> Any:
        """Ask with a timeout that grows while messages of this class fail. A `GetResult` only fills a rest."""
        kind = type(message)
        timeout_s = REST_S if kind is GetResult else TIMEOUTS_S.at(self.failures[kind])
        self.failures[kind] += 1
        answer = await self.ask(target, message, timeout_s)
        del self.failures[kind]
        return answer

    async def _visit(self, run: Ref[Any]) -> None:
        status = await self._do(run, GetStatus())
        lot = self.rng.random()
        if status is None or status.ended_ns:
            await self._do(run, start_of(self._job(), again=True))
        elif status.status == "parked":
            await self._do(run, RetryRun() if lot < 0.6 else EraseRun())
        elif lot < 0.3:
            done = await self._disturb(run, lot)
            if status.waits_for.startswith("limit"):
                self.log.info(f"waiter_{done}")

    async def _disturb(self, run: Ref[Any], lot: float) -> str:
        if lot < 0.06:
            await self._do(run, CancelRun())
            return "cancelled"
        if lot < 0.12:
            await self._do(run, EraseRun())
            return "erased"
        if run.name in self.exports:
            for piece in pieces_of(self.exports.pop(run.name)):
                await self._do(run, piece)
            return "restored"
        export = b""
        while (answer := await self._do(run, GetCopy(offset=len(export)))) is not None:
            piece, size = answer
            export += piece
            if len(export) == size:
                self.exports[run.name] = export
                break
        return "saved"

    def _job(self) -> Job:
        rng = self.rng
        return Job(
            tenant=rng.choice("aabc"),
            priority=rng.choice((0, 0, 1)),
            takes_s=rng.choice((0.05, 0.05, 1.5, 4.0)),
            failures=rng.choice((0,) * 8 + (1, 2)),
            timeout_s=rng.choice((60.0,) * 9 + (1.0,)),
        )

    async def _do(self, target: Ref[Any], message: Message[Any]) -> Any:
        is_read = isinstance(message, GetStatus | GetResult | CountMails)
        operation = self.invoke("read" if is_read else "write", key=target.name)
        try:
            answer = await self._ask(target, message)
        except NoSuchEntity:
            answer = None
        except Failure as failure:
            self.unknown(operation, failure)
            raise
        self.answered(operation)
        return answer


class _Call(NamedTuple):
    tenant: str
    began_ns: int
    ends_ns: int
    world: Any
    late_ns_max: int


class AttemptsKeepTheLimit:
    """No more functions run at once than the limit allows, the starts keep its rate, and none is in a pause."""

    is_local = True

    def __init__(self) -> None:
        self._calls: list[_Call] = []
        self._clock_offset_ns: int | None = None
        self._world: Any = None  # in which the limit last worked
        self._ahead_ns = 0  # of the wall clock of that world
        self._counted_from_ns = 0
        self._doubts_ns: dict[tuple[PermitHolder, int], int] = {}  # by holder and ticket
        begun.clear()
        paused.clear()

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Judge the functions that the last pass of a process has begun."""
        for actor in actors.values():
            if isinstance(actor, StepLimiter) and (limit := actor._cell.durable.shown_actor()) is not None:
                self._note_move(limit.clock_offset_ns, actor._cell.kernel.world)
        if not actors:
            return None
        world: Any = next(iter(actors.values()))._cell.kernel.world
        late_ns_max = TOLERANCE_NS + self._doubt_ns(world)
        while begun:
            tenant, takes_s = begun.pop(0)
            if operator := paused.get(None) or paused.get(tenant):
                return f"an attempt of the key {tenant} has begun in the pause of {operator}"
            now_ns = world.sim.now_ns
            self._calls.append(_Call(tenant, now_ns, now_ns + int(takes_s * SECOND_NS), world, late_ns_max))
            if found := _excess(self._calls, AT_ONCE, INTERVAL_NS, self._counted_from_ns):
                return found
            own = [each for each in self._calls if each.tenant == tenant]
            if found := _excess(own, AT_ONCE_EACH, INTERVAL_EACH_NS, self._counted_from_ns):
                return f"{found}, for the key {tenant}"
        return None

    def _doubt_ns(self, world: Any) -> int:
        """Return how well a process knew the limit's clock when it got its present permits.

        The manual allows one round trip and one disk write, so the fastest recent exchange bounds the result.
        """
        doubts_ns = [TOLERANCE_NS]
        for node in getattr(world.kernel, "node_permits", {}).values():
            for holder in node.holders.values():
                spans_ns = [each.highest_ns - each.lowest_ns for each in holder._clock._samples]
                doubt_ns = min(holder._clock._error_ns, *spans_ns) if len(spans_ns) >= SAMPLES_ENOUGH else 0
                for ticket in (*holder._granted, *holder._running):
                    doubts_ns.append(self._doubts_ns.setdefault((holder, ticket), doubt_ns))
        return max(doubts_ns)

    def _note_move(self, clock_offset_ns: int, world: Any) -> None:
        """Allow the manual's exception: a limit has moved to a computer whose clock is over 5 s ahead."""
        ahead_ns = world.wall_ns() - world.sim.now_ns
        if self._clock_offset_ns not in (None, clock_offset_ns) and ahead_ns > self._ahead_ns + SKEW_NS:
            self._counted_from_ns = world.sim.now_ns + SECOND_NS  # the permits from before the move still begin
        if clock_offset_ns != self._clock_offset_ns or world is self._world:
            self._clock_offset_ns = clock_offset_ns
            self._ahead_ns = ahead_ns
            self._world = world


def _excess(calls: list[_Call], at_once: int, interval_ns: int, counted_from_ns: int) -> str:
    now_ns = calls[-1].began_ns
    running = [each for each in calls if each.world.up and each.ends_ns > now_ns]
    if len(running) > at_once:
        return f"{len(running)} attempts run at once, in {', '.join(each.world.process for each in running)}"
    for gaps, earlier in enumerate(reversed(calls)):
        if earlier.began_ns < counted_from_ns:
            break
        if now_ns - earlier.began_ns < gaps * interval_ns - earlier.late_ns_max:
            return f"{gaps + 1} attempts began within {(now_ns - earlier.began_ns) / 1e6:.0f} ms"
    return ""


class NoPermitIsLost:
    """No step goes on waiting for a permit that the limit counts as delivered. A later crash would hide that loss."""

    is_local = True

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Compare the permits of a limit with the lines of their holders."""
        for actor in actors.values():
            if isinstance(actor, StepLimiter) and (limit := actor._cell.durable.shown_actor()) is not None:
                for holder in limit._ledger().holders.values():
                    if lost := _lost_tickets(holder, actor._cell.kernel.world.sim):
                        return f"{holder.row.holder} waits for the permits {lost}, which the limit has given long ago"
        return None


def _lost_tickets(holder: LedgerHolder, sim: Any) -> list[int]:
    origin = holder.row.origin
    world = sim.processes[origin.process]
    if not world.up or world.kernel.incarnation != origin.incarnation:
        return []
    (own,) = permits_of(world.kernel.cells[origin.actor]).holders.values()
    if own._last is None or own._last.session != holder.row.session:
        return []
    delivered = (each.id for each in holder.permits.values() if 0 < each.told_in < holder.row.number)
    return [ticket for ticket in delivered if ticket in own._lines.waiters]


def all_jobs_have_ended(actors: Mapping[str, Actor]) -> str | None:
    """Each step of the mailer has ended, and the limit has all permits back."""
    seen = set()
    for name, actor in actors.items():
        if (runtime := actor._cell.durable) is None:
            continue
        about = runtime.about()
        if "limit" in about:
            seen.add("limit")
            if any(about["limit"].values()):
                return f"{name} still has {about['limit']}"
        elif isinstance(actor, Mailer):
            seen.add("mailer")
            if actor.unfinished > about["set_aside"]:
                return f"{actor.unfinished} steps of the mailer have not ended"
    return None if len(seen) == 2 else "the limit or the mailer does not run"


class LastLook(Site):
    """Waits until each run has ended, or is parked for the error of its step."""

    async def run(self) -> None:
        """End the pauses, and ask each run until it no longer runs."""
        paused.clear()
        self.failures = Counter()
        limit_keys = list(PAUSED_KEYS)
        while limit_keys:
            with contextlib.suppress(Failure):
                await self.ask(Ref("crm"), ResumeLimit(key=limit_keys[-1]))
                limit_keys.pop()
            await self.sleep(0.1)
        for key in range(RUN_KEYS):
            while not await self._is_over(self.jobs[str(key)]):
                await self.sleep(1.0)

    async def _is_over(self, run: Ref[Any]) -> bool:
        try:
            status = await self._do(run, GetStatus())
        except Failure:
            return False
        if status is not None and not status.error.startswith(("ConnectionError", "TimeoutError")) and status.error:
            self.bad_answer(f"{run.name} is parked: {status.error}")
        return status is None or status.status != "running"
