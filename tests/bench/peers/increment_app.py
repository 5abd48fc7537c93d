"""The durable increment of `bench gateway` on FastAPI: `python -m tests.bench.peers.increment_app HANDLE URL`.

The app is tuned as the manuals say: uvloop and httptools, no log of requests, a pool of connections by a Unix socket,
one prepared statement for asyncpg, and hiredis. Each store confirms at the start that it syncs before it answers.
"""

import socket
import sys
from contextlib import asynccontextmanager

import uvicorn
from fastapi import FastAPI
from pydantic import BaseModel

POOL_SIZE = 16

UPSERT = (
    "insert into counters values ($1, $2) on conflict (key) do update set total = counters.total + $2 returning total"
)


class Add(BaseModel):
    amount: int = 1


async def _no_reset(_connection):
    """Stand for asyncpg's reset of a connection, which would cost each request a second query."""


async def _in_postgres(url):
    import asyncpg

    folder = url.partition("?host=")[2]
    pool = await asyncpg.create_pool(url, host=folder, min_size=POOL_SIZE, max_size=POOL_SIZE, reset=_no_reset)
    await pool.execute("create table counters (key text primary key, total bigint) with (fillfactor = 70)")
    assert [await pool.fetchval(f"show {name}") for name in ("fsync", "synchronous_commit")] == ["on", "on"]
    return lambda key, amount: pool.fetchval(UPSERT, key, amount)


async def _in_redis(url):
    import redis.asyncio

    client = redis.asyncio.from_url(url)
    assert await client.config_get("appendonly", "appendfsync") == {"appendonly": "yes", "appendfsync": "always"}
    return client.incrby


def serve(handle, url):
    increment = None

    @asynccontextmanager
    async def lifespan(_app):
        nonlocal increment
        increment = await (_in_postgres(url) if url.startswith("postgresql:") else _in_redis(url))
        yield

    app = FastAPI(lifespan=lifespan, openapi_url=None)

    @app.post("/v1/counters:{key}/Add")
    async def add(key: str, message: Add) -> int:
        return await increment(key, message.amount)

    config = uvicorn.Config(
        app, loop="uvloop", http="httptools", access_log=False, log_level="error", proxy_headers=False
    )
    uvicorn.Server(config).run([socket.socket(fileno=handle)])


if __name__ == "__main__":
    serve(int(sys.argv[1]), sys.argv[2])
