"""The troubles of a member in its group, as sentences for an operator. `state_health.py` has those of its state."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from zactor.replication.consensus.coretimer import CoreTimer
from zactor.replication.consensus.laggards import Laggards
from zactor.replication.guards.state_health import MachineHealth
from zactor.replication.members.lineage_guard import LineageGuard
from zactor.replication.members.regrouping import SILENT_TIMEOUTS
from zactor.replication.members.roster import Roster
from zactor.replication.protocols import Core, FoundingState
from zactor.units import format_duration

if TYPE_CHECKING:
    from zactor.replication.member import Member


@dataclass(eq=False, repr=False)
class GroupHealth:
    """The health of a group as one member sees it. At the leader, `_lags` returns the entries that each node lacks."""

    _member: Member[Core]
    _founding: FoundingState
    _roster: Roster
    _lineage_guard: LineageGuard
    _timer: CoreTimer
    _machine_health: MachineHealth
    _laggards: Laggards
    _lags: Callable[[], dict[str, int]]

    _is_leaderless: bool = False
    _lack_of_candidates: str = ""  # noted at each look, since `status` and `early_warnings` cannot read the clock
    _led_ns: int = 0  # when the group was last seen to have a leader

    def look(self, now_ns: int) -> None:
        """Twice a second: look for the leader, for peers that are behind, and at the state machine."""
        self._look_for_leader(now_ns)
        self._look_for_laggards(now_ns)
        self._machine_health.look(now_ns)
        guard = self._member.sessions.guard
        if guard.halt is not None or guard.is_outvoted:
            self._look_while_unfit()

    def _look_while_unfit(self) -> None:
        core = self._member.core
        if core.leader and not self._timer.hears_leader:  # the core gets no ticks, and cannot notice
            core.follow("", because="the leader is silent", rule="a state that may be wrong does not run for leader")
        if self._member.sessions.guard.halt is not None and self._machine_health.is_log_too_large:
            self._lineage_guard.close(
                "this peer stores no more entries: its state machine has halted, and its log is too large"
            )

    def _look_for_leader(self, now_ns: int) -> None:
        """Note whether the group has been without a leader for longer than an election explains."""
        if self._timer.hears_leader:
            self._led_ns = now_ns
            self._founding.on_leader_heard()
        # Neither a rest nor the time before this lineage counts as time without a leader.
        since_ns = max(self._led_ns, self._timer.rested_ns, self._lineage_guard.entered_ns)
        self._is_leaderless = now_ns - since_ns > SILENT_TIMEOUTS * self._member.election_timeout
        self._lack_of_candidates = self._member.regrouping.lack_of_candidates() if self._is_leaderless else ""

    def _look_for_laggards(self, now_ns: int) -> None:
        """At the leader: note which of the peers that answer are behind. An absent peer has other warnings."""
        member = self._member
        lags = {}
        if member.is_serving:
            present = member.regrouping.answering(SILENT_TIMEOUTS)
            lags = {node: lag for node, lag in self._lags().items() if node in present}
        self._laggards.look(member.applied_index, lags, now_ns)

    @property
    def trouble(self) -> str:
        """The trouble of the member's state machine, and the reason for a missing leader; else ""."""
        of_machine = self._machine_health.trouble
        if self._member.sessions.guard.halt is not None:
            return of_machine  # the halt also explains a missing leader
        return "; ".join(filter(None, (self._trouble_of_elections, of_machine)))

    @property
    def _trouble_of_elections(self) -> str:
        """The reason why the member keeps out of elections, or has been without a leader for long; else ""."""
        doubt = self._founding.doubt
        if doubt is not None and doubt.because:
            return doubt.because
        if not self._is_leaderless:
            return ""
        if self._member.saving.is_full:
            return "it has no leader, and its disk is full, so it can neither vote nor lead; free some space"
        if self._lack_of_candidates:
            return f"it has no leader: {self._lack_of_candidates}"
        voters = self._member.regrouping.voters
        missing = ", ".join(sorted(voters - self._roster.nodes))
        if missing:
            return f"it has no leader, and the topology lacks the members {missing}; put them back, or recover a peer"
        timeout = format_duration(self._member.election_timeout)
        return (
            f"it has no leader: no majority of {', '.join(sorted(voters))} has its log and answers within "
            f"election_timeout ({timeout}), or it was removed"
        )

    def status_line(self, describe: Callable[[], str]) -> str:
        """Return the member's line in `zactor ps`. `describe` gives the algorithm's part of that line."""
        if not self._member.has_group:
            return f"joining: it {self._founding.lack}"
        line = f"{describe()}, {self._member.applied} commands"
        trouble = self.trouble
        return f"{line}; {trouble}" if trouble else line

    def warnings(self, down: frozenset[str]) -> dict[str, str]:
        """Return the member's early warnings, while the actors `down` are down."""
        member = self._member
        founding = self._founding
        if founding.is_lost:
            return {"state_lost": "it started with an empty folder, and no leader has brought it the log yet"}
        if not member.has_group:
            return {"no_group": f"it {founding.lack}"} if founding.is_kept_waiting else {}
        found = self._warning_of_late_members() if member.is_serving else {}
        found |= self._machine_health.warnings()
        if founding.doubt and founding.doubt.because:
            found["state_outdated"] = founding.doubt.because
        if of_quorum := self._warning_of_quorum(down):
            return found | of_quorum  # the absent peers also explain a missing leader
        trouble = self._trouble_of_elections
        if trouble and found.keys().isdisjoint(("state_outdated", "machine_halted")):
            found["no_leader"] = trouble
        return found

    def _warning_of_late_members(self) -> dict[str, str]:
        """At the leader: name the nodes that should count in quorums, and do not yet, and those that stay behind."""
        texts = self._member.regrouping.latecomers()
        texts |= {node: f"{node} {lack}" for node, lack in self._laggards.behind.items()}
        return {"member_behind": "; ".join(texts[node] for node in sorted(texts))} if texts else {}

    def _warning_of_quorum(self, down: frozenset[str]) -> dict[str, str]:
        member = self._member
        nodes = self._roster.nodes
        away = (nodes & down) | (member.regrouping.voters - nodes)
        if not away:
            return {}
        without = f"without {', '.join(sorted(away))}"
        if not member.can_commit_without(away):
            return {"quorum_lost": f"{without} there is no quorum"}
        if not all(member.can_commit_without({*away, node}) for node in nodes):
            return {"quorum_at_risk": f"{without}, one more failure ends the quorum"}
        return {}
