"""`sim`: simulates a topology under faults, once for each seed, and keeps each failure as a bundle.

This file reads the arguments, and has the loop over the seeds. `trials/campaigns` has the parts.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Generator, Iterator
from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from zactor.cli import hash_seed
from zactor.cli.common import (
    DEFAULT_FILE,
    INTERRUPTED,
    STANDARD,
    DirOption,
    JsonOption,
    SetOption,
    given_file,
    json_alone,
    say,
    seconds,
    with_notices_said,
)
from zactor.cli.output.campaigns.campaign import Campaign
from zactor.cli.output.campaigns.changes import print_log_with_changes
from zactor.cli.output.campaigns.failures import run_again
from zactor.cli.output.campaigns.progress import clear_progress, show_progress
from zactor.cli.output.sim_log import printing_log
from zactor.errors import UserError
from zactor.logs import capture
from zactor.logs.capture.listeners import InTurns
from zactor.sim import runner
from zactor.sim.results.bundle import is_bundle, read_bundle
from zactor.system.own_process import usable_cores
from zactor.topology.environment import shared
from zactor.topology.model import Topology
from zactor.topology.plugins.apart import quietly
from zactor.trials.campaigns.seeds import SeedOptions, SeedReport, in_this_process, in_workers, never_swallowing_ctrl_c
from zactor.values.texts.phrases import counted

app = typer.Typer()

RECORDS = ("full", "off")

DEFAULT_SEEDS = "1..20"

USUAL_SEEDS = 10
"""With `--for`, the seeds after so many search deeper."""

USUAL_LIGHT_SEEDS = 3
"""The same where the short runs are light runs, which find far more than further long runs."""

_RANGE = re.compile(r"([0-9]+)(?:\.\.([0-9]+))?")


@app.command()
def sim(
    context: typer.Context,
    file: Annotated[
        Path,
        typer.Argument(metavar="FILE|BUNDLE", help="A topology file, or a failure that an earlier `sim` has saved."),
    ] = DEFAULT_FILE,
    seed: Annotated[int | None, typer.Option("--seed", metavar="N", min=0, help="Only this seed.")] = None,
    seeds: Annotated[
        str | None,
        typer.Option("--seeds", metavar="A..B", help=f"These seeds, both ends included; default: {DEFAULT_SEEDS}."),
    ] = None,
    jobs: Annotated[
        int | None,
        typer.Option("-j", metavar="N", min=1, help="Run N seeds in parallel processes; default: one for each core."),
    ] = None,
    budget: Annotated[
        str,
        typer.Option(
            "--for",
            metavar="DURATION",
            help="Keep starting new seeds for this long, such as 60s. Later seeds search more deeply.",
        ),
    ] = "",
    smaller: Annotated[
        bool,
        typer.Option(
            "--shrink", help="Shrink the first failing run to as few faults, clients and operations as possible."
        ),
    ] = False,
    story: Annotated[
        bool,
        typer.Option("--story", help="Print the log events. For a saved failure, print the messages that led to it."),
    ] = False,
    changes: Annotated[
        bool, typer.Option("--changes", help="With --story: also show how the attributes of the actors changed.")
    ] = False,
    lines: Annotated[
        bool, typer.Option("--lines", help="Also list the lines of your actors' code that never ran.")
    ] = False,
    record: Annotated[
        str | None,
        typer.Option(
            "--record",
            metavar="WHAT",
            help="Which seeds to record: full for all, off for none. By default only failing seeds are recorded.",
        ),
    ] = None,
    set_: SetOption = None,
    as_json: JsonOption = False,
    folder: DirOption = None,
) -> None:
    """Simulate a topology's workload under faults, and check each run. The exit code is 3 if a seed fails."""
    if as_json:
        context.with_resource(json_alone())
    if record not in (None, *RECORDS):
        raise UserError(f"--record takes {', '.join(RECORDS)}, not {record!r}")
    if changes and not story:
        raise UserError(
            "--changes works only with --story; add --story. To see the changes in a recorded run instead, use: "
            "zactor replay NODE -r FOLDER --changes"
        )
    given = None if is_bundle(file) else given_file(file, set_ or ())
    bundle = read_bundle(file) if given is None else None
    if given is not None and file == STANDARD and '"zactor_bundle"' in given.text:
        bundle = read_bundle(file, given.text)
    if seeds is not None and (seed is not None or bundle is not None):
        raise UserError(
            "--seeds cannot be used with --seed or with a saved failure, because those select a single seed; leave "
            "out --seeds"
        )
    if set_ and bundle is not None:
        raise UserError(
            "--set cannot change the settings of a saved failure; to try different settings, simulate the topology "
            "file, and pass the failure's seed with --seed"
        )
    if bundle is not None:
        with capture.listening(InTurns(is_simulated=True)):
            with quietly():
                topology = bundle.topology(file.parent)
            _prepare(topology)
            code = run_again(
                topology,
                bundle,
                file,
                folder,
                smaller=smaller,
                story=story,
                changes=changes,
                record=record,
                as_json=as_json,
            )
        raise typer.Exit(code)
    numbers = range(seed, seed + 1) if seed is not None else _range(seeds or DEFAULT_SEEDS)
    assert given is not None, "a file that is no bundle is a topology"
    topology = with_notices_said(given.load_to_run())
    _prepare(topology)
    campaign = Campaign(topology, folder, smaller=smaller, record=record, as_json=as_json)
    limit_s = seconds(budget) if budget else None
    options = SeedOptions(
        kept=campaign.bundles if record == "full" else None,
        has_lines=lines and not as_json,
        deeper_from=numbers.start + USUAL_SEEDS if budget else None,
        lighter_from=numbers.start + USUAL_LIGHT_SEEDS if budget else None,
    )
    in_time = _in_time(numbers, None if story else limit_s)
    jobs = min(jobs or _default_jobs(topology), numbers.stop - numbers.start)
    if jobs > 1 and not story:
        reports = in_workers(given, topology, in_time, options, jobs)
    else:
        listening = partial(printing_log, as_json=as_json) if story and not changes else nullcontext
        reports = in_this_process(topology, in_time, options, listening)
    if changes:
        reports = _with_stories(topology, reports, as_json=as_json)
    goal = f"--for {budget}" if budget else f"{numbers.stop - numbers.start:,} in all"
    try:
        with closing(reports):
            _take_all(campaign, reports, "" if story else goal)
    except KeyboardInterrupt:
        campaign.end()
        raise typer.Exit(INTERRUPTED) from None
    except UserError:
        campaign.print_held()
        raise
    code = campaign.end()
    if not campaign.summary.count:
        raise UserError(f"--for {budget}: the time ran out before the first seed started")
    raise typer.Exit(code)


