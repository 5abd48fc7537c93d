"""Jobs: messages that nobody waits for, and that an actor has accepted for later, as a balancer does.

A lost ask fails the asker, but a lost job would go unnoticed. Reporting that in each path of the balancer would miss
the balancer's own restart. So the kernel keeps a stand-in for the asker, a `JobAsk`, among the actor's `Later`s.
Whatever would have failed an asker now makes a dead letter: an error, a dropped `Later`, a restart or a stop.

A killed process reports nothing, and a log line for each job would cost too much. So the log always has an upper bound
of the jobs in the process, which `zactor lost` reads.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.context import Later
from zactor.errors import ActorStopped, AskTimeout, ConnectionLost, Corrupt, DiskFull, Overloaded, Refused, Unhandled
from zactor.kernel.cell import Cell, JobAsk, Mail, is_shielded, sender_name, without_ask
from zactor.kernel.formats.wire import ACCEPTANCE, ENDLESS_NS, JOB, PATIENT, SHIELDED
from zactor.message import Opaque, format_id
from zactor.values.secrets.error_texts import shown_error

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

JOB_DEADLINE_NS = ENDLESS_NS // 2
"""The deadline of a job: 36 years after the computer's start. An ask without a deadline would end with the asker."""

FAILED = "failed"
"""The reason of a dead letter whose work has failed, and for whose error nobody has waited."""

_NONE = Opaque(name="", body=msgspec.Raw(b"\xc0"))  # msgpack's nil: the answer that says "accepted"

_REASONS: tuple[tuple[type[BaseException], str], ...] = (
    (Overloaded, "full"),
    (ConnectionLost, "peer lost"),
    (ActorStopped, "stopped"),
    (AskTimeout, "expired"),
    (Unhandled, "unhandled"),
)


HELD_MIN = 8
"""The lowest bound that is logged, so that a few jobs cost only one line."""

HELD_LOOK_NS = 2_000_000_000
"""The time between two checks whether the bound can be lowered."""


class JobCounts:
    """The counts of the jobs of one kernel."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.held = 0  # jobs that have not ended
        self.held_max = 0  # the bound in the log
        self.lost: Counter[tuple[str, str]] = Counter()  # dead letters, by actor and reason

    def raise_bound(self) -> None:
        """Log a bound of twice the present jobs."""
        if not self.held_max:
            self._check_soon()
        self._log(max(2 * self.held, HELD_MIN))

    def _check_soon(self) -> None:
        self._kernel.waits.at(self._kernel.world.now_ns() + HELD_LOOK_NS, self._lower_bound)

    def _lower_bound(self) -> None:
        if self.held <= self.held_max // 4 and (self.held_max > HELD_MIN or not self.held):
            self._log(max(2 * self.held, HELD_MIN) if self.held else 0)
        if self.held_max:
            self._check_soon()

    def _log(self, held_max: int) -> None:
        self.held_max = held_max
        self._kernel.world.log("info", "", "jobs_held", {"at_most": held_max})


def accept(kernel: Kernel, cell: Cell, later: Later[Any]) -> bool:
    """Make a job of the message of a `Later`. Return False if the asker waits for more than the acceptance."""
    mail: Mail = later.mail
    if mail.ask is not None:
        if not mail.ask.flags & ACCEPTANCE:  # another balancer has accepted it, and waits for its end
            return False
        if _is_stopping(kernel, cell):
            raise Overloaded(f"{cell.name} is stopping, and accepts no more jobs")
        kernel.answer_later(cell, mail.ask, _NONE, None)
    flags = JOB | PATIENT | (SHIELDED if is_shielded(mail) else 0)
    job = JobAsk(JobAsk.NOBODY, mail.id, JOB_DEADLINE_NS, (), flags=flags, mail=mail)
    # The same mail, with the job as its ask. So the `Later` answers the job, and `forward` passes its flags on.
    later.mail = Mail(mail.message, mail.id, mail.cause, mail.root, mail.hlc, mail.sender, job, mail.size, mail.trace)
    if cell.laters is None:
        cell.laters = {}
    cell.laters[mail.id] = job
    counts = kernel.jobs
    counts.held += 1  # `asks.answer` subtracts the job again
    if counts.held > counts.held_max and kernel.ledger.is_on:
        counts.raise_bound()
    return True


def _is_stopping(kernel: Kernel, cell: Cell) -> bool:
    """Return whether a node has begun to stop. The actor can observe that, so the tap gets the reading."""
    is_stopping = int(cell in kernel.stopping.stops)
    return bool(kernel.observers.reading(cell, is_stopping))


def unheard(kernel: Kernel, cell: Cell, mail: Mail, error: BaseException, *, is_job: bool = False) -> None:
    """Report the error of a message whose sender does not wait. A refusal is an answer, and is only logged.

    A refusal of the disk is no answer: the work was not done. The report is no output of the actor, and so is not
    compared in a replay.
    """
    if not mail.id:  # a `Later` that was made outside of a handler stands for no message
        return
    if isinstance(error, Refused) and not isinstance(error, DiskFull | Corrupt):
        fields = {"error": shown_error(str(error)), "to": sender_name(mail), "message_id": format_id(mail.id)}
        kernel.world.log("info", cell.name, "refused", fields)
        return
    kernel.handled -= 1  # a turn has counted the message as handled, and `Kernel.books` must not have it twice
    reason = next((reason for kind, reason in _REASONS if isinstance(error, kind)), FAILED)
    kernel.dead_letter(reason, without_ask(mail), cell.name)
    if is_job:
        kernel.jobs.lost[cell.name, reason] += 1
