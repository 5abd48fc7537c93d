"""The changes that touch several parts of the namespace. `operations.py` says what each change means to a client.

A change must be made whole or not at all, and there is no undo. So each method here first does all that can raise
`Refused`, and only then changes the state. Time and session come from the log's entry, so all replicas agree on both.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

import msgspec

from zactor.errors import Refused
from zactor.replication.statemachine import Entry

from .. import operations as op
from ..chunks import file_checksum
from ..messages import (
    ATTRIBUTES_SIZE_MAX,
    CHUNKS_MAX,
    FILE_SIZE_MAX,
    RANGES_MAX,
    AlreadyExists,
    AttributesTooLarge,
    BadCommit,
    FileTooLarge,
    NotFound,
    OtherVersion,
    StaleVersion,
    chunk_id,
)
from .open_files import FreedChunk
from .ranges import RangeList
from .tables import (
    COMPOSED,
    ROOT,
    Facts,
    FileInode,
    FileInodeWithAttributes,
    Packed,
    RangedFileInode,
    SharedFileInode,
    StoredChunk,
    attributes_of,
    chunks_of,
    content_parts,
    key_of,
    pack_chunks,
    unpack_parts,
)
from .tree import ResolvedPath

if TYPE_CHECKING:
    from .namespace import Namespace

FILE_MODE = 0o644
FOLDER_MODE = 0o755

_NewFile: TypeAlias = op.Create | op.Commit | op.Compose
"""The changes that give a path a new file. All have the fields `path`, `replace`, `mode` and so on."""


class NameChanges:
    """Makes, removes and renames folders, links and the names of files. No method here creates content."""

    def __init__(self, namespace: Namespace) -> None:
        self._tree = namespace.tree
        self._lifetimes = namespace.lifetimes

    def make_folder(self, change: op.MakeFolder, entry: Entry) -> None:
        """Make a folder, and with `parents` the missing folders above."""
        make = self._tree.make_folders if change.parents else self._tree.make_folder
        make(change.path, change.mode, entry.time_ns, is_implied=change.is_implied)

    def make_link(self, change: op.MakeLink, entry: Entry) -> None:
        """Make a symbolic link."""
        self._tree.make_link(change.path, change.target, entry.time_ns)

    def make_hard_link(self, change: op.MakeHardLink, entry: Entry) -> op.Stat:
        """Give a file or link a further name, and free whatever had that name before."""
        source, _ = self._tree.inode(change.source, follow=False)
        goal = self._tree.resolve(change.path, follow=False)
        if goal.inode is not None and not change.replace:
            raise AlreadyExists(f"there is a {change.path} already")
        stat = self._tree.add_name(source, goal, change.source, change.path, entry.time_ns)
        if goal.inode is not None:
            self._lifetimes.unlinked(goal.inode)
        return stat

    def remove(self, change: op.Remove, entry: Entry) -> None:
        """Remove a name, and free the file, link or empty folder that had the name."""
        inode = self._tree.remove(change.path, entry.time_ns)
        self._lifetimes.unlinked(inode)

    def remove_key(self, change: op.RemoveKey, entry: Entry) -> None:
        """Delete a key of S3: remove a file, or mark a folder to disappear as soon as it is empty.

        Raises `NotFound` if the key names a folder and the path has a file, or the reverse.
        """
        resolved, inode = self._tree.inode(change.path, follow=False)
        self._tree.check_writable(resolved, change.path)
        is_folder = inode in self._tree.tables.folders
        if inode == ROOT or is_folder != change.is_folder:
            raise NotFound(f"{change.path} is not the key of a {'folder' if change.is_folder else 'file'}")
        if is_folder:
            self._tree.imply(inode, entry.time_ns)
        else:
            self.remove(op.Remove(change.path), entry)

    def rename(self, change: op.Rename, entry: Entry) -> None:
        """Rename a file, folder or link, and free whatever had the new name before."""
        replaced = self._tree.rename(change.path, change.to, replace=change.replace, time_ns=entry.time_ns)
        if replaced is not None:
            self._lifetimes.unlinked(replaced)


class _Part(msgspec.Struct, frozen=True):
    """A file that `Compose` names as a part: the file's present name, and its record."""

    resolved: ResolvedPath
    file: FileInode


