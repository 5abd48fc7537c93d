"""The processes of a run: they are started, watched, restarted by the policy, and stopped.

The launcher writes the book. A process binds its ports, reports its endpoint, and gets the book once all have bound.
Each later change is a new version, which is pushed to all and written to the run's folder for clients.

Processes on a host that is away have not crashed: they are left as they are, and starts on that host wait.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import secrets
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import Protocol

import msgspec

from zactor.clocks import hlc
from zactor.errors import UserError, ZactorError
from zactor.home.client_keys import Programs, kinds_of
from zactor.home.folders import Home
from zactor.home.runfiles import RunFiles
from zactor.kernel.actors.stopping import OWN_ENDS
from zactor.launchers.backup.coordinator import Images
from zactor.launchers.crash_reports import Reporter
from zactor.launchers.faults import RunFaults
from zactor.launchers.forkserver import MARKS_FILE, marks_of_environment
from zactor.launchers.local import HOST_LOST, Engine
from zactor.launchers.process_state import STOP_S as STOP_S
from zactor.launchers.process_state import STOPPED_FILE, LaunchedProcess, NodeState, RequestOutcome, how
from zactor.launchers.stops import Stops
from zactor.live.book import Book, BookEntry
from zactor.live.logs import Lines
from zactor.live.process import Assignment, ProcessReport
from zactor.live.stamps import Expected
from zactor.supervision import Restarts
from zactor.topology.following import followed_links
from zactor.topology.model import Instance, Process, Topology

STARTUP_S = 30.0
"""Seconds for every node to be ready, by default."""

HEARD_S = 2.0
"""Seconds for hosts to confirm a change that concerns all of them. A slower host still gets it later."""

FREE_SPACE_S = 1.0
"""Seconds between two checks of a full disk, for processes that failed too often because of it."""

SLOW_LOOK_S = 0.001
"""Seconds of a check of all nodes above which the launcher pauses before the next, to spend only a tenth on checks."""

ERROR_LENGTH_MAX = 200
"""Most characters of a node's last error in the book, which all processes get."""

LAUNCHER = "@launcher"
LOG = f"{LAUNCHER}.jsonl"
"""The launcher's own log, beside those of its processes."""


class StartFailed(ZactorError):
    """A process or node did not start. The text names it and the reason."""

    def explained(self, topology: str, logs: str) -> str:
        """Return a message of several lines for the user who launched the topology."""
        return "\n  ".join([f"{topology} did not come up", *str(self).splitlines(), f"logs: {logs}"])


class Tell(Protocol):
    """A function of a run that reports what happens to a node or a process."""

    def __call__(self, event: str, name: str, state: str, because: str) -> None: ...


