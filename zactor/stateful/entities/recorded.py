"""Records each entity separately: entries, inputs and *deeds*, which are the outputs of a handler.

An ordinary actor is replayed from one checkpoint and the mailbox. Here a checkpoint would need all entities of the
process, and the mailbox also has repeated and refused calls. So the entries of an entity are written when the object is
made, and again in each segment that has an input. An input is recorded only after the shard has accepted the message,
so a replay needs nothing of the shard.

`zactor.recording.entities` has the format and the reader. `replay.py` has the tap that compares deeds.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any, TypeAlias

from zactor.errors import Failure
from zactor.kernel.addresses import WAITING, run_mark_in
from zactor.kernel.cell import chain_of, sender_name
from zactor.kernel.interface import RuntimeKernel
from zactor.kernel.tap import digest_of
from zactor.message import UNSIGNED, Message
from zactor.recording.entities import DID, GIVEN, HANDLED, OPENED, SHARED, HandledRow, OpenedRow, OpeningRow
from zactor.recording.file import INPUT
from zactor.recording.recorder import Recorder
from zactor.recording.values import NotRecordable, freeze, unkept
from zactor.stateful.durable.context import Outcome
from zactor.stateful.durable.entries import ATTRIBUTES, FEED, RNG, ROW
from zactor.stateful.durable.step_jobs import StepJob
from zactor.stateful.durable.timers import CANCELLED
from zactor.stateful.entities import rows
from zactor.stateful.entities.entity import feed_size
from zactor.stateful.feeds.writing import append_items
from zactor.values.codec import encoded, packed

if TYPE_CHECKING:
    from zactor.stateful.entities.entity import Entity
    from zactor.stateful.entities.runtime import EntityRuntime

INLINE_BYTES = 256
"""The size above which a message from another process is not written again, since the frame is recorded."""

BODY_BYTES = 16 << 10
"""The size above which only the digest of an answer or a told message is recorded."""

DEED_BYTES = 64
"""The estimated bytes of a deed, without texts and body."""

DEEDS_MAX = 256
"""Deeds of one handler that are written out. The rest has one digest."""

RUN_STATE = "run 3"
"""The kind of the deed with the state of a run. A replay compares no state of an older kind, which has other rows."""

_LINE_NUMBER = re.compile(r"(?<=\.py):\d+")
_STATE = ATTRIBUTES + ROW
_UNRECORDED = rows.IS_SHARED + FEED  # shared entries are recorded once, and no handler reads a feed

# The positions of the values that give way to a reason if they cannot be recorded.
_OWN_AT = OpenedRow._fields.index("own")
_BODY_AT = HandledRow._fields.index("body")

DeedFields: TypeAlias = tuple[str, str, str, object]
"""A `Deed` as a plain tuple. Each handler has deeds, and a named tuple would cost a Python call for each."""


def without_line_numbers(text: str) -> str:
    """Return a text with `shop.py` for each place such as `shop.py:41`."""
    return _LINE_NUMBER.sub("", text) if ".py:" in text else text


class EntityTap(ABC):
    """Collects the deeds of the running handler. Between handlers, `deeds` is None."""

    def __init__(self) -> None:
        self.deeds: list[DeedFields] | None = None
        self.size = 0  # about the bytes of the deeds

    @abstractmethod
    def opening(self, entity: Entity, /) -> bool:
        """Note that an entity is about to be used. Return whether this tap wants the entity's inputs and deeds."""

    @abstractmethod
    def handling(self, entity: Entity, message: Message[object] | None, is_asked: bool, /) -> None:
        """Note that a handler is about to run; without a message, `on_turn_end`."""

    @abstractmethod
    def done(self, entity: Entity, /) -> None:
        """Note that the handler or the start has ended."""

    def add(self, sort: str, to: str = "", kind: str = "", body: object = None) -> None:
        """Add a deed. A large body becomes a digest, so that one handler cannot fill the recording."""
        if self.deeds is not None:
            size = len(body) if body.__class__ is bytes else 0
            if size > BODY_BYTES or (size > INLINE_BYTES and self.size > 4 * BODY_BYTES):
                body = digest_of(body)
                size = 0
            self.size += size + DEED_BYTES + len(to) + len(kind)
            self.deeds.append((sort, to, kind, body))

    def key_format(self, number: int) -> int:
        """Add and return the format of the idempotency keys of a run that begins."""
        self.add("keys", "", str(number))
        return number

    def failed(self, error: Failure) -> None:
        """Add a failure."""
        self.add("error", "", error.wire, str(error)[:1000].encode(errors="replace").decode())

    def answered(self, outcome: Outcome) -> None:
        """Add the answer or the failure of a handler."""
        _, kept, error = outcome
        if error is not None:
            self.failed(error)
        elif kept is not None:
            _, body = kept
            if self.deeds is not None and len(body) <= INLINE_BYTES:  # `add`, written out for each usual call
                self.size += len(body) + DEED_BYTES
                self.deeds.append(("answer", "", "", body))
            else:
                self.add("answer", "", "", body)

    def finishing(self, entity: Entity, effects: list[tuple[Any, tuple[Any, ...]]]) -> None:
        """Add the effects and the timers of a handler that has ended."""
        for function, values in effects:
            if values and values[0].__class__ is StepJob:
                job = values[0]
                if not job.target:
                    self.add("step", job.key, job.name, digest_of((job.attempt, job.values, job.named)))
            elif function is append_items:
                _, bodies = values
                for body in bodies:
                    self.add("emit", "", "", body)
            elif function == entity.delivery.add:
                address, (kind, body), _ = values
                self.add("tell", address, kind, body)
            elif function == entity.hold and values[0] == entity._publish:
                _, topic, message = values
                self.add("publish", topic, message.wire, encoded(packed(message, message.__class__)))
        for number, timer in entity.timers.changes.items():
            if timer is None or timer.sort == CANCELLED:
                self.add("cancel", str(number))
            else:
                self.add("timer", f"{timer.span_ns / 1e9:.9g} s", *timer.kept)

    def saving(self, entity: Entity, changes: dict[str, object]) -> None:
        """Add the changes of attributes and tables. The numbers of rows depend on when the object was made."""
        if state := [value for name, value in changes.items() if name[0] in _STATE]:
            self.add_state(entity, state)

    def add_state(self, entity: Entity, state: list[Any]) -> None:
        """Add the digest of changed entries."""
        if self.deeds is not None:
            kind = ""
            if entity.shard.runtime.has_runs:
                kind = RUN_STATE
                workflow: Any = entity.cell.kind
                state = workflow._state_to_record(state, entity.entries.values.get(ATTRIBUTES, b""))
            self.size += DEED_BYTES + len(kind)
            self.deeds.append(("state", "", kind, digest_of(state)))

    def take_deeds(self) -> list[DeedFields]:
        """End the collection, and return the deeds in recorded form."""
        deeds = self.deeds or []
        self.deeds = None
        self.size = 0
        if len(deeds) > DEEDS_MAX:
            deeds[DEEDS_MAX:] = [("more", "", "", digest_of(deeds[DEEDS_MAX:]))]
        return deeds


