"""The list of releases, the way back through it, and the secrets that it lacks."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.launchers.virtual_runs import built, node
from tests.support.user_modules import forgotten_afterwards
from zactor.deploys.checks.late_modules import late_syntax_errors, removed_modules
from zactor.deploys.checks.new_code import CodeSurvey
from zactor.deploys.code.kept_code import KeptCode, archive_of
from zactor.deploys.releases import store as stores
from zactor.deploys.releases.dropped import with_dropped, with_dropped_of
from zactor.deploys.releases.kept_topology import with_secrets, without_secrets
from zactor.deploys.releases.store import DONE, FAILED, HALFWAY, IN_PROGRESS, ReleaseStore, release_before
from zactor.errors import UserError
from zactor.live.home.folders import Home, Late
from zactor.topology import read
from zactor.topology.model import Env, Topology, with_code
from zactor.values.input.words import encode

PLAIN = built(node("a"))


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ReleaseStore:
    monkeypatch.setattr("os.fsync", lambda _handle: None)
    monkeypatch.setattr("zactor.live.home.locks.ATTEMPTS", 1)
    return ReleaseStore(Home(tmp_path / "t", "t"), print)


def deploy(store: ReleaseStore, text: str, outcome: str = DONE) -> str:
    code = KeptCode(archive_of({"a.py": text.encode()}, "", ["."]), "/t")
    store.keep(code)
    release = store.begin(with_code(PLAIN, code.id), "up", ["a"])
    if outcome:
        store.end(release, outcome)
    return code.id


def go_back(store: ReleaseStore, outcome: str = DONE) -> int:
    number = release_before(store.releases())
    (target,) = (each for each in store.releases() if each.number == number)
    store.end(store.begin(target.topology, "up --back", ["a"], restores=target), outcome)
    return number


def test_each_return_goes_further_back_and_passes_over_what_has_failed(store: ReleaseStore) -> None:
    for text, outcome in (("1", DONE), ("2", DONE), ("2", DONE), ("3", FAILED), ("2", DONE), ("5", DONE)):
        deploy(store, text, outcome)

    assert [go_back(store, FAILED), go_back(store), go_back(store)] == [4, 4, 1]
    assert (release_before(store.releases()), store.latest().has_returned) == (0, True)


def test_a_release_whose_command_has_died_is_done_only_if_all_of_it_has_started(
    store: ReleaseStore, tmp_path: Path
) -> None:
    other = ReleaseStore(Home(tmp_path / "t", "t"), print)
    store.accept(with_code(PLAIN, deploy(store, "1")))
    with store.locked("up", 0):
        code = deploy(store, "2", "")
        assert other.latest().outcome == IN_PROGRESS
        with pytest.raises(Late, match="`up`"), other.locked("restart", 0):
            pass
    assert other.latest().outcome == HALFWAY

    store.accept(with_code(PLAIN, code))
    deploy(store, "3")
    assert [(each.outcome, each.before) for each in other.releases()] == [(DONE, 0), (DONE, 1), (DONE, 2)]


def test_an_interrupted_return_is_repeated_also_if_the_launcher_has_finished_it(store: ReleaseStore) -> None:
    for text in "123":
        deploy(store, text)
    second = store.releases()[1]
    store.begin(second.topology, "up --back", ["a"], restores=second)
    store.accept(second.topology)

    assert store.latest().outcome == DONE
    assert [go_back(store), go_back(store)] == [2, 1]


def test_old_releases_go_but_not_the_way_back_or_the_code_that_runs(
    store: ReleaseStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stores, "RELEASES_KEPT", 1)
    store.accept(with_code(PLAIN, running := deploy(store, "1")))
    codes = [running, deploy(store, "2"), deploy(store, "3"), deploy(store, "4", FAILED), deploy(store, "5", FAILED)]

    assert [each.number for each in store.releases()] == [3, 5]
    assert [store.code_file(each).exists() for each in codes] == [True, False, True, False, True]


def test_a_damaged_release_is_named_and_left_out(store: ReleaseStore, tmp_path: Path, capsys) -> None:
    deploy(store, "1")
    deploy(store, "2")
    (tmp_path / "t/releases/1.json").write_text("{")

    assert [each.number for each in store.releases()] == [2]
    assert "1.json is damaged" in capsys.readouterr().out


def test_the_consent_to_drop_a_field_outlives_the_release_and_a_rename() -> None:
    before = with_dropped(built(node("a", durable=1), node("plain")), ["Paid.currency"], ["a", "plain"])
    after = with_dropped_of(before, built(node("b", durable=1, was="a"), node("plain"), node("c", durable=1)))

    assert [each.instances[0].dropped_fields or () for each in after.processes] == [("Paid.currency",), (), ()]


KIND = """
from zactor import Actor, Secret

