"""Holds a lock while a command runs, for `zactor kv lock NAME -- COMMAND` and for `elect`.

A command that outlived its lock would run beside the next holder's command. So the lock is released only after the
command and all its subprocesses have ended, even when Ctrl-C, SIGTERM or SIGHUP ends this process. And when the lock is
lost, the command is ended. Only SIGKILL leaves the command running while the lease expires. Fencing tokens guard
against that case.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress

from zactor.errors import AskTimeout, Failure, UserError
from zactor.live.interpreter.orphans import end_all
from zactor.system.own_process import adopt_orphans
from zactor.system.processes import ChildProcess, ProcessTable, is_marked, next_ended_child, open_process, parent_of
from zactor.system.support import require_linux

from .client import HeldLease, KvClient, LeaseLost
from .locks import Lock

ENDINGS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

END_S = 5.0
"""The time from the loss of the lock until a command that ignores SIGTERM is killed. Another client may hold now."""

LEASE_S_MIN = 2.0
"""The least time for the store to grant the lease, even with `--wait 0s`."""


async def hold(
    kv: KvClient,
    name: bytes,
    value: bytes,
    ttl_s: float,
    wait_s: float | None,
    command: Sequence[str],
    begun: Callable[[int], None],
) -> int | None:
    """Hold a lock while a command runs; without a command, until a signal ends this process.

    Returns the exit code, or None when the lock was not free within `wait_s`. `begun` is called with the fencing token
    when the lock is held. Raises `LeaseLost` when the lock is lost; then the command has ended, too.
    """
    if command:  # only Linux can tell when all its subprocesses have ended
        require_linux("a command under a lock", "hold the lock without a command")
    loop = asyncio.get_running_loop()
    signals = _EndSignals()
    handled = [number for number in ENDINGS if signal.getsignal(number) is not signal.SIG_IGN]  # nohup(1) ignores some
    for number in handled:
        loop.add_signal_handler(number, signals.on_signal, number)
    try:
        lock = Lock(name, await _lease(kv, ttl_s, wait_s))
        return await _hold(lock, value, wait_s, command, begun, signals)
    except asyncio.CancelledError:
        if not signals.number:
            raise
        signals.task.uncancel()
        return 128 + signals.number
    finally:
        for number in handled:
            loop.remove_signal_handler(number)


async def _lease(kv: KvClient, ttl_s: float, wait_s: float | None) -> HeldLease:
    """Return a lease for the lock. Raises `AskTimeout` if the store is silent for longer than the caller waits."""
    limit_s = None if wait_s is None else max(wait_s, LEASE_S_MIN)
    try:
        async with asyncio.timeout(limit_s) as limit:
            return await kv.hold(ttl_s)
    except TimeoutError:
        if not limit.expired():
            raise
        raise AskTimeout(
            f"the store has not answered for {limit_s:g} s: its peers are paused, busy or unreachable"
        ) from None


class _EndSignals:
    """Receives the signals that end this process. The first signal terminates the command, and a second kills it."""

    def __init__(self) -> None:
        task = asyncio.current_task()
        assert task is not None, "a coroutine runs in a task"
        self.task = task
        self.number = 0
        self.is_ending = False  # the command is being ended, and a cancellation would leave it running
        self.again = asyncio.Event()

    def on_signal(self, number: int) -> None:
        """Cancel the task at the first signal, and set `again` at a later signal or while the command ends."""
        if self.number or self.is_ending:
            self.again.set()
        else:
            self.number = number
            self.task.cancel()


async def _hold(
    lock: Lock,
    value: bytes,
    wait_s: float | None,
    command: Sequence[str],
    begun: Callable[[int], None],
    signals: _EndSignals,
) -> int | None:
    """Acquire the lock, run the command while the lease is renewed, and revoke the lease.

    Return the command's exit code, or None if the lock was not free within `wait_s`. Raises `LeaseLost`.
    """
    keeping = asyncio.create_task(_keep_lease(lock.lease))
    try:
        acquiring = asyncio.create_task(lock.acquire(value, wait_s))
        try:
            await asyncio.wait((acquiring, keeping), return_when=asyncio.FIRST_COMPLETED)
            if not acquiring.done():
                await keeping
            if not await acquiring:
                return None
        finally:
            acquiring.cancel()
        token = lock._token
        begun(token)
        if not command:
            await keeping
        return await _while_held(command, token, keeping, signals)
    finally:
        keeping.cancel()
        if lock.lease.left_s:
            with suppress(Failure):  # the lease ends by itself
                await lock.lease.release()


async def _keep_lease(lease: HeldLease) -> None:
    """Renew a lease for ever. Raises `LeaseLost` as soon as the lease may have expired, before the store says so."""
    keeping = asyncio.create_task(lease.keep())
    ending = asyncio.create_task(lease.ended())
    try:
        await asyncio.wait((keeping, ending), return_when=asyncio.FIRST_COMPLETED)
        if keeping.done():
            await keeping
        raise LeaseLost(
            f"lease {lease.id} could not be kept alive: no renewal succeeded within its time to live of "
            f"{lease.ttl_s:g} s"
        )
    finally:
        keeping.cancel()
        ending.cancel()


async def _while_held(command: Sequence[str], token: int, keeping: asyncio.Task[None], signals: _EndSignals) -> int:
    """Run the command, and return its exit code. End the command first if the lease is lost or a signal comes."""

    def waits_for(pids: list[int]) -> None:
        started = f"these subprocesses of {command[0]} have ended: {', '.join(map(str, pids))}"
        print(f"zactor: the lock is held until {started}", file=sys.stderr)

    program = LockedCommand(command, {**os.environ, "ZACTOR_LOCK_TOKEN": str(token)})
    gone = asyncio.create_task(asyncio.to_thread(program.all_ended, waits_for))
    try:
        await asyncio.wait((gone, keeping), return_when=asyncio.FIRST_COMPLETED)
        if not gone.done():
            await keeping
    finally:
        if not gone.done():
            await _end(program, gone, keeping, signals)
        await gone
        code = program.code()
    return code


async def _end(
    program: LockedCommand, gone: asyncio.Task[None], keeping: asyncio.Task[None], signals: _EndSignals
) -> None:
    """Terminate a command and its subprocesses. Kill them at the next signal, or `END_S` after the lock is lost."""
    signals.is_ending = True
    program.terminate()
    hurry = asyncio.create_task(signals.again.wait())
    await asyncio.wait((gone, hurry, keeping), return_when=asyncio.FIRST_COMPLETED)  # no limit while the lock is held
    await asyncio.wait((gone, hurry), timeout=END_S, return_when=asyncio.FIRST_COMPLETED)
    if not gone.done():
        await asyncio.to_thread(program.kill)
    hurry.cancel()


# --- the command, with all its descendants, which must end before the lock is released
LOOK_S = 0.02
LOOK_S_MAX = 0.25
"""The first and the longest time between two checks whether all subprocesses have ended."""

TELL_S = 1.0
"""The time after the command's end at which the user is told which subprocesses still hold the lock."""

