"""The viewer's HTTP server. It listens on loopback, and answers only paths that begin with its secret token.

The server reads a run only when a page asks. So the viewer costs a topology nothing while no page is open.
"""

from __future__ import annotations

import contextlib
import itertools
import secrets
import socketserver
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import CancelledError
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from typing import Any
from urllib.parse import parse_qsl

from zactor.errors import ZactorError
from zactor.values.input.words import encode
from zactor.view.document import document
from zactor.view.pages import runs_page
from zactor.view.parts import Parts
from zactor.view.replays import MessageReplays

READINGS_KEPT = 3
"""How many readings of a live run are kept for open pages. A page with an older reading must read again."""


class ViewServer(socketserver.ThreadingTCPServer):
    """Serves the viewer's page for a run.

    `read` reads the run as it is now. `look` returns the rows of `zactor top`, or None when the run has ended.
    """

    daemon_threads = allow_reuse_address = True
    request_queue_size = 64

    def __init__(self, port: int, read: Callable[[], Parts], look: Callable[[], Any]) -> None:
        super().__init__(("127.0.0.1", port), _Request)
        self._read = read
        self.look = look
        self._lock = threading.Lock()
        self._count = 0
        self.has_runs: Callable[[], bool] = bool
        self.ask_runs: Callable[[str, dict[str, str]], object] | None = None
        """Answers a question of the page of runs, as a `PageReader` does."""
        self.replays: MessageReplays | None = None
        """None unless the user has allowed the recorded code to run."""
        self.readings: dict[str, Parts] = {}
        self.token = secrets.token_urlsafe(24)
        self.ticket = secrets.token_urlsafe(24)
        self.address = f"http://127.0.0.1:{self.server_address[1]}/{self.token}/"
        self.entrance = self.address.replace(self.token, self.ticket)
        """A URL that leads to the page only once, for the browser's command line, which other users can read."""

    def read_ahead(self) -> None:
        """Read the run ahead of the first request, while the browser starts."""
        with contextlib.suppress(ZactorError, OSError, RuntimeError):  # the page reads again, and shows the error
            self.reading()

    def reading(self) -> str:
        """Read the run's files again into `readings`, unless the run had ended before. Return the newest key there.

        Only the last `READINGS_KEPT` readings are kept.
        """
        with self._lock:
            if not self._count or self.readings[str(self._count)].is_live:
                self.readings[str(self._count + 1)] = self._read()
                self._count += 1
                self.readings.pop(str(self._count - READINGS_KEPT), None)
            return str(self._count)


class _Request(BaseHTTPRequestHandler):
    server: ViewServer
    timeout = 60

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError, CancelledError):  # the page was closed, or the server ends
            super().handle()

    def do_GET(self) -> None:
        server = self.server
        key, slash, path = self.path.partition("?")[0][1:].partition("/")
        has_token = secrets.compare_digest(key.encode(), server.token.encode())
        if secrets.compare_digest(key.encode(), server.ticket.encode()) or (has_token and not slash):
            server.ticket = secrets.token_urlsafe(24)
            self._send(HTTPStatus.FOUND, [], Location=f"/{server.token}/")
        elif not has_token:
            self._send(HTTPStatus.FORBIDDEN, [b"Open the whole address that `zactor view` has printed.\n"])
        else:
            try:
                self._answer(path)
            except (ZactorError, FileNotFoundError, PermissionError, MemoryError) as problem:
                self._send(HTTPStatus.SERVICE_UNAVAILABLE, [(str(problem) or repr(problem)).encode(errors="replace")])

    def _answer(self, path: str) -> None:
        reading, _, name = path.partition("/")
        parts = self.server.readings.get(reading)
        given = dict(parse_qsl(self.path.partition("?")[2]))
        if not path:
            self._send(HTTPStatus.OK, document(has_runs=self.server.has_runs()), "text/html")
        elif path == "runs" and self.server.ask_runs is not None:
            self._send(HTTPStatus.OK, [runs_page().document()], "text/html")
        elif reading == "runs" and self.server.ask_runs is not None and name in runs_page().questions:
            self._send(HTTPStatus.OK, [encode(self.server.ask_runs(name, given))], "application/json")
        elif path == "changes" and self.server.replays is not None:
            found = self.server.replays.changes_of(given.get("node", ""), given.get("id", ""))
            self._send(HTTPStatus.OK, [encode(found)], "application/json")
        elif path in ("reading", "now"):
            self._send(HTTPStatus.OK, [encode(self.server.look() if path == "now" else self.server.reading())])
        elif parts is not None and parts.has(name):
            pieces = parts.get(name)
            first = next(pieces)  # before the status is sent, since reading a request can fail
            self._send(HTTPStatus.OK, itertools.chain([first], pieces), "application/octet-stream")
        else:
            self._send(HTTPStatus.NO_CONTENT if parts is None and reading.isdigit() else HTTPStatus.NOT_FOUND, [])

    def _send(self, status: HTTPStatus, body: Iterable[Any], kind: str = "text/plain", **more: str) -> None:
        self.send_response(status)
        headers = {"Content-Type": f"{kind}; charset=utf-8", "Cache-Control": "no-store", "X-Frame-Options": "DENY"}
        for name, value in (headers | {"X-Content-Type-Options": "nosniff"} | more).items():
            self.send_header(name, value)
        self.end_headers()
        for piece in body:
            self.wfile.write(piece)

    def log_message(self, *_values: Any) -> None:
        """Log nothing: each line would have the token."""
