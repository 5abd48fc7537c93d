"""Uploads in parts. All of an upload is in the file system, so any door can go on with it.

`/.s3/BUCKET/ID/about` has its key and headers as attributes, and `00001` beside it is the first part. Completing it
composes the object of its parts in one change. The object keeps the id, by which a repeated completion is known.
"""

from __future__ import annotations

import contextlib
import hashlib
import re
import secrets
import time
from collections.abc import AsyncIterator, Mapping
from xml.etree.ElementTree import Element

from ..client import FilesClient
from ..messages import PAGE_SIZE_MAX, NotFound
from ..operations import Part, Remove, Stat
from . import objects
from .buckets import limit_of, shown
from .documents import fields, group, moment
from .errors import S3Error
from .head import number_of, path_of, range_of
from .objects import etag_of
from .payload import CHECKSUMS, of_parts
from .request import Request

UPLOADS, ABOUT = "/.s3", "about"

PARTS_MAX = 10_000
PART_SIZE_MIN = 5 << 20

_ID = re.compile(r"[0-9a-f]{32}")


async def create_multipart_upload(request: Request) -> None:
    """Begin an upload. Its id begins with the time, so the uploads of one key are listed in order."""
    head, upload = request.head, f"{time.time_ns():016x}{secrets.token_hex(8)}"
    path_of(head.bucket, f"{head.key}/")  # refuses the key of a folder, too
    await objects.check_bucket(request, head.bucket)
    attributes = objects.attributes_of(head.headers) | {"key": head.key.encode()}
    await request.files.create(f"{UPLOADS}/{head.bucket}/{upload}/{ABOUT}", attributes=attributes, parents=True)
    await request.report("InitiateMultipartUploadResult", fields(Bucket=head.bucket, Key=head.key, UploadId=upload))


@contextlib.asynccontextmanager
async def _upload(request: Request) -> AsyncIterator[tuple[str, Stat]]:
    """Yield the folder of the request's upload, and its file `about`. Raises `S3Error`, also if it ends meanwhile."""
    head, upload = request.head, request.head.query["uploadId"]
    folder = f"{UPLOADS}/{head.bucket}/{upload}"
    with contextlib.suppress(NotFound):
        if _ID.fullmatch(upload) and _key_of(about := await request.files.stat(f"{folder}/{ABOUT}")) == head.key:
            yield folder, about
            return
    raise S3Error("NoSuchUpload", "there is no such upload: it was completed or aborted, or has expired")


def _key_of(about: Stat) -> str:
    return dict(about.attributes).get("key", b"").decode(errors="replace")


def _part_name(text: str) -> str:
    number = number_of(text.strip(), "partNumber")
    if not 1 <= number <= PARTS_MAX:
        raise S3Error("InvalidArgument", f"partNumber: expected 1 to {PARTS_MAX}, found {number}")
    return f"{number:05}"


async def upload_part(request: Request) -> None:
    """Store a part."""
    async with _upload(request) as (folder, _):
        await objects.store_body(request, f"{folder}/{_part_name(request.head.query['partNumber'])}", {})


async def upload_part_copy(request: Request) -> None:
    """Store a range of an object as a part."""
    name, wanted = _part_name(request.head.query["partNumber"]), request.head.headers.get(f"{objects.SOURCE}-range")
    async with _upload(request) as (folder, _), objects.source(request) as reader:
        part = (0, reader.stat.size) if wanted is None else range_of(wanted, reader.stat.size)
        if part is None or wanted not in (None, f"bytes={part[0]}-{part[1] - 1}"):
            raise S3Error(
                "InvalidArgument", f"expected bytes=FIRST-LAST within {reader.stat.size} bytes, found {wanted}"
            )
        result = await objects.store_copy(request, reader, part, f"{folder}/{name}", {})
    await request.report("CopyPartResult", result)


async def complete_multipart_upload(request: Request) -> None:
    """Make the object of its parts, unless this was done before."""
    head, upload = request.head, request.head.query["uploadId"]
    checksums = {name: head.headers.pop(name) for name in CHECKSUMS if name in head.headers}  # not of this body
    asked = await request.document("CompleteMultipartUpload")
    try:
        stat = await _compose(request, asked, checksums)
    except S3Error as error:
        try:
            stat = await objects.find(request, head.bucket, head.key)
        except S3Error:
            raise error from None
        if not _ID.fullmatch(upload) or ("upload", upload.encode()) not in stat.attributes:
            raise
    await _remove(request.files, f"{UPLOADS}/{head.bucket}/{upload}")
    about = fields(Location=head.path, Bucket=head.bucket, Key=head.key, ETag=etag_of(stat))
    await request.report("CompleteMultipartUploadResult", about)


