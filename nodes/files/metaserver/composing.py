"""The change `Compose`, which makes one file of other files, its *parts*, without copying a byte.

A chunk's id contains the inode with which it was put, so the records of the parts must outlive their names. There are
two ways, and stored logs depend on which one is taken:

- The new file *takes over* parts that have chunks of their own and a single name. Several parts become hidden entries
  of the new file (`tables.PARTS`). A single part becomes the new file itself, and keeps its inode.
- Otherwise the new file *shares* the content of all parts, as a copy does, and the parts are removed like any file.

As in `changes.py`, all checks come before the first effect.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from zactor.replication.statemachine import Entry

from .. import operations as op
from ..chunks import file_checksum
from ..messages import CHUNKS_MAX, FILE_SIZE_MAX, RANGES_MAX, BadCommit, FileTooLarge
from .changes import ContentChanges, check_expected
from .ranges import RangeList
from .tables import (
    COMPOSED,
    Facts,
    FileInode,
    RangedFileInode,
    SharedFileInode,
    attributes_of,
    content_parts,
    unpack_parts,
)
from .tree import ResolvedPath

if TYPE_CHECKING:
    from .namespace import Namespace


class _Part(msgspec.Struct, frozen=True):
    """A file that `Compose` names as a part: the file's present name, and its record."""

    resolved: ResolvedPath
    file: FileInode

    @property
    def log_id(self) -> int:
        """The number by which joins find the part, or 0 if it is never joined."""
        return self.file.log_id if isinstance(self.file, SharedFileInode) else 0


