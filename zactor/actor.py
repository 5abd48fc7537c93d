"""An actor: settings, links, handlers and a life, behind one door to the world.

A class is read once, when it is made: its handlers by the type of their message, its public annotated
attributes as settings and links. Only the actor's own handlers touch its state, one message at a time, and
time, chance, disk, network and log come only through `self`; that one door makes simulation and replay true.
The kernel that drives it is `zactor.kernel`.
"""

from __future__ import annotations

import importlib
import random
import typing
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterable
from typing import Any, ClassVar, ParamSpec, TypeVar, cast, overload

import msgspec

from zactor.clocks.hlc import WALL_MASK
from zactor.context import ClusterClock, Later, Log, Udp, ZeroMQPort
from zactor.declarations import ASYNC as ASYNC
from zactor.declarations import HOST_ZONE as HOST_ZONE
from zactor.declarations import INTERLEAVED as INTERLEAVED
from zactor.declarations import SYNC as SYNC
from zactor.declarations import WITH_ENVELOPE as WITH_ENVELOPE
from zactor.declarations import ActorLink as ActorLink
from zactor.declarations import Description as Description
from zactor.declarations import Handler as Handler
from zactor.declarations import Need as Need
from zactor.declarations import NodeConfig as NodeConfig
from zactor.declarations import Setting as Setting
from zactor.declarations import Zone as Zone
from zactor.declarations import has_following_link, place_of, read_handler, read_link, read_topic
from zactor.declarations import link as link
from zactor.declarations import on as on
from zactor.message import BUILT_IN, Message, Opaque, Ref, Stream, decoder, is_stream
from zactor.storage.disk import Disk
from zactor.supervision import Supervision
from zactor.table import Table
from zactor.topics import Topic
from zactor.units import TimeSpan, to_ns
from zactor.values.copying import copied
from zactor.values.durations import has_durations, with_durations

A = TypeVar("A")
M = TypeVar("M", bound=Message[Any])
P = ParamSpec("P")

COMMON_NAMES = ("count", "every", "forward", "iterate", "map", "observe", "publish", "stream")
"""Methods of `Actor` whose names a kind may use for settings, attributes and handlers of its own."""

if typing.TYPE_CHECKING:
    from zactor.kernel.stream_iterate import LibraryItems
    from zactor.kernel.stream_reader import ActorStream

    # A checker compares calls with these signatures. As they derive from Any, it accepts every other use of the name.
    class _Count(Any):  # type: ignore[misc]
        def __call__(self, name: str, by: float = 1) -> None: ...

    class _Every(Any):  # type: ignore[misc]
        def __call__(self, interval: TimeSpan, message: Message[Any]) -> int: ...

    class _Forward(Any):  # type: ignore[misc]
        def __call__(
            self,
            later: Later[Any] | None,
            target: Ref[Any],
            message: Opaque,
            done: Callable[[A, Opaque | None, Exception | None], None],
            tag: A,
        ) -> Awaitable[Opaque]: ...

    class _Map(Any):  # type: ignore[misc]
        def __call__(
            self, target: Ref[Any], messages: Iterable[Message[Any]], **options: Any
        ) -> AsyncIterator[Any]: ...

    class _Iterate(Any):  # type: ignore[misc]
        @overload
        def __call__(
            self,
            function: Callable[P, Iterable[A] | AsyncIterable[A] | Awaitable[AsyncIterable[A]]],
            /,
            *values: P.args,
            **named: P.kwargs,
        ) -> LibraryItems[A]: ...
        @overload
        def __call__(self, items: Iterable[A] | AsyncIterable[A], /) -> LibraryItems[A]: ...
        def __call__(self, source: Any, /, *values: Any, **named: Any) -> LibraryItems[Any]: ...

    class _Stream(Any):  # type: ignore[misc]
        def __call__(self, target: Ref[Any], message: Stream[A], timeout_s: TimeSpan = 60.0) -> ActorStream[A]: ...

    class _Observe(Any):  # type: ignore[misc]
        def __call__(self, name: str, value: float) -> None: ...

    class _Publish(Any):  # type: ignore[misc]
        def __call__(self, topic: Topic[M], message: M) -> None: ...


class Down(Message[None]):
    """Told to whoever watches `ref` when it fails or ends. `final`: it does not come back under this ref."""

    ref: Ref[Any]
    reason: str
    final: bool


