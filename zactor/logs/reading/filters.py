"""Selects log events by their names and their texts, with the events around them."""

from __future__ import annotations

import fnmatch
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence

from zactor.logs.reading.event_text import HIDDEN, text_of
from zactor.logs.reading.runlog import Event
from zactor.logs.reading.where import WhereCondition

_WORDS = re.compile(rb"[A-Za-z0-9_]+").findall


def name_test(names: Sequence[str]) -> Callable[[Event], bool]:
    """Return a test of whether an event has one of these names, which may be patterns."""
    patterns = [name for name in names if "*" in name]

    def has_name(event: Event) -> bool:
        name = str(event.get("event"))
        return name in names or any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns)

    return has_name


def searched_text(event: Event) -> str:
    """Return the text that `--grep` searches: the event's line, and each string field without escapes."""
    texts = [value for key, value in event.items() if value.__class__ is str and key not in HIDDEN]
    return "\n".join([text_of(event).partition("] ")[2], *texts])


def line_filter(
    conditions: Sequence[WhereCondition], names: Sequence[str], grep: str | None
) -> Callable[[bytes], bool] | None:
    """Return a quick test of a raw line, which every wanted event passes. Lines that fail need no decoding."""
    texts = [text for each in conditions for text in each.written_words()]
    texts += names[0].split("*")[:1] if len(names) == 1 and not {"?", "["} & {*names[0]} else ()
    needed = _WORDS(" ".join(texts).encode(errors="replace"))
    searched = _WORDS((grep or "").encode(errors="replace"))

    def may_fit(line: bytes) -> bool:
        for each in needed:
            if each not in line:
                return False
        for each in searched:
            if each not in line:  # --grep searches the formatted line, where amounts have units
                return b'_ns"' in line or b'_bytes"' in line
        return True

    return may_fit if needed or searched else None


class EventContext:
    """Selects the events that pass all tests, and `count` events before and after each, also across batches."""

    def __init__(self, count: int, tests: Sequence[Callable[[Event], bool]]) -> None:
        self._count = count
        self._tests = tests
        self._before: deque[Event] = deque(maxlen=count)
        self._left_after = 0

    def select(self, events: Iterable[Event]) -> Iterator[Event]:
        for event in events:
            if all(test(event) for test in self._tests):
                yield from self._before
                self._before.clear()
                self._left_after = self._count
                yield event
            elif self._left_after:
                self._left_after -= 1
                yield event
            else:
                self._before.append(event)
