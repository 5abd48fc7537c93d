"""Imports of users' files that would mean something else beside the files of another folder."""

from pathlib import Path

import pytest

from tests.support.scripts import own_modules
from zactor.errors import UserError
from zactor.topology import read
from zactor.topology.plugins import clashes

RATES = {"north/rates.py": "A = 1", "south/rates.py": "A = 2"}


def found_in(project: Path, files: dict[str, str], *, is_shared: bool = True) -> str:
    """Return what is wrong with the imports of `south/b.py`, in a process with `north/a.py` or alone."""
    for name, source in ({"north/a.py": ""} | files).items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(source)
    north, south = clashes.files_of(["./north/a.py:A", 3, "./south/b.py:B"], project)
    both = clashes.folders_of([north, south])
    folders = both if is_shared else south.folders
    found = clashes.clash(south, folders) or clashes.borrowed(south, folders, both)
    return found.replace(f"{project}/", "")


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
            "would get north/lib/__init__.py in the place of south/lib/__init__.py",
        ),
        ({"north/at.py": "A = 1", "south/at.py": "A = 1", "south/b.py": "import at"}, "imports at"),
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


def test_a_shared_process_is_refused_even_if_the_two_modules_look_alike(tmp_path: Path) -> None:
    actor = "from zactor import Actor\nclass Kind(Actor): ..."
    found_in(tmp_path, RATES | {"north/a.py": actor, "south/b.py": f"import rates\n{actor}", "south/rates.py": "A = 1"})
    nodes = "{a: {kind: ./north/a.py:Kind}, b: {kind: ./south/b.py:Kind}}"
    text = f"name: t\nnodes: {nodes}\nprocesses: {{both: {{nodes: [a, b]}}}}"

    with own_modules(tmp_path), pytest.raises(UserError, match="imports rates, and would get"):
        read.read(text, tmp_path / "t.yaml")
