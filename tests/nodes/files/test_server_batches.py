"""A file server stores a batch of small chunks with one write for each segment, and answers when all are durable."""

from __future__ import annotations

import pytest

from nodes.files.chunks import content_crc
from nodes.files.messages import SMALL_SIZE_MAX, BadFrame, CopyBatch, NoRoom, SourceChunk, StoreBatch, chunk_id
from tests.nodes.files.servers import Stage, content_of
from tests.nodes.files.test_server_crashes import all_is_whole, crashes_at_every_step
from tests.nodes.files.watched import A, B, WatchedStage
from zactor.errors import Corrupt
from zactor.world import Sync, Write

CONTENTS = [content_of(20_000, seed) for seed in range(5)]


def batch_of(*contents: bytes, servers: tuple[str, ...] = (A,)) -> StoreBatch:
    chunks = [
        SourceChunk(chunk_id(10 + index, 0), len(content), content_crc(content), servers)
        for index, content in enumerate(contents)
    ]
    return StoreBatch(chunks=tuple(chunks), content=b"".join(contents))


def read_back(stage: Stage, batch: StoreBatch) -> list[bytes]:
    return [stage.read(A, each.size, each.chunk) for each in batch.chunks]


def test_a_batch_takes_one_write_and_one_sync_and_a_repetition_writes_only_what_is_new() -> None:
    stage = WatchedStage()

    stage.ask(A, batch_of(*CONTENTS[:3]))
    assert (len(stage.done(Write)), len(stage.done(Sync))) == (1, 1)
    stage.ask(A, batch_of(*CONTENTS))

    assert 40_000 < len(stage.done(Write)[-1].data) < 41_000
    assert read_back(stage, batch_of(*CONTENTS)) == CONTENTS


@pytest.mark.parametrize(
    ("batch", "error"),
    [
        (StoreBatch(chunks=batch_of(b"a", b"b").chunks, content=b"aX"), Corrupt),
        (StoreBatch(chunks=batch_of(b"a", b"b").chunks, content=b"a"), Corrupt),
        (batch_of(b"a", bytes(SMALL_SIZE_MAX + 1)), BadFrame),
        (batch_of(*CONTENTS), NoRoom),
    ],
)
def test_a_batch_that_is_wrong_or_beyond_the_capacity_stores_nothing(batch: StoreBatch, error: type) -> None:
    stage = WatchedStage(capacity=99_999)

    with pytest.raises(error):
        stage.ask(A, batch)

    assert (stage.held(A), stage.done(Write)) == ([], [])


@pytest.mark.parametrize("free", [10_000, 70_000])
def test_a_batch_on_a_full_disk_is_refused_and_lists_no_chunk_that_is_not_there(free: int) -> None:
    stage = WatchedStage(segment_size=70_000)
    stage.leave_free(free)

    with pytest.raises(NoRoom):
        stage.ask(A, batch_of(*CONTENTS))

    assert len(stage.held(A)) == (3 if free == 70_000 else 0)
    all_is_whole(stage, A)


@pytest.mark.costly
@pytest.mark.parametrize("crash", ["kill", "lose_power"])
def test_a_batch_over_two_segments_is_whole_after_any_crash_if_it_was_answered(crash: str) -> None:
    batch = batch_of(*CONTENTS)

    for stage, answered in crashes_at_every_step(
        lambda: Stage(1, segment_size=70_000), lambda stage: stage.begin(A, batch), A, crash
    ):
        all_is_whole(stage, A)
        if not answered:
            stage.ask(A, batch)
            stage.lose_power(A)
            stage.restart(A)
        assert read_back(stage, batch) == CONTENTS


def test_a_copy_of_a_batch_keeps_and_lists_only_the_chunks_with_the_right_checksum() -> None:
    stage = WatchedStage(2)
    stage.ask(B, batch_of(b"a", b"b", b"c"))
    wanted = batch_of(b"a", b"X", b"c", servers=(B,)).chunks

    copied = stage.ask(A, CopyBatch(chunks=wanted))
    stage.lose_power(A)
    stage.restart(A)

    assert list(copied) == sorted(each.chunk for each in stage.held(A)) == [wanted[0].chunk, wanted[2].chunk]
    assert stage.ask(A, CopyBatch(chunks=wanted)) == copied
