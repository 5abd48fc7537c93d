"""The S3 calls of multipart uploads.

Each part is a file, and all state of an upload is in the file system (`uploads`), so any gateway can continue the
upload. The completion joins the parts into the object by one `Compose`, and copies no byte.

A client repeats a completion whose answer was lost, but the upload is gone by then. So the object keeps the upload's
id, by which the gateway recognizes the repetition.
"""

from __future__ import annotations

import contextlib
import hashlib
import secrets
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from xml.etree.ElementTree import Element

from ..messages import NotFound, OtherVersion
from ..operations import Part, Stat
from . import checksums, copies, objects, uploads
from .buckets import encode_key, encode_parameter, limit_of
from .checksums import ALGORITHM, CHECKSUM, CHECKSUMS, COMPOSITE, FULL_OBJECT, TYPE
from .documents import OWNER, fields, group, moment
from .errors import S3Error, bad_argument
from .head import check_new_key, number_of, path_of, range_of
from .objects import PARTS_MAX, checksums_of, etag_of, part_number
from .request import S3Request
from .uploads import ABOUT, UPLOADS
from .uploads import expire as expire

PART_SIZE_MIN = 5 << 20

RACES_MAX = 8
"""How often a completion begins again, before the client is told to repeat it."""

SIZE = "x-amz-mp-object-size"

_INITIATOR_AND_OWNER = group("Initiator", OWNER) + group("Owner", OWNER)


async def create_multipart_upload(request: S3Request) -> None:
    """Serve `CreateMultipartUpload`: store the key and the headers of the later object, and answer with a new id."""
    head = request.head
    upload = f"{time.time_ns():016x}{secrets.token_hex(8)}"  # the time first, so uploads are listed by age
    check_new_key(head.key)
    path_of(head.bucket, head.key)  # refuses a key that is no path
    if head.key.endswith("/"):
        raise S3Error("InvalidArgument", objects.NO_CONTENT)
    announced = checksums.announced(head.headers)
    bucket = await objects.check_bucket(request, head.bucket)
    own = {"key": head.key, "bucket": str(bucket.inode), **announced}
    attributes = objects.attributes_of(head.headers) | {name: value.encode() for name, value in own.items()}
    about = await request.files.create(f"{UPLOADS}/{head.bucket}/{upload}/{ABOUT}", attributes=attributes, parents=True)
    result = fields(Bucket=head.bucket, Key=head.key, UploadId=upload)
    await request.report("InitiateMultipartUploadResult", result, headers=_checksum_headers(about))


@contextlib.asynccontextmanager
async def _open_upload(request: S3Request) -> AsyncIterator[tuple[str, Stat]]:
    """Give the `with` block the folder of the request's multipart upload, and the `Stat` of the file describing it.

    Raises `NoSuchUpload` if the upload does not exist, or if it ends during the block.
    """
    head = request.head
    upload = head.query["uploadId"]
    folder = f"{UPLOADS}/{head.bucket}/{upload}"
    bucket = await objects.check_bucket(request, head.bucket)
    about = await uploads.find(request.files, folder, bucket) if uploads.ID.fullmatch(upload) else None
    if about is not None and uploads.key_of(about) == head.key:
        with contextlib.suppress(NotFound):
            yield folder, about
            return
    text = "there is no such upload: it was completed or aborted, or has expired"
    raise S3Error("NoSuchUpload", text, UploadId=upload)


def _checksum_headers(about: Stat) -> dict[str, str]:
    """Return the headers with the algorithm and the type of an upload's checksum, if the upload has a checksum."""
    found = {name: value.decode() for name, value in about.attributes if name in (ALGORITHM, TYPE)}
    if not found:
        return {}
    default_type, *_ = checksums.types_of(checksums.header_of(found[ALGORITHM]))
    return {TYPE: default_type, **found}


def _part_checksums(about: Stat) -> list[str]:
    """Return the header of the checksum that each part of an upload gets, as a list with one item or none."""
    return [checksums.header_of(value.decode()) for name, value in about.attributes if name == ALGORITHM]


def _upload_fields(about: Stat) -> str:
    """Return the XML elements with which listings describe an upload: owner, storage class and checksum."""
    announced = _checksum_headers(about)
    kind = objects.stored_headers(about).get(objects.STORAGE_CLASS, objects.STANDARD)
    summed = fields(ChecksumAlgorithm=announced.get(ALGORITHM), ChecksumType=announced.get(TYPE))
    return _INITIATOR_AND_OWNER + fields(StorageClass=kind) + summed


def _part_name(text: str) -> str:
    """Return the file name for a part number. Five digits make the names sort like the numbers."""
    return f"{part_number(text.strip()):05}"


