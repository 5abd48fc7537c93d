"""The requests of mounts, which name a file by its lasting id, and a name by the id of its folder.

A path may lead to another file at any moment, and a descriptor or a working folder must not. So nothing here walks a
path: `Tables.keys_by_id` leads from an id to one of its entries. The changes are those of the requests by path.
As in `changes.py`, each method first does all that can refuse.

Ids mean nothing after the state has gone back in time, and locks are lost then. So each request names its *era*.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from zactor.errors import Refused
from zactor.replication.statemachine import Entry

from .. import operations as op
from ..messages import (
    PAGE_SIZE_MAX,
    AlreadyExists,
    BadCommit,
    FileGone,
    IsAFolder,
    LockLost,
    NotAFolder,
    NotFound,
    NotUpgraded,
    OtherEra,
)
from ..paths import check_target, single_name
from .changes import FOLDER_MODE, ContentChanges, check_expected
from .sharing import SharingChanges
from .splicing import SpliceChanges
from .tables import NAME_AT, ROOT, Facts, SymlinkInode
from .tree import ResolvedPath
from .xattrs import changed_xattrs

if TYPE_CHECKING:
    from .namespace import Namespace

WAY_NAMES_MAX = 512
"""The most names that a `Way` lists. So many cost less than the question that they save."""


class RequestsById:
    """Makes the changes and answers the queries that name ids."""

    def __init__(
        self, namespace: Namespace, contents: ContentChanges, sharing: SharingChanges, splices: SpliceChanges
    ) -> None:
        self._contents = contents
        self._sharing = sharing
        self._splices = splices
        self._superblock = namespace.superblock
        self._tables = namespace.tables
        self._tree = namespace.tree
        self._writes = namespace.writes
        self._inodes = namespace.inodes
        self._lifetimes = namespace.lifetimes
        self._locks = namespace.locks

    # --- changes
    def change(self, change: op.ChangeById, entry: Entry) -> op.Outcome | None:
        """Check the guard of a change, and make the change."""
        self.check(change.guard, entry.session)
        match change:
            case op.ReserveIds():
                first = self._superblock.next_inode
                self._superblock.next_inode += change.count
                return op.Reserved(first)
            case op.MakeEntry():
                return self._make(change, entry.time_ns)
            case op.LinkEntry():
                source, _ = self._find(change.id)
                goal = self._free_place(change.place)
                return self._tree.add_name(source, goal, source.name.decode(), change.place.name, entry.time_ns)
            case op.RemoveEntry():
                return self._remove(change, entry.time_ns)
            case op.MoveEntry():
                return self._move(change, entry.time_ns)
            case op.SetSettings():
                return self._set(change, entry.time_ns)
            case op.SetXattrs():
                return self._set_xattrs(change, entry.time_ns)
            case op.StoreFile():
                return self._store(change, entry)
            case op.SetLock():
                return self._lock(change, entry)
        assert isinstance(change, op.DropLocks), "the namespace pins files itself"
        self._locks.end_session(entry.session)
        return None

    def check(self, guard: op.Guard, session: int) -> None:
        """Raise `LockLost` or `OtherEra` unless the state is what the sender of a change counts on."""
        if guard.lock_session and (guard.lock_session, guard.lock_era) != (session, self._superblock.era):
            raise LockLost(
                "this mounted folder has lost its file locks. Either it could not reach the metadata server for too "
                "long, or the file system was restored"
            )
        self._check_era(guard.era)

    def _check_era(self, era: int) -> None:
        if era not in (0, self._superblock.era):
            raise OtherEra(
                "the file system was restored or replaced after this file was looked up; open the file again"
            )

    def _make(self, change: op.MakeEntry, time_ns: int) -> op.Stat:
        resolved = self._free_place(change.place)
        settings = change.settings
        given = self._facts_in(settings, None)
        if change.kind == "file":
            facts = msgspec.structs.replace(Facts(time_ns, special=change.special, device=change.device), **given)
            create = op.Create("", mode=settings.mode, mtime_ns=settings.mtime_ns)
            return self._contents.create_at(resolved, create, time_ns, facts)
        if change.kind == "link":
            check_target(change.target)
            inode = self._tree.add_link(resolved, change.target, time_ns)
        else:
            inode = self._tree.add_folder(resolved.parent, resolved.name, FOLDER_MODE, time_ns, is_implied=False)
        return self._apply_settings(resolved, inode, settings, given, time_ns)

    def _remove(self, change: op.RemoveEntry, time_ns: int) -> op.Stat:
        name = change.place.name
        resolved = self._resolve(change.place)
        inode = resolved.inode
        if inode is None:
            raise NotFound(f"there is no file or folder {name}")
        if change.is_folder and inode not in self._tables.folders:
            raise NotAFolder(f"{name} is not a folder")
        if not change.is_folder and inode in self._tables.folders:
            raise IsAFolder(f"{name} is a folder")
        check_expected(op.Part(name, change.expected), inode)
        stat = self._tree.stat(resolved.name, inode)
        self._tree.remove_at(resolved, inode, name, time_ns)
        self._lifetimes.unlinked(inode)
        self._keep_folder(resolved.parent, time_ns)
        return stat

    def _move(self, change: op.MoveEntry, time_ns: int) -> op.Moved:
        resolved = self._resolve(change.place)
        goal = self._resolve(change.to)
        if change.replace and resolved.inode == goal.inode:
            goal = resolved  # rename(2) leaves both names of a file
        names = (change.place.name, change.to.name)
        replaced = self._tree.move(resolved, goal, *names, replace=change.replace, time_ns=time_ns)
        assert resolved.inode is not None, "a missing name is refused"
        self._keep_folder(resolved.parent, time_ns)
        stat = self._tree.stat(goal.name, resolved.inode)
        if replaced is None or self._tables.has_name(replaced):
            return op.Moved(stat)
        replaced_id = self._tables.id_of(replaced)
        self._lifetimes.unlinked(replaced)
        return op.Moved(stat, replaced_id)

    def _keep_folder(self, inode: int, time_ns: int) -> None:
        """Make an implied folder permanent. No program expects a folder to vanish with its last entry."""
        self._tree.make_permanent(inode, self._tables.folders[inode].mode, time_ns)

    def _set(self, change: op.SetSettings, time_ns: int) -> op.Stat:
        resolved, inode = self._find(change.id)
        name = resolved.name.decode()
        self._tree.check_writable(resolved, name)
        check_expected(op.Part(name, change.expected), inode)
        return self._apply_settings(resolved, inode, change.settings, self._facts_in(change.settings, inode), time_ns)

    def _set_xattrs(self, change: op.SetXattrs, time_ns: int) -> op.Stat:
        resolved, inode = self._find(change.id)
        self._tree.check_writable(resolved, resolved.name.decode())
        xattrs = changed_xattrs(self._tables.facts(inode).xattrs, change.values, change.must_exist)
        return self._apply_settings(resolved, inode, op.Settings(), {"xattrs": xattrs}, time_ns)

    def _facts_in(self, settings: op.Settings, inode: int | None) -> dict[str, Any]:
        """Return the fields of `Facts` that settings give to `inode`, or to a new file. Raises for wrong `xattrs`."""
        given: dict[str, Any] = _given(owner=settings.owner, group=settings.group)
        if not self._superblock.allowed_format:
            return given
        if settings.xattrs is not None:
            given["xattrs"] = changed_xattrs((), settings.xattrs)
        if settings.ctime_ns is not None:
            next_ns = 0 if inode is None else self._tables.facts(inode).ctime_ns + 1
            given["ctime_ns"] = max(settings.ctime_ns, next_ns)
        return given

    def _apply_settings(
        self, resolved: ResolvedPath, inode: int, settings: op.Settings, facts: dict[str, Any], time_ns: int
    ) -> op.Stat:
        fields = _given(mode=settings.mode, mtime_ns=settings.mtime_ns)
        if inode not in self._tables.folders and isinstance(self._tables.leaf(inode), SymlinkInode):
            fields.pop("mode", None)
        self._tree.set_at(resolved, inode, time_ns, **fields)
        self._tables.set_facts(inode, msgspec.structs.replace(self._tables.facts(inode), **facts))
        return self._tree.stat(resolved.name, inode)

    def _store(self, change: op.StoreFile, entry: Entry) -> op.Stat:
        resolved, facts = self._prepare_store(change, entry.time_ns)
        settings = change.settings
        facts = msgspec.structs.replace(facts, **self._facts_in(settings, resolved.inode))
        if isinstance(change, op.SpliceFile):
            return self._splices.store_at(resolved, change, entry, facts)
        name = resolved.name.decode()
        written = change.written
        if written is None:
            create = op.Create(name, mode=settings.mode, mtime_ns=settings.mtime_ns)
            return self._contents.create_at(resolved, create, entry.time_ns, facts)
        commit = op.Commit(
            written.inode,
            name,
            written.size,
            written.checksum,
            written.chunks,
            settings.mode,
            mtime_ns=settings.mtime_ns,
        )
        chunks = self._writes.check(entry.session, commit)
        if change.is_append:
            return self._sharing.append_at(resolved, commit, chunks, facts.ctime_ns)
        return self._contents.commit_at(resolved, commit, chunks, entry.time_ns, facts)

    def _prepare_store(self, change: op.StoreFile, time_ns: int) -> tuple[ResolvedPath, Facts]:
        """Check where a `StoreFile` goes, and return that name and the facts of the new version."""
        if change.is_append and (change.written is None or change.place is not None):
            raise BadCommit(
                "invalid request to append: it must refer to an existing file, and to the uploaded data that is "
                "to be appended"
            )
        if change.place is not None:
            resolved = self._free_place(change.place)
            if not ROOT < change.id < self._superblock.next_inode or change.id in self._tables.keys_by_id:
                raise BadCommit(
                    f"cannot create a file with the id {change.id}: the id is already in use, or was not reserved at "
                    "the metadata server first"
                )
            return resolved, Facts(time_ns, change.id)
        resolved, inode = self._find(change.id)
        name = resolved.name.decode()
        if self._inodes.file(inode) is None or self._tables.facts(inode).special:
            raise BadCommit(f"{name} is not a regular file")
        self._tree.check_writable(resolved, name)
        check_expected(op.Part(name, change.expected), inode)
        return resolved, self._contents.next_facts(inode, time_ns)

    def _lock(self, change: op.SetLock, entry: Entry) -> op.LockState:
        lock = msgspec.structs.replace(change.lock, session=entry.session)
        if lock.start > lock.end:
            raise Refused(
                f"a lock cannot begin at {lock.start} and end at {lock.end}: the start must not be after the end"
            )
        state = self._lock_state(change.id, lock, entry.index)
        if state.conflict is None:
            self._locks.set(change.id, lock)
        return state

    # --- queries
    def answer(self, query: op.IdQuestion, index: int) -> op.Answer:
        """Answer a query from the state at the log's `index`. Raises `Refused`."""
        if not self._superblock.era:
            raise NotUpgraded("the metadata servers have not enabled file ids yet, since some have not answered")
        self._check_era(query.era)
        match query:
            case op.GetEntry():
                if query.name:
                    found = self._found(self._resolve(op.Place(query.id, query.name)), index)
                else:
                    found = self._found_by_id(query.id, index)
                return found
            case op.GetWay():
                return self._way(query, index)
            case op.GetEntries():
                page = self._tree.page_of(self._folder(query.id), query.after, PAGE_SIZE_MAX)
                return op.Entries(self._found_by_id(query.id, index), page)
            case op.GetFile():
                return self.content(query, index)
            case op.GetLock():
                return self._lock_state(query.id, query.lock, index)

    def _way(self, query: op.GetWay, index: int) -> op.Way:
        steps = []
        folder = query.id
        for name in query.way.split("/"):
            found = self._found(self._resolve(op.Place(folder, name)), index)
            steps.append(found)
            if found.stat is None or found.stat.kind != "folder":
                return op.Way(tuple(steps))
            folder = found.stat.id
        if not query.wants_names or self._tables.folders[folder].count > WAY_NAMES_MAX:
            return op.Way(tuple(steps))
        keys = self._tables.names_in(folder, b"", WAY_NAMES_MAX)
        return op.Way(tuple(steps), b"/".join([key[NAME_AT:] for key in keys]).decode())

    def content(self, wanted: op.GetFile | op.PinFile, index: int) -> op.Found:
        """Return a version of a file with its chunks: the inode `version`, also without a name, or the present one."""
        inode = wanted.version
        resolved, inode = self._find(wanted.id) if inode is None else (ResolvedPath(0, b"", inode), inode)
        try:
            content = self._inodes.version(inode, wanted.reads_ranges, resolved.name)
        except NotFound:
            raise FileGone(f"the requested version of file {wanted.id} no longer exists") from None
        return op.Found(self._superblock.era, index, content.stat, resolved.parent, content.chunks, content.ranges)

    def _lock_state(self, lasting_id: int, lock: op.FileLock, index: int) -> op.LockState:
        return op.LockState(self._locks.conflict(lasting_id, lock), lock.session, self._found_by_id(lasting_id, index))

    def _found_by_id(self, lasting_id: int, index: int) -> op.Found:
        try:
            resolved, _ = self._find(lasting_id)
        except FileGone:
            return op.Found(self._superblock.era, index, None)
        return self._found(resolved, index)

    def _found(self, resolved: ResolvedPath, index: int) -> op.Found:
        stat = None if resolved.inode is None else self._tree.stat(resolved.name, resolved.inode)
        return op.Found(self._superblock.era, index, stat, resolved.parent)

    # --- finding entries
    def _find(self, lasting_id: int) -> tuple[ResolvedPath, int]:
        """Return a name and the present inode of an id. Raises `FileGone`."""
        if lasting_id == ROOT:
            return ResolvedPath(ROOT, b"", ROOT), ROOT
        key = self._tables.keys_by_id.get(lasting_id)
        if key is None:
            raise FileGone("the file or folder was removed")
        inode = self._tables.entries[key]
        return ResolvedPath(int.from_bytes(key[:NAME_AT], "big"), key[NAME_AT:], inode), inode

    def _folder(self, lasting_id: int) -> int:
        """Return the inode of a folder, which is its id. Raises `FileGone`, `NotAFolder`."""
        if lasting_id not in self._tables.folders:
            resolved, _ = self._find(lasting_id)
            raise NotAFolder(f"{resolved.name.decode()} is not a folder")
        return lasting_id

    def _resolve(self, place: op.Place) -> ResolvedPath:
        folder = self._folder(place.folder)
        name = single_name(place.name)
        return ResolvedPath(folder, name, self._tables.find(folder, name))

    def _free_place(self, place: op.Place) -> ResolvedPath:
        resolved = self._resolve(place)
        if resolved.inode is not None:
            raise AlreadyExists(f"{place.name} already exists")
        self._tree.check_writable(resolved, place.name)
        return resolved


def _given(**values: int | None) -> dict[str, int]:
    return {name: value for name, value in values.items() if value is not None}
