"""`AsyncioActor` runs an unchanged asyncio program in a simulation. It is the thin shell around a `ProgramLoop`.

All that the loop learns comes by the actor's inputs, or passes the tap as a reading. So a replay repeats the program.
"""

from __future__ import annotations

import atexit
import inspect
import random
from collections.abc import Awaitable, Callable
from functools import cached_property, partial, wraps
from typing import Any

from zactor.actor import ASYNC, WITH_ENVELOPE, Actor, Down, Up, on
from zactor.debug.replays.alone import ReplayWorld
from zactor.errors import Overloaded, UserError
from zactor.kernel.cell import NOTHING, Cell, Wait, without_ask
from zactor.message import Envelope, Ref
from zactor.sim.asyncio_actor.addresses import address_of, named_by
from zactor.sim.asyncio_actor.loop import ProgramLoop
from zactor.sim.asyncio_actor.network import Network, PathFaults, PeerState
from zactor.sim.asyncio_actor.packets import (
    Accept,
    Connect,
    Datagram,
    Finish,
    Packet,
    Receipt,
    Reset,
    Segment,
    Unreachable,
    Wake,
    Window,
)
from zactor.sim.asyncio_actor.streams import Remains
from zactor.sim.virtual import VirtualWorld
from zactor.sim.world import ProcessWorld
from zactor.topology.model import only_simulated_text
from zactor.world import CallCancelled

WAKE_NS_MIN = 1_000
"""A timer of the program takes at least this time, so that the clock goes on in a loop of tiny sleeps."""

NAME_LENGTH_MAX = 40
"""The name of a packet is cut to this length."""

DATAGRAM_EVENTS = {"lose": "datagram_lost", "double": "datagram_doubled", "reorder": "datagram_delayed"}
"""The log event for a datagram that meets a fault."""


class AsyncioActor(Actor):
    """An actor with an event loop and a network of its own, in which an unchanged asyncio program is simulated.

        class Peer(AsyncioActor):
            async def main(self) -> None:
                self.server = Server()
                await self.server.listen(8468)
                await self.server.bootstrap([(each, 8468) for each in self.peer_addresses])

            @method(interleave=True)
            async def put(self, key: str, value: int) -> bool:
                return await self.call(self.server.set(key, value))

    The clock of the loop is that of the actor. Its packets are messages to other actors of this class, so no real
    socket is opened. The actor runs in `zactor sim`, on a stage and in `zactor replay`, and `zactor up` refuses it.

    For a client of a trial that speaks the program's protocol, derive a class from both `AsyncioActor` and `Workload`.
    """

    def __init_subclass__(cls, **options: Any) -> None:
        if options.get("durable"):
            raise TypeError(f"{cls.__name__} is an AsyncioActor, which cannot be durable; remove durable=True")
        super().__init_subclass__(**options)
        if not inspect.iscoroutinefunction(inspect.unwrap(cls.main)):
            raise TypeError(f"{cls.__name__}.main starts the program of an AsyncioActor; write `async def main(self)`")
        if any(cls._handlers[each].function is not AsyncioActor._take_notice for each in (Down, Up)):
            raise TypeError(f"{cls.__name__} cannot handle Down or Up, by which an AsyncioActor ends its connections")
        owner = next(each for each in cls.__mro__ if "on_start" in vars(each))
        if owner is cls or not issubclass(owner, AsyncioActor):  # a copy of a parent's method would hide a sibling's
            cls.on_start = _checking_loop(cls.on_start)  # type: ignore[method-assign, assignment]

    async def main(self) -> None:
        """Override this to start the program, as you would for `asyncio.run`.

        The program's other tasks and its sockets go on after `main` has returned. If `main` raises, the actor fails.
        """

    @cached_property  # unlike a property, it lets the program have an attribute of this name
    def address(self) -> str:
        """The made-up IPv4 address of this actor, which stays the same after a restart."""
        return address_of(self.ref.name)

    @property
    def peer_addresses(self) -> list[str]:
        """The addresses of the other replicas of this actor's node."""
        name = self.ref.name
        return [address_of(each) for each in named_by(name.rpartition("/")[0], _host_of(self).actors()) if each != name]

    def name_packet(self, data: bytes) -> str:  # noqa: ARG002
        """Override this to name the bytes of a datagram, or of one write to a stream, such as `"find_node"`.

        Stories and traces show the name. The search of a seed aims its faults at packets with rare names, so return one
        of a few fixed texts.
        """
        return ""

    def call(self, function: Any = None, /, *values: Any, **named: Any) -> Awaitable[Any]:
        """Run a coroutine or a function of the program on this actor's loop, and return an awaitable for its result.

        A handler that awaits it needs `interleave=True`, since the actor has to take packets meanwhile.
        """
        return _host_of(self).call(function, values, named)

    def on_start(self) -> Any:
        """Start `main`. A subclass that overrides `on_start` must call `super().on_start()`."""
        self.__dict__["_asyncio_host"] = host = LoopHost(self._cell, self.name_packet)
        host.start(self.main())
        return super().on_start()

    @on
    def _take_packet(
        self,
        packet: Datagram | Unreachable | Connect | Accept | Segment | Finish | Window | Receipt | Reset,
        envelope: Envelope,
    ) -> None:
        assert envelope.sender is not None
        _host_of(self).take(envelope.sender.name, packet)

    @on
    def _take_notice(self, notice: Down | Up) -> None:
        host = _host_of(self)
        network = host.loop.network
        (network.lose if isinstance(notice, Down) else network.regain)(notice.ref.name)
        host.run()

    @on
    def _wake(self, _: Wake) -> None:
        _host_of(self).wake()


