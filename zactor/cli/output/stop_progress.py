"""Shows the progress of nodes that work off their mail, while a command waits for their stop."""

from __future__ import annotations

import time

import msgspec

from zactor.cli.common import say
from zactor.launchers.process_state import DRAINING_FILE
from zactor.live.home.folders import Home, LockFile
from zactor.values.texts.phrases import counted

SHOW_S = 4.0
"""Seconds between two reports, and before the first."""


class StopProgress:
    """Follows the launcher's file with the messages that stopping nodes have left."""

    def __init__(self, home: Home, lock: LockFile) -> None:
        self._file = home.run_folder(lock.run) / DRAINING_FILE
        self._left = self._read()  # the last counts of earlier stops
        self._looked_s = time.monotonic()

    def look(self) -> bool:
        """Print the counts that have changed, unless that was done just now. Return whether any were printed."""
        if time.monotonic() < self._looked_s + SHOW_S:
            return False
        self._looked_s = time.monotonic()
        before = self._left
        self._left = self._read()
        changed = {node: left for node, left in self._left.items() if left != before.get(node)}
        for node, left in changed.items():
            say(f"{node} is stopping: {counted(left, 'message is', 'messages are')} left")
        return bool(changed)

    def _read(self) -> dict[str, int]:
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=dict[str, int])
        except FileNotFoundError:  # no stop has taken long yet
            return {}
