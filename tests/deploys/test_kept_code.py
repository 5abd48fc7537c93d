"""Which files are kept, and that Python imports them whatever the disk has."""

from __future__ import annotations

import importlib
import inspect
import linecache
import multiprocessing
import os
import pkgutil
import py_compile
import random
import shutil
import sys
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from tests.launchers.virtual_runs import built, node
from zactor.cli.deploys import arguments
from zactor.deploys.checks.code_check import new_code_of
from zactor.deploys.checks.reported_files import changed_files_of
from zactor.deploys.code import kept_code, kept_imports, loaded_code, undeployed
from zactor.deploys.code.kept_code import DamagedCode, KeptCode, archive_of
from zactor.deploys.releases import gathering
from zactor.deploys.releases.gathering import present_code
from zactor.errors import Refused, UserError
from zactor.launchers.remote import sources
from zactor.telemetry.variables import SETUP
from zactor.topology.imports import with_import_path
from zactor.topology.model import Env, Topology
from zactor.topology.plugins import registry
from zactor.topology.plugins.apart import apart, before_import
from zactor.topology.plugins.import_path import ImportPath

pytestmark = pytest.mark.costly


@pytest.fixture(autouse=True)
def without_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gathering, "QUIET_NS", 0)


def project(folder: Path, files: dict[str, str], kind: str = "./app.py:App") -> Topology:
    folder.mkdir(exist_ok=True)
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


def test_a_command_keeps_the_modules_on_the_path_of_the_program_that_has_launched(tmp_path: Path) -> None:
    topology = project(tmp_path / "deploy", {"app.py": "import lone", "../src/lone.py": "", "../src/no.py": ""})

    launched = with_import_path(topology, ImportPath((str(tmp_path / "src"),), ()))

    assert (kept_names(topology), kept_names(launched)) == (["app.py"], ["../src/lone.py", "app.py"])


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


def test_the_file_of_setup_and_a_linked_folder_of_packages_are_kept(tmp_path: Path) -> None:
    files = dict.fromkeys(["app.py", "../ops/setup.py", "../libs/far/__init__.py", "../disk/deep/a.py"], "")
    topology = replace(project(tmp_path / "deploy", files), env=Env({SETUP: "../ops/setup.py:setup"}))
    for name in ("libs", "disk"):
        (tmp_path / "deploy" / name).symlink_to(tmp_path / name)

    assert kept_names(topology) == ["../ops/setup.py", "app.py", "libs/far/__init__.py"]
    assert present_code(topology).code.has(tmp_path / "libs/far/__init__.py")  # as `resolve()` names it


@pytest.mark.parametrize(
    "change",
    [
        "append('../src')",
        'insert(0, str(Path(__file__).parents[1] / "src"))',
        'append(os.path.join(os.path.dirname(__file__), "..", "src"))',
    ],
)
def test_modules_in_a_folder_that_the_code_adds_to_the_path_are_kept(tmp_path: Path, change: str) -> None:
    kept = {"../src/near.py": "import next_one", "../src/next_one.py": "", "app.py": f"sys.path.{change}\nimport near"}

    assert kept_names(project(tmp_path / "deploy", kept | {"../src/unused.py": ""})) == sorted(kept)


def test_a_file_of_setup_that_cannot_be_imported_is_refused(tmp_path: Path) -> None:
    topology = project(tmp_path, {"app.py": "", "ops.py": "import no_such_library"})
    process = replace(topology.processes[0], environment={SETUP: "./ops.py:setup"})

    with pytest.raises(UserError, match="no_such_library"):
        new_code_of(replace(topology, processes=(process,)), ["a"])


def reported(folder: Path) -> list[str]:
    before_import()
    loaded_code.note_code(registry.module_of(folder / "app.py").App, folder)
    return [os.path.relpath(path, folder) for path, checksum in loaded_code.loaded_files(0).items() if checksum]


def test_packages_of_an_editable_install_are_kept_and_count_as_changed_code(tmp_path: Path, monkeypatch) -> None:
    kept = {
        "../src/edited/__init__.py": "def late():\n    from edited_too.part import x",
        "../src/edited_too/part.py": "",
        "app.py": "import os as system, edited\nclass App: pass",
        "late.py": "import huge",
    }
    topology = project(tmp_path / "deploy", kept | {"../src/unused.py": "", "../src/huge/a.py": "#" * 2000})
    monkeypatch.syspath_prepend(tmp_path / "src")
    monkeypatch.setattr(sources, "BYTES_MAX", 1000)

    assert kept_names(topology) == sorted(kept)
    with kept_code.viewing(present_code(topology).code):
        assert "../src/edited/__init__.py" in apart(reported, tmp_path / "deploy")


