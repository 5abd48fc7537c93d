"""Changes of acceptors: the log itself says which acceptors choose each slot (end of Made Simple, 3).

If two proposers counted different acceptors for one slot, their quorums need not intersect. So the acceptors are a
value in the log, chosen like any other. If that value applied from the very next slot, a leader could propose nothing
before all earlier slots were chosen. So the change applies `ALPHA` slots later.

A leader has promises from one set of acceptors only. The leader never proposes beyond the last slot of that set, and
does phase 1 again with the next set.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from zactor.message import decoder, encode
from zactor.replication.log.parts import decoded
from zactor.replication.members.membership import KeptOut

from .quorums import Quorums

ALPHA = 16
"""The paper's α: acceptors that are named in slot i choose the slots from i + α on."""

MARK = b"Q"
"""The first byte of a value that names acceptors. A batch of commands is a msgpack array, and begins otherwise."""


class ConfigValue(msgspec.Struct, frozen=True, array_like=True):
    """A value that names acceptors. It begins with the fields of `Quorums`. A stored one may lack `kept_out`."""

    acceptors: tuple[str, ...]
    phase1: int
    phase2: int
    kept_out: KeptOut | None = None


_decode_quorums = decoder(Quorums)
_decode_value = decoder(ConfigValue)
_DAMAGED = "a slot does not name acceptors as it should"


class Config(msgspec.Struct, frozen=True, array_like=True):
    """The quorums from one slot on, and the nodes that are kept out, if the value has said."""

    first_slot: int
    quorums: Quorums
    kept_out: KeptOut | None = None


def encode_quorums(quorums: Quorums, kept_out: KeptOut | None = None) -> bytes:
    """Return the value that names these quorums."""
    value = quorums if kept_out is None else ConfigValue(quorums.acceptors, quorums.phase1, quorums.phase2, kept_out)
    return MARK + encode(value)


def decode_quorums(value: bytes) -> Quorums | None:
    """Read the quorums from a value. Return None for a command or a no-op. Raises `Corrupt`."""
    if not value.startswith(MARK):
        return None
    quorums: Quorums = decoded(_decode_quorums, value.removeprefix(MARK), _DAMAGED)
    return quorums


class Configs:
    """The known configurations, in the order of their first slots."""

    def __init__(self, known: Iterable[Config]) -> None:
        self._known = list(known)

    def at(self, slot: int) -> Quorums:
        """Return the quorums that choose the value of a slot, as far as is known."""
        return next(each.quorums for each in reversed(self._known) if each.first_slot <= slot)

    def config_at(self, slot: int) -> Config:
        """Return the whole configuration of a slot, as far as is known."""
        return next(each for each in reversed(self._known) if each.first_slot <= slot)

    def last_slot(self, slot: int) -> int | None:
        """Return the last slot with the same quorums as `slot`; None if no later quorums are known."""
        return next((each.first_slot - 1 for each in self._known if each.first_slot > slot), None)

    @property
    def known(self) -> tuple[Config, ...]:
        """All configs in order."""
        return tuple(self._known)

    def learn(self, slot: int, value: bytes) -> None:
        """Note the value that was chosen for a slot, in case the value names acceptors. Raises `Corrupt`."""
        quorums = decode_quorums(value)
        if quorums is not None and slot + ALPHA > self._known[-1].first_slot:
            whole: ConfigValue = decoded(_decode_value, value.removeprefix(MARK), _DAMAGED)
            self._known.append(Config(slot + ALPHA, quorums, whole.kept_out))

    def as_of(self, slot: int) -> tuple[Config, ...]:
        """For a snapshot: return the configurations that were chosen up to `slot`, and apply to later slots."""
        known = [each for each in self._known if each.first_slot <= max(1, slot + ALPHA)]
        begun = [each for each in known if each.first_slot <= slot + 1]
        coming = [each for each in known if each.first_slot > slot + 1]
        return (*begun[-1:], *coming)
