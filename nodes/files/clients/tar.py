"""A folder as one stream, and back: the pax form of tar (POSIX.1-2001), which any tar reads and writes.

What is saved is each file in one version, verified as it is read; while others change the folder, not all of them are
of one moment. What is restored is what a tar has: names, modes, times, links and contents; and attributes of files,
which other tars pass over.
A name that leads out of the folder, or through a link that the archive itself brings, is refused. A link that is
there is replaced, and not written through. `tar_reader` notices an archive that is cut or damaged.
"""

from __future__ import annotations

import asyncio
import tarfile
import threading
from base64 import b64decode, b64encode
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import suppress
from decimal import Decimal
from typing import Any, cast

import msgspec

from zactor.errors import Failure, Refused, UserError
from zactor.message import UNDECODABLE, decoder, encode
from zactor.version import VERSION

from ..chunks import content_crc, file_checksum
from ..messages import SMALL_SIZE_MAX, IsAFolder, NotFound
from ..operations import Attributes, Denied, MakeFolder, MakeLink, Remove, SetMode, SetTime, Stat
from .client import FilesClient, Writable
from .localfiles import PIECE_SIZE, NobodyReads, ThreadQueue
from .metadata import refusal
from .plans import StoredSide
from .source import Readable, Source
from .tar_checks import content_comment, sealed
from .tar_reader import RECORD_SIZE, WRITER, ArchiveItem, DamagedContent, read_archive
from .trees import copy, join, link
from .upload import Progress

AT_ONCE = 16
"""Small files that are read or put at once."""

PART_SIZE = 4 << 20
"""Bytes of a large file that are read at once, while those before are written."""

ATTRIBUTES, IMPLIED = "SCHILY.xattr.user.zactor", "SCHILY.xattr.user.zactor.implied"
"""The pax headers for the attributes of a file, packed, in base64, and of a folder that goes with its last entry. Under
this prefix no tar warns of what it does not know."""

TIMES_AT_ONCE = 256
"""Times that one request sets."""

_decode_attributes = decoder(Attributes)


class Moved(msgspec.Struct):
    """Totals of a save or a restore. `problems` has a line, with the reason, for each name that was left out."""

    files: int = 0
    folders: int = 0
    links: int = 0
    bytes: int = 0
    problems: list[str] = msgspec.field(default_factory=list)


async def save(files: FilesClient, path: str, sink: Writable, progress: Progress | None = None) -> Moved:
    """Write a folder with all that is in it, or a file, to `sink`, which may block: it is called by a thread."""
    return await _Saving(files, sink, progress).run(path)


async def restore(files: FilesClient, source: Readable, path: str, progress: Progress | None = None) -> Moved:
    """Put what an archive has into a folder, which is made when it is not there. `source` may block.

    The archive may be compressed by gzip, bzip2 or xz. Raises UserError for one that is none, is cut or is damaged;
    the members before that point are stored.
    """
    await files.mkdir(path, parents=True)
    # Without links, since the archive may replace a link that leads to its folder.
    return await _Restoring(files, await StoredSide(files).place(path, True), progress).run(source)


