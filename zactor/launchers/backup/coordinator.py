"""Takes snapshots of the state of a whole run at one moment, as a loss of power would leave it on all disks.

Nodes that agree on something must be saved together. Otherwise a Raft peer could forget a vote by which another peer
won, and vote again. So all processes first hold their disks. The moment of the snapshot is when the last disk stands
still, and then all disks go on. This takes one message to each process and back. Actors are not stopped, and only wait
a little longer for their disk. A process that does not answer may be left out, if other processes have all its state
(`minorities.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Iterable
from pathlib import Path

from zactor.errors import UserError
from zactor.launchers.backup.minorities import needed
from zactor.launchers.process_state import LaunchedProcess
from zactor.launchers.stops import Until
from zactor.live.home.folders import Late
from zactor.live.process import ProcessReport
from zactor.live.state.cow_snapshot import ImageStep, forget_all_images
from zactor.topology.model import Topology

PATIENCE_S = (0.05, 0.1, 0.2, 0.4, 0.8)
"""Seconds for all disks to stand still, for each attempt. If a process is busy for longer, the other processes go on,
and the next attempt begins."""

SETTLE_S = 30.0
"""Seconds for operations that were in flight at the moment of a snapshot: a disk may be slow."""

STALLED_S = 3.0
"""Seconds after which a process that still waits for its disk is left out, if the snapshot can do without it."""

TAKE_S = SETTLE_S + STALLED_S + 2 * sum(PATIENCE_S)
"""Seconds for a snapshot to be taken or to fail."""

END_S = 10.0
"""Seconds for processes to confirm that they have kept all the data that the snapshot needed."""

NO_ANSWER = "it does not answer: its process is paused, busy or hangs"


class Images:
    """Takes the state snapshots of one run, one at a time. `away` returns the hosts that do not answer."""

    def __init__(
        self,
        state: Path,
        members: Callable[[], Iterable[LaunchedProcess]],
        until: Until,
        away: Callable[[], Collection[str]],
    ) -> None:
        self._state = state
        self._members = members
        self._until = until
        self._away = away
        self.is_busy = False
        """Whether a snapshot is being taken or read."""
        self._last = 0
        self._steps: dict[str, str] = {}  # by process: the last step that the process has done
        self._lost: dict[str, str] = {}  # by process: why the process could not keep the data for the snapshot
        self.number = 0
        """The number of the present snapshot, or 0. A process that starts meanwhile must get this number."""
        self.left_out: dict[str, str] = {}
        """The processes that the present snapshot lacks, each with the reason."""

    def hear(self, member: LaunchedProcess, report: ProcessReport) -> None:
        """Handle a process's report that it has done a step of a state snapshot (`ImageStep`), or has lost its data."""
        if report.number != self._last:
            if report.state != "ended":  # a report of an earlier launcher, or of an attempt that was given up
                _tell(member, ImageStep("end", report.number))
        elif report.state == "lost" and member.process.name not in self.left_out:
            self._lost[member.process.name] = report.because
        else:
            self._steps[member.process.name] = report.state

    async def take(self, topology: Topology | None = None) -> int:
        """Take a snapshot of all nodes at one moment, and return its number. Call `end` after reading the snapshot.

        With the `topology`, a minority of each group may be left out. Raises `UserError` during another snapshot, and
        `Late` when a needed process does not answer.
        """
        if self.is_busy:
            raise UserError("another backup of this topology is in progress")
        self.is_busy = True
        try:
            for patience_s in PATIENCE_S:
                if not (late := await self._try(patience_s, topology)):
                    return self.number
                self._end()
            raise Late("\n".join(f"{name}: {why}" for name, why in late.items()))
        except BaseException:
            self._end()
            await self._clean()
            raise

    async def _try(self, patience_s: float, topology: Topology | None) -> dict[str, str]:
        """Make one attempt at a snapshot. Return the processes that made it fail, with reasons; {} on success."""
        number = self._last = time.time_ns()
        self._lost = {}
        self._steps = {}
        self.left_out = {}
        self._leave_out(self._silent(filter(self._is_known_silent, self._members())), topology)
        for member in self._taking_part():
            _tell(member, ImageStep("hold", number))
        silent = self._silent(await self._behind("held", patience_s))
        is_last_attempt = patience_s == PATIENCE_S[-1]
        if silent and not (is_last_attempt and self._leave_out(silent, topology)):
            return self.left_out | silent
        self.number = number  # all disks stand still: this is the moment of the snapshot
        for member in self._taking_part():
            _tell(member, ImageStep("join" if member.endpoint is None else "take", number))
        if not self._leave_out(await self._unsettled(STALLED_S), topology):
            unsettled = await self._unsettled(SETTLE_S)
            return self._lost or unsettled
        return self._lost

    async def _unsettled(self, patience_s: float) -> dict[str, str]:
        late = await self._behind("taken", patience_s)
        return {member.process.name: "it still waits for its disk" for member in late}

    def _is_known_silent(self, member: LaunchedProcess) -> bool:
        return member.process.host in self._away() or member.is_paused

    def _taking_part(self) -> list[LaunchedProcess]:
        return [member for member in self._members() if member.process.name not in self.left_out]

    def _leave_out(self, silent: dict[str, str], topology: Topology | None) -> bool:
        """Leave the `silent` processes out of the snapshot if other processes have all their state.

        Return whether the snapshot can go on: True if they were left out, or if none is silent.
        """
        if topology is None or not silent:
            return not silent
        left_out = self.left_out | silent
        members = [member for member in self._members() if member.process.name in left_out]
        missing = {name for member in members for name, node in member.nodes.items() if node.keeps}
        degraded = {name for member in self._members() for name, node in member.nodes.items() if node.degraded}
        if not missing.isdisjoint(needed(topology, missing | degraded)):
            return False
        self.left_out = left_out
        for member in members:
            _tell(member, ImageStep("end", self._last))  # its disk must not stand still when the process goes on
        return True

    def renew(self, member: LaunchedProcess, number: int) -> None:
        """Tell a process that was started during the snapshot `number` to join a newer snapshot, or to end its own."""
        if number != self.number:
            _tell(member, ImageStep("join" if self.number else "end", self.number or number))

    async def until_lost(self) -> None:
        """Wait until any process fails to keep the data for the snapshot."""
        await self._until(lambda: self._lost)

    async def end(self) -> dict[str, str]:
        """End the snapshot, so that processes remove the data that they kept for it.

        Return the processes that could not keep that data, with the reasons. If there are any, everything that was read
        from the snapshot is invalid.
        """
        self._end()
        late = await self._behind("ended", END_S)
        await self._clean()
        return self._lost | self._silent(late)

    def _end(self) -> None:
        self.number = 0
        for member in self._members():
            _tell(member, ImageStep("end", self._last))

    async def _clean(self) -> None:
        try:
            await asyncio.to_thread(forget_all_images, self._state)
        finally:
            self.is_busy = False

    def _silent(self, members: Iterable[LaunchedProcess]) -> dict[str, str]:
        """Return why these processes do not answer, as far as is known."""
        hosts = {member.process.name: member.process.host for member in members}
        away = self._away()
        return {name: f"host {host} does not answer" if host in away else NO_ANSWER for name, host in hosts.items()}

    async def _behind(self, state: str, patience_s: float) -> list[LaunchedProcess]:
        """Wait up to `patience_s` for all processes to report a snapshot's `state`. Return those that have not."""

        def behind() -> list[LaunchedProcess]:
            bound = (each for each in self._taking_part() if each.handle is not None and each.endpoint is not None)
            return [each for each in bound if self._steps.get(each.process.name) != state]

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(patience_s):
                await self._until(lambda: (state == "taken" and self._lost) or not behind())
        return behind()


def _tell(member: LaunchedProcess, step: ImageStep) -> None:
    if member.handle is not None:
        member.handle.use_image(step)
