"""Sessions between a launcher and an agent, whose lines survive a broken connection.

Each end numbers its lines, keeps each line until the other end has confirmed it, and repeats the unconfirmed lines over
the next connection. So a line arrives once and in order, unless an end dies.

A line has its number, the number of the last line received, and its body: `17 4 {"process":"store/0"}`. A line that
only confirms has the number 0.
"""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from zactor.errors import ZactorError

GARBLED = b"garbled\n"
"""No line of a session. An agent writes it after a garbled line, so that the launcher begins a new session."""


class Garbled(ZactorError):
    """A line that the other end cannot have sent: the connection is damaged."""


class _KeptLine(NamedTuple):
    number: int
    body: bytes


class ReliableStream:
    """One end of a stream of lines that survives broken connections: each line arrives once and in order.

    It does no I/O. The caller writes the returned lines, or drops them while there is no connection.
    """

    def __init__(self) -> None:
        self._kept: deque[_KeptLine] = deque()
        self._said = 0
        self.heard = 0
        """The number of the last line that was received."""

    @property
    def is_waiting(self) -> bool:
        """Whether the other end has not confirmed all lines yet."""
        return bool(self._kept)

    def say(self, body: bytes) -> bytes:
        """Number a message, keep it until the other end confirms it, and return the line for the caller to write."""
        self._said += 1
        self._kept.append(_KeptLine(self._said, body))
        return self._line(self._said, body)

    def confirm(self) -> bytes:
        """Return a line that only confirms the received lines."""
        return self._line(0, b"")

    def repeat(self, heard: int) -> list[bytes]:
        """Return the lines to repeat over a new connection, whose other end has received all lines up to `heard`."""
        self._forget(heard)
        return [self._line(number, body) for number, body in self._kept]

    def unheard(self, heard: int) -> list[bytes]:
        """Return the messages after line `heard`, for the next session. A number that was never said counts as 0."""
        return [body for number, body in self._kept if number > heard or heard > self._said]

    def hear(self, line: bytes) -> bytes | None:
        """Take a received line: drop the messages that it confirms, and return its body. Raises `Garbled`.

        Return None for a mere confirmation or a repetition.
        """
        try:
            number, heard, body = line.rstrip(b"\n").split(b" ", 2)
            said = int(number)
            confirmed = int(heard)
        except ValueError:
            raise Garbled(f"received a line that does not follow the agent's protocol: {line[:80]!r}") from None
        if said > self.heard + 1 or confirmed > self._said:
            raise Garbled(
                "the connection is out of sync: its two ends disagree on how many lines were transferred (remote "
                f"end: {said} sent, {confirmed} received; local end: {self._said} sent, {self.heard + 1} received)"
            )
        self._forget(confirmed)
        if said <= self.heard:
            return None
        self.heard = said
        return body

    def _forget(self, heard: int) -> None:
        while self._kept and self._kept[0].number <= heard:
            self._kept.popleft()

    def _line(self, number: int, body: bytes) -> bytes:
        return b"%d %d %b\n" % (number, self.heard, body)
