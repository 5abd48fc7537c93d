"""`python -m tests.telemetry.timing` prints the CPU time of an ask without a context, with one, and with a span.

A time is that of all processes that take part, with the export by OTLP, and the least of `ROUNDS`.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from pathlib import Path

from opentelemetry import trace as api

from tests.nodes.gateway.serving import served
from tests.telemetry.receivers import http_server
from tests.telemetry.traced import SAMPLED, UNSAMPLED
from zactor import AsyncClient
from zactor.telemetry.current import span_context_of
from zactor.topology.plugins import registry

ROUNDS = 7
COUNT = 500

FILE = Path(__file__).parent / "shop" / "timed.py"
NODES = {"far": {"kind": "./timed.py:Timed"}, "near": {"kind": "./timed.py:Timed", "links": {"other": "far"}}}


async def measure(off: Path, on: Path) -> dict[tuple[str, str], float]:
    ping, cpu, asks, spans = (registry.load(f"./timed.py:{name}", off) for name in ("Ping", "Cpu", "Asks", "Spans"))
    least: dict[tuple[str, str], float] = defaultdict(lambda: float("inf"))

    async def cpu_s(client: AsyncClient) -> float:
        with api.use_span(_span(UNSAMPLED, 0)):  # the export of its own span would count
            return await client.ask("near", cpu())

    async with AsyncClient(off / "served.yaml") as plain, AsyncClient(on / "served.yaml") as traced:
        cases = {"no tracing": (plain, None), "not sampled": (traced, UNSAMPLED), "with a span": (traced, SAMPLED)}
        for number in range(ROUNDS):
            for case, (client, trace) in cases.items():
                each = [_span(trace, number * COUNT + index) for index in range(COUNT)]
                rows = {"in a process": [(each[0], asks(count=COUNT))], "of a client": [(one, ping()) for one in each]}
                if trace is SAMPLED:
                    rows["a span of the SDK alone"] = [(each[0], spans(count=COUNT))]
                for row, messages in rows.items():
                    began_s = await cpu_s(client) + time.thread_time()
                    for span, message in messages:
                        with api.use_span(span):
                            await client.ask("near", message, 60)
                    spent_s = time.thread_time() + await cpu_s(client) - began_s
                    least[row, case] = min(least[row, case], spent_s / COUNT)
    return least


def _span(trace: bytes | None, number: int) -> api.Span:
    if trace is None:
        return api.INVALID_SPAN
    return api.NonRecordingSpan(span_context_of(trace[:20] + number.to_bytes(4) + trace[24:]))


def main() -> None:
    together = {"both": {"nodes": list(NODES)}}
    with http_server(lambda _headers, _body: 200) as collector:
        env = {"OTEL_EXPORTER_OTLP_ENDPOINT": collector}
        with served(NODES, FILE, processes=together) as off, served(NODES, FILE, processes=together, env=env) as on:
            least = asyncio.run(measure(off.place.folder, on.place.folder))
    for (row, case), seconds in sorted(least.items()):
        ratio = f"{seconds / least[row, 'no tracing']:.2f}" if (row, "no tracing") in least else ""
        print(f"{row:25} {case:12} {seconds * 1e6:7.1f} µs  {ratio}")


if __name__ == "__main__":
    main()
