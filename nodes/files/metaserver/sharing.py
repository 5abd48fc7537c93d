"""The changes by which files share content: a copy, and an append by path.

Content never changes. So a new file can simply list other files as its *parts* (`SharedFileInode`), and `lifetimes.py`
frees a part when nothing has it any more. A copy lists the parts of its source. As in `changes.py`, each method first
does all that can refuse.

An append is a splice (`splicing.py`). But a stored log of format 4 must keep its meaning. So until `AllowFormat` an
append lists the put as one more part, and `merge` stands for a join.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from zactor.replication.statemachine import Entry

from .. import operations as op
from ..chunks import file_checksum
from ..messages import CHUNKS_MAX, FileTooLarge, StaleVersion
from .changes import ContentChanges, check_expected
from .splicing import SpliceChanges
from .tables import (
    PART_ID_SIZE,
    Facts,
    SharedFileInode,
    StoredChunk,
    attributes_of,
    content_parts,
    pack_parts,
    sharing_record,
    unpack_parts,
)
from .tree import ResolvedPath

if TYPE_CHECKING:
    from .namespace import Namespace


class SharingChanges:
    """Makes files whose content is that of other files."""

    def __init__(self, namespace: Namespace, contents: ContentChanges, splices: SpliceChanges) -> None:
        self._contents = contents
        self._splices = splices
        self._superblock = namespace.superblock
        self._tables = namespace.tables
        self._writes = namespace.writes
        self._pins = namespace.pins
        self._inodes = namespace.inodes
        self._lifetimes = namespace.lifetimes

    def copy(self, change: op.CopyFile, entry: Entry) -> op.Stat:
        """Make a file with the content of another file."""
        _, inode, source = self._inodes.file_at(change.source)
        check_expected(op.Part(change.source, change.version), inode)
        attributes = attributes_of(source) if change.attributes is None else change.attributes
        target = op.Create(change.path, change.replace, None, attributes, change.expected, change.below)
        resolved = self._contents.prepare_path(target, entry.time_ns)

        mode = source.mode if change.mode is None else change.mode
        mtime_ns = entry.time_ns if change.mtime_ns is None else change.mtime_ns
        file = sharing_record(inode, source, mode, mtime_ns, attributes)
        self._lifetimes.refer(unpack_parts(file.parts))  # before the link, which may replace the source itself
        facts = Facts(entry.time_ns, xattrs=self._tables.facts(inode).xattrs)
        return self._contents.link(resolved, self._superblock.new_inode(), file, entry.time_ns, facts)

    def append(self, change: op.Append, entry: Entry) -> op.Stat:
        """Make a new version of a file, which has the old content and then that of a put."""
        chunks = self._writes.check(entry.session, change)
        resolved = self._contents.prepare_path(change, entry.time_ns)
        if resolved.inode is None:
            return self._contents.commit(change, entry)
        return self.append_at(resolved, change, chunks, entry.time_ns)

    def append_at(
        self, resolved: ResolvedPath, change: op.Commit, chunks: tuple[StoredChunk, ...], time_ns: int
    ) -> op.Stat:
        """Append a checked put to the file with this name. Raises `FileTooLarge`."""
        append = self._splices.append_at if self._superblock.allowed_format else self._append_part
        return append(resolved, change, chunks, time_ns)

    # --- until `AllowFormat`
    def _append_part(
        self, resolved: ResolvedPath, change: op.Commit, chunks: tuple[StoredChunk, ...], time_ns: int
    ) -> op.Stat:
        assert resolved.inode is not None, "the file exists"
        old = self._inodes.part(resolved.inode)
        if isinstance(old, SharedFileInode) and old.log_id:
            log_id = old.log_id
            chunk_count = old.chunk_count + len(chunks)
        else:
            log_id = change.inode
            chunk_count = len(self._inodes.pieces(resolved.inode, old)) + len(chunks)
        if chunk_count > CHUNKS_MAX:
            raise FileTooLarge(f"{change.path} would have more than {CHUNKS_MAX} chunks; append to another file")

        old_parts = content_parts(resolved.inode, old)
        file = SharedFileInode(
            mode=old.mode,
            mtime_ns=time_ns if change.mtime_ns is None else change.mtime_ns,
            size=old.size + change.size,
            checksum=file_checksum([stored.crc for stored in chunks], old.checksum),
            chunks=b"",
            attributes=change.attributes,
            parts=old_parts + self._keep_put(change.inode, chunks),
            log_id=log_id,
            chunk_count=chunk_count,
        )
        inode = self._superblock.new_inode()
        facts = self._contents.next_facts(resolved.inode, time_ns, is_append=True)
        self._lifetimes.appended(log_id, inode)
        if isinstance(old, SharedFileInode) and resolved.inode not in self._pins.counts:
            # The new version takes the references over. So the cost of an append does not grow with the parts.
            stat = self._contents.link(ResolvedPath(resolved.parent, resolved.name, None), inode, file, time_ns, facts)
            self._lifetimes.uncount(resolved.inode, old)
            self._tables.remove_leaf(resolved.inode)
            return stat
        self._lifetimes.refer(unpack_parts(old_parts))
        return self._contents.link(resolved, inode, file, time_ns, facts)

    def merge(self, change: op.MergeParts, entry: Entry) -> None:
        """Replace consecutive parts of a file by a put with the same bytes. The file keeps its version."""
        size = change.chunk.size
        chunks = self._writes.check(entry.session, op.Commit(change.inode, "", size, 0, (change.chunk,)))
        inode = self._lifetimes.logs.get(change.log_id)
        file = None if inode is None else self._tables.leaf(inode)
        replaced = pack_parts(*change.parts)
        start = _find(replaced, file.parts) if isinstance(file, SharedFileInode) else -1
        if inode is None or not isinstance(file, SharedFileInode) or start < 0:
            raise StaleVersion(
                "cannot merge the appended pieces of a file into one chunk: the file was removed or changed in the "
                "meantime"
            )

        parts = file.parts[:start] + self._keep_put(change.inode, chunks) + file.parts[start + len(replaced) :]
        chunk_count = file.chunk_count - len(change.parts) + 1  # only parts with a single chunk are merged
        self._tables.set_leaf(inode, msgspec.structs.replace(file, parts=parts, chunk_count=chunk_count))
        self._lifetimes.retire(inode, change.parts)

    def _keep_put(self, inode: int, chunks: tuple[StoredChunk, ...]) -> bytes:
        """End a put, and keep its chunks as a file without a name. Return the packed part, which has one reference."""
        self._contents.keep_put(inode, chunks)
        if not chunks:
            return b""
        self._lifetimes.refer((inode,))
        return pack_parts(inode)


def _find(wanted: bytes, parts: bytes) -> int:
    """Return the offset in the packed `parts` at which the packed parts `wanted` begin, or -1."""
    start = parts.find(wanted)
    while start > 0 and start % PART_ID_SIZE:
        start = parts.find(wanted, start + 1)
    return start
