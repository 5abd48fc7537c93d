"""Replays an entity with other values in one message, and lists the entity's outputs from there on.

Up to that message everything is compared. The recorded states of later stays would undo the change. So the entity then
goes on with the changed state, and gets the remaining inputs for as long as these fit.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

from zactor.actor import Actor
from zactor.debug.display.formatting import unwrap
from zactor.debug.display.shown import text_of
from zactor.debug.replays.outcome import Differs, ReplayOutcome
from zactor.debug.replays.whatif import WhatIfEffect, log_text
from zactor.errors import UserError
from zactor.kernel.cell import Cell
from zactor.kernel.envelopes import ENVELOPES
from zactor.kernel.versions import read_message
from zactor.message import BUILT_IN, Message, encode, format_id
from zactor.recording.entities import EntityInput, EntityOutput, EntityStay
from zactor.stateful.durable.durable_asks import unwrapped, wrapped
from zactor.stateful.durable.entries import TIMER
from zactor.stateful.durable.step_jobs import StepEnded, StepJob
from zactor.stateful.durable.timers import Timer
from zactor.stateful.entities.entity import Entity
from zactor.stateful.entities.replay import EntityReplay
from zactor.stateful.workflows.calls import without_mark

_VERBS = {"tell": "tells", "publish": "publishes", "timer": "sets a timer of"}


def wire_of(each: EntityInput) -> str:
    """Return the wire name of an input. For a start or the ask of a workflow, use the wrapped message."""
    is_kept = isinstance(each.body, bytes | bytearray | memoryview | msgspec.Raw)
    if is_kept and (inner := unwrap(each.wire, bytes(each.body))) is not None:
        return inner.wire
    return each.wire


def find_input(stays: list[EntityStay], message: str) -> tuple[EntityStay, EntityInput] | None:
    """Return the last input with this id or of this type, together with the stay."""
    for stay in reversed(stays):
        for each in reversed(stay.inputs):
            wire = wire_of(each)
            ids = (each.id, each.cause) if each.ask else (each.id,)
            if wire and message in (wire, _short_name(wire), *map(format_id, ids)):
                return stay, each
    return None


class EntityWhatIf(EntityReplay):
    """A replay in which `change` replaces the message of one input. The results have the form of a `WhatIf`."""

    def __init__(self, wanted: EntityInput, change: Callable[[Any], Any], *values: Any) -> None:
        super().__init__(*values)
        self._wanted = wanted
        self._change = change
        self.number = wanted.id
        self._is_opening = False
        self._last: Entity | None = None  # a difference drops `_entity`, but the outcome shows the state
        self._calls: dict[str, str] = {}  # the steps of this handler, by their keys
        self.effects: list[WhatIfEffect] = []
        self.changed = ""
        self.ended = ""

    def run(self, kind: type[Actor], stays: list[EntityStay]) -> ReplayOutcome:
        """Run to the end. `stopped_at` of the outcome is the state that the entity has then."""
        outcome = super().run(kind, stays)
        if not self.changed:
            return outcome
        if (found := outcome.difference) is not None:
            self.ended = outcome.unkept or f"{found.output}: recorded: {found.recorded}; now: {found.replayed}"
        self._entity = self._last
        return msgspec.structs.replace(outcome, difference=None, stopped_at=outcome.stopped_at or self._state())

    def _play(self, kind: type[Actor], stay: EntityStay) -> None:
        is_behind_gap = self.changed and self._entity is None  # no recorded state has the change
        if not is_behind_gap:
            super()._play(kind, stay)

    def _goes_on(self, stay: EntityStay) -> bool:
        return bool(self.changed) or super()._goes_on(stay)

    def _feed(self, each: EntityInput) -> None:
        self._last = self._entity
        if self.changed:
            self._is_opening = True
            error = self._entity.open()
            self._is_opening = False
            if error is not None:
                raise Differs("the start of the entity", "the entity starts", str(error))
        super()._feed(each)

    def _message(self, each: EntityInput) -> Message[Any]:
        message: Any = super()._message(each)
        entity = self._entity
        if self.changed and (timer := entity.entries.values.get(f"{TIMER}{each.timer}")):
            return read_message(entity.cell, entity.entries.opaque(Timer(*timer).kept))
        if self.changed and message.__class__ is StepEnded:
            return StepEnded(**msgspec.structs.asdict(message) | {"key": self._present_step_key(message.key)})  # type: ignore[arg-type]
        if each is not self._wanted:
            return message  # type: ignore[no-any-return]
        is_wrapped = each.wire in ENVELOPES
        if each.wire.startswith(BUILT_IN) and not is_wrapped:
            raise UserError(
                f"{type(message).__name__} is an internal message of zactor; you can change only your own messages"
            )
        own: Message[Any] = self._change(unwrapped(entity.cell, message.message) if is_wrapped else message)
        self.changed = text_of(own)
        return msgspec.structs.replace(message, message=wrapped(own)) if is_wrapped else own

    def _present_step_key(self, recorded: str) -> str:
        """Return the idempotency key of the step that replaces a recorded step.

        The middle of an idempotency key depends on the arguments, so only the two ends are compared.
        """
        same_place = (key for key in self._calls if without_mark(key) == without_mark(recorded))
        return recorded if recorded in self._calls else next(same_place, recorded)

    def reading(self, cell: Cell, value: Any) -> Any:
        """Return the recorded reading of a clock, if there is one."""
        is_missing = value.__class__ is not dict and not self._readings  # a dict is the reading of a package
        return value if self.changed and is_missing else super().reading(cell, value)

    # --- outputs are listed, and a difference ends nothing
    def finishing(self, entity: Entity, effects: list[tuple[Any, tuple[Any, ...]]]) -> None:
        """Also note the arguments of steps, of which an output has only the digest."""
        super().finishing(entity, effects)
        for job in (values[0] for _, values in effects if values and values[0].__class__ is StepJob):
            given = [*map(text_of, job.values), *(f"{name}={text_of(each)}" for name, each in job.named.items())]
            self._calls[job.key] = f"{job.name}({', '.join(given)})"

    def done(self, entity: Entity) -> None:
        """List the outputs, each beside the recorded output in the same place."""
        if not self.changed:
            super().done(entity)
            return
        outputs = [EntityOutput(*fields) for fields in self.take_outputs()]
        if self._is_opening:
            return
        left = [each for each in self._input.outputs or () if _is_listed(each)]
        for new in filter(_is_listed, outputs):
            same = next((old for old in left if self._is_same(old, new)), None)
            old = same or next((old for old in left if _is_alike(old, new)), None)
            if old is not None:
                left.remove(old)
            if same is not None or self._input.outputs is None:
                self._note(self._does(new))
            elif old is not None and old.sort == "step":
                self._note(self._does(new), "other arguments; the entity gets the recorded result, if there is one")
            else:
                self._note(self._does(new), "nothing of the kind" if old is None else self._does(old))
        for old in left:
            self._note("leaves something out", self._does(old))

    def _does(self, output: EntityOutput) -> str:
        what, to, kind, body = output
        if what == "step":
            return f"calls the step {self._calls.get(to, kind)}"
        if what == "tell" and body.__class__ is bytes and (inner := unwrap(kind, body)) is not None:
            return f"asks {self._text(EntityOutput('tell', to, inner.wire, inner.body)).removeprefix('tell ')}"
        text = self._text(output)
        if what in ("answer", "error"):
            return f"{'answers' if what == 'answer' else 'raises'} {text}"
        return _VERBS.get(what, what) + text.removeprefix(what)

    def _note(self, does: str, recorded: str = "") -> None:
        each = self._input
        handling = f"{_short_name(wire_of(each))} {format_id(each.id)}" if each.wire else ""
        self.effects.append(WhatIfEffect(handling, does, recorded))

    def _logged(self, level: str, node: str, event: str, fields: dict[str, object]) -> None:
        super()._logged(level, node, event, fields)
        if self.changed and level != "debug" and not self._is_opening:
            self._note(log_text(event, {name: value for name, value in fields.items() if name != "key"}))


def _short_name(wire: str) -> str:
    _, _, name = wire.rpartition(".")
    return name


def _is_listed(output: EntityOutput) -> bool:
    """Return whether an output is one for people: no digest, no timer of zactor, and no empty answer."""
    is_own = output.sort == "timer" and BUILT_IN in output.kind
    return (
        output.sort not in ("state", "keys", "log", "full", "cancel")
        and not is_own
        and output != ("answer", "", "", encode(None))
    )


def _is_alike(old: EntityOutput, new: EntityOutput) -> bool:
    return (old.sort, old.kind) == (new.sort, new.kind) or {old.sort, new.sort} <= {"answer", "error"}
