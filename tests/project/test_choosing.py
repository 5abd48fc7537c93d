"""The rules by which `bin/test` chooses tests: a share by the commit, and the packages that differ from main."""

import shlex
import shutil
import subprocess

import pytest

from tests.docs.pages import ROOT
from tests.support import changed
from tests.support.shares import NO_COMMIT, commit_at, share_of

FAILING = """
import pytest

@pytest.mark.share(3)
@pytest.mark.parametrize("case", ["a b", "it's", "c", pytest.param("slow", marks=pytest.mark.extra)])
def test_alike(case):
    assert not case
"""

SHARED_FILE = """
import pytest

pytestmark = pytest.mark.share(3)

def test_a(): ...
def test_b(): ...
def test_c(): ...

@pytest.mark.share(1)
def test_promised(): ...
"""


@pytest.mark.parametrize(("count", "one_in"), [(1, 3), (2, 3), (3, 3), (10, 4)])
def test_each_commit_runs_a_share_and_successive_commits_run_all_cases(count, one_in):
    shares = [share_of(range(count), one_in, "test_alike", f"{commit:08x}") for commit in range(40)]

    assert all(max(1, count // one_in) <= len(share) <= -(-count // one_in) for share in shares)
    assert {case for share in shares for case in share} == set(range(count))


@pytest.fixture
def run(pytester):
    shutil.copy(ROOT / "tests" / "conftest.py", pytester.path)
    pytester.makeini("[pytest]\nmarkers =\n share\n extra")
    pytester.syspathinsert(ROOT)
    return lambda *words: pytester.runpytest_inprocess("-p", "no:zactor", "-p", "no:xdist", *words)


def test_the_tests_of_a_file_take_turns_but_for_one_with_its_own_mark(pytester, run):
    pytester.makepyfile(test_shared=SHARED_FILE)

    lines = [run("--share", commit, "--collect-only", "-q").outlines for commit in "0123456789"]
    chosen = {tuple(line.partition("::")[2] for line in each if "::" in line) for each in lines}

    assert chosen == {(f"test_{letter}", "test_promised") for letter in "abc"}


def test_a_failure_prints_the_command_that_repeats_it(pytester, run):
    pytester.makepyfile(test_alike=FAILING)

    first = run("--share", "17")
    [again] = [shlex.split(line) for line in first.outlines if line.startswith("bin/test ") and "::" in line]
    second = run(*again[1:], "--share", "18")

    first.assert_outcomes(failed=1, deselected=3)
    first.stdout.fnmatch_lines(["*bin/test --share 17*"])
    second.assert_outcomes(failed=1)
    second.stdout.fnmatch_lines([f"FAILED {again[1].replace('[', '[[]')}*"])
    pytester.makepyfile(test_other="def test_named(): ...")
    run("test_other.py::test_named", "test_alike.py").assert_outcomes(passed=1, failed=1, deselected=3)
    run("test_alike.py", "--share", "all").assert_outcomes(failed=3, deselected=1)


def test_each_package_leads_to_tests_of_its_own():
    packages = [each.parent for top in ("zactor", "nodes") for each in ROOT.glob(f"{top}/*/__init__.py")]

    for package in packages:
        tests = changed.covering(f"{package.relative_to(ROOT)}/some.py")
        assert tests != changed.PROJECT, f"name the tests of {package} in ELSEWHERE"
    assert all((ROOT / each).exists() for tests in changed.ELSEWHERE.values() for each in tests)


def test_changed_files_lead_to_the_tests_of_their_packages():
    files = ["nodes/files/s3/head.py", "tests/nodes/files/s3/test_gateway.py", "zactor/live/net/tcp.py", "bin/test"]

    assert changed.covering_all([*files, "configs/tour.yaml"]) == [
        *("tests/docs", "tests/live", "tests/nodes/files", "tests/project", "tests/sim", "tests/topology")
    ]
    assert {"tests/kernel", "tests/test_message.py"} <= set(changed.covering("zactor/actor.py"))


def test_commits_edits_and_new_files_differ_from_main(tmp_path):
    def git(line):
        words = ["git", "-c", "user.name=n", "-c", "user.email=n@example.org", "-c", "commit.gpgsign=false"]
        subprocess.run([*words, *line.split()], cwd=tmp_path, check=True, capture_output=True)

    assert commit_at(tmp_path) == NO_COMMIT
    with pytest.raises(SystemExit, match="no branch main"):
        changed.changed_files(tmp_path)
    for name in ("same", "moved", "edited"):
        (tmp_path / name).write_text(name)
    for line in ("init -b main", "add .", "commit -m first", "switch -c work", "mv moved there", "commit -m second"):
        git(line)
    (tmp_path / "edited").write_text("now")
    (tmp_path / "new ü").touch()

    assert sorted(changed.changed_files(tmp_path)) == ["edited", "moved", "new ü", "there"]
    assert len(commit_at(tmp_path)) == 8
