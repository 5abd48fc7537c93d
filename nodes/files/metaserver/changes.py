"""The steps that every new version of a file takes, and the changes that need no more: puts and empty files.

A version gets its name in three steps: `prepare_path` checks the name, `new_record` makes the record, and `link` stores
it and frees the former version. The other kinds of versions use these steps from `composing.py`, `sharing.py`,
`splicing.py` and `by_id.py`. `operations.py` says what each change means to a client.

A change must be made whole or not at all, and there is no undo. So each method first does all that can raise `Refused`,
and only then changes the state. Time and session come from the log's entry, so all replicas agree on both. Stored logs
are applied again by later versions, so even the order in which a change takes new inodes must stay.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

import msgspec

from zactor.replication.statemachine import Entry

from .. import operations as op
from ..messages import ATTRIBUTES_SIZE_MAX, AttributesTooLarge, NotFound, OtherVersion
from .tables import Facts, FileInode, FileInodeWithAttributes, Packed, StoredChunk, key_of, pack_chunks
from .tree import ResolvedPath

if TYPE_CHECKING:
    from .namespace import Namespace

FILE_MODE = 0o644
FOLDER_MODE = 0o755

_NewFile: TypeAlias = op.Create | op.Commit | op.Compose
"""The changes that give a path a new file. All have the fields `path`, `replace`, `mode` and so on."""


class ContentChanges:
    """Begins and ends puts, makes empty files, and gives each new version its name. It has no state of its own."""

    def __init__(self, namespace: Namespace) -> None:
        self._superblock = namespace.superblock
        self._tables = namespace.tables
        self._tree = namespace.tree
        self._servers = namespace.servers
        self._writes = namespace.writes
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
        file = self.new_record(change, resolved, time_ns, change.size, change.checksum, pack_chunks(chunks))
        return self.link(resolved, change.inode, file, time_ns, facts)

    def keep_put(self, inode: int, chunks: tuple[StoredChunk, ...]) -> None:
        """End a checked put, and keep its chunks as a file without a name.

        The caller must add a reference to each chunk or to the file. Only the release of a reference frees them.
        """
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

    # --- empty files
    def create(self, change: op.Create, entry: Entry) -> op.Stat:
        """Make an empty file, which has no chunks."""
        return self.create_at(self.prepare_path(change, entry.time_ns), change, entry.time_ns)

    def create_at(self, resolved: ResolvedPath, change: op.Create, time_ns: int, facts: Facts | None = None) -> op.Stat:
        """Make an empty file whose name has passed all checks. `facts` is as in `link`."""
        file = self.new_record(change, resolved, time_ns, size=0, checksum=0, chunks=b"")
        return self.link(resolved, self._superblock.new_inode(), file, time_ns, facts)

    # --- the three steps by which every new file gets its name
    def prepare_path(self, change: _NewFile, time_ns: int) -> ResolvedPath:
        """Check a new file's path, expected version and size of attributes, and return the resolved path.

        With `below`, missing folders above the file are made. So the caller must refuse nothing afterwards.
        """
        if change.attributes:
            size = sum(len(name.encode()) + len(value) for name, value in change.attributes)
            if size > ATTRIBUTES_SIZE_MAX:
                raise AttributesTooLarge(
                    f"the attributes are too large: {size} bytes, but the limit is {ATTRIBUTES_SIZE_MAX}"
                )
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

    def new_record(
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
        """Return the facts of the version that follows `inode`: the same id, owner and extended attributes.

        Only an append continues the `origin`. A special file, such as a pipe, has no versions, so nothing is inherited.
        """
        old = self._tables.facts(inode)
        if old.special:
            return Facts(time_ns)
        origin = (old.origin or inode) if is_append else 0
        return Facts(time_ns, old.id or inode, origin, old.owner, old.group, xattrs=old.xattrs)

    def facts_of_put(self, inode: int, time_ns: int) -> Facts:
        """Return the facts of a put onto a name of `inode`.

        A put replaces only one name. If the old file has other names, it stays with its id, and the put gets a new id.
        """
        facts = self.next_facts(inode, time_ns)
        if facts.id in self._tables.hard_links:
            return msgspec.structs.replace(facts, id=self._superblock.new_inode())
        return facts

    def link(
        self, resolved: ResolvedPath, inode: int, file: FileInode, time_ns: int, facts: Facts | None = None
    ) -> op.Stat:
        """Store a file's record, point the name to the file, and free the file that had the name before.

        Without `facts`, the file gets those of a put if the name is taken, and has no owner if the name is free. If
        `facts` has the id of a file with hard links, all names of that file get the new version.

        This is the only change that adds a file to the totals of `FileLifetimes`. A caller that must not have the old
        file freed passes `resolved` without its inode, and calls `FileLifetimes.uncount` for that file itself.
        """
        tables = self._tables
        folder_time_ns: int | None = time_ns
        if not tables.stores_facts:
            facts = None
        elif facts is None and resolved.inode is not None:
            facts = self.facts_of_put(resolved.inode, time_ns)
        elif facts is None and file.mtime_ns != time_ns:
            facts = Facts(time_ns)  # without facts, the ctime would be the mtime that the client has chosen
        if facts is not None and tables.keys_by_id.get(facts.id) == key_of(resolved.parent, resolved.name):
            folder_time_ns = None  # as in POSIX, new content of a file leaves the times of its folder as they are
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


def check_expected(change: _NewFile | op.Part, inode: int | None) -> None:
    """Raise `OtherVersion` or `NotFound` if a change expects another version at its path than `inode`."""
    if change.expected in (None, inode):
        return
    if inode is None:
        raise NotFound(f"there is no file {change.path}; version {change.expected} was expected")
    raise OtherVersion(f"{change.path} has version {inode}, but version {change.expected} was expected")
