"""Gives a handler the trace context of its message, and a span if the process makes spans.

The context travels in `Mail.trace`, beside the root id. All that a handler sends, sets or logs takes the context of
`Kernel.current`. So a handler's span replaces the context in its mail, and becomes the parent of all that follows.

A context ends at zactor's own handlers, unless they forward the message. Otherwise a request to Raft would pass its
context to the replication, and from there to each later heartbeat.

A message without a context, in a process without spans, never comes here.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextvars import Context
from functools import partial
from types import CoroutineType
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from zactor.errors import is_own_module
from zactor.kernel.cell import Cell, Mail
from zactor.kernel.envelopes import shown_name
from zactor.kernel.events import user_code
from zactor.message import Opaque, format_id
from zactor.telemetry import failures
from zactor.telemetry.current import bindings, make_current
from zactor.telemetry.w3c import FLAGS_AT, SAMPLED, is_same_trace

if TYPE_CHECKING:
    from zactor.kernel.interface import RuntimeKernel
    from zactor.telemetry.spans import OpenSpan, SpanMaker

LINKS_MAX = 128
"""The most links of a batch's span. The SDK keeps no more by default."""


def enter(cell: Cell, function: Any, mail: Mail, variables: Context, message: object = None) -> Any:
    """Make the context of `mail` current in a handler's `variables`. Return the function to call for the handler.

    The transaction of a durable actor gives its `message`, which the mail may only wrap.

    The body stays flat: a context that is not sampled may add only a seventh to an ask within a process.
    """
    if cell.durable is not None and message is None:  # this function only passes the mail on to a transaction
        return function
    trace = mail.trace
    if is_own_module(function.__module__):
        if message is None and mail.message.__class__ is not Opaque:
            mail.trace = None
        return function
    spans = cell.spans
    if spans is not None and (trace is None or trace[FLAGS_AT] & SAMPLED or not spans.follows_parent):
        return _in_span(start_span(spans, cell, message or mail.message, mail.id, trace), function, mail, variables)
    for variable, value in bindings(trace, True):
        variables.run(variable.set, value)
    return function


def enter_batch(cell: Cell, function: Any, whole: Mail, mails: list[Mail], variables: Context) -> Any:
    """Do `enter` for the handler of a batch, for which `whole` stands.

    A batch belongs to a trace only if all its messages do. Its span has a link to the context of each message.
    """
    whole.trace = None
    if is_own_module(function.__module__):
        return function
    spans = cell.spans
    traces = [mail.trace for mail in mails if mail.trace is not None]
    if spans is None and not traces:
        return function
    is_one_trace = len(traces) == len(mails) and all(is_same_trace(each, traces[0]) for each in traces)
    parent = traces[0] if is_one_trace else None
    if spans is None or all(spans.skips(mail.trace) for mail in mails):
        whole.trace = parent
        variables.run(make_current, parent)
        return function
    links = list(dict.fromkeys(traces))[:LINKS_MAX]
    return _in_span(start_span(spans, cell, whole.message, 0, parent, links, len(mails)), function, whole, variables)


def start_span(
    spans: SpanMaker,
    cell: Cell,
    message: object,
    number: int,
    parent: bytes | None,
    links: Sequence[bytes] = (),
    count: int = 0,
) -> OpenSpan:
    """Start the span of a handler, by OpenTelemetry's conventions for messaging. A batch has a `count`, and no id."""
    message_type = shown_name(message)
    attributes = place_of(cell)
    destination = f"{attributes['zactor.node']}/{message_type}"
    attributes |= {
        "messaging.system": "zactor",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": cell.name,
        "messaging.destination.template": destination,
        "zactor.message.type": message_type,
    }
    if count:
        attributes["messaging.batch.message_count"] = count
    else:
        attributes["messaging.message.id"] = format_id(number)
    return spans.start(f"process {destination}", "CONSUMER", parent, attributes, links)


def place_of(cell: Cell, key: str = "") -> dict[str, str | int]:
    """Return the attributes that name a node, and the key of an entity: `key`, or else that of the running one."""
    node, _, _ = cell.name.partition("/")
    if not key and cell.sharding is not None and cell.durable is not None:
        key = cell.durable.key
    return {"zactor.node": node, "zactor.key": key} if key else {"zactor.node": node}


def _in_span(span: OpenSpan, function: Any, mail: Mail, variables: Context) -> Callable[..., Any]:
    mail.trace = span.trace
    variables.run(make_current, span.trace, span.span)
    return partial(_call_in_span, span, function)


def _call_in_span(span: OpenSpan, function: Callable[..., Any], *values: object) -> Any:
    try:
        result = function(*values)
    except BaseException as error:
        span.end(error)
        raise
    if result.__class__ is CoroutineType:
        return _await_in_span(span, result)
    span.end()
    return result


async def _await_in_span(span: OpenSpan, coroutine: Coroutine[Any, Any, Any]) -> Any:
    try:
        result = await coroutine
    except BaseException as error:
        span.end(error)
        raise
    span.end()
    return result


def switch_trace(kernel: RuntimeKernel, trace: bytes | None) -> None:
    """Give the rest of the work on the current mail another context. Effects that were put off keep the former one."""
    kernel.current = replace(kernel.current, trace=trace)


def report_handler_failure(cell: Cell, mail: Mail, error: BaseException, where: str) -> None:
    """Report the exception of a handler, or of the hook that `where` names."""
    if wants_failures(cell):
        place = place_of(cell)
        fields = {"message_type": shown_name(mail.message) if where == "handler" else where}
        if mail.id:
            fields["message_id"] = format_id(mail.id)
        if "zactor.key" in place:
            fields["key"] = str(place["zactor.key"])
        what = f"{place['zactor.node']} has failed on {fields['message_type']}"
        report_failure(cell, "handler_failed", what, error, fields, mail.trace)


def report_failure(
    cell: Cell, failure: str, what: str, error: BaseException | None, fields: Mapping[str, object], trace: bytes | None
) -> None:
    """Give a failure to the logger `zactor.failures`, if `wants_failures`."""
    if not wants_failures(cell):
        return
    with user_code(cell, "a log handler") as call:
        failures.write_record(
            failure, what, error, {"node": place_of(cell)["zactor.node"], "actor": cell.name, **fields}, trace
        )
    if call.error is not None:
        cell.kernel.world.log("warning", cell.name, "failure_not_reported", {"because": repr(call.error)})


def wants_failures(cell: Cell) -> bool:
    """Return whether the process is live, and the user has turned the records of failures on."""
    return cell.kernel.hooks.reports_failures and failures.are_wanted()
