"""Prints what `replay --changes` and `replay --stop-when` find."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from zactor.cli.common import FAILED, OK, say
from zactor.cli.output.change_texts import InputTexts, message_text
from zactor.debug.changes.attributes import StopCondition, parse_path, shown_path
from zactor.debug.changes.change_texts import change_texts
from zactor.debug.changes.changes import Change
from zactor.debug.changes.snapshot_texts import value_text
from zactor.debug.changes.snapshots import MISSING
from zactor.debug.display.shown import place_at, place_of_function, recorded_text
from zactor.debug.replays.watch import ChangeWatch, WatchedInput
from zactor.errors import UserError
from zactor.message import format_id
from zactor.values.input.words import to_json
from zactor.values.texts.phrases import counted
from zactor.values.texts.text import one_line

CHANGES_MAX = 1000
"""The most changes that are shown of a single input, and in JSON."""

LENGTH_MAX = 2000
"""The most characters of a value that are shown of a single input, and in JSON."""

UNFOLLOWED_MAX = 10
"""The most values that are named as not followed."""


class ChangesWanted(msgspec.Struct, frozen=True):
    """The flags of `zactor replay` that ask for changes."""

    lists_changes: bool
    paths: list[str]
    message: int
    condition: str | None


class ChangeReport:
    """Prints the changes that its `watch` finds in the run in the folder `where`. Raises `UserError` for a bad flag.

    `trace` is the command that traces a message in that run, with `{}` for the id.
    """

    def __init__(self, node: str, where: Path, wanted: ChangesWanted, trace: str, *, as_json: bool) -> None:
        self._node = node
        self._texts = InputTexts(where)
        self._wanted = wanted
        self._trace = trace
        self._as_json = as_json
        self._output = sys.stdout  # during a replay with `--json`, `sys.stdout` is standard error
        self._condition = None if wanted.condition is None else StopCondition(wanted.condition)
        self.watch = ChangeWatch(
            self._show if wanted.lists_changes else None,
            [parse_path(text) for text in wanted.paths],
            message=wanted.message,
            condition=self._condition,
        )

    def _show(self, each: WatchedInput, changes: list[Change]) -> None:
        if self._as_json:
            self._output.write(to_json(self._fields(each, changes)) + "\n")
        elif self._wanted.message:
            self._show_whole(each, changes)
        else:
            self._output.write(self._texts.line(each, changes) + "\n")

    def _show_whole(self, each: WatchedInput, changes: list[Change]) -> None:
        texts = change_texts(changes, CHANGES_MAX, LENGTH_MAX) or ["none"]
        fields = self._fields(each, [])
        rows = [("changes", texts[0]), *(("", text) for text in texts[1:]), ("failed", each.failure)]
        rows.append(("answer", "" if each.failure else fields["answer"]))
        rows += [("handler", fields["handler"]), *(("resumes", place) for place in fields["resumes"])]
        rows.append(("trace", fields["trace"]))
        lines = [self._texts.heading(each, LENGTH_MAX), *(f"  {name:8} {text}" for name, text in rows if text)]
        self._output.writelines(f"{one_line(line)}\n" for line in lines)

    def _fields(self, each: WatchedInput, changes: list[Change]) -> dict[str, Any]:
        number = format_id(each.ids[0]) if each.ids else None
        answer = each.result if each.answer is None else recorded_text(each.answer, type(each.message).answer)
        return {
            "node": self._node,
            "recording": each.recording,
            "at_ns": self._texts.time_ns(each),
            "input": each.sort,
            "message": None if each.message is None else message_text(each.message, LENGTH_MAX),
            "sender": each.sender,
            "id": number,
            "changes": [_change_fields(change) for change in changes[:CHANGES_MAX]],
            "change_count": sum(1 + change.more for change in changes),
            "failure": each.failure or None,
            "answer": answer or None,
            "handler": place_of_function(each.function) or None,
            "resumes": [place_at(code, line) for code, line in each.resumes],
            "trace": number and self._trace.replace("{}", number, 1),
        }

    def finish(self, code: int, replay_again: Callable[[ChangeWatch], object]) -> int:
        """Print what is known only after the replays, whose exit code is `code`. Return that of the command."""
        watch = self.watch
        wanted = self._wanted
        if watch.first is None or watch.last is None:
            return code or FAILED
        if watch.found is not None:
            self._show_found(watch.found, replay_again)
        self._say_gaps()
        stretch = f"from {self._texts.time(watch.first)} to {self._texts.time(watch.last)}"
        seen = f"{counted(watch.count, 'input')} of {self._node} {stretch}"
        if wanted.message and not watch.reported:
            raise UserError(
                f"message {format_id(wanted.message)} is not among the replayed inputs of {self._node}. The replay "
                f"covered {counted(watch.count, 'input')}, {stretch}"
            )
        if code == OK and watch.found is None and (unknown := watch.unknown_path()):
            raise UserError(f"{self._node} never had the attribute {unknown}")
        if self._condition is not None and watch.found is None:
            objection = watch.objection()
            has_always_raised = objection and not self._condition.has_had_result
            say(f"the expression {'raised each time' if has_always_raised else 'was never true'}, in {seen}")
            if objection:
                sometimes = "the expression sometimes raised an error, which counts as false"
                say(f"{'the last error' if has_always_raised else sometimes}: {objection}")
            return code or FAILED
        if wanted.condition is None and not wanted.message:
            say(f"{watch.reported:,} of {seen} changed {' or '.join(wanted.paths) or 'an attribute'}")
        return code

    def _show_found(self, found: WatchedInput, replay_again: Callable[[ChangeWatch], object]) -> None:
        """Print the input after which the condition holds. The search has followed only the condition's attributes."""
        assert self._condition is not None
        # These changes remain if the second replay ends early, as with code that keeps a state in its module.
        looks = [self._condition.changes]
        replay_again(ChangeWatch(lambda _each, changes: looks.append(changes), number=self.watch.count))
        text = self._wanted.condition
        if self._as_json:
            self._output.write(to_json(self._fields(found, looks[-1]) | {"holds": text}) + "\n")
        else:
            self._output.write(one_line(f"{text} holds for {self._node} after this input:") + "\n")
            self._show_whole(found, looks[-1])

    def _say_gaps(self) -> None:
        unfollowed = list(self.watch.unfollowed().items())
        for path, because in unfollowed[:UNFOLLOWED_MAX]:
            say(f"changes of the value `{shown_path((path,))}` cannot be tracked, since {because}")
        if len(unfollowed) > UNFOLLOWED_MAX:
            say(f"changes of {len(unfollowed) - UNFOLLOWED_MAX} more values cannot be tracked either")
        if self.watch.is_open and self.watch.last is not None and self.watch.last.sort == "restart":
            say(
                f"the changes made by the actor's restart at {self._texts.time(self.watch.last)} are not shown, "
                "since `on_start` never returned"
            )


def _change_fields(change: Change) -> dict[str, str | None]:
    old, new = (None if each is MISSING else value_text(each, LENGTH_MAX) for each in (change.old, change.new))
    return {"path": shown_path(change.path), "old": old, "new": new}
