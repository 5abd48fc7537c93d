"""Formats recorded messages for people, with field names from the recordings' heads. No user's class is imported.

An envelope carries an encoded value of the user: a message, an answer, or the result of a step. Every tool shows
that value, and never its bytes: see `envelopes.py`, `unwrap` and `Contents.fields`. So does a message of
Raft or Paxos with the commands of its state machine: see `commands.py`.
"""

from __future__ import annotations

import contextlib
import functools
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.debug.display.commands import COMMAND_FORMS, NO_MACHINE, command_form, opened_answer
from zactor.debug.display.envelopes import EnclosedMessage, NamedValue, ShownField, form_of
from zactor.debug.display.packet_texts import PACKETS, brief_fields
from zactor.debug.display.plain import arms_of, decoded, decoded_layout, item_layout
from zactor.debug.display.plain import stored_for_people as stored_for_people
from zactor.errors import is_own_file
from zactor.kernel.formats.layouts import MARK
from zactor.message import BUILT_IN, Opaque
from zactor.recording.handlers import Handling
from zactor.recording.machines import MachineShapes
from zactor.recording.values import LostValue
from zactor.values.secrets.secret import BLANK, hidden, hidden_in_bytes
from zactor.values.texts.phrases import cut_after

if TYPE_CHECKING:
    from zactor.recording.scan import RecordingFacts

LENGTH_MAX = 2_000
"""The most characters of a field that are shown and searched."""

CARRIERS = tuple(wire for wire, form in COMMAND_FORMS.items() if form.has_answers)
"""The messages in which a client gives commands and queries to a state machine."""

_SHIPPED_FILE = re.compile(
    r"/(zactor/(stateful|replication|kernel|classes)|nodes/(balancer|files|kv|ntp|paxos|ptp|raft))/"
)

Fields = dict[str, str]
"""The fields of a message as texts, by name, or by position if no recording has the names."""


