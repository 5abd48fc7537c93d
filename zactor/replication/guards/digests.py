"""The digests of one member's state machine: when they are taken, and what they may cost.

Peers must take digests after the same command, and nobody tells them which. So a peer takes one whenever the time of
the log passes a multiple of its *period*, and one when no command has come for a while. Periods are powers of two, so
a slow peer and a fast peer still share every digest of the slow one.

A digest cannot be interrupted. So each is timed, and the next one waits until the cost is 1 % of the time that has
passed: half of that for periods, a quarter for quiet moments, a quarter for snapshots. A digest that takes so long that
an election might begin is not called again.

A typed machine reads its state for a digest. So each of its digests covers only the part that the log's time names, and
they may take up to 5 % of the time.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, TypeVar, cast

from msgspec.structs import replace

from zactor.context import ClusterClock
from zactor.message import Message
from zactor.replication.guards.comparing import Comparison, DigestReport, StateDigest
from zactor.replication.guards.fingerprints import MachineCode, fingerprint
from zactor.replication.guards.machine_guard import BUGS, MachineBug, Seal, class_of_machine
from zactor.replication.members.roster import Roster
from zactor.replication.requests.reads import NEVER_NS
from zactor.replication.requests.service import Service
from zactor.replication.statemachine import Adapter
from zactor.units import format_duration

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core

T = TypeVar("T")

PERIOD_NS_MIN = 1 << 30
"""The shortest period, about a second."""

PAUSES = {"period": 200, "quiet": 400, "snapshot": 400}
"""By occasion: the pause after a digest, as a multiple of its cost. 1/200 + 1/400 + 1/400 = 1 %."""

PERIOD_COSTS = 256
"""A period is at least this multiple of the cost. So the pause is over when the next period begins."""

PART_PAUSES = {"period": 16, "quiet": 20, "snapshot": 400}
PART_PERIOD_COSTS = 22
"""The same for a typed machine. A group is either busy or quiet, so those two occasions share their pause."""

SLOW_SHARE = 4
"""Two digests in a row that take this part of the election timeout are too slow; so is one that takes all of it."""

REPEAT_LOOKS = 8
"""Reports that have not changed are sent again after so many looks at the group: a heartbeat may be lost."""


class Digests:
    """Takes, exchanges and judges the digests of one member.

    `code` is the mark of the machine's code, or 0 without a machine. `source` is that of a user's own files, or 0.
    `too_slow` says why no more digests are taken. `untold` has the peers whose next heartbeat or reply should carry the
    reports. Others only read these fields, and pass the reports of peers to `comparison.hear`.

    Create this before the machine loads a snapshot or applies an entry: it times the digest of the empty machine.
    """

    def __init__(
        self,
        member: Member[Core],
        cell: Cell,
        service: Service,
        roster: Roster,
        code_of: Callable[[type], MachineCode] | None,
    ) -> None:
        self._member = member
        self._service = service
        self._roster = roster
        self._guard = service.sessions.guard
        self._clock = ClusterClock(cell)
        self._cell = cell
        machine = service.machine
        kind = class_of_machine(machine)
        self._is_typed = isinstance(machine, Adapter)
        self._pauses = PART_PAUSES if self._is_typed else PAUSES
        has_state = hasattr(machine, "snapshot")  # a copy of a shard keeps its rows elsewhere
        code = code_of(kind) if code_of and has_state else None
        self._is_on = code is not None
        self._is_shipped = code is not None and code.is_shipped
        self._cost_ns = 0
        self._was_slow = False
        self._paused_ns = dict.fromkeys(PAUSES, 0)  # by occasion: the end of the pause
        self._looks = 0
        self._looked_applied = 0
        self._told: tuple[DigestReport, ...] = ()
        self.too_slow = ""
        self.untold: set[str] = set()
        _, wanted = machine.definition_marks() if isinstance(machine, Adapter) else (0, 0)
        self.comparison = Comparison(member.own_name, 0 if code is None else self._recorded(code.mark), wanted)
        self.code = self.comparison.own.code
        self.source = 0 if code is None or code.is_shipped else self._recorded(code.source)
        if self._is_on:
            self._time_empty_machine()
            self._guard.check_restores_by(self._check_restored)
            service.call_each_period(self._on_period)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        counts = [each.applied for each in self.comparison.own.digests]
        assert counts == sorted(counts), "no digest is of an earlier state than the one before"
        assert max([self._looked_applied, *counts]) <= self._service.applied, "no digest is of a future state"
        assert self._is_on or not (counts or self.untold), "a member without digests takes none, and tells of none"
        assert not (self._is_shipped and self.too_slow), "the digests of zactor's own machines are never given up"

    def _recorded(self, value: T) -> T:
        """Return `value`, or in a replay the recorded one: a replay runs in another process, perhaps with a fix."""
        tap = self._cell.kernel.tap
        return value if tap is None else cast("T", tap.reading(self._cell, value))

    # --- taking digests
    def _time_empty_machine(self) -> None:
        """Find a digest that is always slow, before the member is in a group."""
        began_ns = self._clock.raw_ns()
        with suppress(*BUGS):  # some machines have no state before their first command
            self._guard.machine.digest()
        self._note_time(self._clock.raw_ns() - began_ns, is_sure=True)

    def _measure(self, part: int = 0) -> Seal | None:
        """Return the digest and the fingerprint of the present state or of a `part`, or None if there can be none."""
        if not self._is_on or self.too_slow or self._guard.halt is not None:
            return None
        clock = self._clock
        began_ns = clock.raw_ns()
        try:
            digest = self._guard.digest(part if self._is_typed else None)
        except MachineBug:  # the guard has reported it
            digest = None
        self._note_time(clock.raw_ns() - began_ns)
        is_stable = self._is_shipped or self._is_typed
        mark = None if digest is None or is_stable else fingerprint(self._guard.machine)
        digest, mark = self._recorded((digest, mark))
        self._cost_ns = clock.raw_ns() - began_ns
        return None if digest is None else Seal(self.code, digest, mark)

    def _note_time(self, took_ns: int, *, is_sure: bool = False) -> None:
        timeout_ns = self._member.election_timeout
        is_slow = took_ns > timeout_ns // (2 if self._is_typed else SLOW_SHARE) and not self._is_shipped
        once_ns_max = timeout_ns // 2 if is_sure else timeout_ns  # a single slow digest may be due to a busy computer
        if is_slow and (self._was_slow or took_ns > once_ns_max):
            took = format_duration(took_ns // 10**6 * 10**6)
            name = class_of_machine(self._guard.machine).__name__
            fix = (
                "raise election_timeout"
                if self._is_typed
                else "keep the digest up to date in apply, or raise election_timeout"
            )
            self.too_slow = f"{name}.digest took {took}, which may begin an election, so states are not compared; {fix}"
            self._member.log.warning("digest_too_slow", because=self.too_slow)
        self._was_slow = is_slow

    def _measure_for(self, occasion: str, part: int = 0) -> Seal | None:
        now_ns = self._member.now_ns()
        pause = "period" if self._is_typed and occasion == "quiet" else occasion
        if now_ns < self._paused_ns[pause]:
            return None
        measured = self._measure(part)
        self._paused_ns[pause] = now_ns + self._pauses[occasion] * self._cost_ns
        return measured

    def _take(self, occasion: str, index: int, time_ns: int) -> None:
        """Take a digest of the present state, unless it has all. The parts begin with that of the log's `time_ns`."""
        applied = self._service.applied
        count = Adapter.DIGEST_PARTS if self._is_typed else 1
        taken = [each.part for each in self.comparison.own.digests if each.applied == applied]
        parts = ((time_ns // PERIOD_NS_MIN + step) % count for step in range(count))
        part = next(parts if occasion == "period" else (each for each in parts if each not in taken), None)
        if not applied or part is None or part in taken:
            return
        if self.comparison.is_unstable or not self._roster.refs:
            return
        measured = self._measure_for(occasion, part)
        if measured is not None:
            self.comparison.add(StateDigest(applied, index, measured.digest, measured.fingerprint, part))

    def _on_period(self, index: int, time_ns: int) -> int:
        """Take a digest before the entry `index`, whose time begins a period. Return the start of the next period."""
        self._take("period", index - 1, time_ns)
        least_ns = (PART_PERIOD_COSTS if self._is_typed else PERIOD_COSTS) * self._cost_ns
        period_ns = max(PERIOD_NS_MIN, 1 << least_ns.bit_length())
        return NEVER_NS if self.too_slow else (time_ns // period_ns + 1) * period_ns

    def for_status(self) -> int:
        """Return the digest of the sessions and the machine, or 0 if the machine can give none."""
        is_large = self._is_typed and Adapter.DIGEST_PARTS * self._cost_ns > self._member.election_timeout // SLOW_SHARE
        if self.too_slow or is_large or self._guard.halt is not None:
            return 0
        try:
            return self._service.sessions.digest()
        except MachineBug:
            return 0

    # --- comparing with the peers
    def look(self, now_ns: int) -> None:
        """Twice a second: take a digest if no command has come, judge this peer, and let new reports be sent."""
        if not self._is_on:
            return
        service = self._service
        if service.applied == self._looked_applied:
            self._take("quiet", service.applied_index, service.time_ns)
        self._looked_applied = service.applied
        comparison = self.comparison
        was_unstable = comparison.is_unstable
        comparison.judge(self._roster.refs, now_ns)
        if comparison.is_unstable and not was_unstable:
            self._log_unstable("peers with equal attributes have different digests")
        self._looks += 1
        reports = self._reports()
        if reports != self._told or self._looks % REPEAT_LOOKS == 0:
            self._told = reports
            self.untold = set(self._roster.refs)

    def _reports(self) -> tuple[DigestReport, ...]:
        comparison = self.comparison
        leads = self._member.core.leadership is not None
        return (comparison.own, *comparison.others.values()) if leads else (comparison.own,)

    def nodes_by_code(self) -> dict[int, list[str]]:
        """At the leader: return the peers by the marks of their code, as far as they have reported one."""
        found: dict[int, list[str]] = {}
        for report in sorted(self._reports(), key=lambda each: each.node):
            if report.code:
                found.setdefault(report.code, []).append(report.node)
        return found

    def with_reports(self, heartbeat: Message[None], node: str) -> Message[None]:
        """Return a heartbeat, or a reply to one, with the reports for an `untold` peer."""
        self.untold.discard(node)
        return replace(heartbeat, digests=self._reports())  # type: ignore[type-var]

    def _log_unstable(self, finding: str) -> None:
        name = type(self._guard.machine).__name__
        fix = f"let {name}.digest depend on the state alone: not on hash(), nor on the order of a set"
        self._member.log.info("digest_unstable", because=f"{finding}, so states are not compared", fix=fix)

    # --- snapshots
    def seal(self, *, is_asked_for: bool) -> Seal | None:
        """Return the seal for a snapshot of the present state, or None if a digest would cost too much now."""
        return self._measure() if is_asked_for or self._is_shipped else self._measure_for("snapshot")

    def _check_restored(self, seal: Seal | None) -> None:
        """Halt the machine unless the restored state is known to be the saved one."""
        restored = self._measure()
        if seal is None or restored is None or seal.code != restored.code or seal.digest == restored.digest:
            return
        if seal.is_of_same_state(restored):
            self.comparison.give_up()
            self._log_unstable("a restored state has the saved attributes, and another digest")
            return
        finding = (
            "did not bring back the saved digest: snapshot or restore leaves something out, or digest depends on "
            "hash(), an order or a type that restore changes"
        )
        self._guard.halt_for(MachineBug(self._guard.machine, "restore", finding))
