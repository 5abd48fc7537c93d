"""`kv lock` and `kv elect` hold their lock exactly as long as their command runs. No process is started."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import pytest

from nodes.kv import cli_lock
from nodes.kv.locks import Lock, places
from tests.nodes.kv.terminal import Shown, Terminal
from zactor.errors import AskTimeout, UserError
from zactor.replication.messages import Submit
from zactor.testing.loop import StageLoop
from zactor.testing.stage import Stage

pytestmark = pytest.mark.costly


class Shell(Terminal):
    """A terminal with the command `run SECONDS`, and `deaf SECONDS`, which ignores SIGTERM. SIGHUP is ignored.

    `events` has what happened to the command, when, and whether the store had a lock's key then.
    """

    def __init__(self, stage: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(stage, monkeypatch)
        self.handlers: dict[int, Callable[[], None]] = {}
        self.events: list[tuple[str, float, bool]] = []
        monkeypatch.setattr(cli_lock, "LockedCommand", partial(Command, self))
        monkeypatch.setattr(cli_lock, "require_linux", lambda *_words: None)
        monkeypatch.setattr(asyncio, "to_thread", lambda function, *arguments: function(*arguments))
        monkeypatch.setattr(signal, "getsignal", {signal.SIGHUP: signal.SIG_IGN}.get)
        monkeypatch.setattr(StageLoop, "add_signal_handler", self._handle)
        monkeypatch.setattr(StageLoop, "remove_signal_handler", self.handlers.pop)

    def _handle(self, number: int, handler: Callable[..., None], *arguments: object) -> None:
        self.handlers[number] = partial(handler, *arguments)

    def signal_after(self, seconds: float, number: int = signal.SIGTERM) -> None:
        self.after(seconds, lambda: self.handlers.get(number, list)())

    def revoke_after(self, seconds: float) -> None:
        self.after(seconds, lambda: self.kv.revoke(max(self.store.leases.by_id)))

    def note(self, event: str) -> None:
        self.events.append((event, self.passed_s, bool(self.values())))


class Command:
    """A `LockedCommand` of a `Shell`. Its blocking methods are coroutines."""

    def __init__(self, shell: Shell, words: list[str], environment: dict[str, str]) -> None:
        self._shell = shell
        self._name, self._seconds = words
        self._ended = asyncio.Event()
        first = min(shell.store.items.by_key.values(), key=lambda item: item.created)
        assert environment["ZACTOR_LOCK_TOKEN"] == str(first.created)
        shell.note("began")

    async def all_ended(self, _waits_for: object) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._ended.wait(), float(self._seconds))
        self._shell.note("ended")

    def terminate(self) -> None:
        self._shell.note("terminated")
        if self._name != "deaf":
            asyncio.get_running_loop().call_later(1, self._ended.set)

    async def kill(self) -> None:
        self._shell.note("killed")
        self._ended.set()

    def code(self) -> int:
        return 7


@pytest.fixture
def shell(virtual: Stage, monkeypatch: pytest.MonkeyPatch) -> Shell:
    return Shell(virtual, monkeypatch)


def held(shell: Shell) -> Lock:
    lock = Lock(b"job", shell.do(lambda kv: kv.hold(60)))
    shell.do(lambda _kv: lock.acquire())
    return lock


def test_a_command_waits_for_the_lock_and_keeps_it_beyond_its_ttl(shell: Shell) -> None:
    shell.after(11, held(shell).release)
    shell.signal_after(12, signal.SIGHUP)

    assert shell.run("lock job --ttl 3s -- run 5") == Shown("", 7)
    assert shell.events == [("began", 11, True), ("ended", 16, True)]
    assert (shell.values(), shell.handlers) == ({}, {})


@pytest.mark.parametrize(
    ("command", "signals_s", "events"),
    [
        ("run", [1], [("terminated", 1), ("ended", 2)]),
        ("deaf", [1], [("terminated", 1), ("ended", 9)]),
        ("deaf", [1, 2], [("terminated", 1), ("killed", 2), ("ended", 2)]),
    ],
)
def test_a_signal_ends_the_command_before_the_lock_and_only_a_second_one_kills(
    shell: Shell, command: str, signals_s: list[int], events: list[tuple[str, int]]
) -> None:
    for seconds in signals_s:
        shell.signal_after(seconds)

    assert shell.run(f"lock job -- {command} 9") == Shown("", 128 + signal.SIGTERM)
    assert shell.events[1:] == [(*event, True) for event in events]
    assert shell.values() == {}


@pytest.mark.parametrize(
    ("command", "signals_s", "events"),
    [
        ("run", [], [("terminated", 1), ("ended", 2)]),
        ("deaf", [], [("terminated", 1), ("killed", 6), ("ended", 6)]),
        ("deaf", [2], [("terminated", 1), ("killed", 2), ("ended", 2)]),
    ],
)
def test_a_command_does_not_outlive_a_lost_lock_for_long(
    shell: Shell, command: str, signals_s: list[int], events: list[tuple[str, int]]
) -> None:
    shell.revoke_after(0.5)
    for seconds in signals_s:
        shell.signal_after(seconds)

    shown = shell.run(f"lock job --ttl 3s -- {command} 20")

    assert shell.events[1:] == [(*event, False) for event in events]
    assert (shown.code, shown.error[:17]) == (1, "there is no lease")


@pytest.mark.parametrize("is_waiting", [False, True])
def test_a_holder_or_a_waiter_without_a_connection_gives_up_before_its_lease_ends(
    shell: Shell, is_waiting: bool
) -> None:
    if is_waiting:
        held(shell)
    shell.after(0.1, lambda: shell.fail(AskTimeout("late"), Submit))

    shown = shell.run("lock job --ttl 1700ms")

    assert (shown.code, shell.passed_s) == (1, 1.6)
    assert shown.error.endswith("no renewal succeeded within its time to live of 1.7 s")


@pytest.mark.parametrize(("line", "verb", "value"), [("lock job", "holds", b""), ("elect job me", "leads", b"me")])
def test_without_a_command_the_lock_is_held_until_ctrl_c_on_any_system(
    shell: Shell, monkeypatch: pytest.MonkeyPatch, line: str, verb: str, value: bytes
) -> None:
    def refuse(*_words: str) -> None:
        raise UserError("only on Linux")

    monkeypatch.setattr(cli_lock, "require_linux", refuse)
    items: list[Any] = []
    shell.after(1, lambda: items.extend(shell.store.items.by_key.values()))
    shell.signal_after(2, signal.SIGINT)

    shown = shell.run(line)

    (item,) = items
    assert shown == Shown(f"{verb} job, token {item.created}; Ctrl-C ends it\n", 130)
    assert (item.value, shell.passed_s, shell.values()) == (value, 2, {})
    assert shell.run(f"{line} -- run 1") == Shown("", 2, "only on Linux")
    assert shell.run(line, ctrl_c_s=1).code == 130


def test_a_wait_ends_in_time_and_leaves_the_queue(shell: Shell) -> None:
    held(shell)

    assert shell.run("lock job --wait 1500ms -- run 1") == Shown("", 124, "job was not acquired within 1.5 s")
    assert (shell.passed_s, shell.events) == (1.5, [])
    assert len(shell.do(lambda kv: kv.range(*places(b"job"))).items) == len(shell.store.leases.by_id) == 1

    shell.fail(AskTimeout("late"))
    for wait_s, limit_s in ((0, 2), (3, 3)):
        shown = shell.run(f"lock job --wait {wait_s}s")
        assert (shown.code, shell.passed_s) == (124, limit_s)
        assert f"the store has not answered for {limit_s} s" in shown.error
    assert shell.run("lock job")[1:] == (124, "AskTimeout: late")


# --- the subprocesses of a command
COMMAND, CHILD, ORPHAN, MARKED, INHERITED, OF_INHERITED, STRANGER = range(5_000_001, 5_000_008)  # above all real ids


class System:
    """A table of processes, in place of the calls by which `LockedCommand` uses Linux."""

    pid = COMMAND

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.parents = {INHERITED: os.getpid(), OF_INHERITED: INHERITED, STRANGER: 1}
        self.ends_s = {COMMAND: 0.0, ORPHAN: 0.0, CHILD: 3.0, MARKED: 2.0}
        self.ended = [ORPHAN, INHERITED]
        self.signals: list[tuple[int, int]] = []
        self.now_s = 0.0
        self.code = 0
        for module, name, stand_in in (
            (cli_lock, "ProcessTable", lambda: self),
            (cli_lock, "ChildProcess", lambda _pid: self),
            (cli_lock, "open_process", partial(Handle, self)),
            (cli_lock, "parent_of", lambda pid: self.parents.get(pid, 0)),
            (cli_lock, "is_marked", lambda pid, _marks: pid == MARKED),
            (cli_lock, "next_ended_child", lambda: self.ended.pop(0)),
            (cli_lock, "adopt_orphans", lambda adopts: None),
            (cli_lock, "end_all", self._end_all),
            (subprocess, "Popen", self._start),
            (os, "kill", lambda pid, number: self.signals.append((pid, number))),
            (os, "waitpid", self._reap),
            (time, "monotonic", lambda: self.now_s),
            (time, "sleep", self._sleep),
        ):
            monkeypatch.setattr(module, name, stand_in)

    @property
    def pids(self) -> list[int]:
        return list(self.parents)

    def wait(self) -> int:
        return self.code

    def has_ended(self, *, waits: bool) -> bool:
        return waits

    def _start(self, _words: object, env: dict[str, str]) -> System:
        self.parents |= {COMMAND: os.getpid(), CHILD: COMMAND, ORPHAN: os.getpid(), MARKED: 1}
        return self

    def _end_all(self, belongs: Callable[[int], bool]) -> None:
        self.signals += [(pid, signal.SIGKILL) for pid in self.pids if belongs(pid)]

    def _reap(self, pid: int, _flags: int) -> tuple[int, int]:
        if self.ends_s[pid] > self.now_s:
            return 0, 0
        del self.parents[pid]
        return pid, 0

    def _sleep(self, seconds: float) -> None:
        self.now_s += seconds


class Handle:
    """The `Pidfd` of a process of a `System`."""

    def __init__(self, system: System, pid: int) -> None:
        self.kill = lambda number: system.signals.append((pid, number))
        self.close = list


@pytest.mark.parametrize(("method", "number"), [("terminate", signal.SIGTERM), ("kill", signal.SIGKILL)])
def test_a_signal_reaches_all_subprocesses_of_the_command_and_nobody_else(method: str, number: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        system = System(patch)

        getattr(cli_lock.LockedCommand(["job"], {}), method)()

    assert set(system.signals) == {(pid, number) for pid in (COMMAND, CHILD, ORPHAN, MARKED)}


def test_a_stranger_that_has_got_the_id_of_a_subprocess_is_not_terminated() -> None:
    def reused(pid: int) -> Handle:
        system.parents[CHILD] = STRANGER
        return Handle(system, pid)

    with pytest.MonkeyPatch.context() as patch:
        system = System(patch)
        patch.setattr(cli_lock, "open_process", reused)

        cli_lock.LockedCommand(["job"], {}).terminate()

    assert [pid for pid, _ in system.signals] == [COMMAND, ORPHAN, MARKED]


@pytest.mark.parametrize(("code", "shown"), [(0, 0), (3, 3), (-9, 137)])
def test_the_user_is_told_once_which_subprocesses_outlive_the_command(code: int, shown: int) -> None:
    told = []
    with pytest.MonkeyPatch.context() as patch:
        system = System(patch)
        system.code = code
        command = cli_lock.LockedCommand(["job"], {})

        command.all_ended(lambda pids: told.append((int(system.now_s), pids)))

        assert command.code() == shown
    assert (told, system.ended) == ([(1, [CHILD, MARKED])], [])
    assert 3 <= system.now_s <= 3 + cli_lock.LOOK_S_MAX
