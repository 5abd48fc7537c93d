"""Runs the seeds of a campaign, in this process or in several, and yields their reports in the order of the seeds."""

from __future__ import annotations

import io
import multiprocessing
import os
import signal
import sys
import threading
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from contextlib import AbstractContextManager, contextmanager, nullcontext, redirect_stderr, redirect_stdout, suppress
from itertools import islice
from multiprocessing.connection import Connection
from pathlib import Path
from typing import NamedTuple

import msgspec

from zactor.errors import UserError
from zactor.logs import capture
from zactor.logs.capture.listeners import InTurns
from zactor.sim import runner
from zactor.sim.guards.spinning import SPIN_WARNINGS
from zactor.sim.heap import START_NS
from zactor.sim.results.tally import Tally
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.sim.search.seed import search
from zactor.sim.search.storm import CuePair
from zactor.sim.world import Log
from zactor.system.own_process import die_with_parent
from zactor.topology.loading import GivenTopology
from zactor.topology.model import Topology
from zactor.topology.plugins.apart import quietly
from zactor.trials.causes import located
from zactor.trials.coverage import CodeCoverage, covering
from zactor.trials.recorded_sim import run_recorded

SEEDS_AHEAD = 2
"""So many seeds for each worker are begun or finished, and wait to be reported."""

DEEPER = 4
"""By this factor a late seed of a timed campaign has more short runs. Long runs find most in the first seeds."""

LIGHT_DEEPER = 8
"""The same for light runs. The long run of such a seed has a fifth of its time."""


class SeedOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The flags that concern each seed.

    With `kept`, each seed is recorded in a folder below that. Seeds from `deeper_from` on have more short runs,
    or from `lighter_from` on if these are light runs.
    """

    kept: Path | None = None
    has_lines: bool = False
    deeper_from: int | None = None
    lighter_from: int | None = None


class SeedReport(msgspec.Struct, frozen=True):
    """The outcome of a seed. `plan` is that of the run which has failed, if any.

    `long_run` is the result of the long run, whatever the short runs have found. `tally` is of the long run, `reached`
    of the short runs, and `coverage` of all. `warning` and `lack` are those of `SeedOutcome`.
    """

    plan: SeedPlan
    result: SeedResult
    tally: Tally = msgspec.field(default_factory=Tally)
    coverage: CodeCoverage = msgspec.field(default_factory=CodeCoverage)
    reached: frozenset[CuePair] = frozenset()
    warning: str = ""
    long_run: SeedResult | None = None
    lack: str = ""


class _WorkerOutcome(NamedTuple):
    """A worker's report of a seed, and the texts that the seed has printed. A breakpoint leaves no report."""

    number: int
    report: SeedReport | None
    output: str
    errors: str


def name_of(seed: int) -> str:
    """Return the name of a seed's bundle, and of the folder with its recordings."""
    return f"seed-{seed}"


@capture.listening(InTurns(is_simulated=True))
def run_seed(
    topology: Topology, number: int, options: SeedOptions, listen: Callable[[Log], None] | None = None
) -> SeedReport:
    """Run a seed, and find the place of its violation, if any.

    `listen` and the recording get the long run, and then the later run that has failed, if one has.
    """

    def run_shown(plan: SeedPlan, tally: Tally | None = None) -> SeedResult:
        if options.kept is None:
            return runner.run(topology, plan, listen, tally=tally)
        return run_recorded(topology, plan, options.kept / name_of(number), listen, tally=tally)

    long_plan = runner.plan_of(topology, number)
    tally = Tally()
    depth = DEEPER if options.deeper_from is not None and number >= options.deeper_from else 1
    light_depth = LIGHT_DEEPER if options.lighter_from is not None and number >= options.lighter_from else 1
    with covering(topology, has_lines=options.has_lines) as coverage:
        long_run = run_shown(long_plan, tally)
        outcome = search(topology, long_plan, long_run, depth, light_depth)
    plan = outcome.plan
    if plan is not long_plan and (listen or options.kept):
        if listen and plan.short_run:
            listen((START_NS, "info", "search", "short_run", {"number": plan.short_run}))
        elif listen:
            listen((START_NS, "info", "search", "run_without_faults", {}))
        run_shown(plan)
    return SeedReport(
        plan=plan,
        result=located(topology, plan, outcome.result),
        tally=tally,
        coverage=coverage,
        reached=outcome.reached,
        warning=outcome.warning,
        long_run=long_run,
        lack=outcome.lack,
    )


