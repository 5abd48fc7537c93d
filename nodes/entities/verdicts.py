"""Says whether processes may leave, join or restart, for `up` and `restart`. Pure: all follows from the census."""

from __future__ import annotations

from collections.abc import Collection, Hashable
from typing import NamedTuple

from zactor.replication.members.resizing import ResizeVerdict

from .census import Census
from .reports import number_of
from .statuses import describe
from .troubles import is_settled, trouble_of, weak_voters, why_closed

REFUSAL_NS = 5 * 10**9
"""The time that an election or a start gets before a command is refused."""


def may_go(census: Census, going: set[int], coming: set[int]) -> ResizeVerdict:
    """Say whether these processes can be emptied. `wait`: not now, and perhaps in a moment."""
    if not census.reports[census.me].is_open:
        return ResizeVerdict("wait", why_closed(census))
    for shard in range(census.shards):
        if trouble := trouble_of(census, shard):
            return ResizeVerdict("wait", trouble)
    if census.names.keys() <= going | census.going and not coming:
        return ResizeVerdict("no", f"no process of {census.node} would be left")
    away = census.silent_ns.keys() - going
    if away and len({*census.present, *coming} - going) < min(census.copies, len({*census.names, *coming} - going)):
        names = census.listing(away)
        return ResizeVerdict("wait", f"the copies of {census.listing(going)} need {names}; start {names} first")
    left = len({*census.names, *coming} - going - census.going)
    if left < census.copies:
        return ResizeVerdict("yes", f"each shard is left with {left} of its {census.copies} copies")
    return ResizeVerdict("yes")


def let_go(census: Census, going: set[int]) -> ResizeVerdict:
    """Say whether no shard has a member in these processes any more."""
    left = []
    for shard in range(census.shards):
        found = census.leader_of(shard)
        if found is None or not going.isdisjoint((*map(number_of, found.report.members), *found.report.wanted)):
            left.append(shard)
        elif any(number in going for number in census.copies_of(shard)):
            left.append(shard)  # its folder is about to be removed
    return ResizeVerdict("wait", _progress(census, left)) if left else ResizeVerdict("yes")


def welcome(census: Census, coming: set[int]) -> ResizeVerdict:
    """Say whether these processes have their share of the copies."""
    if not census.reports[census.me].is_open:
        return ResizeVerdict("wait", why_closed(census))
    unheard = coming - census.present.keys()
    if unheard or census.wanted is None:
        return ResizeVerdict("wait", f"{census.listing(unheard or census.silent_ns)} has not answered yet")
    if coming & census.going:
        return ResizeVerdict("wait", f"{census.listing(coming & census.going)} is still being drained")
    late = []
    for shard, wanted in enumerate(census.wanted):
        found = census.leader_of(shard)
        if coming.isdisjoint(wanted) or is_settled(census, shard):
            continue
        strong = set(map(number_of, found.copy.voters)) - weak_voters(census, shard) if found else set()
        if not census.silent_ns or not strong.issuperset(coming.intersection(wanted)):
            late.append(shard)
    return ResizeVerdict("wait", _progress(census, late)) if late else ResizeVerdict("yes")


def step_aside(census: Census) -> ResizeVerdict:
    """Say whether this process can be stopped without a pause. `no` may become `yes` when others have started."""
    me = census.me
    waits = []
    for shard in range(census.shards):
        voters = set(map(number_of, census.voters_of(shard)))
        weak = weak_voters(census, shard)
        if me not in voters or census.copies < 2 or not census.has_majority(shard):
            continue
        found = census.leader_of(shard)
        if census.copies > 2 and me not in weak and 2 * len(voters - weak - {me}) <= len(voters):
            absent = weak & census.down
            if absent:
                names = census.listing(absent)
                return ResizeVerdict("no", f"shard {shard} would have no majority: {names} is missing; start it first")
            waits.append(shard)
        elif found is None or (number_of(found.copy.identity) == me and voters - weak - {me}):
            waits.append(shard)
    return ResizeVerdict("wait", _progress(census, waits)) if waits else ResizeVerdict("yes")


def _progress(census: Census, shards: Collection[int]) -> str:
    """Describe the shards that are not done. The text changes as long as the work goes on."""
    first = describe(census, min(shards))
    received = sum(report.received for report in census.present.values())
    lag = max([copy.lag for copy in first.copies], default=0)
    facts = [f"shard {first.shard}", first.move, f"lacks {lag} entries" if lag else ""]
    detail = first.trouble or " ".join(filter(None, facts))
    sent = f", {received >> 20} MiB received" if received >> 20 else ""
    return f"{len(shards)} of {census.shards} shards are not done ({detail}{sent})"


class _Waiting(NamedTuple):
    since_ns: int
    last_asked_ns: int


class RefusalPatience:
    """Refuses `up` or `restart` only for an obstacle that lasts.

    During an election or a start, a shard looks as if it had no majority. A refusal at once would make commands fail by
    chance. Waiting for ever would hide a process that is really gone. So the answer is `wait` for a while, and then
    `no`. A new command is a new asker, and gets the whole time again.
    """

    def __init__(self) -> None:
        self._askers: dict[Hashable, _Waiting] = {}

    def answer(self, verdict: ResizeVerdict, obstacle: str, asker: Hashable, now_ns: int) -> ResizeVerdict:
        """Return the answer for an asker. A verdict with the word `obstacle` becomes `wait` first, and `no` later."""
        self._askers = {name: each for name, each in self._askers.items() if now_ns - each.last_asked_ns < REFUSAL_NS}
        # A verdict without the obstacle resets the asker's time.
        since_ns = self._askers.pop(asker, _Waiting(now_ns, now_ns)).since_ns
        if verdict.word != obstacle:
            return verdict
        if now_ns - since_ns >= REFUSAL_NS:
            return ResizeVerdict("no", verdict.text)
        self._askers[asker] = _Waiting(since_ns, now_ns)
        return ResizeVerdict("wait", verdict.text)
