"""Follows messages through the mailboxes in a recording, to find when an actor took each of them.

A turn is offered several messages, and may take fewer: a handler waits, or the time is over. The recording names each
message only at its first offer, so the place of a message in the mailbox has to be counted from there.
"""

from __future__ import annotations

from collections import deque
from typing import Any

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.hops import MAIL_COUNT, Hop, letters_of
from zactor.kernel.formats.wire import targets_of
from zactor.recording.extract import each_row
from zactor.recording.file import (
    ACTOR,
    DROPPED,
    INPUT,
    KIND,
    MAIL,
    MAIL_ROWS,
    RECEIVED,
    SETTLED,
    STAMP,
    TAKEN,
    TURN,
    EntrySearch,
)

AHEAD_MAX = 10_000
"""Entries that are read to find out when a message was fed; it waits longer only in a mailbox that is full."""


def follow(file: EntrySearch, places: list[tuple[int, int]], hops: dict[int, Hop]) -> tuple[list[Hop], bool]:
    """Find out when the messages were fed that came in the frames, or were first offered, at these places.

    Return the messages that were not seen to be fed, and whether the recording was read to its end.
    """
    has_ended = False
    feeds: dict[str, _Feed] = {}
    reached: tuple[int, int] | None = None
    for number, start in enumerate(places):
        if reached is not None and start <= reached:
            continue
        feeds = {}
        for count, (reached, entry) in enumerate(file.after(start)):
            kind = entry[KIND]
            if kind == RECEIVED:
                for frame, letter in letters_of(entry):
                    for target in targets_of(frame.names[letter.target]) if frame.names[letter.kind][:1] != "$" else ():
                        feed = feeds.get(target)
                        if feed is None:
                            feed = feeds[target] = _Feed()
                        feed.came(letter.id, hops[letter.id].to(target) if letter.id in hops else None)
            elif kind == DROPPED:
                _drop(hops, feeds, *entry[1:])
            elif kind == TAKEN and entry[ACTOR] in feeds:
                feeds[entry[ACTOR]].taken(entry[2])
            elif kind in (MAIL, SETTLED, INPUT):
                _feed(hops, feeds, entry)
            following = places[number + 1] if number + 1 < len(places) else None
            is_idle = not any(feed.waiting or feed.named for feed in feeds.values())
            if (is_idle and (following is None or reached < following)) or count > AHEAD_MAX + len(hops):
                break
        else:
            has_ended = True
    left = [hop for feed in feeds.values() for _, hop in (*feed.waiting, *feed.named.values())]
    return [hop for hop in left if hop.handled_ns is None], has_ended


def _feed(hops: dict[int, Hop], feeds: dict[str, _Feed], entry: list[Any]) -> None:
    """Note an input of an actor. A new turn shows that the turn before has taken all that it was offered."""
    if entry[TURN] is not None:
        for feed in feeds.values():
            feed.end_offer()
    if entry[KIND] == MAIL and entry[MAIL_COUNT] > 1 and entry[ACTOR] not in feeds:
        feeds[entry[ACTOR]] = _Feed()
    if entry[ACTOR] in feeds:
        feeds[entry[ACTOR]].turn(entry, hops)


def _drop(hops: dict[int, Hop], feeds: dict[str, _Feed], first: int, target: str = "", count: int = 1) -> None:
    """Note messages that came and were fed to nobody."""
    for number in range(first, first + count):
        if number in hops:
            hops[number].to(target).lost = "it came, and was dropped"
    if target in feeds and not count:
        feeds[target].withdrawn(first)
    elif target in feeds:
        feeds[target].dropped(first, count)


class _Feed:
    """The messages that come for one actor, and those of them that wait to be fed.

    A batch is written as its first id and a number, so the order in which messages came says which are in it.
    """

    def __init__(self) -> None:
        self.waiting: deque[tuple[int, Hop]] = deque()
        self.named: dict[int, tuple[int, Hop]] = {}  # by id: followed messages that were offered, with their places
        self.offered = 0  # the number of messages that the last turn may have taken
        self._order: dict[int, int] = {}
        self._latest: int | None = None  # the time of the actor's turn

    def came(self, number: int, hop: Hop | None) -> None:
        """A message came in a frame; `hop` when it is one of those that are followed."""
        if number not in self._order:
            self._order[number] = len(self._order)
            if hop is not None and hop.handled_ns is None and not hop.lost:
                self.waiting.append((self._order[number], hop))

    def dropped(self, first: int, count: int) -> None:
        """Take back the last messages that came, if they are these."""
        for number in reversed(range(first, first + count)):
            if self._order.get(number) == len(self._order) - 1:
                del self._order[number]
        while self.waiting and self.waiting[-1][1].lost:
            self.waiting.pop()

    def turn(self, entry: list[Any], hops: dict[int, Hop]) -> None:
        """The actor was fed."""
        before = self._latest
        if entry[TURN] is not None:
            self._latest = entry[TURN][STAMP] & WALL_MASK
        if entry[KIND] != MAIL:
            return
        self.end_offer()
        offered, rows = entry[MAIL_COUNT], entry[MAIL_ROWS] or []
        if rows.__class__ is dict:
            for first, count in rows.items():
                self._name(first, count, offered - count, before)
        else:
            rows = list(each_row(rows))
            for rank, row in enumerate(rows, offered - len(rows)):
                if row.__class__ is int:
                    self._name(row, 1, rank, before)
                elif row.__class__ is list and row[0] in hops:
                    self.named[row[0]] = rank, hops[row[0]].to(entry[ACTOR])
        for rank, hop in self.named.values():
            hop.handled_ns = self._latest if rank < offered else None
        self.offered = offered
        if offered == 1:
            self.end_offer()

    def _name(self, first: int, count: int, rank: int, before: int | None) -> None:
        """Note the places of `count` messages from frames. The first has the place `rank` in the mailbox."""
        place = self._order.get(first)
        if place is None:
            return  # it began before the first frame that was looked at
        while self.waiting and self.waiting[0][0] < place + count:
            at, hop = self.waiting.popleft()
            if at < place:
                hop.handled_ns = before
            else:
                self.named[hop.id] = rank + at - place, hop

    def taken(self, count: int) -> None:
        """The turn has taken only the first messages of its offer."""
        for rank, hop in self.named.values():
            if rank >= count:
                hop.handled_ns = None
        self.offered = count
        self.end_offer()

    def end_offer(self) -> None:
        """Forget the messages that the last turn has taken."""
        taken, self.offered = self.offered, 0
        if taken:
            self.named = {key: (rank - taken, hop) for key, (rank, hop) in self.named.items() if rank >= taken}

    def withdrawn(self, number: int) -> None:
        """An asker has taken a message back. If its place is not known, it may have been the first."""
        self.end_offer()
        place, _ = self.named.pop(number, (0, None))
        self.named = {key: (rank - 1 if rank > place else rank, hop) for key, (rank, hop) in self.named.items()}