class ContentChanges:
    """Makes files, from a put or from other files, and records the moves of their chunks."""

    def __init__(self, namespace: Namespace) -> None:
        self._superblock = namespace.superblock
        self._tables = namespace.tables
        self._tree = namespace.tree
        self._servers = namespace.servers
        self._writes = namespace.writes
        self._inodes = namespace.inodes
        self._lifetimes = namespace.lifetimes

    # --- puts
    def begin(self, change: op.Begin, entry: Entry) -> op.Begun:
        """Open puts under new inodes, with the present number of copies and size of chunks."""
        superblock = self._superblock
        begun = self._writes.begin(
            entry.session, change.sizes, superblock.next_inode, superblock.copies, superblock.chunk_size
        )
        superblock.next_inode += len(change.sizes)
        return begun

    def commit(self, change: op.Commit, entry: Entry) -> op.Stat:
        """Turn a put into a file with a name. Copies on servers that have left a chunk's chain become garbage."""
        chunks = self._writes.check(entry.session, change)  # before `prepare_path`, which may make folders
        return self.commit_at(self.prepare_path(change, entry.time_ns), change, chunks, entry.time_ns)

    def commit_at(
        self,
        resolved: ResolvedPath,
        change: op.Commit,
        chunks: tuple[StoredChunk, ...],
        time_ns: int,
        facts: Facts | None = None,
    ) -> op.Stat:
        """Make a commit that has passed all checks. `facts` is as in `link`."""
        self._lifetimes.end_put(change.inode, chunks)
        self._servers.expect(change.inode, chunks, 1)
        self._servers.committed(chunks)
        file = self._record(change, resolved, time_ns, change.size, change.checksum, pack_chunks(chunks))
        return self.link(resolved, change.inode, file, time_ns, facts)

    def keep_put(self, inode: int, chunks: tuple[StoredChunk, ...]) -> None:
        """End a checked put, and keep its chunks as a file without a name. The caller then refers to them."""
        self._lifetimes.end_put(inode, chunks)
        if chunks:
            self._servers.expect(inode, chunks, 1)
            self._servers.committed(chunks)
            size = sum(stored.size for stored in chunks)
            self._tables.set_leaf(inode, FileInode(FILE_MODE, 0, size, 0, pack_chunks(chunks)))
            self._tables.keep(inode)

    def abandon(self, change: op.Abandon, entry: Entry) -> None:
        """End a put of the entry's session without a file. Any other inode is ignored."""
        put = self._writes.puts.get(change.inode)
        if put is not None and put.session == entry.session:
            self._lifetimes.end_put(change.inode)

    # --- files that need no put
    def create(self, change: op.Create, entry: Entry) -> op.Stat:
        """Make an empty file, which has no chunks."""
        return self.create_at(self.prepare_path(change, entry.time_ns), change, entry.time_ns)

    def create_at(self, resolved: ResolvedPath, change: op.Create, time_ns: int, facts: Facts | None = None) -> op.Stat:
        """Make an empty file whose name has passed all checks. `facts` is as in `link`."""
        file = self._record(change, resolved, time_ns, size=0, checksum=0, chunks=b"")
        return self.link(resolved, self._superblock.new_inode(), file, time_ns, facts)

    def compose(self, change: op.Compose, entry: Entry) -> op.Stat:
        """Make a file of other files. The parts lose their names, but keep their inodes and so their chunks' ids."""
        parts = self._find_parts(change)
        crcs = [stored.crc for inode, part in parts.items() for _, _, stored in self._inodes.pieces(inode, part.file)]
        if len(crcs) > CHUNKS_MAX:
            raise FileTooLarge(f"the parts have {len(crcs)} chunks; a file has at most {CHUNKS_MAX}")
        ranges = self._ranges_of(parts)
        resolved = self.prepare_path(change, entry.time_ns)  # the last check, since it may make folders
        for part in parts.values():
            self._tables.will_change(part.resolved.parent, part.resolved.name)
        if self._must_share(parts):
            return self._compose_shared(change, resolved, parts, ranges, file_checksum(crcs), entry.time_ns)
        facts = self._facts_of_composed(resolved, parts, entry.time_ns)
        if len(parts) == 1:
            (inode,) = parts
            del self._tables.places[self._tables.id_of(inode)]  # the inode may get the id of the file that it replaces
            chunks = parts[inode].file.chunks
        else:
            inode = self._superblock.new_inode()
            chunks = COMPOSED
            self._tables.compose(inode, parts)
        size = sum(part.file.size for part in parts.values())
        file = self._record(change, resolved, entry.time_ns, size, file_checksum(crcs), chunks)
        self._lifetimes.file_count -= len(parts)  # `link` counts the new file, and `unlink_files` uncounts nothing
        self._lifetimes.byte_count -= size
        if resolved.inode in parts:  # that part hands its name over, and must not be freed as a replaced file
            del parts[resolved.inode]
            resolved = ResolvedPath(resolved.parent, resolved.name, None)
        stat = self.link(resolved, inode, file, entry.time_ns, facts)
        self._tree.unlink_files([part.resolved for part in parts.values()], entry.time_ns)
        return stat

    def _must_share(self, parts: dict[int, _Part]) -> bool:
        """Return whether a composed file cannot take its parts over: one has no chunks, or keeps another name."""
        return any(
            isinstance(part.file, SharedFileInode) or self._tables.is_linked(inode) for inode, part in parts.items()
        )

    def _ranges_of(self, parts: dict[int, _Part]) -> RangeList | None:
        """Return the ranges of a composed file, if any of its parts has ranges. Raises `FileTooLarge`."""
        if not any(isinstance(part.file, RangedFileInode) for part in parts.values()):
            return None
        ranges = RangeList()
        for inode, part in parts.items():
            for each in self._inodes.ranges(inode, part.file):
                ranges.add(each.size, each.chunk, each.offset)
            if len(ranges) > RANGES_MAX or ranges.size > FILE_SIZE_MAX:
                raise FileTooLarge(f"the parts have more than {RANGES_MAX} ranges, or {FILE_SIZE_MAX} bytes")
        return ranges

    def _facts_of_composed(self, resolved: ResolvedPath, parts: dict[int, _Part], time_ns: int) -> Facts | None:
        """Return the facts of a composed file. Onto a file it is a put, and a single part under a new name is moved."""
        if not self._tables.keeps_facts:
            return None
        if resolved.inode is not None:
            return self._facts_of_put(resolved.inode, time_ns)
        return self._facts_of_put(next(iter(parts)), time_ns) if len(parts) == 1 else Facts(time_ns)

    def _compose_shared(
        self,
        change: op.Compose,
        resolved: ResolvedPath,
        parts: dict[int, _Part],
        ranges: RangeList | None,
        checksum: int,
        time_ns: int,
    ) -> op.Stat:
        """Make a file of parts that it cannot take over. The new file shares the content of all."""
        size = sum(part.file.size for part in parts.values())
        file = self._record(change, resolved, time_ns, size, checksum, b"")
        packed = b"".join([content_parts(inode, part.file) for inode, part in parts.items()])
        shared = SharedFileInode(file.mode, file.mtime_ns, size, checksum, b"", attributes_of(file), packed)
        if ranges is not None:
            shared = ranges.record(shared)
        self._lifetimes.refer(unpack_parts(shared.parts))  # before the parts lose their names, which would free them
        facts = self._facts_of_composed(resolved, parts, time_ns)
        if resolved.inode is None and facts is not None:
            self._tables.places.pop(facts.id, None)  # a single part hands its id over, and is no second name
        stat = self.link(resolved, self._superblock.new_inode(), shared, time_ns, facts)
        others = {inode: part.resolved for inode, part in parts.items() if part.resolved != resolved}
        self._tree.unlink_files(list(others.values()), time_ns)
        for inode in others:
            self._lifetimes.unlinked(inode)
        return stat

    def _find_parts(self, change: op.Compose) -> dict[int, _Part]:
        """Return the parts of a `Compose` by inode, in order. Raises `Refused` if they cannot form a file."""
        parts = {}
        for wanted in change.parts:
            resolved, inode, file = self._inodes.file_at(wanted.path)
            self._tree.check_writable(resolved, wanted.path)
            check_expected(wanted, inode)
            parts[inode] = _Part(resolved, file)
        if len(parts) != len(change.parts):
            raise BadCommit("a file is named twice among the parts; copy it first")
        has_composed = any(part.file.chunks == COMPOSED for part in parts.values())
        if len(parts) > 1 and has_composed and not self._must_share(parts):
            raise BadCommit("a part is composed itself; copy it first")
        return parts

    # --- the three steps by which every new file gets its name
    def prepare_path(self, change: _NewFile, time_ns: int) -> ResolvedPath:
        """Check a new file's path, expected version and size of attributes, and return the resolved path.

        With `below`, missing folders above the file are made. So the caller must refuse nothing afterwards.
        """
        if change.attributes:
            size = sum(len(name.encode()) + len(value) for name, value in change.attributes)
            if size > ATTRIBUTES_SIZE_MAX:
                raise AttributesTooLarge(f"attributes of {size} bytes; a file has at most {ATTRIBUTES_SIZE_MAX}")
        try:
            resolved = self._tree.resolve_new_file(change.path, replace=change.replace)
        except NotFound:
            if not change.below or change.expected is not None:
                raise
            self._tree.inode(change.below)  # raises unless that folder exists
            folder = change.path.rpartition("/")[0] or "/"
            self._tree.make_folders(folder, FOLDER_MODE, time_ns, is_implied=True)
            return self._tree.resolve_new_file(change.path, replace=change.replace)
        if change.expected is not None:
            check_expected(change, resolved.inode)
        return resolved

    def _record(
        self, change: _NewFile, resolved: ResolvedPath, time_ns: int, size: int, checksum: int, chunks: Packed
    ) -> FileInode:
        """Return the record of a new file. By default the file inherits the mode of the file that it replaces."""
        mode = change.mode
        if mode is None:
            replaced = None if resolved.inode is None else self._tables.leaf(resolved.inode)
            mode = replaced.mode if isinstance(replaced, FileInode) else FILE_MODE
        mtime_ns = time_ns if change.mtime_ns is None else change.mtime_ns
        if change.attributes:
            return FileInodeWithAttributes(mode, mtime_ns, size, checksum, chunks, change.attributes)
        return FileInode(mode, mtime_ns, size, checksum, chunks)

    def next_facts(self, inode: int, time_ns: int, *, is_append: bool = False) -> Facts:
        """Return the facts of the version that follows `inode`. Content turns a special file into another file."""
        old = self._tables.facts(inode)
        if old.special:
            return Facts(time_ns)
        origin = (old.origin or inode) if is_append else 0
        return Facts(time_ns, old.id or inode, origin, old.owner, old.group, xattrs=old.xattrs)

    def _facts_of_put(self, inode: int, time_ns: int) -> Facts:
        """Return the facts of a put onto a name of `inode`. A file with other names stays, so the put is a new one."""
        facts = self.next_facts(inode, time_ns)
        if facts.id in self._tables.hard_links:
            return msgspec.structs.replace(facts, id=self._superblock.new_inode())
        return facts

    def link(
        self, resolved: ResolvedPath, inode: int, file: FileInode, time_ns: int, facts: Facts | None = None
    ) -> op.Stat:
        """Store a file's record, point the name to the file, and free the file that had the name before.

        Without `facts` the file is a put onto that name, or else a new file without an owner. The next version of a
        file with several names gets all of them.
        """
        tables = self._tables
        folder_time_ns: int | None = time_ns
        if not tables.keeps_facts:
            facts = None
        elif facts is None and resolved.inode is not None:
            facts = self._facts_of_put(resolved.inode, time_ns)
        elif facts is None and file.mtime_ns != time_ns:
            facts = Facts(time_ns)
        if facts is not None and tables.places.get(facts.id) == key_of(resolved.parent, resolved.name):
            folder_time_ns = None  # the name stays with its file
        tables.set_leaf(inode, file, facts)
        if facts is not None and facts.id in tables.hard_links:
            tables.relink(facts.id, inode)
        else:
            tables.link(resolved.parent, resolved.name, inode, folder_time_ns)
        self._lifetimes.file_count += 1
        self._lifetimes.byte_count += file.size
        if resolved.inode is not None:
            self._lifetimes.unlinked(resolved.inode)
        return self._tree.stat(resolved.name, inode)

    # --- for the repair planner
    def relocate(self, change: op.Relocate, _: Entry) -> None:
        """Record the new servers of a chunk. The copies on all servers that are no longer listed become garbage."""
        old_servers = tuple([self._servers.number(name) for name in change.was])
        new_servers = tuple([self._servers.number(name) for name in change.servers])
        if not new_servers or len(set(new_servers)) != len(new_servers):
            raise Refused(f"a chunk cannot be on {change.servers}; name one server or more, each once")
        file = self._inodes.file(change.inode)
        chunks = list(chunks_of(file)) if file is not None else []
        if file is None or change.index >= len(chunks) or chunks[change.index].servers != old_servers:
            raise StaleVersion(f"chunk {change.index} of inode {change.inode} is not on {change.was} any more")

        old = chunks[change.index]
        new = msgspec.structs.replace(old, servers=new_servers)
        chunks[change.index] = new
        self._tables.set_leaf(change.inode, msgspec.structs.replace(file, chunks=pack_chunks(tuple(chunks))))
        self._servers.expect(change.inode, (old,), -1, change.index)
        self._servers.expect(change.inode, (new,), 1, change.index)

        added = tuple([number for number in new_servers if number not in old_servers])
        self._servers.committed((msgspec.structs.replace(new, servers=added),))
        removed = [number for number in old_servers if number not in new_servers]
        if removed:
            self._lifetimes.freed.append(FreedChunk(chunk_id(change.inode, change.index), self._servers.names(removed)))


def check_expected(change: _NewFile | op.Part, inode: int | None) -> None:
    """Raise `OtherVersion` or `NotFound` if a change expects another version at its path than `inode`."""
    if change.expected in (None, inode):
        return
    if inode is None:
        raise NotFound(f"there is no file {change.path}; version {change.expected} was expected")
    raise OtherVersion(f"{change.path} is version {inode}; {change.expected} was expected")
