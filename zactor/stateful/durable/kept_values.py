"""Tries new code on the messages in outboxes, and on the answers that are kept for idempotency keys. Pure.

Both must still be delivered, so code that cannot read these values is refused. The same rule for parked messages and
the answers of sessions could block a deploy for ever, since neither expires. Such a value fails only at a read, with an
error that names the misfit.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

import msgspec

from zactor.errors import Failure, plugin_name
from zactor.kernel.formats.layouts import MARK
from zactor.stateful.durable.entries import IDEMPOTENT, LAYOUT, OUTGOING
from zactor.stateful.durable.kept_conversion import SHAPES_SIGN, converted, has_changed, shapes_id_in
from zactor.values.storing import droppable_fields
from zactor.values.texts.phrases import counted

FAILURE = "!"
"""Stands in the place of a mark for the answers that are failures."""


class KeptValue(msgspec.Struct, array_like=True, frozen=True):
    """A message that waits for `receiver`, or without a receiver a kept answer. A failure's `kind` is the wire name."""

    receiver: str
    mark: str
    kind: str
    body: bytes


def shapes_in(values: Mapping[str, Any]) -> dict[str, bytes]:
    """Return the shapes of kept values among some entries, by mark."""
    prefix = LAYOUT + SHAPES_SIGN
    return {name[1:]: content for name, content in values.items() if name.startswith(prefix)}


def layouts_in(values: Mapping[str, Any]) -> dict[str, bytes]:
    """Return the layouts of the kept values that have shapes among some entries, by kind."""
    return {name[1:]: text for name, text in values.items() if name[0] == LAYOUT and shapes_id_in(name)}


def changed_shapes_ids(shapes: Mapping[str, bytes]) -> list[str]:
    """Return the marks of the shapes that the code does not have any more."""
    return [mark for mark, content in shapes.items() if has_changed(content)]


def kept_value(receiver: str, kept: Any) -> KeptValue:
    """Describe a message or an answer as it is kept."""
    if len(kept) != 2:
        wire, *_ = kept
        return KeptValue("", FAILURE, wire, b"")
    kind, body = kept
    return KeptValue(receiver, shapes_id_in(kind), kind, body)


def kept_in(values: Mapping[str, Any], marks: Collection[str], now_ns: int) -> Iterator[tuple[str, KeptValue]]:
    """Yield the outgoing messages and unexpired answers that have one of `marks`, each with the entry's name."""
    for name, entry in values.items():
        if name[0] == OUTGOING:
            _, _, receiver = name.partition(" ")
            found = kept_value(receiver, entry[:2])
        elif name[0] == IDEMPOTENT:
            expires_ns, _, _, answer = entry
            if expires_ns <= now_ns:
                continue
            found = kept_value("", answer)
        else:
            continue
        if found.mark in marks:
            yield name, found


class KeptCheck:
    """Counts the kept values of a node that the code cannot read, by the reason."""

    def __init__(self, node: str) -> None:
        self._node = node
        self.layouts: dict[str, bytes] = {}  # by kind
        self._counts: Counter[tuple[str, str]] = Counter()

    def add(self, values: Iterable[KeptValue], shapes: Mapping[str, bytes]) -> None:
        """Try to read some values, and count the failures. `shapes` has the entry for each mark."""
        for value in values:
            if because := self._problem_of(value, shapes):
                self._counts[value.receiver.partition("#")[0], because] += 1

    def unreadable(self, values: Iterable[KeptValue], shapes: Mapping[str, bytes]) -> list[KeptValue]:
        """Return the values that the code cannot read, without counting them as failures."""
        return [value for value in values if self._problem_of(value, shapes)]

    def _problem_of(self, value: KeptValue, shapes: Mapping[str, bytes]) -> str:
        try:
            if value.mark == FAILURE:
                _check_failure(value.kind)
            else:
                layout = self.layouts.get(value.kind, b"")
                converted(value.kind.partition(MARK)[0], value.body, shapes[value.mark], layout=layout)
        except ValueError as problem:
            return str(problem) or type(problem).__name__
        finally:
            droppable_fields.count(droppable_fields.place_text("kept messages", self._node), object())
        return ""

    def objection(self) -> str:
        """Return why the code must not run, or ""."""
        if not self._counts:
            return ""
        (receiver, because), count = self._counts.most_common(1)[0]
        if receiver:
            what = counted(count, "message")
            return f"{self._node} keeps {what} until {receiver} takes it, but the code cannot read it: {because}"
        what = counted(count, "answer")
        return f"{self._node} keeps {what} for idempotency keys, for a day, but the code cannot read it: {because}"


def objection_to_entries(node: str, values: Mapping[str, Any], now_ns: int) -> str:
    """Return why the code cannot read an actor's message in an outbox, or an answer for an idempotency key; or ""."""
    check = KeptCheck(node)
    shapes = shapes_in(values)
    if marks := changed_shapes_ids(shapes):
        check.layouts = layouts_in(values)
        check.add((each for _, each in kept_in(values, marks, now_ns)), shapes)
    return check.objection()


def _check_failure(wire: str) -> None:
    """Raise ValueError if a package of this process has lost the class of a failure."""
    package, _, name = wire.rpartition(".")
    if Failure._class_of(wire) is None and any(plugin_name(module) == package for module in list(sys.modules)):
        hint = f"keep that name, as in {name} = NewName, or by an import if the class has moved"
        raise ValueError(
            f"cannot read a stored error, because there is no exception {name} in {package} any more: {hint}"
        )
