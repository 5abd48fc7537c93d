"""The launcher of a topology: it has the run and the socket for requests until the topology is down.

`up` uses it, and so do programs that launch a topology. They differ in who ends the topology, so each passes `asked`,
an event that is set for that.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import shutil
from collections.abc import Coroutine, Iterator, Mapping
from typing import Any

from zactor.errors import UserError
from zactor.home import client_keys
from zactor.home.folders import AlreadyRunning, Home, file_of
from zactor.launchers.control import Control
from zactor.launchers.forkserver import ForkServer
from zactor.launchers.inline import Inline
from zactor.launchers.local import Engine, Local
from zactor.launchers.processes import StartFailed, Tell
from zactor.launchers.remote.engine import ALONE_S, TAKE_BITS, Hosts
from zactor.launchers.run import Run
from zactor.launchers.state.custodian import StateCustodian, StateUnreadable
from zactor.launchers.state.memory import NO_CONSENT, Consent, StatePlace
from zactor.live.book import Book
from zactor.topology.model import Topology
from zactor.topology.placement import is_inline
from zactor.topology.resizes import placed
from zactor.topology.staying import staying

ANNOUNCE_S = 60.0
"""Seconds between two renewals of the note, since systems remove old files from their temporary folders."""


@contextlib.contextmanager
def occupied(home: Home, topology: Topology, *, is_program: bool = False, run: str = "") -> Iterator[str]:
    """Lock a topology against other launchers, and yield a new run, or `run`. Raises `AlreadyRunning`."""
    home.make()
    is_new = not run
    run = run or home.new_run()
    home.make_run(run)
    try:
        home.acquire(run, file_of(topology), is_program=is_program)
    except (AlreadyRunning, OSError):  # an empty run would be the latest one, and hide that before it
        if is_new:
            shutil.rmtree(home.run_folder(run))
        raise
    try:
        yield run
    finally:
        home.release()


class Launcher:
    """Runs a topology whose home is locked. After `start`, call `stop`, even if `start` failed.

    Its processes are forked from `prepared`, or from one that it starts itself. Those of a topology with hosts are
    started there, and go on for `alone_s` without their launcher. With `take` it takes over the processes of another
    launcher. Raises `UserError` if the memory of the topology cannot be read.
    """

    def __init__(
        self,
        topology: Topology,
        home: Home,
        run: str,
        tell: Tell,
        asked: asyncio.Event,
        prepared: ForkServer | None = None,
        *,
        alone_s: float | None = ALONE_S,
        take: bool = False,
        consent: Consent = NO_CONSENT,
    ) -> None:
        self._hosts: Hosts | None = None
        engine: Engine = Inline() if is_inline(topology) else Local(prepared)
        if topology.hosts and not is_inline(topology):
            engine = self._hosts = Hosts(topology, home.folder.parent, self._on_hosts, self._warn)
        self._custodian = StateCustodian(home)
        self.run = Run(topology, home, run, engine, tell, self._custodian)
        self._consent = consent
        self._alone_s = alone_s
        self._take = take
        self._control = Control(self.run, home, asked.set)
        self._asked = asked
        self._home = home
        self._announcer: asyncio.TimerHandle | None = None

    async def start(self, startup_s: float) -> bool:
        """Start all processes, and wait until all nodes are ready or `asked` is set. Return whether they are ready.

        Raises `StartFailed`, and `UserError` where state would be lost.
        """
        self.run.prepared.clear()
        await self._control.open()
        self._announce()
        if self._hosts is None:
            self.run.programs = client_keys.read(self._home)
            return await self._before_asked(self._launch(startup_s, {}))
        return await self._before_asked(self._start_on(self._hosts, startup_s))

    async def _start_on(self, hosts: Hosts, startup_s: float) -> None:
        """Start processes on several computers, or take over those that run there."""
        found = await hosts.open(self._home.cluster, self._alone_s, take=self._take)
        if not found.met:  # this launcher would have no epoch that the hosts accept
            raise UserError("\n".join(found.away.values()))
        for warning in found.warnings:
            self._warn(warning)
        self.run.first_version = found.take << TAKE_BITS
        newest = found.newest
        if newest is None or newest.book is None:
            self.run.curve, self.run.programs = self._home.curve(), client_keys.read(self._home)
            hosts_of = self.run.topology.hosts
            await self._launch(
                startup_s, {StatePlace(name, hosts_of[name]).key: why for name, why in found.away.items()}
            )
        else:
            self.run.curve, self.run.programs = self._home.curve(newest.book.curve), newest.book.programs
            client_keys.write(self._home, newest.book.programs)
            self._custodian.use(self.run.topology)
            self.run.prepared.set()
            await self.run.resume(newest.book, startup_s)
            nodes = self.run.nodes
            for name, (process, instance) in placed(self.run.topology).items():
                if nodes[name].state == "ready" and nodes[name].keeps:  # it may have no stamp
                    self._custodian.keeps(instance, process, self.run.topology)

    async def _launch(self, startup_s: float, away: Mapping[str, str]) -> None:
        """Give the nodes their state, start them, and let those go that the file has lost since the last run.

        The processes of hosts that are `away` start when these answer.
        """
        run, custodian = self.run, self._custodian
        wanted = staying(run.topology, custodian.memory.last)
        try:
            launch = await asyncio.to_thread(custodian.plan_launch, wanted, self._consent, away)
        except StateUnreadable as problem:
            raise StartFailed(str(problem)) from None
        forced = custodian.named(self._consent.discard, launch.first)
        for text in launch.state.notes:
            run.note(text)
        run.is_moving_state = True
        await custodian.carry_out(launch.state, launch.first)
        await custodian.name_founders(launch.founders)
        run.is_moving_state = False
        if launch.first is not run.topology:
            run.use(launch.first)
        custodian.use(launch.first)
        run.prepared.set()
        if away:
            await run.resume(Book(0, run.id, {}, {}, key=secrets.token_hex(16)), startup_s)
        else:
            await run.start(startup_s)
        await run.adopt(launch.state)
        if launch.resizes:
            outcome = await run.finish_launch(wanted, launch.resizes, forced, startup_s)
            texts = [f"{name}: {because}" for name, because in outcome.failed.items()]
            if run.topology.nodes != wanted.nodes:
                raise StartFailed("\n".join(texts))
            for text in texts:
                run.note(text)
        custodian.flush()

    def _warn(self, text: str) -> None:
        self.run.say("hosts", "@launcher", "warning", text)

    def _on_hosts(self) -> None:
        """Handle a change of the hosts. If another launcher has taken over, this one ends."""
        self.run.look_at_hosts()
        if self.replaced:
            self._asked.set()

    def _announce(self) -> None:
        """Renew the note by which commands find the topology, since a logout or a cleanup may have removed it."""
        self._announcer = asyncio.get_running_loop().call_later(ANNOUNCE_S, self._announce)
        with contextlib.suppress(UserError, OSError):  # no place for the note; the topology's file still leads to it
            self._home.announce()

    async def ended(self) -> bool:
        """Wait until no process is left, or `asked` is set. Return whether no process is left."""
        return await self._before_asked(self.run.ended())

    async def _before_asked(self, work: Coroutine[Any, Any, None]) -> bool:
        loop = asyncio.get_running_loop()
        working, asked = loop.create_task(work), loop.create_task(self._asked.wait())
        try:
            await asyncio.wait((working, asked), return_when=asyncio.FIRST_COMPLETED)
            return working.done() and working.result() is None
        finally:
            working.cancel()
            asked.cancel()
            await asyncio.wait((working, asked))

    @property
    def replaced(self) -> str:
        """The launcher that has taken over from this one, or ""."""
        return "" if self._hosts is None else self._hosts.over

    async def owe(self) -> None:
        """After `stop`, wait until the hosts that did not answer then have been told."""
        if self._hosts is not None and not self.replaced:
            await self._hosts.owe()

    async def stop(self) -> None:
        """Stop all processes in order, and kill those that do not stop in time. If it was replaced, they go on."""
        if self._announcer is not None:
            self._announcer.cancel()
        await self._control.close()
        try:
            if self.replaced:
                await self.run.hand_over(self.replaced)
            else:
                await self.run.stop()
        finally:
            self._custodian.flush()
            self._custodian.close()
