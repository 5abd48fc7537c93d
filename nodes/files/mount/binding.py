"""The binding to FUSE: decodes each request of the kernel, serves it in a task of its own, and encodes the answer.

`page_cache.py` decides which reads and writes go through the kernel's cache, and keeps that cache right. A request
without a method here gets ENOSYS, after which the kernel refuses it by itself: `fallocate`, `O_TMPFILE`.
"""

from __future__ import annotations

import asyncio
import errno
import fcntl
import functools
import itertools
import mmap
import os
import stat
import time
import traceback
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Literal, NamedTuple, TypeAlias

from msgspec.structs import replace

from zactor.system.mounts import groups_of, is_writing, process_of

from ..messages import AttributesTooLarge
from ..metaserver.xattrs import USER_PREFIX
from ..operations import FileLock, Place, Settings, Special, Stat
from ..paths import NAME_SIZE_MAX
from . import protocol
from .cut_writes import piece_size
from .filesystem import MountedFiles
from .locking import MountLocks
from .names import MountedNames, Shown
from .nodes import Node
from .open_file import Descriptor, OpenFile
from .page_cache import PageCache
from .protocol import Feature, KernelChannel, KernelRequest, Opcode
from .remote import refusal

IO_SIZE = protocol.WRITE_SIZE_MAX
"""The size of reads and writes that stat(2) recommends. Smaller ones cost more calls from the kernel."""

SPACE_UNIT = 4_096

NAMES_FREE = 1 << 32
"""The number of free inodes that statfs(2) shows. There is no limit, but programs take 0 for a full disk."""

BACKGROUND_MAX = 256
"""The most requests in progress for which no program waits: reads ahead, and the releases of descriptors."""

WALK_GAP_S = 0.000_5
"""A thread's request about the node that it has just looked up belongs to the same system call, if it comes so soon.

Only after `O_PATH` may it be another call, and no other client makes a change and tells of it within this time.
"""

WALKS_MAX = 4_096
"""The most threads whose last lookup is remembered. A full table is cleared."""

TIME_NS_MAX = (1 << 63) - 1
SECOND_NS = 10**9

_NO_LOCKS = (
    "this kernel does not pass locks on to a mount, so flock and fcntl do not keep other mounts out; "
    "use a locked file or a database from only one mount, and pass --local-locks to silence this warning"
)

_FILE_TYPES = {"file": stat.S_IFREG, "folder": stat.S_IFDIR, "link": stat.S_IFLNK}
_SPECIALS: dict[int, Special] = {
    stat.S_IFREG: "",
    stat.S_IFIFO: "pipe",
    stat.S_IFSOCK: "socket",
    stat.S_IFCHR: "character",
    stat.S_IFBLK: "block",
}
_SPECIAL_TYPES = {special: number for number, special in _SPECIALS.items()}
_LOCK_KINDS: dict[int, Literal["none", "shared", "exclusive"]] = {
    fcntl.F_UNLCK: "none",
    fcntl.F_RDLCK: "shared",
    fcntl.F_WRLCK: "exclusive",
}
_LOCK_TYPES = {kind: number for number, kind in _LOCK_KINDS.items()}

_CAPABILITY = b"security.capability\0"
"""The extended attribute for which the kernel asks at the start of each write through its cache."""

_MUST_EXIST = {0: None, protocol.XATTR_CREATE: False, protocol.XATTR_REPLACE: True}


class _Call(NamedTuple):
    """A request, its node, and whether the request goes on with the lookup before it (`answers.py`)."""

    request: KernelRequest
    node: Node
    is_in_walk: bool


_Method: TypeAlias = Callable[[_Call], Awaitable[bytes | None]]


