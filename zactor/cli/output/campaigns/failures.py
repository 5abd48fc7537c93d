"""Prints a failed seed and its shrinking, and runs a bundle again."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable, Iterable
from contextlib import nullcontext
from pathlib import Path

import msgspec

from zactor.account.troubles import Trouble
from zactor.cli.common import FAILED, OK, STANDARD, VIOLATION, print_json, say
from zactor.cli.output.campaigns.changes import (
    StoryChanges,
    is_of_invariant,
    print_last_changes,
    print_log_with_changes,
    say_changes_command,
)
from zactor.cli.output.campaigns.progress import clear_progress, show_progress
from zactor.cli.output.sim_log import printing_log
from zactor.live.home.folders import command_name
from zactor.sim import runner
from zactor.sim.heap import SECOND_NS
from zactor.sim.results.bundle import FORMAT, Bundle
from zactor.sim.results.shrink import Shrunk, is_same_failure, shrink
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.topology.model import Topology
from zactor.trials.campaigns.bundles import FAILURES, as_repetition, bundles_of, recurrence_text
from zactor.trials.campaigns.seeds import name_of
from zactor.trials.campaigns.summary import line_of, reason_of
from zactor.trials.causes import examine, located
from zactor.trials.recorded_sim import note_place, run_recorded
from zactor.trials.story import story_of
from zactor.values.texts.phrases import counted
from zactor.values.texts.text import shown
from zactor.version import VERSION

AGAIN = "-again"
"""The end of the name of the folder for a bundle's run in which the bundle's failure has not happened."""


def print_result(result: SeedResult, *, as_json: bool, troubles: Iterable[Trouble] | None = None) -> None:
    """Print the result of a seed at once, also into a pipe. `troubles` is as in `line_of`."""
    if as_json:
        print_json(result.public())
    else:
        sys.stdout.write(f"{line_of(result, troubles)}\n")
    sys.stdout.flush()


def show_recorded(topology: Topology, result: SeedResult, folder: Path, *, has_last_changes: bool) -> None:
    """Lead from a recorded run to its cause: by the last changes before a broken invariant, and by commands."""
    note_place(folder, result)
    is_invariant = is_of_invariant(topology, result)
    if is_invariant and has_last_changes:
        print_last_changes(result, folder)
    say_recorded(result, folder)
    if is_invariant:
        say_changes_command(result, folder)


def say_recorded(result: SeedResult, folder: Path) -> None:
    """Say how to replay an actor of a recorded run: if possible, up to the message after which the run went wrong."""
    run = shlex.quote(shown(folder))
    place = result.place
    if place is None or not place.stop_at:
        say(f"seed {result.seed}: replay an actor with: {command_name()} replay NODE -r {run}")
        return
    command = f"{command_name()} replay {shlex.quote(place.replay)} -r {run} --stop-at {place.stop_at}"
    say(f"seed {result.seed}: stop before that message with: {command}")
    if place.inner_stop_at:
        command = f"{command_name()} replay {shlex.quote(place.inner_replay)} -r {run} --stop-at {place.inner_stop_at}"
        say(f"seed {result.seed}: the answer of {place.replay} goes back to {place.inner_replay}: {command}")


def shrunk(
    topology: Topology, plan: SeedPlan, result: SeedResult, save: Callable[[SeedPlan, SeedResult], object]
) -> Shrunk:
    """Shrink a failure, and give the smallest one to `save`. At Ctrl-C, that is the smallest so far."""
    best = Shrunk(plan, result, 0)

    def note(found: Shrunk) -> None:
        nonlocal best
        best = found
        size = f"{counted(len(found.plan.faults), 'fault')}, {found.result.simulated_s:.1f} s"
        show_progress(f"shrinking seed {result.seed}: {size} after {found.runs} runs")

    try:
        best = shrink(topology, plan, result, on_run=note)
        best = msgspec.structs.replace(best, result=located(topology, best.plan, best.result))
    finally:
        clear_progress()
        save(best.plan, best.result)
    return best


def print_shrunk(plan: SeedPlan, result: SeedResult, found: Shrunk) -> None:
    """Print how a failure has shrunk, its remaining faults, and its reason."""
    gains = []
    if len(found.plan.faults) < len(plan.faults):
        gains.append(f"from {counted(len(plan.faults), 'planned fault')} to {len(found.plan.faults)}")
    if len(found.plan.clients) < len(plan.clients):
        gains.append(f"from {counted(len(plan.clients), 'client')} to {len(found.plan.clients)}")
    outcome = f"shrunk {' and '.join(gains)}" if gains else "no fault and no client could be removed"
    sys.stdout.write(f"  {outcome} in {counted(found.runs, 'run')}:\n")
    for fault in found.plan.faults:
        sys.stdout.write(f"    {fault}\n")
    for bound, value in found.plan.bounds.items():
        sys.stdout.write(f"    with {bound} = {value}\n")
    for client, at_ns in found.plan.joins_ns.items():
        if client in found.plan.clients:
            sys.stdout.write(f"    {min(at_ns, found.plan.for_ns) / SECOND_NS:.3f} s @client-{client} joins\n")
    if found.plan.faults:
        sys.stdout.write("  the times of faults count from the moment when all nodes were ready\n")
    now = f"{counted(found.result.operations, 'operation')} in {found.result.simulated_s:.1f} s"
    before = f"{result.operations:,} in {result.simulated_s:.1f} s"
    sys.stdout.write(f"  the run now has {now}, and had {before}\n{reason_of(found.result)}\n")


def run_again(
    topology: Topology,
    bundle: Bundle,
    path: Path,
    folder: Path | None,
    *,
    smaller: bool,
    story: bool,
    changes: bool = False,
    record: str | None,
    as_json: bool,
) -> int:
    """Simulate the failure in a bundle again, print the result, and return the exit code.

    With `smaller`, the bundle's file is replaced by a shrunk failure, and the story is that of the shrunk failure.
    With `changes`, the story has the changes of attributes. The recordings of the failure are replaced only by those
    of a run that fails in the same way, or that is shrunk.
    """
    if path == STANDARD:
        path = bundles_of(topology, folder) / f"{name_of(bundle.result.seed)}.json"
    kept = bundles_of(topology, folder) / path.stem
    plan = bundle.plan

    def folder_for(its_result: SeedResult) -> Path:
        return kept if is_same_failure(its_result, bundle.result) else kept.with_name(kept.name + AGAIN)

    if changes and as_json:
        print_log_with_changes(topology, plan, as_json=True)
    with printing_log(as_json=True) if story and as_json and not changes else nullcontext() as listen:
        if record == "off":
            result = runner.run(topology, plan, listen)
        else:
            result = run_recorded(topology, plan, kept, listen, folder_for=folder_for)
    result = located(topology, plan, as_repetition(result, bundle))
    recorded = folder_for(result)
    is_shrinking = smaller and result.verdict in FAILURES
    if story and not as_json and not is_shrinking:
        _print_story(topology, plan, result, changes=changes)
    print_result(result, as_json=as_json)
    if result.trace != bundle.result.trace and not bundle.is_of_this_release:  # a journal's bytes name the version
        say(f"the run differs from that of {shown(path)}, perhaps only because zactor {bundle.version} made that one")
    elif result.trace != bundle.result.trace:
        say(f"the run differs from that of {shown(path)}: the code, its settings or a model have changed since then")
    say(recurrence_text(result, bundle, path))
    if is_shrinking:

        def save(smallest: SeedPlan, its_result: SeedResult) -> None:
            msgspec.structs.replace(
                bundle, zactor_bundle=FORMAT, version=VERSION, plan=smallest, result=its_result
            ).write(path)

        found = shrunk(topology, plan, result, save)
        if not as_json:
            if story:
                _print_story(topology, found.plan, found.result, changes=changes)
            print_shrunk(plan, result, found)
        result = found.result
        if record != "off":
            recorded = kept
            run_recorded(topology, found.plan, kept)
    if record != "off":
        if recorded != kept and kept.is_dir():
            say(f"the recordings of the saved failure stay in {shown(kept)}")
        show_recorded(topology, result, recorded, has_last_changes=not (as_json or story))
    if result.verdict in FAILURES:
        return VIOLATION
    return OK if result.verdict == "ok" else FAILED


def _print_story(topology: Topology, plan: SeedPlan, result: SeedResult, *, changes: bool) -> None:
    changed = StoryChanges(topology, plan) if changes else None
    for bound, value in plan.bounds.items():
        sys.stdout.write(f"{'with':>10}  {bound} = {value}\n")
    for line in story_of(examine(topology, plan, result), result.because, changed):
        sys.stdout.write(f"{line}\n")
