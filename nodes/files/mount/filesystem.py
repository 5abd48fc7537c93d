"""The system calls of a mounted file system, without FUSE: `binding.py` passes the calls of the kernel to this module.

Names are never cached, so each call sees all that any client has done before. A file is written to the local disk, and
stored at `close` or `fsync` (`open_file.py`). Until then a new file is known only to this mount, unless `O_EXCL` has
reserved its name (`reservations.py`). The kernel resolves links, so no path here leads through one.

All methods raise `OSError`. Read `MountedFiles.open` and `MountedFiles.flush` first.
"""

from __future__ import annotations

import errno
import itertools
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import NamedTuple, TypeAlias

from ..clients.metadata import raise_if_denied
from ..operations import SNAPSHOTS, Kind, MakeFolder, Operation, Remove, Rename, SetLinkTime, SetTime, Stat
from .open_file import Descriptor, FileStatus, OpenFile, version_of
from .reading import StoredVersion
from .remote import Remote
from .reservations import Reservation

StillWrites: TypeAlias = Callable[[int, str], Awaitable[bool]]
"""A function that tells whether the process of a thread still has a path of the mount open for writing."""

TIME_NS_MAX = (1 << 63) - 1


class MountSpace(NamedTuple):
    """The space of a mount, for statfs(2). The sizes are those of files, and so do not count their copies."""

    size_bytes: int
    free_bytes: int
    names: int


