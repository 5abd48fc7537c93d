"""What a read asks for and whom, which version it keeps, and when a request with bytes is given up."""

from __future__ import annotations

import asyncio
import io
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import msgspec
import pytest

from nodes.files import operations as op
from nodes.files.chunks import content_crc
from nodes.files.clients import download, fsck
from nodes.files.clients.client import FilesClient, IdClient
from nodes.files.clients.download import Download, ReadState
from nodes.files.clients.layout import FileLayout
from nodes.files.clients.splicing_user import TrialSplice
from nodes.files.clients.transfers import Transfer, TransferWatch
from nodes.files.messages import (
    BLOCK_SIZE,
    HOLE,
    READ_SIZE,
    FileRange,
    Piece,
    ReadChecksums,
    ReadChunk,
    ReadSmall,
    Replaced,
)
from tests.nodes.files.test_upload import SESSION_SHIFTS, end_sessions
from tests.nodes.files.timed import BYTES, CHUNK, NEVER_S, TimedCluster, elapsed_s, timed
from zactor.errors import AskTimeout, Corrupt, Refused
from zactor.message import Ref
from zactor.replication.messages import Query, Renew

SERVERS = ("store/0", "store/1")

OTHERS = sorted((BYTES[shift : shift + CHUNK] for shift in range(16)), key=content_crc)
"""Contents of a chunk. The checksum of the right one lies between those of the first and the last."""


def stored(cluster: TimedCluster, count: int) -> dict[int, op.Chunk]:
    """Give both servers the chunks 1 to `count`, each with the first bytes of `BYTES`."""
    for name in SERVERS:
        cluster.servers[name].sealed |= dict.fromkeys(range(1, count + 1), BYTES[:CHUNK])
    return {number: op.Chunk(number, CHUNK, content_crc(BYTES[:CHUNK]), SERVERS) for number in range(1, count + 1)}


async def fetch(
    cluster: TimedCluster,
    chunks: dict[int, op.Chunk],
    ranges: Sequence[tuple[int, int, int]],
    moved_to: tuple[str, ...] | None = None,
    state: ReadState | None = None,
    sink: io.BytesIO | None = None,
) -> bytes:
    """Download ranges, each given as chunk, offset and size."""
    sink = sink or io.BytesIO()
    state = state or ReadState()

    async def take(piece: bytes) -> None:
        sink.write(piece)

    async def locate(chunk: op.Chunk) -> op.Chunk:
        return msgspec.structs.replace(chunk, servers=moved_to or chunk.servers)

    with state.window:
        wanted = [FileRange(0, size, chunk, offset) for chunk, offset, size in ranges]
        await Download(cluster, state, locate).run(chunks, wanted, take)
    return sink.getvalue()


# --- what is asked
@pytest.mark.parametrize(
    ("ranges", "pieces", "checksums"),
    [
        ([(1, 0, CHUNK)], [(1, 0, 4)], []),
        ([(1, BLOCK_SIZE - 1, 2), (1, 3 * BLOCK_SIZE, 1)], [(1, 0, 2), (1, 3, 1)], [1]),
        ([(1, 5, 1), (1, 0, 1), (1, BLOCK_SIZE - 1, 2)], [(1, 0, 1), (1, 1, 1)], [1]),
        ([(1, BLOCK_SIZE, 1), (1, BLOCK_SIZE - 1, 1)], [(1, 1, 1), (1, 0, 1)], [1]),
        ([(1, 0, 1), (2, 0, 1), (1, 1, 1)], [(1, 0, 1), (2, 0, 1)], [1, 2]),
        ([(1, 0, 1), (2, 0, 1), (3, 0, 1), (1, 1, 1)], [(1, 0, 1), (2, 0, 1), (3, 0, 1), (1, 0, 1)], [1, 2, 3]),
    ],
)
@timed
async def test_a_read_asks_for_whole_blocks_and_their_checksums_in_one_round(ranges, pieces, checksums, monkeypatch):
    monkeypatch.setattr(download, "RECENT_MAX", 2)
    cluster = TimedCluster()
    cluster.slow({ReadChunk: 1.0, ReadChecksums: 1.0})

    content = await fetch(cluster, stored(cluster, 3), ranges)

    asked = [(each.chunk, each.offset / BLOCK_SIZE, each.size / BLOCK_SIZE) for each in cluster.sent(ReadChunk)]
    assert content == b"".join(BYTES[offset : offset + size] for _, offset, size in ranges)
    assert (asked, [each.chunk for each in cluster.sent(ReadChecksums)], elapsed_s()) == (pieces, checksums, 1)


