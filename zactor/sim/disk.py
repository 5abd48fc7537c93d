"""Files in memory: those of the virtual world, and those of a simulated machine that loses power.

A machine's disk has two parts: the page cache, which its processes read and write and which outlives them, and the
durable state, which would be left if the power failed now. `Sync` makes contents durable, and the names of those files;
`SyncFolder` makes all names of a folder durable. Both take only changes from before they began. Of the changes that
were not synced, a power failure keeps the oldest, a random number of them, and tears the next one at a random byte, as
a file system does that keeps its writes in order. A move to another folder is one change of both folders.

A sync that fails leaves the page cache as Linux does (fsyncgate; Rebello et al. 2020, "Can Applications Recover from
fsync Failures?"): the data that it should have written can be read, counts as clean, and is not on the disk.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import cache
from typing import Any

import msgspec

from zactor.errors import DiskFailed, DiskFull
from zactor.sim.heap import IntegerRng
from zactor.world import (
    Append,
    FreeBytes,
    List,
    Map,
    Operation,
    Read,
    Remove,
    Rename,
    Size,
    Sync,
    SyncFolder,
    Truncate,
    Write,
)

UNBOUNDED = 1 << 40

OVERHANG_NS = 2 * 10**9
"""The time by which a slow operation may outlast its fault. Without a limit, a healed disk could hang for minutes."""

Key = tuple[str, str]
"""A node's folder, and the name of a file in it."""

Files = dict[Key, bytes]
"""A copy of files."""


class MemoryDisk:
    """A disk in memory without faults, with the files of all nodes. `capacity_bytes` limits their total size."""

    def __init__(self) -> None:
        self.files: dict[Key, bytearray] = {}
        self.capacity_bytes = UNBOUNDED

    def free_bytes(self) -> int:
        """Return the number of bytes that can still be written."""
        return self.capacity_bytes - sum(map(len, self.files.values()))

    def perform(self, operation: Operation) -> Any:
        """Perform a disk operation at once. Return its result, or raise an error of `zactor.errors`."""
        method = getattr(self, _method_of(operation.__class__), None)
        return None if method is None else method(operation)  # syncs have no method: `Machine.settle` does them

    def _file(self, operation: Any) -> bytearray:
        key = (operation.folder, operation.file)
        file = self.files.get(key)
        if file is None:
            file = self.files[key] = self._make(key)
        return file

    def _make(self, _key: Key) -> bytearray:
        return bytearray()

    def _grow(self, file: bytearray, size: int) -> None:
        more = size - len(file)
        # Count the free bytes only where they matter, since counting visits every file.
        if more > self.capacity_bytes or (self.capacity_bytes < UNBOUNDED and more > max(0, self.free_bytes())):
            raise DiskFull(f"no free space for {more} bytes")

    def _append(self, operation: Append) -> int:
        file = self._file(operation)
        offset = len(file)
        self._grow(file, offset + len(operation.data))
        file += operation.data
        return offset

    def _write(self, operation: Write) -> None:
        file = self._file(operation)
        if operation.follows and operation.offset > len(file):
            raise DiskFull("an earlier write to this file found no free space")
        if not operation.data:
            return  # as with real files, an empty write does not extend the file
        end = operation.offset + len(operation.data)
        self._grow(file, end)
        file.extend(bytes(max(0, operation.offset - len(file))))
        file[operation.offset : end] = operation.data

    def _read(self, operation: Read) -> bytes:
        file = self.files.get((operation.folder, operation.file), bytearray())
        end = len(file) if operation.size < 0 else operation.offset + operation.size
        return bytes(file[operation.offset : end])

    def _truncate(self, operation: Truncate) -> None:
        file = self._file(operation)
        del file[operation.size :]
        file.extend(bytes(operation.size - len(file)))

    def _size(self, operation: Size) -> int | None:
        file = self.files.get((operation.folder, operation.file))
        return None if file is None else len(file)

    _peek = _size

    def _rename(self, operation: Rename) -> None:
        file = self.files.pop((operation.folder, operation.file), None)
        if file is None:
            raise FileNotFoundError(operation.file)
        self.files[operation.folder, operation.to] = file

    def _remove(self, operation: Remove) -> bool:
        return self.files.pop((operation.folder, operation.file), None) is not None

    def _list(self, operation: List) -> tuple[str, ...]:
        prefix = operation.file + "/" if operation.file else ""
        names = (
            file[len(prefix) :].partition("/")[0]
            for folder, file in self.files
            if folder == operation.folder and file.startswith(prefix)
        )
        return tuple(sorted({name for name in names if name[0] != "@"}))  # names with "@" belong to zactor itself

    def _map(self, operation: Map) -> bytearray:
        file = self._file(operation)
        self._grow(file, operation.size)
        file[:] = file[: operation.size].ljust(operation.size, b"\0")
        return file

    def _freebytes(self, _operation: FreeBytes) -> int:
        return self.free_bytes()


