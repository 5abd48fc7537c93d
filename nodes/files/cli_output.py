"""The output of `zactor fs`: lines and tables for people, and objects for `--json`.

The keys of the JSON objects are stable: a program finds them in every later version.
"""

from __future__ import annotations

import asyncio
import re
import stat
import time
from base64 import b64encode
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from zactor.cli.common import table
from zactor.errors import Failure
from zactor.units import format_size
from zactor.values.texts.phrases import plural

from .clients.client import FilesClient
from .clients.fsck import CheckReport, ChunkCopies
from .messages import HOLE, FileRange, NotFound
from .metaserver.health import NEARLY_USED, Health, ServerHealth
from .operations import ServerSpace, Shares, Snapshot, Space, Stat, Usage
from .paths import join

_FILE_TYPES = {"file": stat.S_IFREG, "folder": stat.S_IFDIR, "link": stat.S_IFLNK}
_NO_UTF8 = re.compile("[\udc80-\udcff]")

LISTED_AT_ONCE = 128
"""The most folders that `du` lists at once."""


# --- one name
def line(item: Stat) -> str:
    """Format a file, folder or link as a line of `zactor fs ls`: size and name."""
    size = format_size(item.size) if item.kind == "file" else "-"
    return f"{size:>10}  {_name_with_slash(item)}"


def long_line(item: Stat) -> str:
    """Format a file, folder or link as a line of `zactor fs ls -l`: mode, size, time, name, and a link's target."""
    size = format_size(item.size) if item.kind == "file" else "-"
    arrow = f" -> {item.target}" if item.kind == "link" else ""
    return f"{_mode(item)}  {size:>10}  {_time(item.mtime_ns)}  {_name_with_slash(item)}{arrow}"


def card(item: Stat) -> list[str]:
    """Format a file, folder or link for `zactor fs stat`, with one field on each line."""
    rows = [("name", item.name or "/"), ("kind", item.kind), ("inode", item.inode)]
    if item.kind == "file":
        rows += [("size", f"{item.size} bytes"), ("checksum", f"{item.checksum:08x}")]
    if item.kind == "link":
        rows += [("target", item.target)]
    rows += [("mode", f"{item.mode:04o} {_mode(item)}"), ("mtime", _time(item.mtime_ns))]
    if item.links > 1:
        rows += [("links", item.links)]
    rows += [("xattr", f"{_xattr_name(name)}  {repr(value)[1:]}") for name, value in item.xattrs]
    return [f"{name:<8}  {value}" for name, value in rows]


def with_bytes(row: dict[str, Any]) -> dict[str, Any]:
    """Return a JSON object with an added key such as `name_base64` for each value that is not valid UTF-8."""
    odd = {name: text for name, text in row.items() if isinstance(text, str) and _NO_UTF8.search(text)}
    return row | {f"{name}_base64": b64encode(odd[name].encode(errors="surrogateescape")).decode() for name in odd}


def json_of(item: Stat) -> dict[str, Any]:
    """Return the JSON object of a file, folder or link. Times are nanoseconds since 1970; checksums are hexadecimal."""
    found: dict[str, Any] = {
        "name": item.name,
        "kind": item.kind,
        "inode": item.inode,
        "size": item.size,
        "mode": item.mode,
        "mtime_ns": item.mtime_ns,
    }
    if item.kind == "file":
        found["checksum"] = f"{item.checksum:08x}"
    if item.kind == "link":
        found["target"] = item.target
    if item.id:  # a file system has no ids until `AllowIds`
        found["id"] = item.id
    if item.links > 1:
        found["links"] = item.links
    if item.xattrs:
        found["xattrs"] = {_xattr_name(name): b64encode(value).decode() for name, value in item.xattrs}
    return found


def _xattr_name(name: bytes) -> str:
    return name.decode(errors="backslashreplace")


