"""Shared parts of the commands that read a whole run: finding the run, its time span, and writing the output."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from zactor.cli.commands.runs import home_and_run, running_home
from zactor.cli.common import STANDARD, given_file, say, write_file
from zactor.cli.parsing.selection import RunTimes, TimeSpan
from zactor.errors import UserError
from zactor.live.home.folders import FILE_SUFFIXES, Home
from zactor.topology.model import file_and_class
from zactor.topology.plugins.apart import quietly
from zactor.topology.plugins.libraries import require_libraries
from zactor.values.texts.text import shown

if TYPE_CHECKING:
    from zactor.debug.runs.run import RunFolder


def need_numpy() -> None:
    """Raise `UserError` if numpy is missing or too old, and give OpenBLAS one thread by default.

    Call this before anything imports numpy.
    """
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")  # else numpy starts idle threads that use CPU
    require_libraries("this command", "view")


def place_of(word: str, topology: str | None, folder: Path | None) -> tuple[Home | None, Path]:
    """Return the home and the run folder for an argument: a run, a topology's file (its latest run), or a bundle.

    A bundle without recordings is simulated again. The home is None for a bundle, and for the path of a run or of one
    of its files.
    """
    path = file_and_class(Path(word))[0]
    if path == STANDARD:
        text = given_file(path).text
        if '"zactor_bundle"' in text:
            return None, _of_bundle(path, folder, text)
        return home_and_run(word, folder, "latest")
    if path.is_dir() or not (path.is_file() or path.suffix in (".json", *FILE_SUFFIXES)):
        return home_and_run(topology, folder, word)
    if not path.is_file():
        raise UserError(
            f"{word}: there is no such file; name a topology file, a recorded run, or the file of a failed simulation "
            "(written by `zactor sim`)"
        )
    if path.suffix in (".rec", ".jsonl"):
        return None, path.absolute().parent
    return (None, _of_bundle(path, folder)) if path.suffix == ".json" else home_and_run(word, folder, "latest")


def _of_bundle(path: Path, folder: Path | None, text: str | None = None) -> Path:
    """Return the folder with the recordings of a bundle. If the folder is missing, simulate the bundle again."""
    from zactor.debug.runs.sim_info import FILE
    from zactor.sim import runner
    from zactor.sim.results.bundle import read_bundle
    from zactor.trials.campaigns.bundles import bundles_of
    from zactor.trials.recorded_sim import note_place, run_recorded

    bundle = read_bundle(path, text)
    with contextlib.suppress(OSError):
        if bundle.result.trace.encode() in (path.with_suffix("") / FILE).read_bytes():
            return path.with_suffix("")
    with quietly():
        topology = bundle.topology(path.parent)
        runner.check(topology)
    kept = bundles_of(topology, folder) / f"{path.stem}-{bundle.result.trace[:8].encode().hex()}"
    say(f"seed {bundle.plan.seed} is simulated again, with the present code")
    if run_recorded(topology, bundle.plan, kept).trace != bundle.result.trace:
        say(f"the run differs from that of {shown(path)}: the code, its settings or a model have changed since then")
    note_place(kept, bundle.result)
    return kept


def read_run(home: Home | None, where: Path) -> RunFolder:
    """Open a run's folder, and warn of the gaps in its logs and recordings."""
    from zactor.debug.runs.run import RunFolder

    run = RunFolder(where, is_running=running_home(home, where) is not None)
    for gap in run.gaps:
        say(gap)
    return run


def times_of(run: RunFolder, since: str | None, until: str | None) -> TimeSpan:
    """Return the first and the last moment of `--since` and `--until`."""
    return RunTimes(run.folder).span(since, until)


def write_pieces(pieces: Iterable[bytes], output: Path | None) -> None:
    """Write bytes to standard output, or to a file that appears only when it is complete."""
    if output is None or output == STANDARD:
        sys.stdout.buffer.writelines(pieces)
    else:
        write_file(output, pieces, mode=0o666)
