from __future__ import annotations

import importlib
import importlib.metadata
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import nodes
from zactor import Actor
from zactor.actor import describe
from zactor.errors import UserError
from zactor.topology.plugins import registry

pytestmark = pytest.mark.costly

KIND = """
from zactor.actor import Actor

class {name}(Actor):
    greeting: str = "Hello"
"""

PROJECT = {
    "mill/flour.py": "RYE, OATS = 'rye', 'oats'",
    "mill/north/miller.py": """
from zactor import Actor, Message, on
from ..flour import RYE

class Grind(Message[str]): pass

class Miller(Actor):
    __doc__ = f"{RYE} of the north"
    @on
    def grind(self, message: Grind) -> str: return RYE
""",
    "mill/south/miller.py": """
from zactor import Actor, Message, on
import mill.flour

class Grind(Message[str]): pass

class Miller(Actor):
    __doc__ = "oats of the south"
    @on
    def grind(self, message: Grind) -> str: return mill.flour.OATS
""",
}


class Lent(Actor):
    """In a module that no other process has by this name."""


@pytest.fixture(autouse=True)
def modules_of_this_test_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(sys, "path", list(sys.path))
    before = set(sys.modules)
    yield
    for name, module in list(sys.modules.items()):
        file = getattr(module, "__file__", None)
        if str(file).startswith(str(tmp_path)) or (file is None and name not in before):
            del sys.modules[name]


