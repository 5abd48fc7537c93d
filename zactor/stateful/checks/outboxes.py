"""Waits until durable senders have delivered the messages that their receivers are about to lose the handlers for."""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import partial
from typing import Any

from zactor.clients.topology_client import TopologyClient
from zactor.errors import Failure
from zactor.home.folders import Home
from zactor.kernel.formats.layouts import MARK
from zactor.stateful.checks.kept_messages import kept_pages
from zactor.stateful.durable.messages import ReadKept
from zactor.stateful.entities.client import shard_addresses

ASK_S = 2.0
"""Seconds for a sender to show its outboxes. One that does not answer must not hold up the deploy that repairs it."""

PAUSE_S = 0.1

STALLED_S = 5.0
"""Seconds without any delivery after which the wait ends."""


def undelivered(home: Home, lost: Mapping[str, Collection[str]], timeout_s: float) -> dict[str, str]:
    """Wait for the messages with the wire names `lost`, by receiver. See `StateChecks`."""

    async def work() -> dict[str, str]:
        async with TopologyClient(home) as client:
            book = client.book
            ask = partial(client.ask, timeout_s=ASK_S)
            running = (name for name in (*book.sharded, *book.durable) if name not in book.stopped)
            senders = {name: name in book.sharded for name in running}
            return await wait_for(ask, senders, lost, timeout_s)

    return asyncio.run(work())


async def wait_for(
    ask: Callable[[str, Any], Awaitable[Any]],
    senders: Mapping[str, bool],
    lost: Mapping[str, Collection[str]],
    timeout_s: float,
) -> dict[str, str]:
    """Return why each receiver has to wait longer. `senders` says for each whether it has shards."""
    deadline_s = time.monotonic() + timeout_s
    progress_s = time.monotonic()
    fewest = None
    while True:
        counts: Counter[tuple[str, str]] = Counter()
        for sender, has_shards in senders.items():
            with contextlib.suppress(Failure):
                for address in await shard_addresses(ask, sender) if has_shards else [sender]:
                    counts.update((sender, each) for each in await _receivers(ask, address, lost))
        if fewest is None or counts.total() < fewest:
            fewest = counts.total()
            progress_s = time.monotonic()
        if not counts or time.monotonic() > min(deadline_s, progress_s + STALLED_S):
            break
        senders = {sender: senders[sender] for sender, _ in counts}
        await asyncio.sleep(PAUSE_S)
    return {
        receiver: f"it runs as before, since {sender} still keeps {count:,} messages for it that it would not take"
        for (sender, receiver), count in counts.items()
    }


async def _receivers(
    ask: Callable[[str, Any], Awaitable[Any]], address: str, lost: Mapping[str, Collection[str]]
) -> list[str]:
    """Return the receiver of each such message in the outboxes of an actor or a shard."""
    marks = tuple((await ask(address, ReadKept())).shapes)
    found = []
    async for values in kept_pages(ask, address, marks):
        for value in values:
            receiver = re.split("[#:/]", value.receiver)[0]  # the node of a shard, an entity or a replica
            wire, _, _ = value.kind.partition(MARK)
            if wire in lost.get(receiver, ()):
                found.append(receiver)
    return found
