"""The launcher's own log, and its reports on the terminal."""

from __future__ import annotations

import contextlib
import time
from pathlib import Path
from typing import Protocol

from zactor.clocks import hlc
from zactor.live.output.logs import Lines

LAUNCHER = "@launcher"
LOG = f"{LAUNCHER}.jsonl"
"""The launcher's log file, beside the logs of the processes."""

ROUTINE_EVENTS = frozenset({"process_stopped", "host_back", "files_written"})
"""The events that are no warnings: somebody has asked for them, or a trouble has ended."""


class Tell(Protocol):
    """A function that reports a change of a node, a process or a host to the user."""

    def __call__(self, event: str, name: str, state: str, because: str) -> None: ...


class RunLog:
    """Reports the changes of a run to the function `tell`, and writes the launcher's log in the run's `folder`."""

    def __init__(self, folder: Path, tell: Tell) -> None:
        self._path = folder / LOG
        self._receive = tell
        self._lines = Lines(self._path)

    def tell(self, event: str, name: str, state: str, because: str) -> None:
        """Report a change to the function `tell`, and not to the log. A failed write is ignored."""
        with contextlib.suppress(OSError):  # the disk is full; the log says how many lines are missing
            self._receive(event, name, state, because)

    def say(self, event: str, name: str, state: str, because: str, **fields: int) -> None:
        """Report a change on the terminal and in the log."""
        self.tell(event, name, state, because)
        self._lines.check_file()
        self._add(name, f"{event}_{state}", because, **fields)
        self._lines.flush()

    def on_report_trouble(self, because: str) -> None:
        """Log that a crash report could not be written."""
        self._add(LAUNCHER, "report_unwritten", because)

    def on_folder_removed(self) -> None:
        """Begin a new log, since a user has removed the run's folder."""
        removed = self._lines
        self._lines = Lines(self._path)
        removed.close()
        self.say(
            "files", LAUNCHER, "removed", "older logs are lost, and each process records nothing until it is restarted"
        )

    def on_files_trouble(self, trouble: str) -> None:
        """Report that the run's files cannot be written; with "", that writing works again."""
        if trouble:
            self.say("files", LAUNCHER, "unwritten", f"{trouble}; clients find no process that was started since")
        else:
            self.say("files", LAUNCHER, "written", "there is free space again")

    def close(self) -> None:
        self._lines.close()

    def _add(self, node: str, event: str, because: str, **fields: int) -> None:
        level = "info" if event in ROUTINE_EVENTS else "warning"
        head = {"level": level, "hlc": hlc.from_wall(time.time_ns()), "node": node, "process": LAUNCHER}
        self._lines.add(head | {"event": event, "because": because} | fields)
