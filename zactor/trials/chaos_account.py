"""The account of a chaos trial: reads the files of the processes, and finds their ends and their stragglers."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from itertools import islice
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from zactor.account.files import account_file, has_ended_in_order, records_in
from zactor.account.stragglers import Straggler, still_there, stragglers_in
from zactor.account.troubles import Trouble, detail_of, node_of, place_of
from zactor.account.witness import KernelWitness, Life, Record
from zactor.clients.topology_client import TopologyClient
from zactor.errors import Failure
from zactor.kernel.formats.wire import InspectWork
from zactor.kernel.formats.work import ActorWork
from zactor.launchers.run import Run, file_stem
from zactor.live.home.folders import Home
from zactor.sim.results.trial_account import TrialAccount

ANSWER_S = 2.0
"""The time in which a process has to say what its handlers wait for. Otherwise it counts as blocked in that look."""

PAUSE_NS = 100_000_000
"""The time between two looks for stragglers."""


class ChaosAccount:
    """Feeds a `TrialAccount` from real processes. `witness` is for the kernels of the clients."""

    def __init__(self, account: TrialAccount, run: Run, home: Home) -> None:
        self._account = account
        self._run = run
        self._home = home
        self._folder = home.run_folder(run.id)
        self._began_s = time.monotonic()
        self._taken: Counter[Path] = Counter()  # how many records of each file
        self._incarnations: Counter[str] = Counter()  # how many of each process have ended
        self._ends: dict[tuple[str, int], Trouble] = {}  # by process and incarnation; the nemesis has caused none
        self.witness = KernelWitness(self._note, time.monotonic)

    def begin(self) -> None:
        """Count the times of troubles from now, as those of the faults are."""
        self._began_s = time.monotonic()

    def _note(self, record: Record) -> None:
        if not isinstance(record, Life) and record.trouble.at_s is not None:
            at_s = max(0.0, record.trouble.at_s - self._began_s)
            record = replace(record, trouble=replace(record.trouble, at_s=at_s))
        self._account.note(record)

    def on_end(self, process: str, because: str, *, is_fault: bool) -> None:
        """Note that a process has ended."""
        self._incarnations[process] += 1
        if not is_fault:
            self._ends[process, self._incarnations[process]] = Trouble(
                sort="mistake",
                kind=f"the process of {node_of(process)} died",
                what=f"the process {process} died",
                allow=(node_of(process), process),
                actor=process,
                at_s=time.monotonic() - self._began_s,
                detail=detail_of(because),
            )

    def read(self) -> None:
        """Add the records that the processes have written since the last call."""
        for path in sorted(self._folder.glob("*.account"), key=lambda path: path.stat().st_mtime_ns):
            for record in islice(records_in(path), self._taken[path], None):
                self._taken[path] += 1
                self._note(record)

    def close(self, crashes: Iterable[dict[str, Any]]) -> None:
        """Add the last records, and the ends that were not in order. `crashes` are `process_crashed` events."""
        self.read()
        stacks = {(each["process"], each["incarnation"]): each.get("stack") for each in crashes}
        for (process, incarnation), trouble in self._ends.items():
            if not has_ended_in_order(account_file(self._folder, file_stem(process), incarnation)):
                stack = stacks.get((process, incarnation))
                self._account.add(replace(trouble, place=place_of(stack[0]) if stack else ""))
        self._account.close()

    async def await_stragglers(self, span_ns: int, pause: Callable[[int], Awaitable[None]]) -> None:
        """Wait at most this long for the nodes that are not ready, and for the handlers that keep a mailbox shut."""
        end_s = time.monotonic() + span_ns / 1e9
        async with TopologyClient(self._home) as client:
            stragglers = await self._stragglers(client)
            while time.monotonic() < end_s and any(map(self._may_change, stragglers)):
                await pause(PAUSE_NS)
                stragglers = still_there(stragglers, await self._stragglers(client))
        for trouble in stragglers.values():
            self._account.add(trouble)

    def _may_change(self, straggler: Straggler) -> bool:
        """Return False for a node that the launcher has given up."""
        actor, _ = straggler
        return actor not in self._run.given_up()

    async def _stragglers(self, client: TopologyClient) -> dict[Straggler, Trouble]:
        nodes = self._run.nodes
        given_up = self._run.given_up()
        unready = {name: given_up.get(name, "") for name in self._run.down if not nodes[name].is_finished}
        work: dict[str, ActorWork] = {}

        async def ask(process: str) -> None:
            try:
                answer = await client._ask_kernel(process, InspectWork(), ANSWER_S)
            except Failure:
                blocked = (name for name in self._run.ready if self._run.processes_of([name]) == [process])
                unready.update(dict.fromkeys(blocked, "its process does not answer"))
            else:
                work.update(msgspec.convert(answer, dict[str, ActorWork]))

        await asyncio.gather(*(ask(process) for process, pid in self._run.pids().items() if pid is not None))
        return stragglers_in(dict(sorted(unready.items())), work)
