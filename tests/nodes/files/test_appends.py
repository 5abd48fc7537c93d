"""Appends and snapshots in a whole file system: concurrent writers, merges in the background, and lost servers."""

from __future__ import annotations

import asyncio

import pytest

from nodes.files import operations as op
from nodes.files.clients.client import FilesClient
from nodes.files.clients.connect import GatheringClient
from nodes.files.invariants import is_whole
from nodes.files.messages import SMALL_SIZE_MAX, IsAFolder, NoRoom, NotUpgraded
from nodes.files.metaserver import merging
from nodes.files.metaserver.actor import MARK_AGAIN_S, Metadata
from nodes.raft.messages import TakeSnapshotNow
from tests.nodes.files.conftest import DoAppend, DoClose, DoGet, DoRead, System
from zactor.errors import Refused
from zactor.message import Ref

pytestmark = pytest.mark.costly


def line(number: int) -> bytes:
    return f"{number:09d}\n".encode() * 20


def log_of(system: System, count: int) -> bytes:
    for number in range(count):
        system.append("/log", line(number))
    return b"".join(map(line, range(count)))


def leader_of(system: System) -> str:
    (name,) = [name for name, actor in system.actors().items() if isinstance(actor, Metadata) and actor.is_serving]
    return name


def assert_whole(system: System) -> None:
    for user in system.users:
        system.ask(DoClose(), user)
    system.run(5)
    assert is_whole(system.actors()) is None


def test_concurrent_appends_all_arrive_each_in_one_piece_and_are_merged() -> None:
    system = System(users=2)
    contents = [*map(line, range(24)), bytes(70_000)]

    waits = [
        system.begin(DoAppend(path="/log", content=each), system.users[at % 2]) for at, each in enumerate(contents)
    ]
    ends = [system.virtual.result(wait).size for wait in waits]
    stat = system.content("/log").stat
    system.run(2)

    whole = system.get("/log")
    assert [whole[end - len(each) : end] for end, each in zip(ends, contents, strict=True)] == contents
    assert len(whole) == sum(map(len, contents))
    assert system.content("/log").stat == stat
    assert len(system.content("/log").chunks) <= 5
    assert not system.events("parts_not_merged")
    system.check_copies("/log")
    assert_whole(system)


def test_appends_of_one_turn_travel_together_and_none_is_lost_or_repeated(monkeypatch) -> None:
    sent = []

    async def append(_client: FilesClient, content: bytes, path: str, **_options: object) -> None:
        sent.append((path, content))
        await asyncio.sleep(0)
        if path == "/full":
            raise NoRoom("full")

    async def write() -> list[object]:
        files = GatheringClient(None, Ref("metadata"))
        appends = [("/a", b"1"), ("/full", b"2"), ("/a", b"3"), ("/full", b"4"), ("/a", bytes(SMALL_SIZE_MAX))]
        tasks = [asyncio.create_task(files.append(content, path)) for path, content in appends]
        tasks.append(asyncio.create_task(files.append(b"if", "/a", expected=7)))
        await asyncio.sleep(0)
        tasks[0].cancel()
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)
        await files.append(b"5", "/full2")
        await files.append(b"6", "/full2")
        return [type(outcome) for outcome in outcomes[1:4]]

    monkeypatch.setattr(FilesClient, "append", append)

    assert asyncio.run(write()) == [NoRoom, type(None), NoRoom]
    assert [content for _, content in sent] == [b"if", b"13", b"24", bytes(SMALL_SIZE_MAX), b"5", b"6"]


def test_a_file_is_merged_while_appends_go_on(monkeypatch) -> None:
    monkeypatch.setattr(merging, "BUSY_PARTS", 5)
    system = System()
    for number in range(7):
        system.append("/log", line(number))
        system.run(0.3)

    assert len(system.content("/log").chunks) == 3


def test_a_merge_reads_large_parts_and_gets_past_a_damaged_copy() -> None:
    system = System(servers=2, chunk_size=1 << 20)
    parts = [bytes(70_000), b"a" * 9_000, b"b" * 9_000, b"c" * 9_000]
    for part in parts:
        system.append("/log", part)
    for (server, name), stored in system.disk.files.items():
        if name.endswith(".open"):
            stored[stored.index(b"aaaa" if server == "store/0" else b"bbbb")] ^= 1

    system.run(2)

    assert (system.get("/log"), len(system.content("/log").chunks)) == (b"".join(parts), 1)
    system.check_copies("/log")


def test_an_append_of_nothing_makes_a_file_and_changes_none(system) -> None:
    made = system.append("/log", b"")

    assert (made.size, system.append("/log", b"")) == (0, made)
    with pytest.raises(IsAFolder):
        system.append("/", b"")


@pytest.mark.parametrize("size", [60_000, 300_000])
def test_an_append_that_does_not_fit_leaves_the_file_as_it_was(size) -> None:
    system = System(servers=2, capacity=256 << 10)
    stat = system.put("/log", bytes(200_000))

    with pytest.raises(NoRoom):
        system.append("/log", bytes(size))

    assert (system.content("/log").stat, system.get("/log")) == (stat, bytes(200_000))


def test_a_reader_keeps_its_version_through_appends_merges_and_moves() -> None:
    system = System(servers=4)
    content = log_of(system, 5)
    servers = system.content("/log").chunks[0].servers

    reading = system.begin(DoRead(path="/log", after_s=8))
    system.run(2)
    system.append("/log", b"more")
    system.change(op.Remove("/log"), *map(op.Drain, servers))

    assert system.virtual.result(reading) == content
    assert system.events("parts_merged")
    assert {each.chunks for each in system.space().servers if each.server in servers} == {0}


