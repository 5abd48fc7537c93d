"""Tells whether the last seeds of a campaign have still reached anything new.

The measure is the orders of two messages that a process has sent in a short run, each with the message that caused
it. No new order is a sign that more seeds gain little. It is no proof, since a bug may need an order of many messages.
"""

from __future__ import annotations

from collections.abc import Iterable

from zactor.sim.search.storm import CuePair

PAIRS_MAX = 100_000
"""The most orders that a campaign keeps in memory. A protocol with 100 kinds of messages may reach that."""


class Novelty:
    """The orders that a campaign has reached, and when each was new."""

    def __init__(self) -> None:
        self._first_seeds: dict[CuePair, int] = {}  # how many seeds came before the one that reached it first
        self._seeds = 0

    @property
    def count(self) -> int:
        """The number of different orders."""
        return len(self._first_seeds)

    @property
    def is_full(self) -> bool:
        """Whether further orders are left out."""
        return self.count >= PAIRS_MAX

    def add(self, reached: Iterable[CuePair]) -> None:
        """Add the orders of the next seed."""
        for pair in reached:
            if not self.is_full:
                self._first_seeds.setdefault(pair, self._seeds)
        self._seeds += 1

    def lately(self) -> tuple[int, int]:
        """Return how many seeds the last quarter of the campaign has, and how many orders were new in them."""
        seeds = max(1, self._seeds // 4)
        return seeds, sum(first >= self._seeds - seeds for first in self._first_seeds.values())
