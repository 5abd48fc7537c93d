"""The turns of an actor that has handlers with `concurrency` or `batch`. Other actors have no dispatcher.

A handler with `concurrency=4` has four *places*. If the fifth message waited at the head of the mailbox, the messages
for all other handlers would wait, too. So that message moves to a queue of the handler. There the message still counts
against the size of the mailbox, and still outlives a restart.

A *batch* is the messages of one class at the head of the mailbox. These stay in the mailbox until the batch begins, so
limits, order and cancellation need no special case for a batch that is still filling.

A recording has only the messages that each turn took. So the batches and handlers of a turn must follow from these
messages and the actor's earlier inputs, and never from how long a batch has waited. Begin with `take`.
"""

from __future__ import annotations

from collections import Counter, OrderedDict, deque
from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import Raw

from zactor.actor import ASYNC, SYNC, Handler
from zactor.classes.callables import UNRUN, unrun_error
from zactor.context import Later
from zactor.errors import AskTimeout, Unhandled
from zactor.kernel.actors.tasks import begin, call, no_answer
from zactor.kernel.cell import FAILURES, FINISHING, NOTHING, BatchAsk, Cell, Mail, chain_of, without_ask
from zactor.kernel.formats.layouts import layout_of
from zactor.kernel.formats.timeline import BATCHED, HANDLER, IN_HANDLER, LAP_NS, QUEUED
from zactor.kernel.formats.wire import ENDLESS_NS, SHIELDED, opaque_parts
from zactor.kernel.observers import IGNORE
from zactor.kernel.tracing import enter_batch
from zactor.kernel.versions import read_for, read_message, twin_of
from zactor.message import BUILT_IN, Opaque, format_id
from zactor.values.wire.bulk import copied_pieces, take_apart
from zactor.values.wire.codec import encoded

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel


class _HandlerQueue(msgspec.Struct):
    """The messages that wait for a place of one handler."""

    places: int
    waiting: OrderedDict[int, Mail]  # by the number of arrival


