"""The subscribers of one publisher, indexed by topic key.

A gateway may have thousands of subscriptions, each for one topic key. With the index, a new topic key is matched only
against the subscribers of that key and the subscribers with patterns.
"""

from __future__ import annotations

import itertools
from collections import Counter
from typing import Any

import msgspec

from zactor.topics import Interests, is_pattern, wants


class Subscriber(msgspec.Struct):
    """A subscriber of one publisher."""

    order: int
    interests: Interests = ()
    process: str = ""  # "" while only the topology has named the subscriber
    is_away: bool = False  # the session was lost, and the subscriber has not subscribed again
    sent: int = 0  # messages of this session
    done: int = 0  # the messages that the subscriber has reported as handled or dropped
    routes: list[Any] = []  # the routes of `publishing.py` that lead to this subscriber


class Audience:
    """The subscribers of one publisher. Change `subscribers` only by `set` and `remove`."""

    def __init__(self) -> None:
        self.subscribers: dict[str, Subscriber] = {}
        self.of_process: Counter[str] = Counter()
        self.keyed = 0  # the count of interests that depend on the key
        self._by_key: dict[str | None, dict[str, None]] = {}  # under None: the subscribers with a pattern
        self._orders = itertools.count()

    def set(self, name: str, process: str, interests: Interests) -> None:
        """Add a subscriber, or replace the subscriber's process and interests."""
        subscriber = self.subscribers.get(name)
        if subscriber is None:
            subscriber = Subscriber(next(self._orders))
            self.subscribers[name] = subscriber
        else:
            self._unlist(name, subscriber)
        subscriber.interests = interests
        subscriber.process = process
        subscriber.is_away = False
        self.of_process[process] += 1
        self.keyed += _count_keyed(interests)
        for key in _keys(interests):
            self._by_key.setdefault(key, {})[name] = None

    def remove(self, name: str) -> None:
        """Remove a subscriber, if there is one."""
        if name in self.subscribers:
            self._unlist(name, self.subscribers.pop(name))

    def _unlist(self, name: str, subscriber: Subscriber) -> None:
        self.of_process[subscriber.process] -= 1
        if not self.of_process[subscriber.process]:
            del self.of_process[subscriber.process]
        self.keyed -= _count_keyed(subscriber.interests)
        for key in _keys(subscriber.interests):
            del self._by_key[key][name]
            if not self._by_key[key]:
                del self._by_key[key]

    def wanting(self, topic: str, kind: type, key: str) -> list[str]:
        """Return the subscribers that want a message, oldest subscriber first."""
        everybody = self.subscribers
        names = self._by_key.get(None, {}) | self._by_key.get(key, {})
        found = [name for name in names if wants(everybody[name].interests, topic, kind, key)]
        return sorted(found, key=lambda name: everybody[name].order)


def _count_keyed(interests: Interests) -> int:
    return len([each for each in interests if each.key != "*"])


def _keys(interests: Interests) -> dict[str | None, None]:
    return dict.fromkeys(None if is_pattern(each.key) else each.key for each in interests)
