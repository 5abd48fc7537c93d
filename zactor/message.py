"""Messages, references and ids.

A `Message` is a typed, frozen value. On the wire it is a msgpack array in the order of its fields;
`kernel/formats/layouts.py` reads those that another version of their class wrote.
"""

from __future__ import annotations

import functools
import re
import typing
from collections.abc import Callable
from typing import Any, ClassVar, Generic, TypeVar

import msgspec

from zactor.errors import InvalidKey, UserError, plugin_name
from zactor.values.codec import NAME_LENGTH_MAX as NAME_LENGTH_MAX
from zactor.values.codec import UNDECODABLE as UNDECODABLE
from zactor.values.codec import decoder as decoder
from zactor.values.codec import encode as encode
from zactor.values.codec import is_sendable
from zactor.values.copying import copier, struct_copier
from zactor.values.renames import Renamed, former_names_of
from zactor.values.renames import field as field
from zactor.values.shapes import Bulk as Bulk
from zactor.values.shapes import M_contra, class_of, is_model, resolved, types_of
from zactor.values.shapes import Ref as Ref
from zactor.values.shapes import bulk_fields as bulk_fields

A_co = TypeVar("A_co", covariant=True)
M = TypeVar("M", bound="Message[Any]")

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

KEY_SIZE_MAX = 200
"""Bytes of the key of an entity."""


def check_key(node: str, key: str) -> None:
    """Raise `UserError` unless this is the key of an entity."""
    if not isinstance(key, str):
        raise InvalidKey(f"a key of {node} is a text, not a {type(key).__name__}: write str(key)")
    if not key:
        raise InvalidKey(f"the key of an entity of {node} is empty; write {node}:KEY")
    try:
        size = len(key) if key.isascii() else len(key.encode())
    except UnicodeEncodeError:
        raise InvalidKey(f"the key {key[:40]!r} of {node} is no valid Unicode; decode it as UTF-8") from None
    if size > KEY_SIZE_MAX:
        found = f"{key[:40]!r}... of {node} has {size:,} bytes"
        raise InvalidKey(f"the key {found}, and at most {KEY_SIZE_MAX} are allowed: use a hash of it")


class Keyed(Ref[M_contra]):
    """A link to a keyed node. `self.stock["tea"]` is the `Ref` of an entity, whose name is `stock:tea`.

        class Order(Actor, durable=True, keyed=True):
            stock: Keyed[Reserve | Release]

    A key is any text of 1 to 200 bytes; another one raises `UserError`.
    """

    __slots__ = ()

    def __getitem__(self, key: str) -> Ref[M_contra]:
        check_key(self.name, key)
        return Ref(f"{self.name}:{key}", drop=self.drop)

    def __repr__(self) -> str:
        return f"Keyed({self.name!r})"


UNSIGNED = "$unsigned"
"""The value of `Message.signed` until `layouts.py` is first asked for it: when a class is made, the types that its
fields name may not exist yet. No letter has this name."""

NEVER_SIGNED = "$stream"
"""The value of `signed` for a `Stream`. With it and `_may_change`, the fast paths of `tell` and `ask` leave a stream to
the mailroom, which checks that somebody reads it."""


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
        _may_change: ClassVar[bool]
        """Whether a receiver in this process needs a copy. It is True until `may_change` has looked at the class."""
        idempotent: ClassVar[bool]
        """To handle it twice does no harm: `class Get(Message[str], idempotent=True)`. A balancer may then do so."""
        _is_stream: ClassVar[bool]
        _is_repeated: ClassVar[bool]
        """Its protocol makes up for a loss: `class Heartbeat(Message[None], repeated=True)`."""

    # For checkers a stream is no message. So they refuse `ask` and `tell` of a stream, and `stream` of a message.
    class Stream(Generic[A_co], metaclass=MessageType):
        """A message whose handler yields items of the type `A_co`.

        - A stream holds the place of a pool's worker until it ends. It crosses hosts, and needs the right `ask`.
        - An item above the size of a message raises `TooLarge` at its `yield`, so the reader gets `ActorFailed`. The
          fields of items are read by their names.
        - When its node stops, an open stream has the `stop_timeout` to end, and then fails. It goes on during a save,
          and is no part of it.
        - Writers, readers and balancers replay; large items need `record: full`. `trace` and `view` show a stream as
          one ask, whose answer is the count of its items.
        - A cycle of asks through a stream is not detected, and ends by a timeout.
        """

        wire: ClassVar[str]
        idempotent: ClassVar[bool]

