"""The simulated network: connections as ZeroMQ has them, over paths that can be slow, closed or unreliable.

A **path** (`way` in the code) leads from one process to another, and has a latency. A process opens a **connection**
to one incarnation of another process. Frames arrive whole, and in order on each of the three lanes, until the
connection ends. Frames in flight are lost when a process dies or the connection is cut. The receiver is told of the
end, but the opener is not: the opener continues on a new connection with the same token, and gets a new token only
after `disconnect`. Frames that are sent into a partition wait, as in TCP's buffers, until ZeroMQ's heartbeats end
the connection.

A path may also be long, or pass bottlenecks (`paths.py`). A frame passes the bottlenecks first, and then meets the
other faults. On a long path, a new connection takes the round trips of its handshakes. Behind a bottleneck the rules of
time of `live/net` hold: the first frame of a lane has `INTRODUCED_NS`, and the receiver sees the bytes of a frame come.

Adversarial paths lose, duplicate and reorder frames, as ZeroMQ never does. The kernel must detect that by the
frames' numbers. When a path that has lost frames is repaired, its connection ends. Otherwise nobody would notice the
loss of the very last frame.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from heapq import heappush
from typing import TYPE_CHECKING, NamedTuple

from zactor.debug.display.commands import encoded_command_names
from zactor.errors import Refused, UserError
from zactor.kernel.cell import Cell
from zactor.kernel.connections.slow_links import introduction
from zactor.kernel.formats.layouts import MARK
from zactor.kernel.formats.wire import CONTROL, LANES, ConnectionRoute, decode_frame, unbundled
from zactor.sim.heap import IntegerRng
from zactor.sim.paths import Bottleneck, QueuedFrame
from zactor.units import split_udp_address
from zactor.world import Hear, Listen, Say

if TYPE_CHECKING:
    from zactor.sim.world import ProcessWorld, Simulation

END_NOTICE_NS = 1_000_000
"""The time until an operating system reports that the other end of a connection is gone."""

HANDSHAKE_TRIPS = 4
"""The round trips before the first frame of a connection: one of TCP, one of ZeroMQ's greeting, and two of CURVE."""

INTRODUCED_NS = 5_000_000_000
"""The time in which an inbox needs the first whole frame of a new connection: `INTRODUCED_S` of the live world."""


class _HeldFrame(NamedTuple):
    """A frame that waits in a partition. Without a `lane`, the entry stands for the end of the connection."""

    direction: Direction
    lane: int | None
    frame: bytes = b""
    blobs: Sequence[bytes] = ()


class NetworkPath:
    """The latency and the faults of the path from one process to another. A `plain` path has no fault."""

    __slots__ = (
        "base_ns",
        "bottlenecks",
        "distance_ns",
        "doubles",
        "extra_ns",
        "far_ns",
        "has_lost",
        "held",
        "jitter_ns",
        "last_ns",
        "loses",
        "plain",
        "refused",
        "reordered_ns",
        "reorders",
        "shut",
        "since_ns",
    )

    def __init__(self, base_ns: int, jitter_ns: int) -> None:
        self.base_ns = base_ns
        self.jitter_ns = jitter_ns
        self.last_ns = [0] * len(LANES)  # the last arrival, by lane: no frame overtakes another
        self.plain = True
        self.shut = 0  # how many partitions close the path now
        self.held: list[_HeldFrame] = []
        self.extra_ns = 0
        self.distance_ns = 0  # the delay of steady paths, and of the faults `far`
        self.far_ns = 0  # the part of these faults
        self.bottlenecks: tuple[Bottleneck, ...] = ()  # in the order in which a frame passes them
        self.reordered_ns = 0  # the last arrival of a frame that is out of order
        self.loses = self.doubles = self.reorders = 0  # percent of the frames
        self.has_lost = False
        self.since_ns = 0  # when the path was closed
        self.refused: tuple[bytes, ...] = ()  # names of messages that do not pass

    def judge(self) -> None:
        """Recompute `plain`, which says that the path has no fault. Call this after each change of a fault."""
        faults = (self.shut, self.extra_ns, self.loses, self.doubles, self.reorders, self.refused, self.held)
        self.plain = not (any(faults) or self.distance_ns or self.bottlenecks)

    @property
    def delay_ns(self) -> int:
        """The least time that a frame takes, without its time in bottlenecks."""
        return self.base_ns + self.extra_ns + self.distance_ns

    def lengthen(self, by_ns: int) -> None:
        """Add the delay of a fault `far`, or with a negative time take it away."""
        by_ns = max(by_ns, -self.far_ns)  # `heal` may have ended the fault already
        self.far_ns += by_ns
        self.distance_ns += by_ns
        self.judge()

    def widen(self, bottleneck: Bottleneck) -> None:
        """Take the bottleneck of a fault `narrow` out of the path."""
        if bottleneck in self.bottlenecks:
            bottleneck.let_through(self)
            self.bottlenecks = tuple(each for each in self.bottlenecks if each is not bottleneck)
            self.judge()


