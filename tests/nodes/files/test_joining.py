"""A file server with many small chunks at once: it joins them, reads them and drops them, and later erases them."""

from __future__ import annotations

import pytest

from nodes.files.chunks import content_crc
from nodes.files.chunkserver import actor, joining, segmentstore
from nodes.files.clients import batches as reading
from nodes.files.messages import (
    READ_SIZE,
    SMALL_SIZE_MAX,
    BadFrame,
    DropChunks,
    JoinChunks,
    MissingChunk,
    NoRoom,
    ReadChunk,
    ReadSmall,
    SourceChunk,
    Superseded,
    Survey,
    WrongVolume,
    chunk_id,
)
from tests.nodes.files.servers import CHUNK, NAMES, VOLUME, Stage, content_of
from zactor.errors import Corrupt

A, B, C = NAMES
SEGMENT_SIZE = 256 << 10
DAY_S = 10


def stored(stage: Stage, contents: list[bytes], *names: str, first: int = 10) -> tuple[SourceChunk, ...]:
    sources = []
    for inode, content in enumerate(contents, first):
        (stage.store if len(content) <= SMALL_SIZE_MAX else stage.put)(content, names, chunk_id(inode, 0))
        sources.append(SourceChunk(chunk_id(inode, 0), len(content), content_crc(content), names))
    return tuple(sources)


def ids(sources: tuple[SourceChunk, ...]) -> tuple[int, ...]:
    return tuple(source.chunk for source in sources)


def has_text(stage: Stage, text: bytes) -> bool:
    return any(text in content for content in stage.disk.files.values())


def damage(stage: Stage, name: str, text: bytes) -> None:
    (content,) = [content for (folder, _), content in stage.disk.files.items() if folder == name and text in content]
    content[content.index(text)] ^= 1


# --- joining
@pytest.mark.parametrize("size", [SMALL_SIZE_MAX, SMALL_SIZE_MAX + 1, READ_SIZE + 9])
def test_a_joined_chunk_has_its_sources_in_order_and_outlives_a_power_failure(size) -> None:
    stage = Stage(2)
    whole = content_of(size)
    own = stored(stage, [whole[-3:], whole[:2]], A)
    far = stored(stage, [whole[2:-3]], B, first=20)
    join = JoinChunks(chunk=CHUNK, sources=(own[1], *far, own[0]))

    crc = stage.ask(A, join)
    stage.lose_power(A)
    stage.kill(B)
    stage.restart(A)

    assert (crc, stage.read_all(A, size)) == (content_crc(whole), whole)
    assert stage.ask(A, join) == crc, "a repeated request needs no source"
    with pytest.raises(BadFrame, match="different content"):
        stage.ask(A, JoinChunks(chunk=CHUNK, sources=own))


def test_a_source_that_is_not_what_the_namespace_has_is_taken_from_another_server_or_not_at_all() -> None:
    stage = Stage(2)
    (right,) = stored(stage, [b"right"], B)
    stored(stage, [b"wrong"], A)

    with pytest.raises(Corrupt):
        stage.ask(A, JoinChunks(chunk=CHUNK, sources=(SourceChunk(right.chunk, 5, right.crc, (A,)),)))
    with pytest.raises(MissingChunk):
        stage.ask(A, JoinChunks(chunk=CHUNK, sources=(right, SourceChunk(chunk_id(99, 0), 5, 0, (A, B)))))
    assert stage.server(A).sealed(CHUNK) is None

    stage.ask(A, JoinChunks(chunk=CHUNK, sources=(SourceChunk(right.chunk, 5, right.crc, (A, B)),)))
    assert stage.read(A, 5) == b"right"


