"""An operator of a topology whose processes all run in the test's loop, with real folders, also for its hosts."""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from zactor.clients.aio import AsyncClient
from zactor.errors import ConnectionLost
from zactor.launchers import launcher
from zactor.launchers.inline import Inline
from zactor.launchers.remote.engine import HostSurvey
from zactor.launchers.state.memory import Consent
from zactor.live.home.folders import Home
from zactor.topology.model import Topology
from zactor.topology.plugins import registry
from zactor.topology.read import read

KEEPERS = str(Path(__file__).with_name("keepers.py"))
kinds: Any = sys.modules[registry.find(f"{KEEPERS}:Filer", Path("/")).__module__]

PATIENCE_S = 30.0


class Here(Inline):
    """Takes the place of both engines: a process of a host gets that host's folder."""

    over = ""

    def __init__(self, topology: Any = None, *_more: object) -> None:
        self._topology = topology

    async def open(self, cluster: Callable[[str], str], *_more: object, **_named: object) -> HostSurvey:
        cluster("")
        return HostSurvey({"a": msgspec.defstruct("Met", [("take", int, 0), ("book", None, None)])()}, {})

    def use(self, topology: Topology) -> None:
        self._topology = topology

    async def start(self, assignment: Any, *more: Any) -> Any:
        assignment = msgspec.structs.replace(assignment, curve="")
        if self._topology is not None and self._topology.hosts:
            host = next(each.host for each in self._topology.processes if each.name == assignment.process)
            state = Path(self._topology.hosts[host].folder, "t", "state")
            assignment = msgspec.structs.replace(assignment, state=str(state))
        return await super().start(assignment, *more)


class Operator:
    """Calls `up` and `down`. Nodes are given as `shop=("Counter", {"replicas": 2})`, or by their kind alone."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.home = Home(folder / ".zactor" / "t", "t")
        self.said: list[str] = []
        self.launcher: launcher.Launcher | None = None
        self._opened = contextlib.AsyncExitStack()

    def text(self, nodes: dict[str, Any], hosts: dict[str, str] | None = None, **more: Any) -> str:
        pairs = {name: (node, {}) if isinstance(node, str) else node for name, node in nodes.items()}
        written = {name: {"kind": f"{KEEPERS}:{kind}", "record": "off"} | keys for name, (kind, keys) in pairs.items()}
        if hosts:
            more["hosts"] = {
                name: {"address": "127.0.0.1", "folder": str(self.folder / at)} for name, at in hosts.items()
            }
        return json.dumps({"name": "t", "nodes": written} | more)

    async def up(
        self, nodes: dict[str, Any], *, discard=(), adopt=(), timeout_s=PATIENCE_S, **more: Any
    ) -> dict[str, str]:
        """Return the nodes that failed. Raises what `up` shows as an error."""
        topology = read(self.text(nodes, **more), self.folder / "t.yaml")
        consent, self.said = Consent(tuple(discard), tuple(adopt)), []
        if self.launcher is not None:
            run = self.launcher.run
            return (
                await run.change(topology, lambda all_: self.said.extend(map(str, all_)), timeout_s, consent)
            ).failed
        run_id = self._opened.enter_context(launcher.occupied(self.home, topology))
        try:
            self.launcher = launcher.Launcher(topology, self.home, run_id, self._tell, asyncio.Event(), consent=consent)
            self._opened.push_async_callback(self.launcher.stop)
            await self.launcher.start(timeout_s)
            self.client = await self._opened.enter_async_context(AsyncClient(self.home))
        except Exception:
            await self.down()
            raise
        return {}

    def _tell(self, event: str, name: str, state: str, because: str) -> None:
        if event == "state":
            self.said.append(because)

    async def down(self) -> None:
        self.launcher = None
        await self._opened.aclose()

    async def ask(self, name: str, message: Any) -> Any:
        assert self.launcher is not None
        async with asyncio.timeout(PATIENCE_S):
            while self.client.book.version < self.launcher.run.book.version:  # noqa: ASYNC110 - it looks by a timer
                await asyncio.sleep(0.005)
        with contextlib.suppress(ConnectionLost):
            return await self.client.ask(name, message, PATIENCE_S)
        return await self.client.ask(name, message, PATIENCE_S)

    async def add(self, name: str, count: int = 1) -> int:
        return await self.ask(name, kinds.Add(count=count))

    def incarnation(self, process: str) -> int:
        assert self.launcher is not None
        return self.launcher.run.book.processes[process].incarnation

    def has_said(self, text: str) -> bool:
        return any(text in line for line in self.said)


@contextlib.asynccontextmanager
async def operating(folder: Path) -> AsyncIterator[Operator]:
    """Yield an operator, and bring its topology down in the end."""
    kinds.Shard.heard.clear()
    kinds.Shard.script.clear()
    (folder / "x").mkdir(mode=0o700, exist_ok=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_RUNTIME_DIR", str(folder / "x"))
        patch.setattr(launcher, "Local", Here)
        patch.setattr(launcher, "Hosts", Here)
        patch.setattr(Home, "curve", lambda *_given: "")
        operator = Operator(folder)
        try:
            yield operator
        finally:
            await operator.down()


def story(function: Callable[..., Any]) -> Callable[..., None]:
    """Make a test of a coroutine function that takes an operator, and perhaps `how`."""

    def run(folder: Path, *values: Any) -> None:
        async def main() -> None:
            async with operating(folder) as operator:
                await function(operator, *values)

        asyncio.run(main())

    def plain(tmp_path: Path) -> None:
        run(tmp_path)

    def with_how(tmp_path: Path, how: Any) -> None:
        run(tmp_path, how)

    return plain if function.__code__.co_argcount == 1 else with_how
