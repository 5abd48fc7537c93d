"""The window of an attempt counts just the items that are not committed, and lets none pass after its end."""

from __future__ import annotations

import asyncio
import threading
from types import SimpleNamespace

import pytest

from zactor.errors import Cancelled
from zactor.stateful.feeds.emitter import ITEM_OVERHEAD, WINDOW_SIZE, Emitter

QUARTER = bytes(WINDOW_SIZE // 4 - ITEM_OVERHEAD)


async def is_held(task: asyncio.Future) -> bool:
    for _ in range(5):
        await asyncio.sleep(0)
    return not task.done()


def test_a_coroutine_waits_just_while_the_window_is_full_however_often_it_fills():
    bodies = []
    world = SimpleNamespace(has_threads=True, report=lambda _deliver, body, _store: bodies.append(body))
    window = Emitter(world, print, threading.get_ident())

    async def step() -> None:
        for _ in range(3):
            for count in range(1, 6):
                window.emit(QUARTER)
                waiting = asyncio.ensure_future(window)
                assert await is_held(waiting) is (count >= 4)
            window.release([QUARTER])
            assert await is_held(waiting)
            window.release([QUARTER] * 4)
            assert not await is_held(waiting)

        window.emit(bytes(WINDOW_SIZE))
        window.close()
        assert not await is_held(asyncio.ensure_future(window))
        with pytest.raises(Cancelled):
            window.emit(b"late")

    asyncio.run(step())
    assert len(bodies) == 16
