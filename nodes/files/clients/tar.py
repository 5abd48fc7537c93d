"""Saves a folder as a tar archive, and restores an archive into a folder. The format is pax (POSIX.1-2001).

`save` writes each file in one version, and verifies the bytes as it reads them. If other clients change the folder
meanwhile, the files are not all of the same moment. The later names of a file become hard links to its first. The
folder itself is the member `./`, as with `tar -C FOLDER .`.

`restore` stores names, modes, times, links, contents and extended attributes, and the attributes of files, which other
tar programs ignore. Long runs of zeros become holes (`sparse_puts.py`).

An archive must not write outside the folder. So `restore` refuses a name that leads out of the folder, or through a
link of the same archive. A link that has the name of a member is replaced, and is not followed. A link that was in the
folder before is followed only if it leads to a place within the folder.

`tar_checks` adds checksums to an archive, and verifies them. `zactor.storage.tar_reader` notices a cut or damaged tar.
"""

from __future__ import annotations

import asyncio
import io
import tarfile
import threading
from base64 import b64decode, b64encode
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import suppress
from decimal import Decimal
from typing import Any, cast

import msgspec

from zactor.errors import Failure, Refused, UserError
from zactor.message import UNDECODABLE, decoder, encode
from zactor.version import VERSION

from ..chunks import content_crc, file_checksum
from ..messages import SMALL_SIZE_MAX, IsAFolder, NotFound, NotUpgraded
from ..operations import Attributes, Denied, MakeFolder, MakeLink, Remove, SetMode, SetTime, Stat, Xattrs
from .client import FilesClient, IdClient, Writable
from .localfiles import PIECE_SIZE, NobodyReads, ThreadQueue
from .metadata import NewFile, raise_if_denied
from .plans import StoredSide
from .source import Readable
from .sparse_puts import put_sparse
from .tar_checks import (
    RECORD_SIZE,
    WRITER,
    ArchiveItem,
    DamagedContent,
    content_comment,
    is_saved_member,
    read_archive,
    sealed,
)
from .tar_xattrs import ATTRIBUTES, IMPLIED, with_xattrs, xattrs_of
from .trees import copy, join, link
from .upload import Progress

AT_ONCE = 16
"""The most small files that are read or put at once."""

PART_SIZE = 4 << 20
"""The bytes of a large file that are read in one step, while the part before is written to the archive."""

TIMES_AT_ONCE = 256
"""The most modification times that one request sets."""

_decode_attributes = decoder(Attributes)


class ArchiveReport(msgspec.Struct):
    """The totals of a save or a restore. `problems` has a line with the reason for each name that was left out.

    `links` counts symbolic links, and the further names of files. `warnings` names the members of another program's
    archive that are stored without their extended attributes.
    """

    files: int = 0
    folders: int = 0
    links: int = 0
    bytes: int = 0
    problems: list[str] = msgspec.field(default_factory=list)
    warnings: list[str] = msgspec.field(default_factory=list)


async def save(files: FilesClient, path: str, sink: Writable, progress: Progress | None = None) -> ArchiveReport:
    """Write a file, or a folder with its whole content, to `sink` as a tar archive. A thread calls `sink.write`."""
    return await _ArchiveWriter(files, sink, progress).run(path)


async def restore(
    files: FilesClient, source: Readable, path: str, progress: Progress | None = None, *, hard_links: bool = False
) -> ArchiveReport:
    """Unpack a tar archive into the folder `path`, which is made if it is missing. A thread calls `source.read`.

    The archive may be compressed by gzip, bzip2 or xz. Raises `UserError` if the source is no archive, or is cut or
    damaged. The members before that point are stored. The hard links in an archive of another program become copies,
    unless `hard_links` is set.
    """
    await files.mkdir(path, parents=True)
    # Resolve the links in the path first: the archive may replace a link that leads to its own folder.
    folder = await StoredSide(files).place(path, True)
    return await _ArchiveRestorer(files, folder, progress, hard_links=hard_links).run(source)


class _Member(msgspec.Struct):
    """A file, folder or link that is to be saved."""

    path: str  # in the file system
    name: str  # in the archive
    stat: Stat
    content: asyncio.Task[tuple[Stat, bytes]] | None = None  # the read of a small file, which begins ahead


