"""`Actor` is the base class of all actors: settings, links, handlers, hooks, and the context that `self` offers.

An actor that read the real clock or opened a socket could not be simulated or replayed. So time, randomness, disk,
network and log come only through `self`. Each such method passes the call to the kernel, by way of `self._cell`, the
kernel's record of this actor (`kernel/cell.py`). `declarations.py` and `classes/reading.py` read the class.

A user's class may already have an attribute with the name of a newer method, such as `count`. These `COMMON_NAMES` are
defined apart from their types, under `TYPE_CHECKING`: see `kernel/signatures.py`.
"""

from __future__ import annotations

import random
import typing
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterable
from typing import Any, ClassVar, ParamSpec, TypeVar, cast, overload

from zactor.classes.allocation import ActorNew
from zactor.classes.callables import slots_of
from zactor.classes.class_line import DURABLE_OPTIONS, refused_option
from zactor.classes.constructors import InitCall
from zactor.classes.handlers import ASYNC as ASYNC
from zactor.classes.handlers import SYNC as SYNC
from zactor.classes.handlers import WITH_ENVELOPE as WITH_ENVELOPE
from zactor.classes.handlers import Handler as Handler
from zactor.classes.handlers import OwnHandlers
from zactor.classes.handlers import on as on
from zactor.classes.reading import ClassReader
from zactor.clocks.hlc import WALL_MASK
from zactor.context import ClusterClock, Later, OwnLog, Udp, ZeroMQPort
from zactor.context import Log as Log
from zactor.cron import Cron, check_due_field
from zactor.declarations import COMMON_NAMES as COMMON_NAMES
from zactor.declarations import HOST_ZONE as HOST_ZONE
from zactor.declarations import ActorLink as ActorLink
from zactor.declarations import Description
from zactor.declarations import Need as Need
from zactor.declarations import NodeConfig as NodeConfig
from zactor.declarations import Setting as Setting
from zactor.declarations import Zone as Zone
from zactor.declarations import assemble as assemble
from zactor.declarations import describe as describe
from zactor.declarations import link as link
from zactor.message import Message, Opaque, Ref, Sendable, Stream
from zactor.storage.disk import Disk
from zactor.supervision import Supervision
from zactor.system.introspection.discarded import warn_if_discarded
from zactor.telemetry.current import outgoing
from zactor.topics import Topic
from zactor.units import LONG_S, TimeSpan, to_ns
from zactor.values.types.class_options import check_flag

A = TypeVar("A")
T = TypeVar("T")
M = TypeVar("M", bound=Message[Any])
P = ParamSpec("P")

if typing.TYPE_CHECKING:
    from zactor.kernel import signatures
    from zactor.kernel.cell import Cell, Wait
    from zactor.kernel.runtime import DurableClass
    from zactor.kernel.streaming.stream_iterate import LibraryItems
    from zactor.kernel.streaming.stream_reader import ActorStream


