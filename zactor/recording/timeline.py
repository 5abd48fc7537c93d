"""Writes the entries that say where time went: see `zactor/kernel/formats/timeline.py`, and the table in `file.py`."""

from __future__ import annotations

import sys
from collections.abc import Callable
from itertools import islice
from types import FrameType
from typing import Any, cast

from msgspec import Raw
from msgspec.msgpack import Ext

from zactor.errors import is_own_file
from zactor.kernel.cell import Cell, Mail, Task, Wait, chain_of
from zactor.kernel.formats.timeline import AWAITING, BEGUN, CALL, FILE, HANDLER, SLEEP, THREAD, Timeline
from zactor.kernel.interface import OwnedKernel
from zactor.kernel.observers import put_observer
from zactor.kernel.scheduler import Kernel
from zactor.message import NAME_LENGTH_MAX, encode
from zactor.recording.file import LAP, POSTED, STALLED, WAITING
from zactor.recording.rows import bounded_mail_row
from zactor.values.texts.text import readable
from zactor.world import Call, InThread, Operation

ENTRY_BYTES = 512
"""An upper estimate of the size of an entry. It also limits the message in a `POSTED` entry."""

POSTED_MAX = 32
POSTED_EVERY_NS = 100_000_000
"""At most so many waiting asks are recorded in this time. Most are recorded again when they leave or are handled."""

MAIL_MAX = 256
"""How many messages at the head of a shut mailbox are searched for asks."""

FRAMES_MAX = 6
"""How many of zactor's own calls may lie between the user's line and the recorder."""

LINE_EVERY = 8
"""Finding a line is slow, so only every eighth wait of a handler has one, and later ever fewer. A fold has eight."""

SLEEP_FRAMES = 2
"""Only a direct call of `Actor.sleep` has a line. The pause of a store's client is no sleep of its user."""


class TimelineRecorder:
    """A kernel's `Timeline`. `note` and `write_soon` add an entry to the next record, and `write` ends it."""

    def __init__(
        self,
        kernel: OwnedKernel,
        note: Callable[[Any], None],
        write: Callable[[Any], None],
        write_soon: Callable[[tuple[Any, ...], int], None],
    ) -> None:
        self._kernel = cast("Kernel", kernel)  # this is a part of the kernel, which only recorded kernels have
        self._write_soon = write_soon
        self._write = write
        self.note = note
        self.shut: dict[Cell, None] = {}
        self._posted_count = 0
        self._counts_until_ns = 0
        self._kernel.timeline = self
        put_observer(self._kernel.observers, Timeline, self)

    def detach(self) -> None:
        """Leave the kernel, since the recording has ended."""
        self._kernel.timeline = None
        put_observer(self._kernel.observers, Timeline, None)

    def operation(self, token: int, operation: Operation) -> None:
        """Record the wait for a thread, a library or a file."""
        wait = self._kernel.pending[token]
        if isinstance(operation, Call | InThread):
            function = operation.function
            name = getattr(function, "__name__", None) or getattr(function, "__qualname__", type(function).__name__)
            self.waiting(wait, THREAD if isinstance(operation, InThread) else CALL, str(name)[:NAME_LENGTH_MAX])
        else:
            self.waiting(wait, FILE)

    def lap(self, cell: Cell, number: int, work: int, now_ns: int) -> None:
        """Record long work, also of an actor that is not recorded, since it delays the others."""
        kernel = self._kernel
        self._write_soon((LAP, now_ns, number, now_ns - kernel.lap_ns, work, cell.name), ENTRY_BYTES)
        kernel.lap_ns = now_ns

    def waiting(self, wait: Wait, sort: int, detail: int | str = 0) -> None:
        """Record a wait with the message that it serves, and with the user's line that began it."""
        if not wait.cell.recorded:
            return
        entry: tuple[Any, ...] = (WAITING, wait.id, sort, (wait.mail or self._kernel.current).id)
        if sort in (SLEEP, THREAD, CALL):
            line = _users_line(sys._getframe(2), SLEEP_FRAMES if sort == SLEEP else FRAMES_MAX)
            entry = (*entry, detail, line, self._kernel.world.now_ns())
        elif detail:
            entry = (*entry, detail)
        self._write_soon(entry, ENTRY_BYTES)

    def looping(self, task: Task) -> None:
        """Record a handler's wait, with the line of its innermost call that was under way at the last record, too.

        Calls within a loop begin anew in each round, so that is the line of the loop.
        """
        calls: list[Any] = []
        call: Any = task.coroutine
        while (frame := getattr(call, "cr_frame", None)) is not None:
            if not is_own_file(frame.f_code.co_filename):
                calls.append(call)
            call = call.cr_await
        lasting = [call for call in calls if call in task.calls] or calls[:1]
        task.calls = tuple(calls)
        task.line_due += max(LINE_EVERY, task.suspensions // LINE_EVERY)
        line = _line_of(lasting[-1].cr_frame) if lasting else ""
        self.note((HANDLER, AWAITING, task.mail.id, task.wait.id, line))

    def begun(self, mail: Mail) -> None:
        """Record at once that a queued message begins, since its handler may crash the process."""
        self._write((HANDLER, BEGUN, mail.id))

    def unsent(self, wait: Wait, cause: int, root: int) -> None:
        """Record an ask that no frame has yet."""
        if wait.cell.recorded and wait.target is not None and self._may_post():
            mail = Mail(wait.message, wait.id, cause, root, self._kernel.hlc, wait.cell, wait)
            self._post(wait.target.name, mail, is_local=False)

    def stalled(self, due_ns: int) -> None:
        """Record a time in which the process should have run, and did not."""
        self.note((STALLED, self._kernel.now_ns, self._kernel.now_ns - due_ns))

    def post_shut_mail(self) -> None:
        """Record the asks from this process that wait in shut mailboxes at the end of a pass."""
        for cell in self.shut:
            if not (cell.held and cell.recorded and cell.track is not None and self._may_post()):
                continue
            for mail in islice(cell.mailbox, cell.track.seen, MAIL_MAX):
                if mail.ask is not None and not mail.size and mail.id > cell.track.posted:
                    cell.track.posted = mail.id
                    self._post(cell.name, mail, is_local=True)
                    if not self._may_post():
                        break
        self.shut.clear()

    def _may_post(self) -> bool:
        if self._kernel.now_ns >= self._counts_until_ns:
            self._counts_until_ns = self._kernel.now_ns + POSTED_EVERY_NS
            self._posted_count = 0
        return self._posted_count < POSTED_MAX

    def _post(self, target: str, mail: Mail, *, is_local: bool) -> None:
        self._posted_count += 1
        fields = bounded_mail_row(mail, False, ENTRY_BYTES)
        if mail.ask is not None and isinstance(fields[-1], Ext):  # a row without its body lacks the ask, too
            fields = (*fields, (mail.ask.deadline_ns, chain_of(mail.ask)), ())
        row = Raw(encode(fields))  # now, since the sender may change the message
        self._write_soon((POSTED, target, is_local, row), ENTRY_BYTES + len(row))


def _users_line(frame: FrameType | None, count: int) -> str:
    """Return the nearest caller outside of zactor as `shop.py:60`, or "" if zactor itself waits."""
    for _ in range(count):
        if frame is None or frame.f_code.co_name == "take_turn":
            break
        if not is_own_file(frame.f_code.co_filename):
            return _line_of(frame)
        frame = frame.f_back
    return ""


def _line_of(frame: FrameType) -> str:
    return readable(f"{frame.f_code.co_filename.rpartition('/')[2]}:{frame.f_lineno}")