def in_this_process(
    topology: Topology,
    numbers: Iterable[int],
    options: SeedOptions,
    listening: Callable[[], AbstractContextManager[Callable[[Log], None] | None]] = nullcontext,
) -> Generator[SeedReport, None, None]:
    """Run one seed after the other. `listening` gives each a listener for its log events."""
    for number in numbers:
        with never_swallowing_ctrl_c(), listening() as listen:
            report = run_seed(topology, number, options, listen)
        yield report


@contextmanager
def never_swallowing_ctrl_c() -> Iterator[None]:
    """Raise `KeyboardInterrupt` at the end of a `with`, if an actor has caught it. That run is not the seed's run."""
    is_main = threading.current_thread() is threading.main_thread()
    if not is_main or signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
        yield
        return
    caught = threading.Event()

    def interrupt(_number: int, _frame: object) -> None:
        caught.set()
        raise KeyboardInterrupt

    signal.signal(signal.SIGINT, interrupt)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)
        if caught.is_set():
            raise KeyboardInterrupt


def in_workers(
    given: GivenTopology, topology: Topology, numbers: Iterator[int], options: SeedOptions, jobs: int
) -> Generator[SeedReport, None, None]:
    """Run seeds in `jobs` processes, and print each seed's output before its report is yielded.

    A seed that reaches a `breakpoint()` runs again in this process, which has the terminal. At Ctrl-C, yield the seeds
    that are finished, end the processes, and raise again.
    """
    others = set(multiprocessing.active_children())
    reader, writer = multiprocessing.Pipe(duplex=False)
    with _ctrl_c_held():
        threading.Thread(target=_print_warnings, args=(reader,), daemon=True).start()
    pool = ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn"), _begin_worker, (os.getpid(), writer))
    waiting: deque[Future[_WorkerOutcome]] = deque()
    try:
        while True:
            with _ctrl_c_held():  # a terminal signals all processes, and each worker would print a traceback
                for number in islice(numbers, SEEDS_AHEAD * jobs - len(waiting)):
                    waiting.append(pool.submit(_run_in_worker, given, number, options))
            if not waiting:
                return
            outcome = waiting[0].result()
            waiting.popleft()
            if outcome.report is None:
                yield from in_this_process(topology, [outcome.number], options)
                continue
            print(outcome.output, end="", flush=True)
            print(outcome.errors, end="", file=sys.stderr)
            yield outcome.report
    except KeyboardInterrupt:
        finished = [each.result().report for each in waiting if each.done() and each.exception() is None]
        yield from filter(None, finished)
        raise
    except BrokenProcessPool:
        raise UserError(
            "one of the parallel simulation processes has died, perhaps for lack of memory; run the remaining seeds "
            "with -j 1"
        ) from None
    finally:
        for worker in set(multiprocessing.active_children()) - others if waiting else ():
            worker.kill()
        pool.shutdown()
        writer.close()


def _begin_worker(parent: int, warnings: Connection) -> None:
    die_with_parent(parent)
    SPIN_WARNINGS.forward = warnings.send  # a pipe does not mix such short writes


def _print_warnings(reader: Connection) -> None:
    """Print the warnings of all workers as they come, until the campaign ends."""
    with reader, suppress(EOFError):
        while True:
            SPIN_WARNINGS.warn(*reader.recv())


@contextmanager
def _ctrl_c_held() -> Iterator[None]:
    """Put Ctrl-C off until the end of a `with`. A process that starts meanwhile never gets it."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _run_in_worker(given: GivenTopology, number: int, options: SeedOptions) -> _WorkerOutcome:
    """Run a seed in a worker process of `-j`, which must load the topology itself."""
    topology = given.load_to_run()
    with quietly():
        runner.check(topology)
    at_breakpoint = threading.Event()
    sys.breakpointhook = lambda *_values, **_named: at_breakpoint.set()
    output, errors = (io.TextIOWrapper(io.BytesIO(), "utf-8", "backslashreplace") for _ in range(2))
    with redirect_stdout(output), redirect_stderr(errors):
        report = run_seed(topology, number, options)
    output.seek(0)
    errors.seek(0)
    return _WorkerOutcome(number, None if at_breakpoint.is_set() else report, output.read(), errors.read())
