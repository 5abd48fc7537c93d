"""The S3 gateway: it authenticates each request, finds its call, and turns every failure into an error of S3.

The gateway keeps no state of objects or uploads: all of that is in the file system. Background tasks reload changed
keys and certificates, and remove old multipart uploads. Read `S3Gateway._serve` first.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
import time
import traceback
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any

from zactor.errors import Failure, Refused, UserError
from zactor.servers.http import server as http_server
from zactor.servers.http.access import cannot_listen, renewing, url_of
from zactor.servers.http.exchange import HttpExchange
from zactor.servers.http.readers import Log
from zactor.servers.http.rules import FaultKind, HttpFault
from zactor.servers.request_spans import begin_http, end_http
from zactor.servers.sidecar import NO_ANSWER
from zactor.system.own_users import Gate, OwnUsers, no_gate

from ..clients.client import FilesClient
from . import checksums, multipart, objects, signature
from .access import WatchedFiles, read_certificate, read_keys
from .calls import CALLS, call_of, check_headers
from .documents import XML, error_document
from .errors import STATUS, S3Error
from .head import RequestHead, head_of, headers_of, host_of
from .request import LARGE_AT_ONCE, S3Request, new_id
from .settings import S3Settings, is_loopback

RELOAD_EVERY_S = 1.0
"""Seconds between two checks for changed files of keys and certificates."""
EXPIRE_EVERY_S = 600.0
"""The most seconds between two searches for old multipart uploads."""

EVENTS_MAX = 20
"""The most refused requests that are logged in a second. All refused requests are counted."""

Listening = Callable[[str, int], AbstractAsyncContextManager[socket.socket]]
"""A function that gets a host and a port, and provides a listening socket for an `async with` block."""

_WAYS = "give the gateway `keys`, or the setting `all_users: true` (the flags --keys and --all-users)"

_FAULT_CODES: dict[FaultKind, str] = {
    "not_http": "InvalidRequest",
    "head_too_large": "RequestHeaderSectionTooLarge",
    "address_too_long": "RequestHeaderSectionTooLarge",
    "unknown_coding": "NotImplemented",
    "version": "InvalidRequest",
    "busy": "SlowDown",
    "other_user": "AccessDenied",
    "incomplete_body": "IncompleteBody",
    "timeout": "RequestTimeout",
}


class S3Gateway:
    """Serves the S3 protocol on a file system. Paths in the settings are relative to `folder`.

    The constructor raises `UserError` for wrong settings, and for files of keys or certificates that it cannot use.
    """

    def __init__(self, settings: S3Settings, folder: Path, log: Log) -> None:
        self.served = 0
        self.refused = 0
        self.count_request: Callable[[str, int], None] = lambda _call, _status: None
        self.spans: Any = None  # the `SpanMaker` of its process, if that exports spans
        self._settings = settings
        self._log = log
        self._address = settings.address()
        self._origins = settings.pages()
        self._domains = settings.names()
        self._key_table = settings.table()
        self._keys = None
        if settings.keys is not None:
            self._keys = WatchedFiles(read_keys, folder / settings.keys.expanduser())
        self._tls = None
        if settings.certificate is not None:
            certificate = folder / settings.certificate.expanduser()
            private_key = folder / (settings.private_key or settings.certificate).expanduser()
            self._tls = WatchedFiles(read_certificate, certificate, private_key)
        self._large_body_slots = asyncio.Semaphore(LARGE_AT_ONCE)
        self._injected_errors: dict[str, tuple[int, str]] = {}  # by call: how many more requests fail, and the code
        self._logged_this_second = 0

    async def serve(self, files: FilesClient, listening: Listening, ready: Callable[[str], None]) -> None:
        """Listen, and serve requests until the task is cancelled. `ready` gets the URL once the port is open."""
        self._files = files
        async with contextlib.AsyncExitStack() as stack:
            host, port = self._address
            try:
                listener = await stack.enter_async_context(listening(host, port))
            except OSError as problem:
                raise cannot_listen(self._settings.listen, problem) from None
            self._url = url_of(host, listener.getsockname()[1], has_tls=self._tls is not None)
            ready(self._url)
            async with asyncio.TaskGroup() as group:
                group.create_task(self._reload_files())
                group.create_task(self._expire_uploads())
                tls = None if self._tls is None else renewing(self._tls)
                is_shared = self._settings.has_keys or self._settings.all_users
                gate = no_gate if is_shared else OwnUsers(_WAYS, self._log).refusal
                await S3HttpServer(self._answer, tls, self._log, gate).run_at(listener)

    def fail(self, times: int, call: str, code: str) -> None:
        """Answer the next `times` requests of `call`, or of any call for "", with the error `code`.

        Raises `Refused` for an unknown call or code.
        """
        for name, known in ((call, ["", *(each.name for each in CALLS.values())]), (code, list(STATUS))):
            if name not in known:
                raise Refused(
                    f"cannot inject the error: {name!r} is not a known S3 call or error code. Use one of "
                    f"{', '.join(filter(None, known))}"
                )
        self._injected_errors[call] = (times, code)

    # --- requests
    async def _answer(self, scope: Any, receive: Any, send: Any) -> None:
        """Answer one HTTP request, with its result or with an error document. This is the ASGI application."""
        exchange = HttpExchange(scope, receive, send)
        request = S3Request(self._files, self._large_body_slots, exchange, self._url)
        span = begin_http(self.spans, scope)
        try:
            await self._serve_or_refuse(request, scope)
        finally:
            self.count_request(request.call_name, exchange.status or NO_ANSWER)
            if span is not None:
                end_http(span, scope, request.call_name, exchange.status)

    async def _serve_or_refuse(self, request: S3Request, scope: Any) -> None:
        log_fields: dict[str, Any] = {}
        self.served += 1
        try:
            await self._serve(request, scope, log_fields)
            return
        except asyncio.CancelledError:  # the gateway ends, and uvicorn would print this as an error
            await asyncio.sleep(0)
            return
        except S3Error as problem:
            error = problem
        except HttpFault as problem:
            error = error_of_fault(problem)
        except Failure as problem:
            error = await objects.error_of_write(
                request, problem, request.head.key, request.head.headers.get("if-match")
            )
        except Exception:  # a bug in the gateway must end only this request
            log_fields["traceback"] = traceback.format_exc()
            error = S3Error("InternalError", "the gateway had an internal error; see its log for the cause")
        if error.code in ("NoSuchBucket", "BucketNotEmpty", "BucketAlreadyExists") and hasattr(request, "head"):
            error.details.setdefault("BucketName", request.head.bucket)
        client, *_ = scope["client"] or ("",)
        log_fields |= {"method": scope["method"], "path": scope["path"][:200], "client": client, "request": request.id}
        self._log_refusal(error, log_fields)
        request.cors = self._origins.headers(headers_of(scope["headers"]))
        await request.refuse(error, scope["raw_path"].decode("latin-1"))

    async def _serve(self, request: S3Request, scope: Any, log_fields: dict[str, Any]) -> None:
        """Parse a request, check its signature, headers and rights, and run its call. Raises `S3Error`."""
        if scope["method"] == "OPTIONS":
            # A browser's preflight is never signed. It passes, so that the page sees the error of the real request.
            asked = headers_of(scope["headers"])
            await request.answer(200, self._origins.headers(asked) | self._origins.preflight(asked))
            return
        head = head_of(scope["method"], scope["raw_path"], scope["query_string"], scope["headers"], self._domains)
        request.head = head
        request.cors = self._origins.headers(head.headers)
        # The call is found before the signature is checked: an unserved call may be signed by an unknown method.
        call = call_of(head)
        request.call_name = call.name
        log_fields["key"] = self._authenticate(request)
        if head.query and (presigned := signature.presigned_headers(head)):
            head.headers = checksums.without_guesses(presigned) | head.headers
            call = call_of(head)  # a header in the address may turn a put into a copy
        check_headers(head)
        call.check(request.access, head)
        await call.check_links(request)
        if self._injected_errors:
            self._raise_injected_error(call.name)
        await call.serve(request)

    def _authenticate(self, request: S3Request) -> str:
        """Verify the signature, and give the request its key's rights. Return the key's name. Raises `S3Error`.

        A gateway without keys only refuses foreign hosts and web pages, and returns "".
        """
        if not self._settings.has_keys:
            self._check_local(request.head)
            return ""
        keys = self._key_table if self._keys is None else self._keys.value

        def secret_of(name: str) -> str:
            if name not in keys:
                raise S3Error("InvalidAccessKeyId", "this access key does not exist", AWSAccessKeyId=name)
            return keys[name].secret

        name, request.chain = signature.verify(request.head, secret_of, time.time())
        request.access = keys[name]
        return name

    def _check_local(self, head: RequestHead) -> None:
        """Raise `AccessDenied` for a request with a foreign `Host`, or from a web page that is not in `origins`.

        This protects a gateway without keys from pages that a browser on this computer has open. The check of `Host`
        stops DNS rebinding, in which a foreign name is made to resolve to loopback.
        """
        _, host = host_of(head.headers.get("host", "localhost"), self._domains)
        if host not in self._domains and not is_loopback(host):
            text = (
                "this gateway has no access keys, so the host in the URL must be 127.0.0.1, localhost, or a name in "
                "the gateway's setting `domains`"
            )
            raise S3Error("AccessDenied", text)
        is_page = "origin" in head.headers or head.headers.get("sec-fetch-site") == "cross-site"
        if is_page and not self._origins.allows(head.headers.get("origin", "")):
            raise S3Error(
                "AccessDenied",
                "the request comes from a web page whose origin is not allowed (CORS). Add that origin to the "
                "gateway's setting `origins`, or configure access keys and sign the request",
            )

    def _raise_injected_error(self, name: str) -> None:
        for call, (times, code) in self._injected_errors.items():
            if times > 0 and call in ("", name):
                self._injected_errors[call] = (times - 1, code)
                raise S3Error(code, "this error was injected for a test")

    def _log_refusal(self, error: S3Error, log_fields: dict[str, Any]) -> None:
        if error.status in (404, 412, 416):  # normal answers: a missing key, a false condition, a range behind the end
            return
        self.refused += 1
        self._logged_this_second += 1
        if self._logged_this_second <= EVENTS_MAX:
            level = "error" if "traceback" in log_fields else "warning"
            self._log(level, "request_refused", {"code": error.code, "because": str(error)[:300], **log_fields})

    # --- background tasks
    async def _reload_files(self) -> None:
        while True:
            await asyncio.sleep(RELOAD_EVERY_S)
            self._logged_this_second = 0
            for watched in (self._keys, self._tls):
                try:
                    if watched is not None and watched.refresh():
                        self._log("info", "file_reloaded", {"file": str(watched.paths[0])})
                except (UserError, OSError) as problem:
                    self._log(
                        "warning",
                        "reload_failed",
                        {"because": f"{problem}; the last valid version of the file stays in use"},
                    )

    async def _expire_uploads(self) -> None:
        after_ns = self._settings.expire_after
        while True:
            try:
                if count := await multipart.expire(self._files, time.time_ns() - after_ns):
                    self._log("info", "uploads_expired", {"count": count})
            except Failure as problem:
                self._log("warning", "expiry_failed", {"because": str(problem)})
            await asyncio.sleep(min(EXPIRE_EVERY_S, after_ns / 4e9))


class S3HttpServer(http_server.HttpServer):
    """An HTTP server for an ASGI application, which answers malformed requests with an XML error document of S3."""

    def __init__(
        self,
        application: Callable[..., Any],
        tls: ssl.SSLContext | None,
        log: Log = http_server.no_log,
        gate: Gate = no_gate,
    ) -> None:
        super().__init__(application, tls, _fault_answer, log, http_server.ServerOptions(gate=gate))


def _fault_answer(fault: HttpFault) -> tuple[int, str, bytes]:
    """Return the status, the content type and the body of the answer to a malformed request."""
    error = error_of_fault(fault)
    return error.status, XML, error_document(error, "", new_id())


def error_of_fault(fault: HttpFault) -> S3Error:
    """Translate a fault of the HTTP layer, such as a timeout, into the matching error of S3."""
    return S3Error(_FAULT_CODES[fault.kind], str(fault))
