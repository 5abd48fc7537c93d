"""A tap that writes down all that feeds the actors of one kernel, before they are fed.

What passes between actors is written once. Frames are kept as they came and left; a turn says how many of the
messages in them it was fed. Mail from within the process is kept by who receives it, a batch a turn. So each of these
is the input of the one and the output of the other, and a replay of either finds it there. Of everything else that
others can see there is a digest.

Invariant: an input is in the file before its handler runs, so before anything that it leads to leaves the process.
Short frames and outputs wait for the next record, and at most until the pass ends: what a record costs is paid once for
all of them.
"""

from __future__ import annotations

import random
import sys
from array import array
from collections import deque
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Any

from zactor.errors import DiskFull
from zactor.kernel.cell import Cell, Mail, Wait, chain_of, sender_name
from zactor.kernel.formats.layouts import layout_of
from zactor.kernel.formats.wire import split, split_answer
from zactor.kernel.interface import OwnedKernel
from zactor.kernel.versions import read_message
from zactor.message import Opaque, encode, is_idempotent, is_stream
from zactor.recording.boundlogs import without_cell
from zactor.recording.file import (
    CHECKPOINT,
    DROPPED,
    FORMAT,
    HEAD,
    INPUT,
    MAIL,
    OUTPUTS,
    RECEIVED,
    ROUTED,
    SENT,
    SETTLED,
    TAKEN,
    Sink,
)
from zactor.recording.handlers import Code, handlers_of, without_secrets
from zactor.recording.values import FUNCTIONS, PIECE_BYTES, NotRecordable, freeze, keep, operation_digest, unkept
from zactor.recording.variables import frozen_variables
from zactor.values.codec import encoded, packed, packer, widened
from zactor.version import VERSION
from zactor.world import Operation

CHECKPOINT_ITEMS_MAX = 10_000
"""Values in the state of an actor: to write down a larger one would take longer than a turn."""

SMALL_BYTES = 4096
"""A shorter frame waits for the next record, and is copied twice: that costs less than a record of its own."""

CHECKPOINT_MAIL_MAX = 256
"""An actor with more messages in its mailbox gets no checkpoint yet: they are written with it."""

PENDING_SHARE = 4
"""Entries that wait for the next record take at most a quarter of the longest one, so that all fit into it."""

RUN_MIN = 8
"""Messages of a turn that were told in one go are written as one when they are, on average, at least so many."""

OUTPUT_BYTES = 256
"""Size of an output's digest with the names beside it, at most."""

CHECKPOINTS_AT_ONCE = 64
"""Actors whose checkpoints are written at the end of a pass; more would make everybody wait."""

KINDS_MAX = 100
"""Classes of children that a head describes: a program may make classes without end."""

CHECKPOINTS_SHARE = 4
"""At most a quarter of a segment is checkpoints."""


PLAIN = frozenset((int, float, bool, type(None)))
"""Types of answers that are written as they are."""


Entry = tuple[Any, ...]
"""An item of a record: its kind, such as `MAIL`, and its values."""


class Track:
    """Counts the messages in an actor's mailbox that are written down."""

    __slots__ = ("gone", "has_gaps", "is_plain", "packs", "seen", "transient")

    def __init__(self, cell: Cell) -> None:
        self.seen = 0  # messages at its head that are written down already
        self.gone = 0  # of those that came from other processes, how many it was fed
        self.has_gaps = False  # a message from another process has left its mailbox from the middle
        self.transient = False  # its state cannot be written down
        # Whether its messages can be written as they are; else `_row` takes them apart.
        self.is_plain = Opaque not in cell.handlers and not any(handler.is_bulk for handler in cell.handlers.values())
        self.packs = {kind: pack for kind in cell.handlers if (pack := packer(kind)) is not None}


