"""Large chunks on their way: flow control and timeouts of a chain, requests that overlap, and copies."""

from __future__ import annotations

import msgspec
import pytest

from nodes.files.chunks import SealedName, content_crc
from nodes.files.chunkserver import chain, chunkfiles, copying
from nodes.files.chunkserver.segments import chunk_record
from nodes.files.messages import (
    BLOCK_SIZE,
    FRAME_SIZE,
    SMALL_SIZE_MAX,
    BadFrame,
    ChainBroken,
    CopyChunk,
    DropChunks,
    JoinChunks,
    MissingChunk,
    ReadChecksums,
    ReopenChunk,
    SourceChunk,
    StaleVersion,
    WrongVolume,
    chunk_id,
)
from tests.nodes.files.servers import CHUNK, NAMES, VOLUME, content_of
from tests.nodes.files.watched import A, B, C, WatchedStage
from zactor.errors import Corrupt, Refused
from zactor.world import Read, Sync, Write

BLOCK = content_of(BLOCK_SIZE)
LARGE = content_of(BLOCK_SIZE + 1)
FRAME = content_of(FRAME_SIZE)
OTHER = chunk_id(6, 0)
DROP = DropChunks(volume=VOLUME, chunks=(CHUNK,))


# --- the chain
def test_a_successor_gets_only_so_many_unacknowledged_bytes_and_more_after_its_answers(monkeypatch) -> None:
    monkeypatch.setattr(chain, "IN_FLIGHT_MAX", 2 * FRAME_SIZE)
    stage = WatchedStage(3)
    for chunk in (CHUNK, OTHER):
        stage.operations.clear()
        stage.virtual.pause(C)
        asks = [stage.begin(A, frame) for frame in stage.frames(2 * FRAME + b"x", NAMES, chunk)]
        stage.run(0.1)
        assert [[each.folder for each in stage.done(Write)].count(name) for name in NAMES] == [3, 2, 0]
        assert not any(ask.done for ask in asks)

        stage.virtual.resume(C)
        for ask in asks:
            stage.virtual.result(ask)


@pytest.mark.parametrize(
    ("has_answered", "names", "timeout_s", "frame_s", "seal_s"),
    [
        (False, (A, B), 3_600, 5 + 4, 5),  # a block takes 4 s on the slowest path
        (True, (A, B), 3_600, 20 + 4, 20),
        (True, (A, B, C), 3_600, 2 * (20 + 4), 2 * 20),
        (True, (A, B), 10, 8, 8),
    ],
)
def test_a_silent_successor_is_named_after_the_time_for_its_chain_and_its_bytes(
    has_answered, names, timeout_s, frame_s, seal_s
) -> None:
    stage = WatchedStage(len(names))
    stage.write(b"x", names if has_answered else [A], OTHER)
    stage.virtual.pause(B)
    start_ns = stage.virtual.now_ns
    frame = stage.begin(A, stage.frames(BLOCK, names)[0], timeout_s)
    stage.run(0.01)
    seal = stage.begin(A, stage.sealing(b"x", names, OTHER), timeout_s)

    for ask, expected_s in ((seal, seal_s), (frame, frame_s)):
        with pytest.raises(ChainBroken, match=f"^{B}: AskTimeout"):
            stage.virtual.result(ask)
        assert round((stage.virtual.now_ns - start_ns) / 1e9) == expected_s


@pytest.mark.parametrize("content", [b"small", LARGE], ids=["small", "large"])
def test_a_copy_replaces_the_partial_chunk_that_a_broken_chain_has_left(content) -> None:
    stage = WatchedStage(2)
    for name in (A, B):
        stage.ask(name, stage.frames(content, [name])[0])
    stage.ask(B, stage.sealing(content, [B]))

    size, crc = stage.server(B).sealed(CHUNK)
    stage.ask(A, CopyChunk(chunk=CHUNK, size=size, crc=crc, sources=stage.chain([B])))

    assert (stage.server(A).sealed(CHUNK), stage.server(A).partials()) == ((size, crc), [])


def test_a_frame_without_a_deadline_is_forwarded_too() -> None:
    stage = WatchedStage(2)

    stage.virtual.outside("probe").say(A, stage.frames(BLOCK, [A, B])[0])
    stage.run(0.1)

    assert stage.server(B).partials() == [CHUNK]


@pytest.mark.parametrize("meanwhile", ["sealed", "dropped", "reopened"])
def test_a_frame_that_waits_for_its_successor_counts_only_if_its_chunk_stays_or_is_sealed(meanwhile) -> None:
    stage = WatchedStage(2)
    stage.virtual.pause(B)
    frame = stage.begin(A, stage.frames(BLOCK, [A, B])[0])
    stage.run(0.1)
    reopen = ReopenChunk(chunk=CHUNK, version=2, size=0)
    stage.ask(A, {"sealed": stage.sealing(BLOCK, [A]), "dropped": DROP, "reopened": reopen}[meanwhile])

    stage.virtual.resume(B)
    stage.run(0.1)

    assert frame.done
    assert type(frame.error) is (type(None) if meanwhile == "sealed" else StaleVersion)


