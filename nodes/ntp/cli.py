"""`zactor time`: the status of a topology's clocks, their differences, PTP's last exchange, and a plot of a run."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from itertools import combinations
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
import typer

from zactor.cli.common import (
    FAILED,
    OK,
    JsonOption,
    NodeOption,
    OutputOption,
    RunOption,
    clock_of,
    print_json,
    print_table,
    say,
    write_out,
)
from zactor.cli.parsing.flags import ONLY, Commands, TopologyFlags
from zactor.clocks.status import ClockStatus, LastExchange, PtpExchange, SourceStatus, Status
from zactor.errors import Failure, UserError
from zactor.message import Message
from zactor.topology.model import is_like

from .messages import Measure, Skew
from .plot import points_of, svg

if TYPE_CHECKING:
    from zactor.cli.client import TopologyClient

ADD_A_CLOCK = "add `clock: {source: NODE}` to the topology, where NODE is a node of kind ntp.server"

FIRST_EXCHANGE_S = 10.0
"""The seconds that `exchange` waits for a slave. With PTP's defaults, the choice of a master takes about six."""

POLL_S = 0.1
"""The seconds between two attempts of `exchange`."""

app = Commands(no_args_is_help=True, add_completion=False, help="The clocks of a topology, and their error bounds.")


@app.command()
def status(node: NodeOption = None, flags: TopologyFlags = ONLY, json: JsonOption = False) -> None:
    """Show the source and the error bound of each clock.

    OFFSET is how far the source is ahead of the clock. While a clock is unsynced, OFFSET compares the source with the
    computer's own time instead. DELAY is the round trip. REACH has a bit for each of the last eight polls. The exit
    code is 1 while a clock is unsynced or does not answer.
    """

    async def work(client: TopologyClient, names: list[str]) -> int:
        found = await asyncio.gather(
            *(client.ask(client.ref(name), Status()) for name in names), return_exceptions=True
        )
        rows: list[tuple[object, ...]] = []
        for name, clock in zip(names, found, strict=True):
            if isinstance(clock, BaseException) and not isinstance(clock, Failure):
                raise clock
            if json:
                fields = {"error": str(clock)} if isinstance(clock, Failure) else msgspec.structs.asdict(clock)
                print_json({"node": name} | fields)
            else:
                rows += _rows(name, clock)
        if not json:
            head = ("CLOCK", "STATUS", "BOUND", "FREQUENCY", "SOURCE", "STATE", "OFFSET", "DELAY", "JITTER", "STAMPS")
            print_table((*head, "REACH", "POLL"), rows)
            for name, clock in zip(names, found, strict=True):
                if isinstance(clock, ClockStatus) and clock.problem:
                    say(f"{name}: {clock.problem}")
        return OK if all(isinstance(each, ClockStatus) and each.status != "unsynced" for each in found) else FAILED

    _run(Status, work, node, *flags)


def _rows(name: str, clock: ClockStatus | Failure) -> list[tuple[object, ...]]:
    """Return the table's rows for one clock: a row for each source, with the clock's own cells in the first row."""
    if isinstance(clock, Failure):
        return [(name, "unknown", *["-"] * 9, str(clock))]
    cells = (clock.status, "-", "-")
    if clock.status != "unsynced":
        cells = (clock.status, _micro(clock.bound_ns), f"{clock.frequency_ppb / 1e3:.3f}ppm")
    if not clock.sources:
        return [(name, *cells, clock.source, *["-"] * 7)]
    first, *others = clock.sources
    return [(name, *cells, *_source_cells(first)), *(("", "", "", "", *_source_cells(each)) for each in others)]


def _source_cells(source: SourceStatus) -> tuple[object, ...]:
    refused = ", ".join(f"{count} {because}" for because, count in source.refused.items())
    state = f"contradicts {', '.join(source.contradicts)}" if source.contradicts else source.state
    if refused:
        state += f" ({refused})"
    times = (_micro(source.offset_ns), _micro(source.delay_ns), _micro(source.jitter_ns))
    return (source.name, state, *times, source.stamps, f"{source.reach:08b}", f"{source.poll_s:g}s")


def _micro(span_ns: int) -> str:
    """Format a duration in microseconds, or from 10 ms on in milliseconds."""
    return f"{span_ns / 1e3:.1f}us" if abs(span_ns) < 10_000_000 else f"{span_ns / 1e6:.1f}ms"


@app.command()
def exchange(node: NodeOption = None, flags: TopologyFlags = ONLY, json: JsonOption = False) -> None:
    """Show the four timestamps of the last exchange of each PTP slave with its master.

    The offset and the delay come from this single exchange; `time status` shows the estimate from many. The exit code
    is 1 while no clock is a slave.
    """

    async def work(client: TopologyClient, names: list[str]) -> int:
        found = await _exchanges(client, names)
        for name, each in found.items():
            if json:
                computed = {"offset_ns": each.offset_ns, "delay_ns": each.delay_ns}
                print_json({"node": name} | msgspec.structs.asdict(each) | computed)
            else:
                _show_exchange(name, each)
        if not found:
            say(f"none of {', '.join(names)} has measured a master; see: zactor time status")
        return OK if found else FAILED

    _run(LastExchange, work, node, *flags, "add two nodes of kind ptp.clock; for an example, see configs/ptp.yaml")


