"""Verdicts on a node's shards, for callers, `ps`, `up` and `state recover`. Pure: all follows from the census."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Mapping
from typing import NamedTuple

from zactor.errors import Refused
from zactor.replication.lineage import next_lineage
from zactor.replication.resizing import ResizeVerdict
from zactor.stateful.entities.copies import CopyStatus, ShardStatus
from zactor.values.phrases import plural

from .census import Census
from .founding import is_all_lost, obstacle
from .reports import GoOnAlone, number_of

REFUSAL_NS = 5 * 10**9
"""The time that an election or a start gets before a command is refused."""


def shards_text(shards: Iterable[int]) -> str:
    """Return `shard 3` or `shards 3, 7`."""
    numbers = [str(shard) for shard in sorted(shards)]
    return f"{plural(len(numbers), 'shard')} {', '.join(numbers)}"


def why_closed(census: Census) -> str:
    """Return why a node that is not open serves nothing yet."""
    return f"{census.node} {obstacle(census) or 'is placing its shards for the first time'}"


def is_stopped(census: Census, shard: int) -> bool:
    """Return whether a shard waits for a process or an operator, and not only for an election."""
    return not census.has_majority(shard) if census.reports[census.me].is_open else bool(obstacle(census))


def trouble_of(census: Census, shard: int) -> str:
    """Return why a shard has no leader that can commit, or ""."""
    if not census.reports[census.me].is_open:
        return why_closed(census)
    if census.has_majority(shard):
        electing = disk_trouble(census, shard) or f"shard {shard} of {census.node} elects a leader"
        return "" if census.leader_of(shard) else electing
    states = _states_of_copies(census, shard)
    facts = []
    for number, state in sorted(states.items()):
        if state == "down":
            facts.append(f"{census.name(number)} is missing")
        elif state:
            facts.append(f"the copy of {census.name(number)} is {state}")
    lack = "has no majority of its copies" if len(states) > 1 and census.copies > 1 else "has no copy that can serve"
    recover = f"zactor state recover {census.node}"
    if "down" in states.values():
        fix = f"start the missing processes; if they are gone for good: {recover}"
    elif any(each.progress > (0, 0) for each in census.copies_of(shard).values()):  # as in `plan_recovery`
        fix = f"put the folders back, restore a backup, or go on with what is left: {recover}"
    else:
        fix = f"put the folder back, restore a backup, or begin it empty: {recover} --empty"
    return f"shard {shard} of {census.node} {lack}: {', '.join(facts) or 'its folder was lost'}; {fix}"


def _states_of_copies(census: Census, shard: int) -> dict[int, str]:
    """Return why each voter of a shard cannot take part, or "", by process. If no voter is known, the silent count."""
    states = {number_of(name): census.state_of(shard, name) for name in census.voters_of(shard)}
    states = states or dict.fromkeys(census.silent_ns, "down")
    for number, copy in census.copies_of(shard).items():
        if copy.loss:
            states[number] = f"damaged ({copy.loss})"
        elif not copy.takes_part:
            states[number] = copy.flaw
    return states


def disk_trouble(census: Census, shard: int) -> str:
    """Return why a shard cannot commit, if full or stalled disks are the reason; else ""."""
    stuck = {number: each.disk for number, each in census.copies_of(shard).items() if each.disk in ("full", "stalled")}
    if not stuck or census.has_majority(shard, stuck):
        return ""
    facts = ", ".join(f"the disk of {census.name(number)} is {state}" for number, state in sorted(stuck.items()))
    fix = "; it goes on when there is free space" if "full" in stuck.values() else ""
    return f"shard {shard} of {census.node} cannot write: {facts}{fix}"


def weak_voters(census: Census, shard: int) -> set[int]:
    """Return the processes whose copies vote, and could not keep a majority up now."""
    found = census.leader_of(shard)
    behind = found.report.behind if found else ()
    return {number_of(name) for name in census.voters_of(shard) if name in behind or census.state_of(shard, name)}


def is_settled(census: Census, shard: int) -> bool:
    """Return whether a shard has the copies and the leader of this process's layout."""
    found = census.leader_of(shard)
    if found is None or census.wanted is None or weak_voters(census, shard):
        return False
    return found.report.is_settled and sorted(found.report.wanted) == sorted(census.wanted[shard])


