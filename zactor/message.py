"""Messages, references and ids.

A `Message` is a typed, frozen value. On the wire it is a msgpack array in the order of its fields; `layouts.py` reads
those that another version of their class wrote.
"""

from __future__ import annotations

import collections.abc
import functools
import re
import typing
from collections.abc import Callable
from typing import Any, ClassVar, Generic, TypeVar

import msgspec

from zactor.errors import UserError, plugin_name
from zactor.values.codec import NAME_LENGTH_MAX as NAME_LENGTH_MAX
from zactor.values.codec import UNDECODABLE as UNDECODABLE
from zactor.values.codec import decoder as decoder
from zactor.values.codec import encode as encode
from zactor.values.codec import is_sendable
from zactor.values.shapes import Bulk as Bulk
from zactor.values.shapes import M_contra, bare, hints_of, is_model, is_struct
from zactor.values.shapes import Ref as Ref
from zactor.values.shapes import bulk_fields as bulk_fields

A_co = TypeVar("A_co", covariant=True)

MESSAGE_SIZE_MAX = 8 << 20
"""Bytes of one encoded message with its envelope. Larger things are sent in pieces."""

BUILT_IN = "zactor.durable."
"""The beginning of the wire names of those messages that each durable actor takes besides its own."""


# --- ids: 10 bits of process number, 12 bits of incarnation, 42 bits of sequence
SEQUENCE_BITS = 42
INCARNATION_BITS = 12
CLIENT_NUMBER = 1023
"""The process number of every client; it draws its incarnation and its first sequence by lot."""


def first_id(number: int, incarnation: int) -> int:
    """The id before the first one that this incarnation of a process gives."""
    return (number << INCARNATION_BITS | incarnation & ((1 << INCARNATION_BITS) - 1)) << SEQUENCE_BITS


def format_id(number: int) -> str:
    """A message id as people read it: `process.incarnation.sequence`."""
    origin = number >> SEQUENCE_BITS
    return (
        f"{origin >> INCARNATION_BITS}.{origin & ((1 << INCARNATION_BITS) - 1)}.{number & ((1 << SEQUENCE_BITS) - 1)}"
    )


_ID = re.compile(r"([0-9]{1,4})\.([0-9]{1,4})\.([0-9]{1,13})")


def parse_id(text: str) -> int:
    """The id that is written so. Raises `UserError`."""
    matched = _ID.fullmatch(text)
    if matched is None:
        raise UserError(f"{text!r} is no message id; it is written process.incarnation.sequence, such as 4.1.17")
    process, incarnation, sequence = map(int, matched.groups())
    return (process << INCARNATION_BITS | incarnation) << SEQUENCE_BITS | sequence


Refs = tuple[Ref[M_contra], ...]
"""A link to any number of actors."""


UNSIGNED = "$unsigned"
"""The value of `Message.signed` until `zactor.layouts` is first asked for it: when a class is made, the types that its
fields name may not exist yet. No letter has this name."""


class _Field:
    """A field with its former name, as `field` returns it to the class of a message."""

    def __init__(self, was: str | None, field: Any) -> None:
        self.was = was
        self.field = field


def field(*, was: str, default: Any = msgspec.NODEFAULT, default_factory: Any = msgspec.NODEFAULT) -> Any:
    """A field of a message whose name has changed: `amount: int = field(was="cents")`.

    Processes with the older version understand it, and it understands them. `was=""` says that a field is new, where
    another one has gone. `default` and `default_factory` are those of `msgspec.field`.
    """
    make: Any = msgspec.field
    return _Field(was, make(default=default, default_factory=default_factory))


if typing.TYPE_CHECKING:
    # Checkers see no Struct here: mypy lets the transform declared on msgspec's own metaclass win over
    # the one below it, and then overlooks that fields are frozen and keyword-only.
    @typing.dataclass_transform(frozen_default=True, kw_only_default=True, field_specifiers=(msgspec.field, field))
    class MessageType(type):
        """The metaclass of messages."""

    class Message(Generic[A_co], metaclass=MessageType):
        """A typed, frozen value that is answered by an `A_co`; `Message[None]` is only acknowledged."""

        wire: ClassVar[str]
        signed: ClassVar[str]
        former_names: ClassVar[dict[str, str]]
        answer: ClassVar[Any]
        idempotent: ClassVar[bool]
        """To handle it twice does no harm: `class Get(Message[str], idempotent=True)`. A balancer may then do so."""

