"""Finds the step that kills its process, among all steps that were lost in the same crashes. Pure.

A step that uses up the memory would be made again after each restart, and the node would never get further. To park
each step after a few losses is no cure: the innocent steps beside the killer are lost just as often.

So the owner of a step stores how often the attempt was lost in a row. After three losses the step is a *suspect*. A
suspect waits until the actor has run for a while, and then runs as the only suspect of the process. A suspect that is
lost alone is parked. Each suspect that ends lets one more suspect run at once; a loss in such company proves nothing.
"""

from __future__ import annotations

from collections.abc import Callable

HELD = -1
"""The count of losses of a suspect that waits."""

IN_COMPANY = 2
"""The count of a step whose next loss makes a suspect, and so also of a suspect that runs beside other suspects."""

ALONE = 3
"""The count of the only suspect that runs."""

KILLS = 4
"""The count of a step that has to be parked."""

EXCUSED = -10
"""The count of an attempt that an orderly stop has left. Such a loss says nothing."""

QUIET_NS = 20_000_000_000
"""An actor runs so long before a suspect does, which keeps the crashes below the default limit of restarts."""


def killer_text(step: str) -> str:
    """Return why a step is parked after the last loss."""
    return f"the step {step} seems to kill its process: that has ended {KILLS} times in a row while the step ran"


class SuspectSteps:
    """The suspects that run in one process."""

    def __init__(self) -> None:
        self._running: dict[str, Callable[[], bool]] = {}
        self._limit = 1

    def after_loss(self, key: str, losses: int, quiet_ns: int, is_running: Callable[[], bool]) -> int:
        """Return the next count of an attempt that does not run. `is_running` later tells of the new attempt."""
        if losses == EXCUSED:
            return 0
        if losses not in (HELD, IN_COMPANY):
            return losses + 1
        if quiet_ns < QUIET_NS:
            return HELD
        lost_again = [each for each, still_runs in self._running.items() if not still_runs()]
        for each in lost_again:
            del self._running[each]
            self._limit = 1
        if len(self._running) >= self._limit:
            return HELD
        self._running[key] = is_running
        return ALONE if self._limit == 1 else IN_COMPANY

    def note_end(self, key: str) -> None:
        """Note the end of an attempt."""
        if self._running.pop(key, None) is not None:
            self._limit += 1
