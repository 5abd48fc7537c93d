"""`zactor chaos`: a trial on real processes, with the simulator's workload, schedule and judges.

A chaos trial tests what the simulator lacks: the operating system's own signals, sockets and files. The phases are
those of `zactor.sim.runner`: faults under load, healing, a check for progress, and the judges. But the clock is real,
so a failure comes with a history and logs, and no seed repeats it. Faults that need the simulator are skipped.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from zactor.account.troubles import Trouble
from zactor.errors import UserError
from zactor.judges.verdict import lines
from zactor.kernel.caller import give_witness
from zactor.launchers.control import chosen, fault_of
from zactor.launchers.local import Local
from zactor.launchers.processes import STARTUP_S
from zactor.launchers.run import Run
from zactor.live.faults import Kind, ProcessFault
from zactor.live.home.folders import Home
from zactor.live.world import Book, LiveWorld, own_generators
from zactor.message import CLIENT_NUMBER, INCARNATION_BITS, SEQUENCE_BITS
from zactor.recording.file import RING_BYTES, Mapped
from zactor.recording.recorder import Recorder
from zactor.sim import runner
from zactor.sim.faults import swarm
from zactor.sim.faults.targets import targets_of
from zactor.sim.heap import Heap
from zactor.sim.results.seen import LONGER_FOR_RARE, UNEXPLAINED, ClientHistory
from zactor.sim.results.trial_account import TOO_LATE, TrialAccount
from zactor.sim.runner import TrialEnd, Word
from zactor.topology.hosts import at_place, off_hosts
from zactor.topology.instances import add_instance
from zactor.topology.model import Instance, Topology
from zactor.topology.trials import Fault
from zactor.trials.chaos_account import ChaosAccount
from zactor.values.texts.event_names import BY_USER
from zactor.values.texts.text import Say

PLAYABLE = ("kill", "pause", "partition", "slow")
"""The faults that a trial can cause in real processes."""

BECAUSE = "zactor chaos"
"""The reason that the logs give for each fault."""

SEED = 1
"""The seed of the drawn faults, for a topology without its own schedule."""

LOOK_S = 0.05
"""The seconds between two checks of the address book and of the clients' progress."""

HISTORY = "history"
"""The file in the run's folder that has the clients' requests and answers."""


class _NodeFault(NamedTuple):
    """A fault that the processes of some nodes have to begin."""

    fault: ProcessFault
    nodes: list[str]


FaultSteps = Sequence[str | _NodeFault]
"""The steps that cause one fault of the schedule. A text is the name of a process to kill."""


class _Side(NamedTuple):
    """The nodes on one side of a partition, and the directions in which their traffic with `others` is hit."""

    nodes: list[str]
    others: Sequence[str]
    out: bool
    into: bool


class ChaosResult(msgspec.Struct, kw_only=True):
    """The result of a chaos trial. `history` is the path of a file for `zactor judge`.

    `in_flight` adds up the operations that were open when each fault began. `faults` and `skipped` count by type.
    `unexplained` has the troubles in the account of the run.
    """

    verdict: Word
    because: str = ""
    rule: str = ""  # the judge that found the violation
    run: str
    history: str
    operations: int = 0
    in_flight: int = 0
    faults: dict[str, int] = {}
    skipped: dict[str, int] = {}
    unexplained: tuple[Trouble, ...] = ()


def schedule_of(topology: Topology) -> tuple[Fault, ...]:
    """Return the faults of a trial in order of time: the topology's `nemesis`, or else drawn faults.

    All nodes run on this computer, so a fault of a host hits the nodes that would be on that host. The condition
    `writing` is dropped, since a trial cannot see the writes of other processes.
    """
    faults = topology.nemesis or _drawn_faults(topology)
    schedule = []
    for fault in sorted(faults, key=lambda fault: fault.at_ns):
        hit = _nodes_of(fault.nodes, topology)
        others = _nodes_of(fault.others, topology)
        schedule.append(msgspec.structs.replace(fault, writing=False, nodes=hit, others=others))
    return tuple(schedule)


