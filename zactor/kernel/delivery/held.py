"""Keeps an upper bound in the log of the messages that wait in this process, or whose handlers are suspended.

A killed process reports nothing, and its senders know only what had not arrived. So the bound must be in the log before
the acknowledgements of a pass leave. An exact count after each pass would cost too much. So `look` raises the bound to
twice a cheap estimate, and `settle` counts exactly once a second. A process in which nothing has changed for that long
logs the exact number.

A message that its sender repeats is no loss, and neither is a timer or another message that an actor has sent itself
and is working on. The published messages that an actor with copies remembers count, too, until they are committed.
`zactor lost` reads the bound.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from zactor.kernel.cell import Cell, Mail, mails_of, sender_name
from zactor.kernel.delivery.ledger import reason_of
from zactor.kernel.delivery.mailroom import TAKEN_BACK
from zactor.message import is_repeated

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

BOUND_MIN = 8
"""The lowest bound that is logged while messages come and go, so that a few of them cost only one line."""

LOOKED_MAX = 64
"""Most actors in the kernel's queue, and most handlers of an actor, that a pass looks at. More are only counted."""

SETTLE_NS = 1_000_000_000
"""The time between two exact counts, while the bound is not 0."""

REMEMBERED_MAX = 1_000
"""Most sorts of messages, and most mailboxes, that are remembered as harmless."""


