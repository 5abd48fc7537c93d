"""One member's part in a restart of its group, peer by peer. `zactor.deploys.rollout.group_turns` asks the questions.

A peer that is *ready* has only read its files. It may still lack entries, or halt on one. So a follower says yes only
when it has applied all that its leader had committed a moment ago, with the same results. The leader's results count,
since clients have got them. A follower goes on comparing them for as long as the leader runs other code.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

from zactor.errors import Failure, Unhandled
from zactor.message import Message, Ref
from zactor.replication.clients.admin import AWAY_S
from zactor.replication.consensus.coretimer import CoreTimer
from zactor.replication.consensus.health import GroupHealth
from zactor.replication.guards.digests import Digests
from zactor.replication.guards.results import EntryResults, ReadResults
from zactor.replication.guards.state_health import GrowingLog, MachineHealth
from zactor.replication.guards.witness import Witness
from zactor.replication.members.bootstrap import LOOK_S
from zactor.replication.members.regrouping import SILENT_TIMEOUTS
from zactor.replication.members.resizing import PeerStanding
from zactor.replication.members.roster import Roster
from zactor.replication.protocols import FoundingState
from zactor.replication.requests.defining import Definer
from zactor.replication.requests.service import Service

if TYPE_CHECKING:
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core

LAG_NS_MAX = 10**9
"""The time in which a follower must reach the leader's commit index."""

CAUGHT_UP_NS = 5 * 10**9
"""The time for which it then counts as caught up. A peer that hangs delays the launcher's next question by seconds."""

COMPARING_NS_MAX = 5 * 10**9
"""The longest wait for digests at the end of a deploy. Those of a large state, or of a slow machine, take longer."""

HANDOVER_TIMEOUTS = 4
"""Election timeouts after which a leader restarts without a successor. It may be the only proposer."""


class FollowLeader(Message[None]):
    """A timer message: catch up with the leader, and compare the results."""


