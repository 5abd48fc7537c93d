"""Checks the types of the first messages that the nodes of one process send to each other, and of their answers.

A message for another process is decoded by its class, which refuses a `2.5` in a field of the type `int`. Within a
process nothing is decoded. So a program with such a bug would seem to work until its nodes are moved apart.

To encode and decode each message would make a local tell several times as slow. So only the first `CHECKED_COUNT`
messages of each class go that way, and the first answers to them. Then the class is *trusted*, which opens the fast
paths. A wrong value gets one warning, and is delivered all the same: the program may work as it is.

The actors of one node always share a process. Their messages to each other count, and are not checked.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any

from msgspec import Raw, ValidationError

from zactor.errors import TooLarge
from zactor.kernel.cell import Cell
from zactor.kernel.formats.wire import split, split_answer, unsplit
from zactor.kernel.versions import read_answer
from zactor.message import Message, Opaque, may_change
from zactor.values.codec import decoder, encoded, read

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

CHECKED_COUNT = 100
"""This many messages of each class are checked in each process, and as many answers. They cost about 1 ms in all."""


class TypeChecks:
    """Checks either the messages or the answers within one kernel.

    `trusted` has the classes that need no check. `plain` has those of them that need no copy either.
    """

    def __init__(self, kernel: Kernel, *, of_answers: bool) -> None:
        self._kernel = kernel
        self._of_answers = of_answers
        self.trusted: set[type] = {Opaque}  # the receiver of an `Opaque` decodes it
        self.plain: set[type] = {Opaque}
        self._counts: Counter[type] = Counter()

    def check(self, kind: Any, value: object, sender: Cell, receiver: Cell) -> None:
        """Warn if a message of the class `kind`, or an answer to one, could not go to another process."""
        is_checked = (
            issubclass(kind, Message) and value.__class__ is not Opaque and _node(sender) is not _node(receiver)
        )
        if is_checked:
            self._try_codec(kind, value, sender, receiver)
        self._counts[kind] += 1
        if self._counts[kind] >= CHECKED_COUNT:
            self._trust(kind)

    def _trust(self, kind: Any) -> None:
        self.trusted.add(kind)
        if issubclass(kind, Message) and not may_change(kind):
            self.plain.add(kind)

    def _try_codec(self, kind: Any, value: object, sender: Cell, receiver: Cell) -> None:
        """Encode and decode a value as two processes do, and warn if that fails."""
        try:
            body, blobs = split_answer(value, kind) if self._of_answers else split(value)
            content = Raw(encoded(body))
        except TooLarge:  # no wrong type: within a process, a value may have any size
            return
        except Exception as problem:
            self._warn("value_cannot_travel", kind, sender, receiver, problem)
            return
        try:
            if self._of_answers:
                read_answer(kind, content, blobs, "", None)
            else:
                _read_message(kind, content, blobs)
        except Exception as problem:  # a message may check itself, with its own code and errors
            self._warn("wrong_type", kind, sender, receiver, problem)
            what = f"the answer to {kind.__name__}" if self._of_answers else kind.__name__
            text = f"{sender.name}: wrong_type: {what} for {receiver.name}: {problem}"
            self._kernel.hooks.on_unasked_failure(sender.name, TypeError, text, "")

    def _warn(self, event: str, kind: Any, sender: Cell, receiver: Cell, problem: Exception) -> None:
        """Log a warning. The class is trusted from now on, so that it gets no second one."""
        self._trust(kind)
        fields = {"answer_to" if self._of_answers else "message": kind.__name__, "to": receiver.name}
        self._kernel.world.log("warning", sender.name, event, fields | {"because": str(problem)})


def _read_message(kind: Any, content: Raw, blobs: tuple[bytes, ...]) -> None:
    """Decode a message as `delivery/incoming.py` does, for the exception."""
    decode = decoder(kind)
    try:
        message = decode(content)
    except ValidationError:
        message = read(decode, kind, content)
    if blobs:
        unsplit(message, blobs)


def _node(cell: Cell) -> Cell:
    """Return the cell of the node to which an actor belongs."""
    while cell.parent is not None:
        cell = cell.parent
    return cell
