"""The memory of the namespace: entries by (parent, name), inodes by id, and a frozen view of both.

An entry's key is its parent's inode (8 bytes, big endian) and its name in UTF-8, so a folder is a range of an ordered
map. Files and links are kept as packed bytes: a million of them are nothing that a garbage collector looks at.
Folders are few, and live objects.

A snapshot does not copy: it walks the entries, and whoever changes something that it has not come to yet leaves the
old value for it (`zactor.replication.frozen`). So freezing takes no time, and memory only for what changes meanwhile.

The digest does not walk either. Each entry and each inode has a *weight*, a squared checksum, and each change keeps the
sum of all weights up to date. A folder changes in place and often, so it is weighed again only when the sum is needed.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator
from itertools import islice, tee
from operator import mul
from typing import Annotated, TypeAlias

import msgspec
from crc32c import crc32c
from sortedcontainers import SortedDict

from zactor.errors import Corrupt
from zactor.message import decoder, encode
from zactor.replication.frozen import Frozen
from zactor.replication.parts import in_parts

from ..operations import Attributes

ROOT = 1
"""The inode of '/', which has no entry."""

PARTS = 1 << 63
"""With this the inode of a composed file is the parent of its parts, whose names are numbers. So they are entries
behind all others, and whoever goes over the entries comes by them, too."""

BLOCK_ENTRIES = 1_024
"""Entries in one part of a snapshot: about 100 KiB."""

PART_SIZE = 256 << 10
"""Bytes of what one part of a snapshot holds, unless a single thing in it is larger."""

UNWEIGHED_MAX = 4_096
"""The number of folders that may change before they are weighed, which takes some milliseconds."""


Packed: TypeAlias = bytes | tuple[int, ...]
"""The chunks of a file, by `pack_chunks`; `COMPOSED` when its parts have them."""

COMPOSED: Packed = ()


class File(msgspec.Struct, frozen=True, array_like=True, tag=0):
    """The inode of a file."""

    mode: int
    mtime_ns: int
    size: int
    checksum: int
    chunks: Packed


class Described(File, frozen=True, array_like=True, tag=3):
    """The inode of a file with attributes. Most have none, and need not pay for a field."""

    attributes: Attributes


class SymlinkInode(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The inode of a symbolic link."""

    mtime_ns: int
    target: str


class FolderInode(msgspec.Struct, array_like=True, tag=2, gc=False):
    """The inode of a folder: where it is, and how many entries it has.

    `is_implied`: nobody made it but a file that needed it, and it goes with its last entry.
    """

    mode: int
    mtime_ns: int
    parent: int
    name: bytes
    count: int = 0
    is_implied: bool = False


Record: TypeAlias = File | Described | SymlinkInode | FolderInode


class Stored(msgspec.Struct, frozen=True, array_like=True):
    """A chunk of a file: what it must be, and the numbers of the servers that have it."""

    size: int
    crc: int
    servers: tuple[int, ...]


