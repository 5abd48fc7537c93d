"""Output of `zactor fs` about files: lines and tables for people, objects for `--json`.

The objects are stable: a program that reads `--json` finds these names in every version.
"""

from __future__ import annotations

import asyncio
import re
import stat
import time
from base64 import b64encode
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from typing import Any

from zactor.cli.common import table
from zactor.errors import Failure
from zactor.units import format_size

from .clients.client import FilesClient
from .clients.fsck import Checked, Examined
from .clients.trees import join
from .messages import NotFound
from .metaserver.health import NEARLY_USED, Health, ServerHealth
from .operations import ServerSpace, Space, Stat

_FILE_TYPES = {"file": stat.S_IFREG, "folder": stat.S_IFDIR, "link": stat.S_IFLNK}
_NO_UTF8 = re.compile("[\udc80-\udcff]")

LISTED_AT_ONCE = 128
"""Folders that `du` asks for at a time."""


# --- one name
def line(item: Stat) -> str:
    """A line of `ls`."""
    size = format_size(item.size) if item.kind == "file" else "-"
    return f"{size:>10}  {_shown(item)}"


def long_line(item: Stat) -> str:
    """A line of `ls -l`."""
    size = format_size(item.size) if item.kind == "file" else "-"
    arrow = f" -> {item.target}" if item.kind == "link" else ""
    return f"{_mode(item)}  {size:>10}  {_time(item.mtime_ns)}  {_shown(item)}{arrow}"


def card(item: Stat) -> list[str]:
    """Return the facts about a name, a line each."""
    rows = [("name", item.name or "/"), ("kind", item.kind), ("inode", item.inode)]
    if item.kind == "file":
        rows += [("size", f"{item.size} bytes"), ("checksum", f"{item.checksum:08x}")]
    if item.kind == "link":
        rows += [("target", item.target)]
    rows += [("mode", f"{item.mode:04o} {_mode(item)}"), ("mtime", _time(item.mtime_ns))]
    return [f"{name:<8}  {value}" for name, value in rows]


def with_bytes(row: dict[str, Any]) -> dict[str, Any]:
    """Add a field such as `name_base64` beside each text that is no UTF-8, which JSON cannot show as it is."""
    odd = {name: text for name, text in row.items() if isinstance(text, str) and _NO_UTF8.search(text)}
    return row | {f"{name}_base64": b64encode(odd[name].encode(errors="surrogateescape")).decode() for name in odd}


def json_of(item: Stat) -> dict[str, Any]:
    """Return a name for `--json`. Times are nanoseconds since 1970, checksums CRC32C in hexadecimal digits."""
    found = {
        "name": item.name,
        "kind": item.kind,
        "inode": item.inode,
        "size": item.size,
        "mode": item.mode,
        "mtime_ns": item.mtime_ns,
    }
    if item.kind == "file":
        found["checksum"] = f"{item.checksum:08x}"
    return found | {"target": item.target} if item.kind == "link" else found


# --- chunks
def chunk_lines(chunks: Sequence[Examined]) -> list[str]:
    """Each chunk with its size and checksum, and below it what its servers hold."""
    lines = []
    for each in chunks:
        lines.append(f"chunk {each.chunk.chunk:016x}  {each.chunk.size} bytes  {each.chunk.crc:08x}")
        lines += [f"  {server}  {_held(crc)}" for server, crc in sorted(each.held.items())]
    return lines


def json_of_chunk(examined: Examined) -> dict[str, Any]:
    """The same for programs."""
    held = {server: _held(crc) for server, crc in sorted(examined.held.items())}
    chunk = examined.chunk
    return {"chunk": f"{chunk.chunk:016x}", "size": chunk.size, "crc": f"{chunk.crc:08x}", "held": held}


def checked_line(checked: Checked) -> str:
    """Return the last line of `fsck`: the numbers of checked files, chunks and copies, and of problems."""
    found = count(len(checked.problems), "problem") if checked.problems else "no problem"
    looked = (count(checked.files, "file"), count(checked.chunks, "chunk"), count(checked.copies, "copy", "copies"))
    return f"{', '.join(looked)}: {found}"


def count(number: int, one: str, many: str = "") -> str:
    """Return a number with its noun, such as `2 files`."""
    return f"{number} {one if number == 1 else many or f'{one}s'}"


# --- folders
async def tree(files: FilesClient, path: str, indent: str = "") -> AsyncIterator[str]:
    """The lines of a tree below a folder."""
    todo = await _branches(files, path, indent)
    while todo:
        folder, item, above, is_last = todo.pop()
        arrow = f" -> {item.target}" if item.kind == "link" else ""
        size = f"  {format_size(item.size)}" if item.kind == "file" else ""
        yield f"{above}{'└── ' if is_last else '├── '}{_shown(item)}{arrow}{size}"
        if item.kind == "folder":
            todo += await _branches(files, join(folder, item.name), above + ("    " if is_last else "│   "))


async def _branches(files: FilesClient, folder: str, indent: str) -> list[tuple[str, Stat, str, bool]]:
    """Return the entries of a folder, the last one first."""
    items = [item async for item in files.list(folder)]
    return [(folder, item, indent, item is items[-1]) for item in reversed(items)]


async def sizes(files: FilesClient, path: str) -> AsyncIterator[tuple[str, int]]:
    """The bytes of all files in a folder, those of its folders before its own; of a file, its bytes."""
    own = await files.stat(path, follow=False)
    if own.kind != "folder":
        yield path, own.size
        return
    paths, read = [path], dict[str, tuple[int, list[str]]]()
    while some := paths[len(read) : len(read) + LISTED_AT_ONCE]:
        for folder, found in zip(some, await asyncio.gather(*(_in(files, each) for each in some)), strict=True):
            read[folder] = found
            paths += found[1]
    totals: dict[str, int] = {}
    todo = [(path, False)]
    while todo:
        folder, is_done = todo.pop()
        size, inner = read[folder]
        if is_done:
            totals[folder] = size + sum(map(totals.pop, inner))
            yield folder, totals[folder]
        else:
            todo += [(folder, True), *((each, False) for each in reversed(inner))]