class HeldMessages:
    """The bound of one kernel. Only a live process logs it: see `OwnerHooks.can_be_killed`."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.touched: dict[Cell, None] = {}
        """The actors that have ended a turn with unfinished messages since the last look."""
        self.at_most = 0  # the bound in the log
        self._is_planned = False  # the next `settle`
        self._counts: dict[Cell, int] = {}  # an upper bound for each actor that may lose a message
        self._total = 0  # their sum
        self._remembered = 0  # the messages that actors keep outside of their mailboxes
        self._peak = 0  # the highest estimate since the last `settle`
        self._has_moved = False  # an actor with a count has had a turn since then
        # A sort of messages is (class, sender, whether it is a tell). `_is_loss` adds to this set.
        self._harmless: set[tuple[type, object, bool]] = set()  # sorts of messages that their senders repeat
        self._newest: dict[Cell, int] = {}  # the id up to which a mailbox has only such messages

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        assert self._total == sum(self._counts.values()), "`_total` is the sum of the bounds of the actors"
        assert self._kernel.waits.planned_count(self._settle_in_time) == self._is_planned, "one timer settles the bound"

    def remember(self, cell: Cell, change: int) -> None:
        """Note that an actor keeps more or fewer unfinished messages outside of its mailbox."""
        self._remembered += change
        self._has_moved = True
        self.touched[cell] = None

    def look(self) -> None:
        """Raise the bound if this pass may have exceeded it. It runs in most passes, and is kept flat."""
        touched = self.touched
        counts = self._counts
        queue = self._kernel.queue
        unseen = 0
        if len(queue) > LOOKED_MAX:
            unseen = self._waiting()
        elif queue:
            touched.update(dict.fromkeys(queue))
        for cell in touched:
            if cell not in counts and not self._may_lose(cell):
                continue
            count = len(cell.mailbox) + len(cell.tasks or ())
            if cell.dispatcher is not None or cell.deferred is not None:
                count = cell.waiting_count() + len(cell.tasks or ()) * _batch_max(cell)
            self._total += count - counts.get(cell, 0)
            counts[cell] = count
            self._has_moved = True
        touched.clear()
        estimate = self._total + self._remembered + unseen
        if estimate > self._peak:
            self._peak = estimate
            if estimate > self.at_most:
                self._log(max(2 * estimate, BOUND_MIN))
                self._plan()

    def settle(self, *, is_last: bool = False) -> None:
        """Count exactly, and lower the bound if it is far too high, or if nothing moves."""
        cells = {*self._counts, *self.touched, *self._kernel.queue}
        self._counts = {cell: count for cell in cells if (count := self._exact_count(cell))}
        self._total = sum(self._counts.values())
        exact = self._total + self._remembered
        peak = max(self._peak, exact)
        is_quiet = not self._has_moved and exact <= self.at_most
        self._has_moved = False
        self._peak = 0
        if is_last or is_quiet:
            self._log(exact)
        elif peak <= self.at_most // 4 or peak > self.at_most:
            self._log(max(2 * peak, BOUND_MIN))

    def _plan(self) -> None:
        if self.at_most and not self._is_planned:
            self._is_planned = True
            self._kernel.waits.at(self._kernel.world.now_ns() + SETTLE_NS, self._settle_in_time)

    def _settle_in_time(self) -> None:
        self._is_planned = False
        self.settle()
        self._plan()

    def _may_lose(self, cell: Cell) -> bool:
        """Return False if all unfinished messages of an actor are known to be no losses."""
        tasks = cell.tasks or ()
        if cell.dispatcher is not None or cell.deferred is not None or len(tasks) > LOOKED_MAX:
            return bool(tasks or cell.waiting_count())
        for task in tasks:
            mail = task.mail
            if task.is_handler and mail.id and mail.sender is not cell and self._is_loss(mail):  # `on_start` has id 0
                return True
        if cell.mailbox:
            if len(self._newest) > REMEMBERED_MAX:
                self._newest.clear()
            seen = self._newest.get(cell)
            for mail in reversed(cell.mailbox):
                if mail.id == seen:
                    break
                is_known = (mail.message.__class__, mail.sender, mail.ask is None) in self._harmless
                if not is_known and self._is_loss(mail):
                    return True
            self._newest[cell] = cell.mailbox[-1].id
        return False

    def _exact_count(self, cell: Cell) -> int:
        begun = (mail for task in cell.tasks or () if task.is_handler for mail in mails_of(task.mail))
        others = [mail for mail in begun if mail.id and sender_name(mail) not in (cell.name, None)]
        is_plain = cell.dispatcher is None and cell.deferred is None  # then a generator would cost a call a message
        return self._losses_among([*others, *(cell.mailbox if is_plain else cell.waiting_mail())])

    def _losses_among(self, mails: Iterable[Mail]) -> int:
        """Count the messages that nobody would send again. A long mailbox has few sorts, and each is judged once."""
        verdicts: dict[tuple[type, object, bool], bool] = {}
        count = 0
        for mail in mails:
            sort = mail.message.__class__, mail.sender, mail.ask is None
            if sort not in verdicts:
                verdicts[sort] = self._is_loss(mail)
            if verdicts[sort]:
                count += 1
        return count

    def _is_loss(self, mail: Mail) -> bool:
        wire = getattr(mail.message, "wire", "")
        family = mail.sender.parent if isinstance(mail.sender, Cell) else None
        is_upkeep = family is not None and family.sharding is not None  # of shards, which a new process begins again
        if reason_of("peer lost", wire, mail.ask, repeated=is_upkeep or is_repeated(mail.message)) != TAKEN_BACK:
            return True
        if len(self._harmless) > REMEMBERED_MAX:
            self._harmless.clear()
        self._harmless.add((mail.message.__class__, mail.sender, mail.ask is None))
        return False

    def _waiting(self) -> int:
        """Return the number of all waiting messages, without looking at each actor: see `Kernel.books`."""
        kernel = self._kernel
        gone = kernel.handled + kernel.dead.total() + kernel.shipped + kernel.peers.outbox_messages()
        return max(0, kernel.sent + kernel.received - gone)

    def _log(self, at_most: int) -> None:
        if at_most != self.at_most:
            self.at_most = at_most
            fields = {"at_most": at_most, "incarnation": self._kernel.incarnation}
            self._kernel.world.log("info", "", "messages_held", fields)  # read by `debug/runs/dead_letters.py`


def _batch_max(cell: Cell) -> int:
    """Return the most messages that one handler of an actor may have."""
    return max([handler.batch or 1 for handler in cell.handlers.values()], default=1)
