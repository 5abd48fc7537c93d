"""The processes of a run: the launcher starts, watches, restarts and stops them.

The launcher writes the address book. Each process binds its ports and reports its endpoint, and gets the book when all
processes have bound. Each later change makes a new version of the book, which is pushed to all processes and written to
the run's folder for clients.

A process on a host that is away has not crashed. The launcher leaves such a process alone, and starts on that host
wait.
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

import msgspec

from zactor.account.files import account_file
from zactor.deploys.releases.running import RunningCode
from zactor.errors import UserError, ZactorError
from zactor.kernel.actors.stopping import OWN_ENDS
from zactor.kernel.actors.topology_stamp import TopologyStamp
from zactor.launchers.backup.coordinator import Images
from zactor.launchers.backup.hold import ON_HOLD, is_held, note_hold, stays_stopped
from zactor.launchers.crash_reports import Reporter
from zactor.launchers.faults import RunFaults
from zactor.launchers.forkserver import MARKS_FILE, marks_of_environment
from zactor.launchers.local import HOST_LOST, Engine
from zactor.launchers.process_state import (
    ABANDONED_FILE,
    DRAINING_FILE,
    STOPPED_FILE,
    LaunchedProcess,
    NodeState,
    RequestOutcome,
)
from zactor.launchers.run_log import LAUNCHER as LAUNCHER
from zactor.launchers.run_log import LOG as LOG
from zactor.launchers.run_log import RunLog
from zactor.launchers.run_log import Tell as Tell
from zactor.launchers.stops import Stops
from zactor.live.book import Book, BookEntry
from zactor.live.home.client_keys import Programs, kinds_of
from zactor.live.home.folders import Home
from zactor.live.home.runfiles import RunFiles
from zactor.live.net import addresses
from zactor.live.net.sockets import BESIDE
from zactor.live.process import Assignment, ProcessReport
from zactor.live.state.stamps import Expected
from zactor.supervision import Restarts
from zactor.system.exit_codes import exit_text
from zactor.topology.links import followed_links
from zactor.topology.model import Instance, Process, Topology

STARTUP_S = 30.0
"""Seconds for every node to be ready, by default."""

HEARD_S = 2.0
"""Seconds for hosts to confirm a change that concerns all hosts. A slower host still gets the change later."""

FREE_SPACE_S = 1.0
"""Seconds between two checks of a full disk, while a process waits for free space."""

SLOW_LOOK_S = 0.001
"""If a check of all nodes takes longer than this, the launcher pauses, so that checks take a tenth of its time."""

ERROR_LENGTH_MAX = 200
"""Most characters of a node's last error in the book, which all processes get."""


_LATE = "not ready after "


class StartFailed(ZactorError):
    """A process or node did not start. The error message says which one, and why."""

    def explained(self, topology: str, logs: str) -> str:
        """Return a multi-line error message that says why `topology` did not start, and names its `logs`."""
        lines = [f"{topology} did not come up", *str(self).splitlines()]
        if str(self).startswith(_LATE):
            lines.append("if the start needs more time, give `up` a longer --timeout, or `launch` a longer timeout_s")
        return "\n  ".join([*lines, f"logs: {logs}"])


