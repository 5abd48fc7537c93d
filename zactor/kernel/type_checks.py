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
from functools import partial
from typing import TYPE_CHECKING, Any

from msgspec import Raw, ValidationError

from zactor.errors import TooLarge
from zactor.kernel.cell import Cell
from zactor.kernel.versions import read_answer
from zactor.message import MESSAGE_SIZE_MAX, Message, Opaque, may_change
from zactor.values.wire.bulk import copied_pieces, put_together, take_apart
from zactor.values.wire.codec import decoder, encoded, read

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
        self._warned: set[type] = set()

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

    def check_size(self, kind: Any, value: object, sender: Cell, receiver: Cell) -> None:
        """Warn of a value that cannot be encoded for another process, even if its class is trusted."""
        if kind not in self._warned and value.__class__ is not Opaque and _node(sender) is not _node(receiver):
            self._try_codec(kind, value, sender, receiver, decodes=False)

    def _trust(self, kind: Any) -> None:
        self.trusted.add(kind)
        if issubclass(kind, Message) and not may_change(kind):
            self.plain.add(kind)

    def _try_codec(self, kind: Any, value: object, sender: Cell, receiver: Cell, *, decodes: bool = True) -> None:
        """Encode and decode a value as two processes do, and warn if that fails."""
        try:
            body, pieces = take_apart(value, kind.answer if self._of_answers else None)
            content = Raw(encoded(body))
            if len(content) > MESSAGE_SIZE_MAX:
                limit = f"the limit is {MESSAGE_SIZE_MAX} bytes, plus 1 GiB for arrays and Bulk fields"
                raise TooLarge(f"the value has {len(content)} bytes, too many to send to another process; {limit}")
        except Exception as problem:
            self._warn("value_cannot_travel", kind, sender, receiver, problem)
            return
        if not decodes or sum(map(len, pieces)) > MESSAGE_SIZE_MAX:  # a further copy would cost too much
            return
        blobs = copied_pieces(pieces) if pieces else ()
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
        self._warned.add(kind)
        fields = {"answer_to" if self._of_answers else "message": kind.__name__, "to": receiver.name}
        self._kernel.world.log("warning", sender.name, event, fields | {"because": str(problem)})
        if (witness := self._kernel.hooks.witness) is not None:
            what = f"an answer to {kind.__name__}" if self._of_answers else f"a {kind.__name__}"
            witness.erred(sender.name, kind.__name__, f"sent {what} that could not reach another process", str(problem))


def warn_if_too_large(kind: Any, value: object, sender: Cell, receiver: Cell, *, is_answer: bool = False) -> None:
    """Check the size of a local message or answer that a recorder has found too long."""
    kernel = receiver.kernel
    checks = kernel.answer_checks if is_answer else kernel.message_checks
    checks.check_size(kind, value, sender, receiver)


def _read_message(kind: Any, content: Raw, blobs: tuple[bytes, ...]) -> None:
    """Decode a message as `delivery/incoming.py` does, for the exception."""
    decode = decoder(kind)
    if blobs:
        put_together(partial(read, decode, kind), content, blobs)
        return
    try:
        decode(content)
    except ValidationError:
        read(decode, kind, content)


def _node(cell: Cell) -> Cell:
    """Return the cell of the node to which an actor belongs."""
    while cell.parent is not None:
        cell = cell.parent
    return cell