class Dispatcher:
    """Feeds one actor, in batches and within the limits of the handlers."""

    def __init__(self, kernel: Kernel, cell: Cell) -> None:
        self._kernel = kernel
        self._cell = cell
        self.batch_max = max(handler.batch for handler in cell.handlers.values())
        self._running: Counter[str] = Counter()  # the places that are taken, by handler
        self._queues: dict[str, _HandlerQueue] = {}  # by handler
        self._positions: dict[int, tuple[str, int]] = {}  # by the id of a queued message: handler, number of arrival
        self._arrivals = 0
        self._fills_until_ns = 0  # until when the batch at the head of the mailbox waits for more messages
        self._blocked_at = 0  # the length of the mailbox when its head could not begin
        self.count = 0
        """The number of messages in the queues of handlers."""
        self.batches: dict[int, BatchAsk] = {}
        """The batches whose handlers are suspended, by the id of each ask in a batch."""

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        assert self.count == sum(len(queue.waiting) for queue in self._queues.values()), "`count` counts the queues"
        for mail_id in self._positions:
            assert self.queued(mail_id) is not None, "only a queued message has a position"
        for name, queue in self._queues.items():
            assert 0 <= self._running[name] <= queue.places, (
                "a handler runs at most as often as its `concurrency` allows"
            )
        if not self._kernel.left_threads.threads:  # else the thread of a cancelled handler may keep the place
            holders = [task for task in self._cell.tasks or () if task.on_end is not None]
            assert self._running.total() <= len(holders), "only a suspended handler holds a place"
        assert self._running.total() or not self.batches, "a batch is forgotten with its place"

    def take(self, budget: int, end_ns: int) -> None:
        """Begin the messages that have waited for a place. Then take messages from the mailbox, until `end_ns`."""
        kernel = self._kernel
        cell = self._cell
        self._blocked_at = 0
        if self.count:
            self._begin_queued()
        mailbox = cell.mailbox
        if not mailbox:
            self._fills_until_ns = 0
        if not mailbox or cell.held or not budget:
            return
        offered = min(len(mailbox), max(budget, self.batch_max))
        handler, count = self._next(mailbox)
        if not count:
            self._blocked_at = len(mailbox)  # else `has_work` would ask for one idle turn after another
            return
        kernel.observers.mail(cell, offered)
        taken = 0
        while count and taken + count <= offered:  # a batch is not cut at the end of a turn: the next one has it whole
            taken += count
            if handler is not None and handler.batch:
                self._begin_batch(handler, [mailbox.popleft() for _ in range(count)])
            else:
                self.give(mailbox.popleft())
            if kernel.observers.after_input is not IGNORE:
                kernel.observers.after_input(cell, kernel._last, "message")
                if kernel.hooks.is_halted:
                    break
            if taken == offered or cell.held or cell.must_defer or kernel.world.now_ns() > end_ns:
                break
            handler, count = self._next(mailbox)
        if offered > 1:
            kernel.observers.taken(cell, taken)

    def has_work(self) -> bool:
        """Return whether another turn could begin a message."""
        if len(self._cell.mailbox) not in (0, self._blocked_at):
            return True
        if not self.count:
            return False
        return any(queue.waiting and self._running[name] < queue.places for name, queue in self._queues.items())

    def handler_of(self, mail: Mail) -> Handler | None:
        """Return the handler for a message, also if the message must be converted to or from an `Opaque` first."""
        message = mail.message
        handlers = self._cell.handlers
        handler = handlers.get(message.__class__) or handlers.get(Opaque)
        if handler is None and message.__class__ is Opaque and message.name in self._cell.wires:
            return handlers.get(self._cell.wires[message.name].message)
        if handler is None and (twin := twin_of(self._cell.kind, message.__class__)):
            return handlers.get(twin)
        return handler

    def give(self, mail: Mail) -> None:
        """Begin one message, or queue the message if the handler has no free place."""
        handler = self.handler_of(mail)
        if handler is not None and handler.batch:  # a timer
            self._begin_batch(handler, [mail])
            return
        if handler is not None and handler.concurrency:
            name = handler.function.__qualname__
            if name not in self._queues:
                self._queues[name] = _HandlerQueue(handler.concurrency, OrderedDict())
            queue = self._queues[name]
            if queue.waiting or self._running[name] >= queue.places:
                self._arrivals += 1
                queue.waiting[self._arrivals] = mail
                self._positions[mail.id] = (name, self._arrivals)
                self._counted(1)
                if self._kernel.timeline is not None and self._cell.recorded:
                    self._kernel.timeline.note((HANDLER, QUEUED, mail.id))
                return
        self._begin(handler, mail)

    def reset(self) -> None:
        """Free all places, since a restart or a stop has closed all handlers."""
        self._running.clear()
        self.batches.clear()

    # --- the queues of handlers
    def __iter__(self) -> Iterator[Mail]:
        return (mail for queue in self._queues.values() for mail in queue.waiting.values())

    def heads(self) -> list[Mail]:
        """Return the first message of each queue."""
        return [next(iter(queue.waiting.values())) for queue in self._queues.values() if queue.waiting]

    def queued(self, mail_id: int) -> Mail | None:
        """Return the queued message with this id, or None."""
        name, arrival = self._positions.get(mail_id, ("", 0))
        return self._queues[name].waiting.get(arrival) if arrival else None

    def unqueue(self, mail_id: int) -> Mail:
        """Remove and return a message that is in a queue."""
        name, arrival = self._positions.pop(mail_id)
        self._counted(-1)
        return self._queues[name].waiting.pop(arrival)

    def _counted(self, count: int) -> None:
        """Change the count of queued messages. The capacity of the mailbox shrinks by as much."""
        cell = self._cell
        self.count += count
        cell.capacity -= count
        if cell.mailbox.__class__ is not tuple and not cell.waiters:  # else the fast path must stay closed
            cell.limit = cell.capacity

    def _begin_queued(self) -> None:
        kernel = self._kernel
        cell = self._cell
        budget = cell.turn_messages
        for name, queue in self._queues.items():
            while queue.waiting and budget and self._running[name] < queue.places and not cell.held:
                if kernel.tap is not None and kernel.tap.is_new_turn:  # a recording has only turns with an input
                    kernel.tap.input(cell, "queued")
                budget -= 1
                _, mail = queue.waiting.popitem(last=False)
                self._positions.pop(mail.id, None)
                self._counted(-1)
                if cell.recorded:
                    kernel.observers.begun(mail)
                self._begin(self.handler_of(mail), mail)
                if kernel.timeline is not None and (now_ns := kernel.world.now_ns()) - kernel.lap_ns > LAP_NS:
                    kernel.timeline.lap(cell, mail.id, IN_HANDLER, now_ns)

    # --- handlers
    def _begin(self, handler: Handler | None, mail: Mail) -> None:
        kernel = self._kernel
        cell = self._cell
        if self._admit(handler, [mail]):
            assert handler is not None
            kernel.current = mail
            try:
                call(kernel, cell, handler, mail)
            except FAILURES as error:
                kernel.life.failed(cell, mail, error, "handler")
            if handler.concurrency:
                self._hold_place(handler, mail)
        kernel._last = mail
        kernel.current = NOTHING

    def _admit(self, handler: Handler | None, mails: list[Mail]) -> list[Mail]:
        """Count messages as taken. Make dead letters of expired and unreadable messages, and return the rest."""
        kernel = self._kernel
        cell = self._cell
        kind = None if handler is None else handler.message
        now_ns = kernel.now_ns
        kernel.handled += len(mails)
        cell.handled += len(mails)
        admitted = []
        size = 0
        for mail in mails:
            size += mail.size
            if mail.ask is not None and mail.ask.deadline_ns <= now_ns:
                expired(kernel, cell, mail)
            elif mail.message.__class__ is kind or (kind is not None and convert(cell, mail)):
                admitted.append(mail)
            else:
                unhandled(kernel, cell, mail)
        if size:
            kernel.free(cell, size)
        return admitted

    def _hold_place(self, handler: Handler, mail: Mail) -> None:
        """Take a place for the handler that was just begun, unless that handler has ended already."""
        task = next(reversed(self._cell.tasks or ()), None)  # a handler that has just suspended is the last task
        if task is None or task.mail is not mail:
            return
        name = handler.function.__qualname__
        ask = mail.ask
        ask_ids = tuple(ask.waiting) if isinstance(ask, BatchAsk) else ()
        if isinstance(ask, BatchAsk):
            self.batches |= dict.fromkeys(ask_ids, ask)
        self._running[name] += 1
        task.on_end = partial(self._release, name, ask_ids)

    def _release(self, name: str, ask_ids: tuple[int, ...]) -> None:
        self._running[name] -= 1
        for mail_id in ask_ids:
            self.batches.pop(mail_id, None)

    # --- batches
    def _next(self, mailbox: deque[Mail]) -> tuple[Handler | None, int]:
        """Return the handler for the head of the mailbox, and the number of messages that can begin now."""
        handler = self.handler_of(mailbox[0])
        if handler is None or not handler.batch:
            return handler, 1
        if handler.concurrency and self._running[handler.function.__qualname__] >= handler.concurrency:
            return handler, 0
        kind = handler.message
        count = 0
        for mail in islice(mailbox, handler.batch):
            if mail.message.__class__ is not kind and self.handler_of(mail) is not handler:
                return handler, count
            count += 1
        if handler.wait_ns and count < handler.batch and self._kernel.surroundings.fills(self, handler.wait_ns):
            return handler, 0
        return handler, count

    def fills(self, wait_ns: int) -> bool:
        """Return whether a short batch should wait for more messages. The first call starts the waiting time."""
        kernel = self._kernel
        if not self._fills_until_ns:
            self._fills_until_ns = kernel.now_ns + wait_ns
            kernel.waits.at(self._fills_until_ns, partial(kernel.schedule, self._cell))
        return kernel.now_ns < self._fills_until_ns

    def _begin_batch(self, handler: Handler, mails: list[Mail]) -> None:
        kernel = self._kernel
        cell = self._cell
        self._fills_until_ns = 0
        mails = self._admit(handler, mails)
        if not mails:
            return
        kernel.output(cell, "batch", len(mails))
        if kernel.timeline is not None and cell.recorded:
            kernel.timeline.note((HANDLER, BATCHED, mails[0].id, len(mails)))
        messages = [mail.message for mail in mails]
        if handler.takes_laters:
            kernel._last = self._call_with_laters(handler, mails, messages)
        else:
            whole = _as_one(mails)
            if handler.shield:
                assert whole.ask is not None, "a batch always has a `BatchAsk`"
                whole.ask.flags |= FINISHING
            kernel._last = whole
            kernel.current = whole
            try:
                variables = cell.variables.copy()
                function = enter_batch(cell, handler.function, whole, mails, variables)
                result = variables.run(function, cell.actor, messages)
                if handler.mode != SYNC:
                    begin(kernel, cell, result, whole, handler.mode == ASYNC, variables)
                elif result.__class__ in UNRUN:
                    no_answer(kernel, cell, handler, whole, result, variables)
                else:
                    kernel.answer(cell, whole.ask, result, None)
            except FAILURES as error:
                kernel.life.failed(cell, whole, error, "handler")
            self._hold_place(handler, whole)
        kernel.current = NOTHING

    def _call_with_laters(self, handler: Handler, mails: list[Mail], messages: list[Any]) -> Mail:
        """Call a batch handler with a `Later` for each message. Return the mail that counts as the cause."""
        kernel = self._kernel
        cell = self._cell
        if cell.laters is None:
            cell.laters = {}
        promised = cell.laters
        for mail in mails:
            if mail.ask is not None:
                promised[mail.id] = mail.ask
                mail.ask.put_off_ns = kernel.now_ns
        first = without_ask(mails[0])
        kernel.current = first
        laters: list[Later[Any]] = [Later(cell, mail) for mail in mails]
        try:
            variables = cell.variables.copy()
            function = enter_batch(cell, handler.function, first, mails, variables)
            result = variables.run(function, cell.actor, messages, laters)
            if result.__class__ in UNRUN:
                raise unrun_error(result, "a handler with `laters`")
        except FAILURES as error:
            whole = _as_one(mails)
            whole.trace = first.trace
            assert isinstance(whole.ask, BatchAsk)
            whole.ask.mails = [mail for mail in mails if mail.id in promised]  # those that are not answered yet
            kernel.life.failed(cell, whole, error, "handler")
        return first


