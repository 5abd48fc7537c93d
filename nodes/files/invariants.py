"""The invariants of a file system in a simulation: some hold at every moment, and `is_whole` holds at rest.

`zactor.judges.invariants` calls them with the running actors by name. Each returns a text about the violation, or None.
They use only public attributes of the actors, and read no disk.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

import msgspec

from zactor.actor import Actor
from zactor.judges.subjects import about

from .chunkserver.actor import FileServer
from .messages import BUCKETS, HOLE, PAGE_SIZE_MAX, chunk_id, inode_of
from .metaserver.actor import Metadata
from .metaserver.namespace import Namespace
from .metaserver.stored_files import StoredFiles
from .metaserver.tables import CHUNK_PART, RangedFileInode, SharedFileInode
from .operations import Chunk

Actors = Mapping[str, Actor]


class _ServerState(msgspec.Struct, frozen=True):
    """A file server's object, digests and damaged chunks at a check. Equal states need no second check."""

    server: FileServer
    digests: tuple[int, ...]
    damaged: tuple[int, ...] = ()
    is_behind: bool = False


@about(Metadata)
class IsSound:
    """Checks, at every moment, that the namespace is consistent, and that each server has the chunks that it should.

    For speed, a call checks only the parts that have changed since the last call. Of several replicas of the metadata
    server, the most advanced is checked. Nothing is checked while all running replicas are behind an earlier check.
    """

    def __init__(self) -> None:
        self._metadata: Metadata | None = None
        self._inodes = range(0)  # that the file system has given
        self._former_inodes: list[range] = []  # that each discarded file system had given
        self._origin = 0
        self._index = 0
        self._held: dict[str, _ServerState] = {}
        self._actors: Actors = {}
        self._replicas: list[Metadata] = []
        self._servers: dict[str, FileServer] = {}
        self._files = StoredFiles()

    def __call__(self, actors: Actors) -> str | None:
        """Return a text about the first violated invariant, or None."""
        if actors != self._actors:
            self._actors = dict(actors)
            self._servers = _servers(actors)
            self._held = {name: state for name, state in self._held.items() if name in self._servers}
            self._replicas = [actor for actor in actors.values() if isinstance(actor, Metadata)]
        applied = [replica.applied for replica in self._replicas]
        origin = max([replica.sessions.origin for replica in self._replicas], default=0)
        if origin not in (0, self._origin):  # the file system was begun again
            self._origin = origin
            self._index = 0
            self._former_inodes.append(self._inodes)
        index = max(applied, default=-1)
        if index < self._index:  # also while no replica runs: then the index is -1
            return None
        metadata = self._replicas[applied.index(index)]
        problem = None
        if metadata is not self._metadata or index != self._index:
            self._metadata = metadata
            self._index = index
            problem = self._check_namespace(metadata.namespace)
        for name, server in self._servers.items():
            state = _ServerState(server, server.digests(), server.damaged(), server.is_behind)
            if state != self._held.get(name):
                problem = problem or self._check_server(name, state, metadata.namespace)
                self._held[name] = state
        return problem

    def _check_namespace(self, namespace: Namespace) -> str | None:
        """Check a namespace that has advanced, and the copies of its new or changed chunks."""
        before = self._files.chunks
        problem = _unsound(namespace, self._files) or self._repeated_inode(namespace)
        if problem is not None or self._files.chunks is before:
            return problem
        changed = [each for each in self._files.chunks.values() if before.get(each.chunk) is not each]
        return chunks_are_sealed(changed, self._servers)

    def _check_server(self, name: str, state: _ServerState, namespace: Namespace) -> str | None:
        """Check a server that has changed: it has all its chunks, and none of its new chunks is of a future inode.

        A client may still send a small file that it began in a discarded file system. That chunk is left out.
        """
        known = self._held[name].digests if name in self._held else ()
        changed = [bucket for bucket in range(BUCKETS) if not known or state.digests[bucket] != known[bucket]]
        held = [chunk for bucket in changed for chunk in state.server.held(bucket)]
        new = [(name, chunk) for chunk in held if not self._is_former(inode_of(chunk))]
        own = [each for each in self._files.chunks.values() if name in each.servers]
        return chunks_are_sealed(own, {name: state.server}) or ids_are_given_once(namespace, new)

    def _repeated_inode(self, namespace: Namespace) -> str | None:
        """Note the inodes that are given. Return a text if the next one is an inode of a discarded file system."""
        superblock = namespace.superblock
        if not superblock.fence:
            return None  # no leader has set the next inode yet
        self._inodes = range(superblock.first_inode, superblock.next_inode)
        if self._is_former(superblock.next_inode):
            return f"inode {superblock.next_inode:x} is the next one to be given, and a discarded file system had it"
        return None

    def _is_former(self, inode: int) -> bool:
        return any(inode in given for given in self._former_inodes)


