"""Whether one member's state can be trusted: its machine may have halted, or its digest may differ from the peers'.

A member whose state differs answers no clients. If it is *outvoted* by a majority, it does not lead either, since a
leader sends its state to others. In a tie somebody must lead, so that an operator can transfer and repair.
The file `identity` keeps the verdict, since a restart may load the same wrong state.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from zactor.account.plugin_bugs import note_mistake
from zactor.replication.guards.bug_log import MachineBugLog
from zactor.replication.guards.comparing import Difference
from zactor.replication.guards.digests import Digests
from zactor.replication.guards.machine_guard import MachineGuard
from zactor.replication.log.snapshot_transfer import JOURNAL_SIZE_MAX

if TYPE_CHECKING:
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core


class GrowingLog(Protocol):
    """The members of `LogFiles` that `MachineHealth` reads."""

    @property
    def writer(self) -> str:
        """The name of the algorithm. In lower case, that is also its command."""

    @property
    def grown(self) -> int:
        """The bytes that were added to the journals since the last snapshot began."""


class MachineHealth:
    """Logs when one member's state begins or ceases to differ, and describes the state's troubles for operators."""

    def __init__(
        self, member: Member[Core], guard: MachineGuard, bug_log: MachineBugLog, digests: Digests, files: GrowingLog
    ) -> None:
        self._member = member
        self._guard = guard
        self._bug_log = bug_log
        self._digests = digests
        self._files = files
        self._difference: Difference | None = None  # as last logged
        self._recalled: Difference | None = None
        self._of_results: Difference | None = None  # no digest clears this; a restart applies the entry again
        self._is_unproven_for_long = False

    def recall(self, difference: Difference | None) -> None:
        """Take a stored verdict, which holds until a comparison gives another."""
        self._recalled = difference
        self._digests.comparison.difference = difference
        self._take_verdict()

    def set_unproven(self, because: str, *, is_warning: bool = False) -> None:
        """Distrust the state of new code for this reason, or with "" no longer. A short wait is no warning."""
        self._is_unproven_for_long = is_warning
        self._guard.unproven = because
        self._take_verdict()

    @property
    def is_recalled(self) -> bool:
        """Whether no comparison has found the difference again since the start."""
        return self._difference is self._recalled

    @property
    def may_pass(self) -> bool:
        """Whether the only trouble is a stored verdict, which the next comparison may clear."""
        return self.is_recalled and self._guard.halt is None

    def on_other_result(self, index: int, leader: str) -> None:
        """Distrust the state, since the leader runs other code, and has answered the entry `index` differently."""
        self._of_results = self._of_results or Difference(index, index, (leader,), is_tie=False)
        self._take_verdict()

    def look(self, now_ns: int) -> None:
        """Twice a second: compare the state with that of the peers, and log a change of the verdict."""
        self._digests.look(now_ns)
        self._take_verdict()

    def _take_verdict(self) -> None:
        log = self._member.log
        difference = self._of_results or self._digests.comparison.difference
        if difference is not None and self._difference is None:
            log.error(
                "state_differs",
                first_index=difference.first_index,
                last_index=difference.last_index,
                others=difference.others,
                because=self._describe(difference),
            )
            note_mistake(self._member, "state_differs", self._describe(difference))
        elif difference is None and self._difference is not None:
            log.info("state_differs_no_more", because="its digest is that of most peers, or none can be compared")
        self._difference = difference
        self._guard.distrust = self._guard.unproven if difference is None else self._describe(difference)
        self._guard.is_outvoted = difference is not None and not difference.is_tie

    @property
    def is_log_too_large(self) -> bool:
        """After a halt: whether the log must grow no further. It is in memory, too, and no snapshot will shorten it."""
        return self._files.grown > JOURNAL_SIZE_MAX

    # --- for operators
    @property
    def trouble(self) -> str:
        """The reason why this member's state cannot be trusted, with the way on; else ""."""
        return self._guard.distrust if self._guard.halt is None else self._bug_log.trouble

    @property
    def state(self) -> str:
        """One word for the `trouble`: "halted", "differs" or ""."""
        if self._guard.halt is not None:
            return "halted"
        return "differs" if self.trouble else ""

    def _describe(self, difference: Difference) -> str:
        others = ", ".join(difference.others)
        if difference is self._of_results:
            return (
                f"its code answers entry {difference.first_index} differently than the code of {others}; give it the "
                "code of that peer, as by: zactor up --back"
            )
        tie = " (no state has a majority)" if difference.is_tie else ""
        entries = f"between entries {difference.first_index} and {difference.last_index}"
        command = f"zactor {self._files.writer.lower()} repair {self._member.own_name}"
        return f"its state differs from that of {others}{tie}; that began {entries}; take the leader's by: {command}"

    def warnings(self) -> dict[str, str]:
        """Return the early warnings about the machine."""
        if self._guard.halt is not None:
            return {"machine_halted": self._bug_log.warning}
        found = {"state_differs": self.trouble} if self._difference or self._is_unproven_for_long else {}
        if self._guard.bugs:
            found["machine_failed"] = "; ".join(map(str, self._guard.bugs.values()))
        if self._digests.too_slow:
            found["digest_too_slow"] = self._digests.too_slow
        if self._member.is_serving and len(codes := self._digests.nodes_by_code()) > 1:
            each = (f"{code:014x}"[:6] + f" in {', '.join(nodes)}" for code, nodes in codes.items())
            found["code_differs"] = f"the peers run different code: {'; '.join(each)}"
        return found
