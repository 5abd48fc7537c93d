"""Says which published messages an actor with `copies` still has to handle.

A mark (`../durable/published.py`) covers all earlier messages of its publisher. But a leader may take a message
without knowing what came before, since its process was down. Another process may have those earlier messages. So the
leader stores the unknown ids as a *gap*, in the record that has the mark.

Invariant: no id of a handled message is in a gap. A message is *open* if it is behind the marks, or in a gap.
"""

from __future__ import annotations

from typing import NamedTuple

from zactor.kernel.cell import Mail
from zactor.message import INCARNATION_BITS, SEQUENCE_BITS
from zactor.stateful.durable.entries import PUBLISHED, Entries
from zactor.stateful.durable.published import Mark, Publications, is_of_later_life
from zactor.stateful.entities.rows import PUBLISHED_GAPS

GAPS_MAX = 1024
"""The gaps of one publisher. Most stay empty for ever, such as the one at each restart. The oldest go first."""

_SEQUENCE_MASK = (1 << SEQUENCE_BITS) - 1
_PROCESS_SHIFT = SEQUENCE_BITS + INCARNATION_BITS

_NO_MARK = Mark("", (), 0, 0)


class IdSpan(NamedTuple):
    """The ids from `first` to `last`, with both."""

    first: int
    last: int


class PublishedProgress:
    """The marks and gaps in some entries: those of a leader's shard, or the committed ones of any copy."""

    def __init__(self, entries: Entries, publications: Publications, topology_run: str) -> None:
        self._entries = entries
        self._publications = publications
        self._topology_run = topology_run

    def is_open(self, publisher: str, mail: Mail, previous: int) -> bool:
        """Return whether a message is not taken yet. One without a `previous` may be a kept message of a new key."""
        if self.open_count(publisher, IdSpan(mail.id, mail.id), mail.hlc):
            return True
        return not previous and self._publications.is_new(mail)

    def open_count(self, publisher: str, span: IdSpan, hlc: int) -> int:
        """Count the open ids among some of one life of a publisher. `hlc` is the stamp of the last message."""
        mark = self.last_mark(publisher)
        if is_same_life(mark.id, span.last):
            return max(0, span.last - max(mark.id, span.first - 1)) + self.gap_count(publisher, span)
        return span.last - span.first + 1 if _is_behind(mark, span.last, hlc) else self.gap_count(publisher, span)

    def gap_count(self, publisher: str, span: IdSpan) -> int:
        """Count the ids of a span that are in gaps."""
        return sum(max(0, min(last, span.last) - max(first, span.first) + 1) for first, last in self._gaps(publisher))

    def taken_span(self, publisher: str) -> IdSpan:
        """Return the ids up to the last mark that follow all gaps. Most messages need no other test."""
        last = self.last_mark(publisher).id
        ends = [end for _, end in self._gaps(publisher) if end <= last]
        return IdSpan(max([last & ~_SEQUENCE_MASK, *ends]) + 1, last)

    def last_mark(self, publisher: str) -> Mark:
        """Return the mark with the highest id; its id is 0 if there is none."""
        topology_run, marks = self._entries.values.get(PUBLISHED + publisher, (None, ()))
        if topology_run != self._topology_run:
            return _NO_MARK
        return max((Mark(*each) for each in marks), key=lambda mark: mark.id)

    def take(self, publisher: str, mail: Mail, previous: int) -> bool:
        """Note an open message, and that nothing is open between `previous` and it. Return whether it is late."""
        mark = self.last_mark(publisher)
        gaps = self._gaps(publisher)
        is_behind = _is_behind(mark, mail.id, mail.hlc)
        is_late = not is_behind and bool(self.gap_count(publisher, IdSpan(mail.id, mail.id)))
        if is_behind:
            gaps = [*gaps, *_between(mark.id, mail.id)]
        taken = IdSpan(previous + 1 if previous else mail.id, mail.id | _SEQUENCE_MASK if is_behind else mail.id)
        self._entries.put(PUBLISHED_GAPS + publisher, (self._topology_run, _without(gaps, taken)[-GAPS_MAX:]))
        if is_behind or self._publications.is_new(mail):
            self._publications.take(mail)
        return is_late

    def _gaps(self, publisher: str) -> list[tuple[int, int]]:
        topology_run, gaps = self._entries.values.get(PUBLISHED_GAPS + publisher, (None, ()))
        return list(gaps) if topology_run == self._topology_run else []


def is_same_life(one: int, other: int) -> bool:
    """Return whether two ids are from the same incarnation of one process."""
    return one >> SEQUENCE_BITS == other >> SEQUENCE_BITS


def _is_behind(mark: Mark, number: int, hlc: int) -> bool:
    """Return whether a message was published after that of a mark."""
    if is_same_life(mark.id, number):
        return number > mark.id
    return not mark.id or is_of_later_life(number, hlc, mark)


def _between(last: int, number: int) -> list[tuple[int, int]]:
    """Return the ids that a publisher may have used after `last` and before `number`."""
    if not last or (last < number and last >> _PROCESS_SHIFT == number >> _PROCESS_SHIFT):
        return [(last + 1, number - 1)]
    return [(last + 1, last | _SEQUENCE_MASK), (number & ~_SEQUENCE_MASK, number - 1)]


def _without(gaps: list[tuple[int, int]], taken: IdSpan) -> list[tuple[int, int]]:
    parts = []
    for first, last in gaps:
        parts.append((first, min(last, taken.first - 1)))
        parts.append((max(first, taken.last + 1), last))
    return [(first, last) for first, last in parts if first <= last]
