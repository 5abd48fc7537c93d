"""The tells that a process or a client has sent to entities, and that its router still keeps.

A shard has a tell only when it has committed it. So whoever ends waits for them, and reports those that are left.
"""

from __future__ import annotations

import asyncio
from collections import Counter

from zactor.backoff import Backoff
from zactor.kernel.addresses import instances_of
from zactor.live.world import LiveWorld

LOOKS_S = Backoff(0.001, 0.05)
"""Seconds between two looks at the router. A look takes time for each message that waits."""


async def undelivered(world: LiveWorld, timeout_s: float) -> Counter[str]:
    """Wait until no tell is left that can arrive, at most for this time. Return how many are left for each node."""
    loop = asyncio.get_running_loop()
    pause_s = LOOKS_S.first
    until_s = loop.time() + timeout_s
    while (left := world.kernel.routing.tells()) and loop.time() < until_s and any(_runs(world, n) for n in left):
        await asyncio.sleep(pause_s)
        pause_s = LOOKS_S.after(pause_s)
    return left


async def finish(world: LiveWorld, timeout_s: float, because: str) -> str:
    """Wait for the tells of a process that ends. Those that are left become dead letters: return a sentence, or ""."""
    left = await undelivered(world, timeout_s)
    world.kernel.routing.give_up(because)
    if not left:
        return ""
    world.log("error", "", "tells_undelivered", {"because": text_of(left)})
    return text_of(left)


def text_of(left: Counter[str]) -> str:
    """Return the sentence about tells that were not delivered."""
    counts = ", ".join(f"{count:,} for {node}" for node, count in sorted(left.items()))
    return f"no shard has confirmed some messages, which may be lost: {counts}"


def _runs(world: LiveWorld, node: str) -> bool:
    """Return whether a process of a node runs, or will come back."""
    book, kernel = world.book, world.kernel
    return book is not None and any(
        name in kernel.cells
        if book.nodes[name] == kernel.process
        else name not in book.stopped and not book.processes[book.nodes[name]].gone
        for name in instances_of(node, list(book.nodes))
    )
