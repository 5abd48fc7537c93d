"""A topology with gateways in processes of its own, and the means to call it."""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import httpx

from tests.cli.transcript import Place
from tests.live.running import PATIENCE_S, eventually

HERE = Path(__file__).parent


def gateway(*expose: str, **settings: Any) -> dict[str, Any]:
    nodes = sorted({each.rpartition(".")[0] for each in expose})
    settings = {"listen": "127.0.0.1:0", "expose": expose, **settings}
    return {"kind": "gateway.http", "links": {"nodes": nodes}, "settings": settings}


class Served:
    """A running topology. `http` calls its gateway `api`."""

    def __init__(self, place: Place) -> None:
        self.place = place

    def up(self, nodes: dict[str, Any], **more: Any) -> None:
        (self.place.folder / "served.yaml").write_text(json.dumps({"name": "served", "nodes": nodes, **more}))
        self.zactor("up -d served.yaml --timeout 60s")

    def zactor(self, line: str, *, in_shell: bool = False) -> str:
        """Run a command. Beside an event loop, such as that of Playwright, it needs a shell."""
        done = (self.place.shell if in_shell else self.place.run)(f"zactor {line}")
        assert done.code == 0, done.err
        return done.out.strip()

    def url(self, node: str = "api") -> str:
        return self.zactor(f"ask {node} Endpoint --timeout 60s")

    def connect(self, node: str = "api", **options: Any) -> httpx.Client:
        return httpx.Client(base_url=self.url(node), timeout=PATIENCE_S, trust_env=False, **options)

    def events(self, event: str) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.zactor(f"logs --event {event} --json").splitlines()]

    def pid(self, node: str) -> int:
        return next(row["pid"] for row in map(json.loads, self.zactor("ps --json").splitlines()) if row["node"] == node)


@contextmanager
def served(nodes: dict[str, Any] | None, *files: Path, **more: Any) -> Iterator[Served]:
    place = Place(has_own_code=True)
    try:
        for file in (HERE / "shop.py", *files):
            shutil.copy(file, place.folder)
        running = Served(place)
        if nodes is not None:
            running.up(nodes, **more)
        yield running
    finally:
        place.close()


def events_of(lines: Iterator[str]) -> Iterator[tuple[str, Any]]:
    """Yield name and data of server-sent events."""
    name = "message"
    for line in lines:
        if line.startswith("event: "):
            name = line[7:]
        elif line.startswith("data: "):
            yield name, json.loads(line[6:])
            name = "message"


def raw(url: object, request: bytes = b"") -> socket.socket:
    parts = urlsplit(str(url))
    connection = socket.create_connection((parts.hostname, parts.port), timeout=PATIENCE_S)
    connection.sendall(request)
    return connection


def post(path: str, body: bytes, more: bytes = b"") -> bytes:
    head = b"POST %b HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n" % path.encode()
    return head + more + b"content-length: %d\r\n\r\n%b" % (len(body), body)


def until_stats(http: httpx.Client, node: str = "shop", **wanted: int) -> None:
    eventually(lambda: wanted.items() <= http.post(f"/v1/{node}/Stats").json().items())


def make_certificate(folder: Path) -> Path:
    words = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout tls.key -out tls.pem -days 2"
    names = ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1"]
    subprocess.run(["openssl", *words.split(), *names], cwd=folder, check=True, capture_output=True)
    return folder / "tls.pem"
