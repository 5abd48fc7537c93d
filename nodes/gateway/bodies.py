"""Reads the bodies of requests, in JSON or msgpack, within limits of size, depth and number of containers.

A small body can become a huge or very deep value. So the limits are checked in linear time, before or while the value
is built.
"""

from __future__ import annotations

import re
from itertools import accumulate
from typing import Any

import msgpack  # type: ignore[import-untyped]
import msgspec

from zactor.message import MESSAGE_SIZE_MAX
from zactor.values.texts.text import is_plain_utf8, text_of

from .errors import GatewayError

DEPTH_MAX = 64
"""The most lists and maps within each other."""

CONTAINERS_MAX = 250_000
"""The most lists and maps in a body. Each takes about 100 bytes as a value, and only one or two in the body."""

_NO_STRUCTURE = bytes(set(range(256)) - set(b'"[]{}'))
_STEPS = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
_HALF_PAIR = re.compile(rb"(?<!\\)\\ud[89ab]..(?!\\ud[c-f])", re.IGNORECASE)
_check_syntax = msgspec.json.Decoder(msgspec.Raw).decode


def too_large() -> GatewayError:
    """Return the error for a body or a message above 8 MiB."""
    return GatewayError(413, "TooLarge", f"a request may have at most {MESSAGE_SIZE_MAX >> 20} MiB")


def malformed(because: object) -> GatewayError:
    """Return the error for a body that cannot be read."""
    return GatewayError(400, "BadRequest", str(because))


def bounded_json(body: bytes) -> bytes:
    """Check the size, depth and number of containers of a JSON body, but not its syntax. Raises `GatewayError`.

    Return the body in plain UTF-8, or `{}` for an empty body.
    """
    if len(body) > MESSAGE_SIZE_MAX:
        raise too_large()
    if not is_plain_utf8(body):  # as Windows saves files
        try:
            body = text_of(body).encode()
        except UnicodeError:
            raise malformed("the body is not JSON: it is not UTF-8") from None
    if len(body) > DEPTH_MAX and body.count(b"[") + body.count(b"{") > DEPTH_MAX:
        # Keep only the brackets outside of strings. Each becomes +1 or -1, and their running sum is the depth.
        unescaped = body.replace(b"\\\\", b"").replace(b'\\"', b"")
        marks = unescaped.translate(None, _NO_STRUCTURE).replace(b'""', b"")
        brackets = b"".join(marks.split(b'"')[::2])
        depths = accumulate(memoryview(brackets[: 2 * CONTAINERS_MAX].translate(_STEPS)).cast("b"))
        _check_structure(max(depths, default=0), len(brackets) // 2)
    return body or b"{}"


def check_json(body: bytes) -> None:
    """Raise `GatewayError` (400) unless a body is valid JSON in UTF-8. Call `bounded_json` first."""
    try:
        body.decode()
        _check_syntax(body)
    except UnicodeError:
        raise malformed(
            "the body is not JSON: it is not UTF-8; if it is encoded as Windows-1252 or Latin-1, convert it to UTF-8"
        ) from None
    except (msgspec.DecodeError, RecursionError) as problem:
        because = str(problem).removeprefix("JSON is malformed: ")
        if _HALF_PAIR.search(body):  # msgspec calls that "truncated"
            because = "a text has half a surrogate pair, which happens when a text is cut within an emoji"
        raise malformed(f"the body is not JSON: {because}") from None


def unpacked(body: bytes) -> Any:
    """Return the value of a msgpack body. The only extension allowed is the timestamp. Raises `GatewayError`."""
    if len(body) > MESSAGE_SIZE_MAX:
        raise too_large()
    count = 0

    def counted(container: Any) -> Any:
        nonlocal count
        count += 1
        if count > CONTAINERS_MAX:
            _check_structure(0, count)
        return container

    try:
        # `unpackb` allows no length that the body cannot hold.
        value = msgpack.unpackb(
            body or b"\x80", strict_map_key=False, timestamp=3, list_hook=counted, object_hook=counted, ext_hook=_no_ext
        )
    except msgpack.StackError:
        raise _too_deep() from None
    except (ValueError, TypeError, OverflowError, msgpack.UnpackException) as problem:
        raise malformed(
            f"the body is not a single valid msgpack value: {str(problem)[:100] or 'invalid byte'}"
        ) from None
    if count > DEPTH_MAX:
        _check_structure(_depth_of(value), count)
    return value


def _no_ext(code: int, _content: bytes) -> None:
    raise ValueError(f"the msgpack extension type {code} is not supported")


def _depth_of(value: Any) -> int:
    """Return the depth of a list or map, but count only to just above `DEPTH_MAX`."""
    level = [value]
    depth = 0
    while level and depth <= DEPTH_MAX:
        parts = (each.values() if each.__class__ is dict else each for each in level)
        level = [part for each in parts for part in each if part.__class__ in (list, dict)]
        depth += 1
    return depth


def _check_structure(depth: int, count: int) -> None:
    if depth > DEPTH_MAX:
        raise _too_deep()
    if count > CONTAINERS_MAX:
        raise GatewayError(413, "TooLarge", f"a request may have at most {CONTAINERS_MAX:,} lists and maps")


def _too_deep() -> GatewayError:
    return malformed(f"a request may nest lists and maps at most {DEPTH_MAX} levels deep")