# --- parts
async def upload_part(request: S3Request) -> None:
    """Serve `UploadPart`: store the body as one part of an upload."""
    name = _part_name(request.head.query["partNumber"])
    async with _open_upload(request) as (folder, about):
        stat = await objects.store_body(request, f"{folder}/{name}", {}, _part_checksums(about))
    await request.answer(200, {"etag": etag_of(stat), **checksums_of(stat)})


async def upload_part_copy(request: S3Request) -> None:
    """Serve `UploadPartCopy`: store a byte range of an existing object as one part of an upload."""
    name = _part_name(request.head.query["partNumber"])
    await request.refuse_body()
    async with _open_upload(request) as (folder, about), copies.source(request) as (found, reader):
        part = _source_range(request.head.headers.get(f"{objects.SOURCE}-range"), found.size)
        stat = await copies.store_copy(request, reader, part, f"{folder}/{name}", {}, _part_checksums(about))
    await request.report("CopyPartResult", copies.copy_result(stat))


def _source_range(header: str | None, size: int) -> tuple[int, int]:
    """Return the start and end of the bytes to copy. Unlike a read's range, both ends must be given and must exist."""
    if header is None:
        return 0, size
    with contextlib.suppress(S3Error):
        begin, end = range_of(header, size) or (0, 0)
        if begin < end and header == f"bytes={begin}-{end - 1}":
            return begin, end
    raise bad_argument(
        f"{objects.SOURCE}-range",
        header,
        f"a range bytes=FIRST-LAST that lies within the {size} bytes of the source object",
    )


# --- the end of an upload
async def complete_multipart_upload(request: S3Request) -> None:
    """Serve `CompleteMultipartUpload`: join the named parts into the object. A repeated completion succeeds, too."""
    head = request.head
    upload = head.query["uploadId"]
    # These checksums are of the object. They are taken out, so that the request's body is not compared with them.
    given = {name: head.headers.pop(name) for name in CHECKSUMS if name in head.headers}
    asked = (await request.document("CompleteMultipartUpload")).findall("Part")
    try:
        stat = await _compose_despite_races(request, asked, given)
    except S3Error as error:  # perhaps the same completion has succeeded before
        try:
            stat = await objects.find(request, head.bucket, head.key)
        except S3Error:
            raise error from None
        if ("upload", upload.encode()) not in stat.attributes or not _is_result_of(stat, asked, given, head.headers):
            raise
    await uploads.remove(request.files, f"{UPLOADS}/{head.bucket}/{upload}")
    about = fields(Location=request.url, Bucket=head.bucket, Key=head.key, ETag=etag_of(stat))
    kept = checksums_of(stat)
    summed = checksums.as_fields(kept) + fields(ChecksumType=checksums.type_of(kept))
    await request.report("CompleteMultipartUploadResult", about, summed)


def _is_result_of(stat: Stat, asked: Sequence[Element], given: Mapping[str, str], headers: Mapping[str, str]) -> bool:
    """Return whether an object has the parts, the checksums and the size that a repeated completion names."""
    kept = checksums_of(stat)
    try:
        is_of_parts = _multipart_etag([_etag_in(each) for each in asked]) == etag_of(stat)
    except ValueError:
        return False
    has_checksums = all(_is_form_of(value, kept.get(name, value)) for name, value in given.items())
    return is_of_parts and has_checksums and headers.get(SIZE, str(stat.size)) == str(stat.size)


def _is_form_of(given: str, checksum: str) -> bool:
    """Return whether a client's value is this checksum. A client may leave out the number of parts, such as `-3`."""
    return given in (checksum, checksum.partition("-")[0])


def _etag_in(part: Element) -> str:
    return part.findtext("ETag", "").strip('" \t\r\n')


def _multipart_etag(part_etags: Sequence[str]) -> str:
    """Return an object's ETag as AWS makes it: the MD5 of the parts' MD5s, and the number of parts."""
    digest = hashlib.md5(bytes.fromhex("".join(part_etags)), usedforsecurity=False).hexdigest()
    return f'"{digest}-{len(part_etags)}"'


async def _compose_despite_races(request: S3Request, asked: Sequence[Element], given: Mapping[str, str]) -> Stat:
    """Begin again if a part is replaced meanwhile. A client's late repetition of a part has the same ETag."""
    for _ in range(RACES_MAX):
        with contextlib.suppress(OtherVersion):
            return await _compose(request, asked, given)
    return await _compose(request, asked, given)