@dataclass(eq=False, repr=False)
class RestartReadiness:
    """Answers `MayRestart` for one member, and compares the member's results with those of a leader with other code."""

    _member: Member[Core]
    _founding: FoundingState
    _roster: Roster
    _timer: CoreTimer
    _service: Service
    _digests: Digests
    _definer: Definer
    _files: GrowingLog
    _machine_health: MachineHealth
    _group_health: GroupHealth
    _witness: Witness

    _is_following: bool = False  # a `FollowLeader` is on its way, or `follow` runs
    _caught_up: tuple[str, int] = ("", 0)  # with which leader, and until when that counts
    _uncompared: int = 0  # the first index whose result was not compared yet
    _code_without_results: int | None = None  # the mark of a leader whose version of zactor keeps no results
    _mixed_ns: int | None = None  # when a launcher last asked while a peer had other code
    _handover: tuple[object, int] = (None, 0)  # the leadership that is being handed over, and until when

    def standing(self, going: Collection[str]) -> PeerStanding:
        """Say whether this member is well, and at the leader whether the group can do without the nodes `going`."""
        member = self._member
        if not member.has_group:
            return PeerStanding("pass", f"it {self._founding.lack}", is_leaderless=True)
        trouble = self._group_health.trouble
        is_leaderless = bool(trouble) and not self._timer.hears_leader
        word: Literal["yes", "no", "wait", "pass"]
        if self._machine_health.state:
            word = "wait" if self._machine_health.may_pass else "no"
            text = trouble
        elif is_leaderless:
            word = "pass"
            text = trouble
        elif self._definer.is_due and not going:  # a command that ends before the upgrade could not report its failure
            word = "wait"
            text = "its version or its settings are not in force yet"
        elif not going and self._awaits_digests():
            word = "wait"
            text = "its state has not been compared with those of its peers since they have the same code"
        elif member.is_serving:
            word, text = self._do_without(going)
        else:
            self._begin_following()
            word = "yes" if self._has_caught_up else "wait"
            text = "" if self._has_caught_up else trouble or "it has not caught up with a leader"
        return PeerStanding(
            word,
            text,
            leads=member.is_serving,
            is_leaderless=is_leaderless,
            is_unfit=bool(self._machine_health.state),
            code=self._digests.code,
            log_size=self._files.grown,
        )

    def _awaits_digests(self) -> bool:
        """Return whether a deploy has just ended. Old and new code may have left other states, with equal results."""
        comparison = self._digests.comparison
        if any(each.code not in (0, comparison.own.code) for each in comparison.others.values()):
            self._mixed_ns = self._member.now_ns()
            return False
        is_recent = self._mixed_ns is not None and self._member.now_ns() < self._mixed_ns + COMPARING_NS_MAX
        return is_recent and bool(comparison.own.code) and not comparison.is_settled

    # --- at the leader
    def _do_without(self, going: Collection[str]) -> tuple[Literal["yes", "no", "wait"], str]:
        member = self._member
        regrouping = member.regrouping
        staying = regrouping.voters.difference(going)
        # A group that needs each of its voters has to pause for any restart.
        if going and regrouping.has_quorum(staying) and not regrouping.has_quorum(staying & regrouping.alive()):
            away = ", ".join(sorted(staying - regrouping.alive()))
            is_hoped = regrouping.has_quorum(staying & regrouping.alive(SILENT_TIMEOUTS))
            return "wait" if is_hoped else "no", f"the group would have no quorum; bring {away} back first"
        if member.own_name not in going:
            return "yes", ""
        if self._handover[0] is not member.core.leadership:
            self._handover = member.core.leadership, member.now_ns() + HANDOVER_TIMEOUTS * member.election_timeout
            member.let_another_lead()
        return ("wait", "it hands over the leadership") if member.now_ns() < self._handover[1] else ("yes", "")

    # --- at a follower
    @property
    def _leader(self) -> str:
        return self._roster.node_of(self._member.core.leader)

    @property
    def _has_caught_up(self) -> bool:
        leader, until_ns = self._caught_up
        return leader == self._leader and self._member.now_ns() < until_ns and self._founding.doubt is None

    @property
    def _leader_code(self) -> int:
        """The mark of the code that the leader has last reported, or 0."""
        report = self._digests.comparison.others.get(self._leader)
        return 0 if report is None else report.code

    def look(self) -> None:
        """Twice a second: compare the new results, if the leader may run other code. After a start, catch up."""
        is_reported = self._leader in self._digests.comparison.others
        is_other = is_reported and self._leader_code not in (self._digests.code, self._code_without_results)
        has_news = self._service.results.end > max(self._uncompared, self._service.results.first)
        if (is_other and has_news) or self._witness.is_behind:
            self._begin_following()

    def _begin_following(self) -> None:
        if not self._is_following:
            self._is_following = True
            self._member.after(0.0, FollowLeader())

    async def follow(self) -> None:
        """Wait briefly for the entries that the leader has committed, and compare the results."""
        member = self._member
        with suppress(Failure):  # the next question or look tries again
            leader, question, _ = self._service.reads.question_for_leader()
            committed = await member.ask(leader, question, timeout_s=AWAY_S)
            wanted = committed if self._digests.code else 0  # an acceptor alone applies nothing
            until_ns = member.now_ns() + LAG_NS_MAX
            while member.applied_index < wanted and member.now_ns() < until_ns:
                await member.sleep(LOOK_S)
            has_reached = member.applied_index >= wanted
            await self._compare_with(leader)
            if has_reached:
                self._witness.on_caught_up()
                self._caught_up = leader.name, member.now_ns() + CAUGHT_UP_NS
        self._is_following = False

    async def _compare_with(self, leader: Ref[Any]) -> None:
        own = self._service.results.since(self._uncompared)
        is_unproven = bool(self._service.sessions.guard.unproven)
        if not own.checksums or is_unproven or self._leader_code in (self._digests.code, self._code_without_results):
            return
        try:
            question = ReadResults(first=own.first, code=self._digests.code)
            theirs = await self._member.ask(leader, question, timeout_s=AWAY_S)
        except Unhandled:
            self._code_without_results = self._leader_code
            return
        self._uncompared = min(own.end, theirs.end)
        if (index := own.first_difference(theirs)) is not None:
            self._machine_health.on_other_result(index, leader.name)
            await self._witness.on_other_result()

    def results_for(self, question: ReadResults) -> EntryResults:
        """Answer a follower. Peers with the same code compare digests instead, and a majority decides."""
        results = self._service.results
        if self._service.sessions.guard.unproven:  # no client has got them
            return EntryResults(question.first)
        return results.since(results.end if question.code == self._digests.code else question.first)