class _Saving:
    """Writes one archive."""

    def __init__(self, files: FilesClient, sink: Writable, progress: Progress | None) -> None:
        self._files = files
        self._sink = sink
        self._progress = progress
        self._moved = Moved()
        self._buffer = bytearray()
        self._written = 0

    async def run(self, path: str) -> Moved:
        own = await self._files.stat(path)
        below = self._below(path, "") if own.kind == "folder" else self._alone(path, own)
        # For whoever looks into the file: any tar passes a comment over.
        self._buffer += sealed(tarfile.TarInfo.create_pax_global_header({"comment": f"{WRITER}{VERSION}"}))
        window: list[tuple[str, str, Stat, asyncio.Task[bytes] | None]] = []
        try:
            async for where, name, stat in below:
                is_small = stat.kind == "file" and stat.size <= SMALL_SIZE_MAX
                content = asyncio.ensure_future(self._files.read(where)) if is_small else None
                window.append((where, name, stat, content))
                if len(window) == AT_ONCE:
                    await self._add(*window.pop(0))
            while window:
                await self._add(*window.pop(0))
        finally:
            await _let_go(content for *_, content in window if content is not None)
        self._buffer += bytes(2 * tarfile.BLOCKSIZE)
        await self._write(bytes(-(self._written + len(self._buffer)) % RECORD_SIZE))
        await self._flush()
        return self._moved

    async def _below(self, folder: str, prefix: str) -> AsyncIterator[tuple[str, str, Stat]]:
        """All below a folder: path, name in the archive, and what it is."""
        async for stat in self._files.list(folder):
            where, name = join(folder, stat.name), f"{prefix}{stat.name}"
            yield where, name, stat
            if stat.kind == "folder":
                async for found in self._below(where, f"{name}/"):
                    yield found

    async def _alone(self, path: str, stat: Stat) -> AsyncIterator[tuple[str, str, Stat]]:
        yield path, stat.name, stat

    async def _add(self, where: str, name: str, stat: Stat, content: asyncio.Task[bytes] | None) -> None:
        if stat.kind == "folder":
            self._moved.folders += 1
            await self._write(_header(name, stat, tarfile.DIRTYPE))
        elif stat.kind == "link":
            self._moved.links += 1
            await self._write(_header(name, stat, tarfile.SYMTYPE))
        else:
            await self._add_file(where, name, stat, content)

    async def _add_file(self, where: str, name: str, stat: Stat, content: asyncio.Task[bytes] | None) -> None:
        try:
            if content is None:
                size = await self._add_large(where, name)
            else:
                body = await content
                size = len(body)
                comment = content_comment(file_checksum([content_crc(body)]), [size]) if body else ""
                stat = msgspec.structs.replace(stat, size=size)
                await self._write(_header(name, stat, tarfile.REGTYPE, comment) + body)
        except NotFound:  # raised before anything of it was written
            self._moved.problems.append(f"{where}: was removed before it was read")
            return
        await self._write(bytes(-size % tarfile.BLOCKSIZE))
        self._moved.files += 1
        self._moved.bytes += size

    async def _add_large(self, where: str, name: str) -> int:
        reader = await self._files.open(where)
        try:
            stat = reader.stat
            checksum = file_checksum([chunk.crc for chunk in reader.chunks])
            comment = content_comment(checksum, [chunk.size for chunk in reader.chunks])
            await self._write(_header(name, stat, tarfile.REGTYPE, comment))
            part = await reader.read(0, PART_SIZE)
            for offset in range(PART_SIZE, stat.size + PART_SIZE, PART_SIZE):
                following = asyncio.ensure_future(reader.read(offset, PART_SIZE))
                try:
                    await self._write(part)
                finally:
                    part = await following
        finally:
            await reader.close()
        return stat.size

    async def _write(self, content: bytes) -> None:
        self._buffer += content
        if len(self._buffer) >= PIECE_SIZE:
            await self._flush()

    async def _flush(self) -> None:
        content, self._buffer = bytes(self._buffer), bytearray()
        await asyncio.to_thread(self._sink.write, content)
        self._written += len(content)
        if self._progress is not None:
            self._progress(self._written)


async def _let_go(tasks: Iterable[asyncio.Task[Any]]) -> None:
    """Cancel tasks after an earlier failure and wait for them. Their own errors are dropped."""
    tasks = list(tasks)
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def _header(name: str, stat: Stat, kind: bytes, comment: str = "") -> bytes:
    info = tarfile.TarInfo(f"{name}/" if kind == tarfile.DIRTYPE else name)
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
    return sealed(info.tobuf(tarfile.PAX_FORMAT))


def _attributes_of(info: tarfile.TarInfo) -> dict[str, bytes]:
    try:
        return dict(_decode_attributes(b64decode(info.pax_headers.get(ATTRIBUTES, ""))))
    except (*UNDECODABLE, ValueError):  # another tar wrote it, for something else, or there are none
        return {}


def _time_of(info: tarfile.TarInfo) -> int | None:
    """The time of a member in nanoseconds; None if it is none that a file can have."""
    try:
        time_ns = int(Decimal(info.pax_headers.get("mtime", info.mtime)).scaleb(9))
    except (ArithmeticError, ValueError):
        return None
    return time_ns if abs(time_ns) < 1 << 63 else None


