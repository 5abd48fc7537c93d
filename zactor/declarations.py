"""What the class of an actor declares: handlers, settings, links and topics, and how each is read from its annotation.

`zactor.actor` reads whole classes with these, and has their names, too.
"""

from __future__ import annotations

import inspect
import sys
import types
import typing
from collections.abc import Callable
from typing import Annotated, Any, Literal, TypeAlias, TypeVar, overload

import msgspec

from zactor.context import Later
from zactor.message import Message, Ref, bulk_fields, check_sendable, decoder

F = TypeVar("F", bound=Callable[..., Any])

SYNC, ASYNC, INTERLEAVED = 0, 1, 2
WITH_ENVELOPE = 4


class Handler(msgspec.Struct):
    """One entry of an actor's table: `mode` is SYNC, ASYNC or INTERLEAVED, plus WITH_ENVELOPE."""

    function: Callable[..., Any]
    mode: int
    message: type[Message[Any]]
    decode: Callable[[Any], Any]
    is_bulk: bool
    places: tuple[int | None, ...] | None = None
    """The piece of bulk of each `Bulk` field, by its index, when another version of the class wrote the message."""


class Setting(msgspec.Struct, frozen=True):
    """A typed attribute that a topology sets. `default` is `msgspec.UNSET` when it must be given."""

    name: str
    type: Any
    default: Any


HOST_ZONE = "the zone of the host"

Zone: TypeAlias = Annotated[str, HOST_ZONE]
"""The type of a setting that a topology with hosts fills in where it is not written: with the zone of the actor's host,
or with the host's name if that has no zone."""


class ActorLink(msgspec.Struct, frozen=True):
    """A role that a topology fills: whom the actor talks to, and which messages it may send there."""

    name: str
    messages: tuple[type[Message[Any]], ...]
    many: bool
    optional: bool
    drop: bool
    own: bool = False
    follow: bool = False


class Description(msgspec.Struct, frozen=True):
    """The settings, links and messages of a kind, as topologies and commands see them."""

    settings: dict[str, Setting]
    links: dict[str, ActorLink]
    messages: dict[str, type[Message[Any]]]
    topics: dict[str, tuple[type[Message[Any]], ...]] = {}
    """The messages of each topic; none for a topic that takes any."""
    durations: frozenset[str] = frozenset()
    """The settings that can hold a `Duration`."""


class NodeConfig(msgspec.Struct):
    """A node as a topology has it. `links` are the actors that its first instance knows, `linked` their nodes."""

    name: str
    settings: dict[str, Any]
    links: dict[str, tuple[str, ...]]
    linked: dict[str, tuple[NodeConfig, ...]]
    instances: tuple[str, ...] = ()


class Need(msgspec.Struct, frozen=True):
    """A number of actors, `least`, that a node cannot do without. `who`: what they are to it, such as "peers".

    `otherwise` ends the sentence "its loss ...", for a host on which too many of them are: "stops the store".
    """

    actors: tuple[str, ...]
    least: int
    who: str
    otherwise: str


class _LinkOptions(msgspec.Struct, frozen=True):
    drop: bool = False
    own: bool = False
    follow: bool = False


def link(*, overflow: Literal["fail", "drop"] = "fail", own: bool = False, follow: bool = False) -> Any:
    """A link whose `tell` drops and counts (`drop`) or raises `Overloaded` (`fail`, as without it) when full.

    `own`: where a topology does not write it, it leads to the other replicas of the same node.
    `follow`: when `up` changes its targets, the actor is not restarted; it gets the new link and `LinkChanged`.
    """
    return _LinkOptions(overflow == "drop", own, follow)


@overload
def on(function: F, /) -> F: ...
@overload
def on(*, interleave: bool) -> Callable[[F], F]: ...
def on(function: Any = None, /, *, interleave: bool = False) -> Any:
    """Mark a handler. It is found by the type of its message; `interleave` lets others overtake its awaits."""

    def mark(handler: Any) -> Any:
        handler.__zactor_interleave__ = interleave
        return handler

    return mark if function is None else mark(function)


def place_of(function: Any) -> str:
    """Return the file and the line of a function."""
    code = inspect.unwrap(function).__code__
    return f"{code.co_filename}:{code.co_firstlineno}"


