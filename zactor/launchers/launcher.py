"""The launcher of a topology: it owns the run and the control socket until the topology is down.

`zactor up` and `zactor.launch` both use this class. Each caller passes the event `asked`, and sets that event to end
the topology.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import shutil
from collections.abc import Coroutine, Iterator, Mapping
from typing import Any

from zactor.deploys.releases.running import LaunchRelease
from zactor.errors import UserError
from zactor.launchers.backup.hold import note_hold
from zactor.launchers.control import Control
from zactor.launchers.forkserver import ForkServer
from zactor.launchers.inline import Inline
from zactor.launchers.local import Engine, Local
from zactor.launchers.process_state import RequestOutcome
from zactor.launchers.processes import StartFailed, Tell
from zactor.launchers.remote.engine import ALONE_S, TAKE_BITS, Hosts
from zactor.launchers.run import Run
from zactor.launchers.state.custodian import Launch, StateCustodian, StateUnreadable
from zactor.launchers.state.memory import NO_CONSENT, Consent, StatePlace
from zactor.live.book import Book
from zactor.live.home import client_keys
from zactor.live.home.folders import AlreadyRunning, Home, file_of
from zactor.topology.model import Topology
from zactor.topology.placement import is_inline, staying
from zactor.topology.resizes import placed

ANNOUNCE_S = 60.0
"""Seconds between two renewals of the launcher's note, since systems remove old files from temporary folders."""

SUCCESSOR_S = 2.0
"""Seconds between two looks for a later launcher, while a launcher waits for a host that has missed `down`."""


@contextlib.contextmanager
def occupied(home: Home, topology: Topology, *, is_program: bool = False, run: str = "") -> Iterator[str]:
    """Lock a topology against other launchers, and yield the id of a new run, or `run`. Raises `AlreadyRunning`."""
    home.make()
    is_new = not run
    run = run or home.new_run()
    home.make_run(run)
    try:
        home.acquire(run, file_of(topology), is_program=is_program)
    except (AlreadyRunning, OSError):  # an empty run would be the latest run, and hide the run before it
        if is_new:
            shutil.rmtree(home.run_folder(run))
        raise
    try:
        yield run
    finally:
        home.release()