def _checking_loop(on_start: Callable[[AsyncioActor], Any]) -> Callable[[AsyncioActor], Any]:
    """Make an override of `on_start` fail if it has not started `main`. A trial without its program would pass."""

    async def finish(actor: AsyncioActor, rest: Awaitable[object]) -> None:
        await rest
        _host_of(actor)

    @wraps(on_start)
    def start(actor: AsyncioActor) -> Any:
        rest = on_start(actor)
        if inspect.iscoroutine(rest):
            return finish(actor, rest)
        _host_of(actor)
        return rest

    return start


def _host_of(actor: AsyncioActor) -> LoopHost:
    host: LoopHost | None = vars(actor).get("_asyncio_host")
    if host is None:
        raise RuntimeError(f"{type(actor).__name__} has no event loop yet; call super().on_start() first in on_start")
    return host


class LoopHost:
    """Joins the loop of one object of an actor to the kernel. It is the loop's `LoopOwner`."""

    def __init__(self, cell: Cell, name_of: Callable[[bytes], str]) -> None:
        assert cell.actor is not None
        self._cell = cell
        self._actor = cell.actor
        self._name_packet = name_of
        self._watched = {cell.name}
        self._timer: tuple[int, int] | None = None  # its token, and when it is due
        self._ended: list[Callable[[], None]] = []  # each resumes a handler whose call has ended
        self._gathers: bool | None = None  # drawn for each row of packets
        self._main_error: BaseException | None = None
        self.loop = ProgramLoop(cell.name, self, random.Random(cell.actor.rng.getrandbits(64)))  # noqa: S311
        # The tasks of a killed program stay suspended until the run is over, so no `finally` has any effect.
        world = cell.kernel.world
        self._networks: dict[tuple[str, int], Network] = {}
        if isinstance(world, ProcessWorld | VirtualWorld):
            heap = world.sim if isinstance(world, ProcessWorld) else world.virtual
            heap.closers.append(self.loop.unload)
            self._networks = heap.networks
            self._networks[cell.name, self.loop.network.life] = self.loop.network
        elif isinstance(world, ReplayWorld):
            atexit.register(self.loop.unload)
        else:
            raise UserError(only_simulated_text(cell.name))

    # --- for the actor
    def start(self, main: Any) -> None:
        """Run the coroutine `main` until it first waits."""
        task = self.loop.add_task(main)
        task.on_end = self._end_main
        self._run()

    def run(self) -> None:
        """Run the loop for an input of its own, and then resume the handlers whose calls have ended."""
        self._run()
        kernel = self._cell.kernel
        current = kernel.current
        while self._ended and self._cell.actor is self._actor:  # a handler may make the actor fail
            self._ended.pop(0)()
        kernel.current = current

    def take(self, sender: str, packet: Packet) -> None:
        """Give the network a packet. The seed draws whether the loop sees packets that wait together in one round."""
        network = self.loop.network
        network.take(sender, packet)
        mailbox = self._cell.mailbox
        has_more = self.reading("more", bool(mailbox) and isinstance(mailbox[0].message, Packet))
        if has_more and self._gathers is None:
            self._gathers = bool(network.rng.randrange(2))
        if not (has_more and self._gathers):
            self.run()
        self._gathers = self._gathers if has_more else None

    def wake(self) -> None:
        """Run the loop for its timer."""
        self._timer = None
        self.run()

    def call(self, function: Any, values: tuple[Any, ...], named: dict[str, Any]) -> Wait:
        """Begin a function or an awaitable on the loop."""
        if self.loop.is_in_run:
            raise TypeError("self.call is for handlers; in `main` and its tasks, await the coroutine itself")
        task = self.loop.add_task(_result_of(function, values, named))
        wait, announce = self._cell.kernel.waits.until_announced(self._cell)
        task.on_end = partial(self._end_call, wait, announce)
        self._run()
        if task.done():
            self._ended.remove(announce)
            wait.done = True
        elif self._holds_mailbox():
            task.cancel()
            raise TypeError(
                "self.call has to wait, but the actor takes no packet while this handler waits; "
                "declare the handler with interleave=True, or move the call from on_start to main"
            )
        if self._ended:
            self.wake_in(0)  # no other handler may run within this one
        return wait

    def _run(self) -> None:
        self.loop.run()
        if self._main_error is not None:
            raise self._main_error

    def _end_main(self, _value: object, error: BaseException | None) -> None:
        self._main_error = error

    def _end_call(self, wait: Wait, announce: Callable[[], None], value: Any, error: BaseException | None) -> None:
        wait.value = value
        wait.error = error if error is None or isinstance(error, Exception) else CallCancelled(repr(error))
        self._ended.append(announce)
        if isinstance(error, Exception):
            self.may_fail(error, lambda: wait.awaited or wait.notify is not None)

    def _holds_mailbox(self) -> bool:
        current = self._cell.kernel.current
        handler = self._cell.handlers.get(type(current.message))
        return current is NOTHING or (handler is not None and handler.mode & ~WITH_ENVELOPE == ASYNC)

    # --- for the loop
    def now_ns(self) -> int:
        """Return the actor's clock."""
        return Actor.now_ns(self._actor)

    def wake_in(self, span_ns: int) -> None:
        """Set the actor's timer, unless it is set to an earlier time. A run that comes too early does no harm."""
        span_ns = max(span_ns, WAKE_NS_MIN)
        due_ns = self._cell.kernel.now_ns + span_ns
        if self._timer is not None and self._timer[1] <= due_ns:
            return
        if self._timer is not None:
            Actor.cancel(self._actor, self._timer[0])
        self._timer = self._cell.kernel.waits.after(self._cell, span_ns, Wake()), due_ns

    def failed(self, error: BaseException) -> None:
        """Report an error that nobody reads as the failure of a handler is reported. The actor goes on."""
        kernel = self._cell.kernel
        kernel.life.report(self._cell, without_ask(kernel.current), error, "task")

    def may_fail(self, error: BaseException, is_read: Callable[[], bool]) -> None:
        """Put an error into the account of the run, unless somebody reads it before the run ends."""
        if (witness := self._cell.witness) is not None:
            witness.raised_unread(self._cell.name, "task", error, is_read)

    def send(self, actor: str, packet: Packet) -> bool:
        """Send a packet. A full mailbox or outbox drops a datagram, and makes this return False for other packets."""
        try:
            if not self.loop.is_unloaded:
                Actor.tell(self._actor, self._ref(actor, drop=isinstance(packet, Datagram)), packet)
        except Overloaded:
            return False
        return True

    def watch(self, actor: str) -> None:
        """Watch an actor from now on."""
        if actor not in self._watched:
            self._watched.add(actor)
            Actor.watch(self._actor, self._ref(actor))

    def _ref(self, actor: str, *, drop: bool = False) -> Ref[Any]:
        """Return a new ref. A ref that is kept would never reach a client again after its connection was cut."""
        return Ref(actor, self._cell.kernel.cells.get(actor), drop=drop)

    def name_of(self, data: bytes) -> str:
        """Return the user's name for the bytes of a packet."""
        return str(self._name_packet(data) or "")[:NAME_LENGTH_MAX]

    def note_fault(self, fault: str, actor: str, datagram: Datagram) -> None:
        """Log what the path to an actor does to a datagram, and count that as an effect of the fault."""
        kernel = self._cell.kernel
        kernel.log("info", self._cell, DATAGRAM_EVENTS[fault], {"packet": repr(datagram), "to": actor})
        if isinstance(world := kernel.world, ProcessWorld):
            way = world.sim.network.way(world.process, kernel.peers.process_of(actor))
            if way.shut or way.loses or fault != "lose":  # else the actor is down
                world.sim.acted["partition" if way.shut else fault] += 1

    def actors(self) -> list[str]:
        """Return the names of the topology's actors, and of the others in this process."""
        kernel = self._cell.kernel
        return list(self.reading("actors", sorted({*kernel.peers.nodes, *kernel.cells})))

    def faults_to(self, actor: str) -> PathFaults:
        """Return the faults of the path to an actor. A partition would hold messages back, but it loses datagrams."""
        world = self._cell.kernel.world
        faults = PathFaults()
        process = self._cell.kernel.peers.process_of(actor)
        if isinstance(world, ProcessWorld) and process != world.process:
            way = world.sim.network.way(world.process, process)
            is_away = way.shut or process not in world.sim.processes or not world.sim.processes[process].up
            faults = PathFaults(100 if is_away else way.loses, way.doubles, way.reorders)
        return PathFaults(*self.reading("path", tuple(faults)))

    def state_of(self, actor: str) -> PeerState:
        """Return the truth about an actor. A `Down` does not tell its end from a partition or a pause."""
        kernel = self._cell.kernel
        world = kernel.world
        network = _network_of(kernel.cells.get(actor))
        state = PeerState(network.life if network else 0)
        if isinstance(world, ProcessWorld) and actor not in kernel.cells:
            sim = world.sim
            own = world.process
            homes = (name for name, each in sim.processes.items() if actor in each.kernel.cells)
            process = kernel.peers.process_of(actor) or next(homes, own)
            other = sim.processes.get(process)
            network = _network_of(sim.cell_in(process, actor)) if other and other.up else None
            state = PeerState(
                life=network.life if network else 0,
                is_heard=not sim.network.way(process, own).shut and (other is None or other.has_power),
                hears=not sim.network.way(own, process).shut,
                blackouts=sim.blackouts[process],
                cuts=sim.cuts[own, process] + sim.cuts[process, own],
                halted_ports=network.public_ports() if network and other and other.missed is not None else None,
            )
        return PeerState(*self.reading("peer", tuple(state)))

    def remains_of(self, actor: str, life: int, number: int, offset: int) -> Remains:
        """Return what the end `number` of a connection has left from an offset on, when its actor ended."""
        network = self._networks.get((actor, life))
        stream = network and network.streams.get((self._cell.name, number))
        return Remains(*self.reading("remains", tuple(stream.remains(offset) if stream else Remains())))

    def reading(self, source: str, value: Any) -> Any:
        """Return a value, or in a replay the one that was recorded."""
        tap = self._cell.kernel.tap
        return value if tap is None else tap.reading(self._cell, {source: value})[source]


def _network_of(cell: Cell | None) -> Network | None:
    host: LoopHost | None = getattr(cell and cell.actor, "_asyncio_host", None)
    return None if host is None else host.loop.network


async def _result_of(function: Any, values: tuple[Any, ...], named: dict[str, Any]) -> Any:
    result = function if inspect.isawaitable(function) else function(*values, **named)
    return await result if inspect.isawaitable(result) else result
