"""What a launcher and the agents on its hosts tell each other."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.launchers.story import PATIENCE_S, instance, topology
from zactor.errors import UserError
from zactor.launchers.local import HOST_LOST
from zactor.launchers.remote import connection, engine
from zactor.launchers.remote.agent import Agent
from zactor.launchers.remote.connection import AgentConnection
from zactor.launchers.remote.engine import Hosts, RemoteProcess
from zactor.launchers.remote.protocol import PROTOCOL, AgentCommand, AgentEvent, AgentHello, AgentWelcome
from zactor.live.home.folders import AgentHome
from zactor.live.process import Assignment
from zactor.topology.model import Host, Instance
from zactor.values.input.words import encode
from zactor.version import VERSION

GREET, MET = AgentHello(PROTOCOL, "t"), AgentWelcome(PROTOCOL, "1", VERSION, 0)


def assigned(folder: Path, node: Instance) -> Assignment:
    """The task of a process with this node."""
    about: dict[str, Any] = dict.fromkeys(("socket", "state", "log", "recording"), str(folder))
    about |= {"topology": "t", "cluster": "", "run": "r", "process": "a", "number": 1, "incarnation": 1}
    return Assignment(**about, transport="tcp", instances=(node,), peer_timeout_ns=1)


class Remote(AgentConnection):
    """A way to another computer, whose agent answers at once."""

    def __init__(self, name: str, _words: Any, _greet: Any, hear: Any, *_more: Any) -> None:
        self.name, self.has_sources, self.code = name, False, set()
        self.orders: list[AgentCommand] = []
        self.broken = ""  # why nothing can be started there
        self._tell = hear

    async def there(self) -> AgentWelcome:
        return MET

    def say(self, order: AgentCommand) -> None:
        self.orders.append(order)
        word = AgentEvent(order.process, failed=self.broken) if self.broken else AgentEvent(order.process, pid=7)
        asyncio.get_running_loop().call_soon(self._tell, self, word)


class Launched:
    """A topology of one process on such a computer, with a kind in a file."""

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch) -> None:
        patch.setattr(engine, "AgentConnection", Remote)
        self._own = folder
        self._instance = msgspec.structs.replace(instance("a"), kind="./mine.py:Mine", folder=str(folder))
        whole = topology(self._instance, hosts={"x": Host("127.0.0.2")})
        (process,) = whole.processes
        self._engine = Hosts(whole, folder, lambda: None, lambda _text: None)
        self._engine.use(msgspec.structs.replace(whole, processes=(msgspec.structs.replace(process, host="x"),)))

    @property
    def way(self) -> Remote:
        found = self._engine._connections["x"]
        assert isinstance(found, Remote)
        return found

    async def start(self) -> None:
        assignment = assigned(self._own, self._instance)
        await self._engine.start(assignment, self._own / "out", lambda _report: None, lambda _code: None)


@pytest.mark.no_invariants  # `Remote` has only a part of a connection
def test_sources_are_sent_once_and_again_when_they_have_changed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        launched = Launched(tmp_path, monkeypatch)
        for text in ("first", "first", "second"):
            (tmp_path / "mine.py").write_text(text)
            await launched.start()

        first, again, second = launched.way.orders
        assert [first.files, again.files, second.files] == [{"mine.py": b"first"}, {}, {"mine.py": b"second"}]
        assert first.code == again.code != second.code

    asyncio.run(main())


@pytest.mark.no_invariants  # `Remote` has only a part of a connection
def test_sources_are_sent_again_when_a_host_could_not_start_anything(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        launched = Launched(tmp_path, monkeypatch)
        (tmp_path / "mine.py").touch()
        launched.way.broken = "No space left on device"
        with pytest.raises(OSError, match="No space left"):
            await launched.start()
        launched.way.broken = ""
        await launched.start()

        assert [list(order.files) for order in launched.way.orders] == [["mine.py"], ["mine.py"]]

    asyncio.run(main())


class Short:
    """A connection to an agent that ends as soon as that was greeted."""

    def __init__(self, hand: str, launchers: dict[str, str]) -> None:
        self.launchers = launchers
        self._hand = hand

    async def greet(self, greet: AgentHello) -> AgentWelcome:
        launcher = self.launchers[self._hand] = greet.launcher or self.launchers.get(self._hand, "")
        return msgspec.structs.replace(MET, hand=self._hand, launcher=launcher, code=("old",))

    async def line(self, _within_s: float) -> bytes:
        raise UserError("the connection has ended")

    def write(self, line: bytes) -> None: ...

    async def close(self) -> None: ...


def test_a_hand_says_that_it_cannot_keep_the_sources(tmp_path: Path) -> None:
    async def main() -> None:
        hand = Agent(AgentHome(tmp_path, "t"))

        hand._carry_out(AgentCommand("a", assigned(tmp_path, instance("a")), code="c", files={"../../mine.py": b""}))
        await asyncio.wait(hand._starting.values())

        (said,) = hand.state.session.repeat(0)
        assert (
            b'"failed":"cannot copy a source file to the host: the path ../../mine.py points outside the source folder"'
            in said
        )

    asyncio.run(main())


def test_a_launcher_need_not_wait_for_a_hand_that_cannot_write(tmp_path: Path) -> None:
    async def main() -> None:
        hand = Agent(AgentHome(tmp_path / "removed", "t"))  # as if its disk was full
        here, there = socket.socketpair()
        hand._on_connection(*await asyncio.open_unix_connection(sock=there))
        reader, writer = await asyncio.open_unix_connection(sock=here)
        writer.write(encode(AgentHello(PROTOCOL, "t", launcher="l", take=1)) + b"\n")

        async with asyncio.timeout(PATIENCE_S):
            assert await reader.read() == b""
        writer.close()
        await writer.wait_closed()

    asyncio.run(main())


def test_a_hand_that_is_new_has_none_of_the_sources_that_were_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    """With the same hand, a connection that breaks is no reason to send them again: what was said is repeated."""
    known: list[set[str]] = []
    launchers: dict[str, str] = {}

    async def objection(*_about: object) -> str:
        return ""

    def changed(found: AgentConnection) -> None:
        if not found.away:
            known.append(set(found.code))
            found.code.add("sent")
            if len(known) == 3:
                found.close()

    async def connect(_name: str, _words: list[str]) -> Short:
        return Short("112"[len(known)], launchers)

    async def main() -> None:
        found = AgentConnection("x", [connection.SSH], GREET, lambda _way, _word: None, changed, objection)
        await asyncio.wait((found._task,))

    monkeypatch.setattr(connection.Stream, "open", connect)
    monkeypatch.setattr(connection, "AGAIN_S", 0.0)
    asyncio.run(main())

    assert known == [{"old"}, {"old", "sent"}, {"old"}]


def test_who_starts_a_process_has_it_before_he_hears_that_its_host_was_off() -> None:
    async def main() -> None:
        heard: list[int] = []
        task = assigned(Path(), instance("a"))
        guest = RemoteProcess(None, None, task, lambda _report: None, heard.append)  # type: ignore[arg-type]
        guest.hear(AgentEvent("a", pid=7))
        guest.lose()
        assert heard == []

        await guest.began
        await asyncio.sleep(0)
        assert heard == [HOST_LOST]

    asyncio.run(main())
