"""The client of the store, for actors and for programs. The client finds the leader, and makes each change once.

A retry after a failover could apply a change twice. So all changes go through a session
(`zactor.replication.clients.client`), by whose numbers the replicas skip a repeated change.

The client sends through a *caller*: an actor's `self`, or an `AsyncClient`. A change or a read is sent when its method
is called, so many requests can be in flight before the first is awaited. Each result must be awaited.

The client notes the highest revision that it has seen. A read at the level `session` sends that revision as its token,
and so sees the client's own writes without asking the leader. Locks and elections are in `locks.py`.
"""

from __future__ import annotations

import warnings
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Generator, Sequence
from contextlib import closing
from itertools import groupby
from typing import Any, Generic, TypeVar

from msgspec.structs import replace

from zactor.errors import Failure, OutcomeUnknown
from zactor.message import Ref, encode
from zactor.replication.clients.client import GIVE_UP_S, RETRIED, Caller, SessionClient, forget
from zactor.replication.messages import BODY_SIZE_MAX, Level, Rewind
from zactor.replication.requests.logclock import DRAWN
from zactor.units import TimeSpan, format_duration, format_size, to_seconds

from . import operations as op
from .lockkeys import LockKeys
from .watcher import Watcher, begun_anew

T = TypeVar("T")

WATCH_WAIT_S = 10.0
"""The time after which a watch without changes is sent again. The client notices a silent replica only then."""

RENEWALS = 3
"""The number of renewals within a lease's TTL, so that a lost renewal does not end the lease."""

RENEWED_LEASES_MAX = 10_000
"""The leases whose last `keep_alive` a client remembers for their handles."""

NUMBER_MAX = (1 << 63) - 1


class LeaseLost(Failure):
    """A lease has ended or may have ended, so its keys and locks may be gone."""


