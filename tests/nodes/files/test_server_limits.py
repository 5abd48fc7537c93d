"""A file server at its limits: which leader may delete its chunks, which byte is the last, and when it is complete."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.files.chunks import content_crc
from nodes.files.chunkserver.chain import IN_FLIGHT_MAX, Successor
from nodes.files.chunkserver.inventory import ChunkLocation, Holdings
from nodes.files.messages import (
    BUCKETS,
    FRAME_SIZE,
    ChainBroken,
    CopyChunk,
    DropChunks,
    MissingChunk,
    NoRoom,
    SetAside,
    Superseded,
    Survey,
    WrongVolume,
    bucket_of,
    chunk_id,
)
from tests.nodes.files.servers import CHUNK, NAMES, VOLUME, Stage, content_of
from zactor.errors import Corrupt
from zactor.message import Ref

A, B, C = NAMES
FRAME = content_of(FRAME_SIZE)


def is_accepted(stage: Stage, **fields: Any) -> bool:
    try:
        stage.ask(A, Survey(volume=VOLUME, **fields))
    except Superseded:
        return False
    return True


# --- leaders
@pytest.mark.parametrize(("fence", "expected"), [(9, False), (10, False), (15, False), (20, False), (21, True)])
def test_a_new_leader_counts_only_if_its_log_has_all_that_the_last_leader_had_applied(
    fence: int, expected: bool
) -> None:
    stage = Stage(1)
    assert is_accepted(stage, fence=10, index=20, since_ns=1)
    assert is_accepted(stage, fence=10, index=12, since_ns=1), "a survey that was overtaken"

    assert is_accepted(stage, fence=fence, index=30, since_ns=2) == expected


def test_a_leader_with_an_older_log_deletes_nothing_also_after_a_power_failure() -> None:
    stage = Stage(1)
    stage.store(b"needed", [A])
    is_accepted(stage, fence=10, index=20, since_ns=1)
    is_accepted(stage, fence=20, index=20, since_ns=2)

    stage.lose_power(A)
    stage.restart(A)

    for kind in (DropChunks, SetAside):
        with pytest.raises(Superseded):
            stage.ask(A, kind(volume=VOLUME, chunks=(CHUNK,), fence=20))
        with pytest.raises(WrongVolume):
            stage.ask(A, kind(volume=VOLUME + 1, chunks=(CHUNK,), fence=21))
    assert stage.read(A, 6) == b"needed"
    assert is_accepted(stage, fence=21, index=21, since_ns=3)


def test_a_late_survey_of_a_deposed_leader_does_not_shut_out_the_present_leader() -> None:
    stage = Stage(1)
    is_accepted(stage, fence=10, index=20, since_ns=2)

    assert not is_accepted(stage, fence=9, index=9, since_ns=1)
    assert is_accepted(stage, fence=10, index=20, since_ns=2)


# --- setbacks
def test_a_server_with_another_folder_is_behind_until_a_later_survey_misses_nothing() -> None:
    stage = Stage(1)
    store = stage.survey(A).store

    def is_behind(store: int, lacking: int | None) -> bool:
        return stage.ask(A, Survey(volume=VOLUME, store=store, lacking=lacking)).is_behind

    assert not is_behind(store, 0)
    assert is_behind(store + 1, 0), "this count is of the former folder"
    assert [is_behind(store, lacking) for lacking in (None, 1, 0)] == [True, True, False]


# --- space
def test_the_capacity_counts_sealed_and_partial_chunks_to_the_byte() -> None:
    stage = Stage(1, capacity=FRAME_SIZE + 100)
    stage.write(FRAME, [A])
    stage.store(bytes(60), [A], chunk_id(6, 0))

    with pytest.raises(NoRoom):
        stage.store(bytes(41), [A], chunk_id(7, 0))
    stage.store(bytes(40), [A], chunk_id(7, 0))


def test_bytes_that_were_cut_off_or_begun_anew_are_free_again() -> None:
    stage = Stage(1, capacity=2 * FRAME_SIZE)
    stage.write(2 * FRAME, [A])

    stage.reopen(A, version=2, size=FRAME_SIZE)
    stage.write(FRAME, [A], chunk_id(6, 0))
    stage.drop(A, CHUNK)
    stage.write(FRAME, [A], chunk_id(7, 0))

    with pytest.raises(NoRoom):
        stage.store(b"x", [A], chunk_id(8, 0))


def test_a_successor_takes_frames_up_to_its_limit_and_any_frame_when_it_is_idle() -> None:
    busy = Successor(Ref(B), in_flight=IN_FLIGHT_MAX - 5)

    assert [busy.has_capacity(size) for size in (5, 6)] == [True, False]
    assert Successor(Ref(B)).has_capacity(IN_FLIGHT_MAX + 1)


def test_frames_wait_for_a_slow_successor_and_a_short_one_does_not_overtake(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nodes.files.chunkserver.chain.IN_FLIGHT_MAX", FRAME_SIZE + 100)
    stage = Stage(2)
    content = content_of(3 * FRAME_SIZE + 100)
    stage.virtual.pause(B)
    asks = [stage.begin(A, frame) for frame in stage.frames(content, [A, B])]
    stage.run(0.1)

    stage.virtual.resume(B)

    for ask in asks:
        stage.virtual.result(ask)
    stage.seal(content, [A, B])
    assert stage.read_all(B, len(content)) == content


def test_frames_that_wait_for_a_successor_fail_when_it_dies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nodes.files.chunkserver.chain.IN_FLIGHT_MAX", FRAME_SIZE)
    stage = Stage(2)
    stage.virtual.pause(B)
    asks = [stage.begin(A, frame) for frame in stage.frames(3 * FRAME, [A, B])]
    stage.run(0.1)

    stage.kill(B)

    for ask in asks:
        with pytest.raises(ChainBroken, match=B):
            stage.virtual.result(ask)


# --- chunks
def test_a_chunk_is_reopened_only_with_bytes_that_the_server_has() -> None:
    stage = Stage(1)
    stage.write(FRAME, [A])

    with pytest.raises(MissingChunk):
        stage.reopen(A, version=2, size=FRAME_SIZE + 1)
    with pytest.raises(MissingChunk):
        stage.seal(FRAME, [A], version=2)
    stage.seal(FRAME, [A], version=1)


@pytest.mark.parametrize("size", [100, FRAME_SIZE], ids=["small", "large"])
def test_a_source_with_other_bytes_under_the_same_id_is_passed_over(size: int) -> None:
    stage = Stage()
    right = content_of(size)
    stage.put(content_of(size, seed=2), [B])
    stage.put(right, [C])

    def copy(*sources: str) -> None:
        stage.ask(A, CopyChunk(chunk=CHUNK, size=size, crc=content_crc(right), sources=stage.chain(sources)))

    with pytest.raises(Corrupt):
        copy(B)
    assert stage.held(A) == []
    copy(B, C)
    stage.lose_power(A)
    stage.restart(A)
    assert stage.read_all(A, size) == right


@pytest.mark.parametrize(("limit", "count", "more"), [(1, 1, True), (2, 2, False), (3, 2, False)])
def test_a_page_of_chunks_begins_behind_its_marker_and_says_whether_more_follow(
    limit: int, count: int, more: bool
) -> None:
    holdings = Holdings()
    chunks = [chunk_id(5 + BUCKETS * number, 0) for number in range(3)]
    for chunk in reversed(chunks):
        holdings.add(chunk, ChunkLocation(1, 2))

    page = holdings.page(bucket_of(CHUNK), chunks[0], limit)

    assert ([each.chunk for each in page.chunks], page.more) == (chunks[1 : 1 + count], more)