class Recorder:
    """The tap of one kernel. `about` is what a recording says of the nodes in it."""

    def __init__(self, kernel: OwnedKernel, sink: Sink, about: Callable[[], Any] = lambda: None) -> None:
        self._kernel = kernel
        self._sink = sink
        self._keep = sink.keep
        self._payload_max = sink.payload_max
        self._about = about
        self._kinds: dict[Any, set[str]] = {}  # all that a head has described, with their nodes
        self._pending: list[Entry] = []
        self._pending_bytes = 0  # of frames in it
        self._outputs: list[tuple[str, Any, Any]] = []  # name, kind and digest, or number and operation
        self._outputs_max = self._payload_max // PENDING_SHARE // OUTPUT_BYTES
        self._count = 0  # messages that the turn was offered
        self._remote: Any = False  # which of them came from other processes: all, none, or a list
        self._reader: Cell | None = None  # who has read a clock since the last record
        self._readings: list[Any] = []
        self.segment = 0  # changes when another one begins
        self._begun = False
        self._has_start = sink.full  # the file will always have the first input, so it needs no checkpoints
        self._rolled = False  # whether a segment has begun that has no checkpoints yet
        self._wanted: set[Cell] = set()  # who has no checkpoint in this segment
        self._untried: list[Cell] = []  # those of them who may have been idle ever since
        self._room = 0  # bytes that checkpoints may still take of this segment
        self._tellers: dict[str, Callable[..., Any]] = {
            "boot": self._boot,
            "timer": self._timer,
            "chance": self._rng_state,
        }
        self.is_new_turn = True
        sink.on_segment = self._begin_segment
        kernel.tap = self

    def close(self) -> None:
        """Nothing follows."""
        self.flush()
        self._kernel.tap = None
        self._sink.close()

    def write_waiting(self) -> None:
        """Write the entries that wait for the next record."""
        if self._pending or self._outputs:
            self._write_pending()

    def begin_anew(self, begin_file: Callable[[], None]) -> None:
        """Go on in the file that `begin_file` gives the sink. As in a ring, its actors begin with checkpoints."""
        self._has_start = False
        try:
            begin_file()
        except DiskFull as problem:
            self._stop(problem)

    # --- what the kernel calls
    def mail(self, cell: Cell, count: int) -> None:
        """MAIL, name, turn, count, and what of the head of the mailbox is not written down yet.

        That is a map of the first id to the number of messages when all came from other processes: the frames have
        them. Else it is a list of ids and, for those from within, of `_runs` or of rows.
        """
        if not cell.recorded:
            return
        kernel, when = self._kernel, None
        if self.is_new_turn:
            when = (
                self._when(cell) if self._wanted else (kernel.sequence, kernel.waits.token, kernel.hlc, kernel.now_ns)
            )
            self.is_new_turn = False
        track: Track = cell.track or self._track(cell)
        if count > 1:
            self._several(cell, track, when, count)
            return
        mail: Mail = cell.mailbox[0]
        message: Any = mail.message
        if mail.size or track.seen or not track.is_plain or message.__class__ is Opaque:
            self._write((MAIL, cell.name, when, 1, self._only(mail, track)))
            return
        ask: Any = mail.ask
        try:
            body = message
            if track.packs and message.__class__ in track.packs:
                body = track.packs[message.__class__](message)
            row: Any = (mail.id, mail.cause, mail.root, mail.sender.name, message.wire, body)
            if ask is not None:
                row = (*row, (ask.deadline_ns, ask.chain or chain_of(ask), message.idempotent, ask.flags), ())
            entry = (MAIL, cell.name, when, 1, (row,))
            if self._pending or self._outputs or not self._keep((entry,)):
                self._write(entry)
        except Exception:  # it cannot travel, or is large
            self._write((MAIL, cell.name, when, 1, self._only(mail, track)))

    def _only(self, mail: Mail, track: Track) -> tuple[Any, ...] | None:
        """The only message that an actor is fed, and takes."""
        if mail.size:
            track.gone += 1
        if track.seen:  # it is written down already
            track.seen -= 1
            return None
        return (mail.id if mail.size else self._safe_row(mail, self._payload_max // 2),)

    def _several(self, cell: Cell, track: Track, when: Any, count: int) -> None:
        mailbox, seen = cell.mailbox, track.seen
        self._count = count
        came = cell.came - track.gone
        if came == len(mailbox) and not track.has_gaps:
            self._remote = True
            rows: Any = None
            if count > seen:
                track.seen = count
                rows = {mailbox[seen].id: count - seen}
            self._write((MAIL, cell.name, when, count, rows))
            return
        self._remote = came and [mail.size > 0 for mail in islice(mailbox, count)]
        track.seen = max(seen, count)
        track.has_gaps = track.has_gaps and count < len(mailbox)
        if count <= seen:
            self._write((MAIL, cell.name, when, count, None))
            return
        try:
            few = came or not track.is_plain or count - seen < RUN_MIN
            rows = None if few else self._runs(mailbox, seen, count)
            if rows is None:
                rows = [
                    mail.id
                    if mail.size
                    else self._row(mail)
                    if not track.is_plain
                    or mail.ask is not None
                    or (kind := mail.message.__class__) is Opaque
                    or kind in track.packs
                    else (mail.id, mail.cause, mail.root, mail.sender.name, mail.message.wire, mail.message)
                    for mail in islice(mailbox, seen, count)
                ]
            self._write((MAIL, cell.name, when, count, rows))
        except Exception:  # one that cannot travel, or many large ones
            limit = self._payload_max // (2 * count)
            rows = [mail.id if mail.size else self._safe_row(mail, limit) for mail in islice(mailbox, seen, count)]
            self._write((MAIL, cell.name, when, count, rows))

    def _runs(self, mailbox: deque[Mail], start: int, end: int) -> list[Any] | None:
        """First id, cause, root, sender, wire name, messages and their number, of what each handler told in one go.

        None when that is few at a time, or something else is among it: then every message has a row of its own.
        """
        rows: list[Any] = []
        enough = (end - start) // RUN_MIN
        while start < end:
            if len(rows) == enough:
                return None
            first = mailbox[start]
            cause, sender, kind = first.cause, first.sender, first.message.__class__
            low, stop = start + 1, end
            if mailbox[end - 1].cause is not cause:
                while low < stop:
                    middle = low + stop >> 1
                    if mailbox[middle].cause is cause:
                        low = middle + 1
                    else:
                        stop = middle
            last = mailbox[stop - 1]
            # Messages of one sender lie in the order of their ids, so ids without a gap at the ends have none between.
            if last.id - first.id != stop - start - 1 or last.root != first.root or kind is Opaque:
                return None
            messages = [
                mail.message
                for mail in islice(mailbox, start, stop)
                if mail.cause is cause and mail.sender is sender and mail.ask is None and mail.message.__class__ is kind
            ]
            if len(messages) != stop - start:
                return None
            if (pack := packer(kind)) is not None:
                messages = list(map(pack, messages))
            rows.append((first.id, cause, first.root, sender.name, kind.wire, messages, len(messages)))
            start = stop
        return rows

    def taken(self, cell: Cell, count: int) -> None:
        """TAKEN, name, count: when it is not what it was offered."""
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
        """SETTLED, name, turn, rows: an id whose answer stands in a frame, or what `_settle` or `_synced` says."""
        if not cell.recorded:
            return count
        kernel, when = self._kernel, None
        if self.is_new_turn:
            when = (kernel.sequence, kernel.waits.token, kernel.hlc, kernel.now_ns)
            self.is_new_turn = False  # and no checkpoint is due: who is to be fed an input has none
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
                    except OverflowError:  # a number that msgpack does not have
                        self._settled(cell, when, count)
                    return count
        self._settled(cell, when, count)
        return count

    def _settled(self, cell: Cell, when: Any, count: int) -> None:
        inputs: Any = cell.inputs
        try:
            rows = [
                self._settle(cell, wait, value, error)
                if error is not None or wait is None
                else (wait.id, value)
                if value.__class__ is int and wait.target is None
                else wait.id
                if wait.target is not None and wait.target.cell is None
                else self._settle(cell, wait, value, error)
                for wait, value, error in (inputs if len(inputs) == count else islice(inputs, count))
            ]
            self._write((SETTLED, cell.name, when, rows))
        except Exception:  # an answer from within that cannot travel, or many large ones
            limit = self._payload_max // (2 * count)
            rows = [self._safe_settle(cell, limit, *entry) for entry in islice(inputs, count)]
            self._write((SETTLED, cell.name, when, rows))

    def input(self, cell: Cell, kind: str, *values: Any) -> None:
        """INPUT, name, turn, kind, values: those that it was told of, or what the methods below say."""
        if not cell.recorded:
            if kind == "boot" and cell.parent is None:
                self._kinds.setdefault(cell.kind, set())  # heads have its settings, also after it has stopped
            return
        if kind == ROUTED:  # the receiver of this message gets only the router's attempts
            used = self._kernel.sequence, self._kernel.waits.token
            self.write((INPUT, values[0], None, kind, (*used, *self._routed(values[1]))), 7)
            return
        when = self._when(cell) if self.is_new_turn else None
        if kind == "spawned" and values[0] is None:  # its start follows at once, and takes this along
            self._pending.append((INPUT, cell.name, when, kind, values))
            return
        teller = self._tellers.get(kind)
        told = tuple(map(freeze, values)) if teller is None else teller(cell, *values)
        try:
            self._write((INPUT, cell.name, when, kind, told))
        except OverflowError:  # a timer whose message has a number beyond 64 bits
            self._write((INPUT, cell.name, when, kind, widened(told)))
        except Exception as problem:
            self._write((INPUT, cell.name, when, kind, (unkept(problem),)))

    def reading(self, cell: Cell, value: Any) -> Any:
        """INPUT, name, turn, clock, values: all that it reads until the next record."""
        if cell is self._reader:
            self._readings.append(value)
        elif cell.recorded:
            self._reader, self._readings = cell, [value]
            when = self._when(cell) if self.is_new_turn else None
            self._pending.append((INPUT, cell.name, when, "clock", self._readings))
        return value

    def output(self, cell: Cell, kind: str, digest: int) -> None:
        """OUTPUTS: name, kind, digest of each."""
        if cell.recorded:
            self._outputs.append((cell.name, kind, digest))

    def operation(self, cell: Cell, number: int, operation: Operation) -> None:
        """OUTPUTS: name, "operation", digest of an operation that an actor begins."""
        if not cell.recorded:
            return
        if operation.__class__ in FUNCTIONS:  # their values may change meanwhile
            self._outputs.append((cell.name, "operation", operation_digest(number, operation)))
        else:
            self._outputs.append((cell.name, number, operation))

    def received(self, process: str, heard_ns: int, frame: bytes, blobs: Sequence[bytes]) -> None:
        """RECEIVED, process, pieces of bulk, when, frame."""
        self._keep_frame(RECEIVED, process, heard_ns, frame, blobs)

    def sent(self, process: str, frame: bytes, blobs: Sequence[bytes]) -> None:
        """SENT, process, pieces of bulk, 0, frame."""
        self._keep_frame(SENT, process, 0, frame, blobs)

    def dropped(self, number: int, target: str, count: int) -> None:
        """DROPPED, first id, name, count: messages in a frame that this actor was not fed."""
        self._pending.append((DROPPED, number, target, count))

    def withdrawn(self, cell: Cell, mail: Mail) -> None:
        """DROPPED, id, name, 0: a message that was written down as mail of this actor has left its mailbox."""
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
        """Write the ids of the next messages one by one: they no longer have the order of their frames."""
        if cell.recorded:
            (cell.track or self._track(cell)).has_gaps = True

    def flush(self) -> None:
        """Write what waits at the end of a pass; nobody is within a turn now."""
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

    # --- what the hosts of entities call
    def write(self, entry: Entry, large: int) -> None:
        """Write an `INPUT`. If it is unfit or too long, the reason stands for its value with the index `large`."""
        try:
            try:
                self._write(entry)
            except OverflowError:  # a number beyond 64 bits
                self._write((*entry[:4], widened(entry[4])))
        except Exception as problem:
            self._write((*entry[:4], (*entry[4][:large], unkept(problem), *entry[4][large + 1 :])))

    def write_soon(self, entry: Entry, size: int) -> None:
        """Write an entry of about that size with the next record."""
        self._pending.append(entry)
        self._reader = None
        self._pending_bytes += size
        if self._pending_bytes * PENDING_SHARE > self._payload_max:
            self._write_pending()

    def has_room_for(self, size: int) -> bool:
        """Return whether a state may be written. In a ring, large ones take their room from that of checkpoints."""
        if self._sink.full or size <= SMALL_BYTES:
            return True
        if size > self._room:
            return False
        self._room -= size
        return True

    # --- how it is written down
    def _routed(self, mail: Mail) -> tuple[Any, ...]:
        try:
            return self._row(mail)
        except Exception:  # it cannot travel
            return self._safe_row(mail, 0)

    def _when(self, cell: Cell) -> tuple[int, int, int, int]:
        """The turn of the entry that is written now, the first of it: sequence, token, stamp and time."""
        if self._wanted and not cell.tasks and cell in self._wanted:
            self._checkpoint(cell)
        kernel = self._kernel
        self.is_new_turn = False
        return kernel.sequence, kernel.waits.token, kernel.hlc, kernel.now_ns

    def _write(self, entry: Entry) -> None:
        """Write an entry, after what waits for it. Raises `NotRecordable` or others if it is unfit or too long."""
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
            self._written()

    def _written(self) -> None:
        """Nothing waits for the next record."""
        self._pending = []
        self._pending_bytes = 0
        self._reader = None

    def _write_pending(self) -> None:
        if self._outputs:
            self._digest()
        pending = self._pending
        self._written()
        self._append(encode(pending))

    def _append(self, payload: bytes, frame: bytes = b"") -> None:
        try:
            self._sink.append(payload, frame)
        except DiskFull as problem:
            self._stop(problem)

    def _digest(self) -> None:
        """Outputs wait for the next record from now on; so many that it would be long are written at once."""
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
        self._kernel.tap = None
        self._pending, self._outputs = [], []
        self._kernel.world.log("warning", "", "recording_stopped", {"because": str(problem)})

    def _keep_frame(self, kind: int, process: str, when_ns: int, frame: bytes, blobs: Sequence[bytes]) -> None:
        """Keep an entry that ends with a frame, or with None for one that is too large."""
        pieces = [keep(blob, self._sink.full) for blob in blobs] if blobs else ()
        size = len(frame)
        if size < SMALL_BYTES:
            self._pending.append((kind, process, pieces, when_ns, frame))
            self._pending_bytes += size
            if self._pending_bytes * PENDING_SHARE > self._payload_max:
                self._write_pending()
            return
        if self._pending or self._outputs:
            self._write_pending()
        start = encode(((kind, process, pieces, when_ns, None),))
        if size > self._payload_max:
            self._append(start)
        else:
            self._append(b"%b\xc6%b" % (start[:-1], size.to_bytes(4, "big")), frame)  # msgpack's bin 32

    def _track(self, cell: Cell) -> Track:
        cell.track = track = Track(cell)
        return track

    def _safe_row(self, mail: Mail, limit: int) -> tuple[Any, ...]:
        """`_row`; the reason stands for a message that has more than `limit` bytes, or cannot be encoded."""
        try:
            row, size = _measured(self._row(mail))
            if size <= limit:
                return row
            problem: Exception = ValueError(f"a message of {size} bytes")
        except Exception as found:
            problem = found
        wire = getattr(mail.message, "wire", "")
        return mail.id, mail.cause, mail.root, sender_name(mail), wire, unkept(problem)

    def _row(self, mail: Mail) -> tuple[Any, ...]:
        """Id, cause, root, sender, wire name, body, what of an ask, pieces of bulk."""
        message, ask = mail.message, mail.ask
        body: Any = message
        blobs: tuple[bytes, ...] = ()
        if message.__class__ is Opaque:
            body, blobs = (message.name, message.body), message.blobs
        else:
            body, blobs = split(message)
        asked = (
            None
            if ask is None
            else (ask.deadline_ns, chain_of(ask), is_idempotent(message), ask.flags, is_stream(message))
        )
        pieces = [keep(blob, self._sink.full) for blob in blobs]
        return mail.id, mail.cause, mail.root, sender_name(mail), message.wire, body, asked, pieces

    def _boot(self, cell: Cell) -> tuple[Any, ...]:
        """Module and name of the class, which object of the cell it is, what it was given, rng, and mailbox.

        The last two are what an object finds that is not the first; a replay that begins with it needs them.
        """
        if cell.kind not in self._kinds and (cell.parent is None or len(self._kinds) < KINDS_MAX):
            self._kinds[cell.kind] = set()
            if self._begun and self._about() is not None:
                self._append(self._head())
        try:
            given: Any = freeze(cell.given)
        except NotRecordable as problem:
            given = unkept(problem)
        kind, stream = cell.kind, None if cell.stream is None else rng_state(cell.stream)
        return kind.__module__, kind.__qualname__, cell.generation, given, stream, self._mailbox(cell)

    def _mailbox(self, cell: Cell) -> list[Any] | None:
        """Rows for all messages of a mailbox, which count as written then. None for too many, or when all is kept."""
        if self._has_start or len(cell.mailbox) > CHECKPOINT_MAIL_MAX or cell.waiting_count() > len(cell.mailbox):
            return None
        if not cell.mailbox:
            if cell.track is not None:
                cell.track.seen = 0
            return []
        limit = self._payload_max // 2
        rows = [self._safe_row(mail, limit) for mail in cell.mailbox]
        if len(encode(rows)) > limit:
            rows = [self._safe_row(mail, limit // len(rows)) for mail in cell.mailbox]
        (cell.track or self._track(cell)).seen = len(rows)
        return rows

    def _timer(self, cell: Cell, mail: Mail) -> list[Any]:
        """Cause, root, sender, wire name, body and id of a timer or notice.

        For a durable actor, wire name and body are those of the timer that it has set. Those of its `Due` follow.
        """
        given = [mail.message.wire, packed(mail.message, mail.message.__class__)]
        kept = None if cell.durable is None else cell.durable.timer_message(mail.message)
        if kept is None:
            return [mail.cause, mail.root, sender_name(mail), *given, mail.id]
        return [mail.cause, mail.root, sender_name(mail), kept.name, _body_of(cell, kept), mail.id, given]

    def _safe_settle(self, cell: Cell, limit: int, wait: Wait | None, value: Any, error: BaseException | None) -> Any:
        """`_settle`; the reason stands for a value that has more than `limit` bytes, or cannot be encoded."""
        if error is None and wait is not None and wait.target is not None and wait.target.cell is None:
            return wait.id
        try:
            row, size = _measured(self._settle(cell, wait, value, error))
        except Exception as problem:
            return unkept(problem)
        return row if size <= limit else unkept(ValueError(f"a value of {size} bytes"))

    def _settle(self, cell: Cell, wait: Wait | None, value: Any, error: BaseException | None) -> tuple[Any, ...]:
        """Id, how, what: an error, an answer with its pieces of bulk, or a value."""
        if wait is None:
            return self._synced(cell, value, error)
        if error is not None:
            return wait.id, "error", freeze(error)
        if wait.target is None:
            return wait.id, "value", value if value.__class__ is int else self._value(value)
        if value.__class__ is Opaque:
            pieces = [keep(blob, self._sink.full) for blob in value.blobs]
            return wait.id, "opaque", (value.name, value.body, value.load), pieces
        body, blobs = split_answer(value, wait.message)
        return wait.id, "answer", body, [keep(blob, self._sink.full) for blob in blobs]

    def _value(self, value: Any) -> Any:
        try:
            return freeze(value, self._sink.full, may_share=True)
        except (NotRecordable, RecursionError) as problem:
            return unkept(problem)

    def _synced(self, cell: Cell, write_id: int | None, error: BaseException | None) -> tuple[Any, ...]:
        """None, the write, an error, and id, cause and root of the message during which it was asked for."""
        assert cell.disk is not None
        cause = cell.disk.synced_cause
        return None, write_id, freeze(error), cause.id, cause.cause, cause.root

    def _rng_state(self, _cell: Cell, stream: random.Random) -> list[Any]:
        """The state of an actor's random stream, before its first use."""
        return rng_state(stream)

    # --- segments
    def _head(self) -> bytes:
        """HEAD, format, process, incarnation, `about`, version. A later one in a file describes more classes."""
        kernel, about = self._kernel, self._about()
        if isinstance(about, dict) and "instances" in about:
            for each in about["instances"]:
                if getattr(each, "name", None) in kernel.cells:
                    self._kinds.setdefault(kernel.cells[each.name].kind, set()).add(each.name)
            code = [Code(sorted(nodes), handlers_of(kind)) for kind, nodes in self._kinds.items()]
            about = without_secrets(about, self._kinds) | {"code": code, "python": sys.version.split()[0]}
        return encoded(((HEAD, FORMAT, kernel.process, kernel.incarnation, about, VERSION),))

    def _begin_segment(self) -> None:
        """Write the head twice: without it nobody knows whose the rest is."""
        head = self._head()
        self._sink.append(head)
        self._sink.append(head)
        self.segment += self._begun and not self._has_start
        self._rolled = not self._has_start and self._begun  # what the first segment begins with is the beginning
        self._begun = True
        self._wanted, self._untried = set(), []
        self._room = self._sink.payload_max * 2 // CHECKPOINTS_SHARE

    def _checkpoint(self, cell: Cell) -> None:
        """CHECKPOINT, name, class, generation, children spawned, state, rng, mailbox: if nothing is in progress."""
        actor, disk = cell.actor, cell.disk
        if actor is None or cell.state != "ready" or cell.tasks or cell.laters or cell.outstanding or cell.inputs:
            return
        if len(cell.mailbox) > CHECKPOINT_MAIL_MAX or (disk is not None and (disk.in_flight or disk.wanted)):
            return
        if cell.waiting_count() > len(cell.mailbox):  # some messages wait in the queues of handlers
            return
        self._wanted.discard(cell)
        track = cell.track or self._track(cell)
        if track.transient or self._room <= 0:
            return
        try:
            state = freeze(without_cell(cell.variables.copy().run(actor.checkpoint)), items_max=CHECKPOINT_ITEMS_MAX)
        except Exception:  # a kind without one: it is replayed from its start, while that is there
            track.transient = True
            return
        # Python keeps the attributes of an object that nobody asked for its dict in a faster form. Until 3.13 a dict
        # that shares its keys with others, as `vars` makes it, is the slowest: it cost a message 0.08 µs.
        actor.__dict__ = dict(vars(actor))
        kind, seen = cell.kind, track.seen
        stream = None if cell.stream is None else rng_state(cell.stream)
        place = (CHECKPOINT, cell.name, kind.__module__, kind.__qualname__, cell.generation, cell.spawned)
        entry: tuple[Any, ...] = (*place, state, stream, self._mailbox(cell))
        if variables := frozen_variables(cell.own_variables()):
            entry = (*entry, variables)
        size = len(encode(entry))
        if size < self._room:
            self._room -= size
            self._write(entry)
        else:
            track.seen = seen


def _body_of(cell: Cell, kept: Opaque) -> Any:
    """The body of a kept message, in the layout that its class has now: the head has only that one."""
    if len(kept.body) > PIECE_BYTES:
        return unkept(ValueError(f"a timer of {len(kept.body)} bytes"))
    try:
        kind = cell.wires[kept.name].message
        return kept.body if kept.layout == layout_of(kind) else packed(read_message(cell, kept), kind)
    except Exception as problem:  # the shell sets it aside
        return unkept(problem)


def _measured(row: tuple[Any, ...]) -> tuple[tuple[Any, ...], int]:
    """A row that can be written, and its size in bytes."""
    try:
        return row, len(encode(row))
    except OverflowError:
        row = tuple(widened(row))
        return row, len(encode(row))


def rng_state(stream: random.Random) -> list[Any]:
    """The state of a random stream, small and fast to write."""
    version, words, gauss = stream.getstate()
    return [version, array("I", words).tobytes(), gauss]
