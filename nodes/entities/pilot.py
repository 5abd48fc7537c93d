"""The leader's part of placement: looks at the group, carries out the changes of `steering`, and starts the shard.

The census may be outdated, so a leader that trusted the reports alone could remove a healthy member or promote a silent
one. The pilot therefore checks each report against Raft's own progress, and makes one change at a time.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from nodes.raft.core import Raft
from nodes.raft.membership import BEHIND_MAX
from nodes.raft.progress import ProgressState
from zactor.replication.log.diskspace import DiskSpace
from zactor.replication.member import Member
from zactor.replication.members.regrouping import SILENT_TIMEOUTS
from zactor.replication.members.roster import Roster
from zactor.stateful.entities.store import ShardRuntime

from .census import Census
from .placement_file import PlacementFile
from .replica import ShardReplica
from .reports import LeaderReport, number_of
from .reviews import ReviewSchedule
from .steering import ChangeMembers, GroupView, HandOver, agreed_version, next_change, rank_leaders

HANDOVER_NS = 2 * 10**9
"""Least time between two handovers of a copy that could go on leading."""

ROUND_NS = 100_000_000
"""A member that has all that was committed this long ago has caught up."""

TRUST_NS = 500_000_000
"""The time that a new leader gives a silent member before it believes a report that the member is gone."""


class _CommitMark(NamedTuple):
    at_ns: int
    commit_index: int


@dataclass(eq=False, repr=False)
class GroupPilot:
    """Steers one group for one term. While `is_steering`, the copy has to call `steer` at the end of each turn."""

    _copy: Member[Raft]  # it leads, and has applied all entries of earlier terms
    _shard: int
    _runtime: ShardRuntime
    _census: Census
    _file: PlacementFile  # says whether the node is open
    _reviews: ReviewSchedule
    _roster: Roster
    _disk_space: DiskSpace
    _replica: ShardReplica
    _run_shard: Callable[[], None]  # begins the shard; from then on the copy `is_serving`
    handover_ns: int = 0  # the earliest time of a handover by choice; the next pilot takes it over

    def __post_init__(self) -> None:
        copy = self._copy
        self._raft = copy.core
        assert copy.core.leadership is not None, "it leads"
        self.leadership = copy.core.leadership
        self._trust_ns = copy.now_ns() + TRUST_NS
        self._transfer_ns = 0  # until when a handover is in progress
        self._has_given_up = False
        self._newer_mark = _CommitMark(copy.now_ns(), copy.core.commit_index)
        self._older_mark = self._newer_mark
        self._full = tuple(self._disk_space.full_nodes)  # as of the last `check` or `steer`
        # Only for comparing. `summary` fills in the commit index, so that a commit alone causes no report.
        self._said = LeaderReport(copy.core.term, (0, 0), (), (), (), is_settled=False)
        self.is_steering = True

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        raft = self._raft
        if raft.leadership is not self.leadership:
            return
        assert self._said.term == raft.term, "a pilot steers for one term"
        assert self._older_mark <= self._newer_mark, "the marks are in the order of their times"
        assert self._newer_mark.commit_index <= raft.commit_index, "a member is measured by committed entries"
        assert not (self._said.is_settled and self._said.behind), "a group with a lagging member is not settled"
        assert self.is_steering or not raft.members.is_joint, "the pilot steers until a change of members is complete"

    def summary(self) -> LeaderReport | None:
        """Return the leader's report; None before the first look at the group."""
        raft = self._raft
        said = self._said
        if not said.members or raft.leadership is not self.leadership:
            return None
        members = tuple(sorted({*raft.members.all, *raft.log.members_at(raft.commit_index).all}))
        behind_by = {name: raft.commit_index - each.match_index for name, each in self.leadership.progress.items()}
        lags = {name: lag for name, lag in behind_by.items() if lag > 0}
        committed = raft.term, raft.commit_index
        return LeaderReport(raft.term, committed, members, said.wanted, said.behind, said.is_settled, lags)

    def lags(self, now_ns: int) -> dict[str, int]:
        """Return how many committed entries each member lacks that answers and lacks any, by its process."""
        since_ns = now_ns - SILENT_TIMEOUTS * self._copy.election_timeout
        commit_index = self._raft.commit_index
        return {
            self._census.name(number_of(name)): commit_index - each.match_index
            for name, each in self.leadership.progress.items()
            if each.heard_ns > since_ns and each.match_index < commit_index
        }

    def check(self, now_ns: int) -> None:
        """Begin to steer if a member has fallen silent or behind, or if the disk of one has become full or free."""
        full = self._full
        self._full = tuple(self._disk_space.full_nodes)
        if not self.is_steering:
            self.is_steering = full != self._full or len(self._current(now_ns)) < len(self._raft.members.all)

    def reconsider(self) -> None:
        """Steer again from this turn on: the census or a disk has changed."""
        self.is_steering = True

    def give_up(self, because: str) -> None:
        """End the term, by a handover if another voter is able to lead."""
        self._has_given_up = True
        self.is_steering = True
        others = self._current(self._copy.now_ns()).intersection(self._able()) - {self._raft.me}
        if not others:
            self._replica.step_down(because)

    def steer(self) -> bool:
        """Make the next change. Return whether the core has something to do."""
        copy = self._copy
        raft = self._raft
        now_ns = copy.now_ns()
        raft.now_ns = now_ns  # for the timeouts that a change of members or a handover begins
        # A disk may be full and free again between two calls of `check`, which then has to undo this decision.
        self._full = tuple(self._disk_space.full_nodes)
        group = self._view(now_ns)
        is_changing = raft.members.is_joint or raft.log.members_index > raft.commit_index or now_ns < self._transfer_ns
        change = None if is_changing else next_change(group)
        has_acted = False
        if isinstance(change, ChangeMembers):
            has_acted = self._change(change)
        elif isinstance(change, HandOver):
            has_acted = self._hand_over(change.to, group, now_ns)
        elif self._has_given_up and not is_changing:
            self._replica.step_down("its shard cannot run here")
            return True
        if not copy.is_serving and not has_acted and now_ns >= self._transfer_ns and self._may_serve():
            self._run_shard()
            has_acted = True
        behind = tuple([name for name in raft.members.all if name not in group.current])
        is_placed = sorted(map(number_of, raft.members.all)) == sorted(group.wanted) and not raft.members.learners
        is_settled = is_placed and change is None and not (is_changing or behind) and self._census.wanted is not None
        members = raft.log.members_at(raft.commit_index).all
        said = LeaderReport(raft.term, (0, 0), members, group.wanted, behind, is_settled)
        if said != self._said:
            self._said = said
            self._reviews.note_change()
        # A member that is down is no reason to look again: the census says when it is back.
        is_awaited = any(number_of(name) not in self._census.silent_ns for name in behind)
        self.is_steering = change is not None or is_changing or is_awaited
        return has_acted

    def _change(self, change: ChangeMembers) -> bool:
        if self._census.reports[self._census.me].opens and self._file.memory.has_rows:
            return False  # imported rows leave their folder only when the founding is final
        if not isinstance(self._raft.change_members(change.voters, change.learners), int):  # a text is a refusal
            return False
        self._copy.log.info("copies_change", shard=self._shard, because=change.because, rule="Raft thesis 4")
        return True

    def _hand_over(self, to: str, group: GroupView, now_ns: int) -> bool:
        """Begin a handover, if the time is right. Return whether the handover has begun."""
        copy = self._copy
        has_to = group.me not in group.leaders or self._census.me not in group.wanted or not self._runs_agreed_code()
        may = now_ns >= self.handover_ns and self._census.agrees(number_of(to), self._shard)  # else it would hand back
        if not (has_to or may):
            return False
        # Steps that run are not waited for on a disk that could not save their results.
        # `transfer` begins the handover, or returns the reason for a refusal.
        if not (copy.saving.pace.is_behind or self._runtime.may_hand_over(self._shard)) or self._raft.transfer(to):
            return False
        self.handover_ns = now_ns + HANDOVER_NS
        self._transfer_ns = now_ns + copy.election_timeout + copy.heartbeat
        copy.log.info("transfer_begun", shard=self._shard, to=to, term=self._raft.term, rule="Raft thesis 3.10")
        return True

    def _may_serve(self) -> bool:
        return self._file.memory.is_open and not self._has_given_up and self._runs_agreed_code()

    def _runs_agreed_code(self) -> bool:
        """Return whether a majority runs this code, or no copy with older code is there to lead."""
        versions = self._versions()
        agreed = agreed_version(versions.values())
        if self._runtime.version <= agreed:
            return True
        return not any(versions[name] <= agreed for name in self._able(may_be_aside=True))

    # --- the group as it is
    def _view(self, now_ns: int) -> GroupView:
        raft = self._raft
        census = self._census
        shard = self._shard
        members = raft.members
        memory = self._file.memory
        current = self._current(now_ns)  # also advances the two commit marks
        wanted = census.wanted[shard] if census.wanted else tuple(sorted(map(number_of, members.all)))
        copies = census.copies_of(shard).values()
        sound = [each for each in copies if each.lineage == self._copy.lineage and each.takes_part and not each.flaw]
        unable = set(members.voters).difference(self._able())
        slow = {number for number, each in census.copies_of(shard).items() if each.disk and number != census.me}
        order = tuple(sorted(wanted, key=slow.__contains__)) if census.wanted else (census.me,)
        lagging = [name for name in members.all if name not in current]
        return GroupView(
            me=raft.me,
            voters=members.voters,
            learners=members.learners,
            wanted=wanted,
            leaders=rank_leaders(self._versions(), order, unable),
            current=current,
            void=frozenset([name for name in lagging if self._is_void(name, now_ns)]),
            damaged=frozenset([each.identity for each in copies if each.flaw and each.takes_part]),
            offered=tuple([each.identity for each in sound if each.identity not in members.all]),
            is_new=not (memory.is_open or memory.has_rows),
        )

    def _current(self, now_ns: int) -> frozenset[str]:
        """Return the members that answer and have caught up."""
        raft = self._raft
        census = self._census
        since_ns = now_ns - self._copy.election_timeout
        if now_ns - self._newer_mark.at_ns >= ROUND_NS:
            self._older_mark = self._newer_mark
            self._newer_mark = _CommitMark(now_ns, raft.commit_index)
        marked_ns, marked = self._older_mark
        # Under load, the way to a member takes many entries. Thesis 4.2.1: it has caught up if a round was short.
        was_short = now_ns - marked_ns < 3 * ROUND_NS
        least = min(raft.commit_index - BEHIND_MAX, marked if was_short else raft.commit_index)
        found = []
        for name, each in self.leadership.progress.items():
            answers = each.state is ProgressState.REPLICATE and each.heard_ns > since_ns
            has_caught_up = each.match_index > 0 and each.match_index >= least
            if answers and has_caught_up and not census.state_of(self._shard, name):
                found.append(name)
        return frozenset([*found, raft.me])

    def _is_void(self, name: str, now_ns: int) -> bool:
        """Return whether the folder or the process of a member is gone for good."""
        if number_of(name) not in self._census.names:
            return True
        if self._census.state_of(self._shard, name) in ("", "down"):
            return False
        progress = self.leadership.progress.get(name)
        # The report may be older than the copy. Then the copy answers.
        return now_ns >= self._trust_ns and (progress is None or progress.heard_ns < now_ns - TRUST_NS)

    def _versions(self) -> dict[str, int]:
        reports = self._census.reports
        numbers = {name: number_of(name) for name in self._raft.members.voters}
        return {name: reports[number].version if number in reports else 0 for name, number in numbers.items()}

    def _able(self, *, may_be_aside: bool = False) -> list[str]:
        """Return the voters that can run the shard."""
        census = self._census
        full = self._disk_space.full_nodes
        able = []
        for number, each in census.copies_of(self._shard).items():
            if each.identity not in self._raft.members.voters or each.flaw or each.is_unfit:
                continue
            has_full_disk = self._roster.node_of(each.identity) in full
            has_given_up = number == census.me and self._has_given_up
            is_aside = census.reports[number].is_aside and not may_be_aside
            if not (has_full_disk or has_given_up or is_aside):
                able.append(each.identity)
        return able