else:

    class MessageType(msgspec.StructMeta):
        """The metaclass of messages: frozen, keyword-only, arrays on the wire, with a wire name."""

        def __new__(mcls, name, bases, namespace, wire=None, idempotent=False, repeated=False, **options):
            options = {"frozen": True, "kw_only": True, "array_like": True, **options}
            former = {key: value.was for key, value in namespace.items() if value.__class__ is Renamed}
            namespace |= {key: namespace[key].of_struct for key in former}
            cls = super().__new__(mcls, name, bases, namespace, **options)
            if bases != (msgspec.Struct, Generic):
                cls.wire = wire or f"{plugin_name(cls.__module__)}.{name}"
                cls.idempotent = idempotent
                cls._is_repeated = bool(repeated)
                cls.signed = NEVER_SIGNED if cls._is_stream else UNSIGNED
                cls.former_names = former_names_of.__wrapped__(cls) | former
                cls._may_change = True
                for base in reversed(cls.__orig_bases__):
                    if typing.get_origin(base) is Message:
                        cls.answer = typing.get_args(base)[0]
                    elif "_is_stream" in vars(typing.get_origin(base) or object):
                        cls._item_type = typing.get_args(base)[0]
            return cls

    class Message(msgspec.Struct, Generic[A_co], metaclass=MessageType):
        """The base class of messages: frozen values with typed fields. The type in brackets is that of the answer.

            class Add(Message[int]):
                amount: int = 1

        Fields are given by keyword: `Add(amount=5)`. A `Message[None]` is only acknowledged. With
        `class Get(Message[str], idempotent=True)`, a balancer or `retry=True` may have it handled twice. With
        `class Heartbeat(Message[None], repeated=True)` you declare that your protocol sends it again, so it is no dead
        letter when its receiver is away or full. A subclass inherits neither option. A message has at most 8 MiB. See
        `zactor help messages`.
        """

        wire: ClassVar[str] = "zactor.Message"
        signed: ClassVar[str] = UNSIGNED
        former_names: ClassVar[dict[str, str]] = {}
        answer: ClassVar[Any] = None
        idempotent: ClassVar[bool] = False
        _may_change: ClassVar[bool] = True
        _is_stream: ClassVar[bool] = False
        _is_repeated: ClassVar[bool] = False

    class Stream(Message[int], Generic[A_co]):
        """A message whose handler yields items of the type `A_co`. `stream` of an actor or a client reads them.

            class Generate(Stream[str]):
                prompt: str

        Fields are those of a `Message`. With `idempotent=True`, a balancer may give it to another worker as long as
        no item has left. `ask` and `tell` of it raise TypeError. `zactor help streams` has the guarantees.
        """

        _is_stream: ClassVar[bool] = True  # its answer is the count of its items
        _item_type: ClassVar[Any] = Any


class Load(msgspec.Struct, frozen=True, array_like=True):
    """How busy an actor is: messages that wait for it; and how many it has handled, in how much time of its own.

    What a handler has waited for, and goes on with, counts like a message.
    """

    waiting: int
    handled: int
    busy_ns: int


