"""S3 objects as files, the helpers that the calls on objects share, and the call `PutObject`.

An object is a file. Its headers, its ETag and its checksums are the file's attributes, so they appear in the same
commit as the content. A key that ends with a slash is a folder (`folderkeys`).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Iterable, Mapping
from typing import Any

from zactor.errors import Failure

from ..clients.client import Reader
from ..messages import AlreadyExists, IsAFolder, NotAFolder, NotFound, OtherVersion
from ..operations import Denied, MakeFolder, Stat
from . import checksums, folderkeys
from .checksums import CHECKSUMS
from .errors import S3Error, bad_argument, error_of
from .head import check_new_key, folder_of, is_header, matches, number_of, path_of
from .payload import Payload
from .request import S3Request

STORED_HEADERS = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
)
"""The standard headers of a put that are stored with the object, and returned by a get."""
META = "x-amz-meta-"
SOURCE = "x-amz-copy-source"

STORAGE_CLASS = "x-amz-storage-class"
STANDARD = "STANDARD"
STORAGE_CLASSES = (
    *(STANDARD, "REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING"),
    *("GLACIER", "GLACIER_IR", "DEEP_ARCHIVE"),
)
"""The storage classes of general purpose buckets. Here a class is only a label: all objects are stored alike."""

_STORED_NAMES = frozenset((*STORED_HEADERS, STORAGE_CLASS))

HEADERS_SIZE_MAX = 2_800
"""The most bytes of an object's stored headers. S3 allows 2 KiB; a key and checksums need the rest of the 4 KiB."""

PARTS_MAX = 10_000
DELETES_MAX = 1_000
NO_CONTENT = "a key that ends with a slash is a folder here, so it cannot have content"
EMPTY_ETAG = '"d41d8cd98f00b204e9800998ecf8427e"'
ABSENT = (NotFound, NotAFolder, IsAFolder)
"""The refusals of the file system which mean that a key has no object."""


# --- attributes
def attributes_of(headers: Mapping[str, str]) -> dict[str, bytes]:
    """Return the request headers that are stored with an object, as attributes of its file. Raises `S3Error`."""
    kept = {name: value for name, value in headers.items() if name in _STORED_NAMES or name.startswith(META)}
    kind = kept.pop(STORAGE_CLASS, "")
    if kind not in ("", STANDARD):
        if kind not in STORAGE_CLASSES:
            text = f"expected one of {', '.join(STORAGE_CLASSES)}"
            raise S3Error("InvalidStorageClass", text, StorageClassRequested=kind[:50])
        kept[STORAGE_CLASS] = kind
    given = kept.pop("content-encoding", "").split(",")
    codings = [each for each in given if each.strip() not in ("", "aws-chunked")]
    if codings:
        kept["content-encoding"] = ",".join(codings).strip()
    size = 0
    for name, value in kept.items():
        if not is_header(name, value):  # only a presigned address can carry such a header
            raise bad_argument(name, value, "only characters that are allowed in an HTTP header")
        size += len(name) + len(value)
    if size > HEADERS_SIZE_MAX:
        text = f"the headers of an object may have at most {HEADERS_SIZE_MAX} bytes"
        raise S3Error("MetadataTooLarge", text, Size=size, MaxSizeAllowed=HEADERS_SIZE_MAX)
    return {name: value.encode("latin-1") for name, value in kept.items()}


def stored_headers(stat: Stat) -> dict[str, str]:
    """Return the headers that were stored with an object, such as `content-type` and `x-amz-meta-*`."""
    return {
        name: value.decode("latin-1")
        for name, value in stat.attributes
        if name in _STORED_NAMES or name.startswith(META)
    }


def etag_of(stat: Stat) -> str:
    """Return an object's ETag. A file that S3 did not put gets one from its inode, with `-1`: it is then no MD5."""
    for name, value in stat.attributes:
        if name == "etag":
            return value.decode("latin-1")
    return EMPTY_ETAG if stat.kind == "folder" else f'"{stat.inode:024x}{stat.checksum:08x}-1"'


def checksums_of(stat: Stat) -> dict[str, str]:
    """Return the checksums that were stored with an object, by the names of their headers."""
    return {name: value.decode("latin-1") for name, value in stat.attributes if name in CHECKSUMS}


