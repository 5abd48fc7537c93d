"""Holds the asks that wait for the end of a workflow's run.

A run may wait for months. If the run itself held the asks, each run with an asker would have to stay in memory. So the
run answers `NotYet`, and the shard holds the ask until the run calls `wake_askers`.

Nothing here is stored. After `HOLD_NS`, or at the end of the term, an ask goes back to the router, which knows whether
the asker still waits.
"""

from __future__ import annotations

from collections.abc import Callable

from zactor.kernel.addresses import NotYet
from zactor.stateful.durable.shell import DurableShell
from zactor.stateful.durable.state_store import DurableRequest
from zactor.stateful.entities.store import CallLater

HOLD_NS = 3_600_000_000_000
"""The longest time for which an ask is held."""


class WaitingAskers:
    """The waiting asks of one shard, by the key of the asked entity. `take_again` has asks handled again."""

    def __init__(
        self, shell: DurableShell, later: CallLater, take_again: Callable[[list[DurableRequest]], None]
    ) -> None:
        self._shell = shell
        self._later = later
        self._take_again = take_again
        self._requests: dict[str, list[DurableRequest]] = {}
        self._has_alarm = False

    def add(self, request: DurableRequest) -> None:
        """Hold an ask."""
        waiting = self._requests.setdefault(request.key, [])
        waiting.append(request)
        if len(waiting).bit_count() == 1:  # whenever their number has doubled: callers that poll leave many
            now_ns = self._shell.cell.kernel.now_ns
            waiting[:] = [each for each in waiting if each.mail.ask is not None and each.mail.ask.deadline_ns > now_ns]
        if not self._has_alarm:
            self._has_alarm = True
            self._later(HOLD_NS, self._give_back)

    def wake(self, key: str) -> None:
        """Have the asks for an entity handled again."""
        if key in self._requests:
            self._take_again(self._requests.pop(key))

    def take_all(self) -> list[DurableRequest]:
        """Remove and return all asks."""
        requests = self._requests
        self._requests = {}
        return [each for waiting in requests.values() for each in waiting]

    def _give_back(self) -> None:
        self._has_alarm = False
        for request in self.take_all():
            self._shell.answer(request.mail.ask, None, NotYet("ask again"))
