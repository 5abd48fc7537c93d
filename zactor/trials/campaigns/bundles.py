"""Keeps a failed seed as a bundle, and judges a later run of that bundle."""

from __future__ import annotations

import shlex
from pathlib import Path

import msgspec

from zactor.live.home.folders import command_name, home_of, make_folder
from zactor.sim.results.bundle import Bundle
from zactor.sim.results.shrink import is_same_failure
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.topology.model import Topology
from zactor.trials.campaigns.seeds import name_of
from zactor.trials.campaigns.summary import reason_of
from zactor.values.texts.text import shown
from zactor.version import VERSION

FAILURES = ("violation", "stuck")
"""The verdicts for which a bundle is written."""


def bundles_of(topology: Topology, folder: Path | None) -> Path:
    """Return the folder for a topology's bundles and their recordings."""
    return home_of(topology, folder).folder / "sim"


def keep(topology: Topology, plan: SeedPlan, result: SeedResult, folder: Path) -> Path:
    """Write the bundle of a failure into a folder, and return its path."""
    make_folder(folder)
    path = folder / f"{name_of(result.seed)}.json"
    bundle = Bundle(
        version=VERSION,
        file=topology.file,
        text=topology.text,
        plan=plan,
        result=result,
        command=f"{command_name()} sim {shlex.quote(shown(path))}",
    )
    bundle.write(path)
    return path


def recurrence_text(result: SeedResult, bundle: Bundle, path: Path) -> str:
    """Return whether the failure of a bundle has happened again in a run with this result, as a sentence."""
    failure = f"the failure in {shown(path)}"
    if is_same_failure(result, bundle.result):
        return f"{failure} still happens"
    if result.verdict in FAILURES:
        before, *_ = reason_of(bundle.result).strip().splitlines()
        return f"the run still fails, but in another way; {failure} was: {before}"
    if result.verdict == "ok":
        return f"{failure} no longer happens; other timing could hide it, so run more seeds, too"
    return f"it is not known whether {failure} still happens"


def as_repetition(result: SeedResult, bundle: Bundle) -> SeedResult:
    """Return the result of a bundle's run, with the verdict that it has as a repetition of the bundle's failure."""
    if result.verdict == "idle":  # a bundle has only to try its failure, and a shrunk run is always short
        result = msgspec.structs.replace(result, verdict="ok", because="")
    if result.verdict == "ok" and not bundle.is_of_this_release:
        because = f"the run passes, but under zactor {bundle.version} its faults may have met other messages"
        result = msgspec.structs.replace(result, verdict="unknown", because=because)
    return result
