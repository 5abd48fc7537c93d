"""The changes that cost what they change: an append, a store of some bytes of a file, and a join.

Each is a *splice*: it lays the chunks of a put over the ranges of a file (`ranges.py`). An append and a store make a
new version. A join lays the same bytes over the present version, so that the file has fewer ranges, and so that chunks
become garbage of which it had only a part. As in `changes.py`, each method first does all that can refuse.

A join takes a while, and the file may be written meanwhile. So the join keeps its sources until its put ends, and then
replaces only what is left of them. If it were refused instead, a file that is always written would never be joined.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

import msgspec

from zactor.replication.statemachine import Entry
from zactor.system.checksum import crc32c

from .. import operations as op
from ..chunks import file_checksum
from ..messages import FILE_SIZE_MAX, RANGES_MAX, BadCommit, FileRange, FileTooLarge, StaleVersion, chunk_id
from .changes import FILE_MODE, ContentChanges
from .ranges import RangeEdit, RangeList, parts_of
from .tables import Facts, FileInode, RangedFileInode, SharedFileInode, StoredChunk, unpack_parts
from .tree import ResolvedPath

if TYPE_CHECKING:
    from .namespace import Namespace

_NO_FILE = FileInode(FILE_MODE, 0, 0, 0, b"")
"""The version before the first one of a new file."""


class SpliceChanges:
    """Makes files whose content is a list of ranges. No method may be called before `AllowFormat`."""

    def __init__(self, namespace: Namespace, contents: ContentChanges) -> None:
        self._contents = contents
        self._superblock = namespace.superblock
        self._tables = namespace.tables
        self._writes = namespace.writes
        self._pins = namespace.pins
        self._inodes = namespace.inodes
        self._lifetimes = namespace.lifetimes

    # --- new versions
    def append_at(
        self, resolved: ResolvedPath, change: op.Commit, chunks: tuple[StoredChunk, ...], time_ns: int
    ) -> op.Stat:
        """Append a checked put to the file with this name. Raises `FileTooLarge`."""
        assert resolved.inode is not None, "the file exists"
        old = self._inodes.part(resolved.inode)
        patches = _laid_out(change.inode, chunks, (op.Span(old.size, change.size),))
        edit = self._edit(resolved, old, list(patches), old.size, old.size + change.size)
        self._contents.keep_put(change.inode, chunks)

        mtime_ns = time_ns if change.mtime_ns is None else change.mtime_ns
        checksum = file_checksum([stored.crc for stored in chunks], old.checksum)
        file = SharedFileInode(old.mode, mtime_ns, 0, checksum, b"", change.attributes, b"")
        facts = self._contents.next_facts(resolved.inode, time_ns, is_append=True)
        return self._link(resolved, old, edit, file, facts, time_ns, changed_from=old.size)

    def store_at(self, resolved: ResolvedPath, change: op.SpliceFile, entry: Entry, facts: Facts) -> op.Stat:
        """Make the version that a `SpliceFile` describes, under a checked name. Raises `BadCommit`, `FileTooLarge`."""
        old = _NO_FILE if resolved.inode is None else self._inodes.part(resolved.inode)
        _check_splice(change, old.size)
        written = change.written
        chunks: tuple[StoredChunk, ...] = ()
        patches: list[FileRange] = []
        if written is not None:
            chunks = self._writes.check(entry.session, op.Commit(written.inode, "", written.size, 0, written.chunks))
            patches += _laid_out(written.inode, chunks, change.spans)
        edit = self._edit(resolved, old, patches, change.kept_size, change.size)
        if written is not None:
            self._contents.keep_put(written.inode, chunks)

        settings = change.settings
        mode = old.mode if settings.mode is None else settings.mode
        mtime_ns = entry.time_ns if settings.mtime_ns is None else settings.mtime_ns
        places = (change.kept_size, change.size, *[each.start for each in patches])
        checksum = crc32c(struct.pack(f"<{len(places)}Q", *places), old.checksum)
        file = SharedFileInode(mode, mtime_ns, 0, file_checksum([each.crc for each in chunks], checksum), b"", (), b"")
        return self._link(resolved, old, edit, file, facts, entry.time_ns, changed_from=0)

    def _edit(
        self, resolved: ResolvedPath, old: FileInode, patches: list[FileRange], kept_size: int, size: int
    ) -> RangeEdit:
        """Return the ranges of the version that follows `old`. Raises `FileTooLarge`."""
        name = resolved.name.decode()
        if size > FILE_SIZE_MAX:
            raise FileTooLarge(f"{name} would have {size} bytes, but the limit is {FILE_SIZE_MAX}")
        ranges = RangeList() if resolved.inode is None else self._inodes.ranges(resolved.inode, old)
        edit = ranges.patched(patches, kept_size, size)
        if len(edit.ranges) > RANGES_MAX:
            raise FileTooLarge(
                f"cannot write to {name}: the file would be too fragmented, with more than {RANGES_MAX} separately "
                "stored ranges; write to another file"
            )
        return edit

    def _link(
        self,
        resolved: ResolvedPath,
        old: FileInode,
        edit: RangeEdit,
        file: SharedFileInode,
        facts: Facts,
        time_ns: int,
        changed_from: int,
    ) -> op.Stat:
        """Give the name to a new version, which has the ranges of `edit` and the other values of `file`."""
        lifetimes = self._lifetimes
        inode = self._superblock.new_inode()
        log_id = old.log_id if isinstance(old, SharedFileInode) and old.log_id else inode
        record = edit.ranges.record(msgspec.structs.replace(file, log_id=log_id))
        lifetimes.appended(log_id, inode, changed_from)
        if resolved.inode is None or resolved.inode in self._pins.counts or not isinstance(old, RangedFileInode):
            lifetimes.refer(edit.ranges.parts)
            return self._contents.link(resolved, inode, record, time_ns, facts)
        # The new version takes the references over. So the cost of a change does not grow with the ranges.
        lifetimes.refer(edit.added)
        free_name = ResolvedPath(resolved.parent, resolved.name, None)
        stat = self._contents.link(free_name, inode, record, time_ns, facts)
        lifetimes.uncount(resolved.inode, old)
        self._tables.remove_leaf(resolved.inode)
        lifetimes.release(edit.removed)
        return stat

    # --- joins
    def begin_join(self, change: op.BeginJoin, entry: Entry) -> op.Begun:
        """Open the put of a join, and keep the chunks that it may read until it ends."""
        inode, file = self._present(change.log_id)
        sources = self._inodes.ranges(inode, file).between(change.start, change.end)
        begun = self._contents.begin(op.Begin((change.size,)), entry)
        self._lifetimes.keep_for_put(begun.inodes[0], tuple(parts_of(sources)))
        return begun

    def join(self, change: op.CommitJoin, entry: Entry) -> None:
        """Lay a put over what is left of the ranges whose bytes it has. The file keeps its version."""
        size = sum(each.size for each in change.ranges)
        chunks = self._writes.check(entry.session, op.Commit(change.inode, "", size, 0, (change.chunk,)))
        inode, file = self._present(change.log_id)
        ranges = self._inodes.ranges(inode, file)
        patches = []
        offset = 0
        for joined in change.ranges:
            in_put = FileRange(joined.start, joined.size, chunk_id(change.inode, 0), offset)
            patches += [in_put.within(each.start, each.end) for each in ranges.left_of(joined)]
            offset += joined.size
        edit = ranges.patched(patches, file.size, file.size)
        if not patches or len(edit.ranges) > RANGES_MAX:
            raise StaleVersion("cannot merge the chunks of a file: the file was modified during the merge")

        self._contents.keep_put(change.inode, chunks)
        self._tables.set_leaf(inode, edit.ranges.record(file))
        if isinstance(file, RangedFileInode):
            self._lifetimes.refer(edit.added)
            self._lifetimes.retire(inode, tuple(edit.removed))
        else:  # the appends were made before `AllowFormat`
            self._lifetimes.refer(edit.ranges.parts)
            self._lifetimes.retire(inode, unpack_parts(file.parts))

    def _present(self, log_id: int) -> tuple[int, SharedFileInode]:
        """Return the inode and the record of the present version of a file. Raises `StaleVersion`."""
        inode = self._lifetimes.logs.get(log_id)
        if inode is None:
            raise StaleVersion("the file was removed or replaced")
        file = self._tables.leaf(inode)
        assert isinstance(file, SharedFileInode), "only such a file has a `log_id`"
        return inode, file


def _check_splice(change: op.SpliceFile, old_size: int) -> None:
    """Raise `BadCommit` unless the sizes and the spans of a change describe a file."""
    if change.is_append:
        raise BadCommit(
            "cannot modify the file in place: the request must not set `is_append` (the request has "
            f"kept_size={change.kept_size} and size={change.size}; the file has {old_size} bytes)"
        )
    if change.kept_size > min(old_size, change.size):
        raise BadCommit(
            f"cannot modify the file in place: the request asks to preserve the first {change.kept_size} "
            f"bytes. That number must not exceed the file's old size ({old_size} bytes) or its new size "
            f"({change.size} bytes)"
        )
    end = 0
    for span in change.spans:
        if span.start < end or span.start + span.size > change.size:
            raise BadCommit(
                f"cannot modify the file in place: the range at offset {span.start} overlaps the previous range, or "
                f"ends past the file size {change.size}"
            )
        end = span.start + span.size
    put_size = 0 if change.written is None else change.written.size
    if sum(span.size for span in change.spans) != put_size:
        raise BadCommit(
            f"cannot modify the file in place: {put_size} bytes were uploaded, but the byte ranges to be written add "
            "up to a different size"
        )


def _laid_out(inode: int, chunks: Sequence[StoredChunk], spans: Sequence[op.Span]) -> Iterator[FileRange]:
    """Yield the ranges that the chunks of the put `inode` become, if its bytes fill these spans in order."""
    index = 0
    offset = 0
    for span in spans:
        start = span.start
        end = start + span.size
        while start < end:
            size = min(end - start, chunks[index].size - offset)
            yield FileRange(start, size, chunk_id(inode, index), offset)
            start += size
            offset += size
            if offset == chunks[index].size:
                index += 1
                offset = 0
