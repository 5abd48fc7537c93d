"""Commands on a long link. The host is behind a relay, which stands for NAT and delays all bytes."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
from collections.abc import Iterator
from functools import partial

import pytest

from tests.live.running import Launched, eventually, private_runtime, processes_here, zactor

pytestmark = pytest.mark.extra

OUTSIDE, INSIDE = (f"127.{net}.{os.getpid() >> 7 & 127}.{os.getpid() & 127 | 1}" for net in (200, 201))
PORTS = range(5000, 5004)
DELAY_S = 0.2

FAR = f"""
name: far
hosts:
  a: {{address: {OUTSIDE}, listen: {INSIDE}, folder: FOLDER/a, ports: 5000..5003}}
nodes:
  greeter: {{kind: hello.greeter}}
  kv: {{kind: raft.peer, settings: {{machine: kv.store}}}}
"""


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    loop = asyncio.get_running_loop()
    with contextlib.suppress(ConnectionError):
        while part := await reader.read(1 << 16):
            loop.call_later(DELAY_S, lambda part=part: writer.is_closing() or writer.write(part))
    await asyncio.sleep(DELAY_S)


async def _pass_on(port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(ConnectionError, asyncio.CancelledError):
        await asyncio.sleep(2 * DELAY_S)  # the handshake of TCP
        answers, inward = await asyncio.open_connection(INSIDE, port)
        with contextlib.closing(inward):
            copies = [asyncio.create_task(_copy(*ends)) for ends in ((reader, inward), (answers, writer))]
            await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)
            for copy in copies:
                copy.cancel()


@contextlib.contextmanager
def relay() -> Iterator[None]:
    listens, ends = threading.Event(), threading.Event()

    async def serve() -> None:
        servers = [await asyncio.start_server(partial(_pass_on, port), OUTSIDE, port) for port in PORTS]
        listens.set()
        await asyncio.to_thread(ends.wait)
        for server in servers:
            server.close()

    thread = threading.Thread(target=lambda: asyncio.run(serve()))
    thread.start()
    try:
        assert listens.wait(30)
        yield
    finally:
        ends.set()
        thread.join()


@pytest.fixture(scope="module")
def far(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Launched]:
    """A topology with the key file `far.key`, whose clients come through the relay."""
    folder = tmp_path_factory.mktemp("far")
    with private_runtime(), relay(), Launched(folder, FAR.replace("FOLDER", str(folder))) as found:
        found.ready()
        zactor("kv", "put", "greeting", "hello", folder=folder)
        zactor("key", "new", "far", folder=folder)
        yield found
        zactor("down", "-t", "far", folder=folder)
        eventually(lambda: not processes_here())


@pytest.mark.parametrize(
    ("line", "shown"),
    [("raft status", "leader"), ("kv status", "DIGEST"), ("ps", "ready"), ("ask greeter Greet name=you", "Hello, you")],
)
def test_the_time_for_an_answer_begins_when_the_connection_stands(far: Launched, line: str, shown: str) -> None:
    done = zactor(*line.split(), "-t", "far.key", folder=far.folder)

    assert shown in done.stdout
    assert "no answer" not in done.stdout + done.stderr


def test_a_leader_that_does_not_answer_is_not_said_to_be_missing(far: Launched) -> None:
    zactor("fault", "pause", "kv", folder=far.folder)
    done = zactor("raft", "status", folder=far.folder, code=1)
    rows = zactor("ps", "--json", folder=far.folder)
    zactor("fault", "heal", folder=far.folder)

    assert (
        done.stderr == "zactor: no leader has answered, but a silent peer may be the leader: no answer came from kv\n"
    )
    assert "is open, and its process does not answer" in rows.stdout
    assert "cannot reach" not in rows.stderr
