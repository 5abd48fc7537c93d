"""A running topology is found by its file, whatever the environment of the caller is, and whatever was cleaned away."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.live.running import PATIENCE_S, Launched, eventually, private_runtime, zactor

pytestmark = [pytest.mark.live, pytest.mark.costly]

HELLO = "name: hello\nnodes:\n  greeter: {kind: hello.greeter}\n"
ASK = ("ask", "greeter", "Greet", "name=Ada")


@pytest.fixture
def running(tmp_path: Path) -> Iterator[Launched]:
    with Launched(tmp_path, HELLO) as launched:
        yield launched.ready()


def test_its_file_leads_to_it_from_another_environment(running: Launched, tmp_path: Path) -> None:
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    with private_runtime():
        assert zactor(*ASK, "-t", str(running.file), folder=elsewhere).stdout == "Hello, Ada!\n"
        assert zactor(*ASK, folder=tmp_path).stdout == "Hello, Ada!\n"  # beside its file
        zactor("ps", folder=elsewhere, code=5)
        assert zactor("down", "-t", str(running.file), folder=elsewhere).stdout == "hello: stopped\n"
    assert running.wait() == 0


@pytest.mark.extra
def test_it_is_there_when_the_folder_for_notes_was_removed(running: Launched, tmp_path: Path) -> None:
    runtime = Path(os.environ["XDG_RUNTIME_DIR"])
    shutil.rmtree(runtime / "zactor")

    assert zactor(*ASK, folder=tmp_path).stdout == "Hello, Ada!\n"
    zactor("kill", "greeter", folder=tmp_path)
    eventually(lambda: "process greeter restarting" in running.text() and running.book().processes["greeter"].endpoint)
    assert zactor(*ASK, folder=tmp_path).stdout == "Hello, Ada!\n"
    zactor("down", folder=tmp_path)
    assert running.wait() == 0


@pytest.mark.extra
def test_a_topology_in_a_folder_with_a_long_name_is_like_any_other(tmp_path: Path) -> None:
    deep = tmp_path / ("long" * 20) / ("longer" * 20)
    deep.mkdir(parents=True)
    with Launched(deep, HELLO + "  caller: {kind: hello.caller, links: {greeter: greeter}}\n") as launched:
        launched.ready()
        assert zactor(*ASK, folder=deep).stdout == "Hello, Ada!\n"
        zactor("down", folder=deep)
        assert launched.wait() == 0


@pytest.mark.extra
def test_a_launch_under_nohup_outlives_its_terminal(tmp_path: Path) -> None:
    with Launched(tmp_path, HELLO, inside=["nohup"]) as launched:
        launched.ready().process.send_signal(signal.SIGHUP)

        assert zactor(*ASK, folder=tmp_path).stdout == "Hello, Ada!\n"
        assert "stopping" not in launched.text()


def test_down_needs_no_number_of_the_launcher(running: Launched) -> None:
    """The lock may have the number of another process, for example when a container's launcher wrote it."""
    stranger = subprocess.Popen(["sleep", "600"])
    lock = running.home.folder / "lock"
    said = lock.read_bytes()
    other = said.replace(b'"pid":%d' % running.process.pid, b'"pid":%d' % stranger.pid)
    with lock.open("r+b") as file:
        file.write(other.rstrip().ljust(len(said)))
    try:
        assert zactor("down", folder=running.folder).stdout == "hello: stopped\n"
        assert running.wait() == 0
        assert stranger.poll() is None
    finally:
        stranger.kill()
        stranger.wait(PATIENCE_S)
