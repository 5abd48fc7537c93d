"""Text on the command line: parses the steps and conditions of transactions, and formats items."""

from __future__ import annotations

import shlex
from base64 import b64encode
from collections.abc import Sequence
from typing import Any, cast, get_args

from zactor.errors import UserError
from zactor.values.texts.text import harmless

from . import operations as op


def typed(word: str) -> bytes:
    """Return the bytes of a word of the command line, also if they are no UTF-8."""
    return word.encode("utf-8", "surrogateescape")


def text(content: bytes) -> str:
    """Decode a key or a value. Bytes that are not UTF-8 are shown as escapes."""
    return content.decode("utf-8", "backslashreplace")


def is_text(content: bytes) -> bool:
    """Return whether a value is readable text: UTF-8 without control characters except tabs and newlines."""
    shown = text(content)
    return shown.encode() == content and harmless(shown) == shown


def as_object(item: op.Item) -> dict[str, Any]:
    """Return the fields of an item for `--json`, with the key and the value as texts."""
    return {
        "key": text(item.key),
        "value": text(item.value),
        "created": item.created,
        "modified": item.modified,
        "version": item.version,
        "lease": item.lease,
        **exact("key", item.key),
        **exact("value", item.value),
    }


def exact(field: str, content: bytes | Sequence[bytes]) -> dict[str, Any]:
    """Return `{"FIELD_base64": ...}` for `--json` if the bytes are not valid UTF-8, and else an empty dict.

    The escapes of such bytes could also be a real text, so only base64 gives a program the exact bytes.
    """
    several = [content] if isinstance(content, bytes) else content
    if all(text(each).encode() == each for each in several):
        return {}
    encoded = [b64encode(each).decode() for each in several]
    return {f"{field}_base64": encoded[0] if isinstance(content, bytes) else encoded}


def parse_condition(written: str) -> op.Condition:
    """Parse a condition: `KEY version|created|modified|lease|value =|!=|<|> EXPECTED`. Raises `UserError`."""
    words = _split(written)
    if len(words) != 4:
        raise UserError(
            f"{written!r} is not a condition; expected four words, such as `KEY version = 0` or `KEY value != text`"
        )
    key, target, relation, expected = words
    if target not in get_args(op.Target):
        raise UserError(
            f"unknown field {target!r} in the condition {written!r}; the fields are {', '.join(get_args(op.Target))}"
        )
    if relation not in get_args(op.Relation):
        raise UserError(
            f"unknown operator {relation!r} in the condition {written!r}; use one of {' '.join(get_args(op.Relation))}"
        )
    is_number = expected.isascii() and expected.isdigit()
    if target != "value" and not is_number:
        raise UserError(f"{expected!r} in {written!r} must be a number, since it is compared with the key's {target}")
    value = typed(expected) if target == "value" else int(expected)
    return op.Condition(typed(key), cast("op.Target", target), cast("op.Relation", relation), value)


def parse_step(written: str) -> op.Step:
    """Parse a step: `put KEY VALUE`, `delete KEY [END]`, `get KEY` or `range KEY END`. Raises `UserError`."""
    match _split(written):
        case ["put", key, value]:
            return op.Put(typed(key), typed(value))
        case ["delete", key]:
            return op.Delete(typed(key))
        case ["delete", key, end]:
            return op.Delete(typed(key), typed(end))
        case ["get", key]:
            return op.Get(typed(key))
        case ["range", key, end]:
            return op.Range(typed(key), typed(end))
    raise UserError(
        f"{written!r} is not a step of a transaction; expected `put KEY VALUE`, `delete KEY [END]`, `get KEY` or "
        "`range KEY END`"
    )


def open_range(key: bytes, end: bytes | None) -> str:
    """Return a warning if a range has an empty bound, as from an unset variable of a script. Else return ""."""
    if end is None or (key and end):
        return ""
    if key:
        return f"an empty END stands for all keys from {text(key)} on"
    return (
        f"an empty KEY stands for all keys before {text(end)}"
        if end
        else "an empty prefix or range stands for all keys"
    )


def _split(written: str) -> list[str]:
    try:
        return shlex.split(written)
    except ValueError as error:
        raise UserError(f"{written!r} cannot be split into arguments: {error}") from None


def answer_lines(answer: Any) -> list[str]:
    """Return the lines that show the answer to a step of a transaction."""
    match answer:
        case op.Written():
            return ["put"]
        case op.Deleted():
            return [f"{answer.count} deleted"]
        case op.Found():
            return ["not found"] if answer.item is None else [item_line(answer.item)]
    return [item_line(item) for item in answer.items]


def item_line(item: op.Item) -> str:
    """Format an item as its key and its value."""
    return f"{text(item.key)}  {text(item.value)}"


def change_line(item: op.Item) -> str:
    """Format a change for `kv watch`: the revision, `put` or `delete`, the key, and the value of a put."""
    if not item.version:
        return f"{item.modified}  delete  {text(item.key)}"
    return f"{item.modified}  put  {item_line(item)}"
