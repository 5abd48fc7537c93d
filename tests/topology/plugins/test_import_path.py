"""A node imports what its script imports, and a file of a package imports that package."""

from __future__ import annotations

import contextlib
import importlib
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.live.running import private_runtime, zactor
from tests.support.scripts import own_modules
from zactor import Node, Topology
from zactor.errors import UserError
from zactor.launchers.remote.sources import gathered
from zactor.topology import build, read
from zactor.topology.imports import with_import_path
from zactor.topology.plugins import import_path, registry
from zactor.topology.plugins.apart import within
from zactor.topology.plugins.import_path import ImportPath

pytestmark = pytest.mark.costly

TILL = """
import sys
from zactor import Actor, Message, launch, on

ARGUMENTS = sys.argv[1:]

class Price(Message[str]): ...

class Till(Actor):
    @on
    def price(self, message: Price) -> str:
        return f"{PRICE} {ARGUMENTS}"

if __name__ == "__main__":
    with launch(__file__, timeout_s=60) as client:
        print(client.ask("till", Price(), 60))
"""

LAUNCH = """
from zactor import launch
from store.till import Price, Till

def test_it():
    with launch(Till, timeout_s=60) as client:
        print(client.ask("till", Price(), 60))
"""

STORE = {"src/store/till.py": f"from rates import PRICE{TILL}", "src/rates.py": "PRICE = 7"}


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(import_path, "added", Counter())
    with own_modules(tmp_path):
        yield tmp_path
    for name in [each for each in sys.modules if each.partition(".")[0] == "store"]:
        del sys.modules[name]  # a package without `__init__.py` has no file


def write(folder: Path, files: dict[str, str]) -> None:
    for name, source in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(source)
    importlib.invalidate_caches()


@pytest.mark.parametrize(
    ("file", "files", "wire"),
    [
        ("store/till.py", {"store/till.py": "from store.rates import PRICE", "store/__init__.py": ""}, "till.Price"),
        ("store/till.py", {"store/till.py": "from store.rates import PRICE"}, "till.Price"),
        ("store/till.py", {"store/till.py": "from .rates import PRICE"}, "till.Price"),
        ("store/till.py", {"store/till.py": "from .rates import PRICE", "store/__init__.py": ""}, "store.Price"),
        ("store/web/till.py", {"store/web/till.py": "from ..rates import PRICE"}, "till.Price"),
        ("store/web/till.py", {"store/web/till.py": "from store.rates import PRICE"}, "till.Price"),
        (
            "store/till.py",
            {"store/till.py": "from near import PRICE", "store/near.py": "from store.rates import PRICE"}
            | {"store/__init__.py": ""},
            "till.Price",
        ),
    ],
)
def test_a_file_imports_its_own_package_and_keeps_its_names(
    folder: Path, file: str, files: dict[str, str], wire: str
) -> None:
    write(folder, files | {file: files[file] + TILL, "store/rates.py": "PRICE = 7"})

    topology = read.load(folder / file)

    module = registry.module_of(folder / file)
    assert (module.PRICE, module.Price.wire) == (7, wire)
    assert {file, "store/rates.py"} <= gathered(topology.processes[0].instances, topology).sources().files.keys()


def test_a_relative_import_with_an_alternative_takes_the_alternative_as_before(folder: Path) -> None:
    source = "try:\n    from . import rates\nexcept ImportError:\n    import rates"
    write(folder, {"store/till.py": source, "store/rates.py": ""})

    assert registry.module_of(folder / "store/till.py").rates.__name__ == "rates"


@pytest.mark.parametrize(
    ("files", "kind", "said"),
    [
        ({"till.py": f"import rates{TILL}", "rates.py": ""}, "./till.py:Till", "till.py:1 imports rates from"),
        ({"till.py": f"import tax{TILL}", "tax.py": "import rates", "rates.py": ""}, "./till.py:Till", "tax.py:1"),
        ({"till.py": f"import calendar{TILL}", "calendar.py": ""}, "./till.py:Till", "imports calendar from"),
        ({"rates.py": f"{TILL}\nPRICE = 7"}, "rates:Till", "the kind rates:Till imports rates from"),
        ({"rates/__init__.py": TILL}, "rates:Till", "the kind rates:Till imports rates from"),
        ({"rates.py": TILL}, "rates:Till", ""),
        ({"till.py": TILL, "rates.py": ""}, "./till.py:Till", ""),
        ({"till.py": f"import rates{TILL}"}, "./till.py:Till", ""),
        (
            {"store/till.py": f"import logging{TILL}", "store/logging.py": "", "store/__init__.py": ""},
            "./store/till.py:Till",
            "",
        ),
    ],
)
def test_a_module_that_an_installed_one_hides_is_refused(
    folder: Path, files: dict[str, str], kind: str, said: str
) -> None:
    write(folder / "project", files)
    write(folder / "installed", {"rates.py": TILL})
    sys.path.append(str(folder / "installed"))

    with pytest.raises(UserError, match=said) if said else contextlib.nullcontext():
        read.read(f"name: t\nnodes: {{till: {{kind: '{kind}'}}}}", folder / "project/t.yaml")


