"""Stops of processes: they are told in the order of `zactor.topology.stopping`, and killed when their time is over."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from zactor.launchers.local import Handle
from zactor.launchers.process_state import LaunchedProcess
from zactor.topology.stopping import waves_of

Until = Callable[[Callable[[], object]], Awaitable[None]]
"""A function that waits until a condition on the processes of a run holds."""


class Stops:
    """Stops processes. Those that are added in one pass of the loop stop together, senders before their receivers."""

    def __init__(
        self, until: Until, is_away: Callable[[LaunchedProcess], bool], kill: Callable[[LaunchedProcess], None]
    ) -> None:
        self._until = until
        self._is_away = is_away
        self._kill = kill
        self._added: dict[str, tuple[LaunchedProcess, Handle, str]] = {}
        self._told: set[LaunchedProcess] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    def add(self, member: LaunchedProcess, because: str) -> None:
        """Stop the present incarnation of a process, if it has one."""
        if member.handle is None:
            return
        if self._is_away(member):  # nobody waits for it, and it stops when its host is back
            member.handle.stop(because)
            return
        if not self._added:
            task = asyncio.get_running_loop().create_task(self._stop_added())
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        self._added[member.process.name] = (member, member.handle, because)

    async def close(self) -> None:
        """Wait until all processes are told, and give up the kills of those whose hosts are away."""
        if self._tasks:
            await asyncio.wait(self._tasks)
        for member in self._told:
            if member.overdue is not None:
                member.overdue.cancel()

    async def _stop_added(self) -> None:
        added, self._added = self._added, {}
        for wave in waves_of(member.process for member, _, _ in added.values()):
            entries = [added[process.name] for process in wave]
            for member, handle, because in entries:
                if member.handle is handle:
                    self._tell(member, handle, because)
            await self._until(partial(self._send_no_more, entries))

    def _send_no_more(self, entries: list[tuple[LaunchedProcess, Handle, str]]) -> bool:
        return all(
            each.handle is not handle or each.are_stopped() or self._is_away(each) for each, handle, _ in entries
        )

    def _tell(self, member: LaunchedProcess, handle: Handle, because: str) -> None:
        handle.stop(because)
        if any(fault.do == "pause" for fault in member.faults.values()):
            handle.resume()
        if member.overdue is None:
            self._told.add(member)
            member.progress_s = asyncio.get_running_loop().time()
            self._watch(member)

    def _watch(self, member: LaunchedProcess) -> None:
        """Kill a process whose time is over, or else check again when it will be."""
        loop = asyncio.get_running_loop()
        if (left_s := member.progress_s + member.patience_s() - loop.time()) > 0:
            member.overdue = loop.call_later(left_s, self._watch, member)
        else:
            self._kill(member)
