"""The clients of a key-value store in simulations. All clients read, write and watch a few shared keys.

Each value is written only once, so a value identifies its write. Each client also has a private counter and private
leases. All clients compete for a single lock, whose lease some clients lose, and some forget to renew. `models.py`
describes the operations that the history records.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from zactor.actor import on
from zactor.errors import Failure, Refused
from zactor.judges.workload import Workload
from zactor.message import Message, Ref, Refs
from zactor.replication.clients.client import OutcomeUnknown
from zactor.replication.messages import EndSession, Level, OpenSession, Query, Renew, Submit, Watch
from zactor.units import ByteSize

from . import operations as op
from .client import HeldLease, KvClient, LeaseLost
from .fenced import Guard
from .locks import Lock
from .models import GOES_ON
from .revisions import GAP_MAX

NAMES = ("a", "b")
"""The names in each group. A transaction changes both."""

GIVE_UP_S = 10.0
PAUSE_S = 0.2
GLANCE_S = 2.0
"""The longest pause between two watches from now."""

LOCK = b"lock"
TTL_S = 1.5
LOCK_WAIT_S = 3.0
FORGOTTEN = 4
"""The lease of one in so many holds is not renewed. Half of these leases are not released, either."""

TTLS_S = (0.8, 2.4)
LOOKS = 6
"""The most renewals and reads of a private lease. Then the client lets the lease expire."""

WEAK: tuple[Level, ...] = ("bounded", "session", "eventual")
LEVELS: tuple[Level, ...] = ("linearizable", *WEAK)


class Follow(Message[None]):
    """A message to oneself: watch a group of keys."""

    group: str


class Glance(Message[None]):
    """A message to oneself: begin a watch from now and read its first changes, again and again."""


class Keep(Message[None]):
    """A message to oneself: keep the lease of the lock alive."""


class Hold(Message[None]):
    """A message to oneself: take the lock and release it, again and again."""


class Tend(Message[None]):
    """A message to oneself: take a lease, keep it alive, and see it end, again and again."""


class KvWorkload(Workload):
    """A simulated client of a store, which uses `groups` groups of keys. It rests up to `rest_ms` between operations.

    `bound_ms` is the bound of its `bounded` reads. `fenced` is the resource that the lock protects; without that link
    the lock is not used. With `has_rival`, the lock's holder asks for the lock again with the same lease, as a second
    task would. With `ballast`, each put is followed by one of a private key, with up to so many bytes.
    """

    store: Refs[Submit | Query | OpenSession | Renew | EndSession | Watch]
    fenced: Ref[Guard] | None
    groups: int = 3
    rest_ms: int = 60
    bound_ms: int = 300
    has_rival: bool = False
    ballast: ByteSize = 0

    model = "kv.items"
    beside_group = ("guard",)

    _values = 0
    _lease: HeldLease | None = None

    async def run(self) -> None:
        """Start the watch, the leases and the lock. Then send random operations, mostly reads and puts."""
        self._kv = KvClient(self, self.store, give_up_s=GIVE_UP_S)
        self._seen: dict[tuple[str, str], str | None] = {}
        self.tell(self.ref, Follow(group=str(self.number % self.groups)))
        self.tell(self.ref, Glance())
        self.tell(self.ref, Tend())
        if self.fenced is not None:
            self.tell(self.ref, Hold())
        origin = None
        while True:
            await self._random_operation(self.rng.getrandbits(8))
            if origin not in (None, self._kv.origin):
                self.log.info("group_replaced")
            origin = self._kv.origin
            await self.sleep((self.rng.getrandbits(16) * self.rest_ms >> 16) / 1000)

    async def _random_operation(self, dice: int) -> None:
        group = str(self.rng.getrandbits(16) % self.groups)
        name, other = NAMES if self.rng.getrandbits(1) else NAMES[::-1]
        if dice < 60:
            await self._put(group, name)
            await self._put_ballast()
        elif dice < 80:
            await self._delete(group, name)
        elif dice < 110:
            await self._compare_and_set(group, name)
        elif dice < 140:
            await self._transact(group, name, other)
        elif dice < 170:
            await self._get(group, name, "linearizable")
        elif dice < 215:
            await self._get(group, name, WEAK[dice % 3])
        elif dice < 232:
            await self._list(group)
        elif dice < 254:
            await self._count()
        else:
            await self._close_session()

    # --- operations on shared keys
    async def _do(
        self,
        ask: Callable[[], Awaitable[Any]],
        answer: Callable[[Any], Any],
        function: str,
        *arguments: Any,
        key: str = "",
    ) -> Any:
        """Send an operation by `ask`, and record it with the result of `answer`. Return the answer; None on failure."""
        operation = self.invoke(function, *arguments, key=key)
        try:
            found = await ask()
        except OutcomeUnknown as error:
            self.unknown(operation, error)
            return None
        except Failure as error:
            self.failed(operation, error)
            return None
        self.answered(operation, answer(found))
        return found

    async def _put(self, group: str, name: str) -> op.Written | None:
        value = self._value()
        written: op.Written | None = await self._do(
            lambda: self._kv.put(_key(group, name), value.encode()), _revision, "put", name, value, key=group
        )
        return written

    async def _put_ballast(self) -> None:
        """Write bytes that no judge looks at, so that log and snapshots are large enough to fill a narrow path."""
        if self.ballast:
            key = b"ballast/%d/%d" % (self.number, self.rng.getrandbits(4))
            with suppress(Failure):
                await self._kv.put(key, bytes(self.rng.getrandbits(16) * self.ballast >> 16))

    async def _delete(self, group: str, name: str) -> None:
        await self._do(
            lambda: self._kv.delete(_key(group, name)),
            lambda done: [done.revision, done.count],
            "delete",
            name,
            key=group,
        )

    async def _compare_and_set(self, group: str, name: str) -> None:
        value = self._value()
        expected = self._seen.get((group, name))
        done = await self._do(
            lambda: self._kv.compare_and_set(_key(group, name), _bytes(expected), value.encode()),
            lambda done: [done.revision, done.done],
            "cas",
            name,
            expected,
            value,
            key=group,
        )
        if done is not None:
            self._seen[group, name] = value if done.done else _text(done.item)

    async def _transact(self, group: str, name: str, other: str) -> None:
        """Put `name`, and put or delete `other`. The condition is that the first or both keys are as last seen."""
        values = {name: self._value(), other: self._value() if self.rng.getrandbits(1) else None}
        expected = {each: self._seen.get((group, each)) for each in (name, other)[: 1 + self.rng.getrandbits(1)]}
        conditions = [_condition(_key(group, each), value) for each, value in expected.items()]
        changes = [_step(_key(group, each), value) for each, value in values.items()]
        reads = [op.Get(_key(group, each)) for each in values]
        done = await self._do(
            lambda: self._kv.transaction(conditions, changes, reads),
            lambda done: [done.revision, done.succeeded],
            "txn",
            [*expected.items()],
            [*values.items()],
            key=group,
        )
        if done is None:
            return
        if not done.succeeded:
            values = {each: _text(found.item) for each, found in zip(values, done.answers, strict=True)}
        self._seen.update({(group, each): value for each, value in values.items()})

    async def _get(self, group: str, name: str, level: Level) -> None:
        function = "get" if level == "linearizable" else f"get_{level}"
        arguments = (name, self.bound_ms) if level == "bounded" else (name,)
        found = await self._do(
            lambda: self._kv.question(op.Get(_key(group, name)), level=level, bound_s=self.bound_ms / 1000),
            lambda found: [found.revision, _text(found.item), found.item.modified if found.item else 0],
            function,
            *arguments,
            key=group,
        )
        if found is not None:
            self._seen[group, name] = _text(found.item)

    async def _list(self, group: str) -> op.Page | None:
        """Read all keys of a group in one range query, and record the operation for the judges."""
        found: op.Page | None = await self._do(
            lambda: self._kv.range(*_all(group)),
            lambda page: [page.revision, [[_name(item), _text(item)] for item in page.items]],
            "list",
            key=group,
        )
        return found

    async def _close_session(self) -> None:
        """End the session, so that the next change opens a new session."""
        try:
            await self._kv.close()
        except Failure as error:
            self.log.info("session_left", because=str(error))

    # --- the private counter
    async def _count(self) -> None:
        """Put a key that only this client writes. The key's version then counts the applied puts."""
        await self._do(
            lambda: self._kv.put(b"own/%d" % self.number, self._value().encode(), previous=True),
            lambda done: [done.revision, 1 if done.previous is None else done.previous.version + 1],
            "count",
            key=f"own/{self.number}",
        )

    # --- watches
    @on(interleave=True)
    async def follow(self, message: Follow) -> None:
        """Watch a group for ever, and record each answer. After a failure, go on at the next unseen revision."""
        group = message.group
        start = 0
        origin = None
        while True:
            if not start or origin != self._kv.origin:
                start = await self._first_revision(group)
                origin = self._kv.origin
            operation = self.invoke("watch", start, GOES_ON, key=group)
            try:
                async for changes in self._kv.watch(*_all(group), start=start):
                    self.answered(operation, _shown(changes))
                    start = changes.revision + 1
                    operation = self.invoke("watch", start, GOES_ON, key=group)
            except op.Compacted as error:
                self.failed(operation, error)
                self.log.info("watch_compacted", start=start)
                start = 0
            except Failure as error:
                self.failed(operation, error)
                await self.sleep(PAUSE_S)

    async def _first_revision(self, group: str) -> int:
        """Read the keys of a group until that succeeds, and return the next revision, from which to watch."""
        while (page := await self._list(group)) is None:
            await self.sleep(PAUSE_S)
        return page.revision + 1

    @on(interleave=True)
    async def glance(self, message: Glance) -> None:  # noqa: ARG002
        """Begin a watch from now, put a key at once, and read the watch only then. Ask `changed` about that put."""
        while True:
            await self.sleep(GLANCE_S * self.rng.getrandbits(10) / (1 << 10))
            group = str(self.rng.getrandbits(16) % self.groups)
            origin = self._kv.origin
            operation = self.invoke("watch_now", key=group)
            watch = self._kv.watch(*_all(group))
            written = await self._put(group, NAMES[0])
            try:
                self.answered(operation, _shown(await anext(watch)))
            except Failure as error:
                self.failed(operation, error)
            await watch.aclose()
            if written is not None and origin == self._kv.origin:
                await self._ask_changed(group, max(1, written.revision - self.rng.getrandbits(4)))

    async def _ask_changed(self, group: str, start: int) -> None:
        watch = op.WatchFrom(*_all(group), start)
        await self._do(lambda: self._kv.changed(watch, 0.0), bool, "changed", start, key=group)

    # --- leases
    @on(interleave=True)
    async def tend(self, message: Tend) -> None:  # noqa: ARG002
        """Use one lease after the other, each with a key that nobody else writes."""
        while True:
            ttl_ms = int(TTLS_S[self.rng.getrandbits(1)] * 1000)
            granted = await self._do(
                lambda: self._kv.change(op.Grant(ttl_ms * 10**6)),  # noqa: B023 - it is awaited here
                lambda granted: [granted.revision, granted.lease],
                "grant",
                ttl_ms,
            )
            if granted is not None:
                await self._tend(granted.lease, ttl_ms)
            await self.sleep(PAUSE_S)

    async def _tend(self, lease: int, ttl_ms: int) -> None:
        """Attach a key to a lease. Then, at most `LOOKS` times, renew the lease, read the key or revoke the lease.

        The choice is random, and so is the pause of less than `ttl_ms` before it. Ends early after a revocation, or
        when the lease is found to be gone.
        """
        key = b"leased/%d" % lease
        await self._with_lease(lambda: self._kv.put(key, b"", lease=lease), "attach", lease)
        for _ in range(LOOKS):
            await self.sleep(ttl_ms * self.rng.getrandbits(10) / (1 << 10) / 1000)
            dice = self.rng.getrandbits(3)
            if dice < 1:
                await self._with_lease(lambda: self._kv.revoke(lease), "revoke", lease)
                return
            if dice < 4:
                is_there = await self._with_lease(lambda: self._kv.keep_alive(lease), "keep", lease)
            else:
                is_there = await self._look(key, lease)
            if is_there is False:
                self.log.info("lease_gone", lease=lease)
                return

    async def _with_lease(self, ask: Callable[[], Awaitable[Any]], function: str, lease: int) -> bool | None:
        """Do an operation on a lease. Return whether the lease existed, or None without an answer."""

        async def asked() -> tuple[int, bool]:
            try:
                return (await ask()).revision, True
            except op.NoLease:
                granted = lease - (self._kv.origin or 0)
                if 0 < granted < self._kv.revision - GAP_MAX:
                    raise  # a recovery may have given the lease another id, so only its key shows when it ends
                return 0, False

        found = await self._do(asked, list, function, lease)
        if found is None:
            return None
        _, has_existed = found
        return bool(has_existed)

    async def _look(self, key: bytes, lease: int) -> bool | None:
        """Read the key of a lease at a random level. Return whether the key exists, or None without an answer."""
        level = LEVELS[self.rng.getrandbits(2)]
        found = await self._do(
            lambda: self._kv.question(op.Get(key), level=level, bound_s=self.bound_ms / 1000),
            lambda found: [found.revision, found.item is not None],
            "look",
            lease,
        )
        return None if found is None else found.item is not None

    # --- a lock
    @on(interleave=True)
    async def hold(self, message: Hold) -> None:  # noqa: ARG002 - it has no fields
        """Acquire the lock, write to the fenced resource, and release the lock, again and again."""
        while True:
            try:
                await self._hold()
            except LeaseLost as error:
                self.log.info("lock_lost", because=str(error))
            except Failure as error:
                self.log.info("lock_left", because=str(error))
            self._lease = None
            await self.sleep(PAUSE_S + self.rng.getrandbits(10) / 1000)

    async def _hold(self) -> None:
        lease = await self._kv.hold(TTL_S)
        self._lease = lease
        is_kept = self.rng.getrandbits(16) % FORGOTTEN > 0
        if is_kept:
            self.tell(self.ref, Keep())
        lock = Lock(LOCK, lease)
        try:
            await self._use(lock)
        finally:
            if is_kept or self.rng.getrandbits(1):
                await self._let_go(lock._token, lease.release)
            else:
                self.log.info("lock_abandoned", token=lock._token)

    async def _use(self, lock: Lock) -> None:
        operation = self.invoke("acquire", int(TTL_S * 1000), key=LOCK.decode())
        try:
            is_held = await lock.acquire(str(self.number).encode(), LOCK_WAIT_S)
        except Failure as error:
            self.failed(operation, error)
            raise
        if not is_held:
            self.failed(operation, "others had it")
            return
        self.answered(operation, [lock._token, int(lock.lease.left_s * 1000)])
        if self.has_rival:
            await self._rival(Lock(LOCK, lock.lease))
        await self._write_under(lock)
        if self.rng.getrandbits(1):
            await self._let_go(lock._token, lock.release)

    async def _rival(self, lock: Lock) -> None:
        """Ask for the held lock through a second handle, and release that handle. The first handle must still hold."""
        operation = self.invoke("acquire", int(TTL_S * 1000), key=LOCK.decode())
        try:
            is_held = await lock.acquire(wait_s=PAUSE_S)
        except Failure as error:
            self.failed(operation, error)
            raise
        if is_held:
            self.answered(operation, [lock._token, int(lock.lease.left_s * 1000)])
        else:
            self.failed(operation, "its own user had it")
            self.log.info("rival_kept_out")
        await lock.release()

    async def _let_go(self, token: int, release: Callable[[], Awaitable[None]]) -> None:
        """Release the lock, and record that for the judges.

        From the start of the operation, they allow another holder.
        """
        await self._do(release, lambda _: None, "release", token, key=LOCK.decode())

    async def _write_under(self, lock: Lock) -> None:
        """Write to the fenced resource several times with the lock's token, even when the lock may be lost by now."""
        token = lock._token
        for _ in range(1 + self.rng.getrandbits(2)):
            value = self._value()
            operation = self.invoke("guard", token, value, key="fenced")
            try:
                assert self.fenced is not None, "without it nobody fights for the lock"
                is_taken = await self.ask(self.fenced, Guard(token=token, value=value))
            except Refused as error:
                self.failed(operation, error)
            except Failure as error:
                self.unknown(operation, error)
            else:
                self.answered(operation, is_taken)
                if not is_taken:
                    self.log.info("write_fenced", token=token)
            await self.sleep(self.rng.getrandbits(10) / 1000)

    @on(interleave=True)
    async def keep(self, message: Keep) -> None:  # noqa: ARG002
        """Renew the lock's lease until the lease is released or lost."""
        lease = self._lease
        if lease is None:
            return
        try:
            await lease.keep()
        except Failure as error:
            self.log.info("lease_lost", because=str(error))

    def _value(self) -> str:
        """Return a value that no client has written before."""
        self._values += 1
        return f"{self.number}.{self._values}"


def _key(group: str, name: str) -> bytes:
    return f"{group}/{name}".encode()


def _all(group: str) -> tuple[bytes, bytes]:
    prefix = f"{group}/".encode()
    return prefix, op.prefix_end(prefix)


def _name(item: op.Item) -> str:
    return item.key.decode().partition("/")[2]


def _text(item: op.Item | None) -> str | None:
    return item.value.decode() if item is not None and item.version else None


def _shown(changes: op.Changes) -> list[Any]:
    return [changes.revision, [[item.modified, _name(item), _text(item)] for item in changes.items]]


def _bytes(value: str | None) -> bytes | None:
    return None if value is None else value.encode()


def _condition(key: bytes, value: str | None) -> op.Condition:
    return op.Condition(key, "created", "=", 0) if value is None else op.Condition(key, "value", "=", value.encode())


def _step(key: bytes, value: str | None) -> op.Step:
    return op.Delete(key) if value is None else op.Put(key, value.encode())


def _revision(done: Any) -> list[int]:
    return [done.revision]