else:

    class MessageType(msgspec.StructMeta):
        """The metaclass of messages: frozen, keyword-only, arrays on the wire, with a wire name."""

        def __new__(mcls, name, bases, namespace, wire=None, idempotent=False, **options):
            options = {"frozen": True, "kw_only": True, "array_like": True, **options}
            former = {key: value.was for key, value in namespace.items() if value.__class__ is _Field}
            namespace |= {key: namespace[key].field for key in former}
            cls = super().__new__(mcls, name, bases, namespace, **options)
            if bases != (msgspec.Struct, Generic):
                cls.wire = wire or f"{plugin_name(cls.__module__)}.{name}"
                cls.idempotent = idempotent
                cls.signed = UNSIGNED
                cls.former_names = {**cls.former_names, **former}
                answers = [
                    typing.get_args(base)[0]
                    for base in cls.__orig_bases__
                    if typing.get_args(base) and typing.get_origin(base) is Message
                ]
                if answers:
                    cls.answer = answers[0]
            return cls

    class Message(msgspec.Struct, Generic[A_co], metaclass=MessageType):
        """A typed, frozen value that is answered by an `A_co`; `Message[None]` is only acknowledged."""

        wire: ClassVar[str] = "zactor.Message"
        signed: ClassVar[str] = UNSIGNED
        former_names: ClassVar[dict[str, str]] = {}
        answer: ClassVar[Any] = None
        idempotent: ClassVar[bool] = False


class Load(msgspec.Struct, frozen=True, array_like=True):
    """How busy an actor is: messages that wait for it; and how many it has handled, in how much time of its own.

    What a handler has waited for, and goes on with, counts like a message.
    """

    waiting: int
    handled: int
    busy_ns: int


class Opaque(Message["Opaque"], wire="zactor.Opaque"):
    """A message that is passed on undecoded, as it came: whoever has a handler for it takes what it has no other for.

    `name` is its wire name, `is_idempotent` what its class says of itself. An ask of an `Opaque` is answered by an
    `Opaque`, with the `load` of who answered; and what is answered with one is what it holds.
    """

    name: str
    body: msgspec.Raw
    blobs: tuple[bytes, ...] = ()
    is_idempotent: bool = False
    load: Load | None = None
    layout: Any = None
    """The layout that its sender gave it: a `zactor.layouts.Layout`."""


Opaque.answer = Opaque


def is_idempotent(message: Any) -> bool:
    """Whether it may be handled twice, as its class says, or as it came."""
    answer: bool = message.is_idempotent if message.__class__ is Opaque else message.idempotent
    return answer


class Envelope(msgspec.Struct, frozen=True):
    """Facts about a message for its handler, when that takes a second parameter `envelope`."""

    sender: Ref[Any] | None
    id: int
    cause: int
    root: int
    left_ns: int | None
    """Nanoseconds until the asker gives up; None for a message that nobody waits for."""


@functools.cache
def answer_decoder(kind: type[Message[Any]]) -> Callable[[bytes | msgspec.Raw], Any]:
    """A decoder of the answers to a message of that kind."""
    return decoder(type(None) if kind.answer is None else kind.answer)


_MUTABLE = (list, dict, set, bytearray, collections.abc.MutableSequence, collections.abc.MutableMapping)
_MEND = "make it a Message or a frozen Struct of plain values, or send its text"


def check_immutable(kind: type[Message[Any]]) -> None:
    """Raise TypeError when a field can never be sent, or could be changed: a message is shared by reference."""
    if bulk_fields(kind) and hasattr(kind, "__post_init__"):
        raise TypeError(
            f"{kind.__name__} has Bulk and __post_init__, which would see it empty; check it in the handler"
        )
    for field, part in hints_of(kind).items():
        _check(f"{kind.__name__}.{field}", part, (kind,), may_change=False)
    _check(f"the answer to {kind.__name__}", kind.answer, (), may_change=True)


def _check(path: str, part: Any, within: tuple[Any, ...], *, may_change: bool) -> None:
    own = typing.get_origin(bare(part)) or bare(part)
    if own is ClassVar or own in within:
        return
    is_open = is_model(own) and not own.model_config.get("frozen")
    is_loose = isinstance(own, type) and issubclass(own, msgspec.Struct) and not own.__struct_config__.frozen
    if not may_change and (own in _MUTABLE or is_open or is_loose):
        mend = "make it frozen=True" if is_open or is_loose else "use tuple, frozenset or a tuple of pairs"
        raise TypeError(f"{path} is a {own.__name__}, which can be changed after it was sent; {mend}")
    if not is_sendable(own):
        raise TypeError(f"{path} is a {own.__name__}, which no message can hold: {_MEND}")
    if is_struct(own):
        may_change = may_change or not issubclass(own, msgspec.Struct)
        for name, inner in hints_of(own).items():
            _check(f"{path}.{name}", inner, (*within, own), may_change=may_change)
    elif own is not Ref and own is not typing.Literal:
        for inner in typing.get_args(bare(part)):
            _check(path, inner, within, may_change=may_change)
