"""The binding to FUSE: decodes each request of the kernel, serves it in a task of its own, and encodes the answer.

Reads and writes go past the kernel's cache, so that a read sees appends, and a write hears of errors. Only `mmap` and
`sendfile` use that cache (`pages.py`), and each `open` empties it. A request without a method here gets ENOSYS, after
which the kernel refuses it by itself: `fallocate`, `O_TMPFILE`.
"""

from __future__ import annotations

import asyncio
import errno
import fcntl
import functools
import itertools
import os
import stat
import time
import traceback
from collections.abc import Awaitable, Callable
from typing import Literal, NamedTuple, TypeAlias

from msgspec.structs import replace

from zactor.system.mounts import groups_of, is_writing, process_of

from ..metaserver.xattrs import USER_PREFIX
from ..operations import FileLock, Settings, Special, Stat
from ..paths import NAME_SIZE_MAX
from . import protocol
from .cut_writes import piece_size
from .filesystem import MountedFiles
from .locking import MountLocks
from .names import MountedNames, Shown
from .nodes import Node
from .open_file import Descriptor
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
    "this kernel passes no locks on to a mount, so flock and fcntl do not keep other mounts out; "
    "use a locked file or a database from one mount alone, and say so with --local-locks"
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
        self._locks = MountLocks(files, self._refresh, process_of)
        self._say = say
        self._allows_others = files.options.allows_others
        self._uid = os.getuid()
        self._gid = os.getgid()
        self._running: dict[int, asyncio.Task[None]] = {}  # by the number of the request
        self._interrupted: set[int] = set()
        self._refreshing: set[asyncio.Task[None]] = set()  # the refreshes for which no request waits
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
        else:
            if request.opcode not in (Opcode.LOOKUP, Opcode.GETATTR):  # a walk has only these
                self._names.sent_back.pop(request.thread, None)
            if request.opcode not in (Opcode.WRITE, Opcode.READ):  # a write may read its buffer from a mapped file
                self._files.cut_writes.end_write_of(request.thread)
            looked_up, when_s = self._walks.pop(request.thread, (None, 0.0))
            is_in_walk = looked_up == request.node and time.monotonic() - when_s < WALK_GAP_S
            self._running[request.unique] = asyncio.create_task(self._serve(request, is_in_walk=is_in_walk))

    async def _serve(self, request: KernelRequest, *, is_in_walk: bool) -> None:
        try:
            if self._files.remote.has_lost_locks:
                await self._locks.settle()
            nodes = self._files.nodes
            call = _Call(request, nodes[request.node] if request.node else nodes.root, is_in_walk)
            self._channel.answer(request.unique, await self._methods[request.opcode](call) or b"")
        except OSError as error:
            self._channel.answer(request.unique, error=error.errno or errno.EIO)
        except (Exception, asyncio.CancelledError):  # the program would wait for ever
            self._say(f"a call has failed by a fault of zactor: {traceback.format_exc()}")
            self._channel.answer(request.unique, error=errno.EIO)
        finally:
            del self._running[request.unique]
            self._interrupted.discard(request.unique)

    async def stop(self) -> None:
        """Refuse all further calls, and wait for those in progress."""
        self._is_stopped = True
        if self._running:
            await asyncio.wait(self._running.values())
        if self._refreshing:
            await asyncio.wait(self._refreshing)
        self._locks.stop()

    async def _refresh(self, node: Node) -> None:
        """Make the kernel send the changed pages of a node, and read the node again."""
        if not node.descriptors:
            return
        pages = node.pages
        changes = pages.changes
        longest = node.longest
        size = longest.file.size
        # The byte that tells the size must not get into a page that a program changes meanwhile.
        needs_size = size != node.size or pages.are_outdated or not node.page_writers
        last_byte = await longest.file.last_byte(longest) if size and needs_size else b""
        node.size = size
        await asyncio.to_thread(self._channel.refresh, node.number, size, last_byte)
        pages.dropped_after = max(pages.dropped_after, changes)

    async def _refresh_readers(self, handle: int, *, holds_pages: bool = False) -> None:
        """Refresh the nodes that the kernel gets wrong after a descriptor has changed its file.

        `holds_pages`: the kernel sends no changed page before this request is answered. A refresh that may need one
        would wait for ever, so it comes afterwards.
        """
        writer = self._files.descriptors[handle]
        if writer.node.descriptors == writer.file.descriptors:  # the usual case: one node, and one version
            return
        nodes = {each.node: None for each in writer.file.descriptors if each.may_read}  # after a lock or a rename
        nodes.pop(writer.node, None)
        for node in nodes:
            node.pages.changes += 1
        if writer.node.is_split:
            nodes[writer.node] = None
        for node in nodes:
            if holds_pages and node.page_writers:
                task = asyncio.create_task(self._refresh_later(node))
                self._refreshing.add(task)
                task.add_done_callback(self._refreshing.discard)
            else:
                await self._refresh(node)

    async def _refresh_later(self, node: Node) -> None:
        try:
            await self._refresh(node)
        except OSError as error:
            self._say(f"{node}: a mapping may show older bytes: {error.strerror}")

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
        if has_later_flags and passes_locks:  # without locks, SQLite's WAL could not be refused
            (later_offered,) = protocol.LATER_FLAGS.unpack_from(call.request.body, protocol.INIT_IN.size)
            later_flags = later_offered & protocol.DIRECT_IO_ALLOW_MMAP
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

    def _attr(self, shown: Shown) -> bytes:
        found = shown.stat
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

    def _attr_out(self, shown: Shown) -> bytes:
        return protocol.ATTR_OUT.pack(*divmod(int(shown.stat_valid_s * SECOND_NS), SECOND_NS)) + self._attr(shown)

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
        descriptor = self._files.descriptors[handle] if flags & protocol.GETATTR_FH else None
        shown = await self._names.status(call.node, descriptor, call.request.thread, is_in_walk=call.is_in_walk)
        if call.node.is_split and shown.stat.size < call.node.longest.file.size:
            if descriptor is not None:  # lseek(2), which uses the size that the kernel believes
                raise self._files.refuse_split(call.node, "a seek from the end")
            self._channel.outdate_attributes(call.node.number)
        return self._attr_out(shown)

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
        return self._entry_out(await self._names.link(self._files.nodes[number], call.node, name))

    async def _remove(self, call: _Call) -> None:
        (name,) = _texts(call.request.body)
        await self._names.remove(call.node, name, is_folder=call.request.opcode == Opcode.RMDIR)

    async def _rename(self, call: _Call) -> None:
        body = call.request.body
        head = protocol.RENAME2_IN if call.request.opcode == Opcode.RENAME2 else protocol.NUMBER
        to_folder, *flags = head.unpack_from(body)
        if flags not in ([], [0], [protocol.RENAME_NOREPLACE]):
            raise OSError(errno.EINVAL, "names cannot be exchanged")
        name, to_name = _texts(body[head.size :])
        await self._names.rename(call.node, name, self._files.nodes[to_folder], to_name, may_replace=not any(flags))

    async def _setattr(self, call: _Call) -> bytes:
        """Serve truncate(2), chmod(2), chown(2) and utimensat(2). The time of the last access is not stored."""
        given, handle, size, mtime_s, mtime_ns, mode, uid, gid = protocol.SETATTR_IN.unpack_from(call.request.body)
        node = call.node
        owner = uid if given & protocol.FATTR_UID else None
        group = gid if given & protocol.FATTR_GID else None
        if not self._allows_others:
            if owner not in (None, self._uid) or group not in (None, self._gid):
                raise OSError(errno.EPERM, "without --allow-other, all files belong to whoever has mounted them")
            owner = group = None
        time_ns = None
        if given & protocol.FATTR_SIZE and given & protocol.FATTR_FH:
            await self._files.truncate(handle, size)
            await self._refresh_readers(handle, holds_pages=True)
        elif given & protocol.FATTR_SIZE:
            await self._names.truncate(node, size, call.request.thread)
        elif given & protocol.FATTR_MTIME_NOW:
            time_ns = time.time_ns()
        elif given & protocol.FATTR_MTIME:
            time_ns = min(max(mtime_s * SECOND_NS + mtime_ns, -TIME_NS_MAX), TIME_NS_MAX)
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
            raise OSError(errno.EINVAL, "XATTR_CREATE and XATTR_REPLACE exclude each other")
        await self._names.set_xattr(call.node, name, value, _MUST_EXIST[flags])

    async def _removexattr(self, call: _Call) -> None:
        name, _ = _xattr_in(call.request.body)
        await self._names.set_xattr(call.node, name, None, must_exist=True)

    # --- open files
    async def _open(self, call: _Call) -> bytes:
        (flags,) = protocol.WORD_IN.unpack_from(call.request.body)
        return self._open_out(await self._files.open(call.node, flags, call.request.thread))

    async def _create(self, call: _Call) -> bytes:
        flags, mode = protocol.CREATE_IN.unpack_from(call.request.body)
        (name,) = _texts(call.request.body[protocol.CREATE_IN.size :])
        settings = self._settings_of_new(call, mode)
        may_open = functools.partial(self._may_open, call.request, flags)
        handle = await self._names.create(call.node, name, flags, settings, call.request.thread, may_open)
        shown = self._names.show(self._files.descriptors[handle].node)
        return self._entry_out(shown) + self._open_out(handle)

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

    def _open_out(self, handle: int) -> bytes:
        descriptor = self._files.descriptors[handle]
        descriptor.opener = process_of(descriptor.opener) or descriptor.opener  # the thread may end before the `close`
        return protocol.OPEN_OUT.pack(handle, protocol.FOPEN_DIRECT_IO)

    async def _read(self, call: _Call) -> bytes:
        """Serve read(2), or fill the kernel's cache: then the request has no owner."""
        handle, offset, size, request_flags, _ = protocol.IO_IN.unpack_from(call.request.body)
        read = self._files.read if request_flags & protocol.READ_LOCKOWNER else self._files.read_for_cache
        return await read(handle, offset, size)

    async def _write(self, call: _Call) -> bytes:
        """Serve write(2), or take changed pages of a mapping. The kernel sends no fsync for `O_SYNC` and `O_DSYNC`."""
        handle, offset, size, request_flags, flags = protocol.IO_IN.unpack_from(call.request.body)
        content = memoryview(call.request.body)[protocol.IO_IN.size :]
        if request_flags & protocol.WRITE_CACHE:
            await self._files.write_pages(handle, content, offset)
            await self._refresh_readers(handle, holds_pages=True)
            return protocol.WRITE_OUT.pack(size)
        mode = call.node.stat.mode
        dropped = stat.S_ISUID | stat.S_ISGID if mode & stat.S_IXGRP else stat.S_ISUID
        if self._allows_others and request_flags & protocol.WRITE_KILL_SUIDGID and mode & dropped:
            await self._names.set(call.node, Settings(mode & ~dropped))
        thread = call.request.thread
        descriptor = self._files.descriptors[handle]
        is_synchronous = bool(flags & os.O_DSYNC)  # `O_SYNC` has this bit, too
        descriptor.is_synchronous = is_synchronous
        start = None if flags & os.O_APPEND else offset
        goes_on = size == self._piece_size and start is None
        written = await self._files.write(handle, content, start, thread, goes_on=goes_on)
        await self._refresh_readers(handle)
        if is_synchronous and not await self._goes_on(descriptor, thread):
            await self._files.sync(handle)
        return protocol.WRITE_OUT.pack(written)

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
        if call.node.page_writers:  # a changed page may be in a hole, and the kernel does not send it first
            await self._refresh(call.node)
        return protocol.NUMBER.pack(await self._files.seek(handle, offset, wants_hole=whence == os.SEEK_HOLE))

    async def _flush(self, call: _Call) -> None:
        handle, owner = protocol.FLUSH_IN.unpack_from(call.request.body)
        await self._locks.flush(handle, owner, call.request.thread)

    async def _fsync(self, call: _Call) -> None:
        await self._files.sync(_handle(call))

    async def _release(self, call: _Call) -> None:
        await self._locks.release(_handle(call))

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
        await self._locks.set(_handle(call), _lock_of(call), is_interrupted if may_wait else None)
        if self._refreshing:  # the new holder must not read a page from before the last holder's write
            await asyncio.wait(self._refreshing)


def _handle(call: _Call) -> int:
    handle: int = protocol.NUMBER.unpack_from(call.request.body)[0]
    return handle


def _lock_of(call: _Call) -> FileLock:
    _, owner, start, end, number, process, flags = protocol.LK_IN.unpack_from(call.request.body)
    return FileLock(owner, _LOCK_KINDS[number], start, end, bool(flags & protocol.LK_FLOCK), process)


def _xattr_in(body: bytes) -> tuple[bytes, bytes]:
    """Return the name and the value of an extended attribute in a request.

    A name that cannot be stored is refused without a question: a kernel may ask for `security.capability` at writes.
    """
    name, _, value = body.partition(b"\0")
    if not name.startswith(USER_PREFIX):
        raise OSError(errno.ENOTSUP, "only extended attributes under user. are stored")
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
