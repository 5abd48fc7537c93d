"""The trace context of the running code: makes a context current, and finds the current one.

Libraries look for the current span in a context variable of OpenTelemetry. zactor sets that variable if the API of
OpenTelemetry is installed. It also sets `entered`, so a context goes through a process that has no such library.

The API is imported when the first context comes, since most processes never get one.
"""

from __future__ import annotations

import functools
import sys
from contextvars import Context, ContextVar
from typing import Any, NamedTuple, TypeAlias

from zactor.telemetry.w3c import FLAGS_AT, RANDOM, SAMPLED, SPAN_ID_AT, STATE_AT, checked_state, state_members

entered: ContextVar[bytes | None] = ContextVar("entered_trace", default=None)
"""The context that zactor has made current for a handler, a step or a request."""

Bindings: TypeAlias = tuple[tuple[ContextVar[Any], Any], ...]
"""Context variables, each with the value that makes a span current."""


class _Api(NamedTuple):
    """The parts of OpenTelemetry's API that a context needs. `variable` holds a mapping with the span at `span_key`."""

    trace: Any
    mapping: Any
    variable: ContextVar[Any]
    span_key: str
    carried_span: Any


@functools.cache
def _api() -> _Api | None:
    """Import the API. Its variable is used directly, since `attach` would add a tenth to an ask within a process."""
    try:
        from opentelemetry import context, trace
    except ImportError:
        return None
    [span_key] = trace.set_span_in_context(trace.INVALID_SPAN, context.Context())
    token = Context().run(context.attach, context.Context())
    variable = getattr(token, "var", None)  # OTEL_PYTHON_CONTEXT may name a runtime without context variables

    class CarriedSpan(trace.NonRecordingSpan):  # type: ignore[misc]
        """The span of a context that has come with a message. Most handlers never look at it, so it is decoded late."""

        def __init__(self, carried: bytes) -> None:
            self.carried = carried

        def get_span_context(self) -> Any:
            return span_context_of(self.carried)

        def __repr__(self) -> str:
            return f"CarriedSpan({self.carried[:STATE_AT].hex()})"

    return None if variable is None else _Api(trace, context.Context, variable, span_key, CarriedSpan)


@functools.lru_cache(maxsize=256)
def span_context_of(trace: bytes) -> Any:
    """Return a context as a `SpanContext` of OpenTelemetry, whose API must be installed."""
    api = _api()
    assert api is not None, "the caller has seen the API"
    state = _trace_state(api.trace.TraceState, trace[STATE_AT:])
    trace_id = int.from_bytes(trace[:SPAN_ID_AT])
    span_id = int.from_bytes(trace[SPAN_ID_AT:FLAGS_AT])
    return api.trace.SpanContext(trace_id, span_id, True, api.trace.TraceFlags(trace[FLAGS_AT]), state)


@functools.lru_cache(maxsize=64)
def _trace_state(kind: Any, tracestate: bytes) -> Any:
    state = kind()
    state._dict = state_members(tracestate)  # its constructor drops keys that the standard allows, such as `a@b@c`
    return state


def trace_of(span: Any) -> bytes | None:
    """Return the context of a span of OpenTelemetry, or None for an invalid span."""
    trace_id, span_id, _, flags, state, is_valid = span.get_span_context()  # its properties would be five calls
    if not is_valid:
        return None
    head: bytes = (trace_id << 72 | span_id << 8 | flags & (SAMPLED | RANDOM)).to_bytes(STATE_AT)
    return head + checked_state(state.to_header().encode(errors="replace")) if state else head


@functools.lru_cache(maxsize=256)
def bindings(trace: bytes | None, is_for_handler: bool = False) -> Bindings:
    """Return the variables that make a context current. With None they end the current context.

    A handler's events have the context of its mail, so it needs `entered` only for `outgoing`, or without the API.
    """
    api = _api()
    if api is None:
        return ((entered, trace),)
    spans = {} if trace is None else {api.span_key: api.carried_span(trace)}
    current = api.variable, api.mapping(spans)
    if is_for_handler and trace is not None and not trace[FLAGS_AT] & SAMPLED:
        return (current,)
    return (entered, trace), current


def make_current(trace: bytes | None, span: Any = None) -> None:
    """Make a context current for the rest of the running task or handler. `span` is its span, if that is open here."""
    if span is None:
        for variable, value in bindings(trace):
            variable.set(value)
        return
    entered.set(trace)
    if (api := _api()) is not None:
        api.variable.set(api.mapping({api.span_key: span}))


def caller_trace() -> bytes | None:
    """Return the context of the program that calls a client: that of its current span, or else the entered one."""
    if "opentelemetry.trace" in sys.modules and (api := _api()) is not None:
        span = api.variable.get().get(api.span_key)
        if span is not None and (trace := trace_of(span)) is not None:
            return trace
    return entered.get()


def outgoing(trace: bytes) -> bytes:
    """Return the context for a message or a log event that stems from a message with the context `trace`.

    If the handler of that message has opened a span, that span is the parent. Code that acts for another message, as a
    balancer does, keeps `trace`. So does a trace that is not sampled, in which nobody sees parents.
    """
    if trace[FLAGS_AT] & SAMPLED and entered.get() == trace:  # not `is`: `bindings` may have kept an equal object
        return caller_trace() or trace
    return trace
