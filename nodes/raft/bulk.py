"""Large `AppendEntries` travel as `BulkEntries` by the bulk lane, so that heartbeats do not queue behind them."""

from __future__ import annotations

from zactor.message import decoder, encode
from zactor.replication.batches import BULK_SIZE

from .messages import AppendEntries, BulkEntries, LogEntry

_decode_entries = decoder(tuple[LogEntry, ...])


def to_bulk_if_large(message: AppendEntries) -> AppendEntries | BulkEntries:
    """Return the message in the form in which it is sent."""
    size = 0
    for entry in message.entries:
        size += len(entry.body)
    if size < BULK_SIZE:
        return message
    return BulkEntries(
        term=message.term,
        previous_index=message.previous_index,
        previous_term=message.previous_term,
        commit_index=message.commit_index,
        entries=encode(message.entries),
    )


def from_bulk(message: BulkEntries) -> AppendEntries:
    """Return the message in the form that the core knows."""
    return AppendEntries(
        term=message.term,
        previous_index=message.previous_index,
        previous_term=message.previous_term,
        commit_index=message.commit_index,
        entries=_decode_entries(message.entries),
        lineage=message.lineage,
    )
