"""Secrets that come from the environment or from a file, so that they do not stand in the topology."""

from __future__ import annotations

import io
import sys
from pathlib import Path
from typing import Any

import pytest

from zactor.deploys.planning.environment import renewed
from zactor.topology import read
from zactor.topology.diagnostics import TopologyError
from zactor.topology.loading import GivenTopology
from zactor.topology.model import Topology

VAULT = """
from dataclasses import dataclass
from zactor import Actor, Secret


@dataclass(frozen=True)
class Login:
    user: str
    password: Secret


class Vault(Actor):
    password: Secret | None = None
    logins: tuple[Login, ...] = ()
    tokens: dict[str, Secret] = {}
    labels: dict[str, str] = {}
    owner: str = ""
"""


@pytest.fixture(autouse=True)
def vault(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (folder / "vault.py").write_text(VAULT)
    (folder / "pw").write_bytes("hunter2 \r\n\r\n".encode("utf-16"))
    monkeypatch.setenv("PW", "swordfish")


def load(settings: str, *overrides: str, top: str = "") -> Topology:
    Path("t.yaml").write_text(f"name: t\n{top}nodes:\n  a:\n    kind: ./vault.py:Vault\n    settings: {{{settings}}}\n")
    return GivenTopology.of(Path("t.yaml"), overrides).load_to_run()


def settings_of(topology: Topology) -> dict[str, Any]:
    return topology.processes[0].instances[0].settings


def test_a_reference_counts_wherever_the_type_is_a_secret_and_nowhere_else() -> None:
    topology = load(
        "password: {env: PW}, logins: [{user: u, password: {file: pw}}], tokens: {env: plain, b: {env: PW}}, "
        "labels: {env: PW}"
    )

    assert settings_of(topology) == {
        "password": "swordfish",
        "logins": [{"user": "u", "password": "hunter2 "}],
        "tokens": {"env": "plain", "b": "swordfish"},
        "labels": {"env": "PW"},
    }
    assert topology.nodes["a"].secrets == ("password", "logins", "tokens")
    assert (topology.variables, topology.secret_sources) == (("PW",), (str(Path.cwd() / "pw"),))


@pytest.mark.parametrize("source", ["{env: PW}", "{file: pw}"])
def test_an_empty_secret_is_refused_wherever_it_comes_from(
    folder: Path, monkeypatch: pytest.MonkeyPatch, source: str
) -> None:
    (folder / "pw").write_text("\r\n")
    monkeypatch.setenv("PW", "")

    with pytest.raises(TopologyError, match="is empty"):
        load(f"password: {source}")


def test_a_secret_of_pydantic_is_one_too(folder: Path) -> None:
    (folder / "vault.py").write_text(
        "import pydantic, zactor\n"
        "class Login(pydantic.BaseModel):\n    key: pydantic.SecretStr = pydantic.Field(alias='apiKey')\n"
        "class Vault(zactor.Actor):\n    login: Login\n"
    )

    assert settings_of(load("login: {apiKey: {env: PW}}")) == {"login": {"apiKey": "swordfish"}}


def test_the_environment_of_the_node_wins_over_that_of_the_command() -> None:
    topology = load("password: {env: PW}", top="env: {PW: own}\n")

    assert (settings_of(topology), topology.variables) == ({"password": "own"}, ())


@pytest.mark.parametrize(
    ("override", "value"),
    [("a.password=@pw", "hunter2 "), ("p=@pw", "hunter2 "), ("a.password=@@pw", "@pw"), ("a.password='@pw'", "@pw")],
)
def test_an_override_of_a_secret_can_name_a_file(override: str, value: str) -> None:
    topology = load("password: '${p}'", override, "a.owner=@alice", top="vars: {p: x}\n")

    assert settings_of(topology) == {"password": value, "owner": "@alice"}
    assert "hunter2" not in topology.text
    assert settings_of(read.read(topology.text, Path("t.yaml"))) == settings_of(topology)


def test_an_override_can_take_standard_input(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"piped\n")))

    assert settings_of(load("", "a.password=@-")) == {"password": "piped"}


def test_in_a_file_an_at_sign_stays_text() -> None:
    assert settings_of(load("password: '@pw'")) == {"password": "@pw"}


