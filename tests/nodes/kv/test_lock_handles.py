"""Leases and the handles of locks, through outages, cancellations and late releases."""

from __future__ import annotations

import asyncio

import pytest

from nodes.kv import KvClient, Lock
from nodes.kv.client import HeldLease, LeaseLost
from nodes.kv.fenced import Fenced, Guard
from nodes.kv.locks import holder
from tests.nodes.kv.terminal import Terminal
from tests.nodes.kv.test_locks_of_tasks import queue_length, turns, with_lease
from zactor.errors import ConnectionLost, DiskFull, Refused
from zactor.replication.messages import Submit
from zactor.testing.stage import Stage


@pytest.mark.parametrize("detail", ["sent", "unsent"])
def test_a_lease_is_kept_through_an_outage_that_is_shorter_than_its_time(
    virtual: Stage, monkeypatch: pytest.MonkeyPatch, detail: str
) -> None:
    terminal = Terminal(virtual, monkeypatch)
    connection = terminal.connection

    async def script(_kv: KvClient) -> None:
        lease = await KvClient(connection, connection.targets, give_up_s=0.1).hold(3.0)
        keeping = asyncio.create_task(lease.keep())
        terminal.fail(ConnectionLost("down", detail), Submit)
        await asyncio.sleep(1.5)
        terminal.fail(None)
        await asyncio.sleep(2.0)
        assert lease.left_s
        assert not keeping.done()

        terminal.fail(ConnectionLost("down", detail), Submit)
        with pytest.raises(LeaseLost, match=r"no renewal succeeded within its time to live of 3\.0 s"):
            await asyncio.wait_for(keeping, 4.0)

    terminal.do(script)


@with_lease
async def test_a_released_handle_may_go_to_another_task_and_has_the_same_key(lease: HeldLease) -> None:
    lock = Lock(b"till", lease)
    await lock.acquire()
    first = await holder(lease.client, b"till")
    await lock.release()

    assert await asyncio.create_task(lock.acquire())

    second = await holder(lease.client, b"till")
    assert (second.key, second.version) == (first.key, 1) == (b"till\0%016x" % lease.id, 1)


@with_lease
async def test_a_holder_that_is_cancelled_in_a_second_acquire_still_holds(lease: HeldLease) -> None:
    lock = Lock(b"till", lease)
    await asyncio.create_task(lock.acquire())
    again = asyncio.create_task(lock.acquire())
    await asyncio.sleep(0)

    again.cancel()
    await turns()

    assert again.cancelled()
    assert (await lease.client.transaction((lock.condition,))).succeeded


@with_lease
async def test_a_waiter_that_is_dropped_sends_nothing_and_its_handle_can_acquire_again(lease: HeldLease) -> None:
    first, second = Lock(b"till", lease), Lock(b"till", lease)
    await first.acquire()
    waiting = second.acquire()
    waiting.send(None)

    waiting.close()

    assert await queue_length(lease) == 2
    await first.release()
    assert await second.acquire(wait_s=0)
    assert await queue_length(lease) == 1


@with_lease
async def test_the_handle_of_a_cancelled_waiter_can_acquire_again(lease: HeldLease) -> None:
    first, second = Lock(b"till", lease), Lock(b"till", lease)
    await first.acquire()
    waiting = asyncio.create_task(second.acquire())
    await turns()
    waiting.cancel()
    await turns()
    await first.release()

    assert await second.acquire(wait_s=0)


@with_lease
async def test_a_release_that_fails_late_leaves_the_key_of_another_handle_alone(lease: HeldLease) -> None:
    first, second = Lock(b"till", lease), Lock(b"till", lease)
    await second.acquire()
    await asyncio.gather(first.acquire(), second.release())  # so `first` has a key with a suffix
    lease.client.door.loses_deletions = True
    releasing = asyncio.create_task(first.release())
    await turns()
    lease.client.door.loses_deletions = False
    assert not await first.acquire(wait_s=0)  # with the plain key, which it gives back
    releasing.cancel()
    await turns()
    assert await second.acquire(wait_s=0)

    await first.release()

    assert (await lease.client.transaction((second.condition,))).succeeded


@with_lease
async def test_a_release_sends_no_second_deletion_while_the_waiter_is_leaving(lease: HeldLease) -> None:
    first, second = Lock(b"till", lease), Lock(b"till", lease)
    await first.acquire()
    waiting = asyncio.create_task(second.acquire(wait_s=0))
    await asyncio.sleep(0)
    lease.client.door.loses_deletions = True
    await turns()
    lease.client.door.loses_deletions = False
    revision = lease.client.door.store.revision

    await second.release()

    assert (lease.client.door.store.revision, waiting.cancel()) == (revision, True)


def test_a_resource_with_a_full_disk_takes_only_the_token_that_it_has_stored(
    virtual: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    def replace(*_arguments: object) -> None:
        raise DiskFull("no free space")

    fenced = virtual.add("fenced", Fenced)
    virtual.ask(fenced, Guard(token=5, value="first"))
    monkeypatch.setattr(type(virtual.actor(fenced).disk), "replace", replace)

    with pytest.raises(Refused, match="fenced cannot store the fencing token"):
        virtual.ask(fenced, Guard(token=6, value="refused"))
    assert virtual.ask(fenced, Guard(token=5, value="second"))
    assert not virtual.ask(fenced, Guard(token=4, value="outdated"))
    assert virtual.actor(fenced).value == "second"