@cache
def _method_of(kind: type) -> str:
    """Return the name of the method for a class of operations, such as `_append` for `Append`."""
    return f"_{kind.__name__.lower()}"


class _FileChange(msgspec.Struct, gc=False):
    """A write of `content` at `offset`. Without content, the file is cut or extended to the size `offset`."""

    offset: int
    content: bytes | None


class CachedFile(bytearray):
    """A file as the page cache has it, with its `durable` content and the `changes` that are not synced yet."""

    def __init__(self) -> None:
        super().__init__()
        self.durable = bytearray()
        self.changes: list[_FileChange] = []
        self.settled = 0  # how many changes have left `changes` since the file was created

    def settle(self, count: int) -> None:
        """Make the file's first `count` changes durable, counted from its creation."""
        for change in _take_changes(self, count):
            self._apply(change.offset, change.content)

    def forsake(self, count: int) -> None:
        """Drop the first `count` changes after a failed sync: their data stays readable, and never becomes durable.

        Only changes of the size still become durable.
        """
        for change in _take_changes(self, count):
            if change.content is None:
                self._apply(change.offset, None)  # file systems have their own journal for sizes and names

    def lose(self, rng: IntegerRng) -> int:
        """Lose power: keep some of the oldest changes and a part of the next. Return the number of lost bytes."""
        if self.changes:
            self.settle(self.settled + rng.below(len(self.changes) + 1))
        if self.changes:
            torn = self.changes[0]
            if torn.content:
                self._apply(torn.offset, torn.content[: rng.below(len(torn.content))])
        lost = sum(len(change.content or b"") for change in self.changes)
        self.changes = []
        self[:] = self.durable
        return lost

    def _apply(self, offset: int, content: bytes | None) -> None:
        if content is None:
            del self.durable[offset:]
            self.durable.extend(bytes(offset - len(self.durable)))
        elif offset == len(self.durable):
            self.durable += content
        elif content:
            self.durable.extend(bytes(max(0, offset - len(self.durable))))
            self.durable[offset : offset + len(content)] = content


class SimFolder:
    """The names in a simulated folder: the `durable` names, and the `changes` that are not synced yet.

    A change is a tuple of (name, file) pairs that take effect together. A file of None removes the name.
    """

    def __init__(self) -> None:
        self.durable: dict[Key, bytearray] = {}
        self.changes: list[tuple[tuple[Key, bytearray | None], ...]] = []
        self.settled = 0
        self.moves: dict[int, tuple[SimFolder, int]] = {}  # by the count of a change: its half in another folder

    def settle(self, count: int) -> None:
        """Make the folder's first `count` changes durable, with the other half of each move."""
        for change in _take_changes(self, count):
            for key, file in change:
                self.durable.pop(key, None)
                if file is not None:
                    self.durable[key] = file
        due = [self.moves[here] for here in self.moves if here <= self.settled]
        # These moves are forgotten first, since the other folder settles this folder in turn.
        self.moves = {here: half for here, half in self.moves.items() if here > self.settled}
        for other, there in due:
            other.settle(there)

    def has_changed(self, keys: list[Key]) -> bool:
        """Return whether any of these files was created, renamed or removed, and that change is not durable yet."""
        return any(key in keys for change in self.changes for key, _ in change)


def _take_changes(written: CachedFile | SimFolder, count: int) -> list[Any]:
    """Remove and return the unsynced changes among the first `count` changes of a file or folder."""
    more = max(0, count - written.settled)  # a sync that began later may have ended first
    taken = written.changes[:more]
    del written.changes[:more]
    written.settled += len(taken)
    return taken


def _mark(written: CachedFile | SimFolder) -> tuple[CachedFile | SimFolder, int]:
    return written, written.settled + len(written.changes)


def _is_of_a_node(key: Key) -> bool:
    """Return whether a node wrote the file, and not zactor itself."""
    _, file = key
    return not file.startswith("@")


def _is_in(key: Key, folder: str | None) -> bool:
    """Return whether a file is in the folder of a node or of the node's children. None stands for all folders."""
    own, _ = key
    return folder in (None, own) or own.startswith(f"{folder}/@")


