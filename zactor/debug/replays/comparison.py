"""Compares the messages, answers and other outputs of a replayed actor with the recording."""

from __future__ import annotations

from collections.abc import Iterable
from heapq import heappop, heappush
from typing import Any

from zactor.debug.display.shown import own_message, recorded_text, same_value, text_of
from zactor.debug.replays.outcome import Differs
from zactor.errors import ActorFailed, Failure, TooLarge, is_unsendable_text
from zactor.kernel.asking.asks import unsendable_answer
from zactor.kernel.cell import Cell, Mail, RemoteAsk
from zactor.kernel.formats.layouts import layout_of
from zactor.kernel.formats.wire import unwrap
from zactor.kernel.runtime import runtime_of
from zactor.kernel.tap import digest_of
from zactor.message import BUILT_IN, MESSAGE_SIZE_MAX, Opaque, Ref, format_id
from zactor.recording.extract import ActorExtract, RecordedOutput, Turn
from zactor.recording.objects import Placeholder
from zactor.recording.pieces import checksum_of_piece
from zactor.recording.values import FUNCTIONS, LostValue, operation_digest
from zactor.values.secrets.error_texts import TEXT_LENGTH_MAX
from zactor.values.secrets.secret import Secret, blanked, has_blank
from zactor.values.texts.text import readable
from zactor.values.wire.bulk import Piece, take_apart
from zactor.values.wire.codec import encoded
from zactor.version import VERSION
from zactor.world import Operation

ANSWER_BYTES = MESSAGE_SIZE_MAX - 4096
"""An answer below this size fits into a message, with any envelope."""


