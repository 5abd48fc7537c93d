"""Spares the pages that a direct `read` may have pinned, where the mount or the kernel would otherwise drop them.

A file that a process opens before it opens any file for mapping is direct (`page_cache.py`). The process may still read
that file into a mapping later, and a drop then loses the bytes. No notice makes the kernel send changed pages and keep
them, but `munmap` does. So a child process maps the file, and unmaps it. The mount must not do that itself: if it were
killed meanwhile, it would wait for its own answer for ever.

The kernel also drops all pages at a truncation that changes the size that it knows. A notice can raise that size
first. None can lower it, so there the mount only warns. The mount does not see every drop coming, so it also warns at
the first page of a mapping whose process has a direct reader.
"""

from __future__ import annotations

import asyncio
import mmap
import subprocess
import sys
from collections.abc import Iterable
from contextlib import suppress
from weakref import WeakSet

from zactor.system.mounts import descriptors_of, has_mapped, parent_of

from .filesystem import MountedFiles
from .nodes import Node
from .protocol import KernelChannel

CHILD_HANDLE = 0
"""The handle of the child's descriptor. The mount keeps nothing for it."""

CHILD_S = 30.0
"""Seconds after which the child is killed, and the pages are dropped after all."""

CHILDREN_MAX = 5
"""How often a child is started for one call. A program may close the descriptor by which the child opens the file."""

SEARCH_S = 1.0
"""Seconds for the search of a mapping. Linux hides the mappings of a process that waits for the mount in `munmap`."""

_CHILD = """
import mmap, os, sys
sys.stdin.read()
for path in sys.argv[1:]:
    try:
        mmap.mmap(os.open(path, os.O_RDONLY | os.O_NONBLOCK), 1, access=mmap.ACCESS_READ).close()
    except (OSError, ValueError):
        pass
    else:
        print(path)
"""

_ADVICE = "to be safe, each process should open the mapped file before it opens the files that it reads from"

_WARNING = (
    "the kernel is dropping this memory-mapped file from the page cache. A program that is now reading another file "
    f"directly into the mapping may lose bytes; {_ADVICE}"
)

_EARLY_WARNING = (
    "a program writes to this file through a memory mapping, and a read from {source} straight into that mapping "
    "could lose bytes"
)


async def is_mapped(node: Node, threads: Iterable[int], *, to_write: bool = False) -> bool:
    """Return whether the process of one of the threads has mapped a node. In doubt it has."""
    search = asyncio.to_thread(has_mapped, set(threads), node.id, to_write=to_write)
    try:
        return await asyncio.wait_for(search, SEARCH_S)
    except TimeoutError:
        return True


async def has_writable_mapping(node: Node) -> bool:
    """Return whether a program is known to have had a writable mapping of a node since the node was opened."""
    if not node.pages.has_faults or not node.page_writers:
        return False
    return node.pages.arrivals > 0 or await is_mapped(node, _openers(node), to_write=True)


class PinnedPages:
    """Makes the kernel of one mount send pages, and accept a larger size, without a drop."""

    def __init__(self, channel: KernelChannel, files: MountedFiles) -> None:
        self.children: set[int] = set()  # by the id of the process
        self._channel = channel
        self._files = files
        self._releases: dict[Node, asyncio.Event] = {}  # set when the kernel has released the child's descriptor
        self._opened: set[Node] = set()  # by their present child
        self._warned: WeakSet[Node] = WeakSet()
        self._warned_early: WeakSet[Node] = WeakSet()

    async def may_exist(self, node: Node) -> bool:
        """Return whether a direct `read` may be filling a mapping of a node."""
        if not node.pages.has_faults:
            return False
        has_direct_reader = any(each.may_read and not each.is_cached for each in self._files.descriptors.values())
        return has_direct_reader and await has_writable_mapping(node)

    async def fetch(self, node: Node) -> bool:
        """Make the kernel send the changed pages of a node, and keep them. Return whether that has worked."""
        while node in self._releases:  # that child may have come too early for some pages
            await self._releases[node].wait()
            await asyncio.sleep(0)
        released = self._releases[node] = asyncio.Event()
        try:
            with suppress(OSError, TimeoutError):
                async with asyncio.timeout(CHILD_S):
                    for _ in range(CHILDREN_MAX):
                        if await self._run_child(node) and node in self._opened:
                            await released.wait()  # that comes behind the pages; an older kernel waits for neither
                            return True
            self.warn(node)
            return False
        finally:
            del self._releases[node]
            self._opened.discard(node)
            released.set()

    async def _run_child(self, node: Node) -> bool:
        """Map and unmap the open files that have the id of a node. Return whether that has worked for one."""
        paths = await asyncio.to_thread(descriptors_of, _openers(node), node.id)
        if not paths:
            return False
        command = (sys.executable, "-I", "-S", "-c", _CHILD, *paths)
        child = await asyncio.create_subprocess_exec(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.children.add(child.pid)
        try:
            mapped, _ = await child.communicate(b"\n")  # the child waits for that, so the mount knows it in time
        finally:
            self.children.remove(child.pid)
            with suppress(ProcessLookupError):
                child.kill()
        return bool(mapped)

    def note_open(self, node: Node) -> None:
        """Note that a child has opened a node."""
        if node in self._releases:
            self._opened.add(node)

    def note_release(self, node: Node) -> None:
        """Note that the kernel has released the descriptor of a child."""
        if node in self._releases:
            self._releases[node].set()

    async def grow(self, node: Node, old_size: int, size: int) -> None:
        """Tell the kernel the size of a truncation before it gets the answer, or else warn."""
        if (size - 1) // mmap.PAGESIZE <= (old_size - 1) // mmap.PAGESIZE:  # the notice would wait for a cached page
            self.warn(node)
            return
        node.pages.note_write(old_size, size, old_size)
        await asyncio.to_thread(self._channel.store, node.number, size - 1, b"\0")

    def note_page(self, node: Node) -> None:
        """Note that a mapping has written a page. Warn once if its process has, or has inherited, a direct reader."""
        if node in self._warned_early:
            return
        readers = [each for each in self._files.descriptors.values() if each.may_read and not each.is_cached]
        if not readers:
            return
        mappers = _openers(node)
        owners = mappers | {parent_of(each) for each in mappers}
        source = next((each.node for each in readers if each.opener in owners), None)
        if source is not None:
            self._warned_early.add(node)
            self._files.remote.say(f"{node}: {_EARLY_WARNING.format(source=source)}; {_ADVICE}")

    def warn(self, node: Node) -> None:
        """Say once that the pages of a node are dropped although some may be pinned."""
        if node not in self._warned:
            self._warned.add(node)
            self._files.remote.say(f"{node}: {_WARNING}")


def _openers(node: Node) -> set[int]:
    return {each.opener for each in node.page_writers}
