"""The open files of a mount, without FUSE: `binding.py` passes the calls of the kernel to this module.

A descriptor belongs to a file's id, so no rename misleads it. A file is written to the local disk, and stored at
`close` or `fsync` (`open_file.py`). Until then a new file is known only to this mount, unless others may be about to
use it, too: then `create` makes it at once.

The kernel looks a name up, and then opens the node that it has got. If the file was replaced in between, the node has
the wrong size, or the wrong id. Then `open` answers ESTALE, and the kernel tries the whole call once more. That second
lookup *holds* the version that it shows, so that the second `open` cannot fail in the same way. So does the
lookup of a call that has used its second attempt up on a folder (`names.py`).

A program may open a lock file with `O_TRUNC` before it asks for the lock. If it does not get the lock, the file is not
emptied (`Descriptor.is_locked_out`). Should another client empty the file all the same, the holder's store goes on.

A mapping outlives the `close` of its descriptor, and `munmap` cannot fail. So if the pages that come after the `close`
cannot be stored, the file's next `fsync`, or the next `close` of a writer, fails with EIO, as on NFS.

All methods raise `OSError`. Read `MountedFiles.open` and `MountedFiles.flush` first.
"""

from __future__ import annotations

import asyncio
import errno
import itertools
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias
from weakref import WeakValueDictionary

from ..metaserver.locks import LockTable
from ..operations import IDS_MAX, LOCK_END, Guard, Place, Reserved, ReserveIds, Settings, Stat, StoreFile
from .answers import Answers
from .cut_writes import CutWrites
from .nodes import Node, NodeTable
from .open_file import Descriptor, OpenFile, stale
from .pages import KernelPages
from .reading import StoredVersion
from .remote import Remote, Seen, refusal
from .reservations import EmptyFile, Reservation

StillWrites: TypeAlias = Callable[[int, int, str], Awaitable[bool]]
"""A function that tells whether the process of a thread still has the file with an id and a name open for writing."""

APPEND_DELAY_S = 0.5
"""Seconds for which appends gather before they are stored."""

RACES_MAX = 64
"""How often a call begins again since others have made or removed its name between two of its steps."""

CHECK_S = 1.0
"""Seconds after which a reader asks again whether the file system was restored, which takes longer than that."""

RETRY_S = 5.0
"""Seconds for which the mount waits for the kernel's second attempt at an `open`."""

LOSSES_MAX = 10_000
"""The most files whose lost pages are still to be reported. Beyond that, the oldest loss stays only printed."""

OPEN_TO_ALL = 0o666
"""The bits of a mode with which each user may read and write."""


class MountOptions(NamedTuple):
    """The flags of `zactor fs mount`."""

    cache_s: float = 0.0
    allows_others: bool = False
    has_local_locks: bool = False
    is_read_only: bool = False  # its key has only the right `read`
    has_shared_mappings: bool = True
    allows_twice: bool = False


class _Retry:
    """A thread whose `open` has got ESTALE, and the descriptor that holds the version of its second lookup."""

    def __init__(self, expiry: asyncio.TimerHandle) -> None:
        self.expiry = expiry
        self.held: Descriptor | None = None
        self.place: Place | None = None  # the name of the call, once a lookup has held a file there, or has missed it