@pytest.mark.parametrize("holders", [(B, A), (C, B)])
def test_small_sources_are_read_in_full_batches_and_from_the_server_itself_if_it_has_them(monkeypatch, holders) -> None:
    monkeypatch.setattr(reading, "SMALL_SIZE_MAX", 9)
    for module in (actor, reading):
        monkeypatch.setattr(module, "READ_SIZE", 10)
    monkeypatch.setattr(reading, "ReadSmall", lambda chunks, **_: batches.append(chunks) or ReadSmall(chunks=chunks))
    monkeypatch.setattr(joining, "Download", None)  # no source is read alone
    batches: list[tuple[int, ...]] = []
    stage = Stage()
    sources = stored(stage, [b"aaaaa", b"bbbbb", b"c", b"ddddddddd", b"e"], *holders)
    stage.kill(B)

    crc = stage.ask(A, JoinChunks(chunk=CHUNK, sources=sources))

    assert (crc, list(map(len, batches))) == (content_crc(b"aaaaabbbbbcddddddddde"), [2, 2, 1])


def test_a_read_of_only_checksums_sends_no_content() -> None:
    stage = Stage()
    sources = stored(stage, [b"a", b"b"], A)

    piece = stage.ask(A, ReadSmall(chunks=tuple(each.chunk for each in sources), only_checksums=True))

    assert (piece.content, piece.checksums) == (b"", (content_crc(b"a"), content_crc(b"b")))


def test_a_server_that_has_failed_a_batch_is_asked_for_no_other(monkeypatch) -> None:
    monkeypatch.setattr(reading, "READ_SIZE", 1)
    monkeypatch.setattr(reading, "ReadSmall", lambda chunks, **_: batches.append(chunks) or ReadSmall(chunks=chunks))
    batches: list[tuple[int, ...]] = []
    stage = Stage()
    sources = stored(stage, [b"a", b"b"], B, C)
    stage.kill(B)

    assert (stage.ask(A, JoinChunks(chunk=CHUNK, sources=sources)), len(batches)) == (content_crc(b"ab"), 1)


def test_a_join_is_refused_beyond_its_limits_and_while_it_runs(monkeypatch) -> None:
    monkeypatch.setattr(actor, "JOINED_SIZE_MAX", 10)
    stage = Stage(2, bound=False, capacity=19)
    nothing = JoinChunks(chunk=CHUNK, sources=(SourceChunk(chunk_id(9, 0), 0, 0, (B,)),))
    for message in (nothing, ReadSmall(chunks=())):
        with pytest.raises(WrongVolume):
            stage.ask(A, message)
    for name in (A, B):
        stage.survey(name)
    ten, one = stored(stage, [bytes(10), bytes(1)], B)
    for message in (nothing, JoinChunks(chunk=CHUNK, sources=(ten, one))):
        with pytest.raises(BadFrame):
            stage.ask(A, message)

    first = stage.begin(A, JoinChunks(chunk=CHUNK, sources=(ten,)))
    with pytest.raises(MissingChunk, match="already creating this chunk"):
        stage.ask(A, JoinChunks(chunk=CHUNK, sources=(ten,)))
    assert stage.virtual.result(first) == ten.crc
    with pytest.raises(NoRoom):
        stage.ask(A, JoinChunks(chunk=CHUNK + 1, sources=(ten,)))


# --- reading
def test_small_chunks_are_read_in_the_order_of_the_request_across_gaps_and_segments() -> None:
    stage = Stage(1, segment_size=SEGMENT_SIZE)
    contents = [content_of(size, seed) for seed, size in enumerate([5, 7, 60_000] * 7)]
    chunks = ids(stored(stage, contents, A))
    assert stage.files(A, ".segment")

    for wanted in (range(21), [20, 0, 3, 1, 3], [0, 19], [16, 4]):
        piece = stage.ask(A, ReadSmall(chunks=tuple(chunks[at] for at in wanted)))
        assert piece.content == b"".join(contents[at] for at in wanted)


