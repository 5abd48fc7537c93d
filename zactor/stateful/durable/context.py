"""Transactions: each call of a durable object's code counts wholly or not at all.

A handler may fail after changing an attribute and telling a message. An attribute can be set back, but a sent message
cannot. So a transaction only collects messages, changes of timers and the use of the rng. `_finish` passes these on
when the handler has returned or refused, and `_undo` discards them after a failure. To restart the object from the disk
would be simpler, but would lose the earlier transactions that still wait for the commit.

Subclasses say where the changes go: `JournaledActor`, and `Entity` in `../entities`. Read `_transact`, then
`_finish`.
"""

from __future__ import annotations

import contextlib
import functools
import random
import traceback
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Protocol, Self, TypeAlias

from zactor.actor import WITH_ENVELOPE, Handler
from zactor.classes.callables import UNRUN, check_result, unrun_error
from zactor.classes.constructors import initialize
from zactor.errors import Failure, Overloaded, Refused, TooLarge, Unhandled, UserError
from zactor.kernel.actors.timing import call_timed
from zactor.kernel.addresses import NotYet, channel_of
from zactor.kernel.asking.asks import unsendable_answer
from zactor.kernel.cell import FAILURES, Cell, Mail, sender_name
from zactor.kernel.interface import RuntimeKernel
from zactor.kernel.runtime import class_of
from zactor.kernel.topics.publishing import check_topic
from zactor.kernel.tracing import enter, switch_trace
from zactor.kernel.versions import read_message
from zactor.message import Envelope, Message, Ref, detached, encode
from zactor.stateful.durable.attributes import WATCHED_SIZE, Attributes, LargeAttributes
from zactor.stateful.durable.durable_asks import DurableAsk, serve_ask
from zactor.stateful.durable.entries import ATTRIBUTES, CLASS, RNG, SHAPES, Entries, Kept, KeptAnswer, name_of
from zactor.stateful.durable.outbox import MESSAGES_MAX, SIZE_MAX, is_too_much
from zactor.stateful.durable.refusals import newer_state_text
from zactor.stateful.durable.step_jobs import step_options
from zactor.stateful.durable.step_runner import StepRunner
from zactor.stateful.durable.steps import STEPS, begin_step
from zactor.stateful.durable.stored_settings import stored_settings
from zactor.stateful.durable.strikes import CRASH_MARKER, MarkerFile
from zactor.stateful.durable.timers import Timers
from zactor.stateful.feeds.feed import Feed, has_current_items
from zactor.stateful.feeds.messages import FeedOwner, ReadFeed, stored_item
from zactor.stateful.feeds.writing import append_items, fit_feed
from zactor.telemetry.current import make_current
from zactor.topics import Topic
from zactor.values.storing.changes import with_unseen_fields
from zactor.values.texts.text import readable
from zactor.values.wire.codec import PLAIN
from zactor.values.wire.notes import own_size

if TYPE_CHECKING:
    from zactor.stateful.durable.shell import DurableShell

FAILURE_LENGTH_MAX = 10_000

Outcome: TypeAlias = tuple[Any, Any, Failure | None]
"""The result of a handler: the answer, the kept form of the answer, and the failure or None."""


class NoRoom(Overloaded):
    """An outbox is full, or too much is parked. The message being handled can come again."""


NoRoom.wire = Overloaded.wire  # processes without durable actors know only that one


class Outboxes(Protocol):
    """The place where told messages wait for an acknowledgement."""

    def is_full(self, target: str, count: int, size: int) -> bool:
        """Return whether too much waits for a receiver, with the messages and bytes of the running handler."""

    def add(self, address: str, kept: Kept, message: Message[object], /) -> None:
        """Take a message from a handler that has ended."""


