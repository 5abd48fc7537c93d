"""Messages from arguments: `name=world count=3 body=@file`, each value read by the declared type of its field."""

from __future__ import annotations

import io
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, TypeAlias

import typer

from zactor.actor import describe
from zactor.cli.common import say
from zactor.errors import UserError
from zactor.kernel.queries.descriptions import (
    FieldArgument,
    FieldDescription,
    MessageDescription,
    built,
    described,
    passes_on,
)
from zactor.message import MESSAGE_SIZE_MAX, Message, Opaque
from zactor.topology.model import Instance
from zactor.topology.plugins import registry
from zactor.units import format_size
from zactor.values.input.words import plain as plain
from zactor.values.input.words import type_name as type_name
from zactor.values.input.words import written as written
from zactor.values.texts.text import did_you_mean, text_of

Messages: TypeAlias = Mapping[str, type[Message[Any]]]
"""Message classes by the names that people write."""

FILE_SIZE_MAX = 2 * MESSAGE_SIZE_MAX
"""The most bytes read from a file for a field. A text in UTF-16 is twice as large as in a message."""

ExactOption = Annotated[
    bool,
    typer.Option(
        "--exact", help="Mark the types that JSON does not have, so that different values never look the same."
    ),
]


def messages_of(node: str, instances: Mapping[str, Instance], seen: frozenset[str] = frozenset()) -> Messages:
    """Return the messages that a node handles or forwards, by name.

    This imports the kinds of the nodes. Commands use `zactor.cli.asking`, which does not.
    """
    found: dict[str, type[Message[Any]]] = {}
    seen |= {node}
    for target in dict.fromkeys(name for names in _passed_on(instances[node]).values() for name in names):
        if target in instances and target not in seen:
            found |= messages_of(target, instances, seen)
    found |= describe(registry.find(instances[node].kind, Path(instances[node].folder))).messages
    found.pop(Opaque.__name__, None)
    return found


def _passed_on(instance: Instance) -> dict[str, tuple[str, ...]]:
    """Return the nodes at the end of each link by which a node forwards messages without decoding them."""
    roles = passes_on(registry.find(instance.kind, Path(instance.folder)))
    return {role: instance.links.get(role, ()) for role in roles}


def kinds_behind(nodes: Iterable[str], instances: Mapping[str, Instance]) -> dict[str, dict[str, tuple[str, ...]]]:
    """Return the kinds that receive forwarded messages from these nodes, by forwarding kind and then by link."""
    found: dict[str, dict[str, tuple[str, ...]]] = {}
    seen = list(nodes)
    for name in seen:  # which grows meanwhile
        for link, targets in _passed_on(instances[name]).items():
            known = found.setdefault(instances[name].kind, {})
            kinds = (instances[target].kind for target in targets if target in instances)
            known[link] = tuple(dict.fromkeys((*known.get(link, ()), *kinds)))
            seen += [target for target in targets if target in instances and target not in seen]
    return found


def not_handled(kind: str, name: str, known: Iterable[str]) -> UserError:
    """Return the error for a message that a kind does not handle."""
    listed = ", ".join(sorted(known)) or "no messages"
    return UserError(f"{kind} handles no message named {name!r}.{did_you_mean(name, known)} It handles {listed}")


def with_fields(message: Any, settings: list[str]) -> Any:
    """Return a copy of a message with the values of the `FIELD=VALUE` words in `settings`. Raises `UserError`."""
    return built(type(message), words_for(described(type(message)), settings, None), message)


def describe_fields(message: type[Message[Any]]) -> str:
    """Return the fields of a message as a text such as `name: str, count: int = 1`."""
    return described(message).listed()


def words_for(message: MessageDescription, fields: Sequence[str], body: str | None) -> tuple[FieldArgument, ...]:
    """Return `--body` and each `FIELD=VALUE` as arguments, with each `@FILE` replaced by the file's content."""
    known = {field.name: field for field in message.fields}
    values = [word.partition("=")[2] for word in fields]
    values.append("@-" if body == "-" else body or "")
    if values.count("@-") > 1:
        raise UserError("standard input can be read only once; name a file for the other value")
    found = []
    if body is not None:
        text = _text(body.removeprefix("@"), "--body") if body == "-" or body[:1] == "@" else body
        found.append(FieldArgument.of("", text, is_secret=any(field.holds_secret for field in message.fields)))
    for word in fields:
        name, equals, text = word.partition("=")
        if not equals or not name:
            raise UserError(
                f"{word!r} is not of the form FIELD=VALUE. The message {message.name} has {message.listed()}"
            )
        if any(each.field == name for each in found):
            say(f"{name} is given more than once, so only its last value counts")
        if name in known:
            found.append(_word(text, known[name], f"{message.name}.{name}"))
        else:
            found.append(FieldArgument(name))  # its value may be a secret under a misspelt name
    return tuple(found)


def _word(text: str, field: FieldDescription, where: str) -> FieldArgument:
    """Return the argument for one field. `@FILE` is the content of a file, and `@@` is a plain `@`."""
    if text.startswith("@@"):
        text = text[1:]
    elif text.startswith("@") and (field.takes != "word" or text == "@-" or Path(text[1:]).is_file()):
        if field.takes == "bytes":
            text = _content(text[1:], where).decode("utf-8", "surrogateescape")
        else:
            text = _text(text[1:], where)
            text = text if field.takes == "text" else text.rstrip("\r\n")
        return FieldArgument.of(field.name, text, is_secret=field.holds_secret, is_content=field.takes != "word")
    return FieldArgument.of(field.name, text, is_secret=field.holds_secret)


def _text(name: str, where: str) -> str:
    try:
        return text_of(_content(name, where))
    except UnicodeDecodeError:
        raise UserError(f"{where}: {'standard input' if name == '-' else name} is not UTF-8 text") from None


def _content(name: str, where: str) -> bytes:
    """Read a file, or standard input for `-`. Raises `UserError`."""
    try:
        if name != "-":
            with Path(name).open("rb") as file:
                content = file.read(FILE_SIZE_MAX + 1)
        elif isinstance(sys.stdin, io.TextIOWrapper):
            content = sys.stdin.buffer.read(FILE_SIZE_MAX + 1)
        else:
            content = sys.stdin.read(FILE_SIZE_MAX + 1).encode()
    except OSError as problem:
        is_field = isinstance(problem, FileNotFoundError) and where != "--body"
        fix = "; for a value that begins with @, write @@, or use --body" if is_field else ""
        raise UserError(f"{where}: {problem.strerror}: {name}{fix}") from None
    if len(content) > FILE_SIZE_MAX:
        raise UserError(f"{where}: {name} is too large: a message can be at most {format_size(MESSAGE_SIZE_MAX)}")
    return content