class Contents:
    """Decodes and formats recorded messages, by the handlers and layouts that the heads of the recordings describe."""

    def __init__(self, heads: Iterable[RecordingFacts] = ()) -> None:
        self.handlers: dict[str, dict[str, Handling]] = {}
        """The handlers by node and wire name. Children's handlers are under "", since heads do not name children."""
        self._layouts: dict[str, bytes] = {}  # by wire name with a mark; without a mark, the last layout that was added
        self._answers: dict[str, bytes] = {}
        self._machines: dict[str, MachineShapes] = {}  # by node
        self._shipped: dict[str, bool] = {}  # by node: whether its class is a part of zactor
        self._commands: set[str] = set()
        self.is_inner = functools.lru_cache(4096)(self._is_inner)
        for about in heads:
            self.add(about)

    def add(self, about: RecordingFacts) -> None:
        """Add the layouts and handlers from the head of a recording."""
        self.is_inner.cache_clear()
        for wire, (mark, text) in about.layouts.items():
            self._layouts[wire] = self._layouts[wire + mark] = text
        for nodes, shapes in about.machines:
            self._machines |= dict.fromkeys(nodes, shapes)
            for shape in (shapes.commands, shapes.queries):
                with contextlib.suppress(*_MISFITS):
                    self._commands.update(_struct_names(decoded_layout(shape.layout)))
        for code in about.code:
            is_shipped = code.is_shipped
            if is_shipped is None:
                is_shipped = bool(code.handlers) and all(_is_shipped(each.file) for each in code.handlers.values())
            self._shipped |= dict.fromkeys(code.nodes, is_shipped)
            for node in code.nodes or [""]:
                self.handlers.setdefault(node, {}).update(code.handlers)
            for wire, each in code.handlers.items():
                self._layouts[wire] = each.fields
                self._answers[wire] = each.answer

    def handler(self, actor: str, kind: str) -> Handling | None:
        """Return the description of the handler that an actor has for a wire name, or None."""
        known = self.handlers.get(actor) or self.handlers.get("", {})
        return known.get(wire_of(kind)) or known.get(Opaque.wire)

    def has_users_handler(self, actor: str, kind: str) -> bool:
        """Return whether an actor gives a message to the user's own code."""
        handler = self.handler(actor, kind)
        return bool(handler and handler.file and not self._is_shipped(actor) and not _is_shipped(handler.file))

    def place(self, actor: str, kind: str) -> str:
        """Return the place of the user's handler for a message, as `shop.py:60`, or ""."""
        handler = self.handler(actor, kind)
        if handler is None or not self.has_users_handler(actor, kind):
            return ""
        return f"{handler.file.rpartition('/')[2]}:{handler.line}"

    def forwards(self, actor: str, kind: str) -> bool:
        """Return whether an actor takes a message undecoded, to pass it on."""
        known = self.handlers.get(actor, {})
        return Opaque.wire in known and wire_of(kind) not in known

    def is_balancer(self, actor: str) -> bool:
        """Return whether an actor is zactor's balancer."""
        return self._shipped.get(actor, False) and Opaque.wire in self.handlers[actor]

    def _is_inner(self, sender: str, target: str, kind: str) -> bool:
        """Return whether a message stays within zactor's own systems, and is no user's request that they pass on."""
        is_passed = self.forwards(sender, kind) and sender != target
        return self._is_shipped(sender) and self._is_shipped(target) and not is_passed

    def _is_shipped(self, actor: str) -> bool:
        while actor and actor not in self._shipped:  # a child counts with its node
            actor = actor.rpartition("/")[0]
        return self._shipped.get(actor, False)

    def commands(self) -> set[str]:
        """Return the class names in the commands and queries of the run's state machines."""
        return self._commands

    def may_show(self, kind: str, name: str) -> bool:
        """Return whether a message has this name, or may carry a command of this name."""
        return name in (wire_of(kind), short_name(kind)) or (name in self._commands and wire_of(kind) in CARRIERS)

    def named_values(self, name: str, kind: str, body: bytes, ends: Sequence[str]) -> list[dict[str, Any]]:
        """Return the fields of a message if it has this name, or else those of each such command in the message."""
        values = self.values(kind, body, ends)
        return [values] if name in (wire_of(kind), short_name(kind)) else list(_structs_named(name, values))

    def machine_of(self, ends: Sequence[str]) -> MachineShapes:
        """Return the types of the state machine of the first of these nodes that has one."""
        return next((self._machines[each] for each in ends if each in self._machines), NO_MACHINE)

    def fields(self, kind: str, body: bytes, ends: Sequence[str] = ()) -> Fields:
        """Return the fields of a message. `kind` is its wire name, with or without the mark of its layout.

        `ends` are the message's target and sender, whose state machine says what the commands in the message mean.
        """
        if (inner := unwrap(kind, body)) is not None:
            self._learn(inner)
            return self.fields(inner.wire + inner.mark, inner.body)
        value = decoded(body)
        layout = self._layout_of(kind)
        with contextlib.suppress(*_MISFITS):
            if (shown := self._shown_fields(kind, value, ends)) is not None:
                return {name: _text(each, inner) for name, each, inner in shown}
            if (named := _named(value, layout)) is not None:
                return named
        parts = value if isinstance(value, list) else [value]
        return {str(index): _safe_text(each, None) for index, each in enumerate(parts)}

    def values(self, kind: str, body: bytes, ends: Sequence[str] = ()) -> dict[str, Any]:
        """Return a message's fields as plain values, with structs as dicts. Empty if the layout is unknown."""
        with contextlib.suppress(*_MISFITS):
            value = decoded(body)
            found = _value(value, self._layout_of(kind))
            if isinstance(found, dict):
                shown = self._shown_fields(kind, value, ends) or ()
                return {name: _value(each, inner) for name, each, inner in shown} | found
        return {}

    def _shown_fields(self, kind: str, value: Any, ends: Sequence[str]) -> list[ShownField] | None:
        """Return the fields to show for a message that carries encoded values, or None to show its own fields."""
        if kind.startswith(PACKETS) and (fields := _by_name(value, self._layout_of(kind))) is not None:
            return [ShownField(*each) for each in brief_fields({name: each for name, each, _ in fields}).items()]
        machine = self.machine_of(ends)
        form = command_form(wire_of(kind), machine)
        if form is None:
            return _envelope_fields(kind, value)
        own = {field[0]: ShownField(*field) for field in _by_name(value, self._layout_of(kind)) or ()}
        try:
            opened = form.read(own.pop(form.field).value, machine)
        except _MISFITS:  # the field is in no recording, or the log has no commands, as that of a shard
            return None
        return [*(ShownField(name, each) for name, each in opened.items()), *own.values()]

    def paths(self, name: str) -> set[str]:
        """Return the field names of all versions of a message type, nested fields included: `order`, `item.price`."""
        kinds = [kind for kind in self._layouts if name in (wire_of(kind), short_name(kind))]
        with contextlib.suppress(*_MISFITS):
            return {path for kind in kinds for path in _paths(self._layout_of(kind))}
        return set()

    def names(self) -> list[str]:
        """Return the class names of all known messages, without zactor's own messages."""
        return sorted({short_name(kind) for kind in self._layouts if not kind.startswith((BUILT_IN, Opaque.wire))})

    def _layout_of(self, kind: str) -> Any:
        return decoded_layout(self._layouts.get(kind) or self._layouts.get(wire_of(kind), b""))

    def _learn(self, inner: EnclosedMessage) -> None:
        """Remember the layout that an envelope carries, since the message's receiver may be in no recording."""
        if inner.layout:
            self._layouts.setdefault(inner.wire + inner.mark, inner.layout)

    def text(self, kind: str, body: bytes, ends: Sequence[str] = ()) -> str:
        """Return a message in one line: `Deposit(cents=2500, note="")`."""
        inner = unwrap(kind, body)
        return call_of(short_name(kind if inner is None else inner.wire), self.fields(kind, body, ends))

    def answer(self, kind: str, body: bytes, ends: Sequence[str] = (), *, is_error: bool) -> str:
        """Format the encoded answer to a message with the wire name `kind`, or the error in the answer's place."""
        value = decoded(body)
        if is_error and (error := error_in(value)) is not None:
            name, text = error
            return f"{short_name(name)}: {text}"[:LENGTH_MAX]
        if (form := COMMAND_FORMS.get(wire_of(kind))) is not None and form.has_answers:
            with contextlib.suppress(*_MISFITS):
                return _text(opened_answer(value, self.machine_of(ends)), None)
        return _safe_text(value, decoded_layout(self._answers.get(wire_of(kind), b"")))


