"""Re-executes one actor alone from a recording: all that it does is what was recorded, or the first that differs.

There is no other actor, no disk and no network: whatever the actor sends is compared and forgotten, and all that it
hears comes from the recording, at the times of the recording. It runs in a real kernel whose effects are off.
"""

from __future__ import annotations

import functools
import os
import pdb
import random
from array import array
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Raw

from zactor.actor import Actor, Handler
from zactor.clocks.clock import Interval
from zactor.debug.alone import OnLog as OnLog
from zactor.debug.alone import RecordedInputs, ReplayWorld, break_at, place_below, read_again
from zactor.debug.comparison import OutputComparison
from zactor.debug.outcome import Difference as Difference
from zactor.debug.outcome import Differs as Differs
from zactor.debug.outcome import Failures
from zactor.debug.outcome import ReplayOutcome as ReplayOutcome
from zactor.debug.shown import code_of, output_after, own_message, place_of
from zactor.debug.shown import text_of as text_of
from zactor.errors import UserError
from zactor.kernel import events
from zactor.kernel.cell import NOTHING, SENT_FLAGS, Cell, Mail, RemoteAsk, Wait, mails_of
from zactor.kernel.envelopes import shown_name
from zactor.kernel.formats.layouts import MARK, Layout, layout_of
from zactor.kernel.formats.wire import unsplit
from zactor.kernel.scheduler import Kernel
from zactor.kernel.versions import read_answer
from zactor.message import Load, Opaque, Ref, format_id
from zactor.recording.boundlogs import with_cell
from zactor.recording.extract import (
    ANSWERS,
    TIMER_FIELDS,
    ActorExtract,
    Damage,
    RecordedInput,
    RecordedOutput,
    Turn,
    body_of,
)
from zactor.recording.file import NothingRecorded, Recording
from zactor.recording.objects import Needed
from zactor.recording.values import ElidedBytes, LostValue, NotRecordable, find_class, thaw
from zactor.supervision import Supervision
from zactor.values.codec import encoded, exactly, read
from zactor.values.secret import Secret
from zactor.world import List, Operation

_name_and_body = msgspec.msgpack.Decoder(tuple[str, Raw]).decode


class _Cut(BaseException):
    """The recording ends within a handler, where its process was killed."""


class Stopped(BaseException):
    """The message that the replay was to stop at is next."""