class KvClient:
    """A client that reads, changes and watches the keys of a store.

    In a script, get one from `connect`. In an actor, write `KvClient(self, self.store)`. The first argument, `door`, is
    the actor or `AsyncClient` that sends the requests. The second, `targets`, has the replicas of the store.

    A method that takes `key` and `end` works on a range of keys:

    - With `end=None`, the range is `key` alone.
    - With `end=b""`, it has all keys from `key` on.
    - Otherwise it has the keys from `key` up to, but not including, `end`.

    The `level` of a read says how fresh the answer must be: see `zactor.replication.Level`. With the level `bounded`,
    the answer is at most `bound_s` seconds old.

    A method can fail in these ways:

    - If the request exceeds a limit, the method raises `TooMuch` without sending it.
    - If the store refuses the request, the method raises the store's error, such as `NoLease`.
    - If no answer comes, the client retries for `give_up_s` seconds, and then gives up. If the request may have changed
      the store, the method raises `OutcomeUnknown`. Otherwise it raises the error of the last attempt, such as
      `ConnectionLost` or `Unavailable`.
    """

    _renewals_ns: dict[int, int] | None = None  # when each lease was last renewed, the latest last

    def __init__(self, door: Caller, targets: Ref[Any] | Sequence[Ref[Any]], give_up_s: TimeSpan = GIVE_UP_S) -> None:
        self.door = door
        self.targets: tuple[Ref[Any], ...] = tuple(targets) if isinstance(targets, Sequence) else (targets,)
        self._session = SessionClient(door, self.targets, give_up_s)

    @property
    def revision(self) -> int:
        """The highest revision that this client has seen in an answer.

        A revision is a number that the store increases with each change.

        If the store's data is deleted, the store starts counting again, and this property is reset. To detect that,
        check whether the property `origin` has changed.
        """
        return self._session._seen

    @revision.setter
    def revision(self, revision: int) -> None:
        self._session._seen = revision

    @property
    def origin(self) -> int | None:
        """A number that identifies the store (its cluster id), or None until the store has answered this client.

        If the store's data is deleted, the store starts again with a new id.
        """
        origin: int | None = vars(self).get("origin", self._session.origin)
        return origin

    @origin.setter
    def origin(self, origin: Any) -> None:
        vars(self)["origin"] = origin  # a program may have its own attribute of this name

    # --- changes
    def put(self, key: bytes, value: bytes, *, lease: int = 0, previous: bool = False) -> Awaitable[op.Written]:
        """Set the value of a key. With `previous=True`, the result also contains the item that was replaced."""
        if lease:
            return self.change(op.Put(key, value, lease, previous))
        op.check_size(key, value)  # the hot path: nothing else can be wrong, and `check_limits` costs more calls
        return _Answer(self._session.submit(encode(op.Put(key, value, 0, previous))), self._outcome)

    def delete(
        self, key: bytes, end: bytes | None = None, *, limit: int = 0, previous: bool = False
    ) -> Awaitable[op.Deleted]:
        """Delete `key`, or the range from `key` to `end`. With a `limit`, delete at most that many keys, in order."""
        self._warn_if_empty(key, end)
        return self.change(op.Delete(key, end, limit, previous))

    def compare_and_set(
        self, key: bytes, expected: bytes | None, value: bytes, *, lease: int = 0
    ) -> Awaitable[op.Swapped]:
        """Set a key to `value` if its current value is `expected`. With `expected=None`, the key must not exist."""
        return self.change(op.CompareAndSet(key, expected, value, lease))

    def transaction(
        self,
        conditions: Sequence[op.Condition] = (),
        success: Sequence[op.Step] = (),
        failure: Sequence[op.Step] = (),
    ) -> Awaitable[op.Done]:
        """Run a transaction atomically.

        If all `conditions` are true, the store runs the steps in `success`. Otherwise it runs the steps in `failure`.
        """
        return self.change(op.Transaction(tuple(conditions), tuple(success), tuple(failure)))

    def change(self, operation: op.Operation) -> Awaitable[Any]:
        """Send any operation that changes the store, such as a `Put` or a `Delete`, and return its answer."""
        check_limits(operation)
        body = encode(operation)
        check_encoded(body)
        return _Answer(self._session.submit(body), self._outcome)

    def _outcome(self, body: bytes) -> Any:
        """Decode the answer to a change, and note its revision. Raises the refusal that a `Denied` has."""
        outcome = op.decode_outcome(body)
        if outcome.revision > self._session._seen:
            self._session._seen = outcome.revision
        if outcome.__class__ is op.Denied:
            raise Failure.from_wire(outcome.error, outcome.text, "")
        return outcome

    # --- reads
    def get(self, key: bytes, *, level: Level = "linearizable", bound_s: TimeSpan = 0.0) -> Awaitable[op.Item | None]:
        """Return the item of a key, or None if the key does not exist."""
        return self.question(op.Get(key), _item, level=level, bound_s=bound_s)

    def range(
        self,
        key: bytes,
        end: bytes | None = None,
        *,
        limit: int = 0,
        keys_only: bool = False,
        level: Level = "linearizable",
        bound_s: TimeSpan = 0.0,
    ) -> Awaitable[op.Page]:
        """Return a `Page` with the first items in the range from `key` to `end`.

        `page.more` is True if the range has further items.
        """
        self._warn_if_empty(key, end)
        return self.question(op.Range(key, end, limit, keys_only), level=level, bound_s=bound_s)

    async def scan(
        self, key: bytes, end: bytes | None = None, *, keys_only: bool = False, level: Level = "linearizable"
    ) -> AsyncIterator[op.Item]:
        """Yield all items of a range in key order.

        At the level `linearizable`, all items are of one revision: the whole range is read first, and may raise
        `Compacted`, as in `copy`. At the other levels, each page is read when it is needed, at its own revision.
        """
        if level == "linearizable":
            _, items = await self._copy(key, end, keys_only=keys_only)
            for item in items:
                yield replace(item, value=b"") if keys_only else item
            return
        more = True
        while more:
            page = await self.range(key, end, keys_only=keys_only, level=level)
            for item in page.items:
                yield item
            more = page.more
            if more:
                key = _key_after(page)

    async def copy(self, key: bytes = b"", end: bytes | None = b"") -> tuple[int, list[op.Item]]:
        """Read all items in a range of keys, as they were at a single revision. Return `(revision, items)`.

        The range may have any size. Raises `Compacted` if the store changes too much during the read, or if its state
        is deleted in that time.
        """
        return await self._copy(key, end, keys_only=False)

    async def _copy(self, key: bytes, end: bytes | None, *, keys_only: bool) -> tuple[int, list[op.Item]]:
        page = await self.range(key, end, keys_only=keys_only)
        origin = self._session.origin
        watch = op.WatchFrom(key, end, page.revision + 1)
        items = {item.key: item for item in page.items}
        while page.more:
            page = await self.range(_key_after(page), end, keys_only=keys_only)
            items.update({item.key: item for item in page.items})
        if self._session.origin != origin:
            raise begun_anew()
        await self._catch_up(items, watch, page.revision)
        return page.revision, [items[each] for each in sorted(items)]

    async def _catch_up(self, items: dict[bytes, op.Item], watch: op.WatchFrom, revision: int) -> None:
        """Apply the changes from `watch.start` up to `revision` to `items`, whose pages are of various revisions."""
        watcher = Watcher(self._session, watch)
        while watcher.start <= revision:
            changes = await watcher.poll(0.0, revision)
            if changes is None:
                return
            for item in changes.items:
                if item.modified > revision:
                    return
                if not item.version:
                    items.pop(item.key, None)
                else:  # if a page had a newer item, its change is still to come
                    items[item.key] = item

    def question(
        self,
        question: op.Question,
        take: Callable[[Any], Any] = lambda answer: answer,
        *,
        level: Level = "linearizable",
        bound_s: TimeSpan = 0.0,
    ) -> Awaitable[Any]:
        """Send any query to the store, such as a `Get` or a `Range`.

        Await the result to get the store's answer. `take` is an optional function that converts the answer: if you pass
        it, the result is `take(answer)`.
        """
        if question.__class__ is not op.Get or not 0 < len(question.key) <= op.KEY_SIZE_MAX:
            check_limits(question)
        at_least = self._session._seen if level == "session" else 0
        asked = self._session.query(encode(question), level, at_least=at_least, bound_s=bound_s)
        return _Answer(asked, lambda body: take(self._note_revision(op.decode_answer(body))))

    def _note_revision(self, answer: Any) -> Any:
        if answer.revision > self._session._seen:
            self._session._seen = answer.revision
        return answer

    def _warn_if_empty(self, key: bytes, end: bytes | None) -> None:
        because = empty_range(key, end)
        if not because:
            return
        cell = getattr(self.door, "_cell", None)  # of an actor, whose `log` a user's setting may hide
        if cell is None:
            warnings.warn(because, stacklevel=3)
        else:
            cell.kernel.log("warning", cell, "empty_range", {"because": because})

    # --- watches
    def watch(
        self, key: bytes, end: bytes | None = None, *, start: int = 0, wait_s: TimeSpan = WATCH_WAIT_S
    ) -> AsyncGenerator[op.Changes]:
        """Yield the changes of a key or a range, in order, beginning with the revision `start`.

        Each change is yielded once, and the changes of one revision always come together. To miss nothing after a read,
        set `start` to the revision of that read plus 1.

        With `start=0`, the watch yields only new changes. Changes that the store confirmed before you called `watch`
        are never included. Changes that this client makes after the call are always included.

        The watch continues when replicas fail, as long as at least one replica answers. While too few replicas are up
        to accept changes, the watch simply waits.

        Raises `Compacted` if the store no longer has the changes that the watch needs. That happens if `start` is too
        old, if you read too slowly, or if the store was restored, recovered or deleted.
        """
        self._warn_if_empty(key, end)
        watch = op.WatchFrom(key, end, start)
        return _revisions(watch, Watcher(self._session, watch), to_seconds(wait_s))

    async def changed(self, watch: op.WatchFrom, wait_s: TimeSpan) -> bool:
        """Return whether any key in a range has changed since a given revision.

        Pass `WatchFrom(key, end, start)` as `watch`: `key` and `end` give the range, and `start` is the first revision
        to check. If no key has changed yet, this method waits up to `wait_s` for a change.

        The result is also True if the store has already discarded its history for the revision `watch.start`, because a
        key may have changed in that case.
        """
        check_limits(watch)
        self._warn_if_empty(watch.key, watch.end)
        with closing(Watcher(self._session, watch)) as watcher:
            return await watcher.changed(to_seconds(wait_s))

    # --- leases
    async def grant(self, ttl_s: TimeSpan) -> int:
        """Create a lease that expires `ttl_s` after its last renewal, and return its id.

        To attach a key to the lease, pass the id to `put` as `lease`.
        """
        return (await self._grant(ttl_s)).lease

    async def _grant(self, ttl_s: TimeSpan) -> op.Granted:
        granted: op.Granted = await self.change(op.Grant(int(to_seconds(ttl_s) * 1e9)))
        return granted

    def keep_alive(self, lease: int) -> Awaitable[op.Granted]:
        """Renew a lease, so that its whole time to live begins again. Raises `NoLease` if there is no such lease."""
        asked_ns = self.door.now_ns()

        def note(renewed: op.Granted) -> op.Granted:
            self._renewals_ns = self._renewals_ns or {}
            renewals = self._renewals_ns
            renewals[lease] = max(asked_ns, renewals.pop(lease, 0))
            if len(renewals) > RENEWED_LEASES_MAX:
                del renewals[next(iter(renewals))]
            return renewed

        return _Answer(self.change(op.KeepAlive(lease)), note)

    def revoke(self, lease: int) -> Awaitable[op.Deleted]:
        """End a lease and delete its keys. Raises `NoLease` if there is no such lease."""
        return self.change(op.Revoke(lease))

    def leased(self, lease: int) -> Awaitable[op.Lease]:
        """Return the TTL, the remaining time and the keys of a lease. Raises `NoLease` if there is no such lease."""
        return self.question(op.GetLease(lease))

    async def hold(self, ttl_s: TimeSpan) -> HeldLease:
        """Create a lease, and return it as a `HeldLease`. Run `HeldLease.keep` to keep renewing the lease."""
        begun_ns = self.door.now_ns()
        granted = await self._grant(ttl_s)
        return HeldLease(self, granted.lease, to_seconds(ttl_s), begun_ns)

    # --- the store and the session
    def status(self, *, level: Level = "linearizable") -> Awaitable[op.Status]:
        """Return the store's revision, its counts of keys and leases, its size and its digest."""
        return self.question(op.GetStatus(), level=level)

    async def rewind(self, revision: int) -> None:
        """Prepare this store for loading the keys that were exported from another store.

        Pass the other store's last revision as `revision`. This store then moves its revision counter forward (despite
        the name `rewind`), past that number. As a result, it never reuses a revision or a fencing token of the other
        store.

        Any watch that is running on this store ends with the error `Compacted`.
        """
        await self._session.ask(Rewind(given=revision), is_change=True)

    async def renew(self) -> None:
        """Keep the client's session alive while the client is idle.

        The store uses the session to recognize retried writes. Calling this method is optional: if the session expires,
        the client opens a new one for its next write.
        """
        await self._session.renew()

    async def close(self) -> None:
        """End the client's session. The client's leases stay until they expire."""
        await self._session.close()


