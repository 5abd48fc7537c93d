"""The calls on objects: put, get, head, copy and delete. An object is a file, and its headers are its attributes."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from email.utils import formatdate
from typing import Any

from ..client import Reader
from ..messages import READ_SIZE, AlreadyExists, IsAFolder, NotAFolder, NotFound, Replaced
from ..names import refusal
from ..operations import Denied, MakeFolder, RemoveKey, Stat
from .documents import fields, group, moment
from .errors import S3Error, error_of
from .head import is_wanted, matches, path_of, place_of, range_of
from .payload import CHECKSUMS, Payload
from .request import Request

KEPT = ("cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires")
META = "x-amz-meta-"
SOURCE = "x-amz-copy-source"

HEADERS_SIZE_MAX = 2_800
"""Bytes of an object's own headers. S3 allows 2 KiB of metadata; a key and checksums need the rest of 4 KiB."""

DELETES_MAX = 1_000
EMPTY = '"d41d8cd98f00b204e9800998ecf8427e"'
ABSENT = (NotFound, NotAFolder, IsAFolder)


# --- attributes
def attributes_of(headers: Mapping[str, str]) -> dict[str, bytes]:
    """Return the headers of a request that stay with its object. Raises `S3Error`."""
    kept = {name: value for name, value in headers.items() if name in KEPT or name.startswith(META)}
    codings = [each for each in kept.pop("content-encoding", "").split(",") if each.strip() not in ("", "aws-chunked")]
    if codings:
        kept["content-encoding"] = ",".join(codings).strip()
    if sum(len(name) + len(value) for name, value in kept.items()) > HEADERS_SIZE_MAX:
        raise S3Error("MetadataTooLarge", f"the headers of an object have at most {HEADERS_SIZE_MAX} bytes")
    return {name: value.encode("latin-1") for name, value in kept.items()}


def kept_of(stat: Stat) -> dict[str, str]:
    """Return the headers that stay with an object."""
    return {name: value.decode("latin-1") for name, value in stat.attributes if name in KEPT or name.startswith(META)}


def etag_of(stat: Stat) -> str:
    """Return the ETag. A file that came by another way has its inode, in a form that clients take for no MD5."""
    for name, value in stat.attributes:
        if name == "etag":
            return value.decode("latin-1")
    return EMPTY if stat.kind == "folder" else f'"{stat.inode:024x}{stat.checksum:08x}-1"'


def checksums_of(stat: Stat) -> dict[str, str]:
    """Return the checksums with which an object was put."""
    return {name: value.decode("latin-1") for name, value in stat.attributes if name in CHECKSUMS}


# --- finding
async def check_bucket(request: Request, bucket: str) -> None:
    """Raise `S3Error` unless a bucket exists."""
    with contextlib.suppress(NotFound):
        if (await request.files.stat(f"/{bucket}")).kind == "folder":
            return
    raise S3Error("NoSuchBucket", f"there is no bucket {bucket}")


async def _absent(request: Request, bucket: str, key: str) -> S3Error:
    await check_bucket(request, bucket)
    return S3Error("NoSuchKey", f"there is no key {key}")


async def find(request: Request, bucket: str, key: str) -> Stat:
    """Return the file of a key, or the folder that was made for it. Raises `S3Error`."""
    with contextlib.suppress(*ABSENT):
        stat = await request.files.stat(path_of(bucket, key))
        if (stat.kind == "folder") == key.endswith("/") and not stat.is_implied:
            return stat
    raise await _absent(request, bucket, key)


async def _open(request: Request, bucket: str, key: str, *, pin: bool = True) -> Reader:
    with contextlib.suppress(*ABSENT):
        if not key.endswith("/"):
            return await request.files.open(path_of(bucket, key), pin=pin)
    raise await _absent(request, bucket, key)


# --- reading
async def head_object(request: Request) -> None:
    """Answer with the headers of an object."""
    status, headers, begin, end = _answer_for(request, await find(request, request.head.bucket, request.head.key))
    await request.begin(status, headers, end - begin)
    await request.write(b"", is_last=True)


async def get_object(request: Request) -> None:
    """Answer with one version of an object. A short answer needs no pin, which would be two entries of the log."""
    bucket, key = request.head.bucket, request.head.key
    if key.endswith("/"):
        await head_object(request)
        return
    reader = await _open(request, bucket, key, pin=False)
    status, headers, begin, end = _answer_for(request, reader.stat)
    if end - begin <= READ_SIZE:
        with contextlib.suppress(Replaced):
            await request.answer(status, headers, await reader.read(begin, end - begin))
            return
    async with await _open(request, bucket, key) as reader:
        status, headers, begin, end = _answer_for(request, reader.stat)
        await request.begin(status, headers, end - begin)
        await reader.stream(begin, end, request.write)
        if request.is_connected:  # a client may go as soon as it has all
            await request.write(b"", is_last=True)


