"""JSON for callers: answers, and errors as the problem details of RFC 9457."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

import msgspec

from zactor.message import format_id
from zactor.servers.http.rules import FAULT_STATUS, HttpFault
from zactor.values.input import words
from zactor.values.texts.text import join, readable

from ..errors import GatewayError

PROBLEM_JSON = "application/problem+json"

_encode = msgspec.json.Encoder().encode
_PHRASES = {each.value: each.phrase for each in HTTPStatus}
_FAULT_NAMES = {
    400: "BadRequest",
    403: "Forbidden",
    408: "RequestTimeout",
    414: "UriTooLong",
    431: "HeadTooLarge",
    501: "NotImplemented",
    503: "Unavailable",
    505: "VersionNotSupported",
}
_LINES = {401: b'www-authenticate: Bearer realm="zactor"\r\n', 429: b"retry-after: 1\r\n", 503: b"retry-after: 1\r\n"}


def to_json(value: Any) -> bytes:
    """Return a plain value as one line of JSON. A number that JSON lacks is a word, such as "NaN"."""
    line = _encode(value)
    return _encode(words.plain(value)) if b"null" in line and value.__class__ is not str else line


def on_one_line(json: bytes) -> bytes:
    """Escape the Unicode line ends that JSON allows. `iter_lines` of httpx and of requests would split there."""
    if json.isascii():
        return json
    return (
        json.replace(b"\xc2\x85", rb"\u0085").replace(b"\xe2\x80\xa8", rb"\u2028").replace(b"\xe2\x80\xa9", rb"\u2029")
    )


def problem_json(error: GatewayError, message_id: int = 0) -> bytes:
    """Return the problem details of an error, as JSON."""
    body: dict[str, Any] = {
        "type": "about:blank",
        "title": _PHRASES.get(error.status, error.name),
        "status": error.status,
        "error": error.name,
        "detail": readable(str(error)),
    }
    if error.path is not None:
        body["path"] = readable(join("", *error.path))
    if message_id:
        body["message_id"] = format_id(message_id)
    return _encode(body)


def problem_lines(error: GatewayError) -> bytes:
    """Return the header lines for an error: its content type, and `retry-after` or `www-authenticate` if due."""
    return b"content-type: %b\r\n%b" % (PROBLEM_JSON.encode(), _LINES.get(error.status, b""))


def error_of_fault(fault: HttpFault) -> GatewayError:
    """Return the error for a request that breaks the rules of HTTP."""
    status = FAULT_STATUS[fault.kind]
    return GatewayError(status, _FAULT_NAMES[status], str(fault))


def worded(fault: HttpFault) -> tuple[int, str, bytes]:
    """Return status, content type and body of the error answer to a request that breaks the rules of HTTP."""
    error = error_of_fault(fault)
    return error.status, PROBLEM_JSON, problem_json(error)