class Up(Message[None]):
    """Told to whoever watches `ref` when it is ready again after a `Down`."""

    ref: Ref[Any]


class LinkChanged(Message[None]):
    """Told to an actor when its link `link`, declared with `follow=True`, has got other targets.

    The attribute is new already. `dropping` names the targets for which `tell` drops when they are full.
    """

    link: str
    targets: tuple[Ref[Any], ...]
    added: tuple[Ref[Any], ...]
    removed: tuple[Ref[Any], ...]
    dropping: tuple[str, ...] = ()


def _ignore(_actor: Actor, _message: LinkChanged) -> None:
    """Handle the notice for a kind that needs only the new attribute."""


def describe(kind: type[Actor]) -> Description:
    """The settings, links and messages of a kind, read once. Raises TypeError for what cannot be either."""
    found = vars(kind).get("_description")
    if isinstance(found, Description):
        return found
    settings: dict[str, Setting] = {}
    links: dict[str, ActorLink] = {}
    topics: dict[str, tuple[type[Message[Any]], ...]] = {}
    for name, annotation in typing.get_type_hints(kind, include_extras=True).items():
        if name.startswith("_") or typing.get_origin(annotation) is ClassVar or annotation is ClassVar:
            continue
        if (typing.get_origin(annotation) or annotation) is Table:
            continue
        if (typing.get_origin(annotation) or annotation) is Topic:
            topics[name] = read_topic(f"{kind.__name__}.{name}", annotation)
            continue
        default = getattr(kind, name, msgspec.UNSET)
        if name in COMMON_NAMES and default is vars(Actor)[name]:
            default = msgspec.UNSET
        found_link = read_link(name, annotation, default)
        if found_link is not None:
            links[name] = found_link
        else:
            settings[name] = Setting(name, annotation, default)
    handled = [handler.message for handler in kind._handlers.values() if handler.message is not LinkChanged]
    messages = {message.__name__: message for message in handled if not message.wire.startswith(BUILT_IN)}
    durations = frozenset(name for name, setting in settings.items() if has_durations(setting.type))
    kind._description = about = Description(settings, links, messages, topics, durations)
    return about


class _Sent:
    """The awaitable that `send` returns when there is room: it ends at once."""

    def __await__(self) -> Generator[Any, None, None]:
        return _NOTHING


# An iterator that has ended does for a generator here, and costs a fifth of one.
_NOTHING = cast("Generator[Any, None, None]", iter(()))
_SENT = _Sent()


class _OwnLog:
    """`Actor.log`: like a property, but an attribute of the object may replace it."""

    def __get__(self, actor: Any, kind: type | None = None) -> Log:
        return cast("Log", self) if actor is None else Log(actor._cell)


def _tell_far(sender: Any, target: Ref[Any], message: Message[Any]) -> bool:
    """The short way to another process; see `ActorLink.tell`. Returns whether it was open."""
    kernel, peer = sender.kernel, target.peer
    if peer is None:
        return False
    number = kernel.sequence + 1
    current = kernel.current
    letters = peer.tell(message, target.name, sender.name, number, current.id, current.root or number, kernel.hlc)
    if not letters:
        return False
    kernel.sequence = number
    if letters == 1:
        kernel.peers.touch(peer)
    return True


