"""`Client` talks to a running topology from plain code. `AsyncClient` does so from asyncio, with the same promises.

- A client binds no address. Answers come back by the connections that the client has opened.
- A client follows the launcher's address book, so it outlives restarts of processes. Unless it was given the folder of
  one run, it also outlives `down` and `up`.
- When the topology stops, open asks fail at once, and so do new asks while nothing runs. Only asks of durable nodes
  wait for the next run, until their timeouts.
- An ask to a process that is being restarted waits, and fails when the process is back: the next incarnation never sees
  mail for the last. Ask again then.

`Client` runs an `AsyncClient` (`aio.py`) on a loop in a thread of its own (`client_thread.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Generic, Literal, NamedTuple, Self, TypeVar, overload

from zactor.actor import Down, Up
from zactor.clients.aio import DELIVER_S, MissingTell, check_usable, noted_on
from zactor.clients.aio import NOTICES_MAX as NOTICES_MAX
from zactor.clients.aio import AsyncClient as AsyncClient
from zactor.clients.aio import AsyncWatch as AsyncWatch
from zactor.clients.aio import ClientClosed as ClientClosed
from zactor.clients.awaitables import RunInLoop
from zactor.clients.blocking_map import blocking_map
from zactor.clients.client_thread import ClientThread, check_may_wait
from zactor.clients.mapping import ClientTransport
from zactor.clients.platform_calls import QueryParameters
from zactor.clients.run_calls import RunCalls
from zactor.clients.streams import AsyncStream, BlockingStream
from zactor.clients.subscriptions import AsyncSubscription as AsyncSubscription
from zactor.errors import ActorFailed
from zactor.kernel.asking.mapping import MapOptions, TaskWindow
from zactor.live.home.folders import Home
from zactor.live.world import Book
from zactor.message import Message, Opaque, Ref, Sendable, Stream
from zactor.system.threads import is_under_gevent
from zactor.units import TimeSpan, to_seconds

if TYPE_CHECKING:
    from zactor import Erasure, IdempotencyKey, QueryResult

A = TypeVar("A")
T = TypeVar("T")
M = TypeVar("M", bound=Message[Any])

SUBSCRIBE_S = 5.0
"""Seconds that `subscribe` waits for its publishers. A publisher that is away for longer is told when it is back."""

BATCH_MAX = 128
"""Published messages that pass from the client's thread to the program's at a time."""


class _Place(NamedTuple):
    """A process, before or after gevent has patched it. A `ClientThread` serves only one such place."""

    pid: int
    is_under_gevent: bool


class Client(RunCalls):
    """Talks to a running topology from synchronous code. It has the methods of `AsyncClient`, but they block.

        with Client("quickstart") as client:
            print(client.ask("greeter", Greet(name="world")))

    Several threads, or greenlets of gevent, may use one client at once. A Ctrl-C during a call cancels the call. A
    client runs a background thread, so call `close` when you are done, or use `with`.

    After a fork, the client reconnects automatically in the child process, so a web application may create a client at
    module level. Streams, watches and `AsyncClient` objects do not survive a fork: using them in the child raises
    RuntimeError.

    A client reconnects after `zactor down` and `zactor up`. Each start of a topology has its own folder,
    `.zactor/NAME/runs/RUN`. If you pass such a folder as `topology`, the client does not reconnect.

    When the topology stops, the methods behave as follows:

    - For a node that is not durable, `ask`, `stream` and `map` raise `ConnectionLost`, or `ActorStopped` if the node
      stopped first.
    - An `ask` to a durable node raises `OutcomeUnknown` if the node may already have received the message. Otherwise it
      waits for the next `up`, or until it times out. The workflow methods `start` and `cancel` behave the same way.
    - `result`, which waits for a workflow, raises `ConnectionLost`. The workflow continues after `up`, so call `result`
      again.
    - `send` raises `ConnectionLost`. `flush` and `close` raise `OutcomeUnknown` if messages to entities are still
      unconfirmed; the error says how many.
    - `watch` and `subscribe` go on after the next `up`.

    A client that connects from another computer, with a key file, does not notice that the topology has stopped: to
    that client, it looks like a broken network. So its calls keep waiting, until they time out or the topology answers
    again.

    Args:
        topology: The name of a running topology, its file, or a key file. You can omit it if only one topology is
            running.
        may_block: Allow blocking calls in a thread that runs an asyncio loop. This is for libraries whose callers
            expect synchronous calls.
        lazy: If True, delay connecting until the first call. Calls raise `NotRunning` until the topology runs.

    Raises:
        NotRunning: The topology does not run.
        RuntimeError: This thread runs an asyncio loop, as in a notebook, and a call would block it. Use `AsyncClient`.
    """

    if not TYPE_CHECKING:  # a type checker must report the call
        tell = MissingTell()

    def __init__(
        self, topology: str | os.PathLike[str] | Home | None = None, *, may_block: bool = False, lazy: bool = False
    ) -> None:
        self._topology = topology
        self._may_block = may_block
        self._closed = False
        # The thread of a parent stays here after a fork: freeing its loop would disturb the parent's sockets.
        self._threads: dict[_Place, ClientThread] = {}
        if not lazy:
            try:
                self._connected()
            except BaseException:
                self.close()
                raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object = None, error: BaseException | None = None, _place: object = None) -> None:
        with noted_on(error):
            self.close()

    def close(self) -> None:
        """Send any queued messages, and disconnect. Threads that are waiting for an answer get `ActorStopped`.

        If you have sent messages to entities, this waits up to 10 seconds for the entities to commit them (to store
        their effects on disk). If that time runs out, it closes the client anyway, and raises `OutcomeUnknown`.
        """
        self._closed = True
        for place, thread in list(self._threads.items()):
            if place.pid == os.getpid():
                thread.close()

    def flush(self, timeout_s: TimeSpan = DELIVER_S) -> None:
        """Wait until all messages that `send` has sent to entities are committed.

        See `AsyncClient.flush` for errors.
        """
        self._wait(lambda: self._client.flush(timeout_s))

    @overload
    def ask(
        self,
        node: str | Ref[Opaque],
        message: Message[A],
        timeout_s: TimeSpan = 5.0,
        *,
        retry: bool = False,
        idempotency_key: str | IdempotencyKey | None = None,
    ) -> A: ...
    @overload
    def ask(
        self,
        node: Ref[T],
        message: Sendable[T, A],
        timeout_s: TimeSpan = 5.0,
        *,
        retry: bool = False,
        idempotency_key: str | IdempotencyKey | None = None,
    ) -> A: ...
    def ask(
        self,
        node: str | Ref[Any],
        message: Message[A] | Any,
        timeout_s: TimeSpan = 5.0,
        *,
        retry: bool = False,
        idempotency_key: str | IdempotencyKey | None = None,
    ) -> A:
        """Ask a node, and wait for its answer: `client.ask("greeter", Greet(name="world"))`.

        Args:
            node: The name of a node, such as `store/0`; an entity, such as `carts:ada`; or a ref.
            message: The message. Its class says what type the answer has.
            timeout_s: How long to wait for the answer.
            retry: Ask again within `timeout_s` while the node restarts or moves. The message must be `idempotent`.
            idempotency_key: If you repeat an ask with the same key within 24 hours, a durable node returns the first
                answer again.

        Raises:
            UserError: The topology has no such node, or the entity's key is missing or invalid.
            Refused: The handler has refused the message. You get the subclass `Forbidden` if the client's key file does
                not permit the request.
            ActorFailed: The handler has raised an exception. Python shows its traceback as the cause.
            AskTimeout: No answer came in time. The node may have handled the message.
            ConnectionLost: The node's process has ended. The node may have handled the message, unless the error's
                `sent` attribute is False.
            OutcomeUnknown: A durable node did not answer in time. The message may or may not take effect, but never
                twice.
            Overloaded: The node's mailbox is full.
            ActorStopped: The node is stopped.
            Unhandled: The node has no handler for the message, or cannot read it.
        """

        async def ask() -> A:
            return await self._client.ask(node, message, timeout_s, retry=retry, idempotency_key=idempotency_key)

        try:
            return self._wait(ask)
        except ActorFailed as failure:
            failure.__traceback__ = None  # so that it ends at the caller's line
            raise

    def stream(self, node: str | Ref[Any], message: Stream[A], timeout_s: TimeSpan = 60.0) -> BlockingStream[A]:
        """Ask a node for a stream, and return its items.

        Each item arrives once and in order, until the stream ends or fails.

            with client.stream("model", Generate(prompt="Hi")) as tokens:
                for token in tokens:
                    print(token)

        Leaving the block or the loop cancels the handler. Arguments and errors are those of `AsyncClient.stream`.
        """

        async def stream() -> AsyncStream[A]:
            return self._client.stream(node, message, timeout_s)

        return BlockingStream(self._wait, self._wait(stream))

    @overload
    def map(
        self,
        node: str | Ref[Any],
        messages: Iterable[Message[A]],
        *,
        window: int = 256,
        ordered: Literal[True] = True,
        return_exceptions: Literal[False] = False,
        retries: int = 2,
        timeout_s: TimeSpan = 3600.0,
        input_in_thread: bool | None = None,
    ) -> Iterator[A]: ...
    @overload
    def map(
        self,
        node: str | Ref[Any],
        messages: Iterable[Message[A]],
        *,
        window: int = 256,
        ordered: bool = True,
        return_exceptions: bool = False,
        retries: int = 2,
        timeout_s: TimeSpan = 3600.0,
        input_in_thread: bool | None = None,
    ) -> Iterator[Any]: ...
    def map(
        self,
        node: str | Ref[Any],
        messages: Iterable[Message[A]],
        *,
        window: int = 256,
        ordered: bool = True,
        retries: int = 2,
        return_exceptions: bool = False,
        timeout_s: TimeSpan = 3600.0,
        input_in_thread: bool | None = None,
    ) -> Iterator[Any]:
        """Send many requests to a node, and yield the answers: `for answer in client.map("pool", tasks)`.

        Leaving the loop cancels the remaining requests. With `return_exceptions=True`, a request that cannot be sent
        yields an `Unhandled` error in place of its answer. See `AsyncClient.map` for the arguments that are not
        described here.

        Some iterables block while they produce the next request, and others work only in the thread that created them.
        So zactor has two ways to read `messages`:

        - In your own thread. zactor first yields the answers that are ready, and then reads the next request. While
          that read blocks, you get no answers.
        - In a separate thread, which keeps reading requests while the body of your loop runs.

        You can choose with `input_in_thread`. By default, zactor guesses by inspecting the objects that `messages`
        refers to, such as the variables of a generator:

        - Your thread is used if `messages` refers to a database cursor or connection, a `threading.local`, Django,
          SQLAlchemy, PyTorch or asyncio.
        - Otherwise, a separate thread is used if `messages` refers to something that may block. This means a queue,
          pipe, socket, event, future or subprocess; an HTTP, Redis or Kafka client; a subscription, a stream or another
          `map`; or a method such as `sleep`, `wait`, `poll` or `acquire`.
        - In all other cases, your thread is used.

        The guess can miss a deeply nested object, so pass `input_in_thread` if the choice matters to you.
        `AsyncClient.map` makes the same guess for a synchronous iterable.

        Args:
            messages: An iterable of requests, which may block. Each request is sent as soon as it has been read.
            input_in_thread: If True, a separate thread reads `messages`, so you get answers even while the iterable
                blocks. If False, your thread reads it, which a database cursor may require. If None, zactor chooses as
                described above.
        """
        options = MapOptions(window, ordered, retries, return_exceptions, timeout_s).checked()

        async def begin() -> TaskWindow:
            return TaskWindow(ClientTransport(self._client, self._client._name(node)), options)

        return blocking_map(self._wait, self._connected().loop, self._wait(begin), iter(messages), input_in_thread)

    @overload
    def send(self, node: str | Ref[M], message: M, timeout_s: TimeSpan = 5.0) -> None: ...
    @overload
    def send(self, node: Ref[T], message: Sendable[T, Any], timeout_s: TimeSpan = 5.0) -> None: ...
    def send(self, node: str | Ref[Any], message: Any, timeout_s: TimeSpan = 5.0) -> None:
        """Send a message to a node, without waiting for the node to handle it.

        If the message is still queued when you close the client, `close` sends it first.

        Args:
            timeout_s: How long to wait while the node's mailbox or the connection is full.

        Raises:
            UserError: The topology has no such node.
            Forbidden: The client's key does not allow the message.
            Overloaded: The mailbox or the connection stayed full.
            ConnectionLost: The node's process is gone.
        """

        async def send() -> None:
            await self._client.send(node, message, timeout_s)

        thread = self._connected()
        if not thread.has_sent:
            thread.note_first_send()
        thread.wait(send)

    def run(self, work: Callable[[AsyncClient], Coroutine[Any, Any, A]]) -> A:
        """Run `work(async_client)` in the client's event loop, and return the result.

        This lets synchronous code use a library that needs an `AsyncClient`.
        """

        async def run() -> A:
            return await work(self._client)

        return self._wait(run)

    def watch(self, node: str | Ref[Any], timeout_s: TimeSpan | None = None) -> Watch:
        """Report when a node goes `Down` and is `Up` again: `for notice in client.watch("store/1", timeout_s=60)`.

        A node that is already down is reported at once. The iteration ends if no notice arrives within `timeout_s`. To
        continue watching, iterate over the same object again.

        Raises UserError for an unknown node, and `Forbidden` if the client's key lacks the access right `watch`.
        """

        async def watch() -> AsyncWatch:
            return self._client.watch(node)

        return Watch(self._wait, self._wait(watch), timeout_s)

    def subscribe(self, node: str, kind: type[M], key: str = "*", timeout_s: TimeSpan | None = None) -> Subscription[M]:
        """Receive the messages that a node publishes: `for reading in client.subscribe("sensor", Reading)`.

        Args:
            node: The publishing node. You receive messages from all its replicas, including replicas that are added
                later. The subscription survives restarts of the node.
            kind: The class of the messages.
            key: Receive only the messages whose `key` field matches this pattern, such as `room.*`.
            timeout_s: The loop ends when no message has come for this long. You can then loop again to continue.

        Raises:
            UserError: There is no such node, or it does not publish these messages.
            Forbidden: The client's key lacks the access right `watch`.
        """

        async def subscribe() -> AsyncSubscription[M]:
            subscription = self._client.subscribe(node, kind, key)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SUBSCRIBE_S):
                    await subscription.ready()
            return subscription

        return Subscription(self._wait, self._wait(subscribe), timeout_s)

    def follow(
        self, feed: str | Ref[Any], *, after: int | None = None, timeout_s: TimeSpan | None = None
    ) -> Iterator[tuple[int, Any]]:
        """Read the items that a workflow run, an entity or a durable actor has emitted (its feed).

        An actor adds items to its feed with `emit`, for example to report progress. Each item comes with an offset,
        which is its position in the feed: `for offset, item in client.follow("chats:17")`.

        You get each committed item once and in order, even if the actor is killed or moves. If your program cannot
        import an item's class, you get the item as a dict. Two markers can appear among the items:

        - `Reset` means that a workflow step has started over. Discard the items of its earlier attempt.
        - `Missed` tells you that some items were dropped before you read them.

        For a workflow run, the iteration ends when the run is done. For an entity or an actor, it never ends. If the
        entity does not exist yet, the iterator waits for it.

        Args:
            after: The offset of the last item that you have already read. Offsets increase, but are not consecutive.
                With None or 0, reading starts at the oldest item that is still stored. The difference is that with 0,
                you first get a `Missed` marker if older items were dropped.
            timeout_s: The longest wait for the next item. None waits without a limit, even while the node cannot be
                reached.

        Raises:
            Refused: The workflow run has not succeeded. You first get all its items, and then the error that
                `Client.result` would raise. If the entity was erased, or the run was replaced by a new one, you get the
                subclass `NoSuchEntity`.
            WrongOffset: `after` is not an offset of this feed, or the feed was restored from a backup that lacks items
                which you have already read.
            AskTimeout: No item came within `timeout_s`.
            ConnectionLost: The topology was stopped. When it runs again, call `follow` with your last offset as
                `after`.
            Forbidden: The client's key lacks the access right `watch`.
            UserError: The address has no feed, or `after` is not an integer of at least 0.
        """
        return self._client._platform("A feed").follow_blocking(feed, after, timeout_s, self._wait)

    def keys(self, node: str, *, prefix: str = "", after: str = "", timeout_s: TimeSpan = 30.0) -> Iterator[str]:
        """Return the keys of the stored entities of a node, sorted: `for key in client.keys("carts", prefix="a")`.

        The keys are read in pages while the loop runs. Arguments and errors are those of `AsyncClient.keys`.
        """
        batches = self._client._key_batches(node, prefix, after, timeout_s)

        async def batch() -> list[str]:
            return await anext(batches, [])

        return itertools.chain.from_iterable(iter(lambda: self._wait(batch), []))

    def erase(self, *entities: str | Ref[Any], purge: bool = False, timeout_s: TimeSpan = 30.0) -> Erasure:
        """Erase entities or workflow runs, without running their code: `client.erase("carts:ada", purge=True)`.

        With `purge=True`, this waits until the data is gone from the disk of every replica. Arguments and errors are
        those of `AsyncClient.erase`.
        """
        return self._wait(lambda: self._client.erase(*entities, purge=purge, timeout_s=timeout_s))

    def purge_former_values(self, *entities: str | Ref[Any], timeout_s: TimeSpan = 30.0) -> Erasure:
        """Remove overwritten data of entities from the disks. The entities keep their current state.

        See `AsyncClient.purge_former_values` for details.
        """
        return self._wait(lambda: self._client.purge_former_values(*entities, timeout_s=timeout_s))

    def query(self, sql: str, parameters: QueryParameters = (), *, timeout_s: TimeSpan = 300.0) -> QueryResult:
        """Query the durable state with SQL: `client.query("select key from orders where cents > ?", [500])`.

        Arguments and errors are those of `AsyncClient.query`.
        """
        return self._wait(lambda: self._client.query(sql, parameters, timeout_s=timeout_s))

    def names(self, nodes: str | None = None) -> list[str]:
        """Return the names of the nodes in the topology.

        To get only some names, pass a pattern such as `"store/*"`, or a node's name such as `"store"` to list its
        replicas.

        Raises UserError if no node matches.
        """
        return self._client.names(nodes)

    def ref(self, node: str) -> Ref[Any]:
        """Return a `Ref` (an actor's address) for the name of a node, a child actor or an entity.

        For a node with one actor per key, the result is a `Keyed`, which you index by key: `client.ref("carts")["ada"]`
        equals `client.ref("carts:ada")`.

        Raises UserError if the topology has no such node.
        """
        return self._client.ref(node)

    def inspect(self, process: str, timeout_s: TimeSpan = 1.0) -> dict[str, Any]:
        """Return a dict with the status of a process, which is the data that `zactor ps` uses.

        Raises UserError if there is no such process.
        """

        async def inspect() -> dict[str, Any]:
            return await self._client.inspect(process, timeout_s)

        return self._wait(inspect)

    @property
    def book(self) -> Book:
        """This client's copy of the address book, which lists each node's process and each process's address."""
        return self._client.book

    @property
    def _client(self) -> AsyncClient:
        return self._connected().client

    @property
    def _wait(self) -> RunInLoop:
        """The function that runs a coroutine in this process's loop. A stream keeps it, and so fails after a fork."""
        return self._connected().wait

    def _connected(self) -> ClientThread:
        """Return this process's `ClientThread`, and connect at the first call. No lock: a fork could leave one held."""
        place = _Place(os.getpid(), is_under_gevent())
        thread = self._threads.get(place)
        if thread is not None and thread.is_connected:
            return thread
        check_usable(place.pid, self._closed)
        check_may_wait(self._may_block, None)
        if thread is None:
            new = ClientThread(AsyncClient(self._topology), may_block=self._may_block)
            thread = self._threads.setdefault(place, new)
            if thread is new:
                thread.start()
        try:
            thread.wait_for_connection()
        except Exception:
            if thread.failure is None:
                raise
            if self._threads.get(place) is thread:  # the next call tries again
                self._threads.pop(place, None)
            thread.close()
            raise thread.failure from thread.failure.__cause__
        return thread


class Watch:
    """An iterable of the `Down` and `Up` notices about a node. `Client.watch` returns it."""

    def __init__(self, wait: RunInLoop, watch: AsyncWatch, timeout_s: TimeSpan | None) -> None:
        self._wait = wait
        self._watch = watch
        self._timeout_s = None if timeout_s is None else to_seconds(timeout_s)

    @property
    def missed(self) -> int:
        """The number of `Down` and `Up` notices that were dropped because the program did not read them."""
        return self._watch.missed

    def __iter__(self) -> Iterator[Down | Up]:
        with contextlib.suppress(ClientClosed):
            while (notice := self._wait(self._next)) is not None:
                yield notice

    async def _next(self) -> Down | Up | None:
        """Return the next notice, or None at the timeout and after the client was closed."""
        try:
            async with asyncio.timeout(self._timeout_s):
                return await anext(self._watch, None)
        except TimeoutError:
            return None


class Subscription(Generic[M]):
    """An iterator over the messages that a node publishes. `Client.subscribe` returns it."""

    def __init__(self, wait: RunInLoop, inner: AsyncSubscription[M], timeout_s: TimeSpan | None) -> None:
        self._wait = wait
        self._inner = inner
        self._timeout_s = None if timeout_s is None else to_seconds(timeout_s)
        self._taken: deque[M] = deque()

    @property
    def missed(self) -> int:
        """The number of published messages that this subscription has lost.

        This includes messages that the client or a publisher dropped, and messages that were published while the client
        was disconnected.
        """
        return self._inner.missed

    @property
    def is_missed_exact(self) -> bool:
        """Whether `missed` is exact. If not, it is a lower bound, for example after a publisher was killed."""
        return self._inner.is_missed_exact

    def close(self) -> None:
        """End the subscription, and drop its unread messages."""

        async def close() -> None:
            self._inner.close()

        with contextlib.suppress(ClientClosed):
            self._wait(close)
        self._taken.clear()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> M:
        if not self._taken:
            with contextlib.suppress(ClientClosed):
                self._wait(self._take)
        try:
            return self._taken.popleft()
        except IndexError:
            raise StopIteration from None

    async def _take(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._timeout_s):
                self._taken += await self._inner.several(BATCH_MAX)