def _drawn_faults(topology: Topology) -> tuple[Fault, ...]:
    """Draw faults within the trial's `without` and `spare`."""
    trial = runner.trial_of(topology)
    targets = targets_of(topology, trial)
    kinds = [kind for kind in PLAYABLE if kind in targets.kinds]
    return swarm.draw_faults(Heap(SEED).stream("faults"), targets.nodes, targets.spared, trial.for_ns, kinds)


def _nodes_of(names: Sequence[str], topology: Topology) -> tuple[str, ...]:
    """Return the names, with hosts and zones replaced by their nodes."""
    found: list[str] = []
    for name in names:
        found += [each.name for process in at_place(topology, name) for each in process.instances] or [name]
    return tuple(found)


class LiveNemesis:
    """Causes the faults of a schedule in the processes of a run. `before` is called before each fault.

    As in the simulator, a process is not killed if its restart policy would then give the process up. `killed` has the
    processes whose end is under way, and `missed` the faults that could be played and were not, with the reasons.
    """

    def __init__(self, run: Run, say: Say, before: Callable[[], None]) -> None:
        self._run = run
        self._say = say
        self._before = before
        self.faults: Counter[str] = Counter()
        self.skipped: Counter[str] = Counter()
        self.killed: set[str] = set()
        self.missed: dict[Fault, str] = {}

    async def play(self, faults: Sequence[Fault]) -> None:
        """Cause the faults at their times, counted from now."""
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        self.missed = {fault: TOO_LATE for fault in faults if fault.do in PLAYABLE}
        for fault in faults:
            await asyncio.sleep(started_s + fault.at_ns / 1e9 - loop.time())
            steps = self._network_steps(fault) if fault.do in ("partition", "slow") else self._process_steps(fault)
            if isinstance(steps, str):
                self.skipped[fault.do] += 1
                self._say(f"  {fault}: skipped, {steps}")
                if fault in self.missed:
                    self.missed[fault] = steps
                continue
            self.missed.pop(fault, None)
            self.faults[fault.do] += 1
            self._before()
            self._say(f"  {fault}")
            for step in steps:
                if isinstance(step, str):
                    self.killed.add(step)
                    self._run.kill_process(step)
                else:  # a paused process carries out its commands when it goes on
                    await self._run.begin_fault(step.fault, step.nodes, fault.for_ns / 1e9, 0.0, BECAUSE)

    def _process_steps(self, fault: Fault) -> FaultSteps | str:
        """Return the steps that kill or pause processes, or the reason why the fault is skipped."""
        if fault.do not in PLAYABLE:
            return "only the simulator can do that"
        if all(name.startswith("@") for name in fault.nodes):
            return "clients have no process of their own to kill or pause"
        pids = self._run.pids()
        nodes = chosen([name for name in fault.nodes if not name.startswith("@")], self._run.nodes)
        running = [process for process in self._run.processes_of(nodes) if pids[process] is not None]
        if not running:
            return "its target does not run"
        if fault.do == "pause":
            paused = self._run.faulty("pause")
            free = [name for name in nodes if name not in paused]
            return [_NodeFault(ProcessFault(0, "pause"), free)] if free else "its target is paused already"
        restartable = [process for process in running if self._run.may_end(process)]
        return restartable or "its target would not be restarted again"

    def _network_steps(self, fault: Fault) -> FaultSteps | str:
        """Return the steps that cut or slow the network between two sides, or the reason why the fault is skipped.

        A side that names only nodes can apply the fault alone. If both sides have clients or `*`, both apply the fault.
        """
        near = fault.nodes
        far = fault.others
        near_side = _Side(self._nodes_on(near, far), far, out=True, into=not fault.one_way)
        far_side = _Side(self._nodes_on(far, near), near, out=not fault.one_way, into=True)
        if not any(map(_is_wildcard_or_client, near)):
            sides = [near_side]
        elif not any(map(_is_wildcard_or_client, far)):
            sides = [far_side]
        else:
            sides = [near_side, far_side]
        do: Kind = "cut" if fault.do == "partition" else "slow"
        pids = self._run.pids()
        running = [name for name in self._run.nodes if pids[self._run.processes_of([name])[0]] is not None]
        steps = []
        for side in sides:
            nodes = [name for name in side.nodes if name in running]
            if not nodes:
                continue
            try:
                process_fault = fault_of(self._run, do, nodes, side.others, fault.by_ns, out=side.out, into=side.into)
            except UserError as problem:
                return str(problem)
            steps.append(_NodeFault(process_fault, nodes))
        return steps or "its target does not run"

    def _nodes_on(self, names: Sequence[str], others: Sequence[str]) -> list[str]:
        """Return the nodes that `names` puts on one side of a partition. `*` means all nodes but the `others`."""
        known = self._run.nodes
        if "*" not in names:
            return chosen(_node_names(names), known)
        far = chosen(_node_names(others), known)
        return [name for name in known if name not in far]

    def heal(self) -> None:
        """End all pauses, partitions and delays."""
        self._run.end_all_faults(BECAUSE)


