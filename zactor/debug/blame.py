"""Decides whether the message that a failure's log event names has caused that failure.

A hook such as `on_turn_end` runs after many messages, and its event has the id of the last one. A handler of a batch
fails for all of its messages at once, and its event has the id of the first one.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

_AFTER_MESSAGES = ("on_turn_end", "on_synced", "on_disk_failed", "on_given_up", "on_start", "child")


def is_in_hook(failure: Mapping[str, Any]) -> bool:
    """Return whether a `handler_failed` happened outside of the handler of the message that it names."""
    return failure.get("where") in _AFTER_MESSAGES


def batch_size(failure: Mapping[str, Any]) -> int:
    """Return the number of messages that the failed handler had."""
    size = failure.get("batch_size")
    return size if isinstance(size, int) else 1
