"""The surroundings of a replayed actor: each output is compared with the recording, and reaches nobody.

`zactor/kernel/delivery/surroundings.py` declares these calls. Whatever other actors did in return is a recorded input.
Most inputs begin a turn, and `replay.py` feeds them. The others answer a call at once, and are handed out here.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any

from zactor.actor import Actor
from zactor.debug.replays.comparison import OutputComparison
from zactor.debug.replays.outcome import Differs, Failures
from zactor.debug.replays.package_readings import PackageReadings
from zactor.errors import Failure, NeverAnswered
from zactor.kernel.actors.dispatcher import Dispatcher
from zactor.kernel.cell import Cell, Mail, RemoteAsk, Wait
from zactor.kernel.topics.publishing import FanOut
from zactor.message import Ref
from zactor.recording.extract import ANSWERS, ActorExtract, Turn, TurnInput
from zactor.recording.fields import RefusalRow, named
from zactor.recording.values import thaw
from zactor.values.wire.bulk import Piece
from zactor.world import Operation, Write


class RecordingEnds(BaseException):
    """The recording ends within a handler, where the process was killed."""


class RecordedSurroundings:
    """The `Surroundings` of one actor in a replay. Each call for an output raises `Differs` at a difference."""

    def __init__(self, story: ActorExtract, comparison: OutputComparison) -> None:
        self._story = story
        self._comparison = comparison
        self._answers: dict[str, deque[Any]] = {}  # by tag: the recorded immediate results of this turn's calls
        self._turn: Turn | None = None
        self.packages = PackageReadings()
        self.failures = Failures()
        self.unraised: Differs | None = None
        """A difference that could not be raised where it was found."""
        self.differing_mail: Mail | None = None
        """The cause of the first output that differs. The kernel may be past that mail when the exception arrives."""

    # --- the inputs that answer a call at once
    def begin_turn(self, turn: Turn) -> list[TurnInput]:
        """Keep the inputs of a turn that answer the actor's calls, and return the other inputs."""
        self._turn = turn
        self._answers = {tag: deque() for tag in ANSWERS}
        others = []
        for each in turn.inputs:
            if each.tag == "clock":  # successive readings share an entry
                self._answers[each.tag].extend(each.values)
            elif each.tag in ANSWERS:
                self._answers[each.tag].append(each.values)
            else:
                others.append(each)
        self._answers["clock"] = self.packages.begin_turn(self._answers["clock"], turn.when.now_ns)
        return others

    def next_answer(self, tag: str) -> Any:
        """Take the next recorded result of a call, such as a reading of the clock. Raises `Differs` if none is left."""
        entries = self._answers.get(tag)
        if not entries:
            self.end_if_cut()
            raise Differs(f"the actor's `{tag}` call", "the actor makes no such call here", "the actor makes this call")
        return entries.popleft()

    def end_if_cut(self) -> None:
        """End the replay without a difference if the process was killed in this turn, before all was recorded."""
        if self._story.is_cut and self._turn is self._story.turns[-1]:
            raise RecordingEnds

    def _refusal(self, tag: str, mail: Mail) -> Any:
        """Take the recorded reason why a message was "unsent" or found the target "full". None if there is none."""
        refusals = self._answers[tag]
        if refusals and named(RefusalRow, refusals[0]).id == mail.id:
            return named(RefusalRow, refusals.popleft()).reason
        return None

    def _compare(self, cell: Cell, compare: Callable[..., None], *values: Any) -> None:
        try:
            compare(*values)
        except Differs:
            self.differing_mail = self.differing_mail or cell.kernel.current
            raise

    # --- messages
    def deliver(self, target: Ref[Any], mail: Mail, wait: Wait | None) -> str | None:
        """Compare a message, and repeat a recorded refusal."""
        cell: Cell = mail.sender
        kernel = cell.kernel
        self._compare(cell, self._comparison.message, target, mail, self._turn, kernel.current.id)
        if (routed := self._story.routed.get(mail.id)) is not None:
            # The real router has used up ids and tokens for its attempts. No router runs here.
            kernel.sequence = routed.sequence
            kernel.waits.token = routed.token
        error = self._refusal("unsent", mail)
        if error is not None:
            if wait is not None:
                kernel.waits.forget(wait)
            raise thaw(error)
        problem: str | None = self._refusal("full", mail)
        return problem

    def queue_up(self, _target: Ref[Any], _mail: Mail, _wait: Wait) -> None:
        """Do nothing: `deliver` has compared the message, and the end of the wait is an input."""

    def answer(self, cell: Cell | None, ask: RemoteAsk, value: Any, error: BaseException | None) -> None:
        """Compare an answer of the actor. Without `cell`, the kernel answers an ask that no actor has handled."""
        if cell is None:
            return
        try:
            self._compare(cell, self._comparison.answer, cell, ask, value, error)
        except Differs as problem:
            if not isinstance(error, NeverAnswered):
                raise
            self.unraised = self.unraised or problem  # Python is freeing the Later, and would ignore an exception

    def spread(self, _fan: FanOut, mail: Mail, _body: bytes, _pieces: tuple[Piece, ...]) -> None:
        """Compare a published message, but not the subscribers, which the actor does not choose."""
        cell: Cell = mail.sender
        known = self._story.sent.get(mail.id)
        target: Ref[Any] = Ref("its subscribers" if known is None else known.to)
        self._compare(cell, self._comparison.message, target, mail, self._turn, cell.kernel.current.id)

    def take_out(self, _receiver: Cell, _ask_id: int, _process: str) -> bool:
        """Remove nothing: the outcome of the ask is an input."""
        return False

    # --- results that are recorded inputs
    def watch(self, _cell: Cell, _name: str) -> None:
        """Do nothing: each notice is an input."""

    def suspended(self, _cell: Cell, _wait: Wait) -> None:
        """Do nothing: an `AskCycle` is an input."""

    def settle_stream(self, _wait: Wait, _value: object, _error: BaseException | None) -> None:
        """Do nothing: each part and each credit is an input."""

    def cancel_stream(self, _wait: Wait, _error: Failure) -> None:
        """Do nothing: the end of the stream is an input."""

    # --- children
    def create_child(self, parent: Cell, name: str, kind: type[Actor], given: dict[str, object]) -> Cell:
        """Return a cell for the child, or raise the recorded error. No child ever stops here, so its name stays."""
        (problem,) = self.next_answer("spawned")
        if problem is not None:
            raise thaw(problem)
        parent.kernel.cells.pop(name, None)
        return parent.kernel.life.create(name, kind, given)

    def start_child(self, child: Cell) -> Ref[Any]:
        """Return the ref of a child, which does not run."""
        return Ref(child.name)

    # --- facts
    def is_routed(self, name: str) -> bool:
        """Return whether the recorded router has taken messages for the node of an address."""
        return name.partition(":")[0] in self._story.routed_nodes

    def fills(self, _dispatcher: Dispatcher, _wait_ns: int) -> bool:
        """Return False: a recorded batch has waited already."""
        return False

    def halts(self, _cell: Cell) -> bool:
        """Return whether a `DiskFailed` has ended the recorded turn."""
        return bool(self._answers["halted"])

    def write_synced(self, _cell: Cell, _write: Write) -> bool:
        """Return whether the recorded turn has done a further write at once."""
        is_done = bool(self._answers["written"])
        if is_done:
            self.next_answer("written")
        return is_done

    def was_cancelled(self, _is_in_time: bool) -> bool:
        """Return the recorded result."""
        (was_in_time,) = self.next_answer("timer_cancelled")
        return bool(was_in_time)

    # --- other outputs
    def output(self, cell: Cell, kind: str, values: object) -> None:
        """Compare an output by its digest."""
        self._compare(cell, self._comparison.output, cell, kind, values)

    def operation(self, cell: Cell, number: int, operation: Operation) -> None:
        """Compare an operation, which the kernel shows to its tap."""
        self._compare(cell, self._comparison.operation, cell, number, operation)

    def note_event(self, cell: Cell, level: str, event: str, fields: dict[str, Any], is_own: bool) -> None:
        """Compare level and name of a log event, and count the failures that the kernel logs."""
        has_error = not is_own and "error" in fields
        unknown = self._comparison.unknown
        try:
            self.output(cell, "log", (level, event))
        except Differs as problem:
            if has_error:
                problem.parts = problem.parts._replace(replayed=f"{event}: {fields['error']}")
            raise
        if has_error and level == "error":
            self.failures.add(cell.kernel.current, event, fields, is_new=self._comparison.unknown > unknown)