class MountedFiles:
    """The files of one mount. A *handle* is the number of a descriptor, or of an open folder.

    Args:
        folder: The local folder for drafts and for the notes of reservations.
    """

    def __init__(self, remote: Remote, folder: Path, still_writes: StillWrites) -> None:
        self._remote = remote
        self._files = remote.files
        self._folder = folder
        self._still_writes = still_writes
        self._handles = itertools.count(1)
        self._descriptors: dict[int, Descriptor] = {}
        self._open_folders: dict[int, str] = {}
        self._open_files: dict[str, list[OpenFile]] = {}  # by path; one for each version, the oldest first

    # --- opening and closing
    async def open(self, path: str, flags: int, mode: int = 0o644, thread: int = 0) -> int:
        """Open a file as open(2) does, for the thread with this id. Return a handle."""
        async with _locked(self._open_files.get(path, ())):  # so that a store in progress ends first
            if flags & os.O_CREAT and flags & os.O_EXCL:
                file = await self._reserve(path, mode)
            else:
                file = await self._find_or_make(path, flags, mode)
            descriptor = Descriptor(file, thread, flags)
            descriptor.has_changes = not file.descriptors and (file.stat is None or file.reservation is not None)
            if not file.descriptors:
                self._open_files.setdefault(path, []).append(file)
            file.descriptors.append(descriptor)
        handle = next(self._handles)
        self._descriptors[handle] = descriptor
        if flags & os.O_TRUNC and file.reservation is None:
            try:
                await self.truncate_open(handle, 0)
            except OSError:
                descriptor.has_changes = False
                await self.release(handle)
                raise
        return handle

    async def _reserve(self, path: str, mode: int) -> OpenFile:
        if self._open_version_of(path, None) is not None:
            raise _error(errno.EEXIST, path)
        reservation = Reservation(self._folder, path, time.time_ns())
        try:
            async with self._remote.calling(path):
                stat = await self._files.create(path, mode=mode, mtime_ns=reservation.mtime_ns)
        except OSError as error:
            if error.errno == errno.EIO:  # the file may be there
                await reservation.undo(self._remote)
            else:
                reservation.end()
            raise
        file = OpenFile(self._remote, self._folder, path, stat)
        file.reservation = reservation
        return file

    async def _find_or_make(self, path: str, flags: int, mode: int) -> OpenFile:
        """Return the open file of the path's present version, or a new one."""
        only_appends = flags & os.O_ACCMODE == os.O_WRONLY and flags & os.O_APPEND
        if flags & (os.O_ACCMODE | os.O_TRUNC):
            await self._refuse_read_only(path)
        version = None
        try:
            if flags & os.O_TRUNC or only_appends:  # these need no stored byte
                stat = await self._stat(path)
            else:
                version = await StoredVersion.open(self._remote, path)
                stat = version.stat
        except FileNotFoundError:
            stat = None
        if stat is not None and stat.kind != "file":
            raise _error(errno.EISDIR if stat.kind == "folder" else errno.ESTALE, path)
        file = self._open_version_of(path, stat)
        if version is not None and file is not None and file.version is not None:
            await version.close()
            version = None
        if file is None:
            if stat is None and not flags & os.O_CREAT:
                raise _error(errno.ENOENT, path)
            if stat is None:
                await self._refuse_read_only(path)
            file = OpenFile(self._remote, self._folder, path, stat, mode)
        file.version = file.version or version
        return file

    async def _refuse_read_only(self, path: str) -> None:
        """Raise EROFS for a path in a snapshot. The servers would refuse only at `close`."""
        if _is_within(path, SNAPSHOTS):
            async with self._remote.calling(path):
                if await self._files.snapshots():  # without any, a user may have a folder of that name
                    raise _error(errno.EROFS, path)

    async def flush(self, handle: int, thread: int = 0) -> None:
        """Store the changes of a descriptor, one of whose duplicates the thread with this id closes.

        A shell closes a duplicate before its command has written a byte, and a child process closes what it has
        inherited. Neither may publish a part of the file. So a thread that has not written stores only if the process
        that has opened the file is done with it.
        """
        descriptor = self._descriptors[handle]
        file = descriptor.file
        if descriptor.has_changes and thread != descriptor.last_writer:
            is_only_writer = sum(each.may_write for each in file.descriptors) == 1
            if is_only_writer and await self._still_writes(descriptor.opener, file.path):
                return
        if descriptor.has_changes:
            async with file.lock:
                if descriptor.has_changes:
                    await self._store_or_discard(file)
        descriptor.raise_error()

    async def sync(self, handle: int) -> None:
        """Store the changes of a file, as fsync(2) does. After a failure a rewritten file can be synced again."""
        descriptor = self._descriptors[handle]
        async with descriptor.file.lock:
            await self._store_now(descriptor.file, descriptor)
        descriptor.raise_error()

    async def release(self, handle: int) -> None:
        """Forget a descriptor whose last duplicate is closed. No program hears of a failure here."""
        descriptor = self._descriptors.pop(handle)
        file = descriptor.file
        if descriptor.ahead is not None:
            descriptor.ahead.cancel()
        async with file.lock:
            if descriptor.has_changes:
                await self._store_or_discard(file)
            file.descriptors.remove(descriptor)
            if not file.descriptors:
                self._unlist(file)
                await file.close()

    async def close(self) -> None:
        """End the mount. Files that are still open lose their changes."""
        for file in {descriptor.file: None for descriptor in self._descriptors.values()}:
            if file.change is not None and file.has_name:
                self._remote.say(f"{file.path} was still open, and its changes are not stored")
            await file.close()

    async def _store_now(self, file: OpenFile, caller: Descriptor | None = None) -> None:
        """Store a file that stays open, and raise a failure. An append is not tried again: it might arrive twice."""
        if file.change != "append":
            await file.store()
        elif error := await self._store_or_discard(file):
            if caller is not None:
                caller.error = None
            raise error

    async def _store_or_discard(self, file: OpenFile) -> OSError | None:
        """Store a file. If that fails, discard its changes, and return the error."""
        try:
            await file.store()
        except OSError as error:
            self._discard(file, error)
            return error
        return None

    def _discard(self, file: OpenFile, error: OSError) -> None:
        """Discard the changes of a file, and give the error to all descriptors that have made them."""
        self._remote.say(f"{file.path}: the changes are discarded: {error.strerror}")
        for descriptor in file.descriptors:
            if descriptor.has_changes:
                descriptor.error = error
                descriptor.is_broken = file.change == "rewrite"
                descriptor.has_changes = False
        file.discard()

    # --- content
    async def read(self, handle: int, offset: int, size: int) -> bytes:
        """Return up to `size` bytes from `offset` on."""
        descriptor = self._descriptors[handle]
        return await descriptor.file.read(descriptor, offset, size)

    async def read_for_cache(self, handle: int, offset: int, size: int) -> bytes:
        """Read for the kernel's cache, which all versions of a name share. Raises ESTALE if they would mix there.

        That is so if a newer version is open for reading, or if an older open version has used the cache.
        """
        content = await self.read(handle, offset, size)
        file = self._descriptors[handle].file
        versions = self._open_files[file.path] if file.has_name else [file]
        index = versions.index(file)
        has_newer = any(each.may_read for newer in versions[index + 1 :] for each in newer.descriptors)
        if has_newer or any(older.uses_cache for older in versions[:index]):
            self._remote.say(f"{file.path}: mmap or sendfile has failed, since two versions of the file are open")
            raise _error(errno.ESTALE, file.path)
        file.uses_cache = True
        return content

    async def write(self, handle: int, content: bytes, offset: int | None, thread: int = 0) -> int:
        """Write at `offset`, or with None at the end, as `O_APPEND` does. Return the number of written bytes."""
        descriptor = self._descriptors[handle]
        async with descriptor.file.lock:
            descriptor.raise_error()
            try:
                written = await descriptor.file.write(content, offset)
            except OSError as error:
                if descriptor.file.has_name:  # or `close` would store the part that the local disk has taken
                    self._discard(descriptor.file, error)
                raise
            descriptor.has_changes = True
            descriptor.last_writer = thread
        return written

    async def truncate_open(self, handle: int, size: int) -> None:
        """Set the size of an open file, as ftruncate(2) does."""
        descriptor = self._descriptors[handle]
        async with descriptor.file.lock:
            descriptor.raise_error()
            await descriptor.file.truncate(size)
            descriptor.has_changes = True

    async def truncate(self, path: str, size: int) -> None:
        """Set the size of a file, and store it."""
        handle = await self.open(path, os.O_WRONLY)
        descriptor = self._descriptors[handle]
        try:
            await self.truncate_open(handle, size)
        finally:
            await self.release(handle)
        descriptor.raise_error()

    # --- reading names
    async def status(self, path: str) -> FileStatus:
        """Return what lstat(2) shows, with the changes that are not stored yet."""
        versions = {file: version_of(file.stat) for file in self._open_files.get(path, ())}
        stat = await self._stat_or_none(path)
        for file in self._open_files.get(path, ()):
            version = version_of(file.stat)
            if version != versions.get(file, version):  # it was stored meanwhile, and `stat` may be from before
                return file.status
        shared = self._open_version_of(path, stat)
        if stat is None:
            if shared is None:
                raise _error(errno.ENOENT, path)
            return shared.status
        if shared is None:
            return FileStatus(stat.kind, stat.size, stat.mode, stat.mtime_ns)
        shared.refresh(stat)
        return shared.status

    async def status_open(self, handle: int) -> FileStatus:
        """Return the status of the version that a descriptor reads."""
        return self._descriptors[handle].file.status

    async def check_access(self, path: str, wanted: int) -> None:
        """Answer access(2). Modes are not enforced, but the kernel runs only a file that has an `x` in its mode."""
        found = await self.status(path)
        if wanted & os.X_OK and found.kind == "file" and not found.mode & 0o111:
            raise _error(errno.EACCES, path)
        if wanted & os.W_OK:
            await self._refuse_read_only(path)

    async def read_link(self, path: str) -> str:
        """Return the target of a symbolic link."""
        stat = await self._stat(path)
        if stat.kind != "link":
            raise _error(errno.EINVAL, path)
        return stat.target

    async def open_folder(self, path: str) -> int:
        """Return a handle for `list_folder`, which follows renames on this mount."""
        handle = next(self._handles)
        self._open_folders[handle] = path
        return handle

    async def list_folder(self, handle: int) -> dict[str, Kind]:
        """Return the names in an open folder, with their kinds."""
        path = self._open_folders[handle]
        names: dict[str, Kind] = dict.fromkeys(self._new_names_in(path), "file")
        async with self._remote.calling(path) as progress:
            async for item in self._files.list(path):
                names[item.name] = item.kind
                if len(names) % 1_000 == 0:
                    progress(len(names))
        return names

    async def release_folder(self, handle: int) -> None:
        """Forget an open folder."""
        del self._open_folders[handle]

    async def space(self) -> MountSpace:
        """Return the size of the file system, and how much of it is free."""
        async with self._remote.calling("/"):
            space = await self._files.space()
        servers = [each for each in space.servers if each.is_up]
        size = sum(each.capacity for each in servers) // space.copies
        free = sum(each.room for each in servers if not each.is_leaving) // space.copies
        return MountSpace(size, free, space.files + space.folders)

    # --- changing names
    async def make_folder(self, path: str, mode: int) -> None:
        """Make a folder."""
        async with self._remote.calling(path):
            await self._files.mkdir(path, mode=mode)

    async def make_link(self, path: str, target: str) -> None:
        """Make a symbolic link."""
        async with self._remote.calling(path):
            await self._files.symlink(path, target)

    async def remove(self, path: str) -> None:
        """Remove a file, a link or an empty folder. Those who have the file open go on with it."""
        if self._new_names_in(path):
            raise _error(errno.ENOTEMPTY, path)
        async with _locked(self._open_files.get(path, ())):
            try:
                await self._take_name(path, Remove(path))
            except FileNotFoundError:
                if self._open_version_of(path, None) is None:
                    raise
            self._unname(path)

    async def rename(self, path: str, to: str, *, replace: bool = True) -> None:
        """Rename as rename(2) does. Open files follow their names."""
        if self._new_names_in(to):
            raise _error(errno.ENOTEMPTY, to)
        if not replace and self._open_version_of(to, None) is not None:
            raise _error(errno.EEXIST, to)
        async with _locked([*self._open_below(path), *self._open_files.get(to, ())]):
            for file in list(self._open_files.get(path, ())):
                if file.stat is None or file.reservation is not None:  # an empty file must not replace the target
                    await self._store_now(file)
            await self._take_name(path, Rename(path, to, replace))
            if path != to:
                self._unname(to)
                self._follow_rename(path, to)

    async def set_mode(self, path: str, mode: int) -> None:
        """Set the permissions of a file or folder."""
        async with _locked(self._open_files.get(path, ())):
            try:
                async with self._remote.calling(path):
                    await self._files.chmod(path, mode)
            except FileNotFoundError:
                if self._open_version_of(path, None) is None:
                    raise
            for file in self._open_files.get(path, ()):
                file.mode = mode

    async def set_time(self, path: str, mtime_ns: int) -> None:
        """Set the time of a file, a folder or a link itself. A file that is being rewritten gets it at its store."""
        mtime_ns = min(max(mtime_ns, -TIME_NS_MAX), TIME_NS_MAX)
        async with _locked(self._open_files.get(path, ())):
            stat = await self._stat_or_none(path)
            file = self._open_version_of(path, stat)
            if file is not None and (file.change == "rewrite" or (stat is None and not file.size)):
                file.mtime_ns = mtime_ns
                return
            if file is not None and file.change == "append":  # the append would set the time again
                await self._store_now(file)
            is_link = stat is not None and stat.kind == "link"
            await self._change(path, SetLinkTime(path, mtime_ns) if is_link else SetTime(path, mtime_ns))

    async def _take_name(self, path: str, change: Remove | Rename) -> None:
        """Make a change that takes `path` out of its folder. An implied folder would vanish, so make it permanent."""
        folder = os.path.dirname(path)
        if (await self._stat(folder)).is_implied:
            await self._change(folder, MakeFolder(folder, parents=True))
        await self._change(path, change)

    # --- the servers
    async def _change(self, path: str, change: Operation) -> None:
        async with self._remote.calling(path):
            raise_if_denied(await self._files.change((change,)))

    async def _stat(self, path: str) -> Stat:
        async with self._remote.calling(path):
            return await self._files.stat(path, follow=False)

    async def _stat_or_none(self, path: str) -> Stat | None:
        try:
            return await self._stat(path)
        except FileNotFoundError:
            return None

    # --- the table of open files
    def _open_version_of(self, path: str, stat: Stat | None) -> OpenFile | None:
        """Return the open file that is based on this version of a path. With None, return the new file there."""
        for file in self._open_files.get(path, ()):
            if version_of(file.stat) == version_of(stat) and (stat is not None or file.change is not None):
                return file
        return None

    def _new_names_in(self, folder: str) -> list[str]:
        """Return the names of the new files in a folder, which the servers do not know yet."""
        new = [path for path in self._open_files if self._open_version_of(path, None) is not None]
        return [os.path.basename(path) for path in new if os.path.dirname(path) == folder]

    def _open_below(self, top: str) -> list[OpenFile]:
        return [file for path, files in self._open_files.items() if _is_within(path, top) for file in files]

    def _follow_rename(self, path: str, to: str) -> None:
        for file in self._open_below(path):
            self._unlist(file)
            file.path = to + file.path[len(path) :]
            self._open_files.setdefault(file.path, []).append(file)
            if file.reservation is not None:
                file.reservation.move(file.path)
        for handle, folder in self._open_folders.items():
            if _is_within(folder, path):
                self._open_folders[handle] = to + folder[len(path) :]

    def _unname(self, path: str) -> None:
        for file in self._open_files.pop(path, ()):
            file.has_name = False
            file.end_reservation()

    def _unlist(self, file: OpenFile) -> None:
        if file.has_name:
            self._open_files[file.path].remove(file)
            if not self._open_files[file.path]:
                del self._open_files[file.path]


@asynccontextmanager
async def _locked(files: Iterable[OpenFile]) -> AsyncIterator[None]:
    """Hold the locks of several files. All callers take them in the same order, so none waits in a circle."""
    async with AsyncExitStack() as stack:
        for file in sorted(set(files), key=id):
            await stack.enter_async_context(file.lock)
        yield


def _is_within(path: str, top: str) -> bool:
    return path == top or path.startswith(f"{top}/")


def _error(number: int, path: str) -> OSError:
    return OSError(number, os.strerror(number), path)