@about(Metadata)
class KeepsCopies:
    """Checks that each chunk of each file is on some server, while operators remove or replace whole folders.

    A file may lack its content only if the file was removed or replaced in a log that `recover` has lost. No inode may
    be assigned twice.
    """

    def __init__(self) -> None:
        self._origin = 0
        self._index = 0
        self._next_inode = 0
        self._files = StoredFiles()
        self._inodes: set[int] = set()  # also of puts, which may be committed and removed between two checks
        self._freed: set[int] = set()  # the inodes that have gone at some time, or have lost a chunk
        self._states: dict[str, _ServerState] = {}  # as each server was last seen
        self._held: dict[str, set[int]] = {}  # each server's chunks at that time, sealed or damaged

    def __call__(self, actors: Actors) -> str | None:
        """Return a text about the first violated invariant, or None."""
        metadata = _metadata(actors)
        servers = _servers(actors)
        is_changed = False
        for name, server in servers.items():
            state = _ServerState(server, server.digests())
            if self._states.get(name) != state:
                self._states[name] = state
                self._held[name] = {*_held_by(server), *server.damaged()}
                is_changed = True
        if metadata is not None and metadata.sessions.origin not in (0, self._origin):  # it was begun again
            self._origin = metadata.sessions.origin
            self._index = 0
            self._next_inode = 0
        if metadata is None or metadata.applied < self._index or not metadata.is_serving:
            return None  # during a restore, the servers go back before the names do
        if metadata.applied > self._index:
            is_changed = True
            if problem := self._check_namespace(metadata.namespace, metadata.applied):
                return problem
        return self._lost_chunk(servers) if is_changed else None

    def _check_namespace(self, namespace: Namespace, index: int) -> str | None:
        """Note the chunks of a namespace that has advanced to `index`, and check the namespace by itself."""
        before = self._files.chunks
        problem = _unsound(namespace, self._files)
        self._freed.update(map(inode_of, before.keys() - self._files.chunks.keys()))
        inodes = {*map(inode_of, self._files.chunks), *namespace.writes.puts}
        self._freed |= self._inodes - inodes  # `recover` may bring such a file back without its content
        self._inodes = inodes
        next_inode = namespace.superblock.next_inode
        if next_inode < self._next_inode:
            return f"inode {next_inode:x} is the next one to be given, and was given before"
        self._index = index
        self._next_inode = next_inode
        return problem

    def _lost_chunk(self, servers: Mapping[str, FileServer]) -> str | None:
        """Return a text about a chunk that no server has, although all servers of that chunk are running."""
        chunks = self._files.chunks
        for chunk in map(chunks.__getitem__, sorted(set(chunks).difference(*self._held.values()))):
            if servers.keys() >= set(chunk.servers) and inode_of(chunk.chunk) not in self._freed:
                return f"chunk {chunk.chunk:016x} should be on {', '.join(chunk.servers)}, and is on no server"
        return None


# --- at every moment
def _unsound(namespace: Namespace, files: StoredFiles | None = None) -> str | None:
    """Check a namespace by itself. Return a text about the first violated invariant, or None.

    `files` are those of an earlier check that found nothing, and are brought up to date. Each check below takes files
    that are up to date, or decodes all files itself.
    """
    files = files or StoredFiles()
    if files.update(namespace):
        for check in (what_is_read_stays, content_stays, nothing_leaks):
            if problem := check(namespace, files):
                return problem
    return room_adds_up(namespace, files) or ids_lead_to_their_files(namespace, files)


def chunks_are_sealed(chunks: Iterable[Chunk], servers: Mapping[str, FileServer]) -> str | None:
    """Check that each chunk is sealed on all its running servers, unless a server reports damage or a setback.

    Return a text about the first missing or wrong copy, or None.
    """
    for chunk in chunks:
        problem = _misplaced(chunk, servers)
        if problem is not None:
            return problem
    return None


def ids_are_given_once(namespace: Namespace, held: Iterable[tuple[str, int]]) -> str | None:
    """Check that no server has a chunk of an inode that the namespace will assign in the future."""
    next_inode = namespace.superblock.next_inode
    for name, chunk in held:
        if inode_of(chunk) >= next_inode:
            return f"{name} has chunk {chunk:016x}; inode {next_inode:x} is the next one to be given"
    return None


