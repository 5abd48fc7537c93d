"""The requests to the namespace and their answers: changes, which go through the log, and queries, which do not.

The body of a `Submit` is a tuple of changes. The namespace makes them in order, and each change succeeds or fails
alone: the answer has an *outcome* for each. The body of a `Query` is a single query. The namespace resolves a path when
it applies the change. If the client resolved the path, a rename in between could misdirect the change.

Logs and snapshots store these structs as arrays, and older processes read them. So a tag never changes, and a new field
goes at the end, with a default.
"""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias

import msgspec

from zactor.message import decoder

from .messages import COPIES_MAX, PAGE_SIZE_MAX, Checksum, ChunkId, FileRange, Size, Version, Volume

OPERATIONS_MAX = 1_024
"""The most changes in the body of a `Submit`."""

BEGUN_MAX = 64
"""The most puts that one `Begin` opens."""

PARTS_MAX = 10_000
"""The most parts of a composed file, as in S3."""

SPANS_MAX = 10_000
"""The most spans of a `SpliceFile`. So many keep the metadata server busy for about as long as `PARTS_MAX` parts."""

SNAPSHOTS = "/.snapshots"
"""The folder in which each snapshot appears under its name. A listing of the root does not show this folder."""

Inode = Annotated[int, msgspec.Meta(ge=1, lt=1 << 47)]
Mode = Annotated[int, msgspec.Meta(ge=0, le=0o7777)]
Path = Annotated[str, msgspec.Meta(max_length=4_096)]
Time = Annotated[int, msgspec.Meta(ge=-(1 << 63), le=(1 << 63) - 1)]
"""Nanoseconds since 1970."""

Attributes = tuple[tuple[str, bytes], ...]
"""Pairs of a name and a value that a user stores with a file, such as the media type.

The file system only stores and returns the pairs. Together they have at most `ATTRIBUTES_SIZE_MAX` bytes.
"""

Xattrs = tuple[tuple[bytes, bytes], ...]
"""The extended attributes of a file or folder, as pairs of a name and a value, sorted (`metaserver/xattrs.py`).

Unlike `Attributes`, they stay when the content changes.
"""

Index = Annotated[int, msgspec.Meta(ge=0, lt=1 << 16)]
Servers = Annotated[tuple[str, ...], msgspec.Meta(max_length=COPIES_MAX)]
Kind = Literal["file", "folder", "link"]
Special = Literal["", "pipe", "socket", "character", "block"]
"""What an empty file stands for on a mount: a named pipe, a socket, or a device. "" is a regular file."""

Account = Annotated[int, msgspec.Meta(ge=0, lt=1 << 32)]
"""The number of a user or of a group."""

IDS_MAX = 256
"""The most ids that one `ReserveIds` takes."""

LOCK_END = (1 << 63) - 1
"""The last byte of a lock that reaches to the end of the file, however long the file gets."""

Offset = Annotated[int, msgspec.Meta(ge=0, le=LOCK_END)]


class Change(msgspec.Struct, frozen=True, array_like=True):
    """The base class of all requests that change the namespace, and so go through the log."""


# --- changes of names
class Create(Change, frozen=True, tag="create"):
    """Create an empty file. Outcome: `Stat`.

    With `replace`, the new file replaces an existing file; without, the outcome is `AlreadyExists`. `expected` is the
    inode that the path must have now; otherwise `OtherVersion`, or `NotFound` if the path is free. `below` is a folder
    that must exist: missing folders between `below` and the file are made as *implied* folders, which disappear with
    their last entry. `mode` None keeps the mode of the replaced file, or means 0o644. `mtime_ns` None means now.
    """

    path: Path
    replace: bool = False
    mode: Mode | None = None
    attributes: Attributes = ()
    expected: Inode | None = None
    below: Path = ""
    mtime_ns: Time | None = None


class MakeFolder(Change, frozen=True, tag="mkdir"):
    """Create a folder, and with `parents` all missing folders above. Outcome: `Done`.

    An implied folder (`Create.below`) counts as missing, and becomes permanent. With `is_implied` the new folder is
    itself implied, which `zactor fs restore` needs.
    """

    path: Path
    parents: bool = False
    mode: Mode = 0o755
    is_implied: bool = False


class MakeLink(Change, frozen=True, tag="symlink"):
    """Create a symbolic link at `path`. The `target` need not exist. Outcome: `Done`."""

    path: Path
    target: Path


class MakeHardLink(Change, frozen=True, tag="link"):
    """Give the file or symbolic link `source` the further name `path`. Outcome: `Stat`. Not before `AllowFormat`.

    With `replace`, a file or link at `path` loses that name; without, the outcome is `AlreadyExists`.
    """

    source: Path
    path: Path
    replace: bool = False


