"""`kinds` and `schema`: the kinds of nodes that a topology can use."""

from __future__ import annotations

import inspect
import sys
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from zactor.actor import Actor, ActorLink, describe
from zactor.cli.common import JsonOption, OutputOption, print_json, print_table, say, write_out
from zactor.cli.parsing.message_args import describe_fields
from zactor.topology.plugins import registry
from zactor.topology.plugins.apart import apart
from zactor.values.input.words import plain, to_json, type_name, written

app = typer.Typer()


@app.command()
def kinds(
    kind: Annotated[
        str | None,
        typer.Argument(metavar="KIND", help="A kind of actor, such as files.server or ./greeter.py:Greeter."),
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """List the available kinds of actors, or show the settings, links and messages of one kind."""
    if kind is not None:
        if as_json:
            sys.stdout.write(apart(_about, kind) + "\n")
            return
        text, tables = apart(_page, kind)
        typer.echo(text)
        for head, *lines in tables:
            typer.echo("")
            print_table(head, lines)
        return
    rows, broken = apart(_listed)
    if as_json:
        for name, text in rows:
            print_json({"kind": name, "about": text})
    else:
        print_table(("KIND", "ABOUT"), rows)
    for package, problem in sorted(broken.items()):
        say(f"{package} cannot be used: {problem}")


@app.command()
def schema(
    output: OutputOption = None,
) -> None:
    """Print the JSON Schema of topology files, with all installed kinds, for editors."""
    write_out(apart(_schema), output)


def _schema() -> str:
    from zactor.topology import schema as schemas

    found = schemas.schema({name: registry.find(name, None) for name in registry.names()})
    return msgspec.json.format(msgspec.json.encode(found), indent=2).decode() + "\n"


def _listed() -> tuple[list[tuple[str, str]], dict[str, str]]:
    """Return each kind with the first line of its docstring, and the packages that cannot be used."""
    documents = {name: _document(registry.find(name, None)) for name in registry.names()}
    rows = [(name, text.partition("\n")[0]) for name, text in documents.items()]
    return rows, registry.broken()


def _document(kind: type[Actor]) -> str:
    # Not `inspect.getdoc`: a class without a docstring would show the docstring of `Actor`.
    return inspect.cleandoc(kind.__doc__ or "")


def _readme(name: str, kind: type[Actor]) -> tuple[str, str] | None:
    """Return the path and the first paragraph of the README of a kind's package, or None if there is no README.

    A shipped kind without a README can name a page of the manual instead, in its attribute `__manual_page__`.
    """
    found = None if registry.is_file(name) else registry.readme_of(kind)
    if found is not None:
        package, path = found
        shown = f"{package}/README.md".lstrip("/")
    elif shown := getattr(kind, "__manual_page__", ""):
        path = Path(__file__).parents[3] / shown
    else:
        return None
    paragraphs = (part.strip() for part in path.read_text(errors="replace").split("\n\n"))
    return shown, next((part for part in paragraphs if part and part[0] != "#"), "")


def _about(name: str) -> str:
    """Return a kind as JSON."""
    kind = registry.find(name, Path.cwd())
    about = describe(kind)
    topics = [{"name": topic, "messages": [each.__name__ for each in kinds]} for topic, kinds in about.topics.items()]
    found: dict[str, object] = {
        "kind": name,
        "about": _document(kind),
        "readme": None if (readme := _readme(name, kind)) is None else readme[0],
        "settings": [
            {"name": each.name, "type": type_name(each.type), "required": each.default is msgspec.UNSET}
            | ({} if each.default is msgspec.UNSET else {"default": plain(each.default)})
            for each in about.settings.values()
        ],
        "links": [
            {"name": each.name, "many": each.many, "optional": each.optional}
            | {"messages": [message.__name__ for message in each.messages]}
            | ({"keyed": True} if each.keyed else {})
            for each in about.links.values()
        ],
        "messages": [
            {"name": name, "fields": describe_fields(each), "answer": type_name(each.answer)}
            for name, each in about.messages.items()
        ],
    }
    if kind._durability is not None:
        found["durable"] = {"version": kind._durability.version, "keyed": kind._durability.is_keyed}
    return to_json(found | ({"topics": topics} if topics else {}))


def _page(name: str) -> tuple[str, list[list[tuple[str, ...]]]]:
    """Return the text about a kind, and its tables, each with its head as the first row."""
    kind = registry.find(name, Path.cwd())
    about = describe(kind)
    text = f"{name}\n{_document(kind)}".rstrip("\n")
    if kind._durability is not None and kind._durability.is_keyed:
        text += "\n\nIt is keyed: there is one actor for each key, with the address NODE:KEY."
    readme = _readme(name, kind)
    if readme is not None:
        text += f"\n\n{readme[1]}\n({readme[0]})"
    settings = [
        (
            each.name,
            type_name(each.type),
            "required" if each.default is msgspec.UNSET else written(each.default, each.type),
        )
        for each in about.settings.values()
    ]
    links = [(each.name, _sends(each), _takes(each)) for each in about.links.values()]
    messages = [
        (name, describe_fields(each), "-" if each.answer is None else type_name(each.answer))
        for name, each in about.messages.items()
    ]
    topics = [
        (topic, " | ".join(each.__name__ for each in kinds) or "anything") for topic, kinds in about.topics.items()
    ]
    tables = (
        (("SETTING", "TYPE", "DEFAULT"), settings),
        (("LINK", "SENDS", "TAKES"), links),
        (("TOPIC", "PUBLISHES"), topics),
        (("MESSAGE", "FIELDS", "ANSWER"), messages),
    )
    return text, [[head, *rows] for head, rows in tables if rows]


def _sends(link: ActorLink) -> str:
    return " | ".join(message.__name__ for message in link.messages) or "anything"


def _takes(link: ActorLink) -> str:
    if link.many:
        count = "any number"
    else:
        count = "one or none" if link.optional else "one"
    return f"{count}, keyed" if link.keyed else count
