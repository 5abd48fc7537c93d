"""`DurableShell` is the one engine of durable actors: inbox, transaction, commit queue, outbox.

An answer that leaves before the commit may report a change that a crash then loses. So no answer and no message leaves
before the records of that turn and of all earlier turns are committed. To wait after each handler would be safe, too,
but would allow only one message for each sync. Instead the shell runs ahead of the commit, holds the effects, and ends
each turn with one record of all transactions.

A shell runs the objects that commit together: one actor, or the entities of one shard. The `StateStore` is the journal
of the process or a Raft group.

Read `receiving.py` for the way of a message, then `end_turn`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from zactor.context import Later
from zactor.errors import ActorFailed, Failure
from zactor.kernel.addresses import slot_of
from zactor.kernel.cell import Cell
from zactor.kernel.interface import RuntimeKernel
from zactor.stateful.durable.commits import CommitQueue
from zactor.stateful.durable.context import DurableContext, NoRoom, lose
from zactor.stateful.durable.continuity import Continuity
from zactor.stateful.durable.delivery import Delivery, KnownReceivers
from zactor.stateful.durable.entries import PARKED, RECEIVED, Entries, Kept, name_of
from zactor.stateful.durable.operating import Operating
from zactor.stateful.durable.parked import PARKED_MAX, ParkedMessages
from zactor.stateful.durable.receiving import Receiving
from zactor.stateful.durable.state_store import StateStore
from zactor.stateful.durable.step_runner import StepRunner
from zactor.stateful.feeds.readers import FeedReaders

if TYPE_CHECKING:
    from zactor.kernel.cell import RemoteAsk, Wait

UNWRITTEN_MAX = 4096
"""So many changes may wait for the next record if their loss does no harm: acknowledgements, answers of reads."""

HELD: Later[Any] = Later(None, None)
"""Tells the kernel that the answer comes later."""


class DurableShell:
    """The engine of one actor or shard, for one start or term. All objects of the shell share `entries`.

    `must_write` says that the running turn needs a record. Any part may set it, and only `end_turn` clears it. `steps`
    has the calls of the outside that are in flight.
    """

    __slots__ = (
        "_kernel", "cell", "commits", "continuity", "delivery", "entries", "feed_writer", "is_closed", "must_write",
        "operating", "parked", "readers", "receiving", "steps", "store",
    )  # fmt: skip

    parked: ParkedMessages
    receiving: Receiving

    def __init__(self, cell: Cell, store: StateStore, entries: Entries, receivers: KnownReceivers) -> None:
        self.cell = cell
        self._kernel: RuntimeKernel = cell.kernel
        self.store = store
        self.entries = entries
        self.must_write = False
        self.is_closed = False
        self.commits = CommitQueue()
        self.continuity = Continuity(self)
        self.delivery = Delivery(self, receivers)
        self.operating = Operating(self)
        self.steps: StepRunner | None = None
        self.readers: FeedReaders | None = None
        self.feed_writer = 0  # marks this start or term in feeds, from its first item on: see `feeds/feed.py`

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        commits = self.commits
        if self.is_closed:
            return
        last_record = commits.turns[-1].record if commits.turns else commits.committed
        assert last_record == commits.next_record - 1, "each record is committed, or a turn waits for it"
        for name, value in self.entries.changes.items():
            assert (value is None) == (name not in self.entries.values), "the next record agrees with the memory"
            if name[0] in RECEIVED + PARKED:
                assert self.must_write, "to take or park a told message needs a record"

    def open(self, parked: ParkedMessages) -> None:
        """Begin to take messages. The store has filled the entries."""
        self.parked = parked
        self.receiving = Receiving(self)

    def close(self, error: Callable[[], Failure]) -> None:
        """Fail the asks that wait for a commit, and count the messages for plain actors that now never leave."""
        self.is_closed = True
        run_for = self._kernel.run_for
        # Effects are known by their function, also those that `Shard` and `EntityRuntime` append to `commits.held`.
        # All other effects are dropped: the next start or term resumes the committed outboxes and steps.
        for mail, function, values in self.commits.take_all():
            if function == self.answer:
                run_for(mail, self.answer, values[0], None, error())  # `values` are (ask, value, error)
            elif function == self.delivery.tell_once:
                run_for(mail, lose, self.cell, "stopped", *values[1:])  # (sender, address, message)
            elif getattr(function, "__func__", None) is DurableContext._publish:  # each object has its own bound method
                topic, message = values
                run_for(mail, lose, self.cell, "stopped", f"{self.cell.name}.{topic}", message)
        if self.steps is not None:
            self.steps.close()
        if self.readers is not None:
            self.readers.give_back(error())

    def step_runner(self) -> StepRunner:
        """Return the runner of the calls of the outside world."""
        if self.steps is None:
            self.steps = StepRunner(self.cell, self.hold, self.store.take_items)
        return self.steps

    def feed_readers(self) -> FeedReaders:
        """Return the readers of the feeds. Most shells never have any."""
        if self.readers is None:
            self.readers = FeedReaders(self)
        return self.readers

    def park(self, key: str, kept: Kept, sender: str, error: Failure | None) -> Failure:
        """Park a failed message, and return the error for the asker. No `error`: the message kills the process."""
        store = self.store
        name = f"{store.node}:{key}" if key else store.node
        because = store.strike_reason if error is None else str(error).removeprefix(f"{name}: ")
        if not self.parked.has_capacity:
            full = f"{store.title} has parked {PARKED_MAX} messages already, see `zactor lost`"
            return NoRoom(f"{full}; this one: {because}")
        known_as = self.parked.add_in(slot_of(key), kept, sender, name, because)
        self.must_write = True
        return ActorFailed(f"{name}: {name_of(kept)} is parked as {known_as}: {because}", because)

    # --- the commit
    def change_entry(self, name: str, value: object) -> None:
        """Set an entry, or remove it with None. The next end of a turn writes a record for that."""
        if value is None:
            self.entries.drop(name)
        else:
            self.entries.put(name, value)
        self.must_write = True

    def hold(self, function: Callable[..., None], *values: object) -> None:
        """Call a function when all that has happened until the end of this turn is committed."""
        self.commits.held.append((self._kernel.current, function, values))

    def answer(self, ask: Wait | RemoteAsk | None, value: object, error: Failure | None) -> None:
        """Send an answer at once. Call this through `hold`, or the answer could overtake the commit."""
        self._kernel.answer(self.cell, ask, value, error)

    def end_turn(self) -> None:
        """Hand the record of this turn to the store, and send the committed messages of the outboxes."""
        publications = self.receiving.publications
        if self.readers is not None and self.readers.due:
            self.readers.answer_due()  # first, since these answers are held with this turn
        if self.must_write or len(self.entries.changes) > UNWRITTEN_MAX:
            self.must_write = False
            if publications.changes:
                self.entries.changes |= publications.record()
            self.store.keep()
        elif self.commits.held or self.commits.turns:
            self.store.confirm()  # a turn without a record still waits for the earlier turns
        if publications.changes:
            self.store.keep_soon(publications.record())
        if self.delivery.due:
            self.delivery.flush()

    def release(self) -> None:
        """Carry out the effects of the turns that the store has committed."""
        self._kernel.run_each(self.commits.take_committed())