class Opaque(Message["Opaque"], wire="zactor.Opaque"):
    """A message that is passed on undecoded. A handler for it gets all messages for which there is no other one.

    `name` is the wire name of the message, and `is_idempotent` says whether its class is. An ask of an `Opaque` is
    answered by an `Opaque`, with the `load` of the actor that answered. To return one answers with its content.
    """

    name: str
    body: msgspec.Raw
    blobs: tuple[bytes, ...] = ()
    is_idempotent: bool = False
    load: Load | None = None
    layout: Any = None
    """The layout that its sender gave it: a `zactor.kernel.formats.layouts.Layout`."""
    is_stream: bool = False
    """Whether it holds a `Stream`. Its items are then `Opaque`, too."""


Opaque.answer = Opaque
Opaque._is_stream = Opaque.is_stream  # the descriptor of the field
Opaque._may_change = False


def is_idempotent(message: Any) -> bool:
    """Whether it may be handled twice, as its class says, or as it came."""
    answer: bool = message.is_idempotent if message.__class__ is Opaque else message.idempotent
    return answer


def is_repeated(message: Any) -> bool:
    """Return whether the class of a message has `repeated=True`. For an `Opaque`, its sender's layout says so."""
    if message.__class__ is Opaque:
        return getattr(message.layout, "is_repeated", False) is True
    return getattr(message, "_is_repeated", False) is True


def is_stream(message: Any) -> bool:
    """Return whether a message or its class is a `Stream`, or whether an `Opaque` holds one."""
    return getattr(message, "_is_stream", False) is True


def item_type(kind: Any) -> Any:
    """Return the type of the items of a `Stream` class."""
    return kind._item_type


class Envelope(msgspec.Struct, frozen=True):
    """Facts about a message for its handler, when that takes a second parameter `envelope`.

    `id` is the id of the message, `cause` that of the input in whose handler it was sent, and `root` that of the first
    one in this chain.
    """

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


_copiers: dict[type, Callable[[Any], Any]] = {}


def may_change(kind: type[Message[Any]]) -> bool:
    """Return whether the messages of a class can change after they were sent, so that each receiver needs a copy."""
    if kind._may_change and kind not in _copiers:
        copy = struct_copier(kind)
        if copy is None and not is_stream(kind):
            kind._may_change = False
        else:
            _copiers[kind] = copy or (lambda message: message)
    return kind._may_change


def detached(message: M) -> M:
    """Return a message that shares nothing with this one that can change. Raises TypeError for one that has no copy."""
    kind = message.__class__
    if kind in _copiers or may_change(kind):
        return _copiers[kind](message)  # type: ignore[no-any-return]
    return message


@functools.cache
def answer_copier(kind: type[Message[Any]]) -> Callable[[Any], Any] | None:
    """Return a function that copies the answers to a message of that kind, or None if they cannot change."""
    return copier(kind.answer)


_MEND = "make it a Message, a struct, a dataclass or a pydantic model, or send its text"


def check_sendable(kind: type[Message[Any]]) -> None:
    """Raise TypeError when a field or the answer has a type that can never be sent."""
    if bulk_fields(kind) and hasattr(kind, "__post_init__"):
        raise TypeError(
            f"{kind.__name__} has Bulk and __post_init__, which would see it empty; check it in the handler"
        )
    for name, part in types_of(kind).items():
        _check(f"{kind.__name__}.{name}", part, (kind,))
    _check(f"the answer to {kind.__name__}", kind.answer, ())
    if is_stream(kind):
        _check(f"an item of {kind.__name__}", item_type(kind), ())


check_immutable = check_sendable  # its name in zactor 0.1.0


def _check(path: str, annotation: Any, within: tuple[Any, ...]) -> None:
    kind = resolved(annotation)
    own = class_of(kind)
    if kind in within or own in (Ref, typing.Literal) or is_model(own):
        return
    if not is_sendable(own):
        raise TypeError(f"{path} is a {own.__name__}, which no message can hold: {_MEND}")
    for name, inner in types_of(kind).items():
        _check(f"{path}.{name}", inner, (*within, kind))
    for inner in typing.get_args(kind):
        _check(path, inner, (*within, kind))