def _answer_for(request: Request, stat: Stat) -> tuple[int, dict[str, str], int, int]:
    """Return status and headers of a read, and where its bytes begin and end."""
    asked, etag, mtime_s = request.head.headers, etag_of(stat), stat.mtime_ns // 10**9
    marks = {"etag": etag, "last-modified": formatdate(mtime_s, usegmt=True)}
    if not is_wanted(asked, etag, mtime_s):
        return 304, marks, 0, 0
    kind = "application/x-directory" if stat.kind == "folder" else "binary/octet-stream"
    headers = {"content-type": kind, "accept-ranges": "bytes", **kept_of(stat), **marks}
    for name, value in request.head.query.items():
        if name.startswith("response-") and name[9:] in KEPT:
            headers[name[9:]] = value.encode().decode("latin-1")
    part = range_of(asked.get("range", ""), stat.size) if asked.get("if-range", etag) in marks.values() else None
    if part is not None:
        return 206, headers | {"content-range": f"bytes {part[0]}-{part[1] - 1}/{stat.size}"}, *part
    return 200, headers | (checksums_of(stat) if "x-amz-checksum-mode" in asked else {}), 0, stat.size


async def get_object_tagging(request: Request) -> None:
    """Answer that an object has no tags. The AWS CLI 2 asks before it copies in parts."""
    await find(request, request.head.bucket, request.head.key)
    await request.report("Tagging", group("TagSet"))


# --- writing
async def conditions(request: Request) -> dict[str, Any]:
    """Return the arguments by which a file appears as the request wants. The commit checks them, so races are safe."""
    head = request.head
    if head.headers.get("if-none-match", "*") != "*":
        raise S3Error("NotImplemented", "If-None-Match of a write is served only with *")
    found: dict[str, Any] = {"parents": f"/{head.bucket}", "replace": "if-none-match" not in head.headers}
    if "if-match" in head.headers:
        present = await find(request, head.bucket, head.key)
        if not matches(head.headers["if-match"], etag_of(present)):
            raise S3Error("PreconditionFailed", "the object has another ETag")
        found["expected"] = present.inode
    return found


async def _store(
    request: Request,
    pieces: AsyncGenerator[bytes, None],
    payload: Payload,
    path: str,
    attributes: dict[str, bytes],
    **how: Any,
) -> Stat:
    async def checked() -> AsyncGenerator[bytes, None]:
        async for piece in pieces:
            yield piece
        attributes.update({name: value.encode() for name, value in payload.end().items()})

    async with contextlib.aclosing(pieces), contextlib.aclosing(checked()) as source:
        try:
            return await request.files.put(source, path, size=payload.size, attributes=attributes, **how)
        except NotFound:
            if "expected" in how:
                raise await _absent(request, request.head.bucket, request.head.key) from None
            raise


async def store_body(request: Request, path: str, attributes: dict[str, bytes], **how: Any) -> None:
    """Store the body of a request, and answer. It appears only if it is all that the client has announced."""
    if request.head.headers.keys().isdisjoint(("content-length", "transfer-encoding")):
        raise S3Error("MissingContentLength", "a put needs Content-Length, or a chunked body")
    payload = Payload(request.head.headers, request.chain)
    stat = await _store(request, request.content(payload), payload, path, attributes, **how)
    await request.answer(200, {"etag": etag_of(stat), **checksums_of(stat)})


async def put_object(request: Request) -> None:
    """Store an object, or make the folder of a key that ends with a slash."""
    head = request.head
    if not head.key.endswith("/"):
        await store_body(
            request, path_of(head.bucket, head.key), attributes_of(head.headers), **await conditions(request)
        )
        return
    await _make_folder(request, len(await request.whole()))
    await request.answer(200, {"etag": EMPTY})


async def _make_folder(request: Request, size: int) -> None:
    path, how = path_of(request.head.bucket, request.head.key), await conditions(request)
    if size:
        raise S3Error("InvalidArgument", "keys are paths here: one that ends with a slash is a folder, without content")
    await check_bucket(request, request.head.bucket)
    there, made = await request.files.change([MakeFolder(path, parents=True, is_implied=True), MakeFolder(path)])
    if isinstance(there, Denied):
        raise NotAFolder(there.text)
    if isinstance(made, Denied) and not how["replace"]:
        raise AlreadyExists(made.text)