def _is_shipped(file: str) -> bool:
    """Return whether a recorded file is zactor's. Another installation may have written the recording."""
    return is_own_file(file) or _SHIPPED_FILE.search(file) is not None


def _struct_names(layout: Any) -> Iterator[str]:
    for arm in arms_of(layout):
        if arm[0] == "many":
            yield from _struct_names(arm[-1])
        elif arm[0] in ("array", "object"):
            _sort, name, fields, *_ = arm
            yield name
            for _, inner, *_ in fields:
                yield from _struct_names(inner)


def _structs_named(name: str, value: Any) -> Iterator[dict[str, Any]]:
    if isinstance(value, dict) and value.get("type") == name:
        yield value
    if isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _structs_named(name, item)


def error_in(value: Any) -> tuple[str, str] | None:
    """Return the wire name and the text of a decoded error, as a frame or as `freeze` has it. None if it is damaged."""
    if not isinstance(value, list) or not value[2:]:
        return None
    if len(value) == 3:  # of a frame, which begins with the wire name and the text
        return str(value[0]), str(value[1])
    sort, _module, name, *_ = value  # of `freeze`: "error" is a `Failure`, which ends with wire name and text
    return str(value[-2] if sort == "error" else name), str(value[-1])


def text_of_value(value: Any) -> str:
    """Return a decoded value for people, with its secrets hidden."""
    return _safe_text(value, None)


def plain_value(value: Any) -> Any:
    """Return a decoded value for JSON, with its secrets hidden. A struct is a dict with its class as `type`."""
    return _value(value, None)


def unwrap(kind: str, body: bytes) -> EnclosedMessage | None:
    """Return the user's message in an envelope, such as the start of a run. None for all other messages.

    An envelope that was too large for its recording, or is damaged, gives None, too.
    """
    read_message = form_of(wire_of(kind)).message
    if read_message is None:
        return None
    try:
        return read_message(decoded(body))
    except _MISFITS:
        return None


def wire_of(kind: str) -> str:
    """Return a wire name without the mark of its layout."""
    return kind.partition(MARK)[0]


def short_name(kind: str) -> str:
    """Return the name of a message's class: `Deposit` for `bank.Deposit`."""
    return wire_of(kind).rpartition(".")[2]


def call_of(name: str, fields: Fields) -> str:
    """Format a name and its fields like a call: `Deposit(cents=2500)`."""
    return f"{name}({', '.join(f'{key}={value}' for key, value in fields.items())})"


_MISFITS = (msgspec.ValidationError, LookupError, TypeError, ValueError, RecursionError, ArithmeticError)
"""Errors of a layout that is damaged, or of a value that is too deep or too long for Python to write."""


_quoted = json.JSONEncoder(ensure_ascii=False).encode


