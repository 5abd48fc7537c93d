"""The requests and replies of the ZeroMQ gateway as values. `zactor help zeromq` has the protocol.

The last frame of a message is its body in msgpack. The frames before it are its envelope, which each reply repeats.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import msgpack  # type: ignore[import-untyped]
import msgspec

from zactor.message import format_id
from zactor.telemetry import w3c

from ..bodies import malformed, unpacked
from ..errors import GatewayError

CANCEL = "cancel"
"""The body that cancels the requests with the same envelope."""

ENVELOPE_BYTES_MAX = 1024

_FORM = 'a request is one frame of msgpack: ["greeter", "Greet", {"name": "world"}]'


class ZeroMQRequest(NamedTuple):
    """A request of the right form. Its node, its message and its fields are not checked yet."""

    node: str
    name: str
    fields: dict[Any, Any]
    idempotency_key: str | None
    waits: bool = True  # False: only start the run of a workflow, and do not wait for its result
    trace: bytes | None = None


def parse(body: bytes) -> ZeroMQRequest | None:
    """Return the request in a body, or None for `CANCEL`. Raises `GatewayError`."""
    if body[:1] in (b"[", b"{") and len(body) > 1:  # in msgpack that would be a whole value
        raise malformed(f"the body looks like JSON; {_FORM}")
    value = unpacked(body)
    if value.__class__ is not list or not 2 <= len(value) <= 4:
        if value == CANCEL:
            return None
        raise malformed(_FORM)
    node, name, fields, options = [*value, None, None][:4]
    if node.__class__ is not str or name.__class__ is not str:
        raise malformed(f"the node and the name of the message must be strings (msgpack str, not bin); {_FORM}")
    if fields.__class__ is not dict:
        if fields not in (None, []):  # PHP and Lua write an empty map as an empty list
            raise malformed(f"the fields must be a map from names to values; {_FORM}")
        fields = {}
    if options in (None, []):
        return ZeroMQRequest(node, name, fields, None)
    return ZeroMQRequest(node, name, fields, _key_in(options), options.get("wait", True), _trace_in(options))


def _trace_in(options: dict[str, Any]) -> bytes | None:
    """Return the trace context in the options. A malformed one begins a new trace, and refuses no request."""
    parent = options.get("traceparent")
    state = options.get("tracestate")
    if parent.__class__ is not str:
        return None
    return w3c.parse(parent.encode(errors="replace"), state.encode(errors="replace") if state.__class__ is str else b"")


def _key_in(options: Any) -> str | None:
    if options.__class__ is not dict or options.keys() - {"idempotency_key", "wait", "traceparent", "tracestate"}:
        raise malformed(
            'invalid options: expected a map. The allowed keys are "idempotency_key" (a string), "wait" (false starts '
            'a workflow without waiting for its result), "traceparent" and "tracestate"'
        )
    if options.get("wait", True).__class__ is not bool:
        raise malformed("the option wait must be true or false")
    key = options.get("idempotency_key")
    if key is not None and key.__class__ is not str:
        raise malformed("an idempotency_key must be a string")
    return key


_pack = msgpack.Packer(default=str).pack  # a number beyond 64 bits becomes a text


def _with_text_keys(value: Any) -> Any:
    """Return a value whose maps have only text keys, as in JSON. `msgpack.unpackb` refuses numbers by default."""
    is_nested = value.__class__ in (dict, list)
    return msgspec.to_builtins(value, builtin_types=(bytes,), str_keys=True) if is_nested else value


def answer(value: Any, message_id: int) -> bytes:
    """Return the reply with the answer to a message."""
    return _pack({"answer": _with_text_keys(value), "id": format_id(message_id)})  # type: ignore[no-any-return]


def item(value: Any) -> bytes:
    """Return the reply with one item of a stream."""
    return _pack({"item": _with_text_keys(value)})  # type: ignore[no-any-return]


def end(count: int, message_id: int) -> bytes:
    """Return the last reply of a stream that is complete."""
    return _pack({"end": count, "id": format_id(message_id)})  # type: ignore[no-any-return]


def error(problem: GatewayError, message_id: int) -> bytes:
    """Return the reply with an error. The reply has an id only if a message was sent."""
    reply: dict[str, Any] = {"error": problem.name, "text": str(problem), "status": problem.status}
    if problem.path is not None:
        reply["path"] = list(problem.path)
    if message_id:
        reply["id"] = format_id(message_id)
    return _pack(reply)  # type: ignore[no-any-return]
