"""Topics, on which actors publish, with the pure rules for which messages a subscriber gets and a topic retains.

`zactor.kernel.topics.publishing` and `zactor.kernel.topics.subscribing` carry the messages.
"""

from __future__ import annotations

import enum
import fnmatch
import re
from collections import OrderedDict
from collections.abc import Iterator
from typing import Annotated, Any, Generic, Literal, TypeAlias, TypeVar

import msgspec

from zactor.message import Message, is_of_method

M = TypeVar("M")

PATTERN_LENGTH_MAX = 200
INTERESTS_MAX = 64
"""The most topics and patterns to which one subscriber subscribes at one publisher."""

KEPT_MAX = 4096
KEPT_BYTES = 4 << 20
"""The most messages and bytes that a topic retains for late subscribers. These fit into an outbox at once."""

EACH_KEY: Literal["each key"] = "each key"
Keep: TypeAlias = int | Literal["each key"]
"""Which messages a topic retains: a number for the latest messages, or "each key" for the latest of each key."""


class Topic(msgspec.Struct, Generic[M], frozen=True):
    """A topic on which an actor publishes. The actor's class declares the topic as `readings: Topic[Reading]`.

    `self.publish(self.readings, Reading(value=21))` then reaches all subscribers. See `zactor help topics`.
    """

    name: str


_Word = Annotated[str, msgspec.Meta(max_length=PATTERN_LENGTH_MAX)]


class Interest(msgspec.Struct, frozen=True, array_like=True):
    """A subscriber's filter: a topic, a pattern for keys, and the name or the wire name of a message's class.

    An empty `topic` or `message` matches everything.
    """

    topic: _Word = ""
    key: _Word = "*"
    message: _Word = ""


Interests: TypeAlias = Annotated[tuple[Interest, ...], msgspec.Meta(max_length=INTERESTS_MAX)]


def wants(interests: Interests, topic: str, kind: type, key: str) -> bool:
    """Return whether any of a subscriber's interests matches a message of the class `kind` with this topic and key."""
    return any(
        each.topic in ("", topic) and is_named(kind, each.message) and matches(each.key, key) for each in interests
    )


def interest_in(kind: type[Message[Any]], key: str) -> Interest:
    """Return a program's interest in a class of messages. Many classes may have a method of one name."""
    return Interest(key=key, message=kind.wire if is_of_method(kind) else kind.__name__)


def is_named(kind: Any, name: str) -> bool:
    """Return whether the `message` of an `Interest` means this class."""
    if name in ("", kind.__name__, kind.wire):
        return True
    return is_of_method(kind) and name == kind.wire.rpartition(".")[2]  # the written class that the method replaces


def is_pattern(text: str) -> bool:
    """Return whether a text has a wildcard, `*` or `?`, and so matches other keys than itself."""
    return "*" in text or "?" in text


def foreign_wildcard(pattern: str) -> str:
    """Return the error for a pattern with a level `#` or `+`, which would match nothing here; else ""."""
    meant = re.sub(r"(?<![^/.])(#$|\+(?![^/.]))", "*", pattern)
    if meant == pattern:
        return ""
    return f"`#` and `+` are no wildcards in {pattern!r}; write {meant!r}, or `?` to match such a sign in a key"


def matches(pattern: str, key: str) -> bool:
    """Return whether a key matches a pattern, in which `*` is any text and `?` is any one character."""
    return fnmatch.fnmatchcase(key, pattern.replace("[", "[[]")) if is_pattern(pattern) else pattern == key


def key_of(message: object) -> str:
    """Return the key of a message: the value of its field or property `key`, as a text."""
    key: object = getattr(message, "key", "")
    if key.__class__ is str:
        return key
    while isinstance(key, enum.Enum):
        key = key.value
    if isinstance(key, str):
        return str.__str__(key)  # a subclass may print something else
    return key.decode(errors="backslashreplace") if isinstance(key, bytes) else str(key)


class RetainedMessages(Generic[M]):
    """The messages that one topic retains for late subscribers.

    Beyond the limits, the oldest messages are dropped. The newest message always stays.
    """

    def __init__(self, keep: Keep) -> None:
        self._is_by_key = keep == EACH_KEY
        self._count_max = keep if isinstance(keep, int) else KEPT_MAX
        self._items: OrderedDict[str | int, tuple[M, int]] = OrderedDict()
        self._size = 0
        self._added = 0

    def add(self, key: str, item: M, size: int) -> None:
        """Retain a message of `size` bytes. With "each key", the message replaces the earlier message of its key."""
        self._added += 1
        place = key if self._is_by_key else self._added
        _, replaced_size = self._items.pop(place, (None, 0))
        self._size += size - replaced_size
        self._items[place] = item, size
        while len(self._items) > self._count_max or (self._size > KEPT_BYTES and len(self._items) > 1):
            _, (_, oldest_size) = self._items.popitem(last=False)
            self._size -= oldest_size

    def clear(self) -> None:
        """Drop all messages."""
        self._items.clear()
        self._size = 0

    def __iter__(self) -> Iterator[M]:
        return (item for item, _ in self._items.values())
