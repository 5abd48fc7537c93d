"""The quick tests pass on the newest Python, and with the lowest version of each library.

Each of these takes all cores for as long as `bin/test` does, so `bin/test --all` runs them after the other tests.
"""

from __future__ import annotations

import os
import shlex
import subprocess

import pytest

from tests.project.test_installing import GROUPS, lowest, required
from tests.support.pythons import HOW_TO_GET_ONE, ROOT, by_version, environment, outside_of_pytest
from zactor.cli.commands.doctor import PYTHON_TESTED

HARMLESS_WARNINGS = (
    "It looks like `register_random`",  # Hypothesis counts references, of which Python 3.14 makes fewer
    "Module globals is missing a __spec__.loader",  # tests make modules from texts
    "Implicitly cleaning up <HTTPError",  # Python 3.14 wants even such an error to be closed
    "This process (pid=",  # tests call commands in a worker of pytest, which has threads; the command itself has none
)


def run_quick_tests(python, *options):
    """Run the tests of a plain `bin/test` by another Python. `ZACTOR_TEST_QUICK` has other arguments for its pytest."""
    chosen = shlex.split(os.environ.get("ZACTOR_TEST_QUICK", "--numprocesses=auto"))
    command = [python, "-m", "pytest", "-q", "-p", "no:cacheprovider", *options, *chosen]
    assert subprocess.run(command, cwd=ROOT, env=outside_of_pytest(), stdin=subprocess.DEVNULL).returncode == 0


@pytest.mark.extra
def test_the_quick_tests_pass_on_the_newest_python():
    version, python = max(by_version().items())
    if version < PYTHON_TESTED:
        pytest.skip(f"the newest Python here is 3.{version[1]}, and not 3.{PYTHON_TESTED[1]}: {HOW_TO_GET_ONE}")
    wanted = [*map(str, required("http", "s3", "view", "test")), "--constraint", str(ROOT / "bin" / "constraints.txt")]

    run_quick_tests(environment("newest", python, wanted), *(f"-Wignore:{text}" for text in HARMLESS_WARNINGS))


@pytest.mark.extra
def test_the_quick_tests_pass_with_the_lowest_libraries():
    own = lowest("fsspec", "http", "pydantic-ai", "s3", "view")

    run_quick_tests(environment("lowest", min(by_version().items())[1], [*own, *GROUPS["test"]]))
