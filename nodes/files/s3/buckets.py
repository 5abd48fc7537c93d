"""The S3 calls on buckets, and the listings of their keys. A bucket is a folder in the root of the file system."""

from __future__ import annotations

import base64
from urllib.parse import quote

from ..escaping import spell, unspell
from ..messages import PAGE_SIZE_MAX, AlreadyExists, NotAFolder, NotEmpty
from ..operations import Page, Stat
from ..paths import PATH_SIZE_MAX
from . import uploads
from .checksums import algorithm_of, type_of
from .documents import OWNER, can_show, escaped, fields, group, moment, parsed
from .errors import S3Error, bad_argument
from .head import check_new_bucket, check_version, folder_of, is_bucket, number_of
from .objects import STANDARD, STORAGE_CLASS, check_bucket, checksums_of, etag_of
from .request import S3Request

REGION = "us-east-1"
BUCKETS_MAX = 10_000
"""The most buckets in one page of a listing, as in S3."""

ADDRESS_HINT = (
    "the address of an object is /BUCKET/KEY. If your client uses host names such as BUCKET.DOMAIN, "
    "add DOMAIN to the gateway's setting `domains`, or configure the client for path-style addressing"
)


async def list_buckets(request: S3Request) -> None:
    """Serve `ListBuckets`: list the buckets to which the client's access key applies."""
    query = request.head.query
    prefix = query.get("prefix", "")
    limit = number_of(query.get("max-buckets", str(BUCKETS_MAX)), "max-buckets")
    if not 1 <= limit <= BUCKETS_MAX:
        raise bad_argument("max-buckets", str(limit), f"1 to {BUCKETS_MAX}")
    found: list[Stat] = []
    token = None
    async for each in request.files.list("/", unspell(_decode_token(query.get("continuation-token", "")))):
        name = spell(each.name)
        is_asked = name.startswith(prefix) and query.get("bucket-region", REGION) == REGION
        if is_asked and each.kind == "folder" and is_bucket(name) and request.access.sees(name):
            if len(found) == limit and "max-buckets" in query:
                token = _encode_token(spell(found[-1].name))
                break
            found.append(each)
    listed = [
        group("Bucket", fields(Name=spell(each.name), CreationDate=moment(each.mtime_ns), BucketRegion=REGION))
        for each in found
    ]
    about = fields(ContinuationToken=token, Prefix=prefix or None)
    await request.report("ListAllMyBucketsResult", group("Owner", OWNER), group("Buckets", *listed), about)


async def create_bucket(request: S3Request) -> None:
    """Serve `CreateBucket`. As in `us-east-1`, an existing bucket is no error: rclone makes its own at each start."""
    bucket = request.head.bucket
    await _check_configuration(request)
    try:
        folder_stat = await check_bucket(request, bucket)
    except S3Error:
        request.access.check("write", bucket, "")
        check_new_bucket(bucket)
        try:
            await request.files.mkdir(f"/{bucket}", parents=True)
        except AlreadyExists as problem:
            raise S3Error("BucketAlreadyExists", str(problem)) from None
    else:
        if folder_stat.is_implied and "write" in request.access.may:  # it would disappear with its last file
            await request.files.mkdir(folder_of(bucket), parents=True)
    await request.answer(200, {"location": f"/{quote(bucket)}"})


async def _check_configuration(request: S3Request) -> None:
    """Raise `S3Error` unless the body of `CreateBucket` is empty or only names a region.

    Any other body is probably a file whose URL lacks the key. Its sender must not believe that the file was stored.
    """
    try:
        body = await request.whole()
        elements = parsed(body, "CreateBucketConfiguration") if body else ()
        asked = [each.tag for each in elements if len(each) or each.text]
    except S3Error as error:
        if error.code not in ("MalformedXML", "MaxMessageLengthExceeded"):
            raise
        raise S3Error(
            "MalformedXML",
            f"nothing was stored, since the URL of this request refers to a bucket, but {ADDRESS_HINT}",
        ) from None
    for name in asked:
        if name in ("Tags", "Location", "Bucket"):
            raise S3Error("NotImplemented", f"the element {name} of CreateBucketConfiguration is not supported")
        if name != "LocationConstraint":
            raise S3Error("MalformedXML", f"unknown element {name[:50]} in CreateBucketConfiguration")