@pytest.mark.parametrize(
    ("edits", "is_refused"), [({}, False), ({"kiosk/tests/test_it.py": ""}, False), ({"kiosk/a/rates.py": "#"}, True)]
)
def test_a_kind_of_the_projects_installed_package_is_refused_once_a_source_differs(folder, edits, is_refused) -> None:
    package = {"kiosk/__init__.py": "", "kiosk/till.py": TILL, "kiosk/a/rates.py": ""}
    write(folder / "project", package | edits)
    write(folder / "installed", package)
    sys.path.append(str(folder / "installed"))

    with pytest.raises(UserError, match="pip install -e") if is_refused else contextlib.nullcontext():
        read.read("name: t\nnodes: {till: {kind: 'kiosk.till:Till'}}", folder / "project/t.yaml")


def test_the_path_of_a_program_lacks_the_folders_of_single_nodes(folder: Path) -> None:
    write(folder, {"north/till.py": TILL, "own/a.py": "", "first/a.py": "", "last/a.py": ""})
    sys.path[:] = [str(folder / "first"), *sys.path, str(folder / "last")]
    before = import_path.of_program()

    with within({"PYTHONPATH": str(folder / "own")}):
        registry.module_of(folder / "north/till.py")

    assert import_path.of_program() == before
    assert (before.before[0], before.after[-1]) == (str(folder / "first"), str(folder / "last"))


def test_the_folders_of_a_nodes_own_variable_stay_ahead_of_the_script() -> None:
    sys.path[:] = ["/own", "/inherited", "/library"]

    import_path.use(ImportPath(("/script", "/inherited"), ("/last",)), ["/own", "/inherited"])

    assert sys.path == ["/own", "/script", "/inherited", "/library", "/last"]


def test_a_class_that_only_the_path_finds_is_named_by_its_module_and_shipped_kinds_keep_their_path(
    folder: Path,
) -> None:
    write(folder, STORE)
    sys.path.insert(0, str(folder / "src"))
    till = importlib.import_module("store.till").Till

    found = build.load(Topology(name="t", nodes={"till": Node(till), "greeter": Node("hello.greeter")}))

    assert found.nodes["till"].kind == "store.till:Till"
    processes = with_import_path(found, import_path.of_program()).processes
    assert [bool(each.import_path) for each in processes] == [True, False]


@pytest.mark.live
@pytest.mark.parametrize(
    ("words", "files"),
    [
        (["app/01-till.py"], {"app/01-till.py": f"from rates import PRICE{TILL}", "app/rates.py": "PRICE = 7"}),
        *(
            pytest.param(words, files, marks=pytest.mark.extra)
            for words, files in [
                (["till.py"], {"till.py": f"from colorsys import PRICE{TILL}", "colorsys.py": "PRICE = 7"}),
                (["-m", "store.till"], {"store/till.py": f"from rates import PRICE{TILL}", "rates.py": "PRICE = 7"}),
                (
                    ["-m", "store.till"],
                    {"store/till.py": f"from .rates import PRICE{TILL}", "store/rates.py": "PRICE=7"},
                ),
                (
                    ["-m", "store.till"],
                    {"store/till.py": f"from rates import PRICE{TILL}", "rates.py": "PRICE=7", "store/rates.py": ""},
                ),
                (["-"], {name.removeprefix("src/"): source for name, source in STORE.items()}),
                (["-m", "pytest", "-qs", "-o", "pythonpath=src"], STORE | {"test_till.py": LAUNCH}),
            ]
        ),
    ],
)
def test_a_node_imports_what_its_script_imports(folder: Path, words: list[str], files: dict[str, str]) -> None:
    write(folder, files | {"installed/rates.py": "PRICE = 5"})

    with private_runtime():
        environment = os.environ | {"PYTHONPATH": str(folder / "installed")}
        command = [sys.executable, *words]
        done = subprocess.run(command, input=f"{LAUNCH}\ntest_it()", env=environment, capture_output=True, text=True)

    assert done.stdout.startswith("7 []\n"), done.stdout + done.stderr


@pytest.mark.live
@pytest.mark.parametrize(
    "words",
    [
        ["tests/run.py"],
        pytest.param(["-m", "pytest", "-s", "--log-cli-level=WARNING", "tests/run.py"], marks=pytest.mark.extra),
    ],
)
def test_a_module_beside_the_script_hides_none_beside_the_file_of_a_node(folder: Path, words: list[str]) -> None:
    script = """
from zactor import launch

def test_it():
    with launch("topology.yaml", timeout_s=60) as client:
        from till import Price
        print(client.ask("till", Price(), 60))

if __name__ == "__main__":
    test_it()
"""
    topology = "name: t\nnodes: {till: {kind: ./till.py:Till}}"
    write(folder, {"till.py": f"from rates import PRICE{TILL}", "rates.py": "PRICE = 7", "topology.yaml": topology})
    write(folder, {"tests/run.py": script, "tests/rates.py": "PRICE = 5"})

    with private_runtime():
        done = subprocess.run([sys.executable, *words], capture_output=True, text=True)

    assert "7 []\n" in done.stdout, done.stdout + done.stderr
    assert f"not from {folder / 'rates.py'}, but only in this program" in done.stdout + done.stderr


@pytest.mark.live
@pytest.mark.extra
@pytest.mark.parametrize("flags", [(), ("--inline",)])
def test_neither_a_command_nor_its_node_shows_arguments_to_a_file(folder: Path, flags: tuple[str, ...]) -> None:
    write(folder, {"till.py": f"PRICE = 7{TILL}\nassert not ARGUMENTS"})

    with private_runtime():
        zactor("up", "-d", *flags, "till.py", folder=folder)
        answer = zactor("ask", "till", "Price", folder=folder).stdout
        zactor("down", folder=folder)

    assert answer == "7 []\n"