HOLDER = "ZACTOR_LOCK_HOLDER"
"""The environment variable that marks the subprocesses under a lock. A random suffix follows this name.

So each lock has its own variable, even if a command under a lock takes a second lock."""


class LockedCommand:
    """Starts a command, and tracks all its descendants. Raises `UserError` if the command cannot be started.

    Until `code` is called, this process adopts orphaned descendants, so that none can escape.

    The obvious way to find descendants is a new process group. But such a group could not read from the terminal, and a
    daemon would leave it. So this process adopts the orphans (prctl(2), PR_SET_CHILD_SUBREAPER). All subprocesses then
    stay its descendants, whatever they do to their sessions and environments. Where Linux refuses the adoption, a mark
    in the environment finds the subprocesses.
    """

    def __init__(self, command: Sequence[str], environment: dict[str, str]) -> None:
        mark = f"{HOLDER}_{secrets.token_hex(8)}"
        self._mark = f"{mark}=".encode()
        # A shell that has started this process by `exec` may have left children, which are not the command's.
        self._inherited = {pid for pid in ProcessTable().pids if parent_of(pid) == os.getpid()}
        _adopt_orphans(adopts=True)
        try:
            self._process = subprocess.Popen(command, env={**environment, mark: ""})  # noqa: S603 - as it was typed
        except OSError as error:
            _adopt_orphans(adopts=False)
            raise UserError(f"{command[0]} cannot be run: {error.strerror}") from None

    def code(self) -> int:
        """Reap the command, and return its exit code. After a signal the code is 128 plus the signal, as in a shell."""
        _adopt_orphans(adopts=False)
        code = self._process.wait()
        return code if code >= 0 else 128 - code

    def terminate(self) -> None:
        """Send SIGTERM to the command and all its descendants."""
        self._signal(signal.SIGTERM)
        for pid in self._others():
            with suppress(OSError), closing(open_process(pid)) as process:
                if self._belongs(pid):  # checked again: the process id may have been reused meanwhile
                    process.kill(signal.SIGTERM)

    def kill(self) -> None:
        """Kill the command and all its descendants, including any that are started meanwhile."""
        self._signal(signal.SIGKILL)
        end_all(self._belongs)

    def _signal(self, number: int) -> None:
        with suppress(OSError):  # another user owns the process
            os.kill(self._process.pid, number)  # `Popen.send_signal` would reap the child too early

    def all_ended(self, waits_for: Callable[[list[int]], None]) -> None:
        """Block until the command and all its descendants have ended.

        If descendants outlive the command by `TELL_S`, `waits_for` is called once with their process ids.
        """
        self._wait_for_command()
        pause_s = LOOK_S
        tell_s = time.monotonic() + TELL_S
        while others := self._others():
            if any([_reap(pid) for pid in others]):  # noqa: C419 - each is reaped
                continue
            if time.monotonic() > tell_s:
                waits_for(others)
                tell_s = float("inf")
            time.sleep(pause_s)
            pause_s = min(1.5 * pause_s, LOOK_S_MAX)

    def _wait_for_command(self) -> None:
        """Block until the command itself has ended. It stays a zombie until `code`, so its id cannot be reused."""
        while (pid := next_ended_child()) != self._process.pid and pid not in self._inherited:
            _reap(pid)
        ChildProcess(self._process.pid).has_ended(waits=True)

    def _others(self) -> list[int]:
        return [pid for pid in ProcessTable().pids if pid != self._process.pid and self._belongs(pid)]

    def _belongs(self, pid: int) -> bool:
        """Return whether a process descends from the command, by its ancestors or by the mark in its environment."""
        ancestor = pid
        while ancestor > 1 and ancestor not in self._inherited:
            ancestor = parent_of(ancestor)
            if ancestor == os.getpid():
                return True
        with suppress(OSError):
            return is_marked(pid, [self._mark])
        return False


def _adopt_orphans(*, adopts: bool) -> None:
    with suppress(OSError):  # then the mark in the environment finds the orphans
        adopt_orphans(adopts=adopts)


def _reap(pid: int) -> bool:
    """Reap a process if it is a child that has ended. Return whether it was reaped."""
    with suppress(ChildProcessError):
        reaped, _ = os.waitpid(pid, os.WNOHANG)
        return reaped == pid
    return False
