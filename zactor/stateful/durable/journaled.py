"""`JournaledActor` is the runtime of a durable actor without `copies`: start, timers, turns and checkpoints.

Messages go to the `DurableShell`, whose store is a `JournalState`. `../entities` does the same job for a node with
keys or copies. Read `start`, `receive`, then `end_turn`.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import Context
from typing import Any

import msgspec

from zactor.actor import WITH_ENVELOPE, Actor, Handler
from zactor.clocks.hlc import WALL_MASK
from zactor.context import Later
from zactor.errors import ActorStopped, Failure, Unhandled, UserError
from zactor.kernel.asking.numbered import direct_numbering
from zactor.kernel.cell import FAILURES, Cell, Mail, Wait, sender_name
from zactor.kernel.formats.reports import DurableReport
from zactor.message import Message, Opaque, Ref, encode
from zactor.stateful.durable.attributes import Attributes
from zactor.stateful.durable.context import DurableContext, NoRoom, Outcome, refusal_of_an_export
from zactor.stateful.durable.durable_asks import DurableAsk
from zactor.stateful.durable.entries import (
    ATTRIBUTES,
    CLASS,
    DELETED,
    EPOCH,
    FEED_SHAPES,
    LAYOUT,
    NUMBER,
    OUTGOING,
    OWN,
    RNG,
    ROW,
    SHAPES,
    Changes,
    Entries,
    Kept,
)
from zactor.stateful.durable.export import write_copy
from zactor.stateful.durable.journal_state import JournalState
from zactor.stateful.durable.kept_values import objection_to_entries
from zactor.stateful.durable.messages import Due
from zactor.stateful.durable.shell import HELD
from zactor.stateful.durable.state_store import DurableRequest
from zactor.stateful.durable.step_runner import StepRunner
from zactor.stateful.durable.store import DurableStore, store_of
from zactor.stateful.durable.timers import BY_PERMIT_NS, CANCELLED, FULL_NS, Timers, must_park, timers_in
from zactor.stateful.feeds.writing import feed_of, follow_on
from zactor.stateful.holds.of_actors import hold_warnings
from zactor.stateful.limits.process import limit_counts, limit_warnings
from zactor.values.wire.codec import decode_any

CHECKPOINT_ENTRIES_MAX = 10_000


class _Checkpoint(msgspec.Struct, array_like=True):
    """The state of an actor and its shell in a recording. The fields with defaults may be missing."""

    values: dict[str, Any]
    changes: Changes
    durable_receivers: list[str]
    plain_receivers: dict[str, int]
    timer_tokens: dict[int, int]
    exports: dict[str, list[bytes]]
    noted: tuple[str, ...]
    published: dict[str, int] = {}
    acknowledged: dict[str, int] = {}  # by receiver
    feed_writer: int = 0


class JournaledActor(DurableContext):
    """The runtime and the context of one durable actor. Each start of the actor makes a new one."""

    key = ""
    _store: DurableStore

    def __init__(self, cell: Cell, actor: Actor) -> None:
        super().__init__(cell)
        self.name = cell.name
        self._actor = actor
        self._given = self._about.changeable | vars(actor)
        self._store = store_of(cell.kernel, self._about.snapshot_bytes)
        self.state = JournalState(self, self._store, self._given)
        self.shell = self.state.shell
        self.entries = self.shell.entries
        self.common = self.entries
        self.delivery = self.shell.delivery
        self._has_handled = False

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        shell = self.shell
        if self.cell.durable is not self or self.cell.state != "ready" or shell.is_closed or self._interruption:
            return
        assert not self._in_transaction, "a transaction ends within its turn"
        assert not self.must_write, "the changes of a turn go into its record"
        assert not self.timers.changes, "the timers of a transaction are set or discarded at its end"
        assert shell.must_write or not shell.commits.held, "a held effect waits for a record"
        waiting = {number: timer for number, timer in timers_in(self.entries).items() if timer.sort != CANCELLED}
        assert waiting.keys() == self.timers.tokens.keys(), "each stored timer will wake the actor, and no other will"
        for number, timer in waiting.items():
            needs_permit = timer.due_ns == BY_PERMIT_NS and not self._kernel.is_on_hold
            assert self.timers.is_queued(number) == needs_permit, "only a permit fires the timer of a queued step"
        if self._store.is_idle:
            self._assert_synced(self._store.journals.states[self.name])

    def _assert_synced(self, synced: dict[str, Any]) -> None:
        values = self.entries.values
        assert synced.keys() ^ values.keys() <= self.entries.changes.keys(), "each entry is synced, or will be"
        for name, value in values.items():
            if name[0] in ATTRIBUTES + ROW:
                assert encode(synced.get(name)) == encode(value), "an idle journal has the attributes and all rows"

    # --- start and stop
    async def start(self) -> None:
        """Load the state, or make the first one."""
        self._use(decode_any(await self._store.load(self.cell)))
        entries = self.entries
        self._in_transaction = True  # `on_start` may send and set timers; `_finish` ends this
        if CLASS in entries.values:
            if because := objection_to_entries(self.name, entries.values, self._kernel.hlc & WALL_MASK):
                raise UserError(because)
            self.must_write = self._take_over(self._attributes, entries) or self.must_write
        else:
            rng = self.cell.rng()
            entries.put(EPOCH, f"${rng.getrandbits(63):x}")
            entries.put(RNG, (rng.getrandbits(63), 0))
            entries.put(CLASS, (self.cell.kind.__name__, self._about.version))
            self._create(self._attributes, entries)
        self.must_write |= self._attributes.commit()
        self.must_write |= self.timers.resume()
        if not self.must_write and SHAPES in entries.changes:  # nobody waits for this write
            self._mark_unseen_fields()
            self._store.note(self.cell, entries.record())
        self.state.resume_outboxes()  # only now: a full outbox must not fail an `on_start` whose messages do not count
        self._finish()

    def _use(self, values: dict[str, object]) -> None:
        self.state.open(values)
        self._attributes = Attributes(self._actor, self._given, self.entries)
        self.timers = Timers(self.cell, self.entries)
        self.timers.gate = lambda: self.step_runner().gate

    def export(self) -> bytes:
        """Return an export of attributes, timers and random state."""
        return write_copy(self.entries)

    def restore(self, export: Entries) -> None:
        """Replace attributes, timers and random state from an export, or change nothing. Raises `Refused`."""
        self.note_seen()
        entries = self.entries
        attributes = Attributes(self._actor, self._given, export)
        self._in_transaction = True
        try:
            self.timers.count_beyond(export)
            if not self._take_over(attributes, export):
                attributes.check_rows()
            attributes.commit()
        except FAILURES as error:
            self._undo()
            raise refusal_of_an_export(error) from None
        finally:
            self.timers.source = entries
        floor = feed_of(self).floor
        for name in list(entries.values):
            if name in (DELETED, FEED_SHAPES) or (name[0] in OWN and name[0] != LAYOUT):
                entries.drop(name)
        for name, value in export.values.items():
            entries.put(name, value)
        follow_on(self, floor)
        attributes.entries = entries  # the commits above went into the export
        self._attributes = attributes
        self.must_write = True
        self.timers.resume()
        self._finish()

    def relink(self, role: str, value: object) -> None:
        """Give the actor the new targets of a link that follows the topology."""
        self._given[role] = value
        self._attributes.give(role, value)

    def stop(self, because: str) -> None:
        """Fail the asks that wait for the disk, and count the messages for plain actors that now never leave."""
        self.shell.close(lambda: ActorStopped(f"{self.name}: {because}"))

    # --- messages
    def receive(self, handler: Handler | None, message: Message[object]) -> Later[Any]:
        """Give the current mail to the shell. A message without a handler is that of a tool."""
        mail = self._kernel.current
        numbering = None if mail.ask is None or handler is None else direct_numbering(mail.ask)
        self.shell.receiving.handle(DurableRequest(mail, message, handler, numbering))
        return HELD

    def due(self, message: Due) -> None:
        """Handle the message of a timer."""
        number = message.timer
        name = self.name
        if sender_name(self._kernel.current) != name or self.timers.tokens.pop(number, None) is None:
            return  # it was cancelled when it was due already
        timer = self.timers.take(number)
        self._kernel.current.trace = timer.trace  # the kernel's timer has none after a restart
        error: Failure | None = None
        is_unhandled = False
        try:
            if self.state.mark_unless_killer("", number):
                self.handle_kept(timer.kept, name)
            else:
                error = self.shell.park("", timer.kept, name, None)
        except Failure as failure:
            self._store.crash_marker[-1] = 0
            is_unhandled = isinstance(failure, Unhandled)
            if isinstance(failure, NoRoom):
                error = failure
            elif must_park(timer, failure):
                error = self.shell.park("", timer.kept, name, failure)
        if number in self.timers.tokens and (isinstance(error, NoRoom) or is_unhandled):  # `take` has set it again
            self.timers.end(number)
        if isinstance(error, NoRoom):
            self.timers.put(number, timer, FULL_NS)  # the same message comes again soon
        else:
            self.must_write = True

    def timer_message(self, message: Message[object]) -> Opaque | None:
        """Return the message of the timer for which a `Due` comes; None for other messages and cancelled timers."""
        return self.timers.message_of(message) if hasattr(self, "timers") else None

    def replace_timer_message(self, message: Message[object], replacement: Message[Any]) -> None:
        """Give the timer for which a `Due` comes another message."""
        assert isinstance(message, Due), "`timer_message` has found its timer"
        self.timers.replace(message, replacement)

    def is_sync(self, wait: Wait) -> bool:
        """Return whether a wait is for the sync of a record."""
        return wait.notify == self.state.synced

    def post(self, message: Message[object]) -> None:
        """Handle the end of a step now."""
        cause = self._kernel.current
        mail = Mail(message, cause.id, cause.cause, cause.root, cause.hlc, self.name, None, 0, cause.trace)
        self._kernel.run_for(mail, self.handle, self._about.handlers[message.__class__], message)

    def step_runner(self) -> StepRunner:
        """Return the shell's runner of steps."""
        return self.shell.step_runner()

    def _add_parked(self, kept: Kept, because: str) -> None:
        self.shell.parked.add_in(0, kept, self.name, self.name, because)

    # --- transactions
    def handle(self, handler: Handler, message: Message[object], *, is_asked: bool = False) -> Outcome:
        """Run the handler of the current mail."""
        self._has_handled = True
        if handler.mode & WITH_ENVELOPE or message.__class__ is DurableAsk:
            return super().handle(handler, message, is_asked=is_asked)
        self.is_asked = is_asked
        return self._transact(handler.function, (message,), handler.message if is_asked else None)

    def _failed(self, error: BaseException, where: str) -> Failure:
        failure = super()._failed(error, where)
        if failure is not error:
            self._kernel.life.report_undone(self.name, error)
        return failure

    def ref(self) -> Ref[Any]:
        """Return the ref of the actor."""
        return self.cell.ref()

    # --- turns
    def hold(self, function: Callable[..., None], *values: object) -> None:
        """Call a function when all that has happened until the end of this turn is synced."""
        self.shell.hold(function, *values)

    def end_turn(self) -> None:
        """Call `on_turn_end` as a last transaction, and let the shell end the turn."""
        if self._has_handled and self.cell.kind.on_turn_end is not Actor.on_turn_end:
            self._transact(self.cell.kind.on_turn_end, (), None)
        if self._interruption:
            self._kernel.life.end(self.cell, f"a handler of {self.name} raised {self._interruption}")
            return
        self._has_handled = False
        if self.must_write:
            self.shell.must_write = True
            self.must_write = False
        self.shell.end_turn()

    @property
    def is_syncing(self) -> bool:
        """Whether answers or messages wait for the disk."""
        return bool(self.shell.commits.turns)

    # --- for `ps` and for recordings
    def about(self) -> DurableReport:
        """Return the number of parked messages, and the reasons why records or told messages wait."""
        troubles = [self._store.trouble] if self._store.trouble else []
        if self.cell.state != "ready":
            return {"set_aside": 0, "troubles": troubles}
        troubles += self.shell.delivery.troubles()[:3]
        return {"set_aside": len(self.shell.parked.numbers), "troubles": troubles, **limit_counts(self.cell.actor)}

    def logged(self, level: str, event: str) -> None:
        """Do nothing: the kernel's tap records this actor."""

    def shown_actor(self) -> Actor | None:
        """Return the object."""
        return self.cell.actor

    def active_keys(self) -> list[str]:
        """Return no key."""
        return []

    def entity(self, _key: str, /) -> Actor | None:
        """Return the object."""
        return self.cell.actor

    def shown_variables(self) -> Context:
        """Return the context variables that `on_start` has left."""
        return self.variables

    def status(self) -> str:
        """Return no line: the journal has nothing to show."""
        return ""

    def warnings(self) -> dict[str, str]:
        """Return the early warnings that the shell has."""
        return self.shell.continuity.warnings() | limit_warnings(self.cell) | hold_warnings(self.cell)

    def checkpoint(self) -> object:
        """Return the state of actor and shell, for a recording. No turn may be waiting for the disk."""
        shell = self.shell
        feed = feed_of(self)
        if len(self.entries.values) - (feed.last + 1 - feed.first) > CHECKPOINT_ENTRIES_MAX:
            raise ValueError("the state is too large for a checkpoint")
        given = {name: value for name, value in self._given.items() if name != "_cell"}
        acknowledged = shell.continuity.acknowledged
        content = _Checkpoint(
            values=self.entries.values,
            changes=self.entries.changes,
            durable_receivers=list(shell.delivery.receivers.durable),
            plain_receivers=shell.delivery.receivers.plain,
            timer_tokens=self.timers.tokens,
            exports=shell.operating.exports.pieces,
            noted=self.state.noted,
            published=shell.receiving.publications.before,
            acknowledged={counter.removeprefix(NUMBER + OUTGOING): number for counter, number in acknowledged.items()},
            feed_writer=shell.feed_writer,
        )
        return given, encode(content)

    def from_checkpoint(self, content: bytes) -> None:
        """Go on from the second part of a `checkpoint`."""
        saved = _Checkpoint(*decode_any(content)[: len(_Checkpoint.__struct_fields__)])  # a newer zactor may have more
        shell = self.shell
        shell.feed_writer = saved.feed_writer
        self._use(saved.values)
        self._attributes.reset({})
        self._attributes.note_defaults()
        recorded_shapes = saved.values.get(SHAPES)
        self._attributes.load(self.entries)
        self._mark_unseen_fields()
        if self.entries.values.get(SHAPES) != recorded_shapes:  # the recorded actor had no marks to remove
            self._seen_shapes = None
        self.entries.changes = saved.changes
        self.timers.tokens = saved.timer_tokens
        self.state.noted = tuple(saved.noted)
        self.state.resume_outboxes()
        shell.delivery.receivers.durable = {name: Ref(name) for name in saved.durable_receivers}
        shell.delivery.receivers.plain = saved.plain_receivers
        shell.operating.exports.pieces = saved.exports
        shell.receiving.publications.before = saved.published
        shell.continuity.acknowledged = {NUMBER + OUTGOING + name: last for name, last in saved.acknowledged.items()}