class FuseCalls:
    """Serves the requests of one mount."""

    def __init__(self, channel: KernelChannel, files: MountedFiles, say: Callable[[str], None]) -> None:
        self.is_mounted = asyncio.Event()
        self._channel = channel
        self._files = files
        self._names = MountedNames(files, process_of)
        self._cache = PageCache(channel, files, self._is_holder)
        self._locks = MountLocks(files, self._cache.refresh, self._cache.collect, process_of)
        self._say = say
        self._allows_others = files.options.allows_others
        self._uid = os.getuid()
        self._gid = os.getgid()
        self._running: dict[int, asyncio.Task[None]] = {}  # by the number of the request
        self._interrupted: set[int] = set()
        self._is_stopped = False
        self._piece_size = 0  # at which the kernel cuts a write; `_init` sets it
        self._walks: dict[int, tuple[int, float]] = {}  # by thread: the node of its last lookup, and when
        self._folder_handles = itertools.count(1)
        self._listings: dict[int, list[Stat]] = {}  # by the handle of an open folder
        self._methods: dict[int, _Method] = {
            Opcode.INIT: self._init,
            Opcode.LOOKUP: self._lookup,
            Opcode.GETATTR: self._getattr,
            Opcode.SETATTR: self._setattr,
            Opcode.ACCESS: self._access,
            Opcode.GETXATTR: self._getxattr,
            Opcode.LISTXATTR: self._listxattr,
            Opcode.SETXATTR: self._setxattr,
            Opcode.REMOVEXATTR: self._removexattr,
            Opcode.READLINK: self._readlink,
            Opcode.STATFS: self._statfs,
            Opcode.OPENDIR: self._opendir,
            Opcode.READDIR: self._readdir,
            Opcode.READDIRPLUS: self._readdir,
            Opcode.RELEASEDIR: self._releasedir,
            Opcode.MKDIR: self._mkdir,
            Opcode.MKNOD: self._mknod,
            Opcode.SYMLINK: self._symlink,
            Opcode.LINK: self._link,
            Opcode.UNLINK: self._remove,
            Opcode.RMDIR: self._remove,
            Opcode.RENAME: self._rename,
            Opcode.RENAME2: self._rename,
            Opcode.OPEN: self._open,
            Opcode.CREATE: self._create,
            Opcode.READ: self._read,
            Opcode.WRITE: self._write,
            Opcode.LSEEK: self._lseek,
            Opcode.FLUSH: self._flush,
            Opcode.FSYNC: self._fsync,
            Opcode.SYNCFS: self._syncfs,
            Opcode.RELEASE: self._release,
            Opcode.GETLK: self._getlk,
            Opcode.SETLK: self._setlk,
            Opcode.SETLKW: self._setlk,
        }

    # --- requests and answers
    def receive(self, request: KernelRequest) -> None:
        """Begin to serve a request. Three kinds get no answer."""
        nodes = self._files.nodes
        if request.opcode == Opcode.FORGET:
            nodes.forget(request.node, *protocol.NUMBER.unpack_from(request.body))
        elif request.opcode == Opcode.BATCH_FORGET:
            for number, count in protocol.FORGET_ONE.iter_unpack(request.body[protocol.WORD_IN.size :]):
                nodes.forget(number, count)
        elif request.opcode == Opcode.INTERRUPT:
            self._interrupted.update(self._running.keys() & protocol.NUMBER.unpack_from(request.body))
        elif request.opcode not in self._methods:
            self._channel.answer(request.unique, error=errno.ENOSYS)
        elif self._is_stopped:
            self._channel.answer(request.unique, error=errno.ENOTCONN)
        elif request.opcode == Opcode.GETXATTR and request.body[protocol.XATTR_SIZE.size :] == _CAPABILITY:
            # Answered without a task, since each cached write begins so.
            self._files.cut_writes.end_write_of(request.thread)
            self._cache.note_write_begins(nodes[request.node])
            self._channel.answer(request.unique, error=errno.ENOTSUP)
        elif request.opcode != Opcode.GETATTR or not self._answer_next_read(request):
            if request.opcode not in (Opcode.LOOKUP, Opcode.GETATTR):  # a walk has only these
                self._names.sent_back.pop(request.thread, None)
            if request.opcode not in (Opcode.WRITE, Opcode.READ):  # a write may read its buffer from a mapped file
                self._files.cut_writes.end_write_of(request.thread)
            looked_up, when_s = self._walks.pop(request.thread, (None, 0.0))
            is_in_walk = looked_up == request.node and time.monotonic() - when_s < WALK_GAP_S
            self._running[request.unique] = asyncio.create_task(self._serve(request, is_in_walk=is_in_walk))

    def _answer_next_read(self, request: KernelRequest) -> bool:
        """Answer the GETATTR before a cached `read` at once, if nothing has to wait. Return whether it is answered.

        A task would double the Python calls of a small read.
        """
        flags, handle = protocol.GETATTR_IN.unpack_from(request.body)
        descriptor = self._files.descriptors.get(handle) if flags & protocol.GETATTR_FH else None
        if descriptor is None or not self._cache.continue_read(descriptor, request.thread):
            return False
        self._channel.answer(request.unique, self._attr_out(self._names.show(descriptor.node, descriptor.file)))
        return True

    async def _serve(self, request: KernelRequest, *, is_in_walk: bool) -> None:
        try:
            if request.opcode != Opcode.READ:  # here, and so after the earlier requests for pages have begun
                self._cache.reads.pop(request.thread, None)
            if self._files.remote.has_lost_locks:
                await self._locks.settle()
            nodes = self._files.nodes
            call = _Call(request, nodes[request.node] if request.node else nodes.root, is_in_walk)
            try:
                self._channel.answer(request.unique, await self._methods[request.opcode](call) or b"")
            finally:
                if call.node.pages.dropped_after < call.node.pages.changes:
                    self._cache.after_request(call.node)
        except OSError as error:
            self._channel.answer(request.unique, error=error.errno or errno.EIO)
        except (Exception, asyncio.CancelledError):  # the program would wait for ever
            self._say(f"a system call failed because of a bug in zactor: {traceback.format_exc()}")
            self._channel.answer(request.unique, error=errno.EIO)
        finally:
            del self._running[request.unique]
            self._interrupted.discard(request.unique)

    async def stop_and_store(self) -> bool:
        """Stop, and store all that programs have written, also into mappings. Return whether nothing is lost."""
        lost = None
        with suppress(OSError):  # the kernel has ended the mount, so no file is mapped
            lost = await self._cache.collect(self._files.all_open())
        await self._refuse_calls()
        try:
            await self._files.store_all()
        except OSError as error:
            self._say(f"an open file could not be stored: {error}")
            return False
        return lost is None

    async def _refuse_calls(self) -> None:
        self._is_stopped = True
        if self._running:
            await asyncio.wait(self._running.values())

    async def stop(self, *, is_unmounted: bool = False) -> None:
        """Refuse all further calls, and wait for those in progress.

        `is_unmounted`: the kernel has ended the mount, and has discarded the releases that were still to come. Those
        are made up for. After a forced unmount a program may be in the middle of a file, which must not be stored.
        """
        await self._refuse_calls()
        await self._cache.stop()
        for handle, descriptor in list(self._files.descriptors.items()):
            if is_unmounted and descriptor.is_closed:
                with suppress(OSError):  # the kernel takes no more notices
                    await self._locks.release(handle)
        self._locks.stop()

    def _is_holder(self, descriptor: Descriptor) -> bool:
        return self._locks.is_holder(descriptor)

    async def _init(self, call: _Call) -> bytes:
        _, _, ahead_size, offered = protocol.INIT_IN.unpack_from(call.request.body)
        wanted = sum(Feature)
        if not self._files.options.cache_s:  # the kernel could not keep the attributes of a listing
            wanted -= Feature.DO_READDIRPLUS
        passes_locks = offered & Feature.POSIX_LOCKS and offered & Feature.FLOCK_LOCKS
        if not passes_locks and not self._files.options.has_local_locks:
            self._say(_NO_LOCKS)
        later_flags = 0
        has_later_flags = offered & protocol.INIT_EXT and len(call.request.body) > protocol.INIT_IN.size
        if has_later_flags:
            (later_offered,) = protocol.LATER_FLAGS.unpack_from(call.request.body, protocol.INIT_IN.size)
            later_flags = later_offered & protocol.HAS_SYNCFS
            if passes_locks and self._files.options.has_shared_mappings:  # without locks, WAL could not be refused
                later_flags |= later_offered & protocol.DIRECT_IO_ALLOW_MMAP
        self._cache.has_shared_mappings = bool(later_flags & protocol.DIRECT_IO_ALLOW_MMAP)
        if not self._cache.has_shared_mappings:
            wanted -= Feature.AUTO_INVAL_DATA
        if later_flags:
            wanted += protocol.INIT_EXT
        pages = protocol.PAGES_MAX if offered & Feature.MAX_PAGES else protocol.PAGES_FIXED
        self._piece_size = piece_size(pages, os.sysconf("SC_PAGE_SIZE"))
        self.is_mounted.set()
        answer = bytearray(protocol.INIT_OUT.size)
        protocol.INIT_OUT.pack_into(
            answer,
            0,
            protocol.MAJOR,
            protocol.MINOR,
            ahead_size,
            offered & wanted,
            BACKGROUND_MAX,
            BACKGROUND_MAX,
            self._piece_size,
            1,
            pages,
        )
        protocol.LATER_FLAGS.pack_into(answer, protocol.LATER_FLAGS_AT, later_flags)
        return bytes(answer)

    def _attr(self, shown: Shown, *, is_for_program: bool = False) -> bytes:
        found = shown.stat if is_for_program else self._cache.for_kernel(shown)
        links = 2 + found.folders if found.kind == "folder" else found.links
        is_owned = self._allows_others
        mtime_s, mtime_ns = divmod(found.mtime_ns, SECOND_NS)
        ctime_s, ctime_ns = divmod(found.ctime_ns, SECOND_NS)
        return protocol.ATTR.pack(
            found.id, found.size, -((found.hole_size - found.size) // 512),
            mtime_s, mtime_s, ctime_s, mtime_ns, mtime_ns, ctime_ns,
            _type_of(found) | found.mode,
            links if shown.has_name else 0,
            found.owner if is_owned and found.owner is not None else self._uid,
            found.group if is_owned and found.group is not None else self._gid,
            found.device, IO_SIZE,
        )  # fmt: skip

    def _entry_out(self, shown: Shown) -> bytes:
        name_s, name_ns = divmod(int(shown.name_valid_s * SECOND_NS), SECOND_NS)
        stat_s, stat_ns = divmod(int(shown.stat_valid_s * SECOND_NS), SECOND_NS)
        return protocol.ENTRY_OUT.pack(shown.node.number, 0, name_s, stat_s, name_ns, stat_ns) + self._attr(shown)

    def _attr_out(self, shown: Shown, *, is_for_program: bool = False) -> bytes:
        valid = divmod(int(shown.stat_valid_s * SECOND_NS), SECOND_NS)
        return protocol.ATTR_OUT.pack(*valid) + self._attr(shown, is_for_program=is_for_program)

    # --- reading names
    async def _lookup(self, call: _Call) -> bytes:
        thread = call.request.thread
        (name,) = _texts(call.request.body)
        shown = await self._names.lookup(call.node, name, thread, is_in_walk=call.is_in_walk)
        if len(self._walks) >= WALKS_MAX:
            self._walks.clear()
            self._names.sent_back.clear()
        if thread:
            self._walks[thread] = (shown.node.number, time.monotonic())
        return self._entry_out(shown)

    async def _getattr(self, call: _Call) -> bytes:
        flags, handle = protocol.GETATTR_IN.unpack_from(call.request.body)
        node = call.node
        thread = call.request.thread
        if flags & protocol.GETATTR_FH:
            return self._attr_out(await self._status_for_kernel(self._files.descriptors[handle], thread))
        before = node.stat
        shown = await self._names.status(node, None, thread, is_in_walk=call.is_in_walk)
        while self._cache.is_lent_to_others(node, thread):  # they must not get this size, nor a new mapping their pages
            await self._cache.show_newest(node)
            shown = self._names.show(node, self._names.file_of(node, thread)) if node.descriptors else shown
        self._cache.before_stat(shown, before)
        return self._attr_out(shown, is_for_program=True)

    async def _status_for_kernel(self, descriptor: Descriptor, thread: int) -> Shown:
        """Return the attributes that the kernel asks for before a cached `read`, or a seek from the end."""
        node = descriptor.node
        if descriptor.is_cached:
            await self._cache.before_read(descriptor, thread)
            return self._names.show(node, descriptor.file)
        shown = await self._names.status(node, descriptor, thread)
        if node.is_split and shown.stat.size < node.longest.file.size:  # the kernel would believe the shorter size
            raise self._files.refuse_split(node, "a seek from the end")
        return shown

    async def _access(self, call: _Call) -> None:
        (wanted,) = protocol.WORD_IN.unpack_from(call.request.body)
        await self._names.check_access(call.node, wanted, is_in_walk=call.is_in_walk)

    async def _readlink(self, call: _Call) -> bytes:
        return _bytes(call.node.stat.target)

    async def _statfs(self, _call: _Call) -> bytes:
        space = await self._names.space()
        free = space.free_bytes // SPACE_UNIT
        return protocol.STATFS_OUT.pack(
            space.size_bytes // SPACE_UNIT, free, free, space.names + NAMES_FREE, NAMES_FREE,
            SPACE_UNIT, NAME_SIZE_MAX, SPACE_UNIT,
        )  # fmt: skip

    async def _opendir(self, _call: _Call) -> bytes:
        return protocol.OPEN_OUT.pack(next(self._folder_handles), 0)

    async def _readdir(self, call: _Call) -> bytes:
        """Serve the entries from an offset on. The offset 0 fetches the listing, so that later offsets fit it."""
        handle, offset, size, _, _ = protocol.IO_IN.unpack_from(call.request.body)
        if not offset or handle not in self._listings:
            self._listings[handle] = await self._names.entries(call.node)
        listing = self._listings[handle]
        entry_size = protocol.ENTRY_OUT.size + protocol.ATTR.size if call.request.opcode == Opcode.READDIRPLUS else 0
        answer = bytearray()
        for index in range(offset, len(listing)):
            item = listing[index]
            name = _bytes(item.name)
            dirent = protocol.DIRENT.pack(item.id, index + 1, len(name), _type_of(item) >> 12) + name
            dirent += bytes(-len(dirent) % 8)
            if len(answer) + entry_size + len(dirent) > size:
                break
            if entry_size:
                shown = self._names.listed(call.node, item.name)
                answer += bytes(entry_size) if shown is None else self._entry_out(shown)
            answer += dirent
        return bytes(answer)

    async def _releasedir(self, call: _Call) -> None:
        self._listings.pop(_handle(call), None)

    # --- changing names and attributes
    def _settings_of_new(self, call: _Call, mode: int, *, is_folder: bool = False) -> Settings:
        """Return the mode and the owners of something new. A folder with the setgid bit passes its group on."""
        folder = call.node.stat
        mode = stat.S_IMODE(mode)
        if not self._allows_others or not folder.mode & stat.S_ISGID:
            return Settings(mode, call.request.uid, call.request.gid)
        return Settings(mode | stat.S_ISGID if is_folder else mode, call.request.uid, folder.group)

    async def _mkdir(self, call: _Call) -> bytes:
        (mode,) = protocol.WORD_IN.unpack_from(call.request.body)
        (name,) = _texts(call.request.body[protocol.WORD_IN.size :])
        settings = self._settings_of_new(call, mode, is_folder=True)
        return self._entry_out(await self._names.make(call.node, name, "folder", settings))

    async def _mknod(self, call: _Call) -> bytes:
        mode, device = protocol.MKNOD_IN.unpack_from(call.request.body)
        (name,) = _texts(call.request.body[protocol.MKNOD_IN.size :])
        settings = self._settings_of_new(call, mode)
        special = _SPECIALS[stat.S_IFMT(mode)]
        return self._entry_out(
            await self._names.make(call.node, name, "file", settings, special=special, device=device)
        )

    async def _symlink(self, call: _Call) -> bytes:
        name, target = _texts(call.request.body)
        settings = self._settings_of_new(call, 0o777)
        return self._entry_out(await self._names.make(call.node, name, "link", settings, target=target))

    async def _link(self, call: _Call) -> bytes:
        (number,) = protocol.NUMBER.unpack_from(call.request.body)
        (name,) = _texts(call.request.body[protocol.NUMBER.size :])
        node = self._files.nodes[number]
        await self._collect(self._files.versions(node.era, node.id))
        return self._entry_out(await self._names.link(node, call.node, name))

    async def _collect(self, files: list[OpenFile]) -> None:
        """Fetch the mapped pages of files that a call is about to publish. The call fails if one of them is lost."""
        error = await self._cache.collect(files)
        if error is not None:
            raise OSError(error.errno, error.strerror)

    async def _remove(self, call: _Call) -> None:
        (name,) = _texts(call.request.body)
        await self._names.remove(call.node, name, is_folder=call.request.opcode == Opcode.RMDIR)

    async def _rename(self, call: _Call) -> None:
        body = call.request.body
        head = protocol.RENAME2_IN if call.request.opcode == Opcode.RENAME2 else protocol.NUMBER
        to_folder, *flags = head.unpack_from(body)
        if flags not in ([], [0], [protocol.RENAME_NOREPLACE]):
            raise OSError(errno.EINVAL, "unsupported rename flag: only RENAME_NOREPLACE is supported")
        name, to_name = _texts(body[head.size :])
        await self._collect(self._names.open_at_or_below(Place(call.node.id, name)))
        await self._names.rename(call.node, name, self._files.nodes[to_folder], to_name, may_replace=not any(flags))

    async def _setattr(self, call: _Call) -> bytes:
        """Serve truncate(2), chmod(2), chown(2) and utimensat(2). The time of the last access is not stored."""
        given, handle, size, mtime_s, mtime_ns, mode, uid, gid = protocol.SETATTR_IN.unpack_from(call.request.body)
        node = call.node
        owner = uid if given & protocol.FATTR_UID else None
        group = gid if given & protocol.FATTR_GID else None
        if not self._allows_others:
            if owner not in (None, self._uid) or group not in (None, self._gid):
                raise OSError(
                    errno.EPERM,
                    "cannot change the owner or group: without --allow-other, all files belong to the user who "
                    "mounted the file system",
                )
            owner = group = None
        time_ns = None
        if given & protocol.FATTR_SIZE:
            if given & protocol.FATTR_FH:
                await self._files.truncate(handle, size)
                file = self._files.descriptors[handle].file
            else:
                file = await self._names.truncate(node, size, call.request.thread)
            await self._cache.after_truncation(node, file)
        elif given & protocol.FATTR_MTIME_NOW:
            time_ns = time.time_ns()
        elif given & protocol.FATTR_MTIME:
            time_ns = min(max(mtime_s * SECOND_NS + mtime_ns, -TIME_NS_MAX), TIME_NS_MAX)
        if time_ns is not None:  # a page that came later would set the time again
            await self._cache.collect(self._files.versions(node.era, node.id))
        settings = Settings(stat.S_IMODE(mode) if given & protocol.FATTR_MODE else None, owner, group, time_ns)
        if settings != Settings():
            shown = await self._names.set(node, settings)
        elif node.file is not None:
            shown = self._names.show(node)
        else:
            shown = await self._names.status(node, is_in_walk=call.is_in_walk)
        if node.is_split:  # only the kernel sees this answer
            shown = shown._replace(stat=replace(shown.stat, size=node.longest.file.size))
        return self._attr_out(shown)

    # --- extended attributes
    async def _xattrs(self, call: _Call) -> dict[bytes, bytes]:
        return dict(await self._names.xattrs(call.node, is_in_walk=call.is_in_walk))

    async def _getxattr(self, call: _Call) -> bytes:
        name, _ = _xattr_in(call.request.body[protocol.XATTR_SIZE.size :])
        value = (await self._xattrs(call)).get(name)
        if value is None:
            raise refusal(errno.ENODATA, call.node)
        return _xattr_out(call, value)

    async def _listxattr(self, call: _Call) -> bytes:
        return _xattr_out(call, b"".join([name + b"\0" for name in await self._xattrs(call)]))

    async def _setxattr(self, call: _Call) -> None:
        _, flags = protocol.SETXATTR_IN.unpack_from(call.request.body)
        name, value = _xattr_in(call.request.body[protocol.SETXATTR_IN.size :])
        if flags not in _MUST_EXIST:
            raise OSError(errno.EINVAL, "XATTR_CREATE and XATTR_REPLACE cannot be used together")
        try:
            await self._names.set_xattr(call.node, name, value, _MUST_EXIST[flags])
        except OSError as error:
            if isinstance(error.__cause__, AttributesTooLarge):  # programs that copy files ignore the error
                self._say(f"{call.node}: {name.decode(errors='replace')} is not stored: {error.strerror}")
            raise

    async def _removexattr(self, call: _Call) -> None:
        name, _ = _xattr_in(call.request.body)
        await self._names.set_xattr(call.node, name, None, must_exist=True)

    # --- open files
    async def _open(self, call: _Call) -> bytes:
        (flags,) = protocol.WORD_IN.unpack_from(call.request.body)
        return await self._open_out(await self._files.open(call.node, flags, call.request.thread), flags)

    async def _create(self, call: _Call) -> bytes:
        flags, mode = protocol.CREATE_IN.unpack_from(call.request.body)
        (name,) = _texts(call.request.body[protocol.CREATE_IN.size :])
        settings = self._settings_of_new(call, mode)
        may_open = functools.partial(self._may_open, call.request, flags)
        handle = await self._names.create(call.node, name, flags, settings, call.request.thread, may_open)
        opened = await self._open_out(handle, flags)
        return self._entry_out(self._names.show(self._files.descriptors[handle].node)) + opened

    def _may_open(self, request: KernelRequest, flags: int, found: Stat) -> bool:
        """Return whether the mode of a file lets the caller open it. Only with `--allow-other` do modes count."""
        if not self._allows_others or request.uid == 0:
            return True
        needed = 0 if flags & os.O_ACCMODE == os.O_WRONLY else os.R_OK
        if flags & (os.O_ACCMODE | os.O_TRUNC):
            needed |= os.W_OK
        granted = found.mode
        if request.uid == (self._uid if found.owner is None else found.owner):
            granted = found.mode >> 6
        elif (self._gid if found.group is None else found.group) in (request.gid, *groups_of(request.thread)):
            granted = found.mode >> 3
        return granted & needed == needed

    async def _open_out(self, handle: int, flags: int) -> bytes:
        descriptor = self._files.descriptors[handle]
        descriptor.opener = process_of(descriptor.opener) or descriptor.opener  # the thread may end before the `close`
        await self._cache.open(descriptor, flags)
        if flags & os.O_TRUNC:
            await self._cache.after_truncation(descriptor.node, descriptor.file)
        way = 0 if descriptor.is_cached else protocol.FOPEN_DIRECT_IO
        return protocol.OPEN_OUT.pack(handle, way | protocol.FOPEN_KEEP_CACHE)

    async def _read(self, call: _Call) -> bytes:
        """Serve a direct read(2), or fill the kernel's cache: then the request has no owner."""
        handle, offset, size, request_flags, _ = protocol.IO_IN.unpack_from(call.request.body)
        if request_flags & protocol.READ_LOCKOWNER:
            await self._cache.check_direct_read(self._files.descriptors[handle], size, call.request.thread)
            return await self._files.read(handle, offset, size)
        return await self._cache.read(handle, offset, size, call.request.thread)

    async def _write(self, call: _Call) -> bytes:
        """Serve write(2), or take changed pages of a mapping."""
        handle, offset, size, request_flags, flags = protocol.IO_IN.unpack_from(call.request.body)
        content = memoryview(call.request.body)[protocol.IO_IN.size :]
        if request_flags & protocol.WRITE_CACHE:
            await self._cache.write_pages(handle, content, offset)
            return protocol.WRITE_OUT.pack(size)
        mode = call.node.stat.mode
        dropped = stat.S_ISUID | stat.S_ISGID if mode & stat.S_IXGRP else stat.S_ISUID
        if self._allows_others and request_flags & protocol.WRITE_KILL_SUIDGID and mode & dropped:
            await self._names.set(call.node, Settings(mode & ~dropped))
        is_cached = self._files.descriptors[handle].is_cached and not request_flags & protocol.WRITE_LOCKOWNER
        write = self._write_cached if is_cached else self._write_direct
        await write(handle, content, offset, flags, call.request.thread)
        return protocol.WRITE_OUT.pack(size)

    async def _write_cached(self, handle: int, content: memoryview, offset: int, flags: int, thread: int) -> None:
        """Take a write that the kernel has put into its pages. It can be an append only after fcntl(2) has set that."""
        descriptor = self._files.descriptors[handle]
        end = offset + len(content)
        start = None if flags & os.O_APPEND else offset
        goes_on = start is None and (len(content) == self._piece_size or not end % mmap.PAGESIZE)
        try:
            old_size = await self._files.write(handle, content, start, thread, goes_on=goes_on)
        except OSError:
            self._cache.drop_write(descriptor.node, offset, end)
            raise
        if start is None:  # the kernel has only guessed its place
            self._cache.drop_write(descriptor.node, offset, end)
        else:
            await self._cache.after_cached_write(descriptor, start, end, old_size)

    async def _write_direct(self, handle: int, content: memoryview, offset: int, flags: int, thread: int) -> None:
        """Take a write that goes past the kernel's pages. The kernel sends no fsync for `O_SYNC` and `O_DSYNC` then."""
        descriptor = self._files.descriptors[handle]
        is_synchronous = bool(flags & os.O_DSYNC)  # `O_SYNC` has this bit, too
        descriptor.is_synchronous = is_synchronous
        start = None if flags & os.O_APPEND else offset
        goes_on = len(content) == self._piece_size and start is None
        await self._files.write(handle, content, start, thread, goes_on=goes_on)
        await self._cache.after_direct_write(descriptor, start, len(content))
        if is_synchronous and not await self._goes_on(descriptor, thread):
            await self._files.sync(handle)

    async def _goes_on(self, descriptor: Descriptor, thread: int) -> bool:
        """Return whether a further piece of a synchronous write may come. The last must not be answered unstored."""
        size = self._files.cut_writes.size_so_far(descriptor)
        if size and await asyncio.to_thread(is_writing, thread, size):
            self._files.cut_writes.end_write_of(thread)
            return False
        return size > 0

    async def _lseek(self, call: _Call) -> bytes:
        """Serve `SEEK_DATA` and `SEEK_HOLE`, by which cp and tar keep a file sparse. The kernel does the others."""
        handle, offset, whence = protocol.LSEEK_IN.unpack_from(call.request.body)
        await self._cache.collect([self._files.descriptors[handle].file])  # a changed page may be in a hole
        return protocol.NUMBER.pack(await self._files.seek(handle, offset, wants_hole=whence == os.SEEK_HOLE))

    async def _flush(self, call: _Call) -> None:
        handle, owner = protocol.FLUSH_IN.unpack_from(call.request.body)
        await self._locks.flush(handle, owner, call.request.thread)

    async def _fsync(self, call: _Call) -> None:
        handle = _handle(call)
        await self._cache.collect([self._files.descriptors[handle].file], but=call.node)
        await self._files.sync(handle)

    async def _syncfs(self, _call: _Call) -> None:
        await self._collect(self._files.all_open())
        await self._files.store_all()

    async def _release(self, call: _Call) -> None:
        descriptor = self._files.descriptors[_handle(call)]
        try:
            await self._locks.release(_handle(call))
        finally:
            self._cache.close(descriptor)

    # --- locks
    async def _getlk(self, call: _Call) -> bytes:
        lock = await self._locks.conflict(_handle(call), _lock_of(call)) or FileLock(0, "none")
        return protocol.LOCK.pack(lock.start, lock.end, _LOCK_TYPES[lock.kind], lock.process)

    async def _setlk(self, call: _Call) -> None:
        def is_interrupted() -> bool:
            if self._is_stopped:
                raise refusal(errno.ENOTCONN, call.node)
            return call.request.unique in self._interrupted

        may_wait = call.request.opcode == Opcode.SETLKW
        descriptor = self._files.descriptors[_handle(call)]
        self._cache.reads.pop(descriptor, None)  # that of a thread which the mount cannot see
        lock = _lock_of(call)
        await self._locks.set(_handle(call), lock, is_interrupted if may_wait else None)
        if lock.kind == "none" and call.node.is_split:
            with suppress(OSError):  # the lock is given up all the same
                await self._cache.after_unlock(call.node)
        # The new holder must not read a page from before the last holder's write.
        await self._cache.settle_file(descriptor.file)


def _handle(call: _Call) -> int:
    handle: int = protocol.NUMBER.unpack_from(call.request.body)[0]
    return handle


def _lock_of(call: _Call) -> FileLock:
    _, owner, start, end, number, process, flags = protocol.LK_IN.unpack_from(call.request.body)
    return FileLock(owner, _LOCK_KINDS[number], start, end, bool(flags & protocol.LK_FLOCK), process)


def _xattr_in(body: bytes) -> tuple[bytes, bytes]:
    """Return the name and the value of an extended attribute in a request.

    A name that cannot be stored is refused without a question.
    """
    name, _, value = body.partition(b"\0")
    if not name.startswith(USER_PREFIX):
        raise OSError(errno.ENOTSUP, "only extended attributes whose names begin with `user.` are supported")
    if name == USER_PREFIX:
        raise OSError(errno.EINVAL, "an extended attribute needs a name")
    return name, value


def _xattr_out(call: _Call, content: bytes) -> bytes:
    """Return the answer to getxattr(2) or listxattr(2), which only ask for the size if they have no room."""
    (room,) = protocol.XATTR_SIZE.unpack_from(call.request.body)
    if not room:
        return protocol.XATTR_SIZE.pack(len(content))
    if room < len(content):
        raise refusal(errno.ERANGE, call.node)
    return content


def _type_of(found: Stat) -> int:
    return _SPECIAL_TYPES[found.special] if found.special else _FILE_TYPES[found.kind]


def _texts(body: bytes) -> list[str]:
    """Return the names in a request, each of which ends with a zero byte."""
    return body.decode(errors="surrogateescape").split("\0")[:-1]


def _bytes(text: str) -> bytes:
    return text.encode(errors="surrogateescape")
