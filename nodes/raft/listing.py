"""The log of a Raft peer in pages, for `zactor raft log`: from its memory, or from the files of a stopped one."""

from __future__ import annotations

from functools import partial

from zactor.errors import Corrupt
from zactor.message import decoder
from zactor.replication.log.log_pages import (
    ListedEntry,
    LogOutline,
    LogPage,
    PageReader,
    QuorumRule,
    ReadLog,
    StoredLog,
    page_of,
)

from .log import RaftLog
from .recovery import LogRecovery, RaftRecord
from .storage import RaftHead, RaftJournalHead


def raft_page(log: RaftLog, identity: str, term: int, commit_index: int, asked: ReadLog) -> LogPage:
    """Return a page of a log."""
    members = log.members
    quorums = tuple(QuorumRule(each, len(each) // 2 + 1) for each in (members.voters, members.outgoing) if each)
    outline = LogOutline(
        identity, log.first_index, log.last_index, commit_index, quorums, log.last_index, term, log.last_term
    )
    indices = range(max(asked.first, log.first_index), min(asked.first + asked.count, log.last_index + 1))
    entries = ((index, log.entry(index)) for index in indices)
    return page_of(outline, (ListedEntry(index, each.term, each.body, each.kind.value) for index, each in entries))


def stored_reader(stored: StoredLog) -> tuple[str, PageReader]:
    """Return the name of the state machine, and the log in a peer's files. Raises `Corrupt`, and msgspec's errors."""
    heads: list[RaftJournalHead] = [decoder(RaftJournalHead)(records[0]) for records in stored.journals]
    snapshot: RaftHead | None = decoder(RaftHead)(stored.snapshot_head) if stored.snapshot_head else None
    members = heads[0].members if snapshot is None else snapshot.members
    if members is None:
        raise Corrupt("the beginning of this peer's log is missing")
    index, term = (0, 0) if snapshot is None else (snapshot.index, snapshot.term)
    recovery = LogRecovery(index, term)
    for records in stored.journals:
        for record in map(decoder(RaftRecord), records[1:]):
            recovery.take(record)
    log = RaftLog(members, index, term, recovery.entries)
    return heads[0].machine, partial(raft_page, log, stored.memory.identity, recovery.hard_state.term, index)