class Block(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """A part of a snapshot: entries in their order, the inode of each, and what that is."""

    keys: list[bytes]
    inodes: list[Annotated[int, msgspec.Meta(ge=1)]]
    records: list[bytes]


decode_record = decoder(Record)
_decode_leaf = decoder(File | Described | SymlinkInode)
_decode_chunks = decoder(tuple[Stored, ...])


_FOLDER_TAG = encode(FolderInode(0, 0, 0, b""))[1]
"""The second byte of a folder's record, behind its length."""


def pack_chunks(chunks: tuple[Stored, ...]) -> Packed:
    """Chunks as a file's record has them. Nearly all files have one: its checksum and servers are enough, since its
    size is the file's, and the record then takes 64 bytes of memory."""
    if len(chunks) == 1:
        return (chunks[0].crc, *chunks[0].servers)
    return encode(chunks) if chunks else b""


def chunks_of(file: File) -> tuple[Stored, ...]:
    """The chunks of a file, in order; none of a composed one."""
    packed = file.chunks
    if isinstance(packed, tuple):
        return (Stored(file.size, packed[0], packed[1:]),) if packed else ()
    chunks: tuple[Stored, ...] = _decode_chunks(packed) if packed else ()
    return chunks


def attributes_of(file: File) -> Attributes:
    """The attributes of a file."""
    return file.attributes if isinstance(file, Described) else ()


def key_of(parent: int, name: bytes) -> bytes:
    """The key of an entry."""
    return parent.to_bytes(8, "big") + name


def _weight_of(content: bytes, inode: int) -> int:
    """Return the weight of a key or a record. The lower 32 bits of its inode begin the checksum."""
    checksum: int = crc32c(content, inode)
    return checksum * checksum


def _sum_of_weights(contents: Iterable[bytes], inodes: Iterable[int]) -> int:
    """Add up `_weight_of`, without a call of Python for each."""
    one, other = tee(map(crc32c, contents, inodes))
    total: int = sum(map(mul, one, other))
    return total


class _Frozen:
    """The data that a snapshot has still to read: the entries, and the records that were changed since."""

    __slots__ = ("entries", "records")

    def __init__(self, tables: Tables) -> None:
        self.entries: Frozen[int] = Frozen(
            tables.entries, lambda key: tables.entries.irange(key, inclusive=(False, False))
        )
        self.records: dict[int, bytes] = {}


class Tables:
    """Entries and inodes. All changes go through its methods, so that a snapshot can stand still."""

    def __init__(self) -> None:
        self.entries: SortedDict[bytes, int] = SortedDict()
        self.folders: dict[int, FolderInode] = {ROOT: FolderInode(0o755, 0, ROOT, b"")}
        self.leaves: dict[int, bytes] = {}
        self._frozen: _Frozen | None = None
        self._weight = 0  # of all but the root and the unweighed folders
        self._unweighed = {ROOT}

    # --- reading
    def find(self, parent: int, name: bytes) -> int | None:
        """The inode under that name, if there is one."""
        inode: int | None = self.entries.get(parent.to_bytes(8, "big") + name)
        return inode

    def leaf(self, inode: int) -> File | SymlinkInode:
        """The file or link with that inode. KeyError when there is none."""
        record: File | SymlinkInode = _decode_leaf(self.leaves[inode])
        return record

    def keys_after(self, key: bytes, limit: int, end: bytes | None = None) -> list[bytes]:
        """Up to that many keys behind this one and before `end`, in order."""
        return list(islice(self.entries.irange(key, end, inclusive=(False, False)), limit))

    def parts_of(self, inode: int) -> list[int]:
        """The parts of a composed file, in order."""
        return [self.entries[key] for key in self._part_keys(inode)]

    def _part_keys(self, inode: int) -> Iterator[bytes]:
        first, end = key_of(PARTS | inode, b""), key_of((PARTS | inode) + 1, b"")
        return self.entries.irange(first, end, inclusive=(False, False))

    def all_parts(self) -> set[int]:
        """The parts of all composed files."""
        return {self.entries[key] for key in self.entries.irange(key_of(PARTS, b""))}

    def names_in(self, folder: int, after: bytes, limit: int) -> list[bytes]:
        """Up to that many keys of a folder, behind a name, in order."""
        first, end = key_of(folder, after), key_of(folder + 1, b"")
        return list(islice(self.entries.irange(first, end, inclusive=(False, False)), limit))

    # --- changing
    def link(self, parent: int, name: bytes, inode: int, time_ns: int) -> None:
        """Let an entry point to an inode, in the place of any other."""
        key = parent.to_bytes(8, "big") + name
        if self._frozen is not None:
            self._keep_entry(key)
        folder = self.changing(parent)
        folder.mtime_ns = time_ns
        if key not in self.entries:
            folder.count += 1
        else:
            self._weight -= _weight_of(key, self.entries[key])
        self._weight += _weight_of(key, inode)
        self.entries[key] = inode

    def unlink(self, parent: int, name: bytes, time_ns: int) -> None:
        """Remove an entry."""
        key = parent.to_bytes(8, "big") + name
        if self._frozen is not None:
            self._keep_entry(key)
        folder = self.changing(parent)
        folder.mtime_ns = time_ns
        folder.count -= 1
        self._weight -= _weight_of(key, self.entries[key])
        del self.entries[key]

    def compose(self, inode: int, parts: Iterable[int]) -> None:
        """Files become parts of another one."""
        for index, part in enumerate(parts):
            key = key_of(PARTS | inode, index.to_bytes(4, "big"))
            if self._frozen is not None:
                self._keep_entry(key)
            self._weight += _weight_of(key, part)
            self.entries[key] = part

    def take_apart(self, inode: int) -> list[int]:
        """A composed file has no parts any more. Returns those that it had."""
        parts = []
        for key in list(self._part_keys(inode)):
            if self._frozen is not None:
                self._keep_entry(key)
            part = self.entries.pop(key)
            self._weight -= _weight_of(key, part)
            parts.append(part)
        return parts

    def set_leaf(self, inode: int, record: File | SymlinkInode) -> None:
        """A file or link, new or changed."""
        if self._frozen is not None:
            self._keep_record(inode)
        if inode in self.leaves:
            self._weight -= _weight_of(self.leaves[inode], inode)
        packed = encode(record)
        self._weight += _weight_of(packed, inode)
        self.leaves[inode] = packed

    def remove_leaf(self, inode: int) -> None:
        """The inode of a file or link goes away."""
        if self._frozen is not None:
            self._keep_record(inode)
        self._weight -= _weight_of(self.leaves.pop(inode), inode)

    def add_folder(self, inode: int, folder: FolderInode) -> None:
        """A new folder, whose entry follows."""
        self.folders[inode] = folder
        self._unweighed.add(inode)

    def changing(self, inode: int) -> FolderInode:
        """A folder, to be changed."""
        if self._frozen is not None:
            self._keep_record(inode)
        folder = self.folders[inode]
        if inode not in self._unweighed:
            self._weight -= _weight_of(encode(folder), inode)
            self._unweighed.add(inode)
        return folder

    def remove_folder(self, inode: int) -> None:
        """The inode of a folder goes away."""
        self.changing(inode)
        self._unweighed.remove(inode)
        del self.folders[inode]

    # --- the digest
    @property
    def weight(self) -> int:
        """The sum of the weights of all entries and inodes but the root. Read it only between two operations."""
        self._weigh()
        return self._weight

    def weigh_if_due(self) -> None:
        """Between two operations: weigh the changed folders if there are many, so that `weight` never takes long."""
        if len(self._unweighed) > UNWEIGHED_MAX:
            self._weigh()

    def _weigh(self) -> None:
        self._weight += sum([_weight_of(encode(self.folders[inode]), inode) for inode in self._unweighed - {ROOT}])
        self._unweighed = {ROOT}

    # --- snapshots
    def freeze(self) -> Generator[bytes]:
        """The entries as they are at this call, and their inodes, as parts. One at a time."""
        assert self._frozen is None, "there is a snapshot in flight"
        self._frozen = _Frozen(self)
        parts = self._let_go_after(self._frozen)
        next(parts)  # to where `close` lets go of what is kept
        return parts

    def _let_go_after(self, frozen: _Frozen) -> Generator[bytes]:
        try:
            yield b""
            yield from self._blocks(frozen)
        finally:
            self._frozen = None

    def _blocks(self, frozen: _Frozen) -> Iterator[bytes]:
        while taken := frozen.entries.take(BLOCK_ENTRIES):
            rows = ((key, inode, frozen.records.get(inode) or self.packed(inode)) for key, inode in taken)
            for some in in_parts(rows, lambda row: len(row[0]) + len(row[2]) + 9, PART_SIZE):
                yield encode(Block([row[0] for row in some], [row[1] for row in some], [row[2] for row in some]))

    def packed(self, inode: int) -> bytes:
        """The record of an inode as bytes."""
        folder = self.folders.get(inode)
        return self.leaves[inode] if folder is None else encode(folder)

    def _keep_entry(self, key: bytes) -> None:
        frozen = self._frozen
        assert frozen is not None
        frozen.entries.keep(key, self.entries.get(key))

    def _keep_record(self, inode: int) -> None:
        frozen = self._frozen
        assert frozen is not None
        if inode not in frozen.records and (inode in self.leaves or inode in self.folders):
            frozen.records[inode] = self.packed(inode)

    def load(self, blocks: Iterable[Block]) -> None:
        """Take over the entries of a snapshot. The root is set by whoever has it. Raises `Corrupt`."""
        entries: dict[bytes, int] = {}
        for block in blocks:
            if not len(block.keys) == len(block.inodes) == len(block.records):
                raise Corrupt("a snapshot has a block whose columns differ in length")
            entries.update(zip(block.keys, block.inodes, strict=True))
            self.leaves.update(zip(block.inodes, block.records, strict=True))
        self.entries = SortedDict(entries)
        for inode in [inode for inode, record in self.leaves.items() if record[1] == _FOLDER_TAG]:
            self.folders[inode] = decode_record(self.leaves.pop(inode))
        self._weight = _sum_of_weights(entries, entries.values()) + _sum_of_weights(self.leaves.values(), self.leaves)
        self._unweighed = set(self.folders)
        self._weigh()