def _is_wildcard_or_client(name: str) -> bool:
    return name == "*" or name.startswith("@")


def _node_names(names: Iterable[str]) -> list[str]:
    return [name for name in names if not _is_wildcard_or_client(name)]


class _Client(LiveWorld):
    """The kernel of one client of the workload, with a log and a recording in the run's folder."""

    def __init__(
        self, instance: Instance, book: Book, folder: Path, on_log: Callable[..., None], topology: Topology
    ) -> None:
        self._on_log = on_log
        notes = runner.client_notes(topology)
        super().__init__(
            instance.name,
            number=CLIENT_NUMBER,
            incarnation=secrets.randbits(INCARNATION_BITS),
            run=book.run,
            log=folder / f"{instance.name}.jsonl",
            first_sequence=secrets.randbits(SEQUENCE_BITS - 1),
            key=book.key,
            peer_timeout_ns=book.peer_timeout_ns,
        )
        add_instance(self.kernel.life, instance)
        self._recorder = Recorder(
            self.kernel,
            Mapped(folder / f"{instance.name}.1.rec", RING_BYTES),
            lambda: {"run": book.run, "instances": [instance], **notes},
        )

    async def close(self) -> None:
        """End the client, and close its recording."""
        await super().close()
        self._recorder.close()

    def log(self, level: str, node: str, event: str, fields: dict[str, Any], _kind: type | None = None) -> None:
        super().log(level, node, event, fields)
        self._on_log(level, node, event, fields)


