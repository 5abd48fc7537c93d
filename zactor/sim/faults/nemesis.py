"""The nemesis causes the faults of a schedule in a simulation, and undoes them at the end.

`FaultBudget` prevents the faults that the system does not promise to survive. A prevented fault counts as *spared*. A
*crew* is a group of processes that a fault hits together, such as all processes of a host.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from functools import partial
from itertools import filterfalse
from typing import Literal

from zactor.sim.clock import SimClock
from zactor.sim.disk import Machine
from zactor.sim.faults.down_limits import DownLimits
from zactor.sim.launcher import SimLauncher
from zactor.sim.network import NetworkPath
from zactor.sim.paths import Bottleneck, SteadyPaths
from zactor.sim.trace import FAULT
from zactor.sim.world import ProcessWorld, Simulation
from zactor.topology.trials import DAMAGE, FAULTS, Fault

OF_COMPUTERS = frozenset(
    {"power", "blink", "slow_disk", "stall_disk", "full_disk", "fail_sync", "misdirect", "rot"}
    | {"step", "wrong_clock", "drift"}
)
"""The faults of power, disk and clock, which hit all processes of a host."""

ENDINGS = frozenset({"kill", "power", "blink", "fail_sync"})
"""The faults that end a process."""

HALTED_NS = 2 * 10**9
"""The time for which a peer stays halted after `fail_restore`, in which clients may ask it."""

MISREADS_MAX = 12
"""The most misdirected reads in a row in a topology with shards. After 16, a copy takes its file for damaged."""

Restraint = Literal["none", "spares data", "calm"]
"""How far the nemesis holds back for an operator."""

SPARED_KINDS: dict[Restraint, AbstractSet[str]] = {
    "none": frozenset(),
    "spares data": {"stop", *DAMAGE},
    "calm": FAULTS.keys(),
}
"""The faults that each restraint skips."""


class Nemesis:
    """Causes faults in a simulation, within the budget `damage`.

    `did` is called with each fault and "done" or "spared". `damaged` has the processes whose durable data is
    damaged.
    """

    def __init__(self, sim: Simulation, launcher: SimLauncher, damage: int | Mapping[str, int] | None) -> None:
        self._sim = sim
        self._launcher = launcher
        self._budget = FaultBudget(sim, launcher, damage)
        self.damaged = self._budget.damaged
        self._stopped: dict[str, Fault] = {}
        self._wrong_ns: dict[SimClock, int] = {}  # by how much a clock is wrong for a moment
        self._restraint: Restraint = "none"
        self.faults: Counter[str] = Counter()
        self.spared: Counter[str] = Counter()
        self.did: Callable[[Fault, str], None] = lambda _fault, _what: None
        self.struck: Callable[[Fault], None] = lambda _fault: None
        """Called when a fault that has waited for a write ends its processes."""
        trial = launcher.topology.sim if launcher.topology else None
        if trial is not None and trial.paths:
            sim.network.shape = SteadyPaths(sim, trial.paths, self.processes).shape

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        sim = self._sim
        assert self.damaged is self._budget.damaged, "the checks skip the processes that the budget has let be damaged"
        assert self.damaged <= sim.machines.keys(), "only a process that has had a disk is damaged"
        assert all(fault.do == "stop" for fault in self._stopped.values()), "only `stop` keeps a process down"
        if self._restraint == "calm":
            is_armed = any(world.disk_queues.strike for world in sim.processes.values())
            assert not is_armed, "no fault waits for a sync while the nemesis is calm"

    def schedule(self, faults: Sequence[Fault], since_ns: int | None = None) -> None:
        """Plan each fault for its time `at_ns`, counted from `since_ns`, or else from now."""
        since_ns = self._sim.now_ns if since_ns is None else since_ns
        for fault in faults:
            self._sim.push(since_ns + fault.at_ns, self._do, fault)

    def shorten(self, fault: Fault, end_ns: int) -> None:
        """End a fault that has begun at the time `end_ns`, which is before its planned end."""
        for values in self._sim.forget(lambda event, values: event == self._undo and values[0] is fault):
            self._sim.push(end_ns, self._undo, *values)

    def heal(self) -> None:
        """End the passing faults, such as partitions, pauses and disk faults, and cancel the planned faults.

        Damaged data, stepped or drifting clocks, and processes that were stopped without `for` stay as they are.
        """
        self._cancel(self.cause, self._do, self._undo, self._silenced)
        self._sim.healed_ns = self._sim.now_ns
        self._undo_all()

    def calm(self) -> None:
        """End the passing faults, as `heal` does, and skip new faults until `spare_data` or `spare_nothing`."""
        if self._restraint != "calm":
            self._restraint = "calm"
            self._cancel(self._undo)
            self.disarm()
            self._undo_all()

    def spare_data(self) -> None:
        """Skip from now on the faults that stop a process or damage its data, since an operator does that already."""
        self._restraint = "spares data"

    def spare_nothing(self) -> None:
        """End `calm` and `spare_data`: cause all kinds of faults again."""
        self._restraint = "none"

    def _cancel(self, *methods: Callable[..., None]) -> None:
        """Remove all planned calls of these methods."""
        self._sim.forget(lambda event, _values: event in methods)

    def _undo_all(self) -> None:
        sim = self._sim
        sim.network.heal()
        for machine in sim.machines.values():
            machine.failing_syncs = machine.misdirected_reads = machine.failing_restores = 0
            machine.slowness = 1
            machine.limit(None)
            machine.end_stall()
        for clock in list(self._wrong_ns):
            self._set_back(clock)
        for world in sim.processes.values():
            if world.missed is not None:  # it is paused
                world.resume()
        for process, fault in list(self._stopped.items()):
            if fault.for_ns:
                self._start(process)

    def disarm(self) -> None:
        """Cancel the faults that wait for a process's next sync, even if that sync has begun."""
        self._cancel(self._strike_in_sync)
        for world in self._sim.processes.values():
            world.disk_queues.strike = None

    def bring_back(self) -> None:
        """Start all processes that a `stop` fault has stopped."""
        for process in list(self._stopped):
            self._start(process)

    def silence(self, names: Sequence[str]) -> None:
        """Pause the processes with these names for good. To their peers, that looks like a dead computer."""
        for process in self.processes(names):
            if (world := self._launcher.members[process].world) is not None:
                self._pause(world)

    def processes(self, names: Sequence[str]) -> list[str]:
        """Return the processes for these names, each once. A name is a node, an instance, a client, a place, or `*`."""
        members = self._launcher.members
        homes = {each.name: name for name, member in members.items() for each in member.process.instances}
        found: dict[str, None] = {}
        for name in names:
            if name == "*":
                found |= dict.fromkeys([*members, *filter(_is_client, self._sim.processes)])
            elif _is_client(name):
                found[name] = None
            elif _is_place(name):
                found |= dict.fromkeys(self._launcher.at_place(name))
            elif "/" in name and name in homes:  # a replica: a fault of many would else search all nodes for each
                found[homes[name]] = None
            else:
                meant = (home for node, home in homes.items() if node == name or node.startswith(f"{name}/"))
                found |= dict.fromkeys(meant)
        return list(found)

    def cause(self, fault: Fault) -> None:
        """Cause a fault now, unless it is spared."""
        self._do(fault)

    def _do(self, fault: Fault) -> None:
        self._sim.trace.value(self._sim.now_ns, 0, FAULT, str(fault))
        done = False
        if fault.do in SPARED_KINDS[self._restraint]:
            self.spared[fault.do] += 1
        elif fault.others:
            done = bool(self._hit_paths(fault, self._pairs(fault, self.processes(fault.nodes))))
        else:
            for crew in self._crews(fault):
                done |= self._hit(fault, crew)
        self.note(fault, is_done=done)

    def note(self, fault: Fault, *, is_done: bool) -> None:
        """Report a fault to `did`. If the fault was done, count it, and keep it for the viewer."""
        sim = self._sim
        if is_done:
            self.faults[fault.do] += 1
            sim.hits.append((sim.now_ns, fault, self.processes(fault.nodes), self.processes(fault.others)))
        self.did(fault, "done" if is_done else "spared")

    def _crews(self, fault: Fault) -> list[tuple[str, ...]]:
        """Return the processes to hit, in groups that are hit together: a place, a computer, or a single process."""
        crews: dict[tuple[str, ...], None] = {}
        for name in fault.nodes:
            names = tuple(each for each in self.processes([name]) if not _is_client(each))
            if _is_place(name):
                crews[names] = None
            elif fault.do in OF_COMPUTERS:
                computers = (self._budget.neighbours(each) for each in names if each in self._sim.machines)
                crews |= dict.fromkeys(computers)
            else:
                crews |= dict.fromkeys((each,) for each in names)
        return [crew for crew in crews if crew]

    def _pairs(self, fault: Fault, names: list[str]) -> list[tuple[str, str]]:
        others = self.processes(fault.others)
        if "*" in fault.nodes:  # all processes except the other side
            names = list(filterfalse({*others}.__contains__, names))
        others = list(filterfalse({*names}.__contains__, others))
        pairs = [(name, other) for name in names for other in others]
        return pairs if fault.one_way else pairs + [(other, name) for name, other in pairs]

    # --- faults of processes, their disks and their clocks
    def _hit(self, fault: Fault, crew: tuple[str, ...]) -> bool:
        """Hit a group of processes with a fault. Return whether anything was done."""
        sim = self._sim
        if not sim.machines.keys() >= {*crew} or not self._budget.grant(fault, crew, self._stopped.keys()):
            self.spared[fault.do] += 1
            return False
        members = [self._launcher.members[each] for each in crew]
        if fault.do in ("kill", "power", "blink", "pause", "busy"):
            worlds = [member.world for member in members if member.world is not None]
            self._halt(fault, worlds)
            return bool(worlds)
        if fault.do == "stop":
            self._stop(fault, crew)
            return True
        done = False
        for machine, clock in dict.fromkeys((sim.machines[each], sim.clocks[each]) for each in crew):
            done |= self._hit_computer(fault, machine, clock)
        return done

    def _halt(self, fault: Fault, worlds: list[ProcessWorld]) -> None:
        """Pause processes, or end them: at once, or with `writing` when any of them next syncs."""
        if fault.do not in ("pause", "busy") and not fault.writing:
            self._strike(fault, worlds)
            return
        for world in worlds:
            if fault.writing:
                world.disk_queues.strike = partial(self._plan_strike, fault, worlds)
                continue
            if fault.do == "busy":
                world.block()
            else:
                self._pause(world)
            self._later(fault, self._resume, world)

    def _plan_strike(self, fault: Fault, worlds: list[ProcessWorld], at_ns: int) -> None:
        self._sim.push(at_ns, self._strike_in_sync, fault, worlds)

    def _strike_in_sync(self, fault: Fault, worlds: list[ProcessWorld]) -> None:
        """End the processes of a fault that has waited for a sync. `disarm` cancels this event, and `heal` does not."""
        self._strike(fault, worlds)

    def _pause(self, world: ProcessWorld) -> None:
        world.pause()
        self._sim.push(self._sim.now_ns + self._sim.peer_timeout_ns, self._silenced, world, world.paused_ns)

    def _stop(self, fault: Fault, crew: tuple[str, ...]) -> None:
        for process in crew:
            self._stopped[process] = fault
            self._launcher.stop(process)
            self._sim.acted[fault.do] += 1
            if fault.for_ns:
                self._later(fault, self._start, process)

    def _hit_computer(self, fault: Fault, machine: Machine, clock: SimClock) -> bool:
        """Apply a fault to the disk or the clock of a computer, and plan the end of a passing fault.

        Return whether anything was done.
        """
        match fault.do:
            case "slow_disk":
                machine.slowness = 10 * fault.times
                end_ns = self._sim.now_ns + fault.for_ns
                machine.slow_left_ns = lambda: end_ns - self._sim.now_ns
                self._later(fault, setattr, machine, "slowness", 1)
            case "stall_disk":
                machine.stall()
                self._later(fault, machine.end_stall)
            case "full_disk":
                machine.limit(0)
                self._later(fault, machine.limit, None)
            case "fail_sync":
                machine.failing_syncs += fault.times
            case "fail_restore":
                machine.failing_restores += fault.times
                machine.on_failed_restore = self._plan_restart
            case "misdirect":
                machine.misdirected_reads += fault.times
                machine.may_misread = partial(self._budget.may_misread, machine)
            case "rot":
                flipped = [machine.rot() for _ in range(fault.times)]
                return any(flipped)
            case "step":
                clock.offset_ns += fault.by_ns
            case "wrong_clock":
                clock.offset_ns += fault.by_ns
                self._wrong_ns[clock] = self._wrong_ns.get(clock, 0) + fault.by_ns
                self._sim.acted[fault.do] += 1
                self._later(fault, self._set_back, clock)
            case "drift":
                clock.drift(self._sim.now_ns, 1000 * fault.ppm)
        return True

    def _plan_restart(self, world: ProcessWorld) -> None:
        """Let an operator restart a process whose state machine has halted. `heal` does not cancel that."""

        def restart() -> None:
            if world.up:
                self._launcher.kill(world, "nemesis: fail_restore", starts_at_once=True)

        self._sim.push(self._sim.now_ns + HALTED_NS, restart)

    def _set_back(self, clock: SimClock) -> None:
        clock.offset_ns -= self._wrong_ns.pop(clock, 0)

    def _start(self, process: str) -> None:
        if self._stopped.pop(process, None) is not None:
            self._launcher.let(process)

    def _strike(self, fault: Fault, worlds: list[ProcessWorld]) -> None:
        """End all these processes at once, if the budget allows the end of each.

        Unless the fault is `kill`, their computers lose power: their other processes end, and unsynced data is lost.
        """
        worlds = [world for world in worlds if world.up]
        if fault.do != "kill":  # while the fault waited for a sync, other processes may have started on these computers
            machines = [self._sim.machines[world.process] for world in worlds]
            others = [each.world for each in self._launcher.members.values() if each.world and each.world not in worlds]
            worlds += [each for each in others if each.up and self._sim.machines[each.process] in machines]
        if not worlds or not all(self._budget.may_end(world.process, 1) for world in worlds):
            return
        if not self._budget.down.allow([world.process for world in worlds]):
            return
        if fault.writing:
            self.struck(fault)
        for world in worlds:
            self._launcher.kill(world, f"nemesis: {fault.do}", starts_at_once=fault.at_once)
        self._sim.acted[fault.do] += 1
        if fault.do != "kill":
            for world in worlds:
                world.has_power = False
                self._sim.blackouts[world.process] += 1
            for machine in dict.fromkeys(self._sim.machines[world.process] for world in worlds):
                machine.lose_power()

    def _later(self, fault: Fault, event: Callable[..., object], *values: object) -> None:
        # The detour through `_undo` lets `calm` and `shorten` find these events.
        self._sim.push(self._sim.now_ns + fault.for_ns, self._undo, fault, event, values)

    def _undo(self, _fault: Fault, event: Callable[..., object], values: tuple[object, ...]) -> None:
        event(*values)

    def _silenced(self, world: ProcessWorld, since_ns: int) -> None:
        if world.up and world.missed is not None and world.paused_ns == since_ns:  # still the same pause
            self._sim.network.silenced(world.process)

    def _resume(self, world: ProcessWorld) -> None:
        if world.up and world.missed is not None:
            world.resume()

    # --- faults of the paths between processes
    def _hit_paths(self, fault: Fault, pairs: list[tuple[str, str]]) -> list[tuple[str, str]]:
        """Apply a fault to the paths between these pairs. Return the pairs where something was done."""
        network = self._sim.network
        if fault.do == "cut":
            pairs = [pair for pair in pairs if network.cut(*pair)]
            self._sim.acted["cut"] += len(pairs)
            self._sim.cuts.update(pairs)
            return pairs
        if fault.do == "narrow":
            self._narrow(fault, pairs)
            return pairs
        for source, target in pairs:
            way = network.way(source, target)
            match fault.do:
                case "partition":
                    network.shut(source, target)
                    if fault.in_flight:
                        network.recall(source, target)
                    if fault.then_cut:
                        self._later(fault, network.cut, source, target)
                    self._later(fault, network.open, source, target)
                    continue
                case "refuse":
                    way.refused = tuple(kind.encode() for kind in fault.messages)
                    self._later(fault, self._restore, way, "refused", ())
                case "slow":
                    way.extra_ns = fault.by_ns
                    self._later(fault, self._restore, way, "extra_ns", 0)
                case "far":
                    way.lengthen(fault.by_ns)
                    self._later(fault, way.lengthen, -fault.by_ns)
                case "lose" | "double" | "reorder":
                    name = f"{fault.do}s"
                    setattr(way, name, fault.rate)
                    if fault.do == "lose":
                        self._later(fault, network.lose_no_more, source, target)
                    else:
                        self._later(fault, self._restore, way, name, 0)
            way.judge()
        return pairs

    def _narrow(self, fault: Fault, pairs: list[tuple[str, str]]) -> None:
        """Lead all these paths through one bottleneck for each direction."""
        first_side = {source for source, _ in (pairs if fault.one_way else pairs[: len(pairs) // 2])}
        forth = Bottleneck(self._sim, fault.bits_per_s, fault.do)
        back = Bottleneck(self._sim, fault.bits_per_s, fault.do)
        for source, target in pairs:
            way = self._sim.network.way(source, target)
            bottleneck = forth if source in first_side else back
            way.bottlenecks += (bottleneck,)
            way.judge()
            self._later(fault, way.widen, bottleneck)

    def _restore(self, way: NetworkPath, name: str, value: object) -> None:
        setattr(way, name, value)
        way.judge()


class FaultBudget:
    """Decides whether a fault may hit some processes. `damaged` has the processes whose data it has let be damaged.

    A process must not end so often that the launcher's policy gives the process up. And the durable data of at most
    `damage` computers may be damaged: in all, or for each node. None sets no limit. The trial's `down` holds, too.
    """

    def __init__(self, sim: Simulation, launcher: SimLauncher, damage: int | Mapping[str, int] | None) -> None:
        self._sim = sim
        self._launcher = launcher
        self._damage = damage
        self.damaged: set[str] = set()
        self.down = DownLimits(sim, launcher)

    def grant(self, fault: Fault, crew: tuple[str, ...], stopped: AbstractSet[str]) -> bool:
        """Book the damage of a fault that may hit `crew` while others are `stopped`. Return False if it may not."""
        if fault.do in (*ENDINGS, "stop", "full_disk") and not self.down.allow(crew):
            return False
        if fault.do in ENDINGS:
            return all(self.may_end(each, fault.times) for each in crew)
        topology = self._launcher.topology
        if fault.do == "misdirect" and topology and any(node.sharding for node in topology.nodes.values()):
            return all(self._sim.machines[each].misdirected_reads + fault.times <= MISREADS_MAX for each in crew)
        if fault.do in DAMAGE:
            return self._book_damage(crew, stopped)
        # A stopped process may have the only copy of data that others have lost.
        return fault.do != "stop" or (stopped.isdisjoint(crew) and self.damaged <= {*crew})

    def may_end(self, process: str, times: int) -> bool:
        """Return whether a process may be killed `times` more times, and the launcher would still restart it.

        Its planned failures of syncs count as ends, too.
        """
        member = self._launcher.members[process]
        times += self._sim.machines[process].failing_syncs
        return member.restarts.leaves_room(member.policy(), self._sim.now_ns, times)

    def may_misread(self, machine: Machine) -> bool:
        """Return whether a read of this computer may be misdirected now. That may end the process which reads."""
        crew = (each for each in self._launcher.members if self._sim.machines.get(each) is machine)
        return all(self.may_end(each, 1) for each in crew)

    def neighbours(self, process: str) -> tuple[str, ...]:
        """Return the processes on the computer of `process`, without those that have left the topology."""
        return tuple(each for each in self._sim.neighbours(process) if each in self._launcher.members)

    def _book_damage(self, crew: tuple[str, ...], stopped: AbstractSet[str]) -> bool:
        # The processes of a computer share its disk, so they count once.
        computers = {self.neighbours(each) for each in (*self.damaged, *stopped, *crew)}
        if isinstance(self._damage, Mapping):
            nodes = Counter(node for processes in computers for node in self._nodes_in(processes))
            too_many = any(count > self._damage.get(node, 0) for node, count in nodes.items())
        else:
            too_many = self._damage is not None and len(computers) > self._damage
        if too_many:
            return False
        self.damaged.update(crew)
        return True

    def _nodes_in(self, processes: tuple[str, ...]) -> set[str]:
        return {each.node for name in processes for each in self._launcher.members[name].process.instances}


def _is_client(name: str) -> bool:
    return name[:1] == "@"


def _is_place(name: str) -> bool:
    return ":" in name