def awaited_here(census: Census) -> list[int]:
    """Return the shards that still lack their voting, up-to-date copy in this process."""
    late = []
    for shard, wanted in enumerate(census.wanted or ()):
        if census.me in wanted:
            own = census.copy_in(census.me, shard)
            found = census.leader_of(shard)
            strong = set(found.copy.voters).difference(found.report.behind) if found else None
            if own is None or own.flaw or (strong is not None and own.identity not in strong):
                late.append(shard)
    return late


def warnings_of(census: Census, wary: Collection[int]) -> dict[str, str]:
    """Return the early warnings of a process. `wary`: the shards whose copies here have not caught up yet."""
    me = census.reports[census.me]
    if not me.is_open:
        is_lost = me.is_lost and is_all_lost(census)
        return {"state_lost" if is_lost else "no_group": why_closed(census)}
    shards = range(census.shards)
    found = {}
    stopped = [shard for shard in shards if not census.has_majority(shard)]
    if stopped:
        more = f" (also {shards_text(stopped[1:])})" if stopped[1:] else ""
        found["quorum_lost"] = trouble_of(census, stopped[0]) + more
    weak = {shard: weak_voters(census, shard) for shard in shards if shard not in stopped}
    at_risk = [shard for shard in weak if _is_at_risk(census, shard, weak[shard])]
    if at_risk:
        away = census.listing(number for shard in at_risk for number in weak[shard])
        without = f"without {away}, " if away else ""
        found["quorum_at_risk"] = f"{without}one more loss stops {shards_text(at_risk)}"
    late = sorted({*awaited_here(census), *wary})
    if late:
        is_lost = me.is_lost or any(shard in stopped and not census.silent_ns for shard in late)
        hopeless = [shard for shard in late if shard in stopped]
        text = trouble_of(census, hopeless[0]) if hopeless else f"its copies of {shards_text(late)} catch up"
        found["state_lost" if is_lost else "state_outdated"] = text
    led = [shard for shard in weak if shard not in at_risk and census.leader_of(shard)]
    moving = [shard for shard in led if not is_settled(census, shard)]
    if moving:
        found["shards_moving"] = f"the copies of {shards_text(moving)} are not all in their places"
    if census.strangers:
        found["wrong_folder"] = "; ".join(census.strangers.values())
    if census.me in census.going:
        undo = f"zactor state drain --undo {census.name(census.me)}"
        found["drained"] = f"it is being drained for its removal; to keep it, run: {undo}"
    return found


def _is_at_risk(census: Census, shard: int, weak: set[int]) -> bool:
    """Return whether one more loss would stop a shard that is meant to survive a loss."""
    voters = len(census.voters_of(shard))
    would_stop = 2 * (voters - len(weak) - 1) <= voters
    # Two copies never survive a loss. So they get the warning only when one is weak already.
    return would_stop and (census.copies > 2 or (census.copies == 2 and bool(weak)))


class ShardTroubles:
    """The troubles that one process knows of. `for_callers` gets a text for each shard that does not answer.

    Callers ask for these reasons often, and `ps` each second. So the texts are made when the census changes, and kept.
    """

    def __init__(self, census: Census, for_callers: dict[int, str]) -> None:
        self._census = census
        self._for_callers = for_callers  # the runtime's own `troubles`, so it is changed in place
        self._delays: dict[int, str] = {}  # by shard: the work that keeps the leader busy
        self._warnings: dict[str, str] | None = {"state_outdated": "it reads its copies"}

    def note_delay(self, shard: int, because: str) -> None:
        """Note the work that keeps the leader of a shard busy; "" when the work is over."""
        if self._delays.get(shard, "") != because:
            self._delays[shard] = because
            self.renew()

    def renew(self) -> None:
        """Make the texts again, after a change of the census."""
        census = self._census
        self._for_callers.clear()
        closed = "" if census.reports[census.me].is_open else why_closed(census)
        for shard in range(census.shards):
            # The only process of a node is ready when each shard serves, or has a trouble that lasts.
            is_told = len(census.names) > 1 or is_stopped(census, shard)
            lack = (closed or trouble_of(census, shard)) if is_told else ""
            text = self._delays.get(shard) or lack or disk_trouble(census, shard)
            if text:
                self._for_callers[shard] = text
        self._warnings = None

    def warnings(self, wary: Collection[int]) -> dict[str, str]:
        """Return the early warnings that follow from the census. See `warnings_of`."""
        if self._warnings is None:  # a change of `wary` also brings a `renew`: see `ShardPlacement._review`
            self._warnings = warnings_of(self._census, wary)
        return dict(self._warnings)


