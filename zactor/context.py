"""An actor's access to the world besides messages: answers given later, disk, ports, clock and log."""

from __future__ import annotations

import sys
import traceback
from collections.abc import Awaitable, Sequence
from typing import TYPE_CHECKING, Any, Generic, Literal, NamedTuple, TypeVar, cast

import msgspec

from zactor.clocks.clock import Interval, Lease, Steering
from zactor.clocks.steps import Step
from zactor.errors import Failure, ReplyDropped
from zactor.storage.disk import Disk as Disk
from zactor.units import TimeSpan, to_ns
from zactor.values.texts.event_names import renamed
from zactor.world import Hear, Listen, ListenAs, ListenToAll, ListenWithKeys, Say

if TYPE_CHECKING:
    from zactor.actor import Actor
    from zactor.clocks.clock import Clock
    from zactor.kernel.cell import Cell
    from zactor.kernel.events import Level

A = TypeVar("A")

UNKNOWN_NS = 10_000_000
"""The time for which `commit_wait` sleeps while the clock knows no time."""

WAIT_NS_MAX = 1_000_000_000
"""The longest sleep of `commit_wait`. A better estimate of the time may come meanwhile."""


class Later(Generic[A]):
    """A deferred answer to a message. Get it with `later = self.later()`, and answer with `later.reply(value)`.

    If you drop a `Later` without answering it, the asker gets `NeverAnswered`.
    """

    __slots__ = ("_cell", "mail", "relay")

    relay: Any  # set only for a stream that is forwarded

    def __init__(self, cell: Cell | None, mail: Any) -> None:
        self._cell = cell  # None once the message is answered
        self.mail = mail  # the kernel's record of the message

    @property
    def id(self) -> int:
        """The id of the message to be answered.

        If the sender cancels its request, zactor passes this id to `Actor.on_given_up`.
        """
        number: int = self.mail.id
        return number

    @property
    def sender(self) -> str:
        """The name of the actor or client that has sent the message; "" if there is none."""
        sender = self.mail.sender
        if sender is None:
            return ""
        return sender if isinstance(sender, str) else str(sender.name)

    @property
    def deadline_ns(self) -> int:
        """The time at which the sender stops waiting for the answer, on the same clock as `Actor.now_ns()`.

        The value is 0 if nobody waits for an answer.
        """
        ask = self.mail.ask
        return 0 if ask is None else ask.deadline_ns

    @property
    def is_patient(self) -> bool:
        """Whether the sender prefers waiting to being refused when your actor is overloaded.

        This is true for messages that were sent with `Actor.map` or a client's `map`. Your actor should let such a
        message wait instead of dropping it.
        """
        ask = self.mail.ask
        return ask is not None and bool(ask.flags & 1)  # `zactor.kernel.formats.wire.PATIENT`

    @property
    def is_job(self) -> bool:
        """Whether the message is a job, which means that its sender does not wait for the result.

        A job was either sent with `tell`, or came through an HTTP gateway that answers it with 202 (Accepted).
        """
        ask = self.mail.ask
        return ask is None or bool(ask.flags & 4)  # `zactor.kernel.formats.wire.JOB`

    def accept(self) -> bool:
        """Promise that this actor will finish a job in the background.

        A job is a message whose sender does not wait for the result, such as one sent with `tell`. Call `accept` when
        you take on the job, and `reply` when it is done. Accepting a job has these effects:

        - If the job came through an HTTP gateway, the gateway now answers with 202 (Accepted).
        - The job no longer has a deadline.
        - A graceful stop of this actor waits for the job.
        - The job is reported as lost (a dead letter) if you call `fail`, or if this actor restarts or stops first.

        Returns:
            Normally True. False if the job came from a load balancer. The balancer then stays responsible for the job:
            the balancer waits for the job to finish, and reports a lost job.

        Raises:
            Overloaded: The node is stopping. Pass this exception to `fail`.
        """
        cell = self._cell or self._take()
        is_accepted: bool = cell.kernel.accept_job(cell, self)
        return is_accepted

    @property
    def has_parts(self) -> bool:
        """Whether the sender has already received some items of the stream that it requested.

        Suppose that you have forwarded a stream request to a worker with `Actor.forward`, and the worker fails. Retry
        the request only if this value is False. Otherwise the stream would start again, and the sender would get the
        first items twice.
        """
        relay = getattr(self, "relay", None)  # only a stream has one
        return relay is not None and bool(relay.reading())

    def reply(self, value: A) -> None:
        """Send the answer. It is discarded if the sender is no longer waiting.

        Raises:
            ReplyDropped: This `Later` was answered before.
        """
        cell = self._cell or self._take()
        cell.kernel.answer_later(cell, self.mail.ask, value, None)
        self._cell = None

    def fail(self, error: Failure) -> None:
        """Answer with an error, such as a `Refused`. The asker gets it as an exception.

        If the message was sent with `tell`, nobody is waiting for the error. zactor then writes a `Refused` to the
        log, and does nothing else. For any other error, zactor reports the message as lost (a dead letter).

        Raises:
            ReplyDropped: This `Later` was answered before.
        """
        cell = self._take()
        if self.mail.ask is None:
            cell.kernel.unheard(cell, self.mail, error)
        else:
            cell.kernel.answer_later(cell, self.mail.ask, None, error)
        self._cell = None

    def _take(self) -> Cell:
        if self._cell is None:
            raise ReplyDropped(
                "a message can be answered only once, and this Later was already answered with `reply` or `fail`"
            )
        return self._cell

    def __del__(self) -> None:
        if self._cell is not None:
            self._cell.kernel.dropped(self._cell, self.mail.ask)


