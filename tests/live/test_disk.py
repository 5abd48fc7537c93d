"""Files as they are against files as the virtual world has them; order, syncs beside writes, and a full disk."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
import random
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.live.loops import in_loop, run_checked
from tests.live.running import eventually_in_loop
from zactor.errors import DiskFailed, DiskFull
from zactor.live.state.disk import INLINE_BYTES, OPEN_FILES, UNSYNCED_FILES, LiveDisk
from zactor.sim.disk import MemoryDisk
from zactor.world import (
    Append,
    DiskOperation,
    FreeBytes,
    List,
    Read,
    Remove,
    Rename,
    Size,
    Sync,
    SyncFolder,
    Truncate,
    Write,
)

pytestmark = [pytest.mark.live, pytest.mark.costly]

STEPS = 400

FULL = """\
import asyncio, resource, sys
from pathlib import Path
from zactor.errors import DiskFull
from zactor.live.state.disk import LiveDisk
from zactor.world import Append, Size, Write

resource.setrlimit(resource.RLIMIT_FSIZE, (100_000, 100_000))
done = []

async def main():
    disk = LiveDisk(Path(sys.argv[1]), lambda *completion: done.append(completion), lambda _, path: path.mkdir())
    sizes = (60_000, 60_000, 40_000, 90_000)
    for token, size in enumerate(sizes):
        disk.begin(token, Append("n", "file", bytes(size)))
    disk.begin(4, Write("n", "other", 99_999, b"xyz"))
    disk.begin(5, Size("n", "file"))
    while len(done) < 6:
        await asyncio.sleep(0.005)
    disk.close()

asyncio.run(main())
for token, value, error in sorted(done, key=lambda completion: completion[0]):
    print(token, value, type(error).__name__, "file: File too large" in str(error))
"""


class Rig:
    """A disk below a folder, and what was completed."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.done: list[tuple[int, Any, BaseException | None]] = []
        self.prepared: list[str] = []
        self.troubles: list[str] = []
        self.disk = self.opened()
        self.begun = 0

    def opened(self) -> LiveDisk:
        """Another disk of the same folders, such as a process that is started again has."""
        return LiveDisk(
            self.folder, lambda *completion: self.done.append(completion), self._prepare, self.troubles.append
        )

    def _prepare(self, name: str, path: Path) -> None:
        self.prepared.append(name)
        path.mkdir(parents=True, exist_ok=True)

    def begin(self, operation: DiskOperation) -> int:
        self.begun += 1
        self.disk.begin(self.begun, operation)
        return self.begun

    async def perform(self, operation: DiskOperation) -> Any:
        """The value or the error of an operation."""
        token = self.begin(operation)
        await eventually_in_loop(lambda: token in self.tokens())
        value, error = next(completion[1:] for completion in self.done if completion[0] == token)
        return value if error is None else error

    def tokens(self) -> list[int]:
        return [token for token, _, _ in self.done]


@pytest.fixture
@asynccontextmanager
async def rig(tmp_path: Path) -> AsyncIterator[Rig]:
    made = Rig(tmp_path)
    try:
        yield made
    finally:
        made.disk.close()


def run(folder: Path, scenario: Callable[[Rig], Any]) -> Any:
    async def main() -> Any:
        rig = Rig(folder)
        try:
            return await scenario(rig)
        finally:
            rig.disk.close()

    return run_checked(main())


def arbitrary(rng: random.Random) -> DiskOperation:
    folder = rng.choice(["a", "b/0"])
    file = rng.choice(["one", "two", "three", "sub/four", "sub/deep/five"])
    size = rng.choice([0, 1, 10, 1000, INLINE_BYTES, INLINE_BYTES + 1, 200_000])
    content = rng.randbytes(size)
    offset = rng.choice([0, 5, 999, 100_000])
    made: list[Callable[[], DiskOperation]] = [
        lambda: Append(folder, file, content),
        lambda: Append(folder, file, content),
        lambda: Write(folder, file, offset, content, rng.random() < 0.5),
        lambda: Read(folder, file, offset, rng.choice([-1, 0, 10, 100_000])),
        lambda: Read(folder, file, 0, -1),
        lambda: Truncate(folder, file, offset),
        lambda: Size(folder, file),
        lambda: Rename(folder, file, rng.choice(["one", "two", "sub/six", "new/seven"])),
        lambda: Remove(folder, file),
        lambda: SyncFolder(folder, rng.choice(["", "sub", "none"])),
        lambda: Sync(folder, (file, "one", "missing")),
    ]
    return rng.choice(made)()