def test_a_read_without_a_pin_goes_on_when_its_parts_are_merged() -> None:
    system = System(level="eventual")
    content = log_of(system, 5)

    assert system.ask(DoRead(path="/log", after_s=3)) == content
    assert len(system.content("/log").chunks) == 1


@pytest.mark.parametrize("lost", ["store/0", "store/1", "store/2"])
def test_a_merge_survives_the_loss_of_any_file_server(lost) -> None:
    system = System(repair_after=10**9)
    content = b"".join(bytes([size % 256]) * size for size in (65_000, 30_000, 20_000, 10_000))
    for start, end in ((0, 65_000), (65_000, 95_000), (95_000, 115_000), (115_000, 125_000)):
        system.append("/log", content[start:end])
    system.run(1.0)  # the merge is not due yet

    system.kill(lost)
    system.run(20)

    assert (system.ask(DoGet(path="/log")), len(system.content("/log").chunks)) == (content, 1)


def test_a_merge_that_fails_is_abandoned_and_tried_again() -> None:
    system = System(servers=2)
    content = log_of(system, 4)
    full = system.actors()["store/1"]
    full.capacity = 0  # the metadata server learns that only by the next survey
    system.run(1.7)
    full.capacity = system.capacity
    assert "is full" in system.events("parts_not_merged")[0]["because"]
    assert not system.actors()["metadata"].namespace.writes.of_session(0)

    system.run(16)

    assert (system.get("/log"), len(system.content("/log").chunks)) == (content, 1)
    assert len(system.events("parts_not_merged")) == 1
    assert_whole(system)


def test_the_next_leader_finishes_snapshots_and_merges(monkeypatch) -> None:
    system = System(servers=2, replicas=3)
    content = log_of(system, 4)
    leader = leader_of(system)
    monkeypatch.setattr(system.actors()[leader]._leadership, "_continue_snapshots", lambda: None)
    system.change(op.TakeSnapshot("/", "s"))

    system.kill(leader)
    system.run(4)

    assert (system.get("/.snapshots/s/log"), len(system.content("/log").chunks)) == (content, 1)


def test_the_content_of_a_snapshot_is_repaired_and_freed() -> None:
    system = System(repair_after=10**9)
    system.put("/a", b"kept")
    system.change(op.TakeSnapshot("/", "s"), op.Remove("/a"))
    system.run(0.1)

    system.kill(system.content("/.snapshots/s/a").chunks[0].servers[0])
    system.run(6)

    system.check_copies("/.snapshots/s/a")
    system.change(op.RemoveSnapshot("s"))
    system.run(3)
    assert {each.used for each in system.space().servers if each.is_up} == {0}


def test_the_upgrade_writes_one_snapshot_that_older_versions_refuse(system) -> None:
    system.put("/a", b"a")
    log_of(system, 2)
    system.run(1)
    system.kill("metadata")
    system.restart("metadata")
    system.run(2)

    assert (len(system.events("snapshot_taken")), system.actors()["metadata"].namespace.stored_format) == (1, 5)


def test_sharing_waits_until_each_replica_has_shown_its_version(monkeypatch) -> None:
    with monkeypatch.context() as older:
        for question in ("ASK_SHARING", "ASK_IDS"):  # both are refused
            older.setattr(f"nodes.files.metaserver.upgrading.{question}", b"unknown")
        system = System(servers=2, replicas=3)
        away = next(name for name in system.metadata if name != leader_of(system))
        with pytest.raises(NotUpgraded, match=f"{away} does not know this format"):
            system.append("/log", b"a")
        system.kill(away)
    system.run(6)
    with pytest.raises(NotUpgraded, match=f"{away} must run once"):
        system.append("/log", b"a")

    system.restart(away)
    system.run(6)

    assert system.append("/log", b"a").size == 1


@pytest.mark.parametrize("refused", [op.ContinueSnapshots(), op.AllowIds()], ids=["step", "upgrade"])
def test_a_proposal_of_the_leader_that_fails_is_repeated_at_a_later_survey(monkeypatch, refused) -> None:
    propose = Metadata.propose
    attempts = []

    def fail_once(actor: Metadata, body: bytes, tell) -> None:
        if op.decode_operations(body)[0] == refused:
            attempts.append(actor.now_ns())
            if len(attempts) == 1:
                return tell(Refused("the disk is full"))
        return propose(actor, body, tell)

    monkeypatch.setattr(Metadata, "propose", fail_once)
    system = System(servers=2)
    system.run(2)

    system.change(op.Create("/a"), op.TakeSnapshot("/", "s"))
    system.run(3)

    assert (system.listing("/.snapshots/s"), len(attempts)) == ([("a", 0)], 2)


def test_the_snapshot_of_an_operator_waits_for_the_one_in_progress() -> None:
    system = System(servers=2)
    log_of(system, 1)
    taken = len(system.events("snapshot_taken"))

    waits = [system.begin(TakeSnapshotNow(), "metadata") for _ in range(2)]
    for wait in waits:
        system.virtual.result(wait)

    assert len(system.events("snapshot_taken")) == taken + 2


def test_the_snapshot_that_older_versions_refuse_is_written_later_if_it_cannot_be_at_once(monkeypatch) -> None:
    async def refuse(_snapshotter: object) -> None:
        raise Refused("an earlier snapshot is being written")

    with monkeypatch.context() as patch:
        patch.setattr(type(System(servers=2).actors()["metadata"]._member_parts.snapshotter), "take_now", refuse)
        system = System(servers=2)
        log_of(system, 1)
    assert not system.events("snapshot_taken")

    system.run(MARK_AGAIN_S + 1)

    assert len(system.events("snapshot_taken")) == 1