class Vault(Actor):
    filed: Secret
    keys: dict[str, Secret]
    size: int
"""
FILE = """name: t
env_file: variables
env: {API_TOKEN: hush1, DB: "pg://me:hush2@db", THREADS: 4}
nodes:
  vault: {kind: ./vault_kind.py:Vault, settings: {filed: {file: token}, keys: {a: hush3}, size: 1}}
"""


def test_no_secret_is_kept_and_each_is_read_anew(tmp_path: Path) -> None:
    for name, text in {"vault_kind.py": KIND, "t.yaml": FILE, "token": "hush4", "variables": "A=hush5"}.items():
        (tmp_path / name).write_text(text)
    with forgotten_afterwards():
        running = read.load(tmp_path / "t.yaml")
    kept = without_secrets(running)
    assert b"hush" not in encode(kept)
    assert with_secrets(kept, running).processes == running.processes

    for name in ("t.yaml", "token", "variables"):
        (tmp_path / name).write_text((tmp_path / name).read_text().replace("hush", "new").replace("4}", "5}"))
    (process,) = with_secrets(kept, None).processes
    assert process.instances[0].settings == {"filed": "new4", "keys": {"a": "new3"}, "size": 1}
    assert process.environment == {"A": "new5", "API_TOKEN": "new1", "DB": "pg://me:new2@db", "THREADS": "4"}

    (tmp_path / "t.yaml").write_text("name: [")
    assert with_secrets(kept, running, ["vault.keys.a=given"]).nodes["vault"].settings["keys"] == {"a": "given"}
    with pytest.raises(UserError, match=r"no longer has env\.API_TOKEN, which this release .* needs"):
        with_secrets(kept, None)


@pytest.mark.parametrize(
    ("name", "value", "is_kept"),
    [
        ("DB_PWD", "hush", False),
        ("APIKEY", "hush", False),
        ("SENTRY_DSN", "https://hush@sentry", False),
        ("DB", "host=db password=hush", False),
        ("HOOK", "https://chat/?access_token=hush", False),
        ("OTEL_EXPORTER_OTLP_HEADERS", "Authorization=Bearer hush", False),
        ("TOKENIZERS_PARALLELISM", "hush", True),
        ("KEYBOARD", "hush", True),
        ("SIGNING_KEY", "hush", False),
        ("db_pass", "hush", False),
        ("PGPASSWORD", "hush", False),
        ("AWS_SECRET_ID", "hush", False),
        ("GOOGLE_CREDENTIALS", "hush", False),
        ("ODBC", "Server=db;Pwd=hush", False),
        ("CACHE", "redis://:hush@cache", False),
        ("CACHE", "redis://hush:6379/0", True),
    ],
)
def test_a_variable_is_not_kept_if_its_name_or_value_looks_secret(name: str, value: str, is_kept: bool) -> None:
    assert (b"hush" in encode(without_secrets(replace(PLAIN, env=Env({name: value}))))) == is_kept


@pytest.mark.parametrize(
    ("source", "others", "is_refused"),
    [
        ("def f(): import late", [], True),
        ("def f(): from .late import x", [], True),
        ("def f(): from pack.part import x", ["pack/__init__.py"], True),
        ("def f(): import late", ["late/__init__.py"], False),
        ("def f(): import late", ["src/late.py"], False),
        ("def f(): import json", [], False),
        ("def f(): from .late import x", ["src/late.py"], True),
        ("def f(): from ..late import x", [], False),
        ("def f(): import pack.part", ["pack/__init__.py", "src/part.py"], True),
        ("def f(): import pack", [], True),
        ("def f(): import pack", ["pack.py"], False),
        ("if False: import late", [], False),
        ("try: import late\nexcept ImportError: pass", [], False),
        ("", [], False),
    ],
)
def test_a_removed_module_counts_if_a_running_file_needs_it(store: ReleaseStore, source, others, is_refused) -> None:
    def code_with(*names: str) -> KeptCode:
        files = dict.fromkeys(names, b"") | {"a.py": source.encode(), "unused.py": b"import late"}
        return KeptCode(archive_of(files, "", ["."]), PLAIN.processes[0].instances[0].folder)

    store.keep(old := code_with("late.py", "json.py", "pack/__init__.py", "pack/part.py"))
    survey = CodeSurvey({"a": {"files": {f"{old.folder}/a.py": 1}}}, {}, set())

    assert bool(removed_modules(store, with_code(PLAIN, old.id), code_with(*others), survey)) == is_refused


def test_a_syntax_error_counts_in_a_changed_module_that_an_import_names(store: ReleaseStore) -> None:
    def code_with(**files: bytes) -> KeptCode:
        named = {f"{name}.py": content for name, content in files.items()}
        return KeptCode(archive_of(named | {"a.py": b"def f(): import late, old"}, "", ["."]), "/t")

    store.keep(running := code_with(late=b"", old=b"("))

    found = late_syntax_errors(store, with_code(PLAIN, running.id), code_with(late=b"(", old=b"(", draft=b"("))

    assert [line.partition(":")[0] for line in found] == ["/t/late.py"]


def with_variables(topology: Topology, **values: str) -> Topology:
    return replace(topology, processes=tuple(replace(each, env=(Env(values),)) for each in topology.processes))


@pytest.mark.parametrize(
    ("topology", "is_new"),
    [
        (with_variables(with_code(PLAIN, "1"), SIZE="1", TOKEN="other"), False),
        (with_variables(with_code(PLAIN, "1"), SIZE="2", TOKEN="hush"), True),
        (with_variables(with_code(PLAIN, "2"), SIZE="1", TOKEN="hush"), True),
        (with_variables(with_code(built(node("a", settings={"b": 1})), "1"), SIZE="1", TOKEN="hush"), True),
    ],
    ids=["a secret", "a variable", "the code", "a setting"],
)
def test_each_change_but_that_of_a_secret_is_a_release(store: ReleaseStore, topology: Topology, is_new: bool) -> None:
    store.end(store.begin(with_variables(with_code(PLAIN, "1"), SIZE="1", TOKEN="hush"), "up", ["a"]), DONE)

    assert (store.begin(topology, "up", ["a"]) is not None) == is_new
    assert b"hush" not in encode(store.releases())


def test_a_return_and_the_file_are_remembered_until_a_command_replaces_them(store: ReleaseStore) -> None:
    def begin(code: str, **how: Any) -> tuple[bool, int | None]:
        store.end(store.begin(with_code(PLAIN, code), "up", ["a"], **how), DONE)
        return store.latest().has_returned, store.latest().file_checksum

    assert [begin("1", file_checksum=1), begin("2", file_checksum=2, is_whole=False)] == [(False, 1), (False, 2)]
    assert begin("1", restores=store.releases()[0]) == begin("1", is_whole=False) == (True, 1)
    assert begin("3", is_whole=False) == (True, 1)
    assert begin("3", file_checksum=3) == (False, 3)

    deploy(store, "4", FAILED)
    store.note_file(4)
    assert store.latest().file_checksum == 3


def test_a_release_that_another_has_followed_keeps_the_outcome_that_it_had_reached(store: ReleaseStore) -> None:
    code = deploy(store, "1", "")
    with store.locked("up", 0):
        assert store.latest().outcome == HALFWAY
        deploy(store, "2")
    store.accept(with_code(PLAIN, code))

    assert [(each.outcome, each.before) for each in store.releases()] == [(HALFWAY, 0), (DONE, 0)]


def test_the_number_of_a_damaged_release_is_not_given_again(store: ReleaseStore, tmp_path: Path) -> None:
    deploy(store, "1")
    deploy(store, "2")
    (tmp_path / "t/releases/2.json").write_bytes(b"\xff")

    assert store.latest().number == 1
    deploy(store, "3")
    assert [(each.number, each.before) for each in store.releases()] == [(1, 0), (3, 1)]


def test_the_target_of_a_failed_return_is_not_removed(store: ReleaseStore, monkeypatch: pytest.MonkeyPatch) -> None:
    for text in "123":
        deploy(store, text)
    monkeypatch.setattr(stores, "RELEASES_KEPT", 1)

    assert [go_back(store, FAILED), go_back(store), go_back(store)] == [2, 2, 1]


def test_no_code_is_removed_while_it_is_unknown_what_runs(store: ReleaseStore, tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.setattr(stores, "RELEASES_KEPT", 1)
    running = deploy(store, "1")
    (tmp_path / "t/releases/accepted.json").write_text("{")
    for text in "23":
        deploy(store, text)

    assert store.code_file(running).exists()
    with pytest.raises(UserError, match=r"accepted\.json is damaged"):
        store.accepted()
    capsys.readouterr()
    assert (store.accepted_if_whole(), "is damaged" in capsys.readouterr().out) == (None, True)


def test_each_file_of_the_releases_is_synced_and_private(store: ReleaseStore, tmp_path: Path, monkeypatch) -> None:
    synced = set()
    monkeypatch.setattr("os.fsync", lambda handle: synced.add(os.fstat(handle).st_ino))
    monkeypatch.setattr("os.fdatasync", os.fsync, raising=False)
    monkeypatch.delattr("fcntl.F_FULLFSYNC", raising=False)

    store.accept(with_code(PLAIN, deploy(store, "1", "")))

    found = [each.stat() for each in (tmp_path / "t/releases").rglob("*.*")]
    assert [(each.st_ino in synced, each.st_mode & 0o077) for each in found] == [(True, 0)] * 3


@pytest.mark.parametrize(("place", "follows"), [(".zactor", True), ("homes", False)])
def test_releases_follow_a_project_that_is_moved_with_its_home(store, tmp_path: Path, place: str, follows: bool):
    store = ReleaseStore(Home(tmp_path / "old" / place / "t", "t"), print)
    store.accept(with_code(PLAIN, deploy(store, "1")))
    assert store.accepted().folder == "/t"

    (tmp_path / "old").rename(tmp_path / "new")

    moved = ReleaseStore(Home(tmp_path / "new" / place / "t", "t"), print)
    for topology in (moved.accepted(), moved.latest().topology):
        folders = {topology.folder, topology.processes[0].instances[0].folder}
        assert folders == {str(tmp_path / "new") if follows else "/t"}


def test_a_written_secret_comes_from_set_then_from_what_runs_then_from_the_file(tmp_path: Path, monkeypatch) -> None:
    text = FILE.replace("{a: hush3}", "{a: hush3, ab: hush6}").replace("Vault,", "Vault, env: {API_TOKEN: hush7},")
    for name, content in {"vault_kind.py": KIND, "t.yaml": text, "token": "hush4", "variables": ""}.items():
        (tmp_path / name).write_text(content)
    with forgotten_afterwards():
        running = read.load(tmp_path / "t.yaml")
    kept = without_secrets(running)

    def secrets(running: Topology | None, *overrides: str) -> list[str]:
        (process,) = with_secrets(kept, running, overrides).processes
        return [*process.instances[0].settings["keys"].values(), process.environment["API_TOKEN"]]

    (tmp_path / "t.yaml").write_text(text.replace("hush", "new"))
    assert secrets(running, "vault.keys.a=given") == ["given", "hush6", "hush7"]
    assert secrets(None) == ["new3", "new6", "new7"]

    (tmp_path / "t.yaml").unlink()
    for name in ("API_TOKEN", "DB"):
        monkeypatch.setenv(name, "exported")
    assert secrets(None, "vault.keys.a=one", "vault.keys.ab=two") == ["one", "two", "exported"]
    with pytest.raises(UserError, match=r"the value of the secret vault\.keys\.ab:"):
        secrets(None, "vault.keys.a=one")