# --- for `ps`
def describe(census: Census, shard: int) -> ShardStatus:
    """Return the status of a shard."""
    found = census.leader_of(shard)
    voters = census.voters_of(shard)
    if found is None:
        copies = [
            CopyStatus(census.name(number_of(name)), census.state_of(shard, name) or "follower") for name in voters
        ]
        return ShardStatus(shard, "", 0, tuple(copies), trouble=trouble_of(census, shard))
    own, leader = found
    copies = []
    for name in sorted(leader.members, key=number_of):
        states = {  # the first state that holds is shown
            "leader": name == own.identity,
            "joining": name not in voters and number_of(name) in leader.wanted,
            "leaving": number_of(name) not in leader.wanted,
            "behind": name in leader.behind,
        }
        state = census.state_of(shard, name) or next((state for state in states if states[state]), "follower")
        copies.append(CopyStatus(census.name(number_of(name)), state, leader.lags.get(name, 0)))
    there = set(map(number_of, voters))
    coming = set(leader.wanted) - there
    going = there - set(leader.wanted)
    words = [f"{word} {census.listing(numbers)}" for word, numbers in (("from", going), ("to", coming)) if numbers]
    name = census.name(number_of(own.identity))
    return ShardStatus(shard, name, leader.term, tuple(copies), " ".join(words), trouble_of(census, shard))


def status_of(census: Census, lags: Mapping[int, Mapping[str, int]]) -> str:
    """Return the lines of a process for `top`. `lags` has the present lags in the shards led there."""
    own = census.reports[census.me]
    if not own.is_open:
        return why_closed(census)
    lines = [f"has {len(own.held)} of the copies"] if own.copies > 1 else []
    for shard in sorted(lags):
        status = describe(census, shard)
        lag = {census.name(number_of(name)): n for name, n in lags[shard].items()}
        facts = [f"moves {status.move}"] if status.move else []
        for copy in status.copies:
            if copy.state not in ("leader", "follower", "leaving"):
                entries = f", {lag[copy.process]} entries behind" if lag.get(copy.process) else ""
                facts.append(f"{copy.process} is {copy.state}{entries}")
        if facts:
            lines.append(f"shard {shard}: {'; '.join(facts)}")
    return "\n".join(lines)


def _progress(census: Census, shards: Collection[int]) -> str:
    """Describe the shards that are not done. The text changes as long as the work goes on."""
    first = describe(census, min(shards))
    received = sum(report.received for report in census.present.values())
    lag = max([copy.lag for copy in first.copies], default=0)
    facts = [f"shard {first.shard}", first.move, f"lacks {lag} entries" if lag else ""]
    detail = first.trouble or " ".join(filter(None, facts))
    sent = f", {received >> 20} MiB received" if received >> 20 else ""
    return f"{len(shards)} of {census.shards} shards are not done ({detail}{sent})"


# --- for `up` and `restart`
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


# --- for `zactor state recover`
class ShardRecovery(NamedTuple):
    """The order for the process from whose copy a shard goes on, and a line for the operator."""

    process: int
    order: GoOnAlone
    line: str


def plan_recovery(census: Census, wall_ns: int, *, may_be_empty: bool) -> list[ShardRecovery]:
    """Choose the most advanced copy of each shard without a majority. Raises `Refused`."""
    plan = []
    empty = []
    for shard in range(census.shards):
        if census.has_majority(shard):
            continue
        copies = census.copies_of(shard)
        lineage = next_lineage(max([copy.lineage for copy in copies.values()], default=()), wall_ns)
        known = [(copy.lineage, copy.progress, number) for number, copy in copies.items() if copy.progress > (0, 0)]
        if known:
            _, (_, index), number = max(known)
            line = f"goes on from the copy of {census.name(number)}, at entry {index}; later changes are lost"
        else:
            empty.append(shard)
            wanted = census.wanted[shard] if census.wanted else ()
            number = next((each for each in wanted if each in census.present), census.me)
            line = f"begins empty in {census.name(number)}"
        plan.append(ShardRecovery(number, GoOnAlone(shard=shard, lineage=lineage), f"shard {shard} {line}"))
    if empty and not may_be_empty:
        start = f"start {census.listing(census.silent_ns)}, " if census.silent_ns else ""
        raise Refused(
            f"nothing was changed: no reachable process has a copy of {shards_text(empty)} of {census.node}. "
            f"You can {start}restore a backup, or discard all entities of the missing shards with: "
            f"zactor state recover {census.node} --empty"
        )
    return plan
