"""The calls that a stage passes to a real client, so that code which takes a `Client` also takes a stage."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, TypeAlias

from zactor.clients.platform_calls import QueryParameters
from zactor.clients.run_calls import RunCalls
from zactor.message import Message, Ref
from zactor.testing.probe import Probe, name_of
from zactor.units import TimeSpan

if TYPE_CHECKING:
    import httpx

    from zactor import Erasure, QueryResult
    from zactor.clients.blocking import Client, Watch
    from zactor.testing.clients import StageClients


Addressee: TypeAlias = str | Ref[Any] | Probe


class ClientCalls(RunCalls):
    """The base of `Stage` with the methods of `Client`, and with `asgi`."""

    def _started_clients(self) -> StageClients:
        raise NotImplementedError

    def asgi(self, node: Addressee) -> httpx.Client:
        """Start the app of a `gateway.asgi`, and return an httpx client for its routes.

            virtual.add_topology("topology.yaml")
            assert virtual.asgi("web").post("/carts/ada", json={"item": "tea"}).json() == 1

        The app's `state.zactor` reaches the actors of this stage, and errors get the statuses that they get live. A bug
        in a route gives 500, and the log event `app_failed`. The lifespan lasts until the test ends, or the node's
        process does. Tokens and origins are not checked, and httpx has no WebSockets.

        From this call until the test ends, the variables of the node's `env` and `env_file` are set, unless the test's
        process has them already. A module that was imported before has not seen them.

        Sleeps and timeouts of asyncio take virtual time, and so does the `timeout` of httpx: 120 s by default. Time
        stands still while a thread of a pool works, for 5 real seconds at most. While a request waits, and the app has
        sockets or threads of its own, virtual time passes at the real pace. `time.time()` and `random` are real in an
        app, so a seed repeats only if the app's messages do not depend on them.

        Raises:
            ValueError: The node is no `gateway.asgi`, or another app of this stage has other values of its variables.
            UserError: The start of the app has failed, or httpx is not installed.
        """
        __tracebackhide__ = True
        return self._started_clients().app(name_of(node)).new_client()

    def _versions_of(self, node: str) -> list[str]:  # noqa: ARG002 - all processes of a stage have one version
        return []

    def _seconds(self) -> float:
        stage: Any = self
        return float(stage.now_ns / 1e9)

    def _let_pass(self, span_s: float) -> None:
        stage: Any = self
        stage.run(span_s)

    def _as_client(self) -> Client:
        return self._started_clients().of_test

    def send(self, node: Addressee, message: Message[Any], timeout_s: TimeSpan = 5.0) -> None:
        """Send a message as `Client.send` does. Unlike `tell`, this lets time pass while the mailbox is full."""
        self._as_client().send(name_of(node), message, timeout_s)

    def flush(self, timeout_s: TimeSpan = 10.0) -> None:
        """Let time pass until all messages to entities are committed, as `Client.flush` does."""
        self._as_client().flush(timeout_s)

    def map(
        self,
        node: Addressee,
        messages: Iterable[Message[Any]],
        *,
        window: int = 256,
        ordered: bool = True,
        retries: int = 2,
        return_exceptions: bool = False,
        timeout_s: TimeSpan = 3600.0,
        input_in_thread: bool | None = None,
    ) -> Iterator[Any]:
        """Ask a node for each message, and yield the answers, as `Client.map` does."""
        return self._as_client().map(
            name_of(node),
            messages,
            window=window,
            ordered=ordered,
            retries=retries,
            return_exceptions=return_exceptions,
            timeout_s=timeout_s,
            input_in_thread=bool(input_in_thread),  # a thread would make the runs of a test differ
        )

    def watch(self, node: Addressee, timeout_s: TimeSpan | None = None) -> Watch:
        """Report when a node goes `Down` and is `Up` again, as `Client.watch` does."""
        return self._as_client().watch(name_of(node), timeout_s)

    def follow(
        self, feed: Addressee, *, after: int | None = None, timeout_s: TimeSpan | None = None
    ) -> Iterator[tuple[int, Any]]:
        """Read a feed, as `Client.follow` does. Time passes while the test waits for an item."""
        return self._as_client().follow(name_of(feed), after=after, timeout_s=timeout_s)

    def erase(self, *entities: str | Ref[Any], purge: bool = False, timeout_s: TimeSpan = 30.0) -> Erasure:
        """Erase entities or runs, as `Client.erase` does."""
        return self._as_client().erase(*entities, purge=purge, timeout_s=timeout_s)

    def purge_former_values(self, *entities: str | Ref[Any], timeout_s: TimeSpan = 30.0) -> Erasure:
        """Purge the values that entities had before, as `Client.purge_former_values` does."""
        return self._as_client().purge_former_values(*entities, timeout_s=timeout_s)

    def query(self, sql: str, parameters: QueryParameters = (), *, timeout_s: TimeSpan = 300.0) -> QueryResult:
        """Ask the durable state in SQL, as `Client.query` does."""
        return self._as_client().query(sql, parameters, timeout_s=timeout_s)

    def names(self, nodes: str | None = None) -> list[str]:
        """Return the names of all nodes, or of the nodes that match, as `Client.names` does."""
        return self._as_client().names(nodes)

    def ref(self, node: str) -> Ref[Any]:
        """Return a ref to a node, a child or an entity, as `Client.ref` does."""
        return self._as_client().ref(node)

    def inspect(self, process: str, timeout_s: TimeSpan = 1.0) -> dict[str, Any]:
        """Return the state of a process, as `Client.inspect` does."""
        return self._as_client().inspect(process, timeout_s)
