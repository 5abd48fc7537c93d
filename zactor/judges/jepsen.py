"""Reads a history of Jepsen, in EDN or JSON: an array of operations, or one operation after another.

    {"type": "invoke", "f": "txn", "process": 0, "value": [["append", "x", 1], ["r", "y", null]]}
    {"type": "ok", "f": "txn", "process": 0, "value": [["append", "x", 1], ["r", "y", [2]]]}

A process has one operation at a time, which ends with "ok", "fail", or "info" for an unknown outcome. The order in
the file is the order of the events. An operation without an "invoke" may have begun at any time. Each call has the
invoked value as its only argument, and the answered value as its result. `jepsen_workloads.py` translates them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Container, Hashable, Iterator
from typing import Any

from msgspec.structs import replace

from zactor.errors import UserError
from zactor.judges.edn import edn_entries
from zactor.judges.history import Call, HistoryFile, Operation, Outcome, frozen
from zactor.judges.transactions.lists import FUNCTION, LIST_APPEND
from zactor.values.texts.phrases import shortened

_OUTCOMES: dict[str, Outcome] = {"ok": "ok", "fail": "failed", "info": "unknown"}

_START = re.compile(rb'\s*([\[(;]|#[\w.]+\s*\{|\{\s*:|\{.*"type"\s*:|\{(.*,)?\s*$)')
_EDN = re.compile(r"[\s\[]*([(;#]|\{\s*:)")
_GAP = re.compile(r"[\s,]*")
_FORM = 'expected an operation such as {"type": "ok", "process": 0, "value": [["append", "x", 1]]}'
_SCALARS = frozenset((int, str, type(None)))


def is_jepsen(first_line: bytes) -> bool:
    """Return whether the first line with any text begins a history of Jepsen, and not one of zactor."""
    return _START.match(first_line) is not None and b'"zactor_history"' not in first_line


def read_jepsen(text: str, name: str) -> HistoryFile:
    """Read the text of a history. Raises `UserError`, with the file's `name` and a line."""
    operations: list[Operation] = []
    running: dict[Hashable, int] = {}  # by process: the index of its open operation
    lines: list[int] = []
    entries = list(_of_clients(edn_entries(text, name) if _EDN.match(text) else _entries(text, name), name))
    other_keys = {str(key) for _, entry in entries if not isinstance(key := entry.get("key"), str | None)}
    at_ns = 0
    for line, entry in entries:
        if isinstance(time := entry.get("time"), int):  # an event without a time follows the one before it
            at_ns = max(0, time)
        try:
            _add(entry, len(lines), at_ns, operations, running, other_keys)
        except (UserError, RecursionError) as problem:
            raise UserError(f"{name}:{line}: {problem}") from None
        lines.append(line)
    if len({each.id for each in operations}) < len(operations):  # the judges tell operations apart by their ids
        operations = [replace(each, id=max(each.invoked, -1 - each.invoked)) for each in operations]
    return HistoryFile(LIST_APPEND, operations, len(lines), lines=lines)


