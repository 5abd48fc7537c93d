"""The platform's part of each client. This file joins the `client*.py` of the features, which do the work."""

from __future__ import annotations

import functools
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from typing import TYPE_CHECKING, Any, Self, TypeVar

from zactor.clients.connection import AskFuture, RunConnection, SharedAskFuture
from zactor.clients.platform_calls import CLIENT_CALLS, QueryParameters
from zactor.kernel.asking.numbered import ask_numbered
from zactor.kernel.cell import Wait
from zactor.live.home.address_books import BookFile
from zactor.message import Message, Ref, detached
from zactor.stateful.durable.idempotency import IdempotencyKey
from zactor.stateful.durable.session import NumberedAsk, NumberedAsks, calls_with_key
from zactor.stateful.entities.client import key_batches
from zactor.stateful.entities.client_asks import RoutedAskFuture
from zactor.stateful.erasing.outcomes import Erasure
from zactor.stateful.feeds.client import FeedCursor, async_items, blocking_items
from zactor.stateful.sql.result import QueryResult
from zactor.stateful.workflows.messages import GetResult
from zactor.units import TimeSpan

if TYPE_CHECKING:
    from zactor.clients.aio import AsyncClient

A = TypeVar("A")


class StatefulCalls:
    """The `PlatformCalls` of one `AsyncClient`. Its sessions and held asks outlive a topology run."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._sessions: dict[str, NumberedAsks] = {}  # by durable node
        self._held: list[RoutedAskFuture] = []  # asks of entities that wait for the next topology run

    # --- asks
    def ask_durable(
        self,
        connection: RunConnection,
        node: str,
        message: Message[A],
        timeout_ns: int,
        key: str | IdempotencyKey | None,
    ) -> Awaitable[A]:
        """Ask a durable node in the client's session with that node, or in the session of the idempotency key."""
        client = self._client
        session = self._sessions.get(node) if key is None else _session_of_key(connection, node, message, key)
        if session is None:
            session = NumberedAsks(node, connection.wall_ns(), connection.random_bits(64))
            self._sessions[node] = session
        if message._may_change:  # the program may change the message before the ask is repeated
            message = detached(message)
        future = SessionAskFuture(loop=client._loop)
        return future.ask(
            client._fresh_connection, session, message, connection.now_ns(), timeout_ns, client._unsettled
        )

    def ask_routed(
        self,
        connection: RunConnection,
        target: Ref[Any],
        message: Message[A],
        timeout_ns: int,
        key: str | IdempotencyKey | None,
    ) -> Awaitable[A]:
        """Ask an entity, a shard, or a node with copies. The router has the sessions, and repeats the ask."""
        client = self._client
        session = None if key is None else _session_of_key(connection, target.name, message, key)
        if message._may_change:  # the program may change the message before the ask is repeated
            message = detached(message)
        if session is None:
            wait = connection.kernel.routing.ask(connection.cell, target, message, timeout_ns)
        else:
            wait = ask_numbered(connection.cell, target, message, NumberedAsk(session, 0).numbers(), timeout_ns)
        if message.__class__ is GetResult:  # never held: it may have no timeout, and the next run may never come
            return client._answer(connection, wait)
        future = RoutedAskFuture(loop=client._loop)
        future.hold = self._hold
        return future.begin(connection, wait, client._unsettled)

    def check_plain_ask(self, node: str, message: Message[Any], key: str | IdempotencyKey) -> None:
        """Raise `UserError` for a bad idempotency key, and for a message that is not idempotent."""
        calls_with_key(node, key, message, is_durable=False)

    def _hold(self, ask: RoutedAskFuture) -> None:
        """Keep an ask whose topology run is over until the next run, which may be there already."""
        connection = self._client._joined
        assert connection is not None, "a client that has asked has joined a run"
        if connection.is_over:
            self._held.append(ask)
        else:
            ask.ask_again(self._client._resolve)

    def on_look(self) -> None:
        """Forget the held asks that have timed out, or were cancelled."""
        if self._held:
            self._held = [ask for ask in self._held if not ask.done()]

    def on_new_run(self) -> None:
        """Repeat the held asks, in their old order."""
        held = self._held
        self._held = []
        for ask in held:
            ask.ask_again(self._client._resolve)

    # --- feeds and stored state
    def follow(
        self, feed: str | Ref[Any], after: int | None, timeout_s: TimeSpan | None
    ) -> AsyncGenerator[tuple[int, Any]]:
        """Do `AsyncClient.follow`."""
        return async_items(FeedCursor(self._client, feed, after, timeout_s))

    def follow_blocking(
        self, feed: str | Ref[Any], after: int | None, timeout_s: TimeSpan | None, wait: Callable[[Any], Any]
    ) -> Iterator[tuple[int, Any]]:
        """Do `Client.follow`."""
        cursor = FeedCursor(self._client, feed, after, timeout_s)
        return blocking_items(functools.partial(wait, cursor.next_page))

    def key_batches(self, node: str, prefix: str, after: str, timeout_s: TimeSpan) -> AsyncIterator[list[str]]:
        """Yield the sorted keys of a keyed node, in batches."""
        return key_batches(lambda shard, message: self._client.ask(shard, message, timeout_s), node, prefix, after)

    async def erase(
        self, entities: tuple[str | Ref[Any], ...], timeout_s: float, *, purge: bool, keep: bool = False
    ) -> Erasure:
        """Erase entities, or with `keep` purge only their former values."""
        from zactor.stateful.erasing import client as erasing  # slow: it loads the reader of recordings

        books = self._client._books
        runs = books.runs if isinstance(books, BookFile) else None
        return await erasing.erase(self._client, entities, purge=purge, timeout_s=timeout_s, runs=runs, keep=keep)

    async def query(self, sql: str, parameters: QueryParameters, timeout_s: float) -> QueryResult:
        """Do `AsyncClient.query`."""
        from zactor.stateful.sql.engine import QueryEngine  # it loads SQLite, which most programs never need
        from zactor.stateful.sql.scanning import RunningState

        return await QueryEngine(RunningState(self._client, timeout_s), timeout_s).result(sql, parameters)


