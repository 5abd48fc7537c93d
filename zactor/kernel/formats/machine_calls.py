"""The bytes of a call of a typed machine, and of its result. Pure.

A call stays in the log after its client and its code are gone. So it carries the layout of its class, and is read by
the same rules as a message of another version (`layouts.py`). Tools can show it without any class.

Both forms are stored: a call in the log, and a result with the client's session.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from zactor.errors import Failure
from zactor.kernel.formats.layouts import LayoutMismatch, answer_layout, layout_of, mapping_decoder, reading
from zactor.message import Message
from zactor.values.classes import constant_defaults_of
from zactor.values.codec import encode, encoded, packed
from zactor.values.comparing import same


class MachineCall(msgspec.Struct, frozen=True, array_like=True):
    """A command or a query: the `name` of the method, the `layout` of its message, and the message's `fields`.

    `at_default` names the fields that have their defaults. Only those may be unknown to the method that runs.
    Without a name, this stands in the log for a call that the leader has refused, and `fields` has the reason.
    """

    name: str
    layout: bytes
    fields: msgspec.Raw
    at_default: tuple[str, ...] = ()


class MachineResult(msgspec.Struct, frozen=True, array_like=True):
    """The result of a call, from the state after the command `index`.

    If `failure` has the wire name of an exception, `value` has its text and its detail. Else `value` is the answer,
    with its `layout`, which is empty for a type without fields.
    """

    index: int
    failure: str
    layout: bytes
    value: msgspec.Raw


decode_call = msgspec.msgpack.Decoder(MachineCall).decode
decode_result = msgspec.msgpack.Decoder(MachineResult).decode


def machine_of(kind: type, settings: Mapping[str, object]) -> object | None:
    """Return the class of the state machine that a peer of Raft or Paxos runs, or None for another kind of actor."""
    find = getattr(kind, "_machine_of_member_parts", None)  # of `RaftPeer` and `PaxosMember`
    return None if find is None else find(settings)


def level_of(kind: type) -> Any:
    """Return the default level of a machine's query, "" for its command, and None for any other class of messages."""
    return getattr(kind, "__zactor_level__", None)


def encode_call(message: Message[Any]) -> bytes:
    """Encode the message of a machine's method. Raises TypeError for a value that cannot be sent."""
    kind = message.__class__
    defaults = _defaults_of(kind)
    at_default = [name for name in defaults if same(getattr(message, name), defaults[name])] if defaults else ()
    return encoded((kind.__name__, layout_of(kind).text, packed(message, kind), at_default))


_defaults_of = functools.lru_cache(maxsize=4096)(constant_defaults_of)


def message_in(call: MachineCall, kind: Any) -> Any:
    """Decode a call as a message of this class. Raises `LayoutMismatch`, and one of `UNDECODABLE`.

    An actor ignores a field that its class lacks. But a command may reach the old version after its client's deploy.
    """
    if call.layout != layout_of(kind).text:
        unused = {f"{call.name}.{name}" for name in call.at_default}
        if unknown := reading(kind, call.layout).left_out - unused:
            raise LayoutMismatch(f"the version that runs has no {min(unknown)}")
    return decoder_for(kind, call.layout)(call.fields)


def encode_refused_call(because: str) -> bytes:
    """Return what enters the log in place of a command that cannot be read."""
    return encode(("", b"", because))


def encode_answer(index: int, kind: type[Message[Any]], answer: object) -> bytes:
    """Encode the answer to a message of this class. Raises TypeError for a value that cannot be sent."""
    layout = answer_layout(kind)
    return encoded((index, "", b"" if layout is None else layout.text, packed(answer, kind.answer)))


def encode_failure(index: int, failure: Failure) -> bytes:
    """Encode the failure of a call. Half surrogate pairs in its texts are escaped."""
    texts = [text.encode(errors="backslashreplace").decode() for text in (str(failure), failure.detail)]
    return encode((index, failure.wire, b"", texts))


def failure_in(result: MachineResult) -> Failure:
    """Return the exception of a result that has a `failure`."""
    text, detail = msgspec.msgpack.decode(result.value)
    return Failure.from_wire(result.failure, text, detail)


@functools.lru_cache(maxsize=4096)
def decoder_for(kind: Any, layout: bytes) -> Callable[[msgspec.Raw], Any]:
    """Return a function that reads values of a type, which were written with `layout`. Raises `LayoutMismatch`."""
    kind = type(None) if kind is None else kind
    is_own = not layout or layout == layout_of(kind).text
    return mapping_decoder(kind, None if is_own else reading(kind, layout))
