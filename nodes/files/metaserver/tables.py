"""The namespace's two tables: the *entries*, which map a name in a folder to an inode, and the records of the inodes.

The tables hold a million files in memory (GFS 2.6.1), and a replica must never pause for long. So no change walks over
the tables. Each change updates a few indexes instead, and `Tables` states the invariant of each index at its field.

Three words have one meaning each in this file. A *state snapshot* is Raft's copy of the whole namespace
(`snapshots.py`). A *folder snapshot* is a user's read-only tree (`folder_snapshots.py`). To *keep* a record is to give
it an entry under `KEPT`.

Layout. An entry's key is the folder's inode (8 bytes, big endian) followed by the name in UTF-8, so a folder is a range
of an ordered map. Files and links, the *leaves* of the tree, are stored as packed bytes, which Python's garbage
collector need not visit. Folders are few, and are ordinary objects.

State snapshots. A state snapshot walks over the live entries while changes go on. Each change first *freezes* the old
value: it sets the value aside for the walk (`zactor.replication.requests.frozen`). So only the changes in that time
cost memory.

Ids. An inode is a version, and a file has one *id* through all its versions. The id, the owner and the time of the last
change are attributes of an inode, which the code calls `Facts`. They may be left out where they have their defaults:
the id is the inode, and ctime is mtime. So old records need no conversion, and a plain put costs no memory for them.

Hard links. All names of a file are entries with the same inode, so a reader needs no second step. The count of names is
not stored: it follows from the entries (`Tables.hard_links`). A new version is entered under all names.

The digest. Each entry and each record has a *weight*, the square of a checksum, and every change updates the sum of all
weights. So the digest needs no walk. A folder changes often and in place, and is weighed only when the sum is needed.
"""

from __future__ import annotations

import struct
from bisect import insort
from collections.abc import Callable, Generator, Iterable, Iterator
from itertools import islice, repeat, tee
from operator import and_, itemgetter, mul
from typing import Annotated, TypeAlias, cast

import msgspec
from sortedcontainers import SortedDict

from zactor.errors import Corrupt
from zactor.message import decoder, encode
from zactor.replication.log.parts import in_parts
from zactor.replication.requests.frozen import Frozen
from zactor.system.checksum import crc32c

from ..operations import Attributes, Special, Xattrs

ROOT = 1
"""The inode of '/', which is the only folder without an entry."""

NAME_AT = 8
"""The offset of the name in an entry's key, after the bytes of the folder's inode."""

PARTS = 1 << 63
"""A flag that turns the inode of a composed file into the parent of the file's parts, whose names are numbers.

So the parts are entries after all real entries, and every walk over the entries finds the parts, too.
"""

KEPT = PARTS
"""The parent of the records that have no name and are still needed.

These are content that other files share, and the top folders of folder snapshots that are being copied or freed. The
name of such an entry is its inode. No composed file has this parent, since no file has the inode 0.
"""

PART_ID_SIZE = 8
"""The bytes of each part in `SharedFileInode.parts`."""

CHUNK_PART = 1 << 63
"""A flag that turns the id of a chunk into a part. Any other part is the inode of a file, with all its chunks."""

BLOCK_ENTRIES = 1_024
"""The most entries in a `Block` of a state snapshot: about 100 KiB."""

PART_SIZE = 256 << 10
"""The bytes at which a `Block` of a state snapshot ends early. A single larger record still is a block."""

REPEATED_SIZE_MAX = 256
"""The largest record that a state snapshot repeats for each name of a file. A larger one is b"" after the first."""

UNWEIGHED_MAX = 4_096
"""How many folders may change before all changed folders are weighed, which takes some milliseconds."""


Packed: TypeAlias = bytes | tuple[int, ...]
"""The chunks of a file in the form of `pack_chunks`, or `COMPOSED` if the file's parts have the chunks."""

COMPOSED: Packed = ()


class FileInode(msgspec.Struct, frozen=True, array_like=True, tag=0):
    """The stored record of a file. The fields must stay as they are: `FileInodeWithAttributes` continues the array."""

    mode: int
    mtime_ns: int
    size: int
    checksum: int
    chunks: Packed


