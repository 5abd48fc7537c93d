"""The head of a request, and the rules for what stands in it: names, numbers, ranges and conditions (RFC 9110)."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from email.utils import mktime_tz, parsedate_tz
from urllib.parse import parse_qsl, unquote

import msgspec

from ..keyorder import KEY_SIZE_MAX
from ..messages import BadPath
from ..paths import split
from ..spelling import spell
from .errors import S3Error

_RANGE = re.compile(r"bytes=([0-9]{0,19})-([0-9]{0,19})")
_NUMBER = re.compile(r"[0-9]{1,18}")
_TOKEN = re.compile(r"[-!#$%&'*+.^_`|~0-9a-z]+")
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


class Head(msgspec.Struct):
    """A request without its body. `path` is as it was sent. Headers have small names, and a character for each byte."""

    method: str
    path: str
    query: dict[str, str]
    headers: dict[str, str]
    bucket: str
    key: str


def head_of(method: str, path: bytes, query: bytes, lines: Iterable[tuple[bytes, bytes]]) -> Head:
    """Read a head. Raises `S3Error`."""
    headers: dict[str, str] = {}
    for line in lines:
        name, value = line[0].decode("latin-1"), line[1].decode("latin-1")
        headers[name] = f"{headers[name]},{value}" if name in headers else value
    try:
        pairs = parse_qsl(query.decode(), keep_blank_values=True, errors="strict") if query else []
        head = Head(method, path.decode(), dict(pairs), headers, *place_of(path.decode()))
    except UnicodeDecodeError:
        raise S3Error("InvalidURI", "the address is not in UTF-8") from None
    if len(head.query) < len(pairs):
        raise S3Error("InvalidURI", "the address has a parameter twice")
    return head


def place_of(path: str) -> tuple[str, str]:
    """Return the bucket and the key in the path of an address. Raises `S3Error`."""
    try:
        bucket, _, key = unquote(path, errors="strict").removeprefix("/").partition("/")
    except UnicodeDecodeError:
        raise S3Error("InvalidURI", "the address is not in UTF-8") from None
    if (bucket or key) and not is_bucket(bucket):
        raise S3Error(
            "InvalidBucketName", f"{bucket!r} is no bucket: a bucket is a folder in /, without a dot in front"
        )
    return bucket, key


def is_bucket(name: str) -> bool:
    """Return whether a folder of that name in the root is a bucket."""
    return name[:1] not in ("", ".") and name.isprintable()


def path_of(bucket: str, key: str) -> str:
    """Return the path of a key, or of the folder for one that ends with a slash. Raises `S3Error`."""
    if len(key.encode()) > KEY_SIZE_MAX:
        raise S3Error("KeyTooLongError", f"a key has at most {KEY_SIZE_MAX} bytes")
    path = f"/{bucket}/{key.removesuffix('/')}"
    try:
        split(path)
    except BadPath as problem:
        raise S3Error("InvalidArgument", f"keys are paths here, and {problem}") from None
    if spell(key) != key:
        raise S3Error("InvalidArgument", "keys are paths here, which have no private characters above U+EFFFF")
    return path


def number_of(text: str, name: str) -> int:
    """Read a number that is not negative. Raises `S3Error`."""
    if not _NUMBER.fullmatch(text):
        raise S3Error("InvalidArgument", f"{name}: expected a number, found {text[:30]!r}")
    return int(text)


def is_header(name: str, value: str) -> bool:
    """Return whether an answer can have this line."""
    return bool(_TOKEN.fullmatch(name)) and not _CONTROL.search(value)


def range_of(text: str, size: int) -> tuple[int, int] | None:
    """Return begin and end of a range; None for all, also where it cannot be understood. Raises `S3Error`."""
    matched = _RANGE.fullmatch(text)
    if matched is None or not any(matched.groups()):
        return None
    first, last = matched.groups()
    if first and last and int(first) > int(last):
        return None
    begin = int(first) if first else max(0, size - int(last))
    if begin >= size:
        raise S3Error("InvalidRange", f"{text} is outside of {size} bytes")
    return begin, min(size, int(last) + 1) if first and last else size


def matches(tags: str, etag: str) -> bool:
    """Return whether a list of tags has this one, with or without quotes."""
    return any(each.strip().removeprefix("W/").strip('"') in ("*", etag.strip('"')) for each in tags.split(","))


def is_wanted(headers: Mapping[str, str], etag: str, mtime_s: int, prefix: str = "") -> bool:
    """Check the conditions of a read (RFC 9110 13.2.2). False: not modified. Raises `S3Error`."""
    same, other = headers.get(f"{prefix}if-match"), headers.get(f"{prefix}if-none-match")
    until, since = (seconds_of(headers.get(f"{prefix}if-{each}-since", "")) for each in ("unmodified", "modified"))
    if not (matches(same, etag) if same is not None else until is None or mtime_s <= until):
        raise S3Error("PreconditionFailed", "the object is not the one that the request names")
    return not matches(other, etag) if other is not None else since is None or mtime_s > since


def seconds_of(date: str) -> int | None:
    """Read a date of HTTP; None if it is none."""
    try:
        parts = parsedate_tz(date) if date else None
        return None if parts is None else mktime_tz(parts)
    except (ValueError, OverflowError):
        return None
