"""Keeps the field `message` of an event whose name a processor moves to that key.

`EventRenamer("message")` and the formats of Elastic and Google Cloud do that. zactor's log has the name apart from the
fields, and events such as `handler_failed` have a `message` of their own. To restore the field after the last processor
would undo each redaction. So the field is put back right after the processor that has overwritten it, with the value
that it had by then, and the later processors see it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from zactor.logs.capture.fields import Fields

Processor = Callable[[Any, str, Fields], Any]

WITHHELD = "[redacted]"

NAME_KEYS = frozenset(("message", "msg"))
"""The keys to which processors move the name of an event."""


class FieldKeeper:
    """Runs the processors for one event, and keeps them from overwriting the fields `keys` with the event's name."""

    def __init__(self, keys: frozenset[str], drop_event: type[BaseException]) -> None:
        self.keys = keys
        self._drop_event = drop_event  # structlog's `DropEvent`
        self._name: object = None

    def run(self, processor: Processor, logger: Any, method: str, fields: Fields) -> Any:
        """Call a processor, and return its result."""
        before = dict(fields)
        self._name = before.get("event", self._name)
        after = processor(logger, method, fields)
        for key in self.keys if isinstance(after, dict) else ():
            if key in before and _is_same(after.get(key), self._name) and not _is_same(before[key], self._name):
                value = before[key]
                if "event" in before:  # the processor may also redact the text that it moves
                    try:
                        value = processor(logger, method, before | {"event": value})[key]
                    except (Exception, self._drop_event):  # it may take only texts, or only names that it knows
                        value = WITHHELD
                if "event" in after and not _is_same(after["event"], self._name):  # as by `replace_by`
                    after = after | {"event_": after["event"]}
                return after | {key: value, "event": self._name}
        return after

    def finished(self, fields: Fields) -> Fields:
        """Return the last processor's fields. If the name stands in place of a field that was removed, move it back."""
        for key in self.keys:
            if "event" not in fields and _is_same(fields.get(key), self._name):
                return {"event" if name == key else name: value for name, value in fields.items()}
        return fields


def _is_same(value: object, name: object) -> bool:
    return isinstance(value, str | bytes) and value == name  # the `==` of an array gives no truth value