# --- partial chunks
def test_a_growing_chunk_is_synced_each_time_that_enough_bytes_have_come(monkeypatch) -> None:
    monkeypatch.setattr(chunkfiles, "SYNC_EVERY", 2 * FRAME_SIZE)
    stage = WatchedStage()
    syncs = []
    for frame in stage.frames(4 * FRAME, [A]):
        stage.ask(A, frame)
        stage.run(0.1)
        syncs.append(len(stage.done(Sync)))

    assert syncs == [0, 1, 1, 2]


def test_a_chunk_may_grow_to_its_largest_size_and_by_no_byte_more(monkeypatch) -> None:
    monkeypatch.setattr(chunkfiles, "CHUNK_SIZE_MAX", FRAME_SIZE + 1)
    stage = WatchedStage()

    with pytest.raises(BadFrame):
        stage.write(FRAME + b"xy", [A], OTHER)
    stage.put(FRAME + b"x", [A])

    assert stage.read_all(A, FRAME_SIZE + 1) == FRAME + b"x"


@pytest.mark.parametrize("step", [-1, 1])
def test_a_request_with_a_number_that_is_off_by_one_is_refused_and_changes_nothing(step) -> None:
    stage = WatchedStage()
    stage.write(BLOCK, [A], version=2)
    frame = stage.frames(LARGE, [A], version=2, offset=BLOCK_SIZE)[0]
    seal = stage.sealing(BLOCK, [A], version=2)
    other_version = StaleVersion if step < 0 else MissingChunk
    for message, field, error in (
        (frame, "version", other_version),
        (seal, "version", other_version),
        (seal, "size", BadFrame),
        (seal, "crc", Corrupt),
        (stage.small(b"small", OTHER), "crc", Corrupt),
        (DROP, "volume", WrongVolume),
    ):
        with pytest.raises(error):
            stage.ask(A, msgspec.structs.replace(message, **{field: getattr(message, field) + step}))

    stage.ask(A, seal)
    assert [each.chunk for each in stage.held(A)] == [CHUNK]


def test_a_chunk_is_reopened_with_up_to_all_its_bytes_and_not_under_the_version_before() -> None:
    stage = WatchedStage()
    stage.write(LARGE, [A], version=2)
    for version, size, error in ((1, 0, StaleVersion), (3, len(LARGE) + 1, MissingChunk)):
        with pytest.raises(error):
            stage.reopen(A, version, size)

    stage.reopen(A, 3, len(LARGE))

    stage.seal(LARGE, [A], version=3)
    assert stage.read_all(A, len(LARGE)) == LARGE


def test_a_chunk_that_is_not_there_is_not_reopened_and_a_repeated_request_succeeds() -> None:
    stage = WatchedStage()
    with pytest.raises(MissingChunk, match=r"does not exist$"):
        stage.reopen(A, 2, 0)
    stage.write(b"an earlier attempt", [A])
    stage.write(LARGE, [A], version=2)

    assert [stage.reopen(A, 3, BLOCK_SIZE).size for _ in range(2)] == [BLOCK_SIZE, BLOCK_SIZE]
    stage.seal(BLOCK, [A], version=3)
    assert (stage.read(A, BLOCK_SIZE), stage.files(A, ".tmp")) == (BLOCK, [])


@pytest.mark.parametrize("later", [DROP, ReopenChunk(chunk=CHUNK, version=3, size=0)], ids=["drop", "reopen"])
def test_a_cut_fails_if_a_later_request_overtakes_it(later) -> None:
    stage = WatchedStage()
    stage.write(LARGE, [A])

    cut = stage.begin(A, ReopenChunk(chunk=CHUNK, version=2, size=BLOCK_SIZE))
    stage.ask(A, later)

    with pytest.raises(StaleVersion, match="by another request"):
        stage.virtual.result(cut)


def test_after_a_restart_a_partial_chunk_goes_on_only_with_bytes_that_were_read_and_written_again() -> None:
    stage = WatchedStage()
    stage.write(LARGE, [A])
    stage.reboot()
    with pytest.raises(MissingChunk, match="reopen it"):
        stage.write(FRAME, [A], offset=BLOCK_SIZE)
    stage.misread = lambda _read, _content: b""
    with pytest.raises(MissingChunk, match="ends at 0 bytes"):
        stage.reopen(A, 2, len(LARGE))
    stage.misread = lambda _read, content: content
    stage.operations.clear()

    stage.reopen(A, 3, len(LARGE))

    assert [(each.offset, each.data) for each in stage.done(Write)] == [(0, LARGE)]


