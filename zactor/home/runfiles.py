"""Files of a launcher for other programs: the topology of its run, and the book.

A launcher goes on when the disk is full. A file that could not be written is tried again each second, with its newest
content. If a user removes the folder, the files are written again when a client misses them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

from zactor.home.address_books import BOOK
from zactor.home.book_signal import BookSignal
from zactor.home.folders import REMOVED
from zactor.storage.atomic import write_whole
from zactor.system.machine import boot_id
from zactor.values.words import encode

RETRY_S = 1.0


class RunFiles:
    """JSON files in one folder. `trouble` is called with the reason why they cannot be written, and with "" when they
    can again.

    They are not synced: a power failure also ends their run. Only their user can read them: they hold secrets.
    With the topology's folder of `sockets`, each new book wakes the clients. `on_removed` is called when the folder
    was made again.
    """

    def __init__(
        self,
        folder: Path,
        trouble: Callable[[str], None],
        sockets: Path | None = None,
        on_removed: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_removed = on_removed
        self.folder = folder
        self._sockets = sockets
        self._signal: BookSignal | None = None
        self._trouble = trouble
        self.newest: dict[str, Any] = {}
        """The last value of each file, written or not."""
        self._waiting: dict[str, bytes] = {}
        self._timer: asyncio.TimerHandle | None = None

    def write(self, name: str, value: Any) -> None:
        """Replace a file, now or as soon as there is free space."""
        self.newest[name], self._waiting[name] = value, encode(value)
        self._write()

    def restore(self) -> None:
        """Write the files again if they were removed."""
        if self._note_removal():
            self._write()

    def _note_removal(self) -> bool:
        """Make the folder again if files are missing, and let all of them wait. Return whether that was needed."""
        written = self.newest.keys() - self._waiting.keys()
        if self.folder.is_dir() and all((self.folder / name).exists() for name in written):
            return False
        try:
            for folder in (self.folder.parent, self.folder):  # not the topology's folder, whose lock would be missing
                folder.mkdir(mode=0o700, exist_ok=True)
            (self.folder / REMOVED).touch(0o600)
            self._on_removed()
        except OSError:
            return False
        # The book comes last, since it wakes the clients.
        self._waiting = {name: encode(self.newest[name]) for name in sorted(self.newest, key=BOOK.__eq__)}
        return True

    def _write(self) -> None:
        self._note_removal()
        was_waiting = self._timer is not None
        self._stop_retrying()
        try:
            for name, data in list(self._waiting.items()):
                write_whole(self.folder / name, data, durable=False, mode=0o600)
                del self._waiting[name]
                if name == BOOK and self._sockets is not None:
                    self._signal = self._signal or BookSignal(self._sockets, self.restore)
                    self._signal.send()
        except OSError as problem:
            self._timer = asyncio.get_running_loop().call_later(RETRY_S, self._write)
            if not was_waiting:
                self._trouble(str(problem))
        else:
            if was_waiting:
                self._trouble("")

    def close(self) -> None:
        """Stop retrying, and wake the clients for the last time."""
        self._stop_retrying()
        self._sockets = None
        if self._signal is not None:
            self._signal.close()

    def _stop_retrying(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


def folder_identity(folder: Path) -> str:
    """Return a text that no other folder on any computer has; "" if it is missing."""
    try:
        found = folder.stat()
        return f"{boot_id().decode().strip()} {found.st_dev} {found.st_ino}"
    except OSError:
        return ""
