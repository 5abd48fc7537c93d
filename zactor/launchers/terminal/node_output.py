"""Shows what the nodes of a run print, log and raise on standard error, for `zactor up` and `zactor.launch`.

Nothing is sent for this: a thread reads the logs that the processes write anyway. So no node waits for the terminal,
and secrets are masked already. `LogTail` chooses the lines, and `writer.py` writes them in a second thread. The first
thread never waits for the terminal either, so it can count the lines that are left out before a log is rotated.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import re
import shlex
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec

from zactor.errors import UserError
from zactor.launchers.processes import file_stem
from zactor.launchers.remote.connection import is_this_computer
from zactor.launchers.run_log import LOG
from zactor.launchers.terminal.writer import TerminalWriter
from zactor.live.home.folders import Home, command_name
from zactor.live.output.logs import USER_MARK
from zactor.logs.reading.event_text import last_state, text_of
from zactor.logs.reading.runlog import Event, event_in, stamp_of
from zactor.system.folder_watch import FolderWatch
from zactor.system.terminal import RESET, is_service, shows_colours
from zactor.topology.model import Topology
from zactor.topology.placement import is_inline
from zactor.values.texts.event_names import PRINTED, own_name
from zactor.values.texts.text import harmless, with_colours

END_S = 1.0
"""The longest wait for the last lines, when the topology has stopped."""

PAUSE_S = 0.05
"""Seconds between two readings of busy logs."""

_LOG_NAME = re.compile(r"(.+?)(?:\.out)?(?:\.older)?\.jsonl")

BURST_LINES = 5_000
LINES_PER_S = 500
"""A process may show so many lines at once, and then so many a second. Its failures have as many again."""

LINE_BYTES = 512
"""A longer event counts as several lines."""

PART_BYTES = 1 << 16
"""Bytes that are read at a time."""

UNFINISHED_S = 0.2
"""Seconds after which printed text is shown without its newline. The handler may hang right after it."""

_PRINTED = f'"event":"{PRINTED}"'.encode()

_FAILURES = (
    b'{"level":"error"',
    b'"traceback":"',
    b'"event":"left_thread_failed"',
    b'"event":"wrong_type"',
    b'"event":"value_cannot_travel"',
)
"""Parts of the lines that report failures, or mistakes in the users' code. Within a text, quotes are escaped."""


@contextlib.contextmanager
def showing_output(topology: Topology, home: Home, run: str, *, is_quiet: bool) -> Iterator[TerminalWriter | None]:
    """Show the output that the nodes of a run write during the block. Yields None if quiet, or in a service."""
    if is_quiet or sys.stderr is None or is_service():
        yield None
        return
    output = NodeOutput(topology, home, run)
    atexit.register(output.close)  # a program may never leave the block
    try:
        yield output.writer
    finally:
        atexit.unregister(output.close)
        output.close()