class Actor:
    """The base class of actors. An actor handles one message after another, so its code needs no locks.

        class Greeter(Actor):
            salutation: str = "Hello"  # a setting
            printer: Ref[Print] | None  # a link

            @on
            def greet(self, message: Greet) -> str:
                return f"{self.salutation}, {message.name}!"

    The topology file fills in the annotated attributes: each is a setting, or a link (the address of other actors).
    Attributes without an annotation, and those whose names begin with `_`, are the actor's state.

    With `class Counter(Actor, durable=True)` the state outlives crashes: see `zactor help durable`.

    If you also write `keyed=True`, there is one actor for each key, called an entity. An entity reads its key from
    `self.key`, and deletes its state with `self.erase()`: see `zactor help entities`.
    """

    mailbox_size: ClassVar[int] = 10_000
    """The maximum number of messages that can wait in this actor's mailbox.

    If the mailbox is full, the sender's `tell` raises `Overloaded`. If the sender's link has `overflow="drop"`, the
    message is dropped instead.
    """
    turn_messages: ClassVar[int] = 64
    """The maximum number of messages in one batch (a turn). zactor calls `on_turn_end` after each batch."""
    supervision: ClassVar[Supervision] = Supervision()
    """The policy that decides what the actor does if a handler raises: resume, restart, stop or escalate."""
    needs_own_process: ClassVar[bool] = False
    """Whether this actor must be the only node in its process, for example because it runs a server."""
    inherits: ClassVar[bool] = False
    """Whether the first replica takes over the stored state when you scale a single actor to several replicas.

    Do not set this attribute directly. Write `inherits_state = True` in your class, and zactor copies that value here.
    """

    __zactor_methods__: ClassVar[dict[str, Any] | None] = {}  # the methods when the class was last read
    __zactor_used__: ClassVar[list[Any] | None] = None  # its handlers and `on_turn_end` when it was last used
    __zactor_handler_names__: ClassVar[frozenset[str]] = frozenset()
    __zactor_init__: ClassVar[InitCall | None] = None
    _own_handlers: ClassVar[OwnHandlers] = {}
    _handlers: ClassVar[dict[type, Handler]] = {}
    _wires: ClassVar[dict[str, Handler]] = {}
    _description: ClassVar[Description | None] = None
    _blank: ClassVar[dict[str, object] | None] = None
    _has_turn_end: ClassVar[bool] = False
    _is_pooled: ClassVar[bool] = False  # whether a handler has `concurrency` or `batch`
    if not typing.TYPE_CHECKING:
        _durability = None
    else:  # `describe` evaluates annotations, and the kernel imports this module
        _durability: ClassVar[DurableClass | None] = None
        _cell: Cell
        key: str | Any
        """The key of this entity, such as `ada` in `carts:ada`. Only a keyed class has it."""
        erase: Callable[[], None] | Any
        """`self.erase()` deletes the state of this entity when the handler ends. Only a keyed class has it."""

    def __init_subclass__(cls, *, durable: bool | None = None, **options: Any) -> None:
        if cls._durability is not None and durable is False:
            raise TypeError(
                f"{cls.__name__} has durable=False, but its base class is durable; move the shared code to a base "
                "class that is not durable"
            )
        check_flag(cls.__name__, "durable", durable)
        durable = durable or cls._durability is not None
        chosen = {name: options.pop(name) for name in options.keys() & DURABLE_OPTIONS if durable}
        mixins = _CLASS_READER.mixins_of(cls)[:-1]
        if "keyed" in options and not any("__init_subclass__" in vars(base) for base in mixins):
            raise TypeError(
                f"{cls.__name__} is keyed, so it has to be durable: write durable=True, keyed=True in its `class` "
                "statement"
            )
        try:
            super().__init_subclass__(**options)
        except TypeError as problem:
            if "takes no keyword arguments" in str(problem) and (refusal := refused_option(cls, options)):
                raise refusal from None
            raise
        _CLASS_READER.read_new(cls, chosen if durable else None)

    if not typing.TYPE_CHECKING:  # a type checker must report the arguments of a call
        __new__ = ActorNew()

    @classmethod
    def __zactor_refresh__(cls) -> None:
        """Read the handlers and hooks of the class again if any was replaced. Call this before the class is used."""
        used = [getattr(cls, name, None) for name in ("on_turn_end", *cls.__zactor_handler_names__)]
        if used != vars(cls).get("__zactor_used__"):
            _CLASS_READER.read_again_if_changed(cls)
            cls.__zactor_used__ = used

    # --- hooks that a kind may define
    if typing.TYPE_CHECKING:
        check_config: Any
        disk_bytes: Any
    else:

        @classmethod
        def check_config(cls, placed: NodeConfig) -> Iterable[tuple[str, str]]:  # noqa: ARG003
            """Override this to check the settings and links of a node. Their types have been checked already.

            Check the allowed range of a value here rather than in `on_start`, because `zactor check` and `zactor up`
            then show each error with its line in the topology file.

            Returns:
                A pair for each error: the name of the setting or link, and a text that says which values are allowed.
            """
            return ()

        @classmethod
        def disk_bytes(cls, placed: NodeConfig) -> int:  # noqa: ARG003
            """Return how many bytes of disk an actor with these settings may use.

            zactor uses the number to set the size of the actor's Kubernetes volume.
            """
            return 0

    @classmethod
    def _idle_settings(cls, placed: NodeConfig) -> Iterable[str]:  # noqa: ARG003
        """Return a sentence for each setting of a shipped kind that has no effect. `zactor check` shows them."""
        return ()

    @classmethod
    def needs(cls, placed: NodeConfig) -> Iterable[Need]:  # noqa: ARG003
        """Override this to tell `zactor check` which actors must be running for this node to work.

        Return one `Need` for each group of actors that the node depends on. A `Need` names the actors, and says how
        many of them must be running (the quorum). `zactor check` warns if the loss of one host or zone would leave too
        few.
        """
        return ()

    def on_start(self) -> Coroutine[Any, Any, None] | None:
        """Set up the actor's state. This is called once the settings and links are set, and again after each restart.

        It may be async. Messages wait until it returns.
        """

    def on_stop(self) -> Coroutine[Any, Any, None] | None:
        """Release the actor's resources. This is not called after a failure, or when the process is killed.

        It may be async, and must end within the node's `stop_timeout`.
        """

    def on_turn_end(self) -> None:
        """Override this to run code after each batch of messages, for example to flush a buffer.

        An actor handles its waiting messages and other inputs in batches, called turns. zactor calls this method after
        each turn in which the actor has handled something.
        """

    def status(self) -> str:
        """Override this to describe the actor's state in `zactor top`, for example as `"leader of term 4"`.

        The text may have several lines, which are shown one below the other. Long lines are cut off.

        zactor may call this method whenever the actor is between two batches of messages. The method must be quick, and
        must only read attributes: calls such as `self.tell` raise RuntimeError here.
        """
        return ""

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:  # noqa: ARG002
        """Override this to report problems that an operator should fix soon.

        Return a mapping from the name of each problem, such as `quorum_at_risk`, to a text that describes it.

        zactor calls this method each second, except in a simulation. It must be quick, and must only read attributes.

        Two names are special: `state_lost` and `state_outdated`. While you report either of them, the node is shown as
        `degraded` instead of `ready`. A degraded node still gets its messages.

        Args:
            down: The names of the actors that this actor monitors with `watch`, and that are down now.
        """
        return {}

    def on_given_up(self, message_id: int) -> None:
        """Override this to stop working on a request whose sender has cancelled it or has gone away.

        This applies to requests that you have chosen to answer later, with `self.later()`. Your method should discard
        whatever it has saved for that request.

        zactor does not call this method when a request merely reaches its deadline.

        Args:
            message_id: The `id` of the `Later` that `self.later()` returned for the request.
        """

    def on_synced(self, write_id: int) -> None:
        """Override this to be told when a call of `self.disk.commit(write_id)` has completed.

        All writes that the actor made before that call are now safely on disk. So your method can, for example, confirm
        those writes to a client.
        """

    def on_disk_failed(self, error: Exception) -> None:
        """Override this to handle the error of a disk write or sync that no handler is awaiting.

        By default, the actor fails with that error.
        """
        raise error

    def checkpoint(self) -> Any:
        """Override this to return a snapshot of the actor's state, made of plain values, messages and refs.

        The snapshots are for debugging. zactor records the inputs of each actor, so that you can replay them later. If
        the oldest inputs have been overwritten, the replay cannot begin at the actor's start. It then begins at a
        snapshot, which it passes to `from_checkpoint`.
        """
        slots = {name: getattr(self, name) for name in slots_of(type(self)) if hasattr(self, name)}
        return {name: value for name, value in (vars(self) | slots).items() if name != "_cell"}

    def from_checkpoint(self, state: Any) -> None:
        """Restore the state that `checkpoint` returned.

        A replay calls this method on a new instance, instead of `on_start`. The settings and links are already set.
        """
        vars(self).update(state)
        for name in vars(self).keys() & slots_of(type(self)):  # a slot hides an entry of the same name in `vars`
            object.__setattr__(self, name, vars(self).pop(name))

    # --- the context: an actor's only access to the world
    @property
    def ref(self) -> Ref[Any]:
        """The address of this actor, to put into messages. `self.ref.name` is its name, such as `store/1`."""
        return self._cell.ref()

    @overload
    def tell(self, target: Ref[M], message: M) -> None: ...
    @overload
    def tell(self, target: Ref[T], message: Sendable[T, Any]) -> None: ...
    def tell(self, target: Ref[Any], message: Any) -> None:
        """Send a message, without waiting. Messages to one target arrive at most once, and in order.

            self.tell(self.printer, Print(text="hello"))

        Raises:
            Overloaded: The target's mailbox or the connection is full. A link with `overflow="drop"` drops instead.
            TooLarge: The message has more than 1 GiB of arrays and `Bulk` fields, or more than 8 MiB of other data.
        """
        sender = self._cell
        kernel = sender.kernel
        cell = target.cell
        if cell is None:  # the target is in another process, or this ref was not used before
            if not _tell_other_process(sender, target, message):
                kernel.tell(sender, target, message)
            return
        # The rest is `Kernel.tell`, `Mailroom.deliver` and `push`, written out: 1 Python call instead of 5. `limit` is
        # 0 whenever a check is needed: before the first message, while senders wait, and after a stop.
        mailbox = cell.mailbox
        if len(mailbox) >= cell.limit or type(message) not in kernel.plain_messages:
            kernel.tell(sender, target, message)
            return
        number = kernel.sequence + 1
        kernel.sequence = number
        current = kernel.current
        mail = kernel.mail
        mailbox.append(mail(message, number, current.id, current.root or number, kernel.hlc, sender))
        if current.trace is not None:
            mailbox[-1].trace = outgoing(current.trace)
        if not cell.queued:  # `Kernel.schedule`
            cell.queued = True
            kernel.queue.append(cell)
            if not kernel.armed:
                kernel.arm()

    @overload
    def ask(
        self,
        target: Ref[T],
        message: Sendable[T, A],
        timeout_s: TimeSpan = 5.0,
        *,
        later: Later[Any] | None = None,
        retry: bool = False,
    ) -> Awaitable[A]: ...
    @overload
    def ask(
        self,
        target: Ref[Opaque],
        message: Message[A],
        timeout_s: TimeSpan = 5.0,
        *,
        later: Later[Any] | None = None,
        retry: bool = False,
    ) -> Awaitable[A]: ...
    def ask(
        self,
        target: Ref[Any],
        message: Message[A] | Any,
        timeout_s: TimeSpan = 5.0,
        *,
        later: Later[Any] | None = None,
        retry: bool = False,
    ) -> Awaitable[A]:
        """Send a message at once, and return an awaitable for its answer.

            price = await self.ask(self.stock, Price(item="tea"), timeout_s=0.5)

        Args:
            timeout_s: How long to wait. In a handler that its caller can cancel (see `shield` of `on`), the wait ends
                no later than the deadline of the caller's request.
            later: Use this if you need the answer for an earlier request that you deferred with `self.later()`. Pass
                the `Later` of that request. The earlier request's deadline then limits the wait, instead of the
                deadline of the current message.
            retry: If the target is restarting or moving to another process, send the request again, until `timeout_s`
                has passed. The message's class must be declared with `idempotent=True`.

        Raises:
            Failure: Awaiting the result may raise `AskTimeout`, `AskCycle`, `ActorFailed`, `ActorStopped`,
                `ConnectionLost`, `Unhandled`, `Overloaded`, or the `Refused` that the handler raised.
        """
        cell = self._cell
        if retry:
            return cell.kernel.ask_again(cell, later, target, message, to_ns(timeout_s))
        if later is not None:
            return cell.kernel.ask_for(cell, later, target, message, to_ns(timeout_s))
        # The usual case of `to_ns`, written out to save a call.
        timeout_ns = int(timeout_s * 1e9) if type(timeout_s) is float and timeout_s <= LONG_S else to_ns(timeout_s)
        return cell.kernel.ask(cell, target, message, timeout_ns)

    if typing.TYPE_CHECKING:
        publish: signatures.PublishMethod | Any
        emit: signatures.EmitMethod | Any
        count: signatures.CountMethod | Any
        observe: signatures.ObserveMethod | Any
        every: signatures.EveryMethod | Any
        forward: signatures.ForwardMethod | Any
        stream: signatures.StreamMethod | Any
        iterate: signatures.IterateMethod | Any
        map: signatures.MapMethod | Any
        step: signatures.StepMethod | Any
    else:

        def publish(self, topic: Topic[M], message: M) -> None:
            """Send a message to all subscribers of a topic, without waiting.

            If a subscriber's mailbox is full, that subscriber does not get the message.

            Raises:
                TooLarge: The message has more than 1 GiB of arrays and `Bulk` fields, or more than 8 MiB of other data.
                TypeError: The class of the message is not among those declared in `Topic[...]`.
            """
            cell = self._cell
            cell.kernel.publishing.publish(cell, topic, message)

        def every(self, interval: TimeSpan | Cron, message: Message[Any]) -> int:
            """Send this actor a message repeatedly: at a fixed interval, or at the times of a `Cron` schedule.

            Return a timer that you can pass to `cancel`.

            A late message does not shift the times of the following ones. If the actor is too busy to keep up, only one
            of these messages waits to be handled, and the others are skipped.

            Raises:
                ValueError: The interval is not above 0.
            """
            cell = self._cell
            if isinstance(interval, Cron):
                check_due_field(message, interval)
                if cell.durable is not None:
                    return cell.durable.transaction().timers.every(interval, message)
                return cell.kernel.waits.by_cron(cell, interval, message)
            span_ns = to_ns(interval)
            if span_ns <= 0:
                raise ValueError(f"every takes an interval above 0, not {interval!r}")
            if cell.durable is not None:
                return cell.durable.transaction().timers.every(span_ns, message)
            return cell.kernel.waits.every(cell, span_ns, message)

        def step(self, function, /, *values, then, retries=0, pause_s=1.0, timeout_s=600.0, **named) -> str:
            """Call a function with side effects, such as charging a card, from a durable actor.

            Such a call is a *step*. When the step has ended, this actor gets the message that you pass as `then`.

                self.step(charge, message.cents, then=Charged(order=17), retries=5)

            The step starts only after your handler's changes to the state are committed. If the handler raises, the
            step does not run. Otherwise the step runs at least once, and possibly several times. To detect a
            repetition, give your function a parameter `idempotency_key`. zactor passes the same string in each attempt
            of the step.

            The function must be defined at module level. Its arguments must be storable, since zactor saves them with
            the actor's state, in the attribute `_steps`. A `def` runs in a thread, and an `async def` on the event loop
            of the process.

            To handle a failed step yourself, give the `then` message a field `error`. Without that field, zactor
            *parks* a failed step: the step stays stored, and waits until you run it again with the command
            `zactor lost retry`.

            If you deploy new code while a step may be unfinished, follow two rules:

            - Keep the handler for the `then` message.
            - Keep the name of the function, or mark the function with `@renamed`.

            zactor refuses to deploy code that breaks these rules. If the class is keyed (one actor, called an entity,
            for each key), zactor checks only a sample of the entities, so it can miss a violation.

            If an entity deletes its state with `self.erase()` while a step is unfinished, there are two cases:

            - If an earlier handler call started the step, zactor cancels the step and logs the warning
              `steps_cancelled`.
            - If the same handler call both starts the step and calls `erase`, the step still runs, with all its
              retries. The entity gets no `then` message. If the step fails, it is parked.

            Args:
                then: The message, or message class, that this actor gets once when the step has ended. zactor sets the
                    message's field `result` to the function's result, or its field `error` to the text of the last
                    exception. If the step fails and the message has no field `error`, the step is parked.
                retries: How often to retry after an exception or a timeout. A `Refused` is not retried.
                pause_s: The pause before the second attempt. It doubles, up to a minute.
                timeout_s: The time for each attempt.
                named: Keyword arguments for the function. To throttle your steps, declare a link of the type `Limit` in
                    your class, and pass that link as `limit=`. Each attempt then waits until the `Limit` allows it to
                    start.

            Returns:
                The step's idempotency key: a string that is unique to this step, and the same in all its attempts.

            Raises:
                TypeError: The actor is not durable, or the function or `then` cannot be used for a step.
            """
            if self._cell.durable is None:
                raise TypeError(f"{type(self).__name__} is not durable, so it has no self.step; use self.call")
            context = self._cell.durable.transaction()
            return context.call_outside(function, values, named, then, retries, pause_s, timeout_s)

        def forward(self, later, target, message, done, tag, *, is_retry=False) -> Awaitable[Opaque]:
            """Forward a request to `target` without decoding it, as a load balancer does.

            `message` is the undecoded request, an `Opaque`. `done` is your callback: when the request is answered or
            fails, zactor calls `done(tag, answer, error)`. `tag` is any value that you want to pass to the callback.

            The argument `later` sets the deadline:

            - If you pass the result of `self.later()`, the request keeps its original deadline. Your callback can use
              the same `Later` to answer the original sender.
            - If you pass None, the request times out after one day.

            If a forwarded request crashes the target's handler, the target restarts immediately. The usual limit on the
            number of restarts does not apply, so bad requests cannot stop the target permanently. Pass `is_retry=True`
            if a process has died with this request before. The target's process then gets spare restarts.

            Returns:
                The pending request, which you can pass to `cancel` or `take_back`.

            Raises:
                TooLarge: The message exceeds 8 MiB, including the header that zactor adds to forward it.
                ValueError: The `Opaque` does not contain a valid encoded message.
            """
            cell = self._cell
            return cell.kernel.forward(cell, later, target, message, done, tag, is_retry)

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
            """Send many requests to `target`, and yield the answers: `async for answer in self.map(self.pool, tasks)`.

            The requests that `map` sends are called tasks. Leaving the loop cancels the remaining tasks.

            An overloaded load balancer drops ordinary requests that have waited too long in its queue. It does not drop
            tasks for that reason, so a task may wait for a long time.

            Args:
                messages: The tasks. This input is read lazily, and may be endless. If it raises, the loop ends with
                    that error.
                window: The maximum number of tasks that have been sent but whose answers are not yet yielded.
                ordered: With False, the loop yields `(message, answer)` as the answers come.
                retries: How many times to retry a task if the worker that handles it dies or becomes unreachable. Only
                    messages that are declared with `idempotent=True` are retried.
                return_exceptions: With True, the loop yields a task's `Failure` and goes on. With False, it raises.
                timeout_s: The timeout of each task, including its time in a queue.

            Raises:
                TypeError: The actor is durable.
            """
            cell = self._cell
            if cell.durable is not None:
                raise TypeError(f"{type(self).__name__} is durable, so it has no self.map; use self.ask in a loop")
            return cell.kernel.map_tasks(cell, target, messages, window, ordered, retries, return_exceptions, timeout_s)

        def stream(self, target: Ref[Any], message: Stream[A], timeout_s: TimeSpan = 60.0) -> ActorStream[A]:
            """Ask an actor for a stream, and return its items.

            Each item arrives once and in order, until the stream ends or fails.

                async with self.stream(self.model, Generate(prompt="Hi")) as tokens:
                    async for token in tokens:
                        yield token.upper()

            Leaving the block or the loop cancels the target's handler, which produces the items.

            Args:
                timeout_s: How long the stream may be idle, with no item arriving or being read. The total time has no
                    limit.

            Raises:
                TypeError: The message is not a `Stream`, or this actor is durable.
                Failure: Any failure that `ask` can raise. Iterating yields the items that came before the failure, and
                    then raises it.
            """
            return self._cell.kernel.streams.read(self._cell, target, message, to_ns(timeout_s))

        def iterate(self, source: Any, /, *values: Any, **named: Any) -> LibraryItems[Any]:
            """Run a library's generator, and return its items: `async for row in self.iterate(rows_of, query)`.

            `source` is an iterable, or a function that returns one. A function is called with the remaining arguments.
            A blocking generator runs in a thread, and an async generator runs on the event loop of the process.

            Each item is recorded for replays. If the generator raises an exception, your `async for` raises it.

            You need not close the generator: zactor closes it when you leave the loop. If your handler streams its
            answer to a caller, the end of that stream closes the generator too.

            If the actor has the setting `thread_pool_size`, a blocking generator runs in the actor's own thread pool.
            """
            return self._cell.kernel.streams.iterate(self._cell, source, values, named)

        def emit(self, item: object) -> None:
            """Append an item, such as a progress report, to this actor's feed: `self.emit(Progress(done=3))`.

            A feed is a stored list of items, which clients read with `Client.follow`. Only durable actors have a feed;
            this includes entities and workflow runs. The item is stored exactly once, together with the changes that
            the current handler makes to the state.

            A feed keeps its last 10,000 items, and at most 8 MiB. To keep a different number of items (up to 100,000),
            write `feed_items=N` in the `class` statement.

            Raises:
                NotStorable: The item cannot be stored. An item of more than 900 KiB raises `TooLarge` instead.
                TypeError: The actor is not durable.
            """
            if self._durability is None:
                raise TypeError(
                    f"{type(self).__name__} is not durable, so it cannot emit items to a feed; add durable=True to the "
                    "class, or publish to a topic instead"
                )
            self._durability.emit(self, item)

        def count(self, name: str, by: float = 1) -> None:
            """Increase this node's counter `name` by the amount `by`. `zactor top` and `/metrics` show the counter."""
            self._cell.measured().count(name, by)

        def observe(self, name: str, value: float) -> None:
            """Record `value` in this node's histogram `name`. `zactor top` and `/metrics` show the histogram."""
            self._cell.measured().observe(name, value)

    def then(self, answer: Awaitable[A], function: Callable[[A | None, Exception | None], None]) -> None:
        """Register a callback: call `function(value, error)` when `answer` completes.

        `answer` is the awaitable that `ask` or another operation of this actor has returned. A callback is an
        alternative to `await`, and suits an actor with many pending requests. If the callback raises an exception, the
        actor fails, just as if a handler had raised it.
        """
        self._cell.kernel.then(cast("Wait", answer), function)

    def ask_soon(
        self, make: Callable[[], tuple[Ref[Any], Message[A]] | None], timeout_s: TimeSpan = 5.0
    ) -> Awaitable[A]:
        """Like `ask`, but send the request a little later, so that one request can serve several incoming messages.

        An actor handles its waiting messages in batches, called turns. zactor builds and sends the request at the end
        of the current turn.

        For example, ten messages of one turn all need the current price. The handler of the first message calls
        `ask_soon`, and stores the returned awaitable in an attribute. All ten handlers await that attribute. Only one
        request is sent, and all ten get its answer.

        Args:
            make: A function that is called at the end of the turn. It returns the target and the message, or None if
                the request is no longer needed.
        """
        return self._cell.kernel.ask_soon(self._cell, make, to_ns(timeout_s))

    def take_back(self, ask: Awaitable[Any]) -> None:
        """Withdraw a request that you sent with `ask`, unless the target has already begun to handle it.

        A withdrawn request fails with `NotBegun`. You can then send it to another actor, and the work is not done
        twice. If the target has already begun, the request continues as usual.
        """
        self._cell.kernel.mailroom.take_back(self._cell, cast("Wait", ask))

    @overload
    def send(self, target: Ref[M], message: M, timeout_s: TimeSpan = 1.0) -> Awaitable[None]: ...
    @overload
    def send(self, target: Ref[T], message: Sendable[T, Any], timeout_s: TimeSpan = 1.0) -> Awaitable[None]: ...
    def send(self, target: Ref[Any], message: Any, timeout_s: TimeSpan = 1.0) -> Awaitable[None]:
        """Send a message as `tell` does, but wait while the target's mailbox or the connection is full.

        Raises:
            Overloaded: The target is still full after `timeout_s`. You get this error when you await the result.
        """
        sender = self._cell
        cell = target.cell
        if cell is None:
            if _tell_other_process(sender, target, message):
                return _SENT
        elif len(cell.mailbox) < cell.limit:
            self.tell(target, message)
            return _SENT
        return sender.kernel.send(sender, target, message, to_ns(timeout_s))

    def later(self) -> Later[Any]:
        """Return a `Later`, with which you can answer the current message after its handler has returned.

        The handler must return this `Later`.

        Example:
            self.waiting.append(later := self.later())
            return later  # another handler calls later.reply(value)
        """
        return self._cell.kernel.later(self._cell)

    def sleep(self, seconds: TimeSpan) -> Awaitable[None]:
        """Pause this handler: `await self.sleep(0.5)`.

        The actor handles no other message meanwhile, unless the handler allows that, as with `@on(interleave=True)`.

        Args:
            seconds: Seconds, a `timedelta` or a `Duration` setting. All timers and timeouts accept these three forms.
        """
        warn_if_discarded("sleep")
        return self._cell.kernel.waits.sleep(self._cell, to_ns(seconds))

    def after(self, seconds: TimeSpan, message: Message[Any]) -> int:
        """Send this actor a message after some time: `self.after(0.5, Expire())`. Return the timer, for `cancel`.

        The timers of a durable actor survive crashes. Any other actor loses its timers when it fails.

        Args:
            seconds: Seconds, a `timedelta` or a `Duration` setting.

        Raises:
            TypeError: The actor has no handler for the message.
        """
        return self._cell.kernel.waits.after(self._cell, to_ns(seconds), message)

    def cancel(self, timer: int | Awaitable[Any]) -> bool:
        """Cancel a timer that `after` or `every` returned, or a pending request that `ask` returned.

        Return False if the timer has already fired, or the request has already ended.

        What happens to a request depends on how far it has got:

        - If it is still in the target's mailbox, it is removed. Your `ask` fails with `NotBegun`.
        - If the target is handling it, the target's handler gets the exception `Cancelled`. Once that handler has
          stopped, your `ask` fails with `AskCancelled`.
        - If the target answers before the cancellation takes effect, you get the answer as usual.
        """
        cell = self._cell
        if hasattr(timer, "__await__"):
            return cell.kernel.withdraw(cell, cast("Wait", timer))
        return cell.kernel.waits.cancel_timer(cell, timer)

    def now_ns(self) -> int:
        """Return the time of a monotonic clock in nanoseconds.

        The value does not change while the actor handles one batch of messages (a turn).
        """
        kernel = self._cell.kernel
        kernel.hooks.has_used_time = True
        return kernel.now_ns

    def wall_ns(self) -> int:
        """Return the wall-clock time in nanoseconds since 1970, as log events show it. The value never decreases.

        Use this time only for display. If the correctness of your protocol depends on the time, use `self.clock`.
        """
        kernel = self._cell.kernel
        kernel.hooks.has_used_date = True
        return kernel.hlc & WALL_MASK

    @property
    def rng(self) -> random.Random:
        """A `random.Random` for this actor alone. A simulation seeds it, and a replay gets the same numbers."""
        return self._cell.rng()

    @property
    def disk(self) -> Disk:
        """Access to the files in this actor's own folder. The files survive restarts."""
        return Disk(self._cell)

    @property
    def zeromq(self) -> ZeroMQPort:
        """A socket through which this actor talks to ZeroMQ programs that do not use zactor."""
        return ZeroMQPort(self._cell)

    @property
    def udp(self) -> Udp:
        """A socket for UDP datagrams to and from this actor."""
        return Udp(self._cell)

    @property
    def clock(self) -> ClusterClock:
        """The shared clock of the topology, which gives the time together with a bound on its error."""
        cell = self._cell
        if cell.time is None:  # kept, since some read it for each message
            cell.time = ClusterClock(cell)
            cell.kernel.hooks.has_used_date = True
        return cell.time

    log = OwnLog()
    """The `Log` of this actor. `self.log = self.log.bind(shop=1)` adds fields to all its events."""

    @overload
    def call(self, coroutine: Awaitable[A], /) -> Awaitable[A]: ...
    @overload
    def call(self, function: Callable[P, Awaitable[A]], /, *values: P.args, **named: P.kwargs) -> Awaitable[A]: ...
    @overload
    def call(self, function: Callable[P, A], /, *values: P.args, **named: P.kwargs) -> Awaitable[A]: ...
    def call(self, function: Any = None, /, *values: Any, **named: Any) -> Awaitable[Any]:
        """Call an asyncio library from a handler, and wait for the result.

            response = await self.call(client.get(url))
            response = await self.call(client.get, url, timeout=5)

        A handler is not an asyncio task, so it cannot await a library directly. zactor records the result, so a replay
        does not run the function again. In a durable actor, use `self.step` instead of this method.

        Args:
            function: An awaitable, such as a coroutine, or a function to call as `function(*values, **named)`. It runs
                on the event loop of the process, so use `in_thread` for a function that blocks.

        Raises:
            Exception: Awaiting the result raises any exception that the function has raised.
        """
        return self._cell.kernel.waits.call(self._cell, function, values, named)

    @overload
    def in_thread(self, coroutine: Coroutine[Any, Any, A], /) -> Awaitable[A]: ...
    @overload
    def in_thread(
        self, function: Callable[P, Coroutine[Any, Any, A]], /, *values: P.args, **named: P.kwargs
    ) -> Awaitable[A]: ...
    @overload
    def in_thread(self, function: Callable[P, A], /, *values: P.args, **named: P.kwargs) -> Awaitable[A]: ...
    def in_thread(self, function: Any = None, /, *values: Any, **named: Any) -> Awaitable[Any]:
        """Run a blocking function in a thread, and wait for its result.

            digest = await self.in_thread(hash_file, path)

        You may also pass a coroutine, which then runs on its own event loop in that thread. The result is recorded, so
        a replay does not run the function again.

        To give the actor its own threads, declare the setting `thread_pool_size`. If its value is 1, every call runs in
        the same thread.

        Raises:
            Exception: Awaiting the result raises the function's exception. `StopIteration` becomes `RuntimeError`.
        """
        return self._cell.kernel.waits.in_thread(self._cell, function, values, named)

    @overload
    def spawn(self, kind: type[Actor], name: str | None = None, /, **given: Any) -> Ref[Any]: ...
    @overload
    def spawn(self, /, *, kind: type[Actor], name: str | None = None, **given: Any) -> Ref[Any]: ...
    def spawn(self, /, *positional: Any, **given: Any) -> Ref[Any]:
        """Start a child actor in this process, and return its ref.

        This actor supervises the child, and the child stops when this actor does.

            guest = self.spawn(Guest, "ada", title="Dr. Ada")

        If you give no name, zactor makes one, such as `guest-0`. Keywords set the child's settings and links.

        Raises:
            TypeError: A setting is unknown or missing, or the class `kind` is durable.
            ValueError: The name is taken, or contains characters other than a-z, 0-9, - and _.
        """
        # The keywords `kind` and `name` are the parameters, unless those were given by position. Then they are
        # settings.
        named = {word: given.pop(word) for word in ("kind", "name")[len(positional) :] if word in given}
        return self._cell.kernel.life.spawn_child(self._cell, *_kind_and_name(*positional, **named), given)

    def watch(self, target: Ref[Any]) -> None:
        """Get a `Down` message when another actor fails or ends, and an `Up` when it is ready again.

        Raises:
            TypeError: This class has no handler for `Down`. A handler for `Up` is optional.
        """
        self._cell.kernel.life.watch(self._cell, target)

    def unwatch(self, target: Ref[Any]) -> None:
        """Stop watching an actor. You get no more `Down` or `Up` messages about it."""
        self._cell.kernel.life.unwatch(self._cell, target)

    def stop(self, child: Ref[Any] | None = None) -> None:
        """Stop `child` when the current handler has ended. If no child is given, stop this actor.

        Messages that remain in the stopped actor's mailbox are not handled: they become dead letters.

        Raises:
            ValueError: `child` is not a child of this actor.
        """
        self._cell.kernel.life.stop_from(self._cell, child)


