"""The launcher in a pod: it takes over the processes that run, starts the others, and leaves all running at its end.

The launcher has no volume. The run's id and keys are in the Secret, and the agents keep everything else
(`witnesses.py`). So the first launcher does the same as every later launcher.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterable

import msgspec

from zactor.errors import UserError
from zactor.home import client_keys
from zactor.home.folders import Busy, Home
from zactor.kubernetes.inside import Inside
from zactor.kubernetes.switchboard import Switchboard
from zactor.kubernetes.witnesses import WITNESS_S, WitnessedPods, key_of
from zactor.launchers.changes import renumbered
from zactor.launchers.control import Control
from zactor.launchers.process_state import LaunchedProcess
from zactor.launchers.processes import LAUNCHER, Tell
from zactor.launchers.remote.engine import TAKE_BITS
from zactor.launchers.remote.protocol import AgentMemory
from zactor.launchers.run import Run
from zactor.live.book import Book
from zactor.live.process import ProcessReport
from zactor.live.stamps import Expected
from zactor.topology.model import Instance, Topology
from zactor.topology.resizes import placed

GATHER_S = 4.0
"""Seconds to wait for missing pods. An agent whose launcher has vanished calls again after `tunnel.SILENT_S`."""

RESUME_S = 2.0
"""Seconds for processes to bind before the first book. A later process is in the next book."""

CHECK_S = 0.5
"""Seconds between two checks whether the removed pods have ended."""


class PodRun(Run):
    """A topology run in Kubernetes pods, whose agents keep the stamps of the state folders for the launcher.

    The address book still lists the processes in `going`, which were removed from the topology but have not ended.
    """

    def __init__(self, topology: Topology, home: Home, last: Book, pods: WitnessedPods, tell: Tell) -> None:
        super().__init__(topology, home, last.run, pods, tell)
        self._pods = pods
        self._last = last
        running = {name for name, entry in last.processes.items() if entry.endpoint}
        self.going = running - {process.name for process in topology.processes}

    async def wait_for_going(self, running: Callable[[], Collection[str]]) -> None:
        """Keep removed processes in the address book while they are `running`, and then publish it without them."""
        await asyncio.sleep(GATHER_S)
        while self.going:
            if ended := self.going.difference(running()):
                self.going -= ended
                self._publish()
            await asyncio.sleep(CHECK_S)

    async def start_released(self, keys: Collection[str]) -> None:
        """Start the nodes whose stamps under these `keys` no longer count, so that they may use the state they have.

        An earlier start of such a node may have failed.
        """
        there = placed(self.topology).items()
        if names := [name for name, (process, instance) in there if key_of(process.name, instance) in keys]:
            await asyncio.sleep(GATHER_S)  # wait for the reports of the nodes that run
            with contextlib.suppress(Busy):
                await self.start_nodes(names, WITNESS_S)

    def merge_clients(self, memory: AgentMemory) -> None:
        """Add the keys of clients from a pod or from the Secret. A key that is revoked anywhere stays revoked."""
        revoked = {key: rights for key, rights in memory.clients.items() if not rights.granted}
        merged = {**memory.clients, **self.programs, **revoked}
        if merged != self.programs:
            self.programs = merged
            client_keys.write(self._home, merged)
            if self._version:
                self._publish()

    def _next_book(self) -> Book:
        book = super()._next_book()
        last = self._last
        nodes = {node: process for node, process in last.nodes.items() if process in self.going}
        processes = {name: last.processes[name] for name in self.going}
        return msgspec.structs.replace(book, nodes=nodes | book.nodes, processes=processes | book.processes)

    def _expected(self, member: LaunchedProcess, instances: Iterable[Instance]) -> dict[str, Expected]:
        return self._pods.expected(member.process, instances)

    def _on_report(self, member: LaunchedProcess, incarnation: int, report: ProcessReport) -> None:
        if (stamped := report.stamped) is not None:
            self._pods.remember({f"{member.process.name} {stamped.folder}": stamped.stamp})
        super()._on_report(member, incarnation, report)


async def launch(given: Inside, home: Home, tell: Tell, asked: asyncio.Event) -> None:
    """Take over the pods and run their topology, until `asked` is set.

    Raises `UserError` if this version cannot talk to the running version.
    """
    board = Switchboard(given, lambda text: tell("hosts", LAUNCHER, "warning", text), asked.set)
    leading = asyncio.create_task(_lead(given, home, tell, board, asked))
    leading.add_done_callback(lambda _task: asked.set())
    await asked.wait()
    leading.cancel()
    with contextlib.closing(board), contextlib.suppress(asyncio.CancelledError):
        await leading
    if board.misfit:
        raise UserError(board.misfit)


async def _lead(given: Inside, home: Home, tell: Tell, board: Switchboard, asked: asyncio.Event) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(GATHER_S):
            await board.complete.wait()
    memory = AgentMemory(dict(given.released))
    while True:  # a pod that calls late may know a higher epoch
        await _take_over(given, home, tell, board, memory, asked)
        await asyncio.sleep(0.1)


async def _take_over(
    given: Inside, home: Home, tell: Tell, board: Switchboard, memory: AgentMemory, asked: asyncio.Event
) -> None:
    """Become the launcher that the pods' agents obey, and run the topology until an agent obeys a newer launcher."""
    changed = asyncio.Event()
    pods = WitnessedPods(
        given.topology, home.folder.parent, changed.set, lambda text: tell("hosts", LAUNCHER, "warning", text), memory
    )
    found = await pods.open(lambda _known: home.cluster(given.cluster), None, take=True)
    book = (found.newest and found.newest.book) or Book(0, given.keys.run, {}, {}, key=given.keys.hello)
    topology = renumbered(given.topology, {name: entry.number for name, entry in book.processes.items()})
    pods.use(topology)
    run = PodRun(topology, home, msgspec.structs.replace(book, run=given.keys.run), pods, tell)
    run.has_metrics = True
    run.first_version = found.take << TAKE_BITS
    run.curve = home.curve(given.keys.key)
    run.programs = book.programs or client_keys.read(home)
    client_keys.write(home, run.programs)
    run.merge_clients(AgentMemory(clients=given.tokens))
    if found.newest is None:
        pods.heard_of = run.merge_clients
    control = Control(run, home, asked.set)
    tasks: list[asyncio.Task[None]] = []
    await control.open()
    try:
        await run.resume(book, RESUME_S)
        answers = f"{len(found.met)} of {len(topology.hosts)} pods answer"
        tell("launcher", LAUNCHER, "ready", f"epoch {found.take}; {answers}")
        tasks += map(asyncio.create_task, (run.wait_for_going(board.others.values), run.start_released(given.released)))
        while not pods.over:
            changed.clear()
            run.look_at_hosts()
            run.revive(pods.unused)
            await changed.wait()
    finally:
        for task in tasks:
            task.cancel()
        await control.close()
        await run.hand_over(pods.over or "its pod ends")