CLIENT_CALLS.provider(StatefulCalls)


def _session_of_key(
    connection: RunConnection, node: str, message: Message[Any], key: str | IdempotencyKey
) -> NumberedAsks | None:
    """Return the session of an idempotency key, which belongs to the client's key file. Raises `UserError`."""
    owner = "" if connection.book.rights is None else connection.book.rights.name
    return calls_with_key(node, key, message, is_durable=True, owner=owner)


class SessionAskFuture(AskFuture):
    """The future of an ask to a durable actor. The ask is repeated in a session, and so takes effect at most once.

    Each attempt goes to the topology run that `present` returns then.
    """

    __slots__ = ("_call", "_message", "_name", "_present", "_trace")

    def ask(
        self,
        present: Callable[[], RunConnection],
        calls: NumberedAsks,
        message: Message[Any],
        now_ns: int,
        timeout_ns: int,
        unsettled: set[AskFuture | SharedAskFuture],
    ) -> Self:
        """Make the first attempt. Raises `TooLarge`, and TypeError for a message that cannot be sent."""
        self._present = present
        self._name = calls.target
        self._message = message
        self._unsettled = unsettled
        self._call = NumberedAsk(calls, now_ns + timeout_ns)
        try:
            self._attempt(timeout_ns)
            self._trace = self._joined.kernel.current.trace  # `_again` runs from a timer, outside of this trace
        except BaseException:
            self._call.end()
            raise
        return self

    def _attempt(self, timeout_ns: int) -> None:
        connection = self._present()
        self._joined = connection
        wait = ask_numbered(
            connection.cell, connection.ref(self._name), self._message, self._call.numbers(), timeout_ns
        )
        self.begin(connection, wait, self._unsettled)

    def _again(self) -> None:
        if self.done():
            return
        try:
            self._present().caller.in_trace(self._trace, self._attempt, self._call.deadline_ns - self._joined.now_ns())
        except Exception as error:  # the message cannot be sent, which did not show while the process was away
            self._unsettled.discard(self)
            self._call.end()
            self.fail(error)

    def _take(self, done: Wait) -> None:
        if done.error is None:
            self.set_result(done.value)
        elif isinstance(verdict := self._call.failed(done.error, self._joined.now_ns()), int):  # a pause in ns
            self._unsettled.add(self)
            self.get_loop().call_later(verdict / 1e9, self._again)
            return
        else:
            self.fail(verdict)
        self._call.end()

    def cancel(self, msg: Any | None = None) -> bool:
        """Make no more attempts."""
        if not self.done():
            self._call.end()
        return super().cancel(msg)