class HeldLease:
    """A lease that this client has created with `KvClient.hold`.

    A lease expires unless it is renewed, and the store then deletes the keys that are attached to it. To renew the
    lease regularly, run `keep` in the background while you work:

        lease = await client.hold(10.0)
        keeping = asyncio.create_task(lease.keep())

    In an actor, await `lease.keep()` in a handler that has `interleave=True`, instead of creating a task.
    """

    _origin: int | None = None  # of the store that has granted the lease

    def __init__(self, client: KvClient, number: int, ttl_s: float, begun_ns: int) -> None:
        self.client = client
        self.id = number
        self.ttl_s = ttl_s
        self._begun_ns = begun_ns
        self._is_over = False
        self._origin = client._session.origin
        self.lock_keys = LockKeys()

    @property
    def left_s(self) -> float:
        """The number of seconds for which the lease is certain to last, or 0 if it may have expired.

        This estimate is cautious. It counts from the moment when the client sent the last renewal, and it allows for
        the store's clock running a little fast.
        """
        if self._is_over or self._origin not in (None, self.client._session.origin):
            return 0.0
        sure_s = self.ttl_s * DRAWN / (DRAWN + 1)
        renewed_ns = (self.client._renewals_ns or {}).get(self.id, self._begun_ns)  # by the client's `keep_alive`
        passed_s = (self.client.door.now_ns() - max(self._begun_ns, renewed_ns)) / 1e9
        return max(0.0, sure_s - passed_s)

    async def renew(self) -> None:
        """Renew the lease now. Raises `LeaseLost` if the lease has ended, and can fail like any call of `KvClient`."""
        begun_ns = self.client.door.now_ns()
        try:
            await self.client.keep_alive(self.id)
        except op.NoLease as error:
            self._is_over = True
            raise LeaseLost(str(error)) from error
        self._begun_ns = begun_ns

    async def keep(self) -> None:
        """Keep renewing the lease until it is released.

        If this raises `LeaseLost`, stop the work that needs the lease.
        """
        while True:
            await self.client.door.sleep(self.ttl_s / RENEWALS)
            if self._is_over:
                return
            try:
                await self.renew()
            except (*RETRIED, OutcomeUnknown) as error:  # a renewal may be made twice
                if not self.left_s:
                    self._is_over = True
                    raise LeaseLost(
                        f"lease {self.id} could not be kept alive, since no renewal succeeded within its time to live "
                        f"of {self.ttl_s} s. The last attempt failed: {error}"
                    ) from error

    async def ended(self) -> None:
        """Wait until the client can no longer be sure that the lease is valid (until `left_s` is 0).

        When this method returns, stop the work that needs the lease. Do not wait for `keep` to raise `LeaseLost`, since
        that error can come later.
        """
        while left_s := self.left_s:
            await self.client.door.sleep(left_s)

    async def release(self) -> None:
        """Revoke the lease, which deletes its keys. Do nothing if the lease has already ended."""
        self._is_over = True
        try:
            await self.client.revoke(self.id)
        except op.NoLease:
            return