class DurableContext:
    """The transactions of one object.

    `entries` are the object's state. `common` are the shell's entries, with the rng and the layouts of sent messages.
    """

    name: str
    entries: Entries
    common: Entries
    timers: Timers
    delivery: Outboxes
    shell: DurableShell
    feed: Feed | None = None  # once it was used: see `feeds.writing.feed_of`
    asker: DurableAsk | None = None  # while the ask of a workflow is handled
    is_asked = False
    is_kept = False  # the message was stored, so a failure parks it or leaves it parked
    may_refuse = False  # the current message can come again, so the outbox of a keyed node may refuse it
    _large_attributes: LargeAttributes | None = None
    _actor: Any
    _attributes: Attributes
    _store: MarkerFile

    def __init__(self, cell: Cell) -> None:
        self.cell = cell
        self._kernel: RuntimeKernel = cell.kernel
        self._about = class_of(cell.kind)
        self.variables = cell.variables  # the context variables that `on_start` has left; each handler gets a copy
        self.must_write = False
        self._in_transaction = False
        self._interruption = ""
        # These three belong to the running transaction.
        self._effects: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        self._amounts: dict[str, tuple[int, int]] = {}  # the count and size of told messages, by receiver
        self._stream: random.Random | None = None
        self._seen_shapes: bytes | None = None  # the entry `SHAPES` without marks, while the stored one has some

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        if self._in_transaction:  # a start is not complete, or Ctrl-C has interrupted a handler
            return
        assert not self._effects, "the effects of a transaction are passed on or discarded at its end"
        assert not self._amounts, "told messages count against a handler only while it runs"
        assert self._stream is None, "each transaction draws from a new stream"
        assert self.asker is None, "the ask of a workflow ends with its handler"

    def hold(self, function: Callable[..., None], *values: object) -> None:
        """Call a function when all that has happened until the end of this turn is committed."""
        raise NotImplementedError

    def post(self, message: Message[object]) -> None:
        """Give the object a message from itself that is not stored, between two transactions."""
        raise NotImplementedError

    def step_runner(self) -> StepRunner:
        """Return the runner of the object's steps."""
        raise NotImplementedError

    def open(self) -> Failure | None:
        """Make the object ready for a message. Return the failure if a start was needed and has failed."""
        return None

    def export(self) -> bytes:
        """Return an export of the state, for `zactor state save`."""
        raise NotImplementedError

    def restore(self, export: Entries) -> None:
        """Replace the state by an export, or else change nothing. Raises `Refused`."""
        raise NotImplementedError

    def _add_parked(self, kept: Kept, because: str) -> None:
        raise NotImplementedError

    # --- for the feed
    @property
    def is_open(self) -> bool:
        """Whether the object is there, so that the entries fit the present classes."""
        return self._actor is not None

    def save(self) -> None:
        """Have entries written that were changed between two transactions."""
        self.must_write = True

    def has_step(self, key: str) -> bool:
        """Return whether the step with an idempotency key may still give its result."""
        return key in getattr(self._actor, STEPS, ())

    def feed_owner(self, _read: ReadFeed, /) -> FeedOwner:
        """Describe the object for a reader of its feed. Raises a `Failure` if the reader's feed is gone."""
        return FeedOwner()

    # --- starts
    def _create(self, attributes: Attributes, source: Entries) -> None:
        attributes.reset(self._about.defaults)
        vars(self._actor).update(stored_settings(self._actor, source, self._about.version))
        self.timers.begin_declaring(source)
        self.variables = self.cell.variables.copy()
        if self._about.lent_tensors is None:
            self._start_object(self._actor)
        else:
            self._about.lent_tensors.call(self.cell, self._start_object, self._actor)
        attributes.note_defaults()
        self.must_write |= self.timers.declare(source)

    def _start_object(self, actor: Any) -> None:
        self.variables.run(initialize, actor, self.cell.given)
        check_result(self.variables.run(actor.on_start), "the on_start of a durable actor")

    def _upgrade_object(self, actor: Any, version: int) -> None:
        check_result(self.variables.copy().run(actor.upgrade, version), "upgrade")

    def _take_over(self, attributes: Attributes, source: Entries) -> bool:
        """Give the object a stored state. Return whether that was upgraded."""
        name, version = source.values[CLASS]
        own_name = self.cell.kind.__name__
        own_version = self._about.version
        if version > own_version:
            raise UserError(newer_state_text(version, own_name, own_version))
        if name != own_name and version == own_version:
            raise UserError(
                f"the state was stored by the class {name}, but the node now runs a different class; "
                f"to load the state anyway, declare {own_name} with version={version + 1}"
            )
        self._create(attributes, source)  # for new attributes, and for `every`: all else was done at the first start
        self._forget_transaction()
        if not has_current_items(source):
            fit_feed(self, source, version)
        if version == own_version or not hasattr(self._actor, "upgrade"):
            attributes.load(source)
        else:
            with attributes.upgrading(source):
                self.timers.source = source
                if self._about.lent_tensors is None:
                    self._upgrade_object(self._actor, version)
                else:
                    self._about.lent_tensors.call(self.cell, self._upgrade_object, self._actor, version)
        if version == own_version:
            return False
        source.put(CLASS, (own_name, own_version))
        self._upgraded(version)
        return True

    def _mark_unseen_fields(self) -> None:
        """Let the shapes say which fields have only the defaults of this start: see `with_unseen_fields`."""
        if not self._attributes.filled:
            return
        present = self.entries.shapes() or {}
        if (marked := with_unseen_fields(present, self._attributes.filled)) != present:
            self._seen_shapes = self.entries.values[SHAPES]
            self.entries.put(SHAPES, encode(marked))

    def note_seen(self) -> None:
        """Remove the marks of unseen fields before anybody reads the state. The results wait for that record."""
        if self._seen_shapes is not None:
            self.entries.put(SHAPES, self._seen_shapes)
            self._seen_shapes = None
            self.save()

    def _upgraded(self, before: int) -> None:
        self._kernel.log("info", self.cell, "state_upgraded", {"before": before, "version": self._about.version})

    # --- transactions
    def handle(self, handler: Handler, message: Message[object], *, is_asked: bool = False) -> Outcome:
        """Run the handler of the current mail."""
        if message.__class__ is DurableAsk:
            error = serve_ask(self, message, NoRoom)
            self._store.crash_marker[-1] = 0
            return None, None, error
        self.is_asked = is_asked
        values: tuple[object, ...] = (message,)
        if handler.mode & WITH_ENVELOPE:
            mail = self._kernel.current
            left_ns = max(0, mail.ask.deadline_ns - self._kernel.now_ns) if is_asked and mail.ask else None
            values += (Envelope(Ref(sender_name(mail) or ""), mail.id, mail.cause, mail.root, left_ns),)
        return self._transact(handler.function, values, handler.message if is_asked else None)

    def handle_kept(self, kept: Kept, sender: str, source: Entries | None = None) -> None:
        """Handle a stored message, whose layout is in `source` or `entries`. Raises a `Failure` if nothing happened."""
        opaque = (source or self.entries).opaque(kept)
        if opaque.name not in self.cell.wires:
            raise Unhandled(f"{self.cell.kind.__name__} has no handler for {name_of(kept)} any more")
        try:
            message = read_message(self.cell, opaque)
        except Exception as problem:
            raise Unhandled(f"{name_of(kept)} cannot be read any more: {problem}") from None
        cause = self._kernel.current
        mail = Mail(message, cause.id, cause.cause, cause.root, cause.hlc, sender, None, 0, cause.trace)
        self.is_kept = True
        _, _, error = self._kernel.run_for(mail, self.handle, self._about.handlers[message.__class__], message)
        self.is_kept = False
        if error is not None and not isinstance(error, Refused):
            raise error

    def _transact(
        self, function: Callable[..., object], values: tuple[object, ...], asked: type[Message[object]] | None
    ) -> Outcome:
        """Call the actor's code as one transaction. `asked` is the class of the message, if an answer is wanted.

        `Refused` is an answer, so the changes before a refusal count. Any other error undoes all changes.
        """
        if self._seen_shapes is not None:
            self.note_seen()
        value = None
        kept = None
        refusal = None
        variables = self.variables.copy()
        mail = self._kernel.current
        if values and (mail.trace is not None or self.cell.spans is not None):
            function = enter(self.cell, function, mail, variables, values[0])
        if self.cell.is_timed and values:
            function = functools.partial(call_timed, self.cell, function)
        if self._about.lent_tensors is not None:
            function = functools.partial(self._about.lent_tensors.call, self.cell, function)
        self._in_transaction = True
        try:
            try:
                value = variables.run(function, self._actor, *values)
                if value.__class__ in UNRUN:
                    raise unrun_error(value, "the code of a durable actor")
            except Refused as error:
                refusal = error.with_traceback(None) if error.__class__ is NotYet else error  # it would be a cycle
            if asked is not None and refusal is None:
                kept = self.common.answer(asked, value)
                if value.__class__ not in PLAIN:  # the next handler could change it while it waits for the disk
                    value = self.common.as_written(kept)
            self.must_write |= self._commit()
        except FAILURES as error:
            self._store.crash_marker[-1] = 0  # no handler runs any more: see `strikes.py`
            self._undo()
            failure = self._failed(error, "handler" if values else "on_turn_end")
            if isinstance(error, TooLarge) and value is not None and asked is not None and kept is None:
                failure = unsendable_answer(self.name, error)
            return None, None, failure
        except BaseException as error:
            self._interrupt(error)
            raise
        self._store.crash_marker[-1] = 0  # a death from now on is not the fault of this message
        self._finish()
        if refusal is not None and asked is None:
            fields = {"error": str(refusal), "to": sender_name(self._kernel.current)}
            self._kernel.log("info", self.cell, "refused", fields)
        return value, kept, refusal

    def _commit(self) -> bool:
        """Put the changes of the attributes into the entries, and return whether there are any."""
        has_changed = self._attributes.commit()
        if has_changed and (size := len(self._attributes.entries.values[ATTRIBUTES])) > WATCHED_SIZE:
            self._large_attributes = self._large_attributes or LargeAttributes(self.cell)
            self._large_attributes.changed(self.name, self._attributes, size)
        return has_changed

    def _interrupt(self, error: BaseException) -> None:
        """Hold the cell after Ctrl-C: further turns must neither keep half a transaction, nor wipe the crash marker."""
        self._interruption = repr(error)
        self._store.crash_marker = bytearray(CRASH_MARKER.size)
        self.cell.held = True

    def _finish(self) -> None:
        self._in_transaction = False
        if self._stream is not None:
            seed, count = self.common.values[RNG]
            self.common.put(RNG, (seed, count + 1))
            self._stream = None
            self.must_write = True
        if self.timers.changes:
            self.timers.commit()
            self.must_write = True
        if self._effects:
            for function, values in self._effects:
                function(*values)
            self._effects = []
            self._amounts = {}
            self.must_write = True

    def _undo(self) -> None:
        self._in_transaction = False
        self._forget_transaction()
        self._attributes.undo()

    def _forget_transaction(self) -> None:
        self._effects = []
        self._amounts = {}
        self.timers.changes = {}
        self._stream = None
        self.timers.forget_declared()

    def _failed(self, error: BaseException, where: str) -> Failure:
        kernel = self._kernel
        mail = self._kernel.current
        if isinstance(error, NoRoom) and (mail.ask is not None or sender_name(mail) == self.name):
            return error
        return kernel.life.report(self.cell, mail, error, where, self.name, self.is_asked)

    # --- the context of the actor
    def transaction(self) -> Self:
        """Return this context for a call by the actor. Raises RuntimeError outside of a transaction."""
        if not self._in_transaction:
            raise RuntimeError(OUTSIDE_OF_A_TRANSACTION)
        return self

    def effect(self, function: Callable[..., None], *values: object) -> None:
        """Call a function when this transaction has ended without an undo. The transaction then counts as a change."""
        self._effects.append((function, values))

    def go_on_in_trace(self, trace: bytes | None) -> None:
        """Give the rest of this transaction another trace context. The effects so far keep the former one."""
        kernel = self._kernel
        former = kernel.current.trace
        if trace != former:
            if self._effects:
                self._effects = [(switch_trace, (kernel, former)), *self._effects, (switch_trace, (kernel, trace))]
            switch_trace(kernel, trace)
        if trace is not None or former is not None:
            make_current(trace)

    def tell(self, target: Ref[Any], message: Message[object]) -> None:
        """Queue a message, which leaves when this turn is committed, and is dropped if the handler fails."""
        kept = self.common.message(message)
        channel = channel_of(target.name)
        count, size = self._amounts.get(channel, (0, 0))
        if not self.delivery.is_full(channel, count, size):
            _, body = kept
            self._amounts[channel] = count + 1, size + own_size(body)
            # `EntityTap.finishing` knows this effect by its function, and unpacks the values by position.
            self._effects.append((self.delivery.add, (target.name, kept, detached(message))))
        elif target.drop:
            self._effects.append((lose, (self.cell, "full", target.name, message)))
        elif is_too_much(count, size):  # no `NoRoom`: it would be the same if the message came again
            most = f"{MESSAGES_MAX:,} messages or {SIZE_MAX >> 20} MiB"
            raise Overloaded(f"one handler of {self.name} tells {target.name} more than {most}; tell it in parts")
        else:
            raise NoRoom(f"the outbox of {self.name} for {target.name} is full")

    def publish(self, topic: Topic[Any], message: Message[object]) -> None:
        """Queue a message for a topic. Check the message now, while an error can still undo the handler."""
        if topic.__class__ is not Topic:
            raise TypeError(f"{self.cell.kind.__name__} has no topic {topic!r} for {type(message).__name__}")
        check_topic(self.cell.kind, topic.name, message.__class__)
        self.common.message(message)
        self._effects.append((self.hold, (self._publish, topic.name, detached(message))))

    def emit(self, item: object) -> None:
        """Queue an item for the feed. Encode the item now, while an error can still undo the handler."""
        self._effects.append((append_items, (self, (stored_item(item),))))

    def call_outside(
        self, function: object, values: tuple[object, ...], named: dict[str, object], then: object, *options: object
    ) -> str:
        """Store a step, whose function is called after the commit. Return the step's idempotency key."""
        return begin_step(self._actor, function, values, named, then, step_options(*options))

    def park(self, message: Message[object], because: str) -> None:
        """Park a message for the object itself, when the handler has ended."""
        self._effects.append((self._add_parked, (self.common.message(message), because)))

    def rng(self) -> random.Random:
        """Return the random stream of this transaction. The seed is in the state, so an undone draw comes again."""
        if self._stream is None:
            seed, count = self.common.values[RNG]
            self._stream = random.Random(f"{seed}/{count}")  # noqa: S311
        return self._stream

    def _publish(self, topic: str, message: Message[object]) -> None:
        """`DurableShell.close` and `EntityTap.finishing` recognise a held publication by this method."""
        try:
            self._kernel.publishing.publish(self.cell, Topic(topic), message)
        except TypeError as error:  # its key or its class does not fit a topic; other effects still have to follow
            self._kernel.life.report(self.cell, self._kernel.current, error, "publish")


