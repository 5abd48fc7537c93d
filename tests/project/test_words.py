"""Help, messages and pages use the words of the field. `zactor/docs/contributing.md` has the table."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

pytestmark = pytest.mark.costly

ROOT = Path(__file__).parents[2]

OURS = re.compile(
    r"(?<![\w.`'\"/-])(doors?|mend(s|ed)?|desk|reigns?|keepers?|couriers?|slates?|strangers?|lookout|mistakes?|verbs?|anew"
    r"|under way|prepared process|books balance|written, not checked|once or not at all|sets? (\w+ ){0,3}aside"
    r"|(a|its|each|no) hands?|(no|is|has|for|more|of|the|its|their|enough) room|hears?|heard)(?![\w`'\"=/-]|\.\w)"
    r"(?!: Caller)",  # a parameter of 0.1.0
    re.IGNORECASE,
)
"""Words that had a meaning of our own. In backticks or quotes they are names of the wire, of files or of events."""

IN_JSON = {"set aside", "no room for a client", "too many strangers"}
"""Keys and values of `--json` and of log events, which programs read."""

DOCUMENTED = re.compile(r"\.command\(|\.callback\(")


def texts_for_users(source):
    """The sentences of a source that users can see: all texts but docstrings, and the docstrings of commands."""
    nodes = list(ast.walk(ast.parse(source)))
    hidden = {each.value for each in nodes if isinstance(each, ast.Expr)}
    for each in nodes:
        if isinstance(each, ast.FunctionDef) and any(DOCUMENTED.search(ast.unparse(it)) for it in each.decorator_list):
            hidden.discard(getattr(each.body[0], "value", None))
    for each in nodes:
        if (
            isinstance(each, ast.Constant)
            and isinstance(each.value, str)
            and " " in each.value
            and each.value not in IN_JSON
            and each not in hidden
        ):
            yield each.lineno, each.value


def test_the_texts_of_messages_and_commands_are_found():
    source = '"""A door."""\n@app.command()\ndef up():\n    """Ask a hand."""\n    raise E("mend it", "door")\n'

    assert [text for _, text in texts_for_users(source) if OURS.search(text)] == ["Ask a hand.", "mend it"]


def test_no_help_message_or_page_has_a_word_of_our_own():
    found = []
    for path in sorted(
        [ROOT / "README.md", *(each for top in ("zactor", "nodes", "configs") for each in (ROOT / top).rglob("*"))]
    ):
        if path.suffix in (".py", ".md", ".yaml") and OURS.search(text := path.read_text()):
            texts = texts_for_users(text) if path.suffix == ".py" else enumerate(text.splitlines(), 1)
            found += [f"{path.relative_to(ROOT)}:{line}: {it[0]}" for line, each in texts if (it := OURS.search(each))]

    assert found == [], "\n".join(found)
