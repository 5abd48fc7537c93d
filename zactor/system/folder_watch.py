"""Waits until a file in a folder is written: by inotify(7) on Linux, and otherwise by looking at intervals."""

from __future__ import annotations

import contextlib
import os
import selectors
import sys
from pathlib import Path

from zactor.system import libc

LOOK_S = 0.25
"""Seconds between two looks where the system reports no writes, or the user has no watches left."""

RENEW_S = 10.0
"""Seconds between two checks whether the folder was replaced. Open files delay the system's report of that."""

_EVENTS = 0x2 | 0x100 | 0x200  # IN_MODIFY, IN_CREATE, IN_DELETE


class FolderWatch:
    """Lets one thread wait for writes to the files of a folder. Any thread may `interrupt` it. Raises OSError."""

    def __init__(self, folder: Path) -> None:
        self._folder = os.fsencode(folder)
        self._interrupted, self._interrupter = os.pipe()
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._interrupted, selectors.EVENT_READ)
        self._inotify = -1
        self._watch = -1
        if sys.platform == "linux":
            with contextlib.suppress(OSError):
                self._inotify = libc.call("inotify_init1", os.O_CLOEXEC | os.O_NONBLOCK)
                self._selector.register(self._inotify, selectors.EVENT_READ)

    def wait(self, timeout_s: float | None = None) -> None:
        """Return when a file may have been written since the last call, after `timeout_s`, or after `interrupt`."""
        while not self._renew():
            if self._watch < 0:
                self._selector.select(LOOK_S)
                break
            if self._selector.select(RENEW_S if timeout_s is None else timeout_s) or timeout_s is not None:
                break
        with contextlib.suppress(OSError):  # all events are read, or there is no inotify
            while os.read(self._inotify, 1 << 16):
                pass

    def _renew(self) -> bool:
        """Watch the folder that has the name now. Return whether that is another one than before."""
        before = self._watch
        self._watch = -1
        if self._inotify >= 0:
            with contextlib.suppress(OSError):
                self._watch = libc.call("inotify_add_watch", self._inotify, self._folder, _EVENTS)
        return self._watch != before

    def interrupt(self) -> None:
        """Make the present and all later calls of `wait` return at once."""
        os.write(self._interrupter, b"\0")

    def close(self) -> None:
        """Free the descriptors, when no thread waits."""
        self._selector.close()
        for descriptor in (self._interrupted, self._interrupter, self._inotify):
            if descriptor >= 0:
                os.close(descriptor)
