"""The short ways past a disk's queue keep the order of operations, snapshots, and the failures of syncs."""

from __future__ import annotations

import errno
import os
import shutil
from pathlib import Path

import pytest

from tests.live.loops import in_loop
from tests.live.running import eventually_in_loop
from tests.live.test_disk import Rig, run
from tests.live.test_disk import rig as rig
from zactor.errors import DiskFailed, DiskFull
from zactor.live.state import cow_snapshot
from zactor.live.state.cow_snapshot import IMAGES, FolderSnapshot, Image, forget_images
from zactor.live.state.disk import (
    INLINE_BYTES,
    OPEN_FILES,
    REMEMBERED_S,
    SLOW_COUNT,
    SLOW_S,
    STALLED_S,
    DiskWarnings,
    LiveFolder,
)
from zactor.world import RESERVE_FILE, Append, Peek, Read, Rename, Sync, Truncate, Write

LARGE = bytes(INLINE_BYTES + 1)


@pytest.fixture(autouse=True)
def synced(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """The start of each file that is synced. Syncs take no time, and a file that begins with `!` fails its sync."""
    contents: list[bytes] = []

    def sync_data(handle: int) -> None:
        contents.append(os.pread(handle, 8, 0))
        if contents[-1].startswith(b"!"):
            raise OSError(errno.EIO, "the disk has failed")

    monkeypatch.setattr("zactor.live.state.disk.sync_data", sync_data)
    monkeypatch.setattr("zactor.live.state.disk.sync", lambda _path: None)
    monkeypatch.setattr("zactor.live.state.disk.monotonic", lambda: 1.0)
    monkeypatch.setattr("zactor.live.state.disk.HELD_S", 600.0)
    return contents


@pytest.mark.parametrize("hindrance", [None, "a large write", "a pause", "a snapshot", "a slow disk"])
@in_loop
async def test_a_write_is_synced_at_once_only_if_nothing_stands_before_it(rig: Rig, synced, hindrance) -> None:
    await rig.perform(Append("n", "file", b"old"))
    await rig.perform(Sync("n", ("file",)))
    if hindrance == "a large write":
        rig.begin(Append("n", "other", LARGE))
    elif hindrance == "a pause":
        rig.disk.hold(1)
    elif hindrance == "a snapshot":
        rig.disk.use_image(1)
    elif hindrance == "a slow disk":
        rig.disk.late_s = 1.0
    assert rig.disk.write_synced(Write("n", "file", 0, b"new")) == (hindrance is None)
    rig.disk.close()
    assert synced == ([b"old"] if hindrance else [b"old", b"new"])


def test_a_write_that_is_done_in_part_is_not_reported_as_durable(tmp_path: Path, monkeypatch) -> None:
    folder = LiveFolder(tmp_path, lambda: None)
    pwrite = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda handle, data, offset: pwrite(handle, data[:2], offset))

    assert not folder.write_synced(Write("n", "file", 0, b"abcde"))
    folder.perform(Write("n", "file", 0, b"abcde"))
    folder.close()

    assert (tmp_path / "file").read_bytes() == b"abcde"


@pytest.mark.parametrize("is_paused", [False, True])
@in_loop
async def test_a_quick_read_does_not_overtake_a_write(rig: Rig, is_paused: bool) -> None:
    await rig.perform(Append("n", "file", b"old"))
    if is_paused:
        rig.disk.hold(1)
    rig.begin(Write("n", "file", 0, LARGE))
    assert rig.disk.read_cached(Read("n", "file", 0, 3)) is None


@in_loop
async def test_a_note_waits_for_the_end_of_a_snapshot_and_is_synced_at_a_stop(rig: Rig, tmp_path, synced) -> None:
    note = tmp_path / "n" / "length"
    await rig.perform(Write("n", "length", 0, b"1"))
    rig.disk.hold(1)
    rig.disk.overwrite("n", "length", b"2")
    rig.disk.use_image(1)
    rig.disk.overwrite("n", "length", b"3")
    assert note.read_bytes() == b"1"

    rig.disk.use_image(0)
    assert note.read_bytes() == b"3"

    for number in range(OPEN_FILES + 1):
        rig.begin(Append("n", f"file{number}", b"x"))
    await rig.perform(Sync("n", ("length",)))
    await rig.perform(Append("n", "another", b"x"))
    rig.disk.overwrite("n", "length", b"4")
    rig.disk.close()

    assert synced[-1] == note.read_bytes() == b"4"


@in_loop
async def test_a_snapshot_can_be_read_only_when_all_writes_from_before_it_have_ended(rig: Rig) -> None:
    done_before = []
    for folder in ("a", "b"):
        rig.begin(Append(folder, "file", LARGE))
    rig.disk.hold(2)
    rig.disk.hold(1)
    assert not rig.disk.is_held(2)

    rig.disk.use_image(1, lambda: done_before.append(len(rig.done)))
    await eventually_in_loop(lambda: len(rig.done) == 2)

    assert done_before == [1]  # once, just before the completion of the second write


