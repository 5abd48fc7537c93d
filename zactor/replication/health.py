"""What is wrong with a member or its settings, as texts for an operator. Nothing here changes anything."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

from zactor.units import format_duration

if TYPE_CHECKING:
    from .bootstrap import Founding
    from .member import Member

HEARTBEAT_NS_MIN = 10**6


def wrong_settings(setting: Callable[[str], int]) -> Iterator[tuple[str, str]]:
    """Yield the times and sizes with which no group can work, each with what is expected."""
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


def warnings_of(member: Member[Any], founding: Founding[Any, Any], down: frozenset[str]) -> dict[str, str]:
    """Return the early warnings of a member, while the actors `down` are down."""
    if founding.is_lost:
        return {"state_lost": "it started with an empty folder, and no leader has brought it the log yet"}
    if not member.has_group:
        return {"no_group": f"it {founding.lack}"} if founding.is_kept_waiting else {}
    found = member.regrouping.warnings() if member.is_serving else {}
    if founding.doubt and founding.doubt.because:
        found["state_outdated"] = founding.doubt.because
    away = (member.nodes & down) | (member.voters - member.nodes)
    without = f"without {', '.join(sorted(away))}"
    if away and not member.can_commit_without(away):
        return found | {"quorum_lost": f"{without} there is no quorum"}
    is_at_risk = bool(away) and not all(member.can_commit_without({*away, name}) for name in member.nodes)
    if member.trouble and "state_outdated" not in found and not is_at_risk:  # else the peers that are down explain it
        found["no_leader"] = member.trouble
    if is_at_risk:
        found["quorum_at_risk"] = f"{without}, one more failure ends the quorum"
    return found


def trouble_of(member: Member[Any], founding: Founding[Any, Any], *, is_leaderless: bool) -> str:
    """Return why a member keeps out of elections, or has been without a leader for long; else ""."""
    if founding.doubt is not None and founding.doubt.because:
        return founding.doubt.because
    if not is_leaderless:
        return ""
    missing = ", ".join(sorted(member.voters - member.nodes))
    if missing:
        return f"it has no leader, and the topology lacks the members {missing}; put them back, or recover a peer"
    return f"it has no leader: no majority of {', '.join(sorted(member.voters))} has its log, or it was removed"
