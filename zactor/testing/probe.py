"""`Probe` is an actor that a test controls: it sends on request, and shows the test the messages that it gets."""

from __future__ import annotations

import functools
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, Self, TypeVar, cast

import msgspec

from zactor.actor import Actor, Down, Up, on
from zactor.context import Later
from zactor.debug.display.shown import unpacked
from zactor.errors import Failure
from zactor.kernel.addresses import parse_address
from zactor.kernel.caller import Caller
from zactor.kernel.cell import Cell, Wait
from zactor.kernel.formats.wire import split
from zactor.kernel.streaming.stream_reader import StreamInflow, StreamItems
from zactor.message import BUILT_IN, Envelope, Message, Opaque, Stream, name_of_ref, no_message
from zactor.seams import Seam
from zactor.testing.story import shown
from zactor.units import TimeSpan, to_ns
from zactor.values.wire.codec import encoded

if TYPE_CHECKING:
    from zactor import IdempotencyKey
    from zactor.testing.stage import Stage

A = TypeVar("A")
P = ParamSpec("P")
M = TypeVar("M", bound=Message[Any])

WITHIN_S = 3.0
"""Seconds that a probe waits for a message. An ask waits longer, so the probe can still answer."""

QUIET_S = 1.0
"""Seconds that `expect_nothing` waits."""


def also_named(**names: str) -> Callable[[Callable[P, A]], Callable[P, A]]:
    """Let a method take arguments under further names: with `target="node"`, `target=` means `node=`.

    So the methods of a stage also take the keywords of the clients' methods.
    """

    def decorate(method: Callable[P, A]) -> Callable[P, A]:
        @functools.wraps(method)
        def call(*values: P.args, **named: P.kwargs) -> A:
            __tracebackhide__ = True
            for other, name in names.items():
                if other in named and name not in named:
                    named[name] = named.pop(other)
            return method(*values, **named)

        call.__dict__["other_names"] = names
        return call

    return decorate


class ProbeAsks(Protocol):
    """The numbered asks of one probe to durable actors. `cell` is the probe's cell."""

    def in_session(self, cell: Cell, node: str, message: Message[Any], timeout_ns: int) -> Wait:
        """Ask a durable node that has one process, and repeat the ask as a client does."""

    def with_key(
        self, cell: Cell, node: str, message: Message[Any], timeout_ns: int, key: str | IdempotencyKey, stage: Stage
    ) -> Wait | None:
        """Ask with an idempotency key. Return None if the node is plain and the ask needs no key."""


PROBE_ASKS: Seam[Callable[[], ProbeAsks]] = Seam("probe_asks")


class Received(msgspec.Struct):
    """A message that a probe got."""

    message: Message[Any]
    sender: str | None = None
    later: Later[Any] | None = None


class Listener(Actor):
    """The actor behind a probe. It queues each message undecoded, with a `Later` by which the test can answer."""

    def __init__(self) -> None:
        self.received: deque[Received] = deque()
        self.on_notice: Callable[[Down | Up], None] = lambda notice: self.received.append(Received(notice))

    @on
    def take(self, message: Opaque, envelope: Envelope) -> Later[Opaque]:
        later = self.later()
        self.received.append(Received(message, envelope.sender.name if envelope.sender else None, later))
        return later

    @on
    def notice(self, message: Down | Up) -> None:
        self.on_notice(message)


class Answer(Generic[A]):
    """A future for the answer to a request. `start_ask` returns it, and `result()` waits for the answer."""

    def __init__(self, stage: Stage, wait: Wait) -> None:
        self._stage = stage
        self._wait = wait
        wait.notify = wait.notify or (lambda _wait: None)

    @property
    def done(self) -> bool:
        """Whether the request has been answered or has failed."""
        return self._wait.done

    def result(self) -> A:
        """Advance virtual time until the answer arrives, and return it. If the request fails, raise its `Failure`."""
        __tracebackhide__ = True
        self._stage.until(lambda: self._wait.done, within=None, what="the answer")
        if self._wait.error is not None:
            self._stage._note_error(self._wait.error)
            raise self._wait.error
        value: A = self._wait.value
        return value


