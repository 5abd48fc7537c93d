"""Damaged chunks: when a file server believes in damage, when it forgets it, and how scrubbing looks for it."""

from __future__ import annotations

import pytest

from nodes.files.chunks import SealedName
from nodes.files.chunkserver import scrubbing, store
from nodes.files.chunkserver.chunkfiles import READINGS
from nodes.files.messages import (
    BLOCK_SIZE,
    READ_SIZE,
    MissingChunk,
    NoRoom,
    ReadChecksums,
    ReadChunk,
    SetAside,
    WrongVolume,
    chunk_id,
)
from tests.nodes.files.servers import CHUNK, VOLUME, content_of
from tests.nodes.files.watched import A, B, WatchedStage
from zactor.errors import Corrupt
from zactor.world import Read

SMALL = b"Quokkaweg"
LARGE = content_of(BLOCK_SIZE + 1)
DAY_S = 86_400
ROUND_S = 1_000
PIECE = 2 * BLOCK_SIZE
both_sizes = pytest.mark.parametrize("content", [SMALL, LARGE], ids=["small", "large"])


# --- damage
@both_sizes
def test_a_damaged_chunk_comes_back_only_as_what_it_was_and_is_then_whole_for_good(content) -> None:
    stage = WatchedStage()
    chunk = stage.damage(content)
    assert stage.server(A).status() == "chunks: 0, 0B of 10GiB, 1 damaged"
    with pytest.raises(MissingChunk, match=r"is not there: it is damaged$"):
        stage.read(A, 1, chunk)
    with pytest.raises(MissingChunk, match=r"is not there$"):
        stage.read(A, 1, CHUNK)
    with pytest.raises(MissingChunk, match="there is no source"):
        stage.ask(A, stage.copying(content[::-1], chunk=chunk))

    stage.ask(A, stage.copying(content, chunk=chunk))

    stage.lose_power(A)
    stage.restart(A)
    assert (stage.read_all(A, len(content), chunk), stage.survey(A).damaged) == (content, ())


@pytest.mark.parametrize("count", [READINGS - 1, READINGS])
@pytest.mark.parametrize("message", [ReadChunk(chunk=CHUNK, offset=0, size=1), ReadChecksums(chunk=CHUNK)])
def test_a_chunk_is_damaged_only_if_its_last_reading_is_bad_too(message, count) -> None:
    stage = WatchedStage()
    stage.store(SMALL, [A])
    stage.misread = lambda _read, found: found if len(stage.done(Read)) > count else bytes(len(found))

    read = stage.begin(A, message)
    stage.run(0.1)

    expected = (Corrupt, (CHUNK,)) if count == READINGS else (type(None), ())
    assert (type(read.error), stage.survey(A).damaged) == expected


@pytest.mark.parametrize("step", [-1, 1])
def test_a_file_that_is_a_byte_too_short_or_too_long_is_damaged_at_the_start(step) -> None:
    stage = WatchedStage()
    stage.put(LARGE, [A])
    file = stage.sealed_file(A, LARGE)
    file[:] = (file + b"x")[: len(file) + step]

    stage.reboot()

    assert stage.survey(A).damaged == (CHUNK,)


def test_a_quarantined_file_is_reported_after_a_restart_until_its_chunk_is_healed() -> None:
    stage = WatchedStage(2)
    stage.fill(LARGE, name=B)
    chunk = stage.damage(LARGE)
    stage.reboot()
    assert stage.survey(A).damaged == (chunk,)

    stage.ask(A, stage.copying(LARGE, B, chunk=chunk))
    stage.reboot()

    assert stage.survey(A).damaged == ()


@both_sizes
def test_a_heal_whose_asker_gives_up_is_completed_by_its_repetition(content) -> None:
    stage = WatchedStage(2)
    was_stored = set()
    for timeout_us in range(200, 1_100, 100):
        stage.fill(content, name=B, first=timeout_us)
        chunk = stage.damage(content, first=timeout_us)
        heal = stage.begin(A, stage.copying(content, B, chunk=chunk), timeout_us / 1e6)
        stage.run(0.1)
        if heal.error is not None:
            was_stored.add(stage.server(A).sealed(chunk) is not None)

        stage.ask(A, stage.copying(content, B, chunk=chunk))

        assert stage.survey(A).damaged == ()
    assert was_stored == {False, True}


