"""Which recordings stay: the first failure is kept until it is replayed, and damage costs only its own place."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.recording.test_recording import SEGMENT, numbers, written
from zactor.errors import DiskFull
from zactor.message import encode
from zactor.recording.file import DROPPED, MAGIC, is_being_written, read
from zactor.recording.firstfailure import mark_seen, put_aside, sibling
from zactor.recording.removal import remove_oldest, remove_recordings
from zactor.recording.search import EntrySearch


def test_a_first_failure_gives_way_only_after_it_was_replayed_and_only_once(tmp_path: Path) -> None:
    first, second, third = (tmp_path / f"shop.0.{incarnation}.rec" for incarnation in (1, 2, 3))
    for path in (first, second, third):
        path.write_text(path.name)
    kept = tmp_path / "shop.0.first.rec"

    assert [put_aside(first), put_aside(second)] == [True, False]
    assert kept.read_text() == first.name

    mark_seen(kept)

    assert [put_aside(first), put_aside(second), put_aside(third)] == [False, True, False]
    assert kept.read_text() == second.name


@pytest.mark.parametrize(
    ("sizes_mib", "oldest"),
    [([4] * 6, 1), ([0] * 30, 7), ([64, *[4] * 8], 1), ([64, *[4] * 9], 2), ([4, 64, 64], 3), ([4, 200], 2)],
)
def test_earlier_lives_stay_within_a_budget_of_bytes(tmp_path: Path, sizes_mib: list[int], oldest: int) -> None:
    others = {"shop.first.rec", "shop.0.1.rec", "other.1.rec", f"shop.{len(sizes_mib) + 1}.rec"}
    lives = {f"shop.{number}.rec": size for number, size in enumerate(sizes_mib, 1)}
    for name, size in (dict.fromkeys(others, 64) | lives).items():
        (tmp_path / name).touch()
        os.truncate(tmp_path / name, size << 20)

    remove_oldest(tmp_path / f"shop.{len(sizes_mib) + 1}.rec")

    assert {path.name for path in tmp_path.iterdir()} == others | set(list(lives)[oldest - 1 :])


def test_a_ring_that_is_put_aside_before_its_first_overwrite_loses_no_record(tmp_path: Path) -> None:
    path = tmp_path / "p.1.rec"
    sink = written(path, 0)
    sink.put_aside = lambda: put_aside(path)

    for number in range(450):
        sink.append(encode(((DROPPED, number, "x" * 40),)))
    sink.close()

    before, after = read(sibling(path, "first")), read(path)
    assert numbers(before) + numbers(after) == list(range(450))
    assert (before.from_start, after.from_start, before.damage, after.damage) == (True, False, [], [])


@pytest.mark.parametrize("count", range(200, 440, 40))
def test_closing_a_ring_cuts_off_no_record_in_any_lap(tmp_path: Path, count: int) -> None:
    sink = written(tmp_path / "p.rec", count)
    before = numbers(read(tmp_path / "p.rec"))

    sink.close()

    assert numbers(read(tmp_path / "p.rec")) == before == list(range(before[0], count))


def test_a_record_that_fits_into_no_segment_is_refused(tmp_path: Path) -> None:
    sink = written(tmp_path / "p.rec", 3)

    with pytest.raises(DiskFull, match="too large for a single write"):
        sink.append(bytes(SEGMENT))
    sink.close()

    assert numbers(read(tmp_path / "p.rec")) == [0, 1, 2]


@pytest.mark.parametrize("at", [0, len(MAGIC), SEGMENT, SEGMENT + len(MAGIC), 2 * SEGMENT + len(MAGIC) + 9])
def test_a_damaged_start_of_a_segment_is_said_and_costs_no_record(tmp_path: Path, at: int) -> None:
    path = tmp_path / "p.rec"
    written(path, 200).close()
    content = bytearray(path.read_bytes())
    content[at] ^= 1
    path.write_bytes(content)

    found = read(path)

    assert numbers(found) == list(range(200))
    assert found.damage == [f"offset {at - at % SEGMENT}: the header of a segment is damaged"]


def test_a_record_with_a_damaged_size_is_missed_alone_and_its_place_is_known(tmp_path: Path) -> None:
    path = tmp_path / "p.rec"
    written(path, 20).close()
    offset, _ = read(path).records[6]
    content = bytearray(path.read_bytes())
    content[offset + 4 : offset + 8] = b"\xff" * 4
    path.write_bytes(content)

    found = read(path)

    assert numbers(found) == [*range(5), *range(6, 20)]
    assert found.doubtful == [(6, 0, offset)]


def test_a_search_finds_each_record_of_a_ring_once_and_in_order(tmp_path: Path) -> None:
    written(tmp_path / "p.rec", 400).close()
    expected = numbers(read(tmp_path / "p.rec"))
    search = EntrySearch(tmp_path / "p.rec")

    found = list(search.find(b"xxx"))

    assert [entry[1] for _, entry in found] == expected
    assert [entry[1] for _, entry in search.at(search.places_back(b"xxx"))] == expected[::-1]
    assert [entry[1] for _, entry in search.after(found[10][0]) if entry[0] == DROPPED] == expected[10:]


def test_a_purge_removes_unreadable_recordings_but_none_that_a_process_writes(tmp_path: Path) -> None:
    run = tmp_path / "run"
    run.mkdir()
    sinks = [written(run / name, 1) for name in ("shop.0.2.rec", "unknown.2.rec")]
    written(run / "shop.0.1.rec", 1).close()
    (run / "damaged.1.rec").write_bytes(b"no recording")
    (run / "unbegun.1.rec").write_bytes(bytes(100))
    assert [is_being_written(run / f"shop.0.{incarnation}.rec") for incarnation in (1, 2)] == [False, True]

    failures = remove_recordings(tmp_path)
    for sink in sinks:
        sink.close()

    assert failures == []
    assert {path.name for path in run.iterdir()} == {"shop.0.2.rec", "unknown.2.rec"}
