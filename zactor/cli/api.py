"""Finds names of the public API for `zactor help`, in the pages of `zactor/docs/api`.

Nothing is imported, so `zactor help Stage.add` needs no pytest. `tests/docs/api_pages.py` writes the pages from the
docstrings. A page has a `##` section for each public name, and below it a `###` section for each method. A section
begins with the signature. The fields of a class, and the aliases of its members, are in the class's own text.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec

import zactor
from zactor.values.texts.text import read_text

PUBLIC_MODULES = (
    "zactor",
    *(f"zactor.{name}" for name in ("testing", "judges", "replication", "sansio", "cli", "workflows.agents")),
    *(f"nodes.{name}" for name in ("kv", "files", "balancer", "raft", "paxos", "hello")),
)
"""The modules whose `__all__` is public."""

PAGES = Path(zactor.__file__).parent / "docs" / "api"

FIELDS = "Fields and attributes:"
ALIASES = "Aliases:"
"""The words with which these two parts of a class's text begin."""

_SECTION = re.compile(r"^(##|###) ([\w.]+)\n\n```python\n(.*?)\n```$", re.MULTILINE | re.DOTALL)
"""Matches the start of a section: the level, the name and the signature."""

_FIELD = re.compile(r"- `(?P<signature>(?P<name>\w+).*?)`(?:: (?P<text>.*))?")
_ALIAS = re.compile(r"`(\w+)` of `(\w+)`")


class ApiEntry(msgspec.Struct):
    """A public name, or a member of a public class: `Actor`, `Actor.call`. `text` is Markdown."""

    name: str
    module: str
    signature: str
    text: str
    is_field: bool = False
    members: list[ApiEntry] = []

    @property
    def last(self) -> str:
        """The name without its class."""
        return self.name.rpartition(".")[2]

    @property
    def is_class(self) -> bool:
        return self.signature.startswith("class ")


@functools.cache
def entries() -> list[ApiEntry]:
    """Return an `ApiEntry` for each public name, module by module. A name that two modules export comes twice."""
    return [entry for module in PUBLIC_MODULES for entry in entries_in(read_text(PAGES / f"{module}.md"), module)]


def entries_in(page: str, module: str) -> list[ApiEntry]:
    """Return the public names in the page of a module."""
    found: list[ApiEntry] = []
    _table, *parts = _SECTION.split(page)
    for start in range(0, len(parts), 4):
        level, name, signature, text = parts[start : start + 4]
        entry = ApiEntry(name, module, signature, text.strip())
        entry.members += _fields_of(entry)
        if level == "##":
            found.append(entry)
        else:
            found[-1].members.append(entry)
    return found


def _fields_of(entry: ApiEntry) -> Iterator[ApiEntry]:
    _, _, after_title = entry.text.partition(f"\n{FIELDS}\n\n")
    items, _, _ = after_title.partition("\n\n")
    for item in items.splitlines():
        if field := _FIELD.fullmatch(item):
            name = f"{entry.name}.{field['name']}"
            yield ApiEntry(name, entry.module, field["signature"], field["text"] or "", is_field=True)


# --- names
def named(wanted: str) -> list[ApiEntry]:
    """Return the entries that a name means: `Actor`, `Actor.call`, `zactor.Actor.call`, `self.disk.read`.

    An inherited member is found in its base, and one behind a property in the class of that property.
    """
    modules = [each for each in PUBLIC_MODULES if wanted.startswith(f"{each}.")]
    module = max(modules, key=len, default="")
    first, *rest = wanted.removeprefix(f"{module}.").split(".")
    if first == "self":
        first = "Actor"
    tops = [each for each in entries() if module in ("", each.module)]
    found = [each for each in tops if each.name == first]
    if rest and not found:  # `client.ask`, as it stands in a program
        found = [each for each in tops if each.name.lower() == first.lower()]
    for name in rest:
        found = [member for each in found if (member := members_of(each).get(name))]
    return _distinct(found)


def called(word: str) -> list[ApiEntry]:
    """Return the API entries, also members, whose last name is `word`, ignoring case. Each has a docstring."""
    every = (each for entry in entries() for each in (entry, *entry.members))
    return _distinct(each for each in every if each.text and each.last.lower() == word.lower())


def members_of(entry: ApiEntry) -> dict[str, ApiEntry]:
    """Return the members that may follow an entry after a dot, by their names and aliases."""
    if not entry.is_class:
        kind = _type_of(entry)
        return {} if kind is None else members_of(kind)
    found: dict[str, ApiEntry] = {}
    for base in reversed(_bases_of(entry)):
        found |= members_of(base)
    found |= {each.last: each for each in entry.members}
    _, _, aliases = entry.text.partition(f"\n{ALIASES}")
    return found | {alias: found[name] for alias, name in _ALIAS.findall(aliases)}


def _bases_of(entry: ApiEntry) -> list[ApiEntry]:
    """Return the public classes that a signature such as `class Greeter(Actor)` names as bases."""
    if entry.name == "Workflow":  # a workflow refuses the methods of `Actor`
        return []
    first_line, _, _ = entry.signature.partition("\n")
    without_parameters = re.sub(r"\[.*?\]", "", first_line)
    _class, _name, *bases = re.findall(r"[\w.]+", without_parameters)
    return [base for name in bases if (base := _class_called(name))]


def _type_of(entry: ApiEntry) -> ApiEntry | None:
    """Return the public class that is the type of a property or a fixture, such as `Disk` for `Actor.disk`."""
    if entry.last == "log":  # a descriptor without an annotation
        return _class_called("Log")
    _, _, annotation = entry.signature.rpartition(": ")
    name, _, _parameters = annotation.partition("[")
    return _class_called(name)


def _class_called(name: str) -> ApiEntry | None:
    return next((each for each in entries() if each.name == name and each.is_class), None)


def _distinct(found: Iterable[ApiEntry]) -> list[ApiEntry]:
    """Leave out the repetitions of names that several modules export."""
    first: dict[tuple[str, str], ApiEntry] = {}
    for each in found:
        first.setdefault((each.name, each.signature), each)
    return list(first.values())


# --- as Markdown
def entry_text(entry: ApiEntry) -> str:
    """Return the Markdown of one entry for `zactor help`, with a table of its methods or of its type's methods."""
    parts = [f"# {entry.name}", f"```python\n{entry.signature}\n```"]
    if entry.text:
        parts.append(entry.text)
    members = entry.members if entry.is_class else members_of(entry).values()
    if methods := _distinct(each for each in members if not each.is_field):
        parts.append(summaries(methods))
    return "\n\n".join(parts)


def summaries(found: Iterable[ApiEntry]) -> str:
    """Return a table of entries, each with its first sentence."""
    rows = [f"| {each.name} | {summary(each.text, each.signature)} |" for each in found]
    return "\n".join(["| name | about |", "| --- | --- |", *rows])


def summary(text: str, signature: str) -> str:
    """Return the first sentence of a text, or else the signature, as a cell of a table."""
    paragraph, _, _ = text.partition("\n\n")
    sentence, *_ = re.split(r"(?<=\.) (?=[A-Z`])", " ".join(paragraph.split()))
    return (sentence or f"`{signature}`").replace("|", "\\|")
