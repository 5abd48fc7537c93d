"""Locks and elections keep their promises between the tasks of one program, which share a lease."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from nodes.kv import Election, KvClient, Lock
from nodes.kv.client import HeldLease, LeaseLost
from nodes.kv.lockkeys import ABANDONED_MAX, LockKeys
from nodes.kv.locks import LOOK_S_MAX, holder, observe, places
from nodes.kv.operations import decode_watch
from nodes.kv.store import Store
from tests.nodes.kv.cluster import Town
from zactor.errors import UserError
from zactor.replication.statemachine import Entry
from zactor.testing.faults import Simulated


class DirectSession:
    """The session of a client whose store is an object of this process. A change is made when it is called."""

    origin = 0
    _seen = 0
    _seen_before = 0

    def __init__(self) -> None:
        self._door = self
        self.store = Store()
        self.now = 0
        self.loses_deletions = False

    def now_ns(self) -> int:
        return self.now

    def submit(self, body: bytes) -> asyncio.Future[bytes]:
        answer = asyncio.get_running_loop().create_future()
        if not self.loses_deletions:
            answer.set_result(self.store.apply([Entry(self.store.revision + 1, 1, 1, body)])[0])
        return answer

    async def query(self, body: bytes, level: str, **_: Any) -> bytes:
        await asyncio.sleep(0)
        return self.store.query(body)

    async def watch(self, body: bytes, *, at_least: int, wait_s: float) -> bytes:
        await asyncio.sleep(0)
        self.now += int(wait_s * 1e9)
        return b""


def with_lease(test):
    """Make a test of a coroutine function that takes a lease."""

    async def main() -> None:
        session: Any = DirectSession()
        kv = KvClient(session, [None])
        kv._session = session
        await test(await kv.hold(3600.0))

    return lambda: asyncio.run(main())


async def turns() -> None:
    for _ in range(20):
        await asyncio.sleep(0)


async def queue_length(lease: HeldLease) -> int:
    return len((await lease.client.range(*places(b"till"))).items)


@with_lease
async def test_locks_of_one_lease_take_turns_with_growing_tokens(lease: HeldLease) -> None:
    inside, tokens = [], []

    async def work() -> None:
        for _ in range(3):
            lock = Lock(b"till", lease)
            assert await lock.acquire()
            inside.append(lock)
            await turns()
            assert inside == [lock]
            tokens.append(inside.pop().token)
            await lock.release()

    await asyncio.gather(work(), work(), work())

    assert tokens == sorted(set(tokens))
    assert (len(tokens), await queue_length(lease)) == (9, 0)


@with_lease
async def test_a_lock_that_gave_up_or_never_waited_releases_nothing(lease: HeldLease) -> None:
    first, second = Lock(b"till", lease), Lock(b"till", lease)
    assert await first.acquire()

    assert not await second.acquire(wait_s=1.0)
    await second.release()
    await Lock(b"till", lease).release()

    assert (await lease.client.transaction((first.condition,))).succeeded


@with_lease
async def test_two_programs_with_one_lease_do_not_both_hold(lease: HeldLease) -> None:
    assert await Lock(b"till", lease).acquire()

    assert not await Lock(b"till", HeldLease(lease.client, lease.id, 3600.0, 0)).acquire(wait_s=1.0)
    assert await queue_length(lease) == 1


@with_lease
async def test_one_handle_in_two_tasks_is_refused(lease: HeldLease) -> None:
    lock = Lock(b"till", lease)
    first, second = await asyncio.gather(lock.acquire(), lock.acquire(), return_exceptions=True)
    assert first is True
    assert isinstance(second, UserError)

    assert await lock.acquire()  # the task that acquired it has ended
    with pytest.raises(UserError, match="make one in each task"):
        await asyncio.create_task(lock.acquire())


@pytest.mark.parametrize("is_lost", [False, True], ids=["deletion arrives", "deletion is lost"])
def test_a_cancelled_waiter_blocks_nobody(is_lost: bool) -> None:
    async def script(lease: HeldLease) -> None:
        first = Lock(b"till", lease)
        await first.acquire()
        waiting = asyncio.create_task(Lock(b"till", lease).acquire())
        await turns()
        lease.client.door.loses_deletions = is_lost
        waiting.cancel()
        await turns()
        lease.client.door.loses_deletions = False
        await first.release()

        assert await queue_length(lease) == is_lost
        assert await Lock(b"till", lease).acquire(wait_s=0.0)

    with_lease(script)()


@with_lease
async def test_a_candidate_that_resigns_while_it_waits_does_not_win(lease: HeldLease) -> None:
    leader, candidate = Election(b"till", lease), Election(b"till", lease)
    await leader.campaign(b"a")
    campaign = asyncio.create_task(candidate.campaign(b"b"))
    await turns()

    await candidate.resign()
    await leader.resign()

    with pytest.raises(LeaseLost, match="was released"):
        await campaign
    assert await queue_length(lease) == 0


@with_lease
async def test_a_second_campaign_shows_its_value_and_keeps_the_token(lease: HeldLease) -> None:
    election = Election(b"primary", lease)
    await election.campaign(b"port 7001")
    token = election.token

    assert await asyncio.create_task(election.campaign(b"port 7002"))

    shown = await holder(lease.client, b"primary")
    assert (shown.value, shown.created, election.token) == (b"port 7002", token, token)


@pytest.mark.parametrize("is_revoked", [False, True], ids=["expired", "revoked"])
def test_a_waiter_is_told_soon_that_its_lease_has_ended(simulated: Simulated, is_revoked: bool) -> None:
    async def script(kv: KvClient) -> None:
        assert await Lock(b"till", await kv.hold(600.0)).acquire()
        lease = await kv.hold(600.0 if is_revoked else 0.5)
        leases.append(lease.id)
        with pytest.raises(LeaseLost):
            await Lock(b"till", lease).acquire()

    async def revoke(kv: KvClient) -> None:
        await kv.revoke(leases[0])

    leases: list[int] = []
    town = Town(simulated, count=1)
    waiting = town.begin(script)
    simulated.until(lambda: bool(leases))
    simulated.run(0.5)
    if is_revoked:
        town.run(revoke)

    simulated.run(LOOK_S_MAX + 0.5 if is_revoked else 1.1)

    assert waiting.done
    waiting.result()


def test_abandoned_keys_are_not_given_again_and_are_bounded() -> None:
    keys = LockKeys()
    given = []
    for _ in range(ABANDONED_MAX + 1):
        given.append(keys.take(b"key"))
        keys.abandon(given[-1])

    assert len(set(given)) == len(given)
    assert [keys.is_abandoned(key) for key in given[:2]] == [False, True]


@with_lease
async def test_a_waiter_whose_key_was_deleted_and_put_again_does_not_get_the_lock(lease: HeldLease) -> None:
    first = Lock(b"till", lease)
    await first.acquire()
    second = Lock(b"till", lease)
    waiting = asyncio.create_task(second.acquire())
    await turns()
    key = max((await lease.client.range(*places(b"till"))).items, key=lambda item: item.created).key

    await lease.client.delete(key)
    await lease.client.put(key, b"")  # as another program with this lease would
    await first.release()

    with pytest.raises(LeaseLost):
        await waiting
    assert second.token == 0


@with_lease
async def test_a_waiter_and_an_observer_watch_from_right_after_what_they_saw(lease: HeldLease) -> None:
    first = Lock(b"till", lease)
    await first.acquire(b"a")
    seen = (await lease.client.put(b"other", b"")).revision
    observed = observe(lease.client, b"till")
    starts = []

    async def watch(body: bytes, **_: Any) -> bytes:
        start = decode_watch(body).start
        starts.append(start - lease.client.door.store.revision)
        await (first.change_value(b"b") if len(starts) == 1 else first.release())
        return lease.client.door.store.watch(1, body)

    assert seen > first.token
    lease.client.door.watch = watch

    assert [(await anext(observed)).value for _ in range(2)] == [b"a", b"b"]
    assert await Lock(b"till", lease).acquire()
    assert starts == [1, 1]


@with_lease
async def test_a_leader_whose_key_is_gone_learns_it_and_queues_up_behind_the_next(lease: HeldLease) -> None:
    for learns_by_proclaiming in (True, False):
        former, following = Election(b"till", lease), Election(b"till", lease)
        await former.campaign(b"a")
        await lease.client.delete((await holder(lease.client, b"till")).key)
        await following.campaign(b"b")

        if learns_by_proclaiming:
            with pytest.raises(LeaseLost):
                await former.proclaim(b"c")
        else:
            assert not await former.campaign(b"c", wait_s=0.0)

        assert (former.token, await queue_length(lease)) == (0, 1)
        await former.resign()
        assert (await holder(lease.client, b"till")).value == b"b"
        await following.resign()


@with_lease
async def test_a_release_that_was_lost_guards_nothing_and_can_be_repeated(lease: HeldLease) -> None:
    lock = Lock(b"till", lease)
    await lock.acquire()
    lease.client.door.loses_deletions = True
    releasing = asyncio.create_task(lock.release())
    await turns()
    releasing.cancel()
    await turns()
    lease.client.door.loses_deletions = False

    assert not (await lease.client.transaction((lock.condition,))).succeeded
    assert await queue_length(lease) == 1
    await lock.release()
    assert await queue_length(lease) == 0


@with_lease
async def test_a_new_value_keeps_the_lock_on_its_lease_and_a_lost_lease_takes_the_token(lease: HeldLease) -> None:
    lock = Lock(b"till", lease)
    await lock.acquire(b"a")
    await lock.change_value(b"b")

    await lease.client.revoke(lease.id)

    assert await queue_length(lease) == 0
    with pytest.raises(LeaseLost):
        await lock.acquire()
    assert lock.token == 0


@with_lease
async def test_a_lease_counts_from_the_request_of_its_last_renewal_that_succeeded(lease: HeldLease) -> None:
    session = lease.client.door
    submit = session.submit

    def slowly(body: bytes) -> asyncio.Future[bytes]:
        session.now += 100 * 10**9
        return submit(body)

    whole_s = lease.left_s
    session.submit = slowly
    held = await lease.client.hold(3600.0)
    assert held.left_s == whole_s - 100 < 3500.0
    session.now += 500 * 10**9
    await held.renew()
    assert held.left_s == whole_s - 100

    session.loses_deletions = True
    renewing = asyncio.create_task(held.renew())
    await turns()
    renewing.cancel()
    assert held.left_s == whole_s - 200
