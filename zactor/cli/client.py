"""A client of the running topology, for the commands of the command line."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, NoReturn, TypeVar

import typer

from zactor.cli.common import find_running, say
from zactor.clients.topology_client import TopologyClient as TopologyClient
from zactor.errors import AskTimeout, Failure, Refused, UserError, ZactorError
from zactor.live.home.folders import Home
from zactor.replication.messages import Unavailable

A = TypeVar("A")

LOOK_S = 0.1
"""Seconds between two checks whether an answer has come."""

KILL_S = 5.0
"""Seconds to wait for the end of a process that a recovery has left behind. On a silent host, it ends later."""

SPARE_S = 0.5
"""Seconds beyond a timeout in which a client may report its own, more exact failure."""


@asynccontextmanager
async def connect(topology: str | None, folder: Path | None) -> AsyncIterator[TopologyClient]:
    """Connect to a running topology. Use this in `async with`, which gives you a client.

    `topology` and `folder` are the values of the flags `-t` and `--dir`. Raises `NotRunning` if no running topology
    matches them, and `UserError` if several do.
    """
    home, _ = find_running(topology, folder)
    async with connect_to(home) as client:
        yield client


@asynccontextmanager
async def connect_to(home: Home) -> AsyncIterator[TopologyClient]:
    """Connect to a running topology. After the block, name the hosts whose ports this computer could not reach."""
    async with TopologyClient(home) as client:
        try:
            yield client
        except Failure as failure:
            await say_blocked(client, has_failed=isinstance(failure, Unavailable) or not isinstance(failure, Refused))
            raise
        await say_blocked(client, has_failed=False)


async def say_blocked(client: TopologyClient, *, has_failed: bool) -> None:
    """Name the hosts whose ports this computer could not reach. `has_failed`: the command did not do its work."""
    for text in await client.blocked_hosts(has_failed=has_failed):
        say(f"{text}; open the ports of that host, or call this command on a host")


@asynccontextmanager
async def while_answered(client: TopologyClient, timeout_s: float) -> AsyncIterator[None]:
    """Raise `AskTimeout` in the block when no process has answered for `timeout_s`.

    A client of a replicated service counts its time from the first failed attempt, and an attempt may take longer than
    a command's `--timeout`. Time in which the loop is blocked, as by a full pipe, does not count.
    """

    async def watch() -> None:
        count = -1
        silent_s = 0.0
        while silent_s < timeout_s + SPARE_S:
            await asyncio.sleep(LOOK_S)
            before = count
            count = client._count_received()
            silent_s = silent_s + LOOK_S if count == before else 0.0
        limit.reschedule(0)

    try:
        async with asyncio.timeout(None) as limit:
            watcher = asyncio.create_task(watch())
            try:
                yield
            finally:
                watcher.cancel()
    except TimeoutError:
        if not limit.expired():
            raise
        causes = "the processes are paused, busy or unreachable; if you asked for a change, it may still take effect"
        raise AskTimeout(f"no answer came for {timeout_s:g} s: {causes}") from None


def leave_behind(client: TopologyClient, actors: Sequence[str]) -> None:
    """Tell the launcher that a recovery has left these actors behind, so that they never serve their old state again.

    Raises `UserError`. An actor that does not run now needs no kill, so the outcome has nothing to report.
    """
    from zactor.launchers.control import LeaveBehind, ask_launcher  # slow to import, and rarely needed

    try:
        if actors:
            ask_launcher(client.home, LeaveBehind(tuple(actors), KILL_S))
    except ZactorError as problem:
        raise UserError(
            f"the recovery is done, but the launcher has not noted it: {problem}. Keep {', '.join(actors)} stopped "
            "whenever the recovered state is out of their reach, or they may confirm changes that are lost"
        ) from None


def run(
    work: Callable[[TopologyClient], Coroutine[Any, Any, int | None]], topology: str | None, folder: Path | None
) -> NoReturn:
    """Connect to the running topology, await `work(client)`, and exit with the code that `work` returns."""
    raise typer.Exit(with_client(work, topology, folder) or 0)


def with_client(work: Callable[[TopologyClient], Awaitable[A]], topology: str | None, folder: Path | None) -> A:
    """Connect to the running topology in a new event loop, and return the result of `work(client)`."""

    async def joined() -> A:
        async with connect(topology, folder) as client:
            return await work(client)

    return asyncio.run(joined())
