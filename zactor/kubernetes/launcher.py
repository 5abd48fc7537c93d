"""The launcher in a pod: it takes over what runs, starts what does not, and leaves all of it running at its end.

It keeps nothing. The run and its keys are in the Secret, and all else is with the agents. So the first launcher does
the same as every later one.
"""

from __future__ import annotations

import asyncio
import contextlib

from zactor.errors import UserError
from zactor.home import client_keys
from zactor.home.folders import Home
from zactor.kubernetes.inside import Inside
from zactor.kubernetes.switchboard import Switchboard
from zactor.launchers.changes import renumbered
from zactor.launchers.control import Control
from zactor.launchers.processes import LAUNCHER, Tell
from zactor.launchers.remote.engine import TAKE_BITS, Hosts
from zactor.launchers.run import Run
from zactor.live.book import Book

GATHER_S = 4.0
"""Seconds to wait for missing pods. An agent whose launcher has vanished calls again after `tunnel.SILENT_S`."""

RESUME_S = 2.0
"""Seconds for processes to bind before the first book. A later one is in the next book."""


async def launch(given: Inside, home: Home, tell: Tell, asked: asyncio.Event) -> None:
    """Be the launcher until `asked` is set. Raises `UserError` if this version cannot talk to the one that runs."""
    board = Switchboard(given, lambda text: tell("hosts", LAUNCHER, "warning", text), asked.set)
    leading = asyncio.create_task(_lead(given, home, tell, board, asked))
    leading.add_done_callback(lambda _task: asked.set())
    await asked.wait()
    leading.cancel()
    with contextlib.closing(board), contextlib.suppress(asyncio.CancelledError):
        await leading
    if board.misfit:
        raise UserError(board.misfit)


async def _lead(given: Inside, home: Home, tell: Tell, board: Switchboard, asked: asyncio.Event) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(GATHER_S):
            await board.complete.wait()
    while True:  # a pod that calls late may know a higher epoch
        await _take(given, home, tell, asked)
        await asyncio.sleep(0.1)


async def _take(given: Inside, home: Home, tell: Tell, asked: asyncio.Event) -> None:
    """Take over, and return when an agent refuses this epoch."""
    changed = asyncio.Event()
    hosts = Hosts(
        given.topology, home.folder.parent, changed.set, lambda text: tell("hosts", LAUNCHER, "warning", text)
    )
    found = await hosts.open(lambda _known: home.cluster(given.cluster), None, take=True)
    book = (found.newest and found.newest.book) or Book(0, given.keys.run, {}, {}, key=given.keys.hello)
    topology = renumbered(given.topology, {name: entry.number for name, entry in book.processes.items()})
    hosts.use(topology)
    run = Run(topology, home, given.keys.run, hosts, tell)
    run.first_version, run.curve = found.take << TAKE_BITS, home.curve(given.keys.key)
    run.programs = book.programs or client_keys.read(home)
    client_keys.write(home, run.programs)
    control = Control(run, home, asked.set)
    await control.open()
    try:
        await run.resume(book, RESUME_S)
        tell("launcher", LAUNCHER, "ready", f"take {found.take}; {len(found.met)} of {len(topology.hosts)} pods answer")
        while not hosts.over:
            changed.clear()
            run.look_at_hosts()
            run.revive(hosts.unused)
            await changed.wait()
    finally:
        await control.close()
        await run.hand_over(hosts.over or "its pod ends")