async def _in(files: FilesClient, folder: str) -> tuple[int, list[str]]:
    """Return the bytes of the files that are directly in a folder, and the paths of its folders."""
    size, inner = 0, []
    with suppress(NotFound):  # somebody has removed it meanwhile
        async for item in files.list(folder):
            if item.kind == "folder":
                inner.append(join(folder, item.name))
            elif item.kind == "file":
                size += item.size
    return size, inner


def size_line(size: int, path: str) -> str:
    """A line of `du`."""
    return f"{format_size(size):>10}  {path}"


# --- the whole
def space_lines(space: Space, health: Health | None = None) -> list[str]:
    """The file servers, their sum, what is on them, and what is wrong. An empty one that was taken away is left out."""
    states = {each.server: each for each in health.servers} if health else {}
    head = ("SERVER", "ZONE", "STATE", "CAPACITY", "USED", "RESERVED", "FREE", "CHUNKS")
    rows = [
        (
            each.server,
            each.zone or "-",
            _state(each, states.get(each.server)),
            *map(format_size, (each.capacity, each.used, each.reserved, each.room)),
            each.chunks,
        )
        for each in _in_order(space)
        if each.is_up or not (_is_drained(each) or (health and each.server not in states))
    ]
    known = {each.server for each in space.servers}
    rows += [(name, "-", "lost", "-", "-", "-", "-", 0) for name in states if name not in known]
    up = [each for each in space.servers if each.is_up]
    sums = (sum(getattr(each, name) for each in up) for name in ("capacity", "used", "reserved", "room"))
    copies = count(space.copies, "copy", "copies")
    stored = f"{count(space.files, 'file')} of {format_size(space.bytes)} in {count(space.folders, 'folder')}, {copies}"
    total = ("total", "", f"{len(up)} up", *map(format_size, sums), sum(each.chunks for each in up))
    return [*table(head, [*rows, total]), stored, *(f"warning: {each}" for each in warnings(space, health).values())]


def warnings(space: Space, health: Health | None) -> dict[str, str]:
    """Return what is wrong with a file system, by the names of early warnings."""
    found = health.warnings() if health else {}
    full = [each.server for each in _in_order(space) if each.is_up and each.used >= NEARLY_USED * each.capacity]
    if full:
        found["capacity_nearly_used"] = f"{NEARLY_USED:.0%} or more of the capacity is used on {', '.join(full)}"
    return found


def json_of_space(space: Space, health: Health | None = None) -> dict[str, Any]:
    """The same for programs."""
    names = ("server", "zone", "is_up", "is_leaving", "capacity", "used", "reserved", "room", "chunks")
    found: dict[str, Any] = {
        "servers": [{name: getattr(each, name) for name in names} for each in _in_order(space)],
        **{name: getattr(space, name) for name in ("files", "folders", "bytes", "copies", "chunk_size")},
    }
    if health is None:
        return found
    lacking = {each.server: each.lacking for each in health.servers}
    for server in found["servers"]:
        server["lacking"] = lacking.get(server["server"], 0)
    return found | {"out_of_reach": health.out_of_reach, "short": health.short, "warnings": warnings(space, health)}


def _in_order(space: Space) -> list[ServerSpace]:
    """The file servers by node and number; the namespace has them in the order in which they came."""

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
    """Whether a server that is leaving can be taken away."""
    return server.is_leaving and not server.chunks and not server.reserved


# --- a server that is leaving
def left(space: Space, name: str) -> ServerSpace | None:
    """The server of that name while it has anything; None when it is empty, and can be taken away."""
    return next((each for each in space.servers if each.server == name and not _is_drained(each)), None)


def hindrance(space: Space, leaving: ServerSpace) -> str:
    """Why the copies of a server that is leaving have no other place, and what to do about it; "" if they have one."""
    staying = [each for each in space.servers if each.is_up and not each.is_leaving]
    zones = {each.zone for each in staying}
    room = sum(each.room for each in staying)
    if len(staying) < space.copies:
        missing = count(space.copies - len(staying), "more file server")
        others = [each for each in space.servers if each.server != leaving.server and each not in staying]
        ways = [f", or {'undrain' if each.is_up else 'start'} {each.server}" for each in others]
        fix = "".join(["add that to the topology", *ways])
        return f"{count(space.copies, 'copy', 'copies')} of each file need {missing}: {fix}"
    if leaving.zone not in zones and len(zones) < space.copies:
        return f"it is the last one in zone {leaving.zone}, and copies stay in different zones: add a file server there"
    # A server takes only one copy of each file, however much room it has.
    takes = sum(min(each.used + each.reserved + each.room, space.bytes) for each in staying)
    lacking = max(leaving.used - room, space.copies * space.bytes - takes)
    if lacking > 0:
        more = format_size(lacking)
        return f"the others have too little free space: add a file server with {more} or more, or remove files"
    return ""


def _shown(item: Stat) -> str:
    return f"{item.name}/" if item.kind == "folder" else item.name


def _held(crc: int | Failure) -> str:
    return f"{type(crc).__name__}: {crc}" if isinstance(crc, Failure) else f"{crc:08x}"


def _mode(item: Stat) -> str:
    return stat.filemode(_FILE_TYPES[item.kind] | item.mode)


def _time(at_ns: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at_ns // 10**9))