def test_a_start_keeps_one_file_of_each_chunk_and_no_unfinished_work() -> None:
    stage = WatchedStage()
    stage.put(LARGE, [A])
    stage.write(b"newer", [A], OTHER, version=16)
    before = stage.files(A)
    second = str(SealedName(CHUNK, len(LARGE), 0xFFFFFFFF))
    stage.disk.files[A, second] = stage.sealed_file(A, LARGE).copy()
    for file in (f"{CHUNK:016x}.00000001.tmp", f"{OTHER:016x}.00000009.tmp", f"{OTHER:016x}.1.copy", "00000001.merged"):
        stage.disk.files[A, file] = bytearray(chunk_record(7, b"left over"))

    stage.reboot()

    assert set(stage.files(A)) == {*before, f"aside/000001.{second}"}
    found = stage.survey(A)
    assert (found.used, found.partials, found.damaged) == (len(LARGE), (OTHER,), ())
    assert stage.read_all(A, len(LARGE)) == LARGE


def test_only_the_newest_footers_stay_in_memory(monkeypatch) -> None:
    monkeypatch.setattr(chunkfiles, "FOOTERS_SIZE_MAX", 2 * 8)
    stage = WatchedStage()
    first, second, third = stage.fill(LARGE, LARGE, LARGE)
    reads = []
    for chunk in (second, third, first, first, third, second):
        stage.ask(A, ReadChecksums(chunk=chunk))
        reads.append(len(stage.done(Read)))

    assert reads == [0, 0, 1, 1, 1, 2]


# --- copies and joins
@pytest.mark.parametrize(("size", "ending"), [(SMALL_SIZE_MAX, ".open"), (SMALL_SIZE_MAX + 1, ".chunk")])
def test_a_copied_or_joined_chunk_lies_in_a_segment_exactly_if_it_is_small(size, ending) -> None:
    stage = WatchedStage(3)
    content = content_of(size)
    (chunk,) = stage.fill(content, name=B)

    stage.ask(A, stage.copying(content, B, chunk=chunk))
    stage.ask(C, JoinChunks(chunk=CHUNK, sources=(SourceChunk(chunk, size, content_crc(content), (B,)),)))

    assert [len(stage.files(name, ending)) for name in (A, C)] == [1, 1]


@pytest.mark.parametrize(
    ("size", "claimed"),
    [(5, 6), (5, 4), (BLOCK_SIZE + 1, BLOCK_SIZE + 2), (FRAME_SIZE, 2 * BLOCK_SIZE), (2 * BLOCK_SIZE, FRAME_SIZE)],
)
def test_a_chunk_with_the_right_checksum_and_another_size_is_not_copied(size, claimed) -> None:
    stage = WatchedStage(2)
    content = content_of(size)
    (chunk,) = stage.fill(content, name=B)

    with pytest.raises(Corrupt):
        stage.ask(A, msgspec.structs.replace(stage.copying(content, B, chunk=chunk), size=claimed))

    assert stage.files(A) == ["volume", "volume.again"]


@pytest.mark.parametrize("step", [-1, 1])
@pytest.mark.parametrize("content", [b"small", LARGE], ids=["small", "large"])
def test_a_chunk_with_the_right_size_and_another_checksum_is_neither_copied_nor_joined(content, step) -> None:
    stage = WatchedStage(2)
    (chunk,) = stage.fill(content, name=B)
    crc = content_crc(content) + step
    copy = msgspec.structs.replace(stage.copying(content, B, chunk=chunk), crc=crc)

    for message in (copy, JoinChunks(chunk=CHUNK, sources=(SourceChunk(chunk, len(content), crc, (B,)),))):
        with pytest.raises(Corrupt):
            stage.ask(A, message)

    assert stage.files(A) == ["volume", "volume.again"]


def test_a_source_that_is_shorter_than_the_namespace_says_is_not_joined() -> None:
    stage = WatchedStage()
    (chunk,) = stage.fill(b"short")

    with pytest.raises((Corrupt, Refused)):
        stage.ask(A, JoinChunks(chunk=CHUNK, sources=(SourceChunk(chunk, 6, content_crc(b"short"), (A,)),)))

    assert stage.server(A).sealed(CHUNK) is None


def test_a_copy_asks_for_a_window_of_pieces_runs_only_once_and_replaces_a_partial_chunk(monkeypatch) -> None:
    monkeypatch.setattr(copying, "READ_SIZE", BLOCK_SIZE)
    stage = WatchedStage(2)
    content = content_of(6 * BLOCK_SIZE + 1)
    stage.put(content, [B])
    stage.write(BLOCK, [A])

    first, second = (stage.begin(A, stage.copying(content, B)) for _ in range(2))
    stage.virtual.run(until=lambda: stage.done(Read))
    stage.virtual.pause(A)
    stage.run(0.1)
    assert len(stage.done(Read)) == copying.WINDOW
    stage.virtual.resume(A)

    stage.virtual.result(first)
    with pytest.raises(MissingChunk, match="already being copied"):
        stage.virtual.result(second)
    assert (stage.read_all(A, len(content)), stage.survey(A).partials, stage.files(A, ".tmp")) == (content, (), [])
