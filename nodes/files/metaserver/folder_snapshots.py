"""Snapshots of folders: read-only trees in `SNAPSHOTS`, whose files share the content of the originals.

A snapshot is an ordinary tree of entries. So reads, listings, repairs and the stored state need no special case.

To copy 100,000 names in one change would stall every replica. So `take` only notes the folder, and the leader proposes
steps that each copy a few names. Still the snapshot is of the moment of `take`, by one rule: before a name changes that
the snapshot has not copied yet, that name is copied out of turn (`_preserve`). The tree gets its name when all is
copied. A removed snapshot loses its name at once, and is freed in steps, too.

The names of one file become names of one copy, which counts only those within the snapshot. A change of such a file, or
of any of its names, first copies all of them (`Tables.will_change`).

All progress is replicated state, so a new leader goes on where the last one stopped.
"""

from __future__ import annotations

import msgspec

from .. import operations as op
from ..messages import AlreadyExists, BadPath, NotAFolder, NotFound, TooMany
from ..paths import split
from .inodes import Inodes
from .lifetimes import FileLifetimes
from .superblock import Superblock
from .tables import (
    NAME_AT,
    PART_ID_SIZE,
    ROOT,
    FileInode,
    ReadOnlyFolderInode,
    attributes_of,
    sharing_record,
    unpack_parts,
)
from .tree import NameTree

STEP_WORK = 512
"""The names and parts that a step copies or frees, in about 10 ms. Stored logs depend on this number."""

SNAPSHOTS_MAX = 1_000
"""The most snapshots of a file system, so that their list fits into an answer."""

UNFINISHED_MAX = 16
"""The most snapshots that are being copied at a time. Each adds a little to the cost of every change."""

FOLDER_NAME = op.SNAPSHOTS[1:].encode()


class OpenFolder(msgspec.Struct, array_like=True):
    """The progress of copying a folder's entries into the folder `target` of a snapshot."""

    target: int
    after: bytes = b""  # all names up to this one are done
    done: dict[bytes, bool] = {}  # later names that were copied out of turn, or did not exist at the snapshot's moment


class FolderSnapshot(msgspec.Struct, array_like=True):
    """The stored record of a snapshot, whose tree begins at the folder `top`.

    `open` has the folders that exist in the snapshot and still lack entries, by the inode of the original.
    """

    source: str
    time_ns: int
    top: int
    open: dict[int, OpenFolder]
    files: int = 0
    folders: int = 0
    size: int = 0


class SnapshotCatalog(msgspec.Struct, array_like=True):
    """All snapshots by name, the oldest first, and a stack of the folders of removed snapshots that are being freed."""

    by_name: dict[str, FolderSnapshot] = {}
    removing: list[int] = []


