"""The troubles of a member and the errors in its settings, as sentences for an operator."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from zactor.units import format_duration

from .protocols import Core
from .regrouping import SILENT_TIMEOUTS

if TYPE_CHECKING:
    from .member import Member

HEARTBEAT_NS_MIN = 10**6


def wrong_settings(setting: Callable[[str], int]) -> Iterator[tuple[str, str]]:
    """Yield each setting with which no group can work, with a description of the expected value."""
    heartbeat = setting("heartbeat")
    timeout = setting("election_timeout")
    if heartbeat < HEARTBEAT_NS_MIN:
        yield "heartbeat", f"expected at least 1ms, found {format_duration(heartbeat)}"
    elif timeout < 3 * heartbeat:
        found = format_duration(timeout)
        yield "election_timeout", f"expected at least 3 times heartbeat ({format_duration(heartbeat)}), found {found}"
    for name in ("snapshot_bytes", "lease"):
        if setting(name) < 1:
            yield name, f"expected more than {setting(name)}"


class GroupHealth:
    """The health of a group as one member sees it. `led_ns`: when the group was last seen to have a leader."""

    def __init__(self, member: Member[Core]) -> None:
        self._member = member
        self._parts = member._member_parts
        self._is_leaderless = False
        self.led_ns = 0

    @property
    def hears_leader(self) -> bool:
        """Whether the member leads, or has heard a leader within two election timeouts."""
        member = self._member
        if not member.has_group:
            return False
        core: Core = member.core
        return core.leadership is not None or member.now_ns() - core.leader_heard_ns < 2 * member.election_timeout

    def look_for_leader(self, now_ns: int) -> None:
        """Note whether the group has been without a leader for longer than an election explains."""
        if self.hears_leader:
            self.led_ns = now_ns
            self._parts.founding.on_leader_heard()
        self._is_leaderless = now_ns - self.led_ns > SILENT_TIMEOUTS * self._member.election_timeout

    @property
    def trouble(self) -> str:
        """The trouble of the member's state machine, and the reason for a missing leader; else ""."""
        of_machine = self._parts.machine_health.trouble
        if self._member.sessions.guard.halt is not None:
            return of_machine  # the halt also explains a missing leader
        return "; ".join(filter(None, (self._trouble_of_elections, of_machine)))

    @property
    def _trouble_of_elections(self) -> str:
        """The reason why the member keeps out of elections, or has been without a leader for long; else ""."""
        doubt = self._parts.founding.doubt
        if doubt is not None and doubt.because:
            return doubt.because
        if not self._is_leaderless:
            return ""
        if self._member.saving.is_full:
            return "it has no leader, and its disk is full, so it can neither vote nor lead; free some space"
        if because := self._member.regrouping.lack_of_candidates():
            return f"it has no leader: {because}"
        voters = self._member.regrouping.voters
        missing = ", ".join(sorted(voters - self._parts.roster.nodes))
        if missing:
            return f"it has no leader, and the topology lacks the members {missing}; put them back, or recover a peer"
        return f"it has no leader: no majority of {', '.join(sorted(voters))} has its log, or it was removed"

    def warnings(self, down: frozenset[str]) -> dict[str, str]:
        """Return the member's early warnings, while the actors `down` are down."""
        member = self._member
        founding = self._parts.founding
        if founding.is_lost:
            return {"state_lost": "it started with an empty folder, and no leader has brought it the log yet"}
        if not member.has_group:
            return {"no_group": f"it {founding.lack}"} if founding.is_kept_waiting else {}
        found = member.regrouping.warnings() if member.is_serving else {}
        found |= self._parts.machine_health.warnings()
        if founding.doubt and founding.doubt.because:
            found["state_outdated"] = founding.doubt.because
        if of_quorum := self._warning_of_quorum(down):
            return found | of_quorum  # the absent peers also explain a missing leader
        trouble = self._trouble_of_elections if self._parts.machine_health.trouble else self.trouble
        if trouble and found.keys().isdisjoint(("state_outdated", "machine_halted")):
            found["no_leader"] = trouble
        return found

    def _warning_of_quorum(self, down: frozenset[str]) -> dict[str, str]:
        member = self._member
        nodes = self._parts.roster.nodes
        away = (nodes & down) | (member.regrouping.voters - nodes)
        if not away:
            return {}
        without = f"without {', '.join(sorted(away))}"
        if not member.can_commit_without(away):
            return {"quorum_lost": f"{without} there is no quorum"}
        if not all(member.can_commit_without({*away, node}) for node in nodes):
            return {"quorum_at_risk": f"{without}, one more failure ends the quorum"}
        return {}
