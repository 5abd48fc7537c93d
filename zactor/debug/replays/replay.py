"""Runs one actor again, alone, from a recording, and reports the first output that differs.

Running the whole topology again would not repeat the timing between processes. But an actor depends only on its inputs,
and the recording has these, turn by turn (`zactor/kernel/tap.py`). So `_play` sets the time and the ids of a turn,
fills the actor's queues, and lets a real kernel run the turn. A separate scheduler for replays could drift apart from
the real scheduler.

Nothing leaves that kernel, and no method of it is replaced. The replay passes in three objects, which mypy checks
against the kernel's protocols: a `World` (`alone.py`), the `Surroundings` that lead all outputs to `comparison.py`
(`surroundings.py`), and itself as the `Tap`. `decoding.py` turns recorded inputs into objects. Begin with `run`.

A replay runs today's code, and does not compare that code with the code of the run. A change shows only by its effects:
an output that differs, is new or is missing, or a recorded message whose handler is gone or whose fields have changed.
So a change that alters nothing of this passes.
"""

from __future__ import annotations

import contextlib
import functools
import pdb
import random
from array import array
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from zactor.actor import Actor, Handler
from zactor.clocks.clock import Interval
from zactor.debug.changes.attributes import attributes_of, subject_of
from zactor.debug.display.shown import output_after, own_handler, own_message, place_of, place_of_function, text_of
from zactor.debug.replays.alone import (
    IdleTap,
    OnLog,
    RecordedInputs,
    ReplayWorld,
    SimulatedReplayWorld,
    break_at,
    check_given,
    place_below,
)
from zactor.debug.replays.comparison import OutputComparison
from zactor.debug.replays.decoding import InputDecoder
from zactor.debug.replays.machine_steps import ShownStep, StepSources
from zactor.debug.replays.outcome import AN_INPUT, Difference, ReplayOutcome
from zactor.debug.replays.outcome import Differs as Differs
from zactor.debug.replays.outcome import Stopped as Stopped
from zactor.debug.replays.surroundings import RecordedSurroundings, RecordingEnds
from zactor.debug.replays.turn_inputs import TurnInputs
from zactor.debug.replays.watch import ChangeWatch
from zactor.errors import DiskFailed, UserError
from zactor.kernel.cell import FINISHING, NOTHING, SENT_FLAGS, Cell, Mail, RemoteAsk, Wait, mails_of
from zactor.kernel.envelopes import shown_name
from zactor.kernel.formats.machine_calls import MachineStep
from zactor.kernel.observers import put_tap
from zactor.kernel.scheduler import Kernel
from zactor.message import Opaque, format_id
from zactor.recording.boundlogs import with_cell
from zactor.recording.extract import (
    TIMER_FIELDS,
    ActorExtract,
    Damage,
    RecordedInput,
    RecordedOutput,
    Turn,
    TurnInput,
    body_of,
)
from zactor.recording.fields import BootRow, ResultRow, SyncRow, TimerRow, named
from zactor.recording.file import HEAD_ABOUT, NothingRecorded, Recording, version_of
from zactor.recording.objects import Needed, find_class
from zactor.recording.values import LostValue, NotRecordable, thaw
from zactor.recording.variables import set_variables
from zactor.supervision import Supervision
from zactor.values.secrets.secret import Secret
from zactor.world import Operation

NO_MESSAGE = -1
"""A `stop_at` that is the id of no message. A debugger then stops only where a `ChangeWatch` says."""


