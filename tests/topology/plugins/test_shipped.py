"""The name `nodes` is shared with other packages and with folders of users."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.extra

MINE = "from zactor import Actor\nfrom .words import WORD\nprint('loaded')\nclass Mine(Actor): pass\n"
LOOSE = {"nodes/mine.py": MINE, "nodes/words.py": "WORD = 5", "nodes/no_kind/__init__.py": "raise SystemExit(9)"}
PACKAGE = LOOSE | {"nodes/__init__.py": "from .mine import WORD"}

OTHERS = {
    "module": ({"nodes.py": "print('loaded')\nWORD = 5"}, "from nodes import WORD"),
    "folder": (LOOSE, "from nodes.mine import WORD"),
    "package": (PACKAGE, "from nodes import WORD"),
    "module of a package": (PACKAGE, "from nodes.mine import WORD"),
}
OURS = (
    "from zactor.topology.plugins import registry; from nodes.hello.messages import Greet; assert not registry.broken()"
)


def printed(folder: Path, files: dict[str, str], *lines: str) -> list[str]:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    done = subprocess.run([sys.executable, "-P", "-c", "\n".join(lines)], cwd=folder, capture_output=True, text=True)
    assert done.stderr == ""
    return done.stdout.split()


@pytest.mark.parametrize("other", OTHERS)
@pytest.mark.parametrize("place", [0, 99], ids=["before", "behind"])
@pytest.mark.parametrize("step", [1, -1], ids=["ours first", "theirs first"])
def test_both_are_imported_and_each_module_once(other: str, place: int, step: int, tmp_path: Path) -> None:
    files, theirs = OTHERS[other]
    path = f"import sys; sys.path.insert({place}, {str(tmp_path)!r})"
    show = "print(WORD, Greet.wire, 'raft.peer' in registry.names())"

    assert printed(tmp_path, files, path, *[OURS, theirs][::step], show) == ["loaded", "5", "hello.Greet", "True"]


@pytest.mark.parametrize("files", [LOOSE, PACKAGE], ids=["folder", "package"])
def test_a_kind_in_a_folder_called_nodes_is_the_class_that_programs_import(
    files: dict[str, str], tmp_path: Path
) -> None:
    find = "import pathlib; kind = registry.find('./nodes/mine.py:Mine', pathlib.Path.cwd())"

    assert printed(tmp_path, files, OURS, find, "from nodes.mine import Mine; print(kind is Mine)") == [
        "loaded",
        "True",
    ]


def test_the_other_package_does_not_run_unless_it_is_used(tmp_path: Path) -> None:
    path = "import sys; sys.path.append('.')"

    assert printed(tmp_path, {"nodes.py": "print('loaded')"}, path, "from nodes import kv", OURS) == []


def test_a_file_that_can_stand_alone_names_its_messages(tmp_path: Path) -> None:
    text = "from zactor import Actor, Message\nclass Mine(Actor): pass\nclass Ping(Message[None]): pass"
    files = {"nodes/__init__.py": "", "nodes/mine.py": text}
    find = "import pathlib; registry.find('./nodes/mine.py:Mine', pathlib.Path.cwd())"

    assert printed(tmp_path, files, OURS, find, "from nodes.mine import Ping; print(Ping.wire)") == ["mine.Ping"]


def test_three_of_that_name_work_in_one_program(tmp_path: Path) -> None:
    files = PACKAGE | {"site/nodes.py": "THEIRS = 7"}
    find = "import sys, pathlib; sys.path.append('site'); registry.find('./nodes/mine.py:Mine', pathlib.Path.cwd())"
    show = "from nodes import THEIRS, WORD; print(THEIRS, WORD)"

    assert printed(tmp_path, files, OURS, find, show) == ["loaded", "7", "5"]
