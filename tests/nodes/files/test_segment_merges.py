"""Merges of segments keep every stored chunk and bring no dropped one back, whatever happens between their steps."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from nodes.files.chunkserver.segments import OVERHEAD, SegmentName, SegmentRecord, scan_segment
from nodes.files.messages import DropChunks, ReadChunk, chunk_id
from tests.nodes.files.servers import VOLUME, Stage
from tests.nodes.files.test_segments import ledger_of
from zactor.world import Write

A = "store/0"
SMALL = 100
KEPT = {chunk_id(inode, 0): bytes([inode]) * SMALL for inode in (1, 3, 5)}
FILLERS = tuple(chunk_id(inode, 0) for inode in (2, 4, 6))
FIRST, SECOND, THIRD = KEPT
STEPS_MAX = 2_000


def filled() -> Stage:
    """Return a server with three segments, each with one of `FILLERS` and one of `KEPT`. The last is open."""
    stage = Stage(1, segment_size=70_000)
    for filler, (chunk, content) in zip(FILLERS, KEPT.items(), strict=True):
        stage.store(bytes(40_000), (A,), filler)
        stage.store(content, (A,), chunk)
    stage.run(0.1)
    return stage


def steps_of_merges(stage: Stage) -> Iterator[None]:
    """Drop the first two fillers, and yield after each event until the second merge has ended."""
    stage.begin(A, DropChunks(volume=VOLUME, chunks=FILLERS[:2]))
    for _ in range(STEPS_MAX):
        if len(stage.events("segments_merged")) >= 2:
            return
        until = stage.virtual.events + 1
        stage.virtual.run(seconds=1.0, until=lambda: stage.virtual.events >= until)  # noqa: B023
        yield
    raise AssertionError("the merges do not end")


def chunks_in(files: dict[str, bytes]) -> set[int]:
    """Return the chunks that have a good record in segments that a start would read."""
    named = [(SegmentName.parse(file), content) for file, content in files.items()]
    contents = [content for name, content in named if name is not None and name.kind != "merged"]
    return {entry.chunk for content in contents for entry in scan_segment(content).entries if not entry.is_tombstone}


def contents(stage: Stage) -> dict[int, bytes]:
    return {held.chunk: stage.read(A, held.size, held.chunk) for held in stage.held(A) if held.chunk != FILLERS[-1]}


def test_each_chunk_is_durable_at_each_step_even_if_removals_reach_the_disk_first() -> None:
    stage = filled()

    for _ in steps_of_merges(stage):
        present = {file: bytes(content) for (_, file), content in stage.disk.files.items()}
        durable = stage.disk.durable(A)
        assert chunks_in(present) >= KEPT.keys()
        assert chunks_in({file: durable[file] for file in durable.keys() & present.keys()}) >= KEPT.keys()

    assert stage.events("segments_merged")[-1]["segments"] == 2


def test_a_chunk_is_read_at_each_step_of_its_move() -> None:
    stage = filled()

    reads = [
        stage.begin(A, ReadChunk(chunk=SECOND, offset=0, size=SMALL))
        for step, _ in enumerate(steps_of_merges(stage))
        if step % 8 == 0  # a read takes several events itself
    ]

    assert {stage.virtual.result(read).content for read in reads} == {KEPT[SECOND]}
    assert not stage.events("misread")


@pytest.mark.parametrize("merges_before", [0, 1])
def test_a_chunk_that_is_dropped_while_its_copy_is_synced_stays_dropped(merges_before: int) -> None:
    stage = filled()
    for _ in steps_of_merges(stage):
        if stage.files(A, ".merged") and len(stage.events("segments_merged")) == merges_before:
            break

    stage.drop(A, FIRST)
    stage.run(1.0)

    left = {SECOND: KEPT[SECOND], THIRD: KEPT[THIRD]}
    assert contents(stage) == left
    stage.kill(A)
    stage.restart(A)
    assert contents(stage) == left


def test_a_merged_file_that_the_disk_has_written_wrongly_replaces_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    stage = filled()
    perform = stage.disk.perform

    def spoil(operation: Any) -> Any:
        result = perform(operation)
        if isinstance(operation, Write) and operation.file.endswith(".merged"):
            stage.disk.files[A, operation.file][OVERHEAD] ^= 1
        return result

    monkeypatch.setattr(stage.disk, "perform", spoil)
    stage.drop(A, *FILLERS[:2])
    stage.run(1.0)

    assert stage.events("merge_failed")
    assert (contents(stage), stage.files(A, ".merged")) == (KEPT, [])


@pytest.mark.parametrize("is_index_damaged", [False, True])
def test_a_merge_removes_no_record_that_it_cannot_read(is_index_damaged: bool) -> None:
    stage = filled()
    segment = stage.disk.files[A, str(SegmentName(1))]
    segment[segment.index(KEPT[FIRST])] ^= 1
    segment[-1] ^= is_index_damaged
    before = bytes(segment)

    stage.drop(A, FILLERS[0])
    stage.run(1.0)

    assert stage.events("merge_failed")
    assert stage.disk.files[A, str(SegmentName(1))] == before
    assert is_index_damaged or stage.survey(A).damaged == (FIRST,)


def test_a_tombstone_outlives_the_merge_of_its_segment_while_the_dropped_record_stays() -> None:
    stage = filled()
    stage.drop(A, FIRST, FILLERS[2])  # the first segment is not worth a merge
    for inode in (7, 8):
        stage.store(bytes(40_000), (A,), chunk_id(inode, 0))
        stage.drop(A, chunk_id(inode, 0))
        stage.run(1.0)
    assert stage.events("segments_merged")

    stage.kill(A)
    stage.restart(A)

    assert {held.chunk for held in stage.held(A)} == {SECOND, THIRD, *FILLERS[:2]}


def test_no_merge_reaches_across_a_damaged_segment_or_takes_it() -> None:
    usage = ledger_of((10, 10), (10, 10), (200, 0), (10, 10), (10, 10))
    usage.stored(3, SegmentRecord(5, 0, 10, 1), None)
    usage.lost(5, 3, 10)
    assert (usage.to_merge([1, 2, 3, 4, 5], 100), usage.most_spare(0)) == ([], None)

    usage.repaired(5)

    assert usage.to_merge([1, 2, 3, 4, 5], 100) == [1, 2, 3]
    assert (usage.most_spare(199), usage.most_spare(200)) == (3, None)