def test_a_path_is_relative_to_the_file_in_which_it_stands(folder: Path) -> None:
    (folder / "deploy").mkdir()
    load("password: {file: pw}")
    (folder / "deploy/prod.yaml").write_text("include: ../t.yaml\n")

    topology = read.load(Path("deploy/prod.yaml"))

    assert settings_of(topology) == settings_of(read.read(topology.text, Path("deploy/prod.yaml")))
    assert settings_of(topology) == {"password": "hunter2 "}


@pytest.mark.parametrize(
    ("reference", "text"),
    [
        ("{env: NOBODY_HAS_THIS}", "the environment variable NOBODY_HAS_THIS is not set; export it"),
        ("{file: missing}", "missing: cannot be read: No such file or directory"),
        ("{file: /dev/null}", "/dev/null is empty; expected the secret"),
        ("{environment: PW}", "expected a secret: {env: NAME}, {file: PATH}, or a string"),
    ],
)
def test_a_secret_that_cannot_be_read_is_one_mistake_with_its_line(reference: str, text: str) -> None:
    with pytest.raises(TopologyError) as raised:
        load(f"password: {reference}")

    [found] = raised.value.diagnostics
    assert (found.line, found.path) == (5, "nodes.a.settings.password")
    assert text in found.message


def test_a_restart_reads_secrets_again_and_keeps_a_variable_that_it_lacks(monkeypatch: pytest.MonkeyPatch) -> None:
    topology = load("password: {file: pw}, tokens: {a: {env: PW}}")
    monkeypatch.delenv("PW")
    assert renewed(topology, ["a"]) == ()

    Path("pw").write_text("new\n")
    monkeypatch.setenv("PW", "newer")
    [process] = renewed(topology, ["a"])

    assert process.instances[0].settings == {"password": "new", "tokens": {"a": "newer"}}
    assert settings_of(topology)["tokens"] == {"a": "swordfish"}


def test_each_node_names_its_own_secrets_that_are_written_out() -> None:
    Path("t.yaml").write_text(
        "name: t\nnodes:\n"
        "  a: {kind: ./vault.py:Vault, settings: {password: null, tokens: {x: plain, y: {env: PW}}, owner: ada}}\n"
        "  b: {kind: ./vault.py:Vault, settings: {password: {env: PW}}}\n"
        "  c: {kind: ./vault.py:Vault, settings: {password: plain}}\n"
    )

    written = [node.written_secrets or () for node in read.load(Path("t.yaml")).nodes.values()]

    assert written == [(("tokens", "x"),), (), (("password",),)]


@pytest.mark.parametrize(
    ("annotation", "written", "expected"),
    [
        ("tuple[dict[str, str], Secret]", "[{env: PW}, {env: PW}]", [{"env": "PW"}, "swordfish"]),
        ("Secret | list[Secret]", "[a, {env: PW}]", ["a", "swordfish"]),
        ("Secret | list[Secret]", "{env: PW}", "swordfish"),
        ("dict[str, list[Secret]] | None", "{a: [{env: PW}]}", {"a": ["swordfish"]}),
    ],
)
def test_a_reference_is_found_in_tuples_and_unions(folder: Path, annotation: str, written: str, expected: Any) -> None:
    (folder / "vault.py").write_text(f"from zactor import Actor, Secret\nclass Vault(Actor):\n    key: {annotation}\n")

    assert settings_of(load(f"key: {written}")) == {"key": expected}


def test_a_path_that_is_used_twice_by_an_alias_stays_relative_to_its_file(folder: Path) -> None:
    (folder / "deploy").mkdir()
    load("password: &shared {file: pw}, tokens: {a: *shared}")
    (folder / "deploy/prod.yaml").write_text("include: ../t.yaml\n")

    assert settings_of(read.load(Path("deploy/prod.yaml"))) == {"password": "hunter2 ", "tokens": {"a": "hunter2 "}}


@pytest.mark.parametrize("reference", ["{env: PW, file: pw}", "{env: ''}", "{file: 7}", "{}"])
def test_a_reference_names_exactly_one_source(reference: str) -> None:
    with pytest.raises(TopologyError, match="expected a secret"):
        load(f"password: {reference}")
