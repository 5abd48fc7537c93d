"""`JournalState` is the store of an actor without `copies`. The entries go to the journal of the process.

The actor is always in memory, and shares one set of entries with the shell. A synced record is committed. The answers
of `store.py` are recorded like any other input, so a replay needs no disk.

Each actor has one `JournalState`, which is `shell.store`. All actors of a process share the `DurableStore` of
`store.py`, which this file calls the journal.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from zactor.kernel.addresses import channel_of
from zactor.kernel.cell import NOTHING, Cell, Mail, Wait, sender_name
from zactor.kernel.tap import as_recorded
from zactor.stateful.durable.commits import RECORDS_MAX
from zactor.stateful.durable.delivery import KnownReceivers
from zactor.stateful.durable.entries import EPOCH, NUMBER, OUTGOING, STRIKES, Changes, Entries, outgoing_entries
from zactor.stateful.durable.kept_values import KeptValue
from zactor.stateful.durable.outbox import Outbox, Outgoing
from zactor.stateful.durable.parked import ParkedMessages
from zactor.stateful.durable.shell import DurableShell
from zactor.stateful.durable.state_store import DurableRequest
from zactor.stateful.durable.step_jobs import StepJob
from zactor.stateful.durable.store import DurableStore
from zactor.stateful.durable.strikes import STRIKES_MAX, StrikeCounter, Suspect
from zactor.stateful.feeds.writing import take_batch
from zactor.stateful.holds.messages import DuePage
from zactor.stateful.holds.of_actors import due_page_of_actor
from zactor.stateful.introspection.outlines import outline_with
from zactor.stateful.sql.scans.messages import ScanState
from zactor.stateful.sql.scans.pages import page_of_actor

if TYPE_CHECKING:
    from zactor.stateful.durable.context import DurableContext


class JournalState:
    """The store of one actor, and the owner of the `shell`. `noted` are the events that were logged once."""

    __slots__ = (
        "_actor",
        "_cell",
        "_given",
        "_journal",
        "_strikes",
        "mark_unless_killer",
        "node",
        "noted",
        "shell",
        "title",
    )

    strike_reason = "it killed its process twice"

    def __init__(self, actor: DurableContext, journal: DurableStore, given: dict[str, object]) -> None:
        self._actor = actor
        self._given = given  # the settings and links
        self._cell = actor.cell
        self._journal = journal
        self.node = actor.cell.name
        self.title = self.node
        self.noted: tuple[str, ...] = ()
        self._strikes = StrikeCounter(journal, self.node, self._suspect_returns)
        self.mark_unless_killer = self._strikes.mark_unless_killer
        self.shell = DurableShell(actor.cell, self, Entries({}), KnownReceivers())

    def open(self, values: dict[str, Any]) -> None:
        """Give the shell the stored entries."""
        entries = self.shell.entries
        entries.values = values
        self._strikes.counts = {(source, number): count for source, number, count in values.get(STRIKES, ())}
        self.shell.open(ParkedMessages(self._cell, entries))

    def resume_outboxes(self) -> None:
        """Let the shell go on sending the stored messages."""
        for outbox in outboxes(self.shell.entries, self._cell).values():
            self.shell.delivery.resume(outbox)

    # --- objects
    def activate(self, _key: str, /) -> DurableContext:
        """Return the actor."""
        return self._actor

    def key_of(self, address: str) -> str | None:
        """Return "" for the name of the actor, and else None."""
        return "" if address == self.node else None

    def sender(self, _name: str, /) -> Cell:
        """Return the cell of the actor."""
        return self._cell

    def page(self, request: ScanState) -> list[bytes]:
        """Return the pieces of the actor's only page for a SQL query."""
        self._actor.note_seen()
        outline = outline_with(self._cell.kind, self._given)
        return page_of_actor(request, outline, self.shell.entries.values).pieces()

    def serve(self, request: DurableRequest) -> object:
        """Answer the message of a tool. Raises a `Failure`."""
        return self.shell.operating.serve(request)

    def take_items(self, job: StepJob, bodies: list[bytes]) -> None:
        """Store the items that an attempt has emitted."""
        take_batch(self._actor, job, bodies)

    def erased_offset(self, _address: str, /) -> int:
        """Return 0: an actor without keys is never erased."""
        return 0

    # --- commits
    def keep(self) -> None:
        """Close the turn, and give the record to the journal. Take no more mail while too many turns wait."""
        cell = self._cell
        commits = self.shell.commits
        self._journal.keep(cell, self.shell.entries.record()).notify = self.synced
        commits.close_turn(has_record=True)
        # A held cell takes no mail. That is unrelated to `commits.held`, the effects that wait.
        cell.held = cell.is_closed or len(commits.turns) >= RECORDS_MAX

    def confirm(self) -> None:
        """Close a turn without a record. No other process has this state, so only earlier turns are waited for."""
        cell = self._cell
        commits = self.shell.commits
        cell.kernel.run_each(commits.join_last_turn())
        if commits.turns and len(commits.turns[-1].effects) > cell.capacity:
            cell.held = True

    def synced(self, _wait: Wait) -> None:
        """Release the oldest turn: the journal reports records in order."""
        self._cell.held = self._cell.is_closed
        self.shell.commits.turns[0].is_committed = True
        self.shell.release()

    def keep_soon(self, changes: Changes) -> None:
        """Give the journal changes for which nobody waits."""
        self._journal.note(self._cell, changes)

    def wake(self) -> None:
        """Do nothing: each input of the actor's cell ends with a turn of this shell."""

    # --- outboxes
    def outbox_log(self, _slot: int, target: str, /) -> JournalOutboxLog:
        """Return the place for the messages to a receiver."""
        return JournalOutboxLog(self.shell.entries, target)

    def due_work(self, start: bytes) -> DuePage:
        """Answer `ListDue`."""
        return due_page_of_actor(self.shell.cell, self.shell.entries, start)

    def read_outboxes(self, marks: tuple[str, ...], start: bytes) -> tuple[list[KeptValue], bytes | None]:  # noqa: ARG002
        """Return an empty page: this store keeps all outgoing messages in the entries."""
        return [], None

    def sent_numbers(self) -> dict[str, int]:
        """Return the last number of each outbox, by `OutboxLog.counter`."""
        values = self.shell.entries.values
        return {name: number for name, number in values.items() if name.startswith(NUMBER + OUTGOING)}

    # --- the inbox
    def sender_entry(self, _slot: int, sender: str, /) -> str:
        """Return the name under which the numbers of a durable sender are stored."""
        return channel_of(sender)

    def idempotency_entry(self, _request: DurableRequest, key: str, /) -> str:
        """Return the name under which an idempotency key is stored."""
        return key

    def recorded(self, fact: bool) -> bool:
        """Give the recording a fact. In a replay, return the recorded one."""
        return bool(as_recorded(self._cell, int(fact)))

    def _suspect_returns(self, suspect: Suspect) -> None:
        """Remove a message's strikes with the record of this turn. After another death the marker has the count."""
        counts = self._strikes.counts
        if counts[suspect] < STRIKES_MAX or self.shell.parked.has_capacity:
            del counts[suspect]
            self.shell.entries.put(STRIKES, [(*message, count) for message, count in counts.items()])
            self.shell.must_write = True

    def note(self, event: str) -> None:
        """Count an event, such as a repeated message, and log the first occurrence."""
        cell = self._cell
        cell.measured().count(event, 1)
        if event not in self.noted:
            self.noted = (*self.noted, event)
            cell.kernel.log("info", cell, event, {"sender": sender_name(cell.kernel.current)})


