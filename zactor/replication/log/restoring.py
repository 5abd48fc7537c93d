"""The end of a restored log: the entries that are not known to have been committed when the save was made.

A save can have an entry that only a deposed leader had. The group went on without that entry, and gave its revisions to
other changes. After a restore the entry can win, so its keys need new revisions, as after a recovery
(`Recovered`). All other keys and leases must keep their numbers. But no single folder shows where the
committed entries end: Raft does not store its commit index, and Paxos stores it late.

So each member writes down a `SavedEnd` before it takes part, since the first leader makes all logs equal. That leader
collects the notes. An entry was committed if a quorum had acknowledged it. A note that is missing can only make the
doubtful end longer, which is safe.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Callable, Collection, Sequence
from typing import TYPE_CHECKING, Protocol, TypeAlias

from zactor.errors import Failure
from zactor.message import Message, encode
from zactor.replication.members.bootstrap import ASK_S, SEEK_S
from zactor.replication.members.identity import SavedEnd
from zactor.replication.members.identity_file import IdentityFile
from zactor.replication.members.lineage import Lineage, floor_of
from zactor.replication.members.roster import Roster
from zactor.replication.requests.batches import CommandBatch, decode_batch
from zactor.replication.requests.session_records import encode_recovery, is_recovery
from zactor.replication.requests.sessions import Sessions

if TYPE_CHECKING:
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core

PATIENCE_NS = 3 * 10**9
"""The time for which a leader with a doubtful end waits for the notes of peers that may still be starting."""

IsQuorumAt: TypeAlias = Callable[[int, list[str]], bool]
"""Says whether the members with these identities are known to be enough to commit the entry with this index."""


class ReplayedState(Protocol):
    """The state that the applied part of the log has brought."""

    @property
    def sessions(self) -> Sessions:
        """The state machine with its sessions."""

    @property
    def time_ns(self) -> int:
        """The log's time at the last command."""

    @property
    def leadership(self) -> object | None:
        """The leadership of the core under which the member last began to serve."""

    def has_jumped_for(self, floor: int) -> bool:
        """Return whether the state has the jump of the lineage with this floor."""


class GetSavedEnd(Message[SavedEnd | None]):
    """Asks a peer what its folder had in the save. The answer is None if no restore began this lineage there."""

    lineage: Lineage


class CollectSavedEnds(Message[None]):
    """A timer message: ask the peers what their folders had in the save."""


def last_committed(ends: Collection[SavedEnd], is_quorum: IsQuorumAt) -> int:
    """Return the last index that these notes prove to be committed."""
    last = max(end.committed for end in ends)
    rows = [(end.identity, row) for end in ends for row in end.acknowledged]
    for index, leadership in sorted({(row.last, row.leadership) for _, row in rows}):
        alike = [(identity, row) for identity, row in rows if row.leadership == leadership]
        holders = [identity for identity, row in alike if row.first <= last + 1 and row.last >= index]
        if index > last and is_quorum(index, holders):
            last = index
    return last


