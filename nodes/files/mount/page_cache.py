"""Keeps the kernel's page cache in step with the open files, so that `read`, `write` and mappings agree.

A descriptor is *direct* or *cached* from its `open` on. A direct one passes each `read` and `write` to the mount, which
is fast, keeps appends whole, and lets each reader have its own version. But it does harm beside a writable mapping:

- A direct read into a mapping pins the pages, and fills them later. If the kernel drops them in between, the bytes are
  lost without an error. The kernel drops all pages at each `mmap` of a direct descriptor.
- A direct write goes past a page that a mapping may change, and that then comes back with the old bytes.

So a descriptor that can carry a writable mapping is cached, and so are those that open beside it (`_needs_cache`). The
kernel then writes through its pages, as it does for JuiceFS. A direct read into a mapping is refused. Nothing drops
pages that need not go: no `open`, and no new mtime (`for_kernel`). If a page may have missed a write, the mount leaves
the bytes of that write out of the page until the kernel has dropped it (`pages.py`).

The kernel asks for the attributes before each cached `read`. At that moment the mount looks for appends, and checks
that the cache has the reader's version. After a lock has split a node, the cache has the newest version, and a cached
reader of an older one borrows it for a *turn*. The mount cannot see a `read` end: it takes the thread's next request
for that, or a pause. A mapping does not ask, so no turn is given while a process may use a mapping under a lock.

To drop a page, the kernel waits for its reads and writes of that page. So all drops run in threads, and a request that
holds pages never waits for a drop without a limit. Read `_needs_cache`, `before_read` and `collect` first.
"""

from __future__ import annotations

import asyncio
import errno
import os
import time
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from typing import Any
from weakref import WeakValueDictionary

from msgspec.structs import replace

from zactor.system.mounts import O_DIRECT, parent_of, process_of

from ..operations import Stat
from .extents import Extents
from .filesystem import CHECK_S, MountedFiles
from .mappings import fills_mapping, has_writable_mapping, is_mapped
from .names import Shown
from .nodes import Node
from .open_file import Descriptor, OpenFile, stale
from .pages import MissedWrite
from .protocol import KernelChannel

READ_GAP_S = 1.0
"""Seconds after which a cached `read` that has sent no further request is over, also on a busy computer."""

UNLOCK_S = 2.0
"""Seconds for which the reader of an older version waits until no lock is held on the newest one."""

MAPPED_S = 20.0
"""The same if the holder has a mapping. That wait ends with an error, so it is longer than most transactions."""

POLL_S = 0.002
"""Seconds between two looks of a request that waits for a turn."""

LOOK_S = 0.002
"""Seconds within which a cached reader does not ask for appends again. No append is stored and told of so fast."""

HELD_PAGE_S = 2.0
"""Seconds for which a cached write waits for a drop. The drop cannot end before the write if the write holds a page."""

READS_MAX = 4_096
"""The number of noted reads at which those that are over are forgotten."""


class _CachedRead:
    """A `read` through the cache that may still be in progress."""

    def __init__(self, descriptor: Descriptor) -> None:
        self.descriptor = descriptor
        self.node = descriptor.node
        self.file = descriptor.file
        self.requests = 0  # for pages, which have no answer yet
        self.heard_s = time.monotonic()

    @property
    def may_go_on(self) -> bool:
        return self.requests > 0 or time.monotonic() - self.heard_s < READ_GAP_S


