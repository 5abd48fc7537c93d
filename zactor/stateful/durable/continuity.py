"""Notices that the state of a durable actor is lost or older, by the numbers of the messages between two actors.

An actor that starts from an older folder uses numbers again, and receivers would ignore the new messages as repeated.
No check of the folder can find that: an older state is valid in itself. Only a peer knows better.

So a receiver that gets an unexpected number puts the last number taken into the acknowledgement. The sender compares
that number with the numbers sent and acknowledged. The actor that went back goes on, but is `degraded` until an
operator puts back the folder or adopts the state.

Invariant: while the numbers agree, no message and no record is added. Read `acknowledgement`, then `_compare`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Raw

from zactor.kernel.asking.numbered import ask_as
from zactor.kernel.cell import Mail
from zactor.kernel.formats.wire import UNEXPECTED
from zactor.message import Opaque, Ref, decoder, encode
from zactor.stateful.durable.entries import ADOPTED, OUTDATED, RECEIVED
from zactor.stateful.durable.messages import WentBack
from zactor.stateful.durable.outbox import Outbox

if TYPE_CHECKING:
    from zactor.stateful.durable.shell import DurableShell

ACKNOWLEDGED = Opaque(name="", body=Raw(encode(None)))

OTHER_EPOCH = -1
"""The last number of a receiver that knows the sender with another state."""

NOTICE_NS = 30_000_000_000

_decode_last = decoder(int)


class Continuity:
    """Compares the numbers of one shell with those of its peers.

    `acknowledged` has the last number that was acknowledged since this shell started, by the `counter` of each outbox.
    """

    __slots__ = ("_cell", "_entries", "_shell", "acknowledged")

    def __init__(self, shell: DurableShell) -> None:
        self._shell = shell
        self._cell = shell.cell
        self._entries = shell.entries
        self.acknowledged: dict[str, int] = {}

    def warnings(self) -> dict[str, str]:
        """Return the warning that makes the actor `degraded`, if there is one."""
        if OUTDATED not in self._entries.values:
            return {}
        warning, because = self._entries.values[OUTDATED]
        fix = f"put back its folder, or go on with: zactor state adopt {self._shell.store.node}"
        return {warning: f"{because}; {fix}"}

    def adopt(self) -> None:
        """Accept the present state, also towards the peers that have not noticed yet that it went back."""
        values = self._entries.values
        numbers = {RECEIVED + sender: last for sender, (_, last) in self._entries.of(RECEIVED)}
        numbers |= self._shell.store.sent_numbers()
        self._entries.put(ADOPTED, numbers)
        if OUTDATED in values:
            self._entries.drop(OUTDATED)
        self._shell.must_write = True
        self._cell.kernel.log("info", self._cell, "state_adopted", {})

    # --- at the receiver
    def acknowledgement(self, sender: str, epoch: str, number: int) -> Opaque:
        """Return the answer to a told message, before that message is handled."""
        known, last = self._entries.values.get(RECEIVED + sender, (epoch, 0))
        if known == epoch and number == last + 1:
            return ACKNOWLEDGED
        return Opaque(name=UNEXPECTED, body=Raw(encode(last if known == epoch else OTHER_EPOCH)))

    def went_back(self, sender: str, entry: str, message: WentBack) -> None:
        """Note that a sender has acknowledgements of messages which this state lacks. `entry` names the sender."""
        because = f"its state lacks messages {message.last + 1} to {message.acknowledged} of {sender}, which it took"
        self._note("state_outdated" if message.last else "state_lost", because, RECEIVED + entry, message.last)

    # --- at the sender
    def take_acknowledgement(self, outbox: Outbox, number: int, answer: Opaque, *, is_first: bool) -> int:
        """Check and note the acknowledgement of a message. `is_first`: the message was never sent before.

        Returns 0, or the last number that a later state of this actor has used: the receiver takes this message, and
        all up to that number, for repeated ones.
        """
        reused = 0
        if answer.body != ACKNOWLEDGED.body:
            reused = self._compare(outbox, number, _decode_last(answer.body), is_first)
        self.acknowledged[outbox.log.counter] = number
        return reused

    def _compare(self, outbox: Outbox, number: int, last: int, is_first: bool) -> int:
        target = outbox.log.target
        counter = outbox.log.counter
        older = f"its state is out of date: {target} has its messages up to {last}"
        if last == OTHER_EPOCH:
            self._note("state_lost", f"it started empty, and {target} has messages of an earlier state", counter, 0)
        elif last < number:
            self._check_gap(outbox, number, last)
        elif is_first:
            self._note("state_outdated", older, counter, number - 1)
            return last
        elif last > outbox.log.last:
            self._note("state_outdated", older, counter, 0)
        return 0

    def _check_gap(self, outbox: Outbox, number: int, last: int) -> None:
        """Notify a receiver that has lost messages.

        A gap is no loss if this actor has parked the missing messages, or if the receiver was a plain actor.
        """
        log = outbox.log
        cell = self._cell
        kernel = self._cell.kernel
        is_sure = last > 0 and not self._shell.parked.has_ever_parked(log.slot)
        acknowledged = self.acknowledged.get(log.counter, number - 1 if is_sure else 0)
        if acknowledged <= last:
            return
        notice = WentBack(last=last, acknowledged=acknowledged)
        sender = outbox.messages[0].sender
        if sender is cell:
            kernel.ask(cell, Ref(log.target), notice, NOTICE_NS).notify = _ignore
        elif asked := ask_as(cell, Mail(notice, 0, 0, 0, 0, sender), Ref(log.target), (), kernel.now_ns + NOTICE_NS):
            asked.notify = _ignore

    def _note(self, warning: str, because: str, entry: str, number: int) -> None:
        """Keep a warning, unless an operator adopted the state when `entry` had reached `number`."""
        values = self._entries.values
        if OUTDATED not in values and (ADOPTED not in values or number > values[ADOPTED].get(entry, 0)):
            self._entries.put(OUTDATED, (warning, because))
            self._shell.must_write = True
            self._cell.kernel.log("error", self._cell, warning, {"because": because})


def _ignore(_answer: object) -> None:
    """Ignore the answer to a notice: a lost notice is sent again at the next gap."""
