"""Hard links and extended attributes on mounts: beside a local disk, with open files, and as requests of the kernel."""

from __future__ import annotations

import errno
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random

import pytest

from nodes.files.messages import XATTRS_SIZE_MAX
from nodes.files.metaserver import tree
from nodes.files.mount import protocol
from nodes.files.mount.protocol import Opcode
from tests.nodes.files.mount.mounts import (
    APPEND,
    EXCLUSIVE,
    NEW,
    Kernel,
    close,
    errno_of,
    read,
    with_mounts,
    write,
    written,
)
from tests.nodes.files.mount.test_binding import ROOT, Device

pytestmark = [pytest.mark.costly, pytest.mark.linux]

PATHS = ("/a", "/b", "/c", "/d/a", "/d/b")


async def shown_by(mount: Kernel, paths: list[str]) -> list[tuple[int, int, bytes]]:
    """Return, for each path, the first path with its id, its count of names, and its content."""
    stats = [(await mount.walk(path)).stat for path in paths]
    ids = [stat.id for stat in stats]
    return [(ids.index(stat.id), stat.links, await read(mount, path)) for path, stat in zip(paths, stats, strict=True)]


def shown_on(disk: Path, paths: list[str]) -> list[tuple[int, int, bytes]]:
    files = [disk / path[1:] for path in paths]
    ids = [file.stat().st_ino for file in files]
    return [(ids.index(file.stat().st_ino), file.stat().st_nlink, file.read_bytes()) for file in files]


async def outcome_of(call: Callable[..., Awaitable[object] | None], *arguments: object) -> int | None:
    try:
        result = call(*arguments)
        if result is not None:
            await result
    except OSError as error:
        return error.errno
    return None


@pytest.mark.parametrize("seed", range(3))
@with_mounts
async def test_random_calls_on_two_mounts_give_what_they_give_on_a_disk(m, seed):
    rng = Random(seed)
    disk = m.folder / "disk"
    (disk / "d").mkdir(parents=True)
    await m.a.make_folder("/d", 0o755)
    for step in range(70):
        mount = rng.choice((m.a, m.b))
        paths = rng.sample(PATHS, 2)
        verb = rng.choice(("link", "link", "rename", "remove", "write", "write"))
        if verb == "write":
            flags = rng.choice((NEW, APPEND, os.O_RDWR | os.O_CREAT))
            await write(mount, paths[0], b"<%d>" % step, flags)
            with open(os.open(f"{disk}{paths[0]}", flags), "wb") as file:
                file.write(b"<%d>" % step)
        else:
            paths = paths[:1] if verb == "remove" else paths
            on_disk = await outcome_of(getattr(os, verb), *(f"{disk}{path}" for path in paths))
            assert await outcome_of(getattr(mount, verb), *paths) == on_disk
        present = [path for path in PATHS if (disk / path[1:]).exists()]
        assert await shown_by(rng.choice((m.a, m.b)), present) == shown_on(disk, present)


@with_mounts
async def test_the_names_of_a_file_share_a_node_but_a_renamed_file_gets_another(m):
    await write(m.b, "/a", b"one")
    node = (await m.a.link("/a", "/b")).node
    await m.b.link("/a", "/c")

    assert [(await m.a.walk(path)).node for path in ("/a", "/b", "/c")] == [node] * 3
    await m.a.rename("/a", "/d")
    await m.a.remove("/d")
    assert (str(node), node.lookups, len(node.folders)) == ("/c", 7, 2)
    await m.b.rename("/b", "/e")
    assert (await m.a.walk("/e")).node is not node, "the kernel would take a rename of /b to /e for done"


@pytest.mark.parametrize("flags", [NEW, EXCLUSIVE, APPEND])
@with_mounts
async def test_a_link_stores_what_was_written_and_the_file_outlives_its_first_name(m, flags):
    handle = await written(m.a, "/new", b"one", flags)

    shown = await m.a.link("/new", "/kept")

    assert (await m.stored(), shown.stat.links) == ({"new": b"one", "kept": b"one"}, 2)
    await m.a.remove("/new")
    await m.a.write(handle, b"two", 3)
    left = await m.a.fstat(handle)
    await close(m.a, handle)
    assert (left.has_name, left.stat.links, await m.stored()) == (True, 1, {"kept": b"onetwo"})


@pytest.mark.parametrize("how", ["rename", "put"])
@with_mounts
async def test_a_writer_goes_on_when_its_name_gets_another_file(m, how):
    await write(m.a, "/a", b"one")
    await m.a.link("/a", "/b")
    await write(m.a, "/other", b"other")
    handle = await written(m.a, "/a", b"1", os.O_RDWR)

    await (m.a.rename("/other", "/a") if how == "rename" else m.files.put(b"other", "/a"))
    await close(m.a, handle)

    assert (await read(m.b, "/a"), await read(m.b, "/b")) == (b"other", b"1ne")


@with_mounts
async def test_the_rename_of_a_folder_stores_a_file_that_has_any_name_in_it(m):
    await m.files.put(b"old", "/d/a", parents=True)
    await m.a.link("/d/a", "/b")
    handle = await written(m.a, "/b", b"new")

    await m.a.rename("/d", "/e")

    assert await m.files.read("/e/a") == b"new"
    await close(m.a, handle)


@with_mounts
async def test_a_reader_of_an_older_version_sees_the_present_count_and_attributes(m):
    await write(m.a, "/a", b"old")
    reader = await m.a.open("/a", os.O_RDONLY)
    await write(m.b, "/a", b"newer")
    await m.b.link("/a", "/b")
    await m.b.set_xattr("/b", b"user.a", b"1")

    stat = (await m.a.fstat(reader)).stat

    assert (stat.size, stat.links, stat.xattrs) == (3, 2, ((b"user.a", b"1"),))


