"""The adversary of a light run watches each message, and decides its fate, the splits, and the faults of nodes.

As a storm does (`storm.py`), it aims at messages whose *cue* has not been seen lately, since the bugs of protocols sit
in their changes. Here a cue also says which fields of the message are empty or false. So a granted vote differs from a
refused one, and a heartbeat from a message with entries. A sync is a cue, too, by its cause and by its number among the
syncs of that cause. So a crash can fall between any two durable steps of a rare handler.

Invariant: `faults`, as the schedule of a plan, gives the same run without the adversary.
"""

from __future__ import annotations

import sys
from itertools import combinations
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from zactor.judges.workload import ANSWERED
from zactor.kernel.formats.layouts import MARK
from zactor.kernel.formats.wire import decode_frame
from zactor.sim.faults import swarm
from zactor.sim.faults.nemesis import Nemesis
from zactor.sim.faults.targets import FaultTargets, targets_of
from zactor.sim.heap import SECOND_NS, IntegerRng
from zactor.sim.light.links import LightCue
from zactor.sim.light.run import FAULT_KINDS
from zactor.sim.light.world import Content, LightPath, LightSimulation
from zactor.sim.search.holds import PathHolds
from zactor.sim.search.storm import CuePair, may_start_at_once
from zactor.sim.search.tactics import WARM_ANSWERS, Shape, Tactics
from zactor.sim.world import Log, Simulation
from zactor.topology.model import Topology
from zactor.topology.trials import FAULTS, Fault, Trial
from zactor.values.texts.event_names import sort_of_event

CERTAIN = 1 << 30
"""The chance of a move that is always made."""

CRASH_FACTORS = (0, 0, 1, 3)
"""Each cue draws one of these for its chance of a crash."""

RARE_NS = 2 * SECOND_NS
"""A cue that has not been seen for so long has the full chance of a split, or of a fault of a node."""

QUORUM_REPLICAS = 3
"""With fewer replicas, a majority is all of them."""

MOVE_NS = 10
"""A move takes effect within so much time of its cause."""

AFTER_RARE_EVENTS = (0, 1, 3, 8)
"""The events between a rare message and the healing. With none, the message is still on its way."""


class Opponents(NamedTuple):
    """The facts of a topology that each of its adversaries needs."""

    targets: FaultTargets
    names: dict[str, str]  # by process: an instance, by which a fault hits the process
    victims: list[str]  # the processes that faults may be aimed at
    node_kinds: list[str]  # the allowed faults of nodes
    starts_at_once: bool
    ppm: int
    replicas: dict[str, list[str]]  # by process: the processes of its node
    broadcasts: set[str]  # the messages that a process has sent to several replicas at once; each run adds to them


def opponents_in(topology: Topology, trial: Trial) -> Opponents:
    """Return whom the adversaries of a trial may hit, and how."""
    targets = targets_of(topology, trial)
    names = {process.name: process.instances[0].name for process in topology.processes if process.instances}
    victims = [process for process, name in names.items() if name in targets.nodes]
    kinds = [kind for kind in targets.kinds if kind in FAULT_KINDS and FAULTS[kind].aim == "node"]
    nodes = {process: name.partition("/")[0] for process, name in names.items()}
    replicas = {process: [each for each in nodes if nodes[each] == node] for process, node in nodes.items()}
    return Opponents(targets, names, victims, kinds, may_start_at_once(topology), trial.ppm, replicas, set())


class _Habit(msgspec.Struct):
    """The chance of each move at one cue, out of `CERTAIN`. Each run draws its own, and so repeats its tricks."""

    split: int
    hold: int
    crash: int
    other: int
    wake: int  # that the messages which wait for the sender are delivered
    count: int = 0  # of the instants in which the cue has come
    seen_ns: int = 0
    seen_ns_by_place: dict[LightPath | str, int] = {}  # by the path of a message, or the process of a sync


