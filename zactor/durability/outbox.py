"""An outbox has the messages of a durable actor for one receiver, until that one has kept them (go-back-N). Pure.

Invariant: only messages whose record is synced are sent, and they are sent in order.
"""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import Any, NamedTuple

from zactor.durability.entries import OUTGOING, Entries, Kept

MESSAGES_MAX, SIZE_MAX = 10_000, 64 << 20
"""Messages and bytes from which on an outbox is full."""

WINDOW_FIRST, WINDOW_MAX = 64, 512
"""Messages that are in flight: at first, and at most. Each acknowledgement allows one more."""


class Outgoing(NamedTuple):
    """A message with its number. `cause` is the mail during which it was told, if that was in this process."""

    number: int
    kept: Kept
    cause: Any = None


def is_too_much(count: int, size: int) -> bool:
    """Return whether so many messages and bytes fill an outbox."""
    return count >= MESSAGES_MAX or size >= SIZE_MAX


class Outbox:
    """The messages for `target`. Those up to the number `synced` may leave; those up to `tried` may have left."""

    def __init__(self, entries: Entries, target: str) -> None:
        self._entries, self.target = entries, target
        self.messages: deque[Outgoing] = deque()
        self.synced = self.tried = 0
        self._size = 0
        self._sent = 0  # the count of messages at the head that are in flight
        self._window = WINDOW_FIRST

    def is_full(self, count: int, size: int) -> bool:
        """Return whether a handler that has told so many messages and bytes may add no more."""
        return is_too_much(len(self.messages) + count, self._size + size)

    def add(self, kept: Kept, cause: Any) -> int:
        """Add a message, and return its number."""
        number = self._entries.next_number(OUTGOING + self.target)
        self._entries.put(f"{OUTGOING}{number} {self.target}", kept)
        self._append(Outgoing(number, kept, cause))
        return number

    def _append(self, message: Outgoing) -> None:
        self.messages.append(message)
        self._size += len(message.kept[1])

    def due(self) -> list[Outgoing]:
        """Return the messages to send now."""
        found = [each for each in islice(self.messages, self._sent, self._window) if each.number <= self.synced]
        self._sent += len(found)
        return found

    def remove(self, number: int) -> None:
        """Remove the messages up to this one."""
        while self.messages and self.messages[0].number <= number:
            message = self.messages.popleft()
            self._entries.drop(f"{OUTGOING}{message.number} {self.target}")
            self._size -= len(message.kept[1])
            self._sent, self._window = max(0, self._sent - 1), min(WINDOW_MAX, self._window + 1)

    def go_back(self) -> None:
        """Begin again with the oldest message alone: the refusal of a later one would overtake its acknowledgement."""
        self._sent, self._window = 0, 1


def outboxes(entries: Entries) -> dict[str, Outbox]:
    """Return the outboxes that were kept, by their receivers."""
    found: dict[str, Outbox] = {}
    parted: Any = ((*key.split(" ", 1), kept) for key, kept in entries.of(OUTGOING))
    for number, target, kept in sorted(parted, key=lambda each: (each[1], int(each[0]))):
        outbox = found.get(target) or found.setdefault(target, Outbox(entries, target))
        outbox._append(Outgoing(int(number), kept))
        outbox.synced = outbox.tried = int(number)
    return found