@timed
async def test_a_read_has_a_window_of_pieces_and_a_client_has_a_bounded_cache_of_checksums(monkeypatch):
    monkeypatch.setattr(download, "KNOWN_MAX", 2)
    cluster = TimedCluster()
    cluster.slow({ReadChunk: 1.0})
    chunks = stored(cluster, download.WINDOW + 2)
    state = ReadState()

    await fetch(cluster, chunks, [(number, 0, 1) for number in chunks], state=state)

    assert cluster.most_at_once[ReadChunk] == download.WINDOW
    assert [number for number in chunks if state.checksums(number)] == list(chunks)[-2:]


@pytest.mark.parametrize("is_cancelled", [False, True])
@timed
async def test_a_read_that_ends_early_leaves_no_request(is_cancelled):
    cluster = TimedCluster()
    cluster.delay_s = lambda _server, message: message.chunk + isinstance(message, ReadChecksums)
    sink = io.BytesIO()
    sink.close()
    ranges = [(1, 0, 1), (HOLE, 0, 1), (2, 0, 1)]

    with pytest.raises(TimeoutError if is_cancelled else ValueError):
        await asyncio.wait_for(fetch(cluster, stored(cluster, 2), ranges, sink=sink), 0.5 if is_cancelled else 9)
    await asyncio.sleep(0.01)

    assert cluster.unanswered == {}


@pytest.mark.parametrize(
    ("start", "end", "parts"),
    [(0, 10, [(1, 0, 10)]), (9, 11, [(1, 9, 1), (2, 0, 1)]), (10, 99, [(2, 0, 5)]), (15, 99, []), (3, 3, [])],
)
def test_a_layout_has_no_empty_range_at_the_ends_of_chunks(start: int, end: int, parts: list[Any]) -> None:
    chunks = (op.Chunk(1, 10, 0, ()), op.Chunk(2, 5, 0, ()))
    layout = FileLayout(op.Content(op.Stat("a", 1, "file", 15, 0, 0), chunks))

    assert [(each.chunk, each.offset, each.size) for each in layout.between(start, end)] == parts
    assert list(FileLayout(op.Content(op.Stat("a", 1, "file", 0, 0, 0), ())).between(start, end)) == []


# --- bad copies
@timed
async def test_a_server_that_has_failed_is_avoided_until_it_has_answered_again():
    cluster = TimedCluster()
    chunks = stored(cluster, 2)
    state = ReadState()

    async def servers_asked(dead: str | None) -> list[str]:
        for name in SERVERS:
            cluster.servers[name].is_up = name != dead
        cluster.asked.clear()
        await fetch(cluster, chunks, [(2, 0, CHUNK)], state=state)
        return [server[-1] for server, _ in cluster.asked]

    asked = [await servers_asked(dead) for dead in (None, "store/0", None, "store/1", None)]
    assert asked == [["0"], ["0", "1"], ["1"], ["1", "0"], ["0"]]


@pytest.mark.parametrize(
    ("content", "size", "words"),
    [
        (BYTES[:BLOCK_SIZE], CHUNK, f"{BLOCK_SIZE} bytes at offset 0; expected {CHUNK}"),
        (OTHERS[0], CHUNK, "its checksum does not match the file's metadata"),
        (OTHERS[-1], CHUNK, "its checksum does not match the file's metadata"),
        (OTHERS[0], 1, "its checksum does not match the file's metadata"),
        (OTHERS[-1], 1, "its checksum does not match the file's metadata"),
        (BYTES[:BLOCK_SIZE], 1, "its checksum does not match the file's metadata"),
    ],
    ids=["cut", "lower, whole", "higher, whole", "lower, part", "higher, part", "too few checksums"],
)
@timed
async def test_wrong_copies_are_asked_once_each_and_the_error_says_what_is_wrong(content, size, words):
    cluster = TimedCluster()
    chunks = stored(cluster, 1)
    for name in SERVERS:
        cluster.servers[name].sealed[1] = content

    with pytest.raises(Corrupt, match=words):
        await fetch(cluster, chunks, [(1, 0, size)])

    assert len(cluster.sent(ReadChunk)) == 2