# --- chunks
def chunk_lines(chunks: Sequence[ChunkCopies]) -> list[str]:
    """Format chunks for `zactor fs stat`: a line for each chunk, and below it each server's checksum or failure."""
    lines = []
    for each in chunks:
        lines.append(f"chunk {each.chunk.chunk:016x}  {each.chunk.size} bytes  {each.chunk.crc:08x}")
        lines += [f"  {server}  {_checksum_or_failure(crc)}" for server, crc in sorted(each.held.items())]
    return lines


def json_of_chunk(examined: ChunkCopies) -> dict[str, Any]:
    """Return the JSON object of a chunk, with each server's checksum or failure under `held`."""
    held = {server: _checksum_or_failure(crc) for server, crc in sorted(examined.held.items())}
    chunk = examined.chunk
    return {"chunk": f"{chunk.chunk:016x}", "size": chunk.size, "crc": f"{chunk.crc:08x}", "held": held}


def range_line(shown: FileRange) -> str:
    """Format a range of a file for `zactor fs stat`: where it is in the file, and where its bytes are stored."""
    source = "hole" if shown.chunk == HOLE else f"chunk {shown.chunk:016x} at {shown.offset}"
    return f"range at {shown.start}  {shown.size} bytes  {source}"


def json_of_range(shown: FileRange) -> dict[str, Any]:
    """Return the JSON object of a range of a file. A hole has no chunk."""
    chunk = None if shown.chunk == HOLE else f"{shown.chunk:016x}"
    return {"start": shown.start, "size": shown.size, "chunk": chunk, "offset": shown.offset}


def checked_line(checked: CheckReport) -> str:
    """Return the last line of `fsck`: the numbers of checked files, chunks and copies, and of problems."""
    found = count(len(checked.problems), "problem") if checked.problems else "no problem"
    looked = (count(checked.files, "file"), count(checked.chunks, "chunk"), count(checked.copies, "copy", "copies"))
    return f"{', '.join(looked)}: {found}"


def count(number: int, one: str, many: str = "") -> str:
    """Return a number with its noun, such as `1 file` or `2 files`. `many` is an irregular plural."""
    return f"{number} {plural(number, one, many)}"


# --- folders
class _Branch(NamedTuple):
    """An entry that `tree` has yet to print."""

    folder: str
    item: Stat
    indent: str
    is_last: bool  # of its folder


async def tree(files: FilesClient, path: str, indent: str = "") -> AsyncIterator[str]:
    """Yield the lines of `zactor fs tree`: everything below a folder, indented as by tree(1)."""
    stack = await _branches(files, path, indent)
    while stack:
        branch = stack.pop()
        item = branch.item
        fork = "└── " if branch.is_last else "├── "
        arrow = f" -> {item.target}" if item.kind == "link" else ""
        size = f"  {format_size(item.size)}" if item.kind == "file" else ""
        yield f"{branch.indent}{fork}{_name_with_slash(item)}{arrow}{size}"
        if item.kind == "folder":
            trunk = "    " if branch.is_last else "│   "
            stack += await _branches(files, join(branch.folder, item.name), branch.indent + trunk)


async def _branches(files: FilesClient, folder: str, indent: str) -> list[_Branch]:
    """Return the entries of a folder in reverse order, for the stack in `tree`."""
    items = [item async for item in files.list(folder)]
    return [_Branch(folder, item, indent, is_last=item is items[-1]) for item in reversed(items)]


class _Listing(NamedTuple):
    """The direct entries of a folder, as `sizes` needs them."""

    file_bytes: int
    subfolders: list[str]
    shares: Shares
    linked: dict[int, int]  # as in `_Total`


