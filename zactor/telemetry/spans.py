"""Makes spans by the API of OpenTelemetry. Only a process that exports spans imports this file.

A span of the SDK lives in the memory of one process, but a run or a step outlives crashes. Such a span is first only
*reserved*: it gets its ids, which its children name as their parent. Whichever process sees the end exports the whole
span, with those ids. The SDK takes no ids from a caller, so `SpanMaker` stands in front of its generator of ids.

The code of a workflow runs again in each replay, and opens its own spans again. These get the same ids each time, and
only an end in a new turn counts: see `ReplayedCode`.
"""

from __future__ import annotations

import functools
import os
import time
from collections.abc import Mapping, Sequence
from contextvars import ContextVar
from typing import Any, Literal, TypeAlias

from opentelemetry import trace as api
from opentelemetry.context import Context

from zactor.errors import Cancelled, Refused
from zactor.telemetry.current import span_context_of, trace_of
from zactor.telemetry.failures import masked_copy
from zactor.telemetry.replayed import replayed_code
from zactor.telemetry.w3c import FLAGS_AT, SPAN_ID_AT, is_sampled
from zactor.version import VERSION

SpanKind: TypeAlias = Literal["INTERNAL", "SERVER", "CONSUMER"]

Attributes: TypeAlias = Mapping[str, str | int]

_wanted_ids: ContextVar[bytes | None] = ContextVar("wanted_ids", default=None)
"""The trace id and the span id for the span that is being started."""


class OpenSpan:
    """A span that has begun in this process. `trace` is the context for its children."""

    __slots__ = ("span", "trace")

    def __init__(self, span: Any) -> None:
        self.span = span
        self.trace = trace_of(span)

    def end(self, error: BaseException | None = None) -> None:
        """End the span. A refusal is an answer and a cancellation is wanted, so neither marks the span as failed."""
        span = self.span
        if isinstance(error, Refused):
            span.set_attribute("zactor.refused", type(error).__qualname__)
        elif isinstance(error, Cancelled | GeneratorExit):
            span.set_attribute("zactor.cancelled", True)
        elif error is not None and span.is_recording():
            span.record_exception(masked_copy(error))
            self.mark_as_failed(type(error).__qualname__)
        span.end()

    def mark_as_failed(self, error_type: str) -> None:
        """Give the span the status of an error."""
        self.span.set_attribute("error.type", error_type)
        self.span.set_status(api.StatusCode.ERROR)


class SpanMaker:
    """Starts the spans of one process at a `TracerProvider`. The provider samples and exports them."""

    def __init__(self, provider: Any) -> None:
        self._tracer = provider.get_tracer("zactor", VERSION)
        sampler = provider.sampler.get_description() if hasattr(provider, "sampler") else ""
        self.follows_parent = sampler.startswith("ParentBased") and all(
            each in sampler
            for each in ("remoteParentSampled:AlwaysOnSampler", "remoteParentNotSampled:AlwaysOffSampler")
        )
        """Whether the sampler decides as the parent did. Asking it would then cost more than a message, in vain."""
        if hasattr(provider, "id_generator"):
            _steer_ids(provider.id_generator)
            provider.add_span_processor(_replay_processor())

    def skips(self, parent: bytes | None) -> bool:
        """Return whether a span below this parent would surely not be sampled."""
        return parent is not None and self.follows_parent and not is_sampled(parent)

    def start(
        self,
        name: str,
        kind: SpanKind,
        parent: bytes | None,
        attributes: Attributes,
        links: Sequence[bytes] = (),
        start_ns: int | None = None,
    ) -> OpenSpan:
        """Start a span. Without a parent it begins a trace."""
        context = Context()
        if parent is not None:
            context = api.set_span_in_context(api.NonRecordingSpan(span_context_of(parent)), context)
        linked = [api.Link(span_context_of(each)) for each in links]
        return OpenSpan(self._tracer.start_span(name, context, api.SpanKind[kind], attributes, linked, start_ns))

    def reserve(self, name: str, parent: bytes | None, ids: bytes) -> bytes | None:
        """Return the context of a span that `resume` exports later. `ids` has its span id behind a trace id.

        That trace id counts only without a parent.
        """
        if parent is not None and self.follows_parent:
            return parent[:SPAN_ID_AT] + ids[SPAN_ID_AT:FLAGS_AT] + parent[FLAGS_AT:]
        return self.resume(name, ids, parent, {}, time.time_ns()).trace  # for the sampler's decision; it never ends

    def resume(
        self,
        name: str,
        own: bytes,
        parent: bytes | None,
        attributes: Attributes,
        start_ns: int,
        links: Sequence[bytes] = (),
    ) -> OpenSpan:
        """Start the span that was reserved as `own`, so that the caller can end it."""
        token = _wanted_ids.set(own)
        try:
            return self.start(name, "INTERNAL", parent, attributes, links, start_ns)
        finally:
            _wanted_ids.reset(token)


def _steer_ids(generator: Any) -> None:
    """Let a generator give the wanted ids, and those of replayed code. All tracers of a provider share the object."""
    draw_trace_id = generator.generate_trace_id
    draw_span_id = generator.generate_span_id
    if type(generator).__name__ == "RandomIdGenerator":  # it draws from `random`, which the user's code may seed
        draw_trace_id = functools.partial(_random_id, SPAN_ID_AT)
        draw_span_id = functools.partial(_random_id, FLAGS_AT - SPAN_ID_AT)

    def trace_id() -> Any:
        wanted = _wanted_ids.get()
        return draw_trace_id() if wanted is None else int.from_bytes(wanted[:SPAN_ID_AT])

    def span_id() -> Any:
        if (wanted := _wanted_ids.get()) is not None:
            return int.from_bytes(wanted[SPAN_ID_AT:FLAGS_AT])
        code = replayed_code.get()
        return draw_span_id() if code is None else code.next_span_id()

    generator.generate_trace_id = trace_id
    generator.generate_span_id = span_id


def _random_id(size_bytes: int) -> int:
    return int.from_bytes(os.urandom(size_bytes)) or 1  # 0 is no valid id


def _replay_processor() -> Any:
    """Return a span processor that leaves the time and the end of each span of replayed code to that code."""
    from opentelemetry.sdk.trace import SpanProcessor

    def on_start(span: Any, parent_context: object = None) -> None:  # noqa: ARG001 - the SDK passes it by name
        code = replayed_code.get()
        if code is None:
            return
        if not code.is_live:
            span._start_time = code.now_ns
        end = span.end

        def end_after_commit(end_time: int | None = None) -> None:
            del span.end  # it would be a cycle
            if code.is_live:
                code.ends.append(functools.partial(end, end_time or time.time_ns()))

        span.end = end_after_commit

    processor = SpanProcessor()
    processor.on_start = on_start
    return processor
