"""`sim`: simulates a topology under faults, once for each seed, and keeps each failure as a bundle."""

from __future__ import annotations

import os
import re
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager, nullcontext
from multiprocessing import get_context
from pathlib import Path
from typing import Annotated, Any

import typer

from zactor.cli.common import (
    DEFAULT_FILE,
    FAILED,
    OK,
    STANDARD,
    VIOLATION,
    DirOption,
    JsonOption,
    given_file,
    home_for,
    print_json,
    say,
    seconds,
    shown,
    with_notices_said,
)
from zactor.cli.sim_log import StoryPrinter
from zactor.debug import capture
from zactor.debug.capture.listeners import InTurns
from zactor.errors import UserError
from zactor.home.folders import command_name, make_folder
from zactor.plugins.apart import quietly
from zactor.sim import runner
from zactor.sim.bundle import Bundle, is_bundle, read_bundle
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.sim.shrink import shrink
from zactor.sim.world import Log
from zactor.system.own_process import die_with_parent
from zactor.topology.environment import shared
from zactor.topology.loading import GivenTopology
from zactor.topology.model import Topology
from zactor.trials.recorded_sim import run_recorded
from zactor.version import VERSION

app = typer.Typer()

MANY_SEEDS = 100
"""From this many seeds on, a campaign fails if an event that is marked `sometimes` never happened."""

FAILURES = ("violation", "stuck")
"""The verdicts for which a bundle is written."""

RECORDS = ("full", "off")

RECORDED_MAX = 10
"""The most failures that a campaign records unasked. A later failure is recorded when its bundle is run."""

DEFAULT_SEEDS = "1..20"

_RANGE = re.compile(r"([0-9]+)(?:\.\.([0-9]+))?")


@app.command()
def sim(
    file: Annotated[Path, typer.Argument(metavar="FILE|BUNDLE", help="A topology, or a saved failure.")] = DEFAULT_FILE,
    seed: Annotated[int | None, typer.Option("--seed", metavar="N", min=0, help="Only this seed.")] = None,
    seeds: Annotated[
        str | None,
        typer.Option("--seeds", metavar="A..B", help=f"These seeds, both ends included; default: {DEFAULT_SEEDS}."),
    ] = None,
    jobs: Annotated[int, typer.Option("-j", metavar="N", min=1, help="Run N seeds in parallel processes.")] = 1,
    budget: Annotated[
        str, typer.Option("--for", metavar="DURATION", help="Start no seed after this time, such as 60s.")
    ] = "",
    smaller: Annotated[
        bool, typer.Option("--shrink", help="Reduce the first failure to the fewest faults and clients.")
    ] = False,
    story: Annotated[bool, typer.Option("--story", help="Print a line for each event.")] = False,
    record: Annotated[
        str | None,
        typer.Option("--record", metavar="WHAT", help="full records every seed, off none; default: only failures."),
    ] = None,
    as_json: JsonOption = False,
    folder: DirOption = None,
) -> None:
    """Simulate a topology's workload under faults, and judge each seed. The exit code is 3 if a seed fails."""
    if record not in (None, *RECORDS):
        raise UserError(f"--record takes {', '.join(RECORDS)}, not {record!r}")
    given = None if is_bundle(file) else given_file(file)
    bundle = read_bundle(file) if given is None else None
    if given is not None and file == STANDARD and '"zactor_bundle"' in given.text:
        bundle = read_bundle(file, given.text)
    if seeds is not None and (seed is not None or bundle is not None):
        raise UserError("--seeds: one seed is named already; leave it out, or name the topology's file and no --seed")
    if bundle is not None:
        raise typer.Exit(_again(bundle, file, folder, smaller=smaller, story=story, record=record, as_json=as_json))
    numbers = range(seed, seed + 1) if seed is not None else _range(seeds or DEFAULT_SEEDS)
    assert given is not None, "a file that is no bundle is a topology"
    topology = with_notices_said(given.load_to_run())
    _prepare(topology)
    campaign = Campaign(topology, folder, smaller=smaller, record=record, as_json=as_json)
    limit_s = seconds(budget) if budget else None
    kept = campaign.bundles if record == "full" else None
    results = (
        _stories(topology, numbers, kept, as_json) if story else _results(given, topology, numbers, kept, jobs, limit_s)
    )
    for result in results:
        campaign.add(result)
    if not campaign.results:
        raise UserError(f"--for {budget}: no seed was begun in that time")
    raise typer.Exit(campaign.end())


def _prepare(topology: Topology) -> None:
    """Put the nodes' common variables into `os.environ`, and import and check the trial. Raises `UserError`."""
    environment, differing = shared(process.environment for process in topology.processes)
    os.environ.update(environment)
    if differing:
        say(f"a simulation has one environment, so handlers do not get the different values of {', '.join(differing)}")
    with quietly():
        runner.check(topology)
    for warning in runner.bypass_warnings(topology):
        say(warning)


