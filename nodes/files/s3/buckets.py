"""The calls on buckets, which are the folders in the root, and the listings of their keys."""

from __future__ import annotations

import base64
import re
from urllib.parse import quote

from ..messages import PAGE_SIZE_MAX, AlreadyExists, NotAFolder
from ..operations import Page
from .documents import escaped, fields, group, moment
from .errors import S3Error
from .head import is_bucket, number_of
from .objects import check_bucket, etag_of
from .request import Request

REGION = "us-east-1"

_NAME = re.compile(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]")


async def list_buckets(request: Request) -> None:
    """List the buckets that the client's key concerns."""
    prefix = request.head.query.get("prefix", "")
    found = [
        group("Bucket", fields(Name=each.name, CreationDate=moment(each.mtime_ns)))
        async for each in request.files.list("/")
        if each.kind == "folder"
        and is_bucket(each.name)
        and each.name.startswith(prefix)
        and request.access.sees(each.name)
    ]
    await request.report("ListAllMyBucketsResult", group("Owner", fields(ID="zactor")), group("Buckets", *found))


async def create_bucket(request: Request) -> None:
    """Make a bucket. As in `us-east-1`, one that exists is no error: rclone and others make theirs at each start."""
    bucket = request.head.bucket
    await request.whole()
    try:
        await check_bucket(request, bucket)
    except S3Error:
        request.access.check("write", bucket, "")
        if not _NAME.fullmatch(bucket):
            raise S3Error("InvalidBucketName", "expected 3 to 63 small letters, digits, dots and dashes") from None
        try:
            await request.files.mkdir(f"/{bucket}", parents=True)
        except AlreadyExists as problem:
            raise S3Error("BucketAlreadyExists", str(problem)) from None
    await request.answer(200, {"location": f"/{quote(bucket)}"})


async def head_bucket(request: Request) -> None:
    """Answer whether a bucket exists."""
    await check_bucket(request, request.head.bucket)
    await request.answer(200, {"x-amz-bucket-region": REGION})


async def delete_bucket(request: Request) -> None:
    """Remove an empty bucket."""
    await check_bucket(request, request.head.bucket)
    await request.files.remove(f"/{request.head.bucket}")
    await request.answer(204)


async def get_bucket_location(request: Request) -> None:
    """Answer with no region, which means `us-east-1`."""
    await check_bucket(request, request.head.bucket)
    await request.report("LocationConstraint")


async def get_bucket_versioning(request: Request) -> None:
    """Answer that a bucket never had versions."""
    await check_bucket(request, request.head.bucket)
    await request.report("VersioningConfiguration")


async def list_objects(request: Request) -> None:
    """List keys behind a marker."""
    after = request.head.query.get("marker", "")
    page, listed = await _page(request, after)
    last = shown(request, page.items[-1].name) if page.more else None
    await request.report("ListBucketResult", fields(Marker=shown(request, after), NextMarker=last), listed)


async def list_objects_v2(request: Request) -> None:
    """List keys behind a token, which is the last key in Base64."""
    token, start = request.head.query.get("continuation-token"), request.head.query.get("start-after", "")
    try:
        after = base64.b64decode(token, b"-_", validate=True).decode() if token else start
    except ValueError:
        raise S3Error("InvalidArgument", "the continuation token is not from a listing") from None
    page, listed = await _page(request, after)
    about = fields(
        KeyCount=len(page.items),
        ContinuationToken=token,
        NextContinuationToken=base64.urlsafe_b64encode(page.items[-1].name.encode()).decode() if page.more else None,
        StartAfter=shown(request, start) or None,
    )
    await request.report("ListBucketResult", about, listed)


def limit_of(request: Request, name: str) -> int:
    """Return the size of a page that a parameter asks for."""
    return min(PAGE_SIZE_MAX, number_of(request.head.query.get(name, str(PAGE_SIZE_MAX)), name))


def shown(request: Request, key: str) -> str:
    """Return a key as the client wants it in a listing."""
    return quote(key) if request.head.query.get("encoding-type") == "url" else key


async def _page(request: Request, after: str) -> tuple[Page, str]:
    """Return a page, and the part of its document that both listings share."""
    bucket, query, limit = request.head.bucket, request.head.query, limit_of(request, "max-keys")
    prefix, delimiter = query.get("prefix", ""), query.get("delimiter", "")
    try:
        page = await request.files.keys(f"/{bucket}", prefix, after, delimiter, limit or 1)
    except NotAFolder as problem:
        raise S3Error("NoSuchBucket", str(problem)) from None
    page = page if limit else Page((), more=False)
    about = fields(
        Name=bucket,
        Prefix=shown(request, prefix),
        Delimiter=shown(request, delimiter) or None,
        MaxKeys=limit,
        EncodingType=query.get("encoding-type"),
        IsTruncated=page.more,
    )
    keys = [
        f"<Contents><Key>{escaped(shown(request, each.name))}</Key><LastModified>{moment(each.mtime_ns)}</LastModified>"
        f"<ETag>{escaped(etag_of(each))}</ETag><Size>{each.size}</Size><StorageClass>STANDARD</StorageClass></Contents>"
        for each in page.items
        if not each.is_implied
    ]
    common = [
        group("CommonPrefixes", fields(Prefix=shown(request, each.name))) for each in page.items if each.is_implied
    ]
    return page, "".join([about, *keys, *common])
