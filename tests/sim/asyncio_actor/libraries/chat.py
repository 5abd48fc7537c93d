"""websockets: a server sends each message back, and the clients of the trial speak the protocol themselves."""

import asyncio
import contextlib

from websockets.asyncio.client import connect
from websockets.asyncio.server import serve
from websockets.exceptions import ConnectionClosed, InvalidMessage

from zactor import AsyncioActor, Workload


async def echo(connection):
    with contextlib.suppress(ConnectionClosed):
        async for message in connection:
            await connection.send(message)


class Room(AsyncioActor):
    async def main(self):
        async with serve(echo, port=8765) as server:
            await server.serve_forever()


class Guest(AsyncioActor, Workload):
    async def run(self):
        while True:
            await self.call(self.visit())
            await self.sleep(0.1)

    async def visit(self):
        with contextlib.suppress(OSError, ConnectionClosed, InvalidMessage):
            async with connect("ws://room:8765", proxy=None, ping_interval=1, ping_timeout=2) as connection:
                for _ in range(10):
                    await self.say(connection, self.rng.randbytes(self.rng.choice([0, 5, 200, 2000, 70_000])))
                    await asyncio.sleep(0.1)

    async def say(self, connection, message):
        operation = self.invoke("echo", len(message))
        try:
            await connection.send(message)
            if await connection.recv() != message:
                self.bad_answer("the echo differs from the message")
            self.answered(operation)
        except ConnectionClosed as error:
            self.unknown(operation, error)
            raise
