"""The stored form of a namespace. A snapshot is a head, the state of sessions, and then blocks of entries.

The head, the state of sessions (puts, pins, orphans) and the list of the snapshots of folders are small, and are
encoded when the snapshot begins. The blocks (`tables.Block`) are read later from a frozen view. No part is large,
unless a single put or file in the part is large.
Totals, reserved space and the digests of servers are not stored: `load` computes them again.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, TypeAlias

import msgspec

from zactor.errors import Corrupt
from zactor.message import UNDECODABLE, decoder, encode
from zactor.replication.log.parts import decoded, in_parts

from ..operations import FileLock
from .folder_snapshots import SnapshotCatalog
from .formats import FORMAT, FORMAT_WITHOUT_IDS, FORMAT_WITHOUT_RANGES, FORMAT_WITHOUT_SHARING
from .open_files import OpenPut, Pins, Writes
from .servers import ServerRecord
from .superblock import Sharing, Superblock
from .tables import PART_SIZE, ROOT, Block, Facts, FolderInode, Tables, stored_facts

if TYPE_CHECKING:
    from .namespace import Namespace

LOCK_SIZE = 64
"""The most bytes of an encoded lock, by which the locks are divided into parts."""

PLACE_SIZE = 48
"""The approximate bytes of an encoded `ChunkPlace`, by which the puts are divided into parts."""


class NamespaceHead(msgspec.Struct, frozen=True, array_like=True, tag=0):
    """The first part of a snapshot: the superblock, the root, the servers, and counts that reveal a missing part."""

    format: int
    volume: int
    copies: int
    chunk_size: int
    next_inode: int
    root: FolderInode
    servers: list[ServerRecord]
    entry_count: int
    put_count: int
    pin_count: int
    orphan_count: int
    fence: int = 0
    index: int = 0
    sharing: Sharing = Sharing.UNKNOWN
    era: int = 0
    root_facts: Facts | None = None
    lock_count: int = 0
    lag_ends_ns: int = 0


_FIELDS_BEFORE_SHARING = NamespaceHead.__struct_fields__.index("sharing")
_FIELDS_BEFORE_IDS = NamespaceHead.__struct_fields__.index("era")


class PutsPart(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A part of the namespace's snapshot with the uploads that are not committed yet, each after its inode."""

    puts: list[tuple[int, OpenPut]]