@pytest.mark.parametrize(("owner", "limit"), [(sources, "FILES_MAX"), (gathering._ProjectFiles, "entries_max")])
def test_a_large_project_gets_a_warning_and_no_code(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, owner, limit
) -> None:
    monkeypatch.setattr(owner, limit, 1)

    present = present_code(project(tmp_path, {"app.py": "", "b.py": ""}))

    assert (present.id, "cannot save a copy" in present.warning) == ("", True)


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
            with pytest.raises(DamagedCode, match="copy of the code, f, is damaged"):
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


def after_a_refused_deploy(folder: Path) -> list[str]:
    before_import()
    registry.module_of(folder / "app.py")
    plugins = importlib.import_module("plugins")
    project(folder, {"plugins/b.py": "", "late/__init__.py": "WORD = 'new'"})
    list(pkgutil.iter_modules(plugins.__path__))
    importlib.invalidate_caches()
    return [importlib.import_module("late").WORD, *(each.name for each in pkgutil.iter_modules(plugins.__path__))]


def test_invalidated_caches_let_in_no_new_plugin_and_no_package_in_place_of_a_module(tmp_path: Path) -> None:
    code = present_code(project(tmp_path, {"app.py": "", "late.py": "WORD = 'old'", "plugins/a.py": ""})).code

    with kept_code.viewing(code):
        assert apart(after_a_refused_deploy, tmp_path) == ["old", "a"]


def generated_once(folder: Path) -> str:
    before_import()
    registry.module_of(folder / "app.py")
    if not (folder / "made.py").exists():
        (folder / "made.py").write_text("WORD = 'made'")
        importlib.invalidate_caches()
    return importlib.import_module("made").WORD


def test_a_generated_module_is_still_found_after_a_crash(tmp_path: Path) -> None:
    (tmp_path / "code.zip").write_bytes(present_code(project(tmp_path, {"app.py": ""})).code.archive)

    with kept_code.viewing(KeptCode.read_from(tmp_path / "code.zip", tmp_path)):
        assert [apart(generated_once, tmp_path) for _ in range(2)] == ["made", "made"]


def word_of_child(folder: Path, method: str) -> str:
    before_import()
    sys.modules["__main__"] = ModuleType("__main__")  # else the child would import pytest
    context = multiprocessing.get_context(method)
    ours, theirs = context.Pipe()
    child = context.Process(target=registry.module_of(folder / "app.py").tell, args=(theirs,))
    child.start()
    theirs.close()
    return ours.recv()


@pytest.mark.parametrize("method", ["spawn", pytest.param("forkserver", marks=pytest.mark.extra)])
def test_a_child_of_multiprocessing_imports_the_kept_code(tmp_path: Path, method: str) -> None:
    source = "def tell(pipe):\n    pipe.send('old')\n"
    code = present_code(project(tmp_path, {"app.py": source})).code
    project(tmp_path, {"app.py": source.replace("old", "new")})

    with kept_code.viewing(code):
        assert apart(word_of_child, tmp_path, method) == "old"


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

    release = arguments.of_files(SimpleNamespace(load=load), began_ns=0)

    assert seen == [b"first", b"saved 1"] == [b"first", release.present.code.content_of(tmp_path / "app.py")]
    with pytest.raises(Refused, match=r"somebody edited app\.py while"):
        release.check_unchanged()


@pytest.mark.parametrize(
    ("others", "is_kept"),
    [
        (["x/conda-meta/a"], False),
        (["x/state/a", "x/runs/a", "x/hand.lock"], False),
        (["x/state/a", "x/runs/a"], True),
        (["x/state/a", "x/lock"], True),
        (["pyvenv.cfg"], True),
    ],
)
def test_a_folder_is_left_out_only_if_it_is_an_environment_or_a_whole_home(tmp_path, others, is_kept) -> None:
    files = dict.fromkeys(["app.py", "x/a.py", ".draft.py", "node_modules/a.py", *others], "")

    assert kept_names(project(tmp_path / ".named", files)) == ["app.py", *["x/a.py"] * is_kept]


def test_a_link_in_a_circle_is_followed_once_and_the_limit_of_entries_is_exact(tmp_path: Path) -> None:
    project(tmp_path, {"app.py": "", "x/a.py": ""})
    (tmp_path / "x/up").symlink_to(tmp_path)

    assert kept_code.python_files(tmp_path, 4) == [str(tmp_path / "app.py"), str(tmp_path / "x/a.py")]
    with pytest.raises(UserError, match="more than 3 files"):
        kept_code.python_files(tmp_path, 3)


