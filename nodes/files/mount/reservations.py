"""The empty files with which `O_EXCL` reserves names, and their removal after a mount was killed.

`open` with `O_EXCL` must fail on all other mounts from then on, so it makes an empty file at once. If the content never
comes, that file would look like a result. So the mount first writes a note to its local folder, and locks the note. A
note without a lock is of a dead mount, and the next mount removes its file, unless somebody has changed the file.
"""

from __future__ import annotations

import fcntl
import json
import os
import secrets
from contextlib import suppress
from pathlib import Path

from ..clients.metadata import raise_if_denied
from ..messages import NotAFolder, NotFound, OtherVersion
from ..operations import Compose, Part, Remove
from ..paths import join
from .remote import Remote

SUFFIX = ".reserved"


class Reservation:
    """The locked note about one empty file. The file's time, in nanoseconds, tells it from any other empty file."""

    def __init__(self, folder: Path, path: str, mtime_ns: int) -> None:
        self.mtime_ns = mtime_ns
        self._note = folder / f"{secrets.token_hex(8)}{SUFFIX}"
        self._file = self._note.open("xb", buffering=0)
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX)
            self.move(path)
        except OSError:
            self.end()
            raise

    def move(self, path: str) -> None:
        """Note the present path of the file. The last line of the note counts."""
        self._path = path
        self._file.write(json.dumps([path, self.mtime_ns]).encode() + b"\n")

    def end(self) -> None:
        """Remove the note, and leave the file as it is."""
        self._note.unlink(missing_ok=True)
        self._file.close()

    async def undo(self, remote: Remote) -> None:
        """Remove the file and the note. If the servers are away, the note stays for the next mount."""
        with self._file, suppress(OSError):
            await _remove_if_unchanged(remote, self._path, self.mtime_ns)
            self._note.unlink(missing_ok=True)


async def clean_up(remote: Remote, folder: Path) -> None:
    """Remove the empty files that dead mounts have reserved, and their notes."""
    for note in _notes_in(folder):
        with suppress(FileNotFoundError, BlockingIOError), note.open("rb") as file:  # its mount is alive
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            try:
                path, mtime_ns = json.loads(file.read().splitlines()[-1])
            except (IndexError, TypeError, ValueError):
                pass  # the mount died before the note was complete, and so before it made the file
            else:
                if await _remove_if_unchanged(remote, path, mtime_ns):
                    remote.say(f"removed the empty file {path}, whose mount ended before the file was closed")
            note.unlink()


def _notes_in(folder: Path) -> list[Path]:
    return sorted(folder.glob(f"*{SUFFIX}"))


async def _remove_if_unchanged(remote: Remote, path: str, mtime_ns: int) -> bool:
    async with remote.calling(path):
        try:
            found = await remote.files.stat(path, follow=False)
            if (found.kind, found.size, found.mtime_ns) != ("file", 0, mtime_ns):
                return False
            # `Remove` takes any version. `Compose` renames only the expected one, and one request is one step.
            aside = join(os.path.dirname(path), f".{secrets.token_hex(8)}{SUFFIX}")
            moving = Compose(aside, (Part(path, found.inode),), replace=False)
            raise_if_denied(await remote.files.change((moving, Remove(aside))))
        except (NotFound, NotAFolder, OtherVersion):
            return False
    return True
