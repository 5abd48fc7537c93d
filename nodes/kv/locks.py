"""Locks and elections, made of keys with leases, as etcd's recipes are.

Each client that wants a lock puts a key of its own under the lock's name. The client whose key was created first has
the lock, and each other one waits for the key before its own, so that a release wakes only one. When a lease ends, its
key is deleted, and the next client has the lock.

The revision at which the key was created is the *fencing token*: it grows with each holder. A client that was delayed
may believe that it still holds the lock; so the resource behind the lock has to refuse smaller tokens. The store does
so itself when a change is made under `Lock.condition`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator

from zactor.units import TimeSpan, to_seconds

from . import operations as op
from .client import WATCH_WAIT_S, HeldLease, KvClient, LeaseLost

SEPARATOR = b"\0"
"""The separator between a lock's name and the client. With it, a name that begins with another lock's name is not mixed
up."""


def places(name: bytes) -> tuple[bytes, bytes]:
    """Return the range of the keys of all clients that want a lock."""
    return name + SEPARATOR, op.prefix_end(name + SEPARATOR)


class Lock:
    """One client's handle of a lock, valid as long as its lease lives. Not to be shared by several coroutines.

    `token` is the fencing token, 0 when the lock is not held. To be sure of the lock, check `lease.left_s`, or make
    changes under `condition`.
    """

    def __init__(self, name: bytes, lease: HeldLease) -> None:
        self.name = name
        self.lease = lease
        self.token = 0
        self._client = lease.client
        self._key = name + SEPARATOR + b"%016x" % lease.id

    @property
    def condition(self) -> op.Condition:
        """A condition for transactions that is true only while this client holds the lock."""
        # Without the lock it must never be true. A missing key counts as created at 0, and none was created before 0.
        return op.Condition(self._key, "created", "=" if self.token else "<", self.token)

    async def acquire(self, value: bytes = b"", wait_s: TimeSpan | None = None) -> bool:
        """Wait for the lock. Return False when it was not free within `wait_s`. Raises `LeaseLost`, and the client's
        failures.

        Others see `value` as that of the holder. Call `release` after you gave up waiting, also after another failure:
        else the key stays in the queue until its lease ends.
        """
        created = await self._queue_up(value)
        until_ns = None if wait_s is None else self._client.door.now_ns() + int(to_seconds(wait_s) * 1e9)
        while (found := await self._before(created)).item is not None:
            left_s = WATCH_WAIT_S if until_ns is None else (until_ns - self._client.door.now_ns()) / 1e9
            if left_s <= 0:
                await self.release()
                return False
            # Watch from the revision of that answer on, so that no release is missed.
            watch = op.WatchFrom(found.item.key, None, found.revision + 1)
            await self._client.changed(watch, min(left_s, WATCH_WAIT_S))
        await self._check_own(created)
        self.token = created
        return True

    async def _queue_up(self, value: bytes) -> int:
        """Put this client's key, unless it exists. Return the revision at which it was created."""
        absent = op.Condition(self._key, "created", "=", 0)
        try:
            done = await self._client.transaction(
                (absent,), (op.Put(self._key, value, self.lease.id),), (op.Get(self._key),)
            )
        except op.NoLease as error:
            raise LeaseLost(str(error)) from error
        (answer,) = done.answers
        if isinstance(answer, op.Found) and answer.item is not None:
            return answer.item.created
        return done.revision

    async def _before(self, created: int) -> op.Found:
        found: op.Found = await self._client.question(op.Newest(*places(self.name), created))
        return found

    async def _check_own(self, created: int) -> None:
        own = await self._client.get(self._key)
        if own is None or own.created != created:
            raise LeaseLost(f"the lease {self.lease.id} ended while it waited for {self.name!r}")

    async def change_value(self, value: bytes) -> None:
        """Change the value that others see. Raises `LeaseLost` when the lock is not held any more."""
        done = await self._client.transaction((self.condition,), (op.Put(self._key, value, self.lease.id),))
        if not done.succeeded:
            self.token = 0
            raise LeaseLost(f"the lock {self.name!r} is not held any more")

    async def release(self) -> None:
        """Release the lock, or leave the queue. Does nothing if neither applies. The lease stays."""
        self.token = 0
        # No condition is needed: only this lease has that key.
        await self._client.delete(self._key)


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
        """Wait to become the leader. See `Lock.acquire`."""
        return await self.lock.acquire(value, wait_s)

    async def proclaim(self, value: bytes) -> None:
        """Change the leader's value. Raises `LeaseLost` when this client is no longer the leader."""
        await self.lock.change_value(value)

    async def resign(self) -> None:
        """Resign, so that the next candidate leads."""
        await self.lock.release()
