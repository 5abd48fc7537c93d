"""The procedures of the simulated operator, such as losing a folder or restoring a save: see `trials.OPERATIONS`.

Each procedure stays within what the manual promises. Only one folder is lost at a time. An older copy comes back
while the other replicas are up. Peers that were given up return when they can reach the recovered peer.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import product
from typing import NamedTuple

from zactor.kernel.cell import Cell
from zactor.replication.log.logfiles import MEND
from zactor.replication.member import Member
from zactor.replication.members.resizing import LetGo, MayGo, Welcome
from zactor.replication.messages import Recover
from zactor.sim.disk import Files, Machine
from zactor.sim.faults.damage import cut_journals, flip_log, shard_faults
from zactor.sim.faults.operator import OPERATOR, SLIPS, SimOperator, Steps
from zactor.sim.faults.timelines import LostSpan
from zactor.sim.heap import SECOND_NS, WALL_NS
from zactor.storage.setbacks import Setback, marking
from zactor.topology.model import NodeSpec, Topology, node_name
from zactor.topology.placement import with_replicas
from zactor.topology.trials import Fault

LEAST = 3
"""The fewest replicas with which one may lose its data or be down: the others must be a majority."""

REMOVAL_NS = 4 * SECOND_NS
"""The time after which the operator takes back a removal that has not ended."""

HOST_GONE_MS = 6000
"""The longest time until a dead computer is replaced. With a shorter `repair_after`, a trial sees repairs."""

SPLIT_MS = 1500, 3000
"""How long a leader stays cut off. By then, the others have usually elected a new leader, and have used that leader."""


class SimSave(NamedTuple):
    """A simulated `zactor save`: the files of all computers, and the spans that earlier restores had undone by then."""

    at_ns: int
    topology: Topology
    files: dict[Machine, Files]
    losses: tuple[LostSpan, ...]


class Procedures:
    """Implements the operator's procedures, a method for each. `answered` returns the count of clients' answers.

    `rewinds` has, for each `recover`, `restore` and `discard`, the losses of the timeline after that command.
    """

    def __init__(self, operator: SimOperator, answered: Callable[[], int]) -> None:
        self._operator = operator
        self._sim = operator.sim
        self._launcher = operator.launcher
        self._nemesis = operator.nemesis
        self._rng = operator.rng
        self._answered = answered
        self._copies: dict[str, Files] = {}
        self._save: SimSave | None = None
        self.rewinds: list[tuple[LostSpan, ...]] = []

    def do(self, fault: Fault) -> Steps[bool]:
        """Do a procedure on a random instance among those that the fault names. Return whether that was possible.

        Once the nemesis has damaged any data, only the procedures in `SLIPS` are done.
        """
        names = [name for name in self._instances() if {"*", name, node_name(name)} & {*fault.nodes}]
        if not names or (self._nemesis.damaged and fault.do not in SLIPS):
            return False
        for name in self._instances():
            if name not in self._copies or self._rng.percent(30):  # `_old_folder` puts these copies back
                self._copies[name] = self._machine(name).copy(name)
        steps: Steps[bool] = getattr(self, f"_{fault.do}")(self._rng.pick(names), fault)
        return (yield from steps)

    # --- the topology
    @property
    def _topology(self) -> Topology:
        assert self._launcher.topology is not None
        return self._launcher.topology

    def _instances(self) -> list[str]:
        return [each.name for each in self._topology.instances]

    def _replicas_of(self, name: str) -> list[str]:
        return self._topology.nodes[node_name(name)].instances()

    def _asked_about(self, name: str) -> list[str]:
        """Return the actors that `up` asks when the replicas of a node change."""
        node = node_name(name)
        is_sharded = bool(self._topology.nodes[node].sharding)
        asked = []
        for each in self._topology.nodes.values():
            is_affected = node in _targets(each) and not is_sharded and not each.sharding
            if each.asked and (node == each.name or is_affected):
                asked += each.instances()
        return asked

    def _machine(self, name: str) -> Machine:
        return self._sim.machines[self._nemesis.processes([name])[0]]

    def _everybody(self) -> list[str]:
        """Return all processes and clients, without the operator."""
        return [process for process in self._sim.processes if process != OPERATOR]

    def _mark(self, name: str, setback: Setback) -> None:
        for operation in marking(name, setback):
            self._machine(name).do(operation)

    def _can_repair(self, name: str) -> bool:
        node = self._topology.nodes[node_name(name)]
        return node.repairs and (node.sharding.copies if node.sharding else len(node.instances())) >= LEAST

    # --- folders
    def _lose_folder(self, name: str, _fault: Fault) -> Steps[bool]:
        if not self._can_repair(name):
            return False
        yield from self._operator.stop([name])
        self._machine(name).put_back({}, name)
        yield from self._operator.pause(0, 500)
        self._operator.start([name])
        return True

    def _old_folder(self, name: str, _fault: Fault) -> Steps[bool]:
        if not self._can_repair(name):
            return False
        self._nemesis.calm()
        yield from self._operator.pause(200, 1000)
        yield from self._operator.until_healthy()
        yield from self._operator.stop([name])
        self._machine(name).put_back(self._copies[name], name)
        if self._rng.bits(1):  # the launcher knows starts and stops only
            self._mark(name, Setback("older", WALL_NS + self._sim.now_ns))
        yield from self._operator.pause(0, 500)
        self._operator.start([name])
        return True

    def _cut_journal(self, name: str, _fault: Fault) -> Steps[bool]:
        """Cut a replica's journals short while another replica lags. The complete replicas come back last."""
        if not self._can_repair(name):
            return False
        operator = self._operator
        self._nemesis.calm()
        yield from operator.until_healthy()
        others = [each for each in self._replicas_of(name) if each != name]
        lagging = self._rng.some(others, len(others) // 2)
        ahead = [each for each in others if each not in lagging]
        yield from operator.stop(lagging)
        yield from operator.pause(500, 1500)
        yield from operator.stop([name, *ahead])
        machine = self._machine(name)
        files = machine.copy(name)
        is_cut = cut_journals(files, self._rng)
        machine.put_back(files, name)
        operator.start([name, *lagging])
        yield from operator.pause(1000, 3000)
        operator.start(ahead)
        return is_cut

    def _flip_copies(self, name: str, _fault: Fault) -> Steps[bool]:
        """Flip a bit in each copy of each shard, and wait until all those files are written again."""
        if not self._can_repair(name):
            return False
        if not self._topology.nodes[node_name(name)].sharding:
            return (yield from self._flip_members(name))
        self._nemesis.calm()
        yield from self._operator.until_healthy()
        hosts = [self._operator.cells()[each] for each in self._replicas_of(name)]
        flipped = shard_faults().flip_blocks([(self._machine(host.name), host) for host in hosts], self._rng)

        def lack() -> str:
            left = ["/".join(key) for machine, key in flipped if key in machine.files]
            return f"{left[0]} is not repaired" if left else ""

        yield from self._operator.until(lack)
        return bool(flipped)

    def _flip_members(self, name: str) -> Steps[bool]:
        """Flip a bit in the files of each member of a group. The next member follows when the group is healthy."""
        operator = self._operator
        if not isinstance(operator.actor(name), Member):
            return False
        self._nemesis.calm()
        is_flipped = False
        for member in self._replicas_of(name):
            yield from operator.until_healthy()
            yield from operator.stop([member])
            files = self._machine(member).copy(member)
            is_flipped |= flip_log(files, self._rng)
            self._machine(member).put_back(files, member)
            yield from self._start_damaged(member)
        return is_flipped

    def _start_damaged(self, name: str) -> Steps[None]:
        """Start a member. If the member refuses its files, follow its advice and remove its folder."""
        operator = self._operator
        (process_name,) = self._nemesis.processes([name])
        process = self._launcher.members[process_name]
        process.failure = ""  # so an earlier refusal does not pass for one of this start
        operator.start([name])
        yield from operator.until(
            lambda: "" if operator.actor(name) or MEND in process.failure else f"{name} is not ready: {process.failure}"
        )
        if MEND in process.failure:
            self._sim.acted["folder_refused"] += 1
            yield from operator.stop([name])
            self._machine(name).put_back({}, name)
            operator.start([name])

    def _lose_host(self, name: str, _fault: Fault) -> Steps[bool]:
        """Let the computer of a replica die with its disk. After a while, an empty computer replaces it."""
        operator = self._operator
        machine = self._machine(name)
        names = [each for each in self._instances() if self._machine(each) is machine]
        nodes = set(map(node_name, names))
        if len(nodes) < len(names) or not all(map(self._can_repair, names)):
            return False
        gone_ms = self._rng.between(0, HOST_GONE_MS)
        silent_ms = self._rng.below(gone_ms + 1)
        self._nemesis.silence(names)
        yield from operator.pause(silent_ms, silent_ms)
        yield from operator.stop(names)
        machine.put_back({})
        yield from operator.pause(gone_ms - silent_ms, gone_ms - silent_ms)
        operator.start(names)
        return True

    def _split(self, name: str, _fault: Fault) -> Steps[bool]:
        """Cut a leader and a client off from all others.

        Usually the others learn at once that the leader is gone. Otherwise the leader is paused until it is replaced.
        """
        operator = self._operator
        cells = operator.cells()
        name = self._rng.pick([each for each in self._replicas_of(name) if _leads(cells.get(each))] or [name])
        everybody = self._everybody()
        leader = self._nemesis.processes([name])[0]
        client = self._rng.pick([each for each in everybody if each.startswith("@")])
        world = self._launcher.members[leader].world
        if world is None or not self._can_repair(name):
            return False
        others = [each for each in everybody if each not in (leader, client)]
        if self._rng.percent(75):
            for other in others:
                self._sim.network.cut(leader, other)
        else:
            world.pause()
        shut = self._shut([name, client], others)
        yield from operator.pause(*SPLIT_MS)
        if world.up:
            world.resume()
        yield from operator.pause(50, 500)
        self._open(shut)
        return True

    # --- members
    def _remove(self, name: str, _fault: Fault) -> Steps[bool]:
        """Remove a replica, and add it again. Half of the time, another replica is down, and the rest must go on."""
        operator = self._operator
        asked = self._asked_about(name)
        others = [each for each in self._replicas_of(name) if each != name]
        if not asked or not others:
            return False
        down = [self._rng.pick(others)] if len(others) + 1 >= LEAST and self._rng.bits(1) else []
        if down:
            self._nemesis.calm()
            yield from operator.until_healthy()
            yield from operator.stop(down)
            yield from operator.pause(0, 500)
        verdict = yield from operator.agree(asked, LetGo(going=(name,)), REMOVAL_NS)
        self._sim.acted["removal_refused"] += 1 if verdict.word == "no" else 0
        gone = [name] if verdict.word == "yes" else []
        yield from operator.stop(gone)
        yield from self._until_answered()
        operator.start(down + gone)
        operator.added.update(gone)
        yield from operator.agree(asked, Welcome(coming=(name,)))
        return True

    def _until_answered(self) -> Steps[None]:
        enough = self._answered() + 10
        yield from self._operator.until(lambda: "" if self._answered() >= enough else "the clients get no answers")

    def _replicas(self, name: str, fault: Fault) -> Steps[bool]:
        """Change the number of replicas as `up` does. Removed replicas keep their folders."""
        operator = self._operator
        node = node_name(name)
        before = self._replicas_of(name)
        assert self._topology.sim is not None
        least, most = self._topology.sim.replicas.get(node, (LEAST, LEAST))
        least = 1 if isinstance(operator.actor(name), Member) else least  # only a group says when it has too few
        counts = [fault.to] if fault.to else range(least, max(most, len(before)) + 1)
        counts = [count for count in counts if count != len(before)]
        if self._topology.nodes[node].replicas is None or not counts:
            return False
        wanted = with_replicas(self._topology, {node: self._rng.pick(counts)})
        after = wanted.nodes[node].instances()
        going = tuple(before[len(after) :])
        coming = tuple(after[len(before) :])
        asked = self._asked_about(name)
        if (yield from operator.agree(asked, MayGo(going=going, coming=coming))).word == "no":
            return False
        if going and (yield from operator.agree(asked, LetGo(going=going))).word == "no":
            yield from operator.agree(asked, Welcome(coming=going))
            return False
        changed = self._launcher.change(wanted)
        operator.added.update(coming)
        yield from operator.pause(20, 100)
        for process in changed:
            self._launcher.let(process)
        if coming and self._rng.bits(1):  # otherwise as in Kubernetes, where only the links tell of new replicas
            yield from operator.agree(self._asked_about(node), Welcome(coming=coming))
        return True

    # --- back in time
    @property
    def _losses(self) -> tuple[LostSpan, ...]:
        return self.rewinds[-1] if self.rewinds else ()

    def _recover(self, name: str, _fault: Fault) -> Steps[bool]:
        """Stop a peer while the others go on. Then stop the others, recover that peer, and let the others return."""
        operator = self._operator
        sim = self._sim
        self._nemesis.calm()
        yield from operator.until_healthy()
        survivor = operator.actor(name)
        if not isinstance(survivor, Member) or not survivor.is_proposer or len(survivor.regrouping.voters) < LEAST - 1:
            return False
        peers = survivor._member_parts.roster.nodes
        others = sorted(peers - {name})
        kept_ns = sim.now_ns
        applied = max(actor.applied for actor in map(operator.actor, peers) if isinstance(actor, Member))
        yield from operator.until(lambda: "" if survivor.applied >= applied else f"{name} does not catch up")
        lost_ns = sim.now_ns
        yield from operator.stop([name])
        yield from operator.pause(0, 1200)
        # A peer may be only cut off. That peer does not restart, and so never asks whether its log still counts.
        cut_off = [others.pop()] if len(survivor.regrouping.voters) >= LEAST and self._rng.bits(1) else []
        shut = self._shut(cut_off, self._everybody())
        yield from operator.stop(others)
        for each in others:
            if self._rng.percent(30):
                self._machine(each).put_back({}, each)
        operator.start([name])
        yield from operator.until(lambda: "" if operator.actor(name) else f"{name} is not ready", SECOND_NS // 2)
        self.rewinds.append((*self._losses, LostSpan(kept_ns, lost_ns, sim.now_ns, is_whole=False)))
        answer = (yield from operator.ask([name], Recover(), 30.0))[name]
        if isinstance(answer, BaseException):
            # This wait never succeeds, so the run ends as stuck, with this text.
            yield from operator.until(lambda: f"the recovery of {name} failed: {answer}")
        yield from self._return(name, others, cut_off, shut)
        return True

    def _return(self, name: str, stopped: list[str], cut_off: list[str], shut: list[tuple[str, str]]) -> Steps[None]:
        """Start the peers again that a `recover` has left behind.

        Clients are kept away until these peers have heard of the recovery.
        """
        operator = self._operator
        clients = [each for each in self._everybody() if each.startswith("@")]
        if self._rng.bits(1):
            yield from operator.pause(200, 1000)
        hidden = self._shut([*stopped, *cut_off], clients)
        self._open(shut)
        operator.start(stopped)

        def lack() -> str:
            actors = [operator.actor(each) for each in (name, *stopped, *cut_off)]
            lineages = {each.lineage if isinstance(each, Member) else None for each in actors}
            return "" if len(lineages) == 1 else f"the peers are not in the group of {name}"

        yield from operator.until(lack)
        self._open(hidden)

    def _shut(self, names: list[str], processes: list[str]) -> list[tuple[str, str]]:
        """Cut the nodes `names` off from the `processes`, in both directions. Return the paths, for `_open`."""
        own = self._nemesis.processes(names)
        ways = []
        for each, other in product(own, processes):
            if other != each:
                ways += [(each, other), (other, each)]
        for way in ways:
            self._sim.network.shut(*way)
        return ways

    def _open(self, ways: list[tuple[str, str]]) -> None:
        for way in ways:
            self._sim.network.open(*way)

    def _restore(self, _name: str, _fault: Fault) -> Steps[bool]:
        """Save the files of all nodes, let the run go on, then stop all nodes and put the save back.

        Half of the time, the save that was restored before is used again.
        """
        operator = self._operator
        sim = self._sim
        save = self._save
        if save is None or save.topology is not self._topology or self._rng.bits(1):
            files = {machine: machine.copy() for machine in sim.machines.values()}
            save = self._save = SimSave(sim.now_ns, self._topology, files, self._losses)
            yield from operator.pause(200, 1500)
        self._nemesis.calm()
        names = self._instances()
        yield from operator.stop(names)
        yield from operator.pause(200, 500)
        for machine in dict.fromkeys(sim.machines.values()):
            machine.put_back(save.files.get(machine, {}))
        for name in names:
            self._mark(name, Setback("restored", WALL_NS + sim.now_ns))
        self.rewinds.append((*save.losses, LostSpan(save.at_ns, save.at_ns, sim.now_ns, is_whole=True)))
        operator.start(names)
        self._nemesis.spare_data()
        return True

    def _discard(self, _name: str, _fault: Fault) -> Steps[bool]:
        """Stop all nodes, delete their state, and start them again, as `down --delete-state` and `up` do."""
        operator = self._operator
        self._nemesis.calm()
        self._nemesis.bring_back()
        names = self._instances()
        yield from operator.stop(names)
        yield from operator.pause(200, 500)
        for machine in dict.fromkeys(self._sim.machines.values()):
            machine.put_back({})
        self._copies.clear()
        self.rewinds.append((LostSpan(0, 0, self._sim.now_ns, is_whole=True),))
        operator.start(names)
        return True


def _targets(node: NodeSpec) -> set[str]:
    """Return the nodes to which the links of a node lead."""
    return {node_name(target) for targets in node.links.values() for target in targets}


def _leads(cell: Cell | None) -> bool:
    """Return whether an actor leads its group, or serves a shard."""
    if cell is not None and cell.sharding:
        return shard_faults().serves_a_shard(cell)
    return cell is not None and isinstance(cell.actor, Member) and cell.actor.is_serving
