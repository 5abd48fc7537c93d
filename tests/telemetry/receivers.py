"""The peers of the live tests, all on loopback: a receiver of OTLP, a bank, and Jaeger."""

from __future__ import annotations

import os
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple

import httpx
import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from tests.live.running import eventually
from tests.support.ports import free_port


@contextmanager
def http_server(on_post: Callable[[Any, bytes], int]) -> Iterator[str]:
    """Serve POSTs by a function of headers and body that returns the status. Yield the URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            status = on_post(self.headers, self.rfile.read(int(self.headers["content-length"])))
            with suppress(OSError):  # the caller was killed
                self.send_response(status)
                self.send_header("content-length", "0")
                self.end_headers()

        def log_message(self, *_values: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


class OtlpSpans:
    """The spans that processes have exported, as `opentelemetry-proto` decodes them."""

    def __init__(self) -> None:
        self.spans: list[Any] = []
        self.bodies: list[bytes] = []

    def on_post(self, _headers: object, body: bytes) -> int:
        self.bodies.append(body)
        for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
            self.spans += [span for scope in resource.scope_spans for span in scope.spans]
        return 200

    def tree(self, trace_id: str) -> list[str]:
        spans = [each for each in self.spans if each.trace_id.hex() == trace_id]
        return paths([(each.span_id, each.parent_span_id, each.name) for each in spans])


def paths(spans: list[tuple[Any, Any, str]]) -> list[str]:
    """Return the sorted paths to spans, each given as id, id of the parent, and name."""
    by_id = {own: (parent, name) for own, parent, name in spans}

    def path(own: Any) -> str:
        parent, name = by_id[own]
        return f"{path(parent)} > {name}" if parent in by_id else name

    return sorted(path(own) for own, _, _ in spans)


class Jaeger(NamedTuple):
    """The URLs of a running Jaeger: of its pages, and of its receiver for Zipkin's JSON."""

    pages: str
    receiver: str

    def tree(self, trace_id: str) -> list[str]:
        found = httpx.get(f"{self.pages}/api/traces/{trace_id}", trust_env=False).json()["data"] or [{"spans": []}]
        spans = found[0]["spans"]
        parents = [next((each["spanID"] for each in span["references"]), "") for span in spans]
        return paths([(span["spanID"], up, span["operationName"]) for span, up in zip(spans, parents, strict=True)])


@contextmanager
def jaeger() -> Iterator[Jaeger]:
    """Run Jaeger in memory, with each of its ports on loopback, and without traces of its own."""
    program = shutil.which("jaeger-all-in-one")
    if program is None:
        pytest.skip("needs Jaeger: micromamba install -c conda-forge jaeger-all-in-one")
    servers = ["admin.http", "collector.grpc-server", "collector.http-server", "collector.zipkin", "http-server"]
    flags = [f"{each}.host-port" for each in (*servers, "query.grpc-server", "query.http-server")]
    flags += [f"processor.{each}.server-host-port" for each in ("jaeger-binary", "jaeger-compact", "zipkin-compact")]
    places = {flag: f"127.0.0.1:{free_port()}" for flag in flags}
    places["reporter.grpc.host-port"] = places["collector.grpc-server.host-port"]
    words = [program, "--log-level=error", *(f"--{flag}={place}" for flag, place in places.items())]
    found = Jaeger(
        f"http://{places['query.http-server.host-port']}", f"http://{places['collector.zipkin.host-port']}/api/v2/spans"
    )

    def answers() -> bool:
        with suppress(httpx.TransportError):
            return httpx.get(found.pages, trust_env=False).is_success
        return False

    with subprocess.Popen(words, env=os.environ | {"JAEGER_DISABLED": "true"}, stderr=subprocess.DEVNULL) as process:
        try:
            eventually(answers)
            yield found
        finally:
            process.kill()
