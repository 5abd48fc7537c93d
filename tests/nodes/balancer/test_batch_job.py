"""`configs/batch` with real processes: the counts are exact while workers are killed and their number changes."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys

import pytest

from tests.docs.pages import ROOT
from tests.live.running import PATIENCE_S, eventually, private_runtime, zactor

pytestmark = [pytest.mark.live, pytest.mark.extra]

EXAMPLE = ROOT / "configs" / "batch"


def test_the_job_has_at_most_forty_lines():
    assert sum(len((EXAMPLE / name).read_text().splitlines()) for name in ("words.py", "batch.yaml")) <= 40


def test_counts_are_exact_and_the_damaged_files_are_reported(tmp_path):
    folder = tmp_path / "batch"
    shutil.copytree(EXAMPLE, folder, ignore=shutil.ignore_patterns(".zactor"))

    def run(*arguments):
        return zactor(*arguments, folder=folder).stdout

    def python(file):
        return subprocess.Popen([sys.executable, file], cwd=folder, stdout=subprocess.PIPE, text=True)

    def report():
        return json.loads(run("balancer", "status", "--json"))

    def pids():
        book = json.loads(next(folder.rglob("book.json")).read_text())
        return {name: entry["pid"] for name, entry in book["processes"].items()}

    with private_runtime():
        run("up", "-d", "batch.yaml")
        try:
            *damaged, words = python("fill.py").communicate(timeout=4 * PATIENCE_S)[0].splitlines()
            before = pids()
            # The file servers stand still whenever something is changed, so the job cannot end before all of it.
            job = python("words.py")
            eventually(lambda: report()["answered"])
            run("fault", "pause", "store")
            eventually(lambda: all(each["held"] for each in report()["workers"]))
            run("kill", "counter/0")
            run("up", "--set", "workers=4", "batch.yaml")
            assert pids()["counter/1"] == before["counter/1"]
            run("kill", "counter/1")
            assert job.poll() is None
            run("fault", "resume", "store")
            *failures, counted = job.communicate(timeout=4 * PATIENCE_S)[0].splitlines()
            workers, after = report()["workers"], pids()
        finally:
            run("down")

    assert (job.returncode, counted) == (0, words)
    assert len(damaged) == 8
    assert sorted(line.partition(":")[0] for line in failures) == [line.split()[0] for line in damaged]
    assert all("UnicodeDecodeError" in line for line in failures)
    assert after["pool"] == before["pool"]
    assert [bool(each["answered"]) for each in workers[2:]] == [True, True]