class Machine(MemoryDisk):
    """The simulated disk of a computer, with a page cache and faults. `acted` counts the faults' effects, by class."""

    def __init__(self, rng: IntegerRng, acted: Counter[str]) -> None:
        super().__init__()
        self.rng = rng
        self._acted = acted
        self._folders: dict[Key, SimFolder] = {}
        self.failing_syncs = 0  # how many of the next syncs fail
        self.failing_restores = 0  # how many of the next snapshots from a leader break off
        self.on_failed_restore: Callable[[Any], None] = lambda _world: None
        self.misdirected_reads = 0  # how many of the next reads return bytes from a wrong place
        self.may_misread: Callable[[], bool] = lambda: True  # whether the budget of faults allows one now
        self.has_misread = False
        self.slowness = 1
        self.slow_left_ns: Callable[[], int] | None = None  # returns the time until the end of that fault
        self.stalled: list[Callable[[], None]] | None = None  # the ends of the syncs that wait, during a stall

    def stall(self) -> None:
        """Let all syncs hang until `end_stall`."""
        self.stalled = self.stalled or []

    def end_stall(self) -> None:
        """Finish the syncs that hung during a stall."""
        stalled = self.stalled or []
        self.stalled = None
        for finish in stalled:
            self._acted["stall_disk"] += 1
            finish()

    # --- syncs and faults
    def attempt(self, operation: Operation) -> tuple[Any, BaseException | None]:
        """Perform an operation at once. Return (result, None), or (None, error)."""
        try:
            return self.perform(operation), None
        except Exception as error:
            return None, error

    def do(self, operation: Operation) -> Any:
        """Perform an operation at once, even a sync. Return its result, or raise its error."""
        if isinstance(operation, Sync | SyncFolder):
            failure = self.settle(operation, self.mark(operation))
            if failure is not None:
                raise failure
            return None
        return self.perform(operation)

    def mark(self, operation: Sync | SyncFolder) -> list[tuple[CachedFile | SimFolder, int]]:
        """Return the files and folders that a sync covers, each with its count of changes so far, for `settle`."""
        if isinstance(operation, SyncFolder):
            return [_mark(self._folder(operation.folder, operation.file))]
        marks = []
        changed_folders: dict[SimFolder, None] = {}
        for name in operation.files:
            key = (operation.folder, name)
            file = self.files.get(key)
            if isinstance(file, CachedFile):
                marks.append(_mark(file))
            names = self._folder(operation.folder, name.rpartition("/")[0])
            if names.changes:
                changed_folders[names] = None
        for names in changed_folders:
            if names.has_changed([(operation.folder, name) for name in operation.files]):
                marks.append(_mark(names))
        return marks

    def settle(self, operation: Operation, marks: list[tuple[CachedFile | SimFolder, int]]) -> DiskFailed | None:
        """End a sync: make the marked changes durable, or return the error. No later sync saves a failed write."""
        if self.failing_syncs:
            self.failing_syncs -= 1
            self._acted["fail_sync"] += 1
            for written, count in marks:
                if isinstance(written, CachedFile):
                    written.forsake(count)
            return DiskFailed(f"{operation.folder}: the sync failed")  # type: ignore[union-attr]
        for written, count in marks:
            written.settle(count)
        return None

    def span_ns(self, usual_ns: int) -> int:
        """Draw the duration of a disk operation: one to two times `usual_ns`, and longer on a slow disk."""
        span_ns = usual_ns + self.rng.below(usual_ns + 1)
        if self.slowness > 1:
            self._acted["slow_disk"] += 1
            span_ns *= self.slowness
            if self.slow_left_ns is not None:
                span_ns = min(span_ns, max(0, self.slow_left_ns()) + OVERHANG_NS)
        return span_ns

    def limit(self, room_bytes: int | None) -> None:
        """Limit the bytes that can be written from now on; None removes the limit."""
        used = self.capacity_bytes - self.free_bytes()
        self.capacity_bytes = UNBOUNDED if room_bytes is None else used + room_bytes

    def lose_power(self) -> None:
        """Simulate a power failure: lose the unsynced names and contents, except a random number of the oldest."""
        names = 0
        survivors: dict[Key, bytearray] = {}
        for folder in self._folders.values():  # a loop of its own, since a move also settles another folder
            folder.settle(folder.settled + self.rng.below(len(folder.changes) + 1))
        for folder in self._folders.values():
            names += len(folder.changes)
            folder.changes = []
            folder.moves = {}
            survivors |= folder.durable
        self.files = survivors
        size = sum(file.lose(self.rng) for file in survivors.values() if isinstance(file, CachedFile))
        if size:
            self._acted["unsynced_bytes_lost"] += 1
        if names:
            self._acted["folder_entries_lost"] += 1

    def rot(self, pattern: str = "") -> str | None:
        """Flip a random bit in a file whose name contains `pattern`. Describe the bit, or return None without a
        file.
        """
        written = [key for key, file in self.files.items() if file and _is_of_a_node(key)]
        found = [(folder, name) for folder, name in written if pattern in name]
        if not found:
            return None
        key = self.rng.pick(sorted(found))
        bit = self.rng.below(8 * len(self.files[key]))
        self.flip(key, bit)
        self._acted["rot"] += 1
        return f"bit {bit} of {'/'.join(key)}"

    def flip(self, key: Key, bit: int) -> None:
        """Flip a bit of a file, both in the page cache and in the durable content."""
        file = self.files[key]
        for copy in (file, file.durable if isinstance(file, CachedFile) else bytearray()):
            if bit >> 3 < len(copy):
                copy[bit >> 3] ^= 1 << (bit & 7)

    def copy(self, folder: str | None = None) -> Files:
        """Return a copy of the files in a node's folder, or of all files, as the page cache has them."""
        return {key: bytes(file) for key, file in self.files.items() if _is_in(key, folder)}

    def put_back(self, files: Files, folder: str | None = None) -> None:
        """Replace the files in a node's folder, or all files, by `files`. The new files are durable."""
        self.files = {key: file for key, file in self.files.items() if not _is_in(key, folder)}
        self._folders = {key: names for key, names in self._folders.items() if not _is_in(key, folder)}
        for key, data in files.items():
            self.files[key] = content = CachedFile()
            content += data
            content.durable += data
            self._folder(key[0], key[1].rpartition("/")[0]).durable[key] = content

    # --- operations, which note their unsynced changes
    def _grow(self, file: bytearray, size: int) -> None:
        try:
            super()._grow(file, size)
        except DiskFull:
            self._acted["full_disk"] += 1
            raise

    def _folder(self, folder: str, file: str) -> SimFolder:
        names = self._folders.get((folder, file))
        if names is None:
            names = self._folders[folder, file] = SimFolder()
        return names

    def _renamed(self, *changes: tuple[Key, bytearray | None]) -> tuple[SimFolder, int]:
        """Note a change of the names in one folder. Return the folder, and its count of changes."""
        (folder, file), _ = changes[-1]
        names = self._folder(folder, file.rpartition("/")[0])
        names.changes.append(changes)
        return names, names.settled + len(names.changes)

    def _make(self, key: Key) -> bytearray:
        content = CachedFile()
        self._renamed((key, content))
        return content

    def _append(self, operation: Append) -> int:
        file = self._file(operation)  # the most common operation, so it is written out
        assert isinstance(file, CachedFile)
        offset = len(file)
        if self.capacity_bytes < UNBOUNDED:
            self._grow(file, offset + len(operation.data))
        file.extend(operation.data)
        file.changes.append(_FileChange(offset, operation.data))
        return offset

    def _write(self, operation: Write) -> None:
        super()._write(operation)
        self._changed(operation, operation.offset, operation.data)

    def _truncate(self, operation: Truncate) -> None:
        super()._truncate(operation)
        self._changed(operation, operation.size, None)

    def _changed(self, operation: Write | Truncate, offset: int, data: bytes | None) -> None:
        content = self.files[operation.folder, operation.file]
        assert isinstance(content, CachedFile)
        content.changes.append(_FileChange(offset, data))

    def _rename(self, operation: Rename) -> None:
        super()._rename(operation)
        to = (operation.folder, operation.to)
        gone = (operation.folder, operation.file), None
        come = to, self.files[to]
        if operation.file.rpartition("/")[0] == operation.to.rpartition("/")[0]:
            self._renamed(gone, come)
            return
        source, left = self._renamed(gone)
        target, entered = self._renamed(come)
        source.moves[left] = target, entered
        target.moves[entered] = source, left

    def _remove(self, operation: Remove) -> bool:
        removed = super()._remove(operation)
        if removed:
            self._renamed(((operation.folder, operation.file), None))
        return removed

    def _read(self, operation: Read) -> bytes:
        found = super()._read(operation)
        if (
            self.misdirected_reads
            and found
            and _is_of_a_node((operation.folder, operation.file))
            and self.may_misread()
        ):
            self.misdirected_reads -= 1
            self.has_misread = True
            own = [file for key, file in self.files.items() if key[0] == operation.folder and _is_of_a_node(key)]
            other = self.rng.pick([file for file in own if len(file) >= len(found)])
            offset = self.rng.below(len(other) - len(found) + 1)
            self._acted["misdirect"] += 1
            return bytes(other[offset : offset + len(found)])
        return found