def same(one: Any, other: Any) -> bool:
    return type(one) is type(other) if isinstance(one, Exception) else bool(one == other)


# --- the same as in the virtual world
@pytest.mark.parametrize("seed", range(3))
@in_loop
async def test_the_same_operations_have_the_same_results_as_in_the_virtual_world(rig, tmp_path, seed) -> None:
    rng = random.Random(seed)
    memory = MemoryDisk()

    def expected(operation: DiskOperation) -> Any:
        try:
            return memory.perform(operation)
        except Exception as error:
            return error

    operations = [arbitrary(rng) for _ in range(STEPS)]
    wanted = [expected(operation) for operation in operations]
    tokens = [rig.begin(operation) for operation in operations]
    await eventually_in_loop(lambda: len(rig.done) == STEPS)
    found = {token: value if error is None else error for token, value, error in rig.done}
    for token, operation, want in zip(tokens, operations, wanted, strict=True):
        assert same(found[token], want), f"{operation!r:.200} gave {found[token]!r:.100}, not {want!r:.100}"

    files = {str(path.relative_to(tmp_path)): path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}
    assert files == {f"{folder}/{file}": content for (folder, file), content in memory.files.items()}


@in_loop
async def test_a_listing_shows_what_was_written_and_not_what_zactor_keeps_there(rig: Rig, tmp_path: Path) -> None:
    for file in ("b", "a", "sub/c"):
        rig.begin(Append("n", file, b"x"))
    rig.begin(Append("n/@child", "d", b"x"))
    (tmp_path / "n" / "@node.json").write_text("{}")
    assert [await rig.perform(List("n", folder)) for folder in ("", "sub", "none")] == [("a", "b", "sub"), ("c",), ()]


@in_loop
async def test_a_folder_is_prepared_once_before_its_first_use(rig: Rig) -> None:
    for folder in ("a", "b", "a"):
        await rig.perform(Append(folder, "file", b"x"))
    assert rig.prepared == ["a", "b"]


# --- order
@in_loop
async def test_the_operations_of_a_folder_happen_in_their_order_however_large_they_are(rig, tmp_path) -> None:
    sizes = [10, 1 << 20, 20, INLINE_BYTES + 1, 30, 1 << 20, 40]
    tokens = [rig.begin(Append("n", "file", bytes([index]) * size)) for index, size in enumerate(sizes)]
    await eventually_in_loop(lambda: len(rig.done) == len(sizes))
    assert rig.tokens() == tokens
    offsets = [value for _, value, _ in rig.done]

    assert offsets == [sum(sizes[:index]) for index in range(len(sizes))]
    assert (tmp_path / "n" / "file").read_bytes() == b"".join(bytes([i]) * size for i, size in enumerate(sizes))


def open_below(folder: Path) -> int:
    """The number of files below a folder that are open now."""
    places = [f"/proc/self/fd/{handle}" for handle in os.listdir("/proc/self/fd")]
    return sum(os.readlink(place).startswith(str(folder)) for place in places if os.path.lexists(place))


@in_loop
async def test_more_files_than_are_kept_open_are_all_written(rig: Rig, tmp_path: Path) -> None:
    count = 2 * UNSYNCED_FILES
    files = tuple(f"file{index}" for index in range(count))
    for turn in range(2):
        for file in files:
            rig.begin(Append("n", file, b"%d" % turn))
    await eventually_in_loop(lambda: len(rig.done) == 2 * count)
    assert open_below(tmp_path) == UNSYNCED_FILES
    await rig.perform(Sync("n", files))
    await rig.perform(Read("n", files[0], 0, -1))
    assert open_below(tmp_path) == OPEN_FILES

    assert {path.read_bytes() for path in (tmp_path / "n").iterdir()} == {b"01"}


