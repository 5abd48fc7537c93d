"""The engine for processes on several hosts. Each host has an agent, and the launcher has a connection to each agent.

A launcher first asks which processes run where (`survey`), and then takes over. The first launcher finds no process. A
later launcher, on any computer that reaches the hosts, goes on with the processes that run. Each takeover has a higher
epoch than all earlier takeovers. See also `agent.py` and `connection.py`.
"""

from __future__ import annotations

import asyncio
import contextlib
import operator
import os
import secrets
import socket
from collections.abc import Callable
from pathlib import Path

import msgspec
from msgspec.structs import replace

from zactor.errors import UserError
from zactor.home.folders import Home, command_name
from zactor.launchers.local import HOST_LOST, Engine, Handle, Last, OnExit, OnReport, SignalledProcess
from zactor.launchers.process_state import LaunchedProcess
from zactor.launchers.releases.store import ReleaseStore
from zactor.launchers.remote.connection import AgentConnection, look, route_to
from zactor.launchers.remote.protocol import PROTOCOL, AgentCommand, AgentEvent, AgentHello, AgentWelcome, ProcessRecord
from zactor.launchers.remote.shipping import check_hosts, for_host
from zactor.launchers.remote.sources import NOTHING, Sources
from zactor.live.assignment import CodePlace
from zactor.live.book import Book
from zactor.live.net.addresses import SCHEME, split
from zactor.live.net.sockets import BESIDE
from zactor.live.process import Assignment, Command
from zactor.plugins import kept_code
from zactor.system.support import require_hosts
from zactor.topology.model import Host, Instance, Topology
from zactor.values.words import encode
from zactor.version import VERSION

ALONE_S = 60.0
"""Seconds for which processes go on without their launcher. Processes of a detached launcher go on for ever."""

AHEAD_S = 0.1
"""Seconds by which a host's clock may be wrong without a warning."""

TAKE_BITS = 32
"""A book's version has the launcher's epoch above these bits, so a later launcher's book is always newer."""


class HostSurvey(msgspec.Struct, frozen=True):
    """The result of `survey`, by host name: the answers of agents in `met`, and the reasons for no answer in `away`."""

    met: dict[str, AgentWelcome]
    away: dict[str, str]
    warnings: tuple[str, ...] = ()

    @property
    def take(self) -> int:
        """The epoch for a launcher that takes over: one above the highest epoch that any agent has obeyed."""
        return 1 + max((met.take for met in self.met.values()), default=0)

    @property
    def cluster(self) -> str:
        """The id of the topology, or "" if no host knows the id."""
        return max((met.cluster for met in self.met.values()), default="")

    @property
    def newest(self) -> AgentWelcome | None:
        """The answer with the newest address book among the agents that run processes, or None."""
        versions = [(met.book.version, met) for met in self.met.values() if met.book is not None and met.runs]
        _, newest = max(versions, key=operator.itemgetter(0), default=(0, None))
        return newest


async def survey(topology: Topology, own: Path) -> HostSurvey:
    """Ask all hosts of a topology which processes run there, and warn of clocks that are wrong."""
    greet = AgentHello(PROTOCOL, topology.name)

    async def ask(name: str, host: Host) -> tuple[AgentWelcome, float] | UserError:
        try:
            return await look(name, route_to(host, topology.name, own), greet)
        except UserError as problem:
            return problem

    answers = await asyncio.gather(*(ask(name, host) for name, host in topology.hosts.items()))
    met: dict[str, AgentWelcome] = {}
    away: dict[str, str] = {}
    warnings = []
    for name, answer in zip(topology.hosts, answers, strict=True):
        if isinstance(answer, UserError):
            away[name] = str(answer)
            continue
        met[name], ahead_s = answer
        if abs(ahead_s) > AHEAD_S:
            warnings.append(f"the clock of host {name} is {abs(ahead_s):.1f} s {'ahead' if ahead_s > 0 else 'behind'}")
    return HostSurvey(met, away, tuple(warnings))


