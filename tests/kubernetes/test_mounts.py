"""Which files and values a pod gets, which of them are secret, and which change replaces a pod. Without a command."""

from __future__ import annotations

import base64
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.kubernetes.exported import Project
from tests.support.user_modules import forgotten_afterwards
from zactor.errors import UserError
from zactor.kernel.connections.rights import Rights
from zactor.kubernetes.inside import FILE, TOKENS, Keys, inside
from zactor.kubernetes.manifests import DIGEST, SETTINGS_FILE, Manifests, Options
from zactor.kubernetes.mounts import Mounts
from zactor.topology.read import read

KEYS = Keys("key", "token", "run")
VAULT = "from zactor import Actor, Secret\nclass Vault(Actor):\n    password: Secret = Secret('')\n    url: str = ''\n"
NODES = "nodes: {vault: {kind: ./vault.py:Vault, settings: {%s}}, ours: {kind: hello.greeter}}\n"
DOOR = """nodes:
  s3: {kind: files.s3, links: {files: metadata}, settings: {keys: keys.yaml}}
  metadata: {kind: files.metadata, links: {servers: store}}
  store: {kind: files.server, replicas: 3}
"""


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Project]:
    made = Project(tmp_path, monkeypatch)
    made.put("vault.py", VAULT)
    with forgotten_afterwards():
        yield made


def topology_of(text: str) -> Any:
    return read(f"name: t\n{text}", Path("t.yaml").absolute())


def files(text: str, keys: Keys = KEYS, **options: Any) -> dict[str, Any]:
    return Manifests(topology_of(text), Options(image="i", **options)).files(keys)


def pods(found: dict[str, Any]) -> dict[str, Any]:
    return {name[2:-5]: objects[-1]["spec"]["template"] for name, objects in found.items() if name > "4"}


def replaced(before: dict[str, Any], after: dict[str, Any]) -> set[str]:
    return {name for name, pod in pods(before).items() if pod["metadata"] != pods(after)[name]["metadata"]}


def secret_paths(pod: Any) -> list[str]:
    secrets = (each["secret"] for each in pod["spec"]["volumes"] if each["name"] == "secrets")
    return [item["path"] for each in secrets for item in each["items"]]


def test_a_data_file_is_secret_by_its_name_its_mode_or_its_content(project: Project) -> None:
    for name, content, mode in [
        ("open", "text", 0o644),
        ("of-the-group", "text", 0o640),
        ("private", "text", 0o600),
        (".env.local", "text", 0o644),
        ("variables", "A=1\n", 0o644),
        ("quotes", "it is zq7x, they say", 0o644),
    ]:
        project.put(name, content, mode)
    head = "files: [open, of-the-group, private, .env.local, variables, quotes]\nenv_file: variables\n"

    mounts = Mounts(topology_of(head + NODES % "password: zq7x"))

    assert set(mounts.code) == {"vault.py", "open", "of-the-group"}
    assert set(mounts.secret_of({"ours"})) == {"private", ".env.local", "variables", "quotes", ".secrets.yaml"}


def test_no_copy_of_a_secret_is_in_a_public_object_and_a_pod_has_them_all(project: Project) -> None:
    project.put("all.env", "TOP=sesame-top\nBOTH=file\n")
    head = "# sesame-word\nenv_file: all.env\nenv: {BOTH: plain, COPY: a-sesame-word}\ntry: [login sesame-word]\n"

    found = files(head + NODES % "password: sesame-word, url: 'db://me:sesame-word@db'")

    (hidden,) = (base64.b64decode(each) for each in found.pop(SETTINGS_FILE)[0]["data"].values())
    assert "sesame" not in str(found)
    assert (hidden.count(b"sesame-word"), b"sesame-top" in hidden, b"BOTH" in hidden) == (4, True, False)


