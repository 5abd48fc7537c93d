"""The binding to FUSE and the mount point, without a mount: arguments, refusals, and the checks of a start."""

from __future__ import annotations

import asyncio
import errno
import os
import stat
import threading
from types import SimpleNamespace

import msgspec
import pytest

from nodes.files.mount import mount_point
from nodes.files.mount.binding import RENAME_NOREPLACE, UTIME_NOW, UTIME_OMIT, FuseCalls
from nodes.files.mount.cli import local_folder
from nodes.files.mount.mount_point import MountPoint, require_fuse
from tests.nodes.files.mount.mounts import APPEND, Mounts, errno_of, with_mounts, written
from zactor.errors import UserError
from zactor.home.keyfile import KeyFile, KeyHome
from zactor.plugins import libraries

pytestmark = pytest.mark.linux

LIBRARY = SimpleNamespace(fuse_get_context=lambda: (0, 0, 7), fuse_version_major=3)


def calls_of(m: Mounts, *, has_local_locks: bool = False) -> FuseCalls:
    return FuseCalls(LIBRARY, m.a, m.said.append, has_local_locks=has_local_locks)


@with_mounts
async def test_o_append_ignores_the_offset_that_the_kernel_has_guessed(m):
    await m.files.put(b"old ", "/f", mode=0o640)
    calls = calls_of(m)
    info = SimpleNamespace(flags=APPEND)

    def append():
        calls.open("/f", info)
        calls.write(None, b"new", 0, info)
        calls.flush(None, info)
        return calls.getattr("/f")

    found = await asyncio.to_thread(append)

    assert await m.stored() == {"f": b"old new"}
    assert (found["st_mode"], found["st_size"], found["st_blocks"]) == (stat.S_IFREG | 0o640, 7, 1)


@pytest.mark.parametrize("flag", ["O_SYNC", "O_DSYNC"])
@with_mounts
async def test_a_synchronous_write_is_stored_when_it_returns(m, flag):
    calls = calls_of(m)
    info = SimpleNamespace(flags=APPEND | getattr(os, flag))
    await asyncio.to_thread(calls.open, "/f", info)

    assert await asyncio.to_thread(calls.write, None, b"safe", 0, info) == 4
    assert await m.stored() == {"f": b"safe"}


@with_mounts
async def test_two_versions_never_both_fill_the_cache_of_the_kernel(m):
    calls = calls_of(m)

    def read(handle, lock_owner=0):
        return asyncio.to_thread(calls.read, None, 9, 0, SimpleNamespace(fh=handle, lock_owner=lock_owner))

    async def open_version(content, flags=os.O_RDONLY):
        await m.files.put(content, "/f")
        return await m.a.open("/f", flags)

    await open_version(b"of tail")
    old = await open_version(b"old")
    await open_version(b"of a log", APPEND)
    assert await read(old) == b"old"
    new = await open_version(b"new")

    assert await errno_of(read(old)) == await errno_of(read(new)) == errno.ESTALE
    assert (await read(old, lock_owner=1), await read(new, lock_owner=1)) == (b"old", b"new")

    await m.a.release(old)
    assert await read(new) == b"new"
    await m.a.remove("/f")
    assert await read(new) == b"new"


@pytest.mark.parametrize(("flags", "number"), [(os.O_WRONLY | os.O_APPEND, errno.ESTALE), (os.O_RDONLY, errno.ENOENT)])
@with_mounts
async def test_the_kernel_looks_again_if_the_file_of_a_writer_has_gone_since_it_was_found(m, flags, number):
    opening = asyncio.to_thread(calls_of(m).open, "/rotated", SimpleNamespace(flags=flags))

    assert await errno_of(opening) == number


@with_mounts
async def test_a_time_may_be_left_out_or_be_now(m):
    await m.files.create("/f", mtime_ns=5)
    calls = calls_of(m)

    await asyncio.to_thread(calls.utimens, "/f", (1, UTIME_OMIT))
    assert (await m.files.stat("/f")).mtime_ns == 5

    await asyncio.to_thread(calls.utimens, "/f", (1, UTIME_NOW))
    assert (await m.files.stat("/f")).mtime_ns > 10**18


@with_mounts
async def test_what_cannot_work_has_its_error_number(m):
    await m.files.create("/f")
    await m.files.create("/g")
    calls = calls_of(m)
    refusals = [
        (errno.EPERM, calls.link, "/h", "/f"),
        (errno.EPERM, calls.mknod, "/p", stat.S_IFIFO, 0),
        (errno.EPERM, calls.chown, "/f", os.getuid() + 1, -1),
        (errno.EPERM, calls.chown, "/f", -1, os.getgid() + 1),
        (errno.ENOLCK, calls.lock, None, None, 0, None),
        (errno.ENOLCK, calls.flock, None, None, 0),
        (errno.EEXIST, calls.rename, b"/f", b"/g", RENAME_NOREPLACE),
        (errno.EINVAL, calls.rename, b"/f", b"/g", 2),
    ]

    for number, call, *arguments in refusals:
        assert await errno_of(asyncio.to_thread(call, *arguments)) == number
    calls.chown("/f", os.getuid(), os.getgid())
    assert not hasattr(calls_of(m, has_local_locks=True), "lock"), "so the kernel serves them"


@with_mounts
async def test_a_fault_is_printed_and_an_ended_mount_serves_nothing(m):
    calls = calls_of(m)

    assert await errno_of(asyncio.to_thread(calls.read, None, 1, 0, SimpleNamespace(fh=99, lock_owner=1))) == errno.EIO
    assert "KeyError: 99" in m.said[0]

    await calls.stop()

    assert await errno_of(asyncio.to_thread(calls.getattr, "/")) == errno.ENOTCONN


