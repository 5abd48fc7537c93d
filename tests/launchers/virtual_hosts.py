"""Hosts with real agents in the loop of a virtual test. Pairs of sockets lead to them. Their processes are fakes."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from tests.launchers.story import Started
from zactor.errors import UserError
from zactor.launchers.remote import agent, paths
from zactor.launchers.remote.connection import Stream
from zactor.live.home.folders import AgentHome
from zactor.live.process import Command
from zactor.topology.model import Host


class Child(Started):
    """A process of an agent."""

    has_ended = False

    def tell(self, command: Command) -> None:
        if command.stop_node:
            self.stop_node(command.stop_node, command.because)
        elif command.start_node is not None:
            self.start_node(command.start_node)
        else:
            self.stop(command.because)

    def signal(self, _number: int) -> None:
        self.kill()


class Computer:
    """A host. `children` are all processes that were ever started here."""

    def __init__(self, folder: Path) -> None:
        self.host = Host("127.0.0.1", folder=str(folder))
        self.home = AgentHome(folder / "t", "t")
        self.children: list[Child] = []
        self.is_cut = False
        self._writers: list[asyncio.StreamWriter] = []
        self.home.make()
        self.home.acquire("", "")
        self.boot()

    def boot(self) -> None:
        """Start a new agent."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(agent, "Local", lambda _prepared: self)
            self.agent = agent.Agent(self.home, first_s=None)
        self.serving = asyncio.create_task(self.agent.serve())
        self.serving.add_done_callback(lambda _task: self.cut())
        self.is_cut = False

    async def start(self, assignment: Any, _output: Path, on_report: Any, on_exit: Any) -> Child:
        def end(code: int) -> None:
            if not child.has_ended:
                child.has_ended = True
                on_exit(code)

        child = Child(assignment, lambda report: on_report(_bound(report, assignment)), end, 100 + len(self.children))
        self.children.append(child)
        for step in (child.bind, child.ready):
            asyncio.get_running_loop().call_soon(step)
        return child

    def cut(self) -> None:
        """Break all connections, and take no new ones until `is_cut` is reset."""
        self.is_cut = True
        while self._writers:
            self._writers.pop().close()

    async def switch_off(self) -> None:
        self.serving.cancel()
        await asyncio.wait([self.serving])
        await asyncio.sleep(0.001)

    async def connect(self, name: str) -> Stream:
        if self.is_cut:
            raise UserError("no route")
        here, there = socket.socketpair()
        try:
            incoming, writer = await asyncio.open_unix_connection(sock=there)
        except asyncio.CancelledError:
            here.close()
            raise
        self._writers.append(writer)
        self.agent._on_connection(incoming, writer)
        reader = asyncio.StreamReader()
        protocol = asyncio.StreamReaderProtocol(reader)
        transport, _ = await asyncio.get_running_loop().create_unix_connection(lambda: protocol, sock=here)
        return Stream(name, reader, transport)


class _NoFiles:
    """Takes the place of an agent's files for clients, which only the end of the agent's process would close."""

    def __init__(self, folder: Path, *_more: object) -> None:
        self.folder = folder

    def write(self, _name: str, _value: object) -> None: ...

    def close(self) -> None: ...


def _bound(report: Any, assignment: Any) -> Any:
    endpoint = f"tcp://{assignment.address}:7000"
    return type(report)("bound", endpoint=endpoint) if report.event == "bound" else report


@contextlib.asynccontextmanager
async def computers(folder: Path, names: str) -> AsyncIterator[dict[str, Computer]]:
    """Yield a computer for each letter. All connections of launchers lead to these computers."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("HOME", str(folder))
        patch.setenv("XDG_RUNTIME_DIR", ".")
        patch.chdir(folder)
        patch.setattr(agent, "RunFiles", _NoFiles)
        patch.setattr("zactor.launchers.remote.connection.BEAT_S", 2.0)  # fewer lines, and still within SILENT_S
        patch.setattr(paths, "unreachable", lambda _address, _curve: "")
        found = {name: Computer(folder / name) for name in names}
        patch.setattr(Stream, "open", lambda name, _route: found[name].connect(name))
        try:
            yield found
        finally:
            for each in found.values():
                await each.switch_off()
                each.home.release()