def test_kept_code_hides_only_the_new_files_that_it_would_have_kept(tmp_path: Path) -> None:
    folder = tmp_path / "p"
    code = present_code(project(folder, dict.fromkeys(["app.py", "lib/a.py", "library/b.py"], "old"))).code
    hidden = ["new.py", "lib/new.py", "fresh/deep/new.py"]
    shown = ["data.txt", ".new.py", "env/pyvenv.cfg", "env/lib/new.py", "../p2/new.py"]
    project(folder, dict.fromkeys(["app.py", *hidden, *shown], "new"))
    shutil.rmtree(folder / "lib")

    with kept_code.viewing(code):
        assert [name for name in hidden + shown if kept_code.is_file(folder / name)] == shown
        assert [name for name in hidden + shown if kept_code.is_kept(folder / name)] == hidden
        assert [kept_code.read_bytes(folder / name) for name in ("app.py", "data.txt")] == [b"old", b"new"]
        with pytest.raises(FileNotFoundError):
            kept_code.read_bytes(folder / "new.py")
        assert (kept_code.is_folder(folder / "lib"), kept_code.names_in(folder / "lib")) == (True, ["a.py"])
        assert "new.py" not in kept_code.names_in(folder)
        assert kept_code.is_same(folder / "lib/a.py", folder / "library/../lib/a.py")
        assert not kept_code.is_same(folder / "none.py", folder / "none.py")
        assert present_code(project(folder, {})).code.content_of(folder / "app.py") == b"new"


def test_the_id_of_code_depends_on_nothing_but_its_files() -> None:
    files = {"a.py": b"1", "b.py": b"2"}

    assert archive_of(files, "", ["x", "y"]) == archive_of(dict(reversed(files.items())), "", ["y", "x"])


def after_other_code(folder: Path, code: KeptCode) -> list[object]:
    before_import()
    registry.module_of(folder / "app.py")
    found: list[object] = [importlib.util.find_spec("added"), linecache.getline(str(folder / "late.py"), 1)]
    kept_imports.use(code)
    with kept_code.viewing(code):  # this fork has inherited the view of the test
        found += [importlib.import_module(name).WORD for name in ("late", "added")]
    return [*found, linecache.getline(str(folder / "late.py"), 1)]


def test_other_code_counts_for_later_imports_also_beside_bytecode_of_the_same_size_and_time(tmp_path: Path) -> None:
    late = tmp_path / "late.py"
    old = present_code(project(tmp_path, {"app.py": "", "late.py": "WORD = 'old'"})).code
    os.utime(late, (1, 1))
    bytecode = py_compile.compile(str(late), invalidation_mode=py_compile.PycInvalidationMode.TIMESTAMP)
    new = present_code(project(tmp_path, {"late.py": "WORD = 'new'", "added.py": "WORD = 'added'"})).code
    for file in (late, bytecode):
        os.utime(file, (1, 1))

    with kept_code.viewing(old):
        assert apart(after_other_code, tmp_path, new) == [None, "WORD = 'old'\n", "new", "added", "WORD = 'new'\n"]


def found_after_invalidation(folder: Path) -> list[bool]:
    before_import()
    registry.module_of(folder / "app.py")
    (folder / "copied.py").write_text("")
    found = [bool(importlib.util.find_spec("copied"))]
    importlib.invalidate_caches()
    kept_imports._began_ns = 2**62  # as if the process had started after the file was written
    return [*found, bool(importlib.util.find_spec("copied"))]


def test_a_new_file_counts_as_generated_only_if_it_is_younger_than_the_process_that_asks_for_it(tmp_path) -> None:
    with kept_code.viewing(present_code(project(tmp_path, {"app.py": ""})).code):
        assert apart(found_after_invalidation, tmp_path) == [False, False]


# --- code outside the release
def failure_of(folder: Path, statement: str) -> list[str]:
    before_import()
    registry.module_of(folder / "app.py")
    try:
        exec(statement, {})
    except ImportError as error:
        return [type(error).__name__, str(error)]
    return []


@pytest.mark.parametrize(
    ("statement", "file"),
    [
        ("import newer", "newer.py"),
        ("from newer import WORD", "newer.py"),
        ("import plugins.b", "plugins/b.py"),
        ("from plugins import b", "plugins/b.py"),
        ("import fresh.part", "fresh/__init__.py"),
        ("import bare.part", "bare"),
        ("import importlib; importlib.import_module('.b', 'plugins')", "plugins/b.py"),
        ("import nowhere", ""),
    ],
)
def test_a_failed_import_says_that_its_file_is_not_deployed(tmp_path: Path, statement: str, file: str) -> None:
    code = present_code(project(tmp_path, {"app.py": "", "plugins/__init__.py": ""})).code
    project(tmp_path, dict.fromkeys(["newer.py", "plugins/b.py", "fresh/__init__.py", "bare/part.py"], "WORD = 1"))

    with kept_code.viewing(code):
        kind, text = apart(failure_of, tmp_path, statement)

    assert (kind, text.startswith("No module named '")) == ("ModuleNotFoundError", True)
    assert text.endswith(f"{tmp_path / file} is not deployed; deploy it with: zactor up --code") == bool(file)


