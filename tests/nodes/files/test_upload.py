"""What a put reserves and sends, how it repairs a chain, and what it leaves behind. A frame is one block here."""

from __future__ import annotations

import asyncio
import io
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.clients import client, upload
from nodes.files.clients.client import FilesClient
from nodes.files.clients.source import SourceReader
from nodes.files.messages import (
    BLOCK_SIZE,
    FILE_SIZE_MAX,
    SMALL_SIZE_MAX,
    CopyChunk,
    FileTooLarge,
    LeaseExpired,
    MissingChunk,
    NoRoom,
    NotFound,
    ReopenChunk,
    SealChunk,
    StoreSmall,
    WriteChunk,
    index_of,
    inode_of,
)
from nodes.files.metaserver.health import Health, ServerHealth
from tests.nodes.files.timed import BYTES, CHUNK, NEVER_S, TimedCluster, changes_in, elapsed_s, timed
from zactor.errors import ConnectionLost
from zactor.message import Ref
from zactor.replication.messages import OpenSession, Renew, Submit

SESSION_SHIFTS = [0, -1000]
"""A later session has a higher number, unless the group has begun again."""


@pytest.fixture(autouse=True)
def _short_frames_and_window(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upload, "FRAME_SIZE", BLOCK_SIZE)
    monkeypatch.setattr(client, "WINDOW", 2)


def block_of(frame: WriteChunk) -> int:
    """Return the number of a frame's block in its file."""
    return (index_of(frame.chunk) * CHUNK + frame.offset) // BLOCK_SIZE


def once(what: int | type, act: Callable[[str, Any], object]) -> Callable[[str, Any], None]:
    """Return a hook that acts at the first frame with this number, or at the first message of this type."""
    acts = [act]

    def hook(server: str, message: Any) -> None:
        if acts and what == (block_of(message) if isinstance(message, WriteChunk) else type(message)):
            acts.pop()(server, message)

    return hook


def end_sessions(cluster: TimedCluster, shift: int) -> None:
    """End all sessions, and shift the numbers of the later ones."""
    cluster.end_sessions()
    cluster.sessions.origin += shift


def disconnect(server: str, _message: Any) -> None:
    raise ConnectionLost(f"{server} is away")


def refuse_for_lack_of_room(_server: str, _message: Any) -> None:
    raise NoRoom("the disk of the log is full")


async def blocks(count: int, pause_s: float = 0.0, error: Exception | None = None) -> AsyncIterator[bytes]:
    for start in range(0, count * BLOCK_SIZE, BLOCK_SIZE):
        await asyncio.sleep(pause_s)
        yield BYTES[start : start + BLOCK_SIZE]
    if error is not None:
        raise error