class Replay:
    """One actor in a kernel of its own, which takes everything and answers what was recorded.

    `kind` is its class, or None for the one that the recording names; `policy` what the topology says of restarts.
    `state` is the folder of what the nodes keep: there is what was read, if it is still the same.
    Raises `NothingRecorded`, or a plain `UserError` for a recording that it cannot be replayed from.
    """

    def __init__(
        self,
        recording: Recording,
        name: str,
        kind: type[Actor] | None = None,
        policy: Supervision | None = None,
        on_log: OnLog = lambda *_values: None,
        stop_at: int = 0,
        debugger: pdb.Pdb | None = None,
        state: Path | None = None,
    ) -> None:
        self._story = story = ActorExtract(recording, name)
        about, version, *_ = *recording.head[4:], ""
        self._layouts: dict[str, Any] = about.get("layouts", {}) if isinstance(about, dict) else {}
        if not story.seen:
            raise NothingRecorded(f"{recording.name}: nothing of {name} was recorded")
        self._unread = "" if story.given or story.start else "its start"
        if story.overwritten or (self._unread and not story.doubts):
            hint = "give its kind a `checkpoint` that can be written down, or record it with `record: full`"
            raise UserError(f"{recording.name}: the start of {name} was overwritten, and it has no checkpoint; {hint}")
        self._stop_at = stop_at
        self._debugger = debugger
        self._state_folder = state
        self._comparison = self._new_comparison(version)
        self._inputs = 0
        self._unkept = ""
        self._turn: Turn | None = None
        self._answers: dict[str, deque[Any]] = {}
        self._caught: Differs | None = None
        self._differing_mail: Mail | None = None
        self._logged: tuple[str, str, dict[str, Any]] = ("", "", {})
        self._timers: dict[int, RecordedOutput] = {}
        self._failures = Failures()
        self._world = ReplayWorld(on_log, version)
        self._kernel = kernel = Kernel(self._world, process="replay")
        kernel.log_debug = True
        kernel.boot = about.get("boot", 0) if isinstance(about, dict) else 0  # a copy of a state has it in its timers
        kind = kind or self._recorded_kind()
        kernel.life.add(name, kind, policy=policy)
        self._cell = cell = kernel.cells[name]
        self._nodes = [each["name"] for each in about.get("instances", ())] if isinstance(about, dict) else []
        place_below(cell, self._nodes)
        self._cut_off_effects(kernel)
        self._watch_handlers(cell)

    def _new_comparison(self, version: str) -> OutputComparison:
        return OutputComparison(self._story, version)

    def _recorded_kind(self) -> type[Actor]:
        story = self._story
        if story.given is not None:
            module, name = story.given[:2]
        elif story.start is not None:
            module = story.start.module
            name = story.start.kind
        else:
            return Actor
        try:
            kind: type[Actor] = find_class(module, name)
        except NotRecordable as problem:
            if story.doubts:
                self._unread = f"its class: {problem}"
                return Actor
            raise UserError(f"{self._story.name}: {problem}") from None
        return kind

    def _given(self, given: Any) -> dict[str, Any]:
        if isinstance(given, LostValue):
            name = self._story.name
            raise UserError(f"{name} was given {given.because}, which no recording can hold; replay its parent instead")
        try:
            values: dict[str, Any] = thaw(given)
        except NotRecordable as problem:
            raise UserError(f"{self._story.name}: {problem}") from None
        return values

    def _cut_off_effects(self, any_kernel: Any) -> None:
        kernel = any_kernel
        for part, names in (
            (kernel.mailroom, "cancel_ask control queue_up resume"),
            (kernel.watching, "watch unwatch notice"),
            (kernel.cycles, "suspended forget"),
            (kernel.streams, "settle cancel send_part send_credit flush"),
        ):
            for name in names.split():
                setattr(part, name, lambda *_values: None)
        kernel.tap = self
        kernel.routing.owns = lambda name: name.partition(":")[0] in self._story.routed_nodes
        kernel.fills = lambda *_values: False
        kernel.run_for = self._run_for
        kernel.run_each = self._run_each
        kernel.mailroom.deliver = self._deliver
        kernel.publishing.spread = self._publish
        kernel.mailroom.answer = self._comparison.answer
        kernel.mailroom.take_back = lambda cell, wait: self._comparison.output(cell, "take_back", wait.id)
        kernel.output = self._comparison.output
        kernel.log = self._log_event
        kernel.life._spawn = lambda cell: Ref(cell.name)
        kernel.waits.cancel_timer = lambda _cell, _token: self._told("timer_cancelled")[0]
        self._create = create = kernel.life._create
        dropped = kernel.dropped

        def create_child(name: str, *values: Any) -> Cell:
            problem = thaw(self._told("spawned")[0])
            if problem is not None:
                raise problem
            kernel.cells.pop(name, None)
            cell: Cell = create(name, *values)
            return cell

        def drop_later(*values: Any) -> None:
            try:
                dropped(*values)
            except Differs as problem:  # nobody would hear of it: Python is freeing the Later
                self._caught = self._caught or problem

        kernel.life._create = create_child
        kernel.dropped = drop_later

    # --- the tap: what the kernel tells
    def input(self, _cell: Cell, kind: str, *values: Any) -> None:
        if kind == "chance":
            version, words, gauss = self._told("chance")
            values[0].setstate((version, tuple(array("I", words)), gauss))
        elif kind == "timer" and (known := self._timers.pop(values[0].id, None)) is not None:
            self._comparison.timer(self._cell, known, values[0])

    def reading(self, _cell: Cell, value: Any) -> Any:
        told: Any = self._told("clock")
        return told if told.__class__ is int else Interval(*told) if value.__class__ is Interval else tuple(told)

    def mail(self, *_values: Any) -> None:
        pass

    taken = received = sent = dropped = withdrawn = returned = flush = mail

    def settled(self, _cell: Cell, count: int) -> int:
        return count

    def fed(self, last: int = 0) -> list[str]:
        """The messages that it was fed, by name and id: all, or so many of the last ones."""
        mail = deque((each for turn in self._story.turns for each in turn.mail), last or None)
        return [f"{each.wire} {format_id(each.id)}" for each in mail]

    def fed_count(self) -> int:
        """The number of messages that it was fed."""
        return sum(len(turn.mail) for turn in self._story.turns)

    def find(self, message: str) -> int:
        """Return the id of a message or timer that it was fed, by that id or as the last of a type; else 0."""
        for turn in reversed(self._story.turns):
            timers = [(values[5], values[3]) for kind, values in turn.inputs if kind == "timer" and values[5:]]
            for number, wire in reversed([*timers, *((each.id, each.wire) for each in turn.mail)]):
                if message in (format_id(number), wire, wire.rpartition(".")[2]):
                    return int(number)
        return 0

    # --- running
    def run(self) -> ReplayOutcome:
        """Feed it all that was recorded, until something differs."""
        difference = None
        stopped_at = ""
        turns = self._story.turns
        try:
            if self._unread:
                raise self._missed(f"{self._unread} cannot be read")
            self._restore_rng(self._story.rng_state)
            if self._story.start is not None:
                self._begin_at_checkpoint()
            for index, turn in enumerate(turns):
                self._turn = turn
                self._play(turn)
                following = turns[index + 1].when[0] if index + 1 < len(turns) else None
                self._comparison.look_for_missing(following if turn.ends is None else turn.ends)
            self._comparison.look_for_unanswered()
            if self._story.doubts:
                raise self._doubted(self._story.doubts[0])
        except Differs as problem:
            difference = self._difference(problem)
        except Needed as problem:
            self._unkept = f"a handler uses a value that could not be written down: {problem}"
            difference = self._difference(
                Differs("an input", str(problem), "nothing").with_traceback(problem.__traceback__)
            )
        except Stopped:
            stopped_at = self._state()
        except _Cut:
            if self._story.doubts:
                difference = self._difference(self._doubted(self._story.doubts[0]))
        except SystemExit as problem:  # where the kernel calls no handler, as in an `__init__`
            ended = Differs("all that follows", "the actor goes on", f"SystemExit: {problem}")
            difference = self._difference(ended.with_traceback(problem.__traceback__))
        except Exception as problem:
            if not self._is_in_doubt():
                raise
            difference = self._difference(self._missed(f"it cannot be fed: {problem!r}"))
        if difference is not None and Secret.blanks_used > self._comparison.blanks_used:
            self._unkept = self._unkept or "it has revealed or compared a Secret, which no recording has"
        if difference is not None and self._is_in_doubt():
            self._unkept = ""  # what is missing is damaged, and was kept
        if self._debugger is not None and self._debugger.quitting:
            difference = None
            stopped_at = "the debugger was left"
        counts = self._inputs, self._comparison.compared, self._comparison.unknown
        failures = tuple(self._failures.first), self._failures.count, self._failures.has_new
        return ReplayOutcome(self._story.name, *counts, difference, self._unkept, stopped_at, *failures)

    # --- where the recording is damaged
    def _is_in_doubt(self) -> bool:
        """Whether something that led to the turn which is replayed now may have been damaged."""
        doubts = self._story.doubts
        turn = self._turn
        return bool(doubts) and (turn is None or not any(turn is each for each in self._story.turns[: doubts[0].turn]))

    def _missed(self, replayed: str) -> Differs:
        """An input is damaged: so the next output that was recorded cannot be as it was."""
        recorded = f"the record at offset {self._story.doubts[0].offset} is damaged"
        return Differs(output_after(self._story, self._turn, self._comparison.outputs), recorded, replayed)

    def _doubted(self, doubt: Damage) -> Differs:
        """Nothing differs, as far as can be seen: then it is the first output after the damage that is in doubt."""
        turns = self._story.turns
        self._turn = turns[min(doubt.next, len(turns) - 1)] if turns else None
        text = "the same, as far as the recording can be read"
        return Differs(
            output_after(self._story, self._turn, self._comparison.outputs),
            f"the record at offset {doubt.offset} is damaged",
            text,
        )

    def _begin_at_checkpoint(self) -> None:
        start = self._story.start
        cell = self._cell
        assert start is not None
        actor = cell.kind.__new__(cell.kind)
        actor._cell = cell
        actor.from_checkpoint(with_cell(thaw(start.state), cell))
        cell.actor = actor
        cell.generation = start.generation
        cell.spawned = start.spawned
        cell.state = "ready"
        cell.held = False
        self._restore_rng(start.rng_state)

    def _restore_rng(self, state: Any) -> None:
        if state is not None:
            version, words, gauss = state
            self._cell.stream = random.Random(0)  # noqa: S311
            self._cell.stream.setstate((version, tuple(array("I", words)), gauss))

    def _play(self, turn: Turn) -> None:
        kernel = self._kernel
        cell = self._cell
        kernel.sequence, kernel.waits.token, kernel.hlc, kernel.now_ns = turn.when
        self._world.time_ns = kernel.now_ns
        self._answers = {each: deque(values for kind, values in turn.inputs if kind == each) for each in ANSWERS}
        self._answers["clock"] = deque(value for values in self._answers["clock"] for value in values)
        inputs = [entry for entry in turn.inputs if entry[0] not in ANSWERS]
        what, values = inputs[0] if inputs else ("", [])
        self._inputs += len(inputs) + len(turn.mail)
        if cell.state == "stopped" and what != "boot":
            return  # by its own failure, in the turn before
        if what == "boot":
            self._boot(values[3])
        elif what == "stop":
            kernel.life.stop_now(cell, values[0])
        elif what == "child":
            kernel.life.failed(cell, NOTHING, thaw(values[0]), "child")
        else:
            self._feed(turn, inputs)
        kernel.queue.clear()
        if self._caught is not None:
            raise self._caught

    def _boot(self, given: Any) -> None:
        if self._cell.state == "stopped":  # somebody started it again while its process went on
            before = self._cell
            self._cell = cell = self._create(before.name, before.kind, {})
            cell.policy = before.policy
            place_below(cell, self._nodes)
            self._watch_handlers(cell)
        self._cell.given = self._given(given)
        self._kernel.life._begin(self._cell)

    def _feed(self, turn: Turn, inputs: list[tuple[str, list[Any]]]) -> None:
        kernel = self._kernel
        cell = self._cell
        for what, values in inputs:
            self._queue(what, values)
        if turn.mail:
            cell.mailbox = deque(self._mail(fed) for fed in turn.mail)
        kernel.hlc -= 1  # which the turn adds
        kernel._turn(cell)
        if cell.mailbox:
            self._end_if_cut()
            left = len(cell.mailbox)
            text = f"{len(turn.mail)} messages handled in this turn"
            raise Differs(
                "how much it handles", text, f"{len(turn.mail) - left}: then a handler waits, or it has failed"
            )

    def _queue(self, what: str, values: list[Any]) -> None:
        cell = self._cell
        if what == "timer" and len(values) > TIMER_FIELDS:  # of a durable actor, which has its message in its state
            self._timers[values[5]] = RecordedOutput(cell.name, values[3], body_of(values[4]))
            values = [*values[:3], *values[TIMER_FIELDS], values[5]]
        for value in values:
            if isinstance(value, LostValue):
                if self._is_in_doubt():
                    raise self._missed(f"a {what} is not there: {value.because}")
                if cell.durable is not None and cell.state == "starting":
                    limits = "a ring keeps 1 MiB, and `record: full` 8 MiB"
                    self._unkept = f"its state was not kept, since it is {value.because}; {limits}"
                self._unkept = self._unkept or f"what a {what} brought could not be written down: {value.because}"
                if what != "settle" or values[1:2] != ["value"]:  # the result of a call gets a stand-in
                    raise Differs("an input", what, "nothing")
        if what == "timer":
            cause, root, sender, wire, body, _ = values
            message = self._message(RecordedInput(0, cause, root, sender, wire, encoded(exactly(body))))
            if cell.due is None:
                cell.due = deque()
            cell.due.append(Mail(message, 0, cause, root, 0, sender))
        elif what in ("settle", "synced"):
            if cell.inputs is None:
                cell.inputs = RecordedInputs(self._kernel, self._value)
            if what == "synced":
                write_id, error, number, cause, root = values
                self._kernel.waits._disk(cell).synced_cause = Mail(None, number, cause, root, 0, None)
                values = [None, write_id, thaw(error)]
            queue: deque[Any] = cell.inputs
            queue.append(tuple(values))
        elif what == "cancel":
            self._kernel.direct(cell, "cancel", values[0])
        elif what == "deferred":
            for number in values:
                if cell.dispatcher is None or cell.dispatcher.queued(number) is None:
                    raise Differs(f"where {format_id(number)} is", "in the queue of its handler", "not there")
                cell.dispatcher.unqueue(number)
        else:
            assert what in ("start", "queued"), what  # the turn does these by itself

    def _mail(self, fed: RecordedInput) -> Mail:
        ask = None if fed.ask is None else RemoteAsk("recorded", fed.id, *fed.ask, flags=fed.flags & SENT_FLAGS)
        message = self._message(fed)
        if ask is not None and message.__class__ is not Opaque:
            ask.message = message.__class__
        return Mail(message, fed.id, fed.cause, fed.root, 0, fed.sender, ask)

    def _message(self, fed: RecordedInput) -> Any:
        """Decode a message that the actor was fed. Raises `Differs` when its class does not take it any more."""
        if isinstance(fed.body, LostValue):
            if self._is_in_doubt():
                raise self._missed("a message is not there")
            self._unkept = self._unkept or f"a message is not there: {fed.body.because}"
            raise Differs("an input", "a message", "nothing")
        handlers = self._cell.kind._wires
        for blob in fed.blobs:
            if isinstance(blob, ElidedBytes):
                self._note_unkept(f"{fed.wire} {format_id(fed.id)} brought {len(blob)} bytes of bulk")
        handler = handlers.get(fed.wire)
        try:
            if fed.wire == Opaque.wire or (handler is None and Opaque in self._cell.handlers):
                is_wrapped = fed.wire == Opaque.wire
                name, body = _name_and_body(fed.body) if is_wrapped else (fed.wire, Raw(fed.body))
                return Opaque(
                    name=name, body=body, blobs=fed.blobs, is_idempotent=fed.is_idempotent, is_stream=fed.is_stream
                )
            if handler is None:
                raise Differs("an input", f"{fed.wire} {format_id(fed.id)}", "no handler for it")
            own, (mark, text) = layout_of(handler.message), self._layouts.get(fed.wire, ("", b""))
            mark = MARK + fed.mark if fed.mark else mark
            if mark and mark != own.mark:
                recorded = f"{fed.wire} {format_id(fed.id)} as {Layout(mark, text)}"
                raise Differs("an input", recorded, f"{own} in this source: replay it with that of the run")
            message = read(handler.decode, handler.message, fed.body)
            return unsplit(message, fed.blobs) if fed.blobs or handler.is_bulk else message
        except Exception as problem:
            raise Differs("an input", f"{fed.wire} {format_id(fed.id)}", f"it cannot be decoded: {problem}") from None

    def _value(self, wait: Wait, how: str, value: Any, blobs: Any = ()) -> tuple[Any, BaseException | None]:
        """The value or error of an ask or an operation. Raises `Differs` for an answer that cannot be read."""
        if how == "error":
            return None, self._thawed(value)
        if how == "value":
            found = self._thawed(value)
            if isinstance(found, ElidedBytes):
                content = read_again(self._state_folder, wait.operation, found)
                if content is None:
                    self._note_unkept(f"a read of {len(found)} bytes")
                found = found if content is None else content
            elif found.__class__ is list and (piece := _elided_in(found)) is not None:
                self._note_unkept(f"an item brought {len(piece)} bytes")
            return tuple(found) if isinstance(wait.operation, List) else found, None
        kind: Any = wait.message.__class__
        load = None
        mark = ""
        if how == "reply":
            if wait.id not in self._story.replies:
                raise Differs(f"the answer to {format_id(wait.id)}", "an answer", "none: its frame was not kept")
            letter, mark, blobs = self._story.replies[wait.id]
            body = bytes(letter.body)
            load = letter.load
        elif how == "answer":
            body = encoded(exactly(value))
        else:
            body = encoded(exactly(value[1]))
            load = None if value[2] is None else Load(*value[2])
        if any(isinstance(blob, ElidedBytes) for blob in blobs):
            self._note_unkept(f"the answer to {format_id(wait.id)} brought bulk")
        if kind is Opaque:
            return Opaque(name="", body=Raw(body), blobs=tuple(blobs), load=load), None
        try:
            return read_answer(kind, Raw(body), tuple(blobs), mark, None), None
        except Exception as problem:
            raise Differs(f"the answer to {format_id(wait.id)}", "an answer", f"it cannot be read: {problem}") from None

    def _thawed(self, value: Any) -> Any:
        try:
            return thaw(value)
        except NotRecordable as problem:
            self._unkept = self._unkept or f"the result of a call cannot be made again: {problem}"
            raise Differs("an input", "the result of a call", "nothing") from None

    def _note_unkept(self, text: str) -> None:
        hint = "keep all of it with `record: full`"
        self._unkept = self._unkept or f"{text}, of which only length and checksum were kept; {hint}"

    # --- what the actor does
    def _told(self, kind: str) -> Any:
        """The recorded answer to something that the actor does now, and that is answered at once."""
        entries = self._answers.get(kind)
        if not entries:
            self._end_if_cut()
            raise Differs(f"what it does: {kind}", "nothing of the kind", "it does so here")
        return entries.popleft()

    def _end_if_cut(self) -> None:
        """In the last turn, what the recording does not have may have been about to be written."""
        if self._story.is_cut and self._turn is self._story.turns[-1]:
            raise _Cut

    def _deliver(self, target: Ref[Any], mail: Mail, wait: Wait | None) -> str | None:
        self._comparison.message(target, mail, self._turn, self._kernel.current.id)
        if mail.id in self._story.routed:
            self._kernel.sequence, self._kernel.waits.token = self._story.routed[mail.id]
        unsent = self._answers["unsent"]
        full = self._answers["full"]
        if unsent and unsent[0][0] == mail.id:
            if wait is not None:
                self._kernel.waits.forget(wait)
            raise thaw(unsent.popleft()[1])
        if full and full[0][0] == mail.id:
            problem: str = full.popleft()[1]
            return problem
        return None

    def _publish(self, _fan: Any, mail: Mail, *_encoded: Any) -> None:
        """Compare a published message. Its receivers are not the actor's choice."""
        known = self._story.sent.get(mail.id)
        target: Ref[Any] = Ref("its subscribers" if known is None else known.to)
        self._comparison.message(target, mail, self._turn, self._kernel.current.id)

    def operation(self, cell: Cell, number: int, operation: Operation) -> None:
        self._comparison.operation(cell, number, operation)

    def _log_event(self, level: Any, cell: Cell, event: str, fields: dict[str, Any], is_own: bool = False) -> None:
        self._logged = (level, event, {} if is_own else fields)
        unknown = self._comparison.unknown
        events.log(self._kernel, level, cell, event, fields, is_own)
        if level == "error" and not is_own and "error" in fields:
            self._failures.add(self._kernel.current, event, fields, is_new=self._comparison.unknown > unknown)

    def output(self, cell: Cell, kind: str, _digest: int) -> None:
        _, event, fields = self._logged
        try:
            self._comparison.output(cell, kind, self._logged[:2])
        except Differs as problem:
            if "error" in fields:
                problem.parts = (*problem.parts[:2], f"{event}: {fields['error']}")
            raise

    # --- what is told of it
    def _run_for(self, mail: Mail, function: Callable[..., Any], *values: Any) -> Any:
        """Do a `Kernel.run_for`, and note its mail if an output differs meanwhile.

        The outputs of a durable actor leave in this way, after their commit. When the exception arrives at the replay,
        the kernel's current mail is no longer the one that caused the output.
        """
        try:
            return Kernel.run_for(self._kernel, mail, function, *values)
        except Differs:
            if self._differing_mail is None and mail.message is not None:
                self._differing_mail = mail
            raise

    def _run_each(self, effects: list[Any]) -> None:
        for mail, function, values in effects:
            self._run_for(mail, function, *values)

    def _difference(self, problem: Differs) -> Difference:
        mail = self._mail_of(problem.cause) or self._differing_mail or self._kernel.current
        handling = self._turn.inputs[0][0] if self._turn is not None and self._turn.inputs else "no message"
        where = place_of(problem)
        if mail.message is not None:
            message = own_message(self._cell, mail.message)
            handling = f"{shown_name(message)} {format_id(mail.id)} from {mail.sender}: {text_of(message)}"
            handler = self._cell.handlers.get(type(message))
            if not where and handler is not None:
                code = code_of(handler.function)
                where = f"{os.path.realpath(code.co_filename)}:{code.co_firstlineno} {code.co_qualname}"
        return Difference(*problem.parts, handling, where)

    def _mail_of(self, number: int) -> Mail | None:
        for turn in self._story.turns:
            for fed in turn.mail:
                if number and fed.id == number:
                    return self._mail(fed)
        return None

    def _state(self) -> str:
        fields = {name: value for name, value in vars(self._cell.actor).items() if name != "_cell"}
        return "\n".join(f"{name} = {text_of(value)}" for name, value in fields.items())

    def _watch_handlers(self, cell: Cell) -> None:
        """Look at the id of each message before its handler runs. A debugger without one stops at the first."""
        if not self._stop_at and self._debugger is None:
            return

        def watched(handler: Handler) -> Handler:
            @functools.wraps(handler.function)
            def before(actor: Actor, *values: Any) -> Any:
                if self._stop_at in (0, *(mail.id for mail in mails_of(self._kernel.current))):
                    if self._debugger is None:
                        raise Stopped
                    self._stop_at = self._stop_at or -1
                    break_at(self._debugger, cell.handlers.get(type(own_message(cell, values[0])), handler).function)
                return handler.function(actor, *values)

            return msgspec.structs.replace(handler, function=before)

        cell.handlers = {kind: watched(handler) for kind, handler in cell.handlers.items()}


def _elided_in(items: list[Any]) -> ElidedBytes | None:
    """Return bytes that were not kept, among the items of `self.iterate` or the parts of a stream."""
    pieces = (piece for item in items for piece in (item if item.__class__ is list else (item,)))
    return next((piece for piece in pieces if isinstance(piece, ElidedBytes)), None)