def _as_one(mails: list[Mail]) -> Mail:
    """Return the mail that stands for a batch, with the ids of the first message and the latest deadline."""
    first = mails[0]
    asks = {mail.id: mail.ask for mail in mails if mail.ask is not None}
    latest = max(asks.values(), key=lambda ask: ask.deadline_ns, default=None)
    has_tells = len(asks) < len(mails)
    deadline_ns = ENDLESS_NS if latest is None or has_tells else latest.deadline_ns
    flags = SHIELDED if any(ask.flags & SHIELDED for ask in asks.values()) else 0
    ask = BatchAsk("", first.id, deadline_ns, chain_of(latest), flags=flags, mails=mails, waiting=asks)
    ask.has_tells = has_tells
    return Mail(first.message, first.id, first.cause, first.root, first.hlc, first.sender, ask)


# --- messages that a turn cannot simply give to a handler: their class has no handler, or their deadline has passed
# The scheduler does not test whether a handler exists, since each message would pay for the test. The look-up raises
# KeyError instead, and `handler_raised` tells that error from a KeyError in the user's code.
#
# A turn counts each message that it takes as handled. So the functions that make a dead letter take that count back.
def handler_raised(kernel: Kernel, cell: Cell, mail: Mail, error: BaseException) -> None:
    """Handle an exception from the look-up of a handler, or from the handler itself."""
    if not isinstance(error, KeyError) or type(mail.message) in cell.handlers:
        kernel.life.failed(cell, mail, error, "handler")
    elif not convert(cell, mail):
        unhandled(kernel, cell, mail)
    elif mail.ask is not None and mail.ask.deadline_ns <= kernel.now_ns:
        expired(kernel, cell, mail)
    else:
        try:
            call(kernel, cell, cell.handlers[type(mail.message)], mail)
        except FAILURES as problem:
            kernel.life.failed(cell, mail, problem, "handler")