class Direction:
    """One direction of a simulated connection. `sources` has the names under which the target sees each lane."""

    __slots__ = ("connection", "lanes", "opened_ns", "source", "sources", "take", "target", "way")

    def __init__(self, target: ProcessWorld, way: NetworkPath, route: ConnectionRoute) -> None:
        self.source = route.process
        self.target = target
        self.take = target.take  # the function that gets the frames
        self.way = way
        self.sources = [str(route._replace(lane=lane)) for lane in range(len(LANES))]
        self.opened_ns: dict[int, int] = {}  # by lane, until its first frame has passed the bottlenecks
        self.connection: SimConnection
        self.lanes: set[int]  # the lanes on which the connection's opener has sent


class SimConnection:
    """Both directions of a connection that one process has opened to another."""

    __slots__ = ("back", "forth", "opener", "token")

    def __init__(self, opener: ProcessWorld, token: str, forth: Direction, back: Direction) -> None:
        self.opener = opener
        self.token = token
        self.forth = forth
        self.back = back
        forth.connection = back.connection = self
        forth.lanes = back.lanes = set()


class Network:
    """Carries frames between the processes of a simulation, and applies network faults. `acted` counts the effects."""

    def __init__(self, sim: Simulation, base_ns: int, jitter_ns: int, acted: Counter[str]) -> None:
        self._sim = sim
        self._base_ns = base_ns
        self._jitter_ns = jitter_ns
        self._acted = acted
        self._ways: dict[tuple[str, str], NetworkPath] = {}
        self._rng = IntegerRng(sim.stream("network"))
        self._bits = self._rng.bits
        self._tokens = 0
        self.on_sent: Callable[[str, str, bytes, int], None] | None = None
        """Called for a frame that is on its way, with its two processes and the time at which it will arrive."""
        self.shape: Callable[[str, str, NetworkPath], None] | None = None
        """Called for each new path, with its two processes."""

    def way(self, source: str, target: str) -> NetworkPath:
        """Return the path from the process `source` to the process `target`, and create the path at its first use."""
        way = self._ways.get((source, target))
        if way is None:
            way = self._ways[source, target] = NetworkPath(self._base_ns, self._jitter_ns)
            if self.shape is not None:
                self.shape(source, target, way)
        return way

    def in_flight(self) -> dict[str, list[bytes]]:
        """Return for each running process the frames that have left for it, and that are neither taken nor lost."""
        running = [world for world in self._sim.processes.values() if world.up]
        events = [(event, values) for _, _, event, values in self._sim.heap]
        events += [each for world in running for each in world.missed or ()]  # a paused process has not taken these
        arrivals = [(event, values[1]) for event, values in events if values[1:]]
        bottlenecks = dict.fromkeys(each for way in self._ways.values() for each in way.bottlenecks)
        arrivals += [(queued.direction.take, queued.frame) for each in bottlenecks for queued in each.waiting()]
        arrivals += [
            (held.direction.take, held.frame) for way in self._ways.values() for held in way.held if held.frame
        ]
        takers: dict[object, str] = {world.take: world.process for world in running}
        found: dict[str, list[bytes]] = {world.process: [] for world in running}
        for event, frame in arrivals:
            if event in takers:
                found[takers[event]].append(frame)
        return found

    # --- operations of kernels
    def send(self, world: ProcessWorld, to: str, lane: int, frame: bytes, blobs: list[bytes]) -> bool:
        """Plan the arrival of a frame at `to`. A frame to a process that is down is lost, and still gives True.

        Return False if `to` is a client that has not opened the lane, as `World.send` does.
        """
        direction = world.directions.get(to)
        if direction is None:
            if not world.up:
                return True
            direction = self._find(world, to)
            if direction is None:
                # No process takes the frame. But a client may just not have opened this lane yet.
                return to[:1] != "@" or "#" in to
        if lane not in direction.lanes:
            if direction.connection.opener is world:
                direction.lanes.add(lane)
                self._shake_hands(direction, lane)
                if direction.way.bottlenecks:
                    self._introduce(direction, lane)
            elif "#" not in to:
                return False  # a client is answered only on lanes that the client has opened
        way = direction.way
        sim = self._sim
        if not way.plain:
            self.go_on(QueuedFrame(direction, lane, frame, blobs), None)
            return True
        # This is `_pass` without faults, written out. Keep the two formulas for the latency equal.
        at_ns = sim.now_ns + way.base_ns + (self._bits(16) * way.jitter_ns >> 16)
        last_ns = way.last_ns
        if at_ns < last_ns[lane]:
            at_ns = last_ns[lane]
        last_ns[lane] = at_ns
        heappush(sim.heap, (at_ns, sim.order(), direction.take, (direction.sources[lane], frame, blobs)))
        if self.on_sent is not None:
            self.on_sent(world.process, direction.target.process, frame, at_ns)
        return True

    def _shake_hands(self, direction: Direction, lane: int) -> None:
        """Let the first frame of a lane wait for its connection. Only the distance of a path counts for that."""
        way = direction.way
        trip_ns = way.distance_ns + direction.connection.back.way.distance_ns
        if trip_ns:
            way.last_ns[lane] = max(way.last_ns[lane], self._sim.now_ns + HANDSHAKE_TRIPS * trip_ns + way.delay_ns)

    def _introduce(self, direction: Direction, lane: int) -> None:
        """Begin the time for the first frame of a lane, and send the kernel's small one first, as TCP's sockets do."""
        direction.opened_ns[lane] = self._sim.now_ns
        frame = introduction(direction.connection.opener.kernel.peers.links, direction.target.process)
        if frame is not None and lane != CONTROL:
            self.go_on(QueuedFrame(direction, lane, frame, ()), None)

    def go_on(self, queued: QueuedFrame, passed: Bottleneck | None) -> None:
        """Bring a frame to the next bottleneck of its path after `passed`, or else send it on its way."""
        bottlenecks = queued.direction.way.bottlenecks
        index = 0 if passed is None else bottlenecks.index(passed) + 1
        if index < len(bottlenecks):
            bottlenecks[index].put(queued)
        else:
            queued.direction.opened_ns.pop(queued.lane, None)
            self._send_badly(queued.direction, queued.lane, queued.frame, queued.blobs)

    def note_passed(self, queued: QueuedFrame, size: int) -> None:
        """Note that `size` bytes of a frame have passed a bottleneck. End a connection that a real inbox would end."""
        sim = self._sim
        direction = queued.direction
        way = direction.way
        if not (way.shut or way.loses or way.extra_ns):  # these faults come after the bottleneck, and stop the bytes
            counts = direction.target.arrived_bytes
            source = direction.sources[queued.lane]
            counts[source] = counts.get(source, 0) + size
        if sim.now_ns - direction.opened_ns.get(queued.lane, sim.now_ns) > INTRODUCED_NS:
            direction.opened_ns.clear()
            self.cut(direction.source, direction.target.process)

    def _find(self, world: ProcessWorld, to: str) -> Direction | None:
        """Return the direction for frames to `to`. Open a connection to a process; answer a client on its
        connection.
        """
        route = ConnectionRoute.parse(to) if "#" in to else None
        if route is not None or to[:1] == "@":
            opener = self._sim.processes.get(to if route is None else route.process)
            found: Direction | None = None if opener is None else opener.directions.get(world.process)
            if found is None or found.target is not world or (route and found.connection.token != route.token):
                return None
            if route is None:
                world.directions[to] = found.connection.back
            return found.connection.back
        target = self._sim.processes.get(to)
        if target is None or not target.up or world.incarnations.get(to) != target.incarnation:
            return None  # no such process, or the sender does not know it
        self._tokens += 1
        token = f"{self._tokens:08x}"
        forth = Direction(
            target, self.way(world.process, to), ConnectionRoute(world.process, world.incarnation, 0, token)
        )
        back = Direction(world, self.way(to, world.process), ConnectionRoute(to, target.incarnation, 0, ""))
        SimConnection(world, token, forth, back)
        world.directions[to] = forth
        target.directions.pop(world.process if world.process[:1] == "@" else "", None)  # a client has one connection
        return forth

    def disconnect(self, world: ProcessWorld, to: str) -> None:
        """End a process's connection to `to`. Frames that were sent still arrive; then the other side is told."""
        direction = world.directions.pop(to, None)
        if direction is None:
            return
        if direction.connection.opener is world:
            self._end(direction)

    def _end(self, direction: Direction) -> None:
        """Plan the notice to the receiver of a simulated connection that it has ended. A partition holds it back."""
        way = direction.way
        self._drop_queued(direction.connection.forth)
        self._drop_queued(direction.connection.back)
        if way.shut:
            way.held = [each for each in way.held if each.direction is not direction]  # these frames were never sent
            way.held.append(_HeldFrame(direction, None))
            return
        at_ns = max(self._sim.now_ns + way.base_ns + way.distance_ns + END_NOTICE_NS, *way.last_ns)
        self._sim.push(at_ns, self._ended, direction)

    def _drop_queued(self, direction: Direction) -> None:
        for bottleneck in direction.way.bottlenecks:
            bottleneck.drop(direction)

    def _ended(self, direction: Direction) -> None:
        target = direction.target
        back = target.directions.get(direction.connection.opener.process)
        if back is not None and back.connection is direction.connection and back is not direction:
            del target.directions[direction.connection.opener.process]
        lanes = sorted(direction.lanes) if direction is direction.connection.forth else [CONTROL]
        for lane in lanes:
            target.lost_source(direction.sources[lane])

    def died(self, world: ProcessWorld) -> None:
        """End the connections of a process that died, and tell their receivers and the process's clients."""
        for direction in world.directions.values():
            if direction.connection.opener is world:
                self._end(direction)
        world.directions = {}
        for other in self._sim.processes.values():
            direction_to = other.directions.get(world.process)
            if direction_to is not None and direction_to.target is world and other.process[:1] == "@":
                del other.directions[world.process]
                self._end(direction_to.connection.back)

    # --- faults
    def cut(self, source: str, target: str) -> bool:
        """Break the connection from `source` to `target`, and lose its frames. Return whether there was a
        connection.
        """
        world = self._sim.processes.get(source)
        direction = None if world is None else world.directions.get(target)
        if world is None or direction is None or direction.connection.opener is not world:
            return False
        self._lose(direction)
        self._end_now(direction)
        if source[:1] == "@":
            self._lose(direction.connection.back)
            self._end_now(direction.connection.back)
        return True

    def _lose(self, direction: Direction) -> None:
        self._drop_queued(direction)
        if max(direction.way.reordered_ns, *direction.way.last_ns) >= self._sim.now_ns:
            # The first value of a planned arrival is its source, which names the connection and the lane.
            self._sim.forget(lambda event, values: event == direction.take and values[0] in direction.sources)
        direction.way.held = [each for each in direction.way.held if each.direction is not direction]
        direction.way.judge()

    def _end_now(self, direction: Direction) -> None:
        for lane in sorted(direction.lanes) if direction is direction.connection.forth else ():
            self._sim.push(self._sim.now_ns, direction.target.lost_source, direction.sources[lane])

    def shut(self, source: str, target: str) -> None:
        """Partition the path from `source` to `target`, until `open` has been called as often as `shut`."""
        way = self.way(source, target)
        way.shut += 1
        way.judge()
        if way.shut == 1:
            way.since_ns = self._sim.now_ns
            self._sim.push(way.since_ns + self._sim.peer_timeout_ns, self._silence, source, target, way.since_ns)

    def recall(self, source: str, target: str) -> None:
        """Let the frames that are on their way wait in the partition, as if TCP had to send them again."""
        world = self._sim.processes.get(source)
        direction = world.directions.get(target) if world is not None and world.up else None
        if direction is None or max(direction.way.last_ns) < self._sim.now_ns:
            return
        arrivals = self._sim.forget(lambda event, values: event == direction.take and values[0] in direction.sources)
        direction.way.held[:0] = [
            _HeldFrame(direction, direction.sources.index(name), frame, blobs) for name, frame, blobs in arrivals
        ]
        self._acted["partition"] += len(arrivals)

    def _silence(self, source: str, target: str, since_ns: int) -> None:
        """End and renew the connections after a long silence, as ZeroMQ's own heartbeats do."""
        way = self.way(source, target)
        if way.shut and way.since_ns == since_ns:  # else this partition has ended, and a later one has its own check
            self.cut(source, target)
            self.cut(target, source)
            self._sim.push(self._sim.now_ns + self._sim.peer_timeout_ns, self._silence, source, target, since_ns)

    def silenced(self, process: str) -> None:
        """Cut all connections from and to a process that was silent for too long."""
        for other in list(self._sim.processes):
            self.cut(other, process)
            self.cut(process, other)

    def open(self, source: str, target: str) -> None:
        """Undo one `shut`. When no partition is left, the waiting frames travel on, in their order."""
        way = self.way(source, target)
        way.shut = max(0, way.shut - 1)
        if way.shut:
            return
        held = way.held
        way.held = []
        way.judge()
        for direction, lane, frame, blobs in held:
            if lane is None:
                self._end(direction)
            else:
                self._pass(direction, lane, frame, blobs)

    def lose_no_more(self, source: str, target: str) -> None:
        """Stop losing frames. If any were lost, end the connection, so that the loss is always noticed."""
        way = self.way(source, target)
        way.loses = 0
        way.judge()
        if way.has_lost:
            way.has_lost = False
            self.cut(source, target)
            if target[:1] == "@":
                self.cut(target, source)

    def heal(self) -> None:
        """Undo the faults of all paths."""
        for (source, target), way in self._ways.items():
            self.lose_no_more(source, target)
            way.extra_ns = way.doubles = way.reorders = 0
            way.refused = ()
            way.lengthen(-way.far_ns)
            for bottleneck in way.bottlenecks:
                if bottleneck.fault:
                    way.widen(bottleneck)
            while way.shut:
                self.open(source, target)
            way.judge()

    def _send_badly(self, direction: Direction, lane: int, frame: bytes, blobs: Sequence[bytes]) -> None:
        way = direction.way
        rng = self._rng
        if way.refused and not _kinds_in(frame, direction.target.kernel.cells).isdisjoint(way.refused):
            self._acted["refuse"] += 1
            self.cut(direction.connection.opener.process, direction.connection.forth.target.process)
            return
        if way.shut:
            self._acted["partition"] += 1
            way.held.append(_HeldFrame(direction, lane, frame, blobs))
            return
        if way.loses and rng.percent(way.loses):
            self._acted["lose"] += 1
            way.has_lost = True
            return
        at_ns = self._pass(direction, lane, frame, blobs)
        if self.on_sent is not None:
            self.on_sent(direction.source, direction.target.process, frame, at_ns)
        if way.doubles and rng.percent(way.doubles):
            self._acted["double"] += 1
            self._pass(direction, lane, frame, blobs)

    def _pass(self, direction: Direction, lane: int, frame: bytes, blobs: Sequence[bytes]) -> int:
        """Plan the arrival of a frame, and return its time."""
        way = direction.way
        if way.extra_ns:
            self._acted["slow"] += 1
        if way.far_ns:
            self._acted["far"] += 1
        at_ns = self._sim.now_ns + way.delay_ns + (self._bits(16) * way.jitter_ns >> 16)
        if way.reorders and self._rng.percent(way.reorders):
            self._acted["reorder"] += 1
            at_ns += self._rng.below(4 * (way.base_ns + way.jitter_ns) + 1)
            way.reordered_ns = max(way.reordered_ns, at_ns)
        else:
            at_ns = max(at_ns, way.last_ns[lane])
            way.last_ns[lane] = at_ns
        self._sim.push(at_ns, direction.take, direction.sources[lane], frame, blobs)
        return at_ns


