"""Streams between real processes: both clients, `zactor ask`, libraries' generators, and the replay of it all."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.live.running import PATIENCE_S, Launched, command, eventually, tried, zactor
from zactor import ActorFailed, ActorStopped, Client, Refused
from zactor.topology.plugins import registry

pytestmark = [pytest.mark.live, pytest.mark.costly]

FILE = Path(__file__).with_name("streaming.py")
TOPOLOGY = f"""\
name: streams
nodes:
  model: {{kind: '{FILE}:Model', record: full}}
  pool: {{kind: balancer.broker, links: {{workers: model}}, record: full}}
"""

streaming: Any = sys.modules[registry.find(f"{FILE}:Model", Path("/")).__module__]
Tokens = streaming.Tokens


@pytest.fixture(scope="module")
def launched(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Launched]:
    with Launched(tmp_path_factory.mktemp("streams"), TOPOLOGY) as launched:
        yield launched.ready()


@pytest.fixture
def client(launched: Launched) -> Iterator[Client]:
    with Client(launched.file) as client:
        client.ask("model", streaming.Events())
        yield client


def happens(client: Client, *expected: str) -> None:
    """Wait until these events have happened, and no thread of a generator is left."""
    seen: list[str] = []

    def is_done() -> bool:
        events = client.ask("model", streaming.Events())
        seen.extend(each for each in events if each != "thread")
        return len(seen) >= len(expected) and "thread" not in events

    eventually(is_done)
    assert sorted(seen) == sorted(expected)


def numbers(count: int) -> list[str]:
    return [str(number) for number in range(count)]


@pytest.mark.parametrize("node", ["model", "pool"])
def test_a_client_gets_all_items_and_then_the_failure(client: Client, node: str) -> None:
    assert list(client.stream(node, Tokens(count=2000))) == numbers(2000)
    assert [each[:1] + each[-1:] for each in client.stream(node, streaming.Blocks(size=300_000, count=9))] == [
        bytes([number]) * 2 for number in range(9)
    ]

    got: list[str] = []
    with pytest.raises(Refused, match="no more tokens"):
        got.extend(client.stream(node, Tokens(count=3, refuses=True)))
    assert got == numbers(3)


def test_an_item_leaves_while_its_handler_computes_the_next(client: Client, tmp_path: Path) -> None:
    with client.stream("model", Tokens(how="busy", signal=str(tmp_path / "go on"))) as tokens:
        assert next(tokens) == "0"
        (tmp_path / "go on").touch()
        assert list(tokens) == ["1"]


@pytest.mark.parametrize("how", ["blocking", "async", "created"])
def test_a_generator_runs_in_one_thread_or_task_and_is_closed(client: Client, how: str) -> None:
    assert list(client.stream("pool", Tokens(how=how, count=20))) == numbers(20)
    happens(client, "finally", "generator closed")

    for pause_s in (0, 0.02):  # the handler waits for credit, or for the generator
        for token in client.stream("pool", Tokens(how=how, pause_s=pause_s)):
            if token == "1":
                break
        happens(client, "finally", "generator closed")


def test_an_error_of_a_generator_fails_the_stream_after_its_items(client: Client) -> None:
    got: list[str] = []
    with pytest.raises(ActorFailed, match="SystemExit: the library gives up"):
        got.extend(client.stream("model", Tokens(how="failing", count=2)))
    assert got == numbers(2)


def test_a_client_refuses_the_wrong_sort_of_message(client: Client) -> None:
    with pytest.raises(TypeError, match="Tokens is a Stream"):
        client.ask("model", Tokens())
    with pytest.raises(TypeError, match="Tokens is a Stream"):
        client.send("model", Tokens())
    with pytest.raises(TypeError, match="Events is not a Stream"):
        client.stream("model", streaming.Events())


def test_an_async_reader_that_is_cancelled_or_closed_cancels_the_handler(launched: Launched, client: Client) -> None:
    async def read() -> None:
        async with launched.client() as own:

            async def loop(begun: asyncio.Event) -> None:
                async for _ in own.stream("pool", Tokens(pause_s=0.01)):
                    begun.set()

            task = asyncio.create_task(loop(begun := asyncio.Event()))
            await begun.wait()
            task.cancel()
            await asyncio.to_thread(happens, client, "finally")

            async with own.stream("pool", Tokens(pause_s=0.05, count=2)) as tokens:
                with pytest.raises(TimeoutError):  # within its block a stream outlives a cancelled read
                    await asyncio.wait_for(anext(tokens), 0)
                assert [token async for token in tokens] == numbers(2)

            left_open = own.stream("pool", Tokens())
            await anext(left_open)
        with pytest.raises(ActorStopped, match="the client was closed before the stream ended"):
            await anext(left_open)

    asyncio.run(read())
    happens(client, "finally", "finally")


@pytest.mark.extra
def test_the_command_prints_a_line_for_each_item(launched: Launched) -> None:
    def run(*arguments: str) -> tuple[int, str, str]:
        done = tried(*arguments, "-t", str(launched.file), folder=launched.folder)
        return done.returncode, done.stdout, done.stderr

    assert run("ask", "pool", "Tokens", "count=2") == (0, "0\n1\n", "")
    assert run("ask", "pool", "Days", "--json") == (0, '{"day":"2026-01-01"}\n{"day":"2026-01-02"}\n', "")
    code, out, error = run("ask", "model", "Tokens", "count=1", "refuses=true", "--json")
    assert (code, out, "no more tokens" in error) == (1, '"0"\n', True)
    code, _, error = run("send", "model", "Tokens")
    assert (code, "use `zactor ask`" in error) == (2, True)


@pytest.mark.extra
@pytest.mark.parametrize("how", ["Ctrl-C", "kill -9", "closed pipe"])
def test_a_command_that_ends_cancels_the_handler(launched: Launched, client: Client, how: str) -> None:
    arguments = command("ask", "pool", "Tokens", "pause_s=0.01", "-t", str(launched.file))
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        assert process.stdout.readline() == b"0\n"
        if how == "closed pipe":
            process.stdout.close()
        else:
            process.send_signal(signal.SIGINT if how == "Ctrl-C" else signal.SIGKILL)
        process.wait(PATIENCE_S)
        assert b"Traceback" not in process.stderr.read()
    happens(client, "finally")


@pytest.mark.extra
def test_worker_and_balancer_replay_as_recorded(tmp_path: Path) -> None:
    with (
        Launched(tmp_path, TOPOLOGY.replace("streams", "replayed", 1)) as launched,
        Client(launched.ready().file) as client,
    ):
        for how in ("own", "blocking", "async"):
            assert list(client.stream("pool", Tokens(how=how, count=300))) == numbers(300)
            with client.stream("pool", Tokens(how=how)) as tokens:
                next(tokens)

    for node in ("model", "pool"):
        assert "as recorded" in zactor("replay", node, "-t", str(launched.file), folder=tmp_path).stdout