class Down(Message[None]):
    """The message that you get when an actor that you `watch` has failed or stopped.

    `ref` is the address of that actor. If `final` is true, the actor will not restart at this address.
    """

    ref: Ref[Any]
    reason: str
    final: bool


class Up(Message[None]):
    """The message that you get when an actor that you `watch` was down, and is now ready again."""

    ref: Ref[Any]


class LinkChanged(Message[None]):
    """The message that an actor gets when the targets of one of its links (the actors it points to) have changed.

    You get this message only for a link that you have declared with `link(follow=True)`.

    - `link` is the name of the link's attribute. When the message arrives, that attribute is already up to date.
    - `dropping` lists the names of the targets that have the option `overflow="drop"`. If the mailbox or connection of
      one of these targets is full, `tell` drops the message instead of raising `Overloaded`.
    """

    link: str
    targets: tuple[Ref[Any], ...]
    added: tuple[Ref[Any], ...]
    removed: tuple[Ref[Any], ...]
    dropping: tuple[str, ...] = ()


def _ignore(_actor: Actor, _message: LinkChanged) -> None:
    """Do nothing: the default handler of `LinkChanged`, for a kind that needs only the link's new value."""


_CLASS_READER = ClassReader(Actor, LinkChanged, _ignore)


class _Sent:
    """The awaitable that `send` returns when the target has capacity. Nothing is left to wait for."""

    def __await__(self) -> Generator[None, None, None]:
        return _NOTHING


# An exhausted iterator serves as a generator here, at a fifth of the cost.
_NOTHING = cast("Generator[None, None, None]", iter(()))
_SENT = _Sent()


def _tell_other_process(sender: Cell, target: Ref[Any], message: Message[object]) -> bool:
    """Add a message to the open frame for another process. Return False if the checks of `Kernel.tell` are needed."""
    kernel = sender.kernel
    peer = target.peer
    if peer is None:
        return False
    number = kernel.sequence + 1
    current = kernel.current
    root = current.root or number
    trace = current.trace and outgoing(current.trace)
    letters = peer.tell(message, target.name, sender.name, number, current.id, root, kernel.hlc, None, trace)
    if not letters:  # the id is not used up, so `Kernel.tell` gives the same one
        return False
    kernel.sequence = number
    if letters == 1:  # the first letter of a frame has the link flushed at the end of the pass
        kernel.peers.touch(peer)
    return True


def _kind_and_name(kind: type[Actor], name: str | None = None) -> tuple[type[Actor], str | None]:
    return kind, name
