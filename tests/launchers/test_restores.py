"""A restore that is cut off anywhere leaves the old state, the new one, or one that is refused. In one process."""

from __future__ import annotations

import io
import shutil
from pathlib import Path

import msgspec
import pytest

from tests.launchers.test_saves import NEW, OLD, home_with, kept, restore, save
from zactor.errors import UserError
from zactor.launchers.backup import archive
from zactor.launchers.backup.transfer import Frames, TransferRequest, serve


@pytest.fixture(autouse=True)
def syncs(monkeypatch: pytest.MonkeyPatch) -> list[tuple[Path, bytes]]:
    """Each folder that was synced as a whole, with the last line that its save had then. No disk is waited for."""
    found = []

    def sync_tree(folder: Path) -> None:
        about = folder / archive.ABOUT
        found.append((folder, about.read_bytes().splitlines()[-1] if about.exists() else b""))

    monkeypatch.setattr(archive, "sync_tree", sync_tree)
    monkeypatch.setattr("os.fsync", lambda _handle: None)
    return found


def request(task: TransferRequest, files: dict[str, bytes] | None = None, orders: int = 0) -> bytes:
    """Return what a host is sent: a task, files, and empty frames as orders to go on."""
    sent = io.BytesIO()
    frames = Frames(io.BytesIO(), sent)
    frames.say(msgspec.json.encode(task))
    for path, content in (files or {}).items():
        frames.send_file(path, [content] if content else [])
    for _ in range(orders):
        frames.say()
    return sent.getvalue()


def test_a_host_replaces_its_state_only_after_all_files_and_uses_it_only_after_all_hosts(tmp_path: Path) -> None:
    task = TransferRequest(replace=True)
    files = request(task, NEW)
    for cut in (len(request(task)), len(files) // 2, len(files) - 4, len(files), len(files) + 3):
        home = home_with(tmp_path / str(cut), OLD)
        serve(home, io.BytesIO(request(task, NEW, orders=2)[:cut]), io.BytesIO())
        assert kept(home) == OLD
        assert not list(home.folder.glob("restored*"))

    serve(home, io.BytesIO(request(task, NEW, orders=1)), io.BytesIO())
    with pytest.raises(UserError, match="the last restore was completed on only some hosts of t"):
        home.make()

    serve(home, io.BytesIO(request(task, NEW, orders=2)), io.BytesIO())
    home.make()
    assert kept(home) == NEW


def test_a_host_sends_no_state_that_lives_elsewhere_now(tmp_path: Path) -> None:
    own = {"a/1/file": b"1", "a/00/file": b"2", "@durable/here/journal.1": b"3"}
    home = home_with(tmp_path, own | {"a/0/file": b"old", "@durable/there/journal.1": b"old", "@cluster": b"0" * 16})
    answer = io.BytesIO()

    serve(home, io.BytesIO(request(TransferRequest(without=("a/0", "@durable/there")), orders=1)), answer)

    frames = Frames(io.BytesIO(answer.getvalue()), io.BytesIO())
    frames.hear()
    assert {path: b"".join(list(pieces)[1:]) for path, pieces in frames.files()} == own  # after the size


@pytest.mark.parametrize("left", ["all", "a part", "nothing"])
def test_a_restore_is_finished_after_a_crash_whatever_was_left_of_the_old_state(tmp_path: Path, left: str) -> None:
    home = home_with(tmp_path, OLD)
    home_with(tmp_path / "new", NEW).state.rename(home.restored)
    if left != "all":
        shutil.rmtree(home.state if left == "nothing" else home.state / "b")

    assert kept(home) == NEW
    assert not home.restored.exists()


def test_the_files_of_a_restore_that_crashed_are_neither_used_nor_mixed_with_the_next(tmp_path: Path) -> None:
    save(home_with(tmp_path / "new", NEW), tmp_path / "saved")
    home = home_with(tmp_path, OLD)
    home_with(tmp_path / "half", {"c/half": b"half"}).state.rename(home.folder / "restored.part")
    assert kept(home) == OLD

    restore(tmp_path / "saved", home)

    assert kept(home) == NEW


def test_files_are_on_the_disk_before_a_save_or_a_restore_counts(
    tmp_path: Path, syncs: list[tuple[Path, bytes]]
) -> None:
    home = home_with(tmp_path, OLD)

    save(home_with(tmp_path / "new", NEW), tmp_path / "saved")
    restore(tmp_path / "saved", home)

    *_, last_file, _trailer = (tmp_path / "saved" / archive.ABOUT).read_bytes().splitlines()
    assert syncs == [(tmp_path / "saved", last_file), (home.folder / "restored.part", b"")]
