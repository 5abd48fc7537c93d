"""`StateStore` is the interface between a durable shell and the place that keeps the state.

There are two stores. `journal_state.py` keeps one actor in the journal of the process. `../entities/shard.py` keeps
the entities of one shard, or one actor with `copies`, in a Raft group. An actor must behave the same on both. So a
store decides only the format of a record, and when a record is committed. The shell decides the effect of each message.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from zactor.actor import Handler
from zactor.kernel.asking.numbered import Numbering
from zactor.kernel.cell import Cell, Mail
from zactor.message import Message

if TYPE_CHECKING:
    from zactor.stateful.durable.context import DurableContext
    from zactor.stateful.durable.entries import Changes
    from zactor.stateful.durable.kept_values import KeptValue
    from zactor.stateful.durable.outbox import OutboxLog
    from zactor.stateful.durable.step_jobs import StepJob
    from zactor.stateful.holds.messages import DuePage
    from zactor.stateful.sql.scans.messages import ScanState


class DurableRequest(msgspec.Struct):
    """A message for a durable object. `handler` is None for the message of a tool.

    `key` and `slot` name an entity; an actor without keys has "" and 0.
    """

    mail: Mail
    message: Message[Any]
    handler: Handler | None
    numbering: Numbering | None = None
    key: str = ""
    slot: int = 0


class StateStore(Protocol):
    """The store of one shell."""

    @property
    def node(self) -> str:
        """The name under which others know the node."""

    @property
    def title(self) -> str:
        """The subject of an error about a limit: `ledger`, or `a shard of carts`."""

    # --- objects
    def activate(self, key: str) -> DurableContext:
        """Return the object for a message. Raises `Corrupt`, or asks to read first: then nothing has changed."""

    def key_of(self, address: str) -> str | None:
        """Return the key in an address, or None if the addressed object is not in this store."""

    def sender(self, name: str) -> Cell:
        """Return the cell in whose name the messages of an object leave."""

    def serve(self, request: DurableRequest) -> object:
        """Answer the message of a tool. Raises a `Failure`."""

    def page(self, request: ScanState) -> list[bytes]:
        """Return the pieces of a page for a SQL query. Raises as `activate` does."""

    def take_items(self, job: StepJob, bodies: list[bytes]) -> None:
        """Store the items that an attempt has emitted, before any message that is posted later."""

    def erased_offset(self, address: str, /) -> int:
        """Return an offset that no erased feed of an address has exceeded."""

    # --- commits
    def keep(self) -> None:
        """Close the turn in the commit queue, and write the turn's record."""

    def confirm(self) -> None:
        """Close a turn without a record. The effects leave when the store knows that nobody has a newer state."""

    def keep_soon(self, changes: Changes) -> None:
        """Write changes for which nobody waits."""

    def wake(self) -> None:
        """Have the shell's turn ended soon, after a change that came with no message."""

    # --- outboxes
    def outbox_log(self, slot: int, target: str) -> OutboxLog:
        """Return the place for the messages from a slot to a receiver."""

    def due_work(self, start: bytes) -> DuePage:
        """Return a page of the timers that are due, the unfinished steps, and the messages in outboxes."""

    def read_outboxes(self, marks: tuple[str, ...], start: bytes) -> tuple[list[KeptValue], bytes | None]:
        """Return a page of the outgoing messages that are stored outside of the entries, and have one of `marks`.

        The second result is the `start` of the next page, or None after the last page.
        """

    def sent_numbers(self) -> dict[str, int]:
        """Return the last number of each outbox, by `OutboxLog.counter`."""

    # --- the inbox
    def sender_entry(self, slot: int, sender: str) -> str:
        """Return the name under which the numbers of a durable sender are stored."""

    def idempotency_entry(self, request: DurableRequest, key: str) -> str:
        """Return the name under which an idempotency key is stored."""

    def recorded(self, fact: bool) -> bool:
        """Record and return a fact that a replay cannot work out. In a replay, return the recorded fact."""

    # --- messages that kill
    def mark_unless_killer(self, source: str, number: int) -> bool:
        """Name a message on the crash marker. Return False instead after too many strikes: see `strikes.py`."""

    @property
    def strike_reason(self) -> str:
        """The reason that is shown for a message with too many strikes."""

    def note(self, event: str) -> None:
        """Count an event, such as a repeated message, and log the first occurrence."""
