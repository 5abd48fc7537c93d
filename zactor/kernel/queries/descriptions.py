"""Descriptions of an actor's messages as plain values, and messages from the arguments of a command.

These functions run wherever the classes are: in the node's process (`describing.py`), or in a client.
"""

from __future__ import annotations

import inspect
from typing import Any, Literal, TypeAlias

import msgspec

from zactor.actor import Actor, describe
from zactor.errors import Failure, Refused, UserError
from zactor.kernel.formats.layouts import Layout, layout_of
from zactor.kernel.formats.machine_calls import level_of
from zactor.message import Message, Opaque, is_stream, item_type
from zactor.values.input import words
from zactor.values.input.exact import exact_json
from zactor.values.secrets.secret import BLANK, Secret, holds_secret, is_secret
from zactor.values.texts.text import did_you_mean, join
from zactor.values.types.shapes import arms_of, bare
from zactor.values.wire.codec import encoded, packed

Takes: TypeAlias = Literal["bytes", "secret", "text", "word"]
"""How a field takes the content of a file: unchanged, as a text without the line end, as a text, or as one word."""


class FieldDescription(msgspec.Struct, frozen=True):
    """A field of a message, with type and default as text. A field without a default is required."""

    name: str
    type: str
    default: str | None
    takes: Takes
    holds_secret: bool

    def __str__(self) -> str:
        return f"{self.name}: {self.type}" + ("" if self.default is None else f" = {self.default}")


class MessageDescription(msgspec.Struct, frozen=True):
    """A class of messages. `about` is the docstring, and `answer` is the name of the answer's type."""

    name: str
    wire: str
    about: str
    fields: tuple[FieldDescription, ...]
    answer: str
    has_plain_answer: bool
    """Whether the answer is None, a text, an integer or a truth value, for which msgpack needs no class."""
    is_idempotent: bool
    layout: Layout
    is_stream: bool = False
    """Whether the handler yields. Then `answer` and `has_plain_answer` are about the items."""
    level: str | None = None
    """For the method of a machine: the level of a query, or "" for a command."""

    def listed(self) -> str:
        """Return the fields as text: `name: str, count: int = 1`."""
        return ", ".join(map(str, self.fields)) or "no fields"


class KindDescription(msgspec.Struct, frozen=True):
    """The messages that a kind handles, by name, and the links that get all other messages.

    `refusals` are the wire names of the subclasses of `Refused` in the node's process.
    """

    name: str
    messages: dict[str, MessageDescription]
    passes_on: tuple[str, ...]
    refusals: tuple[str, ...]


class FieldArgument(msgspec.Struct, frozen=True):
    """The text for one field; without `field`, JSON for all fields. Recordings blank a text that comes as `secret`."""

    field: str
    content: bytes = b""
    secret: Secret | None = None
    is_content: bool = False
    """Whether the text is the content of a file, in which `null` is no special word."""

    @classmethod
    def of(cls, field: str, text: str, *, is_secret: bool, is_content: bool = False) -> FieldArgument:
        """Return the argument for a text, which may have escaped bytes that are no UTF-8, as `sys.argv` does."""
        if is_secret:
            return cls(field, b"", Secret(text), is_content)
        return cls(field, text.encode("utf-8", "surrogateescape"), None, is_content)

    def text(self) -> str:
        """Return the text that was given to `of`."""
        return self.content.decode("utf-8", "surrogateescape") if self.secret is None else self.secret.reveal()


class ShownAnswer(msgspec.Struct, frozen=True):
    """An answer for people: always as JSON, and a text also unchanged."""

    json: str
    text: str | None


def messages_of(kind: type[Actor], machine: Any = None) -> dict[str, type[Message[Any]]]:
    """Return the messages of a kind by name, with the methods of the typed `machine` that a peer runs."""
    calls = getattr(machine, "__zactor_calls__", {})
    return describe(kind).messages | {name: handler.message for name, handler in calls.items()}


def description_of(kind: type[Actor], machine: Any = None) -> KindDescription:
    """Describe the messages of a kind, and those of its machine."""
    handled = messages_of(kind, machine).items()
    messages = {
        name: msgspec.structs.replace(described(each), name=name) for name, each in handled if each is not Opaque
    }
    refusals = tuple(wire for wire, each in Failure.by_wire.items() if issubclass(each, Refused))
    return KindDescription(kind.__name__, messages, passes_on(kind), refusals)


def passes_on(kind: type[Actor]) -> tuple[str, ...]:
    """Return the links by which a kind forwards undecoded messages."""
    links = describe(kind).links.values() if Opaque in kind._handlers else ()
    return tuple(link.name for link in links if Opaque in link.messages)