class Launcher:
    """Runs a topology whose home is locked. After `start`, call `stop`, even if `start` failed.

    Local processes are forked from the fork server `prepared`, or from a new fork server. Processes on hosts go on for
    `alone_s` without their launcher. With `take`, the launcher takes over the processes of another launcher.
    `release` has the code that the topology's processes name. Raises
    `UserError` if the topology's memory of state cannot be read.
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
        release: LaunchRelease | None = None,
    ) -> None:
        self._hosts: Hosts | None = None
        if home.is_rehearsal:  # its steps and timers would call the real services
            note_hold(home, is_on=True)
        engine: Engine = Inline() if is_inline(topology) else Local(prepared)
        if topology.hosts and not is_inline(topology):
            if home.is_rehearsal:
                raise UserError(
                    f"cannot start the topology {home.name} on its hosts: its state comes from a rehearsal (a test "
                    "restore with `restore --rehearsal`), and a rehearsal must not use the real hosts. Start the "
                    "rehearsal from its topology file instead. All nodes then run on this computer"
                )
            engine = self._hosts = Hosts(topology, home.folder.parent, self._on_hosts, self._warn)
        self._custodian = StateCustodian(home)
        self.run = Run(topology, home, run, engine, tell, self._custodian)
        self._consent = consent
        self._release = release
        self._alone_s = alone_s
        self._take = take
        self._control = Control(self.run, home, asked.set)
        self._asked = asked
        self._home = home
        self._announcer: asyncio.TimerHandle | None = None

    async def start(self, startup_s: float) -> bool:
        """Start all processes, and wait until all nodes are ready or `asked` is set. Return whether the nodes are
        ready.

        Raises `StartFailed`, and `UserError` where state would be lost.
        """
        self.run.prepared.clear()
        await self._control.open()  # first, since a command waits only briefly for the socket
        if self._release is not None:
            self._release.keep(self._home, self.run.warn_of_code)
        self._announce()
        if self._hosts is None:
            self.run.programs = client_keys.read(self._home)
            return await self._before_asked(self._launch(startup_s, {}))
        return await self._before_asked(self._start_on(self._hosts, startup_s))

    async def _start_on(self, hosts: Hosts, startup_s: float) -> None:
        """Start the processes on the hosts, or take over the processes that already run there."""
        specs = self.run.topology.hosts
        used = {(record.place.name, record.place.key) for record in self._custodian.memory.records.values()}
        with_state = [name for name, host in specs.items() if (name, StatePlace(name, host).key) in used]
        found = await hosts.open(self._home.cluster, self._alone_s, take=self._take, with_state=with_state)
        if not found.met:  # this launcher would have no epoch that the hosts accept
            raise UserError("\n".join(found.away.values()))
        for warning in found.warnings:
            self._warn(warning)
        self.run.first_version = found.take << TAKE_BITS
        newest = found.newest
        if newest is None or newest.book is None:
            self.run.curve = self._home.curve()
            self.run.programs = client_keys.read(self._home)
            away = {StatePlace(name, specs[name]).key: why for name, why in found.away.items()}
            await self._launch(startup_s, away)
        else:
            self.run.curve = self._home.curve(newest.book.curve)
            self.run.programs = newest.book.programs
            client_keys.write(self._home, newest.book.programs)
            self._custodian.use(self.run.topology)
            self.run.prepared.set()
            await self.run.resume(newest.book, startup_s)
            self.run.code.accept(self.run.topology)
            nodes = self.run.nodes
            for name, (process, instance) in placed(self.run.topology).items():
                if nodes[name].state == "ready" and nodes[name].keeps:  # the state may have no stamp
                    self._custodian.keeps(instance, process, self.run.topology)

    async def _launch(self, startup_s: float, away: Mapping[str, str]) -> None:
        """Put the nodes' state in place, start the nodes, and remove the actors that the file no longer has.

        The processes of a host that is `away` start when the host answers.
        """
        run = self.run
        custodian = self._custodian
        wanted = staying(run.topology, custodian.memory.last)
        try:
            launch = await asyncio.to_thread(custodian.plan_launch, wanted, self._consent, away)
        except StateUnreadable as problem:
            raise StartFailed(str(problem)) from None
        with self._starting(wanted):
            await self._start_nodes(wanted, launch, startup_s, away)
            run.code.accept(run.topology)

    async def _start_nodes(self, wanted: Topology, launch: Launch, startup_s: float, away: Mapping[str, str]) -> None:
        run = self.run
        custodian = self._custodian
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

    async def change(self, wanted: Topology, timeout_s: float, consent: Consent) -> RequestOutcome:
        """Change a run that was taken over to `wanted`, as the launcher's release. Raises `UserError`."""
        with self._starting(wanted) as failures:
            outcome = await self.run.change(wanted, lambda _changes: None, timeout_s, consent)
            failures |= outcome.failed
        return outcome

    def _starting(self, topology: Topology) -> contextlib.AbstractContextManager[dict[str, str]]:
        if self._release is None:
            return contextlib.nullcontext({})
        return self._release.starting(self._home, topology, self.run.warn_of_code)

    def _warn(self, text: str) -> None:
        self.run.say("hosts", "@launcher", "warning", text)

    def _on_hosts(self) -> None:
        """Report the hosts that are away or back. If another launcher has taken over, end this launcher."""
        self.run.look_at_hosts()
        if self.replaced:
            self._asked.set()

    def _announce(self) -> None:
        """Write the note by which commands find the home, now and every `ANNOUNCE_S`: a cleanup may remove it."""
        self._announcer = asyncio.get_running_loop().call_later(ANNOUNCE_S, self._announce)
        with contextlib.suppress(UserError, OSError):  # no place for the note; the topology's file still leads to it
            self._home.announce()

    async def ended(self) -> bool:
        """Wait until no process is left, or `asked` is set. Return whether no process is left."""
        return await self._before_asked(self.run.ended())

    async def _before_asked(self, work: Coroutine[Any, Any, None]) -> bool:
        """Run `work`, and cancel it when `asked` is set. Return whether the work was finished."""
        working = asyncio.create_task(work)
        asked = asyncio.create_task(self._asked.wait())
        try:
            await asyncio.wait((working, asked), return_when=asyncio.FIRST_COMPLETED)
            return working.done() and working.result() is None
        finally:
            working.cancel()
            asked.cancel()
            await asyncio.wait((working, asked))

    @property
    def replaced(self) -> str:
        """A text that says which launcher has taken over, or ""."""
        return "" if self._hosts is None else self._hosts.over

    async def owe(self) -> None:
        """After `stop`, wait until the hosts that were away have received the order to end.

        A later launcher with these hosts ends the wait, since a host may have left its address for ever.
        """
        if self._hosts is None or self.replaced:
            return
        owing = asyncio.create_task(self._hosts.owe())
        while not owing.done() and not self._has_successor(set(self._hosts.away())):
            await asyncio.wait((owing,), timeout=SUCCESSOR_S)
        owing.cancel()
        self._hosts.close()

    def _has_successor(self, hosts: set[str]) -> bool:
        """Return whether a later run from this folder has all these hosts."""
        lock = self._home.running()
        later = None if lock is None or lock.run == self.run.id else self._home.topology_of(lock)
        return later is not None and hosts <= later.hosts.keys()

    async def stop(self) -> None:
        """Stop all processes in order, and kill late processes. A launcher that was replaced leaves them running."""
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
