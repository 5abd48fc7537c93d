"""Puts the logs of a group side by side, and finds where they differ and what is committed. Pure.

A stopped Raft peer has not stored its commit index, and a Paxos peer has not stored its last choices. To call an entry
committed because a majority has it would be wrong: Figure 8 of the Raft paper shows such an entry being overwritten. So
`_is_safe` asks for more. An entry for which no proof is found is only `STORED`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from zactor.replication.log.log_pages import ListedEntry, LogOutline

COMMITTED = "committed"
STORED = "stored"
IN_SNAPSHOT = "snapshot"
MISSING = "-"


class LogWindow(NamedTuple):
    """The entries of one peer in a range of indices."""

    outline: LogOutline
    entries: Mapping[int, ListedEntry]


class ComparedEntry(NamedTuple):
    """An entry, with its state at each peer: one of the four constants above."""

    entry: ListedEntry
    states: dict[str, str]


def _content(entry: ListedEntry) -> tuple[object, ...]:
    """Return what makes two entries the same. Paxos may choose one value in several ballots."""
    return (entry.body,) if entry.proposer else (entry.term, entry.kind, entry.body)


def first_difference(windows: Mapping[str, LogWindow], indices: range) -> int | None:
    """Return the first index at which a peer lacks an entry or has another one. A snapshot differs from nothing."""
    for index in indices:
        entries = [each.entries.get(index) for each in windows.values() if each.outline.first_index <= index]
        is_compacted = len(entries) < len(windows)
        contents = {None if entry is None else _content(entry) for entry in entries}
        if len(contents) > 1 or (is_compacted and None in contents):
            return index
    return None


def compared(windows: Mapping[str, LogWindow]) -> Iterator[ComparedEntry]:
    """Yield each different entry in the windows, in the order of indices and terms."""
    entries = {entry: None for window in windows.values() for entry in window.entries.values()}
    committed = {(entry.index, _content(entry)) for entry in entries if _is_committed(entry, windows)}
    for window in windows.values():  # in Raft, all entries before a committed one are committed (5.3)
        own = [index for index, each in window.entries.items() if (index, _content(each)) in committed]
        last = max(own, default=0)
        earlier = (each for index, each in window.entries.items() if index < last and not each.proposer)
        committed |= {(each.index, _content(each)) for each in earlier}
    for entry in sorted(entries, key=lambda each: (each.index, each.term)):
        state = COMMITTED if (entry.index, _content(entry)) in committed else STORED
        yield ComparedEntry(entry, {name: _state_at(window, entry, state) for name, window in windows.items()})


def _state_at(window: LogWindow, entry: ListedEntry, state: str) -> str:
    if entry.index < window.outline.first_index:
        return IN_SNAPSHOT
    return state if window.entries.get(entry.index) == entry else MISSING


def _is_committed(entry: ListedEntry, windows: Mapping[str, LogWindow]) -> bool:
    holders = [each.outline for each in windows.values() if each.entries.get(entry.index) == entry]
    if any(entry.index <= each.committed for each in holders):
        return True
    everybody = [each.outline for each in windows.values()]
    newest = max(everybody, key=lambda each: (each.last_term, each.last_index if each.last_term else each.committed))
    if not _is_quorum(holders, newest) or entry.index > newest.quorums_until:
        return False
    if entry.proposer:  # a quorum has accepted it in one ballot (Made Simple 2.2)
        return entry.index > newest.committed
    return _is_safe(entry, holders, everybody, newest)


def _is_safe(entry: ListedEntry, holders: list[LogOutline], everybody: list[LogOutline], newest: LogOutline) -> bool:
    """Return whether no later leader of Raft can lack an entry that a majority has."""
    if _is_quorum([each for each in holders if each.term == entry.term], newest):
        return True  # the majority got it in its own term (Raft 5.4.2)
    voters = {name for rule in newest.quorums for name in rule.members}
    has_rival = any(each.last_term > entry.term and each not in holders for each in everybody)
    return not has_rival and voters <= {each.identity for each in everybody}


def _is_quorum(peers: list[LogOutline], newest: LogOutline) -> bool:
    identities = {each.identity for each in peers}
    return all(len(identities.intersection(rule.members)) >= rule.size for rule in newest.quorums)
