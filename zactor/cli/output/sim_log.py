"""Prints a simulated run for `sim --story`: a line for each event that tells something new.

Messages that one sender sends to several receivers at once share a line. A repeated call with the same answer is left
out.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from zactor.cli.common import print_json, with_units
from zactor.judges.workload import ANSWERED, FAILED, INVOKED, UNKNOWN
from zactor.sim.world import Log
from zactor.values.texts.event_names import BY_USER, STAMPS

LEFT_OUT = STAMPS | {"traceback", BY_USER}


@contextmanager
def printing_log(*, as_json: bool) -> Iterator[Callable[[Log], None]]:
    """Yield a function that prints the log events of one simulated run, as text or as JSON."""
    if as_json:
        yield _print_json
        return
    story = StoryPrinter()
    try:
        yield story.hear
    finally:
        story.end()


def _print_json(log: Log) -> None:
    at_ns, level, node, event, fields = log
    print_json({"at_ns": at_ns, "level": level, "node": node, "event": event} | fields)


class StoryPrinter:
    """Writes a simulation's log events as lines. Events that differ only in `to` share a line, so call `end` last."""

    def __init__(self, write: Callable[[str], object] | None = None) -> None:
        self._write = write or sys.stdout.write
        self._line: tuple[int, str, str, dict[str, Any]] | None = None
        self._targets: list[Any] = []  # the receivers in the line that is held back
        self._calls: dict[tuple[str, int], str] = {}  # by client and operation, until its outcome is known
        self._answers: dict[tuple[str, str], Any] = {}  # by client and call

    def hear(self, log: Log) -> None:
        """Add a log event to the pending line if only its `to` differs; else write that line, and begin a new one."""
        at_ns, _, node, event, fields = log
        if event in (INVOKED, ANSWERED, FAILED, UNKNOWN) and BY_USER not in fields:
            told = self._operation(node, event, fields)
            if told is None:
                return
            fields = told
        plain = {name: value for name, value in fields.items() if name not in LEFT_OUT and value != ""}
        targets = [plain.pop("to")] if "to" in plain else []
        line = at_ns, node, event, plain
        if line != self._line or not targets:
            self.end()
            self._line = line
            self._targets = []
        self._targets += targets

    def end(self) -> None:
        """Write the pending line, which has waited for further receivers of the same event."""
        if self._line is None:
            return
        at_ns, node, event, fields = self._line
        words = [f"to={', '.join(map(str, self._targets))}"] if self._targets else []
        words += [f"{name}={value}" for name, value in with_units(fields).items()]
        self._write(f"{at_ns / 1e9:10.6f}  {node:<12} {event} {' '.join(words)}\n")
        self._line = None

    def _operation(self, client: str, event: str, fields: Mapping[str, Any]) -> dict[str, Any] | None:
        """Return the fields to show for an event of a workload's operation; None for a call or result shown before."""
        operation = client, fields["operation"]
        if event == INVOKED:
            key = f"{fields['key']}: " if fields["key"] != "" else ""
            call = f"{key}{fields['function']}({', '.join(map(repr, fields['arguments']))})"
            self._calls[operation] = call
            return None if (client, call) in self._answers else {"call": call}
        call = self._calls.pop(operation, "")
        told = {"call": call, **{name: value for name, value in fields.items() if name != "operation"}}
        if event != ANSWERED:
            return told
        is_known = self._answers.get((client, call), self) == fields["result"]
        self._answers[client, call] = fields["result"]
        return None if is_known else told
