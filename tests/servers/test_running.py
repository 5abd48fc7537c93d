"""A server beside an actor fails loudly, ends with its actor, and may finish its requests. In virtual time."""

from __future__ import annotations

import asyncio

import pytest

from tests.launchers.virtual_runs import virtual
from zactor.errors import UserError
from zactor.servers.running import LOOK_S, RunningServer


@pytest.mark.parametrize("has_listened", [False, True])
@virtual
async def test_the_error_of_a_server_reaches_its_actor(has_listened: bool) -> None:
    async def serve(_report, ready) -> None:
        if has_listened:
            ready("here")
        await asyncio.sleep(1)
        raise UserError("broken")

    server = RunningServer(serve)
    if has_listened:
        assert await server.listen() == "here"

    with pytest.raises(UserError, match="broken"):
        await asyncio.wait_for(server.news() if has_listened else server.listen(), 10)


@pytest.mark.parametrize("has_failed", [False, True])
@virtual
async def test_a_server_ends_with_its_actor_and_a_stop_does_not_cut_its_last_requests(has_failed: bool) -> None:
    steps = []

    async def serve(report, ready) -> None:
        ready("here")
        try:
            await asyncio.sleep(3.5 * LOOK_S)
            report.requests = 1
            await asyncio.Future()
        finally:
            steps.append("finishing")
            await asyncio.sleep(1)
            steps.append("finished")

    server = RunningServer(serve)
    await server.listen()
    assert await server.news() == (1, 0, 0, {})
    news = asyncio.create_task(server.news())
    await asyncio.sleep(3 * LOOK_S)
    if has_failed:
        news.cancel()
    await asyncio.sleep(0.1)
    assert steps == ["finishing"] * has_failed

    await server.stop()

    assert steps == ["finishing", "finished"]
    await asyncio.sleep(3 * LOOK_S)
    assert news.done() == has_failed