class _Total(NamedTuple):
    """The size of some files, the bytes of their content, and the part of that content which other files may have."""

    size: int
    stored: int
    shared: dict[int, int]  # bytes, by inode
    linked: dict[int, int]  # the sizes of the files with several names, by id

    def plus(self, other: _Total) -> _Total:
        """Return the total of both. Their tables are reused, so neither total is valid afterwards."""
        shared, stored_twice = _united(self.shared, other.shared)
        linked, size_twice = _united(self.linked, other.linked)
        return _Total(self.size + other.size - size_twice, self.stored + other.stored - stored_twice, shared, linked)


def _united(one: dict[int, int], other: dict[int, int]) -> tuple[dict[int, int], int]:
    """Add the smaller of two tables of sizes to the larger. Return that, and the bytes that both had."""
    smaller, larger = sorted((one, other), key=len)
    twice = sum(size for key, size in smaller.items() if key in larger)
    larger.update(smaller)
    return larger, twice


async def sizes(files: FilesClient, path: str) -> AsyncIterator[tuple[str, int]]:
    """Yield each folder at and below `path` with the bytes of all its files, subfolders first, as du(1) does.

    A file counts once in a total, however many names it has there. If `path` is a file, yield only that file.
    """
    async for where, size, _ in stored_sizes(files, path, None):
        yield where, size


async def stored_sizes(files: FilesClient, path: str, usage: Usage | None) -> AsyncIterator[tuple[str, int, int]]:
    """Yield as `sizes` does, and also the bytes of each folder's content, in which shared content counts once."""
    top = await files.stat(path, follow=False)
    is_shared = usage is not None and usage.is_shared
    if top.kind != "folder":
        shares = await files.shares(path) if is_shared and top.kind == "file" else Shares(top.size, {}, b"")
        yield path, top.size, shares.own + sum(shares.shared.values())
        return
    listings = await _list_all(files, path, is_shared=is_shared)
    totals: dict[str, _Total] = {}
    stack = [(path, False)]  # a folder, and whether its subfolders have their totals
    while stack:
        folder, has_totals = stack.pop()
        listing = listings[folder]
        if has_totals:
            shares = listing.shares
            total = _Total(listing.file_bytes, shares.own + sum(shares.shared.values()), shares.shared, listing.linked)
            for subfolder in listing.subfolders:
                total = total.plus(totals.pop(subfolder))
            totals[folder] = total
            yield folder, total.size, total.stored
        else:
            stack.append((folder, True))
            stack += [(subfolder, False) for subfolder in reversed(listing.subfolders)]


async def _list_all(files: FilesClient, top: str, *, is_shared: bool) -> dict[str, _Listing]:
    """List a folder and all folders below it. Return, by path, each folder's subfolders and the bytes of its files."""
    folders = [top]
    listings: dict[str, _Listing] = {}
    while batch := folders[len(listings) : len(listings) + LISTED_AT_ONCE]:
        found = await asyncio.gather(*(_list_folder(files, folder, is_shared=is_shared) for folder in batch))
        for folder, listing in zip(batch, found, strict=True):
            listings[folder] = listing
            folders += listing.subfolders
    return listings


async def _list_folder(files: FilesClient, folder: str, *, is_shared: bool) -> _Listing:
    file_bytes = 0
    shares = None
    subfolders = []
    linked: dict[int, int] = {}
    with suppress(NotFound):  # another client has removed the folder meanwhile
        async for item in files.list(folder):
            if item.kind == "folder":
                subfolders.append(join(folder, item.name))
            elif item.kind == "file" and item.id not in linked:
                file_bytes += item.size
                if item.links > 1:
                    linked[item.id] = item.size
        if is_shared and file_bytes:
            shares = await files.shares(folder)
    return _Listing(file_bytes, subfolders, shares or Shares(file_bytes, {}, b""), linked)


def size_line(size: int, path: str, stored: int | None = None) -> str:
    """Format a folder's total size and its path as a line of `zactor fs du`, with the stored bytes if they differ."""
    note = "" if stored in (None, size) else f"  ({format_size(stored or 0)} stored)"
    return f"{format_size(size):>10}  {path}{note}"