def test_a_heal_that_finds_the_disk_full_leaves_the_last_copy_where_it_is() -> None:
    stage = WatchedStage()
    chunk = stage.damage(SMALL)
    heal = stage.copying(SMALL, chunk=chunk)
    stage.leave_free(0)
    with pytest.raises(NoRoom):
        stage.ask(A, heal)
    stage.leave_free(1 << 30)
    stage.tend(DAY_S)

    stage.ask(A, heal)

    assert stage.read(A, len(SMALL), chunk) == SMALL


@pytest.mark.parametrize("way", ["copied", "stored"])
def test_a_chunk_that_is_found_damaged_during_its_sync_is_not_acknowledged_and_stays_damaged(way) -> None:
    stage = WatchedStage(2)
    (chunk,) = stage.fill(SMALL, name=B)
    storing = stage.begin(A, stage.copying(SMALL, B, chunk=chunk) if way == "copied" else stage.small(SMALL, chunk))
    while stage.server(A).sealed(chunk) is None:
        stage.run(10e-6)
    stage.misread = lambda _read, found: bytes(len(found))

    with pytest.raises(Corrupt):
        stage.read(A, 1, chunk)

    with pytest.raises(MissingChunk, match="it is damaged"):
        stage.virtual.result(storing)
    assert stage.survey(A).damaged == (chunk,)


@pytest.mark.parametrize("end", ["copied", "stored", "dropped"])
def test_a_damaged_record_leaves_the_disk_once_its_chunk_is_healed_or_dropped(end) -> None:
    stage = WatchedStage()
    chunk = stage.damage(SMALL)
    if end == "dropped":
        stage.drop(A, chunk)
    else:
        stage.ask(A, stage.copying(SMALL, chunk=chunk) if end == "copied" else stage.small(SMALL, chunk))

    stage.tend(DAY_S)

    assert sum(content.count(SMALL) for content in stage.disk.files.values()) == (end != "dropped")
    assert stage.survey(A).damaged == ()


def test_chunks_that_are_dropped_together_are_gone_in_each_of_their_states() -> None:
    stage = WatchedStage()
    stage.drop(A, *stage.fill(LARGE), CHUNK)
    assert stage.files(A) == ["volume", "volume.again"], "only a small chunk needs a tombstone"
    stage.write(LARGE, [A])
    stage.store(SMALL, [A])
    half_healed = stage.damage(SMALL, first=30)
    stage.begin(A, stage.small(SMALL, half_healed), 100e-6)
    stage.run(0.1)
    assert (stage.survey(A).damaged, stage.read(A, 9, half_healed)) == ((half_healed,), SMALL)

    stage.drop(A, CHUNK, half_healed, stage.damage(SMALL), *stage.fill(b"a", b"b", first=20))

    assert stage.survey(A).damaged == ()
    stage.reboot()
    found = stage.survey(A)
    assert (found.used, found.partials, found.damaged) == (0, (), ())


def test_a_chunk_that_is_dropped_between_its_bad_readings_is_not_damaged() -> None:
    stage = WatchedStage()
    stage.misread = lambda _read, found: bytes(len(found))
    errors = []
    for delay_us in range(0, 100, 10):
        (chunk,) = stage.fill(SMALL, first=10 + delay_us)
        read = stage.begin(A, ReadChunk(chunk=chunk, offset=0, size=1))
        stage.run(delay_us / 1e6)
        stage.drop(A, chunk)
        errors.append(read.error)

    assert {type(error) for error in errors} == {MissingChunk, Corrupt}
    assert any("changed while it was being read" in str(error) for error in errors)
    assert stage.survey(A).damaged == ()


def test_a_chunk_that_the_leader_has_set_aside_is_not_taken_for_a_last_copy() -> None:
    stage = WatchedStage()
    stage.put(LARGE, [A])
    stage.ask(A, SetAside(volume=VOLUME, chunks=(CHUNK,)))

    with pytest.raises(MissingChunk):
        stage.ask(A, stage.copying(LARGE))