def _envelope_fields(kind: str, value: Any) -> list[ShownField] | None:
    """Return the fields to show for a message that wraps a user's message, or None to show its own fields."""
    read_fields = form_of(wire_of(kind)).fields
    return read_fields(value) if read_fields is not None and isinstance(value, list) else None


def _by_name(value: Any, layout: Any) -> list[tuple[str, Any, Any]] | None:
    """Return the name, value and layout of each field, or None if the value does not fit the layout of a struct."""
    if layout.__class__ is not list:  # `Node` in `kernel/formats/layouts.py` describes these lists
        return None
    if layout[0] == "array" and value.__class__ is list:
        _, tag, fields, *_ = layout
        extra = len(value) - len(fields)
        if extra == 0 or (extra == 1 and value[0] == tag):  # a tagged struct has its tag before the fields
            return [(str(name), each, inner) for (name, inner, *_), each in zip(fields, value[extra:], strict=True)]
    if layout[0] == "object" and value.__class__ is dict:
        _, _, fields, *_ = layout
        types = {name: inner for name, inner, *_ in fields}
        if value.keys() - {"type"} <= types.keys():
            return [(name, each, types.get(name)) for name, each in value.items()]
    return None


def _named(value: Any, layout: Any) -> Fields | None:
    fields = _by_name(value, layout)
    return None if fields is None else {name: _text(each, inner) for name, each, inner in fields}


_DECIMALS = ("Decimal", ["union", ["Decimal", "NoneType"]])
"""The layouts whose strings are decimal numbers."""


def _value(value: Any, layout: Any) -> Any:
    if isinstance(value, NamedValue):
        return {"type": value.name} | {name: _value(each, None) for name, each in value.fields.items()}
    if not isinstance(value, list | dict | tuple | set | frozenset):
        if value.__class__ is str and layout in _DECIMALS:
            return Decimal(value)
        return hidden(value) if value.__class__ is str else value
    arms = arms_of(layout)
    for arm in arms:
        if (fields := _by_name(value, arm)) is not None:
            return {name: _value(each, inner) for name, each, inner in fields}
        if arm[0] == "tuple" and len(arm[1]) == len(value):
            return [_value(each, inner) for each, inner in zip(value, arm[1], strict=True)]
    inner = item_layout(arms)
    if isinstance(value, dict):
        return {hidden(key): _value(each, inner) for key, each in value.items()}
    return [_value(each, inner) for each in value]


def _paths(layout: Any, above: str = "") -> Iterator[str]:
    for arm in arms_of(layout):
        if arm[0] == "many":
            yield from _paths(arm[-1], above)
        elif arm[0] in ("array", "object"):
            _sort, _class_name, fields, *_ = arm
            for name, inner, *_ in fields:
                yield f"{above}{name}"
                yield from _paths(inner, f"{above}{name}.")


def _safe_text(value: Any, layout: Any) -> str:
    try:
        return _text(value, layout)
    except _MISFITS:
        return "(it cannot be shown)"


def _text(value: Any, layout: Any) -> str:
    kind = value.__class__
    if kind is int:
        return str(value)
    if kind is str:
        text = hidden(value)
        is_all_secret = text == BLANK and value != BLANK
        text = BLANK if is_all_secret else _quoted(text)
    elif kind is bytes:
        text = "(bulk)" if layout == "Bulk" else repr(hidden_in_bytes(value[:LENGTH_MAX]))
    elif kind is NamedValue:
        text = call_of(value.name, {name: _text(each, None) for name, each in value.fields.items()})
    elif isinstance(value, list | dict | tuple | set | frozenset):
        text = _parts(value, layout)
    elif kind is LostValue:
        text = f"(not recorded: {value.because})"
    else:
        text = _quoted(value) if value is None or kind is bool else str(value)
    return cut_after(text, LENGTH_MAX)


def _parts(value: Any, layout: Any) -> str:
    arms = arms_of(layout)
    fitting = [(arm[1], named) for arm in arms if (named := _named(value, arm)) is not None]
    if len(fitting) == 1:
        return call_of(*fitting[0])
    inner = item_layout(arms)
    items = list(value)[: LENGTH_MAX // 2]  # `_text` would cut off further items anyway
    if isinstance(value, dict):
        return f"{{{', '.join(f'{_text(key, None)}: {_text(value[key], inner)}' for key in items)}}}"
    return f"[{', '.join(_text(each, inner) for each in items)}]"