class FolderSnapshots:
    """Takes, lists and removes the snapshots of folders."""

    def __init__(self, superblock: Superblock, tree: NameTree, inodes: Inodes, lifetimes: FileLifetimes) -> None:
        self._superblock = superblock
        self._tree = tree
        self._tables = tree.tables
        self._inodes = inodes
        self._lifetimes = lifetimes
        self.linked_copies: dict[int, dict[int, int]] = {}
        """By the `top` of an unfinished snapshot: its copy of each inode with several names."""
        self.restore(SnapshotCatalog())

    def restore(self, catalog: SnapshotCatalog) -> None:
        """Go on with a stored catalog."""
        self.catalog = catalog
        self.by_name = catalog.by_name
        self._note_progress()

    def _note_progress(self) -> None:
        """Find the unfinished snapshots. While there are any, the tables announce each change of a name."""
        self._unfinished = {name: snapshot for name, snapshot in self.by_name.items() if snapshot.open}
        self._tables.before_change = self._preserve if self._unfinished else None
        self.is_busy = bool(self._unfinished or self.catalog.removing)
        """Whether `proceed` has work."""

    def listing(self, name: str) -> op.Snapshots:
        """Return all snapshots, or only the snapshot with this name if there is one."""
        return op.Snapshots(
            tuple(
                op.Snapshot(each, found.source, found.time_ns, found.files, found.folders, found.size, not found.open)
                for each, found in self.by_name.items()
                if name in ("", each)
            )
        )

    # --- changes of clients
    def take(self, change: op.TakeSnapshot, time_ns: int) -> None:
        """Begin a snapshot of a folder as it is now."""
        self._check_new(change.name)
        _, source = self._tree.inode(change.path)
        if source not in self._tables.folders:
            raise NotAFolder(f"{change.path} is not a folder; only folders have snapshots, so copy the file instead")
        if source in self._tables.read_only:
            raise BadPath(f"cannot take a snapshot of {change.path}; choose a folder outside of {op.SNAPSHOTS}")

        tables = self._tables
        if not self.by_name:
            folder = self._superblock.new_inode()
            tables.add_folder(folder, ReadOnlyFolderInode(0o555, time_ns, ROOT, FOLDER_NAME))
            self._link(ROOT, FOLDER_NAME, folder)
        top = self._superblock.new_inode()
        original = tables.folders[source]
        tables.add_folder(top, ReadOnlyFolderInode(original.mode, original.mtime_ns, ROOT, b""))
        self._copy_facts(source, top)
        self._hide(top, change.name)
        self.by_name[change.name] = FolderSnapshot(change.path, time_ns, top, {source: OpenFolder(top)})
        self._note_progress()

    def _check_new(self, name: str) -> None:
        """Raise `Refused` unless another snapshot with this name may begin."""
        if not name or "/" in name or name in (".", ".."):
            raise BadPath(f"{name!r} cannot be the name of a snapshot; give a name without '/', such as monday")
        split(f"/{name}")  # raises for any other name that no folder can have
        if name in self.by_name:
            raise AlreadyExists(f"the snapshot {name} already exists; choose another name, or remove that snapshot")
        if not self.by_name and self._tables.find(ROOT, FOLDER_NAME) is not None:
            raise AlreadyExists(
                f"snapshots are stored in {op.SNAPSHOTS}, but an ordinary file or folder already has that name; "
                "rename or remove it"
            )
        if len(self.by_name) >= SNAPSHOTS_MAX:
            raise TooMany(f"there are {SNAPSHOTS_MAX} snapshots, which is the limit; remove some")
        if len(self._unfinished) >= UNFINISHED_MAX:
            raise TooMany(
                f"{UNFINISHED_MAX} snapshots are already in progress, which is the limit; try again when one has "
                "finished"
            )

    def remove(self, name: str, time_ns: int) -> None:
        """Take a snapshot's name away, and let the next steps free its tree."""
        snapshot = self.by_name.pop(name, None)
        if snapshot is None:
            raise NotFound(f"there is no snapshot {name}; see: zactor fs snapshot")
        tables = self._tables
        folder = self._folder()
        if not snapshot.open:
            tables.unlink(folder, name.encode(), time_ns)
            self._hide(snapshot.top, name)
        self.catalog.removing.append(snapshot.top)
        self.linked_copies.pop(snapshot.top, None)
        self._note_progress()
        if not self.by_name:
            tables.unlink(ROOT, FOLDER_NAME, None)
            tables.remove_folder(folder)
        self._tree.forget_paths()

    def _folder(self) -> int:
        """Return the inode of `SNAPSHOTS`."""
        folder = self._tables.find(ROOT, FOLDER_NAME)
        assert folder is not None, "the folder exists as long as any snapshot"
        return folder

    def _hide(self, top: int, name: str) -> None:
        """Keep the tree of a snapshot without a name. Reports of problems still get a path for its files."""
        folder = self._tables.changing(top)
        folder.parent = ROOT
        folder.name = FOLDER_NAME + b"/" + name.encode()
        self._tables.keep(top)

    def _link(self, parent: int, name: bytes, inode: int) -> None:
        """Give an inode a name, and leave the folder's time as it is."""
        self._tables.link(parent, name, inode, None)

    def _copy_facts(self, original: int, inode: int) -> None:
        """Give a copy the owner, the ctime and the other facts of its original. The copy has an id of its own."""
        tables = self._tables
        if tables.stores_facts:
            facts = msgspec.structs.replace(tables.facts(original), id=0, origin=0)
            if facts != tables.facts(inode):
                tables.set_facts(inode, facts)

    # --- the leader's steps
    def proceed(self) -> None:
        """Do up to `STEP_WORK` units of work: first on the oldest unfinished snapshot, and then on removed ones."""
        left = STEP_WORK
        while left > 0 and self._unfinished:
            name, snapshot = next(iter(self._unfinished.items()))
            left -= self._copy_next(snapshot, left)
            if not snapshot.open:
                self._publish(name, snapshot)
        while left > 0 and self.catalog.removing:
            left -= self._free_next()
        self._note_progress()

    def _copy_next(self, snapshot: FolderSnapshot, limit: int) -> int:
        """Copy the next entries of the folder that was opened last, so that few folders are open. Return the work."""
        source = next(reversed(snapshot.open))
        opened = snapshot.open[source]
        work = 0
        for key in self._tables.names_in(source, opened.after, limit):
            opened.after = key[NAME_AT:]
            if opened.done.pop(opened.after, False):
                work += 1
            else:
                work += self._copy(snapshot, opened.target, opened.after, self._tables.entries[key])
            if work >= limit:
                return work
        del snapshot.open[source]
        return work + 1

    def _copy(self, snapshot: FolderSnapshot, target: int, name: bytes, original: int) -> int:
        """Copy a file, a link or a folder without its entries into the snapshot's folder `target`. Return the work."""
        tables = self._tables
        if original in tables.read_only:  # a snapshot of the root does not have the other snapshots
            return 1
        if original in self.linked_copies.get(snapshot.top, ()):
            self._link(target, name, self.linked_copies[snapshot.top][original])
            return 1
        inode = self._superblock.new_inode()
        if tables.is_linked(original):
            self.linked_copies.setdefault(snapshot.top, {})[original] = inode
        work = 1
        folder = tables.folders.get(original)
        if folder is not None:
            copy = ReadOnlyFolderInode(folder.mode, folder.mtime_ns, target, name, 0, folder.is_implied)
            tables.add_folder(inode, copy)
            snapshot.folders += 1
            if folder.count:
                snapshot.open[original] = OpenFolder(inode)
        elif isinstance(leaf := tables.leaf(original), FileInode):
            file = sharing_record(original, leaf, leaf.mode, leaf.mtime_ns, attributes_of(leaf), is_in_snapshot=True)
            self._lifetimes.refer(unpack_parts(file.parts))
            tables.set_leaf(inode, file)
            snapshot.files += 1
            snapshot.size += leaf.size
            work = max(1, len(file.parts) // PART_ID_SIZE)
        else:
            tables.set_leaf(inode, leaf)
        self._copy_facts(original, inode)
        self._link(target, name, inode)
        return work

    def _preserve(self, parent: int, name: bytes) -> None:
        """Copy an entry that is about to change into each unfinished snapshot that still needs it as it is.

        The folders above are copied first. Their places in the tree are those of the snapshot's moment, since the
        rename of a folder passes here, too.
        """
        tables = self._tables
        if parent in tables.read_only:
            return
        for snapshot in self._unfinished.values():
            way = [(parent, name)]
            above = parent
            while above not in snapshot.open and above != ROOT:
                folder = tables.folders[above]
                above = folder.parent
                way.append((above, folder.name))
            for source, entry in reversed(way):
                opened = snapshot.open.get(source)
                if opened is None or entry <= opened.after or entry in opened.done:
                    break  # the rest of the way is outside of the snapshot, is complete, or is newer
                opened.done[entry] = True
                original = tables.find(source, entry)
                if original is not None:
                    self._copy(snapshot, opened.target, entry, original)

    def _publish(self, name: str, snapshot: FolderSnapshot) -> None:
        """Give a complete snapshot its name."""
        self._tables.let_go(snapshot.top)
        top = self._tables.changing(snapshot.top)
        top.parent = self._folder()
        top.name = name.encode()
        self._link(top.parent, top.name, snapshot.top)
        del self._unfinished[name]
        self.linked_copies.pop(snapshot.top, None)

    def _free_next(self) -> int:
        """Free the first entry of the innermost folder of a removed snapshot, or that folder. Return the work."""
        tables = self._tables
        removing = self.catalog.removing
        inode = removing[-1]
        folder = tables.folders[inode]
        if not folder.count:
            if folder.parent == ROOT:
                tables.let_go(inode)
            else:
                tables.unlink(folder.parent, folder.name, 0)
            tables.remove_folder(removing.pop())
            return 1
        (key,) = tables.names_in(inode, b"", 1)
        entry = tables.entries[key]
        if entry in tables.folders:
            removing.append(entry)
            return 1
        file = self._inodes.file(entry)
        freed = len(self._lifetimes.freed)
        tables.unlink(inode, key[NAME_AT:], 0)
        self._lifetimes.unlinked(entry)
        part_count = 0 if file is None else len(self._inodes.parts(entry, file))
        return 1 + part_count + len(self._lifetimes.freed) - freed
