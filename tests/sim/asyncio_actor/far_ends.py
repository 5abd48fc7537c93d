"""Both ends of a connection as steps, for a simulation and for real processes. As a script, it reads a step a line."""

import asyncio
import errno
import socket
import sys

SERVER = "10.0.0.2"


class Ends:
    """Each step returns what it has seen. A step that waits in vain for `patience_s` has seen "silence"."""

    def __init__(self, server):
        self.server = server
        self.writers = []

    async def take(self, name, patience_s="1"):
        try:
            async with asyncio.timeout(float(patience_s)):
                return await getattr(self, name)() or "ok"
        except OSError as error:
            return errno.errorcode.get(error.errno, "silence")

    async def serve(self):
        async def echo(reader, writer):
            self.writers.append(writer)
            while data := await reader.read(100):
                writer.write(data)

        self.listener = await asyncio.start_server(echo, port=7, family=socket.AF_INET)

    async def connect(self, port=7):
        self.socket = socket.socket()
        self.socket.setblocking(False)
        self.writers.append(self.socket)
        await asyncio.get_running_loop().sock_connect(self.socket, (self.server, port))

    async def knock(self):
        await self.connect(8)

    async def probe(self):
        for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT):
            self.socket.setsockopt(socket.IPPROTO_TCP, option, 1)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)

    async def write(self):
        self.socket.send(b"tea")
        await asyncio.sleep(0.3)

    async def read(self):
        data = b""
        while len(data) < 3 and (piece := await asyncio.get_running_loop().sock_recv(self.socket, 3)):
            data += piece
        return data.decode() or "end"


async def main():
    ends = Ends(SERVER)
    print("ready", flush=True)
    while line := await asyncio.to_thread(sys.stdin.readline):
        print(await ends.take(*line.split()), flush=True)


if __name__ == "__main__":
    asyncio.run(main())
