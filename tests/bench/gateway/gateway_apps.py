"""The two sides of `bin/bench gateway`: an actor, and a FastAPI app that does the same without one."""

from __future__ import annotations

import asyncio
import socket
import sys
from collections.abc import AsyncIterator

from zactor import Actor, on
from zactor.message import Message, Stream

PICTURE_BYTES = 1_000_000


class Paint(Message[str]):
    pass


class Greet(Message[str]):
    name: str


class Tokens(Stream[str]):
    count: int
    pause: float


class Greeter(Actor):
    @on
    def greet(self, message: Greet) -> str:
        return f"Hello, {message.name}!"

    @on(interleave=True)
    async def tokens(self, message: Tokens) -> AsyncIterator[str]:
        for _ in range(message.count):
            yield "token"
            if message.pause:
                await self.sleep(message.pause)


class Painter(Actor):
    @on(batch=32)
    def paint(self, messages: list[Paint]) -> list[str]:
        return ["x" * PICTURE_BYTES for _ in messages]


def serve_fastapi(handle: int) -> None:
    """Serve at an inherited socket: on httptools, on uvloop if that is installed, and without a log of requests."""
    import uvicorn
    from fastapi import FastAPI
    from fastapi.responses import StreamingResponse
    from pydantic import create_model

    async def greet(fields):
        return f"Hello, {fields.name}!"

    async def tokens(fields):
        async def events():
            for _ in range(fields.count):
                yield b'data: "token"\n\n'
                await asyncio.sleep(fields.pause)

        return StreamingResponse(events(), media_type="text/event-stream")

    greet.__annotations__ = {"fields": create_model("Greet", name=(str, ...)), "return": str}
    tokens.__annotations__ = {"fields": create_model("Tokens", count=(int, ...), pause=(float, ...))}
    app = FastAPI()
    app.post("/v1/greeter/Greet")(greet)
    app.post("/v1/greeter/Tokens")(tokens)
    config = uvicorn.Config(app, http="httptools", access_log=False, log_level="error", proxy_headers=False)
    uvicorn.Server(config).run([socket.socket(fileno=handle)])


if __name__ == "__main__":
    serve_fastapi(int(sys.argv[1]))