class Actor:
    """Subclass it: annotate settings and links, mark handlers with `@on`. State begins with `_`.

    With `class Counter(Actor, durable=True)` its attributes outlive crashes: see `zactor help durable`.
    """

    mailbox_size: ClassVar[int] = 10_000
    """Messages that wait; beyond it a sender's link fails or drops."""
    turn_messages: ClassVar[int] = 64
    """Messages handled in one turn, after which `on_turn_end` is called."""
    supervision: ClassVar[Supervision] = Supervision()
    """The policy for a handler that raises: resume, restart, stop or escalate."""
    needs_own_process: ClassVar[bool] = False
    """Whether a topology may put no other node into its process: it runs a server there, for instance."""
    inherits: ClassVar[bool] = False
    """Whether the first replica goes on with what its node kept on the disk when it had no replicas."""

    _own_handlers: ClassVar[dict[type, Handler]] = {}
    _handlers: ClassVar[dict[type, Handler]] = {}
    _wires: ClassVar[dict[str, Handler]] = {}
    _description: ClassVar[Any] = None
    _blank: ClassVar[dict[str, Any] | None] = None
    _has_turn_end: ClassVar[bool] = False
    _is_pooled: ClassVar[bool] = False  # whether a handler has `concurrency` or `batch`
    _durability: ClassVar[Any] = None  # a `zactor.durability.kinds.Durable`
    _cell: Any

    def __init_subclass__(cls, *, durable: bool | None = None, **options: Any) -> None:
        if cls._durability is not None and durable is False:
            raise TypeError(f"{cls.__name__} has durable=False and a durable base; give both a plain base instead")
        durable = durable or cls._durability is not None
        chosen = {name: options.pop(name) for name in options.keys() & {"version", "snapshot_bytes"} if durable}
        super().__init_subclass__(**options)
        for name in COMMON_NAMES:  # a mixin behind Actor keeps its own
            for base in cls.__mro__[cls.__mro__.index(Actor) + 1 :]:
                if name in vars(base) and getattr(cls, name) is vars(Actor)[name]:
                    setattr(cls, name, vars(base)[name])
        handlers: dict[type, Handler] = {}
        for base in reversed(cls.__mro__[1:]):
            handlers |= vars(base).get("_own_handlers", {})
        own: dict[type, Handler] = {}
        for function in vars(cls).values():
            if not hasattr(function, "__zactor_interleave__"):
                continue
            for handler in read_handler(cls, function):
                if handler.message in own:
                    other = own[handler.message].function.__name__
                    raise TypeError(
                        f"{place_of(function)}: {cls.__name__} handles {handler.message.__name__} twice: "
                        f"in {other} and in {function.__name__}"
                    )
                own[handler.message] = handler
        handlers.update(own)
        if LinkChanged not in handlers and has_following_link(cls):
            handlers[LinkChanged] = Handler(_ignore, SYNC, LinkChanged, decoder(LinkChanged), False)
        cls._own_handlers, cls._handlers = own, handlers
        cls._wires = {handler.message.wire: handler for handler in handlers.values()}
        if len(cls._wires) < len(handlers):
            raise TypeError(f"{cls.__name__} handles two messages of one wire name: {sorted(cls._wires)}")
        cls._has_turn_end = cls.on_turn_end is not Actor.on_turn_end
        cls._description = cls._blank = None
        pooled = [handler.function for handler in handlers.values() if handler.is_pooled]
        cls._is_pooled = bool(pooled)
        if durable and pooled:
            where = f"{place_of(pooled[0])}: {cls.__name__}.{pooled[0].__name__}"
            raise TypeError(f"{where} has concurrency or batch, but a durable actor handles one message at a time")
        for handler in (each for each in handlers.values() if durable and is_stream(each.message)):
            where = f"{place_of(handler.function)}: {cls.__name__}.{handler.function.__name__}"
            raise TypeError(f"{where} yields, but a durable actor gives one answer; stream from a plain actor")
        if durable:
            # Found by name, as kinds are: durable actors stand on this class, and other processes never load them.
            importlib.import_module("zactor.durability.kinds").make_durable(cls, chosen)

    # --- what a kind may define
    @classmethod
    def misplaced(cls, placed: NodeConfig) -> Iterable[tuple[str, str]]:  # noqa: ARG003
        """Find mistakes in a node whose settings and links fit one by one: the name of one, and what is expected.

        Asked when a topology is read, so that its author sees the line. Check the limits of settings here, and not in
        `on_start`: then `zactor check` finds them.
        """
        return ()

    @classmethod
    def room_on_disk(cls, placed: NodeConfig) -> int:  # noqa: ARG003
        """Return the room that an actor with these settings may fill. It sizes the actor's volume in Kubernetes."""
        return 0

    @classmethod
    def needs(cls, placed: NodeConfig) -> Iterable[Need]:  # noqa: ARG003
        """Say how many of which actors a node needs: `check` warns of a host or a zone that has too many of them."""
        return ()

    def on_start(self) -> Coroutine[Any, Any, None] | None:
        """Called when every link exists. May be async; mail waits until it returns."""

    def on_stop(self) -> Coroutine[Any, Any, None] | None:
        """Called before the actor goes, unless it has failed or its process is killed. May be async."""

    def on_turn_end(self) -> None:
        """Called once after a turn in which something was handled."""

    def status(self) -> str:
        """How it fares in its own words, a line for `top`: `"leader of term 4"`. Further lines stand below it.

        It is called between two turns, at any time, and only looks at what the actor holds: the door is shut, and
        nothing may change by it. It should be short, since the rest is cut off, and quick.
        """
        return ""

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:  # noqa: ARG002
        """Return what somebody should mend before it is too late: a text for each name, such as `quorum_at_risk`.

        A live process asks its nodes each second, under the same rules as for `status`.
        `down` are the actors that it watches and that are down. While the result has `state_lost` or
        `state_outdated`, the node is `degraded` instead of `ready`; it still gets its messages.
        """
        return {}

    def on_given_up(self, message_id: int) -> None:
        """The asker no longer waits for the answer to that message, which was to be given `Later`.

        Not called when only the time of the ask has passed.
        """

    def on_synced(self, write_id: int) -> None:
        """Called when all that was written before `disk.commit(write_id)` is durable."""

    def on_disk_failed(self, error: Exception) -> None:
        """A write or a sync failed that nobody awaited. Raises it unless overridden."""
        raise error

    def checkpoint(self) -> Any:
        """Return the state from which `from_checkpoint` goes on: plain values, messages and refs.

        Recordings begin with it when what came before was overwritten; without one they begin at the actor's start.
        """
        return {name: value for name, value in vars(self).items() if name != "_cell"}

    def from_checkpoint(self, state: Any) -> None:
        """Take over what `checkpoint` returned, in a new object with settings and links. `on_start` is not called."""
        vars(self).update(state)

    # --- the door
    @property
    def ref(self) -> Ref[Any]:
        """A ref to this actor, for others."""
        ref: Ref[Any] = self._cell.ref()
        return ref

    def tell(self, target: Ref[M], message: M) -> None:
        """Send and go on. Raises `Overloaded` when the target is full, unless the link drops."""
        sender = self._cell
        kernel = sender.kernel
        cell = target.cell
        if cell is None:
            if not _tell_far(sender, target, message):
                kernel.tell(sender, target, message)
            return
        mailbox = cell.mailbox
        if len(mailbox) >= cell.limit or message._may_change:
            kernel.tell(sender, target, message)
            return
        kernel.sequence = number = kernel.sequence + 1
        current, mail = kernel.current, kernel.mail
        mailbox.append(mail(message, number, current.id, current.root or number, kernel.hlc, sender))
        if not cell.queued:
            cell.queued = True
            kernel.queue.append(cell)
            if not kernel.armed:
                kernel.arm()

    def ask(
        self,
        target: Ref[Any],
        message: Message[A],
        timeout_s: TimeSpan = 5.0,
        *,
        later: Later[Any] | None = None,
        retry: bool = False,
    ) -> Awaitable[A]:
        """Send and wait for the answer: at most `timeout_s`, or what the ask being handled has left.

        `later`: it is done for who waits for that, rather than for who sent the message being handled.
        `retry`: ask again within that time while the target restarts or moves; only for an `idempotent` message.
        Raises (at the await) `AskTimeout`, `AskCycle`, `ActorFailed`, `ActorStopped`, `ConnectionLost`, `Unhandled`,
        `Overloaded`, or what the handler refused with.
        """
        cell = self._cell
        if retry or later is not None:
            ask = cell.kernel.ask_again if retry else cell.kernel.ask_for
            done_for: Awaitable[A] = ask(cell, later, target, message, to_ns(timeout_s))
            return done_for
        timeout_ns = int(timeout_s * 1e9) if timeout_s.__class__ is float else to_ns(timeout_s)
        return cell.kernel.ask(cell, target, message, timeout_ns)  # type: ignore[no-any-return]

    if typing.TYPE_CHECKING:
        publish: _Publish | Any
        count: _Count | Any
        observe: _Observe | Any
        every: _Every | Any
        forward: _Forward | Any
        stream: _Stream | Any
        iterate: _Iterate | Any
        map: _Map | Any
    else:

        def publish(self, topic: Topic[M], message: M) -> None:
            """Send a message to all subscribers of a topic, and go on. One without room loses it. Raises `TooLarge`."""
            cell = self._cell
            cell.kernel.publishing.publish(cell, topic, message)

        def every(self, interval: TimeSpan, message: Message[Any]) -> int:
            """Tell oneself after each interval, until `cancel` gets the result. Raises ValueError for an interval of 0.

            The times do not drift. While the actor is behind, one message waits, and further ones are left out.
            """
            cell, span_ns = self._cell, to_ns(interval)
            if span_ns <= 0:
                raise ValueError(f"every takes an interval above 0, not {interval!r}")
            if cell.durable is not None:
                return cell.durable.stepping().timers.every(span_ns, message)
            return cell.kernel.waits.every(cell, span_ns, message)

        def forward(self, later, target, message, done, tag) -> Awaitable[Opaque]:
            """Pass a request on undecoded, as a balancer does, and call `done(tag, answer, error)` with its outcome.

            The request keeps the deadline of `later`, which `done` may answer. Without a `later` it has a day. A
            handler that it fails is restarted without a pause or a limit.

            Returns:
                The ask, for `cancel` and `take_back`.

            Raises:
                TooLarge: The message exceeds 8 MiB with its new envelope.
                ValueError: The `Opaque` holds no message.
            """
            cell = self._cell
            return cell.kernel.forward(cell, later, target, message, done, tag)

        def map(
            self,
            target,
            messages,
            *,
            window: int = 256,
            ordered: bool = True,
            retries: int = 2,
            return_exceptions: bool = False,
            timeout_s: TimeSpan = 3600.0,
        ) -> AsyncIterator[Any]:
            """Ask `target` for each message: `async for answer in self.map(self.pool, tasks)`.

            A balancer never drops such tasks for their age. Leaving the loop cancels those that are left.

            Args:
                messages: The tasks. They are read lazily, and may be endless. Their error ends the loop.
                window: The most tasks that were sent and not yet yielded.
                ordered: With False, the loop yields `(message, answer)` as the answers come.
                retries: Further attempts after a lost worker, for `idempotent` messages only.
                return_exceptions: With True, the loop yields a task's `Failure` and goes on. Else it raises it.
                timeout_s: The time for each task, with its time in a queue.

            Raises:
                TypeError: The actor is durable.
            """
            cell = self._cell
            if cell.durable is not None:
                raise TypeError(f"{type(self).__name__} is durable, so it has no self.map; use self.ask in a loop")
            return cell.kernel.map_tasks(cell, target, messages, window, ordered, retries, return_exceptions, timeout_s)

        def stream(self, target: Ref[Any], message: Stream[A], timeout_s: TimeSpan = 60.0) -> ActorStream[A]:
            """Ask an actor for a stream, and return its items. They come once and in order, then the end or a failure.

                async with self.stream(self.model, Generate(prompt="Hi")) as tokens:
                    async for token in tokens:
                        yield token.upper()

            Leaving the block or the loop cancels the handler that yields.

            Args:
                timeout_s: The longest time in which no item comes and none is read. It does not limit the stream.

            Raises:
                TypeError: The message is no `Stream`, or this actor is durable.
                Failure: As for `ask`; in the loop, after the items that came before.
            """
            return self._cell.kernel.streams.read(self._cell, target, message, to_ns(timeout_s))

        def iterate(self, source: Any, /, *values: Any, **named: Any) -> LibraryItems[Any]:
            """Run a library's generator, and return its items: `async for row in self.iterate(rows_of, query)`.

            `source` is a function that gets the arguments, or an iterable. A generator that blocks runs in a thread,
            and an async one as with `call`. Each item is recorded. The generator is closed when the loop is left, or
            when the stream of this handler ends. Its errors are raised in the loop.
            """
            return self._cell.kernel.streams.iterate(self._cell, source, values, named)

        def count(self, name: str, by: float = 1) -> None:
            """Add to a counter of this node, for `top` and `/metrics`."""
            self._cell.measured().count(name, by)

        def observe(self, name: str, value: float) -> None:
            """Add a value to a histogram of this node, for `top` and `/metrics`."""
            self._cell.measured().observe(name, value)

    def then(self, answer: Awaitable[A], function: Callable[[A | None, Exception | None], None]) -> None:
        """Have `function(value, error)` called when that is there, rather than a handler that awaits it.

        For who has much in flight: nothing is held up, and no coroutine waits. One that fails, fails as a handler does.
        """
        self._cell.kernel.then(answer, function)

    def ask_soon(
        self, make: Callable[[], tuple[Ref[Any], Message[A]] | None], timeout_s: TimeSpan = 5.0
    ) -> Awaitable[A]:
        """Ask at the end of this turn: `make` says then whom and what, or None if nobody wants it any more.

        So what the handlers of a turn want can leave as one message. Several of them may await the answer.
        """
        wait: Awaitable[A] = self._cell.kernel.ask_soon(self._cell, make, to_ns(timeout_s))
        return wait

    def take_back(self, ask: Awaitable[Any]) -> None:
        """Have an ask that is in flight end with `NotBegun`, if nobody has begun it; else it goes on as if nothing was.

        So it is known that it can be asked of somebody else without being done twice.
        """
        self._cell.kernel.mailroom.take_back(self._cell, ask)

    def send(self, target: Ref[M], message: M, timeout_s: TimeSpan = 1.0) -> Awaitable[None]:
        """`tell` that waits for room. Raises `Overloaded` (at the await) when there is none in time."""
        sender, cell = self._cell, target.cell
        if cell is None:
            if _tell_far(sender, target, message):
                return _SENT
        elif len(cell.mailbox) < cell.limit:
            self.tell(target, message)
            return _SENT
        wait: Awaitable[None] = sender.kernel.send(sender, target, message, to_ns(timeout_s))
        return wait

    def later(self) -> Later[Any]:
        """A promise to answer the message being handled; return it from the handler."""
        later: Later[Any] = self._cell.kernel.later(self._cell)
        return later

    def sleep(self, seconds: TimeSpan) -> Awaitable[None]:
        """Wait: for seconds, a `timedelta` or a `Duration` setting, as all timers and timeouts take them."""
        wait: Awaitable[None] = self._cell.kernel.waits.sleep(self._cell, to_ns(seconds))
        return wait

    def after(self, seconds: TimeSpan, message: Message[Any]) -> int:
        """Tell oneself later. Returns what `cancel` takes."""
        timer: int = self._cell.kernel.waits.after(self._cell, to_ns(seconds), message)
        return timer

    def cancel(self, timer: int | Awaitable[Any]) -> bool:
        """Cancel a timer of `after` or `every`, or an ask. Return False if the timer has fired or the ask has ended.

        A cancelled ask leaves the mailbox of its target, or raises `Cancelled` in the handler that has begun it. The
        ask ends when that work has: with `NotBegun` or `AskCancelled`, or with its answer if that comes first.
        """
        cell = self._cell
        if hasattr(timer, "__await__"):
            return bool(cell.kernel.withdraw(cell, timer))
        return bool(cell.kernel.waits.cancel_timer(cell, timer))

    def now_ns(self) -> int:
        """Nanoseconds of a clock that never goes back; constant while one input is handled."""
        now_ns: int = self._cell.kernel.now_ns
        return now_ns

    def wall_ns(self) -> int:
        """Nanoseconds since 1970, for people to read: as a log event now would have it, so it never goes back.

        No protocol decides by it; see `zactor.clocks.hlc`.
        """
        wall_ns: int = self._cell.kernel.hlc & WALL_MASK
        return wall_ns

    @property
    def rng(self) -> random.Random:
        """A random stream for this actor alone."""
        stream: random.Random = self._cell.kernel.rng(self._cell)
        return stream

    @property
    def disk(self) -> Disk:
        """The files of this actor."""
        return Disk(self._cell)

    @property
    def zeromq(self) -> ZeroMQPort:
        """Where programs that speak plain ZeroMQ come to this actor."""
        return ZeroMQPort(self._cell)

    @property
    def udp(self) -> Udp:
        """Where datagrams come to this actor."""
        return Udp(self._cell)

    @property
    def clock(self) -> ClusterClock:
        """The clock of the topology, which knows how wrong it can be."""
        cell = self._cell
        if cell.time is None:  # kept, since some read it for each message
            cell.time = ClusterClock(cell)
        time: ClusterClock = cell.time
        return time

    log = _OwnLog()
    """The log of this actor. `self.log = self.log.bind(shop=1)` adds fields to all its events."""

    @overload
    def call(self, coroutine: Awaitable[A], /) -> Awaitable[A]: ...
    @overload
    def call(self, function: Callable[P, Awaitable[A]], /, *values: P.args, **named: P.kwargs) -> Awaitable[A]: ...
    @overload
    def call(self, function: Callable[P, A], /, *values: P.args, **named: P.kwargs) -> Awaitable[A]: ...
    def call(self, function: Any = None, /, *values: Any, **named: Any) -> Awaitable[Any]:
        """Run a coroutine of an asyncio library, or a function with these arguments, and wait for its result."""
        wait: Awaitable[Any] = self._cell.kernel.waits.call(self._cell, function, values, named)
        return wait

    @overload
    def in_thread(self, coroutine: Coroutine[Any, Any, A], /) -> Awaitable[A]: ...
    @overload
    def in_thread(
        self, function: Callable[P, Coroutine[Any, Any, A]], /, *values: P.args, **named: P.kwargs
    ) -> Awaitable[A]: ...
    @overload
    def in_thread(self, function: Callable[P, A], /, *values: P.args, **named: P.kwargs) -> Awaitable[A]: ...
    def in_thread(self, function: Any = None, /, *values: Any, **named: Any) -> Awaitable[Any]:
        """Run a function that blocks in a thread, and wait for its result. A coroutine gets a loop of its own there.

        A kind with the setting `thread_pool_size` has so many threads for itself. With 1 it is always the same one.
        """
        wait: Awaitable[Any] = self._cell.kernel.waits.in_thread(self._cell, function, values, named)
        return wait

    @overload
    def spawn(self, kind: type[Actor], name: str | None = None, /, **given: Any) -> Ref[Any]: ...
    @overload
    def spawn(self, /, *, kind: type[Actor], name: str | None = None, **given: Any) -> Ref[Any]: ...
    def spawn(self, /, *place: Any, **given: Any) -> Ref[Any]:
        """Start a child with these settings and links. It stops with its parent, which supervises it."""
        # `kind` and `name` that are not given by their places mean the parameters, as they always did; else settings.
        named = {word: given.pop(word) for word in ("kind", "name")[len(place) :] if word in given}
        ref: Ref[Any] = self._cell.kernel.life.spawn_child(self._cell, *_kind_and_name(*place, **named), given)
        return ref

    def watch(self, target: Ref[Any]) -> None:
        """Be told `Down` and `Up` of another actor, which this class must handle."""
        self._cell.kernel.life.watch(self._cell, target)

    def unwatch(self, target: Ref[Any]) -> None:
        """Be told no more."""
        self._cell.kernel.life.unwatch(self._cell, target)

    def stop(self, child: Ref[Any] | None = None) -> None:
        """Stop a child, or oneself, after the current handler. What waits in its mailbox becomes dead letters."""
        self._cell.kernel.life.stop_from(self._cell, child)


