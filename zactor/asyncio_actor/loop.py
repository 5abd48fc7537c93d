"""`ProgramLoop` is the event loop of one `AsyncioActor`: a `DrivenLoop` with timers, and with a `Network` for sockets.

The loop runs only within a turn of its actor, and no time passes meanwhile. Begin with `run`.
"""

from __future__ import annotations

import errno
import heapq
import itertools
import math
import random
import socket
import sys
import sysconfig
import traceback
from asyncio import Future, Server
from asyncio.tasks import _register_task
from collections.abc import Callable, Iterable
from contextvars import Context
from functools import partial
from types import FrameType
from typing import Any, Protocol

from zactor.asyncio_actor.addresses import ANY, LOOPBACK, Endpoint, text_of
from zactor.asyncio_actor.datagrams import DatagramSocket
from zactor.asyncio_actor.network import Network, Outside, os_error
from zactor.asyncio_actor.packets import Connect
from zactor.asyncio_actor.servers import StreamServer
from zactor.asyncio_actor.streams import StreamSocket, collecting
from zactor.errors import is_own_file
from zactor.introspection.frames import PRIMITIVE_MODULES, as_coroutine, waiting_frames
from zactor.loop.driven import DrivenLoop
from zactor.loop.set_order import NumberedGathering
from zactor.loop.tasks import LoopFuture, LoopTask, LoopTimer
from zactor.sim.escapes import escape
from zactor.sim.programs import ProgramGuard

REFUSAL_S = 0.001
"""How long it takes to learn that an actor is down. Without any time, a loop of attempts would spin."""

ROUNDS_MAX = 10_000
"""So often the loop may rest and go on in one turn. More is spinning, as with a writer that never waits."""

_ASYNCIO = f"{sysconfig.get_path('stdlib')}/asyncio/"


class LoopOwner(Outside, Protocol):
    """The functions by which a loop reaches its actor."""

    def now_ns(self) -> int:
        """Return the actor's clock."""

    def wake_in(self, span_ns: int) -> None:
        """Have `run` called after a time, unless it is to be called earlier."""

    def failed(self, error: BaseException) -> None:
        """Report an error that nobody reads."""

    def may_fail(self, error: BaseException, is_read: Callable[[], bool]) -> None:
        """Report an error at the end of the run, unless somebody has read it by then."""