class Remove(Change, frozen=True, tag="remove"):
    """Remove a file, a link, or an empty folder. Outcome: `Done`."""

    path: Path


class RemoveKey(Change, frozen=True, tag="unkey"):
    """Delete a key as S3 does (`metaserver/keyorder.py`). Outcome: `Done`.

    A file is removed. With `is_folder`, the folder becomes implied, and so stays until its last entry has gone.
    """

    path: Path
    is_folder: bool = False


class Rename(Change, frozen=True, tag="rename"):
    """Rename `path` to `to`, as rename(2) does. Outcome: `Done`.

    A file may replace a file, and a folder may replace an empty folder. Without `replace` the new name must be free;
    otherwise `AlreadyExists`. Moving a folder below itself is refused with `Loop`. Unlike in rename(2), `path` also
    goes if `to` is another name of the same file.
    """

    path: Path
    to: Path
    replace: bool = True


class SetMode(Change, frozen=True, tag="chmod"):
    """Set the permissions of a file or folder. Permissions are stored, and not enforced. Outcome: `Done`."""

    path: Path
    mode: Mode


class SetTime(Change, frozen=True, tag="utime"):
    """Set the modification time of a file or folder. Outcome: `Done`."""

    path: Path
    mtime_ns: Time


class SetLinkTime(Change, frozen=True, tag="lutime"):
    """Set the modification time of a symbolic link itself. Outcome: `Done`, or `NotFound` if the path is no link."""

    path: Path
    mtime_ns: Time


# --- changes of content: a put writes a new inode, which nobody sees before the commit
class Begin(Change, frozen=True, tag="begin"):
    """Open a put for each of `sizes`, where None is an unknown size. Outcome: `Begun`.

    Each put gets a new inode and the chain of its first chunk, and ends at the latest with the session. If any put does
    not fit, all are refused with `NoRoom`.
    """

    sizes: Annotated[tuple[Size | None, ...], msgspec.Meta(min_length=1, max_length=BEGUN_MAX)]


class Allocate(Change, frozen=True, tag="allocate"):
    """Choose the chain for chunk `index` of a put, and reserve `size` bytes on those servers. Outcome: `Placed`.

    A repeated request for the same index returns the chunk's present chain.
    """

    inode: Inode
    index: Index
    size: Size


class Rechain(Change, frozen=True, tag="rechain"):
    """Give a chunk of a put a new chain, under the next version (GFS 4.5). Outcome: `Placed`.

    The new chain has the servers in `keep`, in their old order, followed by `add` new servers, none of them in `avoid`.
    `version` must be the present version; otherwise `StaleVersion`.
    """

    inode: Inode
    index: Index
    version: Version
    keep: Servers
    add: Annotated[int, msgspec.Meta(ge=0, le=COPIES_MAX)] = 0
    avoid: Servers = ()


class SealedChunk(msgspec.Struct, frozen=True, array_like=True):
    """A client's report of a written chunk: size, `seal_crc`, the chain's version, and the servers with a copy."""

    size: Size
    crc: Checksum
    version: Version
    servers: Servers


class Commit(Change, frozen=True, tag="commit"):
    """End a put: give the put's inode the name `path`, so that the file appears in a single step. Outcome: `Stat`.

    Each chunk must be sealed on at least `copies` servers of its present chain; otherwise `BadCommit`. `checksum` is
    `chunks.file_checksum`. The fields from `mode` on are as in `Create`.
    """

    inode: Inode
    path: Path
    size: Size
    checksum: Checksum
    chunks: tuple[SealedChunk, ...]
    mode: Mode | None = None
    replace: bool = True
    attributes: Attributes = ()
    expected: Inode | None = None
    below: Path = ""
    mtime_ns: Time | None = None


class Part(msgspec.Struct, frozen=True, array_like=True):
    """A source file for `compose` or `copy`, together with the version that the file must have.

    Set `expected` to the file's `Stat.inode`, which identifies one version of the file. If the file at `path` has a
    different version, the call raises `OtherVersion`. With `expected=None`, any version is accepted.
    """

    path: Path
    expected: Inode | None = None


class Compose(Change, frozen=True, tag="compose"):
    """Make a file from the contents of other files, in order, without copying a byte. Outcome: `Stat`.

    The parts lose their names, and a part may be at `path` itself. A single part with chunks of its own keeps its
    inode, and only gets a new name and new attributes. Of several parts, none may be named twice, and none may be
    composed itself unless a part is a copy; otherwise `BadCommit`. The fields from `mode` on are as in `Create`.
    """

    path: Path
    parts: Annotated[tuple[Part, ...], msgspec.Meta(min_length=1, max_length=PARTS_MAX)]
    mode: Mode | None = None
    replace: bool = True
    attributes: Attributes = ()
    expected: Inode | None = None
    below: Path = ""
    mtime_ns: Time | None = None