class ChaosTrial:
    """One chaos trial, from the start of the processes to the verdict. `kill` ends all processes at once."""

    def __init__(self, topology: Topology, home: Home, run: str, say: Say) -> None:
        self._schedule = schedule_of(topology)
        topology = off_hosts(topology)
        self._topology = topology
        self._trial = runner.trial_of(topology)
        self._say = say
        self._folder = home.run_folder(run)
        self._processes = Run(topology, home, run, Local(), self._on_process_event)
        self._processes.keeps_accounts = True
        self._home = home
        self._nemesis = LiveNemesis(self._processes, say, self._count_in_flight)
        self._clients: list[_Client] = []
        self._in_flight = 0
        self._violation: TrialEnd | None = None
        self._began_s = 0.0
        self.kill = self._processes.kill
        self.notices: list[str] = []  # for the user, after the run

    async def run(self) -> ChaosResult:
        """Start the processes, run the trial, and stop the processes. Raises `StartFailed` and `UserError`."""
        own_generators()  # for its clients
        with (self._folder / HISTORY).open("w", buffering=1) as history:
            model = runner.model_of(self._topology)
            self._history = ClientHistory(time.monotonic_ns, model, self._on_violation, history.write)
            self._account = TrialAccount(self._trial, self._history, self._on_violation)
            self._live_account = ChaosAccount(self._account, self._processes, self._home)
            try:
                await self._processes.start(STARTUP_S)
                await self._run_phases()
                outcome = TrialEnd("ok", "")
            except TrialEnd as end:
                outcome = end
            finally:
                self._nemesis.heal()
                for client in self._clients:
                    await client.close()
                await self._processes.stop()
        return self._with_account(self._result(outcome))

    async def _run_phases(self) -> None:
        """Run the workload under faults, heal, wait for progress, and judge. Raises `TrialEnd` unless all is well."""
        trial = self._trial
        loop = asyncio.get_running_loop()
        names = [self._add_client(runner.client_of(self._topology, number)) for number in range(trial.clients)]
        count = len(self._processes.nodes)
        self._say(f"ready: {count} nodes; {len(names)} clients of {trial.workload} begin")
        self._began_s = loop.time()
        self._live_account.begin()
        playing = loop.create_task(self._nemesis.play(self._schedule))
        try:
            await self._wait(trial.for_ns, lambda: playing.done() and playing.exception() is not None)
        finally:
            playing.cancel()
            await asyncio.wait((playing,))
        if not playing.cancelled():
            playing.result()
        self._nemesis.heal()
        self._history.healed(runner.workload_kind(self._topology).needed)
        span_s = trial.heal_ns // 1_000_000_000
        self._say(f"healed: every client must make progress within {span_s} s")
        await self._wait(trial.heal_ns, lambda: not self._history.late(names))
        if self._history.lacks_only_calls(names):
            await self._wait(LONGER_FOR_RARE * trial.heal_ns, lambda: not self._history.late(names))
        self._check_logs()
        if late := self._history.late(names):
            await self._await_stragglers()  # they may be the cause
            raise TrialEnd(
                "stuck", f"{span_s} s after the faults had ended, {', '.join(late)} had made no progress", "progress"
            )
        if last := runner.last_client_of(self._topology, trial.clients):
            await self._run_last(last)
        try:
            self._judge()
        except TrialEnd as end:
            if end.verdict == "idle":
                await self._await_stragglers()
            raise
        await self._await_stragglers()

    async def _await_stragglers(self) -> None:
        async def pause(span_ns: int) -> None:
            self._use_book()
            await asyncio.sleep(span_ns / 1e9)

        await self._live_account.await_stragglers(self._trial.heal_ns, pause)

    async def _run_last(self, instance: Instance) -> None:
        """End the workload's clients, and run its `last_client` to its end. Raises `TrialEnd` if that is stuck."""
        while self._clients:
            await self._clients.pop().close()
        self._say(f"the clients have gone: {instance.kind} begins")
        name = self._add_client(instance)
        finished = self._history.finished_clients
        await self._wait(self._trial.heal_ns, lambda: name in finished)
        self._check_logs()
        if name not in finished:
            raise TrialEnd(
                "stuck",
                f"the workload's `last_client` ({instance.kind}) did not finish "
                f"within {self._trial.heal_ns // 10**9} s",
                "progress",
            )

    def _add_client(self, instance: Instance) -> str:
        book = self._book()
        client = _Client(instance, book, self._folder, self._history.hear, self._topology)
        give_witness(client.kernel, self._live_account.witness)
        self._clients.append(client)
        client.use_book(book)
        client.kernel.life.start()
        return instance.name

    def _book(self) -> Book:
        return msgspec.json.decode((self._folder / "book.json").read_bytes(), type=Book)

    async def _wait(self, span_ns: int, is_done: Callable[[], bool]) -> None:
        """Wait up to `span_ns` until `is_done`, and give the clients each new address book. Raises at a violation."""
        loop = asyncio.get_running_loop()
        end_s = loop.time() + span_ns / 1e9
        while loop.time() < end_s and not is_done():
            if self._violation is not None:
                raise self._violation
            self._use_book()
            await asyncio.sleep(LOOK_S)

    def _use_book(self) -> None:
        book = self._book()
        for client in self._clients:
            client.use_book(book)

    # --- observing and judging
    def _on_process_event(self, event: str, name: str, state: str, because: str) -> None:
        if event == "process" and state in ("restarting", "waiting", "gone"):
            self._live_account.on_end(name, because, is_fault=name in self._nemesis.killed)
            self._nemesis.killed.discard(name)
        if self._began_s and event != "fault":  # faults are logged by the nemesis
            passed_s = asyncio.get_running_loop().time() - self._began_s
            self._say(f"  {passed_s:.3f} s {event} {name} {state}: {because}")

    def _on_violation(self, because: str, rule: str) -> None:
        if self._violation is None:
            self._violation = TrialEnd("violation", because, rule)

    def _count_in_flight(self) -> None:
        self._in_flight += self._history.in_flight

    def _check_logs(self) -> None:
        """Give the account the troubles so far, and the history the failures of handlers. Raises at a violation."""
        self._live_account.read()
        for event in _events(self._folder, "handler_failed"):
            self._history.hear(event["level"], event["node"], event["event"], event)
        if self._violation is not None:
            raise self._violation

    def _judge(self) -> None:
        invariants = runner.invariants_of(self._topology, self._trial.judges)
        if unchecked := dict.fromkeys([*invariants, *self._trial.settles]):
            self._say(f"not checked, since only the simulator sees all actors: {', '.join(unchecked)}")
        judges = [name for name in self._trial.judges if name not in invariants]
        found = self._history.judge(judges, Path(self._topology.folder))
        if found is not None:
            name, verdict = found
            raise TrialEnd(verdict.word, "\n".join(lines(verdict)), name)
        if not self._nemesis.faults:
            raise TrialEnd("idle", "the run has tested nothing: no fault was injected")
        if not self._history.finished():
            raise TrialEnd("idle", "the run has tested nothing: no operation of the workload was answered")

    def _result(self, outcome: TrialEnd) -> ChaosResult:
        return ChaosResult(
            verdict=outcome.verdict,
            because=str(outcome),
            rule=outcome.rule,
            run=self._processes.id,
            history=str(self._folder / HISTORY),
            operations=self._history.finished(),
            in_flight=self._in_flight,
            faults=dict(sorted(self._nemesis.faults.items())),
            skipped=dict(sorted(self._nemesis.skipped.items())),
        )

    def _with_account(self, result: ChaosResult) -> ChaosResult:
        """Add the account of the run, whose processes have all ended, to its result."""
        account = self._account
        self._live_account.close(_events(self._folder, "process_crashed"))
        has_passed = result.verdict in ("ok", "idle")
        expectations = account.expectations()
        if has_passed:
            for fault, because in self._nemesis.missed.items() if self._topology.nemesis else ():
                account.add_missed(fault, because)
            account.add_aimless(self._topology)
            for lack in expectations.lacks:
                account.add(lack)
        if has_passed and account.failure is not None:
            result = msgspec.structs.replace(result, verdict="violation", rule=UNEXPLAINED)
        troubles = account.troubles(result.rule)
        if result.rule == UNEXPLAINED:
            result = msgspec.structs.replace(result, because=troubles[0].sentence())
        self.notices += (f"sim.allow: {each}" for each in account.expectations().unused(self._trial.allow, troubles))
        return msgspec.structs.replace(result, unexplained=troubles)


