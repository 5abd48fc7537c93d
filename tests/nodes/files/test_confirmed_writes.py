"""A put counts a copy only when its server has confirmed it, and a session never reads behind what it has seen."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from nodes.files.clients.metadata import LATER_MAX, MetadataClient
from nodes.files.messages import FRAME_SIZE, SMALL_SIZE_MAX, CopyChunk, ReopenChunk, SealChunk, StoreSmall, WriteChunk
from nodes.files.operations import Abandon, Create, GetStat, Stat
from tests.nodes.files.standins import Cluster
from tests.nodes.files.test_client import check_copies, content_of, count, get, put, run
from zactor.errors import AskTimeout, ConnectionLost, Refused
from zactor.message import Message, Ref
from zactor.replication.messages import Query, Submit

CONTENT = content_of(2 * FRAME_SIZE + 5)


def failing(cluster: Cluster, *faults: tuple[type[Message[Any]], Exception], is_done: bool = False) -> list[Any]:
    """Let the next message of each kind fail in turn, but no first frame; with `is_done`, after its work."""
    left = list(faults)

    def fail(_server: str, message: Message[Any]) -> None:
        if left and isinstance(message, left[0][0]) and getattr(message, "offset", None) != 0:
            raise left.pop(0)[1]

    setattr(cluster, "after" if is_done else "before", fail)
    return left


@pytest.mark.parametrize("is_done", [False, True])
@pytest.mark.parametrize(
    "kinds",
    [
        (WriteChunk, ReopenChunk),
        (WriteChunk, ReopenChunk, CopyChunk),
        (WriteChunk, ReopenChunk, SealChunk),
        (SealChunk, SealChunk),
        (SealChunk, ReopenChunk, CopyChunk, CopyChunk),
    ],
)
def test_a_failure_during_the_repair_of_a_failure_leaves_no_false_copy(kinds: tuple[Any, ...], is_done: bool) -> None:
    cluster = Cluster()
    left = failing(cluster, *[(kind, ConnectionLost("away")) for kind in kinds], is_done=is_done)

    put(cluster, CONTENT)

    assert not left
    check_copies(cluster)
    assert get(cluster) == CONTENT


def test_a_slow_seal_is_repeated_and_costs_no_server_its_place() -> None:
    cluster = Cluster(servers=1, copies=1)
    failing(cluster, (SealChunk, AskTimeout("slow")), (SealChunk, AskTimeout("slow")))

    put(cluster, CONTENT)

    assert (count(cluster, SealChunk), count(cluster, ReopenChunk)) == (3, 0)
    check_copies(cluster, 1)


def test_no_seal_is_sent_while_a_frame_of_its_chunk_is_under_way() -> None:
    cluster = Cluster()
    in_flight = []
    cluster.before = lambda _, message: in_flight.append(cluster.in_flight) if isinstance(message, SealChunk) else None

    put(cluster, CONTENT)

    assert in_flight == [0, 0]


def test_a_small_file_has_all_copies_although_the_replacement_of_a_server_fails_too() -> None:
    cluster = Cluster(servers=4)
    failing(cluster, *[(StoreSmall, ConnectionLost("away"))] * 3)

    put(cluster, b"small")

    check_copies(cluster)


def test_a_small_file_is_put_although_the_puts_that_were_begun_ahead_have_ended() -> None:
    cluster = Cluster()

    async def work(files: Any) -> None:
        for number in range(5):
            await files.put(b"x", f"/{number}")
        ahead = list(cluster.namespace.writes.puts)
        assert ahead
        await files.change([Abandon(inode) for inode in ahead])
        await files.put(b"last", "/a")

    run(cluster, work)

    assert get(cluster) == b"last"


def test_a_session_asks_for_the_newest_state_that_it_has_written_or_read() -> None:
    cluster = Cluster()
    client = MetadataClient(cluster, Ref("metadata"), "session")

    async def work() -> None:
        await client.change(Create("/a"), Stat)
        cluster.own(Create("/b"))
        await client.query(GetStat("/b"), Stat)
        client.saw(1)
        await client.query(GetStat("/b"), Stat)

    asyncio.run(work())

    written, read = [message.at_least for _, message in cluster.asked if isinstance(message, Query)]
    assert 1 < written < read


def test_postponed_changes_are_all_sent_also_after_a_failed_request() -> None:
    cluster = Cluster()
    client = MetadataClient(cluster, Ref("metadata"))

    async def work() -> None:
        for inode in (await client.begin((1,) * LATER_MAX)).inodes + (await client.begin((1,))).inodes:
            client.later(Abandon(inode))
        failing(cluster, (Submit, Refused("no")))
        with pytest.raises(Refused):
            await client.catch_up()
        await client.catch_up()
        assert len(cluster.namespace.writes.puts) == 1
        await client.catch_up()

    asyncio.run(work())

    assert not cluster.namespace.writes.puts


@pytest.mark.parametrize("size", [None, 1, SMALL_SIZE_MAX, 10 * FRAME_SIZE])
@pytest.mark.parametrize("true_size", [10, SMALL_SIZE_MAX + 1, len(CONTENT)])
def test_a_put_stores_what_its_source_gives_whatever_size_was_expected(size: int | None, true_size: int) -> None:
    cluster = Cluster(chunk_size=FRAME_SIZE)

    put(cluster, CONTENT[:true_size], size=size)

    assert get(cluster, offset=3) == CONTENT[3:true_size]
    assert run(cluster, lambda files: files.read("/a", 3, 4)) == CONTENT[3:7]