class EntityRecorder(EntityTap):
    """The tap of one process of a node. `segment` is the last segment that has the node's settings and links."""

    def __init__(self, runtime: EntityRuntime) -> None:
        super().__init__()
        self._runtime = runtime
        self._kernel: RuntimeKernel = runtime.cell.kernel
        self._recorder: Recorder  # set by `opening`, which comes before all other calls
        self.segment = -1
        self._shared: set[str] = set()  # the names of the shared entries in this segment

    def opening(self, entity: Entity) -> bool:
        """Write the entries of an entity that has no object, or that this segment does not have."""
        recorder = self._kernel.tap
        if not (isinstance(recorder, Recorder) and self._runtime.cell.recorded):
            return False
        self._recorder = recorder
        is_new = entity.actor is None
        if is_new or entity.segment != recorder.segment:
            goes_on = not is_new and entity.segment >= 0
            entity.segment = recorder.segment
            size = entity.size - feed_size(entity.entries) if FEED in entity.entries.values else entity.size
            if recorder.reserve(size):
                self._write_state(entity, OpeningRow(is_new, goes_on))
            elif not goes_on:
                hint = "a ring has little room for entities above 4 KiB, and `record: full` keeps 16 MiB"
                lost = unkept(ValueError(f"{size:,} bytes; {hint}"))
                self._write_opened(entity, OpeningRow(is_new, goes_on=False), "", lost)
            self.deeds = [] if is_new else None
        return True

    def _write_state(self, entity: Entity, opening: OpeningRow) -> None:
        runtime = self._runtime
        recorder = self._recorder
        shared = entity._shared
        values = entity.entries.values
        if self.segment != recorder.segment:
            self.segment = recorder.segment
            self._shared = set()
            try:
                given = freeze(runtime.cell.given)
            except NotRecordable as problem:
                given = unkept(problem)
            recorder.write((INPUT, runtime.name, None, GIVEN, (given,)), 0)
        if shared and shared not in self._shared:
            self._shared.add(shared)
            recorder.write((INPUT, runtime.name, None, SHARED, (shared, entity.shard.shared.named(shared))), 1)
        own = {name: value for name, value in values.items() if name[0] not in _UNRECORDED}
        self._write_opened(entity, opening, shared, own)

    def _write_opened(self, entity: Entity, opening: OpeningRow, shared: str, own: object) -> None:
        kernel = self._kernel
        rng = entity.common.values[RNG]
        row = OpenedRow(self._runtime.name, kernel.hlc, kernel.now_ns, rng, tuple(opening), shared, own)
        self._recorder.write((INPUT, entity.name, None, OPENED, tuple(row)), _OWN_AT)

    def handling(self, entity: Entity, message: Message[object] | None, is_asked: bool) -> None:
        """Write an input as a `HandledRow`. Its parts are plain tuples, since each message comes here."""
        kernel = self._kernel
        mail = kernel.current
        self.deeds = []
        timer = entity.timers.taken
        if timer:
            entity.timers.taken = 0
        wire = ""
        body = None
        asked: tuple[int | str, ...] | None = None  # an `EntityAskRow`
        if message is not None:
            wire = message.wire
            ask = mail.ask
            is_in_frame = False
            if ask is not None:
                _, (sort, _), *_ = ask.chain or chain_of(ask)
                asked = ask.deadline_ns, sort, is_asked
                if sort == WAITING:
                    asked = *asked, run_mark_in(chain_of(ask))
                is_in_frame = mail.size > INLINE_BYTES and sort != WAITING  # an ask that waits may outlast its frame
            if not is_in_frame:
                body = packed(message, message.__class__) if message.signed is UNSIGNED else message
        sender = mail.sender if mail.size else sender_name(mail)
        call = asked, timer, entity.common.values[RNG]
        values = mail.cause, mail.root, sender, wire, body, mail.id, call
        tag = "timer" if wire and mail.id == self._runtime.fed else HANDLED
        when = kernel.sequence, kernel.waits.token, kernel.hlc, kernel.now_ns
        self._recorder.write((INPUT, entity.name, when, tag, values), _BODY_AT)

    def done(self, entity: Entity) -> None:
        """Write the deeds."""
        size = self.size + DEED_BYTES
        self._recorder.write_soon((INPUT, entity.name, None, DID, (self.take_deeds(),)), size)