class Abandon(Change, frozen=True, tag="abandon"):
    """Give up a put, whose chunks become garbage. Outcome: `Done`, also if the session has no such put."""

    inode: Inode


class Pin(Change, frozen=True, tag="pin"):
    """Keep a file's present version for a reader, until `Unpin` or the end of the session. Outcome: `Content`.

    `reads_ranges`: the client knows `Content.ranges`. Without it, a file that has ranges is refused with `NotUpgraded`.
    """

    path: Path
    reads_ranges: bool = False


class Unpin(Change, frozen=True, tag="unpin"):
    """Release a version that the session has pinned. Outcome: `Done`."""

    inode: Inode


class Where(Change, frozen=True, tag="where"):
    """Change nothing, and learn the log's index. Outcome: `At`, an index that covers the client's earlier changes."""


# --- changes that share content. All are refused with `NotUpgraded` before `AllowSharing`.
class CopyFile(Change, frozen=True, tag="copy"):
    """Make a file with the content of the file `source`, without copying a byte. Outcome: `Stat`.

    `version` is the inode that `source` must have, or None for any. With None as `mode` or `attributes`, the copy gets
    those of the source. The other fields are as in `Create`.
    """

    source: Path
    path: Path
    version: Inode | None = None
    mode: Mode | None = None
    replace: bool = True
    attributes: Attributes | None = None
    expected: Inode | None = None
    below: Path = ""
    mtime_ns: Time | None = None


class Append(Commit, frozen=True, tag="append"):
    """End a put by adding its bytes to the end of the file at `path`, which gets a new inode. Outcome: `Stat`.

    A missing file is made as by `Commit`. An existing file keeps its mode.
    """


class TakeSnapshot(Change, frozen=True, tag="snapshot"):
    """Keep the folder `path` as it is at this change, under `name`. Outcome: `Done`.

    The snapshot appears in `SNAPSHOTS` when the leader has copied all names; `GetSnapshots` shows the progress.
    """

    path: Path
    name: Path


class RemoveSnapshot(Change, frozen=True, tag="unsnapshot"):
    """Remove a snapshot, complete or not. The leader frees its files afterwards. Outcome: `Done`, or `NotFound`."""

    name: Path


# --- changes by id, which a mount makes. All are refused with `NotUpgraded` before `AllowIds`.
class Guard(msgspec.Struct, frozen=True, array_like=True):
    """The conditions on which the sender of a change by id counts.

    `era` is the `Found.era` in which the ids were learnt, or 0 for any; otherwise `OtherEra`. A sender that holds locks
    names the session and the era in which it got them. If either is over, the change is refused with `LockLost`.
    """

    era: Size = 0
    lock_session: Size = 0
    lock_era: Size = 0


class Place(msgspec.Struct, frozen=True, array_like=True):
    """A name in the folder with the id `folder`."""

    folder: Inode
    name: Path


class Settings(msgspec.Struct, frozen=True, array_like=True):
    """The values that a change gives a file, a folder or a link. None leaves a value as it is, or at its default.

    `ctime_ns` is the time that the sender has shown for the change; it is raised if the file's ctime would not advance.
    `xattrs` replace all extended attributes. Before `AllowFormat` both are ignored.
    """

    mode: Mode | None = None
    owner: Account | None = None
    group: Account | None = None
    mtime_ns: Time | None = None
    ctime_ns: Time | None = None
    xattrs: Xattrs | None = None


class ChangeById(Change, frozen=True):
    """The base class of the changes that name files and folders by their ids. A removed one gives `FileGone`."""

    guard: Guard


class ReserveIds(ChangeById, frozen=True, tag="ids"):
    """Take `count` consecutive ids, for files that have a descriptor before they are stored. Outcome: `Reserved`."""

    count: Annotated[int, msgspec.Meta(ge=1, le=IDS_MAX)]


class MakeEntry(ChangeById, frozen=True, tag="make"):
    """Make a folder, a link to `target`, or an empty file, under a free name. Outcome: `Stat`, or `AlreadyExists`."""

    place: Place
    kind: Kind
    settings: Settings
    target: Path = ""
    special: Special = ""
    device: Account = 0


class LinkEntry(ChangeById, frozen=True, tag="linkid"):
    """Do as `MakeHardLink` does: give the file `id` a further name, which must be free. Outcome: `Stat`."""

    id: Inode
    place: Place


class RemoveEntry(ChangeById, frozen=True, tag="unlink"):
    """Remove a name, as rmdir(2) or unlink(2) does. Outcome: the last `Stat` of what had the name.

    `expected` is the inode that the name must have. The folder stays, also if it was implied.
    """

    place: Place
    is_folder: bool = False
    expected: Inode | None = None