OUTSIDE_OF_A_TRANSACTION = "a durable actor sends, emits, sets timers and draws only in its handlers and in on_start"


def lose(cell: Cell, reason: str, target: str, message: Message[object]) -> None:
    """Make a dead letter of a message that a handler has told or published, and that never leaves."""
    cell.kernel.ledger.lose(cell, reason, target, message)


def kept_failure(error: Failure) -> tuple[str, str, str]:
    """Return a failure as an answer that is kept."""
    return error.wire, readable(str(error))[:FAILURE_LENGTH_MAX], readable(error.detail)[-FAILURE_LENGTH_MAX:]


def kept_outcome(entries: Entries, kept: KeptAnswer) -> tuple[Any, Failure | None]:
    """Return the value and the failure of an answer that was kept."""
    return (entries.opaque(kept), None) if len(kept) == 2 else (None, Failure.from_wire(*kept))  # see `kept_failure`


def refusal_of_an_export(error: BaseException) -> Refused:
    """Return why an export cannot be restored, with the last line of the actor's code that led to the error."""
    if isinstance(error, UserError):
        return Refused(str(error))
    own = __file__.rsplit("/", 3)[0] + "/", contextlib.__file__  # `upgrading` is a context manager
    frames = [each for each in traceback.extract_tb(error.__traceback__) if not each.filename.startswith(own)]
    place = ""
    if frames:
        _, _, file = frames[-1].filename.rpartition("/")
        place = f"{file}:{frames[-1].lineno}: "
    return Refused(f"{place}{type(error).__name__}: {error}")
