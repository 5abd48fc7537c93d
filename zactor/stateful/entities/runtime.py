"""The runtime of one process of a keyed node, or of a node with copies: runs the shards that this process leads.

A node may have millions of entities. A cell for each entity would be simple, but takes 14 KB and 230 µs. So the kernel
sees one cell of the user's class, whose object has only the settings and links. The runtime finds the entity for each
message, and keeps the recently used entities in memory. An entity with an uncommitted change is never dropped: the next
message would load the older rows.

Messages come from routers (`routing/router.py`), with the key in the chain of the ask. Read `receive`, then
`end_turn`.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable
from contextvars import Context
from typing import Any, NoReturn

from zactor.actor import SYNC, Actor, Handler, LinkChanged
from zactor.context import Later
from zactor.errors import Unhandled, UserError
from zactor.kernel.addresses import (
    ASKED,
    NODE_LENGTH_MAX,
    SENT,
    Leaders,
    NotServed,
    Sharding,
    WhoLeads,
    parse_address,
    shard_of,
    slot_of,
)
from zactor.kernel.asking.numbered import routed_numbering
from zactor.kernel.cell import Cell, Mail, Published, Wait, sender_name
from zactor.kernel.formats.layouts import MARK
from zactor.kernel.formats.reports import DurableReport, EntityCounts
from zactor.kernel.queries import inspection
from zactor.kernel.runtime import class_of
from zactor.message import Message, Ref, decoder
from zactor.stateful.durable.attributes import LargeAttributes
from zactor.stateful.durable.context import OUTSIDE_OF_A_TRANSACTION, kept_failure
from zactor.stateful.durable.continuity import ACKNOWLEDGED
from zactor.stateful.durable.draining import GetStepsState, steps_of
from zactor.stateful.durable.entries import CLASS, Entries
from zactor.stateful.durable.receiving import NOT_HANDLED
from zactor.stateful.durable.shell import HELD
from zactor.stateful.durable.state_store import DurableRequest
from zactor.stateful.durable.steps import may_have_steps
from zactor.stateful.durable.store import SNAPSHOT_BYTES
from zactor.stateful.durable.strikes import Suspect
from zactor.stateful.entities.entity import Entity
from zactor.stateful.entities.messages import ListPublished, OfferPublished, ShareStrikes
from zactor.stateful.entities.operating import SERVED
from zactor.stateful.entities.outboxes import EntityOutboxes, RuntimeOutboxes
from zactor.stateful.entities.recorded import EntityRecorder, EntityTap
from zactor.stateful.entities.routing.bundles import AnswerBundles
from zactor.stateful.entities.shard import Shard
from zactor.stateful.entities.store import PLACEMENT, CommittedRows, ShardStore
from zactor.stateful.entities.strikes import Strikes
from zactor.stateful.entities.subscriber import CopiedSubscriber
from zactor.stateful.feeds.feed import has_current_items
from zactor.stateful.holds.of_actors import hold_warnings
from zactor.stateful.limits.process import limit_counts, limit_warnings
from zactor.storage.statefolder import PLACEMENT_NAME
from zactor.topology.plugins import registry
from zactor.values.storing.changes import are_current

JOURNAL_BYTES = 2 << 20
"""The default size at which a shard's journal is merged. In memory, a journal takes four times as many bytes."""

ACTIVE_SIZE_MAX = 256 << 20
"""The most bytes in the rows of a process's active entities. A bound on the count alone would miss large entities."""

READY_NS = 3_000_000_000
LOOK_NS = 5_000_000
"""The only process of a node waits up to `READY_NS` for the shards, and checks every `LOOK_NS`."""

TURN_MESSAGES = 256
TURN_NS = 10_000_000
"""The bounds of a turn. Each turn costs a record in each changed shard, so a whole bundle should fit into one turn."""

PASS_ON_NS = 60_000_000_000

