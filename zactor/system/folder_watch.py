"""Waits until a file in a folder is written: by inotify(7) on Linux, and otherwise by looking at intervals."""

from __future__ import annotations

import contextlib
import os
import selectors
import struct
import sys
from pathlib import Path

from zactor.system import libc

LOOK_S = 0.25
"""Seconds between two looks where the system reports no writes, or the user has no watches left."""

RENEW_S = 60.0
"""Seconds between two checks whether the folder was replaced. Open files delay the system's report of that.

After the list of files has changed, the first check comes after `LOOK_S`.
"""

_MODIFY = 0x2
_MOVED_TO = 0x80
_CREATE = 0x100
_DELETE = 0x200
_EVENT = struct.Struct("iIII")


class FolderWatch:
    """Lets one thread wait for writes to the files of a folder. Any thread may `interrupt` it. Raises OSError."""

    def __init__(self, folder: Path) -> None:
        self._folder = os.fsencode(folder)
        self._interrupted, self._interrupter = os.pipe()
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._interrupted, selectors.EVENT_READ)
        self._inotify = -1
        self._watch = -1
        self._renew_s = RENEW_S
        if sys.platform == "linux":
            with contextlib.suppress(OSError):
                self._inotify = libc.call("inotify_init1", os.O_CLOEXEC | os.O_NONBLOCK)
                self._selector.register(self._inotify, selectors.EVENT_READ)

    def wait(self, timeout_s: float | None = None) -> set[str] | None:
        """Wait for a change since the last call, for `timeout_s`, or for `interrupt`.

        Return the names of the files that were written, or None if anything may have changed, also the list of files.
        """
        if self._watch < 0 and self._renew():
            return None
        if self._watch < 0:
            self._selector.select(LOOK_S)
            return None
        while not self._selector.select(self._renew_s if timeout_s is None else timeout_s) and timeout_s is None:
            self._renew_s = RENEW_S
            if self._renew():
                return None
        events = self._events()
        if all(mask == _MODIFY for mask, _ in events):
            return {name for _, name in events}
        self._renew_s = LOOK_S
        self._renew()
        return None

    def _events(self) -> list[tuple[int, str]]:
        """Return the masks and the files' names of the events that wait."""
        try:
            content = os.read(self._inotify, 1 << 16)
        except BlockingIOError:
            return []
        events = []
        offset = 0
        while offset < len(content):
            _, mask, _, length = _EVENT.unpack_from(content, offset)
            offset += _EVENT.size + length
            events.append((mask, os.fsdecode(content[offset - length : offset].rstrip(b"\0"))))
        return events

    def _renew(self) -> bool:
        """Watch the folder that has the name now. Return whether that is another one than before."""
        mask = _MODIFY | _MOVED_TO | _CREATE | _DELETE
        before = self._watch
        self._watch = -1
        if self._inotify >= 0:
            with contextlib.suppress(OSError):
                self._watch = libc.call("inotify_add_watch", self._inotify, self._folder, mask)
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
