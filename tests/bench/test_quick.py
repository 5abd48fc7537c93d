"""Every benchmark runs to its end with `--quick`. Whether it meets its bars is for an idle machine to say."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.bench.__main__ import BENCHES, EXIT_MISSED
from tests.bench.sim.rows import FAULTS_MIN, planted_failure
from tests.docs.pages import ROOT

HANGS_S = 900
"""The time after which a benchmark counts as hanging, also on a busy machine. Alone it ends within two minutes."""


@pytest.mark.live
@pytest.mark.extra
@pytest.mark.parametrize("name", BENCHES)
def test_a_quick_benchmark_ends_with_figures(name):
    words = [sys.executable, "-m", "tests.bench", name, "--quick", "--anyway", "--json"]

    done = subprocess.run(words, cwd=ROOT, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=HANGS_S)

    assert done.returncode in (0, EXIT_MISSED), done.stderr
    assert "Traceback" not in done.stderr
    assert {json.loads(line)["bench"] for line in done.stdout.splitlines()} == {name}


def test_the_mistake_that_bench_sim_shrinks_is_found():
    _, plan, result = planted_failure()

    assert len(plan.faults) >= FAULTS_MIN
    assert result.rule == "linearizable"