def check_free(topology: str, found: HostSurvey) -> None:
    """Raise `UserError` if any host does not answer, or already runs the topology."""
    if found.away:
        raise UserError("\n".join(found.away.values()))
    busy = {name: met for name, met in found.met.items() if met.runs}
    if busy:
        met = next(iter(busy.values()))
        launcher = f"Its launcher is {met.who}." if met.has_launcher else "It has no launcher."
        command = command_name()
        hint = f"Go on with it by: {command} up --take; or end it by: {command} down"
        raise UserError(f"{topology} runs already, on {', '.join(busy)}. {launcher} {hint}")


def check_apart(found: HostSurvey) -> None:
    """Raise `UserError` if two hosts lead to one agent, whose connections would replace each other without end."""
    first: dict[str, str] = {}  # by agent
    for name, met in found.met.items():
        other = first.setdefault(met.hand, name)
        if other != name:
            raise UserError(f"hosts {other} and {name} share one folder; give each host a folder of its own")


def check_same(topology: Topology, found: HostSurvey, cluster: str) -> None:
    """Raise `UserError` for a host with the state of another topology of the same name."""
    for name, met in found.met.items():
        if met.cluster not in ("", cluster):
            folder = topology.hosts[name].folder or "~/.zactor"
            raise UserError(
                f"host {name}: another topology {topology.name!r} keeps its state in {folder}; name another folder for "
                f"this host, such as folder: {folder}-2, or another topology"
            )


class HostLost(Exception):
    """The host of a process has a new agent, so the process is gone."""


class RemoteProcess(SignalledProcess):
    """The `Handle` of a process on a host. Commands and signals go through the host's agent, as soon as it answers."""

    def __init__(
        self, engine: Hosts, connection: AgentConnection, process: str, on_report: OnReport, on_exit: OnExit
    ) -> None:
        self.pid = 0
        self.began: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._engine = engine
        self._connection = connection
        self._process = process
        self._on_report = on_report
        self._on_exit = on_exit

    def hear(self, event: AgentEvent) -> None:
        """Handle a report of the agent about the process."""
        if event.failed:
            self.began.set_exception(OSError(event.failed))
        if event.pid:
            self.pid = event.pid
            self.began.set_result(None)
        loop = asyncio.get_running_loop()  # the task that awaits `began` must get this handle before the first report
        if event.report is not None:
            loop.call_soon(self._on_report, event.report)
        if event.code is not None:
            loop.call_soon(self._on_exit, event.code)

    def lose(self) -> None:
        """Report the process as ended with `HOST_LOST`, or fail its start: its host was off, or alone for too long."""
        if self.pid:
            asyncio.get_running_loop().call_soon(self._on_exit, HOST_LOST)
        else:
            self.began.set_exception(HostLost())

    def tell(self, command: Command) -> None:
        self._engine.say(self._connection, AgentCommand(self._process, command=command))

    def signal(self, number: int) -> None:
        self._engine.say(self._connection, AgentCommand(self._process, signal=number))

    def use_code(self, code: CodePlace) -> None:
        self._engine.use_code(self._connection, self._process, code)

    def push(self, book: Book) -> None:
        self._engine.push(self._connection, self._process, book)


