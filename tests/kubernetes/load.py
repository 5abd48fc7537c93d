"""Clients that join by a key file, and work until their standard input ends: `load kv|files KEY HISTORY`.

They write and read a few shared names for a judge. They also write names of their own, and check these at the end.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import sys
import time
from collections.abc import Awaitable, Callable
from io import BytesIO

from nodes.files.library import AsyncFiles
from nodes.kv.running import connect
from zactor.errors import Failure
from zactor.judges.history import History

SHARED = ("a", "b", "c")
CLIENTS = 4
REST_S = 0.2


async def work(
    write: Callable[[str, int], Awaitable[object]], read: Callable[[str], Awaitable[int]], history: History
) -> None:
    numbers = itertools.count(1)
    answered: list[int] = []
    ended = asyncio.ensure_future(asyncio.to_thread(sys.stdin.read))

    async def do(client: str, key: str, *value: int) -> bool:
        call = history.invoke(client, "write" if value else "read", *value, key=key)
        try:
            result = await (write(key, *value) if value else read(key))
        except Failure as problem:
            print(repr(problem), file=sys.stderr)
            history.unknown(call)
            return False
        history.complete(call, None if value else result)
        return True

    async def client(name: str) -> None:
        while not ended.done():
            number = next(numbers)
            await do(name, random.choice(SHARED), number)
            await do(name, random.choice(SHARED))
            if await do(name, str(number), number):
                answered.append(number)
            await asyncio.sleep(REST_S)

    for key in SHARED:
        assert await do("first", key, 0)
    await asyncio.gather(*(client(str(each)) for each in range(CLIENTS)))
    assert [await read(str(number)) for number in answered] == answered


async def keys(key: str, history: History) -> None:
    async with connect(key) as kv:

        async def read(name: str) -> int:
            item = await kv.get(name.encode())
            assert item is not None, name
            return int(item.value)

        await work(lambda name, number: kv.put(name.encode(), b"%d" % number), read, history)


def content(number: int) -> bytes:
    """Small files and such that go down a chain, in turns."""
    return number.to_bytes(4) * (20_000 if number % 2 else 100)


async def files(key: str, history: History) -> None:
    async with AsyncFiles(key) as system:

        async def read(name: str) -> int:
            found = await system.read(f"/{name}")
            assert found == content(int.from_bytes(found[:4])), name
            return int.from_bytes(found[:4])

        await work(lambda name, number: system.put(BytesIO(content(number)), f"/{name}"), read, history)


if __name__ == "__main__":
    with open(sys.argv[3], "w", buffering=1) as file:
        asyncio.run(
            {"kv": keys, "files": files}[sys.argv[1]](sys.argv[2], History(time.monotonic_ns, "register", file.write))
        )
