"""`state follow` and `workflow follow`: print the items of a feed as they come."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from typing import Annotated

import typer

from zactor.cli.client import TopologyClient, run
from zactor.cli.common import JsonOption, seconds, to_json
from zactor.cli.parsing.flags import ONLY, TopologyFlags
from zactor.stateful.feeds.client import feed_pages
from zactor.stateful.feeds.messages import FeedItem
from zactor.values.input.words import plain
from zactor.values.texts.text import harmless


def follow(
    address: Annotated[
        str, typer.Argument(metavar="NODE:KEY", help="A run, an entity or a durable node, such as chats:17.")
    ],
    after: Annotated[
        int | None, typer.Option("--after", metavar="OFFSET", min=0, help="Only items after this offset.")
    ] = None,
    timeout: Annotated[
        str | None,
        typer.Option("--timeout", metavar="DURATION", help="Give up when no item comes for so long; default: never."),
    ] = None,
    as_json: JsonOption = False,
    flags: TopologyFlags = ONLY,
) -> None:
    """Print the items of a feed as they come, each with its offset.

    For the feed of a workflow's run, the command ends when the run is done. It fails if the run was refused, cancelled
    or parked. The feed of an actor or an entity has no end.
    """
    timeout_s = None if timeout is None else seconds(timeout)

    async def work(client: TopologyClient) -> None:
        async with contextlib.aclosing(feed_pages(client, address, after, timeout_s)) as pages:
            async for page in pages:
                await asyncio.to_thread(_show, page.items, as_json)  # a full pipe must not stop the heartbeats

    run(work, *flags)


def _show(items: list[FeedItem], as_json: bool) -> None:
    for item in items:
        value = plain(item.plain())
        if as_json:
            line = to_json({"offset": item.offset, "sort": item.sort, "type": item.class_name(), "item": value})
        else:
            line = harmless(f"{item.offset} {item.class_name()} {to_json(value)}")
        sys.stdout.write(line + "\n")
    sys.stdout.flush()