class NodeOutput:
    """Follows the logs of a run's local processes from their present ends, until `close`."""

    def __init__(self, topology: Topology, home: Home, run: str) -> None:
        self._home = home
        self._run = run
        self._folder = home.run_folder(run)
        self._is_inline = is_inline(topology)
        self._has_hosts = bool(topology.hosts) and not self._is_inline
        self._local: set[str] = set()  # a cache of the local processes in `run.json`
        self._local_ns = 0  # the time of that file
        self._tails: dict[int, LogTail] = {}  # by inode, since names change
        self._allowances: dict[str, tuple[LineAllowance, LineAllowance]] = {}  # by process
        self._pid = os.getpid()
        self._closed = threading.Event()
        self._watch = FolderWatch(self._folder)
        logs = harmless(f"{command_name()} logs -r {shlex.quote(_shown(self._folder))}")
        self.writer = TerminalWriter(logs)
        if self._has_hosts and (others := sorted(topology.hosts.keys() - _local_hosts(topology))):
            follow = f"{command_name()} logs -f -t {topology.name}"
            self.writer.put(
                f"zactor: the output of the nodes on {', '.join(others)} is not shown here; see: {follow}\n"
            )
        self._open_new()
        for tail in self._tails.values():
            tail.skip()
        self._thread = threading.Thread(target=self._follow, name="zactor output", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Show the last lines, and wait at most `END_S` for that."""
        if self._closed.is_set() or self._pid != os.getpid():  # a fork inherits `atexit`, but not the thread
            return
        deadline_s = time.monotonic() + END_S
        self._closed.set()
        self._watch.interrupt()
        self._thread.join(END_S)
        if not self._thread.is_alive():
            self._watch.close()
        self.writer.close(deadline_s)

    def _follow(self) -> None:
        next_s = 0.0
        while not self._closed.is_set():
            unfinished = {tail.name for tail in self._tails.values() if tail.has_unshown_rest}
            written = self._watch.wait(UNFINISHED_S if unfinished else None)
            self._show_new(None if written is None else written | unfinished)
            if time.monotonic() < next_s:  # a single line costs no second wake-up
                self._closed.wait(PAUSE_S)
            next_s = time.monotonic() + PAUSE_S
        self._show_new(None, is_last=True)
        for tail in self._tails.values():
            tail.close()

    def _show_new(self, names: set[str] | None, *, is_last: bool = False) -> None:
        """Show the new lines of the named files, or of all."""
        tails = [] if names is None else [tail for tail in self._tails.values() if tail.name in names]
        if names is None or len(tails) != len(names):  # an unknown name: a new file, or a rotated one
            self._open_new()
            tails = list(self._tails.values())
        events: list[Event] = []
        for tail in tails:
            with contextlib.suppress(OSError):  # the disk fails; the next reading tries again
                events += tail.read(is_last=is_last)
                self.writer.leave_out(tail.left_out)
            if tail.is_removed:
                self._tails.pop(tail.inode).close()
        is_coloured = bool(events) and shows_colours(sys.stderr)
        for event in sorted(events, key=stamp_of):
            if _only_erases(event):
                continue
            is_failure = event.get("level") == "error" or "traceback" in event
            self.writer.put(_line_of(event, is_coloured), is_urgent=is_failure)

    def _open_new(self) -> None:
        """Open the logs that are not open yet. After an error, such as a rotation just now, the next call goes on."""
        with contextlib.suppress(OSError, UserError, msgspec.MsgspecError), os.scandir(self._folder) as entries:
            for entry in entries:
                named = _LOG_NAME.fullmatch(entry.name)
                if named is None or entry.name == LOG or not self._is_local(named[1]):
                    continue
                if (known := self._tails.get(entry.inode())) is not None:
                    known.name = entry.name
                    continue
                allowances = self._allowances.setdefault(named[1], (LineAllowance(), LineAllowance()))
                # The prints of inline nodes are on the program's own streams already.
                tail = LogTail(Path(entry.path), allowances, shows_prints=not self._is_inline)
                if self._tails.setdefault(tail.inode, tail) is not tail:  # a rotation since the listing
                    tail.close()

    def _is_local(self, stem: str) -> bool:
        """Return whether a process writes its log here. The logs of other hosts are copied here now and then."""
        if not self._has_hosts:
            return True
        changed_ns = (self._folder / "run.json").stat().st_mtime_ns
        if changed_ns != self._local_ns:
            topology = self._home.read_run(self._run)
            hosts = _local_hosts(topology)
            self._local = {file_stem(each.name) for each in topology.processes if each.host in hosts}
            self._local_ns = changed_ns
        return stem in self._local


def _local_hosts(topology: Topology) -> set[str]:
    """Return the hosts whose processes write into the launcher's own folder."""
    return {"", *(name for name, host in topology.hosts.items() if is_this_computer(host) and not host.folder)}


def _line_of(event: Event, is_coloured: bool) -> str:
    """Return an event as `zactor logs` shows it. On a terminal, printed text keeps its colours."""
    line = text_of(event, is_coloured)
    if is_coloured and own_name(event) == PRINTED and "\x1b" in str(event.get("text")):
        return with_colours(line.removesuffix("\n")) + RESET + "\n"
    return line


def _only_erases(event: Event) -> bool:
    """Return whether an event is a printed line in which a progress bar only removes itself."""
    text = str(event.get("text", ""))
    return "\r" in text and own_name(event) == PRINTED and not last_state(text)


def _shown(folder: Path) -> str:
    with contextlib.suppress(OSError, ValueError):  # it is not below the current folder
        return str(folder.relative_to(Path.cwd()))
    return str(folder)


class LineAllowance:
    """A token bucket for the lines of one process."""

    def __init__(self) -> None:
        self.lines = float(BURST_LINES)
        self._filled_s = time.monotonic()

    def refill(self) -> None:
        """Add the lines for the time since the last call."""
        now_s = time.monotonic()
        self.lines = min(BURST_LINES, self.lines + (now_s - self._filled_s) * LINES_PER_S)
        self._filled_s = now_s

    def take(self, line: bytes) -> bool:
        """Return whether a line may be shown, and count it if so."""
        if self.lines < 1:
            return False
        self.lines -= 1 + len(line) // LINE_BYTES
        return True


class LogTail:
    """An open log file, which is read to its end even if it is rotated or removed. Raises OSError.

    `allowances` are those of the file's process, for its output and for its failures.

    A process may log a hundred times more than anybody can read, and the reader shares the interpreter with the
    launcher and the user's script. So lines are chosen and counted by their bytes, and only those that are shown are
    decoded.
    """

    def __init__(self, path: Path, allowances: tuple[LineAllowance, LineAllowance], *, shows_prints: bool) -> None:
        self._handle = os.open(path, os.O_RDONLY)
        self.inode = os.fstat(self._handle).st_ino
        self.name = path.name
        self.is_removed = False
        self.left_out = 0
        """The number of lines that the last `read` has left out."""
        self._output, self._failures = allowances
        self._shows_prints = shows_prints
        self._offset = 0
        self._rest = b""  # the beginning of a line
        self._rest_due_s: float | None = None  # when that beginning is to be shown
        self._shown_length = 0  # characters of its text that were shown

    @property
    def has_unshown_rest(self) -> bool:
        """Whether printed text without a newline waits to be shown."""
        return self._rest_due_s is not None

    def skip(self) -> None:
        """Go to the end of the file."""
        self._offset = os.fstat(self._handle).st_size

    def read(self, *, is_last: bool) -> list[Event]:
        """Return the events for the terminal that were written since the last call."""
        status = os.fstat(self._handle)
        self.is_removed = not status.st_nlink
        self.left_out = 0
        if status.st_size < self._offset:  # another program has emptied the file
            self._offset = 0
            self._rest = b""
            self._shown_length = 0
        self._output.refill()
        self._failures.refill()
        events: list[Event] = []
        while self._offset < status.st_size and (part := os.pread(self._handle, PART_BYTES, self._offset)):
            self._offset += len(part)
            lines, newline, self._rest = (self._rest + part).rpartition(b"\n")
            if newline and self._shown_length:  # the beginning of this line was shown already
                first, _, lines = lines.partition(b"\n")
                events += self._further_text(first)
                self._shown_length = 0
            events += self._chosen(lines)
            self._rest_due_s = time.monotonic() + UNFINISHED_S if self._is_print(self._rest) else None
        if self._rest_due_s is not None and (is_last or time.monotonic() >= self._rest_due_s):
            self._rest_due_s = None
            events += self._further_text(self._rest)
        return events

    def _is_print(self, line: bytes) -> bool:
        return self._shows_prints and _PRINTED in line

    def _further_text(self, line: bytes) -> list[Event]:
        """Return the event of a printed line with the part of its text that was not shown yet, if there is any."""
        event = event_in(line) or {}
        text = str(event.get("text", ""))[self._shown_length :]
        self._shown_length += len(text)
        return [event | {"text": text}] if text else []

    def _chosen(self, lines: bytes) -> list[Event]:
        has_failures = any(part in lines for part in _FAILURES)
        if not has_failures:
            count = (b"\n" + lines).count(b"\n" + USER_MARK) + (lines.count(_PRINTED) if self._shows_prints else 0)
            if not count or self._output.lines < 1:
                self.left_out += count
                return []
        events = []
        for line in lines.split(b"\n"):
            is_logged = line.startswith(USER_MARK)
            # An event of a library without the mark is on the console already, by the program's own handler.
            is_failure = has_failures and not is_logged and b'"logger":' not in line and _is_failure(line)
            if not (is_logged or is_failure or self._is_print(line)):
                continue
            if not (self._failures if is_failure else self._output).take(line):
                self.left_out += 1
            elif event := event_in(line):
                events.append(event)
        return events

    def close(self) -> None:
        os.close(self._handle)


def _is_failure(line: bytes) -> bool:
    return any(part in line for part in _FAILURES)
