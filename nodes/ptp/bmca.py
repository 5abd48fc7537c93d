"""The best master clock algorithm (IEEE 1588-2019, 9.3): every clock comes to the same grandmaster without a vote.

`compare` is figures 34 and 35, `decide` is figure 33. The letters of their results are those of the figures.
"""

from __future__ import annotations

from typing import Literal, NamedTuple

from .messages import Announce, PortIdentity

Better = Literal["A", "A by topology", "B", "B by topology", "error-1", "error-2"]

Decision = Literal["M1", "M2", "M3", "S1", "P1", "P2", "LISTENING"]

PRIMARY_CLASS_MAX = 127
"""A clock of such a class is never a slave (7.6.2.5)."""


class DataSet(NamedTuple):
    """The data by which two clocks are compared (9.3.4, table 31): less is better."""

    priority1: int
    clock_class: int
    accuracy: int
    variance: int
    priority2: int
    grandmaster: int
    steps_removed: int
    sender: PortIdentity
    receiver: PortIdentity

    @classmethod
    def of(cls, announce: Announce, receiver: PortIdentity) -> DataSet:
        """The data set of an `Announce` that a port has received."""
        return cls(
            announce.priority1,
            announce.clock_class,
            announce.accuracy,
            announce.variance,
            announce.priority2,
            announce.grandmaster,
            announce.steps_removed,
            announce.source,
            receiver,
        )


def compare(a: DataSet, b: DataSet) -> Better:
    """Compare two data sets: the letter of the better one, as in the figures."""
    if a.grandmaster == b.grandmaster:
        return _compare_paths(a, b)
    # Figure 34: one after the other, from priority1 to the identity of the grandmaster.
    return "A" if a[:6] < b[:6] else "B"


def _compare_paths(a: DataSet, b: DataSet) -> Better:
    """Figure 35: two paths to the same grandmaster."""
    if a.steps_removed > b.steps_removed + 1:
        return "B"
    if b.steps_removed > a.steps_removed + 1:
        return "A"
    if a.steps_removed > b.steps_removed:
        return _longer(a, "B", "B by topology")
    if a.steps_removed < b.steps_removed:
        return _longer(b, "A", "A by topology")
    if a.sender != b.sender:
        return "A by topology" if a.sender < b.sender else "B by topology"
    if a.receiver.port != b.receiver.port:
        return "A by topology" if a.receiver.port < b.receiver.port else "B by topology"
    return "error-2"  # the same message twice


def _longer(longer: DataSet, better: Better, by_topology: Better) -> Better:
    """Compare paths that differ by one step. The sender on the longer path decides how much that counts."""
    if longer.receiver < longer.sender:
        return better
    return by_topology if longer.receiver > longer.sender else "error-1"  # what it has sent itself


def is_better(a: DataSet, b: DataSet) -> bool:
    """Whether the first one is better, be it by topology alone."""
    return compare(a, b)[0] == "A"


def decide(own: DataSet, here: DataSet | None, best: DataSet | None, *, is_listening: bool) -> Decision:
    """The recommended state of a port. `here`: the best clock that it has received; `best`: the best of all ports."""
    if here is None and is_listening:
        return "LISTENING"
    if own.clock_class <= PRIMARY_CLASS_MAX:
        return "M1" if here is None or is_better(own, here) else "P1"
    if best is None or is_better(own, best):
        return "M2"
    if here == best:
        return "S1"
    return "P2" if here is not None and compare(best, here) == "A by topology" else "M3"