@timed
async def test_a_copy_that_is_longer_than_its_chunk_is_reported_with_its_size():
    cluster = TimedCluster()
    chunks = stored(cluster, 1)
    for server in cluster.servers.values():
        server.read = lambda _message: Piece(BYTES[: CHUNK + 1], ())

    with pytest.raises(Corrupt, match=f"{CHUNK + 1} bytes at offset 0; expected {CHUNK}"):
        await fetch(cluster, chunks, [(1, 0, CHUNK)])


@timed
async def test_a_chunk_without_servers_is_looked_up_again_and_is_corrupt_if_it_still_has_none():
    cluster = TimedCluster()
    chunks = {1: msgspec.structs.replace(stored(cluster, 1)[1], servers=())}

    assert await fetch(cluster, chunks, [(1, 0, 9)], moved_to=SERVERS) == BYTES[:9]
    with pytest.raises(Corrupt, match="has no copy"):
        await fetch(cluster, chunks, [(1, 0, 9)])


# --- pins
@pytest.mark.parametrize(
    ("size", "level", "pins"),
    [(READ_SIZE, "linearizable", 0), (READ_SIZE + 1, "linearizable", 2), (READ_SIZE + 1, "eventual", 0)],
)
@timed
async def test_only_a_large_file_is_pinned_and_only_by_a_client_that_needs_a_leader(size, level, pins):
    cluster = TimedCluster()
    await cluster.files.put(BYTES[:size], "/a")
    files = FilesClient(cluster, Ref("metadata"), level=level)
    sink = io.BytesIO()
    shown = []

    await files.get("/a", sink, offset=size - 3, progress=shown.append)
    assert sink.getvalue() == await files.read("/a", size - 3) == BYTES[size - 3 : size]
    async with await files.open("/a", pin=False) as reader:
        await reader.read(0, 1)

    assert (len(cluster.sent(op.Pin)), len(cluster.sent(op.Unpin)), shown[-1]) == (pins, pins, size)


@pytest.mark.parametrize("shift", SESSION_SHIFTS)
@timed
async def test_a_reader_releases_its_own_pin_once_and_no_other(shift):
    cluster = TimedCluster()
    files = cluster.files
    await files.put(b"1", "/a")

    with suppress(EOFError):
        async with await files.open("/a") as reader:
            raise EOFError
    assert len(cluster.sent(op.Unpin)) == 1
    await reader.close()
    with suppress(asyncio.CancelledError):
        async with await files.open("/a", pin=False):
            raise asyncio.CancelledError
    await files.renew()
    outdated = await files.open("/a")
    end_sessions(cluster, shift)
    await files.renew()
    await files.open("/a")
    await outdated.close()

    assert len(cluster.sent(op.Unpin)) == 1


@pytest.mark.parametrize("change", ["none", "put", "rename", "remove", "mkdir"])
@pytest.mark.parametrize("shift", SESSION_SHIFTS)
@timed
async def test_a_reader_without_its_session_pins_the_same_version_again_or_raises_replaced(change, shift):
    cluster = TimedCluster()
    files = cluster.files
    await files.put(b"older", "/b")
    await files.put(b"old", "/a")
    reader = await files.open("/a")
    unpinned = await files.open("/a", pin=False)
    end_sessions(cluster, shift)
    await files.renew()
    await files.mkdir("/d")  # opens the next session
    if change == "none":
        assert [await each.read(0, 9) for each in (reader, reader, unpinned)] == [b"old"] * 3
        assert len(cluster.sent(op.Pin)) == 2
        return
    if change == "rename":
        await files.rename("/b", "/a")
    else:
        await (files.put(b"new", "/a") if change == "put" else files.remove("/a"))
    if change == "mkdir":
        await files.mkdir("/a")

    for _ in range(2):
        with pytest.raises(Replaced):
            await reader.read(0, 9)
    await reader.close()
    assert op.Unpin(reader.stat.inode) not in cluster.sent(op.Unpin)
    assert len(cluster.sent(op.Unpin)) == (2 if change in ("put", "rename") else 0), "each read has pinned the other"


@pytest.mark.parametrize(("name", "other"), [("/first", "/second"), ("/second", "/first")])
@timed
async def test_a_reader_without_a_pin_does_not_go_on_in_an_older_or_newer_file_that_has_taken_the_name(name, other):
    cluster = TimedCluster()
    for path in ("/first", "/second"):
        await cluster.files.put(path.encode(), path)
    reader = await cluster.files.open(name, pin=False)
    await cluster.files.rename(other, name)
    for server in cluster.servers.values():
        server.sealed.pop(reader.chunks[0].chunk, None)

    with pytest.raises(Replaced):
        await reader.read(0, 6)


