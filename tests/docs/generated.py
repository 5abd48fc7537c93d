"""The generated pages: `python -m tests.docs.generated` writes them.

`commands.md` is made from the command line. `topologies.md` and `running.md` have tables between comments, made from
the schema of topologies and from the defaults of their model; `keys.py` says what each key means. The pages in `api/`
are made from docstrings.
"""

from __future__ import annotations

import functools
import os
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec
import typer

from tests.docs.api_pages import module_page
from tests.docs.keys import DURABLE_KEYS, FAULT_EFFECTS, KEYS, WORDS
from tests.docs.pages import DOCS, page_of
from zactor.cli import common
from zactor.cli.api import PUBLIC_MODULES
from zactor.cli.main import app
from zactor.cli.output.markdown import slug
from zactor.topology import model, schema, trials
from zactor.units import DURATION_FORMS, format_duration

KEY_PAGES = (page_of("topologies"), page_of("running"))
COMMANDS = DOCS / "commands.md"

SHARED = 6
"""Commands that must have a flag with the same meaning, so that it is described once."""

EXIT_CODES = {
    common.OK: "Success.",
    common.FAILED: "The command failed.",
    common.USAGE: "The command line or a file is wrong.",
    common.VIOLATION: "`sim`, `chaos` or `judge` found a violation.",
    common.DIFFERS: "`replay` found a difference.",
    common.NOT_RUNNING: "The topology does not run.",
    common.DEADLINE: "The time allowed is over.",
    common.INTERRUPTED: "Ctrl-C.",
}

_NO_KINDS: Mapping[str, Any] = {"enum": []}
"""What the schema says of the names of kinds when it is made for none."""

_PART = re.compile(r"(<!-- keys: (.+?) -->\n).*?(<!-- end -->)", re.DOTALL)


# --- topologies
def with_tables(page: Path) -> str:
    """The page with its tables of keys and faults made again."""
    listed = {name: [(name, key) for key in keys if (name, key) not in DURABLE_KEYS] for name, keys in KEYS.items()}
    tables = {name: "\n".join(_keys(keys)) for name, keys in listed.items()}
    tables |= {"durable": "\n".join(_keys(DURABLE_KEYS)), "faults": "\n".join(_faults())}
    return _PART.sub(lambda found: f"{found[1]}{_with_paths(tables[found[2]], page)}\n{found[3]}", page.read_text())


def _with_paths(table: str, page: Path) -> str:
    """Turn each link that names only a page, as those of `keys.py` do, into a path from `page`."""
    return re.sub(r"(?<=\]\()([\w-]+)\.md", lambda found: os.path.relpath(page_of(found[1]), page.parent), table)


def sections() -> dict[str, tuple[Mapping[str, Any], Any]]:
    """The properties of each mapping of a topology by its name, and the model that has the defaults."""
    top = schema.schema({})
    parts = top["properties"]
    node = top["$defs"]["node"]["properties"]
    return {
        "topology": (parts, model.Topology),
        "nodes": (node, model.NodeSpec),
        "restart": (node["restart"]["properties"], model.Restart),
        "resources": (node["resources"]["properties"], model.Resources),
        "hosts": (parts["hosts"]["additionalProperties"]["properties"], model.Host),
        "processes": (parts["processes"]["additionalProperties"]["properties"], model.Process),
        "sim": (parts["sim"]["properties"], trials.Trial),
    }


def _keys(keys: Iterable[tuple[str, str]]) -> Iterator[str]:
    """The table of these keys, each of which comes after the name of its mapping."""
    mappings = sections()
    yield "| key, with an example | type | default | meaning |"
    yield "| --- | --- | --- | --- |"
    for name, key in keys:
        properties, of = mappings[name]
        about = KEYS[name][key]
        yield _row(f"`{about.example}`", _type(properties[key]), about.default or _default(of, key), about.meaning)


def _row(*cells: str) -> str:
    return f"| {' | '.join(cell.replace('|', chr(92) + '|') for cell in cells)} |"


def _default(of: Any, key: str) -> str:
    """The default of a key, as a file would write it."""
    fields = {field.name: field.default for field in msgspec.structs.fields(of)}
    value = fields.get(key, fields.get(f"{key}_ns", msgspec.NODEFAULT))
    if f"{key}_ns" in fields and isinstance(value, int):
        return f"`{format_duration(value)}`"
    if value in (None, "", (), {}) or value is msgspec.NODEFAULT:
        return "-"
    return f"`{value}`"


def _type(written: Mapping[str, Any]) -> str:
    """The type of a value as people say it."""
    if "enum" in written:
        return ", ".join(f"`{each}`" for each in written["enum"])
    if "anyOf" in written:
        kinds = [_type(each) for each in written["anyOf"] if each not in (schema._VARIABLE, _NO_KINDS)]
        return " or ".join(dict.fromkeys(kinds))
    if "const" in written:
        return f"`{written['const']}`"
    if written.get("description") == DURATION_FORMS or "title" in written:
        return "duration"
    if written.get("type") == "integer":
        last = written.get("maximum")
        return f"number from {written['minimum']} " + (f"to {last:,}" if last else "on")
    if written.get("type") == "array":
        return "list"
    if "pattern" in written and ".." in written["pattern"].replace(r"\.", "."):
        return "range"
    return {"string": "text", "object": "mapping", "number": "number", "boolean": "true or false"}[written["type"]]


