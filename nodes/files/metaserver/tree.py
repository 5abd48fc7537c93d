"""The tree of folders, files and symbolic links: resolves paths, and changes names by the rules of POSIX.

This module knows names, and nothing about chunks or servers. When a name is removed or replaced, the caller gets the
inode that had the name, and decides when to free that inode (`lifetimes.py`).

A cache maps the paths of folders to their inodes, so that not every request walks from the root. Replicas have
different caches, since queries fill the cache, too. So the cache must never change an answer, and is cleared whenever a
folder or a link loses its name.

Every change here refuses the names of snapshots, which only `folder_snapshots.py` makes and removes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import cast

import msgspec

from zactor.message import encode

from ..messages import (
    HARD_LINKS_MAX,
    AlreadyExists,
    BadPath,
    IsAFolder,
    Loop,
    NotAFolder,
    NotEmpty,
    NotFound,
    ReadOnly,
    TooManyLinks,
)
from ..operations import SNAPSHOTS, Attributes, Page, Stat
from ..paths import PATH_SIZE_MAX, check_target, plain_name, split, split_target
from .tables import NAME_AT, ROOT, FolderInode, RangedFileInode, SharedFileInode, SymlinkInode, Tables, attributes_of

LINKS_MAX = 40
"""The most symbolic links that the resolution of a path follows, as in Linux."""

PAGE_XATTRS_SIZE_MAX = 1 << 20
"""The bytes of extended attributes at which a page of a listing ends early, so that it fits into a message."""

KNOWN_FOLDERS_MAX = 4_096
"""The most folders in the cache. A full cache is cleared."""


KNOWN_LENGTH_MAX = PATH_SIZE_MAX // 4
"""The most characters of a path that uses the cache.