LOADER = """
import importlib.util
def load(path):
    spec = importlib.util.spec_from_file_location("step", path)
    spec.loader.exec_module(module := importlib.util.module_from_spec(spec))
    return module.WORD
"""


def loaded_by_path(folder: Path, name: str) -> tuple[str, str, dict[str, dict[str, Any]]]:
    before_import()
    kept_imports._began_ns = 2**62
    word = registry.module_of(folder / "app.py").load(str(folder / name))
    report = {"files": loaded_code.loaded_files(0), "listed": loaded_code.listed_folders()}
    own = next(each for each in (folder, folder.parent) if each.name.startswith("test_"))  # pytest's `tmp_path`
    for key, by_path in report.items():  # this fork also has the projects of the tests before it
        report[key] = {path: value for path, value in by_path.items() if Path(path).is_relative_to(own)}
    return word, undeployed.warning(), report


@pytest.mark.parametrize("has_bytecode", [False, True])
@pytest.mark.parametrize(
    ("name", "word", "advice"),
    [("steps/a.py", "old", ""), ("steps/b.py", "new", "up --code"), ("../far/c.py", "new", "`files`")],
)
def test_a_file_by_its_path_comes_from_the_release_or_with_a_warning(tmp_path, name, word, advice, has_bytecode):
    topology = project(folder := tmp_path / "p", {"app.py": LOADER, "steps/a.py": "WORD = 'old'"})
    code = present_code(topology).code
    project(folder, {name: "WORD = 'new'"})
    if has_bytecode:
        py_compile.compile(str(folder / name))

    with kept_code.viewing(code):
        found, warning, report = apart(loaded_by_path, folder, name)
    with kept_code.viewing(present_code(topology).code):
        changed = changed_files_of(topology.processes, {"a": report})["a"]

    assert (found, bool(warning), advice in warning) == (word, bool(advice), True)
    assert not advice or os.path.abspath(folder / name) in warning
    assert changed == (set() if name.startswith("..") else {os.path.basename(name)})


def test_a_new_file_beside_one_that_was_loaded_by_its_path_is_changed_code(tmp_path: Path) -> None:
    topology = project(tmp_path, {"app.py": LOADER, "steps/a.py": "WORD = 'old'"})
    with kept_code.viewing(present_code(topology).code):
        _, _, report = apart(loaded_by_path, tmp_path, "steps/a.py")

    project(tmp_path, {"steps/b.py": "", "script.py": ""})

    assert changed_files_of(topology.processes, {"a": report}) == {"a": {"b.py"}}


@pytest.mark.parametrize("way", ["import", "kind", "extend_path", "finder", "library first"])
def test_all_parts_of_a_namespace_package_are_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, way: str) -> None:
    first = "site-packages" if way == "library first" else "one"
    files = {f"../{first}/acme_ns/fees.py": "", "../two/acme_ns/rates/__init__.py": "", "app.py": "import acme_ns.fees"}
    if way == "extend_path":
        files["../one/acme_ns/__init__.py"] = "__path__ = __import__('pkgutil').extend_path(__path__, __name__)"
    if way == "kind":
        del files["app.py"]
    topology = project(tmp_path / "deploy", files, "acme_ns.fees:App" if way == "kind" else "./app.py:App")
    if way == "finder":
        module = SimpleNamespace(MAPPING={"acme_ns.rates": str(tmp_path / "two/acme_ns/rates")})
        monkeypatch.setitem(sys.modules, "__editable___two_finder", module)
        monkeypatch.setattr(sys, "meta_path", [*sys.meta_path, SimpleNamespace(__module__="__editable___two_finder")])
    else:
        monkeypatch.syspath_prepend(tmp_path / "two")
    monkeypatch.syspath_prepend(tmp_path / first)

    assert kept_names(topology) == sorted(name for name in files if "site-packages" not in name)


def test_a_folder_that_files_names_is_kept_also_if_it_is_hidden(tmp_path: Path) -> None:
    kept = ["../far/a.py", ".steps/b.py", "app.py"]
    topology = project(tmp_path / "deploy", dict.fromkeys([*kept, ".other/c.py"], ""))

    assert kept_names(replace(topology, files=("../far", ".steps"))) == kept