# --- finding
async def check_bucket(request: S3Request, bucket: str) -> Stat:
    """Return the `Stat` of a bucket's folder. Raises `NoSuchBucket`."""
    with contextlib.suppress(NotFound):
        if (stat := await request.files.stat(folder_of(bucket))).kind == "folder":
            return stat
    raise S3Error("NoSuchBucket", f"there is no bucket {bucket}", BucketName=bucket)


async def no_such_key(request: S3Request, bucket: str, key: str) -> S3Error:
    """Return the `NoSuchKey` error for a missing key. Raises `NoSuchBucket` if the bucket is missing, too."""
    await check_bucket(request, bucket)
    return S3Error("NoSuchKey", f"there is no key {key}", Key=key)


async def find(request: S3Request, bucket: str, key: str) -> Stat:
    """Return the `Stat` of an object: a file, or for a key with a slash at its end a folder. Raises `S3Error`.

    An implied folder is no object: it exists only because of the files in it.
    """
    path = path_of(bucket, key)
    with contextlib.suppress(*ABSENT):
        stat = await request.files.stat(path)
        is_folder = stat.kind == "folder"
        if is_folder == key.endswith("/") and not stat.is_implied:
            return await folderkeys.with_headers(request.files, path, stat) if is_folder else stat
    raise await no_such_key(request, bucket, key)


async def open_key(request: S3Request, bucket: str, key: str, *, pin: bool = True) -> Reader:
    """Open the file of an object for reading. Raises `NoSuchKey` or `NoSuchBucket`."""
    with contextlib.suppress(*ABSENT):
        if not key.endswith("/"):
            return await request.files.open(path_of(bucket, key), pin=pin)
    raise await no_such_key(request, bucket, key)


def part_number(text: str) -> int:
    """Parse the number of a part, from 1 to `PARTS_MAX`. Raises `S3Error`."""
    number = number_of(text, "partNumber")
    if not 1 <= number <= PARTS_MAX:
        raise bad_argument("partNumber", text, f"1 to {PARTS_MAX}")
    return number


async def compute_checksums(reader: Reader, names: Iterable[str]) -> dict[str, str]:
    """Read a whole file, and return the checksums with these header names, in Base64."""
    hashers = {name: checksums.new_hasher(name) for name in names}

    async def take(piece: bytes) -> None:
        for each in hashers.values():
            await asyncio.to_thread(each.update, piece)

    await reader.stream(0, reader.stat.size, take)
    return {name: checksums.text_of(each) for name, each in hashers.items()}


# --- writing
async def conditions(request: S3Request) -> dict[str, Any]:
    """Translate the conditions of a write into arguments of `FilesClient.put`. Raises `S3Error`.

    The metadata server checks those arguments at the commit, so a concurrent write cannot slip in between.
    """
    head = request.head
    if head.headers.get("if-none-match", "*") != "*":
        raise S3Error(
            "NotImplemented",
            "in a request that writes an object, the header If-None-Match must have the value '*'",
            Header="If-None-Match",
        )
    refuse_conditions(request, "if-unmodified-since")
    found: dict[str, Any] = {"parents": folder_of(head.bucket), "replace": "if-none-match" not in head.headers}
    if "if-match" in head.headers:
        found["expected"] = (await find_matching(request, head.key, head.headers["if-match"])).inode
    return found


def refuse_conditions(request: S3Request, *names: str) -> None:
    """Raise `NotImplemented` if the request has one of these conditional headers, which its call would ignore."""
    for name in names:
        if name in request.head.headers:
            raise S3Error(
                "NotImplemented", f"{name.title()} is not supported for this call; use If-Match", Header=name.title()
            )


async def find_matching(request: S3Request, key: str, tags: str) -> Stat:
    """Return the `Stat` of an object whose ETag is among `tags`. Raises `PreconditionFailed` or `NoSuchKey`."""
    present = await find(request, request.head.bucket, key)
    if not matches(tags, etag_of(present)):
        raise S3Error("PreconditionFailed", "the object's ETag does not match", Condition="If-Match")
    return present


