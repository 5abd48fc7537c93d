"""Clients of shared content, on a file system in memory: appends, copies, snapshots, and merges."""

from __future__ import annotations

import asyncio
import os
from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.chunks import content_crc
from nodes.files.clients import cli_transfers, fsck, trees
from nodes.files.clients.client import FilesClient
from nodes.files.clients.connect import GatheringClient
from nodes.files.clients.layout import whole_ranges
from nodes.files.clients.metadata import UPGRADE_ASK_AGAIN_NS, UPGRADE_WAIT_S
from nodes.files.messages import (
    SMALL_SIZE_MAX,
    AlreadyExists,
    IsAFolder,
    NotFound,
    NotUpgraded,
    OtherVersion,
    WriteChunk,
    chunk_id,
)
from nodes.files.metaserver import folder_snapshots
from nodes.files.metaserver.upgrading import ASK_SHARING
from tests.nodes.files.mount.mounts import Mounts, SharingCluster, with_mounts
from zactor.errors import OutcomeUnknown
from zactor.message import Ref, encode
from zactor.replication.clients.client import GIVE_UP_S
from zactor.replication.messages import Query, Submit

LINES = [b"one ", b"two ", b"three ", b"four ", b"five"]
LOG = b"".join(LINES)


def merge(cluster: SharingCluster, path: str = "/log", start: int = 0) -> None:
    """Merge the parts of a file from `start` on, as a leader does, and delete the freed chunks at once."""
    namespace = cluster.namespace
    found = namespace.inodes.content(path)
    chunks = found.chunks[start:]
    content = b"".join(cluster.servers[each.servers[0]].find(each.chunk) for each in chunks)
    (begun,) = cluster.own(op.Begin((len(content),)))
    (inode,), (place,) = begun.inodes, begun.places
    for name in place.servers:
        cluster.servers[name].sealed[chunk_id(inode, 0)] = content
    sealed = op.SealedChunk(len(content), content_crc(content), place.version, place.servers)
    log_id = namespace.tables.leaf(found.stat.inode).log_id
    assert cluster.own(op.CommitJoin(log_id, whole_ranges(found.chunks)[start:], inode, sealed)) == (op.Done(),)
    for freed in namespace.events():
        for name in freed.servers:
            cluster.servers[name].sealed.pop(freed.chunk, None)


async def write_log(m: Mounts) -> None:
    for line in LINES:
        await m.files.append(line, "/log")


def is_query(message: Any, body: bytes) -> bool:
    return isinstance(message, Query) and message.body == body


# --- appends and copies
@pytest.mark.parametrize("content", [b"", b"small", bytes(SMALL_SIZE_MAX + 1)], ids=len)
@pytest.mark.parametrize("kind", [FilesClient, GatheringClient])
@with_mounts
async def test_an_append_of_any_size_heeds_its_arguments_and_a_refused_one_leaves_no_put(m, kind, content):
    files = kind(m.cluster, Ref("metadata"))
    old = await files.put(b"old", "/f")
    puts = len(m.cluster.namespace.writes.puts)
    for path, expected, error in (
        ("/f", old.inode + 1, OtherVersion),
        ("/d/f", None, NotFound),
        ("/", None, IsAFolder),
    ):
        with pytest.raises(error):
            await files.append(content, path, expected=expected)
    assert content == b"small" or len(m.cluster.namespace.writes.puts) == puts, "small puts are begun in advance"

    new = await files.append(content, "/f", expected=old.inode)
    made = await files.append(content, "/d/f", mode=0o600, parents=True)
    dated = await files.append(content, "/dated", mtime_ns=7)

    assert (await files.read("/f"), new == old) == (b"old" + content, not content)
    assert (made.mode, made.size, dated.mtime_ns) == (0o600, len(content), 7)


@with_mounts
async def test_only_appends_with_the_same_arguments_travel_together_and_up_to_a_small_chunk(m):
    files = GatheringClient(m.cluster, Ref("metadata"))
    shown = []

    full = await asyncio.gather(*(files.append(bytes(size), "/full") for size in (SMALL_SIZE_MAX - 1, 1, 1)))
    await asyncio.gather(
        *(
            files.append(b"x", "/f", **how)
            for how in ({}, {"mode": 0o600}, {"parents": True}, {"progress": shown.append})
        )
    )
    await files.append([b"of ", b"pieces"], "/pieces")

    assert full[0] == full[1] != full[2]
    assert (len((await files.content("/f")).chunks), shown, await files.read("/pieces")) == (4, [1], b"of pieces")


