"""A save comes back whole or not at all, whatever is damaged and wherever a crash comes."""

from __future__ import annotations

import io
import json
import os
import resource
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from tests.launchers.story import instance, topology
from zactor.errors import UserError
from zactor.launchers.backup import archive
from zactor.launchers.backup.archive import (
    ABOUT,
    FORMAT,
    STATE,
    Replacement,
    SaveTrailer,
    content_of,
    has_state,
    head_of,
    new_save,
    read_save,
)
from zactor.live.home.folders import AlreadyRunning, Home
from zactor.live.state.cow_snapshot import Image

pytestmark = pytest.mark.costly

CRASHED = 9

LIMIT = 1_000_000
"""Bytes of a file, for a while: as on a full disk, the write that would go beyond it fails."""

OLD = {"@cluster": b"0123456789abcdef", "b/old": b"old", "b/both": b"before"}
NEW = {"@cluster": b"fedcba9876543210", "a/0/both": b"after" * 1000, "b/both": b"", "b/sub/caf\udce9": b"x"}


def home_with(folder: Path, files: dict[str, bytes]) -> Home:
    """A topology that has kept these files."""
    home = Home(folder / "t", "t")
    home.make()
    for name, content in files.items():
        (home.state / name).parent.mkdir(parents=True, exist_ok=True)
        (home.state / name).write_bytes(content)
    return home


def kept(home: Home) -> dict[str, bytes]:
    """The files that the topology has when somebody runs it."""
    with home.at_rest("being looked at"):
        return {name: b"".join(pieces) for name, pieces in Image(home.state, 0).files()}


def save(home: Home, folder: Path) -> SaveTrailer:
    with new_save(folder, head_of(topology(instance("a/0"), instance("b")), home)) as writer:
        for path, pieces in Image(home.state, 0).files():
            writer.add(path, pieces)
        return writer.finish()


def restore(folder: Path, home: Home) -> None:
    with Replacement(home) as state:
        for file in read_save(folder)[1]:
            state.add(file.path, content_of(folder, file))
        state.commit(is_part=False)


def crashed(work: Callable[[], object], effect: int) -> bool:
    """Do some work in a process that ends before that effect of it. Returns whether there were so many."""
    child = os.fork()
    if child == 0:
        left = effect
        write = archive.write_all

        def count(event: str, *_values: object) -> None:
            nonlocal left
            if event in ("open", "write", "ctypes.call_function") or event.startswith(("os.", "shutil.")):
                left -= 1
                if left == 0:
                    os._exit(CRASHED)

        def counted_write(file: io.FileIO, content: bytes) -> None:
            count("write")
            write(file, content)

        archive.write_all = counted_write
        sys.addaudithook(count)
        work()
        os._exit(0)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert code in (0, CRASHED)
    return code == CRASHED


def test_what_was_saved_comes_back_and_nothing_else(tmp_path: Path) -> None:
    end = save(home_with(tmp_path / "one", NEW), tmp_path / "saved")
    home = home_with(tmp_path / "other", OLD)

    restore(tmp_path / "saved", home)

    assert kept(home) == NEW
    assert (end.files, end.bytes) == (len(NEW), sum(map(len, NEW.values())))


def test_a_save_says_who_wrote_it_and_whose_state_it_is(tmp_path: Path) -> None:
    save(home_with(tmp_path, NEW), tmp_path / "saved")

    head, files = read_save(tmp_path / "saved")

    assert (head.topology, head.cluster) == ("t", "fedcba9876543210")
    assert head.nodes == {"a/0": "hello.greeter", "b": "hello.greeter"}
    assert {file.path for file in files} == NEW.keys()


def cut(path: Path) -> None:
    path.write_bytes(b"".join(path.read_bytes().splitlines(keepends=True)[:-1]))


def flip(path: Path) -> None:
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)


def rewrite_head(path: Path, **changes: object) -> None:
    first, _, rest = path.read_text().partition("\n")
    path.write_text(json.dumps(json.loads(first) | changes) + "\n" + rest)


