"""The virtual world: several kernels on one heap of events, in virtual time and without random faults.

Each kernel acts as a process. Frames pass the real codec and take `LATENCY_NS`. A disk operation takes `DISK_NS`,
and a sync `SYNC_NS`. A turn takes time too, or two actors could exchange messages for ever at one instant. The same
program always gives the same events.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from typing import Any

from zactor.actor import Actor
from zactor.kernel.caller import Caller
from zactor.kernel.cell import Wait
from zactor.kernel.delivery.peers import ProcessEntry
from zactor.kernel.formats.wire import ConnectionRoute
from zactor.kernel.hooks import OwnerHooks
from zactor.kernel.scheduler import Kernel
from zactor.message import Message, Ref
from zactor.sim.calls.async_steps import LoopOnDemand
from zactor.sim.calls.stand_ins import AsyncStep, stand_in
from zactor.sim.disk import MemoryDisk
from zactor.sim.guards.escapes import StandIns
from zactor.sim.heap import WALL_NS, Heap
from zactor.sim.world import Log
from zactor.units import TimeSpan, to_ns
from zactor.world import Call, Hear, InThread, Listen, Operation, Say, Write

LATENCY_NS = 100_000
DISK_NS = 20_000
SYNC_NS = 200_000
TURN_NS = 1_000


class Virtual(Heap):
    """Runs several kernels in virtual time, for tests. Drive it with `run` or `result`, and inspect it at any time.

    With `peer_timeout_ns`, processes send heartbeats, and notice a process that is silent for so long. The events
    then never end, so `run` needs a time limit.
    """

    def __init__(self, seed: int = 1, peer_timeout_ns: int = 0) -> None:
        super().__init__(seed)
        self.peer_timeout_ns = peer_timeout_ns
        self.processes: dict[str, VirtualWorld] = {}
        self.disk = MemoryDisk()
        self.logs: list[tuple[str, str, str, dict[str, Any]]] = []
        self.listen: list[Callable[[Log], None]] = []
        self.lives: list[tuple[str, str, str]] = []
        self.stand_ins: StandIns = {}
        self.links: dict[str, dict[str, tuple[str, ...]]] = {}  # the links that follow, for the next address book
        self._numbers: dict[str, int] = {}
        self._paused: dict[str, list[Callable[[], None]]] = {}  # events that wait for a paused process

    def add(self, process: str, incarnation: int = 1) -> Kernel:
        """Create a process and return its kernel. Add the nodes to that kernel, and then call `start`."""
        number = self._numbers.setdefault(process, len(self._numbers) + 1)
        world = VirtualWorld(self, process, incarnation)
        world.kernel = Kernel(
            world,
            process=process,
            number=number,
            incarnation=incarnation,
            run="virtual",
            peer_timeout_ns=self.peer_timeout_ns,
            hooks=OwnerHooks(on_state=world.on_state),
        )
        self.processes[process] = world
        return world.kernel

    def start(self) -> None:
        """Send the address book to all processes, and start their nodes."""
        self.publish()
        for world in self.processes.values():
            if world.up:
                world.kernel.life.start()

    def publish(self) -> None:
        """Send the address book to all processes. Clients (`@...`) get the book, but are not listed there."""
        members = {process: world for process, world in self.processes.items() if not process.startswith("@")}
        nodes = {name: process for process, world in members.items() for name in world.kernel.cells}
        entries = {process: ProcessEntry(world.incarnation, world.up) for process, world in members.items()}
        for process, world in self.processes.items():
            if world.up:
                self._happen(process, partial(world.kernel.peers.on_book, nodes, entries, dict(self.links)))

    def kill(self, process: str) -> None:
        """End a process between two events, as `kill -9` does. Its disk stays."""
        self.processes[process].up = False
        self.processes[process].steps.unload()
        self._paused.pop(process, None)
        self.publish()

    def restart(self, process: str) -> Kernel:
        """Create the next incarnation of a process. Add its nodes again, then call `start`."""
        incarnation = self.processes.pop(process).incarnation + 1
        return self.add(process, incarnation)

    def pause(self, process: str) -> None:
        """Pause a process, as SIGSTOP does. The others only notice its silence."""
        self._paused[process] = []

    def resume(self, process: str) -> None:
        """Resume a process, as SIGCONT does. The events that waited for it happen now, in their order."""
        for event in self._paused.pop(process):
            event()

    def outside(self, process: str) -> Outside:
        """Spawn a new actor in a process, through which a test asks and tells, and return that actor."""
        kernel = self.processes[process].kernel
        kernel.life.spawn(Outside, f"outside-{len(kernel.cells)}")
        actor = next(reversed(kernel.cells.values())).actor
        assert isinstance(actor, Outside)
        return actor

    def push_for(self, process: str, at_ns: int, event: Callable[[], None]) -> None:
        """Plan an event for a process. If the process is paused then, the event waits."""
        self.push(at_ns, self._happen, process, event)

    def _happen(self, process: str, event: Callable[[], None]) -> None:
        missed = self._paused.get(process)
        if missed is None:
            event()
        else:
            missed.append(event)

    def run(
        self,
        seconds: TimeSpan | None = None,
        until: Callable[[], object] | None = None,
        events_max: int = 10_000_000,
    ) -> None:
        """Run until no event is left, `seconds` have passed, or `until` is true."""
        end_ns = None if seconds is None else self.now_ns + to_ns(seconds)
        while (at_ns := self.next_ns()) is not None and not (until is not None and until()):
            if end_ns is not None and at_ns > end_ns:
                break
            self.step()
            assert self.events < events_max, "the system does not come to rest"
        if end_ns is not None and not (until is not None and until()):
            self.now_ns = max(self.now_ns, end_ns)

    def result(self, wait: Any) -> Any:
        """Run until an ask of an `Outside` actor has ended. Return the answer, or raise the failure."""
        assert isinstance(wait, Wait)
        wait.notify = wait.notify or (lambda _wait: None)
        self.run(until=lambda: wait.done)
        assert wait.done, "nothing is left to do, and there is no answer"
        if wait.error is not None:
            raise wait.error
        return wait.value


class Outside(Actor):
    """An actor without handlers, through which a test or the operator tells and asks other actors."""

    def to(self, name: str) -> Ref[Any]:
        """Return a ref to the actor with this name."""
        return Caller(self._cell).ref(name)

    def say(self, name: str, message: Message[Any]) -> None:
        """Tell `message` to the actor with this name."""
        self.tell(self.to(name), message)


class VirtualWorld:
    """The `World` of one process in a `Virtual`: gives its kernel virtual time, frames and a disk in memory."""

    def __init__(self, virtual: Virtual, process: str, incarnation: int) -> None:
        self.virtual = virtual
        self.process = process
        self.incarnation = incarnation
        self.up = True
        self.boot = 0
        self.kernel: Kernel
        self._has_failed = False
        self._alarm = 0
        self._cancelled: set[int] = set()
        self.steps = LoopOnDemand(self.now_ns, self._push, self._complete)
        self.report = self.steps.report
        self.has_threads = False
        self.has_jitter = False  # so a test can expect the very pauses that it has written

    def now_ns(self) -> int:
        return self.virtual.now_ns

    raw_ns = now_ns

    def clocks(self) -> tuple[int, int, int]:
        now_ns = self.now_ns()
        return now_ns, self.wall_ns(), now_ns

    def wall_ns(self) -> int:
        return WALL_NS + self.virtual.now_ns

    def random(self, purpose: str) -> random.Random:
        return self.virtual.stream(f"{self.process}#{self.incarnation}/{purpose}")

    def on_state(self, node: str, state: str, because: str) -> None:
        """Append a node's new state to `lives`. If the node has failed, its whole process gets no further pass."""
        self.virtual.lives.append((node, state, because))
        if state == "failed":
            self._has_failed = True

    def wake(self) -> None:
        self._push(self.virtual.now_ns + TURN_NS, self._run)

    def _push(self, at_ns: int, event: Callable[[], None]) -> None:
        self.virtual.push_for(self.process, at_ns, event)

    def _run(self) -> None:
        if self.up and not self._has_failed and self.kernel.run():
            self.wake()

    def alarm(self, at_ns: int) -> None:
        self._alarm += 1
        self._push(at_ns, partial(self.ring, self._alarm))

    def ring(self, number: int) -> None:
        """Run a pass for the alarm `number`, unless a later alarm has replaced that alarm."""
        if not self.up or self._has_failed:
            return
        if number == self._alarm and not self.kernel.armed:
            self._run()
        elif number == self._alarm:
            self._push(self.virtual.now_ns + TURN_NS, partial(self.ring, number))

    def send(self, process: str, lane: int, frame: bytes, blobs: list[bytes]) -> bool:
        route = ConnectionRoute.parse(process)
        target = self.virtual.processes.get(process if route is None else route.process)
        if target is None or not target.up:
            return True  # dropped, as by a socket whose peer is gone
        if route is not None and route.incarnation != target.incarnation:
            return True  # the connection for the answer ended with that incarnation
        # Answers, and all frames to a client, use the connection that the other side opened.
        token = "" if route is not None or process[:1] == "@" else "virtual"
        source = str(ConnectionRoute(self.process, self.incarnation, lane, token))

        def arrive() -> None:
            if target.up and self.virtual.processes.get(target.process) is target:
                target.kernel.receive(source, frame, blobs)

        self.virtual.push_for(target.process, self.virtual.now_ns + LATENCY_NS, arrive)
        return True

    def disconnect(self, process: str) -> None:
        pass  # frames already in flight arrive, in an old session

    def begin(self, token: int, operation: Operation) -> None:
        value: Any = None
        error: BaseException | None = None
        if isinstance(operation, Hear | Say):
            return  # no program connects to a virtual port
        try:
            if isinstance(operation, Listen):
                value = operation.address
            elif isinstance(operation, Call | InThread):
                value, error = stand_in(operation, self.virtual.stand_ins)
            else:
                value = self.virtual.disk.perform(operation)
        except Exception as problem:
            error = problem
        if isinstance(value, AsyncStep):
            self.steps.begin(token, value.awaitable)
        else:
            self._complete(token, value, error, SYNC_NS if type(operation).__name__.startswith("Sync") else DISK_NS)

    def _complete(self, token: int, value: Any, error: BaseException | None, span_ns: int = DISK_NS) -> None:
        def complete() -> None:
            if self.up and token not in self._cancelled:
                self.kernel.complete(token, value, error)
            self._cancelled.discard(token)

        self._push(self.virtual.now_ns + span_ns, complete)

    def overwrite(self, folder: str, file: str, data: bytes) -> None:
        if self.up and (folder, file) in self.virtual.disk.files:
            self.virtual.disk.perform(Write(folder, file, 0, data))

    def cancel(self, token: int) -> None:
        self._cancelled.add(token)
        self.steps.cancel(token)

    def interrupt(self, token: int) -> None:
        """Cancel the coroutine of a step, whose operation still completes: see `InterruptibleCalls`."""
        self.steps.cancel(token)

    def log(self, level: str, node: str, event: str, fields: dict[str, Any]) -> None:
        self.virtual.logs.append((level, node, event, fields))
        for listen in self.virtual.listen:
            listen((self.virtual.now_ns, level, node or self.process, event, fields))