@with_mounts
async def test_a_copy_heeds_its_arguments(m):
    source = await m.files.put(b"a", "/a", mode=0o600, attributes={"type": b"x"})
    other = await m.files.put(b"b", "/b")
    for original, how, error in (
        (op.Part("/a", other.inode), {}, OtherVersion),
        ("/a", {"expected": source.inode}, OtherVersion),
        ("/a", {"replace": False}, AlreadyExists),
    ):
        with pytest.raises(error):
            await m.files.copy(original, "/b", **how)

    same = await m.files.copy(op.Part("/a", source.inode), "/b", expected=other.inode)
    bare = await m.files.copy("/a", "/d/c", mode=0o640, attributes={}, parents=True, mtime_ns=7)

    assert (same.mode, same.attributes) == (0o600, source.attributes)
    assert (bare.mode, bare.attributes, bare.mtime_ns) == (0o640, (), 7)


@pytest.mark.parametrize(("growth", "is_mixed"), [(None, False), (-1, True), (0, True), (1, False)])
@with_mounts
async def test_put_append_fails_for_a_local_file_that_changes_unless_it_grows(m, growth, is_mixed):
    local = m.folder / "local"
    local.write_bytes(bytes(SMALL_SIZE_MAX + 9))
    await m.files.put(b"old", "/log")

    def change(_server, message):
        if isinstance(message, WriteChunk) and growth is not None:
            os.truncate(local, SMALL_SIZE_MAX + 9 + growth)
            os.utime(local, ns=(1, 1))

    m.cluster.before = change
    code = await cli_transfers.append(m.files, [str(local)], "/log", cli_transfers.CopyOptions(quiet=True))

    assert (bool(code), await m.files.read("/log", 0, 4)) == (is_mixed, b"old\0")


@with_mounts
async def test_resume_knows_a_merged_file_by_its_content(m):
    await write_log(m)
    merge(m.cluster)
    before = await m.files.stat("/log")
    (m.folder / "log").write_bytes(LOG)

    await cli_transfers.put(
        m.files, [str(m.folder / "log")], "/log", cli_transfers.CopyOptions(resume=True, quiet=True)
    )

    assert (await m.files.stat("/log")).inode == before.inode


# --- merges under a reader
@pytest.mark.parametrize(("start", "end"), [(0, len(LOG)), (2, 16), (9, 10)])
@with_mounts
async def test_a_reader_goes_on_where_it_was_when_it_meets_merged_parts(m, start, end):
    await write_log(m)
    reader = await m.files.open("/log", pin=False)

    merge(m.cluster, start=2)

    assert await reader.read(start, end - start) == LOG[start:end]


@pytest.mark.parametrize(("level", "rounds"), [("linearizable", 2), ("eventual", 4)])
@with_mounts
async def test_a_small_log_is_read_although_each_attempt_meets_an_append_and_a_merge(m, level, rounds):
    for half in (LOG[:9], LOG[9:]):
        await m.files.append(half, "/log")
    reading = FilesClient(m.cluster, Ref("metadata"), level=level)
    ask = m.cluster.ask
    ends = []

    async def overtaken(target, message, timeout_s):
        answer = await ask(target, message, timeout_s)
        await m.files.append(b"!", "/log")
        merge(m.cluster)
        await m.files.append(b"?", "/log")
        return answer

    def ask_slowly(target, message, timeout_s=5.0):
        is_content = is_query(message, encode(op.GetContent("/log", reads_ranges=True)))
        if is_content and len(ends) < 4:
            ends.append(message)
            return asyncio.ensure_future(overtaken(target, message, timeout_s))
        return ask(target, message, timeout_s)

    m.cluster.ask = ask_slowly

    assert await reading.read("/log") == LOG + b"!?" * rounds
    assert not m.cluster.namespace.pins.counts


# --- snapshots
def take_steps(m: Mounts, step: Any) -> None:
    """Call `step` after each query for the progress of the snapshot `s`."""
    m.cluster.after = lambda _server, message: is_query(message, encode(op.GetSnapshots("s"))) and step()


