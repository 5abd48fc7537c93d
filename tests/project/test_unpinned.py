"""The wheel works as pip installs it today: with the newest libraries, and without the checkout.

The result depends on other people's releases, so these tests are not in the gate. `bin/test --part unpinned` runs them.
"""

from __future__ import annotations

import shutil
import subprocess
import sys

import pytest
from packaging.version import Version

from tests.project.test_installing import GROUPS, empty_place, pip_in, run, said, try_examples, wheel_by
from tests.support.pythons import ROOT, outside_of_pytest
from zactor.topology.plugins.libraries import LIBRARIES

pytestmark = [pytest.mark.extra, pytest.mark.live]

(TYPER,) = (each for each in LIBRARIES if each.name == "typer")


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    """A folder with an environment that has the wheel, with the extras that the README names."""
    folder = tmp_path_factory.mktemp("unpinned")
    pip = pip_in(sys.executable, folder)
    assert "pip install '.[http,view]'" in (ROOT / "README.md").read_text()
    run(*pip, "install", f"{wheel_by(pip, folder)}[http,view]")
    return folder


@pytest.fixture(scope="module")
def run_tests(installed):
    """Runs tests in a copy of the checkout, in which `zactor` and `nodes` are the installed packages."""
    python = installed / "venv" / "bin" / "python"
    run(python, "-m", "pip", "install", "--quiet", "--no-compile", *GROUPS["test"], *GROUPS["s3"])
    copy = installed / "copy"
    for name in ("tests", "configs", "bin"):
        shutil.copytree(ROOT / name, copy / name, ignore=shutil.ignore_patterns("__pycache__", ".zactor"))
    for name in ("pyproject.toml", "README.md", "CHANGELOG.md", "LICENSE"):
        shutil.copy(ROOT / name, copy / name)
    (packages,) = installed.glob("venv/lib/python*/site-packages")
    for name in ("zactor", "nodes"):
        (copy / name).symlink_to(packages / name)  # the tests read pages there
    (copy / ".venv").symlink_to(installed / "venv")

    def exit_code(*words, **variables):
        command = [python.with_name("pytest"), "-q", "-p", "no:cacheprovider", *words]
        environment = outside_of_pytest() | variables
        return subprocess.run(command, cwd=copy, env=environment, stdin=subprocess.DEVNULL).returncode

    return exit_code


def test_the_tour_runs_with_each_command_that_it_suggests(installed):
    with empty_place(installed) as place:
        assert str(installed) in said(place, "python -c 'import zactor; print(zactor.__file__)'")
        try_examples(place)
        said(place, "zactor view configs/tour.yaml --html tour.html")


def test_the_commands_of_the_readme_say_what_it_shows(run_tests):
    assert run_tests("tests/docs/test_sessions.py") == 0


def test_the_private_names_of_the_libraries_are_there(run_tests):
    assert run_tests("tests/project/test_library_names.py") == 0


def test_the_tests_of_the_command_line_pass(run_tests):
    of_systems = [str(path.relative_to(ROOT)) for path in sorted(ROOT.glob("tests/nodes/*/test_cli.py"))]

    assert run_tests("--numprocesses=2", "--dist=loadfile", "tests/cli", *of_systems) == 0


@pytest.mark.parametrize("minor", range(Version(TYPER.lowest).minor, Version(TYPER.tested).minor + 1))
def test_each_typer_that_doctor_calls_tested_reads_command_lines_alike(minor, run_tests, tmp_path):
    run(sys.executable, "-m", "pip", "install", "--no-deps", "--target", tmp_path, f"typer==0.{minor}.*")

    assert run_tests("tests/cli/test_typer_versions.py", PYTHONPATH=str(tmp_path)) == 0