class ProgramLoop(DrivenLoop):
    """The loop of the actor `name`."""

    def __init__(self, name: str, owner: LoopOwner, rng: random.Random) -> None:
        super().__init__()
        self.network = Network(name, owner, rng, self.call_later)
        self._owner = owner
        self._guard = ProgramGuard(name, partial(setattr, self, "failure"))
        self._now_ns: int | None = None  # while `run` runs
        self._timers: list[tuple[int, int, LoopTimer]] = []  # a heap by time and order
        self._order = itertools.count()
        self._failed: list[Any] = []  # tasks, and the futures of `gather` and of `run_in_executor`
        self._handler: Callable[..., object] | None = None

    # --- for the actor
    def run(self, first: Callable[..., object] | None = None, *values: object) -> None:
        """Call a function on the loop, and the timers that are due, and go on until all tasks wait."""
        self._now_ns = self._owner.now_ns()
        try:
            while self._timers and self._timers[0][0] <= self._now_ns:
                self.ready.append(heapq.heappop(self._timers)[2])
            if first is not None:
                self.call_soon(first, *values)
            with self._guard:
                for _ in range(ROUNDS_MAX):
                    self.run_ready()
                    self.network.flush()
                    if not self.ready or self.failure is not None:
                        break
                else:
                    self.stop_spinning()
            if self.failure is not None:
                raise self.failure
            self._report_failed()
            self._plan_timer(self._now_ns)
        finally:
            self._now_ns = None

    def add_task(self, coroutine: Any) -> LoopTask:
        """Make a task for the `run` that the caller is about to begin."""
        task = LoopTask(self, coroutine)
        _register_task(task)
        return task

    def unload(self, attributes: dict[str, object] | None = None) -> None:
        """End all connections and tasks, when the simulation is over. A task's open `StreamWriter` would warn."""
        self.is_unloaded = True
        for stream in list(self.network.streams.values()):
            stream.abort()
        with self._guard:
            super().unload(attributes)

    @property
    def is_in_run(self) -> bool:
        """Whether the caller is called by `run`."""
        return self._now_ns is not None

    def _plan_timer(self, now_ns: int) -> None:
        while self._timers and self._timers[0][2].cancelled():
            heapq.heappop(self._timers)
        if self._timers:
            self._owner.wake_in(self._timers[0][0] - now_ns)

    def _report_failed(self) -> None:
        """Report the errors of tasks that nobody has read. asyncio would wait for the garbage collector."""
        unread = [task for task in self._failed if not task.is_error_read]
        self._failed = []
        held = _in_variables(self.tasks.values()) if unread else set()
        for task in unread:
            if id(task) in held:  # as between `task = create_task(...)` and `await task`
                self._owner.may_fail(task.unread_error, lambda task=task: task.is_error_read)  # type: ignore[misc]
            else:
                self._owner.failed(task.unread_error)

    # --- for `DrivenLoop`
    def note_generator(self, _generator: Any) -> None:
        """Do not hold an async generator, so that the program can drop it."""

    def end_generator(self, generator: Any) -> None:
        """Close an async generator that the program has dropped, as asyncio does."""
        if not (collecting or self.is_unloaded):
            self.create_task(as_coroutine(generator.aclose()))

    def note_error(self, future: Future[Any]) -> None:
        """Remember a task that has failed. `gather` reads the errors of its tasks, so its future stands for them."""
        is_failed_gather = isinstance(future, NumberedGathering) and isinstance(future.unread_error, Exception)
        if is_failed_gather or isinstance(future, LoopTask):
            self._failed.append(future)

    def callback_failed(self, error: BaseException) -> None:
        """Report the error of a callback. As in asyncio, the loop goes on."""
        if self.is_unloaded or self.failure is not None:
            return
        self._owner.failed(error)
        if self._handler is not None:
            self._handler(self, {"message": "Exception in callback", "exception": error})

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Report an error that asyncio cannot raise. One that a task has raised, too, counts once."""
        error = context.get("exception")
        is_of_task = any(error is task.unread_error for task in self._failed if not task.is_error_read)
        if self.is_in_run and not is_of_task:
            super().call_exception_handler(context)

    default_exception_handler = call_exception_handler

    def check_caller(self) -> None:
        """Plan a run for a call from a handler of the actor, such as a `put_nowait`."""
        if not (self.is_in_run or self.is_unloaded):
            self._owner.wake_in(0)

    def check_new_future(self, caller: FrameType) -> None:
        """Unbind a lock from this loop. Here a global outlives its process, and serves the loop of the next one."""
        if caller.f_globals.get("__name__") in PRIMITIVE_MODULES:
            caller.f_locals["self"]._loop = None

    def refusal(self, what: str) -> BaseException:
        """Return the error for something that is not simulated, with the program's line."""
        stack = (frame for frame, _ in traceback.walk_stack(sys._getframe()))
        frames = list(itertools.takewhile(lambda frame: frame is not self._guard.base, stack))
        frames += reversed(list(waiting_frames(self.task.get_coro()))) if self.task else ()
        return escape(f"{_program_line(frames)} uses {what}, which an AsyncioActor cannot simulate")

    def stop_spinning(self) -> None:
        """Fail the actor, whose time cannot go on."""
        tasks = (each for each in reversed([*self.tasks.values(), *self.ready]) if isinstance(each, LoopTask))
        frames = list(waiting_frames(next(tasks).get_coro())) if self.tasks else []
        self.failure = escape(
            f"{_program_line(frames[::-1])} spins, and no simulated time passes meanwhile; sleep for more than 0"
        )

    # --- time
    def time(self) -> float:
        """Return the seconds of the actor's clock."""
        return (self._owner.now_ns() if self._now_ns is None else self._now_ns) / 1e9

    def call_later(
        self, delay: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> LoopTimer:
        """Plan a call after a number of simulated seconds."""
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(
        self, when: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> LoopTimer:
        """Plan a call at a time of the actor's clock."""
        timer = LoopTimer(callback, args, context)
        timer.due_s = when
        if when != math.inf:
            heapq.heappush(self._timers, (math.ceil(max(0, when) * 1e9), next(self._order), timer))
            self.check_caller()
        return timer

    # --- the process
    def run_in_executor(self, _executor: object, function: Callable[..., Any], /, *values: Any) -> LoopFuture:
        """Call a function at once, as a simulation does for each thread."""
        future = self.create_future()
        try:
            future.set_result(function(*values))
        except Exception as error:
            future.set_exception(error)
            self._failed.append(future)
        return future

    def set_default_executor(self, _executor: object) -> None:
        """Do nothing, since no function runs in a thread."""

    def add_signal_handler(self, *_values: object) -> None:
        """Do nothing, since a simulated process gets no signal."""

    def remove_signal_handler(self, _signal: int) -> bool:
        """Return False, since no handler is set."""
        return False

    def set_debug(self, _is_on: bool) -> None:
        """Do nothing, since the checks of that mode need a real clock."""

    def set_exception_handler(self, handler: Callable[..., object] | None) -> None:
        """Have a function called with the error of each callback. The error still counts."""
        self._handler = handler

    def get_exception_handler(self) -> Any:
        """Return the function of `set_exception_handler`."""
        return self._handler

    # --- sockets
    async def getaddrinfo(
        self,
        host: Any,
        port: Any,
        *,
        family: int = 0,
        type: int = 0,  # noqa: A002 - asyncio has this name
        proto: int = 0,
        flags: int = 0,
    ) -> list[tuple[Any, ...]]:
        """Resolve the name of a node or an actor, `localhost`, or an address."""
        if family not in (socket.AF_UNSPEC, socket.AF_INET):
            raise socket.gaierror(socket.EAI_FAMILY, "only IPv4 is simulated")
        if host is None:
            host = ANY if flags & socket.AI_PASSIVE else LOOPBACK
        addresses = self.network.resolve(host.decode() if isinstance(host, bytes) else host)
        kinds = [type] if type else [socket.SOCK_STREAM, socket.SOCK_DGRAM]
        return [(socket.AF_INET, kind, proto, "", (each, int(port or 0))) for each in addresses for kind in kinds]

    async def create_datagram_endpoint(
        self, protocol_factory: Callable[[], Any], local_addr: Any = None, remote_addr: Any = None, **options: Any
    ) -> tuple[DatagramSocket, Any]:
        """Open a socket of UDP."""
        self._check(options)
        network = self.network
        peer: Endpoint | None = None
        host, port, *_ = local_addr or (ANY, 0)
        if remote_addr is not None:
            source, to = network.route(network.resolve(remote_addr[0])[0])
            peer = to, int(remote_addr[1])
            host = source if local_addr is None else host
        own = network.bound(host, port, network.datagram_sockets.__contains__)
        protocol = protocol_factory()
        transport = DatagramSocket(self, network, own, peer, protocol)
        self.call_soon(protocol.connection_made, transport)
        await self._next_round()
        return transport, protocol

    async def create_server(
        self, protocol_factory: Callable[[], Any], host: Any = None, port: Any = None, **options: Any
    ) -> Server:
        """Listen for connections of TCP. Several hosts count as all addresses of the actor."""
        self._check(options)
        host = host if isinstance(host, str) else None
        sockets: Any = [
            StreamServer(self, self.network, self.network.bound(host, port, self.network.servers.__contains__))
        ]
        server = Server(self, sockets, protocol_factory, None, options.get("backlog", 100), None)
        if options.get("start_serving", True):
            await server.start_serving()
        return server

    def _start_serving(
        self, protocol_factory: Callable[[], Any], listener: StreamServer, _tls: None, server: Server, *_more: object
    ) -> None:
        """Take connections at a socket. asyncio's `Server` calls this method and the next."""
        listener.serve(protocol_factory, server)

    def _stop_serving(self, listener: StreamServer) -> None:
        listener.close()

    async def create_connection(
        self, protocol_factory: Callable[[], Any], host: Any = None, port: Any = None, **options: Any
    ) -> tuple[StreamSocket, Any]:
        """Open a connection of TCP. The addresses of a name are tried in turn."""
        self._check(options)
        *earlier, last = self.network.resolve(host)
        for address in (*earlier, last):
            try:
                stream = await self._connected(address, int(port), options.get("local_addr"))
                break
            except OSError:
                if address == last:
                    raise
        try:
            protocol = protocol_factory()
            stream.attach(protocol)
            await self._next_round()
        except BaseException:
            stream.abort()
            raise
        return stream, protocol

    async def _connected(self, address: str, port: int, local: Endpoint | None) -> StreamSocket:
        network = self.network
        source, to = network.route(address)
        actor = network.owner_of(to)
        if actor in network.down:
            refused = self.create_future()
            timer = self.call_later(REFUSAL_S, refused.set_exception, os_error(errno.ECONNREFUSED, str((to, port))))
            try:
                await refused
            finally:
                timer.cancel()
        own = network.bound(source, local[1] if local else 0, network.servers.__contains__)
        number = network.new_connection()
        stream = StreamSocket(self, network, actor, number, own, (to, port))
        network.send(actor, Connect(connection=number + 1, source=text_of(own), to=text_of((to, port))))
        try:
            await stream.opened
        except BaseException:
            stream.abort()
            raise
        return stream

    async def _next_round(self) -> None:
        """Wait until the callbacks that are queued now have run."""
        future = self.create_future()
        self.call_soon(lambda: None if future.done() else future.set_result(None))
        await future

    def _check(self, options: dict[str, Any]) -> None:
        if options.get("ssl"):
            raise self.refusal("TLS")
        if options.get("sock") is not None:
            raise self.refusal("an object of socket.socket")
        if options.get("family", 0) not in (socket.AF_UNSPEC, socket.AF_INET):
            raise self.refusal("another family of addresses than IPv4")


def _program_line(frames: Iterable[FrameType]) -> str:
    """Return the first of some frames that belongs neither to zactor nor to asyncio, as `FILE:LINE`."""
    for frame in frames:
        file = frame.f_code.co_filename
        if not (is_own_file(file) or file.startswith(_ASYNCIO)):
            return f"{file}:{frame.f_lineno}"
    return "a callback"


def _in_variables(tasks: Iterable[LoopTask]) -> set[int]:
    """Return the ids of the objects that waiting tasks have in their local variables, or in containers there."""
    values = [value for task in tasks for frame in waiting_frames(task.get_coro()) for value in frame.f_locals.values()]
    for value in values[:]:
        if type(value) in (list, tuple, set, dict):
            values += value
            values += value.values() if isinstance(value, dict) else ()
    return set(map(id, values))
