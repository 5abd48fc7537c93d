"""The arrivals of a run that are no turns yet, ordered by time. Pure.

A run takes arrivals, signals and due times, always the earliest first. So a run that was busy, parked or
down for a while decides like a run without such a pause. The time of a stored arrival or signal is the number in the
row key. Older versions wrote small numbers there, which count as early.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from zactor.clocks.hlc import WALL_MASK
from zactor.stateful.workflows.arrivals import AnswerArrival, CancelArrival, RunArrival, StepArrival, read_arrival
from zactor.stateful.workflows.capacity import ARRIVALS_SIZE_MAX
from zactor.stateful.workflows.history import stored
from zactor.table import Table


class Arrived(msgspec.Struct, frozen=True, gc=False):
    """An arrival with a time. `has_waited`: the arrival came in an earlier transaction."""

    at_ns: int
    arrival: RunArrival
    has_waited: bool = False


def has_cancellation(table: Mapping[int, bytes]) -> bool:
    """Return whether a cancellation is among the stored arrivals of a run."""
    return any(isinstance(read_arrival(row), CancelArrival) for row in table.values())


class Backlog(deque[Arrived]):
    """The arrivals that one transaction has not taken yet."""

    __slots__ = ()

    def read(self, table: Table[int, bytes]) -> None:
        """Add the arrivals that earlier transactions have stored."""
        self.extend(Arrived(key & WALL_MASK, read_arrival(row), has_waited=True) for key, row in table.items())

    def write(self, table: Table[int, bytes], run_size: int) -> list[RunArrival]:
        """Store all arrivals. Return the new results and answers for which there is no room."""
        left_out: list[RunArrival] = []
        size = sum(map(len, table.values())) if run_size > ARRIVALS_SIZE_MAX else 0
        for each in self:
            row = stored(each.arrival)
            is_new_result = not each.has_waited and isinstance(each.arrival, StepArrival | AnswerArrival)
            if is_new_result and size > ARRIVALS_SIZE_MAX:
                left_out.append(each.arrival)
                continue
            key = each.at_ns + len(table)  # the lowest bits of a time are free
            while key in table:
                key += 1
            table[key] = row
            size += len(row)
        return left_out

    def replace(self, change: Callable[[Any], RunArrival | None]) -> None:
        """Replace each arrival by the result of `change`. The result None removes the arrival."""
        changed = []
        for each in self:
            if (arrival := change(each.arrival)) is not None:
                changed.append(Arrived(each.at_ns, arrival, each.has_waited))
        self.clear()
        self.extend(changed)

    @property
    def has_cancellation(self) -> bool:
        """Whether a cancellation waits."""
        return any(isinstance(each.arrival, CancelArrival) for each in self)

    def advance_cancellation(self) -> None:
        """Let the cancellation that waits go before all else."""
        self.replace(lambda arrival: None if isinstance(arrival, CancelArrival) else arrival)
        self.appendleft(Arrived(0, CancelArrival()))