class _ArchiveWriter:
    """Writes one archive. Small files are read ahead, several at once, and all members are written in order."""

    def __init__(self, files: FilesClient, sink: Writable, progress: Progress | None) -> None:
        self._files = files
        self._sink = sink
        self._progress = progress
        self._report = ArchiveReport()
        self._buffer = bytearray()
        self._written = 0
        self._listed: set[int] = set()  # the ids of the files with several names that were found so far
        self._first_names: dict[int, str] = {}  # by such an id: the member that has the content

    async def run(self, path: str) -> ArchiveReport:
        top = await self._files.stat(path)
        # The version is for a person who looks into the file. Every tar program skips a comment.
        self._buffer += sealed(tarfile.TarInfo.create_pax_global_header({"comment": f"{WRITER}{VERSION}"}))
        if top.kind == "folder":
            await self._write(_header(".", top, tarfile.DIRTYPE))
        members = self._members_below(path, "") if top.kind == "folder" else self._single_member(path, top)
        window: deque[_Member] = deque()
        try:
            async for member in members:
                stat = member.stat
                if stat.kind == "file" and stat.size <= SMALL_SIZE_MAX and stat.id not in self._listed:
                    member.content = asyncio.ensure_future(self._read_small(member.path))
                if stat.links > 1:
                    self._listed.add(stat.id)
                window.append(member)
                if len(window) == AT_ONCE:
                    await self._add(window.popleft())
            while window:
                await self._add(window.popleft())
        finally:
            await _cancel_all(member.content for member in window if member.content is not None)
        self._buffer += bytes(2 * tarfile.BLOCKSIZE)  # the end mark
        await self._write(bytes(-(self._written + len(self._buffer)) % RECORD_SIZE))
        await self._flush()
        return self._report

    async def _members_below(self, folder: str, prefix: str) -> AsyncIterator[_Member]:
        """Yield everything below a folder, each folder before its content. The names begin with `prefix`."""
        async for stat in self._files.list(folder):
            member = _Member(join(folder, stat.name), f"{prefix}{stat.name}", stat)
            yield member
            if stat.kind == "folder":
                async for inner in self._members_below(member.path, f"{member.name}/"):
                    yield inner

    async def _single_member(self, path: str, stat: Stat) -> AsyncIterator[_Member]:
        yield _Member(path, stat.name, stat)

    async def _read_small(self, path: str) -> tuple[Stat, bytes]:
        sink = io.BytesIO()
        return await self._files.get(path, sink), sink.getvalue()

    async def _add(self, member: _Member) -> None:
        if member.content is None and member.stat.id in self._first_names:
            self._report.links += 1
            first_name = self._first_names[member.stat.id]
            stat = msgspec.structs.replace(member.stat, target=first_name, attributes=(), xattrs=())
            await self._write(_header(member.name, stat, tarfile.LNKTYPE))
        elif member.stat.kind == "folder":
            self._report.folders += 1
            await self._write(_header(member.name, member.stat, tarfile.DIRTYPE))
        elif member.stat.kind == "link":
            self._report.links += 1
            await self._write(_header(member.name, member.stat, tarfile.SYMTYPE))
            self._note_content(member, member.stat)
        else:
            await self._add_file(member)

    def _note_content(self, member: _Member, written: Stat) -> None:
        """Let later names refer to a member. `written` is another file if the name was replaced since the listing."""
        if member.stat.links > 1:
            self._first_names[written.id] = member.name

    async def _add_file(self, member: _Member) -> None:
        try:
            if member.content is None:
                written = await self._add_large(member)
                size = written.size
            else:
                written, body = await member.content
                size = len(body)
                comment = content_comment(file_checksum([content_crc(body)]), [size]) if body else ""
                stat = msgspec.structs.replace(member.stat, size=size)  # the file may have changed since the listing
                await self._write(_header(member.name, stat, tarfile.REGTYPE, comment) + body)
        except NotFound:  # raised before any byte of the member was written
            self._report.problems.append(f"{member.path}: was removed before it was read")
            return
        await self._write(bytes(-size % tarfile.BLOCKSIZE))
        self._note_content(member, written)
        self._report.files += 1
        self._report.bytes += size

    async def _add_large(self, member: _Member) -> Stat:
        """Write the header and the content of one pinned version of a file. Return its `Stat`."""
        reader = await self._files.open(member.path)
        try:
            stat = reader.stat
            spans = await reader.checksums()
            comment = content_comment(file_checksum([span.crc for span in spans]), [span.size for span in spans])
            await self._write(_header(member.name, stat, tarfile.REGTYPE, comment))
            part = await reader.read(0, PART_SIZE)
            for offset in range(PART_SIZE, stat.size + PART_SIZE, PART_SIZE):
                next_part = asyncio.ensure_future(reader.read(offset, PART_SIZE))
                try:
                    await self._write(part)
                finally:
                    part = await next_part
        finally:
            await reader.close()
        return stat

    async def _write(self, content: bytes) -> None:
        self._buffer += content
        if len(self._buffer) >= PIECE_SIZE:
            await self._flush()

    async def _flush(self) -> None:
        content = bytes(self._buffer)
        self._buffer = bytearray()
        await asyncio.to_thread(self._sink.write, content)
        self._written += len(content)
        if self._progress is not None:
            self._progress(self._written)


