"""Processes that are forked from a prepared one are like those that are started by themselves, and do not need it."""

from __future__ import annotations

import asyncio
import os
import resource
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from tests.launchers.test_local import Heard, assignment, book
from tests.live.running import eventually, eventually_in_loop
from zactor.launchers.forkserver import ForkServer
from zactor.launchers.local import EXIT_UNKNOWN, Child, Local

pytestmark = pytest.mark.live


def parent_of(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


def command_line(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/cmdline").read_text().rstrip("\0 ").split("\0")


def prepared_of(parent: int) -> list[int]:
    """The fork servers that a process has made."""
    found = subprocess.run(["pgrep", "-P", str(parent), "-f", "zactor.live.prepared"], capture_output=True, text=True)
    return [int(line) for line in found.stdout.split()]


def with_a_process(folder: Path, work: Callable[[Local, Child, Heard], Awaitable[None]]) -> Heard:
    """Start a greeter, do something, and end it if it has not ended."""
    heard = Heard()

    async def main() -> None:
        engine = Local()
        child = await engine.start(assignment(folder), folder / "out", heard.reports.append, heard.codes.append)
        assert isinstance(child, Child)
        await eventually_in_loop(lambda: heard.last("bound"))
        await work(engine, child, heard)
        child.kill()
        await eventually_in_loop(lambda: heard.codes)
        engine.close()

    asyncio.run(main())
    assert prepared_of(os.getpid()) == []
    return heard


@pytest.mark.extra
def test_it_has_imported_no_kind_and_started_no_thread() -> None:
    look = (
        "import sys, threading, zactor.live.prepared;"
        "print([name for name in sys.modules if name.partition('.')[0] == 'nodes'], threading.active_count())"
    )

    done = subprocess.run([sys.executable, "-P", "-c", look], capture_output=True, text=True)

    assert done.stdout == "[] 1\n"


@pytest.mark.extra
def test_a_process_is_a_child_of_its_launcher_and_leads_a_session_of_its_own(tmp_path: Path) -> None:
    async def work(_engine: Local, child: Child, _heard: Heard) -> None:
        assert parent_of(child.pid) == os.getpid()
        assert os.getsid(child.pid) == child.pid
        assert command_line(child.pid) == ["zactor.live.main", "greeter", str(os.getpid())]

    assert with_a_process(tmp_path, work).codes == [-signal.SIGKILL]


@pytest.mark.extra
def test_a_prepared_process_that_is_killed_takes_nothing_with_it_and_another_one_follows(
    tmp_path: Path,
) -> None:
    async def work(engine: Local, child: Child, heard: Heard) -> None:
        [prepared] = engine._prepared.values()
        os.kill(prepared.pid, signal.SIGKILL)
        eventually(lambda: prepared_of(os.getpid()) == [])

        later = Heard()
        for _ in range(2):  # by itself, and from a new prepared one
            later.codes.clear()
            (tmp_path / "later").mkdir(exist_ok=True)
            another = await engine.start(
                assignment(tmp_path / "later"), tmp_path / "later.out", later.reports.append, later.codes.append
            )
            await eventually_in_loop(lambda: later.last("bound"))
            another.stop("enough")
            await eventually_in_loop(lambda: later.codes)
            assert later.codes == [0]

        child.push(book(heard))
        await eventually_in_loop(lambda: heard.last("life"))
        assert len(prepared_of(os.getpid())) == 1

    with_a_process(tmp_path, work)


@pytest.mark.extra
@pytest.mark.parametrize("turns", range(1, 5))
def test_a_start_that_is_cancelled_leaves_no_process(
    tmp_path: Path, turns: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zactor.launchers.forkserver.LATE_ANSWER_S", 60.0)

    def children() -> set[str]:
        return set(subprocess.run(["pgrep", "-P", str(os.getpid())], capture_output=True, text=True).stdout.split())

    async def work(engine: Local, _child: Child, _heard: Heard) -> None:
        before = children()
        starting = asyncio.create_task(engine.start(assignment(tmp_path), tmp_path / "two", print, print))
        await asyncio.sleep(0)
        eventually(lambda: children() - before)
        for _ in range(turns - 1):
            await asyncio.sleep(0)
        starting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await starting
        assert children() <= before

    with_a_process(tmp_path, work)


@pytest.mark.extra
def test_a_process_inherits_what_its_launcher_has_when_it_is_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    soft, hard = resource.getrlimit(resource.RLIMIT_CORE)

    async def work(engine: Local, _child: Child, _heard: Heard) -> None:
        (tmp_path / "elsewhere").mkdir()
        monkeypatch.setenv("ZACTOR_TEST_WORD", "new")
        monkeypatch.chdir(tmp_path / "elsewhere")
        resource.setrlimit(resource.RLIMIT_CORE, (0, hard))
        heard = Heard()
        child = await engine.start(assignment(tmp_path), tmp_path / "two", heard.reports.append, heard.codes.append)
        proc = Path(f"/proc/{child.pid}")
        try:
            assert b"ZACTOR_TEST_WORD=new\0" in (proc / "environ").read_bytes()
            assert (proc / "cwd").resolve() == tmp_path / "elsewhere"
            assert resource.prlimit(child.pid, resource.RLIMIT_CORE)[0] == 0
        finally:
            resource.setrlimit(resource.RLIMIT_CORE, (soft, hard))
            child.kill()
            await eventually_in_loop(lambda: heard.codes)

    with_a_process(tmp_path, work)


@pytest.mark.extra
def test_the_end_of_a_process_that_the_program_has_waited_for_itself_is_noticed(tmp_path: Path) -> None:
    async def work(_engine: Local, child: Child, _heard: Heard) -> None:
        child.kill()
        os.waitpid(child.pid, 0)  # noqa: ASYNC222 - as a program does that reaps all its children

    assert with_a_process(tmp_path, work).codes == [EXIT_UNKNOWN]


@pytest.mark.extra
def test_a_program_that_adopts_orphans_of_its_own_goes_on_to_do_so(tmp_path: Path) -> None:
    program = f"""\
import asyncio, ctypes, pathlib
prctl = ctypes.CDLL(None).prctl
prctl(36, 1, 0, 0, 0)
from tests.launchers.test_local import Heard, assignment
from zactor.launchers.local import Local
async def main():
    engine = Local()
    heard = Heard()
    child = await engine.start(assignment(pathlib.Path({str(tmp_path)!r})), pathlib.Path({str(tmp_path / "out")!r}),
        heard.reports.append, heard.codes.append)
    child.kill()
    while not heard.codes:
        await asyncio.sleep(0.001)
    engine.close()
asyncio.run(main())
answer = ctypes.c_int()
prctl(37, ctypes.byref(answer), 0, 0, 0)
print(answer.value)
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)

    assert done.stdout == "1\n", done.stderr


def test_a_prepared_process_ends_when_nobody_refers_to_it() -> None:
    prepared = ForkServer.spawned()
    assert len(prepared_of(os.getpid())) == 1

    del prepared

    assert prepared_of(os.getpid()) == []


@pytest.mark.extra
def test_a_changed_file_of_a_shipped_kind_outdates_the_prepared_process(monkeypatch: pytest.MonkeyPatch) -> None:
    import nodes.hello
    from zactor.launchers import forkserver as module

    async def main() -> None:
        prepared = ForkServer.spawned()
        with open(os.devnull, "r+b") as nothing:
            module.end_child(await prepared.start("p", "mark", [nothing.fileno()] * 3, ["hello.greeter", "./a.py:A"]))
        assert not prepared.is_outdated()

        state = module.state_of
        monkeypatch.setattr(module, "state_of", lambda file: None if file == nodes.hello.__file__ else state(file))

        assert prepared.is_outdated()
        prepared.close()

    asyncio.run(main())
