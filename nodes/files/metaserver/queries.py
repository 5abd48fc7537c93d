"""Answers the queries of `operations.py` from the parts of a namespace. A query changes nothing, and has no entry."""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.errors import Refused

from .. import operations as op
from ..messages import PAGE_SIZE_MAX
from .keyorder import page_of_keys
from .tables import COMPOSED, NAME_AT, FileInode, SharedFileInode
from .tree import last_name

if TYPE_CHECKING:
    from .namespace import Namespace


def answer(namespace: Namespace, query: op.StateQuestion) -> op.Answer:
    """Return the answer to a query about files or file servers. Raises `Refused`."""
    match query:
        case op.GetStat():
            _, inode = namespace.tree.inode(query.path, follow=query.follow)
            return namespace.tree.stat(last_name(query.path), inode)
        case op.GetContent():
            return namespace.inodes.content(query.path)
        case op.GetPage():
            return namespace.tree.page(query.path, query.after, query.limit)
        case op.GetKeys():
            return page_of_keys(namespace.tree, query)
        case op.GetSpace():
            return _space(namespace)
        case op.GetProblems():
            return _problems(namespace, query)
        case op.GetPinned():
            return namespace.inodes.version(query.inode)
        case op.GetUsage():
            snapshots = len(namespace.folder_snapshots.by_name)
            return op.Usage(namespace.servers.stored, snapshots, is_shared=bool(namespace.lifetimes.references))
        case op.GetShares():
            return _shares(namespace, query)
        case op.GetSnapshots():
            return namespace.folder_snapshots.listing(query.name)


def _space(namespace: Namespace) -> op.Space:
    return op.Space(
        servers=namespace.servers.space(),
        files=namespace.lifetimes.file_count,
        folders=len(namespace.tables.folders) - len(namespace.tables.read_only) - 1,  # without snapshots and root
        bytes=namespace.lifetimes.byte_count,
        copies=namespace.superblock.copies,
        chunk_size=namespace.superblock.chunk_size,
    )


def _shares(namespace: Namespace, query: op.GetShares) -> op.Shares:
    """Sum up the content of the next files of a folder. Stop at `PAGE_SIZE_MAX` names, or at as many shared parts."""
    tables = namespace.tables
    _, top = namespace.tree.inode(query.path)
    shared: dict[int, int] = {}
    if top not in tables.folders:
        return op.Shares(_own_bytes(namespace, top, namespace.inodes.part(top), shared), shared, b"")
    own = 0
    for count, key in enumerate(tables.names_in(top, query.after, PAGE_SIZE_MAX), 1):
        file = namespace.inodes.file(tables.entries[key])
        if file is not None:
            own += _own_bytes(namespace, tables.entries[key], file, shared)
        if count == PAGE_SIZE_MAX or len(shared) >= PAGE_SIZE_MAX:
            return op.Shares(own, shared, key[NAME_AT:])
    return op.Shares(own, shared, b"")


def _own_bytes(namespace: Namespace, inode: int, file: FileInode, shared: dict[int, int]) -> int:
    """Return the bytes that no other file can have. Enter the size of all other content into `shared`, by inode."""
    is_referenced = inode in namespace.lifetimes.references
    if not is_referenced and not isinstance(file, SharedFileInode) and file.chunks != COMPOSED:
        return file.size
    sizes: dict[int, dict[int, int]] = {}
    for part, index, stored in namespace.inodes.pieces(inode, file):
        sizes.setdefault(part, {})[index] = stored.size
    shared.update({part: sum(by_index.values()) for part, by_index in sizes.items()})
    return 0


def _problems(namespace: Namespace, query: op.GetProblems) -> op.Problems:
    """Search the next names for chunks that have fewer servers up than `copies`."""
    try:
        after = bytes.fromhex(query.after)
    except ValueError:
        raise Refused(f"{query.after!r} is no cursor; begin with '', go on with the one that came") from None
    found = namespace.inodes.slice(after, query.limit, by_path=True)
    problems = []
    for key, inode, index, stored in found.chunks:
        up = namespace.servers.up(stored.servers)
        if len(up) < namespace.superblock.copies:
            chunk = namespace.inodes.chunk(inode, index, stored)
            problems.append(op.Problem(namespace.tree.path_of(key), chunk, namespace.servers.names(up)))
    return op.Problems(tuple(problems), found.names, found.cursor.hex())