class FileInodeWithAttributes(FileInode, frozen=True, array_like=True, tag=3):
    """The stored record of a file that has attributes. Most files have none, and so need no memory for the field."""

    attributes: Attributes


class SharedFileInode(FileInodeWithAttributes, frozen=True, array_like=True, tag=5):
    """The stored record of a file without chunks of its own.

    Such a file is a copy, a file of a folder snapshot, or the result of an append before `AllowFormat`.
    """

    parts: bytes
    """The files whose content this file has, in order (`pack_parts`). No part is a `SharedFileInode` itself."""
    is_in_snapshot: bool = False
    """Whether the file is in a folder snapshot. Such a file is read-only, and the totals do not count it."""
    log_id: int = 0
    """The number by which joins find a file that was spliced, or 0 for a file that is never joined.

    Later splices pass the number on. Of all versions with one number, at most one has a name.
    """
    chunk_count: int = 0
    """The number of chunks in all parts. It is set only in a record that has a `log_id` and no ranges."""


class RangedFileInode(SharedFileInode, frozen=True, array_like=True, tag=9):
    """The stored record of a file that was appended to or written in place, or of its copy. Not before `AllowFormat`.

    `parts`, `ends` and `offsets` are columns of equal length, with one row for each range: the `CHUNK_PART`, the end of
    the range in the file, and its offset in the chunk. The last end is `size`. `ranges.py` reads and writes them.
    """

    ends: bytes = b""
    offsets: bytes = b""
    hole_size: int = 0


