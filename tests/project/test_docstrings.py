"""Docstrings name their subject first, so that somebody who is new to zactor understands them at once."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]

RIDDLE = re.compile(r"\W*(What|Who|Of|That|It|There|Those|Whoever)\b")
"""How a docstring begins that speaks of a thing before it names it, such as "Of one peer."."""

RIDDLES_SHARE_MAX = 0.02
"""Some such beginnings are plain: "What the user typed.", for one."""


def docstrings(source: str) -> Iterator[tuple[int, str]]:
    """Yield each docstring with its line: of modules, classes, functions, and those below attributes."""
    for node in ast.walk(ast.parse(source)):
        body = getattr(node, "body", None)
        for each in body if isinstance(body, list) else []:
            match each:
                case ast.Expr(value=ast.Constant(value=str(text))):
                    yield each.lineno, text


def test_docstrings_of_every_place_are_found() -> None:
    source = (
        '"""module"""\nLIMIT = 1\n"""attribute"""\nclass A:\n    """class"""\n    def f(self):\n        """method"""\n'
    )

    assert sorted(docstrings(source)) == [(1, "module"), (3, "attribute"), (5, "class"), (7, "method")]


def test_docstrings_begin_with_the_name_of_the_thing() -> None:
    count = 0
    riddles = []
    for path in sorted([*ROOT.glob("zactor/**/*.py"), *ROOT.glob("nodes/**/*.py")]):
        for line, text in docstrings(path.read_text()):
            count += 1
            if RIDDLE.match(text):
                riddles.append(f"{path.relative_to(ROOT)}:{line}: {text.splitlines()[0]}")

    assert len(riddles) <= RIDDLES_SHARE_MAX * count, "\n".join(["say first what these are:", *riddles])
