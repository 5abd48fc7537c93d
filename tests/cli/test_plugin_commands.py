"""The command of a plugin runs and ends as it would under typer."""

from __future__ import annotations

import gzip

import pytest

from tests.cli.terminal import Terminal

pytestmark = pytest.mark.costly

PLUGIN = """
import ast, gzip, typer
from zactor.cli import print_json
app = typer.Typer()
early = open("early.txt", "w")
held = []

@app.command()
def give(value: str):
    return ast.literal_eval(value)

@app.command()
def leave():
    raise typer.Exit(True)

@app.command()
def write():
    held.append(gzip.open("late.gz", "wt"))
    held.append(open("late.txt", "w"))
    for file in (early, *held):
        file.write("tea")

@app.command()
def paint():
    typer.secho("red", fg="red")
    print_json("\\x9b end")
"""


@pytest.fixture
def place(alone):
    (alone.folder / "stock.py").write_text(PLUGIN)
    metadata = alone.folder / "stock-1.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text("Name: stock\nVersion: 1\n")
    (metadata / "entry_points.txt").write_text("[zactor.commands]\nstock = stock:app\n")
    alone.environment["PYTHONPATH"] = str(alone.folder)
    return alone


@pytest.mark.parametrize(("words", "code"), [("give True", 0), ("give [7]", 0), ("give 7", 7), ("leave", 1)])
def test_only_a_number_or_an_exit_sets_the_exit_code(place, words, code):
    assert place.shell(f"zactor stock {words}") == (code, "", "")


def test_files_that_are_still_open_get_their_text(place):
    assert place.shell("zactor stock write").code == 0

    assert (place.folder / "early.txt").read_text() == (place.folder / "late.txt").read_text() == "tea"
    assert gzip.decompress((place.folder / "late.gz").read_bytes()) == b"tea"


def test_a_plugin_keeps_its_colours(place):
    terminal = Terminal(place, "zactor stock paint")
    try:
        assert terminal.until(lambda shown: 'end"' in shown).startswith('\x1b[31mred\x1b[0m\r\n"\\u009b end"')
    finally:
        terminal.close()