def test_no_small_chunk_is_read_beside_a_large_a_missing_or_a_damaged_one_or_beyond_a_piece() -> None:
    stage = Stage(1)
    full, byte, large, bad = ids(stored(stage, [bytes(SMALL_SIZE_MAX), b"x", bytes(SMALL_SIZE_MAX + 1), b"Quokka"], A))
    damage(stage, A, b"Quokka")
    most = (full,) * (READ_SIZE // SMALL_SIZE_MAX)

    assert len(stage.ask(A, ReadSmall(chunks=most)).content) == READ_SIZE
    for others, error in ((most, BadFrame), ((large,), BadFrame), ((CHUNK,), MissingChunk), ((bad,), Corrupt)):
        with pytest.raises(error):
            stage.ask(A, ReadSmall(chunks=(byte, *others)))


# --- dropping
@pytest.mark.parametrize(("fields", "error"), [({"fence": 4}, Superseded), ({"fence": 5, "volume": 8}, WrongVolume)])
def test_no_deposed_or_foreign_leader_drops_many_small_chunks(fields, error) -> None:
    stage = Stage(1)
    chunks = ids(stored(stage, [b"a", b"b"], A))
    stage.ask(A, Survey(volume=VOLUME, fence=5))

    with pytest.raises(error):
        stage.ask(A, DropChunks(**{"volume": VOLUME, "chunks": chunks, **fields}))

    assert all(map(stage.server(A).sealed, chunks))


@pytest.mark.parametrize("records_max", [2, 7, 99])
def test_chunks_that_are_dropped_together_stay_away_after_a_restart_and_no_others(monkeypatch, records_max) -> None:
    monkeypatch.setattr(segmentstore, "RECORDS_MAX", records_max)  # so the tombstones fill several segments
    stage = Stage(1)
    chunks = ids(stored(stage, [b"a", b"b", bytes(SMALL_SIZE_MAX + 1), b"c", b"d", bytes(5_000), bytes(5_000)], A))
    stage.ask(A, Survey(volume=VOLUME, fence=5))

    stage.ask(A, DropChunks(volume=VOLUME, chunks=(*chunks[:5], chunks[0], CHUNK), fence=5))
    stage.store(b"later", [A])
    stage.kill(A)
    stage.restart(A)

    assert [bool(stage.server(A).sealed(chunk)) for chunk in chunks] == [False] * 5 + [True] * 2
    assert (stage.read(A, 5), stage.files(A, ".chunk"), stage.events("segment_torn")) == (b"later", [], [])


# --- erasing
def pass_time(stage: Stage, seconds: float) -> None:
    stage.run(seconds)
    stage.survey(A)
    stage.run(0.1)


def test_dropped_chunks_leave_all_segments_each_day_and_other_segments_are_not_rewritten(monkeypatch) -> None:
    monkeypatch.setattr(segmentstore, "ERASE_EVERY_NS", DAY_S * 10**9)
    monkeypatch.setattr(segmentstore, "RECORDS_MAX", 4)
    stage = Stage(1, segment_size=SEGMENT_SIZE)
    filler = [bytes(50_000)] * 3
    chunks = ids(stored(stage, [b"first", *filler, b"second", *filler, b"third", *filler], A))
    stage.drop(A, chunks[0], chunks[4])
    pass_time(stage, DAY_S - 1)
    assert has_text(stage, b"first")

    pass_time(stage, 1)
    assert [has_text(stage, text) for text in (b"first", b"second", b"third")] == [False, False, True]
    assert sum(each["bytes"] for each in stage.events("segments_merged")) < 7 * 50_000
    stage.drop(A, chunks[8])
    pass_time(stage, DAY_S - 1)
    assert has_text(stage, b"third")

    pass_time(stage, 1)
    assert not has_text(stage, b"third")
    assert sum(map(bool, map(stage.server(A).sealed, chunks))) == 9


def test_the_daily_rewrite_leaves_a_segment_alone_whose_damaged_chunk_may_be_the_last_copy(monkeypatch) -> None:
    monkeypatch.setattr(segmentstore, "ERASE_EVERY_NS", DAY_S * 10**9)
    stage = Stage(1)
    dropped, bad, _ = ids(stored(stage, [b"dropped", b"Quokkaweg", bytes(5_000)], A))
    stage.drop(A, dropped)
    damage(stage, A, b"Quokkaweg")
    with pytest.raises(Corrupt):
        stage.ask(A, ReadChunk(chunk=bad, offset=0, size=9))
    logged = len(stage.virtual.logs)

    pass_time(stage, DAY_S)

    assert has_text(stage, b"uokkaweg")
    assert stage.virtual.logs[logged:] == []
