"""The past of one node in a run's log: its last failure, its supervisors' last decisions, and its last words."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator

import msgspec

from zactor.logs.reading.runlog import Event, stamp_of
from zactor.system.stacks import FATAL, begins_current_thread, calls_in, dumped_threads, is_filler, starts_process
from zactor.values.texts.event_names import FAILURE_EVENTS, PRINTED, own_name

DECISIONS_KEPT = PRINTED_KEPT = 10
"""The number of last decisions, and of last printed lines, that are shown."""

DECISIVE = frozenset(
    ["supervised", "process_ends", "process_restarting", "process_gone", "process_stopped", "process_killed"]
)
"""The log events with the decisions of an actor's supervisor, and of the launcher about the actor's process."""


class NodeHistory(msgspec.Struct):
    """A node's past in a run's log: its last failure, its supervisors' last decisions, and its last printed lines."""

    failure: Event | None
    decisions: list[Event]
    printed: list[Event] = []


def history_of(events: Iterable[Event], node: str, process: str) -> NodeHistory:
    """Collect the `NodeHistory` of a node, with its children and its process, from a run's log events."""
    failure: Event | None = None
    decisions: deque[Event] = deque(maxlen=DECISIONS_KEPT)
    printed: list[Event] = []
    for event in events:
        name = own_name(event)
        is_of_process = event.get("process") == process
        is_of_node = is_within(event.get("node"), node)
        is_own = is_of_node or (is_of_process and event.get("node") == "")
        if (name in FAILURE_EVENTS and is_of_node) or (name == "process_crashed" and is_of_process):
            failure = event
        elif name == PRINTED and is_of_process and is_own:
            if isinstance(event.get("text"), str):  # else it is a user's event of this name, without its mark
                printed.append(event)
        elif name in DECISIVE and (is_own or event.get("node") == process):
            decisions.append(event)
    last_words: list[Event] = []
    for event in _without_scaffolding(printed):
        last_words = _with_printed(last_words, event)
    return NodeHistory(failure, list(decisions), last_words)


def is_within(actor: object, node: str) -> bool:
    """Return whether an actor is this node, or one of its instances or children."""
    return f"{actor}/".startswith(f"{node}/")


def _without_scaffolding(printed: list[Event]) -> Iterator[Event]:
    """Leave out the calls of a dump that only start the process. Unless it has crashed, keep only the user's calls."""
    is_in_dump = is_fatal = is_past_start = False
    for event in printed:
        text = event["text"]
        calls = calls_in([text])
        is_in_dump = bool(dumped_threads([text])) or (is_in_dump and bool(calls or not text.strip()))
        is_fatal = FATAL in text or (is_fatal and (is_in_dump or not text.strip()))
        is_past_start = is_in_dump and any(is_past_start or starts_process(each) for each in calls)
        if not is_past_start and (is_fatal or not (is_in_dump and is_filler(text))):
            yield event


def _with_printed(printed: list[Event], event: Event) -> list[Event]:
    """Return the last printed lines with one more event. Of a crash dump the first lines stay: they name the place."""
    if FATAL in event["text"]:
        return [event]
    if printed and FATAL in printed[0]["text"] and stamp_of(event) == stamp_of(printed[0]):
        if begins_current_thread(event["text"]):  # the threads before it have not crashed
            return [printed[0], event]
        return printed if len(printed) == PRINTED_KEPT else [*printed, event]
    return [*printed, event][-PRINTED_KEPT:]
