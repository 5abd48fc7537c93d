"""Runs one seed of a simulation, from the start of the topology to the verdict.

The topology starts, and then the clients. Faults come for a while, during which no invariant may break (safety).
Then all faults are undone, and every client must succeed again within a stated time (liveness). Last, the judges get
the clients' history. Whatever else goes wrong is in the account of the run. A plan with a `load` has
the course of `faultless/course.py`.

Begin with `plan_of`, which draws the faults, and `TrialRun._course`.
"""

from __future__ import annotations

import gc
import traceback
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from functools import cache, partial
from itertools import chain
from pathlib import Path
from types import FunctionType
from typing import Literal, Protocol

import msgspec

from zactor.account.dropped import watching_dropped
from zactor.account.expectations import Expectations
from zactor.account.stragglers import Straggler, holding_handlers, holding_trouble, still_there, stragglers_in
from zactor.account.troubles import Trouble, detail_of
from zactor.account.witness import KernelWitness, exception_trouble
from zactor.actor import Actor, describe
from zactor.deploys.code.loaded_code import namesake
from zactor.errors import UserError
from zactor.judges import roles
from zactor.judges.invariants import Invariant, broken, call_method, invariant_named
from zactor.judges.judge import is_judge, judge_named, model_named
from zactor.judges.subjects import RunningActors, SubjectWatch
from zactor.judges.verdict import lines
from zactor.judges.workload import Workload
from zactor.kernel.caller import give_witness
from zactor.kernel.formats.work import ActorWork
from zactor.kernel.queries.work import work_of
from zactor.kernel.scheduler import Kernel
from zactor.message import CLIENT_NUMBER, Opaque
from zactor.sim.bounds import constant_of, draw_bounds, tiny
from zactor.sim.faultless.course import RECOVERED_NS, ClientLoad, FaultlessCourse
from zactor.sim.faultless.outcomes import OutcomeWitness
from zactor.sim.faults import swarm
from zactor.sim.faults.aimless import aimless_warnings
from zactor.sim.faults.nemesis import Nemesis
from zactor.sim.faults.operator import SimOperator
from zactor.sim.faults.procedures import Procedures
from zactor.sim.faults.targets import may_stay_away, targets_of
from zactor.sim.faults.timelines import timelines
from zactor.sim.faults.written_faults import WrittenFaults
from zactor.sim.guards.effects import EffectGuard, effects_refused, real_folders_of
from zactor.sim.guards.escapes import check_libraries, guarded
from zactor.sim.guards.held_open import held_open, modules_in
from zactor.sim.guards.shared_variables import VariableWatch
from zactor.sim.heap import MILLISECOND_NS, SECOND_NS, START_NS, Heap
from zactor.sim.instant import InstantSimulation
from zactor.sim.launcher import SimLauncher
from zactor.sim.results.actor_states import state_lines
from zactor.sim.results.departures import Departures
from zactor.sim.results.failure import FailurePlace, OperationEnd, ends_of
from zactor.sim.results.seen import LONGER_FOR_RARE, UNEXPLAINED, ClientHistory
from zactor.sim.results.tally import Tally
from zactor.sim.results.trial_account import TrialAccount
from zactor.sim.world import Knobs, Log, ProcessWorld, Simulation
from zactor.topology.instances import add_instance
from zactor.topology.model import Instance, Process, Topology
from zactor.topology.placement import with_replicas
from zactor.topology.plugins import registry
from zactor.topology.trials import FAULTS, OPERATIONS, Fault, Trial

Word = Literal["ok", "violation", "unknown", "stuck", "idle"]

READY_NS = 60 * SECOND_NS
STEP_NS = SECOND_NS // 10

ENOUGH_S = 20
ENOUGH_OPERATIONS = 200
ENOUGH_CLASSES = 3
"""How many classes of faults must have had an effect for a seed to count. Drawn faults go on until then."""

LONGEST = 10
"""Faults are drawn for at most so many times the trial's `for`. A seed that does not count by then is idle."""

INPUTS_MAX = 200_000
"""The most inputs of actors in 0.1 s of simulated time. More inputs are a message storm, which ends the run."""

CHECK_FAILED = "check"
"""The rule of a short run that is "unknown" because a judge or an invariant has raised an exception."""


