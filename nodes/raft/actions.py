"""The actions of a Raft core, carried out on a real disk and a real state machine.

A Raft peer and a copy of a shard differ in how they find their group and whom they serve. Both hold a `RaftActions`.

A member that has just won an election has all committed entries, but does not know yet which entries are committed. An
answer from the state machine could be stale. So the member serves only after it has applied the empty entry of its own
term (thesis 6.4; `apply`).
"""

from __future__ import annotations

from collections.abc import Container, Generator
from functools import partial
from typing import TYPE_CHECKING

from zactor.replication.consensus.election_log import ElectionLog
from zactor.world import QuickDisk

from .core import Raft, RaftReady, RaftSettings
from .log import RaftLog
from .messages import EntryType
from .storage import RaftDiskState, RaftStorage

if TYPE_CHECKING:
    from zactor.replication.member import Member


class RaftActions:
    """Connects one Raft core with its member. `saved_index` is the last entry that was handed to the disk.

    With `saves_in_turn`, new entries become durable within their turn while the disk is fast. That saves a turn.
    """

    def __init__(
        self, member: Member[Raft], storage: RaftStorage, *, explains: bool = False, saves_in_turn: bool = False
    ) -> None:
        self._member = member
        self._parts = member._member_parts
        self._storage = storage
        self._explains = explains
        self._saves_in_turn = saves_in_turn
        self._election_log = ElectionLog(member)
        self.saved_index = 0

    def begin(self, me: str, found: RaftDiskState, heartbeat_ns: int = 0) -> None:
        """Start the core under the identity `me`, with the state that was `found` on the disk."""
        member = self._member
        head = found.head
        log = RaftLog(head.members, head.index, head.term, found.entries, head.kept_out)
        # A node `kv` without replicas becomes `kv/0` when it gets some, and its folder still says `kv`.
        if f"{me}/0" in (member.own_name, *log.members.all):
            me = f"{me}/0"
        # With `int`, since a `Duration` calculates slowly.
        settings = RaftSettings(int(heartbeat_ns or member.heartbeat), int(member.election_timeout))
        self._raft: Raft = Raft(me, log, found.hard_state, settings, member.rng, member.now_ns())
        self._parts.use_core(self._raft, self)
        self._parts.log_service.start(head.index, head.applied, head.time_ns)
        if [f"{name}/0" for name in log.members.all] == [me]:
            self._raft.stand_alone(member.now_ns())  # to put the new name into the log
        if found.torn_size:
            member.log.warning("journal_cut", bytes=found.torn_size, because="a_write_was_torn")
        for text in found.damaged:
            member.log.error("journal_damaged", because=text, rule="the leader sends the lost entries again")
        member.log.info(
            "log_recovered",
            peer=me,
            term=found.hard_state.term,
            first_index=log.first_index,
            last_index=log.last_index,
            commands=head.applied,
        )
        self._parts.core_driver.go_on()

    def order(self, body: bytes) -> tuple[int, int] | None:
        """Propose a batch of commands as one entry. Return the entry's index and term, or None."""
        index = self._raft.propose(body)
        return None if index is None else (index, self._raft.term)

    def note(self) -> None:
        """Log each change of role, and each vote. If this peer no longer leads, fail the requests that wait."""
        raft = self._raft
        if not (raft.roles or raft.votes):
            return
        roles = raft.roles
        votes = raft.votes
        raft.roles = []
        raft.votes = []
        for role in roles:
            fields = {"term": role.term, "leader": role.leader, "because": role.because, "rule": role.rule}
            self._election_log.note(f"became_{role.name}", fields)
        for candidate, request, reason in votes:
            asked = {"to": self._parts.roster.node_of(candidate), "term": request.term, "pre_vote": request.is_pre}
            event = "vote_granted" if reason.is_granted else "vote_refused"
            self._election_log.note(event, {**asked, "because": reason.because, "rule": reason.rule})
        if roles and self._member.has_stopped_serving():
            self._parts.founding.give_up(self._member.not_leader())

    def save(self, ready: RaftReady) -> None:
        """Begin to make hard state and entries durable."""
        save = ready.save
        if save is None or (self._saves_in_turn and save.hard_state is None and self._save_in_turn(ready)):
            return
        if save.first_index <= self.saved_index:
            because = "the leader has others in their place"
            self._member.log.info(
                "log_cut", first=save.first_index, last=self.saved_index, because=because, rule="Raft 5.3"
            )
        self.saved_index = save.first_index + len(save.entries) - 1
        self._member.saving.save(save.number, partial(self._storage.save, self._raft.hard_state, save))

    def _save_in_turn(self, ready: RaftReady) -> bool:
        """Make entries durable now if that is quick, and acknowledge them before older entries are applied."""
        disk = self._parts.turn_disk
        saving = self._member.saving
        if saving.is_writing or saving.is_full or not self.save_synced(ready, disk, disk.folder):
            return False
        saving.pace.end(self._member.now_ns(), has_more=False, is_electing=False)
        if ready.send_after:
            saving.send_after(ready.send_after)
            ready.send_after = []
            disk.send_now()
        return True

    def save_synced(self, ready: RaftReady, disk: QuickDisk, folder: str) -> bool:
        """Make a save durable before returning, if it only appends and the storage can. Return whether it is done."""
        raft = self._raft
        save = ready.save
        if save is None or save.first_index <= self.saved_index:
            return False
        if not self._storage.save_synced(raft.hard_state, save, disk, folder):
            return False
        self.saved_index = save.first_index + len(save.entries) - 1
        raft.persisted(save.number)
        return True

    def apply(self, ready: RaftReady) -> bool:
        """Apply committed entries to the machine, and answer their clients. Return whether the core may have more."""
        raft = self._raft
        if not ready.committed:
            return raft.commit_index >= ready.committed_index  # the only voter has just saved within the turn
        for index, entry in enumerate(ready.committed, ready.committed_index):
            if entry.kind is EntryType.COMMAND:
                self._parts.log_service.apply(index, entry.term, entry.body)
            elif entry.kind is EntryType.MEMBERS:
                members = raft.log.members_at(index)
                self._member.log.info("members_changed", index=index, voters=members.voters, learners=members.learners)
            elif entry.term == raft.term and raft.leadership is not None:  # this leader's own empty entry
                self._member.serve()
                self._member.log.info("serving", term=raft.term, commands=self._member.applied, rule="Raft thesis 6.4")
        last = ready.committed_index + len(ready.committed) - 1
        if self._explains:
            rule = "Raft 5.3, 5.4.2: a majority has them"
            self._member.log.info("applied", first=ready.committed_index, last=last, rule=rule)
        self._parts.log_service.has_applied(last)
        self._parts.snapshotter.look()
        return True

    @property
    def progress(self) -> tuple[int, int]:
        """The term and index of the last entry, by which logs are compared (paper 5.4.1)."""
        return self._raft.log.last_term, self._raft.log.last_index

    def committed(self, first: int, last: int | None) -> Generator[bytes]:
        """Yield the batches of the entries from `first` to `last`, or to the commit index; b"" for no batch."""
        for index in range(first, (self._raft.commit_index if last is None else last) + 1):
            entry = self._raft.log.entry(index)
            yield entry.body if entry.kind is EntryType.COMMAND else b""

    def lags(self) -> dict[str, int]:
        """Return how far each follower of this leader is behind the commit index, by identity."""
        raft = self._raft
        assert raft.leadership is not None, "it leads"
        return {name: raft.commit_index - each.match_index for name, each in raft.leadership.progress.items()}

    def can_commit_without(self, nodes: Container[str]) -> bool:
        """Return whether a majority is left without these nodes."""
        return not self._raft.members.refuse(lambda name: self._parts.roster.node_of(name) in nodes)


def best_voter(member: Member[Raft], nodes: set[str]) -> str:
    """Return the other voter with the longest log, among the `nodes` that have free space; "" if there is none."""
    raft = member.core
    parts = member._member_parts
    nodes = nodes.difference(parts.disk_space.full_nodes)
    assert raft.leadership is not None, "it leads"
    known = raft.leadership.progress
    able = [name for name in known if name in raft.members.voters and parts.roster.node_of(name) in nodes]
    return max(able, key=lambda name: known[name].match_index, default="")


async def become_only_voter(member: Member[Raft], body: bytes = b"") -> None:
    """Append the entry that names this member as the only voter, and any `body`. Wait until both are durable."""
    member.core.stand_alone(member.now_ns(), body)
    member._member_parts.core_driver.go_on()
    await member.disk.synced()
