"""The S3 call `CopyObject`, and the parts of it that `UploadPartCopy` shares.

A copied object shares the content of its source. The bytes of a copied part flow through the gateway.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Mapping
from typing import Any
from urllib.parse import parse_qsl

from ..clients.client import Reader
from ..clients.plans import StoredSide
from ..clients.trees import mode_of
from ..messages import READ_SIZE, NotFound, NotUpgraded, OtherVersion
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
    compute_checksums,
    conditions,
    etag_of,
    find,
    make_folder,
    no_such_key,
    open_key,
    store,
    stored_headers,
)
from .payload import Payload
from .request import S3Request


def _source_of(request: S3Request) -> tuple[str, str]:
    """Return the bucket and key in `x-amz-copy-source`. Raises `S3Error` unless the client may read that object."""
    written, _, query = request.head.headers[SOURCE].partition("?")
    for name, value in parse_qsl(query, keep_blank_values=True):
        if name != "versionId":
            raise bad_argument(
                SOURCE,
                f"?{query}",
                "only ?versionId=... after the object key (write a '?' in the key itself as %3F)",
            )
        check_version(value)
    bucket, key = place_of(written.encode("latin-1").decode(errors="replace"))
    if not key:
        raise bad_argument(SOURCE, written, "BUCKET/KEY")
    request.access.check("read", bucket, key)
    return bucket, key


@contextlib.asynccontextmanager
async def source(request: S3Request) -> AsyncIterator[tuple[Stat, Reader | None]]:
    """Open the source object of a copy, and give the block its `Stat` and a reader. A folder has no reader.

    Raises `S3Error` if the client may not read the source, or if a condition on the source fails.
    """
    bucket, key = _source_of(request)
    await request.check_links("read", bucket, key)
    async with contextlib.AsyncExitStack() as stack:
        reader = None if key.endswith("/") else await stack.enter_async_context(await open_key(request, bucket, key))
        stat = await find(request, bucket, key) if reader is None else reader.stat
        if not is_wanted(request.head.headers, etag_of(stat), stat.mtime_ns // 10**9, f"{SOURCE}-"):
            condition = "If-None-Match" if f"{SOURCE}-if-none-match" in request.head.headers else "If-Modified-Since"
            text = "the source does not meet the conditions of the request"
            raise S3Error("PreconditionFailed", text, Condition=f"{SOURCE}-{condition}")
        yield stat, reader


async def store_copy(
    request: S3Request,
    reader: Reader | None,
    part: tuple[int, int],
    path: str,
    attributes: dict[str, bytes],
    also: Iterable[str] = (),
    **options: Any,
) -> Stat:
    """Put the byte range `part` of an open file as the file `path`. `also` names the checksums to compute."""
    begin, end = part
    payload = Payload({"content-length": str(end - begin)}, None, also)

    async def pieces() -> AsyncGenerator[bytes, None]:
        for offset in range(begin, end, READ_SIZE):
            assert reader is not None, "only a folder has no reader, and a folder has no bytes"
            piece = payload.content(await reader.read(offset, min(READ_SIZE, end - offset)))
            await asyncio.to_thread(payload.add, piece)
            yield piece

    return await store(request, pieces(), payload, path, attributes, **options)


def copy_result(stat: Stat) -> str:
    """Return the XML elements with the ETag, the time and the checksums of an object or part."""
    return fields(ETag=etag_of(stat), LastModified=moment(stat.mtime_ns)) + checksums.as_fields(checksums_of(stat))


async def copy_object(request: S3Request) -> None:
    """Serve `CopyObject`. The copy keeps the source's headers and checksum, unless the request gives others."""
    head = request.head
    check_new_key(head.key)
    path = path_of(head.bucket, head.key)
    replaces_headers = _replaces_headers(head.headers)
    await request.refuse_body()
    algorithm = head.headers.get(checksums.ALGORITHM)
    wanted = [checksums.header_of(algorithm)] if algorithm else []
    is_itself = _source_of(request) == (head.bucket, head.key)
    async with source(request) as (found, reader):
        if is_itself and not (replaces_headers or wanted or STORAGE_CLASS in head.headers):
            text = "a copy of an object onto itself must change its metadata, its storage class or its checksum"
            raise S3Error("InvalidRequest", f"{text}; to change the metadata, send x-amz-metadata-directive: REPLACE")
        kind = {STORAGE_CLASS: head.headers.get(STORAGE_CLASS, STANDARD)}  # a copy does not inherit the class
        attributes = attributes_of(head.headers if replaces_headers else stored_headers(found) | kind)
        if head.key.endswith("/"):
            await make_folder(request, found.size, attributes)
            stat = await find(request, head.bucket, head.key)
        elif is_itself and reader is not None:
            stat = await _replace_attributes(request, reader, attributes, wanted)
        else:
            await _refuse_same_file(request, path, found)
            stat = await _copy(request, found, reader, attributes, wanted)
    await request.report(
        "CopyObjectResult", copy_result(stat), fields(ChecksumType=checksums.type_of(checksums_of(stat)))
    )


