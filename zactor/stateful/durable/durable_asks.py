"""A workflow's ask travels as a told message with a return address, and the answer comes back as a told message.

An ordinary ask ends with the asker's process, but a run outlives processes. Told messages are stored, so both
directions have the guarantees of a durable tell: exactly once, and in order with all other messages between the two
actors. The receiver's own handler runs as for any ask.
"""

from __future__ import annotations

import contextlib
from typing import Any

import msgspec

from zactor.errors import Failure, Refused, Unhandled
from zactor.kernel.addresses import NotYet
from zactor.kernel.formats.layouts import Layout
from zactor.kernel.versions import read_answer, read_body, read_message
from zactor.message import BUILT_IN, Message, Opaque
from zactor.stateful.durable.entries import Entries, Kept
from zactor.stateful.durable.kept_conversion import SHAPES_SIGN, Form, KeptType, kept_type, type_of_kept
from zactor.stateful.durable.stored_errors import classes_of_failure, error_from, stored_error
from zactor.values.texts.text import readable
from zactor.values.types.classes import attributes_in, without_imports

TEXT_LENGTH_MAX = 10_000


class WrappedValue(msgspec.Struct, frozen=True, array_like=True, dict=True):
    """An encoded message or answer with the layout, readable by any version of the class.

    In the process of origin, the value also has a `KeptType`, so that an outbox can store the shapes.
    """

    wire: str
    body: bytes
    mark: str = ""
    layout: bytes = b""

    def opaque(self) -> Opaque:
        """Return the value in the form that the kernel's readers take."""
        layout = Layout(self.mark, self.layout) if self.mark else None
        return Opaque(name=self.wire, body=msgspec.Raw(self.body), layout=layout)

    def kept_type(self, position: int) -> KeptType | None:
        """Return the `KeptType` for an outer message that has this value in the field at `position`."""
        own: KeptType | None = self.__dict__.get("own_type")
        return own and kept_type(own.form, own.message, own.classes, position)

    def answer(self, kind: type[Message[object]]) -> Any:
        """Decode the answer to a message of that class. Raises one of `UNDECODABLE`, or `LayoutMismatch`."""
        return read_answer(kind, msgspec.Raw(self.body), (), self.mark, self.opaque().layout)


class DurableAsk(Message[None], wire=f"{BUILT_IN}DurableAsk"):
    """Asks a durable actor for the workflow `asker`. `key` names the ask."""

    message: WrappedValue
    asker: str
    key: str

    def _inner_type(self) -> KeptType | None:
        return self.message.kept_type(0)


class AskAnswered(Message[None], wire=f"{BUILT_IN}AskAnswered"):
    """Has the answer to a `DurableAsk`, or else the wire name, the text and the detail of the failure.

    A `Refused` with attributes or a cause is also there as a stored `error`.
    """

    key: str
    value: WrappedValue | None = None
    failure: tuple[str, str, str] = ("", "", "")
    error: bytes = b""

    def raised(self) -> Failure:
        """Return the failure. A class that this process has not imported stays unknown, as for any answer."""
        failure = Failure.from_wire(*self.failure)
        with without_imports(), contextlib.suppress(Exception):
            if self.error and type(whole := error_from(self.error)) is type(failure):
                return whole
        return failure

    def _inner_type(self) -> KeptType | None:
        if self.value is not None:
            return self.value.kept_type(1)
        return kept_type("failure", None, frozenset(classes_of_failure(self.failure[0], self.error)), 2)


class AskProbe(Message[None], wire=f"{BUILT_IN}AskProbe"):
    """Follows asks that wait for each other, to find a ring. `path` has the asker and the key of each."""

    path: tuple[tuple[str, str], ...]


def wrapped(message: Message[object]) -> WrappedValue:
    """Encode a message; an `Opaque` is encoded already. Raises TypeError and `TooLarge`."""
    if isinstance(message, Opaque):
        return WrappedValue(message.name, bytes(message.body), *(message.layout or ()))
    entries = Entries({})
    return _wrapped_kept(entries, entries.message(message), "message", type(message))


def _wrapped_kept(entries: Entries, kept: Kept, form: Form, kind: type) -> WrappedValue:
    """Wrap a message or an answer that was just encoded. `kind` is the class of the message."""
    value = wrapped(entries.as_written(kept))
    kept_kind, body = kept
    if SHAPES_SIGN in kept_kind:
        value.__dict__["own_type"] = type_of_kept(form, kind, body)
    return value


def unwrapped(cell: Any, value: WrappedValue) -> Message[object]:
    """Decode a message for an actor. Raises `Unhandled`."""
    _, _, name = value.wire.rpartition(".")
    handler = cell.wires.get(value.wire)
    if handler is None or (value.wire.startswith(BUILT_IN) and not handler.message._is_sent_by_users):
        known = ", ".join(sorted({each.__name__ for each in cell.handlers if not each.wire.startswith(BUILT_IN)}))
        raise Unhandled(f"{cell.kind.__name__} handles {known or 'nothing'}, not {name}")
    try:
        return read_message(cell, value.opaque())
    except Exception as problem:
        raise Unhandled(f"{cell.kind.__name__} cannot read {name}: {problem}") from None


def answer_of(key: str, kind: type[Message[object]], value: object) -> AskAnswered:
    """Return the message that brings an answer. Raises TypeError and `TooLarge`."""
    entries = Entries({})
    return AskAnswered(key=key, value=_wrapped_kept(entries, entries.answer(kind, value), "answer", kind))


def failure_of(key: str, error: Failure) -> AskAnswered:
    """Return the message that brings a failure."""
    text = readable(str(error))[:TEXT_LENGTH_MAX]
    detail = readable(error.detail)[-TEXT_LENGTH_MAX:]
    has_more = attributes_in(error).keys() - {"detail", "_stored_text"} or error.__cause__ is not None
    whole = stored_error(error) if isinstance(error, Refused) and has_more else b""
    return AskAnswered(key=key, failure=(error.wire, text, detail), error=whole)


def serve_ask(context: Any, ask: DurableAsk, passing: type[Failure]) -> Failure | None:
    """Run the handler of an ask, and tell the asker the outcome. Return a `passing` error: the ask comes again then.

    A handler that raises `NotYet` has noted `context.asker`, and answers later.
    """
    kept: Any
    error: Failure | None
    try:
        message = unwrapped(context.cell, ask.message)
    except Unhandled as problem:
        kept = None
        error = problem
        if (witness := context.cell.witness) is not None:
            witness.undelivered(
                "unhandled", ask.message.wire.rpartition(".")[2], ask.asker, context.name, 1, str(error)
            )
    else:
        context.asker = ask
        _, kept, error = context.handle(context.cell.kind._durability.handlers[type(message)], message, is_asked=True)
        context.asker = None
    if isinstance(error, passing):
        return error
    if not isinstance(error, NotYet):
        if error:
            answer = failure_of(ask.key, error)
        else:
            answer = AskAnswered(key=ask.key, value=_wrapped_kept(context.common, kept, "answer", type(message)))
        context.delivery.add(ask.asker, context.common.message(answer), answer)
    return None


def key_of_ask(message: Message[object]) -> str:
    """Return the key of a `DurableAsk`, which may be in an `Opaque`; "" for any other message."""
    if isinstance(message, Opaque) and message.name == DurableAsk.wire:
        message = read_body(DurableAsk, message)
    return message.key if isinstance(message, DurableAsk) else ""
