"""The nemesis: it causes faults in a simulation by a schedule, and undoes them at the end.

A budget prevents faults that the system does not promise to survive. One is a process that the launcher's policy would
not restart after one more end. The other is damage to the durable data of more nodes than the trial allows. Faults that
were prevented are counted as spared.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Mapping, Sequence
from functools import partial

from zactor.sim.clock import SimClock
from zactor.sim.disk import Machine
from zactor.sim.launcher import SimLauncher
from zactor.sim.trace import FAULT
from zactor.sim.world import ProcessWorld, Simulation
from zactor.topology.trials import DAMAGE, FAULTS, Fault

ENDINGS = frozenset({"kill", "power", "blink", "fail_sync"})

OF_COMPUTERS = frozenset(
    {"power", "blink", "slow_disk", "stall_disk", "full_disk", "fail_sync", "misdirect", "rot"}
    | {"step", "wrong_clock", "drift"}
)
"""Faults of power, disk and clock, which hit all processes of a host."""

MISREADS_MAX = 12
"""Reads in a row that may go wrong where there are shards. After 16 a copy takes a file for damaged, like `rot`."""


class Nemesis:
    """Causes faults in a simulation. `did` is called with each one, and whether it was spared.

    `damaged`: processes whose durable data is damaged.
    """

    def __init__(self, sim: Simulation, launcher: SimLauncher, damage: int | Mapping[str, int] | None) -> None:
        self._sim = sim
        self._launcher = launcher
        self._damage = damage
        self.damaged: set[str] = set()
        self._stopped: dict[str, Fault] = {}
        self._wrong_ns: dict[SimClock, int] = {}  # by how much a clock is wrong for a moment
        self._spared_kinds: Container[str] = ()
        self.faults: Counter[str] = Counter()
        self.spared: Counter[str] = Counter()
        self.did: Callable[[Fault, str], None] = lambda _fault, _what: None
        self.struck: Callable[[Fault], None] = lambda _fault: None
        """Called when a fault that has waited for a write ends its processes."""

    def schedule(self, faults: Sequence[Fault]) -> None:
        """Plan faults at their times, counted from now."""
        for fault in faults:
            self._sim.push(self._sim.now_ns + fault.at_ns, self._do, fault)

    def heal(self) -> None:
        """Undo all faults, and cause no more."""
        self._sim.forget(lambda event, _values: getattr(event, "__self__", None) is self)
        self._sim.healed_ns = self._sim.now_ns
        self._undo_all()

    def calm(self) -> None:
        """Undo all faults, and cause none until `spare_data` or `spare_nothing`."""
        if self._spared_kinds is not FAULTS:
            self._spared_kinds = FAULTS
            self._sim.forget(lambda event, _values: event == self._undo)
            self.disarm()
            self._undo_all()

    def spare_data(self) -> None:
        """Cause no faults that take a copy of the data away: an operator is doing that."""
        self._spared_kinds = {"stop", *DAMAGE}

    def spare_nothing(self) -> None:
        """Cause all faults of the schedule again."""
        self._spared_kinds = ()

    def _undo_all(self) -> None:
        sim = self._sim
        sim.network.heal()
        for machine in sim.machines.values():
            machine.failing_syncs = machine.misdirected_reads = 0
            machine.slowness = 1
            machine.limit(None)
            machine.end_stall()
        for clock in list(self._wrong_ns):
            self._set_back(clock)
        for world in sim.processes.values():
            if world.missed is not None:
                world.resume()
        for process, fault in list(self._stopped.items()):
            if fault.for_ns:
                self._start(process)

    def disarm(self) -> None:
        """Take back the faults that wait for a write, also those whose write has begun."""
        self._sim.forget(lambda event, _values: isinstance(event, partial) and event.func == self._strike)
        for world in self._sim.processes.values():
            world.strike = None

    def bring_back(self) -> None:
        """Start the processes that were stopped until now."""
        for process in list(self._stopped):
            self._start(process)

    def silence(self, names: Sequence[str]) -> None:
        """Pause the processes of these names without an end, as their peers see a computer that has died."""
        for process in self.processes(names):
            if (world := self._launcher.members[process].world) is not None:
                self._pause(world)

    def processes(self, names: Sequence[str]) -> list[str]:
        """Return the processes of these names, each once. A name may be of a node, an instance, a client or a place, or
        `*`.
        """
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
            else:
                meant = (home for node, home in homes.items() if node == name or node.startswith(f"{name}/"))
                found |= dict.fromkeys(meant)
        return list(found)

    def _do(self, fault: Fault) -> None:
        kind, sim = fault.do, self._sim
        sim.trace.value(sim.now_ns, 0, FAULT, str(fault))
        if kind in self._spared_kinds:
            done = False
            self.spared[kind] += 1
        elif fault.others:
            done = bool(self._shake(fault, self._pairs(fault, self.processes(fault.nodes))))
        else:
            done = [crew for crew in self._crews(fault) if self._hit(fault, crew)] != []
        self.note(fault, is_done=done)

    def note(self, fault: Fault, *, is_done: bool) -> None:
        """Count a fault that was done, or was spared."""
        sim = self._sim
        if is_done:
            self.faults[fault.do] += 1
            sim.hits.append((sim.now_ns, fault, self.processes(fault.nodes), self.processes(fault.others)))
        self.did(fault, "done" if is_done else "spared")

    def _crews(self, fault: Fault) -> list[tuple[str, ...]]:
        """Return the processes to hit, in groups that are hit together: those at a place, or on a computer."""
        crews: dict[tuple[str, ...], None] = {}
        for name in fault.nodes:
            names = tuple(each for each in self.processes([name]) if not _is_client(each))
            if _is_place(name):
                crews[names] = None
            elif fault.do in OF_COMPUTERS:
                crews |= dict.fromkeys(self._neighbours(each) for each in names if each in self._sim.machines)
            else:
                crews |= dict.fromkeys((each,) for each in names)
        return [crew for crew in crews if crew]

    def _neighbours(self, process: str) -> tuple[str, ...]:
        """Return the processes on the computer of this one, without those that have left the topology."""
        return tuple(each for each in self._sim.neighbours(process) if each in self._launcher.members)

    def _pairs(self, fault: Fault, names: list[str]) -> list[tuple[str, str]]:
        others = self.processes(fault.others)
        if "*" in fault.nodes:  # all except those of the other side
            names = [name for name in names if name not in others]
        others = [name for name in others if name not in names]
        pairs = [(name, other) for name in names for other in others]
        return pairs if fault.one_way else pairs + [(other, name) for name, other in pairs]

    # --- faults of processes, their disks and their clocks
    def _hit(self, fault: Fault, crew: tuple[str, ...]) -> bool:
        """Hit a group of processes with a fault. Return whether anything was done."""
        if not self._sim.machines.keys() >= {*crew} or not self._may_hit(fault, crew):
            self.spared[fault.do] += 1
            return False
        sim, members = self._sim, [self._launcher.members[each] for each in crew]
        if fault.do in ("kill", "power", "blink", "pause", "busy"):
            worlds = [member.world for member in members if member.world is not None]
            self._halt(fault, worlds)
            return bool(worlds)
        if fault.do == "stop":
            self._stop(fault, crew)
            return True
        computers = dict.fromkeys((sim.machines[each], sim.clocks[each]) for each in crew)
        return [each for each in computers if self._spoil(fault, *each)] != []

    def _may_hit(self, fault: Fault, crew: tuple[str, ...]) -> bool:
        """Return whether the budget allows the fault."""
        if fault.do in ENDINGS:
            return all(self._may_end(each, fault.times) for each in crew)
        topology = self._launcher.topology
        if fault.do == "misdirect" and topology and any(node.sharding for node in topology.nodes.values()):
            return all(self._sim.machines[each].misdirected_reads + fault.times <= MISREADS_MAX for each in crew)
        if fault.do in DAMAGE:
            return self._may_damage(crew)
        # The stopped processes may have the only copy of data that others have lost.
        return fault.do != "stop" or (self._stopped.keys().isdisjoint(crew) and self.damaged <= {*crew})

    def _may_end(self, process: str, times: int) -> bool:
        member = self._launcher.members[process]
        times += self._sim.machines[process].failing_syncs
        return member.restarts.leaves_room(member.policy(), self._sim.now_ns, times)

    def _may_damage(self, crew: tuple[str, ...]) -> bool:
        # The processes of a computer share its disk, so they count as one.
        damaged = {self._neighbours(each) for each in (*self.damaged, *self._stopped, *crew)}
        bounds = self._damage
        if isinstance(bounds, Mapping):
            nodes = Counter(node for names in damaged for node in self._nodes_in(names))
            too_many = any(count > bounds.get(node, 0) for node, count in nodes.items())
        else:
            too_many = bounds is not None and len(damaged) > bounds
        if too_many:
            return False
        self.damaged.update(crew)
        return True

    def _nodes_in(self, processes: tuple[str, ...]) -> dict[str, None]:
        members = [self._launcher.members[each] for each in processes]
        return dict.fromkeys(each.node for member in members for each in member.process.instances)

    def _halt(self, fault: Fault, worlds: list[ProcessWorld]) -> None:
        """End processes at once, or when the first of them writes, or pause them."""
        if fault.do not in ("pause", "busy") and not fault.writing:
            self._strike(fault, worlds)
            return
        for world in worlds:
            if fault.writing:
                world.strike = partial(self._strike, fault, worlds)
                continue
            if fault.do == "busy":
                world.block()
            else:
                self._pause(world)
            self._later(fault, self._resume, world)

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

    def _spoil(self, fault: Fault, machine: Machine, clock: SimClock) -> bool:
        """Damage the disk or the clock of a computer. Return whether anything was done."""
        match fault.do:
            case "slow_disk":
                machine.slowness = 10 * fault.times
                end_ns = self._sim.now_ns + fault.for_ns
                machine.slow_left_ns = lambda: end_ns - self._sim.now_ns
                self._later(fault, self._set, machine, "slowness", 1)
            case "stall_disk":
                machine.stall()
                self._later(fault, machine.end_stall)
            case "full_disk":
                machine.limit(0)
                self._later(fault, machine.limit, None)
            case "fail_sync":
                machine.failing_syncs += fault.times
            case "misdirect":
                machine.misdirected_reads += fault.times
            case "rot":
                return [machine.rot() for _ in range(fault.times)] != [None] * fault.times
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

    def _set_back(self, clock: SimClock) -> None:
        clock.offset_ns -= self._wrong_ns.pop(clock, 0)

    def _start(self, process: str) -> None:
        if self._stopped.pop(process, None) is not None:
            self._launcher.let(process)

    def _strike(self, fault: Fault, worlds: list[ProcessWorld]) -> None:
        """End all of these processes at once, if the budget allows the end of each."""
        worlds = [world for world in worlds if world.up]
        if fault.do != "kill":  # since the fault began to wait for a write, others may have started on these computers
            machines = [self._sim.machines[world.process] for world in worlds]
            others = [each.world for each in self._launcher.members.values() if each.world and each.world not in worlds]
            worlds += [each for each in others if each.up and self._sim.machines[each.process] in machines]
        if not worlds or not all(self._may_end(world.process, 1) for world in worlds):
            return
        if fault.writing:
            self.struck(fault)
        for world in worlds:
            self._launcher.kill(world, f"nemesis: {fault.do}")
        self._sim.acted[fault.do] += 1
        if fault.do != "kill":
            for machine in dict.fromkeys(self._sim.machines[world.process] for world in worlds):
                machine.lose_power()

    def _later(self, fault: Fault, event: Callable[..., object], *values: object) -> None:
        self._sim.push(self._sim.now_ns + fault.for_ns, self._undo, event, values)

    def _undo(self, event: Callable[..., object], values: tuple[object, ...]) -> None:
        event(*values)

    def _silenced(self, world: ProcessWorld, since_ns: int) -> None:
        if world.up and world.missed is not None and world.paused_ns == since_ns:
            self._sim.network.silenced(world.process)

    def _resume(self, world: ProcessWorld) -> None:
        if world.up and world.missed is not None:
            world.resume()

    def _set(self, target: object, name: str, value: object) -> None:
        setattr(target, name, value)

    # --- faults of the paths between processes
    def _shake(self, fault: Fault, pairs: list[tuple[str, str]]) -> list[tuple[str, str]]:
        """Apply a fault to the paths between these pairs. Return the pairs where something was done."""
        network = self._sim.network
        if fault.do == "cut":
            pairs = [pair for pair in pairs if network.cut(*pair)]
            self._sim.acted["cut"] += len(pairs)
            return pairs
        for source, target in pairs:
            way = network.way(source, target)
            match fault.do:
                case "partition":
                    network.shut(source, target)
                    self._later(fault, network.open, source, target)
                    continue
                case "refuse":
                    way.refused = tuple(kind.encode() for kind in fault.messages)
                    self._later(fault, self._restore, way, "refused", ())
                case "slow":
                    way.extra_ns = fault.by_ns
                    self._later(fault, self._restore, way, "extra_ns", 0)
                case "lose" | "double" | "reorder":
                    name = f"{fault.do}s"
                    setattr(way, name, fault.rate)
                    if fault.do == "lose":
                        self._later(fault, network.lose_no_more, source, target)
                    else:
                        self._later(fault, self._restore, way, name, 0)
            way.judge()
        return pairs

    def _restore(self, way: object, name: str, value: object) -> None:
        setattr(way, name, value)
        way.judge()  # type: ignore[attr-defined]


def _is_client(name: str) -> bool:
    return name[:1] == "@"


def _is_place(name: str) -> bool:
    return ":" in name
