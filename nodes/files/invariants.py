"""Invariants of a file system under all faults: those that hold at every moment, and those when it is at rest.

See `zactor.judges.invariants`. They use only public attributes of actors, and read no disk.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from zactor.actor import Actor

from .chunkserver.actor import FileServer
from .messages import BUCKETS, PAGE_SIZE_MAX, chunk_id, held_digest, inode_of
from .metaserver.actor import Metadata
from .metaserver.namespace import Namespace
from .operations import Chunk

Actors = Mapping[str, Actor]

_Held = dict[str, tuple[FileServer, tuple[int, ...], tuple[int, ...]]]
"""By server: the digests of its chunks, and its damaged chunks."""


class IsSound:
    """The invariants that hold at every moment. Each check covers only the changes since the last one.

    Of several replicas of the metadata server, the one with the latest state is checked; and none while all running
    ones are behind a state that was checked before.
    """

    def __init__(self) -> None:
        self._metadata: Metadata | None = None
        self._index = 0
        self._held: _Held = {}
        self._actors: Actors = {}
        self._replicas: list[Metadata] = []
        self._servers: dict[str, FileServer] = {}
        self._chunks: list[Chunk] = []

    def __call__(self, actors: Actors) -> str | None:
        """Return a text about the invariant that does not hold, or None."""
        if actors != self._actors:
            self._actors, self._servers = dict(actors), _servers(actors)
            self._replicas = [actor for actor in actors.values() if isinstance(actor, Metadata)]
        applied = [replica.applied for replica in self._replicas]
        if (index := max(applied, default=-1)) < self._index:
            return None
        metadata, servers = self._replicas[applied.index(index)], self._servers
        held = {name: (server, server.digests(), server.damaged()) for name, server in servers.items()}
        is_changed = metadata is not self._metadata or index != self._index
        problem = None
        if is_changed:
            self._chunks = list(chunks_of(metadata.namespace))
            problem = room_adds_up(metadata.namespace) or what_is_read_stays(metadata.namespace)
        if is_changed or held != self._held:
            problem = problem or chunks_are_sealed(self._chunks, servers)
            problem = problem or ids_are_given_once(metadata.namespace, self._new_chunks(held))
        self._metadata, self._index, self._held = metadata, index, held
        return problem

    def _new_chunks(self, held: _Held) -> list[tuple[str, int]]:
        """Servers, and what they have in buckets that were not so before."""
        found = []
        for name, (server, digests, _) in held.items():
            _, known, _ = self._held.get(name, (None, (), ()))
            if digests != known:
                changed = [bucket for bucket in range(BUCKETS) if not known or digests[bucket] != known[bucket]]
                found += [(name, chunk) for bucket in changed for chunk in server.held(bucket)]
        return found


class KeepsCopies:
    """The invariant under operators, who take whole folders away: each chunk of each file is on some server.

    Only a file may be without content that was removed or replaced in a log that `recover` has lost. No inode is given
    twice.
    """

    def __init__(self) -> None:
        self._index = self._next_inode = 0
        self._chunks: dict[int, Chunk] = {}
        self._inodes: set[int] = set()  # of files and puts: a put may become a file and go between two checks
        self._freed: set[int] = set()
        self._held: dict[str, tuple[FileServer, tuple[int, ...], set[int]]] = {}  # as each server was last seen

    def __call__(self, actors: Actors) -> str | None:
        """Return a text about the invariant that does not hold, or None."""
        metadata, servers, is_changed = _metadata(actors), _servers(actors), False
        for name, server in servers.items():
            if self._held.get(name, ())[:2] != (server, digests := server.digests()):
                self._held[name], is_changed = (server, digests, {*_held_by(server), *server.damaged()}), True
        if metadata is None or metadata.applied < self._index or not metadata.is_serving:
            return None  # during a restore, the servers go back before the names do
        if metadata.applied > self._index:
            self._chunks = {each.chunk: each for each in chunks_of(metadata.namespace)}
            before, self._inodes = self._inodes, {*map(inode_of, self._chunks), *metadata.namespace.writes.puts}
            self._freed |= before - self._inodes
            if metadata.namespace.next_inode < self._next_inode:
                return f"inode {metadata.namespace.next_inode:x} is the next one to be given, and was given before"
            self._index, self._next_inode, is_changed = metadata.applied, metadata.namespace.next_inode, True
            if problem := room_adds_up(metadata.namespace) or what_is_read_stays(metadata.namespace):
                return problem
        for chunk in self._chunks.values() if is_changed else ():
            is_seen = servers.keys() >= set(chunk.servers) and inode_of(chunk.chunk) not in self._freed
            if is_seen and not any(chunk.chunk in held for _, _, held in self._held.values()):
                return f"chunk {chunk.chunk:016x} should be on {', '.join(chunk.servers)}, and is on no server"
        return None


# --- at every moment
def chunks_are_sealed(chunks: Iterable[Chunk], servers: Mapping[str, FileServer]) -> str | None:
    """Every chunk of every file is sealed on all its servers that run, unless they report that it may be missing."""
    for chunk in chunks:
        problem = _misplaced(chunk, servers)
        if problem is not None:
            return problem
    return None


def ids_are_given_once(namespace: Namespace, held: Iterable[tuple[str, int]]) -> str | None:
    """No file server has a chunk of an inode that has still to be given."""
    for name, chunk in held:
        if inode_of(chunk) >= namespace.next_inode:
            return f"{name} has chunk {chunk:016x}; inode {namespace.next_inode:x} is the next one to be given"
    return None


def room_adds_up(namespace: Namespace) -> str | None:
    """The bytes reserved on the servers are those of puts in flight, and their expected chunks are those of files."""
    table, loads = namespace.servers.table, namespace.servers.loads
    reserved = [0] * len(table)
    for put in namespace.writes.puts.values():
        for place in put.places.values():
            for number in place.servers:
                reserved[number] += place.reserved
    expected = _expected(namespace)
    for number, server in enumerate(table):
        if loads[number].reserved != reserved[number]:
            return f"{loads[number].reserved} bytes are reserved on {server.name}; its puts need {reserved[number]}"
        if loads[number].digests != expected[server.name]:
            return f"the digests of what {server.name} should hold are not those of the files' chunks"
    return None


def what_is_read_stays(namespace: Namespace) -> str | None:
    """A file that is being read is there, with or without a name."""
    for inode in namespace.pins.counts:
        if inode not in namespace.tables.leaves:
            return f"inode {inode:x} is being read, and is gone"
    return None


# --- at rest
def is_whole(actors: Actors) -> str | None:
    """Each chunk is on as many servers as it should be, in as many zones as can be, and nothing else is anywhere."""
    metadata = _metadata(actors)
    if metadata is None:
        return "the metadata server is not there"
    namespace, servers = metadata.namespace, _servers(actors)
    if namespace.writes.puts or namespace.pins.counts:
        return f"{len(namespace.writes.puts)} puts are in flight, {len(namespace.pins.counts)} files are being read"
    zones = len({server.zone for server in servers.values()})
    for chunk in chunks_of(namespace):
        missing = [name for name in chunk.servers if name not in servers]
        if missing or len(chunk.servers) != namespace.copies:
            lost = f", of which {', '.join(missing)} cannot be asked" if missing else ""
            return f"chunk {chunk.chunk:016x} is on {', '.join(chunk.servers)}{lost}; {namespace.copies} copies are due"
        if len({servers[name].zone for name in chunk.servers}) < min(namespace.copies, zones):
            return f"chunk {chunk.chunk:016x} is on {', '.join(chunk.servers)}, which fail together"
        problem = _misplaced(chunk, servers)
        if problem is not None:
            return problem
    return _leftovers(namespace, servers)


def _leftovers(namespace: Namespace, servers: dict[str, FileServer]) -> str | None:
    expected = {name: dict[int, int]() for name in servers}
    for chunk in chunks_of(namespace):
        for name in chunk.servers:
            expected[name][chunk.chunk] = chunk.size
    for known in namespace.servers.table:
        name, server = known.name, servers.get(known.name)
        if server is None or server.store_number() != known.store:
            continue  # it is gone, or lost its memory and is refused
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


# --- the state that they check
def chunks_of(namespace: Namespace) -> Iterator[Chunk]:
    """All chunks of files that have a name, or are being read."""
    cursor = b""
    while True:
        found = namespace.scan(cursor, PAGE_SIZE_MAX)
        yield from found.chunks
        cursor = found.cursor
        if not cursor:
            break
    for inode in namespace.pins.counts:
        index = 0
        while (chunk := namespace.find_chunk(chunk_id(inode, index))) is not None:
            yield chunk
            index += 1


def _misplaced(chunk: Chunk, servers: Mapping[str, FileServer]) -> str | None:
    for name in chunk.servers:
        server = servers.get(name)
        found = None if server is None else server.sealed(chunk.chunk)
        if server is None or (found is None and server.is_behind):  # then `is_whole` sees to it
            continue
        if found != (chunk.size, chunk.crc) and chunk.chunk not in server.damaged():
            has = "does not have it" if found is None else f"has {found[0]} bytes with {found[1]:08x}"
            needs = f"{chunk.size} bytes with checksum {chunk.crc:08x}"
            return f"chunk {chunk.chunk:016x} should be on {name} with {needs}, which {has}"
    return None


def _expected(namespace: Namespace) -> dict[str, list[int]]:
    expected = {server.name: [0] * BUCKETS for server in namespace.servers.table}
    for chunk in {each.chunk: each for each in chunks_of(namespace)}.values():
        for name in chunk.servers:
            bucket = inode_of(chunk.chunk) % BUCKETS
            expected[name][bucket] ^= held_digest(chunk.chunk, chunk.size, chunk.crc)
    return expected


def _held_by(server: FileServer) -> Iterator[int]:
    return (chunk for bucket in range(BUCKETS) for chunk in server.held(bucket))


def _metadata(actors: Actors) -> Metadata | None:
    """The replica of the metadata server that has come furthest."""
    found = [actor for actor in actors.values() if isinstance(actor, Metadata)]
    return max(found, key=lambda metadata: metadata.applied, default=None)


def _servers(actors: Actors) -> dict[str, FileServer]:
    return {name: actor for name, actor in actors.items() if isinstance(actor, FileServer)}
