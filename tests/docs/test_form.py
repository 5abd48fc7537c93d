"""Pages serve somebody who looks one thing up: titles differ, columns have heads, and a limit stands in one place."""

from __future__ import annotations

import itertools
import re
from collections import Counter

import pytest

from tests.docs.pages import PAGES, ROOT
from zactor.cli.output.markdown import parted, plain, unlinked

pytestmark = pytest.mark.costly

INNER = (ROOT / f"zactor/{each}README.md" for each in ("", "replication/machines/", "system/introspection/"))
TEXTS = sorted({*PAGES, *ROOT.glob("nodes/*/*.md"), *ROOT.glob("zactor/*/README.md"), *INNER})

ONCE = {
    r"(at most|above|than|up to|envelope \||message \||body of) 8 MiB(?! (are|with))": "limits.md",
    r"mailbox.{0,30}10,000": "limits.md",
    r"256 MiB (left|of free)|recordings end \| 256 MiB": "limits.md",
    r"limit.{0,30}65,536": "limits.md",
    r"shard.{0,30}\b1 GiB": "entities.md",
    r"250,000": "http.md",
    r"\b32 KiB": "http.md",
    r"10,000, or 64 MiB": "durable.md",
    r"\b24 hours": "durable.md",
}
"""Limits that pages like to repeat, and the page that has each."""


def prose(page):
    return parted(page.read_text().splitlines())[0]


def cells(row):
    return [unlinked(cell.strip()) for cell in re.split(r"(?<!\\)\|", row)[1:-1]]


def test_each_column_has_a_head():
    found = []
    for page in (each for each in TEXTS if each.name != "commands.md"):
        rows = [line for line in prose(page) if line.startswith("|")]
        heads = [row for row, below in itertools.pairwise(rows) if set(below) <= set("|-: ")]
        found += [f"{page.relative_to(ROOT)}: {head}" for head in heads if "" in cells(head)]

    assert found == [], "\n".join(found)


def test_no_two_pages_have_the_same_title():
    assert [title for title, count in Counter(prose(page)[0] for page in TEXTS).items() if count > 1] == []


@pytest.mark.parametrize(("pattern", "home"), ONCE.items())
def test_a_limit_stands_in_one_page(pattern, home):
    pages = [page for page in TEXTS if re.search(pattern, unlinked(page.read_text()))]

    assert [page.name for page in pages if page.stem not in ("commands", "performance")] == [home]


def test_a_terminal_can_show_every_page():
    """A table whose rows have different numbers of cells raises."""
    assert all(list(plain(page.read_text().splitlines(), 80)) for page in PAGES)


def test_nothing_tells_people_to_take_zactor_from_an_index():
    """zactor is on none, so pip would fail, or install what a stranger has put there."""
    files = {*TEXTS, ROOT / "README.md", *ROOT.glob("zactor/**/*.py"), *ROOT.glob("nodes/**/*.py")}
    from_an_index = re.compile(r"""pip install (-\S+ )*['"]?zactor|dependencies = \["zactor""")

    assert [str(file.relative_to(ROOT)) for file in sorted(files) if from_an_index.search(file.read_text())] == []
