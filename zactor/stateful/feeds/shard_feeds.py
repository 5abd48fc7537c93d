"""The part of a shard that serves feeds: loads the entity for a read or for a step's items.

Neither is a transaction, and neither is recorded. No handler can read a feed, so the replay of an entity needs none.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.errors import Failure, Unhandled
from zactor.kernel.addresses import parse_address
from zactor.kernel.cell import NOTHING
from zactor.stateful.durable.state_store import DurableRequest
from zactor.stateful.durable.step_jobs import StepJob
from zactor.stateful.entities import rows
from zactor.stateful.entities.messages import NoSuchEntity
from zactor.stateful.feeds.messages import ReadFeed
from zactor.stateful.feeds.writing import feed_of, take_batch

if TYPE_CHECKING:
    from zactor.stateful.entities.entity import Entity
    from zactor.stateful.entities.shard import Shard

HOLD_NS = 600_000_000_000
"""The longest wait of a read. A read that timed out instead would make its router send all open calls again."""


class BatchRequest(DurableRequest, kw_only=True):
    """The items of an attempt. They wait among the shard's messages, so the attempt's end cannot overtake them."""

    job: StepJob
    bodies: list[bytes]


class ShardFeeds:
    """The feeds of one term of a shard. `read` and `store` raise `NotCached` before anything has changed."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._has_alarm = False

    def queue(self, job: StepJob, bodies: list[bytes]) -> None:
        """Have the items of an attempt stored in the shard's next turn."""
        _, _, key = job.owner.partition(":")
        request = BatchRequest(job.mail, NOTHING.message, None, key=key, job=job, bodies=bodies)
        self._shard.take_again((request,))

    def store(self, request: BatchRequest) -> None:
        """Store the items of an attempt."""
        try:
            entity = self._opened(request.key)
        except Failure:  # the attempt must not succeed without these items
            self._shard.shell.step_runner().replace(request.job)
        else:
            take_batch(entity, request.job, request.bodies)

    def drop_if_void(self, request: DurableRequest) -> bool:
        """Forget a posted message and return True, if it is the end of a replaced attempt: its result lacks items."""
        void_ends = self._shard.shell.step_runner().void_ends
        keys = [key for key, message in void_ends.items() if message is request.message]
        for key in keys:
            del void_ends[key]
        return bool(keys)

    def read(self, request: DurableRequest, message: ReadFeed) -> None:
        """Answer a reader, or let the reader wait."""
        shard = self._shard
        ask = request.mail.ask
        assert ask is not None, "it came from a router"
        try:
            if not request.key and shard.runtime.is_keyed:
                raise Unhandled(f"{shard.node} needs a key: write {shard.node}:KEY")
            entity = self._opened(request.key)
        except Failure as error:
            shard.hold(shard.shell.answer, ask, None, error)
            return
        shard.shell.feed_readers().read(entity, ask, message)
        if message.waits and not self._has_alarm:
            self._has_alarm = True
            shard.later(HOLD_NS, self._give_back)

    def erasing(self, entity: Entity) -> None:
        """End the feed of an entity that is about to be erased. Its slot remembers how far offsets have come."""
        shard = self._shard
        floor = feed_of(entity).floor
        if floor > self.erased_offset(entity.name):
            shard.entries.put(f"{rows.ERASED_OFFSET}{entity.slot:02}", floor)
        if (readers := shard.shell.readers) is not None:
            readers.answer_now(entity.name)
            readers.fail(entity.name, NoSuchEntity(f"{entity.name} was erased with its feed"))

    def erased_offset(self, address: str, /) -> int:
        """Return the highest offset of the erased feeds in the slot of an address."""
        _, _, slot = parse_address(address)
        return int(self._shard.entries.values.get(f"{rows.ERASED_OFFSET}{slot:02}", 0))

    def _opened(self, key: str) -> Entity:
        """Return an entity whose items fit the present classes. Raises a `Failure`."""
        entity = self._shard.entity(key)
        if not entity.is_open and entity.is_stored and (error := entity.open()) is not None:
            raise error
        return entity

    def _give_back(self) -> None:
        self._has_alarm = False
        self._shard.shell.feed_readers().give_back(None)
