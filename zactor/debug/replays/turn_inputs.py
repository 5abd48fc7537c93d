"""Divides the turns of a replayed actor into single inputs, for a `ChangeWatch`.

The kernel takes many inputs in one turn, and tells nobody when one has ended. But the replay sees each input begin, and
until then nothing else runs. So the beginning of an input, or the end of the turn, ends the input before.

A restart is one input, from the new object until `on_start` has returned. In between, an actor has only a part of its
state, and each value that it is about to read back would seem lost.
"""

from __future__ import annotations

import pdb
from collections.abc import Callable, Mapping, Sequence
from operator import attrgetter
from types import CodeType
from typing import Any

from zactor.actor import Actor, Handler
from zactor.debug.display.shown import is_users, own_handler, own_message
from zactor.debug.replays.alone import break_at
from zactor.debug.replays.machine_steps import ShownStep
from zactor.debug.replays.outcome import Failures, Stopped
from zactor.debug.replays.watch import ChangeWatch, InputSort, WatchedInput
from zactor.kernel.cell import NOTHING, ON_STOP, Cell, Mail, Task, Wait, mails_of, sender_name
from zactor.recording.extract import RecordedOutput

_id_of = attrgetter("id")


class TurnInputs:
    """Tells `watch` of the inputs of the actor in `cell`, which the file `recording` has."""

    def __init__(
        self, watch: ChangeWatch, cell: Cell, recording: str, failures: Failures, debugger: pdb.Pdb | None
    ) -> None:
        self.cell = cell
        self._watch = watch
        self._recording = recording
        self._failures = failures
        self._debugger = debugger
        self._actor: Actor | None = None  # a failure takes the object from the cell, with the changes of its handler
        self._is_restarting = False
        self._mail = NOTHING  # of the last input
        self._timer_ids: set[int] = set()
        self.error: Exception | None = None
        """The exception of the watch that has ended the replay."""

    def end(self) -> None:
        """End the last input. Raises `Stopped` if the replay is to end here."""
        if self._is_restarting and self.cell.state != "ready":
            return
        self._is_restarting = False
        self._actor = self._actor if self.cell.actor is None else self.cell.actor
        if self._actor is not None:  # else the open input is a restart of the recording before, which never ended
            self._watch.end(self._actor, self._failures.take_last())

    def _begin(self, sort: InputSort, function: Any, mail: Mail = NOTHING, **more: Any) -> None:
        try:
            self.end()
            if not self._is_restarting:
                self._announce(sort, function, mail, **more)
        except Exception as problem:  # as of a closed pipe; the kernel would take it for a failure of the actor
            self.error = problem
            raise Stopped from None

    def _announce(
        self, sort: InputSort, function: Any, mail: Mail = NOTHING, mails: Sequence[Mail] = (), **more: Any
    ) -> None:
        kernel = self.cell.kernel
        if sort in ("on_synced", "on_turn_end") and self.cell.machine is not None:
            mail = NOTHING  # the message of a command belongs to the machine's call
        self._mail = mail
        ids = tuple(map(_id_of, mails_of(mail) if mail.id else mails))
        message = own_message(self.cell, mail.message)
        each = WatchedInput(
            sort, self._recording, kernel.hlc, kernel.now_ns, function, message, sender_name(mail), ids, **more
        )
        if self._watch.begin(each) and self._debugger is not None:
            break_at(self._debugger, function)

    # --- the sorts of inputs
    def booting(self) -> None:
        """Note that a new object is about to be made."""
        self.end()
        is_restart = self._watch.has_state
        kind = self.cell.kind
        self._announce("restart" if is_restart else "start", None if kind.on_start is Actor.on_start else kind.on_start)
        self._is_restarting = is_restart

    def restored(self) -> None:
        """Note that the object was made from a checkpoint."""
        self._announce("checkpoint", None)
        self.end()

    def timer_due(self, mail: Mail) -> None:
        """Note that the next message is a timer or a notice."""
        if sender_name(mail) == self.cell.name:
            self._timer_ids.add(mail.id)

    def handling(self, handler: Handler, mail: Mail, answers: Mapping[int, Sequence[RecordedOutput]]) -> None:
        """Note that a handler is about to get a message. `answers` are the recorded ones, by id."""
        is_timer = mail.id in self._timer_ids
        function = own_handler(self.cell, mail.message, handler).function
        own = answers[mail.id] if mail.id in answers and not handler.batch else ()
        self._begin("timer" if is_timer else "message", function, mail, answer=own[0] if own else None)

    def calling_machine(self, step: ShownStep, mails: Sequence[Mail], call: Callable[[], Any]) -> Any:
        """Make a call of the actor's state machine as an input of its own. `mails` have asked for it."""
        self._begin("message", step.function, Mail(step, 0, 0, 0, 0, mails[0].sender if mails else None), mails=mails)
        own = self._watch.last
        assert own is not None, "a machine is called within an input"
        try:
            result = call()
            own.result = step.result_text(result)
        except Exception as error:
            own.failure = str(error)
            raise
        finally:
            self._begin("on_turn_end", self.cell.kind.on_turn_end)
        return result

    def resuming(self, wait: Wait | None) -> None:
        """Note that the actor is about to get the result for `wait`; without one, the end of a sync."""
        if wait is None:
            assert self.cell.disk is not None
            self._begin("on_synced", self.cell.kind.on_synced, self.cell.disk.synced_cause)
            return
        after = "" if wait.target is None else f"with the answer of {wait.target.name}"
        if wait.task is None:
            self._go_on("result", None, wait.mail or NOTHING, after=after)
        else:
            self._resume("result", wait.task, after)

    def cancelling(self, number: int) -> None:
        """Note that the asker of a message no longer waits, and that the actor is about to learn of it."""
        asked = (each for each in self.cell.tasks or () if each.mail.ask is not None and each.mail.ask.id == number)
        task = next(asked, None)
        if task is not None:
            self._resume("cancel", task)
        elif self.cell.dispatcher is None or self.cell.dispatcher.queued(number) is None:
            hook = None if number == ON_STOP.id else self.cell.kind.on_given_up
            self._begin("cancel", hook, Mail(None, number, 0, 0, 0, None))

    def _resume(self, sort: InputSort, task: Task, after: str = "") -> None:
        handler = self.cell.handlers.get(type(task.mail.message))
        hook = self.cell.kind.on_stop if task.mail is ON_STOP else self.cell.kind.on_start
        function = hook if handler is None else handler.function
        self._go_on(sort, function, task.mail, after=after, resumes=_places_in(task.coroutine))

    def _go_on(self, sort: InputSort, function: Any, mail: Mail, **more: Any) -> None:
        self._begin(sort, function, mail, is_of_timer=mail.id in self._timer_ids, **more)

    def ending_turn(self) -> None:
        """Note that `on_turn_end` is about to run."""
        if self.cell.kind.on_turn_end is not Actor.on_turn_end:
            self._begin("on_turn_end", self.cell.kind.on_turn_end, self._mail)

    def stopping(self) -> None:
        """Note that `on_stop` is about to run."""
        self._begin("stop", self.cell.kind.on_stop)


def _places_in(coroutine: Any) -> list[tuple[CodeType, int]]:
    """Return the lines of the user's code at which a coroutine and those that it awaits are suspended."""
    places = []
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        if is_users(frame.f_code.co_filename):
            places.append((frame.f_code, frame.f_lineno))
        coroutine = coroutine.cr_await
    return places
