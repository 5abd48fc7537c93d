"""Stops processes in the order of `zactor.topology.stopping`, and kills a process that takes too long."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple

from zactor.launchers.local import Handle
from zactor.launchers.process_state import LaunchedProcess
from zactor.topology.stopping import waves_of

Until = Callable[[Callable[[], object]], Awaitable[None]]
"""A function that waits until a condition on the processes of a run holds."""


class _Stop(NamedTuple):
    """An order to stop the incarnation `handle` of a process."""

    member: LaunchedProcess
    handle: Handle
    because: str


class Stops:
    """Stops processes. Processes added in the same pass of the loop stop together, senders before receivers."""

    def __init__(
        self, until: Until, is_away: Callable[[LaunchedProcess], bool], kill: Callable[[LaunchedProcess], None]
    ) -> None:
        self._until = until
        self._is_away = is_away
        self._kill = kill
        self._is_patient = True
        self._added: dict[str, _Stop] = {}
        self._told: set[LaunchedProcess] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    def add(self, member: LaunchedProcess, because: str) -> None:
        """Schedule the stop of a running process, in order with the others of this pass. A late process is killed."""
        if member.handle is None:
            return
        if self._is_away(member):  # nobody waits for this process, which stops when its host is back
            member.handle.stop(because)
            return
        if not self._added:
            task = asyncio.get_running_loop().create_task(self._stop_added())
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        self._added[member.process.name] = _Stop(member, member.handle, because)

    def hurry(self, because: str) -> None:
        """Let no stop go on beyond its `stop_timeout` from now on, since whoever sends a signal may kill by it."""
        self._is_patient = False
        for member in self._told:
            if member.handle is not None and member.overdue is not None:
                member.handle.stop(member.ending or because)

    async def close(self) -> None:
        """Wait until all processes have been told to stop, and cancel the remaining kills: their hosts are away."""
        if self._tasks:
            await asyncio.wait(self._tasks)
        for member in self._told:
            if member.overdue is not None:
                member.overdue.cancel()

    async def _stop_added(self) -> None:
        added = self._added
        self._added = {}
        for wave in waves_of(stop.member.process for stop in added.values()):
            stops = [added[process.name] for process in wave]
            for member, handle, because in stops:
                if member.handle is handle:
                    self._tell(member, handle, because)
            await self._until(partial(self._send_no_more, stops))

    def _send_no_more(self, stops: list[_Stop]) -> bool:
        """Return whether these stopping processes send no more messages, so that their receivers may stop."""
        return all(each.handle is not handle or each.are_stopped() or self._is_away(each) for each, handle, _ in stops)

    def _tell(self, member: LaunchedProcess, handle: Handle, because: str) -> None:
        handle.stop(because, is_patient=self._is_patient)
        if member.is_paused:
            handle.resume()
        if member.overdue is None:
            self._told.add(member)
            member.progress_s = asyncio.get_running_loop().time()
            self._watch(member)

    def _watch(self, member: LaunchedProcess) -> None:
        """Kill a process whose time to stop is over, or else check again at its deadline."""
        loop = asyncio.get_running_loop()
        if (left_s := member.progress_s + member.patience_s() - loop.time()) > 0:
            member.overdue = loop.call_later(left_s, self._watch, member)
        else:
            self._kill(member)