# --- snapshots
def snapshot_line(snapshot: Snapshot) -> str:
    """Format a new snapshot: where it is, and what it has."""
    return f"{snapshot.path}: {count(snapshot.files, 'file')} of {format_size(snapshot.bytes)}"


def snapshot_lines(snapshots: Sequence[Snapshot]) -> list[str]:
    """Return the table of `zactor fs snapshot`, or a hint if there is no snapshot."""
    if not snapshots:
        return ["no snapshots; take one with: zactor fs snapshot FOLDER NAME"]
    rows = []
    for each in snapshots:
        place = each.path if each.is_complete else "(being taken)"
        rows.append((each.name, each.source, _time(each.time_ns), each.files, format_size(each.bytes), place))
    return list(table(("NAME", "OF", "TIME", "FILES", "SIZE", "PATH"), rows))


def json_of_snapshot(snapshot: Snapshot) -> dict[str, Any]:
    """Return the JSON object of a snapshot."""
    names = ("name", "path", "source", "time_ns", "files", "folders", "bytes", "is_complete")
    return {name: getattr(snapshot, name) for name in names}


# --- the whole file system
def space_lines(space: Space, health: Health | None = None, usage: Usage | None = None) -> list[str]:
    """Return the lines of `zactor fs df`: a table of the file servers, the totals of all files, and warnings."""
    head = ("SERVER", "ZONE", "STATE", "CAPACITY", "USED", "RESERVED", "FREE", "CHUNKS")
    up = [server for server in space.servers if server.is_up]
    sums = [sum(getattr(server, name) for server in up) for name in ("capacity", "used", "reserved", "room")]
    total = ("total", "", f"{len(up)} up", *map(format_size, sums), sum(server.chunks for server in up))
    copies = count(space.copies, "copy", "copies")
    stored = f"{count(space.files, 'file')} of {format_size(space.bytes)} in {count(space.folders, 'folder')}, {copies}"
    warning_lines = [f"warning: {text}" for text in warnings(space, health).values()]
    return [*table(head, [*_server_rows(space, health), total]), stored, *_usage_lines(space, usage), *warning_lines]


def _usage_lines(space: Space, usage: Usage | None) -> list[str]:
    """Return a line with the stored bytes if there are snapshots, or if shared content makes those bytes differ."""
    if usage is None or not (usage.snapshots or (usage.is_shared and usage.stored != space.bytes)):
        return []
    snapshots = f" and {count(usage.snapshots, 'snapshot')}" if usage.snapshots else ""
    return [f"{format_size(usage.stored)} stored for these files{snapshots}, since shared content is stored once"]


def _server_rows(space: Space, health: Health | None) -> list[tuple[object, ...]]:
    """Return a row for each file server, except for stopped servers that are drained or have left the topology."""
    states = {server.server: server for server in health.servers} if health else {}
    rows: list[tuple[object, ...]] = []
    for server in _sorted_servers(space):
        has_left = health is not None and server.server not in states
        if server.is_up or not (_is_drained(server) or has_left):
            state = _state(server, states.get(server.server))
            amounts = map(format_size, (server.capacity, server.used, server.reserved, server.room))
            rows.append((server.server, server.zone or "-", state, *amounts, server.chunks))
    reported = {server.server for server in space.servers}
    # These servers are in the topology, but have never answered the metadata server.
    return rows + [(name, "-", "lost", "-", "-", "-", "-", 0) for name in states if name not in reported]


def warnings(space: Space, health: Health | None) -> dict[str, str]:
    """Return the file system's warnings: a text for each name of a warning, such as `capacity_nearly_used`."""
    found = health.warnings() if health else {}
    full = [each.server for each in _sorted_servers(space) if each.is_up and each.used >= NEARLY_USED * each.capacity]
    if full:
        found["capacity_nearly_used"] = f"{NEARLY_USED:.0%} or more of the capacity is used on {', '.join(full)}"
    return found


