"""Programs that actors start: they have a standard input of their own, and end with their process, however that ends.

Zactor ends them by numbers that it has read, so these tests run in a process namespace, in which nobody else lives.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.live.running import PATIENCE_S, Launched, alive, eventually, kind, word, zactor

pytestmark = [pytest.mark.live, pytest.mark.costly]

ALONE = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")

WAYS = ("child", "group", "session", "fork")

TOPOLOGY = f"name: starters\nnodes:\n  starter: {{kind: {kind('Starter')}, replicas: {len(WAYS)}}}\n"


def run_alone(work: Callable[[Path], None], folder: Path) -> None:
    """Run a function of this module where it sees no processes but its own."""
    if subprocess.run([*ALONE, "true"], capture_output=True).returncode != 0:
        pytest.skip("only root may make process namespaces here")
    code = f"from pathlib import Path; from {__name__} import {work.__name__} as work; work(Path({str(folder)!r}))"
    done = subprocess.run([*ALONE, sys.executable, "-c", code], capture_output=True, text=True, timeout=6 * PATIENCE_S)
    assert done.returncode == 0, done.stdout + done.stderr


@contextmanager
def started(folder: Path) -> Iterator[tuple[Launched, list[int]]]:
    """A topology whose actors have started programs in all ways, and the numbers of these."""
    with Launched(folder, TOPOLOGY) as launched:
        launched.ready()

        async def main() -> list[int]:
            async with launched.client() as client:
                asked = [
                    client.ask(client.ref(f"starter/{index}"), word("Start")(how=how), PATIENCE_S)
                    for index, how in enumerate(WAYS)
                ]
                return [pid for pids in await asyncio.gather(*asked) for pid in pids]

        pids = asyncio.run(main())
        assert len(pids) == 7
        assert all(map(alive, pids))
        yield launched, pids


def kill_nodes(folder: Path) -> None:
    bystander = subprocess.Popen(["sleep", "1000"], start_new_session=True)
    with started(folder) as (launched, pids):
        before = launched.pids()
        for pid in before:
            os.kill(pid, signal.SIGKILL)

        eventually(lambda: not any(map(alive, pids)))
        eventually(lambda: len(launched.pids()) == len(WAYS) and not set(launched.pids()) & set(before))
    assert bystander.poll() is None


def stop_in_order(folder: Path) -> None:
    with started(folder) as (launched, pids):
        zactor("down", folder=folder)

        assert not any(map(alive, pids))
        assert "killed" not in launched.text()


def kill_launcher(folder: Path) -> None:
    bystander = subprocess.Popen(["sleep", "1000"], start_new_session=True)
    with started(folder) as (launched, pids):
        launched.process.kill()

        eventually(lambda: not any(map(alive, pids)))
    assert bystander.poll() is None


@pytest.mark.extra
@pytest.mark.parametrize("work", [kill_nodes, stop_in_order, kill_launcher])
def test_what_an_actor_starts_ends_with_its_process(tmp_path: Path, work: Callable[[Path], None]) -> None:
    run_alone(work, tmp_path)


def test_a_program_reads_nothing_from_its_standard_input(tmp_path: Path) -> None:
    with Launched(tmp_path, TOPOLOGY) as launched:
        launched.ready()

        async def main() -> str:
            async with launched.client() as client:
                heard: str = await client.ask(client.ref("starter/0"), word("Say")(text=""), PATIENCE_S)
                return heard

        assert asyncio.run(main()) == "read\n"  # and found nothing: the commands of the launcher are still to come
        zactor("down", folder=tmp_path)
        assert launched.wait() == 0
        assert "killed" not in launched.text()