class MoveEntry(ChangeById, frozen=True, tag="move"):
    """Rename as rename(2) does. The folder that loses the name stays, also if it was implied. Outcome: `Moved`."""

    place: Place
    to: Place
    replace: bool = True


class SetSettings(ChangeById, frozen=True, tag="set"):
    """Change mode, owner, group or time. Outcome: `Stat`. `expected` is the inode that the file must have."""

    id: Inode
    settings: Settings
    expected: Inode | None = None


class SetXattrs(ChangeById, frozen=True, tag="xattrs"):
    """Set extended attributes; the value None removes one. Outcome: `Stat`. Not before `AllowFormat`.

    `must_exist` True or False says whether the names must be there already: else `NoSuchXattr`, or `AlreadyExists`.
    """

    id: Inode
    values: tuple[tuple[bytes, bytes | None], ...]
    must_exist: bool | None = None


class Written(msgspec.Struct, frozen=True, array_like=True):
    """A put whose chunks are sealed. The fields are as in `Commit`."""

    inode: Inode
    size: Size
    checksum: Checksum
    chunks: tuple[SealedChunk, ...]


class StoreFile(ChangeById, frozen=True, tag="store"):
    """End a put, and make it the content of the file `id`, wherever that is. Outcome: `Stat`.

    `written` None is no content. `expected` is the inode that the file must have. With `place` the file is new: the
    name must be free, and `id` is from `ReserveIds`. With `is_append` the put is added to the end, as by `Append`.
    """

    id: Inode
    written: Written | None
    settings: Settings
    expected: Inode | None = None
    place: Place | None = None
    is_append: bool = False


