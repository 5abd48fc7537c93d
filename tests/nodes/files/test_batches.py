"""Many small files take few requests, and a file that a batch cannot handle is still handled, or named."""

from __future__ import annotations

import asyncio
import errno
import os
from pathlib import Path
from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.clients import batches, trees
from nodes.files.clients.batches import BATCH_COUNT
from nodes.files.messages import READ_SIZE, SMALL_SIZE_MAX, ReadChecksums, ReadChunk, ReadSmall, StoreBatch, StoreSmall
from tests.nodes.files.differential import fill_local, local_tree
from tests.nodes.files.timed import TimedCluster, changes_in, timed
from zactor.errors import ConnectionLost, Corrupt, OutcomeUnknown, Refused, Unhandled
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


# --- puts
async def stored_tree(cluster: TimedCluster) -> dict[str, Any]:
    """Return the tree below `/t`, after checking that each file has its copies, and that no put is open."""
    assert (await cluster.checked()).problems == []
    for _ in range(2):  # the second call finds the client idle
        await cluster.files.renew()
    assert cluster.namespace.writes.puts == {}
    found = [each async for each in trees.walk(cluster.files, "/t")][1:]
    return {path[2:]: await cluster.files.read(path) if stat.kind == "file" else None for path, stat in found}


@timed
async def test_a_put_makes_folders_and_files_in_batches(tmp_path):
    tree = many(BATCH_COUNT) | FEW | {f"/sub/{number}": None for number in range(50)}
    fill_local(tmp_path, tree)
    cluster = TimedCluster(copies=2)
    progress = []

    report = await trees.put_tree(cluster.files, tmp_path, "/t", progress=lambda *done: progress.append(done))

    assert (len(cluster.asked) < 20, cluster.sent(StoreSmall)) == (True, [])
    assert progress[-1] == (report.files, report.bytes) == (BATCH_COUNT + 4, 5 * BATCH_COUNT + 6)
    assert await stored_tree(cluster) == tree


@timed
async def test_a_batch_gives_new_names_the_local_mode_and_keeps_that_of_others(tmp_path):
    cluster = await holding({"/a": b"old", "/empty": b"old"})
    fill_local(tmp_path, FEW | {"/void": b""})
    for name in ("a", "b", "empty", "void", "sub"):
        (tmp_path / name).chmod(0o700)

    await trees.put_tree(cluster.files, tmp_path, "/t")

    modes = {stat.name: stat.mode async for stat in cluster.files.list("/t")}
    assert modes == {"a": 0o644, "empty": 0o644, "b": 0o700, "void": 0o700, "sub": 0o700}
    assert await stored_tree(cluster) == FEW | {"/void": b""}


@pytest.mark.parametrize("error", [Unhandled("it is older"), ConnectionLost("it is away")])
@pytest.mark.parametrize("failing", ["store/0", "store/1", "store/2"])
@timed
async def test_a_batch_commits_no_file_that_lacks_a_copy_and_leaves_no_put_open(tmp_path, error, failing):
    tree = many(BATCH_COUNT + 9)
    fill_local(tmp_path, tree)
    cluster = TimedCluster(copies=2)
    open_puts = []

    def refuse(server: str, message: Any) -> None:
        open_puts.append(len(cluster.namespace.writes.puts))
        if server == failing and isinstance(message, StoreBatch):
            raise error

    cluster.before = refuse
    report = await trees.put_tree(cluster.files, tmp_path, "/t")

    assert (report, await stored_tree(cluster)) == (trees.TreeReport(len(tree), 5 * len(tree)), tree)
    assert max(open_puts) < BATCH_COUNT


@timed
async def test_a_put_takes_a_file_that_has_grown_and_names_one_that_has_gone_or_is_refused(tmp_path):
    fill_local(tmp_path, FEW)
    cluster = TimedCluster(copies=2)
    plan = await trees._plan(trees.LocalSide(), trees.StoredSide(cluster.files), str(tmp_path), "/t")
    (tmp_path / "a").write_bytes(bytes(SMALL_SIZE_MAX + 1))
    (tmp_path / "b").unlink()
    await cluster.files.mkdir("/t/sub/c", parents=True)

    report = await trees.put_planned(cluster.files, plan)

    assert (sorted(each.path for each in report.problems), report.files) == (["/t/b", "/t/sub/c"], 2)
    assert await stored_tree(cluster) == {"/a": bytes(SMALL_SIZE_MAX + 1), "/empty": b"", "/sub": None, "/sub/c": None}


@timed
async def test_an_overlong_path_fails_alone(tmp_path):
    fill_local(tmp_path, {"/a": b"1", "/" + "b" * 200: b"2"})
    cluster = TimedCluster(copies=2)
    top = "/t" + f"/{'d' * 199}" * 20
    await cluster.files.mkdir(top, parents=True)

    report = await trees.put_tree(cluster.files, tmp_path, top)

    assert ([each.path for each in report.problems], report.files) == ([f"{top}/{'b' * 200}"], 1)
    assert (await stored_tree(cluster))[f"{top[2:]}/a"] == b"1"


@timed
async def test_files_whose_commit_has_no_answer_are_named_and_not_put_again(tmp_path):
    fill_local(tmp_path, FEW)
    cluster = TimedCluster(copies=2)

    def lose(_server: str, message: Any) -> None:
        if any(isinstance(change, op.Commit) for change in changes_in(message)):
            raise ConnectionLost("the answer is lost")

    cluster.after = lose
    report = await trees.put_tree(cluster.files, tmp_path, "/t")

    assert {each.path: type(each.error) for each in report.problems} == {
        f"/t{path}": OutcomeUnknown for path in ("", *FEW)
    }
    assert (report.files, cluster.sent(StoreSmall)) == (0, [])


@pytest.mark.parametrize("during", [op.Begin, StoreBatch])
@timed
async def test_a_cancelled_batch_leaves_no_put_open(tmp_path, during):
    fill_local(tmp_path, FEW)
    cluster = TimedCluster(copies=2)
    await cluster.files.mkdir("/t")
    cluster.delay_s = lambda _server, message: 0.01
    putting = asyncio.ensure_future(trees.put_tree(cluster.files, tmp_path, "/t"))
    cluster.after = lambda _server, _message: putting.cancel() if cluster.sent(during) else None

    await asyncio.wait([putting])
    await asyncio.sleep(1)

    assert (putting.cancelled(), await stored_tree(cluster)) == (True, {})
