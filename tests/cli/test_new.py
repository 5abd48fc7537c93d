"""What `new` writes is what a stranger begins with: it runs, and all checks pass at once."""

from __future__ import annotations

import importlib.util
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from zactor.cli.commands.new import FOR_TESTS
from zactor.cli.main import run

pytestmark = pytest.mark.live


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("new")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        assert run(["new", "word-count"]) == 0
    return folder / "word-count"


@pytest.mark.extra
@pytest.mark.parametrize("words", [["pytest", "-q", "--zactor-seeds", "20"], ["mypy"], ["ruff", "check", "--isolated"]])
def test_a_new_project_passes_its_checks(project: Path, words: list[str]) -> None:
    done = subprocess.run([sys.executable, "-m", *words], cwd=project, capture_output=True, text=True, timeout=300)

    assert done.returncode == 0, done.stdout + done.stderr
    assert "skipped" not in done.stdout


def test_in_a_fresh_checkout_it_installs_pytest_first_and_names_commands_that_exist(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    find_spec = importlib.util.find_spec
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: None if name == "pytest" else find_spec(name))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("ZACTOR_COMMAND", os.path.relpath(Path(__file__).parents[2] / "bin" / "zactor"))

    assert run(["new", "sums"]) == 0

    assert capsys.readouterr().out.partition("try:\n")[2].splitlines()[0].endswith(" -m pip install pytest")
    monkeypatch.chdir("sums")
    lines = [line for line in Path("README.md").read_text().splitlines() if line.startswith("    ")]
    assert [shutil.which(shlex.split(line)[0]) is not None for line in lines] == [True] * 7


def test_it_names_the_uvicorn_that_the_gateway_needs() -> None:
    assert f'"{FOR_TESTS["uvicorn"]}"' in (Path(__file__).parents[2] / "pyproject.toml").read_text()