class _Answer(Generic[T]):
    """The awaitable of a request that was sent already. `take` decodes the answer at the await."""

    __slots__ = ("_answer", "_take")

    def __init__(self, answer: Awaitable[Any], take: Callable[[Any], T]) -> None:
        self._answer = answer
        self._take = take

    def __await__(self) -> Generator[Any, None, T]:
        return self._take((yield from self._answer.__await__()))

    def cancel(self) -> None:
        """Discard the answer: nobody will await it."""
        forget(self._answer)


async def _revisions(watch: op.WatchFrom, watcher: Watcher, wait_s: float) -> AsyncGenerator[op.Changes]:
    with closing(watcher):
        check_limits(watch)
        while True:
            answer = await watcher.poll(wait_s)
            if answer is not None:
                for revision, items in groupby(answer.items, key=_modified):
                    yield op.Changes(revision, tuple(items))


def _key_after(page: op.Page) -> bytes:
    """Return the lowest key behind the last item of a page."""
    last = page.items[-1].key
    return last + b"\0" if len(last) < op.KEY_SIZE_MAX else op.prefix_end(last)  # no key is longer


def _item(answer: Any) -> op.Item | None:
    item: op.Item | None = answer.item
    return item


def _modified(item: op.Item) -> int:
    return item.modified


