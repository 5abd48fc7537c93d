"""Rules of the client at their edges: pages, a store that begins again, renewals that fail, and handles of locks."""

from __future__ import annotations

import asyncio
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from nodes.kv import KvClient, Lock, connect, export, load
from nodes.kv import operations as op
from nodes.kv.client import HeldLease, LeaseLost
from nodes.kv.fenced import Fenced, Guard
from nodes.kv.locks import holder
from tests.nodes.kv.machine import Machine, S
from tests.nodes.kv.terminal import Terminal
from tests.nodes.kv.test_copies import Answer, DirectCaller
from tests.nodes.kv.test_load import Door, drive
from tests.nodes.kv.test_locks_of_tasks import queue_length, turns, with_lease
from tests.nodes.raft.disks import run
from zactor.errors import ConnectionLost, DiskFull, Refused, UserError
from zactor.home import discovery
from zactor.message import Ref
from zactor.replication.messages import OtherGroup, Query, Submit, Unavailable, Watch
from zactor.testing.stage import Stage

LONG = op.KEY_SIZE_MAX


class Replaceable(DirectCaller):
    """A caller whose store can begin again."""

    origin = 0

    def begin_anew(self) -> None:
        self.machine = Machine()
        self.origin = 7

    def ask(self, target: object, message: Any, timeout_s: float = 0.0) -> Answer:
        def refuse() -> None:
            raise OtherGroup("", f"{self.origin} 0")

        return super().ask(target, message, timeout_s) if message.origin == self.origin else Answer(refuse)


