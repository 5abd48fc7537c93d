"""A shard in one term: it activates entities, gives their changes to the store, and holds all that may show them.

It runs ahead of the commit. Invariant: nothing leaves before all records up to its own are committed; and after a turn
without a record, before a majority has confirmed the term. An entity stays in memory until its last record is
committed, so rows on the disk are new enough for all others. Read `take`, `entity`, then `end_turn`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.durability.context import NoRoom
from zactor.durability.continuity import Continuity
from zactor.durability.entries import CLASS, LAYOUT, RNG, Entries, Kept, name_of
from zactor.durability.parked import PARKED_MAX, ParkedMessages
from zactor.durability.shell import RECORDS_MAX, UNWRITTEN_MAX, Effect
from zactor.entities import rows
from zactor.entities.askers import WaitingAskers
from zactor.entities.entity import Entity
from zactor.entities.messages import Activate
from zactor.entities.outboxes import ShardOutboxes
from zactor.entities.receiving import Receiving, ShardRequest
from zactor.entities.store import NotCached, RowChanges, ShardStore
from zactor.entities.timers import ShardTimers
from zactor.errors import ActorFailed, Corrupt, Failure
from zactor.kernel.addresses import SLOTS, NotServed, OutOfOrder, slot_of
from zactor.kernel.cell import NOTHING, Mail
from zactor.message import Message, encode
from zactor.values.codec import decode_any

if TYPE_CHECKING:
    from zactor.entities.host import EntityHost

WAITING_MAX = 50_000
"""Messages that wait for the disk or for the commit. Routers keep further ones."""

TURN_MAX = 256
"""Waiting messages whose rows are read together, and that are handled in one turn."""

RECORD_SIZE = 4 << 20
"""Bytes of changes after which a turn takes no further message."""

WRITE_NS = 100_000_000
"""The time after which acknowledged messages leave the disk, if no record has come."""

ALL = 1 << 40


class _Turn(msgspec.Struct):
    """The effects of a turn, which wait for its record `number`, or for a confirmation of the term."""

    effects: list[Effect]
    number: int
    changes: RowChanges
    is_done: bool = False


class ShardParked(ParkedMessages):
    """The parked messages of a shard. The number of each has its slot, so that its id is the address of its shard."""

    def add_in(self, slot: int, kept: Kept, sender: str, target: str, because: str) -> str:
        """Park a message, and return its id."""
        count = self._entries.values.get(f"{rows.PARKED_COUNT}{slot:02}", int(not slot))
        self._entries.put(f"{rows.PARKED_COUNT}{slot:02}", count + 1)
        return self.add(kept, sender, target, because, count * SLOTS + slot)

    def id_of(self, number: int) -> str:
        """Return the id of a message."""
        return f"{self._cell.name.partition('/')[0]}#{number}"


class Shard:
    """One shard. `entries` are its own rows; `next_record` is the number of the record that has this turn."""

    def __init__(self, host: EntityHost, store: ShardStore) -> None:
        self.host, self.store, self.cell, self._kernel = host, store, host.cell, host.cell.kernel
        self.entries = Entries({})
        self.timers, self.outboxes = ShardTimers(self), ShardOutboxes(self)
        self.askers = WaitingAskers(self)
        self.steps: Any = None  # the calls of the outside world that are in flight; it is closed with the term
        self.is_running, self.is_loaded, self.must_write = True, False, False
        self.next_record, self.committed = 1, 0
        self.active = self.stored = self.waiting = 0
        self._changes: RowChanges = {}
        self._size = 0  # of these
        self._held: list[Effect] = []
        self._turns: deque[_Turn] = deque()
        self._waiting: deque[ShardRequest] = deque()
        self._stepped: dict[Entity, None] = {}
        self._shared: dict[str, dict[str, Any]] = {}
        self._cursor = rows.OWN
        self._fetches = 0
        self._fetched: list[Callable[[], None]] = []
        self._is_writing_soon = False

    # --- its term
    def _load(self) -> None:
        """Read its own rows. Raises `NotCached`, and goes on from there when it is called again."""
        values, about = self.entries.values, self.cell.kind._durability
        while found := self.store.scan(self._cursor, rows.OWN + rows.END, 4096):
            values.update((row[1:].decode(), decode_any(value)) for row, value in found)
            self._cursor = found[-1][0] + b"\0"
        version = values.get(CLASS, ("", 0))[1]
        if version > about.version:
            self.host.refuse(
                self, f"it has version {version}, and {self.cell.name} runs {about.version}: run the newer code"
            )
            return
        self.outboxes.load()
        if RNG not in values:
            self.entries.put(RNG, (self._kernel.rng(self.cell).getrandbits(63), 0))
        if version < about.version:
            self.entries.put(CLASS, (self.cell.kind.__name__, about.version))
            self.must_write = bool(version)
        self.stored = sum(count for _, count in self.entries.of(rows.STORED))
        self.waiting = sum(count for _, count in self.entries.of(rows.WAITING))
        self.parked, self.continuity = ShardParked(self.cell, self.entries), Continuity(self)
        self.receiving, self.is_loaded = Receiving(self), True
        if not self.host.is_keyed:  # a durable actor starts without a message, also with copies
            self._waiting.appendleft(ShardRequest(Mail(Activate(), 0, 0, 0, 0, None), None, "", 0, ()))

    def end(self, because: str) -> None:
        """End the term. The asks that wait go back to their routers."""
        self.is_running = False
        before, name = self._kernel.current, f"shard {self.store.shard} of {self.host.node}"
        for mail, function, values in (
            each for turn in (*(t.effects for t in self._turns), self._held) for each in turn
        ):
            if function == self.host.answer:
                self._kernel.current = mail
                self.host.answer(values[0], None, NotServed(f"{name}: {because}", "deposed"))
        for request in (*self._waiting, *self.askers.take_all()):
            self.host.answer(request.mail.ask, None, NotServed(f"{name}: {because}"))
        self._kernel.current = before
        self._turns, self._held, self._waiting = deque(), [], deque()
        if self.steps is not None:
            self.steps.close()

    def wake(self) -> None:
        """Give it a turn soon, from any turn."""
        self.host.wake(self)

    @property
    def is_busy(self) -> bool:
        """Whether it takes no message now, since too much waits for the commit."""
        return len(self._turns) >= RECORDS_MAX or self._size >= RECORD_SIZE or not self.is_loaded

    @property
    def is_syncing(self) -> bool:
        """Whether answers or messages wait."""
        return bool(self._turns or self._waiting)

    # --- messages
    def take(self, request: ShardRequest) -> None:
        """Handle a message, or let it wait in its order."""
        if not self._waiting and not self.is_busy and self._handled(request):
            return
        if len(self._waiting) < WAITING_MAX or request.mail.ask is None:
            self._waiting.append(request)
        else:
            self.host.answer(request.mail.ask, None, OutOfOrder(f"{self.cell.name} is busy", "busy"))

    def post(self, key: str, message: Message[Any]) -> None:
        """Give an entity a message that is not stored."""
        if self.is_running:
            current, handler = self._kernel.current, self.cell.kind._durability.handlers[message.__class__]
            mail = Mail(message, 0, current.id, current.root, 0, None)
            self._waiting.append(ShardRequest(mail, handler, key, slot_of(key), ()))
            self.wake()

    def take_again(self, requests: Iterable[ShardRequest]) -> None:
        """Handle asks again that have waited for their entity."""
        self._waiting.extend(requests)
        self.wake()

    def _handled(self, request: ShardRequest) -> bool:
        """Handle a message. Return False if it has to wait, and nothing has happened."""
        try:
            return self.receiving.handle(request)
        except NotCached as miss:
            if not self._fetches:
                self.fetch(miss, None)
                self.prefetch(each.key for each in self._waiting)
            return False
        finally:
            self.leave()

    def _work_off(self) -> None:
        waiting, count = self._waiting, 0
        while waiting and count < TURN_MAX and not self.is_busy and not self.cell.is_closed:
            self._kernel.current = waiting[0].mail
            if not self._handled(waiting[0]):
                break
            waiting.popleft()
            count += 1
        self._kernel.current = NOTHING
        if count and waiting and not self._fetches:
            self.wake()

    # --- entities
    def entity(self, key: str) -> Entity:
        """Return an entity for a message, until `leave`. Raises `NotCached` and `Corrupt`."""
        host = self.host
        entity = host.active.get(key)
        if entity is None:
            head = rows.head_of(key)
            try:
                found = self.store.scan(head, head + rows.END, ALL)
            except Corrupt as error:
                raise Corrupt(f"{host.node}{key and ':'}{key} cannot be read: {error}") from None
            entity = host.active[key] = Entity(self, key, found)
            host.size += entity.size
            self.active += 1
        else:
            host.active.move_to_end(key)
        host.current, entity.may_refuse = entity, False
        return entity

    def stepped(self, entity: Entity) -> Entity:
        """Note that an entity handles a message in this turn."""
        if self.host.has_turn_end:
            self._stepped[entity] = None
        return entity

    def leave(self) -> None:
        """Note that the current entity is done with its message. One that is not stored leaves nothing."""
        host = self.host
        entity, host.current = host.current, None
        if entity is not None:
            host.strikes.has_ended()
            if not entity.is_stored and entity.record <= self.committed:
                host.passivate(entity)

    def prefetch(self, keys: Iterable[str]) -> None:
        """Begin to read the rows of entities that will be needed."""
        for key in islice(keys, TURN_MAX):
            head = rows.head_of(key)
            try:
                if key not in self.host.active:
                    self.store.scan(head, head + rows.END, ALL)
            except NotCached as miss:
                self.fetch(miss, None)
            except Corrupt:
                continue

    def fetch(self, miss: NotCached, then: Callable[[], None] | None) -> None:
        """Read what a scan has missed. When all reads have ended, `then` is called in a turn of the shard."""
        self._fetches += 1
        if then is not None:
            self._fetched.append(then)
        self.store.fetch(miss, self._has_fetched)

    def _has_fetched(self) -> None:
        self._fetches -= 1
        if not self._fetches:
            self.wake()

    def scan(self, start: bytes, end: bytes, limit: int) -> tuple[list[tuple[bytes, bytes]], bytes]:
        """Return rows with the changes that are not committed yet, and where the next scan begins; at last `end`."""
        found = self.store.scan(start, end, limit)
        if len(found) == limit:
            end = found[-1][0] + b"\0"
        merged: RowChanges = dict(found)
        for changes in (*(turn.changes for turn in self._turns), self._changes):
            merged |= {row: value for row, value in changes.items() if start <= row < end}
        return sorted((row, value) for row, value in merged.items() if value is not None), end

    def shared(self, name: str) -> dict[str, Any]:
        """Return entries that entities share."""
        if name not in self._shared:
            self._shared[name] = decode_any(self.entries.values[name])
        return self._shared[name]

    def share(self, values: Mapping[str, Any]) -> str:
        """Keep the entries that an entity shares with others, and return their name."""
        name, content = rows.shared_entries(values)
        if name not in self.entries.values:
            self.entries.put(name, content)
        return name

    def count_stored(self, slot: int, more: int) -> None:
        """Count entities that were stored or erased."""
        if more:
            self.stored += more
            self.entries.put(f"{rows.STORED}{slot:02}", self.entries.values.get(f"{rows.STORED}{slot:02}", 0) + more)

    def count_waiting(self, slot: int, more: int) -> None:
        """Count runs that have begun or ended."""
        name = f"{rows.WAITING}{slot:02}"
        self.entries.put(name, self.entries.values.get(name, 0) + more)
        self.waiting += more

    def adopt(self, kept: Kept, source: Entries) -> Kept:
        """Take over the layout of a message that an entity has kept."""
        if LAYOUT + kept[0] in source.values:
            self.entries.put(LAYOUT + kept[0], source.values[LAYOUT + kept[0]])
        return kept

    def park(self, key: str, kept: Kept, sender: str, error: Failure | None) -> Failure:
        """Park a message that has failed, or without `error` one that kills. Return the error for its asker."""
        node = self.host.node
        name = f"{node}:{key}" if key else node
        because = "it killed or blocked its process twice" if error is None else str(error).removeprefix(f"{name}: ")
        if not self.parked.has_capacity:
            return NoRoom(f"a shard of {node} has parked {PARKED_MAX} messages, see `zactor lost`; this one: {because}")
        known_as = self.parked.add_in(slot_of(key), kept, sender, name, because)
        self.must_write = True
        return ActorFailed(f"{name}: {name_of(kept)} is parked as {known_as}: {because}", because)

    def new_epoch(self) -> str:
        """Draw the epoch of a channel."""
        return f"${self._kernel.rng(self.cell).getrandbits(63):x}"

    # --- records, and what waits for them
    def put(self, row: bytes, value: bytes | None) -> None:
        """Change a row with the next record."""
        self._changes[row] = value
        self._size += len(row) if value is None else len(value)

    def hold(self, function: Callable[..., None], *values: Any) -> None:
        """Call a function when all that has happened until the end of this turn is committed."""
        self._held.append((self._kernel.current, function, values))

    def write_soon(self) -> None:
        """Write the changes for which nobody waits in a while, unless a record takes them along."""
        if not self._is_writing_soon:
            self._is_writing_soon = True
            self._kernel.waits.sleep(self.cell, WRITE_NS).notify = self._write_now
        self.wake()

    def _write_now(self, _wait: object) -> None:
        self._is_writing_soon = False
        self.must_write |= bool(self._changes)
        self.wake()

    def end_turn(self) -> None:
        """Do what has waited, hand the record of this turn to the store, and send what may leave."""
        self._release()
        if not self._fetches:
            self._go_on()
        if not self.is_running or not self.is_loaded or self.host.interruption:
            return
        if self._stepped:
            self._call_turn_ends()
        if self.outboxes.due:
            self.outboxes.flush()
        if self.must_write or self._size >= RECORD_SIZE or len(self.entries.changes) > UNWRITTEN_MAX:
            self._write()
        elif self._held:
            turn = _Turn(self._held, self.next_record - 1, {})
            self._held = []
            self._turns.append(turn)
            self.store.confirm(partial(self._done, turn))
        self._release()

    def _go_on(self) -> None:
        """Go on with all that has waited for the disk."""
        if self._fetched:
            fetched, self._fetched = self._fetched, []
            for function in fetched:
                function()
        if not self.is_loaded:
            try:
                self._load()
            except NotCached as miss:
                self.fetch(miss, None)
            except Corrupt as error:
                self.host.refuse(self, str(error))
        if self._waiting:
            self._work_off()
        if self.timers.is_due and not self.cell.is_closed:
            self.timers.fire()
        if not self._fetches:
            self.store.release()

    def _call_turn_ends(self) -> None:
        stepped, self._stepped = self._stepped, {}
        for entity in stepped:
            if self.host.active.get(entity.key) is entity:
                self.host.current = entity
                entity.end_turn()
                self.leave()

    def _write(self) -> None:
        self.receiving.sessions.write()
        changes = self._changes
        for name, value in self.entries.record().items():
            changes[rows.OWN + name.encode()] = None if value is None else encode(value)
        turn = _Turn(self._held, self.next_record, changes)
        self._changes, self._size, self._held, self.must_write = {}, 0, [], False
        self.next_record += 1
        self._turns.append(turn)
        self.store.keep(changes, partial(self._done, turn))

    def _done(self, turn: _Turn) -> None:
        turn.is_done = True
        if self._kernel.turning is not self.cell:
            self.wake()

    def _release(self) -> None:
        turns, kernel = self._turns, self._kernel
        if not turns or not turns[0].is_done:
            return
        while turns and turns[0].is_done:
            turn = turns.popleft()
            self.committed = turn.number
            for kernel.current, function, values in turn.effects:
                function(*values)
        kernel.current = NOTHING
        if self.outboxes.due:
            self.outboxes.flush()
        if self.must_write or self._held or ((self._waiting or self.timers.is_due) and not self._fetches):
            self.wake()
