"""A run of a topology, with the operations that commands ask for.

`processes.py` starts, watches and stops whole processes. This file starts, stops, restarts and kills single nodes, and
changes the topology, one operation at a time. A node that is alone in its process starts and stops with the process. A
node that shares its process starts and stops inside the process, which goes on.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping

import msgspec

from zactor.deploys.rollout.changes import NodeChange, check_hosts, check_moves, differences, renumbered
from zactor.deploys.rollout.changing import ChangeStep, Changing
from zactor.deploys.rollout.group_turns import GroupTurns
from zactor.deploys.rollout.halts import Halts
from zactor.deploys.rollout.resizer import Resizer
from zactor.deploys.rollout.rolling import Turns, balancers_of, drain_s, not_restarted, sharded, turns_of
from zactor.errors import UserError
from zactor.launchers.backup.hold import ON_HOLD, note_hold
from zactor.launchers.local import Engine
from zactor.launchers.process_state import LaunchedProcess, RequestOutcome
from zactor.launchers.processes import LAUNCHER as LAUNCHER
from zactor.launchers.processes import Processes
from zactor.launchers.processes import StartFailed as StartFailed
from zactor.launchers.processes import Tell as Tell
from zactor.launchers.processes import file_stem as file_stem
from zactor.launchers.remote import shipping
from zactor.launchers.state.custodian import StateCustodian
from zactor.launchers.state.memory import NO_CONSENT, Consent, StatePlace
from zactor.launchers.state.plan import StatePlan
from zactor.live.book import Book
from zactor.live.faults import ProcessFault
from zactor.live.home.folders import Busy as Busy
from zactor.live.home.folders import Home, command_name
from zactor.live.process import Assignment, ProcessReport
from zactor.live.state.stamps import Expected
from zactor.supervision import Restarts
from zactor.topology.model import Instance, Process, Topology
from zactor.topology.resizes import Resize

REPAIR_S = 3.0
"""Seconds for degraded nodes to repair themselves before `Run.degraded` reports them."""

REMOVED = "removed from the topology"
CHANGED = "changed in the topology"


class Run(Processes):
    """A running topology. `tell` is called with each change of a node or a process.

    With a `custodian`, the run knows where the state of each node is, and notices a lost state.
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
        self.halts = Halts(home.run_folder(run))
        self.is_moving_state = False
        self.prepared = asyncio.Event()
        """Cleared while the launcher prepares the first start. Operations wait for this event."""
        self.prepared.set()
        self._held_back: set[str] = set()  # nodes whose state was moved by a change that then failed
        self._unrecovered: set[str] = set()  # nodes that their restart policy has started, and were not ready since
        self._ready_as: dict[str, Process] = {}  # the process of each node when a command last found the node ready
        self._unchanged: set[str] = set()  # nodes that a command has started with that process, and not ready since

    @property
    def book(self) -> Book:
        """The newest address book, which exists once the processes have started."""
        book: Book = self._files.newest["book.json"]
        return book

    @property
    def away(self) -> dict[str, str]:
        """The `StatePlace.key` of the state on each host that does not answer, with the reason."""
        hosts = self._topology.hosts
        return {
            StatePlace(name, hosts[name]).key: f"host {name} does not answer" for name in self._away if name in hosts
        }

    @property
    def down(self) -> set[str]:
        """The names of the nodes that are not ready."""
        return self.nodes.keys() - self.ready

    @property
    def excused(self) -> set[str]:
        """The nodes whose failure says nothing of a change: their host is away, or they could not start before it.

        A node that has failed without any change is excused only for a real change. A restart that is merely repeated
        would else end one replica after the other, if the cause is common to all.
        """
        homes = self._homes(self._unchanged)
        changed = {name for name, member in homes.items() if member.process != self._ready_as[name]}
        away = (each.nodes for each in self._members.values() if self._is_away(each))
        return self._unrecovered.union(changed, *away)

    async def start_nodes(
        self, names: Collection[str], timeout_s: float, renewed: Collection[Process] = (), code: str | None = None
    ) -> RequestOutcome:
        """Start stopped nodes, and wait until they are ready.

        A process that starts counts its restarts from 0, and gets the kept `code` if that is given.
        """
        async with self._one_at_a_time(timeout_s) as deadline_s:
            self._check_startable(names)
            self._renew(renewed, restarts=False)
            nodes = self.nodes
            words = {name: "runs already" if nodes[name].runs else "started" for name in names}
            return (await self._start(names, deadline_s, code)).and_then(self._refusal_of_held(names)).with_words(words)

    async def stop_nodes(self, names: Collection[str], because: str, timeout_s: float) -> RequestOutcome:
        """Stop nodes in order. The nodes stay stopped until a command starts them."""
        async with self._one_at_a_time(timeout_s) as deadline_s:
            stopped, _ = await self._stop(dict.fromkeys(names, because), (), deadline_s)
            later = "stops when its host answers again"
            homes = self._homes(names)
            return stopped.with_words({name: later if self._is_away(homes[name]) else "stopped" for name in names})

    async def restart_nodes(
        self,
        names: Collection[str],
        because: str,
        timeout_s: float,
        renewed: Collection[Process] = (),
        code: str | None = None,
    ) -> RequestOutcome:
        """Stop nodes in order, and start them again. Processes with shards, workers or peers restart one at a time.

        Each process gets the kept `code` only in its turn, so that after a failure the others still have the old code.
        """
        async with self._one_at_a_time(timeout_s) as deadline_s:
            self._check_startable(names)
            self._renew(renewed)
            down = self.down
            outcome = await self._restart_in_turns(names, because, timeout_s, deadline_s, code)
            outcome = outcome.and_then(self._refusal_of_held(names))
            return outcome.with_down_before(down).with_words(dict.fromkeys(names, "restarted"))

    async def _restart_in_turns(
        self, names: Collection[str], because: str, timeout_s: float, deadline_s: float, code: str | None = None
    ) -> RequestOutcome:
        async def take_turn(process: str) -> RequestOutcome:
            outcome = await resizer.step_aside(sharded(turns[process], self._topology))
            if outcome.failed:
                return outcome
            return await self._restart(turns.pop(process), because, _deadline_s(timeout_s), code)

        async with Resizer(lambda: self.book, note=self.note, patience_s=timeout_s) as resizer:
            groups = GroupTurns(resizer, self._topology, lambda: self.ready)
            turns = await groups.ordered(self.turns(names, self._topology))
            held = {name for turn in turns.values() for name in turn}
            together = [name for name in names if name not in held]
            down = self.down
            outcome = await self._restart(together, because, deadline_s, code)
            if causes := self.halts.judge(outcome.with_down_before(down), held, self.excused):
                return not_restarted(turns, outcome, causes[0])
            outcome = outcome.and_then(await self.take_turns(turns, resizer, groups, take_turn))
            return (await groups.await_peers(together)).and_then(outcome)

    def turns(self, names: Collection[str], wanted: Topology) -> Turns:
        """Return the processes of these nodes that restart into `wanted` one at a time, each with its nodes."""
        return turns_of(self._topology, self.ready, self._away, names, wanted)

    def _refusal_of_held(self, names: Collection[str]) -> RequestOutcome:
        return RequestOutcome(failed={name: ON_HOLD for name in self.held_nodes() if name in names})

    async def release_hold(self, timeout_s: float) -> RequestOutcome:
        """End the hold: start the held nodes, and restart each process with a durable node.

        The mark of the hold stays if such a process could not be restarted, so that the release can be repeated.
        """
        async with self._one_at_a_time(timeout_s) as deadline_s:
            nodes = self.nodes
            held = [name for name, node in nodes.items() if node.because == ON_HOLD and not node.wanted]
            durable = {name for name, node in nodes.items() if node.instance.has_durable_state}
            beside = [name for each in self._members.values() if durable & each.nodes.keys() for name in each.nodes]
            again = [name for name in beside if nodes[name].wanted or name in held]
            self._check_startable([*held, *again])
            self.is_on_hold = False
            # First the others, which would miss what the durable nodes publish.
            started = await self._start([name for name in held if name not in again], deadline_s)
            restarted = await self._restart_in_turns(again, "the hold ends", timeout_s, _deadline_s(timeout_s))
            if durable.isdisjoint(restarted.failed):
                note_hold(self._home, is_on=False)
                self.note("the hold has ended")
            words = dict.fromkeys(again, "restarted") | dict.fromkeys(held, "started")
            return started.and_then(restarted).with_words(words)

    async def _restart(
        self, names: Collection[str], because: str, deadline_s: float, code: str | None
    ) -> RequestOutcome:
        stopped, deadline_s = await self._stop(dict.fromkeys(names, because), names, deadline_s)
        coming = [name for name in names if name not in stopped.failed]
        return stopped.and_then(await self._start(coming, deadline_s, code))

    async def take_turns(
        self, turns: Turns, resizer: Resizer, groups: GroupTurns, take_turn: Callable[[str], Awaitable[RequestOutcome]]
    ) -> RequestOutcome:
        """Restart one process after the other by `take_turn`, and remove each from `turns`. Stop at a failure."""
        taken = RequestOutcome()
        restarted = [name for turn in turns.values() for name in turn]
        for process, names in list(turns.items()):
            outcome = await groups.release(names)
            if not outcome.failed:
                balancers = balancers_of(self._topology, self.ready, names)
                async with resizer.drained(balancers, drain_s(process, self._topology)):
                    outcome = await take_turn(process)
            if not outcome.failed:
                turns.pop(process, None)
                outcome = outcome.and_then(await groups.await_peers(names, insists=True))
            if outcome.failed:
                waiting = [name for turn in turns.values() for name in turn]
                self.halts.note(self.down & outcome.failed.keys(), [*outcome.failed, *waiting])
                return taken.and_then(not_restarted(turns, outcome, next(iter(outcome.failed))))
            taken = taken.and_then(outcome)
        return taken.and_then(await groups.await_peers(restarted))  # only peers with the same code compare digests

    async def use_code(self, codes: Mapping[str, str], timeout_s: float) -> RequestOutcome:
        """Give processes other kept code without a restart, when all earlier operations have ended."""
        async with self._one_at_a_time(timeout_s):
            for name in codes.keys() & self._members.keys():
                member = self._members[name]
                self._install_process(member, msgspec.structs.replace(member.process, code=codes[name]))
            self._note_processes()
            self.code.accept(self._topology)
            return RequestOutcome()

    async def kill_nodes(self, names: Collection[str], because: str, timeout_s: float) -> RequestOutcome:
        """Kill the processes of nodes, and wait for their end. The restart policies decide what follows."""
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
                away = "its host does not answer; the node will be killed when the host is back"
                for name in words:
                    outcome.failed[name] = (
                        away if self._is_away(homes[name]) else "it was killed, and has not ended yet"
                    )
            return outcome.with_words(words)

    async def begin_fault(
        self, fault: ProcessFault, names: Collection[str], for_s: float, timeout_s: float, because: str
    ) -> RequestOutcome:
        """Cause a fault in the processes of nodes for `for_s` seconds; with 0, until the fault is undone."""
        return await self._faults.begin(fault, self._homes(names), for_s, timeout_s, because)

    async def end_faults(
        self, names: Collection[str], only: str | None, timeout_s: float, because: str
    ) -> RequestOutcome:
        """Undo the faults in the processes of nodes: all faults, or `only` the faults of this kind."""
        return await self._faults.end(self._homes(names), only, timeout_s, because)

    def end_all_faults(self, because: str) -> None:
        """Undo all faults, and do not wait."""
        self._faults.end_all(self._members.values(), because)

    def faulty(self, only: str | None) -> list[str]:
        """Return the nodes whose processes have any fault, or with `only` a fault of this kind."""
        return [
            name
            for member in self._members.values()
            if any(only in (None, fault.do) for fault in member.faults.values())
            for name in member.nodes
        ]

    # --- changes of the topology
    def plan(self, wanted: Topology) -> list[NodeChange]:
        """Return the changes that lead to the topology `wanted`. Raises `UserError` if the run cannot make them."""
        if self.custodian is None:
            check_moves(self._topology, wanted, [name for name, node in self.nodes.items() if node.keeps])
        check_hosts(self._topology, wanted)
        idle = {}
        for member in self._members.values():
            for name, node in member.nodes.items():
                if not node.wanted or member.gone is not None or member.failure(name) is not None:
                    idle[name] = member.gone or node.because
        for name in self.held_nodes():
            idle.pop(name, None)
        return differences(self._topology, wanted, idle)

    async def preview(
        self, wanted: Topology, timeout_s: float, consent: Consent = NO_CONSENT
    ) -> tuple[list[NodeChange], list[str]]:
        """Return the changes that `change` would make, and the notes about state. Raises the errors of `change`."""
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
        """Change to another topology: start, stop and restart nodes as needed, while all other nodes go on.

        `show` gets the changes before they are made, and `note` gets what happens to state. Raises `UserError` when no
        process numbers are left, and when state would be lost.
        """

        def noted(text: str) -> None:
            self.note(text)
            note(text)

        async with self._one_at_a_time(timeout_s), Changing(self, wanted, consent, timeout_s, noted) as changing:
            self._renumbered(wanted)  # raises before anything is changed
            step = await changing.prepare()
            show(step.changes)
            for text in step.state.notes:
                noted(text)
            down = self.down
            outcome = await changing.carry_out(step)
            changed = {each.node for each in step.changes}
            if held := [name for name in self.held_nodes() if name in changed]:
                noted(f"not started yet: {', '.join(held)}, since {ON_HOLD}")
            if not step.changes:  # the run matches its file only when the nodes that are being started are ready
                starting = {name for name, node in self.nodes.items() if node.state == "created"}
                outcome = outcome.and_then(await self.await_starts(starting, timeout_s))
            for text in await self.test_paths():
                note(f"warning: {text}")  # the log has it already
            return outcome.with_down_before(down)

    async def await_starts(self, among: Collection[str], timeout_s: float) -> RequestOutcome:
        """Wait until those of these nodes that are being started are ready, or have failed."""
        members = [each for each in self._members.values() if each.gone is None and not self._is_away(each)]
        names = [name for each in members for name, node in each.nodes.items() if node.runs and name in among]
        return await self._start(names, _deadline_s(timeout_s)) if names else RequestOutcome()

    async def finish_launch(
        self, wanted: Topology, resizes: Mapping[str, Resize], forced: Collection[str], timeout_s: float
    ) -> RequestOutcome:
        """Finish a launch: have nodes take in new actors and let removed ones go, and then change to `wanted`.

        Raises `UserError` if a node refuses.
        """
        changing = Changing(self, wanted, NO_CONSENT, timeout_s, self.note, forced)
        async with self._one_at_a_time(timeout_s), changing:
            return await changing.carry_out(await changing.prepare(resizes))

    async def degraded(self) -> dict[str, str]:
        """Return the nodes that still lack their state after `REPAIR_S`, each with the reason."""

        def found() -> dict[str, str]:
            return {name: node.degraded for name, node in self.nodes.items() if node.state == "ready" and node.degraded}

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(REPAIR_S):
                await self._until(lambda: not found())
        return found()

    async def adopt(self, plan: StatePlan) -> None:
        """Tell the durable nodes of `plan` that their older or empty state is intended."""
        nodes = self.nodes
        meant = [nodes[name] for name in (*plan.adopts, *plan.discards) if name in nodes]
        if names := [node.instance.name for node in meant if node.instance.durable and node.state == "ready"]:
            async with Resizer(lambda: self.book, note=self.note) as resizer:
                await resizer.adopt(names)

    def note(self, text: str) -> None:
        """Print and log a note about the state of nodes."""
        self.say("state", LAUNCHER, "noted", text)

    def use(self, topology: Topology) -> None:
        """Replace the topology before any process has started."""
        self._install(self._renumbered(topology))

    async def take_step(self, step: ChangeStep, timeout_s: float, released: Collection[str] = ()) -> RequestOutcome:
        """Stop nodes, move their states, and start nodes. The caller holds the lock for changes. Raises `UserError`."""
        loop = asyncio.get_running_loop()
        wanted = self._renumbered(step.topology)
        if step.stops and self.images.is_busy:
            raise UserError(f"the state of {wanted.name} is being saved; try again when that is done")
        deadline_s = loop.time() + timeout_s
        why = {"-": REMOVED, "~": CHANGED}
        reasons = {each.node: why[each.sign] for each in step.changes if each.sign in why}
        returning = {each.node for each in step.changes if each.sign == "~"}
        ran = [name for name, node in self.nodes.items() if name in reasons and node.runs]
        self.is_moving_state = bool(step.stops)
        try:
            stopped, deadline_s = await self._stop(reasons, returning, deadline_s)
            began_s = loop.time()
            await self._move_state(step, stopped, ran, timeout_s)
            deadline_s += loop.time() - began_s  # the time for moving states is not taken from the start of the nodes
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
        """Carry out the state plan. On failure, restart the nodes whose state has not moved, and raise `UserError`."""
        if self.custodian is None:
            return
        before = self.custodian.memory.copy().records  # to tell after a failure which states have moved
        try:
            for name in step.stops.keys() & stopped.failed.keys():  # a node that has not stopped may still write
                raise UserError(f"{name}: {stopped.failed[name]}")
            await self.custodian.carry_out(step.state, step.topology)
        except UserError as problem:
            records = self.custodian.memory.records
            is_renaming = any(record.becomes for record in records.values())
            self._held_back |= {name for name in step.stops if is_renaming or records.get(name) != before.get(name)}
            again = [name for name in ran if name not in self._held_back and name not in stopped.failed]
            await self._start(again, _deadline_s(timeout_s))
            idle = ", ".join(name for name in ran if name in self._held_back)
            rest = f"these nodes stay stopped: {idle}" if idle else "the nodes run as before"
            raise UserError(
                f"{problem}\n  no state is lost, and {rest}. Fix the problem above, and run `zactor up` again"
            ) from None
        self._held_back.clear()

    def _check_startable(self, names: Collection[str]) -> None:
        """Raise `UserError` if a node's state is half moved, or its host would lack a file that its code needs."""
        for warning in shipping.check_hosts(self._topology, set(names)):
            self.say("hosts", LAUNCHER, "warning", warning)
        for name in self._held_back.intersection(names):
            raise UserError(
                f"cannot start {name} while its state is being moved; to finish the move, run: {command_name()} up"
            )

    def _renumbered(self, wanted: Topology) -> Topology:
        return renumbered(wanted, {name: member.process.number for name, member in self._members.items()})

    # --- the custodian's part in processes
    def _assignment(self, member: LaunchedProcess) -> Assignment:
        assignment = super()._assignment(member)
        return msgspec.structs.replace(assignment, expected=self._expected(member, assignment.instances))

    def _expected(self, member: LaunchedProcess, instances: Iterable[Instance]) -> dict[str, Expected]:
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
        if report.state == "ready" and incarnation == member.incarnation:
            self.halts.forget(report.node)
            self._unrecovered.discard(report.node)
            self._unchanged.discard(report.node)
        super()._on_report(member, incarnation, report)

    def _launch(self, member: LaunchedProcess) -> None:
        if member.proven:  # no command has asked for this start
            self._unrecovered.update(name for name, node in member.nodes.items() if node.wanted)
        super()._launch(member)

    # --- single nodes
    @contextlib.asynccontextmanager
    async def _one_at_a_time(self, timeout_s: float) -> AsyncIterator[float]:
        """Hold the lock for changes during the block, and yield the deadline. Raises `Busy` after `timeout_s`."""
        deadline_s = _deadline_s(timeout_s)
        try:
            async with asyncio.timeout_at(deadline_s):
                await self.prepared.wait()
                await self._turn.acquire()
        except TimeoutError:
            raise Busy(f"another change of {self._topology.name} is still in progress; try again") from None
        try:
            self._ready_as |= {name: member.process for name, member in self._homes(self.ready).items()}
            yield deadline_s
        finally:
            self._turn.release()

    async def _start(self, names: Iterable[str], deadline_s: float, code: str | None = None) -> RequestOutcome:
        """Start stopped nodes, and wait until each node is ready or has failed. Held nodes stay stopped."""
        held = set(self.held_nodes())
        if held:
            self._keep_hold()
        homes = self._homes(name for name in names if name not in held)
        outcome = RequestOutcome()
        try:
            async with asyncio.timeout_at(deadline_s):
                await self._until(
                    lambda: all(member.nodes[name].runs or member.can_start(name) for name, member in homes.items())
                )
                self._begin({name: member for name, member in homes.items() if not member.nodes[name].runs}, code)
                await self._until(lambda: all(member.has_come_up(name) for name, member in homes.items()))
        except TimeoutError:
            outcome.late = True
            fix = "if it needs more time, give a longer --timeout"
            outcome.failed = {name: f"not ready in time: {why}; {fix}" for name, why in self._missing(homes).items()}
        for name, member in homes.items():
            if (because := member.failure(name)) is not None:
                outcome.failed[name] = because
        self.code.accept(self._topology, self.processes_of(homes), self.processes_of(outcome.failed))
        return outcome

    def _begin(self, homes: Mapping[str, LaunchedProcess], code: str | None) -> None:
        """Start stopped nodes: together with their process, or inside a process that runs."""
        inside = {name: member for name, member in homes.items() if member.handle is not None}
        for name, member in homes.items():
            member.nodes[name].want()
        for member in dict.fromkeys(homes.values()):
            if member.handle is None:
                member.cancel_restart()
                member.restarts = Restarts()
                member.proven = False  # a failure of this start goes to the command, and is not retried
                if code is not None:
                    member.install(msgspec.structs.replace(member.process, code=code))
                self._launch(member)
        if code is not None:
            self._note_processes()
        for name, member in homes.items():
            if member.process.code and member.process == self._ready_as.get(name):  # code on the disk may have changed
                self._unchanged.add(name)
        for name, member in inside.items():
            member.nodes[name].begin()
        self._publish()  # before the nodes start, since they need their links
        for name, member in inside.items():
            assert member.handle is not None, "nothing has happened since it was looked at"
            instance = member.nodes[name].instance
            member.handle.start_node(instance, self._expected(member, [instance]))

    async def _stop(
        self, reasons: Mapping[str, str], returning: Collection[str], deadline_s: float
    ) -> tuple[RequestOutcome, float]:
        """Stop nodes, each for its reason. To other nodes a `returning` node looks crashed, since it will come back.

        The time in which nodes work off their mail does not count. So this also returns the later deadline.
        """
        began_s = asyncio.get_running_loop().time()

        def present_deadline_s() -> float:
            return deadline_s + max(self._drained_s - began_s, 0.0)

        def have_stopped() -> bool:
            if not limit.expired():
                limit.reschedule(present_deadline_s())
            return all(member.has_stopped(name) or self._is_away(member) for name, member in homes.items())

        homes = self._homes(reasons)
        members = {
            member: {name: reasons[name] for name in member.nodes if name in reasons}
            for member in dict.fromkeys(homes.values())
        }
        running = [name for name, member in homes.items() if member.nodes[name].state != "stopped"]
        outcome = RequestOutcome()
        try:
            async with asyncio.timeout_at(deadline_s) as limit:
                await self._until(lambda: all(each.launching is None or self._is_away(each) for each in members))
                for member in filter(self._is_away, members):
                    await self._give_up(member)
                for name, member in homes.items():
                    member.nodes[name].wanted = False  # for all nodes before `_end`, which looks at who still runs
                    member.nodes[name].because = reasons[name]
                for member, own in members.items():
                    self._end(member, own, returning)
                await self._until(have_stopped)
                for member, own in members.items():  # a host may have gone just before the command
                    if not all(map(member.has_stopped, own)):
                        await self._give_up(member)
                        self._end(member, own, returning)
        except TimeoutError:
            outcome.late = True
            late = {name: member for name, member in homes.items() if not member.has_stopped(name)}
            outcome.failed = dict.fromkeys(late, "not stopped in time: its process is busy or hangs")
            for member in late.values():
                member.returns = False  # no command waits any more to restart the process
        outcome.cut_short = self._cut_short(running)
        self._publish()
        return outcome, present_deadline_s()

    async def _give_up(self, member: LaunchedProcess) -> None:
        """Give up a process whose host does not answer. The process stops when the host is back."""
        await member.cancel_start()
        if member.handle is not None:
            member.handle.stop("it was stopped while its host did not answer")
        member.end(f"host {member.process.host} does not answer")

    def _end(self, member: LaunchedProcess, reasons: Mapping[str, str], returning: Collection[str]) -> None:
        """Stop some nodes inside their process, or stop the whole process if no other node runs there."""
        because = next(iter(reasons.values()))
        if member.handle is None:
            if not member.wanted():
                member.cancel_restart()
                member.gone = because
        elif any(node.runs for node in member.nodes.values()):
            for name in reasons:
                member.handle.stop_node(name, reasons[name])
        elif member.ending is None:
            member.ending = because
            member.returns = any(name in returning for name in reasons)
            self._stops.add(member, because)

    def _install(self, wanted: Topology) -> None:
        """Make `wanted` the run's topology: update the processes and the engine, and write `run.json`.

        Nothing is started or stopped. The caller has stopped the nodes that the topology lacks.
        """
        before = self._members
        self._members = {}
        for process in wanted.processes:
            member = before.pop(process.name, None) or LaunchedProcess(process)
            self._members[process.name] = member
            self._install_process(member, process)
        for name, member in before.items():  # a removed process stays known: its number and incarnations are used up
            self._members[name] = member
            member.install(Process(name, member.process.number, member.process.transport, ()))
            member.gone = REMOVED
        self._unrecovered &= self.nodes.keys()
        self._unchanged &= self.nodes.keys()
        self._topology = wanted
        self._engine.use(wanted)
        self._files.write("run.json", wanted)


def _deadline_s(timeout_s: float) -> float:
    return asyncio.get_running_loop().time() + timeout_s
