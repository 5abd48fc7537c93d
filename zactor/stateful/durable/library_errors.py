"""The parts of libraries' exceptions that callers read, and that are no storable values.

Code that catches the error of a step reads `response` or `headers` of an HTTP error, and `errors()` of pydantic's
error. If these objects were left out like other unstorable values, the `except` block would fail. So they are stored as
plain values, and made again by the library. The errors of SDKs such as OpenAI and Stripe hold the objects of the
underlying HTTP client. A library is imported only for an error that needs the library.
"""

from __future__ import annotations

import contextlib
import importlib
import io
import json
import sys
from collections.abc import Callable
from typing import Any, TypeAlias
from urllib.parse import urlsplit

CONTENT_SIZE_MAX = 64 << 10
"""Bytes of the body of a response. A longer body is cut off."""

_HEADERS_LEFT_OUT = frozenset({"set-cookie", "content-encoding", "content-length", "transfer-encoding"})
"""A cookie is a secret. The other headers describe the body in transit, and not the stored body."""

_HTTPX = ("httpx", "httpx2")
"""Two packages with the same classes."""

_HEADER_CLASSES = (
    *((module, "Headers") for module in _HTTPX),
    ("requests.structures", "CaseInsensitiveDict"),
    ("urllib3", "HTTPHeaderDict"),
    ("multidict", "CIMultiDict"),
    ("multidict", "CIMultiDictProxy"),
)

LibraryPart: TypeAlias = tuple[Any, ...]
"""The name of a form in `_MAKERS`, followed by the plain arguments for that maker."""

_Headers: TypeAlias = list[tuple[str, str]]


def read_body(error: BaseException) -> None:
    """Read the body of a urllib error from the socket. This blocks, so call it in the step's thread."""
    chain: list[Any] = [error]
    for each in chain:  # which grows meanwhile
        if _is(each, "urllib.error", "HTTPError") and not isinstance(each.fp, io.BytesIO):
            with contextlib.suppress(Exception), each.fp as source:  # the connection may break, too
                each.fp = io.BytesIO(source.read(CONTENT_SIZE_MAX))
        inner = (each.__cause__, *(each.exceptions if isinstance(each, BaseExceptionGroup) else ()))
        chain += [one for one in inner if one is not None and not any(one is seen for seen in chain[:100])]


def library_part(value: object, size: int = CONTENT_SIZE_MAX) -> LibraryPart | None:
    """Return the stored form of an object of a library, or None for any other. A body gets at most `size` bytes."""
    if value.__class__.__module__ == "builtins":
        return None
    with contextlib.suppress(Exception):  # such an object may be incomplete, as that of a mock is
        return _http_part(value, size) or _other_part(value, size)
    return None


def from_library_part(part: LibraryPart) -> Any:
    """Return a new object like the stored one. Raises any error of the library, or ImportError."""
    form, *arguments = part
    return _MAKERS[form](*arguments)


def _http_part(value: Any, size: int) -> LibraryPart | None:
    for module in _HTTPX:
        if _is(value, module, "Request"):
            return f"{module}.Request", value.method, _without_secrets(value.url)
        if _is(value, module, "Response"):
            request = library_part(vars(value).get("_request"))
            return f"{module}.Response", *_answer(value, value.headers.multi_items(), size), request and request[1:]
    if _is(value, "requests", "Response"):
        answer = _answer(value, value.headers.items(), size)
        return "requests.Response", *answer, _without_secrets(value.url or ""), value.reason, value.encoding
    if _is(value, "requests", "PreparedRequest"):
        return "requests.PreparedRequest", value.method, _without_secrets(value.url or "")
    if _is(value, "aiohttp", "RequestInfo"):
        return "aiohttp.RequestInfo", value.method, _without_secrets(value.url)
    if _is(value, "urllib.error", "HTTPError") and type(value).__module__ == "urllib.error":
        body = value.fp.getvalue()[:size] if isinstance(value.fp, io.BytesIO) else b""
        headers = _kept((value.hdrs or {}).items())
        return "urllib.HTTPError", _without_secrets(value.filename), value.code, str(value.msg), headers, body
    for module, name in _HEADER_CLASSES:
        if _is(value, module, name):
            return "headers", module, name, _kept(value.items())
    return None


