"""What a context that is not sampled adds to an ask, in calls of zactor's functions. `-s` prints the ratios."""

from __future__ import annotations

import asyncio

import pytest
from opentelemetry import trace as api

from tests.counters.core import Add, Ask, Tally
from tests.counters.stage import COUNTS_CALLS, USUAL, CountingStage
from tests.telemetry.traced import UNSAMPLED, Traced
from zactor.telemetry.current import span_context_of

RATIO_MAX = 1.15
COUNT = 100


def calls_of_asks(trace: bytes | None) -> dict[str, float]:
    spans = [api.INVALID_SPAN] * COUNT
    if trace is not None:
        contexts = (trace[:23] + bytes([index]) + trace[24:] for index in range(COUNT))
        spans = [api.NonRecordingSpan(span_context_of(each)) for each in contexts]
    with CountingStage(USUAL) as stage:
        traced = Traced(stage, spans=trace is not None)
        first, near, far = (stage.add(f"tally-{index}", Tally, process=f"p{index // 2}") for index in range(3))

        async def ask_by_client(client, count=COUNT) -> None:
            for span in spans[:count]:  # each ask has a span of its own, as in a web application
                with api.use_span(span):
                    await client.ask("tally-0", Add(amount=1))

        async def ask_at_once(client) -> None:
            with api.use_span(spans[0]):
                await asyncio.gather(*(client.ask("tally-0", Add(amount=1)) for _ in range(COUNT)))

        for row, target in (("in a process", near), ("between processes", far)):
            traced.ask(first, Ask(to=target, count=5), trace)
            with stage.counting(row, COUNT):
                traced.ask(first, Ask(to=target, count=COUNT), trace)
        stage.run(lambda client: ask_by_client(client, 1))
        for row, work in (("of a client", ask_by_client), ("of a client, at once", ask_at_once)):
            with stage.counting(row, COUNT):
                stage.run(work)
        return {row: counted.counts["calls"] for row, counted in stage.rows.items()}


@pytest.mark.skipif(not COUNTS_CALLS, reason="only Python 3.11 counts calls")
def test_a_context_that_is_not_sampled_adds_at_most_15_percent_to_an_ask():
    plain = calls_of_asks(None)
    ratios = {row: calls / plain[row] for row, calls in calls_of_asks(UNSAMPLED).items()}
    print(plain, ratios)

    assert all(1 < ratio <= RATIO_MAX for ratio in ratios.values()), ratios
