"""The bytes of a call of a typed machine, and of its result. Pure.

A call stays in the log after its client and its code are gone. So it carries the layout of its class, and is read by
the same rules as a message of another version (`layouts.py`). Tools can show it without any class.

Both forms are stored: a call in the log, and a result with the client's session.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from zactor.errors import Failure
from zactor.kernel.formats.layouts import LayoutMismatch, answer_layout, layout_of, mapping_decoder, reading
from zactor.message import Message
from zactor.values.secrets.error_texts import failure_of, wire_form
from zactor.values.secrets.secret import parts_in
from zactor.values.storing.stored import has_objects
from zactor.values.types.classes import constant_defaults_of
from zactor.values.types.comparing import same
from zactor.values.types.shapes import is_model
from zactor.values.wire.codec import UNDECODABLE, check_readable, decoder, encode, encoded, packed, packer, read


class MachineCall(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A command or a query: the `name` of the method, the `layout` of its message, and the message's `fields`.

    `at_default` names the fields that have their defaults. Only those may be unknown to the method that runs.
    Without a name, this stands in the log for a call that the leader has refused, and `fields` has the reason.
    """

    name: str
    layout: bytes
    fields: msgspec.Raw
    at_default: tuple[str, ...] = ()


class MachineResult(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of a call, from the state after the command `index`.

    If `failure` has the wire name of an exception, `value` has its text and its detail. Else `value` is the answer,
    with its `layout`, which is empty for a type without fields.
    """

    index: int
    failure: str
    layout: bytes
    value: msgspec.Raw


class MachineStep(msgspec.Struct, frozen=True):
    """One call of the user's object `machine`, typed or not, for the tools: a query, or a batch of commands.

    `submits` has the session and the sequence number of each command.
    """

    machine: Any
    bodies: Sequence[bytes]
    submits: Sequence[tuple[int, int]]
    is_query: bool


decode_call = msgspec.msgpack.Decoder(MachineCall).decode
decode_result = msgspec.msgpack.Decoder(MachineResult).decode


def machine_of(kind: type, settings: Mapping[str, object]) -> object | None:
    """Return the class of the state machine that a peer of Raft or Paxos runs, or None for another kind of actor."""
    find = getattr(kind, "_machine_of_member_parts", None)  # of `RaftPeer` and `PaxosMember`
    return None if find is None else find(settings)


def level_of(kind: type) -> Any:
    """Return the default level of a machine's query, "" for its command, and None for any other class of messages."""
    return getattr(kind, "__zactor_level__", None)


class CallCodec:
    """Encodes and decodes the calls of one method, whose message has the class `kind`, and their answers.

    Each peer does this for each command, so all that depends only on the class is looked up once. The usual value needs
    only the encoder or the decoder in C, and `read` or `encoded` takes any other.
    """

    def __init__(self, kind: type[Message[Any]]) -> None:
        self.name = kind.__name__
        self.level = level_of(kind)
        self._kind = kind
        self._layout = layout_of(kind).text
        self.is_packed = packer(kind) is not None
        self._decode = decoder(kind)
        self._defaults = constant_defaults_of(kind)
        self._answer: Any = type(None) if kind.answer is None else kind.answer
        of_answer = answer_layout(kind)
        self._answer_layout = b"" if of_answer is None else of_answer.text
        self._is_answer_packed = packer(self._answer, False) is not None
        self._decode_answer = decoder(self._answer)

    def encode(self, message: Message[Any]) -> bytes:
        """Encode a call. Raises TypeError for an argument that cannot be sent, or that has the wrong type."""
        fields = encoded(packed(message, self._kind) if self.is_packed else message)
        try:
            self._decode(fields)
        except UNDECODABLE:
            check_readable(self._kind, fields)
        if self.is_packed:
            self.check_objects(fields, message)
        defaults = self._defaults
        at_default = [name for name in defaults if same(getattr(message, name), defaults[name])] if defaults else ()
        return encode((self.name, self._layout, msgspec.Raw(fields), at_default))

    def check_objects(self, content: bytes, message: Message[Any]) -> None:
        """Raise TypeError for a field of the wrong type in an object in the stored form, which no decoder checks."""
        if has_objects(content):
            for each in parts_in(message):
                if is_model(each.__class__):
                    try:
                        each.model_dump(warnings="error")
                    except ValueError:  # its text has the value, which may be a secret
                        raise TypeError(
                            f"{self.name} got a {type(each).__name__} with a field of the wrong type"
                        ) from None

    def decode(self, call: MachineCall) -> Any:
        """Return the message of a call. Raises `LayoutMismatch`, and one of `UNDECODABLE`.

        An actor ignores a field that its class lacks. But a new client's command may reach the old version.
        """
        if call.layout == self._layout:
            try:
                return self._decode(call.fields)
            except msgspec.ValidationError:
                return read(self._decode, self._kind, call.fields)
        how = reading(self._kind, call.layout)
        if unknown := how.left_out.difference(f"{call.name}.{name}" for name in call.at_default):
            raise LayoutMismatch(f"the version that runs has no {min(unknown)}")
        return mapping_decoder(self._kind, how)(call.fields)

    def encode_answer(self, index: int, answer: object) -> bytes:
        """Return the result with an answer. Raises TypeError for a value that cannot be sent."""
        result = index, "", self._answer_layout, packed(answer, self._answer) if self._is_answer_packed else answer
        try:
            return encode(result)
        except (OverflowError, UnicodeEncodeError):
            return encoded(result)

    def decode_answer(self, result: MachineResult) -> Any:
        """Return the answer in a result. Raises `LayoutMismatch`, and one of `UNDECODABLE`."""
        if not result.layout or result.layout == self._answer_layout:
            try:
                return self._decode_answer(result.value)
            except msgspec.ValidationError:
                return read(self._decode_answer, self._answer, result.value)
        return mapping_decoder(self._answer, reading(self._answer, result.layout))(result.value)


codec_of = functools.lru_cache(maxsize=4096)(CallCodec)


def encode_refused_call(because: str) -> bytes:
    """Return what enters the log in place of a command that cannot be read."""
    return encode(("", b"", because))


def encode_failure(index: int, failure: Failure) -> bytes:
    """Encode the failure of a call. As between actors, recordings get its texts without their secrets."""
    wire, text, detail = wire_form(failure)
    return encode((index, wire, b"", (text, detail)))


def failure_in(result: MachineResult) -> Failure:
    """Return the exception of a result that has a `failure`."""
    text, detail = msgspec.msgpack.decode(result.value)
    return failure_of(result.failure, text, detail)
