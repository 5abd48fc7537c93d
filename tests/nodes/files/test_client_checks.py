"""A client believes no server's bytes without their checksum, and a check names every copy that is not right."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from io import BytesIO
from typing import Any

import pytest

from nodes.files.chunks import block_checksums
from nodes.files.clients import download, fsck
from nodes.files.clients.client import FilesClient
from nodes.files.clients.download import ReadState
from nodes.files.clients.source import SourceReader
from nodes.files.clients.windows import SharedWindow
from nodes.files.messages import BLOCK_SIZE, BadPath, MissingChunk, Piece, ReadChecksums, ReadChunk
from nodes.files.operations import Chunk, Remove
from nodes.files.paths import NAME_SIZE_MAX, PATH_SIZE_MAX, plain_name, split, split_target
from nodes.files.s3 import uploads
from tests.nodes.files.standins import Cluster
from tests.nodes.files.test_client import content_of, get, put, run
from zactor.errors import Corrupt

CONTENT = content_of(2 * BLOCK_SIZE + 5)
FLIPPED = bytes([CONTENT[0] ^ 1]) + CONTENT[1:]


def read(cluster: Cluster, offset: int, size: int) -> bytes:
    async def work(files: FilesClient) -> bytes:
        return await (await files.open("/a")).read(offset, size)

    return run(cluster, work)


# --- reads
@pytest.mark.parametrize("size", [BLOCK_SIZE, len(CONTENT)], ids=["part", "whole"])
@pytest.mark.parametrize(
    "spoil",
    [
        lambda piece: Piece(FLIPPED[: len(piece.content)], piece.checksums),
        lambda piece: Piece(FLIPPED[: len(piece.content)], block_checksums(FLIPPED[: len(piece.content)])),
        lambda piece: Piece(piece.content[:-1], piece.checksums),
    ],
    ids=["flipped", "with fitting checksums", "short"],
)
def test_a_piece_that_changed_on_its_way_is_never_delivered(size: int, spoil: Callable[[Piece], Piece]) -> None:
    cluster = Cluster()
    put(cluster, CONTENT)
    for server in cluster.servers.values():
        server.read = lambda message, right=server.read: spoil(right(message))

    with pytest.raises(Corrupt):
        read(cluster, 0, size)


def test_a_range_is_exact_at_each_end_of_a_block_and_of_a_chunk() -> None:
    cluster = Cluster(chunk_size=2 * BLOCK_SIZE)
    put(cluster, CONTENT)
    edges = [0, BLOCK_SIZE - 1, BLOCK_SIZE, 2 * BLOCK_SIZE - 1, 2 * BLOCK_SIZE, 2 * BLOCK_SIZE + 1, len(CONTENT)]

    for start, end in ((start, end) for start in edges for end in edges if start < end):
        assert read(cluster, start, end - start) == CONTENT[start:end], (start, end)


@pytest.mark.parametrize("damaged", [0, 1])
def test_a_damaged_copy_is_reported_although_the_other_copy_is_only_missing(damaged: int) -> None:
    cluster = Cluster(servers=2)
    put(cluster, CONTENT)
    [chunk] = cluster.servers["store/0"].sealed
    cluster.servers[f"store/{damaged}"].sealed[chunk] = FLIPPED
    cluster.servers[f"store/{1 - damaged}"].sealed.clear()

    with pytest.raises(Corrupt):
        get(cluster)


def test_a_right_piece_is_delivered_although_other_reads_evict_its_checksums(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(download, "KNOWN_MAX", 1)
    cluster = Cluster(servers=1, copies=1)
    for path in ("/a", "/b"):
        put(cluster, CONTENT, path)
    ask = cluster.ask

    async def delayed(answer: Awaitable[Piece]) -> Piece:
        for _ in range(10):
            await asyncio.sleep(0)
        return await answer

    def ask_with_slow_pieces(target: Any, message: Any, timeout_s: float = 5.0) -> Awaitable[Any]:
        answer = ask(target, message, timeout_s)
        return asyncio.ensure_future(delayed(answer)) if isinstance(message, ReadChunk) else answer

    async def work(files: FilesClient) -> list[bytes]:
        opened = [await files.open(path) for path in ("/a", "/b")]
        return await asyncio.gather(*(file.read(0, BLOCK_SIZE) for file in opened))

    monkeypatch.setattr(cluster, "ask", ask_with_slow_pieces)

    assert run(cluster, work) == [CONTENT[:BLOCK_SIZE]] * 2


def test_a_server_that_has_failed_is_asked_only_when_all_have() -> None:
    state = ReadState()
    state.suspects["b"] = None
    assert [state.choose("abc", turn) for turn in range(3)] == [0, 2, 2]

    state.suspects |= dict.fromkeys("ac")
    assert [state.choose("abc", turn) for turn in range(3)] == [0, 1, 2]


def test_transfers_share_a_window_and_none_starves() -> None:
    window = SharedWindow(most=2, total=3)

    with window:
        with window, window, window:
            assert window.size == 1
        assert window.size == 2


# --- puts
def test_a_source_goes_back_to_an_offset_from_where_the_put_began() -> None:
    file = BytesIO(b"skip:abcdef")
    file.seek(5)

    async def main() -> list[bytes]:
        reader = SourceReader(file, lambda: asyncio.sleep(0))
        reader.give_back(await reader.read(99))
        reader.go_back(2)
        return [await reader.read(3) for _ in range(3)]

    assert asyncio.run(main()) == [b"cde", b"f", b""]


# --- fsck
def problems_of(cluster: Cluster, *, verify: bool = False) -> list[str]:
    async def work(files: FilesClient) -> list[str]:
        return [text async for report in fsck.check(files, "/", verify=verify) for _, _, text in report.problems]

    return run(cluster, work)


@pytest.mark.parametrize(("other", "count"), [(6, 2), (7, 0), (8, 2), (MissingChunk("gone"), 2)])
def test_a_copy_counts_only_with_the_checksum_of_the_namespace(other: Any, count: int) -> None:
    copies = fsck.ChunkCopies(Chunk(1, 10, 7, ("a", "b")), {"a": 7, "b": other})

    assert len(list(copies.problems(2))) == count
    assert len(list(copies.problems(3))) == max(1, count)


@pytest.mark.parametrize("verify", [False, True])
def test_a_check_finds_the_damage_of_each_file_in_full_and_in_partial_batches(
    verify: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fsck, "AT_ONCE", 2)
    cluster = Cluster(servers=2)
    for name in "abc":
        put(cluster, b"right", f"/{name}")
    assert problems_of(cluster, verify=verify) == []

    sealed = cluster.servers["store/0"].sealed
    sealed |= dict.fromkeys(sealed, b"wrong")

    assert problems_of(cluster, verify=verify).count("1 of 2 copies are right") == 3


def test_a_check_names_a_lost_server_but_not_a_file_that_was_removed_meanwhile() -> None:
    cluster = Cluster(servers=2)
    put(cluster, b"right")
    cluster.kill("store/0", is_known=True)
    assert "store/0 is lost" in problems_of(cluster)

    cluster.after = lambda _server, message: isinstance(message, ReadChecksums) and cluster.own(Remove("/a"))

    assert problems_of(cluster) == []


# --- paths
def test_names_and_paths_are_measured_in_bytes_up_to_their_limits() -> None:
    name = "é" + "a" * (NAME_SIZE_MAX - 2)
    path = f"/{name}" * (PATH_SIZE_MAX // (NAME_SIZE_MAX + 1))

    assert split(path)[-1] == split_target(name)[0] == plain_name(name) == name.encode()
    assert plain_name(f"{name}a") is None
    for check, text in ((split, f"/{name}a"), (split_target, f"{name}a"), (split, f"{path[:-1]}/a")):
        with pytest.raises(BadPath, match="the limit"):
            check(text)


# --- multipart uploads
def test_an_upload_expires_by_its_last_part_and_nothing_else_expires() -> None:
    cluster = Cluster()
    old, growing = (f"{uploads.UPLOADS}/bucket/{digit * 32}" for digit in "01")
    others = [f"{uploads.UPLOADS}/.folders/{'2' * 32}/a", f"{uploads.UPLOADS}/bucket/notes/a"]
    for path in (f"{old}/about", f"{old}/00001", f"{growing}/about", *others):
        put(cluster, b"", path, parents=True)
    last = put(cluster, b"", f"{growing}/00001")

    assert run(cluster, lambda files: uploads.expire(files, last.mtime_ns)) == 1

    assert run(cluster, lambda files: uploads.folders_of(files, "bucket")) == [growing]
    assert [get(cluster, path) for path in others] == [b"", b""]


def test_the_upload_of_an_earlier_bucket_is_not_found_in_a_new_bucket_of_that_name() -> None:
    cluster = Cluster()
    folder = f"{uploads.UPLOADS}/bucket/{'0' * 32}"
    earlier, later = (put(cluster, b"", path) for path in ("/earlier", "/later"))
    about = put(cluster, b"", f"{folder}/about", parents=True, attributes={"bucket": b"%d" % earlier.inode})

    assert run(cluster, lambda files: uploads.find(files, folder, earlier)) == about
    assert run(cluster, lambda files: uploads.find(files, folder, later)) is None
