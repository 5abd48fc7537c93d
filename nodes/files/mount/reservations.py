"""The empty files with which `O_EXCL` reserves names, and their removal after a mount was killed.

`open` with `O_EXCL` must fail on all other mounts from then on, so it makes an empty file at once. If the content never
comes, that file would look like a result. So the mount first writes a note to its local folder, and locks the note. A
note without a lock is of a dead mount, and the next mount removes its file, unless somebody has changed the file.
"""

from __future__ import annotations

import asyncio
import fcntl
import json
import secrets
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ..messages import NotAFolder, NotFound, OtherEra, OtherVersion
from ..operations import Found, GetEntry, Guard, Place, RemoveEntry, Stat
from .remote import Remote

SUFFIX = ".reserved"

_DISK = ThreadPoolExecutor(1, "reservations")
"""The thread that writes and removes the notes, so that a slow local disk stalls no other call of the mount."""


class EmptyFile(NamedTuple):
    """The content of a note. The file's time, in nanoseconds, tells it from a later empty version.

    `path` is only for messages. But a note without an id has nothing else to find the file by.
    """

    path: str
    mtime_ns: int
    era: int = 0
    id: int = 0


class Reservation:
    """The locked note about one empty file. The constructor waits for the disk, so an event loop calls `make`."""

    def __init__(self, folder: Path, empty: EmptyFile) -> None:
        self._empty = empty
        self._note = folder / f"{secrets.token_hex(8)}{SUFFIX}"
        self._file = self._note.open("xb", buffering=0)
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX)
            self._file.write(json.dumps(empty).encode() + b"\n")
        except OSError:
            self._close(removes_note=True)
            raise

    @classmethod
    async def make(cls, folder: Path, empty: EmptyFile) -> Reservation:
        """Write and lock a note."""
        return await asyncio.wrap_future(_DISK.submit(cls, folder, empty))

    async def end(self) -> None:
        """Remove the note, and leave the file as it is."""
        await asyncio.wrap_future(_DISK.submit(self._close, removes_note=True))

    async def undo(self, remote: Remote) -> None:
        """Remove the file and the note. If the servers are away, the note stays for the next mount."""
        is_undone = False
        try:
            with suppress(OSError):
                await _remove_if_unchanged(remote, self._empty)
                is_undone = True
        finally:
            await asyncio.wrap_future(_DISK.submit(self._close, removes_note=is_undone))

    def _close(self, *, removes_note: bool) -> None:
        with self._file:
            if removes_note:
                self._note.unlink(missing_ok=True)


async def clean_up(remote: Remote, folder: Path) -> None:
    """Remove the empty files that dead mounts have reserved, and their notes."""
    for note in _notes_in(folder):
        with suppress(FileNotFoundError, BlockingIOError), note.open("rb") as file:  # its mount is alive
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            try:
                empty = EmptyFile(*json.loads(file.read().splitlines()[-1]))
            except (IndexError, TypeError, ValueError):
                pass  # the mount died before the note was complete, and so before it made the file
            else:
                if await _remove_if_unchanged(remote, empty):
                    remote.say(f"removed the empty file {empty.path}, whose mount ended before the file was closed")
            note.unlink()


def _notes_in(folder: Path) -> list[Path]:
    return sorted(folder.glob(f"*{SUFFIX}"))


async def _remove_if_unchanged(remote: Remote, empty: EmptyFile) -> bool:
    async with remote.calling(empty.path):
        try:
            lasting_id = empty.id or (await remote.files.stat(empty.path, follow=False)).id
            found = await remote.metadata.query(GetEntry(empty.era, lasting_id, knows_links=True), Found)
            stat = found.stat
            if stat is None or (stat.kind, stat.size, stat.mtime_ns, stat.links) != ("file", 0, empty.mtime_ns, 1):
                return False
            removal = RemoveEntry(Guard(found.era), Place(found.folder, stat.name), expected=stat.inode)
            with remote.changing():
                await remote.metadata.change(removal, Stat)
        except (NotFound, NotAFolder, OtherVersion, OtherEra):
            return False
    return True