def _kinds_in(frame: bytes, cells: Mapping[str, Cell]) -> set[bytes]:
    """Return the names of the messages in a frame, with and without their package, as in `hello.Greet` and `Greet`.

    The commands for a state machine in `cells` count, too. A frame that cannot be decoded is a bug of zactor itself.
    """
    decoded = decode_frame(frame)
    names = set()
    for letter in unbundled(decoded.letters):
        wire = decoded.names[letter.kind].partition(MARK)[0]
        commands = encoded_command_names(cells.get(decoded.names[letter.target]), wire, letter.body)
        names |= {wire, wire.rpartition(".")[2], *commands}
    return {name.encode() for name in names}


# --- UDP between processes. Datagrams have a path's delay and faults, but no bottleneck; a partition loses them
FIRST_PORT = 40_000
WAITING_MAX = 1_000


class SimUdpPort:
    """An actor's simulated UDP port. `hearing` is the token of the waiting `Hear`, and `heard` has the datagrams."""

    def __init__(self, world: ProcessWorld, host: str, ports: Sequence[int]) -> None:
        self.world = world
        self.addresses = {port: f"{host}:{port}".encode() for port in ports}
        self.hearing = 0
        self.heard: deque[list[bytes]] = deque(maxlen=WAITING_MAX)
        self.is_news = False  # whether any datagram is from another actor, or urgent

    def source(self, address: bytes) -> bytes:
        """Return the source address for a datagram to `address`. Prefer the own port with the same number."""
        port = int(address[address.rindex(b":") + 1 :])
        return self.addresses.get(port) or next(iter(self.addresses.values()))


