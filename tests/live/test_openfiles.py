"""More clients than a process has files for: those who fit are answered, the others are told why, and nothing ends."""

from __future__ import annotations

import asyncio
import os
import re
import resource
import socket
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from subprocess import PIPE

import pytest

from nodes.hello.messages import Greet
from tests.live.running import PATIENCE_S, Launched, eventually
from zactor.clients.blocking import AsyncClient
from zactor.errors import ConnectionLost
from zactor.live.net.openfiles import ENOUGH, raise_limit

pytestmark = [pytest.mark.live, pytest.mark.costly]

CLIENTS = 100

TOPOLOGY = """\
name: crowd
nodes:
  greeter: {kind: hello.greeter}
"""

BUSY = """\
import asyncio, resource, sys
resource.setrlimit(resource.RLIMIT_NOFILE, (512, 512))
from zactor.live.ports.ports import Ports
from zactor.live.world import LiveWorld
from zactor.world import Listen

async def main():
    address = f"ipc://{sys.argv[1]}"
    if sys.argv[2] == "world":
        open_ = LiveWorld("busy", number=1, incarnation=1, run="r")
        open_.bind(address)
    else:
        told = asyncio.Event()
        open_ = Ports(lambda *_: told.set())
        open_.begin(1, Listen("balancer", address, False))
        await told.wait()
    print("bound", flush=True)
    sys.stdin.readline()  # a handler is busy
    await asyncio.sleep(0)
    print("still there", flush=True)
    closing = open_.close()
    if closing is not None:
        await closing

asyncio.run(main())
"""


@pytest.mark.parametrize(
    ("soft", "hard", "raised"),
    [
        (1024, 524_288, ENOUGH),
        (1024, 4096, 4096),
        (4096, 4096, None),
        (524_288, 524_288, None),
        (256, resource.RLIM_INFINITY, ENOUGH),
        (resource.RLIM_INFINITY, resource.RLIM_INFINITY, None),
    ],
)
def test_the_soft_limit_is_raised_to_the_hard_one_and_never_beyond_what_is_enough(
    monkeypatch: pytest.MonkeyPatch, soft: int, hard: int, raised: int | None
) -> None:
    asked: list[tuple[int, int]] = []
    monkeypatch.setattr(resource, "getrlimit", lambda _: (soft, hard))
    monkeypatch.setattr(resource, "setrlimit", lambda _, limits: asked.append(limits))

    most = raise_limit()

    assert asked == ([] if raised is None else [(raised, hard)])
    assert most == (ENOUGH if hard not in range(ENOUGH) else hard)


async def ask(client: AsyncClient) -> str:
    try:
        return await client.ask("greeter", Greet(name="you"), timeout_s=PATIENCE_S)
    except ConnectionLost as problem:
        return str(problem)


async def ask_all(launched: Launched) -> Counter[str]:
    """Answers to many clients that come at once; none of them goes before all have an answer."""
    clients = [launched.client() for _ in range(CLIENTS)]
    for client in clients:
        await client.__aenter__()
    heard = await asyncio.gather(*map(ask, clients))
    refused = next((client for client, answer in zip(clients, heard, strict=True) if "refused" in answer), None)
    await asyncio.gather(*(client.close() for client in clients if client is not refused))
    if refused is not None:  # there is room again
        while await ask(refused) != "Hello, you!":
            continue
        await refused.close()
    return Counter(heard)


@pytest.mark.extra
def test_the_soft_limit_of_open_files_limits_nobody(tmp_path: Path) -> None:
    with Launched(tmp_path, TOPOLOGY, inside=("prlimit", "--nofile=128:")) as launched:
        assert asyncio.run(ask_all(launched.ready())) == {"Hello, you!": CLIENTS}


def test_beyond_the_hard_limit_clients_are_refused_by_an_error_that_names_it(tmp_path: Path) -> None:
    with Launched(tmp_path, TOPOLOGY, inside=("prlimit", "--nofile=256:256")) as launched:
        pid = launched.ready().pid("greeter")
        heard = asyncio.run(ask_all(launched))
        assert launched.pid("greeter") == pid

    answered = heard.pop("Hello, you!")
    (refused,) = heard
    assert re.search(r"takes no more clients now: .* 256 files open.* ulimit -Hn", refused)
    assert answered > 20
    assert answered + heard[refused] == CLIENTS


@pytest.mark.parametrize("what", ["world", "port"])
def test_whoever_comes_while_a_handler_is_busy_cannot_use_up_all_files(runtime: Path, what: str) -> None:
    path = str(runtime / "busy")
    raise_limit()
    with subprocess.Popen((sys.executable, "-c", BUSY, path, what), stdin=PIPE, stdout=PIPE, text=True) as busy:
        assert busy.stdout is not None
        assert busy.stdout.readline() == "bound\n"
        with ExitStack() as strangers:
            # A port hides its file. An inbox leaves the connections in the system's queue.
            for count in range(600):
                if not os.path.exists(path):
                    break
                strangers.enter_context(socket.socket(socket.AF_UNIX)).connect_ex(path)
                if what == "port" and count > 400:  # on a busy computer, the thread that hides the file needs its turn
                    time.sleep(0.01)
            assert os.path.exists(path) == (what == "world")
        eventually(lambda: os.path.exists(path))
        said, _ = busy.communicate("go on\n", timeout=PATIENCE_S)
    assert said == "still there\n"
