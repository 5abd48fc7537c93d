"""A stage whose processes make spans and report failures, as live ones do, and the actors of these tests."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from typing import Any

from opentelemetry import trace as api
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from zactor import Actor, Message, Ref, Refused, Stream, Topic, link, on
from zactor.kernel.caller import Caller
from zactor.telemetry import w3c
from zactor.telemetry.spans import SpanMaker
from zactor.testing import Stage

TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736"
PARENT_ID = "00f067aa0ba902b7"
SAMPLED = w3c.parse(f"00-{TRACE_ID}-{PARENT_ID}-01".encode(), b"vendor=7")
UNSAMPLED = w3c.parse(f"00-{TRACE_ID}-{PARENT_ID}-00".encode(), b"vendor=7")
OTHER = w3c.parse(b"00-" + b"ab" * 16 + b"-" + b"cd" * 8 + b"-01")

OURS = f"{TRACE_ID} vendor=7"

seen: list[tuple[str, str]] = []
"""Where the code has looked, and what `current` gave there."""

tracers: list[Any] = [api.NoOpTracer()]
"""The last one is the tracer of the user's code."""


def current() -> str:
    """Return the trace id and the tracestate as a library sees them, or "" if no span is current."""
    context = api.get_current_span().get_span_context()
    return f"{context.trace_id:032x} {context.trace_state.to_header()}".strip() if context.is_valid else ""


def look(where: str) -> str:
    seen.append((where, current()))
    return current()


class Traced:
    """Gives the messages of a stage a context. With `spans`, each process of the stage exports to `self.spans`."""

    def __init__(self, stage: Stage, *, spans: bool = False, sampler: Any = None) -> None:
        self.stage = stage
        self._exporter = InMemorySpanExporter()
        provider = TracerProvider(sampler, shutdown_on_exit=False)
        self.provider = provider
        provider.add_span_processor(SimpleSpanProcessor(self._exporter))
        maker = SpanMaker(provider) if spans else None
        tracers[1:] = [provider.get_tracer("user")] if spans else []
        seen.clear()
        stage.hooks_of_tracing = {"spans": maker, "reports_failures": True}  # see `conftest.py`

    def within(self, trace: bytes | None, send: Callable[..., Any], *values: Any) -> Any:
        """Call a method of the stage that sends a message, and lets no time pass."""
        return Caller(self.stage._outside._acting()).in_trace(trace, send, *values)

    def ask(self, target: Any, message: Any, trace: bytes | None = SAMPLED) -> Any:
        return self.within(trace, self.stage.start_ask, target, message, 60).result()

    def tell(self, target: Any, message: Any, trace: bytes | None = SAMPLED) -> None:
        self.within(trace, self.stage.tell, target, message)

    @property
    def spans(self) -> list[Any]:
        return list(self._exporter.get_finished_spans())

    def named(self, name: str) -> list[Any]:
        return [each for each in self.spans if each.name == name]

    def tree(self, trace_id: str = TRACE_ID) -> list[str]:
        """Return the path from the caller to each span of a trace, sorted. A missing parent is `?`."""
        spans = [each for each in self.spans if f"{each.context.trace_id:032x}" == trace_id]
        by_id = {each.context.span_id: each for each in spans}
        assert len(by_id) == len(spans), "a span was exported twice"

        def path(span: Any) -> str:
            if span.parent is None or span.parent.span_id == int(PARENT_ID, 16):
                return span.name
            parent = by_id.get(span.parent.span_id)
            return f"{'?' if parent is None else path(parent)} > {span.name}"

        return sorted(map(path, spans))


@contextmanager
def failure_records() -> Iterator[list[logging.LogRecord]]:
    """Turn the logger `zactor.failures` on, and collect its records."""
    records: list[logging.LogRecord] = []
    handler = logging.Handler()
    handler.emit = records.append
    logger = logging.getLogger("zactor.failures")
    logger.addHandler(handler)
    try:
        yield records
    finally:
        logger.removeHandler(handler)


class Look(Message[str]):
    where: str = "back"


class Do(Message[Any]):
    what: str


class Looks(Stream[str]):
    pass


class Crowd(Message[str]):
    pass


class Back(Actor):
    @on
    def look(self, message: Look) -> str:
        self.log.info("looked")
        if message.where == "nowhere":
            raise LookupError("no such place")
        if message.where == "forbidden":
            raise Refused("not there")
        return look(message.where)


class Source(Back):
    @on(interleave=True)
    async def looks(self, message: Looks) -> AsyncIterator[str]:
        yield look("stream")
        await self.sleep(1)
        yield look("stream")

    @on(batch=4, wait_s=1)
    def crowd(self, messages: list[Crowd]) -> list[str]:
        return [look("batch")] * len(messages)


class Front(Actor):
    back: Ref[Any] = link()
    news: Topic[Look]

    @on
    async def do(self, message: Do) -> Any:
        match message.what:
            case "ask":
                await self.sleep(1)
                return [look("front"), await self.ask(self.back, Look()), await self.ask(self.back, Look())]
            case "asks":
                return [await each for each in [self.ask(self.back, Look()) for _ in range(40)]]
            case "tell":
                for _ in range(40):
                    self.tell(self.back, Look())
            case "send":
                await self.send(self.back, Look())
            case "publish":
                for _ in range(3):
                    self.publish(self.news, Look())
            case "stream":
                return [each async for each in self.stream(self.back, Looks())]
            case "map":
                return [each async for each in self.map(self.back, [Look()] * 5, window=2)]
            case "thread":
                return await self.in_thread(look, "thread")
            case "after":
                self.after(1, Look(where="timer"))
            case "every":
                self.every(2, Look(where="timer"))
            case "own span":
                with tracers[-1].start_as_current_span("own"):
                    await self.ask(self.back, Look())
                    self.tell(self.back, Look())
                    self.log.info("within")
        return None

    @on
    def look(self, message: Look) -> str:
        return look(message.where)