A hit skips the check of the path's size, so only paths that cannot be too long in UTF-8 may hit.
"""


class ResolvedPath(msgspec.Struct, frozen=True):
    """The end of a path: a name in the folder `parent`, and the inode with that name, if any. The root has no name."""

    parent: int
    name: bytes
    inode: int | None


class _FormerStat(msgspec.Struct, frozen=True, array_like=True, tag="stat"):
    """A `Stat` with only the fields of format 3."""

    name: str
    inode: int
    kind: str
    size: int
    mode: int
    mtime_ns: int
    checksum: int
    target: str
    attributes: Attributes
    is_implied: bool


def former_stat(stat: Stat) -> Stat:
    """Return a `Stat` that is encoded as in format 3. Sessions store outcomes, so replicas must agree on them."""
    return cast("Stat", _FormerStat(*msgspec.structs.astuple(stat)[: len(_FormerStat.__struct_fields__)]))


class NameTree:
    """Resolves paths to inodes, lists folders, and makes, removes and renames names, all within `tables`.

    `new_inode` returns an unused inode. A refused change uses up none.
    """

    def __init__(self, tables: Tables, new_inode: Callable[[], int]) -> None:
        self.tables = tables
        self._new_inode = new_inode
        self._cached_folders: dict[str, int] = {}  # inodes by path, with '/' at the end

    # --- resolving paths
    def resolve(self, path: str, *, follow: bool) -> ResolvedPath:
        """Return the folder and the name at which a path ends. With `follow`, a link at the end is followed.

        The last name need not exist. Raises `NotFound` or `NotAFolder` for the folders before; `BadPath`, `Loop`.
        """
        cut = path.rfind("/") + 1
        parent = self._cached_folders.get(path[:cut])
        last = plain_name(path[cut:])
        if parent is None or last is None or len(path) > KNOWN_LENGTH_MAX:
            names = split(path)
            if not names:
                return ResolvedPath(ROOT, b"", ROOT)
            parent = self._folder_of(path[:cut], names[:-1])
            last = names[-1]
        inode = self.tables.find(parent, last)
        if follow and inode is not None and inode not in self.tables.folders:
            record = self.tables.leaf(inode)
            if isinstance(record, SymlinkInode):
                return self._walk(parent, split_target(record.target), path, 1, absolute=record.target[0] == "/")
        return ResolvedPath(parent, last, inode)

    def inode(self, path: str, *, follow: bool = True) -> tuple[ResolvedPath, int]:
        """Resolve a path that must exist, and return the result together with the inode. Raises `NotFound`."""
        resolved = self.resolve(path, follow=follow)
        if resolved.inode is None:
            raise NotFound(f"there is no file or folder {path}")
        return resolved, resolved.inode

    def _folder_of(self, folder: str, names: list[bytes]) -> int:
        """Return the inode of the folder with this path and these names, and cache the result."""
        resolved = self._walk(ROOT, names, folder, 0, absolute=True)
        if resolved.inode is None:
            raise NotFound(f"there is no folder {folder}")
        if resolved.inode not in self.tables.folders:
            raise NotAFolder(f"{folder} is not a folder")
        if len(folder) <= KNOWN_LENGTH_MAX:
            if len(self._cached_folders) >= KNOWN_FOLDERS_MAX:
                self._cached_folders.clear()
            self._cached_folders[folder] = resolved.inode
        return resolved.inode

    def _walk(self, start: int, names: Iterable[bytes], path: str, links: int, *, absolute: bool) -> ResolvedPath:
        """Resolve `names` from the folder `start`, or from the root if `absolute`, following all links.

        `links` counts the links that were followed before, and `path` is for errors. '..' in the root is the root.
        """
        tables = self.tables
        resolved = self._resolved_folder(ROOT if absolute else start)
        todo = list(names)[::-1]  # a stack, onto which a link pushes the names of its target
        while todo:
            name = todo.pop()
            parent = resolved.inode
            if parent is None:
                raise NotFound(f"the folder {resolved.name.decode()!r} in the path {path} does not exist")
            if parent not in tables.folders:
                raise NotAFolder(f"{resolved.name.decode()!r} in the path {path} is not a folder")
            if name in (b"", b"."):
                continue
            if name == b"..":
                resolved = self._resolved_folder(tables.folders[parent].parent)
                continue
            inode = tables.find(parent, name)
            resolved = ResolvedPath(parent, name, inode)
            if inode is None or inode in tables.folders:
                continue
            record = tables.leaf(inode)
            if isinstance(record, SymlinkInode):
                links += 1
                if links > LINKS_MAX:
                    raise Loop(f"{path} goes through more than {LINKS_MAX} symbolic links")
                todo.extend(split_target(record.target)[::-1])
                resolved = self._resolved_folder(ROOT if record.target[0] == "/" else parent)
        return resolved

    def _resolved_folder(self, inode: int) -> ResolvedPath:
        folder = self.tables.folders[inode]
        return ResolvedPath(folder.parent, folder.name, inode)

    # --- answers for clients
    def stat(self, name: bytes, inode: int) -> Stat:
        """Return the `Stat` of a file, folder or link, under the given name. Each `Stat` of an inode is made here."""
        tables = self.tables
        folder = tables.folders.get(inode)
        if folder is not None:
            facts = tables.facts(inode)
            stat = Stat(
                name=name.decode(),
                inode=inode,
                kind="folder",
                size=0,
                mode=folder.mode,
                mtime_ns=folder.mtime_ns,
                is_implied=folder.is_implied,
                id=inode,
                ctime_ns=facts.ctime_ns,
                owner=facts.owner,
                group=facts.group,
                folders=tables.subfolders.get(inode, 0),
                is_read_only=inode in tables.read_only,
                xattrs=facts.xattrs,
            )
            return stat if tables.stores_facts else former_stat(stat)
        record, facts = tables.leaf_and_facts(inode)
        if isinstance(record, SymlinkInode):
            stat = Stat(
                name=name.decode(),
                inode=inode,
                kind="link",
                size=len(record.target.encode()),
                mode=0o777,
                mtime_ns=record.mtime_ns,
                target=record.target,
                id=inode,
                ctime_ns=facts.ctime_ns,
                owner=facts.owner,
                group=facts.group,
                links=tables.link_count(inode),
                xattrs=facts.xattrs,
            )
        else:
            stat = Stat(
                name=name.decode(),
                inode=inode,
                kind="file",
                size=record.size,
                mode=record.mode,
                mtime_ns=record.mtime_ns,
                checksum=record.checksum,
                attributes=attributes_of(record),
                id=facts.id or inode,
                ctime_ns=facts.ctime_ns,
                owner=facts.owner,
                group=facts.group,
                special=facts.special,
                device=facts.device,
                origin=facts.origin or inode,
                is_read_only=isinstance(record, SharedFileInode) and record.is_in_snapshot,
                hole_size=record.hole_size if record.__class__ is RangedFileInode else 0,
                links=tables.link_count(facts.id or inode) if tables.hard_links else 1,
                xattrs=facts.xattrs,
            )
        return stat if tables.stores_facts else former_stat(stat)

    def page(self, path: str, after: str, limit: int) -> Page:
        """Return up to `limit` entries of a folder after a name, sorted by bytes. A file lists only itself."""
        _, inode = self.inode(path)
        if inode not in self.tables.folders:
            name = last_name(path)
            return Page((self.stat(name, inode),) if after.encode() < name else (), more=False)
        return self.page_of(inode, after, limit)

    def page_of(self, inode: int, after: str, limit: int) -> Page:
        """Return up to `limit` entries of the folder `inode` after a name, sorted by bytes."""
        entries = self.tables.entries
        if inode == ROOT and self.tables.read_only:  # so that no walk over all files meets the snapshots
            keys = self.tables.names_in(inode, after.encode(), limit + 2)
            keys = [key for key in keys if entries[key] not in self.tables.read_only]
        else:
            keys = self.tables.names_in(inode, after.encode(), limit + 1)
        items = [self.stat(key[NAME_AT:], entries[key]) for key in keys[:limit]]
        return self.bounded_page(items, more=len(keys) > limit)

    def bounded_page(self, items: list[Stat], *, more: bool) -> Page:
        """Return a page with these items, or with the first of them if they have many extended attributes."""
        size = 0
        for index, stat in enumerate(items if self.tables.stores_facts else ()):
            if stat.xattrs:
                size += len(encode(stat.xattrs))
                if size > PAGE_XATTRS_SIZE_MAX:
                    return Page(tuple(items[:index]), more=True)
        return Page(tuple(items), more)

    def path_of(self, key: bytes) -> str:
        """Return the absolute path of the entry with this key."""
        folders = self.tables.folders
        names = [key[NAME_AT:]]
        inode = int.from_bytes(key[:NAME_AT], "big")
        while inode != ROOT:
            names.append(folders[inode].name)
            inode = folders[inode].parent
        return "/" + b"/".join(reversed(names)).decode()

    # --- changing names
    def check_writable(self, resolved: ResolvedPath, path: str) -> None:
        """Raise `ReadOnly` if a name is in a snapshot, or is a snapshot, or is the folder of all snapshots."""
        read_only = self.tables.read_only
        if resolved.parent in read_only or resolved.inode in read_only:
            raise ReadOnly(
                f"{path} is read-only, like everything in {SNAPSHOTS}. To get a writable copy, use `zactor fs "
                "cp`. To remove a whole snapshot, run `zactor fs snapshot --remove NAME`"
            )

    def resolve_new_file(self, path: str, *, replace: bool) -> ResolvedPath:
        """Resolve the path for a new file. Raises `IsAFolder`, and without `replace` also `AlreadyExists`.

        As in open(2) with O_CREAT, a link at the end is followed, even to a name that does not exist. Without `replace`
        the link itself counts as existing, as with O_EXCL.
        """
        resolved = self.resolve(path, follow=replace)
        if self.tables.read_only:
            self.check_writable(resolved, path)
        if resolved.inode is not None:
            if not replace:
                raise AlreadyExists(f"{path} already exists")
            if resolved.inode in self.tables.folders:
                raise IsAFolder(f"{path} is a folder")
        return resolved

    def make_folder(self, path: str, mode: int, time_ns: int, *, is_implied: bool = False) -> None:
        """Make an empty folder, or make an implied folder there permanent. Raises `AlreadyExists`, `ReadOnly`."""
        resolved = self.resolve(path, follow=False)
        if resolved.inode is not None:
            if is_implied or not self.make_permanent(resolved.inode, mode, time_ns):
                raise AlreadyExists(f"{path} already exists")
            self._new_inode()  # stays unused; stored logs count on that
            return
        self.check_writable(resolved, path)
        self.add_folder(resolved.parent, resolved.name, mode, time_ns, is_implied=is_implied)

    def make_permanent(self, inode: int, mode: int, time_ns: int) -> bool:
        """Make an implied folder permanent. Return whether the folder was implied."""
        folder = self.tables.folders.get(inode)
        if folder is None or not folder.is_implied or inode in self.tables.read_only:
            return False
        self.tables.will_change(folder.parent, folder.name)
        folder = self.tables.changing(inode)
        folder.is_implied = False
        if folder.mode != mode:
            folder.mode = mode
            self.stamp(inode, time_ns)
        return True

    def make_folders(self, path: str, mode: int, time_ns: int, *, is_implied: bool = False) -> None:
        """Make a folder and all missing folders above.

        Unless `is_implied`, the implied folders on the way become permanent. Raises `NotAFolder` for a file on the way,
        `AlreadyExists` for a file at the end, `NotFound` for a link that leads nowhere, and `ReadOnly`.
        """
        names = split(path)
        above = [ROOT]  # the folders of the path that exist
        for name in names:
            if self.tables.find(above[-1], name) is None:
                break
            resolved = self._walk(above[-1], [name], path, 0, absolute=False)
            if resolved.inode is None:
                raise NotFound(f"{name.decode()!r} in the path {path} is a broken symbolic link")
            if resolved.inode not in self.tables.folders:
                if len(above) == len(names):
                    raise AlreadyExists(f"{path} already exists, and is not a folder")
                raise NotAFolder(f"{name.decode()!r} in the path {path} is not a folder")
            above.append(resolved.inode)
        missing = names[len(above) - 1 :]
        if missing:
            self.check_writable(ResolvedPath(above[-1], missing[0], None), path)
        if not is_implied:
            for existing in above:
                self.make_permanent(existing, mode, time_ns)
        parent = above[-1]
        for name in missing:
            parent = self.add_folder(parent, name, mode, time_ns, is_implied=is_implied)

    def add_folder(self, parent: int, name: bytes, mode: int, time_ns: int, *, is_implied: bool) -> int:
        """Make a folder under a free name, and return its inode."""
        inode = self._new_inode()
        self.tables.add_folder(inode, FolderInode(mode, time_ns, parent, name, 0, is_implied))
        self.tables.link(parent, name, inode, time_ns)
        return inode

    def make_link(self, path: str, target: str, time_ns: int) -> None:
        """Make a symbolic link. Raises `AlreadyExists`, `ReadOnly`, and `BadPath` for an invalid target."""
        if self.tables.stores_facts:
            check_target(target)
        else:
            split_target(target)  # stored logs count on its stricter check
        resolved = self.resolve(path, follow=False)
        if resolved.inode is not None:
            raise AlreadyExists(f"{path} already exists")
        self.check_writable(resolved, path)
        self.add_link(resolved, target, time_ns)

    def add_link(self, resolved: ResolvedPath, target: str, time_ns: int) -> int:
        """Make a symbolic link under a free name, and return its inode."""
        inode = self._new_inode()
        self.tables.set_leaf(inode, SymlinkInode(time_ns, target))
        self.tables.link(resolved.parent, resolved.name, inode, time_ns)
        return inode

    def add_name(self, source: ResolvedPath, goal: ResolvedPath, path: str, to: str, time_ns: int) -> Stat:
        """Give a file or link a further name, as link(2) does. The caller frees what had that name.

        `path` and `to` are for errors. Raises `IsAFolder`, `ReadOnly`, `TooManyLinks`.
        """
        tables = self.tables
        inode = source.inode
        assert inode is not None, "the source was found"
        if inode in tables.folders:
            raise IsAFolder(f"{path} is a folder, and folders cannot have hard links; make a symbolic link")
        if goal.inode in tables.folders:
            raise IsAFolder(f"{to} is a folder")
        self.check_writable(source, path)
        self.check_writable(goal, to)
        if goal.inode != inode:
            if tables.link_count(tables.id_of(inode)) >= HARD_LINKS_MAX:
                raise TooManyLinks(f"{path} has {HARD_LINKS_MAX} hard links, which is the limit; copy it instead")
            tables.will_change(source.parent, source.name)
            tables.link(goal.parent, goal.name, inode, time_ns)
            self.stamp(inode, time_ns)
            if goal.inode is not None:
                self._invalidate_cache(goal.inode)
        return self.stat(goal.name, inode)

    def remove(self, path: str, time_ns: int) -> int:
        """Remove the name of a file, link or empty folder, and return its inode. Raises `NotFound`, `NotEmpty`.

        Implied folders above that become empty are removed, too. The caller frees the returned inode.
        """
        resolved, inode = self.inode(path, follow=False)
        if inode == ROOT:
            raise BadPath("the root cannot be removed")
        self.remove_at(resolved, inode, path, time_ns)
        self._prune(resolved.parent, time_ns)
        return inode

    def remove_at(self, resolved: ResolvedPath, inode: int, path: str, time_ns: int) -> None:
        """Remove the name of `inode`, and no folder above. `path` is for errors."""
        self.check_writable(resolved, path)
        folder = self.tables.folders.get(inode)
        if folder is not None and folder.count:
            raise NotEmpty(f"the folder {path} is not empty (entries: {folder.count})")
        self.tables.unlink(resolved.parent, resolved.name, time_ns)
        self._invalidate_cache(inode)

    def imply(self, inode: int, time_ns: int) -> None:
        """Make a folder implied: the folder disappears with its last entry, or at once if empty."""
        folder = self.tables.folders[inode]
        self.tables.will_change(folder.parent, folder.name)
        self.tables.changing(inode).is_implied = True
        self._prune(inode, time_ns)

    def unlink_files(self, files: Sequence[ResolvedPath], time_ns: int) -> None:
        """Remove the names of several files, and then the implied folders that have become empty."""
        for resolved in files:
            self.tables.unlink(resolved.parent, resolved.name, time_ns)
        for resolved in files:
            self._prune(resolved.parent, time_ns)

    def rename(self, path: str, to: str, *, replace: bool, time_ns: int) -> int | None:
        """Rename as `Rename` says, and return the inode that was replaced, or None. A refusal changes nothing."""
        resolved = self.resolve(path, follow=False)
        goal = self.resolve(to, follow=False)
        replaced = self.move(resolved, goal, path, to, replace=replace, time_ns=time_ns)
        self._prune(resolved.parent, time_ns)
        return replaced

    def move(
        self, resolved: ResolvedPath, goal: ResolvedPath, path: str, to: str, *, replace: bool, time_ns: int
    ) -> int | None:
        """Do the work of `rename`, but remove no implied folder. `path` and `to` are for errors."""
        inode = resolved.inode
        if inode is None:
            raise NotFound(f"there is no file or folder {path}")
        if ROOT in (inode, goal.inode):
            raise BadPath("the root cannot be renamed or replaced")
        if self.tables.read_only:
            self.check_writable(resolved, path)
            self.check_writable(goal, to)
        if goal == resolved:
            return None
        folder = self.tables.folders.get(inode)
        if folder is not None:
            self._refuse_loop(inode, goal.parent, path, to)
        if goal.inode is not None:
            self._refuse_replacing(goal.inode, to, replace=replace, by_folder=folder is not None)
        self.tables.unlink(resolved.parent, resolved.name, time_ns)
        self.tables.link(goal.parent, goal.name, inode, time_ns)
        if folder is not None:
            moved = self.tables.changing(inode)
            moved.parent = goal.parent
            moved.name = goal.name
        self._invalidate_cache(inode)
        if goal.inode is not None:
            self._invalidate_cache(goal.inode)
        self.stamp(inode, time_ns)
        return goal.inode

    def _refuse_loop(self, inode: int, folder: int, path: str, to: str) -> None:
        """Raise `Loop` if `folder` is the folder `inode` or lies below."""
        # Compare inodes, and not paths: a link may lead into the folder under another name.
        while folder != ROOT:
            if folder == inode:
                raise Loop(f"{to} is below {path}: a folder cannot be moved into itself")
            folder = self.tables.folders[folder].parent

    def _refuse_replacing(self, inode: int, path: str, *, replace: bool, by_folder: bool) -> None:
        """Raise unless a rename may replace `inode`: a folder replaces only an empty folder, and a file no folder."""
        folder = self.tables.folders.get(inode)
        if not replace:
            raise AlreadyExists(f"{path} already exists")
        if folder is None and by_folder:
            raise NotAFolder(f"{path} is not a folder; a folder can only replace an empty folder")
        if folder is not None and not by_folder:
            raise IsAFolder(f"{path} is a folder; a file can only replace another file")
        if folder is not None and folder.count:
            raise NotEmpty(f"the folder {path} is not empty (entries: {folder.count})")

    def forget_paths(self) -> None:
        """Clear the cache of paths, since a folder has lost its name."""
        self._cached_folders.clear()

    def _invalidate_cache(self, inode: int) -> None:
        """Clear the cache if a folder or a link has lost its name, since cached paths may lead through that name."""
        if inode in self.tables.folders or isinstance(self.tables.leaf(inode), SymlinkInode):
            self._cached_folders.clear()

    def _prune(self, inode: int, time_ns: int) -> None:
        """Remove the folder `inode` if it is implied and empty, and then likewise the folders above."""
        folder = self.tables.folders.get(inode)
        while folder is not None and folder.is_implied and not folder.count:
            self.tables.unlink(folder.parent, folder.name, time_ns)
            self.tables.remove_folder(inode)
            self._cached_folders.clear()
            inode = folder.parent
            folder = self.tables.folders.get(inode)

    def set(self, path: str, time_ns: int, **fields: int) -> None:
        """Set `mode` or `mtime_ns` of a file or folder. A link at the end of the path is followed."""
        resolved, inode = self.inode(path)
        self.check_writable(resolved, path)
        self.set_at(resolved, inode, time_ns, **fields)

    def set_link_time(self, path: str, mtime_ns: int, time_ns: int) -> None:
        """Set the time of a symbolic link, and not of its target. Raises `NotFound` if the path is no link."""
        resolved, inode = self.inode(path, follow=False)
        record = None if inode in self.tables.folders else self.tables.leaf(inode)
        if not isinstance(record, SymlinkInode):
            raise NotFound(f"{path} is not a symbolic link")
        self.check_writable(resolved, path)
        self.set_at(resolved, inode, time_ns, mtime_ns=mtime_ns)

    def set_at(self, resolved: ResolvedPath, inode: int, time_ns: int, **fields: int) -> None:
        """Set fields in the record of `inode`, which has the name `resolved`."""
        self.tables.will_change(resolved.parent, resolved.name)
        if inode in self.tables.folders:
            folder = self.tables.changing(inode)
            for name, value in fields.items():
                setattr(folder, name, value)
        else:
            self.tables.set_leaf(inode, msgspec.structs.replace(self.tables.leaf(inode), **fields))
        self.stamp(inode, time_ns)

    def stamp(self, inode: int, time_ns: int) -> None:
        """Set the ctime of an inode. Before `AllowIds` nothing happens."""
        if self.tables.stores_facts:
            self.tables.set_facts(inode, msgspec.structs.replace(self.tables.facts(inode), ctime_ns=time_ns))


def last_name(path: str) -> bytes:
    """Return the last name in a path."""
    return path.rpartition("/")[2].encode()
