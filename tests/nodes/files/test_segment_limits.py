"""Segments at their limits: when one is full, what a start and a reader take from it, and when a merge frees it."""

from __future__ import annotations

import pytest

from nodes.files.chunkserver import segmentstore
from nodes.files.chunkserver.segments import (
    OVERHEAD,
    RECORD_SIZE_MAX,
    SegmentRecord,
    chunk_record,
    index_offset,
    read_index,
    scan_segment,
)
from nodes.files.chunkserver.segmentstore import FREE_TO_MERGE, GAP_MAX
from nodes.files.messages import BLOCK_SIZE, SMALL_SIZE_MAX, BadFrame, NoRoom, ReadSmall
from tests.nodes.files.servers import CHUNK, content_of
from tests.nodes.files.test_segments import ledger_of
from tests.nodes.files.watched import A, B, WatchedStage
from zactor.storage.journal import record
from zactor.world import Read, SyncFolder, Write

DAY_S = 86_400
FIRST = "00000001.segment"


# --- the layout
def test_a_good_record_of_another_shape_is_neither_an_end_nor_an_index_nor_a_chunk() -> None:
    assert index_offset(record(b"E")) is None
    assert read_index(record(b"C" + bytes(21))) is None
    assert scan_segment(record(b"C1234567")).entries == []
    assert scan_segment(record(b"C1234567") + b"x").lost_bytes == 1


def test_a_chunk_of_the_largest_size_is_found_behind_damaged_bytes() -> None:
    found = scan_segment(b"rot" + chunk_record(5, bytes(SMALL_SIZE_MAX)))

    assert ([(each.chunk, each.offset) for each in found.entries], found.lost_bytes) == ([(5, 3)], 3)


def test_a_tombstone_that_hides_no_record_is_not_needed() -> None:
    usage = ledger_of((100, 0))

    usage.dropped(1, SegmentRecord(5, 0, 0, 0, is_tombstone=True), None)

    assert usage.segments[1].needed == 0


@pytest.mark.parametrize(
    ("sizes", "merged"),
    [([(300, 100)], [1]), ([(10, 10)] * 3 + [(20, 20)], [1, 2, 3, 4]), ([(10, 10)] * 3 + [(21, 21)], [])],
)
def test_only_a_merge_of_several_segments_is_limited_to_half_a_segment(sizes, merged) -> None:
    assert ledger_of(*sizes).to_merge(list(range(1, len(sizes) + 1)), 100) == merged


@pytest.mark.parametrize(
    ("sizes", "closing", "segment_size", "merged"),
    [
        ([(99, 49)], 0, 100, [1]),
        ([(100, 30)], 40, 100, [1]),
        ([(100, 30)], 41, 100, []),
        ([(10, 10)] * 4, 0, 80, [1, 2, 3, 4]),
        ([(10, 10)] * 4, 0, 79, []),
    ],
)
def test_a_merge_begins_at_the_byte_that_makes_it_worthwhile(sizes, closing, segment_size, merged) -> None:
    usage = ledger_of(*sizes)
    usage.segments[1].closing = closing

    assert usage.to_merge(list(usage.segments), segment_size) == merged


# --- writing and reading
@pytest.mark.parametrize(
    ("sizes", "segments"),
    [
        ([100, SMALL_SIZE_MAX - 100 - OVERHEAD], 1),
        ([101, SMALL_SIZE_MAX - 100 - OVERHEAD], 2),
        ([1] * 3, 1),
        ([1] * 4, 2),
    ],
)
def test_a_segment_is_filled_to_its_last_byte_or_record_and_outlives_a_power_failure(monkeypatch, sizes, segments):
    monkeypatch.setattr(segmentstore, "RECORDS_MAX", 3)
    stage = WatchedStage(segment_size=RECORD_SIZE_MAX)
    contents = [content_of(size, seed) for seed, size in enumerate(sizes)]
    chunks = stage.fill(*contents)

    stage.lose_power(A)
    stage.restart(A)

    assert len(stage.files(A, ".segment")) == segments
    assert stage.ask(A, ReadSmall(chunks=tuple(chunks))).content == b"".join(contents)