class SeedPlan(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that decides a simulated run, besides the code. A plan can be saved, changed, and run again.

    Faults come for `for_ns`. Later faults come only until the run counts. `short_run` is 0 for the long run of a seed,
    and else the number of a short run: see `zactor.sim.search`.
    """

    seed: int
    knobs: Knobs
    clients: tuple[int, ...]
    replicas: dict[str, int]
    faults: tuple[Fault, ...]
    for_ns: int
    sharding: dict[str, dict[str, int]] = {}
    operations: dict[int, int] = {}  # by client: after how many operations it leaves; only shrinking sets this
    short_run: int = 0
    joins_ns: dict[int, int] = {}  # by client: when it starts, if not at once; at the latest when the faults end
    bounds: dict[str, int] = {}  # the tiny values of internal bounds, by their full names
    stops_clients: bool = False  # whether the clients go at the healing; then only `settles` is checked
    load: ClientLoad | None = None  # only the run without faults has one, and those after a single fault


class SeedResult(msgspec.Struct, kw_only=True):
    """The outcome of a simulated run: the verdict with its reason, the hash of the trace, and counts of what
    happened.
    """

    seed: int
    verdict: Word
    because: str = ""
    rule: str = ""  # the judge or the invariant that was violated
    trace: str = ""
    events: int = 0
    operations: int = 0
    in_flight: int = 0
    simulated_s: float = 0.0
    faults: dict[str, int] = {}
    acted: dict[str, int] = {}
    marks: dict[str, int] = {}
    wrong_ns: int | None = None  # when the violation showed: in a pass, or at the last end in `evidence`
    evidence: tuple[OperationEnd, ...] = ()  # of the operations that a judge has named
    place: FailurePlace | None = None  # a second run finds it: see `zactor.trials.causes`
    has_ended: bool = False  # whether all clients have come to their end, as those of a protocol that decides once
    short_runs: int = 0  # how many the seed has tried after its long run
    short_run: int = 0  # the short run to which the other fields belong, or 0 for the long run
    is_faultless: bool = False  # whether the other fields belong to the run without faults
    unexplained: tuple[Trouble, ...] = ()
    remarks: tuple[Trouble, ...] = ()  # what the run without faults has shown, and may be meant
    expectations: Expectations | msgspec.UnsetType = msgspec.UNSET  # only for the campaign

    @property
    def has_failed(self) -> bool:
        """Whether the run has shown a bug. The verdicts `idle` and `unknown` only say that too little was checked."""
        return self.verdict in ("violation", "stuck")

    def public(self) -> SeedResult:
        """Return the result as `--json` and a bundle have it."""
        return msgspec.structs.replace(self, expectations=msgspec.UNSET)


def streams_of(seed: int, short_run: int) -> int:
    """Return the number from which the random streams of a run follow. Each run of a seed has its own."""
    return seed + (short_run << 64)


def plan_of(topology: Topology, seed: int) -> SeedPlan:
    """Draw the plan of a seed's long run. A `nemesis` in the topology's file replaces the drawn faults."""
    trial = trial_of(topology)
    streams = Heap(seed)  # only for its streams; each purpose has its own numbers
    clients, replicas, sharding = swarm.draw_sizes(streams.stream("swarm"), trial)
    topology = as_drawn(topology, replicas, sharding)
    targets = targets_of(topology, trial)
    names = [f"@client-{number}" for number in range(clients)]
    clocks = swarm.Clocks(targets.clocks, trial.ppm)
    faults = topology.nemesis or swarm.draw_faults(
        streams.stream("faults"),
        [*targets.nodes, *targets.places],
        [*targets.spared, *names],
        trial.for_ns,
        targets.kinds,
        (LONGEST - 1) * trial.for_ns,
        clocks,
    )
    away = [name for name in may_stay_away(topology, trial.away) if name in (*targets.nodes, *targets.places)]
    if away and not topology.nemesis:
        faults = (*faults, *swarm.draw_stop(streams.stream("away"), away, trial.for_ns))
    if not topology.nemesis:
        stream = streams.stream("operators")
        faults = (*faults, *swarm.draw_operations(stream, trial.operators, trial.for_ns, trial.operators_every_ns))
    if trial.steady:
        faults = (*swarm.draw_clocks(streams.stream("clocks"), clocks), *faults)
    return SeedPlan(
        seed=seed,
        knobs=swarm.draw_knobs(streams.stream("knobs")),
        clients=tuple(range(clients)),
        replicas=replicas,
        faults=faults,
        for_ns=trial.for_ns,
        sharding=sharding,
        bounds=draw_bounds(streams.stream("bounds"), trial.bounds, seed),
    )


def as_drawn(topology: Topology, replicas: Mapping[str, int], sharding: Mapping[str, Mapping[str, int]]) -> Topology:
    """Return a topology with the numbers of replicas, copies and shards that a seed has chosen at random.

    A node with drawn copies gets a process for each copy, unless its replicas are drawn too.
    """
    nodes = dict(topology.nodes)
    counts = {}
    for name, numbers in sharding.items():
        before = nodes[name].sharding
        assert before, "the topology was checked"
        drawn = msgspec.structs.replace(before, **numbers)
        nodes[name] = msgspec.structs.replace(nodes[name], sharding=drawn, repairs=drawn.copies > 1)
        if "copies" in numbers:
            counts[name] = drawn.copies
    return with_replicas(msgspec.structs.replace(topology, nodes=nodes), counts | dict(replicas))


def trial_of(topology: Topology) -> Trial:
    """Return the `sim` part of a topology. Raises `UserError` if it has none."""
    if topology.sim is None and topology.file.endswith(".py"):
        hint = "Define exactly one subclass of zactor.Workload in this file, with a `run` method that calls your actors"
        raise UserError(f"{topology.file}: there is nothing to run. {hint}. See `zactor help simulation`")
    if topology.sim is None:
        raise UserError(
            f"{topology.file}: there is nothing to run: add sim: {{workload: KIND, judges: [NAME]}} to the file"
        )
    return topology.sim


def check(topology: Topology) -> None:
    """Raise `UserError` if a topology's trial cannot run, for example for an unknown judge, model or link."""
    trial = trial_of(topology)
    kind = workload_kind(topology)
    links_of(kind, topology)
    if not topology.nemesis and not targets_of(topology, trial).nodes:
        fix = "list fewer nodes under `spare`, or use `without` to exclude some kinds of faults"
        raise UserError(
            f"{topology.file}: sim.spare: no node is left to inject faults into, because this setting protects them "
            f"all; {fix}"
        )
    last_client_of(topology, 0)
    check_libraries(trial.libraries, f"{topology.file}: sim.libraries")
    try:
        model_named(model_of(topology), Path(topology.folder))
    except UserError as problem:
        raise UserError(
            f"{topology.file}: sim.workload: cannot use the `model` of {trial.workload}: {problem}"
        ) from None
    try:
        invariants = invariants_of(topology, trial.judges)
        for name in trial.judges:
            if name not in invariants:
                judge_named(name, base=Path(topology.folder))
    except UserError as problem:
        raise UserError(f"{topology.file}: sim.judges: {problem}") from None
    try:
        settles_of(topology)
    except UserError as problem:
        raise UserError(f"{topology.file}: sim.settles: {problem}") from None
    try:
        for bound in trial.bounds:
            constant_of(bound)
    except UserError as problem:
        raise UserError(f"{topology.file}: sim.bounds: {problem}") from None


Booted = Callable[[Kernel, Sequence[Instance]], None]
"""A function that gets the kernel and the instances of each new incarnation, also of a client, before it runs."""


class Adversary(Protocol):
    """Causes further faults while it watches a run."""

    events_max: int
    """The run is given up as "unknown" when its actors have had more inputs."""

    def begin(self, sim: Simulation, nemesis: Nemesis) -> None:
        """Begin to watch, now that all nodes are ready."""


def run(
    topology: Topology,
    plan: SeedPlan,
    listen: Callable[[Log], None] | None = None,
    booted: Booted | None = None,
    *,
    tally: Tally | None = None,
    limit_s: float | None = None,
    adversary: Adversary | None = None,
    ended: Callable[[Simulation], None] | None = None,
) -> SeedResult:
    """Simulate a topology under a plan, and return the verdict. `listen` gets each log event.

    The run's messages and latencies are added to `tally`. A run that has no verdict after `limit_s` simulated seconds
    is given up as "unknown". `ended` gets the simulation as the run has left it.
    """
    classes = TrialClasses(as_drawn(topology, plan.replicas, plan.sharding))
    whole = TrialRun(classes, plan, listen, booted, limit_s, adversary)  # kinds are imported before the guard
    with collector_off(), tiny(plan.bounds):
        try:
            return whole.run(tally, ended)
        finally:
            del whole  # collected at once


@contextmanager
def collector_off() -> Iterator[None]:
    """Collect no garbage within a `with`. A cycle with a `Later` would be freed at another moment in each run."""
    enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if enabled:
            gc.enable()


class TrialEnd(Exception):
    """Raised to end a trial early, with its verdict: in a simulation, or on real processes."""

    def __init__(self, verdict: Word, because: str, rule: str = "") -> None:
        super().__init__(because)
        self.verdict: Word = verdict
        self.because = because
        self.rule = rule


class TrialClasses:
    """The classes that a topology and its trial name, each looked up once for any number of runs."""

    def __init__(self, topology: Topology) -> None:
        self.topology = topology
        self.trial = trial_of(topology)
        self.workload = workload_kind(topology)
        self.model = model_of(topology)
        self.invariants = list(invariants_of(topology, self.trial.judges))
        self.settles = list(settles_of(topology))
        self.judges = [name for name in self.trial.judges if name not in self.invariants]
        known = registry.invariants()
        names = (*self.invariants, *self.settles)
        self._loaded = {name: registry.load(known.get(name, name), Path(topology.folder)) for name in names}
        self.client = cache(partial(client_of, topology))
        self.last_client = cache(partial(last_client_of, topology))
        self.kind = cache(lambda kind, folder: registry.find(kind, Path(folder)))
        self.guard = EffectGuard(real_folders_of(topology), "under `real_folders` in `sim`")
        kinds = (self.workload, *(self.kind(each.kind, each.folder) for each in topology.instances))
        self.held_open = held_open(self.guard, (*kinds, *modules_in(topology.folder)))

    def new_invariants(self, names: Iterable[str]) -> dict[str, Invariant]:
        """Return some of `invariants` or `settles`, with a new object for each class."""
        return {name: roles.made(self._loaded[name], f"the invariant {name}") for name in names}


class TrialRun:
    """One simulated run: connects the launcher, the nemesis, the operator and the checks, and drives the time."""

    def __init__(
        self,
        classes: TrialClasses,
        plan: SeedPlan,
        listen: Callable[[Log], None] | None = None,
        booted: Booted | None = None,
        limit_s: float | None = None,
        adversary: Adversary | None = None,
    ) -> None:
        self._adversary = adversary
        self._limit_ns = None if limit_s is None else START_NS + round(limit_s * SECOND_NS)
        self._classes = classes
        self._topology = topology = classes.topology
        self._plan = plan
        self._trial = classes.trial
        self._sim = sim = self._new_simulation(streams_of(plan.seed, plan.short_run))
        self._booted = booted
        self._launcher = SimLauncher(sim, topology, self._fill)
        self._nemesis = Nemesis(sim, self._launcher, self._trial.damage)
        self._nemesis.did = self._did
        self._seen = ClientHistory(lambda: sim.now_ns, classes.model, self._accuse)
        self._account = TrialAccount(self._trial, self._seen, self._accuse)
        kind = KernelWitness if plan.load is None else OutcomeWitness
        self._witness = kind(self._account.note, lambda: sim.now_ns / SECOND_NS, self._account.note_unread)
        is_as_written = bool(topology.nemesis) and plan.for_ns >= self._trial.for_ns  # shrinking cuts and moves faults
        written = set(topology.nemesis).intersection(plan.faults) if is_as_written else ()
        self._written = WrittenFaults([each for each in topology.nemesis if each in written], self._nemesis)
        self._operator = SimOperator(sim, self._launcher, self._nemesis, self._trial.heal_ns)
        self._procedures = Procedures(self._operator, lambda: self._seen.answers)
        self._in_flight = 0
        self._invariants = classes.new_invariants(classes.invariants)
        self._local = {name: each for name, each in self._invariants.items() if getattr(each, "is_local", False)}
        self._global = {name: each for name, each in self._invariants.items() if name not in self._local}
        self._settles = classes.new_invariants(classes.settles)
        self._states: dict[str, object] = {}  # by process: what `_look` saw when it last made `_ready`
        self._subjects = SubjectWatch(self._file_of)
        self._ready = self._subjects.new_actors()
        self._variables: VariableWatch | None = None
        # In this time, the variables that have changed by then are watched after each pass.
        self._looks_ns = [sim.now_ns + plan.for_ns // 2, sim.now_ns + plan.for_ns]
        if not plan.short_run:
            sim.after = self._after_pass
        elif self._invariants:
            sim.after = self._look
        self._wrong: TrialEnd | None = None
        sim.listen.append(lambda log: self._seen.hear(*log[1:]))
        if listen is not None:
            sim.listen.append(listen)
        self._bug: UserError | None = None  # an error in a judge or an invariant
        for name, each in self._invariants.items():
            if hasattr(each, "hear"):
                sim.listen.append(partial(self._pass_on, name, each.hear))
        for name, each in (*self._invariants.items(), *self._settles.items()):
            if hasattr(each, "see_files"):
                call_method(name, each.see_files, self._file_of)
            if hasattr(each, "see_folders"):
                call_method(name, each.see_folders, self._folder_of)
        has_shards = any(node.sharding for node in topology.nodes.values())
        for invariants in (self._local, self._global, self._settles):
            for name in invariants:
                self._subjects.watch(invariants, name, may_have_shards=has_shards)
        self._listener = listen
        self._escapes: list[str] = []
        self._clients = [classes.client(number) for number in plan.clients]
        self._last_client = classes.last_client(max(plan.clients, default=0) + 1)
        self._marks: Counter[str] = Counter(dict.fromkeys(self._trial.sometimes, 0))
        if self._marks:
            sim.listen.append(self._mark)
        if plan.operations:
            sim.listen.append(Departures(sim, self._seen, plan.operations).hear)
        self._evidence: tuple[OperationEnd, ...] = ()

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        assert (self._wrong is None) == (self._sim.wrong_ns is None), "a violation is kept with its time"
        assert len(self._local) + len(self._global) == len(self._invariants), "an invariant is local or global"
        assert all(name[:1] != "@" for name in self._ready), "no invariant sees a client"
        assert self._marks.keys() == {*self._trial.sometimes}, "only the events under `sometimes` are counted"

    def _new_simulation(self, seed: int) -> Simulation:
        kind = InstantSimulation if self._plan.knobs.is_instant else Simulation
        return kind(seed, self._plan.knobs, self._topology.peer_timeout_ns)

    # --- the course of a run
    def run(self, tally: Tally | None = None, ended: Callable[[Simulation], None] | None = None) -> SeedResult:
        """Run the plan, once, and free all memory of the simulation. Call this within `collector_off` and `tiny`."""
        sim = self._sim
        clocks = guarded(now_ns=lambda: sim.now_ns, seed=sim.seed, libraries=self._trial.libraries)
        with effects_refused(self._classes.guard), closing(sim), clocks as self._escapes:
            return self._run(tally, ended)

    @watching_dropped()
    def _run(self, tally: Tally | None, ended: Callable[[Simulation], None] | None) -> SeedResult:
        try:
            self._course()
            over = TrialEnd("ok", "")
        except TrialEnd as end:
            over = end
        except UserError as problem:
            self._bug = problem
        if self._bug is not None:
            over = self._after_failed_check(self._bug)
        if tally is not None:
            tally.add_run(self._sim, self._seen.history.operations())
        result = self._result(over)
        if over.verdict == "ok":
            self._close_account()
        elif over.verdict == "stuck":
            self._add_hung_handlers()
        if ended is not None:
            ended(self._sim)
        return self._with_account(result)

    def _course(self) -> None:
        if self._plan.load is not None:
            self._go_without_faults(self._plan.load)
            return
        if not self._plan.short_run:  # not earlier, since the guard replaces the variables that hold a clock
            self._variables = VariableWatch(self._trial.allow)
        self._start()
        self._endure()
        self._recover()

    def _go_without_faults(self, load: ClientLoad) -> None:
        """Let the clients work and stop, and add what keeps the system from rest, or always fails."""
        witness = self._witness
        assert isinstance(witness, OutcomeWitness)
        self._sim.listen.append(lambda log: witness.hear(*log[1:]))
        self._start()
        if self._plan.faults:
            self._go_on(RECOVERED_NS)
            self._nemesis.heal()
        course = FaultlessCourse(self._sim, self._seen, witness, self._go_on)
        course.work(load, self._plan.for_ns, self._has_ended)
        if not self._plan.faults:
            self._end_clients()
        for trouble in course.remarks() if self._plan.faults else course.rest(self._trial.heal_ns, self._trial.allow):
            self._account.add(trouble)

    def _start(self) -> None:
        """Start the nodes and the clients, and plan the faults."""
        if self._classes.held_open:
            raise TrialEnd("violation", self._classes.held_open, "escape")
        self._launcher.start()
        self._go_on(READY_NS, self._launcher.all_ready)
        if not self._launcher.all_ready():
            raise TrialEnd("stuck", f"not ready after {READY_NS // SECOND_NS} s: {', '.join(self._launcher.missing())}")
        self._start_clients()
        if self._adversary is not None:
            self._adversary.begin(self._sim, self._nemesis)
        self._nemesis.schedule([fault for fault in self._plan.faults if fault.do not in OPERATIONS])
        self._operator.schedule([fault for fault in self._plan.faults if fault.do in OPERATIONS], self._procedures.do)

    def _endure(self) -> None:
        """Let the time of the faults pass."""
        last_ns = self._sim.now_ns + max((fault.at_ns for fault in self._plan.faults), default=0)
        self._go_on(self._plan.for_ns)
        while not self._operator.is_done:
            self._go_on(STEP_NS)
        if self._plan.for_ns >= ENOUGH_S * SECOND_NS:
            self._go_on(last_ns - self._sim.now_ns, lambda: self._has_ended() or not self._idle())

    def _recover(self) -> None:
        """Undo the faults, and check progress, `settles` and the history."""
        trial = self._trial
        names = [client.name for client in self._clients]
        self._nemesis.heal()
        if self._plan.stops_clients:
            self._nemesis.bring_back()
            self._end_clients()
            self._settle()
            return
        self._seen.healed(self._classes.workload.needed)
        self._go_on(trial.heal_ns, lambda: not self._seen.late(names))
        if self._seen.lacks_only_calls(names):
            self._go_on(LONGER_FOR_RARE * trial.heal_ns, lambda: not self._seen.late(names))
        late = self._seen.late(names)
        if late:
            raise TrialEnd("stuck", self._stuck(late), "progress")
        self._nemesis.bring_back()
        if self._settles or self._last_client:
            self._end_clients()
        if self._last_client:
            self._run_last(self._last_client)
        self._settle()
        self._add_shared_variables()
        self._judge(self._classes.judges)

    def _start_clients(self) -> None:
        """Start the clients, or plan their start if they join late."""
        for number, client in zip(self._plan.clients, self._clients, strict=True):
            if late_ns := min(self._plan.joins_ns.get(number, 0), self._plan.for_ns):
                self._sim.push(self._sim.now_ns + late_ns, self._join, client)
            else:
                self._add_client(client)
        self._launcher.publish()

    def _join(self, client: Instance) -> None:
        self._add_client(client)
        self._launcher.publish()

    def _end_clients(self) -> None:
        for client in self._clients:
            if self._sim.processes[client.name].up:
                self._sim.end(self._sim.processes[client.name])

    def _has_ended(self) -> bool:
        """Return whether each client's `run` has returned after an answer."""
        done = self._seen.finished_clients & self._seen.gone_clients
        return all(client.name in done for client in self._clients)

    def _run_last(self, client: Instance) -> None:
        """Run the workload's `last_client` to its end."""
        name = self._add_client(client)
        finished = self._seen.finished_clients
        self._launcher.publish()
        self._go_on(self._trial.heal_ns, lambda: name in finished)
        if name not in finished:
            raise TrialEnd("stuck", self._stuck([client.kind]), "progress")
        self._sim.end(self._sim.processes[name])

    def _settle(self) -> None:
        """Check the `settles` invariants, which must hold when the clients have gone and all is at rest."""
        if not self._settles:
            return
        self._go_on(self._trial.heal_ns, lambda: broken(self._settles, self._actors()) is None)
        found = broken(self._settles, self._actors())
        if found is not None:
            rule, because = found
            span_s = self._trial.heal_ns // SECOND_NS
            raise TrialEnd(
                "violation",
                f"the invariant is still violated {span_s} s after the last client stopped: {because}",
                rule,
            )

    def _fill(self, kernel: Kernel, process: Process) -> None:
        give_witness(kernel, self._witness)
        if isinstance(self._witness, OutcomeWitness):
            self._witness.watch(kernel)
        for instance in process.instances:
            add_instance(kernel.life, instance, self._classes.kind(instance.kind, instance.folder))
        if self._booted is not None:
            self._booted(kernel, process.instances)

    def _add_client(self, client: Instance) -> str:
        """Start a client in a process of its own, which the topology does not have."""
        world = self._sim.boot(client.name, CLIENT_NUMBER, client.settings["number"] + 1)
        self._fill(world.kernel, Process(client.name, CLIENT_NUMBER, "ipc", (client,)))
        return client.name

    def _go_on(self, span_ns: int, enough: Callable[[], bool] | None = None) -> None:
        """Let `span_ns` of simulated time pass, or less once `enough` returns True. Raises `TrialEnd` at a violation.

        `TrialEnd` is also raised if the operator is stuck, or at a message storm. All is checked every 0.1 s.
        """
        sim = self._sim
        end_ns = sim.now_ns + span_ns
        while sim.now_ns < end_ns and not (enough is not None and enough()):
            if self._limit_ns is not None and sim.now_ns >= self._limit_ns:
                raise TrialEnd("unknown", "the run was stopped at its time limit")
            self._step(min(end_ns, sim.now_ns + STEP_NS))
            if self._variables is not None and self._looks_ns and sim.now_ns >= self._looks_ns[0]:
                del self._looks_ns[0]
                if self._looks_ns:
                    self._variables.look()
                else:
                    self._variables.suspects.clear()

    def _step(self, end_ns: int) -> None:
        """Let the time pass up to `end_ns`, unless the actors have had too many inputs."""
        sim = self._sim
        before = sim.inputs()
        if self._adversary is not None and before > self._adversary.events_max:
            raise TrialEnd("unknown", "the run was stopped at its event limit")
        self._run_until(end_ns, lambda: sim.inputs() - before > INPUTS_MAX)
        if sim.inputs() - before > INPUTS_MAX:
            raise TrialEnd(
                "stuck",
                f"the actors may be in an endless loop: more than {INPUTS_MAX} events in 0.1 s; busiest: "
                f"{self._busiest()}",
                "storm",
            )

    def _run_until(self, end_ns: int, enough: Callable[[], bool] | None = None) -> None:
        """Do `Simulation.run_until`, and raise what has gone wrong meanwhile."""
        try:
            self._sim.run_until(end_ns, enough)
        except UserError:
            raise
        except Exception as error:
            place = traceback.extract_tb(error.__traceback__)[-1]
            text = f"{type(error).__name__}: {error} ({place.filename}:{place.lineno})"
            raise TrialEnd("violation", f"zactor itself failed: {text}", "kernel") from error
        if self._bug is not None:
            raise self._bug
        if self._escapes:
            raise TrialEnd("violation", self._escapes[0], "escape")
        if self._wrong is not None:
            raise self._wrong
        if self._operator.stuck:
            raise TrialEnd("stuck", self._operator.stuck, "operator")

    def _stuck(self, late: list[str]) -> str:
        span_s = self._trial.heal_ns // SECOND_NS
        missing = self._launcher.missing()
        not_ready = f"; not ready: {', '.join(missing)}" if missing else ""
        return (
            f"{span_s} s after the faults had ended, {', '.join(late)} had made no progress{not_ready}; busiest: "
            f"{self._busiest()}"
        )

    def _busiest(self) -> str:
        running = [world for world in self._sim.processes.values() if world.up]
        cells = [cell for world in running for cell in world.kernel.cells.values()]
        cells.sort(key=lambda cell: (-cell.handled, cell.name))
        return ", ".join(f"{cell.name} ({cell.handled})" for cell in cells[:3])

    # --- invariants and observations
    def _pass_on(self, name: str, hear: Callable[[Log], object], log: Log) -> None:
        """Give a log event to an invariant. Keep an error for later, since raising it here would fail the logging
        actor.
        """
        try:
            call_method(name, hear, log)
        except UserError as bug:
            self._bug = self._bug or bug

    def _look(self, world: ProcessWorld) -> None:
        """Check the invariants after a pass of a process."""
        if world.process[:1] == "@" or self._wrong is not None:
            return
        damaged = self._nemesis.damaged
        own = self._subjects.new_actors() if self._local else RunningActors()
        if world.up and world.process not in damaged:
            for name, cell in world.kernel.cells.items():  # `_actors`, written out: this runs after each pass
                if cell.state == "ready" and cell.actor is not None:
                    own[name] = cell.actor
        found = broken(self._local, own) if self._local else None
        if found is None and self._global:
            # Actors come and go only in their own pass, or with their process.
            state = (own, self._sim.deaths, *damaged)
            if self._states.get(world.process) != state:
                self._states[world.process] = state
                self._ready = self._actors(without=damaged)
            found = broken(self._global, self._ready)
        if found is not None:
            rule, because = found
            self._accuse(because, rule)

    def _after_pass(self, world: ProcessWorld) -> None:
        """Check the invariants, and note whether the process or an invariant has changed a suspected variable."""
        variables = self._variables if self._variables is not None and self._variables.suspects else None
        if variables is not None:
            variables.blame(is_node=world.process[:1] != "@")
        if self._invariants:
            self._look(world)
        if variables is not None:
            variables.blame(is_node=False)

    def _add_shared_variables(self) -> None:
        """Add the variables that the nodes have changed, if a process has ended and has not lost them."""
        if self._variables is not None and any(process[:1] != "@" for _, process in self._sim.ends):
            for variable in self._variables.changed():
                self._account.add(variable.trouble())

    def _actors(self, without: Collection[str] = ()) -> RunningActors:
        """Return the ready actors by name, except in the processes `without`, which are damaged and promise nothing."""
        actors = self._subjects.new_actors()
        for world in self._sim.processes.values():
            if not world.up or world.process[:1] == "@" or world.process in without:
                continue
            for name, cell in world.kernel.cells.items():
                if cell.state == "ready" and cell.actor is not None:
                    actors[name] = cell.actor
        return actors

    def _file_of(self, actor: Actor, file: str) -> bytes:
        """Return a file in the folder of an actor, as the page cache has it."""
        cell = actor._cell
        return bytes(self._sim.machines[cell.kernel.process].files.get((cell.folder, file), b""))

    def _folder_of(self, actor: Actor) -> dict[str, bytes]:
        """Return all files in the folder of an actor, by their names."""
        cell = actor._cell
        files = self._sim.machines[cell.kernel.process].files
        return {name: bytes(content) for (folder, name), content in files.items() if folder == cell.folder}

    def _accuse(self, because: str, rule: str) -> None:
        if self._wrong is None:
            self._wrong = TrialEnd("violation", because, rule)
            self._sim.wrong_ns = self._sim.now_ns

    def _did(self, fault: Fault, what: str) -> None:
        self._written.on_done(fault, what)
        if what == "done":
            self._in_flight += self._seen.in_flight
        if self._listener is not None:
            self._listener((self._sim.now_ns, "info", "nemesis", fault.do, {"what": what, "fault": str(fault)}))

    def _mark(self, log: Log) -> None:
        _, _, _, event, _ = log
        if event in self._marks:
            self._marks[event] += 1

    # --- the verdict
    def _judge(self, judges: Sequence[str]) -> None:
        rewinds = self._procedures.rewinds
        kind = self._classes.workload
        operations = self._seen.history.operations()
        apart = list(timelines(operations, rewinds, kind.beside_group, kind._late_answers)) if rewinds else []
        found = self._seen.judge(judges, Path(self._topology.folder), apart)
        if found is not None:
            name, verdict = found
            self._evidence = ends_of(verdict.evidence)
            raise TrialEnd(verdict.word, "\n".join(lines(verdict)), name)

    def _result(self, over: TrialEnd) -> SeedResult:
        sim = self._sim
        finished = self._seen.finished()
        acted = {name: count for name, count in sorted(sim.acted.items()) if count}
        faults = dict(sorted(self._nemesis.faults.items()))
        if over.verdict == "ok" and self._plan.load is None and (idle := self._idle()):
            over = TrialEnd("idle", idle)
        states = state_lines(sim) if over.verdict == "stuck" else ()
        return SeedResult(
            seed=self._plan.seed,
            verdict=over.verdict,
            because="\n".join((over.because, *states)),
            rule=over.rule,
            trace=sim.trace.hexdigest(),
            events=sim.inputs(),
            operations=finished,
            in_flight=self._in_flight,
            simulated_s=(sim.now_ns - SECOND_NS) / SECOND_NS,
            faults=faults,
            acted=acted,
            marks=dict(self._marks),
            wrong_ns=max((end.at_ns for end in self._evidence), default=sim.wrong_ns),
            evidence=self._evidence,
            has_ended=self._has_ended(),
            short_run=self._plan.short_run,
            is_faultless=self._plan.load is not None and not self._plan.faults,
        )

    # --- the account
    def _after_failed_check(self, problem: UserError) -> TrialEnd:
        """Add the error of a judge or an invariant to the account, and return how the run ends.

        In a long run, the error is raised again unless the account fails the run.
        """
        is_long = not self._plan.short_run
        if is_long and problem.__cause__ is None:
            raise problem
        error = problem.__cause__ or problem
        check, _, _ = str(problem).partition(" failed: ")
        at_s = self._sim.now_ns / SECOND_NS
        self._account.add(
            exception_trouble(check if problem.__cause__ else "a check", "", error, detail_of(str(error)), at_s)
        )
        if is_long and self._wrong is None:  # `allow` cannot make a run go on without its check
            raise problem
        return self._wrong or TrialEnd("unknown", str(problem), CHECK_FAILED)

    def _close_account(self) -> None:
        """Add the troubles that only the end of a passed run shows. The verdict and the hash are taken already."""
        self._await_stragglers()
        self._account.close()
        for fault, because in self._written.missed(self._sim.acted):
            self._account.add_missed(fault, because)
        if not self._plan.short_run:
            self._account.add_aimless(self._topology)

    def _add_hung_handlers(self) -> None:
        """Add the handlers that have kept a mailbox shut during all of `heal`. They may be why a run is stuck."""
        for actor, handler in holding_handlers(self._work()):
            if handler.age_ns >= self._trial.heal_ns:
                self._account.add(holding_trouble(actor, handler))

    def _await_stragglers(self) -> None:
        """Wait at most `heal` for the nodes that are not ready, and for the handlers that keep a mailbox shut."""
        sim = self._sim
        end_ns = sim.now_ns + self._trial.heal_ns
        pause_ns = MILLISECOND_NS
        stragglers = self._stragglers()
        try:
            while stragglers and sim.now_ns < end_ns:
                self._step(min(end_ns, sim.now_ns + pause_ns))
                pause_ns = min(2 * pause_ns, STEP_NS)
                stragglers = still_there(stragglers, self._stragglers())
        except (TrialEnd, UserError) as end:
            is_at_limit = isinstance(end, TrialEnd) and end.verdict == "unknown"
            if not (is_at_limit or self._account.troubles()):
                what = "the run failed after its verdict"
                self._account.add(Trouble(sort="mistake", kind=what, what=what, allow=("heal",), detail=str(end)))
            return
        for trouble in stragglers.values():
            self._account.add(trouble)

    def _stragglers(self) -> dict[Straggler, Trouble]:
        """Describe all that is not at rest, except in the processes whose files a fault has damaged."""
        return stragglers_in(self._launcher.unready(lambda name: name not in self._nemesis.damaged), self._work())

    def _work(self) -> dict[str, ActorWork]:
        worlds = (each.world for name, each in self._launcher.members.items() if name not in self._nemesis.damaged)
        return {actor: work for world in worlds if world is not None for actor, work in work_of(world.kernel).items()}

    def _with_account(self, result: SeedResult) -> SeedResult:
        """Add the account to a result. A trouble that has shown after the verdict may still fail the run."""
        failure = self._account.failure
        if failure is not None and result.verdict in ("ok", "idle"):
            wrong_ns = self._sim.wrong_ns if failure.sort == "exception" else None  # the others have no single moment
            result = msgspec.structs.replace(result, verdict="violation", rule=UNEXPLAINED, wrong_ns=wrong_ns)
        troubles = self._account.troubles(result.rule)
        if self._plan.short_run:
            troubles = tuple(msgspec.structs.replace(each, short_run=self._plan.short_run) for each in troubles)
        if result.rule == UNEXPLAINED:
            result = msgspec.structs.replace(result, because=troubles[0].sentence())
        expectations = self._account.expectations()
        self._subjects.add_to(expectations, self._account.created)
        return msgspec.structs.replace(
            result, unexplained=troubles, remarks=tuple(self._account.remarks), expectations=expectations
        )

    def _idle(self) -> str:
        """Return why a simulated run tested too little to count, such as too few faults or operations; else ""."""
        if self._plan.for_ns < ENOUGH_S * SECOND_NS:
            return (
                f"{self._plan.for_ns / SECOND_NS:g} s of faults; a seed needs at least {ENOUGH_S} s to count as a test"
            )
        return too_little(self._seen.finished(), self._sim.acted, self._in_flight)


def too_little(operations: int, acted: Mapping[str, int], in_flight: int) -> str:
    """Return why runs with these sums have tested too little to count, or "" if they count."""
    if operations < ENOUGH_OPERATIONS:
        return f"{operations} operations were finished; a seed needs at least {ENOUGH_OPERATIONS} to count as a test"
    if len(classes(acted)) < ENOUGH_CLASSES:
        return (
            f"{len(classes(acted))} classes of faults acted; a seed needs at least {ENOUGH_CLASSES} to count as a test"
        )
    return "" if in_flight else "no operation was in flight while a fault acted"


def classes(acted: Mapping[str, int]) -> list[str]:
    """Return the classes of faults that had an effect. Other counts in `acted`, such as lost bytes, are left out."""
    return sorted(name for name in {*FAULTS, *OPERATIONS} if acted.get(name))


def workload_kind(topology: Topology) -> type[Workload]:
    """Return the class that `sim.workload` names in `topology`.

    Raises `UserError` if the topology has no `sim`, or if the class is not found or is no `Workload`.
    """
    name = trial_of(topology).workload
    nodes = dict.fromkeys((each.kind, each.folder) for each in topology.instances)
    kind = registry.find_beside(name, Path(topology.folder), nodes)
    if not issubclass(kind, Workload):
        raise UserError(
            f"sim.workload: {name} is not a workload; expected a subclass of zactor.judges.workload.Workload"
        )
    return kind


def client_notes(topology: Topology) -> dict[str, list[tuple[str, str]]]:
    """Return what the head of a client's recording needs, so that a replay finds the class as `workload_kind` does.

    That is the kind and the folder of a node that imports the workload's file from its package, if there is one.
    """
    module = workload_kind(topology).__module__
    if "." in module and registry.is_file(trial_of(topology).workload):
        for each in topology.instances:
            if any(message.__module__ == module for message in _handled_by(each)):
                return {"beside": [(each.kind, each.folder)]}
    return {}


def model_of(topology: Topology) -> str:
    """Return the name of the model of a topology's workload."""
    return _named_by_workload(workload_kind(topology).model, topology)


def _named_by_workload(name: str, topology: Topology) -> str:
    """Resolve a name that a workload's class gives, such as `./sums.py:Sums`, against the topology's folder.

    The name is relative to the class's own trial. A topology in another folder may include that trial, so the file
    is also searched in the folders on the path to the workload's file.
    """
    workload = trial_of(topology).workload
    if not registry.names_class(name) or not registry.names_class(workload):
        return name
    file = name.rpartition(":")[0]
    if Path(topology.folder, file).exists():
        return name
    for folder in Path(workload.rpartition(":")[0]).parents:
        if Path(topology.folder, folder, file).exists():
            return str(Path(topology.folder, folder, name))
    return name


def client_of(topology: Topology, number: int) -> Instance:
    """Return the instance `@client-NUMBER`, which runs a topology's workload. Raises `UserError`."""
    trial = trial_of(topology)
    kind = workload_kind(topology)
    return Instance(
        name=f"@client-{number}",
        node="@client",
        kind=trial.workload,
        folder=topology.folder,
        settings=trial.settings | {"number": number},
        links=links_of(kind, topology),
        restart=None,
    )


def last_client_of(topology: Topology, number: int) -> Instance | None:
    """Return the `last_client` of a topology's workload, if it names one. Raises `UserError`."""
    name = workload_kind(topology).last_client
    if not name or not isinstance(name, str):  # a workload may have a method of this name
        return None
    trial = msgspec.structs.replace(trial_of(topology), workload=_named_by_workload(name, topology), settings={})
    return client_of(msgspec.structs.replace(topology, sim=trial), number)


def invariants_of(topology: Topology, names: Sequence[str]) -> dict[str, Invariant]:
    """Return the invariants among the judges of a topology. Raises `UserError`."""
    known = registry.invariants()
    folder = Path(topology.folder)
    found = []
    for name in names:
        if name in known or (registry.is_file(name) and not _is_judge(name, topology)):
            found.append(name)
    return {name: invariant_named(name, folder) for name in found}


def _is_judge(name: str, topology: Topology) -> bool:
    actors = [each for node in topology.nodes.values() for each in node.instances()]
    return is_judge(name, Path(topology.folder), actors)


def settles_of(topology: Topology) -> dict[str, Invariant]:
    """Return the trial's `settles` invariants, which must hold at the end. Raises `UserError` for other names."""
    names = trial_of(topology).settles
    folder = Path(topology.folder)
    for name in names:
        if name in registry.judges() or (registry.is_file(name) and _is_judge(name, topology)):
            raise UserError(
                f"cannot list {name!r} under `settles`: it checks the clients' operations, and `settles` is only for "
                "checks of the actors' final state; move it to `judges`"
            )
    return {name: invariant_named(name, folder) for name in names}


def links_of(kind: type[Actor], topology: Topology) -> dict[str, tuple[str, ...]]:
    """Return a workload's targets by link: as the trial names them, or the nodes that handle the link's messages.

    Raises `UserError` if a required link has no target.
    """
    given = trial_of(topology).links
    found: dict[str, tuple[str, ...]] = {}
    for role, link in describe(kind).links.items():
        targets = given.get(role)
        if targets is None:
            fitting = [each for each in topology.instances if set(link.messages) <= _handled_by(each)]
        else:
            fitting = [each for each in topology.instances if not {"*", each.node, each.name}.isdisjoint(targets)]
        names = [each.node if each.sharding else each.name for each in fitting]
        if not names and not link.optional:
            sent = ", ".join(message.__name__ for message in link.messages)
            text = f"sim.workload: nothing in this topology handles {sent}, which {kind.__name__} sends"
            handled = [message for each in topology.instances for message in _handled_by(each)]
            hints = (namesake(message, handled) for message in link.messages if message not in handled)
            raise UserError(text + next(hints, ""))
        if names:
            found[role] = tuple(dict.fromkeys(names))
    return found


def trial_warnings(topology: Topology) -> list[str]:
    """Return the warnings of a trial that can run, and tests less than its file seems to say."""
    return [*bypass_warnings(topology), *aimless_warnings(topology, trial_of(topology))]


def judgeless_notices(topology: Topology) -> list[str]:
    """Return the notice for a trial that names no check, unless a method of its workload names `bad_answer`."""
    trial = trial_of(topology)
    methods = (each for kind in workload_kind(topology).__mro__ for each in vars(kind).values())
    names = {name for each in methods if isinstance(each, FunctionType) for name in each.__code__.co_names}
    if trial.judges or trial.settles or "bad_answer" in names:
        return []
    return ["the trial has no `judges`, so a wrong answer passes unless the workload calls `bad_answer` or raises"]


def bypass_warnings(topology: Topology) -> Iterator[str]:
    """Yield a warning for each link of the workload that `sim.links` leaves out, and that bypasses a balancer."""
    given = trial_of(topology).links
    forwarders = [each for each in topology.instances if Opaque in _handled_by(each)]
    for role, targets in links_of(workload_kind(topology), topology).items():
        fronts = [each for each in forwarders if targets[0] in chain(*each.links.values())]
        if fronts and role not in given:
            front = fronts[0]
            yield (
                f"the workload's link {role} leads straight to {targets[0]}, so all requests bypass {front.node};"
                f" set the link's target under `sim`, as in links: {{{role}: {front.node}}}"
            )


def _handled_by(instance: Instance) -> set[type]:
    return set(describe(registry.find(instance.kind, Path(instance.folder))).messages.values())
