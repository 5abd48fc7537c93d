"""Holds a lock while a command runs, for `zactor kv lock NAME -- COMMAND` and for `elect`.

A command that outlived its lock would run beside the next holder's command. So the lock is released only after the
command and all its subprocesses have ended, even when Ctrl-C, SIGTERM or SIGHUP ends this process. And when the lock is
lost, the command is ended. Only SIGKILL leaves the command running while the lease expires. Fencing tokens guard
against that case.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress

from zactor.errors import AskTimeout, Failure
from zactor.system.support import require_linux

from .client import HeldLease, KvClient, LeaseLost
from .locks import Lock
from .subprocesses import HOLDER as HOLDER
from .subprocesses import LOOK_S as LOOK_S
from .subprocesses import LockedCommand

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
        raise AskTimeout(f"the store has not answered for {limit_s:g} s: its peers are paused, busy or away") from None


class _EndSignals:
    """Receives the signals that end this process. The first signal terminates the command, and a second kills it."""

    def __init__(self) -> None:
        task = asyncio.current_task()
        assert task is not None, "a coroutine runs in a task"
        self.task = task
        self.number = 0
        self.again = asyncio.Event()

    def on_signal(self, number: int) -> None:
        """Cancel the task at the first signal, and set `again` at a later signal."""
        if self.number:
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
        raise LeaseLost(f"lease {lease.id} could not be kept alive for {lease.ttl_s:g} s")
    finally:
        keeping.cancel()
        ending.cancel()


async def _while_held(command: Sequence[str], token: int, keeping: asyncio.Task[None], signals: _EndSignals) -> int:
    """Run the command, and return its exit code. End the command first if the lease is lost or a signal comes."""

    def waits_for(pids: list[int]) -> None:
        started = f"the subprocesses that {command[0]} has started: {', '.join(map(str, pids))}"
        print(f"zactor: the lock is held until the end of {started}", file=sys.stderr)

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
    """Terminate a command and its subprocesses. Kill them at a second signal, or `END_S` after the lock is lost."""
    program.terminate()
    hurry = asyncio.create_task(signals.again.wait())
    await asyncio.wait((gone, hurry, keeping), return_when=asyncio.FIRST_COMPLETED)
    if keeping.done():
        await asyncio.wait((gone, hurry), timeout=END_S, return_when=asyncio.FIRST_COMPLETED)
    if not gone.done():
        await asyncio.to_thread(program.kill)
    hurry.cancel()