class Span(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """`size` consecutive bytes of a file, from `start` on."""

    start: Size
    size: Size


class SpliceFile(StoreFile, frozen=True, tag="splice"):
    """Do as `StoreFile` does, with a put that has only the changed bytes. `NotUpgraded` before `AllowFormat`.

    The new version has `size` bytes: the first `kept_size` of the present version, and then a hole. Over those, the
    bytes of the put fill the `spans` in order. The spans are sorted, and do not overlap; otherwise `BadCommit`.
    The outcome is `FileTooLarge` if the version would have more than `RANGES_MAX` ranges.
    """

    kept_size: Size = 0
    size: Size = 0
    spans: Annotated[tuple[Span, ...], msgspec.Meta(max_length=SPANS_MAX)] = ()


class PinFile(ChangeById, frozen=True, tag="pinid"):
    """Keep a version of a file as `Pin` does: the inode `version`, or else the present one. Outcome: `Found`."""

    id: Inode
    version: Inode | None = None
    reads_ranges: bool = False


class FileLock(msgspec.Struct, frozen=True, array_like=True):
    """A lock on the bytes from `start` to `end`, both included. The kind `none` asks to give those bytes up.

    The holder is `owner`, a number of the mount's kernel, within `session`, which the metadata server fills in. The
    locks of flock(2) and those of fcntl(2) do not see each other. `process` is only shown.
    """

    owner: int
    kind: Literal["none", "shared", "exclusive"]
    start: Offset = 0
    end: Offset = LOCK_END
    is_flock: bool = False
    process: Account = 0
    session: Size = 0


class SetLock(ChangeById, frozen=True, tag="lock"):
    """Take, change or give up a lock on the file `id`, without waiting. Outcome: `LockState`.

    A lock outlives the file's name, and ends at the latest with the session.
    """

    id: Inode
    lock: FileLock


class DropLocks(ChangeById, frozen=True, tag="unlock"):
    """Give up all locks of the session. Outcome: `Done`."""


# --- changes by the metadata server itself (session 0)
class AllowFormat(Change, frozen=True, tag="allowformat"):
    """Record that all replicas know the stored format `number` (`formats.py`). After `AllowIds`. Outcome: `Done`."""

    number: Size


class AllowIds(Change, frozen=True, tag="allowids"):
    """Record that all replicas know lasting ids. From here on, changes keep ids and ctime. Outcome: `Done`."""


class SetClock(Change, frozen=True, tag="clock"):
    """Record the leader's time of day, which the times of files follow. Not before `AllowIds`. Outcome: `Done`."""

    wall_ns: Time


class AllowSharing(Change, frozen=True, tag="allow"):
    """Record that all replicas know the changes that share content. Outcome: `Done`."""


class ContinueSnapshots(Change, frozen=True, tag="continue"):
    """Copy the next names of unfinished snapshots, or free the next names of removed snapshots. Outcome: `Done`."""


class MergeParts(Change, frozen=True, tag="merge"):
    """End the put `inode`, whose only chunk has the bytes of `parts`, and let it replace those. Outcome: `Done`.

    A leader proposes this in the place of `CommitJoin` until `AllowFormat`.
    `log_id` names a file that was appended to, in all its versions. The file keeps its `Stat`. If the file no longer
    has these consecutive parts: `StaleVersion`.
    """

    log_id: Inode
    parts: Annotated[tuple[Inode, ...], msgspec.Meta(min_length=1, max_length=PAGE_SIZE_MAX)]
    inode: Inode
    chunk: SealedChunk


class BeginJoin(Change, frozen=True, tag="beginjoin"):
    """Open a put of `size` bytes for a join. Outcome: `Begun`, or `StaleVersion` if the file `log_id` has gone.

    The chunks that the file has between `start` and `end` stay until the put ends, also if they are overwritten.
    """

    log_id: Inode
    start: Size
    end: Size
    size: Size


class CommitJoin(Change, frozen=True, tag="join"):
    """End the put `inode`, whose only chunk has the bytes of `ranges`, and let it replace those. Outcome: `Done`.

    The file `log_id` keeps its version. What it no longer has of the ranges stays as it is; if that is all of them, the
    outcome is `StaleVersion`.
    """

    log_id: Inode
    ranges: Annotated[tuple[FileRange, ...], msgspec.Meta(min_length=1, max_length=PAGE_SIZE_MAX)]
    inode: Inode
    chunk: SealedChunk


class Format(Change, frozen=True, tag="format"):
    """Give a new namespace its `volume`, the random number that identifies the file system. Outcome: `Done`."""

    volume: Volume


class Configure(Change, frozen=True, tag="configure"):
    """Set the number of copies of each chunk, and the size of new chunks. Outcome: `Done`."""

    copies: Annotated[int, msgspec.Meta(ge=1, le=COPIES_MAX)]
    chunk_size: Size


class Lead(Change, frozen=True, tag="lead"):
    """Record that a new leader has begun. The index of this change is the leader's fence. Outcome: `Done`.

    All file servers count as down until they report to the new leader, which they do only after storing its fence.
    """


class Report(Change, frozen=True, tag="report"):
    """Record that a file server is up, with its zone and its space. Outcome: `Done`.

    `store` must be the folder that the server had before, or an empty folder; otherwise `WrongVolume`.
    """

    server: str
    store: Volume
    zone: str
    capacity: Size
    used: Size
    room: Size


class Lost(Change, frozen=True, tag="lost"):
    """Record that a file server does not answer, so that the server gets no new chunk. Outcome: `Done`."""

    server: str


class Drain(Change, frozen=True, tag="drain"):
    """Mark a file server as leaving, or as staying after all. Any session may do so. Outcome: `Done`, or `NotFound`.

    A leaving server gets no new chunk and no copy. Its chunks stay readable until the repair planner has moved them.
    """

    server: str
    is_leaving: bool = True


class Relocate(Change, frozen=True, tag="relocate"):
    """Record that a chunk of a file is now on `servers`, which have confirmed their copies. Outcome: `Done`.

    `was` lists the chunk's servers when the move was planned. If the list has changed since: `StaleVersion`.
    """

    inode: Inode
    index: Index
    was: Servers
    servers: Servers


Operation: TypeAlias = (
    Create | MakeFolder | MakeLink | Remove | Rename | SetMode | SetTime | Begin | Allocate | Rechain | Commit
    | Compose | Abandon | Pin | Unpin | Where | Format | Configure | Lead | Report | Lost | Drain | Relocate | RemoveKey
    | CopyFile | Append | TakeSnapshot | RemoveSnapshot | AllowSharing | ContinueSnapshots | MergeParts
    | SetLinkTime | AllowIds | ReserveIds | MakeEntry | RemoveEntry | MoveEntry | SetSettings | StoreFile | PinFile
    | SetLock | DropLocks | SetClock | AllowFormat | SpliceFile | BeginJoin | CommitJoin | MakeHardLink | LinkEntry
    | SetXattrs
)  # fmt: skip


# --- outcomes
class Done(msgspec.Struct, frozen=True, array_like=True, tag="done"):
    """The outcome of a change that has succeeded and has no result."""


class Denied(msgspec.Struct, frozen=True, array_like=True, tag="no"):
    """The outcome of a refused change: the wire name of the error's class, and the error's text."""

    error: str
    text: str


class At(msgspec.Struct, frozen=True, array_like=True, tag="at"):
    """The outcome of `Where`: an index of the log, for which a later query can wait."""

    index: Size


class Placed(msgspec.Struct, frozen=True, array_like=True, tag="placed"):
    """The chain of a chunk: the servers from head to tail, and the version that every change of the chain raises."""

    version: Version
    servers: Servers


class Begun(msgspec.Struct, frozen=True, array_like=True, tag="begun"):
    """The outcome of `Begin`: for each put, the inode and the chain of the first chunk.

    The client cuts the file into chunks of `chunk_size` bytes, and must store each chunk on `copies` servers.
    """

    inodes: tuple[Inode, ...]
    places: tuple[Placed, ...]
    chunk_size: Size
    copies: int


class Stat(msgspec.Struct, frozen=True, array_like=True, tag="stat"):
    """The metadata of a file, a folder or a symbolic link.

    These fields describe the entry:

    - `name`: The last component of the path.
    - `size`: The size in bytes. It is 0 for a folder, and the length of `target` for a symbolic link.
    - `checksum`, `attributes`: Only a file has these.
    - `target`: Only a symbolic link has this.
    - `is_implied`: True for a folder that was created automatically, as the parent of a file. Such a folder disappears
      when it becomes empty.
    - `ctime_ns`: The time of the last change of any kind.
    - `owner`, `group`: None, unless they were set through a mounted folder (`zactor fs mount`).
    - `folders`: The number of subfolders of a folder.
    - `is_read_only`: True within a snapshot.
    - `hole_size`: How many bytes of a sparse file are in holes, and so take no space.
    - `links`: The number of hard links. All hard links of a file have the same `Stat`, except for `name`.

    These fields tell files and their versions apart:

    - `id` identifies the file itself. It stays the same through puts, appends and renames, and is never reused.
    - `inode` identifies one version of the file. Each put or append makes a new inode.
    - `origin` lets you detect appends. If two versions have the same `id` and the same `origin`, the newer version is
      the older version with more bytes at its end.

    **Be careful when you compare checksums.** Two files with equal content are only sure to have the same `checksum` if
    both of these are true:

    - Each file was stored by a single `put`, or is a copy of such a file.
    - The files were stored with the same `chunk_size`, or each fits in one chunk.

    For other files, such as one that was appended to, the checksum proves neither equal nor different content: see
    `zactor help file-rules`. Compare their bytes instead. To notice that a file has changed, use `inode`.
    """

    # `NameTree.stat` in `metaserver/tree.py` fills these fields; `metaserver/keyorder.py` does so for the groups of an
    # S3 listing. A new field goes at the end, with a default. "Add a field to Stat" in DESIGN.md has all steps.
    name: str
    inode: Inode
    kind: Kind
    size: Size
    mode: Mode
    mtime_ns: int
    checksum: Checksum = 0
    target: str = ""
    attributes: Attributes = ()
    is_implied: bool = False
    id: int = 0
    ctime_ns: int = 0
    owner: int | None = None
    group: int | None = None
    special: Special = ""
    device: int = 0
    origin: int = 0
    folders: int = 0
    is_read_only: bool = False
    hole_size: int = 0
    links: int = 1
    xattrs: Xattrs = ()


class Chunk(msgspec.Struct, frozen=True, array_like=True):
    """A chunk of a file: its id, the size and checksum that each copy must have, and the servers with a copy."""

    chunk: ChunkId
    size: Size
    crc: Checksum
    servers: Servers


class Content(msgspec.Struct, frozen=True, array_like=True, tag="content"):
    """A file's `Stat` and its chunks: all that a client needs to read the file.

    Without `ranges`, the file is its chunks in order. A file that a mount has written in place may have holes, or only
    parts of chunks. Then `ranges` has all its bytes in order, and `chunks` has each chunk of those ranges once.
    """

    stat: Stat
    chunks: tuple[Chunk, ...]
    ranges: tuple[FileRange, ...] = ()


class Found(msgspec.Struct, frozen=True, array_like=True, tag="found"):
    """A file, folder or link in the folder with the id `folder`, as it was at the log's `index`. None: there is none.

    `era` changes when the file system is restored or replaced. `chunks` and `ranges` are as in `Content`, for readers.
    """

    era: Size
    index: Size
    stat: Stat | None
    folder: int = 0
    chunks: tuple[Chunk, ...] = ()
    ranges: tuple[FileRange, ...] = ()


class Reserved(msgspec.Struct, frozen=True, array_like=True, tag="reserved"):
    """The outcome of `ReserveIds`: the first of the ids."""

    first: Inode


class Moved(msgspec.Struct, frozen=True, array_like=True, tag="moved"):
    """The outcome of `MoveEntry`: what was moved, and the id of what has lost its last name by that, or 0."""

    stat: Stat
    replaced: int = 0


class LockState(msgspec.Struct, frozen=True, array_like=True, tag="locked"):
    """The answer about a lock: a lock of another holder that is in the way, or None; and the file as it is now."""

    conflict: FileLock | None
    session: Size
    found: Found


Outcome: TypeAlias = Done | Denied | At | Placed | Begun | Stat | Content | Found | Reserved | Moved | LockState


# --- queries
class GetStat(msgspec.Struct, frozen=True, array_like=True, tag="stat"):
    """Look up the file, folder or link at a path. With `follow`, a link at the end is followed. Answer: `Stat`."""

    path: Path
    follow: bool = True


class GetContent(msgspec.Struct, frozen=True, array_like=True, tag="content"):
    """Look up a file and the servers of its chunks, without a pin. Answer: `Content`. Raises `IsAFolder`."""

    path: Path
    reads_ranges: bool = False  # as in `Pin`


class GetPage(msgspec.Struct, frozen=True, array_like=True, tag="list"):
    """List the entries of a folder whose names follow `after`, sorted. A file lists itself. Answer: `Page`."""

    path: Path
    after: str = ""
    limit: Annotated[int, msgspec.Meta(ge=1, le=PAGE_SIZE_MAX)] = PAGE_SIZE_MAX


class GetKeys(msgspec.Struct, frozen=True, array_like=True, tag="keys"):
    """List the keys below a folder that begin with `prefix` and follow `after`, as S3 does. Answer: `Page`.

    The name of each item is a whole key (`metaserver/keyorder.py`). Keys that have `delimiter` after the prefix are
    listed once for each group, as an implied folder whose name ends with the delimiter.
    """

    path: Path
    prefix: bytes = b""
    after: bytes = b""
    delimiter: bytes = b""
    limit: Annotated[int, msgspec.Meta(ge=1, le=PAGE_SIZE_MAX)] = PAGE_SIZE_MAX
    is_complete: bool = True  # only zactor 0.9.0 reads this; without it, that release leaves out some keys


class GetSpace(msgspec.Struct, frozen=True, array_like=True, tag="space"):
    """Ask for the file servers and how full they are. Answer: `Space`."""


class GetProblems(msgspec.Struct, frozen=True, array_like=True, tag="problems"):
    """Search up to `limit` names after the cursor `after` for chunks with too few servers up. Answer: `Problems`."""

    after: str = ""
    limit: Annotated[int, msgspec.Meta(ge=1, le=PAGE_SIZE_MAX)] = PAGE_SIZE_MAX


class GetPinned(msgspec.Struct, frozen=True, array_like=True, tag="pinned"):
    """Look up a version of a file by its inode, also without a name. Answer: `Content`. Raises `NotFound`."""

    inode: Inode
    reads_ranges: bool = False  # as in `Pin`


class GetSmall(msgspec.Struct, frozen=True, array_like=True, tag="small"):
    """Look up the only chunk of each of these versions of files. Answer: `SmallChunks`."""

    inodes: Annotated[tuple[Inode, ...], msgspec.Meta(max_length=PAGE_SIZE_MAX)]


class GetUsage(msgspec.Struct, frozen=True, array_like=True, tag="usage"):
    """Ask how many bytes of content are stored. Answer: `Usage`."""


class GetShares(msgspec.Struct, frozen=True, array_like=True, tag="shares"):
    """Ask which content a file has, or the files in a folder whose names follow `after`. Answer: `Shares`."""

    path: Path
    after: bytes = b""


class GetSnapshots(msgspec.Struct, frozen=True, array_like=True, tag="snapshots"):
    """List all snapshots, the oldest first, or only the snapshot `name`. Answer: `Snapshots`."""

    name: Path = ""


class QuestionById(msgspec.Struct, frozen=True, array_like=True):
    """The base class of the queries about the file or folder `id`. `era` is as in `Guard`. Raises `OtherEra`."""

    era: Size
    id: Inode


class GetEntry(QuestionById, frozen=True, tag="entry"):
    """Look up `name` in the folder `id`, or with "" what has the id itself. Answer: `Found`.

    Without `knows_links`, a server of 0.9.0 refuses a file with several names.
    """

    name: Path = ""
    knows_links: bool = False


class GetWay(QuestionById, frozen=True, tag="way"):
    """Look up the names in `way`, which slashes divide, each in the folder before. Answer: `Way`."""

    way: Path
    wants_names: bool = False
    knows_links: bool = False  # as in `GetEntry`


class GetEntries(QuestionById, frozen=True, tag="entries"):
    """List the entries of a folder whose names follow `after`, sorted. Answer: `Entries`."""

    after: str = ""
    knows_links: bool = False  # as in `GetEntry`


class GetFile(QuestionById, frozen=True, tag="file"):
    """Look up a version of a file with its chunks, as `PinFile` does, but without a pin. Answer: `Found`."""

    version: Inode | None = None
    reads_ranges: bool = False


class GetLock(QuestionById, frozen=True, tag="lock"):
    """Ask whether the session in `lock` could take that lock. Answer: `LockState`."""

    lock: FileLock


class GetDated(msgspec.Struct, frozen=True, array_like=True, tag="dated"):
    """Run the encoded query `question`, and also return the log's index of the state that answered. Answer: `Dated`."""

    question: bytes


StateQuestion: TypeAlias = (
    GetStat | GetContent | GetPage | GetKeys | GetSpace | GetProblems | GetPinned | GetUsage | GetShares | GetSnapshots
    | GetSmall
)  # fmt: skip
IdQuestion: TypeAlias = GetEntry | GetWay | GetEntries | GetFile | GetLock
Question: TypeAlias = StateQuestion | IdQuestion | GetDated


class Page(msgspec.Struct, frozen=True, array_like=True, tag="page"):
    """A page of a listing. If `more` is true, ask again with the last name as `after`; if not, this is the end."""

    items: tuple[Stat, ...]
    more: bool


class SmallChunks(msgspec.Struct, frozen=True, array_like=True, tag="small"):
    """The answer to `GetSmall`, by inode. It leaves out each version that has gone, or is not just one chunk."""

    chunks: dict[int, Chunk]


class Way(msgspec.Struct, frozen=True, array_like=True, tag="way"):
    """The answer to `GetWay`: what each name has, up to the first that is no folder.

    `names` has all names in the last step, divided by slashes, if they were wanted and that is a small folder.
    """

    steps: tuple[Found, ...]
    names: str | None = None


class Entries(msgspec.Struct, frozen=True, array_like=True, tag="entries"):
    """The answer to `GetEntries`: the folder itself, and a page of its entries."""

    found: Found
    page: Page


class Dated(msgspec.Struct, frozen=True, array_like=True, tag="dated"):
    """The answer to `GetDated`: the encoded answer, from a state that has all changes up to `index`."""

    index: Size
    answer: bytes


class ServerSpace(msgspec.Struct, frozen=True, array_like=True):
    """The space of a file server, in bytes. `room` is still free: neither `used`, nor `reserved` for open puts."""

    server: str
    zone: str
    is_up: bool
    capacity: Size
    used: Size
    reserved: Size
    room: Size
    chunks: int
    is_leaving: bool = False


class Space(msgspec.Struct, frozen=True, array_like=True, tag="space"):
    """The totals and settings of the whole file system. `bytes` is the size of all files outside of snapshots."""

    servers: tuple[ServerSpace, ...]
    files: int
    folders: int
    bytes: Size
    copies: int
    chunk_size: Size


class Problem(msgspec.Struct, frozen=True, array_like=True):
    """A chunk of the file at `path` that has too few copies in reach. `up` lists the chunk's servers that are up."""

    path: str
    chunk: Chunk
    up: Servers


class Problems(msgspec.Struct, frozen=True, array_like=True, tag="problems"):
    """The answer to `GetProblems`, after a search of `names` names. Continue at `cursor`, which is "" at the end."""

    problems: tuple[Problem, ...]
    names: int
    cursor: str


class Usage(msgspec.Struct, frozen=True, array_like=True, tag="usage"):
    """The bytes of all stored content, and the number of snapshots.

    `stored` counts shared content once, and does not count the copies on further servers. `is_shared`: some file has
    content of another file, has several names, or was appended to or written in place.
    """

    stored: Size
    snapshots: int = 0
    is_shared: bool = False


class Shares(msgspec.Struct, frozen=True, array_like=True, tag="shares"):
    """The content of some files. Continue at `cursor`, which is b"" at the end.

    `own` counts the bytes that only these files have. `shared` has the size of all other content, by its inode.
    """

    own: Size
    shared: dict[int, int]
    cursor: bytes


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """A snapshot of the folder `source`, as it was at the time `time_ns` (nanoseconds since 1970).

    The snapshot can be read once `is_complete` is true. Until then, `files`, `folders` and `bytes` count only what has
    been copied so far.
    """

    name: str
    source: str
    time_ns: int
    files: int
    folders: int
    bytes: Size
    is_complete: bool

    @property
    def path(self) -> str:
        """The folder that has the snapshot's files."""
        return f"{SNAPSHOTS}/{self.name}"


class Snapshots(msgspec.Struct, frozen=True, array_like=True, tag="snapshots"):
    """The answer to `GetSnapshots`."""

    items: tuple[Snapshot, ...]


Answer: TypeAlias = (
    Stat | Content | Page | Space | Problems | Dated | Usage | Shares | Snapshots | Found | Way | Entries | LockState
    | SmallChunks
)  # fmt: skip

decode_operations = decoder(tuple[Operation, ...])
decode_outcomes = decoder(tuple[Outcome, ...])
decode_question = decoder(Question)
decode_answer = decoder(Answer)