@with_mounts
async def test_a_plain_write_has_its_offset_and_is_stored_by_fsync_or_by_the_release(m):
    await m.files.put(b"old", "/other")
    calls = calls_of(m)
    info = SimpleNamespace(flags=os.O_WRONLY | os.O_CREAT)
    await asyncio.to_thread(calls.create, "/f", stat.S_IFREG | 0o600, info)
    await asyncio.to_thread(calls.write, None, b"xyz", 1, info)
    await asyncio.to_thread(calls.truncate, None, 3, SimpleNamespace(contents=info))
    assert await m.stored() == {"other": b"old"}
    await asyncio.to_thread(calls.fsync, None, 0, info)
    assert (await m.files.read("/f"), (await m.files.stat("/f")).mode) == (b"\0xy", 0o600)

    await asyncio.to_thread(calls.write, None, b"w", 0, info)
    await asyncio.to_thread(calls.release, None, info)
    await asyncio.to_thread(calls.rename, b"/f", b"/other", 0)
    await asyncio.to_thread(calls.truncate, b"/other", 2, None)

    assert await m.stored() == {"other": b"wx"}


@with_mounts
async def test_the_end_of_a_mount_waits_for_a_store_in_progress(m):
    calls = calls_of(m)
    info = SimpleNamespace(fh=await written(m.a, "/f", b"whole"))
    is_storing = asyncio.Event()
    m.cluster.before = lambda _server, _message: is_storing.set()
    closing = asyncio.create_task(asyncio.to_thread(calls.flush, None, info))
    await is_storing.wait()

    await calls.stop()

    assert m.cluster.namespace.lifetimes.byte_count == 5
    await closing


def test_only_a_descriptor_for_writing_counts_as_still_open(tmp_path):
    point = MountPoint(tmp_path)

    def still_writes(thread=None):
        return asyncio.run(point.still_writes(threading.get_native_id() if thread is None else thread, "/f"))

    with (tmp_path / "f").open("w"):
        assert still_writes()
        assert not still_writes(0), "the kernel gives 0 for a process of another namespace"
    with (tmp_path / "f").open():
        assert not still_writes()


def test_a_client_with_a_key_has_a_local_folder_that_outlives_its_key(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    folders = set()
    for name in ("old", "new"):
        key = KeyFile("disk", name, "a" * 40, "b" * 40, ("tcp://127.0.0.1:7400",))
        (tmp_path / name).write_bytes(msgspec.json.encode(key))
        folders.add(local_folder(KeyHome(tmp_path / name)))

    assert folders == set((tmp_path / "zactor" / "mounts").iterdir()) == {tmp_path / "zactor" / "mounts" / "disk-key"}


def test_a_mount_needs_an_empty_folder(tmp_path):
    (tmp_path / "f").touch()

    for name, text in (("none", "make it with: mkdir -p"), ("f", "Not a directory"), ("", "is not empty")):
        with pytest.raises(UserError, match=text):
            MountPoint(tmp_path / name).check()


def test_only_a_dead_mount_of_zactor_is_removed(tmp_path, monkeypatch):
    point = MountPoint(tmp_path / "my files")
    table = tmp_path / "mountinfo"
    unmounted = []
    monkeypatch.setattr(mount_point, "MOUNTS", table)
    monkeypatch.setattr(point, "_unmount", lambda: unmounted.append(True))

    def show(number, kind):
        table.write_text(f"{number} 1 0:50 / {tmp_path}/my\\040files rw shared:1 - {kind} disk rw\n")

    def is_dead(_folder):
        raise OSError(errno.ENOTCONN, "")

    show(40, "fuse.zactor")
    monkeypatch.setattr(os, "statvfs", lambda _folder: None)
    with pytest.raises(UserError, match="is mounted already"):
        point.remove_dead_mount()
    point.note_mounted()

    show(41, "fuse.sshfs")
    monkeypatch.setattr(os, "statvfs", is_dead)
    point.unmount()
    assert not point.remove_dead_mount()
    assert unmounted == []

    show(42, "fuse.zactor")
    assert point.remove_dead_mount()
    assert unmounted == [True]


@pytest.mark.parametrize(
    ("lacking", "text"),
    [
        ("mfusepy", "mfusepy 3.2 or newer, which is not installed: .* install .*'mfusepy>=3.2,<4'"),
        ("libfuse", "FUSE 3, which is not installed: sudo dnf install fuse3"),
        ("fusermount3", "FUSE 3, which is not installed: sudo dnf install fuse3"),
        ("device", "which is missing: sudo modprobe fuse"),
    ],
)
def test_without_fuse_the_error_has_the_command_that_installs_it(tmp_path, monkeypatch, lacking, text):
    def load_library():
        if lacking == "libfuse":
            raise OSError("Unable to find libfuse")
        return LIBRARY

    programs = {"dnf", "fusermount3"} - {lacking}
    monkeypatch.setattr(libraries, "installed_version", lambda each: None if each.name == lacking else "")
    monkeypatch.setattr(mount_point, "load_library", load_library)
    monkeypatch.setattr(mount_point.shutil, "which", lambda name: name if name in programs else None)
    monkeypatch.setattr(mount_point, "DEVICE", tmp_path / "fuse")

    with pytest.raises(UserError, match=text):
        require_fuse()


def test_the_version_of_a_library_that_is_one_file_is_found(tmp_path, monkeypatch):
    (tmp_path / "one_file.py").touch()
    (tmp_path / "one_file-3.1.dist-info").mkdir()
    monkeypatch.syspath_prepend(tmp_path)

    assert "3.1 is installed" in libraries.lack_of(libraries.Library("one-file", "one_file", "3.2", "3.2"))
