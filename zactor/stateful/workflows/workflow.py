"""`Workflow` is the base class of workflows. The methods give commands to the execution of one run.

The class has two sorts of objects. The entity has the stored attributes, and the handlers of `handlers.py`.
The `self` of `run` has the same settings and links, and attributes that are never stored.
"""

from __future__ import annotations

import random
import typing
from collections.abc import Awaitable, Callable
from sys import _getframe
from types import FunctionType
from typing import TYPE_CHECKING, Any, ClassVar, NoReturn, TypeVar, overload

from zactor.actor import SYNC, Actor, Handler
from zactor.classes.callables import place_of_class
from zactor.classes.methods import mark_own_module
from zactor.context import BoundLog
from zactor.message import Message, Opaque, Ref, Sendable, check_sendable, decoder, detached, is_stream
from zactor.stateful.durable.outcomes import stored_value
from zactor.stateful.durable.step_jobs import span_ns, step_name, step_options
from zactor.stateful.feeds import run_feed
from zactor.stateful.introspection.signals import message_classes, signals_in
from zactor.stateful.introspection.user_code import file_of_user
from zactor.stateful.limits.link import take_limit
from zactor.stateful.sql.run_columns import WorkflowColumns
from zactor.stateful.workflows import awaiting, handlers
from zactor.stateful.workflows.arguments import StepCall
from zactor.stateful.workflows.awaiting import StepHandle
from zactor.stateful.workflows.calls import Call, call_of
from zactor.stateful.workflows.capacity import RUN_SIZE_MAX
from zactor.stateful.workflows.class_checks import check_members, check_query, first_messages
from zactor.stateful.workflows.ending import ContinueAsNew
from zactor.stateful.workflows.execution import Execution
from zactor.stateful.workflows.history import ASK, NO_TIME, PUBLISH, RECEIVE, SLEEP, STEP, TELL, RunCommand
from zactor.stateful.workflows.messages import RunEnded, RunMessages
from zactor.stateful.workflows.queries import query_handler
from zactor.stateful.workflows.recorded_state import state_without_places
from zactor.stateful.workflows.retention import has_late_alarm
from zactor.stateful.workflows.schedules import check_schedules
from zactor.stateful.workflows.shard_schedules import ShardSchedules
from zactor.stateful.workflows.stored_runs import next_move
from zactor.system.introspection.discarded import warn_if_discarded
from zactor.topics import Topic
from zactor.units import Duration, TimeSpan

if TYPE_CHECKING:
    from zactor.kernel.events import Level

mark_own_module(__name__)

A = TypeVar("A")
T = TypeVar("T")
M = TypeVar("M", bound=Message[Any])

_REFUSED = {
    name: because
    for names, because in {
        "after every cancel": "has no timers; use await self.sleep, or the timeout_s of self.receive",
        "call in_thread iterate disk zeromq udp": "calls the outside only by self.step, whose result is kept",
        "ask_soon then take_back forward later map stream": "asks with self.ask, and several with self.gather",
        "send": "cannot wait for a full mailbox; use self.tell, whose messages are kept",
        "clock": "has the time of its history; use self.wall_ns",
        "spawn watch unwatch": "has no children and watches nobody; start another workflow by its first message",
        "stop erase": "ends by returning from `run`, and is erased after its `retention`",
    }.items()
    for name in names.split()
}


class _RunLog(BoundLog):
    """`self.log` of a workflow, which is silent in a replay."""

    __slots__ = ("_workflow",)

    def __init__(self, workflow: Workflow, fields: dict[str, object]) -> None:
        super().__init__(workflow._cell, fields)
        self._workflow = workflow

    def _write(self, level: Level, event: str, fields: dict[str, object]) -> None:
        if not self._workflow._execution.is_silent:
            super()._write(level, event, fields)

    def bind(self, /, **fields: object) -> BoundLog:
        return _RunLog(self._workflow, self.fields | fields)

    def unbind(self, *names: str) -> BoundLog:
        return _RunLog(self._workflow, {name: each for name, each in self.fields.items() if name not in names})


class _OwnLog:
    def __get__(self, workflow: Workflow | None, kind: type | None = None) -> Any:
        return self if workflow is None else _RunLog(workflow, {})


