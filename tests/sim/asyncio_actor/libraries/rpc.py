"""grpclib: its server sends each message back to its client."""

from echoes import EchoClient
from grpclib import client, const, exceptions, server
from grpclib.encoding.base import CodecBase

from zactor import AsyncioActor


class Texts(CodecBase):
    __content_subtype__ = "text"

    def encode(self, message, message_type):
        return message.encode()

    def decode(self, data, message_type):
        return data.decode()


class Echo:
    async def echo(self, stream):
        await stream.send_message(await stream.recv_message())

    def __mapping__(self):
        return {"/Echo/Echo": const.Handler(self.echo, const.Cardinality.UNARY_UNARY, str, str)}


class Site(AsyncioActor):
    async def main(self):
        self.server = server.Server([Echo()], codec=Texts())
        await self.server.start(port=50051)


class Client(EchoClient):
    async def main(self):
        self.stub = client.UnaryUnaryMethod(client.Channel("site", 50051, codec=Texts()), "/Echo/Echo", str, str)

    def errors(self):
        return (exceptions.StreamTerminatedError,)

    async def echo(self, text):
        return await self.stub(text)