def json_of_space(space: Space, health: Health | None = None, usage: Usage | None = None) -> dict[str, Any]:
    """Return the JSON object of `zactor fs df`: the file servers, the totals, and with `health` the warnings."""
    names = ("server", "zone", "is_up", "is_leaving", "capacity", "used", "reserved", "room", "chunks")
    found: dict[str, Any] = {
        "servers": [{name: getattr(each, name) for name in names} for each in _sorted_servers(space)],
        **{name: getattr(space, name) for name in ("files", "folders", "bytes", "copies", "chunk_size")},
        "stored": space.bytes if usage is None else usage.stored,
        "snapshots": 0 if usage is None else usage.snapshots,
    }
    if health is None:
        return found
    lacking = {each.server: each.lacking for each in health.servers}
    for server in found["servers"]:
        server["lacking"] = lacking.get(server["server"], 0)
    return found | {"out_of_reach": health.out_of_reach, "short": health.short, "warnings": warnings(space, health)}


def _sorted_servers(space: Space) -> list[ServerSpace]:
    """Return the file servers sorted by node and number, so that `store/2` comes before `store/10`."""

    def key(server: ServerSpace) -> tuple[str, int, str]:
        node, _, number = server.server.partition("/")
        return node, len(number), number

    return sorted(space.servers, key=key)


def _state(server: ServerSpace, health: ServerHealth | None) -> str:
    if not server.is_up or (health is not None and not health.is_up):
        return "lost"
    if not server.is_leaving:
        return "up" if health is None else health.state
    return "drained" if _is_drained(server) else "leaving"


def _is_drained(server: ServerSpace) -> bool:
    """Return whether a server is leaving, and has neither chunks nor reservations, so that it can be removed."""
    return server.is_leaving and not server.chunks and not server.reserved


# --- a server that is leaving
def left(space: Space, name: str) -> ServerSpace | None:
    """Return the figures of the file server `name`, or None if that server is drained or unknown."""
    return next((each for each in space.servers if each.server == name and not _is_drained(each)), None)


def hindrance(space: Space, leaving: ServerSpace, usage: Usage | None = None) -> str:
    """Return why the other servers cannot take the copies of a leaving server, with the fix. Return "" if they can."""
    staying = [each for each in space.servers if each.is_up and not each.is_leaving]
    zones = {each.zone for each in staying}
    room = sum(each.room for each in staying)
    if len(staying) < space.copies:
        missing = count(space.copies - len(staying), "more file server")
        others = [each for each in space.servers if each.server != leaving.server and each not in staying]
        ways = [f", or {'undrain' if each.is_up else 'start'} {each.server}" for each in others]
        fix = "".join(["add servers to the topology", *ways])
        return f"{count(space.copies, 'copy', 'copies')} of each file need {missing}: {fix}"
    if leaving.zone not in zones and len(zones) < space.copies:
        return (
            f"it is the last server in zone {leaving.zone}, and the copies of a file must be in different zones; add "
            "a server to that zone"
        )
    # A server takes only one copy of each file, however much free space it has.
    stored = space.bytes if usage is None else usage.stored
    usable = sum(min(each.used + each.reserved + each.room, stored) for each in staying)
    lacking = max(leaving.used - room, space.copies * stored - usable)
    if lacking > 0:
        more = format_size(lacking)
        return f"the other servers have too little free space: add a file server with {more} or more, or remove files"
    return ""


def _name_with_slash(item: Stat) -> str:
    return f"{item.name}/" if item.kind == "folder" else item.name


def _checksum_or_failure(crc: int | Failure) -> str:
    return f"{type(crc).__name__}: {crc}" if isinstance(crc, Failure) else f"{crc:08x}"


def _mode(item: Stat) -> str:
    return stat.filemode(_FILE_TYPES[item.kind] | item.mode)


def _time(at_ns: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at_ns // 10**9))
