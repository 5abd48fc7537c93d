"""The benchmarks can be imported with their own packages, and their inputs can be made. No benchmark runs here."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import tomllib
from importlib.metadata import packages_distributions

import pytest
from packaging.requirements import Requirement

from nodes.files.metaserver.namespace import Namespace
from tests.bench.files import namespace
from tests.bench.sim.rows import FAULTS_MIN, planted_failure
from tests.docs.pages import ROOT
from zactor.replication.requests.sessions import Sessions


def test_the_mistake_that_bench_sim_shrinks_is_found():
    _, plan, result = planted_failure()

    assert len(plan.faults) >= FAULTS_MIN
    assert result.rule == "linearizable"


@pytest.mark.extra
def test_the_benchmarks_import_no_package_that_only_the_tests_install():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    only_for_tests = names_of(project["project"]["optional-dependencies"]["test"])
    only_for_tests -= names_of(project["dependency-groups"]["bench"])
    only_for_tests.remove("anyio")  # watchfiles needs it
    program = "import sys, tests.bench.__main__; print(*sys.modules)"

    modules = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True).split()

    owners = packages_distributions()
    assert only_for_tests & {owner.lower() for module in modules for owner in owners.get(module, ())} == set()


def names_of(requirements):
    return {Requirement(each).name for each in requirements}


def test_the_namespace_that_bench_files_starts_from_can_be_stored(tmp_path):
    log = namespace.Log(Sessions(Namespace()))
    namespace.fill(log, 10)

    asyncio.run(namespace.store(log, tmp_path))

    assert any(b"file-0000009.dat" in file.read_bytes() for file in tmp_path.rglob("*") if file.is_file())
