"""A replay with changed values in one message, which lists the actor's outputs from that message on.

Up to that message, outputs are compared as in any replay. Afterwards, the actor gets the remaining recorded inputs
as long as they fit. No other actor runs, so a new question gets no answer.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from itertools import compress
from typing import Any

import msgspec

from zactor.debug.display.shown import own_message, text_of
from zactor.debug.replays.comparison import OutputComparison, output_text
from zactor.debug.replays.outcome import ReplayOutcome
from zactor.debug.replays.replay import Differs, Replay, Stopped
from zactor.errors import UserError
from zactor.kernel.cell import Cell, Mail, RemoteAsk, Wait
from zactor.kernel.formats.wire import IsDurable
from zactor.kernel.runtime import runtime_of
from zactor.message import Opaque, Ref, format_id
from zactor.recording.extract import ActorExtract, RecordedInput, RecordedOutput, Turn, TurnInput
from zactor.recording.fields import ResultRow, TurnStart
from zactor.recording.values import FUNCTIONS, operation_digest
from zactor.values.texts.event_names import BY_USER, STAMPS
from zactor.world import Operation


class WhatIfEffect(msgspec.Struct, frozen=True):
    """An output of the actor after the change. `recorded` is the real run's output, if that was different."""

    handling: str
    does: str
    recorded: str = ""


class _ListedOutputs(OutputComparison):
    """The output comparison of a what-if replay: once `is_listing` is set, it lists each output and never raises."""

    def __init__(self, story: ActorExtract, version: str, note: Callable[..., None]) -> None:
        super().__init__(story, version)
        self._note = note
        self._calls = set(compress(story.output_digests, (what == "operation" for what in story.output_kinds)))
        self.is_listing = False
        self.unanswerable: set[int] = set()  # the ids of asks whose recorded answer is to another question

    def _list(self, does: str, compare: Callable[..., None], *values: Any) -> None:
        if not self.is_listing:
            compare(*values)
            return
        try:
            compare(*values)
            self._note(does)
        except Differs as found:
            self._note(does, found.parts.recorded)

    def timer(self, cell: Cell, known: RecordedOutput, mail: Mail) -> None:
        if not self.is_listing:
            super().timer(cell, known, mail)

    def message(self, target: Ref[Any], mail: Mail, turn: Turn | None, handling: int) -> None:
        known = self._story.sent.get(mail.id)
        wire = mail.message.name if mail.message.__class__ is Opaque else mail.message.wire
        if self.is_listing and known is not None and (known.to, known.wire) != (target.name, wire):
            self.unanswerable.add(mail.id)
        if self.is_listing and mail.message.__class__ is IsDurable:
            with contextlib.suppress(Differs):  # zactor's own question is not listed
                super().message(target, mail, turn, handling)
            return
        self._list(f"sends {text_of(mail.message)} to {target.name}", super().message, target, mail, turn, handling)

    def answer(self, cell: Cell, ask: RemoteAsk, value: Any, error: BaseException | None) -> None:
        text = text_of(error or value, getattr(ask.message, "answer", Any))
        self._list(f"answers {text}", super().answer, cell, ask, value, error)

    def _missing(self, number: int) -> None:
        known = self._story.sent[number]
        self._list(f"does not send {known.wire} to {known.to}", super()._missing, number)

    def look_for_unanswered(self) -> None:
        if not self.is_listing:
            super().look_for_unanswered()

    def operation(self, cell: Cell, number: int, operation: Operation) -> None:
        if not self.is_listing:
            super().operation(cell, number, operation)
            return
        does = f"does {text_of(operation)}"
        if isinstance(operation, FUNCTIONS):
            name = getattr(operation.function, "__qualname__", "a function")
            does = f"calls {name}({', '.join(map(text_of, operation.values))})"
        is_same = operation_digest(number, operation) in self._calls
        self._note(does, "" if is_same else "other values; the actor gets the recorded result, if there is one")

    def output(self, cell: Cell, kind: str, values: Any) -> None:
        if not self.is_listing:
            super().output(cell, kind, values)
        elif kind != "log":
            self._note(output_text(cell, kind, values))