def _other_part(value: Any, size: int) -> LibraryPart | None:
    if _is(value, "pydantic_core", "ValidationError"):
        errors = json.loads(value.json(include_url=False, include_input=False))
        while len(errors) > 1 and len(json.dumps(errors)) > 3 * size:
            del errors[len(errors) // 2 :]
        return "ValidationError", value.title, json.dumps(errors)
    if _is(value, "stripe", "ErrorObject"):
        return ("stripe.ErrorObject", str(value)) if len(str(value)) <= size else None  # its text is JSON
    return None


def _is(value: object, module: str, name: str) -> bool:
    return isinstance(value, getattr(sys.modules.get(module), name, ()))  # not imported: it has no objects


def _without_secrets(url: object) -> str:
    """Return a URL without user, password and query."""
    parts = urlsplit(str(url))
    _, _, host_and_port = parts.netloc.rpartition("@")
    return parts._replace(netloc=host_and_port, query="", fragment="").geturl()


def _kept(headers: Any) -> _Headers:
    return [(str(name), str(value)) for name, value in headers if name.lower() not in _HEADERS_LEFT_OUT]


def _answer(response: Any, headers: Any, size: int) -> tuple[int, _Headers, bytes]:
    content = vars(response).get("_content") or b""  # `content` would read a stream, on the loop of the process
    return int(response.status_code), _kept(headers), bytes(content[:size])


def _httpx_makers(module: str) -> dict[str, Callable[..., object]]:
    def request(method: str, url: str) -> object:
        return importlib.import_module(module).Request(method, url)

    def response(status: int, headers: _Headers, content: bytes, its_request: Any) -> object:
        encoded = [(name.encode(), value.encode()) for name, value in headers]
        made = its_request and request(*its_request)
        return importlib.import_module(module).Response(status, headers=encoded, content=content, request=made)

    return {f"{module}.Request": request, f"{module}.Response": response}


def _requests_response(status: int, headers: _Headers, content: bytes, *others: object) -> object:
    response = importlib.import_module("requests").Response()
    response.status_code = status
    response._content = content
    response._content_consumed = True
    response.url, response.reason, response.encoding = others
    response.headers.update(headers)
    return response


def _requests_request(method: str, url: str) -> object:
    request = importlib.import_module("requests").PreparedRequest()
    request.method = method
    request.url = url
    return request


def _aiohttp_request(method: str, url: str) -> object:
    address = importlib.import_module("yarl").URL(url)
    headers = _headers("multidict", "CIMultiDictProxy", [])
    return importlib.import_module("aiohttp").RequestInfo(address, method, headers, address)


def _urllib_error(url: str, code: int, reason: str, headers: _Headers, body: bytes) -> object:
    message = importlib.import_module("http.client").HTTPMessage()
    for name, value in headers:
        message[name] = value
    return importlib.import_module("urllib.error").HTTPError(url, code, reason, message, io.BytesIO(body))


def _headers(module: str, name: str, headers: _Headers) -> object:
    if (module, name) not in _HEADER_CLASSES:  # the names come from stored bytes, and choose what is imported
        raise LookupError(name)
    library = importlib.import_module(module)
    return getattr(library, name)(library.CIMultiDict(headers) if name == "CIMultiDictProxy" else headers)


def _validation_error(title: str, errors: str) -> object:
    core = importlib.import_module("pydantic_core")
    lines = [
        {"type": core.PydanticCustomError(each["type"], each["msg"], each.get("ctx")), "loc": tuple(each["loc"])}
        for each in json.loads(errors)
    ]
    return core.ValidationError.from_exception_data(title, lines, hide_input=True)


def _stripe_error(content: str) -> object:
    return importlib.import_module("stripe").ErrorObject.construct_from(json.loads(content), None)


_MAKERS: dict[str, Callable[..., object]] = {  # the keys are stored, so they must not change
    **{name: maker for module in _HTTPX for name, maker in _httpx_makers(module).items()},
    "requests.Response": _requests_response,
    "requests.PreparedRequest": _requests_request,
    "aiohttp.RequestInfo": _aiohttp_request,
    "urllib.HTTPError": _urllib_error,
    "headers": _headers,
    "ValidationError": _validation_error,
    "stripe.ErrorObject": _stripe_error,
}
