"""The acceptor and learner of all slots: one promise, and an accepted value for each slot (Made Simple, 3).

A leader does not send a chosen value again, but only says "all slots up to 7 are chosen". A learner must not
simply apply its own value of slot 7: that may be a value of an earlier ballot, which lost. So the learner believes the
leader only for values that were accepted in that leader's ballot (`learn`).

Four marks divide the slots, with `collected <= chosen <= arrived <= last`:

- Up to `collected`, the values are in a snapshot, and discarded here.
- Up to `chosen`, the values are known to be chosen. Later ballots can only repeat them.
- Up to `arrived`, the further values were accepted in the promised ballot, without a gap.
- Up to `last`, there may be gaps, and values of earlier ballots.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from .ballots import ZERO, Ballot
from .messages import PValue


class Slots:
    """The accepted values of one peer, durable or not. `promised` is the highest ballot that the peer has promised."""

    def __init__(
        self, promised: Ballot = ZERO, chosen: int = 0, collected: int = 0, accepted: Iterable[PValue] = ()
    ) -> None:
        self.promised = promised
        self.collected = collected
        self.chosen = max(chosen, collected)
        self.chosen_earlier = 0  # the slots up to here were chosen below the promised ballot; a start forgets that
        self.arrived = self.chosen
        self._accepted = {each.slot: each for each in accepted if each.slot > collected}
        self.last = max(self._accepted, default=collected)
        self._unsaved: dict[int, None] = {}  # a set of slots that keeps their order
        self._advance()

    def get(self, slot: int) -> PValue:
        """Return the accepted value of `slot`, which must have a value."""
        return self._accepted[slot]

    def range(self, first: int, last: int) -> tuple[PValue, ...]:
        """Return the accepted values from slot `first` to `last`, both included. Slots without one are left out."""
        accepted = self._accepted
        return tuple([accepted[slot] for slot in range(first, last + 1) if slot in accepted])

    def after(self, slot: int) -> tuple[PValue, ...]:
        """Return the accepted values of all slots after `slot`."""
        return self.range(slot + 1, self.last)

    @property
    def complete(self) -> int:
        """The last slot before the first gap, whatever the ballots of the values."""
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
            self.chosen_earlier = self.chosen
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
        """Move `arrived` over the directly following slots that have a value of the promised ballot."""
        accepted = self._accepted
        slot = self.arrived + 1
        while slot in accepted and accepted[slot].ballot == self.promised:
            slot += 1
        self.arrived = slot - 1

    # --- the learner (2.3)
    def learn(self, ballot: Ballot, chosen: int) -> None:
        """Learn from the leader of `ballot` that all slots up to `chosen` are chosen, as far as its values are here."""
        if ballot == self.promised:
            self.chosen = max(self.chosen, min(chosen, self.arrived))

    # --- saves and snapshots
    def take_unsaved(self) -> tuple[PValue, ...]:
        """Return the values that were accepted since the last call."""
        if not self._unsaved:
            return ()
        unsaved = self._unsaved
        self._unsaved = {}
        return tuple([self._accepted[slot] for slot in unsaved if slot in self._accepted])

    def collect(self, slot: int) -> None:
        """Discard the values up to `slot`: they are chosen, and a durable snapshot has them."""
        for each in [each for each in self._accepted if each <= slot]:
            del self._accepted[each]
        self.collected = max(self.collected, slot)

    def install(self, slot: int) -> None:
        """Go on from another peer's snapshot, which ends at `slot`. The values of later slots stay accepted."""
        self.collect(slot)
        self.last = max(self.last, slot)
        self.chosen = max(self.chosen, slot)
        self.arrived = max(self.arrived, self.chosen)
        self._advance()
