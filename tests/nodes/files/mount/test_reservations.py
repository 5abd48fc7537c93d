"""A mount removes its own reservations of names, also after a lost answer, and nothing else."""

from __future__ import annotations

import errno
import os

import pytest

from nodes.files.mount import remote
from nodes.files.mount.reservations import clean_up
from tests.nodes.files.mount.mounts import EXCLUSIVE, close, errno_of, names, with_mounts, write
from tests.nodes.files.mount.test_filesystem import cut_off, reconnect
from zactor.errors import OutcomeUnknown
from zactor.replication.messages import Submit


@pytest.mark.parametrize("stays_away", [False, True])
@with_mounts
async def test_a_reservation_without_an_answer_is_removed_now_or_by_the_next_mount(m, monkeypatch, stays_away):
    monkeypatch.setattr(remote, "QUEUED_S", 0.0)
    await m.a.make_folder("/d", 0o755)
    await write(m.a, "/d/first", b"")  # the mount has reserved ids now

    def lose_answer(_server, message):
        if isinstance(message, Submit):
            reconnect(m)
            if stays_away:
                m.cluster.before = cut_off
            raise OutcomeUnknown("the answer is lost")

    m.cluster.after = lose_answer
    assert await errno_of(m.a.open("/f", EXCLUSIVE)) == errno.EIO
    reconnect(m)
    assert (bool(await m.stored()), len(list(m.folder.iterdir()))) == (stays_away, stays_away)

    await clean_up(m.remote(), m.folder)

    assert (await names(m.b), list(m.folder.iterdir())) == (["d"], [])


@pytest.mark.parametrize("other", ["content", "folder", "time"])
@with_mounts
async def test_the_end_of_a_mount_removes_nothing_that_only_looks_like_its_reservation(m, other):
    await m.a.open("/f", EXCLUSIVE)
    mtime_ns = (await m.files.stat("/f")).mtime_ns
    if other == "content":
        await m.files.put(b"theirs", "/f")
    elif other == "folder":
        await m.files.remove("/f")
        await m.files.mkdir("/f")
    await m.b.set_time("/f", mtime_ns + (other == "time"))

    await m.a.close()

    assert (await names(m.b), list(m.folder.iterdir())) == (["f"], [])


@with_mounts
async def test_a_refused_or_removed_reservation_leaves_no_note_and_o_trunc_makes_no_second_version(m):
    await m.files.create("/taken")
    assert await errno_of(m.a.open("/taken", EXCLUSIVE)) == errno.EEXIST
    await close(m.a, await m.a.open("/taken", os.O_RDONLY | os.O_EXCL))
    await m.a.open("/removed", EXCLUSIVE)
    await m.a.remove("/removed")
    assert list(m.folder.iterdir()) == []

    handle = await m.a.open("/f", EXCLUSIVE | os.O_TRUNC, 0o600)
    reserved = await m.files.stat("/f")
    await close(m.a, handle)

    assert (await m.files.stat("/f"), reserved.mode) == (reserved, 0o600)
