"""An acceptor for many slots: one promise for all of them, and the accepted value of each (Made Simple, 2.2 and 3).

Pure. It serves a learner, too: a leader says up to which slot all is chosen. So the values up to there that were
accepted in that leader's ballot are known to be chosen. Slots up to `chosen` are never accepted again. Their values are
decided, so any later ballot proposes the same ones.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from .ballots import ZERO, Ballot
from .messages import PValue


class Slots:
    """The accepted values. `promised`: the highest ballot. Slots up to `chosen` are known to be chosen; those up to
    `collected` are in a snapshot.

    `arrived`: each slot up to there was accepted in the promised ballot, or is known to be chosen.
    """

    def __init__(
        self, promised: Ballot = ZERO, chosen: int = 0, collected: int = 0, accepted: Iterable[PValue] = ()
    ) -> None:
        self.promised = promised
        self.collected = collected
        self.chosen = self.arrived = max(chosen, collected)
        self._accepted = {each.slot: each for each in accepted if each.slot > collected}
        self.last = max(self._accepted, default=collected)
        """The highest slot that has a value here."""
        self._unsaved: dict[int, None] = {}
        self._advance()

    def get(self, slot: int) -> PValue:
        """Return the accepted value of a slot that has one."""
        return self._accepted[slot]

    def range(self, first: int, last: int) -> tuple[PValue, ...]:
        """Return the accepted values from slot `first` to `last`, both included. Slots without one are left out."""
        accepted = self._accepted
        return tuple([accepted[slot] for slot in range(first, last + 1) if slot in accepted])

    def after(self, slot: int) -> tuple[PValue, ...]:
        """Return all accepted values behind a slot."""
        return self.range(slot + 1, self.last)

    @property
    def complete(self) -> int:
        """The slot up to which each has a value here, of whatever ballot."""
        slot = self.arrived
        while slot + 1 in self._accepted:
            slot += 1
        return slot

    # --- phase 1 (b)
    def promise(self, ballot: Ballot) -> None:
        """Accept no lower ballot from now on. If the ballot was promised already, nothing changes."""
        assert ballot >= self.promised, "a promise is kept"
        if ballot > self.promised:
            self.promised = ballot
            self.arrived = self.chosen
            self._advance()

    # --- phase 2 (b)
    def accept(self, ballot: Ballot, first_slot: int, values: Sequence[bytes]) -> None:
        """Accept values for consecutive slots, in a ballot that is not lower than the promised one (P1a)."""
        self.promise(ballot)
        for slot, value in enumerate(values, first_slot):
            if slot > self.chosen:
                self._accepted[slot] = PValue(slot, ballot, value)
                self._unsaved[slot] = None
        self.last = max(self.last, first_slot + len(values) - 1)
        self._advance()

    def _advance(self) -> None:
        accepted = self._accepted
        slot = self.arrived + 1
        while slot in accepted and accepted[slot].ballot == self.promised:
            slot += 1
        self.arrived = slot - 1

    # --- what is chosen (2.3)
    def learn(self, ballot: Ballot, chosen: int) -> None:
        """Note that the leader of a ballot knows all slots up to `chosen` as chosen. This counts for values of that
        ballot.
        """
        if ballot == self.promised:
            self.chosen = max(self.chosen, min(chosen, self.arrived))

    # --- what is kept
    def take_unsaved(self) -> tuple[PValue, ...]:
        """Return the values that were accepted since the last call."""
        if not self._unsaved:
            return ()
        unsaved = self._unsaved
        self._unsaved = {}
        return tuple([self._accepted[slot] for slot in unsaved if slot in self._accepted])

    def collect(self, slot: int) -> None:
        """Delete all slots up to this one: they are chosen, and a durable snapshot holds them."""
        for each in [each for each in self._accepted if each <= slot]:
            del self._accepted[each]
        self.collected = max(self.collected, slot)

    def install(self, slot: int) -> None:
        """Go on behind a snapshot from another peer, which holds all slots up to this one. Keep the slots behind it."""
        self.collect(slot)
        self.last = max(self.last, slot)
        self.chosen = max(self.chosen, slot)
        self.arrived = max(self.arrived, self.chosen)
        self._advance()
