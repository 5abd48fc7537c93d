"""Runs a trial from a test.

The seeds run in `zactor sim`, in a process of their own. A seed repeats only under that command's hash seed, and a
trial imports modules and sets variables that no other test should inherit.
"""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import msgspec
import pytest


class TrialVerdict(msgspec.Struct, frozen=True):
    """The outcome of one seed of `run_trial`.

    `verdict` is "ok", "violation", "stuck", "idle" or "unknown". `rule` names the judge or the invariant that was
    violated, and `because` says how. `operations` counts the answered operations of the clients.
    """

    seed: int
    verdict: str
    rule: str
    because: str
    operations: int


def run_trial(
    file: str | Path, seeds: range = range(1, 21), *, settings: Sequence[str] = (), check: bool = True
) -> list[TrialVerdict]:
    """Simulate the trial in a topology file, as `zactor sim` does, and return the verdict of each seed.

    The test fails unless all seeds pass. Its report then has the output of `zactor sim` for the first failed seed, with
    the story of that failure, and the commands that repeat it.

    Args:
        seeds: Consecutive seeds, such as `range(1, 101)`.
        settings: Other settings of nodes, each as for `--set`, such as "register.careless=true".
        check: With False, failed seeds do not fail the test. Use that to test that the trial finds a planted bug.
    """
    __tracebackhide__ = True
    if not seeds or seeds.step != 1:
        raise ValueError(f"expected consecutive seeds, such as range(1, 21), found {seeds!r}")
    flags = [f"--set={each}" for each in settings]
    done = _sim(str(file), f"--seeds={seeds[0]}..{seeds[-1]}", "--json", "--record=off", *flags)
    lines = re.findall(r'\{"seed":\d+,"verdict":.*', done.stdout)  # what the actors print stands between them
    verdicts = [msgspec.json.decode(line, type=TrialVerdict) for line in lines]
    if len(verdicts) == len(seeds) and not (check and done.returncode):
        return verdicts
    failed = [each for each in verdicts if each.verdict != "ok"]
    report = [f"{file}: {len(verdicts) - len(failed)} of {len(seeds)} seeds have passed\n"]
    report += [f"seed {each.seed}: {each.verdict}: {each.because}".partition("\n")[0] + "\n" for each in failed]
    report.append(done.stderr)
    if saved := re.search("run it again with: (.*)", done.stderr):
        again = _sim(shlex.split(saved[1])[-1], "--story")
        report += [again.stdout, again.stderr]
    pytest.fail("".join(report), pytrace=False)


def _sim(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(  # noqa: S603 - the program is zactor itself
        [sys.executable, "-m", "zactor", "sim", *words],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        errors="replace",
        check=False,
    )
