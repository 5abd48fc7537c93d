"""The recorder: a kernel's tap, which writes each input of an actor to the recording before the actor gets the
input.

Recording is always on, so it must be cheap. Therefore each message is written once. Frames are written as they
arrive and leave, and a turn only notes how many of their messages the actor got. Local mail is written for its
receiver, in one entry for each turn. A replay of the sender finds its outputs in the same entries. Other outputs get
a digest.

Invariant: an input is in the file before its handler runs, and so before any consequence leaves the process. Short
frames and outputs are *pending*: they share the next record, or are written when the pass ends.

`file.py` has the table of entries, and `rows.py` the form of messages and answers in them. Read `Recorder.mail`
first. That method and `settled` run in each turn, so they handle the usual case inline, without further Python
calls.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Any

from msgspec.msgpack import Ext

from zactor.classes.callables import check_result
from zactor.errors import DiskFull
from zactor.kernel.cell import Cell, Mail, chain_of
from zactor.kernel.formats.machine_calls import machine_of
from zactor.kernel.formats.wire import FRAME_BYTES
from zactor.kernel.interface import OwnedKernel
from zactor.kernel.observers import put_tap
from zactor.kernel.type_checks import warn_if_too_large
from zactor.message import Opaque, encode
from zactor.recording.boundlogs import without_cell
from zactor.recording.file import (
    CHECKPOINT,
    DROPPED,
    FORMAT,
    HEAD,
    IDLE,
    INPUT,
    INPUT_VALUES,
    MAIL,
    OUTPUTS,
    RECEIVED,
    ROUTED,
    SENT,
    SETTLED,
    TAKEN,
    Mapped,
    Sink,
)
from zactor.recording.handlers import Code, handlers_of, is_shipped, without_secrets
from zactor.recording.machines import shapes_of
from zactor.recording.pieces import gaps, keep_pieces
from zactor.recording.rows import (
    RUN_MIN,
    bounded_mail_row,
    bounded_result_row,
    mail_row,
    result_row,
    rng_state,
    run_rows,
    timer_row,
)
from zactor.recording.timeline import TimelineRecorder
from zactor.recording.values import FUNCTIONS, NotRecordable, freeze, operation_digest, recent, unkept
from zactor.recording.variables import frozen_variables
from zactor.stored_names import stored_name_of
from zactor.system.hash_seed import HASH_SEED
from zactor.values.wire.bulk import packed_alone
from zactor.values.wire.codec import encoded, packer, widened
from zactor.version import VERSION
from zactor.world import Hear, Operation

CHECKPOINT_ITEMS_MAX = 10_000
"""An actor whose state has more values gets no checkpoint: writing the state would take longer than a turn."""

SMALL_BYTES = 4096
"""A shorter frame waits for the next record. The second copy costs less than a record of its own."""

PIECE_HEAD_BYTES = 6
"""The most bytes that msgpack writes before a piece of bulk."""

CHECKPOINT_MAIL_MAX = 256
"""The checkpoint of an actor with more messages in its mailbox is postponed, since a checkpoint includes the
mailbox.
"""

PENDING_SHARE = 4
"""Pending entries may fill a quarter of the longest record, so that they all fit into the next record."""

OUTPUT_BYTES = 256
"""An upper estimate of the size of an output's digest, with the actor's name and the output's kind."""

CHECKPOINTS_AT_ONCE = 64
"""The most checkpoints that are written at the end of a pass. More would delay all actors."""

KINDS_MAX = 100
"""The most classes of children that a head describes. A program may create classes without end."""

CHECKPOINTS_SHARE = 4
"""Checkpoints may fill at most a quarter of a segment."""


PLAIN = frozenset((int, float, bool, type(None)))
"""The types of answers that need no conversion before they are written."""


Entry = tuple[Any, ...]
"""An item of a record: its kind, such as `MAIL`, and its values."""


