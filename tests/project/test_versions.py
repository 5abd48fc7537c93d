"""The tests of `.ci/run` pass on the newest Python, and with the lowest version of each library.

Each case runs a part of them in one process, so that the cases spread over the workers of `bin/test --all`.
"""

from __future__ import annotations

import subprocess

import pytest

from tests.project.test_installing import GROUPS, lowest, required
from tests.support.pythons import HOW_TO_GET_ONE, ROOT, by_version, environment, outside_of_pytest
from zactor.launchers.doctor import PYTHON_TESTED

pytestmark = pytest.mark.extra

HARMLESS_WARNINGS = (
    "It looks like `register_random`",  # Hypothesis counts references, of which Python 3.14 makes fewer
    "Module globals is missing a __spec__.loader",  # tests make modules from texts
    "Implicitly cleaning up <HTTPError",  # Python 3.14 wants even such an error to be closed
    "This process (pid=",  # tests call commands in a worker of pytest, which has threads; the command itself has none
)

OLD_FIXTURES = "Class-scoped fixtures defined as instance methods"  # the test suite of the lowest fsspec has one

PARTS = pytest.mark.parametrize("part", [f"{number}/8" for number in range(1, 9)])


def run_gate_tests(python, part, *options):
    """Run a part of the tests of `.ci/run` by another Python."""
    command = [python, "-m", "pytest", "-q", "-p", "no:cacheprovider", "--part", part, *options]
    assert subprocess.run(command, cwd=ROOT, env=outside_of_pytest(), stdin=subprocess.DEVNULL).returncode == 0


@PARTS
def test_the_tests_of_the_gate_pass_on_the_newest_python(part):
    version, python = max(by_version().items())
    if version < PYTHON_TESTED:
        pytest.skip(f"the newest Python here is 3.{version[1]}, and not 3.{PYTHON_TESTED[1]}: {HOW_TO_GET_ONE}")
    wanted = [*map(str, required("http", "s3", "view", "test")), "--constraint", str(ROOT / "bin" / "constraints.txt")]

    run_gate_tests(environment("newest", python, wanted), part, *(f"-Wignore:{text}" for text in HARMLESS_WARNINGS))


@PARTS
def test_the_tests_of_the_gate_pass_with_the_lowest_libraries(part):
    own = lowest("fsspec", "http", "pydantic-ai", "s3", "view")

    run_gate_tests(
        environment("lowest", min(by_version().items())[1], [*own, *GROUPS["test"]]), part, f"-Wignore:{OLD_FIXTURES}"
    )