def ids_lead_to_their_files(namespace: Namespace, files: StoredFiles | None = None) -> str | None:
    """Check that all names with one id have one version, that the id leads back to just those, and no other id does."""
    tables = namespace.tables
    names = (files or StoredFiles.of(namespace)).names
    for lasting_id, keys in names.items():
        is_known = tables.keys_by_id.get(lasting_id) == keys[-1] and tables.hard_links.get(lasting_id, keys[:1]) == keys
        if not is_known or lasting_id >= namespace.superblock.next_inode:
            return f"{namespace.tree.path_of(keys[0])} has the id {lasting_id:x}, which is not its own"
        if len(keys) > 1 and len({tables.entries[key] for key in keys}) > 1:
            return f"the names of {namespace.tree.path_of(keys[0])} have different versions"
    is_exact = len(names) == len(tables.keys_by_id) and tables.hard_links.keys() <= names.keys()
    return None if is_exact else "an id still leads to a name that it has lost"


def room_adds_up(namespace: Namespace, files: StoredFiles | None = None) -> str | None:
    """Check that each server's reserved bytes match the open puts, and that its expected digests match the files."""
    table = namespace.servers.table
    loads = namespace.servers.loads
    reserved = [0] * len(table)
    for put in namespace.writes.puts.values():
        for place in put.places.values():
            for number in place.servers:
                reserved[number] += place.reserved
    expected = (files or StoredFiles.of(namespace)).digests
    for number, server in enumerate(table):
        if loads[number].reserved != reserved[number]:
            return f"{loads[number].reserved} bytes are reserved on {server.name}; its puts need {reserved[number]}"
        if loads[number].digests != expected[server.name]:
            return f"the digests of what {server.name} should hold are not those of the files' chunks"
    return None


def what_is_read_stays(namespace: Namespace, files: StoredFiles | None = None) -> str | None:
    """Check that each pinned file still has its record, with or without a name."""
    files = files or StoredFiles.of(namespace)
    for inode in namespace.pins.counts:
        if not files.is_complete(inode):
            return f"inode {inode:x} is being read, and is gone"
    return None


def content_stays(namespace: Namespace, files: StoredFiles | None = None) -> str | None:
    """Check that content is deleted only when nothing has it: all parts of each needed file exist, with its bytes."""
    files = files or StoredFiles.of(namespace)
    for part, owner in files.needed.items():
        if files.is_complete(part):
            continue
        if part & CHUNK_PART:
            return f"chunk {part ^ CHUNK_PART:016x} is deleted, and inode {owner:x} still has a range of it"
        return f"inode {part:x} is deleted, and inode {owner:x} still has its content"
    for inode in sorted((files.needed.keys() & files.leaves.keys()) - files.measured):
        file = files.leaves[inode].file
        if isinstance(file, RangedFileInode):
            if problem := _wrong_range(namespace, inode, file):
                return problem
        elif isinstance(file, SharedFileInode):
            size = sum(namespace.inodes.part(part).size for part in namespace.inodes.parts(inode, file))
            if size != file.size:
                return f"inode {inode:x} has {file.size} bytes, and its parts have {size}"
        files.measured.add(inode)
    return None


def _wrong_range(namespace: Namespace, inode: int, file: RangedFileInode) -> str | None:
    """Return a text unless each range of a file is within its chunk, and they add up to its size and its holes."""
    ranges = list(namespace.inodes.ranges(inode, file))
    chunks = namespace.inodes.chunks_in(ranges)
    for each in ranges:
        if each.size <= 0 or (each.chunk != HOLE and each.offset + each.size > chunks[each.chunk].size):
            return f"inode {inode:x} has {each}, which is not within its chunk"
    found = (sum(each.size for each in ranges), sum(each.size for each in ranges if each.chunk == HOLE))
    if found != (file.size, file.hole_size):
        return f"inode {inode:x} has {file.size} bytes, {file.hole_size} of them in holes, and its ranges have {found}"
    return None


def nothing_leaks(namespace: Namespace, files: StoredFiles | None = None) -> str | None:
    """Check that each stored file has a name or a reader, or is a part of such a file, or that its chunks are."""
    files = files or StoredFiles.of(namespace)
    for inode in sorted(files.leaves.keys() - files.needed.keys()):
        chunks = files.leaves[inode].chunks
        if not chunks or any(CHUNK_PART | chunk not in files.needed for chunk in chunks):
            return f"inode {inode:x} is still stored, and nothing has it"
    return None