async def _compose(request: S3Request, asked: Sequence[Element], given: Mapping[str, str]) -> Stat:
    """Check the parts that a completion names, and the checksums `given`. Then join the parts into the object."""
    head = request.head
    async with _open_upload(request) as (folder, about):
        stored_parts = {each.name: each async for each in request.files.list(folder)}
        parts = _named_parts(asked, stored_parts, head.query["uploadId"])
        size = sum(each.size for each in parts)
        if SIZE in head.headers and number_of(head.headers[SIZE], SIZE) != size:
            raise S3Error("InvalidRequest", f"{SIZE} is {head.headers[SIZE]}, but the parts add up to {size} bytes")
        wanted = [*given, *_part_checksums(about)]
        named = zip(parts, asked, strict=True)
        sums = [await _verify_part(request, folder, part, element, wanted) for part, element in named]
        own = {
            "etag": _multipart_etag([etag_of(each)[1:33] for each in parts]),  # the MD5 in hex, without the quote
            "upload": head.query["uploadId"],
            **_object_checksum(about, head.headers.get(TYPE, "").upper(), given, parts, sums),
        }
        path = path_of(head.bucket, head.key)
        attributes = objects.attributes_of(objects.stored_headers(about))
        return await request.files.compose(
            [Part(f"{folder}/{each.name}", each.inode) for each in parts],  # refused if a part was replaced meanwhile
            path,
            attributes=attributes | {name: value.encode() for name, value in own.items()},
            **await objects.conditions(request),
        )


def _named_parts(asked: Sequence[Element], stored_parts: Mapping[str, Stat], upload: str) -> list[Stat]:
    """Return the stored parts that a completion names. Raises `S3Error` for a wrong order, ETag or size."""
    parts: list[Stat] = []
    for each in asked:
        if each.find("PartNumber") is None:
            raise S3Error("MalformedXML", "each <Part> element in the request needs a <PartNumber> and an <ETag>")
        name = _part_name(each.findtext("PartNumber", ""))
        if parts and name <= parts[-1].name:
            text = (
                f"the parts must be listed in ascending order, but part {int(name)} comes after part "
                f"{int(parts[-1].name)}"
            )
            raise S3Error("InvalidPartOrder", text, UploadId=upload)
        if name not in stored_parts or _etag_in(each) != etag_of(stored_parts[name]).strip('"'):
            text = f"there is no part {int(name)} with this ETag"
            raise S3Error("InvalidPart", text, UploadId=upload, PartNumber=int(name), ETag=_etag_in(each))
        parts.append(stored_parts[name])
    if not parts:
        raise S3Error("MalformedXML", "cannot complete the multipart upload: the request must list at least one part")
    small = next((each for each in parts[:-1] if each.size < PART_SIZE_MIN), None)
    if small is not None:
        raise S3Error(
            "EntityTooSmall",
            f"each part except the last must have at least {PART_SIZE_MIN} bytes",
            ProposedSize=small.size,
            MinSizeAllowed=PART_SIZE_MIN,
            PartNumber=int(small.name),
            ETag=etag_of(small).strip('"'),
        )
    return parts


async def _verify_part(
    request: S3Request, folder: str, part: Stat, asked: Element, wanted: Sequence[str]
) -> dict[str, str]:
    """Compare a part with the checksums that the completion names for it, and return the part's checksums.

    A named or `wanted` checksum that was not stored with the part is computed by reading the part.
    """
    claimed = {
        checksums.header_of(each.tag.removeprefix("Checksum")): each.text.strip()
        for each in asked
        if each.tag.startswith("Checksum") and each.text and each.text.strip()
    }
    found = checksums_of(part)
    if missing := {*wanted, *claimed} - found.keys():
        async with await request.files.open(f"{folder}/{part.name}") as reader:
            found |= await objects.compute_checksums(reader, missing)
    for name, value in claimed.items():
        if value != found[name]:
            text = (
                f"the {name.removeprefix(CHECKSUM)} checksum in the request does not match the uploaded part "
                f"{int(part.name)}"
            )
            upload = request.head.query["uploadId"]
            raise S3Error("InvalidPart", text, UploadId=upload, PartNumber=int(part.name), ETag=_etag_in(asked))
    return found


def _object_checksum(
    about: Stat, kind: str, given: Mapping[str, str], parts: Sequence[Stat], sums: Sequence[Mapping[str, str]]
) -> dict[str, str]:
    """Return the checksum that the new object keeps, by header, and verify the checksums `given`. Raises `S3Error`.

    The algorithm is that of the upload, or else the first given, or else the first that all parts have in `sums`.
    `kind` is the checksum type that the completion names, or "".
    """
    upload_kind = dict(about.attributes).get(TYPE, b"").decode()
    if kind not in ("", COMPOSITE, FULL_OBJECT):
        raise S3Error("InvalidRequest", f"{TYPE}: expected {COMPOSITE} or {FULL_OBJECT}")
    if upload_kind and kind not in ("", upload_kind):
        raise S3Error("BadDigest", f"{TYPE} is {kind}, but the upload was created with {upload_kind}")
    kind = kind or upload_kind
    announced = _part_checksums(about)
    shared = [name for name in CHECKSUMS if all(name in each for each in sums)]
    kept: dict[str, str] = {}
    for name in [*announced, *given] or shared[:1]:
        values = _values_by_type(name, parts, sums)
        if kind and kind not in values:
            raise S3Error("InvalidRequest", f"{checksums.algorithm_of(name)} does not support the checksum type {kind}")
        if name in given:
            possible = [values[kind]] if kind else values.values()
            value = next((each for each in possible if _is_form_of(given[name], each)), None)
            if value is None:
                raise S3Error(
                    "BadDigest",
                    f"the checksum in {name} does not match the parts that were uploaded",
                    ExpectedDigest=given[name],
                )
        elif kind:
            value = values[kind]
        elif name in announced:
            default_type, *_ = checksums.types_of(name)
            value = values[default_type]
        else:
            value = values.get(FULL_OBJECT, values[COMPOSITE])
        if not kept:
            kept[name] = value
    return kept


