"""The rules of HTTP that the parser leaves to the server (RFC 9110 and 9112), and the limits of a request.

This module is pure. `HttpFault` names the broken rule, and each gateway words the fault in its own protocol.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from http import HTTPStatus
from typing import Literal, TypeAlias

HEAD_BYTES_MAX = 32 << 10

PIPELINE_MAX = 16
"""The most requests of one connection that wait behind the request that is being answered."""

SILENT_S = 60.0
"""Seconds for a client to send the next piece. A reader may fall so far behind the lowest rate."""

HEAD_S = 10.0
"""Seconds for a whole head from its first byte, and for the handshake of TLS."""

DRAIN_S = 2.0
"""Seconds in which the rest of a refused request is discarded. Many clients read only after they have sent all."""

NOT_HTTP = "this is not HTTP, or a body is longer than Content-Length"
CR_TWICE = "a header ends with CR twice; if its value is from a file, remove the Windows line ending there"
LONG_HEAD = f"the request line and the headers may have at most {HEAD_BYTES_MAX} bytes"

STATUS_LINE = {code: b"HTTP/1.1 %d \r\n" % code for code in range(100, 600)}
"""The first line of an answer. The phrase may be empty (RFC 9112 4)."""
STATUS_LINE |= {each.value: b"HTTP/1.1 %d %b\r\n" % (each.value, each.phrase.encode()) for each in HTTPStatus}

HeaderPairs: TypeAlias = list[tuple[bytes, bytes]]

FaultKind = Literal[
    "not_http",
    "head_too_large",
    "address_too_long",
    "incomplete_body",
    "timeout",
    "unknown_coding",
    "version",
    "busy",
    "other_user",
]

FAULT_STATUS: dict[FaultKind, int] = {
    "not_http": 400,
    "head_too_large": 431,
    "address_too_long": 414,
    "incomplete_body": 400,
    "timeout": 408,
    "unknown_coding": 501,
    "version": 505,
    "busy": 503,
    "other_user": 403,
}

# RFC 3986 3.2.2 and 3.2.3. An empty host is valid: a client sends it for an address without a host.
_HOST = re.compile(rb"(\[[0-9A-Za-z:.%_~-]+\]|[0-9A-Za-z._~%!$&'()*+,;=-]*)(:[0-9]*)?")
_ABSOLUTE = re.compile(rb"(?i:https?)://([^/?#]+)(.*)", re.DOTALL)


class HttpFault(Exception):
    """A request that breaks the rules of HTTP or a limit of the server, or a client that has gone."""

    def __init__(self, kind: FaultKind, text: str) -> None:
        super().__init__(text)
        self.kind = kind


Wording = Callable[[HttpFault], tuple[int, str, bytes]]
"""A function that returns the status, the content type and the body of the answer to a fault."""


def in_plain_text(fault: HttpFault) -> tuple[int, str, bytes]:
    """Return status, content type and body of a plain text answer to a fault."""
    return FAULT_STATUS[fault.kind], "text/plain; charset=utf-8", f"{fault}\n".encode()


def busy(because: str) -> HttpFault:
    """Return the fault for a request that the server has no room for. The client may repeat it."""
    return HttpFault("busy", f"{because}; the request was not handled")


def long_head(target: bytes) -> HttpFault:
    """Return the fault for a head above the limit. RFC 9112 3 has a status of its own for a long address."""
    return HttpFault("address_too_long" if len(target) > HEAD_BYTES_MAX // 2 else "head_too_large", LONG_HEAD)


def check_head(version: str, headers: HeaderPairs) -> None:
    """Raise `HttpFault` for a head whose host or whose body two servers could read differently."""
    if version == "0.9":  # the parser's name for a line without a version, which RFC 9112 3 calls invalid
        raise HttpFault("not_http", "the first line of a request must end with its version, such as HTTP/1.1")
    if version not in ("1.0", "1.1"):
        raise HttpFault("version", f"this server supports only HTTP 1.0 and 1.1, not {version}")
    hosts = [value for name, value in headers if name == b"host"]
    # RFC 9112 3.2
    if len(hosts) > 1:
        raise HttpFault("not_http", "a request may have only one Host header")
    if not hosts and version == "1.1":
        raise HttpFault("not_http", "a request needs a Host header")
    if hosts and not _HOST.fullmatch(hosts[0]):
        raise HttpFault("not_http", "expected a host name with an optional port in the Host header")
    codings = [value for name, value in headers if name == b"transfer-encoding"]
    if codings:
        _check_codings(version, [each.strip(b" \t").lower() for each in b",".join(codings).split(b",")])


def _check_codings(version: str, codings: list[bytes]) -> None:
    """Apply RFC 9112 6.1. The parser would pass on a body of `gzip, chunked` as if it were not compressed."""
    if version == "1.0":
        raise HttpFault("not_http", "HTTP/1.0 has no Transfer-Encoding header: send Content-Length instead")
    if codings[-1] != b"chunked" or codings.count(b"chunked") > 1:
        raise HttpFault("not_http", "the header Transfer-Encoding must list 'chunked' exactly once, as its last value")
    if any(codings[:-1]):
        raise HttpFault("unknown_coding", "this server supports only the Transfer-Encoding chunked")


def in_origin_form(target: bytes, headers: HeaderPairs) -> tuple[bytes, HeaderPairs]:
    """Turn an absolute target such as `http://host/path` into a path and a Host header. Raises `HttpFault`.

    The host in a whole address counts, and the header `Host` does not (RFC 9112 3.2.2).
    """
    if target == b"*":
        return target, headers
    matched = _ABSOLUTE.fullmatch(target)
    if matched is None or not _HOST.fullmatch(matched[1]):
        raise HttpFault(
            "not_http",
            "the request's target is invalid: expected a path such as /path, or a URL such as http://localhost/path "
            "(without a user name)",
        )
    host, rest = matched.groups()
    others = [line for line in headers if line[0] != b"host"]
    return b"/" + rest.removeprefix(b"/"), [(b"host", host), *others]