async def _cancel_all(tasks: Iterable[asyncio.Task[Any]]) -> None:
    """Cancel tasks after a failure, and wait until they have ended. Their own errors are dropped."""
    tasks = list(tasks)
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def _header(name: str, stat: Stat, kind: bytes, comment: str = "") -> bytes:
    """Return the pax and ustar headers of a member. `kind` is a type of `tarfile`, such as `REGTYPE`."""
    info = tarfile.TarInfo(name)  # `tarfile` adds the slash to the name of a folder
    info.type = kind
    info.size = stat.size if kind == tarfile.REGTYPE else 0
    info.mode = stat.mode
    info.linkname = stat.target
    seconds, fraction_ns = divmod(stat.mtime_ns, 10**9)
    info.mtime = seconds
    headers = {"comment": comment} if comment else {}
    if fraction_ns:
        headers["mtime"] = f"{Decimal(stat.mtime_ns).scaleb(-9):f}"
    if stat.is_implied:
        headers[IMPLIED] = "1"
    if stat.attributes:
        headers[ATTRIBUTES] = b64encode(encode(stat.attributes)).decode()
    info.pax_headers = headers
    return sealed(with_xattrs(info.tobuf(tarfile.PAX_FORMAT), stat.xattrs))


def _attributes_of(info: tarfile.TarInfo) -> dict[str, bytes]:
    try:
        return dict(_decode_attributes(b64decode(info.pax_headers.get(ATTRIBUTES, ""))))
    except (*UNDECODABLE, ValueError):  # the record is missing, or another program wrote it
        return {}


def _time_of(info: tarfile.TarInfo) -> int | None:
    """Return a member's modification time in nanoseconds, or None if it is no number or is out of range."""
    try:
        time_ns = int(Decimal(info.pax_headers.get("mtime", info.mtime)).scaleb(9))
    except (ArithmeticError, ValueError):
        return None
    return time_ns if abs(time_ns) < 1 << 63 else None


def _removal_of(path: str) -> tuple[Remove, MakeFolder]:
    """Return the changes that remove a name and keep its folder. An implied folder would go with its last entry."""
    return Remove(path), MakeFolder(path.rpartition("/")[0] or "/", parents=True, is_implied=True)


