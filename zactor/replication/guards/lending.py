"""Lends one member's state to a command, which tries new code on it (`zactor.deploys.checks.machine_check`).

A *loan* has all that a restart would read, which is the stored snapshot and the committed entries after it. It also has
what the running code has made of them: the results, and a snapshot of the present state. No file is changed, so a dry
run leaves no trace, and a second check finds the same as the first.
"""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.errors import Refused
from zactor.message import Message, Ref, decoder, encode
from zactor.replication.clients.client import Caller, RetryBudget
from zactor.replication.guards.machine_guard import MachineBug
from zactor.replication.guards.results import EntryResults
from zactor.replication.log.logfiles import LogFiles
from zactor.replication.log.snapshot_transfer import CHUNK_SIZE, Snapshots
from zactor.replication.protocols import Core, CoreActions
from zactor.replication.requests.service import Service

if TYPE_CHECKING:
    from zactor.replication.member import Member

LOAN_NS = 60 * 10**9
"""The time after which a loan that nobody reads is dropped. Its command may have been killed."""

PAGE_PIECES_MAX = 10_000
"""The most items of a page, so that a busy peer is not held up."""


class StateLoan(msgspec.Struct, frozen=True):
    """Describes a loan. Its items are the encoded `EntryResults`, and then the three rows whose counts stand here.

    The stored snapshot ends at `index`, after `applied` commands, the last one at `time_ns`. An entry without commands
    is empty. A row has no items if there is no such snapshot.
    """

    token: int
    stored_count: int
    entry_count: int
    present_count: int
    index: int = 0
    applied: int = 0
    time_ns: int = 0


class LoanPage(msgspec.Struct, frozen=True):
    """The next items of a loan, or none at its end. If the last item `is_cut`, the next page begins with its rest."""

    items: list[bytes]
    is_cut: bool


class LendState(Message[StateLoan]):
    """Makes a peer prepare a loan, which replaces any earlier one. Raises `Refused` while the peer is busy."""


class ReadLoan(Message[LoanPage]):
    """Takes the next page of a loan. Raises `Refused` if that loan has ended."""

    token: int


@dataclass(repr=False)  # `asyncio.run` takes the `repr` of its result, which lasts 25 s for 300 MB
class LentState:
    """A loan with its items."""

    loan: StateLoan
    results: EntryResults
    stored: list[bytes]
    entries: list[bytes]
    present: list[bytes]


async def borrow_state(caller: Caller, peer: Ref[Any], timeout_s: float) -> LentState:
    """Return the whole loan of a peer. A peer that is busy with a snapshot has `timeout_s`. Raises `Failure`."""
    budget = RetryBudget(caller, timeout_s)
    while True:
        try:
            loan = await caller.ask(peer, LendState(), timeout_s)
            break
        except Refused as busy:
            await budget.pause(busy)
    items: list[bytes] = []
    is_cut = False
    while (page := await caller.ask(peer, ReadLoan(token=loan.token), timeout_s)).items:
        if is_cut:
            items[-1] += page.items.pop(0)
        items += page.items
        is_cut = page.is_cut
    entries_at = 1 + loan.stored_count
    present_at = entries_at + loan.entry_count
    results: EntryResults = decoder(EntryResults)(items[0])
    return LentState(loan, results, items[1:entries_at], items[entries_at:present_at], items[present_at:])


@dataclass(eq=False, repr=False)
class StateLender:
    """Prepares and hands out the loans of one member."""

    _member: Member[Core]
    _service: Service
    _files: LogFiles[Any]
    _snapshotter: Snapshots[Any]

    _token: int = 0
    _items: deque[bytes | memoryview] = field(default_factory=deque)
    _until_ns: int = 0

    async def lend(self, actions: CoreActions[Any]) -> StateLoan:
        """Read the stored and the present state into memory. Raises `Refused`, `Corrupt`, `DiskFull`."""
        member = self._member
        snapshotter = self._snapshotter
        with snapshotter.reserved():
            self._token = 0  # an earlier borrower must not take the empty page for the end of its loan
            self._items.clear()
            head, stored = await self._files.read_stored()
            start = (0, 0, 0) if head is None else (head.index, head.applied, head.time_ns)
            first = start[0] + 1
            present: list[bytes] = []
            last = None  # after a halt, the new code must also get through the entries that this code could not apply
            with suppress(MachineBug):  # the new code may be meant to correct that
                last, present = await snapshotter.copy_state()
            entries = await snapshotter.read_all(actions.committed(first, last))
        results = self._service.results.since(first)
        if member.sessions.guard.distrust:  # a state that differs is no measure for other code
            results = EntryResults()
            present = []
        self._token = member.now_ns()
        self._items = deque([encode(results), *stored, *entries, *present])
        self._until_ns = member.now_ns() + LOAN_NS
        return StateLoan(self._token, len(stored), len(entries), len(present), *start)

    def page(self, token: int) -> LoanPage:
        """Remove and return the next items. Raises `Refused`."""
        if token != self._token:
            raise Refused("another command has asked for its state meanwhile, or the peer has restarted")
        self._until_ns = self._member.now_ns() + LOAN_NS
        taken: list[bytes] = []
        free_size = CHUNK_SIZE
        while self._items and len(taken) < PAGE_PIECES_MAX:
            item = memoryview(self._items.popleft())
            taken.append(bytes(item[:free_size]))
            if len(item) > free_size:
                self._items.appendleft(item[free_size:])
                return LoanPage(taken, is_cut=True)
            free_size -= len(item)
        return LoanPage(taken, is_cut=False)

    def look(self, now_ns: int) -> None:
        """Twice a second: drop a loan that nobody reads."""
        if self._items and now_ns > self._until_ns:
            self._items.clear()
            self._token = 0
