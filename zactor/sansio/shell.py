"""The shell around a pure core: it carries out effects (`zactor.sansio.effects`) in an actor, in their order.

All effects of an actor are one stream. Effects behind a `Save` wait until it is durable, also those in later lists: an
answer may depend on a state that is not saved yet. Meanwhile the core goes on, and its next saves are synced together.
`recover` returns the last saved state; each start begins a new journal with it.

An actor whose disk has no room for a save fails, as by any unexpected error, since its core has a state that cannot be
saved. It restarts with the saved one.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeVar

from zactor.actor import Actor
from zactor.message import Message, Ref, decoder, encode
from zactor.sansio.effects import CancelTimer, Effect, Note, Save, Send, SetTimer
from zactor.storage.journal import Journal

S = TypeVar("S")

JOURNAL = "saved."

Explain = Callable[[Message[None]], tuple[str, Mapping[str, Any]] | None]
"""The log event that says what a message means, or None for one that says nothing new."""


class Due(Message[None]):
    """An actor tells itself that a timer of its core is due: `if shell.is_due(message)`, tell the core."""

    name: str
    number: int


class Shell:
    """Carries out the effects of one actor, which calls `on_synced`. `links` are the actors that the core knows by
    name.

    `saved` is the state that a crash would leave now, for invariants.
    """

    saved: Any = None

    def __init__(self, actor: Actor, links: Iterable[Ref[Any]], explain: Explain | None = None) -> None:
        self._actor = actor
        self._links = {ref.name: ref for ref in links}
        self._explain = explain
        self._journal = Journal(actor.disk, "")
        self._write_id = self._durable_id = 0
        self._waiting: deque[tuple[int, Effect]] = deque()  # each with the write that must be durable before
        self._timers: dict[str, tuple[int, int]] = {}  # by name: the number of a `Due`, and what cancels it
        self._number = 0

    async def recover(self, kind: type[S]) -> S | None:
        """Return the state that was saved last, or None. Raises `Corrupt`."""
        disk = self._actor.disk
        files = [name for name in await disk.list() if name.startswith(JOURNAL)]
        numbers = sorted(int(name.removeprefix(JOURNAL)) for name in files)
        records: list[bytes] = []
        for number in reversed(numbers):
            records = await Journal(disk, f"{JOURNAL}{number}").recover()
            if records:
                break  # an empty one was begun when a crash came, and the one before it is still there
        last = records[-1] if records else encode(None)
        self._journal = Journal(disk, f"{JOURNAL}{max(numbers, default=0) + 1}")
        self._journal.append(last)
        await disk.synced()
        await disk.sync_folder()
        for file in files:
            await disk.remove(file)
        self.saved = decoder(kind | None)(last)
        state: S | None = self.saved
        return state

    def do(self, effects: Iterable[Effect]) -> None:
        """Carry out effects, or begin to."""
        for effect in effects:
            if isinstance(effect, Save):
                assert self._journal.file, "`recover` comes before the first save"
                self._journal.append(encode(effect.state))
                self._write_id += 1
                self._actor.disk.commit(self._write_id)
            if self._write_id > self._durable_id:
                self._waiting.append((self._write_id, effect))
            else:
                self._carry_out(effect)

    def on_synced(self, write_id: int) -> None:
        """Carry out the effects that waited for that write, or for earlier ones."""
        self._durable_id = write_id
        while self._waiting and self._waiting[0][0] <= write_id:
            self._carry_out(self._waiting.popleft()[1])

    def is_due(self, message: Due) -> bool:
        """Return whether a timer is still valid: it was not cancelled or set again while its message was in flight."""
        if self._timers.get(message.name, (0, 0))[0] != message.number:
            return False
        del self._timers[message.name]
        return True

    def _carry_out(self, effect: Effect) -> None:
        match effect:
            case Save(state):
                self.saved = state
            case Send(target, message):
                self._send(target, message)
            case SetTimer(name, delay_ns):
                self._cancel(name)
                self._number += 1
                timer = self._actor.after(delay_ns / 1e9, Due(name=name, number=self._number))
                self._timers[name] = self._number, timer
            case CancelTimer(name):
                self._cancel(name)
            case Note(event, fields):
                self._actor.log.info(event, **fields)

    def _send(self, target: str, message: Message[None]) -> None:
        meant = None if self._explain is None else self._explain(message)
        if meant is not None:
            self._actor.log.info(meant[0], to=target, **meant[1])
        self._actor.tell(self._links.get(target) or Ref(target, drop=True), message)

    def _cancel(self, name: str) -> None:
        if name in self._timers:
            self._actor.cancel(self._timers.pop(name)[1])
