"""The seam for a client's calls to durable actors, entities, feeds and stored state.

`AsyncClient` has the released methods with their docstrings, and forwards them to its `PlatformCalls`. A client of a
topology with plain actors has no such object, and never loads the platform.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias, TypeVar

from zactor.message import Message, Ref
from zactor.seams import Seam
from zactor.units import TimeSpan

if TYPE_CHECKING:
    from zactor import Erasure, IdempotencyKey, QueryResult
    from zactor.clients.aio import AsyncClient
    from zactor.clients.connection import RunConnection

A = TypeVar("A")

QueryParameters: TypeAlias = Sequence[object] | Mapping[str, object]
"""The values for the `?` or for the `:name` of a SQL query."""


class PlatformCalls(Protocol):
    """The calls of one `AsyncClient` for durable nodes, entities and feeds. The client's methods explain them."""

    def ask_durable(
        self,
        connection: RunConnection,
        node: str,
        message: Message[A],
        timeout_ns: int,
        key: str | IdempotencyKey | None,
    ) -> Awaitable[A]:
        """Ask a durable node that has one process."""

    def ask_routed(
        self,
        connection: RunConnection,
        target: Ref[Any],
        message: Message[A],
        timeout_ns: int,
        key: str | IdempotencyKey | None,
    ) -> Awaitable[A]:
        """Ask an entity, a shard, or a node with copies."""

    def check_plain_ask(self, node: str, message: Message[Any], key: str | IdempotencyKey) -> None:
        """Raise `UserError` unless an ask to a plain node may go without its idempotency key."""

    def on_look(self) -> None:
        """Called each time after the client has read the address book."""

    def on_new_run(self) -> None:
        """Called after the client has joined another topology run."""

    def follow(
        self, feed: str | Ref[Any], after: int | None, timeout_s: TimeSpan | None
    ) -> AsyncGenerator[tuple[int, Any]]:
        """Yield offset and item for each item of a feed."""

    def follow_blocking(
        self, feed: str | Ref[Any], after: int | None, timeout_s: TimeSpan | None, wait: Callable[[Any], Any]
    ) -> Iterator[tuple[int, Any]]:
        """Read a feed from plain code. `wait` runs a coroutine function in the client's loop."""

    def key_batches(self, node: str, prefix: str, after: str, timeout_s: TimeSpan) -> AsyncIterator[list[str]]:
        """Yield the sorted keys of a keyed node, in batches."""

    async def erase(
        self, entities: tuple[str | Ref[Any], ...], timeout_s: float, *, purge: bool, keep: bool = False
    ) -> Erasure:
        """Erase entities. With `keep` the entities stay, and only their former values are purged."""

    async def query(self, sql: str, parameters: QueryParameters, timeout_s: float) -> QueryResult:
        """Run a SQL query over the durable state."""


CLIENT_CALLS: Seam[Callable[[AsyncClient], PlatformCalls]] = Seam("client_calls")
