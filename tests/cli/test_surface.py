"""Every command and flag with its help line, in one file: a change of the command line is seen as a diff."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import typer

from tests.docs.generated import COMMANDS, commands
from zactor.cli.main import app, stand_ins

pytestmark = pytest.mark.costly

SURFACE = Path(__file__).parent / "surface.txt"


@pytest.mark.platform
def test_every_verb_and_flag_is_in_the_surface(golden: Callable[[Path, str], None]) -> None:
    root = typer.main.get_command(app)

    golden(SURFACE, "\n".join(surface(root, "zactor")) + "\n")


@pytest.mark.platform
def test_the_page_of_all_verbs_says_what_they_say(golden: Callable[[Path, str], None]) -> None:
    golden(COMMANDS, commands())


def test_each_argument_and_flag_has_a_help_text() -> None:
    assert [row for row in commands().splitlines() if "` | . " in row] == []


def test_the_list_of_verbs_says_what_the_verbs_say() -> None:
    """It reads their texts where they are written, without importing them."""
    root: Any = typer.main.get_command(app)
    context = typer.Context(root)

    found = stand_ins()

    assert list(found) == root.list_commands(context)
    for name, each in found.items():
        assert each.get_short_help_str(500) == root.get_command(context, name).get_short_help_str(500)
    assert list(found)[:2] == ["new", "help"]


def run_and_list_modules(words: list[str], folder: Path) -> tuple[str, set[str]]:
    """What a command line prints, and the modules that it loads. Packages in `folder` count as installed."""
    code = f"import sys; from zactor.cli.main import run; run({words}); print(*sys.modules)"
    environment = os.environ | {"PYTHONPATH": str(folder)}
    done = subprocess.run([sys.executable, "-P", "-c", code], capture_output=True, text=True, env=environment)
    assert (done.returncode, done.stderr) == (0, "")
    printed, _, modules = done.stdout.rstrip().rpartition("\n")
    return printed, set(modules.split())


def test_help_lists_the_commands_of_plugins_and_imports_no_kind(tmp_path: Path) -> None:
    sources = {
        "bake": "app = typer.Typer(help='Bake bread.')",
        "knead": "app = typer.Typer()\n@app.callback()\ndef all():\n    'Knead dough.'",
        "slice": "app = typer.Typer()\n@app.command()\ndef one():\n    'Slice a loaf.'",
        "burn": "app = (",
    }
    (tmp_path / "bakery").mkdir()
    (tmp_path / "bakery" / "__init__.py").write_text("raise SystemExit('it was imported')")
    for name, source in sources.items():
        (tmp_path / "bakery" / f"{name}.py").write_text(source)
    (tmp_path / "bakery-1.dist-info").mkdir()
    (tmp_path / "bakery-1.dist-info" / "METADATA").write_text("Name: bakery\nVersion: 1\n")
    entries = "".join(f"{name} = bakery.{name}:app\n" for name in sources)
    (tmp_path / "bakery-1.dist-info" / "entry_points.txt").write_text(f"[zactor.commands]\n{entries}")

    printed, modules = run_and_list_modules(["--help"], tmp_path)

    lines = {" ".join(line.split()) for line in printed.splitlines()}
    assert {"bake Bake bread.", "knead Knead dough.", "slice Slice a loaf.", "burn Commands of bakery.burn."} <= lines
    assert modules & {"zmq", "structlog", "rich", "ruamel.yaml", "msgspec", "asyncio", "zactor.actor"} == set()
    assert [name for name in modules if name.startswith(("nodes.", "bakery"))] == []


def test_the_command_of_one_system_imports_no_other(tmp_path: Path) -> None:
    _, modules = run_and_list_modules(["raft", "--help"], tmp_path)

    assert {name.split(".")[1] for name in modules if name.startswith("nodes.")} == {"raft"}


def surface(command: Any, path: str) -> Iterator[str]:
    """The lines of a command and of those below it."""
    arguments = [each for each in command.params if each.param_type_name == "argument"]
    yield " ".join([path, *(shown(each) for each in arguments)])
    yield f"    {(command.help or '').partition(chr(10))[0]}"
    for each in command.params:
        yield f"  {shown(each)}" if each in arguments else f"  {', '.join(each.opts)} {shown(each)}".rstrip()
        yield f"    {each.help or ''}{facts(each)}".rstrip()
    yield ""
    if hasattr(command, "list_commands"):
        context = typer.Context(command)
        for name in command.list_commands(context):
            yield from surface(command.get_command(context, name), f"{path} {name}")


def shown(parameter: Any) -> str:
    """How its value is called; nothing for a switch."""
    if getattr(parameter, "is_flag", False):
        return ""
    name = parameter.metavar or parameter.name.upper()
    return name if parameter.required or parameter.param_type_name == "option" else f"[{name}]"


def facts(parameter: Any) -> str:
    """Its default and its environment variable, if it has them."""
    said = ""
    if parameter.default not in (None, False) and not parameter.required:
        said += f" [default: {parameter.default}]"
    if parameter.envvar:
        said += f" [{parameter.envvar}]"
    return said


@pytest.mark.parametrize("command", ["ps", "ask", "kv"])
def test_a_frequent_command_imports_no_library_that_it_may_not_need(tmp_path: Path, command: str) -> None:
    _, modules = run_and_list_modules([command, "--help"], tmp_path)

    assert not modules & {"zmq", "ruamel.yaml", "importlib.metadata", "structlog", "zactor.live.state.disk"}
