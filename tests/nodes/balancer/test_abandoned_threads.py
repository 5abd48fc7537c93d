"""A restart of an actor ends none of its threads. The pool still counts them, with real threads."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from nodes.balancer.messages import Status
from tests.live.running import PATIENCE_S, Launched, eventually_in_loop, private_runtime
from tests.nodes.balancer import hanging
from tests.nodes.balancer.hanging import Break, CountThreads, Hang, Release
from zactor import ActorFailed, AsyncClient, Failure
from zactor.live.calls import SHARED_THREADS

pytestmark = [pytest.mark.costly, pytest.mark.live]

TOPOLOGY = """\
name: abandoned
nodes:
  pool: {kind: balancer.broker, links: {workers: worker}, settings: {stuck_timeout: %s}}
  worker: {kind: '%s:Hanger'}
"""


async def abandon_all_threads(client: AsyncClient) -> None:
    async def all_hang() -> bool:
        return await client.ask("worker", CountThreads(), PATIENCE_S) == SHARED_THREADS

    asks = [client.ask("pool", Hang(), PATIENCE_S) for _ in range(SHARED_THREADS)]
    await eventually_in_loop(all_hang)
    with pytest.raises(ActorFailed):
        await client.ask("pool", Break(), PATIENCE_S)
    await asyncio.gather(*asks, return_exceptions=True)


async def state_after(client: AsyncClient, *messages: Hang | Break) -> str:
    for message in messages:
        with contextlib.suppress(Failure):
            await client.ask("pool", message, 0.2)
    return (await client.ask("pool", Status(), PATIENCE_S)).workers[0].state


async def is_stuck_until_the_threads_return(client: AsyncClient) -> None:
    while await state_after(client, Hang()) != "stuck":
        pass
    with pytest.raises(ActorFailed):
        await client.ask("pool", Break(), PATIENCE_S)
    while await state_after(client) != "stuck":
        pass
    await client.ask("worker", Release(), PATIENCE_S)
    while await state_after(client) != "well":
        pass


async def gets_a_new_process_although_bad_inputs_go_on(client: AsyncClient) -> None:
    while client.book.processes["worker"].incarnation == 1:
        await state_after(client, Hang(), Break())


@pytest.mark.parametrize(
    ("stuck_timeout", "story"),
    [
        ("0s", is_stuck_until_the_threads_return),
        pytest.param("2s", gets_a_new_process_although_bad_inputs_go_on, marks=pytest.mark.extra),
    ],
)
def test_a_worker_whose_threads_were_left_at_a_restart(tmp_path, stuck_timeout, story):
    async def main(launched: Launched) -> None:
        async with AsyncClient(launched.run_folder()) as client, asyncio.timeout(PATIENCE_S):
            await abandon_all_threads(client)
            await story(client)

    with private_runtime(), Launched(tmp_path, TOPOLOGY % (stuck_timeout, hanging.__file__)) as launched:
        asyncio.run(main(launched.ready()))
