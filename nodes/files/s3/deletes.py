"""The S3 calls `DeleteObject` and `DeleteObjects`, also with the condition of an ETag.

A conditional delete must remove only the version whose ETag was compared, but `Remove` cannot check a version.
`Compose` can. So one request renames the file to `_DELETED` by `Compose`, and then removes that name.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from zactor.errors import Failure

from ..clients.metadata import refusal
from ..operations import Compose, Denied, Operation, Part, Remove, RemoveKey
from . import folderkeys
from .documents import fields, group
from .errors import S3Error
from .head import path_of
from .objects import ABSENT, DELETES_MAX, check_bucket, error_of_write, find_matching, refuse_conditions
from .request import S3Request
from .uploads import UPLOADS

_DELETED = f"{UPLOADS}/.deleted"
"""The name that a conditionally deleted file has between two changes of one log entry."""

_NO_VERSION = S3Error(
    "NoSuchVersion", "this gateway does not support versioning, so the only valid version id is 'null'"
)


class _Deletion(NamedTuple):
    """A key to delete, and the ETags of which its object must have one; None for no condition."""

    key: str
    tags: str | None


async def _removal(request: S3Request, key: str, tags: str | None) -> Operation:
    """Check the client's right to delete a key, and return the change that deletes it. Raises `S3Error`.

    With `tags` the object must have such an ETag. The change for a file then only renames that version to `_DELETED`,
    which the caller removes.
    """
    request.access.check("write", request.head.bucket, key)
    await request.check_links("write", request.head.bucket, key, follow=tags is not None)
    path = path_of(request.head.bucket, key)
    if tags is not None:
        present = await find_matching(request, key, tags)
        if not (key.endswith("/") or await _is_link(request, path)):  # these have no content that could change
            return Compose(_DELETED, (Part(path, None if tags.strip() == "*" else present.inode),), below="/")
    return RemoveKey(path, key.endswith("/"))


async def _is_link(request: S3Request, path: str) -> bool:
    try:
        return (await request.files.stat(path, follow=False)).kind == "link"
    except ABSENT:
        return False


async def _delete(request: S3Request, deletions: Sequence[_Deletion]) -> list[S3Error | None]:
    """Delete keys, all in one entry of the log. Return the error of each deletion, or None for a success.

    A missing key is a success, unless its deletion has a condition.
    """
    errors: list[S3Error | None] = [None] * len(deletions)
    changes: dict[int, Operation] = {}
    for index, (key, tags) in enumerate(deletions):
        try:
            changes[index] = await _removal(request, key, tags)
        except S3Error as error:
            if error.code == "NoSuchBucket":
                raise
            errors[index] = error
    # One is enough: each `Compose` replaces the file that the previous one has put there.
    last = [Remove(_DELETED)] if any(isinstance(each, Compose) for each in changes.values()) else []
    outcomes = await request.files.change([*changes.values(), *last]) if changes else []
    # Not strict: the outcome of `last` belongs to no key.
    refused = {index: refusal(each) for index, each in zip(changes, outcomes, strict=False) if isinstance(each, Denied)}
    if refused or not changes:  # a missing bucket looks like a missing key, which would be a success
        await check_bucket(request, request.head.bucket)
    for index, failure in refused.items():
        errors[index] = await _error_of_refusal(request, failure, *deletions[index])
    deleted = [change for index, change in changes.items() if errors[index] is None]
    folders = [each.path for each in deleted if isinstance(each, RemoveKey) and each.is_folder]
    await folderkeys.remove_headers(request.files, folders)
    return errors


async def _error_of_refusal(request: S3Request, failure: Failure, key: str, tags: str | None) -> S3Error | None:
    """Return the error for a deletion that the file system has refused, or None if it counts as a success."""
    if not isinstance(failure, ABSENT):
        return await error_of_write(request, failure, key, tags)
    if key.endswith("/") and await _is_link(request, path_of(request.head.bucket, key)):  # `HeadObject` still finds it
        return S3Error("InvalidArgument", f"{key} is a symbolic link; delete its key without the last slash")
    return None if tags is None else S3Error("NoSuchKey", f"there is no key {key}", Key=key)


async def delete_object(request: S3Request) -> None:
    """Serve `DeleteObject`: remove an object; with `If-Match`, only if it has that ETag."""
    refuse_conditions(request, "if-none-match", "if-unmodified-since")
    (error,) = await _delete(request, [_Deletion(request.head.key, request.head.headers.get("if-match"))])
    if error is not None:
        raise error
    await request.answer(204)


async def delete_objects(request: S3Request) -> None:
    """Serve `DeleteObjects`: remove up to 1,000 objects, and answer with the result for each."""
    asked = await request.document("Delete")
    named = asked.findall("Object")
    if not 0 < len(named) <= DELETES_MAX:
        raise S3Error("MalformedXML", f"expected 1 to {DELETES_MAX} objects, found {len(named)}")
    for each in asked.findall("Object/*"):
        if each.tag in ("LastModifiedTime", "Size") and each.text:
            raise S3Error("NotImplemented", f"{each.tag} is not supported as a delete condition; use ETag")
        if each.tag not in ("Key", "VersionId", "ETag") and each.text:
            raise S3Error("MalformedXML", f"unknown element {each.tag[:50]} in Object")
    if any(len(each.findall("Key")) != 1 for each in named):
        raise S3Error("MalformedXML", "each <Object> element in the request must have exactly one <Key>")
    present = [each for each in named if each.findtext("VersionId", "") in ("", "null")]
    deletions = [_Deletion(each.findtext("Key", ""), each.findtext("ETag") or None) for each in present]
    errors = dict(zip(present, await _delete(request, deletions), strict=True))
    is_quiet = asked.findtext("Quiet", "").strip().lower() in ("true", "1")
    listed = []
    for each in named:
        which = fields(Key=each.findtext("Key"), VersionId=each.findtext("VersionId") or None)
        if error := errors.get(each, _NO_VERSION):  # `errors` lacks the objects that name another version
            listed.append(group("Error", which, fields(Code=error.code, Message=str(error))))
        elif not is_quiet:
            listed.append(group("Deleted", which))
    await request.report("DeleteResult", *listed)
