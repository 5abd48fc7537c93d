"""Messages that nobody waits for, and that an actor answers by a `Later`: their failures become dead letters.

A *job* is such a message that an actor has accepted, as a balancer does. The kernel keeps a `JobAsk` for it among the
promises of that actor, as it does for an ask. So whatever would have failed an asker reports the loss of the job: an
error, a `Later` that is dropped, a restart or a stop. An orderly stop waits for the jobs.

A process that is killed reports nothing. So its log always has an upper bound of the jobs that it holds, for `lost`.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.context import Later
from zactor.errors import ActorStopped, AskTimeout, ConnectionLost, Overloaded, Refused, Unhandled
from zactor.kernel.cell import Cell, JobAsk, Mail, is_shielded, sender_name, without_ask
from zactor.kernel.formats.wire import ACCEPTANCE, ENDLESS_NS, JOB, PATIENT, SHIELDED
from zactor.message import Opaque, format_id

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

JOB_DEADLINE_NS = ENDLESS_NS // 2
"""The deadline of a job: 36 years of a clock that begins with the computer. An endless ask would end with its asker."""

FAILED = "failed"
"""The reason of a dead letter whose work has failed, and for whose error nobody has waited."""

_NONE = Opaque(name="", body=msgspec.Raw(b"\xc0"))

_REASONS: tuple[tuple[type[BaseException], str], ...] = (
    (Overloaded, "full"),
    (ConnectionLost, "peer lost"),
    (ActorStopped, "stopped"),
    (AskTimeout, "expired"),
    (Unhandled, "unhandled"),
)


HELD_MIN = 8
HELD_LOOK_NS = 2_000_000_000
"""The lowest bound of jobs that is logged, and the time after which a bound is lowered. So few jobs cost a line."""


class JobCounts:
    """The jobs of one kernel. `held`: those that have not ended. `lost`: their dead letters, by actor and reason."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.held = 0
        self.held_max = 0  # as the log has it
        self.lost: Counter[tuple[str, str]] = Counter()

    def raise_bound(self) -> None:
        """Log a bound with room for as many jobs again."""
        if not self.held_max:
            self._look_soon()
        self._log(max(2 * self.held, HELD_MIN))

    def _look_soon(self) -> None:
        self._kernel.waits.at(self._kernel.world.now_ns() + HELD_LOOK_NS, self._lower_bound)

    def _lower_bound(self) -> None:
        if self.held <= self.held_max // 4 and (self.held_max > HELD_MIN or not self.held):
            self._log(self.held and max(2 * self.held, HELD_MIN))
        if self.held_max:
            self._look_soon()

    def _log(self, held_max: int) -> None:
        self.held_max = held_max
        self._kernel.world.log("info", "", "jobs_held", {"at_most": held_max})


def accept(kernel: Kernel, cell: Cell, later: Later[Any]) -> bool:
    """Do a `Later.accept`."""
    mail: Mail = later.mail
    if mail.ask is not None:
        if not mail.ask.flags & ACCEPTANCE:  # another balancer has accepted it, and waits for its end
            return False
        if _is_stopping(kernel, cell):
            raise Overloaded(f"{cell.name} stops, and accepts no more jobs")
        kernel.answer_later(cell, mail.ask, _NONE, None)
    flags = JOB | PATIENT | (SHIELDED if is_shielded(mail) else 0)
    job = JobAsk(JobAsk.NOBODY, mail.id, JOB_DEADLINE_NS, (), flags=flags, mail=mail)
    later.mail = Mail(mail.message, mail.id, mail.cause, mail.root, mail.hlc, mail.sender, job, mail.size)
    if cell.laters is None:
        cell.laters = {}
    cell.laters[mail.id] = job
    counts = kernel.jobs
    counts.held += 1
    if counts.held > counts.held_max and kernel.ledger.is_on:
        counts.raise_bound()
    return True


def _is_stopping(kernel: Kernel, cell: Cell) -> bool:
    """Return whether a node has begun to stop. That is no input of its actor, so it is recorded as a clock is."""
    is_stopping = int(cell in kernel.stopping.stops)
    return bool(is_stopping if kernel.tap is None else kernel.tap.reading(cell, is_stopping))


def unheard(kernel: Kernel, cell: Cell, mail: Mail, error: BaseException, *, is_job: bool = False) -> None:
    """Report the error of a message whose sender does not wait. A refusal is an answer, and is only logged.

    This is no output of the actor, so a replay does not compare it.
    """
    if not mail.id:  # a `Later` that was made outside of a handler stands for no message
        return
    if isinstance(error, Refused):
        fields = {"error": str(error), "to": sender_name(mail), "message_id": format_id(mail.id)}
        kernel.world.log("info", cell.name, "refused", fields)
        return
    kernel.handled -= 1
    reason = next((reason for kind, reason in _REASONS if isinstance(error, kind)), FAILED)
    kernel.dead_letter(reason, without_ask(mail), cell.name)
    if is_job:
        kernel.jobs.lost[cell.name, reason] += 1
