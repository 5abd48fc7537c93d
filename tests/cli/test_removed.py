"""No command hangs when a user has removed the folders of a running topology, or has stopped its launcher."""

from __future__ import annotations

import asyncio
import errno
import json
import shutil
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli.transcript import Place
from tests.launchers.story import pair
from zactor.launchers import control
from zactor.launchers.launcher import occupied
from zactor.live.home import book_signal, discovery
from zactor.live.home.folders import Home, Unreachable
from zactor.live.home.runfiles import RunFiles

pytestmark = pytest.mark.costly

RUN = "20240306-100000-0000"


@pytest.fixture
def home(alone: Place, monkeypatch: pytest.MonkeyPatch) -> Iterator[Home]:
    """The home of `hello.yaml`, locked by a launcher that does nothing."""
    monkeypatch.setenv("XDG_RUNTIME_DIR", alone.environment["XDG_RUNTIME_DIR"])
    made = Home(alone.folder / ".zactor/hello", "hello")
    made.make()
    made.make_run(RUN)
    made.acquire(RUN, str((alone.folder / "hello.yaml").resolve()))
    yield made
    made.release()


@pytest.mark.extra
@pytest.mark.live
def test_commands_go_on_after_the_runs_were_removed(alone: Place) -> None:
    alone.run("zactor up -d hello.yaml")

    for line in ("ask greeter Greet name=world", "up -d hello.yaml", "kill greeter", "logs"):
        # In one step, since the process that starts after the kill makes new files there.
        removed = (alone.folder / ".zactor/hello/runs").rename(alone.folder / f"before-{line.split()[0]}")
        shutil.rmtree(removed, ignore_errors=True)
        done = alone.run(f"zactor {line}")
        assert done.code == 0, done.err

    assert "was removed while the topology was running" in done.err
    assert alone.command("zactor down").out == "hello: stopped\n"


@pytest.mark.extra
@pytest.mark.live
def test_down_ends_a_topology_whose_folder_was_removed(alone: Place) -> None:
    alone.run("zactor up -d hello.yaml")
    pid = json.loads(alone.command("zactor ps --json").out)["pid"]
    shutil.rmtree(alone.folder / ".zactor")

    for line in ("ask greeter Greet name=world", "ps", "up -d hello.yaml"):
        done = alone.run(f"zactor {line}")
        assert (done.code, done.err.rpartition("; ")[2]) == (1, "stop it with: zactor down -t hello\n")

    assert alone.command("zactor down")[:2] == (0, "hello: stopped\n")
    assert not Path(f"/proc/{pid}").exists()
    assert alone.command("zactor ps").code == 5


@pytest.mark.extra
@pytest.mark.live
def test_commands_work_in_a_folder_that_was_removed(alone: Place) -> None:
    alone.run("zactor up -d hello.yaml")
    leave = "mkdir old; cd old; rmdir ../old"

    assert "greeter" in alone.shell(f"{leave}; zactor ls && zactor logs && zactor ps").out
    assert "the current folder was removed" in alone.shell(f"{leave}; zactor check ../hello.yaml").err
    assert alone.command("zactor down").code == 0


def test_a_launch_that_a_full_disk_refuses_leaves_no_run_to_hide_the_last_one(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "no space")

    home.release()
    monkeypatch.setattr(Home, "note", full)

    with pytest.raises(OSError, match="no space"), occupied(home, pair()):
        pass

    assert home.runs() == [RUN]


def test_removed_files_are_written_again_with_their_newest_content(home: Home) -> None:
    folder, removals = home.run_folder(RUN), []

    async def scenario() -> None:
        files = RunFiles(folder, lambda _trouble: None, home.sockets, lambda: removals.append(1))
        files.write("run.json", 1)
        files.write("book.json", 2)
        (folder / "run.json").unlink()
        lock = home.running()
        assert lock is not None
        await asyncio.to_thread(discovery.require_files, home, lock)
        shutil.rmtree(folder)
        files.write("book.json", 3)
        files.close()

    asyncio.run(scenario())

    assert [(folder / name).read_text() for name in ("run.json", "book.json")] == ["1", "3"]
    assert len(removals) == 2


def test_a_launcher_that_does_not_write_its_files_again_is_named(
    alone: Place, home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(discovery, "REWRITE_S", 0.01)
    with socket.socket(socket.AF_UNIX) as deaf:
        deaf.bind(str(home.sockets / book_signal.SOCKET))
        deaf.listen()

        done = alone.command("zactor ps")

    assert (done.code, "has not recreated it" in done.err) == (1, True)


@pytest.mark.parametrize("line", ["ask greeter Greet name=world", "kv get key", "state get counter"])
@pytest.mark.platform
def test_a_start_that_does_not_end_is_not_waited_for_beyond_the_timeout(alone: Place, home: Home, line: str) -> None:
    done = alone.command(f"zactor {line} --timeout 10ms")

    assert (done.code, "hello is still being started after 0.01 s" in done.err) == (124, True)


def test_a_stopped_launcher_gets_no_request_to_carry_out_later(home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(control, "is_stopped", lambda _pid: True)
    with socket.socket(socket.AF_UNIX) as launcher:
        launcher.bind(str(home.sockets / control.SOCKET))
        launcher.listen()

        with pytest.raises(Unreachable, match="nothing was done: the launcher of hello is suspended"):
            control.ask_launcher(home, control.Nodes("stop", ("greeter",), 1.0))

        with launcher.accept()[0] as connection:
            assert connection.recv(1) == b""


@pytest.mark.live
def test_closed_standard_output_is_an_error(alone: Place) -> None:
    done = alone.shell("zactor ls >&- <&-")

    assert (done.code, done.err.startswith("zactor: nothing was done: standard output is closed")) == (1, True)
