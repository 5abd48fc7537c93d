"""Locks and elections, built from keys with leases, by the recipes of etcd's package `concurrency`.

A lock is a queue of keys under the lock's name. Each `Lock` that waits or holds has its own key there. The key with the
lowest create revision holds the lock. Each waiter watches only the key just before its own, so a release wakes a single
waiter, and not the whole herd. When a holder dies, its lease expires, its key is deleted, and the next waiter holds.

A paused holder may still believe that it holds the lock. So the create revision of its key serves as a *fencing token*,
which grows with each holder. The protected resource has to refuse lower tokens (`fenced.py`). For a change under
`Lock.condition`, the store does this itself.

Begin with `Lock._wait_for_turn`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from zactor.actor import Actor
from zactor.errors import UserError
from zactor.units import TimeSpan, to_seconds

from . import operations as op
from .client import WATCH_WAIT_S, HeldLease, KvClient, LeaseLost
from .watcher import Watcher

SEPARATOR = b"\0"
"""Separates a lock's name from the rest of a key. With etcd's slash, the lock `a` would see the keys of `a/b`."""

LOOK_S_MIN = 0.25
LOOK_S_MAX = 2.0
"""The limits of the time between two checks of a waiter's own key, which is deleted when the waiter's lease ends."""


def places(name: bytes) -> tuple[bytes, bytes]:
    """Return the key range of a lock's queue, which has the keys of the holder and of all waiters."""
    return name + SEPARATOR, op.prefix_end(name + SEPARATOR)


class Lock:
    """A distributed lock, which is released automatically when its `lease` ends.

    Create a separate `Lock` object for each task. All `Lock` objects with the same `name` compete for the same lock.
    Only one object holds it at a time, even if the objects share a lease.

    You lose the lock if the lease expires. While `lock.lease.left_s` is above 0, the lease has not expired. To make a
    transaction succeed only while you hold the lock, add `lock.condition` to its conditions.
    """

    _token = 0  # the create revision of this handle's key, from the acquisition until the release

    def __init__(self, name: bytes, lease: HeldLease) -> None:
        self.name = name
        self.lease = lease
        self._client = lease.client
        self._first_key = name + SEPARATOR + b"%016x" % lease.id
        self._key = self._first_key
        self._has_key = False  # the key may be in the store, and belongs to this handle
        self._is_acquiring = False
        self._task: asyncio.Task[object] | None = None  # the task that has acquired the lock

    @property
    def token(self) -> int:
        """The fencing token, a number that is higher for each new holder of the lock.

        It is 0 if this object does not hold the lock, or if the lease may have expired.
        """
        return self._token if self.lease.left_s else 0

    @token.setter
    def token(self, token: int) -> None:
        self._token = token

    @property
    def condition(self) -> op.Condition:
        """A condition for transactions that is true only while this client holds the lock."""
        # Without the lock the condition must be false. `= 0` would hold for a missing key, but `< 0` never holds.
        return op.Condition(self._key, "created", "=" if self._token else "<", self._token)

    async def acquire(self, value: bytes = b"", wait_s: TimeSpan | None = None) -> bool:
        """Wait for the lock. Return False if the lock was not free within `wait_s`.

        `value` is stored with the lock, where other clients can read it. If this object already holds the lock, the
        call only changes that value.

        Clients wait for the lock in a queue. If `acquire` fails or is cancelled, it makes one attempt to remove you
        from the queue. This attempt can fail, so call `release` afterwards to be sure.

        Raises:
            LeaseLost: The lease has ended.
            UserError: Another task is using this `Lock` object.
            Failure: A request has failed, as any call of `KvClient` can.
        """
        task = self._current_task()
        if self._token and self._task is not None and self._task is not task and not self._task.done():
            raise self._sharing_error()
        is_held = await self._acquire(value, wait_s)
        self._task = task
        return is_held

    def _current_task(self) -> asyncio.Task[object] | None:
        """Return the running asyncio task. Return None in an actor, whose handlers are no asyncio tasks."""
        if isinstance(self._client.door, Actor):
            return None
        try:
            return asyncio.current_task()
        except RuntimeError:  # a caller of the user's own, without an event loop
            return None

    def _sharing_error(self) -> UserError:
        return UserError(f"another task uses this handle of the lock {self.name!r}; make one in each task")

    async def _acquire(self, value: bytes, wait_s: TimeSpan | None) -> bool:
        """Wait for the lock, with `value` in this handle's key. Return True once it is held, or False after `wait_s`.

        If the wait fails or is cancelled, mark the key as abandoned and send its deletion, without awaiting the answer.
        Raises `UserError` if another task is acquiring by this handle.
        """
        if self._is_acquiring:
            raise self._sharing_error()
        self._is_acquiring = True
        try:
            return await self._wait_for_turn(value, wait_s)
        except BaseException as error:
            if self._has_key and not self._token:
                self.lease.lock_keys.abandon(self._key)
                if not isinstance(error, GeneratorExit):
                    self._client.delete(self._key)  # sent once, since a cancelled task must not wait
            raise
        finally:
            self._is_acquiring = False

    async def _wait_for_turn(self, value: bytes, wait_s: TimeSpan | None) -> bool:
        """Join the lock's queue, wait until no earlier key is left, set `token`, and return True.

        After `wait_s`, leave the queue and return False. Raises `LeaseLost` if this handle's key was deleted.
        """
        created = await self._queue_up(value)
        until_ns = None if wait_s is None else self._client.door.now_ns() + int(to_seconds(wait_s) * 1e9)
        awaited = 0  # the create revision of the key for which this handle has waited last
        while (found := await self._predecessor(created)).item is not None:
            if found.item.created == awaited:
                await self._check_own(created)
            awaited = found.item.created
            if self.lease.lock_keys.is_abandoned(found.item.key):
                await self._client.delete(found.item.key)
                continue
            left_s = WATCH_WAIT_S if until_ns is None else (until_ns - self._client.door.now_ns()) / 1e9
            if left_s <= 0:
                await self._leave()
                return False
            # The watch starts right after the revision of the query, so that no release is missed.
            watch = op.WatchFrom(found.item.key, None, found.revision + 1)
            await self._client.changed(watch, min(left_s, self._look_s))
        own = await self._check_own(created)
        self._token = created
        if own.value != value:
            await self.change_value(value)
        return True

    @property
    def _look_s(self) -> float:
        """The seconds until a waiter checks again whether its own lease has ended."""
        return min(LOOK_S_MAX, max(LOOK_S_MIN, self.lease.left_s))

    async def _queue_up(self, value: bytes) -> int:
        """Put this handle's key into the queue, unless the handle holds the lock. Return the key's create revision."""
        keys = self.lease.lock_keys
        if self._has_key and not self._token:
            await self._leave()  # the key of an attempt that has failed
        while True:
            if not self._has_key:
                self._key = keys.take(self._first_key)
                self._has_key = True
            done = await self._put_if_absent(value)
            (answer,) = done.answers
            if not isinstance(answer, op.Found) or answer.item is None:
                self._token = 0
                return done.revision
            if self._token:
                return answer.item.created
            self._has_key = False  # another program with the same lease has this key, so the key stays reserved

    async def _put_if_absent(self, value: bytes) -> op.Done:
        absent = op.Condition(self._key, "created", "=", 0)
        try:
            return await self._client.transaction(
                (absent,), (op.Put(self._key, value, self.lease.id),), (op.Get(self._key),)
            )
        except op.NoLease as error:
            self._token = 0
            raise LeaseLost(str(error)) from error

    async def _predecessor(self, created: int) -> op.Found:
        found: op.Found = await self._client.question(op.Newest(*places(self.name), created))
        return found

    async def _check_own(self, created: int) -> op.Item:
        """Return the item of this handle's key. Raises `LeaseLost` if the key was deleted or abandoned."""
        own = await self._client.get(self._key)
        if self.lease.lock_keys.is_abandoned(self._key):
            raise LeaseLost(
                f"cannot acquire the lock {self.name!r}: this `Lock` object was released while this task waited for it"
            )
        if own is None or own.created != created:
            self._token = 0
            cause = f"the lease {self.lease.id} ended" if own is None else "its key got another revision"
            raise LeaseLost(f"cannot acquire the lock {self.name!r}: {cause} while this client waited for the lock")
        return own

    async def change_value(self, value: bytes) -> None:
        """Change the value that is stored with the lock. Other clients can read this value.

        Raises `LeaseLost` if this object no longer holds the lock.
        """
        done = await self._client.transaction((self.condition,), (op.Put(self._key, value, self.lease.id),))
        if not done.succeeded:
            self._token = 0
            raise LeaseLost(f"the lock {self.name!r} is not held any more")

    async def release(self) -> None:
        """Release the lock, or stop waiting for it.

        Do nothing if this object neither holds the lock nor waits for it. The lease is not revoked.
        """
        self._token = 0
        if self._is_acquiring and self._has_key:
            # The waiting task still uses the key. The task fails at its next check of the key.
            self.lease.lock_keys.abandon(self._key)
            await self._client.delete(self._key)
        elif self._has_key:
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
            if self._key == key:
                self._has_key = True  # for another `release`
            raise
        keys.give_back(key)


