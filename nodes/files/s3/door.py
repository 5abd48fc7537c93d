"""The door: it admits requests, hands them to their calls, and looks after keys, certificate and old uploads."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import socket
import ssl
import time
import traceback
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any

from zactor.errors import Failure, Refused, UserError

from ..client import FilesClient
from . import multipart, signature
from .access import Watched, read_certificate, read_keys
from .calls import CALLS, call_of
from .connection import HttpServer
from .errors import STATUS, S3Error, error_of
from .head import Head, head_of
from .request import LARGE_AT_ONCE, Request
from .settings import DoorSettings, is_loopback

LOOK_S = 1.0
EXPIRE_EVERY_S = 600.0

EVENTS_MAX = 20
"""Refused requests that are logged in a second. All are counted."""

Log = Callable[[str, str, dict[str, Any]], None]
"""A function that gets the level, the name and the fields of an event."""

Listening = Callable[[str, int], AbstractAsyncContextManager[socket.socket]]


class Door:
    """Serves S3 on a file system. Paths in the settings are relative to `folder`. Raises `UserError`."""

    def __init__(self, settings: DoorSettings, folder: Path, log: Log) -> None:
        self.served = self.refused = 0
        self._settings, self._log = settings, log
        self._address = settings.address()
        keys, certificate, private_key = (
            each and folder / each.expanduser() for each in (settings.keys, settings.certificate, settings.private_key)
        )
        self._keys = None if keys is None else Watched(read_keys, keys)
        self._tls = None if certificate is None else Watched(read_certificate, certificate, private_key or certificate)
        self._turns = asyncio.Semaphore(LARGE_AT_ONCE)
        self._failures: dict[str, tuple[int, str]] = {}
        self._logged = 0

    async def serve(self, files: FilesClient, listening: Listening, ready: Callable[[str], None]) -> None:
        """Serve until cancelled. `ready` gets the URL."""
        self._files = files
        async with contextlib.AsyncExitStack() as stack:
            try:
                listener = await stack.enter_async_context(listening(*self._address))
            except OSError as problem:
                because = os.strerror(problem.errno) if problem.errno and problem.errno > 0 else "no such host"
                raise UserError(f"{self._settings.listen}: {because.lower()}; listen at another address") from None
            host = f"[{self._address[0]}]" if ":" in self._address[0] else self._address[0]
            ready(f"{'http' if self._tls is None else 'https'}://{host}:{listener.getsockname()[1]}")
            async with asyncio.TaskGroup() as group:
                group.create_task(self._watch())
                group.create_task(self._expire())
                await HttpServer(self._answer, self._context()).run_at(listener)

    def _context(self) -> ssl.SSLContext | None:
        """Return a context that hands each new connection to the present certificate."""
        if (tls := self._tls) is None:
            return None
        tls.value.sni_callback = lambda connection, _name, _first: setattr(connection, "context", tls.value)
        return tls.value

    def fail(self, times: int, call: str, code: str) -> None:
        """Answer the next requests of a call, or with "" of any, with an error. Raises `Refused` for unknown names."""
        for name, known in ((call, ["", *(each.name for each in CALLS.values())]), (code, list(STATUS))):
            if name not in known:
                raise Refused(f"expected one of {', '.join(filter(None, known))}; found {name!r}")
        self._failures[call] = (times, code)

    # --- requests
    async def _answer(self, scope: Any, receive: Any, send: Any) -> None:
        request = Request(self._files, self._turns, scope["state"]["transport"], receive, send)
        about = {"method": scope["method"], "path": scope["path"][:200], "client": (scope["client"] or ("",))[0]}
        self.served += 1
        try:
            head = request.head = head_of(scope["method"], scope["raw_path"], scope["query_string"], scope["headers"])
            request.is_held_back = "expect" in head.headers
            request.has_body = (
                request.is_held_back
                or "transfer-encoding" in head.headers
                or head.headers.get("content-length", "0") != "0"
            )
            about["key"] = self._admit(request)
            head.headers = signature.in_address(head) | head.headers
            call = call_of(head)
            call.check(request.access, head)
            self._fail_if_wanted(call.name)
            await call.serve(request)
            return
        except asyncio.CancelledError:  # the door ends, and uvicorn would print this as a mistake
            await asyncio.sleep(0)
            return
        except S3Error as problem:
            error = problem
        except Failure as problem:
            error = error_of(problem)
        except Exception:  # a mistake of ours ends one request, and not those of all clients
            about["traceback"] = traceback.format_exc()
            error = S3Error("InternalError", "the door has failed; its log says why")
        self._note(error, about)
        await request.refuse(error)

    def _admit(self, request: Request) -> str:
        """Find out who asks, and return the name of the key. Raises `S3Error`."""
        if self._keys is None:
            _check_local(request.head)
            return ""
        keys = self._keys.value

        def secret_of(name: str) -> str:
            if name not in keys:
                raise S3Error("InvalidAccessKeyId", "there is no key with this name")
            return keys[name].secret

        name, request.chain = signature.verified(request.head, secret_of, time.time())
        request.access = keys[name]
        return name

    def _fail_if_wanted(self, name: str) -> None:
        for call, (times, code) in self._failures.items():
            if times > 0 and call in ("", name):
                self._failures[call] = (times - 1, code)
                raise S3Error(code, "the door was told to fail")

    def _note(self, error: S3Error, about: dict[str, Any]) -> None:
        if error.status in (404, 412, 416):  # these are answers that clients ask for
            return
        self.refused += 1
        self._logged += 1
        if self._logged <= EVENTS_MAX:
            level = "error" if "traceback" in about else "warning"
            self._log(level, "request_refused", {"code": error.code, "because": str(error)[:300], **about})

    # --- beside them
    async def _watch(self) -> None:
        while True:
            await asyncio.sleep(LOOK_S)
            self._logged = 0
            for watched in (self._keys, self._tls):
                try:
                    if watched is not None and watched.refresh():
                        self._log("info", "file_reloaded", {"file": str(watched.paths[0])})
                except (UserError, OSError) as problem:
                    self._log("warning", "reload_failed", {"because": f"{problem}; the last good one stays in use"})

    async def _expire(self) -> None:
        after_ns = self._settings.expire_after
        while True:
            try:
                if count := await multipart.expire(self._files, time.time_ns() - after_ns):
                    self._log("info", "uploads_expired", {"count": count})
            except Failure as problem:
                self._log("warning", "expiry_failed", {"because": str(problem)})
            await asyncio.sleep(min(EXPIRE_EVERY_S, after_ns / 4e9))


def _check_local(head: Head) -> None:
    """Refuse what a foreign page makes a browser of this computer send, also by a name that leads to loopback."""
    host = re.sub(r":[0-9]*$", "", head.headers.get("host", "localhost")).strip("[]")
    if not is_loopback(host.lower()) or "origin" in head.headers or head.headers.get("sec-fetch-site") == "cross-site":
        raise S3Error("AccessDenied", "without keys this door serves programs that call it by 127.0.0.1 or localhost")
