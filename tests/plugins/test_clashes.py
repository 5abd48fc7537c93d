"""Imports of users' files that would mean something else beside the files of another folder."""

import cProfile
import pstats
from pathlib import Path

import pytest

from tests.support.scripts import own_modules
from zactor.errors import UserError
from zactor.plugins import clashes
from zactor.topology import read

RATES = {"north/rates.py": "A = 1", "south/rates.py": "A = 2"}


def found_in(project: Path, files: dict[str, str], *, is_shared: bool = True) -> str:
    """Return what is wrong with the imports of `south/b.py`, in a process with `north/a.py` or alone."""
    for name, source in ({"north/a.py": ""} | files).items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(source)
    north, south = clashes.files_of(["./north/a.py:A", 3, "./south/b.py:B"], project)
    both = clashes.folders_of([north, south])
    folders = both if is_shared else south.folders
    clash = clashes.clash(south, folders)
    found = clash.text if clash else clashes.borrowed(south, folders, both)
    return found.replace(f"{project}/", "")


def harms(project: Path, north_rates: str, south_rates: str, use: str = "from rates import gross") -> bool:
    """Return whether `south/b.py`, with the source `use`, is harmed by getting the `rates` of the north."""
    found_in(project, {"north/rates.py": north_rates, "south/rates.py": south_rates, "south/b.py": use})
    north, south = clashes.files_of(["./north/a.py:A", "./south/b.py:B"], project)
    return clashes.clash(south, clashes.folders_of([north, south])).is_harmful


@pytest.mark.parametrize(
    ("files", "said"),
    [
        (RATES | {"south/b.py": "from rates import A"}, "south/b.py:1 imports rates, and would get north/rates.py"),
        (RATES | {"south/b.py": "if TYPE_CHECKING: pass\nelse:\n import rates"}, "south/b.py:3 imports rates"),
        (RATES | {"south/b.py": "try:\n import fast\nexcept ImportError:\n import rates"}, "b.py:4 imports rates"),
        (RATES | {"south/b.py": "importlib.import_module('rates')"}, "would get north/rates.py"),
        (RATES | {"south/b.py": "import tax", "south/tax.py": "\nimport rates"}, "south/tax.py:2 imports rates"),
        ({"rates.py": "", "south/rates.py": "A = 2", "south/b.py": "import rates"}, "would get rates.py"),
        ({"rates.py": "", "north/rates.py": "A = 1", "south/b.py": "import rates"}, "in the place of rates.py"),
        ({"north/lib/x.py": "1", "south/lib/x.py": "2", "south/b.py": "from lib import x"}, "imports lib.x"),
        (
            {"north/lib/__init__.py": "", "south/lib/__init__.py": "", "south/lib/x.py": ""}
            | {"south/b.py": "import lib.x"},
            "would get north/lib/__init__.py in the place of south/lib/x.py",
        ),
        ({"north/at.py": "__file__", "south/at.py": "__file__", "south/b.py": "import at"}, "imports at"),
    ],
)
def test_an_import_that_would_get_the_module_of_another_folder_is_found(
    tmp_path: Path, files: dict[str, str], said: str
) -> None:
    assert said in found_in(tmp_path, files)
    assert not found_in(tmp_path, files, is_shared=False)


@pytest.mark.parametrize(
    "files",
    [
        RATES | {"south/b.py": ""},
        RATES | {"south/b.py": "from . import rates"},
        RATES | {"south/b.py": "import south.rates"},
        RATES | {"south/b.py": "if TYPE_CHECKING:\n import rates"},
        RATES | {"south/b.py": 'if __name__ == "__main__":\n import rates'},
        RATES | {"south/b.py": "try:\n from . import rates\nexcept ImportError:\n import rates"},
        {"north/rates.py": "A = 1", "south/rates.py": "A = 1", "south/b.py": "import rates"},
        {"north/lib/x.py": "1", "south/lib/y.py": "2", "south/b.py": "from lib import y"},
        {"north/json.py": "1", "south/json.py": "2", "south/b.py": "import json"},
        {"north/msgspec.py": "1", "south/msgspec.py": "2", "south/b.py": "import msgspec"},
        {"north/rates.py": "", "south/b.py": "import rates"},
    ],
)
def test_names_that_are_alike_and_do_no_harm_are_allowed(tmp_path: Path, files: dict[str, str]) -> None:
    assert not found_in(tmp_path, files)


@pytest.mark.parametrize(
    ("source", "said"),
    [
        ("import rates", "south/b.py:1 imports rates, and its process does not find north/rates.py"),
        ("try:\n import rates\nexcept ImportError: pass", ""),
        ("import sys\nsys.path.append('north')\nimport rates", ""),
    ],
)
def test_a_module_that_only_another_process_has_is_missed(tmp_path: Path, source: str, said: str) -> None:
    assert found_in(tmp_path, {"north/rates.py": "", "south/b.py": source}, is_shared=False) == said