class ZeroMQPort:
    """An actor's socket, `self.zeromq`, for talking to plain ZeroMQ programs on this machine.

    zactor records the messages that the socket receives, so a replay of the actor receives them again. In a simulation,
    no program ever connects to the socket.
    """

    __slots__ = ("_cell",)

    def __init__(self, cell: Cell) -> None:
        self._cell = cell

    def listen(
        self, address: str, socket: Literal["ROUTER", "PUB", "SUB"] = "ROUTER", *, all_users: bool = False
    ) -> Awaitable[str]:
        """Bind the socket to `tcp://127.0.0.1:PORT` or `ipc://PATH`. The result is the bound address.

        The socket type decides the form of the messages in `recv` and `send`:

        - With `ROUTER`, the default, a message is `[connection_name, frame, ...]`. The name identifies the peer.
        - With `PUB` or `SUB`, a message is just `[frame, ...]`.

        A TCP port serves only the programs of your own user and of root, unless you pass `all_users=True`. A system
        other than Linux does not tell the user of a program, so there the port serves nobody without that option.

        Raises:
            Refused: The address cannot be bound. You get this error when you await the result.
        """
        if socket == "ROUTER" and not all_users:
            return self.open(address)
        operation = (ListenToAll if all_users else ListenAs)(self._cell.folder, address, socket=socket)
        return self._cell.kernel.waits.operate(self._cell, operation, None)

    def _listen_with_keys(self, address: str) -> Awaitable[str]:
        """Bind the socket for programs with keys, as `ListenWithKeys` says. The result is the bound address."""
        operation = ListenWithKeys(self._cell.folder, address, node=self._cell.name)
        return self._cell.kernel.waits.operate(self._cell, operation, None)

    def open(self, address: str, *, has_stamps: bool = True) -> Awaitable[str]:
        """Bind the socket to `address`, which may use any transport, such as `tcp://`, `ipc://` or `udp://`.

        Await the result to get the bound address.
        """
        operation = Listen(self._cell.folder, address, has_stamps)
        return self._cell.kernel.waits.operate(self._cell, operation, None)

    def recv(self) -> Awaitable[Sequence[Sequence[bytes]]]:
        """Wait until messages arrive, and return them. Each has the form `[connection_name, frame, ...]`.

        A message that has only the name, and no frames, means that this connection has ended.
        """
        return self._cell.kernel.waits.operate(self._cell, Hear(self._cell.folder), None)

    def send(self, messages: Sequence[Sequence[bytes]]) -> None:
        """Send messages. Each has the form `[connection_name, frame, ...]`, as in the result of `recv`.

        Messages to a peer that has disconnected, or that does not read them, are dropped.
        """
        self._cell.kernel.waits.say(self._cell, Say(self._cell.folder, messages))


class Datagram(NamedTuple):
    """A datagram from an address, or one sent to it: then `is_sent` is True, and `stamp_ns` is the time of sending.

    Stamps are nanoseconds of this machine's raw clock, taken by the operating system where it can.
    """

    address: str
    content: bytes
    stamp_ns: int
    is_sent: bool


