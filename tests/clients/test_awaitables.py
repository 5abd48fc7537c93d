"""The calls of an `AsyncClient` in places that expect an `async def`."""

from __future__ import annotations

import asyncio

import httpx
import pytest
from fastapi import BackgroundTasks, FastAPI

from nodes.gateway.asgi.actor import AsgiGateway
from tests.testing.routes_app import Add, Slow, Tally
from zactor import Actor, Message, on
from zactor.testing import Stage

pytestmark = [pytest.mark.platform, pytest.mark.costly]

app = FastAPI()


class Peek(Message[int], idempotent=True):
    pass


class Seven(Actor):
    @on
    def peek(self, message: Peek) -> int:
        return 7


@app.post("/later")
async def later(tasks: BackgroundTasks) -> None:
    tasks.add_task(app.state.zactor.send, "tally", Add(amount=1))
    tasks.add_task(app.state.zactor.ask, "tally", Add(amount=2), 30)
    tasks.add_task(app.state.zactor.start, "slow:1", Add(amount=4), 30)


@app.post("/task")
async def task(retry: bool) -> tuple[str, int]:
    ask = app.state.zactor.ask("seven", Peek(), retry=retry)
    async with asyncio.TaskGroup() as group:
        with pytest.raises(TypeError) as refusal:
            group.create_task(ask)
    await asyncio.wait([ask])
    return str(refusal.value), ask.result()


@pytest.fixture
def web(virtual: Stage) -> httpx.Client:
    nodes = [virtual.add("tally", Tally), virtual.add("slow", Slow), virtual.add("seven", Seven)]
    virtual.add("web", AsgiGateway, app=f"{__name__}:app", nodes=nodes)
    return virtual.asgi("web")


def test_calls_are_background_tasks(virtual: Stage, web: httpx.Client) -> None:
    assert web.post("/later").status_code == 200
    virtual.run(30)

    assert virtual.ask("tally", Add(amount=0)) == 3
    assert virtual.result("slow:1") == 4


@pytest.mark.parametrize("retry", [False, True])
def test_an_ask_is_a_future_and_create_task_names_the_fix(web: httpx.Client, retry: bool) -> None:
    refusal, answer = web.post("/task", params={"retry": retry}).json()

    assert "has begun already: await it, or give create_task an `async def`" in refusal
    assert answer == 7
