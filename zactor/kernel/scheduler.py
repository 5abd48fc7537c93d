"""The scheduler of one process: mailboxes, turns, timers, asks, supervision, dead letters, and the tap.

It uses a `World`, and imports no clock, socket, loop or random generator. One queue has the actors with something to
do, and each takes a turn. Messages to other processes are sent as frames at the end of a pass of the queue, before any
sync to disk begins. Invariants:

- An actor is fed only in `_turn`, and everything that feeds it passes the tap.
- Without a crash the counters agree: sent + received = handled + dead letters + in flight + shipped.

Read `run`, then `_turn`. Its parts: `life` (what becomes of an actor), `mailroom` (delivery and frames),
`peers` (other processes), `watching` (who hears of whose end), `asks`, `tasks` (handlers that wait), `waits` (timers
and operations), `dispatcher` (concurrency and batches), `cancelling`, `cycles` (asks that wait for themselves).
"""

from __future__ import annotations

import random
from collections import Counter, deque
from collections.abc import Callable
from typing import Any, TypeVar

from msgspec import Raw

from zactor.actor import SYNC, Actor, LinkChanged
from zactor.clocks import hlc
from zactor.clocks.clock import Clock
from zactor.context import Later
from zactor.errors import ActorStopped, AskTimeout, Overloaded, Unhandled
from zactor.kernel import events
from zactor.kernel.actors.dispatcher import Dispatcher
from zactor.kernel.actors.following import Following
from zactor.kernel.actors.left_threads import LeftThreads
from zactor.kernel.actors.life import Lifecycle
from zactor.kernel.actors.stopping import Stopping
from zactor.kernel.actors.tasks import ask_now, begin, call, go_on, resume, synced
from zactor.kernel.actors.waits import Waits
from zactor.kernel.actors.watching import Watching
from zactor.kernel.asking import asks, cancelling, forwarding, mapping, retries
from zactor.kernel.asking.cycles import Cycles
from zactor.kernel.asking.jobs import JobCounts, accept, unheard
from zactor.kernel.asking.routing import Routing
from zactor.kernel.cell import FAILURES, NOTHING, Cell, Effect, Mail, Task, Wait, sender_name, without_ask
from zactor.kernel.connections.link import LocalIdentity
from zactor.kernel.connections.rights import Rights
from zactor.kernel.delivery.backlogs import Backlogs
from zactor.kernel.delivery.ledger import DeadLetterCounts, reason_of
from zactor.kernel.delivery.mailroom import PROCESS_BYTES, TAKEN_BACK, Mailroom
from zactor.kernel.delivery.peers import Peers
from zactor.kernel.envelopes import shown_name
from zactor.kernel.formats.layouts import layout_of
from zactor.kernel.formats.wire import split
from zactor.kernel.metrics import Measures
from zactor.kernel.queries.inspection import SLOW_NS, SlowHandlers, inspect, inspect_for
from zactor.kernel.streaming.streams import Streams
from zactor.kernel.tap import Tap, digest_of
from zactor.kernel.topics.publishing import Publishing
from zactor.kernel.topics.subscribing import Subscribing
from zactor.kernel.versions import read_message
from zactor.message import BUILT_IN, Message, Opaque, Ref, first_id, format_id
from zactor.values.codec import encoded
from zactor.world import World

Result = TypeVar("Result")

TURN_NS = 2_000_000
"""The longest time of an actor's turn and of a pass of the queue, so that no actor waits long for a busy one."""

STRIDE = 8
"""The number of messages between two checks of the clock in a turn. The first check follows the first message, so
that a burst of slow ones does not keep a process from hearing of its stop."""

RESUMES_AT_ONCE = 16
"""Results for suspended handlers that a tap is shown at once. All of those are fed, even if their answers pile up."""

RUN_TURNS = 256
LOUD_DEAD_LETTERS = 10
"""Dead letters of one kind that are logged one by one; after that, each time their number doubles."""


