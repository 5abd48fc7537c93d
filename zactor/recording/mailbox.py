"""Follows one actor's mailbox through a recording, to find which messages each turn took.

The recorder writes each message once, so no entry simply lists the messages of a turn. A message passes three stages:

1. **Arrived.** A `RECEIVED` frame has the message. A message from the same process skips this stage.
2. **Listed.** A `MAIL` entry has rows only for the messages that no earlier entry has listed. A message from a frame
is listed by its id, and a batch of such messages by its first id alone: the order of arrival tells the others.
3. **Offered.** The same entry says how many messages from the head of the mailbox the turn may take. If the turn takes
fewer, because a handler waits or the time is over, a `TAKEN` entry follows, and the others are offered again.

The scan, the critical path and a replay all use `RecordedMailbox`, each with its own form of a message.
`_scan.c` has the same rules in C, and `tests/recording/test_mailbox.py` compares the two. Begin with `offer`.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Generic, Protocol, TypeVar

RUN_FIELDS = 7
"""The number of fields in the row of a run of messages. No other row of mail has this number."""

DROPS_BACK = 256
"""The most ids that are read from one `DROPPED` entry, which may be damaged. A frame has fewer letters."""

UNKNOWN_MAX = 1 << 16
"""The most placeholders that are made for one count in an entry, which may be damaged."""


class _HasId(Protocol):
    @property
    def id(self) -> int: ...


M = TypeVar("M", bound=_HasId)


class RecordedMailbox(Generic[M]):
    """The mailbox of one actor, as the entries of a recording show it. Call the methods in the order of the entries.

    Args:
        from_row: Makes a message from the row of a local message: see `rows.py`.
        placeholder: Makes a stand-in for a message whose frame or row was not read, from its id, or from 0.
    """

    def __init__(self, from_row: Callable[[list[Any]], M], placeholder: Callable[[int], M]) -> None:
        self._from_row = from_row
        self._placeholder = placeholder
        # The key is the object's identity: a subscriber that starts again gets a kept message twice, with one id.
        self._arrived: OrderedDict[int, M] = OrderedDict()
        self._listed: deque[M] = deque()
        self._by_id: dict[int, M] = {}  # kept until `forget`, since a deferred message is listed later, or again
        self.offered: list[M] = []
        """The messages of the last turn. `take_only` shortens this very list."""
        self.has_unread_batch = False
        """Whether the last offer listed a batch that began in an unread frame. Arrived messages may have been in it."""

    def arrive(self, message: M) -> None:
        """Note a message in a `RECEIVED` frame."""
        self._arrived[id(message)] = message
        self._by_id[message.id] = message

    def arrived(self) -> Iterable[M]:
        """Return the messages that have arrived, and are not listed yet."""
        return self._arrived.values()

    def drop(self, first: int, count: int) -> None:
        """Note a `DROPPED` entry with a count above 0: no turn will get these messages."""
        for number in range(first, first + min(count, DROPS_BACK)):
            if self._has_arrived(number):
                del self._arrived[id(self._by_id[number])]

    def withdraw(self, number: int) -> M | None:
        """Note a `DROPPED` entry with the count 0: a listed message was taken back, or deferred. Return the message."""
        for place, message in enumerate(self._listed):
            if message.id == number:
                del self._listed[place]
                return message
        return None

    def offer(self, count: int, rows: Any) -> list[M]:
        """Note a `MAIL` entry, and return the `count` messages that its turn is offered."""
        self.has_unread_batch = False
        if rows.__class__ is dict:
            for first, batch_count in rows.items():
                self._list_batch(first, batch_count)
        elif rows:
            for row in each_row(rows):
                is_local = row.__class__ is list
                self._listed.append(self._from_row(row) if is_local else self._remote(row))
        # If the reading began late, the messages at the head were listed by entries that were not read.
        if count > len(self._listed):
            self._listed.extendleft(self._placeholders(count - len(self._listed)))
        self.offered = [self._listed.popleft() for _ in range(min(count, len(self._listed)))]
        return self.offered

    def take_only(self, count: int) -> list[M]:
        """Note a `TAKEN` entry: the last turn took only `count` messages. Return the others, which wait again."""
        untaken = self.offered[count:]
        del self.offered[count:]
        self._listed.extendleft(reversed(untaken))
        return untaken

    def forget(self, messages: Iterable[M]) -> None:
        """Drop messages that turns have taken, and that no entry will list again."""
        for message in messages:
            if self._by_id.get(message.id) is message:
                del self._by_id[message.id]

    def waiting(self, number: int) -> M | None:
        """Return the message with this id, if that message has arrived or is listed."""
        for message in self._listed:
            if message.id == number:
                return message
        return self._by_id[number] if self._has_arrived(number) else None

    def replace(self, messages: list[M]) -> None:
        """Note a start or a checkpoint, which lists the whole mailbox."""
        for message in messages:
            if self._has_arrived(message.id):
                self._remote(message.id)
            self._by_id[message.id] = message
        self._listed = deque(messages)
        self.offered = []

    def _has_arrived(self, number: int) -> bool:
        """Return whether the message with this id is in the first stage: arrived, and not listed."""
        return number in self._by_id and id(self._by_id[number]) in self._arrived

    def _list_batch(self, first: int, count: int) -> None:
        """List the message with the id `first`, and the messages that arrived next: `count` in all."""
        is_read = first in self._by_id
        self._listed.append(self._remote(first))
        missing = count - 1
        if is_read:
            while missing > 0 and self._arrived:
                _, message = self._arrived.popitem(last=False)
                self._listed.append(message)
                missing -= 1
        else:
            self.has_unread_batch = missing > 0
        if missing > 0:
            self._listed.extend(self._placeholders(missing))

    def _remote(self, number: int) -> M:
        """Return the message of another process that an entry lists by its id. It overtakes all that arrived before."""
        if number not in self._by_id:
            return self._placeholder(number)
        if not self._has_arrived(number):
            return self._by_id[number]  # the message was deferred, and is back
        while True:
            _, message = self._arrived.popitem(last=False)
            if message.id == number:
                return message

    def _placeholders(self, count: int) -> list[M]:
        return [self._placeholder(0)] * min(count, UNKNOWN_MAX)


def each_row(rows: Iterable[Any], sender: str | None = None) -> Iterator[Any]:
    """Yield the rows of a recording's `MAIL` entry, one for each message.

    A run, which packs several tells into one row, is unpacked; with `sender`, others' runs are skipped.
    """
    for row in rows:
        if row.__class__ is not list or len(row) != RUN_FIELDS:
            yield row
            continue
        first, cause, root, its_sender, wire, messages, _ = row
        if sender in (None, its_sender):
            for index, message in enumerate(messages):
                yield [first + index, cause, root, its_sender, wire, message]
