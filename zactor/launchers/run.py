"""A run of a topology, with the operations on it.

`processes.py` starts its processes, watches them and stops them. This file starts, stops, restarts and kills single
nodes, and changes the topology, one operation at a time. A node that is alone in its process is started and stopped
with it. A node that shares its process is started and stopped inside it, and the process goes on.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping

import msgspec

from zactor.errors import UserError
from zactor.home.folders import Busy as Busy
from zactor.home.folders import Home, command_name
from zactor.launchers.changes import NodeChange, check_hosts, check_moves, differences, renumbered
from zactor.launchers.changing import ChangeStep, Changing
from zactor.launchers.local import Engine
from zactor.launchers.process_state import LaunchedProcess, RequestOutcome
from zactor.launchers.processes import LAUNCHER as LAUNCHER
from zactor.launchers.processes import LOG as LOG
from zactor.launchers.processes import STARTUP_S as STARTUP_S
from zactor.launchers.processes import STOP_S as STOP_S
from zactor.launchers.processes import Processes
from zactor.launchers.processes import StartFailed as StartFailed
from zactor.launchers.processes import Tell as Tell
from zactor.launchers.processes import file_stem as file_stem
from zactor.launchers.remote import shipping
from zactor.launchers.resizer import Resizer
from zactor.launchers.rolling import Turns, balancers_of, drain_s, not_restarted, sharded, turns_of
from zactor.launchers.state.custodian import StateCustodian
from zactor.launchers.state.memory import NO_CONSENT, Consent, StatePlace
from zactor.launchers.state.plan import StatePlan
from zactor.live.book import Book
from zactor.live.faults import ProcessFault
from zactor.live.process import Assignment, ProcessReport
from zactor.live.stamps import Expected
from zactor.supervision import Restarts
from zactor.topology.model import Instance, Process, Topology
from zactor.topology.resizes import Resize

REPAIR_S = 3.0

REMOVED = "removed from the topology"
CHANGED = "changed in the topology"


class Run(Processes):
    """A running topology. `tell` is called with each change of its nodes and processes.

    With a `custodian` it knows where the state of its nodes is, and notices a state that is gone.
    """

    def __init__(
        self,
        topology: Topology,
        home: Home,
        run: str,
        engine: Engine,
        tell: Tell,
        custodian: StateCustodian | None = None,
    ) -> None:
        super().__init__(topology, home, run, engine, tell)
        self.custodian = custodian
        self.is_moving_state = False
        self.prepared = asyncio.Event()
        """Cleared while its launcher prepares the first start. Operations wait for it."""
        self.prepared.set()
        self._held_back: set[str] = set()  # nodes whose state was moved by a change that then failed

    @property
    def book(self) -> Book:
        """The newest book. There is one when the processes have started."""
        book: Book = self._files.newest["book.json"]
        return book

    @property
    def away(self) -> dict[str, str]:
        """The places whose hosts do not answer, by their keys, each with the reason."""
        hosts = self._topology.hosts
        return {
            StatePlace(name, hosts[name]).key: f"host {name} does not answer" for name in self._away if name in hosts
        }

    async def start_nodes(
        self, names: Collection[str], timeout_s: float, renewed: Collection[Process] = ()
    ) -> RequestOutcome:
        """Start nodes that do not run, and wait until they are ready. Their processes' restarts count from 0 again."""
        async with self._one_at_a_time(timeout_s) as deadline_s:
            self._check_startable(names)
            self._renew(renewed, restarts=False)
            nodes = self.nodes
            words = {name: "runs already" if nodes[name].runs else "started" for name in names}
            return (await self._start(names, deadline_s)).with_words(words)

    async def stop_nodes(self, names: Collection[str], because: str, timeout_s: float) -> RequestOutcome:
        """Stop nodes in order. They stay stopped until somebody starts them."""
        async with self._one_at_a_time(timeout_s) as deadline_s:
            stopped = await self._stop(dict.fromkeys(names, because), (), deadline_s)
            return stopped.with_words(dict.fromkeys(names, "stopped"))

    async def restart_nodes(
        self, names: Collection[str], because: str, timeout_s: float, renewed: Collection[Process] = ()
    ) -> RequestOutcome:
        """Stop nodes in order, and start their next incarnations. Shards' processes and workers take turns."""
        async with self._one_at_a_time(timeout_s) as deadline_s:
            self._check_startable(names)
            self._renew(renewed)
            turns = turns_of(self, names, self._topology)
            held = {name for turn in turns.values() for name in turn}
            outcome = await self._restart([name for name in names if name not in held], because, deadline_s)
            if turns:
                outcome = outcome.and_then(await self._take_turns(turns, because, timeout_s))
            return outcome.with_words(dict.fromkeys(names, "restarted"))

    async def _restart(self, names: Collection[str], because: str, deadline_s: float) -> RequestOutcome:
        stopped = await self._stop(dict.fromkeys(names, because), names, deadline_s)
        return stopped.and_then(await self._start([name for name in names if name not in stopped.failed], deadline_s))

    async def _take_turns(self, turns: Turns, because: str, timeout_s: float) -> RequestOutcome:
        resizer = Resizer(lambda: self.book, lambda _node: {}, self.note, timeout_s, ())
        try:
            for process in list(turns):
                outcome = await resizer.step_aside(sharded(turns[process], self._topology))
                if not outcome.failed:
                    async with resizer.drained(balancers_of(self, turns[process]), drain_s(process, self._topology)):
                        deadline_s = asyncio.get_running_loop().time() + timeout_s
                        outcome = await self._restart(turns.pop(process), because, deadline_s)
                if outcome.failed:
                    return not_restarted(turns, outcome)
            return RequestOutcome()
        finally:
            await resizer.close()

    async def kill_nodes(self, names: Collection[str], because: str, timeout_s: float) -> RequestOutcome:
        """Kill the processes of nodes, and wait until they have ended. Their policies decide about restarts."""
        async with self._one_at_a_time(timeout_s) as deadline_s:
            homes = self._homes(names)
            running = [member for name, member in homes.items() if not member.is_without(name)]
            killed = {member: member.handle for member in running if member.handle is not None}
            words = {name: member.killed(name) for name, member in homes.items() if member in killed}
            outcome = RequestOutcome(failed={name: homes[name].not_killed(name) for name in names if name not in words})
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
    ) -> RequestOutcome:
        """Cause a fault in the processes of nodes for `for_s`, or with 0 until it is undone."""
        return await self._faults.begin(fault, self._homes(names), for_s, timeout_s, because)

    async def end_faults(
        self, names: Collection[str], only: str | None, timeout_s: float, because: str
    ) -> RequestOutcome:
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

    # --- changes of the topology
    def plan(self, wanted: Topology) -> list[NodeChange]:
        """Return the differences of another topology. Raises `UserError` for one that this run cannot become."""
        if self.custodian is None:
            check_moves(self._topology, wanted, [name for name, node in self.nodes.items() if node.keeps])
        check_hosts(self._topology, wanted)
        idle = {
            name: member.gone or node.because
            for member in self._members.values()
            for name, node in member.nodes.items()
            if not node.wanted or member.gone is not None or member.failure(name) is not None
        }
        return differences(self._topology, wanted, idle)

    async def preview(
        self, wanted: Topology, timeout_s: float, consent: Consent = NO_CONSENT
    ) -> tuple[list[NodeChange], list[str]]:
        """Return the changes that `change` would make, and notes about state. Raises what that would."""
        notes: list[str] = []
        async with Changing(self, wanted, consent, timeout_s, notes.append) as changing:
            step = await changing.prepare()
        return step.changes, [*step.state.notes, *notes]

    async def change(
        self,
        wanted: Topology,
        show: Callable[[list[NodeChange]], None],
        timeout_s: float,
        consent: Consent = NO_CONSENT,
        note: Callable[[str], None] = lambda _text: None,
    ) -> RequestOutcome:
        """Change to another topology: nodes are started, stopped and restarted as needed, all others go on.

        `show` is called with the changes before they are made, `note` with what happens to state. Raises `UserError`
        when there are no numbers left for its processes, and when state would be lost.
        """

        def noted(text: str) -> None:
            self.note(text)
            note(text)

        async with self._one_at_a_time(timeout_s), Changing(self, wanted, consent, timeout_s, noted) as changing:
            self._renumbered(wanted)
            step = await changing.prepare()
            show(step.changes)
            for text in step.state.notes:
                noted(text)
            outcome = await changing.carry_out(step)
            return outcome if step.changes else outcome.and_then(await self._await_starts(timeout_s))

    async def _await_starts(self, timeout_s: float) -> RequestOutcome:
        """Wait for the nodes that are being started: until they are ready, the run is not yet as its file says."""
        members = [each for each in self._members.values() if each.gone is None and not self._is_away(each)]
        names = [name for each in members for name, node in each.nodes.items() if node.runs and node.state == "created"]
        return await self._start(names, asyncio.get_running_loop().time() + timeout_s) if names else RequestOutcome()

    async def finish_launch(
        self, wanted: Topology, resizes: Mapping[str, Resize], forced: Collection[str], timeout_s: float
    ) -> RequestOutcome:
        """Tell kinds of the actors that come and go since the last run. Raises `UserError` if they refuse."""
        changing = Changing(self, wanted, NO_CONSENT, timeout_s, self.note, forced)
        async with self._one_at_a_time(timeout_s), changing:
            return await changing.carry_out(await changing.prepare(resizes))

    async def degraded(self) -> dict[str, str]:
        """Return the nodes that lack their state, each with the reason. They get `REPAIR_S` to repair themselves."""

        def found() -> dict[str, str]:
            return {name: node.degraded for name, node in self.nodes.items() if node.state == "ready" and node.degraded}

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(REPAIR_S):
                await self._until(lambda: not found())
        return found()

    async def adopt(self, plan: StatePlan) -> None:
        """Notify the durable nodes that run with an older or an empty state on purpose."""
        nodes = self.nodes
        meant = [nodes[name] for name in (*plan.adopts, *plan.discards) if name in nodes]
        if names := [node.instance.name for node in meant if node.instance.durable and node.state == "ready"]:
            resizer = Resizer(lambda: self.book, lambda _node: {}, self.note, 0, ())
            try:
                await resizer.adopt(names)
            finally:
                await resizer.close()

    def note(self, text: str) -> None:
        """Say what happens to the state of nodes."""
        self.say("state", LAUNCHER, "noted", text)

    def use(self, topology: Topology) -> None:
        """Use another topology from the start. Nothing runs yet."""
        self._install(self._renumbered(topology))

    async def take_step(self, step: ChangeStep, timeout_s: float, released: Collection[str] = ()) -> RequestOutcome:
        """Stop nodes, move their states, and start nodes, while this change has the turn. Raises `UserError`."""
        loop, wanted = asyncio.get_running_loop(), self._renumbered(step.topology)
        if step.stops and self.images.is_busy:
            raise UserError(f"the state of {wanted.name} is being saved; try again when that is done")
        deadline_s = loop.time() + timeout_s
        why = {"-": REMOVED, "~": CHANGED}
        reasons = {each.node: why[each.sign] for each in step.changes if each.sign in why}
        returning = {each.node for each in step.changes if each.sign == "~"}
        ran = [name for name, node in self.nodes.items() if name in reasons and node.runs]
        self.is_moving_state = bool(step.stops)
        try:
            stopped = await self._stop(reasons, returning, deadline_s)
            began_s = loop.time()
            await self._move_state(step, stopped, ran, timeout_s)
            deadline_s += loop.time() - began_s
        finally:
            self.is_moving_state = False
        self._install(wanted)
        if self.custodian is not None:
            self.custodian.use(wanted, released)
        coming = dict.fromkeys(each.node for each in step.changes if each.sign in "+~")
        started = await self._start([name for name in coming if name not in stopped.failed], deadline_s)
        await self.adopt(step.state)
        if self.custodian is not None:
            self.custodian.flush()
        return stopped.and_then(started)

    async def _move_state(
        self, step: ChangeStep, stopped: RequestOutcome, ran: Collection[str], timeout_s: float
    ) -> None:
        """Carry out the plan for the states. If that fails, start those nodes again whose state is where it was."""
        if self.custodian is None:
            return
        before = self.custodian.memory.copy().records
        try:
            for name in step.stops.keys() & stopped.failed.keys():
                raise UserError(f"{name}: {stopped.failed[name]}")
            await self.custodian.carry_out(step.state, step.topology)
        except UserError as problem:
            records = self.custodian.memory.records
            is_renaming = any(record.becomes for record in records.values())
            self._held_back |= {name for name in step.stops if is_renaming or records.get(name) != before.get(name)}
            again = [name for name in ran if name not in self._held_back and name not in stopped.failed]
            await self._start(again, asyncio.get_running_loop().time() + timeout_s)
            idle = ", ".join(name for name in ran if name in self._held_back)
            rest = f"{idle} stay stopped" if idle else "the nodes run as before"
            raise UserError(f"{problem}\n  no state is lost, and {rest}; call `up` again when that is fixed") from None
        self._held_back.clear()

    def _check_startable(self, names: Collection[str]) -> None:
        """Raise `UserError` if nodes would start without their state, or without a file that their new code needs."""
        for warning in shipping.check_hosts(self._topology, set(names)):
            self.say("hosts", LAUNCHER, "warning", warning)
        for name in self._held_back.intersection(names):
            raise UserError(f"the state of {name} is being moved; finish that with: {command_name()} up")

    def _renumbered(self, wanted: Topology) -> Topology:
        return renumbered(wanted, {name: member.process.number for name, member in self._members.items()})

    # --- the custodian's part in processes
    def _assignment(self, member: LaunchedProcess) -> Assignment:
        assignment = super()._assignment(member)
        return msgspec.structs.replace(assignment, expected=self._expected(member, assignment.instances))

    def _expected(self, member: LaunchedProcess, instances: Iterable[Instance]) -> dict[str, Expected]:
        """Return the states that a process has to find before it starts these nodes."""
        return {} if self.custodian is None else self.custodian.expected(member.process, instances, self._topology)

    def _on_report(self, member: LaunchedProcess, incarnation: int, report: ProcessReport) -> None:
        stamped = report.stamped if incarnation == member.incarnation else None
        if stamped is not None and stamped.setback:
            self.say("state", stamped.folder, stamped.setback, "it repairs itself from its peers")
        if self.custodian is not None and incarnation == member.incarnation:
            if stamped is not None:
                owner = member.nodes[stamped.folder].instance if stamped.folder in member.nodes else None
                self.custodian.stamped(stamped, member.process, owner, self._topology)
            elif report.state == "ready" and (node := member.nodes.get(report.node)) and node.instance.durable:
                self.custodian.keeps(node.instance, member.process, self._topology)
        super()._on_report(member, incarnation, report)

    # --- single nodes
    @contextlib.asynccontextmanager
    async def _one_at_a_time(self, timeout_s: float) -> AsyncIterator[float]:
        """Wait until no other change is in progress, and yield the deadline. Raises `Busy`."""
        deadline_s = asyncio.get_running_loop().time() + timeout_s
        try:
            async with asyncio.timeout_at(deadline_s):
                await self.prepared.wait()
                await self._turn.acquire()
        except TimeoutError:
            raise Busy(f"another change of {self._topology.name} is still in progress; try again") from None
        try:
            yield deadline_s
        finally:
            self._turn.release()

    async def _start(self, names: Iterable[str], deadline_s: float) -> RequestOutcome:
        """Start nodes that do not run, and wait until each is ready or has failed."""
        homes = self._homes(names)
        outcome = RequestOutcome()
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
            member.nodes[name].want()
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
            instance = member.nodes[name].instance
            member.handle.start_node(instance, self._expected(member, [instance]))

    async def _stop(self, reasons: Mapping[str, str], returning: Collection[str], deadline_s: float) -> RequestOutcome:
        """Stop nodes, each for its reason. For others, `returning` nodes have crashed, and so will come back."""
        homes = self._homes(reasons)
        running = [name for name, member in homes.items() if member.nodes[name].state != "stopped"]
        outcome = RequestOutcome()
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
        outcome.cut_short = self._cut_short(running)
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
            self._tell_to_stop(member, because)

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