async def holder(client: KvClient, name: bytes) -> op.Item | None:
    """Return the item of a lock's holder or of an election's leader, or None if the queue is empty.

    The item's `value` is the holder's value, and `created` is the fencing token.
    """
    found: op.Found = await client.question(op.Oldest(*places(name)))
    return found.item


async def observe(client: KvClient, name: bytes) -> AsyncIterator[op.Item | None]:
    """Yield the result of `holder`, now and after each change. Changes in quick succession may be skipped."""
    is_first = True
    last: op.Item | None = None
    while True:
        found: op.Found = await client.question(op.Oldest(*places(name)))
        # Before the `yield`, during which the store may be begun again.
        watcher = Watcher(client._session, op.WatchFrom(*places(name), found.revision + 1))
        if is_first or found.item != last:
            is_first = False
            last = found.item
            yield found.item
        while not await watcher.changed(WATCH_WAIT_S):
            continue


class Election:
    """One candidate in a leader election.

    The candidates compete for a `Lock` with this `name`, and the one that holds the lock is the leader.

    The leader publishes a value, such as its address, which all clients can read. The method `campaign` sets this
    value, and `proclaim` changes it.
    """

    def __init__(self, name: bytes, lease: HeldLease) -> None:
        self.lock = Lock(name, lease)

    @property
    def token(self) -> int:
        """The fencing token, a number that is higher for each new leader.

        It is 0 if this candidate is not the leader, or if its lease may have expired.
        """
        return self.lock.token

    async def campaign(self, value: bytes, wait_s: TimeSpan | None = None) -> bool:
        """Wait until this candidate is the leader. Return False if that does not happen within `wait_s`.

        If the candidate is the leader already, only its `value` changes. Raises the same errors as `Lock.acquire`.
        """
        self.lock._task = None  # any task may speak for the leader
        return await self.lock.acquire(value, wait_s)

    async def proclaim(self, value: bytes) -> None:
        """Change the value that this leader publishes. Raises `LeaseLost` if it is no longer the leader."""
        await self.lock.change_value(value)

    async def resign(self) -> None:
        """Withdraw from the election. If this candidate is the leader, the next candidate takes over."""
        await self.lock.release()
