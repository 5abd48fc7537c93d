"""The head of an S3 request, and the parsers for its parts: bucket, key, numbers, ranges and conditions (RFC 9110).

A bucket is a folder in the root, and a key is a path below that folder. A file's name may have bytes that are not
UTF-8, so buckets and keys have the escaped form of `escaping`. `path_of` turns them back into a path.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from email.utils import mktime_tz, parsedate_tz
from functools import lru_cache
from urllib.parse import parse_qsl, unquote

import msgspec

from ..escaping import spell, unspell
from ..messages import BadPath
from ..paths import split
from .documents import can_show
from .errors import S3Error, bad_argument

KEY_SIZE_MAX = 1_024
"""The most bytes of a new key, as in S3."""

_RANGE = re.compile(r"(?i:bytes)=[ \t,]*([0-9]*)-([0-9]*)[ \t,]*")
_NUMBER = re.compile(r"[0-9]{1,18}")
_TOKEN = re.compile(r"[-!#$%&'*+.^_`|~0-9a-z]+")
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")

_NEW_BUCKET = re.compile(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]")
_RESERVED = re.compile(
    r"\.\.|\.-|-\.|^[0-9]+(\.[0-9]+){3}$|^(xn--|sthree-|amzn-s3-demo-)|(-s3alias|--ol-s3|\.mrap|--x-s3|--table-s3)$"
)
"""The patterns that AWS forbids in the name of a general purpose bucket."""

_SIGNIFICANT = re.compile(
    r"(?i:x-amz-.*)|AWSAccessKeyId|Expires|Signature|response-.*|max-.*|.*marker|partNumber|uploadId|versionId"
    r"|prefix|delimiter|encoding-type|start-after|continuation-token"
)
"""The parameters that the gateway reads. Only other parameters may occur twice, with different values."""


class RequestHead(msgspec.Struct):
    """The parsed request line and headers of an S3 request."""

    method: str
    path: str  # as it was sent, with percent escapes
    query: dict[str, str]
    headers: dict[str, str]  # names in lower case; values in Latin-1, a character for each byte
    bucket: str
    key: str
    pairs: Sequence[tuple[str, str]] = ()  # all parameters, also repeated ones, for the signature
    is_hosted: bool = False  # the bucket came in the host name, and not in the path


def headers_of(lines: Iterable[tuple[bytes, bytes]]) -> dict[str, str]:
    """Decode the raw header lines of a request into a dict. The values of a repeated header are joined by commas."""
    headers: dict[str, str] = {}
    for raw_name, raw_value in lines:
        name = raw_name.decode("latin-1")
        value = raw_value.decode("latin-1")
        headers[name] = f"{headers[name]},{value}" if name in headers else value
    return headers


def head_of(
    method: str, path: bytes, query: bytes, lines: Iterable[tuple[bytes, bytes]], domains: tuple[str, ...] = ()
) -> RequestHead:
    """Parse the raw parts of a request. `domains` are the host names for `BUCKET.DOMAIN`. Raises `S3Error`."""
    headers = headers_of(lines)
    host_bucket, _ = host_of(headers.get("host", ""), domains)
    try:
        pairs = parse_qsl(query.decode(), keep_blank_values=True, errors="strict") if query else []
        sent_path = path.decode()
    except UnicodeDecodeError:
        raise S3Error("InvalidURI", "the URL is not valid UTF-8") from None
    bucket, key = place_of(f"/{host_bucket}{sent_path}" if host_bucket else sent_path)
    head = RequestHead(method, sent_path, dict(pairs), headers, bucket, key, pairs, is_hosted=bool(host_bucket))
    if len(head.query) < len(pairs):
        for name, value in pairs:
            if value != head.query[name] and _SIGNIFICANT.fullmatch(name):
                raise S3Error("InvalidURI", f"the parameter {name} appears twice in the URL")
    return head


@lru_cache(256)
def host_of(header: str, domains: tuple[str, ...]) -> tuple[str, str]:
    """Split the header `Host` into a bucket and the longest matching domain. With no bucket: "" and the host."""
    host = re.sub(r":[0-9]*$", "", header).strip("[]").lower().removesuffix(".")
    if host in domains:
        return "", host
    for domain in sorted(domains, key=len, reverse=True):
        if host.endswith(f".{domain}"):
            return host.removesuffix(f".{domain}"), domain
    return "", host


def place_of(path: str) -> tuple[str, str]:
    """Split the path of a URL into its bucket and its key, and decode percent escapes. Raises `S3Error`."""
    try:
        bucket, _, key = unquote(path, errors="strict").removeprefix("/").partition("/")
    except UnicodeDecodeError:
        raise S3Error("InvalidURI", "the URL is not valid UTF-8") from None
    if (bucket or key) and not is_bucket(bucket):
        text = f"{bucket!r} is not a valid bucket: a bucket is a folder in / whose name does not begin with a dot"
        raise S3Error("InvalidBucketName", text, BucketName=bucket)
    return bucket, key


def is_bucket(name: str) -> bool:
    """Return whether a folder in the root with this escaped name is a bucket. A name with a leading dot is not."""
    return name[:1] not in ("", ".") and (name.isprintable() or (can_show(name) and _is_valid_escape(name)))


def _is_valid_escape(text: str) -> bool:
    """Return whether a text is the escaped form of some name. Each name has exactly one such form."""
    return spell(unspell(text)) == text


def folder_of(bucket: str) -> str:
    """Return the path of a bucket's folder in the file system."""
    return f"/{unspell(bucket)}"


