"""The file `identity` in a member's folder, which has one `PeerMemory`. Only this module reads and writes that file.

Several interleaved handlers change the file, each by a replacement that takes five disk operations. Two replacements at
once would share one temporary file, and the later one would undo the earlier one. So `IdentityFile` lets one change at
a time through, and each change begins with the result of the last.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from zactor.errors import DiskFull
from zactor.message import decoder, encode
from zactor.replication.log.logfiles import UnusableLog
from zactor.replication.log.parts import decoded
from zactor.replication.log.snapshots import JOURNAL, SNAPSHOT
from zactor.replication.members.identity import PeerMemory, draw_token
from zactor.replication.members.lineage import Lineage
from zactor.storage.disk import Disk
from zactor.storage.journal import record, scan
from zactor.storage.length import LENGTH, LENGTH_IN_DOUBT

if TYPE_CHECKING:
    from random import Random

    from zactor.actor import Actor

IDENTITY = "identity"

LOCK_POLL_S = 0.02
"""Seconds between two checks of a change that waits for an earlier change."""

FULL_RETRY_S = 1.0
"""Seconds after which `when_writable` tries a full disk again."""


class IdentityFile:
    """The file `identity` of one member. All parts read `known`, and only the member's `Founding` calls the methods."""

    def __init__(self, actor: Actor) -> None:
        self._actor = actor
        self.known = PeerMemory(0)
        """The content of the file. Until the file is read, this is the memory of a peer without a group."""
        self.is_writing = False
        """A change is in progress. Another change would wait for its end."""

    async def read(self, *, has_log: bool) -> None:
        """Read the file as `recall` does. Raises `Corrupt`, `DiskFull`."""
        self.known = await recall(self._actor.disk, self._actor.rng, has_log=has_log)

    def assume(self, known: PeerMemory) -> None:
        """Take the memory of a member that stores it in another file, as the copy of a shard does."""
        self.known = known

    async def remember(self, **changes: object) -> None:
        """Change fields of `known`. The change is durable before it shows. Raises `DiskFull`."""
        await self._lock()
        try:
            known = replace(self.known, **changes)
            await write_down(self._actor.disk, known)
            self.known = known
        finally:
            self.is_writing = False

    async def set_aside(self, lineage: Lineage, forget_log: Callable[[str], None]) -> None:
        """Move the log and its identity into a subfolder, and become a newcomer in `lineage`.

        `forget_log` gets the name of the subfolder before any file changes. From then on there is no way back, so this
        method waits out a full disk. Nothing else may use the log's files meanwhile.
        """
        actor = self._actor
        await self._lock()  # held to the end, so that no `remember` writes `new` without `aside`
        old = self.known
        new = PeerMemory(draw_token(actor.rng), lineage=lineage)
        aside = f"given-up.{old.token:08x}"
        forget_log(aside)
        self.known = new
        # A crash before this write leaves the old log valid. After the write, the next start finishes the move.
        await when_writable(actor, lambda: begin_setting_aside(actor.disk, old, replace(new, aside=aside)))
        await when_writable(actor, lambda: finish_setting_aside(actor.disk))
        self.is_writing = False  # no `finally`: the only other error is `DiskFailed`, which ends the process

    async def _lock(self) -> None:
        while self.is_writing:
            await self._actor.sleep(LOCK_POLL_S)
        self.is_writing = True


async def when_writable(actor: Actor, write: Callable[[], Awaitable[None]]) -> None:
    """Repeat `write` until the actor's disk has room for it."""
    while True:
        try:
            return await write()
        except DiskFull as error:
            actor.log.error("log_full", because=str(error), rule="this peer waits for free disk space")
            await actor.sleep(FULL_RETRY_S)


async def recall(disk: Disk, rng: Random, *, has_log: bool) -> PeerMemory:
    """Read the file `identity`. In an empty folder, draw a token and write it down first.

    `has_log`: the folder has a journal. Raises `Corrupt` if a member's folder lacks one of the two files.
    """
    known = await _read(disk)
    if (known is None and has_log) or (known is not None and known.identity and not has_log):
        raise UnusableLog(f"{IDENTITY if known is None else 'the journal'} is missing from this folder")
    if known is None:
        known = PeerMemory(draw_token(rng))
        await write_down(disk, known)
    return known


async def begin_setting_aside(disk: Disk, old: PeerMemory, new: PeerMemory) -> None:
    """Give up the log in this folder, durably. `finish_setting_aside` moves its files. Raises `DiskFull`."""
    kept = f"{new.aside}/{IDENTITY}"
    await disk.remove(kept)
    await disk.append(kept, _record_of(old))
    await write_down(disk, new)


async def finish_setting_aside(disk: Disk) -> None:
    """Move the files of a log that was given up, if there is one. Raises `Corrupt`, `DiskFull`.

    A member calls this at its start, before it reads its log.
    """
    known = await _read(disk)
    if known is None or not known.aside:
        return
    for name in await disk.list():
        if name.startswith((JOURNAL, SNAPSHOT)) or name in (LENGTH, LENGTH_IN_DOUBT):
            await disk.rename(name, f"{known.aside}/{name}")
    await disk.sync_folder(known.aside)
    await disk.sync_folder()
    await write_down(disk, replace(known, aside=""))


async def _read(disk: Disk) -> PeerMemory | None:
    content = await disk.read(IDENTITY)
    records = scan(content).records
    if not content:
        return None
    if len(records) != 1:
        raise UnusableLog(f"{IDENTITY} is damaged")
    known: PeerMemory = decoded(_decode, records[0], f"{IDENTITY} is damaged, or the disk has returned another file")
    return known


async def write_down(disk: Disk, known: PeerMemory) -> None:
    """Replace the file `identity`, atomically and durably. Raises `DiskFull`."""
    await disk.remove(f"{IDENTITY}.new")
    await disk.append(f"{IDENTITY}.new", _record_of(known))
    await disk.synced()
    await disk.rename(f"{IDENTITY}.new", IDENTITY)
    await disk.sync_folder()


def _record_of(known: PeerMemory) -> bytes:
    """Return the file's content. The last four fields are left out while they are empty."""
    fields = msgspec.structs.astuple(known)
    for new_field in (known.difference, known.owed_floor, known.saved_end, known.followed_since):
        if new_field:
            break
        fields = fields[:-1]
    return record(encode(fields))


_decode = decoder(PeerMemory)