def _range(text: str) -> range:
    matched = _RANGE.fullmatch(text)
    if matched is None:
        raise UserError(f"--seeds {text}: expected a range such as 1..20")
    first = int(matched[1])
    last = int(matched[2] or matched[1])
    if last < first:
        raise UserError(f"--seeds {text}: the range is empty; write the lower number first: {last}..{first}")
    return range(first, last + 1)


def _results(
    given: GivenTopology, topology: Topology, numbers: range, kept: Path | None, jobs: int, limit_s: float | None
) -> Iterator[SeedResult]:
    end_s = None if limit_s is None else time.monotonic() + limit_s
    if jobs <= 1:
        for number in numbers:
            if end_s is not None and time.monotonic() > end_s:
                return
            yield _run(topology, number, kept)
        return
    with ProcessPoolExecutor(jobs, get_context("spawn"), die_with_parent, (os.getpid(),)) as pool:
        waiting: list[Any] = []
        rest = iter(numbers)
        while True:
            while len(waiting) < 2 * jobs and (end_s is None or time.monotonic() <= end_s):
                next_seed = next(rest, None)
                if next_seed is None:
                    break
                waiting.append(pool.submit(_run_in_worker, given, next_seed, kept))
            if not waiting:
                return
            yield waiting.pop(0).result()


def _run_in_worker(given: GivenTopology, number: int, kept: Path | None) -> SeedResult:
    """Run a seed in a worker process of `-j`, which must load the topology itself."""
    topology = given.load_to_run()
    with quietly():
        runner.check(topology)
    return _run(topology, number, kept)


def _stories(topology: Topology, numbers: range, kept: Path | None, as_json: bool) -> Iterator[SeedResult]:
    for number in numbers:
        with _telling(as_json) as listen:
            result = _run(topology, number, kept, listen)
        yield result


@capture.listening(InTurns(is_simulated=True))
def _run(topology: Topology, number: int, kept: Path | None, listen: Callable[[Log], None] | None = None) -> SeedResult:
    """Run a seed. With `kept`, record the run in the seed's folder below `kept`."""
    plan = runner.plan_of(topology, number)
    if kept is None:
        return runner.run(topology, plan, listen)
    return run_recorded(topology, plan, kept / name_of(number), listen)


@contextmanager
def _telling(as_json: bool) -> Iterator[Callable[[Log], None]]:
    """Yield a function that prints the log events of one simulated run, as text or as JSON."""
    if as_json:
        yield _tell_json
        return
    story = StoryPrinter()
    try:
        yield story.hear
    finally:
        story.end()


def _tell_json(log: Log) -> None:
    at_ns, level, node, event, fields = log
    print_json({"at_ns": at_ns, "level": level, "node": node, "event": event} | fields)


class Campaign:
    """Prints the results of simulated seeds as they come, writes a bundle for each failure, and prints a summary."""

    def __init__(
        self, topology: Topology, folder: Path | None, *, smaller: bool, record: str | None, as_json: bool
    ) -> None:
        self._topology = topology
        self.bundles = bundles_of(topology, folder)
        self._smaller = smaller
        self._record = record
        self._recorded = 0
        self._as_json = as_json
        self.results: list[SeedResult] = []

    def add(self, result: SeedResult) -> None:
        """Print a seed's result, and keep its bundle if the seed failed."""
        self.results.append(result)
        if self._as_json:
            print_json(result)
        else:
            sys.stdout.write(f"{line_of(result)}\n")
            sys.stdout.flush()
        if result.verdict in FAILURES:
            self._keep(result)
        elif self._record == "full":
            _say_recorded(result.seed, self.bundles / name_of(result.seed))

    def _keep(self, result: SeedResult) -> None:
        """Write the bundle, the file that repeats a failed seed. Shrink and record the failure as the flags ask."""
        plan = runner.plan_of(self._topology, result.seed)
        is_recorded = self._record == "full"
        if self._smaller:
            plan, result = _shrunk(self._topology, plan, result, quiet=self._as_json)
            self._smaller = is_recorded = False
        make_folder(self.bundles)
        path = keep(self._topology, plan, result, self.bundles)
        say(f"seed {result.seed}: run it again with: {command_name()} sim {shown(path)}")
        if not is_recorded and self._record is None and self._recorded < RECORDED_MAX:
            self._recorded += 1
            again = run_recorded(self._topology, plan, path.with_suffix(""))
            is_recorded = True
            if again.trace != result.trace:
                say(f"seed {result.seed} does not repeat: something in the code depends on more than the seed")
        if is_recorded:
            _say_recorded(result.seed, path.with_suffix(""))

    def end(self) -> int:
        """Print the summary, and return the exit code."""
        words = Counter(result.verdict for result in self.results)
        if not self._as_json and len(self.results) > 1:
            for line in summary(self.results):
                sys.stdout.write(f"{line}\n")
        if words["violation"] or words["stuck"]:
            return VIOLATION
        if len(self.results) >= MANY_SEEDS and never_seen(self.results):
            return FAILED
        return OK if words["ok"] == len(self.results) else FAILED


def bundles_of(topology: Topology, folder: Path | None) -> Path:
    """Return the folder for a topology's bundles and their recordings."""
    return home_for(topology, folder).folder / "sim"