@pytest.mark.parametrize(("gap", "reads"), [(GAP_MAX, 1), (GAP_MAX + 1, 2)])
def test_small_chunks_that_lie_close_together_are_read_at_once(gap, reads) -> None:
    stage = WatchedStage()
    first, _, last = stage.fill(b"first", bytes(gap - OVERHEAD), b"last")

    assert stage.ask(A, ReadSmall(chunks=(last, first))).content == b"lastfirst"
    assert len(stage.done(Read)) == reads


def test_a_further_small_chunk_needs_no_sync_of_the_folder_and_many_are_dropped_by_one_write() -> None:
    stage = WatchedStage()
    chunks = stage.fill(b"a", b"b", b"c")
    assert len(stage.done(SyncFolder)) == 1
    stage.operations.clear()

    stage.drop(A, *chunks[:2])

    assert (len(stage.done(Write)), stage.survey(A).used) == (1, 1)


def test_nothing_is_read_at_the_end_of_a_small_chunk_and_a_read_behind_it_is_refused() -> None:
    stage = WatchedStage()
    stage.store(content_of(BLOCK_SIZE), [A])
    (shorter,) = stage.fill(bytes(BLOCK_SIZE - 1))

    assert stage.read(A, 1, offset=BLOCK_SIZE) == b""
    with pytest.raises(BadFrame):
        stage.read(A, 1, shorter, offset=BLOCK_SIZE)


@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_chunk_that_finds_the_disk_full_is_not_held_and_costs_no_other_chunk_its_reserve(is_dropped) -> None:
    stage = WatchedStage()
    (kept,) = stage.fill(bytes(1_000))
    stage.leave_free(0)

    asks = [stage.begin(A, stage.small(bytes(500))) for _ in range(2)]
    if is_dropped:
        stage.drop(A, CHUNK)
    stage.run(0.1)

    assert isinstance(asks[0].error, NoRoom)
    assert asks[1].error is not None, "the repetition has found the chunk in the index, but not on the disk"
    assert [each.chunk for each in stage.held(A)] == [kept]
    stage.leave_free(2 * FREE_TO_MERGE)
    assert stage.survey(A).room == FREE_TO_MERGE - 1_000 - OVERHEAD - is_dropped * OVERHEAD


def test_a_small_copy_takes_the_place_of_a_file_that_is_sealed_meanwhile() -> None:
    stage = WatchedStage(2)
    stage.store(b"few bytes", [B])
    stage.virtual.pause(B)
    copy = stage.begin(A, stage.copying(b"few bytes", B))
    stage.put(b"few bytes", [A])

    stage.virtual.resume(B)
    stage.virtual.result(copy)

    assert (stage.read(A, 9), stage.survey(A).used) == (b"few bytes", 9)


# --- the start
def test_a_start_writes_a_torn_segment_again_as_it_was_read_best_and_leaves_a_sealed_one_alone(monkeypatch) -> None:
    monkeypatch.setattr(segmentstore, "READ_SIZE", 30)
    stage = WatchedStage()
    chunks = stage.fill(b"first", b"second")
    torn = stage.disk.files[A, "00000001.open"]
    torn += b"torn"
    before = bytes(torn)
    stage.misread = lambda read, found: (
        found if len(stage.done(Read, ".open")) <= 2 or "vol" in read.file else found[9:]
    )
    stage.operations.clear()

    stage.reboot()

    assert b"".join(each.data for each in stage.done(Write, ".open")).startswith(before)
    assert [each["lost_bytes"] for each in stage.events("segment_torn")] == [4]
    stage.misread = lambda _read, found: found
    stage.operations.clear()
    stage.reboot()
    assert not stage.done(Write, ".segment")
    assert stage.ask(A, ReadSmall(chunks=tuple(chunks))).content == b"firstsecond"


