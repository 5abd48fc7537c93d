"""The files that a launcher writes for other programs: the topology of its run, and the address book.

A full disk must not stop a launcher. So a failed write is tried again each second, with the file's newest content. If a
user removes the run's folder, the launcher writes the files again when a client misses them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

from zactor.live.home.address_books import BOOK
from zactor.live.home.book_signal import BookSignal
from zactor.live.home.folders import REMOVED
from zactor.storage.atomic import write_whole
from zactor.system.machine import boot_id
from zactor.values.input.words import encode

RETRY_S = 1.0


class RunFiles:
    """Writes JSON files into a run's folder, and keeps trying while that fails.

    `trouble` gets the reason when writing begins to fail, and "" when writing works again. With the topology's folder
    of `sockets`, each new address book wakes the clients. `on_removed` is called when the folder was created again.

    The files are not synced, since a power failure also ends the run. Only the user can read them: they hold secrets.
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
        """The last value of each file, whether or not the write has succeeded."""
        self._waiting: dict[str, bytes] = {}
        self._timer: asyncio.TimerHandle | None = None

    def write(self, name: str, value: Any) -> None:
        """Replace a file by a value as JSON, now or as soon as the disk allows."""
        self._waiting[name] = encode(value)
        self.newest[name] = value
        self._write()

    def restore(self) -> None:
        """Write all files again if any file was removed."""
        if self._recreate_if_removed():
            self._write()

    def _recreate_if_removed(self) -> bool:
        """If files are missing, create the folder again and queue all files. Return whether that was done."""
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
        names = sorted(self.newest, key=lambda name: name == BOOK)
        self._waiting = {name: encode(self.newest[name]) for name in names}
        return True

    def _write(self) -> None:
        self._recreate_if_removed()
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
    """Return a text that identifies a folder among all folders of all computers, or "" if the folder is missing."""
    try:
        found = folder.stat()
        return f"{boot_id().decode().strip()} {found.st_dev} {found.st_ino}"
    except OSError:
        return ""
