"""How `bin/test` chooses tests, and that it leaves no process."""

import shlex
import shutil
import signal
import subprocess
import sys

import pytest

from tests.docs.pages import ROOT
from tests.support.runner import read_choice

pytestmark = pytest.mark.costly

FAILING = """
import pytest

@pytest.mark.extra(but_every=2)
@pytest.mark.parametrize("case", [pytest.param("slow", marks=pytest.mark.extra), "it's", "b", "c", ""])
def test_alike(case):
    assert not case
"""

ON_A_CLUSTER = """
import pytest

def test_manifests(): ...

@pytest.mark.extra
@pytest.mark.cluster
def test_pods(): ...
"""

SETS = {
    "tests/test_plain": "def test_plain(): ...",
    "tests/test_mixed": """
import pytest

def test_cheap(): ...

@pytest.mark.costly
def test_dear(): ...

@pytest.mark.costly
@pytest.mark.extra
def test_slow(): ...
""",
    "tests/test_file": "import pytest\npytestmark = [\n    pytest.mark.costly,\n]\ndef test_of_file(): ...",
    "tests/test_aliased": "from pytest import mark\n@mark.costly\ndef test_aliased(): ...",
    "tests/test_some": "import pytest\npytestmark = pytest.mark.extra(but_every=2)\ndef test_some(): ...",
}

NOTING_ITS_IMPORT = "open('imports', 'a').write(__file__[-4])\n"

DETACHING = """
import subprocess, sys, time

def test_detaches():
    orphan = "import signal, sys; signal.signal(signal.SIGTERM, lambda *_: sys.exit(print('ended'))); print('runs')"
    subprocess.Popen([sys.executable, "-uc", f"{orphan}; signal.pause()"], start_new_session=True)
    time.sleep(60)
"""


@pytest.fixture
def run(pytester):
    shutil.copy(ROOT / "tests" / "conftest.py", pytester.path)
    pytester.makeini("[pytest]\nmarkers =\n extra\n costly\n cluster")
    pytester.syspathinsert(ROOT)
    return lambda *words: pytester.runpytest_inprocess("-p", "no:zactor", "-p", "no:xdist", *words)


def collected(run, *words):
    return [line.partition("::")[2] for line in run("--collect-only", "-q", *words).outlines if "::" in line]


def test_of_similar_cases_one_in_each_block_is_quick_and_not_always_the_first(pytester, run):
    pytester.makepyfile(test_alike=FAILING)

    assert collected(run) == ["test_alike[it's]", "test_alike[]"]
    assert len(collected(run, "--all")) == len(collected(run, "test_alike.py::test_alike")) == 5


def test_each_test_of_the_gate_is_in_one_set_however_it_is_marked(pytester, run):
    pytester.makepyfile(**SETS)

    quick, costly = collected(run, "--quick"), collected(run, "--costly")

    assert quick == ["test_aliased", "test_cheap", "test_plain", "test_some"]
    assert costly == ["test_of_file", "test_dear"]
    assert sorted(collected(run)) == sorted(quick + costly)
    assert sorted(collected(run, "--all")) == sorted([*quick, *costly, "test_slow"])


def test_two_sets_at_once_are_refused(run):
    assert "--costly and --all exclude each other" in run("--all", "--costly").stderr.str()


@pytest.fixture
def run_workers(pytester, run, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    return lambda: pytester.runpytest_subprocess("-p", "no:zactor", "--quick", "-n", "2", "--dist=worksteal")


@pytest.mark.extra
def test_the_workers_import_each_file_of_a_set_once_and_no_other_file(pytester, run_workers):
    marks = {"a": "[]", "b": "[]", "c": "pytest.mark.costly", "d": "pytest.mark.extra", "e": "[]"}
    for name, mark in marks.items():
        text = f"import pytest\n{NOTING_ITS_IMPORT}pytestmark = {mark}\ndef test_it(): ..."
        pytester.makepyfile(**{f"tests/test_{name}": text})

    done = run_workers()

    done.assert_outcomes(passed=3)
    done.stdout.fnmatch_lines(["3 tests on 2 workers", "seconds by folder: tests=*"])
    assert sorted((pytester.path / "imports").read_text()) == ["a", "b", "e"]


@pytest.mark.extra
@pytest.mark.parametrize(
    "text", ["import os\ndef test_it(): os._exit(0)\ndef test_next(): ...", "import nothing_known"]
)
def test_a_worker_that_crashes_or_cannot_import_its_file_fails_the_run(pytester, run_workers, text):
    pytester.makepyfile(**{"tests/test_a": "def test_it(): ...", "tests/test_b": text})

    done = run_workers()

    assert done.ret == pytest.ExitCode.TESTS_FAILED
    done.stdout.fnmatch_lines(["bin/test tests/test_b.py*"])


def test_a_failure_prints_the_command_that_repeats_it(pytester, run):
    pytester.makepyfile(test_alike=FAILING)

    first = run()
    [again] = [shlex.split(line) for line in first.outlines if line.startswith("bin/test ")]
    second = run(*again[1:])

    first.assert_outcomes(failed=1, passed=1, deselected=3)
    second.assert_outcomes(failed=1)


def test_each_test_is_in_one_part_and_those_on_a_cluster_in_their_own(pytester, run):
    pytester.makepyfile(**{f"test_{name}": f"def test_{name}(): ..." for name in "abcdef"})
    pytester.makepyfile(**{"kubernetes/test_cluster": ON_A_CLUSTER})

    first, second = (collected(run, "--all", "--part", part) for part in ("1/2", "2/2"))

    assert sorted(first + second) == [*(f"test_{name}" for name in "abcdef"), "test_manifests"]
    assert first
    assert second
    assert collected(run, "--part", "kubernetes") == ["test_pods"]


@pytest.mark.parametrize("part", ["0/4", "5/4", "2", "k8s", ""])
def test_an_unknown_part_names_the_known_ones(run, part):
    assert "1/N to N/N for any N, such as 2/4, kubernetes and unpinned" in run(f"--part={part}").stderr.str()


@pytest.mark.parametrize(
    ("line", "has_gates"),
    [
        ("", True),
        ("--all -x", True),
        ("--all --part 1/4", True),
        ("--costly", False),
        ("--collect-only", False),
        ("--part=2/4", False),
        ("--part kubernetes", False),
        ("--part unpinned", False),
        ("-k word", False),
        ("tests/test_units.py::test_one", False),
        (str(ROOT / "tests"), False),
    ],
)
def test_the_gates_run_once_and_not_for_single_tests(line, has_gates):
    assert read_choice(shlex.split(line)).has_gates == has_gates


@pytest.mark.extra
@pytest.mark.live
def test_a_run_that_is_ended_leaves_no_process(tmp_path):
    (tmp_path / "test_detaching.py").write_text(DETACHING)
    words = ["-n", "0", "-qs", "-p", "no:zactor", "--rootdir", tmp_path, tmp_path / "test_detaching.py"]
    command = [sys.executable, "-m", "tests.support.runner", *words]

    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as runner:
        assert runner.stdout.readline() == "runs\n"
        runner.send_signal(signal.SIGTERM)

        assert "ended\n" in runner.stdout.read()  # the pipe ends when no process has it
    assert runner.returncode == 143
