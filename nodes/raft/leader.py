"""Raft's rules for a leader: replication, commitment, reads, and changes of members (Figure 2, "Leaders").

When is an entry committed? "When a majority has it" is wrong, as Figure 8 of the paper shows with five peers:

1. S1 leads term 2, gives entry A to S2, and crashes.
2. S5 wins term 3 with the votes of S3 and S4, appends B at the same index, and crashes.
3. S1 wins term 4, and gives A to S3. Now a majority has A.
4. S1 crashes. S5 can still win, since its last term, 3, beats the last term of S2 and S3. S5 overwrites A with B.

So a leader counts replicas only for an entry of its own term (paper 5.4.2; `_advance_commit`). Once a majority has an
entry of term 4, S5 gets no majority of votes, and all earlier entries are committed with that entry. To get there
without waiting for a client, a new leader appends an empty entry.

A read has a similar trap: the leader may have been deposed without knowing. So a read waits until a majority has
answered a heartbeat that was sent after the read came (thesis 6.4; `read_barrier`).

Entries are sent before they are durable at the leader, so that all disks sync at the same time. That is safe, because
the leader counts its own log only up to the last durable entry (thesis 10.2.1; `_match_index`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from zactor.message import Message
from zactor.replication.members.membership import KeptOut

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
from .progress import PROBE_SIZE_MAX, Progress, ProgressState

if TYPE_CHECKING:
    from .core import Raft


class ReadBarrier(msgspec.Struct, frozen=True):
    """Reads that wait until a majority has answered the heartbeat `round`. `commit_index` is their readIndex."""

    round: int
    commit_index: int
    tokens: tuple[int, ...]


class RaftLeadership:
    """The "volatile state on leaders" of Figure 2, for one term. `progress` has each other member."""

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self._first_index = raft.log.last_index + 1  # of the first entry of this term
        self.progress: dict[str, Progress] = {}
        self._heartbeat_ns = 0  # when the next heartbeat is due
        self._check_ns = raft.now_ns + raft.settings.election_timeout_ns  # when `_check_quorum` is due
        self._round = 0  # the number of the last heartbeat
        self._asked: list[int] = []  # the tokens of reads that wait for the next heartbeat
        self._barriers: list[ReadBarrier] = []
        self._uncommitted_size = 0
        self._snapshots: list[str] = []  # followers that need a snapshot, for the next `ready`
        self._transfer = ""  # the voter that is to lead next
        self._transfer_ns = 0  # when that transfer is given up

    def begin(self) -> None:
        """Announce the new leader, and append the empty entry that commits all earlier entries (paper 5.4.2, 8)."""
        self._follow_members()
        self._append(LogEntry(self._raft.term, EntryType.EMPTY, b""))
        self._beat()

    def give_up(self) -> list[int]:
        """Return the tokens of the reads that fail because the leadership ends."""
        return self._asked + [token for barrier in self._barriers for token in barrier.tokens]

    @property
    def deadline_ns(self) -> int:
        """The time when `tick` has something to do."""
        due_ns = min(self._heartbeat_ns, self._check_ns)
        return min(due_ns, self._transfer_ns) if self._transfer else due_ns

    def tick(self) -> None:
        """Send heartbeats when due, check for a majority, and give up a transfer that takes too long."""
        raft = self._raft
        now_ns = raft.now_ns
        if now_ns >= self._check_ns:
            self._check_quorum()
            if raft.leadership is not self:
                return
        if self._transfer and now_ns >= self._transfer_ns:
            self._transfer = ""
        if now_ns >= self._heartbeat_ns:
            self._beat()

    def receive(self, source: str, message: Message[None]) -> None:
        """Handle a follower's answer. `Raft.receive` has checked that the answer is of this term."""
        progress = self.progress.get(source)
        if progress is None:
            return  # the sender is no longer a member
        progress.heard_ns = self._raft.now_ns
        if isinstance(message, Appended):
            self._on_appended(source, progress, message.index)
        elif isinstance(message, Rejected):
            self._on_rejected(progress, message)
        elif isinstance(message, HeartbeatReply):
            progress.round = max(progress.round, message.round)
            if message.has_lost and progress.match_index == self._raft.log.last_index:
                progress.lost()  # no entries are in flight, so no `Rejected` would show the loss
            self._remind(source, progress)
            self._confirm()
        elif isinstance(message, SnapshotTaken):
            self._on_appended(source, progress, message.last_index)

    # --- heartbeats
    def _beat(self) -> None:
        """Send a round of heartbeats. The reads that have come since the last round wait for this round."""
        raft = self._raft
        self._heartbeat_ns = raft.now_ns + raft.settings.heartbeat_ns
        self._round += 1
        if self._asked:
            self._barriers.append(ReadBarrier(self._round, raft.commit_index, tuple(self._asked)))
            self._asked = []
        for name, progress in self.progress.items():
            # A heartbeat has no consistency check, and beyond `match_index` the follower may have other entries.
            commit_index = min(raft.commit_index, progress.match_index)
            raft.send_now(name, Heartbeat(term=raft.term, commit_index=commit_index, round=self._round))
        self._hand_over()
        self._confirm()

    def _check_quorum(self) -> None:
        """Step down if no majority has answered for an election timeout, so that clients go elsewhere (thesis 6.2)."""
        raft = self._raft
        timeout_ns = raft.settings.election_timeout_ns
        self._check_ns = raft.now_ns + timeout_ns
        since_ns = raft.now_ns - timeout_ns
        if not raft.members.agree(lambda name: name == raft.me or self.progress[name].heard_ns >= since_ns):
            raft.follow("", because="no majority answers it", rule="Raft thesis 6.2")

    def postpone_check(self, now_ns: int) -> None:
        """Give the followers another election timeout to answer, because a process was busy.

        Safety does not depend on the check: each read and each commit needs a majority of its own.
        """
        self._check_ns = now_ns + self._raft.settings.election_timeout_ns

    # --- reads (thesis 6.4)
    def read_barrier(self, token: int) -> None:
        """Answer the read (`Raft.answer_reads`) when a majority has confirmed, after now, that this peer leads."""
        self._asked.append(token)

    @property
    def _has_committed(self) -> bool:
        """Whether an entry of this term is committed. Until then the leader's commit index may be too low."""
        return self._raft.commit_index >= self._first_index

    def _confirm(self) -> None:
        """Release the reads whose round of heartbeats a majority has answered."""
        if not self._barriers or not self._has_committed:
            return
        confirmed = self._raft.members.agreed(self._answered_round)
        while self._barriers and self._barriers[0].round <= confirmed:
            barrier = self._barriers.pop(0)
            # A read from before this term's first commit has noted a commit index that may be too low.
            self._raft.answer_reads(barrier.tokens, max(barrier.commit_index, self._first_index))

    def _answered_round(self, name: str) -> int:
        if name == self._raft.me:
            return self._round
        return self.progress[name].round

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
        """Send each follower the entries that it lacks, as far as its window allows.

        `Raft.ready` calls this, so the entries of one turn share a message, and the reads share a round of heartbeats.
        """
        if self._asked:
            self._beat()
        last_index = self._raft.log.last_index
        for name, progress in self.progress.items():
            if progress.next_index > last_index and progress.state is ProgressState.REPLICATE:
                continue
            while progress.may_send and self._send_to(name, progress):
                pass

    def _send_to(self, name: str, progress: Progress) -> bool:
        """Send a follower one AppendEntries. Return False if there is nothing that can be sent."""
        raft = self._raft
        log = raft.log
        if self._order_snapshot(name, progress):
            return False
        if progress.next_index > log.last_index and progress.state is ProgressState.REPLICATE:
            return False
        previous_index = progress.next_index - 1
        is_probe = progress.state is ProgressState.PROBE
        size_max = min(raft.settings.append_size_max, PROBE_SIZE_MAX if is_probe else progress.window.size_max // 2)
        entries = log.slice(progress.next_index, log.last_index, size_max)
        size = sum([len(each.body) for each in entries])
        if is_probe:
            entries = entries if progress.probed(size) else ()
        elif not progress.sent(previous_index + len(entries), size, raft.now_ns):
            return False
        self._send_append(name, previous_index, entries)
        return True

    def _order_snapshot(self, name: str, progress: Progress) -> bool:
        """Order the snapshot for a follower whose next entry is compacted (paper 7). Return whether that is so."""
        log = self._raft.log
        if log.term(progress.next_index - 1) is not None:
            return False
        progress.send_snapshot(log.first_index - 1)
        self._snapshots.append(name)
        return True

    def _send_append(self, name: str, previous_index: int, entries: tuple[LogEntry, ...]) -> None:
        raft = self._raft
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
        """Recover from lost messages, each time that a follower answers a heartbeat. No other timer repeats entries.

        A probe may be sent again. Entries in flight are followed by an empty AppendEntries on their own lane: if the
        entries were lost, the follower rejects that message, and the leader sends the entries again.
        """
        if not progress.is_waiting and not progress.window.messages:
            return
        if not progress.window.may_remind(self._raft.now_ns, self._raft.settings.heartbeat_ns):
            return
        progress.is_waiting = False
        # A full window may have kept the follower so far behind that its next entry is compacted.
        if progress.state is ProgressState.REPLICATE and not self._order_snapshot(name, progress):
            self._send_append(name, progress.next_index - 1, ())

    def takes_bulk(self, name: str) -> bool:
        """Return whether the entries for a follower travel by the bulk lane now."""
        progress = self.progress.get(name)
        return progress is not None and progress.window.is_bulk

    def _on_appended(self, name: str, progress: Progress, index: int) -> None:
        if index > self._raft.log.last_index:
            return  # this leader never sent that entry, so the sender belongs to another group
        if progress.appended(index):
            self._advance_commit()
        if name == self._transfer:
            self._hand_over()

    def _on_rejected(self, progress: Progress, message: Rejected) -> None:
        """Move the follower's `next_index` back, past all entries that its hint rules out (end of paper 5.3)."""
        index, _ = self._raft.log.agreement(message.hint_index, message.hint_term)
        if message.has_lost or progress.contradicts(message.index, min(index, message.hint_index)):
            progress.match_index = 0  # the follower's earlier acknowledgements are void
        progress.rejected(message.index, index + 1)

    def on_persisted(self) -> None:
        """Count again: more of the leader's own log is durable."""
        self._advance_commit()

    def _advance_commit(self) -> None:
        """Commit up to the last entry that a majority has, but only if that entry is of this term (paper 5.4.2)."""
        raft = self._raft
        reached = raft.members.agreed(self._match_index)
        # An entry of an earlier term can still be overwritten, although a majority has the entry (Figure 8).
        if reached <= raft.commit_index or raft.log.term(reached) != raft.term:
            return
        before = raft.commit_index
        raft.commit(reached)
        own_entries = raft.log.slice(max(before + 1, self._first_index), reached)
        self._uncommitted_size -= sum(len(each.body) for each in own_entries)
        self._confirm()
        # A change of members goes on when its entry is newly committed. The first commit of a term counts as news, too:
        # an earlier leader may have left a change half done.
        is_news = before < raft.log.members_index or before < self._first_index
        if is_news and raft.log.members_index <= reached:
            self._members_committed()

    def _match_index(self, name: str) -> int:
        """Return the index up to which a member durably has this leader's log."""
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
        """Probe the follower again, since the snapshot could not be sent."""
        progress = self.progress.get(name)
        if progress is not None and progress.state is ProgressState.SNAPSHOT:
            progress.give_up_snapshot()

    # --- members (thesis 4)
    def change_members(
        self, voters: tuple[str, ...], learners: tuple[str, ...], kept_out: KeptOut | None = None
    ) -> int | str:
        """Append a new configuration, one change at a time. Return its index, or the reason for a refusal."""
        raft = self._raft
        if not self._has_committed:
            # Another log may have an uncommitted change of an earlier leader, and the majorities of the two changes
            # need not overlap. A commit in this term rules that log out (Ongaro's correction of the thesis, 2015).
            return "no entry of this leader's term is committed yet"
        # C-new is appended when C-old,new commits, so the first term covers a joint configuration. The second term
        # stays because a change that began from a joint configuration could elect two leaders.
        if raft.log.members_index > raft.commit_index or raft.members.is_joint:
            return "another change of the members is in progress"
        if not voters:
            return "there must be a voter"
        if self._transfer:
            return f"leadership is being handed over to {self._transfer}"
        return self._put_members(raft.members.towards(voters, learners), kept_out)

    def _put_members(self, members: Members, kept_out: KeptOut | None = None) -> int:
        index = self._append(members_entry(self._raft.term, members, kept_out or self._raft.log.kept_out))
        self._follow_members()
        return index

    def _follow_members(self) -> None:
        """Keep a `Progress` for exactly the other members. A new member is probed from the end of the log."""
        raft = self._raft
        names = [name for name in raft.members.all if name != raft.me]
        next_index = raft.log.last_index + 1
        self.progress = {
            name: self.progress.get(name) or Progress(0, next_index, heard_ns=raft.now_ns) for name in names
        }

    def _members_committed(self) -> None:
        """Go on from C-old,new to C-new (paper 6). A leader that is not in the committed C-new steps down."""
        raft = self._raft
        if raft.members.is_joint:
            self._put_members(raft.members.settled())
        elif not raft.members.is_voter(raft.me):
            raft.follow("", because="it is no member any more", rule="Raft thesis 4.2.2")

    # --- leadership transfer (thesis 3.10)
    def transfer(self, name: str) -> str:
        """Begin to hand leadership over to a voter. Return "", or the reason for a refusal.

        Nothing is proposed meanwhile, so that the voter can catch up.
        """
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
        """Once the next leader has the whole log, tell that peer to begin an election. Each heartbeat repeats this."""
        raft = self._raft
        progress = self.progress.get(self._transfer)
        if progress is not None and progress.match_index == raft.log.last_index:
            raft.send_now(self._transfer, TimeoutNow(term=raft.term))
