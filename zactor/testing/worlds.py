"""The two worlds below a stage: the virtual world without faults, and the simulator."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, NoReturn, Protocol

from zactor.kernel.scheduler import Kernel
from zactor.message import CLIENT_NUMBER
from zactor.sim.disk import MemoryDisk
from zactor.sim.faults.nemesis import Nemesis
from zactor.sim.guards.escapes import StandIns
from zactor.sim.heap import Heap
from zactor.sim.launcher import Fill, SimLauncher
from zactor.sim.network import Network
from zactor.sim.virtual import Virtual, VirtualWorld
from zactor.sim.world import Log, ProcessWorld, Simulation
from zactor.topology.model import Process

DAMAGE = None
"""The limit of nodes that may lose durable data. There is none, since the test decides."""


class StageBackend(Protocol):
    """The interface by which a stage drives its world."""

    @property
    def heap(self) -> Heap:
        """The events to come, in their order."""

    @property
    def stand_ins(self) -> StandIns:
        """Functions that run in place of coroutines of libraries."""

    def client(self, name: str) -> Kernel:
        """Start a process for a client outside of the topology, and return its kernel."""

    def begin(self, processes: list[Process]) -> None:
        """Start these processes."""

    def begun(self, names: set[str]) -> bool:
        """Return whether these processes are up, and all other processes know them."""

    def publish(self) -> None:
        """Give all processes and clients the address book."""

    def is_paused(self, process: str) -> bool:
        """Return whether a process that is up is paused."""

    def kernels(self) -> dict[str, Kernel]:
        """Return the kernels of all processes that are up, clients included."""

    def can_talk(self, process: str, other: str) -> bool:
        """Return whether frames between two processes arrive, in both directions."""

    def is_timer(self, event: Callable[..., object], values: tuple[Any, ...]) -> bool:
        """Return whether an event only waits for its time: an alarm, or the start or end of a fault."""

    def listen(self, hear: Callable[[Log], None]) -> None:
        """Give a function each log event from now on."""

    def disk_of(self, process: str) -> MemoryDisk:
        """Return the disk on which a process has its files."""

    def is_damaged(self, process: str) -> bool:
        """Return whether a fault has destroyed durable data of a process."""

    def is_unharmed(self, process: str) -> bool:
        """Return whether a process should work: the test has neither paused, stopped nor damaged it."""

    def unready(self) -> dict[str, str]:
        """Return the nodes that should run and are not ready, each with the reason if it will not come back."""


@contextmanager
def exits_raised(is_running: Callable[[], bool], escapes: list[str]) -> Iterator[list[str]]:
    """Within a `with`, let `os._exit` raise `SystemExit` while actors run. It would end pytest without a word."""
    real_exit = os._exit
    pid = os.getpid()

    def exit_actor(status: int) -> NoReturn:
        if is_running() and os.getpid() == pid:  # a forked process has to end
            raise SystemExit(f"os._exit({status}) would end the process")
        real_exit(status)

    exit_actor.__module__ = "os"  # pickle finds a function by these names, as for a pool of processes
    exit_actor.__qualname__ = "_exit"
    if getattr(real_exit, "__module__", None) in (os.name, "os"):  # else the test has patched the function
        os._exit = exit_actor
    try:
        yield escapes
    finally:
        if os._exit is exit_actor:
            os._exit = real_exit


class VirtualBackend:
    """The `StageBackend` of the fixture `virtual`."""

    def __init__(self, fill: Fill, listen: Callable[[Log], None]) -> None:
        self.heap = self._virtual = Virtual()
        self.stand_ins = self._virtual.stand_ins
        self._fill = fill
        self._virtual.listen.append(listen)

    def client(self, name: str) -> Kernel:
        return self._virtual.add(name)

    def begin(self, processes: list[Process]) -> None:
        for process in processes:
            self._fill(self._virtual.add(process.name), process)
        self._virtual.start()

    def begun(self, names: set[str]) -> bool:
        return names <= self._virtual.processes.keys()

    def publish(self) -> None:
        self._virtual.publish()

    def is_paused(self, process: str) -> bool:  # noqa: ARG002
        return False

    def kernels(self) -> dict[str, Kernel]:
        return {name: world.kernel for name, world in self._virtual.processes.items() if world.up}

    def can_talk(self, process: str, other: str) -> bool:
        return {process, other} <= self.kernels().keys()

    def is_timer(self, event: Callable[..., object], values: tuple[Any, ...]) -> bool:
        happening = values[-1] if event == self._virtual._happen else None
        return isinstance(happening, partial) and getattr(happening.func, "__func__", None) is VirtualWorld.ring

    def listen(self, hear: Callable[[Log], None]) -> None:
        self._virtual.listen.append(hear)

    def disk_of(self, process: str) -> MemoryDisk:  # noqa: ARG002
        return self._virtual.disk

    def is_damaged(self, process: str) -> bool:  # noqa: ARG002
        return False

    def is_unharmed(self, process: str) -> bool:  # noqa: ARG002
        return True

    def unready(self) -> dict[str, str]:
        kernels = self.kernels().values()
        nodes = [cell for kernel in kernels for cell in kernel.cells.values() if cell.linked is not None]
        failed = {node: because for node, state, because in self._virtual.lives if node and state == "failed"}
        return {cell.name: "" for cell in nodes if cell.state != "ready"} | failed


class SimulatedBackend:
    """The `StageBackend` of the fixture `simulated`, with a launcher and a nemesis."""

    def __init__(self, sim: Simulation, fill: Fill, listen: Callable[[Log], None]) -> None:
        self.heap = self.sim = sim
        self.stand_ins = self.sim.stand_ins
        self.launcher = SimLauncher(self.sim, fill=fill)
        self.nemesis = Nemesis(self.sim, self.launcher, DAMAGE)
        self.sim.listen.append(listen)
        self._clients = 0

    def client(self, name: str) -> Kernel:
        self._clients += 1
        kernel = self.sim.boot(name, CLIENT_NUMBER, self._clients).kernel
        self.launcher.publish()
        return kernel

    def begin(self, processes: list[Process]) -> None:
        for process in processes:
            self.launcher.add(process)

    def begun(self, names: set[str]) -> bool:
        members = self.launcher.members
        running = {name for name in names if members[name].world is not None}
        if not all(members[name].bound for name in names):
            return False
        worlds = (world for world in self.sim.processes.values() if world.up and world.missed is None)
        return all(world.started and running <= world.incarnations.keys() for world in worlds)

    def kernels(self) -> dict[str, Kernel]:
        return {name: world.kernel for name, world in self.sim.processes.items() if world.up}

    def publish(self) -> None:
        self.launcher.publish()

    def is_paused(self, process: str) -> bool:
        return self.sim.processes[process].missed is not None

    def can_talk(self, process: str, other: str) -> bool:
        awake = all(self.sim.processes[name].missed is None for name in (process, other))
        way = self.sim.network.way
        return awake and way(process, other).plain and way(other, process).plain

    def is_timer(self, event: Callable[..., object], values: tuple[Any, ...]) -> bool:  # noqa: ARG002
        return getattr(event, "__func__", None) in _TIMERS

    def listen(self, hear: Callable[[Log], None]) -> None:
        self.sim.listen.append(hear)

    def disk_of(self, process: str) -> MemoryDisk:
        return self.sim.machines[process]

    def is_damaged(self, process: str) -> bool:
        return process in self.nemesis.damaged

    def is_unharmed(self, process: str) -> bool:
        is_paused = process in self.sim.processes and self.sim.processes[process].up and self.is_paused(process)
        return not (is_paused or self.is_damaged(process) or self.launcher.is_held(process))

    def unready(self) -> dict[str, str]:
        return self.launcher.unready(self.is_unharmed)

    def is_idle(self, world: ProcessWorld) -> bool:
        """Return whether a process has no pass to make, and waits for no disk and no handshake that can end."""
        for to, link in world.kernel.peers.links.items() if world.up else ():
            is_waiting = link.ours == "greeting" and not all(lane.empty() for lane in link.lanes)
            if is_waiting and to in self.kernels() and self.can_talk(world.process, to):
                return False

        def is_no_work(event: Callable[..., object], values: tuple[Any, ...]) -> bool:
            is_own = getattr(event, "__self__", None) in (world, world.disk_queues)
            return not is_own or event == world.take or self.is_timer(event, values)

        return self.sim.every(is_no_work)

    def last_arrival_ns(self, world: ProcessWorld) -> int:
        """Return the time at which all frames that a process has sent so far will have arrived."""
        return max(max(self.sim.network.way(world.process, other).last_ns) for other in self.sim.processes)


_TIMERS = frozenset(
    {
        ProcessWorld._ring,
        Network._silence,
        Nemesis._do,
        Nemesis._undo,
        Nemesis._silenced,
        Nemesis._strike,
    }
)
