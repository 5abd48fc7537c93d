"""The text of a campaign: the line of each seed, and the summary, which says how much was checked."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path

from zactor.account.troubles import Trouble
from zactor.sim import runner
from zactor.sim.heap import SECOND_NS
from zactor.sim.results.failure import FailurePlace
from zactor.sim.results.tally import DigitHistogram, Tally
from zactor.sim.runner import SeedResult
from zactor.sim.search.novelty import Novelty
from zactor.trials.campaigns.unexplained import trouble_lines, verdict_text
from zactor.trials.coverage import CodeCoverage, HandlerPlace
from zactor.units import format_duration
from zactor.values.texts.phrases import counted, plural
from zactor.values.texts.text import one_line, shown


def line_of(result: SeedResult, troubles: Iterable[Trouble] | None = None) -> str:
    """Format the result of a seed: one line, and further lines with the reason and the place of a failure.

    Then come the `troubles`, which by default are all of the seed.
    """
    verdict = verdict_text(result.verdict, result.rule, result.unexplained)
    head = f"seed {result.seed:<4} {verdict:<9} {result.trace[:8]}  {result.events:>6} events"
    kinds = len(runner.classes(result.acted))
    faults = sum(result.faults.values())
    head += f"  {result.operations:>5} {plural(result.operations, 'operation')}"
    head += f"  {faults:>3} {plural(faults, 'fault')}, {counted(kinds, 'class', 'classes')} acted"
    if result.short_run:
        head += f", in short run {result.short_run}"
    elif result.is_faultless:
        head += ", in the run without faults"
    elif result.short_runs:
        head += f"; {counted(result.short_runs, 'short run')}"
    lines = [head, reason_of(result)] if result.because else [head]
    lines += trouble_lines(result.unexplained if troubles is None else troubles, result.because)
    return "\n".join(lines)


def reason_of(result: SeedResult) -> str:
    """Format why a seed did not pass, and where that showed."""
    reason = f"  {result.rule or result.verdict}: {result.because}"
    return reason if result.place is None else f"{reason}\n  {_place_text(result.place)}"


def _place_text(place: FailurePlace) -> str:
    return f"at {place.at_ns / SECOND_NS:.6f} s in {place.actor}, after {one_line(place.after)}"


class CampaignSummary:
    """The sums of a campaign's seeds. Its size does not grow with their number."""

    def __init__(self, results: Iterable[SeedResult] = ()) -> None:
        self.verdicts: Counter[str] = Counter()
        self.tally = Tally()
        self.coverage = CodeCoverage()
        self.novelty = Novelty()
        self.lack = ""  # why some short runs were no light runs
        self._short_runs = 0
        self._operations = DigitHistogram()
        self._in_flight = DigitHistogram()
        self._spans_s = DigitHistogram()
        self._faults: Counter[str] = Counter()
        self._acted: Counter[str] = Counter()
        self._marks: Counter[str] = Counter()
        for result in results:
            self.add(result)

    @property
    def count(self) -> int:
        """The number of seeds."""
        return self.verdicts.total()

    def add(self, result: SeedResult, long_run: SeedResult | None = None) -> None:
        """Count the verdict of a seed, and the figures of its long run, which by default is `result` itself."""
        long_run = long_run or result
        self.verdicts[result.verdict] += 1
        self._short_runs += result.short_runs
        self._operations.add(long_run.operations)
        self._in_flight.add(long_run.in_flight)
        self._spans_s.add(round(long_run.simulated_s))
        self._faults.update(long_run.faults)
        self._acted.update(long_run.acted)
        self._marks.update(long_run.marks)

    def never_seen(self) -> list[str]:
        """Return the log events that the trial lists under `sometimes`, and that no seed has logged."""
        return sorted(name for name, count in self._marks.items() if not count)

    def verdicts_text(self) -> str:
        """Return the counts of the verdicts, such as `9 ok, 1 violation`."""
        return ", ".join(f"{count} {word}" for word, count in self.verdicts.items())

    def lines(self) -> Iterator[str]:
        """Yield the lines of the summary."""
        yield f"{self.count} seeds: {self.verdicts_text()}"
        yield f"operations: median {self._operations.percentile(50)}, lowest {self._operations.lowest}"
        yield f"simulated: median {self._spans_s.percentile(50)} s, longest {self._spans_s.highest} s"
        yield f"in flight when a fault came: median {self._in_flight.percentile(50)}, lowest {self._in_flight.lowest}"
        yield f"faults: {_listed(self._faults)}"
        yield f"acted: {_listed(self._acted)}"
        if self.tally.unnoticed:
            yield f"of these, no actor could notice: {_listed(self.tally.unnoticed)}"
        yield from _cost_lines(self.tally)
        if self._short_runs:
            yield f"short runs: {self._short_runs}, {_novelty_text(self.novelty)}"
            slow = f"; light runs would try more, but {self.lack}" if self.lack else ""
            yield f"schedules tried: {self.count + self._short_runs:,}{slow}"
        yield from coverage_lines(self.coverage)
        if self._marks:
            yield f"sometimes: {_listed(self._marks)}"
        if never := self.never_seen():
            yield f"never: {', '.join(never)}"