def _faults() -> Iterator[str]:
    yield "| `do` | effect | needs | may have |"
    yield "| --- | --- | --- | --- |"
    for name, kind in trials.FAULTS.items():
        needs = ", ".join(f"`{WORDS[word]}`" for word in (kind.aim, *kind.needs))
        yield _row(f"`{name}`", FAULT_EFFECTS[name], needs, ", ".join(f"`{WORDS[word]}`" for word in kind.takes) or "-")


# --- the command line
def commands() -> str:
    """The page of all commands."""
    verbs = list(_verbs(typer.main.get_command(app), ""))
    flags = Counter((_flag(each), each.help) for _, command in verbs for each in command.params if _is_flag(each))
    often = [each for each, count in flags.items() if count >= SHARED]
    shared = {(flag, text) for flag, text in often if [name for name, _ in often].count(flag) == 1}
    lines = [
        "# Command line",
        "",
        "All commands of `zactor`, their arguments and their flags.",
        "",
        "This page is generated from the command line itself: `python -m tests.docs.generated`.",
        "",
        "| command | meaning |",
        "| --- | --- |",
        *(_row(f"[{name}](#{slug(name)})", _first_line(command)) for name, command in verbs),
        "",
        "## Common flags",
        "",
        "| flag | meaning |",
        "| --- | --- |",
        *(_row(f"`{flag}`", _sentence(help_)) for flag, help_ in sorted(shared, key=lambda each: each[0].lstrip("-"))),
        "",
        "Sizes and durations have units: `2GiB`, `5s`.",
        "",
        "## Exit codes",
        "",
        "| code | meaning |",
        "| --- | --- |",
        *(_row(str(code), meaning) for code, meaning in EXIT_CODES.items()),
    ]
    for name, command in verbs:
        lines += ["", f"## {name}", "", *_verb(name, command, shared)]
    return "\n".join(lines) + "\n"


def _verbs(command: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Each command with its full name, groups before their commands."""
    if path:
        yield path, command
    if hasattr(command, "list_commands"):
        context = typer.Context(command)
        for name in command.list_commands(context):
            yield from _verbs(command.get_command(context, name), f"{path} {name}".strip())


def _verb(name: str, command: Any, shared: set[tuple[str, str]]) -> Iterator[str]:
    arguments = [each for each in command.params if not _is_flag(each)]
    words = " ".join(_argument(each) for each in arguments)
    yield f"`zactor {name}{' ' if words else ''}{words}`"
    yield ""
    yield "\n\n".join(" ".join(paragraph.split()) for paragraph in (command.help or "").split("\n\n"))
    own = [each for each in command.params if _is_flag(each) and (_flag(each), each.help) not in shared]
    if arguments or own:
        yield ""
        yield "| argument or flag | meaning |"
        yield "| --- | --- |"
        for each in [*arguments, *own]:
            word = _flag(each) if _is_flag(each) else _argument(each)
            yield _row(f"`{word}`", _sentence(each.help) + _facts(each))
    also = [_flag(each) for each in command.params if _is_flag(each) and (_flag(each), each.help) in shared]
    if also:
        yield ""
        yield f"[Common flags](#common-flags): {', '.join(f'`{flag}`' for flag in also)}"


def _is_flag(parameter: Any) -> bool:
    return bool(parameter.param_type_name == "option")


def _flag(parameter: Any) -> str:
    value = "" if parameter.is_flag else f" {parameter.metavar or parameter.name.upper()}"
    return ", ".join(parameter.opts) + value


def _argument(parameter: Any) -> str:
    name = str(parameter.metavar or parameter.name.upper())
    return name if parameter.required or name.startswith("[") else f"[{name}]"


def _facts(parameter: Any) -> str:
    if parameter.required or parameter.default in (None, False, ""):
        return ""
    return f" Default: `{parameter.default}`."


def _first_line(command: Any) -> str:
    return (command.help or "").partition("\n")[0]


def _sentence(text: str | None) -> str:
    text = (text or "").strip()
    return text if text.endswith(".") else f"{text}."


API = {DOCS / "api" / f"{module}.md": functools.partial(module_page, module) for module in PUBLIC_MODULES}

TABLES = {page: functools.partial(with_tables, page) for page in KEY_PAGES}

PAGES: dict[Path, Callable[[], str]] = {**TABLES, COMMANDS: commands, **API}


def write() -> None:
    """Write all generated pages."""
    for path, made in PAGES.items():
        Path(path).write_text(made())


if __name__ == "__main__":
    write()