def _default_jobs(topology: Topology) -> int:
    """Return the number of usable cores, or 1 if the seeds need this process or would share a real folder."""
    is_embedded = hash_seed.flags is None  # workers would lack the debugger, or the kinds of the user's program
    has_real_folders = topology.sim is not None and topology.sim.real_folders
    return 1 if is_embedded or has_real_folders else usable_cores()


def _in_time(numbers: range, limit_s: float | None) -> Iterator[int]:
    """Yield the seeds, until `limit_s` have passed."""
    began_s = time.monotonic()
    for number in numbers:
        if limit_s is not None and time.monotonic() - began_s >= limit_s:
            return
        yield number


def _with_stories(
    topology: Topology, reports: Iterator[SeedReport], *, as_json: bool
) -> Generator[SeedReport, None, None]:
    """Print the log events and the changes of each seed, before its report goes on."""
    for report in reports:
        print_log_with_changes(topology, report.plan, as_json=as_json)
        yield report


def _take_all(campaign: Campaign, reports: Iterator[SeedReport], goal: str) -> None:
    """Give each report to the campaign. With a `goal`, show the progress while waiting for the next."""
    began_s = time.monotonic()
    summary = campaign.summary
    while True:
        if goal:
            done = f"{counted(summary.count, 'seed')} in {time.monotonic() - began_s:.0f} s ({goal})"
            show_progress(f"{done}: {summary.verdicts_text()}" if summary.count else done)
        try:
            report = next(reports, None)
        finally:
            clear_progress()
        if report is None:
            return
        with never_swallowing_ctrl_c():  # a failed seed runs again, to be recorded or shrunk
            campaign.add_report(report)


def _prepare(topology: Topology) -> None:
    """Put the nodes' common variables into `os.environ`, and import and check the trial. Raises `UserError`."""
    environment, differing = shared(process.environment for process in topology.processes)
    os.environ.update(environment)
    if differing:
        say(
            "all nodes of a simulation share the same environment variables, so handlers do not get their node's own "
            f"value of {', '.join(differing)}"
        )
    with quietly():
        runner.check(topology)
    for warning in (*runner.trial_warnings(topology), *runner.judgeless_notices(topology)):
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
