"""A file that is open on a mount: a stored version, and the changes that wait on the local disk.

All descriptors that have opened the same version share one `OpenFile`, as they share a file of a local disk. Its
changes are in local files without names, so a mount that is killed leaves nothing of them.

    change     the local disk has                    `store`
    append     the bytes behind the version          appends them to the file, whichever version that has by then
    rewrite    the written bytes (`draft.py`)        lays them over the version, or raises ESTALE

After the store of a rewrite, `version` is still the earlier one, and the draft has what differs from it.

An open file moves on to a later version only if that has the same bytes and more (`Stat.origin`). Other clients may
append before this mount does, so the place of an append is known only once it is stored. Readers get it only then.

The caller holds `lock` during each method that changes something. So no write meets a store in progress.
"""

from __future__ import annotations

import asyncio
import errno
import heapq
import os
import time
from collections.abc import Awaitable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Literal

from msgspec.structs import replace

from ..clients.layout import with_marked_ends
from ..clients.source import Source
from ..messages import (
    FILE_SIZE_MAX,
    JOINED_SIZE_MAX,
    RANGES_MAX,
    READ_SIZE,
    AlreadyExists,
    NoRoom,
    NotAFolder,
    NotFound,
    OtherVersion,
)
from ..operations import SPANS_MAX, Guard, Place, SetSettings, Settings, Span, SpliceFile, Stat, StoreFile
from .draft import Draft
from .local_file import LocalBytes, LocalFile
from .nodes import Node
from .reading import ReadAhead, StoredVersion
from .remote import Remote, Seen, refusal
from .reservations import Reservation

SPARE_RANGES = 1_000
"""How far below its limit a store gets by rewriting the bytes between its spans, or between the ranges of the file."""

OUTDATED_SIZE_MAX = 64 << 20
"""The stored bytes after which a writer begins a new draft. That frees the local disk, and what its base keeps."""

HELD_SPANS_MAX = 1_000
"""The number of places in a stored draft after which a writer begins a new one, too."""

NO_SETTINGS = Settings()


class Descriptor:
    """One `open` of a file, with all its duplicates. `opener` is a thread of the process that has opened it."""

    def __init__(self, node: Node, file: OpenFile, opener: int, flags: int) -> None:
        self.node = node
        self.file = file
        self.opener = opener
        self.may_read = flags & os.O_ACCMODE != os.O_WRONLY
        self.may_write = flags & os.O_ACCMODE != os.O_RDONLY
        self.may_map = self.may_read and self.may_write  # it can carry a shared mapping that changes the file
        self.is_cached = False  # its reads and writes go through the kernel's cache (`page_cache.py`)
        self.read_s = 0.0  # when it has last read through that cache
        self.has_mapped = False  # its process was seen with a mapping of the file
        self.is_closed = False  # a `close` has stored its last write, so only mapped pages can follow
        self.appends = bool(flags & os.O_APPEND)
        self.has_changes = False  # it has made, cut or written the file since the last store
        self.has_only_emptied = False  # by `O_TRUNC`; it has neither written nor cut the file since
        self.lacks_lock = False  # its last request for a lock waits, or has failed
        self.follows_locks = False  # it has had a lock, or only holds a version for an `open`
        self.is_displaced = False  # it has lost its version to the kernel's cache, and gets ESTALE until its next lock
        self.has_late_pages = False  # the kernel has sent pages of a mapping since its last `close` or `fsync`
        self.is_synchronous = False  # its last write had `O_SYNC` or `O_DSYNC`
        self.last_writer: int | None = None  # a thread
        self.ahead: ReadAhead | None = None
        self.error: OSError | None = None  # why its changes were discarded
        self.is_broken = False  # `error` stays, since later writes would make a file with holes

    def assert_invariants(self) -> None:
        """Assert the rules that hold whenever the mount waits."""
        is_attached = self in self.file.descriptors
        assert is_attached == (self in self.node.descriptors), "a descriptor joins and leaves its file and node at once"
        assert self.error is not None or not self.is_broken, "a broken descriptor keeps its error"
        assert self.may_map or not self.has_late_pages, "only a descriptor that reads and writes has changed pages"
        assert not (self.appends and self.is_cached), "appends bypass the page cache, which would cut them"

    @property
    def is_locked_out(self) -> bool:
        """Whether it has emptied the file only on the way to a lock, as `exec 9> file; flock 9` does, and has none."""
        return self.has_only_emptied and self.lacks_lock

    @property
    def may_be_displaced(self) -> bool:
        """Whether it has no changes, and is likely to take a lock before it reads again, as those of databases are."""
        return self.file.change is None and (self.follows_locks or self.may_write)

    def raise_error(self) -> None:
        """Raise the error by which the descriptor has lost changes, if there is one."""
        error = self.error
        if not self.is_broken:
            self.error = None
        if error is not None:
            raise OSError(error.errno, error.strerror)


