"""The calls that read an object: get and head, with conditions, ranges and parts."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Sequence
from email.utils import formatdate
from functools import lru_cache

from ..messages import READ_SIZE, Replaced, inode_of
from ..operations import Chunk, Stat
from . import checksums, folderkeys
from .documents import group
from .errors import S3Error
from .head import is_wanted, range_of
from .objects import (
    KEPT,
    checksums_of,
    etag_of,
    find,
    kept_of,
    open_key,
    part_number,
)
from .request import S3Request


async def head_object(request: S3Request) -> None:
    """Answer with the headers of an object."""
    head = request.head
    if "partNumber" in head.query and not head.key.endswith("/"):
        reader = await open_key(request, head.bucket, head.key, pin=False)
        status, headers, begin, end = _answer_for(request, reader.stat, reader.chunks)
    else:
        status, headers, begin, end = _answer_for(request, await find(request, head.bucket, head.key), ())
    await request.begin(status, headers, end - begin)
    await request.write(b"", is_last=True)


async def get_object(request: S3Request) -> None:
    """Answer with one version of an object. A short answer needs no pin, which would be two entries of the log."""
    bucket, key = request.head.bucket, request.head.key
    if key.endswith("/"):
        await head_object(request)
        return
    reader = await open_key(request, bucket, key, pin=False)
    status, headers, begin, end = _answer_for(request, reader.stat, reader.chunks)
    if end - begin <= READ_SIZE:
        with contextlib.suppress(Replaced):
            await request.answer(status, headers, await reader.read(begin, end - begin))
            return
    async with await open_key(request, bucket, key) as reader:
        status, headers, begin, end = _answer_for(request, reader.stat, reader.chunks)
        await request.begin(status, headers, end - begin)
        await reader.stream(begin, end, request.write)
        if request.is_connected:  # a client may go as soon as it has all
            await request.write(b"", is_last=True)


def _answer_for(request: S3Request, stat: Stat, chunks: Sequence[Chunk]) -> tuple[int, dict[str, str], int, int]:
    """Return status and headers of a read, and where its bytes begin and end."""
    asked, query, etag, mtime_s = request.head.headers, request.head.query, etag_of(stat), stat.mtime_ns // 10**9
    kind = folderkeys.CONTENT_TYPE if stat.kind == "folder" else "binary/octet-stream"
    marks = {"etag": etag, "last-modified": _date(mtime_s)}
    headers = {"content-type": kind, "accept-ranges": "bytes", **kept_of(stat), **marks}
    for name, value in query.items():
        if name.startswith("response-") and name[9:] in KEPT:
            headers[name[9:]] = value.encode().decode("latin-1")
    if not is_wanted(asked, etag, mtime_s):  # RFC 9110 15.4.5: caches get what they would get with the content
        return 304, {name: headers[name] for name in (*marks, "cache-control", "expires") if name in headers}, 0, 0
    part = None
    if "partNumber" in query:
        part = _part_of(request, stat, chunks, headers)
    elif "range" in asked and asked.get("if-range", etag) in marks.values():
        part = range_of(asked["range"], stat.size)
    if part in (None, (0, stat.size)) and "x-amz-checksum-mode" in asked:
        headers |= checksums.as_headers(checksums_of(stat))
    if part is None:
        return 200, headers, 0, stat.size
    return 206, headers | {"content-range": f"bytes {part[0]}-{part[1] - 1}/{stat.size}"}, *part


@lru_cache(1024)
def _date(time_s: int) -> str:
    return formatdate(time_s, usegmt=True)


def _part_of(
    request: S3Request, stat: Stat, chunks: Sequence[Chunk], headers: dict[str, str]
) -> tuple[int, int] | None:
    """Return begin and end of the part that a read asks for, and add the number of parts. None: the object is empty.

    Each part of a composed file keeps its inode, which is in the ids of its chunks.
    """
    number = part_number(request.head.query["partNumber"])
    if "range" in request.head.headers:
        raise S3Error("InvalidRequest", "a read has Range or partNumber, not both")
    parts = itertools.groupby(chunks, lambda chunk: inode_of(chunk.chunk))
    ends = list(itertools.accumulate((sum(chunk.size for chunk in own) for _, own in parts), initial=0))
    count = max(1, len(ends) - 1)
    if number > count:
        text = f"the last part of this object is number {count}"
        raise S3Error("InvalidPartNumber", text, PartNumberRequested=number, ActualPartCount=count)
    if count > 1 or "upload" in dict(stat.attributes):
        headers["x-amz-mp-parts-count"] = str(count)
    return (ends[number - 1], ends[number]) if stat.size else None


async def get_object_tagging(request: S3Request) -> None:
    """Answer that an object has no tags. The AWS CLI 2 asks before it copies in parts."""
    await find(request, request.head.bucket, request.head.key)
    await request.report("Tagging", group("TagSet"))