class Datagrams:
    """Opens the UDP ports of a simulation, and carries datagrams between these ports.

    Every port is at 127.0.0.1, except in multicast groups: there each process is a separate host in a single network.
    As by an operating system, a datagram is stamped by the process's clock when it leaves and arrives, even during a
    pause.
    """

    def __init__(self, sim: Simulation) -> None:
        self._sim = sim
        self._rng = IntegerRng(sim.stream("datagrams"))
        self._ports: dict[bytes, SimUdpPort] = {}
        self._groups: dict[bytes, dict[str, SimUdpPort]] = {}  # by the folder of their owner
        self._next = FIRST_PORT
        self.met: Counter[str] = Counter()  # effects of faults that stories show, and that make no seed count

    def listen(self, world: ProcessWorld, operation: Listen) -> tuple[str | None, Exception | None]:
        """Open a UDP port. Return (address, None), or (None, error)."""
        try:
            place = split_udp_address(operation.address)
        except UserError as problem:
            return None, Refused(str(problem))
        if place.interface:
            joined = SimUdpPort(world, f"10.0.0.{world.number}", place.ports)
            for number in place.ports:
                self._groups.setdefault(f"{place.host}:{number}".encode(), {})[operation.folder] = joined
            world.udp_ports[operation.folder] = joined
            return operation.address.replace(place.host, f"10.0.0.{world.number}"), None
        number = place.ports[0]
        if not number:
            self._next += 1
            number = self._next
        address = f"127.0.0.1:{number}"
        before = self._ports.get(address.encode())
        if before is not None and before.world.up and before is not world.udp_ports.get(operation.folder):
            return None, Refused(f"cannot listen at {operation.address}: the address is already in use")
        port = SimUdpPort(world, "127.0.0.1", [number])
        self._ports[address.encode()] = world.udp_ports[operation.folder] = port
        return f"udp://{address}", None

    def hear(self, world: ProcessWorld, token: int, operation: Hear) -> None:
        """Complete the operation `token` when datagrams have arrived. A port that is not UDP never receives
        anything.
        """
        port = world.udp_ports.get(operation.folder)
        if port is not None:
            port.hearing = token
            self._tell(port)

    def say(self, world: ProcessWorld, operation: Say) -> None:
        """Send an actor's datagrams. Each also comes back by the actor's own `Hear`, with the time at which it left."""
        port = world.udp_ports.get(operation.folder)
        if port is None:
            return
        stamp = world.raw_ns().to_bytes(8, "big")
        for address, content, *urgent in operation.messages:  # any third item marks a datagram as urgent
            port.heard.append([address, content, stamp, b"sent"])
            port.is_news |= bool(urgent)
            there = self._ports.get(address)
            for target in self._groups.get(address, {}).values() if there is None else (there,):
                if target.world.up and (target is not port or there is port):
                    self._send(port, target, address, content)
        self._tell(port)

    def _send(self, source: SimUdpPort, target: SimUdpPort, address: bytes, content: bytes) -> None:
        sim = self._sim
        rng = self._rng
        way = sim.network.way(source.world.process, target.world.process)
        if way.shut or (way.loses and rng.percent(way.loses)):
            sim.acted["partition" if way.shut else "lose"] += 1
            return
        if way.extra_ns:
            sim.acted["slow"] += 1
        copies = 2 if way.doubles and rng.percent(way.doubles) else 1
        if copies > 1:
            self.met["double"] += 1
        if way.far_ns:
            self.met["far"] += 1
        for _ in range(copies):
            delay_ns = way.delay_ns + rng.below(way.jitter_ns + 1)
            sim.push(sim.now_ns + delay_ns, self._arrive, source.source(address), target, content)

    def _arrive(self, source: bytes, port: SimUdpPort, content: bytes) -> None:
        if port.world.up:
            port.heard.append([source, content, port.world.raw_ns().to_bytes(8, "big")])
            port.is_news = True
            self._tell(port)

    def _tell(self, port: SimUdpPort) -> None:
        if port.hearing and port.is_news:
            token = port.hearing
            port.hearing = 0
            port.is_news = False
            heard = list(port.heard)
            port.heard.clear()
            self._sim.push(self._sim.now_ns + 1, port.world.complete, token, heard, None)