@pytest.mark.parametrize("shift", SESSION_SHIFTS)
@timed
async def test_a_reader_by_id_pins_again_only_in_a_new_session_and_renews_it_during_a_slow_read(shift):
    cluster = TimedCluster()
    stat = await cluster.files.put(BYTES[:BLOCK_SIZE], "/a")
    _, reader = await IdClient(cluster.files).open(0, stat.id, None, pin=True)
    cluster.slow({ReadChunk: 8.0})

    await reader.read(0, 9)
    assert (len(cluster.sent(op.PinFile)), len(cluster.sent(Renew))) == (1, 3)
    end_sessions(cluster, shift)
    await cluster.files.renew()
    await cluster.files.mkdir("/d")  # opens the next session
    await reader.read(0, 9)
    assert len(cluster.sent(op.PinFile)) == 2


@timed
async def test_a_pinned_reader_waits_for_its_server_although_the_leader_cannot_locate_a_removed_file():
    cluster = TimedCluster()
    await cluster.files.put(b"old", "/a")
    reader = await cluster.files.open("/a")
    await cluster.files.remove("/a")
    (server,) = reader.chunks[0].servers
    cluster.kill(server)
    asyncio.get_running_loop().call_later(1, cluster.restart, server)

    def refuse(_server: str, message: Any) -> None:
        if isinstance(message, Query) and isinstance(op.decode_question(message.body), op.GetPinned):
            raise Refused("this is no query to a namespace")

    cluster.before = refuse
    assert await reader.read(0, 9) == b"old"


@timed
async def test_a_small_file_that_is_replaced_during_its_read_is_read_again_without_a_pin():
    cluster = TimedCluster()
    await cluster.files.put(b"old", "/a")
    cluster.slow({Query: 1.0})
    read = asyncio.create_task(cluster.files.read("/a"))
    await asyncio.sleep(0.5)
    for server in cluster.servers.values():
        server.sealed.clear()
    await cluster.files.put(b"new", "/a")

    assert (await read, cluster.sent(op.Pin)) == (b"new", [])


# --- checks
@pytest.mark.parametrize("known_max", [0, download.KNOWN_MAX])
@timed
async def test_the_checksums_of_a_spliced_file_fit_its_bytes_and_only_cut_blocks_are_read(known_max, monkeypatch):
    monkeypatch.setattr(download, "KNOWN_MAX", known_max)
    cluster = TimedCluster()
    splice = TrialSplice(2 * CHUNK, 2 * CHUNK + BLOCK_SIZE + 7, [(BLOCK_SIZE + 5, b"new")])
    await splice.store(cluster.files, await cluster.files.put(BYTES[: 2 * CHUNK], "/a"))
    content = io.BytesIO(splice.applied(BYTES))

    spans = await (await cluster.files.open("/a")).checksums()

    first_chunk = [BLOCK_SIZE, BLOCK_SIZE, 2 * BLOCK_SIZE] if known_max else [CHUNK]
    assert [span.size for span in spans] == [*first_chunk, CHUNK, BLOCK_SIZE + 7]
    assert [span.crc for span in spans] == [content_crc(content.read(span.size)) for span in spans]


@pytest.mark.parametrize(("verify", "problems"), [(False, 0), (True, 2)])
@timed
async def test_a_check_counts_no_link_and_reads_the_blocks_only_to_verify(verify, problems):
    cluster = TimedCluster()
    await cluster.files.put(b"1", "/a")
    await cluster.files.symlink("/link", "a")

    def damage(_server: str, message: Any) -> None:
        if isinstance(message, ReadChunk) or (isinstance(message, ReadSmall) and not message.only_checksums):
            raise Corrupt("block 0 is damaged")

    cluster.before = damage
    report = await cluster.checked(verify=verify)

    assert (report.files, report.chunks, report.copies, len(report.problems)) == (1, 1, 1, problems)


