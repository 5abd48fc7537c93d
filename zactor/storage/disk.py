"""`Disk` is the type of `self.disk`: the files of one node, in every world."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import TYPE_CHECKING, Any

from zactor.storage.statefolder import replacing
from zactor.world import (
    Append,
    FreeBytes,
    List,
    Read,
    Remove,
    Rename,
    Size,
    SyncFolder,
    Truncate,
    Write,
    check_file_name,
)

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell


class Disk:
    """The files of one node, below its own state folder; names are relative and cannot leave it (else ValueError).

    Writes reach the page cache at once and in order; `commit` makes them durable. Each operation may be awaited
    for its result or error. One that fails and that nobody awaits is handed to `on_disk_failed`.
    """

    __slots__ = ("_cell",)

    def __init__(self, cell: Cell) -> None:
        self._cell = cell

    def _begin(self, operation: Any, dirty: str | None = None) -> Awaitable[Any]:
        check_file_name(operation)
        return self._cell.kernel.waits.operate(self._cell, operation, dirty)

    def append(self, file: str, data: bytes) -> Awaitable[int]:
        """Write at the end; the answer is the offset in bytes at which the data stands."""
        return self._begin(Append(self._cell.folder, file, data), file)

    def write(self, file: str, offset: int, data: bytes, *, follows: bool = False) -> Awaitable[None]:
        """Write at `offset` bytes. `follows`: a gap behind the end of the file is `DiskFull`.

        So if there is no free space for one of several writes that are in flight, there is none for those after it.
        """
        return self._begin(Write(self._cell.folder, file, offset, data, follows), file)

    def read(self, file: str, offset: int = 0, size: int = -1) -> Awaitable[bytes]:
        """Up to `size` bytes from `offset`; -1 means all. A file that is missing reads as empty."""
        return self._begin(Read(self._cell.folder, file, offset, size))

    def truncate(self, file: str, size: int) -> Awaitable[None]:
        """Cut to `size` bytes."""
        return self._begin(Truncate(self._cell.folder, file, size), file)

    def size(self, file: str) -> Awaitable[int | None]:
        """Bytes, or None when there is no such file."""
        return self._begin(Size(self._cell.folder, file))

    def rename(self, file: str, to: str) -> Awaitable[None]:
        """Rename over whatever is there, atomically; durable after `synced`, or after `sync_folder` alone."""
        return self._begin(Rename(self._cell.folder, file, to))

    def remove(self, file: str) -> Awaitable[bool]:
        """Remove; the answer is whether there was one."""
        return self._begin(Remove(self._cell.folder, file))

    def list(self, folder: str = "") -> Awaitable[tuple[str, ...]]:
        """The sorted names in a folder."""
        return self._begin(List(self._cell.folder, folder))

    def sync_folder(self, folder: str = "") -> Awaitable[None]:
        """Make the names in a folder durable."""
        return self._begin(SyncFolder(self._cell.folder, folder))

    def free_bytes(self) -> Awaitable[int]:
        """Bytes that can still be written."""
        return self._begin(FreeBytes(self._cell.folder))

    def commit(self, write_id: int) -> None:
        """Make all that was written so far durable; `on_synced(write_id)` follows.

        What this turn sends leaves first. One commit is in progress at a time: those asked for meanwhile become
        the next, and only the last `write_id` is reported.
        """
        self._cell.kernel.waits.commit(self._cell, write_id, None)

    def synced(self) -> Awaitable[None]:
        """Wait until all that was written so far is durable, each file under the name that it has."""
        return self._cell.kernel.waits.synced(self._cell)

    async def replace(self, file: str, data: bytes) -> None:
        """Give a file this content, in the place of any other. It is durable when this returns.

        After a crash or a power failure the file has the old content or the new one, whole. Raises `DiskFull`; then it
        has the old one.
        """
        check_file_name(Write(self._cell.folder, file, 0, data))
        waits = self._cell.kernel.waits
        others = waits.replacing(self._cell)
        number = min(set(range(len(others) + 1)) - others)
        others.add(number)
        try:
            for operation in replacing(self._cell.folder, file, data, f"@{number}.part"):
                await waits.operate(self._cell, operation, None)
        finally:
            others.discard(number)
