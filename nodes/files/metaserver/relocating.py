"""The change `Relocate`, by which the repair planner records that a chunk has other servers now."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from zactor.errors import Refused

from .. import operations as op
from ..messages import StaleVersion, chunk_id
from .open_files import FreedChunk
from .tables import chunks_of, pack_chunks

if TYPE_CHECKING:
    from .namespace import Namespace


def relocate(namespace: Namespace, change: op.Relocate) -> None:
    """Record the new servers of a chunk. The copies on all servers that are no longer listed become garbage.

    Raises `StaleVersion` unless the chunk still has the servers `change.was`, since the planner's view may be old.
    """
    servers = namespace.servers
    old_servers = tuple([servers.number(name) for name in change.was])
    new_servers = tuple([servers.number(name) for name in change.servers])
    if not new_servers or len(set(new_servers)) != len(new_servers):
        raise Refused(f"cannot move a chunk to {change.servers}; list at least one server, without duplicates")
    file = namespace.inodes.file(change.inode)
    chunks = list(chunks_of(file)) if file is not None else []
    if file is None or change.index >= len(chunks) or chunks[change.index].servers != old_servers:
        raise StaleVersion(
            f"cannot move chunk {change.index} of inode {change.inode}: the request expects the chunk on the file "
            f"servers {change.was}, but the chunk has been moved or deleted"
        )

    old = chunks[change.index]
    new = msgspec.structs.replace(old, servers=new_servers)
    chunks[change.index] = new
    namespace.tables.set_leaf(change.inode, msgspec.structs.replace(file, chunks=pack_chunks(tuple(chunks))))
    servers.expect(change.inode, (old,), -1, change.index)
    servers.expect(change.inode, (new,), 1, change.index)

    added = tuple([number for number in new_servers if number not in old_servers])
    servers.committed((msgspec.structs.replace(new, servers=added),))
    removed = [number for number in old_servers if number not in new_servers]
    if removed:
        namespace.lifetimes.freed.append(FreedChunk(chunk_id(change.inode, change.index), servers.names(removed)))