class MountedFiles:
    """The open files of one mount. A *handle* is the number of a descriptor.

    Args:
        folder: The local folder for drafts and for the notes of reservations.
    """

    def __init__(self, remote: Remote, folder: Path, still_writes: StillWrites, options: MountOptions) -> None:
        self.remote = remote
        self.options = options
        self.nodes = NodeTable()
        self.answers = Answers(remote, options.cache_s)
        self.descriptors: dict[int, Descriptor] = {}  # by handle
        self.new_files: dict[Place, OpenFile] = {}  # those that the servers do not know yet
        self.held_locks = LockTable()  # those of flock(2) and fcntl(2), which `locking.py` sets
        self.cut_writes = CutWrites(self._on_last_piece)
        self._folder = folder
        self._still_writes = still_writes
        self._handles = itertools.count(1)
        self._open: dict[int, list[OpenFile]] = {}  # by id; one for each version, the oldest first
        # By id. A lock lasts while an `OpenFile` or a caller refers to it.
        self._locks: WeakValueDictionary[int, asyncio.Lock] = WeakValueDictionary()
        self._free_ids: list[int] = []
        self._ids_era = 0
        self._losses: dict[tuple[int, int], None] = {}  # by era and id: the files whose pages were lost after `close`
        self._retries: dict[int, _Retry] = {}  # by thread
        self._append_timers: dict[OpenFile, asyncio.TimerHandle] = {}
        self._background: set[asyncio.Task[None]] = set()

    def assert_invariants(self) -> None:
        """Assert the rules that hold whenever the mount waits."""
        for lasting_id, files in self._open.items():
            assert files, "an id leaves the table with its last version"
            assert all(each.descriptors for each in files), "a version leaves the table with its last descriptor"
            assert all(each.stat.id == lasting_id for each in files), "each version is listed under its id"
        for each in self.descriptors.values():
            assert each.file in self._open.get(each.file.stat.id, ()), "the file of each handle is open"
            assert each.node.pages.version is not None, "the page cache of an open node belongs to a version"
        assert all(each.has_name for each in self.new_files.values()), "a removed file no longer takes its name"

    # --- the table of open files
    def versions(self, era: int, lasting_id: int) -> list[OpenFile]:
        """Return the open versions of a file, the oldest first."""
        return [file for file in self._open.get(lasting_id, ()) if file.era == era]

    def is_open(self, lasting_id: int) -> bool:
        """Return whether a file with this id is open."""
        return lasting_id in self._open

    def all_open(self) -> list[OpenFile]:
        """Return all open versions of all files."""
        return [file for files in self._open.values() for file in files]

    def version_of(self, seen: Seen) -> OpenFile | None:
        """Return the open file that stands for the file in an answer, if there is one."""
        stat = seen.found.stat
        if stat is None:
            return None
        for file in reversed(self.versions(seen.found.era, stat.id)):
            if file.leads_to(stat) or file.is_newer_than(seen):
                return file
        return None

    def lock_of(self, lasting_id: int) -> asyncio.Lock:
        """Return the lock that all open versions of a file share."""
        lock = self._locks.get(lasting_id)
        if lock is None:
            lock = self._locks[lasting_id] = asyncio.Lock()
        return lock

    def unname(self, files: Iterable[OpenFile]) -> None:
        """Note that this mount has removed or replaced a file. Its descriptors go on by themselves."""
        for file in list(files):
            file.has_name = False
            self._forget_place(file)

    @staticmethod
    async def end_reservations(files: Iterable[OpenFile]) -> None:
        """Remove the notes of those files that have lost their name. The caller holds their locks."""
        for file in files:
            if not file.has_name:
                await file.end_reservation()

    def _forget_place(self, file: OpenFile) -> None:
        if file.place is not None and self.new_files.get(file.place) is file:
            del self.new_files[file.place]

    def _attach(self, descriptor: Descriptor) -> None:
        file = descriptor.file
        if not file.descriptors:
            self._open.setdefault(file.stat.id, []).append(file)
        file.descriptors.append(descriptor)
        descriptor.node.descriptors.append(descriptor)
        if descriptor.node.pages.version is None:
            descriptor.node.pages.version = file

    def _detach(self, descriptor: Descriptor) -> bool:
        """Take a descriptor from its file and its node. Return whether the caller must close the file."""
        file = descriptor.file
        descriptor.node.descriptors.remove(descriptor)
        file.descriptors.remove(descriptor)
        if file.descriptors:
            return False
        self._unlist(file)
        self._forget_place(file)
        return True

    def _unlist(self, file: OpenFile) -> None:
        self._open[file.stat.id].remove(file)
        if not self._open[file.stat.id]:
            del self._open[file.stat.id]

    # --- opening
    async def open(self, node: Node, flags: int, thread: int = 0) -> int:
        """Open the file of a node as open(2) does, for the thread with this id. Return a handle."""
        self.remote.check_era(node.era, node)
        if flags & (os.O_ACCMODE | os.O_TRUNC) and node.stat.is_read_only:
            raise refusal(errno.EROFS, node)
        is_retry = self._holds(thread, node) or self.is_retrying(thread, node.place)
        only_appends = flags & os.O_ACCMODE == os.O_WRONLY and flags & os.O_APPEND
        needs_content = not (flags & os.O_TRUNC or only_appends)
        lock = self.lock_of(node.id) if node.file is None else node.file.lock
        try:
            async with lock:
                file = await self._choose(node, needs_content=needs_content, is_retry=is_retry)
                descriptor = Descriptor(node, file, thread, flags)
                self._attach(descriptor)
        except OSError as error:
            self.end_retry(thread)
            if error.errno == errno.ESTALE and not is_retry:
                self.expect_retry(thread)
            raise
        self.end_retry(thread)  # only now: the held descriptor has kept the version open
        return await self._begin(descriptor, flags)

    async def _choose(self, node: Node, *, needs_content: bool, is_retry: bool) -> OpenFile:
        """Return the version that an `open` gets. Raises ESTALE if the kernel must look the name up again."""
        shown = node.file
        if shown is not None and shown.place is not None and shown.change is None and not is_retry:
            raise stale(node)  # a new file that was discarded
        if shown is not None and (is_retry or shown.place is not None or not shown.has_name):
            if needs_content:
                await shown.need_content()
            return shown
        try:
            file, seen = await self.newest(node, needs_content=needs_content)
        except FileNotFoundError:
            raise stale(node) from None
        assert seen.found.stat is not None, "the file was found"
        is_as_shown = file.size == node.size or not needs_content
        if self.options.cache_s:
            stat = seen.found.stat
            is_in_place = stat.links > 1 or Place(seen.found.folder, stat.name) == node.place  # only one name is told
            is_as_shown = is_as_shown and is_in_place and (file.stat.inode == node.stat.inode or file is shown)
        if node.file in (None, file) and not node.is_split and (is_as_shown or is_retry):
            return file
        if not file.descriptors:
            await file.close()
        raise stale(node)

    async def newest(self, node: Node, *, needs_content: bool) -> tuple[OpenFile, Seen]:
        """Return the last stored version of a file, open already or not. The caller holds the file's lock."""
        version = None
        if needs_content:
            asked_s = time.monotonic()
            changes = self.remote.changes
            version = await StoredVersion.open(self.remote, node, node.id)
            seen = Seen(version.found, changes)
            self.answers.learn(seen, asked_s)
        else:
            seen = await self.answers.ask(node, "")
        stat = seen.found.stat
        if stat is None:
            raise refusal(errno.ENOENT, node)
        file = self.version_of(seen) or OpenFile(self.remote, self._folder, node, stat, self.lock_of(node.id))
        file.note(seen)
        if version is None:
            await file.follow(stat)
        else:
            await file.move_to(stat, version)
        return file, seen

    async def create(self, folder: Node, name: str, flags: int, settings: Settings, thread: int = 0) -> int:
        """Make and open a file whose name the kernel has just found to be free. Return a handle.

        Raises `FileExistsError` if the file must be made at once, and another client was faster.
        """
        self.end_retry(thread)
        self.remote.check_era(folder.era, folder)
        self.remote.guard(folder.era)  # raises if the mount has lost its locks
        if folder.stat.is_read_only:
            raise refusal(errno.EROFS, folder)
        era = self.remote.era
        lasting_id = await self._new_id(folder)
        now_ns = time.time_ns()
        settings = Settings(settings.mode, settings.owner, settings.group, now_ns)
        place: Place | None = Place(folder.id, name)
        stat = Stat(name, lasting_id, "file", 0, 0, now_ns, id=lasting_id)
        reservation = None
        is_shared = flags & os.O_ACCMODE != os.O_WRONLY and not flags & os.O_TRUNC  # as a database or a lock file is
        if is_shared or flags & (os.O_EXCL | os.O_APPEND):
            path = os.path.join(str(folder), name)
            if flags & os.O_EXCL:
                reservation = await Reservation.make(self._folder, EmptyFile(path, now_ns, era, lasting_id))
            change = StoreFile(self.remote.guard(era), lasting_id, None, settings, place=place)
            stat = await self._make_at_once(path, change, reservation)
            place = None
        node = self.nodes.enter(folder, name, era, stat, None)
        file = OpenFile(self.remote, self._folder, node, stat, self.lock_of(lasting_id), place)
        file.reservation = reservation
        if place is None:
            file.note_change(stat)
        else:
            file.set_later(settings)
            self.new_files[place] = file
        descriptor = Descriptor(node, file, thread, flags)
        descriptor.has_changes = place is not None or reservation is not None
        self._attach(descriptor)
        return await self._begin(descriptor, flags & ~os.O_TRUNC)

    async def _make_at_once(self, path: str, change: StoreFile, reservation: Reservation | None) -> Stat:
        try:
            return await self.remote.change(path, change, Stat)
        except OSError as error:
            if reservation is not None and error.errno == errno.EIO:  # the file may be there
                await reservation.undo(self.remote)
            elif reservation is not None:
                await reservation.end()
            raise

    async def _new_id(self, folder: Node) -> int:
        era = self.remote.era
        if not self._free_ids or self._ids_era != era:
            async with self.remote.calling(folder):
                reserved = await self.remote.metadata.change(ReserveIds(Guard(era), IDS_MAX), Reserved)
            self._free_ids = list(reversed(range(reserved.first, reserved.first + IDS_MAX)))
            self._ids_era = era
        return self._free_ids.pop()

    async def _begin(self, descriptor: Descriptor, flags: int) -> int:
        """Give an attached descriptor its handle, and do what `O_TRUNC` asks for."""
        handle = next(self._handles)
        self.descriptors[handle] = descriptor
        if flags & os.O_TRUNC:
            try:
                await self.truncate(handle, 0)
            except OSError:
                await self.release(handle)
                raise
            descriptor.has_only_emptied = True
        return handle

    # --- the second attempt at an `open`
    def is_retrying(self, thread: int, place: Place | None) -> bool:
        """Return whether a thread's request about a name is for the second attempt at an `open`."""
        retry = self._retries.get(thread)
        if retry is not None and retry.place not in (None, place):  # that call has ended without an `open`
            self.end_retry(thread)
        return thread in self._retries

    def _holds(self, thread: int, node: Node) -> bool:
        """Return whether a node is held for a thread. Another thread may have looked up another name of it since."""
        retry = self._retries.get(thread)
        return retry is not None and retry.held is not None and retry.held.node is node

    def note_missing(self, thread: int, place: Place) -> None:
        """Note that a lookup has found nothing. If the kernel knew the name, it looks once more in the same attempt."""
        retry = self._retries.get(thread)
        if retry is not None and retry.place is None:
            retry.place = place
        else:
            self.end_retry(thread)

    def expect_retry(self, thread: int) -> None:
        """Let the next lookups of a thread hold what they show."""
        self.end_retry(thread)
        self._retries[thread] = _Retry(asyncio.get_running_loop().call_later(RETRY_S, self.end_retry, thread))

    def end_retry(self, thread: int) -> None:
        """Release what is held for a thread, if anything."""
        retry = self._retries.pop(thread, None)
        if retry is not None:
            retry.expiry.cancel()
            if retry.held is not None:
                self.in_background(self._let_go(retry.held))

    async def hold(self, folder: Node, name: str, seen: Seen, thread: int) -> Node:
        """Open the newest version of a file for a retrying thread, and return its node. Raises ENOENT."""
        stat = seen.found.stat
        assert stat is not None, "the name was found"
        unlisted = Node(0, seen.found.era, stat)
        unlisted.parent = folder
        unlisted.name = name
        async with self.lock_of(stat.id):
            if any(each.node.renamed_after > seen.changes for each in self.versions(unlisted.era, stat.id)):
                raise refusal(errno.ENOENT, name)  # the caller asks again
            file, _ = await self.newest(unlisted, needs_content=True)
            file.node = self.nodes.enter(folder, name, file.era, file.stat, file)
            self.hold_open(file, thread)
        return file.node

    def hold_open(self, file: OpenFile, thread: int) -> None:
        """Keep a version open for a retrying thread, in place of what was held before."""
        descriptor = Descriptor(file.node, file, thread, os.O_RDONLY)
        descriptor.follows_locks = True
        self._attach(descriptor)
        if thread not in self._retries:  # the lookup has taken longer than `RETRY_S`
            self.expect_retry(thread)
        retry = self._retries[thread]
        if retry.held is not None:
            self.in_background(self._let_go(retry.held))
        retry.held = descriptor
        retry.place = file.node.place

    # --- closing and storing
    async def flush(self, handle: int, thread: int = 0) -> None:
        """Store the changes of a descriptor, one of whose duplicates the thread with this id closes.

        A shell closes a duplicate before its command has written a byte, and a child process closes what it has
        inherited. Neither may publish a part of the file. So a thread that has not written stores only if the process
        that has opened the file is done with it.
        """
        descriptor = self.descriptors[handle]
        file = descriptor.file
        if descriptor.has_changes and descriptor.is_locked_out:
            return  # it may still get the lock
        may_go_on = descriptor.has_changes and thread != descriptor.last_writer and self._may_put_off(descriptor)
        if may_go_on and await self._still_writes(descriptor.opener, file.stat.id, file.node.name):
            return
        descriptor.is_closed = True
        if descriptor.has_changes:
            await self._store_changes_of(descriptor)
        descriptor.has_late_pages = False
        descriptor.raise_error()
        if self._losses and descriptor.may_write:
            self._raise_loss(descriptor.file)

    def _note_loss(self, file: OpenFile) -> None:
        self._losses[file.era, file.stat.id] = None
        if len(self._losses) > LOSSES_MAX:
            del self._losses[next(iter(self._losses))]

    def _raise_loss(self, file: OpenFile) -> None:
        """Raise EIO once for pages that a file has lost. Other errors would say that the caller's store has failed."""
        if (file.era, file.stat.id) in self._losses:
            del self._losses[file.era, file.stat.id]
            raise OSError(
                errno.EIO,
                "this file has lost data: a program wrote to it through mmap, and the mount could not store "
                "those writes",
                str(file.node),
            )

    def _may_put_off(self, descriptor: Descriptor) -> bool:
        """Return whether the store may wait while the opener has the file open for writing.

        The opener may have another writer's descriptor, so usually there must be none. But those who open a lock file
        with `O_TRUNC` meet its holder, and each other.
        """
        file = descriptor.file
        others = [each for each in file.descriptors if each.may_write and each is not descriptor]
        if not descriptor.has_only_emptied:
            return not others
        are_rivals = all(each.has_only_emptied and each.opener != descriptor.opener for each in others)
        return are_rivals or bool(self.held_locks.on(file.stat.id))

    async def sync(self, handle: int) -> None:
        """Store the changes of a file, as fsync(2) does. After a failure a rewritten file can be synced again."""
        descriptor = self.descriptors[handle]
        async with descriptor.file.lock:
            descriptor.has_late_pages = False
            await self.store_now(descriptor.file, descriptor)
        descriptor.raise_error()
        self._raise_loss(descriptor.file)

    async def release(self, handle: int) -> None:
        """Forget a descriptor whose last duplicate is closed. No program hears of a failure here."""
        await self._let_go(self.descriptors.pop(handle))

    async def _let_go(self, descriptor: Descriptor) -> None:
        if descriptor.ahead is not None:
            descriptor.ahead.cancel()
        async with descriptor.file.lock:
            file = descriptor.file  # read under the lock: `move` may have changed it
            if descriptor.has_changes and not descriptor.is_locked_out:
                await self.store_or_discard(file)
            elif descriptor.has_changes and sum(each.has_changes for each in file.descriptors) == 1:
                file.discard()
            if descriptor.has_late_pages and descriptor.error is not None:
                self._note_loss(file)
            if descriptor.node.file is file:
                descriptor.node.stat = file.stat
            if descriptor.node.descriptors == [descriptor]:
                descriptor.node.pages = KernelPages(has_leftovers=descriptor.node.pages.may_exist)
            if self._detach(descriptor):
                await file.close()

    async def store_all(self) -> None:
        """Store all open files, as syncfs(2) does. Raises the first failure, after it has tried each file."""
        first_error = None
        for file in self.all_open():
            async with file.lock:
                try:
                    if not all(each.is_locked_out for each in file.descriptors if each.has_changes):
                        await self.store_now(file)
                except OSError as error:
                    first_error = first_error or error
        if first_error is not None:
            raise first_error

    async def close(self) -> bool:
        """End the mount. Files that are still open lose their changes. Return whether there were none."""
        for timer in self._append_timers.values():
            timer.cancel()
        for thread in list(self._retries):
            self.end_retry(thread)
        if self._background:
            await asyncio.wait(self._background)
        is_whole = True
        for file in self.all_open():
            has_writes = any(each.has_changes and not each.is_locked_out for each in file.descriptors)
            if file.change is not None and file.has_name and has_writes:
                self.remote.say(f"{file.node} was still open when the mount ended, so its unsaved changes are lost")
                is_whole = False
            await file.close()
        return is_whole

    async def store_now(self, file: OpenFile, caller: Descriptor | None = None) -> None:
        """Store a file that stays open, and raise a failure. An append is not tried again: it might arrive twice."""
        if file.change != "append":
            await self._store(file)
        elif error := await self.store_or_discard(file):
            if caller is not None:
                caller.error = None  # `discard` has set it, and the caller must get the error only once
            raise error

    async def store_or_discard(self, file: OpenFile) -> OSError | None:
        """Store a file. If that fails, discard its changes, and return the error."""
        try:
            await self._store(file)
        except OSError as error:
            self.discard(file, error)
            return error
        return None

    async def _store(self, file: OpenFile) -> None:
        place = file.place  # a successful store sets `file.place` to None
        for _ in range(RACES_MAX):
            try:
                await file.store()
                break
            except FileExistsError:
                await self._adopt(file)
            except OSError as error:
                if error.errno != errno.ESTALE or not await self._rebase_holder(file):
                    raise
        else:
            raise stale(file.node)
        if place is not None and file.place is None and self.new_files.get(place) is file:
            del self.new_files[place]

    async def _rebase_holder(self, file: OpenFile) -> bool:
        """Let a locked file get past an `O_TRUNC` that came without the lock. Return whether to store it again."""
        locks = () if self.options.has_local_locks else self.held_locks.on(file.stat.id)
        is_holder = any((each.kind, each.start, each.end) == ("exclusive", 0, LOCK_END) for each in locks)
        if not is_holder or file.change != "rewrite":
            return False
        newest = (await self.answers.ask(file.node, "")).found.stat
        if newest is None:
            return False
        if not newest.size:
            await file.rebase_on_empty(newest)
        elif all(each.has_only_emptied for each in file.descriptors if each.has_changes):
            file.discard()  # the `O_TRUNC` is the holder's own, and the other version came after it
        else:
            return False
        return True

    async def _adopt(self, file: OpenFile) -> None:
        """Let a new file without bytes become the file that another client has made first, as two `touch` need.

        The caller stores the file again, which sends nothing unless the name is free by now.
        """
        folder = file.node.parent
        assert file.place is not None, "only a new file finds its name taken"
        assert folder is not None, "a file is in a folder"
        if file.size:
            raise stale(file.node)
        stat = (await self.answers.ask(folder, file.place.name)).found.stat
        if stat is None:
            return
        if stat.kind != "file" or stat.special:
            raise stale(file.node)
        is_allowed = file.settings.owner in (0, stat.owner) or stat.mode & OPEN_TO_ALL == OPEN_TO_ALL
        if self.options.allows_others and not is_allowed:  # the kernel has checked no mode of that file
            raise stale(file.node)
        self._unlist(file)
        self._open.setdefault(stat.id, []).append(file)
        self._locks.setdefault(stat.id, file.lock)
        for descriptor in file.descriptors:
            self.nodes.change_id(descriptor.node, stat.id)
        file.place = None
        file.stat = stat
        file.discard()

    def discard(self, file: OpenFile, error: OSError) -> None:
        """Discard the changes of a file, and give the error to all descriptors that have made them."""
        self.remote.say(f"{file.node}: the changes are discarded: {error.strerror}")
        for descriptor in file.descriptors:
            if descriptor.has_changes:
                descriptor.error = error
                descriptor.is_broken = file.change == "rewrite"
                descriptor.has_changes = False
        self._forget_place(file)
        file.discard()

    async def move(self, descriptor: Descriptor, file: OpenFile) -> None:
        """Move a descriptor to a later version of its file, as a lock does. The caller holds the file's lock."""
        old = descriptor.file
        must_close = self._detach(descriptor)
        descriptor.file = file
        self._attach(descriptor)
        if must_close:
            await old.close()

    def in_background(self, work: Coroutine[Any, Any, None]) -> None:
        """Run work for which no program waits. The end of the mount waits for it."""
        task = asyncio.create_task(work)
        self._background.add(task)
        task.add_done_callback(self._background.discard)

    # --- content
    async def read(self, handle: int, offset: int, size: int) -> bytes:
        """Return up to `size` bytes from `offset` on. A read that reaches the end looks for appends."""
        descriptor = self.descriptors[handle]
        file = descriptor.file
        reaches_end = offset + size > file.size and file.change is None
        if offset >= file.size and file.change is None:
            await self.catch_up(file)
        elif reaches_end or time.monotonic() - file.checked_s > CHECK_S:
            with suppress(OSError):  # the bytes may be at hand, and a restore is noted all the same
                await self.catch_up(file)
        content = await self._read(descriptor, offset, size)
        if descriptor.is_displaced:  # only now, since that may happen during the read
            raise stale(descriptor.node)
        return content

    async def read_for_cache(self, descriptor: Descriptor, offset: int, size: int) -> bytes:
        """Read for the kernel's cache. The kernel knows the size, so this does not look for appends."""
        return await self._read(descriptor, offset, size)

    async def displace_others(self, descriptor: Descriptor) -> None:
        """Move all readers of a split node to the version of a descriptor, if that is the newest and all may go."""
        others = [each for each in descriptor.node.descriptors if each.may_read and each.file is not descriptor.file]
        if descriptor.file is descriptor.node.file and all(each.may_be_displaced for each in others):
            await self.displace(others)

    async def displace(self, descriptors: Iterable[Descriptor]) -> None:
        """Move unchanged descriptors to the newest version of their node. They get ESTALE until their next lock."""
        for each in descriptors:
            async with each.file.lock:
                newest = each.node.file
                if newest not in (None, each.file) and each.file.change is None and each in each.node.descriptors:
                    assert newest is not None, "the node is open"
                    each.is_displaced = True
                    await self.move(each, newest)

    async def seek(self, handle: int, offset: int, *, wants_hole: bool) -> int:
        """Return the offset of the next hole or of the next data, as lseek(2) does with `SEEK_HOLE` or `SEEK_DATA`."""
        file = self.descriptors[handle].file
        self.remote.check_era(file.era, file.node)
        if file.change is None:
            await self.catch_up(file)
        return await file.seek(offset, wants_hole=wants_hole)

    def refuse_split(self, node: Node, call: str) -> OSError:
        """Print why a call on a split node fails, and return its error."""
        self.remote.say(
            f"{node}: {call} has failed, since two versions of this file are open at once. The mount loaded "
            "the newer version when a program locked the file, while the older version was still open"
        )
        return refusal(errno.ESTALE, node)

    async def _read(self, descriptor: Descriptor, offset: int, size: int) -> bytes:
        file = descriptor.file
        self.remote.check_era(file.era, file.node)
        if file.change == "append" and file.has_name and offset + size > file.stat.size:
            await self._store_appends(file)
        return await descriptor.file.read(descriptor, offset, size)

    async def catch_up(self, file: OpenFile, *, is_in_walk: bool = False) -> None:
        """Ask for the settings of an open file, and for what others have appended."""
        if file.is_storing and file.change != "rewrite":
            async with file.lock:  # an answer during the store could not be used
                pass
        is_only_ours = file.place is not None or (file.reservation is not None and file.change is not None)
        if file.has_name and not is_only_ours:
            await self.take(file, await self.answers.find(file.node, "", is_in_walk=is_in_walk))

    async def take(self, file: OpenFile, seen: Seen) -> None:
        """Bring an open file up to an answer about it."""
        if file.note(seen):
            async with file.lock:
                if file.descriptors and seen.found.stat is not None and not file.is_newer_than(seen):
                    await file.follow(seen.found.stat)

    async def write(
        self, handle: int, content: bytes | memoryview, offset: int | None, thread: int = 0, *, goes_on: bool = False
    ) -> int:
        """Write at `offset`, or with None at the end, as `O_APPEND` does. Return the size that the file had before.

        `goes_on`: the kernel may have cut a longer append here, and nothing may be stored before the next piece.
        """
        descriptor = self.descriptors[handle]
        size_before = 0
        if offset is None:
            size_before = self.cut_writes.resume(descriptor)
        elif descriptor.file.change != "rewrite":
            await self._before_rewrite(descriptor.file)
        lock = descriptor.file.lock
        if not size_before:
            await lock.acquire()
        old_size = descriptor.file.size
        try:
            await self._write(descriptor, content, offset, thread)
        except BaseException:
            lock.release()
            raise
        if goes_on:
            self.cut_writes.pause(descriptor, size_before + len(content), thread)
        else:
            lock.release()
        return old_size

    async def _write(
        self, descriptor: Descriptor, content: bytes | memoryview, offset: int | None, thread: int
    ) -> None:
        file = self._changeable(descriptor)
        if descriptor.is_displaced and offset is not None:
            raise stale(descriptor.node)
        try:
            await file.write(content, offset)
        except OSError as error:
            if file.has_name and error.errno != errno.EFBIG:  # or `close` would store a part
                self.discard(file, error)
            raise
        descriptor.has_changes = True
        descriptor.has_only_emptied = False
        descriptor.is_closed = False
        descriptor.last_writer = thread
        node = descriptor.node
        start = node.size if offset is None else offset  # the kernel does not count the appends of others
        node.size = max(node.size, start + len(content))
        if offset is None and file not in self._append_timers:
            self._append_timers[file] = asyncio.get_running_loop().call_later(APPEND_DELAY_S, self._on_timer, file)

    async def write_pages(self, handle: int, content: bytes | memoryview, offset: int) -> None:
        """Take pages that a program has changed in a shared mapping (`pages.py`). They never make the file longer.

        The kernel names any descriptor that has mapped the node, and tells of a failure only at the next `msync` or
        `close`, if one comes. So the change counts for all such descriptors, and a failure is printed.
        """
        descriptor = self.descriptors[handle]
        if descriptor.is_broken:
            descriptor.raise_error()
        node = descriptor.node
        writers = [each for each in node.page_writers if each.file is descriptor.file]
        writers = [each for each in writers if each is descriptor or not each.has_only_emptied]
        with suppress(OSError):  # the servers may be back for the store
            await self._before_rewrite(descriptor.file)
        try:
            async with descriptor.file.lock:
                if node.has_other_pages or descriptor.file is not node.file:
                    raise stale(node)
                file = self._changeable(descriptor)
                kept = memoryview(content)[: max(0, file.size - offset)]
                parts = node.pages.trusted_parts(kept, offset)
                for start, end in parts:
                    await file.write(kept[start - offset : end - offset], start)
                for each in writers:
                    each.has_changes = each.has_changes or bool(parts)
                    each.has_late_pages = True
                    each.has_only_emptied = False
        except OSError as error:
            async with descriptor.file.lock:
                if not descriptor.is_broken:  # else the first of many pages in flight has done that
                    self._lose_pages(descriptor.file, writers, error)
            raise

    def _lose_pages(self, file: OpenFile, writers: list[Descriptor], error: OSError) -> None:
        """Fail all further changes by descriptors that have lost a page, so that no part of their work is stored."""
        if file.has_name:
            self.discard(file, error)
        else:
            self.remote.say(f"{file.node}: a write to its memory mapping is lost: {error.strerror}")
        for each in writers:
            each.error = error
            each.is_broken = True
            each.has_late_pages = False  # the kernel itself reports a page that was refused

    def _on_last_piece(self, descriptor: Descriptor) -> None:
        """Store a synchronous write that has had the size of a piece by chance, and so was not stored at once."""
        if descriptor.is_synchronous:
            self.in_background(self._store_changes_of(descriptor))

    async def _store_changes_of(self, descriptor: Descriptor) -> None:
        async with descriptor.file.lock:
            if descriptor.has_changes:
                await self.store_or_discard(descriptor.file)

    async def truncate(self, handle: int, size: int) -> None:
        """Set the size of an open file, as ftruncate(2) does."""
        descriptor = self.descriptors[handle]
        if size:
            await self._before_rewrite(descriptor.file)
        async with descriptor.file.lock:
            file = self._changeable(descriptor)
            if descriptor.is_displaced:
                raise stale(descriptor.node)
            was_unchanged = file.change is None
            try:
                await file.truncate(size)
            except OSError:
                if was_unchanged:
                    file.discard()
                raise
            descriptor.has_changes = True
            descriptor.has_only_emptied = False
            descriptor.is_closed = False
            descriptor.node.size = descriptor.node.longest.file.size

    async def _before_rewrite(self, file: OpenFile) -> None:
        """Take in the appends of others, which would make the store fail."""
        if file.change != "rewrite" and file.reservation is None:
            await self.catch_up(file)

    def _changeable(self, descriptor: Descriptor) -> OpenFile:
        """Return the file of a descriptor, or raise why it cannot be changed."""
        descriptor.raise_error()
        self.remote.check_era(descriptor.file.era, descriptor.node)
        self.remote.guard(descriptor.file.era)  # raises if the mount has lost its locks
        return descriptor.file

    def _on_timer(self, file: OpenFile) -> None:
        del self._append_timers[file]
        self.in_background(self._store_appends(file))

    async def _store_appends(self, file: OpenFile) -> None:
        """Store what descriptors with `O_APPEND` have written, in whole writes. A failure goes to those descriptors."""
        async with file.lock:
            writers = [each for each in file.descriptors if each.has_changes]
            if file.change == "append" or (writers and all(each.appends for each in writers)):
                await self.store_or_discard(file)


@asynccontextmanager
async def locked(files: Iterable[OpenFile]) -> AsyncIterator[None]:
    """Hold the locks of several files. All callers take them in the same order, so none waits in a circle."""
    async with AsyncExitStack() as stack:
        for lock in sorted({file.lock for file in files}, key=id):
            await stack.enter_async_context(lock)
        yield