class PageCache:
    """The kernel's cache of all nodes of one mount. `is_holder` tells whether a lock is held through a descriptor."""

    def __init__(self, channel: KernelChannel, files: MountedFiles, is_holder: Callable[[Descriptor], bool]) -> None:
        self.has_shared_mappings = False  # the kernel allows them; without them each descriptor is direct
        self.reads: dict[int | Descriptor, _CachedRead] = {}
        """By thread, or by descriptor if the thread is unknown. The thread's next request but for pages removes it."""
        self._channel = channel
        self._files = files
        self._is_holder = is_holder
        self._mappable: set[Descriptor] = set()  # the descriptors that can carry a writable mapping
        self._turns: WeakValueDictionary[Node, asyncio.Lock] = WeakValueDictionary()
        self._last_reads: WeakValueDictionary[Node, asyncio.Lock] = WeakValueDictionary()  # of pages at the end
        self._drops: dict[asyncio.Task[None], Node] = {}  # those for which no request waits to the end
        self._lent: dict[Node, asyncio.TimerHandle] = {}

    # --- opening and closing
    async def open(self, descriptor: Descriptor, flags: int) -> None:
        """Make a new descriptor direct or cached, and drop the pages that an earlier `open` has left."""
        node = descriptor.node
        if self.has_shared_mappings:
            descriptor.is_cached = not flags & (os.O_APPEND | O_DIRECT) and await self._needs_cache(descriptor)
            if descriptor.may_map:
                self._mappable.add(descriptor)
        if node.pages.are_outdated:
            async with self._turn_of(node):  # so that a second `open` drops nothing that the first one uses
                if node.pages.are_outdated:
                    await self._drop_all(node)

    async def _needs_cache(self, descriptor: Descriptor) -> bool:
        """Return whether a new descriptor may meet a writable mapping, of its own file or as the target of a read.

        Beside a writer that takes locks and has no writable mapping, as a database, a reader is direct. So it keeps
        its version without ever waiting for a turn.
        """
        if descriptor.may_map or not self._mappable:
            return descriptor.may_map
        siblings = [each for each in descriptor.node.descriptors if each.may_map]
        if siblings:
            is_beside_locks = descriptor.may_read and any(each.follows_locks for each in siblings)
            return not is_beside_locks or await has_writable_mapping(descriptor.node)
        if not descriptor.may_read:
            return False
        targets = [each for each in self._mappable if each.file.size]
        owners = {each.opener for each in targets if each.node.pages.has_faults or not each.follows_locks}
        return bool(owners) and (descriptor.opener in owners or parent_of(descriptor.opener) in owners)

    async def check_direct_read(self, descriptor: Descriptor, size: int, thread: int) -> None:
        """Refuse a direct `read` into a mapping of a file of this mount."""
        ids = {
            each.node.id
            for each in self._mappable
            # An open database of another process must not cost each read a search.
            if each.node.pages.has_faults or (each.node.pages.may_exist and each.opener == descriptor.opener)
        }
        if ids and await fills_mapping(thread, size, ids):
            text = (
                "a direct read into a memory-mapped file could lose bytes; open the mapped file first, at its full "
                "size, and then this file, without O_APPEND or O_DIRECT"
            )
            self._files.remote.say(f"{descriptor.node}: {text}")
            raise OSError(errno.EINVAL, text)

    def close(self, descriptor: Descriptor) -> None:
        """Forget a descriptor that was released. The pages go if they have a version that has gone with it."""
        self._mappable.discard(descriptor)
        node = descriptor.node
        if node.descriptors and all(each.file is not node.pages.version for each in node.descriptors):
            self._in_background(node, self.refresh(node))

    async def stop(self) -> None:
        """Wait for the drops in progress, and begin no more."""
        for timer in self._lent.values():
            timer.cancel()
        await self.settle()

    # --- attributes
    def for_kernel(self, shown: Shown) -> Stat:
        """Return attributes for an answer that no program sees. A new mtime would make the kernel drop all pages."""
        node = shown.node
        if not node.uses_pages:
            node.mtime_ns = shown.stat.mtime_ns
        return shown.stat if shown.stat.mtime_ns == node.mtime_ns else replace(shown.stat, mtime_ns=node.mtime_ns)

    def before_stat(self, shown: Shown, before: Stat) -> None:
        """Let the kernel pass attributes on to a program, but believe them only if it needs them itself."""
        node = shown.node
        stat = shown.stat
        has_other_rights = (stat.mode, stat.owner, stat.group) != (before.mode, before.owner, before.group)
        if node.is_split:
            is_hidden = stat.size < node.longest.file.size
        else:
            is_needed = node.pages.has_grown or has_other_rights
            is_hidden = stat.mtime_ns != node.mtime_ns and node.uses_pages and not is_needed
        if is_hidden:
            self._channel.outdate_attributes(node.number)
        else:
            node.mtime_ns = stat.mtime_ns

    # --- reading
    async def before_read(self, descriptor: Descriptor, thread: int) -> None:
        """Make the cache right for a `read` of a cached descriptor, or for a seek from its end."""
        file = descriptor.file
        node = descriptor.node
        self.reads.pop(descriptor, None)
        if file.change is None and self._must_look_for_appends(descriptor):
            with suppress(OSError):  # the bytes may be at hand, and a restore is noted all the same
                await self._files.catch_up(file)
        self._files.remote.check_era(file.era, node)
        if node.pages.ends and descriptor.file.size == node.size:  # else the answer makes the kernel drop all pages
            self._drop_passed_ends(node, descriptor.file.size)
        if self._drops:
            await self.settle(node)
        if not descriptor.is_displaced:
            if descriptor.file is not node.file:
                await self._borrow(descriptor)
            elif node.has_other_pages or node in self._turns:
                await self.show_newest(node)
        if descriptor.is_displaced:
            raise stale(node)
        descriptor.read_s = time.monotonic()
        if len(self.reads) >= READS_MAX:
            self.reads = {key: read for key, read in self.reads.items() if read.may_go_on}
        self.reads[thread or descriptor] = _CachedRead(descriptor)

    def continue_read(self, descriptor: Descriptor, thread: int) -> bool:
        """Begin a thread's next cached `read` of the same file, if `before_read` would find nothing to do.

        Return whether the read has begun. Each `read` comes by here, also if the kernel has all its pages.
        """
        read = self.reads.get(thread or descriptor)
        node = descriptor.node
        file = descriptor.file
        if read is None or read.descriptor is not descriptor or read.file is not file or descriptor.is_displaced:
            return False
        if self._drops or node in self._turns or node.pages.version is not file or node.has_other_pages:
            return False
        if file.era != self._files.remote.era or min(node.pages.ends, default=file.size) < file.size:
            return False
        if file.change is None and self._must_look_for_appends(descriptor):
            return False
        read.heard_s = descriptor.read_s = time.monotonic()
        return True

    def _must_look_for_appends(self, descriptor: Descriptor) -> bool:
        """Return whether to ask the servers before a cached `read`. The kernel does not say where that begins.

        The holder of a lock has just asked, and a reader that streams through a file is not at its end.
        """
        now_s = time.monotonic()
        age_s = now_s - descriptor.file.checked_s
        is_streaming = now_s - descriptor.read_s < LOOK_S and not descriptor.node.pages.have_end
        return age_s > (CHECK_S if is_streaming or self._is_holder(descriptor) else LOOK_S)

    async def read(self, handle: int, offset: int, size: int, thread: int) -> bytes:
        """Return the bytes for pages of the cache."""
        descriptor = self._files.descriptors[handle]
        node = descriptor.node
        pages = node.pages
        read = self.reads.get(thread or descriptor)
        if read is None or read.node is not node:
            read = _CachedRead(descriptor)
            pages.has_faults = True
        read.requests += 1
        try:
            if node.is_split or descriptor.is_displaced:
                descriptor = await self._choose_reader(descriptor, thread)
            if descriptor.file is not pages.version:
                pages.changes += 1
            pages.begin_read(offset, size)
            if offset + size <= descriptor.file.size:
                content = await self._files.read_for_cache(descriptor, offset, size)
            else:
                # A kernel that believes a larger size takes the first short answer for the end, and ignores the others.
                async with self._last_reads.setdefault(node, asyncio.Lock()):
                    content = await self._files.read_for_cache(descriptor, offset, size)
        finally:
            read.requests -= 1
            read.heard_s = descriptor.read_s = time.monotonic()
        pages.end_read(offset, len(content))
        pages.have_end = pages.have_end or offset + size >= descriptor.file.size
        return content

    async def _choose_reader(self, descriptor: Descriptor, thread: int) -> Descriptor:
        """Return the descriptor whose version fills pages of a split node. Raises ESTALE.

        An error would kill a program that has a mapping, so a mapping gets the newest version. `sendfile` and
        `copy_file_range` fail if they might give one reader the pages of another.
        """
        node = descriptor.node
        is_usable = not descriptor.is_displaced
        if is_usable and descriptor.is_cached and descriptor.file is node.pages.version:
            return descriptor
        if is_usable and descriptor.may_read and not node.has_mixed_readers:
            return descriptor
        descriptor.has_mapped = descriptor.has_mapped or await is_mapped(node, [thread])
        if descriptor.has_mapped:
            return next(each for each in reversed(node.descriptors) if each.may_read)
        await self._files.displace_others(descriptor)
        if node.has_mixed_readers or descriptor.is_displaced:
            raise self._files.refuse_split(node, "sendfile or copy_file_range")
        return descriptor

    # --- turns on a split node
    async def show_newest(self, node: Node) -> None:
        """Give the cache to the newest version of a node, if it has other bytes."""
        async with self._turn_of(node):
            if node.file is not None and node.has_other_pages:
                await self._switch(node, node.file)

    async def refresh(self, node: Node) -> None:
        """Give the cache to the newest version of a node, and make the kernel forget all that it knows of the node."""
        async with self._turn_of(node):
            if node.file is not None:
                await self._switch(node, node.file)

    @staticmethod
    def is_lent_to_others(node: Node, thread: int) -> bool:
        """Return whether the cache of a node has an older version, which is not that of a thread's process."""
        if not node.descriptors or node.pages.version is node.file:
            return False
        process = process_of(thread)
        return {each.file for each in node.descriptors if each.opener == process} != {node.pages.version}

    async def _borrow(self, descriptor: Descriptor) -> None:
        """Give the cache to the reader of an older version, or else displace that reader."""
        node = descriptor.node
        if node.pages.version is descriptor.file and not node.pages.are_outdated and node not in self._turns:
            return
        for limit_s in (UNLOCK_S, MAPPED_S - UNLOCK_S):
            if await self._await_turn(descriptor, time.monotonic() + limit_s):
                return
        await self._files.displace([descriptor])
        if descriptor.file is not node.file:  # it has changes, whose store will fail
            raise stale(node)
        descriptor.is_displaced = bool(descriptor.read_s)  # else it may as well have opened the file later
        await self.show_newest(node)

    async def _await_turn(self, descriptor: Descriptor, until_s: float) -> bool:
        """Try for a turn whenever no lock is held, and once more at the end. Return whether the descriptor has one."""
        while True:
            is_late = time.monotonic() > until_s
            if is_late or not self._is_locked_against(descriptor):
                async with self._turn_of(descriptor.node):
                    has_turn = await self._try_turn(descriptor, is_late=is_late)
                if has_turn or is_late:
                    return has_turn
            await asyncio.sleep(POLL_S)

    async def _try_turn(self, descriptor: Descriptor, *, is_late: bool) -> bool:
        """Let the cache have the version of a descriptor, unless a mapping may be in use. Return whether it has."""
        node = descriptor.node
        if node.pages.version is descriptor.file and not node.pages.are_outdated:
            return True  # and no notice is sent: the kernel would ignore the end that another reader has just found
        arrivals = node.pages.arrivals
        if node.page_writers and node.pages.may_exist:
            await self._drop_all(node)
        await self._await_reads(node, descriptor.file)
        if node.pages.arrivals != arrivals:
            return False
        if self._is_locked_against(descriptor):
            openers = [each.opener for each in node.descriptors if each.file is not descriptor.file]
            if not is_late or await is_mapped(node, openers):
                return False
        await self._switch(node, descriptor.file)
        self._take_back_later(node)
        return True

    def _is_locked_against(self, descriptor: Descriptor) -> bool:
        return any(self._is_holder(each) for each in descriptor.node.descriptors if each.file is not descriptor.file)

    def _take_back_later(self, node: Node) -> None:
        if node not in self._lent:
            self._lent[node] = asyncio.get_running_loop().call_later(READ_GAP_S, self._take_back, node)

    def _take_back(self, node: Node) -> None:
        """End a turn whose reader has paused, so that mappings show the newest version again."""
        del self._lent[node]
        if self._has_reads(node, node.file):
            self._take_back_later(node)
        else:
            self._in_background(node, self.show_newest(node))

    def _turn_of(self, node: Node) -> asyncio.Lock:
        return self._turns.setdefault(node, asyncio.Lock())

    def _has_reads(self, node: Node, but: OpenFile | None) -> bool:
        """Return whether a descriptor of a node may be in a `read` of another version than `but`."""
        versions = {each.file for each in node.descriptors} - {but}
        return any(read.node is node and read.file in versions and read.may_go_on for read in self.reads.values())

    async def _await_reads(self, node: Node, but: OpenFile) -> None:
        while self._has_reads(node, but):  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)

    async def _switch(self, node: Node, file: OpenFile) -> None:
        if node.pages.version is not file:
            await self._await_reads(node, file)
            node.pages.version = file
            node.pages.changes += 1
        await self._reload(node)

    async def after_unlock(self, node: Node) -> None:
        """Drop the pages and the size that the `sendfile` of a reader without locks would take for its own."""
        async with self._turn_of(node):
            behind = [each for each in node.descriptors if each.file is not node.file]
            strangers = [each for each in behind if each.may_read and not each.follows_locks]
            is_locked = any(self._is_holder(each) for each in node.descriptors)
            if strangers and not is_locked and node.pages.may_exist and not node.has_other_pages:
                longest = max(strangers, key=lambda each: each.file.size)
                is_longer = longest.file.size > node.descriptors[-1].file.size  # so the byte is in nobody's way
                last_byte = await longest.file.last_byte(longest) if is_longer else b""
                await self._drop_all(node, longest.file.size, last_byte)

    # --- writing
    def note_write_begins(self, node: Node) -> None:
        """Note that the kernel is about to put a write into its pages."""
        if node.pages.recent_reads.size:
            node.pages.recent_reads = Extents()

    async def after_cached_write(self, descriptor: Descriptor, start: int, end: int, old_size: int) -> None:
        """Make sure that the pages have a write that the kernel has put into them, and that the file has just got."""
        node = descriptor.node
        pages = node.pages
        pages.note_write(start, end, old_size)
        if descriptor.file is not pages.version:
            self.drop_write(node, start, end)
            return
        if pages.recent_reads.size:
            # The kernel fills a page before it sends the write. If it has dropped the page since, the page lacks it.
            if pages.may_be_dropped or pages.has_grown or not all(each.is_cached for each in node.descriptors):
                for first, last in pages.recent_reads.between(start, end):
                    self.drop_write(node, first, last)
            pages.recent_reads = Extents()
        if pages.ends:
            self._drop_passed_ends(node, start)
        self._drop_others(node, descriptor.file)
        await self.settle_file(descriptor.file, HELD_PAGE_S)

    async def after_direct_write(self, descriptor: Descriptor, start: int | None, size: int) -> None:
        """Drop the pages that lack a direct write, which the file has just got. `start` is None for an append."""
        node = descriptor.node
        if start is not None and node.pages.may_exist and descriptor.file is node.pages.version:
            self.drop_write(node, start, start + size)
        if node.descriptors != descriptor.file.descriptors:
            self._drop_others(node, descriptor.file)
            if node.is_split:  # the kernel takes the end of the write for the size of the node
                self._in_background(node, self._reload(node))
        if self._drops and not self._files.cut_writes.size_so_far(descriptor):  # a drop may wait for the next piece
            await self.settle_file(descriptor.file)

    async def after_truncation(self, node: Node, file: OpenFile) -> None:
        """Drop the pages of a file's other nodes. The kernel sends no page of this node before it has the answer."""
        self._drop_others(node, file)
        others = [each.node for each in file.descriptors if each.node is not node]
        if others:
            await self.settle(*others, limit_s=HELD_PAGE_S)

    async def write_pages(self, handle: int, content: memoryview, offset: int) -> None:
        """Take changed pages. A descriptor that has changed those of a later version than its own moves on to it."""
        descriptor = self._files.descriptors[handle]
        node = descriptor.node
        node.pages.arrivals += 1
        if node.is_split and not node.has_other_pages:
            behind = [each for each in node.descriptors if each.may_map and each.file is not node.file]
            mappers = [each for each in behind if each is descriptor or await is_mapped(node, [each.opener])]
            await self._files.displace(mappers)
        await self._files.write_pages(handle, content, offset)
        self._drop_others(node, descriptor.file)

    def _drop_others(self, node: Node, file: OpenFile) -> None:
        """Begin to refresh the other nodes of a file that has changed through `node`. Locks and renames make such."""
        if node.descriptors == file.descriptors:
            return
        for other in {each.node: None for each in file.descriptors}:
            if other is not node and other.pages.version is file:
                other.pages.changes += 1
                if other.has_readers:
                    self._in_background(other, self._reload(other))

    def drop_write(self, node: Node, start: int, end: int) -> None:
        """Begin to drop the pages of some bytes, and take none of these bytes from a mapping until then."""
        self._drop_missed(node, MissedWrite(start, end))

    def _drop_passed_ends(self, node: Node, size: int) -> None:
        for write in node.pages.take_passed_ends(size):
            self._drop_missed(node, write)

    def _drop_missed(self, node: Node, write: MissedWrite) -> None:
        pages = node.pages

        async def drop() -> None:
            try:
                await asyncio.to_thread(self._channel.drop, node.number, write.start, write.end - write.start)
            finally:
                pages.missed.remove(write)

        pages.missed.append(write)
        pages.may_be_dropped = True
        self._in_background(node, drop())

    # --- collecting and dropping
    async def collect(self, files: Iterable[OpenFile], *, but: Node | None = None) -> OSError | None:
        """Make the kernel send what programs have written into mappings of files. Return the error of a lost page.

        Each call that publishes or stores a file takes this step first. The caller holds no lock of a file. `but` is
        a node whose pages the kernel has just sent by itself.
        """
        first_error = None
        for node in {each.node: None for file in files for each in file.descriptors if each.node is not but}:
            writers = [each for each in node.page_writers if not each.is_broken]
            if node.page_writers and node.pages.may_exist:
                await self._drop_all(node)
            first_error = first_error or next((each.error for each in writers if each.is_broken), None)
        return first_error

    def after_request(self, node: Node) -> None:
        """Begin to drop pages that have changes which were discarded."""
        if node.has_readers and node not in self._drops.values() and node not in self._turns:
            self._in_background(node, self._reload(node))

    async def _reload(self, node: Node) -> None:
        """Make the kernel drop all pages of a node, and believe the size of the version that they will have."""
        if not node.descriptors:
            return
        longest = node.longest
        size = longest.file.size
        # The byte that tells the size must not get into a page that a program changes meanwhile.
        needs_size = size != node.size or node.pages.are_outdated or not node.page_writers
        try:
            last_byte = await longest.file.last_byte(longest) if size and needs_size else b""
        except OSError as error:
            if error.errno != errno.ESTALE:
                raise
            last_byte = b""  # the version is gone, and its next `read` says so; its discarded pages must still go
        node.size = size
        await self._drop_all(node, size, last_byte)

    async def _drop_all(self, node: Node, size: int = 0, last_byte: bytes = b"") -> None:
        pages = node.pages
        changes = pages.changes
        loads = pages.loads
        pages.may_be_dropped = True
        await asyncio.to_thread(self._channel.refresh, node.number, size, last_byte)
        pages.dropped_after = max(pages.dropped_after, changes)
        pages.emptied_after = max(pages.emptied_after, loads)

    async def settle(self, *nodes: Node, limit_s: float | None = None) -> None:
        """Wait for the drops that have begun: those of some nodes, or without nodes for all."""
        drops = [task for task, node in self._drops.items() if node in nodes or not nodes]
        if drops:
            await asyncio.wait(drops, timeout=limit_s)

    async def settle_file(self, file: OpenFile, limit_s: float | None = None) -> None:
        """Wait for the drops that have begun on the nodes of a file."""
        if self._drops and file.descriptors:
            await self.settle(*(each.node for each in file.descriptors), limit_s=limit_s)

    def _in_background(self, node: Node, work: Coroutine[Any, Any, None]) -> None:
        async def run() -> None:
            try:
                await work
            except OSError as error:
                self._files.remote.say(
                    f"{node}: cannot refresh the page cache, so a memory mapping of this file may show outdated "
                    f"data: {error.strerror}"
                )

        task = asyncio.create_task(run())
        self._drops[task] = node
        task.add_done_callback(self._drops.pop)