class WhatIf(Replay):
    """A replay in which `change` replaces a message, given by id or type. Further arguments are as for `Replay`."""

    _comparison: _ListedOutputs

    def __init__(self, message: str, change: Callable[[Any], Any], *values: Any) -> None:
        super().__init__(*values)
        self.number = self.find(message)
        self._change = change
        self.changed = ""
        """The changed message as text. Empty if the replay did not reach the message."""
        self.deeds: list[WhatIfEffect] = []
        self.ended = ""
        """Why the rest of the recording no longer fits, or "" if it fits."""

    def _new_comparison(self, version: str) -> OutputComparison:
        return _ListedOutputs(self._story, version, self._note)

    def run(self) -> ReplayOutcome:
        """Replay to the end. The outcome's `stopped_at` has the actor's final state."""
        outcome = super().run()
        if not self.changed:
            return outcome
        if outcome.difference is not None:
            found = outcome.difference
            self.ended = f"{found.output}: recorded: {found.recorded}; now: {found.replayed}"
        elif self._cell.busy() is not None:
            self.ended = "a handler waits for an answer that the recording does not have"
        state = outcome.stopped_at or self._state()
        return msgspec.structs.replace(outcome, difference=None, stopped_at=state)

    def _mail(self, fed: RecordedInput) -> Mail:
        mail = super()._mail(fed)
        if fed.id == self.number:
            mail.message = self._replaced(mail.message)
        return mail

    def _queue(self, what: str, values: list[Any]) -> None:
        is_sync = self._cell.durable is not None and what == "settle" and values[1:] == ["value", None]
        if self.changed and is_sync and values[0] not in self._kernel.pending:
            return  # see `_play`
        super()._queue(what, values)

    def input(self, cell: Cell, kind: str, *values: Any) -> None:
        super().input(cell, kind, *values)
        if kind == "timer" and (mail := values[0]).id == self.number:
            own = own_message(cell, mail.message)
            if own is mail.message:  # else the timer is of a durable actor, whose state has the message
                mail.message = self._replaced(own)
            else:
                runtime_of(cell).replace_timer_message(mail.message, self._replaced(own))

    def _replaced(self, message: Any) -> Any:
        if message.__class__ is Opaque:
            raise UserError(
                f"cannot change this message in the replay: {self._story.name} only forwards it, without decoding it; "
                "replay the node that handles it"
            )
        message = self._change(message)
        self.changed = text_of(message)
        self._comparison.is_listing = True  # from the beginning of the message's turn
        return message

    def _play(self, turn: Turn) -> None:
        if self.changed and turn.inputs and turn.inputs[0].tag == "stop":
            raise Stopped  # while the actor still has its state
        super()._play(turn)
        kernel = self._kernel
        runtime = self._cell.durable
        # the journal's records differ from the run's, so each is synced at once
        if self.changed and runtime is not None:
            for number in [number for number, wait in kernel.pending.items() if runtime.is_sync(wait)]:
                when = TurnStart(kernel.sequence, kernel.waits.token, kernel.hlc + 1, kernel.now_ns)
                super()._play(Turn(when, [TurnInput("settle", [number, "value", None])]))

    def _boot(self, given: Any) -> None:
        # otherwise the failure that led to this restart did not happen
        if not self.changed or self._cell.actor is None:
            super()._boot(given)

    def _feed(self, turn: Turn, inputs: list[TurnInput]) -> None:
        cell = self._cell
        if self.changed and cell.actor is None:  # a failure that the recorded run did not have
            raise Differs(
                "the next input", "the actor handles this input", "the actor has already failed, so it cannot handle it"
            )
        super()._feed(turn, inputs)

    def _result_of(self, wait: Wait, row: ResultRow) -> tuple[Any, BaseException | None]:
        if wait.id in self._comparison.unanswerable:
            raise Differs(
                f"the answer to {format_id(wait.id)}",
                "an answer to the request as it was originally sent",
                "the actor sends a different request, to which the recording has no answer",
            )
        return super()._result_of(wait, row)

    def _note(self, does: str, recorded: str = "") -> None:
        mail = self._kernel.current
        message = own_message(self._cell, mail.message)
        handling = "" if message is None else f"{type(message).__name__} {format_id(mail.id)}"
        self.deeds.append(WhatIfEffect(handling, does, recorded))

    def _log(self, level: str, node: str, event: str, fields: dict[str, Any]) -> None:
        super()._log(level, node, event, fields)
        if self.changed and level != "debug":
            self._note(log_text(event, fields))


def log_text(event: str, fields: dict[str, Any]) -> str:
    """Describe a log event for the list of outputs: `logs NAME key=value`."""
    shown = [f"{key}={text_of(value)}" for key, value in fields.items() if key not in _UNSHOWN]
    return " ".join(["logs", event, *shown])


_UNSHOWN = STAMPS | {"traceback", BY_USER}