def described(message: type[Message[Any]]) -> MessageDescription:
    """Describe a message."""
    answer = output_of(message)
    return MessageDescription(
        name=message.__name__,
        wire=message.wire,
        about=inspect.cleandoc(message.__doc__ or ""),
        fields=tuple(map(_described_field, _fields(message).values())),
        answer=words.type_name(answer),
        has_plain_answer=all(arm in (None, type(None), str, int, bool) for arm in arms_of(answer)),
        is_idempotent=message.idempotent,
        layout=layout_of(message),
        is_stream=is_stream(message),
        level=level_of(message),
    )


def output_of(message: Any) -> Any:
    """Return the type of a message's answer, or of a stream's items."""
    return item_type(message) if is_stream(message) else message.answer


def _described_field(field: msgspec.structs.FieldInfo) -> FieldDescription:
    default = None
    if field.default is not msgspec.NODEFAULT:
        default = words.written(field.default, field.type)
    elif field.default_factory is not msgspec.NODEFAULT:
        default = words.written(field.default_factory(), field.type)
    takes = _takes(field.type)
    return FieldDescription(field.name, words.type_name(field.type), default, takes, holds_secret(field.type))


def _takes(annotation: object) -> Takes:
    kinds = [bare(arm) for arm in arms_of(annotation)]
    if bytes in kinds:
        return "bytes"
    if any(map(is_secret, kinds)):
        return "secret"
    return "text" if str in kinds else "word"


def built(message: type[Message[object]], given: tuple[FieldArgument, ...], start: object = None) -> Message[object]:
    """Make a message from arguments; the last for a field wins. `start` has the other fields. Raises `UserError`."""
    known = _fields(message)
    written: dict[str, object] = {}
    for word in given:
        if not word.field:
            written |= _object(word.text())
        else:
            written[word.field] = _read(word, known[word.field], message) if word.field in known else None
    for name in written:
        if name not in known:
            hint = did_you_mean(name, known)
            raise UserError(f"{message.__name__} has no field {name!r}.{hint} It has {described(message).listed()}")
    for name, field in known.items():
        if name not in written and field.required and start is None:
            raise UserError(
                f"{message.__name__} needs {name!r}, which was not given; its fields are {described(message).listed()}"
            )
    values = {} if start is None else {name: getattr(start, name) for name in known}
    values |= {name: _convert(value, known[name], message) for name, value in written.items()}
    for name, value in values.items():
        try:
            encoded(packed(value, known[name].type))
        except UnicodeEncodeError:
            raise UserError(f"{message.__name__}.{name}: the text must be valid UTF-8") from None
    try:
        made = message(**values)
    except (ValueError, TypeError) as refusal:
        raise UserError(f"{message.__name__} refuses these values: {refusal}") from None
    return made


def shown(answer: object, *, is_exact: bool = False) -> ShownAnswer:
    """Return an answer for people. `is_exact` chooses the form of JSON that names the types."""
    if is_exact:
        return ShownAnswer(exact_json(answer).decode(), None)
    return ShownAnswer(words.to_json(words.plain(answer)), str.__str__(answer) if isinstance(answer, str) else None)


def _fields(message: type[Message[object]]) -> dict[str, msgspec.structs.FieldInfo]:
    return {field.name: field for field in msgspec.structs.fields(message)}  # type: ignore[arg-type]


_decode_body = words.decoder(dict[str, Any])


def _object(text: str) -> dict[str, object]:
    try:
        found: dict[str, Any] = _decode_body(text)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as problem:
        because = str(problem).replace("`", "")
        first = because[:1] if because.startswith("JSON") else because[:1].lower()
        raise UserError(f"--body is not a JSON object: {first}{because[1:]}") from None
    return found


def _read(word: FieldArgument, field: msgspec.structs.FieldInfo, message: type[Message[object]]) -> object:
    """Return the plain value of an argument for a field."""
    if word.is_content:
        return word.text().encode("utf-8", "surrogateescape") if _takes(field.type) == "bytes" else word.text()
    try:
        return words.read(word.text(), field.type)
    except words.WrongValueError as problem:
        text = str(problem) if word.secret is None else str(problem).replace(repr(word.text()), BLANK)
        raise UserError(f"{message.__name__}.{field.name}: {text}") from None


def _convert(value: object, field: msgspec.structs.FieldInfo, message: type[Message[object]]) -> object:
    """Check a value from `--body` or from an argument as strictly as a value from the wire."""
    try:
        return words.typed(value, field.type, is_code=True)
    except words.WrongValueError as problem:
        where = join(message.__name__, field.name, *problem.path)
        text = f"{problem.got}; it has {described(message).listed()}" if problem.got else str(problem)
        raise UserError(f"{where}: {text}") from None
