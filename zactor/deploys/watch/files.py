"""Detects which files of a project were saved.

File system events are unreliable for that: editors rename and delete, and events are lost while a new folder has no
watch yet. So an event only starts a scan, and a file counts as saved if its size or times differ from the last scan.
Scans also run at intervals, because a network drive has no events, and the system may have no watch left.

Folders are watched one by one. A recursive watch would also cover virtual environments, which use up the system's
watches, and the topology's own state, which changes with each message.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import watchfiles

from zactor.errors import UserError

STEP_MS = 25
"""Milliseconds between two polls of the events."""

POLL_S = 1.0
POLL_FACTOR = 50
"""Without events, the next scan follows after `POLL_S`, or after this many times a scan's CPU time if that is more."""

QUIET_S = 0.08
"""Seconds without a further change after which a save is complete."""

SETTLE_S_MAX = 10.0
"""Seconds after which a save counts as complete in any case. A git that has crashed leaves its lock file behind."""

FOLDERS_MAX = 5_000
"""The most folders of a project. Each folder takes a watch of the system, and time in each scan."""

_SUFFIXES = (".py", ".yaml", ".yml", ".env")
_NO_SOURCES = frozenset(("__pycache__", "node_modules", "site-packages"))
_OF_ENVIRONMENTS = frozenset(("pyvenv.cfg", "conda-meta"))


class _Stamp(NamedTuple):
    size: int
    modified_ns: int
    changed_ns: int


class ProjectFiles:
    """Watches the source files below `folder`, except those in the home `own`, and further files that `add` names.

    Files that have changed after `since_ns` count as saved. Raises `UserError` for too many folders.
    """

    def __init__(self, folder: Path, own: Path, since_ns: int) -> None:
        self._folder = folder.resolve()
        self._own = str(own.resolve())
        self._named: set[str] = set()
        self._links: set[str] = set()  # to folders, on the way to the named files
        self._folders: set[str] = set()
        self._git_lock = _git_lock(self._folder)
        self._poll_at_s = 0.0
        self._stamps = {path: stamp for path, stamp in self._look().items() if stamp.changed_ns < since_ns}

    def add(self, paths: Iterable[str], since_ns: int) -> None:
        """Watch these files, too, wherever they are. A file that changed after `since_ns` counts as saved."""
        given = {str(Path(path).absolute()) for path in paths}  # `abspath` would drop a link before ".."
        # A link that is replaced, or gets another target, brings another file, and the former target shows nothing.
        named = set(map(os.path.realpath, given)) | _links_among(given)
        links = _links_among({str(folder) for path in given for folder in Path(path).parents})
        for path in (named - self._named) | (links - self._links):
            if (stamp := _stamp_of(path, is_link=path in links)) is not None and stamp.changed_ns < since_ns:
                self._stamps.setdefault(path, stamp)
        self._named |= named
        self._links |= links

    def saves(self, stop: threading.Event) -> Iterator[list[str]]:
        """Yield the changed files each time the user saves, until `stop` is set. Raises `UserError`."""
        while not stop.is_set():
            self._look()
            yield from self._saves_in(self._folders, stop)

    def _saves_in(self, folders: set[str], stop: threading.Event) -> Iterator[list[str]]:
        """Yield the changed files each time the user saves, until other folders have to be watched."""
        must_look = True  # files may have been saved before the watch began
        for events in _events_in(folders, stop):
            if must_look or time.monotonic() >= self._poll_at_s or any(self._matters(path) for _, path in events):
                while saved := self.take_saved(stop):
                    yield saved
            must_look = False
            # A folder that was removed and made again has lost its watch.
            has_lost_watch = any(what == watchfiles.Change.deleted and path in folders for what, path in events)
            if has_lost_watch or self._folders != folders:
                return

    def take_saved(self, stop: threading.Event) -> list[str]:
        """Wait until files stop changing, and return the files that were written or removed since the last call."""
        stamps = self._look()
        until_s = time.monotonic() + SETTLE_S_MAX
        while stamps != self._stamps and time.monotonic() < until_s:
            if stop.wait(QUIET_S):
                return []
            is_git_busy = self._git_lock is not None and self._git_lock.exists()
            before = stamps
            stamps = self._look()
            if stamps == before and not is_git_busy:
                break
        saved = {path for path, _ in stamps.items() ^ self._stamps.items()}
        self._stamps = stamps
        return sorted(saved)

    def _matters(self, path: str) -> bool:
        is_known = path in self._named or path in self._folders
        return is_known or _is_source(os.path.basename(path)) or os.path.isdir(path)

    def _look(self) -> dict[str, _Stamp]:
        began_s = time.thread_time()
        paths = set(self._named)
        links = set(self._links)  # to folders: with another target, a link brings other code
        folders = {each for each in set(map(os.path.dirname, paths)) if os.path.isdir(each)}
        for folder, inner, names in os.walk(self._folder):
            is_environment = folder != str(self._folder) and not _OF_ENVIRONMENTS.isdisjoint(names + inner)
            if is_environment or folder == self._own:
                inner.clear()
                continue
            inner[:] = [name for name in inner if not name.startswith(".") and name not in _NO_SOURCES]
            folders.add(folder)
            paths.update(os.path.join(folder, name) for name in names if _is_source(name))
            links.update(filter(os.path.islink, (os.path.join(folder, name) for name in inner)))
            if len(folders) > FOLDERS_MAX:
                hint = "give the topology and its code a folder of their own"
                raise UserError(
                    f"--watch can watch at most {FOLDERS_MAX:,} folders, and {self._folder} has more; {hint}"
                )
        self._folders = folders
        stamps = {path: stamp for path in paths | links if (stamp := _stamp_of(path, is_link=path in links))}
        self._poll_at_s = time.monotonic() + max(POLL_S, POLL_FACTOR * (time.thread_time() - began_s))
        return stamps


def _events_in(folders: set[str], stop: threading.Event) -> Iterator[set[tuple[watchfiles.Change, str]]]:
    """Yield the system's file events at least four times a second; an empty set if there are none."""
    try:
        yield from watchfiles.watch(
            *folders,
            watch_filter=None,
            debounce=STEP_MS,
            step=STEP_MS,
            stop_event=stop,
            rust_timeout=10 * STEP_MS,
            yield_on_timeout=True,
            recursive=False,
            ignore_permission_denied=True,  # with this, watchfiles also passes over a folder that gets no watch
        )
    except (OSError, RuntimeError):  # no inotify instance is left, a folder has gone, or a name is no UTF-8
        while not stop.wait(10 * STEP_MS / 1000):
            yield set()


def _is_source(name: str) -> bool:
    return name == ".env" or (name.endswith(_SUFFIXES) and not name.startswith("."))


def _links_among(paths: set[str]) -> set[str]:
    """Return those paths that are links, each with the real path of its folder."""
    links = filter(os.path.islink, paths)
    return {os.path.join(os.path.realpath(folder), name) for folder, name in map(os.path.split, links)}


def _stamp_of(path: str, *, is_link: bool = False) -> _Stamp | None:
    try:
        about = os.stat(path, follow_symlinks=not is_link)
    except OSError:
        return None
    return _Stamp(about.st_size, about.st_mtime_ns, about.st_ctime_ns)


def _git_lock(folder: Path) -> Path | None:
    """Return the file that exists while git writes into this folder."""
    for each in (folder, *folder.parents):
        git = each / ".git"
        if os.path.isfile(git):  # in a further work tree, or in a submodule
            git = each / os.fsdecode(git.read_bytes()).removeprefix("gitdir:").strip()
        if os.path.isdir(git):
            return git / "index.lock"
    return None
