"""One form for every benchmark: rows that are measured in rounds, ours and the peer's in turn, and shown alike.

Machines are noisy and differ, so only the ratio of two medians of the same rounds says something. A row whose
peer is not installed is shown without one: it proves nothing.
"""

from __future__ import annotations

import asyncio
import json
import math
import statistics
import sys
import time
import traceback
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field, replace
from typing import Literal, Self

from zactor.errors import UserError

Measure = Callable[[], Awaitable[float]]
Unit = Literal["1/s", "B/s", "us", "s", "B", "lost", "count"]


class Figure(float):
    """A rate, and what each byte or operation of it cost all who took part on this side.

    `cpu` is in seconds. `syncs`: flushes of the disk; None where nobody counts them.
    """

    def __new__(cls, value: float, cpu: float, syncs: float | None) -> Self:
        self = super().__new__(cls, value)
        self.cpu, self.syncs = cpu, syncs
        return self

    cpu: float
    syncs: float | None


QUICK_S = 45.0
"""In a quick run, a group begins no further round that would end after this time. Its first round may take longer."""

LESS_IS_BETTER: tuple[Unit, ...] = ("us", "s", "B", "lost")


class MissingCase(LookupError):
    """A benchmark lacks a case that the headline table names."""


@dataclass(frozen=True)
class Peer:
    """Whom a row compares with. `mend` says how to get one that is `missing`."""

    name: str
    measure: Measure
    missing: bool = False
    mend: str = ""


@dataclass
class Row:
    """A case and what its rounds have brought."""

    case: str
    unit: Unit
    measure: Measure
    peer: Peer | None = None
    once: bool = False
    """Whether one round is enough: for what does not differ from round to round, and takes long."""
    variant: Peer | None = None
    """The same of ours with something switched off: shown beside it, and judged by nobody."""
    bar: float | None = None
    """The ratio that the row must reach. Only the rows of `headline.py` have one."""
    ours: list[float] = field(default_factory=list)
    theirs: list[float] = field(default_factory=list)
    varied: list[float] = field(default_factory=list)
    busy: str = ""
    """What else the computer did between the rounds: then no bar is judged."""
    failure: str = ""
    """Why the row could not be measured."""

    def fail(self, error: Exception) -> None:
        """Print an error, and drop the figures of the row, since its rounds are incomplete."""
        traceback.print_exception(error)
        self.failure = f"{type(error).__name__}: {error}"
        self.ours = [math.nan]
        self.theirs = []
        self.varied = [math.nan]

    @property
    def less_is_better(self) -> bool:
        """Whether this is a time or a size."""
        return self.unit in LESS_IS_BETTER

    def ratio(self) -> float | None:
        """How often we are as good as the peer, by the medians; None without a peer."""
        if not self.theirs:
            return None
        ours, theirs = statistics.median(self.ours), statistics.median(self.theirs)
        return theirs / ours if self.less_is_better else ours / theirs

    def met(self) -> bool | None:
        """Whether the bar is met; None when there is none, nobody to compare with, or the computer was busy."""
        ratio = self.ratio()
        if self.bar is None or ratio is None or self.busy:
            return None
        return ratio >= self.bar


@dataclass(frozen=True)
class Scale:
    """How much is to be measured. `size_bytes`: of what is streamed, where that is a question; None: as usual."""

    quick: bool = False
    size_bytes: int | None = None
    only: str = ""
    """A part of the names of the cases that are measured. Others need no warming up."""
    group: str = ""
    """The group that is to be opened, if the benchmark has groups."""
    cases: tuple[str, ...] = ()
    """The whole names of the cases that are measured; none: all."""

    def wants(self, case: str) -> bool:
        """Return whether a case is measured."""
        return self.only in case and (not self.cases or case in self.cases)


@dataclass(frozen=True)
class Bench:
    """A benchmark: `open` brings up what it needs and gives its rows, with smaller cases if the scale is quick."""

    open: Callable[[Scale], AbstractAsyncContextManager[list[Row]]]
    rounds: int = 5
    rounds_quick: int = 3
    wants_quiet: bool = False
    """Whether its figures say nothing about us while the computer is busy with something else."""
    groups: tuple[str, ...] = ()
    """Beginnings of the names of its cases. Each group is opened and measured by itself, after the one before."""


