"""The table of the S3 calls that the gateway serves, and the choice of the call for a request.

S3 chooses a call by method, path and a few parameters. A gateway that ignored an unknown one, such as `?acl`, would run
another call, and might overwrite the object. So a request for anything unserved is refused, and is never done in part.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from . import buckets, copies, deletes, multipart, objects, reads
from .access import AccessKey, Right
from .checksums import CHECKSUM, CHECKSUMS
from .documents import OWNER_ID
from .errors import S3Error
from .head import RequestHead, check_version
from .request import S3Request


class S3Call(NamedTuple):
    """An S3 call: the function that serves it, and the right that the client needs.

    Without `right`, the client's key must only apply to the bucket, and the function checks the rest.
    """

    serve: Callable[[S3Request], Awaitable[None]]
    right: Right | None = None

    @property
    def name(self) -> str:
        """The call's name in S3, such as `PutObject`, made from the name of its function."""
        return self.serve.__name__.title().replace("_", "")

    async def check_links(self, request: S3Request) -> None:
        """After `check`: raise `AccessDenied` if a link leads the request's key out of those rights."""
        # A listing follows no link, and a delete may remove a link itself.
        if self.right in ("read", "write") and self.serve is not deletes.delete_object:
            await request.check_links(self.right, request.head.bucket, request.head.key)

    def check(self, access: AccessKey, head: RequestHead) -> None:
        """Raise `AccessDenied` unless the client's access key allows this call on the request's bucket and key."""
        if self.right is not None:
            access.check(self.right, head.bucket, head.query.get("prefix", "") if self.right == "list" else head.key)
        elif head.bucket and not access.sees(head.bucket):
            raise S3Error("AccessDenied", f"this access key does not allow access to the bucket {head.bucket}")


CALLS = {
    "GET /": S3Call(buckets.list_buckets),
    "PUT /BUCKET": S3Call(buckets.create_bucket),
    "HEAD /BUCKET": S3Call(buckets.head_bucket),
    "DELETE /BUCKET": S3Call(buckets.delete_bucket, "write"),
    "GET /BUCKET": S3Call(buckets.list_objects, "list"),
    "GET /BUCKET?list-type": S3Call(buckets.list_objects_v2, "list"),
    "GET /BUCKET?location": S3Call(buckets.get_bucket_location),
    "GET /BUCKET?versioning": S3Call(buckets.get_bucket_versioning),
    "GET /BUCKET?versions": S3Call(buckets.list_object_versions, "list"),
    "GET /BUCKET?uploads": S3Call(multipart.list_multipart_uploads, "list"),
    "POST /BUCKET?delete": S3Call(deletes.delete_objects),
    "PUT /BUCKET/KEY": S3Call(objects.put_object, "write"),
    "COPY /BUCKET/KEY": S3Call(copies.copy_object, "write"),
    "GET /BUCKET/KEY": S3Call(reads.get_object, "read"),
    "GET /BUCKET/KEY?partNumber": S3Call(reads.get_object, "read"),
    "GET /BUCKET/KEY?tagging": S3Call(reads.get_object_tagging, "read"),
    "HEAD /BUCKET/KEY": S3Call(reads.head_object, "read"),
    "HEAD /BUCKET/KEY?partNumber": S3Call(reads.head_object, "read"),
    "DELETE /BUCKET/KEY": S3Call(deletes.delete_object, "write"),
    "POST /BUCKET/KEY?uploads": S3Call(multipart.create_multipart_upload, "write"),
    "PUT /BUCKET/KEY?partNumber&uploadId": S3Call(multipart.upload_part, "write"),
    "COPY /BUCKET/KEY?partNumber&uploadId": S3Call(multipart.upload_part_copy, "write"),
    "POST /BUCKET/KEY?uploadId": S3Call(multipart.complete_multipart_upload, "write"),
    "DELETE /BUCKET/KEY?uploadId": S3Call(multipart.abort_multipart_upload, "write"),
    "GET /BUCKET/KEY?uploadId": S3Call(multipart.list_parts, "write"),
}
"""The calls by method, target, and the parameters that choose them. COPY stands for a PUT with `x-amz-copy-source`."""

