"""Records each entity separately: its stored entries, its inputs, and the outputs of its handlers.

An ordinary actor is replayed from one checkpoint and the mailbox. Here a checkpoint would need all entities of the
process, and the mailbox also has repeated and refused calls. So the entries of an entity are written when the object is
made, and again in each segment that has an input. An input is recorded only after the shard has accepted the message,
so a replay needs nothing of the shard.

This file writes a stored format. `zactor.recording.entities` names each position, in classes such as `HandledRow`, and
has the reader. Code that runs for each message builds plain tuples instead, since a named tuple costs a Python call.
Each such tuple names its class, and has the order of that class. `replay.py` has the tap that compares outputs.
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
from zactor.recording.entities import (
    DID,
    GIVEN,
    HANDLED,
    MASKED,
    OPENED,
    SHARED,
    GivenRow,
    HandledRow,
    OpenedRow,
    OpeningRow,
    SharedRow,
)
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
from zactor.values.secrets.error_texts import TEXT_LENGTH_MAX, wire_form
from zactor.values.texts.text import readable
from zactor.values.wire.codec import encoded, packed

if TYPE_CHECKING:
    from zactor.stateful.entities.entity import Entity
    from zactor.stateful.entities.runtime import EntityRuntime

INLINE_BYTES = 256
"""The size above which a message from another process is not written again, since the frame is recorded."""

BODY_BYTES = 16 << 10
"""The size above which only the digest of an answer or a told message is recorded."""

OUTPUT_BYTES = 64
"""The estimated bytes of an output, without texts and body."""

OUTPUTS_MAX = 256
"""The most outputs of one handler that are recorded one by one. All further outputs share one digest."""

RUN_STATE = "run 3"
"""The `kind` of the output that has the digest of a run's state. Raise the number when the rows of a run change.

A replay does not compare a state with another number, since its digest would always differ.
"""

_LINE_NUMBER = re.compile(r"(?<=\.py):\d+")
_STATE = ATTRIBUTES + ROW
_UNRECORDED = rows.IS_SHARED + FEED  # shared entries are recorded once, and no handler reads a feed

# The position of the one field in each row that may be too large or unencodable. `Recorder.write` then replaces that
# field by the reason, and still writes the other fields.
_GIVEN_AT = GivenRow._fields.index("given")
_ENTRIES_AT = SharedRow._fields.index("entries")
_OWN_AT = OpenedRow._fields.index("own")
_BODY_AT = HandledRow._fields.index("body")

OutputFields: TypeAlias = tuple[str, str, str, object]
"""An `EntityOutput` as a plain tuple: sort, to, kind and body."""


def without_line_numbers(text: str) -> str:
    """Return a text with `shop.py` for each place such as `shop.py:41`."""
    return _LINE_NUMBER.sub("", text) if ".py:" in text else text


class EntityTap(ABC):
    """Collects the outputs of the running handler or start.

    The recorder and the replay share this code, so equal behaviour gives equal outputs. A change of what is added, or
    of a limit such as `BODY_BYTES`, makes existing recordings differ.
    """

    def __init__(self) -> None:
        self.outputs: list[OutputFields] | None = None
        """The outputs so far. It is None unless a recorded handler or start runs, and `add` then does nothing."""
        self.size = 0
        """The estimated bytes of `outputs`. It is 0 while `outputs` is None."""

    @property
    def is_on(self) -> bool:
        """Whether `opening` may want an entity."""
        return True

    @abstractmethod
    def opening(self, entity: Entity, /) -> bool:
        """Note that an entity is about to be used. Return whether this tap wants the entity's inputs and outputs."""

    @abstractmethod
    def handling(self, entity: Entity, message: Message[object] | None, is_asked: bool, /) -> None:
        """Note that a handler is about to run; without a message, `on_turn_end`."""

    @abstractmethod
    def done(self, entity: Entity, /) -> None:
        """Note that the handler or the start has ended."""

    def add(self, sort: str, to: str = "", kind: str = "", body: object = None) -> None:
        """Add an output. A large body becomes a digest, so that one handler cannot fill the recording."""
        if self.outputs is not None:
            size = len(body) if body.__class__ is bytes else 0
            if size > BODY_BYTES or (size > INLINE_BYTES and self.size > 4 * BODY_BYTES):
                body = digest_of(body)
                size = 0
            self.size += size + OUTPUT_BYTES + len(to) + len(kind)
            self.outputs.append((sort, to, kind, body))

    def key_format(self, number: int) -> int:
        """Add and return the format of the idempotency keys of a run that begins."""
        self.add("keys", "", str(number))
        return number

    def failed(self, error: Failure) -> None:
        """Add a failure."""
        self._add_error("", error.wire, str(error))

    def _add_error(self, mark: str, wire: str, text: str) -> None:
        self.add("error", mark, wire, text[:1000].encode(errors="replace").decode())

    def answered(self, outcome: Outcome) -> None:
        """Add the answer or the failure of a handler."""
        _answer, stored_answer, error = outcome
        if error is not None:
            self.failed(error)
        elif stored_answer is not None:
            _kind, body = stored_answer
            if self.outputs is not None and len(body) <= INLINE_BYTES:  # the usual case saves the call of `add`
                self.size += len(body) + OUTPUT_BYTES
                self.outputs.append(("answer", "", "", body))
            else:
                self.add("answer", "", "", body)

    def finishing(self, entity: Entity, effects: list[tuple[Any, tuple[Any, ...]]]) -> None:
        """Add the outputs that a handler has put off until its end, and its timers.

        Each of the `effects` is a function with its arguments. Effects that nobody outside can see are left out.
        """
        for function, values in effects:
            if values and values[0].__class__ is StepJob:
                job = values[0]
                if not job.target:
                    self.add("step", job.key, job.name, digest_of((job.attempt, job.values, job.named)))
            elif function is append_items:
                _context, bodies = values
                for body in bodies:
                    self.add("emit", "", "", body)
            elif function == entity.delivery.add:
                address, (kind, body), _message = values
                self.add("tell", address, kind, body)
            elif function == entity.hold and values[0] == entity._publish:
                _publish, topic, message = values
                self.add("publish", topic, message.wire, encoded(packed(message, message.__class__)))
        for number, timer in entity.timers.changes.items():
            if timer is None or timer.sort == CANCELLED:
                self.add("cancel", str(number))
            else:
                kind, body = timer.kept
                self.add("timer", f"{timer.span_ns / 1e9:.9g} s", kind, body)

    def saving(self, entity: Entity, changes: dict[str, object]) -> None:
        """Add the changed values of attributes and tables.

        Their names are left out: they contain the numbers of rows, which depend on when the object was made.
        """
        if state := [value for name, value in changes.items() if name[0] in _STATE]:
            self.add_state(entity, state)

    def add_state(self, entity: Entity, state: list[Any]) -> None:
        """Add the digest of changed entries."""
        if self.outputs is not None:
            kind = ""
            if entity.shard.runtime.has_runs:
                kind = RUN_STATE
                workflow: Any = entity.cell.kind
                state = workflow._state_to_record(state, entity.entries.values.get(ATTRIBUTES, b""))
            self.size += OUTPUT_BYTES + len(kind)
            self.outputs.append(("state", "", kind, digest_of(state)))

    def take_outputs(self) -> list[OutputFields]:
        """End the collection, and return the outputs in recorded form."""
        outputs = self.outputs or []
        self.outputs = None
        self.size = 0
        if len(outputs) > OUTPUTS_MAX:
            outputs[OUTPUTS_MAX:] = [("more", "", "", digest_of(outputs[OUTPUTS_MAX:]))]
        return outputs


