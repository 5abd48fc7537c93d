"""A run of a topology, with the operations on it.

`processes.py` starts its processes, watches them and stops them. This file starts, stops, restarts and kills single
nodes, and changes the topology, one operation at a time. A node that is alone in its process is started and stopped
with it. A node that shares its process is started and stopped inside it, and the process goes on.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping

from zactor.errors import ZactorError
from zactor.launchers.changes import Change, check_moves, differences, renumbered
from zactor.launchers.member import LaunchedProcess, Outcome
from zactor.launchers.processes import LAUNCHER as LAUNCHER
from zactor.launchers.processes import LOG as LOG
from zactor.launchers.processes import STARTUP_S as STARTUP_S
from zactor.launchers.processes import STOP_S, Processes
from zactor.launchers.processes import StartFailed as StartFailed
from zactor.launchers.processes import Tell as Tell
from zactor.launchers.processes import file_stem as file_stem
from zactor.live.faults import ProcessFault
from zactor.supervision import Restarts
from zactor.topology.model import Process, Topology

REMOVED = "removed from the topology"
CHANGED = "changed in the topology"


class Busy(ZactorError):
    """Another change of this run is still under way."""


class Run(Processes):
    """A running topology. `tell` is called with each change of its nodes and processes."""

    async def start_nodes(self, names: Collection[str], timeout_s: float) -> Outcome:
        """Start nodes that do not run, and wait until they are ready. Their processes' restarts count from 0 again."""
        async with self._one_at_a_time(timeout_s) as deadline_s:
            nodes = self.nodes
            words = {name: "runs already" if nodes[name].runs else "started" for name in names}
            return (await self._start(names, deadline_s)).with_words(words)

    async def stop_nodes(self, names: Collection[str], because: str, timeout_s: float) -> Outcome:
        """Stop nodes in order. They stay stopped until somebody starts them."""
        async with self._one_at_a_time(timeout_s) as deadline_s:
            stopped = await self._stop(dict.fromkeys(names, because), (), deadline_s)
            return stopped.with_words(dict.fromkeys(names, "stopped"))

    async def restart_nodes(self, names: Collection[str], because: str, timeout_s: float) -> Outcome:
        """Stop nodes in order, and start their next incarnations."""
        async with self._one_at_a_time(timeout_s) as deadline_s:
            stopped = await self._stop(dict.fromkeys(names, because), names, deadline_s)
            started = await self._start([name for name in names if name not in stopped.failed], deadline_s)
            return stopped.and_then(started).with_words(dict.fromkeys(names, "restarted"))

    async def kill_nodes(self, names: Collection[str], because: str, timeout_s: float) -> Outcome:
        """Kill the processes of nodes, and wait until they have ended. Their policies decide about restarts."""
        async with self._one_at_a_time(timeout_s) as deadline_s:
            homes = self._homes(names)
            killed = {member: member.handle for member in homes.values() if member.handle is not None}
            words = {name: member.killed(name) for name, member in homes.items() if member in killed}
            outcome = Outcome(failed={name: homes[name].not_killed() for name in names if name not in words})
            for member, handle in killed.items():
                member.because = because
                handle.kill()
            try:
                async with asyncio.timeout_at(deadline_s):
                    await self._until(lambda: all(member.handle is not killed[member] for member in killed))
            except TimeoutError:
                outcome.late = True
                outcome.failed |= dict.fromkeys(words, "it was killed, and has not ended yet")
            return outcome.with_words(words)

    async def begin_fault(
        self, fault: ProcessFault, names: Collection[str], for_s: float, timeout_s: float, because: str
    ) -> Outcome:
        """Cause a fault in the processes of nodes for `for_s`, or with 0 until it is undone."""
        return await self._faults.begin(fault, self._homes(names), for_s, timeout_s, because)

    async def end_faults(self, names: Collection[str], only: str | None, timeout_s: float, because: str) -> Outcome:
        """Undo all faults of the processes of nodes, or `only` one kind of them."""
        return await self._faults.end(self._homes(names), only, timeout_s, because)

    def end_all_faults(self, because: str) -> None:
        """Undo all faults, and do not wait."""
        self._faults.end_all(self._members.values(), because)

    def faulty(self, only: str | None) -> list[str]:
        """Return the nodes whose processes have faults, or `only` one kind of them."""
        return [
            name
            for member in self._members.values()
            if any(only in (None, fault.do) for fault in member.faults.values())
            for name in member.nodes
        ]

    def plan(self, wanted: Topology) -> list[Change]:
        """Return the changes that `change` would make. Raises `UserError` for a node that would lose its state."""
        check_moves(self._topology, wanted, [name for name, node in self.nodes.items() if node.keeps])
        idle = {
            name: member.gone or node.because
            for member in self._members.values()
            for name, node in member.nodes.items()
            if not node.wanted or member.gone is not None or member.failure(name) is not None
        }
        return differences(self._topology, wanted, idle)

    async def change(self, wanted: Topology, show: Callable[[list[Change]], None], timeout_s: float) -> Outcome:
        """Change to another topology: nodes are started, stopped and restarted as needed, all others go on.

        `show` is called with the changes before they are made. Raises `UserError` when there are no numbers left for
        its processes, and the errors of `plan`.
        """
        async with self._one_at_a_time(timeout_s) as deadline_s:
            wanted = renumbered(wanted, {name: member.process.number for name, member in self._members.items()})
            changes = self.plan(wanted)
            show(changes)
            why = {"-": REMOVED, "~": CHANGED}
            reasons = {each.node: why[each.sign] for each in changes if each.sign != "+"}
            returning = {each.node for each in changes if each.sign == "~"}
            stopped = await self._stop(reasons, returning, deadline_s)
            self._install(wanted)
            coming = dict.fromkeys(each.node for each in changes if each.sign != "-")
            started = await self._start([name for name in coming if name not in stopped.failed], deadline_s)
            return stopped.and_then(started)

    @contextlib.asynccontextmanager
    async def _one_at_a_time(self, timeout_s: float) -> AsyncIterator[float]:
        """Wait until no other change is under way, and yield the deadline. Raises `Busy`."""
        deadline_s = asyncio.get_running_loop().time() + timeout_s
        try:
            async with asyncio.timeout_at(deadline_s):
                await self._turn.acquire()
        except TimeoutError:
            raise Busy(f"another change of {self._topology.name} is still under way; try again") from None
        try:
            yield deadline_s
        finally:
            self._turn.release()

    async def _start(self, names: Iterable[str], deadline_s: float) -> Outcome:
        """Start nodes that do not run, and wait until each is ready or has failed."""
        homes = self._homes(names)
        outcome = Outcome()
        try:
            async with asyncio.timeout_at(deadline_s):
                await self._until(
                    lambda: all(member.nodes[name].runs or member.can_start(name) for name, member in homes.items())
                )
                self._begin({name: member for name, member in homes.items() if not member.nodes[name].runs})
                await self._until(lambda: all(member.has_come_up(name) for name, member in homes.items()))
        except TimeoutError:
            outcome.late = True
            outcome.failed = {name: f"not ready in time: {why}" for name, why in self._missing(homes).items()}
        for name, member in homes.items():
            if (because := member.failure(name)) is not None:
                outcome.failed[name] = because
        return outcome

    def _begin(self, homes: Mapping[str, LaunchedProcess]) -> None:
        """Start stopped nodes: with their process, or inside it."""
        inside = {name: member for name, member in homes.items() if member.handle is not None}
        for name, member in homes.items():
            member.nodes[name].wanted = True
        for member in dict.fromkeys(homes.values()):
            if member.handle is None:
                self._forget_timer(member)
                member.restarts = Restarts()
                member.proven = False
                self._launch(member)
        for name, member in inside.items():
            member.nodes[name].state, member.nodes[name].because = "created", ""
        self._publish()  # before the nodes start, which need their links
        for name, member in inside.items():
            assert member.handle is not None, "nothing has happened since it was looked at"
            member.handle.start_node(member.nodes[name].instance)

    async def _stop(self, reasons: Mapping[str, str], returning: Collection[str], deadline_s: float) -> Outcome:
        """Stop nodes, each for its reason. For others, `returning` nodes have crashed, and so will come back."""
        homes = self._homes(reasons)
        outcome = Outcome()
        try:
            async with asyncio.timeout_at(deadline_s):
                for member in filter(self._is_away, homes.values()):
                    await self._give_up(member)
                await self._until(lambda: all(member.launching is None for member in homes.values()))
                for name, member in homes.items():
                    member.nodes[name].wanted = False
                    member.nodes[name].because = reasons[name]
                for member in dict.fromkeys(homes.values()):
                    self._end(member, {name: reasons[name] for name in member.nodes if name in reasons}, returning)
                await self._until(lambda: all(member.has_stopped(name) for name, member in homes.items()))
        except TimeoutError:
            outcome.late = True
            late = {name: member for name, member in homes.items() if not member.has_stopped(name)}
            outcome.failed = dict.fromkeys(late, "not stopped in time: its process is busy or hangs")
            for member in late.values():
                member.returns = False  # no command waits any more to restart it
        self._publish()
        return outcome

    async def _give_up(self, member: LaunchedProcess) -> None:
        """Give up a process whose host does not answer: it stops when its host is back."""
        await self._call_off(member)
        if member.handle is not None:
            member.handle.stop("it was stopped while its host did not answer")
        member.end(f"host {member.process.host} does not answer")

    def _end(self, member: LaunchedProcess, reasons: Mapping[str, str], returning: Collection[str]) -> None:
        """Stop some nodes of a process: inside it, or with it when no others run there."""
        because = next(iter(reasons.values()))
        if member.handle is None:
            if not member.wanted():
                self._forget_timer(member)
                member.gone = because
        elif any(node.runs for node in member.nodes.values()):
            for name in reasons:
                member.handle.stop_node(name, reasons[name])
        elif member.ending is None:
            member.ending = because
            member.returns = any(name in returning for name in reasons)
            member.handle.stop(because)
            asyncio.get_running_loop().call_later(STOP_S, self._overdue, member, member.incarnation)

    def _overdue(self, member: LaunchedProcess, incarnation: int) -> None:
        if member.incarnation == incarnation:
            self._kill(member)

    def _install(self, wanted: Topology) -> None:
        """Use the processes and nodes of a topology. Those that it does not have any more were stopped."""
        before, self._members = self._members, {}
        for process in wanted.processes:
            member = self._members[process.name] = (
                before.pop(process.name) if process.name in before else LaunchedProcess(process)
            )
            member.install(process)
        for name, member in before.items():  # kept, since neither its number nor its incarnations may be used again
            self._members[name] = member
            member.install(Process(name, member.process.number, member.process.transport, ()))
            member.gone = REMOVED
        self._topology = wanted
        self._engine.use(wanted)
        self._files.write("run.json", wanted)
