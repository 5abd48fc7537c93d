"""The table of all calls that the door serves. A request that asks for more is refused by name, never done in part."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from . import buckets, multipart, objects
from .access import AccessKey, Right
from .errors import S3Error
from .head import Head
from .payload import CHECKSUM, CHECKSUMS
from .request import Request


class Call(NamedTuple):
    """A function, and the right that it needs. Without one it needs a key for the bucket, and checks the rest."""

    serve: Callable[[Request], Awaitable[None]]
    right: Right | None = None

    @property
    def name(self) -> str:
        """The name in S3, such as `PutObject`."""
        return self.serve.__name__.title().replace("_", "")

    def check(self, access: AccessKey, head: Head) -> None:
        """Raise `S3Error` unless the key allows this request."""
        if self.right is not None:
            access.check(self.right, head.bucket, head.query.get("prefix", "") if self.right == "list" else head.key)
        elif head.bucket and not access.sees(head.bucket):
            raise S3Error("AccessDenied", f"this key is not for {head.bucket}")


CALLS = {
    "GET /": Call(buckets.list_buckets),
    "PUT /BUCKET": Call(buckets.create_bucket),
    "HEAD /BUCKET": Call(buckets.head_bucket),
    "DELETE /BUCKET": Call(buckets.delete_bucket, "write"),
    "GET /BUCKET": Call(buckets.list_objects, "list"),
    "GET /BUCKET?list-type": Call(buckets.list_objects_v2, "list"),
    "GET /BUCKET?location": Call(buckets.get_bucket_location),
    "GET /BUCKET?versioning": Call(buckets.get_bucket_versioning),
    "GET /BUCKET?uploads": Call(multipart.list_multipart_uploads, "list"),
    "POST /BUCKET?delete": Call(objects.delete_objects),
    "PUT /BUCKET/KEY": Call(objects.put_object, "write"),
    "COPY /BUCKET/KEY": Call(objects.copy_object, "write"),
    "GET /BUCKET/KEY": Call(objects.get_object, "read"),
    "GET /BUCKET/KEY?tagging": Call(objects.get_object_tagging, "read"),
    "HEAD /BUCKET/KEY": Call(objects.head_object, "read"),
    "DELETE /BUCKET/KEY": Call(objects.delete_object, "write"),
    "POST /BUCKET/KEY?uploads": Call(multipart.create_multipart_upload, "write"),
    "PUT /BUCKET/KEY?partNumber&uploadId": Call(multipart.upload_part, "write"),
    "COPY /BUCKET/KEY?partNumber&uploadId": Call(multipart.upload_part_copy, "write"),
    "POST /BUCKET/KEY?uploadId": Call(multipart.complete_multipart_upload, "write"),
    "DELETE /BUCKET/KEY?uploadId": Call(multipart.abort_multipart_upload, "write"),
    "GET /BUCKET/KEY?uploadId": Call(multipart.list_parts, "write"),
}
"""By method, target, and the parameters that choose a call. COPY is a PUT with a source."""

_ARGUMENT = re.compile(
    r"(?i:x-amz-.*)|x-id|AWSAccessKeyId|Expires|Signature|content-(type|md5)|response-.*"
    r"|prefix|delimiter|encoding-type|fetch-owner|start-after|continuation-token|max-.*|.*marker"
)
"""Parameters that choose no call."""

_UNSERVED = re.compile(
    r"x-amz-.*(server-side-encryption|object-lock|grant-|website-|write-offset|if-match-).*|x-amz-tagging"
)
_PRIVATE = ("", "private", "bucket-owner-full-control")
_KNOWN_CHECKSUMS = (*CHECKSUMS, *(CHECKSUM + each for each in ("algorithm", "mode", "type")))


def call_of(head: Head) -> Call:
    """Return the call of a request. Raises `S3Error`."""
    method = "COPY" if head.method == "PUT" and objects.SOURCE in head.headers else head.method
    choosing = "&".join(sorted(name for name in head.query if not _ARGUMENT.fullmatch(name)))
    name = f"{method} {'/BUCKET/KEY' if head.key else '/BUCKET' if head.bucket else '/'}?{choosing}".removesuffix("?")
    if name not in CALLS or head.method == "COPY":
        raise S3Error("NotImplemented", f"{name} is not served here; `zactor help s3` lists the calls")
    for header, value in head.headers.items():
        is_unknown = _UNSERVED.fullmatch(header) or (header.startswith(CHECKSUM) and header not in _KNOWN_CHECKSUMS)
        if (is_unknown and value.lower() not in ("", "false")) or (header == "x-amz-acl" and value not in _PRIVATE):
            raise S3Error("NotImplemented", f"the header {header} is not served here")
    return CALLS[name]
