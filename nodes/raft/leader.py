"""The leader's part of Raft (Figure 2, leaders; thesis 3.10, 4, 6.4), which a peer has while it leads.

Entries are sent when `ready` is called, so that those of one turn are sent together. They are sent before they are
durable here: the leader's own log is one among others when a majority is counted (thesis 10.2.1).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.message import Message

from .log import members_entry
from .members import Members
from .messages import (
    Appended,
    AppendEntries,
    EntryType,
    Heartbeat,
    HeartbeatReply,
    LogEntry,
    Rejected,
    SnapshotTaken,
    TimeoutNow,
)
from .progress import Progress, ProgressState

if TYPE_CHECKING:
    from .core import Raft


class RaftLeadership:
    """The time in which a peer leads, in one term. `progress` has all other members."""

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self._first_index = raft.log.last_index + 1  # of this term
        self.progress: dict[str, Progress] = {}
        self._heartbeat_ns = 0
        self._check_ns = raft.now_ns + raft.settings.election_timeout_ns
        self._round = 0
        self._asked: list[int] = []  # reads for the next round
        self._barriers: list[tuple[int, int, list[int]]] = []  # round, commit index when it was asked, reads
        self._uncommitted_size = 0
        self._snapshots: list[str] = []  # peers that need one, since they were last taken
        self._transfer = ""
        self._transfer_ns = 0

    def begin(self) -> None:
        """Append an entry of this term, which commits all before it, too (paper 5.4.2, 8)."""
        self._follow_members()
        self._append(LogEntry(self._raft.term, EntryType.EMPTY, b""))
        self._beat()

    def give_up(self) -> list[int]:
        """End leading. Return the reads that get no answer."""
        return self._asked + [token for _, _, tokens in self._barriers for token in tokens]

    @property
    def deadline_ns(self) -> int:
        """The time when `tick` has something to do."""
        due = [self._heartbeat_ns, self._check_ns]
        return min([*due, self._transfer_ns] if self._transfer else due)

    def tick(self) -> None:
        """Send heartbeats when due, check for a majority, and give up a transfer that takes too long."""
        raft = self._raft
        now_ns = self._raft.now_ns
        if now_ns >= self._check_ns:
            self._check_quorum()
            if raft.leadership is not self:
                return
        if self._transfer and now_ns >= self._transfer_ns:
            self._transfer = ""
        if now_ns >= self._heartbeat_ns:
            self._beat()

    def step(self, source: str, message: Message[None]) -> None:
        """Handle an answer."""
        progress = self.progress.get(source)
        if progress is None:
            return  # it is no member any more
        progress.heard_ns = self._raft.now_ns
        if isinstance(message, Appended):
            self._on_appended(source, progress, message.index)
        elif isinstance(message, Rejected):
            self._on_rejected(progress, message)
        elif isinstance(message, HeartbeatReply):
            progress.round = max(progress.round, message.round)
            if message.has_lost and progress.match_index == self._raft.log.last_index:
                progress.lost()  # nothing is in flight that it could refuse
            self._remind(source, progress)
            self._confirm()
        elif isinstance(message, SnapshotTaken):
            self._on_appended(source, progress, message.last_index)

    # --- heartbeats
    def _beat(self) -> None:
        raft = self._raft
        self._heartbeat_ns = raft.now_ns + raft.settings.heartbeat_ns
        self._round += 1
        if self._asked:
            self._barriers.append((self._round, raft.commit_index, self._asked))
            self._asked = []
        for name, progress in self.progress.items():
            # Never more than it is known to have: the rest of its log may be another one.
            commit_index = min(raft.commit_index, progress.match_index)
            raft.send_now(name, Heartbeat(term=raft.term, commit_index=commit_index, round=self._round))
        self._hand_over()
        self._confirm()

    def _check_quorum(self) -> None:
        """Step down without answers from a majority for an election timeout: there may be a new leader (thesis 6.2)."""
        raft = self._raft
        timeout_ns = raft.settings.election_timeout_ns
        self._check_ns = raft.now_ns + timeout_ns
        if not raft.members.agree(lambda name: name == raft.me or raft.now_ns - self._heard_ns(name) <= timeout_ns):
            raft.follow("", because="no majority answers it", rule="Raft thesis 6.2")

    def postpone_check(self, now_ns: int) -> None:
        """Give the others a whole election timeout to answer: they, or this peer, were busy.

        That is safe, since reads have a round of heartbeats of their own.
        """
        self._check_ns = now_ns + self._raft.settings.election_timeout_ns

    def _heard_ns(self, name: str) -> int:
        progress = self.progress.get(name)
        return progress.heard_ns if progress is not None else 0

    # --- reads (thesis 6.4)
    def read_barrier(self, token: int) -> None:
        """Answer the read (`Raft.answer_reads`) when a majority has confirmed, after now, that this peer leads."""
        self._asked.append(token)

    @property
    def _has_committed(self) -> bool:
        """Whether an entry of this term is committed, so that all earlier ones are known to be."""
        return self._raft.commit_index >= self._first_index

    def _confirm(self) -> None:
        raft = self._raft
        if not self._has_committed:
            return
        confirmed = raft.members.agreed(
            lambda name: self._round if name == raft.me else self.progress[name].round if name in self.progress else 0
        )
        while self._barriers and self._barriers[0][0] <= confirmed:
            _, index, tokens = self._barriers.pop(0)
            # One that was asked before an entry of this term was committed did not know the commit index.
            raft.answer_reads(tokens, max(index, self._first_index))

    # --- entries (paper 5.3)
    def propose(self, body: bytes) -> int | None:
        """Append a command. Return None during a transfer, or when too many bytes are not committed."""
        if self._transfer or self._uncommitted_size + len(body) > self._raft.settings.uncommitted_size_max:
            return None
        return self._append(LogEntry(self._raft.term, EntryType.COMMAND, body))

    def _append(self, entry: LogEntry) -> int:
        self._uncommitted_size += len(entry.body)
        return self._raft.append(entry)

    def send_entries(self) -> None:
        """Send each peer the entries that it lacks, as its window allows, and the heartbeat for reads."""
        if self._asked:
            self._beat()
        last_index = self._raft.log.last_index
        for name, progress in self.progress.items():
            if progress.next_index > last_index and progress.state is ProgressState.REPLICATE:
                continue
            while progress.may_send and self._send_to(name, progress):
                pass

    def _send_to(self, name: str, progress: Progress) -> bool:
        """Send one message with entries. Return whether there were any to send."""
        raft = self._raft
        log = self._raft.log
        if self._needs_snapshot(name, progress):
            return False
        if progress.next_index > log.last_index and progress.state is ProgressState.REPLICATE:
            return False
        entries = log.slice(progress.next_index, log.last_index, raft.settings.append_size_max)
        self._send_append(name, progress, entries)
        progress.sent(progress.next_index - 1 + len(entries), sum(len(each.body) for each in entries))
        return True

    def _needs_snapshot(self, name: str, progress: Progress) -> bool:
        """Return whether the next entry for a peer is compacted (paper 7). Then it gets the snapshot instead."""
        log = self._raft.log
        if log.term(progress.next_index - 1) is not None:
            return False
        progress.send_snapshot(log.first_index - 1)
        self._snapshots.append(name)
        return True

    def _send_append(self, name: str, progress: Progress, entries: tuple[LogEntry, ...]) -> None:
        raft = self._raft
        previous_index = progress.next_index - 1
        previous_term = raft.log.term(previous_index)
        assert previous_term is not None, "what was sent is in the log"
        message = AppendEntries(
            term=raft.term,
            previous_index=previous_index,
            previous_term=previous_term,
            commit_index=raft.commit_index,
            entries=entries,
        )
        raft.send_now(name, message)

    def _remind(self, name: str, progress: Progress) -> None:
        """Send an empty append, since entries or their answer may have been lost. If the peer refuses it, they are sent
        again.
        """
        progress.is_waiting = False
        # A window that is full may have kept it so far behind that what comes next is compacted.
        if progress.state is ProgressState.REPLICATE and progress.inflight and not self._needs_snapshot(name, progress):
            self._send_append(name, progress, ())

    def _on_appended(self, name: str, progress: Progress, index: int) -> None:
        if index > self._raft.log.last_index:
            return  # of another log: a peer of another group, or a liar
        if progress.appended(index):
            self._advance_commit()
        if name == self._transfer:
            self._hand_over()

    def _on_rejected(self, progress: Progress, message: Rejected) -> None:
        index, _ = self._raft.log.agreement(message.hint_index, message.hint_term)
        if message.has_lost or progress.contradicts(message.index, min(index, message.hint_index)):
            progress.match_index = 0  # what it acknowledged before
        progress.rejected(message.index, index + 1)

    def on_persisted(self) -> None:
        """Note that more of its own log is durable."""
        self._advance_commit()

    def _advance_commit(self) -> None:
        """Commit all entries that a majority has, if the last of them is of this term (Figure 2; 5.4.2)."""
        raft = self._raft
        reached = raft.members.agreed(self._match_index)
        if reached <= raft.commit_index or raft.log.term(reached) != raft.term:
            return
        before = raft.commit_index
        raft.commit(reached)
        self._uncommitted_size -= sum(
            len(each.body) for each in raft.log.slice(max(before + 1, self._first_index), reached)
        )
        self._confirm()
        # Also what a leader before this one has begun, and did not come to end.
        if before < max(raft.log.members_index, self._first_index) and raft.log.members_index <= reached:
            self._members_committed()

    def _match_index(self, name: str) -> int:
        if name == self._raft.me:
            return self._raft.durable_index
        progress = self.progress.get(name)
        return 0 if progress is None else progress.match_index

    def take_snapshots(self) -> list[str]:
        """Return the peers that need a snapshot, and forget them."""
        taken = self._snapshots
        self._snapshots = []
        return taken

    def snapshot_sent(self, name: str) -> None:
        """Note that a peer has stored the whole snapshot."""
        progress = self.progress.get(name)
        if progress is not None and progress.state is ProgressState.SNAPSHOT:
            progress.snapshot_sent()

    def snapshot_failed(self, name: str) -> None:
        """Find out what a peer lacks, since the snapshot could not be sent."""
        progress = self.progress.get(name)
        if progress is not None and progress.state is ProgressState.SNAPSHOT:
            progress.give_up_snapshot()

    # --- members (thesis 4)
    def change_members(self, voters: tuple[str, ...], learners: tuple[str, ...]) -> int | str:
        """Begin to change the members. Return the index of the entry, or why it cannot be done now."""
        raft = self._raft
        if not self._has_committed:
            return "no entry of this leader's term is committed yet"  # Ongaro 2015: or two changes may not overlap
        if raft.log.members_index > raft.commit_index or raft.members.is_joint:
            return "another change of the members is in progress"
        if not voters:
            return "there must be a voter"
        if self._transfer:
            return f"leadership is being handed over to {self._transfer}"
        return self._put_members(raft.members.towards(voters, learners))

    def _put_members(self, members: Members) -> int:
        index = self._append(members_entry(self._raft.term, members))
        self._follow_members()
        return index

    def _follow_members(self) -> None:
        raft = self._raft
        names = [name for name in raft.members.all if name != raft.me]
        next_index = raft.log.last_index + 1
        self.progress = {
            name: self.progress.get(name) or Progress(0, next_index, heard_ns=raft.now_ns) for name in names
        }

    def _members_committed(self) -> None:
        raft = self._raft
        if raft.members.is_joint:
            self._put_members(raft.members.settled())
        elif not raft.members.is_voter(raft.me):
            raft.follow("", because="it is no member any more", rule="Raft thesis 4.2.2")

    # --- leadership transfer (thesis 3.10)
    def transfer(self, name: str) -> str:
        """Hand leadership over to a voter. Returns "" or why that cannot be done. Nothing is proposed meanwhile."""
        raft = self._raft
        progress = self.progress.get(name)
        if progress is None or name not in raft.members.voters:
            return f"{name} is no other voter; the voters are {', '.join(raft.members.voters)}"
        if self._transfer and self._transfer != name:
            return f"leadership is being handed over to {self._transfer}"
        self._transfer = name
        self._transfer_ns = raft.now_ns + raft.settings.election_timeout_ns
        self._hand_over()
        return ""

    def _hand_over(self) -> None:
        """Tell the next leader to begin an election, once it has the whole log. Repeat this with each heartbeat."""
        raft = self._raft
        progress = self.progress.get(self._transfer)
        if progress is not None and progress.match_index == raft.log.last_index:
            raft.send_now(self._transfer, TimeoutNow(term=raft.term))
