"""The S3 calls that read an object, `GetObject` and `HeadObject`, with conditions, ranges and parts."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Sequence
from email.utils import formatdate
from functools import lru_cache

import msgspec

from ..clients.reader import Reader
from ..messages import READ_SIZE, Replaced, inode_of
from ..operations import Chunk, Stat
from . import checksums, folderkeys
from .documents import group
from .errors import S3Error
from .head import is_wanted, range_of
from .objects import STORED_HEADERS, checksums_of, etag_of, find, open_key, part_number, stored_headers
from .request import S3Request


class _ReadAnswer(msgspec.Struct):
    """The status and headers of the answer to a read, and the range of the object's bytes in its body."""

    status: int
    headers: dict[str, str]
    begin: int
    end: int


async def head_object(request: S3Request) -> None:
    """Serve `HeadObject`: answer with the headers that a get would have, and no body."""
    head = request.head
    if "partNumber" in head.query and not head.key.endswith("/"):
        reader = await open_key(request, head.bucket, head.key, pin=False)  # only the chunks tell the parts
        answer = _answer_for(request, reader.stat, _whole_chunks(reader))
    else:
        answer = _answer_for(request, await find(request, head.bucket, head.key), ())
    await request.begin(answer.status, answer.headers, answer.end - answer.begin)
    await request.write(b"", is_last=True)


async def get_object(request: S3Request) -> None:
    """Serve `GetObject`: answer with one version of an object, or with a range or a part of it."""
    bucket = request.head.bucket
    key = request.head.key
    if key.endswith("/"):
        await head_object(request)
        return
    # A pin costs two entries of the log. A short answer needs none: it is read whole before anything is sent.
    reader = await open_key(request, bucket, key, pin=False)
    answer = _answer_for(request, reader.stat, _whole_chunks(reader))
    size = answer.end - answer.begin
    if size <= READ_SIZE:
        with contextlib.suppress(Replaced):
            await request.answer(answer.status, answer.headers, await reader.read(answer.begin, size))
            return
    async with await open_key(request, bucket, key) as reader:
        answer = _answer_for(request, reader.stat, _whole_chunks(reader))
        await request.begin(answer.status, answer.headers, answer.end - answer.begin)
        await reader.stream(answer.begin, answer.end, request.write)
        if request.is_connected:  # a client may disconnect as soon as it has all bytes
            await request.write(b"", is_last=True)


def _whole_chunks(reader: Reader) -> Sequence[Chunk]:
    """Return the chunks from which an object's parts can be told. A file that was written in place has none."""
    return () if reader.ranges else reader.chunks


def _answer_for(request: S3Request, stat: Stat, chunks: Sequence[Chunk]) -> _ReadAnswer:
    """Apply the conditions, the range and the part number of a request to one version of an object."""
    asked = request.head.headers
    query = request.head.query
    etag = etag_of(stat)
    mtime_s = stat.mtime_ns // 10**9
    kind = folderkeys.CONTENT_TYPE if stat.kind == "folder" else "binary/octet-stream"
    validators = {"etag": etag, "last-modified": _http_date(mtime_s)}
    headers = {"content-type": kind, "accept-ranges": "bytes", **stored_headers(stat), **validators}
    for name, value in query.items():
        overridden = name.removeprefix("response-")
        if name.startswith("response-") and overridden in STORED_HEADERS:
            headers[overridden] = value.encode().decode("latin-1")
    if not is_wanted(asked, etag, mtime_s):
        # RFC 9110 15.4.5: a 304 has the headers for caches that a 200 would have.
        for_caches = {name: headers[name] for name in (*validators, "cache-control", "expires") if name in headers}
        return _ReadAnswer(304, for_caches, 0, 0)
    part = None
    if "partNumber" in query:
        part = _range_of_part(request, stat, chunks, headers)
    elif "range" in asked and asked.get("if-range", etag) in validators.values():
        part = range_of(asked["range"], stat.size)
    if part in (None, (0, stat.size)) and "x-amz-checksum-mode" in asked:
        headers |= checksums.as_headers(checksums_of(stat))
    if part is None:
        return _ReadAnswer(200, headers, 0, stat.size)
    begin, end = part
    headers["content-range"] = f"bytes {begin}-{end - 1}/{stat.size}"
    return _ReadAnswer(206, headers, begin, end)


@lru_cache(1024)
def _http_date(time_s: int) -> str:
    return formatdate(time_s, usegmt=True)


def _range_of_part(
    request: S3Request, stat: Stat, chunks: Sequence[Chunk], headers: dict[str, str]
) -> tuple[int, int] | None:
    """Return the start and end of the part `partNumber`, or None for an empty object. Add the count to `headers`.

    Each part of a composed file keeps its own inode, which the ids of its chunks contain. A file without an ETag of
    S3 is a single part, since joins may change its chunks between two requests.
    """
    number = part_number(request.head.query["partNumber"])
    if "range" in request.head.headers:
        raise S3Error("InvalidRequest", "a read may have Range or partNumber, but not both")
    sizes = [stat.size]
    if chunks and "etag" in dict(stat.attributes):
        parts = itertools.groupby(chunks, lambda chunk: inode_of(chunk.chunk))
        sizes = [sum(chunk.size for chunk in own) for _, own in parts]
    ends = list(itertools.accumulate(sizes, initial=0))
    count = len(sizes)
    if number > count:
        text = f"the requested part does not exist: the last part of this object is number {count}"
        raise S3Error("InvalidPartNumber", text, PartNumberRequested=number, ActualPartCount=count)
    if count > 1 or "upload" in dict(stat.attributes):
        headers["x-amz-mp-parts-count"] = str(count)
    return (ends[number - 1], ends[number]) if stat.size else None


async def get_object_tagging(request: S3Request) -> None:
    """Serve `GetObjectTagging`: answer that the object has no tags. The AWS CLI 2 asks before it copies in parts."""
    await find(request, request.head.bucket, request.head.key)
    await request.report("Tagging", group("TagSet"))