class _ShouldContinue:
    """Whether the history is half full. If your class sets an attribute of this name, you get that instead."""

    def __get__(self, workflow: Workflow | None, kind: type | None = None) -> Any:
        return self if workflow is None else workflow._execution.should_continue_as_new


class _Refusal:
    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, workflow: Workflow | None, kind: type) -> Any:
        if workflow is None:
            return self
        raise TypeError(f"{kind.__name__} uses self.{self._name}, but a workflow {_REFUSED[self._name]}")


class Workflow(Actor):
    """The base class of workflows: coroutines that survive crashes. Each execution (a *run*) has its own key.

        class Checkout(Workflow):
            stock: Keyed[Reserve]

            async def run(self, order: Place) -> str:
                await self.ask(self.stock[order.item], Reserve())
                await self.receive(Approve, timeout_s=86_400)
                return await self.step(charge, order.cents, retries=5)

    zactor stores the results that a run awaits in a log, which is called the history of that run. After a crash, zactor
    replays the run: it calls the method `run` again, and each `await` gets its result from the history. So this method
    must get the time, random numbers and all other input only through `self`. See `zactor help workflows`.

    - Raising `Refused` ends a run. Any other exception parks the run: it stops until you retry it.
    - The tasks, locks, queues and timeouts of asyncio work in a run.
    - To let callers read the attributes of a run, write an `@on` handler that is not async. This is called a query.
    - The methods of `Actor` that are not listed here raise TypeError.

    A workflow cannot have timers, or the methods `on_start` and `upgrade`. To start runs at fixed times, use a
    `Schedule`.

    The code that a run executes between two waits is called a turn. When a turn ends, zactor commits the run's progress
    to disk. Only then does zactor start the steps and send the messages of that turn. You need not await a step, an ask
    or a sleep to start it: the call is enough.

    The rules of queries:

    - A query is read-only. It gets copies of the attributes that it reads. In a query, `self.step`, `self.tell` and
      `self.rng` raise TypeError.
    - In a query, `self.wall_ns()` is the time at which the run last resumed from a wait.
    - A query does not see the run's `ContextVar`s.
    - If an attribute refers to a module-level constant, the query gets the original, so `self.state is IDLE` works. Do
      not change such an object in a query.
    - Lists, tuples and dicts are copied even if they are module-level constants, so compare them with `==`, and not
      with `is`. Do the same for an object that comes from a cached function.
    - For a parked run, the query sees the attributes as they were at the last await before the failure.

    A query costs extra time if zactor has to replay the run. That happens:

    - Before the first query of a run that is parked, has ended or is not in memory.
    - After a query that has failed.
    - After a query that has read an object that cannot be copied, such as a generator or a client.
    """

    retention: Duration = 7 * 86_400 * 10**9
    """How long the result of a finished run is kept. Then the run is erased, and its key can be used again.

    If you change this setting, the new value also applies to runs that have already ended.
    """

    signals: ClassVar[tuple[type[Message[Any]], ...]] = ()
    """Additional classes of messages (signals) that a run can wait for with `receive`.

    You need not list a class that your code names directly, as in `self.receive(Approve)`.
    """

    # The packages `entities`, `holds` and `sql` find the next attributes by name, on the class of a node.
    _entity_size_max: ClassVar[int] = RUN_SIZE_MAX
    _run_columns: ClassVar[WorkflowColumns] = WorkflowColumns()
    _has_late_alarm = staticmethod(has_late_alarm)
    _state_to_record = staticmethod(state_without_places)  # what `zactor replay` compares
    _next_move = staticmethod(next_move)
    _schedules_in = ShardSchedules
    _has_step = staticmethod(run_feed.has_step)
    _run_ended = RunEnded  # for the shards, which refuse signals after a purge
    _feed_owner = staticmethod(run_feed.feed_owner)
    __zactor_run_messages__: ClassVar[RunMessages] = RunMessages()
    if typing.TYPE_CHECKING:
        _execution: Execution

        async def run(self, message: Any, /) -> Any:
            """Override this with the code of the workflow.

            Annotate `message` with the message class that starts a run.
            """

    def __init_subclass__(cls, *, durable: bool = True, keyed: bool = True, **options: Any) -> None:
        if not (durable and keyed):
            raise TypeError(
                f"{cls.__name__} is a workflow, which is always durable and keyed; "
                "remove durable=False or keyed=False from the class"
            )
        super().__init_subclass__(durable=True, keyed=True, **options)

    @classmethod
    def _declare_handlers(cls) -> dict[type, Handler]:
        """Check the class, and return the handlers. `make_durable` calls this in the place of the usual checks."""
        own = [base for base in cls.__mro__ if base not in Workflow.__mro__]
        check_members(cls, own)
        first = first_messages(cls) if hasattr(cls, "run") else ()
        declared = cls.signals if isinstance(cls.signals, tuple | list) else (cls.signals,)
        signals = dict.fromkeys((*signals_in(own), *message_classes(tuple(declared))))
        for kind in signals:
            if not (isinstance(kind, type) and issubclass(kind, Message)) or kind.answer not in (None, type(None)):
                hint = "a signal must be a message without an answer: declare it as a Message[None]"
                raise TypeError(f"{cls.__name__} receives {getattr(kind, '__name__', kind)}, but {hint}")
        cls.__zactor_run_messages__ = RunMessages(first, frozenset(signals))
        functions = dict.fromkeys((*first, *signals), handlers.take_message) | handlers.HANDLERS
        for kind in (*first, *signals):
            check_sendable(kind)
        check_schedules(cls, first, place_of_class(cls))
        declared_handlers = {kind: Handler(each, SYNC, kind, decoder(kind), False) for kind, each in functions.items()}
        for kind, handler in cls._handlers.items():
            if handler.function.__module__ != Actor.__module__:  # else it only ignores `LinkChanged`
                check_query(cls, handler, is_taken=kind in functions)
                declared_handlers[kind] = query_handler(handler)
        return declared_handlers

    # --- what a run awaits
    @overload
    def step(self, function: Callable[..., Awaitable[A]], /, *values: Any, **named: Any) -> StepHandle[A]: ...
    @overload
    def step(self, function: Callable[..., A], /, *values: Any, **named: Any) -> StepHandle[A]: ...
    def step(
        self,
        function: Any,
        /,
        *values: Any,
        retries: int = 0,
        pause_s: TimeSpan = 1.0,
        timeout_s: TimeSpan = 600.0,
        **named: Any,
    ) -> StepHandle[Any]:
        """Call a function with side effects (a step), and store its result in the history of this run.

            receipt = await self.step(charge, order.cents, retries=5)

        The function starts only after the run's progress so far is committed to disk. A `def` runs in a thread, and an
        `async def` on the event loop of the process.

        The function runs at least once; retries and crashes can repeat the call. Each call is an *attempt*. zactor
        fills in two parameters if your function declares them:

        - `idempotency_key` gets a string that is unique to this step, and the same in all its attempts.
        - A parameter of the type `Attempt` gets an object with that key. The object also shows whether the step is
          cancelled or the node is stopping.

        When an attempt reaches `timeout_s`, an `async def` is cancelled. A plain `def` keeps running in its thread, and
        its result is ignored.

        An attempt that a crash interrupts does not count against `retries`. It begins again within 1 s, or within 10 s
        if it had run for a long time. A crash does not reset the pause between two attempts.

        Before a run ends, it waits for the steps that it has not awaited. If one of these steps fails, the run ends
        with that step's error. If several fail, the step that was called first provides the error.

        Data that you pass to the function is copied for each attempt. For example, if the function appends to a list
        argument, the run's own list stays unchanged. zactor copies:

        - Containers, dataclasses, models, your own objects, a `BytesIO` and the iterator of a list.
        - The `self` of a bound method, the arguments of a `partial`, and the run's variables that a lambda uses.
        - Each attribute of the workflow that appears in the function's code, such as `self.items`.

        A resource, such as an API client, is shared: the function gets the original, even inside a copied object. An
        object that defines `==` counts as data. Any other object is a resource if one of these is true:

        - It has a method `close`, `__enter__` or `__del__`.
        - It contains a lock or a socket.
        - It is stored in a setting or a global variable.

        An object from a library is also shared if `copy.deepcopy` fails on it.

        Avoid passing a generator, or a file that is open for reading. Such an iterator cannot be copied, so the first
        attempt uses it up. If a second attempt or another step needs it, the run is parked (suspended). To continue
        with a new generator, replay the run with `zactor workflow retry`.

        If the function raises, zactor stores the exception, and the `await` raises a copy of it. The copy has these
        parts of the original:

        - The class. This also works for generated classes, such as boto3's `s3.exceptions.NoSuchKey` or your own
          `ERRORS[404]`. However, a class that is defined inside a function is replaced by its nearest base class, with
          the warning `error_class_not_found`.
        - The arguments and attributes that can be stored. Any other argument is replaced by its text.
        - `__cause__` and the members of an `ExceptionGroup`, 40 levels deep. Groups that are nested deeper are
          flattened.
        - For a group of over 800 KiB: only its first 1,000 members, plus one example of each further exception class.
        - Up to 64 KiB of each string, and 10,000 characters of `str(error)`. If the whole exception exceeds 256 KiB,
          the strings are cut shorter. Secrets are masked as in the log.
        - For an HTTP response: its status, its headers and 64 KiB of its body. Cookies, passwords and the URL's query
          are left out. This applies to a `response` of httpx, httpx2 or requests, and to urllib's `HTTPError`. It was
          tried with the SDKs of OpenAI, Anthropic and Stripe.
        - Status, `headers` and `request_info` of an error of aiohttp.
        - The `errors()` of pydantic's `ValidationError`, without the inputs.

        Args:
            retries: How often to retry after an exception or a timeout. A `Refused` is not retried.
            pause_s: The pause before the first retry. It doubles with each retry, up to a minute. Random jitter adds up
                to 25% (at most 15 s) to each pause, except in tests with the fixture `virtual`. To choose a pause
                yourself, raise `RetryAfter` in the function.
            timeout_s: The time for each attempt.
            named: All other keyword arguments are passed to your function. The exception is `limit=` with a `Limit`
                link, which throttles the step: each attempt waits until that `Limit` allows it to start.

        Raises:
            Exception: At the await: the exception of the last attempt, `TimeoutError`, `NotStorable` or `TooLarge`.
        """
        limit = take_limit(values, named)
        if function.__class__ is FunctionType:  # the usual step saves two calls
            call = Call(function, values, named)
            name = function.__name__
        else:
            call = call_of(function, values, named)
            function = call.subject
            name = step_name(function)
        command = RunCommand(STEP, name, "", _caller(self))
        step_call = StepCall(self, function, values, named, step_options(retries, pause_s, timeout_s), limit)
        return self._execution.command(command, call, step_call)

    @overload  # type: ignore[override]
    def ask(self, target: Ref[T], message: Sendable[T, A], timeout_s: TimeSpan | None = None) -> Awaitable[A]: ...
    @overload
    def ask(self, target: Ref[Opaque], message: Message[A], timeout_s: TimeSpan | None = None) -> Awaitable[A]: ...
    def ask(self, target: Ref[Any], message: Message[A] | Any, timeout_s: TimeSpan | None = None) -> Awaitable[A]:
        """Send a message once the run's progress so far is committed, and return an awaitable for its answer.

        A durable actor, an entity or a workflow handles it exactly once, however long that takes. Any other actor
        handles it at most once.

        The messages of this run's `ask` and `tell` calls keep their order. If the target is a workflow or a durable
        actor and raises `Refused`, you get that exception with its attributes and its cause.

        Raises:
            Failure: The await raises the handler's `Refused`, or `ActorFailed`, `Unhandled`, `AskCycle` or
                `AskTimeout`. After `AskTimeout`, the message still takes effect. If the target is not durable and a
                crash interrupts the ask, the await raises `OutcomeUnknown`.
        """
        time_ns = NO_TIME if timeout_s is None else span_ns("timeout_s", timeout_s)
        call = call_of(message)
        message = call.subject
        command = RunCommand(ASK, type(message).__name__, _name_of("ask", target, message), _caller(self), time_ns)
        return self._execution.command(command, call, message=detached(message))

    def sleep(self, seconds: TimeSpan) -> Awaitable[None]:
        """Pause the run, even for months. The time counts from this call, including any time that the process is down.

        Args:
            seconds: Seconds, a `timedelta` or a `Duration` setting.
        """
        warn_if_discarded("sleep")
        return self._execution.command(RunCommand(SLEEP, "", "", _caller(self), span_ns("seconds", seconds)))

    @overload
    def receive(self, kind: type[M], timeout_s: TimeSpan | None = None) -> Awaitable[M]: ...
    @overload
    def receive(self, kind: Any, timeout_s: TimeSpan | None = None) -> Awaitable[Any]: ...
    def receive(self, kind: Any, timeout_s: TimeSpan | None = None) -> Awaitable[Any]:
        """Wait until this run gets a message of a given class, for example `await self.receive(Approve | Reject)`.

        Such a message is called a signal. Signals are queued, so this returns the oldest matching signal, even if it
        arrived before the call.

        zactor reads your `receive` calls to learn which signals the workflow accepts. If the argument `kind` is a
        variable, list its possible classes in your workflow class: `signals = (Approve, Reject)`.

        A signal may even arrive before its run has started. If the run never starts, the signal is erased after the
        time in the node's setting `retention`. The warning `signals_not_received` names the signals that were never
        received.

        Raises:
            TimeoutError: No signal arrived within `timeout_s`. The `await` raises this.
        """
        warn_if_discarded("receive")
        kinds = message_classes(kind)
        for each in kinds:
            if each not in self.__zactor_run_messages__.signals:
                name = getattr(each, "__name__", None) or repr(each)
                hint = f"give it a class of messages, and write `signals = ({name},)` in {type(self).__name__}"
                raise TypeError(f"{name} is not known as a signal of {type(self).__name__}: {hint}")
        time_ns = NO_TIME if timeout_s is None else span_ns("timeout_s", timeout_s)
        name = " | ".join(sorted(each.__name__ for each in kinds))  # stored, so `A | B` must equal `B | A`
        command = RunCommand(RECEIVE, name, "", _caller(self), time_ns)
        return self._execution.command(command, Call(kinds), wires={each.wire for each in kinds})

    async def gather(self, *awaitables: Awaitable[Any], return_exceptions: bool = False) -> list[Any]:
        """Wait for several steps, asks, sleeps, signals or coroutines, and return their results in argument order.

        If one of them raises an exception, `gather` cancels the others and raises that exception. See the method
        `first` for the effects of this cancellation.

        Args:
            return_exceptions: Wait for all of them, and return each exception in the place of its result.
        """
        return await awaiting.gather(self._execution, awaitables, return_exceptions)

    async def first(self, *awaitables: Awaitable[Any]) -> tuple[int, Any]:
        """Wait until one of several awaitables ends. Return its index and its result, or raise its exception.

            index, value = await self.first(self.receive(Approve), self.sleep(60))

        What happens to each of the other awaitables depends on its type:

        - A coroutine is cancelled: `Cancelled` is raised in it. `first` returns once the coroutine has cleaned up.
        - A `receive` call is suspended, and consumes no signal. Await it again to go on waiting for the signal.
        - A step's retries are suspended. Await the step again to resume them.
        """
        return await awaiting.first(self._execution, awaitables)

    # --- what does not wait
    @overload
    def tell(self, target: Ref[M], message: M) -> None: ...
    @overload
    def tell(self, target: Ref[T], message: Sendable[T, Any]) -> None: ...
    def tell(self, target: Ref[Any], message: Any) -> None:
        """Send a message once the run's progress so far is committed, without waiting for an answer.

        A durable actor gets the message exactly once, and any other actor at most once.
        """
        call = call_of(message)
        message = call.subject
        command = RunCommand(TELL, type(message).__name__, _name_of("tell", target, message), _caller(self))
        self._execution.command(command, call, message=detached(message), receiver=target)

    def publish(self, topic: Topic[M], message: M) -> None:
        """Send a message to a topic's subscribers, at most once, after the run's progress so far is committed."""
        call = call_of(message)
        message = call.subject
        command = RunCommand(PUBLISH, type(message).__name__, getattr(topic, "name", ""), _caller(self))
        self._execution.command(command, call, message=detached(message), receiver=topic)

    def patched(self, name: str) -> bool:
        """Return whether this run should take the new branch of code that you have changed.

        The result is False if the run has already passed this point with the old code, and True otherwise.

            if self.patched("fee"):
                await self.step(fee, order)

        Within a run, the same `name` always gives the same answer. Give each code change its own name. Do not remove or
        rename the call while runs from before the change exist, or they may take the wrong branch when they are
        replayed. zactor can detect a wrong branch only if the two branches make different calls, such as different
        steps.
        """
        return self._execution.patched(str(name), _caller(self))

    def continue_as_new(self, message: Message[Any]) -> NoReturn:
        """Start `run` again with this message and an empty history, so that a long workflow does not fill its history.

        The history is the stored log of the run's steps and other calls, and its size is limited.

        Queued messages (signals) stay available to `receive`. Callers keep waiting for the run's result. `zactor trace`
        shows the work before and after this call as one trace.

        Raises:
            TypeError: `run` does not take this class of message.
        """
        if type(message) not in self.__zactor_run_messages__.first:
            expected = " or ".join(each.__name__ for each in self.__zactor_run_messages__.first)
            raise TypeError(f"self.continue_as_new takes a {expected}, not a {type(message).__name__}")
        raise ContinueAsNew(stored_value(message, type(message).__name__))

    @property
    def history_length(self) -> int:
        """The number of entries in this run's stored history. The limit is 10,000.

        Each call such as `step`, `ask`, `sleep` or `receive` adds an entry, and so does each retry of a step.
        """
        return self._execution.length

    if typing.TYPE_CHECKING:

        @property
        def should_continue_as_new(self) -> bool:
            """Whether it is time to call `continue_as_new`, which restarts this run with an empty history.

            The history is the stored log of the run's steps and other calls. Its limits are 10,000 entries and 12 MiB.
            When it is full, the run is parked (suspended). This property becomes true when the history is half full, at
            5,000 entries or 6 MiB. Check it in each iteration of a long loop:

                if self.should_continue_as_new:
                    self.continue_as_new(Crawl(first_page=page))
            """

    else:
        should_continue_as_new = _ShouldContinue()

    @property
    def key(self) -> str:  # type: ignore[override]
        """The key of this workflow run, such as `17` in `checkouts:17`."""
        return self._execution.address.partition(":")[2]

    @property
    def ref(self) -> Ref[Any]:
        """The address of this run, such as `checkouts:17`."""
        return Ref(self._execution.address)

    def wall_ns(self) -> int:
        """Return the time at which this run started or last resumed from a wait, in nanoseconds since 1970.

        The value never decreases.
        """
        return self._execution.now_ns

    def now_ns(self) -> int:
        """Return the same as `wall_ns`. A run survives restarts, so it cannot use the monotonic clock of a process."""
        return self._execution.now_ns

    @property
    def rng(self) -> random.Random:
        """A `random.Random` that gives the same numbers in each replay."""
        return self._execution.rng

    def count(self, name: str, by: float = 1) -> None:
        """Increase this node's counter `name` by the amount `by`. Do nothing while the run is being replayed."""
        if not self._execution.is_silent:
            self._cell.measured().count(name, by)

    def observe(self, name: str, value: float) -> None:
        """Record `value` in this node's histogram `name`. Do nothing while the run is being replayed."""
        if not self._execution.is_silent:
            self._cell.measured().observe(name, value)

    if not typing.TYPE_CHECKING:
        log = _OwnLog()
        """The `Log` of this run. It writes nothing while the run is replayed from its history."""


for _name in _REFUSED:
    setattr(Workflow, _name, _Refusal(_name))


def _caller(workflow: Workflow) -> str:
    """Return the user's line that has called a method of `Workflow`, maybe through a library."""
    frame = _getframe(2)  # so a method of `Workflow` has to call this function directly
    path = frame.f_code.co_filename
    if file := file_of_user(path, frame.f_globals.get("__name__", ""), workflow.__module__):
        return f"{file}:{frame.f_lineno}"
    return workflow._execution.loop.place_of(frame) or f"{path.rpartition('/')[2]}:{frame.f_lineno}"


def _name_of(method: str, target: object, message: object) -> str:
    if not isinstance(target, Ref) or not isinstance(message, Message) or is_stream(message):
        found = f"a {type(target).__name__} and a {type(message).__name__}"
        raise TypeError(f"self.{method} takes a Ref and a Message, and got {found}")
    return target.name