_CHAIN_LENGTH = 4
"""The links of a router's attempt without an idempotency key: see `addresses.ROUTED`."""


def placement_kind() -> type[Actor]:
    """Return the class of the actor that keeps the copies of a process."""
    return registry.find(PLACEMENT, None)


def prepare(cell: Cell) -> None:
    """Give a new cell the handlers for the messages of routers, tools and launchers. Raises `UserError`."""
    node, _, _ = cell.name.partition("/")
    if class_of(cell.kind).is_keyed and len(node) > NODE_LENGTH_MAX:
        raise UserError(
            f"the name of a keyed node may have at most {NODE_LENGTH_MAX} characters; {node} has {len(node)}"
        )
    cell.sharding = cell.sharding or Sharding()
    passed = [each.message for each in placement_kind()._handlers.values() if each.message.wire.startswith("zactor.")]
    own: dict[Any, Callable[..., object]] = {WhoLeads: _who_leads, ShareStrikes: _share_strikes}
    own[ListPublished] = _list_published
    own[OfferPublished] = _take_offer
    own[GetStepsState] = lambda actor, _message: steps_of(actor._cell).state()
    own |= dict.fromkeys(SERVED, _serve) | {kind: _pass_on for kind in passed if kind.__module__ != Actor.__module__}
    cell.handlers = cell.handlers | {
        kind: Handler(each, SYNC, kind, decoder(kind), False) for kind, each in own.items()
    }
    # A class in a file has a second name for each message. Versions of a message, with a mark, are found again.
    names = {wire: handler.message for wire, handler in cell.wires.items() if MARK not in wire}
    names |= {handler.message.wire: handler.message for handler in cell.handlers.values()}
    cell.wires = {wire: cell.handlers[message] for wire, message in names.items()}
    cell.turn_ns = TURN_NS
    if cell.turn_messages == Actor.turn_messages:
        cell.turn_messages = TURN_MESSAGES


def runtime_in(cell: Cell) -> EntityRuntime:
    """Return the runtime of a process of a node with keys or copies."""
    runtime = cell.durable
    assert isinstance(runtime, EntityRuntime), "the cell has a sharding, and runs"
    return runtime


def _who_leads(actor: Actor, _message: WhoLeads) -> Leaders:
    runtime = runtime_in(actor._cell)
    terms = {number: shard.store.term for number, shard in runtime.shards.items()}
    return Leaders(runtime.sharding.shards, runtime.is_keyed, terms, runtime.troubles | runtime.refusals)


def _list_published(actor: Actor, message: ListPublished) -> tuple[tuple[str, int], ...]:
    subscriber = runtime_in(actor._cell).subscriber
    return () if subscriber is None else subscriber.listed(message.taken)


def _take_offer(actor: Actor, message: OfferPublished) -> None:
    if (subscriber := runtime_in(actor._cell).subscriber) is not None:
        subscriber.take_offer(message)


def _share_strikes(actor: Actor, message: ShareStrikes) -> tuple[Suspect, ...]:
    return runtime_in(actor._cell).strikes.share(sender_name(actor._cell.kernel.current) or "", message)


def _serve(actor: Actor, message: Message[object]) -> Later[Any]:
    return runtime_in(actor._cell).receive(None, message)


def _pass_on(actor: Actor, message: Message[object]) -> Later[Any]:
    cell = actor._cell
    ask = actor._cell.kernel.current.ask
    asked = cell.kernel.ask(cell, Ref(f"{cell.name}/{PLACEMENT_NAME}"), message, PASS_ON_NS)
    asked.notify = lambda done: cell.kernel.answer(cell, ask, done.value, done.error)
    return HELD


