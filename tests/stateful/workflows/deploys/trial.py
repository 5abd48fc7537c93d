"""One seed: a random workflow runs under faults, and at a random await gets a deploy with a random change.

Three clients start runs, signal them, cancel some and ask for their status. The deploy does what `down` and `up` do: an
orderly stop, the check of the new code against the folders, and a start. Code that is refused is fixed as the manual
says, or else the old code starts again. Old names then go in one more deploy, mostly after a `state upgrade`.
"""

from __future__ import annotations

import heapq
import itertools
import math
import random
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec

from nodes.entities.offline import read_rows
from tests.stateful.workflows.deploys import outside, programs
from tests.stateful.workflows.deploys.changes import PAST_THE_LIMIT, draw_change
from tests.stateful.workflows.deploys.judging import RunFacts, RunJudge, Span, Wrong, judge_attempts, price_of
from tests.stateful.workflows.deploys.outside import Ledger, ReadNotes, Service
from tests.stateful.workflows.deploys.programs import SIGNALS, Code, draw_code
from zactor import CancelRun, Failure, GetStatus, RunEnded, start_of
from zactor.kernel.addresses import Sharding
from zactor.sim.heap import SECOND_NS, WALL_NS
from zactor.sim.runner import ENOUGH_CLASSES, ENOUGH_OPERATIONS, classes
from zactor.stateful.checks.waiting_runs import runs_in_rows, verdict_of
from zactor.stateful.entities.messages import RewriteEntities
from zactor.testing import Simulated
from zactor.testing.probe import Answer
from zactor.topology.model import Instance

NODE = "trips"

ENTRIES_MAX = 60
"""The limit of a history in this trial. The real one would take a minute to reach."""

STOP_TIMEOUT_S = 3.0

BUSY_S = 20.0
"""The time in which runs begin, and faults act."""

PATIENCE_S = 120.0

CRASHES = ("kill", "power")
TROUBLES = ("slow_disk", "partition", "pause", "cut")

ROUNDS_MAX = 20
"""Further runs and faults that a seed gets until it counts."""


@dataclass
class SeedOutcome:
    """`verdict` is ok, violation, or idle for a seed that does not count."""

    seed: int
    change: str = ""
    verdict: str = "ok"
    rule: str = ""
    because: str = ""
    operations: int = 0
    in_flight: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    caused: dict[str, int] = field(default_factory=dict)
    marks: Counter[str] = field(default_factory=Counter)


def run_seed(seed: int, *, is_calm: bool = False) -> SeedOutcome:
    """Run one seed. `is_calm`: with the same code and the same clients, but without faults and without a deploy."""
    outcome = SeedOutcome(seed)
    with _short_histories(), Simulated(seed) as stage:
        stage.allow_failures(ConnectionError)  # of the service, whose calls the steps repeat
        try:
            _Trial(stage, outcome, is_calm).run()
        except (AssertionError, Failure) as problem:  # the stage has waited in vain, or a client has got an error
            outcome.verdict, outcome.rule, outcome.because = "violation", "progress", f"progress: {problem!r}"
        except Wrong as wrong:
            outcome.verdict, outcome.rule, outcome.because = "violation", wrong.rule, str(wrong)
        finally:
            programs.unload()
    stage.sim.close()
    return outcome


@contextmanager
def _short_histories() -> Iterator[None]:
    with ExitStack() as patches:
        for name, module in list(sys.modules.items()):
            if name.startswith("zactor.stateful.workflows.") and hasattr(module, "ENTRIES_MAX"):
                patches.enter_context(mock.patch.object(module, "ENTRIES_MAX", ENTRIES_MAX))
        yield