async def _exchanges(client: TopologyClient, names: list[str]) -> dict[str, PtpExchange]:
    """Return the last exchange of each slave. Wait up to `FIRST_EXCHANGE_S` while no clock is a slave yet.

    Clocks that do not answer are named on standard error.
    """
    until_s = time.monotonic() + FIRST_EXCHANGE_S
    while True:
        answers = await asyncio.gather(*(client.ask(name, LastExchange()) for name in names), return_exceptions=True)
        found = {name: each for name, each in zip(names, answers, strict=True) if isinstance(each, PtpExchange)}
        if found or time.monotonic() >= until_s:
            break
        await asyncio.sleep(POLL_S)
    for name, answer in zip(names, answers, strict=True):
        if isinstance(answer, Failure):
            say(f"{name}: {answer}")
        elif isinstance(answer, BaseException):
            raise answer
    return found


def _show_exchange(slave: str, found: PtpExchange) -> None:
    events = [
        ("t1", found.master, "sends Sync", found.t1_ns),
        ("t2", slave, "receives Sync", found.t2_ns),
        ("t3", slave, "sends Delay_Req", found.t3_ns),
        ("t4", found.master, "receives Delay_Req", found.t4_ns),
    ]
    rows = [(*words, f"{clock_of(at_ns)}{at_ns % 10**6:06d}") for *words, at_ns in events]
    print_table(("STAMP", "CLOCK", "EVENT", "TIME"), rows)
    typer.echo(f"offset = ((t2 - t1) - (t4 - t3)) / 2 = {_micro(found.offset_ns)}")
    typer.echo(f"delay = ((t2 - t1) + (t4 - t3)) / 2 = {_micro(found.delay_ns)}")


@app.command()
def matrix(flags: TopologyFlags = ONLY, json: JsonOption = False) -> None:
    """Measure the offset between each pair of clocks, in microseconds.

    Each cell says how far the clock of its column is ahead of the clock of its row. The offsets around a loop of three
    clocks should add up to 0, so their sum shows the error of the measurements.
    """

    async def work(client: TopologyClient, names: list[str]) -> int:
        if len(names) < 2:
            raise UserError(f"there are fewer than two clocks to compare: {ADD_A_CLOCK}")
        rows = await asyncio.gather(*(_measure_from(client, name, names) for name in names))
        skews = {(one, skew.of): skew for one, row in zip(names, rows, strict=True) for skew in row}
        if json:
            for (one, other), skew in skews.items():
                print_json({"from": one, "to": other, "offset_ns": skew.offset_ns, "error_ns": skew.error_ns})
            return OK
        print_table(("", *names), [(one, *(_cell(skews, one, other) for other in names)) for one in names])
        closure_ns = loop_error_ns({pair: skew.offset_ns for pair, skew in skews.items()})
        if closure_ns is not None:
            typer.echo(f"largest error around a loop of three clocks: {closure_ns / 1e3:.1f} us")
        return OK

    _run(Measure, work, None, *flags)


def _cell(skews: dict[tuple[str, str], Skew], one: str, other: str) -> str:
    if one == other:
        return "-"
    skew = skews.get((one, other))
    return "?" if skew is None else f"{skew.offset_ns / 1e3:.1f} ± {skew.error_ns / 1e3:.1f}"


def loop_error_ns(offsets: dict[tuple[str, str], int]) -> int | None:
    """Return the largest sum of offsets around a loop of three clocks, or None if no loop was measured.

    Exact measurements would add up to 0 (Geng et al. 2018, "Huygens").
    """
    names = dict.fromkeys(name for pair in offsets for name in pair)
    errors = [
        abs(offsets[a, b] + offsets[b, c] + offsets[c, a])
        for a, b, c in combinations(names, 3)
        if {(a, b), (b, c), (c, a)} <= offsets.keys()
    ]
    return max(errors, default=None)


async def _measure_from(client: TopologyClient, name: str, names: list[str]) -> list[Skew]:
    found = [await client.ask(client.ref(name), Measure(of=other)) for other in names if other != name]
    return [skew for skew in found if skew is not None]


@app.command()
def plot(run: RunOption = "latest", output: OutputOption = None, flags: TopologyFlags = ONLY) -> None:
    """Draw the corrections, bounds and frequencies of the clocks of a run, as SVG."""
    from zactor.cli.commands.runs import run_folder
    from zactor.logs.reading.runlog import RunLog

    where = run_folder(*flags, run)
    with RunLog(where) as log:
        clocks = points_of(log.read())
    if not clocks:
        raise UserError(f"{where.name}: no clock was adjusted in this run: {ADD_A_CLOCK}")
    write_out(svg(f"clocks of {where.name}", clocks), output)


def _run(
    message: type[Message[Any]],
    work: Callable[[TopologyClient, list[str]], Coroutine[Any, Any, int]],
    node: str | None,
    topology: str | None,
    folder: Path | None,
    fix: str = ADD_A_CLOCK,
) -> None:
    """Connect to the topology, call `work` with the clocks that handle `message`, and exit with its result."""
    from zactor.cli.client import run  # not needed for help

    async def joined(client: TopologyClient) -> int:
        names = client.handling(message)
        if not names:
            raise UserError(f"{client.topology.name} has no clock that supports this command: {fix}")
        chosen = [name for name in names if is_like(name, node)]
        if not chosen:
            raise UserError(f"no clock matches {node!r}; the clocks are {', '.join(names)}")
        await client.reach(chosen)
        return await work(client, chosen)

    run(joined, topology, folder)
