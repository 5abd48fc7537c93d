"""An `Attempt` tells the function of a step its idempotency key, and whether the function should give up.

Python cannot stop a thread, so a cancellation or a stop can only ask the function to end. The runner makes an `Attempt`
for each function with a parameter of this type, and only the runner changes the `Attempt`. `traits_of` finds that
parameter and the parameter `idempotency_key`; `with_attempt` fills in the former.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import functools
import inspect
import re
import threading
import time
import typing
from collections.abc import Awaitable, Callable, Iterator
from types import CodeType, FunctionType
from typing import Any, NamedTuple, TypeVar

from zactor.errors import ActorStopped, AskTimeout, Cancelled, ConnectionLost
from zactor.message import Message, Ref, detached, is_stream
from zactor.sim.calls.simulated_thread import simulated_thread
from zactor.stateful.feeds.emitter import Emitter, NoWait, replaced
from zactor.stateful.feeds.messages import stored_item
from zactor.units import TimeSpan, to_ns, to_seconds
from zactor.values.storing.stored import loads
from zactor.values.types.hints import signature_of

A = TypeVar("A")

KEY_PARAMETER = "idempotency_key"

STOPPED_S = 10.0
"""A thread waits so much longer than the timeout of its ask. Only a kernel that has stopped does not end the ask."""

BY_NAME = 1 << 30
"""The position of a keyword-only parameter."""

_ATTEMPT_TEXT = re.compile(r"(None \| |(typing\.)?Optional\[)?(zactor\.)?Attempt( \| None|])?")

_first_emit = threading.Lock()
"""Gives an attempt only one emitter, also if several threads of the step emit."""


class Attempt:
    """Gives a step's function information about its current attempt, such as whether it was cancelled.

    A step is a function call that you make with `self.step`. The first try and each retry are its attempts. To get this
    object, give the function a parameter of the type `Attempt`:

        def send_newsletter(addresses: list[str], attempt: Attempt) -> None:
            for address in addresses:
                attempt.check()
                send(address, idempotency_key=f"{attempt.key} {address}")

    This works in a `def` and in an `async def`. A test can call such a function with `Attempt()`.
    """

    __slots__ = (
        "_asker", "_emitted", "_emitter", "_event", "_inline_thread", "_is_cancelled", "_is_over", "_is_stopping",
        "_key", "_listeners", "_new_emitter", "_number",
    )  # fmt: skip

    def __init__(
        self, number: int = 1, key: str = "", *, is_cancelled: bool = False, is_stopping: bool = False
    ) -> None:
        self._number = number
        self._key = key
        self._is_cancelled = False
        self._is_stopping = False
        self._event = threading.Event()
        self._listeners: list[Callable[[], Any]] = []
        self._inline_thread = 0  # the runner's thread, in which a stage calls the function
        self._is_over = False
        self._new_emitter: Callable[[int], Emitter] | None = None  # set by a runner; most attempts never emit
        self._emitter: Emitter | None = None
        self._asker: Callable[[StepAsk], None] | None = None  # set by a runner
        self._emitted: list[Any] = []
        if is_cancelled or is_stopping:
            self._interrupt(is_cancelled=is_cancelled, is_stopping=is_stopping)

    @property
    def number(self) -> int:
        """The number of this attempt, counted from 1.

        If the node crashes or stops during an attempt, that attempt runs again with the same number.
        """
        return self._number

    @property
    def key(self) -> str:
        """The step's idempotency key: a string that is unique to this step, and the same in all its attempts.

        Pass it to a service that the step calls, so that the service can recognize a retry. The string has 32
        characters. It stays the same if you deploy new code or use `@renamed`.

        If you restore a backup (made with `zactor save`), the steps in the backup keep their idempotency keys. A
        workflow run then repeats the steps that it began after the backup. Such a step gets the same idempotency key as
        before if all of this is true:

        - The run had started before the backup.
        - The step has the same function and the same arguments, apart from arguments that are times.
        - The run has the same key as before. The run's key is the end of its address: `17` in `checkouts:17`.
        """
        return self._key

    @property
    def is_cancelled(self) -> bool:
        """Whether the result is no longer needed, because the step was cancelled or erased, or has timed out."""
        return self._is_cancelled

    @property
    def is_stopping(self) -> bool:
        """Whether the node is stopping, or the entity or workflow run of this step is moving to another replica.

        If so, the attempt must end within the node's `stop_timeout`.
        """
        return self._is_stopping

    def emit(self, item: object) -> Awaitable[None]:
        """Send an item, such as a progress report, to the clients that follow this step's workflow run or actor.

        An example is `attempt.emit(Token(text="Hel"))`. The item is added to the feed: a stored list of items, which
        clients read with `Client.follow`. Readers get the item as soon as it is safely stored.

        If this attempt fails, or a crash interrupts it, readers get a `Reset` notice. It tells them to discard the
        attempt's items. Cancelling the run causes no `Reset`. `zactor help feeds` has the details.

        If you emit faster than zactor can store the items, they queue up. In a plain `def`, this call waits once the
        queue has reached 1 MiB or 2,048 items. In an `async def`, write `await attempt.emit(item)` to wait likewise.

        `emit` does not check whether the step is still needed. It goes on working after the step was cancelled, or
        after `Workflow.first` has stopped waiting for the step. To end a cancelled step early, call `attempt.check()`
        in your loop.

        Raises:
            NotStorable: The item cannot be stored. An item larger than 900 KiB raises `TooLarge` instead.
            Cancelled: The call came too late: zactor has already ended this attempt, and may have started a retry. Do
                not catch the exception.
            Overloaded: The queue has grown to 128 MiB or 260,000 items, because an `async def` did not await its calls.
        """
        body = stored_item(item)
        if self._is_over:
            raise replaced()
        if self._new_emitter is None:
            self._emitted.append(loads(body))
            return NoWait()
        if self._emitter is None:
            with _first_emit:
                self._emitter = self._emitter or self._new_emitter(self._inline_thread)
        self._emitter.emit(body)
        return self._emitter

    @property
    def emitted(self) -> list[Any]:
        """The items that were passed to `emit`. Use this in a unit test that creates its own `Attempt()`.

        The items of a real step are not kept here. Read them with `Client.follow`.
        """
        return self._emitted

    def ask(
        self,
        node: str | Ref[Any],
        message: Message[A],
        timeout_s: TimeSpan = 5.0,
        *,
        idempotency_key: str | None = None,
    ) -> A:
        """Ask a node of the same topology, and block until it answers. In an `async def`, use `ask_async`.

            left = attempt.ask("stock:tea", Reserve(count=1), idempotency_key=attempt.key)

        `node` is the name of the target, or a link (a `Ref`) that was passed to the step's function. A step may
        run twice, so give each ask that changes something its own `idempotency_key`. If the target is a workflow run,
        send it `start_of(...)`, `GetStatus` or `CancelRun`.

        In a simulation, or in a test with virtual time, a step can wait for an answer only if zactor gives it a thread.
        zactor does that if it finds the name `ask` in the step's function, or in a function or class that the step's
        function names. So call `ask` from one of these places. The threads do not affect determinism: the same seed
        gives the same result.

        Raises:
            Failure: As `Actor.ask` does.
            OutcomeUnknown: The ask has an `idempotency_key`, and the step was first tried over a day ago. The key may
                have expired, so nothing is sent.
            Cancelled: The step's node is stopping, and the asked node cannot be reached. Do not catch the exception:
                the step runs again later.
            RuntimeError: The caller is an `async def`, or you have created this object yourself with `Attempt()`.
        """
        if (wait := simulated_thread.wait) is not None:
            ask = functools.partial(self.ask_async, node, message, timeout_s, idempotency_key=idempotency_key)
            return typing.cast("A", wait(ask))
        if threading.get_ident() == self._inline_thread:
            fix = "in an `async def`, write `await attempt.ask_async(...)`"
            in_stage = (
                "in virtual time, call it from the step's function, or from a function that the step calls by name"
            )
            raise RuntimeError(
                "attempt.ask cannot wait here, because this step is not running in a thread of its own; "
                f"{fix}; {in_stage}"
            )
        answer: concurrent.futures.Future[A] = concurrent.futures.Future()
        self._begin_ask(node, message, timeout_s, idempotency_key, functools.partial(_settle, answer))
        patience_s = min(to_seconds(timeout_s) + STOPPED_S, threading.TIMEOUT_MAX)
        with self._giving_up_in_a_stop():
            if not concurrent.futures.wait((answer,), patience_s).done:
                raise AskTimeout(f"{type(message).__name__}: no answer, because the step's process has stopped")
            return answer.result()

    async def ask_async(
        self,
        node: str | Ref[Any],
        message: Message[A],
        timeout_s: TimeSpan = 5.0,
        *,
        idempotency_key: str | None = None,
    ) -> A:
        """Ask a node from an `async def`. The arguments are those of `ask`."""
        import asyncio  # only now: most steps never ask

        loop = asyncio.get_running_loop()
        answer: asyncio.Future[A] = loop.create_future()

        def settle(value: Any, error: BaseException | None) -> None:
            with contextlib.suppress(RuntimeError):  # the loop has ended
                loop.call_soon_threadsafe(_settle, answer, value, error)

        self._begin_ask(node, message, timeout_s, idempotency_key, settle)
        with self._giving_up_in_a_stop():
            return await answer

    @contextlib.contextmanager
    def _giving_up_in_a_stop(self) -> Iterator[None]:
        """Keep a stop from failing the step: `down` may stop the asked node first, and would then park the run."""
        try:
            yield
        except (ActorStopped, AskTimeout, ConnectionLost) as error:
            if self._is_stopping:
                raise Cancelled("the step's node is stopping") from error
            raise

    def _begin_ask(
        self, node: str | Ref[Any], message: Message[Any], timeout_s: TimeSpan, key: str | None, settle: Any
    ) -> None:
        if not isinstance(node, str | Ref) or not isinstance(message, Message) or is_stream(message):
            found = f"a {type(node).__name__} and a {type(message).__name__}"
            raise TypeError(f"attempt.ask takes a target (a name or a Ref) and a Message, but got {found}")
        if self._asker is None:
            raise RuntimeError(
                "this Attempt cannot ask nodes, because it was created by hand with Attempt(); "
                "run the step with self.step, or mock the Attempt"
            )
        target: Ref[Any] = Ref(node if isinstance(node, str) else node.name)
        self._asker(StepAsk(target, detached(message), to_ns(timeout_s), key, settle))

    def check(self) -> None:
        """Raise `Cancelled` if the step is cancelled or the node is stopping.

        An attempt that ends with this exception does not count against the step's `retries`. If the node was stopping,
        the step runs again later.

        Raises:
            Cancelled: `is_cancelled` or `is_stopping` is true. Do not catch the exception.
        """
        if self._event.is_set():
            raise Cancelled("the step was cancelled" if self._is_cancelled else "the step's node is stopping")

    def wait(self, timeout_s: TimeSpan) -> bool:
        """Sleep for `timeout_s`, but wake early if the step is cancelled or the node is stopping.

        Return True in those two cases, and False otherwise. This call blocks the thread.
        """
        if threading.get_ident() == self._inline_thread or simulated_thread.wait is not None:
            time.sleep(to_seconds(timeout_s))  # nothing can happen meanwhile; a simulation counts the time
            return self._event.is_set()
        return self._event.wait(to_seconds(timeout_s))

    async def interrupted(self) -> None:
        """Wait in an `async def` until the step is cancelled or the node stops."""
        import asyncio  # only now: most steps never wait here

        event = asyncio.Event()
        listener = functools.partial(asyncio.get_running_loop().call_soon_threadsafe, event.set)
        self._listeners.append(listener)
        try:
            if not self._event.is_set():
                await event.wait()
        finally:
            self._listeners.remove(listener)

    def _end(self) -> None:
        """Refuse all further items."""
        self._is_over = True
        if self._emitter is not None:
            self._emitter.close()

    def _interrupt(self, *, is_cancelled: bool = False, is_stopping: bool = False) -> None:
        self._is_cancelled |= is_cancelled
        self._is_stopping |= is_stopping
        self._event.set()
        for listener in list(self._listeners):
            with contextlib.suppress(RuntimeError):  # the listener's loop has ended
                listener()

    def __repr__(self) -> str:
        return f"Attempt({self._number}, {self._key!r})"


class StepAsk(NamedTuple):
    """One ask of a step. `settle` gets the answer and the error, in the kernel's thread."""

    target: Ref[Any]
    message: Message[Any]
    timeout_ns: int
    idempotency_key: str | None
    settle: Callable[[Any, BaseException | None], None]


