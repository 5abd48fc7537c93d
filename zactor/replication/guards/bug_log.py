"""The bugs of one member's state machine, which `machine_guard.py` finds: their log events, and their texts."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from zactor.account.plugin_bugs import note_bug
from zactor.replication.guards.machine_guard import MachineBug
from zactor.replication.members.identity import without_number
from zactor.replication.requests.session_records import count_commands

if TYPE_CHECKING:
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core

LOG_PAUSE_NS = 10 * 10**9
"""The time between two log events about bugs in one method. Each client may repeat a query that fails."""

_REFUSE = "answers with a refusal, and does not raise"
_CORRECTIONS = {"apply": _REFUSE, "restore": "brings back all that snapshot has written"}


class MachineBugLog:
    """Logs the bugs of one machine, and says where the machine has halted.

    A member whose machine has halted still stores entries and votes, so the others go on if the bug was local. But it
    never leads, and it takes no snapshot. Its log keeps all entries, and corrected code applies them after a restart.
    """

    def __init__(self, member: Member[Core]) -> None:
        self._member = member
        self._logged_ns: dict[str, int] = {}  # by method
        self._halt: MachineBug | None = None
        self._place = ""  # the entry at which the machine has halted
        self.is_simulated = False
        """The simulator has made `restore` fail, so the halt is no bug."""

    def on_bug(self, bug: MachineBug, has_halted: bool) -> None:
        """Log a bug. For a halt within an entry, `on_halt` has to follow, which knows the entry."""
        member = self._member
        if not self.is_simulated:
            note_bug(member, bug.method, bug.__cause__ or bug)
        if has_halted:
            self._halt = bug
            if bug.method == "restore":
                self._log_halt(bug)
            return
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
        self.on_halt_at(bug, f"entry {index} ({commands})")

    def on_halt_at(self, bug: MachineBug, place: str) -> None:
        """Note that the machine has halted at a place, such as an entry."""
        self._place = place
        self._log_halt(bug)

    def _log_halt(self, bug: MachineBug) -> None:
        at = self._place or "a snapshot"
        self._member.log.error("machine_halted", at=at, because=str(bug), fix=self._way_on(bug), **_traced(bug))

    def _way_on(self, bug: MachineBug) -> str:
        if bug.way_on:
            return bug.way_on
        does = _CORRECTIONS.get(bug.method, "does not raise")
        if bug.method == "apply" and not bug.trace:
            does = "answers each entry with bytes, if only with a refusal"
        group = without_number(self._member.own_name)
        return f"correct the code so that {bug.method} {does}; then call: zactor restart {group}"

    @property
    def trouble(self) -> str:
        """The halt of the machine, with the way on; "" if the machine has not halted."""
        bug = self._halt
        return "" if bug is None else f"{self._where}: {bug}. No entry is skipped: {self._way_on(bug)}"

    @property
    def warning(self) -> str:
        """The halt as an early warning, or "". A warning is cut short, so the way on comes before the error."""
        bug = self._halt
        if bug is None:
            return ""
        advice = "go back to the former code" if bug.way_on else "correct the code, and restart the peers"
        return f"{self._where}; {advice}: {bug}"

    @property
    def _where(self) -> str:
        place = self._place or f"the snapshot up to entry {self._member.applied_index}"
        return f"it has halted at {place}"


def _traced(bug: MachineBug) -> dict[str, str]:
    return {"traceback": bug.trace} if bug.trace else {}