class EntityRuntime:
    """The shards and the active entities of one process. Each start of the node makes a new runtime.

    `active` has the entities in memory, the least recently used first, and `size` is the sum of their bytes. `current`
    is the entity that handles a message.
    """

    def __init__(self, cell: Cell, actor: Actor) -> None:
        assert cell.sharding is not None, "it was prepared"
        self.cell = cell
        self._kernel = cell.kernel
        about = class_of(cell.kind)
        self.name = cell.name
        self.node, _, _ = cell.name.partition("/")
        self.sharding = cell.sharding
        self.version = about.version
        self.is_keyed = about.is_keyed
        self.snapshot_bytes = JOURNAL_BYTES if about.snapshot_bytes == SNAPSHOT_BYTES else about.snapshot_bytes
        self.given = about.changeable | vars(actor)
        self.has_turn_end = cell.kind.on_turn_end is not Actor.on_turn_end
        self.started_ns = cell.kernel.now_ns
        self.has_runs = hasattr(cell.kind, "_declare_handlers")  # its class is a workflow
        self.entity_size_max: int | None = getattr(cell.kind, "_entity_size_max", None)  # a run has its own limits
        self.large_attributes = LargeAttributes(cell)
        self.troubles: dict[int, str] = {}
        self.refusals: dict[int, str] = {}  # why a shard cannot run here
        self.shards: dict[int, Shard] = {}
        self.active: OrderedDict[str, Entity] = OrderedDict()
        self.size = 0
        self.current: Entity | None = None
        self.interruption = ""  # the error, such as Ctrl-C, that has left half a transaction
        self.strikes = Strikes(self)
        self.outboxes: RuntimeOutboxes = EntityOutboxes(self)
        self.answers = AnswerBundles(cell)
        self.tap: EntityTap = EntityRecorder(self)
        before = cell.durable.subscriber if isinstance(cell.durable, EntityRuntime) else None  # the node restarts
        self.subscriber: CopiedSubscriber | None = None if self.is_keyed else CopiedSubscriber(self, before)
        self.next_walk_ns = 0  # when a `HeadWalk` of any shard may read its next page
        self.fed = 0  # the id of the last message that came from no mailbox
        self.due: dict[Shard, None] = {}  # the shards for the next `end_turn`, in a fixed order
        self._is_woken = False
        self._noted: set[str] = set()
        self._is_current: dict[str, bool] = {}  # by the name of shared entries
        self._instances = self._listed_instances()
        self._listeners: list[Callable[[], None]] = []

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        if not self.is_serving:
            return
        assert self.current is None, "an entity is current only while it handles a message"
        assert not self.strikes.crash_marker[-1], "the crash marker blames no message between two handlers"
        assert self._is_woken or not self.due, "a shard that has work gets a turn"
        assert self.size == sum(each.size for each in self.active.values()), "the size is that of the active entities"
        counts = Counter(each.shard for each in self.active.values())
        for number, shard in self.shards.items():
            assert shard.is_running, "a shard is discarded at the end of its term"
            assert number not in self.refusals, "a refused shard does not run"
            assert shard.active == counts.pop(shard, 0), "each shard knows the number of its active entities"
        assert not counts, "no entity stays in memory after the term of its shard"

    @property
    def is_serving(self) -> bool:
        """Whether the node has started with this runtime, and has neither failed nor begun to stop."""
        cell = self.cell
        return cell.durable is self and cell.state == "ready" and not cell.is_closed and not self.interruption

    # --- start and stop
    async def start(self) -> None:
        """Start the copies. The only process of a node also waits until all shards are served."""
        kernel = self._kernel
        cell = self.cell
        kernel.routing.on_change[self.name] = self._on_book
        if self.sharding.copies > 1 and may_have_steps(cell.kind):
            steps_of(cell).others = lambda: [name for name in self._instances if name != self.name]
        await self.strikes.start()
        self._on_book()
        was_recorded = cell.recorded
        cell.recorded = False  # a child is recorded like its parent
        try:
            kernel.life.spawn_child(cell, placement_kind(), PLACEMENT_NAME, {})
        finally:
            cell.recorded = was_recorded
        until_ns = kernel.now_ns + READY_NS
        while self._instances == [self.name] and kernel.now_ns < until_ns:
            if len(self.shards) == self.sharding.shards or self.troubles or self.refusals:
                break
            await kernel.waits.sleep(cell, LOOK_NS)
        self._is_woken = False
        self.wake_all()

    def stop(self, because: str) -> None:
        """End all shards, and count the published messages that end with this process."""
        if self.subscriber is not None:
            self.subscriber.stop()
        self._kernel.routing.on_change.pop(self.name, None)
        for shard in list(self.shards.values()):
            self.end(shard.store, because)

    def relink(self, role: str, value: object) -> None:
        """Give all entities the new targets of a link that follows the topology."""
        self.given[role] = value
        self.tap = EntityRecorder(self)  # a new one writes the links again
        for entity in self.active.values():
            entity.relink(role, value)

    # --- for the placement and its copies: see `ShardRuntime`
    def instances(self) -> list[str]:
        """Return the instances of the node."""
        return self._instances

    def on_instances(self, function: Callable[[], None]) -> None:
        """Have a function called whenever `instances` has changed."""
        self._listeners.append(function)

    def _listed_instances(self) -> list[str]:
        return self._kernel.routing.instances(self.node) or [self.name]

    def _on_book(self) -> None:
        before = self._instances
        self._instances = self._listed_instances()
        if before != self._instances:
            for function in self._listeners:
                function()

    def on_copy(self, committed: CommittedRows) -> None:
        """Take the rows of a copy that has started in this process."""
        if self.subscriber is not None:
            self.subscriber.use(committed)

    def begin(self, store: ShardStore) -> None:
        """Run a shard."""
        if store.shard in self.shards:
            self.end(self.shards[store.shard].store, "another term has begun")
        self.refusals.pop(store.shard, None)
        shard = Shard(self, store)
        self.shards[store.shard] = shard
        self.wake(shard)

    def end(self, store: ShardStore, because: str) -> None:
        """Discard a shard."""
        shard = self.shards.get(store.shard)
        if shard is not None and shard.store is store:
            del self.shards[store.shard]
            shard.end(because)
            for entity in [each for each in self.active.values() if each.shard is shard]:
                self.passivate(entity)
            if not self.is_keyed:  # the next leader may publish newer ones, and late subscribers would get both
                self._kernel.publishing.forget_kept(self.name)

    def refuse(self, shard: Shard, because: str) -> None:
        """Give up a shard that cannot run here."""
        self.end(shard.store, because)
        self.refusals[shard.store.shard] = because
        self.note("shard_refused", shard=shard.store.shard, because=because)
        shard.store.hand_over(because)

    def may_hand_over(self, number: int) -> bool:
        """Let the running steps of a shard end, and return whether all have. Ask again until the shard has gone."""
        runner = self.shards[number].shell.steps if number in self.shards else None
        if runner is None:
            return True
        steps = steps_of(self.cell)
        now_ns = self._kernel.world.now_ns()
        steps.drain_for_handover(runner, now_ns)
        return steps.has_drained(runner, now_ns)

    def counts(self) -> dict[int, tuple[int, int]]:
        """Return the active and the stored entities of each shard that runs here."""
        return {number: (shard.active, shard.stored.total) for number, shard in self.shards.items()}

    # --- messages
    def receive(self, handler: Handler | None, message: Message[object]) -> Later[Any]:
        """Give a message to the shard of the addressed key. The shard answers after the commit, so return `HELD`."""
        mail = self._kernel.current
        if handler is not None and self._took_usual_call(handler, mail):
            return HELD
        if mail.ask is None and handler is not None and self._took_notice(mail, handler):
            return HELD
        numbering = None if mail.ask is None else routed_numbering(mail.ask)
        try:
            if numbering is None:
                raise UserError(self._without_key())
            _, key, slot = parse_address(f"{self.node}{numbering.place}")
            if key and not self.is_keyed:
                raise UserError(
                    f"{self.node} has no keys: write {self.node} without a key, or declare its class with keyed=True"
                )
            if handler is not None and not key and (self.is_keyed or slot):
                raise UserError(self._without_key())
        except UserError as problem:
            self._kernel.ledger.refuse("unhandled", mail, self.name, Unhandled(str(problem)))
            return HELD
        shard = self.shards.get(shard_of(slot, self.sharding.shards))
        if shard is None:
            error = NotServed(f"{self.name} does not serve this shard of {self.node}")
            self._kernel.answer(self.cell, mail.ask, None, error)
        else:
            self.give(shard, DurableRequest(mail, message, handler, numbering, key, slot))
        return HELD

    def _took_usual_call(self, handler: Handler, mail: Mail) -> bool:
        """Run a usual call, hold the answer, and return True. For any other call, do nothing and return False.

        A busy shard mostly gets the usual call: the next call of a session, to an entity in memory. The whole way, from
        `receive` by `Shard.take` to `Receiving.transact`, would take 22 % more Python calls. So this shortcut repeats
        `Receiving._in_session` and `Receiving.transact` for that one case.

        At any doubt the shortcut changes nothing and returns False, so a new rule needs only one more such return.
        `tests/stateful/entities/test_shortcuts.py` fails if the two ways differ in an answer, a row, a dead letter or
        the recording.
        """
        ask = mail.ask
        if ask is None or ask.chain is None or len(ask.chain) != _CHAIN_LENGTH:
            return False
        (session, number), (sort, lowest), (place, previous), _ = ask.chain
        is_asked = sort == ASKED
        entity = self.active.get(place[1:])
        if entity is None or entity.place != place or not (is_asked or sort == SENT) or not number:
            return False
        shard = entity.shard
        shell = shard.shell
        sessions = shell.receiving.inbox.ordered
        if not shard.takes_at_once() or sessions.judge(session, number, previous) != "new":
            return False
        if not entity.is_ready() or not self.strikes.mark_unless_suspect(session, number):
            return False

        self.due[shard] = None
        self.active.move_to_end(entity.key)
        self.current = entity
        entity.may_refuse = is_asked
        try:
            value, kept, error = entity.handle(handler, mail.message, is_asked=is_asked)
            if not is_asked:
                value = ACKNOWLEDGED
                kept = None
                error = error if isinstance(error, NOT_HANDLED) else None
            elif error is not None:
                kept = kept_failure(error)
            sessions.take(session, number, lowest, kept)
            shell.commits.held.append((mail, shell.answer, (ask, value, error)))  # `Shard.hold`, without the call
        finally:
            shard.leave()
        return True

    def _took_notice(self, mail: Mail, handler: Handler) -> bool:
        """Take a publication or a `LinkChanged`, which come without a router. Return False for any other message."""
        if mail.__class__ is Published and self.subscriber is not None:
            self.subscriber.receive(mail, handler)
            return True
        if mail.message.__class__ is LinkChanged:  # all objects have the new link; only one without keys is told
            if not self.is_keyed and 0 in self.shards:
                self.shards[0].post("", mail.message)
            return True
        return False

    def give(self, shard: Shard, request: DurableRequest) -> None:
        """Give a shard a message within a turn of this process."""
        self.due[shard] = None
        shard.take(request)

    def _without_key(self) -> str:
        if self.is_keyed:
            return f"{self.node} is keyed: write {self.node}:KEY"
        return f"{self.name} is a copy: write {self.node}"

    def is_current(self, shared: str, entries: Entries) -> bool:
        """Return whether the entities with these shared entries have the class, version and shapes of the code."""
        if shared not in self._is_current:
            shapes = entries.shapes()
            is_own = tuple(entries.values[CLASS]) == (self.cell.kind.__name__, self.version)
            has_current_shapes = is_own and shapes is not None and are_current(shapes)
            self._is_current[shared] = has_current_shapes and has_current_items(entries)
        return self._is_current[shared]

    def shard_of(self, key: str) -> int:
        """Return the shard of a key."""
        return shard_of(slot_of(key), self.sharding.shards)

    def feed(self, entity: Entity, message: Message[object], root: int, cause: int = 0) -> Mail:
        """Make and count the mail for a timer's message or a posted message, which come from no mailbox."""
        kernel = self._kernel
        number = kernel.ledger.count_fed(self.cell)
        self.fed = number
        return Mail(message, number, cause or root, root or number, kernel.hlc, entity.name)

    def timer_message(self, _message: Message[object], /) -> None:
        """Return None: the timers of entities are rows, so no kernel timer of this cell has a user's message."""

    def replace_timer_message(self, _message: Message[object], _replacement: Message[Any], /) -> NoReturn:
        """Fail, since `timer_message` finds no timer here."""
        raise AssertionError("replace_timer_message is not supported for the timers of entities")

    def is_sync(self, _wait: Wait, /) -> bool:
        """Return False: the stores of the shards sync, and this runtime has no journal."""
        return False

    def sender(self, name: str) -> Cell:
        """Return a cell that stands for an entity as the sender of a message. The cell receives nothing."""
        cell = Cell(self._kernel, name, Actor, {})
        cell.recorded = False
        cell.state = "stopped"
        cell.reference = Ref(name)
        return cell

    def note(self, event: str, **fields: object) -> None:
        """Count an event, such as a repeated message. Log only the first occurrence, since there may be millions."""
        self.cell.measured().count(event, 1)
        if event not in self._noted:
            self._noted.add(event)
            self._kernel.log("info", self.cell, event, fields or {"sender": sender_name(self._kernel.current)})

    # --- the context of the entity that handles a message
    def transaction(self) -> Entity:
        """Return the entity whose handler runs. Raises RuntimeError outside of a transaction."""
        if self.current is None:
            raise RuntimeError(OUTSIDE_OF_A_TRANSACTION)
        return self.current.transaction()

    def active_keys(self) -> list[str]:
        """Return the keys of the active entities."""
        return list(self.active) if self.is_keyed else []

    def entity(self, key: str) -> Actor | None:
        """Return the object of an entity that is active."""
        return self.active[key].actor if key in self.active else None

    def ref(self) -> Ref[Any]:
        """Return the address of the current entity, or else of the node.

        Unlike an instance, both survive a failover.
        """
        return Ref(self.node if self.current is None else self.current.name)

    @property
    def key(self) -> str:
        """The key for log events, or ""."""
        return "" if self.current is None else self.current.key

    def logged(self, level: str, event: str) -> None:
        """Give the recording of the current entity a log event."""
        self.tap.add("log", level, event[:200].encode(errors="replace").decode())

    # --- turns
    def wake(self, shard: Shard) -> None:
        """Give a shard a turn soon, from any turn."""
        self.due[shard] = None
        if not self._is_woken and self.cell.durable is self:
            self._is_woken = True
            wait = self._kernel.waits.wait(self.cell)
            wait.notify = self._woken
            self._kernel.settle(wait, None, None)

    def wake_all(self) -> None:
        """Give all shards a turn soon."""
        for shard in self.shards.values():
            self.wake(shard)

    def _woken(self, _wait: Wait) -> None:
        self._is_woken = False  # the wait only causes a turn; `end_turn` does the work

    def end_turn(self) -> None:
        """End the turns of the shards that have something to do, and passivate entities."""
        due = self.due
        self.due = {}
        for shard in due:
            if shard.is_running and not self.interruption:
                shard.end_turn()
        if self.interruption:
            self._kernel.life.end(self.cell, f"a handler of {self.name} raised {self.interruption}")
        active = self.active
        # Each entity is looked at only once: one with an uncommitted change stays, and goes to the back.
        looks = len(active) if self.size > ACTIVE_SIZE_MAX else len(active) - self.sharding.active
        for _ in range(looks):
            if len(active) <= self.sharding.active and self.size <= ACTIVE_SIZE_MAX:
                break
            entity = next(iter(active.values()))
            # The object of an actor without keys has the key "", and always stays.
            if entity.record <= entity.shard.commits.committed and entity.key:
                self.passivate(entity)
            else:
                active.move_to_end(entity.key)

    def admit(self, entity: Entity) -> None:
        """Keep a new entity in memory. Only this method and `passivate` add to `active` and remove from it."""
        self.active[entity.key] = entity
        self.size += entity.size
        entity.shard.active += 1

    def passivate(self, entity: Entity) -> None:
        """Drop an entity from memory. No handler runs, and nothing is written."""
        del self.active[entity.key]
        self.size -= entity.size
        entity.shard.active -= 1
        entity.close()

    def release(self, entity: Entity) -> None:
        """Passivate an entity that expects no message soon, unless a newer change still waits for the commit."""
        if self.active.get(entity.key) is entity and entity.record <= entity.shard.commits.committed:
            self.passivate(entity)

    @property
    def is_syncing(self) -> bool:
        """Whether answers or messages wait for a commit. Only a stop asks."""
        if self.subscriber is not None and self.subscriber.delays_stop():
            return True
        return any(shard.is_syncing for shard in self.shards.values())

    # --- for `ps` and for recordings
    def _loaded(self) -> list[Shard]:
        return [shard for shard in self.shards.values() if shard.is_loaded]

    def _of_placement(self, read: Callable[[Cell], object], default: object) -> Any:
        cell = (self.cell.children or {}).get(PLACEMENT_NAME)
        return default if cell is None else read(cell)

    def shown_actor(self) -> Actor | None:
        """Return the object of an actor without keys, if this process leads."""
        return None if self.is_keyed else self.entity("")

    def shown_variables(self) -> Context:
        """Return the context variables that the `on_start` of `shown_actor` has left."""
        return self.active[""].variables

    def status(self) -> str:
        """Return the line for `zactor top`."""
        stored = sum(shard.stored.total for shard in self.shards.values())
        line = f"leads {len(self.shards)} of {self.sharding.shards} shards; {len(self.active)} active, {stored} stored"
        return f"{line}\n{self._of_placement(inspection.status, '')}".strip()

    def warnings(self) -> dict[str, str]:
        """Return the early warnings of the copies and shards in this process."""
        found: dict[str, str] = self._of_placement(inspection.early_warnings, {})
        for number, because in self.refusals.items():
            found["shard_refused"] = f"shard {number} cannot run here: {because}"
        for shard in self._loaded():
            found |= shard.shell.continuity.warnings()
            if shard.start_pause_ns and self.entity("") is None:
                found["cannot_start"] = self.cell.last_error or ""
        return found | limit_warnings(self.cell) | hold_warnings(self.cell)

    def about(self) -> DurableReport:
        """Return the counts and troubles of the shards, for `zactor ps`."""
        shards = self._loaded()
        troubles = [each.store.trouble for each in shards if each.store.trouble][:1]
        troubles += [trouble for shard in shards for trouble in shard.shell.delivery.troubles()][:3]
        counts: EntityCounts = {
            "shards": len(self.shards),
            "active": len(self.active),
            "stored": sum(each.stored.total for each in shards),
        }
        if self.has_runs:
            counts["waiting"] = sum(each.waiting.total for each in shards)
        parked = sum(len(each.shell.parked.numbers) for each in shards)
        about: DurableReport = {"set_aside": parked, "troubles": troubles, "entities": counts}
        about |= limit_counts(self.shown_actor())
        if schedules := [each for shard in shards if shard.schedules for each in shard.schedules.about()]:
            about["schedules"] = schedules
        return about

    def checkpoint(self) -> NoReturn:
        """Raise ValueError: each entity is replayed by itself."""
        raise ValueError(f"cannot take a checkpoint of {self.node}: each of its entities is recorded separately")