async def error_of_write(request: S3Request, failure: Failure, key: str, tags: str | None) -> S3Error:
    """Translate the failure of a write whose `If-Match` has `tags`. Only a false condition of the client gives 412.

    The gateway pins versions, also for purposes of its own, and another version may have the same ETag.
    """
    if isinstance(failure, OtherVersion):
        is_race = False
        with contextlib.suppress(S3Error, Failure):
            is_race = tags is None or bool(await find_matching(request, key, tags))
    else:
        is_race = isinstance(failure, AlreadyExists) and "if-none-match" not in request.head.headers
    return (
        S3Error("SlowDown", f"another request came in between, so try again: {failure}")
        if is_race
        else error_of(failure)
    )


async def store(
    request: S3Request,
    pieces: AsyncGenerator[bytes, None],
    payload: Payload,
    path: str,
    attributes: dict[str, bytes],
    **options: Any,
) -> Stat:
    """Put `pieces` as a file, with the ETag and checksums of `payload` added to `attributes`. Return the file's `Stat`.

    If the bytes differ from the announced size or checksums, `S3Error` is raised, and no file appears.
    """

    async def checked() -> AsyncGenerator[bytes, None]:
        async for piece in pieces:
            yield piece
        # The put reads its attributes after the last piece. An error here ends the put before its commit.
        attributes.update({name: value.encode() for name, value in payload.end().items()})

    async with contextlib.aclosing(pieces), contextlib.aclosing(checked()) as source:
        try:
            return await request.files.put(source, path, size=payload.size, attributes=attributes, **options)
        except NotFound:
            if "expected" in options:
                raise await no_such_key(request, request.head.bucket, request.head.key) from None
            raise


async def store_body(
    request: S3Request, path: str, attributes: dict[str, bytes], also: Iterable[str] = (), **options: Any
) -> Stat:
    """Put the verified body of a request as the file `path`. `also` names further checksums to compute."""
    headers = request.head.headers
    if "content-length" not in headers and "transfer-encoding" not in headers:
        raise S3Error("MissingContentLength", "a PUT request needs the header Content-Length, or a chunked body")
    payload = Payload(headers, request.chain, also)
    # RFC 9110 14.5: `curl -C` sends only the rest of a file, with this header. That rest must not replace the object.
    if "content-range" in headers and headers["content-range"] != f"bytes 0-{(payload.size or 0) - 1}/{payload.size}":
        raise S3Error(
            "InvalidRequest",
            "a PUT request replaces the whole object, so it cannot have a Content-Range; to upload in parts, use a "
            "multipart upload",
        )
    return await store(request, request.content(payload), payload, path, attributes, **options)


async def put_object(request: S3Request) -> None:
    """Serve `PutObject`: store the body as an object, or make a folder for a key that ends with a slash."""
    head = request.head
    check_new_key(head.key)
    path = path_of(head.bucket, head.key)
    attributes = attributes_of(head.headers)
    checksums.check_promised(head.headers)
    if head.key.endswith("/"):
        await make_folder(request, len(await request.whole()), attributes)
        await request.answer(200, {"etag": EMPTY_ETAG})
        return
    stat = await store_body(request, path, attributes, **await conditions(request))
    await request.answer(200, {"etag": etag_of(stat), **checksums.as_headers(checksums_of(stat))})


async def make_folder(request: S3Request, size: int, attributes: Mapping[str, bytes]) -> None:
    """Make the folder for a request's key, which ends with a slash. Raises `S3Error` unless the body's `size` is 0."""
    path = path_of(request.head.bucket, request.head.key)
    options = await conditions(request)
    if size:
        raise S3Error("InvalidArgument", NO_CONTENT)
    await check_bucket(request, request.head.bucket)
    # The first change makes missing folders as implied ones. The second makes the last folder an object of its own.
    implied, made = await request.files.change([MakeFolder(path, parents=True, is_implied=True), MakeFolder(path)])
    if isinstance(implied, Denied):
        raise NotAFolder(implied.text)
    if isinstance(made, Denied) and not options["replace"]:
        raise AlreadyExists(made.text)
    await folderkeys.store_headers(request.files, path, attributes, is_new=not isinstance(made, Denied))
