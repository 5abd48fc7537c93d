"""Changes of acceptors: the log itself says which acceptors choose the value of each slot (Made Simple, 3).

A value that names acceptors is in a slot like any other, and applies from `ALPHA` slots later on. Up to there the
leader goes on with the old acceptors. Then it does phase 1 again with the new ones, for all slots that follow. So each
slot has its acceptors, and each leader works with one set of them: it never proposes beyond their last slot.

An acceptor is named by its identity, which changes when it has forgotten its promises.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from zactor.message import decoder, encode
from zactor.replication.parts import decoded

from .quorums import Quorums

ALPHA = 16
"""The number of slots that a leader can still fill while new acceptors are being agreed on. It fills them with no-ops
if no client needs them."""

MARK = b"Q"
"""The first byte of a value that names acceptors. A batch of changes never begins so: it is an array of msgpack."""

_decode = decoder(Quorums)


class Config(msgspec.Struct, frozen=True, array_like=True):
    """The quorums from one slot on."""

    first_slot: int
    quorums: Quorums


def encode_quorums(quorums: Quorums) -> bytes:
    """Return the value that names these quorums."""
    return MARK + encode(quorums)


def decode_quorums(value: bytes) -> Quorums | None:
    """Read the quorums from a value. Return None if it is a command or a no-op. Raises `Corrupt`."""
    if value[:1] != MARK:
        return None
    quorums: Quorums = decoded(_decode, value[1:], "a slot does not name acceptors as it should")
    return quorums


class Configs:
    """All known configs in order. The first one applies from the first slot on."""

    def __init__(self, known: Iterable[Config]) -> None:
        self._known = list(known)

    def at(self, slot: int) -> Quorums:
        """Return the quorums that choose the value of a slot, as far as is known."""
        return next(each.quorums for each in reversed(self._known) if each.first_slot <= slot)

    def last_slot(self, slot: int) -> int | None:
        """Return the last slot of the quorums that choose that slot; None: no later quorums are known."""
        return next((each.first_slot - 1 for each in self._known if each.first_slot > slot), None)

    @property
    def known(self) -> tuple[Config, ...]:
        """All configs in order."""
        return tuple(self._known)

    def learn(self, slot: int, value: bytes) -> None:
        """Note the value that was chosen for a slot, in case it names acceptors. Raises `Corrupt`."""
        quorums = decode_quorums(value)
        if quorums is not None and slot + ALPHA > self._known[-1].first_slot:
            self._known.append(Config(slot + ALPHA, quorums))

    def as_of(self, slot: int) -> tuple[Config, ...]:
        """Return the configs that follow from the values up to a slot, and still apply behind it."""
        known = [each for each in self._known if each.first_slot <= max(1, slot + ALPHA)]
        while len(known) > 1 and known[1].first_slot <= slot + 1:
            del known[0]
        return tuple(known)
