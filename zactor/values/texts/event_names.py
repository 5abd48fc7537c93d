"""Keeps the names of users' log events and fields apart from the names that zactor writes and reads.

A log event is one flat object. So a user's field `level` would replace the event's level, and a user's event
`handler_failed` would pass for a failure. Two rules prevent that:

- A user's field with a name in `OWN_FIELDS` gets a `_` at its end.
- A user's event with a name in `OWN_EVENTS` keeps its name, and gets the field `BY_USER`. Code that acts on the name of
  an event calls `own_name`, which returns only names in `OWN_EVENTS`.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from itertools import islice
from typing import Any

STAMPS = frozenset({"hlc", "message_id", "cause", "root_id"})
"""The fields that say when an event happened, and for which message. Texts for people leave them out."""

TRUE_NS = "true_ns"
"""The field with the true time of a simulated log event. The event's stamp comes from a clock that may be wrong."""

BY_USER = "by_user"
"""The field that marks a user's event with the name of one of zactor's events."""

PRINTED = "printed"
"""The name of the event for a printed line. The field `text` has the line."""

ERROR_CLASS = "error_class"
"""The field of `handler_failed` with the module and the name of the exception's class. Only `--json` shows it."""

PAUSED = "paused"
"""The text of the fault in a launcher's `fault_begun`, which has no fields that describe the fault."""

OWN_FIELDS = STAMPS | {"level", "node", "process", "event", "at_ns", "true_ns", BY_USER}
"""The fields that zactor adds to an event, in a log or in `--json`. An event of an entity also has `key`."""

FAILURE_EVENTS = frozenset({"handler_failed", "on_stop_failed", "on_stop_cut_off", "close_failed", "run_parked"})
"""The events that report a failure of an actor's code."""

OWN_EVENTS = frozenset(
    {
        *FAILURE_EVENTS,
        *("refused", "handler_cut_off", "supervised", PRINTED, "fault_begun", "fault_ended"),
        *("dead_letter", "dead_letters", "books", "peer_lost", "jobs_held", "messages_held"),
        *("message_set_aside", "message_given_back", "message_dropped"),
        *("process_ends", "process_restarting", "process_waiting", "process_gone", "process_stopped", "process_killed"),
        *("process_crashed", "process_blocked", "process_stood_still", "mailbox_full", "gil_held"),
        *("log_rotated", "lines_lost", "unreadable_line"),
        *("operation_invoked", "operation_answered", "operation_failed", "operation_unknown"),
        *("workload_finished", "bad_answer"),
    }
)
"""The events from which commands and trials draw conclusions."""

SORT_WORDS = 4
"""So many words of a sentence in a library's log tell its sort."""


class LoggedFields(dict[str, Any]):
    """The fields of an event in a test. A renamed field is also found under the name that the actor gave it."""

    def __missing__(self, name: str) -> Any:
        if name in OWN_FIELDS and f"{name}_" in self:
            return self[f"{name}_"]
        raise KeyError(name)


def renamed(fields: Mapping[Any, Any], taken: Container[str] = OWN_FIELDS) -> dict[str, Any]:
    """Return a user's fields with a `_` after each name in `taken`, or with as many `_` as make the name unique."""
    found = {}
    for name, value in fields.items():
        free = name
        if name in taken:
            while free in fields:
                free = f"{free}_"
        found[free] = value
    return found


def with_key(key: str, fields: dict[str, Any]) -> dict[str, Any]:
    """Put an entity's `key` before the fields of its log event. A user's field `key` with another value is renamed."""
    given = fields.get("key", key)
    if given.__class__ is not str or given != key:
        fields = renamed(fields, ("key",))
    return {"key": key} | fields


def sort_of_event(event: object, fields: Mapping[str, Any]) -> str:
    """Return a text that alike events share. A library's event is a sentence, so its words with digits are left out."""
    if "logger" not in fields:
        return str(event)
    words = (word for word in str(event).split() if not any(map(str.isdigit, word)))
    return " ".join(islice(words, SORT_WORDS))


def own_name(event: Mapping[str, Any]) -> str:
    """Return the name of a logged event if zactor wrote the event and the name is in `OWN_EVENTS`; else ""."""
    name = event.get("event")
    return name if name.__class__ is str and name in OWN_EVENTS and BY_USER not in event else ""
