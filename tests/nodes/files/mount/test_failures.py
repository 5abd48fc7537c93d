"""What a mount reports and keeps when a store fails, a server is lost, or the local disk is full."""

from __future__ import annotations

import errno
import os

import pytest

from nodes.files import messages
from nodes.files.mount.cli import mount
from nodes.files.mount.local_file import LocalFile
from nodes.files.operations import Drain
from tests.nodes.files.mount.mounts import NEW, close, errno_of, fill_local_disk, names, with_mounts, written
from tests.nodes.files.mount.test_filesystem import LARGE, fill_servers
from zactor.errors import ConnectionLost, Corrupt, DiskFull, Forbidden, OutcomeUnknown, UserError
from zactor.replication.messages import Submit


@with_mounts
async def test_a_lost_server_has_no_space_and_a_leaving_one_has_none_free(m):
    fill_servers(m, room=1_000)
    m.cluster.kill("store/0", is_known=True)
    m.cluster.own(Drain("store/1"))

    assert (await m.a.space())[:2] == (1 << 34, 500)


@with_mounts
async def test_truncate_by_name_reports_a_failed_store(m):
    def refuse(_server, message):
        if isinstance(message, Submit) and b"splice" in message.bodies[0]:
            raise DiskFull("the log is full")

    await m.files.put(b"old", "/f")
    m.cluster.before = refuse

    assert await errno_of(m.a.truncate("/f", len(LARGE))) == errno.ENOSPC
    assert await m.stored() == {"f": b"old"}


@with_mounts
async def test_an_open_whose_truncation_fails_changes_nothing_and_leaves_nothing_open(m, monkeypatch):
    def fail(*_arguments):
        raise OSError(errno.EIO, "the local disk is broken")

    await m.files.put(b"old", "/f")
    with monkeypatch.context() as patch:
        patch.setattr(LocalFile, "cut", fail)
        assert await errno_of(m.a.open("/f", NEW)) == errno.EIO

    assert (await m.stored(), await names(m.a)) == ({"f": b"old"}, ["f"])


@with_mounts
async def test_appends_that_the_local_disk_cannot_take_into_a_rewrite_are_discarded_with_an_error(m, monkeypatch):
    await m.files.put(b"old", "/f")
    handle = await written(m.a, "/f", b"more", os.O_RDWR | os.O_APPEND)
    fill_local_disk(monkeypatch)

    assert await errno_of(m.a.write(handle, b"N", 0)) == await errno_of(close(m.a, handle)) == errno.ENOSPC

    assert await m.stored() == {"f": b"old"}


@with_mounts
async def test_a_removed_file_keeps_its_bytes_when_a_write_fails_and_its_loss_is_not_reported(m, monkeypatch):
    handle = await written(m.a, "/f", b"kept", os.O_RDWR | os.O_CREAT)
    await m.a.remove("/f")
    await m.files.create("/unchanged")
    await m.a.open("/unchanged", os.O_RDWR)
    fill_local_disk(monkeypatch)

    assert await errno_of(m.a.write(handle, b"more", 4)) == errno.ENOSPC
    assert await m.a.read(handle, 0, 9) == b"kept"
    await m.a.close()
    assert m.said == []


@pytest.mark.parametrize(
    ("error", "number"),
    [
        (messages.OtherVersion, errno.ESTALE),
        (messages.Replaced, errno.ESTALE),
        (messages.TooMany, errno.ENFILE),
        (messages.NotUpgraded, errno.ENOTSUP),
        (messages.FileTooLarge, errno.EFBIG),
        (messages.NotAFolder, errno.ENOTDIR),
        (messages.NotEmpty, errno.ENOTEMPTY),
        (messages.Loop, errno.ELOOP),
        (Forbidden, errno.EACCES),
        (DiskFull, errno.ENOSPC),
        (Corrupt, errno.EIO),
        (UserError, errno.EIO),
        (OutcomeUnknown, errno.EIO),
        (ConnectionLost, errno.EIO),
    ],
)
@with_mounts
async def test_each_failure_has_its_number_and_the_cause_of_eio_is_printed(m, error, number):
    async def fail():
        async with m.remote().calling("/f"):
            raise error("the cause")

    assert await errno_of(fail()) == number
    assert ["the cause" in text for text in m.said] == [True] * (number == errno.EIO)


@pytest.mark.parametrize("timeout", ["0s", "31s"])
def test_the_time_of_a_call_is_above_zero_and_within_that_of_the_client(tmp_path, timeout):
    with pytest.raises(UserError, match="expected more than 0s, and at most 30s"):
        mount(tmp_path / "none", call_timeout=timeout)