class LightAdversary:
    """The adversary of one light run. It makes no move in the first `calm_ns`.

    Afterwards, `faults` gives its schedule, and `reached` has the orders of messages that the run has had.
    """

    events_max = sys.maxsize

    def __init__(self, opponents: Opponents, tactics: Tactics, rng: IntegerRng, calm_ns: int) -> None:
        self._opponents = opponents
        self._victims = opponents.victims
        self._tactics = tactics
        self._rng = rng
        self._bits = rng.bits
        self._calm_ns = calm_ns
        self._may_hold = "partition" in opponents.targets.kinds
        self._other_kinds = rng.some(opponents.node_kinds, rng.between(1, 4)) if tactics.other_chance else []
        self._habits: dict[LightCue, _Habit] = {}
        self._last_cues: dict[str, LightCue] = {}  # by sender
        self._waiting: dict[str, list[LightPath]] = {}  # by receiver: the held paths that wait for its rare message
        self._split: list[LightPath] = []  # the paths of the latest split
        self._splits_from_ns = 0  # before this time, that split stays
        self._node_faults: list[Fault] = []
        self._orders: set[tuple[LightCue, LightCue]] = set()
        self._broadcast: tuple[str, str, int] = ("", "", 0)  # the sender, the message and the time of the last one
        self._missed: list[str] = []  # the replicas that it does not reach on time
        self._answers = 0
        self._closing_events = tactics.closing_events
        self.began_ns = 0
        self.has_seen_message = False

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        assert len(self._node_faults) <= self._tactics.node_faults_max, "the tactics limit the faults of nodes"
        for fault in self._node_faults:
            assert fault.do in self._opponents.node_kinds, "the trial allows each fault"
            assert self._calm_ns <= fault.at_ns < self._tactics.span_ns, "faults lie between calm start and healing"
        assert self._may_hold or not (self._split or self._waiting), "paths are held only if the trial has partitions"
        for receiver, paths in self._waiting.items():
            assert all(path.target == receiver for path in paths), "a held path waits for its own receiver"

    def begin(self, sim: Simulation, nemesis: Nemesis) -> None:
        """Begin to watch the messages and log events of a run."""
        assert isinstance(sim, LightSimulation)
        self._sim = sim
        self._nemesis = nemesis
        self._holds = PathHolds(sim, may_cut="cut" in self._opponents.targets.kinds)
        self.began_ns = sim.now_ns
        self._end_ns = sim.now_ns + self._tactics.span_ns
        self._first_ns = self._end_ns if self._tactics.warms_up else sim.now_ns + self._calm_ns
        self._last_ns = self._end_ns - MOVE_NS
        sim.network.on_parcel = self._on_parcel
        sim.on_sync = self._on_sync if self._tactics.sync_crash_chance else None
        sim.listen.append(self._on_log)
        sim.push(self._end_ns, self._stop)
        if self._calm_ns and not self._tactics.warms_up:
            sim.push(self._first_ns, self._count_events_from_now)

    def _count_events_from_now(self) -> None:
        self._sim.wakings_max = self._sim.wakings + self._tactics.events

    def end_faults(self) -> int:
        """Make no further move, and return the earliest time for the healing."""
        sim = self._sim
        if sim.now_ns < self._last_ns:
            self._last_ns = sim.now_ns
            self._end_ns = sim.now_ns + MOVE_NS
            sim.forget(lambda event, _: event in (self._begin_split, self._count_events_from_now))
            self._holds.release_all()
            sim.push(self._end_ns, self._stop)
        return self._end_ns

    def _stop(self) -> None:
        self._sim.network.on_parcel = None
        self._holds.stop()

    def faults(self) -> list[Fault]:
        """Return the faults of a run that has ended."""
        if not self.began_ns:
            return []
        self._stop()
        return [*self._holds.faults(self.began_ns, self._opponents.names), *self._node_faults]

    @property
    def reached(self) -> set[CuePair]:
        """The orders of two messages that a process has sent."""
        return {(first[:2], second[:2]) for first, second in self._orders}

    # --- cues
    def _on_parcel(self, path: LightPath, content: Content) -> None:
        if isinstance(content, list):
            for _, _, cue in content:
                self._on_cue(cue, path.source, path)
            return
        frame = decode_frame(content[1])
        for letter in frame.letters:
            self._on_cue(("", frame.names[letter.kind].partition(MARK)[0], False, ()), path.source, path)

    def _on_log(self, log: Log) -> None:
        now_ns, _, node, event, fields = log
        if event == ANSWERED:
            self._answers += 1
            if self._answers == WARM_ANSWERS and self._tactics.warms_up and now_ns < self._last_ns:
                self._first_ns = max(now_ns, self.began_ns + self._calm_ns)
                self._sim.push(self._first_ns, self._count_events_from_now)
        elif now_ns < self._end_ns and node in self._victims:
            self._on_cue(("", sort_of_event(event, fields), False, ()), node, None)

    def _on_sync(self, cue: LightCue, process: str, cause: str) -> None:
        """Draw a crash during a sync. `cause` is the process whose message has led to the sync."""
        now_ns = self._sim.now_ns
        tactics = self._tactics
        if process not in self._victims or not self._first_ns <= now_ns < self._last_ns:
            return
        habit = self._habits.get(cue)
        if habit is None:
            crash = tactics.sync_crash_chance * self._rng.pick(CRASH_FACTORS) * (CERTAIN // 100)
            habit = self._habits[cue] = _Habit(split=0, hold=0, crash=crash, other=0, wake=0)
        unseen_ns = min(tactics.scale_ns, now_ns - habit.seen_ns_by_place.get(process, 0))
        habit.seen_ns_by_place[process] = now_ns
        if self._bits(30) * tactics.scale_ns < habit.crash * unseen_ns:
            self._end(process, now_ns)
            self._prevent_repair(process, cause, now_ns)

    def _on_cue(self, cue: LightCue, sender: str, path: LightPath | None) -> None:
        """Draw the moves at a message on its way, or at a log event, which has no path."""
        now_ns = self._sim.now_ns
        self._orders.add((self._last_cues.get(sender, cue), cue))
        self._last_cues[sender] = cue
        habit = self._habits.get(cue)
        if habit is None:
            habit = self._habits[cue] = self._draw_habit(cue, sender, path)
        unseen_ns = now_ns - habit.seen_ns
        habit.seen_ns = now_ns
        if not self._first_ns <= now_ns < self._last_ns:
            return
        sim = self._sim
        if 0 < sim.wakings_max - sim.wakings < self._closing_events and self._bits(30) * RARE_NS < CERTAIN * unseen_ns:
            self._closing_events = 0
            sim.wakings_max = sim.wakings + self._rng.pick(AFTER_RARE_EVENTS)
        if unseen_ns and (habit.split or habit.other):  # a broadcast counts once
            habit.count += 1
            unseen_ns = RARE_NS // habit.count if self._tactics.tires else min(unseen_ns, RARE_NS)
            if self._bits(30) * RARE_NS < habit.split * unseen_ns:
                self._move_split(sender, path)
            if self._bits(30) * RARE_NS < habit.other * unseen_ns:
                self._strike(sender, path)
        if self._tactics.reaches and path is not None:
            self._narrow(cue, path)
        if path is not None and (habit.hold or habit.crash or self._waiting):
            self._on_message(habit, path)

    def _on_message(self, habit: _Habit, path: LightPath) -> None:
        """Draw the moves for which a message is rare if its own path has not carried its cue lately."""
        now_ns = self._sim.now_ns
        scale_ns = self._tactics.scale_ns
        bits = self._bits
        unseen_ns = min(scale_ns, now_ns - habit.seen_ns_by_place.get(path, 0))
        habit.seen_ns_by_place[path] = now_ns
        if path.source in self._waiting and bits(30) * scale_ns < habit.wake * unseen_ns:
            for each in self._waiting.pop(path.source):
                self._holds.release(each)
        if self._tactics.is_even:
            unseen_ns = scale_ns
        if habit.hold and bits(30) * scale_ns < habit.hold * unseen_ns:
            self._draw_fate(path)
        if habit.crash and bits(30) * scale_ns < habit.crash * unseen_ns:
            self._crash(path)

    def _draw_habit(self, cue: LightCue, sender: str, path: LightPath | None) -> _Habit:
        pick = self._rng.pick
        tactics = self._tactics
        percent = CERTAIN // 100
        hold = tactics.hold_chance * (100 if tactics.is_even else pick((0, 50, 100, 250))) // 100
        wake = pick((0, 50, 100))
        _, name, is_answer, _ = cue
        self.has_seen_message |= path is not None and name[:1] != "$"
        if is_answer and tactics.spares_answers:
            hold //= 10
        if sender[:1] == "@" or (path is not None and path.target[:1] == "@"):
            hold //= 6  # a client that waits makes nothing happen
            wake = 0
        if sender[:1] == "@":
            hold = max(hold, tactics.request_chance * pick((0, 1, 2)))
        crash = tactics.crash_chance
        if tactics.reaches and (name in self._opponents.broadcasts or path is None or path.target[:1] == "@"):
            crash = 0  # the round has to go on, while a replica forgets its answer
        return _Habit(
            split=tactics.split_chance * percent if self._may_hold and self._rng.percent(tactics.cue_chance) else 0,
            hold=hold * percent,
            crash=crash * pick(CRASH_FACTORS) * percent,
            other=tactics.other_chance * pick((0, 1, 5)) * percent // 2,
            wake=wake * percent,
        )

    # --- the fate of a message
    def _narrow(self, cue: LightCue, path: LightPath) -> None:
        """Draw whom a broadcast reaches, at its first message, and give each of its other messages a fate."""
        _, name, is_answer, _ = cue
        replicas = self._opponents.replicas.get(path.target, [])
        broadcast = (path.source, name, self._sim.now_ns)
        if broadcast != self._broadcast:
            self._broadcast = broadcast
            count = len(replicas)
            counts = {"all": 0, "majority": (count - 1) // 2, "minority": count // 2 + 1, "none": count}
            others = [each for each in replicas if each != path.source]
            self._missed = self._rng.some(others, counts[self._rng.pick(self._tactics.reaches)])
        elif len(replicas) >= QUORUM_REPLICAS and not is_answer:
            self._opponents.broadcasts.add(name)
        if name in self._opponents.broadcasts and path.target in self._missed:
            self._draw_fate(path)

    def _draw_fate(self, path: LightPath) -> None:
        """Delay a message with all that follows on its path, or lose it with its connection."""
        rng = self._rng
        tactics = self._tactics
        if path.source not in self._victims and path.target not in self._victims:
            return
        if rng.percent(tactics.lose_chance):
            self._holds.cut(path)
        elif not self._may_hold:
            return
        elif (tactics.request_chance and path.source[:1] == "@") or rng.percent(tactics.wait_chance):
            self._waiting.setdefault(path.target, []).append(path)
            self._holds.hold(path, self._sim.now_ns + 3 * tactics.scale_ns, loses=False)
        else:
            span_ns = rng.below(tactics.scale_ns * 5 // 2 >> rng.below(3))
            until_ns = min(self._sim.now_ns + span_ns, self._last_ns)  # the healing would lose nothing
            self._holds.hold(path, until_ns, loses=rng.percent(tactics.cut_chance))

    # --- splits
    def _move_split(self, sender: str, path: LightPath | None) -> None:
        """Plan a new split: before the message arrives, when it has arrived, or when an answer may have come."""
        rng = self._rng
        now_ns = self._sim.now_ns
        centre, at_ns = self._aim(sender, path)
        if not centre or now_ns < self._splits_from_ns:
            return
        if rng.percent(30):
            at_ns += rng.below(6 * self._sim.knobs.latency_ns + 2 * self._sim.knobs.sync_ns)
        self._splits_from_ns = at_ns + self._tactics.patience_ns + 2
        if at_ns < self._last_ns:
            self._sim.push(at_ns, self._begin_split, centre)

    def _begin_split(self, centre: str) -> None:
        """Replace the last split by one around a node. No healed time lies between the two, for no repair."""
        rng = self._rng
        tactics = self._tactics
        way = self._sim.network.way
        pairs = self._pairs(rng.pick(tactics.shapes), centre)
        paths = [way(*pair) for pair in pairs if pair[0] in self._victims or pair[1] in self._victims]
        for path in self._split:
            if path not in paths:
                self._holds.release(path)
        self._split = paths
        until_ns = self._sim.now_ns + max(tactics.patience_ns, tactics.scale_ns * rng.between(50, 300) // 100)
        loses = rng.percent(tactics.cut_chance)
        for path in paths:
            self._holds.hold(path, min(until_ns, self._last_ns), loses=loses)

    def _pairs(self, shape: Shape, centre: str) -> list[tuple[str, str]]:
        """Return the ends of the paths that a split holds."""
        bits = self._bits
        nodes = list(self._opponents.names)
        if shape == "mesh":
            apart = [pair for pair in combinations(nodes, 2) if bits(1)]
            return apart + [(other, one) for one, other in apart]
        side = [node for node in nodes if node == centre or (shape in ("part", "star") and bits(1))]
        if shape == "halves":
            side += self._rng.some([node for node in nodes if node != centre], (len(nodes) + bits(1)) // 2 - 1)
        others = [node for node in nodes if node not in side]
        if shape == "star":
            reached = {pair for node in side for pair in ((centre, node), (node, centre))}
            return [(one, other) for one in nodes for other in nodes if one != other and (one, other) not in reached]
        forth = [(one, other) for one in side for other in others]
        for client in self._sim.processes if self._tactics.splits_clients else ():
            if client[:1] == "@":
                forth += [(client, other) for other in others] if bits(1) else [(one, client) for one in side]
        back = [(other, one) for one, other in forth]
        return forth if shape == "mute" else back if shape == "deaf" else forth + back

    # --- faults of nodes
    def _crash(self, path: LightPath) -> None:
        """End the sender: now, and then perhaps before its message has left; when that has arrived; or later."""
        rng = self._rng
        tactics = self._tactics
        if path.source not in self._victims or len(self._node_faults) >= tactics.node_faults_max:
            return
        at_ns = path.arrival_ns
        if rng.percent(tactics.late_crash_chance):
            at_ns += rng.below(tactics.scale_ns >> rng.below(4))
        elif rng.percent(25):
            at_ns = self._sim.now_ns
            if rng.percent(60):
                self._holds.cut(path)
        self._end(path.source, at_ns)
        self._prevent_repair(path.source, path.target, at_ns)

    def _prevent_repair(self, process: str, partner: str, at_ns: int) -> None:
        """Perhaps cut off the node with which a crashing process was dealing, or else the process itself.

        That node would soon send again what the crash has lost. Without it, the others go on from the damaged state.
        """
        if self._may_hold and at_ns < self._last_ns and self._rng.percent(self._tactics.lonely_chance):
            centre = partner if partner in self._victims and self._rng.percent(85) else process
            self._splits_from_ns = self._sim.now_ns + self._tactics.patience_ns + 2
            self._sim.push(at_ns, self._begin_split, centre)

    def _end(self, process: str, at_ns: int) -> None:
        kind = self._rng.pick(("kill", "power", "power"))
        nodes = (self._opponents.names[process],)
        self._cause(Fault(at_ns=at_ns, do=kind, nodes=nodes, at_once=self._opponents.starts_at_once))

    def _strike(self, sender: str, path: LightPath | None) -> None:
        """Aim any fault of a node at one end of a message. A second fault may follow, most often a restart."""
        rng = self._rng
        process, at_ns = self._aim(sender, path)
        if not process or not self._other_kinds:
            return
        self._cause(self._draw_fault(process, at_ns))
        if rng.bits(1):
            at_ns += 1 + rng.below(self._tactics.scale_ns >> rng.below(8))
            if rng.percent(70):
                self._end(process, at_ns)
            else:
                self._cause(self._draw_fault(process, at_ns))

    def _draw_fault(self, process: str, at_ns: int) -> Fault:
        targets = self._opponents.targets
        node = self._opponents.names[process]
        kind = self._rng.pick(self._other_kinds)
        clocks = swarm.Clocks([node] if node in targets.clocks else targets.clocks, self._opponents.ppm)
        fault = swarm.draw_fault(self._rng, kind, at_ns, targets.nodes if kind == "blink" else [node], [], clocks)
        if kind == "pause":  # heartbeats would notice a longer one
            return replace(fault, for_ns=min(fault.for_ns, self._sim.peer_timeout_ns * 3 // 4))
        return fault

    def _aim(self, sender: str, path: LightPath | None) -> tuple[str, int]:
        """Choose the sender now, or the receiver at the arrival. The name is "" if no fault may hit either."""
        may_receiver = path is not None and path.target in self._victims
        if sender in self._victims and not (may_receiver and self._rng.percent(15)):
            return sender, self._sim.now_ns
        return (path.target, path.arrival_ns) if path is not None and may_receiver else ("", 0)

    def _cause(self, fault: Fault) -> None:
        """Plan a fault of a node whose `at_ns` is a time of the simulation, if the trial allows it."""
        at_ns = fault.at_ns + 3  # after the moves on paths
        has_room = at_ns < self._last_ns and len(self._node_faults) < self._tactics.node_faults_max
        if has_room and fault.do in self._opponents.node_kinds:
            planned = replace(fault, at_ns=at_ns - self.began_ns, for_ns=min(fault.for_ns, self._end_ns - at_ns))
            self._node_faults.append(planned)
            self._sim.push_first(at_ns, self._nemesis.cause, planned)