def test_a_snapshot_has_the_oldest_bytes_also_after_a_process_was_killed_in_its_log(tmp_path: Path) -> None:
    (tmp_path / "a").write_bytes(b"0123456789")
    (tmp_path / "broken link").symlink_to("missing")
    (tmp_path / "b").write_bytes(b"old")
    place = tmp_path / IMAGES / "7"
    for writes in ([("a", 2, b"xxxx"), ("a", 4, b"yyyyyyyy")], [("a", 0, b"zzz"), ("b", 1, b"N"), ("c", 0, b"new")]):
        folder = LiveFolder(tmp_path, lambda: None)
        folder.snapshot = FolderSnapshot(tmp_path, 7, pytest.fail)
        for write in writes:
            folder.perform(Write("n", *write))
        folder.close()
        with (place / "log").open("ab") as log:
            log.write(b"\x40\0\0\0torn")
        (place / "2").touch()  # a link that has not got its record

    assert {name: b"".join(pieces) for name, pieces in Image(tmp_path, 7).files()} == {"a": b"0123456789", "b": b"old"}
    forget_images(tmp_path, 7)
    assert place.exists()
    forget_images(tmp_path, 8)
    assert not place.parent.exists()


@in_loop
async def test_a_sync_goes_on_after_a_file_that_fails_or_is_gone_and_reports_the_failure(rig: Rig, synced) -> None:
    rig.begin(Append("n", "bad", b"!"))
    rig.begin(Append("n", "good", b"good"))
    assert isinstance(await rig.perform(Sync("n", ("gone", "bad", "good"))), DiskFailed)
    assert synced == [b"!", b"good"]


@in_loop
async def test_a_sync_of_a_folder_that_fails_is_a_failure(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zactor.live.state.disk.sync", lambda _path: os.close(-1))
    rig.begin(Append("n", "file", b"x"))
    assert isinstance(await rig.perform(Sync("n", ("file",))), DiskFailed)


def test_a_file_that_is_closed_for_lack_of_handles_is_synced_and_the_next_sync_fails_for_it(tmp_path, monkeypatch):
    monkeypatch.setattr("zactor.live.state.disk.OPEN_FILES", 1)
    monkeypatch.setattr("zactor.live.state.disk.UNSYNCED_FILES", 2)
    folder = LiveFolder(tmp_path, lambda: None)
    for name in ("!", "b", "c"):
        folder.perform(Append("n", name, name.encode()))

    with pytest.raises(OSError, match="the disk has failed"):
        folder.perform(Sync("n", ("c",)))
    folder.close()


@pytest.mark.parametrize(
    ("number", "error"), [(errno.EDQUOT, DiskFull), (errno.EIO, DiskFailed), (errno.ENOENT, DiskFailed)]
)
def test_only_a_lack_of_space_is_harmless(tmp_path: Path, monkeypatch, number: int, error: type) -> None:
    def fail(*_arguments: object) -> int:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "pwrite", fail)

    assert type(run(tmp_path, lambda rig: rig.perform(Append("n", "file", b"x")))) is error


@in_loop
async def test_a_node_that_starts_again_reads_the_folder_that_was_put_in_place_of_its_own(rig, tmp_path) -> None:
    for folder in ("n", "n/@child"):
        await rig.perform(Append(folder, "file", b"old"))
    (tmp_path / "n").rename(tmp_path / "aside")
    shutil.copytree(tmp_path / "aside", tmp_path / "n")
    for path in (tmp_path / "n").rglob("file"):
        path.write_bytes(b"new")

    rig.disk.forget("n")
    assert [await rig.perform(Read(folder, "file", 0, -1)) for folder in ("n", "n/@child")] == [b"new", b"new"]


@in_loop
async def test_a_peek_makes_no_state_folder(rig: Rig, tmp_path: Path) -> None:
    assert await rig.perform(Peek("n", "file")) is None
    assert not (tmp_path / "n").exists()
    (tmp_path / "n").mkdir()
    (tmp_path / "n" / "file").write_bytes(b"x")
    assert await rig.perform(Peek("n", "file")) is not None
    assert await rig.perform(Rename("n", "file", "moved")) is None
    assert type(await rig.perform(Rename("n", "moved", "x" * 300))) is DiskFailed