async def run(
    bench: Bench, scale: Scale, *, rounds: int | None = None, only: str = "", look: Callable[[], str] = str
) -> list[Row]:
    """Measure every row in rounds; whoever goes first in one round goes second in the next.

    `rounds` None: as many as usual. `only`: a part of the cases' names, for those that are measured. `look` says after
    each round what else the computer does.
    """
    groups = [name for name in bench.groups if only.startswith(name)] or bench.groups or [""]
    rows: list[Row] = []
    for group in groups:
        rows += await run_group(bench, replace(scale, only=only, group=group), rounds, look)
    return rows


async def run_group(bench: Bench, scale: Scale, rounds: int | None, look: Callable[[], str] = str) -> list[Row]:
    """Open the group that the scale names, and measure its rows.

    A row that fails costs no other row its figures. If the group fails to start or to stop, a further row says so.
    """
    started_s = time.monotonic()
    rows: list[Row] = []
    try:
        async with bench.open(scale) as opened:
            rows = [row for row in opened if scale.wants(row.case)]
            sys.stderr.write(missing_peers(rows))
            count = rounds or (bench.rounds_quick if scale.quick else bench.rounds)
            await _measure_rounds(rows, count, scale, started_s, look)
    except (UserError, MissingCase):
        raise
    except Exception as error:
        rows.append(Row(f"start and stop of {scale.group or 'the benchmark'}", "count", unmeasured))
        rows[-1].fail(error)
    return rows


async def _measure_rounds(rows: list[Row], count: int, scale: Scale, started_s: float, look: Callable[[], str]) -> None:
    round_s = 0.0
    for number in range(count):
        round_started_s = time.monotonic()
        if scale.quick and number and round_started_s - started_s + round_s > QUICK_S:
            break  # the machine is busy: what was measured until now has to do
        for row in rows:
            if not row.failure and not (row.once and row.ours):
                await _measure(row, peer_first=bool(number % 2))
                figures = " : ".join(_short(each[-1]) for each in (row.ours, row.theirs) if each)
                sys.stderr.write(f"bench: [{time.monotonic() - started_s:.0f} s] {row.case}: {figures}\n")
        round_s = time.monotonic() - round_started_s
        seen = look()
        for row in rows:
            row.busy = row.busy or seen


async def _measure(row: Row, *, peer_first: bool) -> None:
    turns = [(row.ours, row.measure)]
    if row.peer is not None and not row.peer.missing:
        turns.insert(0 if peer_first else 1, (row.theirs, row.peer.measure))
    if row.variant is not None:
        turns.append((row.varied, row.variant.measure))
    try:
        for figures, measure in turns:
            figures.append(await measure())
    except UserError:
        raise
    except Exception as error:
        row.fail(error)


async def unmeasured() -> float:
    """Stand for zactor's side of a row whose load comes with a peer that is missing."""
    return math.nan


def missing_peers(rows: Iterable[Row]) -> str:
    """Return a line for each peer of the rows that does not run here, with the way to install it."""
    peers = (row.peer for row in rows if row.peer is not None and row.peer.missing)
    return "".join(dict.fromkeys(f"bench: {peer.name} does not run here: {peer.mend}\n" for peer in peers))


def failures(rows: Iterable[Row]) -> str:
    """Return a line for each row that has failed, with the cause."""
    return "".join(f"bench: {row.case} has failed: {row.failure}\n" for row in rows if row.failure)


def median_us(spans_ns: Sequence[int]) -> float:
    """The median in microseconds."""
    return statistics.median(spans_ns) / 1e3


def p99_us(spans_ns: Sequence[int]) -> float:
    """What 99 of 100 stay below, in microseconds."""
    return statistics.quantiles(spans_ns, n=100)[98] / 1e3


async def figure_of(*command: str) -> float:
    """The number that a program prints, which measures in a process of its own. Raises RuntimeError if it fails."""
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    output, _ = await process.communicate()
    if process.returncode:
        raise RuntimeError(f"{' '.join(command)} ended with {process.returncode}")
    return float(output)


