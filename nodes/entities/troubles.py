"""Says why a shard does not answer, or is at risk, for callers and for `ps`. Pure: all follows from the census."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from zactor.values.texts.phrases import plural

from .census import Census
from .founding import is_all_lost, obstacle
from .reports import number_of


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
        """Make the texts again, after a change of the census or of the shards whose copies are wary."""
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
        if self._warnings is None:  # the caller has to `renew` after a change of `wary`
            self._warnings = warnings_of(self._census, wary)
        return dict(self._warnings)
