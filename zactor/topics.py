"""Topics, on which actors publish, and the pure rules for them: which messages a subscriber wants, and which are kept.

`zactor.kernel.topics.publishing` and `zactor.kernel.topics.subscribing` carry the messages.
"""

from __future__ import annotations

import enum
import fnmatch
from collections import OrderedDict
from collections.abc import Iterator
from typing import Annotated, Generic, Literal, TypeAlias, TypeVar

import msgspec

M = TypeVar("M")

PATTERN_LENGTH_MAX = 200
INTERESTS_MAX = 64
"""Most topics and patterns that one subscriber has at one publisher."""

KEPT_MAX, KEPT_BYTES = 4096, 4 << 20
"""Most messages and bytes that a topic keeps for late subscribers. All of them fit into an outbox at once."""

EACH_KEY: Literal["each key"] = "each key"
Keep: TypeAlias = int | Literal["each key"]
"""The messages that a topic keeps: the last so many, or the last one of each key."""


class Topic(msgspec.Struct, Generic[M], frozen=True):
    """A topic on which an actor publishes. Its class declares it as `readings: Topic[Reading]`.

    `self.publish(self.readings, Reading(value=21))` then reaches all subscribers. See `zactor help topics`.
    """

    name: str


_Word = Annotated[str, msgspec.Meta(max_length=PATTERN_LENGTH_MAX)]


class Interest(msgspec.Struct, frozen=True, array_like=True):
    """The messages that a subscriber wants: by topic, by a pattern of keys, by the name of their class. "" is any."""

    topic: _Word = ""
    key: _Word = "*"
    message: _Word = ""


Interests: TypeAlias = Annotated[tuple[Interest, ...], msgspec.Meta(max_length=INTERESTS_MAX)]


def wants(interests: Interests, topic: str, kind: type, key: str) -> bool:
    """Return whether one of the interests covers a message."""
    return any(
        each.topic in ("", topic) and each.message in ("", kind.__name__) and matches(each.key, key)
        for each in interests
    )


def is_pattern(text: str) -> bool:
    """Return whether a text matches other keys than itself."""
    return "*" in text or "?" in text


def matches(pattern: str, key: str) -> bool:
    """Return whether a key is like a pattern: `*` is any text, `?` one character, and all else stands for itself."""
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
    """The messages of one topic for late subscribers. Beyond its limits the oldest go; the newest always stays."""

    def __init__(self, keep: Keep) -> None:
        self._is_by_key = keep == EACH_KEY
        self._count_max = keep if isinstance(keep, int) else KEPT_MAX
        self._items: OrderedDict[str | int, tuple[M, int]] = OrderedDict()
        self._size = self._added = 0

    def add(self, key: str, item: M, size: int) -> None:
        """Keep a message of `size` bytes."""
        self._added += 1
        place = key if self._is_by_key else self._added
        self._size += size - self._items.pop(place, (None, 0))[1]
        self._items[place] = item, size
        while len(self._items) > self._count_max or (self._size > KEPT_BYTES and len(self._items) > 1):
            self._size -= self._items.popitem(last=False)[1][1]

    def clear(self) -> None:
        """Drop all messages."""
        self._items.clear()
        self._size = 0

    def __iter__(self) -> Iterator[M]:
        return (item for item, _ in self._items.values())
