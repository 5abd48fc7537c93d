"""`zactor kv` and asyncio clients in this process, with a real store in virtual time."""

from __future__ import annotations

import asyncio
import io
import shlex
import sys
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, NamedTuple

import pytest

from nodes.kv.client import KvClient
from tests.nodes.kv.cluster import Town
from tests.replication.callers import AskSoon
from zactor.cli import client as cli_client
from zactor.cli import main
from zactor.errors import AskTimeout, Failure
from zactor.message import Message, Ref
from zactor.testing.stage import Stage


class Connection(AskSoon):
    """The connection of a command to its topology. `fault` returns the failure of a request, or None to deliver it."""

    def __init__(self, client: Any, names: list[str]) -> None:
        self.targets: list[Ref[Any]] = [Ref(name) for name in names]
        self.fault: Callable[[str, Any], Failure | None] = lambda _node, _message: None
        self.delay_s = 0.0
        self.asked: list[Any] = []
        self._client = client
        self._received = 0

    def ask(self, target: Ref[Any], message: Message[Any], timeout_s: float = 5.0) -> Awaitable[Any]:
        self.asked.append(message)
        return asyncio.ensure_future(self._ask(target, message, timeout_s))

    async def _ask(self, target: Ref[Any], message: Message[Any], timeout_s: float) -> Any:
        if failure := self.fault(target.name, message):
            await asyncio.sleep(timeout_s if isinstance(failure, AskTimeout) else self.delay_s)
            raise failure
        answer = await self._client.ask(target, message, timeout_s)
        await asyncio.sleep(self.delay_s)
        self._received += 1
        return answer

    def sleep(self, seconds: float) -> Awaitable[None]:
        return asyncio.sleep(seconds)

    def now_ns(self) -> int:
        return self._client.now_ns()

    def replicas(self, *_description: object) -> list[Ref[Any]]:
        return self.targets

    async def reach(self, nodes: Iterable[str]) -> None:
        """Do nothing: all connections of a stage stand."""

    def answer_s(self, near_s: float) -> float:
        return near_s

    def _count_received(self) -> int:
        return self._received


class Shown(NamedTuple):
    """The standard output, the exit code and the standard error of a command."""

    out: str
    code: int = 0
    error: str = ""


class Terminal:
    """A user of a running store. Commands go through `connection`. `kv` is another client, which has no faults."""

    def __init__(self, stage: Stage, monkeypatch: pytest.MonkeyPatch, count: int = 1) -> None:
        town = Town(stage, users=(), count=count)
        self.stage = stage
        self.store = stage.actor(town.leader()).hosted
        client = stage.run(lambda client: asyncio.sleep(0, client))
        self.connection = Connection(client, town.names)
        self.kv = KvClient(client, self.connection.targets)
        self.began_s = 0.0
        self._monkeypatch = monkeypatch
        self._planned: list[tuple[float, Callable[[], Any]]] = []
        self._ctrl_c_s = 0.0
        monkeypatch.setattr(cli_client, "with_client", self._with_client)

    @property
    def passed_s(self) -> float:
        """The virtual seconds since the last command began, to a tenth."""
        return round(self.stage.now_ns / 1e9 - self.began_s, 1)

    def do(self, script: Callable[[KvClient], Awaitable[Any]]) -> Any:
        """Return the result of a script of the other client."""

        async def work(_client: object) -> Any:
            return await script(self.kv)

        return self.stage.run(work)

    def put(self, key: bytes, value: bytes = b"", lease: int = 0) -> int:
        """Put a key, and return the revision."""
        return self.do(lambda kv: kv.put(key, value, lease=lease)).revision

    def values(self) -> dict[bytes, bytes]:
        """Return all keys of the store, with their values."""
        return {key: item.value for key, item in self.store.items.by_key.items()}

    def after(self, seconds: float, action: Callable[[], Any]) -> None:
        """Plan a call for so many seconds after the start of the next command. An awaitable result is awaited."""
        self._planned.append((seconds, action))

    def fail(self, failure: Failure | None, kind: type = object) -> None:
        """Let all requests of a kind fail from now on."""
        self.connection.fault = lambda _node, message: failure if isinstance(message, kind) else None

    def run(self, line: str, stdin: bytes = b"", *, is_tty: bool = False, ctrl_c_s: float = 30.0) -> Shown:
        """Run `zactor kv LINE`. Bytes of the output that are no UTF-8 become surrogates."""
        self._ctrl_c_s = ctrl_c_s
        self.began_s = self.stage.now_ns / 1e9
        out, error = io.BytesIO(), io.StringIO()
        stdout = io.TextIOWrapper(out, "utf-8", write_through=True)
        with self._monkeypatch.context() as patch:
            patch.setattr(stdout, "isatty", lambda: is_tty)
            patch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(stdin)))
            patch.setattr(sys, "stdout", stdout)
            patch.setattr(sys, "stderr", error)
            code = main.run(["kv", *shlex.split(line)])
        shown = out.getvalue().decode("utf-8", "surrogateescape")
        return Shown(shown, code, error.getvalue().removeprefix("zactor: ").rstrip())

    def _with_client(self, work: Callable[[Connection], Awaitable[Any]], *_topology: object) -> Any:
        async def later(seconds: float, action: Callable[[], Any]) -> None:
            await asyncio.sleep(seconds)
            if isinstance(result := action(), Awaitable):
                await result

        async def ended(_client: object) -> asyncio.Future[Any]:
            planned = [asyncio.create_task(later(*each)) for each in self._planned]
            self._planned = []
            command = asyncio.ensure_future(work(self.connection))
            await asyncio.wait([command], timeout=self._ctrl_c_s)
            for task in (command, *planned):
                task.cancel()
            await asyncio.wait([command], timeout=self._ctrl_c_s)
            return command

        command = self.stage.run(ended)
        if command.cancelled():
            raise KeyboardInterrupt
        return command.result()