def _values_by_type(header: str, parts: Sequence[Stat], sums: Sequence[Mapping[str, str]]) -> dict[str, str]:
    """Return the object's checksum of one algorithm for each possible type. Only a CRC has the type `FULL_OBJECT`."""
    of_each_part = [(each[header].encode(), part.size) for each, part in zip(sums, parts, strict=True)]
    _, *values = checksums.of_parts(header, of_each_part)  # drops the composite form without the number of parts
    return dict(zip((COMPOSITE, FULL_OBJECT), values, strict=False))


async def abort_multipart_upload(request: S3Request) -> None:
    """Serve `AbortMultipartUpload`: remove an unfinished upload with its parts."""
    async with _open_upload(request) as (folder, _):
        await uploads.remove(request.files, folder)
    await request.answer(204)


# --- listings
async def list_parts(request: S3Request) -> None:
    """Serve `ListParts`: list a page of the parts that an upload has so far."""
    head = request.head
    limit = limit_of(request, "max-parts")
    after = number_of(head.query.get("part-number-marker") or "0", "part-number-marker")
    parts: list[Stat] = []
    async with _open_upload(request) as (folder, about):
        async for each in request.files.list(folder, f"{min(after, PARTS_MAX):05}"):
            if not each.name.isdecimal() or len(parts) > limit:  # `ABOUT` sorts behind all parts
                break
            parts.append(each)
    page = parts[:limit]
    listed = [
        group("Part", fields(PartNumber=int(each.name), Size=each.size), copies.copy_result(each)) for each in page
    ]
    where = fields(
        Bucket=head.bucket,
        Key=head.key,
        UploadId=head.query["uploadId"],
        MaxParts=limit,
        IsTruncated=len(parts) > limit > 0,
        PartNumberMarker=after,
        NextPartNumberMarker=int(page[-1].name) if page else 0,
    )
    await request.report("ListPartsResult", where, _upload_fields(about), *listed)


async def list_multipart_uploads(request: S3Request) -> None:
    """Serve `ListMultipartUploads`: list a page of a bucket's unfinished uploads, by key and age."""
    query = request.head.query
    limit = limit_of(request, "max-uploads")
    prefix = query.get("prefix", "")
    delimiter = query.get("delimiter", "")
    marker = query.get("key-marker", "")
    after = (marker, query.get("upload-id-marker") or "z")  # "z" sorts behind every id
    bucket = await objects.check_bucket(request, request.head.bucket)
    found: dict[tuple[str, str], Stat | None] = {}  # by key and id; None for a common prefix
    for key, upload, about in await uploads.of_bucket(request.files, bucket):
        end = key.find(delimiter, len(prefix)) if delimiter else -1
        entry = (key, upload) if end < 0 else (key[: end + len(delimiter)], "")
        if key.startswith(prefix) and entry > after:
            found[entry] = about if end < 0 else None
    next_markers = ""
    listed = []
    common_prefixes = []
    for (key, upload), description in list(found.items())[:limit]:
        shown_key = encode_key(request, key)
        next_markers = fields(NextKeyMarker=shown_key, NextUploadIdMarker=upload)
        if description is None:
            common_prefixes.append(group("CommonPrefixes", fields(Prefix=shown_key)))
        else:
            identity = fields(Key=shown_key, UploadId=upload, Initiated=moment(description.mtime_ns))
            listed.append(group("Upload", identity, _upload_fields(description)))
    where = fields(
        Bucket=request.head.bucket,
        KeyMarker=encode_parameter(request, marker),
        UploadIdMarker=query.get("upload-id-marker", ""),
        Prefix=encode_parameter(request, prefix) or None,
        Delimiter=encode_parameter(request, delimiter) or None,
        MaxUploads=limit,
        IsTruncated=len(found) > limit > 0,
        EncodingType=query.get("encoding-type") or None,
    )
    await request.report("ListMultipartUploadsResult", where, next_markers, *listed, *common_prefixes)