class OpenFile:
    """The file of `node`, based on the version `stat`. With a `place` it is new, and only this mount knows it yet."""

    def __init__(
        self, remote: Remote, folder: Path, node: Node, stat: Stat, lock: asyncio.Lock, place: Place | None = None
    ) -> None:
        self.node = node  # the latest one, which knows the name best
        self.era = node.era
        self.stat = stat
        self.lock = lock
        self.place = place
        self.has_name = True  # false once this mount has removed or replaced it
        self.is_gone = False  # another client has removed or replaced it
        self.change: Literal["append", "rewrite"] | None = None if place is None else "rewrite"
        self.size = stat.size
        self.settings = NO_SETTINGS  # which the next store sets
        self.version: StoredVersion | None = None  # opened only for those who need the stored bytes
        self.reservation: Reservation | None = None
        self.descriptors: list[Descriptor] = []
        self.is_storing = False
        self.checked_s = time.monotonic()  # when the servers last told of the file
        self._remote = remote
        self._folder = folder
        self._draft: Draft | None = None
        self._tail: LocalFile | None = None  # the bytes of an append
        self._outdated: list[StoredVersion] = []  # the bases of discarded drafts, until they can be released
        self._changed_ns = 0
        self._index = 0  # of the log, at which `stat` was the newest version
        self._changes = 0  # `Remote.changes` after this mount has last changed the stored file

    def assert_invariants(self) -> None:
        """Assert the rules that hold whenever the mount waits."""
        assert all(each.file is self for each in self.descriptors), "each descriptor of a file refers to that file"
        assert self.change is not None or self.size == self.stat.size, "an unchanged file has the size of its version"
        assert self.change != "append" or self._tail is not None, "an append has bytes on the local disk"
        assert self.change != "append" or self.size >= self.stat.size, "an append never shortens a file"
        assert self.change != "rewrite" or self._tail is None, "the draft of a rewrite has taken over the appends"
        assert self.lock.locked() or not self.is_storing, "a file is stored only under its lock"
        if self._draft is not None:
            assert self._draft.dirty.size <= self._draft.held.size, "a draft holds all bytes that it has to store"
            assert self.change == "rewrite" or not self._draft.dirty.size or self.lock.locked(), "no write is forgotten"

    @property
    def status(self) -> Stat:
        """The file as its descriptors see it."""
        if self.change is None and self.settings is NO_SETTINGS:  # by identity: `set_later` makes a new object
            return self.stat
        given = {name: getattr(self.settings, name) for name in Settings.__struct_fields__}
        shown = {name: value for name, value in given.items() if value is not None}
        return replace(self.stat, size=self.size, ctime_ns=self._ctime_ns, hole_size=self._hole_size, **shown)

    @property
    def _hole_size(self) -> int:
        """The bytes in holes of a file with changes. This may be too few, which only makes programs read more."""
        draft = self._draft
        if draft is None or self.change != "rewrite":
            return self.stat.hole_size
        return max(0, self.size - draft.dirty.size - min(draft.kept_size, self.stat.size - self.stat.hole_size))

    @property
    def _ctime_ns(self) -> int:
        """The ctime of a file with changes. The store keeps it, since git notes what fstat(2) shows before `close`."""
        return max(self._changed_ns, self.stat.ctime_ns + 1)

    @property
    def _settings_to_store(self) -> Settings:
        return replace(self.settings, ctime_ns=self._ctime_ns)

    @property
    def has_readers(self) -> bool:
        """Whether a descriptor may need the stored bytes."""
        return any(each.may_read or not each.appends for each in self.descriptors)

    @property
    def may_have_changes(self) -> bool:
        """Whether there is something to store, or a mapping may have something."""
        return bool(self.change or self.reservation) or any(each.may_map for each in self.descriptors)

    # --- later versions
    def is_newer_than(self, seen: Seen) -> bool:
        """Return whether an answer about the file may be from before this version."""
        return self.is_storing or self._changes > seen.changes or self._index > seen.found.index

    def leads_to(self, stat: Stat) -> bool:
        """Return whether the descriptors may go on with a version: the same, or one that none can tell from appends."""
        if stat.inode == self.stat.inode:
            return True
        return self.change != "rewrite" and (stat.origin == self.stat.origin or not self.has_readers)

    def note(self, seen: Seen) -> bool:
        """Take the settings from an answer about the file. Return whether `follow` has work."""
        stat = seen.found.stat
        self.checked_s = time.monotonic()
        if self.place is not None or self.is_newer_than(seen):
            return False
        if stat is None:
            self.is_gone = True
            return False
        is_current = self.leads_to(stat)
        if is_current:  # else an answer that has been under way would take this outdated version for a later one
            self._index = seen.found.index
        self._take_settings(stat)
        return is_current and stat.inode != self.stat.inode

    def note_change(self, stat: Stat) -> None:
        """Take the settings from the outcome of a change that this mount has made."""
        self._changes = self._remote.changes
        self._take_settings(stat)

    def _take_settings(self, stat: Stat) -> None:
        if stat.inode == self.stat.inode:
            self.stat = stat
        else:
            # These belong to the file. Size and inode stay those of the open version.
            self.stat = replace(
                self.stat, mode=stat.mode, owner=stat.owner, group=stat.group, links=stat.links, xattrs=stat.xattrs
            )

    async def follow(self, stat: Stat) -> None:
        """Move on to a later version, if this one `leads_to` it. If that has gone already, stay."""
        later = await self._open_later(stat)
        if later is not None:
            await self.move_to(*later)

    async def _open_later(self, stat: Stat) -> tuple[Stat, StoredVersion | None] | None:
        """Return the version to go on with, which is `stat` or a later one, and its content if that is needed."""
        if stat.inode == self.stat.inode or not self.leads_to(stat):
            return None
        if not self.has_readers:
            return stat, None
        with suppress(FileNotFoundError):
            version = await StoredVersion.open(self._remote, self.node, self.stat.id)
            if self.leads_to(version.stat):
                return version.stat, version
            await version.close()
        return None

    async def move_to(self, stat: Stat, version: StoredVersion | None) -> None:
        """Go on with this version or one that it `leads_to`. Appends that wait stay behind the new end."""
        unneeded = version
        if stat.inode != self.stat.inode:
            if stat.origin != self.stat.origin:  # only appenders are left, but an earlier reader may have left pages
                self._outdate_pages()
            self.size += stat.size - self.stat.size
            self._drop_draft()
            unneeded = self.version
            self.version = version
        elif self.version is None:
            unneeded = None
            self.version = version
        self.stat = stat
        if unneeded is not None:
            await unneeded.close()

    @property
    def _lacks_base(self) -> bool:
        """Whether some bytes are only in a version that is not open."""
        return self.version is None and (self.stat.size if self._draft is None else self._draft.base_size) > 0

    async def need_content(self) -> None:
        """Open the stored version, unless its bytes are at hand. Raises ESTALE if that version has gone."""
        if self._lacks_base and not await self._renew_base():
            raise self._stale()

    async def _renew_base(self) -> bool:
        """Open the version `stat` in the place of an earlier one. Return False if it has gone."""
        earlier = self.version
        if earlier is None or earlier.stat.inode != self.stat.inode:
            try:
                self.version = await StoredVersion.open(self._remote, self.node, self.stat.id, self.stat.inode)
            except FileNotFoundError:
                return False
            if earlier is not None:
                await earlier.close()
        while self._outdated:
            await self._outdated.pop().close()
        return True

    # --- reading
    async def read(self, descriptor: Descriptor, start: int, size: int) -> bytes:
        """Return up to `size` bytes from `start` on, with the changes that are not stored yet. Needs no lock."""
        while self._lacks_base and start < self.stat.size:
            async with self.lock:
                await self.need_content()
        border = self.size if self.change == "rewrite" else self.stat.size
        end = min(start + size, border)
        if self._tail is not None and not self.has_name and start + size > border and self.size > max(start, border):
            tail = await self._tail.read([(max(start - border, 0), min(start + size, self.size) - border)])
            return await self.read(descriptor, start, end - start) + tail if start < end else tail
        if start >= end:
            return b""
        version = self.version
        try:
            return await self._read_below(descriptor, start, end)
        except OSError as error:
            if self.version is version and not await self._replace_lost_base(error):
                raise
        return await self.read(descriptor, start, size)  # the version was released for a later one meanwhile

    async def _read_below(self, descriptor: Descriptor, start: int, end: int) -> bytes:
        """Return bytes of the draft and of its base. All that may change meanwhile is taken before the first wait."""
        draft = self._draft
        missing = [(start, end)] if draft is None else draft.missing(start, end)
        if draft is not None and not missing:
            return await draft.read(start, end)
        version = self.version
        assert version is not None, "`read` has opened it"
        if descriptor.ahead is None or descriptor.ahead.version is not version:
            descriptor.ahead = ReadAhead(version)
        if draft is None or missing == [(start, end)]:
            return await descriptor.ahead.read(start, end)
        ahead = descriptor.ahead
        content = bytearray(await draft.read(start, end))
        base_start, _ = missing[0]
        _, base_end = missing[-1]
        base = await ahead.read(base_start, base_end)
        for first, last in missing:
            content[first - start : last - start] = base[first - base_start : last - base_start]
        return bytes(content)

    async def _replace_lost_base(self, error: OSError) -> bool:
        """Return whether a read may go on with `stat`, if the pin on an earlier version has ended with the session."""
        if error.errno != errno.ESTALE or self.version is None or self.version.stat.inode == self.stat.inode:
            return False
        async with self.lock:
            return await self._renew_base()

    async def seek(self, start: int, *, wants_hole: bool) -> int:
        """Return where the next hole begins from `start` on, or the next bytes that are in no hole. Raises ENXIO."""
        async with self.lock:
            await self.need_content()
        if start >= self.size:
            raise refusal(errno.ENXIO, self.node)
        draft = self._draft
        stored: list[Iterable[tuple[int, int]]] = []
        if self.version is not None:
            stored.append(self.version.without_holes(start, self.stat.size if draft is None else draft.base_size))
        if draft is not None:
            stored.append(draft.held.between(start, self.size))
        if self._tail is not None:
            stored.append([(max(start, self.stat.size), self.size)])
        for first, last in heapq.merge(*stored):
            if not wants_hole:
                return first
            if first > start:
                break
            start = max(start, last)
        if not wants_hole:
            raise refusal(errno.ENXIO, self.node)
        return start

    async def last_byte(self, descriptor: Descriptor) -> bytes:
        """Return the last byte of a file that is not empty, also of an append that waits."""
        tail_size = self.size - self.stat.size
        if self._tail is not None and tail_size:
            return await self._tail.read([(tail_size - 1, tail_size)])
        return await self.read(descriptor, self.size - 1, 1)

    # --- changing the draft
    async def write(self, content: bytes | memoryview, offset: int | None) -> None:
        """Write at `offset`, or with None at the end."""
        start = self.size if offset is None else offset
        self._check_size(start + len(content))
        if offset is None and self.size == self.stat.size == 0 and self.place is None and self.reservation is None:
            self.discard()  # an empty log that was emptied stays the same for those who follow it
        if offset is None and self.change != "rewrite":
            self._tail = self._tail or LocalFile(self._folder)
            await self._tail.write(content, start - self.stat.size)
            self.change = "append"
        else:
            draft = self._draft if self.change == "rewrite" else None
            if draft is None:
                draft = await self._begin_rewrite(self.size)
            if len(draft.dirty) >= SPANS_MAX:
                await self._make_dirty(draft, draft.dirty.smallest_gaps(SPARE_RANGES))
            await draft.write(content, start)
        self.size = max(self.size, start + len(content))
        self._set_time()

    async def truncate(self, size: int) -> None:
        """Cut the file, or let it grow by a hole."""
        self._check_size(size)
        draft = await self._begin_rewrite(size)
        await draft.truncate(size)
        self.size = size
        self._set_time()

    def _set_time(self) -> None:
        self._changed_ns = time.time_ns()
        self.settings = replace(self.settings, mtime_ns=self._changed_ns)

    def set_later(self, settings: Settings) -> None:
        """Show settings at once, and leave them to the next store."""
        given = {name: getattr(settings, name) for name in Settings.__struct_fields__}
        self.settings = replace(self.settings, **{name: value for name, value in given.items() if value is not None})
        self._changed_ns = time.time_ns()

    def _check_size(self, size: int) -> None:
        if size > FILE_SIZE_MAX:
            raise refusal(errno.EFBIG, self.node)

    async def _begin_rewrite(self, kept_size: int) -> Draft:
        """Return the draft, which takes over the appends that wait within the first `kept_size` bytes of the file."""
        draft = self._draft
        if draft is not None and self.change is None and kept_size:
            is_worn = draft.outdated_size >= OUTDATED_SIZE_MAX or len(draft.held) >= HELD_SPANS_MAX
            if is_worn and await self._renew_base():
                self._drop_draft()
        if self._draft is None:
            if kept_size:
                await self.need_content()
            self._draft = Draft(self._folder, self.stat.size)
        if self._tail is not None:
            try:
                for start in range(self.stat.size, min(kept_size, self.size), READ_SIZE):
                    end = min(start + READ_SIZE, self.size)
                    content = await self._tail.read([(start - self.stat.size, end - self.stat.size)])
                    await self._draft.write(content, start)
            except OSError:
                await self._draft.truncate(self.stat.size)  # the appends still wait
                raise
            self._tail = _closed(self._tail)
        self.change = "rewrite"
        return self._draft

    async def _make_dirty(self, draft: Draft, intervals: Iterable[tuple[int, int]]) -> None:
        """Let the next store send these bytes, too. Those that the draft does not hold are fetched."""
        ahead = None
        for start, end in intervals:
            for first, last in draft.missing(start, end):
                if ahead is None:
                    if not await self._renew_base() and self.version is None:
                        raise self._stale()
                    assert self.version is not None, "the version `stat`, or an earlier one, is open"
                    ahead = ReadAhead(self.version)
                for at in range(first, last, READ_SIZE):
                    await draft.write(await ahead.read(at, min(at + READ_SIZE, last)), at)
            draft.make_dirty(start, end)

    async def rebase_on_empty(self, empty: Stat) -> None:
        """Let the next store of a rewrite replace this later, empty version. That store sends all bytes."""
        draft = await self._begin_rewrite(self.size)
        await self._make_dirty(draft, [(0, self.size)])
        draft.base_size = 0
        draft.kept_size = 0
        self.stat = empty

    # --- storing
    async def store(self) -> None:
        """Make the changes a new version. A file without a name keeps them to itself.

        Raises `FileExistsError` if the name of a new file is taken.
        """
        if self.change is not None and self.has_name:
            self.is_storing = True
            try:
                await (self._append() if self.change == "append" else self._replace())
            finally:
                self.is_storing = False
        await self.end_reservation()
        for descriptor in self.descriptors:
            descriptor.has_changes = False
            descriptor.last_writer = None

    async def _replace(self) -> None:
        if self.place is None and not self.size and not self.stat.size:
            await self._touch()
            return
        draft = self._draft
        if draft is not None and draft.dirty.size < self.size and not await self._remote.has_ranges(self.node):
            await self._make_dirty(draft, [(0, self.size)])
        try:
            self.stat = await self._send_draft(draft)
        except OSError as error:
            if error.errno == errno.ENOSPC and self.version is not None:
                await self._send_without_base(draft)
            elif error.errno == errno.EFBIG and draft is not None and await self._spare_ranges(draft):
                self.stat = await self._send_draft(draft)
            else:
                raise
        self.place = None
        self.change = None
        self.settings = NO_SETTINGS
        if draft is not None:
            if draft.held.size == self.size:
                draft.base_size = 0
            draft.note_store(self.size)
        if draft is None or not draft.base_size:
            await self._close_version()  # the draft has all of the new version

    async def _send_without_base(self, draft: Draft | None) -> None:
        """Store again while no version is pinned, so that full servers can free the overwritten bytes of the file."""
        await self._close_version()
        try:
            self.stat = await self._send_draft(draft)
        finally:
            with suppress(OSError):  # the next read tries again
                await self._renew_base()

    def _send_draft(self, draft: Draft | None) -> Awaitable[Stat]:
        """Store the dirty bytes. If they are the whole file, it becomes a plain one, which every client can read."""
        expected = self.stat.inode if self.place is None else None
        fields = (Guard(), self.stat.id, None, self._settings_to_store, expected, self.place)
        if draft is None:
            return self._send(b"", 0, StoreFile(*fields))
        if draft.dirty.size == self.size:
            return self._send(draft.dirty_bytes(), self.size, StoreFile(*fields))
        spans = with_marked_ends([Span(start, end - start) for start, end in draft.dirty])
        change = SpliceFile(*fields, kept_size=draft.kept_size, size=self.size, spans=spans)
        return self._send(draft.dirty_bytes(), draft.dirty.size, change)

    async def _spare_ranges(self, draft: Draft) -> bool:
        """Make room for the spans of a store, by rewriting the file where it has most ranges. Return whether it can."""
        if self.place is not None or not await self._renew_base():
            return False
        assert self.version is not None, "it was opened"
        ranges = [each for each in self.version.layout.ranges if each.start < draft.kept_size]
        count = min(len(ranges), SPARE_RANGES + max(0, len(ranges) + 2 * len(draft.dirty) - RANGES_MAX))
        if not count:
            return False
        runs = zip(ranges, ranges[count - 1 :], strict=False)
        size, start = min((last.end - first.start, first.start) for first, last in runs)
        if size > count * JOINED_SIZE_MAX:  # the file is just very large
            return False
        await self._make_dirty(draft, [(start, min(start + size, self.size))])
        if len(draft.dirty) > SPANS_MAX:
            await self._make_dirty(draft, draft.dirty.smallest_gaps(1))
        return True

    async def _touch(self) -> None:
        """Store an empty file that was emptied. It keeps its version, so those who open a lock file do not conflict."""
        change = SetSettings(self._remote.guard(self.era), self.stat.id, self._settings_to_store, self.stat.inode)
        with self._remote.changing():
            async with self._remote.calling(self.node, is_patient=True):
                with suppress(OtherVersion, NotFound):  # then the other change counts as the later one
                    self.stat = await self._remote.metadata.change(change, Stat)
        self._changes = self._remote.changes
        self.discard()

    async def _append(self) -> None:
        times = Settings(mtime_ns=self.settings.mtime_ns, ctime_ns=self._ctime_ns)
        change = StoreFile(Guard(), self.stat.id, None, times, is_append=True)
        assert self._tail is not None, "an append has bytes"
        size = self.size - self.stat.size
        stored = await self._send(LocalBytes(self._tail, [(0, size)]), size, change)
        later = None
        with suppress(OSError):  # the append is made, and the next read at the end tries again
            later = await self._open_later(stored)
        self.discard()  # only now, so that the size never goes back
        if later is not None:
            await self.move_to(*later)

    async def _send(self, source: Source, size: int, change: StoreFile) -> Stat:
        remote = self._remote
        remote.check_era(self.era, self.node)
        remote.guard(self.era)  # so that nothing is uploaded in vain
        with remote.changing():
            async with remote.calling(self.node, is_patient=True) as progress:
                try:
                    stored = await remote.by_id.store(source, size, change, lambda: remote.guard(self.era), progress)
                except AlreadyExists as error:
                    raise refusal(errno.EEXIST, self.node) from error
                except (OtherVersion, NotFound, NotAFolder) as error:
                    raise self._stale() from error
                except NoRoom as error:
                    await remote.refuse_if_servers_away(self.node, error)
                    raise
        self._changes = remote.changes
        self.checked_s = time.monotonic()
        return stored

    def discard(self) -> None:
        """Drop the drafts, and go back to the stored version. A new file is gone then."""
        if self.change == "rewrite":  # else the draft has only stored bytes, and still serves reads
            self._drop_draft()
            self._outdate_pages()
            if self.version is not None and self.version.stat.inode != self.stat.inode:
                self._outdated.append(self.version)
                self.version = None
        self._tail = _closed(self._tail)
        self.change = None
        self.settings = NO_SETTINGS
        self.size = self.stat.size

    def _outdate_pages(self) -> None:
        """Note that the kernel may have cached bytes that the file no longer has."""
        for pages in {each.node.pages for each in self.descriptors}:
            if pages.version is self and pages.may_exist and (self.size or self.stat.size):
                pages.changes += 1

    def _drop_draft(self) -> None:
        if self._draft is not None:
            self._draft.close()
            self._draft = None

    async def end_reservation(self) -> None:
        """Let the empty file of `O_EXCL` stay, also if the mount is killed."""
        reservation = self.reservation
        self.reservation = None
        if reservation is not None:
            await reservation.end()

    async def close(self) -> None:
        """Drop all that is not stored, and release the version."""
        self.discard()
        self._drop_draft()
        reservation = self.reservation
        self.reservation = None
        if reservation is not None:
            await reservation.undo(self._remote)
        await self._close_version()

    async def _close_version(self) -> None:
        version = self.version
        self.version = None
        if version is not None:
            await version.close()
        while self._outdated:
            await self._outdated.pop().close()

    def _stale(self) -> OSError:
        return stale(self.node)


def stale(node: Node) -> OSError:
    """Return the error for a writer that another one has overtaken."""
    return OSError(errno.ESTALE, "another writer has changed the file since it was opened", str(node))


def _closed(tail: LocalFile | None) -> LocalFile | None:
    """Close a local file, if there is one, and return None in its place."""
    if tail is not None:
        tail.close()
    return None
