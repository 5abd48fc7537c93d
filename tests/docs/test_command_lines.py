"""Each `zactor ...` line in a block of any page is one that the command line accepts, also if it needs a cluster."""

from __future__ import annotations

import itertools
import re
import shlex
from collections.abc import Iterator

import pytest
import typer

from tests.docs.pages import PAGES, ROOT, examples
from zactor.cli.main import app
from zactor.cli.parsing.typer_internals import command_of, parse_words

pytestmark = [pytest.mark.costly, pytest.mark.platform]

_LINE = re.compile(r"^(?:\w?\$ )?(?:bin/)?zactor (.+)", re.MULTILINE)

OF_PLUGINS = ("plugins", "extending")
"""The pages that add commands. Their own tests type each line."""


def command_lines() -> Iterator[str]:
    """Return what follows `zactor` in each line that begins with it."""
    pages = [ROOT / "README.md", *PAGES, *ROOT.glob("nodes/*/*.md"), *ROOT.glob("configs/**/*.md")]
    for page in (each for each in pages if each.stem not in ("commands", *OF_PLUGINS)):
        for example in examples(page):
            is_session = re.match(r"\w?\$ ", example.text)
            yield from (found[1] for found in _LINE.finditer(example.text) if not is_session or "$ " in found[0][:3])


def objection(line: str) -> str:
    """Return why the parser refuses a line, or "". The line ends where the shell takes over."""
    lexer = shlex.shlex(re.sub(r" 2>", " >", line), posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    words = list(itertools.takewhile(lambda word: not re.fullmatch(r"[|<>;&]+", word), lexer))
    command = command_of(app, is_shipped=True)
    try:
        while True:
            parsed = parse_words(command, words)
            assert parsed is not None
            values, words = parsed
            if not words or not hasattr(command, "get_command"):
                break
            name, *words = words
            command = command.get_command(typer.Context(command), name)
            if command is None:
                return f"no command {name}"
    except typer.TyperException as problem:
        return str(problem)
    missing = [
        each.name for each, value in values.items() if each.required and not isinstance(value, str | list | tuple)
    ]
    return f"lacks {missing}" if missing else f"too many words: {words}" if words else ""


def test_the_parser_accepts_each_line():
    lines = set(command_lines())

    assert "state drain carts/3 carts/4 -t kubernetes:shop/shop" in lines
    assert {line: why for line in lines if (why := objection(line))} == {}


@pytest.mark.parametrize("line", ["pss", "state lst carts", "state list carts --prefx a", "ask", "ls a b | cat"])
def test_a_wrong_line_is_noticed(line):
    assert objection(line)