def convert(cell: Cell, mail: Mail) -> bool:
    """Encode a message for an actor that forwards it, or decode a forwarded message. Return whether that worked."""
    message = mail.message
    try:
        if Opaque in cell.handlers:
            body, pieces = take_apart(message, stays_here=True)
            body, blobs = opaque_parts(cell.kind, Raw(encoded(body)), copied_pieces(pieces))
            mail.message = Opaque(
                name=message.wire,
                body=body,
                blobs=blobs,
                is_idempotent=message.idempotent,
                layout=layout_of(message.__class__),
                is_stream=message._is_stream,
            )
        elif message.__class__ is Opaque and message.name in cell.wires:
            mail.message = read_message(cell, message)
        elif twin_of(cell.kind, message.__class__):  # as between processes, the receiver gets its own classes
            body, pieces = take_apart(message, stays_here=True)
            mail.message = read_for(cell.wires[message.wire], encoded(body), copied_pieces(pieces))
        else:
            return False
    except Exception:
        return False
    return True


def unhandled(kernel: Kernel, cell: Cell, mail: Mail) -> None:
    """Make a dead letter of a message for which an actor has no handler."""
    handlers = cell.handlers if cell.sharding is None else cell.kind._handlers  # without the handlers for launchers
    own = (each.message.__name__ for each in handlers.values() if BUILT_IN not in each.message.wire)
    known = ", ".join(sorted(own)) or "nothing"
    sent = type(mail.message)
    name = sent.__name__
    namesake = next((each for each in handlers if each.__name__ == name), None)
    if namesake is not None:
        name += f" of {sent.__module__}: that of {namesake.__module__} is another class; import its file under one name"
    kernel.handled -= 1
    kernel.dead_letter("unhandled", mail, cell.name, Unhandled(f"{cell.name} handles {known}, not {name}"))


def expired(kernel: Kernel, cell: Cell, mail: Mail) -> None:
    """Make a dead letter of an ask whose deadline passed in the mailbox. Nobody would read the answer."""
    kernel.handled -= 1
    kernel.dead_letter("expired", mail, cell.name, AskTimeout(f"{format_id(mail.id)} expired in {cell.name}'s mailbox"))