async def head_bucket(request: S3Request) -> None:
    """Serve `HeadBucket`: answer 200 if the bucket exists."""
    await check_bucket(request, request.head.bucket)
    await request.answer(200, {"x-amz-bucket-region": REGION})


async def delete_bucket(request: S3Request) -> None:
    """Serve `DeleteBucket`: remove an empty bucket, and its unfinished multipart uploads."""
    bucket = request.head.bucket
    files = request.files
    await check_bucket(request, bucket)
    unfinished = await uploads.folders_of(files, bucket)  # listed now: later uploads may belong to a new bucket
    if (await files.keys(folder_of(bucket), limit=1)).items:
        raise S3Error("BucketNotEmpty", f"the bucket {bucket} is not empty")
    try:
        await files.remove(folder_of(bucket))
    except NotEmpty:
        text = (
            "the bucket is not empty: either objects were just added, or it contains links, which no listing shows "
            f"in S3; to see them, run: zactor fs tree /{bucket}"
        )
        raise S3Error("BucketNotEmpty", text) from None
    for folder in unfinished:
        await uploads.remove(files, folder)
    await request.answer(204)


async def get_bucket_location(request: S3Request) -> None:
    """Serve `GetBucketLocation`: answer with an empty region, which means `us-east-1`."""
    await check_bucket(request, request.head.bucket)
    await request.report("LocationConstraint")


async def get_bucket_versioning(request: S3Request) -> None:
    """Serve `GetBucketVersioning`: answer that versioning was never enabled."""
    await check_bucket(request, request.head.bucket)
    await request.report("VersioningConfiguration")


async def list_objects(request: S3Request) -> None:
    """Serve `ListObjects`, version 1: list a page of the keys after the parameter `marker`."""
    after = request.head.query.get("marker", "")
    page, listed = await _list_page(request, after, "Contents", group("Owner", OWNER))
    last = encode_key(request, page.items[-1].name) if page.more else None
    await request.report("ListBucketResult", fields(Marker=encode_parameter(request, after), NextMarker=last), listed)


async def list_objects_v2(request: S3Request) -> None:
    """Serve `ListObjectsV2`: list a page of keys. The continuation token is the last listed key, in Base64."""
    query = request.head.query
    if query["list-type"] == "1":
        await list_objects(request)
        return
    if query["list-type"] != "2":
        raise bad_argument("list-type", query["list-type"], "2")
    token = query.get("continuation-token")
    start = query.get("start-after", "")
    owner = group("Owner", OWNER) if query.get("fetch-owner", "").lower() == "true" else ""
    page, listed = await _list_page(request, _decode_token(token) if token else start, "Contents", owner)
    about = fields(
        KeyCount=len(page.items),
        ContinuationToken=token,
        NextContinuationToken=_encode_token(page.items[-1].name) if page.more else None,
        StartAfter=encode_parameter(request, start) or None,
    )
    await request.report("ListBucketResult", about, listed)


async def list_object_versions(request: S3Request) -> None:
    """Serve `ListObjectVersions`: list a page of keys, each with its only version, `null`."""
    after = request.head.query.get("key-marker", "")
    version = request.head.query.get("version-id-marker", "")
    if version:
        check_version(version)
        if not after:
            raise S3Error(
                "InvalidArgument",
                "the parameter key-marker is missing; it is required when you send version-id-marker",
                ArgumentName="version-id-marker",
                ArgumentValue=version,
            )
    more = fields(VersionId="null", IsLatest=True) + group("Owner", OWNER)
    page, listed = await _list_page(request, after, "Version", more)
    about = fields(KeyMarker=encode_parameter(request, after), VersionIdMarker=version)
    if page.more:
        about += fields(NextKeyMarker=encode_key(request, page.items[-1].name), NextVersionIdMarker="null")
    await request.report("ListVersionsResult", about, listed)


def _encode_token(name: str) -> str:
    return base64.urlsafe_b64encode(name.encode()).decode()


def _decode_token(token: str) -> str:
    """Return the name in a continuation token: the last name of the previous page. Raises `S3Error`."""
    try:
        return base64.b64decode(token, b"-_", validate=True).decode()
    except ValueError:
        raise bad_argument("continuation-token", token, "a continuation token from an earlier listing") from None