class _ArchiveRestorer:
    """Restores one archive: a thread parses it, and this class stores its members."""

    def __init__(self, files: FilesClient, path: str, progress: Progress | None, *, hard_links: bool) -> None:
        self._files = files
        self._by_id = IdClient(files)
        self._path = path.rstrip("/")
        self._makes_hard_links = hard_links
        self._progress = progress
        self._report = ArchiveReport()
        self._read_size = 0
        # All paths below are real: no name but the last is a link. So two members with one target have one path.
        self._folders: set[str] = set()  # the folders that are known to exist, and whose links are known
        self._old_kinds: dict[str, str] = {}  # by path, the links and folders that existed before the restore
        self._links: set[str] = set()  # the links that the archive has made
        self._puts: dict[str, asyncio.Task[None]] = {}  # the puts of small files in flight, by path
        self._unstored: set[str] = set()  # the paths of the files whose puts are in flight, or have failed
        # The times of folders and of copied hard links. They are set last: each new entry changes its folder's time.
        self._times: dict[str, int] = {}

    async def run(self, source: Readable) -> ArchiveReport:
        queue: ThreadQueue[ArchiveItem] = ThreadQueue(b"")
        # The thread is a daemon, for the reason given in `read_pieces`.
        threading.Thread(target=_parse_into, args=(source, queue), name="zactor.fs", daemon=True).start()
        items = queue.pieces()
        try:
            async for item in items:
                if isinstance(item, tarfile.TarInfo):
                    await self._restore_member(item, items)
            await self._await_puts()
            await self._set_times()
        except _UnreadableArchive as problem:
            await self._await_puts()
            raise UserError("\n".join([self._incomplete_text(problem), *self._report.problems])) from problem
        finally:
            await items.aclose()
            await _cancel_all(self._puts.values())
        return self._report

    def _incomplete_text(self, problem: _UnreadableArchive) -> str:
        text = str(problem)
        if not self._report.files:
            return text
        return (
            f"{text}. Files stored so far: {self._report.files}. To get all files, run the restore again with "
            "a complete archive"
        )

    async def _restore_member(self, info: tarfile.TarInfo, items: AsyncGenerator[ArchiveItem, None]) -> None:
        """Store one member, or note why it is left out. In both cases consume the member's content from `items`."""
        content = _MemberContent(items, info.size if info.isreg() else 0, self._count_bytes)
        try:
            path = await self._path_of(info.name)
            if info.isreg():
                await self._put(path, info, content)
            elif path != self._path:
                await self._make(path, info)
                self._unstored.discard(path)
            elif info.isdir():  # the member `./` describes the target folder itself
                await self._files.chmod(path or "/", info.mode & 0o7777)
                self._keep_time(path or "/", info)
                await self._set_xattrs(path or "/", info)
        except (Failure, DamagedContent) as failure:
            self._report.problems.append(f"{info.name}: {failure}")
        with suppress(DamagedContent):  # the member is among the problems already
            await content.skip()

    async def _path_of(self, name: str) -> str:
        """Return the real path in the file system for a member's name. Raises `Refused` if it leaves the folder."""
        parts = [part for part in name.split("/") if part not in ("", ".")]
        if ".." in parts:
            raise Refused("was skipped, since its path contains '..', and so may lead outside of the target folder")
        path = self._path
        for part in parts[:-1]:
            path = f"{path}/{part}"
            if path in self._links:
                raise Refused(
                    f"was skipped, since its path leads through the link {path}, which comes from the same archive"
                )
        if path != self._path and path not in self._folders:
            path = (await StoredSide(self._files).place(path, True)).rstrip("/")
            if not f"{path}/".startswith(f"{self._path}/"):
                fix = "Remove the link, or restore this file directly into the folder that the link points to"
                raise Refused(
                    f"was skipped, since its path leads through a link to {path or '/'}, which is outside of the "
                    f"target folder. {fix}"
                )
        return "/".join([path, *parts[-1:]])

    async def _put(self, path: str, info: tarfile.TarInfo, content: _MemberContent) -> None:
        """Store a file. A large file is streamed at once; the put of a small file goes on in the background."""
        await self._await_puts(path)
        self._unstored.add(path)
        if info.size > SMALL_SIZE_MAX:
            await self._clear_name(path)
            await self._store(content.pieces(), path, info)
            self._count_file(info.size)
            return
        body = b"".join([piece async for piece in content.pieces()])
        await self._clear_name(path)
        if len(self._puts) >= AT_ONCE:
            await self._await_puts(next(iter(self._puts)))
        self._puts[path] = asyncio.ensure_future(self._put_small(path, body, info))

    async def _put_small(self, path: str, body: bytes, info: tarfile.TarInfo) -> None:
        try:
            await self._store(body, path, info)
        except Exception as error:  # any error belongs to this member, and must not stop the others
            kind = "" if isinstance(error, Failure) else f"{type(error).__name__}: "
            self._report.problems.append(f"{info.name}: {kind}{error}")
        else:
            self._count_file(len(body))

    async def _store(self, source: bytes | AsyncIterator[bytes], path: str, info: tarfile.TarInfo) -> None:
        mode = info.mode & 0o7777
        attributes = _attributes_of(info)
        time_ns = _time_of(info)
        if not isinstance(source, bytes) and await self._by_id.metadata.has_format():
            file = NewFile(path, mode=mode, attributes=attributes, mtime_ns=time_ns)
            stat = await put_sparse(self._by_id, source, info.size, file)
        else:
            put = self._files.put
            stat = await put(source, path, size=info.size, mode=mode, attributes=attributes, mtime_ns=time_ns)
        self._unstored.discard(path)
        await self._set_xattrs(path, info, replaced=stat.xattrs)

    async def _set_xattrs(self, path: str, info: tarfile.TarInfo, replaced: Xattrs = ()) -> None:
        """Give a file or folder the extended attributes of its member, in the place of those in `replaced`."""
        values: dict[bytes, bytes | None] = {**dict.fromkeys(dict(replaced)), **xattrs_of(info)}
        if values != dict(replaced):
            try:
                await self._files.set_xattrs(path, values)
            except Refused as error:
                lines = self._report.problems if is_saved_member(info) else self._report.warnings
                lines.append(f"{info.name}: lacks its extended attributes: {error}")

    async def _clear_name(self, path: str) -> None:
        """Prepare a member's path: make the folder above it, and remove a link there, which a put would follow.

        A file or a folder at the path stays.
        """
        await self._ensure_folder(path.rpartition("/")[0])
        if path in self._links or self._old_kinds.get(path) == "link":
            await self._change(*_removal_of(path))
            self._links.discard(path)
            self._old_kinds.pop(path, None)
        self._times.pop(path, None)

    async def _ensure_folder(self, folder: str) -> None:
        """Make a folder and the folders above if it is missing. If it exists, note the links and folders in it."""
        if folder in self._folders:
            return
        try:
            entries = self._files.list(folder or "/")
            self._old_kinds |= {f"{folder}/{entry.name}": entry.kind async for entry in entries if entry.kind != "file"}
        except NotFound:
            await self._files.mkdir(folder, parents=True)
        self._folders.add(folder)

    async def _make(self, path: str, info: tarfile.TarInfo) -> None:
        """Restore a member without content: a folder, a symbolic link, or a hard link."""
        if info.isdir():
            await self._make_folder(path, info)
        elif info.issym():
            await self._make_link(path, info.linkname)
        elif info.islnk():
            await self._make_hard_link(path, info)
        else:
            raise Refused("was skipped, since it is not a file, folder or link")

    async def _make_hard_link(self, path: str, info: tarfile.TarInfo) -> None:
        """Give an earlier member a further name, or else copy it."""
        await self._await_puts()
        source = await self._path_of(info.linkname)
        if source in self._unstored:  # an older file may still have that name
            raise Refused(f"was skipped, since it is a hard link to {info.linkname}, which could not be restored")
        found = await self._files.stat(source, follow=False)
        if self._makes_hard_links or is_saved_member(info):
            try:
                await self._add_name(source, path, is_link=found.kind == "link")
            except NotUpgraded as error:
                self._report.problems.append(f"{info.name}: is a copy of {info.linkname}, since {error}")
            else:
                return
        if found.kind == "link":
            await self._make_link(path, found.target)
            return
        await self._clear_name(path)
        stat = await copy(self._files, source, path)
        self._keep_time(path, info)
        self._count_file(stat.size)

    async def _add_name(self, source: str, path: str, *, is_link: bool) -> None:
        await self._ensure_folder(path.rpartition("/")[0])
        await self._files.hard_link(source, path, replace=True)
        self._old_kinds.pop(path, None)
        self._times.pop(path, None)
        if is_link:
            self._links.add(path)
        else:
            self._links.discard(path)
        self._report.links += 1

    async def _make_folder(self, path: str, info: tarfile.TarInfo) -> None:
        await self._await_puts(path)
        await self._clear_name(path)
        mode = info.mode & 0o7777
        is_implied = IMPLIED in info.pax_headers
        (outcome,) = await self._files.change((MakeFolder(path, False, mode, is_implied),))
        if isinstance(outcome, Denied) or path in self._old_kinds:
            # The name exists. With `parents`, a folder of that name is fine, and a file is refused.
            await self._change(MakeFolder(path, True, mode, is_implied))
            await self._change(SetMode(path, mode))
            await self._ensure_folder(path)
        self._folders.add(path)
        self._keep_time(path, info)
        await self._set_xattrs(path, info)
        self._report.folders += 1

    async def _make_link(self, path: str, target: str) -> None:
        """Make a link. As in tar(1), the link replaces a file, a link or an empty folder."""
        await self._await_puts(path)
        await self._ensure_folder(path.rpartition("/")[0])
        try:
            await link(self._files, path, target, replaces_file=True)
        except IsAFolder:
            await self._await_puts()  # a put in flight may go into that folder
            await self._change(*_removal_of(path), MakeLink(path, target))
        self._folders.discard(path)  # only an empty folder is replaced, so nothing is known below it
        self._times.pop(path, None)  # the time of the replaced name would be set on the link's target
        self._links.add(path)
        self._report.links += 1

    async def _change(self, *operations: MakeFolder | SetMode | MakeLink | Remove) -> None:
        raise_if_denied(await self._files.change(operations))

    def _keep_time(self, path: str, info: tarfile.TarInfo) -> None:
        time_ns = _time_of(info)
        if time_ns is not None:
            self._times[path] = time_ns

    async def _set_times(self) -> None:
        paths = list(self._times)
        for start in range(0, len(paths), TIMES_AT_ONCE):
            batch = paths[start : start + TIMES_AT_ONCE]
            outcomes = await self._files.change([SetTime(path, self._times[path]) for path in batch])
            for path, outcome in zip(batch, outcomes, strict=True):
                if isinstance(outcome, Denied):
                    self._report.problems.append(f"{path}: its modification time was not set: {outcome.text}")

    async def _await_puts(self, path: str | None = None) -> None:
        """Wait for the puts in flight at and below `path`, which a change of `path` would redirect. None: for all."""
        for each in list(self._puts):
            if path is None or f"{each}/".startswith(f"{path}/"):
                await self._puts[each]
                del self._puts[each]

    def _count_file(self, size: int) -> None:
        self._report.files += 1
        self._report.bytes += size

    def _count_bytes(self, size: int) -> None:
        self._read_size += size
        if self._progress is not None:
            self._progress(self._read_size)