class EntityRecorder(EntityTap):
    """The tap that records the entities of a node in one process.

    A ring overwrites its oldest segment, so each segment must be readable alone. Before an entity's first input in a
    segment, `opening` writes its entries there, unless they are too large (`Recorder.reserve`).
    """

    def __init__(self, runtime: EntityRuntime) -> None:
        super().__init__()
        self._runtime = runtime
        self._kernel: RuntimeKernel = runtime.cell.kernel
        self._recorder: Recorder  # set by `opening`, which comes before all other calls
        self.segment = -1
        """The last segment of the recording that has the node's `GivenRow`, or -1."""
        self._shared: set[str] = set()
        """The names of the `SharedRow`s in that segment."""

    @property
    def is_on(self) -> bool:
        """Whether the process has a recorder. The kernel of a stage has a tap that records no entities."""
        return isinstance(self._kernel.tap, Recorder)

    def failed(self, error: Failure) -> None:
        """Add a failure with its masked and redacted text."""
        if self.outputs is not None:
            wire, shown, _ = wire_form(error)
            is_whole = readable(str(error))[:TEXT_LENGTH_MAX] == shown
            self._add_error("" if is_whole else MASKED, wire, str(error) if is_whole else shown)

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
            elif not goes_on:  # otherwise a replay can go on with the object from the segment before
                hint = "a ring has little room for entities above 4 KiB, and `record: full` keeps 16 MiB"
                lost = unkept(ValueError(f"{size:,} bytes; {hint}"))
                self._write_opened(entity, OpeningRow(is_new, goes_on=False), "", lost)
            self.outputs = [] if is_new else None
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
            recorder.write((INPUT, runtime.name, None, GIVEN, tuple(GivenRow(given))), _GIVEN_AT)
        if shared and shared not in self._shared:
            self._shared.add(shared)
            row = SharedRow(shared, entity.shard.shared.named(shared))
            recorder.write((INPUT, runtime.name, None, SHARED, tuple(row)), _ENTRIES_AT)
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
        self.outputs = []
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
                _session, (sort, _lowest), *_ = ask.chain or chain_of(ask)  # as `chain_of_call` lays it out
                asked = ask.deadline_ns, sort, is_asked
                if sort == WAITING:
                    asked = *asked, run_mark_in(chain_of(ask))
                is_in_frame = mail.size > INLINE_BYTES and sort != WAITING  # an ask that waits may outlast its frame
            if not is_in_frame:
                body = packed(message, message.__class__) if message.signed is UNSIGNED else message
        sender = mail.sender if mail.size else sender_name(mail)
        call = asked, timer, entity.common.values[RNG]  # a `CallRow`
        values = mail.cause, mail.root, sender, wire, body, mail.id, call  # a `HandledRow`
        tag = "timer" if wire and mail.id == self._runtime.fed else HANDLED
        when = kernel.sequence, kernel.waits.token, kernel.hlc, kernel.now_ns  # a `TurnStart`
        self._recorder.write((INPUT, entity.name, when, tag, values), _BODY_AT)

    def done(self, entity: Entity) -> None:
        """Write the outputs."""
        size = self.size + OUTPUT_BYTES
        values = (self.take_outputs(),)  # a `DidRow`
        self._recorder.write_soon((INPUT, entity.name, None, DID, values), size)
