"""The command line of `bin/mutate`."""

from __future__ import annotations

import argparse
import contextlib
import fcntl
import json
import os
import shutil
import sqlite3
import subprocess
import sys
import time
import zlib
from collections.abc import Sequence
from pathlib import Path

from tests.mutate import choosing, report
from tests.mutate.changes import Mutant
from tests.mutate.records import Fate, Records
from tests.mutate.running import BrokenTests
from tests.mutate.sandbox import Project, WorkerEnded
from tests.mutate.sweep import Sweep

ROOT = Path(__file__).parents[2]
FAILING_SHOWN = 10

DESCRIPTION = """\
Changes one condition of the product at a time, and sees whether a test of the gate fails. It prints the changes that
no test has found. A run can be stopped: the same command goes on, and later runs try only what is new.
The first run takes as long as the gate, since it learns what each test reaches. See tests/mutate/README.md."""


class Refused(Exception):
    """The run cannot begin or go on. The text names the cause and the fix."""


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        "bin/mutate", description=DESCRIPTION, formatter_class=argparse.RawTextHelpFormatter
    )
    add = parser.add_argument
    add("paths", nargs="*", metavar="PATH", help="folders or files of the product; default: all")
    add("--since", metavar="COMMIT", help="only the lines that have changed since this commit")
    add("--sample", type=_count, metavar="N", help="only a seeded sample of N mutants")
    add("--seed", type=int, default=1, metavar="S", help="the seed of the sample; default: 1")
    earlier = parser.add_mutually_exclusive_group().add_argument
    earlier("--survivors", action="store_true", help="only the mutants that earlier runs have not found")
    earlier("--untried", action="store_true", help="only the mutants that no earlier run had")
    earlier("--again", action="store_true", help="forget these mutants' results, and the reach of --tests")
    add("--tests", nargs="+", default=[], metavar="PATH", help="use only these folders or files of tests")
    add("--seconds", type=_seconds, default=10, metavar="S", help="the CPU time after which a mutant survives: 10")
    add("--coverage", action="store_true", help="run no mutant: only say what the tests reach")
    add("-j", type=_count, default=len(os.sched_getaffinity(0)) + 1, metavar="N", help="workers; default: cores + 1")
    return parser


def _count(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is no whole number above 0")
    return int(text)


def _seconds(text: str) -> float:
    with contextlib.suppress(ValueError):
        if float(text) > 0:
            return float(text)
    raise argparse.ArgumentTypeError(f"{text!r} is no number above 0")


def main(words: Sequence[str], project: Project | None = None) -> int:
    """Return 0 if all mutants were found, 1 if not, 2 if the run is refused, and 130 after Ctrl-C."""
    options = _parser().parse_args(words)
    project = project or Project(ROOT, ROOT / ".venv/mutate")
    try:
        _check(project, options)
        project.state.mkdir(parents=True, exist_ok=True)
        with (project.state / "lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise Refused("another run uses this checkout: wait for it, or stop it") from None
            with contextlib.closing(Records(project.state / "records.sqlite")) as records:
                return _run(project, records, options)
    except Refused as error:
        problem = str(error)
    except BrokenTests as error:
        problem = f"these tests cannot be imported; `bin/test` says why: {' '.join(sorted(error.args))}"
    except SyntaxError as error:
        problem = f"{error.filename}:{error.lineno}: {error.msg}"
    except WorkerEnded as error:
        problem = f"a worker has ended, and its output ends so:\n{error}"
    except (OSError, sqlite3.Error, zlib.error, json.JSONDecodeError) as error:
        problem = f"{error}. If the disk has room, remove {project.state} to begin anew"
    except KeyboardInterrupt:
        print(f"bin/mutate: stopped; {_how_to_go_on(options)}", file=sys.stderr)
        return 130
    print(f"bin/mutate: {problem}", file=sys.stderr)
    return 2


def _how_to_go_on(options: argparse.Namespace) -> str:
    if options.untried and options.sample:
        return "the rest of this sample is no fair one, so take another --seed for a score"
    return f"the same command {'without --again ' if options.again else ''}goes on from here"


def _check(project: Project, options: argparse.Namespace) -> None:
    if not shutil.which("bwrap"):
        raise Refused("mutants run in a sandbox, which needs bubblewrap: apt-get install bubblewrap")
    options.paths = [_relative(project, path, project.packages) for path in options.paths or project.packages]
    options.tests = [_relative(project, path, ["tests"]) for path in options.tests]
    commit = "HEAD" if options.since is None else options.since
    try:
        project.git("merge-base", "--end-of-options", commit, "HEAD")
    except subprocess.CalledProcessError:
        raise Refused(f"git knows no commit {commit!r} in this history: `git log` lists them") from None


def _relative(project: Project, word: str, folders: Sequence[str]) -> str:
    path = os.path.relpath((project.root / word).resolve(), project.root)
    if not choosing.is_within(path, folders) or not (project.root / path).exists():
        raise Refused(f"{word} is no file or folder in {' or '.join(folders)}: name it from the root of the checkout")
    return path


def _run(project: Project, records: Records, options: argparse.Namespace) -> int:
    sweep = Sweep(project, records, options.j, _Progress().show)
    chosen = _chosen(project, sweep.mutants, records.fates(), options)
    if not chosen:
        print("0 mutants: nothing is left to try")
        return 0
    test_files = [file for file in sweep.test_files if choosing.is_within(file, options.tests or ["tests"])]
    if not test_files:
        raise Refused(f"{' '.join(options.tests) or 'tests'} has no test of the gate that can find a mutant")
    if options.again:
        records.forget_fates(chosen)
    sweep.learn_reach(test_files if options.again and options.tests else sweep.unknown_files(chosen, test_files))
    if not options.coverage:
        sweep.try_mutants(chosen, test_files, options.seconds)
    results = sweep.results(chosen)
    print(*report.survivor_lines(results), "", *report.table_lines(results), "", sep="\n")
    if failing := records.failing_tests():
        print(f"{len(failing):,} tests fail in the sandbox without a mutant, so they find nothing, such as:")
        print(*(f"  {name}" for name in failing[:FAILING_SHOWN]), sep="\n")
    if unasked := sweep.unasked_files(chosen, test_files):
        print(f"{len(unasked):,} test files have not run since some of these conditions were written.")
    if failing or unasked:
        print("`--again --tests FILE` learns anew whether the tests of a file pass, and what they reach.")
    print(report.summary(results))
    return 0 if options.coverage or all(result.is_found for result in results) else 1


def _chosen(
    project: Project, mutants: dict[int, Mutant], fates: dict[int, Fate], options: argparse.Namespace
) -> dict[int, Mutant]:
    files = {file for file in {each.file for each in mutants.values()} if choosing.is_within(file, options.paths)}
    chosen = {number: each for number, each in mutants.items() if each.file in files}
    if options.since:
        chosen = choosing.changed_since(project, options.since, chosen)
    if options.survivors:
        chosen = {number: each for number, each in chosen.items() if number in fates and not fates[number].finder}
    if options.untried:
        chosen = {number: each for number, each in chosen.items() if number not in fates}
    return choosing.sample(chosen, options.sample, options.seed) if options.sample else chosen


class _Progress:
    """Prints how far the run is, at most once in ten seconds."""

    def __init__(self) -> None:
        self._shown_at = time.monotonic()

    def show(self, text: str) -> None:
        if time.monotonic() - self._shown_at > 10:
            self._shown_at = time.monotonic()
            print(f"bin/mutate: {text}", file=sys.stderr, flush=True)