# --- reads and watches
@pytest.mark.parametrize(
    "keys",
    [
        [b"a", b"a\0", b"b"],
        [b"a" * (LONG - 1), b"a" * (LONG - 1) + b"\0", b"a" * (LONG - 1) + b"\1", b"a" + b"\xff" * (LONG - 1), b"b"],
    ],
    ids=["short", "longest"],
)
def test_a_page_may_end_with_any_key(monkeypatch: pytest.MonkeyPatch, keys: list[bytes]) -> None:
    monkeypatch.setattr(op, "PAGE_SIZE", 1)
    caller = DirectCaller()
    for key in (*keys, b"c"):
        caller.machine.put(key, b"value")

    async def scan(key: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        return [(item.key, item.value) async for item in caller.client.scan(key, end, keys_only=True)]

    assert run(scan(b"a", b"c")) == [(key, b"") for key in keys]
    assert run(scan(b"d", b"e")) == []
    _, items = run(caller.client.copy(b"a", b"c"))
    assert [item.key for item in items] == keys


@pytest.mark.parametrize(("seen", "token"), [(2, 3), (4, 4)])
def test_an_answer_raises_the_token_of_a_session_and_never_lowers_it(seen: int, token: int) -> None:
    client = DirectCaller().client

    async def use() -> None:
        client.revision = seen
        assert ((await client.put(b"a", b"")).revision, client.revision) == (3, token)
        client.revision = seen
        await client.get(b"a", level="eventual")
        assert client.revision == token

    run(use())


@pytest.mark.parametrize("origin", [6, 8])
def test_a_copy_never_mixes_the_pages_of_two_stores(monkeypatch: pytest.MonkeyPatch, origin: int) -> None:
    monkeypatch.setattr(op, "PAGE_SIZE", 1)
    caller = Replaceable()
    caller.begin_anew()
    caller.machine.batch(op.Put(b"a", b""), op.Put(b"b", b""))
    caller.meanwhile = lambda: setattr(caller, "origin", origin)

    with pytest.raises(op.Compacted, match="begun again"):
        run(caller.client.copy())


def test_a_watch_that_was_the_first_request_ends_when_another_request_finds_a_new_store() -> None:
    caller = Replaceable()
    caller.machine.put(b"a")
    watch = caller.client.watch(b"a", start=1)
    run(anext(watch))

    caller.begin_anew()
    caller.machine.batch(op.Put(b"a", b""), op.Put(b"a", b""))
    run(caller.client.copy())

    with pytest.raises(op.Compacted, match="begun again"):
        run(anext(watch))


@pytest.mark.parametrize(("start", "is_former"), [(4, False), (5, True), (7, True), (8, False)])
def test_only_a_revision_that_the_client_knows_from_the_former_store_alone_is_refused(
    start: int, is_former: bool
) -> None:
    caller = Replaceable()
    caller.machine.batch(op.Put(b"a", b""), op.Put(b"a", b""))
    assert run(caller.client.copy())[0] == 6
    caller.begin_anew()
    caller.machine.put(b"a")
    assert run(caller.client.copy())[0] == 3

    assert run(caller.client.changed(op.WatchFrom(b"quiet", start=start), 0)) == is_former


@pytest.mark.parametrize(("request_s", "count"), [(1, 3), (0, 1)])
def test_a_wait_that_a_replica_ends_early_goes_on_while_time_passes(request_s: int, count: int) -> None:
    caller = DirectCaller()
    caller.meanwhile = lambda: setattr(caller.machine, "time_ns", caller.machine.time_ns + request_s * S)

    assert not run(caller.client.changed(op.WatchFrom(b"a", start=1), 3))
    assert [each.wait_ns for each in caller.asked] == [3 * S, 2 * S, S][:count]


def test_a_watch_from_now_has_what_happens_before_its_first_read(
    virtual: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def script(kv: KvClient) -> None:
        await kv.put(b"a", b"before")
        watch = kv.watch(b"a")
        await kv.put(b"a", b"after")
        assert [item.value for item in (await asyncio.wait_for(anext(watch), 1)).items] == [b"after"]
        await watch.aclose()

    Terminal(virtual, monkeypatch).do(script)


def test_only_a_watch_from_now_needs_a_leader_and_it_takes_no_place_from_another_replica(
    virtual: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    terminal = Terminal(virtual, monkeypatch)
    connection = terminal.connection
    connection.fault = lambda _node, message: (
        Unavailable("no majority") if isinstance(message, Query) and message.level == "linearizable" else None
    )
    kv = KvClient(connection, connection.targets, give_up_s=0.1)

    for start, kind in ((0, Query), (1, Watch)):
        connection.asked.clear()
        assert not terminal.do(lambda _kv, start=start: kv.changed(op.WatchFrom(b"a", start=start), 0))
        assert set(map(type, connection.asked)) == {kind}


@pytest.mark.parametrize(("given", "sought"), [(None, None), (Path("shop.yaml"), "shop.yaml")])
def test_connect_looks_for_the_given_topology(monkeypatch: pytest.MonkeyPatch, given: Any, sought: Any) -> None:
    def find_running(topology: str | None, *_more: object) -> None:
        raise LookupError(topology)

    monkeypatch.setattr(discovery, "find_running", find_running)

    with pytest.raises(LookupError) as raised:
        run(connect(given).__aenter__())
    assert raised.value.args == (sought,)


# --- leases and locks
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


# --- saved files and load
def test_an_empty_store_is_restored_without_a_request_and_blank_lines_are_skipped() -> None:
    caller = DirectCaller()

    run(export.put_all(caller.client, export.read([b"\n", *export.written(0, []), b" \n"], "file")))

    assert caller.asked == []
    with pytest.raises(UserError, match=r"use the zactor that wrote it$"):
        export.read([b'{"zactor_kv":2,"revision":0,"keys":0}'], "file")


@pytest.mark.parametrize(
    ("level", "read", "arguments"),
    [("linearizable", "get", 1), ("session", "get_session", 1), ("bounded", "get_bounded", 2)],
)
def test_a_load_records_each_operation_with_its_answer_in_the_given_shares(
    level: Any, read: str, arguments: int
) -> None:
    settings = load.LoadSettings(clients=3, keys=1, seconds=0.15, reads=0.2, swaps=0.5, level=level, bound_s=2.0)

    measured, history = drive(Door(), settings)

    calls = [operation.call for operation in history.operations()]
    counts = Counter(call.function for call in calls if call.known)
    assert [function for function, _ in counts.most_common()] == ["cas", "put", read]
    assert list(map(len, measured.latencies_ns.values())) == [counts[read], counts["put"], counts["cas"]]
    assert {call.arguments for call in calls if call.function == read} == {("0", 2000)[:arguments]}
    assert 0 < measured.swapped == sum(call.result[1] for call in calls if call.function == "cas") < counts["cas"]


def test_a_refused_operation_of_a_load_has_certainly_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(op, "STORE_SIZE_MAX", len(b"load"))
    settings = load.LoadSettings(clients=1, seconds=0.03, reads=0, swaps=0)

    measured, history = drive(Door(), settings)

    assert (measured.failed, measured.unknown) == ({"StoreFull": 3}, 0)
    assert [operation.outcome for operation in history.operations()] == ["failed"] * 3
    assert asyncio.run(load.run(Door(), [Ref("kv")], settings)) == measured