@pytest.fixture
def shelf(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder of packages below `nodes`, beside those that ship."""
    monkeypatch.setattr(nodes, "__path__", [*nodes.__path__, str(tmp_path)])
    return tmp_path


def put_package(shelf: Path, name: str, text: str) -> None:
    (shelf / name).mkdir()
    (shelf / name / "__init__.py").write_text(text)


def put_entry_point(monkeypatch: pytest.MonkeyPatch, group: str, name: str, value: str) -> None:
    point = importlib.metadata.EntryPoint(name, value, group)

    def entry_points(group: str) -> tuple[importlib.metadata.EntryPoint, ...]:
        return (point,) if group == point.group else ()

    monkeypatch.setattr(registry, "_entry_points", entry_points)
    monkeypatch.setattr(importlib.metadata, "entry_points", entry_points)


# --- packages
def test_a_kind_is_found_in_the_package_before_the_dot(shelf: Path) -> None:
    put_package(shelf, "bakery", KIND.format(name="Oven") + "KINDS = {'bakery.oven': Oven}")

    found = registry.find("bakery.oven", None)

    assert found.__name__ == "Oven"
    assert found.__module__ == "nodes.bakery"
    assert "bakery.oven" in registry.names()


def test_an_installed_package_gives_a_machine_a_name(shelf: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    put_entry_point(monkeypatch, "zactor.machines", "tally.sum", "tally:Tally")

    assert registry.machines()["tally.sum"] == "tally:Tally"


def test_a_misspelt_kind_gets_the_nearest_name(shelf: Path) -> None:
    put_package(shelf, "bakery", KIND.format(name="Oven") + "KINDS = {'bakery.oven': Oven}")

    with pytest.raises(UserError, match=r"^there is no kind 'bakrey\.oven'\. Did you mean 'bakery\.oven'\?$"):
        registry.find("bakrey.oven", None)


def test_a_kind_that_resembles_nothing_gets_the_list(shelf: Path) -> None:
    put_package(shelf, "bakery", KIND.format(name="Oven") + "KINDS = {'bakery.oven': Oven}")

    with pytest.raises(UserError, match=r"there is no kind 'zzz'\. The kinds are: .*bakery\.oven"):
        registry.find("zzz", None)


def test_a_package_that_fails_hides_no_other_and_is_named_when_asked_for(shelf: Path) -> None:
    put_package(shelf, "bakery", KIND.format(name="Oven") + "KINDS = {'bakery.oven': Oven}")
    put_package(shelf, "crash", "import sys\n\nraise RuntimeError('out of flour')\n")

    assert "bakery.oven" in registry.names()
    assert "out of flour" in registry.broken()["crash"]
    with pytest.raises(UserError) as raised:
        registry.find("crash.oven", None)
    assert str(raised.value) == (
        f"nodes.crash cannot be imported: {shelf}/crash/__init__.py:3: RuntimeError: out of flour"
    )


def test_the_list_of_kinds_says_which_packages_are_missing_from_it(shelf: Path) -> None:
    put_package(shelf, "crash", "import no_such_module")

    with pytest.raises(UserError, match=r"Not usable: nodes\.crash cannot be imported: .*no_such_module"):
        registry.find("zzz", None)


@pytest.mark.parametrize("table", ["KINDS = ['bakery.oven']", "KINDS = {'oven': Oven}", "KINDS = {'bakery.oven': 5}"])
def test_a_table_of_kinds_of_another_form_is_refused(shelf: Path, table: str) -> None:
    put_package(shelf, "bakery", KIND.format(name="Oven") + table)

    with pytest.raises(UserError, match=r"KINDS of nodes\.bakery"):
        registry.find("bakery.oven", None)


def test_a_kind_whose_annotations_cannot_be_read_is_refused(shelf: Path) -> None:
    text = "from __future__ import annotations\n" + KIND.format(name="Oven") + "    heat: Kelvin = 5\n"
    put_package(shelf, "bakery", text + "KINDS = {'bakery.oven': Oven}")

    with pytest.raises(UserError, match=r"settings and links of kind 'bakery\.oven'.*NameError.*Kelvin"):
        registry.find("bakery.oven", None)


# --- entry points
def test_another_distribution_brings_kinds_by_an_entry_point(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "pastry_shop.py").write_text(KIND.format(name="Oven") + "KINDS = {'pastry.oven': Oven}")
    monkeypatch.syspath_prepend(tmp_path)
    put_entry_point(monkeypatch, "zactor.nodes", "pastry", "pastry_shop:KINDS")

    assert registry.find("pastry.oven", None).__name__ == "Oven"
    assert "pastry.oven" in registry.names()


def test_an_entry_point_that_leads_nowhere_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    put_entry_point(monkeypatch, "zactor.nodes", "pastry", "no_such_shop:KINDS")

    with pytest.raises(UserError, match="no_such_shop:KINDS cannot be imported: ModuleNotFoundError"):
        registry.find("pastry.oven", None)


def test_two_packages_that_bring_one_kind_are_refused(
    shelf: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    put_package(shelf, "bakery", KIND.format(name="Oven") + "KINDS = {'bakery.oven': Oven}")
    (tmp_path / "rival_shop.py").write_text(KIND.format(name="Oven") + "KINDS = {'bakery.oven': Oven}")
    monkeypatch.syspath_prepend(tmp_path)
    put_entry_point(monkeypatch, "zactor.nodes", "bakery", "rival_shop:KINDS")

    with pytest.raises(UserError, match=r"two packages define the kind 'bakery\.oven'; uninstall rival_shop:KINDS"):
        registry.find("bakery.oven", None)


# --- commands
def test_groups_of_verbs_are_named_without_importing_them(shelf: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    put_package(shelf, "bakery", "COMMANDS = {'bake': 'nodes.bakery.cli:app'}")
    put_entry_point(monkeypatch, "zactor.commands", "fry", "no_such_shop:app")

    commands = registry.commands()

    assert commands["bake"] == "nodes.bakery.cli:app"
    assert commands["fry"] == "no_such_shop:app"


def test_a_shipped_group_of_verbs_wins_over_another_distribution(shelf: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    put_package(shelf, "bakery", "COMMANDS = {'bake': 'nodes.bakery.cli:app'}")
    put_entry_point(monkeypatch, "zactor.commands", "bake", "rival_shop:app")

    assert registry.commands()["bake"] == "nodes.bakery.cli:app"


def test_a_package_that_fails_takes_no_verbs_of_others_with_it(shelf: Path) -> None:
    put_package(shelf, "crash", "COMMANDS = dict(smash='nodes.crash.cli:app')\n1 / 0")
    put_package(shelf, "bakery", "COMMANDS = dict(bake='nodes.bakery.cli:app')")  # computed: it is imported

    commands = registry.commands()

    assert "bake" in commands
    assert "smash" not in commands


# --- files
def test_models_and_invariants_are_announced_as_verbs_are(shelf: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    put_package(shelf, "bakery", "MODELS = {'bakery.shelf': 'nodes.bakery:Shelf'}\nclass Shelf: pass")
    put_entry_point(monkeypatch, "zactor.invariants", "pastry.warm", "pastry_shop:warm")

    assert registry.models()["bakery.shelf"] == "nodes.bakery:Shelf"
    assert registry.invariants()["pastry.warm"] == "pastry_shop:warm"
    assert registry.load("nodes.bakery:Shelf", None).__name__ == "Shelf"


def test_what_cannot_be_loaded_is_named(shelf: Path, tmp_path: Path) -> None:
    put_package(shelf, "bakery", "")
    (tmp_path / "shelf.py").write_text("from typing import Any\ndef warm(actors: Any) -> None: pass\n")

    with pytest.raises(UserError, match=r"nodes.bakery:Shelf cannot be loaded: .*AttributeError"):
        registry.load("nodes.bakery:Shelf", None)
    with pytest.raises(UserError, match=r"there is no 'cold' in .*shelf.py. It has: warm."):
        registry.load("./shelf.py:cold", tmp_path)


def test_a_file_is_taken_relative_to_its_base_and_names_its_module_by_its_stem(tmp_path: Path) -> None:
    (tmp_path / "baker_one.py").write_text(KIND.format(name="Baker"))

    found = registry.find("./baker_one.py:Baker", tmp_path)

    assert (found.__name__, found.__module__) == ("Baker", "baker_one")
    assert sys.modules["baker_one"].__file__ == str(tmp_path / "baker_one.py")


def test_the_same_file_gives_the_same_class(tmp_path: Path) -> None:
    (tmp_path / "sub").mkdir()
    (tmp_path / "baker_two.py").write_text(KIND.format(name="Baker"))

    first = registry.find("./baker_two.py:Baker", tmp_path)

    assert registry.find("../baker_two.py:Baker", tmp_path / "sub") is first


def test_a_file_may_import_its_neighbours_and_be_imported_by_them(tmp_path: Path) -> None:
    (tmp_path / "baker_recipes.py").write_text("LOAF = 'rye'")
    (tmp_path / "baker_three.py").write_text("import baker_recipes\n" + KIND.format(name="Baker"))
    (tmp_path / "baker_four.py").write_text("from baker_three import Baker\n" + KIND.format(name="Cook"))

    registry.find("./baker_four.py:Cook", tmp_path)

    assert sys.modules["baker_three"] is not None
    assert registry.find("./baker_three.py:Baker", tmp_path) is registry.find("./baker_four.py:Baker", tmp_path)


@pytest.mark.parametrize("stem", ["queue", "this", "pytest", "nodes", "sys"])
def test_a_file_that_is_named_like_another_module_must_be_renamed(tmp_path: Path, stem: str) -> None:
    (tmp_path / f"{stem}.py").write_text(KIND.format(name="Baker"))

    with pytest.raises(UserError, match=f"there is already a module '{stem}' .*; rename the file"):
        registry.find(f"./{stem}.py:Baker", tmp_path)


def put_project(folder: Path, *packages: str) -> None:
    """Two files of one name that import others of their project; these folders have an `__init__.py`."""
    for name, text in PROJECT.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    for package in packages:
        (folder / package / "__init__.py").touch()


@pytest.mark.parametrize("packages", [("mill", "mill/north", "mill/south"), ("mill",), ()])
@pytest.mark.parametrize("base", [".", "configs"])
def test_files_of_one_name_live_side_by_side_and_import_others_of_their_project(
    tmp_path: Path, packages: tuple[str, ...], base: str
) -> None:
    put_project(tmp_path, *packages)
    way = "." if base == "." else ".."

    north = registry.find(f"{way}/mill/north/miller.py:Miller", tmp_path / base)
    south = registry.find(f"{way}/mill/south/miller.py:Miller", tmp_path / base)

    assert (north.__doc__, south.__doc__) == ("rye of the north", "oats of the south")
    assert north is importlib.import_module("mill.north.miller").Miller
    assert south is importlib.import_module("mill.south.miller").Miller
    assert [each.wire for each in describe(north).messages.values()] == ["north.Grind"]


def test_a_message_has_the_name_by_which_a_program_of_the_project_imports_it(tmp_path: Path) -> None:
    put_project(tmp_path, "mill", "mill/north", "mill/south")
    code = "from mill.south.miller import Miller, Grind; print(Grind.wire)"

    program = subprocess.run([sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True, check=True)

    found = registry.find("./mill/south/miller.py:Miller", tmp_path)
    assert [each.wire for each in describe(found).messages.values()] == program.stdout.split() == ["south.Grind"]
    assert registry.name_of(found) == f"{tmp_path}/mill/south/miller.py:Miller"


def test_a_file_beside_its_topology_stands_alone_whatever_that_folder_is(tmp_path: Path) -> None:
    (tmp_path / "bakery").mkdir()
    (tmp_path / "bakery" / "__init__.py").write_text("1 / 0  # nobody asks for it")
    (tmp_path / "bakery" / "baker_five.py").write_text(KIND.format(name="Baker"))

    assert registry.find("./baker_five.py:Baker", tmp_path / "bakery").__module__ == "baker_five"


def test_a_file_beside_its_topology_may_belong_to_a_package(tmp_path: Path) -> None:
    put_project(tmp_path, "mill", "mill/north")

    assert registry.find("./miller.py:Miller", tmp_path / "mill" / "north").__module__ == "mill.north.miller"


def test_a_folder_that_is_called_like_a_package_of_others_hides_it_not(tmp_path: Path) -> None:
    """Its files stand alone, and one that cannot is told why."""
    (tmp_path / "json").mkdir()
    (tmp_path / "json" / "__init__.py").touch()
    (tmp_path / "json" / "baker_nine.py").write_text(KIND.format(name="Baker"))
    (tmp_path / "json" / "baker_ten.py").write_text("from .baker_nine import Baker")

    assert registry.find("./json/baker_nine.py:Baker", tmp_path).__module__ == "baker_nine"
    with pytest.raises(UserError, match=r"already a module 'json' \(.*rename the folder 'json'.*baker_ten.py:1: Imp"):
        registry.find("./json/baker_ten.py:Baker", tmp_path)


def test_what_a_package_raises_is_shown_with_its_line(tmp_path: Path) -> None:
    put_project(tmp_path, "mill", "mill/north")
    (tmp_path / "mill" / "__init__.py").write_text("\n1 / 0")

    with pytest.raises(UserError) as raised:
        registry.find("./mill/north/miller.py:Miller", tmp_path)

    assert f"{tmp_path}/mill/__init__.py:2: ZeroDivisionError: division by zero" in str(raised.value)
    (tmp_path / "mill" / "__init__.py").write_text("# mended\n")
    with pytest.raises(UserError, match=r"there is no 'Miler' in .*miller\.py\. Did you mean 'Miller'\?"):
        registry.find("./mill/north/miller.py:Miler", tmp_path)


def test_a_message_is_taken_however_its_file_was_imported(tmp_path: Path) -> None:
    (tmp_path / "bakery").mkdir()
    (tmp_path / "bakery" / "baker_six.py").write_text(PROJECT["mill/south/miller.py"].replace("mill.flour", "math"))

    found = registry.find("./bakery/baker_six.py:Miller", tmp_path)

    assert set(found._wires) == {"baker_six.Grind", "bakery.Grind", "__main__.Grind"}


def test_a_file_whose_stem_is_no_name_must_be_renamed(tmp_path: Path) -> None:
    (tmp_path / "my.baker.py").write_text(KIND.format(name="Baker"))

    with pytest.raises(UserError, match="use a file name with only letters, digits, _ and -"):
        registry.find("./my.baker.py:Baker", tmp_path)


@pytest.mark.parametrize(
    ("text", "place", "reason"),
    [
        ("\n\n1 / 0\n", "baker_six.py:3", "ZeroDivisionError: division by zero"),
        ("def f(:\n", "baker_six.py:1", "SyntaxError: "),
        (
            "\nimport no_such_flour\n",
            "baker_six.py:2",
            "ModuleNotFoundError: No module named 'no_such_flour'",
        ),
        ("raise SystemExit('closed')\n", "baker_six.py:1", "SystemExit: closed"),
        ("import baker_flour\n", "baker_flour.py:1", "ValueError: weevils"),
        (
            "from zactor.actor import Actor, on\nclass Baker(Actor):\n    @on\n    def f(self): ...\n",
            "baker_six.py:2",
            "TypeError: ",
        ),
    ],
)
def test_what_a_file_raises_is_shown_with_its_line(tmp_path: Path, text: str, place: str, reason: str) -> None:
    (tmp_path / "baker_flour.py").write_text("raise ValueError('weevils')")
    (tmp_path / "baker_six.py").write_text(text)

    with pytest.raises(UserError) as raised:
        registry.find("./baker_six.py:Baker", tmp_path)

    assert f"{tmp_path}/{place}: {reason}" in str(raised.value)
    assert "baker_six" not in sys.modules


@pytest.mark.parametrize(
    ("kind", "says"),
    [
        ("./baker_seven.py:Bakr", "Did you mean 'Baker'?"),
        ("./baker_seven.py:Zzzzzz", "It has: Baker."),
        ("./baker_seven.py:flour", "is not a subclass of Actor"),
        ("./baker_seven.py:Actor", "is not a subclass of Actor"),
        ("./baker_seven.py", "expected the form ./greeter.py:Greeter"),
        ("./baker_seven.py:", "expected the form ./greeter.py:Greeter"),
        ("./no_such.py:Baker", "there is no file"),
        (".", "expected the form ./greeter.py:Greeter"),
        ("./\0.py:Baker", "there is no file"),
        ("./" + "x" * 5_000 + ".py:Baker", "there is no file"),
        ("./.py:Baker", "there is no file"),
    ],
)
def test_a_wrong_name_of_a_class_in_a_file_says_what_is_there(tmp_path: Path, kind: str, says: str) -> None:
    (tmp_path / "baker_seven.py").write_text(KIND.format(name="Baker") + "\nflour = 5\n")

    with pytest.raises(UserError) as raised:
        registry.find(kind, tmp_path)

    assert says in str(raised.value)


def test_a_file_without_a_folder_to_start_from_is_refused() -> None:
    with pytest.raises(UserError, match="relative to a topology's folder"):
        registry.find("./baker.py:Baker", None)


# --- classes that a program has
def test_a_class_has_the_name_by_which_other_processes_find_it(tmp_path: Path, shelf: Path) -> None:
    put_package(shelf, "bakery", KIND.format(name="Oven") + "KINDS = {'bakery.oven': Oven}")
    nested = "class Box:\n    class Inner(Actor):\n        pass\n"
    (tmp_path / "lonely.py").write_text(KIND.format(name="Lonely") + nested)
    lonely = registry.find("./lonely.py:Lonely", tmp_path)

    assert registry.name_of(registry.find("bakery.oven", None)) == "bakery.oven"
    assert registry.name_of(lonely) == f"{tmp_path}/lonely.py:Lonely"
    assert registry.name_of(sys.modules["lonely"].Box.Inner) is None
    assert registry.name_of(Lent) == f"{__name__}:Lent"


def test_a_class_that_is_lent_is_found_here_and_nowhere_else() -> None:
    class Local(Actor):
        pass

    name = f"{__name__}:{Local.__qualname__}"
    with pytest.raises(UserError, match=r"'.*' exists only in the program that defined it, .*\./greeter\.py:Gr"):
        registry.find(name, None)

    assert registry.lend(Local) == name
    assert registry.find(name, None) is Local
    del registry._lent[name]


# --- modules
@pytest.fixture
def orders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An installed package `orders`. Returns the folder of a topology, which has the file `beside.py`."""
    put_package(tmp_path, "orders", "")
    (tmp_path / "orders" / "order.py").write_text(KIND.format(name="Order") + "from zactor import Workflow\nLIMIT = 3")
    (tmp_path / "orders" / "broken.py").write_text("\nimport no_such_library")
    (tmp_path / "topology").mkdir()
    (tmp_path / "topology" / "beside.py").write_text(KIND.format(name="Order"))
    monkeypatch.syspath_prepend(tmp_path)
    return tmp_path / "topology"


@pytest.mark.platform
def test_a_kind_is_found_by_its_module(orders: Path) -> None:
    assert registry.find("orders.order:Order", orders) is importlib.import_module("orders.order").Order


@pytest.mark.parametrize(
    ("kind", "said"),
    [
        ("orders.order:Oder", r"no 'Oder' in the module orders\.order\. Did you mean 'Order'\?"),
        ("orders.order:Basket", r"It has: Order\.$"),
        ("orders.oder:Order", r"no module 'orders\.oder'\. Did you mean 'orders\.order'\?"),
        ("oders.order:Order", r"no module 'oders'\. Did you mean 'orders\.order'\?"),
        ("orders.xyz:Order", r"orders has: broken, order\."),
        ("xqzzy.order:Order", r"no module 'xqzzy': install its package for .*, or name a file"),
        ("beside:Order", r"for the file beside the topology write \./beside\.py:Order"),
        ("./besides.py:Order", r"no file .*besides\.py'\. Did you mean 'beside\.py'\?"),
        ("orders.broken:Order", r"broken\.py:2: ModuleNotFoundError: No module named 'no_such_library'"),
        ("orders.order:LIMIT", "is not a subclass of Actor"),
        ("orders.order.Order", r"with a colon: orders\.order:Order"),
        *(
            (kind, "is not a valid reference to a class; expected the form")
            for kind in ("orders:", ":Order", "a b:C", "orders..x:C", "a:b:C")
        ),
    ],
)
@pytest.mark.platform
def test_a_wrong_module_or_class_is_named_with_the_nearest_one(orders: Path, kind: str, said: str) -> None:
    with pytest.raises(UserError, match=said):
        registry.find(kind, orders)
