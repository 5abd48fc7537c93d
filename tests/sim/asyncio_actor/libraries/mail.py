"""aiosmtpd answers each mail of aiosmtplib with its text."""

import asyncio

import aiosmtplib
from aiosmtpd.smtp import SMTP
from echoes import EchoClient

from zactor import AsyncioActor


class Quoting:
    async def handle_DATA(self, server, session, envelope):  # noqa: N802
        return f"250 {envelope.content.decode().strip()}"


class Site(AsyncioActor):
    async def main(self):
        await asyncio.get_running_loop().create_server(lambda: SMTP(Quoting()), port=25)


class Client(EchoClient):
    def errors(self):
        return (aiosmtplib.SMTPException,)

    async def echo(self, text):
        return (await aiosmtplib.send(text, sender="a@site", recipients=["b@site"], hostname="site", port=25))[1]
