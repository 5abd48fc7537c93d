"""What the tests of all pages share: which pages there are, their examples, links and headings."""

from __future__ import annotations

import functools
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from zactor.cli.output.markdown import sections_of, slug

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "zactor" / "docs"

PAGES = sorted(page for page in DOCS.rglob("*.md") if page.parent.name != "api")
"""The pages of the manual, without the API reference."""

LADDER = [
    DOCS / "framework" / "tutorial" / f"first-{name}.md"
    for name in ("actor", "topology", "failure", "test", "simulation", "diagnosis")
]
"""The steps of the first book's tutorial, in their order. Each step goes on with the files of the steps before it."""

_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
_NAMED = re.compile(r"# (\S+\.\w+)\n")
_LINK = re.compile(r"\]\(([^)\s]+)\)")
_CODE = re.compile(r"`[^`\n]*`")


class Example(NamedTuple):
    """A block of code, and the section in which it stands."""

    section: str
    language: str
    text: str

    @property
    def name(self) -> str:
        """The name of the file that it is, if its first line is a comment that says so."""
        named = _NAMED.match(self.text)
        return "" if named is None else named[1]

    @property
    def is_test(self) -> bool:
        """Whether it is a whole file that ends with a test."""
        return self.language == "python" and not self.name and "\ndef test_" in self.text


def page_of(name: str) -> Path:
    """The page of the manual with this name, in whatever folder it is."""
    (page,) = (each for each in PAGES if each.stem == name)
    return page


def examples(page: Path) -> Iterator[Example]:
    """All blocks of a page, in their order."""
    text = page.read_text()
    for found in _BLOCK.finditer(text):
        titles = re.findall(r"^#+ (.+)$", _BLOCK.sub("", text[: found.start()]), re.MULTILINE)
        yield Example(slug(titles[-1]) if titles else "", found[1], found[2])


def block_of(page: Path, words: str) -> str:
    """The text of the one block of a page that has these words."""
    (text,) = (each.text for each in examples(page) if words in each.text)
    return text


def links(page: Path) -> list[str]:
    """The targets of all links of a page, but for those of the web."""
    text = _CODE.sub("", _BLOCK.sub("", page.read_text()))
    return [target for target in _LINK.findall(text) if "://" not in target]


def main_path() -> dict[str, list[Path]]:
    """The pages with which the index opens, by the title of their group."""
    path = (DOCS / "index.md").read_text().partition("\n## The main path\n")[2].partition("\n## ")[0]
    return {
        group.title: [(DOCS / target).resolve() for target in _LINK.findall("\n".join(group.lines))]
        for group in sections_of(path)
    }


@functools.cache
def anchors(page: Path) -> list[str]:
    """What a link to a section of a page can name."""
    return [slug(section.title) for section in sections_of(page.read_text())]
