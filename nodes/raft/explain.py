"""The log events of the setting `explain`: the meaning of each message, with its section in the paper or thesis."""

from __future__ import annotations

from zactor.message import Message

from .messages import (
    Appended,
    AppendEntries,
    Rejected,
    RequestVote,
    SnapshotTaken,
    TimeoutNow,
    Vote,
)


def explain(message: Message[None]) -> tuple[str, dict[str, object]] | None:
    """Return the name and fields of the event for a message that is sent; None for heartbeats and the like."""
    match message:
        case RequestVote(is_pre=True):
            return "would_you_vote_asked", {**_end_of_log(message), "rule": "Raft thesis 9.6"}
        case RequestVote():
            return "vote_asked", {**_end_of_log(message), "rule": "Raft 5.2"}
        case Vote():
            return None  # each vote is logged anyway, with its reason
        case AppendEntries(entries=()):
            return None
        case AppendEntries():
            first = message.previous_index + 1
            last = message.previous_index + len(message.entries)
            return "entries_sent", {"term": message.term, "first": first, "last": last, "rule": "Raft 5.3"}
        case Appended():
            return "entries_durable", {"index": message.index, "rule": "Raft 5.3: the logs agree up to there"}
        case Rejected():
            return "entries_refused", {"index": message.index, "rule": "Raft 5.3: there is no such entry before them"}
        case TimeoutNow():
            return "leadership_handed_over", {"term": message.term, "rule": "Raft thesis 3.10"}
        case SnapshotTaken():
            return "snapshot_is_in_use", {"index": message.last_index, "rule": "Raft 7"}
    return None


def _end_of_log(message: RequestVote) -> dict[str, object]:
    return {"term": message.term, "last_index": message.last_index, "last_term": message.last_term}