DAMAGE: dict[str, tuple[str, Callable[[Path], None], str]] = {
    "a byte of a file": (f"{STATE}/a/0/both", flip, r"/saved/state/a/0/both is damaged"),
    "a file that is gone": (f"{STATE}/b/both", Path.unlink, r"/saved/state/b/both is missing"),
    "a byte of what it says": (ABOUT, flip, r"/saved/save.jsonl is damaged"),
    "not finished": (ABOUT, cut, r"/saved: this backup of t was not finished"),
    "no save": (ABOUT, Path.unlink, r"/saved is not a backup: it has no save.jsonl"),
    "nothing": (ABOUT, partial(os.truncate, length=0), r"/saved/save.jsonl is damaged"),
    "a newer one": (ABOUT, lambda path: rewrite_head(path, format=FORMAT + 1, zactor="9.0"), r"zactor 9\.0 wrote it"),
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_a_damaged_save_is_refused_by_name_and_replaces_nothing(tmp_path: Path, damage: str) -> None:
    save(home_with(tmp_path / "one", NEW), tmp_path / "saved")
    home = home_with(tmp_path / "other", OLD)
    name, do, words = DAMAGE[damage]
    do(tmp_path / "saved" / name)

    with pytest.raises(UserError, match=words):
        restore(tmp_path / "saved", home)

    assert kept(home) == OLD


@pytest.mark.parametrize("path", ["../out", "/out", "a/../../out"])
def test_no_file_of_a_save_leads_out_of_the_state(tmp_path: Path, path: str) -> None:
    home = home_with(tmp_path, OLD)
    with new_save(tmp_path / "saved", head_of(topology(instance("b")), home)) as writer:
        writer.add("b/file", [b"x"])
        writer._line([path, 1, 0])
        writer._files += 1
        writer.finish()

    with pytest.raises(UserError, match="points outside the backup"):
        read_save(tmp_path / "saved")


@pytest.mark.extra
def test_a_save_that_a_crash_has_ended_is_none(tmp_path: Path) -> None:
    home = home_with(tmp_path, NEW)
    effects = 0
    while crashed(partial(save, home, tmp_path / f"saved-{effects}"), effects + 1):
        with pytest.raises(UserError, match=r"is not a backup|was not finished|is not a valid header"):
            read_save(tmp_path / f"saved-{effects}")
        effects += 1

    assert effects > 3 * len(NEW)
    assert len(read_save(tmp_path / f"saved-{effects}")[1]) == len(NEW)


@pytest.mark.extra
def test_a_crash_in_a_restore_leaves_the_old_state_or_the_new_one(tmp_path: Path) -> None:
    save(home_with(tmp_path / "one", NEW), tmp_path / "saved")
    found: list[dict[str, bytes]] = []
    home = home_with(tmp_path / "0", OLD)
    while crashed(partial(restore, tmp_path / "saved", home), len(found) + 1):
        found.append(kept(home))
        home = home_with(tmp_path / f"{len(found)}", OLD)

    assert kept(home) == NEW
    assert [each for each in found if each not in (OLD, NEW)] == []
    assert OLD in found
    assert NEW in found


def test_a_topology_that_is_saved_or_restored_cannot_be_started_and_does_not_run(tmp_path: Path) -> None:
    home = home_with(tmp_path, OLD)

    with home.at_rest("being restored"):
        assert home.running() is None
        with pytest.raises(AlreadyRunning, match=rf"^t is being restored \(pid {os.getpid()}\); try again"):
            home.acquire("run", "t.yaml")
    home.acquire("run", "t.yaml")
    with pytest.raises(AlreadyRunning, match="t is running already"), home.at_rest("being saved"):
        pass
    home.release()


def test_a_save_is_not_mixed_with_what_is_there(tmp_path: Path) -> None:
    home = home_with(tmp_path, OLD)
    save(home, tmp_path / "saved")

    with pytest.raises(UserError, match="saved is not empty"):
        save(home, tmp_path / "saved")

    assert len(read_save(tmp_path / "saved")[1]) == len(OLD)


def test_a_save_for_which_there_is_no_room_leaves_nothing(tmp_path: Path) -> None:
    home = home_with(tmp_path, OLD)
    (tmp_path / "there").mkdir()

    def save_too_much(folder: Path) -> None:
        with new_save(folder, head_of(topology(instance("b")), home)) as writer:
            writer.add("b/old", [b"old"])
            writer.add("b/large", [bytes(LIMIT), b"and more"])

    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    try:
        resource.setrlimit(resource.RLIMIT_FSIZE, (LIMIT, before[1]))
        for name in ("there", "new"):
            with pytest.raises(OSError, match=r"File too large: .*/state/b/large"):
                save_too_much(tmp_path / name)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert list((tmp_path / "there").iterdir()) == []
    assert not (tmp_path / "new").exists()


def test_what_lies_on_another_disk_is_not_replaced(tmp_path: Path) -> None:
    save(home_with(tmp_path / "one", NEW), tmp_path / "saved")
    home = home_with(tmp_path / "other", OLD)
    (tmp_path / "large").mkdir()
    (home.state / "c").symlink_to(tmp_path / "large")

    with pytest.raises(
        UserError, match=r"state/c is a symbolic link or a mount point, so `restore` does not replace it"
    ):
        restore(tmp_path / "saved", home)


def test_a_topology_has_state_when_a_node_has_kept_something(tmp_path: Path) -> None:
    assert not has_state(home_with(tmp_path / "new", {"@cluster": b"0123456789abcdef"}))
    assert has_state(home_with(tmp_path / "old", OLD))
