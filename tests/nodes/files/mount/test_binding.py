"""The binding to FUSE and the mount point, without a mount: requests as bytes, refusals, and the checks of a start."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import itertools
import os
import re
import socket
import stat
import sys
import threading
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from nodes.files.mount import binding, mount_point, protocol
from nodes.files.mount.binding import FuseCalls
from nodes.files.mount.cli import local_folder
from nodes.files.mount.filesystem import MountOptions
from nodes.files.mount.mount_point import MountPoint, require_fuse
from nodes.files.mount.protocol import KernelChannel, KernelRequest, Opcode
from nodes.files.operations import Settings
from tests.nodes.files.mount.mounts import APPEND, Kernel, errno_of, with_mounts
from zactor.errors import UserError
from zactor.live.home.keyfile import KeyFile, KeyHome
from zactor.system import mounts
from zactor.topology.plugins import libraries

pytestmark = pytest.mark.linux

ROOT = 1
USER = 1_000
GROUP = 100
FATTR_ATIME = 1 << 4
FALLOCATE = 43


class Device:
    """Sends the requests of thread 7 of `USER`, and takes the place of the channel for the answers."""

    def __init__(self, mount: Kernel, said: list[str]) -> None:
        self.calls = FuseCalls(self, mount.files, said.append)
        self.uniques = itertools.count(1)
        self.notices: list[tuple] = []
        self.thread = 7
        self._answers: dict[int, asyncio.Future[bytes]] = {}

    def answer(self, unique: int, content: bytes = b"", error: int = 0) -> None:
        future = self._answers.pop(unique)
        future.set_exception(OSError(error, "")) if error else future.set_result(content)

    def outdate_attributes(self, node: int) -> None:
        self.notices.append(("outdate", node))

    def drop(self, node: int, start: int, size: int) -> None:
        self.notices.append(("drop", node, start, size))

    def refresh(self, node: int, _size: int, _last_byte: bytes) -> None:
        self.notices.append(("drop all", node))

    def send(self, opcode: int, node: int, body: bytes = b"") -> asyncio.Future[bytes]:
        unique = next(self.uniques)
        answer = self._answers[unique] = asyncio.Future()
        self.calls.receive(KernelRequest(opcode, unique, node, USER, GROUP, self.thread, body))
        return answer

    async def entry(self, opcode: int, node: int, body: bytes) -> SimpleNamespace:
        answer = await self.send(opcode, node, body)
        values = protocol.ATTR.unpack_from(answer, protocol.ENTRY_OUT.size)
        names = "ino size blocks atime mtime ctime atime_ns mtime_ns ctime_ns mode links uid gid rdev"
        attributes = dict(zip(names.split(), values, strict=False))
        return SimpleNamespace(node=protocol.ENTRY_OUT.unpack_from(answer)[0], **attributes)

    async def look_up(self, name: bytes, folder: int = ROOT) -> SimpleNamespace:
        return await self.entry(Opcode.LOOKUP, folder, name + b"\0")

    async def open(self, name: bytes, flags: int) -> tuple[int, int]:
        node = (await self.look_up(name)).node
        return node, protocol.OPEN_OUT.unpack(await self.send(Opcode.OPEN, node, protocol.WORD_IN.pack(flags)))[0]

    async def write(self, node: int, handle: int, content: bytes, offset: int = 0, flags: int = 0) -> None:
        await self.send(Opcode.WRITE, node, protocol.IO_IN.pack(handle, offset, len(content), 0, flags) + content)

    def set(self, node: int, given: int, *, handle=0, size=0, mtime_s=0, uid=0) -> asyncio.Future[bytes]:
        return self.send(Opcode.SETATTR, node, protocol.SETATTR_IN.pack(given, handle, size, mtime_s, 0, 0, uid, 0))


def test_the_structs_have_the_sizes_of_the_kernel():
    names = "IN_HEADER OUT_HEADER INIT_OUT ATTR ENTRY_OUT ATTR_OUT SETATTR_IN MKNOD_IN IO_IN LK_IN STATFS_OUT STORE"

    assert [getattr(protocol, name).size for name in names.split()] == [40, 16, 64, 88, 40, 16, 88, 16, 40, 48, 80, 24]


@with_mounts
async def test_the_mount_asks_only_for_the_features_that_it_serves(m):
    answer = await Device(m.a, m.said).send(Opcode.INIT, 0, protocol.INIT_IN.pack(7, 45, 1 << 17, (1 << 32) - 1))

    assert protocol.INIT_OUT.unpack(answer)[:4] == (7, 31, 1 << 17, 0x44042B)


@pytest.mark.parametrize("lacking", [0, protocol.Feature.POSIX_LOCKS, protocol.Feature.FLOCK_LOCKS])
@pytest.mark.parametrize("has_local_locks", [False, True])
@with_mounts
async def test_a_kernel_that_passes_no_locks_on_gets_a_warning(m, lacking, has_local_locks):
    device = Device(m.mount(has_local_locks=has_local_locks), m.said)

    await device.send(Opcode.INIT, 0, protocol.INIT_IN.pack(7, 31, 1 << 17, (1 << 32) - 1 - lacking))

    assert ["does not pass locks" in text for text in m.said] == [True] * bool(lacking and not has_local_locks)


@pytest.mark.parametrize(
    ("settings", "flags", "is_allowed"),
    [
        (Settings(0o600, USER, 0), os.O_RDWR, True),
        (Settings(0o466, USER, 0), os.O_RDWR, False),
        (Settings(0o660, 5, GROUP), os.O_RDWR, True),
        (Settings(0o660, 5, 77), os.O_RDWR, True),
        (Settings(0o660, 5, 78), os.O_RDONLY, False),
        (Settings(0o664, 5, 78), os.O_RDONLY, True),
        (Settings(0o664, 5, 78), APPEND, False),
        (Settings(0o662, 5, 78), APPEND, True),
    ],
)
@with_mounts
async def test_o_creat_opens_a_file_that_was_faster_only_if_its_mode_allows(
    m, monkeypatch, settings, flags, is_allowed
):
    monkeypatch.setattr(binding, "groups_of", lambda _thread: [77])
    mount = m.mount(allows_others=True)
    theirs = await m.b.names.make(m.b.files.nodes.root, "f", "file", settings)
    await mount.status("/")

    creating = Device(mount, m.said).entry(Opcode.CREATE, ROOT, protocol.CREATE_IN.pack(flags, 0o666) + b"f\0")

    if is_allowed:
        assert (await creating).ino == theirs.stat.id
    else:
        assert await errno_of(creating) == errno.EACCES
        assert mount.files.nodes.latest(mount.remote.era, theirs.stat.id) is None
    await mount.close()


def test_the_groups_of_a_thread_are_found():
    assert sorted(mounts.groups_of(threading.get_native_id())) == sorted(os.getgroups())
    assert mounts.groups_of(0) == []


def test_a_mount_searches_its_own_folder_neither_for_programs_nor_for_modules(tmp_path, monkeypatch):
    def install(folder):
        folder.mkdir(parents=True)
        (folder / "fusermount3").write_text(f"#!/bin/sh\necho $1 in {folder.name} >&2\nexit 1\n")
        (folder / "fusermount3").chmod(0o755)

    install(tmp_path / "system")
    monkeypatch.setenv("PATH", f"{tmp_path}/disk/bin:{tmp_path}/system")
    others = [*sys.path, f"{tmp_path}/disk2"]
    monkeypatch.setattr(sys, "path", [f"{tmp_path}/disk", *others, f"{tmp_path}/disk/lib"])
    point = MountPoint(tmp_path / "disk")
    install(tmp_path / "disk" / "bin")

    with pytest.raises(UserError, match="-o in system"):
        point.mount("disk", MountOptions())
    with pytest.raises(UserError, match="-u in system"):
        point._unmount()
    assert sys.path == others


def test_the_channel_passes_each_request_on_and_sends_each_answer_in_one_piece():
    async def talk():
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        channel = KernelChannel(ours.detach())
        received = asyncio.Future()
        channel.listen(received.set_result)
        with theirs:
            theirs.send(protocol.IN_HEADER.pack(42, Opcode.LOOKUP, 5, ROOT, USER, GROUP, 7) + b"a\0")
            assert await received == (Opcode.LOOKUP, 5, ROOT, USER, GROUP, 7, b"a\0")
            channel.answer(5, error=errno.ENOENT)
            assert theirs.recv(99) == protocol.OUT_HEADER.pack(16, -errno.ENOENT, 5)
            channel.close()

    asyncio.run(talk())


@with_mounts
async def test_o_append_ignores_the_offset_that_the_kernel_has_guessed(m):
    await m.files.put(b"old ", "/f", mode=0o640)
    device = Device(m.a, m.said)
    node, handle = await device.open(b"f", APPEND)
    await device.write(node, handle, b"new", 0, APPEND)
    await device.send(Opcode.FLUSH, node, protocol.FLUSH_IN.pack(handle, 1))

    found = await device.look_up(b"f")

    assert await m.stored() == {"f": b"old new"}
    assert (found.mode, found.size, found.blocks, found.links) == (stat.S_IFREG | 0o640, 7, 1, 1)


@pytest.mark.parametrize("flag", ["O_SYNC", "O_DSYNC"])
@with_mounts
async def test_a_synchronous_write_is_stored_when_it_returns(m, flag):
    await m.files.create("/f")
    device = Device(m.a, m.said)

    await device.write(*await device.open(b"f", APPEND), b"safe", 0, APPEND | getattr(os, flag))

    assert await m.stored() == {"f": b"safe"}


@with_mounts
async def test_a_plain_write_has_its_offset_and_is_stored_by_fsync_or_by_the_release(m):
    await m.files.put(b"old", "/other")
    device = Device(m.a, m.said)
    made = await device.send(Opcode.CREATE, ROOT, protocol.CREATE_IN.pack(os.O_WRONLY, stat.S_IFREG | 0o600) + b"f\0")
    node = protocol.NUMBER.unpack_from(made)[0]
    handle, _ = protocol.OPEN_OUT.unpack(made[-protocol.OPEN_OUT.size :])
    await device.write(node, handle, b"xyz", 1)
    await device.set(node, protocol.FATTR_SIZE | protocol.FATTR_FH, handle=handle, size=3)
    assert await m.stored() == {"other": b"old"}
    await device.send(Opcode.FSYNC, node, protocol.NUMBER.pack(handle))
    found = await m.files.stat("/f")
    assert (await m.files.read("/f"), found.mode, found.owner, found.group) == (b"\0xy", 0o600, USER, GROUP)

    await device.write(node, handle, b"w")
    await device.send(Opcode.RELEASE, node, protocol.NUMBER.pack(handle))
    await device.send(Opcode.RENAME, ROOT, protocol.NUMBER.pack(ROOT) + b"f\0other\0")
    await device.set(node, protocol.FATTR_SIZE, size=2)

    assert await m.stored() == {"other": b"wx"}


@with_mounts
async def test_a_time_may_be_left_out_or_be_now_or_be_beyond_what_is_stored(m):
    await m.files.create("/f", mtime_ns=5)
    device = Device(m.a, m.said)
    node = (await device.look_up(b"f")).node

    await device.set(node, FATTR_ATIME)
    assert (await m.files.stat("/f")).mtime_ns == 5
    await device.set(node, protocol.FATTR_MTIME | protocol.FATTR_MTIME_NOW)
    assert (await m.files.stat("/f")).mtime_ns > 10**18
    await device.set(node, protocol.FATTR_MTIME, mtime_s=-(1 << 40))
    assert (await m.files.stat("/f")).mtime_ns == 1 - (1 << 63)


@with_mounts
async def test_owners_are_shown_and_changed_only_where_others_may_enter(m):
    shared = Device(m.mount(allows_others=True), m.said)
    private = Device(m.a, m.said)
    await m.files.mkdir("/old")
    folder = await shared.entry(Opcode.MKDIR, ROOT, protocol.WORD_IN.pack(0o2775) + b"team\0")
    await shared.set(folder.node, protocol.FATTR_GID)
    pipe = await shared.entry(Opcode.MKNOD, folder.node, protocol.MKNOD_IN.pack(stat.S_IFCHR | 0o600, 259) + b"\xff\0")
    inner = await shared.entry(Opcode.MKDIR, folder.node, protocol.WORD_IN.pack(0o700) + b"inner\0")

    assert (pipe.mode, pipe.rdev, pipe.uid, pipe.gid) == (stat.S_IFCHR | 0o600, 259, USER, 0)
    assert (await shared.look_up(b"\xff", folder.node)).ino == pipe.ino
    assert (inner.mode, (await shared.look_up(b"team")).links) == (stat.S_IFDIR | 0o2700, 3)
    assert (await shared.look_up(b"old")).uid == (await private.look_up(b"team")).uid == os.getuid()
    node = (await private.look_up(b"team")).node
    assert await errno_of(private.set(node, protocol.FATTR_UID, uid=os.getuid() + 1)) == errno.EPERM
    await private.set(node, protocol.FATTR_UID, uid=os.getuid())
    assert (await m.files.stat("/team")).owner == USER


@pytest.mark.parametrize("opcode", [Opcode.READDIR, Opcode.READDIRPLUS], ids=lambda each: each.name)
@with_mounts
async def test_a_listing_comes_in_pieces_with_the_ids(m, opcode):
    ids = {name: (await m.files.create(f"/{name}")).id for name in ("a", "bb", "c" * 255)}
    mount = m.mount(cache_s=3_600.0)
    device = Device(mount, m.said)
    handle, _ = protocol.OPEN_OUT.unpack(await device.send(Opcode.OPENDIR, ROOT))
    skipped = protocol.ENTRY_OUT.size + protocol.ATTR.size if opcode == Opcode.READDIRPLUS else 0
    found = {}
    offset = 0
    while piece := await device.send(opcode, ROOT, protocol.IO_IN.pack(handle, offset, 280 + skipped, 0, 0)):
        while piece:
            ino, offset, size, _ = protocol.DIRENT.unpack_from(piece, skipped)
            start = skipped + protocol.DIRENT.size
            found[piece[start : start + size].decode()] = ino
            piece = piece[start + size + -size % 8 :]

    assert found == {".": ROOT, "..": ROOT, **ids}
    nodes = [mount.files.nodes.latest(mount.remote.era, each) for each in ids.values()]
    assert [node is not None for node in nodes] == [opcode == Opcode.READDIRPLUS] * 3
    forgotten = b"".join(protocol.FORGET_ONE.pack(node.number, 1) for node in nodes if node is not None)
    device.calls.receive(KernelRequest(Opcode.BATCH_FORGET, 0, 0, 0, 0, 0, bytes(8) + forgotten))
    assert mount.files.nodes.latest(mount.remote.era, ids["a"]) is None


@with_mounts
async def test_what_cannot_work_has_its_error_number(m):
    await m.files.create("/f")
    await m.files.create("/g")
    device = Device(m.a, m.said)
    node, handle = await device.open(b"f", os.O_RDWR)
    refusals = [
        (errno.ENOSYS, device.send(FALLOCATE, ROOT)),
        (errno.EEXIST, device.send(Opcode.RENAME2, ROOT, protocol.RENAME2_IN.pack(ROOT, 1) + b"f\0g\0")),
        (errno.EINVAL, device.send(Opcode.RENAME2, ROOT, protocol.RENAME2_IN.pack(ROOT, 2) + b"f\0g\0")),
        (errno.EFBIG, device.set(node, protocol.FATTR_SIZE | protocol.FATTR_FH, handle=handle, size=1 << 60)),
    ]

    assert [await errno_of(answer) for _, answer in refusals] == [number for number, _ in refusals]


@pytest.mark.parametrize(("end", "number"), [("signal", errno.EINTR), ("unmount", errno.ENOTCONN)])
@with_mounts
async def test_a_wait_for_a_lock_ends_with_a_signal_or_with_the_mount(m, end, number):
    await m.b.lock(await m.b.open("/f", APPEND), "exclusive", 0, 9)
    device = Device(m.a, m.said)
    node, handle = await device.open(b"f", os.O_RDWR)
    wanted = protocol.LK_IN.pack(handle, 1 << 63, 5, 5, fcntl.F_WRLCK, 7, 0)
    assert protocol.LOCK.unpack(await device.send(Opcode.GETLK, node, wanted)) == (0, 9, fcntl.F_WRLCK, 0)
    waiting = device.send(Opcode.SETLKW, node, wanted)

    if end == "signal":
        device.calls.receive(
            KernelRequest(Opcode.INTERRUPT, 0, 0, 0, 0, 0, protocol.NUMBER.pack(next(device.uniques) - 1))
        )
    else:
        await device.calls.stop()

    assert await errno_of(waiting) == number


@with_mounts
async def test_a_fault_is_printed_and_an_ended_mount_serves_nothing(m):
    device = Device(m.a, m.said)

    assert await errno_of(device.send(Opcode.FSYNC, ROOT, protocol.NUMBER.pack(99))) == errno.EIO
    assert "KeyError: 99" in m.said[0]

    await device.calls.stop()

    assert await errno_of(device.look_up(b"f")) == errno.ENOTCONN


@with_mounts
async def test_the_end_of_a_mount_waits_for_a_store_in_progress(m):
    await m.files.create("/f")
    device = Device(m.a, m.said)
    node, handle = await device.open(b"f", os.O_WRONLY)
    await device.write(node, handle, b"whole")
    closing = device.send(Opcode.FLUSH, node, protocol.FLUSH_IN.pack(handle, 1))

    await device.calls.stop()

    assert m.cluster.namespace.lifetimes.byte_count == 5
    await closing


def test_only_a_descriptor_for_writing_counts_as_still_open_by_whichever_path(tmp_path, monkeypatch):
    table = tmp_path / "mountinfo"
    monkeypatch.setattr(mount_point, "MOUNTS", table)
    monkeypatch.setattr(mounts, "MOUNTS", table)
    with table.open("w") as file:
        number = re.search(r"mnt_id:\s*(\d+)", Path(f"/proc/self/fdinfo/{file.fileno()}").read_text())[1]
    point = MountPoint(Path("/mounted/elsewhere"))

    def still_writes(thread=None, device="0:9050"):
        bound = f"{number} 1 {device} / {tmp_path} rw - fuse.zactor disk rw\n" if device else ""
        table.write_text(f"99999 1 0:9050 / {point.folder} rw - fuse.zactor disk rw\n{bound}")
        point.note_mounted()
        thread = threading.get_native_id() if thread is None else thread
        return asyncio.run(point.still_writes(thread, (tmp_path / "f").stat().st_ino, "f"))

    with (tmp_path / "f").open("w"):
        assert still_writes()
        assert not still_writes(device="0:9051"), "another file system has the same inode number"
        assert not still_writes(device=""), "the table of the thread itself names the other file system"
        assert not still_writes(0), "the kernel gives 0 for a process of another namespace"
    with (tmp_path / "f").open(), (tmp_path / "other").open("w"):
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
        ("fusermount3", "FUSE 3, which is not installed; install it with: sudo dnf install fuse3"),
        ("device", "which is missing; run: sudo modprobe fuse"),
    ],
)
def test_without_fuse_the_error_has_the_command_that_installs_it(tmp_path, monkeypatch, lacking, text):
    programs = {"dnf", "fusermount3"} - {lacking}
    monkeypatch.setattr(mount_point.shutil, "which", lambda name: name if name in programs else None)
    monkeypatch.setattr(mount_point, "DEVICE", tmp_path / "fuse")

    with pytest.raises(UserError, match=text):
        require_fuse()


def test_the_version_of_a_library_that_is_one_file_is_found(tmp_path, monkeypatch):
    (tmp_path / "one_file.py").touch()
    (tmp_path / "one_file-3.1.dist-info").mkdir()
    monkeypatch.syspath_prepend(tmp_path)

    assert "3.1 is installed" in libraries.lack_of(libraries.Library("one-file", "one_file", "3.2", "3.2"))
