"""aiohttp: its server sends each body back to its client."""

import aiohttp
from aiohttp import web
from echoes import EchoClient

from zactor import AsyncioActor


async def echo(request):
    return web.Response(body=await request.read())


class Site(AsyncioActor):
    async def main(self):
        app = web.Application()
        app.router.add_post("/", echo)
        self.runner = web.AppRunner(app)
        await self.runner.setup()
        await web.TCPSite(self.runner, port=80).start()


class Client(EchoClient):
    async def main(self):
        self.session = aiohttp.ClientSession()

    def errors(self):
        return (aiohttp.ClientError,)

    async def echo(self, text):
        async with self.session.post("http://site/", data=text) as response:
            return await response.text()