def _listed(counts: Counter[str]) -> str:
    return ", ".join(f"{name} {count}" for name, count in sorted(counts.items()))


def _novelty_text(novelty: Novelty) -> str:
    reached = f"which reached {novelty.count:,} orders of two messages"
    if novelty.is_full:
        return f"{reached}; more are not counted"
    seeds, new = novelty.lately()
    last = "the last seed" if seeds == 1 else f"the last {seeds} seeds"
    return f"{reached}; {last} added {new:,}, so more seeds may find more" if new else f"{reached}; {last} added none"


def _cost_lines(tally: Tally) -> Iterator[str]:
    if tally.operations:
        of_nodes = tally.node_messages / tally.operations
        of_clients = tally.client_messages / tally.operations
        yield f"messages for each operation: {of_nodes:.1f} from nodes, {of_clients:.1f} from clients"
    for function, latencies_ns in sorted(tally.latencies_ns.items()):
        median, high, higher = (format_duration(latencies_ns.percentile(percent)) for percent in (50, 95, 99))
        longest = format_duration(latencies_ns.highest)
        yield f"latency of {one_line(function)}: median {median}, 95 % {high}, 99 % {higher}, longest {longest}"


def failing_lines(coverage: CodeCoverage) -> Iterator[str]:
    """Yield the lines that name the handlers which have never returned. Their exceptions may all be explained."""
    if failing := coverage.failing_handlers():
        yield f"handlers that always raised an exception: {len(failing)}"
        yield from map(_handler_line, failing)


def _handler_line(place: HandlerPlace) -> str:
    return f"  {shown(Path(place.file))}:{place.line} {place.name}"


def coverage_lines(coverage: CodeCoverage) -> Iterator[str]:
    """Yield the lines that name the handlers which never ran, and the lines of code, if these were watched."""
    missed = coverage.missed_handlers()
    if coverage.handlers:
        yield f"handlers that never ran: {len(missed) or 'none'} of {len(coverage.handlers)}"
    yield from map(_handler_line, missed)
    yield from failing_lines(coverage)
    if not coverage.lines:
        return
    missed_count = sum(len(lines - coverage.lines_run.get(file, set())) for file, lines in coverage.lines.items())
    yield f"lines that never ran: {missed_count or 'none'} of {sum(map(len, coverage.lines.values()))}"
    for file in sorted(coverage.lines):
        spans = [f"{span[0]}-{span[-1]}" if len(span) > 1 else f"{span[0]}" for span in coverage.missed_spans(file)]
        if spans:
            yield f"  {shown(Path(file))}: {', '.join(spans)}"


def summary(results: Iterable[SeedResult]) -> Iterator[str]:
    """Yield the lines that sum up these results."""
    return CampaignSummary(results).lines()


def never_seen(results: Iterable[SeedResult]) -> list[str]:
    """Return the log events that the trial lists under `sometimes`, and that none of these seeds has logged."""
    return CampaignSummary(results).never_seen()