def _settle(answer: Any, value: object, error: BaseException | None) -> None:
    if answer.done():  # the step was cancelled
        return
    if error is None:
        answer.set_result(value)
    else:
        answer.set_exception(error)


class FunctionTraits(NamedTuple):
    """The facts by which a runner calls a function. A position counts from 0, and is None without that parameter."""

    is_async: bool
    key_position: int | None = None
    attempt_position: int | None = None
    attempt_name: str = ""


_known_traits: dict[CodeType, FunctionTraits] = {}


def traits_of(function: Callable[..., object]) -> FunctionTraits:
    """Return whether a function is async, and the positions of the idempotency key and of the `Attempt`."""
    is_plain = function.__class__ is FunctionType and not function.__dict__  # else this may be a wrapper
    if is_plain and function.__code__ in _known_traits:
        return _known_traits[function.__code__]
    own = inspect.unwrap(function)
    traits = FunctionTraits(any(map(inspect.iscoroutinefunction, (function, own, type(function).__call__))))
    with contextlib.suppress(ValueError, TypeError):  # some built-in functions have no signature
        for index, each in enumerate(signature_of(function).parameters.values()):
            position = BY_NAME if each.kind is each.KEYWORD_ONLY else index
            if each.name in getattr(function, "keywords", ()) or each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
                continue
            if _is_attempt(each.annotation, own):
                traits = traits._replace(attempt_position=position, attempt_name=each.name)
            elif each.name == KEY_PARAMETER and each.kind is not each.POSITIONAL_ONLY:
                traits = traits._replace(key_position=position)
    if is_plain:
        _known_traits[function.__code__] = traits
    return traits


def _is_attempt(annotation: object, function: Callable[..., object]) -> bool:
    if not isinstance(annotation, str):
        return annotation is Attempt or set(typing.get_args(annotation)) == {Attempt, type(None)}
    if "Attempt" not in annotation:
        return False
    while isinstance(function, functools.partial):
        function = inspect.unwrap(function.func)
    names = getattr(function, "__globals__", None) or getattr(type(function).__call__, "__globals__", {})
    try:
        return _is_attempt(eval(annotation, names), function)  # noqa: S307 - as `type_hints` does
    except (NameError, AttributeError):  # `Attempt` is imported only for the type checker
        return _ATTEMPT_TEXT.fullmatch(annotation) is not None
    except Exception:
        return False


def with_attempt(
    traits: FunctionTraits, values: tuple[object, ...], named: dict[str, object], attempt: Attempt
) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Return the arguments of a call with the `Attempt`, at whatever position that parameter stands."""
    position = traits.attempt_position
    assert position is not None, "the function takes an Attempt"
    attempt._inline_thread = threading.get_ident()
    if position <= len(values) and traits.attempt_name not in named:
        return (*values[:position], attempt, *values[position:]), named
    return values, {traits.attempt_name: attempt} | named