class StageStream(StreamItems[A]):
    """An iterator over the items of `Stage.stream`. Time passes while the test waits for the next item.

    To cancel the handler that produces the items, call `close` or leave the `with` block. The cancellation takes effect
    when the test next advances virtual time.
    """

    def __init__(self, stage: Stage, inflow: StreamInflow) -> None:
        super().__init__(inflow)
        self._stage = stage

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> A:
        __tracebackhide__ = True
        try:
            while (has_items := self._fill()) is None:
                self._stage.until(self._inflow.has_news, within=None, what="the next item")
        except Failure as error:
            self._stage._note_error(error)
            raise
        if not has_items:
            raise StopIteration
        item: A = self._unread.popleft()
        return item

    def close(self) -> None:
        """Stop reading, and cancel the handler that produces the items."""
        self._inflow.close(self._closed())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()


class Probe:
    """An actor that the test controls (a test double).

    Use `expect` to read the messages that the probe receives, and `reply` to answer them. Use `tell` and `ask` to send
    messages from the probe.
    """

    def __init__(self, stage: Stage, name: str, cell: Callable[[], Cell]) -> None:
        self.name = name
        self._stage = stage
        self._cell = cell
        self._last: Received | None = None
        self._asks: ProbeAsks | None = None  # made at the first numbered ask

    def __repr__(self) -> str:
        return f"Probe({self.name!r})"

    # --- receiving
    def expect(self, kind: Callable[..., M], within: TimeSpan = WITHIN_S) -> M:
        """Remove and return the probe's next message. If none has arrived yet, advance virtual time until one does.

        Raises `AssertionError` if the message is not of class `kind`, or if no message arrives in `within` seconds.
        """
        __tracebackhide__ = True
        kind = cast("type[M]", kind)  # a type checker takes the message class of a `@method` for a function
        received = self._received()
        self._stage.until(lambda: bool(received), within, f"{self.name!r} expected a {kind.__name__}")
        self._last = received.popleft()
        message = self._last.message
        if isinstance(message, Opaque) and message.name == kind.wire:
            return unpacked(message, kind)  # type: ignore[no-any-return]
        if isinstance(message, kind):
            return message
        raise AssertionError(f"{self.name!r} expected a {kind.__name__}, but got {shown(message)}")

    def expect_nothing(self, within: TimeSpan = QUIET_S) -> None:
        """Assert that the probe receives no message during the next `within` seconds of virtual time.

        Raises `AssertionError` if a message arrives, or if an unread message is already waiting.
        """
        __tracebackhide__ = True
        received = self._received()
        self._stage.run(within, until=lambda: bool(received))
        if received:
            raise AssertionError(f"{self.name!r} expected nothing, but got {shown(received[0].message)}")

    @property
    def sender(self) -> str | None:
        """The name of the actor that sent the last message returned by `expect`, or None if there is no sender."""
        return self._expected().sender

    def reply(self, value: Any) -> None:
        """Send `value` as the answer to the last message returned by `expect`."""
        body, blobs = split(value)
        self._later().reply(Opaque(name="", body=msgspec.Raw(encoded(body)), blobs=blobs))

    def fail(self, error: Failure) -> None:
        """Answer the last message returned by `expect` with a failure. The sender's `ask` then raises `error`."""
        self._later().fail(error)

    def _expected(self) -> Received:
        if self._last is None:
            raise AssertionError(
                f"the probe {self.name!r} has no current message: call expect(...) to receive a message before you "
                "answer it or read its sender"
            )
        return self._last

    def _later(self) -> Later[Any]:
        later = self._expected().later
        if later is None:
            raise AssertionError(
                f"{shown(self._expected().message)} is a notice (a one-way message), so it cannot be answered"
            )
        return later

    def _received(self) -> deque[Received]:
        self._stage.begin()
        actor = self._cell().actor
        assert isinstance(actor, Listener)
        return actor.received

    # --- sending
    def tell(self, target: Any, message: Message[Any]) -> None:
        """Send a message to an actor. Raises `Overloaded` if the actor's mailbox is full."""
        _check_message(message)
        cell = self._acting()
        cell.kernel.tell(cell, Caller(cell).ref(name_of(target)), message)

    @also_named(target="node")
    def start_ask(
        self,
        node: Any,
        message: Message[A],
        timeout_s: TimeSpan = 5.0,
        *,
        retry: bool = False,
        idempotency_key: str | IdempotencyKey | None = None,
    ) -> Answer[A]:
        """Send a request to an actor, and return an `Answer` without waiting.

        The request is delivered when the test next advances virtual time, for example with `Answer.result`.

        The argument `retry` works as in `Actor.ask`.

        If you created this probe with `Stage.client`, requests to durable nodes are retried automatically, as with a
        real `Client`. The node recognizes the retries, so the request takes effect only once. The failure
        `OutcomeUnknown` means that the request may or may not have taken effect.
        """
        _check_message(message)
        stage = self._stage
        cell = self._acting()
        name = name_of(node)
        timeout_ns = to_ns(timeout_s)
        is_sharded = stage.is_sharded(name)
        if is_sharded:
            parse_address(name)  # a wrong key raises `UserError`, as for a client
        if idempotency_key is not None:
            wait = self._numbered_asks().with_key(cell, name, message, timeout_ns, idempotency_key, stage)
            if wait is not None:
                return Answer(stage, wait)
        caller = Caller(cell)
        if not is_sharded:  # else the router repeats the ask
            is_client = self.name[:1] == "@"
            if is_client and stage.is_durable(name) and not message.wire.startswith(BUILT_IN):
                return Answer(stage, self._numbered_asks().in_session(cell, name, message, timeout_ns))
            if retry:
                return Answer(stage, caller.ask_again(caller.ref(name), message, timeout_ns))
        return Answer(stage, cell.kernel.ask(cell, caller.ref(name), message, timeout_ns))

    def _numbered_asks(self) -> ProbeAsks:
        if self._asks is None:
            self._asks = PROBE_ASKS.get("An ask with an idempotency key, or to a durable node,")()
        return self._asks

    @also_named(target="node")
    def ask(
        self,
        node: Any,
        message: Message[A],
        timeout_s: TimeSpan = 5.0,
        *,
        retry: bool = False,
        idempotency_key: str | IdempotencyKey | None = None,
    ) -> A:
        """Ask an actor, and advance virtual time until the answer arrives. Raises the same errors as `Actor.ask`."""
        __tracebackhide__ = True
        return self.start_ask(node, message, timeout_s, retry=retry, idempotency_key=idempotency_key).result()

    @also_named(target="node")
    def stream(self, node: Any, message: Stream[A], timeout_s: TimeSpan = 60.0) -> StageStream[A]:
        """Ask an actor for a stream, and return an iterator over its items.

        Raises the same errors as `Actor.stream`.
        """
        caller = Caller(self._acting())
        return StageStream(self._stage, caller.stream(caller.ref(name_of(node)), message, to_ns(timeout_s)))

    def watch(self, target: Any) -> None:
        """Notify this probe when `target` goes down or is up again.

        Read the notifications with `expect(Down)` and `expect(Up)`.
        """
        Caller(self._acting()).watch(name_of(target))

    def _acting(self) -> Cell:
        self._stage.begin()
        return self._cell()


def _check_message(message: object) -> None:
    if not isinstance(message, Message):
        raise no_message(message)


def name_of(target: Any) -> str:
    """Return the actor's name for a name, a ref or a probe."""
    return target if isinstance(target, str) else name_of_ref(target)
