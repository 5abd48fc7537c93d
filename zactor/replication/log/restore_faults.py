"""The member's side of the simulator's fault `fail_restore`: the leader's snapshot breaks off within `restore`."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import TYPE_CHECKING, Protocol, runtime_checkable

from zactor.errors import Corrupt

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell

NO_FAILURE = -1

SIMULATED = "the fault fail_restore has broken the snapshot off"


@runtime_checkable
class FailingRestores(Protocol):
    """An optional part of a world, which only a simulation and its replay have."""

    def draw_restore_failure(self) -> int | None:
        """Return after how many parts the restore that begins now fails, or None."""


def drawn_failure(cell: Cell) -> int:
    """Return after how many parts an actor's restore fails, or `NO_FAILURE`. A replay gets the recorded number."""
    world = cell.kernel.world
    if not isinstance(world, FailingRestores):
        return NO_FAILURE
    drawn = world.draw_restore_failure()
    count = NO_FAILURE if drawn is None else drawn
    return count if cell.kernel.tap is None else int(cell.kernel.tap.reading(cell, count))


def failing_after(count: int, parts: Iterator[bytes]) -> Iterator[bytes]:
    """Yield at most `count` parts, and then raise `Corrupt`."""
    yield from islice(parts, count)
    raise Corrupt(SIMULATED)
