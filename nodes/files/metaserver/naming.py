"""The changes that only make, remove or move names. `operations.py` says what each change means to a client.

`tree.py` changes the names, and knows nothing of content. So each method here also tells `lifetimes.py` which inode has
lost a name. As in `changes.py`, each method first does all that can refuse.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.replication.statemachine import Entry

from .. import operations as op
from ..messages import AlreadyExists, NotFound
from .tables import ROOT

if TYPE_CHECKING:
    from .namespace import Namespace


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
            raise AlreadyExists(f"{change.path} already exists")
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
            raise NotFound(
                f"cannot delete the S3 key {change.path}: it does not refer to a "
                f"{'folder' if change.is_folder else 'file'}"
            )
        if is_folder:
            self._tree.imply(inode, entry.time_ns)
        else:
            self.remove(op.Remove(change.path), entry)

    def rename(self, change: op.Rename, entry: Entry) -> None:
        """Rename a file, folder or link, and free whatever had the new name before."""
        replaced = self._tree.rename(change.path, change.to, replace=change.replace, time_ns=entry.time_ns)
        if replaced is not None:
            self._lifetimes.unlinked(replaced)
