"""Where traces enter: makes the context of a gateway's request current, and gives the request a span.

The names of the attributes are OpenTelemetry's conventions for HTTP servers. A query may have a token, and is left out.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from zactor.telemetry import w3c
from zactor.telemetry.current import entered, make_current

if TYPE_CHECKING:
    from zactor.telemetry.spans import OpenSpan, SpanMaker

_METHODS = frozenset(("CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"))

MIDDLEWARES_MAX = 32
"""How many wrappers around an app are searched for an instrumentation."""


def begin_http(spans: SpanMaker | None, scope: Any) -> OpenSpan | None:
    """Make the context of a request current in its task. Return the request's span, if it has one."""
    parent = w3c.in_headers(scope["headers"])
    if spans is None or spans.skips(parent) or scope["type"] != "http":  # a WebSocket may stay for days
        if parent is not None:
            make_current(parent)
        return None
    method = scope["method"]
    attributes = {
        "http.request.method": method if method in _METHODS else "_OTHER",
        "url.path": scope["path"],
        "url.scheme": scope["scheme"],
        "network.protocol.version": scope["http_version"],
    }
    if scope["client"]:
        attributes["client.address"] = scope["client"][0]
    span = spans.start(_method_in_name(scope), "SERVER", parent, attributes)
    make_current(span.trace, span.span)
    return span


def beginning_for(application: Any, spans: SpanMaker | None) -> Callable[[Any], OpenSpan | None]:
    """Return the `begin_http` for a user's app. An app that makes the span of a request itself gets no second one."""
    layers = [application]
    while len(layers) < MIDDLEWARES_MAX and (inner := getattr(layers[-1], "app", None)) is not None:
        layers.append(inner)
    if "opentelemetry.instrumentation.django" in sys.modules or any(map(_is_instrumented, layers)):
        return _enter_unseen
    settings = (getattr(each, "_telemetry", None) for each in layers)  # FastAPI's own
    has_own_spans = any(isinstance(each, dict) and each.get("tracing") for each in settings)
    return partial(begin_http, None if has_own_spans else spans)


def _is_instrumented(layer: object) -> bool:
    is_middleware = type(layer).__module__ == "opentelemetry.instrumentation.asgi"
    return is_middleware or getattr(layer, "_is_instrumented_by_opentelemetry", False) is True


def _enter_unseen(scope: Any) -> None:
    """Give the context only to zactor's clients. An instrumentation makes no server span while a span is current."""
    entered.set(w3c.in_headers(scope["headers"]))


def end_http(span: OpenSpan, scope: Any, route: str, status: int) -> None:
    """End the span of a request. `route` is "" if none has matched, and `status` 0 if the caller has left before."""
    if route:
        span.span.update_name(f"{_method_in_name(scope)} {route}")
        span.span.set_attribute("http.route", route)
    if status:
        span.span.set_attribute("http.response.status_code", status)
    _end(span, status)


def begin_zeromq(spans: SpanMaker, parent: bytes | None) -> OpenSpan:
    """Start the span of a request to `gateway.zeromq`."""
    return spans.start("zeromq", "SERVER", parent, {"network.protocol.name": "zmtp"})


def end_zeromq(span: OpenSpan, route: str, status: int) -> None:
    """End the span of a request to `gateway.zeromq`, whose replies have the statuses of HTTP."""
    if route:
        span.span.update_name(f"zeromq {route}")
        span.span.set_attribute("zactor.route", route)
    span.span.set_attribute("zactor.status", status)
    _end(span, status)


def _end(span: OpenSpan, status: int) -> None:
    if status >= 500:  # a lower status is the caller's error
        span.mark_as_failed(str(status))
    span.end()


def _method_in_name(scope: Any) -> str:
    return str(scope["method"]) if scope["method"] in _METHODS else "HTTP"
