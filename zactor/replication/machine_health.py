"""The troubles of one member's state machine, as sentences for an operator: a halt, a difference, and lesser bugs.

A member whose machine has halted still stores entries and votes, so the others go on if the bug was local. But it never
leads, and it takes no snapshot. Its log keeps all entries, and corrected code applies them after a restart.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from .comparing import Difference
from .machine_guard import MachineBug
from .sessions import count_commands
from .snapshot_transfer import JOURNAL_SIZE_MAX

if TYPE_CHECKING:
    from .member import Member
    from .protocols import Core

LOG_PAUSE_NS = 10 * 10**9
"""The time between two log events about bugs in one method. Each client may repeat a query that fails."""

_REFUSE = "answers with a refusal, and does not raise"
_CORRECTIONS = {"apply": _REFUSE, "restore": "brings back all that snapshot has written"}


class MachineHealth:
    """Logs the bugs of one member's machine, and keeps a member with a halted machine from leading."""

    def __init__(self, member: Member[Core]) -> None:
        self._member = member
        self._parts = member._member_parts
        self._guard = self._parts.log_service.sessions.guard
        self._guard.on_bug = self._on_bug
        self._logged_ns: dict[str, int] = {}  # by method
        self._place = ""  # the entry at which the machine has halted
        self._difference: Difference | None = None  # as last logged

    # --- bugs
    def _on_bug(self, bug: MachineBug) -> None:
        member = self._member
        if bug is self._guard.halt:
            if bug.method == "restore":
                self._log_halt(bug)
            return  # `on_halt` follows, and knows the entry
        member.count("machine_failures")
        now_ns = member.now_ns()
        if bug.method not in self._logged_ns or now_ns - self._logged_ns[bug.method] >= LOG_PAUSE_NS:
            self._logged_ns[bug.method] = now_ns
            member.log.error("machine_failed", method=bug.method, because=str(bug), **_traced(bug))

    def on_halt(self, bug: MachineBug, index: int, records: Sequence[bytes]) -> None:
        """Note that the machine has halted within the entry `index`, which has these records."""
        first = self._member.applied + 1
        last = self._member.applied + count_commands(records)
        commands = f"command {first}" if first >= last else f"commands {first} to {last}"
        self._place = f"entry {index} ({commands})"
        self._log_halt(bug)

    def _log_halt(self, bug: MachineBug) -> None:
        at = self._place or "a snapshot"
        self._member.log.error("machine_halted", at=at, because=str(bug), fix=self._way_on(bug), **_traced(bug))

    def _way_on(self, bug: MachineBug) -> str:
        does = _CORRECTIONS.get(bug.method, "does not raise")
        if bug.method == "apply" and not bug.trace:
            does = "answers each entry with bytes, if only with a refusal"
        group = self._member.own_name.partition("/")[0]
        return f"correct the code so that {bug.method} {does}; then call: zactor restart {group}"

    def keep_from_leading(self, core: Core) -> bool:
        """Let a member with a halted machine step down. Return whether it was leading."""
        if core.leadership is None:
            return False
        core.follow("", because="its state machine has halted", rule="a half changed state answers nobody")
        return True

    def look(self, now_ns: int) -> None:
        """Twice a second: compare the state with that of the peers, and log a change of the verdict."""
        parts = self._parts
        log = self._member.log
        parts.digests.look(now_ns)
        difference = parts.digests.comparison.difference
        if difference is not None and self._difference is None:
            log.error(
                "state_differs",
                first_index=difference.first_index,
                last_index=difference.last_index,
                others=difference.others,
                because=self._describe(difference),
            )
        elif difference is None and self._difference is not None:
            log.info("state_differs_no_more", because="its digest is that of most peers, or none can be compared")
        self._difference = difference
        if self._guard.halt is not None:
            self._look_while_halted()

    def _look_while_halted(self) -> None:
        member = self._member
        parts = self._parts
        if member.core.leader and not parts.group_health.hears_leader:  # the core gets no ticks, and cannot notice
            member.core.follow("", because="the leader is silent", rule="a half changed state does not run for leader")
        if parts.log_files.grown > JOURNAL_SIZE_MAX and parts.lineage_guard.current is not None:
            parts.lineage_guard.current = None  # the log is in memory, too, and no snapshot will shorten it
            member.log.error("log_closed", because="its state machine has halted, and its log has reached its limit")

    # --- for operators
    @property
    def trouble(self) -> str:
        """The reason why this member's state cannot be trusted, with the way on; else ""."""
        bug = self._guard.halt
        if bug is not None:
            return f"{self._halted(bug)}. No entry is skipped: {self._way_on(bug)}"
        if self._difference is not None:
            return self._describe(self._difference)
        return self._parts.digests.snapshot_doubt

    @property
    def state(self) -> str:
        """One word for the `trouble`: "halted", "differs" or ""."""
        if self._guard.halt is not None:
            return "halted"
        return "differs" if self.trouble else ""

    def _halted(self, bug: MachineBug) -> str:
        place = self._place or f"the snapshot up to entry {self._member.applied_index}"
        return f"it has halted at {place}: {bug}"

    def _describe(self, difference: Difference) -> str:
        others = ", ".join(difference.others)
        tie = " (no state has a majority)" if difference.is_tie else ""
        entries = f"between entries {difference.first_index} and {difference.last_index}"
        command = f"zactor {self._parts.log_files.writer.lower()} repair {self._member.own_name}"
        return f"its state differs from that of {others}{tie}; that began {entries}; take the leader's by: {command}"

    def warnings(self) -> dict[str, str]:
        """Return the early warnings about the machine."""
        bug = self._guard.halt
        if bug is not None:  # a warning is cut short, so the way on comes before the error
            place, _, error = self._halted(bug).partition(": ")
            return {"machine_halted": f"{place}; correct the code, and restart the peers: {error}"}
        found = {"state_differs": self.trouble} if self.trouble else {}
        if self._guard.bugs:
            found["machine_failed"] = "; ".join(map(str, self._guard.bugs.values()))
        if self._parts.digests.too_slow:
            found["digest_too_slow"] = self._parts.digests.too_slow
        return found


def _traced(bug: MachineBug) -> dict[str, str]:
    return {"traceback": bug.trace} if bug.trace else {}