# --- merges
@pytest.mark.parametrize("beyond", [0, 1])
@pytest.mark.parametrize(
    ("capacity", "free", "size_parts", "limit"),
    [
        (420_000 + 16 * 100_000, 1 << 30, 128, 100_000),
        (1 << 30, 16 * 100_000, 128, 100_000),
        (640_000, 1 << 30, 8, 80_000),
        (640_000, 1 << 30, 128, RECORD_SIZE_MAX),
    ],
    ids=["free capacity", "free disk", "size", "one record"],
)
def test_dropped_chunks_stay_up_to_their_share_and_then_the_most_wasteful_segment_is_merged(
    monkeypatch, capacity, free, size_parts, limit, beyond
) -> None:
    monkeypatch.setattr(segmentstore, "SIZE_PARTS", size_parts)
    stage = WatchedStage(capacity=capacity, segment_size=256 << 10)
    kept = bytes(60_000)
    less = b"less" * (limit // 8 - 100)
    more = b"more".ljust(limit + beyond - len(less) - 2 * OVERHEAD)
    chunks = stage.fill(less, kept, kept, kept, kept, kept, kept, more, kept)
    stage.drop(A, chunks[0], chunks[7])
    stage.run(0.1)
    stage.leave_free(free)

    stage.tend()

    assert [stage.has_text(text) for text in (b"less", b"more")] == [True, not beyond]
    assert stage.files(A, ".open") == ["00000003.open"]


def test_a_merge_needs_room_for_what_it_keeps_and_waits_for_a_survey_without_it() -> None:
    stage = WatchedStage(segment_size=RECORD_SIZE_MAX)
    _, dropped, _, other = stage.fill(b"kept", bytes(60_000), bytes(60_000), b"other")
    stage.leave_free(FREE_TO_MERGE)
    for chunk in (dropped, other):
        stage.drop(A, chunk)
        stage.run(0.1)
    assert len(stage.events("no_room_to_merge")) == 1

    for missing, merges in ((1, 0), (0, 1)):
        stage.leave_free(FREE_TO_MERGE + OVERHEAD + len(b"kept") - missing)
        stage.tend()
        assert len(stage.events("segments_merged")) == merges


def test_a_segment_without_a_needed_record_is_removed_from_a_full_disk() -> None:
    stage = WatchedStage(segment_size=RECORD_SIZE_MAX)
    dropped, _ = stage.fill(bytes(60_000), bytes(60_000))
    stage.run(0.1)
    stage.leave_free(0)

    stage.drop(A, dropped)
    stage.run(0.1)

    assert stage.files(A) == ["00000002.open", "volume", "volume.again"]
    assert (len(stage.events("tombstone_not_written")), stage.events("segments_not_tended")) == (1, [])


def test_segments_that_fill_together_are_sealed_once_and_leave_one_by_one_without_an_error() -> None:
    stage = WatchedStage(segment_size=RECORD_SIZE_MAX)
    chunks = range(CHUNK, CHUNK + 4)
    for chunk in chunks:
        stage.begin(A, stage.small(bytes(60_000), chunk))
    stage.run(0.1)
    assert [len(stage.done(Write, f"{number}.open")) for number in (1, 2, 3, 4)] == [2, 2, 2, 1]

    for chunk in chunks[:3]:
        stage.drop(A, chunk)
        stage.run(0.1)

    assert stage.files(A) == ["00000004.open", "volume", "volume.again"]
    assert [event for level, _, event, _ in stage.virtual.logs if level == "error"] == []


def test_a_merge_reads_and_writes_in_pieces_and_its_segment_has_an_index(monkeypatch) -> None:
    size = OVERHEAD + 100
    monkeypatch.setattr(segmentstore, "READ_SIZE", 2 * size)
    stage = WatchedStage(segment_size=RECORD_SIZE_MAX)
    contents = [content_of(100, seed) for seed in range(5)]
    dropped, *chunks, _ = stage.fill(bytes(60_000), *contents, bytes(60_000))

    stage.drop(A, dropped)
    stage.run(0.1)

    assert [each.size for each in stage.done(Read, FIRST)][2:] == [2 * size, 2 * size, size]  # after the index
    stage.reboot()
    assert stage.ask(A, ReadSmall(chunks=tuple(chunks))).content == b"".join(contents)
    assert not stage.events("index_corrupt")


def test_a_day_after_the_first_survey_nothing_is_left_of_dropped_chunks_not_even_their_tombstones() -> None:
    stage = WatchedStage()
    dropped, last = stage.fill(b"dropped", bytes(5_000))
    stage.drop(A, dropped)
    stage.reboot()
    stage.tend()
    stage.tend(DAY_S - 1)
    assert stage.has_text(b"dropped")

    stage.tend(1)
    assert not stage.has_text(b"dropped")
    stage.drop(A, last)
    stage.tend(DAY_S)

    assert stage.files(A) == ["volume", "volume.again"]
    stage.leave_free(1_000)
    assert stage.survey(A).room == 1_000