# --- at rest
@about(Metadata)
def is_whole(actors: Actors) -> str | None:
    """Check, at rest, that each chunk has `copies` copies in as many zones as possible, and that no garbage is left."""
    metadata = _metadata(actors)
    if metadata is None:
        return "the metadata server is not there"
    namespace = metadata.namespace
    copies = namespace.superblock.copies
    servers = _servers(actors)
    if namespace.writes.puts or namespace.pins.counts:
        return f"{len(namespace.writes.puts)} puts are in flight, {len(namespace.pins.counts)} files are being read"
    if problem := _unfinished_snapshots(namespace):
        return problem
    zones = len({server.zone for server in servers.values()})
    for chunk in chunks_of(namespace):
        missing = [name for name in chunk.servers if name not in servers]
        if missing or len(chunk.servers) != copies:
            lost = f", of which {', '.join(missing)} cannot be asked" if missing else ""
            return f"chunk {chunk.chunk:016x} is on {', '.join(chunk.servers)}{lost}; {copies} copies are due"
        if len({servers[name].zone for name in chunk.servers}) < min(copies, zones):
            return f"chunk {chunk.chunk:016x} is on {', '.join(chunk.servers)}, which fail together"
        problem = _misplaced(chunk, servers)
        if problem is not None:
            return problem
    return _leftovers(namespace, servers)


def _unfinished_snapshots(namespace: Namespace) -> str | None:
    """Return a text if a snapshot is still being taken, or if folders of a removed snapshot are left."""
    snapshots = namespace.folder_snapshots.listing("").items
    if not all(each.is_complete for each in snapshots):
        return "a snapshot is still being taken"
    folders = sum(each.folders + 1 for each in snapshots)
    if snapshots:
        folders += 1  # the folder that has all snapshots
    left = len(namespace.tables.read_only) - folders
    return f"{left} folders of removed snapshots are still stored, and nothing has them" if left else None


def _leftovers(namespace: Namespace, servers: dict[str, FileServer]) -> str | None:
    """Return a text about a file server that is not in order at rest, or None.

    Each must count as up, be complete, have no garbage or damage, and have reported its true size.
    """
    expected = {name: dict[int, int]() for name in servers}
    for chunk in chunks_of(namespace):
        for name in chunk.servers:
            expected[name][chunk.chunk] = chunk.size
    for known in namespace.servers.table:
        name = known.name
        server = servers.get(name)
        if server is None or server.store_number() != known.store:
            continue  # the server is not running, or has a wrong folder and is refused
        if not known.is_up:
            return f"{name} is there, and is taken for lost"
        if server.is_behind:
            return f"{name} has lost its folder, or has an older one, and does not have all of its chunks again"
        garbage = [chunk for chunk in _held_by(server) if chunk not in expected[name]]
        if garbage or server.partials():
            return f"{name} keeps {len(garbage)} chunks and {len(server.partials())} partial ones that no file needs"
        if server.damaged():
            return f"{name} has {len(server.damaged())} damaged chunks that are not repaired"
        needed = sum(expected[name].values())
        if (known.used, server.used()) != (needed, needed):
            return f"{name} uses {server.used()} bytes and has reported {known.used}; files need {needed}"
    return None


# --- reading the state
def chunks_of(namespace: Namespace) -> Iterator[Chunk]:
    """Yield the chunks of all files that have a name or a pin. A file with both is yielded twice."""
    cursor = b""
    while True:
        found = namespace.inodes.scan(cursor, PAGE_SIZE_MAX)
        yield from found.chunks
        cursor = found.cursor
        if not cursor:
            break
    for inode in namespace.pins.counts:
        index = 0
        while (chunk := namespace.inodes.find_chunk(chunk_id(inode, index))) is not None:
            yield chunk
            index += 1


def _misplaced(chunk: Chunk, servers: Mapping[str, FileServer]) -> str | None:
    """Return a text if a running server of the chunk lacks it or has another content, without reporting that."""
    for name in chunk.servers:
        server = servers.get(name)
        found = None if server is None else server.sealed(chunk.chunk)
        if server is None or (found is None and server.is_behind):  # `is_whole` checks that the setback ends
            continue
        if found != (chunk.size, chunk.crc) and chunk.chunk not in server.damaged():
            has = "does not have it"
            if found is not None:
                size, crc = found
                has = f"has {size} bytes with {crc:08x}"
            needs = f"{chunk.size} bytes with checksum {chunk.crc:08x}"
            return f"chunk {chunk.chunk:016x} should be on {name} with {needs}, which {has}"
    return None


def _held_by(server: FileServer) -> Iterator[int]:
    return (chunk for bucket in range(BUCKETS) for chunk in server.held(bucket))


def _metadata(actors: Actors) -> Metadata | None:
    """Return the running replica of the metadata server that has applied the most entries, or None."""
    found = [actor for actor in actors.values() if isinstance(actor, Metadata)]
    return max(found, key=lambda metadata: metadata.applied, default=None)


def _servers(actors: Actors) -> dict[str, FileServer]:
    return {name: actor for name, actor in actors.items() if isinstance(actor, FileServer)}