async def _copy(
    request: S3Request, found: Stat, reader: Reader | None, attributes: dict[str, bytes], wanted: list[str]
) -> Stat:
    """Make the request's key a copy of the open source, which shares the source's content if possible."""
    path = path_of(request.head.bucket, request.head.key)
    options = await conditions(request)
    if reader is not None:
        original = Part(path_of(*_source_of(request)), found.inode)
        attributes_of_copy = attributes | await _attributes_of_content(reader, wanted)
        # The source may have been replaced since it was opened. Then only the reader still has the bytes.
        with contextlib.suppress(NotUpgraded, OtherVersion, NotFound):
            mode = await mode_of(request.files, path)
            return await request.files.copy(original, path, mode=mode, attributes=attributes_of_copy, **options)
    also = wanted or checksums_of(found)
    return await store_copy(request, reader, (0, found.size), path, attributes, also, **options)


async def _attributes_of_content(reader: Reader, wanted: list[str]) -> dict[str, bytes]:
    """Return the ETag and the checksums that an object with the same content gets. `wanted` replaces the checksums."""
    stored = checksums_of(reader.stat)
    is_known = all(name in stored and "-" not in stored[name] for name in wanted)  # '-' marks a checksum of parts
    if not is_known:
        stored = await compute_checksums(reader, wanted)
    own = {name: value for name, value in reader.stat.attributes if name in ("etag", "upload")}
    return own | {name: stored[name].encode("latin-1") for name in wanted or stored}


async def _refuse_same_file(request: S3Request, path: str, found: Stat) -> None:
    """Refuse a copy to a key that is the source, through a link. A client's move would then delete the only file."""
    with contextlib.suppress(*ABSENT):
        if (await request.files.stat(path)).inode != found.inode:
            return
        side = StoredSide(request.files)  # two hard links are two keys, and each may go without the other
        if found.links == 1 or await side.place(path, True) == await side.place(path_of(*_source_of(request)), True):
            raise S3Error(
                "InvalidRequest",
                "cannot copy an object onto itself: because of a link in the file system, the source key and the "
                "target key refer to the same file",
            )


def _replaces_headers(headers: Mapping[str, str]) -> bool:
    """Return whether a copy gets the request's headers, not the source's. Raises `S3Error` for invalid directives."""
    for name in ("x-amz-metadata-directive", "x-amz-tagging-directive"):
        if headers.get(name, "") not in ("", "COPY", "REPLACE"):
            raise bad_argument(name, headers[name], "COPY or REPLACE")
    if f"{SOURCE}-range" in headers:
        raise bad_argument(
            f"{SOURCE}-range",
            headers[f"{SOURCE}-range"],
            "this header only in an UploadPartCopy request (CopyObject always copies the whole object)",
        )
    return headers.get("x-amz-metadata-directive") == "REPLACE"


async def _replace_attributes(
    request: S3Request, reader: Reader, attributes: dict[str, bytes], wanted: list[str]
) -> Stat:
    """Copy an object onto itself, with new attributes. The bytes stay in place, so this needs no free space."""
    stat = reader.stat
    path = path_of(request.head.bucket, request.head.key)
    options = await conditions(request)
    own = await _attributes_of_content(reader, wanted)
    try:
        return await request.files.compose([Part(path, stat.inode)], path, attributes=attributes | own, **options)
    except NotFound:
        raise await no_such_key(request, request.head.bucket, request.head.key) from None