@contextlib.contextmanager
def on_a_copy(home: Home, file: str) -> Iterator[tuple[Home, str]]:
    """Yield a separate, locked home with a copy of the topology's state, and the id of a new run there.

    So a trial never changes the real state. The copy replaces that of the last trial, and stays afterwards. Raises
    `AlreadyRunning` if another trial uses the copy, or if the topology runs, since a state that is being written cannot
    be copied.
    """
    copy = Home(home.folder / "chaos" / home.name, home.name)
    copy.make()
    run = copy.new_run()
    copy.acquire(run, file)
    try:
        shutil.rmtree(copy.state)
        if home.state.is_dir():
            home.acquire(run, file)
            try:
                shutil.copytree(home.state, copy.state)
            finally:
                home.release()
        copy.make()
        yield copy, run
    finally:
        copy.release()


def _events(folder: Path, name: str) -> Iterator[dict[str, Any]]:
    """Yield zactor's events of one name from the logs of a run. The last line of a killed process may be cut off."""
    quoted = f'"{name}"'.encode()
    for path in sorted(folder.glob("*.jsonl")):
        for line in path.read_bytes().splitlines():
            if quoted in line:
                with contextlib.suppress(msgspec.DecodeError):
                    event = msgspec.json.decode(line)
                    if event["event"] == name and BY_USER not in event:
                        yield event
