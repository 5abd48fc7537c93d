"""Finds the turn that handled each message of a trace.

The entry in which a message enters a mailbox does not say when the message was handled. So `follow` reads on from that
entry, and shows all entries to a `RecordedMailbox` for each actor, until turns have taken all traced messages. Reading
the whole recording would take minutes for a large one.
"""

from __future__ import annotations

from itertools import groupby
from operator import itemgetter
from typing import Any, NamedTuple

from zactor.debug.hops import Hop, StampClock, letters_of, turn_time, whole_mailbox
from zactor.kernel.formats.wire import targets_of
from zactor.recording.file import (
    ACTOR,
    DROPPED,
    INPUT,
    KIND,
    MAIL,
    MAIL_COUNT,
    MAIL_ROWS,
    RECEIVED,
    SETTLED,
    TAKEN,
    TAKEN_COUNT,
    TURN,
    EntrySearch,
)
from zactor.recording.mailbox import RecordedMailbox

AHEAD_MAX = 10_000
"""How many entries are read on to find a message's turn. Only in a full mailbox does a message wait longer."""

RECORDS_BACK = (0, 8, 64, 512, 4096, 32_768)
"""How many records earlier each attempt begins. A batch is listed by its first id, which may be in an earlier frame."""


def follow(
    file: EntrySearch, places: list[tuple[int, int]], hops: dict[int, Hop], clock: StampClock
) -> tuple[list[Hop], bool]:
    """Read a recording from each of `places` on, and set `handled_ns` of the hops that a turn takes from a mailbox.

    `places` are the records in which traced messages enter a mailbox, oldest first. Return the hops that no turn was
    seen to take, and whether the recording was read to its end.
    """
    waiting: list[Hop] = []
    has_ended = False
    last_read: tuple[int, int] | None = None
    for start in places:
        if last_read is not None and start <= last_read:
            continue  # the reading from an earlier place has passed this place
        for count in RECORDS_BACK:
            reading = _Reading(hops, clock)
            last_read, has_ended = reading.read(file, file.before(start, count), start)
            if not reading.began_too_late:
                break
        waiting = [hop for hop in reading.followed.values() if hop.handled_ns is None]
    return waiting, has_ended


class _Mail(NamedTuple):
    """A message in a mailbox. Its id is all that a trace needs."""

    id: int


class _Reading:
    """The mailboxes of a process along consecutive entries of its recording, and the traced messages in them."""

    def __init__(self, hops: dict[int, Hop], clock: StampClock) -> None:
        self._hops = hops
        self._clock = clock
        self._mailboxes: dict[str, RecordedMailbox[_Mail]] = {}
        self._turn_ns: dict[str, int | None] = {}  # the time of each actor's last turn
        self._in_doubt: list[tuple[str, int]] = []  # the followed messages of the last offer, until no `TAKEN` can come
        self.followed: dict[tuple[str, int], Hop] = {}
        """The traced messages that no turn has surely taken, by actor and id."""
        self.began_too_late = False
        """Whether the batch or the turn of a traced message may have begun before the first record."""

    def read(self, file: EntrySearch, first: tuple[int, int], start: tuple[int, int]) -> tuple[tuple[int, int], bool]:
        """Read the records from `first` to `start`, and further records while a traced message waits.

        Return the place of the last record that was read, and whether the recording has ended.
        """
        entries_left = AHEAD_MAX + len(self._hops)
        place = start
        for place, entries in groupby(file.after(first), key=itemgetter(0)):
            for _, entry in entries:
                self._take(entry)
                if place >= start:
                    entries_left -= 1
            if place >= start and (not self.followed or entries_left < 0):
                return place, False
        return place, True

    def _take(self, entry: list[Any]) -> None:
        kind = entry[KIND]
        if kind == RECEIVED:
            self._take_frame(entry)
        elif kind == DROPPED:
            self._take_drop(*entry[1:])
        elif kind == TAKEN:
            self._take_count(entry[ACTOR], entry[TAKEN_COUNT])
        elif kind in (MAIL, SETTLED, INPUT):
            self._take_input(entry)
        if (rows := whole_mailbox(entry)) is not None:
            actor = entry[ACTOR]
            self._mailbox(actor).replace([self._from_row(actor, row) for row in rows])

    def _mailbox(self, actor: str) -> RecordedMailbox[_Mail]:
        if actor not in self._mailboxes:
            self._mailboxes[actor] = RecordedMailbox(lambda row: self._from_row(actor, row), _Mail)
        return self._mailboxes[actor]

    def _from_row(self, actor: str, row: list[Any]) -> _Mail:
        number, *_ = row
        if number in self._hops:
            self.followed[actor, number] = self._hops[number].to(actor)
        return _Mail(number)

    def _take_frame(self, entry: list[Any]) -> None:
        for frame, letter in letters_of(entry):
            if frame.names[letter.kind].startswith("$"):
                continue  # an answer, or a letter for the kernel
            for actor in targets_of(frame.names[letter.target]):
                self._mailbox(actor).arrive(_Mail(letter.id))
                if letter.id in self._hops:
                    hop = self._hops[letter.id].to(actor)
                    if hop.handled_ns is None and not hop.lost:
                        self.followed[actor, letter.id] = hop

    def _take_drop(self, first: int, actor: str = "", count: int = 1) -> None:
        """Note a `DROPPED` entry. Older recordings have only the id."""
        if count == 0:
            self._mailbox(actor).withdraw(first)
            hop = self.followed.get((actor, first))
            if hop is not None and hop.sent_ns is None:  # only a message from another process can return
                del self.followed[actor, first]
            return
        self._mailbox(actor).drop(first, count)
        for number in range(first, first + count):
            if number in self._hops:
                self._hops[number].to(actor).lost = "it came, and was dropped"
                self.followed.pop((actor, number), None)

    def _take_input(self, entry: list[Any]) -> None:
        actor = entry[ACTOR]
        if entry[TURN] is not None:
            self._end_doubt()  # no `TAKEN` has come, so the previous turn took all that it was offered
            self._turn_ns[actor] = turn_time(entry, self._clock)
        if entry[KIND] != MAIL:
            return
        mailbox = self._mailbox(actor)
        offered = mailbox.offer(entry[MAIL_COUNT], entry[MAIL_ROWS])
        if mailbox.has_unread_batch:
            self._give_up(actor)
        for mail in offered:
            if hop := self.followed.get((actor, mail.id)):
                hop.handled_ns = self._turn_ns.get(actor, hop.handled_ns)
                self._in_doubt.append((actor, mail.id))
                if hop.handled_ns is None:  # an earlier entry has begun this turn, and has its time
                    self.began_too_late = True
        if len(offered) == 1:  # a turn takes at least one message
            self._end_doubt()

    def _give_up(self, actor: str) -> None:
        """Stop following an actor's messages from other processes, since nothing sure can be said about them."""
        for (target, number), hop in list(self.followed.items()):
            if target == actor and hop.sent_ns is not None:
                del self.followed[target, number]
                self.began_too_late = True

    def _take_count(self, actor: str, count: int) -> None:
        for mail in self._mailbox(actor).take_only(count):
            if (actor, mail.id) in self._in_doubt:
                self._in_doubt.remove((actor, mail.id))
                self._hops[mail.id].to(actor).handled_ns = None
        self._end_doubt()

    def _end_doubt(self) -> None:
        """Stop following the messages that the last turn has taken."""
        for key in self._in_doubt:
            self.followed.pop(key, None)
        self._in_doubt = []
