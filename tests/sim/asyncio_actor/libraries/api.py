"""FastAPI under uvicorn or hypercorn sends each body back to httpx."""

import asyncio

import httpx
import hypercorn.asyncio
import uvicorn
from echoes import EchoClient
from fastapi import Body, FastAPI

from zactor import AsyncioActor


class Site(AsyncioActor):
    server: str = "uvicorn"

    async def main(self):
        app = FastAPI()

        @app.post("/")
        def echo(text: str = Body(embed=True)):
            return text

        if self.server == "uvicorn":
            await uvicorn.Server(uvicorn.Config(app, self.address, 80, log_config=None)).serve()
        else:
            config = hypercorn.Config.from_mapping(bind=f"{self.address}:80", errorlog=None)
            await hypercorn.asyncio.serve(app, config, shutdown_trigger=asyncio.Event().wait)


class Client(EchoClient):
    async def main(self):
        self.http = httpx.AsyncClient(trust_env=False, verify=False)  # certificates are files

    def errors(self):
        return (httpx.TransportError,)

    async def echo(self, text):
        return (await self.http.post("http://site/", json={"text": text})).json()
