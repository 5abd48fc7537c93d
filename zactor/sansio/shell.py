"""The shell around a pure core: it carries out the core's effects (`zactor.sansio.effects`) in an actor, in order.

A message may depend on a state that is not durable yet, and a crash would then break the message's promise. So all
effects of an actor form one queue, in which each effect waits until the last `Save` before it is durable. Meanwhile the
core goes on, and its next saves are synced together. Each start begins a new journal with the last saved state.

A full disk fails the actor, like any unexpected error, since the core then has a state that cannot be saved. The actor
restarts with the last saved state.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeVar

import msgspec

from zactor.actor import Actor
from zactor.message import Message, Ref, decoder, encode
from zactor.sansio.effects import CancelTimer, Effect, Note, Save, Send, SetTimer
from zactor.storage.journal import Journal

S = TypeVar("S")

JOURNAL = "saved."
"""The prefix of the journals' names. The number of the start follows."""

Explain = Callable[[Message[None]], tuple[str, Mapping[str, Any]] | None]
"""A function that returns the log event and fields for a message that is sent, or None to log nothing."""


class Due(Message[None]):
    """The message that an actor gets when a timer that was set with `SetTimer` fires.

    The timer may have been cancelled or set again meanwhile. So tell the protocol code about it only if
    `shell.is_due(message)` returns True.
    """

    name: str
    number: int


class _Timer(msgspec.Struct):
    number: int  # of the timer's `Due`
    handle: int  # for `Actor.cancel`


class _HeldEffect(msgspec.Struct):
    write_id: int  # the save that must be durable first
    effect: Effect


class Shell:
    """Does the I/O for protocol code that has no I/O of its own (a sans-I/O core).

    Such code returns effects, such as `Send`, `Save` and `SetTimer`. Your actor passes them to `shell.do`, which
    carries them out. The actor must also call `shell.on_synced(write_id)` from its own `on_synced` method.

    The argument `links` lists the actors that a `Send` can name as its target. The optional argument `explain` is a
    function that turns a sent message into a log event.

    The attribute `saved` holds the state that would survive a crash at this moment, so that invariants can check it.
    """

    saved: Any = None

    def __init__(self, actor: Actor, links: Iterable[Ref[Any]], explain: Explain | None = None) -> None:
        self._actor = actor
        self._links = {ref.name: ref for ref in links}
        self._explain = explain
        self._journal = Journal(actor.disk, "")
        self._write_id = 0  # of the last save
        self._durable_id = 0
        self._waiting: deque[_HeldEffect] = deque()
        self._timers: dict[str, _Timer] = {}
        self._number = 0  # of the last timer

    async def recover(self, kind: type[S]) -> S | None:
        """Return the last saved state, decoded as the class `kind`, or None if there is none.

        Call this before the first `Save`. Raises `Corrupt` if the saved state is damaged.
        """
        disk = self._actor.disk
        files = [name for name in await disk.list() if name.startswith(JOURNAL)]
        numbers = sorted(int(name.removeprefix(JOURNAL)) for name in files)
        records: list[bytes] = []
        for number in reversed(numbers):
            records = await Journal(disk, f"{JOURNAL}{number}").recover()
            if records:
                break  # a crash may have left newer journals empty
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
        """Carry out the effects in order.

        The effects that follow a `Save` are held back until `on_synced` reports that the state is safely on disk.
        """
        for effect in effects:
            if isinstance(effect, Save):
                assert self._journal.file, "`recover` comes before the first save"
                self._journal.append(encode(effect.state))
                self._write_id += 1
                self._actor.disk.commit(self._write_id)
            if self._write_id > self._durable_id:
                self._waiting.append(_HeldEffect(self._write_id, effect))
            else:
                self._carry_out(effect)

    def on_synced(self, write_id: int) -> None:
        """Tell the shell that all saves up to `write_id` are on disk. Call this from your actor's `on_synced`.

        The shell then carries out the effects that were waiting for those saves.
        """
        self._durable_id = write_id
        while self._waiting and self._waiting[0].write_id <= write_id:
            self._carry_out(self._waiting.popleft().effect)

    def is_due(self, message: Due) -> bool:
        """Return whether you should act on `message`, the `Due` message of a timer.

        The result is False if the timer was cancelled or set again after it sent the message. The call also marks the
        timer as handled, so a second call with the same message returns False.
        """
        timer = self._timers.get(message.name)
        if timer is None or timer.number != message.number:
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
                handle = self._actor.after(delay_ns / 1e9, Due(name=name, number=self._number))
                self._timers[name] = _Timer(self._number, handle)
            case CancelTimer(name):
                self._cancel(name)
            case Note(event, fields):
                self._actor.log.info(event, **fields)

    def _send(self, target: str, message: Message[None]) -> None:
        explanation = None if self._explain is None else self._explain(message)
        if explanation is not None:
            event, fields = explanation
            self._actor.log.info(event, to=target, **fields)
        self._actor.tell(self._links.get(target) or Ref(target, drop=True), message)

    def _cancel(self, name: str) -> None:
        if name in self._timers:
            self._actor.cancel(self._timers.pop(name).handle)
