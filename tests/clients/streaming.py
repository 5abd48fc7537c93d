"""A node that streams from libraries' generators, for tests with real processes."""

from __future__ import annotations

import asyncio
import sqlite3
import threading
import time
from collections.abc import AsyncIterator, Iterator
from datetime import date
from pathlib import Path

from zactor import Actor, Message, Refused, on
from zactor.message import Stream

EVENTS: list[str] = []


class Tokens(Stream[str]):
    """Count, by a generator of this sort."""

    how: str = "own"
    count: int = 1 << 40
    pause_s: float = 0.0
    refuses: bool = False
    signal: str = ""


class Day(Message[None]):
    day: date


class Days(Stream[Day]):
    pass


class Blocks(Stream[bytes]):
    size: int
    count: int


class Events(Message[list[str]]):
    """Take what has happened since the last time."""


def rows(count: int, pause_s: float) -> Iterator[str]:
    """sqlite3 refuses a cursor in another thread than the one that made it."""
    connection = sqlite3.connect(":memory:")
    query = "with recursive n(i) as (select 0 union all select i + 1 from n) select i from n limit ?"
    try:
        for (number,) in connection.execute(query, (count,)):
            time.sleep(pause_s)
            yield str(number)
    finally:
        connection.close()
        EVENTS.append("generator closed")


async def chunks(count: int, pause_s: float) -> AsyncIterator[str]:
    """A timeout of asyncio belongs to the task that entered it."""
    task = asyncio.current_task()
    try:
        async with asyncio.timeout(3600):
            for number in range(count):
                await asyncio.sleep(pause_s)
                assert asyncio.current_task() is task
                yield str(number)
    finally:
        await asyncio.sleep(0)
        EVENTS.append("generator closed")


async def create(count: int, pause_s: float) -> AsyncIterator[str]:
    """Returns a stream, as the clients of language models do."""
    return chunks(count, pause_s)


def failing(count: int, _pause_s: float) -> Iterator[str]:
    yield from map(str, range(count))
    raise SystemExit("the library gives up")


class Model(Actor):
    @on(concurrency=4)
    async def tokens(self, message: Tokens) -> AsyncIterator[str]:
        try:
            if message.how == "own":
                for number in range(message.count):
                    if message.pause_s:
                        await self.sleep(message.pause_s)
                    yield str(number)
            elif message.how == "busy":  # the second item takes until the test has the first
                yield "0"
                while not Path(message.signal).exists():  # noqa: ASYNC240
                    time.sleep(0.01)  # noqa: ASYNC251
                yield "1"
            else:
                function = {"blocking": rows, "async": chunks, "created": create, "failing": failing}[message.how]
                async for token in self.iterate(function, message.count, message.pause_s):
                    yield token
            if message.refuses:
                raise Refused("no more tokens")
        finally:
            EVENTS.append("finally")

    @on(interleave=True)
    async def days(self, message: Days) -> AsyncIterator[Day]:
        for day in (1, 2):
            yield Day(day=date(2026, 1, day))

    @on(interleave=True)
    async def blocks(self, message: Blocks) -> AsyncIterator[bytes]:
        for number in range(message.count):
            yield bytes([number % 256]) * message.size

    @on
    def events(self, message: Events) -> list[str]:
        events, EVENTS[:] = sorted(EVENTS), []
        return events + ["thread"] * any(each.name.startswith("iterate") for each in threading.enumerate())
