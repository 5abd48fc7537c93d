"""The pages and watches of a client never mix two stores, and never go back in time."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from nodes.kv import KvClient, connect
from nodes.kv import operations as op
from tests.nodes.kv.machine import Machine, S
from tests.nodes.kv.terminal import Terminal
from tests.nodes.kv.test_copies import Answer, DirectCaller
from tests.nodes.raft.disks import run
from zactor.live.home import discovery
from zactor.replication.messages import OtherGroup, Query, Unavailable, Watch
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