def name_of(seed: int) -> str:
    """Return the name of a seed's bundle, and of the folder with its recordings."""
    return f"seed-{seed}"


def _say_recorded(seed: int, folder: Path) -> None:
    say(f"seed {seed}: replay an actor with: {command_name()} replay NODE -r {shown(folder)}")


def line_of(result: SeedResult) -> str:
    """Format the result of a seed: one line, and a second line with the reason of a failure."""
    head = f"seed {result.seed:<4} {result.verdict:<9} {result.trace[:8]}  {result.events:>6} events"
    kinds = len(runner.classes(result.acted))
    head += f"  {result.operations:>5} operations  {sum(result.faults.values()):>3} faults, {kinds} classes acted"
    return f"{head}\n  {result.rule or result.verdict}: {result.because}" if result.because else head


def summary(results: list[SeedResult]) -> Iterator[str]:
    """Yield the lines that sum up a campaign."""
    words = Counter(result.verdict for result in results)
    yield f"{len(results)} seeds: {', '.join(f'{count} {word}' for word, count in words.items())}"
    operations = [result.operations for result in results]
    in_flight = [result.in_flight for result in results]
    spans = [result.simulated_s for result in results]
    yield f"operations: median {statistics.median(operations):g}, lowest {min(operations)}"
    yield f"simulated: median {statistics.median(spans):.0f} s, longest {max(spans):.0f} s"
    yield f"in flight when a fault came: median {statistics.median(in_flight):g}, lowest {min(in_flight)}"
    yield f"faults: {_sum(result.faults for result in results)}"
    yield f"acted: {_sum(result.acted for result in results)}"
    marks = _sum(result.marks for result in results)
    if marks:
        yield f"sometimes: {marks}"
    never = never_seen(results)
    if never:
        yield f"never: {', '.join(never)}"


def never_seen(results: list[SeedResult]) -> list[str]:
    """Return the log events that the trial lists under `sometimes`, and that none of these seeds has logged."""
    listed = {name for result in results for name in result.marks}
    return sorted(name for name in listed if not any(result.marks.get(name) for result in results))


def _sum(counts: Iterable[dict[str, int]]) -> str:
    total: Counter[str] = Counter()
    for each in counts:
        total.update(each)
    return ", ".join(f"{name} {count}" for name, count in sorted(total.items()))


def _shrunk(topology: Topology, plan: SeedPlan, result: SeedResult, *, quiet: bool) -> tuple[SeedPlan, SeedResult]:
    found = shrink(topology, plan, result)
    if not quiet:
        before = len(plan.faults)
        after = len(found.plan.faults)
        clients = f"{len(plan.clients)} to {len(found.plan.clients)} clients"
        sys.stdout.write(f"  shrunk from {before} to {after} faults and from {clients} in {found.runs} runs:\n")
        for fault in found.plan.faults:
            sys.stdout.write(f"    {fault}\n")
        sys.stdout.write(f"  {found.result.rule}: {found.result.because}\n")
    return found.plan, found.result


def keep(topology: Topology, plan: SeedPlan, result: SeedResult, folder: Path) -> Path:
    """Write the bundle of a failure into a folder, and return its path."""
    path = folder / f"{name_of(result.seed)}.json"
    bundle = Bundle(
        version=VERSION,
        file=topology.file,
        text=topology.text,
        plan=plan,
        result=result,
        command=f"{command_name()} sim {shown(path)}",
    )
    bundle.write(path)
    return path


@capture.listening(InTurns(is_simulated=True))
def _again(
    bundle: Bundle, path: Path, folder: Path | None, *, smaller: bool, story: bool, record: str | None, as_json: bool
) -> int:
    """Simulate the failure in a bundle again, print the result, and return the exit code.

    With `smaller`, the bundle's file is replaced by a shrunk failure.
    """
    with quietly():
        topology = bundle.topology(path.parent)
    _prepare(topology)
    if path == STANDARD:
        path = bundles_of(topology, folder) / f"{name_of(bundle.result.seed)}.json"
    kept = bundles_of(topology, folder) / path.stem
    with _telling(as_json) if story else nullcontext() as listen:
        if record == "off":
            result = runner.run(topology, bundle.plan, listen)
        else:
            result = run_recorded(topology, bundle.plan, kept, listen)
    if as_json:
        print_json(result)
    else:
        sys.stdout.write(f"{line_of(result)}\n")
    if result.trace != bundle.result.trace:
        say(f"the trace differs from that of {shown(path)}: the code, its settings or a model have changed since then")
    if smaller and result.verdict in FAILURES:
        plan, found = _shrunk(topology, bundle.plan, result, quiet=as_json)
        Bundle(
            version=bundle.version, file=bundle.file, text=bundle.text, plan=plan, result=found, command=bundle.command
        ).write(path)
        if record != "off":
            run_recorded(topology, plan, kept)
    if record != "off":
        _say_recorded(result.seed, kept)
    if result.verdict in FAILURES:
        return VIOLATION
    return OK if result.verdict == "ok" else FAILED
