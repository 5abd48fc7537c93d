"""The memory of a process counts the shared blocks that it has touched, since received arrays live in them."""

import contextlib
import mmap

from zactor.system.usage import UsageGauges

SIZE = 32 << 20


def test_shared_memory_counts():
    with contextlib.closing(UsageGauges()) as gauges, mmap.mmap(-1, SIZE) as shared:
        before = gauges.memory_bytes()
        shared[:: mmap.PAGESIZE] = b"x" * (SIZE // mmap.PAGESIZE)

        assert gauges.memory_bytes() - before > SIZE // 2
