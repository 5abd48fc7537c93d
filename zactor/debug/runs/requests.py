"""Selects the log events of one request, for `logs --trace`: the events of a message, its effects and its causes.

An event names its message, and that message's cause and root. So the log alone gives a whole request. To select a
part of a request, the recordings supply the links through messages whose handlers logged nothing.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from zactor.debug.request.tree import CAUSES_MAX, RootRows
from zactor.debug.runs.trace import Traces
from zactor.errors import UserError
from zactor.logs.reading.runlog import Event, RunLog
from zactor.message import format_id, parse_id
from zactor.values.texts.event_names import own_name


class RequestMessages:
    """The ids of a message, its causes and its effects. Raises `UserError` if no log or recording has the id
    `number`.
    """

    def __init__(self, folder: Path, number: int) -> None:
        self._id = format_id(number)
        recordings = list(folder.glob("*.rec"))
        traces = Traces(recordings) if recordings else None
        with RunLog(folder) as log:
            mentions = log.read(is_last=True, may_fit=_naming(self._id))
            links = (link for event in mentions for link in _links(event))
            root = next((link.root for link in links if number in link), None)
        if not root and traces is not None:
            root = traces.root_of(number)
        if not root:
            raise UserError(
                f"--trace {self._id}: there is no such message in the run {folder.name}. To find the id of a message, "
                "use `zactor logs --json` or `zactor trace`"
            )
        self.root = format_id(root)
        self._causes: set[str] = set()
        self._effects = {self._id}
        causes = {} if traces is None else RootRows(traces, root).causes
        with RunLog(folder) as log:
            for event in log.read(is_last=True, may_fit=_naming(self.root)):
                causes |= {link.id: link.cause for link in _links(event) if link.root == root}
        self._follow(causes, number)

    def _follow(self, causes: dict[int, int], number: int) -> None:
        effects: dict[int, list[int]] = {}
        for effect, cause in causes.items():
            effects.setdefault(cause, []).append(effect)
        waiting = [number]
        while waiting:
            below = effects.pop(waiting.pop(), [])
            self._effects.update(map(format_id, below))
            waiting += below
        self._causes.add(self.root)
        for _ in range(CAUSES_MAX):
            if number := causes.get(number, 0):
                self._causes.add(format_id(number))

    def has(self, event: Event) -> bool:
        """Return whether a log event is of the request's message, a cause or an effect. New effects are remembered.

        So pass all events, in order.
        """
        is_dead = own_name(event) == "dead_letter"
        own, root = (event.get("id"), event.get("root")) if is_dead else (event.get("message_id"), event.get("root_id"))
        if not isinstance(own, str):
            return False
        if root == self._id or own in self._effects or own in self._causes:
            return True
        if str(event.get("cause")) in self._effects:  # the message was sent after the recordings were read
            self._effects.add(own)
            return True
        return False

    def is_beside(self, event: Event) -> bool:
        """Return whether an event has the same root as the request's message."""
        return event.get("root_id") == self.root


def _naming(number: str) -> Callable[[bytes], bool]:
    quoted = f'"{number}"'.encode()
    return lambda line: quoted in line


class _Link(NamedTuple):
    id: int
    cause: int
    root: int


def _links(event: Event) -> Iterator[_Link]:
    """Yield the id, cause and root of the message that an event names, or nothing if the event names no message."""
    names = ("id", "cause", "root") if own_name(event) == "dead_letter" else ("message_id", "cause", "root_id")
    with contextlib.suppress(UserError, KeyError, TypeError):  # an event without ids, or a user's fields
        own, cause, root = (event[name] for name in names)
        yield _Link(parse_id(own), parse_id(cause) if cause else 0, parse_id(root))