@pytest.mark.usefixtures("project")
def test_a_new_secret_replaces_its_pods_by_a_checksum_that_needs_the_key() -> None:
    first = files(NODES % "password: first")

    assert replaced(first, files(NODES % "password: other")) == {"launcher", "vault"}
    other_key = pods(files(NODES % "password: first", Keys("other", "token", "run")))
    assert other_key["vault"]["metadata"]["annotations"][DIGEST] not in str(first)


@pytest.mark.parametrize(
    ("name", "content", "pods_of"),
    [
        ("data", "new", {"vault"}),
        ("helper.py", "NEW = 1", {"vault"}),
        ("all.env", "A=2\n", {"vault", "ours"}),
        ("unused", "new", set()),
    ],
)
def test_a_changed_file_replaces_the_pods_that_may_read_it(project: Project, name, content, pods_of) -> None:
    text = "files: [data]\nenv_file: all.env\n" + NODES % ""
    for each in ("data", "helper.py", "all.env"):
        project.put(each, "A=1\n")
    before = files(text)

    project.put(name, content)

    assert replaced(before, files(text)) == pods_of | ({"launcher"} if pods_of else set())


def test_only_a_gateway_gets_its_keys_and_only_the_launcher_gets_the_tokens(project: Project) -> None:
    project.put("keys.yaml", "admin: {secret: first-first}")
    before = files(DOOR, tokens={"hash": Rights("ann")})

    paths = {name: secret_paths(pod) for name, pod in pods(before).items()}
    assert paths == {"launcher": [TOKENS], "s3": ["keys.yaml"], "metadata": [], "store": []}
    assert replaced(before, files(DOOR, tokens={"hash": Rights("ann", ())})) == {"launcher"}
    project.put("keys.yaml", "admin: {secret: other-other}")
    assert replaced(before, files(DOOR, tokens={"hash": Rights("ann")})) == {"launcher", "s3"}


@pytest.mark.usefixtures("project")
def test_more_peers_and_a_released_state_replace_only_the_launcher() -> None:
    text = "nodes: {kv: {kind: raft.peer, replicas: %d, links: {peers: kv}, settings: {machine: kv.store}}}"
    before = files(text % 3)

    assert replaced(before, files(text % 5)) == replaced(before, files(text % 3, released={"a": 1})) == {"launcher"}


def test_a_pod_keeps_the_files_with_which_it_began_but_reads_new_releases(project: Project, tmp_path: Path) -> None:
    text = "name: t\nnodes: {a: {kind: hello.greeter, settings: {salutation: %s}}}"
    for name in ("keys/key", "keys/token", "keys/run", "secrets/password", "secrets/..data/password"):
        project.put(name, f"{name}\n")
    project.put("code/tool", "", 0o755)
    project.put(FILE, text % "old")
    project.patch.setattr(tempfile, "tempdir", str(tmp_path))
    for name in ("POD", "ADDRESS", "LAUNCHER", "DIR", "NAMESPACE"):
        project.patch.setenv(f"ZACTOR_{name}", "x")
    project.patch.delenv("ZACTOR_ZONE", raising=False)
    with pytest.raises(UserError, match="ZACTOR_ZONE is not set"):
        inside(project.folder / FILE)
    project.patch.setenv("ZACTOR_ZONE", "x")
    first = inside(project.folder / FILE)

    project.put(FILE, text % "new")
    project.put("topology/released", '{"a a": -5}')
    project.put("keys/key", "another")
    later = inside(project.folder / FILE)

    assert first.keys == Keys("keys/key", "keys/token", "keys/run")
    assert (later.topology.nodes["a"].settings, later.released) == ({"salutation": "old"}, {"a a": -5})
    assert (later.cluster == first.cluster, later.keys.hello == first.keys.hello) == (True, False)
    copy = Path(later.topology.folder)
    assert [(copy / name).stat().st_mode & 0o777 for name in ("password", "tool")] == [0o600, 0o700]
    assert not (copy / "..data").exists()
