"""Removal of an ask from the middle of a mailbox, at a cost that does not grow with the mailbox.

A mailbox is a `deque`. Searching a deque for each of 10,000 cancelled asks would take quadratic time, and an index in
every mailbox would slow each `tell`. So the first search of a long mailbox builds an `IndexedMailbox`, which gives way
to a deque again when empty.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Self

from zactor.kernel.cell import Cell, Mail

SEARCH_MAX = 32
"""A mailbox up to this length is searched without an index. That takes about as long as an answer."""


class IndexedMailbox:
    """A mailbox that finds an ask by id, with the methods of a `deque` that the kernel and the taps use."""

    __slots__ = ("_cell", "_count", "_mail", "_places")

    def __init__(self, cell: Cell) -> None:
        self._cell = cell
        self._mail: OrderedDict[int, Mail] = OrderedDict()  # by the number of its arrival
        self._places: dict[tuple[str, int], int] = {}  # that number, by the process and the id of an ask
        self._count = 0
        self += cell.mailbox

    def __len__(self) -> int:
        return len(self._mail)

    def __iter__(self) -> Iterator[Mail]:
        return iter(self._mail.values())

    def __getitem__(self, index: int) -> Mail:
        if index < 0:
            return next(islice(reversed(self._mail.values()), ~index, None))
        return next(islice(self, index, None))

    def __iadd__(self, several: Iterable[Mail]) -> Self:
        for mail in several:
            self.append(mail)
        return self

    def append(self, mail: Mail) -> None:
        """Add a message at the end."""
        self._count += 1
        self._mail[self._count] = mail
        if mail.ask is not None:
            self._places[mail.ask.process, mail.id] = self._count

    def popleft(self) -> Mail:
        """Remove and return the first message."""
        return self._forget(*self._mail.popitem(last=False))

    def find(self, ask_id: int, process: str) -> Mail | None:
        """Return the ask that a process has sent with this id, or None."""
        return self._mail.get(self._places.get((process, ask_id), 0))

    def remove(self, mail: Mail) -> None:
        """Remove an ask that `find` has returned."""
        assert mail.ask is not None
        place = self._places[mail.ask.process, mail.id]
        self._forget(place, self._mail.pop(place))

    def _forget(self, place: int, mail: Mail) -> Mail:
        if mail.ask is not None and self._places.get((mail.ask.process, mail.id)) == place:
            del self._places[mail.ask.process, mail.id]
        if not self._mail and self._cell.mailbox is self:
            self._cell.mailbox = deque()
        return mail


def find_ask(cell: Cell, ask_id: int, process: str) -> Mail | None:
    """Return the ask with this id in an actor's mailbox. `process` is the asker's process, or "" for this process."""
    if cell.mailbox.__class__ is deque and len(cell.mailbox) > SEARCH_MAX:
        cell.mailbox = IndexedMailbox(cell)
    mailbox = cell.mailbox
    if isinstance(mailbox, IndexedMailbox):
        return mailbox.find(ask_id, process)
    return next((mail for mail in mailbox if mail.id == ask_id and mail.ask and mail.ask.process == process), None)


def remove_ask(cell: Cell, mail: Mail) -> None:
    """Remove an ask that `find_ask` has returned. Never call this in the actor's turn, which has counted the mail."""
    mailbox = cell.mailbox
    if isinstance(mailbox, IndexedMailbox):
        mailbox.remove(mail)
    else:  # not by `remove`, which would compare the fields of users' messages
        del mailbox[next(place for place, each in enumerate(mailbox) if each is mail)]
