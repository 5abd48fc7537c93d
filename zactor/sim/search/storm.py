"""A storm watches the messages of a short run, and aims faults at the moments at which something rare happens.

The bugs of protocols sit in their changes: an election, a commit, a recovery. A fault at a drawn time nearly always
hits the steady state between them. A storm knows no protocol, but a change shows in its messages: they are of a kind
that has not been sent lately. So each message has a *cue*, its class together with the class of the message that
caused it, and the chance of a fault grows with the time since that cue was last seen. Log events are cues, too.
A command for a user's state machine counts as the class of its message.

Invariant: a storm acts only through ordinary `Fault`s, each at a later time than the event that prompted it. So
`faults`, as the schedule of a plan, gives the same run without the storm, and can be saved and shrunk.
"""

from __future__ import annotations

from itertools import count
from typing import NamedTuple

from msgspec.structs import replace

from zactor.debug.display.commands import encoded_command_names
from zactor.debug.display.packet_texts import name_in
from zactor.kernel.formats.layouts import MARK
from zactor.kernel.formats.wire import decode_frame
from zactor.sim.faults import swarm
from zactor.sim.faults.nemesis import Nemesis
from zactor.sim.faults.targets import FaultTargets
from zactor.sim.heap import IntegerRng
from zactor.sim.search.weather import Weather
from zactor.sim.world import Log, Simulation
from zactor.supervision import Supervision
from zactor.topology.model import Topology
from zactor.topology.trials import Fault
from zactor.values.texts.event_names import sort_of_event

Cue = tuple[str, str]
"""The class of the message that caused a message, or "" for a timer; and that message's class, or a log event.

The name that a user has given to a packet stands for its class.
"""

CuePair = tuple[Cue, Cue]
"""Two cues that followed each other in one process."""

WHOLE = 1 << 10
"""The weight of a cue that has not been seen for the storm's scale of time."""

FAULTS_MAX = 400

BELOW_A_TURN_NS = range(100, 1000, 2)
"""The offsets by which each fault follows its cause. No other event shares such a time, so the order is certain."""


class _Liking(NamedTuple):
    """The factors, in percent, by which a storm prefers each move at one cue. So it repeats its tricks."""

    partition: int
    hold: int
    crash: int
    other: int


class _Moment(NamedTuple):
    """A message on its way between two instances or clients. A log event has one node at both ends."""

    sender: str
    receiver: str
    arrival_ns: int