async def _compose(request: Request, asked: Element, checksums: Mapping[str, str]) -> Stat:
    head = request.head
    async with _upload(request) as (folder, about):
        parts = _chosen(asked, {each.name: each async for each in request.files.list(folder)})
        for name, given in checksums.items():
            if given not in of_parts(name, [(dict(each.attributes).get(name, b""), each.size) for each in parts]):
                raise S3Error("BadDigest", f"{name} does not fit the checksums with which the parts were put")
        digests = bytes.fromhex("".join(etag_of(each)[1:33] for each in parts))
        etag = f'"{hashlib.md5(digests, usedforsecurity=False).hexdigest()}-{len(parts)}"'
        own = {"etag": etag.encode(), "upload": head.query["uploadId"].encode()}
        return await request.files.compose(
            [Part(f"{folder}/{each.name}", each.inode) for each in parts],
            path_of(head.bucket, head.key),
            attributes=objects.attributes_of(objects.kept_of(about)) | own,
            **await objects.conditions(request),
        )


def _chosen(asked: Element, there: Mapping[str, Stat]) -> list[Stat]:
    """Return the parts that a completion names. Raises `S3Error`."""
    parts: list[Stat] = []
    for each in asked.findall("Part"):
        name = _part_name(each.findtext("PartNumber", ""))
        if parts and name <= parts[-1].name:
            raise S3Error("InvalidPartOrder", f"part {int(name)} stands behind part {int(parts[-1].name)}")
        if name not in there or each.findtext("ETag", "").strip('" \n') != etag_of(there[name]).strip('"'):
            raise S3Error("InvalidPart", f"there is no part {int(name)} with this ETag")
        parts.append(there[name])
    if not parts:
        raise S3Error("MalformedXML", "expected at least one part")
    if any(each.size < PART_SIZE_MIN for each in parts[:-1]):
        raise S3Error("EntityTooSmall", f"each part but the last has at least {PART_SIZE_MIN} bytes")
    return parts


async def abort_multipart_upload(request: Request) -> None:
    """Remove an upload with its parts."""
    async with _upload(request) as (folder, _):
        await _remove(request.files, folder)
    await request.answer(204)


async def list_parts(request: Request) -> None:
    """List the parts of an upload."""
    head, limit = request.head, limit_of(request, "max-parts") or 1
    after = number_of(head.query.get("part-number-marker", "0"), "part-number-marker")
    async with _upload(request) as (folder, _):
        parts = [each async for each in request.files.list(folder) if each.name.isdecimal() and int(each.name) > after]
    listed = [
        group(
            "Part",
            fields(PartNumber=int(each.name), ETag=etag_of(each), Size=each.size, LastModified=moment(each.mtime_ns)),
        )
        for each in parts[:limit]
    ]
    last = int(parts[limit - 1].name) if len(parts) > limit else None
    about = fields(Bucket=head.bucket, Key=head.key, UploadId=head.query["uploadId"], MaxParts=limit)
    await request.report(
        "ListPartsResult", about, fields(IsTruncated=last is not None, NextPartNumberMarker=last), *listed
    )


async def list_multipart_uploads(request: Request) -> None:
    """List the uploads of a bucket, by key and age."""
    bucket, query, limit = request.head.bucket, request.head.query, limit_of(request, "max-uploads") or 1
    await objects.check_bucket(request, bucket)
    after = (query.get("key-marker", ""), query.get("upload-id-marker") or "z")
    found = []
    for each in await _entries(request.files, f"{UPLOADS}/{bucket}"):
        with contextlib.suppress(NotFound):  # it has just ended
            about = await request.files.stat(f"{UPLOADS}/{bucket}/{each.name}/{ABOUT}")
            if (_key_of(about), each.name) > after and _key_of(about).startswith(query.get("prefix", "")):
                found.append((_key_of(about), each.name, moment(about.mtime_ns)))
    page = [(shown(request, key), upload, began) for key, upload, began in sorted(found)[:limit]]
    await request.report(
        "ListMultipartUploadsResult",
        fields(
            Bucket=bucket, MaxUploads=limit, IsTruncated=len(found) > limit, EncodingType=query.get("encoding-type")
        ),
        *(fields(NextKeyMarker=key, NextUploadIdMarker=upload) for key, upload, _ in page[-1:]),
        *(group("Upload", fields(Key=key, UploadId=upload, Initiated=began)) for key, upload, began in page),
    )


async def expire(files: FilesClient, before_ns: int) -> int:
    """Remove the uploads that have got no part since then. Return their number."""
    count = 0
    for bucket in await _entries(files, UPLOADS):
        for upload in await _entries(files, f"{UPLOADS}/{bucket.name}"):
            if upload.mtime_ns < before_ns and _ID.fullmatch(upload.name):
                await _remove(files, f"{UPLOADS}/{bucket.name}/{upload.name}")
                count += 1
    return count


async def _entries(files: FilesClient, folder: str) -> list[Stat]:
    try:
        return [each async for each in files.list(folder)]
    except objects.ABSENT:
        return []


async def _remove(files: FilesClient, folder: str) -> None:
    """Remove the files of an upload. Its folders are implied, and go with them."""
    changes = [Remove(f"{folder}/{each.name}") for each in await _entries(files, folder)]
    for begin in range(0, len(changes), PAGE_SIZE_MAX):
        await files.change(changes[begin : begin + PAGE_SIZE_MAX])
