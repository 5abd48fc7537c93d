"""The saves on their way to the disk, and the messages that wait for them. A vote or promise waits for its sync here.

A member that awaited each sync would handle no messages meanwhile. So a save only begins its sync, and `on_synced`
later releases the messages. Saves that begin during a sync share the next sync.

A save that finds the disk full cannot be dropped: the core has already changed its state, and later saves build on that
state. So that save and all later saves are kept in order, with their messages, and repeated until there is free space.
"""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from typing import Any, TypeAlias

import msgspec

from zactor.actor import Actor
from zactor.errors import DiskFull
from zactor.message import Message
from zactor.replication.log.diskpace import DiskPace
from zactor.replication.log.logfiles import LogFiles
from zactor.storage.length import JournalLength

Sent: TypeAlias = tuple[str, Message[None]]
"""A message with its target."""

FULL_S = 0.2
"""Seconds between two checks of a full disk for free space."""

FULL_NS = 3 * int(FULL_S * 1e9)
"""The time for which a peer's report of a full disk is valid."""


class Retry(Message[None]):
    """A timer message: there may be free space on the disk again."""


class Full(Message[None], repeated=True):
    """Tells the others that a peer's disk is full. The peer repeats the message after each check."""


class _Save(msgspec.Struct, frozen=True):
    """A save under the core's `number`. `write` puts the save into the page cache."""

    number: int
    write: Callable[[], None]


class _HeldMessage(msgspec.Struct, frozen=True):
    """A message that leaves when the save `number` is durable."""

    number: int
    target: str
    message: Message[None]


class _Write(msgspec.Struct, frozen=True):
    """A save on its way to the disk, with the journal's size before the save and the length after the save."""

    write_id: int
    save: _Save
    size_before: int
    length: JournalLength


class Saving:
    """The saves of one member.

    `is_held`: no save may begin, since a snapshot switches journals. `is_full`: a save found the disk full, and the
    saves have not caught up since. Others only read these, and do not call `save` while `is_held`. At the end of a
    hold, `go_on` lets the member carry out the actions that have collected.
    """

    def __init__(
        self,
        actor: Actor,
        storage: LogFiles[Any],
        send_to: Callable[[str, Message[None]], None],
        go_on: Callable[[], None],
    ) -> None:
        self._actor = actor
        self._send_to = send_to
        self._go_on = go_on
        self._storage = storage
        self._write_id = 0
        self._writes: deque[_Write] = deque()
        self._after: deque[_HeldMessage] = deque()
        self._refused: list[_Save] = []  # the saves that wait for free space; meanwhile `_writes` is empty
        self.is_held = False
        self.is_full = False
        self.pace = DiskPace()

    @property
    def is_writing(self) -> bool:
        """Whether a save is in progress."""
        return bool(self._writes)

    def save(self, number: int, write: Callable[[], None]) -> None:
        """Call `write`, which puts a save into the page cache, and begin the sync. Numbers must ascend."""
        if self._refused:
            self._refused.append(_Save(number, write))
            return
        self._write_id += 1
        self.pace.begin(self._actor.now_ns())
        size_before = self._storage.size
        write()
        self._writes.append(_Write(self._write_id, _Save(number, write), size_before, self._storage.length))
        self._actor.disk.commit(self._write_id)

    def send_after(self, messages: Iterable[Sent]) -> None:
        """Send these messages when all saves up to now are durable."""
        last = None
        if self._refused:
            last = self._refused[-1]
        elif self._writes:
            last = self._writes[-1].save
        for target, message in messages:
            if last is None:
                self._send_to(target, message)
            else:
                self._after.append(_HeldMessage(last.number, target, message))

    def on_synced(self, write_id: int, *, is_electing: bool = False) -> int:
        """Send the messages that waited for a sync. Return the number of the last save that is now durable, or 0."""
        number = 0
        while self._writes and self._writes[0].write_id <= write_id:
            written = self._writes.popleft()
            number = written.save.number
        if number:
            self._storage.on_durable(written.length)
            self.pace.end(self._actor.now_ns(), has_more=bool(self._writes), is_electing=is_electing)
            if self.is_full:
                self.is_full = False
                self._actor.log.info("log_writable", because="there_is_room_again")
        while self._after and self._after[0].number <= number:
            held = self._after.popleft()
            self._send_to(held.target, held.message)
        return number

    def on_full(self, error: DiskFull) -> bool:
        """Cut the saves in progress off the journal, and keep them for a retry.

        Return whether the disk was full before.
        """
        assert self._writes, "only a save in progress can find the disk full"
        is_still_full = self.is_full
        self.is_full = True
        if not is_still_full:
            self._actor.log.error("log_full", because=str(error), rule="only a peer with free disk space can lead")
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
        for save in refused:
            self.save(save.number, save.write)

    @asynccontextmanager
    async def hold(self) -> AsyncIterator[None]:
        """Wait for the saves in progress; then let nothing be saved or applied within the block. Raises `DiskFull`."""
        self.is_held = True
        try:
            while self._writes:
                await self._actor.disk.synced()
            if self._refused:
                raise DiskFull("an earlier write to the log failed because the disk is full")
            yield
        finally:
            # A stop may interrupt a switch. Save no more to the old journal then: the next start would miss that save.
            if not self._storage.is_half_switched:
                self.is_held = False
                self._go_on()
