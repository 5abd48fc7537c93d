"""An outbox has the told messages for one receiver, until that receiver acknowledges (go-back-N). Pure.

If a message left before the commit, a crash could give the same number to another message, which the receiver would
ignore. So only committed messages are sent, and in order. To wait for each acknowledgement would allow one message for
each sync of the receiver. So a window of messages is in flight, and a failure goes back to the oldest.

The store keeps the messages in an `OutboxLog`. If the log can read messages again, only the first ones are in memory.
"""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import Any, Protocol

import msgspec

from zactor.kernel.cell import Mail
from zactor.message import Message
from zactor.stateful.durable.entries import Kept
from zactor.values.wire.notes import own_size

MESSAGES_MAX = 10_000
SIZE_MAX = 64 << 20
"""Messages and bytes from which on an outbox is full."""

WINDOW_FIRST = 64
WINDOW_MAX = 512
"""Messages that are in flight: at first, and at most. Each acknowledgement allows one more."""


class Outgoing(msgspec.Struct):
    """A told message. `sender` is a cell, and `cause` the mail during which the message was told.

    `address` is the receiving actor or entity. `message` is the decoded form of `kept`, or None.
    """

    kept: Kept
    address: str
    sender: Any
    cause: Mail
    message: Message[Any] | None = None
    number: int = 0


class OutboxLog(Protocol):
    """The stored messages from one slot to `target`, which is a node or a slot of a keyed node."""

    slot: int
    target: str
    counter: str
    """The name of the entry that has the last number."""

    @property
    def epoch(self) -> str:
        """The name of the present numbering. A sender that has lost its state has another one."""

    @property
    def last(self) -> int:
        """The number of the last message that was added."""

    @property
    def needs_proof(self) -> bool:
        """Whether the first message has to go alone, until the receiver has agreed with the numbering."""

    def append(self, message: Outgoing, count: int, size: int) -> bool:
        """Number and store a message, behind `count` messages of `size` bytes. True: keep the message in memory."""

    def read(self, first: int, last: int, mean_size: int) -> list[Outgoing]:
        """Return the next stored messages that are not in memory. An empty list: the store has begun to read."""

    def remove(self, number: int) -> None:
        """Remove a message."""

    def agreed(self) -> None:
        """Note that the receiver has acknowledged a message."""

    def leave_reused(self, last: int) -> bool:
        """Stop using numbers up to `last`, which the receiver has had from a later state of this sender.

        Returns True if the log has taken a new epoch. With False it counts on behind `last`, and the messages up to
        there have to be added again.
        """

    def forget(self) -> None:
        """Remove the counter of an empty log, whose receiver never comes back."""


def is_too_much(count: int, size: int) -> bool:
    """Return whether so many messages and bytes fill an outbox."""
    return count >= MESSAGES_MAX or size >= SIZE_MAX


class Outbox:
    """The messages of one log. Numbers up to `synced` may leave; numbers up to `tried` may have left.

    `messages` are the first ones, and `unread` further ones are only in the log. `round` grows whenever sending begins
    again, so that the answers to earlier attempts can be ignored.
    """

    def __init__(self, log: OutboxLog, stored: list[Outgoing] | None = None, unread: int = 0) -> None:
        self.log = log
        self.channel = log.slot, log.target
        self.messages = deque(stored or ())
        self.unread = unread
        self.synced = self.messages[-1].number if stored else log.last
        self.tried = self.synced
        self.round = 0
        self._size = 0
        for message in self.messages:
            _, body = message.kept
            self._size += own_size(body)
        self._sent = 0  # the count of messages at the head that are in flight
        self._window = 1 if log.needs_proof else min(WINDOW_FIRST, WINDOW_MAX)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        numbers = [each.number for each in self.messages]
        assert numbers == sorted(set(numbers)), "messages wait in the order of their numbers"
        assert self.tried <= self.synced, "only committed messages are sent"
        assert 0 <= self._sent <= min(len(numbers), self._window), "the messages in flight fit into the window"
        assert self._window >= 1, "the oldest message may always be sent"
        assert self.unread >= 0, "no message is read twice"
        if self._sent:
            assert numbers[self._sent - 1] <= self.tried, "each message in flight counts as tried"
        if numbers and self.unread:
            assert numbers[-1] + self.unread == self.log.last, "the unread messages follow on those in memory"

    def __len__(self) -> int:
        return len(self.messages) + self.unread

    @property
    def is_stalled(self) -> bool:
        """Whether the oldest message may leave, and yet none is in flight."""
        return not self._sent and bool(self.messages) and self.messages[0].number <= self.synced

    def is_full(self, count: int, size: int) -> bool:
        """Return whether a handler that has told so many messages and bytes may add no more."""
        return is_too_much(len(self.messages) + self.unread + count, self._size + size)

    def add(self, message: Outgoing) -> int:
        """Add a message, and return its number."""
        is_in_memory = self.log.append(message, len(self.messages), self._size)
        if is_in_memory and not self.unread:
            self.messages.append(message)
        else:
            self.unread += 1
        _, body = message.kept
        self._size += own_size(body)
        return message.number

    def load(self) -> bool:
        """Read further committed messages if none is in memory. Return whether there is one now."""
        if not self.messages and self.unread:
            first = self.log.last - self.unread + 1
            if first <= self.synced:
                self.messages += self.log.read(first, self.synced, self._size // self.unread)
                self.unread -= len(self.messages)
        return bool(self.messages)

    def take_due(self) -> list[Outgoing]:
        """Return the messages to send now, which count as in flight from here on."""
        found = [each for each in islice(self.messages, self._sent, self._window) if each.number <= self.synced]
        self._sent += len(found)
        return found

    def remove(self, number: int) -> None:
        """Remove the messages up to this one."""
        while self.messages and self.messages[0].number <= number:
            message = self.messages.popleft()
            self.log.remove(message.number)
            _, body = message.kept
            self._size = max(0, self._size - own_size(body))  # messages that were unread at the start never counted
            self._sent = max(0, self._sent - 1)
            self._window = min(WINDOW_MAX, self._window + 1)

    def go_back(self) -> None:
        """Begin again with the oldest message alone: the refusal of a later one would overtake its acknowledgement."""
        self.round += 1
        self._sent = 0
        self._window = 1
