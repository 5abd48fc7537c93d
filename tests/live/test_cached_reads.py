"""The short path for reads gives the bytes of an open file, or leaves the read to a thread."""

from __future__ import annotations

import errno
import os

import pytest

from tests.live.loops import in_loop
from zactor.live.state import disk as live_disk
from zactor.world import Append, Read

pytestmark = pytest.mark.live


@pytest.mark.parametrize("refusal", [0, errno.EAGAIN, errno.EOPNOTSUPP], ids=["cached", "on the disk", "unknown"])
@in_loop
async def test_a_read_is_done_at_once_only_if_it_need_not_wait(tmp_path, monkeypatch, refusal) -> None:
    preadv = os.preadv

    def system(handle, buffers, offset, flags):
        if flags and refusal:
            raise OSError(refusal, os.strerror(refusal))
        return preadv(handle, buffers, offset)

    monkeypatch.setattr(os, "preadv", system)
    monkeypatch.setattr(live_disk, "NO_WAIT", 8)
    monkeypatch.setattr(live_disk, "WARY", 0)
    disk = live_disk.LiveDisk(tmp_path, lambda *_result: None, lambda _folder, path: path.mkdir())
    disk.begin(1, Append("node", "file", b"0123456789"))
    found = [disk.read_cached(Read("node", "file", 2, 3)) for _ in range(2)]
    assert found == {0: [b"234", b"234"], errno.EAGAIN: [None, None], errno.EOPNOTSUPP: [None, b"234"]}[refusal]
    assert disk.read_cached(Read("node", "file", 8, 3)) is None
    assert disk.read_cached(Read("node", "other", 0, 3)) is None
    disk.begin(2, Read("node", "file", 0, 1))
    assert disk.read_cached(Read("node", "file", 2, 3)) is None  # a thread uses the folder
    disk.close()
