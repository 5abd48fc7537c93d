"""`export systemd` without running anything: secrets, rights and limits of the unit."""

from __future__ import annotations

import io
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kubernetes.exported import Project
from tests.kubernetes.test_export import PASSWORD, PLANTED, VAULT
from zactor.topology.loading import GivenTopology

pytestmark = pytest.mark.costly

GREETER = "name: t\nnodes: {greeter: {kind: hello.greeter, resources: {cpu: 0.1}, stop_timeout: 2m}}"


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    return Project(tmp_path, monkeypatch)


def value(unit: str, key: str) -> str:
    (found,) = re.findall(rf"^{key}=(.*)$", unit, re.MULTILINE)
    return found


@pytest.mark.parametrize("flags", [("-o", "units"), ("-o", "units", "--system", "nobody"), ()])
def test_a_planted_password_reaches_the_service_and_only_a_file_of_mode_600(
    project: Project, flags: tuple[str, ...]
) -> None:
    project.put("app/vault.py", f"import os\nos.environ['TEST_READ']\n{VAULT}")
    project.put("token", f"{PLANTED}-file", 0o600)
    vault = "{kind: ./vault.py:Vault, settings: {password: {env: TEST_WORD}}}"
    project.put("app/t.yaml", f"name: t\nnodes: {{a: &v {vault}, b: *v, c: *v, d: *v, e: *v}}")
    given = {"TEST_WORD": f"{PASSWORD}\\`\n.", "TEST_READ": "1", "ZACTOR_SET": f"b.password={PLANTED}-b"}
    for name, text in given.items():
        project.patch.setenv(name, text)
    project.patch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(f"{PLANTED}-${{piped}}\n".encode())))
    overrides = ["c.password=@token", "d.password=@-", "e.password={file: token}", f"e.more.x={PLANTED}-e"]

    said = project.zactor("export", "systemd", "app/t.yaml", *flags, *(f"--set={each}" for each in overrides))

    assert said.code == 0, said.err
    assert PLANTED not in str(said)
    file = Path(value(Path("units/zactor-t.service").read_text() if flags else said.out, "EnvironmentFile"))
    assert project.holders(PLANTED) == {("token", 0o600), (str(file.relative_to(project.folder)), 0o600)}
    assert file.name in file.with_name(".gitignore").read_text().split()
    shown = subprocess.run(["sh", "-ac", f". {file}; env -0"], env={}, capture_output=True, check=True)  # same quotes
    for name in given:
        project.patch.delenv(name)
    for entry in shown.stdout.decode().split("\0")[:-1]:
        project.patch.setenv(*entry.split("=", 1))
    project.patch.chdir("app")
    assert [node.settings for node in GivenTopology.of(Path("t.yaml")).load().nodes.values()] == [
        {"password": given["TEST_WORD"]},
        {"password": f"{PLANTED}-b"},
        {"password": f"{PLANTED}-file"},
        {"password": f"{PLANTED}-${{piped}}"},
        {"password": f"{PLANTED}-file", "more": {"x": f"{PLANTED}-e"}},
    ]


def test_a_unit_of_the_system_runs_nothing_as_root_and_writes_only_to_its_own_folder(project: Project) -> None:
    project.put("t.yaml", GREETER)

    unit = project.zactor("export", "systemd", "t.yaml", "--system", "nobody", "--dir", "/srv").out

    assert not re.search(r"^Exec\w+=[-@:]*[+!]", unit, re.MULTILINE)
    assert (value(unit, "User"), value(unit, "ReadWritePaths")) == ("nobody", "-/srv/t")
    assert "#   install -d -m 700 -o nobody /srv/t\n" in unit
    assert "as root" in project.zactor("export", "systemd", "t.yaml", "--system", "root").err[-1]


def test_a_folder_that_the_user_of_a_unit_cannot_enter_is_named(project: Project) -> None:
    project.put("t.yaml", GREETER)
    Path(".zactor").mkdir(0o700)

    said = project.zactor("export", "systemd", "t.yaml", "--system", "nobody")

    assert f"nobody cannot enter {project.folder}/.zactor," in "".join(said.err)


def test_a_unit_weighs_no_less_than_others_and_waits_for_its_nodes(project: Project) -> None:
    project.put("t.yaml", GREETER)

    unit = project.zactor("export", "systemd", "t.yaml", "--set", "greeter.salutation=Hi").out

    assert value(unit, "CPUWeight") == "100"
    assert int(value(unit, "TimeoutStopSec")) > 122
    assert shlex.split(value(unit, "ExecReload"))[-2:] == ["--set=greeter.salutation=Hi", "--code"]
    assert "--accepted" in shlex.split(value(unit, "ExecStart"))


def test_each_problem_has_a_line_and_nothing_is_written(project: Project) -> None:
    project.put("t.yaml", GREETER)
    project.patch.setenv("ZACTOR_SET", "greeter.salutation=Hi")

    said = project.zactor("export", "systemd", "t.yaml", "--system", "a b")

    assert (said.code, said.out, len(said.err)) == (2, "", 2)
    assert [each.name for each in project.folder.iterdir()] == ["t.yaml"]
