"""An app is served only between its start and its shutdown, and the gateway waits for both. In virtual time."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from nodes.gateway.asgi.lifespan import lifespan
from tests.launchers.virtual_runs import virtual


@pytest.mark.parametrize("is_cancelled", [False, True])
@virtual
async def test_a_slow_start_and_a_slow_shutdown_are_awaited_however_the_server_ends(is_cancelled: bool) -> None:
    steps = []

    async def app(_scope, receive, send) -> None:
        for _ in range(2):
            event = (await receive())["type"]
            await asyncio.sleep(5)
            steps.append(event)
            await send({"type": f"{event}.complete"})

    with contextlib.suppress(asyncio.CancelledError):
        async with lifespan(app, {}, id):
            steps.append("serving")
            if is_cancelled:
                raise asyncio.CancelledError

    assert steps == ["lifespan.startup", "serving", "lifespan.shutdown"]
