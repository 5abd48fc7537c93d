"""aiocoap, with its transports for IPv4: its server sends each payload back to its client."""

import aiocoap
import aiocoap.resource
from echoes import EchoClient

from zactor import AsyncioActor


class Echo(aiocoap.resource.Resource):
    async def render_post(self, request):
        return aiocoap.Message(payload=request.payload)


class Site(AsyncioActor):
    async def main(self):
        place = (self.address, 5683)
        self.coap = await aiocoap.Context.create_server_context(Echo(), place, transports=["simplesocketserver"])


class Client(EchoClient):
    async def main(self):
        self.coap = await aiocoap.Context.create_client_context(transports=["simple6"])

    def errors(self):
        return (aiocoap.error.NetworkError,)

    async def echo(self, text):
        request = aiocoap.Message(code=aiocoap.POST, uri="coap://site/", payload=text.encode())
        return (await self.coap.request(request).response).payload.decode()
