"""`chaos`: a trial of a topology on real processes, some of which are killed, paused and cut off."""

from __future__ import annotations

import asyncio
import os
import shutil
import sys
from pathlib import Path
from typing import Annotated

import typer

from zactor.cli.common import (
    DEFAULT_FILE,
    FAILED,
    INTERRUPTED,
    OK,
    VIOLATION,
    DirOption,
    JsonOption,
    RecordOption,
    catch_signals,
    given_file,
    home_for,
    print_json,
    recorded,
    say,
    with_notices_said,
)
from zactor.launchers.processes import StartFailed
from zactor.live.home.folders import Home, command_name, file_of
from zactor.sim import runner
from zactor.sim.results.seen import UNEXPLAINED
from zactor.topology.model import Topology, check_runs_live
from zactor.topology.plugins.apart import quietly
from zactor.trials.campaigns.unexplained import SHOWN_MAX, count_line, trouble_lines, verdict_text
from zactor.trials.chaos import ChaosResult, ChaosTrial, on_a_copy
from zactor.values.texts.text import Say, shown

app = typer.Typer()

_CODES = {"ok": OK, "violation": VIOLATION, "stuck": VIOLATION, "unknown": FAILED, "idle": FAILED}


@app.command()
def chaos(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="The topology.")] = DEFAULT_FILE,
    record: RecordOption = None,
    as_json: JsonOption = False,
    folder: DirOption = None,
) -> None:
    """Test a topology under faults with real processes, using a copy of its state. The exit code is 3 for a violation.

    While the workload runs, this command causes the kills, pauses, partitions and delays that the topology lists under
    `nemesis`. Without a `nemesis`, it causes random faults. The other faults of a `nemesis` happen only in `sim`.

    Unlike in `sim`, a kill cannot be timed to hit a disk sync, and messages that are sent across a partition are lost.
    """
    before = dict(os.environ)
    topology = recorded(with_notices_said(given_file(file).load_to_run()), record)  # its workload runs here
    check_runs_live(topology)
    with quietly():
        runner.check(topology)
    say("chaos runs real processes: their files, databases and connections are real, and only their state is a copy")
    for warning in (*runner.trial_warnings(topology), *runner.judgeless_notices(topology)):
        say(warning)
    if runner.trial_of(topology).down:
        say("sim.down: only `zactor sim` keeps this limit; write a `nemesis` if more crashes would fail the trial")
    os.environ.clear()  # the nodes do not get what those imports have set
    os.environ.update(before)
    tell: Say = _nothing if as_json else _show
    with on_a_copy(home_for(topology, folder), file_of(topology)) as (home, run):
        tell(f"{topology.name}: run {run}")
        tell(f"  state  {shown(home.state)} (a copy)")
        tell(f"  logs   {shown(home.run_folder(run))}")
        try:
            found = asyncio.run(_run(topology, home, run, tell))
        except StartFailed as problem:
            say(f"{topology.name} did not come up: {problem}; logs: {shown(home.run_folder(run))}")
            raise typer.Exit(FAILED) from None
        except asyncio.CancelledError:
            tell(f"{topology.name}: stopped before its verdict")
            raise typer.Exit(INTERRUPTED) from None
        if found.verdict == "ok":
            shutil.rmtree(home.state)
    if as_json:
        print_json(found)
    else:
        _sum_up(topology, found, home.run_folder(run))
    raise typer.Exit(_CODES[found.verdict])


def _nothing(_line: str) -> None:
    pass


def _show(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


async def _run(topology: Topology, home: Home, run: str, tell: Say) -> ChaosResult:
    """Run the trial. The first Ctrl-C or SIGTERM stops it in order, and the second kills it."""
    trial = ChaosTrial(topology, home, run, tell)
    running = asyncio.current_task()
    assert running is not None
    caught: list[int] = []

    def on_signal(number: int) -> None:
        caught.append(number)
        if len(caught) == 1:
            running.cancel()
        else:
            trial.kill()

    catch_signals(on_signal)
    found = await trial.run()
    for notice in trial.notices:
        say(notice)
    return found


def _sum_up(topology: Topology, found: ChaosResult, folder: Path) -> None:
    faults = ", ".join(f"{count} {name}" for name, count in found.faults.items()) or "no faults"
    counts = f"{found.operations} operations, {found.in_flight} in flight when a fault came"
    _show(f"{topology.name}: {verdict_text(found.verdict, found.rule, found.unexplained)}  {counts}; {faults}")
    if found.because:
        _show(f"  {found.rule or found.verdict}: {found.because}")
    for line in trouble_lines(found.unexplained[:SHOWN_MAX], found.because):
        _show(line)
    if found.verdict in ("violation", "unknown") and found.rule != UNEXPLAINED:
        _show(f"judge it again with: {command_name()} judge {shown(Path(found.history))}")
    if found.verdict != "ok" or any(each.has_happened for each in found.unexplained):
        _show(f"replay an actor with: {command_name()} replay NODE -r {shown(folder)}")
    if found.unexplained:
        _show(count_line(f"{len(found.unexplained)} unexplained", runner.trial_of(topology)))
