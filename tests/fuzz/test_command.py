"""`bin/fuzz` with real workers: it reports planted failures, its commands repeat them, and it leaves nothing."""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.fuzz.command import main
from tests.fuzz.planted import each_seventh_fails
from tests.fuzz.subjects import CAMPAIGNS
from tests.support.mutants import ROOT

pytestmark = pytest.mark.costly

PLANTED = [sys.executable, "-m", "tests.fuzz.planted"]


def fuzz(line: str) -> tuple[int, str]:
    program, *words = shlex.split(line)
    assert program == "bin/fuzz"
    done = subprocess.run([*PLANTED, *words], cwd=ROOT, capture_output=True, text=True)
    assert done.stderr == ""
    return done.returncode, done.stdout


@pytest.mark.extra
def test_a_failure_of_a_fresh_seed_is_reported_and_its_command_repeats_it() -> None:
    code, said = fuzz("bin/fuzz --minutes 5 sevens")
    command = said.splitlines()[-1]
    seed = re.fullmatch(r"bin/fuzz sevens/each --seeds (\d{7,})", command)[1]

    code_again, again = fuzz(command)

    assert (code, code_again) == (1, 1)
    assert f"{seed} is a multiple of 7" in said
    assert f"{seed} is a multiple of 7" in again
    assert again.endswith(f"1 failed. To repeat:\n{command}\n")


@pytest.mark.parametrize("seed", [1, 2])
def test_planted_each_seventh_seed_fails(seed: int) -> None:
    each_seventh_fails(seed)


@pytest.mark.extra
def test_a_test_gets_each_seed_in_place_of_its_own() -> None:
    code, said = fuzz("bin/fuzz tests/sevens --seeds 12..15 -j 1")

    assert code == 1
    assert "14 is a multiple of 7" in said
    assert re.search(r"^tests/sevens +4 +3 ", said, re.MULTILINE)


@pytest.mark.extra
def test_a_worker_that_crashes_or_finds_no_test_fails_the_run() -> None:
    code, said = fuzz("bin/fuzz trouble/crash tests/missing --seeds 5")

    assert code == 1
    assert "FAILED trouble/crash: seed 5: violation (crash)" in said
    assert "FAILED tests/missing: it cannot run" in said
    assert "test_that_is_not_there" in said


def test_a_mutant_is_found_in_its_own_workers_and_one_that_survives_fails_the_run() -> None:
    code, said = fuzz("bin/fuzz quorums --seeds 1..600 --mutants")

    assert code == 1
    assert "quorums/one: too few promise: found after 1 seed by exception" in said
    assert said.endswith("1 failed. To repeat:\nbin/fuzz quorums/one --seeds 1..500 --mutants 'a harmless patch'\n")


@pytest.mark.parametrize(("ending", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 130), (None, 1)])
def test_a_signal_or_the_end_of_the_time_leaves_no_process_and_no_file(ending, code: int, tmp_path: Path) -> None:
    reading, writing = os.pipe()
    environment = os.environ | {"PLANTED_PIPE": str(writing), "TMPDIR": str(tmp_path)}
    words = [*PLANTED, "trouble/wait", "-j", "2", "--minutes", "5" if ending else "0.005"]
    with subprocess.Popen(words, cwd=ROOT, env=environment, pass_fds=[writing], stdout=subprocess.PIPE) as process:
        os.close(writing)
        with open(reading, "rb") as pipe:
            if ending:
                assert pipe.read(2) == b".."
                process.send_signal(ending)
            pipe.read()  # returns when all processes have ended
        said = process.stdout.read()

    assert (process.returncode, list(tmp_path.iterdir())) == (code, [])
    assert b"not yet run: trouble/wait" in said


@pytest.mark.parametrize(
    ("line", "code", "said"),
    [
        ("--help", 0, "  raft         trial, "),
        ("--minutes 1 rfat", 2, "there is no subject 'rfat'\n\nsubjects, and their parts:\n  kernel "),
        ("raft", 2, "say how long to run: --minutes N"),
        ("--minutes 0", 2, "expected a number above 0"),
        ("--seeds 5..2", 2, "or a range such as 1..20"),
        ("--minutes 1 raft --mutants nonsense", 2, "no mutant of these subjects has 'nonsense' in its name"),
    ],
)
def test_help_and_wrong_words_name_what_there_is(line: str, code: int, said: str, capsys) -> None:
    with pytest.raises(SystemExit) as ended:
        main(line.split(), CAMPAIGNS)

    assert ended.value.code == code
    assert said in "".join(capsys.readouterr())


def test_a_seed_of_a_shipped_trial_passes_with_the_checks_of_a_worker() -> None:
    """These checks have variables of their own, which a trial must not take for those of a node."""
    words = [sys.executable, "-m", "tests.fuzz", "paxos/lesson", "--seeds", "2"]

    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True)

    assert done.returncode == 0, done.stdout