class PinsPart(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A part of the namespace's snapshot with the files that readers hold open: session, inode, and how many times."""

    pins: list[tuple[int, int, int]]


class OrphansPart(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A part of the namespace's snapshot with removed files that readers still hold open: inode and packed record."""

    orphans: list[tuple[int, bytes]]


class SharingState(msgspec.Struct, frozen=True, array_like=True):
    """The state of shared content beside the records: `FileLifetimes.retired`, and the snapshots of folders.

    `linked_copies` is left out while it is empty, as the digest of format 4 needs.
    """

    retired: list[tuple[int, tuple[int, ...]]]
    catalog: SnapshotCatalog
    linked_copies: dict[int, dict[int, int]] = {}


class SharingPart(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """A part of the namespace's snapshot with the next bytes of the encoded `SharingState`."""

    content: bytes


class LocksPart(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """A part of the namespace's snapshot with locks, each after the id of its file."""

    locks: list[tuple[int, FileLock]]


Part: TypeAlias = NamespaceHead | PutsPart | PinsPart | OrphansPart | SharingPart | LocksPart | Block

_decode = decoder(Part)
_decode_sharing = decoder(SharingState)


# --- writing
def format_of(superblock: Superblock) -> int:
    """Return the lowest format that can hold a namespace."""
    if superblock.era:
        return superblock.allowed_format or FORMAT_WITHOUT_RANGES
    return FORMAT_WITHOUT_IDS if superblock.sharing is Sharing.USED else FORMAT_WITHOUT_SHARING


def first_parts(namespace: Namespace, index: int) -> list[bytes]:
    """Return the encoded parts of a snapshot that precede the files and folders: head, sessions, shared content.

    The head gets `index` as the last entry.
    """
    superblock = namespace.superblock
    entry_count, put_count, pin_count, orphan_count = _counts(namespace)
    locks = namespace.locks.all()
    root_facts = namespace.tables.folder_facts.get(ROOT)
    head = NamespaceHead(
        format=format_of(superblock),
        volume=superblock.volume,
        copies=superblock.copies,
        chunk_size=superblock.chunk_size,
        next_inode=superblock.next_inode,
        root=namespace.tables.folders[ROOT],
        servers=namespace.servers.table,
        entry_count=entry_count,
        put_count=put_count,
        pin_count=pin_count,
        orphan_count=orphan_count,
        fence=superblock.fence,
        index=index,
        sharing=superblock.sharing,
        era=superblock.era,
        root_facts=None if root_facts is None else stored_facts(root_facts),
        lock_count=len(locks),
        lag_ends_ns=superblock.lag_ends_ns,
    )
    held = held_parts(namespace.writes, namespace.pins, namespace.lifetimes.orphans, namespace.tables)
    lock_parts = [encode(LocksPart(some)) for some in in_parts(locks, lambda _: LOCK_SIZE)]
    return [_encode_head(head), *held, *_sharing_parts(namespace), *lock_parts]


def _encode_head(head: NamespaceHead) -> bytes:
    """Encode a head. Until an upgrade its fields are left out, so that older replicas have the same digest."""
    if head.era:
        return encode(head)
    count = _FIELDS_BEFORE_SHARING if head.sharing is Sharing.UNKNOWN else _FIELDS_BEFORE_IDS
    return encode((head.__struct_config__.tag, *msgspec.structs.astuple(head)[:count]))


def _sharing_parts(namespace: Namespace) -> list[bytes]:
    if namespace.superblock.sharing is not Sharing.USED:
        return []
    fields = (sorted(namespace.lifetimes.retired.items()), namespace.folder_snapshots.catalog)
    linked_copies = namespace.folder_snapshots.linked_copies
    state = encode(SharingState(*fields, linked_copies) if linked_copies else fields)
    return [encode(SharingPart(state[start : start + PART_SIZE])) for start in range(0, len(state), PART_SIZE)]


def held_parts(writes: Writes, pins: Pins, orphans: Iterable[int], tables: Tables) -> Iterator[bytes]:
    """Yield the encoded snapshot parts with open puts, pins, and removed files that are still pinned.

    All are sorted, so that equal states have equal parts.
    """
    for inodes in in_parts(sorted(writes.puts), lambda inode: PLACE_SIZE * (len(writes.puts[inode].places) + 1)):
        yield encode(PutsPart([(inode, writes.puts[inode]) for inode in inodes]))
    all_pins = [(session, inode, times) for session, held in pins.held.items() for inode, times in held.items()]
    for some_pins in in_parts(sorted(all_pins), lambda _: 16):
        yield encode(PinsPart(some_pins))
    for inodes in in_parts(sorted(orphans), lambda inode: len(tables.leaves[inode])):
        yield encode(OrphansPart([(inode, tables.leaves[inode]) for inode in inodes]))


def _counts(namespace: Namespace) -> tuple[int, int, int, int]:
    """Return the numbers of names, open puts, pins, and removed files that are still pinned."""
    pin_count = sum(len(held) for held in namespace.pins.held.values())
    return len(namespace.tables.entries), len(namespace.writes.puts), pin_count, len(namespace.lifetimes.orphans)


# --- reading
def load(namespace: Namespace, head: NamespaceHead, parts: Iterable[bytes]) -> None:
    """Fill a namespace that has only the head's superblock and servers with the remaining parts. Raises `Corrupt`."""
    try:
        sharing = bytearray()
        namespace.tables.load(_load_sessions(namespace, parts, sharing))
        if head.sharing is Sharing.USED:
            state: SharingState = _decode_sharing(bytes(sharing))
            namespace.lifetimes.retired = dict(state.retired)
            namespace.folder_snapshots.restore(state.catalog)
            namespace.folder_snapshots.linked_copies = state.linked_copies
        namespace.tables.folders[ROOT] = head.root
        if head.root_facts is not None:
            namespace.tables.folder_facts[ROOT] = head.root_facts
        namespace.writes.reserve_all()
        namespace.lifetimes.count_restored_files()
    except (*UNDECODABLE, LookupError) as error:
        raise Corrupt(
            f"a snapshot is damaged: its records of files and of file servers are inconsistent: {error!r}"
        ) from error
    found = (*_counts(namespace), len(namespace.locks.all()))
    expected = (head.entry_count, head.put_count, head.pin_count, head.orphan_count, head.lock_count)
    if found != expected:
        raise Corrupt(
            "a snapshot is damaged: the numbers of its records do not match its header. The numbers of (file "
            f"names, uploads, files open for reading, deleted files still in use, locks) are {found}, but the "
            f"header says {expected}"
        )


def _load_sessions(namespace: Namespace, parts: Iterable[bytes], sharing: bytearray) -> Iterator[Block]:
    """Load the open puts, pins and pinned removed files of a snapshot. Yield its `Block`s of files and folders.

    `sharing` gets the bytes of the `SharingState`.
    """
    for part in map(decode_part, parts):
        match part:
            case Block():
                yield part
            case PutsPart(puts):
                for inode, put in puts:
                    namespace.writes.add(inode, put)
            case PinsPart(pins):
                for session, inode, times in pins:
                    namespace.pins.add(session, inode, times)
            case OrphansPart(orphans):
                for inode, record in orphans:
                    namespace.lifetimes.orphans[inode] = None
                    namespace.tables.leaves[inode] = record
            case SharingPart(content):
                sharing += content
            case LocksPart(locks):
                for lasting_id, lock in locks:
                    namespace.locks.add(lasting_id, lock)
            case NamespaceHead():
                raise Corrupt("a snapshot is damaged: it has two headers")


def decode_part(part: bytes) -> Part:
    """Decode any part of a snapshot. Raises `Corrupt`."""
    found: Part = decoded(_decode, part)
    return found


def decode_head(part: bytes) -> NamespaceHead:
    """Decode the first part of a snapshot. Raises `Corrupt` if the part is no head, or has a later format."""
    head = decode_part(part)
    if not isinstance(head, NamespaceHead):
        raise Corrupt("a snapshot is damaged: it does not begin with a header")
    if head.format > FORMAT:
        raise Corrupt(
            f"the snapshot has format {head.format}, but this version of zactor reads only formats up to {FORMAT}"
        )
    return head
