"""A put that has stored its file does not end with a failure that says that nothing was changed."""

from __future__ import annotations

import os

from nodes.files.clients import trees
from nodes.files.messages import SMALL_SIZE_MAX
from tests.nodes.files.timed import TimedCluster, timed
from zactor.replication.messages import Unavailable


@timed
async def test_a_failed_check_after_a_put_says_that_the_file_is_stored(tmp_path, monkeypatch):
    cluster = TimedCluster()
    local = tmp_path / "log"
    local.write_bytes(b"x" * (SMALL_SIZE_MAX + 1))

    async def no_majority(*_arguments, **_options):
        raise Unavailable("no replica can answer for the group")

    monkeypatch.setattr(cluster.files, "open", no_majority)
    report = await trees.put_tree(cluster.files, local, "/log", progress=lambda *_done: os.utime(local, ns=(1, 1)))

    assert (await cluster.files.stat("/log")).size == SMALL_SIZE_MAX + 1
    (problem,) = report.problems
    assert not isinstance(problem.error, Unavailable)
    assert "/log is stored" in str(problem.error)
