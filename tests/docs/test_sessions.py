"""Sessions of the pages: their files are written, their commands run word for word, and say what the page shows."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from tests.cli.transcript import TIMEOUT_S, Place, forking, masked
from tests.docs.pages import LADDER, PAGES, ROOT, Example, examples, page_of
from tests.docs.reader import edit
from tests.support.groups import installed_group

pytestmark = pytest.mark.live

README = ROOT / "README.md"
SESSIONS = [page for page in (README, *PAGES) if any(each.language == "console" for each in examples(page))]
SESSIONS.remove(page_of("tutorial"))  # it begins without a checkout: see test_tutorial.py
SESSIONS.remove(page_of("protocol-tutorial"))  # see test_protocol_tutorial.py
SESSIONS.remove(page_of("plugins"))  # see test_plugins.py
SESSIONS.remove(page_of("simulating-libraries"))  # it has a test of its own
SESSIONS.remove(page_of("asyncio"))  # it has a test of its own
SESSIONS = [page for page in SESSIONS if page not in LADDER]  # see test_ladder.py

ELSEWHERE = "/home/you/zactor"

INSTALL = "pip install -e ."
"""The command of a page for which `installed` stands in: the environment of these tests belongs to all of them."""

VARYING = {
    "bin/zactor ask alice Propose value=milk": "tea|coffee",
    "bin/zactor ask till/0 Pay cents=250": r"\d{19}",
}
"""The commands whose answer differs from run to run, each with a pattern for all of its right answers."""

CELL = """\
import ast, asyncio, inspect, sys
code = compile(open(sys.argv[1]).read(), sys.argv[1], "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
result = eval(code, {"__name__": "__main__"})
if inspect.iscoroutine(result):
    asyncio.run(result)
"""
"""Runs a file as a notebook runs a cell: an example in Python that has neither a name nor a test is one."""


@pytest.fixture
def checkout() -> Iterator[Place]:
    """A folder with what commands use of a checkout, where nothing runs yet."""
    place = Place()
    shutil.rmtree(place.folder)
    shutil.copytree(ROOT / "configs", place.folder / "configs", ignore=shutil.ignore_patterns(".zactor"))
    for name in ("README.md", "LICENSE"):
        shutil.copy(ROOT / name, place.folder / name)
    (place.folder / "bin").symlink_to(place.base / "bin")
    (place.folder / ".venv").symlink_to(sys.prefix)
    place.environment["ZACTOR_COMMAND"] = "bin/zactor"
    place.environment.pop(
        "PYTHONUNBUFFERED", None
    )  # a script's output then follows that of its actors, and never races
    yield place
    place.close()


@pytest.mark.parametrize(
    "page", [pytest.param(page, marks=[] if page == README else pytest.mark.extra, id=page.stem) for page in SESSIONS]
)
def test_every_file_and_command_of_a_page_does_what_it_says(page: Path, checkout: Place) -> None:
    follow(examples(page), checkout)


@pytest.mark.extra
@pytest.mark.parametrize("system", ["balancer", "files", "hello", "kv", "ntp", "paxos", "ptp", "pubsub", "raft"])
def test_the_readme_of_a_system_does_what_it_says(system: str, checkout: Place) -> None:
    """The lines for pandas need more packages, and run in tests/clients/test_notebook.py."""
    blocks = [each for each in examples(ROOT / "nodes" / system / "README.md") if "import pandas\n" not in each.text]

    assert any(each.language == "console" for each in blocks)
    follow(blocks, checkout)


@pytest.mark.extra
def test_the_guide_on_libraries_finds_the_faulty_line_of_pysyncobj(checkout: Place) -> None:
    """The simulator would report a socket of the library as an escape, and not the violation of the page."""
    page = page_of("simulating-libraries")
    packages = shutil.copytree(installed_group("pysyncobj"), checkout.base / "site-packages")
    checkout.environment["PYTHONPATH"] = str(packages)

    follow(examples(page), checkout)

    source = packages / "pysyncobj/syncobj.py"
    lines = source.read_text().splitlines()
    assert f"line 1032 of `syncobj.py`:\n\n```text\n{lines[1031].strip()}\n" in page.read_text()
    lines[1031] = lines[1031].replace("if ", "if 'prevLogIdx' in message and ")
    source.write_text("\n".join(lines))
    assert "no longer happens" in checkout.shell("bin/zactor sim .zactor/syncing/sim/seed-7.json --record off").err


@pytest.mark.extra
def test_the_guide_on_asyncio_finds_the_faulty_lines_of_kademlia(checkout: Place) -> None:
    """tests/sim/asyncio_actor/test_libraries.py tries the repair."""
    packages = shutil.copytree(installed_group("kademlia"), checkout.base / "site-packages")
    checkout.environment["PYTHONPATH"] = str(packages)

    follow(examples(page_of("asyncio")), checkout)


def follow(blocks: Iterable[Example], checkout: Place) -> None:
    """Write the files of these examples, and run their commands and cells."""
    for example in blocks:
        if example.language == "console":
            for command, expected in steps(example.text):
                if command == INSTALL:
                    install(checkout)
                elif command in VARYING:
                    for lines in (expected, said(command, checkout)):
                        assert re.fullmatch(VARYING[command], "\n".join(lines)), command
                elif not command.startswith("pytest "):  # see tests/testing/test_page.py
                    assert said(command, checkout) == plain(expected, checkout), command
        elif example.name:
            edit(example, checkout.folder)
        elif example.language == "python" and not example.is_test:
            (checkout.folder / "cell.py").write_text(example.text)
            (checkout.folder / "notebook.py").write_text(CELL)
            ran = checkout.shell(".venv/bin/python notebook.py cell.py")
            assert (ran.code, ran.err) == (0, ""), example.text


def said(command: str, place: Place) -> list[str]:
    """What a command writes."""
    process = place.start(forking(f"{{ {command}; }}"), stderr=subprocess.STDOUT)
    lines = process.communicate(timeout=TIMEOUT_S)[0].decode().splitlines()
    # A forked command cannot start Python again with the hash seed of a recording, and says so.
    return plain([line for line in lines if "which had PYTHONHASHSEED=" not in line], place)


def install(place: Place) -> None:
    """Let processes find the project in this folder as if it was installed."""
    project = tomllib.loads((place.folder / "pyproject.toml").read_text())["project"]
    folder = place.folder / f"{project['name']}-{project['version']}.dist-info"
    folder.mkdir()
    (folder / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {project['name']}\nVersion: {project['version']}\n")
    groups = project.get("entry-points", {}).items()
    lines = [
        f"[{group}]\n" + "".join(f"{name} = {value}\n" for name, value in table.items()) for group, table in groups
    ]
    (folder / "entry_points.txt").write_text("".join(lines))
    source = place.folder / "src"
    place.environment["PYTHONPATH"] = str(source if source.exists() else place.folder)


def steps(block: str) -> Iterator[tuple[str, list[str]]]:
    """The commands of a console block, each with the lines that it writes."""
    for part in block.removeprefix("$ ").split("\n$ "):
        command, *lines = part.rstrip("\n").split("\n")
        yield command, lines


def plain(lines: list[str], place: Place) -> list[str]:
    """Lines without what differs from run to run, and words one space apart."""
    here = [line.replace(str(place.folder.resolve()), ELSEWHERE) for line in lines]
    here = [re.sub(r"(at |\d  )greeter/1", r"\1greeter/0", line) for line in here]  # the balancer picks either worker
    return [" ".join(line.split()) for line in masked("\n".join(here)).split("\n")]