class Udp:
    """An actor's UDP socket, which is available as `self.udp`.

    In a simulation, the socket exchanges datagrams with the other simulated actors.
    """

    __slots__ = ("_port",)

    def __init__(self, cell: Cell) -> None:
        self._port = ZeroMQPort(cell)

    def listen(self, address: str, *, has_stamps: bool = True) -> Awaitable[str]:
        """Bind the socket to an address such as `udp://127.0.0.1:PORT`. Await the result to get the bound address.

        The port `*` picks a free port. Calling `listen` again replaces the socket, so you must then call `recv` again.

        To receive multicast datagrams, give a group, a network interface and ports, as in
        `udp://224.0.1.129%eth0:319,320`. The result then contains this machine's address on the interface. If the
        interface is removed and created again, the socket receives nothing until you call `listen` again.

        Args:
            has_stamps: Whether the operating system timestamps each datagram. With False, the timestamp is taken later,
                when this process reads the datagram.

        Raises:
            Refused: The address cannot be bound. You get this error when you await the result.
        """
        return self._port.open(address, has_stamps=has_stamps)

    def recv(self) -> Awaitable[Sequence[Sequence[bytes]]]:
        """Wait until datagrams arrive, and return them in an encoded form.

        To get `Datagram` objects, write `datagrams(await self.udp.recv())`.

        The result also reports the datagrams that you have sent in the meantime, with the exact time at which each was
        sent. These entries have `is_sent=True`. Skip them if you do not need the send times.
        """
        return self._port.recv()

    def send(self, datagrams: Sequence[tuple[str, bytes]], *, is_urgent: bool = False) -> None:
        """Send datagrams, given as pairs such as `("127.0.0.1:123", content)`. They may be lost.

        `is_urgent` matters only if you need to know exactly when each datagram was sent. The method `recv` reports
        these times. By default, it reports them together with the next incoming datagram. With `is_urgent=True`, it
        reports them at once.
        """
        urgent = [b"urgent"] if is_urgent else []
        self._port.send([[address.encode(), content, *urgent] for address, content in datagrams])


def datagrams(heard: Sequence[Sequence[bytes]]) -> list[Datagram]:
    """Return the datagrams in a result of `Udp.recv`."""
    return [
        Datagram(address.decode(), content, int.from_bytes(stamp, "big"), bool(rest))
        for address, content, stamp, *rest in heard
    ]


def clock_of(actor: Actor) -> Clock:
    """Return the clock of an actor's process, for an invariant. Readings of `actor.clock` would be recorded."""
    return actor._cell.kernel.clock


class ClusterClock(msgspec.Struct):
    """The shared clock of a topology, which gives the time with a bound on its error; see `zactor.clocks.clock`.

    Times are nanoseconds since 1970. They come from the node that the topology names in `clock: {source: NODE}`.
    Without such a source, the error has no bound.
    """

    if TYPE_CHECKING:
        cell: Cell
    else:  # msgspec would evaluate the annotation
        cell: Any

    def _told(self, values: Any) -> Any:
        """Record a reading of the clock, and return it. A replay returns the recorded values instead."""
        cell = self.cell
        return cell.kernel.observers.reading(cell, values)

    def now(self) -> Interval:
        """Return the current time as an interval: the true time lies between its `earliest` and its `latest`."""
        cell = self.cell
        kernel = cell.kernel
        interval: Interval = kernel.clock.now()
        recorded: Interval = kernel.observers.reading(cell, interval)
        return recorded

    def after(self, time_ns: int) -> bool:
        """Return whether the given time has certainly passed, for every process."""
        return self.now().earliest > time_ns

    def before(self, time_ns: int) -> bool:
        """Return whether the given time is certainly still in the future, for every process."""
        return self.now().latest < time_ns

    async def commit_wait(self, time_ns: int) -> None:
        """Wait until the given time has certainly passed, for every process.

        As long as the clock has no time source, its error is unknown, so the wait does not end.
        """
        while not self.after(time_ns):
            interval = self.now()
            left_ns = time_ns - interval.earliest if interval.status != "unsynced" else UNKNOWN_NS
            await self.cell.kernel.waits.sleep(self.cell, min(left_ns + 1, WAIT_NS_MAX))

    def time_ns(self) -> int:
        """Return the current time as a single number, which lies within the interval that `now` returns.

        The value never decreases, and does not jump.
        """
        time_ns: int = self._told(self.cell.kernel.clock.time_ns())
        return time_ns

    def raw_ns(self) -> int:
        """Return this machine's raw clock in nanoseconds.

        Time synchronization never adjusts this clock, so use it to measure durations and to timestamp events.
        """
        raw_ns: int = self._told(self.cell.kernel.clock.raw_ns())
        return raw_ns

    def machine(self) -> tuple[int, int]:
        """Return `raw_ns()` and this machine's wall-clock time in nanoseconds, both read at the same moment."""
        raw_ns, wall_ns, _ = self._told(self.cell.kernel.clock.clocks())
        return raw_ns, wall_ns

    def lease(self, ttl_s: TimeSpan) -> Lease:
        """Start a countdown for a lease: a right, such as a lock, that another node grants for `ttl_s` seconds.

        This method does not contact the granting node: you request the lease yourself. Call the method just before you
        send that request, so that your countdown starts earlier than the countdown of the granting node.

        Afterwards, `lease.left_ns(self.clock.raw_ns())` tells how much longer you can rely on the lease. The clocks of
        the two nodes need not be synchronized.
        """
        return Lease(self.raw_ns(), to_ns(ttl_s))

    def steer(self, steering: Steering | None, *, is_step: bool = False) -> None:
        """Adjust the clock that all actors of this process share, using `steering` as the new estimate of the time.

        This method is meant for the actor that synchronizes with the time source. Pass None to discard the estimate. If
        `is_step` is true, the clock may jump, even backwards.
        """
        kernel = self.cell.kernel
        kernel.output(self.cell, "steer", steering)
        if steering is not None and (by_ns := kernel.clock.first_step_ns(steering)):
            # The actor does not log this itself, since it would have to read the machine's clock for that.
            step = Step(by_ns, "the clock has jumped from this machine's time to the time of its source")
            kernel.world.log("warning", self.cell.name, "clock_set", step.fields())
        kernel.clock.steer(steering, is_step=is_step)


