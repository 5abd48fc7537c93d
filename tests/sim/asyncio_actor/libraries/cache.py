"""redis-py: a small server of its protocol answers the command ECHO, and confirms each other one."""

import asyncio
import contextlib

import redis.asyncio
from echoes import EchoClient

from zactor import AsyncioActor


async def serve(reader, writer):
    with contextlib.suppress(OSError, EOFError), contextlib.closing(writer):
        while True:
            words = []
            for _ in range(int((await reader.readuntil())[1:])):
                size = int((await reader.readuntil())[1:])
                words.append((await reader.readexactly(size + 2))[:-2])
            writer.write(b"$%d\r\n%s\r\n" % (len(words[1]), words[1]) if words[0] == b"ECHO" else b"+OK\r\n")


class Site(AsyncioActor):
    async def main(self):
        self.server = await asyncio.start_server(serve, port=6379)


class Client(EchoClient):
    async def main(self):
        self.redis = redis.asyncio.Redis(host="site", protocol=2, decode_responses=True)

    def errors(self):
        return (redis.ConnectionError, redis.TimeoutError)

    async def echo(self, text):
        return await self.redis.echo(text)
