"""Many small files take few requests, and a file that a batch cannot handle is still handled, or named."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.clients import batches, trees
from nodes.files.clients.batches import BATCH_COUNT
from nodes.files.messages import READ_SIZE, SMALL_SIZE_MAX, ReadChecksums, ReadChunk, ReadSmall
from tests.nodes.files.differential import local_tree
from tests.nodes.files.timed import TimedCluster, timed
from zactor.errors import Corrupt, Refused
from zactor.replication.messages import Query, Unavailable

FEW = {"/a": b"1", "/b": b"22", "/empty": b"", "/sub": None, "/sub/c": b"333"}


def many(count: int, size: int = 5) -> dict[str, Any]:
    return {f"/{number:04d}": (b"%d" % number).ljust(size, b".") for number in range(count)}


async def holding(tree: dict[str, Any]) -> TimedCluster:
    """Return a file system that has two copies of each file of a tree, below `/t`."""
    cluster = TimedCluster(copies=2)
    for path, content in tree.items():
        if content is not None:
            await cluster.files.put(content, f"/t{path}", parents=True)
    cluster.asked.clear()
    return cluster


def asks_for_small(message: Any) -> bool:
    return isinstance(message, Query) and message.body[1:].startswith(b"\xa5small")


@pytest.mark.parametrize(
    ("sizes", "expected"),
    [([], []), ([1, 1, 1, 1], [3, 1]), ([4, 6, 1], [2, 1]), ([11, 1, 10], [1, 1, 1])],
)
def test_a_batch_ends_at_its_count_or_its_size(monkeypatch, sizes, expected) -> None:
    monkeypatch.setattr(batches, "BATCH_COUNT", 3)

    assert list(map(len, batches.in_batches(sizes, int, 10))) == expected


# --- gets and checks
@timed
async def test_a_get_and_a_check_ask_for_batches_and_for_no_single_file(tmp_path):
    tree = many(2 * BATCH_COUNT)
    cluster = await holding(tree)

    got = await trees.get_tree(cluster.files, "/t", tmp_path / "t")
    checked = await cluster.checked()

    assert local_tree(tmp_path / "t") == tree
    assert got == trees.TreeReport(files=len(tree), bytes=5 * len(tree))
    assert (checked.files, checked.chunks, checked.copies, checked.problems) == (512, 512, 1_024, [])
    assert cluster.sent(ReadChunk | ReadChecksums) == []
    assert len(cluster.asked) < 30


@timed
async def test_no_read_of_a_batch_exceeds_what_a_server_answers(tmp_path):
    tree = many(70, SMALL_SIZE_MAX)
    cluster = await holding(tree)

    await trees.get_tree(cluster.files, "/t", tmp_path / "t")

    assert local_tree(tmp_path / "t") == tree
    assert max(len(each.chunks) for each in cluster.sent(ReadSmall)) == READ_SIZE // SMALL_SIZE_MAX


@pytest.mark.parametrize("verify", [False, True])
@pytest.mark.parametrize("content", [b"XX", b"X", None])
@timed
async def test_a_wrong_copy_in_a_batch_is_never_delivered_and_a_check_names_it(tmp_path, verify, content):
    cluster = await holding(FEW)
    (chunk,) = (await cluster.files.content("/t/b")).chunks
    sealed = cluster.servers[chunk.servers[0]].sealed
    del sealed[chunk.chunk]
    if content is not None:
        sealed[chunk.chunk] = content

    got = await trees.get_tree(cluster.files, "/t", tmp_path / "t")
    checked = await cluster.checked(verify=verify)

    assert (local_tree(tmp_path / "t"), got) == (FEW, trees.TreeReport(files=4, bytes=6))
    assert (checked.files, checked.chunks, checked.copies) == (4, 3, 6)
    assert {path for path, _, _ in checked.problems} == {"/t/b"}


@timed
async def test_a_check_names_files_with_too_few_copies_or_on_a_lost_server():
    cluster = await holding({"/a": b"1"})
    cluster.own(op.Configure(3, 1 << 20))
    assert [text for _, _, text in (await cluster.checked()).problems] == ["2 of 3 copies are right"]

    server = (await cluster.files.content("/t/a")).chunks[0].servers[0]
    cluster.own(op.Configure(2, 1 << 20), op.Lost(server))
    assert [text for _, _, text in (await cluster.checked()).problems] == [f"{server} is lost"]


@timed
async def test_a_get_names_the_file_without_a_good_copy_and_the_one_that_it_cannot_write(tmp_path, monkeypatch):
    cluster = await holding(FEW)
    (chunk,) = (await cluster.files.content("/t/b")).chunks
    for server in chunk.servers:
        cluster.servers[server].sealed[chunk.chunk] = b"XX"
    replace = os.replace

    def full(source: str, target: str) -> None:
        if Path(target).name == "a":
            raise OSError(errno.ENOSPC, "full")
        replace(source, target)

    monkeypatch.setattr(os, "replace", full)
    got = await trees.get_tree(cluster.files, "/t", tmp_path / "t")

    assert {each.path: type(each.error) for each in got.problems} == {"/t/a": OSError, "/t/b": Corrupt}
    assert (got.files, local_tree(tmp_path / "t")) == (2, {"/empty": b"", "/sub": None, "/sub/c": b"333"})


@timed
async def test_a_get_takes_copies_and_appended_files_and_follows_a_file_that_is_replaced_meanwhile(tmp_path):
    cluster = await holding(FEW)
    await cluster.files.copy("/t/a", "/t/copy")
    await cluster.files.append(b"4", "/t/sub/c")

    def replace(_server: str, message: Any) -> None:
        if asks_for_small(message):
            cluster.own(op.CopyFile("/t/a", "/t/b"))

    cluster.before = replace
    await trees.get_tree(cluster.files, "/t", tmp_path / "t")

    assert local_tree(tmp_path / "t") == FEW | {"/copy": b"1", "/b": b"1", "/sub/c": b"3334"}


@timed
async def test_a_listed_inode_that_now_has_other_bytes_is_left_out():
    cluster = await holding(FEW)
    listed = await cluster.files.stat("/t/a")
    other = op.Stat("a", listed.inode, "file", listed.size, 0o644, 0, listed.checksum ^ 1)

    assert [len(await cluster.files._metadata.small_chunks([each])) for each in (listed, other)] == [1, 0]


@timed
async def test_a_get_asks_an_absent_server_in_only_one_batch(tmp_path, monkeypatch):
    monkeypatch.setattr(batches, "BATCH_COUNT", 2)
    tree = many(10)
    cluster = await holding(tree)
    silent = (await cluster.files.content("/t/0000")).chunks[0].servers[0]
    cluster.kill(silent)

    await trees.get_tree(cluster.files, "/t", tmp_path / "t")

    assert local_tree(tmp_path / "t") == tree
    assert sum(server == silent and isinstance(message, ReadSmall) for server, message in cluster.asked) == 1
    assert len({each.chunk for each in cluster.sent(ReadChunk)}) == 2


@pytest.mark.parametrize(("error", "failed"), [(Refused("cannot decode"), 0), (Unavailable("nobody leads"), 4)])
@timed
async def test_a_get_goes_file_by_file_if_the_query_is_unknown_but_not_without_a_leader(tmp_path, error, failed):
    cluster = await holding(FEW)

    def refuse(_server: str, message: Any) -> None:
        if asks_for_small(message):
            raise error

    cluster.before = refuse
    got = await trees.get_tree(cluster.files, "/t", tmp_path / "t")

    assert (len({each.path for each in got.problems}), got.files) == (failed, 4 - failed)