class Processes:
    """Starts, watches and stops the processes of a run, and publishes their address book. `tell` gets each change."""

    def __init__(self, topology: Topology, home: Home, run: str, engine: Engine, tell: Tell) -> None:
        self.id = run
        self._topology = topology
        self._home = home
        self._engine = engine
        folder = home.run_folder(run)
        self._log = RunLog(folder, tell)
        self._files = RunFiles(folder, self._log.on_files_trouble, home.sockets, self._log.on_folder_removed)
        self._reporter = Reporter(folder, self._log.on_report_trouble)
        self._version = 0  # books published so far
        self._changes_count = 0  # calls of `_publish_soon` in this pass of the loop
        self._key = secrets.token_hex(16)
        self._stamp = TopologyStamp(series=1 + secrets.randbits(48))
        self._stamped = followed_links(topology)  # the links that `_stamp` stands for
        self.is_on_hold = is_held(home)
        self.has_metrics = topology.metrics is not None
        self.keeps_accounts = False  # whether each process writes its troubles to a file, for `zactor chaos`
        self.first_version = 0
        """This launcher's books have higher versions than this number, and the books of earlier launchers lower ones.
        """
        self.curve = ""
        """The secret key of the topology, if it has hosts."""
        self.programs: Programs = {}
        """The clients that have their own keys or tokens."""
        self.has_lost_work = False
        """Whether a node gave up work when the topology went down."""
        self._draining: dict[str, int] = {}  # the messages that are left, by stopping node
        self._drained_s = 0.0  # when a stopping node last got more time
        self._away: dict[str, str] = {}
        self._unreached: tuple[str, ...] = ()
        self._dead_letters: Counter[str] = Counter()  # of incarnations that have ended
        self._lost: Counter[str] = Counter()
        self._stopping = False
        self._changed = asyncio.Event()
        self._turn = asyncio.Lock()  # one operation at a time: the start, or a command of `Run`
        self._members = {process.name: LaunchedProcess(process) for process in topology.processes}
        self._is_up = False  # nothing is restarted until the first start of the run has succeeded
        self._rng = random.Random()  # noqa: S311 - jitter
        self._faults = RunFaults(self._until, self._log.tell, self._log.say)
        self._stops = Stops(self._until, self._is_away, self._kill)
        self.code = RunningCode(home, self.warn_of_code)
        self.images = Images(home.state, lambda: self._members.values(), self._until, lambda: self._away)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        for name, member in self._members.items():
            assert member.process.name == name, "a process is listed under its name"
            assert self._is_up or member.timer is None, "nothing is restarted before the first start has succeeded"
        reached = [member for member in self._members.values() if not self._is_away(member)]
        ready = [name for member in reached for name, node in member.nodes.items() if node.state == "ready"]
        assert len(ready) == len(set(ready)), "no node is ready in two processes"
        assert self._version or not self._changes_count, "the first change of a pass is published at once"
        assert self._stopping or not self.has_lost_work, "only the stop of the run notes lost work"

    @property
    def topology(self) -> Topology:
        """The topology that runs, or should run."""
        return self._topology

    @property
    def nodes(self) -> dict[str, NodeState]:
        """The nodes, in the order of their processes."""
        return {name: node for member in self._members.values() for name, node in member.nodes.items()}

    @property
    def ready(self) -> set[str]:
        """The names of the nodes that are ready."""
        return {name for name, node in self.nodes.items() if node.state == "ready"}

    # --- the whole run
    async def start(self, startup_s: float = STARTUP_S) -> None:
        """Start all processes, and wait until every node is ready. Raises `StartFailed`; then call `stop`."""
        async with self._turn:
            self._open_run()
            coming = [member for member in self._members.values() if member.gone is None]
            for member in coming:
                self._launch(member)
            try:
                async with asyncio.timeout(startup_s):
                    await self._until(lambda: self._broken() or all(each.endpoint for each in coming))
                    if not self._broken():
                        self._publish()
                    await self._until(lambda: self._broken() or self._are_ready())
            except TimeoutError:
                missing = "; ".join(self._missing(name for name, node in self.nodes.items() if node.wanted).values())
                raise StartFailed(f"{_LATE}{startup_s:g} s: {missing}") from None
            if broken := self._broken():
                raise StartFailed("\n".join(f"{name}: {because}" for name, because in broken.items()))
            self._is_up = True

    async def resume(self, book: Book, startup_s: float) -> None:
        """Take over the processes of another launcher, and start each process that has ended but is not finished.

        The launcher does not wait for a host that is away. The processes of that host keep their entries in the book,
        since other hosts may still reach them.
        """
        self._key = book.key  # the processes that still run have this key
        if book.stamp.series:
            self._stamp = book.stamp
            self._stamped = book.links
        if book.version:  # the last launcher may have run on another computer
            self.is_on_hold = book.is_on_hold
            note_hold(self._home, is_on=book.is_on_hold)
        self._is_up = True
        self._dead_letters = Counter(book.dead_letters)
        self._lost = Counter(book.lost)
        for name, state in self.nodes.items():
            state.error = book.errors.get(name, "")
        for name, member in self._members.items():
            entry = book.processes.get(name)
            if entry is not None:
                member.incarnation = entry.incarnation
                member.gone = entry.gone
                member.proven = True
                member.found = entry if entry.endpoint else None
            for node in member.nodes.keys() & book.stopped.keys():
                member.nodes[node].wanted = False
                member.nodes[node].because = book.stopped[node]
        async with self._turn:
            self._open_run()
            coming = [member for member in self._members.values() if member.gone is None and member.wanted()]
            for member in coming:
                self._launch(member)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(startup_s):
                    await self._until(lambda: all(each.endpoint or each.gone or self._is_away(each) for each in coming))
            self._publish()

    def _open_run(self) -> None:
        self._files.write("run.json", self._topology)
        self._files.write(MARKS_FILE, marks_of_environment())
        self._keep_hold()

    def held_nodes(self) -> list[str]:
        """Return the nodes that may not run, because the topology is held."""
        nodes = self.nodes.items() if self.is_on_hold else ()
        return [name for name, node in nodes if stays_stopped(self._topology, node.instance)]

    def _keep_hold(self) -> None:
        """Mark the held nodes as stopped by a command, and the processes without other nodes as gone."""
        for name, member in self._homes(self.held_nodes()).items():
            member.nodes[name].wanted = False
            member.nodes[name].because = ON_HOLD
            if member.handle is None and member.launching is None and not member.wanted():
                member.incarnation = member.incarnation or 1  # so that the book lists its nodes
                member.gone = ON_HOLD

    def _is_away(self, member: LaunchedProcess) -> bool:
        return member.process.host in self._away

    def look_at_hosts(self) -> None:
        """Report the hosts that have gone away or come back, and publish that and the failed paths in a new book."""
        before = self._away
        unreached = self._unreached
        self._unreached = self._engine.unreached()
        self._away = self._engine.away()
        for host, because in self._away.items() - before.items():
            self.say("host", host, "away", because)
        for host in before.keys() - self._away.keys():
            if host in self._topology.hosts:  # else the host was removed from the topology
                self.say("host", host, "back", "it answers again")
        if self._version and (before != self._away or unreached != self._unreached):
            self._publish()
        self._changed.set()

    async def test_paths(self) -> list[str]:
        """Return a sentence for each computer that cannot reach the ports of a host, once that has been tested."""
        return await self._engine.test_paths()

    async def use_programs(self, programs: Programs) -> None:
        """Admit only these client keys from now on. Wait up to `HEARD_S` until the hosts know the new list."""
        self.programs = programs
        if self._version:  # else the clients are in the first book
            self._publish()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(HEARD_S):
                    await self._engine.heard()

    def _broken(self) -> dict[str, str]:
        """Return the processes and nodes that will not start any more, and why."""
        found = {}
        for name, member in self._members.items():
            if member.gone not in (None, ON_HOLD):
                found[name] = member.gone
                continue
            for node, state in member.nodes.items():
                if state.state == "stopped" and state.wanted and (because := member.failure(node)) is not None:
                    found[node] = because
        return found

    async def ended(self) -> None:
        """Wait until no process is left, and neither a policy nor a command is expected to start one again."""
        await self._until(self._has_ended)

    def _has_ended(self) -> bool:
        are_gone = all(member.gone is not None for member in self._members.values())
        return are_gone and all(node.wanted for node in self.nodes.values())

    async def stop(self) -> None:
        """Stop all processes in order, kill those that are late, and close the run's files."""
        self._stopping = True
        self._faults.end_all(self._members.values(), "the topology goes down")
        running = [name for name, node in self.nodes.items() if node.state != "stopped"]
        for member in self._members.values():
            await member.cancel_start()
        for member in self._members.values():
            self._stops.add(member, "the topology goes down")
        await self._gone()
        await self._stops.close()
        outcome = RequestOutcome(cut_short=self._cut_short(running))
        self.has_lost_work = bool(outcome.given_up())
        for name, because in outcome.cut_short.items():
            self._log.tell("node", name, "stopped", because)
        if outcome.cut_short:
            self._files.write(STOPPED_FILE, outcome)
        await self._engine.end()
        if away := self._engine.away():
            self._files.write(ABANDONED_FILE, away)
        else:
            self._engine.close()
        await self._reporter.close()
        self._files.close()
        self._log.close()

    def revive(self, hosts: Collection[str]) -> None:
        """Start the given-up processes of these hosts again, and count their failures from 0."""
        for member in self._members.values():
            if member.process.host in hosts and member.gone and member.wanted() and member.policy().when != "never":
                member.restarts = Restarts()
                self._launch(member)

    async def hand_over(self, because: str) -> None:
        """Leave all processes running, for another launcher that takes over."""
        self._stopping = True
        for member in self._members.values():
            await member.cancel_start()
        self.say("launcher", LAUNCHER, "replaced", because)
        self._engine.close()
        self._files.close()
        self._log.close()

    def _cut_short(self, names: Iterable[str]) -> dict[str, str]:
        """Return the named nodes whose stop was cut short, each with the reason."""
        nodes = self.nodes
        return {name: nodes[name].cut_short for name in names if nodes[name].cut_short}

    def _renew(self, renewed: Iterable[Process], *, restarts: bool = True) -> None:
        """Take the new environments and secret settings of `renewed`, whose instances are about to start.

        Without `restarts`, an instance that already runs keeps its old values.
        """
        for process in renewed:
            if (member := self._members.get(process.name)) is not None:
                going = () if restarts else {name for name, node in member.nodes.items() if node.runs}
                given = {each.name: each for each in process.instances if each.name not in going}
                instances = tuple(_renewed(each, given.get(each.name, each)) for each in member.process.instances)
                environment = process.environment if member.runs_only(given) else member.process.environment
                changes = {"instances": instances, "environment": environment, "taken": process.taken}
                member.install(msgspec.structs.replace(member.process, **changes))
        self._note_processes()

    def _install_process(self, member: LaunchedProcess, process: Process) -> None:
        """Give a process a new definition. If it goes on with other code, that counts for its later imports."""
        has_other_code = (process.code or "") != (member.process.code or "")
        member.install(process)
        if has_other_code and member.handle is not None and member.ending is None:
            member.handle.use_code(self.code.place_for(process))

    def _note_processes(self) -> None:
        """Put the present definitions of the processes into the topology, and write `run.json` if any has changed."""
        processes = tuple(self._members[each.name].process for each in self._topology.processes)
        if processes != self._topology.processes:
            self._topology = msgspec.structs.replace(self._topology, processes=processes)
            self._engine.use(self._topology)
            self._files.write("run.json", self._topology)

    async def _gone(self) -> None:
        await self._until(lambda: all(each.handle is None or self._is_away(each) for each in self._members.values()))

    def hurry(self) -> None:
        """Keep each stop within its `stop_timeout` from now on, as a signal asks."""
        self._stops.hurry("the topology goes down")

    def kill(self) -> None:
        """Kill all processes at once, as a second Ctrl-C asks."""
        for member in self._members.values():
            member.is_killed_early = member.handle is not None
            self._kill(member)

    def kill_unstarted(self) -> None:
        """Kill the processes in which no node has finished starting, since such a process has no work to finish."""
        for member in self._members.values():
            if all(node.state == "created" for node in member.nodes.values()):
                self._kill(member)

    def _kill(self, member: LaunchedProcess) -> None:
        if member.handle is not None:
            because = "a second signal has asked for that" if member.is_killed_early else "it did not stop in time"
            self.say("process", member.process.name, "killed", because)
            member.handle.kill()

    def kill_process(self, name: str) -> None:
        """Kill a process if it runs. The restart policy decides what follows."""
        if (handle := self._members[name].handle) is not None:
            handle.kill()

    def given_up(self) -> dict[str, str]:
        """Return the nodes whose process will not be started again, each with the reason."""
        return {name: each.gone for each in self._members.values() if each.gone is not None for name in each.nodes}

    def pids(self) -> dict[str, int | None]:
        """Return the process id of each process by name; None for a process that does not run."""
        return {name: None if each.handle is None else each.handle.pid for name, each in self._members.items()}

    def processes_of(self, names: Iterable[str]) -> list[str]:
        """Return the names of the processes of these nodes, each once."""
        return [member.process.name for member in dict.fromkeys(self._homes(names).values())]

    def may_end(self, process: str) -> bool:
        """Return whether the policy would still restart a process after one more failure."""
        member = self._members[process]
        return member.restarts.leaves_room(member.policy(), int(asyncio.get_running_loop().time() * 1e9), 1)

    def say(self, event: str, name: str, state: str, because: str, **fields: int) -> None:
        """Report a change on the terminal and in the launcher's log."""
        self._log.say(event, name, state, because, **fields)

    def warn_of_code(self, text: str) -> None:
        """Print and log a warning about kept code or releases."""
        self.say("code", LAUNCHER, "warning", text)

    # --- single processes
    async def _until(self, condition: Callable[[], object]) -> None:
        """Wait until a condition holds. The condition is checked again after each change of a process or node."""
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
        nodes = (node for member in self._members.values() for node in member.nodes.values())
        return all(node.state == "ready" or not node.wanted for node in nodes)

    def _missing(self, names: Iterable[str]) -> dict[str, str]:
        """Return the named nodes that are not ready yet, each with a text that says what the node waits for."""
        missing = {}
        ready = self.ready
        for name, member in self._homes(names).items():
            if name not in ready:
                node = member.nodes[name]
                linked = {each for target in node.instance.targets for each in self._topology.behind(target)}
                links = sorted(linked - ready - {name})
                why = f"its links {', '.join(links)}" if links else "its on_start"
                if self._is_away(member):
                    why = f"host {member.process.host}, which does not answer"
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
                if known.runs:  # the engine then adopts the process that runs, and starts none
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
            # A command may have changed the code, the faults or the snapshot while `start` waited.
            if (member.process.code or "") != (assignment.code.id if assignment.code else ""):
                member.handle.use_code(self.code.place_for(member.process))
            if member.inside() != assignment.faults:
                self._faults.renew(member, "something was changed while it was being started")
            self.images.renew(member, assignment.image)
        except (OSError, UserError) as problem:  # no memory, no handles, no Python; or too many sources for its host
            self._over(member, f"it cannot be started: {problem}", clean=False)
        finally:
            member.launching = None
            self._changed.set()

    def _assignment(self, member: LaunchedProcess) -> Assignment:
        """Return the `Assignment` for the next incarnation of a process: its nodes, paths and keys."""
        process = member.process
        folder = self._home.run_folder(self.id)
        stem = file_stem(process.name)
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
            account=str(account_file(folder, stem, member.incarnation)) if self.keeps_accounts else "",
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
            is_on_hold=self.is_on_hold,
            code=self.code.place_for(process) if process.code else None,
            import_path=process.import_path,
        )

    def _on_report(self, member: LaunchedProcess, incarnation: int, report: ProcessReport) -> None:
        if incarnation != member.incarnation:
            return
        if report.event == "bound":
            member.endpoint = report.endpoint
            member.found = None
            if self._version:  # a restart: the other processes need the new address
                self._publish()
        elif report.event == "failed":
            member.because = report.because
        elif report.event == "faults":
            member.did = report.number
        elif report.event == "crash":
            self._report_crash()
        elif report.event == "repeat":
            member.restarts.note_repeated_task(int(asyncio.get_running_loop().time() * 1e9))
        elif report.event == "losses":
            member.losses = report
        elif report.event == "image":
            self.images.hear(member, report)
        elif report.event == "draining":
            self._on_draining(member, report.node, report.number)
        elif report.node in member.nodes:
            self._on_life(member, report)
        self._changed.set()

    def _on_draining(self, member: LaunchedProcess, node: str, left: int) -> None:
        """Give a stop more time, and note its progress for the command that waits."""
        self._drained_s = asyncio.get_running_loop().time()
        member.progress_s = self._drained_s
        self._draining[node] = left
        self._files.write(DRAINING_FILE, self._draining)

    def _on_life(self, member: LaunchedProcess, report: ProcessReport) -> None:
        node = member.nodes[report.node]
        before = node.state
        was_degraded = bool(node.degraded)
        node.keeps = report.keeps
        node.degraded = report.degraded
        if before == report.state == "ready":  # the node now has a state folder, or its health has changed
            if bool(report.degraded) != was_degraded:
                state = "degraded" if report.degraded else "ready"
                self._log.tell("node", report.node, state, report.degraded or "it has its state again")
            return
        member.life(report.node, report.state, report.because)
        if report.state == "stopped":
            member.progress_s = asyncio.get_running_loop().time()
            if node.wanted and not self._stopping and report.because.startswith(OWN_ENDS):
                self._on_node_end(member, node)
        if not self._version or self._stopping or member.ending is not None:
            return
        if (before, report.state) != ("created", "ready"):
            # Only printed: the process has already logged the change in more detail.
            self._log.tell("node", report.node, report.state, report.because)
        elif member.has_crashed:
            self._log.tell("node", report.node, "ready", "it is back")
        if report.state == "stopped" and member.at_rest():  # the process goes on without the node
            self._publish_soon()

    def _start_again(self, member: LaunchedProcess, node: NodeState) -> None:
        """Start a node inside its process, unless a command or the end of the process came first."""
        name = node.instance.name
        is_waiting = node.is_returning and node.wanted and member.nodes.get(name) is node and not self._stopping
        node.is_returning = False
        if is_waiting and member.handle is not None and member.can_start(name):
            node.begin()
            member.handle.start_node(node.instance, self._expected(member, [node.instance]))
            self._changed.set()

    def _expected(self, member: LaunchedProcess, instances: Iterable[Instance]) -> dict[str, Expected]:  # noqa: ARG002
        """Return the state folders and stamps that these nodes need on disk. Empty here; `Run` overrides this."""
        return {}

    def _publish_soon(self) -> None:
        """Publish an address book now, and one more for all the further changes of this pass of the loop."""
        self._changes_count += 1
        if self._changes_count == 1:
            self._publish()
            asyncio.get_running_loop().call_soon(self._publish_rest)

    def _publish_rest(self) -> None:
        count = self._changes_count
        self._changes_count = 0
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
            self._over(member, exit_text(code, member.because or ""), clean=code == 0)
        self._changed.set()

    def _lose(self, member: LaunchedProcess) -> None:
        """Restart a process whose host was off, unless it was told to stop. The policy does not count this restart."""
        name = member.process.name
        because = f"host {member.process.host} was off, or had no launcher for too long"
        if self._topology.has_pods:
            because = f"pod {member.process.host} has ended"
        ending = member.ending  # `end` clears it
        member.end(because)
        if self._stopping or ending is not None:
            member.gone = None if member.returns else ending
            return
        self.say("process", name, "restarting", because)
        self._launch(member)

    def _over(self, member: LaunchedProcess, because: str, *, clean: bool) -> None:
        """Handle the end of an incarnation. The command that ended it decides what follows, or else the policy."""
        ending = member.ending  # `end` clears it
        member.end(because)
        if self._stopping:
            return
        if ending is None:
            if not clean:
                member.crash(because)
            # A crash after the end of the last node leaves nothing to restart.
            error = None if clean or not member.wanted() else StartFailed(because)
            self._apply_policy(member, because, error)
            if not clean:
                self._report_crash()
        elif not member.returns and any(node.is_returning and node.wanted for node in member.nodes.values()):
            self._launch(member)  # a command stopped the other nodes while one node waited for its restart
        else:
            member.gone = None if member.returns else ending
            self.say("process", member.process.name, "stopped", ending)
        if self._version:
            self._publish()

    def _apply_policy(self, member: LaunchedProcess, because: str, error: Exception | None) -> None:
        """Schedule the restart of an ended process by its policy, or give the process up.

        `error` is None if the end was no failure. Two rules override the policy. A process that never became ready
        is not retried, so that the user sees the error at once. On a full disk, a process that would be given up waits
        for free space.
        """
        loop = asyncio.get_running_loop()
        name = member.process.name
        policy = member.policy_after_its_nodes() if error is None else member.policy()
        decision = member.restarts.decide(policy, error, int(loop.time() * 1e9), self._rng)
        was_ready = self._is_up and member.proven
        if decision.directive == "restart" and was_ready:
            self.say("process", name, "restarting", because, delay_ns=decision.delay_ns)
            member.timer = loop.call_later(decision.delay_ns / 1e9, self._launch, member)
        elif decision.directive == "escalate" and was_ready and not self._home.has_free_space():
            self.say("process", name, "waiting", f"{because}; {decision.because}, and the disk is full")
            self._wait_for_free_space(member)
        else:
            member.gone = f"{because}; {decision.because}" if was_ready else because
            self.say("process", name, "gone", member.gone)

    def _on_node_end(self, member: LaunchedProcess, node: NodeState) -> None:
        """Schedule the restart of a node that has ended by itself, if it has `when: always`; else mark it finished."""
        restart = node.instance.restart
        if restart is None or restart.when != "always":
            node.is_finished = True
            return
        if not (self._is_up and member.proven and member.at_rest()):  # the end of the process decides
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

    def _wait_for_free_space(self, member: LaunchedProcess) -> None:
        """Restart a process as soon as the disk has free space, and count its failures from 0 again."""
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
        self._engine.use_book(book)

    def _entry_of(self, member: LaunchedProcess) -> BookEntry:
        """Return a process's entry for the book. A process behind NAT has bound another address than others reach."""
        process = member.process
        pid = None if member.handle is None else member.handle.pid
        entry = BookEntry(process.number, member.incarnation, member.endpoint, member.gone, pid, process.host)
        host = self._topology.hosts.get(process.host)
        if host is None or not host.listen or member.endpoint is None:
            return entry
        ports = (addresses.split(each)[1] for each in member.endpoint.split(BESIDE))
        outside = BESIDE.join(addresses.join(host.address, port) for port in ports)
        return msgspec.structs.replace(entry, endpoint=outside, inside=member.endpoint)

    def _next_book(self) -> Book:
        entries: dict[str, BookEntry] = {}
        nodes: dict[str, str] = {}
        stopped: dict[str, str] = {}
        for name, member in self._members.items():
            if not member.incarnation:
                continue  # a new process, which is about to be started
            entries[name] = member.found or self._entry_of(member)
            nodes |= dict.fromkeys(member.nodes, name)
            stopped |= member.stopped()
        links = followed_links(self._topology)
        self._stamp = self._stamp.after(self._stamped, links)
        self._stamped = links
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
            links=links,
            stamp=self._stamp,
            has_metrics=self.has_metrics,
            is_on_hold=self.is_on_hold,
            gateway_curve=(self.curve or self._home.curve()) if self.programs else "",
            here=self._engine.here(),
            unreached=self._unreached,
        )

    def _report_crash(self) -> None:
        topology = self._topology
        home = self._home
        away = self._engine.away()
        there = {name: host for name, host in topology.hosts.items() if name not in away}

        def fetch_files() -> None:
            from zactor.launchers.remote.fetch import fetch  # most launchers never need it

            fetch(msgspec.structs.replace(topology, hosts=there), home.folder.parent, home.run_folder(self.id))

        self._reporter.crashed(fetch_files if topology.hosts else None)


def _renewed(instance: Instance, new: Instance) -> Instance:
    return msgspec.structs.replace(instance, settings=new.settings, dropped_fields=new.dropped_fields)


def file_stem(process: str) -> str:
    """Return the stem of a process's file names: `store/0` gives `store.0`."""
    return process.replace("/", ".")
