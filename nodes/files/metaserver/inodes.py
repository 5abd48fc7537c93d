"""Looks up the chunks of files: by path for readers, and by id or in slices for the repair planner.

A chunk's id holds the inode and the index, so the namespace needs no table of chunks. `Inodes.verdict` is the only
judge of whether a chunk on a file server is garbage.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterable, Sequence

import msgspec

from .. import operations as op
from ..messages import BUCKETS, HOLE, FileRange, IsAFolder, NotFound, NotUpgraded, chunk_id, index_of, inode_of
from .open_files import Writes
from .ranges import RangeList
from .servers import ServerTable
from .superblock import Superblock
from .tables import (
    COMPOSED,
    PARTS,
    FileInode,
    RangedFileInode,
    SharedFileInode,
    StoredChunk,
    chunks_of,
    key_of,
    unpack_parts,
)
from .tree import NameTree, ResolvedPath, last_name


class ChunkVerdict(enum.Enum):
    """The namespace's decision about a chunk that a file server has."""

    LIVE = "live"
    """A file needs this very chunk on this server, or an open put may have written the chunk there."""
    WRONG = "wrong"
    """A file needs the chunk on this server, but with another size or checksum."""
    GARBAGE = "garbage"
    """The chunk's file is gone, or does not have the chunk on this server."""
    FOREIGN = "foreign"
    """The chunk's inode was never assigned, so the chunk may belong to another file system."""


class ChunkScan(msgspec.Struct, frozen=True):
    """The chunks that a step of a scan over all files has found. Continue at `cursor`, which is b"" at the end."""

    chunks: tuple[op.Chunk, ...]
    cursor: bytes


class Slice(msgspec.Struct, frozen=True):
    """The chunks of `names` consecutive names in a scan of all files. Continue at `cursor`, which is b"" at the end."""

    chunks: list[tuple[bytes, int, int, StoredChunk]]  # the entry's key, the inode and index in the id, the chunk
    names: int
    cursor: bytes


