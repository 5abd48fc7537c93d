"""Starts a durable actor with `copies` and without keys, which is the only entity of its shard.

An entity starts with the first message. An actor without keys may never get a message: `on_start` may set the timers
that do all the work. So each term begins with a start, and a start that fails is tried again after a pause.
"""

from __future__ import annotations

from collections.abc import Callable

from zactor.backoff import Backoff
from zactor.kernel.cell import Mail
from zactor.stateful.durable.state_store import DurableRequest
from zactor.stateful.entities.messages import Activate
from zactor.stateful.entities.store import CallLater

START_PAUSES_NS = Backoff(100_000_000, 60_000_000_000)
"""The pauses before the next start, after one has failed."""


class KeylessStart:
    """The starts of the actor in one term. In a shard of a keyed node, nothing happens here."""

    def __init__(self, later: CallLater, take_first: Callable[[DurableRequest], None], *, is_keyed: bool) -> None:
        self._later = later
        self._take_first = take_first
        self._is_keyed = is_keyed
        self._is_pausing = False
        self._pause_ns = 0

    def soon(self) -> None:
        """Start the actor before the next message."""
        if not self._is_keyed:
            self._take_first(DurableRequest(Mail(Activate(), 0, 0, 0, 0, None), Activate(), None))

    def again_later(self) -> None:
        """Start the actor after a pause, as the supervision of an actor without copies does."""
        if not self._is_keyed and not self._is_pausing:
            self._is_pausing = True
            self._pause_ns = START_PAUSES_NS.after(self._pause_ns)
            self._later(self._pause_ns, self._end_pause)

    def _end_pause(self) -> None:
        self._is_pausing = False
        self.soon()

    @property
    def has_failed(self) -> bool:
        """Whether a start has failed in this term."""
        return bool(self._pause_ns)
