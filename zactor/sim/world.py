"""The simulated world: the processes of a topology on one heap of events, with all kinds of faults.

A `Simulation` has the shared parts: heap, trace, network, disks and clocks. A `ProcessWorld` is the `World` of one
incarnation of a process, and runs the same kernel and actors as the live world.

Events for a paused process wait, and events for a dead process are lost. After each pass, the process is busy for
`turn_ns`, or longer after many messages. Messages that arrive meanwhile are handled together.
"""

from __future__ import annotations

import heapq
import random
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec

from zactor.kernel.actors.following import FollowedLinks
from zactor.kernel.actors.topology_stamp import TopologyStamp
from zactor.kernel.cell import NOTHING, Cell
from zactor.kernel.delivery.busy import SIGN_EVERY_NS
from zactor.kernel.delivery.peers import ProcessEntry
from zactor.kernel.formats.wire import CONTROL, ConnectionRoute
from zactor.kernel.hooks import OwnerHooks
from zactor.kernel.scheduler import Kernel
from zactor.sim.calls.async_steps import LoopOnDemand
from zactor.sim.calls.stand_ins import AsyncStep, timed_stand_in
from zactor.sim.clock import SimClock
from zactor.sim.disk import Machine
from zactor.sim.guards.escapes import StandIns
from zactor.sim.heap import Heap, IntegerRng
from zactor.sim.network import Datagrams, Network, SimUdpPort
from zactor.sim.results.seen import repeatable
from zactor.sim.trace import BOOK, DISK, PASS, TIMER, Trace, traced
from zactor.storage.statefolder import StateNote, carry_out, noting
from zactor.world import Append, Call, InThread, Listen, Operation, PortOperation, Read, Say, Sync, SyncFolder, Write

MESSAGE_NS = 400
"""The least time that a message takes. Without it, a flood of messages would take no simulated time."""

MANY_PROCESSES = 200
"""A simulation with more processes avoids all work that grows with their square: see `launcher.py` and `swarm.py`."""

BLOCKED = "its loop is blocked by the fault `busy`"

Log = tuple[int, str, str, str, dict[str, Any]]
"""A log event of a simulation: true time, level, node, name, fields."""


class Knobs(msgspec.Struct, frozen=True, kw_only=True):
    """The usual delays of network, turns, disks and starts in a simulation. Each seed draws its own; they are no
    faults. With `is_instant`, the work of a process takes no time: see `instant.py`.
    """

    latency_ns: int = 100_000
    jitter_ns: int = 50_000
    turn_ns: int = 5_000
    disk_ns: int = 20_000
    sync_ns: int = 500_000
    boot_ns: int = 200_000_000
    is_instant: bool = False


class SimBook:
    """An address book, with all that each process would else compute from it again, at the square of the cost.

    `number` counts the books, and `changed` has the processes whose entries differ from those of the book before.
    """

    def __init__(
        self,
        nodes: dict[str, str],
        entries: dict[str, ProcessEntry],
        links: FollowedLinks | None,
        before: SimBook | None,
        stamp: TopologyStamp | None = None,
    ) -> None:
        is_alike = before is not None and list(before.nodes.items()) == list(nodes.items())
        self.nodes: dict[str, str] = before.nodes if before and is_alike else nodes  # a kernel compares by identity
        self.entries = entries
        self.links = links
        self.stamp = stamp
        self.number: int = before.number + 1 if before else 1
        former = before.entries if before else {}
        self.changed = [process for process in former | entries if former.get(process) != entries.get(process)]
        self.incarnations = {process: entry.incarnation for process, entry in entries.items() if entry.reachable}
        self.traced = traced(self.incarnations)


