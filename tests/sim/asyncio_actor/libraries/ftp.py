"""aioftp: its client stores a text on its server, and fetches it again."""

import aioftp
from echoes import EchoClient

from zactor import AsyncioActor


class Site(AsyncioActor):
    async def main(self):
        self.server = aioftp.Server([aioftp.User(base_path="/")], path_io_factory=aioftp.MemoryPathIO)
        await self.server.start(self.address, 21)


class Client(EchoClient):
    def errors(self):
        return (aioftp.AIOFTPException,)

    async def echo(self, text):
        name = f"note-{self.rng.getrandbits(64)}"
        async with aioftp.Client.context("site", path_io_factory=aioftp.MemoryPathIO) as ftp:
            async with ftp.upload_stream(name) as stream:
                await stream.write(text.encode())
            async with ftp.download_stream(name) as stream:
                return (await stream.read()).decode()
