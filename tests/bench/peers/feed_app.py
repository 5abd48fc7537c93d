"""The feeds of `bench gateway` on FastAPI with Redis streams: `python -m tests.bench.peers.feed_app HANDLE URL`.

A task adds each item by XADD, and each reader blocks in XREAD. The app is tuned as `increment_app.py` is. Unlike a run,
the task does not outlive its process.
"""

import asyncio
import json
import socket
import sys
import time
from contextlib import asynccontextmanager

import redis.asyncio
import uvicorn
from fastapi import FastAPI
from fastapi.responses import StreamingResponse
from pydantic import BaseModel


class Generate(BaseModel):
    count: int
    pause_s: float
    phase_s: float


def serve(handle, url):
    client = redis.asyncio.from_url(url, max_connections=1000, socket_timeout=None)
    tasks = set()

    @asynccontextmanager
    async def lifespan(_app):
        assert await client.config_get("appendonly", "appendfsync") == {"appendonly": "yes", "appendfsync": "always"}
        yield

    app = FastAPI(lifespan=lifespan, openapi_url=None)

    async def generate(key, order):
        began_s = time.monotonic() + order.phase_s
        for number in range(order.count):
            await asyncio.sleep(began_s + (number + 1) * order.pause_s - time.monotonic())
            token = {"number": number, "text": "token", "at_ns": time.time_ns()}
            await client.xadd(key, {"json": json.dumps({"type": "Token", "item": token})}, maxlen=10_000)
        await client.xadd(key, {"end": ""})

    async def events(key):
        after = b"0"
        while True:
            [(_, entries)] = await client.xread({key: after}, block=0)
            after, last = entries[-1]
            yield b"".join(b"id: %b\ndata: %b\n\n" % (at, each[b"json"]) for at, each in entries if b"json" in each)
            if b"end" in last:
                yield b"event: end\ndata: {}\n\n"
                return

    @app.post("/v1/chats:{key}/Open", status_code=204)
    async def open_chat(key: str) -> None:
        pass

    @app.post("/v1/chats:{key}/Generate", status_code=204)
    async def begin(key: str, order: Generate) -> None:
        task = asyncio.create_task(generate(key, order))
        tasks.add(task)
        task.add_done_callback(tasks.discard)

    @app.get("/v1/chats:{key}/feed")
    async def feed(key: str) -> StreamingResponse:
        return StreamingResponse(events(key), media_type="text/event-stream")

    config = uvicorn.Config(
        app, loop="uvloop", http="httptools", access_log=False, log_level="error", proxy_headers=False
    )
    uvicorn.Server(config).run([socket.socket(fileno=handle)])


if __name__ == "__main__":
    serve(int(sys.argv[1]), sys.argv[2])