class Kernel:
    """The actors of one process. `observer(node, state, because)` is called with each change in a node's life."""

    # Attribute access is slower without slots when there are more than thirty. A replay replaces some methods by its
    # own.
    __slots__ = (
        "__dict__",
        "_first_sequence",
        "_last",
        "armed",
        "backlogs",
        "boot",
        "busy_ns",
        "bytes_received",
        "cells",
        "clock",
        "complete",
        "current",
        "cycles",
        "dead",
        "disconnected",
        "fatal",
        "fills",
        "following",
        "fresh",
        "handled",
        "held_bytes",
        "hlc",
        "incarnation",
        "jobs",
        "ledger",
        "left_threads",
        "life",
        "loaded_code",
        "log_debug",
        "mail",
        "mailroom",
        "measures",
        "now_ns",
        "observer",
        "peers",
        "pending",
        "process",
        "publishing",
        "queue",
        "receive",
        "received",
        "routing",
        "sequence",
        "serving",
        "shipped",
        "slow",
        "stopping",
        "streams",
        "subscribing",
        "tap",
        "turning",
        "unsent",
        "waits",
        "warnings",
        "watching",
        "world",
        "writable",
    )

    def __init__(
        self,
        world: World,
        *,
        process: str,
        number: int = 1,
        incarnation: int = 1,
        run: str = "",
        key: str = "",
        first_sequence: int = 0,
        peer_timeout_ns: int = 0,
    ) -> None:
        self.world = world
        self.mail = Mail  # kept on the object, where `Actor.tell` finds it faster than on the class
        self.process, self.incarnation = process, incarnation
        self.loaded_code: Callable[[], dict[str, Any]] = dict  # the part of `inspect` about the users' code
        self.boot = 0  # the same in two processes if their `now_ns` is the same clock
        self.tap: Tap | None = None
        self.observer: Callable[[str, str, str], None] = lambda _node, _state, _because: None
        self.log_debug = False
        self.cells: dict[str, Cell] = {}
        self.queue: deque[Cell] = deque()
        self.turning: Cell | None = None  # the actor whose turn it is
        self.fresh = True  # the next input that the tap sees is the first of a turn
        self.armed = False
        self.now_ns = world.now_ns()
        self.hlc = hlc.from_wall(world.wall_ns())
        self.clock = Clock(world.raw_ns, world.clocks)
        self.sequence = self._first_sequence = first_id(number, incarnation) + first_sequence
        self.unsent = 0  # ids given to messages that could not be encoded, less the copies of published ones
        self.current: Mail = NOTHING
        self._last: Mail = NOTHING  # the turn's last message: the cause of those of `on_turn_end`
        self.pending: dict[int, Wait] = {}
        self.serving: dict[int, Task] = {}  # by id of an ask: the suspended handler that works on it
        self.received = self.handled = self.shipped = 0
        self.busy_ns = 0  # the time of all passes
        self.bytes_received = 0  # of frames with letters
        self.held_bytes = 0  # of messages from other processes, in all mailboxes
        self.dead: Counter[str] = Counter()
        self.fatal: str | None = None
        self.measures: dict[str, Measures] = {}  # by node
        self.warnings: dict[str, dict[str, str]] = {}  # by node; a live process fills them in
        self.ledger = DeadLetterCounts(self)
        self.publishing = Publishing(self)
        self.subscribing = Subscribing(self)
        self.life = Lifecycle(self)
        self.stopping = Stopping(self)
        self.following = Following(self)
        self.routing = Routing(self)
        self.waits = Waits(self)
        self.cycles = Cycles(self)
        self.backlogs = Backlogs(self)
        self.jobs = JobCounts(self)
        self.left_threads = LeftThreads(self)
        self.streams = Streams(self)
        self.watching = Watching(self)
        self.peers = Peers(self, LocalIdentity(run, key, process, incarnation), peer_timeout_ns)
        self.mailroom = Mailroom(self)
        self.slow = SlowHandlers(self)
        self.fills = Dispatcher.fills  # a replay has each batch as it was taken, and lets none wait
        # The functions that a world calls; with `run` they are `zactor.world.Driven`.
        self.receive = self.peers.receive
        self.writable = self.peers.writable
        self.disconnected = self.peers.disconnected
        self.complete = self.waits.complete

    def ref(self, name: str, *, drop: bool = False) -> Ref[Any]:
        """Return a ref to an actor anywhere."""
        return Ref(name, self.cells.get(name), drop=drop)

    def direct(self, cell: Cell, what: str, argument: Any) -> None:
        """Put a command into an actor's system lane, which is handled before everything else."""
        if cell.commands is None:
            cell.commands = deque()
        cell.commands.append((what, argument))
        self.schedule(cell)

    def push_due(self, cell: Cell, mail: Mail) -> None:
        """Deliver a timer or a notice, which never waits behind a mailbox."""
        if cell.due is None:
            cell.due = deque()
        cell.due.append(mail)
        self.schedule(cell)

    # --- asks and their answers: `zactor.kernel.asking.asks`
    ask, ask_for, ask_soon, then = asks.ask, asks.ask_for, asks.ask_soon, asks.then
    answer, later, answer_later, dropped = asks.answer, asks.later, asks.answer_later, asks.dropped
    settle, fail_ask = asks.settle, asks.fail_ask
    cancel_ask, withdraw = cancelling.cancel_ask, cancelling.withdraw
    given_up, process_gone = cancelling.given_up, cancelling.process_gone
    forward = forwarding.forward
    accept_job, unheard = accept, unheard
    ask_again, map_tasks = retries.ask_again, mapping.map_tasks
    log = events.log

    # --- the current mail, which only the kernel assigns
    def run_for(self, mail: Mail, function: Callable[..., Result], *values: Any) -> Result:
        """Call a function while `mail` is the current one, so that all it sends and logs has that mail as its cause."""
        before = self.current
        self.current = mail
        try:
            return function(*values)
        finally:
            self.current = before

    def run_each(self, effects: list[Effect]) -> None:
        """Do a `run_for` for each effect, in their order."""
        before = self.current
        try:
            for self.current, function, values in effects:
                function(*values)
        finally:
            self.current = before

    def forget_mail(self) -> None:
        """Let go of the last message, in a kernel that never runs again."""
        self.current = self._last = NOTHING

    # --- sending
    def next_id(self) -> int:
        """Return the id for a message that is sent now, and count it."""
        self.sequence = number = self.sequence + 1
        return number

    def tell(self, sender: Cell, target: Ref[Any], message: Message[Any]) -> None:
        """Do an `Actor.tell` without its fast path: for a first message, a full mailbox, or another process."""
        number = self.next_id()
        current = self.current
        mail = Mail(message, number, current.id, current.root or number, self.hlc, sender)
        problem = self.mailroom.deliver(target, mail, None)
        if problem is not None:
            if self.tap is not None:
                self.tap.input(sender, "full", number, problem)
            self.dead_letter("full", mail, target.name)
            if not target.drop:
                raise Overloaded(problem)

    def send(self, sender: Cell, target: Ref[Any], message: Message[Any], timeout_ns: int) -> Wait:
        """Do an `Actor.send`: like tell, but it waits for capacity in a full mailbox."""
        number = self.next_id()
        current = self.current
        mail = Mail(message, number, current.id, current.root or number, self.hlc, sender)
        problem = self.mailroom.deliver(target, mail, None)
        if problem is None:
            return Wait(sender, 0, done=True)
        wait = self.waits.wait(sender)
        if self.tap is not None:
            self.tap.input(sender, "full", number, problem)
        self.mailroom.queue_up(target, mail, wait)
        wait.deadline_ns = self.world.now_ns() + timeout_ns
        wait.message = message
        self.waits.watch_deadline(wait.deadline_ns)
        return wait

    # --- running
    def schedule(self, cell: Cell) -> None:
        """Put an actor into the queue for a turn."""
        if not cell.queued:
            cell.queued = True
            self.queue.append(cell)
        if not self.armed:
            self.arm()

    def arm(self) -> None:
        """Ask the world to call `run`."""
        self.armed = True
        self.world.wake()

    def run(self) -> bool:
        """Do one pass: timers that are due, then turns, then send messages, then begin syncs. True: call it again."""
        world = self.world
        self.now_ns = began_ns = now_ns = world.now_ns()
        self.armed = True
        wall_ns = world.wall_ns()
        stamp = wall_ns & hlc.WALL_MASK
        if stamp > self.hlc:
            self.hlc = stamp
        if self.clock.steering is not None and (slept_ns := self.clock.has_slept(wall_ns - began_ns)):
            world.log("warning", "", "machine_slept", {"seconds": round(slept_ns / 1e9, 1)})
        waits = self.waits
        if waits.alarm_ns and waits.alarm_ns <= began_ns:
            waits.fire()
        queue = self.queue
        turns = RUN_TURNS
        cell: Cell | None = None
        try:
            while queue and turns:
                turns -= 1
                cell = self.turning = queue.popleft()
                now_ns = self._turn(cell)
                if not queue:
                    break
                self.now_ns = now_ns
                if now_ns > began_ns + TURN_NS:
                    break
        except BaseException:  # a bug in zactor or a Ctrl-C: `armed` must not stay True without a pass to come
            self.current, self.turning = NOTHING, None
            if cell is not None:
                queue.append(cell)
            self.arm()
            raise
        self.turning = None
        routes = self.routing.due
        if routes:
            self.routing.flush()
        peers = self.peers
        if peers.due:
            peers.flush()
        if waits.commits:
            cells, waits.commits = waits.commits, []
            for cell in cells:
                waits.sync(cell)
        if waits.alarm_ns < 0:
            waits.set_alarm()
        if self.tap is not None:
            self.tap.flush()
        self.busy_ns += now_ns - began_ns
        self.armed = more = bool(queue or routes or peers.due or waits.commits)
        return more

    def ship(self, process: str, lane: int, frame: bytes, blobs: list[bytes]) -> bool:
        """Send a frame with letters: see `World.send`."""
        sent = self.world.send(process, lane, frame, blobs)
        if sent and self.tap is not None:
            self.tap.sent(process, frame, blobs)
        return sent

    def _turn(self, cell: Cell) -> int:
        """Give an actor its inputs, for a limited time. Return the time after that."""
        self.hlc += 1
        self.fresh = True
        handled = cell.handled
        if cell.commands:
            self._drain_lane(cell)
        if cell.deferred is not None:
            cell.deferred.begin_turn()
        budget = cell.turn_messages
        if cell.inputs:
            budget = self._take_inputs(cell, budget)
        if cell.due:
            budget = self._take_due(cell, budget)
        if cell.must_defer:
            budget = 0
        dispatcher = cell.dispatcher
        if dispatcher is not None:
            dispatcher.take(budget, self.now_ns + TURN_NS)
        elif cell.mailbox and not cell.held and budget:
            if len(cell.mailbox) == 1:
                self._take_one(cell)
            else:
                self._take_mail(cell, budget)
        if cell.has_turn_end and cell.handled != handled and cell.actor is not None:
            self._turn_end(cell, cell.actor)
        if cell.soon is not None:
            ask_now(self, cell)
        now_ns = self.world.now_ns()
        busy_ns = now_ns - self.now_ns  # the time that was read when the last turn ended
        cell.busy_ns += busy_ns
        if busy_ns > SLOW_NS and not cell.is_closed:
            self.slow.add(cell, self._last, busy_ns, cell.handled - handled)
        self._last = NOTHING
        if (cell.waiters or cell.paused) and len(cell.mailbox) <= cell.capacity >> 1:
            self.mailroom.resume(cell)
        has_mail = cell.mailbox if dispatcher is None else dispatcher.has_work()
        has_deferred = cell.deferred is not None and cell.deferred.has_work()
        if has_deferred or cell.commands or cell.inputs or ((has_mail or cell.due) and not cell.held):
            self.queue.append(cell)
        else:
            cell.queued = False
        return now_ns

    def _take_one(self, cell: Cell) -> None:
        """Handle the only message in a mailbox, as most turns of a quiet process do: `_take_mail` without its loop."""
        if self.tap is not None:
            self.tap.mail(cell, 1)
        self.current = mail = cell.mailbox.popleft()
        if mail.size:
            self.free(cell, mail.size)
        message, ask = mail.message, mail.ask
        try:
            handler = cell.handlers[message.__class__]
            if ask is not None and ask.deadline_ns <= self.now_ns:
                self.expired(cell, mail)
            elif handler.mode == SYNC:
                result = handler.function(cell.actor, message)
                if ask is not None and result.__class__ is not Later:
                    self.answer(cell, ask, result, None)
            else:
                call(self, cell, handler, mail)
        except FAILURES as error:
            self._handler_raised(cell, mail, error)
        self._last, self.current = mail, NOTHING
        self.handled += 1
        cell.handled += 1

    def _take_mail(self, cell: Cell, budget: int) -> None:
        mailbox, actor = cell.mailbox, cell.actor
        # Messages that the actor sends itself meanwhile wait for the next turn, like all others.
        waiting = len(mailbox)
        if waiting < budget:
            budget = waiting
        if self.tap is not None:
            self.tap.mail(cell, budget)
        kind: type | None = None
        taken = freed = 0
        stride, look = 1 if cell in self.slow.watched else STRIDE, 1
        is_sized = cell.bytes > 0  # else all messages come from within the process
        for taken in range(1, budget + 1):
            self.current = mail = mailbox.popleft()
            if is_sized:
                freed += mail.size
            message, ask = mail.message, mail.ask
            try:
                if message.__class__ is not kind:  # most messages of a turn are of one kind
                    handler = cell.handlers[message.__class__]
                    kind, is_sync, function = message.__class__, handler.mode == SYNC, handler.function
                if ask is None and is_sync:
                    function(actor, message)
                elif ask is not None and ask.deadline_ns <= self.now_ns:
                    self.expired(cell, mail)
                elif is_sync:
                    result = function(actor, message)
                    if result.__class__ is not Later:
                        self.answer(cell, ask, result, None)
                else:
                    call(self, cell, handler, mail)
            except FAILURES as error:
                self._handler_raised(cell, mail, error)
            if cell.held or cell.must_defer:
                break
            if taken == look:
                if self.world.now_ns() > self.now_ns + TURN_NS:
                    break
                look += stride - look % stride
        self._last, self.current = mail, NOTHING
        if self.tap is not None and budget > 1:
            self.tap.taken(cell, taken)
        if freed and cell.bytes:  # an actor that was stopped by its own failure has none any more
            self.free(cell, freed)
        self.handled += taken
        cell.handled += taken

    def free(self, cell: Cell, size: int) -> None:
        """Count the bytes of messages that were taken from a mailbox."""
        was, self.held_bytes = self.held_bytes, self.held_bytes - size
        cell.bytes -= size
        if was >= PROCESS_BYTES > self.held_bytes:
            self.peers.relieved()

    def _handler_raised(self, cell: Cell, mail: Mail, error: BaseException) -> None:
        if not isinstance(error, KeyError) or type(mail.message) in cell.handlers:
            self.life.failed(cell, mail, error, "handler")
        elif not self.convert(cell, mail):
            self.unhandled(cell, mail)
        else:
            try:
                call(self, cell, cell.handlers[type(mail.message)], mail)
            except FAILURES as problem:
                self.life.failed(cell, mail, problem, "handler")

    def convert(self, cell: Cell, mail: Mail) -> bool:
        """Convert a message to or from an `Opaque`, as its actor needs. Return False if neither is possible."""
        message = mail.message
        try:
            if Opaque in cell.handlers:
                body, blobs = split(message)
                raw = Raw(encoded(body))
                is_idempotent, layout = message.idempotent, layout_of(message.__class__)
                mail.message = Opaque(
                    name=message.wire,
                    body=raw,
                    blobs=blobs,
                    is_idempotent=is_idempotent,
                    layout=layout,
                    is_stream=message._is_stream,
                )
            elif message.__class__ is Opaque and message.name in cell.wires:
                mail.message = read_message(cell, message)
            else:
                return False
        except Exception:
            return False
        return True

    def unhandled(self, cell: Cell, mail: Mail) -> None:
        """Make a dead letter of a message for which an actor has no handler."""
        handlers = cell.handlers if cell.sharding is None else cell.kind._handlers  # without those of launchers
        own = (each.message.__name__ for each in handlers.values() if BUILT_IN not in each.message.wire)
        known = ", ".join(sorted(own)) or "nothing"
        self.handled -= 1
        sent, name = type(mail.message), type(mail.message).__name__
        for other in [each.__module__ for each in handlers if each.__name__ == name][:1]:
            name += f" of {sent.__module__}: that of {other} is another class; import its file under one name"
        self.dead_letter("unhandled", mail, cell.name, Unhandled(f"{cell.name} handles {known}, not {name}"))

    def expired(self, cell: Cell, mail: Mail) -> None:
        """Make a dead letter of an ask whose deadline passed before its handler began."""
        self.handled -= 1
        self.dead_letter(
            "expired", mail, cell.name, AskTimeout(f"{format_id(mail.id)} expired in {cell.name}'s mailbox")
        )

    def _take_inputs(self, cell: Cell, budget: int) -> int:
        """Handle answers and completions, which come first. Return the rest of the turn's budget."""
        shown = 0
        while cell.inputs and budget:
            if not shown and cell.must_defer:
                break
            if self.tap is not None:
                if not shown:
                    waiting = len(cell.inputs)
                    if waiting > RESUMES_AT_ONCE and cell.tasks and len(cell.tasks) > RESUMES_AT_ONCE:
                        waiting = RESUMES_AT_ONCE
                    shown = self.tap.settled(cell, waiting if waiting < budget else budget)
                shown -= 1
            budget -= 1
            wait, value, error = cell.inputs.popleft()
            cell.handled += 1
            if wait is None:
                synced(self, cell, value, error)
                continue
            wait.done, wait.value, wait.error = True, value, error
            task = wait.task
            if task is None or wait.others:
                resume(self, cell, wait)
            else:
                wait.task = None
                go_on(self, cell, task)
        return budget

    def _take_due(self, cell: Cell, budget: int) -> int:
        """Handle timers and notices, which come next."""
        while cell.due and budget and not cell.held:
            budget -= 1
            self.current = mail = cell.due.popleft()
            # Numbered here and not when it became due, so that the ids of a turn depend only on the actor's inputs.
            mail.id = self.sequence + 1
            mail.root = mail.root or mail.id
            mail.hlc = self.hlc
            if self.tap is not None:
                self.tap.input(cell, "timer", mail)
            self.sequence = mail.id
            if cell.dispatcher is not None and cell.handlers[mail.message.__class__].is_pooled:
                cell.dispatcher.give(mail)
                continue
            self.handled += 1
            cell.handled += 1
            try:
                if mail.message.__class__ is LinkChanged:
                    mail.message = self.following.apply(cell, mail.message)
                call(self, cell, cell.handlers[mail.message.__class__], mail)
            except FAILURES as error:
                self.life.failed(cell, mail, error, "handler")
            self._last = mail
        self.current = NOTHING
        return budget

    def _drain_lane(self, cell: Cell) -> None:
        while cell.commands:
            what, argument = cell.commands.popleft()
            if what == "stop":
                self.life.stop_now(cell, argument)
            elif what == "leave":
                self.life.go_on_leaving(cell)
            elif what == "cancel" and not argument:  # no message has this id
                self.life.cut_off(cell)
            elif what == "cancel":
                cancelling.cancel(self, cell, argument)
            elif what == "start" and cell.actor is not None and cell.state != "stopping":
                self._start(cell, cell.actor)

    def _start(self, cell: Cell, actor: Actor) -> None:
        if self.tap is not None:
            self.tap.input(cell, "start")
        try:
            coroutine = actor.on_start() if cell.durable is None else cell.durable.start()
            if coroutine is None:
                self.life.ready(cell)
            else:
                begin(self, cell, coroutine, NOTHING, True)
        except FAILURES as error:
            self.life.failed(cell, NOTHING, error, "on_start")

    def _turn_end(self, cell: Cell, actor: Actor) -> None:
        if cell.state not in ("ready", "stopping") or cell in self.life.leaving:
            return
        self.current = without_ask(self._last)
        try:
            if cell.durable is None:
                actor.on_turn_end()
            else:
                cell.durable.end_turn()
        except FAILURES as error:
            self.life.failed(cell, NOTHING, error, "on_turn_end")
        self.current = NOTHING

    # --- reports
    def dead_letter(self, reason: str, mail: Mail, target: str, error: BaseException | None = None) -> None:
        """Count a message that nobody will handle, fail its ask, and log it unless there are too many."""
        if mail.size and self.tap is not None:
            self.tap.dropped(mail.id, target, 1)
        count, message = self.dead[reason] + 1, mail.message
        name = shown_name(message)
        if reason_of(reason, getattr(message, "wire", ""), mail.ask) == TAKEN_BACK:
            self.dead[TAKEN_BACK] += 1
        elif count > LOUD_DEAD_LETTERS and count & (count - 1):
            self.ledger.add(reason, name, sender_name(mail) or "", target, mail.id)
        else:
            self.ledger.flush()  # the numbers in the log only grow
            self.dead[reason] += 1
            fields = {
                "reason": reason,
                "message": name,
                "id": format_id(mail.id),
                "cause": format_id(mail.cause) if mail.cause else None,
                "root": format_id(mail.root or mail.id),
                "sender": sender_name(mail),
                "target": target,
                "count": self.dead[reason],
            }
            self.world.log(self.ledger.level(reason, target), target, "dead_letter", fields)
            self.ledger.logged()
        if mail.ask is not None:
            self.fail_ask(mail.ask, error or ActorStopped(f"{target}: {reason}"))

    def output(self, cell: Cell, kind: str, values: Any) -> None:
        """Show the tap a digest of an actor's output: CRC32C of its encoded form."""
        assert self.tap is not None
        self.tap.output(cell, kind, digest_of(values))

    def rng(self, cell: Cell) -> random.Random:
        """Return an actor's own random stream."""
        if cell.stream is None:
            cell.stream = self.world.random(f"actor/{cell.name}/{cell.generation}")
            if self.tap is not None:
                self.tap.input(cell, "chance", cell.stream)
        return cell.stream

    def books(self) -> dict[str, int]:
        """Return where all messages are: sent + received = handled + dead + queued + outbox + shipped."""
        queued = sum(cell.waiting_count() + len(cell.waiters or ()) for cell in self.cells.values())
        return {
            "sent": self.sequence - self._first_sequence - self.unsent,
            "received": self.received,
            "handled": self.handled,
            "dead": sum(self.dead.values()),
            "queued": queued,
            "outbox": self.peers.outbox_messages(),
            "shipped": self.shipped,
        }

    def inspect(self, rights: Rights | None = None) -> dict[str, Any]:
        """Return the state of this process, for `ps`: counts, other processes, actors; or what a client may see."""
        return inspect(self) if rights is None else inspect_for(self, rights)