@with_mounts
async def test_with_a_cache_each_name_opens_at_once_and_a_removed_source_is_looked_up_again(m):
    mount = m.mount(cache_s=3_600.0)
    await m.files.put(b"one", "/a")
    await m.files.hard_link("/a", "/b")
    for path in ("/a", "/b"):
        await close(mount, await mount.files.open((await mount.walk(path)).node, os.O_RDONLY))
    await mount.walk("/a")
    for path in ("/a", "/b"):
        await m.files.remove(path)

    assert [await errno_of(mount.link("/a", "/c")) for _ in range(2)] == [errno.ESTALE, errno.ENOENT]
    await mount.close()


@with_mounts
async def test_a_link_that_cannot_be_made_has_its_error_number(m, monkeypatch):
    monkeypatch.setattr(tree, "HARD_LINKS_MAX", 2)
    await m.files.create("/a")
    device = Device(m.a, m.said)
    source = await device.look_up(b"a")
    await m.a.open("/new", NEW)

    linked = await device.entry(Opcode.LINK, ROOT, protocol.NUMBER.pack(source.node) + b"\xff\0")

    assert (linked.node, linked.ino, linked.links) == (source.node, source.ino, 2)
    assert [await errno_of(m.a.link("/a", path)) for path in ("/new", "/c")] == [errno.EEXIST, errno.EMLINK]


@with_mounts
async def test_until_the_upgrade_both_are_refused_as_version_0_5_does(m, monkeypatch):
    async def lacks_format() -> bool:
        return False

    await m.files.create("/a")
    monkeypatch.setattr(m.a.remote.metadata, "has_format", lacks_format)

    assert await errno_of(m.a.link("/a", "/b")) == errno.EPERM
    assert await errno_of(m.a.set_xattr("/a", b"user.a", b"")) == errno.ENOTSUP


# --- extended attributes
@pytest.mark.parametrize("flags", [NEW, EXCLUSIVE, APPEND])
@with_mounts
async def test_an_attribute_of_an_open_file_stores_no_content_and_outlives_the_store(m, flags):
    handle = await written(m.a, "/f", b"part", flags)

    await m.a.set_xattr("/f", b"user.a", b"1")

    assert await errno_of(m.a.set_xattr("/f", b"user.a", b"2", must_exist=False)) == errno.EEXIST
    assert await errno_of(m.a.set_xattr("/f", b"user.b", bytes(XATTRS_SIZE_MAX))) == errno.ENOTSUP
    assert (await m.a.xattrs("/f"), any((await m.stored()).values())) == ({b"user.a": b"1"}, False)
    await close(m.a, handle)
    assert await m.b.xattrs("/f") == {b"user.a": b"1"}


@pytest.mark.parametrize("remover", ["a", "b"])
@with_mounts
async def test_a_removed_file_has_attributes_only_while_it_is_open(m, remover):
    await write(m.a, "/f", b"one")
    handle = await m.a.open("/f", os.O_RDONLY)
    node = m.a.files.descriptors[handle].node
    await getattr(m, remover).remove("/f")

    await m.a.names.set_xattr(node, b"user.a", b"1")

    assert await m.a.names.xattrs(node) == ((b"user.a", b"1"),)
    await close(m.a, handle)
    assert await errno_of(m.a.names.set_xattr(node, b"user.a", b"2")) == errno.ESTALE


@with_mounts
async def test_the_requests_of_the_kernel_have_sizes_flags_and_errors(m):
    def get(name: bytes, room: int = 99):
        return device.send(Opcode.GETXATTR, ROOT, protocol.XATTR_SIZE.pack(room) + name + b"\0")

    def put(name: bytes, value: bytes, flags: int = 0):
        return device.send(Opcode.SETXATTR, ROOT, protocol.SETXATTR_IN.pack(len(value), flags) + name + b"\0" + value)

    device = Device(m.a, m.said)
    await put(b"user.a", b"\0x\0", protocol.XATTR_CREATE)
    await put(b"user.b", b"")
    assert await errno_of(put(b"user.b", b"x", protocol.XATTR_CREATE | protocol.XATTR_REPLACE)) == errno.EINVAL

    assert (await get(b"user.a", 3), await get(b"user.a", 0)) == (b"\0x\0", protocol.XATTR_SIZE.pack(3))
    assert await device.send(Opcode.LISTXATTR, ROOT, protocol.XATTR_SIZE.pack(99)) == b"user.a\0user.b\0"
    await device.send(Opcode.REMOVEXATTR, ROOT, b"user.b\0")
    refusals = [
        (errno.ERANGE, get(b"user.a", 2)),
        (errno.ENODATA, get(b"user.b")),
        (errno.ENODATA, put(b"user.b", b"", protocol.XATTR_REPLACE)),
        (errno.ENODATA, device.send(Opcode.REMOVEXATTR, ROOT, b"user.b\0")),
        (errno.EEXIST, put(b"user.a", b"", protocol.XATTR_CREATE)),
        (errno.EINVAL, put(b"user.", b"")),
        (errno.ENOTSUP, put(b"system.posix_acl_access", b"")),
    ]
    assert [await errno_of(answer) for _, answer in refusals] == [number for number, _ in refusals]
    asked = len(m.cluster.asked)
    assert (await errno_of(get(b"security.capability")), len(m.cluster.asked)) == (errno.ENOTSUP, asked)