class RestoredLog:
    """Finds out for one member how many commands keep their numbers when the count jumps to the floor.

    Until the jump, the service calls `note_applied` for each entry and snapshot, and a leader's service asks
    `sure_count` in each turn. The first such call starts `collect`. After the jump, the service calls `on_jumped`.
    """

    def __init__(self, member: Member[Core], state: ReplayedState, identity_file: IdentityFile, roster: Roster) -> None:
        self._member = member
        self._state = state
        self._identity_file = identity_file
        self._roster = roster
        self._indices = array("q")  # of the entries and snapshots that were applied before the jump, ascending
        self._counts = array("q")  # the number of commands up to each of these indices
        self._is_asking = False  # a `CollectSavedEnds` is on its way, or `collect` runs
        self._found: tuple[object, int] | None = None  # a leadership, and the result of `collect` for it

    def note_applied(self, index: int, count: int) -> None:
        """Note that the log has `count` commands up to `index`. Indices must ascend."""
        self._indices.append(index)
        self._counts.append(count)

    def on_jumped(self, records: Sequence[bytes]) -> bool:
        """Free the noted counts, since the count has jumped. `records` are those of the entry that was applied last.

        Return whether a snapshot has to replace that entry at once: see `Recovered`.
        """
        del self._indices[:]
        del self._counts[:]
        return any(map(is_recovery, records)) and self.saved_end(self._member.lineage) is not None

    def _count_up_to(self, index: int) -> int:
        """Return the number of commands up to `index`, or a lower number if a later snapshot hides it."""
        place = bisect_right(self._indices, index)
        return self._counts[place - 1] if place else 0

    def saved_end(self, lineage: Lineage) -> SavedEnd | None:
        """Return this member's note, if the member is in that lineage, and a restore has begun the lineage."""
        known = self._identity_file.known
        end = known.saved_end
        return end if end is not None and known.lineage == lineage and end.floor == floor_of(lineage) else None

    # --- at a recovery; `end` has the batches that are in the log, and not known to be committed
    def time_of_day_after(self, end: Sequence[bytes]) -> int:
        """Return what the service's `time_of_day_ns` will be when the `end` is applied."""
        last = self._last_batch(end)
        return last.time_ns + last.behind_ns

    def body_of_recovery(self, end: Sequence[bytes]) -> bytes:
        """In the new lineage: return the entry that has to follow the `end`, or b"" if none is needed."""
        state = self._state
        saved = self._identity_file.known.saved_end  # a restore may be unfinished
        sure = self._member.applied
        if saved is not None and not state.has_jumped_for(saved.floor):
            sure = self._count_up_to(saved.committed)
        if not state.sessions.renumbers or (not end and sure == self._member.applied):
            return b""
        last = self._last_batch(end)
        record = encode_recovery(sure, floor_of(self._member.lineage))
        return encode(CommandBatch(last.time_ns, (record,), last.behind_ns))

    def _last_batch(self, end: Sequence[bytes]) -> CommandBatch:
        state = self._state
        return decode_batch(end[-1]) if end else CommandBatch(state.time_ns, (), state.sessions.behind_ns)

    # --- after a restore
    def sure_count(self) -> int | None:
        """At the leader: return the number of commands that keep their numbers; None while the peers are asked."""
        member = self._member
        if self.saved_end(member.lineage) is None and member.regrouping.voters == {member.own_name}:
            return member.applied  # a recovery, which has dealt with the end of its log
        if self._found is not None:
            leadership, count = self._found
            if leadership is member.core.leadership:
                return count
        if not self._is_asking:
            self._is_asking = True
            member.after(0.0, CollectSavedEnds())
        return None

    async def collect(self, is_quorum: IsQuorumAt) -> None:
        """Ask the peers for their notes, until `sure_count` is known or this member no longer serves."""
        member = self._member
        leadership = self._state.leadership
        patient_ns = member.now_ns() + PATIENCE_NS
        answers = {member.own_name: self.saved_end(member.lineage)}
        try:
            while True:
                await self._ask_the_rest(answers)
                if not member.is_serving or member.core.leadership is not leadership:
                    return
                count = self._count_by(answers, is_quorum)
                silent = self._roster.nodes - answers.keys()
                has_waited = not silent or count == member.applied or member.now_ns() >= patient_ns
                if has_waited and member.can_commit_without(silent):
                    break
                await member.sleep(SEEK_S)
        finally:
            self._is_asking = False
        if count < member.applied:
            because = "the save does not show that the later changes were committed"
            member.log.warning("revisions_renewed", after=count, because=because)
        self._found = leadership, count

    async def _ask_the_rest(self, answers: dict[str, SavedEnd | None]) -> None:
        """Add the answers of further peers."""
        member = self._member
        question = GetSavedEnd(lineage=member.lineage)
        others = [ref for ref in self._roster.others if ref.name not in answers]
        asked = [(ref.name, member.ask(ref, question, timeout_s=ASK_S)) for ref in others]
        for name, answer in asked:
            try:
                answers[name] = await answer
            except Failure:
                continue  # the next round asks again

    def _count_by(self, answers: dict[str, SavedEnd | None], is_quorum: IsQuorumAt) -> int:
        ends = [end for end in answers.values() if end is not None]
        if not ends:
            return self._member.applied  # a recovery has begun this lineage
        return self._count_up_to(last_committed(ends, is_quorum))
