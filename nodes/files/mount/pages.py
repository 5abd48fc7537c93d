"""Tracks the pages that the kernel caches of a node, for `mmap` and `sendfile`.

The kernel tells of no mapping, and of no write into one. It sends the changed pages whole and late: at `msync`,
`munmap` and `close`, after half a minute, or when it must drop them. Such a page also has the bytes that the program
has not changed, as they were when the page was read. Those must never get over what another writer has stored since.
"""

from __future__ import annotations

import mmap


class KernelPages:
    """The state of the kernel's cache of one open node."""

    def __init__(self) -> None:
        self.were_read = False  # no page can be changed before that
        self.changes = 0  # how often the file has got other bytes than those in the pages
        self.dropped_after = 0  # the kernel has dropped its pages after so many of those changes
        self._ends: set[int] = set()  # where the file ended when a page was read; the kernel has put zeros behind

    @property
    def are_outdated(self) -> bool:
        """Whether the file has got other bytes, and the kernel has not dropped its pages yet."""
        return self.dropped_after < self.changes

    def note_read(self, start: int, size: int, content_size: int) -> None:
        """Note that the kernel has asked for `size` bytes of pages, and has got `content_size` bytes."""
        self.were_read = True
        self._ends = {end for end in self._ends if not start <= end < start + size}
        if content_size % mmap.PAGESIZE:
            self._ends.add(start + content_size)

    def padding_in(self, content: bytes | memoryview, start: int) -> list[tuple[int, int]]:
        """Return the intervals of written pages that still have the kernel's zeros. Others may have appended there."""
        found = []
        for end in sorted(self._ends):
            if start <= end < start + len(content):
                stop = min(end + -end % mmap.PAGESIZE, start + len(content))
                if any(content[end - start : stop - start]):
                    self._ends.remove(end)  # the file has grown, and the program has written there
                else:
                    found.append((end, stop))
        return found
