"""The start of an agent: it finds its folder again, says why it fails, and replaces an agent that has just ended."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from zactor.errors import UserError
from zactor.launchers import hand
from zactor.launchers.hand import _home_of
from zactor.launchers.remote.connection import AgentConnection, Stream, look
from zactor.launchers.remote.protocol import PROTOCOL, AgentCommand, AgentHello, agent_program

pytestmark = pytest.mark.costly

HOSTS, TIMES = 8, 200


def test_several_hands_of_one_computer_note_their_folders_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))

    def begin(number: int) -> None:
        for _ in range(TIMES):
            assert _home_of("t", f"{tmp_path}/{number}").folder == tmp_path / str(number) / "t"

    with ThreadPoolExecutor(HOSTS) as hosts:
        list(hosts.map(begin, range(HOSTS)))

    assert _home_of("t", "").folder in [tmp_path / str(number) / "t" for number in range(HOSTS)]


def test_an_agent_that_cannot_start_says_why_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(hand, "agent_program", lambda *_: ["sh", "-c", "echo 'zactor: no locks' >&2; exit 1"])

    with pytest.raises(UserError, match=r"agent on the host \(folder .*/t\) cannot start: no locks$"):
        hand._connected(_home_of("t", ""))


def test_a_command_asks_a_new_agent_if_a_late_down_ends_the_first(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    words = agent_program("t", "")
    greet = Stream.greet
    ended = []

    async def down(take: int) -> None:
        hello = AgentHello(PROTOCOL, "t", launcher="late", take=take)
        launcher = AgentConnection("b", words, hello, lambda *_: None, lambda _: None, lambda *_: asyncio.sleep(0, ""))
        ended.append((await launcher.there()).hand)
        launcher.say(AgentCommand(end=True))
        await launcher.ended()
        await launcher.left()

    async def greet_and_go_down(stream, hello):
        monkeypatch.setattr(Stream, "greet", greet)
        met = await greet(stream, hello)
        await down(1)
        return met

    monkeypatch.setattr(Stream, "greet", greet_and_go_down)

    met, _ = asyncio.run(look("b", words, AgentHello(PROTOCOL, "t")))

    asyncio.run(down(2))
    assert met.hand != ended[0]
    assert met.take == 1
