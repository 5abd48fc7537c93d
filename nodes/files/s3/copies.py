"""The calls that copy an object, or a part of one."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Mapping
from typing import Any
from urllib.parse import parse_qsl

from ..clients.client import Reader
from ..messages import READ_SIZE, NotFound, OtherVersion
from ..operations import Part, Stat
from . import checksums
from .documents import fields, moment
from .errors import S3Error, bad_argument
from .head import check_new_key, check_version, is_wanted, path_of, place_of
from .objects import (
    ABSENT,
    SOURCE,
    STANDARD,
    STORAGE_CLASS,
    attributes_of,
    checksums_of,
    computed,
    conditions,
    etag_of,
    find,
    kept_of,
    make_folder,
    open_key,
    store,
)
from .payload import Payload
from .request import S3Request


def _source_of(request: S3Request) -> tuple[str, str]:
    written, _, query = request.head.headers[SOURCE].partition("?")
    for name, value in parse_qsl(query, keep_blank_values=True):
        if name != "versionId":
            raise bad_argument(SOURCE, f"?{query}", "a key in which ? is written as %3F")
        check_version(value)
    bucket, key = place_of(written.encode("latin-1").decode(errors="replace"))
    if not key:
        raise bad_argument(SOURCE, written, "BUCKET/KEY")
    request.access.check("read", bucket, key)
    return bucket, key


@contextlib.asynccontextmanager
async def source(request: S3Request) -> AsyncIterator[tuple[Stat, Reader | None]]:
    """Open the source of a copy, if the client may read it and its conditions hold. A folder has no reader."""
    bucket, key = _source_of(request)
    async with contextlib.AsyncExitStack() as stack:
        reader = None if key.endswith("/") else await stack.enter_async_context(await open_key(request, bucket, key))
        stat = await find(request, bucket, key) if reader is None else reader.stat
        if not is_wanted(request.head.headers, etag_of(stat), stat.mtime_ns // 10**9, f"{SOURCE}-"):
            condition = "If-None-Match" if f"{SOURCE}-if-none-match" in request.head.headers else "If-Modified-Since"
            text = "the source is not the one that the request names"
            raise S3Error("PreconditionFailed", text, Condition=f"{SOURCE}-{condition}")
        yield stat, reader


async def store_copy(
    request: S3Request,
    reader: Reader | None,
    part: tuple[int, int],
    path: str,
    attributes: dict[str, bytes],
    also: Iterable[str] = (),
    **how: Any,
) -> Stat:
    """Store a part of another file. `also`: checksums to compute."""
    begin, end = part
    payload = Payload({"content-length": str(end - begin)}, None, also)

    async def pieces() -> AsyncGenerator[bytes, None]:
        for offset in range(begin, end, READ_SIZE):
            assert reader is not None, "only a folder has none, and it has no content"
            piece = payload.content(await reader.read(offset, min(READ_SIZE, end - offset)))
            await asyncio.to_thread(payload.add, piece)
            yield piece

    return await store(request, pieces(), payload, path, attributes, **how)


def copy_result(stat: Stat) -> str:
    """Return the elements that describe a new object or part."""
    return fields(ETag=etag_of(stat), LastModified=moment(stat.mtime_ns)) + checksums.as_fields(checksums_of(stat))


async def copy_object(request: S3Request) -> None:
    """Copy an object, with its own headers or with those of the request, and with its checksum or another one."""
    head = request.head
    check_new_key(head.key)
    path, is_replaced = path_of(head.bucket, head.key), _is_replaced(head.headers)
    await request.refuse_body()
    wanted = [checksums.header_of(head.headers[checksums.ALGORITHM])] if head.headers.get(checksums.ALGORITHM) else []
    is_itself = _source_of(request) == (head.bucket, head.key)
    async with source(request) as (found, reader):
        if is_itself and not (is_replaced or wanted or STORAGE_CLASS in head.headers):
            text = "a copy of an object onto itself must change its metadata, its storage class or its checksum"
            raise S3Error("InvalidRequest", f"{text}; see x-amz-metadata-directive: REPLACE")
        kind = {STORAGE_CLASS: head.headers.get(STORAGE_CLASS, STANDARD)}  # a copy does not inherit it
        attributes = attributes_of(head.headers if is_replaced else kept_of(found) | kind)
        if head.key.endswith("/"):
            await make_folder(request, found.size, attributes)
            stat = await find(request, head.bucket, head.key)
        elif is_itself and reader is not None:
            stat = await _redescribe(request, reader, attributes, wanted)
        else:
            await _refuse_same_file(request, path, found)
            also, how = wanted or checksums_of(found), await conditions(request)
            stat = await store_copy(request, reader, (0, found.size), path, attributes, also, **how)
    await request.report(
        "CopyObjectResult", copy_result(stat), fields(ChecksumType=checksums.type_of(checksums_of(stat)))
    )


async def _refuse_same_file(request: S3Request, path: str, found: Stat) -> None:
    """Refuse a copy to another key of the same file. A client that moves would then delete the only content."""
    with contextlib.suppress(*ABSENT):
        if (await request.files.stat(path)).inode == found.inode:
            raise S3Error("InvalidRequest", "the source and the target are the same file, by way of a link")


def _is_replaced(headers: Mapping[str, str]) -> bool:
    """Return whether a copy gets the headers of its request. Raises `S3Error` for headers that a copy cannot have."""
    for name in ("x-amz-metadata-directive", "x-amz-tagging-directive"):
        if headers.get(name, "") not in ("", "COPY", "REPLACE"):
            raise bad_argument(name, headers[name], "COPY or REPLACE")
    if f"{SOURCE}-range" in headers:
        raise bad_argument(f"{SOURCE}-range", headers[f"{SOURCE}-range"], "it only with UploadPartCopy")
    return headers.get("x-amz-metadata-directive") == "REPLACE"


async def _redescribe(request: S3Request, reader: Reader, attributes: dict[str, bytes], wanted: list[str]) -> Stat:
    """Copy an object onto itself. Its bytes stay where they are, so this needs no free space."""
    stat, path, how = reader.stat, path_of(request.head.bucket, request.head.key), await conditions(request)
    summed = await computed(reader, wanted) if wanted else checksums_of(stat)
    own = {name: value for name, value in stat.attributes if name in ("etag", "upload")}
    own |= {name: value.encode("latin-1") for name, value in summed.items()}
    try:
        return await request.files.compose([Part(path, stat.inode)], path, attributes=attributes | own, **how)
    except (OtherVersion, NotFound):
        raise S3Error("ConditionalRequestConflict", "the object was replaced or deleted during the copy") from None