@pytest.mark.parametrize("level", ["linearizable", "session"])
@with_mounts
async def test_a_client_waits_for_its_snapshot_as_long_as_that_makes_progress(m, level, monkeypatch):
    monkeypatch.setattr(folder_snapshots, "STEP_WORK", 1)
    files = FilesClient(m.cluster, Ref("metadata"), level=level)
    await files.change([op.Create(f"/{name}") for name in "abcd"])
    await files.change([op.TakeSnapshot("/", "older")])
    m.cluster.own(*[op.ContinueSnapshots()] * 9)

    def step_slowly():
        m.cluster.time_ns += int(GIVE_UP_S * 0.6e9)
        m.cluster.own(op.ContinueSnapshots())

    take_steps(m, step_slowly)
    taken = await files.snapshot("/", "s")

    assert (taken.name, taken.files, taken.is_complete) == ("s", 4, True)
    assert isinstance(m.cluster.asked[-1][1], Submit) == (level == "session"), "later answers must have the snapshot"


@with_mounts
async def test_a_snapshot_that_is_removed_or_makes_no_progress_is_an_error(m):
    take_steps(m, lambda: m.cluster.own(op.RemoveSnapshot("s")))
    with pytest.raises(NotFound, match="removed before it was complete"):
        await m.files.snapshot("/", "s")

    take_steps(m, lambda: setattr(m.cluster, "time_ns", m.cluster.time_ns + int(GIVE_UP_S * 0.6e9)))
    with pytest.raises(OutcomeUnknown, match="is begun"):
        await m.files.snapshot("/", "s")


@with_mounts
async def test_a_snapshot_keeps_names_that_are_no_text(m):
    await m.files.mkdir("/caf\udce9")
    await m.snapshot("/caf\udce9", "plain")
    assert [each.source for each in await m.files.snapshots()] == ["/caf\udce9"]
    await m.files.remove_snapshot("plain")
    await m.snapshot("/", "Icon\r")

    assert [each.name for each in await m.files.snapshots()] == ["Icon\r"]


@with_mounts
async def test_only_a_check_of_the_root_includes_snapshots_and_it_passes_those_that_go(m):
    async def checked(path):
        return sum([report.files async for report in fsck.check(m.files, path)])

    await m.files.put(b"a", "/d/a", parents=True)
    for name in ("going", "staying"):
        await m.snapshot("/d", name)
    await m.files.change([op.TakeSnapshot("/d", "unfinished")])
    assert (await checked("/d"), await checked("/")) == (1, 3)
    with pytest.raises(NotFound):
        await checked("/none")

    listing = encode(op.GetSnapshots())
    m.cluster.after = lambda _server, message: is_query(message, listing) and m.cluster.own(op.RemoveSnapshot("going"))

    assert await checked("/") == 2


# --- older metadata servers
class UpgradingCluster(SharingCluster):
    """Its leader names an `obstacle` until `ready_ns`. Without one, the leader is older, and refuses new queries."""

    obstacle = "metadata/1 must run once to show its version"
    ready_ns = 1 << 62

    def _host(self, message: Any) -> Any:
        if self.time_ns >= self.ready_ns or not is_query(message, ASK_SHARING):
            return super()._host(message)
        return encode(self.obstacle)

    def questions(self) -> int:
        return sum(is_query(message, ASK_SHARING) for _, message in self.asked)


def test_a_client_sends_no_change_that_is_not_enabled_and_asks_again_after_a_while():
    cluster = UpgradingCluster()
    files = FilesClient(cluster, Ref("metadata"))

    async def story():
        await files.put(b"a", "/a")
        calls = [
            lambda: files.append(b"b", "/a"),
            lambda: files.copy("/a", "/b"),
            lambda: files.snapshot("/", "s"),
            lambda: files.remove_snapshot("s"),
        ]
        for call in calls:
            with pytest.raises(NotUpgraded, match=cluster.obstacle):
                await call()
        questions = cluster.questions()
        cluster.ready_ns = 0
        await trees.copy(files, "/a", "/bytes")
        assert cluster.questions() == questions

        cluster.time_ns += UPGRADE_ASK_AGAIN_NS
        for path in ("/shared", "/again"):
            await trees.copy(files, "/a", path)

        first, *others = [(await files.content(path)).chunks for path in ("/a", "/bytes", "/shared", "/again")]
        assert ([each == first for each in others], cluster.questions()) == ([False, True, True], questions + 1)

    asyncio.run(story())


def test_a_client_waits_for_a_new_file_system_to_allow_sharing():
    cluster = UpgradingCluster()
    cluster.ready_ns = int(UPGRADE_WAIT_S / 2 * 1e9)

    assert asyncio.run(FilesClient(cluster, Ref("metadata")).append(b"a", "/a")).size == 1