class OutputComparison:
    """Compares one actor's outputs with the recorded outputs. Each method raises `Differs` at a difference.

    An output for which the recording has nothing to compare is mostly no difference, and only counts in `unknown`.
    """

    def __init__(self, story: ActorExtract, version: str) -> None:
        self._story = story
        self._version = version
        begins = story.first_turn.sequence if story.first_turn else -1
        # A heap of the ids of recorded messages that the replay has yet to send. Lower ids precede the first turn.
        self._due = sorted(number for number in story.sent if number > begins)
        self.blanks_used = Secret.blanks_used  # a count of the whole process: only its growth in this replay matters
        self.outputs = 0  # the index of the next output that is compared by digest
        self.compared = 0
        self.unknown = 0  # how many outputs could not be compared, because the recording has too little

    def expect(self, numbers: Iterable[int]) -> None:
        """Note the ids of further recorded messages, which the next part of the recording has brought."""
        for number in numbers:
            heappush(self._due, number)

    def message(self, target: Ref[Any], mail: Mail, turn: Turn | None, handling: int) -> None:
        """Compare a message that the actor sends in `turn`, while it handles the message with the id `handling`."""
        message = mail.message
        known = self._story.sent.get(mail.id)
        if known is None:
            if turn is not None and turn.ends is not None and mail.id > turn.ends:
                raise Differs(f"{message.wire} to {target.name}", "no further message is sent here", text_of(message))
            self.unknown += 1
            return
        while self._due and self._due[0] < mail.id:
            self._missing(heappop(self._due))
        if self._due:  # the first id is now that of this message
            heappop(self._due)
        if isinstance(known.body, LostValue):
            self.unknown += 1
            return
        output = f"{known.wire} {format_id(mail.id)} to {known.to}"
        blobs: tuple[Piece, ...]
        if message.__class__ is Opaque:
            wire, body, blobs = unwrap(message)
        else:
            wire = message.wire
            try:
                body, blobs = take_apart(message)
            except TooLarge as problem:
                raise Differs(output, recorded_text(known), str(problem)) from None
        if (target.name, wire) != (known.to, known.wire):
            raise Differs(output, recorded_text(known), f"{wire} to {target.name}: {text_of(message)}")
        self._compare(output, known, body, blobs, message, message.__class__)
        if (mail.cause, mail.root) != (known.cause, known.root):
            text = f"sent while the actor handled message {format_id(known.cause)}"
            raise Differs(output, text, f"sent while the actor handles message {format_id(handling)}")

    def _compare(
        self, output: str, known: RecordedOutput, body: Any, blobs: tuple[Piece, ...], value: Any, kind: Any
    ) -> None:
        if isinstance(known.body, LostValue):
            self.unknown += 1
            return
        pieces = [(len(blob), checksum_of_piece(blob)) for blob in blobs]
        same = blanked(encoded(body)) == known.body or same_value(encoded(body), known.body, kind)
        if not same and any(map(has_blank, value if isinstance(value, tuple) else (value,))):
            self.unknown += 1  # stored bytes with a secret cannot have the recorded checksum
            return
        if not same or pieces != [(len(blob), checksum_of_piece(blob)) for blob in known.blobs]:
            raise Differs(output, recorded_text(known, kind), text_of(value, kind))
        self.compared += 1

    def timer(self, cell: Cell, known: RecordedOutput, mail: Mail) -> None:
        """Compare the message of a durable actor's timer. The recording has its fields only from when it is due."""
        kept = runtime_of(cell).timer_message(mail.message)
        kind = cell.wires.get(known.wire)
        if kept is not None and kind is not None and kept.layout and layout_of(kind.message).extends(kept.layout):
            self._compare(f"the timer {format_id(mail.id)}", known, kept.body, (), kept, kind.message)

    def _missing(self, number: int) -> None:
        known = self._story.sent[number]
        raise Differs(
            f"{known.wire} {format_id(number)} to {known.to}",
            recorded_text(known),
            "the actor does not send this message",
            known.cause,
        )

    def look_for_missing(self, ends: int | None) -> None:
        """Raise `Differs` if a recorded message with an id up to `ends`, or any id if None, was not sent."""
        while self._due and (ends is None or self._due[0] <= ends):
            self._missing(heappop(self._due))

    def look_for_unanswered(self) -> None:
        """Raise `Differs` if the recording has an answer that the replay did not give."""
        left = self._story.answers
        fed = (each.id for turn in self._story.all_turns() for each in turn.mail)
        for number in filter(left.__contains__, fed if left else ()):
            known = recorded_text(left[number][0])
            raise Differs(f"the answer to {format_id(number)}", known, "the actor does not answer", number)

    def answer(self, cell: Cell, ask: RemoteAsk, value: Any, error: BaseException | None) -> None:
        """Compare the actor's answer to an ask, or the error in the answer's place."""
        answers = self._story.answers.get(ask.id)
        if not answers:
            self.unknown += 1
            return
        known = answers.pop(0)  # `look_for_unanswered` reports the answers that are left
        if not answers:
            del self._story.answers[ask.id]
        if self._version != VERSION and getattr(ask.message, "wire", "") == f"{BUILT_IN}GetCopy":
            self.unknown += 1  # a copy of a state is in the format of the version that gives it
            return
        if self._version != VERSION and hasattr(ask.message, "_answer_has_digest"):
            self.unknown += 1  # the status of a peer has a digest, which only the same version computes alike
            return
        output = f"the answer to {format_id(ask.id)}"
        if error is None:
            try:
                known_as = None if ask.message is None else ask.message.answer
                body, blobs = (value.body, value.blobs) if value.__class__ is Opaque else take_apart(value, known_as)
                encoded(body)  # only to see whether it raises
            except Exception as problem:  # as in `Mailroom.answer`
                error = unsendable_answer(cell.name, problem, cell, ask.message, value)
        if error is None and known.wire != "error":
            self._compare(output, known, body, blobs, value, Any if ask.message is None else ask.message.answer)
            return
        if (
            error is None
            and is_unsendable_text(known.body[1])
            and len(encoded(body)) + sum(map(len, blobs)) > ANSWER_BYTES
        ):
            self.compared += 1  # the answer is too large for a frame, which only a real connection notices
            return
        if error is None:
            raise Differs(output, recorded_text(known), text_of(value))
        self._compare_error(output, known, error)

    def _compare_error(self, output: str, known: RecordedOutput, error: BaseException) -> None:
        failure = error if isinstance(error, Failure) else ActorFailed(f"{type(error).__name__}: {error}")
        # The body of a recorded error has its wire name, its text, and whether that text was masked.
        is_same_class = known.wire == "error" and known.body[0] == failure.wire
        if is_same_class and known.body[1][:TEXT_LENGTH_MAX] == readable(str(failure))[:TEXT_LENGTH_MAX]:
            self.compared += 1
        elif is_same_class and known.body[2]:
            self.unknown += 1
        else:
            raise Differs(output, recorded_text(known), f"{failure.wire}: {failure}")

    def operation(self, cell: Cell, number: int, operation: Operation) -> None:
        """Compare an operation on the disk or in a thread, by its digest."""
        try:
            self._compare_digest(cell, "operation", operation_digest(number, operation), operation)
        except Differs:
            recorded_kind = self._story.output_kinds[self.outputs - 1]
            # The digest of a call or a write must differ if the recording lacks one of its values.
            if isinstance(operation, FUNCTIONS):
                lacks = Secret.blanks_used > self.blanks_used or Placeholder.TEXT in repr(operation)
            else:
                lacks = has_blank(getattr(operation, "data", b""))
            if not (lacks and recorded_kind == "operation"):
                raise
            self.unknown += 1

    def output(self, cell: Cell, kind: str, values: Any) -> None:
        """Compare any other output, such as a log event or a timer, by its digest."""
        self._compare_digest(cell, kind, digest_of(values), values)

    def _compare_digest(self, cell: Cell, kind: str, found: int, values: Any) -> None:
        if self.outputs >= len(self._story.output_kinds):
            self.unknown += 1
            return
        what = self._story.output_kinds[self.outputs]
        digest = self._story.output_digests[self.outputs]
        self.outputs += 1
        if (what, digest) != (kind, found):
            raise Differs(f"output {self.outputs}", f"{what}, digest {digest:08x}", output_text(cell, kind, values))
        self.compared += 1


def output_text(cell: Cell, kind: str, values: Any) -> str:
    """Describe a replayed output for a report. The recording has only the digest of such an output."""
    if kind == "items":
        values = Opaque(name="", body=values[0])
    if kind == "after":
        values = (*values[:-1], own_message(cell, values[-1]))
    return f"{kind} {text_of(values)}"