def _source_of(request: Request) -> tuple[str, str]:
    written, _, version = request.head.headers[SOURCE].partition("?")
    if version:
        raise S3Error("NotImplemented", "versions of objects are not served here")
    bucket, key = place_of(written.encode("latin-1").decode(errors="replace"))
    request.access.check("read", bucket, key)
    return bucket, key


@contextlib.asynccontextmanager
async def source(request: Request) -> AsyncIterator[Reader]:
    """Open the source of a copy, if the client may read it and its conditions hold."""
    async with await _open(request, *_source_of(request)) as reader:
        if not is_wanted(request.head.headers, etag_of(reader.stat), reader.stat.mtime_ns // 10**9, f"{SOURCE}-"):
            raise S3Error("PreconditionFailed", "the source is not the one that the request names")
        yield reader


async def store_copy(
    request: Request, reader: Reader, part: tuple[int, int], path: str, attributes: dict[str, bytes], **how: Any
) -> str:
    """Store a part of another file. Return the fields of the answer."""
    begin, end = part
    payload = Payload({"content-length": str(end - begin)}, None)

    async def pieces() -> AsyncGenerator[bytes, None]:
        for offset in range(begin, end, READ_SIZE):
            piece = payload.content(await reader.read(offset, min(READ_SIZE, end - offset)))
            await asyncio.to_thread(payload.add, piece)
            yield piece

    stat = await _store(request, pieces(), payload, path, attributes, **how)
    return fields(ETag=etag_of(stat), LastModified=moment(stat.mtime_ns))


async def copy_object(request: Request) -> None:
    """Copy an object, with its own headers or with those of the request."""
    head = request.head
    if head.key.endswith("/"):
        stat = await find(request, *_source_of(request))
        await _make_folder(request, stat.size)
        await request.report("CopyObjectResult", fields(ETag=EMPTY, LastModified=moment(stat.mtime_ns)))
        return
    path, how = path_of(head.bucket, head.key), await conditions(request)
    async with source(request) as reader:
        is_replaced = head.headers.get("x-amz-metadata-directive") == "REPLACE"
        attributes = attributes_of(head.headers if is_replaced else kept_of(reader.stat))
        result = await store_copy(request, reader, (0, reader.stat.size), path, attributes, **how)
    await request.report("CopyObjectResult", result)


# --- deleting
async def _delete(request: Request, keys: list[str]) -> dict[str, S3Error]:
    """Remove keys in one entry of the log. Return the errors; a key that is not there has none."""
    bucket = request.head.bucket
    changes, errors = {}, {}
    for key in keys:
        try:
            request.access.check("write", bucket, key)
            changes[key] = RemoveKey(path_of(bucket, key), key.endswith("/"))
        except S3Error as error:
            errors[key] = error
    outcomes = await request.files.change(list(changes.values())) if changes else []
    refused = {key: refusal(each) for key, each in zip(changes, outcomes, strict=True) if isinstance(each, Denied)}
    if refused:
        await check_bucket(request, bucket)
    return errors | {key: error_of(each) for key, each in refused.items() if not isinstance(each, ABSENT)}


async def delete_object(request: Request) -> None:
    """Remove an object."""
    if "if-match" in request.head.headers:
        raise S3Error("NotImplemented", "If-Match of a delete is not served here")
    for error in (await _delete(request, [request.head.key])).values():
        raise error
    await request.answer(204)


async def delete_objects(request: Request) -> None:
    """Remove up to a thousand objects."""
    asked = await request.document("Delete")
    keys = [each.findtext("Key", "") for each in asked.findall("Object")]
    if not 0 < len(keys) <= DELETES_MAX:
        raise S3Error("MalformedXML", f"expected 1 to {DELETES_MAX} objects, found {len(keys)}")
    if other := [
        each.tag for each in asked.findall("Object/*") if each.tag != "Key" and each.text not in (None, "null")
    ]:
        raise S3Error("NotImplemented", f"{other[0]} of a delete is not served here")
    errors = await _delete(request, keys)
    done = [] if asked.findtext("Quiet") == "true" else [key for key in keys if key not in errors]
    await request.report(
        "DeleteResult",
        *(group("Deleted", fields(Key=key)) for key in done),
        *(group("Error", fields(Key=key, Code=error.code, Message=str(error))) for key, error in errors.items()),
    )
