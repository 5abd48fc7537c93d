"""The classes of a script are the classes that a topology gets from the script's file."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.scripts import own_modules, run_script
from zactor import Failure, Node, Refused, Topology, UserError, launch
from zactor.kernel.formats.layouts import signed
from zactor.storage.statefolder import is_same_kind
from zactor.topology import build, read
from zactor.topology.plugins import main_file, registry
from zactor.values.storing.main_names import home_of, present_module, script_named, with_module
from zactor.values.types.classes import class_named

pytestmark = pytest.mark.costly

KIOSK = """\
import dataclasses, functools
from zactor import *

@dataclasses.dataclass
class Item:
    name: str

class Buy(Message[Item]):
    pass

class Pinned(Message[None], wire="elsewhere.Pinned"):
    pass

class Closed(Refused):
    pass

@functools.wraps(len)
def borrowed(): ...

def pay(): ...

class Seller(Actor):
    @on
    def buy(self, message: Buy) -> Item: ...
"""


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.chdir(tmp_path)
    with own_modules(tmp_path):
        yield tmp_path


def topology_of(kind: object, *, inline: bool = False) -> str:
    return build.load(Topology(name="t", nodes={"a": Node(kind)}), inline=inline).nodes["a"].kind


@pytest.mark.parametrize("named", ["./kiosk.py:Seller", "kiosk:Seller", "class"])
def test_a_script_that_a_topology_names_gets_the_names_of_its_file(folder: Path, named: str) -> None:
    script = run_script(folder / "kiosk.py", KIOSK)
    assert signed(script.Buy).startswith("__main__.Buy")

    kind = topology_of(script.Seller if named == "class" else named)

    assert registry.find(kind, folder) is script.Seller
    assert sys.modules["kiosk"] is script
    assert (script.Buy.wire, script.Closed.wire, script.Pinned.wire) == (
        "kiosk.Buy",
        "kiosk.Closed",
        "elsewhere.Pinned",
    )
    assert not script.Buy.signed.startswith("__main__")
    assert Failure.by_wire["kiosk.Closed"] is script.Closed
    assert {"kiosk.Buy", "__main__.Buy"} <= script.Seller._wires.keys()
    assert [each.__module__ for each in (script.Item, script.pay, script.borrowed)] == ["kiosk", "kiosk", "builtins"]
    assert inspect.getsource(script.Seller).startswith("class Seller")
    assert script.__name__ == "__main__"


def test_a_class_is_launched_as_by_its_file(folder: Path) -> None:
    script = run_script(folder / "kiosk.py", KIOSK)

    found = build.load_class(script.Seller)

    assert (found.name, found.nodes["seller"].kind, found.folder) == ("kiosk", "./kiosk.py:Seller", str(folder))
    with pytest.raises(UserError, match="Item is not a subclass of Actor"):
        build.load_class(script.Item)


@pytest.mark.parametrize("stem", ["my-kiosk", "01_kiosk"])
def test_a_script_whose_name_is_no_identifier_runs_and_keeps_its_inline_names(folder: Path, stem: str) -> None:
    script = run_script(folder / f"{stem}.py", KIOSK)

    assert topology_of(script.Seller, inline=True) == "__main__:Seller"
    assert script.Buy.wire == "__main__.Buy"
    assert topology_of(script.Seller) == f"./{stem}.py:Seller"
    assert class_named(stem, "Item") is script.Item


def test_a_script_from_standard_input_launches_its_classes_only_inline(folder: Path) -> None:
    script = run_script(folder / "kiosk.py", KIOSK)
    script.__file__ = "<stdin>"

    assert topology_of(script.Seller, inline=True) == "__main__:Seller"
    with pytest.raises(UserError, match="other processes cannot import Seller"):
        topology_of(script.Seller)


def test_a_script_without_a_suffix_needs_a_python_file(folder: Path) -> None:
    script = run_script(folder / "kiosk.py", KIOSK)
    (folder / "copy").write_text(KIOSK)
    (folder / "link").symlink_to("kiosk.py")

    script.__file__ = str(folder / "copy")
    with pytest.raises(UserError, match=r"save it in a file whose name ends with \.py"):
        read.load(folder / "copy")
    script.__file__ = str(folder / "link")
    assert read.load(folder / "link").nodes["seller"].kind == "./kiosk.py:Seller"


def test_a_script_that_is_also_imported_runs_its_own_classes_inline(folder: Path) -> None:
    script = run_script(folder / "kiosk.py", KIOSK + "import kiosk\n")

    assert registry.find(topology_of(script.Seller, inline=True), folder) is script.Seller
    assert topology_of(script.Seller) == "./kiosk.py:Seller"


def test_a_notebook_needs_inline(folder: Path) -> None:
    notebook = run_script(folder / "kiosk.py", KIOSK + "del __file__\n")

    assert build.load_class(notebook.Seller, inline=True).nodes["seller"].kind == "__main__:Seller"
    with pytest.raises(UserError, match="launch it with inline=True"):
        topology_of(notebook.Seller)


def test_a_class_under_the_guard_is_refused_with_the_fix(folder: Path) -> None:
    (folder / "kiosk.py").write_text(KIOSK + "if __name__ == '__main__':\n    class Hidden(Seller): pass\n")

    with pytest.raises(UserError, match="Define Hidden at the top level"):
        registry.find("./kiosk.py:Hidden", folder)


@pytest.mark.parametrize(
    "ending", ["launch(__file__)", "def main():\n    launch(Seller)\nmain()", "if False: pass\nlaunch(Seller)"]
)
def test_a_script_without_the_guard_gets_one_error_before_any_process_starts(folder: Path, ending: str) -> None:
    line = len((KIOSK + ending).splitlines())

    with pytest.raises(UserError, match=rf"^\S+kiosk.py:{line}: .* put the call under `if __name__ == \"__main__\":`$"):
        run_script(folder / "kiosk.py", KIOSK + ending)


@pytest.mark.parametrize(
    "ending",
    [
        "if __name__ == '__main__':\n    launched = launch(__file__)",
        "def main():\n    if __name__ != '__main__':\n        return\n    return launch(Seller)\nlaunched = main()",
        "launched = launch(Seller, inline=True)",
        "launch(Seller, inline=True)\nlaunched = launch(Topology(name='t', nodes={'a': Node('hello.greeter')}))",
    ],
)
def test_a_script_that_no_process_would_launch_again_needs_no_more(folder: Path, ending: str) -> None:
    assert run_script(folder / "kiosk.py", KIOSK + ending).launched is not None


def test_a_script_that_is_only_a_client_gets_its_own_classes_and_errors(folder: Path) -> None:
    script = run_script(folder / "kiosk.py", KIOSK)

    assert class_named("kiosk", "Item") is script.Item
    assert class_named("__main__", "Item") is script.Item
    assert type(Failure.from_wire("kiosk.Closed", "", "")) is script.Closed
    assert "kiosk" not in sys.modules


def test_what_a_script_has_stored_is_found_in_the_one_file_of_kinds_that_has_it(folder: Path) -> None:
    (folder / "kiosk.py").write_text(KIOSK.replace("Closed", "KioskClosed"))
    (folder / "stall.py").write_text(KIOSK.replace("Buy", "Haggle"))
    seller = registry.find("./kiosk.py:Seller", folder)
    kiosk = sys.modules["kiosk"]

    assert seller._wires["__main__.Buy"].message is kiosk.Buy
    assert class_named("__main__", "Item") is kiosk.Item
    assert type(Failure.from_wire("__main__.KioskClosed", "", "")) is kiosk.KioskClosed
    assert type(Failure.from_wire("__main__.Overloaded", "", "")) is Refused  # not the namesake of zactor

    registry.find("./stall.py:Seller", folder)

    assert class_named("__main__", "Buy") is kiosk.Buy
    assert class_named("__main__", "Item") is None


def test_the_program_of_a_process_hides_no_class_of_a_script(folder: Path) -> None:
    (folder / "kiosk.py").write_text(KIOSK.replace("Item", "Assignment"))
    registry.find("./kiosk.py:Seller", folder)
    program = run_script(folder / "main.py", "__package__ = 'zactor.live'\nclass Assignment: pass")

    assert class_named("__main__", "Assignment") is sys.modules["kiosk"].Assignment is not program.Assignment


def test_the_folder_of_a_script_belongs_to_the_class_of_that_name() -> None:
    assert is_same_kind("__main__:Seller", "./kiosk.py:Seller")
    assert not is_same_kind("__main__:Seller", "./kiosk.py:BestSeller")
    assert not is_same_kind("./stall.py:Seller", "./kiosk.py:Seller")


@pytest.mark.parametrize(
    ("more", "is_warned"),
    [
        ("CITY = sys.argv[-1]", True),
        ("class Place: city: str = sys.argv[-1]", True),
        ("FLAGS = argparse.ArgumentParser().parse_known_args([])", True),
        ("def main(): return sys.argv[-1]", False),
        ("if __name__ == '__main__': city = sys.argv[-1]", False),
    ],
)
def test_a_script_is_warned_that_its_nodes_lack_its_arguments(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, more: str, is_warned: bool
) -> None:
    file = tmp_path / "booth.py"
    with own_modules(tmp_path):
        run_script(file, f"import argparse, sys, zactor\n{more}\nclass Booth(zactor.Actor): pass\n")
        launch(file)  # nothing starts before `with`

    assert (f"{file}:2: each process runs this line again" in caplog.text) is is_warned


def test_only_the_script_itself_stands_for_its_module(folder: Path) -> None:
    script = run_script(folder / "kiosk.py", KIOSK)
    (folder / "stall.py").write_text(KIOSK)
    registry.find("./stall.py:Seller", folder)

    assert (script_named("kiosk"), script_named("stall"), present_module("__main__")) == (script, None, "__main__")
    assert home_of("Seller.Inner") is home_of("Item[int]") is script
    registry.find("./kiosk.py:Seller", folder)
    assert (present_module("__main__"), present_module("stall")) == ("kiosk", "stall")


def test_a_class_that_two_files_of_kinds_share_is_still_found(folder: Path) -> None:
    (folder / "kiosk.py").write_text(KIOSK)
    (folder / "stall.py").write_text("from kiosk import Item, Seller\nclass Stall(Seller): pass\n")
    for kind in ("./kiosk.py:Seller", "./stall.py:Stall"):
        registry.find(kind, folder)

    assert class_named("__main__", "Item") is sys.modules["kiosk"].Item


def test_a_path_is_renamed_only_at_its_whole_module() -> None:
    paths = ("shop.pay", "shops.pay", "my.shop.pay")

    assert [with_module(path, "shop", "__main__") for path in paths] == ["__main__.pay", *paths[1:]]


def test_a_message_with_a_wire_name_of_its_own_gets_no_name_of_a_script(folder: Path) -> None:
    (folder / "kiosk.py").write_text(KIOSK + "    @on\n    def pinned(self, message: Pinned) -> None: ...\n")

    wires = registry.find("./kiosk.py:Seller", folder)._wires

    assert [wire for wire in wires if wire.startswith("__main__")] == ["__main__.Buy"]


def test_methods_and_wrapped_functions_of_a_script_are_renamed_too(folder: Path) -> None:
    more = "    @staticmethod\n    def a(): ...\n    @classmethod\n    def b(cls): ...\n"
    script = run_script(folder / "kiosk.py", f"{KIOSK}{more}pay = functools.wraps(pay)(lambda: None)\n")

    registry.find("./kiosk.py:Seller", folder)

    functions = (script.Seller.a, script.Seller.b, script.Seller.buy, script.pay, script.pay.__wrapped__)
    assert {each.__module__ for each in functions} == {"kiosk"}


def test_a_module_is_the_script_only_within_a_replay(folder: Path) -> None:
    (folder / "kiosk.py").write_text(KIOSK)
    registry.find("./kiosk.py:Seller", folder)
    kiosk = sys.modules["kiosk"]
    program = sys.modules["__main__"]

    with main_file.as_script(kiosk):
        assert sys.modules["__main__"] is kiosk
        assert (kiosk.Buy.wire, kiosk.__name__, present_module("__main__")) == ("__main__.Buy", "__main__", "__main__")

    assert sys.modules["__main__"] is program
