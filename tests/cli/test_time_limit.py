"""A `--timeout` is for the whole command, wherever that waits."""

from __future__ import annotations

import asyncio
import signal
import socket
import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from nodes.kv import cli_lock
from tests.cli.test_removed import home as home
from tests.cli.transcript import Place
from zactor.errors import AskTimeout
from zactor.launchers import control
from zactor.live.home.folders import Home, Late
from zactor.live.interpreter import time_limit
from zactor.system.sockets import reachable

pytestmark = [pytest.mark.costly, pytest.mark.timeout(method="thread")]

FOR_EVER_S = 50

STUCK = (
    "import time\nfrom zactor import Actor\n{}\nclass Stuck(Actor):\n    def on_start(self):\n        time.sleep(500)\n"
)


@pytest.fixture(autouse=True)
def without_spare(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time_limit, "SPARE_S", 0.0)
    monkeypatch.setattr(time_limit, "AGAIN_S", 0.05)


def in_a_callback() -> None:
    async def wait() -> None:
        asyncio.get_running_loop().call_soon(time.sleep, FOR_EVER_S)
        await asyncio.sleep(FOR_EVER_S)

    asyncio.run(wait())


def also_in_its_cleanup() -> None:
    try:
        time.sleep(FOR_EVER_S)
    finally:
        time.sleep(FOR_EVER_S)


@pytest.mark.parametrize("wait", [lambda: asyncio.run(asyncio.sleep(FOR_EVER_S)), in_a_callback, also_in_its_cleanup])
def test_a_limit_ends_each_sort_of_wait_and_leaves_no_alarm(wait: Callable[[], None]) -> None:
    before = signal.getsignal(signal.SIGALRM)

    with pytest.raises(Late, match=r"^not done after 10ms: nothing$"), time_limit.time_limit(0.01, "nothing"):
        wait()

    assert (signal.getitimer(signal.ITIMER_REAL)[0], signal.getsignal(signal.SIGALRM)) == (0, before)


@pytest.mark.parametrize("line", ["stop greeter", "kill greeter", "fault pause greeter", "fs ls /"])
def test_a_command_gives_up_on_a_launcher_that_hangs(alone: Place, home: Home, line: str) -> None:
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind(reachable(home.sockets / control.SOCKET))
        silent.listen()

        done = alone.command(f"zactor {line} --timeout 200ms")

    assert done.code == 124, done.err


@pytest.mark.extra
@pytest.mark.live
def test_up_gives_up_on_an_import_that_does_not_end(alone: Place) -> None:
    (alone.folder / "stuck.py").write_text(STUCK.format("time.sleep(500)"))
    (alone.folder / "stuck.yaml").write_text("name: stuck\nnodes:\n  one: {kind: ./stuck.py:Stuck}\n")

    done = alone.run("zactor up -d stuck.yaml --timeout 100ms")

    assert done.code == 124
    assert "not done after 100ms: a file with actor classes is still being imported" in done.err


@pytest.mark.extra
@pytest.mark.live
def test_up_does_not_wait_for_the_stop_timeout_of_a_node_that_blocks_in_its_start(alone: Place) -> None:
    (alone.folder / "stuck.py").write_text(STUCK.format(""))
    (alone.folder / "stuck.yaml").write_text("name: stuck\nnodes:\n  one: {kind: ./stuck.py:Stuck, stop_timeout: 9m}\n")

    done = alone.run("zactor up -d stuck.yaml --timeout 2s")

    assert done.code == 1
    assert "process one killed" in done.out


def test_the_wait_for_a_lock_also_limits_the_wait_for_a_silent_store(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cli_lock, "LEASE_S_MIN", 0.0)
    silent: Any = SimpleNamespace(hold=lambda _ttl_s: asyncio.sleep(FOR_EVER_S))

    with pytest.raises(AskTimeout, match="the store has not answered"):
        asyncio.run(cli_lock.hold(silent, b"a", b"", 10.0, 0.01, [], print))
