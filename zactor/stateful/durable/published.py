"""Recognises the kept messages of a topic that a durable subscriber has taken before the last start.

A publisher sends the kept messages to each subscriber that starts, so a durable subscriber would count them twice. One
last id for each publisher is not enough: a pattern that is added later matches older messages, which the subscriber has
never seen. So the subscriber stores a *mark* for each publisher, class and set of patterns. Kept messages end with the
publisher's process, so only the marks of that process count.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from zactor.kernel.cell import Cell, Mail, Published, sender_name
from zactor.message import INCARNATION_BITS, SEQUENCE_BITS
from zactor.stateful.durable.entries import PUBLISHED, Changes, Entries
from zactor.topics import key_of, matches


class Mark(NamedTuple):
    """The id and the stamp of the last message of a class that was taken under these patterns."""

    wire: str
    patterns: Sequence[str]
    id: int
    hlc: int


class Publications:
    """The marks of one subscriber. `before` has the highest id of each publisher at the start."""

    def __init__(self, cell: Cell, entries: Entries) -> None:
        self._cell = cell
        self._entries = entries
        self.changes: Changes = {}  # apart from the others: a replay has none, and must write the same records
        self.before: dict[str, int] = {
            publisher: max(Mark(*each).id for each in marks) for publisher, (_, marks) in entries.of(PUBLISHED)
        }

    def may_know(self, mail: Mail) -> bool:
        """Return whether a message is no newer than the last one that was taken of its sender before the start."""
        return bool(self.before) and mail.id <= self.before.get(sender_name(mail) or "", 0)

    def was_taken(self, mail: Mail) -> bool:
        """Return whether a message is a published one that comes again. A replay knows too little to say that."""
        return mail.__class__ is Published and any(_covers(mark, mail) for mark in self._marks(mail))

    def is_new(self, mail: Mail) -> bool:
        """Return whether a published message was neither taken, nor followed by one of a later process that was."""
        is_outdated = any(_is_later(mark, mail) for mark in self._marks_of(sender_name(mail)))
        return not is_outdated and not self.was_taken(mail)

    def last_taken(self) -> dict[str, int]:
        """Return for each publisher the id of the last message that was taken since the topology started."""
        by_publisher = {publisher: self._marks_of(publisher) for publisher, _ in self._entries.of(PUBLISHED)}
        return {publisher: max(mark.id for mark in marks) for publisher, marks in by_publisher.items() if marks}

    def take(self, mail: Mail) -> None:
        """Note a published message."""
        kernel = self._cell.kernel
        publisher = sender_name(mail) or ""
        feed = kernel.subscribing.feeds.get((publisher, self._cell.name))
        patterns = ["*"] if feed is None else sorted({each.key for each in feed.interests})
        wire = mail.message.wire
        others = [tuple(each) for each in self._marks(mail) if (each.wire, list(each.patterns)) != (wire, patterns)]
        name = PUBLISHED + publisher
        entry = (kernel.peers.us.topology_run, [*others, (wire, patterns, mail.id, mail.hlc)])
        self._entries.values[name] = entry
        self.changes[name] = entry

    def record(self) -> Changes:
        """Return the changes of the marks, and begin again."""
        changes = self.changes
        self.changes = {}
        return changes

    def _marks_of(self, publisher: str | None) -> list[Mark]:
        """Return the marks of a publisher. Those of an earlier topology run do not count, since its ids repeat."""
        topology_run, marks = self._entries.values.get(f"{PUBLISHED}{publisher}", (None, ()))
        if topology_run != self._cell.kernel.peers.us.topology_run:
            return []
        return [Mark(*each) for each in marks]

    def _marks(self, mail: Mail) -> list[Mark]:
        """Return the marks of that life of its publisher in which a message was sent."""
        life = mail.id >> SEQUENCE_BITS
        return [mark for mark in self._marks_of(sender_name(mail)) if mark.id >> SEQUENCE_BITS == life]


def _is_later(mark: Mark, mail: Mail) -> bool:
    """Return whether a mark is of a later process of the publisher, and so has replaced the marks for this mail."""
    if mark.id >> SEQUENCE_BITS == mail.id >> SEQUENCE_BITS:
        return False
    return not is_of_later_life(mail.id, mail.hlc, mark)


def is_of_later_life(number: int, hlc: int, mark: Mark) -> bool:
    """Return whether a message is of a later life of its publisher than a mark, which is of another life.

    Within one process the incarnations decide, since the clock may have been set back between two lives. They wrap
    around, so they are compared as serial numbers (RFC 1982). Between processes only the stamps tell.
    """
    process, incarnation = divmod(number >> SEQUENCE_BITS, 1 << INCARNATION_BITS)
    marked_process, marked_incarnation = divmod(mark.id >> SEQUENCE_BITS, 1 << INCARNATION_BITS)
    if process != marked_process:
        return hlc > mark.hlc
    return (incarnation - marked_incarnation) % (1 << INCARNATION_BITS) < 1 << (INCARNATION_BITS - 1)


def _covers(mark: Mark, mail: Mail) -> bool:
    if mail.message.wire != mark.wire or mail.id > mark.id or mail.hlc > mark.hlc:
        return False
    return any(matches(pattern, key_of(mail.message)) for pattern in mark.patterns)