# --- the limits in `operations.py`
# The store enforces them while it decodes, and could only say that the request makes no sense. The client's refusal
# names the limit.
def check_limits(request: Any) -> None:
    """Raise `TooMuch`, `NoLease` or `Conflicting` for an operation, query or watch that no store can take."""
    if isinstance(request, op.Transaction):
        _check_transaction(request)
    elif isinstance(request, op.Grant) and not op.TTL_NS_MIN <= request.ttl_ns <= op.TTL_NS_MAX:
        least, most, found = map(format_duration, (op.TTL_NS_MIN, op.TTL_NS_MAX, request.ttl_ns))
        raise op.TooMuch(f"the time to live of a lease must be between {least} and {most}, but is {found}")
    else:
        _check_fields(request)


def empty_range(key: bytes, end: bytes | None) -> str:
    """Return a warning if a range can hold no key, and else ""."""
    if end is None and not key:
        return "this range can hold no key, since the empty key cannot exist; for all keys, give an empty end, too"
    if end and end <= key:
        return f"the range from {key!r} up to {end!r} can hold no key: its end must sort after its first key"
    return ""


def check_encoded(body: bytes) -> None:
    """Raise `TooMuch` for an encoded change beyond `BODY_SIZE_MAX`. Only a transaction can be so large."""
    if (size := len(body)) > BODY_SIZE_MAX:
        most = f"{format_size(BODY_SIZE_MAX)} ({BODY_SIZE_MAX} bytes)"
        raise op.TooMuch(f"a transaction may have at most {most}, but this one has {size} bytes: split it")