class Hosts(Engine):
    """Starts processes on the hosts of a topology.

    `changed` is called when a host is away or back, or when another launcher has taken over. `warn` gets a text for
    hosts that cannot reach each other.
    """

    def __init__(self, topology: Topology, own: Path, changed: Callable[[], None], warn: Callable[[str], None]) -> None:
        require_hosts()
        self._topology = topology
        self._own = own
        self._changed = changed
        self._warn = warn
        self._remotes: dict[str, RemoteProcess] = {}
        self._agents: dict[str, str] = {}  # by host, to notice a new agent
        self._known: dict[str, ProcessRecord] = {}  # processes that run without a `RemoteProcess` yet
        self._found_sources: dict[str, Sources] = {}  # by process: what the agents had at a takeover, without files
        self._homes: dict[str, str] = {}  # the host of each process
        self._ports: dict[str, int] = {}  # the first port of each process
        self._books: dict[AgentConnection, tuple[Book, dict[str, None]]] = {}  # books to send, with their readers
        self._trying: asyncio.Task[None] | None = None
        self._reached: dict[str, asyncio.Future[dict[str, str]]] = {}
        self._greet = AgentHello(PROTOCOL, topology.name)
        self._connections: dict[str, AgentConnection] = {}
        self._places: dict[str, tuple[str, str] | None] = {}
        self._dismissed: dict[AgentConnection, asyncio.Task[None]] = {}
        self._about = AgentCommand()
        self._is_ending = False
        self.unused: set[str] = set()
        """The hosts whose present agent has not started any process."""

    async def open(self, cluster: Callable[[str], str], alone_s: float | None, *, take: bool) -> HostSurvey:
        """Become the launcher that the agents obey. Without `take`, raises `UserError` if the topology runs already.

        `cluster` gets the topology's id as the hosts know it, and returns the id to use. `alone_s` is how long
        processes go on without this launcher; None for ever.
        """
        if not take:
            store = ReleaseStore(Home(self._own / self._topology.name, self._topology.name), self._warn)
            for process in {each.code or "": each for each in self._topology.processes}.values():
                same = (each for each in self._topology.processes if each.code == process.code)
                with kept_code.viewing(store.code_of(process)):
                    check_hosts(self._topology, {name for each in same for name in each.instance_names})
        found = await survey(self._topology, self._own)
        check_apart(found)
        if not take:
            check_free(self._topology.name, found)
        who = f"pid {os.getpid()} on {socket.gethostname()}"
        ours = cluster(found.cluster)
        check_same(self._topology, found, ours)
        self._greet = AgentHello(
            PROTOCOL, self._topology.name, ours, secrets.token_hex(8), who, found.take, alone_s=alone_s
        )
        self.use(self._topology)
        return found

    def use(self, topology: Topology) -> None:
        """Use this topology from now on: connect to new hosts, and dismiss hosts that were removed or replaced."""
        self._topology = topology
        self._homes |= {process.name: process.host for process in topology.processes}
        for name in list(self._connections):
            if _place(topology.hosts.get(name)) != self._places[name]:
                self._dismiss(name)
        for name, host in topology.hosts.items():
            if name not in self._connections:
                self._places[name] = _place(host)
                words = route_to(host, topology.name, self._own)
                self._connections[name] = AgentConnection(name, words, self._greet, self._receive, self._on_connection)
            else:
                self._connections[name].hurry()
        self._about = AgentCommand(topology=encode(topology).decode())
        for name in self._agents:  # the other agents get it at their first answer, in `_on_connection`
            self._connections[name].say(self._about)

    def _dismiss(self, name: str) -> None:
        """Tell the agent of a host that has left the topology to end, now or when the host answers again."""
        connection = self._connections.pop(name)
        self._agents.pop(name, None)
        connection.say(AgentCommand(end=True))
        self._dismissed[connection] = asyncio.get_running_loop().create_task(_tell(connection))

    @property
    def over(self) -> str:
        """A text that says which launcher has taken over, or ""."""
        return next((connection.refused for connection in self._connections.values() if connection.refused), "")

    def away(self) -> dict[str, str]:
        return {name: connection.away for name, connection in self._connections.items() if connection.away}

    # --- processes
    async def known(self, process: str) -> Last:
        await self._connection_of(process).there()
        kept = self._known.get(process)
        return Last() if kept is None else Last(kept.incarnation, kept.runs)

    async def start(self, assignment: Assignment, output: Path, on_report: OnReport, on_exit: OnExit) -> Handle:
        name = assignment.process
        connection = self._connection_of(name)
        met = await connection.there()
        self.unused.discard(connection.name)
        remote = RemoteProcess(self, connection, name, on_report, on_exit)
        kept = self._known.pop(name, None)
        if kept is not None and kept.runs and (kept.run, kept.incarnation) == (assignment.run, assignment.incarnation):
            self._remotes[name] = remote
            remote.pid = kept.pid
            for report in kept.reports.values():
                asyncio.get_running_loop().call_soon(on_report, report)
            return remote  # a takeover: the process runs already, and gets no order to start
        command = self._command(assignment, output, met)
        self._remotes[name] = remote  # only now: `_command` may raise
        self.say(connection, command)
        try:
            await remote.began
        except HostLost:  # the new agent has not received the order
            return await self.start(assignment, output, on_report, on_exit)
        except OSError:  # perhaps the host's disk had no space for the sources: send them again next time
            connection.code.discard(command.code)
            raise
        return remote

    def _command(self, assignment: Assignment, output: Path, met: AgentWelcome) -> AgentCommand:
        """Return the order to start a process, with its port, and the source files that the agent does not have yet.

        Paths are relative to the topology's folder, which differs by host.
        """
        name = assignment.process
        host = self._homes[name]
        own = self._own / self._topology.name
        paths = {each: os.path.relpath(getattr(assignment, each), own) for each in ("state", "log", "recording")}
        place = self._topology.hosts[host]
        connection = self._connections[host]
        sources, has_data, code = self._sources_for(name, assignment.instances, assignment.code)
        if not met.is_whole and not place.pod and (has_data or sources.within or assignment.environment):
            lacks = "no `env`, no `files`, and no code from outside the topology's folder"
            raise UserError(f"host {host} has zactor {met.zactor}, which takes {lacks}; install {VERSION} there")
        if assignment.is_on_hold and not met.can_hold:
            lacks = "cannot hold its nodes"
            raise UserError(f"host {host} has zactor {met.zactor}, which {lacks}; install {VERSION} there")
        placed = replace(
            assignment,
            transport="tcp",
            address=place.address,
            port=self._port(name, host),
            directory=self._topology.folder if has_data else "",
            code=code,
            **paths,
        )
        order = _with_sources(AgentCommand(name, start=placed, output=output.name), sources, connection)
        return replace(order, fixed=sources.fixed)

    def use_code(self, connection: AgentConnection, name: str, code: CodePlace) -> None:
        """Give a running process other kept code, with the source files that the agent does not have yet."""
        instances = self._topology.processes_by_name()[name].instances
        try:
            sources, _, place = self._sources_for(name, instances, code)
        except UserError as problem:
            self._warn(f"{name} keeps its code: {problem}")
            return
        self.say(connection, _with_sources(AgentCommand(name, command=Command(code=place)), sources, connection))

    def _sources_for(
        self, name: str, instances: tuple[Instance, ...], code: CodePlace | None
    ) -> tuple[Sources, bool, CodePlace | None]:
        """Return the files for a process, whether any are data files, and the code for its assignment.

        A launcher that has taken over on another computer may lack the kept code. The host's own copy then serves.
        """
        connection = self._connection_of(name)
        has_data = bool(self._topology.files)
        if code is not None and code.file and not os.path.exists(code.file):
            found = self._found_sources.get(name)
            if found is not None and found.name in connection.code:
                return found, has_data, code
            self._warn(f"{name} gets the present files, since this computer lacks its kept code {code.file}")
            code = None
        if connection.has_sources:
            return NOTHING, has_data, code
        kept = kept_code.KeptCode.read_from(code.file, instances[0].folder) if code and code.file else None
        with kept_code.viewing(kept):
            sources, has_data = for_host(instances, self._topology)
        return sources, has_data, code and CodePlace(code.id)  # the agent names its own archive

    def _port(self, process: str, host: str) -> int:
        """Assign and return the first of a process's two ports, the same for each incarnation.

        Return 0 if the host has no range of ports. Raises OSError if the range is used up.
        """
        ports = self._topology.hosts[host].ports
        if ports is None:
            return 0
        if process not in self._ports:
            taken = {port for name, port in self._ports.items() if self._homes[name] == host}
            free = (port for port in range(ports[0], ports[1], 2) if port not in taken)
            port = next(free, None)
            if port is None:
                raise OSError(f"host {host} has no more ports: {ports[0]}..{ports[1]} are for {len(taken)} processes")
            self._ports[process] = port
        return self._ports[process]

    def _connection_of(self, process: str) -> AgentConnection:
        return self._connections[self._homes[process]]

    # --- lines to the agents
    def say(self, connection: AgentConnection, command: AgentCommand) -> None:
        """Send an agent an order. Queued books go first, to keep the order."""
        self._send_books()
        connection.say(command)

    def push(self, connection: AgentConnection, process: str, book: Book) -> None:
        """Queue an address book for a process, so that all processes of one host get the book in one line.

        The first book also starts the test of whether the hosts can reach each other.
        """
        if not self._books:
            asyncio.get_running_loop().call_soon(self._send_books)
        if self._trying is None:
            self._trying = asyncio.get_running_loop().create_task(self._try_paths(book))
        readers = self._books[connection][1] if connection in self._books else {}
        self._books[connection] = (book, readers | {process: None})

    async def heard(self) -> None:
        self._send_books()
        await asyncio.gather(*(connection.heard() for connection in self._connections.values()))

    def _send_books(self) -> None:
        books = self._books
        self._books = {}
        for connection, (book, readers) in books.items():
            connection.say(AgentCommand(book=book, readers=tuple(readers)))

    # --- lines from the agents
    def _receive(self, connection: AgentConnection, event: AgentEvent) -> None:
        if event.reached is not None:
            self._reached[connection.name].set_result(event.reached)
        elif event.process in self._remotes:
            remote = self._remotes[event.process]
            if event.code is not None or event.failed:
                del self._remotes[event.process]
            remote.hear(event)
        elif event.process in self._known:
            self._known[event.process].note(event)

    def _on_connection(self, connection: AgentConnection) -> None:
        """Handle a host that is away or back. If the host has a new agent, the host's processes are gone."""
        if connection in self._dismissed:
            return
        met = connection.met
        if not connection.away and met is not None and self._agents.get(connection.name) != met.hand:
            is_first = connection.name not in self._agents
            self._agents[connection.name] = met.hand
            if not self._is_ending:  # the agent would end without confirming this order
                connection.say(self._about)
            lost = [name for name, host in self._homes.items() if host == connection.name]
            for name in lost:
                self._known.pop(name, None)
                remote = self._remotes.pop(name, None)
                if remote is not None:
                    remote.lose()
            if all(kept.code == HOST_LOST for kept in met.processes.values()):
                self.unused.add(connection.name)
            if is_first:  # a later agent is a new one, which has no process to take over
                self._know(met)
        self._changed()

    def _know(self, met: AgentWelcome) -> None:
        """Remember the processes that an agent reports at its first answer, and the ports that they listen on."""
        self._known |= met.processes
        for name, kept in met.processes.items():
            if kept.sources is not None:
                self._found_sources[name] = Sources(kept.sources[0], {}, kept.sources[1])
            # `ProcessRecord.note` makes the key from the event, a space and a subject, which is empty here.
            if kept.runs and (bound := kept.reports.get("bound ")) is not None:
                self._ports[name] = int(split(bound.endpoint.partition(BESIDE)[0])[1])

    # --- the whole run
    async def _try_paths(self, book: Book) -> None:
        """Have each host connect to the processes that its own processes talk to, and warn of each failure."""
        wanted: dict[str, dict[str, str]] = {}
        for one, other in self._pairs():
            endpoint = book.processes[other].endpoint
            if self._homes[one] != self._homes[other] and endpoint is not None:
                wanted.setdefault(self._homes[one], {}).update(dict.fromkeys(endpoint.split(BESIDE), other))
        loop = asyncio.get_running_loop()
        self._reached = {host: loop.create_future() for host in wanted if not self._connections[host].away}
        for host in self._reached:
            self.say(self._connections[host], AgentCommand(reach=tuple(wanted[host])))
        for host, answer in self._reached.items():
            own = self._topology.hosts[host].address
            failed = {wanted[host][address]: (address, because) for address, because in (await answer).items()}
            for name, (address, because) in failed.items():  # each process listens at two addresses
                self._warn(f"{host} ({own}) cannot reach {name} at {address.removeprefix(SCHEME)}: {because}")

    def _pairs(self) -> set[tuple[str, str]]:
        """Return the pairs of processes that talk, in both orders: each side opens connections to the other."""
        homes = self._topology.homes()
        pairs = set()
        for instance in self._topology.instances:
            copies = [instance.node] if instance.sharding else []  # the processes of a sharded node talk, too
            for target in (*instance.targets, *copies):
                pairs |= {(homes[instance.name], homes[name]) for name in self._topology.behind(target)}
        return pairs | {(other, one) for one, other in pairs}

    async def end(self, *, forget: bool = False) -> None:
        """Stop all remaining processes and the agents, and wait for their end. `owe` waits for hosts that are away."""
        self._is_ending = True
        for connection in self._connections.values():
            connection.say(AgentCommand(end=True, forget=forget))
            connection.hurry()

        async def leave(name: str, connection: AgentConnection) -> None:
            await connection.ended()
            if connection.has_heard:  # at once: the closed connection must not count as a host that is away
                await connection.left()
                self._connections.pop(name, None)

        await asyncio.gather(*(leave(name, connection) for name, connection in self._connections.items()))

    def cut_short(self, before: HostSurvey) -> dict[str, str]:
        """After `end`, return the nodes that ran at the survey `before` and did not stop in time, with the reasons."""
        ran = {name for met in before.met.values() for name, kept in met.processes.items() if kept.runs}
        found: dict[str, str] = {}
        for process in self._topology.processes:
            if process.name in ran and (kept := self._known.get(process.name)) is not None:
                member = LaunchedProcess(process)
                for report in kept.reports.values():
                    if report.event == "life" and report.node in member.nodes:
                        member.life(report.node, report.state, report.because)
                if kept.code:
                    member.cut_off(kept.code)
                found |= {name: node.cut_short for name, node in member.nodes.items() if node.cut_short}
        return found

    async def owe(self) -> None:
        """Wait until the hosts that were away have received the order to end, or obey another launcher."""
        await asyncio.gather(*map(_tell, self._connections.values()), *self._dismissed.values())

    def close(self) -> None:
        """Disconnect from all agents. The processes go on."""
        if self._trying is not None:
            self._trying.cancel()
        for connection in (*self._connections.values(), *self._dismissed):
            connection.close()


def _with_sources(order: AgentCommand, sources: Sources, connection: AgentConnection) -> AgentCommand:
    """Add sources to an order, with their files if the agent lacks them. They count as sent from now on."""
    files = {} if sources.name in connection.code else sources.files
    connection.code.add(sources.name)
    return replace(order, code=sources.name, files=files, within=sources.within, programs=sources.programs)


async def _tell(connection: AgentConnection) -> None:
    """Wait until an agent has received all orders, or obeys another launcher; then disconnect."""
    with contextlib.suppress(UserError):
        while not connection.has_heard:
            await connection.there()
            await connection.heard()
    connection.close()


def _place(host: Host | None) -> tuple[str, str] | None:
    """Return the address and the folder, which together identify a host."""
    return None if host is None else (host.address, host.folder)
