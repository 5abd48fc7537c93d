"""Decides when the chunks of a file or of a put become garbage (GFS 4.4).

A file may lose its name while a client reads the file, and the reader must still get all bytes. So, as in POSIX, a file
lives while it has a name or a pin, and is freed with its last pin. A file that has only pins gets an entry in `KEPT`,
so that repairs and drains find it: a mount may keep it open for days. Before `AllowFormat` such a file is an *orphan*
instead, which they do not find.

Content may belong to several files. A copy and a file of a snapshot have no chunks, but list other files as their
*parts* (`SharedFileInode`). Each such listing is a *reference*, and a file also lives while it has a reference. No
snapshot stores the counts of references: they follow from the records.

The parts of a file with ranges are single chunks (`RangedFileInode`). A record that only such references keep loses its
chunks one by one. Otherwise a single range would keep a whole put of terabytes.

This module deletes no bytes. Each chunk that is no longer needed becomes a `FreedChunk`, and the leader's repair
planner tells the file servers. If that message is lost, a later comparison finds the garbage (`comparing.py`).
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from ..messages import chunk_id, inode_of
from .open_files import FreedChunk, Pins, Writes
from .servers import ServerTable
from .superblock import Superblock
from .tables import (
    CHUNK_PART,
    COMPOSED,
    FileInode,
    SharedFileInode,
    StoredChunk,
    Tables,
    chunks_of,
    pack_chunks,
    unpack_parts,
)


class FileLifetimes:
    """Counts the files that have a name, and frees files and puts when nothing refers to them any more."""

    def __init__(
        self, superblock: Superblock, tables: Tables, servers: ServerTable, writes: Writes, pins: Pins
    ) -> None:
        self._superblock = superblock
        self._tables = tables
        self._servers = servers
        self._writes = writes
        self._pins = pins
        self.file_count = 0  # of the files that have a name, outside of snapshots
        self.byte_count = 0  # the sum of those files' sizes
        self.orphans: dict[int, None] = {}
        self.freed: list[FreedChunk] = []  # since the last `Namespace.events`
        self.references: dict[int, int] = {}  # how often shared files list each part, or `retired` does
        self.retired: dict[int, tuple[int, ...]] = {}
        """The parts that may still be read: what joins have replaced, by pinned file; a join's sources, by put."""
        self.logs: dict[int, int] = {}  # the present inode of each named file that was spliced, by `log_id`
        self.unmerged: dict[int, int] = {}
        """By `log_id`: the position from which a file may need joins. This is a hint, and the leader removes items."""

    def unlinked(self, inode: int) -> None:
        """Free a file, folder or link that has lost a name. A file with another name, a pin or a reference stays."""
        if inode in self._tables.folders:
            self._tables.remove_folder(inode)
            return
        if self._tables.has_name(inode):
            return
        record = self._tables.leaf(inode)
        if isinstance(record, FileInode):
            self.uncount(inode, record)
        self._free(inode)

    def uncount(self, inode: int, file: FileInode) -> None:
        """Take a file that has lost its name out of the totals, and out of `logs`."""
        if isinstance(file, SharedFileInode):
            if file.is_in_snapshot:
                return
            if self.logs.get(file.log_id) == inode:
                del self.logs[file.log_id]
                self.unmerged.pop(file.log_id, None)
        self.file_count -= 1
        self.byte_count -= file.size

    def appended(self, log_id: int, inode: int, changed_from: int = 0) -> None:
        """Note the present version of a file that was spliced, and the position from which it differs."""
        self.logs[log_id] = inode
        self.unmerged[log_id] = min(changed_from, self.unmerged.get(log_id, changed_from))

    # --- shared content
    def refer(self, parts: Iterable[int]) -> None:
        """Add a reference to each of these parts."""
        references = self.references
        for part in parts:
            references[part] = references.get(part, 0) + 1

    def release(self, parts: Iterable[int]) -> None:
        """Remove a reference from each of these parts. Free those that have neither a reference nor a name any more."""
        references = self.references
        owners: dict[int, None] = {}  # so that a record is rewritten once, however many of its chunks go
        for part in parts:
            references[part] -= 1
            if references[part]:
                continue
            del references[part]
            owners[inode_of(part ^ CHUNK_PART) if part & CHUNK_PART else part] = None
        for inode in owners:
            self._free_if_kept(inode)

    def keep_for_put(self, inode: int, parts: tuple[int, ...]) -> None:
        """Keep parts until the put `inode` ends, which reads them."""
        self.refer(parts)
        self.retired[inode] = parts

    def retire(self, inode: int, parts: tuple[int, ...]) -> None:
        """Release the parts that a join has replaced in the file `inode`, as soon as that file has no readers."""
        if inode not in self._pins.counts:
            self.release(parts)
            return
        self.retired[inode] = self.retired.get(inode, ()) + parts

    # --- readers, puts and sessions
    def unpin(self, session: int, inode: int, times: int = 1) -> None:
        """Release a session's pins on a file. Free the file if it has no name, and no pin is left."""
        if not self._pins.remove(session, inode, times):
            return
        if inode in self.retired:
            self.release(self.retired.pop(inode))
        if inode in self.orphans:
            del self.orphans[inode]
            self._free(inode)
        else:
            self._free_if_kept(inode)

    def end_put(self, inode: int, kept: tuple[StoredChunk, ...] = ()) -> None:
        """End a put, and free all copies that the put may have written, except those of the committed chunks `kept`."""
        self.freed += self._writes.end(inode, kept)
        if inode in self.retired:
            self.release(self.retired.pop(inode))

    def end_session(self, session: int) -> None:
        """End all puts of a session, and release all of the session's pins."""
        for inode in self._writes.of_session(session):
            self.end_put(inode)
        for inode, times in sorted(self._pins.held.get(session, {}).items()):
            self.unpin(session, inode, times)

    def _free_if_kept(self, inode: int) -> None:
        if self._tables.is_kept(inode):
            self._tables.let_go(inode)
            self._free(inode)

    def _free(self, inode: int) -> None:
        """Remove a file or link that has no name and is no part of a composed file, as far as it is not needed."""
        if inode in self.references:
            self._tables.keep(inode)
            return
        if inode in self._pins.counts:
            if self._superblock.allowed_format:
                self._tables.keep(inode)
            else:
                self.orphans[inode] = None
            return
        record = self._tables.leaf(inode)
        chunks = chunks_of(record) if isinstance(record, FileInode) else ()
        first_part = CHUNK_PART | chunk_id(inode, 0)
        needed = {index for index in range(len(chunks)) if first_part + index in self.references}
        for index, stored in enumerate(chunks):
            if stored.servers and index not in needed:
                self._servers.expect(inode, (stored,), -1, index)
                self.freed.append(FreedChunk(chunk_id(inode, index), self._servers.names(stored.servers)))
        if needed:
            self._tables.keep(inode)
            left = [each if index in needed else StoredChunk(each.size, 0, ()) for index, each in enumerate(chunks)]
            self._tables.set_leaf(inode, msgspec.structs.replace(record, chunks=pack_chunks(tuple(left))))
            return
        if isinstance(record, SharedFileInode):
            self.release(unpack_parts(record.parts))
        elif isinstance(record, FileInode) and record.chunks == COMPOSED:
            for part in self._tables.take_apart(inode):
                self._free(part)
        self._tables.remove_leaf(inode)

    def count_restored_files(self) -> None:
        """Compute the values that no snapshot stores: totals, references, and the chunks that each server should have.

        Call this once, after a snapshot was loaded into new parts.
        """
        nameless = self._tables.all_parts() | self.orphans.keys()
        for inode in self._tables.leaves:
            record = self._tables.leaf(inode)
            if not isinstance(record, FileInode):
                continue
            self._servers.expect(inode, chunks_of(record), 1)
            if isinstance(record, SharedFileInode):
                self.refer(unpack_parts(record.parts))
                if record.is_in_snapshot:
                    continue
                if record.log_id and inode not in nameless:
                    self.appended(record.log_id, inode)
            if inode not in nameless:
                self.file_count += 1
                self.byte_count += record.size
        for parts in self.retired.values():
            self.refer(parts)
