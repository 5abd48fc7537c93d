"""Entries of the public API as Markdown, for the pages in `zactor/docs/api`. `zactor.cli.api` reads them."""

from __future__ import annotations

import itertools
import re
import textwrap
from collections.abc import Iterator

from tests.docs.api_source import SourceEntry, entries, members_of
from zactor.cli.api import ALIASES, FIELDS, summary
from zactor.cli.output.markdown import slug

_LISTS = {"Args:": "Arguments:", "Raises:": "Raises:", "Attributes:": "Attributes:"}
"""The parts of a docstring that have an item for each name, and their titles."""

_PARAGRAPHS = ("Returns:", "Yields:")

_ORIGINS = {
    "result": "Calls of `{module}` return this class. Programs do not import it.",
    "fixture": "A fixture of pytest.",
}


def module_page(module: str) -> str:
    """Return the page of a module: a table of its names, and then all entries in full."""
    own = [each for each in entries() if each.module == module]
    rows = [f"| [`{each.name}`](#{slug(each.name)}) | {summary(each.doc, each.signature)} |" for each in own]
    parts = [
        f"# API of `{module}`",
        "This page of the [API reference](../api.md) is generated from docstrings: `python -m tests.docs.generated`.",
        "\n".join(["| name | about |", "| --- | --- |", *rows]),
    ]
    for entry in own:
        parts += _head(entry, "##")
        parts += [part for each in entry.members if each.form != "value" for part in _head(each, "###")]
    return "\n\n".join(parts) + "\n"


def _head(entry: SourceEntry, level: str) -> Iterator[str]:
    yield f"{level} {entry.name}"
    yield f"```python\n{entry.signature}\n```"
    yield from _blocks(entry.doc)
    if fields := [each for each in entry.members if each.form == "value"]:
        yield FIELDS
        yield "\n".join(_item(each.signature, each.doc) for each in fields)
    own = {each.name for each in entry.members}
    inherited = [each for each in members_of(entry).values() if entry.bases and each.name not in own]
    if owners := dict.fromkeys(f"`{each.name.partition('.')[0]}`" for each in inherited if each.last != "from_wire"):
        yield f"It also has the members of {', '.join(owners)}."
    known = members_of(entry)
    if aliases := [f"`{old}` of `{new}`" for old, new in entry.aliases.items() if new in known]:
        yield f"{ALIASES} {', '.join(aliases)}."
    if "." not in entry.name:
        origin = _ORIGINS.get(entry.form, "`from {module} import {name}`")
        yield origin.format(module=entry.module, name=entry.name)


def _blocks(doc: str) -> Iterator[str]:
    """Yield the paragraphs, lists and examples of a docstring. An indented block without a title is an example."""
    runs = [
        (is_indented, "\n".join(line for line, _ in lines).strip("\n"))
        for is_indented, lines in itertools.groupby(_with_indentation(doc), key=lambda each: each[1])
    ]
    title = ""
    for is_indented, text in runs:
        if not is_indented:
            before, _, title = text.rpartition("\n")
            is_title = title in (*_LISTS, *_PARAGRAPHS, "Example:")
            yield from filter(None, [before.rstrip() if is_title else text])
        elif title in _LISTS:
            yield _LISTS[title]
            items = re.split(r"\n(?=\S)", textwrap.dedent(text))
            yield "\n".join(_item(*each.partition(": ")[::2]) for each in items)
        elif title in _PARAGRAPHS:
            yield f"{title} {textwrap.dedent(text)}"
        else:
            yield f"```python\n{textwrap.dedent(text)}\n```"


def _with_indentation(doc: str) -> Iterator[tuple[str, bool]]:
    """Yield each line, and whether it is in an indented block. An empty line belongs to the block before it."""
    is_indented = False
    for line in doc.splitlines():
        is_indented = line.startswith("    ") if line else is_indented
        yield line, is_indented


def _item(name: str, text: str) -> str:
    return f"- `{name}`" + (f": {' '.join(text.split())}" if text else "")
