"""Which files are kept, and that Python imports them whatever the disk has."""

from __future__ import annotations

import importlib
import inspect
import os
import pkgutil
import py_compile
import random
import shutil
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests.launchers.virtual_runs import built, node
from zactor.cli.deploys import wanted
from zactor.errors import Refused
from zactor.launchers.releases import gathering
from zactor.launchers.releases.gathering import present_code
from zactor.launchers.remote import sources
from zactor.plugins import kept_code, registry
from zactor.plugins.apart import apart, before_import
from zactor.plugins.kept_code import DamagedCode, KeptCode, archive_of
from zactor.topology.model import Topology


@pytest.fixture(autouse=True)
def without_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gathering, "QUIET_NS", 0)


def project(folder: Path, files: dict[str, str], kind: str = "./app.py:App") -> Topology:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    (process,) = (topology := built(node("a", kind=kind))).processes
    instances = (replace(process.instances[0], folder=str(folder)),)
    return replace(topology, folder=str(folder), processes=(replace(process, instances=instances),))


def kept_names(topology: Topology) -> list[str]:
    return sorted(os.path.relpath(path, topology.folder) for path in present_code(topology).code.files)


def test_python_files_are_kept_but_no_data_environments_or_homes(tmp_path: Path) -> None:
    left_out = ["a.txt", ".hidden/a.py", "env/pyvenv.cfg", "env/a.py", "x/t/lock", "x/t/state/a.py", "x/t/runs/a"]

    assert kept_names(project(tmp_path, dict.fromkeys(["app.py", "deep/b.py", *left_out], ""))) == [
        "app.py",
        "deep/b.py",
    ]


def test_modules_beside_the_project_and_on_pythonpath_are_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files = {
        "../src/pack/__init__.py": "import lone",
        "../src/pack/late.py": "",
        "../src/lone.py": "",
        "../src/no.py": "",
    }
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "src"))
    (tmp_path / "deploy").mkdir()

    assert kept_names(project(tmp_path / "deploy", files, "pack:App")) == sorted(files.keys() - {"../src/no.py"})


@pytest.mark.parametrize(("owner", "limit"), [(sources, "FILES_MAX"), (gathering._ProjectFiles, "entries_max")])
def test_a_large_project_gets_a_warning_and_no_code(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, owner, limit
) -> None:
    monkeypatch.setattr(owner, limit, 1)

    present = present_code(project(tmp_path, {"app.py": "", "b.py": ""}))

    assert (present.id, "no code is kept" in present.warning) == ("", True)


def test_files_are_read_again_while_one_is_being_written(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    topology = project(tmp_path, {"app.py": "first"})

    def go_on(_seconds: float) -> None:
        (tmp_path / "app.py").write_text("second")
        monkeypatch.setattr(gathering, "QUIET_NS", 0)

    monkeypatch.setattr(gathering, "QUIET_NS", 10**12)
    monkeypatch.setattr(gathering.time, "sleep", go_on)

    assert present_code(topology).code.content_of(tmp_path / "app.py") == b"second"


def test_any_damage_of_an_archive_is_named() -> None:
    archive = archive_of({"a.py": b"x = 1", "b/c.py": b"y = 2"}, "", ["."])
    dice = random.Random(1)
    assert KeptCode(archive, "/p").content_of("/p/b/c.py") == b"y = 2"
    for place in dice.sample(range(len(archive)), 100):
        flipped = archive[:place] + bytes([archive[place] ^ 1 << dice.randrange(8)]) + archive[place + 1 :]
        for damaged in (flipped, archive[:place]):
            with pytest.raises(DamagedCode, match="the kept code f is damaged"):
                KeptCode(damaged, "/p", "f")


def imported(folder: Path) -> dict[str, object]:
    before_import()
    app = registry.module_of(folder / "app.py")
    found = {"word": app.word(), "file": app.__file__, "source": inspect.getsource(app.word)}
    found["late"] = importlib.import_module("gone.late").WORD
    found["listed"] = [each.name for each in pkgutil.iter_modules(importlib.import_module("plugins").__path__)]
    found["new"] = [name for name in ("newer", "newer_package") if importlib.util.find_spec(name)]
    sys.path.append(str((folder / "lib").resolve()))
    found["linked"] = importlib.import_module("by_real_path").WORD
    (folder / "generated.py").write_text("WORD = 'made'")
    importlib.invalidate_caches()
    return found | {"generated": importlib.import_module("generated").WORD}


def test_imports_tracebacks_and_listings_show_the_kept_code(tmp_path: Path) -> None:
    (tmp_path / "real").mkdir()
    (folder := tmp_path / "current").symlink_to(tmp_path / "real")
    source = "def word():\n    return 'old'\n"
    files = {
        "app.py": source,
        "gone/late.py": "WORD = 'old'",
        "plugins/a.py": "",
        "lib/by_real_path.py": "WORD = 'old'",
    }
    code = present_code(project(folder, files)).code
    shutil.rmtree(folder / "gone")
    newer = {"app.py": source.replace("old", "new"), "lib/by_real_path.py": "WORD = 'new'"}
    project(folder, newer | dict.fromkeys(["plugins/b.py", "newer.py", "newer_package/__init__.py"], ""))
    py_compile.compile(str(folder / "app.py"))

    with kept_code.viewing(code):
        found = apart(imported, folder)

    words = dict.fromkeys(("word", "late", "linked"), "old") | {"generated": "made"}
    assert found == words | {"file": str(folder / "app.py"), "source": source, "listed": ["a"], "new": []}


def test_a_host_gets_the_kept_code_and_the_present_data(tmp_path: Path) -> None:
    topology = replace(project(tmp_path, {"app.py": "old", "data.txt": "old"}), files=("data.txt",))
    code = present_code(topology).code
    (tmp_path / "app.py").unlink()
    project(tmp_path, {"newer.py": "", "data.txt": "new"})

    with kept_code.viewing(code):
        assert sources.sources_of(topology.processes[0].instances, topology).files == {
            "app.py": b"old",
            "data.txt": b"new",
        }


def test_a_file_that_changes_during_a_deploy_is_not_half_loaded(tmp_path: Path) -> None:
    topology = replace(project(tmp_path, {"app.py": "first"}), file="t.yaml")
    seen = []

    def load(**_how: object) -> Topology:
        seen.append(kept_code.read_bytes(tmp_path / "app.py"))
        (tmp_path / "app.py").write_text(f"saved {len(seen)}")
        return topology

    release = wanted.of_files(SimpleNamespace(load=load), began_ns=0)

    assert seen == [b"first", b"saved 1"] == [b"first", release.present.code.content_of(tmp_path / "app.py")]
    with pytest.raises(Refused, match=r"app\.py has changed again"):
        release.check_unchanged()