_UNNAMED: Any = ...
"""The name of an event that is given by keyword, as in `self.log.info(event="started")`."""


class EventWithArguments(str):
    """The name of an event before its %-arguments are put in. A replay compares only this name."""

    arguments: tuple[object, ...]

    def formatted(self) -> str:
        """Return the name with its arguments. As in `logging`, arguments that do not fit raise no error."""
        args = self.arguments
        try:
            return str(self) % (args[0] if len(args) == 1 and isinstance(args[0], dict) else args)
        except (TypeError, ValueError, KeyError, OverflowError) as error:
            return f"{self} (its arguments do not fit: {error})"


def _with_arguments(event: str, args: tuple[object, ...]) -> str:
    name = EventWithArguments(event)
    name.arguments = args
    return name


class Log:
    """An actor's log, `self.log`. Each event has a name and fields: `self.log.info("became_leader", term=4)`.

    zactor adds its own fields to each event, such as `level`, `node` and `cause`. If one of your fields has such a
    name, it gets a trailing underscore: your `level` is logged as `level_`.

    You can also log with structlog or Python's `logging`. Their console output is redirected to zactor's log. If you
    configure these libraries, the configuration applies to the whole process:

    - Your log level, filters and structlog processors work as usual.
    - Your structlog processors also process the events of `self.log`, and `handler_failed`. Simulations skip them,
      and so do tests without the pytest setting `zactor_logging`.
    - If your formatter writes JSON, that JSON becomes the event's fields.
    - If your formatter changes the logged text, the new text becomes the event's name.
    - A `logging` handler that writes elsewhere, such as to a file, works as usual. It gets nothing from `self.log`.
    - To keep a logger out of zactor's log, set `propagate=False` and give it no console handler.
    - An event of the level CRITICAL is logged with the level `error` and the field `critical=true`.

    Each line that loguru, `warnings` or another library prints is logged as an event named `printed`.

    An event normally says which node logged it, and which message that node was handling. Events from a library's own
    threads are an exception: they never name the message, and they name the node only if the process runs just one
    node.

    Each call of an actor's handler has its own context variables. So fields that you bind with `bind_contextvars` apply
    only while that one message is handled.
    """

    __slots__ = ("_cell",)

    def __init__(self, cell: Cell) -> None:
        self._cell = cell

    @property
    def has_debug(self) -> bool:
        """Whether debug events are logged. Check this before you compute expensive fields for a debug event."""
        return self._cell.kernel.log_debug

    def debug(self, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Log a detail that helps to debug the actor. The event is written only if `has_debug` is true."""
        self._write("debug", _with_arguments(event, args) if args else event, fields)

    def info(self, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Log a normal event that is worth knowing about, such as a change of state."""
        self._write("info", _with_arguments(event, args) if args else event, fields)

    def warning(self, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Log a problem that somebody should look at."""
        self._write("warning", _with_arguments(event, args) if args else event, fields)

    def error(self, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Log a failure."""
        self._write("error", _with_arguments(event, args) if args else event, fields)

    def exception(self, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Log a failure with the exception that is being handled, as the fields `error` and `traceback`."""
        self.error(event, *args, **{"exc_info": True} | fields)

    def critical(self, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Log a grave failure, with the level `error` and the field `critical=true`."""
        self.error(event, *args, **fields | {"critical": True})

    warn = warning
    fatal = critical
    msg = info

    def log(self, level: int, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Log an event at a numeric level of `logging`, such as `logging.INFO`."""
        methods = (self.debug, self.debug, self.info, self.warning, self.error, self.critical)  # levels 0, 10, ..., 50
        methods[min(max(level, 0), 50) // 10](event, *args, **fields)

    async def adebug(self, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Do the same as `debug`, for code that awaits its logger."""
        self.debug(event, *args, **fields)

    async def ainfo(self, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Do the same as `info`, for code that awaits its logger."""
        self.info(event, *args, **fields)

    async def awarning(self, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Do the same as `warning`, for code that awaits its logger."""
        self.warning(event, *args, **fields)

    async def aerror(self, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Do the same as `error`, for code that awaits its logger."""
        self.error(event, *args, **fields)

    async def aexception(self, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Do the same as `exception`, for code that awaits its logger."""
        self.exception(event, *args, **fields)

    async def acritical(self, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Do the same as `critical`, for code that awaits its logger."""
        self.critical(event, *args, **fields)

    async def alog(self, level: int, event: str = _UNNAMED, /, *args: object, **fields: Any) -> None:
        """Do the same as `log`, for code that awaits its logger."""
        self.log(level, event, *args, **fields)

    awarn = awarning
    afatal = acritical
    amsg = ainfo

    def get_effective_level(self) -> int:
        """Return the lowest level that is written: `logging.DEBUG` or `logging.INFO`."""
        return 10 if self.has_debug else 20

    def is_enabled_for(self, level: int) -> bool:
        """Return whether events of a numeric level of `logging` are written."""
        return level >= self.get_effective_level()

    def new(self, /, **fields: Any) -> BoundLog:
        """Return a log that adds only these fields, and none that were bound before."""
        return BoundLog(self._cell, fields)

    def unbind(self, *names: str) -> BoundLog:
        """Return a log that no longer adds the fields with these names to its events."""
        return self.bind().unbind(*names)

    def try_unbind(self, *names: str) -> BoundLog:
        """Do the same as `unbind`, which also ignores names that are not bound."""
        return self.unbind(*names)

    def bind(self, /, **fields: Any) -> BoundLog:
        """Return a log that adds these fields to each of its events: `log = self.log.bind(order=17)`."""
        return BoundLog(self._cell, fields)

    def _write(self, level: Level, event: str, fields: dict[str, Any]) -> None:
        if event is _UNNAMED:
            if "event" not in fields:
                raise TypeError(f'a log event needs a name, as in self.log.{level}("order_placed", order=17)')
            event = fields.pop("event")
        self._cell.kernel.log(level, self._cell, event, fields, True)


class BoundLog(Log):
    """A log that adds `fields` to each of its events. `self.log.bind` returns such a log.

    A field that you pass with an event overrides a bound field of the same name.
    """

    __slots__ = ("fields",)

    def __init__(self, cell: Cell, fields: dict[str, Any]) -> None:
        super().__init__(cell)
        self.fields = fields

    def __repr__(self) -> str:
        return f"BoundLog({self.fields})"

    def _write(self, level: Level, event: str, fields: dict[str, Any]) -> None:
        if event is _UNNAMED and "event" in fields:  # a bound field `event` is no name
            event = fields.pop("event")
        super()._write(level, event, self.fields | fields)

    def bind(self, /, **fields: Any) -> BoundLog:
        """Return a log that adds these fields to each event, besides the fields that are bound already."""
        return BoundLog(self._cell, self.fields | fields)

    def unbind(self, *names: str) -> BoundLog:
        """Return a log that no longer adds the fields with these names to its events."""
        return BoundLog(self._cell, {name: value for name, value in self.fields.items() if name not in names})


def with_traceback(fields: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of an event with `error` and `traceback` in place of `exc_info`.

    `exc_info` is an exception, the result of `sys.exc_info()`, or True for the exception that is being handled.
    """
    fields = dict(fields)
    given = fields.pop("exc_info")
    error = given[1] if isinstance(given, tuple) and given[1:] else given
    if not isinstance(error, BaseException):
        error = sys.exception() if error else None
    if error is None:
        return fields
    if "traceback" in fields:
        fields = renamed(fields, ("traceback",))
    summary = traceback.format_exception_only(error)[0].strip()
    return fields | {"error": fields.get("error", summary), "traceback": "".join(traceback.format_exception(error))}


class OwnLog:
    """`Actor.log`: like a property, but an attribute of the object may replace it."""

    def __get__(self, actor: Actor | None, kind: type | None = None) -> Log:
        return cast("Log", self) if actor is None else Log(actor._cell)