class _Restoring:
    """Restores one archive: a thread parses it, and this class stores its members."""

    def __init__(self, files: FilesClient, path: str, progress: Progress | None) -> None:
        self._files = files
        self._path = path.rstrip("/")
        self._progress = progress
        self._moved = Moved()
        self._read = 0
        self._folders: set[str] = set()  # that are there, and whose links are known
        self._old: dict[str, str] = {}  # the kinds of the links and folders that were there before
        self._links: set[str] = set()  # that the archive brought
        self._puts: dict[str, asyncio.Task[None]] = {}
        self._times: dict[str, int] = {}  # of folders, and copies: each name that comes changes that of its folder

    async def run(self, source: Readable) -> Moved:
        feed: ThreadQueue[ArchiveItem] = ThreadQueue(b"")
        # A daemon: see `read_pieces`.
        threading.Thread(target=_take_apart, args=(source, feed), name="zactor.fs", daemon=True).start()
        items = feed.pieces()
        try:
            async for item in items:
                if isinstance(item, tarfile.TarInfo):
                    await self._take(item, items)
            await self._settle()
            await self._set_times()
        except _Unreadable as problem:
            await self._settle()
            raise UserError("\n".join([self._incomplete(problem), *self._moved.problems])) from problem
        finally:
            await items.aclose()
            await _let_go(self._puts.values())
        return self._moved

    def _incomplete(self, problem: _Unreadable) -> str:
        text = f"this is no tar archive, or not all of one: {problem}"
        if not self._moved.files:
            return text
        return f"{text}; files stored so far: {self._moved.files}. Restore a whole archive over them"

    async def _take(self, info: tarfile.TarInfo, items: AsyncGenerator[ArchiveItem, None]) -> None:
        content = _Content(items, info.size if info.isreg() else 0, self._count)
        try:
            path = self._where(info.name)
            if info.isreg():
                await self._put(path, info, content)
            elif path != self._path:
                await self._make(path, info)
            elif info.isdir():
                await self._files.chmod(path or "/", info.mode & 0o7777)
                self._keep_time(path or "/", info)
        except (Failure, DamagedContent) as failure:
            self._moved.problems.append(f"{info.name}: {failure}")
        with suppress(DamagedContent):  # the member is named already
            await content.skip()

    def _where(self, name: str) -> str:
        """The path of a member. Raises `Refused` for one that leads elsewhere."""
        parts = [part for part in name.split("/") if part not in ("", ".")]
        if ".." in parts:
            raise Refused("leads out of the folder, and is left out")
        path = self._path
        for part in parts[:-1]:
            path = f"{path}/{part}"
            if path in self._links:
                raise Refused(f"leads through the link {path} of this archive, and is left out")
        return "/".join([self._path, *parts])

    async def _put(self, path: str, info: tarfile.TarInfo, content: _Content) -> None:
        await self._settle(path)
        if info.size > SMALL_SIZE_MAX:
            await self._prepare(path)
            await self._store(content.pieces(), path, info)
            self._count_file(info.size)
            return
        body = b"".join([piece async for piece in content.pieces()])
        await self._prepare(path)
        if len(self._puts) >= AT_ONCE:
            await self._settle(next(iter(self._puts)))
        self._puts[path] = asyncio.ensure_future(self._put_small(path, body, info))

    async def _put_small(self, path: str, body: bytes, info: tarfile.TarInfo) -> None:
        try:
            await self._store([body], path, info)
        except Exception as error:  # whatever it is, it belongs to this name
            kind = "" if isinstance(error, Failure) else f"{type(error).__name__}: "
            self._moved.problems.append(f"{info.name}: {kind}{error}")
        else:
            self._count_file(len(body))

    async def _store(self, source: Source, path: str, info: tarfile.TarInfo) -> None:
        mode, attributes = info.mode & 0o7777, _attributes_of(info)
        await self._files.put(source, path, size=info.size, mode=mode, attributes=attributes, mtime_ns=_time_of(info))

    async def _prepare(self, path: str) -> None:
        """Make the folder of a member. Remove a link that has its name: a put would follow it."""
        await self._enter(path.rpartition("/")[0])
        if path in self._links or self._old.get(path) == "link":
            folder = path.rpartition("/")[0] or "/"
            # An implied folder goes with its last entry, so it is made again.
            await self._change(Remove(path), MakeFolder(folder, parents=True, is_implied=True))
            self._links.discard(path)
            self._old.pop(path, None)
            self._forget_below(path)
        self._times.pop(path, None)

    async def _enter(self, folder: str) -> None:
        """Make a folder if it is missing, and learn which links it has."""
        if folder in self._folders:
            return
        try:
            entries = self._files.list(folder or "/")
            self._old |= {f"{folder}/{entry.name}": entry.kind async for entry in entries if entry.kind != "file"}
        except NotFound:
            await self._files.mkdir(folder, parents=True)
        self._folders.add(folder)

    def _forget_below(self, path: str) -> None:
        """Forget the folders at and below a name that gets another meaning."""
        self._folders = {folder for folder in self._folders if not f"{folder}/".startswith(f"{path}/")}

    async def _make(self, path: str, info: tarfile.TarInfo) -> None:
        """Make a folder or a link, or a copy in the place of a hard link."""
        if info.isdir():
            await self._make_folder(path, info)
        elif info.issym():
            await self._make_link(path, info.linkname)
        elif info.islnk():
            await self._settle()
            source = self._where(info.linkname)
            found = await self._files.stat(source, follow=False)
            if found.kind == "link":
                await self._make_link(path, found.target)
                return
            await self._prepare(path)
            stat = await copy(self._files, source, path)
            self._keep_time(path, info)
            self._count_file(stat.size)
        else:
            raise Refused("is no file, folder or link, and is left out")

    async def _make_folder(self, path: str, info: tarfile.TarInfo) -> None:
        await self._settle(path)
        await self._prepare(path)
        mode = info.mode & 0o7777
        is_implied = IMPLIED in info.pax_headers
        (outcome,) = await self._files.change((MakeFolder(path, False, mode, is_implied),))
        if isinstance(outcome, Denied) or path in self._old:  # this also refuses a file of that name
            await self._change(MakeFolder(path, True, mode, is_implied))
            await self._change(SetMode(path, mode))
            await self._enter(path)
        self._folders.add(path)
        self._keep_time(path, info)
        self._moved.folders += 1

    async def _make_link(self, path: str, target: str) -> None:
        """Make a link. As with tar(1), it takes the place of a file, a link or an empty folder."""
        await self._settle(path)
        await self._enter(path.rpartition("/")[0])
        try:
            await link(self._files, path, target, replaces_file=True)
        except IsAFolder:
            await self._settle()  # puts into the folder
            await self._change(Remove(path), MakeLink(path, target))
        if path in self._folders:
            self._forget_below(path)
        self._times.pop(path, None)  # of what had this name: the link would be followed
        self._links.add(path)
        self._moved.links += 1

    async def _change(self, *operations: MakeFolder | SetMode | MakeLink | Remove) -> None:
        for outcome in await self._files.change(operations):
            if isinstance(outcome, Denied):
                raise refusal(outcome)

    def _keep_time(self, path: str, info: tarfile.TarInfo) -> None:
        time_ns = _time_of(info)
        if time_ns is not None:
            self._times[path] = time_ns

    async def _set_times(self) -> None:
        paths = list(self._times)
        for start in range(0, len(paths), TIMES_AT_ONCE):
            some = paths[start : start + TIMES_AT_ONCE]
            outcomes = await self._files.change([SetTime(path, self._times[path]) for path in some])
            for path, outcome in zip(some, outcomes, strict=True):
                if isinstance(outcome, Denied):
                    self._moved.problems.append(f"{path}: has no time of its own: {outcome.text}")

    async def _settle(self, path: str | None = None) -> None:
        """Wait for the put of a path that is in flight; without one, for all."""
        for each in [path] if path is not None else list(self._puts):
            if each in self._puts:
                await self._puts[each]
                del self._puts[each]

    def _count_file(self, size: int) -> None:
        self._moved.files += 1
        self._moved.bytes += size

    def _count(self, size: int) -> None:
        self._read += size
        if self._progress is not None:
            self._progress(self._read)


class _Content:
    """The bytes of one member, out of the stream of all."""

    def __init__(self, items: AsyncGenerator[ArchiveItem, None], size: int, count: Progress) -> None:
        self._items = items
        self._left = size
        self._count = count

    async def pieces(self) -> AsyncIterator[bytes]:
        """The bytes, in order; b"" when none came for a while. Raises `DamagedContent` before the last ones."""
        while self._left:
            piece = cast("bytes | DamagedContent", await anext(self._items))
            if isinstance(piece, DamagedContent):
                self._left = 0
                raise piece
            self._left -= len(piece)
            self._count(len(piece))
            yield piece

    async def skip(self) -> None:
        """Discard the bytes that nobody has read."""
        async for _ in self.pieces():
            pass


class _Unreadable(Exception):
    """The archive cannot be read on."""


def _take_apart(source: Readable, feed: ThreadQueue[ArchiveItem]) -> None:
    """In a thread: each member, and behind it its content."""
    with suppress(NobodyReads):
        try:
            for item in read_archive(source):
                feed.send(item)
        except NobodyReads:
            raise
        except Exception as problem:  # whatever it is: the coroutine would wait for ever
            feed.fail(_Unreadable(str(problem) or type(problem).__name__))
        else:
            feed.end()