class Replay(IdleTap):
    """Replays one recorded actor in a separate kernel, and acts as the tap of that kernel.

    `kind` is the actor's class, or None for the class that the recording names. `policy` is the topology's
    supervision. `state` is the folder of the nodes' files, from which large reads are repeated if the bytes are
    still the same. `watch` is told of each input. Raises `NothingRecorded`, or a plain `UserError` for a recording that
    cannot be replayed.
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
        watch: ChangeWatch | None = None,
    ) -> None:
        story = ActorExtract(recording, name)
        self._story = story
        """The recorded turns and outputs of the actor. Only the first record in its `damaged` is ever reported."""
        head = recording.head
        about = head[HEAD_ABOUT]
        version = version_of(head)
        if not isinstance(about, dict):
            about = {}
        if not story.seen:
            raise NothingRecorded(f"{recording.name}: this recording has no data about {name}")
        self._unread = "" if story.given or story.start else "the record of how the actor was started"
        """The part without which no turn can run, or "". It is set only for a damaged recording; others are refused."""
        if story.overwritten or (self._unread and not story.damaged):
            hint = "give the actor's class a `checkpoint` method that returns plain values, or set `record: full`"
            raise UserError(
                f"{recording.name}: cannot replay {name}: the start of its recording was overwritten, and there is no "
                f"checkpoint to start from. To be able to replay future runs, {hint}"
            )
        self._stop_at = stop_at
        """The id of the message at whose handler the replay stops. With 0, a debugger stops at the first message."""
        self._debugger = debugger
        self._step_sources = StepSources()
        self._awaits_machine = False
        """Whether the message `stop_at` has come, with a command for the actor's state machine."""
        self.skips_last_turn = False
        """Set before `run`, if the last turn would crash this process as it has crashed the recorded one."""
        self._decoder = InputDecoder(story, about.get("layouts", {}), state)
        self._comparison = self._new_comparison(version)
        self._inputs = 0
        """The number of inputs in all turns so far, with the present one."""
        self._turn: Turn | None = None
        """The turn that runs, or that a report is about. It is None before the first."""
        self._timers: dict[int, RecordedOutput] = {}
        """The recorded messages of a durable actor's due timers, by id.

        Such an actor takes the message from its own state. `_queue` enters the recorded one, and `input` compares both.
        """
        self._on_log = on_log
        world_class = SimulatedReplayWorld if about.get("is_simulated") else ReplayWorld
        self._world = world_class(self._log, version)
        self._surroundings = RecordedSurroundings(story, self._comparison)
        self._kernel = kernel = Kernel(self._world, process="replay", surroundings=self._surroundings)
        kernel.log_debug = True
        kernel.is_on_hold = about.get("is_on_hold", False)
        self._world.boot = about.get("boot", 0)  # the timers in an export depend on this
        kind = kind or self._recorded_kind()
        kernel.life.add(name, kind, policy=policy)
        cell = kernel.cells[name]
        self._cell = cell
        """The only cell that gets turns. `_boot` replaces it if the actor was stopped and started again."""
        self._nodes = [each["name"] for each in about.get("instances", ())]
        place_below(cell, self._nodes)
        put_tap(kernel, self)
        self._watched: TurnInputs | None = None
        if watch is not None:
            self._watched = TurnInputs(watch, cell, recording.name, self._surroundings.failures, debugger)
            kernel.observers.before_turn_end = self._watched.ending_turn
        self._watch_handlers(cell)

    def _new_comparison(self, version: str) -> OutputComparison:
        return OutputComparison(self._story, version)

    def _recorded_kind(self) -> type[Actor]:
        story = self._story
        if story.given is not None:
            module = story.given.module
            name = story.given.kind
        elif story.start is not None:
            module = story.start.module
            name = story.start.kind
        else:
            return Actor
        try:
            kind: type[Actor] = find_class(module, name)
        except NotRecordable as problem:
            if story.damaged:
                self._unread = f"the actor's class ({problem})"
                return Actor
            raise UserError(f"{self._story.name}: {problem}") from None
        return kind

    def _given(self, given: Any) -> dict[str, Any]:
        if isinstance(given, LostValue):
            name = self._story.name
            raise UserError(
                f"cannot replay the child actor {name} alone; replay its parent instead. The child was spawned with "
                f"a value that is missing from the recording ({given.because})"
            )
        try:
            values: dict[str, Any] = thaw(given)
        except NotRecordable as problem:
            raise UserError(f"{self._story.name}: {problem}") from None
        return values

    # --- the tap: calls from the kernel
    def input(self, cell: Cell, kind: str, *values: Any) -> None:
        """Give a new random generator its recorded state, compare a timer, or tell the watch of an input."""
        if kind == "chance":
            (stream,) = values
            _set_rng_state(stream, self._surroundings.next_answer("chance"))
        elif kind == "timer":
            (mail,) = values
            if self._watched is not None:
                self._watched.timer_due(mail)
            if (known := self._timers.pop(mail.id, None)) is not None:
                self._comparison.timer(self._cell, known, mail)
        elif kind == "stop" and self._watched is not None and cell is self._cell:
            self._watched.stopping()
        elif kind == "cancel" and self._watched is not None and cell is self._cell:
            self._watched.cancelling(*values)

    def reading(self, _cell: Cell, value: Any) -> Any:
        """Return the recorded reading of a clock, in the type of the `value` that the replay's own clock gave."""
        if value.__class__ is dict:
            return self._surroundings.packages.take(value, is_exact=self._watched is not None)
        told: Any = self._surroundings.next_answer("clock")
        if told.__class__ is int:
            return told
        return msgspec.convert(told, Interval) if value.__class__ is Interval else tuple(told)

    def operation(self, cell: Cell, number: int, operation: Operation) -> None:
        """Compare an operation that the actor begins."""
        self._surroundings.operation(cell, number, operation)

    def _log(self, level: str, node: str, event: str, fields: dict[str, Any]) -> None:
        self._on_log(level, node, event, fields)

    # --- the recorded messages
    def fed(self, last: int = 0) -> list[str]:
        """Return name and id of the recorded messages that the replayed actor gets: all, or only the `last` few."""
        mail = deque((each for turn in self._story.all_turns() for each in turn.mail), last or None)
        return [f"{each.wire} {format_id(each.id)}" for each in mail]

    def fed_count(self) -> int:
        """Return the number of recorded messages that the replayed actor gets."""
        return sum(len(turn.mail) for turn in self._story.all_turns())

    def find(self, message: str) -> int:
        """Return the id of a fed message or timer, given as an id or as a type (then the last of that type); or 0."""
        found = 0
        for turn in self._story.all_turns():
            for each in _timers_and_mail(turn):
                if message in (format_id(each.id), each.wire, each.wire.rpartition(".")[2]):
                    found = each.id
        return found

    # --- running
    def run(self) -> ReplayOutcome:
        """Feed the actor its recorded turns, until the end, a differing output or `stop_at`. Return the outcome."""
        difference = None
        stopped_at = ""
        try:
            self._play_all()
        except Differs as problem:
            difference = self._difference(problem)
        except Needed as problem:
            self._decoder.unkept = f"a handler uses a value that could not be recorded: {problem}"
            difference = self._difference(
                Differs(AN_INPUT, str(problem), "nothing").with_traceback(problem.__traceback__)
            )
        except Stopped:
            if self._watched is not None and self._watched.error is not None:
                raise self._watched.error from None
            stopped_at = self._state() or "it has no attributes"
        except RecordingEnds:
            if self._story.damaged:
                difference = self._difference(self._damage_without_difference(self._story.damaged[0]))
        except SystemExit as problem:  # where the kernel calls no handler, as in an `__init__`
            ended = Differs("the rest of the run", "the actor keeps running", f"SystemExit: {problem}")
            difference = self._difference(ended.with_traceback(problem.__traceback__))
        except Exception as problem:
            if not self._has_reached_damage():
                raise
            difference = self._difference(self._damaged_input(f"the damaged input cannot be replayed: {problem!r}"))
        if self._watched is not None and not stopped_at and difference is None:
            try:
                self._watched.end()  # of an input within which the replay has ended
            except Stopped:
                stopped_at = self._state() or "it has no attributes"
        if self._awaits_machine and self._stop_at != NO_MESSAGE and not stopped_at and difference is None:
            stopped_at = f"its command never reached the machine, which had this state at the end:\n{self._state()}"
        if difference is not None and Secret.blanks_used > self._comparison.blanks_used:
            self._decoder.unkept = (
                self._decoder.unkept or "the actor revealed or compared a Secret, and secrets are never recorded"
            )
        if difference is not None and self._has_reached_damage():
            self._decoder.unkept = ""  # the value was recorded, and is missing because of the damage
        if self._debugger is not None and self._debugger.quitting:
            difference = None
            stopped_at = "the debugger was left"
        failures = self._surroundings.failures
        return ReplayOutcome(
            self._story.name,
            self._inputs,
            self._comparison.compared,
            self._comparison.unknown,
            difference,
            self._decoder.unkept,
            stopped_at,
            tuple(failures.first),
            failures.count,
            failures.has_new,
        )

    def _play_all(self) -> None:
        story = self._story
        if self._unread:
            raise self._damaged_input(f"{self._unread} cannot be read")
        self._restore_rng(story.rng_state)
        if story.start is not None:
            self._begin_at_checkpoint()
        for turns, sent in story.play():
            self._comparison.expect(sent)
            for turn in turns:
                if self.skips_last_turn and turn is story.turns[-1]:
                    raise RecordingEnds
                self._turn = turn
                self._play(turn)
                self._comparison.look_for_missing(turn.last_id)
                # After a boot, `on_start` follows, and a watch shows both as one.
                is_starting = turn.inputs and turn.inputs[0].tag == "boot" and self._cell.commands
                if self._watched is not None and not is_starting:
                    self._watched.end()
        self._comparison.look_for_unanswered()
        if story.damaged:
            raise self._damage_without_difference(story.damaged[0])

    # --- damage in the recording
    def _has_reached_damage(self) -> bool:
        """Return whether the recording is damaged at or before the current turn."""
        if not self._story.damaged:
            return False
        doubtful_turns = self._story.turns[self._story.damaged[0].turn :]
        return self._turn is None or any(self._turn is each for each in doubtful_turns)

    def _damaged_input(self, replayed: str) -> Differs:
        """Return the `Differs` error for an input that is damaged in the recording, so that the replay cannot go on."""
        return self._damaged(self._story.damaged[0], replayed)

    def _damage_without_difference(self, damage: Damage) -> Differs:
        """Return the `Differs` error for a damaged recording whose readable outputs all match the replay.

        The error names the first output after the damage.
        """
        turns = self._story.turns
        self._turn = turns[min(damage.next, len(turns) - 1)] if turns else None
        return self._damaged(damage, "no difference was found in the readable part of the recording")

    def _damaged(self, damage: Damage, replayed: str) -> Differs:
        output = output_after(self._story, self._turn, self._comparison.outputs)
        return Differs(output, f"unknown, because the record at offset {damage.offset} is damaged", replayed)

    # --- turns
    def _begin_at_checkpoint(self) -> None:
        start = self._story.start
        cell = self._cell
        assert start is not None
        actor = cell.kind.__new__(cell.kind)
        actor._cell = cell
        cell.variables.run(set_variables, start.variables, cell.kind)
        cell.variables.run(actor.from_checkpoint, with_cell(thaw(start.state), cell))
        cell.actor = actor
        cell.generation = start.generation
        cell.spawned = start.spawned
        cell.state = "ready"
        cell.held = False
        self._restore_rng(start.rng_state)
        if self._watched is not None and self._story.first_turn:
            self._kernel.hlc = self._story.first_turn.when.stamp
            self._kernel.now_ns = self._story.first_turn.when.now_ns
            self._watched.restored()

    def _restore_rng(self, state: Any) -> None:
        if state is not None:
            self._cell.stream = random.Random(0)  # noqa: S311
            _set_rng_state(self._cell.stream, state)

    def _play(self, turn: Turn) -> None:
        """Repeat one turn, with the recorded ids, tokens and time."""
        kernel = self._kernel
        cell = self._cell
        kernel.sequence, kernel.waits.token, kernel.hlc, kernel.now_ns = turn.when
        self._world.time_ns = kernel.now_ns
        inputs = self._surroundings.begin_turn(turn)
        first = inputs[0] if inputs else TurnInput("", [])
        self._inputs += len(inputs) + len(turn.mail)
        if cell.state == "stopped" and first.tag != "boot":
            return  # the actor's own failure in the previous turn has stopped it
        if first.tag == "boot":
            self._boot(named(BootRow, first.values).given)
        elif first.tag == "stop":
            (because,) = first.values
            kernel.life.stop_now(cell, because)
        elif first.tag == "child":
            (failure,) = first.values
            kernel.life.failed(cell, NOTHING, thaw(failure), "child")
        else:
            self._feed(turn, inputs)
        kernel.queue.clear()  # only the recording says when the next turn is
        if self._surroundings.unraised is not None:
            raise self._surroundings.unraised

    def _boot(self, given: Any) -> None:
        if self._cell.state == "stopped":  # the node was started again while its process went on
            before = self._cell
            self._cell = cell = self._kernel.life.create(before.name, before.kind, {})
            cell.policy = before.policy
            place_below(cell, self._nodes)
            self._watch_handlers(cell)
        self._cell.given = self._given(given)
        check_given(self._cell.name, self._cell.kind, self._cell.given)
        if self._watched is not None:
            self._watched.cell = self._cell
            self._watched.booting()
        self._kernel.life.boot(self._cell)

    def _feed(self, turn: Turn, inputs: list[TurnInput]) -> None:
        kernel = self._kernel
        cell = self._cell
        for what, values in inputs:
            self._queue(what, values)
        if turn.mail:
            cell.mailbox = deque(self._mail(fed) for fed in turn.mail)
        kernel.hlc -= 1  # the recorded stamp includes the tick that `take_turn` will add
        if inputs and inputs[0].tag == "disk_failed":
            kernel.disk_failure = DiskFailed("the disk has failed in the recorded run")
            kernel.take_last_turn(cell)
        else:
            kernel.take_turn(cell)
        if cell.mailbox:
            self._surroundings.end_if_cut()
            left = len(cell.mailbox)
            text = f"{len(turn.mail)} messages handled in this batch"
            raise Differs(
                "the number of handled messages",
                text,
                f"only {len(turn.mail) - left}, because a handler is still waiting or the actor has failed",
            )

    def _queue(self, what: str, values: list[Any]) -> None:
        """Put a recorded input other than mail into the queue of the cell from which the turn will take that input."""
        cell = self._cell
        if what == "timer" and len(values) > TIMER_FIELDS:  # a durable actor has the timer's message in its state
            own = named(TimerRow, values)
            self._timers[own.id] = RecordedOutput(cell.name, own.wire, body_of(own.body))
            wire, body = own.due
            values = list(own._replace(wire=wire, body=body))
        for value in values:
            if isinstance(value, LostValue):
                lost = "the result of a request or call" if what == "settle" else f"the value of a {what}"
                if self._has_reached_damage():
                    raise self._damaged_input(f"{lost} is missing from the recording ({value.because})")
                if cell.durable is not None and cell.state == "starting":
                    limits = "`record: ring` records a state of up to 1 MiB, and `record: full` up to 8 MiB"
                    self._decoder.unkept = f"the actor's state was not recorded ({value.because}). {limits}"
                self._decoder.unkept = self._decoder.unkept or f"{lost} could not be recorded ({value.because})"
                # A replay can go on without the result of a call: a stand-in raises only if the handler uses it.
                if what != "settle" or named(ResultRow, values).how != "value":
                    raise Differs(AN_INPUT, what, "the value of that input is missing from the recording")
        if what == "timer":
            timer = named(TimerRow, values)
            if cell.due is None:
                cell.due = deque()
            cell.due.append(Mail(self._message(_as_input(timer)), 0, timer.cause, timer.root, 0, timer.sender))
        elif what == "settle":
            self._results().append(named(ResultRow, values))
        elif what == "synced":
            sync = named(SyncRow, values)
            self._kernel.waits.disk_of(cell).synced_cause = Mail(None, sync.id, sync.cause, sync.root, 0, None)
            self._results().append(sync)
        elif what == "cancel":
            task = self._kernel.serving.get(values[0])
            if task is not None and task.mail.ask is not None:  # it was cancelled then, whatever the default is now
                task.mail.ask.flags &= ~FINISHING
            self._kernel.direct(cell, "cancel", values[0])
        elif what == "deferred":
            for number in values:
                if cell.dispatcher is None or cell.dispatcher.queued(number) is None:
                    raise Differs(
                        f"the location of message {format_id(number)}",
                        "the message waits in the queue of its handler",
                        "the message is not in that queue",
                    )
                cell.dispatcher.unqueue(number)
        else:
            assert what in ("start", "queued", "disk_failed"), what  # the turn does these by itself

    def _results(self) -> deque[Any]:
        """Return the queue from which the actor takes the results of its asks and operations."""
        if self._cell.inputs is None:
            on_take = None if self._watched is None else self._watched.resuming
            self._cell.inputs = RecordedInputs(self._kernel, self._result_of, on_take)
        return self._cell.inputs

    def _result_of(self, wait: Wait, row: ResultRow) -> tuple[Any, BaseException | None]:
        return self._decoder.result(wait, row)

    def _mail(self, fed: RecordedInput) -> Mail:
        ask = None if fed.ask is None else RemoteAsk("recorded", fed.id, *fed.ask, flags=fed.flags & SENT_FLAGS)
        message = self._message(fed)
        if ask is not None and message.__class__ is not Opaque:
            ask.message = message.__class__
        return Mail(message, fed.id, fed.cause, fed.root, 0, fed.sender, ask)

    def _message(self, fed: RecordedInput) -> Any:
        """Return a message that the actor was fed. Raises `Differs` if the message is missing or unreadable."""
        if isinstance(fed.body, LostValue):
            if self._has_reached_damage():
                raise self._damaged_input("a message is missing from the recording")
            self._decoder.unkept = (
                self._decoder.unkept or f"the content of a message could not be recorded ({fed.body.because})"
            )
            raise Differs(AN_INPUT, "a message", "the content of that message is missing from the recording")
        return self._decoder.message(self._cell, fed)

    # --- the report
    def _difference(self, problem: Differs) -> Difference:
        mail = self._mail_of(problem.cause) or self._surroundings.differing_mail or self._kernel.current
        if mail.message is None:  # the kernel has kept only the ids of the cause
            mail = self._mail_of(mail.id) or self._kernel.current
        handling = "no message"
        if self._turn is not None and self._turn.inputs:
            handling = self._turn.inputs[0].tag
        where = place_of(problem)
        if mail.message is not None:
            message = own_message(self._cell, mail.message)
            handling = f"{shown_name(message)} {format_id(mail.id)} from {mail.sender}: {text_of(message)}"
            handler = self._cell.handlers.get(type(message))
            if not where and handler is not None:
                where = place_of_function(handler.function)
        return Difference(*problem.parts, handling, where)

    def _mail_of(self, number: int) -> Mail | None:
        """Return the recorded message or timer with an id, or None if there is none that can be decoded."""
        for turn in self._story.all_turns() if number else ():
            for fed in _timers_and_mail(turn):
                if fed.id == number:
                    with contextlib.suppress(Differs):
                        return self._mail(fed)
        return None

    def _state(self) -> str:
        subject = subject_of(self._cell.actor)
        attributes = getattr(subject, "__dict__", None) or attributes_of(subject)
        return "\n".join(f"{name} = {text_of(value)}" for name, value in attributes.items() if name != "_cell")

    def _stop_before(self, function: Any, mails: Sequence[Mail]) -> None:
        """End the replay, or let the debugger stop in a function, if one of these messages is `stop_at`."""
        if self._debugger is None and not self._stop_at:
            return
        if self._stop_at in (0, *(mail.id for mail in mails)):
            if self._debugger is None:
                raise Stopped
            self._stop_at = NO_MESSAGE  # so the debugger stops only once
            break_at(self._debugger, function)

    def _around_machine(self, step: MachineStep, call: Callable[[], Any]) -> Any:
        shown = ShownStep(step)
        mails = self._step_sources.mails_of(step)
        if shown.function is not None:
            self._stop_before(shown.function, mails)
        return call() if self._watched is None else self._watched.calling_machine(shown, mails, call)

    def _watch_handlers(self, cell: Cell) -> None:
        """Wrap all handlers, to watch their messages, and to stop at the message `stop_at`.

        Without that id, a debugger stops at the first message. A message with a command for a user's state machine
        counts only when the machine gets that command.
        """
        if not self._stop_at and self._debugger is None and self._watched is None:
            return
        self._kernel.hooks.around_machine = self._around_machine

        def watched(handler: Handler) -> Handler:
            @functools.wraps(handler.function)
            def before(actor: Actor, *values: Any) -> Any:
                mail = self._kernel.current
                is_for_machine = self._step_sources.note(cell, mail)
                if self._watched is not None:
                    self._watched.handling(handler, NOTHING if is_for_machine else mail, self._story.answers)
                if is_for_machine:
                    self._awaits_machine |= mail.id == self._stop_at
                elif self._stop_at or cell.machine is None:
                    self._stop_before(own_handler(cell, values[0], handler).function, mails_of(mail))
                return handler.function(actor, *values)

            return msgspec.structs.replace(handler, function=before)

        cell.handlers = {kind: watched(handler) for kind, handler in cell.handlers.items()}


def _timers_and_mail(turn: Turn) -> list[RecordedInput]:
    """Return the timers and then the messages that a turn has got."""
    rows = (each.values for each in turn.inputs if each.tag == "timer" and len(each.values) >= TIMER_FIELDS)
    return [*(_as_input(named(TimerRow, row)) for row in rows), *turn.mail]


def _as_input(timer: TimerRow) -> RecordedInput:
    return RecordedInput(timer.id, timer.cause, timer.root, timer.sender, timer.wire, body_of(timer.body))


def _set_rng_state(stream: random.Random, state: Any) -> None:
    """Put a generator into the state that `recording.rows.rng_state` has recorded."""
    version, words, gauss = state
    stream.setstate((version, tuple(array("I", words)), gauss))