class HeldSync:
    """Lets a sync wait until it is released."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.release = threading.Event()
        self.synced: list[int] = []
        patch.setattr(os, "fdatasync", self._sync)

    def _sync(self, handle: int) -> None:
        assert self.release.wait(20)
        self.synced.append(os.fstat(handle).st_size)


@in_loop
async def test_nothing_waits_for_a_sync(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    held = HeldSync(monkeypatch)
    await rig.perform(Append("n", "file", b"first"))
    sync = rig.begin(Sync("n", ("file",)))
    assert await rig.perform(Append("n", "file", b"second")) == 5
    assert await rig.perform(Append("n", "file", bytes(1 << 20))) == 11
    assert sync not in rig.tokens()
    held.release.set()
    await eventually_in_loop(lambda: sync in rig.tokens())


@in_loop
async def test_a_sync_makes_the_names_of_its_files_durable_and_does_so_once(rig, monkeypatch) -> None:
    folders: list[str] = []
    monkeypatch.setattr("zactor.live.state.disk.sync", lambda path: folders.append(path.name))
    steps: list[list[str]] = []
    for operation in (
        Append("n", "a", b"x"),
        Sync("n", ("a",)),
        Append("n", "a", b"x"),
        Sync("n", ("a",)),
        Append("n", "sub/b", b"x"),
        Append("n", "c", b"x"),
        Sync("n", ("a",)),
        Sync("n", ("c", "sub/b")),
        Append("n", "d", b"x"),
        SyncFolder("n", ""),
        Sync("n", ("d",)),
        Append("n", "d", b"x"),
        Rename("n", "d", "e"),
        Append("n", "sub/f", b"x"),
        Sync("n", ("e",)),
        Sync("n", ("sub/f",)),
    ):
        await rig.perform(operation)
        if isinstance(operation, Sync | SyncFolder):
            steps.append(folders.copy())
            folders.clear()
    assert steps == [["n"], [], [], ["n", "sub"], ["n"], [], ["n"], ["sub"]]


def test_a_name_that_a_process_gave_before_it_ended_is_made_durable_by_the_next(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def write_and_sync(rig: Rig) -> None:
        await rig.perform(Append("n", "a", b"x"))
        await rig.perform(Sync("n", ("a",)))

    run(tmp_path, lambda rig: rig.perform(Append("n", "a", b"x")))
    folders: list[str] = []
    monkeypatch.setattr("zactor.live.state.disk.sync", lambda path: folders.append(path.name))

    run(tmp_path, write_and_sync)

    assert folders == ["n"]


@in_loop
async def test_a_sync_covers_a_file_that_is_renamed_or_removed_meanwhile(rig, monkeypatch) -> None:
    held = HeldSync(monkeypatch)
    rig.begin(Append("n", "one.tmp", b"12345"))
    rig.begin(Append("n", "two.tmp", b"123"))
    sync = rig.begin(Sync("n", ("one.tmp", "two.tmp")))
    await rig.perform(Rename("n", "one.tmp", "one"))
    await rig.perform(Remove("n", "two.tmp"))
    held.release.set()
    await eventually_in_loop(lambda: sync in rig.tokens())

    assert held.synced == [5, 3]


@in_loop
async def test_a_sync_waits_for_the_large_write_before_it(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    held = HeldSync(monkeypatch)
    held.release.set()
    rig.begin(Append("n", "file", bytes(8 << 20)))
    await rig.perform(Sync("n", ("file",)))

    assert held.synced == [8 << 20]


@in_loop
async def test_what_was_begun_is_done_before_the_disk_is_closed(rig: Rig, tmp_path: Path) -> None:
    for index in range(50):
        rig.begin(Append("n", "file", bytes([index]) * 100_000))
    rig.disk.close()

    assert (tmp_path / "n" / "file").read_bytes() == b"".join(bytes([index]) * 100_000 for index in range(50))


# --- what fails
def full(_handle: int, _data: bytes, _offset: int) -> int:
    raise OSError(28, "No space left on device")


def test_a_full_disk_is_told_and_leaves_nothing_half_written(tmp_path: Path) -> None:
    done = subprocess.run([sys.executable, "-P", "-c", FULL, str(tmp_path)], capture_output=True, text=True, timeout=60)

    assert done.stdout.splitlines() == [
        "0 0 NoneType False",
        "1 None DiskFull True",
        "2 60000 NoneType False",
        "3 None DiskFull True",
        "4 None DiskFull False",
        "5 100000 NoneType False",
    ], done.stderr
    assert (tmp_path / "n" / "file").stat().st_size == 100_000


@in_loop
async def test_a_sync_that_fails_is_told_as_a_failure_of_the_disk(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_handle: int) -> None:
        raise OSError(5, "Input/output error")

    monkeypatch.setattr(os, "fdatasync", fail)
    await rig.perform(Append("n", "file", b"x"))
    error = await rig.perform(Sync("n", ("file",)))

    assert isinstance(error, DiskFailed)
    assert "Input/output error" in str(error)


@in_loop
async def test_a_sync_asks_those_who_wrote_since_linux_may_tell_nobody_else_what_failed(rig, monkeypatch) -> None:
    files = tuple(f"file{index}" for index in range(2 * OPEN_FILES))
    asked: list[int] = []
    monkeypatch.setattr(os, "fdatasync", lambda handle: asked.append(fcntl.fcntl(handle, fcntl.F_GETFL) & os.O_ACCMODE))
    for file in files:
        await rig.perform(Append("n", f"{file}.tmp", b"x"))
        await rig.perform(Rename("n", f"{file}.tmp", file))
    await rig.perform(Sync("n", files))

    assert asked == [os.O_RDWR] * len(files)  # one that was opened for the sync alone could not write


@pytest.mark.extra
@in_loop
async def test_a_write_that_failed_is_told_by_the_next_sync_though_its_file_was_closed(rig, monkeypatch) -> None:
    def fail_first(handle: int) -> None:
        if os.readlink(f"/proc/self/fd/{handle}").endswith("/file0"):
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(os, "fdatasync", fail_first)
    for index in range(UNSYNCED_FILES + 1):
        assert await rig.perform(Append("n", f"file{index}", b"x")) == 0
    first, second = [await rig.perform(Sync("n", ("file1",))) for _ in range(2)]

    assert isinstance(first, DiskFailed)
    assert second is None


@in_loop
async def test_no_space_is_a_refusal_and_not_a_failure(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "pwrite", full)
    assert [type(await rig.perform(Append("n", "file", bytes(size)))) for size in (10, 1 << 20)] == [DiskFull] * 2
    assert [*rig.disk.warnings.found(0.0)] == ["disk_full"]


@in_loop
async def test_a_link_that_leads_out_of_the_folder_is_not_followed(rig: Rig, tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.write_text("secret")
    (tmp_path / "n").mkdir()
    (tmp_path / "n" / "file").symlink_to(outside)
    errors = [await rig.perform(operation) for operation in (Read("n", "file", 0, -1), Append("n", "file", b"x"))]
    assert [type(error) for error in errors] == [DiskFailed, DiskFailed]
    assert outside.read_text() == "secret"


@in_loop
async def test_the_free_bytes_are_those_of_the_file_system(rig: Rig, tmp_path: Path) -> None:
    assert 0 < await rig.perform(FreeBytes("n")) <= os.statvfs(tmp_path).f_blocks * os.statvfs(tmp_path).f_frsize


@in_loop
async def test_a_quick_sync_does_not_overtake_the_failed_write_before_it(rig, monkeypatch) -> None:
    await rig.perform(Append("n", "file", b"1"))
    rig.disk._wary_until_s = 0.0
    monkeypatch.setattr(os, "pwrite", full)
    rig.begin(Append("n", "file", b"2"))
    rig.begin(Sync("n", ("file",)))
    rig.disk.complete_ended()
    await asyncio.sleep(0)  # the loop completes none of them again

    assert [(token, type(error)) for token, _, error in rig.done[1:]] == [(2, DiskFull), (3, type(None))]


@in_loop
async def test_a_sync_is_done_on_the_spot_while_the_disk_is_quick_and_in_a_thread_for_a_while_after_a_slow_one(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = [1_000.0]
    takes_s = [0.001]
    on_the_spot: list[bool] = []

    def fdatasync(_handle: int) -> None:
        on_the_spot.append(threading.current_thread() is threading.main_thread())
        clock[0] += takes_s[0]

    monkeypatch.setattr(os, "fdatasync", fdatasync)
    monkeypatch.setattr("zactor.live.state.disk.monotonic", lambda: clock[0])
    await rig.perform(Append("n", "file", b"1"))
    for seconds, pause_s in ((0.001, 0.01), (0.1, 0.01), (0.001, 9.0), (0.001, 1.1), (0.001, 0.01)):
        takes_s[0] = seconds
        await rig.perform(Sync("n", ("file",)))
        clock[0] += pause_s
    for size in (2 << 20, 1):  # and after many bytes
        await rig.perform(Append("n", "file", bytes(size)))
        await rig.perform(Sync("n", ("file",)))
        clock[0] += 1.0

    assert on_the_spot == [False, True, False, True, True, False, True]


def test_a_child_that_only_lists_gets_no_folder_and_finds_its_files_after_a_restart(tmp_path: Path) -> None:
    async def first(rig: Rig) -> None:
        assert not await rig.perform(List("n/@child", ""))
        assert rig.prepared == []
        await rig.perform(Append("n/@other", "file", b"1"))

    run(tmp_path, first)

    assert list(run(tmp_path, lambda rig: rig.perform(List("n/@other", "")))) == ["file"]