def limit_of(request: S3Request, name: str) -> int:
    """Return the page size that the parameter `name` asks for, such as `max-keys`; at most and by default 1,000."""
    return min(PAGE_SIZE_MAX, number_of(request.head.query.get(name, str(PAGE_SIZE_MAX)), name))


def encode_parameter(request: S3Request, text: str) -> str:
    """Encode a parameter that a listing repeats, as `encoding-type` asks. Raises `S3Error` for an unknown encoding."""
    encoding = request.head.query.get("encoding-type")
    if encoding and encoding != "url":
        raise bad_argument("encoding-type", encoding, "url")
    return quote(text) if encoding else text


def encode_key(request: S3Request, key: str) -> str:
    """Encode a key for a listing, as `encoding-type` asks. Raises `S3Error` if plain XML cannot represent the key."""
    if request.head.query.get("encoding-type"):
        return quote(key)
    if not can_show(key):
        text = (
            f"the key {quote(key)} has characters that XML does not allow; list the bucket with encoding-type=url, or "
            "rename the object"
        )
        raise S3Error("InvalidArgument", text, ArgumentName="encoding-type")
    return key


async def _list_page(request: S3Request, after: str, element: str, more: str) -> tuple[Page, str]:
    """Fetch the page of keys behind `after`. Return the page, and the XML that all kinds of listings share.

    Each key becomes an XML element named `element`, which ends with the XML `more`.
    """
    bucket = request.head.bucket
    query = request.head.query
    limit = limit_of(request, "max-keys")
    prefix = query.get("prefix", "")
    delimiter = query.get("delimiter", "")
    try:
        page = await request.files.keys(folder_of(bucket), prefix, after, delimiter, limit or 1)
    except NotAFolder as problem:
        raise S3Error("NoSuchBucket", str(problem)) from None
    if not limit:  # the query has only checked that the bucket exists
        page = Page((), more=False)
    _check_reachable(bucket, page)
    about = fields(
        Name=bucket,
        Prefix=encode_parameter(request, prefix),
        Delimiter=encode_parameter(request, delimiter) or None,
        MaxKeys=limit,
        EncodingType=query.get("encoding-type") or None,
        IsTruncated=page.more,
    )
    keys = [
        f"<{element}><Key>{escaped(encode_key(request, each.name))}</Key>"
        f"<LastModified>{moment(each.mtime_ns)}</LastModified>"
        f"<ETag>{escaped(etag_of(each))}</ETag><Size>{each.size}</Size>"
        f"{_class_and_checksums(each) if each.attributes else _STANDARD_CLASS}{more}</{element}>"
        for each in page.items
        if not each.is_implied
    ]
    common = [
        group("CommonPrefixes", fields(Prefix=encode_key(request, each.name))) for each in page.items if each.is_implied
    ]
    return page, "".join([about, *keys, *common])


def _check_reachable(bucket: str, page: Page) -> None:
    """Raise `S3Error` if a key in a page of a listing is longer than a path may be, as can happen after renames.

    A backup must not miss that file silently.
    """
    size_max = PATH_SIZE_MAX - len(f"/{bucket}/".encode())
    for each in page.items:
        if len(each.name.encode()) > size_max:
            text = (
                f"the path of {each.name[:200]}... has more than {PATH_SIZE_MAX} bytes; move it to a shorter path "
                "with `zactor fs mv`"
            )
            raise S3Error("KeyTooLongError", text)


_STANDARD_CLASS = fields(StorageClass=STANDARD)


def _class_and_checksums(stat: Stat) -> str:
    """Return the XML elements of a listing for an object's storage class and checksum algorithms."""
    kept = dict(stat.attributes).get(STORAGE_CLASS)
    found = _STANDARD_CLASS if kept is None else fields(StorageClass=kept.decode("latin-1"))
    if checksums := checksums_of(stat):
        found += "".join([f"<ChecksumAlgorithm>{algorithm_of(name)}</ChecksumAlgorithm>" for name in checksums])
        found += f"<ChecksumType>{type_of(checksums)}</ChecksumType>"
    return found