class _Trial:
    def __init__(self, stage: Simulated, outcome: SeedOutcome, is_calm: bool) -> None:
        self._stage = stage
        self._outcome = outcome
        self._marks = outcome.marks
        self._is_calm = is_calm
        self._rng = rng = random.Random(outcome.seed)
        code = draw_code(rng)
        if rng.random() < 0.1:
            code = replace(code, repeats=PAST_THE_LIMIT)
        outcome.change, self._change = draw_change(code, rng)
        self._versions = [code]
        self._copies = 3 if rng.random() < 0.1 else 1
        self._processes = [f"{NODE}/{index}" for index in range(self._copies)]
        self._service = outside.service = Service(self._wall_ns)
        self._clients = [stage.client(f"@client-{index}") for index in range(3)]
        self._runs: dict[str, RunFacts] = {}
        self._agenda: list[tuple[int, int, Callable[[], None]]] = []
        self._numbers = itertools.count()
        self._keys = itertools.count()
        self._open: list[tuple[Answer[Any], Callable[[Answer[Any]], None]]] = []
        self._answered = 0
        self._crashes: list[Span] = []
        self._troubles: list[Span] = []
        self._stops: list[Span] = []

    def run(self) -> None:
        stage, rng, code = self._stage, self._rng, self._versions[0]
        stage.add("ledger", Ledger)
        shape = {"shards": 1, "replicas": self._copies, "copies": self._copies}
        stage.add(NODE, programs.load(code, 0).Trip, ledger="ledger", **shape, **code.settings)
        stage.begin()
        began_ns = stage.now_ns
        commands = sum(each.sort not in ("sequence", "gather", "sleep", "receive") for each in code.tree.walk())
        count = math.ceil(ENOUGH_OPERATIONS / (commands + 8))  # a client asks a run eight times
        for _ in range(count):
            self._plan_run(rng.uniform(0, 0.6 * BUSY_S))
        if not self._is_calm:
            self._plan_faults()
            attempts = rng.randint(1, max(1, count * commands // 2))
            self._go_on(BUSY_S * 0.8, lambda: len(self._service.attempts) >= attempts)
            self._go_on(rng.choice([0, 0.01, 0.3]))
            self._deploy_change()
        self._go_on(PATIENCE_S, lambda: not self._agenda and not self._open)
        for _ in range(ROUNDS_MAX):
            if self._is_calm or self._is_enough():
                break
            self._plan_more()
            self._go_on(PATIENCE_S, lambda: not self._agenda and not self._open)
        stage.heal()
        stage.run(max(0.0, BUSY_S - (stage.now_ns - began_ns) / SECOND_NS))
        self._judge()

    def _is_enough(self) -> bool:
        """Whether the seed will count. At the end each run is asked for its result and for its status."""
        operations = self._operations() + 2 * len(self._runs)
        has_faults = len(classes(self._stage.sim.acted)) >= ENOUGH_CLASSES and self._outcome.in_flight > 0
        return operations >= ENOUGH_OPERATIONS and has_faults

    def _operations(self) -> int:
        """The asks of clients that were answered, the steps, and the notes that the ledger has handled."""
        return self._answered + len({each.key for each in self._service.attempts}) + len(self._service.notes)

    def _wall_ns(self) -> int:
        return WALL_NS + self._stage.now_ns

    # --- clients and faults
    def _at(self, after_s: float, action: Callable[[], None]) -> None:
        heapq.heappush(self._agenda, (self._stage.now_ns + int(after_s * SECOND_NS), next(self._numbers), action))

    def _go_on(self, seconds: float, until: Callable[[], bool] = bool, *, begins: bool = True) -> None:
        """Let time pass, and take the answers of the clients. With `begins`, also do what is on the agenda."""
        stage = self._stage
        end_ns = stage.now_ns + int(seconds * SECOND_NS)
        while not until() and stage.now_ns < end_ns:
            next_ns = min(end_ns, self._agenda[0][0]) if begins and self._agenda else end_ns
            span_s = max(0, next_ns - stage.now_ns) / SECOND_NS + 1e-6
            stage.run(span_s, lambda: until() or any(answer.done for answer, _ in self._open))
            for entry in [entry for entry in self._open if entry[0].done]:
                self._open.remove(entry)
                self._answered += 1
                entry[1](entry[0])
            while begins and self._agenda and self._agenda[0][0] <= stage.now_ns:
                heapq.heappop(self._agenda)[2]()

    def _ask(self, key: str, message: Any, then: Callable[[Answer[Any]], None]) -> None:
        client = self._clients[next(self._numbers) % len(self._clients)]
        self._open.append((client.start_ask(f"{NODE}:{key}", message, PATIENCE_S), then))

    def _plan_more(self) -> None:
        """Plan one more run, and the faults that have not acted so far."""
        self._plan_run(0.01)
        if not self._outcome.in_flight:
            self._at(0.01, partial(self._fault, "pause", self._processes[0], 0.05))  # while that run is being started
        acted = classes(self._stage.sim.acted)
        for index, kind in enumerate(each for each in TROUBLES if each not in acted):
            self._at(0.1 * index, partial(self._fault, kind, self._processes[0], 0.3))

    def _plan_run(self, start_s: float) -> None:
        rng = self._rng
        key = str(next(self._keys))
        later = [(rng.uniform(0, 8), partial(self._signal, key, each)) for each in SIGNALS]
        later += [(rng.uniform(0, 8), partial(self._ask, key, GetStatus(), Answer.result)) for _ in range(3)]
        if rng.random() < 0.15:
            later.append((rng.uniform(0, 6), partial(self._ask, key, CancelRun(), partial(self._on_cancelled, key))))

        def started(answer: Answer[Any]) -> None:
            answer.result()
            for after_s, action in later:
                self._at(after_s, action)

        def start() -> None:
            self._runs[key] = RunFacts(key, len(self._versions) - 1)
            self._ask(key, start_of(self._message("Order", "rush", True)), started)

        self._at(start_s, start)

    def _message(self, kind: str, first_field: str, value: Any) -> Any:
        """A client has the classes of the code that runs."""
        code = self._versions[-1]
        return getattr(sys.modules["things"], code.name(kind))(**{code.name(first_field): value})

    def _signal(self, key: str, kind: str) -> None:
        sent_ns = self._wall_ns()

        def answered(answer: Answer[Any]) -> None:
            with suppress(RunEnded):
                answer.result()
                self._runs[key].signals[kind] = Span(sent_ns, self._wall_ns())

        self._ask(key, self._message(kind, "price", price_of(key, kind)), answered)

    def _on_cancelled(self, key: str, answer: Answer[Any]) -> None:
        if answer.result().status not in ("done", "refused"):
            self._runs[key].cancelled_ns = self._wall_ns()

    def _plan_faults(self) -> None:
        """At most two crashes, since a step that is lost three times in a row is rightly held."""
        rng = self._rng
        for kind in (*rng.choices(CRASHES, k=rng.randint(1, 2)), *TROUBLES):
            process = rng.choice([*self._processes, *self._processes, "ledger"])
            self._at(rng.uniform(1, BUSY_S * 0.7), partial(self._fault, kind, process, rng.choice([0.2, 1.0, 3.0])))

    def _fault(self, kind: str, process: str, for_s: float) -> None:
        now_ns = self._wall_ns()
        others = ("*",) if kind in ("partition", "cut") else ()
        try:
            self._stage.do(kind, process, others=others, for_s=for_s)
        except ValueError:  # the process is down, or paused already
            return
        running = [each for each in self._service.attempts if each.at_ns + each.takes_s * SECOND_NS > now_ns]
        self._outcome.in_flight += len(self._open) + len(running)
        if process != "ledger" and kind in CRASHES:
            self._crashes.append(Span(now_ns, now_ns))
        if process != "ledger":
            self._troubles.append(Span(now_ns, now_ns + int(for_s * SECOND_NS)))

    # --- deploys
    def _deploy_change(self) -> None:
        change, rng = self._change, self._rng
        with self._stopped():
            objection = self._try(change.edited)
            self._marks.update([self._outcome.change, "refused" if objection else "accepted"])
            if objection and change.is_free:
                raise Wrong("refusal", f"a change that means nothing for stored runs is refused: {objection}")
            if objection and change.fixed is not None and (objection := self._try(change.fixed)):
                raise Wrong("advice", f"the fix that the manual gives is refused: {objection}")
        if not self._versions[-1].declares:
            return
        self._go_on(rng.uniform(0, 2))
        is_upgraded = rng.random() < 0.7
        if is_upgraded:
            self._upgrade()
        with self._stopped():
            objection = self._try(replace(self._versions[-1], declares=False))
        self._marks[
            f"old names {'stay' if objection else 'go'} {'after' if is_upgraded else 'without'} an upgrade"
        ] += 1
        if objection and is_upgraded:
            raise Wrong("upgrade", f"the old names cannot go after an upgrade: {objection}")

    def _upgrade(self) -> None:
        start = b""
        while True:
            page = self._stage.ask(f"{NODE}#0", RewriteEntities(start=start), PATIENCE_S)
            if page.failures:
                raise Wrong("upgrade", f"runs were not rewritten: {page.failures}")
            if not (start := page.start):
                return

    @contextmanager
    def _stopped(self) -> Iterator[None]:
        """Stop the processes of the workflow in order, and afterwards start them with the last version."""
        stage = self._stage
        # A message that is on its way has the classes of the old code, which is the subject of another check.
        self._go_on(PATIENCE_S, lambda: not self._open and stage.launcher.all_ready(), begins=False)
        began_ns = self._wall_ns()
        if any(each.at_ns + each.takes_s * SECOND_NS > began_ns for each in self._service.attempts):
            self._marks["a step runs when a stop begins"] += 1
        for name in self._processes:
            stage.resume(name)
            kernel = stage.kernel(name)
            kernel.stopping.timeouts_ns[name] = int(STOP_TIMEOUT_S * SECOND_NS)
            kernel.stopping.stop_nodes([name], "a deploy")
            kernel.world.wake()
        running = list(self._processes)
        while running:
            stage.until(lambda: any(name not in stage.kernel(name).cells for name in running), what="the stop")
            for name in [name for name in running if name not in stage.kernel(name).cells]:
                stage.launcher.stop(name)
                running.remove(name)
        self._stops.append(Span(began_ns, self._wall_ns()))
        yield
        stage.run(self._rng.choice([0.1, 1.0, 5.0]))
        code = self._versions[-1]
        kind = programs.load(code, len(self._versions) - 1).Trip
        for name in self._processes:
            stage._kinds[name] = (kind, code.settings, {"ledger": "ledger"})
            stage.launcher.let(name)

    def _try(self, code: Code) -> str:
        """Check code against the folders, as `up` does, and make it the last version. Or return the objection."""
        programs.load(code, len(self._versions))
        links = {"ledger": ("ledger",)}
        sharding = Sharding(shards=1, copies=self._copies)
        instance = Instance(self._processes[0], NODE, "trips:Trip", "", code.settings, links, None)
        instance = msgspec.structs.replace(instance, sharding=sharding, keyed=True)
        with tempfile.TemporaryDirectory() as folder:
            for name in self._processes:
                for (below, file), content in self._stage.sim.machines[name].copy().items():
                    Path(folder, below).mkdir(parents=True, exist_ok=True)
                    Path(folder, below, file).write_bytes(content)
            rows = read_rows([Path(folder, name) for name in self._processes], 1, is_keyed=True, own_first=True)
            objection = verdict_of(instance, runs_in_rows(rows)).objection
        if not objection:
            self._versions.append(code)
        return objection

    # --- the end
    def _judge(self) -> None:
        stage, outcome = self._stage, self._outcome
        for facts in self._runs.values():
            self._await_end(facts)
        stage.run(5.0)
        notes = stage.ask("ledger", ReadNotes(), PATIENCE_S)
        for run, amount in notes:
            self._runs[run].notes[amount] += 1
        attempts = self._service.attempts
        for attempt in attempts:
            self._runs[attempt.run].attempts.append(attempt)
        two_leaders = self._excuses() if self._copies > 1 else []
        for facts in self._runs.values():
            RunJudge(facts, self._versions, two_leaders, self._marks).judge(ENTRIES_MAX)
        may_change_tip = any(each.old_tip is not None for each in self._versions[-1].tree.walk())
        judge_attempts(attempts, self._excuses(), STOP_TIMEOUT_S, may_change_tip, self._marks)
        if self._copies == 1 and (held := stage.logged("step_held")):
            raise Wrong("stop", f"a stop has counted towards parking: {held[0]}")
        self._marks["3 copies" if self._copies == 3 else "1 copy"] += 1
        outcome.operations = self._operations()
        outcome.caused = dict(stage.faults)
        outcome.faults = Counter(classes(stage.sim.acted))
        if outcome.operations < ENOUGH_OPERATIONS or len(outcome.faults) < ENOUGH_CLASSES or not outcome.in_flight:
            outcome.verdict = "idle"

    def _await_end(self, facts: RunFacts) -> None:
        stage, address = self._stage, f"{NODE}:{facts.key}"
        with suppress(Failure):  # its status has the reason
            facts.result = stage.result(address, PATIENCE_S)
        status = stage.status(address, PATIENCE_S)
        if status.status == "parked":  # the advice of a limit
            facts.parked_for = status.error
            stage.cancel(address, PATIENCE_S)
            facts.cancelled_ns = facts.cancelled_ns or self._wall_ns()
            with suppress(Failure):
                stage.result(address, PATIENCE_S)
            status = stage.status(address, PATIENCE_S)
        facts.status, facts.error = status.status, status.error
        self._answered += 2
        if facts.status == "done" and facts.result is None:
            raise Wrong("value", f"run {facts.key} is done, and its result cannot be read")
        if facts.status == "done":
            facts.receipt = sys.modules["things"].described(facts.result["receipt"])

    def _excuses(self) -> list[Span]:
        """The times of faults that can lose an attempt: crashes, and all that may hold up a stop or end a term."""
        if self._copies > 1:
            return [Span(each.first_ns, each.last_ns + 3 * SECOND_NS) for each in self._troubles]
        return [*self._crashes, *(each for each in self._troubles if any(map(each.overlaps, self._stops)))]