_NAMED = "acl attributes cors encryption legal-hold lifecycle logging policy retention tagging versioning website"
_OTHERS = (
    "abac accelerate analytics annotation default-storage-class delete intelligent-tiering inventory list-type "
    "location metadataAnnotationTable metadataConfiguration metadataInventoryTable metadataJournalTable metadataTable "
    "metrics notification object-lock ownershipControls part partNumber policyStatus publicAccessBlock renameObject "
    "replication requestPayment restore select session torrent uploadId uploads versions"
)
SUBRESOURCES = frozenset(f"{_NAMED} {_OTHERS}".split())
"""The parameters that choose a call of S3, served or not. Other unknown parameters are ignored, as AWS does."""

_UNSERVED = re.compile(
    r"x-amz-.*(server-side-encryption|object-lock|grant-|website-|write-offset|if-match-|rename-).*|x-amz-tagging"
)
_SERVED_VALUES = {
    "x-amz-acl": ("private", "bucket-owner-full-control"),
    "x-amz-bucket-namespace": ("global",),
    "x-amz-bucket-object-lock-enabled": ("false",),
    "x-amz-object-lock-legal-hold": ("off",),
    "x-amz-server-side-encryption-bucket-key-enabled": ("false",),
    "transfer-encoding": ("chunked",),
}
"""Headers that are accepted only with these values, which ask for nothing beyond what the gateway does."""

_KNOWN_CHECKSUMS = (*CHECKSUMS, *(CHECKSUM + each for each in ("algorithm", "mode", "type")))
_OBJECT_CALLS = {call.name for request, call in CALLS.items() if "/KEY" in request}


def call_of(head: RequestHead) -> S3Call:
    """Return the S3 call that a request asks for. Raises `S3Error` if the gateway does not serve that call."""
    method = "COPY" if head.method == "PUT" and objects.SOURCE in head.headers else head.method
    target = "/"
    if head.key:
        target = "/BUCKET/KEY"
    elif head.bucket:
        target = "/BUCKET"
    subresources = "&".join(sorted(SUBRESOURCES.intersection(head.query))) if head.query else ""
    call = CALLS.get(f"{method} {target}?{subresources}".removesuffix("?"))
    if call is None or head.method == "COPY":  # COPY is only the table's word, and no method of S3
        raise _unserved(head, target, subresources)
    if not head.key and head.query.get("x-id") in _OBJECT_CALLS:  # SDKs say which call they mean
        raise S3Error("InvalidRequest", f"{head.query['x-id']} needs a bucket and a key; {buckets.ADDRESS_HINT}")
    if "versionId" in head.query:
        check_version(head.query["versionId"])
    return call


def _unserved(head: RequestHead, target: str, subresources: str) -> S3Error:
    """Return the error for a request that matches no call in `CALLS`. The error names the call, if it is known."""
    name = f"{head.method} {target}?{subresources}".removesuffix("?")
    kind = "Object" if head.key else "Bucket"
    if name == "POST /BUCKET":
        name = "PostObject, the upload by a form,"
    elif not subresources:
        resource = kind.upper() if head.bucket else "SERVICE"
        error = S3Error("MethodNotAllowed", f"{name} is not an S3 operation", Method=head.method, ResourceType=resource)
        error.headers["allow"] = "GET, HEAD, PUT, DELETE" if head.bucket else "GET"
        return error
    elif head.method == "PUT" and subresources in ("partNumber", "uploadId"):
        return S3Error(
            "InvalidArgument",
            "a request to upload a part needs both parameters, partNumber and uploadId",
            ArgumentName=subresources,
        )
    elif subresources in _NAMED.split():
        name = f"{head.method.title()}{kind}{subresources.title().replace('-', '')} ({name})"
    return S3Error("NotImplemented", f"{name} is not supported; for the supported S3 operations, see `zactor help s3`")


def check_headers(head: RequestHead) -> None:
    """Raise `S3Error` if a header asks for an unserved feature, such as encryption. Unknown headers are ignored."""
    for header, value in head.headers.items():
        if not value or not header.startswith(("x-amz-", "transfer-encoding")) or header.startswith(objects.META):
            continue
        if header in _SERVED_VALUES:
            if value.lower() not in _SERVED_VALUES[header]:
                raise S3Error(
                    "NotImplemented", f"the value {value[:50]!r} of the header {header} is not supported", Header=header
                )
        elif _UNSERVED.fullmatch(header) or (header.startswith(CHECKSUM) and header not in _KNOWN_CHECKSUMS):
            raise S3Error("NotImplemented", f"the header {header} is not supported", Header=header)
        elif header.endswith("-expected-bucket-owner") and value != OWNER_ID:
            raise S3Error(
                "AccessDenied", f"the header {header} has the wrong owner: all buckets are owned by {OWNER_ID}"
            )
