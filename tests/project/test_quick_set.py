"""The quick set keeps its walk through the real thing, its parsers, and tests of each package."""

import re
import subprocess
import sys
from collections import Counter

import pytest

from tests.support.choosing import QUICK, sets_of_file
from tests.support.costs import cost_lines
from tests.support.pythons import ROOT, outside_of_pytest

TESTS = ROOT / "tests"


def has_quick_test(file):
    """Return whether a file has a test without a mark that leaves it to another set."""
    tests = re.findall(r"\n\n((?:@(?s:.*?)\n)??)(?:async )?def test_", file.read_text())
    return QUICK in sets_of_file(file) and any(not re.search(r"mark\.(costly|extra)\n", marks) for marks in tests)


def test_each_file_that_the_readme_calls_always_quick_has_a_quick_test():
    table = re.search(r"^\| always quick \|.*\n((?:\|.*\n)+)", (TESTS / "README.md").read_text(), re.MULTILINE)[1]
    files = re.findall(r"`([\w/]+\.py)`", table)

    assert len(files) > 25
    assert [file for file in files if not has_quick_test(TESTS / file)] == []


def test_each_package_with_a_folder_of_tests_has_quick_ones():
    folders = {file.parent.relative_to(TESTS) for file in TESTS.rglob("test_*.py")}
    of_packages = [
        each for each in folders if any((top / each / "__init__.py").exists() for top in (ROOT, ROOT / "zactor"))
    ]

    assert len(of_packages) > 40
    assert [each for each in of_packages if not any(map(has_quick_test, (TESTS / each).rglob("test_*.py")))] == []


@pytest.mark.costly
def test_each_file_that_neither_set_imports_can_be_collected():
    files = [file for file in TESTS.rglob("test_*.py") if not sets_of_file(file)]
    command = [sys.executable, "-m", "pytest", "--all", "--collect-only", "-qq", "-p", "no:cacheprovider", *files]

    done = subprocess.run(command, cwd=ROOT, env=outside_of_pytest(), capture_output=True, text=True)

    assert files
    assert done.returncode == 0, done.stdout


def test_the_summary_has_the_ten_costliest_tests_and_each_folder():
    seconds = Counter({f"tests/live/test_a.py::test_{number}[a/b]": number for number in range(1, 12)})
    seconds["tests/nodes/raft/test_b.py::test_it"] = 0.25

    lines = list(cost_lines(seconds))

    assert lines[0] == "  11.0 s  tests/live/test_a.py::test_11[a/b]"
    assert lines[10:] == ["seconds by folder: live=66.0, nodes/raft=0.2"]
