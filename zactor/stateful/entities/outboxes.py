"""Stores the outboxes of a shard as rows. `zactor.stateful.durable.delivery` sends the messages.

Suppose a shard with a full outbox took no more messages. Two shards that tell each other could then wait for ever. So
an outbox overflows onto the disk, and only the first messages are in memory. A keyed entity always handles a message
from a durable actor, also while a receiver is away.

A *channel* has the messages from one slot to one durable node, or to one slot of a keyed node.
"""

from __future__ import annotations

import secrets
from typing import TYPE_CHECKING, Protocol

from zactor.kernel.addresses import channel_of, slot_of
from zactor.kernel.cell import Mail
from zactor.message import Message, encode
from zactor.stateful.durable.context import Outboxes
from zactor.stateful.durable.delivery import KnownReceivers
from zactor.stateful.durable.entries import Entries, Kept
from zactor.stateful.durable.kept_values import KeptValue, kept_value
from zactor.stateful.durable.outbox import Outbox, Outgoing, is_too_much
from zactor.stateful.entities import rows
from zactor.stateful.entities.store import NotCached

if TYPE_CHECKING:
    from zactor.stateful.entities.runtime import EntityRuntime
    from zactor.stateful.entities.shard import Shard

PAGE = 64
PAGE_SIZE = 1 << 20
"""The most messages of a channel in memory, and the most bytes."""

LARGE_SIZE = 16 * PAGE_SIZE // PAGE
"""The mean size above which messages are read one at a time."""


class RuntimeOutboxes(Outboxes, Protocol):
    """The place where the told messages of all entities of a process go. A replay brings its own."""

    receivers: KnownReceivers


class EntityOutboxes:
    """Passes the messages of the running handler to the outboxes of the entity's shard."""

    def __init__(self, runtime: EntityRuntime) -> None:
        self._runtime = runtime
        self.receivers = KnownReceivers()

    def is_full(self, target: str, count: int, size: int) -> bool:
        """Return whether too much waits for a receiver, with the messages and bytes of the running handler."""
        entity = self._runtime.transaction()
        if not entity.may_refuse:
            return is_too_much(count, size)
        is_full = entity.shard.shell.delivery.is_full(target, count, size, entity.slot)
        if is_full and (entity.slot, target) in entity.shard.shell.delivery.outboxes:
            self._runtime.tap.add("full", target, "", count)
        return is_full

    def add(self, address: str, kept: Kept, message: Message[object], /) -> None:
        """Take a message from a handler that has ended."""
        entity = self._runtime.current
        assert entity is not None, "it has told this"
        entity.shard.shell.delivery.add(address, kept, message, entity.sender, entity.slot)