def as_json(bench: str, row: Row) -> str:
    """One row as a JSON object. `runs` has a pair of figures a round: ours, and the peer's or null."""
    theirs: Sequence[float | None] = row.theirs or [None] * len(row.ours)
    return json.dumps(
        {
            "bench": bench,
            "case": row.case,
            "ours": _or_null(statistics.median(row.ours)),
            "unit": row.unit,
            "peer": row.peer.name if row.peer is not None and row.theirs else None,
            "theirs": statistics.median(row.theirs) if row.theirs else None,
            "ratio": row.ratio(),
            "bar": row.bar,
            "met": row.met(),
            "runs": list(zip(map(_or_null, row.ours), theirs, strict=True)),
            "beside": {row.variant.name: _or_null(statistics.median(row.varied))} if row.variant is not None else {},
            "busy": row.busy,
            "failure": row.failure,
            "cpu_s": [_cost(row.ours, "cpu"), _cost(row.theirs, "cpu")],
            "syncs": [_cost(row.ours, "syncs"), _cost(row.theirs, "syncs")],
        }
    )


def _or_null(figure: float) -> float | None:
    return figure if math.isfinite(figure) else None


def as_table(rows: Iterable[Row]) -> str:
    """All rows, aligned, for people: medians with the least and the most, and the ratio.

    If rows have bars, the table says whether each is met. Where a side says what it costs, so does the table: for a GB,
    or for a thousand of what is counted. Where something was also measured in another way, that stands at the end.
    """
    rows = list(rows)
    head: tuple[str, ...] = ("case", "unit", "ours", "min..max", "peer", "theirs", "min..max", "ratio")
    lines = [head, *(_cells(row) for row in rows)]
    if any(row.bar is not None for row in rows):
        lines = [line + bar for line, bar in zip(lines, [("bar", ""), *map(_bar, rows)], strict=True)]
    if any(_cost(row.ours, "cpu") is not None for row in rows):
        costs = [("CPU s, ours : theirs", "syncs, for each GB or 1,000"), *(_costs(row) for row in rows)]
        lines = [line + cost for line, cost in zip(lines, costs, strict=True)]
    for name in dict.fromkeys(row.variant.name for row in rows if row.variant is not None):
        beside = [
            _short(statistics.median(row.varied)) if row.variant and row.variant.name == name else "" for row in rows
        ]
        lines = [(*line, cell) for line, cell in zip(lines, [name, *beside], strict=True)]
    head = lines[0]
    widths = [max(len(line[column]) for line in lines) for column in range(len(head))]
    left = (0, 1, 4)
    return "\n".join(
        "  ".join(
            cell.ljust(width) if column in left else cell.rjust(width)
            for column, (cell, width) in enumerate(zip(line, widths, strict=True))
        ).rstrip()
        for line in lines
    )


def _cells(row: Row) -> tuple[str, ...]:
    ratio = row.ratio()
    peer = ""
    if row.peer is not None:
        peer = row.peer.name if row.theirs else f"({row.peer.name})"
    return (
        row.case,
        row.unit,
        _short(statistics.median(row.ours)),
        _range(row.ours),
        peer,
        _short(statistics.median(row.theirs)) if row.theirs else "",
        _range(row.theirs),
        "" if ratio is None else f"{ratio:.2f}",
    )


def _bar(row: Row) -> tuple[str, str]:
    if row.bar is None:
        return "", ""
    verdicts = {True: "met", False: "MISSED", None: "busy" if row.theirs else "unproved"}
    return f"{row.bar:.2f}", verdicts[row.met()]


def _costs(row: Row) -> tuple[str, ...]:
    scale = 1e9 if row.unit == "B/s" else 1e3
    return tuple(
        " : ".join(
            "" if cost is None else _short(scale * cost) for cost in (_cost(row.ours, word), _cost(row.theirs, word))
        )
        for word in ("cpu", "syncs")
    )


def _cost(figures: Sequence[float], word: Literal["cpu", "syncs"]) -> float | None:
    """The median of what the figures say that they cost, if they do."""
    costs = [getattr(figure, word) for figure in figures if isinstance(figure, Figure)]
    return statistics.median(costs) if costs and None not in costs else None


def _range(figures: list[float]) -> str:
    return f"{_short(min(figures))}..{_short(max(figures))}" if figures else ""


def _short(figure: float | None) -> str:
    assert figure is not None
    if not math.isfinite(figure):  # not measured, or never reached
        return "-"
    for least, divisor, unit in ((1e9, 1e9, "G"), (1e6, 1e6, "M"), (1e4, 1e3, "k")):
        if figure >= least:
            return f"{figure / divisor:.3g}{unit}"
    return f"{figure:.3g}" if figure < 1000 else f"{figure:.0f}"
