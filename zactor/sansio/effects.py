"""Effects: the actions that a pure core asks for, as values in a list. `zactor.sansio.shell` carries them out.

Effects are carried out in order. An effect after a `Save` waits until the save is durable, even in a later list. So the
rule "save before you promise" is visible in a core's code, and can be checked in the core's tests.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, TypeAlias

import msgspec

from zactor.message import Message


class Send(msgspec.Struct, frozen=True):
    """Send `message` to the actor named `target`, without waiting for an answer. The message may be lost."""

    target: str
    message: Message[None]


class Save(msgspec.Struct, frozen=True):
    """Save `state` to disk, replacing the previous state.

    The `Shell` carries out later effects only after the new state is safely on disk.
    """

    state: Any


class SetTimer(msgspec.Struct, frozen=True):
    """Set the timer `name`, which is due after `delay_ns`. A pending timer of the same name is replaced."""

    name: str
    delay_ns: int


class CancelTimer(msgspec.Struct, frozen=True):
    """Cancel the timer `name`, if it is pending."""

    name: str


class Note(msgspec.Struct, frozen=True):
    """Write the log event `event` with `fields`, at the level `info`."""

    event: str
    fields: Mapping[str, Any]


Effect: TypeAlias = Send | Save | SetTimer | CancelTimer | Note
"""A description of an I/O action, such as sending a message. Protocol code returns it, and a `Shell` performs it."""
