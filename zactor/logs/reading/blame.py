"""Decides whether a failure was caused by the message that the failure's log event names.

A hook such as `on_turn_end` runs after many messages, and its event has the id of the last message. A batch handler
fails for all its messages at once, and its event has the id of the first message.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from zactor.errors import AskCancelled, AskTimeout, DeadlineExceeded, Failure, NotBegun, Refused
from zactor.kernel.addresses import NotServed, NotYet

_AFTER_MESSAGES = ("on_turn_end", "on_synced", "on_disk_failed", "on_given_up", "on_start", "child")


def is_in_hook(failure: Mapping[str, Any]) -> bool:
    """Return whether a `handler_failed` event comes from a hook, and not from the handler of the message it names."""
    return failure.get("where") in _AFTER_MESSAGES


def batch_size(failure: Mapping[str, Any]) -> int:
    """Return the number of messages in the failed handler's batch, or 1 for an ordinary handler."""
    size = failure.get("batch_size")
    return size if isinstance(size, int) else 1


CANCELLATIONS = (AskCancelled.wire, NotBegun.wire)
TIMEOUTS = (AskTimeout.wire, DeadlineExceeded.wire)

ROUTINE_ERRORS = {
    "replication.NotLeader": "redirected",
    "replication.OtherGroup": "redirected",
    "replication.SessionExpired": "needs a new session",
    NotServed.wire: "redirected",
    NotYet.wire: "no result yet",
}
"""The errors by which a protocol tells a client to ask elsewhere or again, with the words that a trace has for them.

Nothing has gone wrong then. If the client gives up, its own request fails, and has the mark.
"""


def is_refusal(error: str) -> bool:
    """Return whether the error with this wire name is a `Refused`: an answer that a handler has chosen to give."""
    return bool(error) and isinstance(Failure.from_wire(error, "", ""), Refused)