class Processes:
    """The processes of a topology. `tell` is called with each change."""

    def __init__(self, topology: Topology, home: Home, run: str, engine: Engine, tell: Tell) -> None:
        self.id = run
        self._topology = topology
        self._home = home
        self._engine = engine
        self._receive = tell
        self._lines = Lines(home.run_folder(run) / LOG)
        self._files = RunFiles(home.run_folder(run), self._on_files, home.sockets, self._on_removed)
        self._reporter = Reporter(home.run_folder(run), self._on_unreported)
        self._version = 0
        self._changes_count = 0  # of `_publish_soon`, in this pass of the loop
        self._key = secrets.token_hex(16)
        self.first_version = 0
        """A number below the versions of this launcher's books, and above those of all earlier launchers."""
        self.curve = ""
        """The secret key of the topology, if it has hosts."""
        self.programs: Programs = {}
        """The clients with keys or tokens of their own."""
        self.killed: dict[str, str] = {}
        """The nodes that had to be killed when the topology went down, and why."""
        self._away: dict[str, str] = {}
        self._ready = False
        self._dead_letters: Counter[str] = Counter()  # of incarnations that have ended
        self._lost: Counter[str] = Counter()
        self._stopping = False
        self._changed = asyncio.Event()
        self._turn = asyncio.Lock()
        self._members = {process.name: LaunchedProcess(process) for process in topology.processes}
        self._rng = random.Random()  # noqa: S311 - jitter
        self._faults = RunFaults(self._until, self._tell, self.say)
        self._stops = Stops(self._until, self._is_away, self._kill)
        self.images = Images(home.state, lambda: self._members.values(), self._until, lambda: self._away)

    @property
    def topology(self) -> Topology:
        """The topology that runs, or should run."""
        return self._topology

    @property
    def nodes(self) -> dict[str, NodeState]:
        """The nodes, in the order of their processes."""
        return {name: node for member in self._members.values() for name, node in member.nodes.items()}

    # --- the whole
    async def start(self, startup_s: float = STARTUP_S) -> None:
        """Start all processes, and wait until every node is ready. Raises `StartFailed`; then call `stop`."""
        async with self._turn:
            self._files.write("run.json", self._topology)
            self._files.write(MARKS_FILE, marks_of_environment())
            for member in self._members.values():
                self._launch(member)
            try:
                async with asyncio.timeout(startup_s):
                    await self._until(lambda: self._broken() or all(each.endpoint for each in self._members.values()))
                    if not self._broken():
                        self._publish()
                    await self._until(lambda: self._broken() or self._are_ready())
            except TimeoutError:
                missing = "; ".join(self._missing(self.nodes).values())
                raise StartFailed(f"not ready after {startup_s:g} s: {missing}") from None
            if broken := self._broken():
                raise StartFailed("\n".join(f"{name}: {because}" for name, because in broken.items()))
            self._ready = True

    async def resume(self, book: Book, startup_s: float) -> None:
        """Take over the processes of another launcher. Those that run go on; those that have ended are started, unless
        they were finished.

        Hosts that do not answer are not waited for. Their processes keep their entries: others may still reach them.
        """
        self._key, self._ready = book.key, True
        self._dead_letters, self._lost = Counter(book.dead_letters), Counter(book.lost)
        for name, state in self.nodes.items():
            state.error = book.errors.get(name, "")
        for name, member in self._members.items():
            entry = book.processes.get(name)
            if entry is not None:
                member.incarnation, member.gone, member.proven = entry.incarnation, entry.gone, True
                member.found = entry if entry.endpoint else None
            for node in member.nodes.keys() & book.stopped.keys():
                member.nodes[node].wanted, member.nodes[node].because = False, book.stopped[node]
        async with self._turn:
            self._files.write("run.json", self._topology)
            self._files.write(MARKS_FILE, marks_of_environment())
            coming = [member for member in self._members.values() if member.gone is None and member.wanted()]
            for member in coming:
                self._launch(member)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(startup_s):
                    await self._until(lambda: all(each.endpoint or each.gone or self._is_away(each) for each in coming))
            self._publish()

    def _is_away(self, member: LaunchedProcess) -> bool:
        return member.process.host in self._away

    def look_at_hosts(self) -> None:
        """Note which hosts do not answer, and which do again."""
        before, self._away = self._away, self._engine.away()
        for host in self._away.keys() - before.keys():
            self.say("host", host, "away", self._away[host])
        for host in before.keys() - self._away.keys():
            if host in self._topology.hosts:  # else it was taken out of the file
                self.say("host", host, "back", "it answers again")
        if self._version and before.keys() != self._away.keys():
            self._publish()
        self._changed.set()

    async def use_programs(self, programs: Programs) -> None:
        """Allow these clients to join from now on, and no others. On return, all hosts that answer know of it."""
        self.programs = programs
        if self._version:  # else they are in the first book
            self._publish()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(HEARD_S):
                    await self._engine.heard()

    def _broken(self) -> dict[str, str]:
        """Return the processes and nodes that will not start any more, and why."""
        found = {}
        for name, member in self._members.items():
            if member.gone is not None:
                found[name] = member.gone
                continue
            stopped = (node for node, state in member.nodes.items() if state.state == "stopped")
            found |= {node: because for node in stopped if (because := member.failure(node)) is not None}
        return found

    async def ended(self) -> None:
        """Wait until no process is left and none will come back, neither by itself nor by a command."""
        await self._until(
            lambda: (
                all(member.gone is not None for member in self._members.values())
                and all(node.wanted for node in self.nodes.values())
            )
        )

    async def stop(self) -> None:
        """Stop all processes. Those that do not stop in time are killed."""
        self._stopping = True
        self._faults.end_all(self._members.values(), "the topology goes down")
        running = [name for name, node in self.nodes.items() if node.state != "stopped"]
        for member in self._members.values():
            await self._call_off(member)
        for member in self._members.values():
            self._tell_to_stop(member, "the topology goes down")
        await self._gone()
        await self._stops.close()
        outcome = RequestOutcome(cut_short=self._cut_short(running))
        self.killed = outcome.killed()
        for name, because in outcome.cut_short.items():
            self._tell("node", name, "stopped", because)
        if outcome.cut_short:
            self._files.write(STOPPED_FILE, outcome)
        await self._engine.end()
        if not self._engine.away():
            self._engine.close()
        await self._reporter.close()
        self._files.close()
        self._lines.close()

    def revive(self, hosts: Collection[str]) -> None:
        """Start the processes of these hosts that were given up, and count their failures from 0 again."""
        for member in self._members.values():
            if member.process.host in hosts and member.gone and member.wanted() and member.policy().when != "never":
                member.restarts = Restarts()
                self._launch(member)

    async def hand_over(self, because: str) -> None:
        """Leave all processes running, for another launcher that takes over."""
        self._stopping = True
        for member in self._members.values():
            await self._call_off(member)
        self.say("launcher", LAUNCHER, "replaced", because)
        self._engine.close()
        self._files.close()
        self._lines.close()

    def _tell_to_stop(self, member: LaunchedProcess, because: str) -> None:
        """Tell a process to stop when it is its turn, and kill it when the `stop_timeout` of its nodes is over."""
        self._stops.add(member, because)

    def _cut_short(self, names: Iterable[str]) -> dict[str, str]:
        """Return those of these nodes whose stop was cut short, and how."""
        nodes = self.nodes
        return {name: nodes[name].cut_short for name in names if nodes[name].cut_short}

    def _renew(self, renewed: Iterable[Process], *, restarts: bool = True) -> None:
        """Use the environments and secrets of these instances, which are about to start.

        Without `restarts`, those that run go on as they are.
        """
        for process in renewed:
            if (member := self._members.get(process.name)) is not None:
                going = () if restarts else {name for name, node in member.nodes.items() if node.runs}
                settings = {each.name: each.settings for each in process.instances if each.name not in going}
                instances = tuple(
                    msgspec.structs.replace(each, settings=settings.get(each.name, each.settings))
                    for each in member.process.instances
                )
                environment = process.environment if member.runs_only(settings) else member.process.environment
                member.install(msgspec.structs.replace(member.process, instances=instances, environment=environment))
        processes = tuple(self._members[each.name].process for each in self._topology.processes)
        if processes != self._topology.processes:
            self._topology = msgspec.structs.replace(self._topology, processes=processes)
            self._engine.use(self._topology)
            self._files.write("run.json", self._topology)

    async def _gone(self) -> None:
        await self._until(lambda: all(each.handle is None or self._is_away(each) for each in self._members.values()))

    def kill(self) -> None:
        """End all processes now."""
        for member in self._members.values():
            self._kill(member)

    def kill_unstarted(self) -> None:
        """End the processes in which no node has got through its start. They have no work to finish."""
        for member in self._members.values():
            if all(node.state == "created" for node in member.nodes.values()):
                self._kill(member)

    def _kill(self, member: LaunchedProcess) -> None:
        if member.handle is not None:
            self.say("process", member.process.name, "killed", "it did not stop in time")
            member.handle.kill()

    def kill_process(self, name: str) -> None:
        """Kill a process if it runs. Its policy decides about a restart."""
        if (handle := self._members[name].handle) is not None:
            handle.kill()

    def pids(self) -> dict[str, int | None]:
        """Return the process id of each running process."""
        return {name: None if each.handle is None else each.handle.pid for name, each in self._members.items()}

    def processes_of(self, names: Iterable[str]) -> list[str]:
        """Return the processes of these nodes, each once."""
        return [member.process.name for member in dict.fromkeys(self._homes(names).values())]

    def may_end(self, process: str) -> bool:
        """Return whether a process may fail once more, and its policy would still restart it."""
        member = self._members[process]
        return member.restarts.leaves_room(member.policy(), int(asyncio.get_running_loop().time() * 1e9), 1)

    # --- processes
    async def _until(self, condition: Callable[[], object]) -> None:
        while True:
            began_s = time.thread_time()
            if condition():
                return
            self._changed.clear()
            spent_s = time.thread_time() - began_s
            await self._changed.wait()  # before any pause, in which another waiter may clear the event
            if spent_s > SLOW_LOOK_S:  # many nodes: handle their reports in batches
                await asyncio.sleep(10 * spent_s)

    def _homes(self, names: Iterable[str]) -> dict[str, LaunchedProcess]:
        homes = {name: member for member in self._members.values() for name in member.nodes}
        return {name: homes[name] for name in names}

    def _are_ready(self) -> bool:
        return all(node.state == "ready" for member in self._members.values() for node in member.nodes.values())

    def _missing(self, names: Iterable[str]) -> dict[str, str]:
        """Return the named nodes that are not ready yet, and what each of them waits for."""
        missing = {}
        ready = {name for name, node in self.nodes.items() if node.state == "ready"}
        for name, member in self._homes(names).items():
            if name not in ready:
                node = member.nodes[name]
                targets = {each for targets in node.instance.links.values() for each in targets}
                links = sorted({each for target in targets for each in self._topology.behind(target)} - ready - {name})
                why = f"its links {', '.join(links)}" if links else "its on_start"
                missing[name] = f"{name} waits for {why} ({member.because or node.state})"
        return missing

    def _launch(self, member: LaunchedProcess) -> None:
        member.begin()
        member.launching = asyncio.get_running_loop().create_task(self._start_process(member))

    async def _start_process(self, member: LaunchedProcess) -> None:
        try:
            known = await self._engine.known(member.process.name)
            if known.incarnation:
                member.incarnation = max(member.incarnation, known.incarnation + 1)
                if known.runs:
                    member.incarnation = known.incarnation
            if not known.runs:
                member.found = None
            incarnation = member.incarnation
            self._files.restore()  # the process needs the folder for its log
            assignment = self._assignment(member)
            member.handle = await self._engine.start(
                assignment,
                Path(assignment.log).with_suffix(".out"),
                lambda report: self._on_report(member, incarnation, report),
                lambda code: self._on_exit(member, incarnation, code),
            )
            if member.inside() != assignment.faults:
                self._faults.renew(member, "something was changed while it was being started")
            self.images.renew(member, assignment.image)
        except (OSError, UserError) as problem:  # no memory, no handles, no Python; or too many sources for its host
            self._over(member, f"it cannot be started: {problem}", clean=False)
        finally:
            member.launching = None
            self._changed.set()

    def _assignment(self, member: LaunchedProcess) -> Assignment:
        """Return all that the next incarnation of a process has to know."""
        process, folder, stem = member.process, self._home.run_folder(self.id), file_stem(member.process.name)
        return Assignment(
            topology=self._topology.name,
            cluster=self._home.cluster(),
            run=self.id,
            process=process.name,
            number=process.number,
            incarnation=member.incarnation,
            transport=process.transport,
            socket=str(self._home.sockets / f"{process.number}.{member.incarnation}"),
            state=str(self._home.state),
            log=str(folder / f"{stem}.jsonl"),
            recording=str(folder / f"{stem}.{member.incarnation}.rec"),
            instances=member.wanted(),
            peer_timeout_ns=self._topology.peer_timeout_ns,
            key=self._key,
            curve=self.curve,
            faults=member.inside(),
            failed=member.failed,
            image=self.images.number,
            programs=dict(self.programs),
            environment=process.environment,
        )

    def _forget_timer(self, member: LaunchedProcess) -> None:
        if member.timer is not None:
            member.timer.cancel()
            member.timer = None

    async def _call_off(self, member: LaunchedProcess) -> None:
        """Cancel the start of a new incarnation."""
        self._forget_timer(member)
        if member.launching is not None:
            member.launching.cancel()
            await asyncio.wait((member.launching,))

    def _on_report(self, member: LaunchedProcess, incarnation: int, report: ProcessReport) -> None:
        if incarnation != member.incarnation:
            return
        if report.event == "bound":
            member.endpoint, member.found = report.endpoint, None
            if self._version:  # a restart: the others need its new address
                self._publish()
        elif report.event == "failed":
            member.because = report.because
        elif report.event == "faults":
            member.did = report.number
        elif report.event == "crash":
            self._report_crash()
        elif report.event == "losses":
            member.losses = report
        elif report.event == "image":
            self.images.hear(member, report)
        elif report.node in member.nodes:
            self._on_life(member, report)
        self._changed.set()

    def _on_life(self, member: LaunchedProcess, report: ProcessReport) -> None:
        before = member.nodes[report.node].state
        member.nodes[report.node].keeps = report.keeps
        was_degraded, member.nodes[report.node].degraded = member.nodes[report.node].degraded, report.degraded
        if before == report.state == "ready":  # it now has a state folder, or its health has changed
            if bool(report.degraded) != bool(was_degraded):
                state = "degraded" if report.degraded else "ready"
                self._tell("node", report.node, state, report.degraded or "it has its state again")
            return
        member.life(report.node, report.state, report.because)
        if report.state == "stopped":
            member.progress_s = asyncio.get_running_loop().time()
            if member.nodes[report.node].wanted and not self._stopping and report.because.startswith(OWN_ENDS):
                self._on_own_end(member, member.nodes[report.node])
        if not self._version or self._stopping or member.ending is not None:
            return
        if (before, report.state) != ("created", "ready"):
            # Not logged here: the process has logged more about it itself.
            self._tell("node", report.node, report.state, report.because)
        elif member.has_crashed:
            self._tell("node", report.node, "ready", "it is back")
        if report.state == "stopped" and member.at_rest():  # its process goes on without it
            self._publish_soon()

    def _on_own_end(self, member: LaunchedProcess, node: NodeState) -> None:
        """Decide about a node that has ended by itself, as the policy would about a process of its own."""
        restart = node.instance.restart
        if restart is None or restart.when != "always":
            node.is_finished = True
            return
        if not (self._ready and member.proven and member.at_rest()):  # the end of its process decides
            return
        loop = asyncio.get_running_loop()
        decision = node.restarts.decide(restart.supervision(), None, int(loop.time() * 1e9), self._rng)
        if decision.directive == "restart":
            node.is_returning = True
            loop.call_later(decision.delay_ns / 1e9, self._start_again, member, node)
        else:
            node.is_finished = True
            node.because = f"{node.because}; {decision.because}"
            self.say("node", node.instance.name, "gone", node.because)

    def _start_again(self, member: LaunchedProcess, node: NodeState) -> None:
        """Start a node inside its process, unless a command or the end of the process came first."""
        name = node.instance.name
        is_waiting = node.is_returning and node.wanted and member.nodes.get(name) is node and not self._stopping
        node.is_returning = False
        if is_waiting and member.handle is not None and member.can_start(name):
            node.state, node.because = "created", ""
            member.handle.start_node(node.instance, self._expected(member, [node.instance]))
            self._changed.set()

    def _expected(self, member: LaunchedProcess, instances: Iterable[Instance]) -> dict[str, Expected]:  # noqa: ARG002
        """Return the states that a process has to find before it starts these nodes. A `Run` knows them."""
        return {}

    def _publish_soon(self) -> None:
        """Publish a book now, and one more for all the further changes of this pass of the loop."""
        self._changes_count += 1
        if self._changes_count == 1:
            self._publish()
            asyncio.get_running_loop().call_soon(self._publish_rest)

    def _publish_rest(self) -> None:
        count, self._changes_count = self._changes_count, 0
        if count > 1 and not self._stopping:
            self._publish()

    def _on_exit(self, member: LaunchedProcess, incarnation: int, code: int) -> None:
        if incarnation == member.incarnation:
            self._dead_letters.update(member.losses.dead_letters)
            self._lost.update(member.losses.lost)
            member.losses = ProcessReport("losses")
        if incarnation != member.incarnation or member.handle is None:
            pass  # the start was given up
        elif code == HOST_LOST:
            self._lose(member)
        else:
            if code != 0 and (self._stopping or member.ending is not None):
                member.cut_off(code)
            self._over(member, f"{member.because} ({how(code)})" if member.because else how(code), clean=code == 0)
        self._changed.set()

    def _lose(self, member: LaunchedProcess) -> None:
        """Restart a process whose host was off. That is no failure, so it does not count as a restart."""
        name, because = member.process.name, f"host {member.process.host} was off, or had no launcher for too long"
        if any(host.pod for host in self._topology.hosts.values()):
            because = f"pod {member.process.host} has ended"
        ending = member.ending
        member.end(because)
        if self._stopping or ending is not None:
            member.gone = None if member.returns else ending
            return
        self.say("process", name, "restarting", because)
        self._launch(member)

    def _over(self, member: LaunchedProcess, because: str, *, clean: bool) -> None:
        """Handle the end of an incarnation. The command that ended it decides what follows, or else the policy."""
        name, ending = member.process.name, member.ending
        member.end(because)
        if self._stopping:
            return
        if ending is None:
            if not clean:
                member.crash(because)
            self._decide(member, because, clean=clean)
            if not clean:
                self._report_crash()
        elif not member.returns and any(node.is_returning and node.wanted for node in member.nodes.values()):
            self._launch(member)  # a command has stopped its other nodes while one waited for its restart
        else:
            member.gone = None if member.returns else ending
            self.say("process", name, "stopped", ending)
        if self._version:
            self._publish()

    def _decide(self, member: LaunchedProcess, because: str, *, clean: bool) -> None:
        loop, name = asyncio.get_running_loop(), member.process.name
        # A crash after the end of its last node leaves nothing to restart.
        error = None if clean or not member.wanted() else StartFailed(because)
        policy = member.policy_after_its_nodes() if error is None else member.policy()
        decision = member.restarts.decide(policy, error, int(loop.time() * 1e9), self._rng)
        # A process that never became ready is not retried, so that the user sees its error at once.
        starting = not (self._ready and member.proven)
        if decision.directive == "restart" and not starting:
            self.say("process", name, "restarting", because, delay_ns=decision.delay_ns)
            member.timer = loop.call_later(decision.delay_ns / 1e9, self._launch, member)
        elif decision.directive == "escalate" and not starting and not self._home.has_free_space():
            self.say("process", name, "waiting", f"{because}; {decision.because}, and the disk is full")
            self._wait_for_free_space(member)
        else:
            member.gone = because if starting else f"{because}; {decision.because}"
            self.say("process", name, "gone", member.gone)

    def _wait_for_free_space(self, member: LaunchedProcess) -> None:
        """Restart a process as soon as the disk has free space. Its failures are counted from 0 again."""
        if self._home.has_free_space():
            member.restarts = Restarts()
            self._launch(member)
        else:
            member.timer = asyncio.get_running_loop().call_later(FREE_SPACE_S, self._wait_for_free_space, member)

    def _publish(self) -> None:
        self._version += 1
        book = self._next_book()
        for member in self._members.values():
            if member.handle is not None:
                member.handle.push(book)
        self._files.write("book.json", book)

    def _next_book(self) -> Book:
        entries: dict[str, BookEntry] = {}
        nodes: dict[str, str] = {}
        stopped: dict[str, str] = {}
        for name, member in self._members.items():
            if not member.incarnation:
                continue  # a new process, which is about to be started
            pid = None if member.handle is None else member.handle.pid
            place = (member.endpoint, member.gone, pid, member.process.host)
            entries[name] = member.found or BookEntry(member.process.number, member.incarnation, *place)
            nodes |= dict.fromkeys(member.nodes, name)
            stopped |= member.stopped()
        return Book(
            self.first_version + self._version,
            self.id,
            nodes,
            entries,
            stopped,
            key=self._key,
            peer_timeout_ns=self._topology.peer_timeout_ns,
            curve=self.curve,
            away=self._away,
            programs=dict(self.programs),
            kinds=kinds_of(self._topology) if self.programs else {},
            errors={name: node.error[:ERROR_LENGTH_MAX] for name, node in self.nodes.items() if node.error},
            dead_letters=dict(self._dead_letters),
            lost=dict(self._lost),
            durable=tuple(name for name, node in self.nodes.items() if node.instance.durable),
            sharded={name: bool(node.keyed) for name, node in self._topology.nodes.items() if node.sharding},
            links=followed_links(self._topology),
            gateway_curve=(self.curve or self._home.curve()) if self.programs else "",
        )

    def _tell(self, event: str, name: str, state: str, because: str) -> None:
        """Report a change on the terminal. If that cannot be written, processes still get what they need."""
        with contextlib.suppress(OSError):  # the disk is full; the log says how many lines are missing
            self._receive(event, name, state, because)

    def _report_crash(self) -> None:
        topology, away, home = self._topology, self._engine.away(), self._home
        there = {name: host for name, host in topology.hosts.items() if name not in away}

        def fetch_files() -> None:
            from zactor.launchers.remote.fetch import fetch  # most launchers never need it

            fetch(msgspec.structs.replace(topology, hosts=there), home.folder.parent, home.run_folder(self.id))

        self._reporter.crashed(fetch_files if topology.hosts else None)

    def _on_unreported(self, because: str) -> None:
        head = {"level": "warning", "hlc": hlc.from_wall(time.time_ns()), "node": LAUNCHER, "process": LAUNCHER}
        self._lines.add(head | {"event": "report_unwritten", "because": because})

    def _on_removed(self) -> None:
        """Begin a new log in the folder of the run, which a user has removed."""
        removed, self._lines = self._lines, Lines(self._files.folder / LOG)
        removed.close()
        self.say(
            "files", LAUNCHER, "removed", "older logs are lost, and each process records nothing until it is restarted"
        )

    def _on_files(self, trouble: str) -> None:
        if trouble:
            self.say("files", LAUNCHER, "unwritten", f"{trouble}; clients find no process that was started since")
        else:
            self.say("files", LAUNCHER, "written", "there is free space again")

    def say(self, event: str, name: str, state: str, because: str, **fields: int) -> None:
        """Report a change on the terminal and in the log."""
        self._tell(event, name, state, because)
        head = {"level": "warning", "hlc": hlc.from_wall(time.time_ns()), "node": name, "process": LAUNCHER}
        self._lines.check_file()
        self._lines.add(head | {"event": f"{event}_{state}", "because": because} | fields)
        self._lines.flush()


def file_stem(process: str) -> str:
    """Return the stem of a process's file names: `store/0` gives `store.0`."""
    return process.replace("/", ".")