def _kind_and_name(kind: type[Actor], name: str | None = None) -> tuple[type[Actor], str | None]:
    return kind, name


def _blank(kind: type[Actor]) -> dict[str, Any]:
    """The attributes that each new object gets as its own; UNSET marks a setting that must be given."""
    about = describe(kind)
    blank: dict[str, Any] = {
        name: with_durations(setting.default, setting.type) if name in about.durations else setting.default
        for name, setting in about.settings.items()
        if setting.default is msgspec.UNSET
        or name in about.durations
        or copied(setting.default, shares_handles=True) is not setting.default
    }
    for name, role in about.links.items():
        blank[name] = () if role.many else None if role.optional else msgspec.UNSET
    return blank | {name: Topic(name) for name in about.topics}


def assemble(kind: type[Actor], cell: Any, given: dict[str, Any]) -> Actor:
    """A new object of a kind with its settings and links. Raises TypeError for one that is unknown or missing."""
    if kind._blank is None:
        kind._blank = _blank(kind)
    if given:
        about = describe(kind)
        unknown = given.keys() - about.settings.keys() - about.links.keys()
        if unknown:
            known = sorted(about.settings | about.links)
            raise TypeError(f"{kind.__name__} has no setting or link {sorted(unknown)}; it has {known}")
    actor = kind.__new__(kind)
    actor._cell = cell
    for name, value in kind._blank.items():
        if name not in given:
            if value is msgspec.UNSET:
                raise TypeError(f"{kind.__name__} needs {name!r}")
            setattr(actor, name, copied(value, shares_handles=True))
    for name, value in given.items():
        if name in about.durations:
            value = with_durations(value, about.settings[name].type)
        setattr(actor, name, value)
    if kind._durability is None:
        actor.__init__()  # type: ignore[misc]
    else:
        cell.durable = kind._durability.shell(cell, actor)  # it calls `__init__` when the state is there
    return actor


# Names of 0.1.0.
Link = ActorLink
Placed = NodeConfig
