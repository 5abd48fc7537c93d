"""Lists a tree as object stores do: whole paths in the order of their bytes.

The key of a file is its path below a folder. A folder that somebody made has the key `a/`, and an implied one has none.
So `a-b` and `a.b` come before all that is in `a`, although the name `a` comes before both. Links have no key, and
neither have names that `escaping` has encoded.
"""

from __future__ import annotations

import heapq
import re
from collections.abc import Iterator

from ..messages import NotAFolder
from ..operations import GetKeys, Page, Stat
from .tables import Tables, key_of
from .tree import NameTree

KEY_SIZE_MAX = 1_024
"""Bytes of a key, as in S3. Longer paths are not listed."""

BEHIND = b"\xff"
"""No text in UTF-8 has this byte, so it follows all keys that begin with the bytes before it."""

_SPELLED = re.compile(rb"\xf3[\xb0-\xbf]|\xf4")


def page_of_keys(tree: NameTree, query: GetKeys) -> Page:
    """Answer `GetKeys`. Its cost grows with the page, not with the tree. Raises `NotFound`, `NotAFolder`."""
    _, top = tree.inode(query.path)
    if top not in tree.tables.folders:
        raise NotAFolder(f"{query.path} is not a folder")
    prefix, after, delimiter = query.prefix, query.after[: KEY_SIZE_MAX + 1], query.delimiter
    items: list[Stat] = []
    keys = _keys(tree.tables, top, max(prefix[: KEY_SIZE_MAX + 1], after + b"\0"))
    while len(items) <= query.limit and (found := next(keys, None)) and found[0].startswith(prefix):
        key, inode = found
        end = key.find(delimiter, len(prefix)) if delimiter else -1
        if end >= 0:
            common = key[: end + len(delimiter)]
            keys = _keys(tree.tables, top, common + BEHIND)
            if common > after:
                items.append(Stat(common.decode(errors="replace"), top, "folder", 0, 0, 0, is_implied=True))
        elif (stat := tree.stat(key, inode)).kind != "link":
            items.append(stat)
    return Page(tuple(items[: query.limit]), more=len(items) > query.limit)


def _keys(tables: Tables, top: int, start: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield the keys from `start` on, with their inodes."""
    stack = [(b"", _entries(tables, top, start))]
    while stack:
        above, entries = stack[-1]
        for name, inode in entries:
            key = above + name
            if len(key) > KEY_SIZE_MAX or (not name.isascii() and _SPELLED.search(name)):
                continue
            folder = tables.folders.get(inode)
            if key >= start and (folder is None or not folder.is_implied):
                yield key, inode
            if folder is not None and (key >= start or start.startswith(key)):
                stack.append((key, _entries(tables, inode, b"" if key >= start else start[len(key) :])))
                break
        else:
            stack.pop()


def _entries(tables: Tables, folder: int, start: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield the entries of a folder that may have keys from `start` on, sorted with a slash behind each folder."""
    first = start.partition(b"/")[0]
    earlier = [(first[:end], tables.find(folder, first[:end])) for end in range(1, len(first)) if first[end] < ord("/")]
    waiting = sorted((name + b"/", inode) for name, inode in earlier if inode is not None and inode in tables.folders)
    for entry in tables.entries.irange(key_of(folder, first), key_of(folder, BEHIND)):
        name, inode = entry[8:], tables.entries[entry]
        while waiting and waiting[0][0] < name:
            yield heapq.heappop(waiting)
        if inode in tables.folders:
            heapq.heappush(waiting, (name + b"/", inode))
        else:
            yield name, inode
    yield from sorted(waiting)