# --- scrubbing
@pytest.mark.parametrize(
    ("size", "count"), [(100, 20), (BLOCK_SIZE + 1, 9), (READ_SIZE + 1, 2)], ids=["small", "just large", "two pieces"]
)
def test_each_piece_of_each_chunk_is_read_within_scrub_every_and_not_much_oftener(monkeypatch, size, count) -> None:
    monkeypatch.setattr(scrubbing, "SCRUB_SIZE", READ_SIZE)
    stage = WatchedStage(scrub_every=ROUND_S * 10**9)
    for inode in range(1, 3 * count, 3):
        stage.fill(bytes(size), first=inode)
    stage.reboot()
    stage.operations.clear()

    stage.run(ROUND_S + 1)

    pieces = [each for each in stage.done(Read) if not (each.file.endswith(".chunk") and each.offset == size)]
    assert len(set(pieces)) == count * len(range(0, size, READ_SIZE))
    assert len(pieces) <= 3 * len(set(pieces))


@pytest.fixture
def scrubbed(monkeypatch) -> WatchedStage:
    """Return a server that verifies two pieces a step, with chunks of three pieces, of one, and of one and a byte."""
    monkeypatch.setattr(scrubbing, "SCRUB_SIZE", 2 * PIECE)
    for module in (scrubbing, store):
        monkeypatch.setattr(module, "READ_SIZE", PIECE)
    stage = WatchedStage(scrub_every=ROUND_S * 10**9)
    stage.fill(bytes(3 * PIECE), bytes(PIECE), bytes(PIECE + 1))
    return stage


def next_step(stage: WatchedStage) -> list[tuple[int, int]]:
    """Return what the next step of scrubbing reads: the index of each chunk, and the number of its piece."""
    stage.operations.clear()
    stage.virtual.run(seconds=ROUND_S, until=lambda: stage.done(Read))
    stage.run(1.0)
    return [(SealedName.parse(each.file).chunk - chunk_id(10, 0), each.offset // PIECE) for each in stage.done(Read)]


def test_a_step_of_scrubbing_reads_its_share_and_the_next_goes_on_behind_it(scrubbed) -> None:
    steps = [next_step(scrubbed) for _ in range(4)]

    assert steps == [[(0, 0), (0, 1)], [(0, 2), (1, 0)], [(2, 0), (2, 1), (0, 0)], [(0, 1), (0, 2)]]


def test_scrubbing_begins_the_next_chunk_at_its_start_if_the_present_one_is_dropped(scrubbed) -> None:
    next_step(scrubbed)

    scrubbed.drop(A, chunk_id(10, 0))

    assert next_step(scrubbed) == [(1, 0), (2, 0)]


def test_scrubbing_leaves_a_damaged_chunk_and_passes_over_one_that_is_dropped_during_the_step(scrubbed) -> None:
    scrubbed.misread = lambda read, found: found[1:] if read.file.startswith(f"{chunk_id(10, 0):016x}") else found
    scrubbed.virtual.run(until=lambda: scrubbed.done(Read))

    scrubbed.drop(A, chunk_id(10, 1))
    scrubbed.run(1.0)

    assert scrubbed.survey(A).damaged == (chunk_id(10, 0),)
    assert {SealedName.parse(each.file).chunk for each in scrubbed.done(Read)} == {chunk_id(10, 0), chunk_id(10, 2)}
    assert not scrubbed.events("handler_failed")


def test_a_server_that_was_empty_begins_to_scrub_within_an_hour() -> None:
    stage = WatchedStage(scrub_every=7 * DAY_S * 10**9)
    stage.fill(SMALL)

    stage.run(3_601)

    assert stage.done(Read)


def test_scrubbing_puts_neither_a_new_nor_a_swapped_folder_into_service() -> None:
    stage = WatchedStage(2, bound=False, scrub_every=ROUND_S * 10**9)
    stage.run(ROUND_S + 1)
    assert stage.files(B) == []
    stage.survey(A)
    stage.disk.files[B, "volume"] = stage.disk.files[A, "volume"].copy()
    stage.reboot(B)

    stage.run(ROUND_S + 1)

    with pytest.raises(WrongVolume, match="swapped"):
        stage.store(SMALL, [B])
