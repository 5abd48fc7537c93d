"""Only the two packages `introspection` read bytecode or walk the heap."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
ROOMS = (ROOT / "zactor/system/introspection", ROOT / "zactor/stateful/introspection")
GUESSING = re.compile(r"import (dis|opcode)\b|from (dis|opcode|gc) import|co_code\b|get_(objects|refer\w+)\b")


def test_nothing_else_reads_bytecode_or_walks_the_heap():
    files = [*ROOT.glob("zactor/**/*.py"), *ROOT.glob("nodes/**/*.py")]

    folders = {file.parent for file in files if GUESSING.search(file.read_text())}

    assert folders == {room for room in ROOMS if room.exists()}


@pytest.mark.parametrize("room", [room for room in ROOMS if room.exists()], ids=lambda room: room.parent.name)
def test_the_readme_has_a_question_for_each_module(room):
    listed = set(re.findall(r"\? \| `(\w+)\.", (room / "README.md").read_text()))

    assert listed == {file.stem for file in room.glob("*.py")} - {"__init__"}