class SymlinkInode(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The stored record of a symbolic link."""

    mtime_ns: int
    target: str


class FolderInode(msgspec.Struct, array_like=True, tag=2, gc=False):
    """The stored record of a folder. `count` is the number of names in it.

    `parent` and `name` repeat the key of the folder's own name, if it has one, so that a path can be built upwards.
    `is_implied`: the folder was made only because a file needed a parent, and disappears with its last entry.
    """

    mode: int
    mtime_ns: int
    parent: int
    name: bytes
    count: int = 0
    is_implied: bool = False


class ReadOnlyFolderInode(FolderInode, array_like=True, tag=6, gc=False):
    """The stored record of a folder in a folder snapshot, or of the folder that has all folder snapshots."""


Leaf: TypeAlias = FileInode | FileInodeWithAttributes | SharedFileInode | RangedFileInode | SymlinkInode


class Facts(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The attributes of an inode that its record lacks, as in `operations.Stat`. An `id` or `origin` 0 means the inode.

    They are not called attributes, since `Attributes` are the names and bytes that a client stores with the content.
    """

    ctime_ns: int
    id: int = 0
    origin: int = 0
    owner: int | None = None
    group: int | None = None
    special: Special = ""
    device: int = 0
    xattrs: Xattrs = ()


def stored_facts(facts: Facts) -> Facts:
    """Return facts to encode. Without extended attributes they have the bytes of format 4, as the digest needs."""
    return facts if facts.xattrs else cast("Facts", msgspec.structs.astuple(facts)[:-1])


class LeafWithFacts(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """The stored form of a file or link that has `Facts`."""

    leaf: Leaf
    facts: Facts


class FolderWithFacts(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """The stored form of a folder that has `Facts`."""

    folder: FolderInode | ReadOnlyFolderInode
    facts: Facts


Record: TypeAlias = Leaf | FolderInode | ReadOnlyFolderInode | LeafWithFacts | FolderWithFacts


class StoredChunk(msgspec.Struct, frozen=True, array_like=True):
    """A chunk as a file's record stores it: size, checksum, and the numbers of its servers in the `ServerTable`.

    A chunk without servers was freed while ranges still need other chunks of the record. It stays as a placeholder,
    because the id of each later chunk contains its index.
    """

    size: int
    crc: int
    servers: tuple[int, ...]


class Block(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """A part of a state snapshot with consecutive entries, in three columns: key, inode, and packed record."""

    keys: list[bytes]
    inodes: list[Annotated[int, msgspec.Meta(ge=1)]]
    records: list[bytes]


decode_record = decoder(Record)
_decode_leaf = decoder(Leaf | LeafWithFacts)
_decode_chunks = decoder(tuple[StoredChunk, ...])


_TAG_AT = 1
"""The offset of the tag in a packed record, after the array's length. So a record's kind is known without decoding."""

_FOLDER_TAGS = frozenset(kind.__struct_config__.tag for kind in (FolderInode, ReadOnlyFolderInode, FolderWithFacts))
_FACTS_TAG = LeafWithFacts.__struct_config__.tag


def pack_chunks(chunks: tuple[StoredChunk, ...]) -> Packed:
    """Return a file's chunks in the compact form for the file's record.

    Nearly all files have a single chunk, whose size is the file's size. Then the checksum and the servers are enough,
    and the whole record takes 64 bytes of memory.
    """
    if len(chunks) == 1:
        return (chunks[0].crc, *chunks[0].servers)
    return encode(chunks) if chunks else b""


def chunks_of(file: FileInode) -> tuple[StoredChunk, ...]:
    """Return the chunks in a file's record, in order. The record of a composed file has none."""
    packed = file.chunks
    if isinstance(packed, tuple):
        return (StoredChunk(file.size, crc=packed[0], servers=packed[1:]),) if packed else ()
    chunks: tuple[StoredChunk, ...] = _decode_chunks(packed) if packed else ()
    return chunks


def pack_parts(*inodes: int) -> bytes:
    """Return inodes in the form of `SharedFileInode.parts`. An append extends these bytes without decoding them."""
    return struct.pack(f">{len(inodes)}Q", *inodes)


def unpack_parts(parts: bytes) -> tuple[int, ...]:
    """Return the inodes that `pack_parts` has packed."""
    return struct.unpack(f">{len(parts) // PART_ID_SIZE}Q", parts)


def content_parts(inode: int, file: FileInode) -> bytes:
    """Return the packed parts for another file that is to have the content of this file."""
    if isinstance(file, SharedFileInode):
        return file.parts
    return pack_parts(inode) if file.size else b""


def sharing_record(
    inode: int, file: FileInode, mode: int, mtime_ns: int, attributes: Attributes, *, is_in_snapshot: bool = False
) -> SharedFileInode:
    """Return the record for another file that is to have the content of this file. The caller refers to its parts."""
    fields = (mode, mtime_ns, file.size, file.checksum, b"", attributes, content_parts(inode, file), is_in_snapshot)
    if isinstance(file, RangedFileInode):
        return RangedFileInode(*fields, ends=file.ends, offsets=file.offsets, hole_size=file.hole_size)
    return SharedFileInode(*fields)


def attributes_of(file: FileInode) -> Attributes:
    """Return the attributes in a file's record, or () if the record has none."""
    return file.attributes if isinstance(file, FileInodeWithAttributes) else ()


def key_of(parent: int, name: bytes) -> bytes:
    """Return the key in `Tables.entries` for a name in the folder with the inode `parent`."""
    return parent.to_bytes(NAME_AT, "big") + name


def _weight_of(content: bytes, inode: int) -> int:
    """Return what a key or a record adds to the namespace's digest: the square of its CRC, seeded by the inode."""
    checksum: int = crc32c(content, inode & 0xFFFF_FFFF)  # a seed has 32 bits; Python 3.15 warns of more
    return checksum * checksum


def _sum_of_weights(contents: Iterable[bytes], inodes: Iterable[int]) -> int:
    """Return what many keys or records add to the namespace's digest, as `_weight_of` does, without a call for each."""
    checksums, same_checksums = tee(map(crc32c, contents, map(and_, inodes, repeat(0xFFFF_FFFF))))
    total: int = sum(map(mul, checksums, same_checksums))
    return total


def _row_size(row: tuple[bytes, int, bytes]) -> int:
    """Return the approximate bytes of an entry in a `Block`. An encoded inode has at most 9 bytes."""
    key, _, record = row
    return len(key) + 9 + len(record)


class _Frozen:
    """The tables as they were when a state snapshot began: a view of the entries, and the old records of inodes."""

    __slots__ = ("entries", "large", "records")

    def __init__(self, tables: Tables) -> None:
        self.entries: Frozen[int] = Frozen(
            tables.entries, lambda key: tables.entries.irange(key, inclusive=(False, False))
        )
        self.records: dict[int, bytes] = {}
        """The record that each changed or removed inode had before its first change."""
        self.large: set[int] = set()
        """The inodes whose records are above `REPEATED_SIZE_MAX`, and are already in a block."""


class Tables:
    """The entries and the records of all inodes. Others may read the fields, and change them only by the methods.

    The invariants hold between two changes of the namespace. A method that changes an entry or a record upholds them in
    this order, as `link` shows:

    1. It announces a name that will change (`will_change`), so that unfinished folder snapshots can copy the old file.
       A method that gets only an inode cannot know the name, so there its caller announces it.
    2. It freezes the old value for a running state snapshot (`_freeze_entry`, `_freeze_record`).
    3. It subtracts the old weight from the digest, and adds the new weight.
    4. It updates the indexes, which `load` must be able to build again from the stored fields alone.
    """

    def __init__(self) -> None:
        # The stored state.
        self.entries: SortedDict[bytes, int] = SortedDict()
        """The inode of each key (`key_of`). Each of these inodes has a record, either in `folders` or in `leaves`.

        An entry whose parent has the flag `PARTS` is *hidden*, and any other entry is a *name*. An inode has either
        names or one hidden entry, never both.
        """
        self.folders: dict[int, FolderInode] = {ROOT: FolderInode(0o755, 0, ROOT, b"")}
        """The record of each folder. Each folder but the root has exactly one entry. Call `changing` to change one."""
        self.leaves: dict[int, bytes] = {}
        """The packed record of each file and link, with its `Facts` if it has any.

        A leaf has no entry only if it is an orphan, which a reader has pinned (`FileLifetimes.orphans`). `freeze` finds
        records by their entries, so `snapshots.py` stores and loads the orphans itself.
        """
        self.folder_facts: dict[int, Facts] = {}
        """The `Facts` of the folders that have any. Each key is in `folders`. The id of a folder is its inode."""
        self.stores_facts = False
        """Whether `AllowIds` was applied. Until then no inode has `Facts`, since older replicas must agree."""

        # The indexes, which follow from the stored state.
        self.read_only: set[int] = set()
        """Exactly the folders whose records are `ReadOnlyFolderInode`s."""
        self.keys_by_id: dict[int, bytes] = {}
        """The key of each id that has a name, and of no other id: `id_of(entries[keys_by_id[id]]) == id`.

        Of several names this is the greatest key. That does not depend on the order in which the names were made, so a
        replica that has loaded a state snapshot puts the same name into an outcome as the others.
        """
        self.hard_links: dict[int, list[bytes]] = {}
        """The sorted keys of each id that has two names or more. All entries of one id have the same inode."""
        self.subfolders: dict[int, int] = {}
        """The number of folders that have a name in each folder. A folder without subfolders is left out."""

        # The snapshots in progress.
        self.before_change: Callable[[int, bytes], None] | None = None
        """The function that gets a folder and a name before they change. It is set while a folder snapshot is copied.

        The function itself adds entries and records, but only in read-only folders.
        """
        self._frozen: _Frozen | None = None
        """The old values for the running state snapshot. It is set from `freeze` until that generator ends."""

        # The digest.
        self._weight = 0
        """The sum of the weights of all entries, all leaves, and all folders that are not in `_unweighed`."""
        self._unweighed = {ROOT}
        """The folders that may have changed since `_weigh`, and always the root, which the digest has from the head."""

    # --- reading
    def find(self, parent: int, name: bytes) -> int | None:
        """Return the inode that has this name in the folder `parent`, or None."""
        inode: int | None = self.entries.get(parent.to_bytes(NAME_AT, "big") + name)
        return inode

    def leaf(self, inode: int) -> FileInode | SymlinkInode:
        """Return the decoded record of a file or link. Raises `KeyError` if the inode is neither."""
        record: FileInode | SymlinkInode | LeafWithFacts = _decode_leaf(self.leaves[inode])
        return record.leaf if isinstance(record, LeafWithFacts) else record

    def leaf_and_facts(self, inode: int) -> tuple[FileInode | SymlinkInode, Facts]:
        """Return the decoded record of a file or link, and its facts."""
        record: FileInode | SymlinkInode | LeafWithFacts = _decode_leaf(self.leaves[inode])
        if isinstance(record, LeafWithFacts):
            return record.leaf, record.facts
        return record, Facts(record.mtime_ns)

    def facts(self, inode: int) -> Facts:
        """Return the facts of any inode."""
        folder = self.folders.get(inode)
        if folder is None:
            _, facts = self.leaf_and_facts(inode)
            return facts
        return self.folder_facts.get(inode) or Facts(folder.mtime_ns)

    def id_of(self, inode: int) -> int:
        """Return the lasting id of any inode."""
        packed = self.leaves.get(inode)
        if packed is None or packed[_TAG_AT] != _FACTS_TAG:
            return inode
        record: LeafWithFacts = _decode_leaf(packed)
        return record.facts.id or inode

    def is_linked(self, inode: int) -> bool:
        """Return whether an inode is of a file that has several names."""
        return bool(self.hard_links) and self.id_of(inode) in self.hard_links

    def link_count(self, lasting_id: int) -> int:
        """Return how many names a file has. One that has lost its last name still counts 1."""
        return len(self.hard_links[lasting_id]) if lasting_id in self.hard_links else 1

    def has_name(self, inode: int) -> bool:
        """Return whether a name leads to this very inode."""
        key = self.keys_by_id.get(self.id_of(inode))
        return key is not None and self.entries[key] == inode

    def keys_after(self, key: bytes, limit: int, end: bytes | None = None) -> list[bytes]:
        """Return up to `limit` keys of entries between `key` and `end`, both excluded, in order."""
        return list(islice(self.entries.irange(key, end, inclusive=(False, False)), limit))

    def parts_of(self, inode: int) -> list[int]:
        """Return the inodes of a composed file's parts, in order."""
        return [self.entries[key] for key in self._part_keys(inode)]

    def _part_keys(self, inode: int) -> Iterator[bytes]:
        first = key_of(PARTS | inode, b"")
        end = key_of((PARTS | inode) + 1, b"")
        return self.entries.irange(first, end, inclusive=(False, False))

    def all_parts(self) -> set[int]:
        """Return the inodes of the parts of all composed files, and all `KEPT` inodes."""
        return {self.entries[key] for key in self.entries.irange(key_of(PARTS, b""))}

    def is_kept(self, inode: int) -> bool:
        """Return whether an inode has an entry in `KEPT`."""
        return key_of(KEPT, pack_parts(inode)) in self.entries

    def names_in(self, folder: int, after: bytes, limit: int) -> list[bytes]:
        """Return up to `limit` keys of a folder's entries whose names follow `after`, in order."""
        first = key_of(folder, after)
        end = key_of(folder + 1, b"")
        return list(islice(self.entries.irange(first, end, inclusive=(False, False)), limit))

    # --- changing
    def link(self, parent: int, name: bytes, inode: int, time_ns: int | None) -> None:
        """Point a name in the folder `parent` to an inode, and replace any entry there. Store the inode's record first.

        The folder gets the time `time_ns`; with None its times stay. If the inode's id has another name already, the
        new name is a hard link.
        """
        if self.before_change is not None:
            self.will_change(parent, name)
        key = parent.to_bytes(NAME_AT, "big") + name
        if self._frozen is not None:
            self._freeze_entry(key)
        folder = self.changing(parent, time_ns)
        if key not in self.entries:
            folder.count += 1
        else:
            self._forget_entry(parent, key, time_ns)
        self._weight += _weight_of(key, inode)
        self.entries[key] = inode
        lasting_id = self.id_of(inode)
        if self.keys_by_id.setdefault(lasting_id, key) != key:
            keys = self.hard_links.setdefault(lasting_id, [self.keys_by_id[lasting_id]])
            insort(keys, key)
            self.keys_by_id[lasting_id] = keys[-1]
        if inode in self.folders:
            self.subfolders[parent] = self.subfolders.get(parent, 0) + 1

    def relink(self, lasting_id: int, inode: int) -> None:
        """Point all names of a file with hard links to `inode`, which is its next version and has the same id."""
        self._announce(self.hard_links[lasting_id])
        for key in self.hard_links[lasting_id]:
            if self._frozen is not None:
                self._freeze_entry(key)
            self._weight += _weight_of(key, inode) - _weight_of(key, self.entries[key])
            self.entries[key] = inode

    def unlink(self, parent: int, name: bytes, time_ns: int | None) -> None:
        """Remove a name from the folder `parent`, which gets the time as in `link`. The inode's record stays."""
        if self.before_change is not None:
            self.will_change(parent, name)
        key = parent.to_bytes(NAME_AT, "big") + name
        if self._frozen is not None:
            self._freeze_entry(key)
        self.changing(parent, time_ns).count -= 1
        self._forget_entry(parent, key, time_ns)
        del self.entries[key]

    def release_id(self, lasting_id: int) -> None:
        """Detach an id from its only name, so that the next `link` of that id makes no hard link.

        The caller must remove or replace the old name within the same change. An id without a name is ignored.
        """
        self.keys_by_id.pop(lasting_id, None)

    def _forget_entry(self, parent: int, key: bytes, time_ns: int | None) -> None:
        """Take a name out of the digest and the indexes before it goes. A file with other names gets a new ctime."""
        inode = self.entries[key]
        self._weight -= _weight_of(key, inode)
        lasting_id = self.id_of(inode)
        if lasting_id in self.hard_links:
            keys = self.hard_links[lasting_id]
            keys.remove(key)
            self.keys_by_id[lasting_id] = keys[-1]
            if len(keys) == 1:
                del self.hard_links[lasting_id]
            if time_ns is not None:
                self.set_facts(inode, msgspec.structs.replace(self.facts(inode), ctime_ns=time_ns))
        elif self.keys_by_id.get(lasting_id) == key:  # after `release_id`, the id leads to another name or to none
            del self.keys_by_id[lasting_id]
        if inode in self.folders:
            self.subfolders[parent] -= 1
            if not self.subfolders[parent]:
                del self.subfolders[parent]

    def will_change(self, parent: int, name: bytes) -> None:
        """Announce that a name in the folder `parent`, or its record, is about to change.

        All hard links of the file are announced with it, since they share the record and the count of names.
        """
        if self.before_change is not None:
            key = key_of(parent, name)
            is_linked = key in self.entries and self.is_linked(self.entries[key])
            self._announce(self.hard_links[self.id_of(self.entries[key])] if is_linked else [key])

    def _announce(self, keys: list[bytes]) -> None:
        if self.before_change is not None:
            for key in keys:
                self.before_change(int.from_bytes(key[:NAME_AT], "big"), key[NAME_AT:])

    def keep(self, inode: int) -> None:
        """Give a record that has no entry an entry in `KEPT`, so that repairs and state snapshots find the record."""
        self._add_hidden(key_of(KEPT, pack_parts(inode)), inode)

    def let_go(self, inode: int) -> None:
        """Remove the entry that `keep` has made. The record stays."""
        self._remove_hidden(key_of(KEPT, pack_parts(inode)))

    def compose(self, inode: int, parts: Iterable[int]) -> None:
        """Enter the files `parts`, in order, as the parts of the composed file `inode`."""
        for index, part in enumerate(parts):
            self._add_hidden(key_of(PARTS | inode, index.to_bytes(4, "big")), part)

    def take_apart(self, inode: int) -> list[int]:
        """Remove the entries of a composed file's parts, and return the inodes of the parts."""
        parts = self.parts_of(inode)
        for key in list(self._part_keys(inode)):
            self._remove_hidden(key)
        return parts

    def _add_hidden(self, key: bytes, inode: int) -> None:
        """Add an entry that is in no folder. The key must be free, or the digest would count it twice."""
        if self._frozen is not None:
            self._freeze_entry(key)
        self._weight += _weight_of(key, inode)
        self.entries[key] = inode

    def _remove_hidden(self, key: bytes) -> None:
        if self._frozen is not None:
            self._freeze_entry(key)
        self._weight -= _weight_of(key, self.entries.pop(key))

    def set_leaf(self, inode: int, record: FileInode | SymlinkInode, facts: Facts | None = None) -> None:
        """Store the record of a file or link, new or changed. Without `facts`, the inode's present facts stay."""
        if self._frozen is not None:
            self._freeze_record(inode)
        if inode in self.leaves:
            self._weight -= _weight_of(self.leaves[inode], inode)
            if facts is None and self.leaves[inode][_TAG_AT] == _FACTS_TAG:
                facts = self.facts(inode)
        packed = encode(record if facts is None else LeafWithFacts(record, stored_facts(facts)))
        self._weight += _weight_of(packed, inode)
        self.leaves[inode] = packed

    def set_facts(self, inode: int, facts: Facts) -> None:
        """Store the facts of any inode. The id must not change, since the indexes are not updated."""
        if inode in self.folders:
            self.changing(inode)
            self.folder_facts[inode] = facts
        else:
            self.set_leaf(inode, self.leaf(inode), facts)

    def remove_leaf(self, inode: int) -> None:
        """Remove the record of a file or link that has no entry."""
        if self._frozen is not None:
            self._freeze_record(inode)
        self._weight -= _weight_of(self.leaves.pop(inode), inode)

    def add_folder(self, inode: int, folder: FolderInode) -> None:
        """Store the record of a new folder. The caller then gives the folder its entry, with `link`."""
        self.folders[inode] = folder
        self._unweighed.add(inode)
        if folder.__class__ is ReadOnlyFolderInode:
            self.read_only.add(inode)

    def changing(self, inode: int, time_ns: int | None = None) -> FolderInode:
        """Return a folder's record for the caller to change in place. `time_ns` becomes its mtime and its ctime.

        The old record is frozen, and its weight leaves the digest until `_weigh`. So do not hold the record beyond the
        present change of the namespace.
        """
        if self._frozen is not None:
            self._freeze_record(inode)
        folder = self.folders[inode]
        if inode not in self._unweighed:
            self._weight -= _weight_of(self.packed(inode), inode)
            self._unweighed.add(inode)
        if time_ns is not None:
            folder.mtime_ns = time_ns
            if inode in self.folder_facts:
                self.folder_facts[inode] = msgspec.structs.replace(self.folder_facts[inode], ctime_ns=time_ns)
        return folder

    def remove_folder(self, inode: int) -> None:
        """Remove the record of an empty folder that has no entry."""
        self.changing(inode)
        self._unweighed.remove(inode)
        self.read_only.discard(inode)
        self.folder_facts.pop(inode, None)
        del self.folders[inode]

    # --- the digest
    @property
    def weight(self) -> int:
        """A checksum of all names and records but the root, for the namespace's digest.

        Read this only between changes: a caller of `changing` may still alter a folder after it was weighed.
        """
        self._weigh()
        return self._weight

    def weigh_if_due(self) -> None:
        """Add the changed folders to the checksum `weight` if there are many, so that reading it never takes long.

        Call this between changes.
        """
        if len(self._unweighed) > UNWEIGHED_MAX:
            self._weigh()

    def _weigh(self) -> None:
        self._weight += sum([_weight_of(self.packed(inode), inode) for inode in self._unweighed - {ROOT}])
        self._unweighed = {ROOT}

    # --- state snapshots
    def freeze(self) -> Generator[bytes]:
        """Return a generator of encoded `Block`s with the tables as they are now. Only one may be open at a time."""
        assert self._frozen is None, "there is a snapshot in flight"
        self._frozen = _Frozen(self)
        parts = self._blocks_then_thaw(self._frozen)
        next(parts)  # into the generator's `try`, so that `close` thaws the tables even if no block was read
        return parts

    def _blocks_then_thaw(self, frozen: _Frozen) -> Generator[bytes]:
        """Yield an empty item, and then the blocks of a state snapshot.

        When this generator ends or is closed, the tables stop freezing old values.
        """
        try:
            yield b""
            yield from self._blocks(frozen)
        finally:
            self._frozen = None

    def _blocks(self, frozen: _Frozen) -> Iterator[bytes]:
        while taken := frozen.entries.take(BLOCK_ENTRIES):
            for some_rows in in_parts(self._rows(frozen, taken), _row_size, PART_SIZE):
                keys, inodes, records = zip(*some_rows, strict=True)
                yield encode(Block(list(keys), list(inodes), list(records)))

    def _rows(self, frozen: _Frozen, entries: Iterable[tuple[bytes, int]]) -> Iterator[tuple[bytes, int, bytes]]:
        for key, inode in entries:
            record = b"" if inode in frozen.large else frozen.records.get(inode) or self.packed(inode)
            if len(record) > REPEATED_SIZE_MAX:
                frozen.large.add(inode)
            yield key, inode, record

    def packed(self, inode: int) -> bytes:
        """Return the record of any inode as bytes."""
        folder = self.folders.get(inode)
        if folder is None:
            return self.leaves[inode]
        facts = self.folder_facts.get(inode)
        return encode(folder if facts is None else FolderWithFacts(folder, stored_facts(facts)))

    def _freeze_entry(self, key: bytes) -> None:
        """Set an entry's present value aside for the running state snapshot. Call this before the entry changes."""
        frozen = self._frozen
        assert frozen is not None
        frozen.entries.keep(key, self.entries.get(key))

    def _freeze_record(self, inode: int) -> None:
        """Set an inode's present record aside for the running state snapshot. Call this before the record changes."""
        frozen = self._frozen
        assert frozen is not None
        if inode not in frozen.records and (inode in self.leaves or inode in self.folders):
            frozen.records[inode] = self.packed(inode)

    def load(self, blocks: Iterable[Block]) -> None:
        """Fill new tables from the blocks of a state snapshot. The caller then sets the root. Raises `Corrupt`."""
        entries: dict[bytes, int] = {}
        for block in blocks:
            if not len(block.keys) == len(block.inodes) == len(block.records):
                raise Corrupt(
                    "a snapshot is damaged: one of its blocks has unequal numbers of names, inodes and records"
                )
            entries.update(zip(block.keys, block.inodes, strict=True))
            self.leaves.update(filter(itemgetter(1), zip(block.inodes, block.records, strict=True)))
        self.entries = SortedDict(entries)
        for inode in [inode for inode, record in self.leaves.items() if record[_TAG_AT] in _FOLDER_TAGS]:
            record = decode_record(self.leaves.pop(inode))
            if isinstance(record, FolderWithFacts):
                self.folder_facts[inode] = record.facts
                record = record.folder
            self.add_folder(inode, record)
        self._build_indexes(entries)
        self._weight = _sum_of_weights(entries, entries.values()) + _sum_of_weights(self.leaves.values(), self.leaves)
        self._unweighed = set(self.folders)
        self._weigh()

    def _build_indexes(self, entries: dict[bytes, int]) -> None:
        """Compute `keys_by_id`, `hard_links` and `subfolders` from the loaded entries, which are in sorted order."""
        keys = dict(zip(entries.values(), entries, strict=True))  # the greatest key of each inode
        if len(keys) < len(entries):
            for key, inode in entries.items():
                if key != keys[inode]:
                    self.hard_links.setdefault(self.id_of(inode), [keys[inode]]).insert(-1, key)
        for inode in self.all_parts():
            del keys[inode]
        for inode in self.folders.keys() & keys.keys():
            parent = self.folders[inode].parent
            self.subfolders[parent] = self.subfolders.get(parent, 0) + 1
        # Only a leaf with facts can have an id that is not its inode. That id may be the inode of another such leaf, so
        # all of them are taken out before any is entered under its id.
        with_facts = [each for each, packed in self.leaves.items() if packed[_TAG_AT] == _FACTS_TAG and each in keys]
        taken = [keys.pop(inode) for inode in with_facts]
        keys.update(zip(map(self.id_of, with_facts), taken, strict=True))
        self.keys_by_id = keys
