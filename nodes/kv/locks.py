"""Locks and elections, made of keys with leases, as etcd's recipes are.

Each `Lock` that is wanted puts a key of its own under the lock's name. The client whose key was created first has
the lock, and each other one waits for the key before its own, so that a release wakes only one. When a lease ends, its
key is deleted, and the next client has the lock.

The revision at which the key was created is the *fencing token*: it grows with each holder. A client that was delayed
may believe that it still holds the lock; so the resource behind the lock has to refuse smaller tokens. The store does
so itself when a change is made under `Lock.condition`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from zactor.actor import Actor
from zactor.errors import UserError
from zactor.replication.former_rules import replays_rules_of_0_3
from zactor.storage.disk import Disk
from zactor.units import TimeSpan, to_seconds

from . import operations as op
from .client import WATCH_WAIT_S, HeldLease, KvClient, LeaseLost

SEPARATOR = b"\0"
"""The separator between a lock's name and the client. With it, a name that begins with another lock's name is not mixed
up."""

LOOK_S_MIN = 0.25
LOOK_S_MAX = 2.0
"""The seconds between two looks of a waiter at its own key, which is deleted when the waiter's lease ends."""


def places(name: bytes) -> tuple[bytes, bytes]:
    """Return the range of the keys of all clients that want a lock."""
    return name + SEPARATOR, op.prefix_end(name + SEPARATOR)


class Lock:
    """One task's handle of a lock, valid as long as its lease lives.

    Each task makes a `Lock` of its own. Locks of one name exclude each other, also when they have the same lease.

    `token` is the fencing token, 0 when the lock is not held. To be sure of the lock, check `lease.left_s`, or make
    changes under `condition`.
    """

    def __init__(self, name: bytes, lease: HeldLease) -> None:
        self.name = name
        self.lease = lease
        self.token = 0
        self._client = lease.client
        self._first_key = name + SEPARATOR + b"%016x" % lease.id
        self._key = self._first_key
        self._has_key = False  # the key may be in the store, and belongs to this handle
        self._is_acquiring = False
        self._task: asyncio.Task[object] | None = None  # the task that has acquired the lock
        door = self._client.door  # a durable actor refuses `disk`, and a user's setting may hide it
        self._replays_0_3 = isinstance(door, Actor) and replays_rules_of_0_3(Disk(door._cell))

    @property
    def condition(self) -> op.Condition:
        """A condition for transactions that is true only while this client holds the lock."""
        # Without the lock it must never be true. A missing key counts as created at 0, and none was created before 0.
        return op.Condition(self._key, "created", "=" if self.token else "<", self.token)

    async def acquire(self, value: bytes = b"", wait_s: TimeSpan | None = None) -> bool:
        """Wait for the lock. Return False when it was not free within `wait_s`.

        Others see `value` as that of the holder. If this handle has the lock already, only the value changes. After a
        failure or a cancellation the handle tries once to leave the queue; call `release` to be sure of that.

        Raises:
            LeaseLost: The lease has ended.
            UserError: Another task uses this handle.
            Failure: The failures of the client.
        """
        task = self._current_task()
        if self.token and self._task is not None and self._task is not task and not self._task.done():
            raise self._shared()
        is_held = await self._acquire(value, wait_s)
        self._task = task
        return is_held

    def _current_task(self) -> asyncio.Task[object] | None:
        """Return the task of asyncio that runs; None in an actor, whose handlers are no such tasks."""
        if isinstance(self._client.door, Actor):
            return None
        try:
            return asyncio.current_task()
        except RuntimeError:  # a caller of the user's own, without an event loop
            return None

    def _shared(self) -> UserError:
        return UserError(f"another task uses this handle of the lock {self.name!r}; make one in each task")

    async def _acquire(self, value: bytes, wait_s: TimeSpan | None) -> bool:
        if self._is_acquiring:
            raise self._shared()
        self._is_acquiring = True
        try:
            return await self._wait_for_turn(value, wait_s)
        except BaseException as error:
            if self._has_key and not self.token:
                self.lease.lock_keys.abandon(self._key)
                if not isinstance(error, GeneratorExit) and not self._replays_0_3:
                    self._client.delete(self._key)  # sent once, since a cancelled task must not wait
            raise
        finally:
            self._is_acquiring = False

    async def _wait_for_turn(self, value: bytes, wait_s: TimeSpan | None) -> bool:
        created = await self._queue_up(value)
        until_ns = None if wait_s is None else self._client.door.now_ns() + int(to_seconds(wait_s) * 1e9)
        awaited = 0  # the token of the key for which this handle has waited last
        while (found := await self._before(created)).item is not None:
            if found.item.created == awaited and not self._replays_0_3:
                await self._check_own(created)
            awaited = found.item.created
            if self.lease.lock_keys.is_abandoned(found.item.key) and not self._replays_0_3:
                await self._client.delete(found.item.key)
                continue
            left_s = WATCH_WAIT_S if until_ns is None else (until_ns - self._client.door.now_ns()) / 1e9
            if left_s <= 0:
                await self._leave()
                return False
            # Watch from the revision of that answer on, so that no release is missed.
            watch = op.WatchFrom(found.item.key, None, found.revision + 1)
            await self._client.changed(watch, min(left_s, self._look_s))
        own = await self._check_own(created)
        self.token = created
        if own.value != value and not self._replays_0_3:
            await self.change_value(value)
        return True

    @property
    def _look_s(self) -> float:
        """The seconds until a waiter looks again whether its own lease has ended."""
        if self._replays_0_3:
            return WATCH_WAIT_S
        return min(LOOK_S_MAX, max(LOOK_S_MIN, self.lease.left_s))

    async def _queue_up(self, value: bytes) -> int:
        """Put this handle's key, unless it holds the lock. Return the revision at which the key was created."""
        keys = self.lease.lock_keys
        if self._has_key and not self.token and not self._replays_0_3:
            await self._leave()  # the key of an attempt that has failed
        while True:
            if not self._has_key:
                self._key = self._first_key if self._replays_0_3 else keys.take(self._first_key)
                self._has_key = True
            done = await self._put_if_absent(value)
            (answer,) = done.answers
            if not isinstance(answer, op.Found) or answer.item is None:
                self.token = 0
                return done.revision
            if self.token or self._replays_0_3:
                return answer.item.created
            self._has_key = False  # another program has the same lease, and this key; the key stays taken

    async def _put_if_absent(self, value: bytes) -> op.Done:
        absent = op.Condition(self._key, "created", "=", 0)
        try:
            return await self._client.transaction(
                (absent,), (op.Put(self._key, value, self.lease.id),), (op.Get(self._key),)
            )
        except op.NoLease as error:
            self.token = 0
            raise LeaseLost(str(error)) from error

    async def _before(self, created: int) -> op.Found:
        found: op.Found = await self._client.question(op.Newest(*places(self.name), created))
        return found

    async def _check_own(self, created: int) -> op.Item:
        """Return this handle's item. Raises `LeaseLost`."""
        own = await self._client.get(self._key)
        if self.lease.lock_keys.is_abandoned(self._key) and not self._replays_0_3:
            raise LeaseLost(f"the lock {self.name!r} was released while this task waited for it")
        if own is None or own.created != created:
            self.token = 0
            raise LeaseLost(f"the lease {self.lease.id} ended while it waited for {self.name!r}")
        return own

    async def change_value(self, value: bytes) -> None:
        """Change the value that others see. Raises `LeaseLost` when the lock is not held any more."""
        done = await self._client.transaction((self.condition,), (op.Put(self._key, value, self.lease.id),))
        if not done.succeeded:
            self.token = 0
            raise LeaseLost(f"the lock {self.name!r} is not held any more")

    async def release(self) -> None:
        """Release the lock, or leave the queue. Does nothing if neither applies. The lease stays."""
        self.token = 0
        if self._is_acquiring and self._has_key:
            # The waiting task still uses the key. That task fails when it next looks at the key.
            self.lease.lock_keys.abandon(self._key)
            await self._client.delete(self._key)
        elif self._has_key or self._replays_0_3:
            await self._leave()

    async def _leave(self) -> None:
        """Delete this handle's key. No condition is needed: no other handle gets a key that may yet be deleted."""
        key = self._key
        keys = self.lease.lock_keys
        self._has_key = False
        try:
            await self._client.delete(key)
        except BaseException:
            keys.abandon(key)
            if not self._has_key and self._key == key:
                self._has_key = True  # for another `release`
            raise
        keys.give_back(key)