class Inodes:
    """A read-only view of the namespace's files and their chunks, including files that only a pin keeps."""

    def __init__(self, superblock: Superblock, tree: NameTree, servers: ServerTable, writes: Writes) -> None:
        self._superblock = superblock
        self._tree = tree
        self._tables = tree.tables
        self._servers = servers
        self._writes = writes

    # --- by path
    def file_at(self, path: str) -> tuple[ResolvedPath, int, FileInode]:
        """Return the resolved name, the inode and the record of the file at a path. Raises `NotFound`, `IsAFolder`."""
        resolved, inode = self._tree.inode(path)
        if inode in self._tables.folders:
            raise IsAFolder(f"{path} is a folder")
        record = self._tables.leaf(inode)
        assert isinstance(record, FileInode), "a link at the end was followed"
        return resolved, inode, record

    def content(self, path: str, reads_ranges: bool = True) -> op.Content:
        """Return the `Stat` and all chunks of the file at a path. Raises `NotFound`, `IsAFolder`, `NotUpgraded`."""
        _, inode, file = self.file_at(path)
        return self._content(last_name(path), inode, file, reads_ranges)

    # --- by inode
    def version(self, inode: int, reads_ranges: bool = True, name: bytes = b"") -> op.Content:
        """Return the `Stat` and all chunks of the file with this inode. Raises `NotFound`, `NotUpgraded`."""
        file = self.file(inode)
        if file is None or not all(stored.servers for stored in chunks_of(file)):  # ranges may keep only some chunks
            raise NotFound(f"version {inode} of the file no longer exists")
        return self._content(name, inode, file, reads_ranges)

    def only_chunks(self, inodes: Iterable[int]) -> op.SmallChunks:
        """Return the chunk of each of these files that is just one whole chunk."""
        found = {}
        for inode in inodes:
            file = self.file(inode)
            pieces = [] if file is None or isinstance(file, RangedFileInode) else self.pieces(inode, file)
            if len(pieces) == 1:
                found[inode] = self.chunk(*pieces[0])
        return op.SmallChunks(found)

    def _content(self, name: bytes, inode: int, file: FileInode, reads_ranges: bool) -> op.Content:
        """Return the content of a file. Refuse a client that would take the chunks of its ranges for the file."""
        stat = self._tree.stat(name, inode)
        if file.__class__ is not RangedFileInode:
            return op.Content(stat, tuple([self.chunk(*piece) for piece in self.pieces(inode, file)]))
        chunks, ranges = self.layout(list(RangeList.unpacked(file)))
        if ranges and not reads_ranges:
            subject = name.decode() or "the file"
            raise NotUpgraded(f"{subject} was written in place, and this request does not accept ranges")
        return op.Content(stat, chunks, ranges)

    def layout(self, ranges: Sequence[FileRange]) -> tuple[tuple[op.Chunk, ...], tuple[FileRange, ...]]:
        """Return the `chunks` and the `ranges` of a `Content` with these ranges. Whole chunks need no ranges."""
        stored = self.chunks_in(ranges)
        chunks = {chunk: self.chunk(inode_of(chunk), index_of(chunk), each) for chunk, each in stored.items()}
        if all(each.chunk != HOLE and each.size == stored[each.chunk].size for each in ranges):
            return tuple([chunks[each.chunk] for each in ranges]), ()
        return tuple(chunks.values()), tuple(ranges)

    def ranges(self, inode: int, file: FileInode) -> RangeList:
        """Return the ranges of any file. A file that was never spliced has one for each chunk."""
        if isinstance(file, RangedFileInode):
            return RangeList.unpacked(file)
        ranges = RangeList()
        for part, index, stored in self.pieces(inode, file):
            ranges.add(stored.size, chunk_id(part, index))
        return ranges

    def chunks_in(self, ranges: Iterable[FileRange]) -> dict[int, StoredChunk]:
        """Return the chunks of these ranges by their ids, in the order in which they first appear."""
        ids = dict.fromkeys([each.chunk for each in ranges if each.chunk != HOLE])
        by_inode = {inode: self.chunks(inode) for inode in set(map(inode_of, ids))}
        return {chunk: by_inode[inode_of(chunk)][index_of(chunk)] for chunk in ids}

    def file(self, inode: int) -> FileInode | None:
        """Return the record of the file with this inode, or None if there is no such file."""
        record = self._tables.leaf(inode) if inode in self._tables.leaves else None
        return record if isinstance(record, FileInode) else None

    def chunks(self, inode: int) -> tuple[StoredChunk, ...]:
        """Return the chunks whose ids have this inode. A composed or shared file has none: its parts have them."""
        file = self.file(inode)
        return chunks_of(file) if file is not None else ()

    def pieces(self, inode: int, file: FileInode) -> list[tuple[int, int, StoredChunk]]:
        """Return `(inode, index, chunk)` for each chunk of a file, in order. The inode is that in the chunk's id.

        A chunk that has several ranges of the file comes once.
        """
        if file.__class__ is RangedFileInode:
            found = self.chunks_in(RangeList.unpacked(file))
            return [(inode_of(chunk), index_of(chunk), stored) for chunk, stored in found.items()]
        if file.__class__ is not SharedFileInode and file.chunks != COMPOSED:
            return [(inode, index, stored) for index, stored in enumerate(chunks_of(file))]
        return [piece for part in self.parts(inode, file) for piece in self.pieces(part, self.part(part))]

    def parts(self, inode: int, file: FileInode) -> Sequence[int]:
        """Return the parts of a composed or shared file, in order. Any other file has none."""
        if isinstance(file, SharedFileInode):
            return unpack_parts(file.parts)
        return self._tables.parts_of(inode) if file.chunks == COMPOSED else ()

    def part(self, inode: int) -> FileInode:
        """Return the record of a file that is a part of another file."""
        record = self._tables.leaf(inode)
        assert isinstance(record, FileInode), "only files are parts"
        return record

    def chunk(self, inode: int, index: int, stored: StoredChunk) -> op.Chunk:
        """Return a stored chunk in the form for clients: with its id, and with the names of its servers."""
        return op.Chunk(chunk_id(inode, index), stored.size, stored.crc, self._servers.names(stored.servers))

    # --- by the id of a chunk
    def find_chunk(self, chunk: int) -> op.Chunk | None:
        """Return the size, checksum and servers of the chunk with this id, or None if no file has that chunk."""
        inode = inode_of(chunk)
        index = index_of(chunk)
        chunks = self.chunks(inode)
        return self.chunk(inode, index, chunks[index]) if index < len(chunks) and chunks[index].servers else None

    def verdict(self, server: str, chunk: int, size: int, crc: int) -> ChunkVerdict:
        """Decide whether a chunk that a file server has is live, wrong, garbage or foreign (GFS 4.4).

        For a partial or damaged chunk, pass 0 as size and checksum. Such a chunk is `WRONG` if a file needs it there.
        """
        inode = inode_of(chunk)
        index = index_of(chunk)
        if not self._superblock.first_inode <= inode < self._superblock.next_inode:
            return ChunkVerdict.FOREIGN
        number = self._servers.numbers.get(server, -1)
        put = self._writes.puts.get(inode)
        if put is not None:
            # Any server that was ever in the chain may still get frames, or may return to the chain.
            place = put.places.get(index)
            return ChunkVerdict.LIVE if place is not None and number in place.given else ChunkVerdict.GARBAGE
        chunks = self.chunks(inode)
        if index >= len(chunks) or number not in chunks[index].servers:
            return ChunkVerdict.GARBAGE
        is_right = (chunks[index].size, chunks[index].crc) == (size, crc)
        return ChunkVerdict.LIVE if is_right else ChunkVerdict.WRONG

    # --- all files, a few at a time
    def scan(self, cursor: bytes, limit: int, buckets: Collection[int] | None = None) -> ChunkScan:
        """Return the chunks of up to `limit` names after `cursor`, which is b"" at first; of all or some buckets."""
        found = self.slice(cursor, limit, buckets)
        chunks = [self.chunk(inode, index, stored) for _, inode, index, stored in found.chunks]
        return ChunkScan(tuple(chunks), found.cursor)

    def slice(
        self, cursor: bytes, limit: int, buckets: Collection[int] | None = None, *, by_path: bool = False
    ) -> Slice:
        """Return the stored chunks of the names after `cursor`. To stay short, stop at `limit` names or chunks.

        Each part without a name counts as a name, after all real names. With `by_path` the parts are found under the
        names of the files that have them instead, so that every key has a path. Without, a file counts once in a slice;
        but each of its names leads to it, so that the removal of one name hides it from no scan.
        """
        end = key_of(PARTS, b"") if by_path else None
        keys = self._tables.keys_after(cursor, limit, end)
        chunks: list[tuple[bytes, int, int, StoredChunk]] = []
        seen: set[int] = set()
        for names, key in enumerate(keys, 1):
            inode = self._tables.entries[key]
            if by_path:
                file = self.file(inode)
                if file is not None:
                    chunks += [(key, *piece) for piece in self.pieces(inode, file)]
            elif (buckets is None or inode % BUCKETS in buckets) and inode not in seen:
                seen.add(inode)
                chunks += [
                    (key, inode, index, stored) for index, stored in enumerate(self.chunks(inode)) if stored.servers
                ]
            if len(chunks) >= limit or names == limit:
                return Slice(chunks, names, key)
        return Slice(chunks, len(keys), b"")
