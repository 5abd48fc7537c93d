"""`lost`: the messages of a run that nobody handled."""

from __future__ import annotations

import asyncio
import contextlib
import fnmatch
import sys
import time

import msgspec
import typer

from zactor.cli.client import TopologyClient
from zactor.cli.common import (
    DirOption,
    JsonOption,
    NodeOption,
    RunOption,
    SinceOption,
    TopologyOption,
    UntilOption,
    clock_of,
    lost_line,
    print_json,
    print_table,
)
from zactor.cli.logs import span_of
from zactor.cli.ps import ANSWER_S, states
from zactor.cli.runs import home_and_run
from zactor.debug.losses import Loss, Losses
from zactor.debug.runlog import Log
from zactor.launchers.folders import Home, NotRunning
from zactor.units import format_duration

app = typer.Typer()

SECOND_NS = 1_000_000_000

SINGLE_MAX = 10
"""Most losses of one reason, message, sender and target that have a row each."""


@app.command()
def lost(
    topology: TopologyOption = None,
    run: RunOption = "latest",
    node: NodeOption = None,
    since: SinceOption = None,
    until: UntilOption = None,
    as_json: JsonOption = False,
    folder: DirOption = None,
) -> None:
    """Show dead letters: messages that nobody handled, each with the reason. `-n` selects their receivers."""
    home, where = home_and_run(topology, folder, run, only_logs=True)
    lock = None if home is None else home.running()
    if home is not None and lock is not None and where == home.run_folder(lock.run):
        asyncio.run(_have_all_logged(home))
    with Log(where) as log:
        first_ns, last_ns = span_of(since, until)
        losses = Losses(log.read())
        found = [
            loss
            for loss in losses
            if first_ns <= loss.at_ns <= last_ns and (node is None or fnmatch.fnmatch(loss.target, node))
        ]
    if as_json:
        for loss in found:
            print_json(loss)
        return
    if found:
        now_ns = time.time_ns()
        rows = [
            (
                clock_of(each.at_ns),
                _age(now_ns - each.at_ns),
                each.reason,
                each.message if each.count == 1 else f"{each.message} x {each.count:,}",
                each.sender,
                each.target,
                each.id,
            )
            for each in _summed(found)
        ]
        print_table(("TIME", "AGE", "REASON", "MESSAGE", "FROM", "TO", "ID"), rows)
    counts = ", ".join(f"{count} {reason}" for reason, count in sorted(losses.reasons.items()))
    listed = sum(each.count for each in found)
    shown = f"; {listed} are shown" if listed < losses.reasons.total() else ""
    sys.stdout.write(f"dead letters: {counts or 'none'}{shown}\n")
    for process, count in sorted(losses.with_process.items()):
        if count:
            sys.stdout.write(lost_line(process, count) + "\n")


async def _have_all_logged(home: Home) -> None:
    """Inspect the processes: each logs its sums then. One that does not answer in time has its log as it is."""
    with contextlib.suppress(NotRunning, TimeoutError):
        async with asyncio.timeout(2 * ANSWER_S), TopologyClient(home) as client:
            await states(client)


def _summed(losses: list[Loss]) -> list[Loss]:
    """Return one row for many losses that are alike."""
    alike: dict[tuple[str, ...], list[Loss]] = {}
    for each in losses:
        alike.setdefault((each.reason, each.message, each.sender, each.target), []).append(each)
    rows: list[Loss] = []
    for group in alike.values():
        count = sum(each.count for each in group)
        rows += group if count <= SINGLE_MAX else [msgspec.structs.replace(group[-1], count=count)]
    return sorted(rows, key=lambda each: each.at_ns)


def _age(age_ns: int) -> str:
    return format_duration(max(age_ns // SECOND_NS, 0) * SECOND_NS) if age_ns >= SECOND_NS else "now"