@pytest.mark.parametrize(
    ("south", "use", "is_refused"),
    [
        ("A = 2", "from rates import A", True),
        ("A = 2", "import rates; rates.A", True),
        ("A = 1\ndef half(x): ...", "import rates; USE = lambda: rates.half(2)", True),
        ("A = 1  # as in the north", "from rates import A", False),
        ("A = 1\ndef half(x): ...", "from rates import A", False),
    ],
)
def test_a_shared_process_is_refused_only_if_a_file_uses_a_difference(
    tmp_path: Path, south: str, use: str, is_refused: bool
) -> None:
    actor = "from zactor import Actor\nclass Kind(Actor): ..."
    found_in(tmp_path, RATES | {"north/a.py": actor, "south/b.py": f"{use}\n{actor}", "south/rates.py": south})
    nodes = "{a: {kind: ./north/a.py:Kind}, b: {kind: ./south/b.py:Kind}}"
    text = f"name: t\nnodes: {nodes}\nprocesses: {{both: {{nodes: [a, b]}}}}"

    with own_modules(tmp_path):
        if is_refused:
            with pytest.raises(UserError, match="imports rates, and would get"):
                read.read(text, tmp_path / "t.yaml")
        else:
            (notice,) = read.read(text, tmp_path / "t.yaml").notices
            assert "imports rates, and would get" in notice


@pytest.mark.parametrize(
    ("module", "is_harmful"),
    [
        ("VAT = {}\ndef gross(n): return n + VAT", True),
        ("VAT = {}\ndef tax(): return VAT\ndef gross(n): return n + tax()", True),
        ("from land{} import VAT\ndef gross(n): return n + VAT", True),
        ("from land{} import *\ndef gross(n): return n + VAT", True),
        ("from land{} import total as gross", True),
        ("VAT = []\nVAT.append({})\ndef gross(n): return n + VAT[0]", True),
        ("VAT = []\n@VAT.append\ndef tax(): return {}\ndef gross(n): return n + VAT[0]()", True),
        ("if True:\n def gross(n): return n + {}", True),
        ("def init():\n global VAT\n VAT = {}\ninit()\ndef gross(n): return n + VAT", True),
        ("VAT = []\ndef fill(): VAT.append({})\nDONE = fill()\ndef gross(n): return n + VAT[0]", True),
        ("VAT = []\ndef add(f): VAT.append(f)\n@add\ndef tax(): return {}\ndef gross(n): return VAT[0]()", True),
        ("VAT = [0]\nSAME = VAT\nSAME[0] = {}\ndef gross(n): return n + VAT[0]", True),
        ("class Tax: ...\nclass Vat(Tax): rate = {}\ndef gross(n): return Tax.__subclasses__()[0].rate", True),
        ("from shop import VAT\n@VAT.append\ndef tax(): return {}\ndef gross(n): return VAT[0]()", True),
        ("def __getattr__(name): return {}", True),
        ("VAT = []\ndef open(n): VAT.append(n)\nDONE = open({})\ndef gross(n): return n + VAT[0]", True),
        ("if __name__ == '__main__': VAT = 0\nelse: VAT = {}\ndef gross(n): return n + VAT", True),
        ("def gross(n): return n\nif __name__ == '__main__': print(gross({}))", False),
        ("from dataclasses import dataclass\n@dataclass\nclass gross: n = 1\n@dataclass\nclass Net: n = {}", False),
        ("from decimal import Decimal\nVAT = Decimal({})\ndef gross(n): return Decimal(n)", False),
        ("ONE = 1\nVAT: int = ONE * {}\ndef gross(n): return int(n) + ONE", False),
        ("VAT = {}\ndef net(n): return n - VAT\ndef gross(n): return n", False),
    ],
)
def test_a_difference_counts_also_if_it_is_used_through_other_names(tmp_path: Path, module: str, is_harmful) -> None:
    assert harms(tmp_path, module.format(7), module.format(19)) == is_harmful


@pytest.mark.parametrize(
    ("first", "second", "is_harmful"),
    [
        ("A = 1", "B = 2", False),
        ("A = numpy.ones(1)", "B = pandas.Series()", False),
        ("A = 1", "A = 2", True),
        ("A = B", "B = 2", True),
        ("def A(n=B): return n", "B = 2", True),
        ("A = B", "def init():\n global B\n B = 2\ninit()", True),
    ],
)
def test_only_the_order_of_dependent_statements_counts(tmp_path: Path, first: str, second: str, is_harmful) -> None:
    gross = "def gross(): return A + B"

    assert harms(tmp_path, f"B = 0\n{first}\n{second}\n{gross}", f"B = 0\n{gross}\n{second}\n{first}") == is_harmful


def test_an_expression_that_is_too_deep_to_compare_counts_as_a_difference(tmp_path: Path) -> None:
    module = f"gross = {'1 + ' * 900}"

    assert harms(tmp_path, f"{module}7", f"{module}19")


@pytest.mark.parametrize(
    "line", ["gross.add(a{0})", "@gross.route\ndef a{0}(): ...", "def a{0}(): return a{1}()\nb{0} = a{0}()"]
)
def test_four_times_the_statements_and_imports_take_about_four_times_the_calls(tmp_path: Path, line: str) -> None:
    def calls(count: int) -> int:
        module = "\n".join(line.format(each, each + 1) for each in range(count))
        use = f"from rates import gross, {', '.join(f'a{each}' for each in range(count))}"
        with cProfile.Profile() as profile:
            assert not harms(tmp_path, f"{module}\nVAT = 7", f"{module}\nVAT = 19", use)
        return pstats.Stats(profile).total_calls

    assert calls(80) < 5 * calls(20)