def check_new_bucket(name: str) -> None:
    """Raise `S3Error` unless AWS would give a new bucket this name."""
    if not _NEW_BUCKET.fullmatch(name):
        raise S3Error(
            "InvalidBucketName",
            "invalid bucket name: expected 3 to 63 lowercase letters, digits, dots and dashes",
            BucketName=name,
        )
    if found := _RESERVED.search(name):
        text = f"invalid name for a new bucket: S3 does not allow {found[0]!r} at this position in the name"
        raise S3Error("InvalidBucketName", text, BucketName=name)


def check_new_key(key: str) -> None:
    """Raise `S3Error` if the key for a new object is too long for S3, or cannot appear in an XML listing."""
    if len(key.encode()) > KEY_SIZE_MAX:
        text = f"a key may have at most {KEY_SIZE_MAX} bytes"
        raise S3Error("KeyTooLongError", text, Size=len(key.encode()), MaxSizeAllowed=KEY_SIZE_MAX)
    if not can_show(key):
        text = "the key has a control character, U+FFFE or U+FFFF; these are not allowed, since bucket listings are XML"
        raise S3Error("InvalidArgument", text, ArgumentName="key")


def path_of(bucket: str, key: str) -> str:
    """Return the path of an object's file, or of the folder for a key that ends with a slash. Raises `S3Error`.

    The key is unescaped (`escaping`). So each file has a key, whatever bytes its name has.
    """
    path = f"/{bucket}/{key.removesuffix('/')}"
    try:
        split(path)
    except BadPath as problem:
        raise S3Error("InvalidArgument", f"an object key must be a valid file path: {problem}") from None
    if path.isprintable():
        return path
    if not _is_valid_escape(path):
        text = (
            "the key has an invalid escape: characters above U+EFFFF are reserved to encode file names that are not "
            "UTF-8"
        )
        raise S3Error("InvalidArgument", text)
    return unspell(path)


def number_of(text: str, name: str) -> int:
    """Parse the parameter or header `name` as a number that is not negative. Raises `S3Error`."""
    if not _NUMBER.fullmatch(text):
        raise bad_argument(name, text, "a number")
    return int(text)


def check_version(version: str) -> None:
    """Raise `S3Error` unless a version id is `null`, the only version in a bucket without versioning."""
    if version != "null":
        raise bad_argument("versionId", version, "'null' (this gateway does not support versioning)")


def is_header(name: str, value: str) -> bool:
    """Return whether a name and a value may be sent as a header: the name is a token, and the value has no controls."""
    return _is_token(name) and (value.isprintable() or not _CONTROL.search(value))


@lru_cache(256)
def _is_token(name: str) -> bool:
    return bool(_TOKEN.fullmatch(name))


def range_of(text: str, size: int) -> tuple[int, int] | None:
    """Parse a `Range` header for an object of `size` bytes (RFC 9110 14.1.2). Return the start and the exclusive end.

    None means the whole object: the header is malformed, or has several ranges. Raises `InvalidRange` if the range
    begins behind the object's end.
    """
    matched = _RANGE.fullmatch(text)
    if matched is None or not any(matched.groups()):
        return None
    first, last = matched.groups()
    end = size
    if first:
        begin = _position(first)
        if last:
            if begin > _position(last):
                return None
            end = min(size, _position(last) + 1)
    else:  # `bytes=-N` asks for the last N bytes
        length = _position(last)
        if length and not size:  # Content-Range has no form for the end of an empty file
            return None
        begin = max(0, size - length)
    if begin >= size:
        error = S3Error(
            "InvalidRange",
            f"the requested range {text[:60]} is outside of the object, which has {size} bytes",
            RangeRequested=text[:200],
        )
        error.details["ActualObjectSize"] = size
        error.headers["content-range"] = f"bytes */{size}"
        raise error
    return begin, end


def _position(digits: str) -> int:
    """Parse a position in a range. It may have any number of digits, and 30 digits are beyond every file."""
    return int(digits.lstrip("0")[:30] or 0)


def matches(tags: str, etag: str, *, weak: bool = False) -> bool:
    """Return whether a header's list of ETags contains `etag` or `*`. `W/"..."` counts only with `weak`."""
    each_tag = (each.strip().removeprefix("W/" if weak else "") for each in tags.split(","))
    return any(each.strip('"') in ("*", etag.strip('"')) for each in each_tag)


def is_wanted(headers: Mapping[str, str], etag: str, mtime_s: int, prefix: str = "") -> bool:
    """Return whether a conditional read gets the object: False means "not modified". Raises `PreconditionFailed`.

    The `If-*` headers, whose names begin with `prefix`, are evaluated in the order of RFC 9110 13.2.2.
    """
    if_match = headers.get(f"{prefix}if-match")
    if if_match is not None:
        condition = "If-Match"
        holds = matches(if_match, etag)
    else:
        condition = "If-Unmodified-Since"
        until_s = seconds_of(headers.get(f"{prefix}if-unmodified-since", ""))
        holds = until_s is None or mtime_s <= until_s
    if not holds:
        text = "the object does not meet the conditions of the request"
        raise S3Error("PreconditionFailed", text, Condition=prefix + condition)
    if_none_match = headers.get(f"{prefix}if-none-match")
    if if_none_match is not None:
        return not matches(if_none_match, etag, weak=True)
    since_s = seconds_of(headers.get(f"{prefix}if-modified-since", ""))
    return since_s is None or mtime_s > since_s


def seconds_of(date: str) -> int | None:
    """Parse an HTTP date into seconds since 1970. Return None for a text that is no date."""
    try:
        parts = parsedate_tz(date) if date else None
        return None if parts is None else mktime_tz(parts)
    except (ValueError, OverflowError):
        return None