class Track:
    """The recorder's state for one actor: which part of the mailbox is recorded, and how messages can be written."""

    __slots__ = ("gone", "has_gaps", "is_plain", "packs", "posted", "seen", "transient")

    def __init__(self, cell: Cell) -> None:
        self.seen = 0  # how many messages at the head of the mailbox are recorded already
        self.posted = 0  # the id of the last ask that was recorded while it waited in the mailbox
        self.gone = 0  # how many messages from other processes have left the mailbox
        self.has_gaps = False  # whether the mailbox has lost the order of the frames
        self.transient = False  # whether the actor's state is unfit for a checkpoint
        # Whether messages can be written as they are. Otherwise `mail_row` takes them apart.
        self.is_plain = Opaque not in cell.handlers and not any(handler.is_bulk for handler in cell.handlers.values())
        self.packs = {kind: pack for kind in cell.handlers if (pack := packer(kind)) is not None}


class Recorder:
    """The tap of one kernel: writes the actors' inputs to `sink`. `about` returns the facts for the recording's
    head.
    """

    def __init__(self, kernel: OwnedKernel, sink: Sink, about: Callable[[], Any] = lambda: None) -> None:
        self._kernel = kernel
        self._sink = sink
        self._keep = sink.keep
        self._payload_max = sink.payload_max
        self._about = about
        self._kinds: dict[Any, set[str]] = {}  # the classes that the head describes, with the names of their nodes
        self._machines: dict[Any, set[str]] = {}  # the classes of state machines, with the nodes that run them

        self._pending: list[Entry] = []  # the entries that wait for the next record; always the same list
        self._pending_bytes = 0  # the size of the pending frames and states
        self._outputs: list[tuple[str, Any, Any]] = []  # (actor, kind, digest), or (actor, number, operation)
        self._outputs_max = self._payload_max // PENDING_SHARE // OUTPUT_BYTES
        self._reader: Cell | None = None  # the actor whose entry of clock readings is pending
        self._readings: list[Any] = []

        self._count = 0  # how many messages the current turn was offered
        self._remote: Any = False  # which of these came from other processes: True (all), false (none), or a list

        self.segment = 0  # counts the segments from which a replay must be able to begin
        self._begun = False
        self._has_noted_gap = False
        self._has_start = sink.full  # whether the file keeps the first input for good, and so needs no checkpoints
        self._rolled = False  # whether a segment has begun whose checkpoints are not yet planned
        self._wanted: set[Cell] = set()  # the actors that have no checkpoint in this segment
        self._untried: list[Cell] = []  # the actors whose checkpoint `flush` will try, since they may stay idle
        self._room = 0  # how many bytes of this segment are left for checkpoints

        self._values_by_tag: dict[str, Callable[..., Any]] = {
            "boot": self._boot,
            "timer": timer_row,
            "chance": lambda _cell, stream: rng_state(stream),
        }
        self.is_new_turn = True  # the kernel sets it for each turn; only a turn's first entry has a `when`
        sink.on_segment = self._begin_segment
        self._is_in_turn = False  # whether no `IDLE` follows the last recorded turn yet
        self._timeline = TimelineRecorder(kernel, self._pending.append, self._write, self.write_soon)
        put_tap(kernel, self)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        if self._kernel.tap is not self:  # the recording has ended
            return
        if not self.segment:  # else a user's `checkpoint` may have logged since
            assert not self._outputs, "a pass ends by writing its outputs"
            assert not self._pending, "a pass ends by writing its entries, so that a kill loses none"
        assert self._pending or self._reader is None, "no reading joins an entry that was written"
        assert not self._has_start or not self._wanted, "a file that keeps the start needs no checkpoints"
        assert self._room >= 0, "checkpoints stay within their share of a segment"
        for cell in self._kernel.cells.values():
            if cell.recorded and cell.track is not None:
                assert 0 <= cell.track.seen <= len(cell.mailbox), "the recorded mail is the head of the mailbox"
                remote_count = sum(1 for mail in cell.mailbox if mail.size)
                assert cell.came - cell.track.gone == remote_count, "the waiting mail of other processes is counted"

    def close(self) -> None:
        """Write the pending entries, detach from the kernel, and close the sink."""
        self.flush()
        put_tap(self._kernel, None)
        self._timeline.detach()
        self._sink.close()

    def write_waiting(self) -> None:
        """Write the entries that wait for the next record."""
        if self._pending or self._outputs:
            self._write_pending()

    def begin_anew(self, begin_file: Callable[[], None]) -> None:
        """Continue the recording in a new file, which `begin_file` opens. That file begins with checkpoints."""
        self._has_start = False
        try:
            begin_file()
        except DiskFull as problem:
            self._stop(problem)

    # --- calls from the kernel
    def mail(self, cell: Cell, count: int) -> None:
        """Record that a turn is offered the first `count` messages of the actor's mailbox.

        The entry's rows cover the messages that are not recorded yet. If all came from other processes, the rows are
        `{first id: count}`, since the frames have the content. Otherwise the rows are a list: an id for each remote
        message, and a row or a run (see `rows.py`) for local messages.
        """
        if not cell.recorded:
            if self._is_in_turn:
                self._end_turn()
            return
        kernel = self._kernel
        when = None
        if self.is_new_turn:
            when = (
                self._when(cell) if self._wanted else (kernel.sequence, kernel.waits.token, kernel.hlc, kernel.now_ns)
            )
            self.is_new_turn = False
            self._is_in_turn = True
        track: Track = cell.track or self._track(cell)
        if count > 1:
            self._several(cell, track, when, count)
            return
        mail: Mail = cell.mailbox[0]
        message: Any = mail.message
        if mail.size or track.seen or not track.is_plain or message.__class__ is Opaque:
            self._write((MAIL, cell.name, when, 1, self._only(cell, mail, track)))
            return
        ask: Any = mail.ask
        try:
            body = message
            if track.packs and message.__class__ in track.packs:
                body = packed_alone(track.packs[message.__class__], message)
                if body is None:  # its nested arrays are a piece of bulk
                    self._write((MAIL, cell.name, when, 1, self._only(cell, mail, track)))
                    return
            row: Any = (mail.id, mail.cause, mail.root, mail.sender.name, message.wire, body)
            if ask is not None:
                row = (*row, (ask.deadline_ns, ask.chain or chain_of(ask), message.idempotent, ask.flags), ())
            entry = (MAIL, cell.name, when, 1, (row,))
            if self._pending or self._outputs or not self._keep((entry,)):
                self._write(entry)
        except Exception:  # the message cannot be encoded, or is too large
            self._write((MAIL, cell.name, when, 1, self._only(cell, mail, track)))

    def _only(self, cell: Cell, mail: Mail, track: Track) -> tuple[Any, ...] | None:
        """Return what to record for a turn with a single message: its id or its row; None if it is recorded already."""
        if mail.size:
            track.gone += 1
        if track.seen:  # the message is recorded already
            track.seen -= 1
            return None
        return (mail.id if mail.size else self._bounded_row(cell, mail, self._payload_max // 2),)

    def _bounded_row(self, cell: Cell, mail: Mail, limit: int) -> tuple[Any, ...]:
        """Return the row of a local message. A message that is not kept may be too large for other processes, too."""
        row = bounded_mail_row(mail, self._sink.full, limit)
        if isinstance(row[-1], Ext) and isinstance(mail.sender, Cell):
            warn_if_too_large(mail.message.__class__, mail.message, mail.sender, cell)
        return row

    def _several(self, cell: Cell, track: Track, when: Any, count: int) -> None:
        """Record a turn that is offered several messages. Only messages from other processes have a `size`."""
        mailbox = cell.mailbox
        seen = track.seen
        self._count = count
        remote_count = cell.came - track.gone
        if remote_count == len(mailbox) and not track.has_gaps:
            self._remote = True
            rows: Any = None
            if count > seen:
                track.seen = count
                rows = {mailbox[seen].id: count - seen}
            self._write((MAIL, cell.name, when, count, rows))
            return
        self._remote = remote_count and [mail.size > 0 for mail in islice(mailbox, count)]
        track.seen = max(seen, count)
        track.has_gaps = track.has_gaps and count < len(mailbox)
        if count <= seen:
            self._write((MAIL, cell.name, when, count, None))
            return
        full = self._sink.full
        try:
            may_have_runs = not remote_count and track.is_plain and count - seen >= RUN_MIN
            rows = run_rows(mailbox, seen, count) if may_have_runs else None
            if rows is None:
                rows = []
                for mail in islice(mailbox, seen, count):
                    message: Any = mail.message
                    kind = message.__class__
                    if mail.size:
                        rows.append(mail.id)
                    elif not track.is_plain or mail.ask is not None or kind is Opaque or kind in track.packs:
                        rows.append(mail_row(mail, full))
                    else:
                        rows.append((mail.id, mail.cause, mail.root, mail.sender.name, message.wire, message))
            self._write((MAIL, cell.name, when, count, rows))
        except Exception:  # a message cannot be encoded, or the messages are too large together
            limit = self._payload_max // (2 * count)
            unseen = islice(mailbox, seen, count)
            rows = [mail.id if mail.size else self._bounded_row(cell, mail, limit) for mail in unseen]
            self._write((MAIL, cell.name, when, count, rows))

    def taken(self, cell: Cell, count: int) -> None:
        """Record that a turn handled `count` messages, if that is fewer than `mail` has recorded as offered."""
        track: Track | None = cell.track
        if track is None:
            return
        track.seen -= count
        if self._remote is True:
            track.gone += count
        elif self._remote:
            track.gone += sum(self._remote[:count])
        if count != self._count:
            self._pending.append((TAKEN, cell.name, count))

    def settled(self, cell: Cell, count: int) -> int:
        """Record the first `count` answers and results that wait for the actor, and return `count`.

        An answer from another process is recorded by its id alone, since a frame has the content.
        """
        if not cell.recorded:
            if self._is_in_turn:
                self._end_turn()
            return count
        kernel = self._kernel
        when = None
        if self.is_new_turn:
            when = (kernel.sequence, kernel.waits.token, kernel.hlc, kernel.now_ns)
            self.is_new_turn = False  # no checkpoint is tried: an actor with waiting inputs cannot have one
            self._is_in_turn = True
        if count == 1:
            wait, value, error = cell.inputs[0]  # type: ignore[index]
            if error is None and wait is not None and wait.target is not None:
                if wait.target.cell is None:
                    self._write((SETTLED, cell.name, when, (wait.id,)))
                    return count
                if value.__class__ in PLAIN:
                    entry = (SETTLED, cell.name, when, ((wait.id, "answer", value, ()),))
                    try:
                        if self._pending or self._outputs or not self._keep((entry,)):
                            self._write(entry)
                    except OverflowError:  # an integer beyond 64 bits
                        self._settled(cell, when, count)
                    return count
        self._settled(cell, when, count)
        return count

    def _settled(self, cell: Cell, when: Any, count: int) -> None:
        inputs: Any = cell.inputs
        full = self._sink.full
        try:
            rows: list[Any] = []
            for wait, value, error in islice(inputs, count):
                if error is not None or wait is None:
                    rows.append(result_row(cell, full, wait, value, error))
                elif wait.target is None and value.__class__ is int:
                    rows.append((wait.id, value))
                elif wait.target is not None and wait.target.cell is None:  # a frame has the answer
                    rows.append(wait.id)
                else:
                    rows.append(result_row(cell, full, wait, value, error))
            self._write((SETTLED, cell.name, when, rows))
        except Exception:  # a local answer cannot be encoded, or the answers are too large together
            limit = self._payload_max // (2 * count)
            rows = [bounded_result_row(cell, full, limit, *each) for each in islice(inputs, count)]
            for row, (wait, value, _) in zip(rows, inputs, strict=False):
                if isinstance(row, Ext) and wait is not None and wait.target is not None and wait.target.cell:
                    warn_if_too_large(wait.message.__class__, value, wait.target.cell, cell, is_answer=True)
            self._write((SETTLED, cell.name, when, rows))

    def input(self, cell: Cell, kind: str, *values: Any) -> None:
        """Record an input that is neither mail nor a result, such as a start or a timer. `kind` is the entry's tag."""
        if not cell.recorded:
            if kind == "boot" and cell.parent is None:
                # the head still describes the class, and blanks its secret settings
                self._kinds.setdefault(cell.kind, set())
            elif kind == "timer" and self._is_in_turn:
                self._end_turn()
            return
        if kind == ROUTED:  # the entity gets only the router's attempts, and never this very message
            self._routed(*values)
            return
        when = self._when(cell) if self.is_new_turn else None
        if kind == "written" or (kind == "spawned" and values[0] is None):  # these share the next record
            self._pending.append((INPUT, cell.name, when, kind, values))
            return
        convert = self._values_by_tag.get(kind)
        recorded = tuple(map(freeze, values)) if convert is None else convert(cell, *values)
        try:
            self._write((INPUT, cell.name, when, kind, recorded))
        except OverflowError:  # a timer whose message has an integer beyond 64 bits
            self._write((INPUT, cell.name, when, kind, widened(recorded)))
        except Exception as problem:
            self._write((INPUT, cell.name, when, kind, (unkept(problem),)))
        if kind == "boot" and self._kernel.turning is None:  # no pass may follow, whose end would end this turn
            self._end_turn()

    def reading(self, cell: Cell, value: Any) -> Any:
        """Record a reading of a clock, and return the reading. Successive readings of an actor share an entry."""
        if cell is self._reader:
            self._readings.append(value)
        elif cell.recorded:
            self._reader = cell
            self._readings = [value]
            when = self._when(cell) if self.is_new_turn else None
            self._pending.append((INPUT, cell.name, when, "clock", self._readings))
        return value

    def output(self, cell: Cell, kind: str, digest: int) -> None:
        """Record the digest of an output that is neither a message nor an answer, such as a log event."""
        if cell.recorded:
            self._outputs.append((cell.name, kind, digest))

    def operation(self, cell: Cell, number: int, operation: Operation) -> None:
        """Record the digest of an operation that the actor begins, such as a write or a call."""
        if not cell.recorded:
            return
        if operation.__class__ in FUNCTIONS:  # the arguments may change before the next record, so digest them now
            self._outputs.append((cell.name, "operation", operation_digest(number, operation)))
        else:
            self._outputs.append((cell.name, number, operation))
        if number and operation.__class__ is not Hear:
            self._timeline.operation(number, operation)

    def received(
        self, process: str, heard_ns: int, frame: bytes, blobs: Sequence[bytes], checksums: Sequence[int] = ()
    ) -> None:
        """Record a frame that arrived from `process`, with its pieces of bulk."""
        self._keep_frame(RECEIVED, process, heard_ns, frame, blobs, checksums)

    def sent(self, process: str, frame: bytes, blobs: Sequence[bytes], checksums: Sequence[int] = ()) -> None:
        """Record a frame that leaves for `process`, with its pieces of bulk."""
        self._keep_frame(SENT, process, 0, frame, blobs, checksums)

    def dropped(self, number: int, target: str, count: int) -> None:
        """Record that `count` messages of a frame, from the id `number` on, did not enter the mailbox of `target`."""
        self._pending.append((DROPPED, number, target, count))

    def withdrawn(self, cell: Cell, mail: Mail) -> None:
        """Note that a message leaves the mailbox unhandled. If it is recorded as mail, write `DROPPED` with count 0."""
        if not cell.recorded:
            return
        track: Track = cell.track or self._track(cell)
        if mail.size:
            track.gone += 1
            track.has_gaps = True
        if any(each is mail for each in islice(cell.mailbox, track.seen)):
            track.seen -= 1
            self._pending.append((DROPPED, mail.id, cell.name, 0))

    def returned(self, cell: Cell) -> None:
        """Note that deferred messages are back in the mailbox, out of the frames' order. So each id must be written."""
        if cell.recorded:
            (cell.track or self._track(cell)).has_gaps = True

    def flush(self) -> None:
        """Write the pending entries and some checkpoints. The kernel calls this between turns, when a pass ends."""
        if self._timeline.shut:
            self._timeline.post_shut_mail()
        if self._is_in_turn:  # `_end_turn`, written out: each pass comes here
            self._is_in_turn = False
            if self._pending or self._outputs or not self._keep(((IDLE,),)):
                self._pending.append((IDLE,))
        if self._pending or self._outputs:
            self._write_pending()
        if self._rolled:
            self._rolled = False
            self._untried = [cell for cell in self._kernel.cells.values() if cell.recorded]
            self._wanted = set(self._untried)
        if self._untried:
            for cell in self._untried[:CHECKPOINTS_AT_ONCE]:
                if cell in self._wanted:
                    self._checkpoint(cell)
            del self._untried[:CHECKPOINTS_AT_ONCE]
        if recent:
            recent.clear()
        if gaps:
            self._note_gap(gaps.pop())

    def _end_turn(self) -> None:
        """Record that the last turn is over, so that its message is not blamed for a later crash or hang."""
        self._is_in_turn = False
        self._write((IDLE,))

    def _note_gap(self, size: int) -> None:
        """Log once that a full recording lacks the content of a message. A simulation logs alike without a recorder."""
        if isinstance(self._sink, Mapped) and self._sink.full and not self._has_noted_gap:
            self._has_noted_gap = True
            because = "above 8 MiB, `record: full` keeps only length and checksum of the arrays and Bulk of a message"
            self._kernel.world.log("warning", "", "recording_lacks_bulk", {"size_bytes": size, "because": because})

    # --- calls from the hosts of entities
    def write(self, entry: Entry, large: int) -> None:
        """Write an `INPUT` entry now. If it is unencodable or too long, the reason replaces its value at `large`."""
        try:
            try:
                self._write(entry)
            except OverflowError:  # an integer beyond 64 bits
                self._write((*entry[:INPUT_VALUES], widened(entry[INPUT_VALUES])))
        except Exception as problem:
            values = entry[INPUT_VALUES]
            self._write((*entry[:INPUT_VALUES], (*values[:large], unkept(problem), *values[large + 1 :])))

    def write_soon(self, entry: Entry, size: int) -> None:
        """Add an entry of about `size` bytes to the next record."""
        self._pending.append(entry)
        self._reader = None  # a later reading must not join an entry that stands before this one
        self._pending_bytes += size
        if self._pending_bytes * PENDING_SHARE > self._payload_max:
            self._write_pending()

    def reserve(self, size: int) -> bool:
        """Reserve `size` bytes for an entity's state, and return whether the state may be written.

        Only a large state in a ring is limited. It uses up the segment's room for checkpoints.
        """
        if self._sink.full or size <= SMALL_BYTES:
            return True
        if size > self._room:
            return False
        self._room -= size
        return True

    # --- writing records
    def _routed(self, address: str, mail: Mail) -> None:
        """Record a message that is handed over for delivery to a shard, and the ids that this used in the turn."""
        try:
            row = mail_row(mail, self._sink.full)
        except Exception:  # the message cannot be encoded
            row = bounded_mail_row(mail, self._sink.full, 0)
        values = (self._kernel.sequence, self._kernel.waits.token, *row)
        self.write((INPUT, address, None, ROUTED, values), large=7)  # the body

    def _when(self, cell: Cell) -> tuple[int, int, int, int]:
        """Begin to record a turn: write a checkpoint if due, and return the kernel's counters and times."""
        if self._wanted and not cell.tasks and cell in self._wanted:
            self._checkpoint(cell)
        kernel = self._kernel
        self.is_new_turn = False
        self._is_in_turn = True
        return kernel.sequence, kernel.waits.token, kernel.hlc, kernel.now_ns

    def _write(self, entry: Entry) -> None:
        """Write a record of the pending entries and `entry`. Raises if `entry` cannot be encoded or is too long."""
        if self._outputs:
            self._digest()
        pending = self._pending
        entries = (*pending, entry) if pending else (entry,)
        if not self._keep(entries):
            payload = encode(entries)
            if len(payload) > self._payload_max:
                if not pending:
                    raise NotRecordable(f"{len(payload)} bytes")
                self._write_pending()
                self._write(entry)
                return
            self._append(payload)
        if pending:
            pending.clear()
            self._pending_bytes = 0
            self._reader = None

    def _write_pending(self) -> None:
        if self._outputs:
            self._digest()
        entries = tuple(self._pending)
        self._pending.clear()
        self._pending_bytes = 0
        self._reader = None
        self._append(encode(entries))

    def _append(self, payload: bytes, frame: bytes = b"") -> None:
        try:
            self._sink.append(payload, frame)
        except DiskFull as problem:
            self._stop(problem)

    def _digest(self) -> None:
        """Turn the collected outputs into a pending entry. Outputs that would overfill a record are written at once."""
        outputs, self._outputs = self._outputs, []
        digests = tuple(
            [
                (name, what, value) if what.__class__ is str else (name, "operation", operation_digest(what, value))
                for name, what, value in outputs
            ]
        )
        while len(digests) > self._outputs_max:
            self._pending.append((OUTPUTS, digests[: self._outputs_max]))
            digests = digests[self._outputs_max :]
            self._write_pending()
        self._pending.append((OUTPUTS, digests))

    def _stop(self, problem: DiskFull) -> None:
        if self._kernel.tap is None:
            return
        put_tap(self._kernel, None)
        self._timeline.detach()
        self._pending.clear()
        self._outputs = []
        recent.clear()
        if isinstance(self._sink, Mapped):
            self._sink.mark_end(str(problem))
        self._kernel.world.log("warning", "", "recording_stopped", {"because": str(problem)})

    def _keep_frame(
        self, kind: int, process: str, when_ns: int, frame: bytes, blobs: Sequence[bytes], checksums: Sequence[int]
    ) -> None:
        """Record a frame. A long frame gets a record of its own, and a frame that fits into no record is None."""
        pieces: Sequence[Any] = ()
        size = len(frame)
        if blobs:
            pieces = keep_pieces(blobs, self._sink.full, checksums, 0 if checksums else FRAME_BYTES)
            for piece in pieces:
                size += PIECE_HEAD_BYTES + len(bytes(piece.data) if isinstance(piece, Ext) else piece)
        if size < SMALL_BYTES:
            self._pending.append((kind, process, pieces, when_ns, frame))
            self._pending_bytes += size
            if self._pending_bytes * PENDING_SHARE > self._payload_max:
                self._write_pending()
            return
        if self._pending or self._outputs:
            self._write_pending()
        if size > self._payload_max:
            self._append(encode(((kind, process, (), when_ns, None),)))
        else:
            start = encode(((kind, process, pieces, when_ns, None),))  # the last byte, nil, gives way to the frame
            self._append(b"%b\xc6%b" % (start[:-1], len(frame).to_bytes(4, "big")), frame)  # msgpack's bin 32

    def _track(self, cell: Cell) -> Track:
        cell.track = track = Track(cell)
        return track

    # --- the entries from which a replay can begin
    def _boot(self, cell: Cell) -> tuple[Any, ...]:
        """Return the values of a "boot" input: module, class, generation, settings and links, rng, and mailbox.

        A restarted actor inherits the rng and the mailbox. A replay that begins with the restart needs both.
        """
        is_head_outdated = self._note_machine(cell)
        if cell.kind not in self._kinds and (cell.parent is None or len(self._kinds) < KINDS_MAX):
            self._kinds[cell.kind] = set()
            is_head_outdated = True
        if is_head_outdated and self._begun and self._about() is not None:
            self._append(self._head())
        try:
            given: Any = freeze(cell.given)
        except NotRecordable as problem:
            given = unkept(problem)
        kind = cell.kind
        stream = None if cell.stream is None else rng_state(cell.stream)
        return *stored_name_of(kind), cell.generation, given, stream, self._mailbox(cell)

    def _mailbox(self, cell: Cell) -> list[Any] | None:
        """Return rows for the whole mailbox, and mark them as recorded. None if they are too many or not needed."""
        if self._has_start or len(cell.mailbox) > CHECKPOINT_MAIL_MAX or cell.waiting_count() > len(cell.mailbox):
            return None
        if not cell.mailbox:
            if cell.track is not None:
                cell.track.seen = 0
            return []
        limit = self._payload_max // 2
        rows = [bounded_mail_row(mail, self._sink.full, limit) for mail in cell.mailbox]
        if len(encode(rows)) > limit:
            rows = [bounded_mail_row(mail, self._sink.full, limit // len(rows)) for mail in cell.mailbox]
        (cell.track or self._track(cell)).seen = len(rows)
        return rows

    def _note_machine(self, cell: Cell) -> bool:
        """Note the state machine of a peer of Raft or Paxos, for the head. Return whether the head lacks it."""
        machine = machine_of(cell.kind, cell.given)
        if machine is None or cell.name in self._machines.get(machine, ()):
            return False
        self._machines.setdefault(machine, set()).add(cell.name)
        return True

    def _head(self) -> bytes:
        """Return the encoded `HEAD` record. A later head in a file may describe more classes."""
        kernel = self._kernel
        about = self._about()
        if isinstance(about, dict) and "instances" in about:
            for each in about["instances"]:
                if getattr(each, "name", None) in kernel.cells:
                    self._kinds.setdefault(kernel.cells[each.name].kind, set()).add(each.name)
            code = [Code(sorted(nodes), handlers_of(kind), is_shipped(kind)) for kind, nodes in self._kinds.items()]
            about = without_secrets(about, self._kinds) | {"code": code, "python": sys.version.split()[0]}
            about["hash_seed"] = HASH_SEED
            if self._machines:
                about["machines"] = [(sorted(nodes), shapes_of(each)) for each, nodes in self._machines.items()]
        return encoded(((HEAD, FORMAT, kernel.process, kernel.incarnation, about, VERSION),))

    def _begin_segment(self) -> None:
        """Write the head, and ask for new checkpoints. The head is written twice, since readers cannot do without
        it.
        """
        head = self._head()
        self._sink.append(head)
        self._sink.append(head)
        self._rolled = self._begun and not self._has_start  # the first segment has the actors' real starts
        if self._rolled:
            self.segment += 1
        self._begun = True
        self._wanted = set()
        self._untried = []
        self._room = self._sink.payload_max * 2 // CHECKPOINTS_SHARE

    def _checkpoint(self, cell: Cell) -> None:
        """Write the actor's state, rng and mailbox, unless the actor has work in progress or the segment lacks room.

        If the state cannot be recorded or has too many values, the actor gets no checkpoints from then on.
        """
        actor = cell.actor
        disk = cell.disk
        if actor is None or cell.state != "ready":
            return
        has_open_work = cell.tasks or cell.laters or cell.outstanding or cell.inputs
        awaits_disk = disk is not None and (disk.in_flight or disk.wanted)
        if has_open_work or awaits_disk or len(cell.mailbox) > CHECKPOINT_MAIL_MAX:
            return
        if cell.waiting_count() > len(cell.mailbox):  # some messages wait in the queues of handlers
            return
        self._wanted.discard(cell)
        track = cell.track or self._track(cell)
        if track.transient or self._room <= 0:
            return
        try:
            returned = cell.variables.copy().run(actor.checkpoint)
            check_result(returned, "checkpoint")
            state = freeze(without_cell(returned), items_max=CHECKPOINT_ITEMS_MAX)
        except Exception:  # such an actor is replayed from its start, as long as the ring has the start
            track.transient = True
            return
        # Reading `vars(actor)` gives the object a dict with shared keys. Before Python 3.13, that is the slowest
        # form of attributes: it cost 0.08 µs a message. So give the actor a plain dict.
        actor.__dict__ = dict(vars(actor))
        kind = cell.kind
        seen = track.seen  # `_mailbox` marks the mail as recorded, which is undone if the entry does not fit
        stream = None if cell.stream is None else rng_state(cell.stream)
        place = (CHECKPOINT, cell.name, *stored_name_of(kind), cell.generation, cell.spawned)
        entry: tuple[Any, ...] = (*place, state, stream, self._mailbox(cell))
        if variables := frozen_variables(cell.own_variables()):
            entry = (*entry, variables)
        size = len(encode(entry))
        if size < self._room:
            self._room -= size
            self._write(entry)
        else:
            track.seen = seen
