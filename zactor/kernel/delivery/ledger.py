"""The ledger counts and logs dead letters.

No message may be lost without a word. But a log line for each dead letter would turn a flood into a flood of the log,
just when the process is overloaded. So the first dead letters of each reason are logged one by one, and the rest as
sums by reason, message, sender and target. After `flush` the log has as many dead letters as the kernel has counted, so
`zactor lost` and `zactor ps` agree.

A message that the sender will send again is no loss. Such a message is counted as `TAKEN_BACK`, and never logged.
Protocols such as Raft declare this with `repeated=True` on their classes. Counted as dead letters, the heartbeats of
one restart would hide the user's own losses.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from zactor.kernel.addresses import ROUTED, WhoLeads, sort_in
from zactor.kernel.cell import Cell, Mail, RemoteAsk, Wait, chain_of, lane_of_ask, sender_name
from zactor.kernel.connections.lane import Lane
from zactor.kernel.connections.link import has_stopped
from zactor.kernel.delivery.mailroom import TAKEN_BACK
from zactor.kernel.envelopes import shown_name
from zactor.kernel.formats.layouts import MARK
from zactor.kernel.formats.wire import AGAIN, FIRST, TOLD, Chain, IsDurable, Letter, targets_of
from zactor.message import Message, format_id, is_repeated

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

LOUD_DEAD_LETTERS = 10
"""This many dead letters of each reason are logged one by one. Later, only each doubling of the count is."""

SUMS_MAX = 100
"""Most sums between two flushes. Further dead letters are summed by their reason alone."""

OTHERS = "(others)"

_AWAY = ("peer lost", "stopped", "unknown")
_REPEATED_AFTER = {FIRST: _AWAY, AGAIN: _AWAY, TOLD: (*_AWAY, "full", "expired")}
"""For each sort of numbered ask: the reasons after which the ask is sent again. A client gives up at the deadline."""


def reason_of(reason: str, wire: str, ask: Wait | RemoteAsk | Letter | None, *, repeated: bool = False) -> str:
    """Return the reason under which an undelivered message is counted: `TAKEN_BACK` if its sender sends it again.

    `repeated` says whether the class of the message has `repeated=True`.
    """
    if repeated and reason in _REPEATED_AFTER[TOLD]:
        return TAKEN_BACK
    if ask is None:
        return reason
    if wire in (IsDurable.wire, WhoLeads.wire):
        return TAKEN_BACK
    numbers = _chain_before(ask)  # see `asking/numbered.py`
    if len(numbers) < 2:
        return reason
    sort = sort_in(numbers)
    if len(numbers) == 2:
        is_sent_again = reason in _REPEATED_AFTER.get(sort, ())
    else:  # a router reports its losses itself
        is_sent_again = sort in (TOLD, *ROUTED) and reason in _REPEATED_AFTER[TOLD]
    return TAKEN_BACK if is_sent_again else reason


def reason_of_unsent(reason: str, lane: Lane, kind: str, letter: Letter) -> str:
    """Return the reason under which a letter is counted that has never left its lane."""
    return reason_of(reason, kind, letter, repeated=kind in lane.repeated_kinds)


def _chain_before(ask: Wait | RemoteAsk | Letter) -> Chain:
    """Return the chain of an ask without the last link, which is the ask itself."""
    if isinstance(ask, Letter):
        return ask.ask.chain if ask.ask else ()
    return chain_of(ask)[:-1]


def _short_name(wire: str) -> str:
    return wire.partition(MARK)[0].rpartition(".")[2]


def sent_again(asks: Iterable[Wait], lanes: Sequence[Lane]) -> int:
    """Return how many of these asks were in flight in the lanes of a lost session, and will be sent again.

    Asks with `repeated=True` are left out, since `Lane.in_flight` has not counted them.
    """
    count = 0
    for ask in asks:
        if ask.message is None or is_repeated(ask.message):
            continue
        lane = lanes[lane_of_ask(ask)]
        was_in_flight = lane.arrived < ask.id <= lane.asked
        if was_in_flight and reason_of("peer lost", ask.message.wire, ask) == TAKEN_BACK:
            count += 1
    return count


class DeadLetterCounts:
    """The dead letters of one kernel that are counted, and not logged yet."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.has_topics = False
        self._sums: dict[tuple[str, str, str, str], tuple[int, int]] = {}  # how many, and the last id

    @property
    def is_on(self) -> bool:
        """Whether somebody calls `flush` in time: a live process does, and so do topics."""
        return self.has_topics or self._kernel.hooks.on_losses is not None

    # --- for durable runtimes, which send and take messages past the mailboxes, and must keep `Kernel.books` right
    def lose(self, sender: Cell, reason: str, target: str, message: Message[object]) -> None:
        """Make a dead letter of a message that a handler has told or published, and that never leaves."""
        kernel = self._kernel
        cause = kernel.current
        kernel.dead_letter(reason, Mail(message, kernel.next_id(), cause.id, cause.root, kernel.hlc, sender), target)

    def refuse(self, reason: str, mail: Mail, target: str, error: BaseException | None = None) -> None:
        """Make a dead letter of a message that the present turn would else count as handled."""
        self._kernel.handled -= 1
        self._kernel.dead_letter(reason, mail, target, error)

    def refuse_many(self, reason: str, kind: str, sender: str, target: str, number: int, count: int) -> None:
        """Make dead letters of messages that earlier turns have counted as handled. `number` is the last id."""
        self._kernel.handled -= count
        self.add(reason, kind, sender, target, number, count)

    def remember(self, cell: Cell, change: int) -> None:
        """Count more or fewer messages that an actor keeps outside of its mailbox, and that a kill would lose."""
        self._kernel.held.remember(cell, change)

    def count_fed(self, cell: Cell) -> int:
        """Count a message that comes from no mailbox as sent and handled. Return the id for that message."""
        self._kernel.handled += 1
        cell.handled += 1
        return self._kernel.next_id()

    # --- counting and logging
    def add_mail(self, reason: str, mail: Mail, target: str, error: BaseException | None = None) -> None:
        """Count one dead letter. Log the letter by itself, or in a sum if there are many of that reason."""
        kernel = self._kernel
        wire = getattr(mail.message, "wire", "")
        if reason_of(reason, wire, mail.ask, repeated=is_repeated(mail.message)) == TAKEN_BACK:
            kernel.dead[TAKEN_BACK] += 1
            return
        self._add_one(reason, shown_name(mail.message), sender_name(mail), target, mail, error)

    def _add_one(
        self, reason: str, name: str, sender: str | None, target: str, mail: Mail | Letter, error: object = None
    ) -> None:
        """Count one dead letter. By itself it is logged with its root, so that a trace finds it."""
        kernel = self._kernel
        kernel.observers.undelivered(reason, name, sender or "", target, 1, str(error or ""))
        count = kernel.dead[reason] + 1
        is_power_of_two = count.bit_count() == 1
        if count > LOUD_DEAD_LETTERS and not is_power_of_two:
            self._sum_up(reason, name, sender or "", target, mail.id, 1)
            return
        self.flush()  # the counts in the log must only grow
        kernel.dead[reason] += 1
        fields = {
            "reason": reason,
            "message": name,
            "id": format_id(mail.id),
            "cause": format_id(mail.cause) if mail.cause else None,
            "root": format_id(mail.root or mail.id),
            "sender": sender,
            "target": target,
            "count": kernel.dead[reason],
        }
        if mail.ask is not None:  # so its sender learns of the loss
            fields["is_ask"] = True
        kernel.world.log(self.level(reason, target), target, "dead_letter", fields)
        self._tell_owner()

    def add(self, reason: str, kind: str, sender: str, target: str, number: int, count: int = 1) -> None:
        """Count dead letters. `number` is the id of the last one."""
        self._kernel.observers.undelivered(reason, _short_name(kind), sender, target, count)
        self._sum_up(reason, kind, sender, target, number, count)

    def _sum_up(self, reason: str, kind: str, sender: str, target: str, number: int, count: int) -> None:
        self._kernel.dead[reason] += count
        if self.is_on and reason != TAKEN_BACK:
            group = reason, kind, sender, target
            if group not in self._sums and len(self._sums) >= SUMS_MAX:
                group = reason, OTHERS, OTHERS, OTHERS
            count_before, _ = self._sums.get(group, (0, 0))
            self._sums[group] = (count_before + count, number)

    def add_outbox(self, reason: str, lanes: Sequence[Lane], count: int) -> None:
        """Count the `count` messages that waited in the lanes of a session that is over."""
        on_unsent_tell = self._kernel.hooks.on_unsent_tell
        if on_unsent_tell is not None:
            for lane in lanes:
                for _, target, _, letter in lane.abandon():
                    if letter.ask is None:
                        on_unsent_tell(target, 1 + letter.count)
        if not self.is_on:
            again = 0  # the messages that their senders will send again
            for lane in lanes:
                if lane.repeated_kinds or lane.last_ask > lane.asked:
                    for kind, *_, letter in lane.abandon():
                        if reason_of_unsent(reason, lane, kind, letter) == TAKEN_BACK:
                            again += 1 + letter.count
            self._kernel.dead += Counter({reason: count - again, TAKEN_BACK: again})
            return
        # `count` has a published message once, but each subscriber gets a dead letter. `unsent` takes the difference.
        self._kernel.unsent += count
        for lane in lanes:
            for kind, target, sender, letter in lane.abandon():
                counted = reason_of_unsent(reason, lane, kind, letter)
                for name in targets_of(target):
                    self._kernel.unsent -= 1 + letter.count
                    if letter.ask is None and counted != TAKEN_BACK:  # no recording has this tell
                        self._add_one(counted, _short_name(kind), sender, name, letter)
                        if letter.count:
                            self.add(counted, kind, sender, name, letter.id + letter.count, letter.count)
                    else:
                        self.add(counted, kind, sender, name, letter.id + letter.count, 1 + letter.count)
        self.flush()

    def level(self, reason: str, target: str) -> str:
        """Return the level at which a dead letter is logged. `zactor lost` lists all levels.

        Heartbeats and timers go on until the last moment, so a message that crosses an orderly stop is no warning. Nor
        is a message for a lost process of which the log has warned already, unless the process is gone for good.
        """
        kernel = self._kernel
        if reason not in _AWAY or kernel.fatal is not None:
            return "warning"
        link = kernel.peers.link_to(target)
        if reason == "peer lost" and link is not None and link.process in kernel.peers.warned_of and not link.is_over:
            return "info"
        has_parted = link is not None and (link.is_leaving or has_stopped(link))
        is_stopping = kernel.stopping.stops or (
            self.is_on and all(cell.linked is None for cell in kernel.cells.values())
        )
        return "info" if has_parted or is_stopping or kernel.peers.leaving else "warning"

    def flush(self) -> None:
        """Log the sums."""
        kernel = self._kernel
        kernel.publishing.settle()  # first, since it adds the dropped published messages to the sums
        sums = self._sums
        self._sums = {}
        totals = kernel.dead.copy()  # each event has a running total, so begin at the count before these sums
        for (reason, *_), (count, _) in sums.items():
            totals[reason] -= count
        for (reason, kind, sender, target), (count, number) in sums.items():
            totals[reason] += count
            names = {"message": _short_name(kind), "sender": sender, "target": target}
            numbers = {"id": format_id(number), "more": count, "count": totals[reason]}
            kernel.world.log(self.level(reason, target), target, "dead_letters", {"reason": reason, **names, **numbers})
        self._tell_owner()

    def close(self) -> None:
        """Log the last sums, and where all messages of this process have gone."""
        kernel = self._kernel
        self.flush()
        if kernel.hooks.can_be_killed:
            kernel.held.settle(is_last=True)
        kernel.world.log("info", "", "books", {**kernel.books(), "dead_letters": dict(kernel.dead)})

    def _tell_owner(self) -> None:
        kernel = self._kernel
        if kernel.hooks.on_losses is not None:
            dead = {reason: count for reason, count in kernel.dead.items() if reason != TAKEN_BACK}
            kernel.hooks.on_losses(dead, dict(kernel.peers.lost_messages))