@pytest.mark.parametrize(("verify", "kind", "at_once"), [(False, ReadChecksums, 2), (True, ReadChunk, 1)])
@timed
async def test_a_check_asks_for_several_chunks_at_once_but_reads_only_one(verify, kind, at_once, monkeypatch):
    monkeypatch.setattr(fsck, "AT_ONCE", 2)
    cluster = TimedCluster()
    await cluster.files.put(BYTES[: 3 * CHUNK], "/a")

    report = await cluster.checked(verify=verify)

    assert (report.chunks, report.problems, cluster.most_at_once[kind]) == (3, [], at_once)


@timed
async def test_problems_are_found_behind_the_first_page_of_names():
    cluster = TimedCluster(copies=3)
    await cluster.files.change([op.Create(f"/{number}") for number in range(op.GetProblems().limit)])
    await cluster.files.put(b"1", "/last")
    cluster.kill("store/0", is_known=True)

    assert [each.path async for each in cluster.files.problems()] == ["/last"]


# --- slow and silent servers. On the slowest path a block takes 4 s, and each request has a patience of 5 s besides.
def ask(watch: TransferWatch, blocks: float, servers: Sequence[str] = SERVERS[:1]) -> Any:
    size = int(blocks * BLOCK_SIZE)
    return watch.ask(ReadChunk(chunk=1, offset=0, size=size), Transfer([Ref(each) for each in servers], 1, size), 5.0)


async def end_of(answer: Any) -> tuple[float, str]:
    try:
        await answer
    except AskTimeout as error:
        return elapsed_s(), str(error).removeprefix("chunk 0000000000000001: ")
    return elapsed_s(), "answered"


@pytest.mark.parametrize(
    ("blocks", "answer_s", "silent", "probed_s", "end"),
    [
        (2, 1.9, "store/0", [], (1.9, "answered")),
        (2, 3.0, "store/0", [2], (5, "answered")),
        (2, 7.0, "", [2, 4, 6], (7, "answered")),
        (2, NEVER_S, "store/0", [2], (5, "store/0 is silent")),
        (2, NEVER_S, "store/1", [2], (5, "store/1 is silent")),
        (2, NEVER_S, "", [2, 4, 6, 8, 10, 12], (13.5, "store/0 has made no progress for 14 s")),
        (1 + 1 / BLOCK_SIZE, NEVER_S, "store/0", [2], (5, "store/0 is silent")),
        (1, NEVER_S, "store/0", [], (9.5, "store/0 has made no progress for 10 s")),
    ],
)
@timed
async def test_a_request_ends_when_a_probe_of_its_chain_fails_or_its_bytes_are_overdue(
    blocks, answer_s, silent, probed_s, end
):
    cluster = TimedCluster()
    stored(cluster, 1)
    probes = []

    def delay_s(server: str, message: Any) -> float:
        if isinstance(message, ReadChunk):
            return answer_s
        if server == "store/0":
            probes.append(elapsed_s())
        return NEVER_S if server == silent else 0.0

    cluster.delay_s = delay_s
    answer = ask(TransferWatch(cluster), blocks, SERVERS)
    assert not answer.done

    assert await end_of(answer) == (pytest.approx(end[0]), end[1])
    await asyncio.sleep(0.01)
    assert (probes, answer.done, cluster.unanswered) == (probed_s, True, {})


@timed
async def test_an_answer_gives_more_time_to_the_requests_behind_it_and_not_to_later_ones():
    cluster = TimedCluster()
    stored(cluster, 1)
    cluster.delay_s = lambda _server, message: {4 * BLOCK_SIZE: 1.0, BLOCK_SIZE: NEVER_S}[message.size]
    watch = TransferWatch(cluster)

    assert [(await end_of(each))[0] for each in [ask(watch, 4), ask(watch, 1)]] == [1, 1 + 5 + 16 + 0.5]
    assert (await end_of(ask(watch, 1)))[0] == 22.5 + 5 + 4 + 0.5
    await ask(watch, 4)
    assert (await end_of(ask(watch, 1)))[0] == 33 + 5 + 4 + 0.5


@timed
async def test_a_failed_probe_ends_all_earlier_requests_at_once_and_no_later_one():
    cluster = TimedCluster()
    stored(cluster, 1)
    cluster.slow({ReadChunk: NEVER_S, ReadChecksums: NEVER_S})
    watch = TransferWatch(cluster)

    assert [await end_of(each) for each in [ask(watch, 2), ask(watch, 2)]] == [(5, "store/0 is silent")] * 2
    cluster.slow({ReadChunk: 1.0})
    assert await end_of(ask(watch, 2)) == (6, "answered")