def test_a_disk_is_slow_only_after_several_slow_syncs_in_a_row_and_stalled_by_its_oldest() -> None:
    warnings = DiskWarnings()
    for took_s in [*[SLOW_S] * (SLOW_COUNT - 1), SLOW_S / 2, *[SLOW_S] * SLOW_COUNT]:
        assert not warnings.found(0.0)
        warnings.begin(1, 0.0)
        warnings.end(1, took_s)
    assert [*warnings.found(SLOW_S)] == ["disk_slow"]
    assert not warnings.found(SLOW_S + REMEMBERED_S)

    warnings.begin(2, 100.0)
    warnings.begin(3, 100.0 + STALLED_S)

    assert [*warnings.found(100.0 + STALLED_S)] == ["disk_stalled"]


@in_loop
async def test_a_small_write_waits_during_a_pause_and_is_not_lost_at_a_stop(rig: Rig, tmp_path: Path) -> None:
    await rig.perform(Append("n", "file", b"a"))
    rig.disk.hold(1)
    for letter in (b"b", b"c", b"d"):
        rig.begin(Append("n", "file", letter))
    assert (tmp_path / "n" / "file").read_bytes() == b"a"
    rig.disk.close()

    assert (tmp_path / "n" / "file").read_bytes() == b"abcd"


@in_loop
async def test_a_folder_that_is_first_used_during_a_snapshot_keeps_its_old_bytes_for_it(rig, tmp_path) -> None:
    (tmp_path / "n").mkdir()
    (tmp_path / "n" / "file").write_bytes(b"old")
    rig.disk.hold(1)
    rig.disk.use_image(1)
    await rig.perform(Write("n", "file", 0, b"new"))
    assert {name: b"".join(pieces) for name, pieces in Image(tmp_path / "n", 1).files()} == {"file": b"old"}


def test_a_file_stays_open_until_its_sync_also_under_a_new_name(tmp_path: Path, monkeypatch, synced) -> None:
    monkeypatch.setattr("zactor.live.state.disk.OPEN_FILES", 1)
    monkeypatch.setattr("zactor.live.state.disk.UNSYNCED_FILES", 2)
    folder = LiveFolder(tmp_path, lambda: None)
    folder.perform(Append("n", "old", b"renamed"))
    folder.perform(Rename("n", "old", "new"))
    folder.perform(Rename("n", "new", "new"))
    for name in "bc":
        folder.perform(Append("n", name, b"other"))
    folder.close()

    assert synced == [b"renamed"]


def test_no_write_is_called_durable_at_once_while_a_failed_sync_is_still_to_be_reported(tmp_path: Path) -> None:
    folder = LiveFolder(tmp_path, lambda: None)

    assert not folder.write_synced(Write("n", "x" * 300, 0, b"no sync has failed"))
    folder.overwrite("not open", b"ignored")
    assert [folder.write_synced(Write("n", "file", 0, data)) for data in (b"a", b"!", b"b")] == [True, False, False]
    with pytest.raises(OSError, match="the disk has failed"):
        folder.perform(Sync("n", ("file",)))
    folder.close()


@in_loop
async def test_a_write_that_follows_another_leaves_no_hole(rig: Rig, tmp_path: Path) -> None:
    results = [await rig.perform(Write("n", "file", offset, b"ab", follows=True)) for offset in (0, 3, 2)]
    assert [isinstance(each, DiskFull) for each in results] == [False, True, False]
    assert (tmp_path / "n" / "file").read_bytes() == b"abab"


def test_a_snapshot_undoes_each_change_only_in_its_own_piece_and_leaves_out_new_files(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(cow_snapshot, "PIECE_SIZE", 64)
    (tmp_path / "old").write_bytes(content := bytes(range(256)))
    folder = LiveFolder(tmp_path, lambda: None)
    folder.snapshot = FolderSnapshot(tmp_path, 1, pytest.fail)
    (tmp_path / RESERVE_FILE).write_bytes(b"spare")
    folder.perform(Truncate("n", RESERVE_FILE, 0))
    for file in ("old", "new"):
        for operation in (Write("n", file, 0, b"!" * 9), Write("n", file, 70, b"!" * 60), Truncate("n", file, 200)):
            folder.perform(operation)
    folder.close()
    assert {name: b"".join(pieces) for name, pieces in Image(tmp_path, 1).files()} == {"old": content}


@in_loop
async def test_only_the_replaced_and_idle_folders_of_a_stopped_node_are_opened_again(rig: Rig, tmp_path: Path) -> None:
    names = ["n", "n/@replaced", "n/@busy", "n/@waiting", "neighbour"]
    for name in names:
        await rig.perform(Append(name, "file", b"old"))
    for name in names[1:]:
        (tmp_path / name / "file").unlink()
    rig.begin(Append("n/@busy", "file", LARGE))
    rig.disk.hold(1)
    rig.begin(Append("n/@waiting", "file", b"new"))
    rig.disk.forget("n")
    rig.disk.use_image(0)
    for name in names:
        await rig.perform(Append(name, "file", b"new"))
    assert rig.prepared == [*names, "n/@replaced"]