def _check_transaction(transaction: op.Transaction) -> None:
    if (count := len(transaction.conditions)) > op.CONDITIONS_MAX:
        raise op.TooMuch(f"a transaction may have at most {op.CONDITIONS_MAX} conditions, but this one has {count}")
    if (count := max(len(transaction.success), len(transaction.failure))) > op.STEPS_MAX:
        raise op.TooMuch(
            f"a transaction may have at most {op.STEPS_MAX} steps in each of `success` and `failure`, but this "
            f"one has {count}"
        )
    for part in (*transaction.conditions, *transaction.success, *transaction.failure):
        _check_fields(part)
    if (key := op.deleted_twice(transaction)) is not None:
        raise op.Conflicting(f"two deletes of the transaction overlap at {key!r}; merge them into one")


def _check_fields(request: Any) -> None:
    """Check each key, value, number and lease that a request, a step or a condition has."""
    if isinstance(request, op.Put | op.CompareAndSet | op.Get | op.Condition):
        op.check_size(request.key, getattr(request, "value", b""))
    for bound in (getattr(request, "key", None), getattr(request, "end", None)):
        if bound:
            op.check_size(bound, b"")
    expected = getattr(request, "expected", None)
    if isinstance(expected, bytes):
        op.check_size(request.key, expected)
    for number in (expected, getattr(request, "start", None)):
        if isinstance(number, int) and not 0 <= number <= NUMBER_MAX:
            raise op.TooMuch(f"a revision or a version must be between 0 and {NUMBER_MAX}, but is {number}")
    if isinstance(request, op.Delete | op.Range) and not 0 <= request.limit <= op.PAGE_KEYS_MAX:
        raise op.TooMuch(f"the argument `limit` may be at most {op.PAGE_KEYS_MAX} keys, but is {request.limit}")
    least = 0 if isinstance(request, op.Put | op.CompareAndSet) else 1  # a put may have no lease
    if not least <= getattr(request, "lease", 1) <= NUMBER_MAX:
        raise op.NoLease(f"there is no lease {request.lease}: that is not a valid lease id")
