"""Makes the contract of a kind from the kind's classes. This runs in the node's process, which has imported them."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any

from zactor import errors
from zactor.actor import Actor, describe
from zactor.declarations import by_names
from zactor.errors import Failure
from zactor.kernel.contracts.model import FailureContract, LayoutParts, MessageContract, NodeContract
from zactor.kernel.contracts.outputs import declared_parts, form_of
from zactor.kernel.contracts.schemas import docstring_of, schema_of
from zactor.message import Message, Opaque, Ref, is_stream, item_type
from zactor.values.secrets.secret import holds_secret
from zactor.values.types.type_descriptions import describe_type


@functools.lru_cache(maxsize=1024)
def contract_of(kind: type[Actor], layout_of: Callable[[Any], LayoutParts]) -> NodeContract:
    """Return the contract of a kind: the messages that a gateway can serve, and why the others are left out.

    The caller adds `behind` and `failures`, which depend on the node and its process.
    """
    left_out: dict[str, str] = {}

    def contracts(messages: dict[str, type[Message[Any]]], *, is_published: bool) -> dict[str, MessageContract]:
        found = {}
        for name, (message, *namesakes) in _by_routes(messages).items():
            try:
                if namesakes:
                    left_out[name] = f"it may mean {message.wire} or {namesakes[0].wire}; rename one of these classes"
                elif not is_published and any(each.own is Ref for each in describe_type(message).walk()):
                    left_out[name] = "it has a Ref, by which a caller could reach any actor"
                elif message is not Opaque:
                    found[name] = _contract(message, layout_of(message), is_published)
            except Exception as problem:  # one message with an odd type does not hide the others
                left_out[name] = f"its types cannot be described: {type(problem).__name__}: {problem}"
        return found

    handled = contracts(describe(kind).messages, is_published=False)
    published = contracts(published_by(kind), is_published=True)
    return NodeContract(handled, published, left_out, passes_on=Opaque in kind._handlers)


def _by_routes(messages: dict[str, type[Message[Any]]]) -> dict[str, list[type[Message[Any]]]]:
    """Group messages by the names of their classes, which are all that a route has."""
    routes: dict[str, list[type[Message[Any]]]] = {}
    for name, message in messages.items():
        is_hidden = name != message.__name__ and message.wire.startswith("zactor.")  # a user's message has that name
        if not is_hidden:
            routes.setdefault(message.__name__, []).append(message)
    return routes


def published_by(kind: type[Actor]) -> dict[str, type[Message[Any]]]:
    """Return the classes of the messages that a kind declares in its topics, by name."""
    return by_names([message for messages in describe(kind).topics.values() for message in messages])


def _contract(message: type[Message[Any]], layout: LayoutParts, is_published: bool) -> MessageContract:
    output: Any = message
    if not is_published:
        output = item_type(message) if is_stream(message) else message.answer
    fields, is_plain = schema_of(message, "validation")
    return MessageContract(
        name=message.__name__,
        wire=message.wire,
        about=docstring_of(message),
        layout=layout,
        fields=fields,
        output=None if output in (None, type(None)) else schema_of(output, "serialization")[0],
        is_idempotent=message.idempotent,
        is_stream=is_stream(message),
        has_key=hasattr(message, "key"),
        holds_secret=holds_secret(message),
        has_plain_fields=is_plain,
        output_form=form_of(output),
        output_parts=declared_parts(output),
    )


def known_failures() -> dict[str, FailureContract]:
    """Describe each subclass of `Failure` from outside `zactor.errors`, by wire name. A gateway may lack the class."""
    found = {}
    for kind in Failure.by_wire.values():
        base = next(each for each in kind.__mro__ if each.__module__ == errors.__name__ and issubclass(each, Failure))
        status = getattr(kind, "http_status", 0)
        if base is not kind:
            found[kind.wire] = FailureContract(base.wire, int(status) if isinstance(status, int) else 0)
    return found
