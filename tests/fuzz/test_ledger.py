"""The runs of `bin/fuzz` on one commit add up, and nothing else counts for that commit."""

from __future__ import annotations

import re
import signal
import subprocess
from pathlib import Path

import pytest

from tests.fuzz.jobs import SeedRecord
from tests.fuzz.ledger import Ledger
from tests.fuzz.test_command import PLANTED, fuzz
from tests.live.running import eventually
from tests.support.mutants import ROOT

pytestmark = pytest.mark.costly

ONE, TWO = (SeedRecord("shop/trial", seed, "stuck") for seed in (1, 2))


def commit(checkout: Path, text: str) -> None:
    (checkout / "code.py").write_text(text)
    for line in ("init", "add .", "-c user.name=test -c user.email=test@example.org commit --no-gpg-sign -m code"):
        subprocess.run(["git", *line.split()], cwd=checkout, check=True, capture_output=True)


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    commit(tmp_path, "first")
    monkeypatch.setenv("PLANTED_CHECKOUT", str(tmp_path))
    return tmp_path


def test_two_runs_at_once_see_each_other_also_after_a_broken_line(checkout: Path) -> None:
    first, second = Ledger(checkout), Ledger(checkout)

    first.add(ONE)
    with first.path.open("ab") as file:
        file.write(b'{"campaign": "sh')
    assert second.read() == [ONE]
    second.add(TWO)

    assert (first.read(), second.read(), second.read()) == ([ONE, TWO], [TWO], [])


@pytest.mark.parametrize("change", ["code.py", "new.py", "commit"])
def test_other_files_neither_get_the_results_of_a_commit_nor_add_to_them(checkout: Path, change: str) -> None:
    running, reader = Ledger(checkout), Ledger(checkout)
    running.add(ONE)

    if change == "commit":
        commit(checkout, "second")
    else:
        (checkout / change).write_text("second")
    later = Ledger(checkout)

    assert later.read() == []
    later.add(TWO)
    running.add(TWO)
    assert (reader.read(), running.lack) == ([ONE], "the files have changed during the run")


@pytest.mark.extra
def test_a_later_run_has_the_seeds_and_the_failures_of_an_earlier_one(checkout: Path) -> None:
    fuzz("bin/fuzz sevens --seeds 1..21 -j 1")

    code, said = fuzz("bin/fuzz sevens --minutes 5")

    assert code == 1
    assert "14 is a multiple of 7" in said
    assert "seeds of this run: 0; of other runs of this commit: 21" in said


@pytest.mark.extra
@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGKILL])
def test_a_run_that_a_signal_ends_has_stored_its_seeds(checkout: Path, ending: int, tmp_path_factory, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path_factory.mktemp("workers")))
    words = [*PLANTED, "quorums", "-j", "1", "--minutes", "5"]
    with subprocess.Popen(words, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        try:
            eventually(Ledger(checkout).read, 60)
        finally:
            process.send_signal(ending)
        said = process.stdout.read()

    stored = len(Ledger(checkout).read())
    assert stored
    assert ending == signal.SIGKILL or re.search(rf"^quorums/one +{stored:,} ", said, re.MULTILINE)
    assert "mutants" not in said