class _MemberContent:
    """Reads the bytes of one member from the stream of all headers and contents."""

    def __init__(self, items: AsyncGenerator[ArchiveItem, None], size: int, count: Progress) -> None:
        self._items = items
        self._left = size
        self._count_bytes = count

    async def pieces(self) -> AsyncIterator[bytes]:
        """Yield the member's bytes in order, and b"" while the source stalls.

        If the content has a wrong checksum, `DamagedContent` is raised in place of the last piece.
        """
        while self._left:
            piece = cast("bytes | DamagedContent", await anext(self._items))
            if isinstance(piece, DamagedContent):
                self._left = 0
                raise piece
            self._left -= len(piece)
            self._count_bytes(len(piece))
            yield piece

    async def skip(self) -> None:
        """Read and discard the rest of the content, so that the next member can follow."""
        async for _ in self.pieces():
            pass


class _UnreadableArchive(Exception):
    """The parsing thread has failed, so no further member can be read. The text is for the user."""


def _parse_into(source: Readable, queue: ThreadQueue[ArchiveItem]) -> None:
    """Parse an archive, in a thread, and send its headers and contents to the queue."""
    with suppress(NobodyReads):
        try:
            for item in read_archive(source):
                queue.send(item)
        except NobodyReads:
            raise
        except UserError as problem:  # the archive may be intact: this Python lacks its decompression, for example
            queue.fail(_UnreadableArchive(str(problem)))
        except Exception as problem:  # any error must reach the coroutine, which would otherwise wait for ever
            cause = str(problem) or type(problem).__name__
            queue.fail(_UnreadableArchive(f"the input is not a tar archive, or it is incomplete or damaged: {cause}"))
        else:
            queue.end()
