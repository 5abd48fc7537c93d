"""Finds the mappings that programs have of a mount's files. The kernel never tells of one, so /proc is searched."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable
from functools import partial

from zactor.system.mounts import has_mapped, may_read_into_mapping

from .nodes import Node

SEARCH_S = 1.0
"""Seconds for the search of a mapping. Linux hides the mappings of a process that waits for the mount in `munmap`."""


async def is_mapped(node: Node, threads: Iterable[int], *, to_write: bool = False) -> bool:
    """Return whether the process of one of the threads has mapped a node. In doubt it has."""
    return await _search(partial(has_mapped, set(threads), node.id, to_write=to_write))


async def has_writable_mapping(node: Node) -> bool:
    """Return whether a program is known to have had a writable mapping of a node since the node was opened."""
    if not node.pages.has_faults or not node.page_writers:
        return False
    openers = {each.opener for each in node.page_writers}
    return node.pages.arrivals > 0 or await is_mapped(node, openers, to_write=True)


async def fills_mapping(thread: int, size: int, ids: Collection[int]) -> bool:
    """Return whether a thread's read of `size` bytes goes into a writable mapping of these files. In doubt it does."""
    return await _search(partial(may_read_into_mapping, thread, size, ids))


async def _search(find: Callable[[], bool]) -> bool:
    try:
        return await asyncio.wait_for(asyncio.to_thread(find), SEARCH_S)
    except TimeoutError:
        return True