def _of_clients(entries: Iterator[tuple[int, Any]], name: str) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield the entries of clients. Jepsen numbers these, and gives names to the nemesis and to other processes.

    Those write only entries of the type "info". A process with a name counts as a client if it writes another type, or
    calls a function that the clients call.
    """
    found = []
    for line, entry in entries:
        if not isinstance(entry, dict) or _word(entry.get("type")) not in ("invoke", *_OUTCOMES):
            raise UserError(f"{name}:{line}: found {shortened(json.dumps(entry), 80)}; {_FORM}")
        if _word(entry.get("process")) != "nemesis":
            found.append((line, entry))
    sure = [entry for _, entry in found if not isinstance(entry.get("process"), str) or _word(entry["type"]) != "info"]
    functions = {_word(entry.get("f")) for entry in sure}
    clients = {str(entry.get("process")) for _, entry in found if _word(entry.get("f")) in functions}
    return ((line, entry) for line, entry in found if str(entry.get("process")) in clients)


def _entries(text: str, name: str) -> Iterator[tuple[int, Any]]:
    """Yield each JSON value of the text, or of the array that the text is, with the line in which it begins."""
    decode = json.JSONDecoder().raw_decode
    start = _skip(text, 0)
    is_array = text.startswith("[", start)
    start = _skip(text, start + 1) if is_array else start
    end = len(text.rstrip())
    line = 1
    counted = 0
    while start < end and not (is_array and text[start] == "]" and start == end - 1):
        line += text.count("\n", counted, start)
        counted = start
        try:
            entry, start = decode(text, start)
        except json.JSONDecodeError as error:
            raise UserError(f"{name}:{error.lineno}: this is not JSON ({error.msg}); {_FORM}") from None
        except (ValueError, RecursionError):
            raise UserError(
                f"{name}:{line}: cannot read this JSON: a number is too long, or lists are nested too deeply; {_FORM}"
            ) from None
        yield line, entry
        start = _skip(text, start)
    if is_array and start >= end:
        raise UserError(f"{name}:{line}: the array ends here without its `]`, so the file is truncated")


def _skip(text: str, position: int) -> int:
    gap = _GAP.match(text, position)
    assert gap is not None, "a gap may be empty"
    return gap.end()


def _add(
    entry: dict[str, Any],
    position: int,
    at_ns: int,
    operations: list[Operation],
    running: dict[Hashable, int],
    other_keys: Container[str],
) -> None:
    """Begin or end an operation by the event at a position. Raises `UserError`.

    `other_keys` has the texts of the keys that are no texts. A text among them gets quotes, since "1" is not the key 1.
    """
    process = frozen(entry.get("process"))
    steps = _steps(entry.get("value"))
    word = _word(entry["type"])
    if word == "invoke" and process in running:
        raise UserError(
            f"process {process} has an open operation, but the history shows it beginning another. Add an event "
            "that ends the first operation; use the type 'info' if its outcome is unknown"
        )
    key = "" if entry.get("key") is None else str(entry["key"])
    if process not in running:
        if isinstance(entry.get("key"), str) and key in other_keys:
            key = json.dumps(key)
        number = index if isinstance(index := entry.get("index"), int) else position
        call = Call(_word(entry.get("f")) or FUNCTION, key, (steps,), known=False)
        running[process] = len(operations)
        invoked = position if word == "invoke" else -1 - position  # before all events, and still names its own
        client = "" if process is None else str(process)
        operations.append(Operation(number, client, call, invoked, at_ns))
    if word != "invoke":
        place = running.pop(process)
        begun = operations[place]
        if begun.call.function != FUNCTION and _word(entry.get("f")) not in ("", begun.call.function):
            raise UserError(f"process {process} ends {entry['f']}, but has invoked {begun.call.function}")
        if key and begun.call.key not in (key, json.dumps(key)):
            invoked_key = begun.call.key or "it without a key"
            raise UserError(f"process {process} ends an operation on the key {key}, but has invoked {invoked_key}")
        if word == "ok" and entry.get("error") and begun.call.function not in ("read", "get"):  # as for a missing key
            raise UserError(f"process {process} ends with 'ok', so its `error` would be ignored; use 'fail' or 'info'")
        if word == "ok":
            begun = replace(begun, call=replace(begun.call, result=steps, known=True), completed=position)
        operations[place] = replace(begun, ended_ns=at_ns, outcome=_OUTCOMES[word])


def _steps(value: Any) -> Any:
    """Return the value of an operation as a history holds it. A converter may have left the colons of keywords."""
    if not isinstance(value, list):
        return frozen(value)
    return tuple((_word(step[0]), *map(_part, step[1:])) if _is_step(step) else frozen(step) for step in value)


def _is_step(value: Any) -> bool:
    return isinstance(value, list) and bool(value) and _word(value[0]) in ("r", "read", "w", "write", "append")


def _part(value: Any) -> Any:
    """Return a key, a value or the list of a read. Most of a history is such lists, and `frozen` is slow for them."""
    if type(value) in _SCALARS:
        return value
    return tuple(value) if isinstance(value, list) and _SCALARS.issuperset(map(type, value)) else frozen(value)


def _word(value: Any) -> str:
    return value.removeprefix(":") if isinstance(value, str) else ""
