"""Messages from words: `name=world count=3 body=@file`, each value read by its field's declared type."""

from __future__ import annotations

import io
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, TypeAlias

import msgspec

from zactor import registry
from zactor.actor import Actor, describe
from zactor.errors import UserError
from zactor.message import Message, Opaque
from zactor.text import did_you_mean, join, text_of
from zactor.topology.model import Instance
from zactor.values import words
from zactor.values.codec import encoded
from zactor.values.secret import Secret
from zactor.values.shapes import arms_of, bare
from zactor.values.words import plain as plain
from zactor.values.words import type_name as type_name
from zactor.values.words import written as written

Messages: TypeAlias = Mapping[str, type[Message[Any]]]
"""By the names that people write."""


def messages_of(node: str, instances: Mapping[str, Instance], seen: frozenset[str] = frozenset()) -> Messages:
    """The messages that a node can be asked, by name: those that it handles, and those that it passes on to others."""
    found: dict[str, type[Message[Any]]] = {}
    seen |= {node}
    for target in dict.fromkeys(name for names in _passed_on(instances[node]).values() for name in names):
        if target in instances and target not in seen:
            found |= messages_of(target, instances, seen)
    found |= describe(registry.find(instances[node].kind, Path(instances[node].folder))).messages
    found.pop(Opaque.__name__, None)
    return found


def _passed_on(instance: Instance) -> dict[str, tuple[str, ...]]:
    """The links by which a node passes on what it does not decode, and who is at their ends."""
    kind = registry.find(instance.kind, Path(instance.folder))
    if Opaque not in kind._handlers:
        return {}
    links = [link.name for link in describe(kind).links.values() if Opaque in link.messages]
    return {name: instance.links.get(name, ()) for name in links}


def kinds_behind(nodes: Iterable[str], instances: Mapping[str, Instance]) -> dict[str, dict[str, tuple[str, ...]]]:
    """The kinds whose messages can be asked of others, which pass them on: by the kind of those, and by their links."""
    found: dict[str, dict[str, tuple[str, ...]]] = {}
    seen = list(nodes)
    for name in seen:  # which grows meanwhile
        for link, targets in _passed_on(instances[name]).items():
            known = found.setdefault(instances[name].kind, {})
            kinds = (instances[target].kind for target in targets if target in instances)
            known[link] = tuple(dict.fromkeys((*known.get(link, ()), *kinds)))
            seen += [target for target in targets if target in instances and target not in seen]
    return found


def build_message(
    kind: type[Actor], name: str, fields: list[str], body: str | None, messages: Messages | None = None
) -> Message[Any]:
    """A message that a kind handles, or one of `messages`. Raises UserError that lists what there is."""
    messages = describe(kind).messages if messages is None else messages
    if name not in messages:
        known = ", ".join(sorted(messages)) or "no messages"
        raise UserError(f"{kind.__name__} handles no {name!r}.{did_you_mean(name, messages)} It handles {known}")
    message = messages[name]
    known_fields = _fields(message)
    values: dict[str, Any] = {}
    if body is not None:
        values = _object(_standard_input() if body == "-" else body)
    for word in fields:
        field, equals, text = word.partition("=")
        if not equals:
            raise UserError(f"{word!r} is no FIELD=VALUE; {message.__name__} has {describe_fields(message)}")
        values[field] = text if field not in known_fields else _read(text, known_fields[field].type, message, field)
    for field in values:
        if field not in known_fields:
            hint = did_you_mean(field, known_fields)
            raise UserError(f"{message.__name__} has no field {field!r}.{hint} It has {describe_fields(message)}")
    for field, about in known_fields.items():
        if field not in values and about.required:
            raise UserError(f"{message.__name__} needs {field!r}; it has {describe_fields(message)}")
    built = message(**{field: _convert(value, known_fields[field], message) for field, value in values.items()})
    for field in known_fields:
        try:
            encoded(getattr(built, field))
        except UnicodeEncodeError:
            raise UserError(f"{message.__name__}.{field}: a text in a message is UTF-8") from None
    return built


def with_fields(message: Any, settings: list[str]) -> Any:
    """Return a message with the values of some `FIELD=VALUE` in place of its own. Raises UserError."""
    kind, known = type(message), _fields(type(message))
    values = {name: getattr(message, name) for name in known}
    for word in settings:
        field, equals, text = word.partition("=")
        if not equals or field not in known:
            problem = f"{kind.__name__} has no field {field!r}" if equals else f"{word!r} is no FIELD=VALUE"
            raise UserError(f"{problem}.{did_you_mean(field, known) * bool(equals)} It has {describe_fields(kind)}")
        values[field] = _convert(_read(text, known[field].type, kind, field), known[field], kind)
    try:
        return kind(**values)
    except (ValueError, TypeError) as refusal:
        raise UserError(f"{kind.__name__} refuses these values: {refusal}") from None


def describe_fields(message: type[Message[Any]]) -> str:
    """`name: str, count: int = 1`."""
    parts = []
    for field in _fields(message).values():
        text = f"{field.name}: {type_name(field.type)}"
        if field.default is not msgspec.NODEFAULT:
            text += f" = {written(field.default, field.type)}"
        elif field.default_factory is not msgspec.NODEFAULT:
            text += f" = {written(field.default_factory(), field.type)}"
        parts.append(text)
    return ", ".join(parts) or "no fields"


def _fields(message: type[Message[Any]]) -> dict[str, msgspec.structs.FieldInfo]:
    return {field.name: field for field in msgspec.structs.fields(message)}  # type: ignore[arg-type]


def _standard_input() -> str:
    """The text that comes by standard input, as people save it."""
    if not isinstance(sys.stdin, io.TextIOWrapper):
        return sys.stdin.read()
    try:
        return text_of(sys.stdin.buffer.read())
    except UnicodeDecodeError:
        raise UserError("--body: standard input is no UTF-8 text") from None


_decode_body = words.decoder(dict[str, Any])


def _object(text: str) -> dict[str, Any]:
    try:
        found: dict[str, Any] = _decode_body(text)
    except msgspec.MsgspecError as problem:
        because = str(problem).replace("`", "")
        raise UserError(f"--body is no JSON object: {because[:1].lower()}{because[1:]}") from None
    return found


def _convert(value: Any, field: msgspec.structs.FieldInfo, message: type[Message[Any]]) -> Any:
    """Check a value from `--body` or from a word as strictly as one from the wire."""
    try:
        return words.typed(value, field.type, is_code=True)
    except words.WrongValueError as problem:
        where = join(message.__name__, field.name, *problem.path)
        text = f"{problem.got}; it has {describe_fields(message)}" if problem.got else str(problem)
        raise UserError(f"{where}: {text}") from None


def _read(text: str, annotation: Any, message: type[Message[Any]], field: str) -> Any:
    """Return the plain value of a word for a field; `@file` is the content of the file."""
    where = f"{message.__name__}.{field}"
    kinds = [bare(arm) for arm in arms_of(annotation)]
    if text.startswith("@") and (str in kinds or bytes in kinds or Secret in kinds):
        return _file(text[1:], bytes in kinds, where)
    try:
        return words.read(text, annotation)
    except words.WrongValueError as problem:
        raise UserError(f"{where}: {problem}") from None


def _file(name: str, as_bytes: bool, where: str) -> bytes | str:
    try:
        content = Path(name).read_bytes()
        return content if as_bytes else text_of(content)
    except OSError as problem:
        raise UserError(f"{where}: {problem.strerror}: {name}") from None
    except UnicodeDecodeError:
        raise UserError(f"{where}: {name} is no UTF-8 text") from None
