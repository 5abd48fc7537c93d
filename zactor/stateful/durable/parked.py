"""The messages that a shell has parked, since the handler fails or kills the process.

To repeat such a message for ever would block all later messages of the sender, and to drop the message would lose data.
A parked message stays in the state until an operator decides, by `zactor lost`.
"""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from zactor.clocks.hlc import WALL_MASK
from zactor.kernel.cell import Cell
from zactor.stateful.durable.entries import NUMBER, PARKED, Entries, Kept, name_of
from zactor.values.secrets.secret import Secret
from zactor.values.texts.text import readable

SUSPECTS_MAX = 1000
"""Messages of an actor whose strikes are remembered."""

PARKED_MAX = 1000
"""The most messages that an actor parks. The sender of a further message has to wait."""

TEXT_LENGTH_MAX = 300


class ParkedMessage(msgspec.Struct, frozen=True, array_like=True):
    """The description of a parked message, for `zactor lost`."""

    id: str
    at_ns: int
    message: str
    sender: str
    target: str
    because: str


class ParkedEntry(NamedTuple):
    """The stored form of a parked message."""

    kept: Kept
    at_ns: int
    sender: str
    target: str
    because: str


def parked_entries(entries: Entries) -> dict[str, ParkedEntry]:
    """Return the parked messages by the names of their entries."""
    return {PARKED + number: ParkedEntry(*value) for number, value in entries.of(PARKED)}


class ParkedMessages:
    """The messages that one actor has parked."""

    def __init__(self, cell: Cell, entries: Entries) -> None:
        self._cell = cell
        self._entries = entries
        self.numbers = sorted(int(number) for number, _ in entries.of(PARKED))

    @property
    def has_capacity(self) -> bool:
        """Whether another message may be parked."""
        return len(self.numbers) < PARKED_MAX

    def has_ever_parked(self, _slot: int, /) -> bool:
        """Return whether a message of a slot was ever parked, also if it has been removed since."""
        return NUMBER + PARKED in self._entries.values

    def slot_of(self, _number: int, /) -> int:
        """Return the slot to which a message belongs."""
        return 0

    def _next_number(self, _slot: int, /) -> int:
        return self._entries.next_number(PARKED)

    def add_in(self, slot: int, kept: Kept, sender: str, target: str, because: str) -> str:
        """Park a message of a slot, and return its id."""
        kernel = self._cell.kernel
        number = self._next_number(slot)
        because = readable(Secret.masked(because))[:TEXT_LENGTH_MAX]
        self._entries.put(f"{PARKED}{number}", (kept, kernel.hlc & WALL_MASK, sender, target, because))
        self.numbers.append(number)
        about = self.about(number)
        kernel.log("error", self._cell, "message_set_aside", msgspec.structs.asdict(about))
        return about.id

    def about(self, number: int) -> ParkedMessage:
        """Describe a parked message, without the body."""
        kept, at_ns, sender, target, because = self._entry(number)
        return ParkedMessage(self.id_of(number), at_ns, name_of(kept), sender, target, because)

    def _entry(self, number: int) -> ParkedEntry:
        return ParkedEntry(*self._entries.values[f"{PARKED}{number}"])

    def id_of(self, number: int) -> str:
        """Return the id by which an operator names a parked message."""
        return f"{self._cell.name}:{number}"

    def kept(self, number: int) -> Kept:
        """Return a parked message in the kept form."""
        return self._entry(number).kept

    def discard(self, target: str, name: str) -> None:
        """Remove a target's parked messages of the class `name`, without a log event."""
        for number in list(self.numbers):
            entry = self._entry(number)
            if entry.target == target and name_of(entry.kept) == name:
                self._entries.drop(f"{PARKED}{number}")
                self.numbers.remove(number)

    def remove(self, number: int, event: str) -> None:
        """Remove a message, and log why."""
        self._cell.kernel.log("info", self._cell, event, {"id": self.about(number).id})
        self._entries.drop(f"{PARKED}{number}")
        self.numbers.remove(number)