class JournalOutboxLog:
    """The messages for one receiver, as entries. All messages are in memory, and all outboxes share one epoch."""

    slot = 0
    needs_proof = False

    def __init__(self, entries: Entries, target: str) -> None:
        self._entries = entries
        self.target = target
        self.counter = NUMBER + OUTGOING + target

    @property
    def epoch(self) -> str:
        """The epoch that the actor drew at the first start."""
        epoch: str = self._entries.values[EPOCH]
        return epoch

    @property
    def last(self) -> int:
        """The number of the last message that was added."""
        last: int = self._entries.values.get(self.counter, 0)
        return last

    def append(self, message: Outgoing, _count: int, _size: int, /) -> bool:
        """Number and store a message. Only the kept form is sent, since a replay has no other form after a start."""
        message.number = self._entries.next_number(OUTGOING + self.target)
        message.message = None
        # All entities of a slot share an outbox, so a message for one of them has its address with it.
        entry: tuple[object, ...] = message.kept if message.address == self.target else (*message.kept, message.address)
        if message.cause.trace is not None:
            entry = (*message.kept, message.address, message.cause.trace)
        self._entries.put(f"{OUTGOING}{message.number} {self.target}", entry)
        return True

    def read(self, _first: int, _last: int, _mean_size: int, /) -> list[Outgoing]:
        """Return no message, since all are in memory."""
        return []

    def remove(self, number: int) -> None:
        """Remove a message."""
        self._entries.drop(f"{OUTGOING}{number} {self.target}")

    def agreed(self) -> None:
        """Do nothing: `leave_reused` is right with any number of messages in flight."""

    def leave_reused(self, last: int) -> bool:
        """Count on behind the numbers that were used. Another epoch would concern all receivers."""
        self._entries.put(self.counter, max(self.last, last))
        return False

    def forget(self) -> None:
        """Remove the counter."""
        self._entries.drop(self.counter)


def outboxes(entries: Entries, sender: Cell | None = None) -> dict[str, Outbox]:
    """Return the outboxes among the entries of an actor, by receiver."""
    found: dict[str, list[Outgoing]] = {}
    for each in outgoing_entries(entries.values):
        cause = NOTHING if each.trace is None else Mail(None, 0, 0, 0, 0, None, trace=each.trace)
        found.setdefault(each.channel, []).append(Outgoing(each.kept, each.address, sender, cause, number=each.number))
    return {
        target: Outbox(JournalOutboxLog(entries, target), sorted(found[target], key=lambda each: each.number))
        for target in sorted(found)
    }