def read_handler(cls: type, function: Any) -> list[Handler]:
    """Return an entry for each message that a function handles. Raises TypeError."""
    where = f"{place_of(function)}: {cls.__name__}.{function.__name__}"
    parameters = list(inspect.signature(function).parameters)[1:]
    if len(parameters) not in (1, 2) or (len(parameters) == 2 and parameters[1] != "envelope"):
        raise TypeError(f"{where} takes {parameters}; a handler takes a message and, if it likes, `envelope`")
    names = vars(sys.modules[cls.__module__]) | {cls.__name__: cls}
    hints = typing.get_type_hints(function, names)
    exact = typing.get_type_hints(function, names, include_extras=True)  # with the unit of a quantity
    annotation = hints.get(parameters[0])
    several = typing.get_origin(annotation) in (typing.Union, types.UnionType)
    kinds = typing.get_args(annotation) if several else (annotation,)
    handlers = []
    for kind in kinds:
        if not (isinstance(kind, type) and issubclass(kind, Message)):
            raise TypeError(f"{where}: its parameter `{parameters[0]}` needs the type of a Message, not {kind}")
        given, with_unit = (_answered(each.get("return", inspect.Signature.empty)) for each in (hints, exact))
        expected = type(None) if kind.answer is None else kind.answer
        if expected not in (given, with_unit):
            raise TypeError(f"{where} returns {_name(given)}, but {kind.__name__} is answered by {_name(expected)}")
        check_sendable(kind)
        mode = SYNC
        if inspect.iscoroutinefunction(function):
            mode = INTERLEAVED if function.__zactor_interleave__ else ASYNC
        elif function.__zactor_interleave__:
            raise TypeError(f"{where} has interleave=True, but only an async handler can be overtaken")
        mode |= WITH_ENVELOPE if len(parameters) == 2 else 0
        handlers.append(Handler(function, mode, kind, decoder(kind), bool(bulk_fields(kind))))
    return handlers


def _answered(annotation: Any) -> Any:
    """The type of the answer that a handler returns, perhaps later."""
    return typing.get_args(annotation)[0] if typing.get_origin(annotation) is Later else annotation


def _name(annotation: Any) -> str:
    if annotation is inspect.Signature.empty:
        return "nothing that is annotated"
    return annotation.__name__ if isinstance(annotation, type) else str(annotation)


def read_link(name: str, annotation: Any, default: Any) -> ActorLink | None:
    """The link that an annotation means, or None when it is a setting."""
    parts = [annotation]
    optional = False
    if typing.get_origin(annotation) in (typing.Union, types.UnionType):
        parts = [part for part in typing.get_args(annotation) if part is not type(None)]
        optional = len(parts) < len(typing.get_args(annotation))
    if len(parts) != 1:
        return None
    many = typing.get_origin(parts[0]) is tuple and typing.get_args(parts[0])[-1] is Ellipsis
    ref = typing.get_args(parts[0])[0] if many else parts[0]
    if ref is not Ref and typing.get_origin(ref) is not Ref:
        return None
    said = default if isinstance(default, _LinkOptions) else _LinkOptions()
    return ActorLink(name, _messages_of(ref), many, optional, said.drop, said.own, said.follow)


def has_following_link(kind: type) -> bool:
    """Return whether a class has a link with `follow=True`."""
    values = (value for base in kind.__mro__ for value in vars(base).values())
    return any(value.__class__ is _LinkOptions and value.follow for value in values)


def _messages_of(annotation: Any) -> tuple[Any, ...]:
    """The classes in the brackets of a `Ref` or a `Topic`."""
    takes = typing.get_args(annotation)[0] if typing.get_args(annotation) else Message
    if typing.get_origin(takes) in (typing.Union, types.UnionType):
        return typing.get_args(takes)
    return (takes,) if isinstance(takes, type) and takes is not Message else ()


def read_topic(where: str, annotation: Any) -> tuple[type[Message[Any]], ...]:
    """Return the messages of a topic; none if it takes any. Raises TypeError."""
    messages = tuple(each for each in _messages_of(annotation) if each is not Any)
    for message in messages:
        if not issubclass(message, Message):
            raise TypeError(f"{where} is a topic of {_name(message)}, which is no Message")
        check_sendable(message)
    return messages
