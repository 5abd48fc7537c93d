"""Turns the recorded inputs of an actor into objects again, with the classes of today's source.

A recording may lack a value: of large bytes, a ring keeps only length and checksum. The replay goes on with a stand-in,
since many handlers only pass such bytes on. If an output differs later, `InputDecoder.unkept` says that the recording
may be the cause, and not the actor.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Raw

from zactor.debug.replays.alone import read_again
from zactor.debug.replays.outcome import AN_INPUT, Differs
from zactor.kernel.cell import Cell, Wait
from zactor.kernel.formats.layouts import MARK, Layout, answer_layout, basic_mark, layout_of
from zactor.kernel.formats.wire import opaque_parts
from zactor.kernel.versions import read_answer, read_for
from zactor.message import Load, Opaque, format_id
from zactor.recording.extract import ActorExtract, RecordedInput
from zactor.recording.fields import ResultRow
from zactor.recording.pieces import FULL_KEPT_BYTES, with_zeros
from zactor.recording.values import ElidedBytes, LostValue, NotRecordable, thaw
from zactor.values.secrets.error_texts import IS_MASKED
from zactor.values.wire.codec import encoded, exactly
from zactor.world import List

_name_and_body = msgspec.msgpack.Decoder(tuple[str, Raw]).decode


class InputDecoder:
    """Decodes the messages and results of one replay. `layouts` has the recorded layout for each wire name."""

    def __init__(self, story: ActorExtract, layouts: dict[str, Any], state_folder: Path | None) -> None:
        self._story = story
        self._layouts = layouts
        self._state_folder = state_folder
        self.unkept = ""  # describes the first value that the recording lacks

    def message(self, cell: Cell, fed: RecordedInput) -> Any:
        """Decode a message for an actor. Raises `Differs` if the class or the handler has changed."""
        assert not isinstance(fed.body, LostValue)
        handlers = cell.kind._wires
        blobs = self._pieces(f"{fed.wire} {format_id(fed.id)}", fed.blobs)
        handler = handlers.get(fed.wire)
        try:
            if fed.wire == Opaque.wire or (handler is None and Opaque in cell.handlers):
                is_wrapped = fed.wire == Opaque.wire
                name, body = _name_and_body(fed.body) if is_wrapped else (fed.wire, Raw(fed.body))
                body, blobs = opaque_parts(cell.kind, body, blobs)
                return Opaque(
                    name=name, body=body, blobs=blobs, is_idempotent=fed.is_idempotent, is_stream=fed.is_stream
                )
            if handler is None:
                raise Differs(AN_INPUT, f"{fed.wire} {format_id(fed.id)}", "the class has no handler for this message")
            own = layout_of(handler.message)
            mark, text = self._layouts.get(fed.wire, ("", b""))
            mark = MARK + fed.mark if fed.mark else mark  # a letter has the mark of its sender's version
            if mark and basic_mark(mark) != basic_mark(own.mark):
                recorded = f"{fed.wire} {format_id(fed.id)}, defined as {Layout(mark, text)}"
                change = f"the message's class has changed, and is now {own}"
                if recorded.endswith(f" {own}"):
                    change = "a class within the message has changed"
                raise Differs(AN_INPUT, recorded, f"{change}; replay with the code that made the recording")
            return read_for(handler, fed.body, blobs)
        except Exception as problem:
            raise Differs(
                AN_INPUT, f"{fed.wire} {format_id(fed.id)}", f"the current code cannot decode this message: {problem}"
            ) from None

    def result(self, wait: Wait, row: ResultRow) -> tuple[Any, BaseException | None]:
        """Return (value, error) for an ask or an operation. Raises `Differs` for an answer that cannot be read."""
        _id, how, value, blobs = row
        if how == "error":
            error = self._thawed(value)
            if vars(error).get(IS_MASKED):
                source = "a call" if wait.target is None else f"the ask {format_id(wait.id)}"
                masked = f"the text of an error was masked: {source} raised {type(error).__name__}: {error}"
                self.unkept = self.unkept or masked.partition("\n")[0]
            return None, error
        if how == "value":
            found = self._thawed(value)
            if isinstance(found, ElidedBytes):
                content = read_again(self._state_folder, wait.operation, found)
                if content is None:
                    self._note_unkept(f"a read returned {len(found)} bytes")
                found = found if content is None else content
            elif found.__class__ is list and (piece := _elided_in(found)) is not None:
                self._note_unkept(f"an item of a stream or generator had {len(piece)} bytes")
            return tuple(found) if isinstance(wait.operation, List) else found, None
        kind: Any = wait.message.__class__
        load = None
        mark = ""
        if how == "reply":
            if wait.id not in self._story.replies:
                raise Differs(
                    f"the answer to {format_id(wait.id)}",
                    "an answer arrived, but its content was not recorded",
                    "the replay stops here, because it needs the content of that answer",
                )
            letter, mark, blobs = self._story.replies.pop(wait.id)
            body = bytes(letter.body)
            load = letter.load
        elif how == "answer":
            body = encoded(exactly(value))
        else:
            _, content, recorded_load, *_ = value
            body = encoded(exactly(content))
            load = None if recorded_load is None else Load(*recorded_load)
        blobs = self._pieces(f"the answer to {format_id(wait.id)}", blobs)
        if kind is Opaque:
            content, blobs = opaque_parts(wait.cell.kind, Raw(body), blobs)
            return Opaque(name="", body=content, blobs=blobs, load=load), None
        if mark and (own := answer_layout(kind)) is not None and basic_mark(mark) == basic_mark(own.mark):
            mark = ""  # a recording has no type table for an answer
        try:
            return read_answer(kind, Raw(body), tuple(blobs), mark, None), None
        except Exception as problem:
            raise Differs(
                f"the answer to {format_id(wait.id)}",
                "the actor receives an answer",
                f"the current code cannot decode that answer: {problem}",
            ) from None

    def _thawed(self, value: Any) -> Any:
        try:
            return thaw(value)
        except NotRecordable as problem:
            self.unkept = self.unkept or f"the recorded result of a call cannot be restored ({problem})"
            raise Differs(
                AN_INPUT, "the result of a call", "that result cannot be rebuilt from the recording"
            ) from None

    def _pieces(self, what: str, recorded: Sequence[bytes]) -> tuple[bytes, ...]:
        """Return the pieces of bulk of a message, and note the first one that the recording lacks."""
        pieces = with_zeros(recorded)
        for piece in pieces:
            if isinstance(piece, ElidedBytes):
                is_too_large = sum(map(len, pieces)) > FULL_KEPT_BYTES
                self._note_unkept(f"{what} carried {len(piece)} bytes of bulk data", is_too_large=is_too_large)
        return pieces

    def _note_unkept(self, text: str, *, is_too_large: bool = False) -> None:
        hint = (
            "A recording never stores such data above 8 MiB"
            if is_too_large
            else "To record such data, set `record: full`"
        )
        self.unkept = self.unkept or f"{text}, but only their length and checksum were recorded. {hint}"


def _elided_in(items: list[Any]) -> ElidedBytes | None:
    """Return the first stand-in for unrecorded bytes among the items of a generator or a stream, or None."""
    pieces = (piece for item in items for piece in (item if item.__class__ is list else (item,)))
    return next((piece for piece in pieces if isinstance(piece, ElidedBytes)), None)