class ShardOutboxes:
    """Finds the stored channels of a shard. `proven` has the channels whose receivers have agreed in this term."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self.proven: set[str] = set()
        self._cursor = rows.OUTBOX

    def load(self) -> None:
        """Give the shell an outbox for each stored channel. After `NotCached`, the next call goes on from there."""
        shard = self._shard
        while found := shard.store.scan(self._cursor, rows.OUTBOX + rows.END, 1):
            [(row, _)] = found
            slot, target, first = rows.parse_outgoing(row)
            log = ChannelRows(shard, slot, target)
            shard.shell.delivery.resume(Outbox(log, unread=log.last - first + 1))
            self._cursor = rows.channel_prefix(slot, target) + rows.END
        self._drop_left_traces()

    def _drop_left_traces(self) -> None:
        """Remove stored trace contexts whose messages were delivered."""
        shard = self._shard
        for name in [name for name in shard.entries.values if name[0] == rows.OUTGOING_TRACE]:
            target, _, number = name[3:].rpartition(" ")
            outbox = shard.shell.delivery.outboxes.get((int(name[1:3]), target))
            if outbox is None or int(number) <= outbox.log.last - len(outbox):
                shard.entries.drop(name)

    def count_from(self, keys: set[str]) -> int:
        """Count the messages that these entities may have told. Unread messages of the same slots all count."""
        slots = set(map(slot_of, keys))
        senders = {f"{self._shard.node}:{key}" for key in keys}
        count = 0
        for outbox in self._shard.shell.delivery.outboxes.values():
            if outbox.log.slot in slots:
                count += outbox.unread + sum(1 for each in outbox.messages if each.sender.name in senders)
        return count

    def read(self, marks: tuple[str, ...], start: bytes) -> tuple[list[KeptValue], bytes | None]:
        """Return the next messages whose shapes have some marks, and where further ones start. Raises `NotCached`."""
        end = rows.OUTBOX + rows.END
        found, reached = self._shard.scan(max(start, rows.OUTBOX), end, PAGE)
        values: list[KeptValue] = []
        size = 0
        for row, content in found:
            size += len(content)
            if values and size > PAGE_SIZE:
                return values, row
            _, target, _ = rows.parse_outgoing(row)
            value = kept_value(target, rows.read_outgoing(content).kept)
            if value.mark in marks:
                values.append(value)
        return values, None if reached == end else reached


class ChannelRows:
    """The `OutboxLog` of one channel. Each channel has a separate epoch."""

    def __init__(self, shard: Shard, slot: int, target: str) -> None:
        self._shard = shard
        self.slot = slot
        self.target = target
        self.counter = _counter_of(slot, target)
        known: tuple[str, int] = shard.entries.values.get(self.counter) or (self._new_epoch(), 0)
        self.epoch, self.last = known
        # With several messages in flight, `leave_reused` would repeat those that the receiver has taken meanwhile.
        self.needs_proof: bool = self.counter not in shard.outboxes.proven
        self._prefix = rows.channel_prefix(slot, target)
        # The trace context of a message is an entry beside its row.
        self._traces = f"{rows.OUTGOING_TRACE}{slot:02}{target} "
        self._is_reading = False

    def _new_epoch(self) -> str:
        cell = self._shard.cell
        return f"${cell.rng().getrandbits(63):x}"

    def append(self, message: Outgoing, count: int, size: int) -> bool:
        """Number and store a message, behind `count` others of `size` bytes. Return whether to keep it in memory."""
        self.last += 1
        message.number = self.last
        self._shard.entries.put(self.counter, (self.epoch, self.last))
        _, _, key = message.sender.name.partition(":")
        value = encode(rows.OutgoingRow(message.kept, key, message.address, message.cause.root))
        self._shard.put(self._prefix + self.last.to_bytes(8), value)
        if message.cause.trace is not None:
            self._shard.entries.put(f"{self._traces}{self.last}", message.cause.trace)
        return count < PAGE and size < PAGE_SIZE

    def read(self, first: int, last: int, mean_size: int) -> list[Outgoing]:
        """Return the next stored messages. An empty list means that the shard is still reading the disk."""
        if self._is_reading:
            return []
        shard = self._shard
        start = self._prefix + first.to_bytes(8)
        end = self._prefix + (last + 1).to_bytes(8)
        try:
            found = shard.store.scan(start, end, 1 if mean_size > LARGE_SIZE else PAGE)
        except NotCached as miss:
            self._is_reading = True
            shard.fetch(miss, self._on_read)
            return []
        messages = []
        for row, value in found:
            stored = rows.read_outgoing(value)
            sender = shard.sender(shard.address_of(stored.sender_key))
            _, _, number = rows.parse_outgoing(row)
            trace = shard.entries.values.get(f"{self._traces}{number}")
            cause = Mail(None, stored.root, 0, stored.root, 0, None, trace=trace)
            messages.append(Outgoing(stored.kept, stored.address, sender, cause, number=number))
        return messages

    def _on_read(self) -> None:
        self._is_reading = False
        delivery = self._shard.shell.delivery
        delivery.due[self.slot, self.target] = None
        delivery.flush()  # at once, while the store has the blocks

    def remove(self, number: int) -> None:
        """Remove a message."""
        self._shard.put(self._prefix + number.to_bytes(8), None)
        if (name := f"{self._traces}{number}") in self._shard.entries.values:
            self._shard.entries.drop(name)
        self._shard.write_soon()

    def agreed(self) -> None:
        """Note that the receiver has acknowledged a message."""
        self._shard.outboxes.proven.add(self.counter)

    def leave_reused(self, _last: int, /) -> bool:
        """Take another epoch. New numbers would mean to write all rows again."""
        self.epoch = self._new_epoch()
        self._shard.entries.put(self.counter, (self.epoch, self.last))
        return True

    def forget(self) -> None:
        """Remove the counter."""
        self._shard.entries.drop(self.counter)


def append_offline(entries: Entries, slot: int, address: str, kept: Kept) -> rows.Row:
    """Number a message in the entries of a shard that does not run, and return its row. No entity is its sender."""
    channel = channel_of(address)
    counter = _counter_of(slot, channel)
    epoch, last = entries.values.get(counter) or (f"${secrets.randbits(63):x}", 0)
    number = last + 1
    entries.put(counter, (epoch, number))
    return rows.channel_prefix(slot, channel) + number.to_bytes(8), encode(rows.OutgoingRow(kept, "", address, 0))


def _counter_of(slot: int, channel: str) -> str:
    return f"{rows.CHANNEL}{slot:02}{channel}"
