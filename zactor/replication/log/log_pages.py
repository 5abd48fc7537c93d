"""The log of one peer in pages, as `zactor raft log` and `zactor paxos log` read it from a peer or from its folder."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Annotated, TypeAlias

import msgspec

from zactor.message import Message
from zactor.recording.machines import MachineShapes, shapes_of
from zactor.replication.guards.machine_guard import class_of_machine
from zactor.replication.members.identity import PeerMemory
from zactor.replication.messages import Number
from zactor.values.secrets.secret import blanked

PAGE_ENTRIES_MAX = 1_000
PAGE_SIZE = 1 << 20
"""A page takes no further entry after this many bytes, so that a busy peer is not held up."""


class ListedEntry(msgspec.Struct, frozen=True, array_like=True):
    """An entry of Raft with its term and `kind`, or a slot of Paxos with the number and `proposer` of its ballot."""

    index: int
    term: int
    body: bytes
    kind: int = 0  # the value of Raft's `EntryType`
    proposer: str = ""  # only a slot of Paxos has one


class QuorumRule(msgspec.Struct, frozen=True, array_like=True):
    """Any `size` of these identities are a quorum."""

    members: tuple[str, ...]
    size: int


class LogOutline(msgspec.Struct, frozen=True, array_like=True):
    """The extent of a log. A snapshot replaces the entries before `first_index`.

    The peer knows the entries up to `committed` to be committed or chosen. The next entries need all of `quorums`, up
    to the index `quorums_until`. `term` and `last_term`, that of the last entry, are 0 in Paxos.
    """

    identity: str
    first_index: int
    last_index: int
    committed: int
    quorums: tuple[QuorumRule, ...]
    quorums_until: int
    term: int = 0
    last_term: int = 0


class LogPage(msgspec.Struct, frozen=True, array_like=True):
    """The answer to `ReadLog`. Only the answer for no entries has the types of the `machine`."""

    outline: LogOutline
    entries: tuple[ListedEntry, ...]
    machine: MachineShapes | None = None


class ReadLog(Message[LogPage]):
    """Asks any peer for its entries from `first` on, with their secrets blanked. Raises `Refused` without a group."""

    first: Number = 0
    count: Annotated[int, msgspec.Meta(ge=0, le=PAGE_ENTRIES_MAX)] = 0


PageReader: TypeAlias = Callable[[ReadLog], LogPage]


class StoredLog(msgspec.Struct, frozen=True):
    """The files of a stopped peer: its identity, the head of its snapshot or b"", and the records of each journal."""

    memory: PeerMemory
    snapshot_head: bytes
    journals: list[list[bytes]]


def with_machine(page: LogPage, asked: ReadLog, machine: object) -> LogPage:
    """Return a running peer's answer: the page, with the types of its state machine if no entries were asked for."""
    return page if asked.count else msgspec.structs.replace(page, machine=shapes_of(class_of_machine(machine)))


def page_of(outline: LogOutline, entries: Iterable[ListedEntry]) -> LogPage:
    """Return the page with as many of the entries as fit, and at least one."""
    taken = []
    size = 0
    for entry in entries:
        taken.append(msgspec.structs.replace(entry, body=blanked(entry.body)))
        size += len(entry.body)
        if size >= PAGE_SIZE:
            break
    return LogPage(outline, tuple(taken))
