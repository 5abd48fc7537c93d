"""Opens the recordings and logs of a run, and reads them from the newest segment back, only as far as is needed.

Each process is read back by its own wall clock, which the first turn of a segment shows. The caller decides how far.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from zactor.errors import UserError
from zactor.logs.reading.runlog import event_in, log_name_of, log_since
from zactor.recording.file import HEAD_ABOUT, HEAD_INCARNATION, HEAD_PROCESS, NothingRecorded, names_its_nodes
from zactor.recording.firstfailure import is_first
from zactor.recording.search import EntrySearch, SegmentCache


class RunRecordings:
    """The readable recordings of a run, by path. `problems` has a sentence for each of the `unreadable` ones.

    Running processes are read up to `now_ns`, which is fixed before the first file is opened. Otherwise an answer
    could be seen to arrive, and not to leave.
    """

    def __init__(self, folder: Path, paths: list[Path]) -> None:
        self.now_ns = time.time_ns()
        self.opened_ns = time.monotonic_ns()
        """The same moment as `now_ns`, by the monotonic clock."""
        self.folder = folder
        self.book = _book_in(folder)
        """The launcher's last address book. It is empty for a simulation."""
        self.cache = SegmentCache()
        self.files: dict[Path, EntrySearch] = {}
        self.unreadable: list[Path] = []
        self.problems: list[str] = []
        self._window: dict[str, float] = {}  # by process, the time since which it is read
        for path in sorted(paths):
            try:
                file = EntrySearch(path, self.cache, self.opened_ns)
                if not names_its_nodes(file.head):
                    raise UserError(f"{path}: cannot read the list of recorded nodes")
                if (run := file.head[HEAD_ABOUT].get("run")) != self.book.get("run", run):
                    raise UserError(f"{path} is left out, because it belongs to another run: {run}")
                self.files[path] = file
            except NothingRecorded:
                continue
            except UserError as problem:
                self.unreadable.append(path)
                self.problems.append(str(problem))

    def of(self, process: str | None = None) -> list[EntrySearch]:
        """Return the recordings of a process, or of all. The newest incarnation comes first."""
        files = sorted(self.files.values(), key=lambda file: (-file.head[HEAD_INCARNATION], is_first(file.path)))
        return [file for file in files if process in (None, file.head[HEAD_PROCESS])]

    def restrict(self, since_ns: int, size_max: int) -> None:
        """Forget the segments that end before `since_ns`, and the oldest of the others beyond `size_max` bytes.

        Each process keeps its newest segment. Call this before anything else is read.
        """
        search = BackwardSearch(self)
        firsts: dict[Path, int] = {}
        size = 0
        for file, number in search.back_to(lambda: since_ns):
            size += file.size_of(number)
            if size > size_max and search.since_ns[file.head[HEAD_PROCESS]] != math.inf:
                break
            firsts[file.path] = number
        self._window = search.since_ns
        self.files = {path: file for path, file in self.files.items() if path in firsts}
        for path, file in self.files.items():
            file.restrict(firsts[path])

    def logs(self, search: BackwardSearch | None = None) -> Iterator[bytes]:
        """Yield the log files in blocks of lines, since the oldest segment of a search."""
        times = self._window | {name: at_ns for name, at_ns in (search.since_ns if search else {}).items() if at_ns}
        by_log = {name.replace("/", "."): at_ns for name, at_ns in times.items() if at_ns != math.inf}
        for path in sorted(self.folder.glob("*.jsonl")):
            yield from log_since(path, int(by_log.get(log_name_of(path.name), 0)))


def _book_in(folder: Path) -> dict[str, Any]:
    try:
        return event_in((folder / "book.json").read_bytes()) or {}
    except OSError:
        return {}


class BackwardSearch:
    """Goes through the segments of a run, newest first, and each once."""

    def __init__(self, recordings: RunRecordings) -> None:
        self._unread: dict[str, list[tuple[EntrySearch, int]]] = {}
        for file in reversed(recordings.of()):
            segments = [(file, number) for number in range(len(file.segments))]
            self._unread.setdefault(file.head[HEAD_PROCESS], []).extend(segments)
        self.since_ns: dict[str, float] = dict.fromkeys(self._unread, math.inf)
        """By process, the time since which all segments were given. It is 0 if no older segment is left."""

    def back_to(
        self, wanted_ns: Callable[[], float], processes: Iterable[str] | None = None
    ) -> Iterator[tuple[EntrySearch, int]]:
        """Yield the further segments of some processes, or of all, until they reach back to the time `wanted_ns()`.

        A segment is a recording with an index. The newest segment of each process comes before any other.
        """
        names = [name for name in self._unread if processes is None or name in processes]
        while names and self.since_ns[name := max(names, key=self.since_ns.__getitem__)] > max(0, wanted_ns()):
            file, number = self._unread[name].pop()
            yield file, number
            began_ns = file.began_ns(number) if self._unread[name] else 0
            if began_ns is not None:
                self.since_ns[name] = min(began_ns, self.since_ns[name])
