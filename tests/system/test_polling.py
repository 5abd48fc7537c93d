"""Waiting for one descriptor."""

from __future__ import annotations

import fcntl
import os
import resource

from zactor.system.polling import becomes_readable

BEYOND_SELECT = 1024


def test_a_descriptor_beyond_the_reach_of_select_can_be_awaited() -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 2 * BEYOND_SELECT), hard))
    reading, writing = os.pipe()
    high = fcntl.fcntl(reading, fcntl.F_DUPFD_CLOEXEC, BEYOND_SELECT)
    try:
        assert not becomes_readable(high, 0.0)
        os.write(writing, b"x")
        assert becomes_readable(high)
    finally:
        for descriptor in (reading, writing, high):
            os.close(descriptor)
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