class Storm:
    """The adversary of one short run. It gives the run up when the actors have had `events_max` inputs.

    Afterwards, `faults` has its schedule, and `reached` has what the run has tried.

    The storm makes no move in the first `calm_ns`.
    """

    def __init__(
        self,
        topology: Topology,
        targets: FaultTargets,
        weather: Weather,
        rng: IntegerRng,
        calm_ns: int,
        events_max: int,
    ) -> None:
        self._targets = targets
        self._weather = weather
        self._rng = rng
        self.events_max = events_max
        self._ppm = topology.sim.ppm if topology.sim else 0
        # A fault names an instance, and so hits its process.
        self._names = {process.name: process.instances[0].name for process in topology.processes if process.instances}
        self._nodes = list(self._names.values())
        self._victims = [name for name in self._nodes if name in targets.nodes]
        self._starts_at_once = may_start_at_once(topology)
        self._other_kinds = rng.some(targets.kinds, rng.between(1, 4))
        self._calm_ns = calm_ns
        self._offsets = count()
        self._likings: dict[Cue, _Liking] = {}
        self._seen_ns: dict[object, int] = {}  # by cue, and by cue with its path
        self._classes: dict[int, str] = {}  # by the id of a message
        self._last_cues: dict[str, Cue] = {}  # by sender
        self._moving: int | None = None  # the index in `faults` of the latest partition around some nodes
        self._moves_from_ns = 0  # before this time, that partition stays where it is
        self.faults: list[Fault] = []
        self.reached: set[CuePair] = set()

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        for fault in self.faults:
            assert fault.do in self._targets.kinds, "the trial allows each fault"
            assert fault.at_ns + fault.for_ns <= self._weather.span_ns, "each fault is over at the healing"
        assert self._moving is None or self.faults[self._moving].do == "partition", "only a partition moves"

    def begin(self, sim: Simulation, nemesis: Nemesis) -> None:
        """Begin to watch the messages and log events of a run."""
        self._sim = sim
        self._nemesis = nemesis
        self._began_ns = sim.now_ns
        self._end_ns = sim.now_ns + self._weather.span_ns
        sim.network.on_sent = self._on_sent
        sim.listen.append(self._on_log)

    # --- cues
    def _on_sent(self, source: str, target: str, encoded: bytes, arrival_ns: int) -> None:
        if self._sim.now_ns >= self._end_ns:
            self._sim.network.on_sent = None
            return
        frame = decode_frame(encoded)
        if not frame.sequence:  # a greeting or an acknowledgement of the kernels
            return
        moment = _Moment(self._names.get(source, source), self._names.get(target, target), arrival_ns)
        for letter in frame.letters:
            kind = frame.names[letter.kind]
            wire = kind.partition(MARK)[0]
            commands = encoded_command_names(self._sim.cell_in(target, frame.names[letter.target]), wire, letter.body)
            name = self._classes[letter.id] = next(iter(commands), "") or name_in(wire, letter.body) or kind
            self._on_cue((self._classes.get(letter.cause, ""), name), moment)

    def _on_log(self, log: Log) -> None:
        now_ns, _, node, event, fields = log
        if now_ns < self._end_ns and node in self._victims:
            self._on_cue(("", sort_of_event(event, fields)), _Moment(node, node, now_ns))

    def _on_cue(self, cue: Cue, moment: _Moment) -> None:
        rng = self._rng
        weather = self._weather
        self.reached.add((self._last_cues.get(moment.sender, cue), cue))
        self._last_cues[moment.sender] = cue
        if self._sim.now_ns < self._began_ns + self._calm_ns:
            return
        liking = self._likings.get(cue)
        if liking is None:
            liking = self._likings[cue] = _draw_liking(rng)
        rarity = self._rarity(cue)
        rarity_here = self._rarity((cue, moment.sender, moment.receiver))
        if _is_client(moment.sender) or _is_client(moment.receiver):  # a client that waits makes nothing happen
            rarity_here //= 2
        if self._happens(weather.partition_chance * liking.partition * rarity):
            self._move_partition(moment)
        if self._happens(weather.hold_chance * liking.hold * rarity_here):
            self._hold(moment)
        if self._happens(weather.crash_chance * liking.crash * rarity_here):
            self._crash(moment)
        if self._happens(weather.other_chance * liking.other * rarity):
            self._strike(moment)

    def _rarity(self, key: object) -> int:
        """Return a weight up to `WHOLE` for the time since `key` was last seen, and note that it is seen now."""
        now_ns = self._sim.now_ns
        before_ns = self._seen_ns.get(key)
        self._seen_ns[key] = now_ns
        return WHOLE if before_ns is None else min(WHOLE, (now_ns - before_ns) * WHOLE // self._weather.scale_ns)

    def _happens(self, chance: int) -> bool:
        """Draw whether a move is made. `chance` is the product of two percentages and a rarity."""
        return chance > 0 and self._rng.below(100 * 100 * WHOLE) < chance and len(self.faults) < FAULTS_MAX

    # --- moves
    def _move_partition(self, moment: _Moment) -> None:
        """Cut a node off from the other nodes, but not from the clients, and end the partition before.

        No healed time lies between the two. In that time a leader would repair the logs that the last one has split.
        """
        rng = self._rng
        node, since_ns = self._aim(moment)
        if not node or self._sim.now_ns <= self._moves_from_ns:
            return
        side = [node]
        if self._weather.wanders and rng.bits(1):
            side = rng.some(self._victims, rng.between(1, max(1, len(self._nodes) // 2)))
        others = tuple(name for name in self._nodes if name not in side)
        span_ns = self._weather.scale_ns * rng.between(50, 300) // 100
        one_way = not self._weather.is_patient and rng.percent(35)
        if not others or not self._partition(tuple(side), others, since_ns, span_ns, one_way=one_way):
            return
        begins_ns = self._began_ns + self.faults[-1].at_ns
        if self._moving is not None:
            self._end_early(self._moving, begins_ns + 1)
        self._moving = len(self.faults) - 1
        self._moves_from_ns = begins_ns + span_ns if self._weather.is_patient else begins_ns

    def _hold(self, moment: _Moment) -> None:
        """Delay a message with all that follows on its path, or lose it with its connection."""
        ends = ((moment.sender,), (moment.receiver,))
        if moment.sender == moment.receiver or not (moment.sender in self._victims or moment.receiver in self._victims):
            return
        now_ns = self._sim.now_ns
        if self._rng.percent(30):
            self._cause(Fault(at_ns=now_ns, do="cut", nodes=ends[0], others=ends[1], one_way=True))
            return
        longest_ns = self._weather.scale_ns * 5 // 2 >> self._rng.below(4)
        self._partition(*ends, now_ns, self._rng.between(longest_ns // 2, longest_ns), one_way=True)

    def _crash(self, moment: _Moment) -> None:
        """End the sender: when its message has arrived, or now, and then perhaps before the message has left."""
        rng = self._rng
        if moment.sender not in self._victims:
            return
        nodes = (moment.sender,)
        at_ns = rng.pick((self._sim.now_ns, moment.arrival_ns))
        if at_ns < moment.arrival_ns and rng.bits(1):
            self._cause(Fault(at_ns=at_ns, do="cut", nodes=nodes, others=(moment.receiver,), one_way=True))
        kind = rng.pick(("kill", "power", "power"))
        self._cause(Fault(at_ns=at_ns, do=kind, nodes=nodes, at_once=self._starts_at_once))

    def _strike(self, moment: _Moment) -> None:
        """Aim a fault of any kind, as a long run draws it, at one end of a message."""
        rng = self._rng
        node, at_ns = self._aim(moment)
        if not node or not self._other_kinds:
            return
        clocks = swarm.Clocks([node] if node in self._targets.clocks else self._targets.clocks, self._ppm)
        kind = rng.pick(self._other_kinds)
        if kind == "blink":
            self._cause(swarm.draw_fault(rng, kind, at_ns, self._victims, [], clocks))
        else:
            self._cause(swarm.draw_fault(rng, kind, at_ns, [node], self._nodes, clocks))

    def _aim(self, moment: _Moment) -> tuple[str, int]:
        """Choose the sender now, or the receiver at the arrival. The name is "" if no fault may hit either."""
        may_receiver = moment.receiver in self._victims
        if moment.sender in self._victims and not (may_receiver and self._rng.percent(25)):
            return moment.sender, self._sim.now_ns
        return moment.receiver if may_receiver else "", moment.arrival_ns

    # --- the schedule
    def _partition(
        self, nodes: tuple[str, ...], others: tuple[str, ...], at_ns: int, for_ns: int, *, one_way: bool
    ) -> bool:
        """Plan a partition that holds the frames in flight, too, and may lose all at its end."""
        then_cut = self._rng.percent(self._weather.lose_chance) and "cut" in self._targets.kinds
        fault = Fault(at_ns=at_ns, do="partition", nodes=nodes, others=others, for_ns=for_ns, one_way=one_way)
        return self._cause(replace(fault, in_flight=True, then_cut=then_cut))

    def _end_early(self, index: int, end_ns: int) -> None:
        """End one of `faults` at a time of the simulation, unless it is over by then."""
        fault = self.faults[index]
        for_ns = end_ns - self._began_ns - fault.at_ns
        if for_ns < fault.for_ns:
            self._nemesis.shorten(fault, end_ns)
            self.faults[index] = replace(fault, for_ns=for_ns)

    def _cause(self, fault: Fault) -> bool:
        """Plan a fault whose `at_ns` is a time of the simulation, if the trial allows it. Return whether it does."""
        at_ns = fault.at_ns + BELOW_A_TURN_NS[next(self._offsets) % len(BELOW_A_TURN_NS)]
        if fault.do not in self._targets.kinds or at_ns >= self._end_ns:
            return False
        planned = replace(fault, at_ns=at_ns - self._began_ns, for_ns=min(fault.for_ns, self._end_ns - at_ns))
        self.faults.append(planned)
        self._nemesis.schedule([planned], self._began_ns)
        return True


def _is_client(name: str) -> bool:
    return name[:1] == "@"


def _draw_liking(rng: IntegerRng) -> _Liking:
    return _Liking(
        partition=rng.pick((0, 100, 100)),
        hold=rng.pick((0, 50, 100, 250)),
        crash=rng.pick((0, 0, 0, 400)),
        other=rng.pick((0, 50, 250)),
    )


def may_start_at_once(topology: Topology) -> bool:
    """Return whether no node's policy asks for a longer pause before a restart than usual, or for no restart."""
    policies = [each.restart.supervision() for each in topology.instances if each.restart is not None]
    return all(each.when != "never" and each.backoff_min_ns <= Supervision().backoff_min_ns for each in policies)