class Simulation(Heap):
    """The shared state of a simulated run: events, processes, network, disks and clocks.

    The functions in `listen` get each log event, and `after` is called after each pass of a process. `acted` counts
    the effects of faults.
    """

    def __init__(self, seed: int, knobs: Knobs, peer_timeout_ns: int) -> None:
        super().__init__(seed)
        self.knobs = knobs
        self.peer_timeout_ns = peer_timeout_ns
        self.trace = Trace()
        self.acted: Counter[str] = Counter()
        self.blackouts: Counter[str] = Counter()  # by process
        self.cuts: Counter[tuple[str, str]] = Counter()  # the faults `cut`, by path
        self.processes: dict[str, ProcessWorld] = {}
        self.machines: dict[str, Machine] = {}
        self.clocks: dict[str, SimClock] = {}
        self.boots: dict[str, int] = {}  # the same for processes that share a steady clock
        # For pictures of the run: when processes ended; faults with their time and both sides; when all were undone.
        self.ends: list[tuple[int, str]] = []
        self.hits: list[tuple[int, Any, list[str], list[str]]] = []
        self.healed_ns: int | None = None
        self.wrong_ns: int | None = None  # when an invariant was first broken
        self._computers: dict[str, tuple[Machine, SimClock]] = {}
        self.network = self.new_network()
        self.datagrams = Datagrams(self)
        self.listen: list[Callable[[Log], None]] = []
        self.after: Callable[[ProcessWorld], None] | None = None
        self.observe: Callable[[ProcessWorld, str, str, str], None] = lambda _world, _node, _state, _because: None
        self.stand_ins: StandIns = {}
        self.deaths = 0
        self.inputs_before = 0  # inputs of incarnations that have ended
        self.worlds: list[ProcessWorld] = []  # all incarnations, also those that have ended

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        assert self.machines.keys() == self.clocks.keys() == self.boots.keys(), "a computer has a disk and a clock"
        assert self.processes.keys() <= self.machines.keys(), "each process has a computer"
        assert self.deaths == len(self.ends), "each end of a process is kept with its time"
        assert (self.wrong_ns or 0) <= self.now_ns, "a violation lies in the past"
        assert (self.healed_ns or 0) <= self.now_ns, "the healing lies in the past"

    def new_network(self) -> Network:
        """Return the network of this sort of simulation."""
        return Network(self, self.knobs.latency_ns, self.knobs.jitter_ns, self.acted)

    def new_world(self, process: str, number: int, incarnation: int) -> ProcessWorld:
        """Return the world of an incarnation, for `boot`."""
        return ProcessWorld(self, process, number, incarnation)

    def new_entry(self, incarnation: int, reachable: bool, gone: str | None) -> ProcessEntry:
        """Return the entry of a process for an address book."""
        return ProcessEntry(incarnation, reachable, gone)

    def boot(self, process: str, number: int, incarnation: int, host: str = "") -> ProcessWorld:
        """Create a new incarnation of a process, with the disk and the clock of the previous incarnation.

        All processes of a host share a disk and a clock. A process without a host has its own computer.
        """
        if process not in self.machines:
            computer = host or process
            if computer not in self._computers:
                machine = Machine(IntegerRng(self.stream(f"disk/{computer}")), self.acted)
                self._computers[computer] = machine, SimClock(acted=self.acted)
            self.machines[process], self.clocks[process] = self._computers[computer]
            self.boots[process] = list(self._computers).index(computer)
        world = self.new_world(process, number, incarnation)
        self.processes[process] = world
        self.worlds.append(world)
        return world

    def cell_in(self, process: str, actor: str) -> Cell | None:
        """Return the cell of an actor in the latest incarnation of a process, or None."""
        world = self.processes.get(process)
        return None if world is None else world.kernel.cells.get(actor)

    def neighbours(self, process: str) -> tuple[str, ...]:
        """Return all processes on the computer of `process`, including that process."""
        return tuple(name for name, machine in self.machines.items() if machine is self.machines[process])

    def close(self) -> None:
        """End the simulation and free its messages, which Python's garbage collector does not track."""
        for world in self.processes.values():
            world.up = False
            world.steps.unload()
        self.run_closers()
        self.end_handlers()
        self.heap.clear()
        for world in self.worlds:
            world.kernel.discard()

    def end_handlers(self) -> None:
        """End the handlers that still wait. Else their `finally` would run at any later time, without the guard."""
        for world in self.worlds:
            for cell in world.kernel.cells.values():
                _end_tasks(cell)

    def end(self, world: ProcessWorld) -> None:
        """End a process between two events. Its disk keeps what was written."""
        world.up = False
        world.steps.unload()
        world.missed = None
        self.deaths += 1
        self.ends.append((self.now_ns, world.process))
        self.inputs_before += world.inputs()
        self.network.died(world)

    def run_until(self, end_ns: int, enough: Callable[[], bool] | None = None) -> None:
        """Run all events up to `end_ns`, or until `enough` returns True.

        `enough` is asked after every 64 events for each 100 processes, since it may look at all processes.
        """
        heap = self.heap
        pop = heapq.heappop
        count = 0
        every = 64 * max(1, len(self.processes) // 100)
        while heap:
            entry = pop(heap)
            at_ns, _, event, values = entry
            if at_ns > end_ns:
                heapq.heappush(heap, entry)
                break
            if at_ns > self.now_ns:
                self.now_ns = at_ns
            event(*values)
            count += 1
            if not count & 63:
                self.trace.digest()
                if enough is not None and not count % every and enough():
                    end_ns = self.now_ns
                    break
        self.now_ns = max(self.now_ns, end_ns)
        self.events += count

    def forget(self, is_meant: Callable[[Callable[..., object], tuple[Any, ...]], bool]) -> list[tuple[Any, ...]]:
        """Remove the planned events for which `is_meant(function, arguments)` is true.

        Return their arguments, in the order in which the events would have happened.
        """
        kept = []
        removed = []
        for entry in self.heap:
            _, _, event, values = entry
            if is_meant(event, values):
                removed.append(entry)
            else:
                kept.append(entry)
        self.heap[:] = kept  # in place: `run_until` holds this list
        heapq.heapify(self.heap)
        return [values for _, _, _, values in sorted(removed)]

    def inputs(self) -> int:
        """Return the number of inputs of all actors: messages, timers, answers, and completed operations."""
        return self.inputs_before + sum(world.inputs() for world in self.processes.values() if world.up)


class ProcessWorld:
    """The `World` of one incarnation of a simulated process: gives its kernel time, frames, disk and passes."""

    def __init__(self, sim: Simulation, process: str, number: int, incarnation: int) -> None:
        self.sim = sim
        self.process = process
        self.number = number
        self.incarnation = incarnation
        self.up = True
        self.has_power = True
        # during a pause: the waiting events
        self.missed: list[tuple[Callable[..., object], tuple[Any, ...]]] | None = None
        self.paused_ns = 0  # when it was paused
        self.is_blocked = False  # the pause is a long turn
        self.directions: dict[str, Any] = {}  # to other processes; see `network`
        self.udp_ports: dict[str, SimUdpPort] = {}  # by the folder of their owner
        self.incarnations: dict[str, int] = {}  # the reachable incarnation of each process, by the address book
        self.started = False
        self._book_number = 0
        self._clock = sim.clocks[process]
        self._trace = sim.trace
        self._add = sim.trace.add
        self._turn_ns = sim.knobs.turn_ns
        self._busy_ns = 0
        self._alarm = self._alarm_ns = 0
        self._cancelled: set[int] = set()
        self.steps = LoopOnDemand(lambda: sim.now_ns, self._plan_for_steps, self._complete_call)
        self.report = self.steps.report
        self.has_threads = False
        self.send = partial(sim.network.send, self)
        self.disk_queues = self.new_disk_queues()
        # The fast paths of `QuickDisk`, `QuickReads` and `QuickNotes`.
        self.write_synced = self.disk_queues.write_synced
        self.read_cached = self.disk_queues.read_cached
        self.overwrite = self.disk_queues.overwrite
        self.hooks = OwnerHooks(on_state=self._observed, on_local_mail=self._hash_mail, failure_detail=repeatable)
        self.arrived_bytes: dict[str, int] = {}  # by source, of the connections that pass a bottleneck
        self.hooks.arrived_bytes = self.arrived_bytes.get
        self.kernel: Kernel = self.new_kernel()
        self.boot = sim.boots[process]

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        assert self.kernel.incarnation == self.incarnation, "each incarnation has its own kernel"
        assert self.started or not self._book_number, "the first address book starts the nodes"
        if self.up:
            assert self.missed is not None or not self.is_blocked, "the events of a blocked process wait"
            assert self.paused_ns <= self.sim.now_ns, "a pause has begun in the past"

    def draw_restore_failure(self) -> int | None:
        """Return after how many parts the restore that begins now fails, or None (`FailingRestores`)."""
        machine = self.sim.machines[self.process]
        if not machine.failing_restores:
            return None
        machine.failing_restores -= 1
        self.sim.acted["fail_restore"] += 1
        machine.on_failed_restore(self)
        return machine.rng.below(1 << machine.rng.below(8))

    def new_disk_queues(self) -> DiskQueues:
        """Return the queues of this incarnation's disk operations."""
        return DiskQueues(self)

    def new_kernel(self) -> Kernel:
        """Return the kernel of this incarnation."""
        return Kernel(
            self,
            process=self.process,
            number=self.number,
            incarnation=self.incarnation,
            run="sim",
            key="sim",
            peer_timeout_ns=self.sim.peer_timeout_ns,
            hooks=self.hooks,
        )

    def _hash_mail(self, number: int, message: Any) -> None:
        """Add a local message to the trace. Other messages are hashed with their frames."""
        self._trace.mail(self.sim.now_ns, self.number, number, message)

    def inputs(self) -> int:
        """Return how many inputs the actors of this incarnation have handled."""
        return sum(cell.handled for cell in self.kernel.cells.values())

    def _observed(self, node: str, state: str, because: str) -> None:
        if self.up:
            self.sim.observe(self, node, state, because)

    # --- events from outside
    def pause(self) -> None:
        """Pause the process, as SIGSTOP does. Its events wait until `resume`."""
        self.is_blocked = False
        if self.missed is None:
            self.missed = []
            self.paused_ns = self.sim.now_ns

    def block(self) -> None:
        """Block the process until `resume`, as a long turn does. It still sends its peers the signs that it is busy."""
        if self.missed is None:
            self.pause()
            self.is_blocked = True
            self.sim.push(self.sim.now_ns + 2 * SIGN_EVERY_NS, self._send_signs, self.paused_ns)

    def _send_signs(self, since_ns: int) -> None:
        if not (self.up and self.is_blocked and self.paused_ns == since_ns):
            return
        sim = self.sim
        source = str(ConnectionRoute(self.process, self.incarnation, CONTROL, "watchdog"))
        for process, frame in self.kernel.peers.busy.frames(BLOCKED, sim.now_ns - since_ns).items():
            way = sim.network.way(self.process, process)
            if not way.shut:
                sim.push(sim.now_ns + way.delay_ns, sim.processes[process].take, source, frame, ())
        sim.push(sim.now_ns + SIGN_EVERY_NS, self._send_signs, since_ns)

    def resume(self) -> None:
        """End a pause: the events that waited happen now, in their order."""
        missed = self.missed or []
        self.missed = None
        if missed:
            self.sim.acted["busy" if self.is_blocked else "pause"] += 1
        self.is_blocked = False
        for event, values in missed:
            event(*values)

    def defer_if_away(self, event: Callable[..., object], *values: Any) -> bool:
        """Keep an event of a paused process for `resume`. Return whether the process is paused or dead."""
        if self.missed is not None and self.up:
            self.missed.append((event, values))
            return True
        return not self.up

    def take(self, source: str, frame: bytes, blobs: Sequence[bytes]) -> None:
        """Give an arriving frame to the kernel, and run or plan a pass."""
        if self.missed is not None or not self.up:
            self.defer_if_away(self.take, source, frame, blobs)
            return
        kernel = self.kernel
        now_ns = self.sim.now_ns
        self._add((now_ns, self.number, frame))
        if blobs and blobs[0].__class__ is bytes:  # the frame of a fragment has its checksum
            self._add(blobs)
        if kernel.armed:
            kernel.receive(source, frame, blobs)
            return
        kernel.armed = True
        kernel.receive(source, frame, blobs)
        if now_ns >= self._busy_ns:
            self._pass(now_ns)
        else:
            self.sim.push(self._busy_ns, self.run)

    def lost_source(self, source: str) -> None:
        """Tell the kernel that an incoming connection has ended."""
        if not self.defer_if_away(self.lost_source, source):
            self.kernel.disconnected(source, "its connection has ended")

    def use_book(self, book: SimBook) -> None:
        """Take an address book, and disconnect from incarnations that are gone. The first book starts the nodes."""
        if self.defer_if_away(self.use_book, book):
            return
        self._add((self.sim.now_ns, self.number, BOOK, 0, book.traced))
        for process in [*self.directions]:
            if process[:1] != "@" and book.incarnations.get(process) != self.incarnations.get(process):
                self.sim.network.disconnect(self, process)
        self.incarnations = book.incarnations
        changed = book.changed if book.number == self._book_number + 1 else None
        self._book_number = book.number
        if book.stamp is not None:
            self.kernel.following.use_stamp(book.stamp, book.links or {})
        self.kernel.peers.on_book(book.nodes, book.entries, book.links, changed)
        if not self.started:
            self.started = True
            self.kernel.life.start()

    def run(self) -> None:
        """Run a pass of the kernel."""
        if self.missed is None and self.up:
            self._pass(self.sim.now_ns)
        else:
            self.defer_if_away(self.run)

    def _pass(self, now_ns: int) -> None:
        kernel = self.kernel
        handled = kernel.handled
        more = kernel.run()
        self._add((now_ns, self.number, PASS, kernel.sequence))
        self._busy_ns = now_ns + max(self._turn_ns, (kernel.handled - handled) * MESSAGE_NS)
        if more and self.up:
            self.sim.push(self._busy_ns, self.run)
        after = self.sim.after
        if after is not None:
            after(self)

    # --- the methods of `World`, for the kernel
    def now_ns(self) -> int:
        clock = self._clock
        return self.sim.now_ns if clock.is_true else clock.local_ns(self.sim.now_ns)

    raw_ns = now_ns

    def clocks(self) -> tuple[int, int, int]:
        now_ns = self.now_ns()
        return now_ns, self.wall_ns(), now_ns

    def wall_ns(self) -> int:
        return self._clock.wall_ns(self.sim.now_ns)

    def random(self, purpose: str) -> random.Random:
        return self.sim.stream(f"{self.process}#{self.incarnation}/{purpose}")

    def wake(self) -> None:
        self.sim.push(max(self._busy_ns, self.sim.now_ns + 1), self.run)

    def alarm(self, at_ns: int) -> None:
        self._alarm = number = self._alarm + 1
        self._alarm_ns = at_ns
        self.sim.push(max(self._clock.true_ns(at_ns), self._busy_ns), self._ring, number)

    def _ring(self, number: int) -> None:
        if number != self._alarm or self.defer_if_away(self._ring, number) or self.kernel.armed:
            return
        if self.now_ns() < self._alarm_ns:  # the clock was slowed down since the alarm was set
            self.alarm(self._alarm_ns)
            return
        now_ns = self.sim.now_ns
        self._add((now_ns, self.number, TIMER, number))
        self._pass(now_ns)

    def disconnect(self, process: str) -> None:
        self.sim.network.disconnect(self, process)

    def begin(self, token: int, operation: Operation) -> None:
        if not self.up:
            return
        if isinstance(operation, (Call, InThread)):
            slept_ns, value, error = timed_stand_in(operation, self.sim.stand_ins)
            if isinstance(value, AsyncStep):
                self.steps.begin(token, value.awaitable)
            else:
                self._complete_call(token, value, error, slept_ns)
        elif isinstance(operation, PortOperation):
            self._use_port(token, operation)
        else:
            self.disk_queues.begin(token, operation)

    def _use_port(self, token: int, operation: PortOperation) -> None:
        """Perform an actor's socket operation: listen, send or receive. Only UDP carries data in a simulation."""
        sim = self.sim
        if isinstance(operation, Listen):
            done: tuple[Any, BaseException | None] = (operation.address, None)
            if operation.address.startswith("udp://"):
                done = sim.datagrams.listen(self, operation)
            sim.push(sim.now_ns + sim.knobs.disk_ns, self.complete, token, *done)
        elif isinstance(operation, Say):
            sim.datagrams.say(self, operation)
        else:
            sim.datagrams.hear(self, token, operation)

    def complete(self, token: int, value: Any, error: BaseException | None) -> None:
        """Give the kernel the result or the error of the operation `token`, unless the operation was cancelled."""
        if self.defer_if_away(self.complete, token, value, error):
            return
        self._trace.value(self.sim.now_ns, self.number, DISK, (token, value, str(error) if error else None))
        if token in self._cancelled:
            self._cancelled.discard(token)
        else:
            self.kernel.complete(token, value, error)

    def cancel(self, token: int) -> None:
        self._cancelled.add(token)
        self.steps.cancel(token)

    def interrupt(self, token: int) -> None:
        """Cancel the coroutine of a step, whose operation still completes: see `InterruptibleCalls`."""
        self.steps.cancel(token)

    def _complete_call(self, token: int, value: Any, error: BaseException | None, slept_ns: int = 0) -> None:
        sim = self.sim
        sim.push(sim.now_ns + sim.knobs.disk_ns + slept_ns, self.complete, token, value, error)

    def _plan_for_steps(self, at_ns: int, event: Callable[[], None]) -> None:
        def happen() -> None:
            if not self.defer_if_away(happen):
                event()

        self.sim.push(at_ns, happen)

    def log(self, level: str, node: str, event: str, fields: dict[str, Any]) -> None:
        if not self.up:
            return
        sim = self.sim
        self._trace.log(sim.now_ns, self.number, event, node, fields)
        log = (sim.now_ns, level, node or self.process, event, fields)
        for listen in sim.listen:
            listen(log)


def _end_tasks(cell: Cell) -> None:
    """Cancel suspended handlers: each refers to its task and its message, and would never be freed."""
    for task in cell.tasks or ():
        task.mail = NOTHING
        with suppress(Exception):  # from a `finally` that raises, or awaits
            task.variables.run(task.coroutine.close)


# --- the order and the duration of disk operations. `disk.py` has their effects
INLINE_BYTES = 64 << 10
"""The largest write that happens at once. A larger write waits in its folder's queue."""

QUICK_SYNC_NS = 1_000_000
"""A disk counts as fast if its usual sync takes at most this time."""


class DiskQueues:
    """The pending disk operations of one incarnation of a process, in a queue for each folder.

    As in the live world, the operations of a folder run one after another. A small write happens at once, and only its
    completion takes time. A sync takes its place in the queue, but later operations do not wait for its end.
    """

    def __init__(self, world: ProcessWorld) -> None:
        self._world = world
        self._sim = world.sim
        self.machine = world.sim.machines[world.process]
        self.notes: dict[str, StateNote] = {}  # the notes of the state folders that this incarnation has not used yet
        self.strike: Callable[[int], None] | None = None  # gets a time in the next sync, at which the process ends
        self._queues: dict[str, deque[tuple[int, Any]]] = defaultdict(deque)  # by folder: tokens and operations
        self._written_ns: dict[str, int] = {}  # by folder: when its last immediate write completes

    def begin(self, token: int, operation: Any) -> None:
        """Begin a disk operation. The world's `complete` gets the result later."""
        sim = self._sim
        folder = operation.folder
        sim.trace.value(sim.now_ns, self._world.number, DISK, operation)
        problem = self._prepare(folder)
        if problem is not None:
            sim.push(sim.now_ns + sim.knobs.disk_ns, self._world.complete, token, None, problem)
            return
        queue = self._queues[folder]
        if not queue and isinstance(operation, Sync):
            self._sync(token, operation)
        elif not queue and isinstance(operation, (Append, Write)) and len(operation.data) <= INLINE_BYTES:
            at_ns = max(sim.now_ns + self.machine.span_ns(sim.knobs.disk_ns), self._written_ns.get(folder, 0))
            self._written_ns[folder] = at_ns
            sim.push(at_ns, self._world.complete, token, *self.machine.attempt(operation))
        else:
            queue.append((token, operation))
            if len(queue) == 1:
                self._start_next(operation)

    def write_synced(self, write: Write) -> bool:
        """Write and sync at once in half of the calls, if the disk is fast and well. Return whether that was done."""
        machine = self.machine
        is_well = self._world.up and self.strike is None and not machine.failing_syncs and machine.slowness == 1
        if not is_well or machine.stalled is not None or self._sim.knobs.sync_ns > QUICK_SYNC_NS or machine.rng.bits(1):
            return False
        self._sim.trace.value(self._sim.now_ns, self._world.number, DISK, write)
        machine.do(write)
        machine.do(Sync(write.folder, (write.file,)))
        return True

    def overwrite(self, folder: str, file: str, data: bytes) -> None:
        """Overwrite the start of an existing file at once, without a sync. A power failure may undo the write."""
        if self._world.up and (folder, file) in self.machine.files:
            self.machine.attempt(Write(folder, file, 0, data))

    def read_cached(self, read: Read) -> bytes | None:
        """Read at once in three of four calls, if the folder is idle and the disk is not slow. Else return None."""
        machine = self.machine
        if not self._world.up or self._queues.get(read.folder) or machine.slowness > 1 or not machine.rng.bits(2):
            return None
        self._sim.trace.value(self._sim.now_ns, self._world.number, DISK, read)
        content: bytes | None = machine.attempt(read)[0]
        return content

    def _prepare(self, folder: str) -> Exception | None:
        """Write the file that describes a node's state folder before its first use, as the live world does.

        Return the error, if any.
        """
        note = self.notes.get(folder)
        if note is not None:
            try:
                carry_out(noting(folder, note), self.machine.do)
            except Exception as error:
                return error
            del self.notes[folder]
        return None

    def _sync(self, token: int, operation: Sync) -> None:
        span_ns = self.machine.span_ns(self._sim.knobs.sync_ns)
        self._plan_strike(span_ns)
        self._sim.push(self._sim.now_ns + span_ns, self._finish_sync, token, operation, self.machine.mark(operation))

    def _plan_strike(self, span_ns: int) -> None:
        """If a fault waits for a sync, plan that fault for a random moment of this sync, or soon after."""
        if self.strike is not None:
            self.strike(self._sim.now_ns + self.machine.rng.below(3 * span_ns // 2))
            self.strike = None

    def _start_next(self, operation: Any) -> None:
        span_ns = self._sim.knobs.disk_ns
        marks = None
        if isinstance(operation, SyncFolder):
            span_ns = self._sim.knobs.sync_ns
            marks = self.machine.mark(operation)
            self._plan_strike(span_ns)
        at_ns = max(self._sim.now_ns + self.machine.span_ns(span_ns), self._written_ns.get(operation.folder, 0))
        self._sim.push(at_ns, self._finish_next, operation.folder, marks)

    def _finish_next(self, folder: str, marks: Any) -> None:
        """Finish the first operation in a folder's queue, and start the next. Only a `SyncFolder` has `marks`."""
        if self._world.defer_if_away(self._finish_next, folder, marks):
            return
        queue = self._queues[folder]
        token, operation = queue.popleft()
        if marks is None:
            outcome = self.machine.attempt(operation)
        while queue:
            _, following = queue[0]
            if not isinstance(following, Sync):
                self._start_next(following)
                break
            self._sync(*queue.popleft())
        if marks is None:
            self._world.complete(token, *outcome)
        else:
            self._finish_sync(token, operation, marks)

    def _finish_sync(self, token: int, operation: Sync | SyncFolder, marks: Any) -> None:
        if self.machine.stalled is not None:
            self.machine.stalled.append(partial(self._finish_sync, token, operation, marks))
        elif not self._world.defer_if_away(self._finish_sync, token, operation, marks):
            self._world.complete(token, None, self.machine.settle(operation, marks))
