"""The calls that delete objects, also on the condition of an ETag."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from ..clients.metadata import refusal
from ..operations import Compose, Denied, Operation, Part, Remove, RemoveKey
from . import folderkeys
from .documents import fields, group
from .errors import S3Error, error_of
from .head import path_of
from .objects import (
    ABSENT,
    DELETES_MAX,
    check_bucket,
    matching,
    refuse_conditions,
)
from .request import S3Request
from .uploads import UPLOADS

_DELETED = f"{UPLOADS}/.deleted"
"""A file's name between two changes of one entry of the log: `Compose` checks its version, which `Remove` cannot."""


async def _removal(request: S3Request, key: str, tags: str | None) -> Operation:
    """Return the change that removes a key; with `tags` only if it has one of these ETags. Raises `S3Error`."""
    request.access.check("write", request.head.bucket, key)
    path = path_of(request.head.bucket, key)
    if tags is not None:
        present = await matching(request, key, tags)
        with contextlib.suppress(*ABSENT):
            if key.endswith("/") or (await request.files.stat(path, follow=False)).kind == "link":
                return RemoveKey(path, key.endswith("/"))  # it has no content that could change
        return Compose(_DELETED, (Part(path, None if tags.strip() == "*" else present.inode),), below="/")
    return RemoveKey(path, key.endswith("/"))


async def _delete(request: S3Request, keys: Sequence[tuple[str, str | None]]) -> list[S3Error | None]:
    """Remove keys in one entry of the log, each with a condition or None. Return the error of each.

    A key that is not there has none, unless it has a condition.
    """
    errors: list[S3Error | None] = [None] * len(keys)
    changes: dict[int, Operation] = {}
    for index, (key, tags) in enumerate(keys):
        try:
            changes[index] = await _removal(request, key, tags)
        except S3Error as error:
            if error.code == "NoSuchBucket":
                raise
            errors[index] = error
    last = [Remove(_DELETED)] if any(isinstance(each, Compose) for each in changes.values()) else []
    outcomes = await request.files.change([*changes.values(), *last]) if changes else []
    refused = {index: refusal(each) for index, each in zip(changes, outcomes, strict=False) if isinstance(each, Denied)}
    if refused or not changes:
        await check_bucket(request, request.head.bucket)
    for index, failure in refused.items():
        if not isinstance(failure, ABSENT):
            errors[index] = error_of(failure)
        elif keys[index][1] is not None:
            errors[index] = S3Error("NoSuchKey", f"there is no key {keys[index][0]}", Key=keys[index][0])
    folders = [each.path for each in changes.values() if isinstance(each, RemoveKey) and each.is_folder]
    await folderkeys.forget(request.files, folders)
    return errors


async def delete_object(request: S3Request) -> None:
    """Remove an object; with `If-Match` only that version of it."""
    refuse_conditions(request, "if-none-match", "if-unmodified-since")
    (error,) = await _delete(request, [(request.head.key, request.head.headers.get("if-match"))])
    if error is not None:
        raise error
    await request.answer(204)


async def delete_objects(request: S3Request) -> None:
    """Remove up to a thousand objects."""
    asked = await request.document("Delete")
    named = asked.findall("Object")
    if not 0 < len(named) <= DELETES_MAX:
        raise S3Error("MalformedXML", f"expected 1 to {DELETES_MAX} objects, found {len(named)}")
    for each in asked.findall("Object/*"):
        if each.tag in ("LastModifiedTime", "Size") and each.text:
            raise S3Error("NotImplemented", f"{each.tag} of a delete is not served here; use ETag")
        if each.tag not in ("Key", "VersionId", "ETag") and each.text:
            raise S3Error("MalformedXML", f"Object has no element {each.tag[:50]}")
    if any(len(each.findall("Key")) != 1 for each in named):
        raise S3Error("MalformedXML", "each Object needs one Key")
    present = [each for each in named if each.findtext("VersionId", "") in ("", "null")]
    done = await _delete(request, [(each.findtext("Key", ""), each.findtext("ETag") or None) for each in present])
    errors = dict(zip(present, done, strict=True))
    is_quiet, listed = asked.findtext("Quiet", "").strip().lower() in ("true", "1"), []
    for each in named:
        which = fields(Key=each.findtext("Key"), VersionId=each.findtext("VersionId") or None)
        if error := errors.get(each, _NO_VERSION):
            listed.append(group("Error", which, fields(Code=error.code, Message=str(error))))
        elif not is_quiet:
            listed.append(group("Deleted", which))
    await request.report("DeleteResult", *listed)


_NO_VERSION = S3Error("NoSuchVersion", "buckets have no versions here, so each object has the version null")
