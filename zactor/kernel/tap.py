"""The tap: the one place where a recorder sees all inputs and outputs of a kernel's actors.

A replay runs one actor alone, and needs everything that once decided the actor's behaviour. Messages are not enough: a
full target, a timer that was cancelled too late, and a reading of the clock matter, too.

The rule for all code of the kernel: anything that an actor can observe is an *input*, and goes to the tap first.
Anything that an actor does is an *output*, of which the tap gets a digest. A replay feeds the inputs and compares the
outputs (`zactor/debug/replays/replay.py`).
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, Protocol

from zactor.kernel.cell import Cell, Mail
from zactor.message import encode
from zactor.system.checksum import crc32c
from zactor.values.secrets.secret import blanked
from zactor.world import Operation


class Tap(Protocol):
    """The observer of a kernel: a recorder, or a replay.

    The tap sees a local message in the receiver's mailbox, and a message between processes in a frame.
    """

    is_new_turn: bool
    """The next input is the first of a turn. The kernel sets this flag, and a tap that needs the flag resets it."""

    def mail(self, cell: Cell, count: int) -> None:
        """Note that the actor will be fed at most `count` messages from the head of its mailbox."""

    def taken(self, cell: Cell, count: int) -> None:
        """Note how many of the announced messages the actor took. A single message is always taken, and not noted."""

    def settled(self, cell: Cell, count: int) -> int:
        """Note that the actor will be fed `count` results from `Cell.inputs`. Return `count`."""

    def input(self, cell: Cell, kind: str, *values: object) -> None:
        """Note another input: boot, start, timer, cancel, queued, deferred, child, stop or disk_failed.

        Others are immediate results of its calls: full, unsent, timer_cancelled, spawned, chance, halted and written.
        """

    def reading(self, cell: Cell, value: Any) -> Any:
        """Return the value that an actor gets when it reads a clock."""

    def output(self, cell: Cell, kind: str, digest: int) -> None:
        """Note an output of an actor that is neither a message nor an answer."""

    def operation(self, cell: Cell, number: int, operation: Operation) -> None:
        """Note an operation that an actor begins, which is an output, too."""

    def received(
        self, process: str, heard_ns: int, frame: bytes, blobs: Sequence[bytes], checksums: Sequence[int] = ()
    ) -> None:
        """Note a received frame with letters. A large message has the `checksums` of its blobs."""

    def sent(self, process: str, frame: bytes, blobs: Sequence[bytes], checksums: Sequence[int] = ()) -> None:
        """Note a sent frame with letters, as `received` does."""

    def dropped(self, number: int, target: str, count: int) -> None:
        """Note that `count` messages from another process, from this id on, became dead letters for an actor."""

    def withdrawn(self, cell: Cell, mail: Mail) -> None:
        """Note that a message is about to leave the mailbox of an actor, between two of its turns, unfed."""

    def returned(self, cell: Cell) -> None:
        """Note that messages which were deferred have entered the mailbox of an actor, after later ones."""

    def flush(self) -> None:
        """Note the end of a pass."""


def digest_of(values: object) -> int:
    """Return the CRC32C of an output's encoded form, as a tap sees it."""
    try:
        return crc32c(blanked(encode(values)))
    except Exception:  # a value that cannot be encoded is represented by its text, without addresses
        return crc32c(re.sub(" at 0x[0-9a-f]+", "", repr(values)).encode())


def as_recorded(cell: Cell, number: int) -> int:
    """Give the recording of an actor a number that a replay could not compute. In a replay, return the recorded one."""
    recorded: int = cell.kernel.observers.reading(cell, number)
    return recorded
