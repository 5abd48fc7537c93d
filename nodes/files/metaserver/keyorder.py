"""Lists a tree as S3 does: as whole paths, called *keys*, in the order of their bytes.

The key of a file is the file's path below the listed folder. A permanent folder has the key `a/`. Implied folders and
links have no key. A name that `escaping.py` has escaped keeps that spelling, which is valid UTF-8 and unique.

The tables sort by name, which is another order: the name `a` precedes `a-b` and `a.b`, but both precede the keys `a/`
and `a/x`, since '-' and '.' sort before '/'. So a walk holds each folder back until the folder's key is due.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator

from ..messages import NotAFolder
from ..operations import GetKeys, Page, Stat
from ..paths import NAME_SIZE_MAX, PATH_SIZE_MAX
from .tables import NAME_AT, Tables, key_of
from .tree import NameTree, former_stat

BEHIND = b"\xff"
"""A byte that no UTF-8 text has. So `prefix + BEHIND` sorts after all keys that begin with `prefix`."""

_LONGEST_KEY = PATH_SIZE_MAX + NAME_SIZE_MAX + 1
"""The most bytes of any listed key: a name and its slash, in the deepest folder that a path reaches."""


def page_of_keys(tree: NameTree, query: GetKeys) -> Page:
    """Answer `GetKeys`. The cost grows with the page, and not with the tree. Raises `NotFound`, `NotAFolder`."""
    _, top = tree.inode(query.path)
    if top not in tree.tables.folders:
        raise NotAFolder(f"{query.path} is not a folder")
    prefix = query.prefix
    after = query.after[:_LONGEST_KEY]
    delimiter = query.delimiter
    items: list[Stat] = []
    # `after + b"\0"` is the first key that sorts behind `after`.
    keys = _keys(tree.tables, top, max(prefix[:_LONGEST_KEY], after + b"\0"))
    while len(items) <= query.limit:  # an item beyond the limit shows that there are more
        found = next(keys, None)
        if found is None:
            break
        key, inode = found
        if not key.startswith(prefix):
            break
        end = key.find(delimiter, len(prefix)) if delimiter else -1
        if end >= 0:  # list the key's group once, and skip the group's other keys
            common = key[: end + len(delimiter)]
            keys = _keys(tree.tables, top, common + BEHIND)
            if common > after:  # else an earlier page has listed the group
                name = common.decode(errors="replace")
                group = Stat(name, top, "folder", size=0, mode=0, mtime_ns=0, is_implied=True)
                items.append(group if tree.tables.stores_facts else former_stat(group))
        elif (stat := tree.stat(key, inode)).kind != "link":
            items.append(stat)
    return tree.bounded_page(items[: query.limit], more=len(items) > query.limit)


def _keys(tables: Tables, top: int, start: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield the keys below the folder `top` from `start` on, in order, each with its inode.

    Renames can move a folder deeper than any path reaches. Then the folder's key stands for all keys within.
    """
    stack = [(b"", _entries(tables, top, start))]
    while stack:
        above, entries = stack[-1]
        for name, inode in entries:
            key = above + name
            if inode in tables.read_only and top not in tables.read_only:  # the root does not show the snapshots
                continue
            folder = tables.folders.get(inode) if len(key) <= PATH_SIZE_MAX else None
            if key >= start and (folder is None or not folder.is_implied):
                yield key, inode
            if folder is not None and (key >= start or start.startswith(key)):
                start_within = b"" if key >= start else start[len(key) :]
                stack.append((key, _entries(tables, inode, start_within)))
                break  # the iterator `entries` stays on the stack, and goes on after this folder
        else:
            stack.pop()


def _entries(tables: Tables, folder: int, start: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield the entries of a folder that may have keys from `start` on, in key order. Folders get a final slash."""
    first = start.partition(b"/")[0]
    # A folder whose name precedes `first` can still have later keys: `a` precedes `a-b`, and `a/` follows.
    earlier = [(first[:end], tables.find(folder, first[:end])) for end in range(1, len(first)) if first[end] < ord("/")]
    waiting = sorted((name + b"/", inode) for name, inode in earlier if inode is not None and inode in tables.folders)
    for entry in tables.entries.irange(key_of(folder, first), key_of(folder, BEHIND)):
        name = entry[NAME_AT:]
        inode = tables.entries[entry]
        while waiting and waiting[0] < (name, 0):  # `waiting` is a heap of the folders that are held back
            yield heapq.heappop(waiting)
        if inode in tables.folders:
            heapq.heappush(waiting, (name + b"/", inode))
        else:
            yield name, inode
    yield from sorted(waiting)