class FileComposer:
    """Makes a file of other files."""

    def __init__(self, namespace: Namespace, contents: ContentChanges) -> None:
        self._contents = contents
        self._superblock = namespace.superblock
        self._tables = namespace.tables
        self._tree = namespace.tree
        self._inodes = namespace.inodes
        self._lifetimes = namespace.lifetimes

    def compose(self, change: op.Compose, entry: Entry) -> op.Stat:
        """Make a file of other files, which lose their names."""
        parts = self._find_parts(change)
        checksum = self._checksum_of_chunks(parts)
        ranges = self._ranges_of(parts)
        resolved = self._contents.prepare_path(change, entry.time_ns)  # the last check, since it may make folders
        for part in parts.values():  # a record may change before its name does, and folder snapshots need the old one
            self._tables.will_change(part.resolved.parent, part.resolved.name)
        if self._must_share(parts):
            return self._share(change, resolved, parts, ranges, checksum, entry.time_ns)
        return self._take_over(change, resolved, parts, checksum, entry.time_ns)

    # --- checks
    def _find_parts(self, change: op.Compose) -> dict[int, _Part]:
        """Return the parts of a `Compose` by inode, in order. Raises `Refused` if they cannot form a file."""
        parts = {}
        for wanted in change.parts:
            resolved, inode, file = self._inodes.file_at(wanted.path)
            self._tree.check_writable(resolved, wanted.path)
            check_expected(wanted, inode)
            parts[inode] = _Part(resolved, file)
        if len(parts) != len(change.parts):
            raise BadCommit(
                "the same file is listed twice in `parts`. To use its content twice, copy the file, and list the "
                "copy as the second part"
            )
        has_composed = any(part.file.chunks == COMPOSED for part in parts.values())
        if len(parts) > 1 and has_composed and not self._must_share(parts):
            raise BadCommit("a file that was made by `compose` cannot be used as a part; make a copy of it first")
        return parts

    def _must_share(self, parts: dict[int, _Part]) -> bool:
        """Return whether the parts cannot be taken over, since one has no chunks of its own or has a second name."""
        return any(
            isinstance(part.file, SharedFileInode) or self._tables.is_linked(inode) for inode, part in parts.items()
        )

    def _checksum_of_chunks(self, parts: dict[int, _Part]) -> int:
        """Return the checksum of a file that has all chunks of the parts. Raises `FileTooLarge`."""
        crcs = [stored.crc for inode, part in parts.items() for _, _, stored in self._inodes.pieces(inode, part.file)]
        if len(crcs) > CHUNKS_MAX:
            raise FileTooLarge(f"the combined file would have {len(crcs)} chunks, but the limit is {CHUNKS_MAX}")
        return file_checksum(crcs)

    def _ranges_of(self, parts: dict[int, _Part]) -> RangeList | None:
        """Return the ranges of the new file, or None if it needs none. Raises `FileTooLarge`.

        A part that was appended to before `AllowFormat` has no ranges, but its joins must go on in the new file.
        """
        has_ranges = any(isinstance(part.file, RangedFileInode) for part in parts.values())
        has_joins = self._superblock.allowed_format and any(part.log_id for part in parts.values())
        if not has_ranges and not has_joins:
            return None
        ranges = RangeList()
        for inode, part in parts.items():
            for each in self._inodes.ranges(inode, part.file):
                ranges.add(each.size, each.chunk, each.offset)
            if len(ranges) > RANGES_MAX or ranges.size > FILE_SIZE_MAX:
                raise FileTooLarge(
                    f"the combined file would be too fragmented or too large. A file can have at most {RANGES_MAX} "
                    f"separately stored ranges, and at most {FILE_SIZE_MAX} bytes"
                )
        return ranges

    # --- the two ways
    def _take_over(
        self, change: op.Compose, resolved: ResolvedPath, parts: dict[int, _Part], checksum: int, time_ns: int
    ) -> op.Stat:
        """Make a file that owns its parts. The parts lose their names, but none of them is freed."""
        facts = self._facts_of(resolved, parts, time_ns)
        if len(parts) == 1:
            (inode,) = parts
            self._tables.release_id(self._tables.id_of(inode))  # the id moves to the new name, or is given up
            chunks = parts[inode].file.chunks
        else:
            inode = self._superblock.new_inode()
            chunks = COMPOSED
            self._tables.compose(inode, parts)
        size = sum(part.file.size for part in parts.values())
        file = self._contents.new_record(change, resolved, time_ns, size, checksum, chunks)
        # The totals count only files with a name. `FileLifetimes.unlinked` would take a part out, but also free it.
        for part_inode, part in parts.items():
            self._lifetimes.uncount(part_inode, part.file)
        if resolved.inode in parts:  # that part hands its name over, and must not be freed as a replaced file
            del parts[resolved.inode]
            resolved = ResolvedPath(resolved.parent, resolved.name, None)
        stat = self._contents.link(resolved, inode, file, time_ns, facts)
        self._tree.unlink_files([part.resolved for part in parts.values()], time_ns)
        return stat

    def _share(
        self,
        change: op.Compose,
        resolved: ResolvedPath,
        parts: dict[int, _Part],
        ranges: RangeList | None,
        checksum: int,
        time_ns: int,
    ) -> op.Stat:
        """Make a file that shares the content of its parts, and remove the parts."""
        facts = self._facts_of(resolved, parts, time_ns)
        inode = self._superblock.new_inode()
        size = sum(part.file.size for part in parts.values())
        file = self._contents.new_record(change, resolved, time_ns, size, checksum, b"")
        packed = b"".join([content_parts(part_inode, part.file) for part_inode, part in parts.items()])
        shared = SharedFileInode(file.mode, file.mtime_ns, size, checksum, b"", attributes_of(file), packed)
        if ranges is not None:
            log_id = self._log_id_of(inode, parts)
            shared = ranges.record(msgspec.structs.replace(shared, checksum=_checksum_of_parts(parts), log_id=log_id))
            if log_id:
                self._lifetimes.appended(log_id, inode)
        self._lifetimes.refer(unpack_parts(shared.parts))  # before the parts lose their names, which would free them
        if resolved.inode is None and facts is not None:
            self._tables.release_id(facts.id)  # a single part hands its id over to the new name
        stat = self._contents.link(resolved, inode, shared, time_ns, facts)
        others = {part_inode: part.resolved for part_inode, part in parts.items() if part.resolved != resolved}
        self._tree.unlink_files(list(others.values()), time_ns)
        for part_inode in others:
            self._lifetimes.unlinked(part_inode)
        return stat

    # --- what the new file inherits
    def _facts_of(self, resolved: ResolvedPath, parts: dict[int, _Part], time_ns: int) -> Facts | None:
        """Return the facts of the new file.

        It inherits them as a put does: from the file that it replaces, or else from its part if it has only one.
        """
        if not self._tables.stores_facts:  # an entry of an older log must touch no id
            return None
        if resolved.inode is not None:
            return self._contents.facts_of_put(resolved.inode, time_ns)
        return self._contents.facts_of_put(next(iter(parts)), time_ns) if len(parts) == 1 else Facts(time_ns)

    def _log_id_of(self, inode: int, parts: dict[int, _Part]) -> int:
        """Return the `log_id` of the new file `inode`, which has ranges.

        A file of mere copies gets none, since a join would store their shared bytes again. A single part passes its
        number on, so that a join in progress still finds the file. A part with a second name needs its number itself.
        """
        if not any(part.log_id for part in parts.values()):
            return 0
        first = next(iter(parts))
        return parts[first].log_id if len(parts) == 1 and not self._tables.is_linked(first) else inode


def _checksum_of_parts(parts: dict[int, _Part]) -> int:
    """Return the checksum of a new file with ranges. Its chunks would not tell where it was cut or overwritten."""
    checksums = [part.file.checksum for part in parts.values()]
    return checksums[0] if len(checksums) == 1 else file_checksum(checksums)
