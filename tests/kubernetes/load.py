"""Clients that join by a key file, and work until their standard input ends: `load SYSTEM KEY HISTORY`.

They write and read a few shared names for a judge. They also write names of their own, and check these at the end.
Those of `s3` get the URL of a door in place of the key. Those of `pipeline` only count.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import sys
import time
from collections.abc import Awaitable, Callable
from io import BytesIO
from typing import Any

from nodes.files.clients.connect import AsyncFiles
from nodes.kv.connection import connect
from zactor import AsyncClient
from zactor.errors import Failure
from zactor.judges.history import History

SHARED = ("a", "b", "c")
CLIENTS = 4
REST_S = 0.2
S3_SECRET = "open-sesame-of-the-door"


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
    print(f"{len(answered)} names were written")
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


async def objects(url: str, history: History) -> None:
    import boto3
    from botocore.config import Config
    from botocore.exceptions import BotoCoreError, ClientError

    once = Config(retries={"total_max_attempts": 1}, connect_timeout=2, read_timeout=20)  # a repeated put is another
    keys = {"aws_access_key_id": "load", "aws_secret_access_key": S3_SECRET, "region_name": "us-east-1"}
    s3 = boto3.client("s3", endpoint_url=url, verify="door.crt", config=once, **keys)
    s3.create_bucket(Bucket="load")

    async def call(action: Callable[[], Any]) -> Any:
        try:
            return await asyncio.to_thread(action)
        except (BotoCoreError, ClientError) as problem:
            if "NoSuch" in str(problem):
                raise
            await asyncio.sleep(REST_S)
            raise Failure(str(problem)) from None

    async def read(name: str) -> int:
        found = await call(lambda: s3.get_object(Bucket="load", Key=name)["Body"].read())
        assert found == content(int.from_bytes(found[:4])), name
        return int.from_bytes(found[:4])

    await work(
        lambda name, number: call(lambda: s3.put_object(Bucket="load", Key=name, Body=content(number))), read, history
    )


async def lines(key: str, history: History) -> None:
    sys.path.append("configs")
    from pipeline import Parse, Total

    ended = asyncio.ensure_future(asyncio.to_thread(sys.stdin.read))
    parsers = ("parser/0", "parser/1")
    async with AsyncClient(key) as client:

        async def feed(parser: str) -> int:
            count = 0
            while not ended.done():
                count += 1
                call = history.invoke(parser, "write", count, key=parser)
                await client.ask("counter", await client.ask(parser, Parse(line=f"{count} load 20.5"), 120), 120)
                history.complete(call, None)
                await asyncio.sleep(REST_S / 10)
            return count

        fed = sum(await asyncio.gather(*map(feed, parsers)))
        parsed = sum([await client.ask(parser, Total(place="load"), 120) for parser in parsers])
        counted = await client.ask("counter", Total(place="load"), 120)
    print(f"fed {fed}, parsed {parsed}, counted {counted}")
    assert fed == parsed == counted


if __name__ == "__main__":
    with open(sys.argv[3], "w", buffering=1) as file:
        asyncio.run(
            {"kv": keys, "files": files, "s3": objects, "pipeline": lines}[sys.argv[1]](
                sys.argv[2], History(time.monotonic_ns, "register", file.write)
            )
        )