async def holder(client: KvClient, name: bytes) -> op.Item | None:
    """Return the key of the holder of a lock or the leader of an election, or None if there is none.

    Its `value` is the one that the holder gave, `created` the fencing token.
    """
    found: op.Found = await client.question(op.Oldest(*places(name)))
    return found.item


async def observe(client: KvClient, name: bytes) -> AsyncIterator[op.Item | None]:
    """Yield what `holder` returns, now and whenever that changes. Changes in quick succession may be skipped."""
    seen: tuple[op.Item | None, ...] = ()
    while True:
        found: op.Found = await client.question(op.Oldest(*places(name)))
        if (found.item,) != seen:
            seen = (found.item,)
            yield found.item
        while not await client.changed(op.WatchFrom(*places(name), found.revision + 1), WATCH_WAIT_S):
            continue


class Election:
    """One client's candidacy: a lock whose holder is the leader, with a value that all can read."""

    def __init__(self, name: bytes, lease: HeldLease) -> None:
        self.lock = Lock(name, lease)

    @property
    def token(self) -> int:
        """The fencing token of the leader; 0 when this client is not the leader."""
        return self.lock.token

    async def campaign(self, value: bytes, wait_s: TimeSpan | None = None) -> bool:
        """Wait to become the leader, as `Lock.acquire` does. A leader stays one, and others see the new `value`."""
        self.lock._task = None  # any task may speak for the leader
        return await self.lock.acquire(value, wait_s)

    async def proclaim(self, value: bytes) -> None:
        """Change the leader's value. Raises `LeaseLost` when this client is no longer the leader."""
        await self.lock.change_value(value)

    async def resign(self) -> None:
        """Resign, so that the next candidate leads."""
        await self.lock.release()
