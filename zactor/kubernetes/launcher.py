"""The launcher in a pod: it takes over the processes that run, starts the others, and leaves all running at its end.

The launcher has no volume. The run's id and keys are in the Secret, and the agents keep everything else
(`witnesses.py`). So the first launcher does the same as every later launcher.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import socket
from collections.abc import Callable, Collection, Iterable
from typing import NamedTuple

import msgspec

from zactor.deploys.rollout.changes import renumbered
from zactor.errors import UserError
from zactor.kubernetes.inside import Card, Inside, Speaks
from zactor.kubernetes.layout import HANDS_PORT
from zactor.kubernetes.witnesses import WITNESS_S, WitnessedPods, key_of
from zactor.launchers.control import Control
from zactor.launchers.process_state import LaunchedProcess
from zactor.launchers.processes import LAUNCHER, Tell
from zactor.launchers.remote.connection import PODS, socket_of
from zactor.launchers.remote.engine import TAKE_BITS
from zactor.launchers.remote.protocol import FILES, STATE_MODE, AgentMemory
from zactor.launchers.run import Run
from zactor.live.book import Book
from zactor.live.home import client_keys
from zactor.live.home.folders import Busy, Home
from zactor.live.net import addresses
from zactor.live.net.tunnel import Tunnel, TunnelExchange
from zactor.live.process import ProcessReport
from zactor.live.state.stamps import Expected
from zactor.system.sockets import reachable
from zactor.topology.model import Instance, Topology
from zactor.topology.resizes import placed

GATHER_S = 4.0
"""Seconds to wait for missing pods. An agent whose launcher has vanished calls again after `tunnel.SILENT_S`."""

RESUME_S = 2.0
"""Seconds for processes to bind before the first book. A later process is in the next book."""

CHECK_S = 0.5
"""Seconds between two checks whether the removed pods have ended."""

PURPOSES = ("", FILES, STATE_MODE)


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

    def learn_clients(self, *, is_first: bool) -> None:
        """Take the revocations from each pod that answers. After all pods were down, also take their valid keys."""
        self._pods.heard_of = self.merge_clients if is_first else self._merge_revocations
        self._pods.has_doubtful_keys = lambda: is_first and any(each.granted for each in self.programs.values())

    def _merge_revocations(self, memory: AgentMemory) -> None:
        self.merge_clients(AgentMemory(clients={key: each for key, each in memory.clients.items() if not each.granted}))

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


class _ConnectedPod(NamedTuple):
    tunnel: Tunnel
    card: Card
    sockets: contextlib.ExitStack  # closes and removes the pod's socket files


class Switchboard:
    """Accepts the connections of the pods' agents for the launcher, and offers socket files that lead to each pod.

    If this launcher cannot take over, `misfit` says why, and `give_up` is called.

    The launcher, `logs` and `save` connect to these files where they would run ssh for a host.
    """

    def __init__(self, given: Inside, warn: Callable[[str], None], give_up: Callable[[], None]) -> None:
        self.misfit = ""
        self.complete = asyncio.Event()
        self._home = given.folder
        self._processes = {process.host: process.name for process in given.topology.processes}
        self._pods: dict[str, _ConnectedPod] = {}
        self.others: dict[Tunnel, str] = {}
        """The processes that still run in pods which are not in the topology any more."""
        self._give_up = give_up
        shutil.rmtree(self._home / PODS, ignore_errors=True)
        (self._home / PODS).mkdir(mode=0o700)
        address = addresses.join(given.address, HANDS_PORT)
        self._exchange = TunnelExchange(
            address,
            given.keys.key,
            self._greet,
            self._part,
            lambda who: warn(f"refused a connection from {who}, which did not use this topology's key"),
        )

    def _greet(self, tunnel: Tunnel, content: bytes) -> bytes:
        """Answer a pod's `Card`: open the socket files that lead to the pod and return b"", or return a refusal.

        A newer pod replaces one of the same name. If a running pod's version does not fit, the launcher gives up.
        """
        try:
            card = msgspec.json.decode(content, type=Card)
        except msgspec.MsgspecError as problem:
            return f"the launcher cannot read the handshake of this version: {problem}".encode()
        if misfit := card.speaks.misfit(Speaks()):
            if card.runs:
                self.misfit = Speaks().misfit(card.speaks)
                self._give_up()
            return misfit.encode()
        if self._processes.get(card.pod) != card.process:
            self.others[tunnel] = card.process if card.runs else ""
            return f"the launcher's topology has no process {card.process} in {card.pod}".encode()
        if card.pod in self._pods:
            known, older, _ = self._pods[card.pod]
            if known is tunnel:
                return b""
            if card.began_ns < older.began_ns:
                return b"a newer pod has the same name"
            known.close()
            self._part(known)
        self._connect(tunnel, card)
        return b""

    def _connect(self, tunnel: Tunnel, card: Card) -> None:
        loop = asyncio.get_running_loop()
        opened = contextlib.ExitStack()
        self._pods[card.pod] = _ConnectedPod(tunnel, card, opened)
        for purpose in PURPOSES:
            path = socket_of(self._home, card.pod, purpose)
            listener = opened.enter_context(socket.create_server(reachable(path), family=socket.AF_UNIX))
            opened.callback(path.unlink)
            loop.add_reader(listener, _accept, listener, tunnel, purpose)
            opened.callback(loop.remove_reader, listener)
        if len(self._pods) == len(self._processes):
            self.complete.set()

    def _part(self, tunnel: Tunnel) -> None:
        self.others.pop(tunnel, None)
        for name in [name for name, pod in self._pods.items() if pod.tunnel is tunnel]:
            self._pods.pop(name).sockets.close()

    def close(self) -> None:
        """Disconnect all pods. The processes go on."""
        self._exchange.close()


def _accept(listener: socket.socket, tunnel: Tunnel, purpose: str) -> None:
    tunnel.open(purpose.encode(), listener.accept()[0])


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
    run.learn_clients(is_first=found.newest is None)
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
