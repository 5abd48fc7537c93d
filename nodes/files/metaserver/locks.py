"""The locks on files, by the rules of flock(2) and fcntl(2). Pure.

The namespace has the table of all sessions. A mount has another with its own locks, by which it knows what it holds.
"""

from __future__ import annotations

import msgspec

from ..messages import TooMany
from ..operations import FileLock

FILE_LOCKS_MAX = 1_024
"""The most locks on one file. Each request searches all of them."""

SESSION_FILES_MAX = 16_384
"""The most files on which a session has locks."""


class LockTable:
    """The locks by the id of their file. The locks of one holder never overlap, and those that touch are joined."""

    def __init__(self) -> None:
        self._locks: dict[int, list[FileLock]] = {}
        self._files: dict[int, set[int]] = {}  # the ids on which each session has locks

    def __bool__(self) -> bool:
        return bool(self._locks)

    def all(self) -> list[tuple[int, FileLock]]:
        """Return each lock after the id of its file, in an order on which all replicas agree."""
        return [(file, lock) for file in sorted(self._locks) for lock in self._locks[file]]

    def on(self, file: int) -> list[FileLock]:
        """Return the locks on a file."""
        return list(self._locks.get(file, ()))

    def conflict(self, file: int, wanted: FileLock) -> FileLock | None:
        """Return a lock of another holder that is in the way of `wanted`, if there is one."""
        if wanted.kind == "none":
            return None
        for lock in self._locks.get(file, ()):
            is_rival = lock.is_flock == wanted.is_flock and not _is_same_holder(lock, wanted)
            if is_rival and _overlap(lock, wanted) and "exclusive" in (lock.kind, wanted.kind):
                return lock
        return None

    def replaced_by(self, file: int, wanted: FileLock) -> list[FileLock]:
        """Return the locks of the same holder that `wanted` would change, wholly or in part."""
        return [lock for lock in self._locks.get(file, ()) if _is_same_holder(lock, wanted) and _overlap(lock, wanted)]

    def set(self, file: int, wanted: FileLock) -> None:
        """Give the bytes of `wanted` its kind, for its holder. The caller has found no conflict. Raises `TooMany`."""
        before = self._locks.get(file, [])
        locks = _with(before, wanted)
        if len(locks) > max(FILE_LOCKS_MAX, len(before)):
            raise TooMany(f"too many locks: a file can have at most {FILE_LOCKS_MAX}")
        files = self._files.get(wanted.session, set())
        if wanted.kind != "none" and file not in files and len(files) >= SESSION_FILES_MAX:
            raise TooMany(f"too many locked files: a mount can lock at most {SESSION_FILES_MAX}")
        self._replace(file, wanted.session, locks)

    def add(self, file: int, lock: FileLock) -> None:
        """Enter a lock of a snapshot, in the order of `all`."""
        self._replace(file, lock.session, [*self._locks.get(file, ()), lock])

    def end_session(self, session: int) -> None:
        """Remove all locks of a session."""
        for file in list(self._files.get(session, ())):
            self._replace(file, session, [lock for lock in self._locks[file] if lock.session != session])

    def clear(self) -> None:
        """Remove all locks."""
        self._locks.clear()
        self._files.clear()

    def _replace(self, file: int, session: int, locks: list[FileLock]) -> None:
        """Store the locks of a file, of which only those of `session` have changed."""
        self._locks[file] = locks
        if not locks:
            del self._locks[file]
        files = self._files.setdefault(session, set())
        if any(lock.session == session for lock in locks):
            files.add(file)
        else:
            files.discard(file)
        if not files:
            del self._files[session]


def _with(locks: list[FileLock], wanted: FileLock) -> list[FileLock]:
    """Return the locks of a file after a holder has set `wanted`."""
    kept = []
    joined = wanted
    for lock in locks:
        touches = lock.start <= wanted.end + 1 and wanted.start <= lock.end + 1
        if not _is_same_holder(lock, wanted) or not touches:
            kept.append(lock)
        elif lock.kind == wanted.kind:
            joined = msgspec.structs.replace(joined, start=min(joined.start, lock.start), end=max(joined.end, lock.end))
        else:
            if lock.start < wanted.start:
                kept.append(msgspec.structs.replace(lock, end=wanted.start - 1))
            if lock.end > wanted.end:
                kept.append(msgspec.structs.replace(lock, start=wanted.end + 1))
    return kept if wanted.kind == "none" else [*kept, joined]


def _is_same_holder(one: FileLock, other: FileLock) -> bool:
    return (one.session, one.owner, one.is_flock) == (other.session, other.owner, other.is_flock)


def _overlap(one: FileLock, other: FileLock) -> bool:
    return one.start <= other.end and other.start <= one.end
