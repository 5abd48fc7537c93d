"""Runs the real clients on a stage, in virtual time. Only their connection and their address book are replaced."""

from __future__ import annotations

import asyncio
import contextlib
import importlib.util
import os
import threading
import time
from collections import Counter
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, TypeVar

from zactor.clients import aio
from zactor.clients.aio import AsyncClient
from zactor.clients.blocking import Client
from zactor.clients.connection import RunConnection
from zactor.errors import UserError
from zactor.kernel.caller import Caller, watch_results
from zactor.kernel.cell import Cell, Wait
from zactor.kernel.hooks import report_raised
from zactor.live.book import Book, BookEntry
from zactor.testing.loop import END_S, LOOK_S, StageLoop
from zactor.testing.probe import Listener
from zactor.topology.plugins.apart import within
from zactor.units import to_ns

if TYPE_CHECKING:
    from zactor.testing.routes import StageApp
    from zactor.testing.stage import Stage

A = TypeVar("A")


class StageClients:
    """Runs the clients and ASGI apps of a test on an event loop in virtual time, for a `Stage`, the test's world."""

    def __init__(self, stage: Stage) -> None:
        self.loop = StageLoop(stage._backend.heap, self._follow_nodes)
        self.apps: dict[str, StageApp] = {}
        self._stage = stage
        self._clients: list[StageAsyncClient] = []
        self._variables: dict[str, str] = {}  # the variables that were set for apps
        self._undo = contextlib.ExitStack()
        self.of_test = StageClient(self, stage._outside._cell())  # last, since it calls `connect`

    def app(self, node: str) -> StageApp:
        """Return the app of a `gateway.asgi` node. Raises ValueError for another node, `UserError` without httpx."""
        if importlib.util.find_spec("httpx") is None:
            raise UserError("tests of routes need httpx: pip install httpx")
        from zactor.testing.routes import StageApp

        if node not in self.apps:
            gateways = sorted(cell.name for cell in self._stage._all_cells() if hasattr(cell.kind, "_on_stage"))
            if node not in gateways:
                raise ValueError(
                    f"{node!r} is not a web app (a node of the kind gateway.asgi); the web apps in this test are: "
                    f"{', '.join(gateways) or 'none'}"
                )
            self._set_variables(node)
            self.apps[node] = StageApp(self._stage, self, node)
        return self.apps[node]

    def _set_variables(self, node: str) -> None:
        """Set a node's variables until the stage ends. The test's values win: `env_file` may name a real database."""
        wanted = self._stage._environments.get(node, {})
        if differing := sorted(name for name, value in wanted.items() if self._variables.get(name, value) != value):
            hint = "all apps in one test share their environment variables, so use a separate test for each app"
            raise ValueError(
                f"{node} and an app that is already running need different values for {', '.join(differing)}; {hint}"
            )
        missing = {name: value for name, value in wanted.items() if name not in os.environ}
        self._undo.enter_context(within(missing))
        self._variables |= missing

    def is_timer(self, event: Callable[..., object], values: tuple[Any, ...]) -> bool:
        """Return whether an event of the stage or of the loop only waits for its time."""
        return event == self.loop.ring or self._stage._backend.is_timer(event, values)

    def connect(self, cell: Cell) -> StageAsyncClient:
        """Return a client that sends as this actor. The actor is a probe outside of the topology."""
        client = StageAsyncClient(cell, self._book(), self.loop)
        self._clients.append(client)
        watch_results(cell.kernel, self._on_result)
        return client

    def _on_result(self, wait: Wait) -> None:
        if wait.error is not None:
            self._stage._note_error(wait.error)

    def publish(self) -> None:
        """Give each client a new address book, after nodes were added."""
        for client in self._clients:
            client.connection.use(self._book())

    def wait(self, begin: Callable[[], Coroutine[Any, Any, A]]) -> A:
        """Run a coroutine on the loop, and let time pass until it has ended."""
        __tracebackhide__ = True
        self._stage.begin()
        task = self.loop.create_task(begin())
        if not self.until(task.done, None):
            task.cancel()
            raise AssertionError(
                "this call of the client would wait for ever: the actors are idle, and no message or timer is pending"
            )
        return task.result()

    def until(self, condition: Callable[[], bool], within_s: float | None) -> bool:
        """Let time pass until a condition is true, or for `within_s`. Return whether the condition is true."""
        __tracebackhide__ = True
        stage = self._stage
        end_ns = None if within_s is None else stage.now_ns + to_ns(within_s)

        def is_enough() -> bool:
            self._follow_nodes()
            return condition() or self._waits_for_real_world()

        while not condition() and (end_ns is None or stage.now_ns < end_ns):
            left_s = None if end_ns is None else (end_ns - stage.now_ns) / 1e9
            stage._advance(left_s, is_enough)
            if condition() or not self.loop.uses_real_world:
                break
            time.sleep(LOOK_S)  # an app's sockets or threads need real time, so virtual time keeps the real pace
            self.loop.run_until_idle()
            stage._advance(LOOK_S, condition)
        return condition()

    def note_failed_tasks(self) -> None:
        """Put the exceptions of the apps' callbacks and tasks in the account, unless somebody has got them."""
        for error in self.loop.unretrieved_errors() if self.apps else ():
            report_raised(self._stage._account.witness, " or ".join(self.apps), "task", error)

    def close(self) -> None:
        """End all tasks, and the loop."""
        with self._undo, contextlib.closing(self.loop):
            for app in self.apps.values():
                app.stop()
            for task in asyncio.all_tasks(self.loop):
                task.cancel()
            self.until(lambda: not asyncio.all_tasks(self.loop), END_S)
            self.until(self.loop.create_task(self.loop.shutdown_asyncgens()).done, END_S)

    def _follow_nodes(self) -> None:
        for app in self.apps.values():
            app.follow_node()

    def _waits_for_real_world(self) -> bool:
        return self.loop.uses_real_world and not any(client.is_asking for client in self._clients)

    def _book(self) -> Book:
        processes = self._stage._processes
        instances = [each for process in processes for each in process.instances]
        return Book(
            version=len(processes),
            run="stage",
            nodes={each.name: process.name for process in processes for each in process.instances},
            processes={process.name: BookEntry(process.number, 1, "stage") for process in processes},
            durable=tuple(each.name for each in instances if not each.sharding and self._stage.is_durable(each.name)),
            sharded={each.node: bool(each.keyed) for each in instances if each.sharding},
        )


