"""Carries out `state upgrade`: each shard of a node rewrites its entities or runs, page by page, while calls go on."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator

import msgspec

from zactor.stateful.entities.client import AskShard, shard_addresses
from zactor.stateful.entities.messages import CountShard, RewriteEntities, RewrittenPage

FAILURES_MAX = 1000
"""The most failures before an upgrade gives up. The node logs each failure, and so many have a common cause."""

FAILURES_SHOWN = 10


class UpgradeProgress(msgspec.Struct):
    """The progress of the upgrade of a node. `examples` has the first failures, by entity key."""

    node: str
    stored: int
    seen: int = 0
    rewritten: int = 0
    failed: int = 0
    examples: dict[str, str] = {}
    is_done: bool = False

    def add(self, page: RewrittenPage) -> None:
        """Count the entities of a page."""
        self.seen += page.seen
        self.stored = max(self.stored, self.seen)  # new ones may come meanwhile
        self.rewritten += page.rewritten
        self.failed += len(page.failures)
        for key, because in page.failures.items():
            if len(self.examples) < FAILURES_SHOWN:
                self.examples[key] = because


async def upgrade_node(ask: AskShard, node: str) -> AsyncIterator[UpgradeProgress]:
    """Rewrite all that a node stores, and yield the progress at the beginning and after each page. Raises `Failure`.

    The router repeats a page whose shard has crashed, or has got another leader.
    """
    shards = await shard_addresses(ask, node)
    progress = UpgradeProgress(node, sum([(await ask(shard, CountShard())).stored for shard in shards]))
    command = random.getrandbits(62) + 1
    yield progress
    for shard in shards:
        start = b""
        while True:
            page = await ask(shard, RewriteEntities(start=start, command=command))
            progress.add(page)
            start = page.start
            progress.is_done = not start and shard == shards[-1]
            yield progress
            if progress.failed >= FAILURES_MAX:
                return
            if not start:
                break
