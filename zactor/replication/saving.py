"""Saves in progress to the disk, and the messages that wait for them, so that nothing is promised before it is durable.

Each save is one record and one commit; commits that are asked for while one is in progress become the next. A save that
finds no free space is kept with all after it, in order, until there is free space.
"""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from typing import Protocol, TypeAlias

import msgspec

from zactor.actor import Actor
from zactor.errors import DiskFull
from zactor.message import Message
from zactor.storage.length import JournalLength

from .diskpace import DiskPace

Sent: TypeAlias = tuple[str, Message[None]]
"""A message with its target."""

FULL_S = 0.2
"""Seconds between two checks of a full disk for free space."""

FULL_NS = 3 * int(FULL_S * 1e9)
"""The time for which a peer's report of a full disk is valid."""


class Retry(Message[None]):
    """A timer message: there may be free space on the disk again."""


class Full(Message[None]):
    """Tells the others that a peer's disk is full. It is repeated after each check."""


class JournalFiles(Protocol):
    """The files to which saves are written."""

    @property
    def size(self) -> int:
        """Bytes of the present journal."""

    @property
    def length(self) -> JournalLength:
        """The length of the present journal, with all saves so far."""

    def on_durable(self, length: JournalLength) -> None:
        """Note that the saves up to an earlier `length` are durable."""

    def cut(self, size: int) -> None:
        """Remove the bytes behind `size`."""


_Save: TypeAlias = tuple[int, Callable[[], None]]


class _Write(msgspec.Struct, frozen=True):
    """A save on its way to the disk, with the journal's size before it and its length after it."""

    write_id: int
    save: _Save
    size_before: int
    length: JournalLength


class Saving:
    """The saves of one peer. `is_held`: no save may begin now. `is_full`: the disk had no room, and no save was durable
    since.
    """

    def __init__(
        self,
        actor: Actor,
        storage: JournalFiles,
        send_to: Callable[[str, Message[None]], None],
        go_on: Callable[[], None],
    ) -> None:
        self._actor = actor
        self._send_to = send_to
        self._go_on = go_on
        self._storage = storage
        self._write_id = 0
        self._writes: deque[_Write] = deque()
        self._after: deque[tuple[int, Sent]] = deque()  # what is sent when that save is durable
        self._refused: list[_Save] = []  # what had no free space
        self.is_held = self.is_full = False
        self.pace = DiskPace()

    @property
    def is_writing(self) -> bool:
        """Whether a save is in progress."""
        return bool(self._writes)

    def save(self, number: int, write: Callable[[], None]) -> None:
        """Begin to make a save durable: `write` puts it into the page cache. Each has a higher number."""
        if self._refused:
            self._refused.append((number, write))
            return
        self._write_id += 1
        self.pace.begin(self._actor.now_ns())
        size_before = self._storage.size
        write()
        self._writes.append(_Write(self._write_id, (number, write), size_before, self._storage.length))
        self._actor.disk.commit(self._write_id)

    def send_after(self, messages: Iterable[Sent]) -> None:
        """Send these messages when all saves up to now are durable."""
        last = self._refused[-1] if self._refused else self._writes[-1].save if self._writes else None
        for target, message in messages:
            if last is None:
                self._send_to(target, message)
            else:
                self._after.append((last[0], (target, message)))

    def on_synced(self, write_id: int, *, is_electing: bool = False) -> int:
        """Send the messages that waited for a commit. Return the number of the last durable save, or 0."""
        number = 0
        while self._writes and self._writes[0].write_id <= write_id:
            written = self._writes.popleft()
            number = written.save[0]
        if number:
            self._storage.on_durable(written.length)
            self.pace.end(self._actor.now_ns(), has_more=bool(self._writes), is_electing=is_electing)
        if number and self.is_full and not self._refused:
            self.is_full = False
            self._actor.log.info("log_writable", because="there_is_room_again")
        while self._after and self._after[0][0] <= number:
            self._send_to(*self._after.popleft()[1])
        return number

    def on_full(self, error: DiskFull) -> bool:
        """Handle a save for which the disk has no room: remove the rest of it and of those after it, and retry later.

        Returns whether this is the first such save.
        """
        is_still_full = self.is_full
        self.is_full = True
        if not is_still_full:
            self._actor.log.error("log_full", because=str(error), rule="a peer with free space leads")
        self._refused = [each.save for each in self._writes]
        self._storage.cut(self._writes[0].size_before)
        self._writes.clear()
        self.pace.forget()
        self._actor.after(FULL_S, Retry())
        return is_still_full

    def retry(self) -> None:
        """Retry the saves that had no free space."""
        refused = self._refused
        self._refused = []
        for number, write in refused:
            self.save(number, write)

    @asynccontextmanager
    async def hold(self) -> AsyncIterator[None]:
        """Wait until no save is in progress, and allow none meanwhile; nothing is applied either. Raises `DiskFull`."""
        self.is_held = True
        try:
            while self._writes:
                await self._actor.disk.synced()
            if self._refused:
                raise DiskFull("there was no free space for what was saved before")
            yield
        finally:
            self.is_held = False
            self._go_on()


Files = JournalFiles  # the former name, which programs may import
