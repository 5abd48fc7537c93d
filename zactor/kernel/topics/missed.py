"""Counts the published messages that a client's subscription has missed, wherever the messages were lost.

Within a session, the publisher tells the client of each drop (`$dropped`). But the publisher cannot count for a client
that is away, since clients may never return. So the publisher only counts all messages, by topic key. At the start of a
session, the client gets the total for the subscription (`$published`), and subtracts the messages already known.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated

import msgspec

from zactor.topics import Interests, is_named, wants

DROPPED = "$dropped"
PUBLISHED = "$published"

KEYS_MAX = 10_000
"""The most topic keys of one topic and class with a separate count. All further keys share one count."""

OTHER_KEYS = None
"""Stands for the keys that are not counted singly."""

KeyCounts = dict[str | None, int]


class PublishedSoFar(msgspec.Struct, array_like=True, frozen=True):
    """The count of a subscription's messages before this session. `life` names the publisher's incarnation.

    Without `is_exact` there were perhaps more, among the topic keys without a separate count.
    """

    life: int
    count: Annotated[int, msgspec.Meta(ge=0)]
    is_exact: bool


def count_matching(counts: Mapping[tuple[str, type], KeyCounts], interests: Interests) -> tuple[int, bool]:
    """Return how many of the counted messages a subscriber wants, and whether that number is exact."""
    total = 0
    is_exact = True
    for (topic, kind), by_key in counts.items():
        meant = [each for each in interests if each.topic in ("", topic) and is_named(kind, each.message)]
        if any(each.key == "*" for each in meant):
            total += sum(by_key.values())
        elif meant:
            total += sum(
                count for key, count in by_key.items() if key is not None and wants(interests, topic, kind, key)
            )
            is_exact = is_exact and OTHER_KEYS not in by_key
    return total, is_exact


class MissedCount:
    """The messages of one publisher that never reached a client. `count` is a lower bound unless `is_exact`.

    `is_continued`: the subscription is older than the publisher, and has missed all earlier messages.
    """

    def __init__(self, *, is_continued: bool = False) -> None:
        self.count = 0
        self.uncounted_gaps = 0
        """The number of times that messages may have been lost, and nobody will ever know how many."""
        self._is_continued = is_continued
        self._last: PublishedSoFar | None = None
        self._known = 0  # messages of that life that have come, or are counted as missed
        self._dropped = 0  # in this session
        self._has_gap = False  # a session was lost, and the publisher has not said yet what that has cost
        self._incarnation = 0  # of the publisher's process in the last session

    @property
    def is_exact(self) -> bool:
        """Whether `count` has all messages that were lost so far."""
        return not (self._has_gap or self.uncounted_gaps)

    def dropped(self, count: int) -> None:
        """Note messages that the publisher has dropped in this session."""
        self.count += count
        self._dropped += count

    def end_session(self, came: int, *, is_orderly: bool) -> None:
        """Note the end of a session in which so many messages came. A goodbye loses none."""
        self._known += came + self._dropped
        self._dropped = 0
        self._has_gap = self._has_gap or (not is_orderly and (self._last is not None or self._known > 0))

    def end(self) -> None:
        """Note that no session follows, in which the publisher could count a gap."""
        if self._has_gap:
            self._has_gap = False
            self.uncounted_gaps += 1

    def begin_session(self, published: PublishedSoFar, incarnation: int = 0) -> None:
        """Count what the publisher had for this subscription between its sessions."""
        last = self._last
        if last is not None and last.life == published.life:  # the same process, whose count includes `_known`
            is_exact = last.is_exact and published.is_exact
            self.count += max(0, published.count - self._known) if is_exact else 0
        elif last is not None or self._is_continued:
            # Nobody knows what a killed process had not sent, or what one has published that the client never met.
            has_skipped = last is not None and incarnation > self._incarnation + 1
            is_exact = published.is_exact and not self._has_gap and not has_skipped
            self.count += published.count
        else:  # the first session: messages from before the subscription are no loss
            is_exact = not self._has_gap
        if not is_exact:
            self.uncounted_gaps += 1
        self._incarnation = incarnation
        self._has_gap = False
        self._last = published
        self._known = published.count