class _StageConnection(RunConnection):
    """A connection by a kernel of the stage, which learns of restarts from the stage's world."""

    def __init__(self, cell: Cell, book: Book) -> None:
        self.cell = cell
        self.kernel = cell.kernel
        self.caller = Caller(cell)
        self.is_over = False
        self.now_ns = cell.kernel.world.now_ns
        self.wall_ns = cell.kernel.world.wall_ns
        self.random_bits = cell.kernel.world.random("sessions").getrandbits
        self._refs = {}
        self.use(book)

    def use(self, book: Book) -> None:
        self.book = book
        self.durable = frozenset(book.durable)

    async def undelivered(self, timeout_s: float) -> Counter[str]:
        until_ns = self.now_ns() + to_ns(timeout_s)
        while self.kernel.routing.tells() and self.now_ns() < until_ns:  # noqa: ASYNC110 - a router has no event
            await asyncio.sleep(LOOK_S)
        return self.kernel.routing.tells()


class StageAsyncClient(AsyncClient):
    """The `AsyncClient` of a stage. It is connected from the start, and ends with its stage."""

    def __init__(self, cell: Cell, book: Book, loop: StageLoop) -> None:
        super().__init__()
        self.connection = _StageConnection(cell, book)
        self._joined = self.connection
        self._loop = loop
        self._place = threading.get_ident(), aio._forks  # `AsyncClient` checks by this that a call is in its thread
        self._pid = os.getpid()
        assert isinstance(cell.actor, Listener), "it is a probe"
        cell.actor.on_notice = self._watches.notify

    @property
    def is_asking(self) -> bool:
        """Whether an ask waits for the actors."""
        return any(each._waiting.target is not None for each in self._unsettled)

    def now_ns(self) -> int:
        """Return the virtual time."""
        return self.connection.now_ns()

    async def close(self) -> None:
        """Wait until the messages to entities are committed, as `flush` does. The client stays usable."""
        await self.flush()

    def _look(self) -> None:
        """Do nothing: the test's `Stage` gives this client each new address book."""


class _StageThread:
    """Replaces the `ClientThread` of a `Client`. The test's own thread runs the loop while it waits."""

    has_sent = True  # so that `send` plans nothing for the end of the program

    def __init__(self, clients: StageClients, cell: Cell) -> None:
        self.client = clients.connect(cell)
        self.loop = clients.loop
        self.wait = clients.wait


class StageClient(Client):
    """The `Client` of a stage. Time passes while it waits."""

    def __init__(self, clients: StageClients, cell: Cell) -> None:
        super().__init__(lazy=True)
        self._thread = _StageThread(clients, cell)

    def _connected(self) -> Any:
        return self._thread