# --- while no server fails
@pytest.mark.parametrize(
    ("size", "said", "is_bytes", "begun", "allocated"),
    [
        (SMALL_SIZE_MAX, SMALL_SIZE_MAX, False, SMALL_SIZE_MAX, []),
        (SMALL_SIZE_MAX + 1, None, True, SMALL_SIZE_MAX + 1, []),
        (SMALL_SIZE_MAX + 1, CHUNK, True, CHUNK, []),
        (CHUNK + 1, None, True, CHUNK + 1, [1]),
        (2 * CHUNK, None, True, 2 * CHUNK, [CHUNK]),
        (2 * CHUNK + 5, None, True, 2 * CHUNK + 5, [CHUNK, 5]),
        (CHUNK // 2 - 1, None, False, None, []),
        (2 * CHUNK + 5, CHUNK, False, CHUNK, [CHUNK, CHUNK]),
    ],
)
@timed
async def test_a_put_reserves_what_it_needs_and_sends_each_frame_and_seal_once(size, said, is_bytes, begun, allocated):
    cluster = TimedCluster()
    content = BYTES[:size]
    shown = []

    await cluster.files.put(content if is_bytes else [content], "/a", size=said, progress=shown.append)

    chained = 0 if size <= SMALL_SIZE_MAX else size
    seals = [min(CHUNK, size - start) for start in range(0, chained, CHUNK)]
    assert cluster.sent(op.Begin) == [op.Begin((begun,))]
    assert [(each.index, each.size) for each in cluster.sent(op.Allocate)] == list(enumerate(allocated, 1))
    assert [block_of(each) * BLOCK_SIZE for each in cluster.sent(WriteChunk)] == list(range(0, chained, BLOCK_SIZE))
    assert [each.size for each in cluster.sent(SealChunk)] == seals
    assert cluster.sent(op.Rechain | op.Where | Renew) == []
    assert (await cluster.files.read("/a"), shown[-1]) == (content, size)


@pytest.mark.parametrize("size", [None, CHUNK + 1])
@timed
async def test_the_next_chain_is_asked_for_when_half_of_a_chunk_is_sent(size):
    cluster = TimedCluster()

    await cluster.files.put(blocks(5, pause_s=0.1), "/a", size=size)

    order = [
        block_of(each) if isinstance(each, WriteChunk) else "ask" for each in cluster.sent(WriteChunk | op.Allocate)
    ]
    assert order == [0, 1, 2, "ask", 3, 4]


@pytest.mark.parametrize(("window", "end_s"), [(1, 2), (32, 3)])
@timed
async def test_a_slow_seal_stops_the_source_after_a_few_chunks(window, end_s, monkeypatch):
    monkeypatch.setattr(client, "WINDOW", window)
    cluster = TimedCluster()
    cluster.slow({SealChunk: 1.0})

    put = asyncio.create_task(cluster.files.put(BYTES[: 5 * CHUNK], "/a"))
    await asyncio.sleep(0.5)

    assert len(cluster.sent(WriteChunk)) == 4 * (upload.SEALING_MAX + 1)
    await put
    assert [each.size for each in cluster.sent(SealChunk)] == [CHUNK] * 5
    assert elapsed_s() == end_s


@pytest.mark.parametrize("is_cancelled", [False, True])
@pytest.mark.parametrize(("slow", "count"), [(WriteChunk, 2), (SealChunk, 7)])
@timed
async def test_a_put_that_ends_early_leaves_no_request_and_no_reservation(slow, count, is_cancelled):
    cluster = TimedCluster()
    cluster.slow({slow: 1.0})
    source = BYTES[: count * BLOCK_SIZE] if is_cancelled else blocks(count, error=EOFError())

    with pytest.raises(TimeoutError if is_cancelled else EOFError):
        await asyncio.wait_for(cluster.files.put(source, "/a"), 0.5 if is_cancelled else 9)
    await asyncio.sleep(0.01)

    assert cluster.sent(slow) != []
    assert cluster.unanswered == {}
    await cluster.files.renew()
    assert cluster.namespace.writes.puts == {}


@timed
async def test_a_put_renews_its_session_while_an_answer_takes_long_and_stops_when_the_session_is_lost():
    cluster = TimedCluster()
    cluster.slow({WriteChunk: 8.0})
    await cluster.files.put(BYTES[: 2 * BLOCK_SIZE], "/a")
    assert len(cluster.sent(Renew)) == 3

    cluster.asked.clear()
    cluster.before = once(0, lambda _server, _message: cluster.end_sessions())
    with pytest.raises(LeaseExpired, match="the session was lost"):
        await cluster.files.put(BYTES[:CHUNK], "/b")
    assert len(cluster.sent(WriteChunk)) == 2


@pytest.mark.parametrize("shift", SESSION_SHIFTS)
@timed
async def test_a_put_does_not_go_on_in_a_session_that_another_call_has_opened(shift):
    cluster = TimedCluster()
    put = asyncio.create_task(cluster.files.put(blocks(4, pause_s=0.1), "/a", size=CHUNK))
    await asyncio.sleep(0.25)

    end_sessions(cluster, shift)
    await cluster.files.renew()
    await cluster.files.mkdir("/d")

    with pytest.raises(LeaseExpired, match="the session was lost"):
        await put
    assert cluster.sent(SealChunk) == []


# --- the repair of a chain
@timed
async def test_a_last_frame_of_one_byte_is_sent_again_if_it_is_lost():
    cluster = TimedCluster()
    cluster.before = once(1, disconnect)

    await cluster.files.put([BYTES[: BLOCK_SIZE + 1]], "/a")

    assert [block_of(each) for each in cluster.sent(WriteChunk)] == [0, 1, 1]
    assert await cluster.files.read("/a") == BYTES[: BLOCK_SIZE + 1]


@timed
async def test_a_chain_goes_on_without_its_dead_server_and_a_new_server_copies_the_sealed_chunk():
    cluster = TimedCluster(servers=4, copies=3)
    cluster.before = once(2, lambda _server, frame: cluster.kill(frame.chain[0].name))
    cluster.slow({WriteChunk: 0.01})

    await cluster.files.put(blocks(4, pause_s=0.1), "/a", size=CHUNK)

    head, first = next(each for each in cluster.asked if isinstance(each[1], WriteChunk))
    dead, tail = (each.name for each in first.chain)
    (new,) = cluster.servers.keys() - {head, dead, tail}
    later = [
        (server, type(message), getattr(message, "offset", None) or message.size, len(getattr(message, "chain", ())))
        for server, message in cluster.asked
        if getattr(message, "version", 0) == 2 or isinstance(message, CopyChunk)
    ]
    assert later == [
        *((server, ReopenChunk, 2 * BLOCK_SIZE, 0) for server in (head, dead, tail)),
        *((server, WriteChunk, 2 * BLOCK_SIZE, 0) for server in (head, tail)),
        (head, WriteChunk, 3 * BLOCK_SIZE, 1),
        (tail, WriteChunk, 3 * BLOCK_SIZE, 0),
        (head, SealChunk, CHUNK, 1),
        (tail, SealChunk, CHUNK, 0),
        (new, CopyChunk, CHUNK, 0),
    ]
    assert cluster.sent(op.Rechain)[-1].avoid == (dead,)
    assert (await cluster.files.content("/a")).chunks[0].servers == (head, tail, new)


@timed
async def test_a_later_acknowledgement_covers_a_lost_one_and_the_chunk_is_not_sealed_before_its_end():
    cluster = TimedCluster()
    cluster.after = once(0, disconnect)

    await cluster.files.put([BYTES[:CHUNK]], "/a")

    assert [block_of(each) for each in cluster.sent(WriteChunk)] == [0, 1, 2, 3]
    assert [each.size for each in cluster.sent(ReopenChunk | SealChunk)] == [2 * BLOCK_SIZE, CHUNK]
    assert await cluster.files.read("/a") == BYTES[:CHUNK]


@timed
async def test_a_chunk_without_acknowledged_bytes_tries_its_chain_again_and_then_any_other():
    cluster = TimedCluster()
    full = []

    def refuse(server: str, message: Any) -> None:
        if isinstance(message, WriteChunk) and full in ([], [server]):
            full[:] = [server]
            cluster.own(op.Lost(server))
            raise NoRoom("full")

    cluster.before = refuse
    await cluster.files.put([BYTES[:CHUNK]], "/a")

    assert [(each.keep, each.add) for each in cluster.sent(op.Rechain)] == [(tuple(full), 0), ((), 1)]
    assert cluster.sent(ReopenChunk) == []
    assert await cluster.files.read("/a") == BYTES[:CHUNK]


@pytest.mark.parametrize(("first", "raised"), [(NoRoom, NoRoom), (ConnectionLost, MissingChunk)])
@timed
async def test_a_chunk_that_all_servers_refuse_fails_a_stream_at_once_with_the_first_refusal(first, raised):
    cluster = TimedCluster()

    def drop(server: str, _frame: Any) -> None:
        cluster.servers[server].partials.clear()
        raise first("the chunk is dropped")

    cluster.before = once(2, drop)
    with pytest.raises(raised):
        await cluster.files.put([BYTES[:CHUNK]], "/a")

    assert elapsed_s() == 0


@pytest.mark.parametrize(("can_seek", "first_frames", "end_s"), [(False, 1, 20), (True, 2, upload.GO_BACK_S)])
@timed
async def test_a_stream_waits_for_the_only_server_of_its_chunk_and_a_file_soon_goes_elsewhere(
    can_seek, first_frames, end_s
):
    cluster = TimedCluster()

    def leave(server: str, _frame: Any) -> None:
        cluster.kill(server, is_known=True)
        asyncio.get_running_loop().call_later(20, cluster.restart, server)

    cluster.before = once(2, leave)
    await cluster.files.put(BYTES[:CHUNK] if can_seek else [BYTES[:CHUNK]], "/a")

    assert elapsed_s() == pytest.approx(end_s, abs=0.6)
    assert [block_of(each) for each in cluster.sent(WriteChunk)].count(0) == first_frames
    assert await cluster.files.read("/a") == BYTES[:CHUNK]


@timed
async def test_a_lost_chunk_is_written_again_under_a_new_version_while_the_chunk_before_it_is_finished():
    cluster = TimedCluster()
    lose_chunk = once(6, lambda server, frame: cluster.servers[server].partials.pop(frame.chunk))
    lose_seal = once(SealChunk, disconnect)
    cluster.before = lambda server, message: lose_chunk(server, message) or lose_seal(server, message)
    shown = []

    await cluster.files.put(BYTES[: 3 * CHUNK], "/a", progress=shown.append)

    starts = [(index_of(each.chunk), each.version) for each in cluster.sent(WriteChunk) if not each.offset]
    assert starts == [(0, 1), (1, 1), (1, 3), (2, 2)]
    assert [index_of(each.chunk) for each in cluster.sent(SealChunk)].count(0) == 2
    assert shown == list(range(BLOCK_SIZE, 3 * CHUNK + 1, BLOCK_SIZE))
    assert await cluster.files.read("/a") == BYTES[: 3 * CHUNK]


@timed
async def test_the_chunks_behind_one_that_is_lost_at_its_seal_are_written_again_and_reserved_only_once():
    cluster = TimedCluster()
    cluster.before = once(SealChunk, lambda server, seal: cluster.servers[server].partials.pop(seal.chunk))

    await cluster.files.put(BYTES[: 2 * CHUNK], "/a")

    assert [block_of(each) for each in cluster.sent(WriteChunk)] == 2 * list(range(8))
    assert [each.index for each in cluster.sent(op.Allocate)] == [1]
    assert await cluster.files.read("/a") == BYTES[: 2 * CHUNK]


@pytest.mark.parametrize(("silent_s", "versions"), [(7, [1] * 3), (NEVER_S, [1] * 12 + [2])])
@timed
async def test_a_seal_is_repeated_for_a_minute_before_its_chain_is_repaired(silent_s, versions):
    cluster = TimedCluster()

    def delay_s(_server: str, message: Any) -> float:
        return NEVER_S if isinstance(message, SealChunk) and message.version == 1 and elapsed_s() < silent_s else 0.0

    cluster.delay_s = delay_s
    await cluster.files.put(BYTES[:CHUNK], "/a")

    assert [each.version for each in cluster.sent(SealChunk)] == versions


# --- too few servers
@pytest.mark.parametrize(
    ("others", "size", "error", "words", "end_s"),
    [
        (("away", True), CHUNK, NoRoom, "", 30),
        (("lost", True), CHUNK, NoRoom, "; out of service: store/1", 0),
        (("lost", False), CHUNK, NoRoom, "; nothing can be put: 2 copies need", 0),
        (("away", True), FILE_SIZE_MAX + 1, FileTooLarge, "", 0),
    ],
)
@timed
async def test_a_put_waits_only_for_servers_that_may_come_back(others, size, error, words, end_s):
    cluster = TimedCluster(copies=2)
    cluster.own(op.Lost("store/1"), op.Lost("store/2"))
    state, is_linked = others
    servers = (ServerHealth("store/0", "up"), ServerHealth("store/1", state, is_linked=is_linked))
    cluster.health = Health(servers, 0, 0, 2)

    with pytest.raises(error) as raised:
        await cluster.files.put(BYTES[:CHUNK], "/a", size=size)

    assert words in str(raised.value)
    assert elapsed_s() == pytest.approx(end_s, abs=0.6)


@timed
async def test_full_servers_are_final_at_once_if_just_enough_are_up():
    cluster = TimedCluster(copies=3)
    cluster.own(op.Report("store/0", 1, "", 1 << 34, 1 << 34, 0))

    with pytest.raises(NoRoom):
        await cluster.files.put(BYTES[:CHUNK], "/a")

    assert (len(cluster.sent(op.Begin)), elapsed_s()) == (2, 0)


# --- small files
@timed
async def test_small_puts_are_begun_ahead_as_far_as_they_are_needed_and_not_on_a_server_that_has_failed():
    cluster = TimedCluster()
    ahead = []
    for _ in range(4):
        await cluster.files.put(b"1", "/a")
        ahead.append(len(cluster.namespace.writes.puts))
    assert ahead == [0, 1, 1, 1]

    await asyncio.gather(*(cluster.files.put(b"1", "/a") for _ in range(4)))
    (dead,) = (await cluster.files.content("/a")).chunks[0].servers
    cluster.kill(dead, is_known=True)
    cluster.asked.clear()
    for _ in range(3):
        await cluster.files.put(b"2", "/a")

    assert [server for server, _ in cluster.asked].count(dead) == 1
    assert len(cluster.sent(op.Abandon)) == 3


@pytest.mark.parametrize("shift", SESSION_SHIFTS)
@timed
async def test_a_small_put_begins_again_after_a_lost_session_but_not_after_it_was_abandoned(shift):
    cluster = TimedCluster()
    cluster.after = once(StoreSmall, lambda _server, _message: end_sessions(cluster, shift))
    await cluster.files.put(b"1", "/a")
    assert (len(cluster.sent(StoreSmall)), await cluster.files.read("/a")) == (2, b"1")

    files = FilesClient(cluster, Ref("metadata"))
    cluster.slow({StoreSmall: 1.0})
    put = asyncio.create_task(files.put(b"2", "/a"))
    await asyncio.sleep(0.5)
    await files.change([op.Abandon(inode_of(cluster.sent(StoreSmall)[-1].chunk))])
    with pytest.raises(LeaseExpired):
        await put


# --- the session
@timed
async def test_a_cancelled_put_is_abandoned_by_the_first_renewal_that_succeeds_and_only_in_its_session():
    cluster = TimedCluster()
    cluster.slow({WriteChunk: 1.0})
    for is_lost in (False, True):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(cluster.files.put(BYTES[:CHUNK], "/a"), 0.5)
        cluster.asked.clear()
        if is_lost:
            cluster.end_sessions()
        else:
            cluster.before = once(Submit, refuse_for_lack_of_room)
            with pytest.raises(NoRoom):
                await cluster.files.renew()
        await cluster.files.renew()
        assert (cluster.namespace.writes.puts, cluster.sent(OpenSession)) == ({}, [])


@pytest.mark.parametrize("count", [op.OPERATIONS_MAX - 1, op.OPERATIONS_MAX])
@timed
async def test_a_client_at_the_level_session_makes_as_many_changes_in_a_request_as_any_other(count):
    cluster = TimedCluster()

    outcomes = await FilesClient(cluster, Ref("metadata"), level="session").change([op.SetMode("/", 0o700)] * count)

    assert outcomes == [op.Done()] * count
    assert len(changes_in(cluster.asked[-1][1])) == op.OPERATIONS_MAX


@timed
async def test_missing_folders_are_made_only_on_request_and_only_below_the_given_one():
    files = TimedCluster().files
    for parents in (False, "/a"):
        with pytest.raises(NotFound):
            await files.create("/a/b/c", parents=parents)

    await files.create("/a/b/\udcff", parents=True)
    await files.create("/a/d/e", parents="/a")

    assert [len(each.name.encode()) for each in (await files.keys("/a", "b")).items] == [len("b/") + 4]


# --- sources
class Pieces:
    """A file that is none of `io`, whose reads return these values."""

    def __init__(self, *pieces: bytes | None) -> None:
        self._pieces = iter(pieces)

    def read(self, _size: int) -> bytes | None:
        return next(self._pieces)

    def tell(self) -> int:
        return 0

    def seekable(self) -> bool:
        return False


def in_one_buffer(content: bytes, wrap: Callable[[bytearray], Any]) -> Iterator[Any]:
    file = io.BytesIO(content)
    buffer = bytearray(4)
    while file.readinto(buffer):
        yield wrap(buffer)


@pytest.mark.parametrize(
    "source",
    [
        lambda: Pieces(b"ab", b"c", b"def", b"gh", b"", b"typed after Ctrl-D"),
        lambda: Pieces(b"abc", b"def", b"gh", None),
        lambda: in_one_buffer(b"abcdefgh", lambda buffer: buffer),
        lambda: in_one_buffer(b"abcdefgh", memoryview),
    ],
    ids=["a terminal", "None at the end", "one bytearray", "views of one bytearray"],
)
@timed
async def test_a_source_is_read_exactly_up_to_its_first_end(source):
    reader = SourceReader(source(), lambda: asyncio.sleep(0))

    assert [await reader.read(3) for _ in range(4)] == [b"abc", b"def", b"gh", b""]
    assert not reader.can_go_back


@pytest.mark.parametrize("piece", ["text", "", 0])
@timed
async def test_pieces_that_are_no_bytes_are_refused(piece):
    with pytest.raises(TypeError, match=f"each piece of the source must be bytes, not {type(piece).__name__}"):
        await TimedCluster().files.put([piece], "/a")
