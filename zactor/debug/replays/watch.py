"""Watches a replay input by input, and reports how each input has changed the actor's attributes.

A replay calls `begin` before each input, and `end` after it. One `ChangeWatch` goes through all recordings of an actor.
So the object after a restart is compared with the last object before, which shows what the actor has lost or read back.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from types import CodeType
from typing import Any, Literal, TypeAlias

import msgspec

from zactor.debug.changes.attributes import (
    StopCondition,
    attributes_of,
    named_attributes,
    nearest_paths,
    subject_of,
    values_at,
)
from zactor.debug.changes.changes import Change, ChangeFinder
from zactor.debug.changes.snapshot_texts import path_text
from zactor.debug.changes.snapshots import ValuePath
from zactor.debug.replays.outcome import Stopped
from zactor.recording.extract import RecordedOutput

InputSort: TypeAlias = Literal[
    "message", "timer", "result", "cancel", "start", "restart", "checkpoint", "on_turn_end", "on_synced", "stop"
]
"""A "result" resumes a handler, or calls a callback. A "cancel" raises `Cancelled` in a handler, or calls
`on_given_up`. A "checkpoint" is the state from which a replay begins. A call of a user's state machine is a
"message" of its own, wherever its peer makes that call.
"""

UNCHANGED = object()
"""Stands for the actor after an input whose changes were dropped together with the object."""


class WatchedInput(msgspec.Struct, gc=False):
    """One input of a replayed actor. For a result and for a hook, `message` is the one that has led to it."""

    sort: InputSort
    recording: str
    stamp: int
    now_ns: int
    function: Any = None
    """The handler or the hook that runs, if it is known."""
    message: Any = None
    sender: str | None = None
    ids: tuple[int, ...] = ()
    """The id of the message, and the others by which a user may name it, such as those of its batch."""
    after: str = ""
    """For the result of an ask: the words that say who has answered."""
    resumes: Sequence[tuple[CodeType, int]] = ()
    """For a result: the lines at which the user's coroutines have waited, from the handler inwards."""
    is_of_timer: bool = False
    """For a result: whether `message` is a timer."""
    answer: RecordedOutput | None = None
    """For a message: its recorded answer, which the actor may have given during a later input."""
    result: str = ""
    """For a call of a state machine: the text of its answers."""
    failure: str = ""
    began: int = 0
    """The number of the input with which the handler began. The first input has number 1."""


class ChangeWatch:
    """Gives each input that changes something to `on_changes`, and ends the replay when `condition` holds.

    Args:
        on_changes: None follows nothing but the attributes of the `condition`.
        paths: The values to follow; without any, all attributes.
        message: The id of the only message to look at, or 0. Its inputs are reported also if they change nothing.
        number: The number of the only input to look at, or 0. The replay ends after that input.
        break_before: The number of the input before which a debugger stops, or 0.
    """

    def __init__(
        self,
        on_changes: Callable[[WatchedInput, list[Change]], None] | None = None,
        paths: Sequence[ValuePath] = (),
        *,
        condition: StopCondition | None = None,
        message: int = 0,
        number: int = 0,
        break_before: int = 0,
    ) -> None:
        self._on_changes = on_changes
        self._paths = {path_text(path): path for path in paths}
        self._condition = condition
        self._message = message
        self._number = number
        self._break_before = break_before
        self._finder = ChangeFinder()
        self._unseen = dict(self._paths)  # the paths that have led to no value so far
        self._actor: Any = None  # as the last input has left it
        self._last_object: Any = None  # the same, unless the actor was erased
        self._open: WatchedInput | None = None
        self._is_chosen = False  # whether `message` or `number` names the open input
        self._beginnings: dict[tuple[int, ...], int] = {}  # by the ids of a message: the number of its first input
        self.count = 0
        self.reported = 0
        self.first: WatchedInput | None = None
        self.last: WatchedInput | None = None
        self.found: WatchedInput | None = None
        """The input after which the condition holds. Its number is `count`."""

    @property
    def has_state(self) -> bool:
        """Whether an object was seen, so that another object is a restart."""
        return self._last_object is not None

    @property
    def is_open(self) -> bool:
        """Whether the last input has not ended."""
        return self._open is not None

    def begin(self, each: WatchedInput) -> bool:
        """Note that the actor is about to get an input. Return whether a debugger should stop in its handler."""
        self.count += 1
        self.first = self.first or each
        self.last = each
        self._open = each
        self._is_chosen = self.count == self._number or self._message in each.ids
        if self._is_chosen:
            self._look()
        if self._condition is not None:
            each.began = self._beginnings.get(each.ids, self.count) if each.resumes else self.count
            if each.sort in ("message", "timer", "start"):
                self._beginnings[each.ids] = self.count
        return self.count == self._break_before

    def end(self, actor: Any, failure: str = "") -> None:
        """Note that the input has ended, and has left `actor`. Raises `Stopped` if the replay is to end here."""
        each = self._open
        if each is None:
            return
        self._open = None
        each.failure = failure or each.failure
        is_undone = actor is UNCHANGED
        if not is_undone:
            self._actor = actor
            self._last_object = self._last_object if actor is None else actor
        if self._on_changes is not None and (self._is_chosen or not (self._message or self._number)):
            changes = [] if is_undone else self._look()
            if changes or self._is_chosen:
                self.reported += 1
                self._on_changes(each, changes)
        if self._condition is not None and not is_undone and self._condition.holds_after(actor):
            self.found = each
        if self.found is not None or self.count == self._number:
            raise Stopped

    def _look(self) -> list[Change]:
        if not self._paths:
            return self._finder.look(attributes_of(subject_of(self._actor)))
        values = values_at(named_attributes(self._actor), self._paths)
        if self._unseen:
            self._unseen = {text: path for text, path in self._unseen.items() if text not in values}
        return self._finder.look(values)

    # --- after the replay
    def unfollowed(self) -> dict[str, str]:
        """Return the reason for each value that could not be followed, by its path."""
        return self._finder.unfollowed | ({} if self._condition is None else self._condition.finder.unfollowed)

    def unknown_path(self) -> str:
        """Return a path that has never led to a value, with the nearest ones; or ""."""
        for text, path in self._unseen.items():
            return f"{text}.{nearest_paths(named_attributes(self._last_object), path)}"
        return ""

    def objection(self) -> str:
        """Return an error that may have kept the condition from holding, or ""."""
        return "" if self._condition is None else self._condition.objection(named_attributes(self._last_object))
